//! Faults that leave two histories with one cluster id. Their runs check the laws R20 to R22.
//!
//! The model and the other laws know one log. So each of these faults gets a short run of its own
//! after the main run of a seed, with the seed's sizes, periods and disks. An operator writes a few
//! keys, and the laws say which members must stop and which keys the others must have.
//!
//! | law | fault |
//! |---|---|
//! | R20 | A cluster grows from one voter, and that voter gets back a copy of its disk. |
//! | R21 | A majority is restored or founded anew, and the other members return with their old data. |
//! | R22 | A member is forced to go on alone, while the old cluster goes on, too. |
//!
//! Leaves out members of earlier releases.
//!
//! Worked example: m0 and m1 restore the state with the key `good`, and write `after`. m2 returns
//! with the key `broken`. m2 must stop. m0 and m1 must never stop, and never have `broken`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::fencing::advice::{Case, Finding};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::node;
use holdfast_core::store::{Fault, FaultKind, View};

use super::RunOptions;
use super::report::Report;
use super::scenario::{PATIENCE, REPEAT, STEP, Scenario, Verdict, backup_of, bare, restore_onto};
use crate::config::member_id;
use crate::hardware::disk::SimDisk;

/// The longest time that an old copy may serve after its links work again. It includes a start and
/// an election.
const CONTACT: Duration = Duration::from_secs(6);

/// The time for which the members of both histories run side by side. It is longer than any wait
/// of a member before it stops.
const SIDE_BY_SIDE: Duration = Duration::from_secs(10);

/// Longer than any run: the member stays down until the operator starts it.
const DOWN: Duration = Duration::from_secs(100_000);

pub(super) fn old_copy(options: &RunOptions, report: &mut Report) {
    play(("R20", 1, 3), options, report, |it, variant| it.old_copy_returns(variant % 4));
}

pub(super) fn stale_members(options: &RunOptions, report: &mut Report) {
    let members = if (options.seed / 6).is_multiple_of(4) { 5 } else { 3 };
    play(("R21", members, 0), options, report, |it, variant| it.stale_members_return(variant % 3));
}

pub(super) fn forced_member(options: &RunOptions, report: &mut Report) {
    let script = |it: &mut Scenario, variant| it.forced_member_meets_its_past(variant % 3);
    play(("R22", 3, 2), options, report, script);
}

