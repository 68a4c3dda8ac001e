//! Checks the answer of a RangeStream while it arrives.
//!
//! The answer is a series of gRPC messages of up to some megabytes. They are never joined: each
//! pair is checked in the read buffer. Only a pair that crosses the end of an HTTP/2 frame is
//! copied. So a stream needs memory for one pair and one key.
//!
//! Laws:
//!  1. Keys ascend strictly, also from one message to the next.
//!  2. A load generator wrote every value.
//!  3. The last message has a header, and its count is the number of pairs in all messages.
//!
//! Worked example: the messages `a b` and `c, header, count 3` are a correct answer of three pairs.

use super::answers::Got;
use super::http2::frame;
use super::http2::frame::PREFIX;
use super::pb::{self, fields};
use super::values::Pattern;

/// The maximum size of a field, and the maximum size of its tag and length.
const FIELD_MAX: usize = 64 << 20;
const HEAD_MAX: usize = 20;

const MALFORMED: &str = "a malformed answer to range-stream";

/// The state of checking one answer, of which a part has arrived.
///
/// The answer is read as a series of items. An item is the prefix of a gRPC message, the tag and
/// length of the `RangeResponse` in that message, or a whole field of that response.
#[derive(Clone, Debug, Default)]
pub(super) struct Listing {
    /// The bytes still missing from the current gRPC message, and from the RangeResponse in it.
    message_left: usize,
    response_left: usize,
    /// The beginning of an item whose rest has not come.
    partial: Vec<u8>,
    last_key: Vec<u8>,
    pairs: u64,
    /// The header's revision and the count of the current message.
    revision: i64,
    count: u64,
    /// The first error. The bytes after it are ignored.
    pub error: Option<&'static str>,
}

impl Listing {
    /// Checks the next bytes of the answer. Returns the number of pairs that they complete.
    pub(super) fn take(&mut self, bytes: &[u8], pattern: &Pattern) -> u64 {
        let before = self.pairs;
        if self.error.is_none() {
            self.error = self.items(bytes, pattern).err();
        }
        self.pairs - before
    }

    /// Checks the end of the answer, which must have at least `keys` pairs.
    pub(super) fn finish(&self, keys: u64) -> Result<Got, String> {
        let Listing { pairs, count, revision, .. } = *self;
        if let Some(what) = self.error {
            Err(what.to_owned())
        } else if self.message_left > 0 || !self.partial.is_empty() {
            Err("the stream ended in the middle of a message".to_owned())
        } else if revision == 0 {
            Err("a range-stream whose last message has no header".to_owned())
        } else if count != pairs {
            Err(format!("a range-stream of {pairs} pairs whose count is {count}"))
        } else if pairs < keys {
            Err(format!("a range-stream of {pairs} pairs, fewer than {keys}"))
        } else {
            Ok(Got { revision, pairs, ..Got::default() })
        }
    }

