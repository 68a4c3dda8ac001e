//! Runs a seed: a whole cluster of simulated members, with clients, faults and checkers.
//!
//! The members run the shipped driver and edge. In a quarter of the seeds they also run the shipped
//! services and HTTP/2 transport. Disks, clocks, links and connections are simulated. All events
//! are in one queue, in order of time. This file passes each event to the part that it concerns.
//!
//! A run has these phases:
//!  - Chaos: members start, and faults begin and end.
//!  - Heal: all faults end, and the links are fast.
//!  - Settle: clients finish their requests and send no new ones. Leases expire.
//!  - Closing: final checks. Then the client connections end, if there are any.
//!
//! Worked example: `Turn(m1)` reads the inbox of m1, and submits a write to the log. 300 µs later
//! the event `Disk(m1, wal 7)` ends the write, and schedules the next `Turn(m1)`, which answers the
//! client.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::config::{RngPurpose, SeedConfig};
use crate::context::Context;
use crate::context::connection_event::ConnectionEvent;
use crate::context::counts::{Counts, OPERATIONS_MIN};
use crate::context::event::{Event, Phase};
use crate::faults::schedule::{Fault, Mask, schedule};
use crate::faults::{FaultHandler, Faults, slowest_clock};
use crate::hardware::clock::Moment;
use crate::laws::kv::k1b_register_search::search_all;
use crate::laws::{Checkers, Seen};
use crate::traffic::{Traffic, TrafficHandler};
use archive::SimArchive;
use liveness::{Liveness, LivenessHandler};
use report::Report;
use scenario::runs;

pub(crate) mod archive;
mod boot;
pub(crate) mod committed_log;
#[cfg(test)]
mod damage;
mod flood;
#[path = "world/damage/full_disk.rs"]
mod full_disk;
mod liveness;
mod lost_disk;
mod replacement;
pub mod report;
pub mod rot;
pub(crate) mod scenario;
mod slow_link;
mod takeover;
mod troubled;
mod turn;
mod two_histories;
pub mod watchdog;

#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    pub seed: u64,
    /// The faults to leave out.
    pub mask: Mask,
    /// The only law to check, or `None` for all.
    pub only: Option<&'static str>,
    pub verbose: bool,
    /// Whether to continue after a violation. Then the first violation of each law is reported.
    pub all: bool,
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
            let is_skipped = options.only.is_some_and(runs::is_only_scripted);
            let mut report = if is_skipped { world.finish() } else { world.run() };
            runs::follow(&options, &mut report);
            report
        });
        thread
            .expect("a thread can be started")
            .join()
            .expect("panics of members are caught inside")
    })
}

struct World {
    options: RunOptions,
    cx: Context,
    cluster: Cluster,
    traffic: Traffic,
    faults: Faults,
    archive: SimArchive,
    liveness: Liveness,
}

impl World {
    fn new(options: RunOptions) -> World {
        let config = SeedConfig::draw(options.seed);
        let faults = schedule(&config);
        World::of(options, config, faults)
    }

    fn of(options: RunOptions, config: SeedConfig, faults: Vec<Fault>) -> World {
        let checkers = Checkers::new(options.only).continue_after_violation(options.all);
        let slowest = slowest_clock(&config, &faults);
        World {
            cluster: Cluster::new(&config),
            traffic: Traffic::new(&config),
            faults: Faults::new(faults),
            archive: SimArchive::new(RngPurpose::Archive.rng(config.seed).fork(1), config.chaos),
            liveness: Liveness::default(),
            cx: Context::new(config, checkers, slowest, options.verbose),
            options,
        }
    }

