//! Runs multi-step calls ([`MultiStepCall`]) and sends snapshots.
//!
//! Laws:
//!  1. The requests of a multi-step call go to the edge as internal calls, and its watch is an
//!     internal stream of the member's hub. Both end with the call.
//!  2. A full stream gets no further messages. Its multi-step call or snapshot continues when there
//!     is room. Only responses that a watch has already given are sent all the same, because the
//!     hub does not take them back.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::watch::{WatchCreate, WatchRequest, WatchResponse, WatchStreamId};
use holdfast_net::call::{GrpcStatus, Method, StreamId};
use holdfast_net::wire;

use super::{Open, Sessions};
use crate::auth::{Caller, Credential};
use crate::backup::Backup;
use crate::edge::CallQuery;
use crate::services::multi_step::{MultiStepCall, Step};

/// The multi-step calls and snapshots under way.
#[derive(Default)]
pub(super) struct MultiStepCalls {
    /// The multi-step calls, each with its caller's credential, which all its requests use.
    open: BTreeMap<StreamId, (MultiStepCall, Credential)>,
    /// The client's call by its internal call.
    asked: BTreeMap<StreamId, StreamId>,
    /// The internal call by the client's call that waits for it.
    asking: BTreeMap<StreamId, StreamId>,
    /// The client's call by its internal watch, and the other way round.
    watches: BTreeMap<StreamId, StreamId>,
    watching: BTreeMap<StreamId, StreamId>,
    /// Multi-step calls that continue once their stream has room.
    paused: BTreeSet<StreamId>,
    /// The snapshots that are being sent, and the calls for one whose permission is not checked
    /// yet.
    backups: BTreeMap<StreamId, Backup>,
    asked_for: BTreeSet<StreamId>,
}

impl Sessions {
    /// Begins a multi-step call.
    pub(super) fn begin_multi_step_call(
        &mut self,
        caller: Caller,
        method: Method,
        message: &Bytes,
    ) {
        let Caller { call: stream, by } = caller;
        match MultiStepCall::begin(method, message, self.origin, &self.limits) {
            Err(status) => self.end(stream, status),
            Ok((multi_step, step)) => {
                let now = self.came();
                self.calls.insert(stream, Open::new(method, now));
                self.multi_step_calls.open.insert(stream, (multi_step, by));
                self.carry_out(stream, step);
            }
        }
    }

    /// Begins a call for a snapshot.
    pub(super) fn begin_backup(&mut self, caller: Caller, message: &Bytes) {
        use holdfast_net::proto::etcdserverpb::SnapshotRequest;
        let stream = caller.call;
        match wire::decode_message::<SnapshotRequest>(message) {
            Err(status) => self.end(stream, status),
            Ok(_) => {
                let now = self.came();
                self.calls.insert(stream, Open::new(Method::Snapshot, now));
                self.multi_step_calls.asked_for.insert(stream);
                // A defragmentation needs the same permission and does nothing. Its check also
                // waits for a token that this member has not applied yet.
                let call = self.ask_for(caller, Query::Defragment);
                self.multi_step_calls.asking.insert(stream, call);
            }
        }
    }

    /// Begins to send the snapshot if the caller has the permission.
    fn backup_judged(&mut self, stream: StreamId, answered: Answered) {
        match answered {
            Err(rejection) => self.end(stream, wire::status_of(rejection)),
            Ok(_) => match Backup::new(self.edge.snapshot().clone(), self.edge.thread_wake()) {
                Ok(backup) => {
                    self.multi_step_calls.backups.insert(stream, backup);
                    (self.wake)();
                }
                Err(rejection) => self.end(stream, wire::status_of(rejection)),
            },
        }
    }

    /// The client's call that an internal call belongs to.
    pub fn multi_step_call_of(&self, call: StreamId) -> Option<StreamId> {
        self.multi_step_calls.asked.get(&call).copied()
    }

