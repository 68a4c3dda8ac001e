//! The edge: it takes typed queries from the services, passes writes to the driver, reads from
//! published snapshots, and returns complete answers. It is synchronous and does no I/O. In most
//! seeds the simulator's clients call it directly, in the others through services and connections.
//!
//! The driver answers a write with the positions of values, and the edge reads the values from the
//! published snapshot. Linearizable reads that arrive together share one read index. Serializable
//! reads are answered at once. The edge also owns the watch streams.
//!
//! A member may have further edges on other threads, each with connections of its own. The first
//! edge accepts all connections, and serves HTTP/1. Each further edge looks into its mailbox
//! ([`crate::router`]) before it handles a request. So a client never reads older data on one
//! connection than it has seen on another.
//!
//! The edge consists of parts. Each part owns its state, and borrows others only for a call:
//!
//! | part | owns |
//! |---|---|
//! | [`MemberState`] | the newest snapshot and status that the driver has published |
//! | [`Access`] | tokens and permissions |
//! | [`Calls`] | every call until it is answered, and the requests to the driver |
//! | [`Watches`] | the watch streams |
//! | [`AutoCompactor`] | the schedule of automatic compactions |
//! | [`Inspection`] | the comparison of hashes with other members |
//!
//! Laws:
//!  1. Every query gets exactly one answer, unless its call is cancelled first. The file [`calls`]
//!     lists everything that a call can wait for, and when each wait ends.
//!  2. A read is answered from a snapshot at least as new as the reply that allowed it. The values
//!     in a write's answer are read from the snapshot that was published with its result.
//!  3. The keys of a lease are read from a snapshot at least as new as the leader's answer about
//!     the lease.
//!  4. The number of waiting calls is bounded. Reads have one bound and all other calls another,
//!     each equal to the limit on pending commands. The edge refuses further calls.
//!  5. The first edge shares the driver's thread. Between two turns of the driver, all its calls
//!     and watches together read at most what the limits say, and an eighth more while hashes are
//!     computed. Each kind of work may exceed its share by one value, or by one revision for a
//!     watcher.
//!
//! The edge does not handle bytes or connections.

mod access;
mod calls;
mod config;
mod helpers;
mod inspection;
mod login;
mod maintenance;
mod pace;
mod readers;
mod reads;
mod repair_wait;
mod slice;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod users_change;
mod watches;
mod work;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::auth::AuthState;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op};
use holdfast_core::api::response::Response;
use holdfast_core::api::status::Status;
use holdfast_core::api::unread::Unread;
use holdfast_core::id::{RequestId, Revision};
use holdfast_core::machine::guard::Act;
use holdfast_core::mvcc::Budget;
use holdfast_core::node::fact::Fact;
use holdfast_core::pieces::Piece;
use holdfast_core::store::Fault;
use holdfast_core::time::Instant;
use holdfast_core::watch::{
    Hub, HubCounts, SharedView, WatchRequest, WatchResponse, WatchStreamId,
};
use holdfast_net::call::{ConnectionId, StreamId};
use holdfast_storage::snapshot::Snapshot;

use crate::auth::Credential;
use crate::driver::{DriverInput, Publication};
use crate::telemetry::delays::Delays;
use crate::telemetry::load::ConsensusTimes;
use access::{Access, Tokens};
pub use calls::IndexCounts;
pub use calls::WriteMemory;
use calls::{Calls, Continuation, Intake, RequestPurpose};
pub use config::EdgeConfig;
pub use helpers::{HelperThreads, Helpers, ThreadWake};
pub use inspection::HashChecks;
use inspection::Inspection;
use maintenance::compaction::AutoCompactor;
pub use maintenance::reported_size;
pub use readers::{InlineReaders, Readers, Reading, ThreadReaders};
pub(crate) use repair_wait::{REPAIR_RETRY, RepairWait};
use state::MemberState;
use users_change::UsersChange;
use watches::Watches;
pub(crate) use watches::is_denial;

