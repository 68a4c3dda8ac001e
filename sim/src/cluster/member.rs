//! A simulated member: its disk, its clock, and, while it runs, the shipped driver and its edges.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::request::Op;
use holdfast_core::api::status::Role;
use holdfast_core::entry::HardState;
use holdfast_core::history::Admission;
use holdfast_core::id::{Incarnation, MemberId, Position, RequestId, Term};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::answer_memory::AnswerMemory;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_core::watch::HubOptions;
use holdfast_core::{machine, node};
use holdfast_member::archive::Archive;
use holdfast_member::auth::vault::InlineCrypto;
use holdfast_member::auth::{AuthOptions, TokenOptions};
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_member::driver::{Driver, DriverInput, DriverOrder};
use holdfast_member::edge::{Edge, EdgeConfig, HashChecks, Helpers, InlineReaders};
use holdfast_member::router::MailboxBounds;
use holdfast_net::call::StreamId;
use holdfast_net::wire::Origin;
use holdfast_storage::disk::{DiskOp, Owner, Token};
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions, Import, ValueCache};
use holdfast_storage::snapshot::Snapshot;
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};

use super::edges::{Edges, SimMailbox};
use super::endpoint::{Direct, Endpoint};
use super::grpc_server::{GrpcServer, GrpcServerConfig, Held};
use super::open_requests::OpenRequests;
use super::peers::ReadRounds;
use crate::config::{ReadersMix, RngPurpose, SeedConfig};
use crate::faults::lost_log::ShownEntries;
use crate::faults::older_copy::OlderCopy;
use crate::hardware::clock::{Clock, Moment};
use crate::hardware::disk::SimDisk;
use crate::laws::Seen;
use crate::world::committed_log::LogOf;
use crate::world::{CLUSTER, Event, World, member_id};

/// A running process.
pub(crate) struct Process {
    pub driver: Driver,
    pub edges: Edges,
    pub inbox: Vec<DriverInput>,
    pub open_requests: OpenRequests,
    pub archive: Option<Archive>,
}

impl Process {
    /// Whether the process was told to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        matches!(&self.edges.first, Endpoint::Grpc(server) if server.stopping)
    }
}

impl Process {
    /// Whether the member is a learner, or was removed.
    pub(crate) fn is_learner(&self) -> bool {
        self.driver.output.status.role == Role::Learner
    }
}

/// A crash that waits for the right moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedCrash {
    pub power: bool,
    pub lasts: Duration,
    /// Whether it waits for a chunk of a snapshot. Otherwise it waits for a disk write.
    pub receiving: bool,
}

/// A member, whether it runs or not.
pub(crate) struct Slot {
    pub number: usize,
    pub disk: Arc<SimDisk>,
    pub clock: Clock,
    pub rate: u64,
    /// It never restarts, because it was removed and has stopped, or is lost.
    pub over: bool,
    /// It has lost its data, and restarts with an empty disk.
    pub wiped: bool,
    /// It is the last member of its cluster. It starts with the order to continue alone until the
    /// log contains this.
    pub forced: bool,
    /// An older copy of its disk, which may replace the disk.
    pub older_copy: Option<OlderCopy>,
    /// The fault with which it has stopped by itself for the first time.
    pub halt: Option<Fault>,
    /// Whether it was ever started.
    pub started: bool,
    /// The membership that it knows, and the shipped rules by which it accepts peers.
    pub admission: Admission,
    /// Counts its processes, so that events for an earlier process can be recognised.
    pub process_number: u64,
    pub process: Option<Box<Process>>,
    /// It was started, but its process does not run.
    pub is_down: bool,
    /// The end of the present pause of its process.
    pub paused_until: Moment,
    pub planned_crash: Option<PlannedCrash>,
    /// A fault that begins when it next installs a snapshot.
    pub stalls: Option<usize>,
    /// The duration of a pause that begins when it next asks others to confirm a read.
    pub pause_after_read: Option<Duration>,
    /// The term in which it was told to campaign, until its next turn.
    pub ordered: Option<Term>,
    /// Whether the machine runs, so that it closes the connections of a process that has ended.
    pub has_power: bool,
    /// The number of restarts during which the power fails again.
    pub power_failures_left: u8,
    /// Whether a fault has filled the disk.
    pub full: bool,
    /// The connection on which each other member has sent its greeting.
    pub greeted: BTreeMap<usize, u64>,
    /// The messages of the last reads that it has confirmed as a leader. A fault can repeat them.
    pub reads: ReadRounds,
    /// The number of snapshot chunks since the last installation.
    pub chunks: u64,
    /// The entries that the running process has shown to clients.
    pub shown: ShownEntries,
    ticket: u64,
    turn_at: Moment,
    pub rng: Rng,
    boot_id: u128,
    /// The number of panics and fatal errors. After too many of them it is not restarted.
    pub failures: u32,
}

