//! Reads the value files ahead of the readers: after a start, and when readers keep missing the cache.
//!
//! A member begins with an empty cache of values. A *pass* reads the files sequentially, which is
//! far cheaper than reading them block by block. It fills the cache if the newest values fit. If
//! they do not fit, the pass after a start loads the newest files into the system's cache instead.
//! It also does so for small values, whose blocks would be evicted before a reader comes. Left out:
//! read errors. They end the pass, and a reader that needs the block reports them.
//!
//! Laws:
//!  1. A pass pushes nothing out of the cache.
//!  2. The pass after a start begins without cache misses. Otherwise the first pass that fills the
//!     cache begins when the misses reach 1/64 of all blocks. Each later one needs new misses of
//!     1/4, which cost about as much as the pass.
//!  3. If the pass has cached most records of a piece of a file individually, the piece is dropped from
//!     the system's cache, so that they do not take memory twice. Up to 2 MiB before that piece are
//!     dropped too. The other pieces stay, because they have past events for watchers, or small records.
//!  4. The pass after a start reads at most twice the limit of the cache.
//!
//! Worked example: a member starts with 400 MB of pods, and may cache 500 MB. A pass begins at once,
//! and the API server's first list finds more and more pods in the cache.

use std::sync::mpsc::{Receiver, sync_channel};

use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::RevSub;
use holdfast_core::store::View;

use crate::disk::{DiskOp, Job};
use crate::sizes::Sizes;
use crate::snapshot::Snapshot;
use crate::values::block::{Block, LARGE_RECORD_BYTES, RawRecord};
use crate::values::cache::ITEM_OVERHEAD;

const PIECES_PER_STEP: usize = 16;

/// The disk reads this many pieces ahead, so that the pass does not wait for each of them.
const PIECES_AHEAD: usize = 16;

/// The cache that a pass fills.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Target {
    #[default]
    Values,
    System,
}

#[derive(Debug, Default)]
pub(crate) struct Warming {
    /// Whether the engine has just opened value files, and has not yet decided on a warming pass.
    has_just_started: bool,
    target: Target,
    /// The cache's count of disk reads at the end of the last pass that filled it.
    reads: Option<u64>,
    /// The number of the running disk operation, and the channel for the revision at which the pass
    /// continues.
    step: Option<(u64, Receiver<RevSub>)>,
}

impl Warming {
    pub(crate) fn new(state: &Snapshot) -> Warming {
        Warming { has_just_started: !state.values().sealed.is_empty(), ..Warming::default() }
    }

    /// Begins a pass if one is due. Returns the revision of its first record.
    pub(crate) fn maybe_begin(&mut self, state: &Snapshot, sizes: Sizes) -> Option<RevSub> {
        let (values, cache) = (state.values(), &state.values().source.cache);
        let misses = cache.disk_reads() - self.reads.unwrap_or(0);
        let has_just_started = std::mem::take(&mut self.has_just_started);
        if self.step.is_some() || !has_just_started && misses < sizes.warming_misses.max(1) {
            return None;
        }
        let footers = || values.sealed.iter().map(|value_file| &value_file.footer);
        let blocks: u64 = footers().map(|footer| footer.blocks.len() as u64).sum();
        let records: u64 = footers().map(|footer| footer.records).sum();
        let bytes: u64 = footers().map(|footer| footer.kv_bytes).sum();
        // Small records are cached in blocks, with little overhead each.
        let each = bytes / records.max(1);
        let newest = state.root().stats().live * (each + (ITEM_OVERHEAD as u64).min(each / 8));
        let fits = newest <= cache.limit() as u64;
        let share = if self.reads.is_none() { 64 } else { 4 };
        // Skip the value cache for small records: their blocks would be evicted before the first read.
        let is_worth_caching =
            each >= LARGE_RECORD_BYTES as u64 && bytes / 2 <= cache.limit() as u64;
        let (is_due, target) = match has_just_started {
            true if fits && is_worth_caching => (true, Target::Values),
            true => (true, Target::System),
            false => (fits && misses >= blocks / share, Target::Values),
        };
        self.target = target;
        match target {
            _ if !is_due || blocks < sizes.warming_misses && has_just_started => None,
            Target::Values => Some(RevSub::default()),
            Target::System => start_of_newest(state, cache.limit() as u64),
        }
    }

