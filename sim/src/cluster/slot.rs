//! A simulated member: its disk, its clock, and, while it runs, the shipped driver and its edges.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::response::Member;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::entry::HardState;
use holdfast_core::fencing::admission::Admission;
use holdfast_core::id::{Incarnation, Position, Term};
use holdfast_core::limits::Limits;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::archive::Archive;
use holdfast_member::driver::recovery::BootConfig;
use holdfast_member::driver::{Driver, DriverInput};
use holdfast_member::router::Router;
use holdfast_net::call::StreamId;
use holdfast_storage::disk::{DiskOp, Owner, Token};
use holdfast_storage::engine::{EngineIdentity, Import};
use holdfast_storage::wal::{Wal, WalIdentity};

use super::Cluster;
use super::edges::Edges;
use super::endpoint::Endpoint;
use super::grpc_server::Held;
use super::open_requests::OpenRequests;
use super::peers::ReadRounds;
use super::shown_entries::ShownEntries;
use crate::config::{CLUSTER, RngPurpose, SeedConfig, member_id};
use crate::context::Context;
use crate::context::event::Event;
use crate::hardware::clock::{Clock, Moment};
use crate::hardware::disk::{Loss, SimDisk};
use crate::hardware::flushes::Flushes;
use crate::laws::Seen;

/// A member must have stopped after this many failed writes of its state (law D6).
const FAILED_WRITES_MAX: u64 = 15;

/// The interval at which an operation on a hung disk checks whether it may complete.
const HUNG_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Process {
    pub driver: Driver,
    pub router: Router,
    pub edges: Edges,
    pub inbox: Vec<DriverInput>,
    pub open_requests: OpenRequests,
    pub archive: Option<Archive>,
}

impl Process {
    pub(crate) fn is_stopping(&self) -> bool {
        matches!(&self.edges.first, Endpoint::Grpc(server) if server.stopping)
    }

    /// Whether the member has a state. The server accepts no clients while it waits for a lost state.
    pub(crate) fn has_state(&self) -> bool {
        !self.driver.node().lacks_state()
    }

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
    /// Whether the member is gone for good: it was removed and has stopped, or it is lost.
    pub over: bool,
    /// Whether the member has lost its data, and restarts with an empty disk.
    pub wiped: bool,
    /// Whether the member is its cluster's only survivor. It then starts with `--force-new-cluster`
    /// until the log records the forced start.
    pub forced: bool,
    /// The fatal error with which the member first stopped by itself.
    pub halt: Option<Fault>,
    pub started: bool,
    /// Whether the member runs etcd. If so, it has no `process`.
    pub is_etcd: bool,
    /// The status of the member's etcd, while it runs.
    pub etcd_status: Option<Status>,
    /// In a take-over: the cluster's founding members, as this member learnt them at its first start.
    pub founders: Option<Vec<Member>>,
    /// The membership that it knows, and the shipped rules by which it accepts peers.
    pub admission: Admission,
    /// Counts its processes, so that events for an earlier process can be recognised.
    pub process_number: u64,
    pub process: Option<Box<Process>>,
    /// Whether the member has been started before, but has no running process now.
    pub is_down: bool,
    /// The end of the present pause of its process.
    pub paused_until: Moment,
    pub planned_crash: Option<PlannedCrash>,
    /// The schedule index of a fault that begins when the member next installs a snapshot.
    pub stalls: Option<usize>,
    /// The duration of a pause that begins when it next asks others to confirm a read.
    pub pause_after_read: Option<Duration>,
    /// Whether the member's repair messages are lost, which keeps a peer's damage unrepaired.
    pub withholds_repairs: bool,
    /// The term of a `TimeoutNow` message that the member has received since its last turn.
    pub ordered: Option<Term>,
    /// Whether the machine has power. If so, it closes the connections of a process that has ended.
    pub has_power: bool,
    /// The number of restarts during which the power fails again.
    pub power_failures_left: u8,
    pub full: bool,
    /// Whether the disk has ever refused an operation of the log for lack of space.
    pub has_refused_log: bool,
    /// No operation of the disk ends while this is set.
    pub is_disk_hung: bool,
    pub flushes: Flushes,
    /// Whether a fault has damaged the member's files, and they are not repaired yet.
    pub is_damaged: bool,
    /// Whether it has discarded its state to make room for a snapshot, and has no other one yet.
    pub has_discarded_state: bool,
    /// The disk's failure count at the member's last start.
    pub failures_at_start: u64,
    /// The failed writes of the state in this process, during the present fault.
    pub failed_writes: u64,
    /// `Some` if a log write has failed in this process, and `Some(true)` once a turn has seen the
    /// failure.
    pub failed_log: Option<bool>,
    /// For each peer: the connection on which its greeting arrived, and whether this member's log
    /// was empty at that time.
    pub greeted: BTreeMap<usize, (u64, bool)>,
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
            halt: None,
            started: false,
            is_etcd: false,
            etcd_status: None,
            founders: None,
            admission: Admission::new(member_id(number), 0),
            process_number: 0,
            process: None,
            is_down: false,
            paused_until: Moment(0),
            planned_crash: None,
            stalls: None,
            pause_after_read: None,
            withholds_repairs: false,
            ordered: None,
            has_power: true,
            power_failures_left: 0,
            full: false,
            has_refused_log: false,
            is_disk_hung: false,
            flushes: Flushes::default(),
            is_damaged: false,
            has_discarded_state: false,
            failures_at_start: 0,
            failed_writes: 0,
            failed_log: None,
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

