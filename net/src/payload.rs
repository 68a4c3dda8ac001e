//! The bytes of a reply's message: one buffer, or several pieces, some of which are shared instead
//! of copied.
//!
//! A small message is one buffer, cut from a chunk of memory that later messages use again. A large
//! message does not copy its large parts, such as a large value or the encoded chunks of a range's
//! pairs. The rest of it lies in one buffer around these parts. Not handled here: the meaning of
//! the bytes.
//!
//! Laws: (1) the pieces of a payload, joined in order, are its bytes, and no piece is empty; (2)
//! shared bytes belong to an answer, never to a receive buffer; (3) a payload that has to wait is
//! detached first: its small pieces are copied, so that it does not keep a whole chunk in memory.
//!
//! Worked example: a range of 10,000 pairs is a header of 20 bytes, 47 chunks of 64 KiB, and a
//! buffer with the rest of the pairs and the count.

use std::ops::{Deref, DerefMut};

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_core::api::unread::Unread;

/// Parts smaller than this are copied, because each shared piece costs a buffer in a write and a
/// reference count. Measured with events and pairs of 1 to 4 KiB: 8 % less CPU than with a limit of
/// 4 KiB, and 12 % less than copying everything.
pub(crate) const SHARED_BYTES: usize = 1 << 10;

/// Messages of less than `SMALL_BYTES` are cut from chunks of `CHUNK_BYTES`.
const SMALL_BYTES: usize = 4 << 10;
const CHUNK_BYTES: usize = 16 << 10;

/// The remaining bytes of a message. Sending takes bytes from the front.
#[derive(Clone, Debug, Default)]
pub struct Payload {
    first: Bytes,
    /// The pieces after the first one. Those before the index `next` were taken.
    rest: Vec<Bytes>,
    next: usize,
    len: usize,
}

impl Payload {
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn pieces(&self) -> impl Iterator<Item = &Bytes> {
        let pieces = [&self.first].into_iter().chain(&self.rest[self.next..]);
        pieces.filter(|piece| !piece.is_empty())
    }

    /// The bytes, if they are one piece.
    #[inline]
    pub fn as_slice(&self) -> Option<&[u8]> {
        (self.next == self.rest.len()).then_some(&self.first)
    }

    /// Copies the small pieces, so that the payload does not keep their whole chunk in memory (law
    /// 3). Large pieces stay shared.
    pub fn detach(&mut self) {
        let small = if self.rest.is_empty() { SMALL_BYTES } else { SHARED_BYTES };
        let own = self.pieces().map(Bytes::len).filter(|len| *len < small).sum();
        let mut bytes = BytesMut::with_capacity(own);
        for piece in [&mut self.first].into_iter().chain(&mut self.rest[self.next..]) {
            if piece.len() < small {
                bytes.extend_from_slice(piece);
                *piece = bytes.split().freeze();
            }
        }
    }

    /// Takes at most `most` bytes from the first piece. The result is empty only if the payload is
    /// empty or `most` is 0.
    pub fn take(&mut self, most: usize) -> Bytes {
        let count = most.min(self.first.len());
        let taken = self.first.split_to(count);
        self.len -= count;
        if self.first.is_empty()
            && let Some(piece) = self.rest.get_mut(self.next)
        {
            self.first = std::mem::take(piece);
            self.next += 1;
        }
        taken
    }
}

impl<B: Into<Bytes>> From<B> for Payload {
    fn from(bytes: B) -> Payload {
        let first = bytes.into();
        Payload { len: first.len(), first, rest: Vec::new(), next: 0 }
    }
}

impl FromIterator<Bytes> for Payload {
    /// Joins the pieces without copying them.
    fn from_iter<I: IntoIterator<Item = Bytes>>(pieces: I) -> Payload {
        let shared = pieces.into_iter().filter(|piece| !piece.is_empty()).map(|piece| (0, piece));
        PayloadBuilder::payload(Bytes::new(), shared.collect())
    }
}

/// A payload that is being written. It dereferences to the [`BytesMut`] that holds its copied bytes.
#[derive(Debug)]
pub struct PayloadBuilder {
    bytes: BytesMut,
    /// Shared pieces, each with the offset in `bytes` where it is inserted.
    shared: Vec<(usize, Bytes)>,
    /// The finished parts of a long message, up to the last call of `leave_unread`.
    earlier: Vec<Part>,
}

#[derive(Debug)]
pub enum Part {
    Bytes(Payload),
    Unread(Unread),
}

impl Part {
    pub fn bytes(&self) -> usize {
        match self {
            Part::Bytes(payload) => payload.len(),
            Part::Unread(unread) => unread.bytes,
        }
    }
}

impl PayloadBuilder {
    /// Creates a builder that shares large parts. `chunk` must be empty; its spare capacity is used.
    pub fn sharing(chunk: BytesMut) -> PayloadBuilder {
        PayloadBuilder { bytes: chunk, shared: Vec::new(), earlier: Vec::new() }
    }

    /// Appends bytes. Large ones are not copied.
    #[inline]
    pub fn share(&mut self, piece: &Bytes) {
        if shared_len(piece) > 0 {
            self.shared.push((self.bytes.len(), piece.clone()));
        } else {
            self.bytes.put_slice(piece);
        }
    }