impl Slot {
    pub(crate) fn new(
        number: usize,
        disk: Arc<SimDisk>,
        mut clocks: Rng,
        rate: u64,
        seed: u64,
    ) -> Slot {
        let origin = Instant(1 + clocks.below(1 << 50));
        Slot {
            number,
            disk,
            clock: Clock::new(Moment(0), origin, rate),
            rate,
            over: false,
            wiped: false,
            forced: false,
            older_copy: None,
            halt: None,
            started: false,
            admission: Admission::new(member_id(number), 0),
            process_number: 0,
            process: None,
            is_down: false,
            paused_until: Moment(0),
            planned_crash: None,
            stalls: None,
            pause_after_read: None,
            ordered: None,
            has_power: true,
            power_failures_left: 0,
            full: false,
            greeted: BTreeMap::new(),
            reads: ReadRounds::default(),
            chunks: 0,
            shown: ShownEntries::default(),
            ticket: 0,
            turn_at: Moment::NEVER,
            rng: RngPurpose::Members.rng(seed).fork(number as u64),
            boot_id: 1,
            failures: 0,
        }
    }

    /// Whether the process with the number `process` is running.
    pub(crate) fn is_running(&self, process: u64) -> bool {
        self.process.is_some() && self.process_number == process
    }

    /// The resources that all its edges hold, if clients use HTTP/2.
    pub(crate) fn held(&self) -> Option<Held> {
        let mut sum = (0, 0, 0);
        for (_, endpoint) in self.process.as_ref()?.edges.endpoints() {
            let Endpoint::Grpc(server) = endpoint else { return None };
            let held = server.held();
            sum = (sum.0 + held.0, sum.1 + held.1, sum.2 + held.2);
        }
        Some(sum)
    }

    pub(crate) fn config(
        &mut self,
        swarm: &SeedConfig,
        genesis: &[holdfast_core::api::response::Member],
    ) -> BootConfig {
        let storage = &swarm.storage;
        BootConfig {
            cluster: CLUSTER,
            member: member_id(self.number),
            incarnation: Incarnation(self.rng.next() | 1),
            boot_id: self.boot_id,
            limits: Limits { quota_bytes: swarm.quotas[self.number], ..swarm.limits.clone() },
            seed: self.rng.next(),
            genesis: genesis.to_vec(),
            wal: WalOptions {
                segment_bytes: storage.segment_bytes,
                depth: swarm.limits.batches_in_flight_max,
                group_bytes: storage.group_bytes,
                reserve_bytes: storage.reserve_bytes,
            },
            engine: EngineOptions {
                cache: Arc::new(ValueCache::new(storage.cache_bytes)),
                chunk_bytes: storage.chunk_bytes,
                rewrite_bytes: storage.rewrite_bytes,
                sizes: storage.sizes,
                seed: self.rng.next(),
            },
            force_new: self.forced,
            archives: swarm.archives,
        }
    }
}

