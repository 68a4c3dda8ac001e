//! The values of the store: one record for each change, in revision order.
//!
//! [`Values`] is a list of sealed files, which never change, followed by the active run in
//! memory. Their revision ranges ascend and do not overlap. So a binary search for the revision
//! finds the file, the block and the record. No index has to be updated when a record moves to
//! another file.
//!
//! Merged files keep the order of the revisions, too. Large values are cached one by one, so a list
//! does not depend on their order once they are cached.
//!
//! Worked example: there are the files `r2.0–r40.1` and `r41.0–r90.0`, and the active run
//! from `r91.0` on. Then `r41.3` is in the second file, in the last block whose first revision is
//! not above it.

use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_core::id::{RevSub, Revision};
use holdfast_core::machine::RECORD_OVERHEAD;
use holdfast_core::store::{Fault, FaultKind, Pair, Record, VisitPair};

pub(crate) mod active;
pub(crate) mod block;
pub(crate) mod cache;
mod compress;
pub(crate) mod damaged;
pub(crate) mod footer;
pub(crate) mod gaps;
pub(crate) mod sealed;
pub(crate) mod writer;

use active::{ActiveRun, Chunk, SealedRun, TOGETHER, touch};
use block::Block;
use cache::{BlockId, Item, Items};
use sealed::{Sealed, Source};

/// All records of one state. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Values {
    pub(crate) source: Source,
    pub(crate) sealed: Arc<Vec<Arc<Sealed>>>,
    pub(crate) active: ActiveRun,
}

/// The most bytes of blocks that one call of [`Values::prefetch`] asks the disk for.
const PREFETCH_BYTES: usize = 16 << 20;

/// Whether a read may use only memory, or also the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    Memory,
    Disk(Use),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    Wanted,
    /// The record is one of many in a range request.
    Listed,
    /// The record is read only to follow its link to an older version. The hash of a compaction
    /// reads all recent records this way.
    Passed,
}

impl Values {
    /// The values of a state whose records are all in files.
    pub(crate) fn sealed(source: Source, sealed: Vec<Arc<Sealed>>) -> Values {
        Values { source, sealed: Arc::new(sealed), active: ActiveRun::new() }
    }

    /// The record at a revision. A missing record is reported as damage.
    pub(crate) fn find(&self, at: RevSub) -> Result<Record, Fault> {
        self.find_for(at, Use::Wanted)
    }

    pub(crate) fn find_for(&self, at: RevSub, how: Use) -> Result<Record, Fault> {
        self.source.cache.note_reader();
        if self.active.first().is_some_and(|first| first <= at) {
            return self.active.find(at).cloned().ok_or_else(|| missing(at, "the active segment"));
        }
        match self.load(at, &mut None, how)? {
            Item::Record(record) => Ok(record),
            Item::Block(block) => {
                let value_file = self.value_file(at)?;
                let number = value_file.footer.block_of(at).unwrap_or_default();
                let found =
                    block.find(at).map_err(|cause| value_file.damaged_block(number, &cause));
                found?.ok_or_else(|| missing(at, &value_file.file.name.to_string()))
            }
        }
    }

