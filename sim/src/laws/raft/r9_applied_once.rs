//! R9: each request is applied at most once, and a member applies every entry in order.
//!
//! No two commands of the log have the same request id. A member's next entry always follows the
//! last entry of its state.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::id::{Index, RequestId};
use holdfast_core::node::fact::Fact;

use crate::laws::{Checker, Scene, Seen, Verdict};

/// The ids of all applied requests, and the last entry that each member has applied.
#[derive(Default)]
pub(in crate::laws) struct AppliedOnce {
    applied: BTreeSet<RequestId>,
    places: BTreeMap<usize, Index>,
}

impl Checker for AppliedOnce {
    const ID: &'static str = "R9";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            // Commands of the cluster itself have the sequence number 0, and may be repeated.
            Seen::Committed { id, op, .. } if id.sequence != 0 => {
                scene.compared();
                match self.applied.insert(*id) {
                    true => Ok(()),
                    false => Err(format!("{id} is applied a second time: {op:?}")),
                }
            }
            Seen::Booted { member, view, .. } => {
                self.places.insert(*member, view.mark().applied.index);
                Ok(())
            }
            Seen::Fact { member, fact: Fact::SnapshotInstalled { at } } => {
                self.places.insert(*member, at.index);
                Ok(())
            }
            Seen::Fact { member, fact: Fact::Applied { at, .. } } => {
                self.applies(*member, at.index)
            }
            _ => Ok(()),
        }
    }
}

impl AppliedOnce {
    fn applies(&mut self, member: usize, index: Index) -> Verdict {
        let last = self.places.insert(member, index);
        match last {
            Some(last) if last.next() != index => {
                Err(format!("member {member} applies {index} after {last}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::Identity;
    use holdfast_core::id::{Incarnation, MemberId, Position, Revision};

    use super::*;
    use crate::laws::trial::{Trial, put};

    fn committed(checker: &mut AppliedOnce, sequence: u64) -> Verdict {
        let id = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence };
        let (who, op) = (&Identity::default(), &put("a", "x"));
        let at = Position::new(1, 1);
        Trial::default().see(checker, &Seen::Committed { id, who, op, step: 0, at })
    }

    fn applied(checker: &mut AppliedOnce, index: u64) -> Verdict {
        let (at, revision) = (Position::new(index, 1), Revision(1));
        let fact = &Fact::Applied { at, digest: 0, revision };
        Trial::default().see(checker, &Seen::Fact { member: 0, fact })
    }

    #[test]
    fn a_request_is_applied_once() {
        let mut checker = AppliedOnce::default();
        for sequence in [1, 2, 0, 0, 3] {
            committed(&mut checker, sequence).expect("each is new, or the cluster's own");
        }
        assert!(committed(&mut checker, 2).is_err());
    }

    #[test]
    fn a_member_must_not_skip_or_repeat_an_entry() {
        let mut checker = AppliedOnce::default();
        for index in [4, 5, 6] {
            applied(&mut checker, index).expect("one after the other");
        }
        let installed = &Fact::SnapshotInstalled { at: Position::new(20, 1) };
        let seen = Seen::Fact { member: 0, fact: installed };
        Trial::default().see(&mut checker, &seen).expect("a snapshot may jump");
        applied(&mut checker, 21).expect("it goes on there");
        assert!(applied(&mut checker, 21).is_err(), "twice");
        assert!(applied(&mut checker, 23).is_err(), "one left out");
    }
}
