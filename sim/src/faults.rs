//! Begins and ends each fault of the [`schedule`], and finally ends all remaining faults.
//!
//! This file has the faults of links, clocks and the speed of disks. Each other fault has a module.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::status::Role;

use crate::cluster::Cluster;
use crate::cluster::slot::{PlannedCrash, Process};
use crate::config::{SeedConfig, place_of};
use crate::context::Context;
use crate::context::event::{Event, Phase};
use crate::context::races::{Race, Trouble};
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::hardware::network::Quality;
use crate::laws::Seen;
use crate::traffic::Traffic;
use crate::traffic::operator::Goal;
use bad_disk::BadDisks;
use foreign_cluster::connect_foreign_member;
use older_copy::OlderCopy;
use schedule::{Direction, Fault, FaultKind, Mask, MemberOrder, Shape, Target, Then};

pub(crate) mod bad_disk;
mod data_loss;
mod foreign_cluster;
mod kinds;
mod older_copy;
mod power_cut;
mod process_end;
pub mod rules;
pub mod schedule;
mod trial_starts;

pub use holdfast_sim_common::shrink;

/// The faults of a run, and the state of those that have begun.
pub(crate) struct Faults {
    schedule: Vec<Fault>,
    /// The faults that last at present, by their index in the schedule.
    active: BTreeMap<usize, Active>,
    /// The older copy of a member's disk. At most one exists at a time.
    older_copy: Option<OlderCopy>,
    /// The fault [`FaultKind::FinalPowerCut`], if the run has it.
    final_power_cut: Option<Fault>,
    bad_disks: BadDisks,
}

/// Carries out faults. It borrows the parts of a run that faults change.
pub(crate) struct FaultHandler<'a> {
    pub faults: &'a mut Faults,
    pub cluster: &'a mut Cluster,
    pub traffic: &'a mut Traffic,
    pub cx: &'a mut Context,
}

/// An active fault, with the state to restore when it ends.
#[derive(Clone, Debug, Default)]
struct Active {
    member: usize,
    /// The links that it cuts, as sender and receiver.
    cuts: Vec<(usize, usize)>,
    slow_links: Vec<(usize, usize)>,
    /// Whether the member's disk is slow or full.
    disk: bool,
    /// Whether the rate of the member's clock was changed.
    clock: bool,
    /// What happens to the member while it receives the snapshot that this fault makes necessary.
    then: Option<Then>,
}

impl Faults {
    pub(crate) fn new(schedule: Vec<Fault>) -> Faults {
        let (active, bad_disks) = (BTreeMap::new(), BadDisks::default());
        Faults { schedule, active, older_copy: None, final_power_cut: None, bad_disks }
    }

    /// Schedules the beginning of each fault that the mask does not leave out.
    pub(crate) fn prepare(&mut self, mask: &Mask, cx: &mut Context) {
        for (place, fault) in self.schedule.iter().enumerate() {
            match fault.kind {
                _ if mask.0.contains(&fault.ordinal) => {}
                FaultKind::FinalPowerCut => self.final_power_cut = Some(*fault),
                _ => cx.at(fault.at, Event::BeginFault(place)),
            }
        }
    }

    pub(crate) fn count(&self) -> u32 {
        self.schedule.len() as u32
    }

    /// The faults that are present now.
    fn trouble(&self, cluster: &Cluster, cx: &Context) -> Trouble {
        let mut started = cluster.iter().filter(|slot| slot.started && !slot.over);
        Trouble {
            // A member's `process` is taken out of its slot during its turn, so only `is_down`
            // tells whether the member runs.
            crash: started.any(|slot| slot.is_down),
            partition: self.active.values().any(|active| !active.cuts.is_empty()),
            pause: cluster.iter().any(|slot| slot.paused_until > cx.now()),
        }
    }

    /// Counts an operation that may happen during a fault.
    pub(crate) fn count_race(&mut self, race: Race, cluster: &Cluster, cx: &mut Context) {
        let trouble = self.trouble(cluster, cx);
        cx.counts.races.note(race, trouble);
    }
}

