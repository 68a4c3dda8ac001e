//! Client calls and their complete answers, as types.
//!
//! `net/wire` turns protobuf into a [`Query`], and an [`Answer`] into protobuf. The server's edge
//! answers the query with the node's help. In three quarters of the simulator's seeds clients use
//! these types directly. In the others they send protobuf through the server's own connection code.

use bytes::Bytes;

use crate::api::alarm::AlarmOp;
use crate::api::auth::{AuthQuery, AuthReply};
use crate::api::membership::{MemberChange, Version};
use crate::api::pairs::Pairs;
use crate::api::rejection::Rejection;
use crate::api::request::{DeleteRange, Put, Range, Txn};
use crate::api::response::{Alarm, Member};
use crate::api::status::Status;
use crate::id::{LeaseId, MemberId, Revision, Term};
use crate::support::varint::put_varint;

/// One unary call, or one message of a keep-alive stream. Watch streams have their own types in
/// [`crate::watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    Range(Range),
    /// A piece of KV.RangeStream after the first, read from the member's own state. The answer's
    /// count is valid only if the piece contains all remaining keys.
    RangePiece(Range),
    /// KV.Txn; it goes through the log unless all its operations read
    Txn(Txn),
    /// A call that always goes through the log
    Write(Write),
    /// One message of a Lease.LeaseKeepAlive stream
    LeaseKeepAlive {
        id: LeaseId,
    },
    LeaseTimeToLive {
        id: LeaseId,
        /// List the attached keys.
        keys: bool,
    },
    LeaseLeases,
    MemberList {
        linearizable: bool,
    },
    Downgrade(Downgrade),
    Status,
    Defragment,
    Hash,
    HashKv {
        /// Hash the records up to this revision; 0 is the newest.
        revision: i64,
    },
    MoveLeader {
        to: MemberId,
    },
    Auth(AuthQuery),
}

/// A call that always goes through the log. Transactions are not included, because a read-only one
/// bypasses the log. The writes of the Auth service are in [`AuthQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Put(Put),
    DeleteRange(DeleteRange),
    /// KV.Compact; `physical` waits until this member has removed the old revisions.
    Compact {
        /// The revision as the client gave it, not yet checked against the state.
        revision: i64,
        physical: bool,
    },
    /// Lease.LeaseGrant. With id 0, the server chooses the id.
    LeaseGrant {
        /// The wanted id, or 0.
        id: LeaseId,
        /// Seconds, not yet raised to the minimum.
        ttl: i64,
    },
    LeaseRevoke {
        id: LeaseId,
    },
    /// Cluster.MemberAdd; the id is chosen at the edge
    MemberAdd {
        /// At least one URL; all are validated.
        peer_urls: Vec<String>,
        is_learner: bool,
    },
    /// Cluster.MemberPromote, MemberUpdate and MemberRemove
    MemberChange(MemberChange),
    /// Maintenance.Alarm with action GET and no kind
    AlarmList,
    /// Maintenance.Alarm with any other action, or with a kind
    Alarm(AlarmOp),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Downgrade {
    /// Check whether a downgrade to this version, as the client gave it, is possible.
    Validate(String),
    Enable(String),
    Cancel,
}

/// What the header of an answer contains beside the ids of the cluster and the member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The store revision; 0 where etcd leaves it out.
    pub revision: Revision,
    /// The raft term; 0 in the inner headers of a transaction.
    pub term: Term,
}

