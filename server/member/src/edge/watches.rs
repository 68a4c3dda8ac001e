//! The watch streams of an edge: creates their watchers, and passes each published state to the [`Hub`].
//!
//! Laws:
//!  1. A watcher needs the permission to read its keys, in every published state. One that loses
//!     it is cancelled, and its unsent events are dropped. The end of a token changes nothing.
//!  2. A watcher that meets a damaged value waits for the repair as long as a range does. Then it
//!     is cancelled with a reason. It never gets an event that follows the damaged one.
//!  3. When authentication is enabled, a stream without a permitted user ends as a whole. Clients
//!     then log in and resume, while they give up on a cancelled watcher. The stream of a doubtful
//!     user ([`UsersChange`]) ends in the same way.
//!
//! Leaves out which watcher gets which event (the hub), and requests that wait for their token
//! ([`super::calls`]).
//!
//! Worked example: bob may read `a`, and asks to watch `a` and `b`. The hub creates the first
//! watcher. The second is answered as created and cancelled, with the text of the refusal.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::response::Event;
use holdfast_core::machine::guard::Act;
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::preload::Preload;
use holdfast_core::store::{Fault, View};
use holdfast_core::time::Instant;
use holdfast_core::watch::{Hub, HubOptions, WatchRequest, WatchResponse, WatchStreamId};
use holdfast_net::wire;
use holdfast_storage::snapshot::Snapshot;

use super::access::Access;
use super::repair_wait::{REPAIR_RETRY, RepairWait};
use super::state::MemberState;
use super::users_change::UsersChange;
use crate::auth::Credential;

/// The edge's hub (its table of watchers), combined with permission checks and snapshots.
pub(super) struct Watches {
    pub hub: Hub,
    /// The caller of each stream. Its user replaces a token when a watcher is created.
    callers: BTreeMap<WatchStreamId, Credential>,
    /// The streams that were closed for lack of a login (law 3), until their owner ends their calls.
    pub without_login: Vec<(WatchStreamId, Option<WatchResponse>)>,
    /// The streams whose last poll has met damage.
    damaged: BTreeMap<WatchStreamId, RepairWait>,
    /// When the streams in `damaged` are polled again.
    retry_at: Instant,
    patience: Duration,
}

impl Watches {
    /// `patience` is the longest wait for the repair of a value.
    pub(super) fn new(options: HubOptions, snapshot: &Snapshot, patience: Duration) -> Watches {
        let hub = Hub::new(options, snapshot.mark()).with_event_loads();
        Watches {
            hub,
            callers: BTreeMap::new(),
            without_login: Vec::new(),
            damaged: BTreeMap::new(),
            retry_at: Instant::NEVER,
            patience,
        }
    }

    pub(super) fn open(&mut self, stream: WatchStreamId, by: &Credential, now: Instant) {
        self.callers.insert(stream, by.clone());
        self.hub.open(stream, now);
    }

    /// Checks all watchers after a change of users, roles or authentication (laws 1 and 3).
    pub(super) fn check_permissions(
        &mut self,
        change: &UsersChange,
        access: &mut Access,
        snapshot: &Snapshot,
    ) {
        let reason = cancel_reason(Rejection::PermissionDenied);
        let mut without_login = Vec::new();
        for (stream, by) in &mut self.callers {
            let is_doubtful = by.is_among(&change.doubtful);
            if is_doubtful || by.is_among(&change.deleted) {
                *by = Credential::None;
            }
            let is_anonymous = matches!(by, Credential::None | Credential::Token(_));
            let mut may = |act: Act<'_>| !is_anonymous && access.permit(snapshot, by, act).is_ok();
            if !change.is_enabled || may(Act::Admin) {
                continue;
            }
            let denied = self.hub.watchers(*stream).filter(|(_, keys)| !may(Act::Range(keys)));
            let denied: Vec<i64> = denied.map(|(id, _)| id).collect();
            if is_doubtful || !change.was_enabled && (is_anonymous || !denied.is_empty()) {
                // A client resumes after its last message, and an idle one may be behind a compaction.
                let is_compacted = snapshot.mark().compacted.0 > 0;
                without_login
                    .push((*stream, self.hub.progress_of(*stream).filter(|_| is_compacted)));
            } else {
                denied.into_iter().for_each(|id| self.hub.end_watcher(*stream, Some(id), &reason));
            }
        }
        without_login.iter().for_each(|(stream, _)| self.close(*stream));
        self.without_login.extend(without_login);
    }

