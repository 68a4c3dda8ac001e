//! R12: a member that has lost its data is ignored by the others, never leads, and stops.
//!
//! Such a member has also lost its votes and acknowledgements, but comes back under its old id.

use std::collections::BTreeSet;

use crate::laws::{Checker, Scene, Seen, Verdict};

/// The members that have lost their data, and those of them that are running.
#[derive(Default)]
pub(in crate::laws) struct LostData {
    lost: BTreeSet<usize>,
    running: BTreeSet<usize>,
}

impl Checker for LostData {
    const ID: &'static str = "R12";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Wiped { member } => {
                self.lost.insert(*member);
            }
            Seen::Booted { member, .. } if self.lost.contains(member) => {
                self.running.insert(*member);
            }
            Seen::Stopped { member } => {
                self.running.remove(member);
            }
            Seen::AcceptedFromWiped { member, from } => {
                return Err(format!(
                    "member {member} listens to member {from}, which has lost its data"
                ));
            }
            Seen::Elected { member, term, .. } if self.lost.contains(member) => {
                return Err(format!("member {member} leads in {term} and has lost its data"));
            }
            Seen::Settled => {
                self.lost.iter().for_each(|_| scene.compared());
                if let Some(member) = self.running.first() {
                    return Err(format!("member {member} has lost its data and still runs"));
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
    fn a_member_that_has_lost_its_data_must_be_ignored_and_must_stop() {
        let trial = Trial::default();
        let mut checker = LostData::default();
        for seen in [Seen::Wiped { member: 1 }, Seen::Settled] {
            trial.see(&mut checker, &seen).expect("it does not run");
        }
        assert!(trial.see(&mut checker, &Seen::AcceptedFromWiped { member: 0, from: 1 }).is_err());
        checker.running.insert(1);
        assert!(trial.see(&mut checker, &Seen::Settled).is_err(), "it still runs");
        trial.see(&mut checker, &Seen::Stopped { member: 1 }).expect("it may stop");
        trial.see(&mut checker, &Seen::Settled).expect("it has stopped");
    }
}
