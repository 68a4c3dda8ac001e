//! Finds the bytes that a compaction would free, for each readable key.
//!
//! The key index knows only the newest versions, so this reads the records since the last compaction.
//!
//! Law: the work is bounded. The old revisions are divided into *runs* of consecutive revisions,
//! which are read in a scattered order. If the limit is reached first, the result is extrapolated
//! from the runs so far.
//!
//! Worked example: `a` was put at r5, r9 and r12, and the store is compacted at r7. The records of r5
//! and r9 count. The one of r5 is found as the predecessor of r9.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::time::{Duration, Instant};

use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::Revision;
use holdfast_core::machine::{self, RECORD_OVERHEAD};
use holdfast_core::store::{Record, View};

use crate::http::console::folders::Readable;

/// No further run (range of revisions) is read after this many bytes of records. Each record costs
/// [`RECORD_WORK`] extra. Its key counts four times, because the key stays in memory.
const WORK_MAX: u64 = 64 << 20;
const RECORD_WORK: u64 = 256;
/// No run begins after this time either, because the disk may be slow.
const TIME_MAX: Duration = Duration::from_secs(1);
/// The average stored bytes of one run (range of revisions).
const RUN_BYTES: u64 = 16 << 10;

#[derive(Default)]
pub(super) struct OldVersions {
    bytes: BTreeMap<Vec<u8>, u64>,
    work: u64,
    pub is_estimated: bool,
}

impl OldVersions {
    pub(super) fn of(keys: &Readable<impl View>) -> OldVersions {
        let (mark, began, mut old) = (keys.state.mark(), Instant::now(), OldVersions::default());
        let all = machine::old_bytes(&keys.state);
        if all == 0 || keys.spans.is_empty() {
            return old;
        }
        let base = mark.compacted.max(Revision::EMPTY).0;
        let revisions = (mark.revision.0 - base).max(0);
        let runs = (machine::stored_bytes(&keys.state) / RUN_BYTES).next_power_of_two();
        let border =
            |run: u64| base + (i128::from(revisions) * i128::from(run) / i128::from(runs)) as i64;
        // `runs` is a power of two, so an odd step visits each run once. The golden ratio spreads
        // the first visits evenly.
        let (step, mut read) = ((runs as f64 * 0.618_033_988_75) as u64 | 1, 0);
        for run in (0..runs).map(|nth| nth.wrapping_mul(step) % runs) {
            let (after, last) = (border(run), border(run + 1));
            if old.work > WORK_MAX || began.elapsed() > TIME_MAX {
                break;
            } else if after == last {
                continue;
            }
            let scanned = keys.state.records(Revision(after).after(), &mut |record| {
                if record.at.main.0 > last || old.work > 2 * WORK_MAX {
                    return Break(());
                }
                old.count(keys, record);
                Continue(())
            });
            old.is_estimated |= scanned.is_err() || old.work > 2 * WORK_MAX;
            read += last - after;
        }
        old.is_estimated |= read < revisions;
        // Cap the extrapolation at the stored bytes, because a single sampled revision can delete a
        // million keys.
        let most = (all as f64 / old.bytes.values().sum::<u64>().max(1) as f64).max(1.0);
        let factor = (revisions as f64 / read.max(1) as f64).min(most);
        old.bytes.values_mut().for_each(|bytes| *bytes = (*bytes as f64 * factor) as u64);
        old
    }

    pub(super) fn below(&self, prefix: &[u8]) -> impl Iterator<Item = (&Vec<u8>, &u64)> {
        self.bytes.range(prefix.to_vec()..).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Counts a record unless it is live. Also counts its predecessor if that is at or before the
    /// compacted revision, because the scan does not visit those.
    fn count(&mut self, keys: &Readable<impl View>, record: &Record) {
        self.work += record.kv.len() as u64 + RECORD_WORK;
        let Some(kv) = KeyValue::decode(&record.kv).filter(|kv| keys.has(kv.key)) else { return };
        let size = |kv: KeyValue<'_>| (kv.key.len() + kv.value.len()) as u64 + RECORD_OVERHEAD;
        let (state, key) = (&keys.state, kv.key);
        // The predecessor of a first version is a tombstone, which a compaction removes.
        let before =
            record.prev.filter(|prev| prev.main <= state.mark().compacted && kv.version != 1);
        let before =
            before.and_then(|prev| KeyValue::decode(&state.record(prev).ok()?.kv).map(size));
        let is_live =
            !record.tombstone && state.row(key).is_some_and(|row| row.modified == record.at);
        let bytes = before.unwrap_or(0) + if is_live { 0 } else { size(kv) };
        self.work += before.unwrap_or(0) + 3 * key.len() as u64;
        if bytes > 0 {
            *self.bytes.entry(key.to_vec()).or_default() += bytes;
        }
    }
}
