//! Runs a seed: a whole cluster of simulated members, with clients, faults and checkers.
//!
//! The members run the shipped driver and edge. In a quarter of the seeds they also run the shipped
//! sessions and HTTP/2 transport. Disks, clocks, links and connections are simulated. All events
//! are in one queue, in order of time, and the checkers examine each of them.
//!
//! A run has these phases:
//!  - Chaos: members start, and faults begin and end.
//!  - Heal: all faults end, and the links are fast.
//!  - Settle: clients finish their requests and send no new ones. Leases expire.
//!  - Closing: final checks. Then the client connections end, if there are any.
//!
//! Laws:
//!  1. A seeded random number orders simultaneous events, so that nothing relies on a certain
//!     order.
//!  2. When a member restarts, only its disk remains. The code of the server opens driver and edge
//!     again.
//!  3. The trace is a hash of all events. The same seed, mask and build always give the same trace.
//!
//! Worked example: `Turn(m1)` reads the inbox of m1, and submits a write to the log. 300 µs later
//! the event `Disk(m1, wal 7)` ends the write, and schedules the next `Turn(m1)`, which answers the
//! client.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Answered;
use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, Index, MemberId};
use holdfast_core::message::PeerHello;
use holdfast_core::support::rng::Rng;
use holdfast_core::watch::{WatchRequest, WatchResponse};
use holdfast_member::auth::Credential;
use holdfast_storage::disk::Token;

use crate::clients::history::{History, OpId};
use crate::clients::workload::Client;
use crate::clients::workload::watch::WatchClient;
use crate::config::{RngPurpose, SeedConfig};
use crate::faults::schedule::{Fault, FaultKind, Mask, schedule};
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::hardware::disk::SimDisk;
use crate::hardware::network::{Link, Network};
use crate::laws::kv::k1b_register_search::search_all;
use crate::laws::{Checkers, Committed, Requests, Scene, Seen, Violation};
use crate::model::Model;
use report::{Counts, OPERATIONS_MIN, Report};

mod archive;
pub(crate) mod committed_log;
mod liveness;
pub mod report;
pub mod rot;
mod two_histories;
pub mod watchdog;

use crate::cluster::member::Slot;
pub(crate) use crate::cluster::member::TOKEN_TTL;
use crate::cluster::peers;
use crate::context::answer_hash;
use crate::context::connection_event::ConnectionEvent;
use crate::context::event_queue::EventQueue;
use crate::faults;
use crate::traffic::connections::Connections;
use crate::traffic::operator::Operator;
use crate::traffic::watches;
use archive::SimArchive;
use liveness::Liveness;

/// The options of a run.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// The seed.
    pub seed: u64,
    /// The faults to leave out.
    pub mask: Mask,
    /// The only law to check, or `None` for all.
    pub only: Option<&'static str>,
    /// Whether to print all events.
    pub verbose: bool,
    /// Whether to continue after a violation. Then the first violation of each law is reported.
    pub all: bool,
}

