//! Finds the records that nobody can read any more, so that a checkpoint can free their space.
//!
//! Records are not removed one by one. A checkpoint that reclaims space first computes how much of
//! each value file can still be read. Files without readable records are left out of the new
//! manifest. The readable records of the emptiest file, and of suitable files beside it, are
//! written to one new file ([`rewrite`]). Of the records that are in no file yet, only the
//! readable ones are written. Files are only written, read and removed as a whole. So there is no
//! defragmentation, and readers of older states keep their files.
//!
//! A record can be read if one of these rules holds:
//!  1. It is at or above the bound. The bound is the compacted revision, or the progress of the
//!     physical compaction if that is lower.
//!  2. The key index refers to it.
//!  3. A record above the compacted revision names it as the previous change of its key. Reads of
//!     past revisions find it that way.
//!
//! Left out: the decision when to reclaim, which the core makes. Price: the records from the bound
//! on are read once, and the index is scanned twice, in steps of some milliseconds on the disk's
//! thread. Each record of rule 3, and each old record that is rewritten, takes 16 bytes of memory
//! meanwhile.
//!
//! Worked example: `a` was put at r2, r3 and r6, and `b` at r4. The store was compacted at r5. r6.0
//! can be read by rule 1, and r4.0 by rule 2. r3.0 can be read by rule 3, because a read at r5
//! finds it. r2.0 is removed.

use std::iter::Peekable;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::vec::IntoIter;

use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::RevSub;
use holdfast_core::store::{Fault, Record, View};

use crate::sizes::Sizes;
use crate::snapshot::Snapshot;
use crate::tree::Root;
use crate::tree::row::{self, KEYS, TreeKey};
use crate::values::sealed::Sealed;
use crate::values::writer::ValueFileWriter;
use crate::values::{PAIR_OVERHEAD, Values};

pub(crate) mod merge;
pub(crate) mod rewrite;

use rewrite::Rewriting;

/// A value file with more readable bytes than this is not rewritten, unless the member's own limit
/// is higher. A peer with a larger volume, or an older release, may have written such large files.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Decides, in short steps, which value files are kept, rewritten or dropped.
pub(crate) struct ReclaimSearch {
    values: Values,
    root: Root,
    /// All records from here on can be read.
    bound: RevSub,
    /// The first position above the compacted revision.
    behind: RevSub,
    /// The most bytes that may be rewritten.
    bytes_max: u64,
    sizes: Sizes,
    stage: Stage,
    /// The usage of each sealed file.
    usages: Vec<Usage>,
    /// Records that are readable as the previous change of a record above the compacted revision (rule 3).
    predecessors: Vec<RevSub>,
    /// The value files to rewrite. `kept` has their readable records before the bound.
    group: Range<usize>,
    kept: Vec<RevSub>,
    /// The readable records before the bound that are in no file yet.
    active: Vec<RevSub>,
}

pub(crate) struct ReclaimPlan {
    /// The value files that stay unchanged.
    pub(crate) stay: Vec<Arc<Sealed>>,
    /// The rewrite of other value files.
    pub(crate) rewriting: Option<Box<Rewriting>>,
    /// Selects the readable records among those that are in no file yet.
    pub(crate) run: Readable,
}

/// Tells which records of a sequence are still readable. If a readable record is missing from the
/// sequence, that is reported as damage, and not mistaken for reclaiming.
#[derive(Debug)]
pub(crate) struct Readable {
    /// All records from here on can be read.
    bound: RevSub,
    /// These records before the bound can be read, too. In order.
    kept: Peekable<IntoIter<RevSub>>,
}

impl Readable {
    pub(crate) fn all() -> Readable {
        Readable::new(RevSub::default(), Vec::new())
    }

    fn new(bound: RevSub, kept: Vec<RevSub>) -> Readable {
        Readable { bound, kept: kept.into_iter().peekable() }
    }

    /// Whether any record may be readable in a sequence that ends with `last`.
    pub(crate) fn may_have(&self, last: RevSub) -> bool {
        last >= self.bound || self.kept.len() > 0
    }

