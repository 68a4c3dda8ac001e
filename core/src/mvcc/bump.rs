//! The *bump record*: the record without a key that etcd's `snapshot restore --bump-revision` writes.
//!
//! etcd takes it for a key that lives for ever. No read finds that key, but each hash of etcd includes
//! it. A later bump record replaces the earlier one.
//!
//! Laws:
//!  1. Snapshots include the record, and so do hashes that are compared with an etcd's.
//!  2. Other hashes leave the record out, because earlier releases dropped it during an import.

use bytes::{Buf, Bytes};

use crate::id::RevSub;
use crate::store::{Record, Table, View};

/// The row in [`Table::Meta`] with the record's revision.
pub(crate) const KEY: &[u8] = b"bump";

pub(crate) fn row(at: RevSub) -> Bytes {
    [&at.main.0.to_be_bytes()[..], &at.sub.to_be_bytes()].concat().into()
}

pub(super) fn record(view: &dyn View) -> Option<Record> {
    let mut row = view.table(Table::Meta, KEY)?;
    let at = RevSub::new(row.try_get_i64().ok()?, row.try_get_u32().ok()?);
    Some(Record { at, prev: None, tombstone: false, kv: Bytes::new() })
}
