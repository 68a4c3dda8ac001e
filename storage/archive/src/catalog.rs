//! Finds the timeline of an archive that has a wanted moment, and the objects that can be deleted.
//!
//! A cluster has one timeline until it is restored or started with `--force-new-cluster`. Then it
//! writes a new timeline, and the old one stays as it is. So the cluster can keep the archive's
//! URL, and the old history can still be restored.
//!
//! Laws:
//!  1. If several timelines contain the wanted moment, the one with the highest number is
//!     restored. The newest moment is the end of the timeline that was written last.
//!  2. Two timelines are *rivals* if their clusters ran at the same time, as production and a test
//!     of a restore do. Only the operator knows which of them counts.
//!  3. A cluster deletes another timeline only if a restore has replaced that timeline.
//!
//! Worked example: a cluster archives the revisions 1 to 900. It is restored at revision 500, and
//! goes on to revision 700. A restore of revision 600 takes the second timeline. A restore of
//! revision 800 or 100 takes the first.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use holdfast_core::fencing::marker::Marker;
use holdfast_core::id::{Index, Revision};
use holdfast_core::store::{Cause, FaultKind};

use crate::inventory::dates::FAR_MS;
use crate::inventory::{Inventory, Object, Plan, Retention, Target};
use crate::name::{Content, Moment, Owner, Timeline};
use crate::time::Time;

/// A timeline counts as restored from another if it begins this many revisions or more after that
/// one ends.
const RAISED_MIN: i64 = 100_000_000;

/// The archive's objects in an object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Snapshots and log objects.
    pub objects: Vec<Object>,
    /// The members of the clusters that write the timelines.
    pub owners: Vec<Owner>,
    /// When each timeline got its first owner, by the object store's clock. Owners never expire, so
    /// this time outlasts the timeline's first snapshot.
    pub begun: BTreeMap<Timeline, Time>,
}

impl Listing {
    /// Keeps only what a member needs to continue the archive, and drops the older log objects.
    /// `None` keeps all timelines, each with the log objects that end after its newest snapshot.
    /// Otherwise it keeps one timeline, with the log objects that end after the given index.
    pub fn surveyed(mut self, scope: Option<(Timeline, Index)>) -> Listing {
        let is_selected = |timeline| scope.is_none_or(|(selected, _)| selected == timeline);
        let mut newest: BTreeMap<Timeline, Index> = BTreeMap::new();
        for Object { name, .. } in &self.objects {
            if let Content::Base(end) = name.content {
                let index = newest.entry(name.timeline).or_default();
                *index = end.at.index.max(*index);
            }
        }
        newest.extend(scope);
        self.owners.retain(|owner| is_selected(owner.timeline));
        self.objects.retain(|Object { name, .. }| {
            let is_old = matches!(name.content, Content::Log { .. })
                && newest.get(&name.timeline).is_some_and(|after| name.end().at.index <= *after);
            is_selected(name.timeline) && !is_old
        });
        self
    }
}

#[derive(Clone, Debug, Default)]
pub struct Catalog {
    inventories: BTreeMap<Timeline, Inventory>,
    owners: BTreeSet<Owner>,
    begun: BTreeMap<Timeline, Time>,
}

impl Catalog {
    /// Sorts the objects by timeline. The listing may have any order.
    pub fn new(listing: Listing) -> Catalog {
        let mut timelines: BTreeMap<Timeline, Vec<Object>> = BTreeMap::new();
        for owner in &listing.owners {
            timelines.entry(owner.timeline).or_default();
        }
        for object in listing.objects {
            timelines.entry(object.name.timeline).or_default().push(object);
        }
        let inventories =
            timelines.into_iter().map(|(one, objects)| (one, Inventory::new(objects)));
        let owners = listing.owners.into_iter().collect();
        Catalog { inventories: inventories.collect(), owners, begun: listing.begun }
    }

    /// The timelines, the oldest first.
    pub fn timelines(&self) -> impl DoubleEndedIterator<Item = (Timeline, &Inventory)> + Clone {
        self.inventories.iter().map(|(timeline, inventory)| (*timeline, inventory))
    }

    pub fn inventory(&self, timeline: Timeline) -> Option<&Inventory> {
        self.inventories.get(&timeline)
    }

