//! Makes a new member's data directory from a snapshot, an archive, or the data of a stopped member
//! of etcd or Holdfast.
//!
//! A snapshot is a database file of etcd 3.4 to 3.7 or of Holdfast, or a file in Holdfast's own
//! older format ([`dump`]). An archive can restore the state at any moment ([`past`]). The new
//! member has all keys, revisions, leases, users and roles. Cluster and members are new.
//!
//! [`crate::start::takeover`] uses the same parts for a member that stays in its old cluster.
//!
//! Laws:
//!  1. The members of a new cluster that restore the same snapshot begin with the same state, at
//!     the same place of the log. A member that joins later cannot begin at the start of the log,
//!     so it gets a snapshot.
//!  2. An interrupted restore leaves a directory that no member starts from: the log is made first,
//!     and the superblock last.
//!
//! Leaves out the command line (`etcdutl` in `holdfast-cli`).
//!
//! Worked example: three members restore `a.db`, each with its `--name` and the same
//! `--initial-cluster`. Each log begins after entry 1 of term 1, and the members elect a leader in
//! term 2.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use holdfast_archive::history;
use holdfast_archive::history::Plan;
use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_core::api::response::Member;
use holdfast_core::entry::HardState;
use holdfast_core::id::{Position, Revision};
use holdfast_core::store::View;
use holdfast_etcdfile::Database;
use holdfast_member::restore::{ENDS, Progress, Target, begin, check, end, raise, text};
use holdfast_storage::disk::FileOptions;
use holdfast_storage::engine::EngineIdentity;

use crate::config::{Config, ids};
use crate::datadir::DataDir;
use crate::datadir::layout::Layout;
use crate::go_notation;

pub mod archived;
pub mod log;
#[doc(hidden)]
pub mod stopped;

use holdfast_member::restore::replay::Until;
use holdfast_member::restore::{copy, database, dump};

use crate::datadir::etcd_dir::EtcdDir;
use archived::Archived;
use log::{MembersAfter, Replay};
use stopped::Stopped;

/// The source of a restore.
#[derive(Clone, Copy, Debug)]
pub enum From<'a> {
    /// A snapshot, or the data directory of a stopped etcd or Holdfast.
    Path(&'a Path),
    /// An archive.
    Archive {
        /// The archive's URL.
        url: &'a str,
        /// A file with secret keys, if the archive is encrypted.
        keys: Option<&'a Path>,
        /// The wanted moment.
        target: history::Target,
        /// The timeline to restore from. `None`: the newest one that has the moment.
        timeline: Option<Timeline>,
    },
}

/// The task of a restore.
#[derive(Clone, Copy, Debug)]
pub struct Order<'a> {
    /// Where the data comes from.
    pub from: From<'a>,
    /// The new member's configuration: `--data-dir`, `--wal-dir`, `--name`, the flags for the
    /// initial cluster, and limits.
    pub config: &'a Config,
    /// Accept a file without a checksum, or with a wrong one. Of a Holdfast whose log cannot be
    /// read, accept the checkpoint alone.
    pub skip_hash_check: bool,
    /// Raise the newest revision by this number, and compact the store there. Watchers then learn
    /// that they have to start over.
    ///
    /// Without it, a restore from an archive raises the revision above all revisions that clients
    /// can have seen. If resource versions went back, Kubernetes would take new data for data that
    /// it knows.
    pub bump_revision: Option<u64>,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The members of the new cluster.
    pub members: Vec<Member>,
    /// The newest revision.
    pub revision: Revision,
    /// The number of records of keys.
    pub records: u64,
    /// The timeline that was restored. `None` if the source is no archive.
    pub timeline: Option<Timeline>,
    /// The number that was added to the revision.
    pub raised: u64,
    /// The time of the last restored entry. `None` if the source does not record it.
    pub time: Option<Time>,
    /// Whether the change after the wanted time has no time of its own, and so may be older.
    pub is_next_undated: bool,
}

/// Makes the data directory.
///
/// # Errors
/// The directory is not empty, the snapshot is damaged, or the disk fails. The text says what to
/// do.
pub fn restore(order: &Order<'_>, progress: &mut Progress<'_>) -> Result<Restored, String> {
    let source = Source::open(order)?;
    let data_dir = &order.config.data_dir;
    let taken = |flag, path: &Path| {
        Err(format!("{flag} \"{}\" not empty or could not be read", path.display()))
    };
    if !Layout::of(data_dir).is_free() {
        return taken("data-dir", data_dir);
    }
    if let Some(wal_dir) = order.config.wal_dir.as_ref().filter(|path| !is_free(path)) {
        return taken("wal-dir", wal_dir);
    }
    let directory = DataDir::prepare(data_dir)?.with_log(order.config.wal_dir.as_deref());
    let made = make(order, &source, &directory, progress);
    if made.is_err() {
        // The folders were empty before, so only files of this call are lost. If the removal fails,
        // too, the caller still gets the first error.
        let _ = directory.discard();
    }
    made
}

/// An opened source.
enum Source {
    /// An archive. The flag is [`Restored::is_next_undated`].
    Archive(Box<Archived>, Plan, Until, bool),
    File(File),
    /// The data of a stopped etcd, with the entries that its database may lack.
    Etcd(Box<EtcdDir>),
    /// The state of a stopped Holdfast.
    Stopped(Stopped),
}

