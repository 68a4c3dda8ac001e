//! The gRPC services: they decode messages into queries, encode answers, and keep the open streams.
//!
//! One [`Sessions`] serves all connections of a thread. It never waits: requests for the driver go
//! into the inbox, and [`Sessions::deliver`] hands out all results that are ready after a turn.
//!
//! Leaves out: HTTP/2 (`net`), what a request means (`core`), and reading (the [`Edge`]).

pub mod learner;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_core::api::query::{Answer, Answered, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::api::status::Role;
use holdfast_core::id::Term;
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchResponse, WatchStreamId};
use holdfast_net::call::{Call, Code, FromClient, GrpcStatus, Method, Reply, StreamId};
use holdfast_net::grpc::{Streams, Taken};
use holdfast_net::payload::Payload;
use holdfast_net::wire::{self, Origin, Serving, WireLimits};
use tokio::sync::oneshot;

use crate::auth::{Caller, Credential};
use crate::driver::DriverInput;
use crate::edge::{CallQuery, Edge, EdgeCounts};
use crate::telemetry::prefix_usage::PrefixUsage;
use crate::telemetry::slow_log::{EndedCall, SlowCalls, SlowOptions};

pub mod multi_step;
mod multi_step_calls;
mod table;

use multi_step_calls::MultiStepCalls;
use table::Calls;

/// Election timeouts without a leader after which streams that require one are ended (etcd's rule).
const LEADERLESS_TIMEOUTS: u32 = 3;

/// The first id of internal calls. The ids of clients' calls are lower.
const INTERNAL: u64 = 0xff << 56;

/// An open call.
struct Open {
    method: Method,
    arrived_at: Instant,
    /// The request for the log, if the call takes long: see [`beginning`].
    request: Bytes,
    request_bytes: usize,
    /// Whether the call only reads keys.
    reads: bool,
    /// The credential of a client stream, for all its requests.
    by: Credential,
    /// Number of renewals without an answer.
    asked: usize,
    /// A renewal was refused. The refusal ends the stream once the earlier renewals are answered,
    /// and until then further messages are ignored.
    refused: bool,
    /// The status that ends the stream once its renewals are answered. `None` while the stream goes
    /// on.
    ending: Option<GrpcStatus>,
    /// Whether this health watch was told that the server is serving.
    told_serving: bool,
}

impl Open {
    fn new(method: Method, came: Instant) -> Open {
        Open {
            method,
            arrived_at: came,
            request: Bytes::new(),
            request_bytes: 0,
            reads: false,
            by: Credential::None,
            asked: 0,
            refused: false,
            ending: None,
            told_serving: false,
        }
    }
}

/// See the module.
pub struct Sessions {
    edge: Edge,
    origin: Origin,
    limits: WireLimits,
    election_timeout: Duration,
    streams: Rc<Streams>,
    clock: Rc<dyn Fn() -> Instant>,
    /// When the current batch of messages arrived. The clock is read once for the whole batch.
    came: Option<Instant>,
    wake: Rc<dyn Fn()>,
    inbox: Vec<DriverInput>,
    calls: Calls<Open>,
    /// Watch streams that have more to send, but whose connections can take no more at present.
    full: BTreeSet<StreamId>,
    multi_step_calls: MultiStepCalls,
    internal: BTreeMap<StreamId, oneshot::Sender<Answered>>,
    /// Receives the result of the initial check.
    checked: Option<oneshot::Sender<Result<(), String>>>,
    next_internal: u64,
    /// Streams that require a leader.
    need_leader: BTreeSet<StreamId>,
    /// When these streams end. `None` while there is a leader.
    leaderless_until: Option<Instant>,
    stopping: bool,
    scratch: Vec<WatchResponse>,
    /// The last watch response, with its term and its encoding. The next watcher often gets the
    /// same response.
    told: Option<(Term, WatchResponse, Payload)>,
    /// The answers that are being handed out. Kept to reuse its memory.
    answers: Vec<(StreamId, Answered)>,
    /// The buffer that small answers are encoded into.
    chunk: BytesMut,
    heat: PrefixUsage,
    slow: SlowCalls,
}

