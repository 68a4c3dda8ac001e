//! Carries out the faults of bad disks, by the [`rules`] that both simulators share.
//!
//! Worked example: a bit is to flip in the log of h1. The fault waits until the file `wal/end`
//! names the batch as durable, flips the bit and ends the process. The fault is over when a start
//! from a copy of the disk lacks nothing.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::id::Position;
use holdfast_member::driver::Driver;
use holdfast_member::driver::recovery::BootConfig;
use holdfast_sim::faults::rules::{self, Proof};
use holdfast_sim::faults::schedule::{BadDisk, Damage, Failure, Files};
use holdfast_sim::laws::Seen;
use holdfast_sim::shared::places::{self, Place, has_identity};
use madsim::time::sleep;

use super::Injection;
use crate::host::crash;
use crate::world::host_state::Host;
use crate::world::{TICK, World, truth};

/// The time between two checks whether a member has healed. Each check recovers a copy of its disk.
const HEALING_STEP: Duration = Duration::from_millis(400);

impl Injection<'_> {
    pub(super) async fn spoil_disk(&mut self, what: BadDisk) {
        let (world, host) = (self.world, self.host);
        if rules::destroys_data(what) && (!self.can_spare_a_voter() || !has_identity(&host.disk()))
        {
            return;
        }
        let found_before = world.counts.borrow().damage_found;
        let has_mattered = match what {
            BadDisk::Failure(failure) => self.fail(failure).await,
            BadDisk::Damage { damage, files, stops } => self.damage(damage, files, stops).await,
            BadDisk::EveryMember(damage) => self.damage_all(damage).await,
            BadDisk::Ruin => unreachable!("`schedule` leaves it out"),
        };
        let Some(has_mattered) = has_mattered else { return };
        world.count(|counts| {
            let has_mattered = has_mattered || counts.damage_found > found_before;
            let (happened, mattered) = counts.bad_disks.entry(what.name()).or_default();
            (*happened, *mattered) = (*happened + 1, *mattered + u64::from(has_mattered));
        });
    }

    /// Makes the disk fail. Returns whether an operation was affected, or `None` if the fault
    /// cannot happen now.
    async fn fail(&mut self, failure: Failure) -> Option<bool> {
        let (world, host, disk) = (self.world, self.host, self.host.disk());
        let (before, process) = (disk.failures(), host.process());
        let is_too_much = !rules::may_fail(&disk, failure);
        if is_too_much || std::mem::replace(&mut host.state.borrow_mut().is_failing, true) {
            return None;
        }
        disk.set_failure(Some(failure));
        let mut lost_flush = None;
        match failure {
            Failure::GarbledWrite => {
                host.state.borrow_mut().crash_at_write = Some((true, TICK * 20));
                world.in_chaos(|| host.process() != process).await;
            }
            Failure::FakedFlush => {
                let has_ended = || host.process() != process;
                if world.in_chaos(|| has_ended() || disk.has_faked_flush()).await && !has_ended() {
                    lost_flush =
                        host.status().map(|status| (status, disk.copied(self.rng.fork(0))));
                    lost_flush.iter().for_each(|_| disk.admit_faked_flush());
                    crash(world, host, true, TICK);
                }
            }
            _ => world.endure(self.fault.lasts).await,
        }
        disk.set_failure(None);
        host.state.borrow_mut().is_failing = false;
        if let Some((status, newest)) = lost_flush {
            set_damaged(world, host);
            self.return_without_promises(status, Arc::new(newest)).await;
            heal(world, host, Position::default()).await;
        }
        Some(disk.failures() > before)
    }

    async fn damage(&mut self, damage: Damage, files: Files, stops: bool) -> Option<bool> {
        let (world, host) = (self.world, self.host);
        let earlier = (damage == Damage::Stale).then(|| host.disk().copied(self.rng.fork(0)));
        if earlier.is_some() {
            world.endure(self.fault.lasts).await;
        }
        let has_whole_log = || starts_whole(world, host, Position::default(), true);
        rules::may_damage(&host.disk(), files, has_whole_log).then_some(())?;
        let (disk, written) = (host.disk(), host.state.borrow().written.clone());
        let (what, rng) = ((damage, files), &mut self.rng);
        let places = places::select((&disk, written.as_ref()), what, earlier.as_ref(), rng);
        let last = prove(host, &places).await?;
        self.inflict(host, &places, stops).then_some(())?;
        Some(heal(world, host, last).await)
    }

    /// Damages values on all members, so that each record keeps one good copy.
    async fn damage_all(&mut self, damage: Damage) -> Option<bool> {
        let world = self.world;
        let hosts: Vec<&Host> = world.members().into_iter().map(|(host, _)| host).collect();
        let disks: Vec<_> = hosts.iter().map(|host| host.disk()).collect();
        let disks: Vec<_> = disks.iter().map(Arc::as_ref).collect();
        let places = places::values_with_good_copies(&disks, damage, &world.model(), &mut self.rng);
        let mut hit = Vec::new();
        for (host, places) in hosts.into_iter().zip(places) {
            let stops = self.rng.chance(50);
            hit.extend(self.inflict(host, &places, stops).then_some(host));
        }
        let mut has_mattered = None;
        for host in hit {
            has_mattered = has_mattered.max(Some(heal(world, host, Position::default()).await));
        }
        has_mattered
    }

    /// Damages these places. Returns whether anything was damaged.
    fn inflict(&mut self, host: &Host, places: &[Place], stops: bool) -> bool {
        let (world, disk) = (self.world, host.disk());
        if !world.is_chaos() || places.is_empty() {
            return false;
        }
        if stops {
            crash(world, host, self.rng.chance(50), self.fault.lasts);
        }
        let hit = places::inflict(places, &disk);
        hit.iter().for_each(|place| world.note(format_args!("h{}: {place}", host.number)));
        if host.process().is_none() {
            disk.close_files();
        }
        if !hit.is_empty() {
            set_damaged(world, host);
        }
        !hit.is_empty()
    }
}

