//! Carries out the schedule of faults: begins and ends each fault, and heals everything at the end.

pub(crate) mod data_loss;
pub(crate) mod foreign_cluster;
pub(crate) mod lost_log;
pub(crate) mod older_copy;
pub mod schedule;
pub mod shrink;

use std::time::Duration;

use holdfast_core::api::status::Role;

use crate::cluster::member::{PlannedCrash, Process};
use crate::hardware::clock::Moment;
use crate::hardware::network::Quality;
use crate::laws::Seen;
use crate::traffic::operator::Goal;
use crate::world::report::{Race, Trouble};
use crate::world::{Event, Phase, World, place_of};
use schedule::{Direction, Fault, FaultKind, MemberOrder, Target, Then, When};

/// An active fault, with the state to restore when it ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Active {
    /// The member that it hits.
    member: usize,
    /// The links that it cuts, as sender and receiver.
    cuts: Vec<(usize, usize)>,
    /// Whether the member's disk is slow or full.
    disk: bool,
    /// Whether the rate of the member's clock was changed.
    clock: bool,
    /// The event during the snapshot that follows.
    then: Option<Then>,
}

/// The time for which clients continue after the last fault.
const HEAL: Duration = Duration::from_secs(8);

impl World {
    /// The member that a target means now.
    fn resolve(&self, target: Target) -> usize {
        let leads = |n: &usize| {
            let process = self.members[*n].process.as_ref()?;
            let status = process.driver.output.status;
            (status.role == Role::Leader).then_some((status.term, *n))
        };
        let leader = (0..self.members.len()).filter_map(|n| leads(&n)).max().map(|(_, n)| n);
        let running = (0..self.members.len()).find(|n| self.members[*n].process.is_some());
        let there = |member: usize| match self.members[member].over {
            true => running.unwrap_or(member),
            false => member,
        };
        match target {
            Target::Member(member) => there(member),
            Target::Leader(member) => leader.unwrap_or(there(member)),
            Target::Follower(member) if leader == Some(there(member)) => {
                let others = (1..self.members.len()).map(|n| (member + n) % self.members.len());
                let mut others = others.filter(|n| self.members[*n].process.is_some());
                others.next().unwrap_or(there(member))
            }
            Target::Follower(member) => there(member),
        }
    }

    /// The faults that are present now.
    fn trouble(&self) -> Trouble {
        let mut started = self.members.iter().filter(|slot| slot.started && !slot.over);
        Trouble {
            // A member that has its turn now has no `process` in its slot, so only `is_down` tells
            // whether it runs.
            crash: started.any(|slot| slot.is_down),
            partition: self.active.values().any(|active| !active.cuts.is_empty()),
            pause: self.members.iter().any(|slot| slot.paused_until > self.now),
        }
    }

    /// Counts an operation that may happen during a fault.
    pub(crate) fn count_race(&mut self, race: Race) {
        let trouble = self.trouble();
        self.counts.races.note(race, trouble);
    }

    pub(crate) fn begin_fault(&mut self, place: usize) {
        if self.phase != Phase::Chaos {
            return;
        }
        let fault = self.faults[place];
        self.say(|| format!("fault {fault}"));
        self.counts.faults += 1;
        let active = match fault.kind {
            FaultKind::Crash { .. } | FaultKind::PowerCut => {
                self.begin_crash(fault);
                return;
            }
            FaultKind::Pause { target, asking } => {
                let member = self.resolve(target);
                match asking {
                    true => self.members[member].pause_after_read = Some(fault.lasts),
                    false => self.pause(member, self.now.after(fault.lasts)),
                }
                return;
            }
            FaultKind::Stranger { target, copy } => {
                return self.connect_foreign_member(self.resolve(target), copy);
            }
            FaultKind::Reset { a, b } => return self.disconnect(a, b),
            FaultKind::Sever { target } => return self.break_connections(self.resolve(target)),
            FaultKind::Leave { target } => {
                return self.begin_shutdown(self.resolve(target), fault.lasts);
            }
            FaultKind::Members(order) => return self.give_order(order),
            FaultKind::Wipe { target } => return self.wipe(self.resolve(target), fault.lasts),
            FaultKind::ForceNew { target } => {
                return self.force_new(self.resolve(target), fault.lasts);
            }
            FaultKind::Flap { .. } => {
                self.after(Duration::ZERO, Event::FaultStep { fault: place, on: true });
                return;
            }
            _ => self.begin_lasting(fault),
        };
        for (from, to) in &active.cuts {
            self.network.link(*from, *to).cut();
        }
        self.active.insert(place, active);
        self.after(fault.lasts, Event::EndFault(place));
        if matches!(fault.kind, FaultKind::Storm | FaultKind::OlderCopy { .. }) {
            self.after(
                self.swarm.limits.election_timeout,
                Event::FaultStep { fault: place, on: true },
            );
        }
    }

