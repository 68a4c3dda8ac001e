//! Planted bugs, each with the law whose checker must catch it.
//!
//! They show that the simulator finds bugs.
//!
//! `MUTANTS.md` says where each bug is, why its checker catches it, and how to get a source that
//! contains the bugs.
//!
//! Laws:
//!  1. A bug counts as caught only by its own checker. All other checkers are off, so that none can
//!     hide behind another.
//!  2. Each bug is caught within [`SEEDS_MAX`] seeds, and nine of ten within [`SEEDS_MOST`].
//!  3. Without the bug, no checker reports anything for the same seed.
//!
//! Worked example: the search for M38 starts at a seed at which K1 has caught it, and succeeds at
//! once.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_core::support::mutant;

use crate::config::VARIATION;
use crate::world::report::Report;
use crate::world::{RunOptions, run, run_with};

mod table;

pub use table::MUTANTS;

/// Every bug must be caught within this number of seeds.
pub const SEEDS_MAX: u64 = 5_000;

/// Nine of ten bugs must be caught within this number of seeds.
pub const SEEDS_MOST: u64 = 200;

/// One planted bug.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    /// The number in `MUTANTS.md`: 1 is M1.
    pub number: u16,
    /// The law whose checker must catch it.
    pub checker: &'static str,
    /// A seed that has caught the bug. A short search begins there, which saves time and does not
    /// affect the result.
    pub near: u64,
    /// A description.
    pub what: &'static str,
}

impl Mutant {
    /// Searches the first seed that catches the bug, among `most` seeds from `from` on. If `from`
    /// does not catch it, two threads search.
    pub fn hunt(&self, from: u64, most: u64) -> Option<Report> {
        self.search(most, |nth| from + nth)
    }

    /// Searches a seed that catches the bug, beginning with [`Mutant::near`]. A change of the product
    /// changes all runs, but the settings and faults of that seed still suit the bug. So two of three
    /// attempts only vary its delays.
    pub fn hunt_near(&self) -> Option<Report> {
        self.search(3 * SEEDS_MAX, |nth| match nth % 3 {
            2 => self.near % VARIATION + 1 + nth / 3,
            _ => self.near + nth * VARIATION,
        })
    }

    fn search(&self, most: u64, seed_of: impl Fn(u64) -> u64 + Sync) -> Option<Report> {
        if let Some(report) = self.caught_at(seed_of(0)) {
            return Some(report);
        }
        let next = AtomicU64::new(1);
        let caught: Mutex<Option<Report>> = Mutex::new(None);
        let look = || {
            loop {
                let nth = next.fetch_add(1, Ordering::Relaxed);
                let seed = seed_of(nth);
                if nth >= most || caught.lock().expect("nothing panics here").is_some() {
                    return;
                }
                if let Some(report) = self.caught_at(seed) {
                    let mut first = caught.lock().expect("nothing panics here");
                    if first.as_ref().is_none_or(|other| other.seed > seed) {
                        *first = Some(report);
                    }
                }
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(look);
            scope.spawn(look);
        });
        caught.into_inner().expect("nothing panics here")
    }

    fn caught_at(&self, seed: u64) -> Option<Report> {
        let options = RunOptions { seed, only: Some(self.checker), ..RunOptions::default() };
        let report = run_with(options, || mutant::activate(self.number));
        report.violation.is_some().then_some(report)
    }

    /// The failure of a seed without any bug, which must be `None` (law 3).
    pub fn said_without(seed: u64) -> Option<String> {
        run(RunOptions { seed, ..RunOptions::default() }).failure()
    }

    /// All other laws that the bug breaks at this seed, if the run continues after violations.
    pub fn noticed_by(&self, seed: u64) -> Vec<&'static str> {
        let options = RunOptions { seed, all: true, ..RunOptions::default() };
        let report = run_with(options, || mutant::activate(self.number));
        report.broken.into_keys().filter(|law| *law != self.checker).collect()
    }
}
