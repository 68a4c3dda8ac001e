//! Compares a member's state with other members, by a digest, and with the model, row by row.
//!
//! It leaves out old records and tombstones below the compacted revision, because each member
//! removes them at its own pace.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::id::{RevSub, Revision};
use holdfast_core::store::{Row, Table, View};

use crate::model::{Model, encode};

pub fn all_keys() -> KeyRange {
    KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Open }
}

/// The rows that every member must have: live keys, and tombstones above the compacted revision.
fn rows(view: &dyn View) -> Vec<(Bytes, Row)> {
    let compacted = view.mark().compacted;
    let (mut keys, mut rows) = (Vec::new(), Vec::new());
    view.scan(&all_keys(), &mut |key, row| {
        if !row.is_tombstone() || row.modified.main > compacted {
            rows.push((keys.len()..keys.len() + key.len(), *row));
            keys.extend_from_slice(key);
        }
        ControlFlow::Continue(())
    });
    let keys = Bytes::from(keys);
    rows.into_iter().map(|(place, row)| (keys.slice(place), row)).collect()
}

/// A digest of the keys at all readable revisions, and of all tables.
pub(crate) fn digest(view: &dyn View) -> Result<u32, String> {
    let mark = view.mark();
    // One checksum of all bytes is several times faster than many checksums of short pieces.
    let mut bytes = Vec::new();
    for number in [mark.revision.0, mark.compacted.0] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    let rows = rows(view);
    for (key, row) in &rows {
        bytes.extend_from_slice(&(key.len() as u64).to_le_bytes());
        bytes.extend_from_slice(key);
        put_row(&mut bytes, row);
    }
    // This tests the batched read of values that ranges use. `equals_model` tests single reads.
    let newest: Vec<RevSub> = rows.iter().map(|(_, row)| row.modified).collect();
    let visited = view.pairs(&newest, &mut |pair| {
        bytes.extend_from_slice(&pair);
        ControlFlow::Continue(())
    });
    visited.map_err(|fault| fault.to_string())?;
    let from = Revision(mark.compacted.0.max(0)).after();
    let visited = view.records(from, &mut |record| {
        bytes.extend_from_slice(&record.at.main.0.to_le_bytes());
        bytes.extend_from_slice(&record.at.sub.to_le_bytes());
        bytes.push(u8::from(record.tombstone));
        bytes.extend_from_slice(&record.kv);
        ControlFlow::Continue(())
    });
    visited.map_err(|fault| fault.to_string())?;
    let is_from_etcd = view.table(Table::Meta, b"etcd").is_some();
    for table in Table::ALL {
        view.table_scan(table, b"", &mut |key, value| {
            // The progress of a compaction differs between members.
            let may_differ = table == Table::Meta && (key == b"compaction" || key == b"lineage")
                || is_from_etcd && depends_on_import(table, key);
            if !may_differ {
                bytes.push(table as u8);
                bytes.extend_from_slice(&(key.len() as u64).to_le_bytes());
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(value);
            }
            ControlFlow::Continue(())
        });
    }
    Ok(crc32fast::hash(&bytes))
}

/// Whether a row may differ between members because importing an etcd snapshot recounts the stored bytes.
fn depends_on_import(table: Table, key: &[u8]) -> bool {
    table == Table::Meta && (key == b"ledger" || key.starts_with(b"garbage/"))
}

fn put_row(bytes: &mut Vec<u8>, row: &Row) {
    for number in [row.modified.main.0, i64::from(row.modified.sub), row.created.0, row.version] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    bytes.extend_from_slice(&row.lease.0.to_le_bytes());
    bytes.extend_from_slice(&row.value_len.to_le_bytes());
}

/// Compares a state with the newest state of the model. Both must be at the same entry.
///
/// # Errors
/// The first difference.
pub fn equals_model(view: &dyn View, model: &Model) -> Result<(), String> {
    let mark = view.mark();
    let expected = (model.revision(), model.compacted());
    if (mark.revision, mark.compacted) != expected {
        let (revision, compacted) = expected;
        return Err(format!(
            "revision {} compacted {}, replay says {revision} compacted {compacted}",
            mark.revision, mark.compacted
        ));
    }
    let rows = rows(view);
    let wanted = model
        .newest()
        .filter(|(_, version)| version.value.is_some() || version.at.main > model.compacted());
    let mut found = rows.iter();
    for (key, version) in wanted {
        let Some((row_key, row)) = found.next() else { return Err(format!("{key:?} is missing")) };
        if row_key != key {
            return Err(format!("{row_key:?} stands where {key:?} should"));
        }
        let shown = (row.modified, row.created.0, row.version, row.lease.0);
        let wanted = (version.at, version.created, version.version, version.lease);
        if shown != wanted {
            return Err(format!("{key:?} is {shown:?}, replay says {wanted:?}"));
        }
        let record = view.record(row.modified).map_err(|fault| fault.to_string())?;
        if version.value.is_some() && record.kv != encode(key, version) {
            return Err(format!("{key:?} at {} holds other bytes than replay", row.modified));
        }
    }
    match found.next() {
        Some((key, _)) => Err(format!("{key:?} should not be there")),
        None => leases_equal(view, model),
    }
}

fn leases_equal(view: &dyn View, model: &Model) -> Result<(), String> {
    let mut leases = Vec::new();
    view.table_scan(Table::Leases, b"", &mut |key, _| {
        leases.extend(key.try_into().map(|key| i64::from_be_bytes(key) ^ i64::MIN));
        ControlFlow::Continue(())
    });
    let wanted: Vec<i64> = model.leases().keys().copied().collect();
    if leases == wanted {
        members_equal(view, model)
    } else {
        Err(format!("leases {leases:?}, replay says {wanted:?}"))
    }
}

fn members_equal(view: &dyn View, model: &Model) -> Result<(), String> {
    let known = holdfast_core::machine::membership(view);
    if known.members != *model.members() {
        return Err(format!("members {:?}, replay says {:?}", known.members, model.members()));
    }
    if known.removed != *model.removed() {
        return Err(format!("removed {:?}, replay says {:?}", known.removed, model.removed()));
    }
    Ok(())
}