/// A future event.
#[derive(Debug)]
pub(crate) enum Event {
    /// A member has a turn.
    Turn { member: usize, ticket: u64 },
    /// A disk operation ends.
    Disk { member: usize, process: u64, token: Token },
    /// A message arrives at a member.
    Arrive { from: usize, to: usize, connection: u64, frame: Bytes },
    /// Two members try to connect.
    Dial { a: usize, b: usize },
    /// A member learns of a new connection.
    Greet { at: usize, peer: usize, connection: u64, hello: PeerHello },
    /// A member learns that a connection has broken.
    Broken { at: usize, peer: usize, connection: u64 },
    /// A member dials a peer whose connection has broken.
    DialLost { at: usize, peer: usize },
    /// A member starts.
    Boot { member: usize, process: u64 },
    /// A member crashes, as a fault has ordered before.
    Crash { member: usize, process: u64, power: bool, lasts: Duration },
    /// A fault begins.
    BeginFault(usize),
    /// A fault ends.
    EndFault(usize),
    /// The next step of a fault that has several steps.
    FaultStep { fault: usize, on: bool },
    /// A request arrives at its member.
    Request { op: OpId, by: Credential },
    /// An answer arrives at its client.
    Answer { op: OpId, run: u64, answered: Box<Answered> },
    /// A client sends its next request.
    NextRequest { client: usize },
    /// A client gives up a request, if it has no answer yet.
    Timeout { op: OpId },
    /// Requests of a watch stream arrive at the member.
    WatchRequests { client: usize, stream: u64, open: bool, requests: Vec<WatchRequest> },
    /// A response of a watch stream arrives at the client.
    WatchResponse { client: usize, stream: u64, response: Box<WatchResponse> },
    /// A client learns that its watch stream has broken.
    WatchBroken { client: usize, stream: u64 },
    /// A watching client makes its next step.
    WatchAct { client: usize },
    /// A phase begins.
    Phase(Phase),
    /// Checks whether the cluster has recovered from the faults.
    Probe,
    /// An event on a client's HTTP/2 connection.
    Connection(ConnectionEvent),
    /// The operator makes its next step.
    Operate,
}

/// The parts of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Faults begin and end.
    Chaos,
    /// All faults have ended, and clients continue.
    Heal,
    /// Clients send no new requests.
    Settle,
    /// All requests have ended, and client connections end.
    Closing,
    /// The end of the run.
    Over,
}

/// The state of a run.
pub(crate) struct World {
    pub(crate) options: RunOptions,
    pub(crate) swarm: SeedConfig,
    pub(crate) phase: Phase,
    pub(crate) now: Moment,
    pub(crate) queue: EventQueue,
    pub(crate) ties: Rng,
    /// Draws times and choices of the simulator itself.
    pub(crate) chance: Rng,
    pub(crate) members: Vec<Slot>,
    pub(crate) genesis: Vec<Member>,
    pub(crate) network: Network,
    pub(crate) client_links: Vec<Link>,
    pub(crate) faults: Vec<Fault>,
    /// The lowest rate that any clock will have in this run.
    pub(crate) slowest: u64,
    pub(crate) active: BTreeMap<usize, faults::Active>,
    pub(crate) clients: Vec<Client>,
    pub(crate) watchers: Vec<WatchClient>,
    pub(crate) operator: Operator,
    pub(crate) streams: Vec<watches::StreamState>,
    pub(crate) connections: Connections,
    pub(crate) history: History,
    pub(crate) model: Model,
    pub(crate) log: Vec<Committed>,
    pub(crate) requests: Requests,
    pub(crate) checkers: Checkers,
    pub(crate) liveness: Liveness,
    pub(crate) archive: SimArchive,
    pub(crate) counts: Counts,
    pub(crate) trace: u64,
    pub(crate) violation: Option<Violation>,
}

/// Runs a seed, in a new thread, because another run may have changed thread-local variables.
pub fn run(options: RunOptions) -> Report {
    run_with(options, || ())
}

/// Like [`run`], but calls `prepare` first in the new thread.
pub fn run_with(options: RunOptions, prepare: impl FnOnce() + Send) -> Report {
    std::thread::scope(|scope| {
        let seed = std::thread::Builder::new().name(format!("seed-{}", options.seed));
        let thread = seed.stack_size(16 << 20).spawn_scoped(scope, || {
            prepare();
            let world = World::new(options.clone());
            // The main run cannot break these laws.
            let is_skipped = options.only.is_some_and(|law| two_histories::LAWS.contains(&law));
            let mut report = if is_skipped { world.finish() } else { world.run() };
            two_histories::follow(&options, &mut report);
            report
        });
        thread
            .expect("a thread can be started")
            .join()
            .expect("panics of members are caught inside")
    })
}