#[derive(Clone, Debug)]
pub struct CallQuery {
    /// The id of the call. The answer carries the same id.
    pub call: StreamId,
    pub query: Query,
    /// The caller's credential, not verified yet.
    pub by: Credential,
}

/// How a query has reached the edge. The default is for a query from inside the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrival {
    /// The query's connection. All connections get equal shares of the capacity for writes.
    pub connection: ConnectionId,
    /// The length of the decompressed message. The query's keys and values keep all of it in memory.
    pub message_bytes: usize,
}

/// What an edge has learned from earlier turns, and cannot read from a snapshot.
pub(crate) struct EdgePast {
    status: Status,
    compacted: Revision,
    /// The tokens keep their times of expiry, so that a new edge accepts no expired one.
    tokens: Tokens,
}

/// Serves the calls and watches of one thread from the states that the driver publishes.
pub struct Edge {
    config: EdgeConfig,
    state: MemberState,
    access: Access,
    calls: Calls,
    watches: Watches,
    /// See [`Edge::take_gone_users`].
    gone_users: BTreeSet<Bytes>,
    compactor: AutoCompactor,
    inspection: Inspection,
    wake: Option<ThreadWake>,
}

impl Edge {
    pub fn new(config: EdgeConfig, snapshot: Snapshot, helpers: Helpers) -> Edge {
        let Helpers { vault, readers, wake } = helpers;
        Edge {
            watches: Watches::new(config.hub.clone(), &snapshot, repair_patience(&config)),
            access: Access::new(&config.auth, &snapshot, vault),
            gone_users: BTreeSet::new(),
            calls: Calls::new(&config, readers),
            compactor: AutoCompactor::new(config.auto_compaction),
            inspection: Inspection::new(&config),
            state: MemberState::new(snapshot),
            wake,
            config,
        }
    }

    pub(crate) fn past(&self) -> EdgePast {
        let tokens = self.access.tokens.clone();
        EdgePast { status: self.status(), compacted: self.state.compacted(), tokens }
    }

    /// Takes over another edge's status and tokens. Both edges must have the same snapshot.
    pub(crate) fn adopt(&mut self, now: Instant, past: EdgePast) {
        self.tick(now);
        self.access.tokens = past.tokens;
        self.turned(past.status, &[Fact::CompactionFinished { revision: past.compacted }]);
    }

    /// Requests for the driver are added to `inbox`. Linearizable reads are gathered until
    /// [`Edge::flush`].
    pub fn take_query(
        &mut self,
        now: Instant,
        asked: CallQuery,
        arrival: Arrival,
        inbox: &mut Vec<DriverInput>,
    ) {
        self.tick(now);
        Intake { arrival, ..self.intake() }.ask(asked, inbox);
    }

    /// Takes the write that cleans up after a Lock or Campaign. This write skips the admission
    /// queue. A cancelled Lock call deletes its key, and its client may call again at another edge.
    /// If the deletion came after that call, two clients could hold the lock. Skipping the queue
    /// makes this race short, but does not rule it out.
    pub(crate) fn clean_up(
        &mut self,
        now: Instant,
        asked: CallQuery,
        inbox: &mut Vec<DriverInput>,
    ) {
        self.tick(now);
        self.intake().write_at_once(asked, inbox);
    }

    /// Proposes an operation on behalf of the member itself.
    pub fn propose(&mut self, now: Instant, call: StreamId, op: Op, inbox: &mut Vec<DriverInput>) {
        self.tick(now);
        let purpose = RequestPurpose::Write(call);
        self.calls.requests.send(Identity::SYSTEM, Ask::Propose(op), purpose, inbox);
    }

    /// Asks the node to hand over its leadership and to save the applied state. Nobody waits for
    /// the answer.
    pub(crate) fn transfer_leadership(&mut self, now: Instant, inbox: &mut Vec<DriverInput>) {
        self.tick(now);
        self.calls.requests.send_unawaited(Identity::default(), Ask::TransferLeadership, inbox);
    }

