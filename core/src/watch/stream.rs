//! One Watch stream: its watchers, their ids, and what it must still send.
//!
//! Laws:
//!  1. Answers to the client's requests are sent in their order, and before any event. So a
//!     watcher's first message is `created`, and nothing follows its cancellation.
//!  2. A watcher is in the hub's routes exactly while it is synced, and among those behind exactly
//!     while it reads history. Once it is compacted it is in neither. A bounded number of those
//!     behind read together (`reading`, found by `reading_keys`). The others (`waiting`) follow
//!     when there is room.
//!  3. Every synced watcher with a queue is in `listed`, or in `held` while the previous pair of its
//!     next event is being loaded.
//!  4. A poll with a budget does some work of each kind. Once the budget is spent, it stops between
//!     two watchers, or between two revisions of one. With a spent budget it sends only answers. A
//!     revision of history that is too large for one poll is read in several. Then its events are
//!     sent, and between the pieces of one response nothing else.
//!  5. Progress up to a revision is reported only when every watcher that it speaks for has got all
//!     its events up to there.
//!
//! Worked example: the store is at r9. The client creates watcher 0 on `a` from r5, then asks for
//! progress. It gets no answer to that, since 0 reads history. Polled, the stream sends `created`
//! at r9, then the events from r5 to r9 with header r9. Asked again, it answers with id -1 at r9.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::{Flatten, Peekable};
use std::time::Duration;
use std::vec::IntoIter;

use super::catchup::{self, Bounds, Stretch};
use super::few::InlineQueue;
use super::history::History;
use super::hub::{HubOptions, Target};
use super::index::KeyIndex;
use super::log::EventLog;
use super::watcher::{Phase, Queue, Watcher};
use super::watchers::Watchers;
use super::{WatchCreate, WatchEvent, WatchResponse, WatchStreamId, send};
use crate::api::rejection::Rejection;
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::mvcc::Budget;
use crate::store::{Fault, Mark, View};
use crate::support::rng::Rng;
use crate::time::Instant;

mod compacted;

/// A stream's state.
#[derive(Debug)]
pub(super) struct Stream {
    id: WatchStreamId,
    watchers: Watchers,
    /// The next id for a client that lets the server choose.
    next_id: i64,
    /// Answers to requests, and reports of progress, in order.
    control: VecDeque<WatchResponse>,
    /// Synced watchers with a queue, the longest waiting first. The queues of some may be empty
    /// again.
    listed: InlineQueue<i64>,
    /// Synced watchers whose next event waits for its previous pair.
    held: Vec<i64>,
    /// Watchers that read history, by the revision that each needs next.
    reading: BTreeSet<(Revision, i64)>,
    reading_keys: KeyIndex<i64>,
    /// Watchers that will read history later, by the revision that each needs next.
    waiting: BTreeSet<(Revision, i64)>,
    /// Watchers that must read history because events were left out of a publication.
    spared: BTreeSet<i64>,
    /// The large revision that the reading watchers are in, if there is one.
    torn: Option<Torn>,
    /// The events of a large revision that are being sent.
    leaving: VecDeque<Leaving>,
    /// Whether the client has asked for progress, and was not answered yet.
    progress_wanted: bool,
    /// The last watcher to which periodic progress was reported.
    reported: i64,
    /// When it reports progress next, and at which interval.
    pub tick: Instant,
    pub period: Duration,
    /// Whether it is in the hub's line of streams that have something to send.
    in_line: bool,
}

/// A revision that is read in several polls.
#[derive(Debug)]
struct Torn {
    /// The first change that was not read.
    next: RevSub,
    /// The events for each watcher, in one list for each part that was read. A single list of a
    /// million events would be copied whenever it grew, and be freed all at once.
    made: BTreeMap<i64, Vec<Vec<WatchEvent>>>,
}

/// The events of a large revision that one watcher must still get.
#[derive(Debug)]
struct Leaving {
    watcher: i64,
    /// The header revision of every piece.
    header: Revision,
    events: Peekable<Flatten<IntoIter<Vec<WatchEvent>>>>,
}

