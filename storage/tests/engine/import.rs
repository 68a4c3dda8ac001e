//! Tests that an imported state equals a model with the same batches, even after a crash.

use std::sync::Arc;

use holdfast_core::entry::HardState;
use holdfast_core::id::{ClusterId, Incarnation, MemberId, Position, Term};
use holdfast_core::store::Store;
use holdfast_core::support::rng::Rng;
use holdfast_storage::engine::{Engine, Import};
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};

use super::faulty_disk::FaultyDisk;
use super::model::Model;
use super::rig::{identity, meta, options};

fn import(disk: &Arc<FaultyDisk>, batches: u64, rng: &mut Rng) -> (Import, Model) {
    let import = Import::new(disk.clone(), identity(1), options(rng.next()));
    let mut import = import.expect("there is no state").with_files_of(5_000 + rng.below(50_000));
    if rng.chance(50) {
        import = import.with_threads();
    }
    let mut model = Model::new();
    for _ in 0..batches {
        import.absorb(&mut model.batch(rng));
    }
    assert_eq!(import.fault(), None);
    (import, model)
}

#[test]
fn an_imported_state_is_opened_like_any_other() {
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let disk = Arc::new(FaultyDisk::default());
        // An interrupted import leaves files, but no state.
        let (unfinished, _) = import(&disk, rng.below(100), rng);
        drop(unfinished);
        let disk = Arc::new(disk.crash(Vec::new(), rng));
        assert_eq!(Engine::exists(&*disk), Ok(false));

        let (import, model) = import(&disk, rng.below(300), rng);
        model.assert_equal(&import);
        import.finish(meta(model.mark.applied)).expect("the disk works");
        let disk = Arc::new(disk.crash(Vec::new(), rng));
        let engine = Engine::open(disk.clone(), identity(1), options(rng.next()));
        let engine = engine.expect("it is whole");
        model.assert_equal(&engine.snapshot());
        assert_eq!(engine.log_restart(), model.mark.applied);
        let count = |suffix| disk.count(suffix);
        assert_eq!((count(".pages"), count(".manifest")), (1, 1), "the first import left files");
        let again = Import::new(disk, identity(1), options(0));
        assert!(again.is_err_and(|fault| fault.cause == "there is a state already"));
    }
}

#[test]
fn a_full_disk_ends_an_import() {
    let disk = Arc::new(FaultyDisk::default());
    let (import, mut model) = import(&disk, 10, &mut Rng::new(1));
    let mut import = import.with_threads();
    disk.set_full(true);
    let rng = &mut Rng::new(2);
    while import.fault().is_none() {
        import.absorb(&mut model.batch(rng));
    }
    let fault = import.finish(meta(model.mark.applied)).expect_err("a write has failed");
    assert_eq!(fault.what, "cannot create the data of this member");
}

#[test]
fn a_log_can_begin_after_a_given_entry() {
    let (disk, at) = (FaultyDisk::default(), Position::new(5, 3));
    let identity = |incarnation| WalIdentity {
        cluster: ClusterId(0xc),
        member: MemberId(1),
        incarnation: Incarnation(incarnation),
        boot: 1,
    };
    let options = WalOptions { segment_bytes: 64 << 10, ..WalOptions::default() };
    let hard_state = HardState { term: Term(3), vote: None, commit: at.index };
    Wal::create_behind(&disk, identity(1), options, at, hard_state).expect("the disk is empty");
    let mut disk = disk;
    for start in 2..5 {
        disk = disk.crash(Vec::new(), &mut Rng::new(start));
        let (wal, recovered) =
            Wal::recover(&disk, identity(start), options, at).expect("it is whole");
        assert_eq!(wal.last(), at);
        assert_eq!((recovered.entries.len(), recovered.hard_state), (0, hard_state));
    }
}