/// Counters of sessions for metrics, beside those of their streams.
pub struct SessionCounts {
    /// The counters of their edges.
    pub edge: EdgeCounts,
    /// Samples of the requests by prefix and user, one table for each thread.
    pub heat: Vec<PrefixUsage>,
}

/// The parts and settings of a [`Sessions`].
pub struct SessionsConfig {
    /// The ids for response headers.
    pub origin: Origin,
    /// Bounds of requests.
    pub limits: WireLimits,
    /// The member's election timeout, for streams that require a leader.
    pub election_timeout: Duration,
    /// Sends the answers to the connections.
    pub streams: Rc<Streams>,
    /// The member's clock.
    pub clock: Rc<dyn Fn() -> Instant>,
    /// Wakes the driver's task.
    pub wake: Rc<dyn Fn()>,
    /// Which calls to log because they have taken long.
    pub slow: SlowOptions,
}

/// Whether a call may last as long as its client likes.
fn lasts(method: Method) -> bool {
    method.is_client_stream()
        || matches!(method, Method::HealthWatch | Method::Snapshot)
        || multi_step::is_multi_step(method)
}

impl Sessions {
    /// Services over `edge`.
    pub fn new(edge: Edge, config: SessionsConfig) -> Sessions {
        Sessions {
            edge,
            origin: config.origin,
            limits: config.limits,
            election_timeout: config.election_timeout,
            streams: config.streams,
            clock: config.clock,
            came: None,
            wake: config.wake,
            inbox: Vec::new(),
            calls: Calls::default(),
            full: BTreeSet::new(),
            multi_step_calls: MultiStepCalls::default(),
            internal: BTreeMap::new(),
            checked: None,
            next_internal: INTERNAL,
            need_leader: BTreeSet::new(),
            leaderless_until: None,
            stopping: false,
            scratch: Vec::new(),
            told: None,
            answers: Vec::new(),
            chunk: BytesMut::new(),
            heat: PrefixUsage::new(config.origin.member.0),
            slow: SlowCalls::new(config.slow),
        }
    }

    /// The edge, for the driver's loop.
    pub fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    /// The edge, for inspection.
    pub fn view(&self) -> &Edge {
        &self.edge
    }

    /// The counters, for metrics.
    pub fn counts(&self) -> SessionCounts {
        SessionCounts { edge: self.edge.counts(), heat: vec![self.heat.clone()] }
    }

    /// Moves the gathered requests to `inbox`.
    pub fn collect(&mut self, inbox: &mut Vec<DriverInput>) {
        let now = (self.clock)();
        self.edge.flush(now, &mut self.inbox);
        inbox.append(&mut self.inbox);
    }

    /// Asks a query from inside the process (health checks).
    pub fn query(&mut self, query: Query) -> oneshot::Receiver<Answered> {
        let (call, answer) = self.expect_answer();
        let now = (self.clock)();
        let asked = CallQuery { call, query, by: Credential::System };
        self.edge.ask(now, asked, &mut self.inbox);
        (self.wake)();
        answer
    }

    /// Proposes an operation on behalf of the member itself.
    pub fn propose(&mut self, op: Op) -> oneshot::Receiver<Answered> {
        let (call, answer) = self.expect_answer();
        let now = (self.clock)();
        self.edge.propose(now, call, op, &mut self.inbox);
        (self.wake)();
        answer
    }

    /// Compares the member's data with its peers' before the member serves clients. The answer is
    /// an error if they differ.
    pub fn check_initially(&mut self) -> oneshot::Receiver<Result<(), String>> {
        let (sender, receiver) = oneshot::channel();
        self.checked = Some(sender);
        self.edge.check_initially();
        (self.wake)();
        receiver
    }

    /// Ends all calls that may last long, and refuses new ones. Other calls are served as long as
    /// their connections accept them, because their clients cannot know yet that this member stops.
    pub fn stop(&mut self) {
        self.stopping = true;
        let streams = self.calls.iter().filter(|(_, open)| lasts(open.method));
        let streams: Vec<StreamId> = streams.map(|(stream, _)| stream).collect();
        for stream in streams {
            self.tell_not_serving(stream);
            self.end(stream, wire::status_of(Rejection::Stopped));
        }
        (self.wake)();
    }

