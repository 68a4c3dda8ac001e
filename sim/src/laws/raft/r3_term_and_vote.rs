//! R3: a member never returns to an earlier term, and votes for one candidate in a term.
//!
//! This also holds across restarts: a member restarts in the last term in which it has sent a
//! message, or in a later one.

use std::collections::BTreeMap;

use holdfast_core::id::{MemberId, Term};
use holdfast_core::message::{Message, RaftKind};

use crate::laws::{Checker, Scene, Seen, Verdict};

/// The highest term in which each member has sent a message, and its votes.
#[derive(Default)]
pub(in crate::laws) struct TermAndVote {
    spoken: BTreeMap<usize, Term>,
    votes: BTreeMap<(usize, Term), MemberId>,
}

impl Checker for TermAndVote {
    const ID: &'static str = "R3";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Booted { member, term, .. } => {
                let Some(spoken) = self.spoken.get(member) else { return Ok(()) };
                scene.compared();
                if spoken > term {
                    return Err(format!("member {member} spoke in {spoken}, restarts in {term}"));
                }
            }
            // The other members ignore a wiped member (R12). A member with an older disk returns
            // only when its forgotten votes and acknowledgements can do no harm
            // (`faults/older_copy.rs`). R1, R2 and R7 check that.
            Seen::Wiped { member } | Seen::Restored { member } => {
                self.spoken.remove(member);
                self.votes.retain(|(voter, _), _| voter != member);
            }
            Seen::Said { member, to, message: Message::Raft(message) } => {
                // A pre-vote message contains a term that the member has not entered yet.
                if !matches!(
                    message.kind,
                    RaftKind::RequestPreVote | RaftKind::RequestPreVoteResponse
                ) {
                    let spoken = self.spoken.entry(*member).or_default();
                    *spoken = (*spoken).max(message.term);
                }
                if message.kind == RaftKind::RequestVoteResponse && !message.reject {
                    let voted = *self.votes.entry((*member, message.term)).or_insert(*to);
                    if voted != *to {
                        let term = message.term;
                        return Err(format!(
                            "member {member} votes for {voted} and {to} in {term}"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
