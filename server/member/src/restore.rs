//! Builds a member's state from a snapshot, and from the log of an archive.
//!
//! A snapshot is a database file of etcd 3.4 to 3.7 or of Holdfast ([`database`]), or a file in the
//! format dump 1. An archive can restore the state at any moment ([`replay`]).
//!
//! Leaves out the files and folders of a real machine. The module `restore` of `holdfast-host` opens
//! the source and makes the data directory.

pub mod applier;
pub mod copy;
pub mod database;
#[doc(hidden)]
pub mod dump;
pub mod replay;

use std::path::Path;
use std::sync::Arc;

use holdfast_archive::history::{Object, Plan};
use holdfast_archive::piece::Piece;
use holdfast_bolt::ReadAt;
use holdfast_core::api::response::Member;
use holdfast_core::entry::HardState;
use holdfast_core::id::{Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Batch, Fault, Mark, Store, View};
use holdfast_etcdfile::{Database, State, Sum, check_sum};
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{self, EngineIdentity, EngineOptions, ValueCache};
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};

use crate::identity;
use applier::Site;
use replay::{LogReplay, Until};

/// Called with the number of finished bytes, and with the number of all bytes.
pub type Progress<'p> = dyn FnMut(u64, u64) + 'p;

/// The beginning of the error for a revision after the end of an archive's log.
#[doc(hidden)]
pub const ENDS: &str = "the log ends with revision";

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
    pub segment: &'a dyn Fn(&Object) -> Result<Piece, String>,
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
    #[doc(hidden)]
    pub fn replay(
        &self,
        (limits, at): (&Limits, Position),
        state: &State,
        store: &mut impl Store,
        progress: &mut Progress<'_>,
    ) -> Result<LogReplay, String> {
        let Logs { segment: read, plan, until } = self;
        let base = plan.base.name.end().at;
        if (state.consistent_index, state.term) != (base.index.0, base.term.0) {
            return Err(format!("{}: its index and term do not match its name", plan.base.name));
        }
        let mut site = Site::new(limits, at, store);
        site.raise_alarms(state)?;
        let mut past = LogReplay::new(base, *until);
        let (mut done, total) = (0, plan.logs.iter().map(|log| log.bytes).sum());
        for log in &plan.logs {
            let piece = read(log)?;
            let is_reached = past.apply(&piece, &mut site);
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
#[doc(hidden)]
pub fn begin(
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
#[doc(hidden)]
pub fn end(mut store: engine::Import) -> Result<(), String> {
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
#[doc(hidden)]
pub fn raise(target: &Target<'_>, store: &mut dyn Store) -> Result<(), String> {
    let mark = store.mark();
    let (revision, compacted) = target.revisions(mark.revision.0, mark.compacted.0)?;
    store.absorb(&mut Batch::new(Mark { revision, compacted, ..mark }));
    fault_of(store)
}

/// The cache can be small, because a restore seldom reads the data that it writes.
#[doc(hidden)]
pub const CACHE_BYTES: usize = 8 << 20;

/// The settings of the new state, besides its data.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// All restored data counts as this entry. The new log begins after it.
    pub at: Position,
    /// The members of the cluster.
    pub members: &'a [Member],
    /// Ids of removed members, which no new member may get.
    pub removed: &'a [u64],
    /// Raise the newest revision by this number, and compact the store there.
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

#[doc(hidden)]
pub fn text(error: holdfast_etcdfile::Error) -> String {
    error.to_string()
}
