//! The command `snapshot status`: hash, revision, keys, size and version of a snapshot.
//!
//! It also checks the whole file, as `bbolt check` does, and the checksum at its end if there is
//! one.
//!
//! A store without changes shows revision 1, which the restored cluster has. etcd shows 0.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;

use holdfast_bolt::{Bucket, Entry};
use holdfast_etcdfile::{Database, State, check_sum};
use holdfast_member::restore::failed_check;
use holdfast_net::wire::STORAGE_VERSION;
use holdfast_recovery::restore::open_snapshot;
use holdfast_settings::go_notation;
use sha2::{Digest, Sha256};

use super::Failure;
use super::print::{Field, Form, print};

pub fn run(filename: &OsString, form: Form) -> Result<String, Failure> {
    let file = open_snapshot(Path::new(filename))?;
    let damaged = |why: String| Failure::from(format!("{}: {why}", filename.display()));
    check_sum(&file, |_| {}).map_err(|error| failed_check(&error, Path::new(filename)))?;
    let database = Database::open(&file).map_err(|error| damaged(error.to_string()))?;
    let found = look(&database).map_err(damaged)?;
    let field = |title, name, key, text, value| Field { title, name, key, text, value };
    let fields = [
        field("HASH", "Hash", "hash", format!("{:x}", found.hash), found.hash.into()),
        field(
            "REVISION",
            "Revision",
            "revision",
            found.revision.to_string(),
            found.revision.into(),
        ),
        field("TOTAL KEYS", "Keys", "totalKey", found.keys.to_string(), found.keys.into()),
        field(
            "TOTAL SIZE",
            "Size",
            "totalSize",
            go_notation::size(found.bytes),
            found.bytes.into(),
        ),
        field("VERSION", "Version", "version", found.version.clone(), found.version.into()),
    ];
    print(&fields, form)
}

struct Found {
    hash: u32,
    revision: i64,
    keys: u64,
    bytes: u64,
    version: String,
}

fn look(database: &Database<&File>) -> Result<Found, String> {
    let text = |error: holdfast_bolt::Error| error.to_string();
    let reader = database.reader();
    reader.check().map_err(text)?;
    let state = database.state().map_err(|error| error.to_string())?;
    let mut hash = 0;
    let mut buckets = reader.root().cursor().map_err(text)?;
    while let Some(entry) = buckets.next_entry().map_err(text)? {
        if let Entry::Bucket { name } = entry
            && let Some(bucket) = reader.bucket(name).map_err(text)?
        {
            hash = crc32c::crc32c_append(hash, name);
            hash = hash_of(&bucket, hash).map_err(text)?;
        }
    }
    Ok(Found {
        hash,
        revision: database.newest_revision(&state).map_err(|error| error.to_string())?,
        keys: living(database).map_err(|error| error.to_string())?,
        bytes: holdfast_etcdfile::database_bytes(reader.file_bytes()),
        version: version(state),
    })
}

/// The storage version to show; empty for etcd before 3.6. Holdfast's snapshots have neither a
/// storage version nor a cluster version, because etcd 3.6 refuses a newer one. etcd always writes
/// the cluster version, so a file with neither is Holdfast's.
fn version(state: State) -> String {
    match (state.storage_version, state.cluster_version) {
        (None, None) => STORAGE_VERSION.to_owned(),
        (stored, _) => stored.unwrap_or_default(),
    }
}

fn hash_of(bucket: &Bucket<'_, &File>, mut hash: u32) -> Result<u32, holdfast_bolt::Error> {
    let mut pairs = bucket.cursor()?;
    while let Some((key, value)) = pairs.next_pair()? {
        hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
    }
    Ok(hash)
}

/// The number of keys that exist at the newest revision. Only half of each key's SHA-256 is kept,
/// so long keys take no more memory than short ones.
fn living(database: &Database<&File>) -> Result<u64, holdfast_etcdfile::Error> {
    let mut living = HashSet::new();
    let mut records = database.records(0)?;
    while let Some(record) = records.next_record()? {
        let digest = key_digest(&record.key_value()?.key);
        match record.key.deleted {
            true => living.remove(&digest),
            false => living.insert(digest),
        };
    }
    Ok(living.len() as u64)
}

/// Half of a key's SHA-256, which identifies the key.
pub fn key_digest(key: &[u8]) -> u128 {
    let digest = Sha256::digest(key);
    u128::from_le_bytes(*digest.first_chunk().expect("it has 32 bytes"))
}
