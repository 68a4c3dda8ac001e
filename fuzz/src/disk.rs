//! Opens a damaged data folder.

use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::id::RevSub;
use holdfast_core::store::View;
use holdfast_storage::disk::MemoryDisk;
use holdfast_storage::engine::{Engine, EngineOptions, Inspection, ValueCache};

use crate::patch::patched;
use crate::seeds;

/// Opens a valid checkpoint after damaging its files, including the superblock. An accepted
/// checkpoint must be readable to its end, or return errors.
pub fn checkpoint(data: &[u8]) {
    let Some((base, patches)) = data.split_first() else { return };
    let (names, mut files): (Vec<_>, Vec<_>) = seeds::checkpoint(*base).into_iter().unzip();
    patched(&mut files, patches);
    let disk = Arc::new(MemoryDisk::from_image(names.into_iter().zip(files).collect()));
    let options =
        EngineOptions { cache: Arc::new(ValueCache::new(64 << 10)), ..EngineOptions::default() };
    if let Ok(readable) = Inspection::new(disk.clone(), &options) {
        read_all(&readable);
    }
    let Ok(engine) = Engine::open(disk.clone(), seeds::IDENTITY, options.clone()) else { return };
    read_all(&engine);
    let mark = engine.mark();
    drop(engine);
    let again = Engine::open(disk, seeds::IDENTITY, options);
    assert_eq!(again.map(|engine| engine.mark()), Ok(mark), "opened once, opened again");
}

/// Reads everything in a view, because damaged values are detected only when they are read.
pub(crate) fn read_all(view: &impl View) {
    let all = KeyRange { start: Default::default(), end: RangeEnd::Open };
    let mut rows = Vec::new();
    view.scan(&all, &mut |_, row| {
        rows.push(*row);
        ControlFlow::Continue(())
    });
    for row in &rows {
        if let Ok(record) = view.record(row.modified) {
            assert_eq!(record.at, row.modified, "a row finds its own record");
        }
    }
    // An error is allowed here, a panic is not.
    let _ = view.records(RevSub::new(0, 0), &mut |_| ControlFlow::Continue(()));
}
