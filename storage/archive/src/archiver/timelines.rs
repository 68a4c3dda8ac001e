//! Decides which timeline of the archive a member writes.
//!
//! Laws:
//!  1. A timeline holds one history. Its writers sign it with the births (random ids of the data
//!     directories) of their cluster's members. A member begins a new timeline if no timeline has
//!     such a birth.
//!  2. After `--force-new-cluster`, the cluster signs its timeline with the id of its new history, as
//!     if that were a birth. It continues a timeline without this signature only if it knows that
//!     the timeline ends before the entries of the forced start.
//!  3. A leader also begins a new timeline if its timeline has entries that its log lacks. But a
//!     deposed leader that has not noticed it lacks entries, too. So a leader first waits until it
//!     commits an entry that it appended after the listing, or until it has seen [`LISTINGS_MIN`]
//!     listings. It does not wait if an entry that it has applied differs from the timeline's.
//!  4. A restored cluster signs its timeline with the id of its history, too. That distinguishes it
//!     from a cluster that has started empty.
//!
//! A cluster may also begin a new timeline if all its members were replaced while the archive could
//! not be reached.
//!
//! Worked example: timeline 1 ends with entry 600. A member that has the entries up to 500 is forced
//! to continue alone, with entry 501. However late it reaches the archive, it begins timeline 2.

use std::collections::BTreeSet;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::Index;

use crate::backlog::Backlog;
use crate::catalog::Catalog;
use crate::inventory::Inventory;
use crate::name::{Moment, Owner, Timeline};

/// A leader that commits nothing may just be idle, so it begins a new timeline after this many
/// listings anyway. A leader without a majority steps down long before that.
pub(super) const LISTINGS_MIN: u32 = 20;

/// Why a member has begun a new timeline although no operator has asked for a new history. Each
/// variant holds the timeline that was not continued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fork {
    /// The timeline is of this cluster, and has entries that the member's log lacks.
    Diverged(Timeline),
    /// The timeline names no member of this cluster.
    Stranger(Timeline),
}

#[derive(Debug, Default)]
pub(super) struct Timelines {
    /// The timeline with this cluster's history, once it is known.
    own: Option<Timeline>,
    /// The births (ids of data directories) that the owner objects of the timeline `own` name.
    signed: BTreeSet<u64>,
    /// A timeline of this cluster that may hold another history (law 3).
    suspect: Option<Suspect>,
    /// The births (ids of the data directories) of the cluster's members.
    births: Vec<u64>,
    /// The id that the last `--force-new-cluster` has given the history.
    forced: Option<u64>,
    /// The last entry before `--force-new-cluster`, if this process has applied that start. Otherwise 0.
    before_forced: Index,
    /// The id that a restore has given the history.
    restored: Option<u64>,
    unreported_fork: Option<Fork>,
    /// The end of the member's log, whether it is committed or not, while the member leads.
    leader_last: Option<Index>,
}

/// A timeline of this cluster with entries that the leader lacks.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    timeline: Timeline,
    /// The end of the leader's log when a listing first showed the entries that it lacks.
    log_last: Index,
    listings: u32,
}

impl Timelines {
    pub(super) fn own(&self) -> Option<Timeline> {
        self.own
    }

    pub(super) fn set_births(&mut self, births: &[u64]) {
        births.clone_into(&mut self.births);
    }

    /// Returns whether the history has changed. If so, the member's timeline is unknown again.
    pub(super) fn set_forced(&mut self, forced: Option<u64>) -> bool {
        let is_new = std::mem::replace(&mut self.forced, forced) != forced;
        self.own.take_if(|_| is_new);
        is_new
    }

    pub(super) fn set_restored(&mut self, restored: Option<u64>) {
        self.restored = restored;
    }

    pub(super) fn take_fork(&mut self) -> Option<Fork> {
        self.unreported_fork.take()
    }

    /// Whether a timeline has entries that differ from this member's, or that this member lacks
    /// although it leads.
    pub(super) fn is_foreign(&self, inventory: &Inventory, backlog: &Backlog) -> bool {
        let ends = inventory.last().zip(self.leader_last);
        backlog.contradicts(inventory) || ends.is_some_and(|(end, own)| end.at.index > own)
    }

    /// Forgets the member's timeline, so that the next listing searches for it again.
    pub(super) fn forget_own(&mut self) {
        self.own = None;
    }

    pub(super) fn applied(&mut self, entry: &Entry) {
        let change = || codec::decode_change(&entry.data).map(|command| command.op);
        if entry.kind == EntryKind::ConfChange
            && matches!(change(), Ok(Op::Member(MemberChange::ForceNew { .. })))
        {
            // A forced start appends two entries, and this is the second one.
            self.before_forced = Index(entry.at.index.0.saturating_sub(2));
        }
    }

    pub(super) fn leads(&mut self, leads: bool, log_last: Index) {
        self.leader_last = leads.then_some(log_last);
        self.suspect.take_if(|_| !leads);
    }

    /// Whether a leader that commits this entry has proven that it still leads (law 3).
    pub(super) fn is_proven_by(&self, index: Index) -> bool {
        self.suspect.is_some_and(|suspect| index == suspect.log_last.next())
    }

