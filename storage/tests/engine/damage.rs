//! Tests that damaged, shortened or missing files give faults that name them, never wrong data.

use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::{LeaseId, Position, RevSub, Revision};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Change, Fault, Mark, Record, Row, Store, Table, View};
use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{Buffer, Disk, DiskOp, FileName};
use holdfast_storage::engine::{Damage, Engine};

use super::faulty_disk::FaultyDisk;
use super::rig::{Rig, identity, options};

const STRIDE: usize = 16 << 10;

fn checkpointed(seed: u64) -> Rig {
    let rng = &mut Rng::new(seed);
    // The default sizes allow no change file beside so few pages.
    let mut rig = Rig::empty(1, 3);
    for round in 0..80 {
        rig.absorb(rng);
        if round % 20 == 19 {
            rig.checkpoint();
        }
        if round == 19 {
            // The options of this seed allow many change files.
            rig.reopen(14 + 84 * seed);
        }
    }
    rig
}

fn open(disk: FaultyDisk) -> Result<Engine, Fault> {
    Engine::open(Arc::new(disk), identity(1), options(1))
}

fn open_and_read(disk: FaultyDisk) -> Result<Engine, Fault> {
    let engine = open(disk)?;
    engine.records(RevSub::default(), &mut |_| ControlFlow::Continue(()))?;
    Ok(engine)
}

#[test]
fn every_flipped_bit_of_a_sealed_file_is_found_and_its_file_named() {
    let rig = checkpointed(1);
    let rng = &mut Rng::new(2);
    for suffix in [".manifest", ".pages", ".changes", ".values"] {
        let file = rig.disk.find(suffix);
        let bits = rig.disk.len(&file) as u64 * 8;
        for _ in 0..150 {
            let bit = rng.below(bits) as usize;
            let disk = rig.disk.damaged(&file, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
            let fault = open_and_read(disk).err().expect("the damage is found");
            assert!(
                fault.place.contains(&file.to_string()),
                "{fault} does not name {file}, bit {bit}"
            );
        }
    }
}

#[test]
fn a_damaged_block_harms_only_its_own_records() {
    let rig = checkpointed(3);
    let file = rig.disk.find(".values");
    let disk = rig.disk.damaged(&file, |bytes| bytes[41] ^= 1);
    let engine = open(disk).expect("blocks are verified when they are read");
    let readable = rig.model.readable();
    let outcomes: Vec<_> =
        readable.iter().map(|(at, record)| (record, engine.record(*at))).collect();
    let (bad, good): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(|(_, found)| found.is_err());
    assert!(!bad.is_empty() && !good.is_empty());
    assert!(good.iter().all(|(record, found)| found.as_ref() == Ok(record)));
    assert!(
        bad.iter().all(|(_, f)| f.as_ref().unwrap_err().place == format!("{file} at offset 0"))
    );
    let fault = bad[0].1.as_ref().unwrap_err();
    assert!(fault.is_damage() && fault.cause == "the block's checksum does not match", "{fault}");
    assert_eq!(engine.fault(), None, "damage that a peer can repair does not end the member");
}

#[test]
fn a_reread_block_counts_as_intact_only_if_it_is_intact_on_the_medium() {
    let rig = checkpointed(3);
    let file = rig.disk.find(".values");
    let (good, mut bad) = (rig.disk.bytes(&file), rig.disk.bytes(&file));
    bad[41] ^= 1;
    let cases = [
        (&good, &good, 0, false),
        (&bad, &good, 1, false),
        (&good, &bad, 1, true),
        (&bad, &bad, 1, true),
    ];
    for (medium, cache, places, lacks_values) in cases {
        let disk = Arc::new(rig.disk.damaged(&file, |bytes| bytes.clone_from(&bad)));
        let mut engine = Engine::open(disk.clone(), identity(1), options(1)).expect("it opens");
        let scan =
            |engine: &Engine| engine.records(RevSub::default(), &mut |_| ControlFlow::Continue(()));
        scan(&engine).expect_err("the block is damaged");
        disk.damage(&file, |bytes| bytes.clone_from(medium));
        disk.cached.lock().unwrap().insert(file.clone(), cache.clone());
        let (mut ops, mut wants_checkpoint) = (Vec::new(), false);
        while let Some(out) = engine.continue_repairs(&mut ops) {
            wants_checkpoint |= out.wants_checkpoint;
            while let Some((token, op)) = ops.pop() {
                engine.completed(token.number, disk.perform(op), &mut ops);
            }
        }
        assert_eq!(engine.damage(), Damage { places, lacks_values });
        assert_eq!(wants_checkpoint, places > 0 && !lacks_values);
        assert_eq!(scan(&engine).is_err(), lacks_values);
    }
}

#[test]
fn a_scan_ends_where_the_damage_begins() {
    let rig = checkpointed(3);
    // The middle of a small file may be its footer.
    let files = rig.disk.names().into_iter().filter(|name| name.ends_with(".values"));
    let file = files.map(|name| FileName(name.into())).max_by_key(|file| rig.disk.len(file));
    let file = file.expect("there are values");
    let disk = rig.disk.damaged(&file, |bytes| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
    });
    let (one, other) = (open(disk.copy()), open(disk));
    let (one, other) = (one.expect("it opens"), other.expect("it opens"));
    let readable = rig.model.readable();
    let good = readable.keys().take_while(|at| one.record(**at).is_ok()).count();
    let mut seen = 0;
    let scanned = other.records(RevSub::default(), &mut |record| {
        seen += usize::from(readable.contains_key(&record.at));
        ControlFlow::Continue(())
    });
    assert!(scanned.is_err() && good > 0 && good < readable.len());
    assert_eq!(seen, good);
}