    /// Starts the hand-over of the leadership. Call it once for a member, whatever the number of
    /// its sessions.
    pub fn hand_over(&mut self) {
        let now = (self.clock)();
        self.edge.transfer_leadership(now, &mut self.inbox);
        (self.wake)();
    }

    /// Hands out what is ready after a turn: answers, watch events, ended streams.
    pub fn deliver(&mut self) {
        let now = (self.clock)();
        self.streams.set_now(now);
        let mut answers = std::mem::take(&mut self.answers);
        self.edge.take_answers(now, &mut answers);
        for (call, answered) in answers.drain(..) {
            match self.internal.remove(&call) {
                // Fails if the asker has stopped waiting. Then nobody needs the answer.
                Some(waiting) => drop(waiting.send(answered)),
                None => {
                    if let Some(answered) = self.multi_step_call_answered(call, answered) {
                        self.answer(call, answered);
                    }
                }
            }
        }
        self.answers = answers;
        if let Some(result) = self.edge.take_conclusion()
            && let Some(sender) = self.checked.take()
        {
            // Fails if the asker has stopped waiting.
            drop(sender.send(result));
        }
        self.edge.tick_watches(now);
        while let Some(stream) = self.edge.next_watch() {
            let stream = StreamId(stream.0);
            // The hub names a full stream again once its connection can take more.
            if !self.multi_step_call_watched(stream) && !self.full.contains(&stream) {
                self.poll_watch(stream);
            }
        }
        self.told = None;
        self.send_backups();
        self.end_leaderless(now);
    }

    /// When [`Sessions::deliver`] has work without a turn of the driver.
    pub fn deadline(&self) -> Instant {
        if self.backups_wait() {
            return Instant(0);
        }
        let leaderless = self.leaderless_until.filter(|_| !self.need_leader.is_empty());
        self.edge.deadline().min(leaderless.unwrap_or(Instant::NEVER))
    }

    fn came(&mut self) -> Instant {
        *self.came.get_or_insert_with(|| (self.clock)())
    }

    fn expect_answer(&mut self) -> (StreamId, oneshot::Receiver<Answered>) {
        self.next_internal += 1;
        let (sender, receiver) = oneshot::channel();
        let call = StreamId(self.next_internal);
        self.internal.insert(call, sender);
        (call, receiver)
    }

    fn begin(&mut self, call: Call) {
        let Call { stream, method, metadata, message, .. } = call;
        if let Some(status) = self.refusal(method, &metadata) {
            return self.end(stream, status);
        }
        let require_leader = metadata.require_leader;
        let by = Credential::of(metadata);
        match method {
            Method::Watch => {
                let now = self.came();
                self.edge.open_watch(now, WatchStreamId(stream.0));
                self.calls.insert(stream, Open { by, ..Open::new(method, now) });
            }
            Method::LeaseKeepAlive => {
                let now = self.came();
                self.calls.insert(stream, Open { by, ..Open::new(method, now) });
            }
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => {
                self.health(stream, method, &message);
            }
            Method::Snapshot => self.begin_backup(Caller { call: stream, by }, &message),
            _ if multi_step::is_multi_step(method) => {
                self.begin_multi_step_call(Caller { call: stream, by }, method, &message);
            }
            _ => self.unary(Caller { call: stream, by }, method, message),
        }
        if require_leader && without_leader(method).is_some() && self.calls.get(stream).is_some() {
            self.need_leader.insert(stream);
        }
    }

    /// The reason to refuse a call before its message is read.
    fn refusal(
        &self,
        method: Method,
        metadata: &holdfast_net::call::Metadata,
    ) -> Option<GrpcStatus> {
        if self.stopping && lasts(method) {
            return Some(wire::status_of(Rejection::Stopped));
        }
        if matches!(metadata.client_api_version, Some(Err(()))) {
            return Some(wire::status_of(Rejection::InvalidClientApiVersion));
        }
        if self.is_learner() && !learner::may_serve(method) {
            return Some(wire::status_of(Rejection::NotSupportedForLearner));
        }
        let leaderless = metadata.require_leader && self.edge.status().leader.is_none();
        leaderless.then(|| wire::status_of(Rejection::NoLeader))
    }