    pub fn owners(&self) -> &BTreeSet<Owner> {
        &self.owners
    }

    /// The births (ids of the data directories) of the members that own a timeline. Archives older
    /// than the timeline feature have no owners.
    pub fn owners_of(&self, timeline: Timeline) -> impl Iterator<Item = u64> {
        let of_it = self.owners.iter().filter(move |owner| owner.timeline == timeline);
        of_it.map(|owner| owner.birth)
    }

    /// The objects that restore a moment, from the given timeline or from any.
    ///
    /// # Errors
    /// The archive cannot restore the moment. The text says why.
    pub fn plan(&self, target: Target, timeline: Option<Timeline>) -> Result<Plan, Cause> {
        if let Some(timeline) = timeline {
            let inventory = self.inventories.get(&timeline);
            let inventory = inventory.ok_or_else(|| {
                FaultKind::Setting.because(format!("there is no timeline {}", timeline.0))
            })?;
            return inventory.plan(target);
        }
        let Some((_, newest)) = self.newest() else { return Inventory::default().plan(target) };
        let find = |has_it: &dyn Fn(&Inventory) -> bool| {
            self.inventories.values().rev().find(|inventory| has_it(inventory))
        };
        let found = match target {
            Target::Newest => None,
            Target::Revision(_) => find(&|inventory| inventory.spans(target)),
            // If no timeline spans the time, use the last written one that has begun by then. Its
            // error says up to when it is complete.
            Target::Time(_) => find(&|inventory| inventory.spans(target)).or_else(|| {
                last_written(self.timelines().filter(|(_, one)| one.has_begun(target)))
                    .map(|(_, one)| one)
            }),
        };
        found.unwrap_or(newest).plan(target)
    }

    /// Whether the cluster that writes `timeline` has probably started empty: it was not restored,
    /// and it shares no member with the cluster that wrote `earlier`.
    fn is_stranger(&self, timeline: Timeline, earlier: Timeline) -> bool {
        // A forced start does not show that a cluster has the earlier data: an empty cluster can be
        // forced, too.
        let is_heir = |birth: u64| {
            matches!(Marker::decode(birth), Some(Marker::Restored(_)))
                || self.owners.contains(&Owner { timeline: earlier, birth })
        };
        let mut owners = self.owners_of(timeline).peekable();
        earlier < timeline && owners.peek().is_some() && !owners.any(is_heir)
    }

    /// Finds an earlier timeline that also contains `target`, and whose data `timeline` began without.
    pub fn hidden_by(&self, timeline: Timeline, target: Target) -> Option<Timeline> {
        let first = self.inventory(timeline)?.bases().first()?.name.end();
        let is_lost = |end: Moment| {
            // New owners alone do not prove that data was lost: members may have been replaced one
            // by one, and earlier releases write no owner object for a restore.
            let rise = first.revision.0.saturating_sub(end.revision.0);
            let goes_on = rise >= RAISED_MIN || (rise >= 0 && first.at.term > end.at.term);
            end.revision > Revision(1) && !goes_on
        };
        let hidden = self.timelines().filter(|(earlier, inventory)| {
            self.is_stranger(timeline, *earlier)
                && inventory.spans(target)
                && inventory.last().is_some_and(is_lost)
        });
        hidden.map(|(earlier, _)| earlier).next_back()
    }

    /// The timelines that were written at the same time as `timeline`, and that the operator may
    /// mean by `target` (law 2). A rival that ends before a wanted time counts, because it may be
    /// the cluster that has failed.
    pub fn rivals(&self, timeline: Timeline, target: Target) -> Vec<Timeline> {
        let Some(own) = self.period(timeline) else { return Vec::new() };
        let is_rival = |one: Timeline, other: &Inventory| {
            let may_be_meant = match target {
                Target::Revision(_) => other.spans(target),
                Target::Newest | Target::Time(_) => other.has_begun(target),
            };
            may_be_meant
                && self.period(one).is_some_and(|it| it.start < own.end && own.start < it.end)
        };
        let rivals =
            self.timelines().filter(|(one, other)| *one != timeline && is_rival(*one, other));
        rivals.map(|(rival, _)| rival).collect()
    }