/// Waits until a start would notice damage at these places. Returns the end of the member's log, or
/// `None` if its process ends before.
async fn prove(host: &Host, places: &[Place]) -> Option<Position> {
    if !places.iter().all(Place::leaves_a_trace) {
        let mut proof = host.visit(Proof::begin).await?;
        let step =
            |proof: Proof, driver: &Driver| (!proof.holds(driver)).then(|| proof.advance(driver));
        while let Some(next) = host.visit(move |driver| step(proof, driver)).await? {
            proof = next;
        }
    }
    host.visit(|driver| driver.node().durable_last()).await
}

fn set_damaged(world: &World, host: &Host) {
    host.state.borrow_mut().is_damaged = true;
    host.disk().take_failed_read();
    host.member().into_iter().for_each(|member| world.see(&Seen::Damaged { member }));
}

/// Waits until a member has all its data again, with a log up to `last`. Returns whether a read of
/// its disk has failed.
async fn heal(world: &World, host: &Host, last: Position) -> bool {
    // Expect only committed entries, because a leader may replace the others.
    let (last, number) = (last.min(world.committed()), host.number);
    let attempt = async || {
        sleep(HEALING_STEP).await;
        let is_whole = host.visit(rules::knows_no_damage).await == Some(true)
            && starts_whole(world, host, last, false);
        is_whole.then_some(()).ok_or_else(|| format!("h{number} has not repaired its files"))
    };
    world.eventually("D5", attempt).await;
    world.note(format_args!("h{number} has healed"));
    host.state.borrow_mut().is_damaged = false;
    host.disk().end_transient_errors();
    host.member().into_iter().for_each(|member| world.see(&Seen::Healed { member }));
    host.disk().take_failed_read()
}

fn starts_whole(world: &World, host: &Host, last: Position, is_strict: bool) -> bool {
    let Some((_, boot)) = host.state.borrow().member.clone() else { return false };
    let boot_id = host.state.borrow().boot_id;
    let engine = world.config.engine_options(boot.seed);
    let boot = BootConfig { engine, boot_id, force_new: false, ..boot };
    places::starts_whole(
        &host.disk(),
        || (boot, host.clock.borrow().read(truth())),
        last,
        is_strict,
    )
}