    /// Whether the record at `at` can be read. Call this for each record of the sequence, in order.
    pub(crate) fn has(&mut self, at: RevSub) -> Result<bool, Fault> {
        match self.kept.peek() {
            Some(wanted) if *wanted < at => self.end().map(|()| false),
            _ => Ok(self.kept.next_if_eq(&at).is_some() || at >= self.bound),
        }
    }

    /// Call this after the last record. Fails if a readable record was missing.
    pub(crate) fn end(&mut self) -> Result<(), Fault> {
        match self.kept.peek() {
            None => Ok(()),
            Some(wanted) => {
                let cause = format!("record {wanted} is missing");
                Err(Fault::new("cannot tell what can be read", "the value segments", cause))
            }
        }
    }
}

/// The stage of the search, with the position at which the next step continues.
enum Stage {
    /// Reading the records from the bound on.
    Records(RevSub),
    /// Scanning the index to compute the usage of each value file.
    Weigh(Vec<u8>),
    /// Scanning the index again, for the records that must be kept.
    Keep(Vec<u8>),
    Over,
}

/// The size of a value file, and of its readable part. The count of readable records is exact, but
/// their size is an estimate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    bytes: u64,
    readable: u64,
    readable_bytes: u64,
}

impl ReclaimSearch {
    /// Begins the search in `state`. At most `bytes_max` bytes of old records will be rewritten,
    /// unless they are all in one file. With 0, nothing is rewritten.
    pub(crate) fn new(state: &Snapshot, bytes_max: u64, sizes: Sizes) -> ReclaimSearch {
        let usage = |value_file: &Arc<Sealed>| Usage {
            bytes: value_file.footer.kv_bytes,
            ..Usage::default()
        };
        let usages = state.values().sealed.iter().map(usage).collect();
        let (bound, mut values) = (state.floor(), state.values().clone());
        values.source.floor = bound;
        ReclaimSearch {
            values,
            root: state.root().clone(),
            bound,
            behind: state.mark().compacted.after(),
            bytes_max,
            sizes,
            stage: Stage::Records(bound),
            usages,
            predecessors: Vec::new(),
            group: 0..0,
            kept: Vec::new(),
            active: Vec::new(),
        }
    }