    /// Whether the cluster of `own` was restored after the cluster of `earlier` had ended. A timeline
    /// that was left in any other way may have the only copy of acknowledged writes (law 3).
    fn has_replaced(&self, own: Timeline, earlier: Timeline) -> bool {
        let is_restored = self.owners_of(own).any(|birth| {
            matches!(Marker::decode(birth), Some(Marker::Restored(_)))
                && !self.owners.contains(&Owner { timeline: earlier, birth })
        });
        let Some((later, before)) = self.period(own).zip(self.period(earlier)) else {
            return false;
        };
        earlier < own && is_restored && before.end <= later.start
    }

    /// When the cluster of a timeline ran, also if its first objects have expired.
    fn period(&self, timeline: Timeline) -> Option<Range<Time>> {
        let Range { start, end } = period(self.inventory(timeline)?)?;
        Some(self.begun.get(&timeline).map_or(start, |begun| start.min(*begun))..end)
    }

    /// The timeline that was written last.
    pub fn newest(&self) -> Option<(Timeline, &Inventory)> {
        last_written(self.timelines())
    }

    /// The timeline with the newest state. `now` is the time on the machine that restores. If the
    /// latest time in the archive is far ahead of `now`, the highest non-empty timeline is chosen.
    pub fn newest_at(&self, now: Time) -> Option<Timeline> {
        let (newest, inventory) = self.newest()?;
        if inventory.last()?.time.since(now) <= FAR_MS {
            return Some(newest);
        }
        self.timelines().rfind(|(_, one)| one.last().is_some()).map(|(timeline, _)| timeline)
    }

    /// The objects that can be deleted by `retention`, for the cluster that writes the timeline
    /// `own`. `time` is the member's clock.
    ///
    /// A timeline that `own` has replaced is removed as a whole, once `own` covers the retention
    /// time. Until then it may be needed to restore a moment before `own` began. A cluster that was
    /// started by mistake must not displace needed data. So the size limit applies to each timeline
    /// separately.
    pub fn expired(&self, own: Timeline, retention: Retention, time: Time) -> Vec<Object> {
        let Some(inventory) = self.inventories.get(&own) else { return Vec::new() };
        let last_write =
            |inventory: &Inventory| inventory.objects().map(|object| object.written).max();
        // The objects are dated by the object store's clock, so their newest date serves as the current
        // time. It is capped at the member's time, so that one wrong date cannot expire everything.
        let now =
            self.inventories.values().filter_map(last_write).max().unwrap_or_default().min(time);
        let covered = inventory.bases().first().map_or(0, |first| now.since(first.written));
        let is_old =
            |last: Time| retention.age.is_some_and(|age| covered.min(now.since(last)) >= age);
        let others = self.timelines().filter(|(one, _)| self.has_replaced(own, *one));
        let old = others.filter(|(_, other)| last_write(other).is_some_and(is_old));
        let old = old.flat_map(|(_, other)| other.objects().chain(other.completions()).copied());
        inventory.expired(retention, now).into_iter().chain(old).collect()
    }

    pub fn bytes(&self) -> u64 {
        self.inventories.values().map(Inventory::bytes).sum()
    }

    /// The highest revision that any object has.
    pub fn newest_revision(&self) -> Revision {
        let ends = self.inventories.values().filter_map(Inventory::last);
        ends.map(|end| end.revision).max().unwrap_or_default()
    }
}

/// From when until when a cluster ran, as far as its objects show. The completion records count,
/// because an idle cluster writes nothing else.
///
/// An object has the earlier of its two times. The time in its name is too late if the leader's
/// clock was ahead. The time of the object store is too late if the archive was copied.
fn period(inventory: &Inventory) -> Option<Range<Time>> {
    let time = |object: &Object| object.name.end().time.min(object.written);
    let end = inventory.objects().chain(inventory.completions()).map(time).max()?;
    Some(inventory.bases().first().map_or(end, time)..end)
}

