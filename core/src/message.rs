//! The messages between members.
//!
//! `net/peer` encodes them. Bytes from the network never reach the protobuf types of the crate
//! `raft` (RUSTSEC-2024-0437).

use bytes::Bytes;

use crate::api::rejection::Rejection;
use crate::entry::Entry;
use crate::fencing::lineage::{Proof, Summary};
use crate::id::{Incarnation, Index, LeaseId, MemberId, Position, Revision, Term};
use crate::mvcc::hash::KvHash;

mod distance;
mod health;
pub mod repair;
mod space;

pub use distance::DistanceNote;
pub use health::{HealthNote, HealthReport};
use repair::Repair;
pub use space::SpaceNote;

/// Raft's message kinds that travel between members, numbered for the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum RaftKind {
    Propose = 1,
    /// AppendEntries (thesis 3.5).
    Append = 2,
    AppendResponse = 3,
    /// RequestVote (thesis 3.4).
    RequestVote = 4,
    RequestVoteResponse = 5,
    /// Installs a snapshot. Never sent: the receiver creates it once it has all the files.
    Snapshot = 6,
    Heartbeat = 7,
    HeartbeatResponse = 8,
    /// Start an election at once (leadership transfer, thesis 3.10).
    TimeoutNow = 9,
    /// A follower asks for a read index (thesis 6.4).
    ReadIndex = 10,
    ReadIndexResponse = 11,
    /// PreVote (thesis 9.6).
    RequestPreVote = 12,
    RequestPreVoteResponse = 13,
    TransferLeader = 14,
    /// A leader announces the end of its durable log (`raft/announcements.rs`).
    Durable = 15,
}

impl RaftKind {
    pub fn from_wire(number: u8) -> Option<RaftKind> {
        use RaftKind::*;
        [
            Propose,
            Append,
            AppendResponse,
            RequestVote,
            RequestVoteResponse,
            Snapshot,
            Heartbeat,
            HeartbeatResponse,
            TimeoutNow,
            ReadIndex,
            ReadIndexResponse,
            RequestPreVote,
            RequestPreVoteResponse,
            TransferLeader,
            Durable,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == number)
    }

    /// Whether a follower sends this kind for its clients. Raft gives such messages no term.
    pub fn is_forwarded(self) -> bool {
        matches!(self, RaftKind::Propose | RaftKind::ReadIndex)
    }
}

/// A Raft message. Fields that a kind does not use are zero.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMessage {
    pub kind: RaftKind,
    pub from: MemberId,
    pub to: MemberId,
    /// The sender's term; 0 in `Propose` and `ReadIndex`, which have none.
    pub term: Term,
    /// The entry before `entries`, or the sender's last entry.
    pub log: Position,
    /// Consecutive entries after `log`.
    pub entries: Vec<Entry>,
    pub commit: Index,
    /// The term of the entry at `commit`, in votes and in heartbeats. The receiver of a heartbeat
    /// commits only an entry with this term.
    pub commit_term: Term,
    pub reject: bool,
    /// The last index at which the refusing log may match the leader's.
    pub reject_hint: Index,
    /// The follower asks for a snapshot at this index.
    pub request_snapshot: Index,
    pub snapshot: Option<SnapshotMeta>,
    /// Read-index contexts and transfer reasons.
    pub context: Bytes,
    pub priority: i64,
    /// Identifies the sender's log by its content. `None` from an etcd.
    pub proof: Option<Proof>,
    /// Boxed, because most messages have none, and inputs and effects are as large as a message.
    pub extension: Option<Box<Extension>>,
}

/// Extra data that Holdfast adds to certain kinds of Raft messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// In a heartbeat: the receiver has acknowledged this committed entry, and then lost it. With
    /// `reject`, the entry was only announced to the receiver.
    LostEntry(Position),
    /// Only the leader of this term may accept a proposal, or take a request for a read index as a
    /// confirmation. An etcd sends no term.
    SenderTerm(Term),
}

impl RaftMessage {
    pub(crate) fn is_acknowledgement(&self) -> bool {
        self.kind == RaftKind::AppendResponse && !self.reject
    }

