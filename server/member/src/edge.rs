//! The edge: it takes typed queries from the sessions, passes writes to the driver, reads from
//! published snapshots, and returns complete answers. It is synchronous and does no I/O. In most
//! seeds the simulator's clients call it directly, in the others through sessions and connections.
//!
//! The driver answers a write with the positions of values, and the edge reads the values from the
//! published snapshot. Linearizable reads that arrive together share one read index. Serializable
//! reads are answered at once. The edge also owns the watch streams, in its [`Hub`].
//!
//! Laws:
//!  1. Every query gets exactly one answer, unless its call is cancelled first. The file [`calls`]
//!     lists everything that a call can wait for, and when each wait ends.
//!  2. A read is answered from a snapshot at least as new as the reply that allowed it. The values
//!     in a write's answer are read from the snapshot that was published with its result.
//!  3. The keys of a lease are read from a snapshot at least as new as the leader's answer about
//!     the lease.
//!  4. The number of waiting calls is bounded. The waiting reads are limited to the number of
//!     pending commands that the limits allow, and so are all other waiting calls. The edge refuses
//!     more.
//!  5. The first edge shares the driver's thread. Between two turns of the driver, all its calls
//!     and watches together read at most what the limits say, and an eighth more while hashes are
//!     computed. Each kind of work may exceed its share by one value, or by one revision for a
//!     watcher.
//!
//! Leaves out: bytes and connections.

mod access;
mod calls;
mod config;
mod helpers;
mod inspection;
mod login;
mod maintenance;
mod pace;
mod parked;
mod readers;
mod reads;
mod slice;
#[cfg(test)]
mod tests;
mod work;

use std::collections::BTreeSet;

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Answer, AnswerBody, Answered, Header, Query, StatusAnswer, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op, Request};
use holdfast_core::api::response::{Alarm, Body, Response};
use holdfast_core::api::status::{Role, Status};
use holdfast_core::id::{Index, LeaseId, RequestId, Revision};
use holdfast_core::machine;
use holdfast_core::machine::guard::Act;
use holdfast_core::mvcc::compactor::Compactor;
use holdfast_core::mvcc::list_cache::ListCache;
use holdfast_core::mvcc::resolve::{self, Resolved};
use holdfast_core::mvcc::{Budget, Pairs};
use holdfast_core::node::fact::Fact;
use holdfast_core::store::{Fault, View};
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_core::watch::{Hub, WatchResponse, WatchStreamId};
use holdfast_net::call::StreamId;
use holdfast_storage::snapshot::Snapshot;

use crate::auth::{Caller, Credential};
use crate::driver::{DriverInput, Publication};
use access::Access;
use calls::{Calls, OpenRequest, RequestPurpose, TimeToLiveCall, Until};
pub use config::EdgeConfig;
pub use helpers::{HelperThreads, Helpers, ThreadWake};
pub use inspection::HashChecks;
use inspection::Inspection;
use login::Jobs;
pub use maintenance::{EdgeCounts, IndexCounts};
pub use readers::{InlineReaders, Readers, Reading, ThreadReaders};
use reads::{PendingRead, Read, Reads, Source};
use slice::Slice;
use work::Lease;

/// The query of a call, and its caller.
#[derive(Clone, Debug)]
pub struct CallQuery {
    /// The call, named in the answer.
    pub call: StreamId,
    /// The query.
    pub query: Query,
    /// The caller's credential, not verified yet.
    pub by: Credential,
}

/// See the module.
pub struct Edge {
    config: EdgeConfig,
    rng: Rng,
    /// The newest published snapshot.
    source: Source,
    status: Status,
    hub: Hub,
    next_sequence: u64,
    /// The calls that wait. Reads under way and work on passwords have lists of their own.
    calls: Calls,
    /// Calls that were cancelled since [`Edge::forget_cancelled`] was last called.
    cancelled: BTreeSet<StreamId>,
    access: Access,
    jobs: Jobs,
    /// Events for the driver that arose when no inbox was at hand.
    outgoing: Vec<DriverInput>,
    /// The latest time that the edge was given.
    now: Instant,
    indexes: IndexCounts,
    reads: Reads,
    /// The last compaction that this member has carried out.
    compacted: Revision,
    /// Exists from the first turn on if automatic compaction is configured.
    compactor: Option<Compactor>,
    inspection: Inspection,
    wake: Option<ThreadWake>,
}