impl World {
    pub(crate) fn new(options: RunOptions) -> World {
        let swarm = SeedConfig::draw(options.seed);
        let faults = schedule(&swarm);
        World::of(options, swarm, faults)
    }

    pub(crate) fn of(options: RunOptions, swarm: SeedConfig, faults: Vec<Fault>) -> World {
        let seed = options.seed;
        let disks = RngPurpose::Disks.rng(seed);
        let clocks = RngPurpose::Clocks.rng(seed).fork(1);
        let links = RngPurpose::ClientLinks.rng(seed);
        let places = swarm.members + swarm.spares;
        let members = (0..places).map(|n| {
            let (rng, latency) = (disks.fork(n as u64), swarm.latency.clone());
            let disk = SimDisk::new(rng, latency, swarm.storage.capacity);
            let disk = Arc::new(disk.overwriting(swarm.storage.overwrites));
            Slot::new(n, disk, clocks.fork(n as u64), swarm.rates[n], seed)
        });
        let genesis = (0..swarm.members).map(|n| Member {
            id: member_id(n),
            name: format!("m{n}"),
            peer_urls: vec![format!("http://m{n}:2380")],
            client_urls: Vec::new(),
            is_learner: false,
        });
        let genesis: Vec<Member> = genesis.collect();
        // The operator is the last client.
        let client_count = swarm.work.clients + swarm.work.watchers + 1;
        let link = |n: usize| Link::new(links.fork(n as u64), swarm.clients.clone());
        World {
            phase: Phase::Chaos,
            now: Moment(0),
            queue: EventQueue::default(),
            ties: RngPurpose::Ties.rng(seed),
            chance: RngPurpose::Ties.rng(seed).fork(1),
            members: members.collect(),
            model: Model::with_members(&genesis),
            genesis,
            network: Network::new(places, &RngPurpose::Links.rng(seed), &swarm.peers),
            client_links: (0..client_count * places * 2).map(link).collect(),
            slowest: slowest_clock(&swarm, &faults),
            faults,
            active: BTreeMap::new(),
            clients: (0..swarm.work.clients).map(|n| Client::new(&swarm, n)).collect(),
            watchers: (0..swarm.work.watchers).map(|n| WatchClient::new(&swarm, n)).collect(),
            operator: Operator::new(RngPurpose::Membership.rng(seed).fork(1)),
            streams: vec![watches::StreamState::default(); swarm.work.watchers],
            connections: Connections::new(seed),
            history: History::default(),
            log: Vec::new(),
            requests: Requests::default(),
            checkers: Checkers::new(options.only).continue_after_violation(options.all),
            liveness: Liveness::default(),
            archive: SimArchive::new(RngPurpose::Archive.rng(seed).fork(1), swarm.chaos),
            counts: Counts { over_http2: swarm.transport.is_some().into(), ..Counts::default() },
            trace: 0xcbf2_9ce4_8422_2325,
            violation: None,
            swarm,
            options,
        }
    }

    pub(crate) fn run(mut self) -> Report {
        self.prepare();
        while self.phase != Phase::Over && self.violation.is_none() {
            let Some((when, event)) = self.queue.pop() else { break };
            self.now = when;
            self.counts.events += 1;
            self.handle(event);
        }
        let is_archived = self.swarm.archives && !self.archive.is_restored();
        let next = match is_archived && self.violation.is_none() {
            true => self.restored_cluster(),
            false => None,
        };
        let mut report = self.finish();
        if let Some(next) = next {
            report.follow(next.run());
        }
        report
    }

