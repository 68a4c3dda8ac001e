//! R14: a leader announces an entry only if the receiver's disk would complete a majority for it.
//!
//! The leader and the receiver are two of three voters. The entry is on the leader's disk, and has the
//! leader's term. No membership change lies between the leader's applied entries and that entry.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::entry::EntryKind;
use holdfast_core::id::{Index, Position};
use holdfast_core::message::{Message, RaftKind, RaftMessage};

use super::voters::{VoterSets, Voters};
use crate::laws::{Checker, Scene, Seen, Verdict};

#[derive(Default)]
pub(in crate::laws) struct Announcements {
    voters: VoterSets,
    /// The membership changes that any leader has sent.
    changes: BTreeSet<Position>,
    /// For each leader: the end of its durable log, and the first change in its log that it has not applied.
    leaders: BTreeMap<usize, (Index, Option<Index>)>,
}

impl Checker for Announcements {
    const ID: &'static str = "R14";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        self.voters.see(scene, seen);
        match seen {
            Seen::Leads { member, durable, terms, .. } => {
                let applied = self.voters.applied(*member);
                let is_pending =
                    |at: &&Position| at.index > applied && terms.term_at(at.index) == Some(at.term);
                let pending = self.changes.iter().find(is_pending).map(|at| at.index);
                self.leaders.insert(*member, (*durable, pending));
            }
            Seen::Said { member, message: Message::Raft(message), .. } => match message.kind {
                RaftKind::Durable => return self.announces(scene, *member, message),
                RaftKind::Append => {
                    let changes = message.entries.iter().filter(|it| it.kind != EntryKind::Normal);
                    self.changes.extend(changes.map(|entry| entry.at));
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }
}

impl Announcements {
    fn announces(&self, scene: &Scene<'_>, member: usize, message: &RaftMessage) -> Verdict {
        scene.compared();
        let RaftMessage { from, to, term, log, .. } = message;
        let (durable, pending) = self.leaders.get(&member).copied().unwrap_or_default();
        let are_majority =
            |voters: &Voters| voters.len() == 3 && voters.contains(from) && voters.contains(to);
        let fault = match pending.filter(|change| *change <= log.index) {
            _ if !self.voters.of(scene, member).into_iter().any(are_majority) => {
                "they are not two of three voters".to_owned()
            }
            _ if log.term != *term || log.index > durable => format!("its disk has {durable}"),
            Some(change) => format!("it has not applied the change at {change}"),
            None => return Ok(()),
        };
        Err(format!("member {member} announces {log} to {to} in {term}, and {fault}"))
    }
}
