//! The command `snapshot status`: hash, revision, keys, size and version of a snapshot.
//!
//! It also checks the whole file, as `bbolt check` does, and the checksum at its end if there is
//! one.
//!
//! A store without changes shows revision 1, which the restored cluster has. etcd shows 0.

use std::fs::File;

use holdfast_datadir::restore::open_snapshot;
use holdfast_etcdfile::{Database, State, check_sum};
use holdfast_member::restore::failed_check;
use holdfast_net::wire::STORAGE_VERSION;
use holdfast_settings::go_notation;

use super::Failure;
use super::line::Line;
use super::print::{Field, print};

pub(super) fn run(line: &Line) -> Result<String, Failure> {
    let (filename, form) = (line.one_operand("snapshot status")?, line.form()?);
    let file = open_snapshot(filename)?;
    let damaged = |why: String| Failure::from(format!("{}: {why}", filename.display()));
    check_sum(&file, |_| {}).map_err(|error| failed_check(&error, filename))?;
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
    let hash = database.checked_hash().map_err(|error| error.to_string())?;
    let state = database.state().map_err(|error| error.to_string())?;
    Ok(Found {
        hash,
        revision: database.newest_revision(&state).map_err(|error| error.to_string())?,
        keys: database.count_keys().map_err(|error| error.to_string())?,
        bytes: holdfast_etcdfile::database_bytes(database.reader().file_bytes()),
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
