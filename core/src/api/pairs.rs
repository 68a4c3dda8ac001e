//! The key-value pairs of an answer, encoded as a repeated field of its protobuf message.
//!
//! A pair is copied once, from its record into a chunk. The chunks are sent as they are. Large
//! pairs are not copied, but share their bytes with the store. Leaves out the rest of the message.
//!
//! ```text
//!  chunk   12 len pair | 12 len pair | … | 12 len        field 2 of etcdserverpb.RangeResponse
//!  chunk   pair                                          a large one, alone and shared
//!  chunk   12 len pair | … | 12 len pair                 a piece of earlier answers, shared
//! ```
//!
//! The previous pairs of a delete are field 3 of their message, with the tag 1A. The pairs of a
//! long answer are only counted. They have no chunks, and an [`Unread`] says where they are.
//!
//! Laws: (1) the concatenated chunks are the repeated field, with one item per pair; (2) a pair is
//! in the same chunk as its length prefix, unless that chunk ends with the prefix: then the pair is
//! the whole next chunk.
//!
//! Worked example: for a pair of 3 bytes and one of 1 MiB, the chunks are `12 03 … 12 80 80 40`,
//! and the 1 MiB as the record has it.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;

use crate::api::rejection::Rejection;
use crate::api::unread::{Content, Unread};
use crate::support::answer_memory::{AnswerMemory, BUFFER_BYTES, Hold, Sealed};
use crate::support::varint::{put_varint, take_varint, varint_len};

/// A chunk is closed before it grows beyond this.
const CHUNK_BYTES: usize = BUFFER_BYTES;

/// Pairs of at least this size are not copied, but share the store's buffer.
const SHARED_BYTES: usize = 16 << 10;

/// The maximum bytes that a finished answer keeps in its open buffer, outside any chunk.
const REST_BYTES_MAX: usize = 4 << 10;

/// An encoded `mvccpb.KeyValue`, borrowed from the store: a whole buffer, or a part of a larger
/// one.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'a> {
    bytes: &'a [u8],
    owner: &'a Bytes,
}

impl<'a> Pair<'a> {
    pub fn whole(owner: &'a Bytes) -> Pair<'a> {
        Pair { bytes: owner, owner }
    }

    pub fn within(owner: &'a Bytes, bytes: &'a [u8]) -> Pair<'a> {
        Pair { bytes, owner }
    }

    /// The buffer that stays in memory while the pair is shared.
    pub fn owner(&self) -> &'a Bytes {
        self.owner
    }

    /// The pair's bytes, not copied. They keep the whole buffer in memory.
    pub fn share(&self) -> Bytes {
        self.owner.slice_ref(self.bytes)
    }
}

impl Deref for Pair<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.bytes
    }
}

/// The pairs. `FIELD` is their field number in the answer's message.
#[derive(Clone, Default)]
pub struct Pairs<const FIELD: u8 = 2> {
    chunks: Vec<Bytes>,
    last: Vec<u8>,
    count: usize,
    bytes: usize,
    /// Bytes of pairs that are expected to follow.
    ahead: usize,
    /// The pool of buffers for reuse.
    memory: Option<AnswerMemory>,
    /// Whether pairs are counted instead of kept.
    is_counting: bool,
    unread: Option<Box<Unread>>,
}

impl<const FIELD: u8> Pairs<FIELD> {
    /// The tag of the field, which is length-delimited.
    const TAG: u8 = FIELD << 3 | 2;

    /// Announces pairs of about `bytes` in all, so that chunks have the right size.
    pub fn expect(&mut self, bytes: usize) {
        // A chunk that is slightly too short would be copied when it grows.
        self.ahead = bytes.saturating_add(bytes / 8);
    }

    pub fn push(&mut self, pair: Pair<'_>) {
        self.push_as(FIELD, pair);
    }

    /// Adds a pair under the field number `field`. [`Pairs::iter`] must not be used afterwards.
    pub(crate) fn push_as(&mut self, field: u8, pair: Pair<'_>) {
        if self.is_counting {
            return self.count(pair.len());
        }
        let shared = pair.len() >= SHARED_BYTES;
        let here = 1 + varint_len(pair.len() as u64) + if shared { 0 } else { pair.len() };
        if !self.last.is_empty() && self.last.len() + here > CHUNK_BYTES {
            self.close();
        }
        if self.last.is_empty() {
            // The length prefix of a shared pair ends its chunk, so the chunk needs no more room.
            self.last = self.buffer(if shared { here } else { here.max(self.ahead) });
        }
        self.last.push(field << 3 | 2);
        put_varint(&mut self.last, pair.len() as u64);
        if shared {
            self.close();
            self.chunks.push(pair.share());
            self.bytes += pair.len();
        } else {
            self.last.extend_from_slice(&pair);
        }
        self.bytes += here;
        self.ahead = self.ahead.saturating_sub(here);
        self.count += 1;
    }

    /// Drops the pairs. These and later ones are only counted.
    pub(crate) fn count_only(&mut self) {
        (self.chunks, self.last, self.is_counting) = (Vec::new(), Vec::new(), true);
    }

