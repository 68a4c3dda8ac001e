//! Small buffers cut from larger ones: many short byte strings for one allocation.
//!
//! A string keeps its whole chunk in memory. So an arena is for bytes that are dropped together,
//! such as the messages of one read, or the records of neighbouring revisions. A string that would
//! fill a good part of a chunk gets memory of its own.
//!
//! Law: a string keeps at most one chunk alive, and an arena keeps at most one chunk with free space.
//!
//! Price: a single forgotten string can keep [`CHUNK_BYTES`] in memory.
//!
//! Worked example: with chunks of 16 KiB, forty puts of 300 bytes share one allocation, and a value
//! of 10 KiB has its own.

use bytes::{Bytes, BytesMut};

/// Bytes that are allocated at once.
pub const CHUNK_BYTES: usize = 16 << 10;

/// A string of this length or more gets its own allocation.
const ALONE_BYTES: usize = CHUNK_BYTES / 4;

#[derive(Debug, Default)]
pub struct Arena {
    chunk: BytesMut,
    scratch: Vec<u8>,
}

impl Arena {
    pub fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() >= ALONE_BYTES {
            return Bytes::copy_from_slice(bytes);
        }
        if self.chunk.capacity() < bytes.len() {
            self.chunk = BytesMut::with_capacity(CHUNK_BYTES);
        }
        self.chunk.extend_from_slice(bytes);
        self.chunk.split().freeze()
    }

    /// Returns the bytes that the closure `write` appends to an empty buffer.
    pub fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let mut scratch = std::mem::take(&mut self.scratch);
        scratch.clear();
        write(&mut scratch);
        if scratch.len() >= ALONE_BYTES {
            return scratch.into();
        }
        let piece = self.copy(&scratch);
        self.scratch = scratch;
        piece
    }
}

/// The clone starts with a new chunk.
impl Clone for Arena {
    fn clone(&self) -> Arena {
        Arena::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_in_an_arena_keep_their_bytes_and_share_chunks() {
        let mut arena = Arena::default();
        let lens = [0, 1, 300, ALONE_BYTES - 1, ALONE_BYTES, CHUNK_BYTES, 7];
        let pieces: Vec<(Bytes, Vec<u8>)> = (0..700)
            .map(|i| {
                let bytes = vec![i as u8; lens[i % lens.len()]];
                let piece = match i % 2 {
                    0 => arena.copy(&bytes),
                    _ => arena.write(|out| out.extend_from_slice(&bytes)),
                };
                (piece, bytes)
            })
            .collect();
        for (piece, bytes) in pieces {
            assert_eq!(piece, bytes);
        }
        let (one, two) = (arena.copy(b"one"), arena.copy(b"two"));
        assert_eq!(two.as_ptr() as usize - one.as_ptr() as usize, 3, "neighbours in one chunk");
    }
}
