//! Maintenance calls for one member: to hand over its leadership, and to defragment. Also the
//! edge's counters for metrics.

pub(super) mod compaction;
pub(super) mod downgrade;

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity};
use holdfast_core::api::status::Role;
use holdfast_core::id::MemberId;
use holdfast_core::machine;
use holdfast_core::machine::guard::Act;
use holdfast_core::watch::HubCounts;
use holdfast_net::call::StreamId;

use super::{Edge, RequestPurpose, Until};
use crate::auth::{Caller, Credential};
use crate::driver::DriverInput;

/// Counters of an edge, for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct EdgeCounts {
    /// The watches.
    pub watched: HubCounts,
    /// The read indexes.
    pub indexes: IndexCounts,
}

/// Counters of read indexes. All reads that arrive together share one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCounts {
    /// Number of confirmed ones.
    pub good: u64,
    /// The sum of their durations.
    pub took: Duration,
    /// Number of confirmed ones that took longer than [`SLOW_INDEX`].
    pub slow: u64,
    /// Number of failed ones.
    pub failed: u64,
}

/// The time after which etcd repeats the request for a read index.
const SLOW_INDEX: Duration = Duration::from_millis(500);

impl IndexCounts {
    pub(super) fn came(&mut self, took: Duration) {
        self.good += 1;
        self.took += took;
        self.slow += u64::from(took > SLOW_INDEX);
    }

    fn with(self, other: IndexCounts) -> IndexCounts {
        IndexCounts {
            good: self.good + other.good,
            took: self.took + other.took,
            slow: self.slow + other.slow,
            failed: self.failed + other.failed,
        }
    }
}

impl EdgeCounts {
    /// The sum of the counters of two edges.
    pub fn with(self, other: EdgeCounts) -> EdgeCounts {
        EdgeCounts {
            watched: self.watched.with(other.watched),
            indexes: self.indexes.with(other.indexes),
        }
    }
}

impl Edge {
    /// The name of the caller. Empty if it has none, or while authentication is off.
    pub fn user(&mut self, by: &Credential) -> Bytes {
        self.access.identify(by).map_or_else(|_| Bytes::new(), |identity| identity.user)
    }

    /// The counters, for metrics.
    pub fn counts(&self) -> EdgeCounts {
        EdgeCounts { watched: self.hub.counts(), indexes: self.indexes }
    }

    /// Answers a defragmentation. There is nothing to do: the member frees space by itself, and
    /// without a pause.
    pub(super) fn answer_defragment(&mut self, call: StreamId, by: &Credential) {
        if !self.may(call, by, Act::Admin) {
            return;
        }
        self.reads.answers.push((call, Ok(bare(AnswerBody::Defragment))));
    }

    /// Asks the node to hand over the leadership. The call is answered once the other member leads.
    /// It is refused if that takes longer than a request may. (In etcd a caller without a deadline
    /// waits for ever.)
    pub(super) fn move_leader(
        &mut self,
        caller: Caller,
        to: MemberId,
        inbox: &mut Vec<DriverInput>,
    ) {
        let Caller { call, by } = caller;
        if !self.may(call, &by, Act::Admin) {
            return;
        }
        let members = machine::members(&self.source.snapshot);
        let heir = members.iter().any(|member| member.id == to && !member.is_learner);
        let refusal = match (self.status.role, heir) {
            (Role::Leader, true) => None,
            (Role::Leader, false) => Some(Rejection::BadLeaderTransferee),
            _ => Some(Rejection::NotLeader),
        };
        let full = self.calls.len() >= self.config.limits.pending_commands_max;
        let refusal = refusal.or_else(|| full.then_some(Rejection::TooManyRequests));
        if let Some(rejection) = refusal {
            return self.reads.answers.push((call, Err(rejection)));
        }
        let deadline = self.now + self.config.limits.request_timeout;
        let waiting = RequestPurpose::Reads(Vec::new());
        self.send(Identity::SYSTEM, Ask::MoveLeader { to }, waiting, inbox);
        self.wait(deadline, Until::Leads { to, call });
    }
}

fn bare(body: AnswerBody) -> Answer {
    Answer { header: Header::default(), body }
}