    pub(crate) fn config(&mut self, swarm: &SeedConfig, genesis: &[Member]) -> BootConfig {
        BootConfig {
            cluster: CLUSTER,
            member: member_id(self.number),
            incarnation: Incarnation(self.rng.next() | 1),
            boot_id: self.boot_id,
            limits: Limits { quota_bytes: swarm.quotas[self.number], ..swarm.limits.clone() },
            seed: self.rng.next(),
            genesis: self.founders.as_deref().unwrap_or(genesis).to_vec(),
            wal: swarm.wal_options(),
            engine: swarm.engine_options(self.rng.next()),
            force_new: self.forced,
            raise: Default::default(),
            accepted_copy: None,
            archives: swarm.archives,
            advertised: None,
        }
    }

    /// Whether `ticket` is the turn that is scheduled for `now`. If so, clears the schedule.
    pub(crate) fn takes_turn(&mut self, ticket: u64, now: Moment) -> bool {
        let is_due = self.ticket == ticket && self.turn_at == now;
        if is_due {
            self.turn_at = Moment::NEVER;
        }
        is_due
    }

    /// Draws the delay, in nanoseconds, until the thread of a woken edge runs.
    pub(super) fn edge_delay(&mut self, config: &SeedConfig) -> u64 {
        let longest = config.edge_delay.as_nanos() as u64;
        if self.rng.chance(20) { self.rng.below(longest + 1) } else { self.rng.below(60_000) }
    }

    /// Takes the running process, and forgets all state that ends with it.
    pub(crate) fn take_process(&mut self) -> Option<Box<Process>> {
        let process = self.process.take()?;
        self.is_down = true;
        self.planned_crash = None;
        self.ordered = None;
        self.paused_until = Moment(0);
        self.turn_at = Moment::NEVER;
        self.greeted.clear();
        self.chunks = 0;
        (self.failed_writes, self.failed_log) = (0, None);
        self.process_number += 1;
        Some(process)
    }

    /// The machine loses its power: unsynced writes may be lost, and its clock begins anew.
    pub(crate) fn lose_power(&mut self, now: Moment) -> Loss {
        self.boot_id += 1;
        self.clock = Clock::new(now, Instant(1 + self.rng.below(1 << 50)), self.rate);
        self.disk.crash()
    }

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

impl Cluster {
    /// Schedules a turn of a member at `when`, unless there is an earlier one.
    pub(crate) fn wake(&mut self, member: usize, when: Moment, cx: &mut Context) {
        let slot = &mut self.members[member];
        if slot.process.is_none() {
            return;
        }
        let when = when.max(slot.paused_until).max(cx.now());
        if slot.turn_at <= when {
            return;
        }
        slot.turn_at = when;
        slot.ticket += 1;
        let ticket = slot.ticket;
        cx.at(when, Event::Turn { member, ticket });
    }