    /// Visits the pairs at some revisions, in the given order, until `visit` breaks or a pair needs
    /// a disk read that `reach` forbids. A missing pair is damage.
    pub(crate) fn pairs(
        &self,
        at: &[RevSub],
        reach: Reach,
        visit: &mut VisitPair<'_>,
    ) -> Result<(), Fault> {
        self.source.cache.note_reader();
        let first = self.resident();
        if at.iter().all(|at| *at >= first) {
            return self.active.each(at, visit).map_err(|at| missing(at, "the active segment"));
        }
        let mut loaded = None;
        for group in at.chunks(TOGETHER) {
            let (items, records) = (self.cached_each(group), self.active.find_each(group));
            touch_each(group, &items);
            for ((at, mut item), record) in group.iter().zip(items).zip(records) {
                if item.is_none() && *at < first {
                    let Reach::Disk(how) = reach else { return Ok(()) };
                    item = Some(self.load(*at, &mut loaded, how)?);
                }
                let pair = match &item {
                    Some(Item::Block(block)) => {
                        block.pair(*at).map(|pair| Pair::within(block.bytes(), pair))
                    }
                    Some(Item::Record(record)) => Some(Pair::whole(&record.kv)),
                    None => record.map(|record| Pair::whole(&record.kv)),
                };
                if visit(pair.ok_or_else(|| missing(*at, "the value segments"))?).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Advises the disk to read the uncached blocks that contain these revisions. Returns whether
    /// there are any. Damage is reported only when the pairs are visited.
    pub(crate) fn prefetch(&self, at: &[RevSub]) -> bool {
        let (first, mut last, mut bytes) = (self.resident(), None, 0);
        let items = at.chunks(TOGETHER).flat_map(|group| self.cached_each(group));
        for (at, _) in at.iter().zip(items).filter(|(at, item)| **at < first && item.is_none()) {
            let Ok(value_file) = self.value_file(*at) else { continue };
            let Some(id) = value_file.block_of(*at).filter(|id| Some(*id) != last) else {
                continue;
            };
            (last, bytes) = (Some(id), bytes + value_file.expect(&self.source, id));
            if bytes >= PREFETCH_BYTES {
                break;
            }
        }
        last.is_some()
    }

    /// Looks up in the cache those revisions of `group` that are in files.
    fn cached_each(&self, group: &[RevSub]) -> Items {
        let (Source { cache, generation, .. }, first) = (&self.source, self.resident());
        let mut items = cache.records(*generation, group, first);
        let is_open = |(nth, at): &(usize, &RevSub)| **at < first && items[*nth].is_none();
        let open = group.iter().enumerate().filter(is_open);
        let mut ids = Vec::with_capacity(TOGETHER);
        ids.extend(open.filter_map(|(nth, at)| Some((nth, self.block_of(*at)?))));
        cache.blocks(*generation, &ids, &mut items);
        items
    }

    /// The cached item that has a revision. `near` is the block that was found last: revisions that
    /// are read together are often in one block.
    fn cached(&self, at: RevSub, near: &mut Option<Block>) -> Option<Item> {
        if !near.as_ref().is_some_and(|block| block.may_have(at)) {
            let Source { cache, generation, .. } = &self.source;
            if let Some(record) = cache.record(*generation, at) {
                return Some(record);
            }
            *near = Some(cache.block(*generation, self.block_of(at)?)?);
        }
        near.clone().map(Item::Block)
    }

    fn block_of(&self, at: RevSub) -> Option<BlockId> {
        self.sealed.get(self.value_file_at(at))?.block_of(at)
    }

    /// Reads the block that contains `at`, unless that is the block `near`, or was cached meanwhile.
    fn load(&self, at: RevSub, near: &mut Option<Block>, how: Use) -> Result<Item, Fault> {
        if let Some(block) = near.as_ref().filter(|block| block.may_have(at))
            && let Some(record) =
                self.source.cache.insert_neighbour(self.source.generation, block, at, how)
        {
            return Ok(Item::Record(record));
        }
        if let Some(item) = self.cached(at, near) {
            return Ok(item);
        }
        let value_file = self.value_file(at)?;
        let id = value_file
            .block_of(at)
            .ok_or_else(|| missing(at, &value_file.file.name.to_string()))?;
        match value_file.load(&self.source, id, at, how) {
            Ok((block, record)) => {
                let block = near.insert(block);
                Ok(record.map_or_else(|| Item::Block(block.clone()), Item::Record))
            }
            Err(gap) => gap.record(at).map(Item::Record),
        }
    }

    /// The sealed file whose range of revisions includes `at`.
    fn value_file(&self, at: RevSub) -> Result<&Arc<Sealed>, Fault> {
        let value_file = self.sealed.get(self.value_file_at(at));
        value_file.ok_or_else(|| missing(at, "the value segments"))
    }

    /// The position of the sealed file whose range includes `at`, or the number of files if there
    /// is none.
    pub(crate) fn value_file_at(&self, at: RevSub) -> usize {
        self.sealed.partition_point(|value_file| value_file.last() < at)
    }

    /// The first revision in memory; the highest possible one if no record is in memory.
    pub(crate) fn resident(&self) -> RevSub {
        let never = RevSub { main: Revision(i64::MAX), sub: u32::MAX };
        self.active.first().unwrap_or(never)
    }

    /// Visits the records from `from` on in revision order until `visit` breaks.
    pub(crate) fn scan(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        for value_file in &self.sealed[self.value_file_at(from)..] {
            let numbers =
                value_file.footer.block_of(from).unwrap_or(0)..value_file.footer.blocks.len();
            if value_file.scan_blocks(&self.source, numbers, from, visit)?.is_break() {
                return Ok(());
            }
        }
        self.scan_active(from, visit);
        Ok(())
    }

    /// Like `scan`, but visits only the records that are in no file.
    pub(crate) fn scan_active(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) {
        for ordinal in self.active.lower_bound(from)..self.active.end() {
            let record = self.active.get(ordinal).expect("the ordinal is within the run");
            if visit(record).is_break() {
                break;
            }
        }
    }

    /// Replaces the sealed files. The new files contain the readable records of `run`, so `run` is
    /// dropped from memory. Returns its chunks, which the caller frees later.
    pub(crate) fn seal(
        &mut self,
        sealed: Arc<Vec<Arc<Sealed>>>,
        run: SealedRun,
    ) -> Vec<Arc<Chunk>> {
        self.sealed = sealed;
        self.active.trim(run)
    }

    pub(crate) fn last(&self) -> Option<RevSub> {
        self.active.last().or_else(|| self.sealed.last().map(|value_file| value_file.last()))
    }

    pub(crate) fn sealed_bytes(&self) -> u64 {
        self.sealed.iter().map(|value_file| value_file.kept_bytes()).sum()
    }
}

/// The bytes added to an encoded pair's size, so that the engine counts a record about as the core
/// does. The engine's total minus the core's then estimates the size of the records that no read
/// needs any more.
const OVERHEAD: u64 = RECORD_OVERHEAD - PAIR_OVERHEAD;

/// The approximate size of an encoded pair without its key and value, in bytes.
pub(crate) const PAIR_OVERHEAD: u64 = 16;

/// The logical size of `records` records whose encoded pairs have `kv_bytes` bytes.
pub(crate) fn kept_bytes(kv_bytes: u64, records: u64) -> u64 {
    kv_bytes + records * OVERHEAD
}

/// Prefetches all pairs before the first one is used, because CPU cache misses dominate the time.
fn touch_each(group: &[RevSub], items: &Items) {
    let mut pairs: [&[u8]; TOGETHER] = [&[]; TOGETHER];
    for ((at, item), pair) in group.iter().zip(items).zip(&mut pairs) {
        *pair = match item {
            Some(Item::Block(block)) => &block.bytes()[block.extent_near(*at)],
            Some(Item::Record(record)) => &record.kv,
            None => &[],
        };
    }
    pairs[..group.len()].iter().copied().for_each(touch);
}

fn missing(at: RevSub, place: &str) -> Fault {
    let cause = format!("there is no record {at}");
    Fault::of(FaultKind::DamagedState, "cannot read a value that must exist", place, cause)
}
