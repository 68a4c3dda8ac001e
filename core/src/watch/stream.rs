//! One Watch stream: its watchers, their ids, and the order in which its messages are sent.
//!
//! The stream consists of parts. Each part owns its state:
//!
//! | part | sends |
//! |---|---|
//! | [`Synced`] | the queued events of watchers that are up to date |
//! | [`Unsynced`] | past events, to watchers that are behind |
//! | [`Progress`] | periodic progress, and answers to requests for progress |
//!
//! Laws:
//!  1. Answers to the client's requests are sent in their order, and before any event. So a
//!     watcher's first message is `created`, and nothing follows its cancellation.
//!  2. A watcher is in the routes (the index of watchers by key) exactly while it is synced, and in
//!     [`Unsynced`] exactly while it reads past events. Once it is compacted it is in neither.
//!  3. A poll with a budget does some work of each kind. Once the budget is spent, it stops between
//!     two watchers, or between two revisions of one watcher. With a spent budget it sends only
//!     answers to requests.
//!
//! Worked example: the store is at r9. The client creates watcher 0 on `a` from r5, then asks for
//! progress. It gets no answer to that, because watcher 0 is behind. When polled, the stream sends
//! `created` at r9, then the events from r5 to r9 with header r9. A second request for progress is
//! answered with id -1 at r9.

use std::collections::VecDeque;
use std::time::Duration;

use super::hub::{HubOptions, Target};
use super::index::KeyIndex;
use super::kept_states::KeptStates;
use super::load::EventLoad;
use super::log::EventLog;
use super::own_changes::ChangeRoom;
use super::ready::ReadyStreams;
use super::watcher::{Phase, Watcher};
use super::watchers::Watchers;
use super::{WatchCreate, WatchResponse, WatchStreamId, send};
use crate::api::key_range::KeyRange;
use crate::api::rejection::Rejection;
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::mvcc::Budget;
use crate::store::{Fault, Mark, View};
use crate::support::rng::Rng;
use crate::time::Instant;

mod approach;
mod gathered;
mod large_revisions;
mod progress;
mod synced;
mod unsynced;

use progress::Progress;
use synced::Synced;
use unsynced::Unsynced;

#[derive(Debug)]
pub(super) struct Stream {
    id: WatchStreamId,
    watchers: Watchers,
    /// The next id for a client that lets the server choose.
    next_id: i64,
    /// Answers to requests, and reports of progress, in order.
    control: VecDeque<WatchResponse>,
    synced: Synced,
    unsynced: Unsynced,
    progress: Progress,
    /// When the stream reports progress next, and at which interval.
    pub tick: Instant,
    pub period: Duration,
    /// The most bytes of one revision that a response holds ([`Hub::send_in_pieces`](super::Hub)).
    pub whole_bytes_max: usize,
    /// Whether the stream is in the queue of streams that have something to send.
    is_ready: bool,
}

/// The state in which a watcher is created.
#[derive(Clone, Copy)]
pub(super) struct Start {
    pub mark: Mark,
    /// Whether the changes up to `mark` are still being matched to watchers.
    pub announcing: bool,
    /// If the watcher's first revision was skipped, the first revision of the next history.
    pub skipped_to: Option<Revision>,
}

pub(super) struct PollContext<'a> {
    /// The state up to which watchers get events, with the newest known compacted revision.
    pub mark: Mark,
    /// Whether later changes are still being matched to watchers. A watcher at `mark` is then not
    /// up to date yet.
    pub announcing: bool,
    /// The first revision whose previous pairs are being loaded from the disk.
    pub loading: Option<Revision>,
    /// Whether past events on the disk must be loaded before a poll reads them.
    pub loads_events: bool,
    pub log: &'a EventLog,
    /// States with compacted changes, for watchers that a compaction must not cancel.
    pub kept_states: &'a mut KeptStates,
    pub change_room: &'a ChangeRoom,
    pub options: &'a HubOptions,
    /// The store, for past events and previous pairs.
    pub view: &'a dyn View,
    /// The synced watchers of all streams, by their keys.
    pub routes: &'a mut KeyIndex<Target>,
    pub budget: &'a mut Budget,
    pub out: &'a mut Vec<WatchResponse>,
    /// `out` is filled up to this length. The last revision or response may exceed it.
    pub full: usize,
    /// The most bytes of one revision that a response holds in memory.
    pub whole_bytes_max: usize,
}

