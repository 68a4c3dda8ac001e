//! Builds small operation histories for the tests of the checkers.

use std::time::Duration;

use super::Checker;
use crate::faults::history::{Answer, Call, Consistency, Operation, Outcome, Txn, Version};

pub(super) fn pair(key: &str, value: &str, revision: i64) -> Version {
    Version {
        key: key.into(),
        value: Some(value.into()),
        revision,
        created: revision,
        puts: 1,
        lease: 0,
    }
}

pub(super) fn call(call: Call, revision: i64, seen: &[Version]) -> Operation {
    let mut answer = Answer { revision, seen: seen.to_vec(), ..Answer::default() };
    if let Call::Txn(txn) = &call {
        answer.written = txn.writes.iter().map(|write| txn.version(write, revision)).collect();
    }
    let (began, ended, outcome) = (Duration::ZERO, Duration::ZERO, Outcome::Answered(answer));
    Operation { client: 0, member: 0, began, ended, call, outcome }
}

pub(super) fn txn(txn: Txn, revision: i64, seen: &[Version]) -> Operation {
    call(Call::Txn(txn), revision, seen)
}

pub(super) fn put(key: &str, value: &str, revision: i64) -> Operation {
    txn(Txn::put(key.into(), value.into()), revision, &[])
}

pub(super) fn delete(key: &str, revision: i64) -> Operation {
    txn(Txn::delete(key.into()), revision, &[])
}

pub(super) fn get(key: &str, revision: i64, seen: &[Version]) -> Operation {
    call(Call::Get { key: key.into() }, revision, seen)
}

pub(super) fn list(prefix: &str, revision: i64, seen: &[Version]) -> Operation {
    let consistency = Consistency::Linearizable;
    call(Call::List { prefix: prefix.into(), consistency }, revision, seen)
}

pub(super) fn watch(prefix: &str, from: i64, to: i64, events: &[Version]) -> Operation {
    call(Call::Watch { prefix: prefix.into(), from }, to, events)
}

pub(super) fn unknown(operation: Operation) -> Operation {
    Operation { outcome: Outcome::Unknown("timeout".into()), ..operation }
}

pub(super) fn missed(mut operation: Operation) -> Operation {
    if let Outcome::Answered(answer) = &mut operation.outcome {
        answer.has_missed = true;
        answer.written.clear();
    }
    operation
}

/// Sets the times of an operation, in milliseconds.
pub(super) fn during(operation: Operation, began: u64, ended: u64) -> Operation {
    let (began, ended) = (Duration::from_millis(began), Duration::from_millis(ended));
    Operation { began, ended, ..operation }
}

/// Gives consecutive times to the operations that have none.
pub(super) fn in_order(operations: impl IntoIterator<Item = Operation>) -> Vec<Operation> {
    let timed = |(at, operation): (u64, Operation)| match operation.ended.is_zero() {
        true => during(operation, 10 * at, 10 * at + 5),
        false => operation,
    };
    (0..).zip(operations).map(timed).collect()
}

#[track_caller]
pub(super) fn legal(checker: &Checker, operations: impl IntoIterator<Item = Operation>) {
    let verdict = (checker.check)(&in_order(operations));
    assert!(verdict.judged > 0 && verdict.anomalies.is_empty(), "{verdict:?}");
}

/// Asserts that there is one anomaly, which has this text. Returns the operations that show it.
#[track_caller]
pub(super) fn only(
    checker: &Checker,
    operations: impl IntoIterator<Item = Operation>,
    text: &str,
) -> Vec<usize> {
    let mut verdict = (checker.check)(&in_order(operations));
    assert!(matches!(&verdict.anomalies[..], [one] if one.text.contains(text)), "{verdict:?}");
    verdict.anomalies.remove(0).operations
}
