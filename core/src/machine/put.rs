//! Put: gives one key a new version.
//!
//! Leaves out the checks, which come first and are in `precheck` (an unknown lease, a missing key
//! with ignore_value).
//!
//! Worked example: put a with ignore_value and lease 7 over version 3 at r9 gives version 4 with
//! the value of r9.0; "a" leaves its old lease and joins lease 7 in the same batch.

use bytes::Bytes;

use crate::api::kv::KeyValue;
use crate::api::request::Put;
use crate::api::response::PutDone;
use crate::machine::draft::{Draft, Written};
use crate::mvcc::Budget;
use crate::store::{Fault, Row};

/// Whether a put with `ignore_value` must pause while the disk reads the old value.
pub(super) fn awaits_value(draft: &Draft<'_>, request: &Put, budget: &mut Budget) -> bool {
    let kept = request.ignore_value.then(|| draft.row(&request.key)).flatten();
    kept.is_some_and(|row| !row.is_tombstone() && budget.awaits(draft.view(), &[row.modified]))
}

/// Writes the key. Charges the length of its value to the budget, whether the value is new or kept.
pub(super) fn put(
    draft: &mut Draft<'_>,
    request: &Put,
    budget: &mut Budget,
) -> Result<PutDone, Fault> {
    let newest = draft.row(&request.key);
    let before = newest.filter(|row| !row.is_tombstone());
    let kept = match before {
        Some(row) if request.ignore_value => Some(present_value(draft, row)?),
        _ => None,
    };
    let value = kept.as_ref().unwrap_or(&request.value);
    budget.spend(0, value.len());
    let lease = match before {
        Some(row) if request.ignore_lease => row.lease,
        _ => request.lease,
    };
    draft.put(&request.key, newest, Written { value, lease });
    Ok(PutDone { prev: before.filter(|_| request.prev_kv).map(|row| row.modified) })
}

fn present_value(draft: &Draft<'_>, row: Row) -> Result<Bytes, Fault> {
    let pair = draft.pair(row.modified)?;
    let kv = KeyValue::decode(&pair).ok_or_else(|| {
        Fault::new(
            "cannot keep a value",
            row.modified.to_string(),
            "its record is no mvccpb.KeyValue",
        )
    })?;
    Ok(pair.slice_ref(kv.value))
}
