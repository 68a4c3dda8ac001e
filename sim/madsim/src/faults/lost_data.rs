//! Faults that lose whole disks: an older copy comes back, a disk is empty, or all members but one are
//! gone.
//!
//! Worked example: h2 loses its disk, and its process starts with the flags that it always had. Its
//! peers say that its member has run before, so the start is refused until the operator has replaced
//! the member. With `--auto-replace` the cluster does that itself.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Status;
use holdfast_sim::faults::rules;
use holdfast_sim::hardware::disk::SimDisk;
use holdfast_sim::laws::Seen;

use super::Injection;
use crate::host::{crash, lose_disk};
use crate::operator::retire;
use crate::world::TICK;

impl Injection<'_> {
    /// Copies the disk while the machine is off, and replaces the disk with the copy some time later.
    pub(super) async fn bring_back_copy(&mut self) {
        let (world, host) = (self.world, self.host);
        if !self.can_spare_a_voter() {
            return;
        }
        crash(world, host, true, TICK * 5);
        let copy = Arc::new(host.disk().copied(self.rng.fork(0)));
        world.endure(self.fault.lasts).await;
        let is_up = world.in_chaos(|| host.is_serving()).await;
        let Some(status) = host.status().filter(|_| is_up) else { return };
        crash(world, host, true, TICK * 5);
        self.return_without_promises(status, host.swap_disk(copy)).await;
    }

    /// Lets a stopped member return with an older copy of its disk, as soon as that is safe.
    ///
    /// The copy lacks votes and entries that the member had acknowledged when it reported `status`.
    /// So the member stays down until the others have committed a later entry
    /// (`core/src/raft/older_copy.rs`). If the faults end first, it gets its `newest` disk back.
    pub(super) async fn return_without_promises(&self, status: Status, newest: Arc<SimDisk>) {
        let (world, host) = (self.world, self.host);
        let promised = rules::promised(status.term, status.last);
        host.holds.update(|holds| holds + 1);
        if world.in_chaos(|| world.committed() > promised).await {
            world.note(format_args!("h{} returns with an older disk", host.number));
            world.count(|counts| counts.older_copies += 1);
            host.member().into_iter().for_each(|member| world.see(&Seen::Restored { member }));
        } else {
            host.swap_disk(newest);
        }
        host.holds.update(|holds| holds - 1);
        let wanted = world.committed();
        let has_caught_up = async || {
            let durable = host.visit(|driver| driver.node().durable_last()).await;
            let lags = || format!("h{} has not caught up with {wanted}", host.number);
            (durable >= Some(wanted)).then_some(()).ok_or_else(lags)
        };
        world.eventually("V3", has_caught_up).await;
    }

    pub(super) async fn lose_disk(&mut self) {
        let (world, host) = (self.world, self.host);
        // Spare a sole founder. With an empty disk it would found its cluster again unless a peer
        // dials it in time, which a partition can prevent.
        let has_founded_alone = world.config.members == 1 && host.member() == Some(0);
        let Some(id) = host.id().filter(|_| self.can_spare_a_voter() && !has_founded_alone) else {
            return;
        };
        world.count(|counts| counts.wiped += 1);
        lose_disk(world, host, self.fault.lasts);
        if world.settings.auto_replace {
            let is_replaced = async || {
                let members = world.members();
                let votes = |id| members.iter().any(|(_, one)| one.id == id && !one.is_learner);
                let is_back = host.id().is_some_and(|new| new != id && votes(new));
                is_back.then_some(()).ok_or_else(|| format!("h{} is no voter again", host.number))
            };
            return world.eventually("R24", is_replaced).await;
        }
        // The process starts several times before the operator notices.
        world.endure(self.fault.lasts + Duration::from_millis(self.rng.below(4_000))).await;
        self.operator().remove(id).await;
        retire(world, host);
        self.operator().add(host, true).await;
    }

    /// Destroys all other members, and starts this one with `--force-new-cluster`. This member has
    /// every entry that any member has applied, so no data may be missing afterwards.
    pub(super) async fn force_new(&mut self) {
        let (world, host) = (self.world, self.host);
        let last = world.committed();
        let has_last = host.visit(move |driver| rules::has_on_disk(driver, last)).await;
        let has_all =
            has_last == Some(true) && world.committed() == last && !host.disk().has_lost_log_file();
        let Some(member) = host.member().filter(|_| has_all && self.may_be_forced()) else {
            return;
        };
        world.forced.set(Some(host.number));
        world.count(|counts| counts.forced += 1);
        let others = world.hosts.iter().filter(|one| one.number != host.number && one.is_in_use());
        others.for_each(|other| retire(world, other));
        world.see(&Seen::Forced { member });
        crash(world, host, true, self.fault.lasts);
        let is_alone = async || match world.forced.get() {
            Some(number) => Err(format!("h{number} has not begun a new cluster")),
            None => Ok(()),
        };
        world.eventually("V1", is_alone).await;
        for _ in 0..2 {
            self.grow(true).await;
        }
    }

    fn may_be_forced(&self) -> bool {
        let has_removal = |id| rules::has_removal(self.world.model().steps(), id);
        self.world.is_chaos() && self.voters() > 1 && !self.host.id().is_some_and(has_removal)
    }
}