    /// Cancels a call whose query is not answered yet.
    pub fn cancel(&mut self, call: StreamId) {
        self.calls.cancel(call);
    }

    /// Asks one read index for all gathered reads. Also does the other work that is due: automatic
    /// compactions, comparisons of hashes, and calls whose passwords were hashed.
    pub fn flush(&mut self, now: Instant, inbox: &mut Vec<DriverInput>) {
        self.tick(now);
        self.compactor.run(&self.state, &mut self.calls.requests, inbox);
        self.inspection.run(now, &self.state, &mut self.calls.requests, inbox);
        self.continuation().flush(inbox);
    }

    pub fn published(&mut self, now: Instant, publication: Publication) {
        self.tick(now);
        self.continuation().answer_points();
        let before = self.access.state();
        self.access.published(&publication.snapshot, &publication.tokens, publication.restored);
        if self.access.state() != before {
            let change = UsersChange::of(self.state.snapshot(), &publication);
            self.watches.check_permissions(&change, &mut self.access, &publication.snapshot);
            self.gone_users.extend(change.deleted.into_iter().chain(change.doubtful));
        }
        let Publication { snapshot, events, restored, .. } = publication;
        let previous = self.state.published(snapshot, restored);
        if restored {
            self.calls.reads.restored();
            self.watches.hub.restored(self.state.snapshot());
        } else {
            if let Some(preload) = self.watches.published(events, &previous, self.state.snapshot())
            {
                self.calls.reads.preload(preload, self.state.source());
            }
            self.watches.keep_state(previous, &self.state);
        }
        self.continuation().resume_ready();
    }

    pub fn replied(&mut self, id: RequestId, result: Result<Response, Rejection>) {
        self.continuation().replied(id, result);
    }

    /// Takes the status and the facts at the end of a turn of the driver.
    pub fn turned(&mut self, status: Status, facts: &[Fact]) {
        if self.state.status().offers_rescue && !status.offers_rescue {
            self.access.end_rescue();
        }
        self.state.turned(status, facts);
        self.calls.observe(self.state.now(), &status);
        for fact in facts {
            if let Fact::Compacted { revision, before } = fact {
                self.calls.reads.compacted(*revision, *before, self.state.source());
            }
            self.inspection.take_fact(fact, &self.state, &mut self.calls.requests);
        }
        self.continuation().resume_ready();
    }

    /// Moves the complete answers to `out`, which must be empty, in the order in which they were
    /// completed. Also continues the reads under way. Called once in each turn, after
    /// [`Edge::turned`] and before watches are polled.
    pub fn take_answers(&mut self, now: Instant, out: &mut Vec<(StreamId, Answered)>) {
        self.tick(now);
        self.watches.retry_damaged(now);
        self.continuation().take_answers(now, out);
        self.inspection.compute_hashes(now, &self.state, &mut self.calls.requests);
    }

    /// The next time at which the edge has work, even if the driver has none. The work is due at
    /// once if reads or watches wait for their next piece, or if events wait for the driver.
    pub fn deadline(&self) -> Instant {
        let calls = self.calls.deadline().min(self.access.vault.deadline());
        let own = self.compactor.deadline().min(self.inspection.deadline());
        calls.min(own).min(self.watches.deadline())
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        self.state.tick(now);
        self.access.tick(now);
        self.calls.tick(now);
    }

    fn intake(&mut self) -> Intake<'_> {
        let Edge { config, state, access, calls, .. } = self;
        Intake { config, state, access, calls, arrival: Arrival::default() }
    }

    fn continuation(&mut self) -> Continuation<'_> {
        let Edge { config, state, access, calls, watches, compactor, inspection, .. } = self;
        let intake = Intake { config, state, access, calls, arrival: Arrival::default() };
        Continuation::new(intake, watches, compactor, inspection)
    }
}

