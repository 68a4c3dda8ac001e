//! Tests that damage to durable data is detected, and never yields wrong entries.
//!
//! The damage is flipped bits, zeroed sectors, and truncated files. The log has
//! several segments, some of them used again, and replaced entries. Left out: crashes.

use holdfast_core::entry::Entry;
use holdfast_core::id::{ClusterId, Index, MemberId, Position};
use holdfast_core::support::rng::Rng;

use super::world::{SMALL, World, entry, hard_state, identity};
use crate::disk::{BLOCK, FileName, Image, MemoryDisk};
use crate::wal::batch::{HEADER, Header};
use crate::wal::segment::{Geometry, file_name, sequence_of};
use crate::wal::{RecoveryNote, Wal, WalIdentity, fuzz_recover};

/// A much-used log: several segments, reused files, and replaced entries. Everything is durable.
fn lived(sealed: bool) -> World {
    let mut world = World::new(SMALL, 2);
    for index in 1..=100 {
        world.write(vec![entry(index, 1, 2_000)], hard_state(1, 1, index - 1));
        if index == 60 {
            world.after = Position::new(50, 1);
            world.wal.purge(Index(50), &mut world.waiting);
        }
    }
    world.append(vec![entry(100, 2, 300), entry(101, 2, 9_000)], hard_state(2, 2, 99));
    world.write(vec![entry(102, 2, 4_500)], hard_state(2, 2, 99));
    if sealed {
        assert!(world.wal.seal(&mut world.waiting));
        world.perform_all();
    }
    world
}

fn segments(world: &World) -> Image {
    world.only(|file| sequence_of(file).is_some())
}

/// The file and the offset of an entry's data.
fn place_of(world: &World, entry: &Entry) -> (FileName, usize) {
    let found = world.disk.image().into_iter().find_map(|(file, bytes)| {
        Some((file, bytes.windows(64).position(|window| window == &entry.data[..64])?))
    });
    found.expect("the entry is on the disk")
}

/// The image of the disk, with a flipped bit in entry 70.
fn with_damaged_entry(world: &World) -> Image {
    let (file, at) = place_of(world, &entry(70, 1, 2_000));
    world.changed(&file, |bytes| bytes[at] ^= 1)
}

/// Recovers a damaged image. The log must be complete, or must be refused with the name of the
/// file. Returns whether it was complete.
fn whole_or_refused(world: &World, image: Image, file: &FileName, what: &str) -> bool {
    let (entries, hard_state) = world.state().expected(world.after.index.0);
    match world.recovered(image) {
        Ok(log) => {
            assert_eq!(log.entries, entries, "{what}");
            assert_eq!(log.hard_state, hard_state, "{what}");
            true
        }
        Err(fault) => {
            assert!(fault.place.contains(&*file.0), "{what}: {fault}");
            assert!(!fault.cause.is_empty());
            false
        }
    }
}

fn pick(image: &Image, rng: &mut Rng) -> (FileName, usize) {
    let (file, bytes) = image.iter().nth(rng.below(image.len() as u64) as usize).expect("in range");
    (file.clone(), rng.below(bytes.len() as u64) as usize)
}

#[test]
fn a_flipped_bit_in_a_sealed_log_is_harmless_or_refused() {
    let world = lived(true);
    let image = world.disk.image();
    let mut rng = Rng::new(7);
    let (mut harmless, mut refused) = (0, 0);
    for round in 0..1_000 {
        let (file, at) = pick(&image, &mut rng);
        let image = world.changed(&file, |bytes| bytes[at] ^= 1 << rng.below(8));
        let what = format!("round {round}: a bit of byte {at} of {file}");
        match whole_or_refused(&world, image, &file, &what) {
            true => harmless += 1,
            false => refused += 1,
        }
    }
    assert!(harmless > 150 && refused > 150, "{harmless} harmless, {refused} refused");
}

#[test]
fn a_zeroed_sector_in_a_sealed_log_is_harmless_or_refused() {
    let world = lived(true);
    let image = world.disk.image();
    let (mut harmless, mut refused) = (0, 0);
    for (file, bytes) in &image {
        for at in (0..bytes.len()).step_by(512) {
            let image = world.changed(file, |bytes| bytes[at..at + 512].fill(0));
            match whole_or_refused(&world, image, file, &format!("the sector at {at} of {file}")) {
                true => harmless += 1,
                false => refused += 1,
            }
        }
    }
    assert!(harmless > 100 && refused > 100, "{harmless} harmless, {refused} refused");
}