    fn items(&mut self, mut bytes: &[u8], pattern: &Pattern) -> Result<(), &'static str> {
        let mut partial = std::mem::take(&mut self.partial);
        while !partial.is_empty() && !bytes.is_empty() {
            // Take one byte at a time until the item's size is known.
            let missing = self.item_size(&partial)?.map_or(1, |size| size - partial.len());
            let (more, rest) = bytes.split_at(missing.min(bytes.len()));
            partial.extend_from_slice(more);
            bytes = rest;
            if self.item_size(&partial)? == Some(partial.len()) {
                self.item(&partial, pattern)?;
                partial.clear();
            }
        }
        while let Some(size) = self.item_size(bytes)?
            && let Some((item, rest)) = bytes.split_at_checked(size)
        {
            self.item(item, pattern)?;
            bytes = rest;
        }
        partial.extend_from_slice(bytes);
        self.partial = partial;
        Ok(())
    }

    /// The size of the item that begins with these bytes. `None` if they are too few to tell.
    fn item_size(&self, bytes: &[u8]) -> Result<Option<usize>, &'static str> {
        if self.message_left == 0 {
            return Ok(Some(PREFIX));
        }
        match pb::head_of(bytes) {
            None if bytes.len() < HEAD_MAX => Ok(None),
            Some(head) if self.response_left == 0 => Ok(Some(head.size)),
            Some(head) if head.content <= FIELD_MAX => Ok(Some(head.size + head.content)),
            _ => Err(MALFORMED),
        }
    }

    fn item(&mut self, item: &[u8], pattern: &Pattern) -> Result<(), &'static str> {
        if self.message_left == 0 {
            self.message_left = frame::number(&item[1..]) as usize;
            (self.revision, self.count) = (0, 0);
            return if item[0] == 0 { Ok(()) } else { Err("a compressed message") };
        }
        self.message_left = self.message_left.checked_sub(item.len()).ok_or(MALFORMED)?;
        if self.response_left == 0 {
            let head = pb::head_of(item).filter(|head| head.field == 1).ok_or(MALFORMED)?;
            self.response_left = head.content;
            return if head.content <= self.message_left { Ok(()) } else { Err(MALFORMED) };
        }
        self.response_left = self.response_left.checked_sub(item.len()).ok_or(MALFORMED)?;
        match fields(item).next().ok_or(MALFORMED)? {
            (1, header) => self.revision = pb::number_of(header.bytes(), 3) as i64,
            (2, pair) => self.pair(pair.bytes(), pattern)?,
            (4, count) => self.count = count.number(),
            _ => {}
        }
        Ok(())
    }

    fn pair(&mut self, pair: &[u8], pattern: &Pattern) -> Result<(), &'static str> {
        let (mut key, mut value): (&[u8], &[u8]) = (&[], &[]);
        let mut all = fields(pair);
        for (field, content) in all.by_ref() {
            match field {
                1 => key = content.bytes(),
                5 => value = content.bytes(),
                _ => {}
            }
        }
        if all.malformed {
            return Err(MALFORMED);
        }
        if key <= self.last_key.as_slice() {
            return Err("a range-stream whose keys do not ascend");
        }
        pattern.check(value).ok_or("a value that nobody wrote")?;
        key.clone_into(&mut self.last_key);
        self.pairs += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes an answer with one message per string in `messages`, and one pair per letter.
    fn answer(pattern: &Pattern, messages: &[&str], count: u64) -> Vec<u8> {
        let mut out = Vec::new();
        for (nth, keys) in messages.iter().enumerate() {
            let response = |out: &mut Vec<u8>| {
                if nth + 1 == messages.len() {
                    pb::put_message(out, 1, |out| pb::put_number(out, 3, 17));
                    pb::put_number(out, 4, count);
                }
                for key in keys.bytes() {
                    pb::put_message(out, 2, |out| {
                        pb::put_bytes(out, 1, &[key]);
                        pattern.put(out, 5, 200, key.into(), 9);
                    });
                }
            };
            frame::put_grpc(&mut out, |out| pb::put_message(out, 1, response));
        }
        out
    }

    fn read(pattern: &Pattern, answer: &[u8], frame_size: usize) -> Result<Got, String> {
        let mut listing = Listing::default();
        let pairs: u64 = answer.chunks(frame_size).map(|bytes| listing.take(bytes, pattern)).sum();
        listing.finish(3).inspect(|got| assert_eq!(got.pairs, pairs))
    }

    #[test]
    fn a_listing_is_accepted_wherever_its_frames_end() {
        let pattern = Pattern::new(0);
        let answer = answer(&pattern, &["ab", "", "cde", "f"], 6);
        for frame_size in 1..=answer.len() {
            let got = read(&pattern, &answer, frame_size);
            assert_eq!(got, Ok(Got { revision: 17, pairs: 6, ..Got::default() }), "{frame_size}");
        }
    }

    #[test]
    fn wrong_answers_are_errors() {
        let pattern = Pattern::new(0);
        let error = |answer: &[u8]| read(&pattern, answer, 100).expect_err("a wrong answer");
        assert!(error(&answer(&pattern, &["ab", "bc"], 4)).contains("do not ascend"));
        assert!(error(&answer(&pattern, &["ab", "c"], 4)).contains("count is 4"));
        assert!(error(&answer(&pattern, &["ab"], 2)).contains("fewer than 3"));
        let mut good = answer(&pattern, &["ab", "c"], 3);
        for length in 0..good.len() {
            error(&good[..length]);
        }
        *good.last_mut().expect("bytes") ^= 1;
        assert!(error(&good).contains("nobody wrote"));
        assert_eq!(error(&[[0, 0, 0, 1, 0].as_slice(), &[255; 40]].concat()), MALFORMED);
    }
}
