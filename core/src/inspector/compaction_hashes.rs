//! The hashes of a member's last compactions, from which its edges answer HashKV.
//!
//! Laws: (1) at most [`CompactionHashes::MAX`] hashes are kept, those of the highest revisions; (2) a hash
//! is looked up by its revision, and optionally also by the previous compacted revision; (3) only the
//! tasks that compute an unfinished hash keep its state alive. The hashes are in memory only, as in etcd.
//!
//! A hash is computed in the background, so that a compaction delays no write. Until it is
//! finished, it keeps the compacted files on the disk.
//!
//! Worked example: compactions to r5 and r9 leave two hashes: of r5 (previous compacted revision
//! r-1), and of r9 (previous compacted revision r5). HashKV at r5 returns the first, though r5 can
//! no longer be read.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::id::Revision;
use crate::mvcc::hash::{Audience, HashKv, KvHash};
use crate::mvcc::{Budget, ReadError};
use crate::store::View;

/// The hashes of the last compactions. Clones of this value share them.
#[derive(Clone, Debug, Default)]
pub struct CompactionHashes(Arc<Mutex<Lists>>);

#[derive(Debug, Default)]
struct Lists {
    /// Each finished hash in two forms: for [`Audience::Holdfast`] and for [`Audience::Etcd`].
    finished: VecDeque<[KvHash; 2]>,
    unfinished: Vec<Weak<Compaction>>,
}

/// The hash of a compaction in progress, with the state that it is computed from.
#[derive(Clone, Debug)]
pub struct UnfinishedHash {
    of: Arc<Compaction>,
    hash: HashKv,
}

struct Compaction {
    state: Box<dyn View + Send + Sync>,
    revision: Revision,
    before: Revision,
}

impl CompactionHashes {
    /// The maximum number of hashes that are kept (etcd's number).
    pub const MAX: usize = 10;

    pub fn remember(&self, hash: KvHash) {
        self.insert([hash; 2]);
    }

    /// Stores a complete hash in both forms: for Holdfast and for etcd.
    pub fn remember_both(&self, hash: &UnfinishedHash) {
        self.insert([Audience::Holdfast, Audience::Etcd].map(|audience| hash.finish_for(audience)));
    }

    fn insert(&self, hash: [KvHash; 2]) {
        let hashes = &mut self.lock().finished;
        let place = hashes.partition_point(|known| known[0].revision < hash[0].revision);
        hashes.insert(place, hash);
        if hashes.len() > CompactionHashes::MAX {
            hashes.pop_front();
        }
    }

    /// The hash of the compaction to `revision`. If `compacted` is given, only a hash whose
    /// previous compaction was to `compacted` matches.
    pub fn find(&self, revision: Revision, compacted: Option<Revision>) -> Option<KvHash> {
        let fits = |hash: &&KvHash| {
            hash.revision == revision && compacted.is_none_or(|before| before == hash.compacted)
        };
        self.all().iter().find(fits).copied()
    }

    pub fn find_for(&self, revision: Revision, audience: Audience) -> Option<KvHash> {
        let lists = self.lock();
        lists.finished.iter().map(|both| both[audience as usize]).find(|it| it.revision == revision)
    }

    /// All hashes, ascending.
    pub fn all(&self) -> Vec<KvHash> {
        self.lock().finished.iter().map(|both| both[Audience::Holdfast as usize]).collect()
    }

    /// Begins the hash of a compaction, with the arguments of [`HashKv::of_compaction`]. The caller
    /// must store the finished hash in `self` before it drops the returned value.
    pub fn begin(
        &self,
        state: Box<dyn View + Send + Sync>,
        revision: Revision,
        before: Revision,
    ) -> UnfinishedHash {
        let compaction = Arc::new(Compaction { state, revision, before });
        let unfinished = &mut self.lock().unfinished;
        unfinished.retain(|known| known.strong_count() > 0);
        unfinished.push(Arc::downgrade(&compaction));
        UnfinishedHash::new(compaction)
    }

    /// Begins a second computation of the hash of the compaction to `revision`, if the first is still
    /// running. Call this before [`CompactionHashes::find`], because the hash may be finished in between.
    pub fn begin_again(&self, revision: Revision) -> Option<UnfinishedHash> {
        let unfinished = self.lock().unfinished.clone();
        let mut kept = unfinished.iter().filter_map(Weak::upgrade);
        kept.find(|known| known.revision == revision).map(UnfinishedHash::new)
    }

    fn lock(&self) -> MutexGuard<'_, Lists> {
        // Poisoning can be ignored, because no panic can leave the lists half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UnfinishedHash {
    fn new(of: Arc<Compaction>) -> UnfinishedHash {
        UnfinishedHash { hash: HashKv::of_compaction(of.revision, of.before), of }
    }

    /// Continues until the budget is spent. Returns true when the hash is complete.
    pub fn step(&mut self, budget: &mut Budget) -> Result<bool, ReadError> {
        self.hash.step(&*self.of.state, budget)
    }

    /// The hash, after a step has returned true.
    pub fn finish_for(&self, audience: Audience) -> KvHash {
        self.hash.finish_for(audience)
    }
}

impl fmt::Debug for Compaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Compaction({} to {})", self.before, self.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(revision: i64, compacted: i64) -> KvHash {
        KvHash { hash: 7, compacted: Revision(compacted), revision: Revision(revision) }
    }

    #[test]
    fn ten_hashes_are_kept_and_found_by_revision_and_previous_compacted_revision() {
        let hashes = CompactionHashes::default();
        (1..=12).for_each(|at| hashes.clone().remember(hash(at * 10, at * 10 - 10)));
        assert_eq!(hashes.all().len(), CompactionHashes::MAX);
        assert_eq!(hashes.find(Revision(20), None), None);
        assert_eq!(hashes.find(Revision(30), None), Some(hash(30, 20)));
        assert_eq!(hashes.find(Revision(30), Some(Revision(20))), Some(hash(30, 20)));
        assert_eq!(hashes.find(Revision(30), Some(Revision(10))), None);
        assert_eq!(hashes.find(Revision(31), None), None);
    }
}
