//! Tests that the simulator finds planted bugs.
//!
//! Each bug must be caught by the checker that belongs to it.
//!
//! Only that checker is active, so that no other one can hide the bug from it.
//!
//! `MUTANTS.md` says how to run these tests, since this source does not contain the bugs. Each
//! search begins at a seed that has caught the bug before, to save time. `holdfast-sim mutants`
//! begins at seed 0.

use holdfast_core::support::mutant;
use holdfast_sim::config::SeedConfig;
use holdfast_sim::simulator::Simulator;
use holdfast_sim::world::{RunOptions, run_with};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const OTHER_TEST: &str = "a_mutant_that_changes_answers_changes_the_trace";

#[test]
fn each_mutant_is_caught_by_its_own_checker() {
    // Silences the panics of members with planted bugs. Panics of the other test in this file are
    // still printed.
    std::panic::set_hook(Box::new(|panic| {
        if std::thread::current().name() == Some(OTHER_TEST) {
            eprintln!("{panic}");
        }
    }));
    let survivors = Simulator::EVENTS.survivors();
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
