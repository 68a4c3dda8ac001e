//! D3: a member votes only for candidates that have the committed entries that it has acknowledged.
//!
//! In Raft this follows from the member's own log. A member with a damaged log must vote by its
//! virtual tail (the last entry that it may have acknowledged). The checker reads acknowledgements
//! and votes from the messages, and never looks at the member's log. A candidate votes for itself.
//!
//! A member with an older copy of its disk is bound only by its later acknowledgements.
//!
//! Worked example: m1 acknowledges 9@4, which is committed. It loses the end of its log. m2 asks for
//! votes with a log up to 8@4, and m1 must refuse.

use std::collections::BTreeMap;

use holdfast_core::id::{MemberId, Position, Term};
use holdfast_core::message::{Message, RaftKind, RaftMessage};

use crate::laws::{Checker, Scene, Seen, Verdict};

#[derive(Default)]
pub(in crate::laws) struct VotesAsBefore {
    /// The last acknowledgement of each member: the leader's term, and an index.
    acknowledged: BTreeMap<usize, Position>,
    /// The last committed entry that each member has acknowledged.
    owed: BTreeMap<usize, Position>,
    candidates: BTreeMap<(MemberId, Term), Position>,
}

impl Checker for VotesAsBefore {
    const ID: &'static str = "D3";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Wiped { member } | Seen::Restored { member } => {
                self.acknowledged.remove(member);
                self.owed.remove(member);
                Ok(())
            }
            Seen::Said { member, to, message: Message::Raft(message) } if !message.reject => {
                self.said(scene, *member, *to, message)
            }
            _ => Ok(()),
        }
    }
}

impl VotesAsBefore {
    fn said(
        &mut self,
        scene: &Scene<'_>,
        member: usize,
        to: MemberId,
        message: &RaftMessage,
    ) -> Verdict {
        let term = message.term;
        let log = match message.kind {
            RaftKind::AppendResponse => {
                self.update_acknowledged(scene, member);
                let last = self.acknowledged.entry(member).or_default();
                *last = Position { term, index: message.log.index }.max(*last);
                return Ok(());
            }
            RaftKind::RequestVote => *self
                .candidates
                .entry((scene.history.member_id(member), term))
                .or_insert(message.log),
            RaftKind::RequestVoteResponse if self.candidates.contains_key(&(to, term)) => {
                self.candidates[&(to, term)]
            }
            _ => return Ok(()),
        };
        scene.compared();
        match self.update_acknowledged(scene, member) {
            owed if log < owed && owed.term < term => Err(format!(
                "member {member} has acknowledged {owed}, and votes in {term} for a log that ends at {log}"
            )),
            _ => Ok(()),
        }
    }

    /// Updates and returns the last committed entry that a member has acknowledged. An acknowledgement
    /// covers the committed entries of its term up to its index, because that term's leader had them.
    fn update_acknowledged(&mut self, scene: &Scene<'_>, member: usize) -> Position {
        let last = self.acknowledged.get(&member).copied().unwrap_or_default();
        let committed = &scene.log[..scene.log.partition_point(|entry| entry.at <= last)];
        let entry = committed.last().map(|entry| entry.at).filter(|at| at.term == last.term);
        let owed = self.owed.entry(member).or_default();
        *owed = entry.unwrap_or_default().max(*owed);
        *owed
    }
}
