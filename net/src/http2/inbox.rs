//! Extracts messages from the DATA frames of a call: gRPC's five-byte prefix, then as many bytes as
//! the prefix states.
//!
//! Not handled here: flow control, the meaning of messages, and decompression ([`super::gzip`]).
//! Laws: a message that is too long is refused as soon as its prefix has arrived; memory grows with
//! the bytes that have arrived, not with the length that a prefix states; each message is a copy,
//! so it does not keep the connection's receive buffer in memory.
//!
//! Worked example: `00 00 00 00 02 61` gives no message yet. After one more byte, `62`, the message
//! is `ab`.

use bytes::Bytes;

use super::piece::{PACKED, PREFIX};
use crate::call::{Code, GrpcStatus};

/// The memory that is reserved for a message, as a multiple of its bytes that have arrived.
const RESERVE_FACTOR: usize = 4;

/// Copies a message that has arrived whole in one chunk.
pub(super) type Keep<'a> = dyn FnMut(&[u8]) -> Bytes + 'a;

/// Assembles the messages of one call from its incoming bytes.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    prefix: [u8; PREFIX],
    prefix_len: usize,
    body: Vec<u8>,
}

/// The size limit for a call's messages, and whether the client may compress them.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageRules {
    pub(super) bytes_max: usize,
    pub(super) gzip: bool,
    /// How many more bytes the client can send before it must wait for a grant of memory
    /// (`connection/sharing.rs`).
    pub(super) following_max: usize,
}

impl Inbox {
    /// Whether a message has begun and is not complete.
    pub(super) fn is_cut(&self) -> bool {
        self.prefix_len > 0
    }

    /// Whether the last complete message is compressed.
    #[inline]
    pub(super) fn is_packed(&self) -> bool {
        self.prefix[0] == PACKED
    }

    /// How many bytes of the incomplete message have arrived.
    pub(super) fn held(&self) -> usize {
        self.body.len()
    }

    /// The number of bytes that the incomplete message lacks. 0 until its prefix has arrived.
    #[inline]
    pub(super) fn missing(&self) -> usize {
        if self.prefix_len == PREFIX { self.length() - self.body.len() } else { 0 }
    }

    /// Takes the next message from `chunk`. `None` if `chunk` is used up before a message is
    /// complete. `keep` copies messages that lie completely in `chunk`.
    #[inline]
    pub(super) fn next(
        &mut self,
        chunk: &mut &[u8],
        rules: MessageRules,
        keep: &mut Keep<'_>,
    ) -> Result<Option<Bytes>, GrpcStatus> {
        if self.prefix_len < PREFIX {
            let count = chunk.len().min(PREFIX - self.prefix_len);
            self.prefix[self.prefix_len..self.prefix_len + count].copy_from_slice(&chunk[..count]);
            *chunk = &chunk[count..];
            self.prefix_len += count;
            if self.prefix_len < PREFIX {
                return Ok(None);
            }
            self.check_prefix(rules)?;
        }
        let wanted = self.length() - self.body.len();
        let (part, rest) = chunk.split_at(wanted.min(chunk.len()));
        if self.body.is_empty() && part.len() == wanted {
            *chunk = rest;
            self.prefix_len = 0;
            return Ok(Some(keep(part)));
        }
        if self.body.capacity() - self.body.len() < part.len() {
            // Reserves room for the frames that will probably follow. A prefix alone reserves nothing.
            let expected = RESERVE_FACTOR * (self.body.len() + part.len()) - self.body.len();
            let allowed = part.len().saturating_add(rules.following_max);
            self.body.reserve_exact(wanted.min(expected).min(allowed));
        }
        self.body.extend_from_slice(part);
        *chunk = rest;
        if part.len() < wanted {
            return Ok(None);
        }
        self.prefix_len = 0;
        Ok(Some(std::mem::take(&mut self.body).into()))
    }

    fn length(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        u32::from_be_bytes(length) as usize
    }

