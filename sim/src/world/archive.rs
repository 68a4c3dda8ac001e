//! Runs the archive of a simulated cluster, in some seeds. Members write it to a simulated object
//! store, whose requests fail or take long. At the end, moments are restored and compared with the
//! model, which has applied the same commands.
//!
//! A cluster that is restored from the archive continues it on a new timeline, and is checked in
//! the same way.
//!
//! Leaves out encryption, and real directories and buckets.
//!
//! Worked example: revision 812 is restored from a snapshot at revision 640 and two pieces of the
//! log. A second model applies the commands up to revision 812. Both must have the same keys,
//! history, leases and hash.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_archive::archiver::{Done, Order, Pace};
use holdfast_archive::catalog::{Catalog, Listing};
use holdfast_archive::history::{History, Object, Plan, Retention, Target};
use holdfast_archive::name::{BASES, Content, Name, Owner, Timeline};
use holdfast_archive::piece::Piece;
use holdfast_archive::time::Time;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Member;
use holdfast_core::api::status::Role;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Index, LeaseId, Position, Revision};
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::hash::hash_kv;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::View;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::archive::{Archive, ArchiveConfig, ArchiveStore};
use holdfast_member::backup::making::Making;
use holdfast_member::restore;
use holdfast_member::restore::replay::{Logs, Until};
use holdfast_member::restore::{check, copy, take_base};
use holdfast_storage::snapshot::Snapshot;

use super::{CLUSTER, Phase, World, log_place};
use crate::cluster::member::Process;
use crate::config::{SeedConfig, WorkMix};
use crate::faults::schedule::schedule;
use crate::hardware::clock::Moment;
use crate::laws::{Committed, Seen, equals_model};
use crate::model::Model;

mod client_view;
mod gaps;
mod wall_clocks;

use gaps::Losses;
use wall_clocks::WallClocks;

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

/// How long moments must stay in the archive.
const KEPT_MS: u64 = 40_000;

/// How long the archive may lack data while nothing fails.
const LAG_MAX: Duration = Duration::from_secs(3);

/// The number of moments that are restored at the end, each from the whole archive and from a
/// damaged one.
const MOMENTS: u64 = 5;

/// The simulated object store, and the data that its checks need.
pub(crate) struct SimArchive {
    store: Rc<RefCell<ObjectStore>>,
    /// The state with which a restored cluster began.
    origin: Option<Model>,
    /// The commands of the log, each with the index of its entry.
    commands: Vec<(Index, Command)>,
    /// The timeline that the cluster writes.
    timeline: Timeline,
    clocks: WallClocks,
    /// The times that the leaders have given the entries of the log.
    entry_times: Vec<Time>,
    /// The archive as it was at some moments of the run.
    copies: Vec<(Moment, Objects)>,
    losses: Losses,
}

impl SimArchive {
    /// For a run whose faults end after `chaos`.
    pub(crate) fn new(rng: Rng, chaos: Duration) -> SimArchive {
        let clocks = WallClocks::new(rng.fork(11), chaos);
        let losses = Losses::new(rng.fork(12));
        let store = ObjectStore {
            objects: BTreeMap::new(),
            expired: Vec::new(),
            owners: Vec::new(),
            clocks: clocks.clone(),
            begun: BTreeMap::new(),
            now: Moment(0),
            rng,
            is_calm: false,
            away_until: Moment(0),
            due: Moment::NEVER,
            missed: None,
            needless: None,
            unreadable: None,
            printed: None,
        };
        SimArchive {
            store: Rc::new(RefCell::new(store)),
            origin: None,
            commands: Vec::new(),
            timeline: Timeline::FIRST,
            clocks,
            entry_times: Vec::new(),
            copies: Vec::new(),
            losses,
        }
    }

    /// Continues the archive of `before`, from which this cluster was restored with the state
    /// `origin`.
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

    /// Whether the cluster was restored from an archive.
    pub(crate) fn is_restored(&self) -> bool {
        self.origin.is_some()
    }

    /// Whether the last second has brought more pieces of the log than one writer makes with pauses.
    pub(crate) fn is_written_without_pauses(&self, now: Moment) -> bool {
        let (store, now) = (self.store.borrow(), self.clocks.at(now));
        let objects = store.objects.values().map(|(object, _)| object);
        let objects = objects.chain(&store.expired);
        let pieces = objects.filter(|object| matches!(object.name.content, Content::Log { .. }));
        let recent = pieces.filter(|piece| now.since(piece.written) < 1_000).count();
        PACE.pause * recent as u32 > Duration::from_secs(2)
    }

