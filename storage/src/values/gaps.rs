//! The damaged blocks of a value file, and the records that replace them.
//!
//! Any thread that cannot read a block notes a *gap*, and tells the engine ([`Findings`]). The engine
//! gets the block's records from a peer, and keeps them in memory as a *patch* until a checkpoint has
//! rewritten the file. All snapshots that have the file see the patch at once.
//!
//! A peer may have reclaimed records that this member still has. A lookup notices a missing record,
//! but a scan would not.
//!
//! Law: a scan uses a patch only if the patch has every record that the scanned state may read.
//!
//! Worked example: the patch for `r40.0` to `r52.0` is from a peer that has compacted to r45. A state
//! that is compacted to r30 finds `r47.0` in it, but cannot scan it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use holdfast_core::id::{RevSub, Revision};
use holdfast_core::store::{Fault, Record};

use crate::disk::{FileName, held};

/// The damaged blocks of one file, by block number. The number after the last block stands for the
/// footer.
#[derive(Debug, Default)]
pub(crate) struct Gaps(Mutex<BTreeMap<usize, Gap>>);

/// A block that cannot be read.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    pub(crate) fault: Fault,
    pub(crate) patch: Option<Patch>,
}

/// The records that replace a damaged block.
#[derive(Clone, Debug)]
pub(crate) struct Patch {
    pub(crate) records: Arc<[Record]>,
    /// The patch may lack records that a compaction to this revision has made unreadable.
    pub(crate) compacted: Revision,
}

impl Patch {
    /// A patch with all records of its block.
    pub(crate) fn whole(records: Vec<Record>) -> Patch {
        Patch { records: records.into(), compacted: Revision(-1) }
    }

    /// Whether the patch has every record that a scan may need. The block begins at `first`, and
    /// the scan needs no old revisions below `floor`.
    pub(crate) fn is_complete(&self, first: RevSub, floor: RevSub) -> bool {
        first.max(floor) >= RevSub { main: self.compacted, sub: 0 }
    }
}

impl Gap {
    pub(crate) fn record(&self, at: RevSub) -> Result<Record, Fault> {
        let records = self.patch.as_ref().map_or(&[][..], |patch| &patch.records);
        let found = records.binary_search_by_key(&at, |record| record.at);
        found.map(|nth| records[nth].clone()).map_err(|_| self.fault.clone())
    }
}

impl Gaps {
    pub(crate) fn get(&self, number: usize) -> Option<Gap> {
        held(&self.0).get(&number).cloned()
    }

    pub(crate) fn add(&self, number: usize, gap: Gap) -> bool {
        let mut gaps = held(&self.0);
        !gaps.contains_key(&number) && gaps.insert(number, gap).is_none()
    }

    pub(crate) fn patch(&self, number: usize, patch: Patch) {
        held(&self.0).entry(number).and_modify(|gap| gap.patch = Some(patch));
    }

    /// Forgets a gap, because its block can be read again.
    pub(crate) fn remove(&self, number: usize) {
        held(&self.0).remove(&number);
    }

    pub(crate) fn all(&self) -> Vec<(usize, Gap)> {
        held(&self.0).iter().map(|(number, gap)| (*number, gap.clone())).collect()
    }

    pub(crate) fn each(&self, holds: impl Fn(usize, &Gap) -> bool) -> bool {
        // Search backwards: repairs go through a file from its beginning, so the unpatched gaps are
        // at its end.
        held(&self.0).iter().rev().all(|(number, gap)| holds(*number, gap))
    }

    /// Whether the file has no known damage.
    pub(crate) fn is_empty(&self) -> bool {
        held(&self.0).is_empty()
    }
}

/// Damage that a reader has found.
#[derive(Debug)]
pub(crate) enum Finding<F> {
    /// A gap, by its file and the number of its block.
    Block(F, usize),
    /// A file of the key index, or a manifest.
    File(FileName, Fault),
}

/// Damage that readers have found and the engine has not collected yet. `F` refers to a value file.
#[derive(Debug)]
pub(crate) struct Findings<F> {
    /// Lets the driver check for new damage in each iteration of its loop without taking the lock.
    are_new: AtomicBool,
    list: Mutex<Vec<Finding<F>>>,
}

impl<F> Findings<F> {
    pub(crate) fn new() -> Findings<F> {
        Findings { are_new: AtomicBool::new(false), list: Mutex::default() }
    }

    pub(crate) fn push(&self, finding: Finding<F>) {
        held(&self.list).push(finding);
        self.are_new.store(true, Ordering::Release);
    }

    pub(crate) fn are_new(&self) -> bool {
        self.are_new.load(Ordering::Acquire)
    }

    pub(crate) fn take(&self) -> Vec<Finding<F>> {
        self.are_new.store(false, Ordering::SeqCst);
        std::mem::take(&mut held(&self.list))
    }
}