    /// Returns the disk operation with this `number`, which continues the pass at `from`.
    pub(crate) fn step(&mut self, number: u64, state: Snapshot, from: RevSub) -> DiskOp {
        let (sender, next) = sync_channel(1);
        self.step = Some((number, next));
        let piece = if self.target == Target::Values { cache_piece } else { announce_piece };
        DiskOp::Compute(Job::new(move || {
            if let Some(next) = (0..PIECES_PER_STEP).try_fold(from, |from, _| piece(&state, from)) {
                // The send fails only if the engine is gone.
                let _ = sender.send(next);
            }
            DiskOp::Finished(Ok(()))
        }))
    }

    /// Handles a completed operation. Returns where the next step begins. Returns `None` if the pass
    /// is over, or the operation was not its step.
    pub(crate) fn completed(&mut self, number: u64, state: &Snapshot) -> Option<RevSub> {
        let (_, next) = self.step.take_if(|(running, _)| *running == number)?;
        if self.target == Target::Values {
            self.reads = Some(state.values().source.cache.disk_reads());
        }
        next.try_recv().ok()
    }
}

/// The revision at which the newest `bytes` of blocks begin. The system's cache has at least as much room
/// for them as the value cache, because a member's memory budget is at most half of its memory.
fn start_of_newest(state: &Snapshot, mut bytes: u64) -> Option<RevSub> {
    let blocks = state.values().sealed.iter().flat_map(|value_file| &value_file.footer.blocks);
    let fitting = blocks.rev().map_while(|block| {
        bytes = bytes.checked_sub(block.len.into())?;
        Some(block.first)
    });
    fitting.last()
}

/// Like [`cache_piece`], but only tells the disk that the piece will be read.
fn announce_piece(state: &Snapshot, from: RevSub) -> Option<RevSub> {
    let (values, source) = (state.values(), &state.values().source);
    let value_file = values.sealed.get(values.value_file_at(from))?;
    let blocks = &value_file.footer.blocks[value_file.footer.block_of(from).unwrap_or(0)..];
    let start = blocks.first()?.offset;
    let count = blocks.partition_point(|block| block.offset - start < source.piece_bytes as u64);
    let end = blocks.get(count).map_or(value_file.footer.end_of_blocks(), |block| block.offset);
    source.disk.expect_read(&value_file.file.name, start, (end - start) as usize);
    blocks.get(count).map_or_else(|| behind(value_file.last()), |block| Some(block.first))
}

fn behind(last: RevSub) -> Option<RevSub> {
    Some(RevSub { sub: last.sub.checked_add(1)?, ..last })
}

/// Reads a piece of the files, from the block of `from` on. Returns where the next piece begins,
/// unless the pass is over.
fn cache_piece(state: &Snapshot, from: RevSub) -> Option<RevSub> {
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
        source.cache.insert_ahead(
            source.generation,
            value_file.block_id(number),
            block,
            &is_newest,
        );
    }
    let next = value_file.footer.blocks.get(first + blocks.len());
    let end = next.map_or(value_file.file.len, |block| block.offset);
    // A block of small records adds at most one to `newest`, so such blocks stay in the system's cache.
    if 2 * newest.len() > blocks.iter().map(|block| block.count() as usize).sum() {
        let start = value_file.footer.blocks[first].offset;
        source.disk.expect_no_read(&value_file.file.name, start..end);
    }
    next.map_or_else(|| behind(value_file.last()), |block| Some(block.first))
}

/// The revisions of those records that are the newest value of their key, in order.
fn newest_records<'a>(state: &Snapshot, blocks: impl Iterator<Item = &'a Block>) -> Vec<RevSub> {
    // A block of small records is cached as a whole, so one up-to-date record in it is enough.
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
