//! K6: exactly the transactions that could write a key twice are refused for that reason.
//!
//! Two operations of one branch must not write the same key, including the operations of nested
//! transactions. The two branches of a nested transaction may, because only one of them runs.
//! Deletes may overlap other deletes.
//!
//! The checker compares each pair of operations. The server merges sets of keys instead. K1 checks
//! that transactions are atomic, and that the branch that is not taken has no effect.

use bytes::Bytes;
use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{KeyRange, Op, Txn, TxnOp};

use crate::clients::history::Outcome;
use crate::laws::{Checker, Scene, Seen, Verdict};

pub(in crate::laws) struct DuplicateKeys;

impl Checker for DuplicateKeys {
    const ID: &'static str = "K6";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Committed { op: Op::Txn(txn), .. } if writes_twice(txn) => {
                Err(format!("is applied, and may write a key twice: {txn:?}"))
            }
            Seen::Returned { op } => {
                let record = scene.history.record(*op);
                let Query::Txn(txn) = &record.query else { return Ok(()) };
                let verdict = check(scene, txn, &record.outcome);
                verdict.map_err(|what| format!("request {} {what}: {txn:?}", op.0))
            }
            _ => Ok(()),
        }
    }
}

fn check(scene: &Scene<'_>, txn: &Txn, outcome: &Outcome) -> Verdict {
    let twice = writes_twice(txn);
    let judged = match outcome {
        Outcome::Answered(_) => true,
        Outcome::Rejected(why) => *why != Rejection::NotSupportedForLearner,
        Outcome::Pending | Outcome::Unknown => false,
    };
    if twice && judged {
        scene.compared();
    }
    match outcome {
        Outcome::Answered(_) if twice => Err("is answered, and may write a key twice".into()),
        // A learner refuses all transactions without examining them.
        Outcome::Rejected(Rejection::NotSupportedForLearner) => Ok(()),
        Outcome::Rejected(why) if twice != (*why == Rejection::DuplicateKey) => {
            let may = if twice { "may" } else { "cannot" };
            Err(format!("{may} write a key twice, and is refused: {why}"))
        }
        _ => Ok(()),
    }
}

fn writes_twice(txn: &Txn) -> bool {
    [&txn.success, &txn.failure].into_iter().any(|branch| meets_itself(branch))
}

fn meets_itself(ops: &[TxnOp]) -> bool {
    let inner = ops.iter().any(|op| matches!(op, TxnOp::Txn(inner) if writes_twice(inner)));
    let writes: Vec<Vec<Write<'_>>> = ops.iter().map(writes).collect();
    let mut pairs = writes.iter().enumerate().flat_map(|(n, one)| {
        writes[..n].iter().flatten().flat_map(move |before| one.iter().map(move |op| (before, op)))
    });
    inner || pairs.any(|(before, op)| meet(before, op))
}

enum Write<'a> {
    Put(&'a Bytes),
    Removal(&'a KeyRange),
}

/// All writes of an operation, including both branches of a transaction.
fn writes(op: &TxnOp) -> Vec<Write<'_>> {
    match op {
        TxnOp::Range(_) => Vec::new(),
        TxnOp::Put(put) => vec![Write::Put(&put.key)],
        TxnOp::DeleteRange(delete) => vec![Write::Removal(&delete.keys)],
        TxnOp::Txn(txn) => txn.success.iter().chain(&txn.failure).flat_map(writes).collect(),
    }
}

fn meet(one: &Write<'_>, other: &Write<'_>) -> bool {
    match (one, other) {
        (Write::Put(one), Write::Put(other)) => one == other,
        (Write::Put(key), Write::Removal(keys)) | (Write::Removal(keys), Write::Put(key)) => {
            keys.contains(key)
        }
        (Write::Removal(_), Write::Removal(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::query::{AnswerBody, TxnAnswer};
    use holdfast_core::api::request::DeleteRange;
    use holdfast_core::id::Revision;

    use super::*;
    use crate::laws::trial::{Trial, answered, key, plain};

    fn put(name: &'static str) -> TxnOp {
        TxnOp::Put(plain(name, "x"))
    }

    fn remove(name: &'static str) -> TxnOp {
        TxnOp::DeleteRange(DeleteRange { keys: KeyRange::single(key(name)), prev_kv: false })
    }

    fn txn(success: Vec<TxnOp>, failure: Vec<TxnOp>) -> Txn {
        Txn { compares: Vec::new(), success, failure }
    }

    fn nested(success: Vec<TxnOp>, failure: Vec<TxnOp>) -> TxnOp {
        TxnOp::Txn(Box::new(txn(success, failure)))
    }

    fn verdict(txn: &Txn, outcome: Outcome) -> Verdict {
        Trial::default().returns(&mut DuplicateKeys, Query::Txn(txn.clone()), outcome)
    }

    #[test]
    fn exactly_the_transactions_that_write_a_key_twice_must_be_refused_as_duplicates() {
        let twice = [
            txn(vec![put("a"), put("a")], vec![]),
            txn(vec![], vec![put("a"), remove("a")]),
            txn(vec![put("a"), nested(vec![], vec![put("a")])], vec![]),
            txn(vec![nested(vec![put("b"), put("b")], vec![])], vec![]),
        ];
        let once = [
            txn(vec![put("a")], vec![put("a")]),
            txn(vec![remove("a"), remove("a"), put("b")], vec![]),
            txn(vec![nested(vec![put("a")], vec![put("a")])], vec![]),
        ];
        let done = || answered(Revision(2), AnswerBody::Txn(TxnAnswer::default()));
        let refused = Outcome::Rejected(Rejection::DuplicateKey);
        for txn in twice {
            verdict(&txn, refused.clone()).expect("it is right to refuse it");
            assert!(verdict(&txn, done()).is_err(), "{txn:?} is let through");
            let other = Outcome::Rejected(Rejection::EmptyKey);
            assert!(verdict(&txn, other).is_err(), "{txn:?} is refused for another reason");
        }
        for txn in once {
            verdict(&txn, done()).expect("it is right to carry it out");
            assert!(verdict(&txn, refused.clone()).is_err(), "{txn:?} may be refused");
        }
    }
}
