//! Finds out from short listings ("surveys") which of the member's entries the archive lacks.
//!
//! A member that begins to write first surveys all timelines, to find its own. Then it surveys that
//! timeline from the beginning of its log, or from the newest snapshot if that is older. Later
//! surveys cover only the end of the timeline.
//!
//! No file records how far the archive has got. After a start, the member keeps its whole log until
//! a survey has shown that. Only the removal of expired objects lists the whole archive.
//!
//! Law: a member skips entries that the archive lacks only if no restore could safely reach them.
//! That is so if the preceding entry is missing too, or may belong to another history. A timeline
//! gets two histories if a rolled-back member cannot compare them, and continues after a gap.
//!
//! Worked example: the log has the entries 600 to 1000. The archive has the entries up to 700, a
//! snapshot at 900, and the entries up to 950. The member writes 701 to 900, and goes on with 951.

use std::time::Duration;

use holdfast_core::id::Index;
use holdfast_core::time::Instant;

use super::{Archiver, Base, Charge, Gap, Order, UnderWay};
use crate::catalog::Catalog;
use crate::inventory::{Inventory, Object};
use crate::name::{Content, Moment, Name, Timeline};

impl Archiver {
    /// The listing that the writing member needs before it writes, if any.
    pub(super) fn survey(&mut self, now: Instant) -> Option<Order> {
        if let Some((timeline, after)) = self.resume.take() {
            self.under_way = Some(UnderWay::Resume(timeline));
            return Some(Order::Survey(Some((timeline, after))));
        }
        // A listing would not show a first snapshot that is still being written.
        let is_due = now >= self.next_search && (self.has_base() || self.saving.is_none());
        if self.charge.is_none() || is_due {
            self.under_way = Some(UnderWay::Search { may_begin: self.may_begin(now) });
            // If the survey fails, writes go on until the next attempt.
            self.next_search = self.after_look(now);
            return Some(Order::Survey(None));
        }
        if !self.has_base() || now < self.next_look {
            return None;
        }
        self.next_look = self.after_look(now);
        Some(self.look())
    }

    /// The time at which to repeat a listing that begins now. After a failure the pause is longer,
    /// to leave time for a write.
    fn after_look(&self, now: Instant) -> Instant {
        now + self.pace.look + if self.failures > 0 { self.pace.patience } else { Duration::ZERO }
    }

    /// Lists the end of the member's timeline, or searches for that timeline if it is unknown.
    pub(super) fn look(&mut self) -> Order {
        let after = Index(self.archived().0.saturating_sub(1));
        let search = UnderWay::Search { may_begin: false };
        let look = |timeline| UnderWay::Look(timeline, self.archived());
        self.under_way = Some(self.timeline().map_or(search, look));
        Order::Survey(self.timeline().map(|timeline| (timeline, after)))
    }

    pub(super) fn surveyed(&mut self, now: Instant, survey: UnderWay, catalog: Catalog) {
        let ends = catalog.timelines().flat_map(|(_, inventory)| match survey {
            UnderWay::Search { .. } => Vec::from_iter(inventory.last()),
            _ => inventory.loose_ends(),
        });
        if let Some(index) = ends.filter_map(|end| self.unread(end.at.index)).max() {
            return self.read_anchor(index, Some(Box::new((survey, catalog))));
        }
        if self.is_emptied(&catalog) && self.may_begin(now) {
            self.report(Gap::Emptied);
        }
        match survey {
            UnderWay::Search { may_begin } => self.searched(now, &catalog, may_begin),
            // `--force-new-cluster` was applied meanwhile.
            _ if self.timeline().is_none() => {}
            UnderWay::Resume(timeline) => self.resumed(now, timeline, &catalog),
            // The member has forgotten its position in the archive meanwhile. This listing omits
            // the earlier log objects, which would look like a gap.
            UnderWay::Look(_, from) if self.archived() < from => self.next = now,
            UnderWay::Look(timeline, _) => self.looked(now, timeline, &catalog),
            _ => unreachable!("{survey:?} is no survey"),
        }
    }

    /// Whether the archive was emptied: the member's timeline has lost owner objects and its oldest
    /// snapshot. A newer snapshot may exist, because the member may have written one since.
    fn is_emptied(&self, catalog: &Catalog) -> bool {
        let Some((own, oldest)) = self.timeline().zip(self.oldest_base) else { return false };
        let has_oldest = catalog.inventory(own).and_then(oldest_base) == Some(oldest);
        !(has_oldest || self.timelines.still_owns(catalog))
    }

    fn searched(&mut self, now: Instant, catalog: &Catalog, may_begin: bool) {
        let may_begin = may_begin && self.may_begin(now);
        let known = self.timeline();
        let Some(timeline) = self.timelines.choose(catalog, &self.backlog, may_begin) else {
            self.forget_archive();
            self.next = now + if self.leads { self.pace.pause } else { self.pace.look };
            return self.give_up_stop();
        };
        self.charge.take_if(|_| known != Some(timeline));
        let newest = catalog.inventory(timeline).and_then(|inventory| inventory.bases().last());
        let before = Index(self.backlog.before().index.0.saturating_sub(1));
        let after = newest.map_or(before, |base| base.name.end().at.index.min(before));
        self.resume = Some((timeline, after));
    }

