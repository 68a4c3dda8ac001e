//! Faults that destroy data: a member loses its disk, or a cluster loses all members except one.
//!
//! The laws R12 (lost data) and R13 (forced start), and all other laws, check what follows.
//!
//! Worked example: m1 of the members m0, m1 and m2 loses its disk, and starts with an empty one. m0
//! notices the new birth (random id of the data directory), closes the connection and says why. m1
//! stops. The operator removes m1, and adds m3 in its place.

use std::sync::Arc;
use std::time::Duration;

use super::{FaultHandler, rules};
use crate::cluster::Cluster;
use crate::cluster::slot::Slot;
use crate::config::{RngPurpose, member_id};
use crate::context::Context;
use crate::hardware::disk::SimDisk;
use crate::laws::Seen;
use crate::traffic::operator::Goal;

impl FaultHandler<'_> {
    /// A member loses its disk, if the cluster can survive that. The operator then replaces it.
    pub(super) fn wipe(&mut self, member: usize, lasts: Duration) {
        if self.may_wipe(member) {
            self.lose_disk(member, lasts);
            self.traffic.operator().add_urgent_goal(Goal::Renew(member));
        }
    }

    pub(crate) fn lose_disk(&mut self, member: usize, lasts: Duration) {
        self.cx.say(|| format!("m{member} loses its disk"));
        let disks = RngPurpose::Disks.rng(self.cx.config.seed).fork(1_000 + member as u64);
        let (latency, capacity) = (self.cx.config.latency.clone(), self.cx.config.storage.capacity);
        let slot = &mut self.cluster[member];
        slot.power_failures_left = 0;
        slot.wiped = true;
        self.crash(member, true, lasts);
        let disk = SimDisk::new(disks, latency, capacity);
        self.cluster[member].disk = Arc::new(disk.overwriting(self.cx.config.storage.overwrites));
        self.cx.counts.wiped += 1;
        self.cx.see(&Seen::Wiped { member });
    }

    /// Whether a member may lose its disk. The others must have a majority without it, and must
    /// know its birth (the random id of its data directory).
    fn may_wipe(&self, member: usize) -> bool {
        let id = member_id(member);
        let all = self.cx.model().members();
        let can_spare = rules::can_spare_a_voter(self.cx.model());
        let is_voter = all.get(&id).is_some_and(|member| !member.is_learner);
        let recovers = self.cluster.iter().any(|slot| slot.wiped || slot.forced)
            || self.faults.member_on_older_copy().is_some()
            || self.cluster.other_has_lost_log_file(member)
            || self.faults.has_damage();
        let listed = self.cluster.iter().filter(|slot| all.contains_key(&member_id(slot.number)));
        // The founders must know the birth too, even removed ones: a wiped member asks them for votes.
        let asked = self.cluster.iter().take(self.cx.genesis.len()).filter(|slot| !slot.over);
        let knows = |slot: &Slot| slot.admission.membership().births.contains_key(&id);
        let known = listed.clone().chain(asked).all(knows);
        // A membership change takes effect when it is applied. A member that has not applied the
        // last change would ask the lost member for its vote.
        let votes = |slot: &Slot| rules::votes(slot.admission.membership().members.values());
        let agreed = listed.clone().all(|slot| votes(slot) == rules::votes(all.values()));
        let complete = listed.clone().all(|slot| slot.started && !slot.over);
        let spare = self.cluster.spare(self.cx).is_some();
        let is_running = self.cluster[member].process.is_some();
        // A member that founded its cluster alone would found it again with an empty disk, because
        // its flags name no other member. It would serve clients until another member contacts it
        // (`server/host/src/start/join.rs` waits for that).
        let founded_alone = self.cx.genesis.len() == 1 && self.cx.genesis[0].id == id;
        let idle = self.traffic.is_operator_idle() && spare && is_running && !recovers;
        is_voter && !founded_alone && can_spare && known && agreed && complete && idle
    }

    /// All members except one are lost for ever, and the operator forces the last one to continue
    /// alone.
    pub(super) fn force_new(&mut self, wanted: usize, lasts: Duration) {
        let places = (0..self.cluster.len()).map(|n| (wanted + n) % self.cluster.len());
        let survivor =
            places.into_iter().find(|place| has_everything(*place, self.cluster, self.cx));
        let lonely = self.cx.model().members().len() < 2 || self.faults.has_damage();
        let Some(survivor) = survivor.filter(|_| !lonely && self.traffic.is_operator_idle()) else {
            return;
        };
        // Such a member is not forced: until its next file check, it may write to a deleted segment.
        if self.cluster[survivor].disk.has_unrepaired_log_file() {
            return;
        }
        self.cx.say(|| format!("all but m{survivor} are lost"));
        for member in (0..self.cluster.len()).filter(|member| *member != survivor) {
            if self.cluster[member].started {
                self.cluster[member].over = true;
                self.crash(member, true, Duration::ZERO);
            }
        }
        self.cluster[survivor].forced = true;
        self.cx.see(&Seen::Forced { member: survivor });
        self.crash(survivor, true, lasts);
        self.traffic.operator().replace_goals(&[Goal::Enlarge, Goal::Enlarge]);
    }
}

/// Whether a voter's disk has every entry that any member has applied.
fn has_everything(member: usize, cluster: &Cluster, cx: &Context) -> bool {
    let slot = &cluster[member];
    let listed = cx.model().members().get(&member_id(member));
    let Some(process) = &slot.process else { return false };
    let Some(last) = cx.log().last() else { return false };
    let recent = cx.log().iter().rev().nth(20).map_or(0, |entry| entry.steps_after);
    rules::has_on_disk(&process.driver, last.at)
        && !rules::has_removal(&cx.model().steps()[recent..], member_id(member))
        && !slot.wiped
        && !slot.forced
        && !process.is_stopping()
        && listed.is_some_and(|member| !member.is_learner)
}