    fn begin_crash(&mut self, fault: Fault) {
        let FaultKind::Crash { target, power, when, again } = fault.kind else {
            for member in 0..self.members.len() {
                self.crash(member, true, fault.lasts);
            }
            return;
        };
        let member = self.resolve(target);
        self.members[member].power_failures_left = again;
        match when {
            When::Now => self.crash(member, power, fault.lasts),
            When::Writing | When::Receiving => {
                let receiving = when == When::Receiving;
                self.members[member].planned_crash =
                    Some(PlannedCrash { power, lasts: fault.lasts, receiving });
            }
        }
    }

    /// Gives the operator a new goal.
    fn give_order(&mut self, order: MemberOrder) {
        let goal = match order {
            MemberOrder::Replace(target) => Goal::Replace(self.resolve(target)),
            MemberOrder::Remove(target) => Goal::Remove(self.resolve(target)),
            MemberOrder::Move(target) => Goal::Move(self.resolve(target)),
            MemberOrder::Grow => Goal::Grow,
            MemberOrder::Return => Goal::Return,
        };
        self.operator.goals.push_back(goal);
    }

    fn begin_lasting(&mut self, fault: Fault) -> Active {
        match fault.kind {
            FaultKind::Isolate { target, direction } => {
                let member = self.resolve(target);
                Active { member, cuts: self.links_around(member, direction), ..Active::default() }
            }
            FaultKind::Split { side } => {
                let inside = |n: usize| side & (1 << n) != 0;
                let all = 0..self.members.len();
                let pairs = all.clone().flat_map(|a| all.clone().map(move |b| (a, b)));
                let cuts = pairs.filter(|(a, b)| inside(*a) != inside(*b)).collect();
                Active { cuts, ..Active::default() }
            }
            FaultKind::SlowDisk { target, factor } => {
                let member = self.resolve(target);
                self.members[member].disk.set_slowdown(factor);
                Active { member, disk: true, ..Active::default() }
            }
            FaultKind::FullDisk { target } => {
                let member = self.resolve(target);
                let slot = &mut self.members[member];
                slot.disk.set_capacity(slot.disk.used());
                slot.full = true;
                self.see(&Seen::Full { member });
                Active { member, disk: true, ..Active::default() }
            }
            FaultKind::Drift { target, rate } => {
                let member = self.resolve(target);
                self.set_rate(member, rate);
                Active { member, clock: true, ..Active::default() }
            }
            FaultKind::StaleLeader { rate, pause, repeats } => {
                let member = self.resolve(Target::Leader(0));
                self.set_rate(member, rate);
                self.pause(member, self.now.after(pause));
                if repeats {
                    self.repeat_reads(member, fault.lasts);
                }
                // Half of the clients send their next requests to this member.
                for client in self.clients.iter_mut().step_by(2) {
                    client.member = member;
                }
                let cuts = self.links_around(member, Direction::Both);
                Active { member, cuts, clock: true, ..Active::default() }
            }
            FaultKind::Storm => {
                let member = self.resolve(Target::Leader(0));
                let cuts = self.links_around(member, Direction::Both);
                Active { member, cuts, ..Active::default() }
            }
            FaultKind::OlderCopy { target, .. } => {
                let member = self.resolve(target);
                let cuts = self.links_around(member, Direction::Both);
                Active { member, cuts, ..Active::default() }
            }
            FaultKind::LeftBehind { target, both, then } => {
                let member = self.resolve(target);
                let mut cuts = self.links_around(member, Direction::Both);
                if both {
                    let other = self.resolve(Target::Follower((member + 1) % self.members.len()));
                    cuts.extend(self.links_around(other, Direction::Both));
                    cuts.sort_unstable();
                    cuts.dedup();
                }
                Active { member, cuts, then: Some(then), ..Active::default() }
            }
            _ => Active::default(),
        }
    }

    /// The links between a member and all others.
    pub(crate) fn links_around(&self, member: usize, direction: Direction) -> Vec<(usize, usize)> {
        let peers = (0..self.members.len()).filter(|peer| *peer != member);
        peers
            .flat_map(|peer| match direction {
                Direction::Both => vec![(member, peer), (peer, member)],
                Direction::In => vec![(peer, member)],
                Direction::Out => vec![(member, peer)],
            })
            .collect()
    }

    fn set_rate(&mut self, member: usize, rate: u64) {
        let now = self.now;
        self.members[member].clock.set_rate(now, rate);
        // The timers were set for the old rate, so the member needs a turn soon.
        self.wake_soon(member);
    }

    pub(crate) fn end_fault(&mut self, place: usize) {
        let Some(active) = self.active.remove(&place) else { return };
        let fault = self.faults[place];
        self.say(|| format!("end of fault {fault}"));
        for (from, to) in &active.cuts {
            self.network.link(*from, *to).mend();
        }
        // A long cut ends connections. A short one only delays messages.
        if fault.lasts > Duration::from_secs(2) {
            for (from, to) in &active.cuts {
                self.disconnect(*from, *to);
            }
        }
        let member = active.member;
        if active.disk {
            let capacity = self.swarm.storage.capacity;
            let slot = &mut self.members[member];
            slot.disk.set_slowdown(1);
            slot.disk.set_capacity(capacity);
            slot.full = false;
        }
        if active.clock {
            let rate = self.members[member].rate;
            self.set_rate(member, rate);
        }
        if self.phase != Phase::Chaos {
            return;
        }
        if let FaultKind::OlderCopy { early, .. } = fault.kind {
            return self.end_of_copy(place, early);
        }
        match active.then {
            Some(Then::Crash) => {
                let lasts = Duration::from_millis(200);
                self.members[member].planned_crash =
                    Some(PlannedCrash { power: true, lasts, receiving: true });
            }
            Some(Then::Stall) => self.members[member].stalls = Some(place),
            Some(Then::Nothing) | None => {}
        }
    }