impl Slot {
    /// Prepares the disk of a member that starts with a restored state. Its log begins after the
    /// entry `at`.
    pub(crate) fn begin_restored(&mut self, swarm: &SeedConfig, at: Position) -> Import {
        let BootConfig { cluster, member, incarnation, boot_id: boot, wal, engine, .. } =
            self.config(swarm, &[]);
        let identity = WalIdentity { cluster, member, incarnation, boot };
        let hard_state = HardState { term: at.term, vote: None, commit: at.index };
        let log = Wal::create_behind(&*self.disk, identity, wal, at, hard_state);
        log.expect("the disk works");
        let identity = EngineIdentity { cluster, member };
        Import::new(self.disk.clone(), identity, engine).expect("the disk works")
    }
}

impl World {
    /// Schedules a turn of a member at `when`, unless there is an earlier one.
    pub(crate) fn wake(&mut self, member: usize, when: Moment) {
        let slot = &mut self.members[member];
        if slot.process.is_none() {
            return;
        }
        let when = when.max(slot.paused_until).max(self.now);
        if slot.turn_at <= when {
            return;
        }
        slot.turn_at = when;
        slot.ticket += 1;
        let ticket = slot.ticket;
        self.at(when, Event::Turn { member, ticket });
    }

    /// Schedules a turn of a member after a short delay, in which more events can arrive.
    pub(crate) fn wake_soon(&mut self, member: usize) {
        let delay = Duration::from_nanos(5_000 + self.members[member].rng.below(60_000));
        self.wake(member, self.now.after(delay));
    }

    /// The process starts and recovers.
    pub(crate) fn boot(&mut self, member: usize, process: u64) {
        let slot = &mut self.members[member];
        if slot.process.is_some() || slot.process_number != process || slot.over {
            return;
        }
        slot.has_power = true;
        if !self.may_return(member) {
            return self.schedule_boot(member, Duration::from_millis(100));
        }
        let slot = &mut self.members[member];
        slot.started = true;
        let config = slot.config(&self.swarm, &self.genesis);
        if slot.power_failures_left > 0 {
            slot.power_failures_left -= 1;
            slot.disk.cut_after(slot.rng.between(1, 40));
        }
        let now = slot.clock.read(self.now);
        let disk = slot.disk.clone();
        let booted = catch_unwind(AssertUnwindSafe(|| boot(disk, &config, now)));
        self.inspect_disk(member);
        let slot = &mut self.members[member];
        match booted {
            Ok(Ok(booted)) => {
                let state = booted.engine.snapshot();
                slot.admission = Admission::new(config.member, booted.engine.birth());
                slot.admission.set_membership(machine::membership(&state));
                slot.admission.set_log_facts(booted.node.log_facts());
                let (edges, inbox) = self.new_edges(member, now, (&config, &state));
                let driver = Driver::new(booted, now);
                let archive = self.archive_of(member, &state);
                let open_requests = OpenRequests::default();
                self.register_process(
                    member,
                    Box::new(Process { driver, edges, inbox, open_requests, archive }),
                );
            }
            Ok(Err(fault)) => self.start_failed(member, &fault),
            Err(panic) => {
                self.broke(
                    "P0",
                    format!("member {member} panics in recovery: {}", panic_message(&*panic)),
                );
                self.fail(member);
            }
        }
    }

    /// Creates a member's edges, and its first request.
    fn new_edges(
        &self,
        member: usize,
        now: Instant,
        (config, state): (&BootConfig, &Snapshot),
    ) -> (Edges, Vec<DriverInput>) {
        let answers = AnswerMemory::new(config.limits.answer_bytes_max);
        let hashes = CompactionHashes::default();
        let edge_config = |place: usize| EdgeConfig {
            hash_checks: if place == 0 { self.swarm.hash_checks } else { HashChecks::default() },
            compaction_hashes: hashes.clone(),
            ..edge_config(config, place, &answers)
        };
        let edge = |place: usize| {
            let seed = config.seed ^ (place as u64) << 8;
            let ReadersMix { piece_keys, piece_us_max } = self.swarm.readers;
            let piece = Budget::new(piece_keys, self.swarm.limits.edge_slice_bytes);
            let helpers = Helpers {
                vault: Box::new(InlineCrypto::new(seed ^ 3)),
                readers: Box::new(InlineReaders::new(seed ^ 5, piece, piece_us_max)),
                wake: None,
            };
            Edge::new(edge_config(place), state.clone(), helpers)
        };
        let (mut first, mut inbox) = (edge(0), Vec::new());
        first.propose(now, OWN_CALL, publish(member), &mut inbox);
        let further = (1..self.swarm.edges[member]).map(|place| {
            let mailbox = SimMailbox::new(MailboxBounds::of(&edge_config(place)));
            let own = (member, place, Some(mailbox.clone()));
            (self.new_endpoint(own, now, edge(place)), mailbox)
        });
        let (further, rng) = (further.collect(), Rng::new(config.seed ^ 7));
        (Edges::new(self.new_endpoint((member, 0, None), now, first), further, rng), inbox)
    }

