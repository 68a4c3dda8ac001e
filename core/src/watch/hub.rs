//! The *hub* holds all watch streams of one edge. It takes each published state once, and finds the
//! affected streams.
//!
//! Leaves out sockets and waiting. `next_ready` names the streams that have something to send, and
//! the owner of a connection polls them when the connection has room. A stream that is never polled
//! costs the other streams nothing. Once the list of recent events (`log.rs`, not Raft's log) has
//! dropped events that a stream still needs, the stream reads them from the store at its own pace.
//!
//! Laws (W1 to W9 are those of `sim/src/laws.rs`; for each watcher unless said otherwise):
//!  1. Events come in strictly increasing revisions, each change once, without a gap (W1, W2, W3).
//!  2. All wanted changes of a revision come in one response, or in fragments marked as such (W4).
//!  3. A response with header revision p, without events, and without the flags `created` and
//!     `canceled`, says that the watcher has all its events up to p. With id -1 it says so for all
//!     watchers of the stream (W6).
//!  4. `created` is the first message. Nothing follows a cancellation that the client has asked
//!     for.
//!  5. A watcher that starts before the compacted revision ends with a message that names that
//!     revision (W8, which only `core/tests/properties/watch.rs` has). A watcher that starts at a
//!     [skipped](crate::mvcc::skipped) revision ends in the same way.
//!  6. A watcher gets no event from before its start, and no progress before the store has reached
//!     its start (W9).
//!  7. A watcher that is behind only because events were left out of a publication is not cancelled
//!     by a compaction, within the bounds of `kept_states.rs`.
//!
//! Worked example: streams 1 and 2 watch `a` and `[b, c)`. After `published` with a put of `a` at
//! r7, `next_ready` names only stream 1, and polling it gives one response with header r7. Nothing
//! was done for stream 2, but if it is asked for progress, it answers r7.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use super::index::KeyIndex;
use super::kept_states::{KeptStates, SharedView};
use super::load::EventLoad;
use super::log::EventLog;
use super::own_changes::ChangeRoom;
use super::ready::ReadyStreams;
use super::stream::{PollContext, Start, Stream};
use super::{WatchRequest, WatchResponse, WatchStreamId, send};
use crate::api::key_range::KeyRange;
use crate::api::kv::KeyValue;
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::limits::Limits;
use crate::mvcc::Budget;
use crate::mvcc::preload::Preload;
use crate::mvcc::skipped::Skipped;
use crate::store::{Fault, Mark, View};
use crate::support::ageing::Ageing;
use crate::support::rng::Rng;
use crate::time::Instant;

/// The most publications whose previous pairs are loaded at the same time.
const PRELOADS_MAX: usize = 256;

/// The most streams whose past events are loaded at the same time.
const EVENT_LOADS_MAX: usize = 16;

/// Limits and periods for the watch streams of one edge; a limit of 0 counts as 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubOptions {
    /// How often progress is reported to watchers that want it
    /// (`--watch-progress-notify-interval`). Each stream adds up to a tenth of this, at random.
    pub progress_interval: Duration,
    /// Size from which responses are split, for watchers that allow it.
    pub fragment_bytes: usize,
    /// Most revisions in one response, and in one poll of a stream that reads past events.
    pub catchup_revisions: usize,
    /// Bytes after which a response, or a poll that reads past events, takes no further revision.
    pub catchup_bytes: usize,
    /// Most watchers of a stream that read past events together.
    pub catchup_watchers: usize,
    /// A search for the changes of watched keys may examine this many rows of the key index for
    /// each revision that the watchers are behind. With 0 they read all past events.
    pub search_rows: usize,
    /// Bytes of recent events kept in memory for all watchers. Searches for the changes of watched
    /// keys may use a further quarter of this for their results.
    pub log_bytes: usize,
    /// The most responses in one poll. A stream with this many unsent answers is congested.
    pub stream_responses_max: usize,
    /// The most runs of consecutive events that a synced watcher can have queued. With more, it
    /// falls behind and reads past events instead.
    pub queue_runs_max: usize,
    /// Events leave the log within half of this period, unless a watcher has queued them.
    pub ageing_period: Duration,
    /// Seeds the random part of the progress interval.
    pub seed: u64,
}

