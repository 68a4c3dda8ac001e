//! Starts a new cluster from a moment of the archive. The cluster gets a short run of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_archive::inventory::{Plan, Target};
use holdfast_archive::name::BASES;
use holdfast_core::api::request::Op;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Index, LeaseId, Position};
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_member::restore;
use holdfast_member::restore::copy;

use super::catalog;
use crate::config::{SeedConfig, WorkMix};
use crate::context::Context;
use crate::faults::schedule::{FaultKind, schedule};
use crate::hardware::clock::Moment;
use crate::laws::Seen;
use crate::model::Model;
use crate::world::World;

impl World {
    /// Restores a moment into a new cluster, which gets a short run of its own. Its model knows the
    /// past commands. `None` if the archive has no snapshot.
    pub(crate) fn restored_cluster(&self) -> Option<World> {
        let objects = self.archive.store.borrow().objects.clone();
        let mut rng = self.archive.store.borrow().rng.fork(9);
        let catalog = catalog(&objects);
        let (_, inventory) = catalog.timelines().next_back().filter(|(_, one)| !one.is_empty())?;
        let target = match self.archive.draw_moment(inventory, &mut rng, &self.cx) {
            // `snapshot restore` refuses a restore to a time if the new cluster has several members.
            Target::Time(_) => Target::Newest,
            target => target,
        };
        let (plan, until) =
            self.archive.plan_restore(&objects, target, &self.cx).expect("the archive has it");
        let steps_after = self.archive.steps_at(&plan, until, &self.cx);
        let work = WorkMix {
            time_before_run: self.cx.now().since(Moment(0)),
            ..self.cx.config.work.clone()
        };
        let chaos = Duration::from_secs(18);
        let swarm = SeedConfig { chaos, spares: 0, work, ..self.cx.config.clone() };
        let mut faults = schedule(&swarm);
        // The seed's first cluster has already lost an unsynced write, so no final power cut is needed.
        faults.retain(|fault| fault.kind != FaultKind::FinalPowerCut);
        let mut world = World::of(self.options.clone(), swarm, faults);
        let (members, at) = (world.cx.genesis.clone(), Position::new(1, 1));
        // The other restores are those with `--bump-revision 0`.
        let (mut granted, raises) = (BTreeMap::new(), rng.chance(70));
        for member in 0..members.len() {
            let slot = &mut world.cluster[member];
            // The seed is the same as in the first run, but the new members need other random numbers.
            slot.rng = slot.rng.fork(1);
            // Each member may find different snapshots, and must restore the same state.
            let mut found = objects.clone();
            found.retain(|name, _| !name.contains(BASES) || rng.chance(70));
            // A snapshot at the wanted revision may include later lease changes. So with several
            // members, `snapshot restore` refuses to start from such a snapshot.
            let is_exact = |plan: &Plan| !matches!(target, Target::Revision(revision) if plan.base.name.end().revision >= revision);
            let past = self.archive.restore_state(&found, target, &Model::default(), &self.cx).ok();
            let past = past.filter(|(plan, _)| is_exact(plan));
            let past = past.map_or_else(
                || self.archive.restore_state(&objects, target, &Model::default(), &self.cx),
                Ok,
            );
            let (_, past) = past.expect("this archive was looked at before");
            let mut store = slot.begin_restored(&world.cx.config, at);
            let target = restore::NewState { at, members: &members, removed: &[], bump: None };
            copy::import(&past, &target, &mut store, &mut |_, _| ()).expect("the disk works");
            machine::lease_rows(&store, &mut |row| {
                granted.insert(row.id.0, row.granted);
            });
            if raises {
                machine::raise::owe(&mut store, self.cx.model().revision(), 0);
            }
            let voters = members.iter().map(|member| member.id).collect();
            let meta = SnapshotMeta { at, voters, learners: Vec::new() };
            store.finish(meta).expect("the disk works");
        }
        // All commands from before the restore count as one log entry.
        world.cx.verifier.commit(at, 0, steps_after, Moment(0));
        for (entry, command) in &self.archive.commands[..steps_after] {
            replay_command(*entry, command, &granted, &mut world.cx);
        }
        let origin = world.cx.model().clone().in_new_cluster(&members, granted);
        world.cx.verifier.set_model(origin.clone());
        world.archive.continue_from(&self.archive, origin);
        self.cx.say(|| format!("a new cluster begins with {target:?} of this one"));
        Some(world)
    }
}

/// Passes a command from before the restore to the model and the checkers. `granted` gives the new
/// log index of each lease's grant.
fn replay_command(
    entry: Index,
    command: &Command,
    granted: &BTreeMap<i64, Index>,
    cx: &mut Context,
) {
    let step = cx.verifier.apply(entry, command);
    let mut op = command.op.clone();
    let entry_of = |id: LeaseId| granted.get(&id.0).copied().unwrap_or(Index(1));
    let mut at = Position::new(1, 1);
    match &mut op {
        Op::LeaseGrant { id, .. } => at.index = entry_of(*id),
        // The new cluster has other members, so the checkers need no old changes of members.
        Op::Member(_) => return,
        Op::LeaseCheckpoint(notes) => {
            notes.iter_mut().for_each(|note| note.granted = entry_of(note.id));
        }
        _ => {}
    }
    let seen = Seen::Committed { id: command.id, who: &command.identity, op: &op, step, at };
    cx.see_past(&seen);
}