impl Edge {
    /// Opens a watch stream. The id must be new.
    pub fn open_watch(&mut self, now: Instant, stream: WatchStreamId, by: &Credential) {
        self.watches.open(stream, by, now);
        if (self.calls.reads.takes_pieces)(StreamId(stream.0)) {
            // Watch responses are split at a quarter of the usual size: many streams get the same
            // revision at once, and their responses do not count against the memory for answers.
            self.watches.hub.send_in_pieces(stream, self.config.limits.whole_answer_bytes_max / 4);
        }
    }

    /// Takes a request of a watch stream's client. A new watcher needs the permission to read its
    /// keys.
    ///
    /// # Errors
    /// The request would have to wait behind others, and too many wait already. The stream has to
    /// end.
    pub fn watch(
        &mut self,
        now: Instant,
        stream: WatchStreamId,
        request: WatchRequest,
        by: &Credential,
    ) -> Result<(), Rejection> {
        self.tick(now);
        if let Some(request) = self.intake().hold_watch(stream, request, by)? {
            self.watches.request(stream, request, by, &mut self.access, self.state.snapshot());
        }
        Ok(())
    }

    /// Refuses a new watcher for lack of memory.
    ///
    /// # Errors
    /// The refusal cannot be sent soon, or not in the order of the requests. The stream has to end.
    pub(crate) fn refuse_watcher(&mut self, stream: WatchStreamId) -> Result<(), Rejection> {
        if self.is_watch_congested(stream) || self.calls.holds_watch_request(stream) {
            return Err(Rejection::TooManyRequests);
        }
        self.watches.refuse(stream, Rejection::TooManyRequests, self.state.snapshot());
        Ok(())
    }

    /// The approximate memory of a stream's watchers and unsent answers.
    pub(crate) fn watch_bytes(&self, stream: WatchStreamId) -> usize {
        self.watches.hub.held_bytes(stream)
    }

    /// Whether a stream has so many unsent answers that it must be polled before its next request.
    pub(crate) fn is_watch_congested(&self, stream: WatchStreamId) -> bool {
        self.watches.hub.is_congested(stream)
    }

    pub(crate) fn tick_watches(&mut self, now: Instant) {
        self.watches.hub.tick(now);
    }

    /// The next watch stream that has something to send, while this turn's budget lasts. The
    /// streams take turns.
    pub fn next_watch(&mut self) -> Option<WatchStreamId> {
        self.watches.next_ready(self.state.snapshot(), self.calls.reads.stream_budget())
    }

    /// Appends a watch stream's next responses to `out`, within this turn's budget. They total at
    /// most about `bytes`, unless a single revision is larger.
    ///
    /// # Errors
    /// This member cannot read its own state, and no repair can help.
    pub fn poll_watch_within(
        &mut self,
        stream: WatchStreamId,
        bytes: usize,
        out: &mut Vec<WatchResponse>,
    ) -> Result<(), Fault> {
        // The budget is four times `bytes`: a batch of past events gets a quarter of it, and its
        // bytes count twice.
        let share = Budget::new(usize::MAX, bytes.saturating_mul(4));
        let (watches, state) = (&mut self.watches, &self.state);
        let poll = |budget: &mut Budget| watches.poll(stream, state, budget, out);
        let polled = self.calls.reads.stream_budget().lend(share, poll);
        self.calls.reads.exchange_loads(&mut self.watches.hub, self.state.source());
        polled
    }

    /// Notes that a stream's connection has room again, so [`Edge::next_watch`] may return the stream.
    pub(crate) fn resume_watch(&mut self, stream: WatchStreamId) {
        self.watches.hub.resume(stream);
    }

    pub fn close_watch(&mut self, stream: WatchStreamId) {
        self.watches.close(stream);
    }

