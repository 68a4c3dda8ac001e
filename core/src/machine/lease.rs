//! The replicated part of leases: which ones exist, their TTLs, and the keys attached to them.
//!
//! Leaves out time. The leader's lessor decides when a lease ends. It then proposes an expiry,
//! which revokes exactly that lease, and no newer one with the same id.
//!
//! ```text
//! Table::Leases     id (8 bytes big-endian, sign bit flipped)        → TTL granted left?
//! Table::LeaseKeys  id (the same 8 bytes) key                        → nothing
//!
//! TTL      seconds (8 bytes big-endian)
//! granted  index of the entry that granted it (likewise); missing in leases of older versions
//! left     seconds left, as a leader has last noted them (likewise); missing without a note
//! ```
//!
//! Laws:
//!  1. A key is in `LeaseKeys` under the lease its row names, and under no other.
//!  2. A revocation removes the lease, its attachments and its keys in one command. The keys are
//!     deleted in byte order, at one revision. Without keys the revision stays the same.
//!  3. A logged remaining time applies only to the lease that the leader meant, and is at most its
//!     TTL. A newer lease with the same id has its whole TTL.
//!
//! Worked example: "b" and "a" are attached to lease 7. Revoking it at r5 writes the tombstones
//! r6.0 for "a" and r6.1 for "b".

use std::ops::ControlFlow;

use bytes::{BufMut, Bytes, BytesMut};

use crate::api::rejection::Rejection;
use crate::api::request::LeaseNote;
use crate::id::{Index, LeaseId};
use crate::machine::LeaseChange;
use crate::machine::delete::DELETION_KEYS;
use crate::machine::draft::Draft;
use crate::mvcc::Budget;
use crate::store::{Batch, Change, Table, View};

/// etcd's longest TTL, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

/// Every lease and its granted TTL in seconds, by ascending id.
pub fn leases(view: &dyn View) -> Vec<(LeaseId, i64)> {
    let mut found = Vec::new();
    leases_from(view, LeaseId(i64::MIN), &mut |id, ttl| {
        found.push((id, ttl));
        ControlFlow::Continue(())
    });
    found
}

/// Visits the leases from `from` on, with their granted TTLs, by ascending id, until `visit`
/// breaks.
pub fn leases_from(
    view: &dyn View,
    from: LeaseId,
    visit: &mut dyn FnMut(LeaseId, i64) -> ControlFlow<()>,
) {
    view.table_scan(Table::Leases, &key_of(from), &mut |key, value| match id_of(key)
        .zip(ttl_of(value))
    {
        Some((id, ttl)) => visit(id, ttl),
        None => ControlFlow::Continue(()),
    });
}

/// The granted TTL of a lease in seconds; `None` when there is no such lease.
pub fn lease_ttl(view: &dyn View, id: LeaseId) -> Option<i64> {
    view.table(Table::Leases, &key_of(id)).as_deref().and_then(ttl_of)
}

/// The entry that granted a lease; `None` when there is no such lease.
pub fn lease_granted(view: &dyn View, id: LeaseId) -> Option<Index> {
    view.table(Table::Leases, &key_of(id)).as_deref().map(granted_of)
}

