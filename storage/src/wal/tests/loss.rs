//! Tests that a log notices lost files and a lost end.
//!
//! Left out: damage within the log ([`damage`](super::damage)).

use holdfast_core::id::{Index, Position, WalSeq};
use holdfast_core::node::repair::UNKNOWN_END;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;

use super::world::{SMALL, World, entry, hard_state, identity};
use crate::disk::{BLOCK, DiskOp, FileName, Image, MemoryDisk};
use crate::wal::segment::file_name;
use crate::wal::witness::Witness;
use crate::wal::{RecoveredLog, RecoveryNote, Wal, salvage};

fn append(world: &mut World, index: u64) {
    world.append(vec![entry(index, 1, 2_000)], hard_state(1, 1, index - 1));
}

fn with_entries(count: u64) -> World {
    let mut world = World::new(SMALL, 2);
    for index in 1..=count {
        append(&mut world, index);
        world.perform_all();
    }
    world
}

fn reopen(world: &World, image: Image) -> Result<RecoveredLog, Fault> {
    let disk = MemoryDisk::from_image(image);
    Wal::reopen(&disk, identity(99), world.options, world.after).map(|(_, log)| log)
}

/// Overwrites a file of a running log.
fn damage(world: &mut World, file: &FileName, change: impl FnOnce(&mut Vec<u8>)) {
    world.disk = MemoryDisk::from_image(world.changed(file, change));
}

/// What a running log finds when it checks its files.
fn findings(world: &mut World) -> Vec<(Fault, bool)> {
    let mut check = world.wal.file_check();
    check.perform(&world.disk);
    world.wal.files_checked(check, &mut world.waiting)
}

/// Each file is removed or zeroed after each disk operation.
#[test]
fn the_loss_of_any_one_file_never_silently_loses_an_acknowledged_entry() {
    let (mut world, mut rng) = (World::new(SMALL, 2), Rng::new(1));
    let (mut whole, mut refused) = (0, 0);
    for index in 1..=60 {
        append(&mut world, index);
        if index == 35 {
            world.after = Position::new(25, 1);
            world.wal.purge(Index(25), &mut world.waiting);
        }
        while world.waiting.len() as u64 > index % 2 {
            world.perform(rng.below(world.waiting.len() as u64) as usize);
            let image = world.disk.image();
            for (file, is_zeroed) in image.keys().flat_map(|file| [(file, false), (file, true)]) {
                let mut image = world.changed(file, |bytes| bytes.fill(0));
                image.retain(|name, _| is_zeroed || name != file);
                let Ok(log) = reopen(&world, image) else {
                    refused += 1;
                    continue;
                };
                assert!(log.last_seq >= world.wal.synced(), "{file} at entry {index}");
                whole += 1;
            }
        }
    }
    assert!(whole > 100 && refused > 100, "{whole} whole, {refused} refused");
}

#[test]
fn the_fault_names_the_lost_file_and_says_what_to_do() {
    let world = with_entries(12);
    let image = world.only(|file| *file != file_name(2));
    let fault = reopen(&world, image).expect_err("the newest file is gone");
    assert_eq!(fault.place, file_name(2).to_string());
    for part in ["the file was durable and is missing now", "Put the file back"] {
        assert!(fault.cause.contains(part), "{fault}");
    }
}

#[test]
fn the_loss_of_the_witness_together_with_the_newest_file_is_refused() {
    let world = with_entries(12);
    let image = world.only(|file| ![file_name(2), Witness::file()].contains(file));
    let fault = reopen(&world, image).expect_err("the first file is full");
    assert!(fault.cause.contains("the file after wal/0000000000000001.seg"), "{fault}");
}

/// Removes the witness file (`wal/end`) and the newest segment after each disk operation.
fn lose_witness_and_newest_file(entry_bytes: usize) {
    let (mut world, mut rng, mut refused) = (World::new(SMALL, 2), Rng::new(4), 0);
    for index in 1..=60 {
        world.append(vec![entry(index, 1, entry_bytes)], hard_state(1, 1, index - 1));
        while !world.waiting.is_empty() {
            world.perform(rng.below(world.waiting.len() as u64) as usize);
            let newest = file_name(world.wal.segments.back().expect("a log has one").sequence);
            let image = world.only(|file| *file != newest && *file != Witness::file());
            match reopen(&world, image) {
                Ok(log) => assert!(log.last_seq >= world.wal.synced(), "entry {index} is lost"),
                Err(_) => refused += 1,
            }
        }
    }
    assert!(refused >= 60, "{refused} refused");
}

#[test]
fn losing_the_witness_file_and_a_segment_with_an_acknowledged_batch_is_noticed() {
    lose_witness_and_newest_file(2_000);
}