    /// Keeps the time of the next entry of the log, if it has one.
    pub(crate) fn remember_time(&mut self, time: Option<u64>) {
        self.entry_times.extend(time.map(Time));
    }

    /// Keeps a command of the log for the checks.
    pub(crate) fn remember(&mut self, at: Index, command: &Command) {
        self.commands.push((at, command.clone()));
    }
}

/// A simulated object store.
struct ObjectStore {
    objects: Objects,
    /// The objects that were removed for their age.
    expired: Vec<Object>,
    owners: Vec<Owner>,
    clocks: WallClocks,
    /// The true time at which each timeline of this run got its first snapshot.
    begun: BTreeMap<Timeline, Time>,
    now: Moment,
    rng: Rng,
    /// Whether no request fails.
    is_calm: bool,
    away_until: Moment,
    /// The earliest end of an order that the member whose turn it is has begun.
    due: Moment,
    /// An object that was removed too early.
    missed: Option<Name>,
    /// A timeline that a cluster has begun although the archive named its members as owners of an
    /// earlier one.
    needless: Option<Timeline>,
    /// The first snapshot whose values its member could not read from its own disk.
    unreadable: Option<Name>,
    /// The orders of this turn, if the run prints its events.
    printed: Option<Vec<String>>,
}

impl ObjectStore {
    /// The true time. The objects are dated by it, and only listings show the store's clock.
    fn time(&self) -> Time {
        self.clocks.at(self.now)
    }

    /// Removes an object that the archiver takes for too old. There must be a later snapshot that
    /// is as old as the time that is kept. If there is none, `missed` gets the name.
    fn remove(&mut self, name: &Name) {
        let now = self.time();
        let replaces = |other: &Object| {
            let (this, that) = (name.timeline, other.name.timeline);
            let is_later = (that, other.name.end().at) >= (this, name.end().at);
            let is_base = matches!(other.name.content, Content::Base(_)) && other.name != *name;
            is_base && is_later && now.since(other.written) >= KEPT_MS
        };
        let Some((object, _)) = self.objects.remove(&name.to_string()) else { return };
        self.expired.push(object);
        if !self.objects.values().any(|(other, _)| replaces(other)) {
            self.missed = Some(*name);
        }
    }

    /// Notes the timeline if a member begins it that has already written an earlier one.
    fn check_owners(&mut self, signed: &[Owner]) {
        let Some(timeline) = signed.first().map(|owner| owner.timeline) else { return };
        let is_new = self.owners.iter().all(|known| known.timeline < timeline);
        let is_known = |owner: &Owner| self.owners.iter().any(|known| known.birth == owner.birth);
        if is_new && signed.iter().any(is_known) {
            self.needless.get_or_insert(timeline);
        }
    }

    /// Whether a request fails.
    fn fails(&mut self) -> bool {
        if self.is_calm {
            return false;
        }
        if self.rng.below(60) == 0 {
            self.away_until = self.now.after(Duration::from_millis(self.rng.below(20_000)));
        }
        self.now < self.away_until || self.rng.chance(5)
    }

