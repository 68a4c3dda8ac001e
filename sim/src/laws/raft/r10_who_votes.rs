//! R10: only voters take part in elections, and the id of a removed member never returns.
//!
//! Nobody asks learners and removed members for a vote. They win no election, and their votes do
//! not count (thesis 4.2). As in etcd, a removed id cannot be added again.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::membership::MemberChange;
use holdfast_core::id::{MemberId, Term};
use holdfast_core::message::{Message, RaftKind};
use holdfast_core::node::fact::Fact;

use super::voters::{VoterSets, Voters, is_quorum};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The granted votes, and the ids that each member knows to be removed.
#[derive(Default)]
pub(in crate::laws) struct WhoVotes {
    voters: VoterSets,
    votes: BTreeMap<(MemberId, Term), BTreeSet<MemberId>>,
    removed: BTreeMap<usize, BTreeSet<MemberId>>,
    /// The voters of each member's campaign in its present term. They are recorded because the vote
    /// requests wait for its own vote to be durable, and it may apply a membership change meanwhile.
    asked: BTreeMap<usize, Voters>,
}

impl Checker for WhoVotes {
    const ID: &'static str = "R10";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        self.voters.see(scene, seen);
        match seen {
            Seen::Said { member, to, message: Message::Raft(message) } => match message.kind {
                RaftKind::RequestVote => self.asked(scene, *member, *to),
                RaftKind::RequestVoteResponse if !message.reject => {
                    let votes = self.votes.entry((*to, message.term)).or_default();
                    votes.insert(scene.history.member_id(*member));
                    Ok(())
                }
                _ => Ok(()),
            },
            Seen::Elected { member, term, .. } => self.elected(scene, *member, *term),
            Seen::Fact { member, fact: Fact::BecameRole { .. } } => {
                self.asked.insert(*member, self.voters.of(scene, *member)[0].clone());
                Ok(())
            }
            Seen::Fact { member, fact: Fact::MembersChanged { change, .. } } => {
                self.changed(scene, *member, change)
            }
            Seen::Booted { member, .. } => {
                self.removed.remove(member); // a restarted member applies the membership changes again
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl WhoVotes {
    fn asked(&self, scene: &Scene<'_>, member: usize, to: MemberId) -> Verdict {
        scene.compared();
        let asked = self.asked.get(&member);
        match self.voters.of(scene, member).into_iter().chain(asked).any(|one| one.contains(&to)) {
            true => Ok(()),
            false => Err(format!("member {member} asks {to} for its vote, which has none")),
        }
    }

    fn elected(&self, scene: &Scene<'_>, member: usize, term: Term) -> Verdict {
        scene.compared();
        let own = scene.history.member_id(member);
        let given = self.votes.get(&(own, term));
        let has = |id| id == own || given.is_some_and(|given| given.contains(&id));
        let sets = self.voters.of(scene, member);
        if sets.iter().any(|voters| voters.contains(&own) && is_quorum(voters, has)) {
            return Ok(());
        }
        let voters = sets[1];
        Err(format!("member {member} leads in {term} by the votes of {given:?} of {voters:?}"))
    }

    fn changed(&mut self, scene: &Scene<'_>, member: usize, change: &MemberChange) -> Verdict {
        let removed = self.removed.entry(member).or_default();
        match change {
            MemberChange::Remove { id } => {
                removed.insert(*id);
                Ok(())
            }
            MemberChange::Add { .. } | MemberChange::BeginHistory(_) => {
                let id = &change.id();
                scene.compared();
                match removed.contains(id) {
                    true => Err(format!("member {member} takes {id} back, which was removed")),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
