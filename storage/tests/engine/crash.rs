//! Random runs of the engine with checkpoints, failed writes and power cuts, and with readers of
//! old states.

use std::io::ErrorKind;
use std::sync::Arc;

use holdfast_core::id::{MemberId, RevSub};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Mark, Store, View};
use holdfast_core::support::rng::Rng;
use holdfast_storage::engine::{Engine, EngineEvent};

use super::faulty_disk::FaultyDisk;
use super::model::records;
use super::rig::{Rig, counts_for, identity, meta, options};

#[test]
fn any_run_of_the_engine_matches_its_model_and_a_crash_leaves_a_checkpoint() {
    let mut crashes = 0;
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let mut rig = Rig::new(1, rng);
        let mut readers = Vec::new();
        for _ in 0..400 {
            match rng.below(100) {
                0..35 => rig.absorb(rng),
                35..50 => rig.publish(),
                50..58 => drop(rig.begin_checkpoint()),
                58..93 => {
                    let events = rig.complete_one();
                    assert!(events.iter().all(|e| matches!(e, EngineEvent::Checkpointed { .. })));
                }
                93..95 => {
                    let events = rig.fail_one(ErrorKind::StorageFull, rng);
                    assert!(!events.iter().any(|e| matches!(e, EngineEvent::Poisoned(_))));
                    assert_eq!(rig.engine.fault(), None);
                }
                95..97 => {
                    readers.truncate(4);
                    readers.insert(0, (rig.engine.snapshot(), rig.published.clone()));
                }
                97 => rig.assert_equal(),
                _ => {
                    crashes += 1;
                    readers.iter().for_each(|(view, model)| model.assert_equal(view));
                    readers.clear();
                    if rng.chance(50) {
                        rig.kill(rng);
                    }
                    rig.crash(rng);
                }
            }
        }
        rig.assert_equal();
        readers.iter().for_each(|(view, model)| model.assert_equal(view));
    }
    assert!(crashes > 200, "the runs crashed {crashes} times");
}

#[test]
fn everything_is_read_back_from_a_checkpoint_alone() {
    let rng = &mut Rng::new(4);
    let mut rig = Rig::lived(200, 5, rng);
    rig.reopen(9);
    assert!(rig.model.records.len() > 500);
}

#[test]
fn a_checkpoint_without_new_records_writes_no_value_file() {
    let rng = &mut Rng::new(5);
    let mut rig = Rig::new(1, rng);
    rig.advance(1, rng);
    let before = rig.disk.count("values");
    for _ in 0..3 {
        rig.checkpoint();
        rig.assert_no_leftovers();
    }
    assert_eq!(rig.disk.count("values"), before);
}

#[test]
fn a_full_disk_at_any_operation_only_abandons_the_checkpoint() {
    let rng = &mut Rng::new(6);
    let mut rig = Rig::new(1, rng);
    for failing in 0.. {
        (0..20).for_each(|_| rig.absorb(rng));
        rig.publish();
        assert!(rig.begin_checkpoint());
        assert!(!rig.begin_checkpoint(), "one at a time");
        let mut events = Vec::new();
        for _ in 0..failing {
            events.extend(rig.complete_one());
        }
        if !events.is_empty() {
            assert!(failing > 6, "values, pages, manifest, superblock");
            break;
        }
        let events = rig.fail_one(ErrorKind::StorageFull, rng);
        assert!(matches!(events[..], [EngineEvent::CheckpointFailed { .. }]), "{events:?}");
        assert!(rig.perform_all().is_empty());
        rig.assert_equal();
        let disk = rig.disk.crash(Vec::new(), rng);
        let engine = Engine::open(Arc::new(disk), identity(1), options(1)).unwrap();
        // The superblock of any failed checkpoint may have reached the disk.
        let begun = rig.begun.iter().find(|begun| begun.mark == engine.mark());
        begun.unwrap_or(&rig.durable).assert_equal(&engine);
    }
    rig.checkpoint();
    rig.assert_no_leftovers();
    rig.reopen(1);
}

#[test]
fn a_superblock_write_that_fails_for_another_reason_than_space_stops_the_engine() {
    let rng = &mut Rng::new(7);
    let mut rig = Rig::new(1, rng);
    rig.absorb(rng);
    rig.checkpoint_up_to_superblock();
    let events = rig.fail_one(ErrorKind::Other, rng);
    assert!(
        matches!(&events[..], [EngineEvent::Poisoned(fault)] if fault.place == "snap/db/superblock")
    );
    assert!(rig.engine.fault().is_some());
    assert!(!rig.begin_checkpoint());
}