    /// The owner objects that the member's timeline still lacks.
    pub(super) fn unsigned(&self) -> Option<Vec<Owner>> {
        let timeline = self.own?;
        let births = self.births.iter().copied().chain(self.forced).chain(self.restored);
        let unsigned = births.filter(|birth| !self.signed.contains(birth));
        let unsigned: Vec<Owner> = unsigned.map(|birth| Owner { timeline, birth }).collect();
        (!unsigned.is_empty()).then_some(unsigned)
    }

    pub(super) fn signed(&mut self, owners: Vec<Owner>) {
        self.signed.extend(owners.iter().map(|owner| owner.birth));
    }

    /// Chooses the timeline to write. `None` while the leader may be deposed (law 3), or if a new
    /// timeline is needed and the member must not begin one.
    pub(super) fn choose(
        &mut self,
        catalog: &Catalog,
        backlog: &Backlog,
        may_begin: bool,
    ) -> Option<Timeline> {
        let timeline = match self.continued(catalog, backlog) {
            Some(timeline) => timeline,
            None if may_begin => self.begin(catalog, backlog)?,
            None => return None,
        };
        (self.own, self.suspect) = (Some(timeline), None);
        self.signed = catalog.owners_of(timeline).collect();
        Some(timeline)
    }

    /// Whether the member can continue its timeline. `catalog` lists only that timeline.
    pub(super) fn continues(&self, catalog: &Catalog, backlog: &Backlog) -> bool {
        catalog.timelines().next().is_none() || self.continued(catalog, backlog) == self.own
    }

    /// Whether the member's timeline is still this cluster's, and has lost no owner object.
    pub(super) fn still_owns(&self, catalog: &Catalog) -> bool {
        self.own.is_some_and(|own| {
            let is_there = |birth: &u64| catalog.owners_of(own).any(|owner| owner == *birth);
            self.may_own(catalog, own) && self.signed.iter().all(is_there)
        })
    }

    /// Whether this cluster may own `timeline`. Archives older than the timeline feature have no owners.
    fn may_own(&self, catalog: &Catalog, timeline: Timeline) -> bool {
        let mut owners = catalog.owners_of(timeline).peekable();
        let was_own = |birth| self.own == Some(timeline) && self.signed.contains(&birth);
        let is_owner = owners.peek().is_none()
            || owners.any(|birth| self.births.contains(&birth) || was_own(birth));
        is_owner && !self.is_given_up(catalog, timeline)
    }

    /// Whether a timeline has entries that `--force-new-cluster` has given up (law 2).
    fn is_given_up(&self, catalog: &Catalog, timeline: Timeline) -> bool {
        let last = catalog.inventory(timeline).and_then(Inventory::last);
        self.forced.zip(last).is_some_and(|(history, last)| {
            last.at.index > self.before_forced
                && catalog.owners_of(timeline).all(|birth| birth != history)
        })
    }

    /// Finds the timeline that this member's log continues, if any.
    fn continued(&self, catalog: &Catalog, backlog: &Backlog) -> Option<Timeline> {
        let before = backlog.before();
        let is_before_log =
            |end: &Moment| end.at.index < before.index && end.at.term <= before.term;
        let own = catalog.timelines().filter(|(timeline, _)| self.may_own(catalog, *timeline));
        let newest = own.clone().map(|(timeline, _)| timeline).max();
        let rank = |(timeline, inventory): (Timeline, &Inventory)| {
            let is_known = self.own == Some(timeline);
            let is_owned = catalog.owners_of(timeline).next().is_some();
            let rank = match inventory.last() {
                Some(_) if backlog.contradicts(inventory) => 0,
                Some(end) if backlog.proves(&end) => 4,
                // The member no longer has the timeline's last entry with commands, and cannot compare it.
                Some(end) if is_before_log(&end) || backlog.follows(&end) => {
                    if is_known {
                        3
                    } else {
                        // Only the newest timeline counts, because the cluster has left the older ones.
                        u32::from(is_owned && newest == Some(timeline))
                    }
                }
                // A newest timeline that has only owner objects has just been begun. An older one
                // has expired.
                None if newest == Some(timeline) => 2,
                _ => 0,
            };
            (rank, timeline)
        };
        own.map(rank).filter(|(rank, _)| *rank > 0).max().map(|(_, timeline)| timeline)
    }

    /// The number of a new timeline. `None` while it is uncertain whether one is needed (law 3).
    fn begin(&mut self, catalog: &Catalog, backlog: &Backlog) -> Option<Timeline> {
        let newest = catalog.timelines().next_back();
        let new = newest.map_or(Timeline::FIRST, |(newest, _)| newest.next());
        // If the archive was emptied, keep the timeline's number: the other members still look for it.
        let new = new.max(self.own.unwrap_or(new));
        let mut newest_first = catalog.timelines().rev();
        let Some((timeline, inventory)) = newest_first.find(|one| self.may_own(catalog, one.0))
        else {
            let other = catalog.newest().filter(|_| self.forced.or(self.restored).is_none());
            self.unreported_fork = other.map(|(other, _)| Fork::Stranger(other));
            return Some(new);
        };
        let first = Suspect { timeline, log_last: self.leader_last?, listings: 0 };
        let known = self.suspect.filter(|known| known.timeline == timeline).unwrap_or(first);
        let listings = known.listings + 1;
        self.suspect = Some(Suspect { listings, ..known });
        let is_proven = backlog.last().index > known.log_last || backlog.contradicts(inventory);
        let is_needed = is_proven || listings >= LISTINGS_MIN;
        self.unreported_fork = is_needed.then_some(Fork::Diverged(timeline));
        is_needed.then_some(new)
    }
}