    fn carry_out(&mut self, order: Order, state: Option<Snapshot>) -> Done {
        let fails = self.fails();
        match order {
            Order::List(_) if fails => Done::Listed(Err(())),
            Order::List(after) => {
                let owners = if after.is_none() { self.owners.clone() } else { Vec::new() };
                Done::Listed(Ok(Listing { objects: self.list(after), owners }))
            }
            Order::Survey(_) if fails => Done::Surveyed(Err(())),
            Order::Survey(scope) => {
                let all = Listing { objects: self.list(None), owners: self.owners.clone() };
                Done::Surveyed(Ok(all.surveyed(scope)))
            }
            Order::Complete { name, replaces } => {
                let written = self.put(name, Bytes::new(), fails);
                if written.is_ok() && (self.is_calm || self.rng.chance(95)) {
                    replaces.iter().for_each(|old| drop(self.objects.remove(&old.to_string())));
                }
                Done::Written(written)
            }
            Order::Sign(_) if fails => Done::Signed(Err(())),
            Order::Sign(owners) => {
                self.check_owners(&owners);
                self.owners.extend(owners);
                Done::Signed(Ok(()))
            }
            Order::Remove(_) if fails => Done::Removed(Err(())),
            Order::Remove(names) => {
                names.iter().for_each(|name| self.remove(name));
                Done::Removed(Ok(()))
            }
            Order::Write { name, segment, replaces } => {
                let written = self.put(name, segment.encode(), fails);
                // The removal may fail, and is not tried again.
                let is_removed = written.is_ok() && (self.is_calm || self.rng.chance(95));
                if let Some(old) = replaces.filter(|_| is_removed) {
                    self.objects.remove(&old.to_string());
                }
                Done::Written(written)
            }
            Order::Save(name) => {
                let Some(content) = made(state.expect("a snapshot has a content")) else {
                    self.unreadable.get_or_insert(name);
                    return Done::Saved(Err(()));
                };
                Done::Saved(self.put(name, content, fails))
            }
        }
    }

    /// Stores an object. A request that fails may have stored it, too.
    fn put(&mut self, name: Name, content: Bytes, fails: bool) -> Result<u64, ()> {
        let bytes = content.len() as u64;
        if !fails || self.rng.chance(30) {
            let object = Object { name, bytes, written: self.time() };
            self.objects.insert(name.to_string(), (object, content));
            if let Content::Base(_) = name.content {
                self.begun.entry(name.timeline).or_insert(object.written);
            }
        }
        if fails { Err(()) } else { Ok(bytes) }
    }

    fn list(&self, after: Option<(Timeline, Index)>) -> Vec<Object> {
        let objects = self.objects.values().map(|(object, _)| *object);
        let dated = |one: Object| Object { written: self.clocks.of_store(one.written), ..one };
        objects.filter(|object| object.name.is_in(after)).map(dated).collect()
    }
}

/// The file of a snapshot, or `None` if a value cannot be read.
fn made(state: Snapshot) -> Option<Bytes> {
    let mut making = Making::new(state).expect("the state fits into the format");
    let mut content = Vec::new();
    loop {
        let piece = making.next(&mut Budget::unbounded()).ok()?;
        let Some(piece) = piece else { continue };
        content.extend_from_slice(&piece.blob);
        if piece.is_last {
            return Some(content.into());
        }
    }
}

/// A member's connection to the simulated object store.
struct StoreClient {
    member: usize,
    store: Rc<RefCell<ObjectStore>>,
    orders: Vec<(Moment, Order, Option<Snapshot>)>,
}

impl ArchiveStore for StoreClient {
    fn time(&self) -> Time {
        let store = self.store.borrow();
        store.clocks.of_member(self.member, store.now)
    }

    fn start(&mut self, order: Order, state: &dyn Fn() -> Snapshot) {
        let mut store = self.store.borrow_mut();
        let most = if store.rng.chance(5) { 5_000 } else { 200 };
        // Members must have time to catch up after the faults.
        let most = if store.is_calm { 50 } else { most };
        let due = store.now.after(Duration::from_millis(1 + store.rng.below(most)));
        store.due = store.due.min(due);
        if let Some(printed) = &mut store.printed {
            printed.push(match &order {
                Order::Write { name, .. } => format!("Write({name}), until {due}"),
                order => format!("{order:?}, until {due}"),
            });
        }
        let state = matches!(order, Order::Save(_)).then(state);
        self.orders.push((due, order, state));
    }

    fn take_done(&mut self, done: &mut Vec<Done>) {
        let mut store = self.store.borrow_mut();
        let now = store.now;
        for (_, order, state) in self.orders.extract_if(.., |(due, ..)| *due <= now) {
            done.push(store.carry_out(order, state));
        }
        if let Some(next) = self.orders.iter().map(|(due, ..)| *due).min() {
            store.due = store.due.min(next);
        }
    }
}

impl Drop for StoreClient {
    /// The object store may still carry out requests of a killed process.
    fn drop(&mut self) {
        let mut store = self.store.borrow_mut();
        for (_, order, _) in self.orders.drain(..) {
            if !matches!(order, Order::Save(_)) && store.rng.chance(50) {
                store.carry_out(order, None);
            }
        }
    }
}

