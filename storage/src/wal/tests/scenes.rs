//! Tests of single situations, in the order of a log's life.
//!
//! Left out: random runs ([`crash`](super::crash)) and damage ([`damage`](super::damage)).

use std::io;

use holdfast_core::entry::{Append, Entry};
use holdfast_core::id::{Index, Position, WalSeq};
use holdfast_core::support::rng::Rng;

use super::world::{SMALL, World, entry, hard_state, identity, snapshot};
use crate::disk::{BLOCK, Disk, DiskOp, MemoryDisk, Token};
use crate::wal::batch::{HEADER, Header};
use crate::wal::segment::Geometry;
use crate::wal::witness::Witness;
use crate::wal::{RecoveryNote, Wal, WalEvent, WalOptions};

fn entries(range: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    range.map(|index| entry(index, term, 100)).collect()
}

fn is_write(waiting: &(Token, DiskOp)) -> bool {
    matches!(waiting.1, DiskOp::Write { .. })
}

/// A log whose first append, with these entries of term 1, is durable.
fn begun(range: std::ops::RangeInclusive<u64>, commit: u64) -> World {
    let mut world = World::new(SMALL, 2);
    world.write(entries(range, 1), hard_state(1, 0, commit));
    world
}

/// The positions of the waiting batches, in the order in which they were issued.
fn batches(world: &World) -> Vec<usize> {
    let waiting = world.waiting.iter().enumerate().filter(|(_, op)| is_write(op));
    let mut batches: Vec<_> = waiting.map(|(at, (token, _))| (token.number, at)).collect();
    batches.sort_unstable();
    batches.into_iter().map(|(_, at)| at).collect()
}

#[test]
fn appends_gather_while_the_pipeline_is_full_and_are_reported_in_order() {
    let mut world = World::new(SMALL, 2);
    for index in 1..=5 {
        world.append(entries(index..=index, 1), hard_state(1, 0, 0));
    }
    assert_eq!(batches(&world).len(), 2, "two in flight, three gather");
    world.perform(batches(&world)[1]);
    assert_eq!(world.wal.synced(), WalSeq(0), "the second of two alone proves nothing");
    world.perform(batches(&world)[0]);
    assert_eq!(world.wal.synced(), WalSeq(0), "the witness lacks the new term");
    let witness =
        world.waiting.iter().position(|(_, op)| op.file() == Some(&crate::wal::Witness::file()));
    world.perform(witness.expect("it is written"));
    assert_eq!(world.wal.synced(), WalSeq(2));
    assert_eq!(batches(&world).len(), 1, "the other three are one batch");
    world.perform(batches(&world)[0]);
    assert_eq!(world.wal.synced(), WalSeq(5));
    assert_eq!(world.wal.durable(), 4, "the first batch was the log's own");
}

#[test]
fn one_append_is_one_operation_of_whole_blocks() {
    let mut world = World::new(SMALL, 2);
    world.append(entries(1..=3, 1), hard_state(1, 2, 0));
    let at = batches(&world)[0];
    let DiskOp::Write { parts, sync, .. } = &world.waiting[at].1 else { panic!("it is a write") };
    assert!(sync);
    let sizes: Vec<_> = parts.iter().map(|(_, bytes)| bytes.len()).collect();
    assert_eq!(sizes, [BLOCK], "the batch alone");
}

#[test]
fn a_block_of_the_directory_is_written_when_it_is_full_or_the_segment_is() {
    let mut world = World::new(1 << 20, 2);
    let geometry = Geometry::of(1 << 20).expect("long enough");
    let mut described = Vec::new();
    // The log's own first batch is batch 0 of the segment.
    for nth in 1..300u64 {
        world.append(entries(nth..=nth, 1), hard_state(1, 0, 0));
        while let Some((_, op)) = world.waiting.first() {
            if let DiskOp::Write { file, parts, .. } = op
                && file.name().ends_with(".seg")
            {
                let front = parts.iter().filter(|(offset, _)| *offset < geometry.data);
                described.extend(front.map(|(offset, block)| {
                    let last = Header::decode(&block[BLOCK - HEADER..]);
                    (offset / BLOCK as u64, last.map(|header| header.number - 1))
                }));
            }
            world.perform(0);
        }
    }
    let full = |group: u64, lane: u64| (2 + 4 * group + lane, Some(128 * group + 124 + lane));
    let placed = geometry.room() / BLOCK as u64;
    assert!((128..256).contains(&placed), "the second group is not full when the segment is");
    let rest = (0..4).map(|lane| (6 + lane, None));
    let next = [(0, None), (1, None)];
    let expected: Vec<_> = (0..4).map(|lane| full(0, lane)).chain(next).chain(rest).collect();
    assert_eq!(described, expected);
    assert!(world.restart_checked(world.disk.image()).notes.is_empty(), "nothing was lost");
}

