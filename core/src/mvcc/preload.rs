//! Loads pairs from the disk into the store's cache, so that watchers need not wait for them.
//!
//! Watchers are served on a thread that must not wait for the disk. A [`Preload`] runs on another
//! one. Leaves out faults: a watcher that needs the pair reports them.
//!
//! Events for watchers that want previous values are delayed until these values are loaded.
//!
//! Worked example: the events of r8 and r9 have replaced r2.0 and r5.0, which are on the disk. The
//! first step asks the disk for both, and the second one reads them.

use std::ops::ControlFlow;

use super::Budget;
use crate::id::{RevSub, Revision};
use crate::store::View;

#[derive(Debug)]
pub struct Preload {
    from: Revision,
    changes: Vec<RevSub>,
    /// How many of `changes` were read. `None` until they were requested from the disk.
    done: Option<usize>,
}

impl Preload {
    /// Prepares to load the pairs of `changes`, which the events from revision `from` on need.
    pub(crate) fn new(from: Revision, changes: Vec<RevSub>) -> Preload {
        Preload { from, changes, done: None }
    }

    /// The first revision whose events wait for these pairs.
    pub fn from(&self) -> Revision {
        self.from
    }

    /// Continues until the budget is spent. Returns true when nothing is left to do.
    pub fn step(&mut self, view: &dyn View, budget: &mut Budget) -> bool {
        let Some(done) = &mut self.done else {
            self.changes.sort_unstable();
            self.done = Some(0);
            return !view.prefetch(&self.changes);
        };
        let read = view.pairs(&self.changes[*done..], &mut |pair| {
            *done += 1;
            budget.spend(1, pair.len());
            if budget.is_spent() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        read.is_err() || *done == self.changes.len()
    }
}
