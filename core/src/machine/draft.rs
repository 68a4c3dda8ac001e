//! The changes of one step of a command.
//!
//! Leaves out which changes a command makes (the files beside this one), and what a step is
//! ([`super::task`]).
//!
//! Laws:
//!  1. A draft is empty until its command can no longer be refused. Changes of earlier steps are in
//!     the store. Changes of this step cannot be read within it.
//!  2. A command's first change of any key takes the next revision. Sub-revisions count up from 0
//!     through all steps of the command.
//!  3. Keys in changes and events are slices of their own pair's bytes, never of the log entry. So
//!     a small key does not keep a megabyte of log entry in memory. Small pairs share a chunk of
//!     memory with pairs of neighbouring revisions, which are usually dropped together.
//!
//! Worked example: a transaction at r17 deletes [a, c) twice. The first step finds "a" and "b" and
//! drafts the tombstones r18.0 and r18.1, which the store absorbs. The second step finds both
//! deleted.

use bytes::Bytes;

use crate::api::auth::TokenChange;
use crate::api::kv::{KeyValue, key_slice};
use crate::api::response::Event;
use crate::id::{LeaseId, Position, RevSub, Revision};
use crate::machine::lease::attach;
use crate::machine::ledger::{Delta, record_bytes};
use crate::machine::{Applied, LeaseChange};
use crate::store::{Batch, Change, Fault, Mark, Record, Row, Table, View};
use crate::support::arena::Arena;
use crate::takeover::Rules;

/// Memory that successive drafts reuse, so that a command allocates little.
#[derive(Clone, Debug)]
pub(super) struct DraftBuffer {
    pub(super) batch: Batch,
    pairs: Arena,
    pub(super) rules: Rules,
}

impl DraftBuffer {
    pub(super) fn new(view: &dyn View) -> DraftBuffer {
        DraftBuffer {
            batch: Batch::new(view.mark()),
            pairs: Arena::default(),
            rules: Rules::of(view),
        }
    }
}

pub(super) struct Draft<'a> {
    view: &'a dyn View,
    mark: Mark,
    /// The position of the next change of a key.
    next: RevSub,
    room: &'a mut DraftBuffer,
    delta: Delta,
    out: &'a mut Applied,
}

pub(super) struct Written<'a> {
    pub(super) value: &'a [u8],
    pub(super) lease: LeaseId,
}

impl<'a> Draft<'a> {
    /// Begins a draft on the state of `view`, with `room` as its buffer. `next` is the position at
    /// which the command's previous step has stopped.
    pub(super) fn new(
        view: &'a dyn View,
        at: Position,
        next: Option<RevSub>,
        room: &'a mut DraftBuffer,
        out: &'a mut Applied,
    ) -> Draft<'a> {
        let mark = Mark { applied: at, ..view.mark() };
        let next = next.unwrap_or(mark.revision.after());
        room.batch.renew(mark);
        Draft { view, mark, next, room, delta: Delta::default(), out }
    }

    /// Leaves the changes and the new mark in the batch of `room`. Returns the position for the
    /// next step, and the bytes that the changes add to the quota.
    pub(super) fn close(self) -> (RevSub, Delta) {
        self.room.batch.set_mark(self.mark);
        (self.next, self.delta)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.room.batch.changes().is_empty()
    }

    /// The state before this step.
    pub(super) fn view(&self) -> &'a dyn View {
        self.view
    }

    /// The revision after the changes so far.
    pub(super) fn revision(&self) -> Revision {
        self.mark.revision
    }

    /// The exclusive upper bound for a read that sees the changes so far.
    pub(super) fn below(&self) -> RevSub {
        self.next
    }

    /// Raises the revision. The next change of a key takes the one after it.
    pub(super) fn set_revision(&mut self, revision: Revision) {
        (self.mark.revision, self.next) = (revision, revision.after());
    }

    pub(super) fn set_compacted(&mut self, revision: Revision) {
        self.mark.compacted = revision;
    }

    /// The newest row of a key, even if it is a tombstone.
    pub(super) fn row(&self, key: &[u8]) -> Option<Row> {
        self.view.row(key)
    }

    /// The encoded pair of a change.
    pub(super) fn pair(&self, at: RevSub) -> Result<Bytes, Fault> {
        Ok(self.view.record(at)?.kv)
    }

    pub(super) fn put(&mut self, key: &[u8], newest: Option<Row>, new: Written<'_>) {
        let at = self.take();
        let before = newest.filter(|row| !row.is_tombstone());
        let row = Row {
            modified: at,
            created: before.map_or(at.main, |row| row.created),
            version: before.map_or(1, |row| row.version + 1),
            lease: new.lease,
            value_len: new.value.len() as u32,
        };
        let kv = KeyValue {
            key,
            create_revision: row.created,
            mod_revision: at.main,
            version: row.version,
            value: new.value,
            lease: new.lease,
        };
        let kv = self.room.pairs.write(|out| kv.write(out));
        let key = key_slice(&kv, key.len());
        self.delta.written += record_bytes(&key, new.value.len());
        self.delta.garbage += before.map_or(0, |row| record_bytes(&key, row.value_len as usize));
        let old = before.map_or(LeaseId::NONE, |row| row.lease);
        attach(&mut self.room.batch, &key, old, new.lease);
        let prev = before.map(|row| row.modified);
        let event = Event { at, prev, delete: false, key: key.clone(), kv: kv.clone() };
        self.out.events.push(event);
        // Link to the previous change even if it is a tombstone, as long as its row exists. A read
        // of an older revision that is carried out after this command still needs that link.
        let prev = newest.map(|row| row.modified);
        self.write(key, row, Record { at, prev, tombstone: false, kv });
    }

    /// Deletes a key whose living row is `before`.
    pub(super) fn delete(&mut self, key: &[u8], before: Row) {
        let at = self.take();
        let row = Row::tombstone(at);
        let bare = KeyValue { key, ..KeyValue::default() };
        let event = KeyValue { mod_revision: at.main, ..bare };
        let event = self.room.pairs.write(|out| event.write(out));
        let kv = self.room.pairs.write(|out| bare.write(out));
        let key = key_slice(&kv, key.len());
        let tombstone = record_bytes(&key, 0);
        self.delta.written += tombstone;
        self.delta.garbage += tombstone + record_bytes(&key, before.value_len as usize);
        attach(&mut self.room.batch, &key, before.lease, LeaseId::NONE);
        let prev = Some(before.modified);
        self.out.events.push(Event { at, prev, delete: true, key: key.clone(), kv: event });
        self.write(key, row, Record { at, prev, tombstone: true, kv });
    }

    pub(super) fn set(&mut self, table: Table, key: Bytes, value: Bytes) {
        self.room.batch.push(Change::Set { table, key, value });
    }

    pub(super) fn clear(&mut self, table: Table, key: Bytes) {
        self.room.batch.push(Change::Clear { table, key });
    }

    pub(super) fn lease_changed(&mut self, change: LeaseChange) {
        self.delta.count_lease(change);
        self.out.leases.push(change);
    }

    pub(super) fn token_changed(&mut self, change: TokenChange) {
        self.out.tokens.push(change);
    }

    /// The command's position in the log.
    pub(super) fn applied(&self) -> Position {
        self.mark.applied
    }

    pub(super) fn rules(&self) -> Rules {
        self.room.rules
    }

    fn write(&mut self, key: Bytes, row: Row, record: Record) {
        self.room.batch.push(Change::Write { key, row, record });
    }

    fn take(&mut self) -> RevSub {
        let at = self.next;
        self.mark.revision = at.main;
        self.next.sub += 1;
        at
    }
}
