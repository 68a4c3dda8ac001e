//! Planted bugs, each with the law whose checker must catch it.
//!
//! They show that the simulator finds bugs.
//!
//! `MUTANTS.md` says where each bug is, why its checker catches it, and how to get a source that
//! contains the bugs.
//!
//! Laws:
//!  1. A bug counts as caught only by its own checker. All other checkers are off, so that they
//!     cannot mask a checker that misses its bug.
//!  2. Each bug is caught within [`SEEDS_MAX`] seeds, and nine of ten within [`SEEDS_MOST`].
//!  3. Without the bug, no checker reports anything for the same seed.
//!
//! Worked example: the search for M38 starts at a seed at which K1 has caught it, and succeeds at
//! once.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_core::support::mutant;

use crate::config::VARIATION;
use crate::simulator::Simulator;
use crate::world::RunOptions;
use crate::world::report::Report;

mod table;

pub(crate) use table::MUTANTS;

/// Every bug must be caught within this number of seeds.
pub(crate) const SEEDS_MAX: u64 = 5_000;

/// Nine of ten bugs must be caught within this number of seeds.
pub(crate) const SEEDS_MOST: u64 = 200;

#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    /// The number in `MUTANTS.md`: 1 is M1.
    pub number: u16,
    /// The law whose checker must catch it.
    pub checker: &'static str,
    /// A seed that has caught the bug. A short search begins there, which saves time and does not
    /// affect the result.
    pub near: u64,
    pub what: &'static str,
}

impl Simulator {
    /// The bugs that this simulator must catch.
    pub fn mutants(&self) -> &'static [Mutant] {
        if self.is_madsim { &table::OF_MADSIM } else { &MUTANTS }
    }

    /// Searches for this simulator's bugs, or for those in the variable `SIM_MUTANT`. Returns the
    /// numbers of the bugs that no seed catches.
    pub fn survivors(&self) -> Vec<u16> {
        let number = |text: &str| {
            let mut known = MUTANTS.iter().chain(&table::OF_MADSIM).map(|mutant| mutant.number);
            let number = known.find(|number| number.to_string() == text);
            number.unwrap_or_else(|| panic!("{text} is no number of a planted bug, such as 3"))
        };
        let wanted = std::env::var("SIM_MUTANT").ok();
        let wanted: Option<Vec<u16>> = wanted.map(|text| text.split(',').map(number).collect());
        let is_wanted = |number| wanted.as_ref().is_none_or(|wanted| wanted.contains(&number));
        let mutants = Mutex::new(self.mutants().iter().filter(|mutant| is_wanted(mutant.number)));
        let survivors = Mutex::new(Vec::new());
        // Many bugs are caught at the same seed. Each such seed is run without a bug only once.
        let run_without = Mutex::new(BTreeSet::new());
        let next = || mutants.lock().expect("nothing panics here").next();
        let hunt = || {
            while let Some(mutant @ Mutant { number, checker, what, .. }) = next() {
                let Some(Report { seed, violation, .. }) = mutant.hunt_near_in(self) else {
                    eprintln!("M{number:<3} SURVIVED {checker:<3} {SEEDS_MAX} seeds: {what}");
                    survivors.lock().expect("nothing panics here").push(*number);
                    continue;
                };
                if run_without.lock().expect("nothing panics here").insert(seed) {
                    let without = (self.run)(RunOptions { seed, ..RunOptions::default() }, &|| ());
                    assert_eq!(self.failure(&without), None, "seed {seed} without any bug");
                }
                let seen = violation.map(|violation| violation.what).unwrap_or_default();
                let short: String = seen.chars().take(100).collect();
                eprintln!("M{number:<3} caught by {checker:<3} at seed {seed:<4} {what}: {short}");
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(hunt);
            scope.spawn(hunt);
        });
        survivors.into_inner().expect("nothing panics here")
    }
}

impl Mutant {
    /// Finds the first seed that catches the bug, among `most` seeds starting at `from`. If `from`
    /// itself does not catch it, two threads search the rest.
    pub(crate) fn hunt_in(&self, world: &Simulator, from: u64, most: u64) -> Option<Report> {
        self.search(world, most, |nth| from + nth)
    }

    /// Finds a seed that catches the bug, starting at [`Mutant::near`]. Any change to Holdfast
    /// changes all runs, but that seed's settings and faults still suit the bug. So two in three
    /// attempts keep them, and vary only the delays.
    fn hunt_near_in(&self, world: &Simulator) -> Option<Report> {
        self.search(world, 3 * SEEDS_MAX, |nth| match nth % 3 {
            2 => self.near % VARIATION + 1 + nth / 3,
            _ => self.near + nth * VARIATION,
        })
    }

    fn search(
        &self,
        world: &Simulator,
        most: u64,
        seed_of: impl Fn(u64) -> u64 + Sync,
    ) -> Option<Report> {
        if let Some(report) = self.caught_at(world, seed_of(0)) {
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
                if let Some(report) = self.caught_at(world, seed) {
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

    fn caught_at(&self, world: &Simulator, seed: u64) -> Option<Report> {
        let options = RunOptions { seed, only: Some(self.checker), ..RunOptions::default() };
        let report = (world.run)(options, &|| mutant::activate(self.number));
        report.violation.as_ref().is_some_and(|it| it.checker == self.checker).then_some(report)
    }

    /// All other laws that the bug breaks at this seed, if the run continues after violations.
    pub(crate) fn noticed_in(&self, world: &Simulator, seed: u64) -> Vec<&'static str> {
        let options = RunOptions { seed, all: true, ..RunOptions::default() };
        let report = (world.run)(options, &|| mutant::activate(self.number));
        report.broken.into_keys().filter(|law| *law != self.checker).collect()
    }
}
