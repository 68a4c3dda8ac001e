//! Judges a cluster by its members' disks and messages.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::id::{Index, MemberId, Position, Term};
use holdfast_core::message::{RaftKind, RaftMessage};

use super::member::Summary;

/// Something that must not happen.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Breach {
    AppliedTwice,
    /// A new leader lacks a committed entry.
    IncompleteLeader,
    /// Two members have committed different entries at one index.
    CommitsDiffer,
    /// A machine has voted for two candidates in one term, under any of its ids.
    VotedTwice,
    Panic,
}

/// A case that Holdfast's guarantees do not cover.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(super) enum Exception {
    /// An older copy of a disk has talked to a peer that cannot know what the copy lacks.
    CopyUnnoticed,
    /// Like `CopyUnnoticed`, and that peer is the leader of the member's last term.
    CopyUnnoticedByLeader,
    /// A used id has come back with an empty disk, and no peer that was asked remembers its birth
    /// (data directory id).
    BirthForgotten,
}

/// A situation that a model must reach at least once. A state records only those of its last step.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sight {
    /// A forwarded proposal has reached the leader of a later term.
    LateProposal,
    /// A member with lost entries has not voted for a candidate whose log is as long as its own.
    VoteWithheld,
    /// A member with lost entries has helped to elect a leader.
    VoteDespiteLoss,
    /// A leader has told a member which entry it has lost.
    LossTold,
    /// A damaged log has been repaired with the help of a follower.
    RepairedByPeer,
    RefusedAsReborn,
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Ledger {
    /// The term of each entry that any member has taken for committed.
    pub committed: BTreeMap<Index, Term>,
    /// The candidate that each machine has voted for in each term.
    pub votes: BTreeMap<(u8, Term), MemberId>,
    /// The birth (data directory id) with which each member id has first connected to a peer.
    pub births: BTreeMap<MemberId, u64>,
    pub breaches: BTreeSet<Breach>,
    pub exception: Option<Exception>,
    pub sights: BTreeSet<Sight>,
}

impl Ledger {
    /// Notes a message when it is sent, because a vote counts even if it is lost.
    pub(super) fn sent(&mut self, machine: u8, message: &RaftMessage) {
        let candidate = match message.kind {
            RaftKind::RequestVote => message.from,
            RaftKind::RequestVoteResponse if !message.reject => message.to,
            _ => return,
        };
        if *self.votes.entry((machine, message.term)).or_insert(candidate) != candidate {
            self.breaches.insert(Breach::VotedTwice);
        }
    }

    /// Records how an event has changed a process.
    pub(super) fn observe(&mut self, before: &Summary, after: &Summary) {
        if after.memory.version_max > 1 {
            self.breaches.insert(Breach::AppliedTwice);
        }
        let has = |(index, term): (&Index, &Term)| {
            after.disk.has(Position { index: *index, term: *term })
        };
        if after.leads() && !before.leads() && !self.committed.iter().all(has) {
            self.breaches.insert(Breach::IncompleteLeader);
        }
        let newly_committed = before.status.commit.next()..=after.status.commit;
        for at in after.disk.entries.iter().map(|entry| entry.at) {
            if newly_committed.contains(&at.index)
                && *self.committed.entry(at.index).or_insert(at.term) != at.term
            {
                self.breaches.insert(Breach::CommitsDiffer);
            }
        }
    }
}
