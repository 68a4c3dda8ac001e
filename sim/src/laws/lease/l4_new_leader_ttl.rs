//! L4: a new leader gives each lease at least its TTL, or the remaining time noted in the log.
//!
//! A new leader does not know which renewals earlier leaders have confirmed. So a lease may expire
//! only after this time has passed since the leader's election and since the lease's grant. Time is
//! measured with the true clock. The remaining time is shortened by the highest drift that a
//! member's clock may have.

use std::collections::BTreeMap;

use holdfast_core::api::request::Op;
use holdfast_core::id::{Index, LeaseId, Term};

use crate::hardware::clock::Moment;
use crate::laws::{Checker, Scene, Seen, Verdict, seconds};

#[derive(Default)]
pub(in crate::laws) struct NewLeaderTtl {
    elected: BTreeMap<Term, Moment>,
    granted: BTreeMap<LeaseId, Granted>,
}

struct Granted {
    when: Moment,
    ttl: i64,
    /// The entry of the grant.
    at: Index,
    /// The lease checkpoints in the log, as (term, remaining seconds). A remaining time of 0 clears
    /// the checkpoint.
    notes: Vec<(Term, i64)>,
}

impl Checker for NewLeaderTtl {
    const ID: &'static str = "L4";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Elected { term, .. } => {
                self.elected.insert(*term, scene.now);
                Ok(())
            }
            Seen::Committed { op: Op::LeaseGrant { id, ttl }, step, at, .. }
                if scene.is_done(*step) =>
            {
                let (when, ttl, at, notes) = (scene.now, *ttl, at.index, Vec::new());
                self.granted.insert(*id, Granted { when, ttl, at, notes });
                Ok(())
            }
            Seen::Committed { op: Op::LeaseCheckpoint(notes), at, .. } => {
                for note in notes {
                    let known = self.granted.get_mut(&note.id);
                    if let Some(granted) = known.filter(|granted| granted.at == note.granted) {
                        granted.notes.push((at.term, note.left));
                    }
                }
                Ok(())
            }
            Seen::Committed { op: Op::LeaseRevoke { id }, step, .. } if scene.is_done(*step) => {
                self.granted.remove(id);
                Ok(())
            }
            Seen::Committed { op: Op::LeaseExpire { id, .. }, step, at, .. }
                if scene.is_done(*step) =>
            {
                let Some(granted) = self.granted.remove(id) else { return Ok(()) };
                let elected =
                    self.elected.get(&at.term).filter(|_| !scene.model.may_expire_early(*id));
                let Some(elected) = elected else { return Ok(()) };
                scene.compared();
                let before = granted.notes.iter().rev().find(|(term, _)| *term < at.term);
                let left = before.map(|(_, left)| *left).filter(|left| *left > 0);
                // A new leader extends each lease, so the remaining time that it logs can exceed the TTL.
                // The state keeps at most the TTL, and the next leader adds the extension again.
                let ttl = left.unwrap_or(granted.ttl).min(granted.ttl);
                let granted = granted.when;
                let shortest = scene.shortest(seconds(ttl));
                let since = granted.max(*elected);
                match scene.now < since.after(shortest) {
                    true => Err(format!(
                        "lease {id} of {ttl} s, granted {granted}, is found expired by the leader \
                         elected {elected} in {}",
                        at.term
                    )),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::Identity;
    use holdfast_core::id::{Incarnation, MemberId, Position, RequestId};

    use super::*;
    use crate::laws::trial::{NoLog, Trial};

    const EXPIRE: Op = Op::LeaseExpire { id: LeaseId(7), granted: Index(1) };
    const REVOKE: Op = Op::LeaseRevoke { id: LeaseId(7) };

    /// The checker's verdict if a lease of 3 s is granted at 1 s, a leader is elected at `elected`
    /// s, and the lease ends at `ended` s.
    fn verdict(elected: u64, ended: u64, end: Op) -> Verdict {
        let (mut trial, mut checker) = (Trial::default(), NewLeaderTtl::default());
        let mut commit = |trial: &mut Trial, second, op: Op| {
            trial.now = Moment(second * 1_000_000_000);
            let step = trial.commit(op.clone());
            let id = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 0 };
            let (who, at) = (&Identity::SYSTEM, Position::new(1, 2));
            trial.see(&mut checker, &Seen::Committed { id, who, op: &op, step, at })?;
            let term = Term(2);
            trial.now = Moment(elected * 1_000_000_000);
            trial.see(&mut checker, &Seen::Elected { member: 0, term, terms: &NoLog })
        };
        commit(&mut trial, 1, Op::LeaseGrant { id: LeaseId(7), ttl: 3 })?;
        commit(&mut trial, ended, end)
    }

    #[test]
    fn a_lease_must_last_its_whole_ttl_after_the_election_and_after_the_grant() {
        verdict(10, 13, EXPIRE).expect("the whole TTL after the election");
        verdict(0, 4, EXPIRE).expect("the whole TTL after the grant");
        verdict(10, 11, REVOKE).expect("a client may revoke when it likes");
        assert!(verdict(10, 11, EXPIRE).is_err(), "one second after the election");
        assert!(verdict(0, 2, EXPIRE).is_err(), "one second after the grant");
    }
}
