//! Reads sizes with units, for all settings that are a number of bytes.
//!
//! A size becomes a plain number, which the setting then parses and checks as usual. Laws: 1. a text
//! without a unit is unchanged; 2. `K`, `M`, `G`, `T`, `P` and `E` are powers of 1000, and of 1024
//! with `i`; 3. a fraction of a byte is rounded up, because 0 often means no limit.
//!
//! Worked example: `1.5 KiB` and `1.5Ki` are `1536`, `2kB` is `2000`, and `0x1B` stays `0x1B`.

/// Describes the valid values of a size in error messages.
pub const WANTED: &str = "a number of bytes, or a size such as 512MiB or 2GB";

pub fn is_bytes(flag: &str) -> bool {
    flag.split('-').any(|word| word == "bytes")
}

/// Converts a size with a unit to a decimal number of bytes. Returns any other text unchanged.
pub fn expanded(text: &str) -> String {
    bytes(text.trim()).map_or_else(|| text.to_owned(), |bytes| bytes.to_string())
}

/// Parses a size with a unit. The result saturates, and is then out of range for every setting.
fn bytes(text: &str) -> Option<u128> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let unit = unit_bytes(unit.trim_start())?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') || (whole.is_empty() && fraction.is_empty()) {
        return None;
    }
    let units = |digit: u8| u128::from(digit - b'0') * unit;
    let whole = whole.bytes().map(units);
    let whole = whole.fold(0_u128, |sum, next| sum.saturating_mul(10).saturating_add(next));
    let fraction = fraction.bytes().map(units).rfold(0_u128, |sum, next| (sum + next).div_ceil(10));
    Some(whole.saturating_add(fraction))
}

fn unit_bytes(unit: &str) -> Option<u128> {
    let (prefix, base) = match *unit.to_ascii_uppercase().as_bytes() {
        // `m` is ambiguous: a thousandth for Kubernetes, and a mebibyte for Docker.
        _ if unit == "m" => return None,
        [b'B'] => return Some(1),
        [prefix] | [prefix, b'B'] => (prefix, 1000_u128),
        [prefix, b'I'] | [prefix, b'I', b'B'] => (prefix, 1024),
        _ => return None,
    };
    b"KMGTPE".iter().zip(1..).find(|(known, _)| **known == prefix).map(|(_, power)| base.pow(power))
}
