//! Builds a member's state from a snapshot, and from the log of an archive.
//!
//! A snapshot is a database file of etcd 3.4 to 3.7 or of Holdfast ([`database`]), or a file in the
//! format dump 1. An archive can restore the state at any moment ([`replay`]).
//!
//! Leaves out the files and folders of a real machine. The module `restore` of `holdfast-datadir` opens
//! the source and makes the data directory.

pub mod applier;
pub mod copy;
pub mod database;
mod dump;
pub mod replay;

use std::fmt::Display;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use holdfast_bolt::{ReadAt, Reader};
use holdfast_core::api::response::Member;
use holdfast_core::entry::HardState;
use holdfast_core::id::{Position, Revision};
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Batch, Cause, FaultKind, Mark, Store, SystemError, View};
use holdfast_etcdfile::{Database, State, Sum, check_sum};
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{self, EngineIdentity, EngineOptions, ValueCache};
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};

use crate::identity;

/// Called with the number of finished bytes, and with the number of all bytes.
pub type Progress<'p> = dyn FnMut(u64, u64) + 'p;

/// Checks the length of a snapshot, and the checksum at its end.
pub fn check(file: &(impl ReadAt + ?Sized), path: &Path) -> Result<(), Cause> {
    match check_sum(file) {
        Ok(Sum::Right) => Ok(()),
        Ok(Sum::Missing) => Err(damaged(missing_sum(file, path))),
        Err(error) => Err(failed_check(&error, path)),
    }
}

/// The message for a file without a checksum. Only a complete database can be restored without one.
fn missing_sum(file: &(impl ReadAt + ?Sized), path: &Path) -> String {
    let (path, size) = (path.display(), file.size().unwrap_or(0));
    let fault = match Reader::open(file).map(|database| database.file_bytes()) {
        Ok(needed) if needed <= size => {
            return "snapshot missing hash but --skip-hash-check=false: if the file is a copy of \
                    member/snap/db, add --skip-hash-check. If `snapshot save` wrote the file, its \
                    end is damaged: copy it again, or use another snapshot"
                .to_owned();
        }
        Ok(needed) => format!("is truncated: it has {size} of at least {needed} bytes"),
        Err(error) => format!("is truncated, or is no snapshot: {error}"),
    };
    format!("snapshot missing hash: {path} {fault}. Copy it again, or use another snapshot")
}

/// Explains an error of [`check_sum`]. For a wrong checksum the text begins like etcdutl's
/// message, with the bytes of both checksums in decimal.
pub fn failed_check(error: &holdfast_etcdfile::Error, path: &Path) -> Cause {
    let path = path.display();
    let holdfast_etcdfile::Error::Sum { stored, found } = error else {
        return kind_of(error).because(error).under(path);
    };
    let [stored, found] = [stored, found].map(|hex| {
        let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        let bytes = (0..hex.len()).step_by(2).filter_map(byte);
        bytes.map(|byte| byte.to_string()).collect::<Vec<_>>().join(" ")
    });
    damaged(format!(
        "expected sha256 [{stored}], got [{found}]: {path}: the snapshot is damaged: its checksum \
         is wrong"
    ))
}

/// Imports a snapshot in either format. Returns the number of key records.
pub fn import_snapshot(
    file: &File,
    new_state: &NewState<'_>,
    store: &mut dyn Store,
    progress: &mut Progress<'_>,
) -> Result<u64, Cause> {
    match dump::is_dump(file) {
        true => dump::import(file, new_state, store, progress),
        false => take_base(file, new_state, store, progress).map(|(records, _)| records),
    }
}

/// Imports a snapshot from an archive. Returns the number of key records, and the other content.
///
/// # Errors
/// The snapshot is damaged, or the disk fails.
pub fn take_base(
    base: &impl ReadAt,
    new_state: &NewState<'_>,
    store: &mut dyn Store,
    progress: &mut Progress<'_>,
) -> Result<(u64, State), Cause> {
    let database = Database::open(base).map_err(unusable)?;
    let state = database.state().map_err(unusable)?;
    let records = database::import(&database, &state, new_state, store, progress)?;
    Ok((records, state))
}

