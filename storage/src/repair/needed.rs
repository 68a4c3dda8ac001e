//! Finds the gaps whose records nobody can read any more, so that they need no repair.
//!
//! Such a gap lies below the compacted revision. No row of the key index refers into it, and no record
//! above the compacted revision does (rules 2 and 3 of [`crate::checkpoint::reclaim`]).
//!
//! Worked example: the gap has the revisions from `r40.0` up to `r52.0`. All its keys were written
//! again, and the store was compacted at r60. The gap gets an empty patch.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use holdfast_core::id::{RevSub, Revision};
use holdfast_core::store::{Fault, View};

use crate::row::{self, KEYS, TreeKey};
use crate::snapshot::Snapshot;

/// The rows or records, and the bytes of records, that one step examines.
const STEP_ITEMS: usize = 20_000;
const STEP_BYTES: usize = 4 << 20;

/// A search in one state, whose physical compaction is complete.
pub(super) struct Search {
    state: Snapshot,
    /// The ranges into which nothing has referred so far, as first revision and end.
    unneeded: BTreeMap<RevSub, RevSub>,
    /// The next row to examine, and after the last row the next record.
    row: Option<Vec<u8>>,
    record: RevSub,
}

impl Search {
    pub(super) fn new(state: Snapshot, gaps: Vec<Range<RevSub>>) -> Search {
        let unneeded = gaps.into_iter().map(|gap| (gap.start, gap.end)).collect();
        Search { record: state.mark().compacted.after(), state, unneeded, row: Some(vec![KEYS]) }
    }

    /// Continues for some milliseconds. Returns whether the search is complete.
    pub(super) fn step(&mut self) -> Result<bool, Fault> {
        let Search { state, unneeded, row, record } = self;
        let (mut items, mut bytes) = (0, 0);
        if let Some(from) = row.take() {
            state.root().scan(&from, Some(&TreeKey::end_of(KEYS)), &mut |key, value| {
                items += 1;
                if items > STEP_ITEMS {
                    *row = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                refer(unneeded, row::decode(value).modified);
                ControlFlow::Continue(())
            });
            return Ok(unneeded.is_empty());
        }
        let mut is_complete = true;
        state.records(*record, &mut |next| {
            (items, bytes) = (items + 1, bytes + next.kv.len());
            if items > 1 && (items > STEP_ITEMS || bytes > STEP_BYTES) {
                (*record, is_complete) = (next.at, false);
                return ControlFlow::Break(());
            }
            next.prev.inspect(|prev| refer(unneeded, *prev));
            ControlFlow::Continue(())
        })?;
        Ok(is_complete || unneeded.is_empty())
    }

    /// The compacted revision, and the ranges that it has made unreadable.
    pub(super) fn finish(self) -> (Revision, BTreeMap<RevSub, RevSub>) {
        (self.state.mark().compacted, self.unneeded)
    }
}

fn refer(unneeded: &mut BTreeMap<RevSub, RevSub>, at: RevSub) {
    if let Some((&start, _)) = unneeded.range(..=at).next_back().filter(|(_, end)| at < **end) {
        unneeded.remove(&start);
    }
}
