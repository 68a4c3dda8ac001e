//! Tests of the lengths that the log chooses for its segments.

use holdfast_core::id::Position;

use super::world::{World, entry, hard_state};
use crate::disk::{Disk, MemoryDisk};

const FIRST: u64 = 64 << 10;
const LARGEST: u64 = 512 << 10;

fn world() -> World {
    let mut world = World::growing(MemoryDisk::new(), FIRST..=LARGEST, 2);
    world.wal.tick(&mut world.waiting);
    world
}

/// Appends entries, with `periods` ticks of half a second after each.
fn write(world: &mut World, entries: usize, periods: usize) {
    for _ in 0..entries {
        world.write(vec![entry(world.state().last() + 1, 1, 100)], hard_state(1, 0, 0));
        (0..periods).for_each(|_| world.wal.tick(&mut world.waiting));
        world.perform_all();
    }
}

fn checkpoint(world: &mut World) {
    world.after = Position::new(world.state().last(), 1);
    world.purge(world.after.index.0);
}

/// The lengths of all segment files, used or preallocated, in the order of their creation.
fn lengths(world: &World) -> Vec<u64> {
    let mut files = world.disk.list("wal").expect("the folder exists");
    files.retain(|(file, _)| file.name().ends_with(".seg"));
    files.sort();
    files.into_iter().map(|(_, len)| len).collect()
}

#[test]
fn slow_writes_keep_the_segments_small_until_the_log_is_long() {
    let mut world = world();
    write(&mut world, 100, 4);
    assert!(lengths(&world).iter().all(|len| *len == FIRST), "{:?}", lengths(&world));
    write(&mut world, 100, 4);
    assert_eq!(lengths(&world).last(), Some(&(2 * FIRST)));
}

#[test]
fn fast_writes_replace_the_small_segments_and_a_restart_keeps_the_length() {
    let mut world = world();
    write(&mut world, 300, 0);
    assert_eq!(lengths(&world)[..2], [FIRST; 2]);
    checkpoint(&mut world);
    world.restart_checked(world.disk.image());
    let files = lengths(&world).len();
    write(&mut world, 200, 4);
    let lengths = lengths(&world);
    assert!(lengths.len() > files && lengths.iter().all(|len| *len == LARGEST), "{lengths:?}");
}

#[test]
fn small_segments_are_reused_if_no_longer_one_fits() {
    let mut world = world();
    write(&mut world, 1, 0);
    world.leave(0);
    for _ in 0..50 {
        write(&mut world, 4, 0);
        assert_eq!(world.wal.synced().next(), world.wal.next_seq(), "no append waits");
        checkpoint(&mut world);
    }
    assert_eq!(lengths(&world), [FIRST; 2]);
}

#[test]
fn a_large_state_gets_long_segments_at_once() {
    let mut world = world();
    world.wal.set_state_bytes(8 * LARGEST);
    write(&mut world, 60, 4);
    assert_eq!(lengths(&world)[1..3], [FIRST, LARGEST]);
}

#[test]
fn an_entry_that_is_longer_than_the_first_segments_survives_a_restart() {
    let mut world = world();
    world.append(vec![entry(1, 1, 3 * FIRST as usize)], hard_state(1, 0, 0));
    write(&mut world, 30, 0);
    assert_eq!(world.wal.synced().next(), world.wal.next_seq(), "no append waits");
    world.restart_checked(world.disk.image());
}
