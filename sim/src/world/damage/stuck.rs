//! Scripts for repairs that could wait for ever, although the cluster has all it needs.
//!
//! Worked example: m0 and m1 are the voters. m1 loses its log while the addition of a learner is not
//! committed. m1 gets the entries from m0, and then the two elect a leader.

use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, KeyRange, Op, Txn, TxnOp,
};
use holdfast_core::api::status::Role;
use holdfast_core::support::rng::Rng;

use super::{MEMBERS, SCRUB_INTERVAL};
use crate::config::member_id;
use crate::hardware::disk::Overwrites;
use crate::hardware::disk::damage::Damage;
use crate::world::scenario::{PATIENCE, Scenario, bare, put, put_of, quiet};

const SECOND: Duration = Duration::from_secs(1);

impl Scenario {
    /// Damages each of the member's files whose name ends with `end`.
    pub(super) fn damage_all(&self, member: usize, end: &str, damage: Damage) {
        let disk = &self.world.cluster[member].disk;
        let files = disk.files().into_iter().filter(|(file, _)| file.name().ends_with(end));
        assert!(files.map(|(file, _)| disk.damage(&file, 50, damage)).count() > 0, "no {end}");
    }
}

#[test]
fn two_voters_go_on_if_one_loses_its_log_during_a_change_of_the_members() {
    let mut scenario = Scenario::founded(bare(6, 2, 1));
    scenario.run_for(SECOND * 6);
    let leader = usize::from(scenario.status(1).role == Role::Leader);
    let (member, peer_urls) = (1 - leader, vec!["http://m2:2380".to_owned()]);
    let cuts = scenario.cut_off(member);
    let add = MemberChange::Add { id: member_id(2), peer_urls, is_learner: true, learners_max: 1 };
    scenario.propose(leader, Op::Member(add));
    scenario.run_for(SECOND / 10);
    scenario.crash(member, false, SECOND * 5);
    scenario.damage_all(member, ".seg", Damage::Deleted);
    scenario.world.cluster.undo_cuts(&cuts);

    scenario.run_for(SECOND * 6);
    scenario.write(leader, "after").expect("one of them leads");
    assert_eq!(scenario.world.cx.model().members().len(), 3, "the change was in the log");
    scenario.laws_hold().expect("no law is broken");
}

/// If it counted, only one of the two remaining voters might have a committed command. The loss of
/// that voter's log would then lose the command unnoticed.
#[test]
fn a_member_that_is_being_removed_does_not_count_in_the_quorum_of_later_commands() {
    let (mut scenario, leader) = Scenario::led_with(quiet(11, MEMBERS, 0));
    scenario.run_for(SECOND * 6);
    let (stays, leaves) = ((leader + 1) % MEMBERS, (leader + 2) % MEMBERS);
    let next = scenario.world.cx.log().last().expect("there is a leader").at.index.next();
    let propose = |scenario: &mut Scenario, op| {
        scenario.propose(leader, op);
        scenario.run_for(Duration::from_micros(50));
    };
    propose(&mut scenario, Op::Member(MemberChange::Remove { id: member_id(leaves) }));
    let is_in_log = (0..100).any(|_| {
        scenario.run_for(Duration::from_micros(10));
        scenario.driver(leader).expect("it runs").node().log_entry(next).is_some()
    });
    assert!(is_in_log, "the change is in the log");
    let cuts = scenario.cut_off(stays);
    propose(&mut scenario, put("behind"));

    scenario.run_for(SECOND / 2);
    assert_eq!(scenario.world.cx.model().members().len(), 2);
    assert!(!scenario.has(leader, "behind"));
    scenario.world.cluster.undo_cuts(&cuts);
    scenario.wait(PATIENCE, "the command", |it| it.has(stays, "behind")).expect("it has waited");
    scenario.laws_hold().expect("no law is broken");
}

#[test]
fn a_forced_member_does_not_wait_for_the_peers_that_it_has_removed() {
    let mut config = bare(7, MEMBERS, 0);
    (config.limits.checkpoint_entries, config.limits.checkpoint_bytes) = (1 << 20, 1 << 30);
    let mut scenario = Scenario::founded(config);
    (1..MEMBERS).for_each(|member| scenario.crash(member, true, PATIENCE * 9));
    scenario.force(0).expect("it goes on alone");
    scenario.run_for(SECOND * 2);

    scenario.crash(0, false, SECOND / 10);
    scenario.damage_all(0, ".pages", Damage::Deleted);
    scenario.run_for(SECOND);
    assert!(scenario.world.cluster[0].process.is_none(), "a refused start names the way out");
}

