//! The simulated object store of an archive. Its requests take long, fail, or take effect although
//! they have failed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::wall_clocks::WallClocks;
use bytes::Bytes;
use holdfast_archive::archiver::{Done, Order};
use holdfast_archive::catalog::Listing;
use holdfast_archive::inventory::Object;
use holdfast_archive::name::{Content, Name, Owner, Timeline};
use holdfast_archive::time::Time;
use holdfast_core::id::Index;
use holdfast_core::mvcc::Budget;
use holdfast_core::support::rng::Rng;
use holdfast_member::archive::ArchiveStore;
use holdfast_member::backup::making::Making;
use holdfast_storage::snapshot::Snapshot;

use super::{KEPT_MS, Objects};
use crate::hardware::clock::Moment;

pub(super) struct ObjectStore {
    pub objects: Objects,
    /// The objects that were removed for their age.
    pub expired: Vec<Object>,
    pub owners: Vec<Owner>,
    pub clocks: WallClocks,
    /// The true time at which each timeline of this run got its first snapshot.
    pub begun: BTreeMap<Timeline, Time>,
    /// The snapshots that were stored when their timeline already had one of a higher index.
    pub late_bases: Vec<Name>,
    pub now: Moment,
    pub rng: Rng,
    /// Whether no request fails.
    pub is_calm: bool,
    /// Set by a script: `Some(true)` makes all requests fail, and `Some(false)` none.
    pub is_away: Option<bool>,
    away_until: Moment,
    /// The earliest completion time of the requests that the member has begun in this turn.
    pub due: Moment,
    /// An object that was removed too early.
    pub missed: Option<Name>,
    /// A timeline that a member began although its last listing showed an earlier timeline owned by
    /// its cluster.
    pub needless: Option<Timeline>,
    /// The first snapshot whose values its member could not read from its own disk.
    pub unreadable: Option<Name>,
    /// The orders of this turn, if the run prints its events.
    pub printed: Option<Vec<String>>,
}

impl ObjectStore {
    pub(super) fn new(rng: Rng, clocks: WallClocks) -> ObjectStore {
        ObjectStore {
            objects: BTreeMap::new(),
            expired: Vec::new(),
            owners: Vec::new(),
            clocks,
            begun: BTreeMap::new(),
            late_bases: Vec::new(),
            now: Moment(0),
            rng,
            is_calm: false,
            is_away: None,
            away_until: Moment(0),
            due: Moment::NEVER,
            missed: None,
            needless: None,
            unreadable: None,
            printed: None,
        }
    }

    /// The true time. Objects are stored with it; only listings convert it to the store's clock.
    pub(super) fn time(&self) -> Time {
        self.clocks.at(self.now)
    }

    /// Removes an object that the archiver considers expired. That is right only if a later snapshot is
    /// itself as old as the retention time. Otherwise the object's name is recorded in `missed`.
    fn remove(&mut self, name: &Name) {
        let now = self.time();
        let replaces = |other: &Object| {
            let (this, that) = (name.timeline, other.name.timeline);
            let is_later = (that, other.name.end().at) >= (this, name.end().at);
            let is_base = matches!(other.name.content, Content::Base(_)) && other.name != *name;
            is_base && is_later && now.since(other.written) >= KEPT_MS
        };
        let Some((object, _)) = self.objects.remove(&name.to_string()) else { return };
        self.expired.push(object);
        if !self.objects.values().any(|(other, _)| replaces(other)) {
            self.missed = Some(*name);
        }
    }

    /// Records a new timeline as needless if the member's cluster owns an earlier one. Only the owners in
    /// the member's listing (`shown`) count, because an object store cannot list and write atomically.
    fn check_owners(&mut self, signed: &[Owner], shown: &[Owner]) {
        let Some(timeline) = signed.first().map(|owner| owner.timeline) else { return };
        let is_new = self.owners.iter().all(|known| known.timeline < timeline);
        let mut known = shown.iter().filter(|owner| self.owners.contains(owner));
        if is_new && known.any(|known| signed.iter().any(|owner| owner.birth == known.birth)) {
            self.needless.get_or_insert(timeline);
        }
    }

    fn fails(&mut self) -> bool {
        if self.is_calm {
            return self.is_away == Some(true);
        }
        if self.rng.below(60) == 0 {
            self.away_until = self.now.after(Duration::from_millis(self.rng.below(20_000)));
        }
        self.now < self.away_until || self.rng.chance(5)
    }

    fn carry_out(&mut self, order: Order, state: Option<Snapshot>, shown: &mut Vec<Owner>) -> Done {
        let fails = self.fails();
        match order {
            Order::List(_) if fails => Done::Listed(Err(())),
            Order::List(after) => {
                let owners = if after.is_none() { self.owners.clone() } else { Vec::new() };
                Done::Listed(Ok(Listing {
                    objects: self.list(after),
                    owners,
                    ..Listing::default()
                }))
            }
            Order::Survey(_) if fails => Done::Surveyed(Err(())),
            Order::Survey(scope) => {
                if scope.is_none() {
                    shown.clone_from(&self.owners);
                }
                let (objects, owners) = (self.list(None), self.owners.clone());
                let all = Listing { objects, owners, ..Listing::default() };
                Done::Surveyed(Ok(all.surveyed(scope)))
            }
            Order::Complete { name, replaces } => {
                let written = self.put(name, Bytes::new(), fails);
                if written.is_ok() && (self.is_calm || self.rng.chance(95)) {
                    replaces.iter().for_each(|old| drop(self.objects.remove(&old.to_string())));
                }
                Done::Written(written)
            }
            Order::Sign(_) if fails => Done::Signed(Err(())),
            Order::Sign(owners) => {
                self.check_owners(&owners, shown);
                self.owners.extend(owners);
                Done::Signed(Ok(()))
            }
            Order::Remove(_) if fails => Done::Removed(Err(())),
            Order::Remove(names) => {
                names.iter().for_each(|name| self.remove(name));
                Done::Removed(Ok(()))
            }
            Order::Write { name, segment, replaces } => {
                let written = self.put(name, segment.encode(), fails);
                // The removal may fail, and is not tried again.
                let is_removed = written.is_ok() && (self.is_calm || self.rng.chance(95));
                if let Some(old) = replaces.filter(|_| is_removed) {
                    self.objects.remove(&old.to_string());
                }
                Done::Written(written)
            }
            Order::Save(name) => {
                let Some(content) = made(state.expect("a snapshot has a content")) else {
                    self.unreadable.get_or_insert(name);
                    return Done::Saved(Err(()));
                };
                Done::Saved(self.put(name, content, fails))
            }
        }
    }

