//! Finds the objects of one timeline that restore a moment, and the objects that are too old.
//!
//! A restore begins with a snapshot and applies the log after it. Log objects may overlap,
//! because a log object is first written small and then again with more entries, and because two members
//! may write the archive for a while.
//!
//! Laws:
//!  1. If several log objects have the next entry, the log object with the highest last term is used. The
//!     others may have entries that were never committed by a majority: Holdfast's first archives
//!     had no timelines, and went on after `--force-new-cluster`.
//!  2. The newest snapshot and everything after it are never too old.
//!  3. The revision in a log object's name may be too low, if its writer had restarted since those
//!     entries. So the log counts as reaching the highest revision that any of its log objects or
//!     snapshots names. If its last log object may have too low a name, a restore looks for the
//!     revision in that object.
//!
//! Worked example: there are snapshots after the entries 100 and 900, and the log from 101 to 1500.
//! A restore of the state after entry 700 takes the first snapshot and 600 entries.

use std::collections::BinaryHeap;

use holdfast_core::id::{Index, Position, Revision};
use holdfast_core::store::{Cause, FaultKind};

use crate::name::{Content, Moment, Name};
use crate::time::Time;

pub mod dates;
mod readable;

use dates::Dates;

/// The text appended to a revision in a message, if the log may have later revisions than its names
/// show (law 3).
const HIDDEN: &str = ", unless its last pieces have later revisions than their names say";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Object {
    pub name: Name,
    pub bytes: u64,
    /// When it was written, by the object store's clock.
    pub written: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Newest,
    /// Right after this revision.
    Revision(Revision),
    /// The last moment that is not later than this time.
    Time(Time),
}

/// The objects that restore a moment: a snapshot, and the log objects after it, in this
/// order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub base: Object,
    /// The log objects. Each may overlap the one before it.
    pub logs: Vec<Object>,
}

impl Plan {
    /// Describes the last revision that this plan restores, as far as the object names show it. The
    /// text ends a sentence that asks the operator for `--to-revision`.
    pub fn revision_advice(&self) -> String {
        let objects = || std::iter::once(&self.base).chain(&self.logs);
        let end = self.logs.last().unwrap_or(&self.base).name.end();
        let named = objects().fold(end.revision, |most, one| most.max(one.name.end().revision)).0;
        match repeats_revision(&end, objects()) {
            false => format!("the last one up to then is at most {named}"),
            true => format!(
                "the names in the archive reach {named}, and a restore of a single member prints \
                 the exact one"
            ),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Every moment of the last `age` milliseconds can be restored. `None`: every moment.
    pub age: Option<u64>,
    /// The size limit of a timeline. Beyond it, the oldest objects expire. `None`: no limit.
    pub bytes: Option<u64>,
}

/// A part of a timeline without a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// Its first snapshot.
    pub first: Moment,
    /// Its end. The stretch is complete up to this moment's time.
    pub last: Moment,
}

/// The objects of one timeline.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The snapshots, sorted by their last entry (term, then index), then by time.
    bases: Vec<Object>,
    /// The log objects, in the order of their first entries.
    logs: Vec<Object>,
    completions: Vec<Object>,
    /// The key records, the newest last.
    key_records: Vec<Object>,
}

impl Inventory {
    /// Sorts the objects of one timeline, which may come in any order.
    pub fn new(objects: impl IntoIterator<Item = Object>) -> Inventory {
        let Inventory { mut bases, mut logs, mut completions, mut key_records } =
            Inventory::default();
        for object in objects {
            match object.name.content {
                Content::Base(_) => bases.push(object),
                Content::Log { .. } => logs.push(object),
                Content::Complete(_) => completions.push(object),
                Content::Keys { .. } => key_records.push(object),
            }
        }
        key_records.sort_by_cached_key(|record| (record.name.end().time, record.name.to_string()));
        bases.sort_by_key(|base| (base.name.end().at, base.name.end().time));
        logs.sort_by_key(|log| (first_of(log), log.name.end().at));
        Inventory { bases, logs, completions, key_records }
    }

