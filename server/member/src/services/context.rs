//! The context that all services share: it passes queries to the edge, and replies to the clients.
//!
//! Laws:
//!  1. The clock is read once for all messages of a batch.
//!  2. Internal calls and watches have ids that no client's call has.
//!  3. When a call ends early, the edge stops working on it.

use std::rc::Rc;

use holdfast_core::api::query::Query;
use holdfast_core::time::Instant;
use holdfast_core::watch::WatchStreamId;
use holdfast_net::call::{GrpcStatus, Method, StreamId};
use holdfast_net::grpc::Taken;
use holdfast_net::payload::Payload;

use super::calls::{CallState, OpenCall, OpenCalls, counted_bytes};
use super::codec::Codec;
use super::load::LoadRecorder;
use super::long_messages::LongMessages;
use super::{Reports, ServicesConfig};
use crate::auth::Credential;
use crate::driver::DriverInput;
use crate::edge::{Arrival, CallQuery, Edge};

/// The ids of internal calls begin after this one. The ids of clients' calls are lower.
const INTERNAL: u64 = 0xff << 56;

/// Whether the member itself, and not a client, has opened a call or a watch stream.
pub(super) fn is_internal(call: StreamId) -> bool {
    call.0 > INTERNAL
}

pub(super) struct CallContext {
    pub edge: Edge,
    pub calls: OpenCalls,
    pub codec: Codec,
    pub reports: Reports,
    pub load: LoadRecorder,
    pub long: LongMessages,
    /// The edge's requests for the next turn of the driver.
    inbox: Vec<DriverInput>,
    wake: Rc<dyn Fn()>,
    clock: Rc<dyn Fn() -> Instant>,
    /// When the current batch of messages arrived (law 1).
    batch_time: Option<Instant>,
    last_internal: u64,
}

impl CallContext {
    pub(super) fn new(mut edge: Edge, config: ServicesConfig) -> CallContext {
        edge.send_in_pieces(|call| !is_internal(call));
        CallContext {
            edge,
            calls: OpenCalls::new(config.streams, config.slow, config.election_timeout),
            codec: Codec::new(config.origin, config.limits),
            reports: config.reports,
            load: LoadRecorder::new(config.origin.member.0, config.slow),
            long: LongMessages::default(),
            inbox: Vec::new(),
            wake: config.wake,
            clock: config.clock,
            batch_time: None,
            last_internal: INTERNAL,
        }
    }

    pub(super) fn now(&self) -> Instant {
        (self.clock)()
    }

    pub(super) fn arrival_time(&mut self) -> Instant {
        *self.batch_time.get_or_insert_with(|| (self.clock)())
    }

    /// Ends a batch of messages, and lets the driver take its requests.
    pub(crate) fn end_batch(&mut self) {
        self.batch_time = None;
        self.wake();
    }

    pub(super) fn wake(&self) {
        (self.wake)();
    }

    /// Adds a call of the current batch to the open calls.
    pub(super) fn open(&mut self, stream: StreamId, method: Method, state: CallState) {
        let arrived_at = self.arrival_time();
        self.calls.insert(stream, OpenCall { method, arrived_at, state });
    }

    /// Whether there is memory for one more request. This check is needed because the edge limits
    /// only the number of reads. Writes get twice the limit, so that reads cannot starve them.
    pub(crate) fn has_memory_for(&self, method: Method, bytes: usize, only_reads: bool) -> bool {
        let most = self.edge.request_bytes_max() * if only_reads { 1 } else { 2 };
        counted_bytes(method, bytes) == 0 || self.calls.request_bytes() < most
    }

    /// Passes a client's query of the current batch to the edge.
    pub(super) fn ask(&mut self, asked: CallQuery, message_bytes: usize) {
        let now = self.arrival_time();
        let connection = self.calls.streams().connection(asked.call);
        self.edge.take_query(now, asked, Arrival { connection, message_bytes }, &mut self.inbox);
    }

    /// Passes a query to the edge as a new internal call, and returns that call.
    pub(crate) fn ask_internal(&mut self, by: Credential, query: Query) -> StreamId {
        let call = self.new_internal_id();
        self.submit(|edge, now, inbox| {
            edge.take_query(now, CallQuery { call, query, by }, Arrival::default(), inbox)
        });
        call
    }

    /// As [`CallContext::ask_internal`], for a write that must not wait ([`Edge::clean_up`]).
    pub(crate) fn clean_up(&mut self, by: Credential, query: Query) -> StreamId {
        let call = self.new_internal_id();
        self.submit(|edge, now, inbox| edge.clean_up(now, CallQuery { call, query, by }, inbox));
        call
    }

    /// Lets the edge make a request that is not part of a batch, and wakes the driver for it.
    pub(super) fn submit(
        &mut self,
        request: impl FnOnce(&mut Edge, Instant, &mut Vec<DriverInput>),
    ) {
        let now = self.now();
        request(&mut self.edge, now, &mut self.inbox);
        self.wake();
    }

    /// A new id for an internal call or watch stream (law 2).
    pub(crate) fn new_internal_id(&mut self) -> StreamId {
        self.last_internal += 1;
        StreamId(self.last_internal)
    }

    pub(super) fn collect(&mut self, inbox: &mut Vec<DriverInput>) {
        self.edge.flush(self.now(), &mut self.inbox);
        inbox.append(&mut self.inbox);
    }

    /// Sends a message. If the client is gone, forgets the call. A service that keeps state of its
    /// own for the call must then drop that state.
    pub(super) fn send(
        &mut self,
        stream: StreamId,
        message: impl Into<Payload>,
        last: bool,
    ) -> Taken {
        let taken = self.calls.send(stream, message.into(), last);
        if taken == Taken::Gone {
            self.forget(stream);
        }
        taken
    }

    /// Ends a call at once. If a long message is partly sent, the stream is reset.
    pub(super) fn break_off(&mut self, stream: StreamId, status: GrpcStatus) {
        self.forget(stream);
        self.calls.send_status(stream, status);
    }

    /// Removes a call that gets no further message, also from the edge (law 3).
    pub(super) fn forget(&mut self, stream: StreamId) {
        self.calls.set_writable(stream);
        if self.long.forget(stream) {
            self.edge.cancel(stream);
        }
        let call = self.calls.close_unanswered(stream);
        match call.inspect(|call| self.record_end(stream, call, None)).map(|call| call.state) {
            Some(CallState::Unary(_)) => self.edge.cancel(stream),
            Some(CallState::Watch(_)) => self.edge.close_watch(WatchStreamId(stream.0)),
            // Late answers to renewals find no call and are dropped.
            Some(
                CallState::Renewals(_)
                | CallState::ServingHealth
                | CallState::Backup(_)
                | CallState::Other,
            )
            | None => {}
        }
    }
}
