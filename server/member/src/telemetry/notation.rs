//! Writes times and durations as etcd's logs show them.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, SecondsFormat, Utc};

/// A duration as etcd's logs show it, in Go's notation: `1.5s`, `2m3s`, `150ms`, `7.2µs`.
pub fn took(duration: Duration) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        let seconds = duration.as_secs();
        if duration.is_zero() {
            return f.write_str("0s");
        }
        if seconds < 60 {
            // For durations this short, Rust's notation equals Go's.
            return write!(f, "{:?}", duration);
        }
        if seconds >= 3600 {
            write!(f, "{}h", seconds / 3600)?;
        }
        let rest = Duration::new(seconds % 60, duration.subsec_nanos());
        write!(f, "{}m", seconds / 60 % 60)?;
        let fraction = format!("{:09}", rest.subsec_nanos());
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        write!(f, "{}{point}{fraction}s", rest.as_secs())
    })
}

/// The time in UTC with microseconds.
pub fn timestamp(at: SystemTime) -> String {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = i64::try_from(since.as_secs()).unwrap_or(i64::MAX);
    let time = DateTime::from_timestamp(seconds, since.subsec_nanos());
    time.unwrap_or(DateTime::<Utc>::MAX_UTC).to_rfc3339_opts(SecondsFormat::Micros, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_in_utc() {
        let at = |seconds, micros: u32| UNIX_EPOCH + Duration::new(seconds, micros * 1000);
        let cases = [
            (at(0, 0), "1970-01-01T00:00:00.000000Z"),
            (at(951_782_399, 999_999), "2000-02-28T23:59:59.999999Z"),
            (at(951_782_400, 0), "2000-02-29T00:00:00.000000Z"),
            (at(951_868_800, 0), "2000-03-01T00:00:00.000000Z"),
            (at(1_795_532_645, 123_456), "2026-11-24T15:04:05.123456Z"),
            (at(4_107_542_400, 0), "2100-03-01T00:00:00.000000Z"),
            (at(4_107_542_399, 0), "2100-02-28T23:59:59.000000Z"),
            (UNIX_EPOCH - Duration::from_secs(1), "1970-01-01T00:00:00.000000Z"),
        ];
        for (at, text) in cases {
            assert_eq!(timestamp(at), text);
        }
    }

    #[test]
    fn durations_are_written_in_the_notation_of_go() {
        let cases = [
            (Duration::ZERO, "0s"),
            (Duration::from_micros(7), "7µs"),
            (Duration::from_micros(150_500), "150.5ms"),
            (Duration::from_millis(1500), "1.5s"),
            (Duration::from_secs(60), "1m0s"),
            (Duration::from_millis(123_250), "2m3.25s"),
            (Duration::from_secs(3601), "1h0m1s"),
        ];
        for (duration, text) in cases {
            assert_eq!(took(duration).to_string(), text);
        }
    }
}