impl PollContext<'_> {
    /// Number of responses that the poll may still make.
    fn room(&self) -> usize {
        self.full.saturating_sub(self.out.len())
    }

    /// Lets `work` spend half of the remaining budget.
    fn halve<T>(&mut self, work: impl FnOnce(&mut PollContext<'_>) -> T) -> T {
        let mut whole = *self.budget;
        let result = whole.lend(whole.divided(2), |half| {
            *self.budget = *half;
            let result = work(self);
            *half = *self.budget;
            result
        });
        *self.budget = whole;
        result
    }

    /// Sends a watcher a placeholder for its events in the range `changes` of one long revision.
    fn send_long(
        &mut self,
        id: i64,
        watcher: &mut Watcher,
        header: Revision,
        changes: (RevSub, RevSub),
    ) {
        watcher.quiet = false;
        let unread = Some(Box::new(watcher.unread(changes, self.view.mark().compacted)));
        self.out.push(WatchResponse { unread, ..send::control(header, id) });
    }
}

impl Stream {
    pub(super) fn new(id: WatchStreamId, tick: Instant, period: Duration, rng: Rng) -> Stream {
        Stream {
            id,
            watchers: Watchers::default(),
            next_id: 0,
            control: VecDeque::new(),
            synced: Synced::default(),
            unsynced: Unsynced::new(id, rng),
            progress: Progress::new(),
            tick,
            period,
            whole_bytes_max: usize::MAX,
            is_ready: false,
        }
    }

    /// Adds the stream to the queue of streams that have something to send, at most once.
    pub(super) fn enqueue(&mut self, ready: &mut ReadyStreams) {
        if !std::mem::replace(&mut self.is_ready, true) {
            ready.push(self.id, !self.unsynced.is_empty());
        }
    }

    /// Records that the stream was taken from the queue of ready streams. Returns false for a stale entry.
    pub(crate) fn dequeue(&mut self) -> bool {
        std::mem::take(&mut self.is_ready)
    }

    /// Starts a watcher, or refuses to.
    pub(super) fn create(
        &mut self,
        create: WatchCreate,
        start: Start,
        routes: &mut KeyIndex<Target>,
    ) {
        let Start { mark, announcing, skipped_to } = start;
        let refused = if create.start < 0 {
            Some(Rejection::Compacted.text())
        } else if create.keys.is_empty() {
            Some(EMPTY_RANGE)
        } else if create.id != 0 && self.watchers.get(create.id).is_some() {
            Some(DUPLICATE_ID)
        } else {
            None
        };
        if let Some(reason) = refused {
            return self.refuse(reason, mark);
        }
        let id = if create.id == 0 { self.choose_id() } else { create.id };
        let mut watcher = Watcher::new(create, mark.revision, announcing);
        if skipped_to.is_some() {
            watcher.phase = Phase::Compacted;
        }
        match watcher.phase {
            Phase::Behind { next } => self.unsynced.insert(id, next),
            Phase::Synced(_) => {
                routes.insert(&watcher.keys, Target { stream: self.id, watcher: id })
            }
            Phase::Compacted => {}
        }
        self.watchers.insert(id, watcher);
        let mut created = send::control(mark.revision, id);
        created.created = true;
        self.control.push_back(created);
        self.control.extend(skipped_to.map(|first| send::compacted(first.max(mark.compacted), id)));
    }

    pub(super) fn refuse(&mut self, reason: &str, mark: Mark) {
        self.control.push_back(send::refusal(mark.revision, reason));
    }

    /// Ends a watcher at the client's request. Unknown ids are ignored.
    pub(super) fn cancel(&mut self, id: i64, mark: Mark, routes: &mut KeyIndex<Target>) {
        let Some(watcher) = self.watchers.remove(id) else { return };
        self.unregister(id, &watcher, routes);
        let mut canceled = send::control(mark.revision, id);
        canceled.canceled = true;
        self.control.push_back(canceled);
    }

