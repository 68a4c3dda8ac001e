//! A short version of the fault test. `holdfast-jepsen faults` runs the long one.

use holdfast_jepsen::faults::{Options, Summary, run};

use crate::rig::{binary, scratch};

/// Plays one round, in which each fault happens at least once.
fn survive(name: &str, flags: &str) -> Summary {
    let scratch = scratch(name);
    let flags = format!("--rounds 1 {flags}");
    let mut options = Options::from_flags(flags.split(' ')).expect("the flags are valid");
    options.binary = Some(binary().to_owned());
    options.out = scratch.path().to_owned();
    let summary = run(&options, &mut |line| println!("{line}")).expect("the round begins");
    println!("{summary}");
    assert!(summary.failures().is_empty(), "{summary}");
    summary
}

/// `writes` is the least number of acknowledged writes.
fn survive_kills(members: usize, kills: u64, edges: usize, writes: usize) {
    let flags = format!(
        "--members {members} --kills {kills} --seed 1 --tls no --network proxy --placements plain \
         -- --heartbeat-interval=20 --election-timeout=200 --snapshot-count=300 --edge-threads={edges}"
    );
    let summary = survive(&format!("kills-{members}-{edges}"), &flags);
    assert!(summary.injected() as u64 > kills && summary.judged("ledger") >= writes, "{summary}");
}

#[test]
fn three_members_survive_faults_of_processes_and_of_the_network() {
    survive(
        "faults-network",
        "--members 3 --seconds 1 --seed 2 --tls yes --faults kill,pause,partition-minority,delay",
    );
}

#[test]
fn three_members_survive_faults_of_disks() {
    survive(
        "faults-disks",
        "--members 3 --seconds 1 --seed 4 --tls no --faults slow-disk,damaged-file,compaction",
    );
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn three_members_keep_what_they_acknowledged_through_kills() {
    survive_kills(3, holdfast_storage::test_aids::repetitions(10, 30), 0, 500);
}

#[test]
fn a_member_alone_keeps_what_it_acknowledged_through_kills() {
    survive_kills(1, 10, 0, 200);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn members_with_edges_on_other_threads_keep_what_they_acknowledged_through_kills() {
    survive_kills(3, 10, 2, 200);
}
