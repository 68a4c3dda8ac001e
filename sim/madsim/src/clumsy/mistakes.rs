//! The mistakes of the operator, and the ordinary faults between them.
//!
//! Each mistake hits any number of machines. The operator starts these machines in any order, and sometimes
//! seconds apart.

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::Write;
use holdfast_core::support::rng::Rng;
use madsim::time::timeout;

use super::SPARES;
use super::operator::{ADDRESSES, Operator, Volume};
use crate::site::backup::Source;
use crate::world::settings::InitialCluster;

#[derive(Clone, Copy, Debug)]
enum Mistake {
    RollBack,
    Clone,
    Swap,
    Wipe,
    /// The wiped machines start while the others are down, so that no peer refuses them.
    FoundAgain,
    MountLate,
    Restore,
    Force,
    AddAbsentVoter,
    Remove,
}

/// The mistakes, each with its weight.
const MISTAKES: [(Mistake, usize); 10] = [
    (Mistake::RollBack, 4),
    (Mistake::Clone, 2),
    (Mistake::Swap, 1),
    (Mistake::Wipe, 2),
    (Mistake::FoundAgain, 2),
    (Mistake::MountLate, 1),
    (Mistake::Restore, 2),
    (Mistake::Force, 1),
    (Mistake::AddAbsentVoter, 1),
    (Mistake::Remove, 1),
];

/// The copies that the operator has made.
#[derive(Default)]
struct Shelf {
    /// For each round of copying: a copy of the disk of each founder's machine.
    disks: Vec<Vec<Volume>>,
    backups: Vec<Source>,
}

pub(super) async fn make(operator: &mut Operator) {
    let (site, mut shelf) = (operator.site.clone(), Shelf::default());
    let all = Vec::from_iter(MISTAKES.iter().flat_map(|(it, weight)| [*it].repeat(*weight)));
    for _ in 0..operator.rng.between(1, 3) {
        if shelf.disks.is_empty() || operator.rng.chance(50) {
            shelf.add_copies(operator).await;
        }
        if operator.rng.chance(30) {
            cause_outage(operator, &site.running()).await;
        }
        operator.pause(2_000).await;
        let mistake = all[operator.rng.below(all.len() as u64) as usize];
        let mut machines = some_of(operator, &Vec::from_iter(0..operator.founders()));
        site.say(format_args!("makes a mistake: {mistake:?} at {machines:?}"));
        shelf.commit(mistake, &mut machines, operator).await;
        operator.clients.forget_writes();
        for at in machines {
            operator.start(at).await;
            site.unit(at).forces = false;
            let is_late = operator.rng.chance(40);
            operator.pause(if is_late { 6_000 } else { 100 }).await;
        }
        if operator.rng.chance(50) {
            cause_outage(operator, &site.running()).await;
        }
    }
}

/// Stops some of the machines, or cuts them off, for some seconds. Some of them stay down for longer.
pub(super) async fn cause_outage(operator: &mut Operator, among: &[usize]) {
    let (hit, is_partition) = (some_of(operator, among), operator.rng.chance(35));
    operator.site.say(format_args!("{} {hit:?}", if is_partition { "cuts off" } else { "kills" }));
    operator.cut_off(if is_partition { &hit } else { &[] });
    for &at in among {
        if !is_partition && hit.contains(&at) {
            operator.stop(at).await;
        } else if operator.site.unit(at).message.is_none() {
            operator.start(at).await;
        }
    }
    operator.run_for(operator.election_timeout() * 2).await;
    operator.pause(2_000).await;
}

/// At least one of the machines, in any order.
fn some_of(operator: &mut Operator, machines: &[usize]) -> Vec<usize> {
    // The later draws do not depend on the number of machines, so that variations of a seed stay alike.
    let (mut some, mut rng) = (machines.to_vec(), Rng::new(operator.rng.next()));
    some.sort_by_cached_key(|_| rng.next());
    some.truncate(rng.between(1, machines.len().max(1) as u64) as usize);
    some
}

impl Shelf {
    /// Copies all disks, at one moment or one after the other, and saves a backup.
    async fn add_copies(&mut self, operator: &mut Operator) {
        let (site, mut disks) = (operator.site.clone(), Vec::new());
        for at in 0..operator.founders() {
            disks.push(operator.volume(at).copied(&mut operator.rng));
            if operator.rng.chance(50) {
                operator.pause(12_000).await;
            }
        }
        self.disks.push(disks);
        if let Some(at) = some_of(operator, &site.running()).pop() {
            let saved = timeout(operator.election_timeout(), Source::save(&site.world.hosts[at]));
            self.backups.extend(saved.await.ok().flatten());
        }
    }

