//! A [`Store`] in ordered maps: a simple reference for the engine, for tests and checkers.
//!
//! Leaves out the disk, index pages, sharing and all bounds on cost ([`View::count`] visits every
//! row). It is simple on purpose: if it differs from an engine, the engine is wrong.
//!
//! Laws:
//!  1. Records arrive in ascending order, and belong to the rows that come with them.
//!     [`Store::absorb`] asserts this, since only a bug of the state machine can break it.
//!  2. [`MemoryStore::reclaim`] removes at once every record that compaction allows to remove. Code
//!     that still works afterwards does not depend on leftovers.
//!
//! Worked example: after puts of "a" at r2 and r3 and a compaction at r3, `reclaim` removes r2.0.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use crate::api::key_range::{KeyRange, RangeEnd};
use crate::api::kv::KeyValue;
use crate::id::RevSub;
use crate::mvcc::compaction_cursor::compaction_cursor;
use crate::store::{Batch, Change, Fault, Mark, Record, Row, Store, Table, View, VisitTable};

/// A consistent state in memory. A clone of it is a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryStore {
    mark: Mark,
    rows: BTreeMap<Bytes, Row>,
    records: BTreeMap<RevSub, Record>,
    tables: BTreeMap<(Table, Bytes), Bytes>,
}

impl Default for MemoryStore {
    fn default() -> MemoryStore {
        MemoryStore {
            mark: Mark::EMPTY,
            rows: BTreeMap::new(),
            records: BTreeMap::new(),
            tables: BTreeMap::new(),
        }
    }
}

impl MemoryStore {
    /// Removes the records that are below the compacted revision, were passed by the physical
    /// compaction, and are not a key's live version at that revision. Records at the compacted
    /// revision all stay, since a watch may start there.
    pub fn reclaim(&mut self) {
        let compacted = self.mark.compacted;
        let cursor = compaction_cursor(self);
        let mut newest = BTreeMap::new();
        for (at, record) in self.records.range(..compacted.after()) {
            newest.insert(key_of(record), *at);
        }
        self.records.retain(|at, record| {
            let readable = at.main >= compacted;
            readable || *at >= cursor || (!record.tombstone && newest[&key_of(record)] == *at)
        });
    }

    pub fn record_count(&self) -> usize {
        self.records.len()
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Write { key, row, record } => {
                assert_eq!(row.modified, record.at, "a row names its own record");
                assert_eq!(key_of(&record), key, "a record holds its own key");
                let newer = self.records.last_key_value().is_none_or(|(last, _)| *last < record.at);
                assert!(newer, "record {} arrived out of order", record.at);
                self.records.insert(record.at, record);
                self.rows.insert(key, row);
            }
            Change::Forget { key } => {
                let row = self.rows.remove(&key);
                assert!(row.is_some_and(|row| row.is_tombstone()), "only a tombstone is forgotten");
            }
            Change::Set { table, key, value } => {
                self.tables.insert((table, key), value);
            }
            Change::Clear { table, key } => {
                self.tables.remove(&(table, key));
            }
        }
    }

    fn rows_of(&self, keys: &KeyRange) -> impl Iterator<Item = (&Bytes, &Row)> {
        let upper = match &keys.end {
            _ if keys.is_empty() => Bound::Excluded(keys.start.clone()),
            RangeEnd::Single => Bound::Included(keys.start.clone()),
            RangeEnd::Before(end) => Bound::Excluded(end.clone()),
            RangeEnd::Open => Bound::Unbounded,
        };
        self.rows.range((Bound::Included(keys.start.clone()), upper))
    }
}

impl View for MemoryStore {
    fn mark(&self) -> Mark {
        self.mark
    }

    fn row(&self, key: &[u8]) -> Option<Row> {
        self.rows.get(key).copied()
    }

    fn scan(&self, keys: &KeyRange, visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>) {
        let _ = self.rows_of(keys).try_for_each(|(key, row)| visit(key, row));
    }

    fn count(&self, keys: &KeyRange) -> u64 {
        self.rows_of(keys).filter(|(_, row)| !row.is_tombstone()).count() as u64
    }

    fn record(&self, at: RevSub) -> Result<Record, Fault> {
        let record = self.records.get(&at).cloned();
        record
            .ok_or_else(|| Fault::new("cannot read a record", at.to_string(), "it does not exist"))
    }

    /// Pretends that the older half of the revisions is on disk, so that tests cover both ways of reading.
    fn resident(&self) -> RevSub {
        RevSub::new(self.mark.revision.0 / 2, 0)
    }

    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let _ = self.records.range(from..).try_for_each(|(_, record)| visit(record));
        Ok(())
    }

    fn table(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        self.tables.get(&(table, Bytes::copy_from_slice(key))).cloned()
    }

    fn table_scan(&self, table: Table, from: &[u8], visit: &mut VisitTable<'_>) {
        let rows = self.tables.range((table, Bytes::copy_from_slice(from))..);
        let _ = rows
            .take_while(|((of, _), _)| *of == table)
            .try_for_each(|((_, key), value)| visit(key, value));
    }
}

impl Store for MemoryStore {
    fn absorb(&mut self, batch: &mut Batch) {
        self.mark = batch.mark();
        batch.drain().for_each(|change| self.apply(change));
    }

    fn kept_bytes(&self) -> u64 {
        0
    }

    fn fault(&self) -> Option<Fault> {
        None
    }
}

fn key_of(record: &Record) -> Bytes {
    let kv = KeyValue::decode(&record.kv).expect("the machine wrote this record");
    Bytes::copy_from_slice(kv.key)
}