impl World {
    /// Connects a starting member to the archive.
    pub(crate) fn archive_of(&self, member: usize, state: &Snapshot) -> Option<Archive> {
        self.swarm.archives.then(|| {
            let depot =
                StoreClient { member, store: self.archive.store.clone(), orders: Vec::new() };
            let retention = Retention { age: Some(KEPT_MS), bytes: None };
            let pace = Pace { waiting_bytes: self.archive.losses.waiting_bytes, ..PACE };
            let config = ArchiveConfig { depot: Box::new(depot), retention, pace };
            Archive::new(config, CLUSTER, &state.mark())
        })
    }

    /// A member's wall clock. Only seeds with an archive have wall clocks.
    pub(crate) fn wall_clock(&self, member: usize) -> Option<Time> {
        self.swarm.archives.then(|| self.archive.clocks.of_member(member, self.now))
    }

    /// Lets a member's archiver work after a turn. Returns when it needs the next turn: once by the
    /// member's clock, once by the time of the run.
    pub(crate) fn tend_archive(
        &mut self,
        member: usize,
        process: &mut Process,
        now: Instant,
    ) -> (Instant, Moment) {
        let is_stopping = process.is_stopping();
        let Some(archive) = &mut process.archive else { return (Instant::NEVER, Moment::NEVER) };
        {
            let mut store = self.archive.store.borrow_mut();
            (store.now, store.due) = (self.now, Moment::NEVER);
            store.is_calm = self.phase >= Phase::Heal;
            store.printed = self.options.verbose.then(Vec::new);
            let copied = self.archive.copies.last().map_or(Moment(0), |(made, _)| *made);
            if self.now.since(copied) >= client_view::COPY_PAUSE {
                self.archive.copies.push((self.now, store.objects.clone()));
            }
        }
        if is_stopping {
            archive.stop();
        }
        archive.tend(now, &mut process.driver);
        let deadline = archive.deadline();
        for order in self.archive.store.borrow().printed.iter().flatten() {
            self.say(|| format!("m{member} orders from the archive: {order}"));
        }
        self.observe_losses(member, process);
        self.empty_archive(member, process);
        (deadline, self.archive.store.borrow().due)
    }

    /// Checks the laws B1 to B5 ([`crate::laws`]).
    pub(crate) fn check_archive(&mut self) {
        if !self.swarm.archives {
            return;
        }
        let lags = self.members.iter().filter_map(|slot| {
            let process = slot.process.as_ref();
            let process =
                process.filter(|process| process.driver.output.status.role == Role::Leader)?;
            process.archive.as_ref().map(|archive| archive.lag(slot.clock.read(self.now)))
        });
        if let Some(lag) = lags.max().filter(|lag| *lag > LAG_MAX) {
            return self.broke("B3", format!("the archive has lacked something for {lag:?}"));
        }
        let unreadable = self.archive.store.borrow().unreadable;
        if let Some(name) = unreadable {
            return self.broke("B3", format!("the values for {name} could not be read"));
        }
        let missed = self.archive.store.borrow().missed;
        if let Some(name) = missed {
            return self.broke("B4", format!("{name} was removed too early"));
        }
        let objects = self.archive.store.borrow().objects.clone();
        let mut rng = self.archive.store.borrow().rng.fork(7);
        let catalog = catalog(&objects);
        let Some((timeline, history)) = catalog.timelines().next_back() else {
            return self.broke("B3", "there is nothing in the archive");
        };
        // If all members are replaced while the archive is away, the new ones do not know whose it
        // is, and may begin another timeline.
        // A forced member that restarts before it reaches the archive cannot compare their ends.
        let needless = self.archive.store.borrow().needless.filter(|_| self.counts.forced == 0);
        if let Some(needless) = needless {
            return self.broke("B3", format!("the cluster has begun the timeline {}", needless.0));
        }
        self.archive.timeline = timeline;
        let Some(end) = history.end() else {
            return self.broke("B3", "there is no snapshot in the archive");
        };
        let missing = self.log.len() as u64 - end.at.index.0;
        if missing > 8 {
            return self.broke("B3", format!("the archive lacks the last {missing} entries"));
        }
        if let Err(why) = self.check_copies(&mut rng) {
            return self.broke("B1", why);
        }
        if let Err((law, why)) = self.check_owed((&objects, history), &mut rng) {
            self.broke(law, why);
        }
        self.restore_moments((&objects, history), &mut rng);
    }

