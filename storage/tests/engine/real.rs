//! Tests the storage engine on a real directory.

use std::sync::Arc;

use holdfast_core::message::SnapshotMeta;
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::Store;
use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{Disk, FileDisk};
use holdfast_storage::engine::{Engine, EngineEvent};

use super::model::Model;
use super::rig::{identity, meta, options};

fn checkpoint(engine: &mut Engine, disk: &dyn Disk, meta: SnapshotMeta) {
    let (mut ops, mut events) = (Vec::new(), Vec::new());
    drop(engine.publish());
    assert!(engine.begin_checkpoint(meta, Reclaim::Nothing, &mut ops));
    while let Some((token, op)) = ops.pop() {
        events.extend(engine.completed(token.number, disk.perform(op), &mut ops));
    }
    assert!(matches!(events[..], [EngineEvent::Checkpointed { .. }]), "{events:?}");
}

#[test]
fn a_real_directory_keeps_the_state() {
    let scratch = tempfile::tempdir().expect("a folder");
    let dir = scratch.path().join("member");
    let rng = &mut Rng::new(1);
    let mut model = Model::new();
    let open = || Arc::new(FileDisk::open_with(&dir, Default::default()).expect("it is free"));
    {
        let disk = open();
        let genesis = model.batch(rng);
        let at = meta(model.mark.applied);
        let mut engine = Engine::create(disk.clone(), identity(1), options(1), genesis, at)
            .expect("an empty directory takes a new engine");
        for _ in 0..3 {
            (0..20).for_each(|_| engine.absorb(&mut model.batch(rng)));
            checkpoint(&mut engine, &*disk, meta(model.mark.applied));
            model.assert_equal(&engine);
        }
    }
    let disk = open();
    model.assert_equal(&Engine::open(disk.clone(), identity(1), options(2)).expect("it opens"));
    let files = disk.list("data").expect("the folder is there");
    assert_eq!(
        files.len(),
        3 + 3 + 4,
        "superblock, manifest, pages, changes and values: {files:?}"
    );
}