#[test]
fn a_new_leader_replaces_the_end_of_the_log() {
    let mut world = World::new(SMALL, 2);
    world.append(entries(1..=9, 2), hard_state(2, 1, 3));
    world.write(entries(7..=7, 3), hard_state(3, 2, 3));
    let log = world.restart_checked(world.disk.image());
    let terms: Vec<_> =
        log.entries.iter().map(|entry| (entry.at.index.0, entry.at.term.0)).collect();
    assert_eq!(terms, [(1, 2), (2, 2), (3, 2), (4, 2), (5, 2), (6, 2), (7, 3)]);
    assert_eq!(world.wal.last(), Position::new(7, 3));
    let read = world.wal.entries(&world.disk, Index(5), Index(100), u64::MAX).expect("reads");
    assert_eq!(read, log.entries[4..]);
}

#[test]
fn a_batch_larger_than_a_segment_gets_a_file_of_its_own() {
    let mut world = World::new(SMALL, 2);
    world.append(entries(1..=1, 1), hard_state(1, 0, 0));
    world.append(vec![entry(2, 1, 10 << 20)], hard_state(1, 0, 0));
    world.write(entries(3..=3, 1), hard_state(1, 0, 2));
    assert_eq!(world.wal.synced(), WalSeq(3));
    let read = world.wal.entries(&world.disk, Index(2), Index(3), 0).expect("reads");
    assert_eq!(read[0].data.len(), 10 << 20);
    let log = world.restart_checked(world.disk.image());
    assert_eq!(log.entries.len(), 3);
    for index in 4..40 {
        world.append(vec![entry(index, 1, 5_000)], hard_state(1, 0, index - 1));
    }
    world.perform_all();
    world.after = Position::new(30, 1);
    world.purge(30);
    let files = world.disk.list("wal").expect("lists");
    assert!(files.iter().all(|(_, len)| *len <= SMALL), "the large file is gone: {files:?}");
    world.restart_checked(world.disk.image());
}

#[test]
fn a_scrub_reads_whole_batches_until_they_reach_the_allowed_bytes() {
    let mut world = World::new(SMALL, 2);
    // The batch with entry N takes N blocks, including its header.
    for index in 1..=3 {
        world.write(vec![entry(index, 1, (index as usize - 1) * BLOCK)], hard_state(1, 0, 0));
    }
    let cases = [(1, 1, 1), (4096, 1, 1), (4097, 2, 3), (12_288, 2, 3), (u64::MAX, 3, 6)];
    for (allowed, last, blocks) in cases {
        let read = world.wal.locate(Index(1), Index(9), 0).checking(allowed);
        assert_eq!((read.disk_bytes(), read.end()), (blocks * 4096, Index(last + 1)), "{allowed}");
        assert_eq!(read.entries(&world.disk).expect("reads").len() as u64, last);
    }
    let beyond = world.wal.locate(Index(4), Index(9), 0).checking(u64::MAX);
    assert_eq!(beyond.disk_bytes(), 0);
}

#[test]
fn purged_segments_are_used_again() {
    let mut world = World::new(SMALL, 2);
    for index in 1..=400 {
        world.write(vec![entry(index, 1, 3_000)], hard_state(1, 0, index - 1));
        if index % 10 == 0 {
            world.after = Position::new(index - 1, 1);
            world.purge(index - 1);
        }
    }
    let files = world.disk.list("wal").expect("lists");
    assert!(files.len() <= 6, "40 segments were filled, these files were used: {files:?}");
    let numbers: Vec<_> = files.iter().filter_map(|(file, _)| file.name().get(..16)).collect();
    assert!(numbers.iter().all(|number| *number < "0000000000000008"), "{numbers:?}");
    let log = world.restart_checked(world.disk.image());
    assert_eq!(log.entries.len(), 1);
    assert!(log.notes.is_empty(), "{:?}", log.notes);
}

