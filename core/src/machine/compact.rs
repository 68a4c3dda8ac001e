//! Compaction: decided at once by a command, carried out in slices afterwards.
//!
//! The decision raises [`Mark::compacted`](crate::store::Mark). From then on no member can read
//! older revisions. The physical work follows when a member has time, and changes no answer. This
//! file removes the rows of keys that were deleted. The engine removes unreadable records, which it
//! knows from the mark.
//!
//! The *cursor* records how far this work has got (`mvcc/compaction_cursor.rs`).
//!
//! Laws:
//!  1. A row is removed only if it is a tombstone at or below the compacted revision.
//!  2. A tombstone *at* the compacted revision is removed from the index like the others, since no
//!     read at that revision sees its key. Its record stays, since a watch may start at that
//!     revision and must see the deletion, as in etcd.
//!  3. The cursor is written in the same batch as the last removals of a pass over the index.
//!
//! Price: each compaction passes over the whole index, and begins again after a restart. In return
//! it reads nothing from the disk, and the index needs no list of its tombstones.
//!
//! Worked example: put a r2, del a r3, put b r4, compact r3. The pass finds the tombstone of "a",
//! removes its row, and sets the cursor to r4.0.

use bytes::Bytes;

use crate::api::rejection::Rejection;
use crate::id::{RevSub, Revision};
use crate::machine::draft::Draft;
use crate::mvcc::compaction_cursor::{PROGRESS_KEY, compaction_cursor, cursor_row};
use crate::store::{Batch, Change, Mark, Table, View};

pub(super) fn compact(draft: &mut Draft<'_>, revision: Revision) -> Result<(), Rejection> {
    check(draft.view().mark(), revision)?;
    draft.set_compacted(revision);
    Ok(())
}

pub(super) fn check(mark: Mark, revision: Revision) -> Result<(), Rejection> {
    if revision <= mark.compacted {
        return Err(Rejection::Compacted);
    }
    if revision > mark.revision {
        return Err(Rejection::FutureRevision);
    }
    Ok(())
}

/// The progress of the physical compaction. It is unfinished while `cursor < target`.
#[derive(Clone, Debug)]
pub(super) struct Compaction {
    /// The index has no tombstone below this revision.
    cursor: RevSub,
    /// Tombstones below this revision must be removed.
    target: RevSub,
    /// The current pass over the index: the `target` at its start, and the next key to examine.
    pass: Option<(RevSub, Bytes)>,
}

/// The revision of the last compaction whose physical work is done in this state.
pub fn finished_compaction(view: &dyn View) -> Revision {
    let compaction = Compaction::load(view);
    match compaction.pending() {
        true => Revision(compaction.cursor.main.0 - 1),
        false => view.mark().compacted,
    }
}

impl Compaction {
    pub(super) fn load(view: &dyn View) -> Compaction {
        let target = target_of(view.mark().compacted);
        Compaction { cursor: compaction_cursor(view), target, pass: None }
    }

    pub(super) fn decide(&mut self, compacted: Revision) {
        self.target = target_of(compacted);
    }

    pub(super) fn pending(&self) -> bool {
        self.cursor < self.target
    }

    pub(super) fn slice(&mut self, view: &dyn View, steps: usize) -> Batch {
        let (below, from) = self.pass.take().unwrap_or((self.target, Bytes::new()));
        let mut batch = Batch::new(view.mark());
        let next = view.tombstones(&from, steps, &mut |key, row| {
            if row.modified < self.target {
                batch.push(Change::Forget { key: Bytes::copy_from_slice(key) });
            }
        });
        self.pass = next.map(|next| (below, next));
        if self.pass.is_none() {
            self.cursor = below;
            let (table, key) = (Table::Meta, Bytes::from_static(PROGRESS_KEY));
            batch.push(Change::Set { table, key, value: cursor_row(below) });
        }
        batch
    }
}

/// A compaction to `compacted` must remove the tombstones below the returned position.
pub(super) fn target_of(compacted: Revision) -> RevSub {
    if compacted.0 < 0 { RevSub::default() } else { compacted.after() }
}
