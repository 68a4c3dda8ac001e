//! Tests that the madsim world finds the planted bugs in the code that only it runs.
//!
//! `sim/MUTANTS.md` says how to run this test, since this source does not contain the bugs.

#[test]
fn each_mutant_is_caught_by_its_own_checker() {
    let survivors = holdfast_madsim::MADSIM.survivors();
    assert!(survivors.is_empty(), "mutants that no seed caught: {survivors:?}");
}