#[test]
fn a_full_disk_stops_the_next_segment_and_not_the_log() {
    let mut world = begun(1..=1, 0);
    let used: u64 = world.disk.list("wal").expect("lists").iter().map(|(_, len)| len).sum();
    world.disk.set_capacity(used + 1_000);
    for index in 2..=40 {
        world.write(vec![entry(index, 1, 3_000)], hard_state(1, 0, 0));
    }
    assert!(matches!(world.wal.take_event(), Some(WalEvent::NoSpace { .. })));
    assert_eq!(world.wal.take_event(), None, "it is said once");
    let synced = world.wal.synced();
    assert!(
        synced > WalSeq(15) && synced < WalSeq(40),
        "{synced}: the files there are were filled"
    );
    assert!(world.wal.is_full() && world.wal.queued_bytes() > 0);
    assert_eq!(world.wal.fault(), None);
    let image = world.disk.image();
    for _ in 0..3 {
        let upto = world.wal.synced();
        world.purge(upto.0);
        assert!(world.wal.synced() > upto || upto == WalSeq(40), "a purge makes room");
    }
    assert_eq!(world.wal.synced(), WalSeq(40), "nothing that waited was lost");
    assert_eq!(world.wal.take_event(), Some(WalEvent::SpaceAgain));
    assert!(!world.wal.is_full());
    let full = MemoryDisk::from_image(image);
    full.set_capacity(0);
    let (wal, log) = Wal::recover(&full, identity(9), world.options, Position::default())
        .expect("recovers without a byte to spare");
    assert_eq!((log.last_seq, log.entries.len() as u64), (synced, synced.0));
    assert_eq!(wal.fault(), None);
}

#[test]
fn a_failed_write_stops_the_log_for_good() {
    let mut world = World::new(SMALL, 2);
    world.append(entries(1..=1, 1), hard_state(1, 0, 0));
    world.append(entries(2..=2, 1), hard_state(1, 0, 0));
    let [first, second] = batches(&world)[..] else { panic!("two are in flight") };
    let (first, second) = (world.waiting[first].0.number, world.waiting[second].0.number);
    let mut ops = Vec::new();
    let eio = io::Error::other("the device says no");
    let fault = world.wal.completed(first, Err(eio), &mut ops).expect_err("is a fault");
    assert!(fault.place.contains(".seg") && fault.cause.contains("says no"), "{fault}");
    let later = world.wal.completed(second, Ok(Default::default()), &mut ops);
    assert_eq!(later, Err(fault.clone()), "what succeeds later is not believed");
    let append = Append { seq: WalSeq(3), hard_state: hard_state(1, 0, 0), entries: vec![] };
    world.wal.append(append, &mut ops);
    assert!(!world.wal.seal(&mut ops));
    world.wal.purge(Index(2), &mut ops);
    world.wal.retry(&mut ops);
    assert!(ops.is_empty(), "nothing is tried again: {ops:?}");
    assert_eq!((world.wal.synced(), world.wal.fault()), (WalSeq(0), Some(&fault)));
}

#[test]
fn an_empty_seal_batch_is_written_once_and_only_after_new_entries_or_votes() {
    let mut world = World::new(SMALL, 2);
    let mut ops = Vec::new();
    assert!(!world.wal.seal(&mut ops), "a new log has nothing to prove");
    world.append(entries(1..=1, 1), hard_state(1, 0, 0));
    assert!(!world.wal.seal(&mut world.waiting), "it is not idle");
    world.perform_all();
    assert!(world.wal.seal(&mut world.waiting));
    world.perform_all();
    assert!(!world.wal.seal(&mut world.waiting), "it is sealed");
    world.write(vec![], hard_state(2, 1, 0));
    assert!(world.wal.seal(&mut world.waiting), "a vote is something");
    world.perform_all();
    world.restart_checked(world.disk.image());
}

#[test]
fn a_torn_tail_is_cut_with_a_note_and_does_not_come_back() {
    let mut world = begun(1..=3, 0);
    world.append(entries(4..=5, 1), hard_state(1, 0, 0));
    world.append(entries(6..=7, 1), hard_state(1, 0, 0));
    let [_, second] = batches(&world)[..] else { panic!("two are in flight") };
    world.perform(second);
    let log = world.restart_checked(world.disk.image());
    assert_eq!(log.entries.len(), 3);
    let notes: Vec<_> = log.notes.iter().map(ToString::to_string).collect();
    assert_eq!(notes.len(), 1, "{notes:?}");
    assert!(notes[0].starts_with("the log was cut before batch 3 (wal/0000000000000001.seg at "));
    let again = world.restart_checked(world.disk.image());
    assert_eq!((again.entries.len(), again.notes), (3, vec![]), "it was cut for good");
}

