//! The encoding of the key tree's entries.
//!
//! ```text
//! tree key    table u8 | key            table 1 is the key index, 2.. are `Table as u8`
//! row         format u8 = 1 | main | sub | version | [main - created | lease | value length]
//! ```
//!
//! The part in brackets is absent from tombstones (version 0). All numbers are varints. The row of
//! a new key without a lease takes about 9 bytes.
//!
//! Law: every row in the tree can be decoded. Rows from a disk or another member are checked once,
//! when the tree is loaded ([`is_valid`]). So [`decode`] returns no error.

use std::ops::ControlFlow;

use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::id::{LeaseId, RevSub, Revision};
use holdfast_core::store::{Row, Table};

use crate::numbers::{Reader, put_varint};

/// The first byte of the tree keys that belong to the key index. It identifies that table.
pub(crate) const KEYS: u8 = 1;

const ROW_FORMAT: u8 = 1;

/// The error text for a file with an entry that fails [`is_valid`].
pub(crate) const UNKNOWN: &str = "a row is of a format that this program does not know";

/// A key of the tree: a table byte and the table's own key. Short keys are on the stack.
pub(crate) enum TreeKey {
    Short([u8; SHORT], usize),
    Long(Vec<u8>),
}

const SHORT: usize = 128;

impl TreeKey {
    pub(crate) fn new(table: u8, key: &[u8]) -> TreeKey {
        let len = key.len() + 1;
        if len <= SHORT {
            let mut bytes = [0; SHORT];
            bytes[0] = table;
            bytes[1..len].copy_from_slice(key);
            return TreeKey::Short(bytes, len);
        }
        let mut bytes = Vec::with_capacity(len);
        bytes.push(table);
        bytes.extend_from_slice(key);
        TreeKey::Long(bytes)
    }

    /// The inclusive start and the exclusive end of a range, as tree keys.
    pub(crate) fn bounds(keys: &KeyRange) -> (TreeKey, TreeKey) {
        let below = match &keys.end {
            RangeEnd::Single => {
                let mut next = Vec::with_capacity(keys.start.len() + 2);
                next.push(KEYS);
                next.extend_from_slice(&keys.start);
                next.push(0);
                TreeKey::Long(next)
            }
            RangeEnd::Before(end) => TreeKey::new(KEYS, end),
            RangeEnd::Open => TreeKey::end_of(KEYS),
        };
        (TreeKey::new(KEYS, &keys.start), below)
    }

    /// The exclusive upper bound of the keys of `table`.
    pub(crate) fn end_of(table: u8) -> TreeKey {
        TreeKey::new(table + 1, b"")
    }
}

impl std::ops::Deref for TreeKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            TreeKey::Short(bytes, len) => &bytes[..*len],
            TreeKey::Long(bytes) => bytes,
        }
    }
}

pub(crate) fn encode(row: &Row, out: &mut Vec<u8>) {
    out.push(ROW_FORMAT);
    put_varint(out, row.modified.main.0 as u64);
    put_varint(out, u64::from(row.modified.sub));
    put_varint(out, row.version as u64);
    if row.is_tombstone() {
        return;
    }
    put_varint(out, row.modified.main.0.wrapping_sub(row.created.0) as u64);
    put_varint(out, row.lease.0 as u64);
    put_varint(out, u64::from(row.value_len));
}

pub(crate) fn decode(bytes: &[u8]) -> Row {
    try_decode(bytes).expect("rows are checked when they are written and when a tree is loaded")
}

/// Turns a visitor of rows into a visitor of tree entries.
pub(crate) fn visitor(
    visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>,
) -> impl FnMut(&[u8], &[u8]) -> ControlFlow<()> {
    move |key, value| visit(&key[1..], &decode(value))
}

/// Whether `key` with `value` is an entry that the engine could have written.
pub(crate) fn is_valid(key: &[u8], value: &[u8]) -> bool {
    match key.first() {
        Some(&KEYS) => try_decode(value).is_some(),
        Some(table) => Table::ALL.iter().any(|known| *known as u8 == *table),
        None => false,
    }
}

pub(crate) fn is_live(key: &[u8], value: &[u8]) -> bool {
    key[0] != KEYS || !decode(value).is_tombstone()
}

fn try_decode(bytes: &[u8]) -> Option<Row> {
    let mut reader = Reader::new(bytes);
    if reader.u8()? != ROW_FORMAT {
        return None;
    }
    let main = reader.varint()? as i64;
    let sub = u32::try_from(reader.varint()?).ok()?;
    let version = reader.varint()? as i64;
    let mut row = Row { version, ..Row::tombstone(RevSub::new(main, sub)) };
    if version != 0 {
        row.created = Revision(main.wrapping_sub(reader.varint()? as i64));
        row.lease = LeaseId(reader.varint()? as i64);
        row.value_len = u32::try_from(reader.varint()?).ok()?;
    }
    reader.is_empty().then_some(row)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(main: i64, version: i64, lease: i64) -> Row {
        Row {
            modified: RevSub::new(main, 3),
            created: Revision(if version == 0 { 0 } else { main - 1 }),
            version,
            lease: LeaseId(lease),
            value_len: if version == 0 { 0 } else { 77 },
        }
    }

    #[test]
    fn rows_round_trip_and_damaged_ones_are_refused() {
        for row in [row(5, 1, 0), row(i64::MAX, i64::MAX, -4), row(9, 0, 0)] {
            let mut bytes = Vec::new();
            encode(&row, &mut bytes);
            assert_eq!(decode(&bytes), row);
            assert!(!is_valid(&[KEYS, b'k'], &bytes[..bytes.len() - 1]));
            bytes.push(0);
            assert!(!is_valid(&[KEYS, b'k'], &bytes), "trailing bytes");
        }
        assert!(is_valid(&[Table::Alarms as u8], b""));
        assert!(!is_valid(&[8], b"") && !is_valid(b"", b""));
    }

    #[test]
    fn a_fresh_row_is_small() {
        let mut bytes = Vec::new();
        encode(&Row { created: Revision(1_000_000), ..row(1_000_000, 1, 0) }, &mut bytes);
        assert!(bytes.len() <= 9, "{} bytes", bytes.len());
    }
}
