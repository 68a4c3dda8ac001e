//! A message that waits to be sent, with gRPC's five-byte prefix. It can be sent in several parts.
//!
//! Not handled here: compression. The prefix only says whether a message is compressed. Messages
//! that can be sent at once never become a `Piece`.
//!
//! Worked example: the message `ab` becomes `00 00 00 00 02 61 62`; `write(6)` leaves `62`.

use super::outbox::Outbox;
use crate::payload::Payload;

/// Length of gRPC's message prefix: a flag and a big-endian length.
pub(super) const PREFIX: usize = 5;

#[inline]
pub(super) fn prefix(length: usize) -> [u8; PREFIX] {
    let length = u32::try_from(length).expect("services answer with less than 4 GiB");
    let [a, b, c, d] = length.to_be_bytes();
    [0, a, b, c, d]
}

/// The flag of a message that is compressed.
pub(super) const PACKED: u8 = 1;

/// The unsent part of a message.
#[derive(Debug)]
pub(super) struct Piece {
    prefix: [u8; PREFIX],
    /// Bytes of the prefix that are sent.
    sent: usize,
    body: Payload,
}

impl Piece {
    pub(super) fn new(body: Payload) -> Piece {
        Piece { prefix: prefix(body.len()), sent: 0, body }
    }

    /// Creates the first piece of a message. `rest` more bytes follow in later pieces.
    pub(super) fn first(body: Payload, rest: usize) -> Piece {
        Piece { prefix: prefix(body.len() + rest), sent: 0, body }
    }

    pub(super) fn packed(body: Payload) -> Piece {
        let mut piece = Piece::new(body);
        piece.prefix[0] = PACKED;
        piece
    }

    /// Creates a piece from bytes that are sent without gRPC's prefix.
    pub(super) fn raw(body: Payload) -> Piece {
        Piece { prefix: [0; PREFIX], sent: PREFIX, body }
    }

    pub(super) fn left(&self) -> usize {
        PREFIX - self.sent + self.body.len()
    }

    /// Whether a part of the message is sent. A piece without a prefix always counts as begun.
    pub(super) fn is_begun(&self) -> bool {
        self.sent > 0
    }

    pub(super) fn detach(&mut self) {
        self.body.detach();
    }

    /// Moves the next `count` bytes to `out`. At least as many must be left.
    pub(super) fn write(&mut self, count: usize, out: &mut Outbox) {
        let head = count.min(PREFIX - self.sent);
        out.bytes.extend_from_slice(&self.prefix[self.sent..self.sent + head]);
        self.sent += head;
        let mut rest = count - head;
        while rest > 0 {
            let part = self.body.take(rest);
            assert!(!part.is_empty(), "the caller asks for no more than is left");
            rest -= part.len();
            out.share(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_split_keeps_the_bytes() {
        let whole = b"\0\0\0\0\x03abc";
        for first in 0..=whole.len() {
            for second in first..=whole.len() {
                let mut piece = Piece::new("abc".into());
                let mut out = Outbox::new(100);
                piece.write(first, &mut out);
                piece.write(second - first, &mut out);
                assert_eq!(piece.left(), whole.len() - second);
                piece.write(piece.left(), &mut out);
                assert_eq!(out.waiting(), whole);
            }
        }
    }
}
