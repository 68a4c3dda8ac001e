//! L6: at most one client with a live lease holds a lock, and writes of former holders fail.
//!
//! [`crate::clients::history::lock`] defines this exactly.
//!
//! The answers of the services Lock and Election must be true at the revision in their headers:
//!  - After Lock, the client's key is the oldest key of the lock. After Unlock, it does not exist.
//!  - Campaign names the revision at which the candidate's key was created or found. When the
//!    candidate is elected, there is no older key.

use holdfast_core::api::query::{Answer, AnswerBody, OpAnswer};
use holdfast_core::api::request::{KeyRange, Op, Range};
use holdfast_core::id::LeaseId;

use super::l1_not_early;
use crate::clients::history::Outcome;
use crate::clients::history::lock::{Event, Lock};
use crate::clients::pair::Pair;
use crate::clients::workload::lock::{
    LockCall, LockResult, PROCLAIMED, key, lease_of, oldest, result_of, wish, wish_of,
};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The lock, as the answers to clients describe it.
#[derive(Default)]
pub(in crate::laws) struct LocksGuard(Lock);

impl Checker for LocksGuard {
    const ID: &'static str = "L6";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Committed { op, .. } => match op {
                Op::LeaseGrant { id: lease, .. } => self.0.add(Event::Ended { lease: lease.0 }),
                Op::LeaseRevoke { id: lease } => self.0.add(Event::Ended { lease: lease.0 }),
                Op::DeleteRange(delete) => self.ended(lease_of(&delete.keys.start)),
                Op::Txn(txn) => match wish_of(txn) {
                    Some(LockCall::Resign(lease, _)) => self.ended(Some(lease)),
                    _ => Ok(()),
                },
                _ => Ok(()),
            },
            Seen::Returned { op } => {
                let record = scene.history.record(*op);
                if let Some((lease, until)) = l1_not_early::promise(scene, record) {
                    self.0.add(Event::Lives { lease: lease.0, until: until.0 })?;
                }
                let Outcome::Answered(answer) = &record.outcome else { return Ok(()) };
                if let Some(wish) = wish(&record.query).filter(|_| record.multi_step) {
                    scene.compared();
                    return self.served(scene, wish, answer);
                }
                let event = match result_of(&record.query, &record.outcome) {
                    Some(LockResult::Holds { lease, token }) => {
                        Event::Holds { lease, token, now: scene.now.0 }
                    }
                    Some(LockResult::Wrote(token)) => {
                        Event::Wrote { token, revision: answer.header.revision.0 }
                    }
                    Some(LockResult::Waits | LockResult::Lost) | None => return Ok(()),
                };
                scene.compared();
                self.0.add(event)
            }
            _ => Ok(()),
        }
    }
}

impl LocksGuard {
    /// Records that the key of this lease may be removed, so its client may have lost the lock.
    fn ended(&mut self, lease: Option<LeaseId>) -> Verdict {
        lease.map_or(Ok(()), |lease| self.0.add(Event::Ended { lease: lease.0 }))
    }

    /// Checks an answer of the Lock or Election service.
    fn served(&mut self, scene: &Scene<'_>, wish: LockCall, answer: &Answer) -> Verdict {
        let (at, now) = (answer.header.revision, scene.now.0);
        let first = |at, range| {
            let found = scene.model.range(at, &range);
            found.kvs.iter().next().and_then(Pair::decode)
        };
        let own = |lease| first(at, Range::of(KeyRange::single(key(lease))));
        match wish {
            LockCall::Lock(lease) => match first(at, oldest()) {
                Some(owner) if owner.key == key(lease) => {
                    self.0.add(Event::Holds { lease: lease.0, token: owner.created, now })
                }
                owner => Err(format!("lease {lease} is given the lock at {at}, held by {owner:?}")),
            },
            LockCall::Campaign(lease) => {
                let AnswerBody::Txn(answer) = &answer.body else { return Ok(()) };
                let Some(OpAnswer::Put(token, _)) = answer.ops.first() else { return Ok(()) };
                match first(scene.model.revision(), oldest()) {
                    Some(older) if older.created < token.0 => Err(format!(
                        "lease {lease} is elected with the key of {token}, before {older:?}"
                    )),
                    _ => self.0.add(Event::Holds { lease: lease.0, token: token.0, now }),
                }
            }
            LockCall::Unlock(lease) => match own(lease) {
                None => Ok(()),
                Some(own) => Err(format!("unlocked at {at}, where there still is {own:?}")),
            },
            LockCall::Proclaim(lease, token) => match own(lease) {
                Some(own) if own.created == token && own.value == PROCLAIMED => Ok(()),
                own => Err(format!("proclaimed at {at} under {token}, where there is {own:?}")),
            },
            LockCall::Resign(lease, token) => match own(lease).filter(|own| own.created == token) {
                None => Ok(()),
                Some(own) => Err(format!("resigned at {at}, where there still is {own:?}")),
            },
        }
    }
}
