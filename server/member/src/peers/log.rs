//! Logs what happens to the connections with peers. Where etcd logs the same event, the line has etcd's
//! message and fields, because scripts wait for them.
//!
//! Laws:
//!  1. A peer is *active* from its first answer to a ping. Its Hello is not enough, because a refusal
//!     may follow. A script would then take a removed member for a present one.
//!  2. A failed dial is retried all the time. So each reason for a failure is logged once, until
//!     the peer is active again.
//!  3. Warnings about accepted connections have a rate limit, because anyone who reaches the port can
//!     cause them.
//!
//! Worked example: an HTTP proxy answers at the address of n2, ten times a second. The log has one
//! warning with the proxy's status, and says every 30 seconds that n2 is unhealthy.

use std::time::Duration;

use holdfast_core::id::MemberId;
use holdfast_core::time::Instant;
use holdfast_net::peer::{LinkError, Refusal};
use holdfast_net::runtime::Runtime;
use tracing::{info, warn};

use super::{Peers, Queue, SILENCE};
use crate::identity::Hex;

/// Warnings about accepted connections are limited to one a second. A burst may borrow this much of
/// the future budget.
const COMPLAINTS_BURST: Duration = Duration::from_secs(10);

/// Most reasons that are remembered for one peer. The oldest one is forgotten first.
const REASONS_MAX: usize = 16;

/// The pause between two lines about a peer that stays out of reach.
const UNHEALTHY_PAUSE: Duration = Duration::from_secs(30);

/// etcd's name of the stream that carries all kinds of messages.
const STREAM: &str = "stream Message";

/// Logs that the connection to a peer has begun to work, or has ended.
pub fn log_activity(own: MemberId, peer: MemberId, is_active: bool) {
    let (own, peer) = (Hex(own.0), Hex(peer.0));
    if is_active {
        info!("peer-id" = %peer, "remote-peer-id" = %peer, "peer became active");
        info!(
            "stream-writer-type" = STREAM,
            "local-member-id" = %own,
            "remote-peer-id" = %peer,
            "established TCP streaming connection with remote peer"
        );
    } else {
        warn!(
            "stream-writer-type" = STREAM,
            "local-member-id" = %own,
            "remote-peer-id" = %peer,
            "lost TCP streaming connection with remote peer"
        );
        warn!(
            "peer-id" = %peer,
            "remote-peer-id" = %peer,
            error = "the connection has ended",
            "peer became inactive (message send to peer failed)"
        );
    }
}

impl Peers {
    /// Logs each change. A peer is active from its first answer to a ping (law 1).
    pub(super) fn set_active(&self, peer: MemberId, queue: &Queue, is_active: bool) {
        if queue.is_active.replace(is_active) != is_active {
            queue.next_unhealthy.set(None);
            self.complained.borrow_mut().remove(&peer);
            log_activity(self.local.borrow().member, peer, is_active);
        }
    }

    /// Logs that an attempt to reach a member has failed, if the attempts have failed for a while.
    pub(super) fn log_unreached(&self, now: Instant, peer: MemberId, queue: &Queue, error: &str) {
        let due = queue.next_unhealthy.get().unwrap_or(now + SILENCE);
        queue.next_unhealthy.set(Some(if now < due { due } else { now + UNHEALTHY_PAUSE }));
        if now >= due && self.admission.borrow().membership().members.contains_key(&peer) {
            warn!(
                "round-tripper-name" = "ROUND_TRIPPER_RAFT_MESSAGE",
                "remote-peer-id" = %Hex(peer.0),
                error,
                "prober detected unhealthy status"
            );
        }
    }

    /// Logs the first message that a full queue drops.
    pub(super) fn log_overflow(&self, peer: MemberId, queue: &Queue) {
        if !queue.has_overflowed.replace(true) {
            warn!(
                "local-member-id" = %Hex(self.local.borrow().member.0),
                "remote-peer-id" = %Hex(peer.0),
                "remote-peer-active" = queue.is_active.get(),
                "dropped internal Raft message since sending buffer is full"
            );
        }
    }

    pub(super) fn log_dialled_error(&self, peer: MemberId, error: &LinkError) {
        if self.complain(peer, &error.to_string())
            && let LinkError::RefusedBy(Refusal::Cluster(other)) = error
        {
            let local = self.local.borrow();
            warn!(
                "remote-peer-id" = %Hex(peer.0),
                "remote-peer-cluster-id" = %Hex(other.0),
                "local-member-id" = %Hex(local.member.0),
                "local-member-cluster-id" = %Hex(local.cluster.0),
                error = "cluster ID mismatch",
                "request sent was ignored by remote peer due to cluster ID mismatch"
            );
        }
    }

    pub(super) fn log_accepted_error(
        &self,
        runtime: &impl Runtime,
        peer: Option<MemberId>,
        error: &LinkError,
    ) {
        if let LinkError::Refused { why: Refusal::Cluster(own), cluster, .. } = error
            && self.may_complain(runtime.now())
        {
            return warn!(
                "local-member-id" = %Hex(self.local.borrow().member.0),
                "local-member-cluster-id" = %Hex(own.0),
                "remote-peer-cluster-id" = %Hex(cluster.0),
                %error,
                "request cluster ID mismatch"
            );
        }
        self.complain_limited(runtime, peer, &error.to_string());
    }

    /// Warns about a dialled connection, once for each reason (law 2). Returns whether the reason is new.
    pub(super) fn complain(&self, peer: MemberId, why: &str) -> bool {
        let mut complained = self.complained.borrow_mut();
        let reasons = complained.entry(peer).or_default();
        if reasons.iter().any(|reason| reason == why) {
            return false;
        }
        reasons.truncate(REASONS_MAX - 1);
        reasons.insert(0, why.to_owned());
        self.observer.warn(&format!("connection with peer {peer}: {why}"));
        true
    }

    /// Warns about an accepted connection, within the rate limit (law 3). `peer` is the id that the
    /// other end claims.
    pub(super) fn complain_limited(
        &self,
        runtime: &impl Runtime,
        peer: Option<MemberId>,
        why: &str,
    ) {
        if !self.may_complain(runtime.now()) {
            return;
        }
        match peer.filter(|peer| self.queues.borrow().contains_key(peer)) {
            Some(peer) => self.observer.warn(&format!("connection from peer {peer}: {why}")),
            None => self
                .observer
                .warn(&format!("connection at the peer port from an unknown peer: {why}")),
        }
    }

    fn may_complain(&self, now: Instant) -> bool {
        let due = self.next_complaint.get().max(now);
        let has_room = due.since(now) < COMPLAINTS_BURST;
        if has_room {
            self.next_complaint.set(due + Duration::from_secs(1));
        }
        has_room
    }
}
