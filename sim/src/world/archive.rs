//! Runs the archive of a simulated cluster, in some seeds. Members write it to a simulated object
//! store, whose requests fail or take long. At the end, moments are restored and compared with the
//! model, which has applied the same commands.
//!
//! A cluster that is restored from the archive continues it on a new timeline, and is checked in
//! the same way.
//!
//! Leaves out encryption, and real directories and buckets.
//!
//! Worked example: revision 812 is restored from a snapshot at revision 640 and two log objects. A
//! second model applies the commands up to revision 812. Both must have the same keys, old
//! revisions, leases and hash.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_archive::archiver::Pace;
use holdfast_archive::catalog::{Catalog, Listing};
use holdfast_archive::inventory::{Object, Retention};
use holdfast_archive::log_object::LogObject;
use holdfast_archive::name::{Content, Timeline};
use holdfast_archive::time::Time;
use holdfast_core::api::status::Role;
use holdfast_core::entry::command::Command;
use holdfast_core::id::Index;
use holdfast_core::store::{Cause, FaultKind, View};
use holdfast_core::support::rng::Rng;
use holdfast_member::archive::{Archive, ArchiveConfig};
use holdfast_storage::snapshot::Snapshot;

use crate::cluster::Cluster;
use crate::cluster::slot::Process;
use crate::config::CLUSTER;
use crate::context::Context;
use crate::context::event::Phase;
use crate::hardware::clock::Moment;
use crate::model::Model;
use gaps::Losses;
use object_store::{ObjectStore, StoreClient};
use wall_clocks::WallClocks;

pub(crate) mod bucket;
mod client_view;
mod gaps;
mod object_store;
mod restore;
mod restored_cluster;
pub(super) mod rollback;
mod wall_clocks;

/// Small objects and short pauses, so that a short run has many objects.
const PACE: Pace = Pace {
    pause: Duration::from_millis(300),
    piece_bytes: 6 << 10,
    piece_versions: 6,
    waiting_bytes: 64 << 20,
    base_bytes: 40 << 10,
    base_age: Duration::from_secs(30),
    patience: Duration::from_secs(2),
    look: Duration::from_secs(2),
    late: Duration::from_secs(8),
    clean: Duration::from_secs(15),
};

/// The retention time: how long a moment must stay restorable, in milliseconds.
const KEPT_MS: u64 = 40_000;

/// How long the archive may lack data while nothing fails.
const LAG_MAX: Duration = Duration::from_secs(3);

/// The number of moments that are restored at the end of a run. Each is restored from the intact
/// archive and from a damaged one.
const MOMENTS: u64 = 5;

/// The simulated object store, and the data that its checks need.
pub(super) struct SimArchive {
    store: Rc<RefCell<ObjectStore>>,
    /// The state with which a restored cluster began.
    origin: Option<Model>,
    /// The commands of the log, each with the index of its entry.
    commands: Vec<(Index, Command)>,
    timeline: Timeline,
    clocks: WallClocks,
    /// The timestamps that the leaders have given the entries of the log.
    entry_times: Vec<Time>,
    /// The archive as it was at some moments of the run.
    copies: Vec<(Moment, Objects)>,
    losses: Losses,
}

impl SimArchive {
    /// Creates the archive of a run whose faults end after `chaos`.
    pub(super) fn new(rng: Rng, chaos: Duration) -> SimArchive {
        let clocks = WallClocks::new(rng.fork(11), chaos);
        let losses = Losses::new(rng.fork(12));
        SimArchive {
            store: Rc::new(RefCell::new(ObjectStore::new(rng, clocks.clone()))),
            origin: None,
            commands: Vec::new(),
            timeline: Timeline::FIRST,
            clocks,
            entry_times: Vec::new(),
            copies: Vec::new(),
            losses,
        }
    }

    /// Continues the archive `before`. This cluster was restored from it, to the state `origin`.
    fn continue_from(&mut self, before: &SimArchive, origin: Model) {
        let before_timeline = before.timeline;
        let (before, mut store) = (before.store.borrow(), self.store.borrow_mut());
        store.objects.clone_from(&before.objects);
        store.owners.clone_from(&before.owners);
        self.clocks.epoch = Time(before.time().0 + 1);
        store.clocks = self.clocks.clone();
        self.origin = Some(origin);
        self.timeline = before_timeline.next();
    }

    pub(super) fn is_restored(&self) -> bool {
        self.origin.is_some()
    }

    /// Whether the last second has produced more log objects than one writer could at its normal pace.
    pub(super) fn is_written_without_pauses(&self, now: Moment) -> bool {
        let (store, now) = (self.store.borrow(), self.clocks.at(now));
        let objects = store.objects.values().map(|(object, _)| object);
        let objects = objects.chain(&store.expired);
        let log_objects =
            objects.filter(|object| matches!(object.name.content, Content::Log { .. }));
        let recent = log_objects.filter(|log_object| now.since(log_object.written) < 1_000).count();
        PACE.pause * recent as u32 > Duration::from_secs(2)
    }

    /// Keeps the time of the next entry of the log, if it has one.
    pub(super) fn remember_time(&mut self, time: Option<u64>) {
        self.entry_times.extend(time.map(Time));
    }

    /// Keeps a command of the log for the checks.
    pub(super) fn remember(&mut self, at: Index, command: &Command) {
        self.commands.push((at, command.clone()));
    }

