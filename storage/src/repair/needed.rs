//! Finds the damaged blocks (*gaps*) that need no copy from a peer, because no read needs their
//! lost records any more.
//!
//! Such a gap lies below the compacted revision. Only rows of the key index and records above the
//! compacted revision can refer into it (rules 2 and 3 of [`crate::checkpoint::reclaim`]). Each
//! record that they refer to must still be in the damaged block, and pass its own checksum. A
//! salvage keeps the same records, so it lists the keys that prevent this repair.
//!
//! Worked example: the gap has the revisions from `r40.0` up to `r52.0`, and a bit of `r45.0` has flipped.
//! That key was written again, and the store was compacted at r60. The gap's patch gets the other records.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use holdfast_core::id::{RevSub, Revision};
use holdfast_core::store::{Fault, Record, View};

use crate::disk::Disk;
use crate::snapshot::Snapshot;
use crate::tree::row::{self, KEYS, TreeKey};
use crate::values::sealed::Sealed;

/// The rows or records, and the bytes of records, that one step examines.
const STEP_ITEMS: usize = 20_000;
const STEP_BYTES: usize = 4 << 20;

/// The most bytes of damaged blocks that one search keeps. Further blocks count as lost as a whole.
const REMAINS_BYTES_MAX: usize = 256 << 20;

/// A search for unneeded damaged blocks in one state. The state's physical compaction must be complete.
pub(super) struct Search {
    state: Snapshot,
    candidates: Candidates,
    /// The next index row to examine. `None` after the last row: the search then continues at `record`.
    row: Option<Vec<u8>>,
    record: RevSub,
}

/// The damaged blocks for which no reference to a lost record has been found so far.
struct Candidates {
    disk: Arc<dyn Disk>,
    /// Keyed by the first revision of each block.
    gaps: BTreeMap<RevSub, Candidate>,
    remains_bytes: usize,
}

struct Candidate {
    file: Arc<Sealed>,
    number: usize,
    revisions: Range<RevSub>,
    /// The block's readable records. They are read at the first reference to a record in the block.
    remains: Option<Vec<Record>>,
}

impl Search {
    /// Each item of `gaps` is a file and the number of a damaged block in it.
    pub(super) fn new(state: Snapshot, gaps: Vec<(Arc<Sealed>, usize)>) -> Search {
        let candidate = |(file, number): (Arc<Sealed>, usize)| {
            let revisions = file.revisions(number);
            (revisions.start, Candidate { file, number, revisions, remains: None })
        };
        let (disk, gaps) = (state.values().source.disk.clone(), gaps.into_iter().map(candidate));
        let candidates = Candidates { disk, gaps: gaps.collect(), remains_bytes: 0 };
        Search { record: state.mark().compacted.after(), state, candidates, row: Some(vec![KEYS]) }
    }

    /// Continues for some milliseconds. Returns whether the search is complete.
    pub(super) fn step(&mut self) -> Result<bool, Fault> {
        let Search { state, candidates, row, record } = self;
        let (mut items, mut bytes) = (0, 0);
        if let Some(from) = row.take() {
            state.root().scan(&from, Some(&TreeKey::end_of(KEYS)), &mut |key, value| {
                items += 1;
                if items > STEP_ITEMS {
                    *row = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                candidates.refer(row::decode(value).modified);
                ControlFlow::Continue(())
            });
            return Ok(candidates.gaps.is_empty());
        }
        let mut is_complete = true;
        state.records(*record, &mut |next| {
            (items, bytes) = (items + 1, bytes + next.kv.len());
            if items > 1 && (items > STEP_ITEMS || bytes > STEP_BYTES) {
                (*record, is_complete) = (next.at, false);
                return ControlFlow::Break(());
            }
            next.prev.inspect(|prev| candidates.refer(*prev));
            ControlFlow::Continue(())
        })?;
        Ok(is_complete || candidates.gaps.is_empty())
    }

    /// Returns the compacted revision, and the remaining records of each block that needs no peer,
    /// keyed by the block's range of revisions.
    pub(super) fn finish(self) -> (Revision, BTreeMap<(RevSub, RevSub), Vec<Record>>) {
        let patch = |Candidate { revisions, remains, .. }| {
            ((revisions.start, revisions.end), remains.unwrap_or_default())
        };
        (self.state.mark().compacted, self.candidates.gaps.into_values().map(patch).collect())
    }
}

impl Candidates {
    /// Notes a reference to the record `at`. If that record is lost, its block is no longer a candidate.
    fn refer(&mut self, at: RevSub) {
        let before = self.gaps.range_mut(..=at).next_back();
        let Some((&start, gap)) = before.filter(|(_, gap)| at < gap.revisions.end) else { return };
        if gap.remains.is_none() && self.remains_bytes < REMAINS_BYTES_MAX {
            let found = gap.file.remains(&*self.disk, gap.number);
            let records: Vec<_> = found.into_iter().flatten().collect();
            self.remains_bytes += records.iter().map(|record| record.kv.len()).sum::<usize>();
            gap.remains = Some(records);
        }
        let remains = gap.remains.as_deref().unwrap_or_default();
        if remains.binary_search_by_key(&at, |record| record.at).is_err() {
            self.gaps.remove(&start);
        }
    }
}
