//! Tests of the simulated disk, which must behave like any disk and lose only what it may lose.

use std::sync::Arc;

use holdfast_core::id::{ClusterId, MemberId, Position};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Batch, Mark};
use holdfast_core::support::rng::Rng;
use holdfast_sim::hardware::disk::{Latency, Overwrites, SECTOR, SimDisk};
use holdfast_storage::disk::{BLOCK, Buffer, Disk, DiskOp, FileName, NoRoom, Owner, Token};
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions};
use holdfast_storage::test_aids::conformance;

fn disk(seed: u64) -> SimDisk {
    SimDisk::new(Rng::new(seed), Latency::default(), 1 << 20)
}

fn name() -> FileName {
    FileName::new("folder", "file")
}

fn create(disk: &SimDisk, blocks: u64) {
    let op = DiskOp::Create { file: name(), len: blocks * BLOCK as u64 };
    disk.perform(op).expect("there is room");
}

fn write(block: u64, byte: u8, sync: bool) -> DiskOp {
    let parts = vec![(block * BLOCK as u64, Buffer::from_slice(&[byte; BLOCK]))];
    DiskOp::Write { file: name(), parts, sync }
}

fn contents(disk: &SimDisk, blocks: usize) -> Vec<u8> {
    let mut bytes = vec![0; blocks * BLOCK];
    disk.read(&name(), 0, &mut bytes).expect("it is there");
    bytes
}

fn token(number: u64) -> Token {
    Token { owner: Owner::Engine, number }
}

#[test]
fn the_simulated_disk_passes_the_conformance_tests_of_all_disks() {
    conformance(&disk(1));
}

#[test]
fn a_crash_chooses_old_or_new_for_each_unsynced_sector_and_never_a_mixture() {
    let mut kinds = [0; 2];
    for seed in 0..50 {
        let disk = disk(seed);
        create(&disk, 1);
        disk.perform(write(0, 1, true)).expect("it is written");
        disk.perform(write(0, 2, false)).expect("it is written");
        let loss = disk.crash();
        let bytes = contents(&disk, 1);
        let mut lost = 0;
        for sector in bytes.chunks(SECTOR) {
            assert!(sector.iter().all(|byte| byte == &sector[0]), "a sector is old or new");
            assert!(matches!(sector[0], 1 | 2), "and nothing else");
            kinds[usize::from(sector[0] - 1)] += 1;
            lost += u64::from(sector[0] == 1) * SECTOR as u64;
        }
        assert_eq!(loss.bytes_lost, lost);
    }
    assert!(kinds[0] > 100 && kinds[1] > 100, "both happen: {kinds:?}");
}

#[test]
fn a_sync_covers_what_had_completed_when_it_was_issued_and_its_own_write() {
    for seed in 0..50 {
        let disk = disk(seed);
        create(&disk, 3);
        disk.perform(write(0, 1, false)).expect("it is written");
        disk.begin(token(1), write(1, 1, true));
        // This write ends during the sync, so the sync does not cover it.
        disk.perform(write(2, 1, false)).expect("it is written");
        disk.finish(token(1)).expect("it is under way").result.expect("it succeeds");
        disk.crash();
        let bytes = contents(&disk, 3);
        assert!(bytes[..2 * BLOCK].iter().all(|byte| *byte == 1), "seed {seed}");
    }
}

/// With io_uring, a synced log write makes only its own bytes durable.
#[test]
fn a_sync_of_the_log_covers_its_own_write_alone() {
    let mut lost = 0;
    for seed in 0..50 {
        let disk = disk(seed);
        create(&disk, 2);
        disk.perform(write(0, 1, false)).expect("it is written");
        disk.perform(write(1, 1, false)).expect("it is written");
        let token = Token { owner: Owner::Wal, number: 1 };
        disk.begin(token, write(1, 2, true));
        disk.finish(token).expect("it is under way").result.expect("it succeeds");
        disk.crash();
        let bytes = contents(&disk, 2);
        lost += bytes[..BLOCK].iter().filter(|byte| **byte == 0).count();
        assert!(bytes[BLOCK..].iter().all(|byte| *byte == 2), "seed {seed}");
    }
    assert!(lost > 0, "what another write has left unsynced may be lost");
}

