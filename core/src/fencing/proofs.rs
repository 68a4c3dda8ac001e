//! Compares the logs of two members by their fingerprints, with each Raft message
//! ([`crate::fencing::lineage`]).
//!
//! Leaves out what a member does about a peer that contradicts it (`fencing/comparisons.rs`).
//!
//! Laws:
//!  1. Two logs *contradict* each other if their committed entries differ, or if they have different
//!     entries with one index and term. No delay and no repairable loss explains either.
//!  2. Two logs also contradict each other if a peer has an entry of a leader's term that the
//!     leader lacks.
//!  3. A leader or a candidate does not count a peer towards a quorum if it lacks that peer's
//!     committed entry. That is no contradiction, because the leader may have been deposed. But a
//!     rightful leader never needs such a peer.
//!
//! Worked example: n3 has committed 100@2. n1 and n2 were rolled back, and have 61@3 to 120@3. n3
//! answers an append with "I have all up to 100". The fingerprint in the answer is for 100@2, so n1
//! does not count the answer.

use crate::api::status::Role;
use crate::fencing::lineage::{Point, Proof, Summary};
use crate::id::Index;
use crate::message::{RaftKind, RaftMessage};
use crate::raft::{Raft, is_possible};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// No difference is known.
    Agrees,
    /// One log has a different entry where the other log has a committed one (law 3).
    Conflicts,
    /// The two logs contradict each other at this index or before (laws 1 and 2).
    Contradicts(Index),
}

impl Relation {
    pub(crate) fn contradicts(self) -> bool {
        matches!(self, Relation::Contradicts(_))
    }

    /// Judges a message by its fingerprints, and by whether a member of this history could have sent it.
    pub(crate) fn of_message(raft: &Raft, received: &RaftMessage) -> Relation {
        let (last, leads) = (raft.last(), raft.role() == Role::Leader);
        let Some(lineage) = raft.lineage().filter(|_| !raft.is_installing()) else {
            return Relation::Agrees;
        };
        // This check needs no fingerprints, so it also works for a message without a proof.
        let is_beyond = received.is_acknowledgement() && received.log.index > last.index;
        if !is_possible(received) || is_beyond && leads && received.term == last.term {
            return Relation::Contradicts(received.lost_entry().unwrap_or(received.log).index);
        }
        let Some(Proof { committed, entry }) = received.proof else { return Relation::Agrees };
        let is_stray = |point: Point| {
            let own = raft.point(point.at.index);
            let is_of_own_term = leads && point.at.term == last.term;
            own.is_some_and(|own| own.forks(point) || is_of_own_term && own.differs(point))
                || is_of_own_term && point.at.index > last.index
        };
        let appended = received.entries.iter().filter(|_| received.kind == RaftKind::Append);
        let mut forks = appended.filter(|it| lineage.forks_with(it.at, &it.data)).map(|it| it.at);
        if let Some(at) =
            [committed, entry].into_iter().find(|it| is_stray(*it)).map(|it| it.at).or(forks.next())
        {
            return Relation::Contradicts(at.index);
        }
        let index = committed.at.index;
        let differs = raft.point(index).is_some_and(|own| own.differs(committed));
        let is_vote = matches!(
            received.kind,
            RaftKind::RequestVoteResponse | RaftKind::RequestPreVoteResponse
        );
        let would_count =
            if is_vote { !received.reject } else { leads && received.term <= last.term };
        match differs || index > last.index {
            _ if differs && index <= raft.commit() => Relation::Contradicts(index),
            true if would_count => Relation::Conflicts,
            _ => Relation::Agrees,
        }
    }

    pub(crate) fn of_summary(raft: &Raft, peer: &Summary) -> Relation {
        let both = |index: Index| {
            raft.point(index).zip(peer.lineage.point(index)).filter(|_| index <= peer.last)
        };
        let differs = |index: Index| both(index).is_some_and(|(own, other)| own.differs(other));
        let (own, other) = (raft.commit(), peer.committed);
        let mut changes = peer.lineage.points().iter().map(|point| point.at.index);
        let first = changes.clone().find(|index| differs(*index));
        let fork = changes.find(|index| both(*index).is_some_and(|(own, other)| own.forks(other)));
        if fork.is_some() || differs(own.min(other)) {
            return Relation::Contradicts(first.unwrap_or(own.min(other)));
        }
        let reach = raft.last().index.min(peer.last);
        if differs(own.max(other).min(reach)) { Relation::Conflicts } else { Relation::Agrees }
    }
}