    pub fn new(kind: RaftKind, from: MemberId, to: MemberId, term: Term) -> RaftMessage {
        RaftMessage {
            kind,
            from,
            to,
            term,
            log: Position::default(),
            entries: Vec::new(),
            commit: Index(0),
            commit_term: Term(0),
            reject: false,
            reject_hint: Index(0),
            request_snapshot: Index(0),
            snapshot: None,
            context: Bytes::new(),
            priority: 0,
            proof: None,
            extension: None,
        }
    }

    pub fn extend(&mut self, extension: Extension) {
        self.extension = Some(Box::new(extension));
    }

    pub fn lost_entry(&self) -> Option<Position> {
        if let Extension::LostEntry(at) = self.extension.as_deref()? { Some(*at) } else { None }
    }

    pub fn sender_term(&self) -> Option<Term> {
        if let Extension::SenderTerm(it) = self.extension.as_deref()? { Some(*it) } else { None }
    }

    /// Appends the entries of `next` to this message, and returns `None`. Both must be appends from
    /// one leader to one member, `next` must continue where this message ends, and their entries
    /// together must fit into `bytes_max`. Otherwise returns `next`.
    pub fn join(&mut self, next: RaftMessage, bytes_max: usize) -> Option<RaftMessage> {
        let goes_on = (self.kind, self.to, self.term) == (next.kind, next.to, next.term)
            && self.kind == RaftKind::Append
            && self.entries.last().map_or(self.log, |entry| entry.at) == next.log;
        let entries = self.entries.iter().chain(&next.entries);
        if !goes_on || entries.map(|entry| entry.data.len()).sum::<usize>() > bytes_max {
            return Some(next);
        }
        self.entries.extend(next.entries);
        (self.commit, self.commit_term) = (next.commit, next.commit_term);
        None
    }
}

/// What a snapshot contains: the state after the entry `at`, and the members at that point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry included.
    pub at: Position,
    pub voters: Vec<MemberId>,
    pub learners: Vec<MemberId>,
}

/// What a member sends when a connection to a peer opens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerHello {
    pub incarnation: Incarnation,
    /// The end of its durable log.
    pub last: Position,
    /// The random id of its data directory ([`Started`](crate::api::membership::Started)); 0 if it
    /// has none.
    pub birth: u64,
    /// Whether the member, as a leader, takes a proposal only in the term that the proposal names.
    /// An etcd does not.
    pub checks_terms: bool,
    /// Whether the member can apply the command that raises the revision.
    pub knows_raise: bool,
}

/// How the messages between this member and a peer travel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// The peer sends over a connection that it has dialled, and this member can send, too. Also
    /// used if neither can send.
    #[default]
    Usual,
    /// Both send over the connection that this member has dialled.
    Shared,
    /// This member can send to the peer, but the peer cannot send to it.
    OnlyOut,
    /// The peer can send to this member, but this member cannot send to it.
    OnlyIn,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Raft(RaftMessage),
    /// A follower asks the leader about a lease for one of its clients.
    LeaseAsk(LeaseAsk),
    LeaseAnswer(LeaseAnswer),
    /// A piece of a snapshot transfer; storage made it, storage reads it.
    Transfer(Transfer),
    ChangeRefused(ChangeRefused),
    HashAsk(HashAsk),
    HashAnswer(HashAnswer),
    /// A member fetches from its peers what its disk has lost.
    Repair(Repair),
    /// A member reports its full disk, or the leader answers whether the majority needs that member.
    Space(SpaceNote),
    /// A member describes its log, so that the receiver can compare it with its own.
    Summary(Summary),
    /// A member tells its peers that it cannot follow the log.
    Health(HealthNote),
    /// Members measure their round trips.
    Distance(DistanceNote),
}