    /// A member that installs a snapshot is cut off, and its disk becomes slow.
    pub(crate) fn stall(&mut self, member: usize, place: usize) {
        self.say(|| format!("m{member} installs a snapshot, and is cut off"));
        let cuts = self.links_around(member, Direction::Both);
        for (from, to) in &cuts {
            self.network.link(*from, *to).cut();
        }
        self.members[member].disk.set_slowdown(300);
        self.active.insert(place, Active { member, cuts, disk: true, ..Active::default() });
        self.after(self.swarm.limits.election_timeout * 4, Event::EndFault(place));
    }

    /// The next step of a fault with several steps. `Flap` cuts off a member and reconnects it, at
    /// intervals of about an election timeout.
    pub(crate) fn step_fault(&mut self, place: usize, on: bool) {
        let fault = self.faults[place];
        let target = match fault.kind {
            FaultKind::Flap { target } => target,
            FaultKind::OlderCopy { .. } if on => return self.copy(place),
            FaultKind::OlderCopy { .. } => return self.advance_copy(place),
            _ => return self.cut_power_of_voter(place),
        };
        if !on {
            self.end_fault(place);
        }
        let over = self.now >= fault.at.after(fault.lasts) || self.phase != Phase::Chaos;
        if over {
            return self.end_fault(place);
        }
        if on {
            let member = self.resolve(target);
            let cuts = self.links_around(member, Direction::Both);
            for (from, to) in &cuts {
                self.network.link(*from, *to).cut();
            }
            self.active.insert(place, Active { member, cuts, ..Active::default() });
        }
        let timeout = self.swarm.limits.election_timeout.as_millis() as u64;
        let delay = Duration::from_millis(self.chance.between(timeout / 2, timeout * 3 / 2));
        self.after(delay, Event::FaultStep { fault: place, on: !on });
    }

    /// Reconnects a member that was cut off, and copies its disk while it restarts.
    fn copy(&mut self, place: usize) {
        let Some(active) = self.active.get_mut(&place) else { return };
        let (member, cuts) = (active.member, std::mem::take(&mut active.cuts));
        self.mend(&cuts);
        self.copy_disk(member);
    }

    pub(crate) fn cut(&mut self, links: &[(usize, usize)]) {
        for (from, to) in links {
            self.network.link(*from, *to).cut();
        }
    }

    pub(crate) fn mend(&mut self, links: &[(usize, usize)]) {
        for (from, to) in links {
            self.network.link(*from, *to).mend();
        }
    }

    /// One of the members that elect a leader loses its power for a moment.
    fn cut_power_of_voter(&mut self, place: usize) {
        let Some(active) = self.active.get(&place).filter(|_| self.phase == Phase::Chaos) else {
            return;
        };
        let others: Vec<usize> = (0..self.members.len()).filter(|n| *n != active.member).collect();
        let struck = others[self.chance.below(others.len() as u64) as usize];
        let lasts = Duration::from_millis(self.chance.between(1, 40));
        if self.chance.chance(50) {
            // It crashes during its next write, which probably saves a vote.
            let planned_crash = PlannedCrash { power: true, lasts, receiving: false };
            self.members[struck].planned_crash = Some(planned_crash);
        } else {
            self.crash(struck, true, lasts);
        }
        let timeout = self.swarm.limits.election_timeout.as_millis() as u64;
        let delay = Duration::from_millis(self.chance.between(20, timeout / 2));
        self.after(delay, Event::FaultStep { fault: place, on: true });
    }

    /// Ends all faults, and restarts all members that can return.
    pub(crate) fn heal(&mut self) {
        self.say(|| "heal".to_string());
        for place in self.active.keys().copied().collect::<Vec<_>>() {
            self.end_fault(place);
        }
        self.network.set_quality(&Quality::calm());
        for link in &mut self.client_links {
            link.set_quality(Quality::calm());
        }
        self.calm_connections();
        let new: Vec<usize> = self.model.members().keys().filter_map(|id| place_of(*id)).collect();
        for place in new {
            self.start_spare(place);
        }
        for member in 0..self.members.len() {
            let slot = &mut self.members[member];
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
                self.schedule_boot(member, Duration::from_millis(20));
            } else {
                self.wake_soon(member);
            }
        }
        self.liveness.healed(self.now);
        self.after(Duration::from_millis(50), Event::Probe);
        self.after(HEAL, Event::Phase(Phase::Settle));
    }
}
