//! The gRPC services: they decode messages into queries, encode answers, and keep the open streams.
//!
//! One [`EdgeServices`] serves all connections of a thread. It never waits: requests for the driver go
//! into the inbox, and [`EdgeServices::deliver`] hands out all results that are ready after a turn.
//!
//! [`EdgeServices`] only routes each event to a service. A service owns its state, and borrows the
//! [`CallContext`] to ask the edge and to reply:
//!
//! | service | serves |
//! |---|---|
//! | [`unary`] | calls that are one query, such as Put and Range |
//! | [`watches`] | watch streams |
//! | [`long_messages`] | large answers and large watch responses, in pieces |
//! | [`renewals`] | keepalive streams |
//! | [`multi_step_calls`] | Lock, Election and RangeStream |
//! | [`backups`] | Snapshot |
//! | [`health`] | gRPC's health service |
//! | [`own_calls`] | calls from inside the process |
//!
//! Leaves out: HTTP/2 (`net`), what a request means (`core`), and reading (the [`Edge`]).

mod backups;
mod calls;
mod codec;
mod context;
mod health;
pub mod learner;
mod load;
mod long_messages;
mod lost_access;
pub mod multi_step;
mod multi_step_calls;
mod own_calls;
mod renewals;
mod require_leader;
mod table;
mod unary;
mod watches;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::auth::AuthState;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::time::Instant;
use holdfast_core::watch::WatchStreamId;
use holdfast_net::call::{Call, FromClient, GrpcStatus, Metadata, Method, StreamId};
use holdfast_net::grpc::Streams;
use holdfast_net::wire::{self, Origin, WireLimits};
use tokio::sync::oneshot;

use crate::auth::{Caller, Credential};
use crate::driver::DriverInput;
use crate::edge::{Edge, EdgeCounts};
use crate::takeover::EtcdComparisons;
use crate::telemetry::delays::Delays;
use crate::telemetry::load::{EdgeLoad, SharedReport};
use crate::telemetry::prefix_usage::PrefixUsage;
use crate::telemetry::slow_log::SlowOptions;
use backups::Backups;
use context::{CallContext, is_internal};
use multi_step_calls::MultiStepCalls;
use own_calls::OwnCalls;
use watches::WatchStreams;

/// The gRPC services for all client connections of one thread, over that thread's edge.
pub struct EdgeServices {
    context: CallContext,
    watches: WatchStreams,
    multi_step: MultiStepCalls,
    backups: Backups,
    own: OwnCalls,
    /// The answers that are being handed out. Kept to reuse its memory.
    answers: Vec<(StreamId, Answered)>,
    /// The state of authentication for which the open streams were last checked.
    auth_state: AuthState,
    is_stopping: bool,
    is_withdrawn: bool,
}

/// The services' counters for metrics, other than those of their streams.
pub struct ServiceCounts {
    pub edge: EdgeCounts,
    /// Samples of the requests by prefix and user, one table for each thread.
    pub heat: Vec<PrefixUsage>,
}

pub struct ServicesConfig {
    /// The ids for response headers.
    pub origin: Origin,
    pub limits: WireLimits,
    /// The member's election timeout, for streams that require a leader.
    pub election_timeout: Duration,
    /// Sends the answers to the connections.
    pub streams: Rc<Streams>,
    pub clock: Rc<dyn Fn() -> Instant>,
    /// Wakes the driver's task.
    pub wake: Rc<dyn Fn()>,
    /// Which calls to log because they have taken long.
    pub slow: SlowOptions,
    pub reports: Reports,
}

/// The reports that all edges of a member give to `ctl`. Clones share their content.
#[derive(Clone, Default)]
pub struct Reports {
    comparisons: EtcdComparisons,
    load: SharedReport,
}

impl EdgeServices {
    pub fn new(edge: Edge, config: ServicesConfig) -> EdgeServices {
        EdgeServices {
            auth_state: edge.auth_state(),
            context: CallContext::new(edge, config),
            watches: WatchStreams::default(),
            multi_step: MultiStepCalls::default(),
            backups: Backups::default(),
            own: OwnCalls::default(),
            answers: Vec::new(),
            is_stopping: false,
            is_withdrawn: false,
        }
    }

    pub fn edge(&mut self) -> &mut Edge {
        &mut self.context.edge
    }

    pub fn view(&self) -> &Edge {
        &self.context.edge
    }

    pub fn counts(&self) -> ServiceCounts {
        ServiceCounts { edge: self.view().counts(), heat: vec![self.context.load.usage.clone()] }
    }

    /// Which clients are delayed and why, for metrics.
    pub fn delays(&self) -> Delays {
        Delays { transport: self.context.calls.streams().delays(), ..self.view().delays() }
    }

    /// The load since the last call of this method.
    pub fn take_load(&mut self) -> EdgeLoad {
        EdgeLoad { delays: self.delays(), ..self.context.take_load() }
    }

    /// The report of the load that these services give to `ctl top`.
    pub fn load_report(&self) -> &SharedReport {
        &self.context.reports.load
    }

