//! Carries out the steps of multi-step calls ([`MultiStepCall`]) at the member's own edge.
//!
//! Laws:
//!  1. The requests of a multi-step call go to the edge as internal calls, and its watch is an
//!     internal watch stream. Both end with the call.
//!  2. A full stream gets no further messages, and its call continues when there is room. Responses
//!     that were already polled from a watch are still sent, because they cannot be put back.
//!  3. A call that has begun to watch may wait longer than its token lives. So it goes on as the
//!     token's user.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::KeyRange;
use holdfast_core::watch::{WatchCreate, WatchRequest, WatchResponse, WatchStreamId};
use holdfast_net::call::{Method, StreamId};
use holdfast_net::grpc::Taken;
use holdfast_net::payload::Payload;
use holdfast_net::wire;

use super::calls::CallState;
use super::context::CallContext;
use super::load::subject_of;
use super::multi_step::{MultiStepCall, Step};
use crate::auth::{Caller, Credential};
use crate::telemetry::load::Subject;

#[derive(Default)]
pub(super) struct MultiStepCalls {
    running: BTreeMap<StreamId, Running>,
    /// Maps each internal call, and each internal watch, to the client's call.
    query_owners: BTreeMap<StreamId, StreamId>,
    watch_owners: BTreeMap<StreamId, StreamId>,
    /// Calls that continue once their stream has room.
    paused: BTreeSet<StreamId>,
    /// The responses of the watch that is being polled. Kept to reuse its memory.
    responses: Vec<WatchResponse>,
}

struct Running {
    call: MultiStepCall,
    /// The credential for all requests of the call.
    by: Credential,
    subject: Subject,
    query: Option<StreamId>,
    watch: Option<StreamId>,
}

impl MultiStepCalls {
    pub(super) fn begin(
        &mut self,
        caller: Caller,
        method: Method,
        message: &Bytes,
        context: &mut CallContext,
    ) {
        let Caller { call: stream, by } = caller;
        match MultiStepCall::begin(method, message, context.codec.origin, &context.codec.limits) {
            Err(status) => context.end(stream, status),
            Ok((call, step)) => {
                context.open(stream, method, CallState::Other);
                let first = if let Step::Ask(query) = &step { Some(query) } else { None };
                context.count_request((stream, &by), method, first, message.len());
                let subject = subject_of(method, first);
                self.running
                    .insert(stream, Running { call, by, subject, query: None, watch: None });
                self.carry_out(stream, step, context);
            }
        }
    }

    /// The client's call that an internal call belongs to.
    pub(super) fn owner(&self, call: StreamId) -> Option<StreamId> {
        self.query_owners.get(&call).copied()
    }

    /// The client's call that an internal watch belongs to.
    pub(crate) fn owner_of_watch(&self, watch: StreamId) -> Option<StreamId> {
        self.watch_owners.get(&watch).copied()
    }

    pub(super) fn credential(&self, stream: StreamId) -> Option<&Credential> {
        self.running.get(&stream).map(|running| &running.by)
    }

    /// Takes the answer to an internal call. It is dropped if its multi-step call has ended.
    pub(super) fn answered(
        &mut self,
        call: StreamId,
        answered: Answered,
        context: &mut CallContext,
    ) {
        let Some(stream) = self.query_owners.remove(&call) else { return };
        let Some(running) = self.running.get_mut(&stream) else { return };
        running.query = None;
        let step = running.call.answered(answered);
        self.carry_out(stream, step, context);
    }

    /// Polls an internal watch. If the client's stream is full, the watch is polled again once
    /// there is room.
    pub(crate) fn poll_watch(&mut self, watch: StreamId, context: &mut CallContext) {
        let Some(&stream) = self.watch_owners.get(&watch) else { return };
        if context.calls.is_full(stream) {
            return;
        }
        let mut responses = std::mem::take(&mut self.responses);
        if context
            .edge
            .poll_watch_within(WatchStreamId(watch.0), usize::MAX, &mut responses)
            .is_err()
        {
            self.abandon(stream, context);
            context.end(stream, wire::status_of(Rejection::Corrupt));
        }
        for response in responses.drain(..) {
            // A step may have ended this watch. Its further responses are dropped.
            if let Some(running) = self.running.get_mut(&stream)
                && running.watch == Some(watch)
            {
                let step = running.call.watched(&response);
                self.carry_out(stream, step, context);
            }
        }
        self.responses = responses;
    }