    /// The texts and the order of the checks are those of etcd's gRPC library.
    fn check_prefix(&self, rules: MessageRules) -> Result<(), GrpcStatus> {
        let (max, length) = (rules.bytes_max, self.length());
        let (code, message) = match self.prefix[0] {
            _ if length > max => {
                let text = format!("grpc: received message larger than max ({length} vs. {max})");
                (Code::ResourceExhausted, text)
            }
            0 => return Ok(()),
            PACKED if rules.gzip => return Ok(()),
            PACKED => {
                let text = "grpc: compressed flag set with identity or empty encoding";
                (Code::Internal, text.to_string())
            }
            flag => (Code::Internal, format!("grpc: received unexpected payload format {flag}")),
        };
        Err(GrpcStatus { code, message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: MessageRules =
        MessageRules { bytes_max: 10, gzip: false, following_max: usize::MAX };

    fn all(inbox: &mut Inbox, mut chunk: &[u8], rules: MessageRules) -> Vec<Bytes> {
        let next = || {
            inbox
                .next(&mut chunk, rules, &mut Bytes::copy_from_slice)
                .expect("these bytes are good")
        };
        let messages = std::iter::from_fn(next).collect();
        assert!(chunk.is_empty());
        messages
    }

    #[test]
    fn messages_survive_every_split() {
        let bytes = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x01z";
        for first in 0..=bytes.len() {
            for second in first..=bytes.len() {
                let mut inbox = Inbox::default();
                let mut got = all(&mut inbox, &bytes[..first], RULES);
                got.extend(all(&mut inbox, &bytes[first..second], RULES));
                got.extend(all(&mut inbox, &bytes[second..], RULES));
                assert_eq!(got, [&b"abc"[..], b"", b"z"], "split at {first} and {second}");
                assert!(!inbox.is_cut());
            }
        }
    }

    #[test]
    fn an_incomplete_message_is_detected() {
        let mut inbox = Inbox::default();
        assert_eq!(all(&mut inbox, b"\0\0\0\0\x02a", RULES), [] as [Bytes; 0]);
        assert!(inbox.is_cut());
        assert_eq!(inbox.held(), 1);
    }

    fn refusal(gzip: bool, mut bytes: &[u8]) -> (Code, String) {
        let rules = MessageRules { gzip, ..RULES };
        let next = Inbox::default().next(&mut bytes, rules, &mut Bytes::copy_from_slice);
        let status = next.expect_err("these bytes are bad");
        (status.code, status.message)
    }

    #[test]
    fn bad_prefixes_are_refused_at_once() {
        let text = "grpc: received message larger than max (11 vs. 10)".to_string();
        for (gzip, flag) in [(false, 0), (false, 1), (true, 1), (true, 7)] {
            let large = refusal(gzip, &[flag, 0, 0, 0, 11]);
            assert_eq!(large, (Code::ResourceExhausted, text.clone()));
        }
        assert_eq!(refusal(false, b"\x01\0\0\0\x01").0, Code::Internal);
        assert_eq!(refusal(true, b"\x07\0\0\0\x01").0, Code::Internal);
    }

    #[test]
    fn a_request_that_must_wait_for_a_grant_reserves_only_its_window() {
        let (mut inbox, frame) = (Inbox::default(), [1; 16 << 10]);
        for left in (0..4).rev() {
            let rules =
                MessageRules { bytes_max: usize::MAX, gzip: true, following_max: left << 14 };
            assert!(all(&mut inbox, &frame, rules).is_empty());
        }
        assert_eq!([inbox.held(), inbox.body.capacity()], [(64 << 10) - PREFIX; 2]);
    }

    #[test]
    fn a_huge_length_in_the_prefix_reserves_little_memory() {
        let mut inbox = Inbox::default();
        let rules = MessageRules { bytes_max: usize::MAX, ..RULES };
        assert!(all(&mut inbox, b"\0\xff\xff\xff\xffx", rules).is_empty());
        assert!(inbox.body.capacity() <= 64, "{}", inbox.body.capacity());
        let mut inbox = Inbox::default();
        assert!(all(&mut inbox, b"\0\xff\xff\xff\xff", rules).is_empty());
        assert_eq!(inbox.body.capacity(), 0);
    }
}
