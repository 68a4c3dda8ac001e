//! The changes of the key tree between two checkpoints: in memory, and as a file.
//!
//! A checkpoint saves changed entries instead of changed pages. In a large tree nearly every change
//! is in a page of its own, so it would cost 4 KiB instead of some 50 bytes. The price: a start
//! applies the changes again. So a checkpoint writes all pages when the change files have reached a
//! share of them (`Sizes::changes_percent`).
//!
//! That share is 12 % by default, and bounds the time of a start.
//!
//! ```text
//! file     change … | zeros           the length is a multiple of 4096
//! change   1 | key length | key | value length | value        sets an entry
//!          2 | key length | key                               removes an entry
//! ```
//!
//! Law: a [`Journal`] returns changes only if they are all changes from the durable checkpoint to
//! the published state. After a checkpoint that has failed, it returns none.
//!
//! Worked example: checkpoint 7 is durable. `a` is set and published, and `b` is set. Checkpoint 8
//! takes the change of `a`. If it becomes durable, checkpoint 9 can take the change of `b`.

use std::collections::VecDeque;

use holdfast_core::store::{Cause, FaultKind};

use crate::disk::{BLOCK, Buffer};
use crate::numbers::{Reader, put_varint};
use crate::tree::{Tree, row};

/// The most change files of a state, and the size of the largest one.
pub(crate) const FILES_MAX: usize = 256;
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 20;

/// Changes are kept in chunks of about this size, because one vector would be copied as it grows.
const CHUNK_BYTES: usize = 64 << 10;

const SET: u8 = 1;
const REMOVE: u8 = 2;

/// The changes of the key tree since the last checkpoint began.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The manifest id of the checkpoint that the changes follow. `None` if some changes were dropped.
    since: Option<u64>,
    chunks: VecDeque<Vec<u8>>,
    /// The size of all changes in bytes, and the size of the published ones.
    bytes: u64,
    published: u64,
}

impl Journal {
    /// An empty journal that follows the checkpoint with this manifest id.
    pub(crate) fn since(manifest: u64) -> Journal {
        Journal { since: Some(manifest), ..Journal::default() }
    }

    pub(crate) fn set(&mut self, key: &[u8], value: &[u8]) {
        self.push(SET, &[key, value]);
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.push(REMOVE, &[key]);
    }

    /// Marks all changes so far as published. Drops them if they exceed `bytes_max`, because the
    /// next checkpoint then writes all pages.
    pub(crate) fn publish(&mut self, bytes_max: u64) {
        if self.since.is_none() || self.bytes > bytes_max.min(FILE_BYTES_MAX) {
            self.chunks.truncate(1);
            self.chunks.iter_mut().for_each(Vec::clear);
            (self.since, self.bytes) = (None, 0);
        }
        self.published = self.bytes;
    }

    /// Removes the published changes, for the checkpoint `next`. Returns them only if they are the
    /// changes since the checkpoint `durable`.
    pub(crate) fn take(&mut self, durable: u64, next: u64) -> Option<Changes> {
        let (bytes, mut chunks) = (std::mem::take(&mut self.published), VecDeque::new());
        let mut left = bytes as usize;
        while left > 0 {
            let mut chunk = self.chunks.pop_front().expect("the published changes are in chunks");
            if chunk.len() > left {
                self.chunks.push_front(chunk.split_off(left));
            }
            left -= chunk.len();
            chunks.push_back(chunk);
        }
        self.bytes -= bytes;
        let changes = Changes { chunks, used: 0, bytes, crc: crc32fast::Hasher::new() };
        (self.since.replace(next) == Some(durable)).then_some(changes)
    }

    fn push(&mut self, tag: u8, fields: &[&[u8]]) {
        let len_max = 1 + fields.iter().map(|field| 10 + field.len()).sum::<usize>();
        if self.chunks.back().is_none_or(|chunk| chunk.capacity() - chunk.len() < len_max) {
            self.chunks.push_back(Vec::with_capacity(CHUNK_BYTES.max(len_max)));
        }
        let chunk = self.chunks.back_mut().expect("a chunk with room was made if there was none");
        let before = chunk.len();
        chunk.push(tag);
        for field in fields {
            put_varint(chunk, field.len() as u64);
            chunk.extend_from_slice(field);
        }
        self.bytes += (chunk.len() - before) as u64;
    }
}

/// Changes that are being written as a file.
#[derive(Debug)]
pub(crate) struct Changes {
    chunks: VecDeque<Vec<u8>>,
    /// How many bytes of the first chunk are already written.
    used: usize,
    bytes: u64,
    crc: crc32fast::Hasher,
}

