//! Measures a range whose answer is too long to be built as a whole, and reads its pieces.
//!
//! Laws:
//!  1. A scan stops keeping pairs once they exceed the memory left for whole answers, if its memory
//!     reservation allows that. It then only counts them, and its answer has an
//!     [`Unread`](crate::api::unread::Unread) in their place.
//!  2. A range in key order needs no memory between its pieces. Any other order keeps the position of
//!     each pair.
//!  3. A sorted range with `keys_only` is always built as a whole, because its pairs are in no record.
//!
//! Worked example: a list has 60,000 pairs of 10 KB. Its estimate exceeds 4 MiB, so the scan adds up
//! their lengths from the index. Each piece then is a scan of the next 200 keys.

use super::{Found, RangeScan, estimate};
use crate::api::request::{Range, SortTarget};
use crate::api::unread::Content;
use crate::id::RevSub;
use crate::mvcc::Budget;
use crate::store::View;

const PAIRS_FIELD: u8 = 2;

/// Counting this many pairs from their rows costs about as much as reading one.
const COUNTED_PER_KEY: usize = 8;

impl RangeScan {
    /// A scan for the next piece of a measured range. It stops early once it has `bytes_max` bytes.
    pub(crate) fn piece(view: &dyn View, range: &Range, below: RevSub, bytes_max: usize) -> Self {
        RangeScan { bytes_max, ..RangeScan::within(view, range, below).without_count() }
    }

    /// Tells the memory reservation the expected size. If the answer is too long, switches to
    /// counting the pairs instead of keeping them (law 1). `used` is the answer's current memory.
    pub(super) fn plan_memory(&mut self, view: &dyn View, used: usize) {
        let in_order = self.in_order();
        let Some(hold) = &mut self.hold else { return };
        let may_count = in_order || !self.range.keys_only;
        let whole = if may_count { hold.whole_bytes_left() } else { usize::MAX };
        let mut is_long = self.pairs.encoded_len() > whole;
        hold.expect(used, || {
            let bytes = estimate::answer_bytes(view, &self.range);
            if bytes <= whole || self.range.target == SortTarget::Value {
                return bytes;
            }
            is_long |= in_order;
            let sorted = if in_order { 0 } else { view.count(&self.range.keys) as usize };
            sorted.saturating_mul(2 * size_of::<Found>())
        });
        if is_long && !self.pairs.is_counting() {
            self.pairs.count_only();
            self.lists = None;
            self.known.clear();
            self.found.iter_mut().for_each(|found| found.known = false);
        }
    }

    /// Counts the pairs from index `next` on, as long as the key index has their lengths. Returns
    /// the index of the next pair that must be read, and the end of the run of such pairs.
    pub(super) fn count_indexed(
        &mut self,
        next: usize,
        end: usize,
        budget: &mut Budget,
    ) -> (usize, usize) {
        let batch = &self.found[next..end];
        let counted = batch.iter().take_while(|found| found.has_indexed_len()).count();
        batch[..counted].iter().for_each(|found| self.pairs.count(found.len as usize));
        budget.spend(counted / COUNTED_PER_KEY, 0);
        let unknown = batch[counted..].iter().take_while(|found| !found.has_indexed_len()).count();
        (next + counted, next + counted + unknown)
    }

    /// Records where to read the pairs later, if a complete scan has only counted them (law 2).
    pub(super) fn describe_counted(&mut self) {
        if !self.pairs.is_counting() {
            return;
        }
        let (range, below, count) = (self.range.clone(), self.below, self.pairs.len());
        self.pairs.leave_unread(if self.in_order() {
            Content::Keys { range, below, count }
        } else {
            let all = self.found.iter().map(|found| found.at).collect();
            Content::changes(all, PAIRS_FIELD, Some(below))
        });
    }
}

impl Found {
    /// Whether `len` is exact, and the pair was not read.
    pub(super) fn has_indexed_len(&self) -> bool {
        self.kv.is_none() && self.version > 0
    }
}
