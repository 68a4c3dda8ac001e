//! The progress of the physical compaction (`machine/compact.rs`).
//!
//! ```text
//! Table::Meta  "compaction"  → main (8 bytes big-endian) sub (4 bytes big-endian)
//! ```
//!
//! This row is the cursor: the index has no tombstone below it. It is the only row of any table
//! that may differ between members at the same applied position.

use bytes::{BufMut, Bytes, BytesMut};

use crate::id::{RevSub, Revision};
use crate::store::{Table, View};

/// The row of `Table::Meta` that holds the cursor.
pub(crate) const PROGRESS_KEY: &[u8] = b"compaction";

/// The revision below which this member's physical compaction has removed all tombstones. An engine
/// removes unreadable records only below it.
pub fn compaction_cursor(view: &dyn View) -> RevSub {
    let row = view.table(Table::Meta, PROGRESS_KEY);
    row.as_deref().and_then(cursor_of).unwrap_or_default()
}

pub(crate) fn cursor_row(cursor: RevSub) -> Bytes {
    let mut row = BytesMut::with_capacity(12);
    row.put_i64(cursor.main.0);
    row.put_u32(cursor.sub);
    row.freeze()
}

fn cursor_of(row: &[u8]) -> Option<RevSub> {
    let (main, sub) = row.split_first_chunk()?;
    let main = Revision(i64::from_be_bytes(*main));
    Some(RevSub { main, sub: u32::from_be_bytes(sub.try_into().ok()?) })
}
