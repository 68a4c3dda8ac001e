//! E1: no edge serves an older state or term than another edge of its member has served.
//!
//! K2 checks the same with the answers that clients get. But a client needs time for a round trip,
//! and no simulated time passes between two steps of the router. So this checker examines the edges
//! between these steps, as a client without any delay would. Answers, watch events and response
//! headers all come from the state that it examines.

use std::collections::BTreeMap;

use holdfast_core::id::{Index, Term};

use crate::laws::{Checker, Scene, Seen, Verdict};

/// For each running member: the edge that last checked its mailbox, with that edge's last entry and term.
#[derive(Default)]
pub(in crate::laws) struct EdgesInStep(BTreeMap<usize, (usize, Index, Term)>);

impl Checker for EdgesInStep {
    const ID: &'static str = "E1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match *seen {
            Seen::Booted { member, .. } => drop(self.0.remove(&member)),
            Seen::EdgeLooked { member, edge, applied, term } => {
                let before = self.0.insert(member, (edge, applied, term));
                let Some((other, entry, then)) = before else { return Ok(()) };
                scene.compared();
                if applied < entry || term < then {
                    return Err(format!(
                        "edge {edge} of member {member} serves entry {applied} in {term}, after \
                         edge {other} has served entry {entry} in {then}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::laws::trial::Trial;

    #[test]
    fn no_edge_may_serve_an_older_state_or_term_than_another_edge_of_its_member() {
        let after_the_first = |member, applied, term| {
            let (trial, mut checker) = (Trial::default(), EdgesInStep::default());
            let first = Seen::EdgeLooked { member: 0, edge: 1, applied: Index(7), term: Term(3) };
            trial.see(&mut checker, &first).expect("it is the first");
            let (applied, term) = (Index(applied), Term(term));
            trial.see(&mut checker, &Seen::EdgeLooked { member, edge: 2, applied, term })
        };
        after_the_first(0, 7, 3).expect("it is the same");
        after_the_first(1, 6, 2).expect("another member may lag");
        assert!(after_the_first(0, 6, 3).is_err(), "the state goes back");
        assert!(after_the_first(0, 8, 2).is_err(), "the term goes back");
    }
}
