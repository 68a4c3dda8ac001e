//! Translates Raft's messages between an etcd and the core.
//!
//! Laws:
//!  1. The entries of a translated append are consecutive, and their terms do not fall.
//!  2. Fields that only Holdfast has are not sent.
//!  3. Each request of an etcd for a read index gets a new context. etcd 3.6 repeats a context, and a late
//!     answer to its first round of heartbeats must not confirm later reads (`core/src/raft/read_requests.rs`).
//!
//! Worked example: n1, an etcd, asks for a read index with the id 77. The core sees the context
//! (n1, 77, 1). Its answer leaves with the id 77.

use bytes::Bytes;
use holdfast_core::entry::{Entry, EntryKind};
use holdfast_core::id::{Index, MemberId, Position, Term};
use holdfast_core::message::{PeerHello, RaftKind, RaftMessage};
use holdfast_core::store::Cause;
use holdfast_core::takeover::Release;

use crate::entry::{self, Flags};
use crate::{invalid, raftpb};

/// etcd's numbers for the kinds of messages. Snapshots are not listed, because they do not travel
/// as ordinary messages.
const KINDS: [(RaftKind, i32); 13] = [
    (RaftKind::Propose, raftpb::PROPOSE),
    (RaftKind::Append, raftpb::APPEND),
    (RaftKind::AppendResponse, 4),
    (RaftKind::RequestVote, 5),
    (RaftKind::RequestVoteResponse, 6),
    (RaftKind::Heartbeat, raftpb::HEARTBEAT),
    (RaftKind::HeartbeatResponse, 9),
    (RaftKind::TransferLeader, 13),
    (RaftKind::TimeoutNow, 14),
    (RaftKind::ReadIndex, 15),
    (RaftKind::ReadIndexResponse, 16),
    (RaftKind::RequestPreVote, 17),
    (RaftKind::RequestPreVoteResponse, 18),
];

/// The Hello that tells the core that an etcd is connected. An etcd checks no term of a proposal.
pub fn hello_of_etcd() -> PeerHello {
    PeerHello::default()
}

/// Translates the messages that one member gets from all etcds.
pub struct Inbound {
    flags: Flags,
    reads: u64,
}

impl Inbound {
    pub fn new(flags: Flags) -> Inbound {
        Inbound { flags, reads: 0 }
    }

    /// Translates a message from an etcd that runs `release`.
    pub fn translate(
        &mut self,
        message: raftpb::Message,
        release: Release,
    ) -> Result<RaftMessage, Cause> {
        let kind = KINDS.iter().find(|(_, number)| *number == message.kind);
        let (kind, _) = *kind
            .ok_or_else(|| invalid(format!("a message has the unknown kind {}", message.kind)))?;
        let entries = message.entries.iter().map(|entry| match kind {
            RaftKind::Append | RaftKind::Propose => entry::from_etcd(entry, release, self.flags)
                .map_err(|why| why.under(format!("entry {} cannot be translated", entry.index))),
            RaftKind::ReadIndex if entry.data.len() == 8 => {
                self.reads += 1;
                Ok(context(
                    [&message.from.to_be_bytes(), &entry.data[..], &self.reads.to_be_bytes()]
                        .concat()
                        .into(),
                ))
            }
            RaftKind::ReadIndexResponse => Ok(context(entry.data.clone())),
            _ => Err(invalid(format!("a message of the kind {kind:?} has an unexpected entry"))),
        });
        let entries = entries.collect::<Result<Vec<Entry>, Cause>>()?;
        let log = Position::new(message.index, message.log_term);
        let follows = |before: Position, entry: &Entry| {
            let is_next = before.index.0.checked_add(1) == Some(entry.at.index.0);
            (is_next && before.term <= entry.at.term).then_some(entry.at)
        };
        if kind == RaftKind::Append && entries.iter().try_fold(log, follows).is_none() {
            return Err(invalid(format!("the entries after {log} are not in order")));
        }
        Ok(RaftMessage {
            log: if kind == RaftKind::Heartbeat { Position::default() } else { log },
            entries,
            commit: Index(message.commit),
            reject: message.reject,
            reject_hint: Index(message.reject_hint),
            context: message.context,
            ..RaftMessage::new(
                kind,
                MemberId(message.from),
                MemberId(message.to),
                Term(message.term),
            )
        })
    }
}

/// Translates a message for an etcd.
pub fn to_etcd(message: &RaftMessage) -> Result<raftpb::Message, Cause> {
    let kind = KINDS.iter().find(|(kind, _)| *kind == message.kind);
    let with_data = |data| raftpb::Entry { data, ..raftpb::Entry::default() };
    let entries = message.entries.iter().map(|entry| match message.kind {
        RaftKind::ReadIndex => Ok(with_data(entry.data.clone())),
        RaftKind::ReadIndexResponse if entry.data.len() == 24 => {
            Ok(with_data(entry.data.slice(8..16)))
        }
        _ => entry::to_etcd(entry)
            .map_err(|why| why.under(format!("entry {} cannot be sent to etcd", entry.at))),
    });
    let has_commit = matches!(message.kind, RaftKind::Append | RaftKind::Heartbeat);
    Ok(raftpb::Message {
        kind: kind.ok_or_else(|| invalid("a snapshot is no message"))?.1,
        to: message.to.0,
        from: message.from.0,
        term: message.term.0,
        log_term: message.log.term.0,
        index: message.log.index.0,
        entries: entries.collect::<Result<_, _>>()?,
        commit: if has_commit { message.commit.0 } else { 0 },
        snapshot: None,
        reject: message.reject,
        reject_hint: message.reject_hint.0,
        context: message.context.clone(),
    })
}

fn context(data: Bytes) -> Entry {
    Entry { at: Position::default(), kind: EntryKind::Normal, data }
}