pub type Answered = Result<Answer, Rejection>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub header: Header,
    pub body: AnswerBody,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AnswerBody {
    Range(RangeAnswer),
    /// KV.Put: the previous encoded pair, if asked for and there was one
    Put(Option<Bytes>),
    DeleteRange(DeleteAnswer),
    Txn(TxnAnswer),
    Compact,
    LeaseGrant {
        id: LeaseId,
        /// The granted seconds.
        ttl: i64,
    },
    LeaseRevoke,
    /// Lease.LeaseKeepAlive; 0 when there is no such lease
    LeaseKeepAlive {
        id: LeaseId,
        /// Seconds.
        ttl: i64,
    },
    /// Lease.LeaseTimeToLive; `ttl` is -1 and `granted` is 0 if there is no such lease
    LeaseTimeToLive {
        id: LeaseId,
        /// Seconds left.
        ttl: i64,
        /// Seconds granted.
        granted: i64,
        /// The attached keys, if asked for.
        keys: Pairs<5>,
    },
    /// Lease.LeaseLeases: an encoded [`lease_status`] for each lease
    LeaseLeases(Pairs),
    MemberList(Vec<Member>),
    MemberAdd {
        member: Member,
        members: Vec<Member>,
    },
    /// Cluster.MemberPromote, MemberUpdate and MemberRemove: all members by id
    Members(Vec<Member>),
    /// Maintenance.Downgrade: the cluster's version
    Downgrade(Version),
    Status(StatusAnswer),
    Alarms(Vec<Alarm>),
    Defragment,
    Hash(u32),
    HashKv(KvHash),
    MoveLeader,
    Auth(AuthReply),
}

/// Maintenance.Status, without the versions, which `net` adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusAnswer {
    pub status: Status,
    /// Logical bytes of live data and of the old revisions that can be read.
    pub db_size: i64,
    /// Always equal to `db_size`.
    pub db_size_in_use: i64,
    /// The quota in bytes; negative if there is none. A quota of 0 is reported as 2 GiB.
    pub quota: i64,
    /// Texts such as "etcdserver: no leader".
    pub errors: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// CRC-32C.
    pub hash: u32,
    /// The compacted revision at the time of hashing; -1 before the first compaction.
    pub compacted: Revision,
    /// The last revision whose records are hashed.
    pub revision: Revision,
}

/// A read's result. Pairs are encoded `mvccpb.KeyValue`s, ready to be put into the reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeAnswer {
    /// The pairs, in the order asked for.
    pub kvs: Pairs,
    pub more: bool,
    /// Number of keys in the range at that revision, regardless of limit and filters.
    pub count: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteAnswer {
    pub deleted: i64,
    /// The previous encoded pairs, in key order, if asked for.
    pub prev_kvs: Pairs<3>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnAnswer {
    pub succeeded: bool,
    /// One answer for each operation of the branch that ran.
    pub ops: Vec<OpAnswer>,
}

/// The result of one operation of a transaction; the revision is for its inner header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpAnswer {
    Range(Revision, RangeAnswer),
    Put(Revision, Option<Bytes>),
    DeleteRange(Revision, DeleteAnswer),
    /// A nested transaction; its header is empty.
    Txn(TxnAnswer),
    /// A put in a long answer. Its previous pair must still be read from a snapshot.
    UnreadPut(Revision, Pairs),
}

impl AnswerBody {
    /// Whether the answer is long, so that some of its pairs must still be read.
    pub fn has_unread(&self) -> bool {
        match self {
            AnswerBody::Range(range) => range.kvs.unread().is_some(),
            AnswerBody::DeleteRange(delete) => delete.prev_kvs.unread().is_some(),
            AnswerBody::Txn(txn) => txn.has_unread(),
            _ => false,
        }
    }
}

impl TxnAnswer {
    fn has_unread(&self) -> bool {
        self.ops.iter().any(|op| match op {
            OpAnswer::Range(_, range) => range.kvs.unread().is_some(),
            OpAnswer::Put(..) => false,
            OpAnswer::DeleteRange(_, delete) => delete.prev_kvs.unread().is_some(),
            OpAnswer::Txn(inner) => inner.has_unread(),
            OpAnswer::UnreadPut(..) => true,
        })
    }
}

/// An encoded etcdserverpb.LeaseStatus.
pub fn lease_status(id: LeaseId) -> Bytes {
    let mut status = Vec::with_capacity(11);
    if id != LeaseId::NONE {
        status.push(1 << 3);
        put_varint(&mut status, id.0 as u64);
    }
    status.into()
}
