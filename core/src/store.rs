//! The interface between the state machine and the storage engine that keeps its state.
//!
//! [`View`] reads one consistent state. [`Store`] is the state that the core changes; the driver
//! lends it to `Node::step`. Published snapshots implement [`View`], too. So the state machine, the
//! edges, watches that read past events and the checkers of the simulator share their reading code.
//!
//! Laws:
//!  1. A [`Batch`] always names the [`Position`] of the entry that produced it, and the engine
//!     saves both together. So the data and the applied index always match. (In etcd 3.5 they could
//!     differ after a crash, and data was lost.)
//!  2. The next read of the same `Store` sees absorbed changes. All other readers see them once
//!     they are published.
//!  3. No request of a client can make a read fail. A read fails only with the disk, with a
//!     [`Fault`].
//!
//! By law 1, a restart never applies an entry twice and never leaves one out.
//!
//! Worked example: `Put("a")` at r17 over a version at r12 becomes `Change::Write { key: "a", row,
//! record }` with `row.modified == r17.0` and `record.prev == r12.0`.

mod fault;

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::api::key_range::{KeyRange, RangeEnd};
pub use crate::api::pairs::Pair;
use crate::id::{LeaseId, Position, RevSub, Revision};
pub use fault::Fault;
pub use fault::{Cause, FaultKind, SystemError};

/// The newest version of a key, as the index holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// The newest change.
    pub modified: RevSub,
    /// Revision of the put that created the key, after its last deletion if there was one; 0 for a
    /// tombstone.
    pub created: Revision,
    /// Number of puts since `created`, including the creating put; 0 for a tombstone.
    pub version: i64,
    /// The lease it is attached to; `NONE` for a tombstone.
    pub lease: LeaseId,
    pub value_len: u32,
}

impl Row {
    pub fn tombstone(modified: RevSub) -> Row {
        let (created, lease) = (Revision(0), LeaseId::NONE);
        Row { modified, created, version: 0, lease, value_len: 0 }
    }

    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }
}

/// One change, as the value files hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub at: RevSub,
    /// The previous change of the same key, if it is known. A tombstone counts as a change.
    pub prev: Option<RevSub>,
    pub tombstone: bool,
    /// The bytes that etcd would store: an encoded `mvccpb.KeyValue`, for a tombstone only its key.
    pub kv: Bytes,
}

/// Small replicated tables. They share the tree, the batches and the checkpoints of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// Lease id (8 bytes big-endian, sign bit flipped) → granted TTL, index of the granting entry,
    /// last recorded remaining TTL.
    Leases = 2,
    /// Lease id followed by an attached key → nothing.
    LeaseKeys = 3,
    /// Member id (8 bytes big-endian) → encoded member.
    Members = 4,
    /// Removed member id → nothing.
    Removed = 5,
    /// Name → value: compaction progress, stored bytes, first members, births (data directory ids),
    /// cluster version.
    Meta = 6,
    /// Member id and kind → 01 if the member raised the alarm itself, else nothing.
    Alarms = 7,
    /// Name → value: whether authentication is on, and the auth revision.
    Auth = 0x50,
    /// Name → encoded user.
    Users = 0x51,
    /// Name → encoded role.
    Roles = 0x52,
}

impl Table {
    pub const ALL: [Table; 9] = [
        Table::Leases,
        Table::LeaseKeys,
        Table::Members,
        Table::Removed,
        Table::Meta,
        Table::Alarms,
        Table::Auth,
        Table::Users,
        Table::Roles,
    ];
}

/// The log position and the revisions of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The last log entry whose effects are included.
    pub applied: Position,
    pub revision: Revision,
    /// Revisions below this cannot be read; -1 before the first compaction, as in etcd.
    pub compacted: Revision,
}

impl Mark {
    pub const EMPTY: Mark =
        Mark { applied: Position::new(0, 0), revision: Revision::EMPTY, compacted: Revision(-1) };
}

/// Called for each visited row of a table, with its key and its value.
pub type VisitTable<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

pub type VisitRow<'v> = dyn FnMut(&[u8], &Row) + 'v;

pub type VisitPair<'v> = dyn FnMut(Pair<'_>) -> ControlFlow<()> + 'v;

pub trait View {
    fn mark(&self) -> Mark;

    /// The newest version of `key`, tombstones included.
    fn row(&self, key: &[u8]) -> Option<Row>;

    /// Visits the newest versions of `keys`, in their order, tombstones included, and `None` for a
    /// key without a version. Faster than calling [`View::row`] for each key.
    fn rows(&self, keys: &[&[u8]], visit: &mut dyn FnMut(Option<Row>)) {
        keys.iter().for_each(|key| visit(self.row(key)));
    }

    /// Visits the rows of `keys` in key order, tombstones included, until `visit` breaks.
    fn scan(&self, keys: &KeyRange, visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>);

    /// The number of rows of `keys` that are not tombstones, in O(log n).
    fn count(&self, keys: &KeyRange) -> u64;

    /// The key at `place`, counted from 0, among the rows of `keys` that are not tombstones. A
    /// published snapshot finds it in O(log n).
    fn nth_key(&self, keys: &KeyRange, place: u64) -> Option<Bytes> {
        let (mut passed, mut found) = (0, None);
        self.scan(keys, &mut |key, row| {
            passed += u64::from(!row.is_tombstone());
            if passed <= place {
                return ControlFlow::Continue(());
            }
            found = Some(Bytes::copy_from_slice(key));
            ControlFlow::Break(())
        });
        found
    }

