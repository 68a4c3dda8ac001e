//! Tests of an engine on a full disk, where not even the superblock can be written again.

use std::sync::Arc;

use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{Buffer, Disk, DiskOp};
use holdfast_storage::engine::{Engine, EngineEvent};

use super::rig::{Rig, identity, options};

/// An engine with two complete states on its disk. Its next operation writes the newer superblock.
fn at_the_superblock(rng: &mut Rng) -> Rig {
    let mut rig = Rig::lived(20, 20, rng);
    rig.absorb(rng);
    rig.checkpoint_up_to_superblock();
    rig
}

/// Writes the pending superblock without a sync, and leaves its operation pending.
fn write_unsynced_superblock(rig: &Rig) {
    let Some((_, DiskOp::Write { file, parts, .. })) = rig.ops.first() else {
        unreachable!("a superblock waits")
    };
    let parts = parts.iter().map(|(offset, copy)| (*offset, Buffer::from_slice(copy))).collect();
    let op = DiskOp::Write { file: file.clone(), parts, sync: false };
    rig.disk.perform(op).expect("it is written");
}

/// An engine whose process was killed after it had written the newer superblock, perhaps without a sync.
fn killed_at_the_superblock(rng: &mut Rng) -> Rig {
    let mut rig = at_the_superblock(rng);
    write_unsynced_superblock(&rig);
    rig.ops.clear();
    rig
}

#[test]
fn an_engine_opens_on_a_full_disk_and_keeps_both_states_until_there_is_room() {
    for seed in 0..40 {
        let rng = &mut Rng::new(seed);
        let mut rig = killed_at_the_superblock(rng);
        let newer = rig.begun.last().expect("a checkpoint was begun").clone();
        let files = rig.disk.names();
        rig.disk.set_full(true);
        rig.engine = rig.open(1);
        newer.assert_equal(&rig.engine);
        assert_eq!(rig.disk.names(), files, "both states can still come back");
        assert!(!rig.begin_checkpoint(), "no other superblock may be written now");
        assert!(rig.tick(&mut Vec::new()).is_empty());
        assert!(rig.perform_all().is_empty(), "there is still no room");
        if rng.chance(50) {
            // Whichever state a power cut leaves, it is complete.
            rig.disk.set_full(false);
            rig.crash(rng);
            continue;
        }
        rig.disk.set_full(false);
        assert!(rig.tick(&mut Vec::new()).is_empty());
        assert!(rig.perform_all().is_empty());
        rig.assert_no_leftovers();
        (rig.model, rig.published, rig.durable) = (newer.clone(), newer.clone(), newer);
        rig.begun.clear();
        rig.crash(rng);
        assert_eq!(rig.durable.mark, rig.model.mark, "the newer one is durable now");
        rig.checkpoint();
    }
}

#[test]
fn an_engine_that_has_opened_on_a_full_disk_can_discard_both_states() {
    let rng = &mut Rng::new(1);
    let mut rig = killed_at_the_superblock(rng);
    rig.disk.set_full(true);
    rig.engine = rig.open(1);
    assert!(rig.engine.waits_for_room());

    assert!(rig.discard_state());
    rig.disk.set_full(false);
    assert_eq!(rig.perform_all(), []);
    assert!(rig.engine.lacks_state() && !rig.engine.waits_for_room());
    rig.assert_only_small_files();
}

#[test]
fn a_crash_while_two_states_are_discarded_leaves_a_whole_state_or_none() {
    let (mut whole, mut discarded) = (0, 0);
    for seed in 0..30 {
        let rng = &mut Rng::new(seed);
        let mut rig = at_the_superblock(rng);
        if seed % 3 > 0 {
            write_unsynced_superblock(&rig);
        }
        rig.disk.set_full(true);
        if seed % 3 == 2 {
            rig.ops.clear();
            rig.engine = rig.open(seed);
        }
        assert_eq!(rig.perform_all(), []);
        assert!(rig.engine.waits_for_room() && rig.discard_state());
        while !rig.ops.is_empty() {
            rig.complete_one();
            // The member forgets that it has discarded its state only if it crashes between
            // removing the `.discarded` file and recreating it.
            let is_forgotten = matches!(rig.ops.first(), Some((_, DiskOp::Create { .. })));
            for disk in [rig.disk.copy(), rig.disk.crash(Vec::new(), rng)].map(Arc::new) {
                let engine = Engine::rescue(disk.clone(), identity(1), options(seed), &|_| true);
                let (engine, names) = (engine.expect("it opens"), disk.names());
                assert_eq!(engine.damage().places > 0, is_forgotten, "{seed}: {names:?}");
                if engine.lacks_state() {
                    assert_eq!(engine.has_discarded_state(), !is_forgotten, "{seed}: {names:?}");
                    let small = ["superblock", ".manifest", ".discarded"];
                    let is_small = |name: &String| small.iter().any(|end| name.ends_with(end));
                    assert!(names.iter().all(is_small), "{seed}: {names:?}");
                    discarded += 1;
                } else {
                    let mut states = rig.begun.iter().chain([&rig.durable]);
                    let state = states.find(|state| state.mark == engine.checkpoint().1);
                    state.expect("it is one of the two").assert_equal(&engine);
                    whole += 1;
                }
            }
        }
    }
    assert!(whole > 5 && discarded > 200, "{whole} whole states, {discarded} discarded ones");
}

#[test]
fn a_superblock_waits_for_room() {
    let rng = &mut Rng::new(1);
    let mut rig = at_the_superblock(rng);
    rig.disk.set_full(true);
    assert!(rig.perform_all().is_empty());
    assert!(!rig.begin_checkpoint(), "the one before is not over");
    rig.disk.set_full(false);
    assert!(rig.tick(&mut Vec::new()).is_empty());
    let at = rig.published.mark.applied;
    assert_eq!(rig.perform_all(), [EngineEvent::Checkpointed { at }]);
    rig.assert_no_leftovers();
    rig.crash(rng);
}
