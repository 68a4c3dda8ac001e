//! Judges the archive by what clients were told, at the simulator's true time. Nothing here is
//! learned from the archive.
//!
//! Laws, as [`crate::laws`] lists them:
//!  - B1: the state restored for a time has every write that was answered before that time, and
//!    none that was sent after it. This also holds for a copy of the archive from the middle of the
//!    run, as it would be found after the loss of the cluster. Such a copy may refuse the time.
//!  - B5: an archive without a gap restores every acknowledged revision, and every time, from its
//!    first snapshot on and within the retention time.
//!
//! Times are compared with the tolerance of the members' clocks. A time at which a clock had jumped
//! may be refused, but must not be restored wrongly.
//!
//! Worked example: a put is answered at second 10, and the archive is copied at second 11, before
//! it has the put. The copy must refuse second 10.8.

use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_archive::inventory::{Inventory, Object, Target};
use holdfast_archive::time::Time;
use holdfast_core::api::request::Op;
use holdfast_core::id::{Position, Revision};
use holdfast_core::support::rng::Rng;

use super::wall_clocks::{BEHIND_MAX, JUMP_MIN};
use super::{KEPT_MS, Objects, SimArchive, WRONG, catalog, log_object};
use crate::clients::history::Outcome;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::hardware::clock::Moment;
use crate::laws::verifier::log_place;

/// The number of timestamps that are looked up in the archive, and in each copy of it.
const TIMES: u64 = 6;

/// The pause between two copies of the archive.
pub(super) const COPY_PAUSE: Duration = Duration::from_secs(7);

/// A moment must be in the archive once this many milliseconds have passed without a fault.
const ARCHIVED_MS: u64 = 8_000;

/// A request that is in the log, as its client has seen it.
struct LoggedRequest {
    /// Its command, as an index into the model's steps.
    step: usize,
    sent: Time,
    /// When the answer arrived, and the revision in it.
    answer: Option<(Time, Revision)>,
}

impl SimArchive {
    fn true_time(&self, moment: Moment) -> Time {
        self.clocks.at(moment)
    }

    fn logged_requests(&self, cx: &Context) -> impl Iterator<Item = LoggedRequest> {
        // A restore ignores changes of members, and their entries have no time.
        let is_restored = |step: usize| !matches!(cx.model().steps()[step].op, Op::Member(_));
        let steps =
            cx.verifier.requests().steps.iter().filter(move |(_, step)| is_restored(**step));
        steps.map(|(op, step)| {
            let record = cx.history().record(*op);
            let answer = match (&record.outcome, record.returned) {
                (Outcome::Answered(answer), Some(returned)) => {
                    Some((self.true_time(returned), answer.header.revision))
                }
                _ => None,
            };
            LoggedRequest { step: *step, sent: self.true_time(record.invoked), answer }
        })
    }

    /// Checks that clients could have seen, at `time`, the state after the entry `last`.
    pub(super) fn check_time(
        &self,
        time: Time,
        last: Position,
        cx: &Context,
    ) -> Result<(), String> {
        let steps = log_place(last.index).map_or(0, |place| cx.log()[place].steps_after);
        for LoggedRequest { step, sent, answer } in self.logged_requests(cx) {
            if step < steps && sent.since(time) > BEHIND_MAX {
                return Err(format!("{WRONG}entry {last} has a request that was sent at {sent}"));
            }
            if let Some((answered, revision)) = answer.filter(|one| step >= steps && one.0 < time) {
                let revision = revision.0;
                return Err(format!(
                    "{WRONG}it ends with entry {last}, and lacks a request that was answered at \
                     {answered} with revision {revision}"
                ));
            }
        }
        Ok(())
    }

    /// Whether `time` lies in a period whose entries may have unknown times because of a clock jump.
    pub(super) fn is_in_jump(&self, time: Time, cx: &Context) -> bool {
        let Some(jump) = &self.clocks.jump else { return false };
        let [from, until] = [jump.during.start, jump.during.end].map(|one| self.true_time(one));
        let (times, now) = (&self.entry_times, self.true_time(cx.now()));
        let is_ahead = |time: &Time| time.since(now) > JUMP_MIN / 2;
        let first = times.iter().position(|time| *time >= Time(from.0 - BEHIND_MAX));
        let before = times[..first.unwrap_or(times.len())].last().map_or(0, |time| time.0);
        let last = times.iter().rposition(is_ahead).map_or(0, |last| last + 1);
        let after = times[last..].iter().find(|time| **time >= until).unwrap_or(&now);
        (before.saturating_sub(BEHIND_MAX)..=after.0 + BEHIND_MAX).contains(&time.0)
    }

