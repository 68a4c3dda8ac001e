//! L2: a lease that nobody renews expires in time.
//!
//! The checker begins when faults have ended and clients send no new requests. From then on, each
//! lease must end when its TTL has passed since its last renewal, or since the last election. At
//! the end of the run, which is later than any TTL, no lease may be left.
//!
//! Leases are revoked in batches, and each revocation takes as long as a write. So a lease may end
//! later if there are many.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::request::Op;
use holdfast_core::id::LeaseId;
use holdfast_core::node::fact::Fact;

use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::laws::{Checker, Scene, Seen, Verdict, seconds};

#[derive(Default)]
pub(in crate::laws) struct DoesExpire {
    /// When the faults and client requests ended, or the time of the last election if that is later.
    quiet: Option<Moment>,
    /// The TTL of each lease, and the time of its grant or last renewal.
    leases: BTreeMap<LeaseId, (i64, Moment)>,
}

impl Checker for DoesExpire {
    const ID: &'static str = "L2";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Quiet => self.quiet = Some(scene.now),
            Seen::Elected { .. } => self.quiet = self.quiet.map(|_| scene.now),
            Seen::Fact { fact: Fact::LeaseRenewed { id, .. }, .. } => {
                if let Some((_, since)) = self.leases.get_mut(id) {
                    *since = scene.now;
                }
            }
            Seen::Committed { op, step, .. } if scene.is_done(*step) => match op {
                Op::LeaseGrant { id, ttl } => {
                    self.leases.insert(*id, (*ttl, scene.now));
                }
                Op::LeaseExpire { id, .. } => return self.expired(scene, *id),
                _ => {}
            },
            Seen::Settled => {
                scene.compared();
                if !scene.model.leases().is_empty() {
                    let leases = scene.model.leases();
                    return Err(format!("leases that should have expired: {leases:?}"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl DoesExpire {
    fn expired(&mut self, scene: &Scene<'_>, id: LeaseId) -> Verdict {
        let lease = self.leases.remove(&id);
        let (Some(quiet), Some((ttl, since))) = (self.quiet, lease) else { return Ok(()) };
        scene.compared();
        let slowest = scene.swarm.rates.iter().copied().fold(RATE_TRUE, u64::min);
        let ttl = seconds(ttl);
        let whole = (ttl + scene.swarm.limits.election_timeout) * RATE_TRUE as u32 / slowest as u32;
        let others = Duration::from_millis(100) * scene.model.leases().len() as u32;
        let latency = &scene.swarm.latency;
        let stalls = if latency.stalls > 0 { latency.stall * 2 } else { Duration::ZERO };
        let due = quiet.max(since).after(whole + PROMPT + stalls + others);
        match scene.now > due {
            true => Err(format!("lease {id} of {ttl:?} should have expired by {due}")),
            false => Ok(()),
        }
    }
}

/// The longest time that a revocation takes without faults, on a disk that does not stall.
const PROMPT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::Op;
    use holdfast_core::id::LeaseId;

    use super::*;
    use crate::laws::trial::Trial;

    #[test]
    fn no_lease_may_be_left_at_the_end_of_a_run() {
        let mut trial = Trial::default();
        trial.commit(Op::LeaseGrant { id: LeaseId(7), ttl: 3 });
        assert!(trial.see(&mut DoesExpire::default(), &Seen::Settled).is_err());
        trial.commit(Op::LeaseRevoke { id: LeaseId(7) });
        trial.see(&mut DoesExpire::default(), &Seen::Settled).expect("it is gone");
    }
}
