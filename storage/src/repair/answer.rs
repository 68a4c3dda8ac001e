//! Answers a peer that asks for the records in a range of revisions.
//!
//! Laws:
//!  1. An answer has all records that this member has in the answer's range. That range ends before
//!     a damaged block, and before a revision that is not applied yet.
//!  2. No block is read that lies outside of the range. So two members can repair each other's
//!     neighbouring blocks.
//!
//! Worked example: `r40.0` up to `r52.0` is asked for, and the block from `r47.0` on is damaged here,
//! too. The answer ends at `r47.0`. The peer asks another member for the rest.

use std::ops::{ControlFlow, Range};

use holdfast_core::id::{RevSub, Revision};
use holdfast_core::message::repair::RecordsAnswer;
use holdfast_core::store::Record;

use crate::values::Values;

/// An answer is cut off after the record with which it reaches this size.
const ANSWER_BYTES: usize = 1 << 20;

/// The bytes that each record adds to an answer's size, besides its key-value pair.
const RECORD_BYTES: usize = 32;

/// Builds the answer from `values`, which have all changes up to `newest`. `compacted` is the
/// compacted revision of the state that last wrote the value files.
pub(super) fn records(
    values: &Values,
    newest: Revision,
    compacted: Revision,
    wanted: Range<RevSub>,
) -> RecordsAnswer {
    let end = wanted.end.min(newest.after()).max(wanted.start);
    let (mut records, mut bytes, mut stop) = (Vec::new(), 0, None);
    let mut take = |record: &Record| {
        if record.at >= end || bytes >= ANSWER_BYTES {
            stop = Some(record.at.min(end));
            return ControlFlow::Break(());
        }
        bytes += record.kv.len() + RECORD_BYTES;
        records.push(record.clone());
        ControlFlow::Continue(())
    };
    let damaged = visit(values, wanted.start..end, &mut take);
    let below = stop.or(damaged).unwrap_or(end);
    records.retain(|record| record.at < below);
    RecordsAnswer { records, below, compacted }
}

/// Visits records until `take` breaks. If it reaches a damaged block first, returns the revision at
/// which the damage begins.
fn visit(
    values: &Values,
    wanted: Range<RevSub>,
    take: &mut dyn FnMut(&Record) -> ControlFlow<()>,
) -> Option<RevSub> {
    for file in &values.sealed[values.value_file_at(wanted.start)..] {
        for number in file.footer.block_of(wanted.start).unwrap_or(0)..file.footer.blocks.len() {
            let first = file.footer.blocks[number].first;
            if first >= wanted.end {
                return None;
            }
            match file.scan_blocks(&values.source, number..number + 1, wanted.start, take) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return None,
                Err(_) => return Some(first.max(wanted.start)),
            }
        }
    }
    values.scan_active(wanted.start, take);
    None
}
