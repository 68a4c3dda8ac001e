//! Checks law O6 while an operator rolls back all disks of a cluster that writes an archive.
//!
//! The model knows one log, so this fault gets a short run of its own after the main run of a seed.
//! The operator writes one new key after the other. So it knows each set of keys that clients could
//! read, without asking the cluster or the archive.
//!
//! Law O6:
//!  1. Each revision that the archive offers has one of those sets.
//!  2. The newest state of the archive has the set that the cluster serves at the end.
//!  3. The newest state from before a rollback can still be restored, until objects expire.
//!
//! Leaves out disks that go back to different moments.
//!
//! Worked example: the disk is copied after the key 1. The keys 2 and 3 are archived. The copy
//! returns, and gets the keys 4 to 6. The archive may restore 1 2 3 and 1 4 5 6, but not 1 2 3 6.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_archive::inventory::{Plan, Target};
use holdfast_core::id::Revision;
use holdfast_core::store::View;
use holdfast_member::restore::replay::Until;

use super::restore::replay;
use super::{Objects, PACE, catalog};
use crate::hardware::disk::SimDisk;
use crate::model::Model;
use crate::world::RunOptions;
use crate::world::report::Report;
use crate::world::scenario::{PATIENCE, STEP, Scenario, Verdict, quiet};

/// The law that only this run checks.
pub(in crate::world) const LAW: &str = "O6";

/// The numbers of the keys in a state.
type Keys = BTreeSet<u64>;

pub(in crate::world) fn play(options: &RunOptions, report: &mut Report) {
    let variant = options.seed / 6;
    let mut config = quiet(options.seed, if variant % 3 == 2 { 3 } else { 1 }, 0);
    config.archives = true;
    if variant % 2 == 1 {
        // With frequent checkpoints, the archive ends before the checkpoint from which a member starts.
        config.limits.checkpoint_entries = 4;
    }
    let mut scenario = Scenario::start(RunOptions { only: Some(LAW), ..options.clone() }, config);
    let archive = &mut scenario.world.archive;
    archive.clocks.jump = None;
    archive.store.borrow_mut().clocks.jump = None;
    let (keys, readable) = (Keys::new(), [Keys::new()].into());
    let mut operator = Operator {
        scenario,
        keys,
        readable,
        undone: Vec::new(),
        written: 0,
        compared: Cell::new(0),
    };
    let kept = operator.roll_back().and_then(|()| operator.check());
    let (mut scenario, compared) = (operator.scenario, operator.compared.get());
    if let Err(what) = kept {
        scenario.world.cx.broke(LAW, what);
    }
    *report.counts.compared.entry(LAW).or_default() += compared;
    scenario.finish("the run with rollbacks", report);
}

struct Operator {
    scenario: Scenario,
    /// The keys that the cluster has now.
    keys: Keys,
    /// Every set of keys that the cluster has ever had.
    readable: BTreeSet<Keys>,
    /// The newest state of the archive at each rollback.
    undone: Vec<Keys>,
    written: u64,
    /// The number of states that were restored and compared.
    compared: Cell<u64>,
}

impl Operator {
    fn roll_back(&mut self) -> Verdict {
        self.set_away(false);
        self.write(4)?;
        self.await_archive()?;
        let mut copies = Vec::new();
        for _ in 0..=self.draw(3) {
            self.write(4)?;
            copies.push((self.copy_disks(), self.keys.clone()));
            // With a restart here, the history before the rollback and the one after it use the
            // same term.
            self.maybe_restart(75);
            self.write(6)?;
            self.pause();
            self.undone.extend(self.newest());
            let (disks, keys) = &copies[self.draw(copies.len() as u64) as usize];
            self.maybe_restart(100);
            for (member, disk) in disks.iter().enumerate() {
                let rng = self.scenario.world.cx.chance.fork(self.written + member as u64);
                self.scenario.world.cluster[member].disk = Arc::new(disk.copied(rng));
            }
            self.keys.clone_from(keys);
            let is_away = self.draw(3) > 0;
            self.set_away(is_away);
            self.write(16)?;
            self.maybe_restart(40);
            self.write(2)?;
            self.set_away(false);
            self.pause();
        }
        self.await_archive()
    }