    /// The client's call that an internal call belongs to.
    pub fn multi_step_call_of(&self, call: StreamId) -> Option<StreamId> {
        self.multi_step.owner(call).or_else(|| self.backups.owner(call))
    }

    pub fn collect(&mut self, inbox: &mut Vec<DriverInput>) {
        self.context.collect(inbox);
    }

    /// Asks a query from inside the process, with the permissions of `by`.
    pub fn query_as(&mut self, by: Credential, query: Query) -> oneshot::Receiver<Answered> {
        self.own.expect_answer(self.context.ask_internal(by, query))
    }

    pub fn comparisons(&self) -> &EtcdComparisons {
        &self.context.reports.comparisons
    }

    /// Proposes an operation on behalf of the member itself.
    pub fn propose(&mut self, op: Op) -> oneshot::Receiver<Answered> {
        let call = self.context.new_internal_id();
        self.context.submit(|edge, now, inbox| edge.propose(now, call, op, inbox));
        self.own.expect_answer(call)
    }

    /// Compares the member's data with its peers' before the member serves clients. The answer is
    /// an error if they differ.
    pub fn check_initially(&mut self) -> oneshot::Receiver<Result<(), String>> {
        let result = self.own.begin_initial_check(&mut self.context.edge);
        self.context.wake();
        result
    }

