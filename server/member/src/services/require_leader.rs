//! Decides when streams end whose clients require a leader (the metadata `hasleader`).
//!
//! Law: such a stream ends when its member has had no leader for two election timeouts. etcd looks once in
//! each timeout, and ends the stream at its third look, which is two to three timeouts after the loss.
//! Unary calls are checked only when they begin, and snapshots ignore the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::time::Instant;
use holdfast_net::call::{Code, GrpcStatus, Method, StreamId};
use holdfast_net::wire;

/// Election timeouts without a leader after which the streams end.
const LEADERLESS_TIMEOUTS: u32 = 2;

pub(super) struct RequireLeader {
    streams: BTreeSet<StreamId>,
    /// When the streams will be ended. `None` while there is a leader.
    ends_at: Option<Instant>,
    election_timeout: Duration,
}

impl RequireLeader {
    pub(super) fn new(election_timeout: Duration) -> RequireLeader {
        RequireLeader { streams: BTreeSet::new(), ends_at: None, election_timeout }
    }

    /// Adds an open call whose client requires a leader, unless its method ignores that.
    pub(super) fn insert(&mut self, stream: StreamId, method: Method) {
        if final_status(method).is_some() {
            self.streams.insert(stream);
        }
    }

    pub(super) fn remove(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    /// Takes out the streams that must end now. Call it after each turn.
    pub(crate) fn take_expired(&mut self, now: Instant, has_leader: bool) -> BTreeSet<StreamId> {
        if has_leader {
            self.ends_at = None;
            return BTreeSet::new();
        }
        let ends_at =
            *self.ends_at.get_or_insert(now + self.election_timeout * LEADERLESS_TIMEOUTS);
        if now < ends_at { BTreeSet::new() } else { std::mem::take(&mut self.streams) }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.ends_at.filter(|_| !self.streams.is_empty()).unwrap_or(Instant::NEVER)
    }
}

/// The status that ends a call for lack of a leader. `None` if calls of this method go on.
pub(super) fn final_status(method: Method) -> Option<GrpcStatus> {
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