    /// Appends the next responses of a stream to `out`. At a damaged value, the stream waits for
    /// the repair (law 2).
    ///
    /// # Errors
    /// The state cannot be read, and no repair can help.
    pub(super) fn poll(
        &mut self,
        stream: WatchStreamId,
        state: &MemberState,
        budget: &mut Budget,
        out: &mut Vec<WatchResponse>,
    ) -> Result<(), Fault> {
        match self.hub.poll(stream, state.snapshot(), budget, out) {
            Err(fault) if fault.is_damage() => {
                let wait = self.damaged.entry(stream).or_default();
                if wait.goes_on(&fault, state.now(), self.patience) {
                    self.retry_at = self.retry_at.min(state.now() + REPAIR_RETRY);
                } else {
                    self.hub.end_watcher(stream, None, DAMAGED);
                }
                Ok(())
            }
            polled => {
                self.damaged.remove(&stream);
                polled
            }
        }
    }

    /// Lets the streams that wait for a repair try again, if that is due.
    pub(crate) fn retry_damaged(&mut self, now: Instant) {
        if self.retry_at <= now {
            self.retry_at = Instant::NEVER;
            self.damaged.keys().for_each(|stream| self.hub.resume(*stream));
        }
    }

    /// The next time at which the watches have work, even if the driver has no turn.
    pub(super) fn deadline(&self) -> Instant {
        let ended = if self.without_login.is_empty() { Instant::NEVER } else { Instant(0) };
        self.hub.deadline().min(self.retry_at).min(ended)
    }

    pub(super) fn close(&mut self, stream: WatchStreamId) {
        self.callers.remove(&stream);
        self.damaged.remove(&stream);
        self.hub.close(stream);
    }

    /// Handles a request whose caller can be identified. As in etcd, a negative start revision is
    /// refused before the permission check. All other checks follow the permission check.
    pub(super) fn request(
        &mut self,
        stream: WatchStreamId,
        request: WatchRequest,
        by: &Credential,
        access: &mut Access,
        snapshot: &Snapshot,
    ) {
        let permitted = match &request {
            WatchRequest::Create(create) if create.start >= 0 => {
                access.permit(snapshot, by, Act::Range(&create.keys))
            }
            _ => Ok(()),
        };
        if let (WatchRequest::Create(_), Ok(())) = (&request, permitted)
            && let Some(caller) = self.callers.get_mut(&stream)
            && let user @ Credential::User(_) = access.lasting(by)
        {
            *caller = user;
        }
        match permitted {
            Ok(()) => self.hub.request(stream, request, snapshot),
            Err(rejection) => self.refuse(stream, rejection, snapshot),
        }
    }

    /// Refuses a new watcher with a response that is marked as both created and cancelled.
    pub(super) fn refuse(
        &mut self,
        stream: WatchStreamId,
        rejection: Rejection,
        snapshot: &Snapshot,
    ) {
        self.hub.refuse(stream, &cancel_reason(rejection), snapshot);
    }

    /// Passes on the events between `previous` and the newest snapshot. Returns the previous pairs
    /// that must be loaded from the disk for watchers.
    pub(super) fn published(
        &mut self,
        events: Vec<Event>,
        previous: &Snapshot,
        newest: &Snapshot,
    ) -> Option<Preload> {
        self.hub.published(events, newest.mark());
        self.hub.preload(previous.mark().revision, newest)
    }

    /// After a compaction, gives the hub a snapshot that still has the compacted changes. Only a
    /// checkpoint removes records. So the newest snapshot is used, unless a checkpoint lies between
    /// it and `previous`.
    pub(crate) fn keep_state(&mut self, previous: Snapshot, state: &MemberState) {
        let (newest, first) = (state.snapshot(), previous.mark().compacted);
        if newest.mark().compacted > first {
            let kept = if newest.has_files_of(&previous) { newest.clone() } else { previous };
            self.hub.keep(kept, first, state.now());
        }
    }

    /// The next stream that has something to send, while `budget` lasts.
    pub(super) fn next_ready(
        &mut self,
        snapshot: &Snapshot,
        budget: &mut Budget,
    ) -> Option<WatchStreamId> {
        if budget.is_spent() {
            return None;
        }
        // The error is reported later, by the watchers that read the same state.
        if self.hub.announce(snapshot, budget).is_err() {
            self.hub.restored(snapshot);
        }
        self.hub.next_ready()
    }
}

/// The reason that a watcher gets if a value stays damaged.
pub(super) const DAMAGED: &str = "rpc error: code = DataLoss desc = etcdserver: this watch needs a value that is \
                       damaged on the member's disk, and not repaired yet: watch on another member, \
                       or from a later revision";

/// Whether a response ends a watcher whose user has lost the permission.
pub(crate) fn is_denial(response: &WatchResponse) -> bool {
    response.canceled && response.cancel_reason == cancel_reason(Rejection::PermissionDenied)
}

/// Formats a rejection as gRPC for Go prints a status. etcd sends that text to a watcher.
fn cancel_reason(rejection: Rejection) -> String {
    let status = wire::status_of(rejection);
    format!("rpc error: code = {:?} desc = {}", status.code, status.message)
}