    pub(crate) fn is_counting(&self) -> bool {
        self.is_counting
    }

    /// Counts a pair of this length, after [`Pairs::count_only`].
    pub(crate) fn count(&mut self, len: usize) {
        self.bytes = self.bytes.saturating_add(1 + varint_len(len as u64) + len);
        self.count += 1;
    }

    /// Records where the pairs that were only counted can be read later, if there are any.
    pub(crate) fn leave_unread(&mut self, content: Content) {
        self.unread = (self.count > 0).then(|| Box::new(Unread { bytes: self.bytes, content }));
    }

    /// The description of where to read the pairs, if they were only counted.
    pub fn unread(&self) -> Option<&Unread> {
        self.unread.as_deref()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        if self.is_counting { self.unread().map_or(0, Unread::held_bytes) } else { self.bytes }
    }

    pub(crate) fn into_chunks(mut self) -> Vec<Bytes> {
        if !self.last.is_empty() {
            self.close();
        }
        self.chunks
    }

    /// Adds an already encoded chunk with `count` pairs, without copying it.
    pub(crate) fn share(&mut self, piece: &Bytes, count: usize) {
        if !self.last.is_empty() {
            self.close();
        }
        self.chunks.push(piece.clone());
        self.bytes += piece.len();
        self.count += count;
    }

    /// The bytes added since the encoded length was `bytes`; `None` unless all are in the open buffer.
    pub(crate) fn since(&self, bytes: usize) -> Option<&[u8]> {
        Some(&self.last[self.last.len().checked_sub(self.bytes - bytes)?..])
    }

    /// Takes future buffers from `memory`, which recycles those of sent answers.
    pub(crate) fn use_again(&mut self, memory: &AnswerMemory) {
        self.memory = Some(memory.clone());
    }

    /// Call this after the last pair. Turns the open buffer into a chunk if it is too large to be
    /// copied again cheaply.
    pub fn finish(&mut self) {
        if self.last.len() >= REST_BYTES_MAX {
            self.close();
        }
    }

    /// Gives each chunk its share of the answer's memory reservation ([`attach`]).
    pub fn attach(&mut self, held: &mut Sealed) {
        self.chunks.iter_mut().for_each(|chunk| attach(chunk, held));
        self.unread.iter().for_each(|unread| unread.attach(held));
    }

    /// An empty buffer for about `wanted` bytes.
    fn buffer(&self, wanted: usize) -> Vec<u8> {
        if wanted < CHUNK_BYTES / 2 {
            return Vec::with_capacity(wanted);
        }
        let used = self.memory.as_ref().and_then(AnswerMemory::used_buffer);
        used.unwrap_or_else(|| Vec::with_capacity(CHUNK_BYTES))
    }

    fn close(&mut self) {
        self.chunks.push(std::mem::take(&mut self.last).into());
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The encoded length of the field: all chunks, and the bytes after the last chunk.
    pub fn encoded_len(&self) -> usize {
        self.bytes
    }

    /// Splits off whole chunks from the front, until they have at least `bytes`. If that takes the
    /// last chunk, the open buffer goes with it. If there are pairs, at least one is split off.
    pub fn split_front(&mut self, bytes: usize) -> Pairs<FIELD> {
        let (mut front, mut chunks, mut continues) = (Pairs::default(), 0, false);
        for chunk in &self.chunks {
            if chunks > 0 && front.bytes >= bytes && !continues {
                break;
            }
            // If a chunk ends with a length prefix, the next chunk is that pair alone (law 2).
            (front.count, continues) = match continues {
                true => (front.count, false),
                false => Self::scan_chunk(chunk, front.count),
            };
            front.bytes += chunk.len();
            chunks += 1;
        }
        front.chunks = self.chunks.drain(..chunks).collect();
        if self.chunks.is_empty() {
            let chunks = front.chunks;
            return Pairs { chunks, ..std::mem::take(self) };
        }
        self.count -= front.count;
        self.bytes -= front.bytes;
        front
    }

    /// Returns `count` plus the number of pairs that begin in `chunk`, and whether `chunk` ends
    /// with a length prefix whose pair is the next chunk.
    fn scan_chunk(mut chunk: &[u8], mut count: usize) -> (usize, bool) {
        while let Some((_, mut rest)) = chunk.split_first() {
            let len = take_varint(&mut rest).expect("law 2: the length is whole") as usize;
            count += 1;
            let Some(after) = rest.get(len..) else { return (count, true) };
            chunk = after;
        }
        (count, false)
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut chunks = self.chunks.iter().map(|chunk| &chunk[..]).chain([&self.last[..]]);
        let mut rest: &[u8] = &[];
        std::iter::from_fn(move || {
            while rest.is_empty() {
                rest = chunks.next()?;
            }
            let (&tag, after) = rest.split_first().expect("it is not empty");
            assert!(tag == Self::TAG, "law 1: each pair begins with its tag");
            rest = after;
            let len = take_varint(&mut rest).expect("law 2: the length is whole") as usize;
            if rest.len() < len {
                assert!(rest.is_empty(), "law 2: a pair is not cut");
                return chunks.next();
            }
            let pair;
            (pair, rest) = rest.split_at(len);
            Some(pair)
        })
    }

    pub fn chunks(&self) -> &[Bytes] {
        &self.chunks
    }

    pub fn rest(&self) -> &[u8] {
        &self.last
    }
}

/// Gives a chunk, or a single pair, its share of the answer's memory reservation. The share is held
/// until the chunk's last user drops it. Small chunks get no share.
pub(crate) fn attach(chunk: &mut Bytes, held: &mut Sealed) {
    if chunk.len() < REST_BYTES_MAX {
        return;
    }
    let part = held.split(chunk.len());
    if part.bytes() > 0 {
        let bytes = std::mem::take(chunk);
        *chunk = Bytes::from_owner(Held { bytes, part });
    }
}

/// A chunk and its share of the answer's memory reservation.
struct Held {
    bytes: Bytes,
    part: Sealed,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.part.reuse(std::mem::take(&mut self.bytes));
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<B: Into<Bytes>, const FIELD: u8> FromIterator<B> for Pairs<FIELD> {
    fn from_iter<I: IntoIterator<Item = B>>(pairs: I) -> Pairs<FIELD> {
        let mut all = Pairs::default();
        pairs.into_iter().for_each(|pair| all.push(Pair::whole(&pair.into())));
        all
    }
}

impl<const FIELD: u8> PartialEq for Pairs<FIELD> {
    fn eq(&self, other: &Pairs<FIELD>) -> bool {
        self.count == other.count && self.unread == other.unread && self.iter().eq(other.iter())
    }
}

impl<const FIELD: u8> Eq for Pairs<FIELD> {}

impl<const FIELD: u8> fmt::Debug for Pairs<FIELD> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(Bytes::copy_from_slice)).finish()
    }
}