    /// Schedules a turn of a member after a short delay, in which more events can arrive.
    pub(crate) fn wake_soon(&mut self, member: usize, cx: &mut Context) {
        let delay = Duration::from_nanos(5_000 + self.members[member].rng.below(60_000));
        self.wake(member, cx.now().after(delay), cx);
    }

    pub(crate) fn schedule_boot(&mut self, member: usize, delay: Duration, cx: &mut Context) {
        let slot = &mut self.members[member];
        if slot.failures > 20 || slot.over || !slot.started {
            return;
        }
        slot.process_number += 1;
        let process = slot.process_number;
        cx.after(delay, Event::Boot { member, process });
    }

    pub(crate) fn pause(&mut self, member: usize, until: Moment, cx: &mut Context) {
        let slot = &mut self.members[member];
        slot.paused_until = slot.paused_until.max(until);
        slot.shown.hindered(until);
        self.wake(member, until, cx);
    }

    pub(crate) fn submit(&mut self, member: usize, token: Token, op: DiskOp, cx: &mut Context) {
        let slot = &mut self.members[member];
        let writes = token.owner != Owner::Check;
        let file = op.file().cloned();
        if token.owner == Owner::Wal && slot.failed_log == Some(true) {
            cx.broke("D6", format!("the log of member {member} has failed, and goes on: {file:?}"));
        }
        let flushes = file.is_some()
            && !matches!(op, DiskOp::Read { .. } | DiskOp::Write { sync: false, .. });
        let flush = if flushes { slot.flushes.wait(cx.now()) } else { Duration::ZERO };
        let takes = slot.disk.begin(token, op) + flush;
        if token.owner == Owner::Wal {
            slot.shown.began(cx.now(), file, takes);
        }
        let process = slot.process_number;
        self.inspect_disk(member, cx);
        let slot = &mut self.members[member];
        if let Some(planned_crash) =
            slot.planned_crash.filter(|planned_crash| writes && !planned_crash.receiving)
        {
            slot.planned_crash = None;
            let share = slot.rng.below(takes.as_nanos() as u64 + 1);
            let PlannedCrash { power, lasts, .. } = planned_crash;
            cx.after(Duration::from_nanos(share), Event::Crash { member, process, power, lasts });
        }
        cx.after(takes, Event::Disk { member, process, token });
    }

    /// Shows the checkers the results of the disk's own checks.
    pub(crate) fn inspect_disk(&mut self, member: usize, cx: &mut Context) {
        for finding in self.members[member].disk.findings() {
            cx.see(&Seen::DurabilityChecked { member, finding: &finding });
        }
    }

    pub(crate) fn disk_done(
        &mut self,
        member: usize,
        process: u64,
        token: Token,
        cx: &mut Context,
    ) {
        let slot = &mut self.members[member];
        if !slot.is_running(process) {
            return;
        }
        if slot.is_disk_hung {
            return cx.after(HUNG_PAUSE, Event::Disk { member, process, token });
        }
        let failures = slot.disk.failures();
        let Some(completion) = slot.disk.finish(token) else { return };
        if slot.disk.failures() > failures {
            slot.failed_writes += u64::from(token.owner == Owner::Engine);
            if token.owner == Owner::Wal {
                slot.failed_log.get_or_insert(false);
                // Law D6 forbids any further write to a log that has failed.
                slot.shown.hindered(Moment::NEVER);
            }
        }
        if slot.failed_writes > FAILED_WRITES_MAX {
            cx.broke("D6", format!("member {member} goes on, although its disk keeps failing"));
        }
        let is_full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
        if completion.result.as_ref().is_err_and(is_full) {
            cx.counts.refused += 1;
            slot.has_refused_log |= token.owner == Owner::Wal;
            slot.shown.refused(cx.now());
        }
        let running = slot.process.as_mut().expect("it lives");
        running.inbox.push(DriverInput::Completed(completion));
        self.wake_soon(member, cx);
    }
}

/// The call id of requests that a member sends itself.
pub(crate) const OWN_CALL: StreamId = StreamId(u64::MAX);

/// Whether a call is [`OWN_CALL`], or one of a script. Scripts number their calls down from there.
pub(crate) fn is_own_call(call: StreamId) -> bool {
    call.0 > u64::MAX / 2
}

pub fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message").to_string()
}
