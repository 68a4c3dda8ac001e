//! Compares the logs of two members by their fingerprints, with each Raft message
//! ([`crate::history::lineage`]).
//!
//! Leaves out what a member does about a peer that contradicts it (`node/members/comparisons.rs`).
//!
//! Laws:
//!  1. Two logs *contradict* each other if their committed entries differ, or if they have different
//!     entries with one index and term. No delay and no repairable loss explains either.
//!  2. The same holds if a peer has an entry of a leader's term that the leader lacks.
//!  3. A leader or a candidate does not count a peer whose committed entry it lacks. That is no evidence,
//!     because a leader may have been deposed. But a rightful leader never needs such a peer.
//!
//! Worked example: n3 has committed 100@2. n1 and n2 were rolled back, and have 61@3 to 120@3. n3 answers
//! an append with "I have all up to 100". Its proof names 100@2, so n1 does not count the answer.

use super::{Raft, gate, message};
use crate::api::status::Role;
use crate::history::lineage::{Lineage, Point, Proof, Summary};
use crate::id::{Index, Position};
use crate::message::{RaftKind, RaftMessage};

/// How a peer's log relates to this member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// No difference is known.
    Agrees,
    /// One of the two has another entry where the other has a committed one (law 3).
    Conflicts,
    /// The two differ at this index or before (laws 1 and 2).
    Contradicts(Index),
}

impl Relation {
    pub fn contradicts(self) -> bool {
        matches!(self, Relation::Contradicts(_))
    }
}

impl Raft {
    /// Takes the lineage up to an applied entry, and adds the later entries of the log. A member of a mixed
    /// cluster has none, because etcd passes entries on in its own encoding.
    pub(crate) fn set_lineage(&mut self, mut lineage: Option<Lineage>, applied: Index) {
        if let Some(lineage) = &mut lineage {
            for entry in self.raw.entries_after(applied) {
                let entry = message::entry_from_raft(&entry);
                lineage.append(entry.at, &entry.data);
            }
        }
        self.lineage = lineage;
    }

    pub(crate) fn lineage(&self) -> Option<&Lineage> {
        self.lineage.as_ref()
    }

    /// Adds the entries that the crate has appended to the lineage.
    pub(super) fn follow_log(&mut self) {
        let (Some(lineage), entries) = (&mut self.lineage, self.raw.new_entries()) else {
            return;
        };
        if entries
            .last()
            .is_some_and(|last| !lineage.is_settled_at(Position::new(last.index, last.term)))
        {
            for entry in entries.iter().map(message::entry_from_raft) {
                lineage.append(entry.at, &entry.data);
            }
        }
    }

    /// The point of an entry, if the log has the entry or has had it.
    pub(crate) fn point(&self, index: Index) -> Option<Point> {
        let is_known = index <= self.raw.last_index() && !self.is_installing();
        self.lineage.as_ref().filter(|_| is_known)?.point(index)
    }

    /// Adds the proof to a message. Returns false if the message must be dropped: a later leader may have
    /// replaced the entry that it names.
    pub(crate) fn prove(&self, message: &mut RaftMessage) -> bool {
        let names_entry = message.kind == RaftKind::Append || is_acknowledgement(message);
        let index = if names_entry { message.log.index } else { self.last().index };
        message.proof = self
            .point(self.commit())
            .map(|committed| Proof { committed, entry: self.point(index).unwrap_or_default() });
        !names_entry || message.term >= self.term()
    }

    /// Judges a message by its proof, and by what no member of this history can send.
    pub(crate) fn relation_by(&self, received: &RaftMessage) -> Relation {
        let (last, leads) = (self.last(), self.role() == Role::Leader);
        let Some(lineage) = self.lineage.as_ref().filter(|_| !self.is_installing()) else {
            return Relation::Agrees;
        };
        // This much also shows a peer of an older release.
        let is_beyond = is_acknowledgement(received) && received.log.index > last.index;
        if !gate::is_possible(received) || is_beyond && leads && received.term == last.term {
            return Relation::Contradicts(received.lost_entry().unwrap_or(received.log).index);
        }
        let Some(Proof { committed, entry }) = received.proof else { return Relation::Agrees };
        let is_stray = |point: Point| {
            let own = self.point(point.at.index);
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
        let differs = self.point(index).is_some_and(|own| own.differs(committed));
        let is_vote = matches!(
            received.kind,
            RaftKind::RequestVoteResponse | RaftKind::RequestPreVoteResponse
        );
        let would_count =
            if is_vote { !received.reject } else { leads && received.term <= last.term };
        match differs || index > last.index {
            _ if differs && index <= self.commit() => Relation::Contradicts(index),
            true if would_count => Relation::Conflicts,
            _ => Relation::Agrees,
        }
    }

    pub(crate) fn relation_to(&self, peer: &Summary) -> Relation {
        let both = |index: Index| {
            self.point(index).zip(peer.lineage.point(index)).filter(|_| index <= peer.last)
        };
        let differs = |index: Index| both(index).is_some_and(|(own, other)| own.differs(other));
        let (own, other) = (self.commit(), peer.committed);
        let mut changes = peer.lineage.points().iter().map(|point| point.at.index);
        let first = changes.clone().find(|index| differs(*index));
        let fork = changes.find(|index| both(*index).is_some_and(|(own, other)| own.forks(other)));
        if fork.is_some() || differs(own.min(other)) {
            return Relation::Contradicts(first.unwrap_or(own.min(other)));
        }
        let reach = self.last().index.min(peer.last);
        if differs(own.max(other).min(reach)) { Relation::Conflicts } else { Relation::Agrees }
    }
}

fn is_acknowledgement(message: &RaftMessage) -> bool {
    message.kind == RaftKind::AppendResponse && !message.reject
}
