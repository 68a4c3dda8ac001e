//! R8: members apply only commands that a client or the cluster itself has requested.
//!
//! A command must also match its request, and must have no effect if its client was told of a
//! refusal. Lease expiries, automatic alarms, digests, and what members publish about themselves
//! belong to the cluster.

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, AuthQuery};
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::Op;

use crate::clients::history::{Outcome, Record};
use crate::clients::workload::lock;
use crate::clients::workload::lock::LockCall;
use crate::laws::{Checker, Scene, Seen, Verdict};

pub(in crate::laws) struct NothingUnasked;

impl Checker for NothingUnasked {
    const ID: &'static str = "R8";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Committed { id, who, op, step, .. } = seen else { return Ok(()) };
        let Some(request) = scene.requests.ops.get(id) else {
            return match op {
                Op::LeaseExpire { .. }
                | Op::Publish { .. }
                | Op::Started { .. }
                | Op::ClusterVersion(_)
                | Op::Raise(_)
                | Op::LeaseCheckpoint(_)
                | Op::Audit(_)
                | Op::Takeover(_)
                | Op::Member(MemberChange::ForceNew { .. } | MemberChange::BeginHistory(_))
                | Op::Alarm(AlarmOp::Raise { automatic: true, .. } | AlarmOp::Clear { .. })
                    if who.is_system() =>
                {
                    Ok(())
                }
                // Commands that an etcd or the operator of a take-over has issued need no client request.
                _ if id.member.0 == 0 && scene.model.is_from_etcd() => Ok(()),
                Op::Member(_) if who.is_system() && scene.model.is_from_etcd() => Ok(()),
                _ => Err(format!("{id} was never asked: {op:?} of {who:?}")),
            };
        };
        scene.compared();
        let Record { query, multi_step, outcome, .. } = scene.history.record(*request);
        // A login or a multi-step call can put several commands into the log.
        let whole = !*multi_step && !matches!(op, Op::Auth(AuthOp::Authenticate { .. }));
        if let Outcome::Rejected(refusal) = outcome
            && whole
            && scene.is_done(*step)
        {
            return Err(format!("{id} was refused ({refusal}), and is applied: {op:?}"));
        }
        if asks_for(query, op) || *multi_step && goes_on(query, op) {
            Ok(())
        } else {
            Err(format!("{id} asked {query:?}, applied {op:?}"))
        }
    }
}

/// Whether a call may propose `op` after its first command. A failed or cancelled Lock or Campaign
/// deletes its key. A Campaign overwrites its key if the key has another value.
fn goes_on(query: &Query, op: &Op) -> bool {
    match (lock::wish(query), op) {
        (Some(LockCall::Lock(lease)), Op::DeleteRange(removal)) => *removal == lock::removal(lease),
        (Some(LockCall::Campaign(lease)), Op::Txn(txn)) => {
            let wish = lock::wish_of(txn);
            matches!(wish, Some(LockCall::Resign(own, _) | LockCall::Proclaim(own, _)) if own == lease)
        }
        _ => false,
    }
}

fn asks_for(query: &Query, op: &Op) -> bool {
    match (query, op) {
        (Query::Write(Write::Put(asked)), Op::Put(applied)) => asked == applied,
        (Query::Write(Write::DeleteRange(asked)), Op::DeleteRange(applied)) => asked == applied,
        (Query::Txn(asked), Op::Txn(applied)) => asked == applied,
        (Query::Write(Write::Compact { revision, .. }), Op::Compact { revision: applied }) => {
            *revision == applied.0
        }
        (
            Query::Write(Write::LeaseGrant { id, ttl }),
            Op::LeaseGrant { id: applied, ttl: granted },
        ) => (id.0 == 0 || id == applied) && granted >= ttl,
        (Query::Write(Write::LeaseRevoke { id }), Op::LeaseRevoke { id: applied }) => id == applied,
        (Query::Write(Write::AlarmList), Op::AlarmList) => true,
        (Query::Write(Write::Alarm(asked)), Op::Alarm(applied)) => asked == applied,
        (Query::Write(Write::MemberChange(asked)), Op::Member(applied)) => asked == applied,
        (Query::Write(Write::MemberAdd { peer_urls, is_learner }), Op::Member(applied)) => {
            matches!(
                applied,
                MemberChange::Add { peer_urls: urls, is_learner: learner, .. }
                    if urls == peer_urls && learner == is_learner
            )
        }
        (Query::Auth(asked), Op::Auth(applied)) => calls_for(asked, applied),
        _ => false,
    }
}

/// Whether an auth command matches its request. The log must have a password's hash, not the password.
fn calls_for(asked: &AuthQuery, applied: &AuthOp) -> bool {
    match (asked, applied) {
        (AuthQuery::Op(asked), applied) => asked == applied,
        (AuthQuery::Authenticate { name, .. }, AuthOp::Authenticate { user, .. }) => name == user,
        (
            AuthQuery::UserAdd { name, password },
            AuthOp::UserAdd { name: applied, password: hash, no_password: false },
        )
        | (
            AuthQuery::UserChangePassword { name, password },
            AuthOp::UserChangePassword { name: applied, password: Some(hash) },
        ) => name == applied && password != hash,
        _ => false,
    }
}