    pub(super) fn archive_of(
        &self,
        member: usize,
        state: &Snapshot,
        cx: &Context,
    ) -> Option<Archive> {
        cx.config.archives.then(|| {
            let store = self.store.clone();
            let depot = StoreClient { member, store, orders: Vec::new(), shown: Vec::new() };
            let retention = Retention { age: Some(KEPT_MS), bytes: None };
            let pace = Pace { waiting_bytes: self.losses.waiting_bytes, ..PACE };
            let config = ArchiveConfig { depot: Box::new(depot), retention, pace };
            Archive::new(config, CLUSTER, &state.mark())
        })
    }

    /// A member's wall clock. Only seeds with an archive have wall clocks.
    pub(super) fn wall_clock(&self, member: usize, cx: &Context) -> Option<Time> {
        cx.config.archives.then(|| self.clocks.of_member(member, cx.now()))
    }

    /// Sets the store's time before a member's archiver runs. Sometimes takes a copy of the archive.
    pub(super) fn before_turn(&mut self, cx: &Context) {
        let mut store = self.store.borrow_mut();
        (store.now, store.due) = (cx.now(), Moment::NEVER);
        store.is_calm = cx.phase() >= Phase::Heal || store.is_away.is_some();
        store.printed = cx.is_verbose().then(Vec::new);
        let copied = self.copies.last().map_or(Moment(0), |(made, _)| *made);
        if cx.now().since(copied) >= client_view::COPY_PAUSE {
            self.copies.push((cx.now(), store.objects.clone()));
        }
    }

    /// Observes a member after its archiver has worked. Returns when the member's next request to
    /// the store ends.
    pub(super) fn after_turn(
        &mut self,
        member: usize,
        process: &Process,
        cluster: &Cluster,
        cx: &mut Context,
    ) -> Moment {
        if process.archive.is_none() {
            return Moment::NEVER;
        }
        for order in self.store.borrow().printed.iter().flatten() {
            cx.say(|| format!("m{member} orders from the archive: {order}"));
        }
        // Only damage excuses a snapshot that cannot read its values. It is then made again later.
        let unreadable = self.store.borrow_mut().unreadable.take();
        if let Some(name) = unreadable.filter(|_| !cluster[member].disk.has_had_damage()) {
            cx.broke("B3", format!("the values for {name} could not be read"));
        }
        self.observe_losses(member, process, cluster, cx);
        self.empty_archive(member, process, cx);
        self.store.borrow().due
    }

    /// Checks the laws B1 to B5 ([`crate::laws`]).
    pub(super) fn check_archive(&mut self, cluster: &Cluster, cx: &mut Context) {
        if !cx.config.archives {
            return;
        }
        let lags = cluster.iter().filter_map(|slot| {
            let process = slot.process.as_ref();
            let process =
                process.filter(|process| process.driver.output.status.role == Role::Leader)?;
            process.archive.as_ref().map(|archive| archive.lag(slot.clock.read(cx.now())))
        });
        if let Some(lag) = lags.max().filter(|lag| *lag > LAG_MAX) {
            return cx.broke("B3", format!("the archive has lacked something for {lag:?}"));
        }
        let missed = self.store.borrow().missed;
        if let Some(name) = missed {
            return cx.broke("B4", format!("{name} was removed too early"));
        }
        let objects = self.store.borrow().objects.clone();
        let mut rng = self.store.borrow().rng.fork(7);
        let catalog = catalog(&objects);
        let Some((timeline, inventory)) = catalog.timelines().next_back() else {
            return cx.broke("B3", "there is nothing in the archive");
        };
        // A new timeline is allowed after a forced start: a forced member that restarts before it reaches
        // the archive cannot compare its log's end with the archive's. Also, if all members are replaced
        // while the archive is unreachable, the new ones do not recognise it, and may begin a timeline.
        let needless = self.store.borrow().needless.filter(|_| cx.counts.forced == 0);
        if let Some(needless) = needless {
            return cx.broke("B3", format!("the cluster has begun the timeline {}", needless.0));
        }
        self.timeline = timeline;
        let Some(end) = inventory.end() else {
            return cx.broke("B3", "there is no snapshot in the archive");
        };
        let missing = cx.log().len() as u64 - end.at.index.0;
        if missing > 8 {
            return cx.broke("B3", format!("the archive lacks the last {missing} entries"));
        }
        if let Err(why) = self.check_copies(&mut rng, cx) {
            return cx.broke("B1", why);
        }
        if let Err((law, why)) = self.check_owed(&objects, inventory, &mut rng, cluster, cx) {
            cx.broke(law, why);
        }
        self.restore_moments(&objects, inventory, &mut rng, cx);
    }
}

fn catalog(objects: &Objects) -> Catalog {
    let objects = objects.values().map(|(object, _)| *object).collect();
    Catalog::new(Listing { objects, ..Listing::default() })
}

fn log_object(objects: &Objects, log: &Object) -> Result<LogObject, Cause> {
    let log_object = LogObject::decode(&objects[&log.name.to_string()].1)?;
    log_object
        .is(&log.name)
        .then_some(log_object)
        .ok_or_else(|| FaultKind::DamagedSource.because("it has another name"))
}

type Objects = BTreeMap<String, (Object, Bytes)>;

/// The prefix of the error for a restore that has succeeded with a wrong result.
const WRONG: &str = "the restored state is wrong: ";
