//! Reads and writes numbers, durations, quoted text and sizes in Go's notation, which scripts
//! depend on.
//!
//! The functions are pure. Errors have the texts of Go's `strconv` and `time`. Durations beyond
//! Go's `Duration` are errors.
//!
//! Worked example: [`parse_duration`] reads `1m30s` as ninety seconds, and [`duration`] writes them
//! as `1m30s`. [`parse_int`] of `x` returns `strconv.ParseInt: parsing "x": invalid syntax`.

use std::fmt;
use std::time::Duration;

use holdfast_member::telemetry::notation::took;

pub fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!("strconv.ParseBool: parsing {}: invalid syntax", quote(text))),
    }
}

/// Parses a signed number. Base 0 takes the base from the prefix `0x`, `0o`, `0b` or `0`, and allows
/// underscores between digits.
pub fn parse_int(text: &str, base: u32) -> Result<i64, String> {
    signed(text, base).map_err(|why| format!("strconv.ParseInt: parsing {}: {why}", quote(text)))
}

/// Parses a number without a sign. Base 0 allows the prefixes and underscores of [`parse_int`].
pub fn parse_uint(text: &str, base: u32) -> Result<u64, String> {
    unsigned(text, base).map_err(|why| format!("strconv.ParseUint: parsing {}: {why}", quote(text)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadNumber {
    Malformed,
    OutOfRange,
}

impl fmt::Display for BadNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BadNumber::Malformed => "invalid syntax",
            BadNumber::OutOfRange => "value out of range",
        })
    }
}

pub(crate) fn signed(text: &str, base: u32) -> Result<i64, BadNumber> {
    let magnitude = i128::from(unsigned(text.strip_prefix(['-', '+']).unwrap_or(text), base)?);
    let value = if text.starts_with('-') { -magnitude } else { magnitude };
    i64::try_from(value).map_err(|_| BadNumber::OutOfRange)
}

pub(crate) fn unsigned(text: &str, base: u32) -> Result<u64, BadNumber> {
    let takes_underscores = base == 0 && text.split('_').all(|part| !part.is_empty());
    let (base, digits) = if base == 0 { base_of(text) } else { (base, text) };
    let digits = if takes_underscores { digits.replace('_', "") } else { digits.to_owned() };
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(base)) {
        return Err(BadNumber::Malformed);
    }
    u64::from_str_radix(&digits, base).map_err(|_| BadNumber::OutOfRange)
}

fn base_of(digits: &str) -> (u32, &str) {
    let Some(rest) = digits.strip_prefix('0').filter(|rest| !rest.is_empty()) else {
        return (10, digits);
    };
    match rest.as_bytes()[0] {
        b'x' | b'X' => (16, &rest[1..]),
        b'b' | b'B' => (2, &rest[1..]),
        b'o' | b'O' => (8, &rest[1..]),
        _ => (8, rest),
    }
}

/// Parses a duration: decimal numbers with units, as in `1h2m3.5s`. A negative duration becomes
/// zero.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    Ok(Duration::from_nanos(u64::try_from(parse_duration_ns(text)?).unwrap_or(0)))
}

/// Parses a duration that may be negative, and returns its nanoseconds.
pub(crate) fn parse_duration_ns(text: &str) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {}", quote(text));
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    match rest {
        "0" => return Ok(0),
        "" => return Err(invalid()),
        _ => {}
    }
    let mut total_ns: i128 = 0;
    while !rest.is_empty() {
        let (number, unit);
        (number, rest) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return Err(invalid());
        }
        total_ns = total_ns.saturating_add(decimal_times(whole, fraction, unit_ns(unit, text)?));
    }
    i64::try_from(if text.starts_with('-') { -total_ns } else { total_ns }).map_err(|_| invalid())
}

/// The nanoseconds of a unit. `duration` is the text that errors quote.
fn unit_ns(unit: &str, duration: &str) -> Result<i128, String> {
    match unit {
        "ns" => Ok(1),
        "us" | "µs" | "μs" => Ok(1_000),
        "ms" => Ok(1_000_000),
        "s" => Ok(1_000_000_000),
        "m" => Ok(60_000_000_000),
        "h" => Ok(3_600_000_000_000),
        "" => Err(format!("time: missing unit in duration {}", quote(duration))),
        _ => Err(format!("time: unknown unit {} in duration {}", quote(unit), quote(duration))),
    }
}

/// Multiplies the number `whole.fraction` by `factor`, and rounds down. The result saturates.
fn decimal_times(whole: &str, fraction: &str, factor: i128) -> i128 {
    let digit_times = |digit: u8| i128::from(digit - b'0') * factor;
    let append = |sum: i128, digit| sum.saturating_mul(10).saturating_add(digit_times(digit));
    let fraction = fraction.bytes().rfold(0, |sum, digit| (sum + digit_times(digit)) / 10);
    whole.bytes().fold(0, append).saturating_add(fraction)
}

/// Writes a duration: `11.968062ms`, `1.5s`, `1h0m3s`.
pub fn duration(span: Duration) -> String {
    took(span).to_string()
}

