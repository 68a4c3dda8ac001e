//! Machines with addresses, on which any disk can be started.
//!
//! A process that exits stays down until the operator starts it. The operator sees only what a process has
//! logged last, and why it has exited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::membership::{Advertised, MemberChange};
use holdfast_core::api::response::Member;
use holdfast_core::fencing::admission::Admission;
use holdfast_core::fencing::advice::{Finding, Remedy};
use holdfast_core::id::{Incarnation, MemberId};
use holdfast_core::machine;
use holdfast_core::message::Message;
use holdfast_core::node::fact::Fact;
use holdfast_core::node::input::Input;
use holdfast_core::store::{Fault, FaultKind};
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_member::driver::{Driver, DriverInput, DriverOrder};
use holdfast_member::driver_loop::LogEnd;
use holdfast_storage::disk::Token;
use holdfast_storage::engine::Engine;

use super::clients::{Clients, Observed};
use super::firewall::Firewall;
use super::first_start::Waiting;
use super::links::Links;
use crate::cluster::slot::Slot;
use crate::config::SeedConfig;
use crate::context::{founders, print_trace};
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::hardware::disk::SimDisk;
use crate::laws::Violation;

/// The interval at which processes dial, and clients send requests.
const ROUND: Duration = Duration::from_millis(100);

/// The longest wait for an orderly stop.
const STOP: Duration = Duration::from_secs(5);

pub(super) enum Event {
    Round,
    Turn { at: usize },
    Disk { at: usize, run: Incarnation, token: Token },
    Arrive { from: (usize, Incarnation), to: (usize, Incarnation), message: Box<Message> },
}

pub(super) struct Process {
    pub id: MemberId,
    pub run: Incarnation,
    pub driver: Driver,
    pub admission: Admission,
    pub inbox: Vec<DriverInput>,
    pub links: Links,
    pub observed: Observed,
    pub log_end: LogEnd,
    turn_at: Moment,
}

pub(super) struct Machine {
    /// Its disk, and the settings of its starts.
    pub slot: Slot,
    pub process: Option<Box<Process>>,
    /// The machine's process, while it runs but has no member id yet.
    pub waiting: Option<Waiting>,
    /// The machine's real disk, while its volume is not mounted.
    pub unmounted: Option<Arc<SimDisk>>,
    /// Whether the operator starts it with all others.
    pub is_in_use: bool,
    /// The last problem that its process has reported, with the remedy and the peers that the
    /// message names.
    pub message: Option<(Finding, Remedy, Vec<MemberId>)>,
    /// When a problem that its process had reported was last resolved.
    pub resolved_at: Option<Moment>,
    /// The id and the history of the last process on its present disk.
    pub last_seen: Option<(MemberId, Vec<u32>)>,
    /// The machine's side of a partition. Only machines on the same side reach each other.
    pub side: bool,
    pub firewall: Option<Firewall>,
    /// The name and the peer URLs in its flags.
    pub flags: Advertised,
    /// Whether it has a copy of another machine's disk, and no peer has dialled it since.
    pub is_undialled_clone: bool,
}

pub(super) struct Site {
    pub config: SeedConfig,
    pub genesis: Vec<Member>,
    pub machines: Vec<Machine>,
    pub clients: Clients,
    pub rng: Rng,
    pub now: Moment,
    /// The ids whose removal any member has applied.
    pub removed: BTreeSet<MemberId>,
    pub trace: u64,
    pub compared: BTreeMap<&'static str, u64>,
    /// The first violation of each law.
    pub broken: Vec<Violation>,
    queue: BTreeMap<(Moment, u64), Event>,
    scheduled: u64,
    is_verbose: bool,
}

pub(super) fn peer_url(machine: usize) -> String {
    format!("http://m{machine}:2380")
}

/// The usual name and peer URLs in a machine's flags.
pub(super) fn advertised(machine: usize) -> Advertised {
    Advertised { name: format!("m{machine}"), peer_urls: vec![peer_url(machine)] }
}

impl Site {
    pub(super) fn new(config: SeedConfig, mut rng: Rng, is_verbose: bool) -> Site {
        let machines = (0..config.members + config.spares).map(|number| {
            let (disk, clocks) = (empty_disk(&config, &mut rng), rng.fork(number as u64));
            Machine {
                slot: Slot::new(number, disk, clocks, RATE_TRUE, config.seed),
                process: None,
                waiting: None,
                unmounted: None,
                is_in_use: false,
                message: None,
                resolved_at: None,
                last_seen: None,
                side: false,
                firewall: None,
                flags: advertised(number),
                is_undialled_clone: false,
            }
        });
        Site {
            machines: machines.collect(),
            genesis: founders(&config),
            clients: Clients::default(),
            config,
            rng,
            now: Moment(0),
            removed: BTreeSet::new(),
            trace: 0,
            compared: BTreeMap::new(),
            broken: Vec::new(),
            queue: BTreeMap::from([((Moment(0), 0), Event::Round)]),
            scheduled: 0,
            is_verbose,
        }
    }

