//! Counts the stored bytes, and keeps a running digest of everything that was applied.
//!
//! The bytes are logical. They depend only on the log, so they are the same on every member. A
//! record counts its key, its value and [`RECORD_OVERHEAD`], from the change that writes it until a
//! compaction makes it unreadable. A lease counts [`LEASE_OVERHEAD`] while it exists. Leaves out
//! the physical size, which the engine knows.
//!
//! ```text
//! Table::Meta  "ledger"                      → version:01 written freed garbage sampled digest
//! Table::Meta  "garbage/" 2^63-1 - revision  → garbage up to that revision
//!
//! Numbers have 8 bytes: little-endian in a value, big-endian in a key.
//! ```
//!
//! Laws:
//!  1. The stored bytes are `written - freed`, and `freed <= garbage <= written`. When a lease
//!     ends, `written` falls by its bytes.
//!  2. `garbage` counts the records that a newer change of their key has made unreadable, from that
//!     change's revision on. Every tombstone is such a record, too. So a compaction at revision r
//!     frees the value that `garbage` had after r.
//!  3. The digest after an entry depends on the digest before it, and on everything that the entry
//!     has changed and refused. It does not depend on this member's own state, such as its
//!     compaction cursor or its caches.
//!
//! Price: old values of `garbage` are kept as samples, at most some thousands of rows. So a compaction may
//! free too little, by up to the distance between two samples: a 4096th of the stored bytes, or 4 KiB if
//! that is more. The next compaction makes up for it. One row is written for each entry.
//!
//! Worked example: `put a=1` at r2 and `put a=22` at r3 write 66 and 67 bytes. From r3 on 66 of
//! them are garbage. Compacting at r2 frees nothing. Compacting at r3 frees the 66 bytes, and 67
//! are stored.

use std::ops::ControlFlow;

use bytes::{BufMut, Bytes, BytesMut};

use crate::api::alarm::LEASE_OVERHEAD;
use crate::api::rejection::Rejection;
use crate::api::response::Body;
use crate::id::Revision;
use crate::machine::LeaseChange;
use crate::mvcc::Budget;
use crate::store::{Batch, Change, Table, View};

/// The bytes added to a record's key and value: roughly its overhead in the index and the log.
pub const RECORD_OVERHEAD: u64 = 64;

const KEY: &[u8] = b"ledger";
const SAMPLES: &[u8] = b"garbage/";
const VERSION: u8 = 1;

/// Smallest step between two samples, in bytes of garbage.
const STEP_MIN: u64 = 4 << 10;

/// The bytes that are stored in a state: live data and the old revisions that can still be read.
pub fn stored_bytes(view: &dyn View) -> u64 {
    Ledger::load(view).stored()
}

/// The part of the stored bytes that a compaction at the newest revision would free.
pub fn old_bytes(view: &dyn View) -> u64 {
    let ledger = Ledger::load(view);
    ledger.garbage.saturating_sub(ledger.freed)
}

/// The running digest of a state; `None` if a version without digests has made it.
pub fn applied_digest(view: &dyn View) -> Option<u64> {
    Ledger::load(view).digest
}

/// The ledger's initial row, with which a new cluster begins.
pub(super) fn genesis() -> Change {
    Ledger { digest: Some(0), ..Ledger::default() }.row()
}

pub(super) fn record_bytes(key: &[u8], value_len: usize) -> u64 {
    (key.len() + value_len) as u64 + RECORD_OVERHEAD
}

/// Bytes that one command adds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delta {
    pub(super) written: u64,
    pub(super) garbage: u64,
    /// Bytes of leases that have ended.
    pub(super) returned: u64,
}

impl Delta {
    pub(super) fn count_lease(&mut self, change: LeaseChange) {
        match change {
            LeaseChange::Granted { .. } => self.written += LEASE_OVERHEAD,
            LeaseChange::Revoked { .. } => self.returned += LEASE_OVERHEAD,
            LeaseChange::Noted { .. } => {}
        }
    }

    pub(super) fn add(&mut self, step: Delta) {
        self.written += step.written;
        self.garbage += step.garbage;
        self.returned += step.returned;
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    written: u64,
    freed: u64,
    pub(super) garbage: u64,
    /// The value of `garbage` at the newest sample.
    sampled: u64,
    digest: Option<u64>,
    /// The digest already contains the beginning of the command in progress.
    begun: bool,
}

impl Ledger {
    pub(super) fn load(view: &dyn View) -> Ledger {
        let row = view.table(Table::Meta, KEY);
        row.as_deref().and_then(decode).unwrap_or_default()
    }

    pub(super) fn stored(&self) -> u64 {
        self.written.saturating_sub(self.freed)
    }

    pub(super) fn digest(&self) -> Option<u64> {
        self.digest
    }

    /// Adds a step of an unfinished command to the digest, before the store applies the step. The
    /// digest does not depend on how a command is divided into steps.
    pub(super) fn note(&mut self, batch: &Batch) {
        if batch.changes().is_empty() {
            return; // the command may have no revision yet
        }
        if let Some(digest) = self.digest {
            self.digest = Some(digest_of(digest, self.begun, batch, ""));
            self.begun = true;
        }
    }

    /// Accounts for a command's last step and its outcome, before the store applies the step.
    /// `view` is the state before that step. `delta` is the sum of all steps.
    pub(super) fn enter(
        &mut self,
        view: &dyn View,
        batch: &mut Batch,
        delta: Delta,
        result: &Result<Body, Rejection>,
    ) {
        if let Some(digest) = self.digest {
            let refusal = result.as_ref().err().map_or("", |rejection| rejection.text());
            self.digest = Some(digest_of(digest, self.begun, batch, refusal));
        }
        self.begun = false;
        self.count(view, batch, delta);
    }