impl Changes {
    /// The length of the file; 0 if nothing has changed.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.bytes.next_multiple_of(BLOCK as u64)
    }

    /// Puts the next piece into `out`, which must be empty. Returns whether it is the last.
    pub(crate) fn next(&mut self, piece_bytes: usize, out: &mut Buffer) -> bool {
        while let Some(chunk) = self.chunks.front().filter(|_| out.len() < piece_bytes) {
            let end = chunk.len().min(self.used + piece_bytes - out.len());
            out.extend(&chunk[self.used..end]);
            self.used = end;
            if end == chunk.len() {
                self.chunks.pop_front();
                self.used = 0;
            }
        }
        out.pad_to(BLOCK);
        self.crc.update(out);
        self.chunks.is_empty()
    }

    /// The checksum of the written file.
    pub(crate) fn crc(self) -> u32 {
        self.crc.finalize()
    }
}

/// Applies the changes in a file to a tree. The bytes need not be valid.
pub(crate) fn apply(file: &[u8], tree: &mut Tree) -> Result<(), Cause> {
    let damaged = |cause: &str| FaultKind::DamagedState.because(cause);
    let mut reader = Reader::new(file);
    while let Some(tag) = reader.u8().filter(|tag| *tag != 0) {
        let mut field = || {
            let len = reader.varint().and_then(|len| usize::try_from(len).ok());
            len.and_then(|len| reader.take(len))
                .ok_or_else(|| damaged("a change goes beyond the end of the file"))
        };
        match (tag, field()?) {
            (SET, key) => match field()? {
                value if row::is_valid(key, value) => {
                    tree.insert(key, value, row::is_live(key, value))
                }
                _ => return Err(FaultKind::NewerFormat.because(row::UNKNOWN)),
            },
            (REMOVE, key) => drop(tree.remove(key)),
            _ => {
                let cause = "a change is of a kind that this program does not know";
                return Err(FaultKind::NewerFormat.because(cause));
            }
        }
    }
    match reader.rest().iter().all(|byte| *byte == 0) {
        true => Ok(()),
        false => Err(damaged("there are bytes after the last change")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;

    use holdfast_core::store::Table;
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    fn file_of(mut changes: Changes) -> Vec<u8> {
        let (mut file, mut is_last) = (Vec::new(), false);
        while !is_last {
            let mut piece = Buffer::with_capacity(BLOCK);
            is_last = changes.next(BLOCK, &mut piece);
            file.extend_from_slice(&piece);
        }
        assert_eq!(
            (file.len() as u64, crc32fast::hash(&file)),
            (changes.file_bytes(), changes.crc())
        );
        file
    }

    #[test]
    fn the_journal_returns_changes_only_if_it_has_all_since_the_durable_checkpoint() {
        let mut journal = Journal::since(7);
        let mut checkpoint = |bytes_max, durable, next| {
            journal.remove(b"a");
            journal.publish(bytes_max);
            journal.take(durable, next).is_some()
        };
        assert!(checkpoint(100, 7, 8));
        assert!(!checkpoint(100, 7, 9), "8 has failed");
        assert!(!checkpoint(1, 9, 10), "too many changes");
        assert!(checkpoint(100, 10, 11));
    }

    proptest! {
        #[test]
        fn applying_the_change_files_gives_the_published_entries(steps in vec((0..12u8, 0..9u8, 0..30_000usize), 0..200)) {
            let (mut journal, mut tree, mut durable) = (Journal::since(0), Tree::new(), 0);
            let (mut entries, mut published) = (BTreeMap::new(), BTreeMap::new());
            for (step, key, len) in steps {
                let key = vec![Table::Meta as u8, key];
                match step {
                    0 => {
                        let changes = journal.take(durable, durable + 1).expect("none has failed");
                        durable += 1;
                        prop_assert_eq!(apply(&file_of(changes), &mut tree), Ok(()));
                        let mut found = BTreeMap::new();
                        tree.scan(&[], None, &mut |key, value| {
                            found.insert(key.to_vec(), value.to_vec());
                            ControlFlow::Continue(())
                        });
                        prop_assert!(found == published);
                    }
                    1 | 2 => {
                        journal.publish(u64::MAX);
                        published = entries.clone();
                    }
                    3 | 4 => {
                        journal.remove(&key);
                        entries.remove(&key);
                    }
                    _ => {
                        journal.set(&key, &vec![step; len]);
                        entries.insert(key, vec![step; len]);
                    }
                }
            }
        }

        #[test]
        fn applying_arbitrary_bytes_leaves_a_valid_tree(mut file in vec(0..8u8, 0..60), noise in any::<u8>()) {
            file.push(noise);
            let mut tree = Tree::new();
            let _ = apply(&file, &mut tree);
            prop_assert_eq!(tree.check(), Ok(()));
        }
    }
}