#[test]
fn the_loss_of_the_segment_after_one_with_a_single_batch_is_noticed() {
    lose_witness_and_newest_file(30_000);
}

/// The long segments have more batches than a group of descriptors.
#[test]
fn a_power_failure_without_the_witness_file_is_not_mistaken_for_a_lost_segment() {
    let mut rng = Rng::new(3);
    for (segment_bytes, appends) in [(SMALL, 40), (1 << 20, 126)] {
        let mut world = World::new(segment_bytes, 2);
        for index in 1..=appends {
            append(&mut world, index);
            while !world.waiting.is_empty() {
                for _ in 0..3 {
                    let mut image = world.torn_image(&mut rng);
                    image.remove(&Witness::file());
                    let log = reopen(&world, image).expect("only the witness is lost");
                    assert!(log.last_seq >= world.wal.synced());
                }
                world.perform(0);
            }
        }
    }
}

#[test]
fn a_lost_segment_is_noticed_if_the_previous_one_ends_near_a_full_descriptor_group() {
    for batches in 122..=130 {
        let mut world = World::new(1 << 20, 2);
        for index in 1..batches {
            append(&mut world, index);
            world.perform_all();
        }
        world.write(vec![entry(batches, 1, 800_000)], hard_state(1, 1, 0));
        let image = world.only(|file| ![file_name(2), Witness::file()].contains(file));
        reopen(&world, image).expect_err("the last entry is lost");
    }
}

#[test]
fn a_log_without_any_file_is_refused_although_there_is_no_checkpoint() {
    let fault = reopen(&with_entries(3), Image::new()).expect_err("it is gone");
    assert!(fault.cause.contains("the log is missing"), "{fault}");
}

#[test]
fn a_zeroed_end_of_the_log_is_refused_once_the_witness_file_records_the_end() {
    let mut world = with_entries(5);
    world.wal.witness(&mut world.waiting);
    world.wal.seal(&mut world.waiting);
    world.perform_all();
    // The data area begins at block 6, with the log's own first batch. The final empty batch is in
    // block 12.
    for block in 6..=12 {
        let image = world.changed(&file_name(1), |bytes| bytes[block * BLOCK..].fill(0));
        match reopen(&world, image) {
            Ok(log) => assert_eq!((block, log.entries.len()), (12, 5)),
            Err(fault) => assert!(block < 12 && fault.cause.contains("is missing now"), "{fault}"),
        }
    }
}

#[test]
fn the_witness_costs_one_write_for_each_segment_or_vote_and_none_while_the_log_is_idle() {
    let mut world = World::new(SMALL, 2);
    let is_witness = |op: &DiskOp| op.file() == Some(&Witness::file());
    let mut writes = 0;
    for index in 1..=35 {
        append(&mut world, index);
        while let Some((_, op)) = world.waiting.first() {
            writes += u64::from(is_witness(op));
            world.perform(0);
        }
    }
    assert_eq!((writes, world.wal.size_bytes() / SMALL), (3 + 1, 4));
    for expected in [1, 0, 0] {
        world.wal.witness(&mut world.waiting);
        world.wal.seal(&mut world.waiting);
        assert_eq!(world.waiting.iter().filter(|(_, op)| is_witness(op)).count(), expected);
        world.perform_all();
    }
}

#[test]
fn the_witness_file_records_the_newest_durable_batch_that_is_no_empty_seal() {
    // Batch 1 is the empty one that the log's creation has written.
    let mut world = with_entries(3);
    append(&mut world, 4);
    assert_eq!(world.wal.to_witness(), 4, "batch 5 is not durable");
    world.perform_all();
    assert!(world.wal.seal(&mut world.waiting));
    world.perform_all();
    assert_eq!((world.wal.to_witness(), world.wal.durable()), (5, 6));
    world.wal.witness(&mut world.waiting);
    assert!(!world.wal.is_witnessed(5), "the witness is not durable");
    world.perform_all();
    assert_eq!([4, 5, 6].map(|batch| world.wal.is_witnessed(batch)), [true, true, false]);
}

#[test]
fn a_running_log_names_the_damaged_copy_of_its_witness_and_writes_it_again() {
    // Damage the first and the last byte of both parts in each copy of the witness.
    for (copy, byte) in [0, 63, 64, 95].into_iter().flat_map(|byte| [(0, byte), (BLOCK, byte)]) {
        let mut world = with_entries(3);
        damage(&mut world, &Witness::file(), |bytes| bytes[copy + byte] ^= 1);
        let fault = Fault::damage(format!("wal/end at offset {copy}"), "this copy is not valid");
        assert_eq!(findings(&mut world), [(fault, false)], "byte {byte}");
        world.perform_all();
        assert_eq!(findings(&mut world), []);
    }
}

