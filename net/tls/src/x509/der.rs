//! Reads values in DER exactly as strictly as Go does.
//!
//! Laws: (1) a tag has one byte, and a length has as few bytes as possible; (2) bytes behind the
//! last field that is read do not matter, unless the caller asks for them.
//!
//! Worked example: `Reader(&[0x30, 3, 2, 1, 7]).within(SEQUENCE)?.content(INTEGER)` is `[7]`.

use x509_parser::asn1_rs::{ASN1DateTime, ASN1TimeZone};

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// The whole value NULL.
pub(super) const NULL: &[u8] = &[0x05, 0];

#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// With its tag and its length.
    pub whole: &'a [u8],
}

/// A cursor over DER bytes. Each method returns `None` if they are malformed.
#[derive(Clone, Copy, Default)]
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn any(&mut self) -> Option<Value<'a>> {
        let (&[tag, first], mut rest) = self.0.split_first_chunk()?;
        let mut length = usize::from(first);
        if first >= 0x80 {
            let digits = rest.split_off(..length - 0x80).filter(|digits| digits.len() <= 4)?;
            length = digits.iter().fold(0, |sum, digit| (sum << 8) | usize::from(*digit));
            if length < 0x80 || digits[0] == 0 {
                return None;
            }
        }
        let content = rest.split_off(..length).filter(|_| tag & 0x1F != 0x1F)?;
        let whole = self.0.split_off(..self.0.len() - rest.len())?;
        Some(Value { tag, content, whole })
    }

    pub(super) fn value(&mut self, tag: u8) -> Option<Value<'a>> {
        self.any().filter(|value| value.tag == tag)
    }

    pub(super) fn content(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.value(tag).map(|value| value.content)
    }

    /// A reader for the content of the next value, which must have this tag.
    pub(super) fn within(&mut self, tag: u8) -> Option<Reader<'a>> {
        self.content(tag).map(Reader)
    }

    /// The content of the next value if it has this tag, and `Some(None)` otherwise.
    pub(super) fn optional(&mut self, tag: u8) -> Option<Option<&'a [u8]>> {
        self.optional_as(tag, Some)
    }

    /// Like `optional`, with the content decoded by `read`.
    pub(crate) fn optional_as<T>(
        &mut self,
        tag: u8,
        read: impl FnOnce(&'a [u8]) -> Option<T>,
    ) -> Option<Option<T>> {
        if self.0.first() == Some(&tag) {
            self.content(tag).and_then(read).map(Some)
        } else {
            Some(None)
        }
    }

    pub(crate) fn oid(&mut self) -> Option<&'a [u8]> {
        self.content(OID).filter(|id| is_small_oid(id))
    }

    /// The next value as a BIT STRING: the number of unused bits at its end, and its bytes.
    pub(super) fn bits(&mut self) -> Option<(u8, &'a [u8])> {
        let (&unused, bytes) = self.content(BIT_STRING)?.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(unused) <= zeros).then_some((unused, bytes))
    }

    /// All remaining values, each decoded by `read`.
    pub(super) fn each<T>(
        mut self,
        mut read: impl FnMut(Value<'a>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut all = Vec::new();
        while !self.0.is_empty() {
            all.push(read(self.any()?)?);
        }
        Some(all)
    }

    /// Like `each`, for values that must be sequences.
    pub(super) fn rows<T>(self, mut read: impl FnMut(Reader<'a>) -> Option<T>) -> Option<Vec<T>> {
        self.each(|row| read(Reader(row.whole).within(SEQUENCE)?))
    }
}

pub(super) fn boolean(content: &[u8]) -> Option<bool> {
    matches!(content, [0 | 0xFF]).then(|| content != [0])
}

/// Whether an INTEGER has as few bytes as possible.
fn is_integer(content: &[u8]) -> bool {
    !matches!(content, [] | [0, 0..=0x7F, ..] | [0xFF, 0x80..=0xFF, ..])
}

/// Whether an INTEGER of any size is valid and not negative.
pub(crate) fn is_natural(content: &[u8]) -> bool {
    is_integer(content) && content[0] < 0x80
}

pub(super) fn integer(content: &[u8]) -> Option<i64> {
    let sign = if is_natural(content) { 0 } else { -1 };
    let number = || content.iter().fold(sign, |sum, digit| (sum << 8) | i64::from(*digit));
    (is_integer(content) && content.len() <= 8).then(number)
}

fn arcs(id: &[u8]) -> impl Iterator<Item = &[u8]> {
    id.split_inclusive(|byte| *byte < 0x80)
}

/// Whether an object identifier is whole, and has as few bytes as possible.
pub(crate) fn is_oid(id: &[u8]) -> bool {
    id.last().is_some_and(|last| *last < 0x80) && arcs(id).all(|arc| arc[0] != 0x80)
}

/// Like `is_oid`, but each number must also fit into 31 bits. Only policies may have larger numbers.
pub(crate) fn is_small_oid(id: &[u8]) -> bool {
    is_oid(id) && arcs(id).all(|arc| (arc.len(), arc[0]) < (5, 0x88))
}

/// A UTCTime or a GeneralizedTime, in seconds since 1970.
pub(super) fn time(value: Value<'_>) -> Option<i64> {
    let (digits, zone) =
        value.content.split_at(value.content.iter().position(|byte| b"Z+-".contains(byte))?);
    let numbers = pairs(digits)?;
    let (year, rest) = match (value.tag, &numbers[..]) {
        (UTC_TIME, [year @ 0..50, rest @ ..]) => (2000 + u32::from(*year), rest),
        (UTC_TIME, [year, rest @ ..]) => (1900 + u32::from(*year), rest),
        (GENERALIZED_TIME, [century, year, rest @ ..]) if rest.len() == 5 => {
            (100 * u32::from(*century) + u32::from(*year), rest)
        }
        _ => return None,
    };
    let [month, day, hour, minute, ref seconds @ ..] = *rest else { return None };
    let second = (seconds.len() <= 1).then(|| seconds.first().copied().unwrap_or(0))?;
    let ahead = match (zone[0], &pairs(&zone[1..])?[..]) {
        (b'Z', []) => 0,
        (sign @ (b'+' | b'-'), &[hours @ 0..=24, minutes @ 0..60]) if hours + minutes > 0 => {
            (i64::from(hours) * 60 + i64::from(minutes)) * if sign == b'+' { 60 } else { -60 }
        }
        _ => return None,
    };
    let local = ASN1DateTime::new(year, month, day, hour, minute, second, None, ASN1TimeZone::Z);
    Some(local.to_datetime().ok()?.unix_timestamp() - ahead)
}

/// Parses each pair of decimal digits as a number.
fn pairs(digits: &[u8]) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_chunks::<2>() else { return None };
    let numbers = pairs.iter().map(|[tens, ones]| (tens - b'0') * 10 + (ones - b'0'));
    digits.iter().all(u8::is_ascii_digit).then(|| numbers.collect())
}

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_counted_from_1970_in_utc() {
        for (tag, text, seconds) in [
            (UTC_TIME, "700101000001Z", 1),
            (UTC_TIME, "7001010130+0130", 0),
            (UTC_TIME, "491231235959Z", 2_524_607_999),
            (UTC_TIME, "500101000000Z", -631_152_000),
            (GENERALIZED_TIME, "19700101000000-0100", 3600),
        ] {
            assert_eq!(time(Value { tag, content: text.as_bytes(), whole: &[] }), Some(seconds));
        }
    }
}
