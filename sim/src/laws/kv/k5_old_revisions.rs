//! K5: a read at an old revision returns exactly that revision, or is rightly refused.
//!
//! This also holds for reads inside transactions.
//!
//! A read may be refused as compacted only if its revision is compacted or skipped, and as a future revision
//! only if its revision did not exist yet. A revision that was compacted before the request was
//! sent must be refused. A read of the newest revision may be refused only if its answer is sent in
//! pieces, and that revision is compacted between two pieces.
//!
//! A read at a skipped revision must be refused. A writing transaction is exempt if its member has not
//! applied the raise yet. Only this world sends it one: a real member takes no call until it has applied
//! an entry of its own, which follows the raise in the log.

use std::collections::BTreeMap;

use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;

use super::k3_range_options;
use super::ranges::{answered_ranges, named};
use crate::clients::history::{OpId, Outcome, Record};
use crate::laws::{Checker, Scene, Seen, Verdict};

#[derive(Default)]
pub(in crate::laws) struct OldRevisions {
    /// The revision that each member has applied.
    applied: BTreeMap<usize, Revision>,
    /// For each open transaction, that revision of its member when it was sent.
    sent_at: BTreeMap<OpId, Revision>,
}

impl Checker for OldRevisions {
    const ID: &'static str = "K5";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Booted { member, view, .. } | Seen::Published { member, view, .. } => {
                self.applied.insert(*member, view.mark().revision);
            }
            Seen::Asked { op } => {
                let Record { member, query, .. } = scene.history.record(*op);
                let applied = self.applied.get(member).filter(|_| matches!(query, Query::Txn(_)));
                self.sent_at.extend(applied.map(|applied| (*op, *applied)));
            }
            _ => {}
        }
        let Seen::Returned { op } = seen else { return Ok(()) };
        let (record, sent_at) = (scene.history.record(*op), self.sent_at.remove(op));
        let named = named(&record.query);
        if named.is_empty() {
            return Ok(());
        }
        let newest = named.iter().all(|revision| *revision == 0);
        let checked = match record.outcome {
            Outcome::Rejected(rejection) if newest => check_overtaken(scene, record, rejection),
            _ if newest => Ok(()),
            Outcome::Answered(_) => check_answer(scene, *op, record, sent_at),
            Outcome::Rejected(rejection) => check_refusal(scene, *op, record, &named, rejection),
            Outcome::Pending | Outcome::Unknown => Ok(()),
        };
        checked.map_err(|what| format!("request {} ({:?}): {what}", op.0, record.query))
    }
}

fn check_answer(
    scene: &Scene<'_>,
    op: OpId,
    record: &Record,
    sent_at: Option<Revision>,
) -> Verdict {
    if let Some(place) = scene.requests.steps.get(&op) {
        scene.compared();
        if let Err(refusal) = &scene.model.steps()[*place].verdict {
            return Err(format!("was answered, the oracle refuses it: {refusal}"));
        }
    }
    let before = record.steps_before.checked_sub(1);
    let compacted = before.map_or(-1, |step| scene.model.steps()[step].compacted.0);
    let serializable = is_serializable(&record.query);
    let in_log = scene.requests.steps.contains_key(&op);
    for received in answered_ranges(scene, op).iter().filter(|received| received.range.revision > 0)
    {
        scene.compared();
        let revision = received.range.revision;
        if revision < compacted && !serializable && !in_log {
            return Err(format!("read at {revision}; compacted was {compacted} before"));
        }
        if let Some(first) = scene.model.skipped_to(Revision(revision))
            && !(in_log && sent_at.is_some_and(|applied| applied < first))
        {
            return Err(format!("read at {revision}, which the raise to {first} has skipped"));
        }
        k3_range_options::check(&received.range, &received.answer, &received.expected)
            .map_err(|what| format!("read at {revision}: {what}"))?;
    }
    Ok(())
}

/// Checks the refusal of a read at the newest revision. Only a RangeStream may be refused, and only
/// if a compaction passes its revision before the last message is read.
fn check_overtaken(scene: &Scene<'_>, record: &Record, rejection: Rejection) -> Verdict {
    if !matches!(rejection, Rejection::Compacted | Rejection::FutureRevision) {
        return Ok(());
    }
    scene.compared();
    let (there, compacted) = (newest_before(scene, record), scene.model.compacted().0);
    match record.multi_step && rejection == Rejection::Compacted && compacted > there {
        true => Ok(()),
        false => {
            Err(format!("refused ({rejection}), but {there} was there, compacted {compacted}"))
        }
    }
}

