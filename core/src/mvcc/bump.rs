//! The *bump record*: the record without a key that etcd's `snapshot restore --bump-revision` writes.
//!
//! etcd takes it for a key that lives for ever. No read finds that key, but each hash of etcd includes
//! it. A later bump record replaces the earlier one.
//!
//! Laws:
//!  1. Snapshots include the record, and so do hashes that are compared with an etcd's.
//!  2. Other hashes leave the record out, because earlier releases dropped it during an import.
//!  3. A state without a write since its [raise](crate::machine::raise) has a further such record.
//!     etcd learns the revision of a snapshot only from its records.

use bytes::{Buf, Bytes};

use super::skipped::Skipped;
use crate::id::RevSub;
use crate::store::{Record, Table, View};

/// The row in [`Table::Meta`] with the record's revision.
pub(crate) const KEY: &[u8] = b"bump";

pub(crate) fn row(at: RevSub) -> Bytes {
    [&at.main.0.to_be_bytes()[..], &at.sub.to_be_bytes()].concat().into()
}

/// The bump records of a state, in order.
pub(crate) fn records(view: &dyn View) -> impl Iterator<Item = Record> + use<> {
    let stored = view
        .table(Table::Meta, KEY)
        .and_then(|mut row| Some(RevSub::new(row.try_get_i64().ok()?, row.try_get_u32().ok()?)));
    let newest = RevSub { main: view.mark().revision, sub: 0 };
    let raised = Skipped::load(view).is_first(newest.main).then_some(newest);
    let record = |at| Record { at, prev: None, tombstone: false, kv: Bytes::new() };
    stored.into_iter().chain(raised).map(record)
}
