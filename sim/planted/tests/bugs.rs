//! Tests that the planted bugs are found. It builds a copy of the workspace with the bugs.

use holdfast_planted::{Output, run_tests};

#[test]
fn every_planted_bug_is_found() {
    assert_eq!(run_tests(None, Output::OfFailures), Ok(()));
}
