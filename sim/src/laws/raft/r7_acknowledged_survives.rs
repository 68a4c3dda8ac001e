//! R7: the log of each new leader contains all acknowledged writes.
//!
//! Entries that the leader's checkpoint covers may be missing (thesis 3.2, leader completeness).

use std::collections::BTreeSet;

use holdfast_core::id::{Position, Term};

use crate::laws::{Checker, Scene, Seen, Verdict};

/// The entries with acknowledged writes, and the latest term that has had a leader.
#[derive(Default)]
pub(in crate::laws) struct AcknowledgedSurvives {
    entries: BTreeSet<(u64, Position)>,
    latest: Term,
}

impl Checker for AcknowledgedSurvives {
    const ID: &'static str = "R7";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Replied { op } => {
                let Some(step) = scene.requests.steps.get(op) else {
                    return Err(format!("request {} is acknowledged and in nobody's log", op.0));
                };
                let entry = scene.log.partition_point(|entry| entry.steps_after <= *step);
                if let Some(entry) = scene.log.get(entry) {
                    self.entries.insert((entry.at.index.0, entry.at));
                }
            }
            // A member that is forced to continue alone may not know the latest terms of the lost
            // members.
            Seen::Forced { .. } => {
                self.latest = Term(0);
            }
            // Late votes can elect a leader of an old term. No member follows it.
            Seen::Elected { term, .. } if *term < self.latest => {}
            Seen::Elected { member, term, terms } => {
                self.latest = *term;
                let checkpoint = terms.checkpoint();
                for (index, at) in
                    self.entries.iter().rev().take_while(|(index, _)| *index > checkpoint.0)
                {
                    scene.compared();
                    let found = terms.term_at(at.index);
                    if found != Some(at.term) {
                        return Err(format!(
                            "{at} was acknowledged, and member {member}, elected in {term}, has \
                             {found:?} at {index}"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