impl Source {
    fn open(order: &Order<'_>) -> Result<Source, String> {
        let place = match order.from {
            From::Path(place) => place,
            From::Archive { url, keys, target, timeline } => {
                let archived = Archived::open(url, keys)?;
                let plan = archived.plan(target, timeline)?;
                let is_fixed = matches!(target, history::Target::Revision(_));
                if order.config.initial_cluster.len() > 1 && !is_fixed {
                    return Err(name_a_revision(&plan));
                }
                if order.config.initial_cluster.len() > 1 {
                    archived.check_alike(&plan, target, order.bump_revision)?;
                }
                let (plan, until, is_next_undated) = match target {
                    history::Target::Newest => (plan, Until::End, false),
                    history::Target::Revision(revision) => (plan, Until::Revision(revision), false),
                    history::Target::Time(time) => {
                        let found = archived.locate(&plan, time)?;
                        (found.plan, Until::Entry(found.last.index), found.is_next_undated)
                    }
                };
                return Ok(Source::Archive(Box::new(archived), plan, until, is_next_undated));
            }
        };
        if let Some(stopped) = Stopped::open(place, order.skip_hash_check)? {
            return Ok(Source::Stopped(stopped));
        }
        if place.is_dir() {
            let found = EtcdDir::open(stopped::data_dir_of(place).unwrap_or(place), None)?;
            let found = found
                .ok_or_else(|| format!("{} has no data of etcd or Holdfast", place.display()))?;
            return Ok(Source::Etcd(Box::new(found)));
        }
        let refused =
            |error| format!("open {}: {}", place.display(), go_notation::io_error(&error));
        let file = File::open(place).map_err(refused)?;
        if !order.skip_hash_check {
            check(&file, place)?;
        }
        Ok(Source::File(file))
    }
}

/// The refusal for several members that name no revision.
fn name_a_revision(plan: &Plan) -> String {
    let objects = std::iter::once(&plan.base).chain(&plan.logs);
    let mut revisions: Vec<i64> = objects.map(|object| object.name.end().revision.0).collect();
    let last = revisions.pop().expect("a plan has a snapshot");
    // A piece whose writer did not know its revision repeats an earlier one in its name.
    let advice = match revisions.into_iter().max().filter(|earlier| *earlier >= last) {
        None => format!("the last one up to then is at most {last}"),
        Some(named) => format!(
            "the names in the archive reach {named}, and a restore of a single member prints the exact one"
        ),
    };
    format!(
        "the members of a cluster must restore the same revision, and an archive may grow meanwhile: name \
         one with --to-revision; {advice}"
    )
}

/// Whether a directory is empty or missing.
fn is_free(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

fn make(
    order: &Order<'_>,
    source: &Source,
    directory: &DataDir,
    progress: &mut Progress<'_>,
) -> Result<Restored, String> {
    let disk = Arc::new(directory.open(FileOptions { no_fsync: false })?);
    let (member, cluster) = ids::of(order.config);
    let members = ids::initial_members(order.config);
    let at = Position::new(1, 1);
    let hard_state = HardState { term: at.term, vote: None, commit: at.index };
    let mut store = begin(disk, EngineIdentity { cluster, member }, at, hard_state)?;
    let target = Target { at, members: &members, removed: &[], bump: order.bump_revision };
    let (mut timeline, mut time, mut raised) = (None, None, order.bump_revision.unwrap_or(0));
    let records = match source {
        Source::Archive(archived, plan, until, _) => {
            let folder = directory.holdfast().join("past");
            let mut past = archived.restore(&plan.base, &folder, progress)?;
            let log = past.replay(archived, plan, *until, (&order.config.limits, progress));
            // Only the replay shows that the last pieces lack a revision which their names may hide.
            let log = log
                .map_err(|why| if why.starts_with(ENDS) { archived.refusal(&why) } else { why })?;
            time = Some(log.time().unwrap_or(plan.base.name.end().time));
            let bump =
                order.bump_revision.unwrap_or_else(|| archived.raise(past.store.mark().revision));
            (timeline, raised) = (Some(plan.base.name.timeline), bump);
            let bump = Some(bump);
            let records =
                copy::import(&past.store, &Target { bump, ..target }, &mut store, progress)?;
            drop(past);
            fs::remove_dir_all(&folder)
                .map_err(|error| format!("cannot remove {}: {error}", folder.display()))?;
            records
        }
        Source::Stopped(stopped) => {
            time = stopped.time;
            copy::import(&stopped.state, &target, &mut store, progress)?
        }
        Source::File(file) if dump::is_dump(file) => {
            dump::import(file, &target, &mut store, progress)?
        }
        Source::File(file) => {
            let database = Database::open(file).map_err(text)?;
            let state = database.state().map_err(text)?;
            database::import(&database, &state, &target, &mut store, progress)?
        }
        Source::Etcd(etcd) => {
            // The revision rises only after the log, because conditions in the log name old
            // revisions.
            let plain = Target { bump: None, ..target };
            let records =
                database::import(&etcd.database, &etcd.state, &plain, &mut store, progress)?;
            Replay { config: order.config, at, fate: MembersAfter::New }.run(etcd, &mut store)?;
            raise(&target, &mut store)?;
            etcd.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
            records
        }
    };
    let revision = store.mark().revision;
    end(store)?;
    let is_next_undated = matches!(source, Source::Archive(.., true));
    Ok(Restored { members, revision, records, timeline, raised, time, is_next_undated })
}