/// Makes the files of a new member: a log that begins after the entry `at`, and an empty state.
pub fn begin(
    disk: Arc<dyn Disk>,
    identity: EngineIdentity,
    log: WalOptions,
    at: Position,
    hard_state: HardState,
) -> Result<engine::Import, Cause> {
    let entropy = |error| Cause::system("cannot draw random numbers", error);
    let wal = WalIdentity {
        cluster: identity.cluster,
        member: identity.member,
        incarnation: identity::incarnation().map_err(entropy)?,
        boot: identity::boot_id(),
    };
    Wal::create_behind(&*disk, wal, log, at, hard_state)?;
    let seed = identity::random().map_err(entropy)?;
    let options = EngineOptions { seed, ..engine_options() };
    Ok(engine::Import::new(disk, identity, options)?.with_threads())
}

/// Makes the state durable. After that the member can start.
pub fn end(mut store: engine::Import) -> Result<(), Cause> {
    machine::mark_restored(&mut store);
    let members = machine::members(&store);
    let ids = |is_learner| {
        let members = members.iter().filter(move |member| member.is_learner == is_learner);
        members.map(|member| member.id).collect()
    };
    let meta = SnapshotMeta { at: store.mark().applied, voters: ids(false), learners: ids(true) };
    Ok(store.finish(meta)?)
}

/// Raises the newest revision of a finished state as `new_state` says, and compacts the store
/// there.
pub fn bump_revision(new_state: &NewState<'_>, store: &mut dyn Store) -> Result<(), Cause> {
    let mark = store.mark();
    let (revision, compacted) = new_state.revisions(mark.revision.0, mark.compacted.0)?;
    store.absorb(&mut Batch::new(Mark { revision, compacted, ..mark }));
    fault_of(store)
}

/// The options of a state that is read or written once and in order, so that its cache can be small.
pub fn engine_options() -> EngineOptions {
    EngineOptions { cache: Arc::new(ValueCache::new(8 << 20)), ..EngineOptions::default() }
}

/// The settings of the new state, besides its data.
#[derive(Clone, Copy)]
pub struct NewState<'a> {
    /// The log position assigned to all restored data. The new log begins after it.
    pub at: Position,
    pub members: &'a [Member],
    /// Ids of removed members, which no new member may get.
    pub removed: &'a [u64],
    /// Raise the newest revision by this number, and compact the store there.
    pub bump: Option<u64>,
}

/// The number of records between two progress reports.
const REPORT_EACH: u64 = 4096;

impl NewState<'_> {
    /// The newest and the compacted revision of the new state.
    fn revisions(&self, newest: i64, compacted: i64) -> Result<(Revision, Revision), Cause> {
        let Some(bump) = self.bump else { return Ok((Revision(newest), Revision(compacted))) };
        let raised = i64::try_from(bump).ok().and_then(|bump| newest.checked_add(bump));
        let raised = raised.ok_or_else(|| {
            FaultKind::Setting.because("--bump-revision leads beyond the largest revision")
        })?;
        Ok((Revision(raised), Revision(raised)))
    }
}

fn fault_of(store: &dyn Store) -> Result<(), Cause> {
    store.fault().map_or(Ok(()), |fault| Err(fault.into()))
}

/// The error for damage in the source of a restore.
pub fn damaged(text: impl Display) -> Cause {
    FaultKind::DamagedSource.because(text)
}

/// Converts an error of a file in etcd's formats.
pub fn unusable(error: holdfast_etcdfile::Error) -> Cause {
    kind_of(&error).because(error)
}

/// Tells a refusal of the system from damage.
pub fn kind_of(error: &holdfast_etcdfile::Error) -> FaultKind {
    use holdfast_etcdfile::Error;
    match error {
        Error::File(holdfast_bolt::Error::Read { cause, .. }) | Error::Unreadable { cause, .. } => {
            FaultKind::Disk(SystemError::of(cause))
        }
        _ => FaultKind::DamagedSource,
    }
}