fn play(
    (law, members, spares): (&'static str, usize, usize),
    options: &RunOptions,
    report: &mut Report,
    script: fn(&mut Scenario, u64) -> Verdict,
) {
    let mut config = bare(options.seed, members, spares);
    config.limits.strict_reconfig_check = false;
    let scenario = Scenario::play(law, options, config, |it| script(it, options.seed / 6));
    report.counts.two_histories += 1;
    scenario.finish("the run with two histories", report);
}

impl Scenario {
    /// Restarts m0 from an old copy of its disk, and requires that it stops (R20). `past` selects what m0
    /// did before the copy: founded its cluster, added a learner, was forced, or removed a voter.
    fn old_copy_returns(&mut self, past: u64) -> Verdict {
        self.write(0, "first")?;
        match past {
            1 => self.add_learner(0, 1)?,
            2 => self.force(0)?,
            3 => self.add_voter(0, 3).and_then(|()| self.remove(0, 3))?,
            _ => {}
        }
        self.write(0, "before the copy")?;
        self.crash(0, true, STEP);
        let copy = Arc::new(self.world.cluster[0].disk.copied(self.world.cx.chance.fork(1)));
        self.add_voter(0, 1)?;
        self.add_voter(0, 2)?;
        self.write(1, "grown")?;
        self.must_continue(0..3, "grown")?;
        let links = self.cut_off(0);
        self.crash(0, true, STEP);
        self.world.cluster[0].disk = copy;
        let mut written = "has written nothing".to_owned();
        if self.world.cx.chance.chance(70) {
            self.write(0, "alone")?;
            self.run_for(REPEAT * 2);
            let state = self.driver(0).ok_or("m0 stops alone")?.engine();
            let row = state.row(b"alone").ok_or("m0 loses a key")?;
            written = format!("revisions {} to {}", row.created.0, row.modified.main.0);
        }
        self.world.cluster.undo_cuts(&links);
        let has_halted = |scenario: &Scenario| scenario.world.cluster[0].halt.is_some();
        self.wait(CONTACT, "the old copy m0 to stop", has_halted)?;
        let fault = self.world.cluster[0].halt.clone().expect("it has halted");
        if !node::is_old_copy(&fault) || !fault.cause.contains(&written) {
            return Err(format!("m0 does not say {written:?}, but: {fault}"));
        }
        self.world.cluster.cut(&links);
        self.world.cluster[0].disk.crash();
        if self.wait(REPEAT * 4, "", |scenario| scenario.driver(0).is_some()).is_ok() {
            return Err("the old copy m0 starts again".to_owned());
        }
        self.write(1, "last")?;
        self.must_continue(1..3, "last")?;
        self.lack(1..3, "alone")
    }

    /// Restarts members with old data, and requires that they stop (R21). `how` selects what happened to
    /// the majority before: it was restored, restored twice from one snapshot, or founded anew.
    fn stale_members_return(&mut self, how: u64) -> Verdict {
        let all = self.world.cluster.len();
        let (fresh, stale) = (0..all / 2 + 1, all / 2 + 1..all);
        self.write(0, "good")?;
        let backup = self.backup(0)?;
        if how == 1 {
            (0..all).for_each(|member| self.crash(member, true, DOWN));
            (0..all).for_each(|member| self.replace_data(member, Some(&backup)));
        }
        self.know_births(0..all)?;
        self.write(0, "broken")?;
        self.must_continue(0..all, "broken")?;
        (0..all).for_each(|member| self.crash(member, true, DOWN));
        fresh.clone().for_each(|member| self.replace_data(member, (how != 2).then_some(&backup)));
        // A member that starts empty cannot rule out that it has lost data, until a majority knows
        // its birth (the random id of its data directory).
        if how == 2 || self.world.cx.chance.chance(50) {
            self.know_births(fresh.clone())?;
        }
        // An empty cluster would have to yield to a member with keys (O5), so the new cluster gets a key.
        if how == 2 {
            self.write(0, "founded")?;
        }
        stale.clone().for_each(|member| {
            self.world.cluster.schedule_boot(member, Duration::ZERO, &mut self.world.cx)
        });
        self.write(0, "after")?;
        self.run_for(SIDE_BY_SIDE);
        self.must_continue(fresh.clone(), "after")?;
        self.lack(fresh, "broken")?;
        for member in stale.clone() {
            let halt = &self.world.cluster[member].halt;
            // If the majority was founded anew, a stale member must not be advised to restore.
            let is_right = |fault: &Fault| {
                let restore = FaultKind::Finding(Finding::OtherHistory, Case::OthersWereRestored);
                fault.finding() == Some(Finding::OtherHistory)
                    && fault.place == member_id(member).to_string()
                    && (how != 2 || fault.kind != restore)
            };
            if !halt.as_ref().is_some_and(is_right) {
                return Err(format!("the stale m{member} must stop, and ends with {halt:?}"));
            }
        }
        // The operator follows the advice.
        stale.clone().for_each(|member| self.crash(member, true, DOWN));
        stale.for_each(|member| self.replace_data(member, (how != 2).then_some(&backup)));
        self.must_continue(0..all, "after")
    }

    /// Forces m0 to go on alone, and later lets it meet the old cluster (R22). Meanwhile the old
    /// cluster adds m3. Depending on `how`, it then removes nobody, m0, or m1 and m2.
    fn forced_member_meets_its_past(&mut self, how: u64) -> Verdict {
        self.know_births(0..3)?;
        self.write(0, "first")?;
        // m4 will join m0.
        let links: Vec<(usize, usize)> =
            (1..4).flat_map(|old| [(0, old), (old, 0), (4, old), (old, 4)]).collect();
        self.world.cluster.cut(&links);
        self.add_voter(1, 3)?;
        self.write(3, "old")?;
        match how {
            1 => self.remove(3, 0)?,
            2 => self.remove(3, 1).and_then(|()| self.remove(3, 2))?,
            _ => {}
        }
        self.force(0)?;
        let is_early = self.world.cx.chance.chance(50);
        if is_early {
            self.world.cluster.undo_cuts(&links);
            self.stay_apart(0, 3)?;
        }
        self.add_voter(0, 4)?;
        self.write(4, "new")?;
        self.crash(0, true, STEP);
        if !is_early {
            self.world.cluster.undo_cuts(&links);
        }
        self.stay_apart(0, 3)?;
        self.write(0, "last")?;
        for member in [0, 4] {
            self.must_continue(member..member + 1, "last")?;
            self.lack(member..member + 1, "old")?;
        }
        // The old cluster's majority must keep running, although m0 alone reports it as removed.
        if how == 2 { Ok(()) } else { self.must_continue(1..4, "old") }
    }

    fn stay_apart(&mut self, forced: usize, old: usize) -> Verdict {
        let end = self.world.cx.now().after(SIDE_BY_SIDE / 2);
        while self.world.cx.now() < end {
            self.run_for(STEP);
            if self.world.cluster.is_connected(forced, old) {
                return Err(format!("the forced m{forced} listens to m{old} of the old cluster"));
            }
        }
        Ok(())
    }

    fn lack(&self, mut members: Range<usize>, key: &str) -> Verdict {
        let found = members.find(|member| self.has(*member, key));
        found.map_or(Ok(()), |member| Err(format!("m{member} has {key:?} of the other history")))
    }

    /// Asks the member `at` to add a learner, and starts the learner.
    pub(super) fn add_learner(&mut self, at: usize, new: usize) -> Verdict {
        let (id, peer_urls) = (member_id(new), vec![format!("http://m{new}:2380")]);
        let add = MemberChange::Add { id, peer_urls, is_learner: true, learners_max: 4 };
        self.repeat_until(at, &Op::Member(add), |scenario| scenario.votes(at, new).is_some())?;
        self.world.cluster.start_spare(new, &mut self.world.cx);
        self.wait(PATIENCE, "a learner", |scenario| scenario.votes(new, new).is_some())
    }

    fn add_voter(&mut self, at: usize, new: usize) -> Verdict {
        self.add_learner(at, new)?;
        let promote = Op::Member(MemberChange::Promote { id: member_id(new) });
        self.repeat_until(at, &promote, |scenario| scenario.votes(new, new) == Some(true))
    }

    pub(super) fn remove(&mut self, at: usize, old: usize) -> Verdict {
        let remove = Op::Member(MemberChange::Remove { id: member_id(old) });
        self.repeat_until(at, &remove, |scenario| scenario.votes(at, old).is_none())
    }

    /// Whether `member` is a voter in the member list of `at`. `None` if it is not listed there.
    fn votes(&self, at: usize, member: usize) -> Option<bool> {
        let listed = self.world.cluster[at].admission.membership().members.get(&member_id(member));
        listed.map(|listed| !listed.is_learner)
    }

    pub(super) fn force(&mut self, member: usize) -> Verdict {
        self.world.cluster[member].forced = true;
        self.crash(member, true, STEP);
        self.write(member, "forced")?;
        self.world.cluster[member].forced = false;
        Ok(())
    }

    fn backup(&self, member: usize) -> Result<MemoryStore, String> {
        let driver = self.driver(member).ok_or("the member is down")?;
        Ok(backup_of(&driver.engine().snapshot(), &self.world.cx.genesis))
    }

    /// Gives a member that is down a new disk, restores a backup onto it, and starts the member
    /// soon.
    fn replace_data(&mut self, member: usize, backup: Option<&MemoryStore>) {
        let (rng, latency) =
            (self.world.cx.chance.fork(member as u64), self.world.cx.config.latency.clone());
        let slot = &mut self.world.cluster[member];
        slot.disk = Arc::new(SimDisk::new(rng, latency, self.world.cx.config.storage.capacity));
        (slot.halt, slot.failures) = (None, 0);
        if let Some(backup) = backup {
            restore_onto(slot, backup, &self.world.cx.config, &self.world.cx.genesis);
        }
        let delay = Duration::from_millis(self.world.cx.chance.below(6_000));
        self.world.cluster.schedule_boot(member, delay, &mut self.world.cx);
    }
}
