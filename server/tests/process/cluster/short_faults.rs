//! A short version of the fault test. `holdfast-jepsen faults` runs the long one.

use holdfast_jepsen::faults::{Options, run};

use crate::rig::{binary, scratch};

/// Plays one round with all workloads, in which each fault happens at least once.
fn survive(name: &str, flags: &str) {
    let scratch = scratch(name);
    let flags = format!("--members 3 --rounds 1 --seconds 1 {flags}");
    let mut options = Options::from_flags(flags.split(' ')).expect("the flags are valid");
    options.binary = Some(binary().to_owned());
    options.out = scratch.path().to_owned();
    let summary = run(&options, &mut |line| println!("{line}")).expect("the round begins");
    println!("{summary}");
    assert!(summary.failures().is_empty(), "{summary}");
}

#[test]
fn three_members_survive_faults_of_processes_and_of_the_network() {
    survive("faults-network", "--seed 2 --tls yes --faults kill,pause,partition-minority,delay");
}

#[test]
fn three_members_survive_faults_of_disks() {
    survive("faults-disks", "--seed 4 --tls no --faults slow-disk,damaged-file,compaction");
}