/// The timeline with the latest entry.
fn last_written<'h>(
    timelines: impl Iterator<Item = (Timeline, &'h Inventory)>,
) -> Option<(Timeline, &'h Inventory)> {
    let written = timelines.filter(|(_, inventory)| inventory.last().is_some());
    written.max_by_key(|(_, inventory)| inventory.last().map(|end| end.time))
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::Position;

    use super::*;
    use crate::name::Name;

    const RESTORED: Owner = Owner { timeline: Timeline(2), birth: 0xffff_ff01_0000_0004 };

    fn objects(timeline: u32, index: u64, revisions: (i64, i64), times: (u64, u64)) -> [Object; 2] {
        let object = |content| {
            let name = Name { timeline: Timeline(timeline), content };
            Object { name, bytes: 100, written: name.end().time }
        };
        let end = |index, revision, time| {
            let at = Position::new(index, 1);
            Moment { at, revision: Revision(revision), time: Time(time) }
        };
        let first = end(index, revisions.0, times.0);
        let last = end(index + 9, revisions.1, times.1);
        [object(Content::Base(first)), object(Content::Log { first: Index(index + 1), end: last })]
    }

    #[test]
    fn a_moment_is_restored_from_the_newest_timeline_that_has_it() {
        let [first, second] = [(1, 50, (1, 900), (10, 90)), (2, 2, (500, 700), (200, 290))];
        let catalog = [first, second]
            .map(|(one, index, revisions, times)| objects(one, index, revisions, times));
        let catalog = Catalog::new(Listing { objects: catalog.concat(), ..Listing::default() });
        let timeline = |target| catalog.plan(target, None).map(|plan| plan.base.name.timeline.0);
        let revision = |revision| timeline(Target::Revision(Revision(revision)));
        let time = |time| timeline(Target::Time(Time(time)));
        assert_eq!([600, 800, 100, 700].map(revision), [2, 1, 1, 2].map(Ok));
        assert_eq!([200, 290, 90, 50].map(time), [2, 2, 1, 1].map(Ok));
        assert!(time(199).is_err() && time(1000).is_err(), "the clusters may have gone on");
        assert_eq!(timeline(Target::Newest), Ok(2));
        let early = time(9).expect_err("nothing was written yet");
        assert!(early.text.contains("begins later, with revision 500"), "{early}");
        let late = revision(901).expect_err("no timeline has it");
        assert!(late.text.contains("ends with revision 700"), "{late}");
        assert_eq!((catalog.bytes(), catalog.newest_revision()), (400, Revision(900)));
    }

    #[test]
    fn a_timeline_that_has_ended_while_its_clock_was_far_ahead_is_not_the_newest() {
        let newest = |end| {
            let both = [objects(1, 50, (1, 900), (0, end)), objects(2, 2, (500, 700), (20, 30))];
            let catalog = Catalog::new(Listing { objects: both.concat(), ..Listing::default() });
            catalog.newest_at(Time(50)).map(|timeline| timeline.0)
        };
        assert_eq!([10, 40, Time::DAY].map(newest), [2, 1, 2].map(Some));
    }

    #[test]
    fn an_empty_start_hides_no_timeline_and_only_a_restore_removes_one() {
        let verdict = |revision, births: &[u64]| {
            let second = objects(2, 2, (revision, revision + 5), (Time::DAY, 2 * Time::DAY));
            let owners = births.iter().map(|birth| Owner { timeline: Timeline(2), birth: *birth });
            let owners = owners.chain([Owner { timeline: Timeline(1), birth: 1 }]).collect();
            let objects = [objects(1, 50, (1, 9), (0, 9)), second].concat();
            let catalog = Catalog::new(Listing { objects, owners, ..Listing::default() });
            let retention = Retention { age: Some(1), bytes: None };
            let expired = catalog.expired(Timeline(2), retention, Time(3 * Time::DAY));
            (catalog.hidden_by(Timeline(2), Target::Newest), expired.len())
        };
        for revision in [1, 4, 50] {
            assert_eq!(
                verdict(revision, &[2]),
                (Some(Timeline(1)), 0),
                "it begins with r{revision}"
            );
        }
        assert_eq!(verdict(4, &[1, 2]), (None, 0), "a member was rolled back");
        assert_eq!(verdict(4, &[2, 0xffff_ff01_0000_0004]), (None, 2), "it was restored");
        let forced = 0xffff_ff02_0000_0004;
        assert_eq!(
            verdict(4, &[2, forced]),
            (Some(Timeline(1)), 0),
            "it began empty, and was forced"
        );
        assert_eq!(verdict(4, &[1, forced]), (None, 0), "one of its members was forced");
        assert_eq!(verdict(1_000_000_004, &[2]), (None, 0), "an earlier release has restored it");
    }

    #[test]
    fn timelines_that_were_written_at_the_same_time_are_rivals() {
        type Change = fn(&mut Object);
        let rivals = |drill: (u64, u64), change: Change, timeline, target| {
            let both = [objects(1, 50, (1, 900), (10, 90)), objects(2, 2, (800, 2_000), drill)];
            let mut objects = both.concat();
            objects.iter_mut().for_each(change);
            let catalog = Catalog::new(Listing { objects, ..Listing::default() });
            catalog.rivals(Timeline(timeline), target).len()
        };
        let is_copied: Change = |object| object.written = Time(1_000 - object.name.end().time.0);
        let is_ahead: Change = |object| {
            if let (Timeline(2), Content::Base(end) | Content::Log { end, .. }) =
                (object.name.timeline, &mut object.name.content)
            {
                end.time.0 += Time::DAY;
            }
        };
        for change in [|_: &mut Object| (), is_copied, is_ahead] {
            for (drill, count) in [((40, 60), 1), ((40, 120), 1), ((95, 120), 0)] {
                let found = [1, 2].map(|timeline| rivals(drill, change, timeline, Target::Newest));
                assert_eq!(found, [count; 2], "the second timeline has the times {drill:?}");
            }
        }
        let of = |timeline, target| rivals((40, 120), |_| (), timeline, target);
        let time = |timeline, time| of(timeline, Target::Time(Time(time)));
        assert_eq!([time(1, 30), time(2, 50), time(2, 100)], [0, 1, 1]);
        let revision = |timeline, revision| of(timeline, Target::Revision(Revision(revision)));
        assert_eq!([revision(1, 700), revision(2, 850), revision(2, 1_000)], [0, 1, 0]);

        let both = [objects(1, 50, (1, 900), (10, 90)), objects(2, 2, (800, 2_000), (95, 120))];
        let begun = [(Timeline(2), Time(40))].into();
        let expired = Catalog::new(Listing { objects: both.concat(), begun, ..Listing::default() });
        assert_eq!(expired.rivals(Timeline(2), Target::Newest), [Timeline(1)]);
    }

    #[test]
    fn a_rollback_of_a_restored_cluster_keeps_the_timeline_with_the_lost_writes() {
        let both = [objects(1, 50, (1, 9), (0, 9)), objects(2, 2, (4, 7), (20, Time::DAY))];
        let owners = vec![Owner { timeline: Timeline(1), ..RESTORED }, RESTORED];
        let catalog =
            Catalog::new(Listing { objects: both.concat(), owners, ..Listing::default() });
        let retention = Retention { age: Some(1), bytes: None };
        assert_eq!(catalog.expired(Timeline(2), retention, Time(Time::DAY)), []);
    }

    #[test]
    fn old_timelines_are_removed_as_a_whole() {
        let day = 24 * 60 * 60 * 1000;
        let [first, second] =
            [objects(1, 50, (1, 900), (0, 9)), objects(2, 2, (500, 700), (day, 2 * day))];
        let (objects, owners) = ([first, second].concat(), vec![RESTORED]);
        let catalog = Catalog::new(Listing { objects, owners, ..Listing::default() });
        let expired = |own, age, bytes| {
            let expired = catalog.expired(Timeline(own), Retention { age, bytes }, Time(3 * day));
            expired.iter().map(|object| object.name.timeline.0).collect::<Vec<_>>()
        };
        assert_eq!(expired(2, None, None), []);
        assert_eq!(expired(2, Some(day + 1), None), [], "the second one began a day ago");
        assert_eq!(expired(2, Some(day), None), [1, 1]);
        assert_eq!(expired(2, None, Some(100)), [], "only a new snapshot makes old ones unneeded");
        assert_eq!(expired(1, Some(1), None), [], "the other cluster still writes");
    }
}