    /// Ends all calls that may last long, and refuses new ones. Other calls are served as long as
    /// their connections accept them, because their clients cannot know yet that this member stops.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        self.end_long_lived(Rejection::Stopped, |_| false);
        self.context.wake();
    }

    fn end_long_lived(&mut self, why: Rejection, goes_on: impl Fn(Method) -> bool) {
        let ends = |method| is_long_lived(method) && !goes_on(method);
        let streams = self.context.calls.iter().filter(|(_, call)| ends(call.method));
        let streams: Vec<_> = streams.map(|(stream, call)| (stream, call.method)).collect();
        for (stream, method) in streams {
            health::report_not_serving(stream, &mut self.context);
            let why =
                if multi_step::is_multi_step(method) { multi_step::cut_short(why) } else { why };
            self.end(stream, wire::status_of(why));
        }
    }

    /// Starts the leadership transfer. Call it once per member, not once per edge.
    pub fn hand_over(&mut self) {
        self.context.submit(Edge::transfer_leadership);
    }

    /// Hands out what is ready after a turn: answers, watch events, ended streams.
    pub fn deliver(&mut self) {
        let now = self.context.now();
        self.context.calls.streams().set_now(now);
        let status = self.view().status();
        if let Some(why) = status.refusal() {
            self.end_long_lived(why, |method| is_always_served(method, &status));
        }
        // Close the connections, because clients do not retry a refused write at another member by
        // themselves.
        if !std::mem::replace(&mut self.is_withdrawn, status.refusal().is_some())
            && self.is_withdrawn
        {
            self.context.calls.streams().drain_present();
        }
        self.end_unpermitted();
        self.deliver_answers(now);
        self.own.poll_initial_check(&mut self.context.edge);
        self.deliver_watches(now);
        self.context.continue_long_messages(now);
        self.backups.send(now, &mut self.context);
        self.end_leaderless(now);
        self.context.calls.shrink(now);
    }

    /// The next time at which [`EdgeServices::deliver`] has work, even if the driver has no turn.
    pub fn deadline(&self) -> Instant {
        let calls = &self.context.calls;
        self.view()
            .deadline()
            .min(self.backups.deadline(calls))
            .min(self.context.long.deadline())
            .min(calls.require_leader.deadline())
    }

    fn begin(&mut self, call: Call) {
        let Call { stream, method, metadata, message, .. } = call;
        if let Some(rejection) = self.refusal(method, &metadata) {
            // Close this connection, too: it may have reached this edge after the member sent its clients
            // away. A health check is exempt, because `holdfast ctl` sends one to get the HTTP/2 preface.
            if self.is_withdrawn && method != Method::HealthCheck {
                self.context.calls.streams().drain_connection_of(stream);
            }
            return self.context.end(stream, wire::status_of(rejection));
        }
        let requires_leader = metadata.require_leader;
        let caller = Caller { call: stream, by: Credential::of(metadata) };
        let context = &mut self.context;
        match method {
            Method::Watch => watches::begin(caller, context),
            Method::LeaseKeepAlive => renewals::begin(caller, context),
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => {
                health::begin(stream, method, &message, context);
            }
            Method::Snapshot => self.backups.begin(caller, &message, context),
            _ if multi_step::is_multi_step(method) => {
                self.multi_step.begin(caller, method, &message, context);
            }
            _ => unary::begin(caller, method, message, context),
        }
        if requires_leader && context.calls.get(stream).is_some() {
            context.calls.require_leader.insert(stream, method);
        }
    }

    /// The reason to refuse a call before its message is read.
    pub(crate) fn refusal(&self, method: Method, metadata: &Metadata) -> Option<Rejection> {
        let status = self.view().status();
        if self.is_stopping && is_long_lived(method) {
            Some(Rejection::Stopped)
        } else if status.refusal().is_some() && !is_always_served(method, &status) {
            status.refusal()
        } else if matches!(metadata.client_api_version, Some(Err(()))) {
            Some(Rejection::InvalidClientApiVersion)
        } else if status.role == Role::Learner && !learner::may_serve(method) {
            Some(Rejection::NotSupportedForLearner)
        } else {
            (metadata.require_leader && status.leader.is_none()).then_some(Rejection::NoLeader)
        }
    }

    fn message(&mut self, stream: StreamId, message: &Bytes) {
        // The first message of a batch sets the batch's arrival time, even if the message is ignored.
        self.context.arrival_time();
        match self.method_of(stream) {
            Some(Method::Watch) => self.watches.request(stream, message, &mut self.context),
            Some(Method::LeaseKeepAlive) => renewals::renew(stream, message, &mut self.context),
            _ => {}
        }
    }

    fn writable(&mut self, stream: StreamId) {
        self.context.calls.set_writable(stream);
        self.multi_step.resume(stream, &mut self.context);
        self.context.long.resume(stream);
        if self.backups.is_ready(&self.context.calls) || self.context.long.has(stream) {
            self.context.wake();
        }
        self.context.edge.resume_watch(WatchStreamId(stream.0));
    }

    fn deliver_answers(&mut self, now: Instant) {
        let mut answers = std::mem::take(&mut self.answers);
        self.context.edge.take_answers(now, &mut answers);
        for (call, answered) in answers.drain(..) {
            if is_internal(call) {
                self.answer_internal(call, answered);
            } else if let (Err(rejection), true) = (&answered, self.context.long.has(call)) {
                self.context.fail_piece(call, *rejection);
            } else if self.method_of(call) == Some(Method::LeaseKeepAlive) {
                renewals::answer(call, answered, &mut self.context);
            } else {
                unary::answer(call, answered, &mut self.context);
            }
        }
        self.answers = answers;
    }

    fn answer_internal(&mut self, call: StreamId, answered: Answered) {
        if let Some(answered) = self.own.answered(call, answered)
            && let Some(answered) = self.backups.answered(call, answered, &mut self.context)
        {
            self.multi_step.answered(call, answered, &mut self.context);
        }
    }

    fn deliver_watches(&mut self, now: Instant) {
        let context = &mut self.context;
        context.edge.tick_watches(now);
        while let Some(stream) = context.edge.next_watch() {
            let stream = StreamId(stream.0);
            // A full stream is skipped. `next_watch` returns it again once its connection has room.
            if is_internal(stream) {
                self.multi_step.poll_watch(stream, context);
            } else if !context.long.has(stream)
                && let room @ 1.. = context.calls.room(stream)
            {
                self.watches.poll(stream, room, context);
            }
        }
        self.watches.end_turn();
    }

    /// Ends the streams that require a leader if there has been none for too long.
    fn end_leaderless(&mut self, now: Instant) {
        let has_leader = self.view().status().leader.is_some();
        for stream in self.context.calls.require_leader.take_expired(now, has_leader) {
            let status = self.method_of(stream).and_then(require_leader::final_status);
            self.end(stream, status.expect("only open streams that have one need a leader"));
        }
    }

    fn end(&mut self, stream: StreamId, status: GrpcStatus) {
        self.multi_step.abandon(stream, &mut self.context);
        self.backups.forget(stream, &mut self.context);
        self.context.end(stream, status);
    }

    /// Removes a call from whichever service has it.
    fn forget(&mut self, stream: StreamId) {
        self.multi_step.abandon(stream, &mut self.context);
        self.backups.forget(stream, &mut self.context);
        self.context.forget(stream);
    }

    pub(crate) fn method_of(&self, stream: StreamId) -> Option<Method> {
        self.context.calls.get(stream).map(|call| call.method)
    }
}

impl holdfast_net::grpc::Services for EdgeServices {
    fn handle(&mut self, event: FromClient) {
        match event {
            FromClient::Call(call) => self.begin(call),
            FromClient::Message { stream, message } => self.message(stream, &message),
            FromClient::HalfClosed { stream } => renewals::half_closed(stream, &mut self.context),
            FromClient::Cancelled { stream } => self.forget(stream),
            FromClient::Writable { stream } => self.writable(stream),
        }
    }

    fn batch_end(&mut self) {
        self.context.end_batch();
    }
}

/// Whether a member that refuses its clients still answers a call.
fn is_always_served(method: Method, status: &Status) -> bool {
    match method {
        Method::Snapshot | Method::Authenticate => status.offers_rescue,
        _ => method == Method::Status,
    }
}

/// Whether a call may last as long as its client likes.
fn is_long_lived(method: Method) -> bool {
    method.is_client_stream()
        || matches!(method, Method::HealthWatch | Method::Snapshot)
        || multi_step::is_multi_step(method)
}
