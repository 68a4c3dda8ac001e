//! L10: a lease that reuses the id of an earlier lease has its own time and its own keys.
//!
//! On every member, such a lease exists from its grant to its own end, with its own TTL, and with
//! the keys that were attached after the grant. It expires no earlier than its TTL after the grant.
//! A pending expiry of the earlier lease does not end it.
//!
//! Leases with new ids are left out: L1, L3 and L4 check their time, and R6 their keys.
//!
//! Worked example: lease 1 has expired, and the leader proposes its end. Meanwhile one client
//! revokes the lease, and another client grants a new one with the same id. If the log has both
//! commands before the leader's proposal, the proposal must do nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::request::Op;
use holdfast_core::id::LeaseId;
use holdfast_core::machine;
use holdfast_core::store::View;

use crate::hardware::clock::Moment;
use crate::laws::possible_states::Newest;
use crate::laws::{Checker, Scene, Seen, Verdict, seconds};

/// The lifetime of one lease, from the command that grants it to the command that ends it.
#[derive(Clone, Copy, Debug)]
struct Life {
    granted: Moment,
    ttl: i64,
    from: usize,
    to: usize,
}

#[derive(Default)]
pub(in crate::laws) struct GrantedAnew {
    lives: BTreeMap<LeaseId, Vec<Life>>,
    /// The commands that grant or end a lease. Each member's state is checked after each of them.
    marks: Vec<(usize, LeaseId)>,
    newest: Newest,
}

impl Checker for GrantedAnew {
    const ID: &'static str = "L10";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Committed { op, step, .. } => return self.follow_log(scene, op, *step),
            Seen::Published { member, view, .. } => {
                let before = Newest::steps(scene, self.newest.of(*member));
                let now = Newest::steps(scene, view.mark().applied.index);
                let first = self.marks.partition_point(|(steps, _)| *steps <= before);
                let passed = self.marks[first..].iter().take_while(|(steps, _)| *steps <= now);
                for id in passed.map(|(_, id)| *id).collect::<BTreeSet<_>>() {
                    self.check(scene, *view, now, id)
                        .map_err(|what| format!("lease {id} on member {member}: {what}"))?;
                }
            }
            _ => {}
        }
        self.newest.see(seen, std::iter::empty());
        Ok(())
    }
}

impl GrantedAnew {
    fn follow_log(&mut self, scene: &Scene<'_>, op: &Op, step: usize) -> Verdict {
        let done = scene.is_done(step);
        let (id, expires) = match op {
            Op::LeaseGrant { id, ttl } if done => {
                let life = Life { granted: scene.now, ttl: *ttl, from: step + 1, to: usize::MAX };
                self.lives.entry(*id).or_default().push(life);
                self.marks.push((step + 1, *id));
                return Ok(());
            }
            Op::LeaseRevoke { id } => (*id, false),
            Op::LeaseExpire { id, .. } => (*id, true),
            _ => return Ok(()),
        };
        self.marks.push((step + 1, id));
        let Some(lives) = self.lives.get_mut(&id).filter(|_| done) else { return Ok(()) };
        let anew = lives.len() > 1;
        let Some(last) = lives.last_mut() else { return Ok(()) };
        last.to = step + 1;
        if !anew || !expires || scene.model.may_expire_early(id) {
            return Ok(());
        }
        scene.compared();
        let shortest = scene.shortest(seconds(last.ttl));
        match scene.now < last.granted.after(shortest) {
            true => Err(format!("lease {id} was granted anew and has expired too early: {last:?}")),
            false => Ok(()),
        }
    }

    /// Checks the TTL and the keys of a lease in a member's state after `steps` commands.
    fn check(&self, scene: &Scene<'_>, view: &dyn View, steps: usize, id: LeaseId) -> Verdict {
        let lives = self.lives.get(&id).map_or(&[][..], |lives| &lives[..]);
        // A recovering member may publish a state from before the first grant of this id. In a
        // restored cluster, that state may have a lease with this id that came from the archive.
        if lives.len() < 2 || steps < lives[0].from {
            return Ok(());
        }
        scene.compared();
        let life = lives.iter().find(|life| (life.from..life.to).contains(&steps));
        let (found, wanted) = (machine::lease_ttl(view, id), life.map(|life| life.ttl));
        if found != wanted {
            return Err(format!(
                "its TTL is {found:?}, and should be {wanted:?} after {steps} commands: {lives:?}"
            ));
        }
        let mut keys = Vec::new();
        machine::lease_keys(view, id, &mut |key| {
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        let wanted = scene.model.lease_keys_after(steps, id.0);
        match keys == wanted {
            true => Ok(()),
            false => Err(format!("its keys are {keys:?}, and should be {wanted:?}")),
        }
    }
}
