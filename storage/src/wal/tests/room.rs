//! Tests of the log on a full disk that never overwrites in place.
//!
//! Such disks are btrfs, ZFS and thin volumes. Left out: random runs ([`crash`](super::crash) uses
//! some such disks), and full disks that prevent only the next segment ([`scenes`](super::scenes)).

use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position, WalSeq};

use super::world::{SMALL, World, entry, hard_state, identity};
use crate::disk::{Disk, DiskOp, MemoryDisk};
use crate::wal::segment::file_name;
use crate::wal::{LogInspection, Wal, WalEvent};

fn entries(index: u64) -> Vec<Entry> {
    vec![entry(index, 1, 100)]
}

/// A log with two entries, a preallocated segment and a reserve file.
fn ready() -> World {
    let mut world = World::on(MemoryDisk::new().overwriting_elsewhere(), SMALL, 2);
    for index in 1..=2 {
        world.write(entries(index), hard_state(1, 0, 0));
    }
    assert!(has_reserve(&world) && !world.wal.is_full());
    world
}

fn has_reserve(world: &World) -> bool {
    world.disk.image().keys().any(|file| file.name() == "reserve")
}

/// Leaves this much free space, and lets the log retry what the full disk has refused.
fn retry_with(world: &mut World, bytes: u64) {
    world.leave(bytes);
    world.wal.retry(&mut world.waiting);
    world.perform_all();
}

/// A log of three entries on a full disk. The third entry has used up the reserve.
fn full_without_reserve() -> World {
    let mut world = ready();
    world.leave(0);
    world.write(entries(3), hard_state(1, 0, 0));
    world.leave(0);
    world
}

#[test]
fn a_full_disk_deletes_the_reserve_and_the_refused_write_is_retried() {
    let mut world = ready();
    world.leave(0);
    world.append(entries(3), hard_state(1, 0, 0));
    world.write(entries(4), hard_state(1, 0, 0));
    assert_eq!(world.wal.synced(), WalSeq(4), "the reserve has made room");
    assert!(!has_reserve(&world) && world.wal.is_full());
    assert!(matches!(world.wal.take_event(), Some(WalEvent::NoSpace { .. })));
    assert_eq!(world.wal.take_event(), None, "it is said once");
    let log = world.restart_checked(world.disk.image());
    assert_eq!(log.entries.len(), 4);
}

#[test]
fn no_later_batch_is_acknowledged_while_a_refused_write_waits() {
    let mut world = full_without_reserve();
    world.append(entries(4), hard_state(1, 0, 0));
    world.append(entries(5), hard_state(1, 0, 0));
    world.perform(0);
    // Leave room for only the second write.
    world.leave(4096);
    world.perform_all();
    world.write(entries(6), hard_state(1, 0, 0));
    assert_eq!(world.wal.synced(), WalSeq(3), "entry 4 is missing, whatever lies behind it");
    let image = world.disk.image();
    let log = world.restart_checked(image);
    assert_eq!(log.entries.len(), 3, "a start cuts what was never acknowledged");
}

#[test]
fn the_log_reports_room_again_only_when_its_next_segment_and_reserve_exist() {
    let mut world = full_without_reserve();
    world.append(entries(4), hard_state(1, 0, 0));
    world.wal.retry(&mut world.waiting);
    world.perform_all();
    assert_eq!(world.wal.synced(), WalSeq(3), "there is still no room");
    let read = world.wal.entries(&world.disk, Index(1), Index(9), u64::MAX).expect("reads go on");
    assert_eq!(read.len(), 3);
    retry_with(&mut world, 8 << 10);
    assert_eq!(world.wal.synced(), WalSeq(4), "this much was enough for the batch");
    assert!(world.wal.is_full(), "and not for the reserve");
    retry_with(&mut world, 1 << 20);
    assert!(has_reserve(&world) && !world.wal.is_full());
    let events: Vec<_> = std::iter::from_fn(|| world.wal.take_event()).collect();
    assert!(matches!(events[..], [WalEvent::NoSpace { .. }, WalEvent::SpaceAgain]), "{events:?}");
}

/// Recovery must erase incomplete batches, and even that needs room.
#[test]
fn a_start_on_a_full_disk_cuts_before_it_appends() {
    let mut world = ready();
    world.append(entries(3), hard_state(1, 0, 0));
    world.append(entries(4), hard_state(1, 0, 0));
    let is_batch = |op: &DiskOp| matches!(op, DiskOp::Write { .. });
    let second = world.waiting.iter().rposition(|(_, op)| is_batch(op)).expect("two are in flight");
    world.perform(second);
    let image = world.only(|file| file.name() != "reserve");
    world.leave(0);
    world.disk.set_capacity(image.values().map(|bytes| bytes.len() as u64).sum());
    let log = world.restart_checked(image.clone());
    assert_eq!(log.entries.len(), 2);
    assert!(world.wal.is_full());
    assert_eq!(world.disk.image(), image, "nothing could be written");
    world.write(entries(3), hard_state(2, 0, 0));
    assert_eq!(world.wal.synced(), WalSeq(2), "nothing is appended before the cut");
    let again = world.recovered(image);
    assert_eq!(again.expect("recovers").entries.len(), 2, "another start does the same");
    retry_with(&mut world, 1 << 20);
    assert_eq!(world.wal.synced(), WalSeq(3));
    let log = world.restart_checked(world.disk.image());
    assert_eq!((log.entries.len(), log.notes), (3, vec![]), "what was cut has not come back");
}

