//! The engine's current state, including changes that are not published yet.
//!
//! Worked example: `a` is put with a record of 20 bytes, and deleted with one of 1 byte. They count
//! as 68 and 49 bytes. Both stay until a checkpoint finds that they cannot be read any more.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::id::RevSub;
use holdfast_core::store::{
    Batch, Change, Fault, Mark, Record, Row, Table, View, VisitRow, VisitTable,
};

use crate::snapshot::{Snapshot, floor_of};
use crate::state_files::changes::Journal;
use crate::tree::Tree;
use crate::tree::row::{self, KEYS, TreeKey};
use crate::values::Values;
use crate::values::active::{CHUNK_BYTES, Chunk, SealedRun};
use crate::values::sealed::{Sealed, Source};

/// The key tree, the values, the mark, and the logical size of the values in files.
pub(super) struct State {
    tree: Tree,
    /// The changes of the tree since the last checkpoint.
    pub(super) journal: Journal,
    pub(super) values: Values,
    mark: Mark,
    sealed_bytes: u64,
    scratch: Vec<u8>,
    /// Memory chunks whose records are already saved in files. They are freed one at a time:
    /// freeing all at once would block the driver for tens of milliseconds.
    stale: VecDeque<Arc<Chunk>>,
    /// Records written since the last stale chunk was freed, and their bytes.
    arrived: (usize, u64),
}

impl State {
    pub(super) fn empty(source: Source) -> State {
        State::new(Tree::new(), Values::sealed(source, Vec::new()), Mark::EMPTY)
    }

    /// A state whose records are all in files.
    pub(super) fn new(tree: Tree, values: Values, mark: Mark) -> State {
        let (scratch, stale) = (Vec::new(), VecDeque::new());
        let sealed_bytes = values.sealed_bytes();
        let journal = Journal::default();
        let mut state =
            State { tree, journal, values, mark, sealed_bytes, scratch, stale, arrived: (0, 0) };
        state.values.source.floor = floor_of(&state);
        state
    }

    pub(super) fn publish(&mut self) -> Snapshot {
        self.free_stale(1);
        let snapshot = Snapshot::new(self.mark, self.tree.publish(), self.values.clone());
        self.values.source.cache.set_index_bytes(snapshot.index_bytes());
        snapshot
    }

    /// The logical bytes of all records, readable or not.
    pub(super) fn kept_bytes(&self) -> u64 {
        self.sealed_bytes + self.values.active.kept_bytes()
    }

    /// The bytes of the key tree in a checkpoint.
    pub(super) fn index_bytes(&self) -> u64 {
        self.tree.image_bytes()
    }

    /// Replaces the list of sealed files. The new files contain the readable records of `run`, so
    /// `run` is dropped from memory.
    pub(super) fn seal(&mut self, value_files: Arc<Vec<Arc<Sealed>>>, run: SealedRun) {
        self.stale.extend(self.values.seal(value_files, run));
        self.sealed_bytes = self.values.sealed_bytes();
    }

    /// Frees at most this many stale chunks. A chunk that a reader still holds goes back into the queue.
    /// Otherwise the reader would hold the last reference, and free all its chunks at once when it ends.
    fn free_stale(&mut self, chunks: usize) {
        for _ in 0..chunks {
            let held = |chunk: &Arc<Chunk>| Arc::strong_count(chunk) > 1;
            match self.stale.pop_front() {
                Some(chunk) if held(&chunk) => self.stale.push_back(chunk),
                Some(_) => {}
                None => return,
            }
        }
    }

    /// Frees memory without waiting for writes: this many stale chunks, and the tree's unused pages.
    pub(super) fn free_idle_memory(&mut self, chunks: usize) {
        self.free_stale(chunks);
        self.tree.free_unused_pages();
    }

    /// Frees all chunks whose records are saved in files, except those that a reader holds.
    pub(super) fn free_unheld(&mut self) {
        self.free_stale(self.stale.len());
    }

    /// Applies the changes of a batch, in order.
    pub(super) fn absorb(&mut self, batch: &mut Batch) {
        let mark = batch.mark();
        assert!(
            mark.applied.index >= self.mark.applied.index && mark.revision >= self.mark.revision,
            "a batch leads forward: {} {} after {} {}",
            mark.applied,
            mark.revision,
            self.mark.applied,
            self.mark.revision
        );
        for change in batch.drain() {
            match change {
                Change::Write { key, row, record } => self.write(&key, row, record),
                Change::Forget { key } => self.remove(&TreeKey::new(KEYS, &key)),
                Change::Set { table, key, value } => {
                    let key = TreeKey::new(table as u8, &key);
                    self.tree.insert(&key, &value, true);
                    self.journal.set(&key, &value);
                }
                Change::Clear { table, key } => self.remove(&TreeKey::new(table as u8, &key)),
            }
        }
        self.mark = mark;
    }