impl FaultHandler<'_> {
    pub(crate) fn begin_fault(&mut self, place: usize) {
        if self.cx.phase() != Phase::Chaos {
            return;
        }
        let fault = self.faults.schedule[place];
        self.cx.say(|| format!("fault {fault}"));
        self.cx.counts.faults += 1;
        let text = format!("{}: #{} {:?}", fault.kind.name(), fault.ordinal, fault.kind);
        self.cx.verifier.add_fault(text, self.cx.now(), fault.lasts);
        let member = resolve(fault.kind.target(), self.cluster);
        let active = match fault.kind {
            FaultKind::Crash { .. } | FaultKind::PowerCut => return self.begin_crash(fault),
            FaultKind::BadDisk { .. } => return self.begin_bad_disk(place),
            FaultKind::Pause { asking, .. } => {
                match asking {
                    true => self.cluster[member].pause_after_read = Some(fault.lasts),
                    false => self.cluster.pause(member, self.cx.now().after(fault.lasts), self.cx),
                }
                return;
            }
            FaultKind::Stranger { copy, .. } => {
                return connect_foreign_member(member, copy, self.cluster, self.cx);
            }
            FaultKind::Reset { a, b } => {
                let (a, b) = (self.cluster.present(a), self.cluster.present(b));
                return self.cluster.disconnect(a, b, self.cx);
            }
            FaultKind::Sever { .. } => {
                return self.traffic.break_connections(member, self.cluster, self.cx);
            }
            FaultKind::Leave { .. } => {
                return self.cluster.begin_shutdown(member, fault.lasts, self.cx);
            }
            FaultKind::Members(order) => return self.give_order(order, member),
            FaultKind::Wipe { .. } => {
                return self.wipe(member, fault.lasts);
            }
            FaultKind::ForceNew { .. } => {
                return self.force_new(member, fault.lasts);
            }
            FaultKind::Flap { .. } => {
                self.cx.after(Duration::ZERO, Event::FaultStep { fault: place, on: true });
                return;
            }
            _ => self.begin_lasting(fault, member),
        };
        self.cluster.cut(&active.cuts);
        self.faults.active.insert(place, active);
        self.cx.after(fault.lasts, Event::EndFault(place));
        if matches!(fault.kind, FaultKind::Storm | FaultKind::OlderCopy { .. }) {
            self.cx.after(
                self.cx.config.limits.election_timeout,
                Event::FaultStep { fault: place, on: true },
            );
        }
    }

    fn give_order(&mut self, order: MemberOrder, member: usize) {
        let goal = match order {
            MemberOrder::Replace(_) => Goal::Replace(member),
            // During damage, the member to be removed may have the only good copy of some data.
            MemberOrder::Remove(_) if self.faults.has_damage() => return,
            MemberOrder::Remove(_) => Goal::Remove(member),
            MemberOrder::Move(_) => Goal::Move(member),
            MemberOrder::Grow => Goal::Grow,
            MemberOrder::Return => Goal::Return,
        };
        self.traffic.operator().add_goal(goal);
    }

    fn begin_lasting(&mut self, fault: Fault, member: usize) -> Active {
        match fault.kind {
            FaultKind::Partition { shape, .. } => {
                let places = self.cluster.len();
                let cuts = shape.links(member, places, &Vec::from_iter(0..places));
                Active { member, cuts, ..Active::default() }
            }
            FaultKind::SlowDisk { factor, .. } => {
                self.cluster[member].disk.set_slowdown(factor);
                Active { member, disk: true, ..Active::default() }
            }
            FaultKind::SlowLinks { bytes_per_ms, .. } => self.slow_links(member, bytes_per_ms),
            FaultKind::FullDisk { .. } => {
                self.limit_disk(member, 0);
                Active { member, disk: true, ..Active::default() }
            }
            FaultKind::Drift { rate, .. } => {
                self.cluster.set_rate(member, rate, self.cx);
                Active { member, clock: true, ..Active::default() }
            }
            FaultKind::StaleLeader { rate, pause, repeats } => {
                self.cluster.set_rate(member, rate, self.cx);
                self.cluster.pause(member, self.cx.now().after(pause), self.cx);
                if repeats {
                    self.cluster.repeat_reads(member, fault.lasts, self.cx);
                }
                self.traffic.redirect_every_second_client(member);
                let cuts = links_around(member, self.cluster);
                Active { member, cuts, clock: true, ..Active::default() }
            }
            FaultKind::Storm | FaultKind::OlderCopy { .. } => {
                let cuts = links_around(member, self.cluster);
                Active { member, cuts, ..Active::default() }
            }
            FaultKind::LeftBehind { both, then, .. } => {
                let mut cuts = links_around(member, self.cluster);
                if both {
                    let other =
                        resolve(Target::Follower((member + 1) % self.cluster.len()), self.cluster);
                    cuts.extend(links_around(other, self.cluster));
                    cuts.sort_unstable();
                    cuts.dedup();
                }
                Active { member, cuts, then: Some(then), ..Active::default() }
            }
            other => unreachable!("{other:?} has no state, or only the madsim world draws it"),
        }
    }

    pub(crate) fn limit_disk(&mut self, member: usize, free_bytes: u64) {
        let slot = &mut self.cluster[member];
        slot.disk.set_capacity(slot.disk.used() + free_bytes);
        slot.full = true;
        self.cx.see(&Seen::Full { member });
    }

    fn slow_links(&mut self, member: usize, bytes_per_ms: u64) -> Active {
        let slow_links = links_around(member, self.cluster);
        let quality = Quality { bytes_per_ms, ..self.cx.config.peers.clone() };
        for (from, to) in &slow_links {
            self.cluster.network.link(*from, *to).set_quality(quality.clone());
        }
        Active { member, slow_links, ..Active::default() }
    }

    pub(crate) fn end_fault(&mut self, place: usize) {
        let Some(active) = self.faults.active.remove(&place) else { return };
        let fault = self.faults.schedule[place];
        self.cx.say(|| format!("end of fault {fault}"));
        self.cluster.undo_cuts(&active.cuts);
        // A long cut ends connections. A short one only delays messages.
        if fault.lasts > Duration::from_secs(2) {
            for (from, to) in &active.cuts {
                self.cluster.disconnect(*from, *to, self.cx);
            }
        }
        // Queued messages would keep their late arrival times. Closing the connections discards them.
        for (from, to) in active.slow_links {
            self.cluster.network.link(from, to).set_quality(self.cx.config.peers.clone());
            self.cluster.disconnect(from, to, self.cx);
        }
        let member = active.member;
        if active.disk {
            let capacity = self.cx.config.storage.capacity;
            let slot = &mut self.cluster[member];
            slot.disk.set_slowdown(1);
            slot.disk.set_capacity(capacity);
            slot.full = false;
        }
        if active.clock {
            let rate = self.cluster[member].rate;
            self.cluster.set_rate(member, rate, self.cx);
        }
        if self.cx.phase() != Phase::Chaos {
            return;
        }
        if let FaultKind::OlderCopy { early, .. } = fault.kind {
            return self.end_of_copy(place, early);
        }
        match active.then {
            Some(Then::Crash) => {
                let lasts = Duration::from_millis(200);
                self.cluster[member].planned_crash =
                    Some(PlannedCrash { power: true, lasts, receiving: true });
            }
            Some(Then::Stall) => self.cluster[member].stalls = Some(place),
            Some(Then::Nothing) | None => {}
        }
    }

    /// A member that installs a snapshot is cut off, and its disk becomes slow.
    pub(crate) fn stall(&mut self, member: usize, place: usize) {
        self.cx.say(|| format!("m{member} installs a snapshot, and is cut off"));
        let cuts = links_around(member, self.cluster);
        self.cluster.cut(&cuts);
        self.cluster[member].disk.set_slowdown(300);
        self.faults.active.insert(place, Active { member, cuts, disk: true, ..Active::default() });
        self.cx.after(self.cx.config.limits.election_timeout * 4, Event::EndFault(place));
    }

    /// The next step of a fault with several steps. `Flap` cuts off a member and reconnects it, at
    /// intervals of about an election timeout.
    pub(crate) fn step_fault(&mut self, place: usize, on: bool) {
        let fault = self.faults.schedule[place];
        let target = match fault.kind {
            FaultKind::Flap { target } => target,
            FaultKind::OlderCopy { .. } if on => return self.copy(place),
            FaultKind::OlderCopy { .. } => return self.advance_copy(place),
            FaultKind::BadDisk { .. } if on => return self.advance_copy(place),
            FaultKind::BadDisk { what, .. } => return self.step_bad_disk(place, what),
            _ => return self.cut_power_of_voter(place),
        };
        if !on {
            self.end_fault(place);
        }
        let over = self.cx.now() >= fault.at.after(fault.lasts) || self.cx.phase() != Phase::Chaos;
        if over {
            return self.end_fault(place);
        }
        if on {
            let member = resolve(target, self.cluster);
            let cuts = links_around(member, self.cluster);
            self.cluster.cut(&cuts);
            self.faults.active.insert(place, Active { member, cuts, ..Active::default() });
        }
        let timeout = self.cx.config.limits.election_timeout.as_millis() as u64;
        let delay = Duration::from_millis(self.cx.chance.between(timeout / 2, timeout * 3 / 2));
        self.cx.after(delay, Event::FaultStep { fault: place, on: !on });
    }

    /// Reconnects a member that was cut off, and copies its disk while it restarts.
    fn copy(&mut self, place: usize) {
        let Some(active) = self.faults.active.get_mut(&place) else { return };
        let (member, cuts) = (active.member, std::mem::take(&mut active.cuts));
        self.cluster.undo_cuts(&cuts);
        self.copy_disk(member);
    }

    pub(crate) fn end_all(&mut self) {
        for place in self.faults.active.keys().copied().collect::<Vec<_>>() {
            self.end_fault(place);
        }
    }

    /// Cancels the faults that wait for a trigger, and starts all members that can return.
    pub(crate) fn restore_members(&mut self) {
        let new: Vec<usize> =
            self.cx.model().members().keys().filter_map(|id| place_of(*id)).collect();
        for place in new {
            self.cluster.start_spare(place, self.cx);
        }
        for member in 0..self.cluster.len() {
            let slot = &mut self.cluster[member];
            slot.planned_crash = None;
            slot.stalls = None;
            slot.pause_after_read = None;
            slot.power_failures_left = 0;
            slot.full = false;
            slot.disk.set_slowdown(1);
            slot.disk.set_calm();
            slot.paused_until = Moment(0);
            if slot.process.as_deref().is_some_and(Process::is_stopping) {
                self.crash(member, false, Duration::from_millis(20));
            } else if slot.process.is_none() {
                self.cluster.schedule_boot(member, Duration::from_millis(20), self.cx);
            } else {
                self.cluster.wake_soon(member, self.cx);
            }
        }
    }
}