    /// Whether nothing can be restored.
    pub fn is_empty(&self) -> bool {
        self.bases.is_empty()
    }

    /// The snapshots, the newest last.
    pub fn bases(&self) -> &[Object] {
        &self.bases
    }

    /// The log objects, in the order of their first entries.
    pub fn logs(&self) -> &[Object] {
        &self.logs
    }

    /// The completion records, in any order.
    pub fn completions(&self) -> &[Object] {
        &self.completions
    }

    /// The key records, the newest last.
    pub(crate) fn key_records(&self) -> &[Object] {
        &self.key_records
    }

    /// The latest moment at which any object ends.
    pub fn last(&self) -> Option<Moment> {
        let ends = self.objects().map(|object| object.name.end());
        ends.max_by_key(|end| end.at)
    }

    /// Whether the timeline begins early enough to have the moment.
    pub fn has_begun(&self, target: Target) -> bool {
        match target {
            Target::Time(time) => Dates::of(self).base_for(time).is_some(),
            _ => self.bases.first().is_some_and(|first| is_before(&first.name.end(), target)),
        }
    }

    /// Whether the moment is between the beginning and the end of the timeline.
    pub fn spans(&self, target: Target) -> bool {
        let is_behind = |last: Moment| match target {
            Target::Newest => true,
            Target::Revision(revision) => {
                self.end().is_some_and(|end| end.revision >= revision) || last.revision >= revision
            }
            Target::Time(time) => Dates::of(self).reaches(time),
        };
        self.has_begun(target) && self.last().is_some_and(is_behind)
    }

    /// The first log object that ends after `end`. The log has a gap between `end` and that object.
    fn first_after_gap(&self, end: &Moment) -> Option<&Object> {
        self.logs.iter().find(|log| log.name.end().at > end.at)
    }

    /// The moments at which the log breaks off: at the end of the timeline, and before each gap.
    pub(crate) fn loose_ends(&self) -> Vec<Moment> {
        let mut reach = vec![Index(0)];
        for log in &self.logs {
            reach.push(log.name.end().at.index.max(reach[reach.len() - 1]));
        }
        let is_loose = |end: &Moment| {
            let begun = self.logs.partition_point(|log| first_of(log) <= end.at.index.next());
            reach[begun] <= end.at.index
        };
        self.objects().map(|object| object.name.end()).filter(is_loose).collect()
    }