    fn remove(&mut self, key: &[u8]) {
        self.tree.remove(key);
        self.journal.remove(key);
    }

    fn write(&mut self, key: &Bytes, row: Row, record: Record) {
        assert_eq!(record.at, row.modified, "a row leads to its record");
        if self.values.active.len() == 0
            && let Some(last) = self.values.last()
        {
            assert!(record.at > last, "records ascend: {} after {last}", record.at);
        }
        self.scratch.clear();
        row::encode(&row, &mut self.scratch);
        let key = TreeKey::new(KEYS, key);
        self.tree.insert(&key, &self.scratch, !row.is_tombstone());
        self.journal.set(&key, &self.scratch);
        let (records, bytes) = (self.arrived.0 + 1, self.arrived.1 + record.kv.len() as u64);
        self.values.active.push(record);
        self.arrived = (records, bytes);
        if records == FREED_PER_CHUNK || bytes >= CHUNK_BYTES / 2 {
            self.arrived = (0, 0);
            self.free_stale(1);
        }
    }
}

/// One stale chunk is freed per this many new records. A chunk holds at most twice as many. So all
/// stale chunks are freed before the next checkpoint of the same size. The same holds for bytes.
const FREED_PER_CHUNK: usize = 512;

impl View for State {
    fn mark(&self) -> Mark {
        self.mark
    }

    fn row(&self, key: &[u8]) -> Option<Row> {
        self.tree.get(&TreeKey::new(KEYS, key)).map(|bytes| row::decode(&bytes))
    }

    fn scan(&self, keys: &KeyRange, visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>) {
        let (from, below) = TreeKey::bounds(keys);
        self.tree.scan(&from, Some(&below), &mut row::visitor(visit));
    }

    fn count(&self, keys: &KeyRange) -> u64 {
        if keys.end == RangeEnd::Single {
            return self.row(&keys.start).is_some_and(|row| !row.is_tombstone()).into();
        }
        let (from, below) = TreeKey::bounds(keys);
        self.tree.count_live(&from, Some(&below))
    }

    fn tombstones(&self, from: &[u8], steps: usize, visit: &mut VisitRow<'_>) -> Option<Bytes> {
        // Check each row: loading a tree from a file does not verify that its live flags match its rows.
        let mut visit = |key: &[u8], value: &[u8]| {
            let row = (key[0] == KEYS).then(|| row::decode(value));
            row.filter(Row::is_tombstone).inspect(|row| visit(&key[1..], row));
        };
        let next = self.tree.scan_dead(&TreeKey::new(KEYS, from), steps, &mut visit)?;
        (next[0] == KEYS).then(|| Bytes::copy_from_slice(&next[1..]))
    }

    fn record(&self, at: RevSub) -> Result<Record, Fault> {
        self.values.find(at)
    }

    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.values.scan(from, visit)
    }

    fn table(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        let value = self.tree.get(&TreeKey::new(table as u8, key))?;
        Some(Bytes::copy_from_slice(&value))
    }

    fn table_scan(&self, table: Table, from: &[u8], visit: &mut VisitTable<'_>) {
        let (from, below) = (TreeKey::new(table as u8, from), TreeKey::end_of(table as u8));
        self.tree.scan(&from, Some(&below), &mut |key, value| visit(&key[1..], value));
    }
}

/// Implements the infallible methods of [`View`] for a type with a [`State`] in its field `state`.
macro_rules! forward_lookups {
    () => {
        fn mark(&self) -> Mark {
            self.state.mark()
        }

        fn row(&self, key: &[u8]) -> Option<Row> {
            self.state.row(key)
        }

        fn scan(&self, keys: &KeyRange, visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>) {
            self.state.scan(keys, visit);
        }

        fn count(&self, keys: &KeyRange) -> u64 {
            self.state.count(keys)
        }

        fn tombstones(&self, from: &[u8], steps: usize, visit: &mut VisitRow<'_>) -> Option<Bytes> {
            self.state.tombstones(from, steps, visit)
        }

        fn table(&self, table: Table, key: &[u8]) -> Option<Bytes> {
            self.state.table(table, key)
        }

        fn table_scan(&self, table: Table, from: &[u8], visit: &mut VisitTable<'_>) {
            self.state.table_scan(table, from, visit);
        }
    };
}
pub(super) use forward_lookups;