    /// Takes an answer if it belongs to a multi-step call or a snapshot. Otherwise returns it.
    pub(super) fn multi_step_call_answered(
        &mut self,
        call: StreamId,
        answered: Answered,
    ) -> Option<Answered> {
        let Some(owner) = self.multi_step_calls.asked.remove(&call) else { return Some(answered) };
        self.multi_step_calls.asking.remove(&owner);
        if self.multi_step_calls.asked_for.remove(&owner) {
            self.backup_judged(owner, answered);
            return None;
        }
        if let Some((multi_step, _)) = self.multi_step_calls.open.get_mut(&owner) {
            let step = multi_step.answered(answered);
            self.carry_out(owner, step);
        }
        None
    }

    /// Polls a watch if it belongs to a multi-step call. If the client's stream is full, the hub
    /// names the watch again once there is room.
    pub(super) fn multi_step_call_watched(&mut self, watch: StreamId) -> bool {
        let Some(owner) = self.multi_step_calls.watches.get(&watch).copied() else { return false };
        if self.full.contains(&owner) {
            return true;
        }
        let mut responses = std::mem::take(&mut self.scratch);
        let read = self.edge.poll_watch(WatchStreamId(watch.0), &mut responses);
        if read.is_err() {
            self.end(owner, wire::status_of(holdfast_core::api::rejection::Rejection::Corrupt));
        }
        for response in responses.drain(..) {
            // A step may have ended this watch. Its further responses are dropped.
            if self.multi_step_calls.watching.get(&owner) == Some(&watch) {
                self.tell_multi_step_call(owner, &response);
            }
        }
        self.scratch = responses;
        true
    }

    fn tell_multi_step_call(&mut self, owner: StreamId, response: &WatchResponse) {
        if let Some((multi_step, _)) = self.multi_step_calls.open.get_mut(&owner) {
            let step = multi_step.watched(response);
            self.carry_out(owner, step);
        }
    }

    /// Continues the call of a stream that has room again.
    pub(super) fn resume_multi_step_call(&mut self, stream: StreamId) {
        if let Some(watch) = self.multi_step_calls.watching.get(&stream) {
            self.edge.resume_watch(WatchStreamId(watch.0));
        }
        if !self.multi_step_calls.paused.remove(&stream) {
            return;
        }
        if let Some((multi_step, _)) = self.multi_step_calls.open.get_mut(&stream) {
            let step = multi_step.sent();
            self.carry_out(stream, step);
        }
    }

    /// Removes a call that is over, or that its client has `abandoned`.
    pub(super) fn forget_multi_step_call(&mut self, stream: StreamId, abandoned: bool) {
        self.unwatch(stream);
        self.multi_step_calls.paused.remove(&stream);
        self.multi_step_calls.backups.remove(&stream);
        self.multi_step_calls.asked_for.remove(&stream);
        if let Some(call) = self.multi_step_calls.asking.remove(&stream) {
            self.multi_step_calls.asked.remove(&call);
            self.edge.cancel(call);
        }
        let Some((multi_step, by)) = self.multi_step_calls.open.remove(&stream) else { return };
        if let Some(query) = multi_step.abandoned().filter(|_| abandoned) {
            // Nobody reads the answer.
            self.ask_for(Caller { call: stream, by }, query);
        }
    }

    /// Sends pieces of snapshots, within this turn's budget and as far as the streams have room.
    pub(super) fn send_backups(&mut self) {
        let streams: Vec<StreamId> = self.multi_step_calls.backups.keys().copied().collect();
        for stream in streams {
            self.send_backup(stream);
        }
    }

    /// Whether a piece can be sent without a turn of the driver.
    pub(super) fn backups_wait(&self) -> bool {
        let mut backups = self.multi_step_calls.backups.iter();
        backups.any(|(stream, backup)| backup.is_ready() && !self.full.contains(stream))
    }

