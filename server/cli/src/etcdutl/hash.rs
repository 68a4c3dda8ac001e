//! The command `hashkv`: the hash that `etcdctl endpoint hashkv` shows for a running member.
//!
//! The hash is a CRC-32C over the text `key`, and then over the records up to a revision. A record
//! at or below the compacted revision counts only if it is the newest one of a key that exists at
//! the hash's revision. If no key exists there, all records count. A deletion at the compacted
//! revision itself never counts.
//!
//! Price: after a compaction, the file is read twice, and one entry for each existing key is in
//! memory.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;

use holdfast_etcdfile::{Database, Error, RecordKey};
use holdfast_recovery::restore::open_snapshot;

use super::Failure;
use super::print::{Field, Form, print};
use super::status::key_digest;

pub fn run(filename: &OsString, revision: i64, form: Form) -> Result<String, Failure> {
    let file = open_snapshot(Path::new(filename))?;
    let damaged = |error: Error| Failure::from(format!("{}: {error}", filename.display()));
    let database = Database::open(&file).map_err(damaged)?;
    let state = database.state().map_err(damaged)?;
    let newest = database.newest_revision(&state).map_err(damaged)?;
    let compacted = state.scheduled_compaction.max(state.finished_compaction).unwrap_or(-1);
    if revision > newest {
        return Err("mvcc: required revision is a future revision".to_owned().into());
    }
    if revision > 0 && revision < compacted {
        return Err("mvcc: required revision has been compacted".to_owned().into());
    }
    let revision = if revision == 0 { newest } else { revision };
    let hash = hash_of(&database, revision, compacted).map_err(damaged)?;
    let field = |title, name, key, value: i64| Field {
        title,
        name,
        key,
        text: value.to_string(),
        value: value.into(),
    };
    let fields = [
        field("HASH", "Hash", "hash", hash.into()),
        field("HASH REVISION", "Hash revision", "hashRevision", revision),
        field("COMPACT REVISION", "Compact revision", "compactRevision", compacted),
    ];
    print(&fields, form)
}

fn hash_of(database: &Database<&File>, revision: i64, compacted: i64) -> Result<u32, Error> {
    let kept = if compacted < 0 { HashSet::new() } else { living(database, revision)? };
    let mut hash = crc32c::crc32c(b"key");
    let mut records = database.records(0)?;
    while let Some(record) = records.next_record()? {
        let RecordKey { main, deleted, .. } = record.key;
        if main > revision {
            break;
        }
        let is_old = main <= compacted && !kept.is_empty() && !kept.contains(&record.key);
        if is_old || (main == compacted && deleted) {
            continue;
        }
        let (key, length) = record.key.encode();
        hash = crc32c::crc32c_append(hash, &key[..length]);
        hash = crc32c::crc32c_append(hash, record.value);
    }
    Ok(hash)
}

/// The newest record of each key that exists at a revision.
fn living(database: &Database<&File>, revision: i64) -> Result<HashSet<RecordKey>, Error> {
    let mut newest = HashMap::new();
    let mut records = database.records(0)?;
    while let Some(record) = records.next_record()? {
        if record.key.main > revision {
            break;
        }
        let key = key_digest(&record.key_value()?.key);
        match record.key.deleted {
            true => newest.remove(&key),
            false => newest.insert(key, record.key),
        };
    }
    Ok(newest.into_values().collect())
}
