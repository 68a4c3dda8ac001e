//! Reads the pairs of the keys that a range has found, a batch of them at a time.
//!
//! Values are stored by revision. So pairs that are not in memory are read in that order,
//! neighbours together, and buffered until they are copied into the answer. Up to a thousand of
//! them are prefetched at once, and other reads get a turn while the disk works. Leaves out which
//! keys are found, and the answer.
//!
//! Laws:
//!  1. `kept` is at least the memory of the pairs that were read and not taken yet.
//!  2. Blocks that contain kept pairs are shared, up to [`SHARED_BYTES`]. Pairs of further blocks
//!     are copied.
//!
//! Worked example: the pairs of a (r7) and c (r3) are on disk, that of b is in memory. c is read
//! first, then a. Both are in one block of 16 KiB. So `kept` is 16 KiB until both are taken, and b
//! is never kept.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::range::{Found, TOGETHER};
use super::{Budget, read_within};
use crate::id::RevSub;
use crate::store::{Fault, Pair, View};
use crate::support::arena::Arena;

/// Converts a pair into the bytes to keep. It returns `None` to keep the pair unchanged.
pub(super) type Make<'a> = dyn Fn(RevSub, &[u8]) -> Result<Option<Bytes>, Fault> + 'a;

#[derive(Debug, Default)]
pub(super) struct Fetch {
    /// The indexes of the keys to read, sorted by revision, and how many of them were read.
    turns: Vec<usize>,
    done: usize,
    /// How many of `turns` were prefetched.
    asked: usize,
    /// How many pairs were read before [`Fetch::begin`].
    earlier: usize,
    /// Changes whose pairs are read together. The memory is reused.
    together: Vec<RevSub>,
    arena: Arena,
    /// The address of the last block whose buffer a pair shares, and the total bytes of such blocks.
    owner: usize,
    shared: usize,
    kept: usize,
    /// Bytes of the pairs that were read since [`Fetch::begin`].
    read: usize,
}

impl Fetch {
    /// Moves on to another batch, whose pairs in memory already take `kept` bytes.
    pub(crate) fn turn_to(&mut self, kept: usize) {
        self.kept = kept;
    }

    /// Begins to read the found keys in `batch` for which `wanted` is true.
    pub(super) fn begin(
        &mut self,
        found: &[Found],
        batch: Range<usize>,
        mut wanted: impl FnMut(&Found) -> bool,
    ) {
        self.turns.clear();
        self.turns.extend(batch.filter(|place| wanted(&found[*place])));
        self.turns.sort_unstable_by_key(|place| found[*place].at);
        self.earlier += self.done;
        (self.done, self.asked, self.owner, self.shared, self.read) = (0, 0, 0, 0, 0);
    }

    pub(super) fn is_done(&self) -> bool {
        self.done == self.turns.len()
    }

    /// Bytes of the pairs that were read since [`Fetch::begin`].
    pub(crate) fn has_read(&self) -> usize {
        self.read
    }

    /// The mean length of the pairs that were read since `begin`.
    pub(crate) fn mean_len(&self) -> usize {
        self.read / self.done.max(1)
    }

    pub(super) fn kept(&self) -> usize {
        self.kept
    }

    /// Continues until all wanted keys of the batch were read, or the budget is spent.
    pub(super) fn read(
        &mut self,
        view: &dyn View,
        found: &mut [Found],
        make: &Make<'_>,
        budget: &mut Budget,
    ) -> Result<(), Fault> {
        if budget.may_wait() && self.done >= self.asked && self.prefetch(view, found) {
            budget.pause();
            return Ok(());
        }
        let mut together = std::mem::take(&mut self.together);
        let end = if budget.may_wait() { self.asked } else { self.turns.len() };
        let batch = self.turns[self.done..end].iter().take(budget.keys().min(TOGETHER));
        together.clear();
        together.extend(batch.map(|place| found[*place].at));
        let mut fault = None;
        let mut take = |pair: Pair<'_>, budget: &mut Budget| {
            let place = self.turns[self.done];
            budget.spend(1, pair.len());
            match make(found[place].at, &pair) {
                Ok(made) => found[place].kv = Some(self.keep(pair, made)),
                Err(cause) => {
                    fault = Some(cause);
                    return ControlFlow::Break(());
                }
            }
            self.done += 1;
            self.read += found[place].kv.as_ref().map_or(0, Bytes::len);
            if budget.is_spent() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        match budget.may_wait() {
            true => view.listed_pairs(&together, &mut |pair| take(pair, budget))?,
            false => read_within(view, &together, budget, &mut take)?,
        }
        self.together = together;
        fault.map_or(Ok(()), Err)
    }

    /// Prefetches the next pairs. Returns whether the disk has to read any.
    fn prefetch(&mut self, view: &dyn View, found: &[Found]) -> bool {
        let count = (2 * (self.earlier + self.done)).clamp(PREFETCHED_PAIRS_MIN, PREFETCHED_PAIRS);
        let next = self.turns[self.done..].iter().take(count);
        self.together.clear();
        self.together.extend(next.map(|place| found[*place].at));
        self.asked = self.done + self.together.len();
        view.prefetch(&self.together)
    }

    /// Takes the pair of a key for the answer; `None` if it was not read.
    pub(super) fn take(&mut self, found: &mut Found) -> Option<Bytes> {
        let pair = found.kv.take()?;
        self.kept = self.kept.checked_sub(pair.len()).expect("law 1");
        Some(pair)
    }

    /// Returns the byte count of the kept pairs, and resets it. The caller accounts for them from now on.
    pub(crate) fn let_go(&mut self) -> usize {
        std::mem::take(&mut self.kept)
    }

    fn keep(&mut self, pair: Pair<'_>, made: Option<Bytes>) -> Bytes {
        if let Some(made) = made {
            self.kept += made.len();
            return made;
        }
        let (owner, bytes) = (pair.owner().as_ptr() as usize, pair.owner().len());
        if owner != self.owner {
            let more = if pair.len() < bytes / 2 { bytes } else { 0 };
            if more > 0 && self.shared + more > SHARED_BYTES {
                self.kept += pair.len();
                return self.arena.copy(&pair);
            }
            (self.owner, self.shared) = (owner, self.shared + more);
            self.kept += bytes;
        }
        pair.share()
    }
}

/// The maximum number of pairs that are prefetched at once: two pages of a list in Kubernetes.
const PREFETCHED_PAIRS: usize = 1024;

/// The pairs in the first prefetch. If it were larger, many lists that start together would fill
/// the disk's queue with reads that they need only much later.
const PREFETCHED_PAIRS_MIN: usize = 16;

/// The maximum bytes of blocks that pairs may keep in memory by sharing their buffers.
const SHARED_BYTES: usize = 4 << 20;
