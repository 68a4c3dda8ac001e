//! Finds the changes of some watchers' keys from the key index, without reading the changes of other keys.
//!
//! A row names the newest change of its key, and each record names the change before it. A
//! [`ChangeSearch`] follows these links from the rows that have changed since a watcher's revision. So
//! a quiet key resumes at the cost of one row, however far back its watcher starts.
//!
//! Laws:
//!  1. A search finds all changes of its keys up to its last revision, or gives up.
//!  2. A search gives up when reading all past events would cost less, when it meets a fault or a
//!     missing link, and when a compaction reaches its first revision. A compaction removes the
//!     rows of deleted keys. A search also gives up after the bytes of [`BATCHES_MAX`] batches of
//!     past events, because it reads ahead of its client.
//!  3. The searches of an edge share one limit on the changes that they keep, and give up at that
//!     limit. A stream whose client does not read keeps its changes.
//!
//! Worked example: at r9000 a watcher of `a` needs r10. The row of `a` names r70.0, that record names
//! r12.0, and that one names r3.0. The watcher's changes are r12.0 and r70.0.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::HubOptions;
use super::catchup::event_of;
use crate::api::key_range::{KeyRange, RangeEnd};
use crate::id::{RevSub, Revision};
use crate::mvcc::range::after;
use crate::mvcc::{Budget, decode};
use crate::store::View;

/// Following the link to a key's previous change costs about as much as examining this many rows.
const ROWS_PER_LINK: usize = 32;

/// The most batches of past events that a search reads ahead of its client. A stream that reads all
/// past events has the same limit.
const BATCHES_MAX: usize = 4;

/// The number of changes that the searches of an edge may still keep (law 3). Clones share it.
#[derive(Clone, Debug)]
pub(super) struct ChangeRoom(Arc<AtomicUsize>);

impl ChangeRoom {
    pub(super) fn new(bytes: usize) -> ChangeRoom {
        // A growing list has up to twice the memory of its content.
        ChangeRoom(Arc::new(AtomicUsize::new(bytes / (2 * size_of::<RevSub>()))))
    }
}

/// The keys of one watcher, and the first revision that it needs.
#[derive(Debug)]
pub(super) struct WatchedKeys {
    pub keys: KeyRange,
    pub next: Revision,
    /// Whether the search also brings the previous pairs into the store's cache.
    pub prev_kv: bool,
}

/// The changes of some keys within some revisions.
#[derive(Debug)]
pub(super) struct OwnChanges {
    pub revisions: RangeInclusive<Revision>,
    /// In order once the search is complete.
    changes: Vec<RevSub>,
    room: ChangeRoom,
    /// The number of changes reserved from the shared limit.
    taken: usize,
}

impl OwnChanges {
    /// The changes from `from` on. Those at the end may be newer than the last revision.
    pub(super) fn since(&self, from: RevSub) -> &[RevSub] {
        &self.changes[self.changes.partition_point(|at| *at < from)..]
    }

    /// `None` if there is no room.
    fn push(&mut self, at: RevSub) -> Option<()> {
        let take = |left: usize| left.checked_sub(1);
        self.room.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        self.taken += 1;
        self.changes.push(at);
        Some(())
    }
}

impl Drop for OwnChanges {
    fn drop(&mut self) {
        self.room.0.fetch_add(self.taken, Ordering::Relaxed);
    }
}

/// A search in progress. Each step may get a newer view.
#[derive(Debug)]
pub(super) struct ChangeSearch {
    /// The watchers left to search for, the current one last. Its key range shrinks to the rows
    /// that were not examined yet.
    watched: Vec<WatchedKeys>,
    /// Whether all rows of that watcher were examined.
    is_scanned: bool,
    found: OwnChanges,
    /// The number of found changes whose links were followed.
    followed: usize,
    /// The work that the search may still do, in rows.
    rows_left: usize,
    bytes_left: usize,
    has_given_up: bool,
}