    /// Creates the part of an edge that clients use.
    fn new_endpoint(
        &self,
        (member, place, mailbox): (usize, usize, Option<Rc<SimMailbox>>),
        now: Instant,
        edge: Edge,
    ) -> Endpoint {
        let Some(mix) = &self.swarm.transport else {
            return Endpoint::Direct(Box::new(Direct::new(edge)));
        };
        let origin = Origin { cluster: CLUSTER, member: member_id(member) };
        let config = GrpcServerConfig { origin, limits: &self.swarm.limits, mix, place, mailbox };
        Endpoint::Grpc(Box::new(GrpcServer::new(edge, now, &config)))
    }

    fn register_process(&mut self, member: usize, process: Box<Process>) {
        let slot = &mut self.members[member];
        slot.disk.cut_after(u64::MAX);
        slot.shown = ShownEntries::default();
        slot.turn_at = Moment::NEVER;
        let term = process.driver.node().status().term;
        let snapshot = process.driver.engine().snapshot();
        let terms = LogOf { driver: &process.driver, disk: &slot.disk.clone() };
        self.say(|| {
            format!("m{member} is up at {}", holdfast_core::store::View::mark(&snapshot).applied)
        });
        self.see(&Seen::Booted { member, term, terms: &terms, view: &snapshot });
        if self.members[member].full {
            self.see(&Seen::Full { member });
        }
        self.members[member].process = Some(process);
        self.members[member].is_down = false;
        self.counts.boots += 1;
        self.wake_soon(member);
    }

    fn start_failed(&mut self, member: usize, fault: &Fault) {
        if self.has_stopped_for_good(member, fault) {
            return;
        }
        let slot = &mut self.members[member];
        // On a full disk, only a member that has started before can start.
        let excused = slot.full && !Engine::exists(&*slot.disk).unwrap_or(true);
        let cut = slot.disk.is_cut();
        self.say(|| format!("m{member} does not start: {fault}"));
        if cut {
            let loss = self.members[member].disk.crash();
            self.counts.bytes_lost += loss.bytes_lost;
            self.counts.recoveries_cut += 1;
        } else if !excused {
            let why = fault.to_string();
            self.see(&Seen::BootFailed { member, why: &why });
            self.members[member].failures += 1;
        }
        self.schedule_boot(member, Duration::from_millis(300));
    }

    /// Restarts a member after a panic or a fatal error, unless it has failed too often.
    pub(crate) fn fail(&mut self, member: usize) {
        self.members[member].failures += 1;
        self.stop(member);
        self.members[member].disk.kill();
        self.schedule_boot(member, Duration::from_millis(500));
    }

    /// Whether a member has stopped for ever, because it was removed or has lost its data. Reports
    /// a member that stops without such a reason.
    fn has_stopped_for_good(&mut self, member: usize, fault: &Fault) -> bool {
        let id = member_id(member);
        self.members[member].halt.get_or_insert_with(|| fault.clone());
        if *fault == node::reborn(id) {
            return self.stop_without_data(member);
        }
        if *fault != node::removed(id) {
            return false;
        }
        if !self.model.removed().contains(&id) {
            self.broke("R10", format!("member {member} stops as if it had been removed"));
        }
        self.counts.members_stopped += 1;
        self.members[member].over = true;
        true
    }