/// Resolves a target to the member that has this role now.
fn resolve(target: Target, cluster: &Cluster) -> usize {
    let leads = |n: &usize| {
        let status = cluster[*n].status()?;
        (status.role == Role::Leader).then_some((status.term, *n))
    };
    let leader = (0..cluster.len()).filter_map(|n| leads(&n)).max().map(|(_, n)| n);
    let running = (0..cluster.len()).find(|n| cluster[*n].process.is_some());
    let there = |member: usize| match cluster.present(member) {
        member if cluster[member].over => running.unwrap_or(member),
        member => member,
    };
    match target {
        Target::Member(member) => there(member),
        Target::Leader(member) => leader.unwrap_or(there(member)),
        Target::Follower(member) if leader == Some(there(member)) => {
            let others = (1..cluster.len()).map(|n| (member + n) % cluster.len());
            let mut others = others.filter(|n| cluster[*n].status().is_some());
            others.next().unwrap_or(there(member))
        }
        Target::Follower(member) => there(member),
    }
}

/// The links between a member and all others.
pub(crate) fn links_around(member: usize, cluster: &Cluster) -> Vec<(usize, usize)> {
    Shape::Isolate(Direction::Both).links(member, cluster.len(), &[])
}

/// The lowest rate of any clock, including clocks that a fault changes.
pub fn slowest_clock(swarm: &SeedConfig, faults: &[Fault]) -> u64 {
    let of_faults = faults.iter().filter_map(|fault| match fault.kind {
        FaultKind::Drift { rate, .. } | FaultKind::StaleLeader { rate, .. } => Some(rate),
        _ => None,
    });
    swarm.rates.iter().copied().chain(of_faults).fold(RATE_TRUE, u64::min)
}