/// Asks for a hash. The asker is a leader that compares its members, or a member that starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashAsk {
    /// The sequence number of the question within the asking process.
    pub number: u64,
    /// The last revision whose records are hashed.
    pub revision: Revision,
    /// The compacted revision at the time of the asker's own hash. The receiver may answer with a
    /// remembered hash only if that has the same compacted revision.
    pub compacted: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashAnswer {
    pub number: u64,
    /// The newest revision of the answering member.
    pub revision: Revision,
    pub outcome: HashOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashOutcome {
    Hash(KvHash),
    Compacted,
    /// The revision is not applied yet: ask again.
    Future,
    Unreadable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRefused {
    /// The sequence number of the refused request within the asking process.
    pub sequence: u64,
    pub incarnation: Incarnation,
    /// Why: one of [`ChangeRefused::REASONS`], or [`Rejection::Unhealthy`].
    pub why: Rejection,
}

impl ChangeRefused {
    /// The reasons that every peer protocol has. On the wire they are numbered from 1 in this order.
    pub const REASONS: [Rejection; 3] =
        [Rejection::MemberNotFound, Rejection::LearnerNotReady, Rejection::NotEnoughStarted];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseAsk {
    /// The sequence number of the question within the asking process.
    pub number: u64,
    pub id: LeaseId,
    pub renew: bool,
    /// The sender's term, which confirms a leader of that term (`raft/confirmations.rs`), or 0.
    pub term: Term,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseAnswer {
    pub number: u64,
    pub outcome: LeaseOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseOutcome {
    /// The lease exists. After a renewal both times are the granted one.
    Alive {
        /// Seconds left.
        ttl: i64,
        /// Seconds granted.
        granted: i64,
        /// The last entry that the leader had applied. A member that reads the lease's keys must
        /// have applied it, too.
        applied: Index,
    },
    Missing,
    /// The asked member does not lead, or cannot confirm that it still leads: ask again.
    NotLeader,
}

/// A piece of a snapshot transfer between two storage engines. The receiver confirms each piece.
/// A piece is sent again only if the answer to a probe shows that it is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// The sender has a checkpoint for the receiver.
    Offer {
        /// The sequence number of the transfer within the sending process.
        number: u64,
        meta: SnapshotMeta,
        /// The sender's term, for the Raft message that installs the snapshot.
        term: Term,
        /// The files: name and length, in the order they will be sent.
        files: Vec<(String, u64)>,
    },
    Chunk {
        number: u64,
        /// Index into the offer's files.
        file: u32,
        offset: u64,
        /// At most the configured chunk size.
        data: Bytes,
    },
    /// The receiver has everything before this file and offset on its disk.
    Have {
        number: u64,
        /// The index of the file that the receiver needs next.
        file: u32,
        /// The offset in that file. Once the snapshot is verified, `file` equals the number of files.
        offset: u64,
    },
    /// The sender has heard nothing for a while, and asks for a `Have`.
    Probe { number: u64 },
    /// The receiver does not need the snapshot, or the sender gives up.
    Stop { number: u64 },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::EntryKind;

    fn append(after: u64, bytes: &[usize], commit: u64) -> RaftMessage {
        let at = |index| Position { index: Index(index), term: Term(2) };
        let entry = |(index, len): (u64, &usize)| Entry {
            at: at(index),
            kind: EntryKind::Normal,
            data: vec![0; *len].into(),
        };
        RaftMessage {
            log: at(after),
            entries: (after + 1..).zip(bytes).map(entry).collect(),
            commit: Index(commit),
            ..RaftMessage::new(RaftKind::Append, MemberId(1), MemberId(2), Term(2))
        }
    }

    #[test]
    fn messages_stay_small() {
        assert!(size_of::<Message>() <= 264, "each input and each effect would grow");
    }

    #[test]
    fn consecutive_appends_to_one_member_are_joined_up_to_a_size_limit() {
        let mut first = append(4, &[10, 10], 3);
        assert_eq!(first.join(append(6, &[10], 4), 30), None);
        assert_eq!(first.join(append(7, &[], 7), 30), None);
        assert_eq!(first, append(4, &[10, 10, 10], 7));
        let elsewhere = RaftMessage { to: MemberId(3), ..append(7, &[], 8) };
        let later = RaftMessage { term: Term(3), ..append(7, &[], 8) };
        let answer = RaftMessage { kind: RaftKind::AppendResponse, ..append(7, &[], 8) };
        for other in
            [append(7, &[1], 8), append(8, &[], 8), append(6, &[], 8), elsewhere, later, answer]
        {
            assert_eq!(first.join(other.clone(), 30), Some(other));
        }
        assert_eq!(first, append(4, &[10, 10, 10], 7));
    }
}