/// The parts of the hub that a polled stream uses.
pub(super) struct PollContext<'a> {
    /// The announced state, with the newest known compacted revision.
    pub mark: Mark,
    /// Whether the hub is announcing later changes. Then a watcher at `mark` is not up to date yet.
    pub announcing: bool,
    /// The first revision whose previous pairs are being loaded from the disk.
    pub loading: Option<Revision>,
    /// Recent events.
    pub log: &'a EventLog,
    /// States with compacted changes, for spared watchers.
    pub history: &'a mut History,
    /// The bounds.
    pub options: &'a HubOptions,
    /// The store, for history and previous pairs.
    pub view: &'a dyn View,
    /// The synced watchers of all streams, by their keys.
    pub routes: &'a mut KeyIndex<Target>,
    /// What the poll may spend.
    pub budget: &'a mut Budget,
    /// Receives the responses.
    pub out: &'a mut Vec<WatchResponse>,
    /// `out` is filled up to this length. The last revision or response may exceed it.
    pub full: usize,
}

impl PollContext<'_> {
    /// Whether a watcher must wait before it gets the events of a revision.
    fn holds_back(&self, watcher: &Watcher, main: Revision) -> bool {
        watcher.prev_kv && self.loading.is_some_and(|loading| loading <= main)
    }

    fn room(&self) -> usize {
        self.full.saturating_sub(self.out.len())
    }

    /// Lets `work` spend half of what is left.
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
}

impl Stream {
    /// A stream without watchers.
    pub fn new(id: WatchStreamId, tick: Instant, period: Duration, rng: Rng) -> Stream {
        Stream {
            id,
            watchers: Watchers::default(),
            next_id: 0,
            control: VecDeque::new(),
            listed: InlineQueue::default(),
            held: Vec::new(),
            reading: BTreeSet::new(),
            reading_keys: KeyIndex::new(rng),
            waiting: BTreeSet::new(),
            spared: BTreeSet::new(),
            torn: None,
            leaving: VecDeque::new(),
            progress_wanted: false,
            reported: i64::MIN,
            tick,
            period,
            in_line: false,
        }
    }

    /// The stream has something to send. Adds it to the line, unless it is there.
    pub fn line_up(&mut self, line: &mut VecDeque<WatchStreamId>) {
        if !std::mem::replace(&mut self.in_line, true) {
            line.push_back(self.id);
        }
    }

    /// The stream's turn has come. Returns whether it was in the line.
    pub fn leave_line(&mut self) -> bool {
        std::mem::take(&mut self.in_line)
    }

    /// Starts a watcher, or refuses to. `announcing` says that the hub has not announced `mark`
    /// yet.
    pub fn create(
        &mut self,
        create: WatchCreate,
        mark: Mark,
        announcing: bool,
        routes: &mut KeyIndex<Target>,
    ) {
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
        let watcher = Watcher::new(create, mark.revision, announcing);
        match watcher.phase {
            Phase::Behind { next } => {
                self.waiting.insert((next, id));
            }
            Phase::Synced(_) => {
                routes.insert(&watcher.keys, Target { stream: self.id, watcher: id })
            }
            Phase::Compacted => {}
        }
        self.watchers.insert(id, watcher);
        let mut created = send::control(mark.revision, id);
        created.created = true;
        self.control.push_back(created);
    }

    /// Refuses to create a watcher, for this reason.
    pub fn refuse(&mut self, reason: &str, mark: Mark) {
        self.control.push_back(send::refusal(mark.revision, reason));
    }

    /// Ends a watcher on the client's wish. Unknown ids are ignored.
    pub fn cancel(&mut self, id: i64, mark: Mark, routes: &mut KeyIndex<Target>) {
        let Some(watcher) = self.watchers.remove(id) else { return };
        self.unplace(id, &watcher, routes);
        let mut canceled = send::control(mark.revision, id);
        canceled.canceled = true;
        self.control.push_back(canceled);
    }

    /// The client asks for progress. The answer follows once the queues are empty, and only if all
    /// watchers are synced and past their start now.
    pub fn request_progress(&mut self, revision: Revision) {
        if self.all(|watcher| watcher.is_current(revision)) {
            self.progress_wanted = true;
            self.release();
        }
    }

    /// Queues an event for a synced watcher whose keys it concerns. Returns whether the stream has
    /// something to send now.
    pub fn offer(
        &mut self,
        id: i64,
        (seq, event): (u64, &Event),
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
        if !queue.push(seq, event.at.main, runs_max) {
            self.fall_behind(id, routes);
        } else if !watcher.listed {
            watcher.listed = true;
            self.listed.push(id);
        }
        true
    }