    /// The watch streams that the edge has closed, because their clients must log in. Their
    /// calls have to end, after the report of progress if there is one.
    pub fn take_watches_without_login(&mut self) -> Vec<(WatchStreamId, Option<WatchResponse>)> {
        std::mem::take(&mut self.watches.without_login)
    }

    /// The rest of this turn's budget for watches and for other long streams.
    pub(crate) fn stream_budget(&mut self) -> &mut Budget {
        self.calls.reads.stream_budget()
    }

    /// The hub (registry of all watchers), and the snapshot that it reads from. Requests that go to
    /// the hub directly bypass the check of permissions.
    pub fn watches(&mut self) -> (&mut Hub, &Snapshot) {
        (&mut self.watches.hub, self.state.snapshot())
    }
}

/// Long messages, which are sent in pieces.
impl Edge {
    /// Selects the calls and watch streams whose long messages are read and sent piece by piece.
    pub(crate) fn send_in_pieces(&mut self, takes_pieces: fn(StreamId) -> bool) {
        self.calls.reads.takes_pieces = takes_pieces;
    }

    /// The snapshot from which the rest of a long answer is read. Take it together with the answer.
    pub(crate) fn take_source(&mut self, call: StreamId) -> Option<SharedView> {
        Some(Arc::new(self.calls.reads.long_sources.remove(&call)?))
    }

    /// The snapshot from which the rest of a long watch response is read. Take it right after the poll.
    pub(crate) fn source_of(&self, events: &Unread) -> SharedView {
        let kept = events.revision().and_then(|at| self.watches.hub.compacted_state(at));
        kept.unwrap_or_else(|| Arc::new(self.snapshot().clone()))
    }

    /// Begins to read the next piece of a stream's long message, of at most about `room`.
    /// [`Edge::take_pieces`] returns the piece. A failure becomes the stream's answer.
    pub(crate) fn read_piece(
        &mut self,
        call: StreamId,
        rest: Unread,
        view: SharedView,
        room: usize,
    ) {
        let bytes_max = match rest.is_fragmented() {
            true => self.watches.hub.fragment_events_bytes(),
            false => self.config.limits.whole_answer_bytes_max.div_ceil(2),
        };
        self.calls.reads.read_piece(call, rest, view, bytes_max.min(room), self.state.source());
    }

    /// Cancels a watcher because a revision that is sent in pieces has a damaged value.
    pub(crate) fn cancel_damaged(&mut self, stream: WatchStreamId, watcher: i64) {
        self.watches.hub.end_watcher(stream, Some(watcher), watches::DAMAGED);
    }

    /// The most memory that long messages should pin by holding old snapshots.
    pub(crate) fn old_states_bytes_max(&self) -> u64 {
        self.config.limits.unsaved_bytes_max
    }

    /// The pieces that were read. Call it after [`Edge::take_answers`].
    pub(crate) fn take_pieces(&mut self) -> Vec<(StreamId, Piece)> {
        std::mem::take(&mut self.calls.reads.pieces)
    }
}

impl Edge {
    /// Compares this member's hash with its peers' once, before it serves clients.
    /// [`Edge::take_conclusion`] gives the result.
    pub fn check_initially(&mut self) {
        self.inspection.check_initially();
    }

    /// The result of the initial check, once it is complete. With an error the member must not
    /// serve.
    pub fn take_conclusion(&mut self) -> Option<Result<(), String>> {
        self.inspection.take_conclusion()
    }

    pub(crate) fn take_warnings(&mut self) -> Vec<String> {
        self.inspection.take_warnings()
    }
}

impl Edge {
    pub fn snapshot(&self) -> &Snapshot {
        self.state.snapshot()
    }

    pub fn status(&self) -> Status {
        self.state.status()
    }

    pub fn quota(&self) -> i64 {
        self.config.quota
    }

    pub(crate) fn repair_patience(&self) -> Duration {
        repair_patience(&self.config)
    }

