//! Estimates the size of a range's answer from the key index, before its values are read.
//!
//! The estimate uses the first keys in the newest state. A wrong estimate only changes how the
//! answer waits for memory ([`crate::mvcc::answer_memory`]).
//!
//! Worked example: a range has 200,000 keys, and its first keys have 1 KiB with their values. The
//! estimate is about 210 MB, or 0.5 MB with a limit of 500.

use std::ops::ControlFlow;

use super::{PAIR_OVERHEAD, limit_of, passes_filters};
use crate::api::request::Range;
use crate::store::View;

/// The most rows that are examined.
const SAMPLE_ROWS: usize = 128;

pub(super) fn answer_bytes(view: &dyn View, range: &Range) -> usize {
    let (mut rows, mut keys, mut bytes) = (0, 0, 0);
    view.scan(&range.keys, &mut |key, row| {
        rows += 1;
        if !row.is_tombstone() {
            let value_len = if range.keys_only { 0 } else { row.value_len as usize };
            keys += 1;
            if passes_filters(range, row.modified.main, row.created) {
                bytes += key.len() + value_len + PAIR_OVERHEAD as usize;
            }
        }
        if rows < SAMPLE_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    let all = usize::try_from(view.count(&range.keys)).unwrap_or(usize::MAX);
    let answered = if range.count_only { 0 } else { limit_of(range).unwrap_or(all).min(all) };
    (bytes / usize::max(keys, 1)).saturating_mul(answered)
}