    fn is_learner(&self) -> bool {
        self.edge.status().role == Role::Learner
    }

    fn unary(&mut self, caller: Caller, method: Method, message: Bytes) {
        let Caller { call: stream, by } = caller;
        if self.is_learner() && !learner::may_check(method, &message) {
            return self.end(stream, wire::status_of(Rejection::NotSupportedForLearner));
        }
        match wire::decode_query(method, &message, &self.limits) {
            Ok(query) => {
                let now = self.came();
                let mut open = Open::new(method, now);
                (open.request_bytes, open.request) = (message.len(), beginning(method, message));
                open.reads = method == Method::Range;
                match &query {
                    Query::Txn(txn) if txn.is_read_only() => {
                        open.reads = true;
                        self.streams.set_reading(stream);
                    }
                    Query::Write(Write::LeaseGrant { ttl, .. }) => {
                        self.streams.tallies().lease_ttls.observe(*ttl);
                    }
                    _ => {}
                }
                self.calls.insert(stream, open);
                if self.heat.is_sample() {
                    self.heat.add(&query, &self.edge.user(&by));
                }
                self.edge.ask(now, CallQuery { call: stream, query, by }, &mut self.inbox);
            }
            Err(status) => self.end(stream, status),
        }
    }

    fn health(&mut self, stream: StreamId, method: Method, message: &Bytes) {
        if method == Method::HealthWatch {
            let now = self.came();
            self.calls.insert(stream, Open::new(method, now));
        }
        let mut out = BytesMut::new();
        if method == Method::HealthList {
            wire::encode_health_list(Serving::Serving, &mut out);
            return self.send(stream, out.freeze(), true);
        }
        match wire::decode_health_check(message) {
            Err(status) => self.end(stream, status),
            Ok(service) if service.is_empty() => {
                if let Some(open) = self.calls.get_mut(stream) {
                    open.told_serving = true;
                }
                wire::encode_health(Serving::Serving, &mut out);
                self.send(stream, out.freeze(), method == Method::HealthCheck);
            }
            Ok(_) if method == Method::HealthCheck => {
                self.end(stream, wire::unknown_health_service());
            }
            Ok(_) => {
                wire::encode_health(Serving::ServiceUnknown, &mut out);
                self.send(stream, out.freeze(), false);
            }
        }
    }

    /// Sends the last message of a health watch. A watch of an unknown service gets none.
    fn tell_not_serving(&mut self, stream: StreamId) {
        if self.calls.get(stream).is_some_and(|open| open.told_serving) {
            let mut out = BytesMut::new();
            wire::encode_health(Serving::NotServing, &mut out);
            self.send(stream, out.freeze(), false);
        }
    }

    fn message(&mut self, stream: StreamId, message: &Bytes) {
        let now = self.came();
        let Some(open) = self.calls.get(stream) else { return };
        match open.method {
            Method::Watch => match wire::decode_watch(message) {
                Ok(Some(request)) => {
                    let id = WatchStreamId(stream.0);
                    if let Err(rejection) = self.edge.watch(now, id, request, &open.by) {
                        return self.end(stream, wire::status_of(rejection));
                    }
                    if self.edge.is_watch_congested(id) {
                        self.poll_watch(stream);
                    }
                }
                Ok(None) => {}
                Err(status) => self.end(stream, status),
            },
            // Ignored, as in etcd, whose handler has returned by then.
            Method::LeaseKeepAlive if open.refused || open.ending.is_some() => {}
            Method::LeaseKeepAlive => {
                self.renewal(Caller { call: stream, by: open.by.clone() }, message);
            }
            _ => {}
        }
    }