    /// Stores an object. Even a request that fails may have stored it.
    fn put(&mut self, name: Name, content: Bytes, fails: bool) -> Result<u64, ()> {
        let bytes = content.len() as u64;
        if !fails || self.rng.chance(30) {
            let object = Object { name, bytes, written: self.time() };
            self.objects.insert(name.to_string(), (object, content));
            if let Content::Base(_) = name.content {
                self.begun.entry(name.timeline).or_insert(object.written);
                let is_later = |other: Name| {
                    matches!(other.content, Content::Base(_))
                        && other.timeline == name.timeline
                        && other.end().at > name.end().at
                };
                if self.objects.values().any(|(other, _)| is_later(other.name)) {
                    self.late_bases.push(name);
                }
            }
        }
        if fails { Err(()) } else { Ok(bytes) }
    }

    pub(super) fn list(&self, after: Option<(Timeline, Index)>) -> Vec<Object> {
        let objects = self.objects.values().map(|(object, _)| *object);
        let dated = |one: Object| Object { written: self.clocks.of_store(one.written), ..one };
        objects.filter(|object| object.name.is_in(after)).map(dated).collect()
    }
}

/// The file of a snapshot, or `None` if a value cannot be read.
pub fn made(state: Snapshot) -> Option<Bytes> {
    let mut making = Making::new(state).expect("the state fits into the format");
    let mut content = Vec::new();
    loop {
        let piece = making.next(&mut Budget::unbounded()).ok()?;
        let Some(piece) = piece else { continue };
        content.extend_from_slice(&piece.blob);
        if piece.is_last {
            return Some(content.into());
        }
    }
}

/// A member's connection to the simulated object store.
pub(super) struct StoreClient {
    pub member: usize,
    pub store: Rc<RefCell<ObjectStore>>,
    pub orders: Vec<(Moment, Order, Option<Snapshot>)>,
    /// The timeline owners in the member's last listing of all timelines.
    pub shown: Vec<Owner>,
}

impl ArchiveStore for StoreClient {
    fn time(&self) -> Time {
        let store = self.store.borrow();
        store.clocks.of_member(self.member, store.now)
    }

    fn start(&mut self, order: Order, state: &dyn Fn() -> Snapshot) {
        let mut store = self.store.borrow_mut();
        let most = if store.rng.chance(5) { 5_000 } else { 200 };
        // After the faults, requests are fast, so that members can catch up in time.
        let most = if store.is_calm { 50 } else { most };
        let due = store.now.after(Duration::from_millis(1 + store.rng.below(most)));
        store.due = store.due.min(due);
        if let Some(printed) = &mut store.printed {
            printed.push(match &order {
                Order::Write { name, .. } => format!("Write({name}), until {due}"),
                order => format!("{order:?}, until {due}"),
            });
        }
        let state = matches!(order, Order::Save(_)).then(state);
        self.orders.push((due, order, state));
    }

    fn take_done(&mut self, done: &mut Vec<Done>) {
        let mut store = self.store.borrow_mut();
        let now = store.now;
        for (_, order, state) in self.orders.extract_if(.., |(due, ..)| *due <= now) {
            done.push(store.carry_out(order, state, &mut self.shown));
        }
        if let Some(next) = self.orders.iter().map(|(due, ..)| *due).min() {
            store.due = store.due.min(next);
        }
    }
}

impl Drop for StoreClient {
    /// The object store may still carry out requests of a killed process.
    fn drop(&mut self) {
        let mut store = self.store.borrow_mut();
        for (_, order, _) in self.orders.drain(..) {
            if !matches!(order, Order::Save(_)) && store.rng.chance(50) {
                store.carry_out(order, None, &mut self.shown);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs these orders, each for the given member, and returns the timeline begun needlessly, if any.
    fn needless_after(orders: Vec<(usize, Order)>) -> Option<Timeline> {
        let clocks = WallClocks::new(Rng::new(1), Duration::from_secs(1));
        let mut store = ObjectStore { is_calm: true, ..ObjectStore::new(Rng::new(2), clocks) };
        let mut shown = [Vec::new(), Vec::new()];
        for (member, order) in orders {
            store.carry_out(order, None, &mut shown[member]);
        }
        store.needless
    }

    #[test]
    fn a_timeline_is_needless_only_if_the_search_before_it_showed_an_owner_of_the_cluster() {
        let sign = |timeline| Order::Sign(vec![Owner { timeline, birth: 7 }]);
        let (first, second) = (Timeline::FIRST, Timeline::FIRST.next());
        let shown = vec![(0, sign(first)), (1, Order::Survey(None)), (1, sign(second))];
        assert_eq!(needless_after(shown), Some(second));
        let raced = vec![(1, Order::Survey(None)), (0, sign(first)), (1, sign(second))];
        assert_eq!(needless_after(raced), None);
    }
}