    /// Continues for some milliseconds. Returns whether the search is complete.
    pub(crate) fn step(&mut self) -> Result<bool, Fault> {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Records(from) => match self.read(from)? {
                Some(next) => Stage::Records(next),
                None => {
                    self.weigh_past();
                    Stage::Weigh(vec![KEYS])
                }
            },
            Stage::Weigh(from) => match self.walk(&from, ReclaimSearch::weigh) {
                Some(next) => Stage::Weigh(next),
                None => {
                    self.group = choose(&self.usages, self.bytes_max);
                    Stage::Keep(vec![KEYS])
                }
            },
            Stage::Keep(from) => match self.walk(&from, ReclaimSearch::keep) {
                Some(next) => Stage::Keep(next),
                None => {
                    self.keep_past();
                    self.note_replaced();
                    self.kept.sort_unstable();
                    self.active.sort_unstable();
                    Stage::Over
                }
            },
            Stage::Over => Stage::Over,
        };
        Ok(matches!(self.stage, Stage::Over))
    }

    /// Tells the cache which older records were replaced by in-memory records below the bound. The cache
    /// normally learns this when a record is written to a file, but these may never be written.
    fn note_replaced(&self) {
        let Values { source, .. } = &self.values;
        self.values.scan_active(RevSub::default(), &mut |record| {
            if record.at >= self.bound {
                return ControlFlow::Break(());
            }
            record.prev.into_iter().for_each(|prev| source.cache.replaced(source.generation, prev));
            ControlFlow::Continue(())
        });
    }

    /// The result. `writer` writes the rewritten value file. This runs on the driver's thread, and
    /// takes little time.
    pub(crate) fn finish(self, writer: ValueFileWriter) -> ReclaimPlan {
        let ReclaimSearch { values, sizes, group, usages, kept, active, bound, .. } = self;
        let run = Readable::new(bound, active);
        let (mut stay, mut old, mut position) = (Vec::new(), Vec::new(), 0);
        for (at, value_file) in values.sealed.iter().enumerate() {
            match usages[at].readable {
                0 => {}
                _ if group.contains(&at) => old.push(value_file.clone()),
                _ => stay.push(value_file.clone()),
            }
            if at < group.start {
                position = stay.len();
            }
        }
        if old.is_empty() {
            return ReclaimPlan { stay, rewriting: None, run };
        }
        let old = Values::sealed(values.source.clone(), old);
        let rewriting = Rewriting::new(writer, position, old, Readable::new(bound, kept), sizes);
        ReclaimPlan { stay, rewriting: Some(Box::new(rewriting)), run }
    }

    /// Reads some records, beginning at `from`. Returns where to continue, if there are more.
    fn read(&mut self, from: RevSub) -> Result<Option<RevSub>, Fault> {
        let (mut items, mut bytes, mut next, mut deletions) = (0, 0, None, Vec::new());
        let ReclaimSearch { values, usages, predecessors, bound, behind, .. } = self;
        let Sizes { step_items, step_bytes, value_block_bytes, .. } = self.sizes;
        values.scan(from, &mut |record| {
            if items == step_items || bytes >= step_bytes {
                next = Some(record.at);
                return ControlFlow::Break(());
            }
            (items, bytes) = (items + 1, bytes + record.kv.len());
            if let Some(usage) = usages.get_mut(values.value_file_at(record.at)) {
                usage.add(record.kv.len() as u64);
            }
            let predecessor = record.prev.filter(|prev| prev < bound && record.at >= *behind);
            if predecessor.is_some() && creates_its_key(record) {
                deletions.extend(predecessor);
                bytes += value_block_bytes;
            } else {
                predecessors.extend(predecessor);
            }
            ControlFlow::Continue(())
        })?;
        // Members reclaim tombstones at different times, so after a repair from a peer a record may
        // refer to a tombstone that is missing here. No read needs that tombstone, so skip it.
        predecessors.extend(deletions.into_iter().filter(|at| !is_absent(values, *at)));
        Ok(next)
    }

    /// Calls `visit` for some keys that have not changed since the bound. Returns where to
    /// continue, if there are more.
    fn walk(&mut self, from: &[u8], visit: fn(&mut ReclaimSearch, RevSub, u64)) -> Option<Vec<u8>> {
        let (mut items, mut next) = (0, None);
        let step_items = self.sizes.step_items;
        let (root, end) = (self.root.clone(), TreeKey::end_of(KEYS));
        root.scan(from, Some(&end), &mut |key, value| {
            if items == step_items {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            items += 1;
            let row = row::decode(value);
            if row.modified < self.bound {
                let pair = key.len() as u64 + u64::from(row.value_len) + PAIR_OVERHEAD;
                visit(self, row.modified, pair);
            }
            ControlFlow::Continue(())
        });
        next
    }

    fn weigh(&mut self, at: RevSub, bytes: u64) {
        let value_file = self.values.value_file_at(at);
        if let Some(usage) = self.usages.get_mut(value_file) {
            usage.add(bytes);
        }
    }

    fn keep(&mut self, at: RevSub, _: u64) {
        let value_file = self.values.value_file_at(at);
        if value_file == self.usages.len() {
            self.active.push(at);
        } else if self.group.contains(&value_file) {
            self.kept.push(at);
        }
    }

    /// Adds the records in `predecessors` (rule 3) to the usage of their value files. Their sizes
    /// are unknown without reading them, so the average of their value file is used.
    fn weigh_past(&mut self) {
        let ReclaimSearch { values, usages, predecessors, .. } = self;
        for at in predecessors {
            let value_file = values.value_file_at(*at);
            if let Some(held) = values.sealed.get(value_file) {
                usages[value_file].add(held.footer.kv_bytes / held.footer.records.max(1));
            }
        }
    }

    fn keep_past(&mut self) {
        for at in std::mem::take(&mut self.predecessors) {
            self.keep(at, 0);
        }
    }
}

fn creates_its_key(record: &Record) -> bool {
    !record.tombstone && KeyValue::decode(&record.kv).is_some_and(|pair| pair.version == 1)
}