impl Edge {
    /// An edge that starts from this published state.
    pub fn new(config: EdgeConfig, snapshot: Snapshot, helpers: Helpers) -> Edge {
        let Helpers { vault, readers, wake } = helpers;
        let slice = Budget::new(config.limits.edge_slice_keys, config.limits.edge_slice_bytes);
        let header = Header { revision: snapshot.mark().revision, ..Header::default() };
        let (answers, patience) = (config.answers.clone(), config.limits.request_timeout);
        let lists = ListCache::new(config.limits.list_cache_bytes, config.limits.list_piece_bytes);
        Edge {
            rng: Rng::new(config.seed),
            hub: Hub::new(config.hub.clone(), snapshot.mark()),
            status: Status::default(),
            next_sequence: config.sequence_base,
            calls: Calls::default(),
            cancelled: BTreeSet::new(),
            access: Access::new(&config.auth, &snapshot, vault),
            jobs: Jobs::default(),
            outgoing: Vec::new(),
            now: Instant(0),
            indexes: IndexCounts::default(),
            reads: Reads::new(Slice::new(slice), readers, (answers, lists), patience),
            compacted: machine::finished_compaction(&snapshot),
            compactor: None,
            inspection: Inspection::new(&config),
            source: Source { header, snapshot },
            wake,
            config,
        }
    }

    /// Wakes this edge from other threads. `None` if there must be no other threads.
    pub fn thread_wake(&self) -> Option<ThreadWake> {
        self.wake.clone()
    }

    /// Takes a query. Requests for the driver are added to `inbox`. Linearizable reads are gathered
    /// until [`Edge::flush`].
    pub fn ask(&mut self, now: Instant, asked: CallQuery, inbox: &mut Vec<DriverInput>) {
        self.tick(now);
        if let Some(asked) = self.park(asked) {
            self.ask_now(asked, inbox);
        }
    }

    /// Takes a query whose caller can be identified.
    fn ask_now(&mut self, asked: CallQuery, inbox: &mut Vec<DriverInput>) {
        let CallQuery { call, query, by } = asked;
        let reading = |read| PendingRead { call, by: by.clone(), read };
        let (purpose, ask) = match query {
            Query::Range(range) => {
                let local = range.serializable;
                return self.take_read(reading(Read::Range(range)), local);
            }
            Query::RangePiece(range) => return self.take_read(reading(Read::Piece(range)), true),
            Query::Txn(txn) if txn.is_read_only() => {
                let local = txn.is_serializable();
                return self.take_read(reading(Read::Txn(txn)), local);
            }
            Query::MemberList { linearizable } => {
                return self.take_read(reading(Read::Members), !linearizable);
            }
            Query::Downgrade(asked) => {
                return self.take_read(reading(Read::Downgrade(asked)), false);
            }
            // Only the leader knows the remaining times of leases. Other members list the leases in
            // the order of their state.
            Query::LeaseLeases if self.status.role == Role::Leader => {
                (RequestPurpose::Leases(call, by.clone()), Ask::LeasesByTimeLeft)
            }
            Query::LeaseLeases => return self.take_read(reading(Read::Leases(None)), true),
            Query::Status => return self.answer_status(call, &by),
            Query::HashKv { revision } => {
                let known = self.inspection.remembered(revision);
                return self.take_read(reading(Read::HashKv(revision, known)), true);
            }
            Query::Hash => return self.take_read(reading(Read::Hash), true),
            Query::Defragment => return self.answer_defragment(call, &by),
            Query::MoveLeader { to } => return self.move_leader(Caller { call, by }, to, inbox),
            Query::LeaseKeepAlive { id } => {
                if !self.may(call, &by, Act::LeaseKeepAlive(id)) {
                    return;
                }
                let revision = self.source.header.revision;
                (RequestPurpose::KeepAlive(call, id, revision), Ask::LeaseKeepAlive { id })
            }
            Query::LeaseTimeToLive { id, keys } => {
                if !self.may(call, &by, Act::Identified) {
                    return;
                }
                let keys = keys.then_some(by.clone());
                (
                    RequestPurpose::TimeToLive(TimeToLiveCall { call, id, keys }),
                    Ask::LeaseTimeToLive { id },
                )
            }
            Query::Auth(query) => return self.ask_auth(Caller { call, by }, query, inbox),
            Query::Write(Write::Compact { revision, physical: true }) => {
                let revision = Revision(revision);
                (RequestPurpose::Physical(call, revision), Ask::Propose(Op::Compact { revision }))
            }
            Query::Txn(txn) => return self.write(Caller { call, by }, Op::Txn(txn), inbox),
            Query::Write(write) => {
                let op = self.op(write);
                return self.write(Caller { call, by }, op, inbox);
            }
        };
        self.pass_to_driver(&by, purpose, ask, inbox);
    }