    fn traffic(&mut self) -> TrafficHandler<'_> {
        let World { traffic, cluster, cx, .. } = self;
        TrafficHandler { traffic, cluster, cx }
    }

    fn faults(&mut self) -> FaultHandler<'_> {
        let World { faults, cluster, traffic, cx, .. } = self;
        FaultHandler { faults, cluster, traffic, cx }
    }

    fn liveness(&mut self) -> LivenessHandler<'_> {
        let World { liveness, cluster, traffic, faults, cx, .. } = self;
        LivenessHandler { liveness, cluster, traffic, faults, cx }
    }

    fn run(mut self) -> Report {
        self.prepare();
        while self.cx.phase() != Phase::Over && self.cx.verifier.violation().is_none() {
            let Some(event) = self.cx.next_event(Moment::NEVER) else { break };
            self.cx.counts.events += 1;
            self.handle(event);
        }
        let is_archived =
            self.cx.config.archives && !self.archive.is_restored() && !self.faults.is_ruined();
        let next = match is_archived && self.cx.verifier.violation().is_none() {
            true => self.restored_cluster(),
            false => None,
        };
        let mut report = self.finish();
        if let Some(next) = next {
            report.follow(next.run());
        }
        report
    }

    fn prepare(&mut self) {
        let cx = &mut self.cx;
        self.cluster.prepare(cx);
        self.traffic.prepare(cx);
        self.faults.prepare(&self.options.mask, cx);
        if let Some(hostile) = cx.config.transport.as_ref().map(|mix| mix.hostile) {
            cx.after(Duration::from_secs(5), ConnectionEvent::KeepAlive);
            if let Some(every) = hostile {
                cx.after(every + Duration::from_secs(1), ConnectionEvent::HostileConnect);
            }
        }
        cx.after(cx.config.chaos, Event::Phase(Phase::Heal));
    }

    fn handle(&mut self, event: Event) {
        let World { cluster, cx, .. } = self;
        match event {
            Event::Boot { member, process } => self.boot(member, process),
            Event::Turn { member, ticket } => self.turn(member, ticket),
            Event::Disk { member, process, token } => cluster.disk_done(member, process, token, cx),
            Event::Arrive { from, to, connection, frame } => {
                cluster.arrive(from, to, connection, &frame, cx);
            }
            Event::ArrivePart { from, to, connection } => {
                cluster.arrive_part(from, to, connection, cx);
            }
            Event::Dial { a, b } => cluster.dial(a, b, cx),
            Event::Greet { at, peer, connection, hello } => {
                cluster.greet((at, peer), connection, hello, cx);
            }
            Event::Broken { at, peer, connection } => cluster.broken(at, peer, connection, cx),
            Event::DialLost { at, peer } => cluster.dial_lost(at, peer, cx),
            Event::Crash { member, process, power, lasts } => {
                // A crash that was ordered before the end of the faults does not happen after it.
                if cluster[member].is_running(process) && cx.phase() < Phase::Heal {
                    self.faults().crash(member, power, lasts);
                }
            }
            Event::CheckShutdown { member, process, asked, lasts } => {
                self.faults().check_shutdown(member, process, asked, lasts);
            }
            Event::BeginFault(fault) => self.faults().begin_fault(fault),
            Event::EndFault(fault) => self.faults().end_fault(fault),
            Event::FaultStep { fault, on } => self.faults().step_fault(fault, on),
            Event::Request { op, by } => self.traffic().request_arrives(op, by),
            Event::Answer { op, run, answered } => {
                self.traffic().answer_arrives(op, run, *answered)
            }
            Event::NextRequest { client } => self.traffic().send_request(client),
            Event::Timeout { op } => self.traffic().request_times_out(op),
            Event::WatchRequests { client, stream, open, requests } => {
                self.traffic().watch_requests_arrive(client, stream, open, requests);
            }
            Event::WatchResponse { client, stream, response } => {
                self.traffic().watch_response_arrives(client, stream, &response);
            }
            Event::WatchBroken { client, stream } => self.traffic.watch_broken(client, stream),
            Event::WatchAct { client } => self.traffic().watch_act(client),
            Event::Connection(event) => self.traffic().handle_connection_event(event),
            Event::Operate => self.traffic().operate(),
            Event::Phase(phase) => self.enter(phase),
            Event::Probe => self.liveness().probe(),
            Event::Scripted(_) => unreachable!("a take-over handles its own events"),
        }
    }

    fn enter(&mut self, phase: Phase) {
        if phase == Phase::Settle && self.faults.is_ruined() {
            // The other final checks are skipped, because they need a cluster that recovers.
            self.search_registers();
            return self.cx.set_phase(Phase::Over);
        }
        if phase == Phase::Settle && self.needs_more_requests() {
            return self.cx.after(Duration::from_secs(1), Event::Phase(phase));
        }
        if phase == Phase::Closing && self.is_transferring() {
            return self.cx.after(TRANSFER_PAUSE, Event::Phase(phase));
        }
        self.cx.set_phase(phase);
        match phase {
            Phase::Chaos | Phase::Over => {}
            Phase::Heal => self.heal(),
            Phase::Settle => {
                if self.cx.config.transport.is_some() {
                    self.cx.after(SETTLE / 2, ConnectionEvent::EndAll { stage: 0 });
                }
                self.cx.after(SETTLE, Event::Phase(Phase::Closing));
                self.cx.see(&Seen::Quiet);
            }
            Phase::Closing => {
                self.liveness().final_checks();
                self.archive.check_archive(&self.cluster, &mut self.cx);
                self.cx.see(&Seen::Settled);
                self.search_registers();
                match self.cx.config.transport.is_some() {
                    true => self.traffic().end_connections(1),
                    false => self.cx.set_phase(Phase::Over),
                }
            }
        }
    }

    /// Ends all faults, and restarts all members that can return.
    fn heal(&mut self) {
        self.cx.say(|| "heal".to_string());
        self.faults().end_all();
        self.cluster.calm_links();
        self.traffic.calm_links();
        self.traffic().calm_connections();
        self.faults().restore_members();
        self.liveness = Liveness::healed_at(self.cx.now());
        if !self.faults.is_ruined() {
            self.cx.after(Duration::from_millis(50), Event::Probe);
        }
        self.cx.after(HEAL, Event::Phase(Phase::Settle));
    }

    /// Whether the run has not tested enough yet. That is so if faults have blocked the clients for
    /// long, or if the final power cut is pending or has only just happened.
    fn needs_more_requests(&self) -> bool {
        let few = (self.cx.history().completed() as u64) < OPERATIONS_MIN;
        let is_healing = self.faults.due_power_cut(&self.cx).is_some()
            || self.liveness.is_healing(self.cx.now());
        let is_early = few || is_healing || self.liveness.owes_a_write(&self.traffic);
        is_early && self.cx.now() < Moment(0).after(self.cx.config.chaos * 2)
    }

    /// Whether a snapshot, a watching client or the archive is still catching up. Simulated chunks,
    /// windows and objects are small, so this can take longer than [`SETTLE`].
    fn is_transferring(&self) -> bool {
        let now = self.cx.now();
        let advanced = [
            self.cluster.last_chunk(),
            self.traffic.last_watcher_progress(&self.cluster, &self.cx),
            self.archive.is_written_without_pauses(now).then_some(now),
        ];
        advanced.into_iter().flatten().any(|advanced| self.liveness.waits_for(advanced, now))
    }

    fn search_registers(&mut self) {
        let found = search_all(self.cx.history());
        if let Ok(searched) = &found {
            self.cx.counts.windows = searched.windows;
            self.cx.counts.windows_undecided = searched.undecided;
        }
        self.cx.see(&Seen::Searched { found: &found });
    }

    fn finish(self) -> Report {
        let World { options, cx, faults, .. } = self;
        let (trace, simulated) = (cx.trace(), cx.now().since(Moment(0)));
        let mut counts = Counts {
            operations: cx.history().completed() as u64,
            simulated,
            revisions: cx.model().revision().0 as u64,
            entries: cx.log().len() as u64,
            ..cx.counts
        };
        crate::page::offer(&cx.verifier, Moment(0).after(simulated));
        let (checkers, violation) = cx.verifier.finish();
        counts.compared.extend(checkers.compared());
        Report {
            seed: options.seed,
            members: cx.config.members,
            mask: options.mask,
            faults: faults.count(),
            swarm: cx.config.to_string(),
            trace,
            counts,
            violation,
            broken: checkers.broken,
        }
    }
}

/// The time for which clients continue after the last fault.
const HEAL: Duration = Duration::from_secs(8);

/// The duration of the phase `Settle`. No lease lives longer, even on the slowest clock.
const SETTLE: Duration = Duration::from_secs(16);

/// The phase `Settle` continues while a transfer has advanced within this time.
const TRANSFER_PAUSE: Duration = Duration::from_secs(2);

/// The longest time by which transfers extend the phase `Settle`.
const TRANSFER_MAX: Duration = Duration::from_secs(60);
