//! The budget of an edge's reads in one turn, divided between new reads, reads under way and
//! watches.
//!
//! The first edge shares the driver's thread, so the sum of all its reading between two turns is
//! bounded. Half of the budget is for new reads, a quarter for reads under way, and a quarter for
//! watches. Each group may also use what the previous group has left.
//!
//! Law: each of the three can read at least one key in every turn, so none starves the others.
//!
//! Worked example, 2048 keys: 300 point reads take 600 of their 1024. The reads under way may then
//! take 424 + 512, and watches the rest of that and 512 more.

use holdfast_core::mvcc::Budget;

/// The shares of one turn's budget.
#[derive(Clone, Debug)]
pub(super) struct Slice {
    whole: Budget,
    /// For new reads and, after [`Slice::begin_continued_reads`], for those under way.
    reads: Budget,
    /// For watches, until the next turn.
    watches: Budget,
}

impl Slice {
    pub(super) fn new(whole: Budget) -> Slice {
        Slice { reads: whole.divided(2), watches: whole.divided(4), whole }
    }

    pub(super) fn reads(&mut self) -> &mut Budget {
        &mut self.reads
    }

    pub(super) fn watches(&mut self) -> &mut Budget {
        &mut self.watches
    }

    /// The most that one piece of a read may spend.
    pub(super) fn step(&self) -> Budget {
        self.whole.divided(16)
    }

    pub(super) fn begin_continued_reads(&mut self) {
        self.reads = Slice::with_rest(self.reads, self.whole.divided(4));
    }

    /// Allots the budget of the watches, and that of the next turn's new reads.
    pub(super) fn end_reads(&mut self) {
        self.watches = Slice::with_rest(self.reads, self.whole.divided(4));
        self.reads = self.whole.divided(2);
    }

    /// Adds the unused rest of the previous share to `share`. An overspent share is not deducted,
    /// so that each group can still read a key.
    fn with_rest(rest: Budget, share: Budget) -> Budget {
        if rest.is_spent() { share } else { share.plus(rest) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_budget_is_passed_on_and_no_share_is_empty() {
        let mut slice = Slice::new(Budget::new(2048, 8192));
        slice.reads().spend(600, 0);
        slice.begin_continued_reads();
        assert_eq!(slice.reads, Budget::new(424 + 512, 4096 + 2048));
        slice.reads().spend(400, 9000);
        slice.end_reads();
        assert_eq!(slice.watches, Budget::new(512, 2048), "the bytes were spent");
        assert_eq!(slice.reads, Budget::new(1024, 4096));
        let mut least = Slice::new(Budget::new(1, 1));
        assert!(!least.reads().is_spent() && !least.watches().is_spent());
        least.reads().spend(9, 9);
        least.begin_continued_reads();
        assert!(!least.reads().is_spent());
    }
}
