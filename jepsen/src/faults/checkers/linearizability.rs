//! Lets `porcupine-rs` search for a legal order of the operations on each register. The search uses
//! times and values, and no revisions.
//!
//! A write with an unknown outcome never ends, which makes the search long. Such a write is left
//! out if no client has seen its value: it then explains nothing, because values are unique and a
//! failed swap returns the value that it has found.
//!
//! Worked example: put 1 ends, put 2 begins and ends, and then a read returns 1. No order is legal.
//! All other operations are dropped from the report, because these three show the anomaly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use porcupine_rs::{CheckResult, Model, check_operations_timeout};

use super::timeline::Timeline;
use super::{Checker, Verdict};
use crate::faults::history::{Guard, Operation, area};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "linearizability",
    law: "Each operation on a register takes effect at one moment between its request and its answer.",
    needs: Some(Workload::Registers),
    check: |history| check(history, Duration::from_secs(30)),
};

/// The longest time for shrinking the anomaly of one register.
const SHRINKING_MAX: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Register;

/// The effect of an operation on a register, whose value is `None` while the key is missing.
#[derive(Clone, Debug)]
struct Access {
    position: usize,
    /// The values that the operation has seen in the register, by a read or by a successful compare.
    found: Vec<Option<String>>,
    /// A value that the register did not have: a swap has compared it with this value, and failed.
    not_found: Option<String>,
    written: Option<Option<String>>,
}

type Step = porcupine_rs::Operation<Register>;

impl Model for Register {
    type State = Option<String>;
    type Op = Access;
    type Metadata = ();

    fn init() -> Option<String> {
        None
    }

    fn step(state: &Option<String>, access: &Access) -> (bool, Option<String>) {
        let is_legal = access.found.iter().all(|found| found == state)
            && (access.not_found.is_none() || access.not_found != *state);
        (is_legal, access.written.as_ref().unwrap_or(state).clone())
    }
}

fn check(history: &[Operation], limit: Duration) -> Verdict {
    let mut verdict = Verdict::default();
    for (key, steps) in registers(history) {
        verdict.judged += steps.len();
        match check_operations_timeout(&steps, limit) {
            CheckResult::Ok => {}
            CheckResult::Unknown => {
                verdict.report(format!("undecided: the search for {key} took over {limit:?}"), []);
            }
            CheckResult::Illegal => {
                // Three small examples are enough, and shrinking takes time.
                let few = if verdict.anomalies.len() < 3 { shrink(steps) } else { continue };
                let text = format!("no order of these operations on {key} is legal");
                verdict.report(text, few.iter().map(|step| step.op.position));
            }
        }
    }
    verdict
}

fn registers(history: &[Operation]) -> BTreeMap<&str, Vec<Step>> {
    let mut registers = BTreeMap::new();
    for key in Timeline::of(history).keys(area::REGISTERS) {
        let all = history.iter().enumerate().filter_map(|(at, operation)| step(at, operation, key));
        let mut steps = Vec::from_iter(all);
        let seen: BTreeSet<_> = steps.iter().flat_map(|step| step.op.found.clone()).collect();
        let is_seen = |step: &Step| step.op.written.as_ref().is_some_and(|new| seen.contains(new));
        steps.retain(|step| step.return_time < i64::MAX || is_seen(step));
        registers.insert(key, steps);
    }
    registers
}

fn step(position: usize, operation: &Operation, key: &str) -> Option<Step> {
    let write = operation.writes().iter().find(|(own, _)| own == key);
    let written = write.filter(|_| !operation.has_failed()).map(|(_, value)| value.clone());
    let read = operation.answer().filter(|_| operation.is_linearizable() && operation.reads(key));
    if written.is_none() && read.is_none() {
        return None;
    }
    let mut found = Vec::from_iter(read.map(|answer| answer.value(key).map(str::to_owned)));
    let mut not_found = None;
    if let Some([Guard::Value(_, expected)]) = operation.txn().map(|txn| &txn.guards[..]) {
        match operation.has_failed() {
            true => not_found = Some(expected.clone()),
            false => found.push(Some(expected.clone())),
        }
    }
    let nanoseconds = |time: Duration| time.as_nanos() as i64;
    Some(Step {
        client_id: None,
        call_time: nanoseconds(operation.began),
        return_time: operation.answer().map_or(i64::MAX, |_| nanoseconds(operation.ended)),
        op: Access { position, found, not_found, written },
        metadata: None,
    })
}

/// Drops operations as long as the rest is not linearizable. Keeps a write whose value another
/// operation has seen, because dropping it would create an anomaly that the history does not have.
fn shrink(mut steps: Vec<Step>) -> Vec<Step> {
    let began = Instant::now();
    loop {
        let before = steps.len();
        for at in (0..before).rev() {
            let Some(left) = SHRINKING_MAX.checked_sub(began.elapsed()) else { return steps };
            let step = steps.remove(at);
            let is_seen = |new| steps.iter().any(|other| other.op.found.contains(new));
            let is_needed = step.op.written.as_ref().is_some_and(is_seen)
                || check_operations_timeout(&steps, left) != CheckResult::Illegal;
            if is_needed {
                steps.insert(at, step);
            }
        }
        if steps.len() == before {
            return steps;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;
    use crate::faults::history::Txn;

    const KEY: &str = "register/a";

    fn swap(from: &str, to: &str) -> Operation {
        let guards = vec![Guard::Value(KEY.into(), from.into())];
        txn(Txn { guards, ..Txn::put(KEY.into(), to.into()) }, 9, &[])
    }

    #[test]
    fn a_stale_read_is_shrunk_to_three_operations() {
        let read = |value| get(KEY, 9, &[pair(KEY, value, 1)]);
        let history =
            [put(KEY, "0", 1), put(KEY, "1", 2), read("1"), put(KEY, "2", 3), read("2"), read("1")];
        assert_eq!(only(&CHECKER, history, "no order"), [1, 3, 5]);
    }

    #[test]
    fn concurrent_and_unknown_writes_may_take_effect_late() {
        let read = |value| get(KEY, 9, &[pair(KEY, value, 1)]);
        let lost = unknown(put(KEY, "3", 0));
        legal(&CHECKER, [unknown(put(KEY, "1", 0)), lost, put(KEY, "2", 2), read("2"), read("1")]);
        legal(&CHECKER, [put(KEY, "1", 1), during(put(KEY, "2", 2), 1, 99), read("1"), read("2")]);
        legal(&CHECKER, [put(KEY, "1", 1), unknown(delete(KEY, 0)), get(KEY, 9, &[])]);
    }

    #[test]
    fn a_swap_succeeds_exactly_if_the_value_is_the_expected_one() {
        legal(&CHECKER, [put(KEY, "1", 1), swap("1", "2"), missed(swap("1", "3"))]);
        only(&CHECKER, [put(KEY, "1", 1), swap("1", "2"), swap("1", "3")], "no order");
    }

    #[test]
    fn a_search_that_takes_too_long_is_undecided() {
        let puts = (0..40).map(|value| during(put(KEY, &value.to_string(), 1), 1, 2));
        let history = in_order(puts.chain([get(KEY, 9, &[])]));
        let verdict = check(&history, Duration::from_millis(20));
        assert!(verdict.anomalies[0].text.starts_with("undecided"), "{verdict:?}");
    }
}