    /// Restores some moments, from the whole archive (B1) and from a damaged one (B2).
    fn restore_moments(&mut self, (objects, history): (&Objects, &History), rng: &mut Rng) {
        for number in 0..MOMENTS {
            let acknowledged = self.acknowledged(history, rng).filter(|_| number == 0);
            let target = acknowledged.unwrap_or_else(|| self.draw_moment(history, rng));
            let is_in_jump = matches!(target, Target::Time(time) if self.is_in_jump(time));
            let plan = match self.check_restore(objects, target) {
                Ok(plan) => plan,
                Err(why) if is_in_jump && !why.starts_with(WRONG) => continue,
                Err(why) => return self.broke("B1", format!("{target:?}: {why}")),
            };
            let mut damaged = objects.clone();
            let what = damage(&mut damaged, &plan, rng);
            if let Err(why) = self.check_restore(&damaged, target)
                && why.starts_with(WRONG)
            {
                return self.broke("B2", format!("{target:?} with {what}: {why}"));
            }
            self.say(|| {
                format!("{target:?} of the archive is as it was, and with {what} not wrong")
            });
            self.counts.restored += 1;
        }
    }

    /// Chooses a moment that the archive has. Often it is in the middle of an entry.
    fn draw_moment(&self, history: &History, rng: &mut Rng) -> Target {
        let stretches = history.stretches();
        let stretch = stretches[rng.below(stretches.len() as u64) as usize];
        if rng.chance(20) {
            return Target::Newest;
        }
        if rng.chance(25) {
            // A completion record that a clock has dated far ahead may be left over.
            let now = self.archive.clocks.at(self.now);
            let [first, last] = [stretch.first, stretch.last].map(|end| end.time.min(now).0);
            return Target::Time(Time(rng.between(first, last)));
        }
        let (first, last) = (stretch.first.at.index.0.max(1), stretch.last.at.index.0.max(1));
        for _ in 0..20 {
            let entry = &self.log[rng.between(first, last) as usize - 1];
            let revisions = self.model.steps()[entry.steps_before..entry.steps_after].iter();
            let revisions: Vec<Revision> = revisions.map(|step| step.revision).collect();
            if let (Some(within), Some(end)) = (revisions.first(), revisions.last())
                && within < end
                && *within > stretch.first.revision
            {
                return Target::Revision(*within);
            }
        }
        let (first, last) = (stretch.first.revision.0, stretch.last.revision.0);
        Target::Revision(Revision(first + rng.below((last - first + 1) as u64) as i64))
    }