/// Both cases add a learner and remove it at once. So no checkpoint shows that the member is alone again.
#[test]
fn a_member_that_is_alone_again_waits_for_no_peer() {
    let waits = |is_forced: bool| {
        let mut config = bare(7, 1, 1);
        (config.limits.checkpoint_entries, config.limits.checkpoint_bytes) = (1 << 20, 1 << 30);
        (config.limits.apply_slice_keys, config.limits.apply_slice_bytes) = (4096, 1 << 20);
        config.limits.ageing_period = PATIENCE;
        let mut scenario = Scenario::founded(config);
        if is_forced {
            scenario.force(0).expect("it goes on alone");
        } else {
            let (id, peer_urls) = (member_id(1), vec!["http://m1:2380".to_owned()]);
            let add = MemberChange::Add { id, peer_urls, is_learner: true, learners_max: 1 };
            for op in [add, MemberChange::Remove { id }].map(Op::Member) {
                scenario.propose(0, op);
            }
        }
        scenario.run_for(SECOND * 2);
        assert_eq!(scenario.world.cx.model().members().len(), 1);
        for key in ["damaged entry", "after"] {
            scenario.write(0, key).expect("is written");
        }
        scenario.run_for(SECOND * 2);

        scenario.crash(0, false, SECOND / 10);
        scenario.damage_entry(0, "damaged entry");
        scenario.run_for(SECOND);
        scenario.world.cluster[0].process.is_some()
    };
    assert_eq!([true, false].map(waits), [false; 2], "only a refused start asks the archive");
}

#[test]
fn a_damaged_leader_tries_another_successor_if_the_first_one_refuses() {
    let mut config = bare(8, MEMBERS, 0);
    (config.limits.scrub_interval, config.limits.checkpoint_entries) = (Some(SCRUB_INTERVAL), 50);
    let (mut scenario, leader) = Scenario::led_with(config);
    scenario.write_some(200, &mut Rng::new(8)).expect("no law is broken");
    let followers: Vec<usize> = (0..MEMBERS).filter(|member| *member != leader).collect();
    (0..MEMBERS).for_each(|one| scenario.world.cluster[one].withholds_repairs = true);
    // Of two equal followers, a leader prefers the higher id.
    scenario.crash(followers[1], false, SECOND / 10);
    scenario.damage_all(followers[1], ".pages", Damage::Deleted);
    scenario.run_for(SECOND * 2);

    scenario.damage_all(leader, ".values", Damage::Bit);
    let has_taken_over = |scenario: &Scenario| scenario.status(followers[0]).role == Role::Leader;
    scenario.wait(PATIENCE, "the healthy follower to lead", has_taken_over).expect("it leads");
}

/// Each attempt compares the undamaged keys again, which takes several turns.
#[test]
fn a_long_compare_that_needs_a_reclaimed_value_falls_back_to_a_snapshot() {
    let mut config = bare(12, MEMBERS, 0);
    (config.limits.apply_slice_keys, config.limits.checkpoint_entries) = (1, 20);
    (config.limits.catchup_entries, config.limits.garbage_bytes) = (10_000, 1);
    let (mut scenario, leader) = Scenario::led_with(config);
    let member = (leader + 1) % MEMBERS;
    let propose = |scenario: &mut Scenario, op| {
        scenario.propose(leader, op);
        scenario.run_for(SECOND / 20);
    };
    propose(&mut scenario, put("k/old"));
    (0..60).for_each(|_| propose(&mut scenario, put("filler")));
    scenario.crash(member, false, SECOND * 30);
    scenario.damage_all(member, ".values", Damage::Bit);

    (0..5).for_each(|nth| propose(&mut scenario, put(&format!("k/{nth}"))));
    let keys = KeyRange::from_wire("k/".into(), "k0".into());
    let (result, target) = (CompareResult::NotEqual, CompareTarget::Value("other".into()));
    let compares = vec![Compare { keys, result, target }];
    let success = vec![TxnOp::Put(put_of("compared", "v"))];
    propose(&mut scenario, Op::Txn(Txn { compares, success, failure: Vec::new() }));
    propose(&mut scenario, put("k/old"));
    let revision = scenario.world.cx.model().revision();
    propose(&mut scenario, Op::Compact { revision });
    (0..200).for_each(|_| propose(&mut scenario, put("filler")));

    scenario.run_for(SECOND * 20);
    scenario.must_heal().expect("a snapshot replaces the state");
    assert_eq!(scenario.world.cx.counts.snapshots, 1, "no peer has the value any more");
}