    /// A change concerns a synced watcher, but is not in the log. So the watcher reads it from the
    /// store. Returns whether the watcher wants it.
    pub fn miss(
        &mut self,
        id: i64,
        main: Revision,
        delete: bool,
        routes: &mut KeyIndex<Target>,
    ) -> bool {
        let watcher = self.watcher(id);
        if !watcher.accepts(main, delete) {
            return false;
        }
        let next = watcher.next(Revision(main.0 - 1));
        self.spared.insert(id);
        self.set_behind(id, next, routes);
        true
    }

    /// The store has jumped from `old` to `new` without events. Watchers that need events in
    /// between read them from the store.
    pub fn resynchronise(&mut self, old: Revision, new: Revision, routes: &mut KeyIndex<Target>) {
        let synced = self.watchers.iter().filter(|(_, w)| matches!(w.phase, Phase::Synced(_)));
        let gone: Vec<i64> = synced.filter(|(_, w)| w.next(old) <= new).map(|(id, _)| id).collect();
        for id in gone {
            let next = self.watchers[id].next(old);
            self.set_behind(id, next, routes);
        }
    }

    /// Reports periodic progress to watchers that want it and have got no events since the last
    /// tick. If there are too many, the others follow next time.
    pub fn report_progress(&mut self, revision: Revision, control_max: usize) {
        let mut due = Vec::new();
        for (id, watcher) in self.watchers.iter_mut().filter(|(_, w)| w.progress_notify) {
            let is_quiet = std::mem::replace(&mut watcher.quiet, true);
            if is_quiet && watcher.is_drained(revision) {
                due.push(id);
            }
        }
        due.sort_unstable();
        let behind = due.partition_point(|id| *id <= self.reported);
        due.rotate_left(behind);
        for id in due.into_iter().take(control_max.saturating_sub(self.control.len())) {
            self.control.push_back(send::control(revision, id));
            self.reported = id;
        }
    }

    /// Removes all watchers from the routes, before the stream is dropped.
    pub fn close(mut self, routes: &mut KeyIndex<Target>) {
        while let Some((id, watcher)) = self.watchers.pop() {
            self.unplace(id, &watcher, routes);
        }
    }

    /// Whether a poll would do something while the hub is at `at`.
    pub fn has_more(&self, at: Revision) -> bool {
        let firsts = self.reading.first().into_iter().chain(self.waiting.first());
        !self.control.is_empty()
            || !self.listed.is_empty()
            || !self.leaving.is_empty()
            || firsts.min().is_some_and(|(next, _)| *next <= at)
            || (self.progress_wanted && !self.is_behind())
    }

    /// Whether watchers wait for previous pairs.
    pub fn is_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Some previous pairs were loaded, so the watchers that wait try again.
    pub fn release(&mut self) {
        self.held.drain(..).for_each(|id| self.listed.push(id));
    }

    /// Whether a watcher wants the pairs that its events have replaced.
    pub fn wants_previous(&self, id: i64) -> bool {
        self.watchers[id].prev_kv
    }

    fn is_behind(&self) -> bool {
        !self.reading.is_empty() || !self.waiting.is_empty()
    }

    /// Number of answers that wait for a poll.
    pub fn control_len(&self) -> usize {
        self.control.len()
    }

    /// Number of watchers, and how many of them read history.
    pub fn counts(&self) -> (usize, usize) {
        (self.watchers.len(), self.reading.len() + self.waiting.len())
    }

    /// The oldest revision that a watcher must still get, if the hub is at `at`.
    pub fn oldest_owed(&self, at: Revision) -> Option<Revision> {
        let behind = self.reading.first().into_iter().chain(self.waiting.first());
        let listed =
            self.held.first().or(self.listed.front()).and_then(|id| self.watchers.get(*id));
        let owed = behind.map(|(next, _)| *next).chain(listed.map(|watcher| watcher.next(at)));
        owed.min().filter(|next| *next <= at)
    }

    /// Sends what there is to send, up to the turn's bounds (law 4).
    pub fn poll(&mut self, turn: &mut PollContext<'_>) -> Result<(), Fault> {
        // Under steady writes some load is always under way, and progress would never be reported.
        turn.loading.take_if(|_| self.progress_wanted);
        if self.leave(turn) {
            return Ok(());
        }
        let answers = self.control.len().min(turn.room());
        turn.out.extend(self.control.drain(..answers));
        if !self.control.is_empty() || turn.budget.is_spent() {
            return Ok(());
        }
        let are_told = self.drop_compacted(turn);
        turn.halve(|turn| self.catch_up(turn, are_told))?;
        self.drain(turn)?;
        self.answer_progress(turn);
        Ok(())
    }