    /// Restores a moment into a new cluster, which gets a short run of its own. Its model knows the
    /// past commands. `None` if the archive has no snapshot.
    pub(crate) fn restored_cluster(&self) -> Option<World> {
        let objects = self.archive.store.borrow().objects.clone();
        let mut rng = self.archive.store.borrow().rng.fork(9);
        let catalog = catalog(&objects);
        let (_, history) = catalog.timelines().next_back().filter(|(_, one)| !one.is_empty())?;
        let target = match self.draw_moment(history, &mut rng) {
            // `snapshot restore` refuses a time for clusters of several members.
            Target::Time(_) => Target::Newest,
            target => target,
        };
        let (plan, until) = self.plan_restore(&objects, target).expect("the archive has it");
        let steps_after = self.steps_at(&plan, until);
        let work =
            WorkMix { time_before_run: self.now.since(Moment(0)), ..self.swarm.work.clone() };
        let chaos = Duration::from_secs(18);
        let swarm = SeedConfig { chaos, spares: 0, work, ..self.swarm.clone() };
        let faults = schedule(&swarm);
        let mut world = World::of(self.options.clone(), swarm, faults);
        let (members, at) = (world.genesis.clone(), Position::new(1, 1));
        let mut granted = BTreeMap::new();
        for slot in &mut world.members[..members.len()] {
            // The seed is that of the first run, but these members are others.
            slot.rng = slot.rng.fork(1);
            // Each member may find different snapshots, and must restore the same state.
            let mut found = objects.clone();
            found.retain(|name, _| !name.contains(BASES) || rng.chance(70));
            // A snapshot with the wanted revision may have later changes of leases. `snapshot restore` refuses to begin there
            // if there are several members.
            let is_exact = |plan: &Plan| !matches!(target, Target::Revision(revision) if plan.base.name.end().revision >= revision);
            let past = self.restore_state(&found, target, &Model::default()).ok();
            let past = past.filter(|(plan, _)| is_exact(plan));
            let past =
                past.map_or_else(|| self.restore_state(&objects, target, &Model::default()), Ok);
            let (_, past) = past.expect("this archive was looked at before");
            let mut store = slot.begin_restored(&world.swarm, at);
            let target = restore::NewState { at, members: &members, removed: &[], bump: None };
            copy::import(&past, &target, &mut store, &mut |_, _| ()).expect("the disk works");
            machine::lease_rows(&store, &mut |row| {
                granted.insert(row.id.0, row.granted);
            });
            let voters = members.iter().map(|member| member.id).collect();
            let meta = SnapshotMeta { at, voters, learners: Vec::new() };
            store.finish(meta).expect("the disk works");
        }
        // The whole past counts as one entry.
        let when = Moment(0);
        world.log = vec![Committed { at, digest: 0, steps_before: 0, steps_after, when }];
        world.model = Model::with_members(&self.genesis);
        for (step, (entry, command)) in self.archive.commands[..steps_after].iter().enumerate() {
            world.replay_command(step, *entry, command, &granted);
        }
        world.model = std::mem::take(&mut world.model).in_new_cluster(&members, granted);
        world.archive.continue_from(&self.archive, world.model.clone());
        self.say(|| format!("a new cluster begins with {target:?} of this one"));
        Some(world)
    }

    /// Passes a command of the past to the model and the checkers. The entries that have granted
    /// leases have new indexes.
    fn replay_command(
        &mut self,
        step: usize,
        entry: Index,
        command: &Command,
        granted: &BTreeMap<i64, Index>,
    ) {
        self.model.apply_at(entry, &command.identity, &command.op);
        let mut op = command.op.clone();
        let entry_of = |id: LeaseId| granted.get(&id.0).copied().unwrap_or(Index(1));
        let mut at = Position::new(1, 1);
        match &mut op {
            Op::LeaseGrant { id, .. } => at.index = entry_of(*id),
            // The new cluster has other members, so the checkers need no old changes of members.
            Op::Member(_) => return,
            Op::LeaseCheckpoint(notes) => {
                notes.iter_mut().for_each(|note| note.granted = entry_of(note.id));
            }
            _ => {}
        }
        let seen = Seen::Committed { id: command.id, who: &command.identity, op: &op, step, at };
        self.see_past(&seen);
    }

    /// Restores a moment, and compares it with the model.
    fn check_restore(&self, objects: &Objects, target: Target) -> Result<Plan, String> {
        let (plan, until) = self.plan_restore(objects, target)?;
        let model = self.model_at(self.steps_at(&plan, until));
        let (plan, store) = self.restore_state(objects, target, &model)?;
        let wrong = |why: String| format!("{WRONG}{why}");
        equals_model(&store, &model).map_err(&wrong)?;
        let hash = hash_kv(&store, 0).map_err(|error| wrong(format!("{error:?}")))?;
        let expected = model.hash_kv(hash.revision, hash.compacted);
        match hash.hash == expected {
            true => Ok(plan),
            false => {
                Err(wrong(format!("its hash is {}, that of the oracle {expected}", hash.hash)))
            }
        }
    }

    /// Restores the state at a moment. A restore ignores the members in the archive, so `model`
    /// gives the members.
    fn restore_state(
        &self,
        objects: &Objects,
        target: Target,
        model: &Model,
    ) -> Result<(Plan, MemoryStore), String> {
        let (plan, until) = self.plan_restore(objects, target)?;
        let base = objects[&plan.base.name.to_string()].1.to_vec();
        check(&base, Path::new("the snapshot"))?;
        let members: Vec<Member> = model.members().values().cloned().collect();
        let removed: Vec<u64> = model.removed().iter().map(|id| id.0).collect();
        let at = Position::new(1, 1);
        let place = restore::NewState { at, members: &members, removed: &removed, bump: None };
        let mut store = MemoryStore::default();
        let (_, state) = take_base(&base, &place, &mut store, &mut |_, _| ())?;
        let segment = |log: &Object| segment(objects, log);
        let logs = Logs { segment: &segment, plan: &plan, until };
        logs.apply((&self.swarm.limits, at), &state, &mut store, &mut |_, _| ())?;
        Ok((plan, store))
    }

