//! Tests that every run loses an unsynced write, whatever its other faults do.

use holdfast_sim::config::SeedConfig;
use holdfast_sim::faults::schedule::{FaultKind, Mask, schedule};
use holdfast_sim::world::{RunOptions, run};

#[test]
fn a_run_without_other_faults_loses_a_write_and_recovers() {
    for seed in 0..holdfast_storage::test_aids::repetitions(1, 6) {
        let faults = schedule(&SeedConfig::draw(seed)).into_iter();
        let others = faults.filter(|fault| fault.kind != FaultKind::FinalPowerCut);
        let mask = Mask(others.map(|fault| fault.ordinal).collect());
        let report = run(RunOptions { seed, mask, ..RunOptions::default() });
        assert_eq!(report.violation, None, "seed {seed}");
        assert_eq!(report.shortfall(), None, "seed {seed}");
        assert!(report.counts.crashes_dirty > 0, "seed {seed}");
    }
}
