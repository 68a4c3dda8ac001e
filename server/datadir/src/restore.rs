//! Makes a new member's data directory from a snapshot, an archive, or the data of a stopped member
//! of etcd or Holdfast.
//!
//! The new member has all keys, revisions, leases, users and roles. Cluster and members are new.
//!
//! [`restore`] opens the source (`source.rs`), makes the files of a new member, imports the data
//! into them (`importer.rs`), and makes the state durable. [`holdfast_member::restore`] has the parts
//! that the simulator runs, too.
//!
//! [`crate::import`] uses the same parts for a member that stays in its old cluster. So do the
//! tools for a damaged member: `check.rs`, `salvage.rs`, and `repair.rs` for repairs from the archive.
//!
//! Laws:
//!  1. The members of a new cluster that restore the same snapshot begin with the same state, at
//!     the same place of the log. A member that joins later cannot begin at the start of the log,
//!     so it gets a snapshot.
//!  2. An interrupted or failed restore leaves a directory that no member starts from: the file
//!     `restored` is made before the source is opened, and the superblock last. The next restore
//!     can use that directory.
//!
//! Leaves out the command line (`etcdutl` in `holdfast-cli`).
//!
//! Worked example: three members restore `a.db`, each with its `--name` and the same
//! `--initial-cluster`. Each log begins after entry 1 of term 1, and the members elect a leader in
//! term 2.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_archive::inventory::Target;
use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_core::api::request::Raise;
use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, MemberId, Position, Revision};
use holdfast_core::machine::raise;
use holdfast_core::store::{Cause, View};
use holdfast_member::archive::wall_clock;
use holdfast_member::restore::{NewState, Progress, end, import_snapshot};
use holdfast_settings::config::{Config, ids};
use holdfast_storage::disk::FileOptions;
use holdfast_storage::engine::{EngineIdentity, Import};

use crate::datadir::cause::{advised, unfit};
use crate::datadir::layout::Layout;
use crate::datadir::volumes::Volumes;
use crate::datadir::{DataDir, interrupted};
use importer::{Imported, Importer};
use source::OpenSource;

#[cfg(feature = "archive")]
pub mod archived;
#[cfg(feature = "archive")]
pub mod archived_values;
mod check;
mod importer;
pub mod log;
#[cfg(feature = "archive")]
mod moment;
#[cfg(feature = "archive")]
pub mod repair;
mod salvage;
mod source;
mod stopped;

pub use check::{Verdict, check_member};
pub use salvage::{Accepted, Salvaged, salvage_member};
pub use source::open_snapshot;

/// All restored data counts as this entry. The new log begins after it.
const RESTORED_AT: Position = Position::new(1, 1);

