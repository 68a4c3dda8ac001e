//! Tests that the simulator finds planted bugs.
//!
//! Each bug must be caught by the checker that belongs to it.
//!
//! Only that checker is active, so that no other one can hide the bug from it.
//!
//! `MUTANTS.md` says how to run these tests, since this source does not contain the bugs. Each
//! search begins at a seed that has caught the bug before, to save time. `holdfast-sim mutants`
//! begins at seed 0.

use std::collections::BTreeSet;
use std::sync::Mutex;

use holdfast_core::support::mutant;
use holdfast_sim::config::SeedConfig;
use holdfast_sim::mutants::{MUTANTS, Mutant, SEEDS_MAX};
use holdfast_sim::world::{RunOptions, run_with};

const OTHER_TEST: &str = "a_mutant_that_changes_answers_changes_the_trace";

#[test]
fn each_mutant_is_caught_by_its_own_checker() {
    let wanted = std::env::var("SIM_MUTANT").ok();
    let number = |text: &str| {
        let known = MUTANTS.iter().map(|mutant| mutant.number);
        let number = known.into_iter().find(|number| number.to_string() == text);
        number.unwrap_or_else(|| panic!("{text} is no number of a planted bug, such as 3"))
    };
    let wanted: Option<Vec<u16>> = wanted.map(|text| text.split(',').map(number).collect());
    // Members with planted bugs may panic. The other test must not.
    std::panic::set_hook(Box::new(|panic| {
        if std::thread::current().name() == Some(OTHER_TEST) {
            eprintln!("{panic}");
        }
    }));
    let is_wanted = |number| wanted.as_ref().is_none_or(|wanted| wanted.contains(&number));
    let mutants = Mutex::new(MUTANTS.iter().filter(|mutant| is_wanted(mutant.number)));
    let survivors = Mutex::new(Vec::new());
    // Many bugs are caught at the same seed, which needs only one run without a bug.
    let run_without = Mutex::new(BTreeSet::new());
    let next = || mutants.lock().expect("nothing panics here").next();
    let hunt = || {
        while let Some(mutant) = next() {
            let (number, checker, what) = (mutant.number, mutant.checker, mutant.what);
            match mutant.hunt_near() {
                Some(report) => {
                    let seed = report.seed;
                    if run_without.lock().expect("nothing panics here").insert(seed) {
                        assert_eq!(Mutant::said_without(seed), None, "seed {seed} without any bug");
                    }
                    let seen = report.violation.map(|violation| violation.what).unwrap_or_default();
                    let short: String = seen.chars().take(100).collect();
                    eprintln!(
                        "M{number:<3} caught by {checker:<3} at seed {seed:<4} {what}: {short}"
                    );
                }
                None => {
                    eprintln!("M{number:<3} SURVIVED {checker:<3} {SEEDS_MAX} seeds: {what}");
                    survivors.lock().expect("nothing panics here").push(number);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(hunt);
        scope.spawn(hunt);
    });
    let survivors = survivors.into_inner().expect("nothing panics here");
    let _ = std::panic::take_hook();
    assert!(survivors.is_empty(), "mutants that no seed caught: {survivors:?}");
}

/// The result of a run depends only on its seed, and the trace covers all answers. So a bug that
/// changes only some answers gives another trace.
#[test]
fn a_mutant_that_changes_answers_changes_the_trace() {
    let trace = |seed, bug| {
        let options = RunOptions { seed, only: Some("R1"), ..RunOptions::default() };
        run_with(options, move || mutant::activate(bug)).trace
    };
    // One seed whose clients call the edges directly, and one over HTTP/2.
    for (seed, connections) in [(3, false), (1, true)] {
        assert_eq!(SeedConfig::draw(seed).transport.is_some(), connections);
        let whole = trace(seed, 0);
        assert_eq!(trace(seed, 0), whole, "seed {seed} runs in two ways");
        assert_ne!(trace(seed, 141), whole, "seed {seed} is told other hashes, and nobody sees it");
    }
}