#[test]
fn shortened_swapped_and_missing_files_are_refused() {
    let rig = checkpointed(4);
    let other = checkpointed(5);
    for suffix in [".manifest", ".pages", ".changes", ".values"] {
        let file = rig.disk.find(suffix);
        for cut in [1, 4096, rig.disk.len(&file)] {
            let disk = rig.disk.damaged(&file, |bytes| bytes.truncate(bytes.len() - cut));
            refused(disk, &file);
        }
        let mut foreign = other.disk.bytes(&other.disk.find(suffix));
        foreign.resize(rig.disk.len(&file), 0);
        refused(rig.disk.damaged(&file, |bytes| *bytes = foreign), &file);
        let disk = rig.disk.copy();
        disk.remove(&file);
        refused(disk, &file);
    }
}

fn refused(disk: FaultyDisk, file: &FileName) {
    let fault = open(disk).err().expect("it is refused");
    assert!(fault.place.contains(&file.to_string()), "{fault} does not name {file}");
}

#[test]
fn one_good_copy_of_the_superblock_is_enough_and_having_none_is_a_fault() {
    let rig = checkpointed(6);
    let superblock = rig.disk.find("superblock");
    let damaged = |copies: &[usize]| {
        rig.disk.damaged(&superblock, |bytes| {
            copies.iter().for_each(|copy| bytes[copy * STRIDE + 60] ^= 1)
        })
    };
    // There were five checkpoints, including the first state. So the last one is in the copies 0
    // and 1.
    for copies in [&[0][..], &[1], &[2], &[3], &[0, 2, 3], &[1, 2, 3]] {
        rig.model.assert_equal(&open(damaged(copies)).expect("a good copy is left"));
    }
    let fault = open(damaged(&[0, 1])).err().expect("the older state is gone");
    assert!(fault.place.ends_with(".manifest"), "{fault}");
    let fault = open(damaged(&[0, 1, 2, 3])).err().expect("there is nothing to go by");
    assert_eq!(fault.place, "snap/db/superblock");
    assert!(fault.cause.contains("copy 3: its checksum does not match"), "{fault}");
    let empty = open(FaultyDisk::default()).err().expect("nothing is there");
    assert_eq!(empty.place, "snap/db/superblock");
    assert_eq!(Engine::exists(&FaultyDisk::default()), Ok(false));
}

/// A killed process leaves its last manifest only in the system's cache.
#[test]
fn a_manifest_is_synced_before_it_replaces_a_damaged_superblock() {
    let rig = checkpointed(6);
    let (disk, file) = (Arc::new(rig.disk.copy()), rig.disk.find(".manifest"));
    let parts = vec![(0, Buffer::from_slice(&disk.bytes(&file)))];
    disk.remove(&file);
    disk.perform(DiskOp::Create { file: file.clone(), len: 0 }).expect("is created");
    disk.perform(DiskOp::Write { file, parts, sync: false }).expect("is written");
    disk.damage(&disk.find("superblock"), |bytes| bytes[..2 * STRIDE].fill(0));

    Engine::rescue(disk.clone(), identity(1), options(1), &|_| true).expect("it opens");
    for seed in 0..8 {
        let after = open(disk.crash(Vec::new(), &mut Rng::new(seed)));
        rig.model.assert_equal(&after.expect("the state is durable"));
    }
}

#[test]
fn hot_blocks_are_read_once() {
    let mut rig = checkpointed(7);
    rig.reopen(1);
    let at = *rig.model.readable().keys().next().expect("there are records");
    rig.engine.record(at).expect("it can be read");
    let reads = rig.disk.reads();
    for _ in 0..100 {
        rig.engine.record(at).expect("it can be read");
    }
    assert_eq!(rig.disk.reads(), reads);
}

#[test]
fn reading_the_first_of_many_large_values_does_not_load_them_all() {
    let mut rig = Rig::with_keys((2..22).map(|byte| vec![byte; 200 << 10]), &mut Rng::new(9));
    let at: Vec<RevSub> = (2..22).map(|main| RevSub::new(main, 0)).collect();
    rig.checkpoint();
    let mut reads = |wanted: usize| {
        rig.reopen(1);
        let (before, mut seen) = (rig.disk.reads(), 0);
        rig.engine
            .pairs(&at, &mut |pair| {
                assert!(pair.len() > 200 << 10);
                seen += 1;
                if seen == wanted { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
            .expect("they can be read");
        assert_eq!(seen, wanted);
        rig.disk.reads() - before
    };
    let (one, all) = (reads(1), reads(at.len()));
    assert!(one * 10 <= all, "{one} reads for one, {all} for all");
}

/// A block repaired from a peer can contain a put that refers to a tombstone that only the peer
/// still has.
#[test]
fn a_put_may_name_a_deletion_that_this_member_has_reclaimed() {
    let mut rig = Rig::empty(1, 3);
    let (at, compacted) = (RevSub::new(9, 0), Revision(7));
    let mark = Mark { applied: Position::new(9, 1), revision: at.main, compacted };
    let kv = KeyValue { key: b"a", version: 1, ..KeyValue::default() }.encode();
    let record = Record { at, prev: Some(RevSub::new(5, 0)), tombstone: false, kv };
    let row =
        Row { modified: at, created: at.main, version: 1, lease: LeaseId::NONE, value_len: 0 };
    let progress = [&7_u64.to_be_bytes()[..], &[0; 4]].concat().into();
    let mut batch = Batch::new(mark);
    batch.push(Change::Write { key: "a".into(), row, record: record.clone() });
    batch.push(Change::Set { table: Table::Meta, key: "compaction".into(), value: progress });
    rig.engine.absorb(&mut batch);
    rig.model.mark = mark;
    rig.save(Reclaim::SparseFiles);
    assert_eq!(rig.open(1).record(at), Ok(record));
}
