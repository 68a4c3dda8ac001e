//! Sends past events to the watchers of a stream that are behind, until they are synced.
//!
//! Laws:
//!  1. A bounded number of watchers read past events together. The other watchers wait until there
//!     is room. So the events are read once for each such group, and not for each watcher.
//!  2. A poll reads one batch of past events. It may use half of the remaining room and budget, so
//!     that it does not delay the synced watchers.
//!  3. A watcher that needs a compacted revision is cancelled, unless it is *spared* and a kept
//!     state has that revision ([`crate::watch::kept_states`]). A watcher is spared from the time when
//!     it falls behind because events were left out of a publication, until it is synced again.
//!
//! Leaves out how a batch is read ([`catchup`]), and from which changes ([`Approach`]).

use std::collections::BTreeSet;

use super::PollContext;
use super::approach::Approach;
use super::gathered::Gathered;
use super::large_revisions::LargeRevisions;
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::store::{Fault, View};
use crate::support::rng::Rng;
use crate::watch::catchup::{self, Bounds, EventBatch, OwnSource, Wanted};
use crate::watch::hub::Target;
use crate::watch::index::KeyIndex;
use crate::watch::load::{EventLoad, Loads};
use crate::watch::own_changes::{ChangeSearch, WatchedKeys};
use crate::watch::watcher::{Phase, Queue, Watcher};
use crate::watch::watchers::Watchers;
use crate::watch::{WatchStreamId, send};

/// The watchers of a stream that are behind, and read past events.
#[derive(Debug)]
pub(super) struct Unsynced {
    stream: WatchStreamId,
    /// The watchers that read now, by the revision that each needs next, and by their keys.
    reading: BTreeSet<(Revision, i64)>,
    reading_keys: KeyIndex<i64>,
    /// The watchers that will read later, by the revision that each needs next.
    waiting: BTreeSet<(Revision, i64)>,
    spared: BTreeSet<i64>,
    approach: Approach,
    pub large: LargeRevisions,
    pub loads: Loads,
}