    /// Passes a write to the driver. The caller's permission is checked when the write is applied.
    fn write(&mut self, caller: Caller, op: Op, inbox: &mut Vec<DriverInput>) {
        self.pass_to_driver(
            &caller.by,
            RequestPurpose::Write(caller.call),
            Ask::Propose(op),
            inbox,
        );
    }

    fn pass_to_driver(
        &mut self,
        by: &Credential,
        purpose: RequestPurpose,
        ask: Ask,
        inbox: &mut Vec<DriverInput>,
    ) {
        let most = self.config.limits.pending_commands_max;
        if self.calls.len() >= most || self.reads.len() >= most || inbox.len() >= most {
            return self.refuse(purpose, Rejection::TooManyRequests);
        }
        match self.access.identify(by) {
            Ok(identity) => self.send(identity, ask, purpose, inbox),
            Err(rejection) => self.refuse(purpose, rejection),
        }
    }

    /// Checks the permission for an act that does not go through the log. Refuses the call if it is
    /// missing.
    fn may(&mut self, call: StreamId, by: &Credential, act: Act<'_>) -> bool {
        let permitted = self.access.permit(&self.source.snapshot, by, act);
        permitted.map_err(|rejection| self.reads.answers.push((call, Err(rejection)))).is_ok()
    }

    fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
        self.access.tick(now);
        self.reads.tick(now);
    }

    /// Proposes an operation on behalf of the member itself.
    pub fn propose(&mut self, now: Instant, call: StreamId, op: Op, inbox: &mut Vec<DriverInput>) {
        self.tick(now);
        self.send(Identity::SYSTEM, Ask::Propose(op), RequestPurpose::Write(call), inbox);
    }

    /// Asks the node to hand over its leadership and to save the applied state. Nobody waits for
    /// the answer.
    pub fn transfer_leadership(&mut self, now: Instant, inbox: &mut Vec<DriverInput>) {
        self.tick(now);
        let waiting = RequestPurpose::Reads(Vec::new());
        self.send(Identity::default(), Ask::TransferLeadership, waiting, inbox);
    }

    /// Cancels a call whose one query has no answer yet. The call is not searched for now, because
    /// a connection can end with thousands of calls.
    pub fn cancel(&mut self, call: StreamId) {
        self.cancelled.insert(call);
    }

    /// Asks one read index for all gathered reads. Also does the other work that is due: automatic
    /// compactions, comparisons of hashes, and calls whose passwords were hashed.
    pub fn flush(&mut self, now: Instant, inbox: &mut Vec<DriverInput>) {
        self.tick(now);
        self.forget_cancelled();
        self.compact_by_itself(inbox);
        self.inspect(now, inbox);
        inbox.append(&mut self.outgoing);
        self.reap(inbox);
        let reads = self.calls.take_gathered();
        if !reads.is_empty() {
            let purpose = RequestPurpose::Reads(reads);
            self.send(Identity::default(), Ask::ReadIndex, purpose, inbox);
        }
    }

    /// Takes a new state that the driver has published.
    pub fn published(&mut self, now: Instant, publication: Publication) {
        self.tick(now);
        self.forget_cancelled();
        self.reads.answer_points(&self.source);
        let mark = publication.snapshot.mark();
        let Publication { snapshot, tokens, restored, .. } = &publication;
        self.access.published(snapshot, tokens, *restored);
        let before = std::mem::replace(&mut self.source.header.revision, mark.revision);
        let previous = std::mem::replace(&mut self.source.snapshot, publication.snapshot);
        if publication.restored {
            self.compacted = machine::finished_compaction(&self.source.snapshot);
            self.reads.restored();
            self.hub.restored(&self.source.snapshot);
        } else {
            self.hub.published(publication.events, mark);
            if let Some(preload) = self.hub.preload(before, &self.source.snapshot) {
                self.reads.preload(preload, &self.source);
            }
            self.keep_history(previous);
        }
        self.continue_ready();
    }

    /// Takes the driver's answer to a request of this edge.
    pub fn replied(&mut self, id: RequestId, result: Result<Response, Rejection>) {
        self.forget_cancelled();
        let request = self.calls.take_request(id.sequence);
        let Some(OpenRequest { deadline, purpose }) = request else { return };
        match (purpose, result) {
            (RequestPurpose::Write(call), Ok(response)) => self.answer_write(call, response),
            (RequestPurpose::Reads(reads), Ok(_)) => {
                self.indexes.came((self.now + self.config.limits.request_timeout).since(deadline));
                for asking in reads {
                    self.read(asking);
                }
            }
            (RequestPurpose::Physical(call, revision), Ok(response)) => {
                let header = Header { revision: response.revision, term: response.term };
                self.wait(Instant::NEVER, Until::Compacted { revision, call, result: Ok(header) });
            }
            // As in etcd, the refusal waits for the compactions that were decided before.
            (RequestPurpose::Physical(call, _), Err(Rejection::Compacted)) => {
                let revision = self.source.snapshot.mark().compacted;
                let result = Err(Rejection::Compacted);
                self.wait(Instant::NEVER, Until::Compacted { revision, call, result });
            }
            (RequestPurpose::KeepAlive(call, id, revision), Ok(response)) => {
                self.answer_renewal(call, id, Response { revision, ..response });
            }
            (RequestPurpose::TimeToLive(look), Ok(response)) => {
                self.answer_time_to_live(look, deadline, response);
            }
            (RequestPurpose::Leases(call, by), Ok(Response { body, .. })) => {
                let order = if let Body::LeasesByTimeLeft(order) = body { order } else { None };
                self.read(PendingRead { call, by, read: Read::Leases(order) });
            }
            (RequestPurpose::Login(checked), result) => self.logged_in(*checked, result),
            (RequestPurpose::Compaction, result) => self.compacted_by_itself(self.now, &result),
            (RequestPurpose::Inspection, result) => self.confirmed(result.is_ok()),
            (RequestPurpose::Cancelled, _) => {}
            (purpose, Err(rejection)) => self.refuse(purpose, rejection),
        }
    }

    /// Ends the driver's turn.
    pub fn turned(&mut self, status: Status, facts: &[Fact]) {
        self.forget_cancelled();
        self.status = status;
        self.source.header.term = status.term;
        for fact in facts {
            if let Fact::CompactionFinished { revision } = fact {
                self.compacted = *revision;
            }
            self.inspect_fact(fact);
        }
        self.continue_ready();
    }

    /// Moves the complete answers to `out`, which must be empty, in the order in which they were
    /// completed. Also continues the reads under way. Called once in each turn, after
    /// [`Edge::turned`] and before watches are polled.
    pub fn take_answers(&mut self, now: Instant, out: &mut Vec<(StreamId, Answered)>) {
        self.tick(now);
        self.forget_cancelled();
        self.expire(now);
        self.reads.work(&self.source, &mut self.access);
        self.reads.preloaded.drain(..).for_each(|from| self.hub.preloaded(from));
        self.make_hashes(now);
        // A swap, because a new vector would be copied as it grows.
        std::mem::swap(&mut self.reads.answers, out);
    }

    /// Number of complete answers that were not taken.
    pub fn answers_waiting(&self) -> usize {
        self.reads.answers.len()
    }

    /// The next watch stream that has something to send, while this turn's budget lasts. The
    /// streams take turns.
    pub fn next_watch(&mut self) -> Option<WatchStreamId> {
        let budget = self.reads.watches();
        if budget.is_spent() {
            return None;
        }
        // The error is reported later, by the watchers that read the same state.
        let announced = self.hub.announce(&self.source.snapshot, budget);
        if announced.is_err() {
            self.hub.restored(&self.source.snapshot);
        }
        self.hub.next_ready()
    }

    /// After a compaction, gives the hub a state that still has the compacted changes. Only a
    /// checkpoint removes records. So that is the new state, unless the edge has skipped a
    /// checkpoint since the `previous` one.
    fn keep_history(&mut self, previous: Snapshot) {
        let (newest, first) = (&self.source.snapshot, previous.mark().compacted);
        if newest.mark().compacted > first {
            let state = if newest.has_files_of(&previous) { newest.clone() } else { previous };
            self.hub.keep(state, first, self.now);
        }
    }

    /// Appends the next responses of a watch stream to `out`, within this turn's budget.
    ///
    /// # Errors
    /// This member cannot read its own state.
    pub fn poll_watch(
        &mut self,
        stream: WatchStreamId,
        out: &mut Vec<WatchResponse>,
    ) -> Result<(), Fault> {
        self.hub.poll(stream, &self.source.snapshot, self.reads.watches(), out)
    }

    /// The rest of this turn's budget for watches and for other long streams.
    pub fn stream_budget(&mut self) -> &mut Budget {
        self.reads.watches()
    }

    /// When the edge has work without a turn of the driver. At once while reads or watches wait for
    /// their next piece, or while events wait for the driver.
    pub fn deadline(&self) -> Instant {
        if self.reads.is_busy() || !self.outgoing.is_empty() {
            return Instant(0);
        }
        let compaction = self.compactor.as_ref().map_or(Instant::NEVER, Compactor::deadline);
        let reads = self.reads.deadline().min(compaction).min(self.inspection.deadline());
        self.hub.deadline().min(self.access.vault.deadline()).min(reads).min(self.calls.deadline())
    }

    /// The call that has caused a request of this edge, while the request has no answer.
    pub fn asker(&self, id: RequestId) -> Option<StreamId> {
        self.calls.purpose(id.sequence)?.call()
    }

    /// The newest request of this edge. Before the first one, its sequence is
    /// [`EdgeConfig::sequence_base`].
    pub fn last_request(&self) -> RequestId {
        let (member, incarnation) = (self.config.member, self.config.incarnation);
        RequestId { member, incarnation, sequence: self.next_sequence }
    }

    /// The state as last published.
    pub fn snapshot(&self) -> &Snapshot {
        &self.source.snapshot
    }

    /// Whether a new state may give this edge work: there are watch streams, or calls that wait for
    /// a state.
    pub fn is_attentive(&self) -> bool {
        self.hub.is_open() || self.calls.waits().any(|until| until.entry().is_some())
    }

    /// The quota that Status reports.
    pub fn quota(&self) -> i64 {
        self.config.quota
    }

    /// The node's last status.
    pub fn status(&self) -> Status {
        self.status
    }

    /// The watch hub, and the snapshot that it reads from.
    pub fn watches(&mut self) -> (&mut Hub, &Snapshot) {
        (&mut self.hub, &self.source.snapshot)
    }

    /// Adds a request to `inbox`, after the requests that were made without an inbox: the node
    /// expects ascending numbers.
    fn send(
        &mut self,
        identity: Identity,
        ask: Ask,
        purpose: RequestPurpose,
        inbox: &mut Vec<DriverInput>,
    ) {
        inbox.append(&mut self.outgoing);
        self.next_sequence += 1;
        let deadline = self.now + self.config.limits.request_timeout;
        self.calls.request(self.next_sequence, deadline, purpose);
        let id = self.last_request();
        inbox.push(DriverInput::Request(Request { id, identity, ask, deadline }));
    }

    /// Takes a read. A local one is read from the newest snapshot, the others are gathered for a
    /// read index.
    fn take_read(&mut self, asking: PendingRead, local: bool) {
        if self.calls.reads() + self.reads.len() >= self.config.limits.pending_commands_max {
            self.reads.answers.push((asking.call, Err(Rejection::TooManyRequests)));
        } else if local {
            self.read(asking);
        } else {
            self.calls.gather(asking);
        }
    }

    fn refuse(&mut self, purpose: RequestPurpose, rejection: Rejection) {
        let call = purpose.call();
        match purpose {
            RequestPurpose::Reads(reads) => {
                self.indexes.failed += u64::from(!reads.is_empty());
                let refused = reads.into_iter().map(|asking| (asking.call, Err(rejection)));
                self.reads.answers.extend(refused);
            }
            RequestPurpose::Inspection => self.confirmed(false),
            _ => self.reads.answers.extend(call.map(|call| (call, Err(rejection)))),
        }
    }

    /// Makes the operation of a write. Lease ids and raised TTLs are chosen here, before the log.
    fn op(&mut self, write: Write) -> Op {
        match write {
            Write::Put(put) => Op::Put(put),
            Write::DeleteRange(delete) => Op::DeleteRange(delete),
            Write::Compact { revision, .. } => Op::Compact { revision: Revision(revision) },
            Write::LeaseGrant { id, ttl } => {
                let chosen = LeaseId((self.rng.next() >> 1).max(1) as i64);
                let id = if id == LeaseId::NONE { chosen } else { id };
                Op::LeaseGrant { id, ttl: ttl.max(self.config.limits.lease_ttl_min()) }
            }
            Write::LeaseRevoke { id } => Op::LeaseRevoke { id },
            Write::AlarmList => Op::AlarmList,
            Write::Alarm(op) => Op::Alarm(op),
            Write::MemberAdd { peer_urls, is_learner } => Op::Member(MemberChange::Add {
                id: (self.config.member_id)(&peer_urls),
                peer_urls,
                is_learner,
                learners_max: self.config.limits.learners_max,
            }),
            Write::MemberChange(change) => Op::Member(change),
        }
    }

    fn read(&mut self, asking: PendingRead) {
        match asking.read {
            Read::Login(login) => self.check_password(login),
            _ => self.reads.read(asking, &self.source, &mut self.access),
        }
    }

    fn answer_write(&mut self, call: StreamId, response: Response) {
        let header = Header { revision: response.revision, term: response.term };
        let body = match resolve::begin(response.body) {
            Resolved::Complete(body) => body,
            // Only requests of the member itself have no body, and nobody reads their answers.
            Resolved::Nothing => AnswerBody::Compact,
            Resolved::Reading(resolution) => {
                let source = Source { header, snapshot: self.source.snapshot.clone() };
                return self.reads.resolve(call, source, *resolution);
            }
        };
        self.reads.answers.push((call, Ok(Answer { header, body })));
    }

    fn answer_renewal(&mut self, call: StreamId, id: LeaseId, response: Response) {
        let ttl = match response.body {
            Body::LeaseKeepAlive { ttl } => ttl,
            _ => 0,
        };
        let header = Header { revision: response.revision, term: response.term };
        let body = AnswerBody::LeaseKeepAlive { id, ttl };
        self.reads.answers.push((call, Ok(Answer { header, body })));
    }

    fn answer_time_to_live(&mut self, look: TimeToLiveCall, deadline: Instant, response: Response) {
        let TimeToLiveCall { call, id, keys } = look;
        let (ttl, granted, applied) = match response.body {
            Body::LeaseTimeToLive { ttl, granted, applied } => (ttl, granted, applied),
            _ => (-1, 0, Index(0)),
        };
        if let Some(by) = keys.filter(|_| ttl >= 0) {
            let lease = Lease { id, ttl, granted };
            return self.wait(deadline, Until::LeaseApplied { applied, call, by, lease });
        }
        let header = Header { revision: response.revision, term: response.term };
        let body = AnswerBody::LeaseTimeToLive { id, ttl, granted, keys: Pairs::default() };
        self.reads.answers.push((call, Ok(Answer { header, body })));
    }

    fn answer_status(&mut self, call: StreamId, by: &Credential) {
        if !self.may(call, by, Act::Identified) {
            return;
        }
        let snapshot = &self.source.snapshot;
        let stored = i64::try_from(machine::stored_bytes(snapshot)).unwrap_or(i64::MAX);
        let mut errors = match self.status.leader {
            Some(_) => Vec::new(),
            None => vec![Rejection::NoLeader.text().to_string()],
        };
        errors.extend(machine::alarms(snapshot).iter().map(Alarm::to_string));
        let status = StatusAnswer {
            status: self.status,
            db_size: stored,
            // Compaction frees space at once, so a defragmentation has nothing to return.
            db_size_in_use: stored,
            quota: self.config.quota,
            errors,
        };
        let (header, body) = (self.source.header, AnswerBody::Status(status));
        self.reads.answers.push((call, Ok(Answer { header, body })));
    }
}
