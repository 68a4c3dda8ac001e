//! Estimates the size of a range's answer from the key index, before its values are read.
//!
//! The estimate uses the first keys in the newest state. If these promise a large answer, more keys
//! are examined. A wrong estimate only changes how the answer waits for memory
//! ([`crate::api::answer_memory`]).
//!
//! Worked example: a range has 200,000 keys, and its first keys have 1 KiB with their values. The
//! estimate is about 210 MB, or 0.5 MB with a limit of 500.

use std::ops::ControlFlow;

use super::{PAIR_OVERHEAD, limit_of, passes_filters};
use crate::api::answer_memory::LARGE_BYTES;
use crate::api::request::Range;
use crate::store::View;

/// The pairs that suffice to expect a small answer.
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