    /// Reads one stretch of history for the watchers that are behind. It may use half of the room
    /// and half of the budget that are left, so that it does not delay watchers that are up to
    /// date. `are_told` says that no watcher waits for its cancellation.
    fn catch_up(&mut self, turn: &mut PollContext<'_>, are_told: bool) -> Result<(), Fault> {
        // All watchers that were reading a large revision may be gone.
        let first = self.reading.first().map(|(next, _)| *next);
        self.torn.take_if(|torn| first.is_none_or(|next| next > torn.next.main));
        if self.torn.is_none() {
            self.fill_reading(turn);
        }
        let Some(&(from, _)) = self.reading.first() else { return Ok(()) };
        // Watchers whose history was compacted are told first, however many polls that takes.
        let is_to_come = from > turn.mark.revision;
        if turn.room() == 0 || from < turn.mark.compacted && !are_told || is_to_come {
            return Ok(());
        }
        let half = turn.budget.divided(2);
        let bounds = Bounds {
            revisions: turn.options.catchup_revisions,
            changes: half.keys(),
            bytes: turn.options.catchup_bytes.min(half.bytes()),
            watchers: turn.room().div_ceil(2),
        };
        let (watchers, keys) = (&self.watchers, &self.reading_keys);
        let (from, to) = match &self.torn {
            Some(torn) => (torn.next, torn.next.main),
            None => (RevSub { main: from, sub: 0 }, turn.mark.revision),
        };
        let log = turn.log;
        let Some((view, to)) = turn.source(from, to) else { return Ok(()) };
        let stretch = catchup::read(from, to, (log, view), bounds, &|key, at, delete, ids| {
            let mut asked = 0;
            keys.find(key, &mut |id| {
                asked += 1;
                let watcher = &watchers[id];
                if watcher.next(to) <= at && watcher.accepts(at, delete) {
                    ids.push(id);
                }
            });
            asked
        })?;
        turn.budget.spend(stretch.changes, stretch.bytes);
        if self.torn.is_some() || stretch.torn.is_some() {
            return self.tear(stretch, turn);
        }
        self.hand_out_stretch(stretch, turn)
    }

    /// A part of a large revision was read. After the last part its events can be sent.
    fn tear(&mut self, stretch: Stretch, turn: &mut PollContext<'_>) -> Result<(), Fault> {
        let mut made = self.torn.take().map_or(BTreeMap::new(), |torn| torn.made);
        for (id, events) in &stretch.found {
            let watcher = &self.watchers[*id];
            let own = events
                .iter()
                .map(|event| send::event(watcher, event, None, turn.view, turn.budget));
            made.entry(*id).or_default().push(own.collect::<Result<_, _>>()?);
        }
        if let Some(next) = stretch.torn {
            self.torn = Some(Torn { next, made });
            return Ok(());
        }
        let next = stretch.upto.next();
        let done: Vec<(Revision, i64)> = self.reading.range(..(next, i64::MIN)).copied().collect();
        let is_whole = stretch.upto == turn.mark.revision && !turn.announcing;
        for (before, id) in done {
            self.reading.remove(&(before, id));
            if is_whole {
                self.reading_keys.remove(&self.watchers[id].keys, id);
                self.set_synced(id, turn.routes);
            } else {
                self.watcher(id).phase = Phase::Behind { next };
                self.reading.insert((next, id));
            }
        }
        let header = turn.mark.revision;
        self.leaving.extend(made.into_iter().map(|(watcher, made)| Leaving {
            watcher,
            header,
            events: made.into_iter().flatten().peekable(),
        }));
        Ok(())
    }

    /// Sends the events of a large revision, in pieces if the watcher allows it. Returns whether
    /// there are more. Nothing else may be sent in between, since clients join pieces that follow
    /// each other.
    fn leave(&mut self, turn: &mut PollContext<'_>) -> bool {
        while let Some(mut leaving) = self.leaving.pop_front() {
            if turn.room() == 0 || turn.budget.is_spent() {
                self.leaving.push_front(leaving);
                return true;
            }
            let id = leaving.watcher;
            let watcher = self.watcher(id);
            watcher.quiet = false;
            let limit = watcher.fragment.then_some(turn.options.fragment_bytes);
            let (events, bytes) = send::piece(&mut leaving.events, limit);
            turn.budget.spend(events.len(), bytes);
            let more = leaving.events.peek().is_some();
            let response = send::control(leaving.header, id);
            turn.out.push(WatchResponse { events, fragment: more, ..response });
            if more {
                self.leaving.push_front(leaving);
            }
        }
        false
    }