    pub(crate) fn schedule_boot(&mut self, member: usize, delay: Duration) {
        let slot = &mut self.members[member];
        if slot.failures > 20 || slot.over || !slot.started {
            return;
        }
        slot.process_number += 1;
        let process = slot.process_number;
        self.after(delay, Event::Boot { member, process });
    }

    /// A member crashes. `power` says whether its machine loses the power.
    pub(crate) fn crash(&mut self, member: usize, power: bool, lasts: Duration) {
        if self.members[member].process.is_none() {
            return;
        }
        let receiving = self.members[member].chunks > 0;
        self.members[member].has_power = !power;
        self.stop(member);
        let slot = &mut self.members[member];
        let loss = if power { slot.disk.crash() } else { slot.disk.kill() };
        if power {
            slot.boot_id += 1;
            let origin = Instant(1 + slot.rng.below(1 << 50));
            slot.clock = Clock::new(self.now, origin, slot.rate);
        }
        self.say(|| format!("m{member} crashes: {loss:?}"));
        self.counts.crashes += 1;
        self.counts.bytes_lost += loss.bytes_lost;
        self.counts.crashes_dirty += u64::from(loss.bytes_lost > 0 || loss.torn > 0);
        self.counts.crashes_in_snapshot += u64::from(receiving);
        self.start_with_lost_log(member);
        self.schedule_boot(member, lasts);
    }

    fn stop(&mut self, member: usize) {
        self.see(&Seen::Stopped { member });
        let slot = &mut self.members[member];
        let Some(process) = slot.process.take() else { return };
        slot.is_down = true;
        slot.planned_crash = None;
        slot.ordered = None;
        slot.paused_until = Moment(0);
        slot.turn_at = Moment::NEVER;
        slot.greeted.clear();
        slot.chunks = 0;
        slot.process_number += 1;
        let streams = process.edges.endpoints().flat_map(|(_, endpoint)| match endpoint {
            Endpoint::Direct(direct) => direct.streams.values().copied().collect(),
            Endpoint::Grpc(_) => Vec::new(),
        });
        let streams: Vec<(usize, u64)> = streams.collect();
        drop(process);
        self.disconnect_all(member);
        self.break_connections(member);
        for (client, stream) in streams {
            let delay = Duration::from_millis(1 + self.chance.below(200));
            self.after(delay, Event::WatchBroken { client, stream });
        }
    }

    /// A member has a turn.
    pub(crate) fn turn(&mut self, member: usize, ticket: u64) {
        let wall_clock = self.wall_clock(member);
        let slot = &mut self.members[member];
        if slot.ticket != ticket || slot.turn_at != self.now {
            return;
        }
        slot.turn_at = Moment::NEVER;
        if self.now < slot.paused_until {
            let until = slot.paused_until;
            return self.wake(member, until);
        }
        let now = slot.clock.read(self.now);
        let Some(mut process) = slot.process.take() else { return };
        if let Some(time) = wall_clock {
            process.driver.set_wall_clock(time);
        }
        let mut inbox = std::mem::take(&mut process.inbox);
        let requests = &mut self.requests;
        // The number of idle slices before the next events.
        let pieces = slot.rng.below(4);
        let turned = catch_unwind(AssertUnwindSafe(|| {
            process.edges.first.collect(now, &mut inbox, requests);
            process.edges.collect_offered(&mut inbox);
            process.driver.turn(now, &mut inbox)?;
            (0..pieces).try_for_each(|_| process.driver.idle(now))
        }));
        inbox.clear();
        process.inbox = inbox;
        match turned {
            Ok(Ok(())) => {
                let acted = catch_unwind(AssertUnwindSafe(|| self.act(member, &mut process, now)));
                if acted.is_ok() {
                    self.run_edges(member, &mut process, now);
                }
                let (archive_deadline, archive_due) = self.tend_archive(member, &mut process, now);
                let mut deadline = process.driver.deadline().min(process.edges.first.deadline());
                deadline = deadline.min(archive_deadline);
                if process.edges.first.is_woken() || process.edges.has_offered() {
                    deadline = now;
                }
                let due = process.edges.next_due(self.now);
                self.members[member].process = Some(process);
                if let Err(panic) = acted {
                    self.broke("P0", format!("member {member} panics: {}", panic_message(&*panic)));
                    return self.fail(member);
                }
                let slot = &mut self.members[member];
                let when = slot.clock.when(deadline);
                // Sometimes the next turn comes late, because the thread also serves connections.
                let busy = if slot.rng.chance(10) { slot.rng.below(3_000_000) } else { 0 };
                let pause = Duration::from_nanos(20_000 + busy);
                self.wake(member, when.max(self.now.after(pause)));
                self.wake(member, due.min(archive_due));
                self.flush_member(member);
            }
            Ok(Err(fault)) => {
                self.members[member].process = Some(process);
                self.halted(member, &fault);
            }
            Err(panic) => {
                self.members[member].process = Some(process);
                self.broke("P0", format!("member {member} panics: {}", panic_message(&*panic)));
                self.fail(member);
            }
        }
    }

