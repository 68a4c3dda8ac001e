//! Tests that a receiver which discards its state takes a snapshot, wherever it is interrupted.

use holdfast_storage::disk::{Disk, DiskOp, FileName};

use super::*;

/// A receiver with a state of several files, and a sender whose later state shares some of them.
fn outdated(rng: &mut Rng) -> Pair {
    let mut pair = Pair::new(rng);
    pair.transfer(rng);
    pair.rigs[0].advance(1, rng);
    pair.link.clear();
    pair.shipped = None;
    pair
}

#[test]
fn a_discarded_state_leaves_no_file_in_the_way_of_a_snapshot() {
    let (mut removed_at_start, mut remembered) = (0, 0);
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let mut pair = outdated(rng);
        let receiver = &mut pair.rigs[1];
        assert!(receiver.engine.discardable_bytes() > 0);
        assert!(receiver.discard_state());
        assert!(!receiver.discard_state(), "it is gone");
        if seed % 3 == 0 {
            assert_eq!(receiver.perform_all(), []);
            if seed % 2 == 0 {
                pair.restart_receiver(true, rng);
                assert!(pair.rigs[1].engine.has_discarded_state());
            }
        } else {
            (0..=rng.below(4)).for_each(|_| assert_eq!(receiver.complete_one(), []));
            removed_at_start += receiver.disk.names().len().saturating_sub(3);
            pair.restart_receiver(seed % 3 == 1, rng);
        }
        let Rig { disk, engine, .. } = &pair.rigs[1];
        let (names, is_remembered) = (disk.names(), engine.has_discarded_state());
        let expected = 2 + usize::from(is_remembered);
        assert_eq!(names.len(), expected, "the superblock, the manifest and the marker: {names:?}");
        assert!(engine.lacks_state());
        assert_eq!(engine.damage().places == 0, is_remembered);
        remembered += usize::from(is_remembered);
        pair.transfer(rng);
        assert!(!pair.rigs[1].engine.lacks_state());
        assert!(!format!("{:?}", pair.rigs[1].disk.names()).contains("discarded"));
        pair.rigs[1].reopen(seed);
    }
    assert!(removed_at_start > 40, "{removed_at_start} files were left to a start");
    // The member forgets that it has discarded its state only if it crashes between removing the
    // `.discarded` file and recreating it.
    assert!(remembered > 50, "{remembered}");
}

#[test]
fn a_start_also_removes_the_files_that_the_discarded_state_does_not_name() {
    let rng = &mut Rng::new(1);
    let mut pair = outdated(rng);
    let receiver = &mut pair.rigs[1];
    let file = FileName::new("data", "00000000000000ee.values");
    receiver.disk.perform(DiskOp::Create { file, len: 4096 }).expect("is made");
    assert!(receiver.discard_state());
    assert_eq!(receiver.complete_one(), []);
    pair.restart_receiver(false, rng);
    pair.rigs[1].assert_only_small_files();
}

#[test]
fn a_snapshot_that_has_the_index_of_the_discarded_state_does_not_bring_that_state_back() {
    let mut tried = 0;
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let mut pair = outdated(rng);
        let [offered, own] = pair.rigs.each_ref().map(|rig| rig.disk.names());
        let lacks = |end| own.iter().any(|name| name.ends_with(end) && !offered.contains(name));
        if lacks(".pages") || !lacks(".values") {
            continue;
        }
        tried += 1;
        let receiver = &mut pair.rigs[1];
        assert!(receiver.discard_state());
        assert_eq!(receiver.perform_all(), []);
        pair.stage(rng);
        pair.restart_receiver(true, rng);
        assert!(pair.rigs[1].engine.has_discarded_state(), "{seed}");
        pair.transfer(rng);
    }
    assert!(tried > 0);
}

#[test]
fn a_transfer_that_has_skipped_discarded_files_begins_again() {
    let mut tried = 0;
    for seed in 0..10 {
        let rng = &mut Rng::new(seed);
        let mut pair = outdated(rng);
        let before = pair.rigs[1].disk.names();
        let is_new = |name: &String| name.ends_with(".values") && !before.contains(name);
        pair.send_until(|pair| pair.rigs[1].disk.names().iter().any(is_new));
        if pair.staged.is_some() {
            continue;
        }
        pair.link.clear();
        let receiver = &mut pair.rigs[1];
        receiver.perform_all();
        (0..10).for_each(|_| assert_eq!(receiver.tick(&mut Vec::new()), []));
        assert!(receiver.discard_state());
        assert_eq!(receiver.perform_all(), []);
        pair.finish();
        tried += 1;
    }
    assert!(tried > 5, "{tried}");
}

#[test]
fn the_state_is_not_discarded_while_a_staged_snapshot_may_share_its_files() {
    let rng = &mut Rng::new(1);
    let mut pair = outdated(rng);
    pair.stage(rng);
    assert!(!pair.rigs[1].discard_state());
    pair.install();
}

#[test]
fn a_superblock_that_waits_for_room_does_not_prevent_discarding_the_state() {
    let rng = &mut Rng::new(1);
    let mut rig = Rig::lived(20, 20, rng);
    rig.checkpoint_up_to_superblock();
    rig.disk.set_full(true);
    assert_eq!(rig.perform_all(), []);
    assert!(rig.engine.waits_for_room());

    assert!(rig.discard_state());
    rig.disk.set_full(false);
    assert!(matches!(rig.perform_all()[..], [EngineEvent::CheckpointFailed { .. }]));
    assert!(rig.engine.lacks_state() && !rig.engine.waits_for_room());
    rig.assert_only_small_files();
}