impl ChangeSearch {
    pub(super) fn new(
        watched: Vec<WatchedKeys>,
        revisions: RangeInclusive<Revision>,
        options: &HubOptions,
        room: &ChangeRoom,
    ) -> ChangeSearch {
        let count = usize::try_from(revisions.end().0 - revisions.start().0 + 1).unwrap_or(0);
        ChangeSearch {
            watched,
            is_scanned: false,
            found: OwnChanges { revisions, changes: Vec::new(), room: room.clone(), taken: 0 },
            followed: 0,
            rows_left: count.saturating_mul(options.search_rows),
            bytes_left: options.catchup_bytes.saturating_mul(BATCHES_MAX),
            has_given_up: false,
        }
    }

    /// Continues until the budget is spent. Returns true when the search has ended.
    pub(super) fn step(&mut self, view: &dyn View, budget: &mut Budget) -> bool {
        let (mark, revisions) = (view.mark(), &self.found.revisions);
        self.has_given_up |=
            mark.compacted >= *revisions.start() || mark.revision < *revisions.end();
        while !self.has_given_up && !self.watched.is_empty() {
            if self.followed < self.found.changes.len() {
                self.has_given_up = self.follow(view, budget).is_none();
            } else if !self.is_scanned {
                self.has_given_up = self.scan(view, budget).is_none();
            }
            if self.is_scanned && self.followed == self.found.changes.len() {
                self.watched.pop();
                self.is_scanned = false;
            }
            if budget.is_spent() {
                break;
            }
        }
        if self.watched.is_empty() {
            self.found.changes.sort_unstable();
            self.found.changes.dedup();
        }
        self.has_given_up || self.watched.is_empty()
    }

    /// The result of a search that has ended. If it gave up, `Err` has the last revision of its range.
    pub(crate) fn into_changes(self) -> Result<OwnChanges, Revision> {
        if self.has_given_up { Err(*self.found.revisions.end()) } else { Ok(self.found) }
    }

    /// Examines rows of the current watcher. Returns `None` if the search gives up.
    fn scan(&mut self, view: &dyn View, budget: &mut Budget) -> Option<()> {
        let WatchedKeys { keys, next, .. } = self.watched.last_mut()?;
        // Gives up early if even the live keys, a lower bound for the rows, exceed the remaining work.
        self.rows_left.checked_sub(view.count(keys) as usize)?;
        let (mut rows, mut rest, mut has_room) = (0, None, true);
        view.scan(keys, &mut |key, row| {
            rows += 1;
            has_room = row.modified.main < *next || self.found.push(row.modified).is_some();
            if has_room && rows < budget.keys().min(self.rows_left.saturating_add(1)) {
                return ControlFlow::Continue(());
            }
            rest = Some(after(key)).filter(|_| keys.end != RangeEnd::Single);
            ControlFlow::Break(())
        });
        budget.spend(rows.max(1), 0);
        self.rows_left = self.rows_left.checked_sub(rows.max(1)).filter(|_| has_room)?;
        match rest {
            Some(start) => keys.start = start,
            None => self.is_scanned = true,
        }
        let links = self.found.changes.len() - self.followed;
        (links.saturating_mul(ROWS_PER_LINK) <= self.rows_left).then_some(())
    }

    /// Reads the next found change, and adds its predecessor if the watcher needs that. Returns
    /// `None` if the search gives up.
    fn follow(&mut self, view: &dyn View, budget: &mut Budget) -> Option<()> {
        let (watched, at) = (self.watched.last()?, self.found.changes[self.followed]);
        if !budget.reaches(view, at) {
            return Some(());
        }
        let mut read = |at, budget: &mut Budget| {
            let record = view.record(at).ok()?;
            budget.spend(1, record.kv.len());
            self.bytes_left = self.bytes_left.checked_sub(record.kv.len())?;
            Some(record)
        };
        let record = read(at, budget)?;
        // A tombstone lacks `prev` if it was repaired from a peer that had compacted that version.
        if record.tombstone && record.prev.is_none() {
            return None;
        }
        if let Some(prev) = record.prev.filter(|prev| prev.main >= watched.next) {
            self.found.push(prev)?;
        } else if watched.prev_kv
            && let Some(prev) = event_of(&record, &decode(&record).ok()?).prev
        {
            if !budget.reaches(view, prev) {
                return Some(());
            }
            read(prev, budget)?;
        }
        self.followed += 1;
        self.rows_left = self.rows_left.checked_sub(ROWS_PER_LINK)?;
        Some(())
    }
}