#[test]
fn a_running_log_stops_using_a_segment_whose_header_is_overwritten() {
    for (copies, is_lost) in [(1, false), (2, true)] {
        let mut world = with_entries(3);
        damage(&mut world, &file_name(1), |bytes| bytes[..copies * BLOCK].fill(0x5a));
        let findings = findings(&mut world);
        let had_entries: Vec<bool> = findings.iter().map(|(_, had_entries)| *had_entries).collect();
        assert_eq!(had_entries, Vec::from_iter(is_lost.then_some(true)));

        let checkpoint = world.wal.last();
        append(&mut world, 4);
        world.perform_all();
        let left = salvage(&world.disk, identity(9), checkpoint).expect("is read");
        let entries = left.expect("has the vote").entries;
        assert_eq!(entries, [entry(4, 1, 2_000)], "a start finds the later entry");
    }
}

#[test]
fn a_running_log_notices_that_an_older_segment_has_lost_its_header() {
    let mut world = with_entries(20);
    damage(&mut world, &file_name(1), |bytes| bytes[..2 * BLOCK].fill(0x5a));
    let findings = findings(&mut world);
    assert!(matches!(findings[..], [(_, true)]), "{findings:?}");
    assert!(world.wal.has_whole_end());
}

#[test]
fn the_witness_has_each_acknowledged_vote_when_the_segments_are_lost() {
    let mut world = with_entries(3);
    let voted = hard_state(7, 2, 2);
    world.write(Vec::new(), voted);
    let image = world.only(|file| *file == Witness::file());
    let left_of = |image| salvage(&MemoryDisk::from_image(image), identity(9), Position::default());
    let left = left_of(image.clone()).expect("is read").expect("has the vote");
    assert_eq!((left.hard_state.term, left.hard_state.vote), (voted.term, voted.vote));
    assert_eq!(left.tail, Some(Position { term: voted.term, index: UNKNOWN_END }));
    // Either copy may be the newer one, so losing either loses the vote.
    for lost in [0..BLOCK, BLOCK..2 * BLOCK] {
        let mut image = image.clone();
        image.get_mut(&Witness::file()).expect("it is there")[lost].fill(0);
        assert!(left_of(image).expect("is read").is_none());
    }
}

#[test]
fn a_witness_file_of_the_previous_release_opens_and_has_no_vote() {
    let mut world = with_entries(3);
    let shorten = |bytes: &mut Vec<u8>| bytes.chunks_mut(BLOCK).for_each(|copy| copy[64..].fill(0));
    let image = world.changed(&Witness::file(), shorten);
    let mut alone = image.clone();
    alone.retain(|file, _| *file == Witness::file());
    let left = salvage(&MemoryDisk::from_image(alone), identity(9), Position::default());
    assert!(left.expect("is read").is_none());
    assert_eq!(world.restart_checked(image).notes, []);
}

#[test]
fn a_log_that_ends_before_its_checkpoint_is_not_salvaged() {
    let left = salvage(&with_entries(3).disk, identity(9), Position::new(8, 1));
    assert!(left.expect("is read").is_none());
}

/// Earlier releases wrote no witness file (`wal/end`).
#[test]
fn a_log_without_a_witness_opens_with_a_note_and_gets_one() {
    let mut rng = Rng::new(2);
    for round in 0..20 {
        let mut world = with_entries(12);
        let mut image = world.disk.image();
        image.remove(&Witness::file());
        if round > 0 {
            let noise = (0..rng.below(3 * BLOCK as u64)).map(|_| rng.next() as u8);
            image.insert(Witness::file(), noise.collect());
        }
        assert_eq!(world.restart_checked(image).notes, [RecoveryNote::Unwitnessed]);
        assert_eq!(world.restart_checked(world.disk.image()).notes, []);
        let image = world.only(|file| *file != file_name(2));
        reopen(&world, image).expect_err("the newest file is gone");
    }
}

#[test]
fn a_new_log_forgets_the_witness_of_an_earlier_one() {
    let image = with_entries(12).only(|file| *file == Witness::file());
    let mut world = World::on(MemoryDisk::from_image(image), SMALL, 2);
    assert_eq!(world.restart_checked(world.disk.image()).last_seq, WalSeq(0));
}

#[test]
fn a_log_counts_as_used_only_after_an_entry_or_a_vote() {
    let mut world = World::new(SMALL, 2);
    world.restart_checked(world.disk.image());
    assert_eq!(Wal::was_used(&world.disk, identity(9)), Ok(false));
    world.write(Vec::new(), hard_state(1, 1, 0));
    assert_eq!(Wal::was_used(&world.disk, identity(9)), Ok(true));
}