    fn draw(&mut self, below: u64) -> u64 {
        self.scenario.world.cx.chance.below(below)
    }

    fn set_away(&mut self, is_away: bool) {
        self.scenario.world.archive.store.borrow_mut().is_away = Some(is_away);
    }

    fn pause(&mut self) {
        let pause = Duration::from_millis(self.draw(2_000));
        self.scenario.run_for(pause);
    }

    /// Writes at least one new key, and at most `most`.
    fn write(&mut self, most: u64) -> Verdict {
        for _ in 0..=self.draw(most) {
            self.written += 1;
            self.keys.insert(self.written);
            self.readable.insert(self.keys.clone());
            let member = self.draw(self.scenario.world.cluster.len() as u64) as usize;
            self.scenario.write(member, &self.written.to_string())?;
        }
        Ok(())
    }

    fn copy_disks(&self) -> Vec<SimDisk> {
        let world = &self.scenario.world;
        let rng = world.cx.chance.fork(self.written);
        world.cluster.iter().map(|slot| slot.disk.copied(rng.fork(slot.number as u64))).collect()
    }

    fn maybe_restart(&mut self, percent: u64) {
        if self.draw(100) < percent {
            for member in 0..self.scenario.world.cluster.len() {
                self.scenario.crash(member, true, STEP);
            }
        }
    }

    /// Waits until the archive's newest state has the keys that the cluster serves (part 2 of O6).
    fn await_archive(&mut self) -> Verdict {
        let end = self.scenario.world.cx.now().after(PATIENCE);
        loop {
            self.scenario.run_for(PACE.pause * 2);
            match self.newest() {
                Ok(keys) if keys == self.keys => return Ok(()),
                Ok(keys) if !self.readable.contains(&keys) => return Err(never(&keys)),
                newest if self.scenario.world.cx.now() >= end => {
                    return Err(format!("the cluster has {:?}, the archive {newest:?}", self.keys));
                }
                _ => {}
            }
        }
    }

    /// Checks that archived revisions were readable, and that rolled-back states can be restored
    /// (O6, parts 1 and 3).
    fn check(&self) -> Verdict {
        let store = self.scenario.world.archive.store.borrow();
        let mut restored = BTreeSet::new();
        for (timeline, inventory) in catalog(&store.objects).timelines() {
            let stretches = inventory.stretches().into_iter();
            for revision in stretches.flat_map(|one| one.first.revision.0..=one.last.revision.0) {
                let failed = |why| format!("r{revision} of timeline {}: {why}", timeline.0);
                let revision = Revision(revision);
                let plan =
                    inventory.plan(Target::Revision(revision)).map_err(|why| failed(why.text))?;
                let keys = self.restore(&store.objects, &plan, Until::Revision(revision));
                restored.insert(keys.map_err(failed)?);
            }
        }
        if let Some(keys) = restored.difference(&self.readable).next() {
            return Err(never(keys));
        }
        match self.undone.iter().find(|keys| !restored.contains(keys) && store.expired.is_empty()) {
            Some(keys) => Err(format!("the archive no longer has the undone state {keys:?}")),
            None => Ok(()),
        }
    }

    fn newest(&self) -> Result<Keys, String> {
        let store = self.scenario.world.archive.store.borrow();
        let plan = catalog(&store.objects).plan(Target::Newest, None)?;
        self.restore(&store.objects, &plan, Until::End)
    }

    fn restore(&self, objects: &Objects, plan: &Plan, until: Until) -> Result<Keys, String> {
        self.compared.set(self.compared.get() + 1);
        let limits = &self.scenario.world.cx.config.limits;
        let store = replay(objects, plan, until, &Model::default(), limits)?;
        Ok((1..=self.written)
            .filter(|key| store.row(key.to_string().as_bytes()).is_some())
            .collect())
    }
}

fn never(keys: &Keys) -> String {
    format!("the archive restores the keys {keys:?}, which the cluster never had together")
}