    /// Counts the bytes of a batch, before the store takes it.
    pub(super) fn count(&mut self, view: &dyn View, batch: &mut Batch, delta: Delta) {
        let mark = batch.mark();
        self.written = (self.written + delta.written).saturating_sub(delta.returned);
        self.garbage += delta.garbage;
        if mark.compacted > view.mark().compacted {
            self.free(view, batch);
        }
        if self.garbage - self.sampled >= STEP_MIN.max(self.stored() >> 12) {
            self.sampled = self.garbage;
            let value = Bytes::copy_from_slice(&self.garbage.to_le_bytes());
            batch.push(Change::Set { table: Table::Meta, key: sample(mark.revision), value });
        }
    }

    /// Resets the digest, for a state that was not built by applying a log.
    pub(super) fn restart_digest(&mut self) {
        self.digest = Some(0);
    }

    /// Stops keeping a digest, for a cluster that still runs on etcd's log.
    pub(super) fn drop_digest(&mut self) {
        self.digest = None;
    }

    pub(super) fn row(&self) -> Change {
        let mut value = BytesMut::with_capacity(41);
        value.put_u8(VERSION);
        for number in [self.written, self.freed, self.garbage, self.sampled] {
            value.put_u64_le(number);
        }
        if let Some(digest) = self.digest {
            value.put_u64_le(digest);
        }
        Change::Set { table: Table::Meta, key: Bytes::from_static(KEY), value: value.freeze() }
    }

    /// Frees the garbage up to a new compacted revision, and deletes the samples up to there.
    fn free(&mut self, view: &dyn View, batch: &mut Batch) {
        let compacted = batch.mark().compacted;
        let mut newest = None;
        view.table_scan(Table::Meta, &sample(compacted), &mut |key, value| {
            if !key.starts_with(SAMPLES) {
                return ControlFlow::Break(());
            }
            newest = newest.or_else(|| Some(u64::from_le_bytes(value.try_into().ok()?)));
            batch.push(Change::Clear { table: Table::Meta, key: Bytes::copy_from_slice(key) });
            ControlFlow::Continue(())
        });
        let all = compacted == batch.mark().revision;
        let freed = if all { Some(self.garbage) } else { newest };
        self.freed = self.freed.max(freed.unwrap_or(0));
    }
}

/// Deletes the samples up to `revision` until the budget is spent. Keeps the newest of them, because
/// the compaction reads it. Returns whether more may be left.
pub(super) fn drop_old_samples(
    view: &dyn View,
    revision: Revision,
    batch: &mut Batch,
    budget: &mut Budget,
) -> bool {
    let (mut is_newest, mut is_cut) = (true, false);
    view.table_scan(Table::Meta, &sample(revision), &mut |key, _| {
        if !key.starts_with(SAMPLES) {
            return ControlFlow::Break(());
        }
        if !std::mem::take(&mut is_newest) {
            batch.push(Change::Clear { table: Table::Meta, key: Bytes::copy_from_slice(key) });
            budget.spend(1, 0);
            is_cut = budget.is_spent();
        }
        if is_cut { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    is_cut
}

/// The key of a sample. Keys sort by descending revision. So a scan from this key first finds the
/// newest sample at or below `revision`.
fn sample(revision: Revision) -> Bytes {
    let mut key = BytesMut::with_capacity(SAMPLES.len() + 8);
    key.put_slice(SAMPLES);
    key.put_i64(i64::MAX - revision.0);
    key.freeze()
}

fn decode(row: &[u8]) -> Option<Ledger> {
    let (&VERSION, rest) = row.split_first()? else { return None };
    let mut numbers = rest.chunks_exact(8).map(|chunk| {
        u64::from_le_bytes(chunk.try_into().expect("a chunk of eight has eight bytes"))
    });
    Some(Ledger {
        written: numbers.next()?,
        freed: numbers.next()?,
        garbage: numbers.next()?,
        sampled: numbers.next()?,
        digest: numbers.next(),
        begun: false,
    })
}

/// The digest after a step of a command (law 3). `before` is the digest before the step, and
/// `begun` says whether it covers an earlier step of the same command. Events and lease changes
/// follow from the batch, so only the batch and `refusal` are hashed.
fn digest_of(before: u64, begun: bool, batch: &Batch, refusal: &str) -> u64 {
    let mut digest = Digest(before);
    if !begun {
        let mark = batch.mark();
        digest.number(mark.applied.index.0);
        digest.number(mark.revision.0 as u64);
        digest.number(mark.compacted.0 as u64);
        digest.bytes(refusal.as_bytes());
    }
    for change in batch.changes() {
        match change {
            Change::Write { row, record, .. } => {
                digest.number(row.modified.main.0 as u64);
                digest.number(u64::from(row.modified.sub) << 1 | u64::from(record.tombstone));
                digest.number(row.lease.0 as u64);
                digest.bytes(&record.kv);
            }
            Change::Forget { key } => digest.bytes(key),
            Change::Set { table, key, value } => {
                digest.number(*table as u64);
                digest.bytes(key);
                digest.bytes(value);
            }
            Change::Clear { table, key } => {
                digest.number(*table as u64 | 1 << 8);
                digest.bytes(key);
            }
        }
    }
    digest.0
}

/// A hash that multiplies and folds. Bytes enter as their length and CRC-32, which is cheap for
/// large values.
struct Digest(u64);

impl Digest {
    fn number(&mut self, number: u64) {
        let product =
            u128::from(self.0 ^ number ^ 0x9e37_79b9_7f4a_7c15) * 0xd6e8_feb8_6659_fd93_u128;
        self.0 = (product as u64) ^ (product >> 64) as u64;
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number((bytes.len() as u64) << 32 | u64::from(crc32fast::hash(bytes)));
    }
}
