//! A5: reads, lease renewals and maintenance calls need the permission in the member's state.
//!
//! These requests do not go through the log. The member allows or refuses them by a state that it
//! had between the request and the answer. For a linearizable read, this state must not be older
//! than the request. A4 checks watches, and A7 checks tokens.
//!
//! Worked example: `u1` may write `k/`, and `k/1` is attached to lease 7. `u1` may renew lease 7
//! until somebody attaches the key `x` to it.

use std::collections::BTreeMap;

use holdfast_core::api::query::{Answer, AnswerBody, Query};
use holdfast_core::api::rejection::Rejection;

use crate::clients::history::{OpId, Outcome};
use crate::laws::possible_states::{Newest, PossibleStates};
use crate::laws::{Checker, Scene, Seen, Verdict};
use crate::model::Model;

#[derive(Default)]
pub(in crate::laws) struct LocalRights {
    newest: Newest,
    asked: BTreeMap<OpId, PossibleStates>,
}

impl Checker for LocalRights {
    const ID: &'static str = "A5";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        self.newest.see(seen, self.asked.values_mut());
        match seen {
            Seen::Asked { op } if is_judged(&scene.history.record(*op).query) => {
                self.asked.insert(*op, self.newest.open(scene.history.record(*op).member));
                Ok(())
            }
            Seen::Returned { op } => match self.asked.remove(op) {
                Some(span) => self.check_rights(scene, *op, span),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Whether a member checks this call's permission against its own state, outside the log.
fn is_judged(query: &Query) -> bool {
    if let Query::Txn(txn) = query {
        return txn.is_read_only();
    }
    matches!(
        query,
        Query::Range(_)
            | Query::LeaseKeepAlive { .. }
            | Query::LeaseTimeToLive { .. }
            | Query::LeaseLeases
            | Query::MemberList { .. }
            | Query::Status
            | Query::Hash
            | Query::HashKv { .. }
            | Query::Defragment
            | Query::Downgrade(_)
            | Query::MoveLeader { .. }
    )
}

/// Whether `user` may make a call in the state after `steps` commands.
fn may(model: &Model, steps: usize, user: &str, query: &Query) -> bool {
    let users = model.users_after(steps);
    match query {
        Query::Range(range) => users.may_read(user, &range.keys),
        Query::Txn(txn) => users.may_read_txn(user, txn),
        Query::LeaseKeepAlive { id } => {
            users.may_renew(user, || model.lease_keys_after(steps, id.0))
        }
        Query::LeaseTimeToLive { id, keys: true } => {
            users.may_list(user, || model.lease_keys_after(steps, id.0))
        }
        Query::LeaseLeases => users.may_list(user, || model.attached_after(steps, |id| id != 0)),
        Query::LeaseTimeToLive { .. } | Query::MemberList { .. } | Query::Status => {
            users.may_ask(user)
        }
        _ => users.may_administer(user),
    }
}

impl LocalRights {
    fn check_rights(&self, scene: &Scene<'_>, op: OpId, span: PossibleStates) -> Verdict {
        let record = scene.history.record(op);
        let user = record.user.as_deref().unwrap_or_default();
        let allowed = match &record.outcome {
            // A lease that has ended has no keys to check. The leader may know of the end earlier
            // than the member.
            Outcome::Answered(Answer {
                body: AnswerBody::LeaseTimeToLive { granted: ..=0, .. },
                ..
            }) => return Ok(()),
            Outcome::Answered(_) => true,
            Outcome::Rejected(
                Rejection::PermissionDenied | Rejection::UserEmpty | Rejection::UserNotFound,
            ) => false,
            Outcome::Rejected(Rejection::AuthOldRevision) => {
                return Err(format!("request {} is told of an old auth revision", op.0));
            }
            _ => return Ok(()),
        };
        scene.compared();
        let (first, last) = self.newest.close(scene, span).into_inner();
        let linearizable = match &record.query {
            Query::Range(range) => !range.serializable,
            Query::Txn(txn) => !txn.is_serializable(),
            _ => false,
        };
        let states = if linearizable { first.max(record.steps_before) } else { first }..=last;
        if states.clone().any(|steps| may(scene.model, steps, user, &record.query) == allowed) {
            return Ok(());
        }
        let verdict = if allowed { "answered" } else { "refused" };
        Err(format!(
            "request {} of {user:?} ({:?}) is {verdict}, which no state of member {} after {states:?} commands does",
            op.0, record.query, record.member
        ))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::{KeyRange, Op, Put, Range};
    use holdfast_core::id::LeaseId;

    use super::*;
    use crate::laws::trial::{plain, with_users};

    #[test]
    fn a_renewal_needs_write_permission_on_all_attached_keys_and_a_hash_needs_root() {
        let mut model = with_users(true);
        let nobody = model.steps().len();
        let attach = |key, lease| Op::Put(Put { lease: LeaseId(lease), ..plain(key, "") });
        let grant = |id| Op::LeaseGrant { id: LeaseId(id), ttl: 9 };
        for op in [grant(7), attach("k/1", 7), attach("x", 7), grant(8), attach("k/2", 8)] {
            assert!(model.apply(&op).verdict.is_ok());
        }
        let now = model.steps().len();
        let renew = |id| Query::LeaseKeepAlive { id: LeaseId(id) };
        for (steps, user, query, expected) in [
            (now, "root", renew(7), true),
            (now, "u", renew(7), false),
            (nobody, "u", renew(7), true),
            (now, "u", renew(8), true),
            (now, "", renew(8), false),
            (now, "u", Query::LeaseTimeToLive { id: LeaseId(7), keys: true }, false),
            (now, "u", Query::LeaseTimeToLive { id: LeaseId(8), keys: true }, true),
            (now, "u", Query::LeaseTimeToLive { id: LeaseId(7), keys: false }, true),
            (now, "", Query::LeaseTimeToLive { id: LeaseId(7), keys: false }, false),
            (now, "u", Query::LeaseLeases, false),
            (nobody, "u", Query::LeaseLeases, true),
            (now, "u", Query::Range(Range::of(KeyRange::single("k/1"))), true),
            (now, "u", Query::Range(Range::of(KeyRange::single("x"))), false),
            (now, "root", Query::Hash, true),
            (now, "u", Query::Hash, false),
            (now, "", Query::Defragment, false),
            (0, "", Query::Defragment, true),
        ] {
            let found = may(&model, steps, user, &query);
            assert_eq!(found, expected, "{user:?} after {steps}: {query:?}");
        }
    }
}