#[test]
fn a_member_without_room_for_a_snapshot_drops_the_log_that_its_checkpoint_includes() {
    let mut config = bare(13, MEMBERS, 0);
    (config.limits.checkpoint_entries, config.limits.catchup_entries) = (20, 10_000);
    config.storage.segment_bytes = 64 << 10;
    config.storage.overwrites = Overwrites::InPlace;
    let (mut scenario, leader) = Scenario::led_with(config);
    let member = (leader + 1) % MEMBERS;
    (0..40).for_each(|key| scenario.put_once(leader, &key.to_string()).expect("is written"));
    scenario.run_for(SECOND * 2);
    scenario.crash(member, false, SECOND / 10);
    scenario.damage_all(member, ".pages", Damage::Deleted);
    let disk = scenario.world.cluster[member].disk.clone();
    let bytes_of = |end: &str| -> u64 {
        let files = disk.files().into_iter().filter(|(file, _)| file.name().ends_with(end));
        files.map(|(_, bytes)| bytes as u64).sum()
    };
    let (values, log) = (bytes_of(".values"), bytes_of(".seg"));
    assert!(log > values, "the log has all entries");

    disk.set_capacity(disk.used() + values / 2);
    scenario.must_heal().expect("the snapshot fits in place of the old log");
    assert!(bytes_of(".seg") < log / 2);
    assert_eq!(scenario.world.cx.counts.refused, 0, "no transfer has filled the disk");
}

#[test]
fn a_removed_key_index_is_written_anew_without_the_scrubber() {
    let mut config = bare(9, 1, 0);
    config.limits.scrub_bytes_per_second = 1;
    let mut scenario = Scenario::founded(config);
    (0..120).for_each(|key| scenario.write(0, &key.to_string()).expect("is written"));
    scenario.run_for(SECOND);
    scenario.damage_all(0, ".pages", Damage::Deleted);
    scenario.run_for(SECOND * 10);
    assert!(scenario.has_whole_files(0));
}

#[test]
fn a_start_without_the_witness_file_survives_a_power_failure_at_each_step() {
    let mut scenario = Scenario::with_damage(bare(10, 1, 0));
    for step in 1..80 {
        scenario.write(0, &step.to_string()).expect("the member has started");
        scenario.run_for(SECOND * 2);
        scenario.crash(0, true, SECOND / 10);
        scenario.damage_all(0, "end", Damage::Deleted);
        scenario.world.cluster[0].disk.cut_after(step);
    }
    let cut = scenario.world.cx.counts.recoveries_cut;
    assert!((10..78).contains(&cut), "{cut} starts were cut off, so not each step was tried");
}

/// Without the witness (`wal/end`), the log could not tell a torn file from a lost one.
#[test]
fn a_start_without_the_witness_file_uses_the_reserved_space_or_waits_for_room() {
    for lost in [&["end"][..], &["end", "reserve"]] {
        let mut scenario = Scenario::with_damage(bare(12, 1, 0));
        scenario.write(0, "before").expect("the member has started");
        scenario.run_for(SECOND * 2);
        scenario.crash(0, true, SECOND / 10);
        lost.iter().for_each(|end| scenario.damage_all(0, end, Damage::Deleted));
        let slot = &mut scenario.world.cluster[0];
        slot.disk.close_files();
        let capacity = slot.disk.capacity();
        slot.disk.set_capacity(slot.disk.used());
        (slot.full, slot.is_damaged) = (true, true);
        scenario.run_for(SECOND * 2);
        assert_eq!(scenario.world.cluster[0].process.is_none(), lost.contains(&"reserve"));

        scenario.world.cluster[0].disk.set_capacity(capacity);
        scenario.write(0, "after").expect("the member has started");
        assert!(scenario.has(0, "before"));
    }
}
