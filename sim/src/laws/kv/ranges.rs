//! Finds all ranges in a client's answer, together with the model's results, for K3 and K5.
//!
//! It leaves out transaction answers that have another form than the model's, because K1 reports
//! them.

use holdfast_core::api::query::{AnswerBody, OpAnswer, Query, RangeAnswer, TxnAnswer};
use holdfast_core::api::request::{Range, Txn, TxnOp};
use holdfast_core::id::Revision;

use crate::clients::history::{OpId, Outcome};
use crate::laws::Scene;

pub(in crate::laws) struct AnsweredRange {
    pub range: Range,
    pub answer: RangeAnswer,
    pub expected: RangeAnswer,
}

/// All ranges in the answer of a request.
pub(in crate::laws) fn answered_ranges(scene: &Scene<'_>, op: OpId) -> Vec<AnsweredRange> {
    let record = scene.history.record(op);
    let Outcome::Answered(answer) = &record.outcome else { return Vec::new() };
    let revision = answer.header.revision;
    // The model has no such state. K1 and K2 report this.
    if revision > scene.model.revision() {
        return Vec::new();
    }
    let mut all = Vec::new();
    match (&record.query, &answer.body) {
        (Query::Range(range), AnswerBody::Range(received)) => {
            let expected = scene.model.range(revision, range);
            all.push(AnsweredRange { range: range.clone(), answer: received.clone(), expected });
        }
        (Query::Txn(txn), AnswerBody::Txn(received)) => {
            if let Some(expected) = expected(scene, op, revision, txn) {
                of_txn(txn, received, &expected, &mut all);
            }
        }
        _ => {}
    }
    all
}

/// The model's answer to a transaction: the result in the log, or for a transaction of reads the
/// result at its revision.
fn expected(scene: &Scene<'_>, op: OpId, read_at: Revision, txn: &Txn) -> Option<TxnAnswer> {
    if txn.is_read_only() {
        return Some(scene.model.read_txn(read_at, txn));
    }
    let step = scene.requests.steps.get(&op)?;
    match &scene.model.steps()[*step].verdict {
        Ok((_, AnswerBody::Txn(expected))) => Some(expected.clone()),
        _ => None,
    }
}

fn of_txn(txn: &Txn, received: &TxnAnswer, expected: &TxnAnswer, all: &mut Vec<AnsweredRange>) {
    if received.succeeded != expected.succeeded {
        return;
    }
    let branch = if received.succeeded { &txn.success } else { &txn.failure };
    for ((op, received), expected) in branch.iter().zip(&received.ops).zip(&expected.ops) {
        match (op, received, expected) {
            (TxnOp::Range(range), OpAnswer::Range(_, answer), OpAnswer::Range(_, expected)) => {
                let (answer, expected) = (answer.clone(), expected.clone());
                all.push(AnsweredRange { range: range.clone(), answer, expected });
            }
            (TxnOp::Txn(inner), OpAnswer::Txn(received), OpAnswer::Txn(expected)) => {
                of_txn(inner, received, expected, all);
            }
            _ => {}
        }
    }
}

/// The revisions of all ranges in a request, including both branches of each transaction.
pub(in crate::laws) fn named(query: &Query) -> Vec<i64> {
    fn of_txn(txn: &Txn, all: &mut Vec<i64>) {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => all.push(range.revision),
                TxnOp::Txn(inner) => of_txn(inner, all),
                TxnOp::Put(_) | TxnOp::DeleteRange(_) => {}
            }
        }
    }
    let mut all = Vec::new();
    match query {
        Query::Range(range) => all.push(range.revision),
        Query::Txn(txn) => of_txn(txn, &mut all),
        _ => {}
    }
    all
}
