//! Parses single values in Go's notation: switches, numbers, durations. The error texts are those
//! of Go's `flag` package.
//!
//! Worked example: `0x10` is the number 16, `1h30m` is 5,400 s, `T` is on.

use super::size;
use crate::go_notation::{self, BadNumber};

pub(super) fn switch(text: &str) -> Result<bool, String> {
    go_notation::parse_bool(text).map_err(|_| MALFORMED.into())
}

/// A number that is not negative, with Go's prefixes and underscores.
pub(super) fn count(text: &str) -> Result<u64, String> {
    go_notation::unsigned(text, 0).map_err(reason)
}

pub(super) fn signed(text: &str) -> Result<i64, String> {
    go_notation::signed(text, 0).map_err(reason)
}

/// Checks a number of bytes, which may have a unit. `parse` reads the plain number.
pub(super) fn check_size<T>(
    text: &str,
    parse: fn(&str) -> Result<T, String>,
) -> Result<(), String> {
    match parse(&size::expanded(text)) {
        Err(why) if why == MALFORMED => Err(format!("{why}: use {}", size::WANTED)),
        result => result.map(drop),
    }
}

/// A duration in nanoseconds: `300ms`, `1.5h`, `-2m3s`, `0`.
pub(crate) fn duration_ns(text: &str) -> Result<i64, String> {
    go_notation::parse_duration_ns(text).map_err(|_| MALFORMED.into())
}

/// Splits a text at commas, and trims the items. An empty text has no items.
pub(super) fn list(text: &str) -> Vec<&str> {
    if text.is_empty() { Vec::new() } else { text.split(',').map(str::trim).collect() }
}

fn reason(bad: BadNumber) -> String {
    if bad == BadNumber::Malformed { MALFORMED.into() } else { bad.to_string() }
}

const MALFORMED: &str = "parse error";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_as_in_go() {
        let cases = [
            ("0", 0),
            ("10m", 600_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1.5s", 1_500_000_000),
            (".5ms", 500_000),
            ("2.s", 2_000_000_000),
            ("-2m3s", -123_000_000_000),
            ("+7ns", 7),
            ("3us4µs5μs", 12_000),
            ("1.001s", 1_001_000_000),
            ("0.3333333333333333333333h", 1_199_999_999_999),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
        ];
        for (text, ns) in cases {
            assert_eq!(duration_ns(text), Ok(ns), "{text}");
        }
        for text in ["", "-", "5", "s", ".s", "1..2s", "1x", "1 s", "99999999999h", "1h-2m", "1é"]
        {
            assert_eq!(duration_ns(text), Err("parse error".to_owned()), "{text:?}");
        }
        for text in ["9223372036854775808ns".to_owned(), format!("-{0}h{0}.5h", "9".repeat(50))] {
            assert_eq!(duration_ns(&text), Err("parse error".to_owned()), "{text:?}");
        }
    }

    #[test]
    fn numbers_are_parsed_as_in_go() {
        let good =
            [("0", 0), ("100", 100), ("0x10", 16), ("017", 15), ("0b101", 5), ("1_000", 1000)];
        for (text, value) in good {
            assert_eq!(count(text), Ok(value), "{text}");
        }
        assert_eq!(count("0x_ff"), Ok(255));
        assert_eq!(count("18446744073709551615"), Ok(u64::MAX));
        assert_eq!(count("18446744073709551616"), Err("value out of range".to_owned()));
        for text in ["", "-1", "+1", "1s", "_1", "1_", "1__0", "0x", "08", "é"] {
            assert_eq!(count(text), Err("parse error".to_owned()), "{text:?}");
        }
        assert_eq!(signed("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(signed("9223372036854775808"), Err("value out of range".to_owned()));
        assert_eq!(signed("--1"), Err("parse error".to_owned()));
    }

    #[test]
    fn boolean_switches_are_parsed_as_in_go() {
        assert_eq!(switch("T"), Ok(true));
        assert_eq!(switch("False"), Ok(false));
        assert_eq!(switch("yes"), Err("parse error".to_owned()));
    }
}
