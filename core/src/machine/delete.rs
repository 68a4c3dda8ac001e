//! DeleteRange: every living key of a range gets a tombstone, all in one revision.
//!
//! Law: a range without a living key changes nothing, not even the revision.
//!
//! Price: an examined row counts as one key of the turn's budget. A deleted key counts as
//! [`DELETION_KEYS`], and as twice that if it is attached to a lease, because writing a tombstone
//! and detaching a key take so much longer than reading a row.
//!
//! Worked example: with "a" at r2 and "b" at r3, deleting [a, c) writes the tombstones r4.0 and r4.1. The
//! answer is the count 2, with the positions r2.0 and r3.0 if the previous pairs are wanted.

use std::ops::{ControlFlow, Range};

use crate::api::key_range::{KeyRange, RangeEnd};
use crate::api::request::DeleteRange;
use crate::api::response::DeleteDone;
use crate::id::LeaseId;
use crate::machine::draft::Draft;
use crate::mvcc::Budget;
use crate::mvcc::range::after;
use crate::store::Row;

/// The cost of a deletion, in keys of the turn's budget.
pub(super) const DELETION_KEYS: usize = 4;

/// The cost of deleting this row's key, in keys of the budget. An attached lease doubles it.
fn deletion_keys(row: &Row) -> usize {
    if row.lease == LeaseId::NONE { DELETION_KEYS } else { 2 * DELETION_KEYS }
}

#[derive(Clone, Debug)]
pub(super) struct Deletion {
    /// The part of the range that was not examined yet.
    rest: KeyRange,
    done: DeleteDone,
}

impl Deletion {
    pub(super) fn new(request: &DeleteRange) -> Deletion {
        Deletion { rest: request.keys.clone(), done: DeleteDone::default() }
    }

    /// Deletes the living keys of the next part of the range, as far as the budget allows. Returns
    /// the result after the last part. `request` must be the same in each call.
    pub(super) fn step(
        &mut self,
        draft: &mut Draft<'_>,
        request: &DeleteRange,
        budget: &mut Budget,
    ) -> Option<DeleteDone> {
        let RangePart { names, found, ended } = self.scan_part(draft, budget);
        self.done.deleted += found.len() as u64;
        if request.prev_kv {
            self.done.prev.extend(found.iter().map(|(_, row)| row.modified));
        }
        for (name, row) in found {
            draft.delete(&names[name], row);
        }
        ended.then(|| std::mem::take(&mut self.done))
    }

    fn scan_part(&mut self, draft: &Draft<'_>, budget: &mut Budget) -> RangePart {
        let (mut names, mut found, mut last) = (Vec::new(), Vec::new(), None);
        let single = self.rest.end == RangeEnd::Single;
        draft.view().scan(&self.rest, &mut |key, row| {
            budget.spend(1, 0);
            if !row.is_tombstone() {
                budget.spend(deletion_keys(row) - 1, key.len());
                let start = names.len();
                names.extend_from_slice(key);
                found.push((start..names.len(), *row));
            }
            if budget.is_spent() && !single {
                last = Some(after(key));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        let ended = last.is_none();
        self.rest.start = last.unwrap_or_default();
        RangePart { names, found, ended }
    }
}

struct RangePart {
    /// The live keys, concatenated.
    names: Vec<u8>,
    /// The byte range of each key in `names`, and its row.
    found: Vec<(Range<usize>, Row)>,
    ended: bool,
}
