//! L1: a lease never expires early.
//!
//! Its TTL counts from the time at which the client *sent* the last grant or renewal that was
//! confirmed. Time is measured with the true clock. The TTL is shortened by the highest drift that
//! a member's clock may have.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::query::AnswerBody;
use holdfast_core::api::request::Op;
use holdfast_core::id::LeaseId;

use crate::clients::history::{Outcome, Record};
use crate::hardware::clock::Moment;
use crate::laws::{Checker, Scene, Seen, Verdict};

/// For each lease id: the time until which the lease must live, and when its previous lease ended.
#[derive(Default)]
pub(in crate::laws) struct NotEarly {
    promised: BTreeMap<i64, Moment>,
    ended: BTreeMap<i64, Moment>,
}

/// The lease that an answer grants or renews, and the time until which it must live.
pub(in crate::laws) fn promise(scene: &Scene<'_>, record: &Record) -> Option<(LeaseId, Moment)> {
    let Outcome::Answered(answer) = &record.outcome else { return None };
    let (AnswerBody::LeaseGrant { id, ttl } | AnswerBody::LeaseKeepAlive { id, ttl }) =
        &answer.body
    else {
        return None;
    };
    let ttl = Duration::from_secs(u64::try_from(*ttl).ok().filter(|ttl| *ttl > 0)?);
    Some((*id, record.invoked.after(scene.shortest(ttl))))
}

impl Checker for NotEarly {
    const ID: &'static str = "L1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Returned { op } => {
                let record = scene.history.record(*op);
                if let Some((id, until)) = promise(scene, record) {
                    // A request sent before an earlier lease with this id ended may have renewed
                    // that earlier lease.
                    if self.ended.get(&id.0).is_none_or(|ended| record.invoked > *ended) {
                        let promised = self.promised.entry(id.0).or_default();
                        *promised = (*promised).max(until);
                    }
                }
            }
            Seen::Committed {
                op: op @ (Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. }),
                step,
                ..
            } if scene.is_done(*step) => {
                self.ended.insert(id.0, scene.now);
                let promised = self.promised.remove(&id.0);
                let expired =
                    matches!(op, Op::LeaseExpire { .. }) && !scene.model.may_expire_early(*id);
                let Some(until) = promised.filter(|_| expired) else { return Ok(()) };
                scene.compared();
                if scene.now < until {
                    return Err(format!("lease {id} was promised until {until}"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
