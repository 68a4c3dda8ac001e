//! Requests to the core, as checked types.
//!
//! `net/wire` makes them from protobuf. It refuses everything that etcd refuses before consensus
//! (empty keys, unknown sort options, too many operations, overlapping puts, …). A refusal that
//! depends on the state (a lease that does not exist, a compacted revision) is decided when the
//! request is applied, as a [`Rejection`](crate::api::rejection::Rejection).
//!
//! Leaves out how a request has arrived, and who waits for its answer.

use bytes::Bytes;

use crate::api::alarm::AlarmOp;
use crate::api::audit::Audit;
use crate::api::auth::AuthOp;
pub use crate::api::key_range::{KeyRange, RangeEnd};
use crate::api::membership::{MemberChange, Started, Version};
use crate::id::{Index, LeaseId, MemberId, RequestId, Revision};
use crate::time::Instant;

/// Log entries store these numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    #[default]
    Key = 0,
    /// The number of puts since the key was created.
    Version = 1,
    Create = 2,
    Mod = 3,
    Value = 4,
}

/// Log entries store these numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// Key order. With another sort target, the limit is applied first, and the remaining results
    /// are sorted ascending by that target (etcd's rule).
    #[default]
    None = 0,
    Ascend = 1,
    Descend = 2,
}

/// A read. A revision filter of 0 is off, but a negative one applies, as in etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    pub keys: KeyRange,
    /// The maximum number of results; 0 or negative is no limit.
    pub limit: i64,
    /// The state to read; 0 or negative is the newest (inside a transaction a negative one is
    /// refused as compacted).
    pub revision: i64,
    pub order: SortOrder,
    pub target: SortTarget,
    /// Answer from this member's state, without a read index.
    pub serializable: bool,
    pub keys_only: bool,
    pub count_only: bool,
    /// Keep keys modified at this revision or later.
    pub mod_min: i64,
    /// Keep keys modified at this revision or earlier.
    pub mod_max: i64,
    /// Keep keys created at this revision or later.
    pub create_min: i64,
    /// Keep keys created at this revision or earlier.
    pub create_max: i64,
}

impl Range {
    /// A plain linearizable read of `keys` at the newest revision.
    pub fn of(keys: KeyRange) -> Range {
        Range { keys, ..Range::default() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// Not empty.
    pub key: Bytes,
    /// Empty when `ignore_value`.
    pub value: Bytes,
    /// The lease to attach the key to. [`LeaseId::NONE`] detaches the key, unless `ignore_lease` is
    /// set, which requires that value.
    pub lease: LeaseId,
    pub prev_kv: bool,
    /// Keep the present value; the key must exist.
    pub ignore_value: bool,
    /// Keep the present lease; the key must exist.
    pub ignore_lease: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteRange {
    pub keys: KeyRange,
    pub prev_kv: bool,
}

/// How the stored value must relate to the given operand. Log entries store these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareResult {
    Equal = 0,
    /// stored > given
    Greater = 1,
    /// stored < given
    Less = 2,
    NotEqual = 3,
    /// An enum number etcd does not know: always true.
    Unknown = 4,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// Puts since creation.
    Version(i64),
    /// Create revision; 0 for a missing key.
    Create(i64),
    /// Modification revision; 0 for a missing key.
    Mod(i64),
    /// The value. If the key is missing, every compare of its value is false.
    Value(Bytes),
    /// The lease id; 0 for a missing key.
    Lease(i64),
    /// An enum number etcd does not know: compares as equal.
    Unknown,
}

/// One condition of a transaction. For a range it must hold for every key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub keys: KeyRange,
    pub result: CompareResult,
    /// The stored property, and the operand that it is compared with.
    pub target: CompareTarget,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOp {
    /// A read; sees the earlier writes of its transaction.
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    /// A nested transaction, at the same revision.
    Txn(Box<Txn>),
}

/// A transaction. If all compares hold, `success` runs, otherwise `failure`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions. Without any, `success` runs.
    pub compares: Vec<Compare>,
    pub success: Vec<TxnOp>,
    pub failure: Vec<TxnOp>,
}

impl Txn {
    /// Whether both branches contain only ranges. Such a transaction is answered from a snapshot
    /// and never logged.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| matches!(op, TxnOp::Range(_)))
    }

    pub(crate) fn has_put(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            TxnOp::Put(_) => true,
            TxnOp::Txn(inner) => inner.has_put(),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
        })
    }

    /// Whether all operations (if any) are serializable ranges. The member then answers from its
    /// own state.
    pub fn is_serializable(&self) -> bool {
        let mut ops = self.success.iter().chain(&self.failure);
        ops.all(|op| matches!(op, TxnOp::Range(range) if range.serializable))
    }
}

