//! K1: writes and linearizable reads are strictly serializable, judged by their revisions.
//!
//! The log gives each write its place, and the model gives the write's result. The header of a read
//! names the revision that was read. Each answer must equal the model's answer at that revision. No
//! answer may be older than a revision that any client knew when the request was sent.
//!
//! Unknown outcomes need no guess, because the log shows whether a request took effect.
//!
//! Other checkers of strict serializability search for an order that explains all answers. Here the
//! log gives the order, so each answer is compared with it, also for transactions over several
//! keys. If the log as the checkers see it, or the revisions, were wrong, K1b would find that for
//! registers.

use holdfast_core::api::auth::{AuthQuery, AuthReply};
use holdfast_core::api::query::{Answer, AnswerBody, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;

use crate::clients::history::{OpId, Outcome, Record};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// This checker needs no state, because `Scene` has the log and the revisions that clients know.
pub(in crate::laws) struct StrictSerializability;

impl Checker for StrictSerializability {
    const ID: &'static str = "K1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Returned { op } = seen else { return Ok(()) };
        let record = scene.history.record(*op);
        let checked = match &record.outcome {
            Outcome::Answered(answer) => check_answer(scene, *op, record, answer),
            Outcome::Rejected(rejection) => check_rejection(scene, *op, record, *rejection),
            Outcome::Pending | Outcome::Unknown => Ok(()),
        };
        checked.map_err(|what| {
            format!("request {} of client {} ({:?}): {what}", op.0, record.client, record.query)
        })
    }
}

fn check_answer(scene: &Scene<'_>, op: OpId, record: &Record, answer: &Answer) -> Verdict {
    match &record.query {
        Query::Range(range) if range.serializable => Ok(()),
        Query::RangePiece(_) => Ok(()),
        Query::Txn(txn) if txn.is_serializable() => Ok(()),
        Query::Range(range) => {
            read_at(scene, record, answer)?;
            let expected = scene.model.range(answer.header.revision, range);
            equal(&AnswerBody::Range(expected), &answer.body)
        }
        Query::Txn(txn) if txn.is_read_only() => {
            read_at(scene, record, answer)?;
            let expected = scene.model.read_txn(answer.header.revision, txn);
            equal(&AnswerBody::Txn(expected), &answer.body)
        }
        // For a Lock or Election call, only the revision is checked here. L6 checks the rest.
        Query::Txn(_) | Query::Write(Write::DeleteRange(_)) if record.multi_step => {
            read_at(scene, record, answer)
        }
        Query::Txn(_) | Query::Write(_) | Query::Auth(_) => check_write(scene, op, record, answer),
        Query::MemberList { linearizable } => {
            let since = if *linearizable { record.steps_before } else { 0 };
            let AnswerBody::MemberList(received) = &answer.body else { return Ok(()) };
            scene.compared();
            match scene.model.members_since(since).any(|members| members.values().eq(received)) {
                true => Ok(()),
                false => Err(format!("told {received:?}, who were not the members meanwhile")),
            }
        }
        Query::LeaseKeepAlive { .. }
        | Query::LeaseTimeToLive { .. }
        | Query::LeaseLeases
        | Query::Downgrade(_)
        | Query::HashKv { .. }
        | Query::Hash
        | Query::Defragment
        | Query::MoveLeader { .. }
        | Query::Status => Ok(()),
    }
}

/// Checks that the revision of a linearizable read exists, and is not older than the revisions that
/// clients knew before.
fn read_at(scene: &Scene<'_>, record: &Record, answer: &Answer) -> Verdict {
    scene.compared();
    let revision = answer.header.revision;
    if revision < record.floor {
        return Err(format!("read at {revision}, but {} was known when it was sent", record.floor));
    }
    exists(scene, revision)
}

fn exists(scene: &Scene<'_>, revision: Revision) -> Verdict {
    let newest = scene.model.revision();
    if revision > newest {
        Err(format!("read at {revision}, the log ends at {newest}"))
    } else {
        Ok(())
    }
}

fn check_write(scene: &Scene<'_>, op: OpId, record: &Record, answer: &Answer) -> Verdict {
    scene.compared();
    let Some(place) = scene.requests.steps.get(&op) else {
        return Err("answered, but not in the log".into());
    };
    if *place < record.steps_before {
        return Err("took effect before it was asked".into());
    }
    let step = &scene.model.steps()[*place];
    let (revision, body) =
        step.verdict.as_ref().map_err(|rejection| format!("should be refused: {rejection}"))?;
    // As in etcd, answers about the membership have no revision.
    let of_members =
        matches!(record.query, Query::Write(Write::MemberAdd { .. } | Write::MemberChange(_)));
    if answer.header.revision != *revision && !of_members {
        return Err(format!("answered {}, the oracle {revision}", answer.header.revision));
    }
    if *revision < record.floor {
        return Err(format!("took place at {revision}, {} was known before", record.floor));
    }
    match (body, &answer.body) {
        // Tokens are not compared: a token ends with its log entry's index, which the model does
        // not know. Answers over HTTP/2 have no auth revision.
        (AnswerBody::Auth(expected), AnswerBody::Auth(received)) => match (expected, received) {
            (
                AuthReply::Authenticated { revision, .. },
                AuthReply::Authenticated { revision: received, .. },
            ) if revision == received || *received == 0 => Ok(()),
            _ => equal(body, &answer.body),
        },
        _ => equal(body, &answer.body),
    }
}

fn equal(expected: &AnswerBody, received: &AnswerBody) -> Verdict {
    if expected == received {
        Ok(())
    } else {
        Err(format!("told {received:?}, the oracle {expected:?}"))
    }
}

/// Checks that the model refuses the command for the same reason. The refusal of a read must be
/// justified in some state between the request and its answer.
fn check_rejection(scene: &Scene<'_>, op: OpId, record: &Record, rejection: Rejection) -> Verdict {
    if matches!(record.query, Query::Auth(AuthQuery::Authenticate { .. })) {
        // Refused logins are left to A6.
        return Ok(());
    }
    if let Some(place) = scene.requests.steps.get(&op) {
        scene.compared();
        return match &scene.model.steps()[*place].verdict {
            Err(expected) if *expected == rejection => Ok(()),
            verdict => Err(format!("refused with {rejection}, the oracle says {verdict:?}")),
        };
    }
    let Query::Range(range) = &record.query else { return Ok(()) };
    if matches!(rejection, Rejection::Compacted | Rejection::FutureRevision) {
        scene.compared();
    }
    let since = &scene.model.steps()[record.steps_before.saturating_sub(1)..];
    let revisions = since.iter().map(|step| step.revision.0);
    match rejection {
        Rejection::Compacted if !scene.model.is_gone(Revision(range.revision)) => {
            Err(format!("refused as compacted, which goes to {}", scene.model.compacted()))
        }
        // A serializable read may use any older state.
        Rejection::FutureRevision if !range.serializable => match revisions.min() {
            Some(oldest) if range.revision <= oldest => {
                Err(format!("refused as in the future, but {oldest} was there"))
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}