impl Default for HubOptions {
    fn default() -> HubOptions {
        HubOptions {
            progress_interval: Duration::from_secs(600),
            fragment_bytes: Limits::default().message_bytes_max(),
            catchup_revisions: 1000,
            catchup_bytes: 1 << 20,
            catchup_watchers: 512,
            search_rows: 8,
            log_bytes: 16 << 20,
            stream_responses_max: 128,
            queue_runs_max: 1024,
            ageing_period: Limits::default().ageing_period,
            seed: 0,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HubCounts {
    pub streams: usize,
    pub watchers: usize,
    /// Watchers that read past events.
    pub behind: usize,
    /// The oldest revision that a watcher must still get, if there is one.
    pub oldest: Option<Revision>,
}

impl HubCounts {
    pub fn with(self, other: HubCounts) -> HubCounts {
        HubCounts {
            streams: self.streams + other.streams,
            watchers: self.watchers + other.watchers,
            behind: self.behind + other.behind,
            oldest: self.oldest.into_iter().chain(other.oldest).min(),
        }
    }
}

/// Identifies a watcher among all streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub stream: WatchStreamId,
    pub watcher: i64,
}

/// All watch streams of one edge.
#[derive(Debug)]
pub struct Hub {
    options: HubOptions,
    /// The state up to which watchers get events.
    announced: Mark,
    /// The last published state. It is ahead of `announced` only while [`Hub::announce`] matches
    /// watchers to changes that were published without their events.
    published: Mark,
    /// The first published change that has not been matched to its watchers yet.
    announcing: Option<RevSub>,
    /// Changes published since the last call of [`Hub::announce`].
    arrived: usize,
    log: EventLog,
    log_ageing: Ageing<Revision>,
    /// States with compacted changes that watchers may still read.
    kept_states: KeptStates,
    change_room: ChangeRoom,
    streams: BTreeMap<WatchStreamId, Stream>,
    /// Synced watchers by their keys.
    routes: KeyIndex<Target>,
    /// Streams that have something to send, each once. Closed ones are skipped when their turn
    /// comes.
    ready: ReadyStreams,
    ticks: BTreeSet<(Instant, WatchStreamId)>,
    /// The previous versions that watchers want for the events of the last publication.
    previous: Vec<RevSub>,
    /// The first revision of each publication whose previous pairs are being loaded.
    loading: BTreeSet<Revision>,
    /// Streams with watchers that wait for the previous pairs in `loading`.
    held: BTreeSet<WatchStreamId>,
    /// Whether the hub's owner loads past events from disk. The next two fields track these loads.
    loads_events: bool,
    event_loads: VecDeque<EventLoad>,
    event_loads_running: usize,
    rng: Rng,
    /// A scratch buffer, reused for each event.
    targets: Vec<Target>,
}

impl Hub {
    /// A hub without streams, for a store that is at `at`.
    pub fn new(options: HubOptions, at: Mark) -> Hub {
        let rng = Rng::new(options.seed);
        let options = HubOptions {
            catchup_revisions: options.catchup_revisions.max(1),
            catchup_bytes: options.catchup_bytes.max(1),
            catchup_watchers: options.catchup_watchers.max(1),
            stream_responses_max: options.stream_responses_max.max(1),
            queue_runs_max: options.queue_runs_max.max(1),
            ..options
        };
        Hub {
            log: EventLog::new(at.revision.next(), options.log_bytes),
            log_ageing: Ageing::new(options.ageing_period / 4),
            kept_states: KeptStates::new(),
            change_room: ChangeRoom::new(options.log_bytes / 4),
            announced: at,
            published: at,
            announcing: None,
            arrived: 0,
            streams: BTreeMap::new(),
            routes: KeyIndex::new(rng.fork(1)),
            ready: ReadyStreams::default(),
            ticks: BTreeSet::new(),
            previous: Vec::new(),
            loading: BTreeSet::new(),
            held: BTreeSet::new(),
            loads_events: false,
            event_loads: VecDeque::new(),
            event_loads_running: 0,
            rng,
            options,
            targets: Vec::new(),
        }
    }

    /// Adds a stream that a client has opened. The id must be new.
    pub fn open(&mut self, stream: WatchStreamId, now: Instant) {
        self.close(stream);
        let interval = self.options.progress_interval;
        let jitter = u64::try_from(interval.as_nanos() / 10).unwrap_or(u64::MAX);
        let jitter = Duration::from_nanos(self.rng.below(jitter.max(1)));
        let period = interval.saturating_add(jitter).max(Duration::from_nanos(1));
        let tick = now + period;
        let state = Stream::new(stream, tick, period, self.rng.fork(stream.0));
        self.ticks.insert((tick, stream));
        self.streams.insert(stream, state);
    }

    /// Makes a stream omit the events of any revision with more than about `whole_bytes_max` bytes.
    /// The hub's owner gets [`WatchResponse::unread`] instead, and must read and send these events
    /// before later responses.
    pub fn send_in_pieces(&mut self, stream: WatchStreamId, whole_bytes_max: usize) {
        if let Some(state) = self.streams.get_mut(&stream) {
            state.whole_bytes_max = whole_bytes_max;
        }
    }

    /// For a compacted `revision`, returns the kept state from which polls read it.
    pub fn compacted_state(&self, revision: Revision) -> Option<SharedView> {
        self.kept_states.share(revision).filter(|_| revision < self.announced.compacted)
    }

    pub fn fragment_events_bytes(&self) -> usize {
        self.options.fragment_bytes.saturating_sub(send::HEADER_BYTES + 1)
    }

    /// Handles a request from the client of a stream. Unknown streams are ignored.
    pub fn request(&mut self, stream: WatchStreamId, request: WatchRequest, view: &impl View) {
        self.observe_compaction(view.mark());
        let (published, routes) = (self.published, &mut self.routes);
        let Some(state) = self.streams.get_mut(&stream) else { return };
        match request {
            WatchRequest::Create(create) => {
                let skipped_to = (create.start > 0 && create.start < published.revision.0)
                    .then(|| Skipped::load(view).first_watchable(Revision(create.start)))
                    .flatten();
                let start =
                    Start { mark: published, announcing: self.announcing.is_some(), skipped_to };
                state.create(create, start, routes);
            }
            WatchRequest::Cancel { id } => state.cancel(id, published, routes),
            WatchRequest::Progress => state.request_progress(self.announced.revision),
        }
        if state.has_more(self.announced.revision) {
            state.enqueue(&mut self.ready);
        }
    }

    /// Refuses to create a watcher, since the client lacks a permission.
    pub fn refuse(&mut self, stream: WatchStreamId, reason: &str, view: &impl View) {
        self.observe_compaction(view.mark());
        let Some(state) = self.streams.get_mut(&stream) else { return };
        state.refuse(reason, self.published);
        state.enqueue(&mut self.ready);
    }

    /// Ends a watcher, and drops its unsent events. `None` selects the watcher at which the last
    /// [`Hub::poll`] of the stream has failed. The client gets the reason.
    pub fn end_watcher(&mut self, stream: WatchStreamId, watcher: Option<i64>, reason: &str) {
        let Some(state) = self.streams.get_mut(&stream) else { return };
        state.end_watcher(watcher, reason, self.published, &mut self.routes);
        state.enqueue(&mut self.ready);
    }

    /// The watchers of a stream that may still get events, each with its keys.
    pub fn watchers(&self, stream: WatchStreamId) -> impl Iterator<Item = (i64, &KeyRange)> {
        self.streams.get(&stream).into_iter().flat_map(Stream::live_watchers)
    }

    /// A report of progress for all watchers of a stream. `None` if one of them lacks a message.
    pub fn progress_of(&self, stream: WatchStreamId) -> Option<WatchResponse> {
        let at = self.announced.revision;
        self.streams.get(&stream)?.is_drained(at).then(|| send::control(at, -1))
    }

    /// Whether a stream has so many unsent answers that the session should read no more requests of
    /// its client until the stream was polled.
    pub fn is_congested(&self, stream: WatchStreamId) -> bool {
        let waiting = self.streams.get(&stream).map_or(0, Stream::control_len);
        waiting >= self.options.stream_responses_max
    }

    /// The approximate memory use of a stream's watchers and unsent answers.
    pub fn held_bytes(&self, stream: WatchStreamId) -> usize {
        self.streams.get(&stream).map_or(0, Stream::held_bytes)
    }

    /// Takes a state that the store has published. `events` are all events since the previous
    /// state, in order and in whole revisions. After a compaction, `mark` may change without any
    /// events. Call this before any client can see the state.
    ///
    /// Events that the hub knows already are skipped. If events were left out because there were
    /// too many, [`Hub::announce`] finds their watchers in the store. That search is skipped if
    /// there are no streams.
    pub fn published(&mut self, mut events: Vec<Event>, mark: Mark) {
        let known = self.published.revision;
        self.previous.clear();
        events.drain(..events.partition_point(|event| event.at.main <= known));
        if mark.revision < known {
            return;
        }
        self.published = Mark { compacted: mark.compacted.max(self.published.compacted), ..mark };
        if self.streams.is_empty() {
            return self.resynchronise(self.published); // watchers that are created later read from the store
        }
        if self.announcing.is_some() || !continues(&events, known, mark.revision) {
            let revisions = usize::try_from(mark.revision.0 - known.0).unwrap_or(0);
            match self.announcing {
                Some(_) => self.arrived += events.len().max(revisions),
                None => (self.announcing, self.arrived) = (Some(known.after()), 0),
            }
            return;
        }
        for event in events {
            self.route(event);
        }
        self.log.trim();
        self.announced = self.published;
    }

    /// Keeps `view` while watchers still need its compacted changes (law 7). Call this after
    /// [`Hub::published`] if the compacted revision has risen. `view` must have the records of all
    /// changes from revision `first` on.
    pub fn keep(&mut self, view: impl View + Send + Sync + 'static, first: Revision, now: Instant) {
        if self.is_open() {
            self.release_kept_states(now);
            self.kept_states.keep(Arc::new(view), first, now);
        }
    }

    /// Returns a load of the previous pairs that watchers need for the new events and that are only
    /// on disk. These watchers get no new events until [`Hub::preloaded`] is called. Call this
    /// after [`Hub::published`]. `before` is the previously published revision. Without this call,
    /// or if too many loads are under way, a poll reads the pairs itself.
    pub fn preload(&mut self, before: Revision, view: &impl View) -> Option<Preload> {
        self.previous.retain(|at| !view.is_in_memory(*at));
        let from = before.next();
        let begins = !self.previous.is_empty() && self.loading.len() < PRELOADS_MAX;
        (begins && self.loading.insert(from))
            .then(|| Preload::new(from, std::mem::take(&mut self.previous)))
    }

    /// Records the end of the [`Preload`] that began at revision `from`.
    pub fn preloaded(&mut self, from: Revision) {
        self.loading.remove(&from);
        for id in std::mem::take(&mut self.held) {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.release();
                stream.enqueue(&mut self.ready);
            }
        }
    }

    /// Makes polls never wait for the disk to read past events. The owner must then perform the
    /// loads of [`Hub::next_event_load`] after each poll, and after each load.
    pub fn with_event_loads(self) -> Hub {
        Hub { loads_events: true, ..self }
    }

    /// The next load that may begin.
    pub fn next_event_load(&mut self) -> Option<EventLoad> {
        while self.event_loads_running < EVENT_LOADS_MAX {
            let load = self.event_loads.pop_front()?;
            if self.streams.contains_key(&load.stream) {
                self.event_loads_running += 1;
                return Some(load);
            }
        }
        None
    }

    pub fn events_loaded(&mut self, load: EventLoad) {
        self.event_loads_running -= 1;
        if let Some(stream) = self.streams.get_mut(&load.stream) {
            stream.load_ended(load);
            stream.enqueue(&mut self.ready);
        }
    }

    /// Finds the watchers of changes that were published without their events. These watchers then
    /// read the events from the store. Until all are found, no watcher gets events of these or
    /// later changes. Without streams there is nothing to do: later watchers begin behind these
    /// changes, or read the store.
    ///
    /// A call spends half of the budget. If many changes were published since the last call, it examines
    /// twice that number of changes, but at most eight times what half of the budget allows.
    ///
    /// `view` may be older than the last publication. If a compaction hid changes that were not
    /// examined yet, they are read from a state of [`Hub::keep`]. Without such a state, all watchers
    /// begin anew.
    pub fn announce(&mut self, view: &impl View, budget: &mut Budget) -> Result<(), Fault> {
        let Some(from) = self.announcing else { return Ok(()) };
        self.observe_compaction(view.mark());
        let view = match from.main < view.mark().compacted {
            true => self.kept_states.read(from.main),
            false => Some(view as &dyn View),
        };
        let Some(view) = view.filter(|_| !self.streams.is_empty()) else {
            self.resynchronise(self.published);
            return Ok(());
        };
        let (mut share, mut looked, mut next) = (budget.divided(2), 0, None);
        let least = (2 * std::mem::take(&mut self.arrived)).min(share.keys().saturating_mul(8));
        view.records(from, &mut |record| {
            if record.at.main > self.published.revision {
                return ControlFlow::Break(());
            }
            if looked >= least && share.is_spent() {
                next = Some(record.at);
                return ControlFlow::Break(());
            }
            looked += 1;
            share.spend(1, record.kv.len());
            if let Some(kv) = KeyValue::decode(&record.kv) {
                self.routes.find(kv.key, &mut |target| self.targets.push(target));
            }
            for target in self.targets.drain(..) {
                let stream =
                    self.streams.get_mut(&target.stream).expect("routes name open streams");
                let (id, main) = (target.watcher, record.at.main);
                if stream.miss(id, main, record.tombstone, &mut self.routes) {
                    stream.enqueue(&mut self.ready);
                }
            }
            ControlFlow::Continue(())
        })?;
        budget.spend(looked, 0);
        let end = view.mark().revision;
        self.announcing = next.or((end < self.published.revision).then_some(end.after()));
        if self.announcing.is_none() {
            self.streams.values_mut().for_each(Stream::spare_queued);
            self.log.restart(self.published.revision.next());
            self.announced = self.published;
            self.enqueue_all_with_work();
        }
        Ok(())
    }

    /// Handles a snapshot from another member that has replaced the store. Every watcher reads past
    /// events from the next revision that it needs, which may be compacted.
    pub fn restored(&mut self, view: &impl View) {
        let mark = view.mark();
        assert!(
            mark.revision >= self.announced.revision,
            "a snapshot never takes back what was published"
        );
        self.resynchronise(mark);
    }

    /// Appends the messages of a stream to `out`, up to a limit and until the budget is spent. If
    /// there are more, `next_ready` names the stream again. `view` must be at least as new as the
    /// last publication. With a spent budget only answers to the client's requests are sent. The
    /// last revision is sent whole, even if that overspends the budget.
    ///
    /// # Errors
    /// A record cannot be read. The messages in `out` are valid, and no watcher has lost an event.
    /// After [`Hub::resume`] the next poll tries again.
    pub fn poll(
        &mut self,
        stream: WatchStreamId,
        view: &impl View,
        budget: &mut Budget,
        out: &mut Vec<WatchResponse>,
    ) -> Result<(), Fault> {
        self.observe_compaction(view.mark());
        let Some(state) = self.streams.get_mut(&stream) else { return Ok(()) };
        let mut turn = PollContext {
            mark: self.announced,
            announcing: self.announcing.is_some(),
            loading: self.loading.first().copied(),
            loads_events: self.loads_events,
            log: &self.log,
            kept_states: &mut self.kept_states,
            change_room: &self.change_room,
            options: &self.options,
            view,
            routes: &mut self.routes,
            budget,
            full: out.len() + self.options.stream_responses_max,
            out,
            whole_bytes_max: state.whole_bytes_max,
        };
        let polled = state.poll(&mut turn);
        // Charges a failed poll for a whole batch of past events, because it may have read that much.
        turn.budget.spend(1, if polled.is_ok() { 0 } else { self.options.catchup_bytes });
        self.event_loads.extend(state.take_wanted_load());
        if state.is_held() {
            self.held.insert(stream);
        }
        polled?;
        if state.has_more(self.announced.revision) {
            state.enqueue(&mut self.ready);
        }
        Ok(())
    }

    /// The next stream that has something to send, because an event or a request has come, or
    /// because its last poll did not finish. Each stream is named once. If its transport is full,
    /// call [`Hub::resume`] later. A stream that still has more after a poll goes to the back of
    /// the queue (`ready.rs`). So no stream starves, even if the number of polls is limited.
    pub fn next_ready(&mut self) -> Option<WatchStreamId> {
        loop {
            let next = self.ready.pop()?;
            if self.streams.get_mut(&next).is_some_and(Stream::dequeue) {
                return Some(next);
            }
        }
    }

    /// The transport of a stream can take more again. The stream is named again if it has something
    /// to send.
    pub fn resume(&mut self, stream: WatchStreamId) {
        let state = self.streams.get_mut(&stream);
        if let Some(state) = state.filter(|state| state.has_more(self.announced.revision)) {
            state.enqueue(&mut self.ready);
        }
    }

    /// Removes a stream whose client is gone.
    pub fn close(&mut self, stream: WatchStreamId) {
        if let Some(state) = self.streams.remove(&stream) {
            self.ticks.remove(&(state.tick, stream));
            state.close(&mut self.routes);
        }
    }

    /// When the watch streams next need work. That is at once while [`Hub::next_ready`] would name
    /// a stream, because nothing else would wake an unfinished poll. It is also at once while
    /// changes are being matched to watchers. Otherwise it is when [`Hub::tick`] is due.
    pub fn deadline(&self) -> Instant {
        if !self.ready.is_empty() || self.announcing.is_some() {
            return Instant(0);
        }
        let ageing = if self.log.bytes() > 0 { self.log_ageing.deadline() } else { Instant::NEVER };
        let progress = self.ticks.first().map_or(Instant::NEVER, |(at, _)| *at);
        progress.min(self.kept_states.deadline()).min(ageing)
    }

    /// Reports progress on the streams whose period has passed, and drops kept states and old events
    /// that nobody needs.
    pub fn tick(&mut self, now: Instant) {
        if let Some(old) = self.log_ageing.old(now, self.announced.revision) {
            let (floor, at) = (self.log.floor(), self.announced.revision);
            let queued = self.streams.values().filter_map(|stream| stream.oldest_queued(floor, at));
            self.log.drop_before(queued.fold(old.next(), Revision::min));
        }
        if self.kept_states.deadline() <= now {
            self.release_kept_states(now);
        }
        while let Some(&(at, stream)) = self.ticks.first().filter(|(at, _)| *at <= now) {
            self.ticks.remove(&(at, stream));
            let state = self.streams.get_mut(&stream).expect("a tick belongs to an open stream");
            state.report_progress(self.announced.revision, self.options.stream_responses_max);
            // Counted from now, not from `at`: after a pause one report is due, not one for each
            // missed period.
            state.tick = now + state.period;
            self.ticks.insert((state.tick, stream));
            if state.has_more(self.announced.revision) {
                state.enqueue(&mut self.ready);
            }
        }
    }

    pub fn is_open(&self) -> bool {
        !self.streams.is_empty()
    }

    pub fn counts(&self) -> HubCounts {
        let of = |stream: &Stream| {
            let (watchers, behind) = stream.counts();
            let oldest = stream.oldest_owed(self.announced.revision);
            HubCounts { streams: 1, watchers, behind, oldest }
        };
        self.streams.values().map(of).fold(HubCounts::default(), HubCounts::with)
    }

    /// The newest revision whose events watchers get.
    pub fn revision(&self) -> Revision {
        self.announced.revision
    }

    /// The newest published revision. New watchers begin after it.
    pub fn published_revision(&self) -> Revision {
        self.published.revision
    }

    pub fn is_announcing(&self) -> bool {
        self.announcing.is_some()
    }

    fn route(&mut self, event: Event) {
        let targets = &mut self.targets;
        self.routes.find(&event.key, &mut |target| targets.push(target));
        let seq = self.log.push(event);
        let event = self.log.get(seq);
        let runs_max = self.options.queue_runs_max;
        let mut previous = event.prev;
        for target in self.targets.drain(..) {
            let stream = self.streams.get_mut(&target.stream).expect("routes name open streams");
            if stream.offer(target.watcher, seq, event, runs_max, &mut self.routes) {
                stream.enqueue(&mut self.ready);
                self.previous.extend(previous.take_if(|_| stream.wants_previous(target.watcher)));
            }
        }
    }

    fn release_kept_states(&mut self, now: Instant) {
        let at = self.announced.revision;
        let spared = self.streams.values().filter_map(|stream| stream.oldest_spared(at));
        // Any synced watcher may turn out to need the changes that are not matched to watchers yet.
        let needed = spared.chain(self.announcing.map(|_| at.next())).min();
        self.kept_states.release(needed.filter(|needed| *needed < self.published.compacted), now);
    }

    fn resynchronise(&mut self, mark: Mark) {
        let old = self.announced.revision;
        for stream in self.streams.values_mut() {
            stream.resynchronise(old, mark.revision, &mut self.routes);
        }
        self.log.restart(mark.revision.next());
        (self.announced, self.published, self.announcing) = (mark, mark, None);
        self.enqueue_all_with_work();
    }

    /// Queues all streams that have work. Watchers that were behind may continue, and watchers
    /// whose queued events have left the event log must read them from the store.
    fn enqueue_all_with_work(&mut self) {
        for stream in self.streams.values_mut() {
            if stream.has_more(self.announced.revision) {
                stream.enqueue(&mut self.ready);
            }
        }
    }

    /// Adopts the compacted revision of a view. It may be newer than that of the last publication.
    fn observe_compaction(&mut self, seen: Mark) {
        assert!(
            seen.revision >= self.announced.revision,
            "a hub at {} is lent views that are at least as new, not {}",
            self.announced.revision,
            seen.revision
        );
        self.announced.compacted = self.announced.compacted.max(seen.compacted);
        self.published.compacted = self.announced.compacted;
    }
}

/// Whether `events` cover all revisions after `from` up to `to`, without a gap.
fn continues(events: &[Event], from: Revision, to: Revision) -> bool {
    let mut last = from;
    for event in events {
        if event.at.main != last && event.at.main != last.next() {
            return false;
        }
        last = event.at.main;
    }
    last == to
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::load::Loads;

    #[test]
    fn a_load_of_past_events_frees_its_slot_even_if_its_stream_has_closed() {
        let mut hub = Hub::new(HubOptions::default(), Mark::EMPTY);
        for stream in (0..=3 * EVENT_LOADS_MAX as u64).map(WatchStreamId) {
            let mut loads = Loads::default();
            loads.want(stream, Revision(1), Vec::new(), 8);
            hub.open(stream, Instant(0));
            hub.event_loads.extend(loads.take_wanted());
        }
        hub.close(WatchStreamId(0));
        for closes in [false, true, false] {
            let running: Vec<_> = std::iter::from_fn(|| hub.next_event_load()).collect();
            assert_eq!(running.len(), EVENT_LOADS_MAX);
            for load in running {
                if closes {
                    hub.close(load.stream);
                }
                hub.events_loaded(load);
            }
        }
        assert!(hub.next_event_load().is_none());
    }
}