    fn send_backup(&mut self, stream: StreamId) {
        while !self.full.contains(&stream) && !self.edge.stream_budget().is_spent() {
            let Some(mut backup) = self.multi_step_calls.backups.remove(&stream) else { return };
            match backup.next(self.edge.stream_budget()) {
                Ok(Some((message, last))) => {
                    if !last {
                        self.multi_step_calls.backups.insert(stream, backup);
                    }
                    self.send(stream, message, last);
                    if last {
                        self.close(stream);
                    }
                }
                Ok(None) => {
                    self.multi_step_calls.backups.insert(stream, backup);
                    return;
                }
                Err(rejection) => self.end(stream, wire::status_of(rejection)),
            }
        }
    }

    fn carry_out(&mut self, stream: StreamId, step: Step) {
        if !matches!(step, Step::Wait | Step::Tell(..)) {
            self.unwatch(stream);
        }
        match step {
            Step::Ask(query) => {
                if let Some((_, by)) = self.multi_step_calls.open.get(&stream) {
                    let by = by.clone();
                    let call = self.ask_for(Caller { call: stream, by }, query);
                    self.multi_step_calls.asking.insert(stream, call);
                }
            }
            Step::Watch(keys, from) => self.watch_for(stream, keys, from),
            Step::Wait => {}
            Step::Send(message) => {
                self.multi_step_calls.paused.insert(stream);
                self.send(stream, message, false);
                if !self.full.contains(&stream) {
                    self.resume_multi_step_call(stream);
                }
            }
            Step::Tell(messages, then) => {
                messages.into_iter().for_each(|message| self.send(stream, message, false));
                if self.multi_step_calls.open.contains_key(&stream) {
                    self.carry_out(stream, *then);
                }
            }
            Step::Done(message) => {
                self.finish_multi_step_call(stream);
                self.send(stream, message, true);
            }
            Step::End(status) => self.fail_multi_step_call(stream, status),
        }
    }

    fn fail_multi_step_call(&mut self, stream: StreamId, status: GrpcStatus) {
        self.finish_multi_step_call(stream);
        self.end(stream, status);
    }

    fn finish_multi_step_call(&mut self, stream: StreamId) {
        self.forget_multi_step_call(stream, false);
        let ended = self.close(stream);
        self.look_at_time(stream, ended.as_ref(), None);
    }

    /// Asks a query as an internal call, on behalf of a client's call.
    fn ask_for(&mut self, multi_step: Caller, query: Query) -> StreamId {
        self.next_internal += 1;
        let call = StreamId(self.next_internal);
        self.multi_step_calls.asked.insert(call, multi_step.call);
        let now = (self.clock)();
        self.edge.ask(now, CallQuery { call, query, by: multi_step.by }, &mut self.inbox);
        (self.wake)();
        call
    }

    fn watch_for(
        &mut self,
        owner: StreamId,
        keys: holdfast_core::api::request::KeyRange,
        start: i64,
    ) {
        let Some((_, by)) = self.multi_step_calls.open.get(&owner) else { return };
        let by = by.clone();
        self.next_internal += 1;
        let watch = StreamId(self.next_internal);
        self.multi_step_calls.watches.insert(watch, owner);
        self.multi_step_calls.watching.insert(owner, watch);
        let now = (self.clock)();
        let create = WatchCreate {
            id: 0,
            keys,
            start,
            progress_notify: false,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            fragment: false,
        };
        let id = WatchStreamId(watch.0);
        self.edge.open_watch(now, id);
        let watched = self.edge.watch(now, id, WatchRequest::Create(create), &by);
        watched.expect("nothing of a stream that is just open waits");
        (self.wake)();
    }

    fn unwatch(&mut self, owner: StreamId) {
        if let Some(watch) = self.multi_step_calls.watching.remove(&owner) {
            self.multi_step_calls.watches.remove(&watch);
            self.edge.close_watch(WatchStreamId(watch.0));
        }
    }
}