    pub(crate) fn prepare(&mut self) {
        for member in 0..self.members.len() {
            if member < self.swarm.members {
                let delay = Duration::from_micros(self.chance.below(300_000));
                self.after(delay, Event::Boot { member, process: 0 });
            }
            for b in member + 1..self.members.len() {
                self.after(Duration::from_millis(5), Event::Dial { a: member, b });
            }
        }
        for client in 0..self.clients.len() {
            let delay = Duration::from_micros(500_000 + self.chance.below(500_000));
            self.after(delay, Event::NextRequest { client });
        }
        for client in 0..self.watchers.len() {
            let delay = Duration::from_micros(500_000 + self.chance.below(1_500_000));
            self.after(delay, Event::WatchAct { client });
        }
        self.after(Duration::from_secs(2), Event::Operate);
        for (place, fault) in self.faults.clone().iter().enumerate() {
            if !self.options.mask.0.contains(&fault.ordinal) {
                self.at(fault.at, Event::BeginFault(place));
            }
        }
        if let Some(mix) = &self.swarm.transport {
            let first = mix.hostile.map(|every| every + Duration::from_secs(1));
            self.after(Duration::from_secs(5), ConnectionEvent::KeepAlive);
            if let Some(first) = first {
                self.after(first, ConnectionEvent::HostileConnect);
            }
        }
        self.after(self.swarm.chaos, Event::Phase(Phase::Heal));
    }

    pub(crate) fn handle(&mut self, event: Event) {
        self.note(&event);
        match event {
            Event::Turn { member, ticket } => self.turn(member, ticket),
            Event::Disk { member, process, token } => self.disk_done(member, process, token),
            Event::Arrive { from, to, connection, frame } => {
                self.arrive(from, to, connection, &frame);
            }
            Event::Dial { a, b } => self.dial(a, b),
            Event::Greet { at, peer, connection, hello } => {
                self.greet(at, peer, connection, hello);
            }
            Event::Broken { at, peer, connection } => self.broken(at, peer, connection),
            Event::DialLost { at, peer } => self.dial_lost(at, peer),
            Event::Boot { member, process } => self.boot(member, process),
            Event::Crash { member, process, power, lasts } => {
                // A crash that was ordered before the end of the faults does not happen after it.
                if self.members[member].is_running(process) && self.phase < Phase::Heal {
                    self.crash(member, power, lasts);
                }
            }
            Event::BeginFault(fault) => self.begin_fault(fault),
            Event::EndFault(fault) => self.end_fault(fault),
            Event::FaultStep { fault, on } => self.step_fault(fault, on),
            Event::Request { op, by } => self.request_arrives(op, by),
            Event::Answer { op, run, answered } => self.answer_arrives(op, run, *answered),
            Event::NextRequest { client } => self.send_request(client),
            Event::Timeout { op } => self.request_times_out(op),
            Event::WatchRequests { client, stream, open, requests } => {
                self.watch_requests_arrive(client, stream, open, requests);
            }
            Event::WatchResponse { client, stream, response } => {
                self.watch_response_arrives(client, stream, &response);
            }
            Event::WatchBroken { client, stream } => self.watch_broken(client, stream),
            Event::WatchAct { client } => self.watch_act(client),
            Event::Phase(phase) => self.enter(phase),
            Event::Probe => self.probe(),
            Event::Connection(event) => self.handle_connection_event(event),
            Event::Operate => self.operate(),
        }
    }

    pub(crate) fn at(&mut self, when: Moment, event: impl Into<Event>) {
        if when == Moment::NEVER {
            return;
        }
        self.queue.insert(when.max(self.now), self.ties.next(), event.into());
    }

    pub(crate) fn after(&mut self, delay: Duration, event: impl Into<Event>) {
        self.at(self.now.after(delay), event);
    }

    /// Adds an event to the trace.
    pub(crate) fn note(&mut self, event: &Event) {
        let (kind, a, b) = event.key();
        for number in [self.now.0, kind, a, b] {
            self.trace_number(number);
        }
        if self.options.verbose {
            println!("{} {}", self.now, event.describe());
        }
    }

