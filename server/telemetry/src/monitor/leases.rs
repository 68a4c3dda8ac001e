//! Lists leases and their keys from a snapshot, with pagination.
//!
//! Law: the work for one page of a list is bounded, however many keys a lease has.
//!
//! Worked example: a lease has 50,000 keys. Its row has the first key, and the count 1,000 with the
//! mark that there are more.

use std::ops::ControlFlow;

use holdfast_core::id::LeaseId;
use holdfast_core::machine;
use holdfast_core::store::View;
use serde_json::{Value, json};

use super::key_text::text;

const PAGE_ROWS: usize = 10;
const PAGE_BYTES: usize = 64 << 10;
const COUNTED_MAX: u32 = 1000;
/// The most bytes of the first key in the row of a lease.
const SHOWN_BYTES_MAX: usize = 256;

/// An id as `ctl lease` prints it.
pub fn id_text(id: LeaseId) -> String {
    format!("{}{:016x}", if id.0 < 0 { "-" } else { "" }, id.0.unsigned_abs())
}

/// The ids and rows of the leases starting at `from`, and the first id of the list's next page.
pub fn page(view: &dyn View, from: LeaseId) -> (Vec<(LeaseId, Value)>, Option<LeaseId>) {
    let (mut rows, mut next) = (Vec::new(), None);
    machine::leases_from(view, from, &mut |id, granted| {
        if rows.len() == PAGE_ROWS {
            next = Some(id);
            return ControlFlow::Break(());
        }
        let (mut keys, mut first) = (0, None);
        machine::lease_keys(view, id, &mut |key| {
            first.get_or_insert_with(|| text(&key[..key.len().min(SHOWN_BYTES_MAX)]));
            keys += 1;
            if keys > COUNTED_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let row = json!({
            "id": id_text(id), "granted": granted, "first_key": first,
            "keys": keys.min(COUNTED_MAX), "has_more_keys": keys > COUNTED_MAX,
        });
        rows.push((id, row));
        ControlFlow::Continue(())
    });
    (rows, next)
}

/// The keys of a lease starting at `from`, and the first key of the list's next page.
pub fn keys(view: &dyn View, id: LeaseId, from: &[u8]) -> Value {
    let (mut rows, mut bytes, mut next) = (Vec::new(), 0, None);
    machine::lease_keys_from(view, id, from, &mut |key| {
        if rows.len() == 5 * PAGE_ROWS || bytes > PAGE_BYTES {
            next = Some(text(key));
            return ControlFlow::Break(());
        }
        bytes += key.len();
        rows.push(text(key));
        ControlFlow::Continue(())
    });
    json!({ "rows": rows, "next": next })
}