    fn halted(&mut self, member: usize, fault: &Fault) {
        self.say(|| format!("m{member} halts: {fault}"));
        if self.has_stopped_for_good(member, fault) {
            self.stop(member);
            self.members[member].disk.kill();
            return;
        }
        self.broke("P1", format!("member {member} halts: {fault}"));
        self.fail(member);
    }

    /// Carries out the orders of a turn, and gives its results to the edges. The log comes first,
    /// because the checkers compare answers with it.
    fn act(&mut self, member: usize, process: &mut Process, now: Instant) {
        let facts = std::mem::take(&mut process.driver.output.facts);
        self.take_facts(member, process, &facts);
        self.observe_leader(member, process);
        self.members[member].admission.set_log_facts(process.driver.node().log_facts());
        if process.driver.node().is_installing()
            && let Some(fault) = self.members[member].stalls.take()
        {
            self.stall(member, fault);
        }
        if let Some(term) = self.members[member].ordered.take() {
            self.check_campaign(member, (process, term), &facts);
        }
        self.members[member].shown.turned(self.now, now, !process.driver.wal().is_full());
        let Process { driver: Driver { output, .. }, edges, open_requests, .. } = process;
        for order in output.orders.drain(..) {
            match order {
                DriverOrder::Disk(token, op) => self.submit(member, token, op),
                DriverOrder::Send { to, message } => self.send(member, to, &message),
                DriverOrder::Membership(membership) => {
                    self.members[member].admission.set_membership(membership);
                    self.disconnect_removed(member);
                }
            }
        }
        edges.begin_routing(now);
        let Edges { first, router, has_checkpoint, .. } = edges;
        *has_checkpoint = facts.iter().any(|fact| matches!(fact, Fact::CheckpointSaved { .. }));
        router.begin_turn(output.status);
        for publication in output.publications.drain(..) {
            let (view, restored) = (publication.snapshot.clone(), publication.restored);
            *has_checkpoint |= restored;
            first.with_edge(|edge| router.published(now, publication, edge));
            self.members[member].shown.published(&view);
            self.see(&Seen::Published { member, view: &view, restored });
        }
        for reply in output.replies.drain(..) {
            let (id, acknowledged) = (reply.id, reply.result.is_ok());
            first.with_edge(|edge| router.replied(reply, edge));
            self.replied(id, acknowledged);
        }
        open_requests.turned(self.now, output.status.pending);
        let mut warnings = Vec::new();
        first.with_edge(|edge| {
            router.turned(output.status, &facts, edge);
            warnings = edge.take_warnings();
        });
        self.end_routing(member, edges);
        for text in warnings {
            self.see(&Seen::Warned { member, text: &text });
        }
        self.deliver(member, &mut edges.first, now);
    }

