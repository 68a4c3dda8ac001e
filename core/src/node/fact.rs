//! Events inside a node, for logs, metrics, golden scripts and checkers.

use std::fmt;
use std::time::Duration;

use super::Replacement;
use crate::api::membership::MemberChange;
use crate::api::response::AlarmKind;
use crate::api::status::Role;
use crate::api::withdrawal::Trouble;
use crate::fencing::advice::Finding;
use crate::fencing::findings::Found;
use crate::id::{Index, LeaseId, MemberId, Position, Revision, Term};
use crate::message::{HashAnswer, HashAsk};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    BecameRole {
        role: Role,
        term: Term,
    },
    LeaderChanged {
        /// The new leader; `None` if it was lost.
        leader: Option<MemberId>,
        term: Term,
    },
    Committed {
        index: Index,
    },
    Applied {
        at: Position,
        /// CRC-32 of its data, for the checker of committed entries.
        digest: u32,
        /// Store revision after it.
        revision: Revision,
    },
    /// The leader found a lease expired and proposes its revocation.
    LeaseExpired {
        id: LeaseId,
    },
    LeaseRenewed {
        id: LeaseId,
        /// Seconds.
        ttl: i64,
    },
    AlarmRaised {
        member: MemberId,
        kind: AlarmKind,
        at: Index,
    },
    AlarmCleared {
        member: MemberId,
        kind: AlarmKind,
        at: Index,
    },
    /// This member's state differs from another's, though both have applied the same entries.
    Parted {
        from: MemberId,
        /// The first entry after which the states differ.
        at: Index,
    },
    HashAsked {
        by: MemberId,
        ask: HashAsk,
    },
    HashTold {
        by: MemberId,
        answer: HashAnswer,
    },
    /// A compaction was decided, and is published in this turn.
    Compacted {
        revision: Revision,
        before: Revision,
    },
    /// A new history has skipped the revisions between `before` and `revision`.
    Raised {
        revision: Revision,
        before: Revision,
    },
    /// A compaction has removed everything it could.
    CompactionFinished {
        revision: Revision,
    },
    CheckpointSaved {
        /// Its last entry.
        at: Position,
    },
    /// A checkpoint has freed the space of records that nobody could read any more.
    Reclaimed {
        /// The freed bytes, counted as by [`stored_bytes`](crate::machine::stored_bytes).
        bytes: u64,
    },
    SnapshotInstalled {
        /// Its last entry.
        at: Position,
    },
    /// Commands of this member's clients were not applied before their deadlines. They were
    /// answered with a timeout, and may still take effect.
    ProposalsFailed {
        commands: usize,
    },
    /// The leader's disk is slow, and a peer's is not. So the leader has offered that peer the
    /// leadership.
    LeadershipOffered {
        to: MemberId,
        term: Term,
    },
    /// This leader hands over to a voter whose round trip to a majority is `near`. Its own is `far`.
    HandsOverForDistance {
        to: MemberId,
        near: Duration,
        far: Duration,
    },
    /// The leader of `term` hands over to this member, because it is nearer to a majority.
    ChosenAsNearer {
        term: Term,
    },
    MembersChanged {
        at: Position,
        change: MemberChange,
    },
    /// A change of the set of members was refused before it was proposed.
    ChangeRefused {
        change: MemberChange,
        /// The reason in numbers, for the operator; clients get etcd's text.
        reason: String,
    },
    /// This leader replaces a member that has lost its data.
    Replacement(Replacement),
    Removed,
    /// A peer came back without entries that it had acknowledged to this leader.
    MatchedLowered {
        peer: MemberId,
        /// The end of its log.
        last: Position,
    },
    /// The leader says that this member lacks entries which it had acknowledged.
    EntriesLost {
        /// The last committed one of these entries.
        upto: Position,
    },
    /// This member has restarted without announced entries, and their leader is gone.
    AwaitsAnnounced {
        upto: Position,
    },
    Damaged {
        /// The file, and the offset if it is known.
        place: String,
        cause: String,
    },
    /// Damage is repaired, or does not matter any more.
    Repaired {
        /// The file, and the offset if it is known.
        place: String,
        /// Where the data have come from.
        how: String,
    },
    /// A repair takes long, or is impossible.
    Unrepaired {
        /// What is missing, and what the operator can do.
        what: String,
    },
    DamageLeft {
        places: usize,
        /// Whether the damaged places keep the member from serving all its data.
        lacks_data: bool,
    },
    /// This member's disk is full, and the cluster goes on without it; or that has ended.
    Spared {
        is_spared: bool,
    },
    /// This leader's disk is full, and a majority has room.
    HandsOverForRoom {
        to: MemberId,
    },
    /// This leader of a cluster with etcd members is in trouble, and offers the leadership to a peer.
    Yields {
        to: MemberId,
    },
    /// This member cannot follow the log, and has sent its clients to other members.
    Withdrawn {
        trouble: Trouble,
    },
    ServesAgain,
    /// This member has removed its state, which ended at `at`, to make room for a snapshot.
    StateDiscarded {
        at: Position,
    },
    /// A client has asked to move the leadership to a voter that cannot acknowledge writes.
    HandOverRefused {
        reason: String,
    },
    /// The scrubber has read all files.
    Scrubbed {
        bytes: u64,
    },
    /// The member has found a broken assumption, or cannot serve. Repeated while that lasts.
    Found(Found),
    /// The cause of a reported problem is gone, or a graver problem takes its place.
    Resolved(Finding),
}