impl Hold {
    /// Fails if the answer is too long or needs too much memory, so that waiting cannot help.
    pub fn check(&self) -> Result<(), Rejection> {
        if self.is_too_long() { Err(Rejection::NoAnswerMemory) } else { Ok(()) }
    }

    /// As [`Hold::check`], while pairs of this length are added to the answer.
    pub(crate) fn check_length(&self, pairs_len: usize) -> Result<(), Rejection> {
        if self.is_too_long_with(pairs_len) { Err(Rejection::NoAnswerMemory) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// A simple model: everything in one buffer.
    fn joined(pairs: &[Bytes]) -> Vec<u8> {
        let mut out = Vec::new();
        for pair in pairs {
            out.push(0x12);
            put_varint(&mut out, pair.len() as u64);
            out.extend_from_slice(pair);
        }
        out
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_concatenated_chunks_are_the_encoded_pairs_in_order(
            lengths in vec(prop_oneof![8 => 0..600usize, 1 => 16_000..17_000usize, 1 => 60_000..70_000usize], 0..400),
            ahead in 0..200_000usize,
        ) {
            let pair = |(nth, len)| Bytes::from(vec![nth as u8; len]);
            let list: Vec<Bytes> = lengths.into_iter().enumerate().map(pair).collect();
            let mut pairs = <Pairs>::default();
            pairs.expect(ahead);
            list.iter().for_each(|pair| pairs.push(Pair::whole(pair)));
            prop_assert!(pairs.iter().eq(list.iter()));
            prop_assert_eq!(pairs.len(), list.len());
            prop_assert_eq!(pairs.encoded_len(), joined(&list).len());
            prop_assert_eq!(&pairs, &list.iter().cloned().collect::<Pairs>());
            let copied = |chunk: &Bytes| chunk.len() <= CHUNK_BYTES || list.contains(chunk);
            prop_assert!(pairs.chunks().iter().all(copied) && pairs.rest().len() <= CHUNK_BYTES);
            prop_assert_eq!([&pairs.chunks().concat(), pairs.rest()].concat(), joined(&list));
        }

        #[test]
        fn splitting_off_piece_after_piece_yields_all_pairs_in_order(
            lengths in vec(prop_oneof![8 => 0..600usize, 1 => 16_000..17_000usize], 0..400),
            sizes in vec(0..200_000usize, 1..9),
        ) {
            let pair = |(nth, len)| Bytes::from(vec![nth as u8; len]);
            let list: Vec<Bytes> = lengths.into_iter().enumerate().map(pair).collect();
            let mut left: Pairs = list.iter().cloned().collect();
            let (mut found, mut sizes) = (Vec::new(), sizes.into_iter().cycle());
            while !left.is_empty() {
                let size = sizes.next().expect("it begins again");
                let piece = left.split_front(size);
                let bytes = joined(&piece.iter().map(Bytes::copy_from_slice).collect::<Vec<_>>());
                prop_assert!(!piece.is_empty() && (bytes.len() >= size || left.is_empty()));
                prop_assert_eq!((piece.iter().count(), bytes.len()), (piece.len(), piece.encoded_len()));
                found.extend(piece.iter().map(Bytes::copy_from_slice));
            }
            prop_assert_eq!(found, list);
            prop_assert_eq!(left.encoded_len(), 0);
        }
    }
}