/// Whether the record `at` is certainly missing: the scan succeeds and does not find it.
fn is_absent(values: &Values, at: RevSub) -> bool {
    let mut first = None;
    let scanned = values.scan(at, &mut |record| {
        first = Some(record.at);
        ControlFlow::Break(())
    });
    scanned.is_ok() && first != Some(at)
}

impl Usage {
    fn add(&mut self, bytes: u64) {
        self.readable += 1;
        self.readable_bytes += bytes;
    }

    /// Whether at least a fifth of the value file is no longer needed by any read.
    fn is_wasteful(&self) -> bool {
        self.bytes.saturating_sub(self.readable_bytes) * 5 >= self.bytes
    }
}

/// Chooses the value files to merge: the emptiest wasteful file, and its neighbours that are
/// wasteful or smaller than the group so far. Otherwise small files would stay for ever. The group
/// has at most `bytes_max` readable bytes. A single larger file is chosen only if no other file is
/// wasteful, because the disk may have no room to rewrite it.
fn choose(usages: &[Usage], bytes_max: u64) -> Range<usize> {
    let file_bytes_max = if bytes_max == 0 { 0 } else { bytes_max.max(FILE_BYTES_MAX) };
    let fits = |usage: &Usage| usage.readable > 0 && usage.readable_bytes <= file_bytes_max;
    let worth = (usages.iter().enumerate()).filter(|(_, usage)| fits(usage) && usage.is_wasteful());
    let fullness = |usage: &Usage| usage.readable_bytes as f64 / usage.bytes as f64;
    let is_large = |usage: &Usage| usage.readable_bytes > bytes_max;
    let emptiest = worth.min_by(|(_, a), (_, b)| {
        is_large(a).cmp(&is_large(b)).then(fullness(a).total_cmp(&fullness(b)))
    });
    let Some((first, usage)) = emptiest else { return 0..0 };
    let (mut group, mut bytes) = (first..first + 1, usage.readable_bytes);
    loop {
        let joins = |at: Option<usize>| {
            let usage = usages.get(at?)?;
            let worth = usage.is_wasteful() || usage.readable_bytes <= bytes;
            (worth && bytes + usage.readable_bytes <= bytes_max).then_some(usage.readable_bytes)
        };
        if let Some(more) = joins(group.start.checked_sub(1)) {
            (group.start, bytes) = (group.start - 1, bytes + more);
        } else if let Some(more) = joins(Some(group.end)) {
            (group.end, bytes) = (group.end + 1, bytes + more);
        } else {
            return group;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usages(of: &[(u64, u64)]) -> Vec<Usage> {
        let usage =
            |&(bytes, readable_bytes)| Usage { bytes, readable: readable_bytes, readable_bytes };
        of.iter().map(usage).collect()
    }

    #[test]
    fn the_emptiest_value_file_is_rewritten_with_its_wasteful_or_small_neighbours() {
        let chosen = |of: &[(u64, u64)], bytes_max| choose(&usages(of), bytes_max);
        assert_eq!(chosen(&[], 100), 0..0);
        assert_eq!(chosen(&[(100, 100), (100, 81)], 1000), 0..0, "not worth it");
        assert_eq!(chosen(&[(100, 0), (100, 100)], 1000), 0..0, "nothing to write");
        assert_eq!(
            chosen(&[(100, 95), (100, 70), (100, 30), (100, 95)], 1000),
            0..4,
            "in the end all are small"
        );
        assert_eq!(
            chosen(&[(900, 900), (100, 70), (100, 30), (300, 300)], 1000),
            1..3,
            "the others are large and full"
        );
        assert_eq!(
            chosen(&[(100, 70), (100, 0), (100, 30), (100, 70)], 100),
            0..3,
            "an empty one takes no room"
        );
        assert_eq!(chosen(&[(100, 70), (100, 60)], 0), 0..0, "nothing may be rewritten");
        assert_eq!(chosen(&[(100, 70), (100, 60)], 50), 1..2, "a large file goes alone");
        assert_eq!(chosen(&[(50, 40), (900, 60)], 50), 0..1, "and after the others");
        assert_eq!(chosen(&[(1 << 30, 300 << 20)], 50), 0..0, "too large");
    }
}
