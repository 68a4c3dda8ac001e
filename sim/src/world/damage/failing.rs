//! Scripts for a leader whose disk fails, and for the files and entries that a member has lost.
//!
//! Worked example: the next flush of the leader m1 fails. m2 is a candidate in the next term before m1
//! stops.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Status;
use holdfast_core::id::Position;
use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::Disk;

use super::MEMBERS;
use crate::config::SeedConfig;
use crate::faults::schedule::Failure;
use crate::hardware::disk::damage::Damage;
use crate::laws::Seen;
use crate::world::scenario::{PATIENCE, Scenario, bare};

impl Scenario {
    fn led(seed: u64) -> (Scenario, usize) {
        Scenario::led_with(bare(seed, MEMBERS, 0))
    }

    pub(super) fn led_with(config: SeedConfig) -> (Scenario, usize) {
        let scenario = Scenario::founded(config);
        let leader = scenario.leader().expect("one leads");
        (scenario, leader)
    }

    pub(super) fn status(&self, member: usize) -> Status {
        self.driver(member).expect("it runs").output.status
    }

    fn tail(&self, member: usize) -> Option<Position> {
        self.driver(member)?.node().virtual_tail()
    }

    /// Stops at the first event after which `is_done` holds.
    fn run_until(&mut self, is_done: impl Fn(&Scenario) -> bool) {
        let end = self.world.cx.now().after(PATIENCE);
        while !is_done(self) {
            let event = self.world.cx.next_event(end).expect("it happens in time");
            self.world.handle(event);
        }
    }
}

/// The disk loses the batch that records that the log continues after the snapshot.
#[test]
fn a_member_starts_if_its_disk_has_faked_a_flush_of_the_log_for_a_snapshot() {
    let mut config = bare(2, MEMBERS, 0);
    (config.limits.checkpoint_entries, config.limits.catchup_entries) = (20, 5);
    let (mut scenario, leader) = Scenario::led_with(config);
    let member = (leader + 1) % MEMBERS;
    scenario.crash(member, false, Duration::from_secs(5));
    scenario.write_some(150, &mut Rng::new(2)).expect("no law is broken");
    scenario.run_until(|it| it.driver(member).is_some_and(|it| it.node().is_installing()));
    scenario.world.cluster[member].disk.set_failure(Some(Failure::FakedFlush));
    scenario.run_until(|scenario| scenario.world.cx.counts.snapshots > 0);

    assert!(scenario.world.cluster[member].disk.has_faked_flush());
    scenario.world.cluster[member].disk.admit_faked_flush();
    scenario.crash(member, true, Duration::from_millis(50));
    scenario.must_heal().expect("the member starts");
    assert_eq!(scenario.world.cluster[member].failures, 0);
}

#[test]
fn a_leader_whose_disk_fails_hands_over_before_it_stops() {
    for failure in [Failure::Flush, Failure::AllWrites, Failure::AllWritesOfState] {
        let (mut scenario, leader) = Scenario::led(1);
        let (term, mut rng) = (scenario.status(leader).term, Rng::new(1));
        scenario.world.cluster[leader].disk.set_failure(Some(failure));
        let handed_over = |scenario: &Scenario| scenario.world.cx.counts.handovers > 0;
        for _ in 0..5_000 {
            if scenario.world.cx.counts.stopped_by_disk == 0 {
                scenario.write_some(1, &mut rng).expect("no law is broken");
            }
        }
        assert_eq!(scenario.world.cx.counts.stopped_by_disk, 1, "{failure:?}");
        assert!(handed_over(&scenario), "{failure:?}");
        assert!(scenario.status((leader + 1) % MEMBERS).term > term, "{failure:?}");
        assert!(scenario.world.cx.model().alarms().is_empty(), "{failure:?} stops all writers");
    }
}

