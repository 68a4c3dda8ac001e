//! R1: each term has at most one leader (thesis 3.2, election safety).

use std::collections::BTreeMap;

use holdfast_core::id::Term;

use crate::laws::{Checker, Scene, Seen, Verdict};

/// The leader of each term.
#[derive(Default)]
pub(in crate::laws) struct OneLeader(BTreeMap<Term, usize>);

impl Checker for OneLeader {
    const ID: &'static str = "R1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        if let Seen::Forced { .. } = seen {
            // A member that is forced to continue alone may not know the latest terms of the lost
            // members.
            self.0.clear();
        }
        let Seen::Elected { member, term, .. } = seen else { return Ok(()) };
        scene.compared();
        match self.0.insert(*term, *member) {
            Some(other) if other != *member => {
                Err(format!("members {other} and {member} both lead in {term}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::laws::trial::{NoLog, Trial};

    #[test]
    fn a_term_has_one_leader() {
        let trial = Trial::default();
        let mut checker = OneLeader::default();
        let mut elect = |member, term| {
            trial.see(&mut checker, &Seen::Elected { member, term: Term(term), terms: &NoLog })
        };
        elect(0, 4).expect("nobody led in it before");
        elect(0, 4).expect("it is the same member");
        elect(1, 5).expect("it is a later term");
        assert!(elect(2, 4).is_err(), "member 0 led in it");
    }
}
