//! Checks the sender of each peer message, before the core or the storage engine sees the message.
//!
//! The handshake has already refused removed peers and those of other histories ([`crate::peers`]).
//! A sender names its own id, so only TLS keeps out a process that poses as a member.
//!
//! Laws:
//!  1. A *member* is a peer that the state, the checkpoint or an entry of the log lists, and that the
//!     state has not removed. After damage, the file `data/peers` counts, too.
//!  2. Any other peer may only bring this member up to date, and take part in elections. After a long
//!     absence all other members may be new.
//!  3. Such a peer is told where the log ends, but gets no entry. A member with a damaged log needs that
//!     answer from every voter.
//!
//! Worked example: n4 was added while n3 was down. n3 drops n4's request for records, but accepts
//! its appends. One of them adds n4, and n3 answers the next request.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::api::membership::{MemberChange, Membership};
use holdfast_core::api::request::Op;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{Index, MemberId};
use holdfast_core::message::repair::Repair;
use holdfast_core::message::{DistanceNote, Message, RaftKind, SpaceNote, Transfer};
use holdfast_core::node::Node;
use holdfast_core::time::Instant;
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{Engine, KnownPeers};

/// The shortest time between two warnings.
const WARNING_PAUSE: Duration = Duration::from_secs(30);

/// The peers that count as members when they send a message (law 1).
#[derive(Default)]
pub(super) struct Senders {
    members: BTreeSet<MemberId>,
    next_warning: Instant,
}

impl Senders {
    /// The members that a starting member finds on its disk. `state` is the membership in its
    /// applied state.
    pub(super) fn at_start(
        state: &Membership,
        node: &Node,
        engine: &Engine,
        disk: &dyn Disk,
    ) -> Senders {
        let (mut senders, (saved, _)) = (Senders::default(), engine.checkpoint());
        senders.members.extend(saved.voters.iter().chain(&saved.learners));
        if node.lacks_state() || node.virtual_tail().is_some() {
            senders.members.extend(KnownPeers::recall(disk, engine.birth()).births.keys());
        }
        let log = (saved.at.index.0 + 1..).map_while(|index| node.log_entry(Index(index)));
        log.for_each(|entry| senders.appended(&entry));
        senders.set_membership(state);
        senders
    }

    /// Adds the members of a newer state. The log may have added others already.
    pub(super) fn set_membership(&mut self, state: &Membership) {
        self.members.extend(state.members.keys());
        self.members.retain(|member| !state.removed.contains(member));
    }

    /// Notes the member that a log entry adds. The entry need not be committed: a member that
    /// cannot apply its log must still know its peers.
    pub(super) fn appended(&mut self, entry: &Entry) {
        if entry.kind != EntryKind::Normal
            && let Ok(command) = codec::decode_change(&entry.data)
            && let Op::Member(MemberChange::Add { id, .. }) = command.op
        {
            self.members.insert(id);
        }
    }

    /// The message, if this member may act on it.
    pub(super) fn admit(&self, from: MemberId, message: Message) -> Option<Message> {
        (self.members.contains(&from) || is_open(&message)).then_some(message)
    }

    /// Removes the entries from an answer to a non-member (law 3). The empty answer ends that
    /// peer's requests for entries, so that it can ask a member for a snapshot instead.
    #[inline]
    pub(super) fn withhold(&self, to: MemberId, message: &mut Message) {
        if let Message::Repair(Repair::Entries { answer, .. }) = message
            && !self.members.contains(&to)
        {
            (answer.fragments, answer.next) = (Vec::new(), None);
        }
    }

    /// The warning about a dropped message, unless one was issued recently.
    pub(super) fn warning(&mut self, now: Instant, from: MemberId) -> Option<String> {
        (now >= self.next_warning).then(|| {
            self.next_warning = now + WARNING_PAUSE;
            format!(
                "dropped a message from peer {from}, which is not in this member's list of members; that \
                 is normal until this member has caught up, otherwise find the process with that id"
            )
        })
    }
}

