//! The program `holdfast-planted`: runs the tests with planted bugs, or the simulator, and saves
//! changed bugs. `sim/MUTANTS.md` shows how to use it.

use std::process::ExitCode;

use holdfast_planted::{Output, run_fault_test, run_simulator, run_tests, save};

const USAGE: &str = "usage:
  test [NUMBERS]   runs the tests that must find the bugs, or only these, such as 3,21
  sim WORDS...     runs the simulator with the bugs: sim replay 8 --mutant 3
  faults           shows that each checker of holdfast-jepsen finds a bug in real processes
  save             writes the changes that were made in target/planted to sim/planted/bugs";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let done = match words.first().map(String::as_str) {
        Some("test") if words.len() <= 2 => {
            run_tests(words.get(1).map(String::as_str), Output::Shown)
        }
        Some("sim") => run_simulator(&words[1..]),
        Some("faults") if words.len() == 1 => run_fault_test(),
        Some("save") if words.len() == 1 => save(),
        _ => Err(USAGE.to_owned()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
