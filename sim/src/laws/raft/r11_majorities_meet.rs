//! R11: the majorities of consecutive configurations overlap (thesis 4.1).
//!
//! A leader commits an entry only if a majority of the voters in its applied configuration has the
//! entry on disk, the leader's own disk included. A membership change is committed by the voters of
//! the old configuration. A leader proposes a change only after it has applied the previous one.

use std::collections::BTreeMap;

use holdfast_core::entry::EntryKind;
use holdfast_core::id::{Index, MemberId, Term};
use holdfast_core::message::{Message, RaftKind, RaftMessage};

use super::voters::{VoterSets, Voters, is_quorum};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The acknowledgements that each leader has received, and the last entry that it has committed.
#[derive(Default)]
pub(in crate::laws) struct MajoritiesMeet {
    voters: VoterSets,
    /// The last entry that each member has acknowledged, by leader and term.
    acknowledged: BTreeMap<(MemberId, Term), BTreeMap<MemberId, Index>>,
    committed: BTreeMap<usize, Index>,
    /// The last membership change that each leader has proposed, by term.
    proposed: BTreeMap<(usize, Term), Index>,
}

impl Checker for MajoritiesMeet {
    const ID: &'static str = "R11";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        self.voters.see(scene, seen);
        match seen {
            Seen::Said { member, to, message: Message::Raft(message) } => match message.kind {
                RaftKind::AppendResponse if !message.reject => {
                    let acknowledged = self.acknowledged.entry((*to, message.term)).or_default();
                    let last = acknowledged.entry(scene.history.member_id(*member)).or_default();
                    *last = (*last).max(message.log.index);
                    Ok(())
                }
                RaftKind::Append => self.proposes(scene, *member, message),
                _ => Ok(()),
            },
            Seen::Leads { member, term, commit, durable, terms } => {
                let before = self.committed.insert(*member, *commit).unwrap_or_default();
                if *commit <= before || terms.term_at(*commit) != Some(*term) {
                    return Ok(());
                }
                self.commits(scene, *member, *term, before, *commit, *durable)
            }
            Seen::Booted { member, .. } => {
                self.committed.remove(member);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl MajoritiesMeet {
    fn commits(
        &self,
        scene: &Scene<'_>,
        member: usize,
        term: Term,
        before: Index,
        commit: Index,
        durable: Index,
    ) -> Verdict {
        scene.compared();
        let own = scene.history.member_id(member);
        let acknowledged = self.acknowledged.get(&(own, term));
        let count = |voters: &Voters, index: Index| {
            is_quorum(voters, |id| {
                let acknowledged =
                    acknowledged.and_then(|acknowledged| acknowledged.get(&id)).copied();
                let last = if id == own { Some(durable) } else { acknowledged };
                last.is_some_and(|last| last >= index)
            })
        };
        let either = self.voters.of(scene, member);
        if !either.iter().any(|voters| count(voters, commit)) {
            return Err(format!(
                "member {member} commits {commit} in {term} with {acknowledged:?} of {:?}",
                either[1]
            ));
        }
        for change in self.voters.changes(before, commit) {
            let voters = self.voters.at(Index(change.0 - 1));
            if !count(voters, change) {
                return Err(format!(
                    "member {member} commits the change at {change} in {term} with {acknowledged:?} of \
                     {voters:?}, who were the voters before it"
                ));
            }
        }
        Ok(())
    }

    fn proposes(&mut self, scene: &Scene<'_>, member: usize, message: &RaftMessage) -> Verdict {
        let changes = message
            .entries
            .iter()
            .filter(|entry| entry.kind == EntryKind::ConfChange && entry.at.term == message.term);
        for index in changes.map(|entry| entry.at.index) {
            let last = self.proposed.entry((member, message.term)).or_insert(index);
            if index <= *last {
                continue;
            }
            scene.compared();
            let (applied, earlier) = (self.voters.applied(member), std::mem::replace(last, index));
            if applied < earlier {
                return Err(format!(
                    "member {member} proposes the change at {index} and has applied {applied}, but \
                     not the change at {earlier}"
                ));
            }
        }
        Ok(())
    }
}