    /// Lets more watchers read history together, up to the limit. They stay until they are up to
    /// date. So history is read once for each such group, and not for each watcher.
    fn fill_reading(&mut self, turn: &mut PollContext<'_>) {
        while self.reading.len() < turn.options.catchup_watchers {
            let Some((next, id)) = self.waiting.pop_first() else { return };
            self.reading.insert((next, id));
            self.reading_keys.insert(&self.watchers[id].keys, id);
            turn.budget.spend(1, 0);
            if turn.budget.is_spent() {
                return;
            }
        }
    }

    /// Gives each reading watcher its part of a stretch. A watcher that does not get all of it
    /// reads the rest again.
    fn hand_out_stretch(
        &mut self,
        mut stretch: Stretch,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        while let Some(&(next, id)) = self.reading.first().filter(|(next, _)| *next <= stretch.upto)
        {
            let events = stretch.found.remove(&id).unwrap_or_default();
            let cut = self.hand_out_history(id, &events, turn)?;
            self.reading.remove(&(next, id));
            let is_whole = stretch.upto == turn.mark.revision && !turn.announcing;
            if cut.is_none() && is_whole {
                self.reading_keys.remove(&self.watchers[id].keys, id);
                self.set_synced(id, turn.routes);
            } else {
                let next = cut.unwrap_or(stretch.upto.next());
                self.watcher(id).phase = Phase::Behind { next };
                self.reading.insert((next, id));
            }
            turn.budget.spend(1, 0);
            if turn.budget.is_spent() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sends a watcher its events of a stretch. If reading previous pairs has spent the budget,
    /// returns the revision before which it has stopped.
    fn hand_out_history(
        &mut self,
        id: i64,
        events: &[Event],
        turn: &mut PollContext<'_>,
    ) -> Result<Option<Revision>, Fault> {
        let watcher = &self.watchers[id];
        let (mut made, mut cut, mut last) = (Vec::new(), None, Revision::EMPTY);
        for event in events {
            let main = event.at.main;
            if !made.is_empty() && main != last && watcher.prev_kv && turn.budget.is_spent() {
                cut = Some(main);
                break;
            }
            last = main;
            made.push(send::event(watcher, event, None, turn.view, turn.budget)?);
        }
        if !made.is_empty() {
            self.hand_out(id, turn.mark.revision, made, turn);
        }
        Ok(cut)
    }

    /// Sends queued events, one response for each watcher in turn.
    fn drain(&mut self, turn: &mut PollContext<'_>) -> Result<(), Fault> {
        let mut bytes = turn.options.catchup_bytes;
        while turn.room() > 0 && bytes > 0 {
            let Some(id) = self.listed.pop() else { return Ok(()) };
            turn.budget.spend(1, 0);
            bytes = bytes.saturating_sub(self.drain_one(id, bytes, turn)?);
            if turn.budget.is_spent() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sends a watcher the front of its queue: whole revisions of about `bytes` at most. Returns
    /// their bytes.
    fn drain_one(
        &mut self,
        id: i64,
        bytes: usize,
        turn: &mut PollContext<'_>,
    ) -> Result<usize, Fault> {
        let Some(watcher) = self.watchers.get_mut(id) else { return Ok(0) };
        watcher.listed = false;
        let Phase::Synced(queue) = &mut watcher.phase else { return Ok(0) };
        let Some(front) = queue.front() else { return Ok(0) };
        if !turn.log.holds(front) {
            self.fall_behind(id, turn.routes);
            return Ok(0);
        }
        let (main, mut queue) = (turn.log.get(front).at.main, std::mem::take(queue));
        if turn.holds_back(watcher, main) {
            (watcher.listed, watcher.phase) = (true, Phase::Synced(queue));
            self.held.push(id);
            return Ok(0);
        }
        let (made, newest, taken) = take_front(&mut queue, watcher, bytes, turn)?;
        if !queue.is_empty() {
            watcher.listed = true;
            self.listed.push(id);
        }
        watcher.phase = Phase::Synced(queue);
        self.hand_out(id, newest, made, turn);
        Ok(taken)
    }

    fn hand_out(
        &mut self,
        id: i64,
        header: Revision,
        events: Vec<WatchEvent>,
        turn: &mut PollContext<'_>,
    ) {
        let watcher = self.watcher(id);
        watcher.quiet = false;
        let response = WatchResponse { events, ..send::control(header, id) };
        if watcher.fragment {
            send::fragments(response, turn.options.fragment_bytes, turn.out);
        } else {
            turn.out.push(response);
        }
    }

    /// Answers a progress request once all events were sent (law 5). There is no answer if a
    /// watcher was compacted since the request, or if a new one waits for its start.
    fn answer_progress(&mut self, turn: &mut PollContext<'_>) {
        let idle = self.listed.is_empty() && self.leaving.is_empty() && !self.is_behind();
        if !self.progress_wanted || !idle || turn.room() == 0 {
            return;
        }
        self.progress_wanted = false;
        let revision = turn.mark.revision;
        if self.all(|watcher| watcher.is_drained(revision)) {
            turn.out.push(send::control(revision, -1));
        }
    }

    /// Whether there are watchers, and all of them are `good`.
    fn all(&self, good: impl Fn(&Watcher) -> bool) -> bool {
        self.watchers.len() > 0 && self.watchers.iter().all(|(_, watcher)| good(watcher))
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

    fn watcher(&mut self, id: i64) -> &mut Watcher {
        self.watchers.get_mut(id).expect("named by this stream's own lists")
    }

    /// A synced watcher's queue is too long, or the log has dropped its front. So the watcher reads
    /// history from the first revision that it needs.
    fn fall_behind(&mut self, id: i64, routes: &mut KeyIndex<Target>) {
        let watcher = self.watcher(id);
        // The queue is never empty here, so the hub's revision does not matter.
        let next = watcher.next(Revision::EMPTY);
        self.set_behind(id, next, routes);
    }

    fn set_behind(&mut self, id: i64, next: Revision, routes: &mut KeyIndex<Target>) {
        let target = Target { stream: self.id, watcher: id };
        let watcher = self.watchers.get_mut(id).expect("named by this stream's own lists");
        routes.remove(&watcher.keys, target);
        self.waiting.insert((next, id));
        watcher.phase = Phase::Behind { next };
    }

    /// A watcher has read all history, and is up to date.
    fn set_synced(&mut self, id: i64, routes: &mut KeyIndex<Target>) {
        let target = Target { stream: self.id, watcher: id };
        let watcher = self.watchers.get_mut(id).expect("named by this stream's own lists");
        routes.insert(&watcher.keys, target);
        watcher.phase = Phase::Synced(Queue::default());
        self.spared.remove(&id);
    }

    /// Removes a watcher that is no longer in `watchers` from the lists of law 2.
    fn unplace(&mut self, id: i64, watcher: &Watcher, routes: &mut KeyIndex<Target>) {
        self.forget_made(id);
        self.spared.remove(&id);
        match watcher.phase {
            Phase::Synced(_) => {
                routes.remove(&watcher.keys, Target { stream: self.id, watcher: id });
            }
            Phase::Behind { next } => {
                if self.reading.remove(&(next, id)) {
                    self.reading_keys.remove(&watcher.keys, id);
                }
                self.waiting.remove(&(next, id));
            }
            Phase::Compacted => {}
        }
    }

    /// Drops the events of large revisions that were made for a watcher.
    fn forget_made(&mut self, id: i64) {
        if let Some(torn) = &mut self.torn {
            torn.made.remove(&id);
        }
        self.leaving.retain(|leaving| leaving.watcher != id);
    }
}

const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// Takes whole revisions off a queue whose front the log has: at least one, at most as many as the
/// options say, and no more once `bytes` are reached or the budget is spent. Returns the events for
/// the watcher, their newest revision, and their bytes.
fn take_front(
    queue: &mut Queue,
    watcher: &Watcher,
    bytes: usize,
    turn: &mut PollContext<'_>,
) -> Result<(Vec<WatchEvent>, Revision, usize), Fault> {
    let (mut made, mut newest, mut taken, mut seen) = (Vec::new(), Revision::EMPTY, 0, 0);
    while let Some(seq) = queue.front() {
        let event = turn.log.get(seq);
        if made.is_empty() || newest != event.at.main {
            let full = seen >= turn.options.catchup_revisions || taken >= bytes;
            let waits = turn.budget.is_spent() || turn.holds_back(watcher, event.at.main);
            if seen > 0 && (full || waits) {
                queue.owe(event.at.main);
                break;
            }
            seen += 1;
            newest = event.at.main;
        }
        taken += event.kv.len();
        turn.budget.spend(1, event.kv.len());
        let logged = Some((turn.log, seq));
        made.push(send::event(watcher, event, logged, turn.view, turn.budget)?);
        queue.pop();
    }
    Ok((made, newest, taken))
}
