//! Estimates the size of a range's answer from the key index, before its values are read.
//!
//! The estimate uses the first keys in the newest state. If these promise a large answer, more keys
//! are examined. A wrong estimate only changes how the answer waits for memory
//! ([`crate::support::answer_memory`]).
//!
//! Worked example: a range has 200,000 keys, and its first keys have 1 KiB with their values. The
//! estimate is about 210 MB, or 0.5 MB with a limit of 500.

use std::ops::ControlFlow;

use super::{PAIR_OVERHEAD, limit_of, passes_filters};
use crate::api::request::Range;
use crate::store::View;
use crate::support::answer_memory::LARGE_BYTES;

/// The number of pairs in the sample. More are examined only if the sample predicts a large answer.
const SAMPLE_PAIRS: usize = 128;
/// The most rows that are examined, tombstones included.
const ROWS_MAX: usize = 4096;
/// The assumed size of a pair if all examined rows are tombstones.
const UNKNOWN_PAIR_BYTES: usize = 256;

pub(super) fn answer_bytes(view: &dyn View, range: &Range) -> usize {
    let all = usize::try_from(view.count(&range.keys)).unwrap_or(usize::MAX);
    let answered = if range.count_only { 0 } else { limit_of(range).unwrap_or(all).min(all) };
    let extrapolate = |bytes: usize, keys| {
        bytes.checked_div(keys).unwrap_or(UNKNOWN_PAIR_BYTES).saturating_mul(answered)
    };
    let (mut rows, mut keys, mut pairs, mut bytes) = (0, 0, 0, 0);
    view.scan(&range.keys, &mut |key, row| {
        rows += 1;
        if !row.is_tombstone() {
            let value_len = if range.keys_only { 0 } else { row.value_len as usize };
            keys += 1;
            if passes_filters(range, row.modified.main, row.created) {
                pairs += 1;
                bytes += key.len() + value_len + PAIR_OVERHEAD as usize;
            }
        }
        let is_small = pairs == SAMPLE_PAIRS && extrapolate(bytes, keys) <= LARGE_BYTES;
        match is_small || pairs >= answered || rows >= ROWS_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    extrapolate(bytes, keys)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::api::key_range::{KeyRange, RangeEnd};
    use crate::api::kv::KeyValue;
    use crate::id::RevSub;
    use crate::mvcc::memory_store::MemoryStore;
    use crate::store::{Batch, Change, Mark, Record, Row, Store};

    /// Builds a store from runs of (row count, bytes per row); 0 bytes means tombstones. Row n has
    /// revision n.
    fn store(runs: &[(usize, u32)]) -> MemoryStore {
        let (mut store, mut batch) = (MemoryStore::default(), Batch::new(Mark::EMPTY));
        let sizes = runs.iter().flat_map(|(rows, bytes)| std::iter::repeat_n(*bytes, *rows));
        for (number, bytes) in (1..).zip(sizes) {
            let (key, at) = (Bytes::from(format!("{number:04}")), RevSub::new(number, 0));
            let value_len = bytes.saturating_sub(4 + PAIR_OVERHEAD);
            let row = Row { version: i64::from(bytes > 0), value_len, ..Row::tombstone(at) };
            let kv = KeyValue { key: &key, ..KeyValue::default() }.encode();
            let record = Record { at, prev: None, tombstone: bytes == 0, kv };
            batch.push(Change::Write { key, row, record });
        }
        store.absorb(&mut batch);
        store
    }

    #[test]
    fn the_estimate_samples_only_the_first_rows_unless_they_predict_a_large_answer() {
        let all = || Range::of(KeyRange { start: "0".into(), end: RangeEnd::Open });
        let mixed = &[(10, 100), (10, 900)][..];
        for (runs, range, expected) in [
            (mixed, all(), 10_000),
            (mixed, Range { limit: 10, ..all() }, 1000),
            (mixed, Range { limit: 21, ..all() }, 10_000),
            (mixed, Range { mod_min: 11, ..all() }, 9000),
            (mixed, Range { keys_only: true, ..all() }, 20 * (4 + PAIR_OVERHEAD as usize)),
            (mixed, Range { count_only: true, ..all() }, 0),
            (&[(127, 100), (1, 228), (128, 900)], all(), 256 * 101),
            (&[(128, 16_384), (128, 100)], all(), LARGE_BYTES),
            (&[(128, 16_385), (128, 101)], all(), 128 * (16_385 + 101)),
            (&[(ROWS_MAX - 1, 0), (1, 100), (1, 900)], all(), 200),
            (&[(ROWS_MAX, 0), (2, 100)], all(), 2 * UNKNOWN_PAIR_BYTES),
        ] {
            assert_eq!(answer_bytes(&store(runs), &range), expected, "{runs:?} {range:?}");
        }
    }
}
