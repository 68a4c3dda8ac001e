//! Makes a new member's data directory from a snapshot, an archive, or the data of a stopped member
//! of etcd or Holdfast.
//!
//! A snapshot is a database file of etcd 3.4 to 3.7 or of Holdfast, or a file in Holdfast's own
//! older format ([`dump`]). An archive can restore the state at any moment ([`past`]). The new
//! member has all keys, revisions, leases, users and roles. Cluster and members are new.
//!
//! [`crate::takeover`] uses the same parts for a member that stays in its old cluster.
//!
//! Laws:
//!  1. The members of a new cluster that restore the same snapshot begin with the same state, at
//!     the same place of the log. A member that joins later cannot begin at the start of the log,
//!     so it gets a snapshot.
//!  2. An interrupted restore leaves a directory that no member starts from: the log is made first,
//!     and the superblock last.
//!
//! Leaves out the command line ([`crate::util`]).
//!
//! Worked example: three members restore `a.db`, each with its `--name` and the same
//! `--initial-cluster`. Each log begins after entry 1 of term 1, and the members elect a leader in
//! term 2.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use holdfast_archive::history::{self, Object, Plan};
use holdfast_archive::name::Timeline;
use holdfast_archive::piece::Segment;
use holdfast_archive::time::Time;
use holdfast_bolt::ReadAt;
use holdfast_core::api::response::Member;
use holdfast_core::entry::HardState;
use holdfast_core::id::{Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Batch, Fault, Mark, Store, View};
use holdfast_etcdfile::{Database, State, Sum, check_sum};
use holdfast_storage::disk::{Disk, FileOptions};
use holdfast_storage::engine::{self, EngineIdentity, EngineOptions, ValueCache};
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};

use crate::config::Config;
use crate::ctl::go;
use crate::datadir::DataDir;
use crate::datadir::layout::Layout;
use crate::identity;

pub mod archived;
pub mod copy;
pub mod database;
mod dump;
pub mod etcd_dir;
pub mod log;
pub mod past;
pub mod site;
pub(crate) mod stopped;

use archived::Archived;
use etcd_dir::EtcdDir;
use log::{MembersAfter, Replay};
use past::{LogReplay, Until};
use site::Site;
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

/// Called with the number of finished bytes, and with the number of all bytes.
pub type Progress<'p> = dyn FnMut(u64, u64) + 'p;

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

/// The beginning of the error for a revision after the end of an archive's log.
const ENDS: &str = "the log ends with revision";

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
        let refused = |error| format!("open {}: {}", place.display(), go::io_error(&error));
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

/// Checks the length of a snapshot, and the checksum at its end.
pub fn check(file: &(impl ReadAt + ?Sized), path: &Path) -> Result<(), String> {
    match check_sum(file, |_| {}) {
        Ok(Sum::Right) => Ok(()),
        Ok(Sum::Missing) => Err(
            "snapshot missing hash but --skip-hash-check=false: if the file is a copy of member/snap/db, \
             add --skip-hash-check"
                .to_owned(),
        ),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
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
    let (member, cluster) = identity::of(order.config);
    let members = identity::initial_members(order.config);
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

/// Imports a snapshot of an archive. Returns the number of its records of keys, and its other
/// content.
///
/// # Errors
/// The snapshot is damaged, or the disk fails.
pub fn take_base(
    base: &impl ReadAt,
    target: &Target<'_>,
    store: &mut dyn Store,
    progress: &mut Progress<'_>,
) -> Result<(u64, State), String> {
    let database = Database::open(base).map_err(text)?;
    let state = database.state().map_err(text)?;
    let records = database::import(&database, &state, target, store, progress)?;
    Ok((records, state))
}

/// The log of an archive after a snapshot.
pub struct Logs<'a> {
    /// Reads a piece of the log.
    pub segment: &'a dyn Fn(&Object) -> Result<Segment, String>,
    /// The pieces, and the snapshot.
    pub plan: &'a Plan,
    /// The place in the log at which to stop.
    pub until: Until,
}

impl Logs<'_> {
    /// Applies the log to the state restored from the snapshot. Returns the last entry that was
    /// applied.
    ///
    /// # Errors
    /// A piece is damaged, there is a gap, or the disk fails.
    pub fn apply(
        &self,
        (limits, at): (&Limits, Position),
        state: &State,
        store: &mut impl Store,
        progress: &mut Progress<'_>,
    ) -> Result<Position, String> {
        self.replay((limits, at), state, store, progress).map(|past| past.last())
    }

    /// Like [`Logs::apply`], and also tells the time of the last entry.
    fn replay(
        &self,
        (limits, at): (&Limits, Position),
        state: &State,
        store: &mut impl Store,
        progress: &mut Progress<'_>,
    ) -> Result<LogReplay, String> {
        let Logs { segment, plan, until } = self;
        let base = plan.base.name.end().at;
        if (state.consistent_index, state.term) != (base.index.0, base.term.0) {
            return Err(format!("{}: its index and term do not match its name", plan.base.name));
        }
        let mut site = Site::new(limits, at, store);
        site.raise_alarms(state)?;
        let mut past = LogReplay::new(base, *until);
        let (mut done, total) = (0, plan.logs.iter().map(|log| log.bytes).sum());
        for log in &plan.logs {
            let segment = segment(log)?;
            let is_reached = past.apply(&segment, &mut site);
            if is_reached.map_err(|why| format!("{}: {why}", log.name))? {
                break;
            }
            done += log.bytes;
            progress(done, total);
        }
        let reached = site.store().mark().revision;
        if let Until::Revision(wanted) = until
            && reached < *wanted
        {
            return Err(format!("{ENDS} {}, before {}", reached.0, wanted.0));
        }
        site.clear_alarms()?;
        site.end()?;
        Ok(past)
    }
}

