//! Tests single conditions and bounds of batches and of the witness file (`wal/end`).

use holdfast_core::entry::Append;
use holdfast_core::id::{Index, Position, Term, WalSeq};

use super::world::{World, entry, hard_state};
use crate::disk::{BLOCK, Buffer, Disk, DiskOp, FileName, MemoryDisk};
use crate::wal::RecoveryNote;
use crate::wal::batch::{HEADER, Header, RECORD, RESTART};
use crate::wal::pending::Pending;
use crate::wal::segment::file_name;

/// A log with a batch of three entries of 100 bytes, and the file and the header of that batch.
fn written() -> (World, FileName, Header) {
    let mut world = World::new(64 << 10, 2);
    world.append((1..=3).map(|index| entry(index, 1, 100)).collect(), hard_state(1, 0, 0));
    let found = world.waiting.iter().find_map(|(_, op)| {
        let DiskOp::Write { file, parts, .. } = op else { return None };
        Some((file.clone(), Header::decode(&parts[0].1)?))
    });
    let (file, header) = found.expect("the batch waits");
    world.perform_all();
    (world, file, header)
}

#[test]
fn a_header_with_an_impossible_index_or_batch_number_is_refused() {
    let (header, limit) = (written().2, u64::MAX / 2);
    let cases = [
        (1, 1, true),
        (limit - 1, limit - 1, true),
        (0, 1, false),
        (limit, 1, false),
        (1, limit, false),
    ];
    for (first, number, is_valid) in cases {
        let header = Header { first: Index(first), number, ..header };
        assert_eq!(Header::decode(&header.encode()), is_valid.then_some(header));
    }
}

#[test]
fn a_batch_is_read_only_if_its_header_fits_its_place_and_its_records() {
    let (world, file, good) = written();
    for header in [
        good.clone(),
        Header { uuid: good.uuid ^ 1, ..good },
        Header { offset: good.offset + BLOCK as u64, ..good },
        Header { body_len: good.body_len + 8, ..good },
        Header { body_crc: good.body_crc ^ 1, ..good },
        Header { count: 2, ..good },
        Header { count: 4, ..good },
        Header { first: Index(2), ..good },
        Header { last_term: Term(2), ..good },
    ] {
        let place = good.offset as usize..good.offset as usize + HEADER;
        let image = world.changed(&file, |bytes| bytes[place].copy_from_slice(&header.encode()));
        let read = world.wal.locate(Index(1), Index(4), u64::MAX);
        let is_read = read.entries(&MemoryDisk::from_image(image)).is_ok();
        assert_eq!(is_read, header == good, "{header:?}");
    }
}

#[test]
fn a_read_returns_at_least_one_entry_and_more_only_within_its_limits() {
    let mut world = written().0;
    world.write(vec![entry(4, 1, 1)], hard_state(1, 0, 0));
    for (below, bytes, last) in
        [(5, 0, 1), (5, 199, 1), (5, 200, 2), (5, 300, 3), (5, 301, 4), (3, 301, 2)]
    {
        let read = world.wal.locate(Index(1), Index(below), bytes).entries(&world.disk);
        let indexes = read.expect("they are whole").into_iter().map(|entry| entry.at.index.0);
        assert!(indexes.eq(1..=last), "{bytes} bytes below {below}");
    }
}

#[test]
fn an_append_joins_a_batch_only_if_it_is_consecutive_fits_and_follows_no_restart() {
    let (hard_state, seq, both) = (hard_state(1, 0, 0), WalSeq(1), HEADER + 2 * (RECORD + 8));
    let append = |index| Append { seq, hard_state, entries: vec![entry(index, 1, 8)] };
    let mut batch =
        Pending::new(Buffer::with_capacity(BLOCK), Position::default(), hard_state, seq);
    batch.add(&append(1));
    assert_eq!([1, 2, 3].map(|index| batch.takes(&append(index), both)), [false, true, false]);
    assert!(!batch.takes(&append(2), both - 1));
    batch.flags = RESTART;
    assert!(!batch.takes(&append(2), both));
}

#[test]
fn the_two_copies_in_the_witness_file_are_written_alternately_unless_it_is_short() {
    let (mut world, block) = (written().0, BLOCK as u64);
    let mut rewrite = |len: u64| {
        world.wal.rewrite_witness(Some(len), &mut world.waiting);
        let [(_, DiskOp::Write { parts, .. })] = &world.waiting[..] else { panic!("one write") };
        let copies: Vec<u64> = parts.iter().map(|(offset, _)| offset / block).collect();
        world.perform_all();
        copies
    };
    for len in [0, block, 2 * block - 1] {
        assert_eq!(rewrite(len), [0, 1], "{len} bytes");
    }
    let turns = [2 * block, 2 * block, 3 * block].map(rewrite);
    assert!(turns == [[0], [1], [0]] || turns == [[1], [0], [1]], "{turns:?}");
}

/// The power fails while a segment is begun. Its batches reach the disk, and its header does not.
#[test]
fn a_batch_in_a_file_without_header_counts_as_torn_only_if_a_later_batch_exists() {
    let begins_segment = |op: &DiskOp| match op {
        DiskOp::Write { file, parts, .. } => {
            *file == file_name(2) && parts.iter().any(|(offset, _)| *offset == 0)
        }
        _ => false,
    };
    for has_later in [false, true] {
        let mut world = written().0;
        let first = (4..40).find(|index| {
            world.perform_all();
            world.append(vec![entry(*index, 1, 100)], hard_state(1, 0, 0));
            world.waiting.iter().any(|(_, op)| begins_segment(op))
        });
        let first = first.expect("a segment has fewer batches");
        if has_later {
            world.append(vec![entry(first + 1, 1, 100)], hard_state(1, 0, 0));
        }
        for (_, op) in world.waiting.drain(..) {
            world.disk.perform(op).expect("this disk does not fail");
        }
        let image = world.changed(&file_name(2), |bytes| bytes[..2 * BLOCK].fill(0));
        let log = world.restart_checked(image);
        assert_eq!(log.entries.len() as u64, first - 1);
        let is_cut = log.notes.iter().any(|note| matches!(note, RecoveryNote::Cut { .. }));
        assert_eq!(is_cut, has_later, "{:?}", log.notes);
    }
}
