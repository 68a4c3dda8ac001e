//! Checks that the lock has one holder at a time.
//!
//! A holder reads the counter, and writes the next number if its key in the lock's queue still
//! exists. The write does not compare the counter, so only the lock prevents a lost update. The
//! value is the number and the holder's fencing token: the revision at which its key was created.

use std::collections::BTreeMap;

use super::timeline::{Timeline, answers};
use super::{Checker, Verdict};
use crate::faults::history::{Call, Operation, Version, area};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "locks",
    law: "The lock has one holder at a time, so its counter and its fencing tokens only rise.",
    needs: Some(Workload::Locks),
    check,
};

fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::default();
    let counts = Vec::from_iter(Timeline::of(history).changes(area::COUNTER, 0, i64::MAX));
    verdict.judged = counts.len();
    for ((old, first), (new, second)) in counts.iter().zip(counts.iter().skip(1)) {
        let problem = match numbers(old).zip(numbers(new)) {
            None => "the counter is no number with a token",
            Some(((old, _), (new, _))) if new <= old => "an update of the counter is lost",
            Some(((_, old), (_, new))) if new <= old => "an earlier holder wrote after a later one",
            Some(_) => continue,
        };
        verdict.report(format!("{problem}: {old}, then {new}"), [*first, *second]);
    }
    check_queue(history, &mut verdict);
    verdict
}

fn numbers(counter: &Version) -> Option<(i64, i64)> {
    let (count, token) = counter.value.as_ref()?.split_once(' ')?;
    Some((count.parse().ok()?, token.parse().ok()?))
}

/// After a client has got the lock, its key is the oldest in the queue, or its lease has ended.
fn check_queue(history: &[Operation], verdict: &mut Verdict) {
    let mut grants = BTreeMap::new();
    for (at, operation, answer) in answers(history) {
        if let Call::Lock { lease } = operation.call {
            grants.insert(lease, at);
        }
        let pairs = answer.seen.iter().filter(|_| operation.is_linearizable());
        let queue = pairs.filter(|pair| pair.key.starts_with(area::LOCK_QUEUE));
        let Some(oldest) = queue.clone().min_by_key(|pair| pair.created) else { continue };
        for waiter in queue.filter(|pair| pair.key != oldest.key) {
            let grant = grants.get(&waiter.lease);
            if let Some(grant) = grant.filter(|grant| history[**grant].ended < operation.began) {
                let text = format!("{} got the lock before {} was gone", waiter.key, oldest.key);
                verdict.report(text, [*grant, at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;

    #[test]
    fn the_counter_and_the_fencing_tokens_under_a_lock_must_rise() {
        let after_first = |value| [put(area::COUNTER, "1 5", 6), put(area::COUNTER, value, 9)];
        legal(&CHECKER, after_first("2 8"));
        only(&CHECKER, after_first("1 8"), "is lost");
        only(&CHECKER, after_first("2 4"), "earlier holder");
    }

    #[test]
    fn only_the_oldest_key_holds_the_lock() {
        let key = |lease| Version { lease, ..pair(&format!("lock/queue/{lease}"), "", lease) };
        let history = |lease| {
            let queue = list("lock/", 9, &[key(2), key(3)]);
            [put(area::COUNTER, "1 1", 1), call(Call::Lock { lease }, 3, &[]), queue]
        };
        legal(&CHECKER, history(2));
        assert_eq!(only(&CHECKER, history(3), "got the lock before"), [1, 2]);
    }
}