    /// The objects that restore a moment, and the place at which the restore stops. The entry that
    /// the archive names for a time must agree with what clients were told.
    fn plan_restore(&self, objects: &Objects, target: Target) -> Result<(Plan, Until), String> {
        let catalog = catalog(objects);
        let history = catalog.history(self.archive.timeline).ok_or("the timeline is missing")?;
        match target {
            Target::Newest => Ok((history.plan(target)?, Until::End)),
            Target::Revision(revision) => Ok((history.plan(target)?, Until::Revision(revision))),
            Target::Time(time) => {
                let now = self.archive.clocks.at(self.now);
                let found = history.locate(time, now, &|log| segment(objects, log))?;
                self.judge_time(time, found.last)?;
                Ok((found.plan, Until::Entry(found.last.index)))
            }
        }
    }

    /// The number of commands up to a moment.
    fn steps_at(&self, plan: &Plan, until: Until) -> usize {
        let steps_after = |index: Index| {
            let place = log_place(index).and_then(|place| self.log.get(place));
            place.map_or(0, |entry| entry.steps_after)
        };
        let base = plan.base.name.end();
        match until {
            Until::Revision(revision) if base.revision < revision => {
                self.model.steps_at(revision).0
            }
            Until::Revision(_) => steps_after(base.at.index),
            Until::Entry(index) => steps_after(index),
            _ => steps_after(plan.logs.last().unwrap_or(&plan.base).name.end().at.index),
        }
    }

    /// A model that has applied only the first `steps` commands.
    fn model_at(&self, steps: usize) -> Model {
        let origin = self.archive.origin.clone();
        let mut model = origin.unwrap_or_else(|| Model::with_members(&self.genesis));
        let known = model.steps().len();
        for (at, command) in &self.archive.commands[..steps - known] {
            model.apply_at(*at, &command.identity, &command.op);
        }
        model
    }
}

fn catalog(objects: &Objects) -> Catalog {
    let objects = objects.values().map(|(object, _)| *object).collect();
    Catalog::new(Listing { objects, owners: Vec::new() })
}

fn segment(objects: &Objects, log: &Object) -> Result<Piece, String> {
    let segment = Piece::decode(&objects[&log.name.to_string()].1)?;
    segment.is(&log.name).then_some(segment).ok_or("it has another name".to_owned())
}

type Objects = BTreeMap<String, (Object, Bytes)>;

/// The beginning of the error if a restore has succeeded and its result is wrong.
const WRONG: &str = "the restored state is wrong: ";

/// Damages an object that a plan needs: removes it, cuts it off, changes a bit, or replaces its
/// content by that of another object.
fn damage(objects: &mut Objects, plan: &Plan, rng: &mut Rng) -> String {
    let needed = plan.logs.iter().chain([&plan.base]);
    let names: Vec<String> = needed.map(|object| object.name.to_string()).collect();
    let pick =
        |names: &[String], rng: &mut Rng| names[rng.below(names.len() as u64) as usize].clone();
    let name = pick(&names, rng);
    let others: Vec<String> = objects.keys().filter(|other| **other != name).cloned().collect();
    let content = objects[&name].1.clone();
    let place = rng.below(content.len() as u64) as usize;
    let damaged = |content: Bytes, objects: &mut Objects| {
        objects.get_mut(&name).expect("it was picked").1 = content;
    };
    match rng.below(4) {
        what if what == 0 || others.is_empty() => {
            objects.remove(&name);
            format!("{name} lost")
        }
        1 => {
            damaged(content.slice(..place), objects);
            format!("{name} cut off at {place}")
        }
        2 => {
            let mut bytes = content.to_vec();
            bytes[place] ^= 1 << rng.below(8);
            damaged(bytes.into(), objects);
            format!("byte {place} of {name} changed")
        }
        _ => {
            let other = pick(&others, rng);
            damaged(objects[&other].1.clone(), objects);
            format!("{name} replaced by {other}")
        }
    }
}
