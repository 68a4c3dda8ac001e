//! The mistakes of the operator, and the ordinary faults between them.
//!
//! Each mistake hits any number of machines. The operator starts these machines in any order, and sometimes
//! seconds apart.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::id::MemberId;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::support::rng::Rng;

use super::site::Site;
use crate::hardware::disk::SimDisk;
use crate::world::scenario::{backup_of, restore_onto};

#[derive(Clone, Copy, Debug)]
enum Mistake {
    RollBack,
    Clone,
    Swap,
    Wipe,
    MountLate,
    Restore,
    Force,
    AddAbsentVoter,
    Remove,
}

/// The mistakes, each repeated according to its weight.
const MISTAKES: [Mistake; 15] = {
    use Mistake::*;
    [
        RollBack,
        RollBack,
        RollBack,
        RollBack,
        Clone,
        Clone,
        Swap,
        Wipe,
        Wipe,
        MountLate,
        Restore,
        Restore,
        Force,
        AddAbsentVoter,
        Remove,
    ]
};

/// The copies that the operator has made.
#[derive(Default)]
struct Shelf {
    /// For each round of copying: a copy of the disk of each founder's machine.
    disks: Vec<Vec<Arc<SimDisk>>>,
    backups: Vec<MemoryStore>,
}

pub(super) fn make(site: &mut Site) {
    let mut shelf = Shelf::default();
    for _ in 0..site.rng.between(1, 3) {
        if shelf.disks.is_empty() || site.rng.chance(50) {
            shelf.add_copies(site);
        }
        if site.rng.chance(30) {
            cause_outage(site, &site.running());
        }
        pause(site, 2_000);
        let mistake = MISTAKES[site.rng.below(MISTAKES.len() as u64) as usize];
        let mut machines = some_of(site, &(0..site.founders()).collect::<Vec<_>>());
        site.say(|| format!("the operator: {mistake:?} at {machines:?}"));
        shelf.commit(mistake, &mut machines, site);
        site.clients.forget_writes();
        for at in machines {
            site.start(at);
            let is_late = site.rng.chance(40);
            pause(site, if is_late { 6_000 } else { 100 });
        }
        site.machines.iter_mut().for_each(|machine| machine.slot.forced = false);
        if site.rng.chance(50) {
            cause_outage(site, &site.running());
        }
    }
}

/// Stops some of the machines, or cuts them off, for some seconds. Some of them stay down for longer.
pub(super) fn cause_outage(site: &mut Site, among: &[usize]) {
    let (hit, is_partition) = (some_of(site, among), site.rng.chance(35));
    site.say(|| {
        format!("{} {hit:?}", if is_partition { "a partition cuts off" } else { "a crash of" })
    });
    for &at in among {
        site.machines[at].side = is_partition && hit.contains(&at);
        match !is_partition && hit.contains(&at) {
            true => site.stop(at),
            false if site.machines[at].message.is_none() => site.start(at),
            false => {}
        }
    }
    site.close_broken_links();
    site.run_for(site.config.limits.election_timeout * 2);
    pause(site, 2_000);
}

fn pause(site: &mut Site, most_ms: u64) {
    let time = Duration::from_millis(site.rng.below(most_ms));
    site.run_for(time);
}

/// At least one of the machines, in any order.
fn some_of(site: &mut Site, machines: &[usize]) -> Vec<usize> {
    let mut some = machines.to_vec();
    some.sort_by_cached_key(|_| site.rng.next());
    some.truncate(site.rng.between(1, machines.len().max(1) as u64) as usize);
    some
}

pub(super) fn clone_disk(site: &mut Site, from: usize, to: usize) {
    let copy = copy_of(&site.machines[from].slot.disk.clone(), site);
    site.change_disk(to, Some(copy));
    site.machines[to].is_undialled_clone = true;
}

fn copy_of(disk: &SimDisk, site: &mut Site) -> Arc<SimDisk> {
    Arc::new(disk.copied(Rng::new(site.rng.next())))
}

impl Shelf {
    /// Copies all disks, at one moment or one after the other, and saves a backup.
    fn add_copies(&mut self, site: &mut Site) {
        let mut disks = Vec::new();
        for at in 0..site.founders() {
            disks.push(copy_of(&site.machines[at].slot.disk.clone(), site));
            let is_later = site.rng.chance(50);
            pause(site, if is_later { 12_000 } else { 1 });
        }
        self.disks.push(disks);
        let source = some_of(site, &site.running()).pop().and_then(|at| site.process(at));
        self.backups
            .extend(source.map(|it| backup_of(&it.driver.engine().snapshot(), &site.genesis)));
    }

    /// Makes a mistake. Afterwards `machines` lists the machines that the operator starts next.
    fn commit(&self, mistake: Mistake, machines: &mut Vec<usize>, site: &mut Site) {
        let (first, founders) = (machines[0], site.founders());
        match mistake {
            Mistake::RollBack => {
                let disks = &self.disks[site.rng.below(self.disks.len() as u64) as usize];
                if site.rng.chance(50) {
                    *machines = (0..founders).collect();
                }
                for &at in &*machines {
                    let copy = copy_of(&disks[at], site);
                    site.change_disk(at, Some(copy));
                }
            }
            Mistake::Clone => {
                let spare = founders + site.rng.below(site.config.spares as u64) as usize;
                clone_disk(site, first, spare);
                *machines = vec![spare];
            }
            Mistake::Swap => {
                *machines = vec![first, (first + 1) % site.machines.len()];
                let own = site.change_disk(first, None);
                let other = site.change_disk(machines[1], Some(own));
                site.change_disk(first, Some(other));
            }
            Mistake::Wipe => machines.iter().for_each(|at| drop(site.change_disk(*at, None))),
            Mistake::MountLate => {
                for &at in &*machines {
                    let other = site.machines[at].unmounted.take();
                    let is_mounted = other.is_some();
                    let before = site.change_disk(at, other);
                    site.machines[at].unmounted = (!is_mounted).then_some(before);
                }
            }
            Mistake::Restore => self.restore(machines, site),
            Mistake::Force => {
                site.stop(first);
                site.machines[first].slot.forced = true;
                machines.truncate(1);
            }
            Mistake::AddAbsentVoter | Mistake::Remove => change_members(mistake, first, site),
        }
    }

    /// Restores some machines, perhaps from different backups. Sometimes the others have lost their disks.
    fn restore(&self, machines: &mut Vec<usize>, site: &mut Site) {
        let Some(mut backup) = self.backups.last() else { return };
        for &at in &*machines {
            if site.rng.chance(15) {
                backup = &self.backups[0];
            }
            site.change_disk(at, None);
            restore_onto(&mut site.machines[at].slot, backup, &site.config, &site.genesis);
        }
        if site.rng.chance(50) {
            let others: Vec<usize> =
                (0..site.founders()).filter(|at| !machines.contains(at)).collect();
            others.iter().for_each(|at| drop(site.change_disk(*at, None)));
            machines.extend(others);
        }
    }
}

fn change_members(mistake: Mistake, target: usize, site: &mut Site) {
    let Some(asked) = some_of(site, &site.running()).pop() else { return };
    let change = match (mistake, &site.machines[target].last_seen) {
        (Mistake::Remove, Some((id, _))) => MemberChange::Remove { id: *id },
        _ => {
            let id = MemberId(0x800 + site.rng.below(0x100));
            let peer_urls = vec![format!("http://{id}:2380")];
            MemberChange::Add { id, peer_urls, is_learner: false, learners_max: 1 }
        }
    };
    site.propose(asked, Op::Member(change));
}
