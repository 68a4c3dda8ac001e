//! Faults that destroy data: a member loses its disk, or a cluster loses all members except one.
//!
//! R12, R13 and all other laws check what follows.
//!
//! Worked example: m1 of the members m0, m1 and m2 loses its disk, and starts with an empty one. m0
//! notices the other birth, closes the connection and says why. m1 stops. The operator removes m1,
//! and adds m3 in its place.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Member;
use holdfast_core::id::MemberId;

use crate::cluster::member::Slot;
use crate::config::RngPurpose;
use crate::hardware::disk::SimDisk;
use crate::laws::Seen;
use crate::traffic::operator::Goal;
use crate::world::{World, member_id, place_of};

impl World {
    /// A member loses its disk, and restarts with an empty one.
    pub(crate) fn wipe(&mut self, member: usize, lasts: Duration) {
        if !self.may_wipe(member) {
            return;
        }
        self.say(|| format!("m{member} loses its disk"));
        let disks = RngPurpose::Disks.rng(self.swarm.seed).fork(1_000 + member as u64);
        let (latency, capacity) = (self.swarm.latency.clone(), self.swarm.storage.capacity);
        let slot = &mut self.members[member];
        slot.power_failures_left = 0;
        slot.wiped = true;
        self.crash(member, true, lasts);
        let disk = SimDisk::new(disks, latency, capacity);
        self.members[member].disk = Arc::new(disk.overwriting(self.swarm.storage.overwrites));
        self.counts.wiped += 1;
        self.see(&Seen::Wiped { member });
        self.operator.goals.push_front(Goal::Renew(member));
    }

    /// Whether a member may lose its disk: the others must have a majority without it, and must
    /// know its birth.
    fn may_wipe(&self, member: usize) -> bool {
        let id = member_id(member);
        let all = self.model.members();
        let voters = all.values().filter(|member| !member.is_learner);
        let is_voter = all.get(&id).is_some_and(|member| !member.is_learner);
        let recovers =
            self.members.iter().any(|slot| slot.wiped || slot.forced || slot.is_restored());
        let listed = self.members.iter().filter(|slot| all.contains_key(&member_id(slot.number)));
        // With an empty disk it asks the first members for votes, also a removed one that still runs.
        let asked = self.members[..self.genesis.len()].iter().filter(|slot| !slot.over);
        let knows = |slot: &Slot| slot.admission.membership().births.contains_key(&id);
        let known = listed.clone().chain(asked).all(knows);
        // A membership change takes effect when it is applied. A member that has not applied the
        // last change would ask the lost member for its vote.
        let votes = |members: &BTreeMap<MemberId, Member>| -> Vec<(MemberId, bool)> {
            members.values().map(|member| (member.id, member.is_learner)).collect()
        };
        let agreed =
            listed.clone().all(|slot| votes(&slot.admission.membership().members) == votes(all));
        let complete = listed.clone().all(|slot| slot.started && !slot.over);
        let spare = self.spare().is_some();
        let is_running = self.members[member].process.is_some();
        // A member that founded its cluster alone would found it again with an empty disk, because
        // its flags name no other member. It would serve clients until another member contacts it
        // (`server/host/src/start/join.rs` waits for that).
        let founded_alone = self.genesis.len() == 1 && self.genesis[0].id == id;
        let idle = self.operator.is_idle() && spare && is_running && !recovers;
        is_voter && !founded_alone && voters.count() >= 3 && known && agreed && complete && idle
    }

    /// A member stops because it has learnt that it has lost its data.
    pub(crate) fn stop_without_data(&mut self, member: usize) -> bool {
        if !self.members[member].wiped {
            self.broke("R12", format!("member {member} says that it has lost its data"));
        }
        self.members[member].over = true;
        self.counts.wiped_stopped += 1;
        true
    }

    /// All members except one are lost for ever, and the operator forces the last one to continue
    /// alone.
    pub(crate) fn force_new(&mut self, wanted: usize, lasts: Duration) {
        let places = (0..self.members.len()).map(|n| (wanted + n) % self.members.len());
        let survivor = places.into_iter().find(|place| self.has_everything(*place));
        let lonely = self.model.members().len() < 2;
        let Some(survivor) = survivor.filter(|_| !lonely && self.operator.is_idle()) else {
            return;
        };
        self.say(|| format!("all but m{survivor} are lost"));
        for member in (0..self.members.len()).filter(|member| *member != survivor) {
            if self.members[member].started {
                self.members[member].over = true;
                self.crash(member, true, Duration::ZERO);
            }
        }
        self.members[survivor].forced = true;
        self.see(&Seen::Forced { member: survivor });
        self.crash(survivor, true, lasts);
        self.operator.goals = [Goal::Enlarge, Goal::Enlarge].into();
    }

    /// Whether one of the last log entries contains a refused removal of this member. If the member
    /// does not know that the entry is committed, a forced start empties it, and R2 would report a
    /// changed entry.
    fn is_being_removed(&self, member: usize) -> bool {
        let recent = self.log.iter().rev().nth(20).map_or(0, |entry| entry.steps_after);
        let id = member_id(member);
        let removes =
            |op: &Op| matches!(op, Op::Member(MemberChange::Remove { id: it }) if *it == id);
        self.model.steps()[recent..].iter().any(|step| removes(&step.op))
    }

    /// Whether a voter has all entries on its disk that any member has applied.
    fn has_everything(&self, member: usize) -> bool {
        let slot = &self.members[member];
        let listed = self.model.members().get(&member_id(member));
        let Some(process) = &slot.process else { return false };
        let Some(last) = self.log.last() else { return false };
        let node = process.driver.node();
        let has = node.durable_last().index >= last.at.index
            && node.log_term(last.at.index) == Some(last.at.term);
        has && !self.is_being_removed(member)
            && !slot.wiped
            && !slot.forced
            && !process.is_stopping()
            && listed.is_some_and(|member| !member.is_learner)
    }

    /// The log says that a member has removed all others.
    pub(crate) fn check_forced(&mut self, id: MemberId) {
        let place = place_of(id).filter(|place| *place < self.members.len());
        match place {
            Some(place) if self.members[place].forced => {
                self.members[place].forced = false;
                self.counts.forced += 1;
            }
            _ => self.broke("R13", format!("{id} gives all others up, and nobody has told it to")),
        }
    }
}