    /// The caller's name. Empty if there is none, or while authentication is off. Also extends the
    /// life of the caller's token, if that is valid at the edge's latest known time.
    pub fn user(&mut self, by: &Credential) -> Bytes {
        self.access.identify(by).map_or_else(|_| Bytes::new(), |identity| identity.user)
    }

    /// The credential for a call that must go on when its token expires.
    pub(crate) fn lasting(&mut self, by: &Credential) -> Credential {
        self.access.lasting(by)
    }

    pub(crate) fn current_user(&mut self, by: &Credential) -> Option<Credential> {
        self.access.current_user(by)
    }

    /// The users who were or may have been deleted since the last call.
    pub(crate) fn take_gone_users(&mut self) -> BTreeSet<Bytes> {
        std::mem::take(&mut self.gone_users)
    }

    pub(crate) fn auth_state(&self) -> AuthState {
        self.access.state()
    }

    /// As [`Edge::user`], but it neither verifies nor prolongs a token.
    pub(crate) fn name_of(&self, by: &Credential) -> Bytes {
        self.access.name_of(by)
    }

    /// Checks a permission against the last published state, as a read does.
    ///
    /// # Errors
    /// The token is invalid, or the permission is missing.
    pub fn permit(&mut self, by: &Credential, act: Act<'_>) -> Result<(), Rejection> {
        self.access.permit(self.state.snapshot(), by, act)
    }

    /// The timings of a call's last request to the driver, once the driver has replied.
    pub(crate) fn consensus_times(&self, call: StreamId) -> Option<ConsensusTimes> {
        self.calls.requests.times_of(call)
    }

    pub(crate) fn answers_waiting(&self) -> usize {
        self.calls.answers_len()
    }

    /// The call that has caused a request of this edge, while the request has no answer.
    pub fn asker(&self, id: RequestId) -> Option<StreamId> {
        self.calls.requests.call_of(id)
    }

    /// The newest request of this edge. Before the first one, its sequence is
    /// [`EdgeConfig::sequence_base`].
    pub fn last_request(&self) -> RequestId {
        self.calls.requests.last()
    }

    /// Whether a new state may give this edge work: there are watch streams, or calls that wait for
    /// a state.
    pub fn is_attentive(&self) -> bool {
        self.watches.hub.is_open() || self.calls.awaits_state()
    }

    /// Wakes this edge from other threads. `None` if there must be no other threads.
    pub(crate) fn thread_wake(&self) -> Option<ThreadWake> {
        self.wake.clone()
    }

    /// Takes the answer of the call that was just submitted, if the edge has refused it for overload.
    pub(crate) fn take_overloaded(&mut self, call: StreamId) -> bool {
        self.calls.take_overloaded(call)
    }

    /// The limit on the total message size of open transactions and ranges; for a write it is
    /// doubled. Writes that wait for admission cannot reach it on their own.
    pub(crate) fn request_bytes_max(&self) -> u64 {
        4 * self.config.writes.small_bytes_max()
    }

    pub(crate) fn delays(&self) -> Delays {
        self.calls.delays()
    }

    pub fn counts(&self) -> EdgeCounts {
        EdgeCounts { watched: self.watches.hub.counts(), indexes: self.calls.requests.indexes() }
    }
}

/// How long to wait for a repair: half the request timeout, so that a client with the usual
/// deadline still gets the error.
fn repair_patience(config: &EdgeConfig) -> Duration {
    config.limits.request_timeout / 2
}

#[derive(Clone, Copy, Debug, Default)]
pub struct EdgeCounts {
    pub watched: HubCounts,
    pub indexes: IndexCounts,
}

impl EdgeCounts {
    pub fn with(self, other: EdgeCounts) -> EdgeCounts {
        EdgeCounts {
            watched: self.watched.with(other.watched),
            indexes: self.indexes.with(other.indexes),
        }
    }
}