    /// Appends a field that is read later. The message must then end with
    /// [`PayloadBuilder::into_parts`].
    pub(crate) fn leave_unread(&mut self, unread: &Unread) {
        self.close_part();
        self.earlier.push(Part::Unread(unread.clone()));
    }

    /// The parts of a long message. None of them is empty.
    pub(crate) fn into_parts(mut self) -> Vec<Part> {
        self.close_part();
        self.earlier
    }

    fn close_part(&mut self) {
        let (bytes, shared) = (self.bytes.split().freeze(), std::mem::take(&mut self.shared));
        let payload = PayloadBuilder::payload(bytes, shared);
        self.earlier.extend((!payload.is_empty()).then_some(Part::Bytes(payload)));
    }

    /// Makes room for `copied` more bytes.
    #[inline]
    pub fn reserve(&mut self, copied: usize) {
        if self.bytes.capacity() - self.bytes.len() < copied {
            // `BytesMut::reserve` reuses a chunk when no message refers to it.
            self.bytes.reserve(copied.max(CHUNK_BYTES));
        }
    }

    /// Returns the payload, and the chunk's spare capacity for the next one. After a large message,
    /// no capacity is returned.
    pub fn finish(mut self) -> (Payload, BytesMut) {
        assert!(self.earlier.is_empty(), "a long message is sent in parts");
        let bytes = self.bytes.split().freeze();
        let chunk = if bytes.len() < SMALL_BYTES { self.bytes } else { BytesMut::new() };
        (PayloadBuilder::payload(bytes, self.shared), chunk)
    }

    fn payload(mut bytes: Bytes, shared: Vec<(usize, Bytes)>) -> Payload {
        if shared.is_empty() {
            return bytes.into();
        }
        let len = bytes.len() + shared.iter().map(|(_, piece)| piece.len()).sum::<usize>();
        let (mut rest, mut before) = (Vec::with_capacity(2 * shared.len()), 0);
        for (place, piece) in shared {
            let own = bytes.split_to(place - before);
            before = place;
            rest.extend([own, piece].into_iter().filter(|piece| !piece.is_empty()));
        }
        rest.extend([bytes].into_iter().filter(|piece| !piece.is_empty()));
        let first = std::mem::take(&mut rest[0]);
        Payload { first, rest, next: 1, len }
    }
}

/// How many bytes of `piece` [`PayloadBuilder::share`] would not copy: all or none.
#[inline]
pub(crate) fn shared_len(piece: &Bytes) -> usize {
    if piece.len() >= SHARED_BYTES { piece.len() } else { 0 }
}

impl Deref for PayloadBuilder {
    type Target = BytesMut;

    fn deref(&self) -> &BytesMut {
        &self.bytes
    }
}

impl DerefMut for PayloadBuilder {
    fn deref_mut(&mut self) -> &mut BytesMut {
        &mut self.bytes
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares a builder with a plain buffer.
        #[test]
        fn a_payload_has_the_bytes_that_were_written(
            parts in vec((any::<bool>(), prop_oneof![0..20usize, 900..9000usize]), 0..20),
            cuts in vec(prop_oneof![0..50usize, 0..20_000usize], 1..20),
            (room, waits) in (6..6000usize, any::<bool>()),
        ) {
            let mut chunk = BytesMut::with_capacity(room);
            chunk.extend_from_slice(b"before");
            let before = chunk.split();
            let mut sharing = PayloadBuilder::sharing(chunk);
            let mut whole = BytesMut::new();
            for (nth, (shared, len)) in parts.into_iter().enumerate() {
                let part = Bytes::from(vec![nth as u8; len]);
                whole.put_slice(&part);
                sharing.reserve(len);
                if shared { sharing.share(&part) } else { sharing.put_slice(&part) }
            }
            let (mut payload, mut chunk) = sharing.finish();
            if waits {
                payload.detach();
            }
            prop_assert!(chunk.is_empty());
            chunk.extend_from_slice(&[9; 100]);
            prop_assert_eq!(&before[..], b"before");
            prop_assert_eq!(payload.len(), whole.len());
            prop_assert_eq!(payload.is_empty(), whole.is_empty());
            prop_assert!(payload.pieces().all(|piece| !piece.is_empty()));
            prop_assert_eq!(&payload.pieces().flatten().copied().collect::<Vec<_>>(), &whole[..]);
            if let Some(slice) = payload.as_slice() {
                prop_assert_eq!(slice, &whole[..]);
            }
            let mut left = payload;
            let mut taken = Vec::new();
            for most in cuts.into_iter().cycle().take(100_000) {
                let part = left.take(most);
                prop_assert!(part.len() <= most && part.is_empty() == (most == 0 || left.is_empty() && taken.len() == whole.len()));
                taken.extend_from_slice(&part);
                prop_assert_eq!(taken.len() + left.len(), whole.len());
                if left.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(&taken, &whole[..taken.len()]);
            prop_assert_eq!(&left.pieces().flatten().copied().collect::<Vec<_>>(), &whole[taken.len()..]);
        }
    }
}
