//! The voters of each membership configuration, with which R10 and R11 compare votes and commits.
//!
//! They are computed from the committed log and from the entries that each member has applied. What
//! a member itself believes to be its configuration does not matter here.
//!
//! Checkers see a turn of a member as a whole. A message of that turn may be older or newer than a
//! membership change that was applied in the same turn, so both configurations are accepted then.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::id::{Index, MemberId};
use holdfast_core::node::fact::Fact;

use crate::hardware::clock::Moment;
use crate::laws::{Scene, Seen};

pub(in crate::laws) type Voters = BTreeSet<MemberId>;

#[derive(Default)]
pub(in crate::laws) struct VoterSets {
    /// The voters after each membership change, by the index of its entry. Index 0 has the first
    /// voters.
    all: BTreeMap<Index, Voters>,
    /// The entry with which a forced start last removed all other members. Earlier entries need no
    /// majority of the removed voters.
    forced: Index,
    /// For each member: when it last applied entries, its applied index before then, and its
    /// applied index now.
    applied: BTreeMap<usize, (Moment, Index, Index)>,
}

impl VoterSets {
    /// Follows membership changes and applied entries.
    pub(crate) fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) {
        if self.all.is_empty() {
            let first = (0..scene.swarm.members).map(|n| scene.history.member_id(n)).collect();
            self.all.insert(Index(0), first);
        }
        match seen {
            Seen::Committed { op: Op::Member(change), .. } => {
                let Some(entry) = scene.log.last() else { return };
                if matches!(change, MemberChange::ForceNew { .. }) {
                    self.forced = entry.at.index;
                }
                let voters = scene.model.members().values().filter(|member| !member.is_learner);
                let voters: Voters = voters.map(|member| member.id).collect();
                self.all.insert(entry.at.index, voters);
            }
            Seen::Booted { member, view, .. } => {
                let applied = view.mark().applied.index;
                self.applied.insert(*member, (scene.now, applied, applied));
            }
            Seen::Fact { member, fact: Fact::Applied { at, .. } }
            | Seen::Fact { member, fact: Fact::SnapshotInstalled { at } } => {
                let known = self.applied.entry(*member).or_insert((scene.now, Index(0), Index(0)));
                if known.0 < scene.now {
                    *known = (scene.now, known.2, known.2);
                }
                known.2 = at.index;
            }
            _ => {}
        }
    }

    /// The voters of a member's applied configuration, before and after its present turn.
    pub(crate) fn of(&self, scene: &Scene<'_>, member: usize) -> [&Voters; 2] {
        let (since, before, now) =
            self.applied.get(&member).copied().unwrap_or((scene.now, Index(0), Index(0)));
        let before = if since < scene.now { now } else { before };
        [self.at(before), self.at(now)]
    }

    pub(crate) fn applied(&self, member: usize) -> Index {
        self.applied.get(&member).map_or(Index(0), |known| known.2)
    }

    /// The voters after the entry at `index`.
    pub(crate) fn at(&self, index: Index) -> &Voters {
        let last = self.all.range(..=index).next_back();
        last.expect("the first configuration is at 0").1
    }

    /// The membership changes, accepted or refused, in (`from`, `upto`].
    pub(crate) fn changes(&self, from: Index, upto: Index) -> impl Iterator<Item = Index> + '_ {
        let from = from.max(self.forced).min(upto);
        self.all.range(from.next()..=upto).map(|(index, _)| *index)
    }
}

/// Whether `having` holds for a majority of `voters`.
pub(in crate::laws) fn is_quorum(voters: &Voters, having: impl Fn(MemberId) -> bool) -> bool {
    voters.iter().filter(|id| having(**id)).count() > voters.len() / 2
}