/// Writes a size with two significant digits, in powers of 1000: `20 kB`, `2.1 GB`.
pub fn size(bytes: u64) -> String {
    const NAMES: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = (bytes.ilog10() / 3) as usize;
    let scaled = bytes as f64 / 1000_f64.powi(power as i32);
    let rounded = (scaled * 10.0 + 0.5).floor() / 10.0;
    if rounded < 10.0 {
        format!("{rounded:.1} {}", NAMES[power])
    } else {
        format!("{rounded:.0} {}", NAMES[power])
    }
}

/// The text of an operating system's error, as in Go: `no such file or directory`.
pub fn io_error(cause: &std::io::Error) -> String {
    let text = cause.to_string();
    let text = text.split(" (os error ").next().unwrap_or_default();
    let mut letters = text.chars();
    let first = letters.next().map(|letter| letter.to_ascii_lowercase());
    first.into_iter().chain(letters).collect()
}

/// Text in double quotes, as `%q` writes it.
pub fn quote(text: &str) -> String {
    quote_bytes(text.as_bytes())
}

/// Bytes in double quotes. Bytes that are not UTF-8 become `\x..`.
pub fn quote_bytes(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|letter| quote_char(letter, &mut out));
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out.push('"');
    out
}

fn quote_char(letter: char, out: &mut String) {
    match letter {
        '"' => out.push_str("\\\""),
        '\\' => out.push_str("\\\\"),
        '\x07' => out.push_str("\\a"),
        '\x08' => out.push_str("\\b"),
        '\x0c' => out.push_str("\\f"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\x0b' => out.push_str("\\v"),
        control if (control as u32) < 0x20 || control as u32 == 0x7f => {
            out.push_str(&format!("\\x{:02x}", control as u32));
        }
        plain if is_print(plain) => out.push(plain),
        other if (other as u32) < 0x1_0000 => out.push_str(&format!("\\u{:04x}", other as u32)),
        other => out.push_str(&format!("\\U{:08x}", other as u32)),
    }
}

/// Whether Go prints a character unescaped. Go escapes control characters, unusual spaces and
/// unassigned code points. So does `escape_debug`, which also escapes an apostrophe, and a
/// combining character at the start of a text. So this function puts another character in front.
fn is_print(letter: char) -> bool {
    letter == '\'' || format!(".{letter}").escape_debug().nth(1) == Some(letter)
}

/// Reads the quoted text at the start of `text` (`"..."` with escapes, or raw between backquotes).
/// Returns its bytes, and the rest of `text`.
pub fn unquote(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    match text {
        [b'`', rest @ ..] => {
            let end = rest.iter().position(|byte| *byte == b'`')?;
            Some((rest[..end].to_vec(), &rest[end + 1..]))
        }
        [b'"', rest @ ..] => unquote_double(rest),
        _ => None,
    }
}

fn unquote_double(mut text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut out = Vec::new();
    loop {
        match text {
            [b'"', rest @ ..] => return Some((out, rest)),
            [b'\\', escape, rest @ ..] => text = unescape(*escape, rest, &mut out)?,
            [b'\n', ..] | [] => return None,
            [byte, rest @ ..] => {
                out.push(*byte);
                text = rest;
            }
        }
    }
}

fn unescape<'a>(escape: u8, rest: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let simple = match escape {
        b'a' => 7,
        b'b' => 8,
        b'f' => 12,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 11,
        b'\\' | b'"' => escape,
        b'x' => {
            let (value, rest) = number(rest, 2, 16)?;
            out.push(u8::try_from(value).ok()?);
            return Some(rest);
        }
        b'u' | b'U' => {
            let (value, rest) = number(rest, if escape == b'u' { 4 } else { 8 }, 16)?;
            let letter = char::from_u32(value)?;
            out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
            return Some(rest);
        }
        b'0'..=b'7' => {
            let (value, rest) = number(rest, 2, 8)?;
            out.push(u8::try_from(u32::from(escape - b'0') * 64 + value).ok()?);
            return Some(rest);
        }
        _ => return None,
    };
    out.push(simple);
    Some(rest)
}

fn number(text: &[u8], digits: usize, base: u32) -> Option<(u32, &[u8])> {
    let (head, rest) = text.split_at_checked(digits)?;
    let mut value = 0_u32;
    for byte in head {
        value = value.checked_mul(base)?.checked_add(char::from(*byte).to_digit(base)?)?;
    }
    Some((value, rest))
}

/// Splits a line of `txn` or `watch` into words. Blanks separate words, except within quotes.
pub fn words(line: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let mut words = Vec::new();
    let mut at = 0;
    while at < line.len() {
        let rest = &line[at..];
        let taken = match rest[0] {
            b'"' => match quoted_len(rest) {
                Some(len) => {
                    let (word, _) = unquote(&rest[..len]).ok_or("invalid syntax")?;
                    words.push(word);
                    len
                }
                None => 1,
            },
            b'\'' => match rest[1..].iter().position(|byte| *byte == b'\'') {
                Some(end) => {
                    words.push(rest[1..=end].to_vec());
                    end + 2
                }
                None => 1,
            },
            byte if byte.is_ascii_whitespace() => 1,
            _ => {
                let end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
                words.push(rest[..end].to_vec());
                end
            }
        };
        at += taken;
    }
    Ok(words)
}

/// The length of the double-quoted text at the start, quotes included.
fn quoted_len(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match *text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}