#[test]
fn a_start_on_a_full_disk_uses_the_reserve() {
    let mut world = ready();
    world.leave(0);
    let log = world.restart_checked(world.disk.image());
    assert_eq!(log.entries.len(), 2);
    assert!(!has_reserve(&world) && world.wal.is_full());
    world.write(entries(3), hard_state(2, 1, 0));
    assert_eq!(world.wal.synced(), WalSeq(3), "a member can be elected and delete");
}

/// A purged file cannot be reused if there is no room to overwrite its header. Then it is removed.
#[test]
fn a_purge_on_a_full_disk_frees_space() {
    let mut world = ready();
    for index in 3..=40 {
        world.write(vec![entry(index, 1, 3_000)], hard_state(1, 0, index - 1));
    }
    world.leave(0);
    world.after = entry(39, 1, 0).at;
    let before = world.wal.size_bytes();
    world.purge(39);
    assert!(world.wal.size_bytes() < before);
    let free = world.disk.space().expect("is known").free;
    assert!(free >= SMALL, "{free} bytes are free again");
    world.write(entries(41), hard_state(1, 0, 0));
    assert_eq!(world.wal.synced(), WalSeq(41));
}

/// A log of 40 entries in several segments.
fn long() -> World {
    let mut world = World::new(SMALL, 2);
    for index in 1..=40 {
        world.write(vec![entry(index, 1, 6000)], hard_state(1, 0, 0));
    }
    world
}

#[test]
fn a_purge_frees_the_bytes_that_were_predicted() {
    for upto in [0, 8, 20, 40].map(Index) {
        let mut world = long();
        let free = |world: &World| world.disk.space().expect("is known").free;
        let (before, predicted) = (free(&world), world.wal.freed_by_purge(upto));
        world.purge(upto.0);
        assert_eq!(free(&world) - before, predicted, "up to {upto}");
        assert!(predicted > 0 || upto < Index(40));
    }
}

#[test]
fn removing_the_files_that_a_checkpoint_includes_loses_no_later_entry() {
    let image = long().disk.image();
    let included = |disk: &MemoryDisk, at| LogInspection::included_in(disk, at).expect("is read");
    for (index, has_witness) in (1..=40).flat_map(|index| [(index, true), (index, false)]) {
        let mut image = image.clone();
        image.retain(|file, _| has_witness || file.name() != "end");
        let (disk, at) = (MemoryDisk::from_image(image), Position::new(index, 1));
        for (file, _) in included(&disk, at) {
            disk.perform(DiskOp::Remove { file }).expect("it is removed");
        }
        let log = LogInspection::new(&disk, &identity(2), Index(index + 1)..=Index(99));
        let log = log.expect("is read");
        assert_eq!((log.entries.len() as u64, log.last), (40 - index, Index(40)));
        assert_eq!(log.has_end, has_witness);
        let segments = disk.image().into_keys().filter(|file| file.name().ends_with(".seg"));
        assert!(segments.count() == 1 || index < 40, "only the newest segment stays");
    }
    let disk = MemoryDisk::from_image(image);
    for foreign in [Position::new(30, 2), Position::new(41, 1)] {
        assert_eq!(included(&disk, foreign), [], "the log lacks {foreign}");
    }
}

/// A log whose last entry begins the second segment. The full disk has refused to write the first
/// segment's directory.
fn with_refused_directory() -> (World, u64) {
    let (mut world, mut refused) = (ready(), false);
    let old = file_name(world.wal.segments[0].sequence);
    let mut index = 2;
    while !refused {
        index += 1;
        world.append(vec![entry(index, 1, 2_000)], hard_state(1, 0, 0));
        while let Some((_, op)) = world.waiting.first() {
            let refuses = world.wal.is_describing() && op.file() == Some(&old);
            refused |= refuses;
            world.leave(if refuses { 0 } else { 1 << 20 });
            world.perform(0);
        }
    }
    (world, index)
}

/// If the next segment is lost, only the previous segment's complete directory shows that it existed.
#[test]
fn a_new_segment_waits_for_a_refused_directory_of_the_previous_one() {
    let (mut world, index) = with_refused_directory();
    let old = file_name(world.wal.segments[0].sequence);
    assert_eq!(world.wal.synced(), WalSeq(index - 1));
    world.wal.purge(Index(index - 1), &mut world.waiting);
    assert_eq!(world.wal.segments.len(), 2, "the write must not reach a reused file");
    retry_with(&mut world, 1 << 20);
    assert_eq!(world.wal.synced(), WalSeq(index));
    let image = world.only(|file| *file == old);
    let disk = MemoryDisk::from_image(image);
    assert!(Wal::reopen(&disk, identity(50), world.options, world.after).is_err());
}

#[test]
fn a_purge_may_remove_a_file_that_a_start_on_a_full_disk_could_not_clean() {
    let (mut world, index) = with_refused_directory();
    let image = world.only(|file| !file.name().starts_with("reserve"));
    world.disk.set_capacity(image.values().map(|bytes| bytes.len() as u64).sum());
    world.restart_checked(image);
    assert!(world.wal.cleaning > 0);
    world.purge(index - 1);
    world.wal.retry(&mut world.waiting);
    world.write(entries(index + 1), hard_state(1, 0, 0));
    assert_eq!(world.wal.synced(), WalSeq(index + 1));
}