/// Makes the files of a new member: a log that begins after the entry `at`, and an empty state.
pub(crate) fn begin(
    disk: Arc<dyn Disk>,
    identity: EngineIdentity,
    at: Position,
    hard_state: HardState,
) -> Result<engine::Import, String> {
    let entropy = |error| format!("cannot draw random numbers: {error}");
    let wal = WalIdentity {
        cluster: identity.cluster,
        member: identity.member,
        incarnation: identity::incarnation().map_err(entropy)?,
        boot: identity::boot_id(),
    };
    Wal::create_behind(&*disk, wal, WalOptions::default(), at, hard_state).map_err(told)?;
    let seed = identity::random().map_err(entropy)?;
    let options = EngineOptions {
        cache: Arc::new(ValueCache::new(CACHE_BYTES)),
        seed,
        ..EngineOptions::default()
    };
    engine::Import::new(disk, identity, options).map_err(told)
}

/// Makes the state durable. After that the member can start.
pub(crate) fn end(mut store: engine::Import) -> Result<(), String> {
    machine::mark_restored(&mut store);
    let members = machine::members(&store);
    let ids = |is_learner| {
        let members = members.iter().filter(move |member| member.is_learner == is_learner);
        members.map(|member| member.id).collect()
    };
    let meta = SnapshotMeta { at: store.mark().applied, voters: ids(false), learners: ids(true) };
    store.finish(meta).map_err(told)
}

/// Raises the newest revision of a finished state as `target` says, and compacts the store there.
fn raise(target: &Target<'_>, store: &mut dyn Store) -> Result<(), String> {
    let mark = store.mark();
    let (revision, compacted) = target.revisions(mark.revision.0, mark.compacted.0)?;
    store.absorb(&mut Batch::new(Mark { revision, compacted, ..mark }));
    fault_of(store)
}

/// The cache can be small, because a restore seldom reads the data that it writes.
const CACHE_BYTES: usize = 8 << 20;

/// The settings of the new state, besides its data.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// All restored data counts as this entry. The new log begins after it.
    pub at: Position,
    /// The members of the cluster.
    pub members: &'a [Member],
    /// Ids of removed members, which no new member may get.
    pub removed: &'a [u64],
    /// See [`Order::bump_revision`].
    pub bump: Option<u64>,
}

/// Records between two reports of progress.
const REPORT_EACH: u64 = 4096;

impl Target<'_> {
    /// The newest and the compacted revision of the new state.
    fn revisions(&self, newest: i64, compacted: i64) -> Result<(Revision, Revision), String> {
        let Some(bump) = self.bump else { return Ok((Revision(newest), Revision(compacted))) };
        let raised = i64::try_from(bump).ok().and_then(|bump| newest.checked_add(bump));
        let raised = raised.ok_or("--bump-revision leads beyond the largest revision")?;
        Ok((Revision(raised), Revision(raised)))
    }
}

fn fault_of(store: &dyn Store) -> Result<(), String> {
    store.fault().map_or(Ok(()), |fault| Err(told(fault)))
}

fn told(fault: Fault) -> String {
    fault.to_string()
}

fn text(error: holdfast_etcdfile::Error) -> String {
    error.to_string()
}
