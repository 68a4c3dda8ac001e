//! Computes etcd's HashKV from all revisions in the model.
//!
//! The hash is a CRC-32C over the word "key" and all counted records, in the order of their
//! revisions. Of each record it covers the revision key and the stored bytes. The revision key
//! consists of the main revision (8 bytes, big-endian), `_`, the sub-revision (8 bytes too), and
//! `t` for a tombstone. The stored bytes of a tombstone contain only the key.
//!
//! All records above the compacted revision count. Older records count if their version is still
//! live at the revision of the hash. If no key is live there, the versions that are live at the
//! compacted revision count instead.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::id::{RevSub, Revision};

use super::{Model, Version, encode};

impl Model {
    /// The hash of all records up to `revision`, in a store that was compacted at `compacted`.
    pub fn hash_kv(&self, revision: Revision, compacted: Revision) -> u32 {
        let everything = KeyRange { start: Bytes::new(), end: RangeEnd::Open };
        let alive_at = |revision: Revision| -> BTreeSet<RevSub> {
            let live = self.live(&everything, revision.after());
            live.into_iter().map(|(_, version)| version.at).collect()
        };
        let mut alive = alive_at(revision);
        if alive.is_empty() {
            alive = alive_at(compacted);
        }
        let records = self.changes.iter().take_while(|change| change.at.main <= revision);
        let counted =
            records.filter(|change| change.at.main > compacted || alive.contains(&change.at));
        counted.fold(crc32c::crc32c(b"key"), |crc, change| {
            let mut key = change.at.main.0.to_be_bytes().to_vec();
            key.push(b'_');
            key.extend_from_slice(&u64::from(change.at.sub).to_be_bytes());
            if change.delete {
                key.push(b't');
                let bare = Version {
                    at: RevSub::default(),
                    created: 0,
                    version: 0,
                    lease: 0,
                    value: None,
                };
                key.extend_from_slice(&encode(&change.key, &bare));
                return crc32c::crc32c_append(crc, &key);
            }
            crc32c::crc32c_append(crc32c::crc32c_append(crc, &key), &change.kv)
        })
    }
}
