//! Makes the keys and values of a run, and checks that a value that was read comes from a load
//! generator.
//!
//! A value of at least 24 bytes has three parts: an offset into the pattern (8 hexadecimal digits), the
//! time at which the value was sent (16 digits, nanoseconds of the monotonic clock), and the bytes of the
//! pattern from that offset on. The pattern is the same in every process, so one process can check the
//! values of another. A shorter value has only bytes of the pattern, and is not checked.

use holdfast_core::support::rng::Rng;

use super::{Config, pb};

/// The length of a value's header: the value's offset in the pattern, then its sending time.
const HEAD: usize = 24;
const WHENCE: usize = 8;

/// The number of offsets in the pattern at which a value may begin. It is small so that the
/// pattern, with which every value is compared, stays in the CPU cache.
const PATTERN: usize = 32 << 10;

/// Bytes of the pattern after the last start offset, so that long values of another process can be
/// checked, too.
const BEHIND: usize = 4 << 20;

const NAMESPACES: u64 = 100;

/// The byte sequence of which each value contains a slice.
pub(super) struct Pattern {
    bytes: Vec<u8>,
    /// The number of offsets at which new values may begin.
    places: usize,
}

impl Pattern {
    pub(super) fn new(value_size_max: usize) -> Pattern {
        let mut random = Rng::new(42);
        let length = PATTERN + value_size_max.max(BEHIND);
        let bytes = (0..length).map(|_| b'A' + (random.next() >> 59) as u8 % 26).collect();
        Pattern { bytes, places: PATTERN }
    }

    pub(super) fn of(config: &Config) -> Pattern {
        let places = if config.alike { 1 } else { PATTERN };
        Pattern { places, ..Pattern::new(config.val_size.max(config.val_max)) }
    }

    /// Appends a field with a value of `size` bytes, sent at `now`, chosen by `random`.
    pub(super) fn put(&self, out: &mut Vec<u8>, field: u32, size: usize, random: u64, now: u64) {
        let from = (random % self.places as u64) as usize;
        pb::put_head(out, field, size);
        if let Some(rest) = size.checked_sub(HEAD) {
            put_hexadecimal(out, from as u64, WHENCE);
            put_hexadecimal(out, now, HEAD - WHENCE);
            out.extend_from_slice(&self.bytes[from..from + rest]);
        } else {
            out.extend_from_slice(&self.bytes[from..from + size]);
        }
    }

    /// The time at which a value was sent. Zero if the value is too short to have one. `None` if no
    /// load generator wrote the value.
    pub(super) fn check(&self, value: &[u8]) -> Option<u64> {
        let Some((head, rest)) = value.split_at_checked(HEAD) else { return Some(0) };
        let (whence, when) = head.split_at(WHENCE);
        let from = usize::try_from(hexadecimal(whence)?).ok()?;
        let wanted = self.bytes.get(from..from + rest.len())?;
        if wanted == rest { hexadecimal(when) } else { None }
    }
}

pub(super) fn name_key(key: &mut Vec<u8>, config: &Config, number: u64) {
    key.clear();
    key.extend_from_slice(config.prefix.as_bytes());
    if config.pods {
        key.extend_from_slice(b"ns-");
        put_decimal(key, number % NAMESPACES, 3);
        key.extend_from_slice(b"/pod-");
        put_decimal(key, number, number.max(1_000_000).ilog10() as usize + 1); // at least 7 digits
    } else {
        let digits = config.key_size.saturating_sub(config.prefix.len());
        put_decimal(key, number, digits.clamp(8, 1000));
    }
}

pub(super) fn number_at_end(key: &[u8]) -> Option<usize> {
    let digits = key.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&key[key.len() - digits..]).ok()?.parse().ok()
}

/// The first key after all keys with this prefix.
pub(super) fn prefix_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    // Text never has the byte 255, so the last byte can be raised.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

fn put_decimal(out: &mut Vec<u8>, mut number: u64, digits: usize) {
    let from = out.len();
    out.resize(from + digits, b'0');
    for digit in out[from..].iter_mut().rev() {
        if number == 0 {
            break;
        }
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

fn put_hexadecimal(out: &mut Vec<u8>, number: u64, digits: usize) {
    let digit = |nth: usize| b"0123456789abcdef"[(number >> (4 * nth) & 15) as usize];
    out.extend((0..digits).rev().map(digit));
}

fn hexadecimal(digits: &[u8]) -> Option<u64> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(u64::from);
    digits.iter().try_fold(0, |number, byte| Some(number << 4 | digit(*byte)?))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_value_carries_its_send_time_and_a_changed_value_fails_the_check() {
        let pattern = Pattern::new(256);
        for size in [24, 25, 256, 1 << 20] {
            let mut out = Vec::new();
            pattern.put(&mut out, 2, size, 987_654_321, 1_234_567);
            let value = pb::bytes_of(&out, 2).to_vec();
            assert_eq!((value.len(), pattern.check(&value)), (size, Some(1_234_567)));
            for at in [0, 7, size - 1] {
                let mut changed = value.clone();
                changed[at] ^= 0x40;
                // The last byte of the smallest value is a digit of the time.
                assert_ne!(pattern.check(&changed), Some(1_234_567), "byte {at} of {size}");
            }
        }
        assert_eq!(pattern.check(b"short"), Some(0));
    }

    #[test]
    fn keys_have_the_configured_size_and_contain_their_number() {
        let config = Config::parse_from(["loadgen", "--key-size", "20", "--prefix", "/a/"]);
        let mut key = Vec::new();
        name_key(&mut key, &config, 1234);
        assert_eq!(key, b"/a/00000000000001234");
        assert_eq!(number_at_end(&key), Some(1234));
        assert_eq!(prefix_end("/a/"), b"/a0");
    }

    #[test]
    fn the_name_of_a_pod_keeps_all_digits() {
        let config = Config::parse_from(["loadgen", "--pods", "--prefix", "/a/"]);
        let mut key = Vec::new();
        for (number, name) in [(0, "/a/ns-000/pod-0000000"), (19_999_999, "/a/ns-099/pod-19999999")]
        {
            name_key(&mut key, &config, number);
            assert_eq!(key, name.as_bytes());
        }
    }
}