    /// Visits the tombstones among the rows from the key `from` on, in key order. A step visits one
    /// tombstone, or skips some other rows. Returns the key to continue with if the steps run out.
    fn tombstones(&self, from: &[u8], steps: usize, visit: &mut VisitRow<'_>) -> Option<Bytes> {
        let keys = KeyRange { start: Bytes::copy_from_slice(from), end: RangeEnd::Open };
        let (mut steps, mut next) = (0..steps.max(1), None);
        self.scan(&keys, &mut |key, row| {
            if steps.next().is_none() {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            if row.is_tombstone() {
                visit(key, row);
            }
            ControlFlow::Continue(())
        });
        next
    }

    /// One change. It must exist: `at` comes from a row, a record or an event of this view, and
    /// compaction has not reached it.
    fn record(&self, at: RevSub) -> Result<Record, Fault>;

    /// Like [`View::record`], for a version that a search only skips over. A large record is not cached.
    fn passed_record(&self, at: RevSub) -> Result<Record, Fault> {
        self.record(at)
    }

    /// The approximate memory use of the records from [`View::resident`] on.
    fn resident_bytes(&self) -> u64 {
        0
    }

    /// The records of this change and of all later ones are in memory.
    fn resident(&self) -> RevSub {
        RevSub { main: Revision(i64::MAX), sub: u32::MAX }
    }

    /// Visits the records from `from` on in revision order until `visit` breaks. Records that
    /// compaction removed may or may not be visited.
    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault>;

    /// Visits the pairs of some changes in the given order until `visit` breaks. Faster than
    /// [`View::record`]: records are looked up together, and a pair that is only read needs no
    /// reference count.
    fn pairs(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), Fault> {
        for at in at {
            if visit(Pair::whole(&self.record(*at)?.kv)).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Like [`View::pairs`], for a caller that retains the pairs itself, so that the store need not
    /// cache them.
    fn listed_pairs(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), Fault> {
        self.pairs(at, visit)
    }

    /// Like [`View::pairs`], but stops before the first pair that is only on disk. Pairs from
    /// [`View::resident`] on are always in memory.
    fn pairs_in_memory(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), Fault> {
        let sealed = at.iter().position(|at| *at < self.resident());
        self.pairs(&at[..sealed.unwrap_or(at.len())], visit)
    }

    /// Whether a change can be read without the disk.
    fn is_in_memory(&self, at: RevSub) -> bool {
        let mut is_found = false;
        let looked = self.pairs_in_memory(&[at], &mut |_| {
            is_found = true;
            ControlFlow::Break(())
        });
        // An error counts as in memory, because it needs no waiting either. The read reports the error.
        is_found || looked.is_err()
    }

    /// Starts parallel disk reads for those of the given changes that are not in memory, and does
    /// not wait for them. Returns whether the caller should do other work first. A [`Store`] that
    /// returns true must also implement [`Store::is_prefetching`].
    fn prefetch(&self, _at: &[RevSub]) -> bool {
        false
    }

    fn table(&self, table: Table, key: &[u8]) -> Option<Bytes>;

    /// Visits the rows of a table whose key is at least `from`, in order, until `visit` breaks.
    fn table_scan(&self, table: Table, from: &[u8], visit: &mut VisitTable<'_>);
}

/// The state that the core changes.
pub trait Store: View {
    /// Applies the changes of `batch` in order, and empties it. The next read of this store sees
    /// them.
    fn absorb(&mut self, batch: &mut Batch);

    /// Logical bytes of all stored records, including those that nobody can read any more. A
    /// checkpoint that reclaims space frees the part above
    /// [`stored_bytes`](crate::machine::stored_bytes).
    fn kept_bytes(&self) -> u64;

    /// The first disk fault other than [damage](Fault::damage), or `None`. After a fault the store
    /// guarantees nothing.
    fn fault(&self) -> Option<Fault>;

    /// Whether a [`View::prefetch`] of this store is under way. The node applies nothing until a
    /// turn finds that it has ended.
    fn is_prefetching(&self) -> bool {
        false
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A key has a new version or a tombstone. Records arrive in ascending order of `at`.
    Write {
        key: Bytes,
        row: Row,
        /// Its new record; `record.at == row.modified`.
        record: Record,
    },
    /// Compaction removes the row of a deleted key.
    Forget {
        key: Bytes,
    },
    Set {
        table: Table,
        key: Bytes,
        value: Bytes,
    },
    Clear {
        table: Table,
        key: Bytes,
    },
}

/// Changes, and the log position and revisions of the state after them. Both are saved together (law 1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    mark: Mark,
    changes: Vec<Change>,
}

impl Batch {
    /// An empty batch. `mark` describes the state after it.
    pub fn new(mark: Mark) -> Batch {
        Batch { mark, changes: Vec::new() }
    }

    pub fn push(&mut self, change: Change) {
        self.changes.push(change);
    }

    pub fn mark(&self) -> Mark {
        self.mark
    }

    /// Replaces the mark, once the state machine knows whether anything has changed.
    pub fn set_mark(&mut self, mark: Mark) {
        self.mark = mark;
    }

    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    pub fn drain(&mut self) -> impl Iterator<Item = Change> + '_ {
        self.changes.drain(..)
    }

    /// Prepares an absorbed batch for its next use. Keeps only a little of its memory.
    pub(crate) fn renew(&mut self, mark: Mark) {
        self.changes.clear();
        self.changes.shrink_to(CHANGES_KEPT);
        self.mark = mark;
    }
}

/// Number of changes for which a reused batch keeps memory.
const CHANGES_KEPT: usize = 256;
