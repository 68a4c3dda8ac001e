//! The core's answers to requests.
//!
//! An answer does not contain values, but their positions ([`RevSub`]) in the published snapshot.
//! The edge reads and encodes the values there. So the state machine does not wait for a value to
//! be read for an answer, and copies none.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::api::auth::AuthReply;
use crate::api::request::Range;
use crate::id::{Index, LeaseId, MemberId, RevSub, Revision, Term};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub revision: Revision,
    pub term: Term,
    pub body: Body,
}

/// An answer's content, for each [`Ask`](crate::api::request::Ask) and [`Op`](crate::api::request::Op).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Put(PutDone),
    DeleteRange(DeleteDone),
    Txn(TxnDone),
    /// The compaction is decided. The header has the current revision.
    Compact,
    /// The lease and the TTL granted, in seconds.
    LeaseGrant {
        id: LeaseId,
        /// Seconds.
        ttl: i64,
    },
    /// The lease and the keys attached to it are gone.
    LeaseRevoke,
    Alarms(Vec<Alarm>),
    Auth(AuthReply),
    /// The operation was carried out, and the answer has no content.
    Done,
    MemberAdd {
        member: Member,
        /// All members, by id.
        members: Vec<Member>,
    },
    /// All members after a change, by id.
    Members(Vec<Member>),
    /// The snapshot published with this answer is recent enough for a linearizable read.
    ReadIndex,
    /// The lease was renewed to its full TTL; the TTL is 0 if there is no such lease.
    LeaseKeepAlive {
        /// Seconds.
        ttl: i64,
    },
    /// Remaining and granted seconds; -1 and 0 if there is no such lease. The edge reads the
    /// attached keys from a snapshot that includes the entry `applied`.
    LeaseTimeToLive {
        /// Seconds left, rounded down.
        ttl: i64,
        /// Seconds granted.
        granted: i64,
        /// The last entry that the leader had applied. It may be ahead of this member.
        applied: Index,
    },
    /// All leases, the next one to expire first. `None` if this member does not keep their
    /// deadlines.
    LeasesByTimeLeft(Option<Arc<[LeaseId]>>),
    /// The transfer of the leadership has begun, or there is no other voter.
    TransferLeadership,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutDone {
    /// The position of the previous pair, if asked for and if there was one.
    pub prev: Option<RevSub>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteDone {
    pub deleted: u64,
    /// The positions of the previous pairs, in key order, if asked for.
    pub prev: Vec<RevSub>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnDone {
    pub succeeded: bool,
    /// One result for each operation of the branch that ran, in order.
    pub ops: Vec<OpDone>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpDone {
    /// A read. The edge carries it out later, on the state just before the change `below`.
    Range {
        /// The revision for the inner header.
        revision: Revision,
        below: RevSub,
        range: Range,
    },
    /// The put and the revision for its inner header.
    Put(Revision, PutDone),
    /// The removal and the revision for its inner header.
    DeleteRange(Revision, DeleteDone),
    /// A nested transaction; its header is empty.
    Txn(TxnDone),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// The quota is exhausted.
    NoSpace = 1,
    /// Members disagree about the data.
    Corrupt = 2,
}

impl AlarmKind {
    pub fn name(self) -> &'static str {
        match self {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub member: MemberId,
    pub kind: AlarmKind,
}

impl fmt::Display for Alarm {
    /// The protobuf text form that etcd prints. A member id of 0 is left out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.member.0 != 0 {
            write!(f, "memberID:{} ", self.member.0)?;
        }
        write!(f, "alarm:{}", self.kind.name())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// Empty until the member has started and published its name.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// One change, as watchers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: RevSub,
    /// The position of the key's previous version, unless there was none or it was deleted.
    pub prev: Option<RevSub>,
    pub delete: bool,
    pub key: Bytes,
    /// The encoded `mvccpb.KeyValue` of the event: for a delete only key and mod_revision.
    pub kv: Bytes,
}

impl Event {
    /// The event's memory in bytes, including an allowance for the lists that refer to it.
    pub fn size(&self) -> usize {
        self.kv.len() + self.key.len() + 128
    }
}