    /// Snapshots and log objects.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.bases.iter().chain(&self.logs)
    }

    pub fn bytes(&self) -> u64 {
        self.objects().map(|object| object.bytes).sum()
    }

    /// The log objects that follow an entry without a gap.
    pub(crate) fn log_objects_after(&self, at: Position) -> Vec<Object> {
        let mut chosen = Vec::new();
        // Log objects that begin no later than the next entry. The one with the highest last entry is on
        // top.
        let mut usable = BinaryHeap::new();
        let (mut next, mut at) = (0, at);
        loop {
            while let Some(log) = self.logs.get(next).filter(|log| first_of(log) <= at.index.next())
            {
                usable.push((log.name.end().at, next));
                next += 1;
            }
            let best = loop {
                match usable.pop() {
                    // The log object ends in an earlier term, so it belongs to another history (law 1).
                    Some((end, _)) if end.term < at.term => break None,
                    Some((end, place)) if end.index > at.index => break Some((end, place)),
                    Some(_) => {}
                    None => break None,
                }
            };
            let Some((end, place)) = best else { return chosen };
            chosen.push(self.logs[place]);
            at = end;
        }
    }

    /// The objects that lead from a snapshot to the next one, or to the end.
    pub fn between(&self, base: &Object, next: Option<&Object>) -> Plan {
        let mut logs = self.log_objects_after(base.name.end().at);
        if let Some(next) = next {
            let end = next.name.end().at.index;
            let enough = logs.iter().position(|log| log.name.end().at.index >= end);
            logs.truncate(enough.map_or(logs.len(), |last| last + 1));
        }
        Plan { base: *base, logs }
    }

    /// The moment at which the log after the newest snapshot ends.
    pub fn end(&self) -> Option<Moment> {
        let base = self.bases.last()?;
        Some(self.end_after(base, &self.log_objects_after(base.name.end().at)))
    }

    /// The moment at which `logs` end (law 3). They must follow `base` without a gap.
    fn end_after(&self, base: &Object, logs: &[Object]) -> Moment {
        let end = logs.last().unwrap_or(base).name.end();
        let way = base.name.end().at..=end.at;
        let passed = self.bases.iter().chain(logs).map(|object| object.name.end());
        let passed = passed.filter(|one| way.contains(&one.at) && one.at.index <= end.at.index);
        Moment { revision: passed.fold(end.revision, |most, one| most.max(one.revision)), ..end }
    }

    /// Whether the log up to `end` may contain later revisions than its object names show. A
    /// snapshot at `end` rules that out, because a snapshot's name has the exact revision.
    fn may_hide_revisions(&self, end: &Moment) -> bool {
        repeats_revision(end, self.objects())
            && self.bases.iter().all(|base| base.name.end().at != end.at)
    }

    /// The text `--to-revision N` for the state at `end`, with a warning if N may be too low.
    fn flag_for(&self, end: &Moment) -> String {
        let doubt = if self.may_hide_revisions(end) { HIDDEN } else { "" };
        format!("--to-revision {}{doubt}", end.revision.0)
    }

    /// The stretches that can be restored, the oldest first. Gaps separate them.
    pub fn stretches(&self) -> Vec<Stretch> {
        let mut stretches: Vec<Stretch> = Vec::new();
        for base in &self.bases {
            let first = base.name.end();
            match stretches.last_mut() {
                Some(stretch) if first.at <= stretch.last.at => {}
                _ => {
                    let last = self.end_after(base, &self.log_objects_after(first.at));
                    stretches.push(Stretch { first, last });
                }
            }
        }
        // A restore refuses the times that come from a wrong clock. So a stretch that has only such
        // times is listed with the first time of the next stretch.
        let (dates, mut next) = (Dates::of(self), None);
        for stretch in stretches.iter_mut().rev() {
            *stretch = dates.dated(*stretch, next.unwrap_or(stretch.first.time));
            next = Some(stretch.first.time);
        }
        stretches
    }

    /// Whether the log after a snapshot reaches a moment.
    fn leads_to(&self, base: &Object, target: Target) -> bool {
        reaches(&self.end_after(base, &self.log_objects_after(base.name.end().at)), target)
    }

    /// The objects that restore a moment. For a time, [`Inventory::locate`] also finds the entry.
    /// For a revision, the log may turn out to end before it, because names can be inexact (law 3).
    ///
    /// # Errors
    /// The timeline cannot restore the moment. The text says why.
    pub fn plan(&self, target: Target) -> Result<Plan, Cause> {
        let wanted = match target {
            Target::Time(time) => return Dates::of(self).plan(time),
            Target::Revision(revision) => Some(revision),
            Target::Newest => None,
        };
        let is_early_enough = |base: &&Object| is_before(&base.name.end(), target);
        // Prefer an earlier snapshot. A snapshot at the wanted revision may include lease changes
        // that were made after that revision.
        let is_earlier = |base: &&Object| Some(base.name.end().revision) < wanted;
        let earlier = self.bases.iter().rev().find(is_earlier);
        let earlier = earlier.filter(|base| self.leads_to(base, target));
        let Some(base) = earlier.or(self.bases.iter().rev().find(is_early_enough)) else {
            let Some(first) = self.bases.first() else {
                return Err(refused("there is no snapshot in it yet"));
            };
            return Err(refused(format!(
                "its history begins later, with {}",
                describe(&first.name.end())
            )));
        };
        if reaches(&base.name.end(), target) {
            return Ok(Plan { base: *base, logs: Vec::new() });
        }
        let mut logs = self.log_objects_after(base.name.end().at);
        let end = self.end_after(base, &logs);
        match logs.iter().position(|log| reaches(&log.name.end(), target)) {
            Some(last) => logs.truncate(last + 1),
            None if reaches(&end, target) => {}
            None if target == Target::Newest => {
                if let Some(later) = self.first_after_gap(&end) {
                    let (last, later) = (describe(&end), describe(&later.name.end()));
                    return Err(refused(format!(
                        "the log has a gap between {last} and {later}; the last state before it is {}",
                        self.flag_for(&end)
                    )));
                }
            }
            None if logs.last().is_some_and(|last| self.may_hide_revisions(&last.name.end())) => {}
            None => {
                let later = self.bases.iter().find(|base| !is_before(&base.name.end(), target));
                let later = later.or(self.first_after_gap(&end));
                let Some(later) = later else {
                    return Err(refused(format!("it ends with {}", describe(&end))));
                };
                let (end, later) = (describe(&end), describe(&later.name.end()));
                return Err(refused(format!("it has a gap between {end} and {later}")));
            }
        }
        Ok(Plan { base: *base, logs })
    }

    /// The objects that can be deleted by `retention`.
    pub fn expired(&self, retention: Retention, now: Time) -> Vec<Object> {
        let mut kept = 0;
        if let Some(age) = retention.age {
            let is_old = |base: &Object| now.since(base.written) >= age;
            // A snapshot after a young one only looks old, because the clock was behind. A snapshot
            // dated far in the future does not count as young, or no later one would expire.
            let is_young = |base: &Object| !is_old(base) && base.written.since(now) < age;
            let young = self.bases.iter().position(is_young).unwrap_or(self.bases.len());
            kept = self.bases[..young].iter().rposition(is_old).unwrap_or(0);
        }
        while let Some(bytes) = retention.bytes
            && kept + 1 < self.bases.len()
            && self.from(kept).map(|object| object.bytes).sum::<u64>() > bytes
        {
            kept += 1;
        }
        let Some(first) = self.bases.get(kept).filter(|_| kept > 0) else { return Vec::new() };
        let first = first.name.end().at;
        let old = self.logs.iter().filter(|log| log.name.end().at <= first);
        let records = self.completions.iter().filter(|record| record.name.end().at < first);
        self.bases[..kept].iter().chain(old).chain(records).copied().collect()
    }

    /// The snapshot at the index `base`, the later snapshots, and the log after the first of them.
    fn from(&self, base: usize) -> impl Iterator<Item = &Object> {
        let first = self.bases[base].name.end().at;
        let logs = self.logs.iter().filter(move |log| log.name.end().at > first);
        self.bases[base..].iter().chain(logs)
    }
}

