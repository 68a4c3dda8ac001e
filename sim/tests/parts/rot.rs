//! Tests that members find corrupt data whose checksums are right.
//!
//! One of three members has a wrong value. Each kind of check must find it, and name only that
//! member.

use std::time::Duration;

use holdfast_core::api::response::{Alarm, AlarmKind};
use holdfast_member::edge::HashChecks;
use holdfast_sim::world::rot::{compared, compared_at_start};

/// Each member is corrupted in two seeds. In the second of these, it then becomes the leader.
const SEEDS: std::ops::Range<u64> = 0..6;

const EVERY: Duration = Duration::from_secs(2);

/// Time for several hash checks, because one may fail during an election or a member's start.
const PATIENCE: Duration = Duration::from_secs(10);

fn names_the_rotten(checks: HashChecks) {
    let mut led = 0;
    for seed in SEEDS {
        let found = compared(seed, checks, seed >= 3, PATIENCE);
        let expected = Alarm { member: found.rotten, kind: AlarmKind::Corrupt };
        assert!(found.alarms.iter().eq([&expected]), "seed {seed}: {found:?}");
        println!("seed {seed}: {expected} after {:?}, led: {}", found.after, found.led);
        led += u32::from(found.led);
    }
    assert!(led > 0, "no leader names itself");
}

#[test]
fn the_periodic_hash_check_names_the_member_with_corrupt_data() {
    names_the_rotten(HashChecks { every: Some(EVERY), compactions_every: None });
}

#[test]
fn the_hash_check_of_compactions_names_the_member_with_corrupt_data() {
    names_the_rotten(HashChecks { every: None, compactions_every: Some(EVERY) });
}

#[test]
fn a_member_with_corrupt_data_fails_the_hash_check_at_its_start() {
    for seed in SEEDS {
        let [before, after] = compared_at_start(seed);
        assert_eq!(before, Ok(()), "seed {seed}: nothing is wrong yet");
        let why = after.expect_err("its data are not those of its peers");
        assert!(why.contains("inconsistency"), "seed {seed}: {why}");
    }
}