#[test]
fn the_fault_of_a_damaged_log_says_what_is_lost() {
    let world = lived(true);
    let (file, at) = place_of(&world, &entry(70, 1, 2_000));
    let image = world.changed(&file, |bytes| bytes[at + 100] ^= 4);
    let fault = world.recovered(image).expect_err("rot");
    assert_eq!(fault.place, format!("{file} at {}", at / 4096 * 4096));
    assert!(fault.cause.contains("entries 70 to 70 are lost"), "{fault}");
    assert!(fault.cause.contains("was durable and is damaged now"), "{fault}");
}

#[test]
fn a_damaged_last_batch_is_cut_unless_it_is_known_to_have_been_durable() {
    // The damage is in a record, or in the header of its batch.
    for (sealed, before) in [(false, 0), (true, 0), (false, 96), (true, 96)] {
        let world = lived(sealed);
        let (file, at) = place_of(&world, &entry(102, 2, 4_500));
        let recovered = world.recovered(world.changed(&file, |bytes| bytes[at - before] ^= 1));
        if sealed {
            let fault = recovered.expect_err("the seal proves it");
            assert!(fault.cause.contains("entries 102 to 102 are lost"), "{fault}");
        } else {
            let log = recovered.expect("it may have been torn");
            assert_eq!(log.entries.last().map(|entry| entry.at), Some(Position::new(101, 2)));
            let RecoveryNote::Cut { entries, .. } = &log.notes[0] else {
                panic!("{:?}", log.notes)
            };
            let gone = (before == 0).then_some((Index(102), Index(102)));
            assert_eq!(*entries, gone);
        }
    }
}

#[test]
fn a_shortened_file_is_harmless_or_refused() {
    let world = lived(true);
    let image = world.disk.image();
    let (mut harmless, mut refused) = (0, 0);
    for (file, bytes) in &image {
        for len in (0..bytes.len()).step_by(1_000) {
            let image = world.changed(file, |bytes| bytes.truncate(len));
            match whole_or_refused(&world, image, file, &format!("{file} cut to {len}")) {
                true => harmless += 1,
                false => refused += 1,
            }
        }
    }
    assert!(harmless > 10 && refused > 100, "{harmless} harmless, {refused} refused");
}

#[test]
fn the_log_of_another_member_or_cluster_is_refused() {
    let world = lived(true);
    let own = identity(99);
    let strangers = [
        WalIdentity { member: MemberId(0xbad), ..own },
        WalIdentity { cluster: ClusterId(0xbad), ..own },
    ];
    for stranger in strangers {
        let disk = MemoryDisk::from_image(world.disk.image());
        let fault = Wal::recover(&disk, stranger, world.options, world.after).err();
        let fault = fault.expect("it is not ours");
        assert!(fault.cause.contains("it belongs to member n1 of cluster cc1"), "{fault}");
    }
}

#[test]
fn a_checkpoint_of_another_history_is_refused() {
    let mut world = lived(true);
    let image = world.disk.image();
    for (after, expected) in [
        (Position::new(60, 7), "has term t1 at that index"),
        (Position::new(200, 2), "ends with entry 102"),
        (Position::new(3, 1), "begins behind entry"),
    ] {
        world.after = after;
        let fault = world.try_restart(image.clone()).expect_err("does not fit");
        assert!(fault.cause.contains(expected), "{fault}");
    }
}

#[test]
fn entries_are_verified_when_read_back() {
    let mut world = lived(true);
    world.disk = MemoryDisk::from_image(with_damaged_entry(&world));
    let read = |from, below| world.wal.entries(&world.disk, Index(from), Index(below), u64::MAX);
    assert_eq!(read(71, 103).expect("these are whole").len(), 32);
    let fault = read(69, 72).expect_err("one of these is not");
    assert!(fault.cause.contains("entries 70 to 70 are damaged"), "{fault}");
}

