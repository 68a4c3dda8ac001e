//! Tests of the first and the newest formats: old files open, and new checkpoints write only what
//! has changed.

use std::path::Path;
use std::sync::Arc;

use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::RevSub;
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Store, View};
use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{FileName, Image, MemoryDisk};
use holdfast_storage::engine::{Engine, EngineOptions};

use super::model::scan;
use super::rig::Rig;

/// A data folder in the oldest formats of the state: superblock 2, manifest 1, value file 1.
/// `gone` was put and deleted, then `key-N` was put for N from 1 on, with `value N ` 3N times.
fn first_release() -> Image {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/manifest1");
    let files = std::fs::read_dir(folder).expect("the fixture is committed").map(|file| {
        let file = file.expect("it can be listed");
        let name = FileName::new("data", file.file_name().to_str().expect("it is ASCII"));
        (name, std::fs::read(file.path()).expect("it can be read"))
    });
    files.collect()
}

#[test]
fn data_of_the_first_release_opens_unchanged() {
    let disk = Arc::new(MemoryDisk::from_image(first_release()));
    let identity = Engine::identity(&*disk).expect("it has a superblock");
    let engine = Engine::open(disk.clone(), identity, EngineOptions::default()).expect("it opens");
    assert!(engine.row(b"gone").expect("it was not compacted").is_tombstone());
    let rows = scan(&engine, &KeyRange { start: "key-".into(), end: RangeEnd::Open });
    assert!(rows.len() >= 30 && rows.len() as i64 == engine.mark().revision.0 - 3);
    for (key, row) in rows {
        let number: usize = String::from_utf8_lossy(&key[4..]).parse().expect("it is a number");
        let record = engine.record(row.modified).expect("its value is in a file");
        let value = KeyValue::decode(&record.kv).expect("it is a pair").value;
        assert_eq!(value, format!("value {number} ").repeat(3 * number).as_bytes());
    }
    assert!(disk.image() == first_release());
}

/// Puts or deletes the keys with these numbers, and makes a checkpoint.
fn change(rig: &mut Rig, numbers: impl Iterator<Item = u64>, reclaim: Reclaim, rng: &mut Rng) {
    rig.model.mark.revision.0 += 1;
    rig.model.mark.applied.index.0 += 1;
    let mut batch = Batch::new(rig.model.mark);
    for (sub, number) in (0..).zip(numbers) {
        let at = RevSub { main: rig.model.mark.revision, sub };
        batch.push(rig.model.write(format!("key {number:08}").into(), at, rng));
    }
    rig.engine.absorb(&mut batch);
    rig.save(reclaim);
}

#[test]
fn a_checkpoint_writes_the_changes_until_they_reach_their_share_of_the_pages() {
    let rng = &mut Rng::new(1);
    // This seed has the default sizes.
    let mut rig = Rig::empty(1, 3);
    change(&mut rig, 0..10_000, Reclaim::Nothing, rng);
    let pages = rig.disk.find(".pages");
    let share = rig.disk.len(&pages) * 12 / 100 / 4096;
    assert!(share >= 5);
    for files in 1..=share {
        // Each of these keys is in a page of its own.
        change(&mut rig, (0..50).map(|nth| nth * 200), Reclaim::Nothing, rng);
        assert_eq!((rig.disk.find(".pages"), rig.disk.count(".changes")), (pages.clone(), files));
        assert_eq!(rig.disk.len(&rig.disk.find(".changes")), 4096);
    }
    rig.reopen(3);
    change(&mut rig, 0..200, Reclaim::Nothing, rng);
    assert!(rig.disk.find(".pages") != pages && rig.disk.count(".changes") == 0);
    rig.crash(rng);
}

#[test]
fn small_value_files_are_merged() {
    let rng = &mut Rng::new(2);
    let mut rig = Rig::empty(1, 3);
    for number in 0..100 {
        change(&mut rig, number..=number, Reclaim::SmallFiles, rng);
    }
    assert!(rig.disk.count(".values") < 60, "large values stay in files of their own");
    rig.crash(rng);
}
