//! Removes the objects that have expired, and looks for gaps that nobody has noticed.
//!
//! Only these tasks need a listing of the whole archive, which can take minutes. So their orders run beside
//! the writes, and their failures delay no write.
//!
//! Laws:
//!  1. Snapshots are removed before their log, and old objects before new ones. So a member that
//!     stops in between leaves no gap.
//!  2. The clock is read after the listing. A clock that was ahead may jump back during the
//!     listing. With an earlier reading, the size of that jump would count twice towards each age.
//!
//! The longest pause between two changes does not count towards the retention time, because it may
//! be a jump of the clock. So one jump deletes nothing early.
//!
//! Worked example: the hourly listing finds 2,500 expired objects. Three orders remove them.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_core::time::Instant;

use super::{Archiver, Gap, Order};
use crate::catalog::{Catalog, Listing};
use crate::inventory::{Inventory, Object, Stretch};
use crate::name::Name;

/// Most names in one order to remove objects (S3's limit for one request).
const REMOVED_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct Cleaning {
    /// A listing that waits for the next reading of the clock (law 2).
    listed: Option<Catalog>,
    expired: VecDeque<Name>,
    is_under_way: bool,
    next: Instant,
    /// The number of listings and removals that have failed since cleaning last succeeded.
    failures: u32,
}

impl Archiver {
    /// The next listing or removal, if one is due.
    pub(super) fn clean(&mut self, now: Instant) -> Option<Order> {
        if self.cleaning.is_under_way || !self.has_base() || self.stop.is_some() {
            return None;
        }
        let cleaning = &mut self.cleaning;
        let order = if now >= cleaning.next {
            Order::List(None)
        } else if cleaning.expired.is_empty() {
            return None;
        } else {
            let count = cleaning.expired.len().min(REMOVED_MAX);
            Order::Remove(cleaning.expired.drain(..count).collect())
        };
        cleaning.is_under_way = true;
        Some(order)
    }

    pub(super) fn listed_all(&mut self, now: Instant, listed: Result<Listing, ()>) {
        let Ok(listing) = listed else { return self.cleaning_failed(now) };
        let catalog = Catalog::new(listing);
        let own = self.timeline().filter(|_| self.timelines.still_owns(&catalog));
        if let Some(inventory) = own.and_then(|own| catalog.inventory(own)) {
            self.find_gap(inventory);
        }
        let (next, failures) = (now + self.pace.clean, self.cleaning.failures);
        self.cleaning = Cleaning { listed: Some(catalog), next, failures, ..Cleaning::default() };
    }

    /// Finds the expired objects in the last listing. The clock must have been read just now.
    pub(super) fn find_expired(&mut self) {
        let Some(catalog) = self.cleaning.listed.take() else { return };
        let own = self.timeline().filter(|_| self.timelines.still_owns(&catalog));
        let expired = own.and_then(|own| {
            let time = catalog.inventory(own)?.time_for_retention(self.retention, self.time);
            Some(catalog.expired(own, self.retention, time))
        });
        self.cleaning.expired = expired.iter().flatten().map(|object| object.name).collect();
        if self.cleaning.expired.is_empty() {
            self.cleaning.failures = 0;
        }
    }

    /// Reports a recent gap that has a snapshot after it. Listings of the archive's end miss such a gap.
    fn find_gap(&mut self, inventory: &Inventory) {
        let now = inventory.objects().map(|object| object.written).max().unwrap_or_default();
        let age = |base: &Object| Duration::from_millis(now.since(base.written));
        let recent = inventory.bases().iter().find(|base| age(base) <= self.pace.clean * 2);
        let Some(recent) = recent.map(|base| base.name.end().at) else { return };
        let stretches = inventory.stretches();
        let is_new = |pair: &&[Stretch]| {
            let first_missing = pair[0].last.at.index.next();
            let is_lost = first_missing <= self.backlog.before().index;
            is_lost && first_missing > self.gaps_counted && pair[1].first.at >= recent
        };
        if let Some(pair) = stretches.windows(2).rfind(is_new).filter(|_| self.has_base()) {
            self.report(Gap::After(pair[0].last));
            self.is_gap_counted = false;
        }
    }

    pub(super) fn removed(&mut self, now: Instant, removed: Result<(), ()>) {
        self.cleaning.is_under_way = false;
        match removed {
            Ok(()) if self.cleaning.expired.is_empty() => self.cleaning.failures = 0,
            Ok(()) => {}
            Err(()) => {
                self.counts.failed_deletes += 1;
                // One object that cannot be removed must not block the removal of all later ones.
                if self.cleaning.expired.is_empty() {
                    return self.cleaning_failed(now);
                }
                self.counts.failures += 1;
            }
        }
    }

    fn cleaning_failed(&mut self, now: Instant) {
        self.counts.failures += 1;
        let failures = self.cleaning.failures.saturating_add(1);
        let next = now + self.pause_after(failures).min(self.pace.clean);
        self.cleaning = Cleaning { next, failures, ..Cleaning::default() };
    }
}