    /// Ends the given watcher, or with `None` the one whose past events the last poll could not
    /// read. The client gets the reason.
    pub(super) fn end_watcher(
        &mut self,
        id: Option<i64>,
        reason: &str,
        mark: Mark,
        routes: &mut KeyIndex<Target>,
    ) {
        let Some(id) = id.or_else(|| self.unsynced.first_reading()) else { return };
        let earlier = self.control.len();
        self.cancel(id, mark, routes);
        if let Some(canceled) = self.control.get_mut(earlier) {
            reason.clone_into(&mut canceled.cancel_reason);
        }
    }

    pub(crate) fn request_progress(&mut self, revision: Revision) {
        if self.progress.request(&self.watchers, revision) {
            self.synced.release();
        }
    }

    /// Queues an event for a synced watcher whose keys it concerns. Returns whether the stream has
    /// something to send now.
    pub(super) fn offer(
        &mut self,
        id: i64,
        seq: u64,
        event: &Event,
        runs_max: usize,
        routes: &mut KeyIndex<Target>,
    ) -> bool {
        let watcher = self.watchers.get_mut(id).expect("routes name existing watchers (law 2)");
        if !watcher.accepts(event.at.main, event.delete) {
            return false;
        }
        let Phase::Synced(queue) = &mut watcher.phase else {
            unreachable!("routes name synced watchers only (law 2)")
        };
        match queue.push(seq, event.at.main, runs_max) {
            true => self.synced.list(id, watcher),
            false => self.unsynced.add_slow(id, watcher, routes),
        }
        true
    }

    /// Handles a change of a synced watcher's keys that is not in the event log: the watcher reads
    /// it from the store. Returns whether the watcher wants the change.
    pub(super) fn miss(
        &mut self,
        id: i64,
        main: Revision,
        delete: bool,
        routes: &mut KeyIndex<Target>,
    ) -> bool {
        let watcher = &mut self.watchers[id];
        if !watcher.accepts(main, delete) {
            return false;
        }
        let next = watcher.next(Revision(main.0 - 1));
        self.unsynced.spare(id);
        self.unsynced.add(id, watcher, next, routes);
        true
    }

    /// The store has jumped from `old` to `new` without events. Watchers that need events in
    /// between read them from the store.
    pub(crate) fn resynchronise(
        &mut self,
        old: Revision,
        new: Revision,
        routes: &mut KeyIndex<Target>,
    ) {
        let synced = self.watchers.iter().filter(|(_, w)| matches!(w.phase, Phase::Synced(_)));
        let gone: Vec<i64> = synced.filter(|(_, w)| w.next(old) <= new).map(|(id, _)| id).collect();
        for id in gone {
            let next = self.watchers[id].next(old);
            self.unsynced.add(id, &mut self.watchers[id], next, routes);
        }
    }

    /// Protects the watchers that have queued events from compactions, because the event log is
    /// about to be emptied.
    pub(crate) fn spare_queued(&mut self) {
        self.synced.with_events(&self.watchers).for_each(|id| self.unsynced.spare(id));
    }

    /// The oldest revision that a watcher with protection from compactions needs. `at` is the
    /// current revision.
    pub(crate) fn oldest_spared(&self, at: Revision) -> Option<Revision> {
        self.unsynced.spared().map(|id| self.watchers[id].next(at)).min()
    }

    /// Queues the periodic progress reports. Stops when `control_max` answers are queued.
    pub(super) fn report_progress(&mut self, revision: Revision, control_max: usize) {
        self.progress.report(&mut self.watchers, revision, &mut self.control, control_max);
    }

    /// Removes all watchers from the routes, before the stream is dropped.
    pub(super) fn close(mut self, routes: &mut KeyIndex<Target>) {
        while let Some((id, watcher)) = self.watchers.pop() {
            self.unregister(id, &watcher, routes);
        }
    }

    /// Whether a poll would do something. `at` is the current revision.
    pub(super) fn has_more(&self, at: Revision) -> bool {
        !self.control.is_empty()
            || self.synced.has_listed()
            || self.unsynced.large.has_unsent()
            || !self.unsynced.loads.is_waiting()
                && self.unsynced.oldest_needed().is_some_and(|next| next <= at)
            || (self.progress.is_requested() && self.unsynced.is_empty())
    }

    pub(crate) fn take_wanted_load(&mut self) -> Option<EventLoad> {
        self.unsynced.loads.take_wanted()
    }