/// The revision of the oldest state that a read may use.
fn newest_before(scene: &Scene<'_>, record: &Record) -> i64 {
    if is_serializable(&record.query) {
        return 0;
    }
    let before = record.steps_before.checked_sub(1);
    before.map_or(1, |step| scene.model.steps()[step].revision.0)
}

fn is_serializable(query: &Query) -> bool {
    match query {
        Query::Range(range) => range.serializable,
        Query::Txn(txn) => txn.is_serializable(),
        _ => false,
    }
}

fn check_refusal(
    scene: &Scene<'_>,
    op: OpId,
    record: &Record,
    named: &[i64],
    rejection: Rejection,
) -> Verdict {
    if !matches!(rejection, Rejection::Compacted | Rejection::FutureRevision) {
        return Ok(());
    }
    scene.compared();
    if let Some(place) = scene.requests.steps.get(&op) {
        return match &scene.model.steps()[*place].verdict {
            Err(expected) if *expected == rejection => Ok(()),
            verdict => Err(format!("refused with {rejection}, the oracle says {verdict:?}")),
        };
    }
    let compacted = scene.model.compacted().0;
    if rejection == Rejection::Compacted {
        return match named.iter().any(|revision| scene.model.is_gone(Revision(*revision))) {
            true => Ok(()),
            false => Err(format!("refused as compacted, which goes to {compacted}")),
        };
    }
    let there = newest_before(scene, record);
    match named.iter().any(|revision| *revision > there) {
        true => Ok(()),
        false => Err(format!("refused as in the future, but {there} was there")),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::query::AnswerBody;
    use holdfast_core::api::request::{KeyRange, Op, Range, RangeEnd, Txn, TxnOp};

    use super::*;
    use crate::laws::trial::{Trial, answered, key, put};

    fn at(revision: i64) -> Range {
        let keys = KeyRange { start: key("a"), end: RangeEnd::Open };
        Range { revision, ..Range::of(keys) }
    }

    /// Revisions 2 to 6, compacted at revision 4.
    fn trial() -> Trial {
        let mut trial = Trial::after(["a", "b", "c", "a", "b"].map(|name| put(name, "x")));
        trial.commit(Op::Compact { revision: Revision(4) });
        trial
    }

    /// The checker's verdict on a read at revision `asked` that returns the state of revision
    /// `shown`.
    fn read(asked: i64, shown: i64) -> Verdict {
        let mut trial = trial();
        let body = AnswerBody::Range(trial.model.range(Revision(6), &at(shown)));
        trial.returns(
            &mut OldRevisions::default(),
            Query::Range(at(asked)),
            answered(Revision(6), body),
        )
    }

    fn refused(query: Query, rejection: Rejection) -> Verdict {
        trial().returns(&mut OldRevisions::default(), query, Outcome::Rejected(rejection))
    }

    #[test]
    fn a_read_must_return_the_requested_revision_and_never_a_compacted_one() {
        for revision in 4..=6 {
            read(revision, revision).expect("it can be read");
        }
        assert!(read(4, 5).is_err(), "another revision's pairs");
        assert!(read(5, 4).is_err(), "another revision's pairs");
        assert!(read(3, 3).is_err(), "compacted before it was asked");
    }

    #[test]
    fn a_refusal_as_compacted_or_as_future_revision_must_be_justified() {
        let inside = |revision| {
            let success = vec![TxnOp::Range(at(revision))];
            Query::Txn(Txn { compares: Vec::new(), success, failure: Vec::new() })
        };
        for query in [|n| Query::Range(at(n)), inside] {
            refused(query(3), Rejection::Compacted).expect("it is");
            refused(query(9), Rejection::FutureRevision).expect("it is");
            assert!(refused(query(4), Rejection::Compacted).is_err());
            assert!(refused(query(6), Rejection::FutureRevision).is_err());
        }
    }

    #[test]
    fn a_transaction_that_the_model_refuses_must_not_succeed() {
        let mut trial = trial();
        let put = TxnOp::Put(crate::laws::trial::plain("z", "y"));
        let success = vec![TxnOp::Range(at(3)), put];
        let txn = Txn { compares: Vec::new(), success, failure: Vec::new() };
        let op = trial.ask(Query::Txn(txn.clone()));
        trial.commit_of(op, Op::Txn(txn));
        let body = AnswerBody::Txn(holdfast_core::api::query::TxnAnswer::default());
        trial.answer(op, answered(Revision(6), body));
        assert!(trial.see(&mut OldRevisions::default(), &Seen::Returned { op }).is_err());
    }
}