    fn replied(&mut self, id: RequestId, acknowledged: bool) {
        let Some(op) = self.requests.ops.get(&id).copied() else { return };
        let writes = crate::traffic::requests::is_write(&self.history.record(op).query);
        if acknowledged && writes {
            self.see(&Seen::Replied { op });
        }
    }

    fn submit(&mut self, member: usize, token: Token, op: DiskOp) {
        let slot = &mut self.members[member];
        let writes = !matches!(op, DiskOp::Read { .. });
        let file = op.file().cloned();
        let takes = slot.disk.begin(token, op);
        if token.owner == Owner::Wal {
            slot.shown.began(self.now, file, takes);
        }
        let process = slot.process_number;
        self.inspect_disk(member);
        let slot = &mut self.members[member];
        if let Some(planned_crash) =
            slot.planned_crash.filter(|planned_crash| writes && !planned_crash.receiving)
        {
            slot.planned_crash = None;
            let share = slot.rng.below(takes.as_nanos() as u64 + 1);
            let PlannedCrash { power, lasts, .. } = planned_crash;
            self.after(Duration::from_nanos(share), Event::Crash { member, process, power, lasts });
        }
        self.after(takes, Event::Disk { member, process, token });
    }

    /// Shows the checkers the results of the disk's own checks.
    fn inspect_disk(&mut self, member: usize) {
        for finding in self.members[member].disk.findings() {
            self.see(&Seen::DurabilityChecked { member, finding: &finding });
        }
    }

    pub(crate) fn disk_done(&mut self, member: usize, process: u64, token: Token) {
        let slot = &mut self.members[member];
        if !slot.is_running(process) {
            return;
        }
        let Some(completion) = slot.disk.finish(token) else { return };
        let is_full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
        if completion.result.as_ref().is_err_and(is_full) {
            self.counts.refused += 1;
            slot.shown.refused(self.now);
        }
        let running = slot.process.as_mut().expect("it lives");
        running.inbox.push(DriverInput::Completed(completion));
        self.wake_soon(member);
    }
}

/// The call id of requests that a member sends itself.
pub(crate) const OWN_CALL: StreamId = StreamId(u64::MAX);

fn publish(member: usize) -> Op {
    Op::Publish {
        member: member_id(member),
        name: format!("m{member}"),
        client_urls: vec![format!("http://m{member}:2379")],
    }
}

/// The id of a new member. The URL contains its index, so the same URL always gives the same id.
fn id_of_urls(urls: &[String]) -> MemberId {
    let place =
        urls.first().and_then(|url| url.strip_prefix("http://m")?.split(':').next()?.parse().ok());
    member_id(place.unwrap_or(usize::from(u16::MAX)))
}

fn edge_config(config: &BootConfig, place: usize, answers: &AnswerMemory) -> EdgeConfig {
    // The number of edges does not change the seeds of the first edge.
    let own = (place as u64) << 32;
    EdgeConfig {
        member: config.member,
        incarnation: config.incarnation,
        sequence_base: RequestId::first_of(place),
        limits: config.limits.clone(),
        hub: HubOptions {
            progress_interval: Duration::from_secs(2),
            catchup_revisions: 20,
            catchup_bytes: 8 << 10,
            log_bytes: 16 << 10,
            catchup_watchers: 2,
            fragment_bytes: 400,
            stream_responses_max: 4,
            queue_runs_max: 8,
            seed: config.seed ^ 1 ^ own,
        },
        seed: config.seed ^ 2 ^ own,
        quota: 0,
        auto_compaction: None,
        hash_checks: HashChecks::default(),
        compaction_hashes: CompactionHashes::default(),
        auth: AuthOptions {
            tokens: TokenOptions::Simple { ttl: TOKEN_TTL },
            tokens_max: 8, // so small that some tokens end early
            hashes_max: 4,
            ..AuthOptions::default()
        },
        answers: answers.clone(),
        member_id: id_of_urls,
    }
}

/// The time to live of tokens. It is short, so that some tokens end while clients use them.
pub(crate) const TOKEN_TTL: Duration = Duration::from_secs(10);

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message").to_string()
}