/// Whether an object that ends before `end` names the revision of `end`, or a later one. The revision of
/// `end` may then be too low: a writer that does not know it repeats an earlier one (law 3).
fn repeats_revision<'a>(end: &Moment, objects: impl Iterator<Item = &'a Object>) -> bool {
    let mut ends = objects.map(|object| object.name.end());
    ends.any(|other| other.at < end.at && other.revision >= end.revision)
}

fn first_of(object: &Object) -> Index {
    match object.name.content {
        Content::Log { first, .. } => first,
        _ => object.name.end().at.index,
    }
}

/// Whether a restore of `target` can begin with this moment.
fn is_before(moment: &Moment, target: Target) -> bool {
    match target {
        Target::Newest => true,
        Target::Revision(revision) => moment.revision <= revision,
        Target::Time(time) => moment.time <= time,
    }
}

/// Whether the log up to this moment is enough to restore `target`.
fn reaches(moment: &Moment, target: Target) -> bool {
    match target {
        Target::Newest => false,
        Target::Revision(revision) => moment.revision >= revision,
        Target::Time(time) => moment.time > time,
    }
}

/// The error for a target that the archive cannot restore.
fn refused(why: impl std::fmt::Display) -> Cause {
    FaultKind::Setting.because(why)
}

/// The moment as messages show it.
fn describe(moment: &Moment) -> String {
    format!("revision {} at {}", moment.revision.0, moment.time)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Timeline;

    fn moment(index: u64, term: u64) -> Moment {
        let revision = Revision(index as i64 * 10);
        Moment { at: Position::new(index, term), revision, time: Time(index * 1000) }
    }

    fn object(content: Content) -> Object {
        let name = Name { timeline: Timeline::FIRST, content };
        Object { name, bytes: 100, written: name.end().time }
    }

    fn base(index: u64, term: u64) -> Object {
        object(Content::Base(moment(index, term)))
    }

    fn log(first: u64, last: u64, term: u64) -> Object {
        object(Content::Log { first: Index(first), end: moment(last, term) })
    }

    fn names(plan: &Plan) -> (u64, Vec<u64>) {
        let index = |object: &Object| object.name.end().at.index.0;
        (index(&plan.base), plan.logs.iter().map(index).collect())
    }

    #[test]
    fn a_plan_has_the_snapshot_before_the_target_and_the_log_objects_up_to_it() {
        let inventory =
            Inventory::new([base(100, 1), base(900, 1), log(101, 800, 1), log(801, 1500, 1)]);
        let plan = |target| inventory.plan(target).map(|plan| names(&plan));
        assert_eq!(plan(Target::Revision(Revision(7000))), Ok((100, vec![800])));
        assert_eq!(plan(Target::Revision(Revision(8010))), Ok((100, vec![800, 1500])));
        assert_eq!(plan(Target::Revision(Revision(9000))), Ok((100, vec![800, 1500])));
        assert_eq!(plan(Target::Revision(Revision(1000))), Ok((100, vec![])));
        assert_eq!(plan(Target::Newest), Ok((900, vec![1500])));
        assert_eq!(plan(Target::Time(Time(1_500_000))), Ok((900, vec![1500])));
        assert!(
            plan(Target::Time(Time(1_600_000))).is_err_and(|why| why.text.contains("only up to"))
        );
        assert_eq!(plan(Target::Time(Time(700_500))), Ok((100, vec![800])));
        let early = plan(Target::Revision(Revision(999)));
        assert!(early.is_err_and(|why| why.text.contains("begins later, with revision 1000")));
        let late = plan(Target::Revision(Revision(15_001)));
        assert!(late.is_err_and(|why| why.text.contains("ends with revision 15000")));
    }

    #[test]
    fn a_moment_in_a_gap_is_refused() {
        let inventory =
            Inventory::new([base(100, 1), log(101, 200, 1), base(300, 1), log(301, 400, 1)]);
        let before = inventory.plan(Target::Time(Time(200_000))).expect("the gap begins behind it");
        assert_eq!(names(&before), (100, vec![200]));
        let lost = inventory.plan(Target::Time(Time(250_000))).expect_err("it is in the gap");
        assert!(
            lost.text.contains("between revision 2000") && lost.text.contains("revision 3000"),
            "{lost}"
        );
        let stretches = inventory.stretches();
        let ends: Vec<_> =
            stretches.iter().map(|one| (one.first.at.index.0, one.last.at.index.0)).collect();
        assert_eq!(ends, [(100, 200), (300, 400)]);
    }

    #[test]
    fn a_log_object_with_too_low_a_revision_hides_no_revision_of_a_snapshot() {
        let end = Moment { revision: Revision(1_200), ..moment(300, 1) };
        let late = object(Content::Log { first: Index(121), end });
        let inventory = Inventory::new([base(100, 1), log(101, 120, 1), late, base(200, 1)]);
        let ends = |inventory: &Inventory| -> Vec<i64> {
            inventory.stretches().iter().map(|stretch| stretch.last.revision.0).collect()
        };
        assert_eq!(ends(&inventory), [2_000]);
        let target = Target::Revision(Revision(1_500));
        assert!(inventory.spans(target));
        assert_eq!(inventory.plan(target).as_ref().map(names), Ok((100, vec![120, 300])));
        let hidden = inventory.plan(Target::Revision(Revision(2_001)));
        assert_eq!(hidden.as_ref().map(names), Ok((200, vec![300])), "the last piece may have it");
        let why = inventory.plan(Target::Time(Time(400_000))).expect_err("it ends earlier");
        assert!(why.text.ends_with(&format!("--to-revision 2000{HIDDEN}")), "{why}");
        assert_eq!(ends(&Inventory::new([late, base(200, 1)])), [2_000], "it ends after its start");
    }

    #[test]
    fn a_revision_is_looked_for_in_a_log_object_before_a_gap_that_repeats_a_revision() {
        let end = Moment { revision: Revision(1_200), ..moment(150, 1) };
        let late = object(Content::Log { first: Index(121), end });
        let plan = |last: Object| {
            let inventory = Inventory::new([base(100, 1), log(101, 120, 1), last, base(200, 1)]);
            inventory.plan(Target::Revision(Revision(1_600))).as_ref().map(names).map_err(drop)
        };
        assert_eq!(plan(late), Ok((100, vec![120, 150])));
        assert_eq!(plan(log(121, 150, 1)), Err(()), "the name of this piece is exact");
    }

    #[test]
    fn the_advice_gives_no_upper_bound_if_the_last_log_object_repeats_a_revision() {
        let advice =
            |logs: &[Object]| Plan { base: base(100, 1), logs: logs.to_vec() }.revision_advice();
        let named = |first, last, revision| {
            let end = Moment { revision: Revision(revision), ..moment(last, 1) };
            object(Content::Log { first: Index(first), end })
        };
        let bound = |revision| format!("the last one up to then is at most {revision}");
        assert_eq!(advice(&[]), bound(1_000));
        assert_eq!(advice(&[log(101, 120, 1)]), bound(1_200));
        assert_eq!(advice(&[named(101, 120, 1_000), log(121, 150, 1)]), bound(1_500));
        let doubt = "the names in the archive reach 1200, and a restore of a single member prints the exact one";
        for revision in [1_200, 1_100] {
            assert_eq!(advice(&[log(101, 120, 1), named(121, 150, revision)]), doubt);
        }
    }

    #[test]
    fn log_objects_may_overlap_and_be_duplicated() {
        let logs = [log(11, 20, 1), log(11, 30, 1), log(11, 30, 1), log(25, 60, 2), log(31, 40, 1)];
        let inventory = Inventory::new(logs.into_iter().chain([base(10, 1)]));
        assert_eq!(
            names(&inventory.plan(Target::Newest).expect("there is a base")),
            (10, vec![30, 60])
        );
        assert_eq!(inventory.end().map(|end| end.at), Some(Position::new(60, 2)));
    }

    #[test]
    fn a_restore_does_not_follow_the_entries_of_an_abandoned_history() {
        // Entries 41 to 50 of term 1 were lost with the majority. Term 2 went on from 40.
        let inventory = Inventory::new([base(10, 1), log(11, 50, 1), base(45, 2), log(46, 48, 2)]);
        assert_eq!(
            names(&inventory.plan(Target::Newest).expect("there is a base")),
            (45, vec![48])
        );
    }

    #[test]
    fn only_objects_that_no_restore_needs_expire() {
        let all = [
            base(100, 1),
            log(101, 200, 1),
            log(201, 350, 1),
            base(300, 1),
            log(351, 400, 1),
            base(390, 1),
        ];
        let inventory = Inventory::new(all);
        let expired = |age, bytes| {
            let expired = inventory.expired(Retention { age, bytes }, Time(400_000));
            expired.iter().map(|object| object.name.end().at.index.0).collect::<Vec<_>>()
        };
        assert_eq!(expired(None, None), []);
        assert_eq!(expired(Some(100_000), None), [100, 200]);
        assert_eq!(expired(Some(300_000), None), [] as [u64; 0]);
        assert_eq!(expired(None, Some(400)), [100, 200]);
        assert_eq!(expired(Some(0), Some(0)), [100, 300, 200, 350], "the newest snapshot stays");
    }
}