#[test]
fn a_restart_after_a_snapshot_is_undone_unless_the_checkpoint_has_the_snapshot() {
    let mut world = begun(1..=8, 5);
    let at = Position::new(100, 4);
    world.wal.restart(snapshot(at), hard_state(4, 0, 100), &mut world.waiting);
    assert_eq!(world.wal.take_restarted(), None);
    world.perform_all();
    assert_eq!(world.wal.take_restarted(), Some(snapshot(at)));
    let image = world.disk.image();

    let mut undone = World::new(SMALL, 2);
    undone.incarnation = 70;
    let log = undone.restart(image.clone());
    assert_eq!(log.entries.len(), 8, "the snapshot did not come into use: the log is as before");
    assert_eq!(log.hard_state, hard_state(4, 0, 5), "of the restart only term and vote stay");
    assert!(matches!(log.notes[..], [RecoveryNote::RestartVoid { at: seen }] if seen == at));
    let again = undone.restart(undone.disk.image());
    assert_eq!(
        (again.entries, again.hard_state, again.notes),
        (log.entries, log.hard_state, vec![])
    );

    world.after = at;
    let log = world.restart(image);
    assert_eq!((log.entries.len(), log.hard_state), (0, hard_state(4, 0, 100)));
    let append = Append {
        seq: world.wal.next_seq(),
        hard_state: hard_state(4, 0, 100),
        entries: entries(101..=102, 4),
    };
    world.wal.append(append, &mut world.waiting);
    world.perform_all();
    assert_eq!(world.wal.first_index(), Some(Index(101)), "nothing older can be read");
    let log = world.restart(world.disk.image());
    assert_eq!(log.entries, entries(101..=102, 4));
    world.after = Position::new(5, 1);
    let fault = world.try_restart(world.disk.image()).expect_err("the checkpoint went back");
    assert!(fault.cause.contains("begins behind entry 100"), "{fault}");
}

#[test]
fn a_snapshot_waits_until_the_witness_file_records_its_restart_and_no_batch_follows() {
    let mut world = begun(1..=8, 5);
    // The term does not change, so the batch becomes durable without a write of the witness file
    // (`wal/end`).
    let (at, batch) = (Position::new(100, 1), world.wal.durable() + 1);
    world.wal.restart(snapshot(at), hard_state(1, 0, 100), &mut world.waiting);
    world.perform(0);
    assert_eq!((world.wal.durable(), world.wal.take_restarted()), (batch, None));
    world.perform_all();
    for expected in [Some(snapshot(at)), None] {
        world.wal.tick(&mut world.waiting);
        assert!(world.waiting.is_empty());
        assert_eq!(world.wal.take_restarted(), expected);
    }
}

#[test]
fn an_empty_folder_is_a_new_log_unless_there_is_a_checkpoint() {
    let options =
        WalOptions { segment_bytes: SMALL, depth: 2, reserve_bytes: 0, ..WalOptions::default() };
    let disk = MemoryDisk::new();
    let (wal, log) = Wal::recover(&disk, identity(1), options, Position::default()).expect("new");
    assert_eq!((wal.next_seq(), log.notes), (WalSeq(1), vec![RecoveryNote::Empty]));
    let fault = Wal::create(&disk, identity(2), options).err().expect("there is a log");
    assert!(fault.cause.contains("already"), "{fault}");
    let at = Position::new(7, 1);
    let fault = Wal::recover(&MemoryDisk::new(), identity(1), options, at).err();
    assert!(fault.expect("the log is gone").cause.contains("missing"));
    let full = MemoryDisk::new();
    full.set_capacity(10);
    assert!(Wal::create(&full, identity(1), options).is_err(), "no log without a disk");
}

#[test]
fn a_crash_while_the_log_is_created_leads_to_a_new_empty_log() {
    let mut rng = Rng::new(1);
    let options =
        WalOptions { segment_bytes: SMALL, depth: 2, reserve_bytes: 0, ..WalOptions::default() };
    let mut world = World::new(SMALL, 2);
    let whole = world.disk.image();
    for _ in 0..200 {
        let mut image = whole.clone();
        // The witness file (`wal/end`) is only written once the first batch is durable.
        image.remove(&Witness::file());
        for bytes in image.values_mut() {
            for sector in bytes.chunks_mut(512).filter(|_| rng.chance(50)) {
                sector.fill(0);
            }
        }
        let disk = MemoryDisk::from_image(image);
        let (wal, log) = Wal::recover(&disk, identity(2), options, Position::default())
            .expect("nothing was durable");
        assert_eq!((log.entries.len(), log.last_seq, wal.next_seq()), (0, WalSeq(0), WalSeq(1)));
    }
    world.restart(whole);
}

#[test]
fn the_segment_size_may_change_between_runs() {
    let mut world = World::new(SMALL, 2);
    for index in 1..=30 {
        world.append(vec![entry(index, 1, 3_000)], hard_state(1, 0, 0));
    }
    world.perform_all();
    world.options = WalOptions { segment_bytes: 4 * SMALL, depth: 4, ..world.options };
    world.restart_checked(world.disk.image());
    for index in 31..=90 {
        world.append(vec![entry(index, 1, 3_000)], hard_state(1, 0, 0));
    }
    world.perform_all();
    world.options = WalOptions { segment_bytes: SMALL / 2, depth: 1, ..WalOptions::default() };
    let log = world.restart_checked(world.disk.image());
    assert_eq!(log.entries.len(), 90);
}
