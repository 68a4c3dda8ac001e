//! One hash of everything that clients can see, to compare members.
//!
//! Leaves out what differs between members: the progress of the physical compaction, rows of keys
//! whose deletion was compacted, unreadable records, and the position of each record's predecessor.
//! So members with the same applied position have the same hash.
//!
//! Law: the hash covers the revision, the compacted revision, the newest version of every key (with
//! the deletions since the compaction), every version that can be read at the compacted revision or
//! later, and all tables but the compaction cursor and the log's fingerprints. The length of each
//! item comes before it.
//!
//! The hash is not cryptographic, and differs from etcd's hashes.
//!
//! Price: it reads every readable record.
//!
//! Worked example: two members are at r9 and compacted at r5. One of them has removed the row of a
//! key deleted at r4, the other has not. Their hashes are the same.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::RevSub;
use holdfast_core::store::{Fault, Row, Table, View};

/// The hash of the state, without its applied position.
pub(crate) fn state_hash(view: &dyn View) -> Result<u64, Fault> {
    let mut hash = Hash::default();
    let mark = view.mark();
    hash.number(mark.revision.0 as u64);
    hash.number(mark.compacted.0 as u64);
    let mut rest = KeyRange { start: Bytes::new(), end: RangeEnd::Open };
    loop {
        let mut rows = Vec::new();
        view.scan(&rest, &mut |key, row| {
            rows.push((Bytes::copy_from_slice(key), *row));
            if rows.len() < SLICE_KEYS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        for (key, row) in &rows {
            hash_key(view, &mut hash, key, row)?;
        }
        match rows.last() {
            Some((last, _)) if rows.len() == SLICE_KEYS => {
                rest.start = [last, &b"\0"[..]].concat().into();
            }
            _ => break,
        }
    }
    for table in Table::ALL {
        hash.number(table as u64);
        view.table_scan(table, b"", &mut |key, value| {
            if table != Table::Meta || !LOCAL_ROWS.contains(&key) {
                hash.bytes(key);
                hash.bytes(value);
            }
            ControlFlow::Continue(())
        });
    }
    Ok(hash.0)
}

/// The rows of the compaction cursor and of the log's fingerprints.
const LOCAL_ROWS: [&[u8]; 2] = [b"compaction", b"lineage"];

const SLICE_KEYS: usize = 1024;

fn hash_key(view: &dyn View, hash: &mut Hash, key: &[u8], row: &Row) -> Result<(), Fault> {
    let compacted = view.mark().compacted;
    if row.is_tombstone() && row.modified.main <= compacted {
        return Ok(());
    }
    hash.bytes(key);
    hash.change(row.modified);
    hash.number(row.created.0 as u64);
    hash.number(row.version as u64);
    hash.number(row.lease.0 as u64);
    hash.number(u64::from(row.value_len));
    let mut at = row.modified;
    loop {
        let record = view.record(at)?;
        hash.change(at);
        hash.bytes(&record.kv);
        let born =
            !record.tombstone && KeyValue::decode(&record.kv).expect("it is a pair").version == 1;
        match record.prev {
            // Stop at the compacted revision: below it only a live version is readable. The change
            // before a key's creation is a tombstone, so its record may be gone there.
            Some(prev) if at.main > compacted && (prev.main > compacted || !born) => at = prev,
            _ => return Ok(()),
        }
    }
}

/// A 64-bit multiply-and-fold over eight bytes at a time.
#[derive(Default)]
struct Hash(u64);

impl Hash {
    fn number(&mut self, number: u64) {
        let product = u128::from(self.0 ^ number ^ 0x9e37_79b9_7f4a_7c15)
            * u128::from(0xd6e8_feb8_6659_fd93_u64 ^ self.0.rotate_left(32));
        self.0 = (product as u64) ^ (product >> 64) as u64;
    }

    fn change(&mut self, at: RevSub) {
        self.number(at.main.0 as u64);
        self.number(u64::from(at.sub));
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.number(u64::from_le_bytes(word));
        }
    }
}
