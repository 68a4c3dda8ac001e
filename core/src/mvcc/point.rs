//! Answers reads of single keys that arrive together, such as those of one connection.
//!
//! Such a read mostly waits for RAM: for a page of the index, for a record and for its pair. When
//! many keys are read together, these waits overlap.
//!
//! Leaves out permissions, and every read of more than the newest pair of a key.
//!
//! Law: the answer is the one that [`super::range::RangeScan`] gives on the same state.
//!
//! Worked example: a is 1, and b is deleted. The reads of a, b, c and again a are answered with
//! a=1, nothing, nothing and a=1, from one pass over the index and one over the records.

use std::ops::ControlFlow;

use super::Pairs;
use crate::api::key_range::RangeEnd;
use crate::api::query::RangeAnswer;
use crate::api::request::Range;
use crate::store::{Fault, View};

/// Pairs of at least this size are left to [`super::range::RangeScan`], which counts the memory of
/// large answers.
const PAIR_BYTES_MAX: usize = 32 << 10;

/// Whether a read asks only for the pair of one key, at the newest revision.
pub fn is_newest(range: &Range) -> bool {
    range.revision <= 0 && is_point(range)
}

/// Whether a read asks only for the pair of one key.
pub(super) fn is_point(range: &Range) -> bool {
    range.keys.end == RangeEnd::Single
        && !range.keys_only
        && !range.count_only
        && !has_filters(range)
}

pub(super) fn has_filters(range: &Range) -> bool {
    [range.mod_min, range.mod_max, range.create_min, range.create_max] != [0; 4]
}

/// Calls `visit` with the index of each key and its answer, in any order. `visit` gets `None` if
/// the answer is large or needs the disk.
pub fn read(
    view: &dyn View,
    keys: &[&[u8]],
    visit: &mut dyn FnMut(usize, Option<RangeAnswer>),
) -> Result<(), Fault> {
    let (mut places, mut at) = (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
    let mut place = 0;
    view.rows(keys, &mut |row| {
        match row.filter(|row| !row.is_tombstone()) {
            Some(row) => {
                places.push(place);
                at.push(row.modified);
            }
            None => {
                visit(place, Some(RangeAnswer { kvs: Pairs::default(), more: false, count: 0 }))
            }
        }
        place += 1;
    });
    let mut next = 0;
    while next < at.len() {
        view.pairs_in_memory(&at[next..], &mut |pair| {
            let answer = (pair.len() < PAIR_BYTES_MAX).then(|| {
                let mut kvs = Pairs::default();
                kvs.push(pair);
                kvs.finish();
                RangeAnswer { kvs, more: false, count: 1 }
            });
            visit(places[next], answer);
            next += 1;
            ControlFlow::Continue(())
        })?;
        if let Some(on_disk) = places.get(next) {
            visit(*on_disk, None);
            next += 1;
        }
    }
    Ok(())
}