/// Whether a peer that is not a member may send this message (laws 2 and 3). The match has no
/// wildcard, so that a new kind of message needs a decision.
fn is_open(message: &Message) -> bool {
    match message {
        Message::Raft(raft) => match raft.kind {
            RaftKind::Append
            | RaftKind::Heartbeat
            | RaftKind::Snapshot
            | RaftKind::RequestVote
            | RaftKind::RequestVoteResponse
            | RaftKind::RequestPreVote
            | RaftKind::RequestPreVoteResponse => true,
            RaftKind::Propose
            | RaftKind::AppendResponse
            | RaftKind::HeartbeatResponse
            | RaftKind::ReadIndex
            | RaftKind::ReadIndexResponse
            | RaftKind::TimeoutNow
            | RaftKind::Durable
            | RaftKind::TransferLeader => false,
        },
        // A member with a full disk may lack the entry that adds its leader.
        Message::Space(SpaceNote::Spared | SpaceNote::Needed) => true,
        // The core checks the sender itself: reports and requests must come from members, answers
        // from the leader.
        Message::Health(_) => true,
        // Each connection begins with a measurement, also one to a member that has just joined.
        Message::Distance(DistanceNote::Ask { .. } | DistanceNote::Answer { .. }) => true,
        Message::Repair(Repair::AskEntries { .. }) | Message::Summary(_) => true,
        // The entries that add the sender may be among those that this member has lost.
        Message::Repair(Repair::Entries { .. } | Repair::IsCopy { .. })
        | Message::Transfer(
            Transfer::Offer { .. }
            | Transfer::Chunk { .. }
            | Transfer::Probe { .. }
            | Transfer::Stop { .. },
        ) => true,
        Message::Repair(
            Repair::AskRecords { .. } | Repair::Records { .. } | Repair::AskState { .. },
        )
        | Message::Transfer(Transfer::Have { .. })
        | Message::Distance(DistanceNote::Stay | DistanceNote::Nearer)
        | Message::LeaseAsk(_)
        | Message::LeaseAnswer(_)
        | Message::ChangeRefused(_)
        | Message::Space(SpaceNote::Full { .. } | SpaceNote::HasRoom)
        | Message::HashAsk(_)
        | Message::HashAnswer(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::response::Member;
    use holdfast_core::entry::command::Command;
    use holdfast_core::id::{Incarnation, LeaseId, RevSub, Revision, Term};
    use holdfast_core::message::repair::{Fragment, LogAnswer, RecordsAnswer};
    use holdfast_core::message::{
        ChangeRefused, HashAnswer, HashAsk, HashOutcome, HealthNote, LeaseAnswer, LeaseAsk,
        LeaseOutcome, RaftMessage,
    };
    use holdfast_net::peer::frame::Kind;

    use super::*;

    /// The messages that a kind of frame carries, each with whether it is accepted unchanged from
    /// any peer.
    fn messages(kind: Kind) -> Vec<(Message, bool)> {
        let (number, revision, at) = (1, Revision(1), RevSub::default());
        let closed = |message| vec![(message, false)];
        match kind {
            Kind::Hello | Kind::Refuse | Kind::Inquire | Kind::Roster | Kind::Ping | Kind::Pong => {
                Vec::new()
            }
            Kind::Raft => (0..=u8::MAX).filter_map(RaftKind::from_wire).map(raft).collect(),
            Kind::LeaseAsk => closed(Message::LeaseAsk(LeaseAsk {
                number,
                id: LeaseId(7),
                renew: true,
                term: Term(1),
            })),
            Kind::LeaseAnswer => {
                closed(Message::LeaseAnswer(LeaseAnswer { number, outcome: LeaseOutcome::Missing }))
            }
            Kind::ChangeRefused => {
                let (incarnation, why) = (Incarnation(1), ChangeRefused::REASONS[0]);
                closed(Message::ChangeRefused(ChangeRefused { sequence: 1, incarnation, why }))
            }
            Kind::Distance => closed(Message::Distance(DistanceNote::Stay)),
            Kind::Summary => vec![(Message::Summary(Default::default()), true)],
            Kind::Health => vec![(Message::Health(HealthNote::IsWhole { number }), true)],
            Kind::Space => {
                let all = [
                    (SpaceNote::Full { clear_below_bytes: 1 }, false),
                    (SpaceNote::HasRoom, false),
                    (SpaceNote::Spared, true),
                    (SpaceNote::Needed, true),
                ];
                all.map(|(note, is_open)| (Message::Space(note), is_open)).into()
            }
            Kind::HashAsk => {
                closed(Message::HashAsk(HashAsk { number, revision, compacted: revision }))
            }
            Kind::HashAnswer => {
                let outcome = HashOutcome::Future;
                closed(Message::HashAnswer(HashAnswer { number, revision, outcome }))
            }
            Kind::Transfer => {
                let (meta, files, data) = Default::default();
                let all = [
                    (Transfer::Offer { number, meta, term: Term(1), files }, true),
                    (Transfer::Chunk { number, file: 0, offset: 0, data }, true),
                    (Transfer::Probe { number }, true),
                    (Transfer::Stop { number }, true),
                    (Transfer::Have { number, file: 0, offset: 0 }, false),
                ];
                all.map(|(transfer, is_open)| (Message::Transfer(transfer), is_open)).into()
            }
            Kind::Repair => {
                let answer = RecordsAnswer { records: Vec::new(), below: at, compacted: revision };
                let all = [
                    (Repair::AskRecords { number, from: at, below: at }, false),
                    (Repair::Records { number, answer }, false),
                    (Repair::AskEntries { number, from: None }, true),
                    (Repair::Entries { number, answer: Box::default() }, true),
                    (Repair::AskState { least: Index(1) }, false),
                ];
                all.map(|(repair, is_open)| (Message::Repair(repair), is_open)).into()
            }
        }
    }

    fn raft(kind: RaftKind) -> (Message, bool) {
        let is_open = format!("{kind:?}").contains("Vote")
            || matches!(kind, RaftKind::Append | RaftKind::Heartbeat | RaftKind::Snapshot);
        (Message::Raft(RaftMessage::new(kind, MemberId(2), MemberId(1), Term(1))), is_open)
    }

    #[test]
    fn only_votes_appends_and_snapshots_pass_from_a_peer_that_is_no_member() {
        let (member, removed, unknown) = (MemberId(2), MemberId(3), MemberId(4));
        let members = [member, removed].map(|id| (id, Member::default())).into();
        let mut senders = Senders::default();
        senders.set_membership(&Membership { members, ..Membership::default() });
        senders.set_membership(&Membership { removed: [removed].into(), ..Membership::default() });
        for (message, is_open) in (0..=u8::MAX).filter_map(Kind::from_wire).flat_map(messages) {
            assert_eq!(senders.admit(member, message.clone()).as_ref(), Some(&message));
            for other in [removed, unknown] {
                let admitted = senders.admit(other, message.clone());
                assert_eq!(admitted.as_ref(), is_open.then_some(&message), "{message:?}");
            }
        }
    }

    #[test]
    fn a_peer_that_is_no_member_gets_no_entry_and_need_not_ask_again() {
        let senders = Senders { members: [MemberId(2)].into(), ..Senders::default() };
        let entries = |fragments, next| {
            let answer = LogAnswer { from: Some(Index(1)), fragments, next, ..Default::default() };
            Message::Repair(Repair::Entries { number: 1, answer: Box::new(answer) })
        };
        let entry = Entry { at: Default::default(), kind: EntryKind::Normal, data: "x".into() };
        let whole = entries(vec![Fragment { prev_term: Term(1), entry }], Some(Index(2)));
        for (to, expected) in [(2, whole.clone()), (3, entries(Vec::new(), None))] {
            let mut answer = whole.clone();
            senders.withhold(MemberId(to), &mut answer);
            assert_eq!(answer, expected);
        }
    }

    #[test]
    fn a_peer_is_a_member_as_soon_as_the_log_adds_it() {
        let (id, peer_urls) = (MemberId(4), Vec::new());
        let op = Op::Member(MemberChange::Add { id, peer_urls, is_learner: true, learners_max: 1 });
        let command = Command::new(Default::default(), Default::default(), op);
        let data = codec::encode_entry(&[command]);
        let mut senders = Senders::default();
        senders.appended(&Entry { at: Default::default(), kind: EntryKind::ConfChange, data });
        senders.set_membership(&Membership::default());
        assert!(senders.admit(id, Message::Repair(Repair::AskState { least: Index(1) })).is_some());
    }
}
