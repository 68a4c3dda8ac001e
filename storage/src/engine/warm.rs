//! Fills the cache with the newest value of every key, when readers keep missing it.
//!
//! A member begins with an empty cache. Reading the files from front to back fills it with a
//! fraction of the work of reading them block by block. So a pass over all files begins when
//! readers have missed a share of the blocks, if the newest values fit into the cache. Left out:
//! faults. They end the pass, and a reader that needs the block reports them.
//!
//! Laws:
//!  1. A pass pushes nothing out of the cache.
//!  2. The first pass needs misses of 1/64 of all blocks. Each later one needs new misses of 1/4,
//!     which cost about as much as the pass.
//!  3. The system's cache drops what the pass has read, so that no value takes memory twice. It keeps
//!     small records, because their blocks soon leave the cache of values if nobody reads them.
//!
//! Worked example: the files have 160,000 blocks. A list of all keys misses 2,500 of them, and a
//! pass begins beside it. The list finds more and more values in the cache.

use std::sync::mpsc::{Receiver, sync_channel};

use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::RevSub;
use holdfast_core::store::View;

use crate::disk::{DiskOp, Job};
use crate::sizes::Sizes;
use crate::snapshot::Snapshot;
use crate::values::block::{Block, RawRecord};
use crate::values::cache::ITEM_OVERHEAD;

/// The pieces that one disk operation reads.
const PIECES_PER_STEP: usize = 16;

/// The disk reads this many pieces ahead, so that the pass does not wait for each of them.
const PIECES_AHEAD: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Warming {
    /// The cache's count of disk reads at the end of the last pass.
    reads: Option<u64>,
    /// The running disk operation. It sends where the pass continues, if it does.
    step: Option<(u64, Receiver<RevSub>)>,
}

impl Warming {
    /// Whether a pass should begin now.
    pub(crate) fn is_due(&self, state: &Snapshot, sizes: Sizes) -> bool {
        if self.step.is_some() {
            return false;
        }
        let (values, cache) = (state.values(), &state.values().source.cache);
        let misses = cache.disk_reads() - self.reads.unwrap_or(0);
        if misses < sizes.warming_misses.max(1) {
            return false;
        }
        let footers = || values.sealed.iter().map(|value_file| &value_file.footer);
        let blocks: u64 = footers().map(|footer| footer.blocks.len() as u64).sum();
        let records: u64 = footers().map(|footer| footer.records).sum();
        let bytes: u64 = footers().map(|footer| footer.kv_bytes).sum();
        // Small records are cached in blocks, with little overhead each.
        let each = bytes / records.max(1);
        let newest = state.root().stats().live * (each + (ITEM_OVERHEAD as u64).min(each / 8));
        let share = if self.reads.is_none() { 64 } else { 4 };
        misses >= blocks / share && newest <= cache.limit() as u64
    }

    /// The operation that continues a pass at `from`. It gets this number.
    pub(crate) fn step(&mut self, number: u64, state: Snapshot, from: RevSub) -> DiskOp {
        let (sender, next) = sync_channel(1);
        self.step = Some((number, next));
        DiskOp::Compute(Job::new(move || {
            if let Some(next) = (0..PIECES_PER_STEP).try_fold(from, |from, _| piece(&state, from)) {
                // Nobody takes the result if the engine is gone.
                let _ = sender.send(next);
            }
            DiskOp::Finished(Ok(()))
        }))
    }

    /// Handles a completed operation. Returns where the next step begins. Returns `None` if the pass
    /// is over, or the operation was not its step.
    pub(crate) fn completed(&mut self, number: u64, state: &Snapshot) -> Option<RevSub> {
        let (_, next) = self.step.take_if(|(running, _)| *running == number)?;
        self.reads = Some(state.values().source.cache.disk_reads());
        next.try_recv().ok()
    }
}

/// Reads a piece of the files, from the block of `from` on. Returns where the next piece begins,
/// unless the pass is over.
fn piece(state: &Snapshot, from: RevSub) -> Option<RevSub> {
    let (values, source) = (state.values(), &state.values().source);
    let value_file = values.sealed.get(values.value_file_at(from))?;
    let first = value_file.footer.block_of(from).unwrap_or(0);
    let blocks = value_file.blocks(source, first, source.piece_bytes).ok()?;
    let ahead = value_file.footer.blocks[first].offset + (PIECES_AHEAD * source.piece_bytes) as u64;
    if ahead < value_file.file.len {
        source.disk.expect_read(&value_file.file.name, ahead, source.piece_bytes);
    }
    let newest = newest_records(state, blocks.iter());
    let is_newest = |record: &RawRecord<'_>| newest.binary_search(&record.at).is_ok();
    for (number, block) in (first..).zip(&blocks) {
        source.cache.insert_ahead(source.history, value_file.block_id(number), block, &is_newest);
    }
    let behind = RevSub { sub: value_file.last().sub.checked_add(1)?, ..value_file.last() };
    let next = value_file.footer.blocks.get(first + blocks.len());
    let end = next.map_or(value_file.file.len, |block| block.offset);
    if 2 * blocks.iter().filter(|block| block.has_large_records()).count() > blocks.len() {
        let start = value_file.footer.blocks[first].offset;
        source.disk.expect_no_read(&value_file.file.name, start..end);
    }
    Some(next.map_or(behind, |block| block.first))
}

/// The revisions of those records that are the newest value of their key, in order.
fn newest_records<'a>(state: &Snapshot, blocks: impl Iterator<Item = &'a Block>) -> Vec<RevSub> {
    // A block of small records is cached as a whole, so its first newest value decides.
    let (large, small): (Vec<_>, Vec<_>) = blocks.partition(|block| block.has_large_records());
    let is_newest = |record: &RawRecord<'_>| {
        let row = KeyValue::decode(record.kv).and_then(|pair| state.row(pair.key));
        !record.tombstone && row.is_some_and(|row| row.modified == record.at)
    };
    let firsts = small.into_iter().filter_map(|block| block.raw_records().find(is_newest));
    let mut newest: Vec<_> = firsts.map(|record| record.at).collect();
    let values = large.into_iter().flat_map(Block::raw_records).filter(|record| !record.tombstone);
    let (revisions, keys): (Vec<_>, Vec<_>) =
        values.filter_map(|record| Some((record.at, KeyValue::decode(record.kv)?.key))).unzip();
    let mut revisions = revisions.into_iter();
    state.rows(&keys, &mut |row| {
        newest.extend(revisions.next().filter(|at| row.is_some_and(|row| row.modified == *at)));
    });
    newest.sort_unstable();
    newest
}
