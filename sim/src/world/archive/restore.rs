//! Restores moments from the archive, and compares them with the model (B1), also after damage to
//! the archive (B2).

use std::path::Path;

use bytes::Bytes;
use holdfast_archive::inventory::{Inventory, Object, Plan, Target};
use holdfast_archive::time::Time;
use holdfast_core::api::response::Member;
use holdfast_core::id::{Index, Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::hash::hash_kv;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::Cause;
use holdfast_core::support::rng::Rng;
use holdfast_member::restore;
use holdfast_member::restore::replay::{Logs, Until};
use holdfast_member::restore::{check, take_base};

use super::{MOMENTS, Objects, SimArchive, WRONG, catalog, log_object};
use crate::context::Context;
use crate::laws::equals_model;
use crate::laws::verifier::log_place;
use crate::model::Model;

impl SimArchive {
    /// Restores some moments, from the whole archive (B1) and from a damaged one (B2).
    pub(super) fn restore_moments(
        &mut self,
        objects: &Objects,
        inventory: &Inventory,
        rng: &mut Rng,
        cx: &mut Context,
    ) {
        for number in 0..MOMENTS {
            let acknowledged = self.acknowledged(inventory, rng, cx).filter(|_| number == 0);
            let target = acknowledged.unwrap_or_else(|| self.draw_moment(inventory, rng, cx));
            let is_in_jump = matches!(target, Target::Time(time) if self.is_in_jump(time, cx));
            let plan = match self.check_restore(objects, target, cx) {
                Ok(plan) => plan,
                Err(why) if is_in_jump && !why.starts_with(WRONG) => continue,
                Err(why) => return cx.broke("B1", format!("{target:?}: {why}")),
            };
            let mut damaged = objects.clone();
            let what = damage(&mut damaged, &plan, rng);
            if let Err(why) = self.check_restore(&damaged, target, cx)
                && why.starts_with(WRONG)
            {
                return cx.broke("B2", format!("{target:?} with {what}: {why}"));
            }
            cx.say(|| format!("{target:?} of the archive is as it was, and with {what} not wrong"));
            cx.counts.restored += 1;
        }
    }

    /// Chooses a moment that the archive has. Often it is in the middle of an entry.
    pub(super) fn draw_moment(&self, inventory: &Inventory, rng: &mut Rng, cx: &Context) -> Target {
        let stretches = inventory.stretches();
        let stretch = stretches[rng.below(stretches.len() as u64) as usize];
        if rng.chance(20) {
            return Target::Newest;
        }
        if rng.chance(25) {
            // Capped at now: a wrong clock may have dated a completion record in the future.
            let now = self.clocks.at(cx.now());
            let [first, last] = [stretch.first, stretch.last].map(|end| end.time.min(now).0);
            return Target::Time(Time(rng.between(first, last)));
        }
        let (first, last) = (stretch.first.at.index.0.max(1), stretch.last.at.index.0.max(1));
        for _ in 0..20 {
            let entry = &cx.log()[rng.between(first, last) as usize - 1];
            let revisions = cx.model().steps()[entry.steps_before..entry.steps_after].iter();
            let revisions: Vec<Revision> = revisions.map(|step| step.revision).collect();
            if let (Some(within), Some(end)) = (revisions.first(), revisions.last())
                && within < end
                && *within > stretch.first.revision
            {
                return Target::Revision(*within);
            }
        }
        let (first, last) = (stretch.first.revision.0, stretch.last.revision.0);
        let drawn = Revision(first + rng.below((last - first + 1) as u64) as i64);
        Target::Revision(cx.model().skipped_to(drawn).unwrap_or(drawn))
    }

    fn check_restore(
        &self,
        objects: &Objects,
        target: Target,
        cx: &Context,
    ) -> Result<Plan, String> {
        let (plan, until) = self.plan_restore(objects, target, cx)?;
        let model = self.model_at(self.steps_at(&plan, until, cx), cx);
        let (plan, store) = self.restore_state(objects, target, &model, cx)?;
        let wrong = |why: String| format!("{WRONG}{why}");
        equals_model(&store, &model).map_err(&wrong)?;
        let hash = hash_kv(&store, 0).map_err(|error| wrong(format!("{error:?}")))?;
        let expected = model.hash_kv(hash.revision, hash.compacted);
        match hash.hash == expected {
            true => Ok(plan),
            false => {
                Err(wrong(format!("its hash is {}, that of the oracle {expected}", hash.hash)))
            }
        }
    }

    /// Restores the state at a moment. A restore ignores the members in the archive, so `model`
    /// gives the members.
    pub(super) fn restore_state(
        &self,
        objects: &Objects,
        target: Target,
        model: &Model,
        cx: &Context,
    ) -> Result<(Plan, MemoryStore), String> {
        let (plan, until) = self.plan_restore(objects, target, cx)?;
        let store = replay(objects, &plan, until, model, &cx.config.limits)?;
        Ok((plan, store))
    }

    /// The objects that restore a moment, and the place at which the restore stops. The entry that
    /// the archive names for a time must agree with what clients were told.
    pub(super) fn plan_restore(
        &self,
        objects: &Objects,
        target: Target,
        cx: &Context,
    ) -> Result<(Plan, Until), String> {
        let catalog = catalog(objects);
        let inventory = catalog.inventory(self.timeline).ok_or("the timeline is missing")?;
        match target {
            Target::Newest => Ok((inventory.plan(target)?, Until::End)),
            Target::Revision(revision) => Ok((inventory.plan(target)?, Until::Revision(revision))),
            Target::Time(time) => {
                let now = self.clocks.at(cx.now());
                let found = inventory.locate(time, now, &|log| log_object(objects, log))?;
                self.check_time(time, found.last, cx)?;
                Ok((found.plan, Until::Entry(found.last.index)))
            }
        }
    }

    /// The number of commands up to a moment.
    pub(super) fn steps_at(&self, plan: &Plan, until: Until, cx: &Context) -> usize {
        let steps_after = |index: Index| {
            let place = log_place(index).and_then(|place| cx.log().get(place));
            place.map_or(0, |entry| entry.steps_after)
        };
        let base = plan.base.name.end();
        match until {
            Until::Revision(revision) if base.revision < revision => {
                cx.model().steps_at(revision).0
            }
            Until::Revision(_) => steps_after(base.at.index),
            Until::Entry(index) => steps_after(index),
            _ => steps_after(plan.logs.last().unwrap_or(&plan.base).name.end().at.index),
        }
    }

    /// A model that has applied only the first `steps` commands.
    fn model_at(&self, steps: usize, cx: &Context) -> Model {
        let origin = self.origin.clone();
        let mut model = origin.unwrap_or_else(|| Model::with_members(&cx.genesis));
        let known = model.steps().len();
        for (at, command) in &self.commands[..steps - known] {
            model.apply_at(*at, &command.identity, &command.op);
        }
        model
    }
}

/// Restores the objects of a plan, with the members of `model`.
pub(super) fn replay(
    objects: &Objects,
    plan: &Plan,
    until: Until,
    model: &Model,
    limits: &Limits,
) -> Result<MemoryStore, String> {
    let base = objects[&plan.base.name.to_string()].1.to_vec();
    check(&base, Path::new("the snapshot"))?;
    let members: Vec<Member> = model.members().values().cloned().collect();
    let removed: Vec<u64> = model.removed().iter().map(|id| id.0).collect();
    let at = Position::new(1, 1);
    let place = restore::NewState { at, members: &members, removed: &removed, bump: None };
    let mut store = MemoryStore::default();
    let (_, state) = take_base(&base, &place, &mut store, &mut |_, _| ())?;
    let log_object = |log: &Object| log_object(objects, log);
    let logs = Logs { segment: &log_object, plan, until, observer: &|_, _, _| Ok(()) };
    logs.replay((limits, at, true), &state, &mut store, &mut |_, _| ()).map_err(Cause::from)?;
    Ok(store)
}

/// Damages an object that a plan needs: removes it, cuts it off, changes a bit, or replaces its
/// content by that of another object.
fn damage(objects: &mut Objects, plan: &Plan, rng: &mut Rng) -> String {
    let needed = plan.logs.iter().chain([&plan.base]);
    let names: Vec<String> = needed.map(|object| object.name.to_string()).collect();
    let pick =
        |names: &[String], rng: &mut Rng| names[rng.below(names.len() as u64) as usize].clone();
    let name = pick(&names, rng);
    let others: Vec<String> = objects.keys().filter(|other| **other != name).cloned().collect();
    let content = objects[&name].1.clone();
    let place = rng.below(content.len() as u64) as usize;
    let damaged = |content: Bytes, objects: &mut Objects| {
        objects.get_mut(&name).expect("it was picked").1 = content;
    };
    match rng.below(4) {
        what if what == 0 || others.is_empty() => {
            objects.remove(&name);
            format!("{name} lost")
        }
        1 => {
            damaged(content.slice(..place), objects);
            format!("{name} cut off at {place}")
        }
        2 => {
            let mut bytes = content.to_vec();
            bytes[place] ^= 1 << rng.below(8);
            damaged(bytes.into(), objects);
            format!("byte {place} of {name} changed")
        }
        _ => {
            let other = pick(&others, rng);
            damaged(objects[&other].1.clone(), objects);
            format!("{name} replaced by {other}")
        }
    }
}
