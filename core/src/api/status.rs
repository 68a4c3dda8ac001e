//! A node's public state after a turn, for Maintenance.Status, health checks and metrics.

use crate::api::rejection::Rejection;
use crate::api::withdrawal::Withdrawal;
use crate::fencing::advice::Finding;
use crate::id::{Index, MemberId, Position, Term};

/// Raft role (thesis 3.3, 9.6, 4.2.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Follower,
    /// Asks the others whether it could win an election.
    PreCandidate,
    Candidate,
    Leader,
    Learner,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub term: Term,
    pub leader: Option<MemberId>,
    pub role: Role,
    pub commit: Index,
    /// Followers may commit up to this index before this leader does. It is 0 at other members.
    pub announced: Index,
    pub applied: Position,
    pub last: Position,
    /// Commands admitted and not yet answered.
    pub pending: usize,
    /// The larger of two sizes: the bytes of entries applied since the last checkpoint began, and
    /// the bytes of records that no checkpoint contains yet.
    pub unsaved_bytes: u64,
    pub saving: bool,
    /// The last entry of the checkpoint that was begun last.
    pub saved: Index,
    pub fence: Option<Finding>,
    /// Whether the member is fenced, and still lets root save its data.
    pub offers_rescue: bool,
    /// The reason for which the member sends its clients to other members, if it does.
    pub withdrawal: Option<Withdrawal>,
    /// Whether a member of the cluster may be an etcd.
    pub is_beside_etcd: bool,
    /// Whether hash checks may blame members: none is an etcd, and no difference from an etcd was seen.
    pub may_accuse: bool,
}

impl Status {
    /// The error for all client calls, if the member is fenced or has withdrawn.
    pub fn refusal(&self) -> Option<Rejection> {
        self.fence.map(|_| Rejection::Fenced).or(self.withdrawal.map(|why| match why {
            Withdrawal::Finding(_) => Rejection::Stopped,
            Withdrawal::Trouble(_) => Rejection::Withdrawn,
        }))
    }

    /// Whether no checkpoint is under way, and none is needed for the entries up to `index`.
    pub fn has_saved(&self, index: Index) -> bool {
        !self.saving && (self.unsaved_bytes == 0 || self.saved >= index)
    }
}