#[test]
fn large_keys_and_values_survive_a_checkpoint_and_a_restart() {
    let keys = (2..6).map(|last| [vec![b'x'; 1 << 20], vec![last]].concat());
    let mut rig = Rig::with_keys(keys, &mut Rng::new(8));
    rig.assert_engine_equal();
    rig.checkpoint();
    rig.reopen(1);
    assert!(records(&rig.engine, RevSub::new(4, 0)).len() == 2);
}

#[test]
fn an_index_that_ends_at_a_piece_boundary_survives_a_power_cut() {
    const PIECE: usize = 1 << 20;
    let rng = &mut Rng::new(11);
    let mut full_pieces = 0;
    // A long key takes one page of the index for each 4 KiB, so these lengths cross 256 and 512
    // pages.
    for pages in (250..258).chain(506..514) {
        let mut rig = Rig::with_keys([vec![b'x'; pages * 4096]], rng);
        rig.checkpoint();
        full_pieces += usize::from(rig.disk.len(&rig.disk.find(".pages")).is_multiple_of(PIECE));
        rig.crash(rng);
    }
    assert_eq!(full_pieces, 2, "an index of 256 pages and one of 512 are among them");
}

#[test]
fn a_folder_is_used_by_its_own_member_only() {
    let rng = &mut Rng::new(9);
    let rig = Rig::new(1, rng);
    assert_eq!(Engine::exists(&*rig.disk), Ok(true));
    assert_eq!(Engine::identity(&*rig.disk), Ok(identity(1)));
    let refused = Engine::open(rig.disk.clone(), identity(2), options(1)).err().expect("refused");
    assert!(refused.cause.contains("member n1 of cluster cc"), "{refused}");
    assert!(refused.cause.contains("this is member n2"), "{refused}");
    let (genesis, meta) = (Batch::new(Mark::EMPTY), meta(Mark::EMPTY.applied));
    let again = Engine::create(rig.disk.clone(), identity(1), options(1), genesis, meta);
    assert!(again.err().expect("refused").cause.contains("already"));
    rig.model.assert_equal(&Engine::open(rig.disk, identity(1), options(1)).unwrap());
}

#[test]
fn a_crash_while_the_first_state_is_made_leaves_none_or_all_of_it() {
    let create = |disk: Arc<FaultyDisk>| {
        let genesis = super::model::Model::new().batch(&mut Rng::new(3));
        let meta = meta(genesis.mark().applied);
        Engine::create(disk, identity(1), options(1), genesis, meta)
    };
    for orders in 0.. {
        let failing = Arc::new(FaultyDisk::default());
        *failing.operations_left.lock().unwrap() = Some(orders);
        let created = create(failing.clone()).is_ok();
        let disk = Arc::new(failing.crash(Vec::new(), &mut Rng::new(orders)));
        assert_eq!(Engine::exists(&*disk), Ok(created), "after {orders} orders");
        if created {
            assert!(orders > 6);
            assert!(Engine::open(disk, identity(1), options(1)).is_ok());
            return;
        }
        assert!(create(disk).is_ok(), "it can be tried again");
    }
}

#[test]
fn publishing_gives_each_reader_its_own_state() {
    let rng = &mut Rng::new(10);
    let mut rig = Rig::new(1, rng);
    let before = rig.engine.snapshot();
    let model = rig.published.clone();
    rig.absorb(rng);
    model.assert_equal(&rig.engine.snapshot());
    rig.publish();
    rig.published.assert_equal(&rig.engine.snapshot());
    model.assert_equal(&before);
    let elsewhere = std::thread::spawn(move || model.assert_equal(&before));
    elsewhere.join().expect("a snapshot can be read on another thread");
    assert_eq!(rig.engine.checkpoint().0.voters, [MemberId(1), MemberId(2)]);
    assert!(rig.engine.mark().applied > rig.durable.mark.applied);
}

#[test]
fn checkpoints_reclaim_the_space_of_compacted_records() {
    let rng = &mut Rng::new(8);
    let mut rig = Rig::new(1, rng);
    for _ in 0..20 {
        (0..30).for_each(|_| rig.absorb(rng));
        rig.save(Reclaim::Nothing);
    }
    let mut batch = Batch::new(rig.model.mark);
    rig.model.compact(rig.model.mark.revision, &mut batch);
    batch.set_mark(rig.model.mark);
    rig.engine.absorb(&mut batch);
    let mut before = rig.engine.kept_bytes();
    let needed: u64 = rig.model.readable().values().map(counts_for).sum();
    assert!(before > needed * 5, "{before} bytes for {needed}");
    loop {
        rig.save(Reclaim::SparseFiles);
        rig.assert_equal();
        rig.assert_no_leftovers();
        let kept = rig.engine.kept_bytes();
        assert!(kept <= before);
        if kept == before {
            break;
        }
        before = kept;
    }
    assert!(before < needed * 5 / 4, "{before} bytes for {needed}");
    rig.crash(rng);
}