    pub(super) fn founders(&self) -> usize {
        self.config.members
    }

    pub(super) fn process(&self, at: usize) -> Option<&Process> {
        self.machines[at].process.as_deref()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|at| self.process(*at).is_some()).collect()
    }

    pub(super) fn instant(&self) -> Instant {
        Instant(1 + self.now.0)
    }

    pub(super) fn say(&self, line: impl FnOnce() -> String) {
        if self.is_verbose {
            print_trace(self.now, &line());
        }
    }

    pub(super) fn broke(&mut self, checker: &'static str, what: String) {
        if self.broken.iter().all(|broken| broken.checker != checker) {
            self.say(|| format!("{checker} is broken: {what}"));
            self.broken.push(Violation { checker, at: self.now, what });
        }
    }

    pub(super) fn count(&mut self, law: &'static str) {
        *self.compared.entry(law).or_default() += 1;
    }

    pub(super) fn after(&mut self, delay: Duration, event: Event) {
        self.scheduled += 1;
        self.queue.insert((self.now.after(delay), self.scheduled), event);
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now.after(time);
        while let Some(first) = self.queue.first_entry().filter(|first| first.key().0 <= end) {
            let ((now, number), event) = first.remove_entry();
            self.now = now;
            self.trace = (self.trace ^ now.0 ^ number).wrapping_mul(0x0100_0000_01b3);
            self.handle(event);
        }
        self.now = end;
    }

    /// Returns whether the condition has come true in time.
    pub(super) fn wait(&mut self, most: Duration, is_done: impl Fn(&Site) -> bool) -> bool {
        let end = self.now.after(most);
        while !is_done(self) && self.now < end {
            self.run_for(ROUND);
        }
        is_done(self)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Round => {
                self.after(ROUND, Event::Round);
                for at in 0..self.machines.len() {
                    self.seek_identity(at);
                    self.dial_peers(at);
                }
                self.send_requests();
            }
            Event::Turn { at } => self.turn(at),
            Event::Disk { at, run, token } => {
                if self.process(at).is_some_and(|process| process.run == run)
                    && let Some(completion) = self.machines[at].slot.disk.finish(token)
                {
                    self.tell(at, DriverInput::Completed(completion));
                }
            }
            Event::Arrive { from, to, message } => self.arrive(from, to, *message),
        }
    }

    pub(super) fn tell(&mut self, at: usize, input: DriverInput) {
        if let Some(process) = &mut self.machines[at].process {
            process.inbox.push(input);
            self.wake(at, Duration::from_micros(50));
        }
    }

    fn wake(&mut self, at: usize, delay: Duration) {
        let when = self.now.after(delay);
        if let Some(process) = self.machines[at].process.as_mut().filter(|it| when < it.turn_at) {
            process.turn_at = when;
            self.after(delay, Event::Turn { at });
        }
    }

    fn turn(&mut self, at: usize) {
        let (now, instant) = (self.now, self.instant());
        let Some(process) = self.machines[at].process.as_mut().filter(|it| it.turn_at == now)
        else {
            return;
        };
        process.turn_at = Moment::NEVER;
        process.driver.step(instant, Input::WallClock { unix_ms: 1 + now.0 / 1_000_000 });
        if let Err(fault) = process.driver.turn(instant, &mut process.inbox) {
            return self.exit(at, &fault);
        }
        process.admission.set_log_facts(process.driver.node().log_facts());
        process.log_end = process.log_end.advanced(&mut process.driver, instant);
        let next = process.driver.deadline().max(instant).since(instant);
        let output = std::mem::take(&mut process.driver.output);
        self.observe_turn(at, &output);
        output.facts.iter().for_each(|fact| self.log(at, fact));
        for order in output.orders {
            self.carry_out(at, order);
        }
        self.wake(at, next.max(Duration::from_micros(100)));
    }

    fn carry_out(&mut self, at: usize, order: DriverOrder) {
        let Machine { slot, process: Some(process), .. } = &mut self.machines[at] else { return };
        match order {
            DriverOrder::Disk(token, op) => {
                let (takes, run) = (slot.disk.begin(token, op), process.run);
                self.after(takes, Event::Disk { at, run, token });
            }
            DriverOrder::Send { to, message } => self.send(at, to, message),
            DriverOrder::Membership(membership) => process.admission.set_membership(membership),
        }
    }

    fn log(&mut self, at: usize, fact: &Fact) {
        match fact {
            Fact::Applied { .. } | Fact::Committed { .. } => return,
            Fact::Found(it) => {
                self.machines[at].message = Some((it.finding, it.remedy, it.peers.clone()))
            }
            Fact::Resolved(_) => {
                (self.machines[at].message, self.machines[at].resolved_at) = (None, Some(self.now))
            }
            Fact::MembersChanged { change: MemberChange::Remove { id }, .. } => {
                self.removed.insert(*id);
            }
            _ => {}
        }
        self.say(|| format!("m{at}: {fact}"));
    }

    /// Starts the process of a machine, unless it runs.
    pub(super) fn start(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        machine.is_in_use = true;
        if machine.process.is_some() || machine.waiting.is_some() {
            return;
        }
        machine.message = None;
        match Engine::exists(&*machine.slot.disk).expect("the disk works") {
            true => {
                let found = Engine::identity(&*machine.slot.disk).expect("the disk works");
                self.start_as(at, found.member, &[]);
            }
            false => self.wait_for_identity(at),
        }
    }

    /// Ends all partitions, and starts all machines that are in use.
    pub(crate) fn start_all(&mut self) {
        self.machines.iter_mut().for_each(|machine| machine.side = false);
        for at in 0..self.machines.len() {
            if self.machines[at].is_in_use {
                self.start(at);
            }
        }
    }

    /// Starts a member with this id. `reported` is the member list that peers have given it.
    pub(super) fn start_as(&mut self, at: usize, id: MemberId, reported: &[Member]) {
        if let Err(fault) = self.try_start_as(at, id, reported) {
            self.exit(at, &fault);
        }
    }

    pub(crate) fn try_start_as(
        &mut self,
        at: usize,
        id: MemberId,
        reported: &[Member],
    ) -> Result<(), Fault> {
        let (now, machine) = (self.instant(), &mut self.machines[at]);
        let config = machine.slot.config(&self.config, &self.genesis);
        let config = BootConfig { member: id, advertised: Some(machine.flags.clone()), ..config };
        machine.waiting = None;
        let booted = boot(machine.slot.disk.clone(), &config, now)?;
        let notes: Vec<String> = booted.notes.iter().map(|note| note.to_string()).collect();
        let mut admission = Admission::new(id, booted.engine.birth());
        admission.set_membership(machine::membership(&booted.engine));
        admission.set_log_facts(booted.node.log_facts());
        machine.process = Some(Box::new(Process {
            id,
            run: config.incarnation,
            driver: Driver::new(booted, now),
            admission,
            inbox: Vec::new(),
            links: Links::new(reported),
            observed: Observed::default(),
            log_end: LogEnd::Open,
            turn_at: Moment::NEVER,
        }));
        self.say(|| format!("m{at} starts as {id} {notes:?}"));
        self.wake(at, Duration::ZERO);
        Ok(())
    }

    /// Stops a process as SIGTERM does.
    pub(crate) fn stop_in_order(&mut self, at: usize) {
        let Some(process) = &mut self.machines[at].process else { return };
        process.log_end = LogEnd::Wanted;
        self.wake(at, Duration::ZERO);
        let end = self.now.after(STOP);
        while self.process(at).is_some_and(|it| it.log_end != LogEnd::Noted) && self.now < end {
            self.run_for(Duration::from_micros(200));
        }
        self.stop(at);
    }

    pub(super) fn stop(&mut self, at: usize) {
        self.machines[at].waiting = None;
        if self.machines[at].process.take().is_some() {
            self.say(|| format!("m{at} stops"));
            self.machines[at].slot.disk.kill();
            self.machines[at].message = None;
            self.close_broken_links();
        }
    }

    /// Handles a process that exits by itself. An exit without advice for the operator breaks O4.
    pub(super) fn exit(&mut self, at: usize, fault: &Fault) {
        self.say(|| format!("m{at} exits: {fault}"));
        self.stop(at);
        match fault.kind {
            FaultKind::Finding(finding, case) => {
                self.machines[at].message = Some((finding, finding.remedy(case), Vec::new()))
            }
            _ => self.broke("O4", format!("m{at} exits without advice: {fault}")),
        }
    }

    /// Stops a machine, and gives it another disk, or an empty one. Returns the disk that it has had.
    pub(crate) fn change_disk(&mut self, at: usize, disk: Option<Arc<SimDisk>>) -> Arc<SimDisk> {
        self.stop(at);
        let disk = disk.unwrap_or_else(|| empty_disk(&self.config, &mut self.rng));
        (self.machines[at].last_seen, self.machines[at].message) = (None, None);
        self.machines[at].flags.name = format!("m{at}");
        self.machines[at].is_undialled_clone = false;
        std::mem::replace(&mut self.machines[at].slot.disk, disk)
    }
}

fn empty_disk(config: &SeedConfig, rng: &mut Rng) -> Arc<SimDisk> {
    Arc::new(SimDisk::new(Rng::new(rng.next()), config.latency.clone(), config.storage.capacity))
}
