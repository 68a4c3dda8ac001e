//! Copies a restored state. The copy depends only on the data, not on how the state was restored.
//!
//! The members of a new cluster may begin with different snapshots of an archive, and apply more or
//! less of its log. Their states then have the same data, but may differ in their counters. The
//! copies are equal in everything.

use std::ops::ControlFlow;

use holdfast_core::machine::import::Import;
use holdfast_core::machine::{self};
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::kept::Kept;
use holdfast_core::mvcc::skipped::Skipped;
use holdfast_core::store::{Cause, Store, View};

use super::{NewState, Progress, REPORT_EACH, damaged, dump, fault_of};

/// Copies everything except alarms and members. Returns the number of key records.
pub fn import(
    from: &dyn View,
    new_state: &NewState<'_>,
    store: &mut dyn Store,
    progress: &mut Progress<'_>,
) -> Result<u64, Cause> {
    let mark = from.mark();
    let (newest, compacted) = new_state.revisions(mark.revision.0, mark.compacted.0)?;
    let mut import = Import::new(store, new_state.at, new_state.members, compacted);
    import.skipped(store, Skipped::load(from));
    let mut kept =
        Kept::new(mark.compacted, mark.compacted, mark.revision).with_deletions().with_bump(from);
    let (mut count, mut failed) = (0, None);
    kept.each(from, &mut Budget::unbounded(), &mut |record| {
        let taken = import.record(store, record.at, record.tombstone, &record.kv);
        failed = taken.map_err(damaged).and_then(|()| fault_of(store)).err();
        count += 1;
        if count % REPORT_EACH == 0 {
            let (at, all) = (record.at.main.0.unsigned_abs(), mark.revision.0.unsigned_abs());
            progress(at, all);
        }
        if failed.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    failed.map_or(Ok(()), Err)?;
    import.end_of_records(store, newest);
    dump::take_tables(&mut import, store, from);
    import.finish(store, machine::auth_state(from));
    fault_of(store)?;
    Ok(count)
}