/// Visits the keys attached to a lease, in byte order, until `visit` breaks.
pub fn lease_keys(view: &dyn View, id: LeaseId, visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {
    lease_keys_from(view, id, b"", visit);
}

pub fn lease_keys_from(
    view: &dyn View,
    id: LeaseId,
    from: &[u8],
    visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
) {
    let prefix = key_of(id);
    let from = attachment(id, from);
    view.table_scan(Table::LeaseKeys, &from, &mut |row, _| match row.strip_prefix(&prefix) {
        Some(key) => visit(key),
        None => ControlFlow::Break(()),
    });
}

/// Visits the attached keys of all leases, from key `from` of lease `id` on, until `visit` breaks.
pub fn attached_from(
    view: &dyn View,
    id: LeaseId,
    from: &[u8],
    visit: &mut dyn FnMut(LeaseId, &[u8]) -> ControlFlow<()>,
) {
    view.table_scan(Table::LeaseKeys, &attachment(id, from), &mut |row, _| match row
        .split_at_checked(8)
        .and_then(|(id, key)| Some((id_of(id)?, key)))
    {
        Some((id, key)) => visit(id, key),
        None => ControlFlow::Continue(()),
    });
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRow {
    pub id: LeaseId,
    /// Seconds granted.
    pub ttl: i64,
    /// The entry that granted it; 0 if that is not known.
    pub granted: Index,
    /// Seconds left, if a leader has noted them.
    pub left: Option<i64>,
}

/// Visits all leases, by ascending id.
pub fn lease_rows(view: &dyn View, visit: &mut dyn FnMut(LeaseRow)) {
    view.table_scan(Table::Leases, b"", &mut |key, value| {
        if let Some((id, ttl)) = id_of(key).zip(ttl_of(value)) {
            let left = number_at(value, 16);
            visit(LeaseRow { id, ttl, granted: granted_of(value), left });
        }
        ControlFlow::Continue(())
    });
}

/// Stores how long leases have left. A note does not apply to a newer lease with the same id.
pub(super) fn checkpoint(draft: &mut Draft<'_>, notes: &[LeaseNote]) {
    for note in notes {
        let key = key_of(note.id);
        let Some(row) = draft.view().table(Table::Leases, &key) else { continue };
        let Some(ttl) = ttl_of(&row) else { continue };
        if granted_of(&row) != note.granted {
            continue;
        }
        let left = Some(note.left.min(ttl)).filter(|left| *left > 0);
        draft.set(Table::Leases, Bytes::copy_from_slice(&key), row_of(ttl, note.granted, left));
        draft.lease_changed(LeaseChange::Noted { id: note.id, left });
    }
}

pub(super) fn grant(draft: &mut Draft<'_>, id: LeaseId, ttl: i64) -> Result<(), Rejection> {
    if id == LeaseId::NONE {
        return Err(Rejection::LeaseNotFound);
    }
    if ttl > TTL_MAX {
        return Err(Rejection::LeaseTtlTooLarge);
    }
    if lease_ttl(draft.view(), id).is_some() {
        return Err(Rejection::LeaseExists);
    }
    let key = Bytes::copy_from_slice(&key_of(id));
    let granted = draft.rules().recorded_grant(draft.applied().index);
    draft.set(Table::Leases, key, row_of(ttl, granted, None));
    draft.lease_changed(LeaseChange::Granted { id, ttl, granted });
    Ok(())
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Revocation {
    /// If set, the lease is revoked only if the entry at this index has granted it.
    granted: Option<Index>,
    /// Whether the lease was found.
    begun: bool,
}

impl Revocation {
    /// The revocation of an expired lease. It spares a newer lease with the same id.
    pub(super) fn of(granted: Index) -> Revocation {
        Revocation { granted: Some(granted), begun: false }
    }

    /// Deletes some of the lease's keys. After the last key, deletes the lease too. Returns whether
    /// the revocation is complete.
    pub(super) fn step(
        &mut self,
        draft: &mut Draft<'_>,
        id: LeaseId,
        budget: &mut Budget,
    ) -> Result<bool, Rejection> {
        if !self.begun && !self.is_there(draft.view(), id) {
            return Err(Rejection::LeaseNotFound);
        }
        self.begun = true;
        // Earlier steps have detached their keys, so each step starts at the first remaining key.
        let (mut names, mut ends, mut ended) = (Vec::new(), Vec::new(), true);
        lease_keys(draft.view(), id, &mut |key| {
            if !ends.is_empty() && budget.is_spent() {
                ended = false;
                return ControlFlow::Break(());
            }
            budget.spend(2 * DELETION_KEYS, key.len());
            names.extend_from_slice(key);
            ends.push(names.len());
            ControlFlow::Continue(())
        });
        let starts = std::iter::once(0).chain(ends.iter().copied());
        let keys = starts.zip(&ends).map(|(start, end)| &names[start..*end]);
        keys.for_each(|key| delete(draft, id, key));
        if ended {
            budget.spend(1, 0);
            draft.clear(Table::Leases, Bytes::copy_from_slice(&key_of(id)));
            draft.lease_changed(LeaseChange::Revoked { id });
        }
        Ok(ended)
    }

    fn is_there(&self, view: &dyn View, id: LeaseId) -> bool {
        let row = view.table(Table::Leases, &key_of(id));
        row.is_some_and(|row| self.granted.is_none_or(|granted| granted == granted_of(&row)))
    }
}

fn delete(draft: &mut Draft<'_>, id: LeaseId, key: &[u8]) {
    let attached = draft.row(key).filter(|row| row.lease == id);
    let row = attached.expect("LeaseKeys lists a key exactly if its row names the lease (law 1)");
    draft.delete(key, row);
}

fn attachment(id: LeaseId, key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(8 + key.len());
    row.put_slice(&key_of(id));
    row.put_slice(key);
    row.freeze()
}

/// Moves a key from the lease `old` to the lease `new`. Either may be none.
pub(super) fn attach(batch: &mut Batch, key: &[u8], old: LeaseId, new: LeaseId) {
    if old == new {
        return;
    }
    let table = Table::LeaseKeys;
    if old != LeaseId::NONE {
        batch.push(Change::Clear { table, key: attachment(old, key) });
    }
    if new != LeaseId::NONE {
        batch.push(Change::Set { table, key: attachment(new, key), value: Bytes::new() });
    }
}

/// A lease id as the key of a row: big-endian with the sign bit flipped, so that ids sort as
/// numbers.
pub(super) fn key_of(id: LeaseId) -> [u8; 8] {
    (id.0 ^ i64::MIN).to_be_bytes()
}

fn id_of(key: &[u8]) -> Option<LeaseId> {
    Some(LeaseId(i64::from_be_bytes(key.try_into().ok()?) ^ i64::MIN))
}

pub(super) fn row_of(ttl: i64, granted: Index, left: Option<i64>) -> Bytes {
    let mut row = BytesMut::with_capacity(24);
    row.put_i64(ttl);
    row.put_u64(granted.0);
    left.into_iter().for_each(|left| row.put_i64(left));
    row.freeze()
}

fn ttl_of(value: &[u8]) -> Option<i64> {
    number_at(value, 0)
}

/// The entry that has granted the lease of this row; 0 if it is not known.
fn granted_of(value: &[u8]) -> Index {
    Index(number_at(value, 8).map_or(0, |index| index as u64))
}

fn number_at(value: &[u8], at: usize) -> Option<i64> {
    let bytes = value.get(at..at + 8)?;
    Some(i64::from_be_bytes(bytes.try_into().expect("a slice of eight has eight bytes")))
}
