//! L5: a lease renewal succeeds only if the lease exists.
//!
//! The lease must exist in the committed state at some moment between the request and the answer.
//! The answer may say that there is no lease only if it was missing at such a moment. The same
//! holds for requests for the remaining time. K9 checks lists of leases and of their keys, and L9
//! checks the remaining time itself.

use std::collections::BTreeMap;

use holdfast_core::api::query::{AnswerBody, Query};
use holdfast_core::api::request::Op;
use holdfast_core::id::{LeaseId, Revision};

use crate::clients::history::Outcome;
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The lifetime of one lease: the numbers of commands at its grant and at its end.
#[derive(Clone, Copy, Debug)]
struct Life {
    from: usize,
    to: usize,
    /// The revision at which its keys were deleted, if it had any.
    end: Option<Revision>,
}

/// All leases that have had each id, in the order of their grants.
#[derive(Default)]
pub(in crate::laws) struct KeepaliveAlive(BTreeMap<LeaseId, Vec<Life>>);

impl Checker for KeepaliveAlive {
    const ID: &'static str = "L5";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Committed { op: Op::LeaseGrant { id, .. }, step, .. } if scene.is_done(*step) => {
                let life = Life { from: step + 1, to: usize::MAX, end: None };
                self.0.entry(*id).or_default().push(life);
            }
            Seen::Committed {
                op: Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. },
                step,
                ..
            } => {
                let life = self.0.get_mut(id).and_then(|lives| lives.last_mut());
                if let (Some(life), Ok(_)) = (life, &scene.model.steps()[*step].verdict) {
                    let revision = |steps: usize| scene.model.steps()[steps].revision;
                    let before = step.checked_sub(1).map_or(Revision::EMPTY, revision);
                    life.end = Some(revision(*step)).filter(|end| *end > before);
                    life.to = step + 1;
                }
            }
            Seen::Returned { op } => {
                let record = scene.history.record(*op);
                let Outcome::Answered(answer) = &record.outcome else { return Ok(()) };
                let (id, ttl) = match &answer.body {
                    AnswerBody::LeaseKeepAlive { id, ttl } => (id, ttl),
                    AnswerBody::LeaseTimeToLive { id, granted, .. } => (id, granted),
                    _ => return Ok(()),
                };
                scene.compared();
                if matches!(record.query, Query::LeaseKeepAlive { .. }) && *ttl > 0 {
                    self.check_revision(*id, answer.header.revision)?;
                }
                let window = (record.steps_before, scene.model.steps().len());
                self.check((*id, *ttl), window)
                    .map_err(|what| format!("request {}: {what}", op.0))?;
            }
            _ => {}
        }
        Ok(())
    }
}

impl KeepaliveAlive {
    /// Checks that the renewed lease's keys were not already revoked at the answer's revision.
    fn check_revision(&self, id: LeaseId, received: Revision) -> Verdict {
        let lives = self.0.get(&id).map_or(&[][..], |lives| &lives[..]);
        match lives.iter().all(|life| life.end.is_some_and(|end| end <= received))
            && !lives.is_empty()
        {
            false => Ok(()),
            true => Err(format!(
                "lease {id} is kept alive at {received}, where it has ended: {lives:?}"
            )),
        }
    }

    /// Checks whether a lease existed. `asked` and `now` are the numbers of commands at the request
    /// and at the answer.
    fn check(&self, (id, ttl): (LeaseId, i64), (asked, now): (usize, usize)) -> Verdict {
        let lives = self.0.get(&id).map_or(&[][..], |lives| &lives[..]);
        if ttl > 0 && !lives.iter().any(|life| life.to > asked) {
            return Err(format!(
                "lease {id} is kept alive and was gone before: {lives:?}, {asked}"
            ));
        }
        if ttl <= 0 && lives.iter().any(|life| life.from <= asked && life.to > now) {
            return Err(format!("lease {id} is said to be gone and lived throughout: {lives:?}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref as only;

    use holdfast_core::api::query::Query;
    use holdfast_core::api::request::Identity;
    use holdfast_core::id::{Incarnation, MemberId, Position, RequestId};

    use super::*;
    use crate::laws::trial::{Trial, answered, put};

    /// The checker's verdict on a renewal that returns `ttl`. The commands `before` precede the
    /// request, and the commands `between` lie between the request and the answer.
    fn verdict(before: &[Op], between: &[Op], ttl: i64) -> Verdict {
        let (mut trial, mut checker) = (Trial::default(), KeepaliveAlive::default());
        let mut commit = |trial: &mut Trial, op: &Op| {
            let step = trial.commit(op.clone());
            let id = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 };
            let (who, at) = (&Identity::SYSTEM, Position::new(1, 1));
            trial.see(&mut checker, &Seen::Committed { id, who, op, step, at })
        };
        before.iter().try_for_each(|op| commit(&mut trial, op))?;
        let op = trial.ask(Query::LeaseKeepAlive { id: LeaseId(7) });
        between.iter().try_for_each(|op| commit(&mut trial, op))?;
        trial.answer(op, answered(Revision(1), AnswerBody::LeaseKeepAlive { id: LeaseId(7), ttl }));
        trial.see(&mut checker, &Seen::Returned { op })
    }

    #[test]
    fn a_renewal_must_report_what_was_true_at_some_moment_between_request_and_answer() {
        let grant = Op::LeaseGrant { id: LeaseId(7), ttl: 3 };
        let revoke = Op::LeaseRevoke { id: LeaseId(7) };
        let other = put("a", "x");
        let gone = [grant.clone(), revoke.clone()];
        verdict(only(&grant), only(&other), 3).expect("it lives");
        verdict(only(&grant), only(&revoke), 3).expect("it lived");
        verdict(only(&grant), only(&revoke), 0).expect("it is gone");
        verdict(&gone, only(&grant), 3).expect("it lives again");
        verdict(&gone, only(&grant), 0).expect("it was gone");
        assert!(verdict(&gone, only(&other), 3).is_err(), "gone before the question");
        assert!(verdict(&[], only(&other), 3).is_err(), "never granted");
        assert!(verdict(only(&grant), only(&other), 0).is_err(), "it lived throughout");
    }
}