    /// Resumes archiving at the first entry that the archive lacks. If this member's log cannot
    /// continue the archive without a gap, the archive needs a new snapshot instead.
    fn resumed(&mut self, now: Instant, timeline: Timeline, catalog: &Catalog) {
        if !self.timelines.continues(catalog, &self.backlog) {
            // The archive has changed since the listing of all timelines, or is ahead of this member.
            self.charge = None;
            self.next = now + self.pace.pause;
            return self.give_up_stop();
        }
        let inventory = catalog.inventory(timeline).cloned().unwrap_or_default();
        (self.next_look, self.next_search) = (now + self.pace.look, now + self.pace.clean);
        self.completion.set_stored(inventory.completions());
        self.keys.listed(&inventory);
        let (before, end) = (self.backlog.before(), inventory.end());
        let usable = end.zip(inventory.bases().last()).filter(|(end, _)| end.at >= before);
        let Some(((end, newest), archived)) = usable.zip(self.reach(&inventory, before.index))
        else {
            self.forget_archive();
            self.charge = Some(Charge::default());
            if !self.leads {
                // A follower can write a snapshot only if a leader has dated the follower's last
                // entry. So it soon lists the archive again, to find another member's snapshot.
                self.next_search = self.next_look;
            }
            match end {
                _ if !self.may_begin(now) => self.give_up_stop(),
                Some(end) => self.report(Gap::After(end)),
                None if self.oldest_base.is_some() => self.report(Gap::Emptied),
                None => {}
            }
            return;
        };
        let (oldest, first) = (oldest_base(&inventory), newest.name.end());
        let made = now - Duration::from_millis(end.time.since(first.time));
        self.charge = Some(Charge {
            base: Some(Base { at: first.at, made, bytes: newest.bytes }),
            log_bytes: inventory.log_objects_after(first.at).iter().map(|log| log.bytes).sum(),
            ahead: inventory.last().is_some_and(|last| last.at > archived.at).then_some(inventory),
            ..Charge::default()
        });
        (self.archived, self.oldest_base) = (archived, oldest);
        (self.incomplete_since, self.is_gap_counted) = (None, false);
    }

    /// Like [`reach`], but never returns a moment at which the archive may have another history.
    fn reach(&self, inventory: &Inventory, before: Index) -> Option<Moment> {
        let is_doubtful =
            |end: &Moment| self.backlog.at(end.at.index).is_some() && !self.backlog.proves(end);
        let doubtful = inventory.loose_ends().into_iter().filter(is_doubtful);
        reach(inventory, doubtful.map(|end| end.at.index.next()).fold(before, Index::max))
    }

    fn looked(&mut self, now: Instant, timeline: Timeline, catalog: &Catalog) {
        let inventory = catalog.inventory(timeline).filter(|_| self.timelines.still_owns(catalog));
        // A machine that is rolled back with its memory does not restart, so each listing must
        // check the history.
        let inventory =
            inventory.filter(|inventory| !self.timelines.is_foreign(inventory, &self.backlog));
        if inventory.is_none() && self.charge.is_none() {
            self.timelines.forget_own();
        }
        let reached = inventory.and_then(|inventory| self.reach(inventory, self.archived()));
        self.oldest_base = inventory.and_then(oldest_base).or(self.oldest_base);
        let Some(base) = self.charge.as_ref().and_then(|charge| charge.base) else {
            self.archived = reached.unwrap_or(self.archived);
            self.failures = 0;
            // The member may have become the leader meanwhile, or may be stopping.
            let is_urgent = self.is_in_charge(now);
            self.next = if is_urgent { now } else { now + self.pace.look };
            return;
        };
        self.next_look = now + self.pace.look;
        // Only the known snapshot shows that the archive was not emptied. Another member may have
        // written a later snapshot to an emptied archive.
        let has_base = |inventory: &&Inventory| {
            inventory.bases().iter().any(|one| one.name.end().at == base.at)
        };
        match inventory.filter(has_base) {
            Some(inventory) if with_entry(inventory, self.archived()).is_some() => {
                self.completion.set_stored(inventory.completions());
                self.keys.listed(inventory);
            }
            // Objects have disappeared, or are of another history. A search shows which.
            _ => self.forget_archive(),
        }
    }
}

fn oldest_base(inventory: &Inventory) -> Option<Name> {
    inventory.bases().first().map(|base| base.name)
}

/// Returns the moment after which a member must continue the timeline, if its log begins after the
/// entry `before`. `None` if the timeline has neither that entry nor a later snapshot.
fn reach(inventory: &Inventory, before: Index) -> Option<Moment> {
    let is_later = |base: &&Object| base.name.end().at.index > before;
    // Entries before the oldest snapshot count as expired, so they are not archived again.
    let first = inventory.bases().first().filter(is_later);
    let next = || inventory.bases().iter().find(is_later);
    let start = first.or_else(|| with_entry(inventory, before)).or_else(next)?;
    Some(inventory.log_objects_after(start.name.end().at).last().unwrap_or(start).name.end())
}

/// Of the objects that contain the entry `index` or begin right after it, the one that ends last.
fn with_entry(inventory: &Inventory, index: Index) -> Option<&Object> {
    let has_it = |object: &&Object| match object.name.content {
        Content::Log { first, end } => first <= index.next() && index <= end.at.index,
        _ => object.name.end().at.index == index,
    };
    inventory.objects().filter(has_it).max_by_key(|object| object.name.end().at)
}
