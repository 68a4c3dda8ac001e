//! The calls that wait for a state of this member: an applied entry, a compaction, or a new leader.
//!
//! Laws:
//!  1. Calls that can continue at the same time do so in the order in which they began to wait.
//!  2. A call is *deferred* until this member has applied an entry that it needs. That is the caller's
//!     login, or for a backup or a hash, a write that a follower may have acknowledged. After the request
//!     timeout, the call begins without that entry.
//!  3. The requests of one watch stream keep their order: if one waits for its token, the later
//!     ones wait behind it.
//!  4. The number of deferred calls is bounded, because each may hold as much memory as a request.
//!     Further calls begin at once.
//!
//! Worked example: a client logs in on member 1 and sends a call to member 3, which is behind.
//! Member 3 continues the call when it has applied the login.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::api::query::Header;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::{Index, MemberId, Revision};
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchStreamId};
use holdfast_net::call::StreamId;

use crate::auth::Credential;
use crate::edge::state::MemberState;
use crate::edge::work::Lease;
use crate::edge::{CallQuery, EdgeConfig};

/// The state that a call waits for, and what is needed to continue the call.
pub(super) enum Until {
    /// This member has applied the log entry that assigns the caller's token, or an announced one.
    Applied(Index, Deferred),
    /// This member has reached the applied index that the leader had when it answered about the lease.
    LeaseApplied {
        applied: Index,
        call: StreamId,
        by: Credential,
        lease: Lease,
    },
    /// This member has carried out the compaction to this revision. Then the call gets `result`.
    Compacted {
        revision: Revision,
        call: StreamId,
        result: Result<Header, Rejection>,
    },
    Leads {
        to: MemberId,
        call: StreamId,
    },
    /// The placeholder of a cancelled call. It stays until this member has applied this entry.
    Cancelled(Index),
}

/// A query or a request for a watch that has not begun yet.
pub(super) enum Deferred {
    /// The query, and the length of its message.
    Ask(Box<CallQuery>, usize),
    Watch(WatchStreamId, WatchRequest, Credential),
}

impl Until {
    pub(crate) fn is_met(&self, state: &MemberState) -> bool {
        match self {
            Until::Applied(entry, _)
            | Until::LeaseApplied { applied: entry, .. }
            | Until::Cancelled(entry) => *entry <= state.applied(),
            Until::Compacted { revision, .. } => *revision <= state.compacted(),
            Until::Leads { to, .. } => state.status().leader == Some(*to),
        }
    }

    /// The log entry that the call waits for, if any.
    fn entry(&self) -> Option<Index> {
        match self {
            Until::Applied(entry, _)
            | Until::LeaseApplied { applied: entry, .. }
            | Until::Cancelled(entry) => Some(*entry),
            Until::Compacted { .. } | Until::Leads { .. } => None,
        }
    }

    /// The waiting call. `None` for a request of a watch stream.
    fn call(&self) -> Option<StreamId> {
        match self {
            Until::Applied(_, Deferred::Ask(asked, _)) => Some(asked.call),
            Until::Applied(_, Deferred::Watch(..)) | Until::Cancelled(_) => None,
            Until::LeaseApplied { call, .. }
            | Until::Compacted { call, .. }
            | Until::Leads { call, .. } => Some(*call),
        }
    }
}

struct Wait {
    deadline: Instant,
    until: Until,
}

/// The calls that wait for a state, in the order in which they began to wait.
pub(super) struct Waits {
    waits: Vec<Wait>,
    deferral_timeout: Duration,
    deferred_max: usize,
}

impl Waits {
    pub(super) fn new(config: &EdgeConfig) -> Waits {
        Waits {
            waits: Vec::new(),
            deferral_timeout: config.limits.request_timeout,
            deferred_max: config.auth.waiting_max,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.waits.len()
    }

    pub(super) fn push(&mut self, deadline: Instant, until: Until) {
        self.waits.push(Wait { deadline, until });
    }

    /// Lets a call wait for an entry before it begins (law 2).
    pub(crate) fn defer(&mut self, now: Instant, entry: Index, call: Deferred) {
        self.push(now + self.deferral_timeout, Until::Applied(entry, call));
    }

    /// Whether one more call may be deferred (law 4).
    pub(crate) fn can_defer(&self) -> bool {
        let waiting = self.waits.iter().filter(|wait| matches!(wait.until, Until::Applied(..)));
        waiting.count() < self.deferred_max
    }

    /// The entry that an earlier request of this watch stream waits for (law 3).
    pub(crate) fn entry_of_stream(&self, stream: WatchStreamId) -> Option<Index> {
        self.waits.iter().find_map(|wait| match wait.until {
            Until::Applied(entry, Deferred::Watch(waiting, ..)) if waiting == stream => Some(entry),
            _ => None,
        })
    }

    pub(crate) fn awaits_entry(&self) -> bool {
        self.waits.iter().any(|wait| wait.until.entry().is_some())
    }

    pub(super) fn take_ready(&mut self, state: &MemberState) -> Vec<Until> {
        let ready = self.waits.extract_if(.., |wait| wait.until.is_met(state));
        ready.map(|wait| wait.until).collect()
    }

    pub(crate) fn take_late(&mut self, now: Instant) -> Vec<Until> {
        let late = self.waits.extract_if(.., |wait| wait.deadline <= now);
        late.map(|wait| wait.until).collect()
    }

    /// The time at which the next call times out.
    pub(super) fn deadline(&self) -> Instant {
        self.waits.iter().map(|wait| wait.deadline).min().unwrap_or(Instant::NEVER)
    }

    /// Removes cancelled calls. A call that waits for an entry leaves a placeholder.
    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>) {
        self.waits.retain_mut(|Wait { until, .. }| {
            let is_cancelled = until.call().is_some_and(|call| cancelled.contains(&call));
            match until.entry() {
                Some(entry) if is_cancelled => *until = Until::Cancelled(entry),
                _ => return !is_cancelled,
            }
            true
        });
    }
}