    /// Handles a message of a keepalive stream. The driver answers the renewal, or it is refused at
    /// once.
    fn renewal(&mut self, caller: Caller, message: &Bytes) {
        let (now, Caller { call: stream, by }) = (self.came(), caller);
        let query = match wire::decode_query(Method::LeaseKeepAlive, message, &self.limits) {
            Ok(query) => query,
            Err(status) => return self.end_after_answers(stream, status),
        };
        let before = self.edge.answers_waiting();
        self.edge.ask(now, CallQuery { call: stream, query, by }, &mut self.inbox);
        let refused = self.edge.answers_waiting() > before;
        if let Some(open) = self.calls.get_mut(stream) {
            open.asked += 1;
            open.refused = refused;
        }
    }

    /// Handles the end of the client's messages. A watch stays open, because the client still
    /// listens. A keepalive stream ends once its renewals are answered, like that of etcd, whose
    /// handler returns at the end of the client's messages.
    fn half_closed(&mut self, stream: StreamId) {
        self.end_after_answers(stream, GrpcStatus { code: Code::Ok, message: String::new() });
    }

    /// Ends a keepalive stream with this status once its earlier renewals are answered.
    fn end_after_answers(&mut self, stream: StreamId, status: GrpcStatus) {
        if let Some(open) = self.calls.get_mut(stream) {
            // The first refusal stays. It replaces the success of a half-closed stream.
            if open.ending.as_ref().is_none_or(|ending| ending.code == Code::Ok) {
                open.ending = Some(status);
            }
        }
        self.end_if_done(stream);
    }

    fn end_if_done(&mut self, stream: StreamId) {
        let done = |open: &Open| open.method == Method::LeaseKeepAlive && open.asked == 0;
        let open = self.calls.get(stream).filter(|open| done(open));
        if let Some(status) = open.and_then(|open| open.ending.clone()) {
            self.end(stream, status);
        }
    }

    fn answer(&mut self, stream: StreamId, answered: Answered) {
        let Some(open) = self.calls.get_mut(stream) else { return };
        open.asked = open.asked.saturating_sub(1);
        let last = !open.method.is_client_stream();
        let ended = if last { self.close(stream) } else { None };
        match answered {
            Ok(answer) => {
                let message = wire::answer_payload(self.origin, &answer, &mut self.chunk);
                self.look_at_time(stream, ended.as_ref(), Some((&answer, message.len())));
                self.send(stream, message, last);
                self.end_if_done(stream);
            }
            Err(rejection) if !last => self.end_after_answers(stream, wire::status_of(rejection)),
            Err(rejection) => {
                self.look_at_time(stream, ended.as_ref(), None);
                self.end(stream, wire::status_of(rejection));
            }
        }
    }

    /// Logs a call that is over if it has taken long.
    #[inline]
    fn look_at_time(
        &mut self,
        stream: StreamId,
        ended: Option<&Open>,
        answer: Option<(&Answer, usize)>,
    ) {
        let Some(open) = ended else { return };
        let now = self.streams.now();
        let time = now.since(open.arrived_at);
        if self.slow.is_told(time) && !open.method.is_stream() {
            let Open { method, request_bytes, reads, .. } = *open;
            let (remote, request) = (self.streams.remote(stream), &*open.request);
            let call = EndedCall { method, remote, request, request_bytes, reads, answer };
            self.slow.tell(now, time, &call);
        }
    }

    fn poll_watch(&mut self, stream: StreamId) {
        let term = self.edge.status().term;
        let mut responses = std::mem::take(&mut self.scratch);
        if self.edge.poll_watch(WatchStreamId(stream.0), &mut responses).is_err() {
            self.end(stream, wire::status_of(Rejection::Corrupt));
        }
        for response in responses.drain(..) {
            self.send_watch(stream, term, response);
        }
        self.scratch = responses;
    }

    fn send_watch(&mut self, stream: StreamId, term: Term, response: WatchResponse) {
        let (events, told) = (response.events.len(), self.told.take());
        let told = told.filter(|(then, told, _)| *then == term && told.shares_all_of(&response));
        let (_, _, message) = self.told.insert(told.unwrap_or_else(|| {
            let message = wire::watch_payload(self.origin, term, &response, &mut self.chunk);
            (term, response, message)
        }));
        let message = message.clone();
        self.streams.tallies().events.add(events as u64);
        self.send(stream, message, false);
    }

