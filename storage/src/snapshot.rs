//! A published state of the store: immutable, and readable from any thread while the engine writes.
//!
//! Left out: publishing, which the engine does. Law: every function returns the same answer for
//! ever.
//!
//! Worked example: publish at `r17`, then delete `a` at `r18`. The snapshot still has the row of
//! `a`.

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::id::RevSub;
use holdfast_core::machine::compaction_cursor;
use holdfast_core::store::{Fault, Mark, Record, Row, Table, View, VisitPair, VisitTable};

use crate::disk::FileName;
use crate::tree::Root;
use crate::tree::row::{self, KEYS, TreeKey};
use crate::values::{Reach, Use, Values};

/// An immutable state of the store. Clones share it. Its pages and files stay as long as a clone exists.
#[derive(Clone)]
pub struct Snapshot(Arc<Inner>);

struct Inner {
    mark: Mark,
    root: Root,
    values: Values,
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Snapshot({:?})", self.0.mark)
    }
}

impl Snapshot {
    pub(crate) fn new(mark: Mark, root: Root, values: Values) -> Snapshot {
        Snapshot(Arc::new(Inner { mark, root, values }))
    }

    /// The bytes of memory of the key index.
    pub fn index_bytes(&self) -> u64 {
        self.0.root.stats().bytes
    }

    /// The approximate memory, in bytes, of the records that are in no value file yet.
    pub fn unsaved_bytes(&self) -> u64 {
        self.0.values.active.kept_bytes()
    }

    /// Whether both states have the same value files: no checkpoint or installed snapshot lies
    /// between them. The later state then has all records of the earlier one.
    pub fn has_files_of(&self, other: &Snapshot) -> bool {
        Arc::ptr_eq(&self.0.values.sealed, &other.0.values.sealed)
    }

    /// The value files that this state keeps on the disk.
    pub fn value_files(&self) -> impl Iterator<Item = &FileName> {
        self.0.values.sealed.iter().map(|value_file| &value_file.file.name)
    }

    /// A checkpoint of this state may reclaim old revisions below this one.
    pub(crate) fn floor(&self) -> RevSub {
        floor_of(self)
    }

    pub(crate) fn root(&self) -> &Root {
        &self.0.root
    }

    pub(crate) fn values(&self) -> &Values {
        &self.0.values
    }
}

/// The compacted revision of a state, or the progress of its physical compaction if that is lower.
pub(crate) fn floor_of(state: &dyn View) -> RevSub {
    compaction_cursor(state).min(RevSub { main: state.mark().compacted, sub: 0 })
}

impl View for Snapshot {
    fn mark(&self) -> Mark {
        self.0.mark
    }

    fn row(&self, key: &[u8]) -> Option<Row> {
        self.0.root.get(&TreeKey::new(KEYS, key)).map(|bytes| row::decode(&bytes))
    }

    fn rows(&self, keys: &[&[u8]], visit: &mut dyn FnMut(Option<Row>)) {
        let keys: Vec<_> = keys.iter().map(|key| TreeKey::new(KEYS, key)).collect();
        self.0.root.get_each(&keys, &mut |value| visit(value.map(|bytes| row::decode(&bytes))));
    }

    fn scan(&self, keys: &KeyRange, visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>) {
        let (from, below) = TreeKey::bounds(keys);
        self.0.root.scan(&from, Some(&below), &mut row::visitor(visit));
    }

    fn count(&self, keys: &KeyRange) -> u64 {
        if keys.end == RangeEnd::Single {
            return self.row(&keys.start).is_some_and(|row| !row.is_tombstone()).into();
        }
        let (from, below) = TreeKey::bounds(keys);
        self.0.root.count_live(&from, Some(&below))
    }

    fn nth_key(&self, keys: &KeyRange, place: u64) -> Option<Bytes> {
        let (from, below) = TreeKey::bounds(keys);
        self.0.root.nth_live(&from, &below, place).map(|key| Bytes::from(key).slice(1..))
    }

    fn record(&self, at: RevSub) -> Result<Record, Fault> {
        self.0.values.find(at)
    }

    fn passed_record(&self, at: RevSub) -> Result<Record, Fault> {
        self.0.values.find_for(at, Use::Passed)
    }

    fn resident_bytes(&self) -> u64 {
        self.unsaved_bytes()
    }

    fn resident(&self) -> RevSub {
        self.0.values.resident()
    }

    fn pairs(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), Fault> {
        self.0.values.pairs(at, Reach::Disk(Use::Wanted), visit)
    }

    fn listed_pairs(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), Fault> {
        // A request for a single key counts as a get, and not as a list.
        let how = if at.len() > 1 { Use::Listed } else { Use::Wanted };
        self.0.values.pairs(at, Reach::Disk(how), visit)
    }

    fn pairs_in_memory(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), Fault> {
        self.0.values.pairs(at, Reach::Memory, visit)
    }

    fn prefetch(&self, at: &[RevSub]) -> bool {
        self.0.values.prefetch(at)
    }

    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.0.values.scan(from, visit)
    }

    fn table(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        let value = self.0.root.get(&TreeKey::new(table as u8, key))?;
        Some(Bytes::copy_from_slice(&value))
    }

    fn table_scan(&self, table: Table, from: &[u8], visit: &mut VisitTable<'_>) {
        let (from, below) = (TreeKey::new(table as u8, from), TreeKey::end_of(table as u8));
        self.0.root.scan(&from, Some(&below), &mut |key, value| visit(&key[1..], value));
    }
}
