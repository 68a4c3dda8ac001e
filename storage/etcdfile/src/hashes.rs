//! The hashes and the count of keys that `etcdutl` shows for a database file.
//!
//! These loops have no type parameters, so they are optimised even where their callers are not.
//!
//! Worked example: a file has a put and a later deletion of `a`. It has no key, and both records
//! count for its hashes.

use std::collections::{HashMap, HashSet};
use std::fs::File;

use aws_lc_rs::digest::{SHA256, digest};
use crc32c::crc32c_append;
use holdfast_bolt::Entry;

use crate::{Database, Error, RecordKey};

impl Database<&File> {
    /// Checks the whole file, as `bbolt check` does. Returns the hash of all buckets.
    pub fn checked_hash(&self) -> Result<u32, holdfast_bolt::Error> {
        let (reader, mut hash) = (self.reader(), 0);
        reader.check()?;
        let mut buckets = reader.root().cursor()?;
        while let Some(entry) = buckets.next_entry()? {
            if let Entry::Bucket { name } = entry
                && let Some(bucket) = reader.bucket(name)?
            {
                hash = crc32c_append(hash, name);
                let mut pairs = bucket.cursor()?;
                while let Some((key, value)) = pairs.next_pair()? {
                    hash = crc32c_append(crc32c_append(hash, key), value);
                }
            }
        }
        Ok(hash)
    }

    /// The number of keys that exist at the newest revision.
    pub fn count_keys(&self) -> Result<u64, Error> {
        Ok(self.existing(i64::MAX, drop)?.len() as u64)
    }

    /// The hash of `endpoint hashkv`: a CRC-32C over the text `key`, and then over the records up to
    /// `revision`. A record at or below `compacted` counts only if it is the newest one of a key that
    /// exists at `revision`. If no key exists there, all records count. A deletion at `compacted`
    /// itself never counts. After a compaction, the file is read twice.
    pub fn hash_kv(&self, revision: i64, compacted: i64) -> Result<u32, Error> {
        let mut kept = HashSet::new();
        if compacted >= 0 {
            kept.extend(self.existing(revision, |key| key)?.into_values());
        }
        let (mut records, mut hash) = (self.records(0)?, crc32c::crc32c(b"key"));
        while let Some(record) = records.next_record()?.filter(|is| is.key.main <= revision) {
            let RecordKey { main, deleted, .. } = record.key;
            let is_old = main <= compacted && !kept.is_empty() && !kept.contains(&record.key);
            if !(is_old || (main == compacted && deleted)) {
                let (key, length) = record.key.encode();
                hash = crc32c_append(crc32c_append(hash, &key[..length]), record.value);
            }
        }
        Ok(hash)
    }

    /// What `keep` makes of the newest record of each key that exists at a revision. Half of a key's
    /// SHA-256 stands for the key, so long keys take no more memory than short ones.
    fn existing<T>(&self, revision: i64, keep: fn(RecordKey) -> T) -> Result<Existing<T>, Error> {
        let (mut records, mut newest) = (self.records(0)?, HashMap::new());
        while let Some(record) = records.next_record()?.filter(|is| is.key.main <= revision) {
            let key = digest(&SHA256, &record.key_value()?.key);
            let key = *key.as_ref().first_chunk().expect("it has 32 bytes");
            match record.key.deleted {
                true => newest.remove(&key),
                false => newest.insert(key, keep(record.key)),
            };
        }
        Ok(newest)
    }
}

type Existing<T> = HashMap<[u8; 16], T>;