    fn send(&mut self, stream: StreamId, message: impl Into<Payload>, last: bool) {
        let message = message.into();
        match self.streams.reply(Reply::Message { stream, message, last }) {
            Taken::Yes => {}
            Taken::Full => {
                self.full.insert(stream);
            }
            Taken::Gone => self.forget(stream),
        }
    }

    fn end(&mut self, stream: StreamId, status: GrpcStatus) {
        self.forget(stream);
        self.streams.reply(Reply::End { stream, status });
    }

    fn forget(&mut self, stream: StreamId) {
        self.full.remove(&stream);
        self.forget_multi_step_call(stream, true);
        let ended = self.close(stream);
        self.look_at_time(stream, ended.as_ref(), None);
        match ended.map(|open| open.method) {
            Some(Method::Watch) => self.edge.close_watch(WatchStreamId(stream.0)),
            // Their late answers find no call and are dropped.
            Some(Method::LeaseKeepAlive | Method::HealthWatch | Method::Snapshot) | None => {}
            Some(method) if multi_step::is_multi_step(method) => {}
            Some(_) => self.edge.cancel(stream),
        }
    }

    /// Ends the streams that require a leader if there has been none for too long.
    fn end_leaderless(&mut self, now: Instant) {
        if self.edge.status().leader.is_some() {
            self.leaderless_until = None;
            return;
        }
        let until = now + self.election_timeout * LEADERLESS_TIMEOUTS;
        if now < *self.leaderless_until.get_or_insert(until) {
            return;
        }
        for stream in std::mem::take(&mut self.need_leader) {
            let status = self.calls.get(stream).and_then(|open| without_leader(open.method));
            self.end(stream, status.expect("only open streams that have one need a leader"));
        }
    }

    /// Removes a call that is over.
    fn close(&mut self, stream: StreamId) -> Option<Open> {
        self.need_leader.remove(&stream);
        self.calls.remove(stream)
    }
}

/// The part of a KV request that is kept for the log until its call is over. A large message is not
/// kept as a whole: it would take its memory twice while the log is written.
fn beginning(method: Method, message: Bytes) -> Bytes {
    match message.len() {
        _ if !method.request_ends_with_call() => Bytes::new(),
        0..=KEPT_BYTES_MAX => message,
        _ => Bytes::copy_from_slice(&message[..BEGINNING_BYTES]),
    }
}

const KEPT_BYTES_MAX: usize = 4 << 10;
const BEGINNING_BYTES: usize = 1 << 10;

/// The status that ends a call that requires a leader when there is none. `None` if the call goes
/// on: etcd checks unary calls only when they begin, and ignores the leader in snapshots.
fn without_leader(method: Method) -> Option<GrpcStatus> {
    match method {
        Method::Watch | Method::LeaseKeepAlive | Method::RangeStream | Method::Observe => {
            Some(wire::status_of(Rejection::NoLeader))
        }
        // The status that gRPC's own health service uses, whatever the reason.
        Method::HealthWatch => {
            Some(GrpcStatus { code: Code::Canceled, message: "Stream has ended.".to_owned() })
        }
        _ => None,
    }
}

impl holdfast_net::grpc::Services for Sessions {
    fn handle(&mut self, event: FromClient) {
        match event {
            FromClient::Call(call) => self.begin(call),
            FromClient::Message { stream, message } => self.message(stream, &message),
            FromClient::HalfClosed { stream } => self.half_closed(stream),
            FromClient::Cancelled { stream } => self.forget(stream),
            FromClient::Writable { stream } => {
                self.full.remove(&stream);
                self.resume_multi_step_call(stream);
                if self.backups_wait() {
                    (self.wake)();
                }
                self.edge.resume_watch(WatchStreamId(stream.0));
            }
        }
    }

    fn batch_end(&mut self) {
        self.came = None;
        (self.wake)();
    }
}