    /// Makes a mistake. Afterwards `machines` lists the machines that the operator starts next.
    async fn commit(&self, mistake: Mistake, machines: &mut Vec<usize>, operator: &mut Operator) {
        let (first, founders) = (machines[0], operator.founders());
        match mistake {
            Mistake::RollBack => {
                let disks = &self.disks[operator.rng.below(self.disks.len() as u64) as usize];
                if operator.rng.chance(50) {
                    *machines = (0..founders).collect();
                }
                for &at in &*machines {
                    let copy = disks[at].copied(&mut operator.rng);
                    operator.change_disk(at, Some(copy)).await;
                }
            }
            Mistake::Clone => {
                *machines = vec![founders + operator.rng.below(SPARES as u64) as usize];
                operator.clone_disk(first, machines[0]).await;
            }
            Mistake::Swap => {
                *machines = vec![first, first + 1];
                let own = operator.change_disk(first, None).await;
                let other = operator.change_disk(first + 1, Some(own)).await;
                operator.change_disk(first, Some(other)).await;
            }
            Mistake::Wipe => {
                for &at in &*machines {
                    operator.change_disk(at, None).await;
                }
            }
            Mistake::FoundAgain => found_again(machines, operator).await,
            Mistake::MountLate => {
                for &at in &*machines {
                    let other = operator.machines[at].unmounted.take();
                    let is_mounted = other.is_some();
                    let before = operator.change_disk(at, other).await;
                    operator.machines[at].unmounted = (!is_mounted).then_some(before);
                }
            }
            Mistake::Restore => self.restore(machines, operator).await,
            Mistake::Force => {
                operator.stop(first).await;
                operator.site.unit(first).forces = true;
                machines.truncate(1);
            }
            Mistake::AddAbsentVoter | Mistake::Remove => change_members(mistake, first, operator),
        }
    }

    /// Restores some machines, perhaps from different backups. Sometimes the others have lost their disks.
    async fn restore(&self, machines: &mut Vec<usize>, operator: &mut Operator) {
        let Some(mut backup) = self.backups.last() else { return };
        let (world, founders) = (operator.site.world.clone(), 0..operator.founders());
        let initial = InitialCluster { hosts: founders.clone().collect(), is_new: true };
        let bump = operator.rng.chance(50).then_some(0);
        for &at in &*machines {
            if operator.rng.chance(15) {
                backup = &self.backups[0];
            }
            operator.change_disk(at, None).await;
            let config = world.settings.config(at, &initial);
            backup.restore(&world, at, &config, bump).expect("the disk works");
        }
        if operator.rng.chance(50) {
            for at in Vec::from_iter(founders.filter(|at| !machines.contains(at))) {
                operator.change_disk(at, None).await;
                machines.push(at);
            }
        }
    }
}

/// Afterwards `machines` may have a spare machine, which has the old disk of a wiped one.
async fn found_again(machines: &mut Vec<usize>, operator: &mut Operator) {
    let (spare, is_kept) = (operator.founders(), operator.rng.chance(50));
    if is_kept {
        operator.clone_disk(machines[0], spare).await;
    }
    for at in 0..operator.founders() {
        match machines.contains(&at) {
            true => drop(operator.change_disk(at, None).await),
            false => operator.stop(at).await,
        }
    }
    for at in std::mem::replace(machines, Vec::from_iter(is_kept.then_some(spare))) {
        operator.start(at).await;
    }
    operator.run_for(operator.election_timeout() * 4).await;
}

fn change_members(mistake: Mistake, target: usize, operator: &mut Operator) {
    let site = operator.site.clone();
    let Some(asked) = some_of(operator, &site.running()).pop() else { return };
    let absent = operator.rng.between(site.hosts().end as u64, ADDRESSES as u64 - 1) as usize;
    let change = match (mistake, &site.unit(target).last_seen) {
        (Mistake::Remove, Some((id, _))) => Write::MemberChange(MemberChange::Remove { id: *id }),
        _ => Write::MemberAdd { peer_urls: vec![site.world.peer_url(absent)], is_learner: false },
    };
    operator.clients.command(asked, change);
}
