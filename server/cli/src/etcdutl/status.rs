//! The command `snapshot status`: hash, revision, keys, size and version of a snapshot.
//!
//! It also checks the whole file, as `bbolt check` does, and the checksum at its end if there is
//! one.
//!
//! A store without changes shows revision 1, which the restored cluster has. etcd shows 0.

use holdfast_datadir::restore::open_snapshot;
use holdfast_etcdfile::{Database, Error, State, check_sum};
use holdfast_member::restore::failed_check;
use holdfast_net::wire::STORAGE_VERSION;
use holdfast_settings::go_notation;

use super::Failure;
use super::line::Line;
use super::print::{Field, print};

pub(super) fn run(line: &Line) -> Result<String, Failure> {
    let (filename, form) = (line.one_operand("snapshot status")?, line.form()?);
    let file = open_snapshot(filename)?;
    let damaged = |why: Error| Failure::from(format!("{}: {why}", filename.display()));
    check_sum(&file).map_err(|error| failed_check(&error, filename))?;
    let database = Database::open(&file).map_err(damaged)?;
    let hash = database.checked_hash().map_err(Error::File).map_err(damaged)?;
    let state = database.state().map_err(damaged)?;
    let revision = database.newest_revision(&state).map_err(damaged)?;
    let keys = database.count_keys().map_err(damaged)?;
    let bytes = holdfast_etcdfile::database_bytes(database.reader().file_bytes());
    let version = version(state);
    let field = |title, name, key, text, value| Field { title, name, key, text, value };
    let fields = [
        field("HASH", "Hash", "hash", format!("{hash:x}"), hash.into()),
        field("REVISION", "Revision", "revision", revision.to_string(), revision.into()),
        field("TOTAL KEYS", "Keys", "totalKey", keys.to_string(), keys.into()),
        field("TOTAL SIZE", "Size", "totalSize", go_notation::size(bytes), bytes.into()),
        field("VERSION", "Version", "version", version.clone(), version.into()),
    ];
    print(&fields, form)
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
