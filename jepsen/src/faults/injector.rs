//! Injects faults into a testbed, and heals them.
//!
//! An *episode* injects up to three faults, keeps them for a while, heals them all, and waits until
//! every member serves. So each episode begins with a healthy cluster.
//!
//! Laws:
//! 1. Faults stay within what `docs/TROUBLESHOOTING.md` promises. Only one member at a time has damage, and
//!    the damage is repaired before the episode ends.
//! 2. A member that ends by itself is an error, unless it is being removed and does not panic.
//! 3. Every wait ends, with an error that names the member.

mod copies;
pub(crate) mod files;
mod folders;
mod network;
mod operator;
mod power;
mod upgrade;

use std::time::Duration;

use holdfast_report::Role;
use tokio::time::sleep;

use super::kinds::{Fault, name};
use super::observer::role;
use super::plan::shuffled;
use super::testbed::Testbed;
use super::testbed::disk::Condition;
use crate::dice::Dice;
use crate::harness::Side;
use folders::Mistake;

pub(super) struct Injector<'a> {
    pub testbed: Testbed<'a>,
    dice: Dice,
    episode: Vec<Fault>,
    /// The leader at the beginning of the episode.
    leader: usize,
    /// The member that is replaced in this episode.
    leaving: Option<usize>,
    /// The member that has damage in this episode.
    damaged: Option<usize>,
    /// The simulated operator's mistake with a folder in this episode.
    mistake: Option<Mistake>,
    /// The faults injected in the whole round, for its HTML page.
    pub injected: Vec<holdfast_report::Fault>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(testbed: Testbed<'a>, dice: Dice) -> Injector<'a> {
        let (episode, injected) = (Vec::new(), Vec::new());
        Injector {
            testbed,
            dice,
            episode,
            leader: 0,
            leaving: None,
            damaged: None,
            mistake: None,
            injected,
        }
    }

    /// Injects faults one after the other, and keeps them for a while. Each fault that has happened
    /// is added to `happened`. A restore is left to the caller.
    pub(super) async fn inject(
        &mut self,
        faults: &[Fault],
        happened: &mut Vec<Fault>,
    ) -> Result<(), String> {
        let is_quick = self.testbed.plan.kills.is_some();
        self.episode = faults.to_vec();
        self.leader = self.find_leader().await.unwrap_or(0);
        for fault in faults.iter().filter(|fault| **fault != Fault::Restore) {
            let begin = self.testbed.observer.now();
            happened.push(*fault);
            match self.inject_one(*fault).await? {
                Some(text) => self.note(*fault, begin, text),
                None => drop(happened.pop()),
            }
            if !is_quick {
                self.rest(Duration::from_millis(400)).await?;
            }
        }
        if is_quick {
            let longest = if faults.contains(&Fault::Pause) { 1_800 } else { 300 };
            return self.rest(Duration::from_millis(longest)).await;
        }
        sleep(Duration::from_millis(900)).await;
        self.rest(Duration::from_millis(1_500)).await?;
        // Sometimes restarts the members that are down while the other faults are still active.
        if faults.len() > 1 && !faults.contains(&Fault::FullDisk) && self.dice.once_in(2) {
            self.start_missing()?;
            self.rest(Duration::from_secs(2)).await?;
        }
        Ok(())
    }

    /// Ends all faults, and waits until every member serves.
    pub(super) async fn heal(&mut self) -> Result<(), String> {
        self.check_alive()?;
        self.correct_mistake()?;
        self.testbed.heal()?;
        self.start_missing()?;
        if let Some(at) = self.leaving {
            self.replace(at).await?;
        }
        self.end_notes();
        self.wait_for_service().await?;
        if self.testbed.plan.goes_back {
            self.compare_hashes().await?;
        }
        if self.unmount()? {
            self.start_missing()?;
            self.wait_for_service().await?;
        }
        match self.damaged.take() {
            Some(at) if self.testbed.programs.present.side == Side::Holdfast => {
                self.wait_for_repair(at).await
            }
            _ => Ok(()),
        }
    }

    /// Records a fault that lasts until [`Injector::end_notes`].
    pub(super) fn note(&mut self, fault: Fault, begin: Duration, text: String) {
        let (kind, end) = (name(&fault), Duration::MAX);
        self.injected.push(holdfast_report::Fault { begin, end, kind, text });
    }

    pub(super) fn end_notes(&mut self) {
        let now = self.testbed.observer.now();
        self.injected.iter_mut().for_each(|fault| fault.end = fault.end.min(now));
    }

    /// Returns what has happened, or `None` if the fault has found nothing to act on.
    async fn inject_one(&mut self, fault: Fault) -> Result<Option<String>, String> {
        let order = self.order();
        let (first, minority) = (order[0], &order[..(order.len() - 1) / 2]);
        let some = &order[..=self.dice.below(order.len() as u64) as usize];
        let text = match fault {
            Fault::Kill => self.kill(&[first])?,
            Fault::KillMinority => self.kill(minority)?,
            Fault::KillAll => self.kill(&order)?,
            Fault::PowerCut => self.cut_power(&[first]).await?,
            Fault::PowerCutAll => self.cut_power(&order).await?,
            Fault::Pause => {
                let started = self.testbed.cluster.started();
                let Some(at) = order.iter().find(|at| started.contains(at)) else {
                    return Ok(None);
                };
                self.testbed.set_paused(*at, true);
                format!("{} is stopped", members(&[*at]))
            }
            Fault::PartitionMajority
            | Fault::PartitionMinority
            | Fault::PartitionBridge
            | Fault::PartitionOneWay => self.partition(fault, &order)?,
            Fault::Delay => self.delay(some)?,
            Fault::Loss => self.lose(some)?,
            Fault::ClockJump => self.shift_clocks(some)?,
            Fault::SlowDisk => {
                let delay = Duration::from_millis(20 << self.dice.below(6));
                some.iter()
                    .for_each(|at| self.testbed.members[*at].disk.set(Condition::Slow(delay)));
                format!("each sync of {} takes {delay:?} longer", members(some))
            }
            Fault::FullDisk => {
                self.testbed.members[first].disk.set(Condition::Full);
                format!("the disk of {} is full", members(&[first]))
            }
            Fault::DamagedFile | Fault::LostFile => return self.damage(fault, first),
            Fault::LostDisk => self.lose_disk(first)?,
            Fault::OlderCopy | Fault::RunningCopy | Fault::UnpackedBackup => {
                return self.roll_back(fault, order[order.len() - 1]).await;
            }
            Fault::SwappedFolder | Fault::MovedFolder => {
                return self.move_folder(fault, first).await;
            }
            Fault::LateMount => self.mount_late(first).await?,
            Fault::Membership => self.begin_removal(first).await,
            Fault::Compaction => return Ok(self.compact(&order).await),
            Fault::Upgrade => return self.upgrade(&order).await,
            Fault::Restore => return Ok(None),
        };
        Ok(Some(text))
    }

    /// All members in a random order. The leader comes first in at least half of the cases.
    fn order(&mut self) -> Vec<usize> {
        let mut order = shuffled(&mut self.dice, (0..self.testbed.plan.members).collect());
        if self.dice.once_in(2) {
            order.sort_by_key(|at| *at != self.leader);
        }
        order
    }

    fn kill(&mut self, victims: &[usize]) -> Result<String, String> {
        // Checks first that no member has exited by itself, because the kill would hide that.
        self.check_alive()?;
        self.testbed.kill(victims);
        Ok(format!("SIGKILL for {}", members(victims)))
    }

    fn shift_clocks(&mut self, victims: &[usize]) -> Result<String, String> {
        let mut shifts = Vec::new();
        for at in victims {
            // The jump is between a second and about a year.
            let seconds = (1 << self.dice.below(26)) * if self.dice.once_in(2) { 1 } else { -1 };
            self.testbed.shift_clock(*at, seconds)?;
            shifts.push(format!("{} by {seconds:+} s", members(&[*at])));
        }
        Ok(format!("clocks jump: {}", shifts.join(", ")))
    }

    async fn find_leader(&self) -> Option<usize> {
        let mut leaders = Vec::new();
        for at in self.testbed.cluster.started() {
            let Some(channel) = self.testbed.endpoints.connect(at).await else { continue };
            if let (Role::Leader, term) = role(channel).await {
                leaders.push((term, at));
            }
        }
        leaders.into_iter().max().map(|(_, at)| at)
    }

    fn start_missing(&mut self) -> Result<(), String> {
        let barred = [self.leaving, self.mistake.as_ref().and_then(Mistake::barred)];
        let mut staying = (0..self.testbed.plan.members).filter(|at| !barred.contains(&Some(*at)));
        staying.try_for_each(|at| self.testbed.start(at))
    }

    /// Waits for a random time below `longest`.
    pub(super) async fn rest(&mut self, longest: Duration) -> Result<(), String> {
        sleep(self.dice.within(longest)).await;
        self.check_alive()
    }

    pub(super) fn check_alive(&mut self) -> Result<(), String> {
        for at in 0..self.testbed.plan.members {
            let Some(status) = self.testbed.cluster.exit_status(at) else { continue };
            self.testbed.kill(&[at]);
            let (name, layout) = (members(&[at]), &self.testbed.cluster.layout);
            let panics = layout.panics(at);
            if self.leaving != Some(at) || !panics.is_empty() {
                let log = panics + &layout.last_lines(at, 3);
                let log = String::from_iter(log.lines().map(|line| format!("\n    {line:.400}")));
                return Err(format!("{name} has ended by itself: {status}{log}"));
            }
        }
        Ok(())
    }
}

fn members(members: &[usize]) -> String {
    let mut members = members.to_vec();
    members.sort_unstable();
    Vec::from_iter(members.iter().map(|at| format!("m{}", at + 1))).join(" ")
}
