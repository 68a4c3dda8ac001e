//! Limits how much is read before other work gets a turn.
//!
//! A reader gets a budget from its caller, spends it, and may lend a part of it to other readers. Every
//! reader can stop when its budget is spent, and continue later. Leaves out when a reader continues.
//!
//! Laws:
//!  1. A reader checks its budget after a piece of work, not before. So each call makes progress.
//!  2. Overspending is counted, too: the lender learns what was really spent.
//!  3. A reader whose budget allows no waiting pauses before a value that is on the disk, even without
//!     progress (an exception to law 1). Its caller must continue it on a thread that may wait.
//!
//! Worked example: 4 of 10 keys and 100 of 1,024 bytes are lent. A value of 900 bytes is read. The
//! borrower has -800 bytes left and stops. The lender has 9 keys and 124 bytes left.

use crate::id::RevSub;
use crate::store::View;

/// Keys and bytes that may still be read. Each examined row and each read value counts as a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    keys: i64,
    bytes: i64,
    may_wait: bool,
    is_paused: bool,
}

impl Budget {
    pub fn unbounded() -> Budget {
        Budget::new(usize::MAX, usize::MAX)
    }

    pub fn new(keys: usize, bytes: usize) -> Budget {
        let bounded = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        Budget { keys: bounded(keys), bytes: bounded(bytes), may_wait: true, is_paused: false }
    }

    /// The same budget for a thread that must not wait for the disk (law 3).
    pub fn without_waiting(self) -> Budget {
        Budget { may_wait: false, ..self }
    }

    pub fn may_wait(&self) -> bool {
        self.may_wait
    }

    /// Stops the reader as if the budget were spent. `lend` still gets the unspent part back.
    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Whether the reader may read the change at `at` now. Pauses it otherwise.
    pub fn reaches(&mut self, view: &dyn View, at: RevSub) -> bool {
        let reaches = self.may_wait || view.is_in_memory(at);
        self.is_paused |= !reaches;
        reaches
    }

    /// Pauses the reader if it must not block and the first of these changes is on disk, and prefetches
    /// all of them. Returns whether it has paused. It does not pause if the view cannot prefetch.
    pub(crate) fn awaits(&mut self, view: &dyn View, at: &[RevSub]) -> bool {
        let is_on_disk = |first: &RevSub| !view.is_in_memory(*first);
        let awaits = !self.may_wait && at.first().is_some_and(is_on_disk) && view.prefetch(at);
        self.is_paused |= awaits;
        awaits
    }

    pub fn is_spent(&self) -> bool {
        self.keys <= 0 || self.bytes <= 0 || self.is_paused
    }

    pub fn spend(&mut self, keys: usize, bytes: usize) {
        let spent = Budget::new(keys, bytes);
        self.keys = self.keys.saturating_sub(spent.keys);
        self.bytes = self.bytes.saturating_sub(spent.bytes);
    }

    /// Keys that are left; at least one, since each call makes progress (law 1).
    pub fn keys(&self) -> usize {
        usize::try_from(self.keys).unwrap_or(0).max(1)
    }

    /// Bytes that are left; at least one, since each call makes progress (law 1).
    pub fn bytes(&self) -> usize {
        usize::try_from(self.bytes).unwrap_or(0).max(1)
    }

    /// The budget divided by `by`; at least one key and one byte.
    pub fn divided(&self, by: usize) -> Budget {
        Budget::new((self.keys() / by).max(1), (self.bytes() / by).max(1))
    }

    /// The sum of both budgets. An overspent budget counts as negative.
    pub fn plus(&self, more: Budget) -> Budget {
        Budget {
            keys: self.keys.saturating_add(more.keys),
            bytes: self.bytes.saturating_add(more.bytes),
            ..*self
        }
    }

    /// Runs `work` with at most `share` of this budget, and subtracts what it really spends (law 2).
    pub fn lend<T>(&mut self, share: Budget, work: impl FnOnce(&mut Budget) -> T) -> T {
        let lent =
            Budget { keys: self.keys.min(share.keys), bytes: self.bytes.min(share.bytes), ..share };
        let mut rest = lent;
        let result = work(&mut rest);
        self.keys = self.keys.saturating_sub(lent.keys.saturating_sub(rest.keys));
        self.bytes = self.bytes.saturating_sub(lent.bytes.saturating_sub(rest.bytes));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lender_is_charged_what_the_borrower_really_spent() {
        let mut budget = Budget::new(10, 1024);
        budget.lend(Budget::new(4, 100), |share| {
            assert_eq!((share.keys(), share.bytes()), (4, 100));
            share.spend(1, 900);
            assert!(share.is_spent() && share.bytes() == 1);
        });
        assert_eq!(budget, Budget::new(9, 124));
        budget.lend(Budget::unbounded(), |share| share.spend(2, 200));
        assert!(budget.is_spent() && budget != Budget::new(7, 0));
        assert!(budget.plus(Budget::new(0, 76)).is_spent());
        assert_eq!(budget.plus(Budget::new(0, 77)), Budget::new(7, 1));
        assert_eq!(Budget::new(1, 7).divided(4), Budget::new(1, 1));
    }
}
