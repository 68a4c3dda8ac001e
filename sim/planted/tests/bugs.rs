//! Tests that the planted bugs are found. It builds a copy of the workspace with the bugs.

use holdfast_planted::{Output, check_patches, run_tests};

#[test]
fn every_patch_fits_the_source() {
    assert_eq!(check_patches(), Ok(()));
}

#[test]
#[ignore = "it builds the workspace again; .ci/run has a step for it"]
fn every_planted_bug_is_found() {
    assert_eq!(run_tests(None, Output::OfFailures), Ok(()));
}