    pub(super) fn resume(&mut self, stream: StreamId, context: &mut CallContext) {
        let Some(running) = self.running.get_mut(&stream) else { return };
        if let Some(watch) = running.watch {
            context.edge.resume_watch(WatchStreamId(watch.0));
        }
        if self.paused.remove(&stream) {
            let step = running.call.sent();
            self.carry_out(stream, step, context);
        }
    }

    /// Drops the state of a call that has ended early, and cleans up after it: a Lock, for example,
    /// deletes its key.
    pub(super) fn abandon(&mut self, stream: StreamId, context: &mut CallContext) {
        if let Some(Running { call, by, .. }) = self.remove(stream, context)
            && let Some(query) = call.abandoned()
        {
            // Nobody reads the answer.
            self.query_owners.insert(context.clean_up(by, query), stream);
        }
    }

    fn carry_out(&mut self, stream: StreamId, step: Step, context: &mut CallContext) {
        if !matches!(step, Step::Wait | Step::Tell(..)) {
            self.unwatch(stream, context);
        }
        if let Step::Send(message) | Step::Done(message) = &step
            && let Some(Running { by, subject, .. }) = self.running.get(&stream)
        {
            context.count_sent((stream, by), subject, message.len());
        }
        match step {
            Step::Ask(query) => self.ask(stream, query, context),
            Step::Watch(keys, from) => self.watch(stream, keys, from, context),
            Step::Wait => {}
            Step::Send(message) => {
                self.paused.insert(stream);
                self.send(stream, message, context);
                if !context.calls.is_full(stream) {
                    self.resume(stream, context);
                }
            }
            Step::Tell(messages, then) => {
                messages.into_iter().for_each(|message| self.send(stream, message.into(), context));
                if self.running.contains_key(&stream) {
                    self.carry_out(stream, *then, context);
                }
            }
            Step::Done(message) => {
                self.remove(stream, context);
                context.calls.close_unanswered(stream);
                context.send(stream, message, true);
            }
            Step::End(status) => {
                self.remove(stream, context);
                context.end(stream, status);
            }
        }
    }

    /// Sends a message that is not the last.
    fn send(&mut self, stream: StreamId, message: Payload, context: &mut CallContext) {
        if context.send(stream, message, false) == Taken::Gone {
            self.abandon(stream, context);
        }
    }

    fn ask(&mut self, stream: StreamId, query: Query, context: &mut CallContext) {
        let Some(running) = self.running.get_mut(&stream) else { return };
        let call = match running.call.is_cleaning_up() {
            true => context.clean_up(running.by.clone(), query),
            false => context.ask_internal(running.by.clone(), query),
        };
        running.query = Some(call);
        self.query_owners.insert(call, stream);
    }

    fn watch(&mut self, stream: StreamId, keys: KeyRange, start: i64, context: &mut CallContext) {
        let Some(running) = self.running.get_mut(&stream) else { return };
        let watch = context.new_internal_id();
        running.watch = Some(watch);
        self.watch_owners.insert(watch, stream);
        let create = WatchCreate { keys, start, ..WatchCreate::default() };
        let (now, id) = (context.now(), WatchStreamId(watch.0));
        running.by = context.edge.lasting(&running.by);
        context.edge.open_watch(now, id, &running.by);
        let watched = context.edge.watch(now, id, WatchRequest::Create(create), &running.by);
        watched.expect("nothing of a stream that is just open waits");
        context.wake();
    }

    fn unwatch(&mut self, stream: StreamId, context: &mut CallContext) {
        if let Some(watch) = self.running.get_mut(&stream).and_then(|running| running.watch.take())
        {
            self.watch_owners.remove(&watch);
            context.edge.close_watch(WatchStreamId(watch.0));
        }
    }

    /// Removes a call, and ends its internal call and watch (law 1).
    fn remove(&mut self, stream: StreamId, context: &mut CallContext) -> Option<Running> {
        self.unwatch(stream, context);
        self.paused.remove(&stream);
        let running = self.running.remove(&stream)?;
        if let Some(call) = running.query {
            self.query_owners.remove(&call);
            context.edge.cancel(call);
        }
        Some(running)
    }
}
