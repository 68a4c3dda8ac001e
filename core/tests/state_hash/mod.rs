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

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::kv::KeyValue;
use holdfast_core::store::{Row, Table, View};

/// The hash of the state, without its applied position.
pub(crate) fn state_hash(view: &dyn View) -> u64 {
    let (mut hash, mark) = (DefaultHasher::new(), view.mark());
    (mark.revision, mark.compacted).hash(&mut hash);
    view.scan(&KeyRange { start: Default::default(), end: RangeEnd::Open }, &mut |key, row| {
        hash_key(view, &mut hash, key, row);
        ControlFlow::Continue(())
    });
    for table in Table::ALL {
        hash.write_u64(table as u64);
        view.table_scan(table, b"", &mut |key, value| {
            if table != Table::Meta || !LOCAL_ROWS.contains(&key) {
                (key, value).hash(&mut hash);
            }
            ControlFlow::Continue(())
        });
    }
    hash.finish()
}

/// The rows of the compaction cursor and of the log's fingerprints.
const LOCAL_ROWS: [&[u8]; 2] = [b"compaction", b"lineage"];

fn hash_key(view: &dyn View, hash: &mut DefaultHasher, key: &[u8], row: &Row) {
    let compacted = view.mark().compacted;
    if row.is_tombstone() && row.modified.main <= compacted {
        return;
    }
    (key, row.modified, row.created, row.version, row.lease, row.value_len).hash(hash);
    let mut at = row.modified;
    loop {
        let record = view.record(at).expect("the record is kept, and memory does not fail");
        (at, &record.kv).hash(hash);
        let born =
            !record.tombstone && KeyValue::decode(&record.kv).expect("it is a pair").version == 1;
        match record.prev {
            // Stop at the compacted revision: below it only a live version is readable. The change
            // before a key's creation is a tombstone, so its record may be gone there.
            Some(prev) if at.main > compacted && (prev.main > compacted || !born) => at = prev,
            _ => return,
        }
    }
}