    /// Adds a number to the trace.
    pub(crate) fn trace_number(&mut self, number: u64) {
        self.trace = (self.trace ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }

    /// Prints a line, if the options ask for it.
    pub(crate) fn say(&self, line: impl FnOnce() -> String) {
        if self.options.verbose {
            println!("{} {}", self.now, line());
        }
    }

    /// Shows an event to the checkers.
    pub(crate) fn see(&mut self, seen: &Seen<'_>) {
        self.show(seen, false);
    }

    /// Shows the checkers an event from before this run.
    pub(crate) fn see_past(&mut self, seen: &Seen<'_>) {
        self.show(seen, true);
    }

    pub(crate) fn show(&mut self, seen: &Seen<'_>, is_past: bool) {
        let scene = Scene {
            now: self.now,
            swarm: &self.swarm,
            model: &self.model,
            log: &self.log,
            history: &self.history,
            requests: &self.requests,
            slowest: self.slowest,
            comparisons: Cell::new(0),
            digest: OnceCell::new(),
        };
        if let Err(violation) = self.checkers.see(&scene, seen, is_past) {
            self.violation.get_or_insert(violation);
        }
    }

    /// Reports a violation that the simulator itself has detected.
    pub(crate) fn broke(&mut self, checker: &'static str, what: impl Into<String>) {
        if self.checkers.listens_to(checker) {
            let violation = Violation { checker, at: self.now, what: what.into() };
            match self.options.all {
                true => drop(self.checkers.broken.entry(checker).or_insert(violation)),
                false => drop(self.violation.get_or_insert(violation)),
            }
        }
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        let few = (self.history.completed() as u64) < OPERATIONS_MIN;
        let early = few || self.liveness.owes_a_write();
        if phase == Phase::Settle && early && self.now < Moment(0).after(self.swarm.chaos * 2) {
            // Faults have blocked the clients for long. They continue until the run has tested
            // enough.
            return self.after(Duration::from_secs(1), Event::Phase(phase));
        }
        let is_busy = || self.brings_snapshot() || self.awaits_watcher() || self.fills_archive();
        if phase == Phase::Closing && is_busy() {
            return self.after(SNAPSHOT_PAUSE, Event::Phase(phase));
        }
        self.phase = phase;
        match phase {
            Phase::Chaos => {}
            Phase::Heal => self.heal(),
            Phase::Settle => {
                if self.swarm.transport.is_some() {
                    self.after(SETTLE / 2, ConnectionEvent::EndAll { stage: 0 });
                }
                self.after(SETTLE, Event::Phase(Phase::Closing));
                self.see(&Seen::Quiet);
            }
            Phase::Closing => {
                self.final_checks();
                self.check_archive();
                self.see(&Seen::Settled);
                self.search_registers();
                match self.swarm.transport.is_some() {
                    true => self.end_connections(1),
                    false => self.phase = Phase::Over,
                }
            }
            Phase::Over => {}
        }
    }

    pub(crate) fn search_registers(&mut self) {
        let found = search_all(&self.history);
        if let Ok(searched) = &found {
            self.counts.windows = searched.windows;
            self.counts.windows_undecided = searched.undecided;
        }
        self.see(&Seen::Searched { found: &found });
    }

    pub(crate) fn finish(mut self) -> Report {
        self.counts.operations = self.history.completed() as u64;
        self.counts.simulated = self.now.since(Moment(0));
        self.counts.revisions = self.model.revision().0 as u64;
        self.counts.entries = self.log.len() as u64;
        self.counts.compared = self.checkers.compared();
        Report {
            seed: self.options.seed,
            members: self.swarm.members,
            mask: self.options.mask,
            faults: self.faults.len() as u32,
            swarm: self.swarm.to_string(),
            trace: self.trace,
            counts: self.counts,
            violation: self.violation,
            broken: self.checkers.broken,
        }
    }
}

/// The duration of the phase `Settle`. No lease lives longer, even on the slowest clock.
pub(crate) const SETTLE: Duration = Duration::from_secs(16);

/// A snapshot in many small chunks may take longer than [`SETTLE`]. So that phase continues while
/// the last chunk is not older than this. The same holds for the events of a slow watcher, and for
/// an archive that catches up.
pub(crate) const SNAPSHOT_PAUSE: Duration = Duration::from_secs(2);

/// The most time by which snapshots extend that phase.
pub(crate) const SNAPSHOT_MAX: Duration = Duration::from_secs(60);

/// The lowest rate of any clock, including clocks that a fault changes.
pub(crate) fn slowest_clock(swarm: &SeedConfig, faults: &[Fault]) -> u64 {
    let of_faults = faults.iter().filter_map(|fault| match fault.kind {
        FaultKind::Drift { rate, .. } | FaultKind::StaleLeader { rate, .. } => Some(rate),
        _ => None,
    });
    swarm.rates.iter().copied().chain(of_faults).fold(RATE_TRUE, u64::min)
}

/// The cluster id of all runs.
pub(crate) const CLUSTER: ClusterId = ClusterId(0x0c1a_57e5);

/// The id of the member with the index `place`.
pub(crate) fn member_id(place: usize) -> MemberId {
    MemberId(0x10 + place as u64)
}

/// The index of the member with this id. The markers of histories are no members.
pub(crate) fn place_of(id: MemberId) -> Option<usize> {
    id.0.checked_sub(0x10).filter(|place| *place <= u64::from(u32::MAX)).map(|place| place as usize)
}

/// The position of an entry in [`World::log`].
pub(crate) fn log_place(index: Index) -> Option<usize> {
    index.0.checked_sub(1).map(|place| place as usize)
}

impl Event {
    /// The numbers that represent the event in the trace.
    pub(crate) fn key(&self) -> (u64, u64, u64) {
        let pair = |a: usize, b: usize| (a as u64) << 32 | b as u64;
        match self {
            Event::Turn { member, ticket } => (1, *member as u64, *ticket),
            Event::Disk { member, token, .. } => (2, *member as u64, token.number),
            Event::Arrive { from, to, frame, .. } => {
                (3, pair(*from, *to), u64::from(crc32fast::hash(frame)))
            }
            Event::Dial { a, b } => (4, pair(*a, *b), 0),
            Event::Greet { at, peer, hello, .. } => (5, pair(*at, *peer), hello.last.index.0),
            Event::Broken { at, peer, connection } => (6, pair(*at, *peer), *connection),
            Event::DialLost { at, peer } => (6, pair(*at, *peer), u64::MAX),
            Event::Boot { member, process } => (7, *member as u64, *process),
            Event::Crash { member, process, .. } => (8, *member as u64, *process),
            Event::BeginFault(fault) => (9, *fault as u64, 0),
            Event::EndFault(fault) => (10, *fault as u64, 0),
            Event::FaultStep { fault, on } => (11, *fault as u64, u64::from(*on)),
            Event::Request { op, .. } => (12, op.0 as u64, 0),
            Event::Answer { op, answered, .. } => {
                (13, op.0 as u64, answer_hash::of_answer(answered))
            }
            Event::NextRequest { client } => (14, *client as u64, 0),
            Event::Timeout { op } => (15, op.0 as u64, 0),
            Event::WatchRequests { client, stream, requests, .. } => {
                (16, pair(*client, requests.len()), *stream)
            }
            Event::WatchResponse { client, response, .. } => {
                (17, *client as u64, answer_hash::of_response(response))
            }
            Event::WatchBroken { client, stream } => (18, *client as u64, *stream),
            Event::WatchAct { client } => (19, *client as u64, 0),
            Event::Phase(phase) => (20, *phase as u64, 0),
            Event::Probe => (21, 0, 0),
            Event::Connection(event) => event.key(),
            Event::Operate => (40, 0, 0),
        }
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Event::Arrive { from, to, frame, .. } => {
                format!("m{from} → m{to}: {}", peers::describe(frame))
            }
            Event::Connection(event) => event.describe(),
            other => format!("{other:?}"),
        }
    }
}