/// Recovery does not read files below the checkpoint, but their entries can still be read later.
/// Damage in them is found then.
#[test]
fn a_file_that_recovery_skips_gives_the_same_log_and_is_verified_when_read() {
    let image = lived(true).disk.image();
    for after in 50..=102 {
        let mut world = lived(true);
        world.after = Position::new(after, if after < 100 { 1 } else { 2 });
        let log = world.restart(image.clone());
        assert_eq!((log.entries, log.hard_state), world.state().expected(after));
        let kept = world.wal.entries(&world.disk, Index(51), Index(103), u64::MAX);
        assert_eq!(kept.expect("all is whole"), world.state().expected(50).0, "after {after}");
        let terms: Vec<u64> =
            (50..103).filter_map(|i| Some(world.wal.terms.at(Index(i))?.0)).collect();
        assert_eq!(terms, [vec![1; 50], vec![2; 3]].concat(), "after {after}");
    }
    let mut world = lived(true);
    let damaged = with_damaged_entry(&world);
    world.after = Position::new(99, 1);
    world.restart(damaged.clone());
    let read = |from, below| world.wal.entries(&world.disk, Index(from), Index(below), u64::MAX);
    assert_eq!(read(71, 103).expect("these are whole").len(), 32);
    assert!(read(70, 71).expect_err("damaged").cause.contains("entries 70 to 70 are damaged"));
    for after in [60, 70] {
        world.after = Position::new(after, 1);
        let fault = world.try_restart(damaged.clone()).expect_err("its file may hold what is new");
        assert!(fault.cause.contains("entries 70 to 70 are lost"), "{fault}");
    }
}

#[test]
fn recovery_survives_random_damage_to_the_segments() {
    let mut rng = Rng::new(3);
    let image: Vec<Vec<u8>> = segments(&lived(false)).into_values().collect();
    for _ in 0..100 {
        let mut files = image.clone();
        for _ in 0..rng.between(1, 6) {
            let file = rng.below(files.len() as u64) as usize;
            let other = files[rng.below(files.len() as u64) as usize].clone();
            let len = files[file].len().max(1) as u64;
            let at = rng.below(len) as usize & !511;
            match rng.below(4) {
                0 => files[file].truncate(at),
                1 => files[file].iter_mut().skip(at).take(512).for_each(|byte| *byte = 0xa5),
                2 => {
                    let blocks = other.iter().copied().skip(at & !4095).take(4096);
                    let at = rng.below(len) as usize & !4095;
                    files[file].splice(at..(at + 4096).min(len as usize), blocks);
                }
                _ => files[file] = other,
            }
            if files[file].is_empty() {
                files[file] = vec![0; 4096];
            }
        }
        fuzz_recover(&files);
    }
}

/// A file has lost its header and directory. Its data area still shows that the log continued in it.
#[test]
fn the_loss_of_the_newest_segment_header_is_not_mistaken_for_the_end_of_the_log() {
    let world = lived(true);
    let mut image = segments(&world);
    let newest = |bytes: &[u8]| {
        let headers = bytes.chunks(BLOCK).filter_map(Header::decode);
        headers.map(|header| header.number).max()
    };
    let last = image.values_mut().max_by_key(|bytes| newest(bytes)).expect("there are segments");
    let geometry = Geometry::of(last.len() as u64).expect("a segment has one");
    last[..usize::try_from(geometry.data).expect("a small file")].fill(0);
    let fault = world.recovered(image).expect_err("durable batches are lost");
    assert!(fault.cause.contains("is missing now"), "{fault}");
}

/// Segment files contain values as clients have sent them, even after a purge. A value that looks
/// like a batch must not influence recovery.
#[test]
fn a_client_cannot_forge_a_batch() {
    let world = lived(true);
    let mut image = world.disk.image();
    let (last, bytes) = segments(&world).pop_last().expect("there are segments");
    let sequence = sequence_of(&last).expect("only segments are there") + 1;
    let geometry = Geometry::of(bytes.len() as u64).expect("a segment has one");
    let mut retired = vec![7; bytes.len()];
    let data = usize::try_from(geometry.data).expect("a small file");
    retired[..data].fill(0);
    let mut blocks = image.values().flat_map(|bytes| bytes.chunks(BLOCK));
    let real = blocks.find_map(Header::decode).expect("a batch is there");
    let forged = Header { offset: geometry.data, number: 1 << 40, watermark: 1 << 40, ..real };
    retired[data..data + HEADER].copy_from_slice(&forged.encode());
    image.insert(file_name(sequence), retired);
    let log = world.recovered(image).expect("all is there");
    assert_eq!(log.entries.last().map(|entry| entry.at), Some(Position::new(102, 2)));
}
