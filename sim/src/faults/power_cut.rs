//! Power cuts and crashes: of one member, of all members, or of voters during an election.
//!
//! After a power cut, the member's disk has lost unsynced writes at random
//! ([`SimDisk::crash`](crate::hardware::disk::SimDisk::crash)), and its peers notice only its
//! silence. After a crash of the process alone, the disk keeps all completed writes, and the machine
//! closes the connections.
//!
//! Worked example: a fault plans a power cut for the next write of m1. m1 begins a write that takes
//! 300 µs, and loses its power after 120 µs. Three of the eight sectors reach the disk. m1 starts
//! again two seconds later.

use std::time::Duration;

use super::schedule::{Fault, FaultKind, When};
use super::trial_starts::start_copies;
use super::{FaultHandler, Faults, resolve};
use crate::cluster::slot::PlannedCrash;
use crate::cluster::takeover::TakeoverWork;
use crate::context::Context;
use crate::context::event::{Event, Phase};

impl Faults {
    /// The fault [`FaultKind::FinalPowerCut`], if it waits for a write now.
    pub(crate) fn due_power_cut(&self, cx: &Context) -> Option<Fault> {
        self.final_power_cut.filter(|_| cx.phase() == Phase::Heal && cx.counts.crashes_dirty == 0)
    }
}

impl FaultHandler<'_> {
    /// Cuts the power of a member if it is writing and the final power cut is due. Returns whether it
    /// has done so.
    pub(crate) fn maybe_cut_power_at_last(&mut self, member: usize) -> bool {
        let due = self.faults.due_power_cut(self.cx);
        let Some(fault) = due.filter(|_| self.cluster[member].disk.is_writing()) else {
            return false;
        };
        self.cx.say(|| format!("fault {fault}"));
        self.cx.counts.faults += 1;
        self.crash(member, true, fault.lasts);
        true
    }

    pub(super) fn begin_crash(&mut self, fault: Fault) {
        let FaultKind::Crash { target, power, when, again } = fault.kind else {
            for member in 0..self.cluster.len() {
                self.crash(member, true, fault.lasts);
            }
            return;
        };
        let member = resolve(target, self.cluster);
        self.cluster[member].power_failures_left = again;
        match when {
            When::Now => self.crash(member, power, fault.lasts),
            When::Writing | When::Receiving => {
                let receiving = when == When::Receiving;
                self.cluster[member].planned_crash =
                    Some(PlannedCrash { power, lasts: fault.lasts, receiving });
            }
        }
    }

    /// One of the members that elect a leader loses its power for a moment.
    pub(super) fn cut_power_of_voter(&mut self, place: usize) {
        let Some(active) =
            self.faults.active.get(&place).filter(|_| self.cx.phase() == Phase::Chaos)
        else {
            return;
        };
        let others: Vec<usize> = (0..self.cluster.len()).filter(|n| *n != active.member).collect();
        let struck =
            self.cluster.present(others[self.cx.chance.below(others.len() as u64) as usize]);
        let lasts = Duration::from_millis(self.cx.chance.between(1, 40));
        if self.cx.chance.chance(50) {
            // The member crashes during its next write, which probably saves a vote.
            let planned_crash = PlannedCrash { power: true, lasts, receiving: false };
            self.cluster[struck].planned_crash = Some(planned_crash);
        } else {
            self.crash(struck, true, lasts);
        }
        let timeout = self.cx.config.limits.election_timeout.as_millis() as u64;
        let delay = Duration::from_millis(self.cx.chance.between(20, timeout / 2));
        self.cx.after(delay, Event::FaultStep { fault: place, on: true });
    }

    /// A member crashes. `power` says whether its machine loses the power.
    pub(crate) fn crash(&mut self, member: usize, power: bool, lasts: Duration) {
        if self.cluster[member].etcd_status.is_some() {
            self.cluster.leave_for_takeover(|| TakeoverWork::Crash { member, lasts });
        }
        if self.cluster[member].process.is_none() {
            return;
        }
        let receiving = self.cluster[member].chunks > 0;
        self.cluster[member].has_power = !power;
        self.stop(member);
        let slot = &mut self.cluster[member];
        let loss = if power { slot.lose_power(self.cx.now()) } else { slot.disk.kill() };
        self.cx.say(|| format!("m{member} crashes: {loss:?}"));
        self.cx.counts.crashes += 1;
        self.cx.counts.bytes_lost += loss.bytes_lost;
        self.cx.counts.crashes_dirty += u64::from(loss.bytes_lost > 0 || loss.torn > 0);
        self.cx.counts.crashes_in_snapshot += u64::from(receiving);
        start_copies(member, self.cluster, self.cx);
        self.cluster.schedule_boot(member, lasts, self.cx);
    }
}