#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// A snapshot, or the data directory of a stopped etcd or Holdfast.
    Path(&'a Path),
    Archive {
        url: &'a str,
        /// A file with secret keys, if the archive is encrypted.
        keys: Option<&'a Path>,
        target: Target,
        /// The timeline to restore from. `None`: the newest one that contains the requested point.
        timeline: Option<Timeline>,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct Order<'a> {
    pub from: Source<'a>,
    /// The new member's configuration: `--data-dir`, `--wal-dir`, `--name`, the flags for the
    /// initial cluster, and limits.
    pub config: &'a Config,
    /// Accept a file without a checksum, or with a wrong one. If the log of a stopped Holdfast
    /// cannot be read, accept its checkpoint alone.
    pub skip_hash_check: bool,
    /// Raise the newest revision by this number, and compact the store there, as etcd does. 0 keeps
    /// the revisions. With `None`, the cluster raises the revision when it starts
    /// ([`holdfast_core::machine::raise`]).
    pub bump_revision: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    pub members: Vec<Member>,
    pub revision: Revision,
    /// The number of key-value records.
    pub records: u64,
    /// The timeline that was restored. `None` if the source is no archive.
    pub timeline: Option<Timeline>,
    /// The revision at which the cluster would go on if it started now. `None` with `--bump-revision`.
    pub raised_to: Option<Revision>,
    /// The time of the last restored entry. `None` if the source does not record it.
    pub time: Option<Time>,
    /// Whether the first change that was not restored has no timestamp, and so may be older than
    /// the wanted time.
    pub is_next_undated: bool,
}

/// Makes the new member's data directory from the source in `order`.
///
/// # Errors
/// The directory is not empty, the snapshot is damaged, or the disk fails. The text says what to
/// do.
pub fn restore(order: &Order<'_>, progress: &mut Progress<'_>) -> Result<Restored, Cause> {
    let (data_dir, wal_dir) = (&order.config.data_dir, order.config.wal_dir.as_deref());
    let layout = Layout::of(data_dir);
    let advise = |cause| advised(cause, data_dir);
    interrupted::clear(&layout, wal_dir).map_err(advise)?;
    let taken = |flag, path: &Path| {
        unfit(format!("{flag} \"{}\" not empty or could not be read", path.display()))
    };
    if !layout.is_free() {
        let why = interrupted::refuse(&layout.member).err().filter(|_| layout.member.is_dir());
        let taken = taken("data-dir", data_dir);
        return Err(match why {
            Some(why) => why.under(taken),
            None => taken,
        });
    }
    // `--wal-dir` may be the data directory itself, which the mark fills.
    let used_log = wal_dir.filter(|path| !is_free(path));
    let directory = DataDir::prepare(data_dir)?.with_log(wal_dir);
    directory.mark_restore().map_err(advise)?;
    if let Some(wal_dir) = used_log {
        return Err(taken("wal-dir", wal_dir));
    }
    let made = make(order, &directory, progress);
    match made {
        Ok(_) => directory.conclude_restore().map_err(advise)?,
        // This frees the space. If it fails, too, the caller still gets the first error.
        Err(_) => drop(interrupted::clear(&layout, wal_dir)),
    }
    made
}

/// Fills an empty data directory. The superblock is written last (law 2).
fn make(
    order: &Order<'_>,
    directory: &DataDir,
    progress: &mut Progress<'_>,
) -> Result<Restored, Cause> {
    let (config, at) = (order.config, RESTORED_AT);
    let disk = directory.open_within(FileOptions { no_fsync: false }, Duration::ZERO)?;
    let disk =
        Arc::new(disk.ok_or_else(|| unfit(format!("another process uses {}", directory.place())))?);
    let source = &OpenSource::open(order)?;
    let (member, cluster) = ids::of(config);
    let members = ids::initial_members(config);
    let mut store = Volumes::begin_import(disk, EngineIdentity { cluster, member }, at)?;
    let bump = order.bump_revision.filter(|bump| *bump > 0);
    let new_state = NewState { at, members: &members, removed: &[], bump };
    let importer = Importer { config, new_state, store: &mut store, progress };
    let Imported { records, timeline, archived, doubtful, time, is_next_undated } = match source {
        OpenSource::Snapshot(file, None) => importer.snapshot(file)?,
        OpenSource::Snapshot(file, Some(path)) => importer.unchecked_snapshot(file, path)?,
        OpenSource::Etcd(etcd) => importer.etcd(etcd)?,
        OpenSource::Holdfast(stopped) => importer.holdfast(stopped)?,
        #[cfg(feature = "archive")]
        OpenSource::Archive(moment) => importer.archive(moment, directory)?,
    };
    let revision = store.mark().revision;
    let mut raised_to = None;
    if order.bump_revision.is_none() {
        raise::owe(&mut store, archived, doubtful);
        let now = Raise { archived, unix_ms: wall_clock().0, ..Raise::default() };
        raised_to = raise::first_revision(&now, revision);
    }
    end(store)?;
    Ok(Restored { members, revision, records, timeline, raised_to, time, is_next_undated })
}

/// Imports a snapshot into `folder`, only to read its keys.
///
/// # Errors
/// The snapshot is damaged, or the disk fails.
pub fn unpack_snapshot(
    path: &Path,
    skip_hash_check: bool,
    folder: &Path,
    progress: &mut Progress<'_>,
) -> Result<Import, Cause> {
    let file = open_snapshot(path)?;
    if !skip_hash_check {
        holdfast_member::restore::check(&file, path)?;
    }
    let mut store = scratch_store(folder)?;
    import_snapshot(&file, &SCRATCH_STATE, &mut store, progress)?;
    Ok(store)
}

/// An empty store in a new folder. No member starts from it, so it is not flushed.
fn scratch_store(folder: &Path) -> Result<Import, Cause> {
    let disk = Arc::new(DataDir::prepare(folder)?.open(FileOptions { no_fsync: true })?);
    let identity = EngineIdentity { cluster: ClusterId(1), member: MemberId(1) };
    Volumes::begin_import(disk, identity, RESTORED_AT)
}

const SCRATCH_STATE: NewState<'static> =
    NewState { at: RESTORED_AT, members: &[], removed: &[], bump: None };

/// Whether a directory is empty or missing.
fn is_free(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}
