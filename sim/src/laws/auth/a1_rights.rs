//! A1: a command takes effect only if its user has the permission at that point of the log.
//!
//! The identity in a command is that of the client who sent the request.
//!
//! Requests that do not go through the log are left out: A4 checks watches, A5 reads and other
//! local requests, and A6 and A7 passwords and tokens.

use holdfast_core::api::auth::AuthQuery;
use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, Op};
use holdfast_core::id::RequestId;

use crate::clients::history::{OpId, Outcome, Record};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// This checker needs no state, because the model keeps all past states of the users.
pub(in crate::laws) struct Rights;

impl Checker for Rights {
    const ID: &'static str = "A1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Committed { id, who, op, .. } => check_identity(scene, *id, who, op),
            Seen::Returned { op } => {
                let record = scene.history.record(*op);
                check_outcome(scene, *op, record).map_err(|what| {
                    let user = record.user.as_deref().unwrap_or("nobody");
                    format!("request {} of {user} ({:?}): {what}", op.0, record.query)
                })
            }
            _ => Ok(()),
        }
    }
}

/// Whether a request was refused for lack of permission.
fn is_about_rights(rejection: Rejection) -> bool {
    matches!(
        rejection,
        Rejection::PermissionDenied | Rejection::UserEmpty | Rejection::AuthOldRevision
    )
}

/// Checks that a command has the identity of its client, and an auth revision that has existed.
fn check_identity(scene: &Scene<'_>, id: RequestId, who: &Identity, op: &Op) -> Verdict {
    let Some(request) = scene.requests.ops.get(&id) else {
        return Ok(()); // R8 checks the commands of the cluster itself
    };
    if id.member.0 == 0
        && who.user.is_empty()
        && matches!(op, Op::LeaseGrant { .. } | Op::LeaseRevoke { .. } | Op::Compact { .. })
    {
        return Ok(()); // etcd checks the user of these requests before it proposes them
    }
    let record = scene.history.record(*request);
    scene.compared();
    let user = record.user.as_deref().unwrap_or_default();
    let nobody = *who == Identity::default();
    if !nobody && (who.user != user.as_bytes() || who.is_system()) {
        return Err(format!("{op:?} of {user:?} is carried out as {who:?}"));
    }
    let newest = scene.model.users().revision();
    if who.auth_revision > newest {
        return Err(format!("{op:?} is of auth revision {}, {newest} is now", who.auth_revision));
    }
    Ok(())
}

fn check_outcome(scene: &Scene<'_>, op: OpId, record: &Record) -> Verdict {
    if matches!(record.query, Query::Auth(AuthQuery::Authenticate { .. })) {
        return Ok(());
    }
    let Some(place) = scene.requests.steps.get(&op) else { return Ok(()) };
    if matches!(record.outcome, Outcome::Answered(_) | Outcome::Rejected(_)) {
        scene.compared();
    }
    let verdict = &scene.model.steps()[*place].verdict;
    match (&record.outcome, verdict) {
        (Outcome::Answered(_), Err(refusal)) if is_about_rights(*refusal) => {
            Err(format!("was carried out, the oracle refuses it: {refusal}"))
        }
        (Outcome::Rejected(refusal), Ok(_)) if is_about_rights(*refusal) => {
            Err(format!("was refused ({refusal}), the oracle allows it"))
        }
        _ => Ok(()),
    }
}