/// A request that goes through the log: it changes replicated state, or is answered in log order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put(Put),
    DeleteRange(DeleteRange),
    /// KV.Txn with at least one write or nested transaction in either branch
    Txn(Txn),
    Compact {
        /// The oldest revision that stays readable.
        revision: Revision,
    },
    /// Lease.LeaseGrant. The edge has chosen the id, and raised the TTL to the minimum.
    LeaseGrant {
        /// Not 0.
        id: LeaseId,
        /// Seconds.
        ttl: i64,
    },
    LeaseRevoke {
        id: LeaseId,
    },
    /// A lease has expired by the leader's clock.
    LeaseExpire {
        id: LeaseId,
        /// The entry that granted it. A newer lease with the same id stays.
        granted: Index,
    },
    /// The leader logs the remaining time of leases, so that the next leader knows it.
    LeaseCheckpoint(Vec<LeaseNote>),
    /// Maintenance.Alarm with action GET: replicated in etcd too, so it needs a quorum.
    AlarmList,
    /// Maintenance.Alarm with any other action, or with a kind
    Alarm(AlarmOp),
    /// Digests of the proposing member's state after earlier entries. Changes nothing.
    Audit(Audit),
    /// A member publishes its name and client URLs after its start.
    Publish {
        member: MemberId,
        name: String,
        /// `--advertise-client-urls`
        client_urls: Vec<String>,
    },
    Auth(AuthOp),
    /// A change of the set of members: alone in its entry.
    Member(MemberChange),
    /// A started member announces its birth (random id of its data directory) and its version.
    Started {
        member: MemberId,
        started: Started,
    },
    ClusterVersion(Version),
    Takeover(TakeoverOp),
    Raise(Raise),
}

#[cfg(test)]
impl Op {
    pub(crate) fn put(key: &'static str, value: &'static str) -> Op {
        Op::Put(Put { key: key.into(), value: value.into(), ..Put::default() })
    }
}

/// Lets the history after a restore or a forced start begin above the revisions of earlier ones
/// ([`crate::machine::raise`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Raise {
    /// The command has no effect at any other revision. So several leaders may propose it.
    pub only_at: Option<Revision>,
    /// The highest revision of the archive, or 0.
    pub archived: Revision,
    /// This many of the newest revisions may have had another meaning in the earlier history.
    pub doubtful: u64,
    /// The proposer's wall clock.
    pub unix_ms: u64,
}

/// An operation that has an effect only in a mixed cluster (founded by etcd, and still on etcd's log).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakeoverOp {
    /// Stands for a request of etcd that changes nothing.
    Nothing,
    /// etcd begins a downgrade. Without a target, it ends one.
    Downgrade { target: Option<Version> },
    /// Switches permanently from etcd's log to Holdfast's own, if the cluster has exactly these
    /// members. The ids are in ascending order.
    Switch { members: Vec<MemberId> },
    /// Stands for a request of etcd that Holdfast cannot translate.
    Unreadable,
    /// Stands for adding a user or a role whose name is not UTF-8. etcd 3.6 lets root do that, but
    /// Holdfast cannot.
    UnreadableName,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseNote {
    pub id: LeaseId,
    /// The entry that granted it. The note does not apply to a newer lease with the same id.
    pub granted: Index,
    /// Seconds, rounded up. 0 deletes an earlier note: the lease has its whole TTL again.
    pub left: i64,
}

impl Op {
    /// Whether this stands for a request of etcd that Holdfast cannot carry out.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Op::Takeover(TakeoverOp::Unreadable | TakeoverOp::UnreadableName))
    }

    /// Whether the request adds data, so that a full disk or quota refuses it. Deletes, compactions
    /// and revocations free space and always pass.
    pub fn needs_space(&self) -> bool {
        match self {
            Op::Put(_) | Op::LeaseGrant { .. } => true,
            Op::Txn(txn) => txn.has_put(),
            Op::DeleteRange(_)
            | Op::Compact { .. }
            | Op::LeaseRevoke { .. }
            | Op::LeaseExpire { .. }
            | Op::LeaseCheckpoint(_)
            | Op::AlarmList
            | Op::Alarm(_)
            | Op::Audit(_)
            | Op::Takeover(_)
            | Op::Publish { .. }
            | Op::Auth(_)
            | Op::Member(_)
            | Op::Started { .. }
            | Op::Raise(_)
            | Op::ClusterVersion(_) => false,
        }
    }
}

/// What an edge asks of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Replicate and apply.
    Propose(Op),
    /// Answer when this member's snapshot is recent enough for a linearizable read.
    ReadIndex,
    LeaseKeepAlive {
        id: LeaseId,
    },
    /// How long a lease has left; a follower forwards it to the leader.
    LeaseTimeToLive {
        id: LeaseId,
    },
    /// All leases in the order of the time that they have left. Only a leader can answer.
    LeasesByTimeLeft,
    /// Hand leadership to this voter.
    MoveLeader {
        to: MemberId,
    },
    /// Hand leadership to another voter, because the process is about to end. Also make a checkpoint,
    /// unless the state is saved already ([`Status::has_saved`](crate::api::status::Status::has_saved)).
    TransferLeadership,
}

/// The user who asks. The edge determines it, and the log entry contains it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The user's name; empty without authentication.
    pub user: Bytes,
    /// The revision of the auth state under which the request was admitted; 0 while auth is off.
    pub auth_revision: u64,
}

impl Identity {
    /// The identity of the cluster itself. It revokes expired leases, publishes members' attributes
    /// and checks health. No client has this identity, since no client has this auth revision
    /// ([`Identity::is_system`]).
    pub const SYSTEM: Identity = Identity { user: Bytes::new(), auth_revision: u64::MAX };

    pub fn is_system(&self) -> bool {
        self.auth_revision == u64::MAX && self.user.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Identifies the request until it is answered.
    pub id: RequestId,
    pub identity: Identity,
    pub ask: Ask,
    /// When the node gives up and answers "request timed out". A later request of the same edge
    /// must not have an earlier deadline, because the node looks only at the oldest request of each
    /// edge.
    pub deadline: Instant,
}
