//! Tests of an engine on a full disk, where not even the superblock can be written again.

use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{Disk, DiskOp};
use holdfast_storage::engine::EngineEvent;

use super::rig::Rig;

/// An engine with two complete states on its disk. The newer superblock was written, but perhaps
/// not synced.
fn killed_at_the_superblock(rng: &mut Rng) -> Rig {
    let mut rig = Rig::lived(20, 20, rng);
    rig.absorb(rng);
    rig.publish();
    assert!(rig.begin_checkpoint());
    let is_superblock = |rig: &Rig| matches!(rig.ops.front(), Some((_, DiskOp::Write { file, .. })) if file.name() == "superblock");
    while !is_superblock(&rig) {
        assert!(rig.complete_one().is_empty());
    }
    let (_, op) = rig.ops.pop_front().expect("it is the superblock");
    let DiskOp::Write { file, parts, .. } = op else { unreachable!("it is a write") };
    rig.disk.perform(DiskOp::Write { file, parts, sync: false }).expect("it is written");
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
        assert!(rig.tend(&mut Vec::new()).is_empty());
        assert!(rig.settle().is_empty(), "there is still no room");
        if rng.chance(50) {
            // Whichever state a power cut leaves, it is complete.
            rig.disk.set_full(false);
            rig.crash(rng);
            continue;
        }
        rig.disk.set_full(false);
        assert!(rig.tend(&mut Vec::new()).is_empty());
        assert!(rig.settle().is_empty());
        rig.assert_no_leftovers();
        (rig.twin, rig.published, rig.durable) = (newer.clone(), newer.clone(), newer);
        rig.begun.clear();
        rig.crash(rng);
        assert_eq!(rig.durable.mark, rig.twin.mark, "the newer one is durable now");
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

    let mut ops = Vec::new();
    assert!(rig.engine.discard_state(&mut ops));
    rig.ops.extend(ops);
    rig.disk.set_full(false);
    assert_eq!(rig.settle(), []);
    assert!(rig.engine.lacks_state() && !rig.engine.waits_for_room());
    let names = rig.disk.names();
    assert_eq!(names.len(), 3, "the superblock, the manifest and the marker: {names:?}");
}

#[test]
fn a_superblock_waits_for_room() {
    let rng = &mut Rng::new(1);
    let mut rig = Rig::lived(20, 20, rng);
    rig.publish();
    assert!(rig.begin_checkpoint());
    while rig.ops.front().is_some_and(|(_, op)| op.file().is_none_or(|f| f.name() != "superblock"))
    {
        assert!(rig.complete_one().is_empty());
    }
    rig.disk.set_full(true);
    assert!(rig.settle().is_empty());
    assert!(!rig.begin_checkpoint(), "the one before is not over");
    rig.disk.set_full(false);
    assert!(rig.tend(&mut Vec::new()).is_empty());
    let at = rig.published.mark.applied;
    assert_eq!(rig.settle(), [EngineEvent::Checkpointed { at }]);
    rig.assert_no_leftovers();
    rig.crash(rng);
}
