//! The fault in which a member's disk becomes an older copy of itself.
//!
//! This happens when somebody restores a volume snapshot. The member then lacks entries that it has
//! acknowledged, and votes that it has given.
//!
//! `core/src/raft/older_copy.rs` says in which cases no acknowledged write may be lost. So a member
//! may restart with its copy in these cases:
//!  1. The other members have committed an entry since the member stopped, in its term or in a
//!     later one. Then a majority without this member has everything, and is in a term in which the
//!     member has promised nothing.
//!  2. The leader of the member's term still leads, and is the first to contact the member. It
//!     tells the member which entries it lacks. Until then the member can reach no other member.
//!     After another restart, one of the two cases must be true again.
//!
//! Otherwise the member waits. If the faults end before it has returned, it gets its newest disk
//! back, and the fault has no effect. The checker of R3 (terms and votes) forgets the member's
//! earlier votes and terms. All other laws still apply.
//!
//! Leaves out cases for which nothing is promised: older copies on a majority of the members, and
//! copies from before a membership change.
//!
//! Worked example: m2 has acknowledged the entry 90 of term 4, which only m0 has too. m2 returns
//! with a log up to entry 40 of term 3, and connects to the leader m0, which tells it of entry 90.
//! Then m0 loses its power. m1 asks m2 for its vote, and m2 refuses. m0 leads again when it has
//! returned.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_core::id::{MemberId, Position, Term};

use super::schedule::FaultKind;
use super::{FaultHandler, Faults, links_around, rules};
use crate::cluster::shown_entries::ShownEntries;
use crate::cluster::slot::Slot;
use crate::config::{RngPurpose, member_id};
use crate::context::event::{Event, Phase};
use crate::hardware::disk::SimDisk;
use crate::laws::Seen;

/// The interval between two checks whether a member may return, or may connect to all members.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// An older copy of a member's disk, and the votes and acknowledgements that the copy lacks.
pub(super) struct OlderCopy {
    member: usize,
    /// The copy. Once the member uses the copy, this field holds the replaced disk.
    disk: Arc<SimDisk>,
    /// The members when the copy was made, and whether each was a learner.
    voters: Vec<(MemberId, bool)>,
    /// The member's term and the end of its log just before its disk was replaced by the copy.
    promised: Option<(Term, Position)>,
    /// Whether the member has started with the copy.
    has_run: bool,
    cuts: Vec<(usize, usize)>,
    /// Whether the leader crashes as soon as the member knows which entries it lacks.
    early: bool,
}

impl Faults {
    /// The member that uses an older copy of its disk, and has not caught up yet.
    pub(crate) fn member_on_older_copy(&self) -> Option<usize> {
        self.older_copy.as_ref().filter(|copy| copy.promised.is_some()).map(|copy| copy.member)
    }
}