    pub(crate) fn load_ended(&mut self, load: EventLoad) {
        self.unsynced.load_ended(load);
    }

    /// Whether watchers wait for previous pairs.
    pub(super) fn is_held(&self) -> bool {
        self.synced.has_held()
    }

    /// Lets the watchers that wait for previous pairs try again, after a load has ended.
    pub(super) fn release(&mut self) {
        self.synced.release();
    }

    /// Whether a watcher wants the pairs that its events have replaced.
    pub(crate) fn wants_previous(&self, id: i64) -> bool {
        self.watchers[id].prev_kv
    }

    /// The watchers that no compaction has ended, each with its keys.
    pub(crate) fn live_watchers(&self) -> impl Iterator<Item = (i64, &KeyRange)> {
        let live = self.watchers.iter().filter(|(_, it)| !matches!(it.phase, Phase::Compacted));
        live.map(|(id, watcher)| (id, &watcher.keys))
    }

    /// Whether there are watchers, and all have got their messages up to `at`, the current revision.
    pub(super) fn is_drained(&self, at: Revision) -> bool {
        !self.has_more(at) && progress::all(&self.watchers, |watcher| watcher.is_drained(at))
    }

    /// Number of answers that wait for a poll.
    pub(crate) fn control_len(&self) -> usize {
        self.control.len()
    }

    /// The approximate memory use of the watchers, and of the unsent answers to their requests.
    pub(super) fn held_bytes(&self) -> usize {
        self.watchers.bytes() + self.control.len() * size_of::<WatchResponse>()
    }

    /// Number of watchers, and how many of them are behind.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.watchers.len(), self.unsynced.len())
    }

    /// The oldest revision that a watcher must still get. `at` is the current revision.
    pub(crate) fn oldest_owed(&self, at: Revision) -> Option<Revision> {
        let synced = self.synced.first().and_then(|id| self.watchers.get(id));
        let synced = synced.map(|watcher| watcher.next(at));
        self.unsynced.oldest_needed().into_iter().chain(synced).min().filter(|next| *next <= at)
    }

    /// The oldest revision from `floor` on that a synced watcher has queued. `at` is the current revision.
    pub(crate) fn oldest_queued(&self, floor: Revision, at: Revision) -> Option<Revision> {
        let queued = self.synced.with_events(&self.watchers).map(|id| self.watchers[id].next(at));
        queued.filter(|next| *next >= floor).min()
    }

    /// Sends what there is to send, up to the turn's bounds (law 3).
    pub(super) fn poll(&mut self, turn: &mut PollContext<'_>) -> Result<(), Fault> {
        // A request for progress does not wait for loads of previous pairs. Under steady writes
        // some load is always running, and progress would never be reported.
        turn.loading.take_if(|_| self.progress.is_requested());
        self.unsynced.large.send(&mut self.watchers, turn);
        if self.unsynced.large.has_unsent() {
            return Ok(());
        }
        let answers = self.control.len().min(turn.room());
        turn.out.extend(self.control.drain(..answers));
        if !self.control.is_empty() || turn.budget.is_spent() {
            return Ok(());
        }
        // An error in reading past events must not delay the watchers that are up to date.
        let caught_up = self.unsynced.poll(&mut self.watchers, turn);
        let queued = self.synced.poll(&mut self.watchers, &mut self.unsynced, turn);
        caught_up.and(queued)?;
        let has_events = self.synced.has_listed() || self.unsynced.large.has_unsent();
        if !has_events && self.unsynced.is_empty() {
            self.progress.answer(&self.watchers, turn);
        }
        Ok(())
    }

    /// The smallest id not chosen before and not in use.
    fn choose_id(&mut self) -> i64 {
        while self.watchers.get(self.next_id).is_some() {
            self.next_id = self.next_id.wrapping_add(1);
        }
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        id
    }

    /// Removes an ended watcher from the routes or from the unsynced watchers (law 2).
    fn unregister(&mut self, id: i64, watcher: &Watcher, routes: &mut KeyIndex<Target>) {
        self.unsynced.remove(id, watcher);
        if let Phase::Synced(_) = watcher.phase {
            routes.remove(&watcher.keys, Target { stream: self.id, watcher: id });
        }
    }
}

const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