#[test]
fn a_member_remembers_across_a_restart_which_lost_entries_its_leader_has_named() {
    let (mut scenario, leader) = Scenario::led(2);
    let (member, pause) = ((leader + 1) % MEMBERS, Duration::from_millis(20));
    let copy = Arc::new(scenario.world.cluster[member].disk.copied(Rng::new(1)));
    scenario.write_some(200, &mut Rng::new(2)).expect("no law is broken");
    scenario.crash(member, true, pause);
    scenario.world.cluster[member].disk = copy;
    scenario.world.cx.see(&Seen::Restored { member });
    scenario.run_until(|scenario| scenario.tail(member).is_some());

    let (tail, cuts) = (scenario.tail(member), scenario.cut_off(member));
    scenario.world.cluster.disconnect_all(member, &mut scenario.world.cx);
    scenario.run_for(Duration::from_secs(1));
    scenario.crash(member, true, pause);
    scenario.run_for(Duration::from_secs(1));
    assert_eq!(scenario.tail(member), tail);

    scenario.world.cluster.undo_cuts(&cuts);
    scenario.must_heal().expect("the leader sends the entries");
    scenario.run_for(Duration::from_secs(1));
    let files = scenario.world.cluster[member].disk.files();
    assert!(files.iter().all(|(file, _)| !file.name().starts_with("lost")), "{files:?}");
}

#[test]
fn a_lost_end_of_the_log_is_repaired_under_a_leader_of_an_older_release() {
    let (mut scenario, leader) = Scenario::led(3);
    let (member, term) = ((leader + 1) % MEMBERS, scenario.status(leader).term);
    (0..MEMBERS).for_each(|one| scenario.world.cluster[one].withholds_repairs = true);
    scenario.write(leader, "before").expect("is written");
    scenario.crash(member, false, Duration::from_millis(20));
    scenario.damage_all(member, ".seg", Damage::Deleted);
    scenario.run_until(|scenario| scenario.tail(member).is_some());

    scenario.write(member, "after").expect("is written");
    scenario.run_for(Duration::from_secs(2));
    assert_eq!((scenario.tail(member), scenario.status(member).term), (None, term));
}

#[test]
fn a_running_member_replaces_the_removed_files_of_its_state() {
    let mut config = bare(4, MEMBERS, 0);
    config.limits.scrub_interval = None;
    let mut scenario = Scenario::founded(config);
    scenario.write_some(200, &mut Rng::new(4)).expect("no law is broken");
    scenario.run_for(Duration::from_secs(1));
    let disk = scenario.world.cluster[0].disk.clone();
    for (file, _) in disk.list("data").expect("is listed") {
        disk.damage(&file, 0, Damage::Deleted);
    }
    scenario.run_for(Duration::from_secs(30));
    let files = disk.list("data").expect("is listed");
    for end in ["superblock", ".manifest", ".values"] {
        assert!(files.iter().any(|(file, _)| file.name().ends_with(end)), "{end}: {files:?}");
    }
    scenario.must_heal().expect("nothing is lost");
}

#[test]
fn a_member_without_its_state_refuses_a_peer_that_has_lost_its_disk() {
    let (mut scenario, leader) = Scenario::led(5);
    let (damaged, wiped) = ((leader + 1) % MEMBERS, (leader + 2) % MEMBERS);
    scenario.write_some(400, &mut Rng::new(5)).expect("no law is broken");
    scenario.run_for(Duration::from_secs(1));
    let world = &mut scenario.world;
    let checkpoint = world.cluster[damaged].process.as_ref().expect("it runs").driver.engine();
    assert!(checkpoint.checkpoint().0.at.index.0 > 20, "the log still has the births");
    world.faults().crash(leader, false, PATIENCE);
    world.faults().crash(damaged, false, Duration::from_millis(20));
    world.faults().lose_disk(wiped, Duration::from_millis(20));
    scenario.damage_all(damaged, ".pages", Damage::Deleted);
    scenario.run_for(Duration::from_secs(10));
    assert!(scenario.driver(damaged).expect("it runs").node().lacks_state());
    scenario.laws_hold().expect("law R12 holds");
}