impl FaultHandler<'_> {
    /// Copies a member's disk while it restarts after a power failure.
    pub(super) fn copy_disk(&mut self, member: usize) {
        if self.cx.phase() != Phase::Chaos || !self.may_copy(member) || self.faults.has_damage() {
            return;
        }
        self.crash(member, true, Duration::from_millis(50));
        let disks = RngPurpose::Disks.rng(self.cx.config.seed).fork(2_000 + member as u64);
        let voters = self.who_votes();
        let slot = &mut self.cluster[member];
        let disk = Arc::new(slot.disk.copied(disks));
        let (promised, has_run, cuts, early) = (None, false, Vec::new(), false);
        self.faults.older_copy =
            Some(OlderCopy { member, disk, voters, promised, has_run, cuts, early });
        self.cx.say(|| format!("m{member}'s disk is copied"));
    }

    /// Cuts the power of a member whose disk has faked a flush. Its disk is then an older copy of the
    /// disk that it should have.
    pub(super) fn lose_flush(&mut self, member: usize, place: usize) {
        let slot = &self.cluster[member];
        let Some(status) = slot.process.as_ref().map(|process| process.driver.output.status) else {
            return;
        };
        self.cx.say(|| format!("m{member} loses a write whose flush has succeeded"));
        let disk = Arc::new(slot.disk.copied(slot.rng.fork(place as u64)));
        let (voters, promised) = (self.who_votes(), Some((status.term, status.last)));
        let (has_run, cuts, early) = (false, Vec::new(), false);
        self.faults.older_copy =
            Some(OlderCopy { member, disk, voters, promised, has_run, cuts, early });
        self.cluster[member].power_failures_left = 0;
        self.cluster[member].disk.admit_faked_flush();
        // Turns off the D2 check (a lost log is noticed) for this crash. That check would add a
        // second fault, and no member can notice a faked flush.
        self.cluster[member].shown = ShownEntries::default();
        self.crash(member, true, Duration::from_millis(50));
        self.cx.after(LOOK_EVERY, Event::FaultStep { fault: place, on: true });
    }

    /// Whether a member's disk may be copied. The member must be one of at least three voters, and
    /// must know the present membership. No other member may have lost data.
    pub(super) fn may_copy(&self, member: usize) -> bool {
        let slot = &self.cluster[member];
        let all = self.cx.model().members();
        let can_spare = rules::can_spare_a_voter(self.cx.model());
        let is_voter = all.get(&member_id(member)).is_some_and(|member| !member.is_learner);
        let other = self.faults.older_copy.is_some();
        let lost =
            self.cluster.iter().any(|slot| slot.wiped && all.contains_key(&member_id(slot.number)));
        let known = rules::votes(slot.admission.membership().members.values());
        let is_running = slot.process.is_some() && !slot.wiped && !slot.forced;
        let alone = !other && !lost && !self.cluster.other_has_lost_log_file(member);
        is_voter && can_spare && alone && is_running && known == self.who_votes()
    }

    fn who_votes(&self) -> Vec<(MemberId, bool)> {
        rules::votes(self.cx.model().members().values())
    }

    fn copied_member(&self) -> Option<usize> {
        self.faults.older_copy.as_ref().map(|copy| copy.member)
    }

    /// Schedules the replacement of the disk by the copy. With `early`, first cuts off another follower.
    pub(super) fn end_of_copy(&mut self, place: usize, early: bool) {
        let Some(member) = self.copied_member() else { return };
        if early && let Some(absent) = self.another_follower(member) {
            let cuts = links_around(absent, self.cluster);
            self.cluster.cut(&cuts);
            let copy = self.faults.older_copy.as_mut().expect("it was just found");
            (copy.cuts, copy.early) = (cuts, true);
        }
        let delay = Duration::from_millis(if early { self.cx.chance.between(200, 900) } else { 0 });
        self.cx.after(delay, Event::FaultStep { fault: place, on: false });
    }

    fn another_follower(&self, member: usize) -> Option<usize> {
        let leader = self.leader_of(None)?;
        let voters = self.who_votes();
        let votes = |n: &usize| voters.contains(&(member_id(*n), false));
        (0..self.cluster.len()).find(|n| *n != member && *n != leader && votes(n))
    }

    /// The leader of the latest term that has one. With `term`, only if it is the leader of that
    /// term.
    fn leader_of(&self, term: Option<Term>) -> Option<usize> {
        let leads = |n: usize| {
            let slot = &self.cluster[n];
            let status = slot.process.as_ref()?.driver.output.status;
            let awake = slot.paused_until <= self.cx.now();
            (status.role == Role::Leader && awake).then_some((status.term, n))
        };
        let (latest, leader) = (0..self.cluster.len()).filter_map(leads).max()?;
        (term.is_none_or(|term| term == latest)).then_some(leader)
    }

    /// Replaces the disk by the copy, or checks whether a member with a copy has caught up.
    pub(super) fn advance_copy(&mut self, place: usize) {
        let Some(member) = self.copied_member() else { return };
        let slot = &self.cluster[member];
        let copy = self.faults.older_copy.as_ref().expect("it was just found");
        let Some((term, last)) = copy.promised else {
            return self.replace_disk(member, place);
        };
        let has_all = slot.process.as_ref().is_some_and(|process| {
            let durable = process.driver.node().durable_last();
            copy.has_run && durable >= last && durable.term >= term
        });
        if slot.over || has_all || (copy.has_run && self.has_committed_past(term, last)) {
            return self.forget_copy();
        }
        if self.cx.phase() > Phase::Chaos || self.leader_of(Some(term)).is_none() {
            // The leader that knew the missing entries is gone, or the faults are over. So the
            // follower that was cut off is reconnected.
            let copy = self.faults.older_copy.as_mut().expect("it was just found");
            let own = |link: &(usize, usize)| link.0 == member || link.1 == member;
            let (kept, others) = std::mem::take(&mut copy.cuts).into_iter().partition(own);
            copy.cuts = kept;
            self.cluster.undo_cuts(&others);
        }
        let on = matches!(self.faults.schedule[place].kind, FaultKind::BadDisk { .. });
        self.cx.after(LOOK_EVERY, Event::FaultStep { fault: place, on });
    }

    fn replace_disk(&mut self, member: usize, place: usize) {
        let slot = &self.cluster[member];
        let lost = |slot: &Slot| slot.wiped || slot.forced;
        let fit = !slot.over && !self.cluster.iter().any(lost) && self.cx.phase() == Phase::Chaos;
        let Some(process) = slot.process.as_ref().filter(|_| fit) else {
            return self.forget_copy();
        };
        let status = process.driver.output.status;
        self.cx.say(|| format!("m{member} gets an older copy of its disk"));
        self.cluster[member].power_failures_left = 0;
        self.crash(member, true, Duration::from_millis(50));
        let slot = &mut self.cluster[member];
        let copy = self.faults.older_copy.as_mut().expect("it has one");
        copy.promised = Some((status.term, status.last));
        copy.disk.replace(&slot.disk);
        std::mem::swap(&mut slot.disk, &mut copy.disk);
        self.cx.after(LOOK_EVERY, Event::FaultStep { fault: place, on: false });
    }

    /// Whether a member may start now. It may have to wait if its disk is an older copy.
    pub(crate) fn may_return(&mut self, member: usize) -> bool {
        let Some(copy) = self.faults.older_copy.as_ref().filter(|copy| copy.member == member)
        else {
            return true;
        };
        let Some((term, last)) = copy.promised else { return true };
        let is_late = self.cx.phase() != Phase::Chaos || copy.voters != self.who_votes();
        if !copy.has_run && is_late {
            let slot = &mut self.cluster[member];
            let copy = self.faults.older_copy.as_mut().expect("it was just looked at");
            copy.disk.replace(&slot.disk);
            std::mem::swap(&mut slot.disk, &mut copy.disk);
            self.forget_copy();
            return true;
        }
        if !self.has_committed_past(term, last) {
            let Some(leader) = self.leader_of(Some(term)) else { return false };
            let mut cuts = links_around(member, self.cluster);
            cuts.retain(|link| *link != (member, leader) && *link != (leader, member));
            self.cluster.cut(&cuts);
            let copy = self.faults.older_copy.as_mut().expect("it was just looked at");
            copy.cuts.extend(cuts);
        }
        let copy = self.faults.older_copy.as_mut().expect("it was just looked at");
        if !std::mem::replace(&mut copy.has_run, true) {
            self.cx.counts.older_copies += 1;
            self.cx.see(&Seen::Restored { member });
        }
        true
    }

    /// Whether the others have committed an entry beyond all that the member may have acknowledged.
    fn has_committed_past(&self, term: Term, last: Position) -> bool {
        self.cx.log().last().is_some_and(|entry| entry.at > rules::promised(term, last))
    }

    /// Lets a member connect to all others, once the leader has told it which entries it lacks.
    pub(crate) fn reminded(&mut self, member: usize) {
        let Some(copy) = self.faults.older_copy.as_mut().filter(|copy| copy.member == member)
        else {
            return;
        };
        let (cuts, early) = (std::mem::take(&mut copy.cuts), std::mem::take(&mut copy.early));
        self.cluster.undo_cuts(&cuts);
        self.cx.counts.reminded += 1;
        if let Some(leader) =
            self.leader_of(None).filter(|_| early && self.cx.phase() == Phase::Chaos)
        {
            let process = self.cluster[leader].process_number;
            let lasts = Duration::from_millis(self.cx.chance.between(1_500, 6_000));
            self.cx.at(self.cx.now(), Event::Crash { member: leader, process, power: true, lasts });
        }
    }

    /// Ends the fault, so that the member gets no special treatment any more.
    fn forget_copy(&mut self) {
        if let Some(copy) = self.faults.older_copy.take() {
            self.cluster.undo_cuts(&copy.cuts);
        }
    }
}