/// The disk refuses the superblock even if no crash follows.
#[test]
fn a_superblock_that_refers_to_unsynced_data_is_refused() {
    let disk = Arc::new(disk(1));
    let identity = EngineIdentity { cluster: ClusterId(1), member: MemberId(1) };
    let meta =
        SnapshotMeta { at: Position::default(), voters: vec![MemberId(1)], learners: Vec::new() };
    let (options, genesis) = (EngineOptions::default(), Batch::new(Mark::EMPTY));
    let engine = Engine::create(disk.clone(), identity, options, genesis, meta);
    drop(engine.expect("an empty disk takes a new engine"));
    assert!(disk.findings().iter().all(Result::is_ok));
    let superblock = FileName::new("data", "superblock");
    let mut copy = vec![0; BLOCK];
    disk.read(&superblock, 0, &mut copy).expect("it is there");
    let again = || DiskOp::Write {
        file: superblock.clone(),
        parts: vec![(0, Buffer::from_slice(&copy))],
        sync: true,
    };
    disk.perform(again()).expect("everything is durable");
    let files = disk.list("data").expect("it can be listed");
    let (pages, _) = files.iter().find(|(file, _)| file.name().ends_with("pages")).expect("is one");
    let mut page = vec![0; BLOCK];
    disk.read(pages, 0, &mut page).expect("it is there");
    let parts = vec![(0, Buffer::from_slice(&page))];
    disk.perform(DiskOp::Write { file: pages.clone(), parts, sync: false }).expect("is written");
    disk.perform(again()).expect_err("a page is not synced, although it is the same");
    let found = disk.findings().pop().expect("it was looked at").expect_err("it is not durable");
    assert!(found.contains(&pages.to_string()), "{found}");
}

#[test]
fn an_overwrite_needs_free_space_on_copy_on_write_disks() {
    for overwrites in [Overwrites::InPlace, Overwrites::Elsewhere, Overwrites::ElsewhereUnseen] {
        let disk = disk(1).overwriting(overwrites);
        create(&disk, 2);
        disk.perform(write(0, 1, true)).expect("there is room");
        disk.set_capacity(disk.used());
        match disk.perform(write(0, 2, true)).map_err(NoRoom::take) {
            Ok(_) => assert_eq!(overwrites, Overwrites::InPlace),
            Err(refused) => {
                assert_ne!(overwrites, Overwrites::InPlace);
                disk.set_capacity(1 << 20);
                let order = refused.expect("it comes back").into_order();
                disk.perform(order).expect("there is room again");
            }
        }
        assert!(contents(&disk, 1).iter().all(|byte| *byte == 2));
        assert_eq!(disk.overwrites_need_room(), overwrites == Overwrites::Elsewhere);
        let copy = disk.copied(Rng::new(2));
        assert_eq!(copy.overwrites_need_room(), disk.overwrites_need_room());
    }
}

#[test]
fn a_write_in_progress_at_a_crash_may_be_torn_and_never_completes() {
    let mut torn = 0;
    for seed in 0..50 {
        let disk = disk(seed);
        create(&disk, 1);
        disk.begin(token(1), write(0, 1, true));
        disk.crash();
        assert!(disk.finish(token(1)).is_none(), "nobody waits for it any more");
        let bytes = contents(&disk, 1);
        let new = bytes.chunks(SECTOR).filter(|sector| sector[0] == 1).count();
        torn += usize::from(new > 0 && new < BLOCK / SECTOR);
    }
    assert!(torn > 30, "{torn} of 50 writes are torn");
}

#[test]
fn a_killed_process_loses_nothing_that_was_written() {
    for seed in 0..20 {
        let disk = disk(seed);
        create(&disk, 1);
        disk.perform(write(0, 1, false)).expect("it is written");
        disk.kill();
        assert!(contents(&disk, 1).iter().all(|byte| *byte == 1));
    }
}

#[test]
fn blocking_operations_fail_after_a_power_cut_and_when_they_need_space_on_a_full_disk() {
    let disk = disk(1);
    create(&disk, 1);
    disk.cut_after(1);
    disk.perform(write(0, 1, true)).expect("one operation is left");
    assert!(disk.perform(write(0, 2, true)).is_err() && disk.is_cut());
    assert!(disk.list("folder").is_err(), "nothing works until the power is back");
    disk.crash();
    assert!(disk.list("folder").is_ok());
    disk.set_capacity(disk.used());
    let op = DiskOp::Create { file: FileName::new("folder", "more"), len: BLOCK as u64 };
    let error = disk.perform(op).expect_err("there is no room");
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
    disk.perform(write(0, 3, true)).expect("what does not grow still works");
    disk.set_capacity(disk.used() - 1);
    disk.perform(write(0, 4, true)).expect("also on a disk that is more than full");
}