    /// Looks up the archive's entry for a time, and checks it. `Ok(Err(..))` means the archive refuses.
    fn look_up(
        &self,
        objects: &Objects,
        inventory: &Inventory,
        time: Time,
        now: Time,
        cx: &Context,
    ) -> Result<Result<(), String>, String> {
        match inventory.locate(time, now, &|log: &Object| log_object(objects, log)) {
            Ok(found) => self.check_time(time, found.last, cx).map(Ok),
            Err(why) => Ok(Err(why.text)),
        }
    }

    /// Checks B1 for the last seconds before each copy of the archive.
    pub(super) fn check_copies(&self, rng: &mut Rng, cx: &Context) -> Result<(), String> {
        for (made, objects) in &self.copies {
            let catalog = catalog(objects);
            // A copy without this timeline has only the timelines of an earlier run.
            let Some(inventory) = catalog.inventory(self.timeline) else { continue };
            let now = self.true_time(*made);
            let end = inventory.stretches().last().map_or(now, |last| last.last.time.min(now));
            let times = (1..TIMES).map(|_| Time(now.0 - rng.below(6_000)));
            for time in times.chain([end]) {
                let judged = self.look_up(objects, inventory, time, now, cx);
                drop(judged.map_err(|why| format!("{time} in the archive of {now}: {why}"))?);
            }
        }
        Ok(())
    }

    /// The range of true times that the archive must be able to restore, unless it has a gap.
    fn owed_times(&self, cx: &Context) -> Option<RangeInclusive<u64>> {
        let now = self.true_time(cx.now()).0;
        let begun = *self.store.borrow().begun.get(&self.timeline)?;
        Some(begun.0.max(now - KEPT_MS) + BEHIND_MAX..=now - ARCHIVED_MS)
            .filter(|times| !times.is_empty())
    }

    /// The revisions in the answers to the requests that the archive must contain.
    fn owed_revisions(&self, cx: &Context) -> Vec<Revision> {
        let Some(times) = self.owed_times(cx) else { return Vec::new() };
        let owed = self.logged_requests(cx).filter_map(|LoggedRequest { step, sent, answer }| {
            let (answered, revision) = answer?;
            // Skips multi-step calls whose answer names a later revision than that of their command.
            let is_own = revision == cx.model().steps()[step].revision;
            (is_own && times.contains(&sent.0) && times.contains(&answered.0)).then_some(revision)
        });
        owed.collect()
    }

    /// Checks that the archive has all required revisions and times (B5), and restores these times
    /// correctly (B1). The error names the law.
    pub(super) fn check_owed(
        &self,
        objects: &Objects,
        inventory: &Inventory,
        rng: &mut Rng,
        cluster: &Cluster,
        cx: &Context,
    ) -> Result<(), (&'static str, String)> {
        let Some(times) = self.owed_times(cx) else { return Ok(()) };
        let stretches = inventory.stretches();
        // A gap excuses only missing data before the last gapless stretch. That stretch is always
        // required.
        let excused = stretches
            .last()
            .filter(|_| self.may_have_gap(&stretches, cluster, cx))
            .map(|last| last.first);
        for revision in self.owed_revisions(cx) {
            let has = stretches
                .iter()
                .any(|one| (one.first.revision..=one.last.revision).contains(&revision));
            if !has && excused.is_none_or(|first| first.revision <= revision) {
                let revision = revision.0;
                return Err(("B5", format!("the acknowledged revision {revision} is missing")));
            }
        }
        let now = self.true_time(cx.now());
        let drawn = (1..TIMES).map(|_| rng.between(*times.start(), *times.end()));
        for time in drawn.chain([*times.end()]).map(Time) {
            let judged = self.look_up(objects, inventory, time, now, cx);
            let found = judged.map_err(|why| ("B1", format!("{time}: {why}")))?;
            let is_owed =
                !self.is_in_jump(time, cx) && excused.is_none_or(|first| first.time <= time);
            if let (Err(why), true) = (found, is_owed) {
                return Err(("B5", format!("{time} is refused: {why}")));
            }
        }
        Ok(())
    }

    /// Picks an acknowledged revision that the archive must contain, and does contain.
    pub(super) fn acknowledged(
        &self,
        inventory: &Inventory,
        rng: &mut Rng,
        cx: &Context,
    ) -> Option<Target> {
        let owed = self.owed_revisions(cx);
        let revision = *owed.get(rng.below(owed.len().max(1) as u64) as usize)?;
        let stretches = inventory.stretches();
        let mut offered = stretches.iter().map(|one| one.first.revision..=one.last.revision);
        offered.any(|one| one.contains(&revision)).then_some(Target::Revision(revision))
    }
}