impl Unsynced {
    pub(super) fn new(stream: WatchStreamId, rng: Rng) -> Unsynced {
        Unsynced {
            stream,
            reading: BTreeSet::new(),
            reading_keys: KeyIndex::new(rng),
            waiting: BTreeSet::new(),
            spared: BTreeSet::new(),
            approach: Approach::default(),
            large: LargeRevisions::default(),
            loads: Loads::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.reading.len() + self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The oldest revision that one of the watchers needs next.
    pub(crate) fn oldest_needed(&self) -> Option<Revision> {
        self.reading.first().into_iter().chain(self.waiting.first()).map(|(next, _)| *next).min()
    }

    /// The watcher that the next batch is read for.
    pub(crate) fn first_reading(&self) -> Option<i64> {
        self.reading.first().map(|(_, id)| *id)
    }

    /// Adds a new watcher that starts in the past, at `next`.
    pub(super) fn insert(&mut self, id: i64, next: Revision) {
        self.waiting.insert((next, id));
    }

    /// Takes a synced watcher out of the routes, and lets it read past events from `next` on.
    pub(super) fn add(
        &mut self,
        id: i64,
        watcher: &mut Watcher,
        next: Revision,
        routes: &mut KeyIndex<Target>,
    ) {
        routes.remove(&watcher.keys, Target { stream: self.stream, watcher: id });
        self.insert(id, next);
        watcher.phase = Phase::Behind { next };
    }

    /// Adds a synced watcher whose queue is too long, or whose first event the log has dropped.
    pub(crate) fn add_slow(
        &mut self,
        id: i64,
        watcher: &mut Watcher,
        routes: &mut KeyIndex<Target>,
    ) {
        // The queue is never empty here, so the revision argument does not matter.
        let next = watcher.next(Revision::EMPTY);
        self.add(id, watcher, next, routes);
    }

    /// Removes all state of a watcher that has ended.
    pub(super) fn remove(&mut self, id: i64, watcher: &Watcher) {
        self.large.remove(id);
        self.spared.remove(&id);
        if let Phase::Behind { next } = watcher.phase {
            if self.reading.remove(&(next, id)) {
                self.reading_keys.remove(&watcher.keys, id);
            }
            self.waiting.remove(&(next, id));
        }
    }

    /// Protects a watcher from compactions until it is synced again (law 3).
    pub(super) fn spare(&mut self, id: i64) {
        self.spared.insert(id);
    }

    pub(super) fn spared(&self) -> impl Iterator<Item = i64> {
        self.spared.iter().copied()
    }

    pub(crate) fn load_ended(&mut self, load: EventLoad) {
        if let Some(search) = self.loads.ended(load) {
            self.approach = Approach::after(search);
        }
    }

    /// Cancels the watchers whose revisions were compacted, and sends a batch of past events to the rest.
    pub(super) fn poll(
        &mut self,
        watchers: &mut Watchers,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        let are_all_cancelled = self.cancel_compacted(watchers, turn);
        turn.halve(|turn| match self.read_batch(watchers, are_all_cancelled, turn)? {
            None => Ok(()),
            Some(batch) if self.large.resume_at().or(batch.resume_at).is_some() => {
                self.collect_large(&batch, watchers, turn)
            }
            Some(batch) => self.send_batch(batch, watchers, turn),
        })?;
        // Frees the changes that a search has found, because a quiet stream may not be polled again.
        if self.reading.is_empty() {
            self.approach.review(None, turn.mark);
        }
        Ok(())
    }

    /// Cancels watchers whose revisions were compacted, oldest first (law 3). Returns false if the
    /// poll has reached its limits before all of them were cancelled.
    fn cancel_compacted(&mut self, watchers: &mut Watchers, turn: &mut PollContext<'_>) -> bool {
        let (compacted, room) = (turn.mark.compacted, turn.room());
        let is_lost = |(next, id): &&(Revision, i64)| {
            !(self.spared.contains(id) && turn.kept_states.has(*next))
        };
        let mut lost: Vec<(Revision, i64)> = Vec::new();
        for behind in [&self.reading, &self.waiting] {
            lost.extend(behind.range(..(compacted, i64::MIN)).filter(is_lost).take(room + 1));
        }
        lost.sort_unstable();
        for (_, id) in lost {
            if turn.room() == 0 || turn.budget.is_spent() {
                return false;
            }
            self.remove(id, &watchers[id]);
            watchers[id].phase = Phase::Compacted;
            turn.out.push(send::compacted(compacted, id));
            turn.budget.spend(1, 0);
        }
        true
    }

    /// Reads the next batch for the reading watchers, if one is due. Reads compacted revisions only
    /// after all watchers without protection from that compaction were cancelled.
    fn read_batch(
        &mut self,
        watchers: &Watchers,
        are_all_cancelled: bool,
        turn: &mut PollContext<'_>,
    ) -> Result<Option<EventBatch>, Fault> {
        let needed = self.reading.first().map(|(next, _)| *next);
        self.large.drop_unneeded(needed);
        self.approach.review(needed, turn.mark);
        if self.large.resume_at().is_none() && self.approach.admits_watchers() {
            self.fill_reading(watchers, turn);
        }
        let Some(&(from, _)) = self.reading.first() else { return Ok(None) };
        let is_future = from > turn.mark.revision;
        if turn.room() == 0 || from < turn.mark.compacted && !are_all_cancelled || is_future {
            return Ok(None);
        }
        self.search(from, watchers, turn);
        let last = match &self.approach {
            Approach::Own(own) => Some(*own.revisions.end()),
            Approach::Searching(_) | Approach::Loading => None,
            Approach::Undecided | Approach::All(_) => self.last_readable(from, watchers, turn),
        };
        let Some(last) = last else { return Ok(None) };
        let half = turn.budget.divided(2);
        let bounds = Bounds {
            revisions: turn.options.catchup_revisions,
            changes: half.keys(),
            bytes: turn.options.catchup_bytes.min(half.bytes()),
            first_bytes: turn.options.catchup_bytes,
            watchers: turn.room().div_ceil(2),
        };
        let (from, to) = match self.large.resume_at() {
            Some(next) => (next, next.main),
            None => (RevSub { main: from, sub: 0 }, last),
        };
        let (log, may_wait) = (turn.log, !turn.loads_events);
        let Some((view, to)) = source(from, to, turn) else { return Ok(None) };
        let wanted: &Wanted<'_> = &|key, at, delete, ids| {
            let mut asked = 0;
            self.reading_keys.find(key, &mut |id| {
                asked += 1;
                let watcher = &watchers[id];
                if watcher.next(to) <= at && watcher.accepts(at, delete) {
                    ids.push(id);
                }
            });
            asked
        };
        let batch = match &self.approach {
            Approach::Own(own) => {
                let wants_previous = &|id| watchers[id].prev_kv;
                let source = OwnSource { own, view, may_wait, wants_previous };
                catchup::read_own(from, to, &source, bounds, wanted)?
            }
            _ => Some(catchup::read(from, to, (log, view), bounds, wanted)?),
        };
        let Some(batch) = batch else {
            self.approach = Approach::All(last);
            return Ok(None);
        };
        turn.budget.spend(batch.changes, batch.bytes);
        Ok(Some(batch))
    }

    /// Begins or continues the search for the reading watchers' own changes from `from` on.
    fn search(&mut self, from: Revision, watchers: &Watchers, turn: &mut PollContext<'_>) {
        let is_due = matches!(self.approach, Approach::Undecided) && !self.loads.is_waiting();
        if is_due && from > turn.mark.compacted {
            let watched = self.reading.iter().map(|&(next, id)| {
                let Watcher { keys, prev_kv, .. } = &watchers[id];
                WatchedKeys { keys: keys.clone(), next, prev_kv: *prev_kv }
            });
            let revisions = from..=turn.mark.revision;
            let search =
                ChangeSearch::new(watched.collect(), revisions, turn.options, turn.change_room);
            self.approach = Approach::Searching(Box::new(search));
        }
        if let Some(search) = self.approach.search(turn) {
            self.loads.want_search(self.stream, search);
        }
    }

    /// The last revision that a batch from `from` on can have without waiting for the disk. Asks
    /// for a load if there is no such revision.
    fn last_readable(
        &mut self,
        from: Revision,
        watchers: &Watchers,
        turn: &PollContext<'_>,
    ) -> Option<Revision> {
        let (first, newest) = (RevSub { main: from, sub: 0 }, turn.mark.revision);
        // Compacted revisions get no load, because a load reads the newest state, which may lack them.
        if !turn.loads_events || from < turn.mark.compacted {
            return Some(newest);
        }
        if self.loads.is_waiting() {
            return None;
        }
        if let Some(last) = self.loads.end_from(from, newest) {
            return Some(last);
        }
        let is_in_files = !turn.log.has_all_from(first) && first < turn.view.resident();
        let reading = self.reading.iter().map(|(_, id)| &watchers[*id]);
        let keys: Vec<_> = reading.filter(|one| one.prev_kv).map(|one| one.keys.clone()).collect();
        if !is_in_files && keys.is_empty() {
            return Some(newest);
        }
        self.loads.want(self.stream, from, keys, turn.options.catchup_bytes);
        None
    }

    /// Lets waiting watchers read, up to the limit (law 1).
    fn fill_reading(&mut self, watchers: &Watchers, turn: &mut PollContext<'_>) {
        while self.reading.len() < turn.options.catchup_watchers {
            let Some((next, id)) = self.waiting.pop_first() else { return };
            self.reading.insert((next, id));
            self.reading_keys.insert(&watchers[id].keys, id);
            if watchers[id].prev_kv {
                self.loads.forget();
            }
            turn.budget.spend(1, 0);
            if turn.budget.is_spent() {
                return;
            }
        }
    }

    /// Takes a batch of a large revision. After the last batch its watchers move past the revision.
    fn collect_large(
        &mut self,
        batch: &EventBatch,
        watchers: &mut Watchers,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        self.large.collect(batch, watchers, turn)?;
        if batch.resume_at.is_none() {
            let served = self.reading.range(..(batch.upto.next(), i64::MIN));
            for (before, id) in served.copied().collect::<Vec<_>>() {
                self.advance(before, id, &mut watchers[id], next_after(batch, turn), turn.routes);
            }
        }
        Ok(())
    }

    /// Sends each reading watcher its events of a batch. A watcher that does not get all of them
    /// reads the rest again.
    fn send_batch(
        &mut self,
        mut batch: EventBatch,
        watchers: &mut Watchers,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        while let Some(&(before, id)) = self.reading.first().filter(|(next, _)| *next <= batch.upto)
        {
            let (watcher, found) = (&mut watchers[id], batch.found.remove(&id).unwrap_or_default());
            let unsent = send_past_events(id, watcher, &found, turn)?;
            self.advance(before, id, watcher, unsent.or(next_after(&batch, turn)), turn.routes);
            turn.budget.spend(1, 0);
            // Unsent events were already taken out of the batch, so the next poll must read a new batch.
            if unsent.is_some() || turn.budget.is_spent() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sets a reading watcher's next revision from `before` to `next`. `None` makes it synced.
    fn advance(
        &mut self,
        before: Revision,
        id: i64,
        watcher: &mut Watcher,
        next: Option<Revision>,
        routes: &mut KeyIndex<Target>,
    ) {
        self.reading.remove(&(before, id));
        if let Some(next) = next {
            watcher.phase = Phase::Behind { next };
            self.reading.insert((next, id));
        } else {
            self.reading_keys.remove(&watcher.keys, id);
            routes.insert(&watcher.keys, Target { stream: self.stream, watcher: id });
            watcher.phase = Phase::Synced(Queue::default());
            self.spared.remove(&id);
        }
    }
}

/// The revision that a watcher needs after a whole batch. `None` if it is up to date then.
fn next_after(batch: &EventBatch, turn: &PollContext<'_>) -> Option<Revision> {
    (batch.upto != turn.mark.revision || turn.announcing).then(|| batch.upto.next())
}

/// The state from which to read the changes from `from` to `to`, and the last revision that can be
/// read in this batch.
fn source<'a>(
    from: RevSub,
    to: Revision,
    turn: &'a mut PollContext<'_>,
) -> Option<(&'a dyn View, Revision)> {
    if from.main >= turn.mark.compacted {
        return Some((turn.view, to));
    }
    let kept = turn.kept_states.read(from.main)?;
    // Only the event log can serve revisions that are newer than the kept state.
    Some((kept, if turn.log.has_all_from(from) { to } else { to.min(kept.mark().revision) }))
}

/// Sends a watcher its events of a batch. Stops early after a long revision, or if previous pairs
/// have spent the budget. It then returns the first revision that was not sent.
fn send_past_events(
    id: i64,
    watcher: &mut Watcher,
    found: &[Event],
    turn: &mut PollContext<'_>,
) -> Result<Option<Revision>, Fault> {
    let (mut events, mut unsent) = (Gathered::default(), None);
    for event in found {
        let is_spent = watcher.prev_kv && turn.budget.is_spent();
        if events.would_begin_another(event) && (is_spent || events.is_long()) {
            unsent = Some(event.at.main);
            break;
        }
        events.add(watcher, event, None, turn)?;
    }
    events.send(id, watcher, turn.mark.revision, turn);
    Ok(unsent)
}