const PARTED: &str = "the data differ from";

const LOST_ENTRIES: &str = "has lost entries that it had acknowledged: its log ends at";

const OLDER_COPY: &str = "that it had acknowledged: its disk is an older copy of itself, or loses \
                          writes. Until it has them again it is no candidate, and votes only for members \
                          that have them. If that disk cannot be trusted, replace the member";

const AWAITS_ANNOUNCED: &str = "this member may have committed entries before its restart that it \
                                lacks now. It votes only for members whose log reaches";

const NEARER: &str = "the leader hands over to this member, which is nearer to a majority";

const SPARED: &str = "this member's disk is full, and the others go on without it. Enlarge its volume, \
                      remove other files such as `member/lost`, or delete keys and compact";

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fact::BecameRole { role, term } => write!(f, "became {role:?} at {term}"),
            Fact::LeaderChanged { leader: Some(id), term } => write!(f, "leader is {id} at {term}"),
            Fact::LeaderChanged { leader: None, term } => write!(f, "no leader at {term}"),
            Fact::Committed { index } => write!(f, "committed {index}"),
            Fact::Applied { at, revision, .. } => write!(f, "applied {at} → {revision}"),
            Fact::LeaseExpired { id } => write!(f, "lease {id} expired"),
            Fact::LeaseRenewed { id, ttl } => write!(f, "lease {id} renewed for {ttl}s"),
            Fact::AlarmRaised { member, kind, at } => {
                write!(f, "alarm {} of {member} raised at {at}", kind.name())
            }
            Fact::AlarmCleared { member, kind, at } => {
                write!(f, "alarm {} of {member} cleared at {at}", kind.name())
            }
            Fact::Parted { from, at } => write!(f, "{PARTED} {from}'s since entry {at}"),
            Fact::HashAsked { by, ask } => write!(f, "{by} asks for the hash at {}", ask.revision),
            Fact::HashTold { by, answer } => write!(f, "{by} tells its hash: {:?}", answer.outcome),
            Fact::Compacted { revision, before } => {
                write!(f, "decided to compact from {before} to {revision}")
            }
            Fact::Raised { revision, before } => write!(f, "raised {before} to {revision}"),
            Fact::CompactionFinished { revision } => write!(f, "compacted to {revision}"),
            Fact::CheckpointSaved { at } => write!(f, "checkpoint at {at}"),
            Fact::Reclaimed { bytes } => write!(f, "gave back {bytes} bytes"),
            Fact::SnapshotInstalled { at } => write!(f, "snapshot installed at {at}"),
            Fact::ProposalsFailed { commands } => write!(f, "proposals that timed out: {commands}"),
            Fact::LeadershipOffered { to, term } => {
                write!(f, "slow disk: offered leadership of {term} to {to}")
            }
            Fact::HandsOverForDistance { to, near, far } => {
                write!(f, "hands over to {to}: a majority is {near:.1?} away, and not {far:.1?}")
            }
            Fact::ChosenAsNearer { .. } => f.write_str(NEARER),
            Fact::MembersChanged { at, change } => write!(f, "members changed at {at}: {change}"),
            Fact::ChangeRefused { change, reason } => write!(f, "refused to {change}: {reason}"),
            Fact::Replacement(event) => write!(f, "replacement: {event:?}"),
            Fact::Removed => write!(f, "removed from the cluster"),
            Fact::MatchedLowered { peer, last } => write!(f, "{peer} {LOST_ENTRIES} {last}"),
            Fact::EntriesLost { upto } => {
                write!(f, "this member lacks entries up to {upto} {OLDER_COPY}")
            }
            Fact::AwaitsAnnounced { upto } => {
                write!(f, "{AWAITS_ANNOUNCED} {upto}. Start the last leader")
            }
            Fact::Damaged { place, cause } => write!(f, "damage in {place}: {cause}"),
            Fact::Repaired { place, how } => write!(f, "repaired {place}: {how}"),
            Fact::Unrepaired { what } => f.write_str(what),
            Fact::DamageLeft { places, .. } => write!(f, "damaged places: {places}"),
            Fact::Spared { is_spared: true } => f.write_str(SPARED),
            Fact::Spared { is_spared: false } => f.write_str("this member takes all entries again"),
            Fact::HandsOverForRoom { to } => {
                write!(f, "this leader's disk is full, so it hands over to {to}")
            }
            Fact::Yields { to } => write!(f, "this leader is unfit, so it hands over to {to}"),
            Fact::Withdrawn { trouble } => {
                write!(f, "this member {}, and sends its clients to other members", trouble.words())
            }
            Fact::ServesAgain => f.write_str("this member serves clients again"),
            Fact::StateDiscarded { at } => write!(
                f,
                "this member has removed its outdated state at {at} to make room for a snapshot. \
                 A majority of the voters has all of that state"
            ),
            Fact::HandOverRefused { reason } => write!(f, "refused to hand over: {reason}"),
            Fact::Scrubbed { bytes } => write!(f, "the scrubber has read {bytes} bytes"),
            Fact::Found(found) => write!(f, "{}: {}", found.finding.message(), found.seen),
            Fact::Resolved(finding) => write!(f, "no longer: {}", finding.message()),
        }
    }
}
