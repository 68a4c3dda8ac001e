//! Checks the keys of the ledger. Each is either put once and perhaps deleted, or only swapped.
//! The checker `revisions` finds their lost, stale and invented values.
//!
//! Laws that are checked:
//! 1. A put follows the change that its guard names. A put without a guard creates its key.
//! 2. A key counts its puts, and keeps the revision of its creation.
//! 3. A delete finds its key, because clients delete only keys that were acknowledged.
//! 4. No two keys change at the same revision, even by requests without an answer.
//! 5. All lists of all keys at one revision are equal.
//!
//! Worked example: two swaps have read r5, and both succeed, at r6 and at r7. The second has lost
//! the first, and breaks law 1.

use std::collections::BTreeMap;

use super::timeline::{Timeline, answers};
use super::{Checker, Verdict};
use crate::faults::history::{Call, Guard, Operation, Version, area};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "ledger",
    law: "Each write of a key follows the one before it, and all members have the same keys.",
    needs: Some(Workload::Ledger),
    check,
};

fn check(history: &[Operation]) -> Verdict {
    let (mut verdict, timeline) = (Verdict::default(), Timeline::of(history));
    let is_own = |pair: &&Version| pair.key.starts_with(area::LEDGER);
    let (mut keys, mut seen, mut has_read) = (BTreeMap::new(), BTreeMap::new(), false);
    for (at, operation, answer) in answers(history) {
        verdict.judged += answer.written.iter().filter(is_own).count();
        has_read |= matches!(&operation.call, Call::Get { key } if key.starts_with(area::LEDGER));
        for pair in answer.written.iter().chain(&answer.seen).filter(is_own) {
            let (other, proof) = *keys.entry(pair.revision).or_insert((pair, at));
            if other.key != pair.key {
                verdict.report(format!("{other} and {pair} have one revision"), [proof, at]);
            }
        }
        if let [(key, None)] = operation.writes()
            && key.starts_with(area::LEDGER)
            && answer.written.is_empty()
        {
            verdict.report(format!("{key} was gone before its delete"), [at]);
        }
        for pair in answer.seen.iter().filter(is_own) {
            seen.entry((&pair.key, pair.revision)).or_insert(pair);
        }
    }
    let guarded = BTreeMap::from_iter(history.iter().filter_map(guarded_value));
    for (at, _, answer) in answers(history) {
        // The writes of the ledger read nothing. Only a pair that was read has its counts.
        let is_read = !answer.seen.is_empty();
        let puts = answer.written.iter().filter(|pair| pair.value.is_some());
        for pair in puts.chain(&answer.seen).filter(is_own) {
            let before = guarded.get(&pair.value).copied().unwrap_or(0);
            let last = timeline.latest(&pair.key, pair.revision - 1);
            let parent = seen.get(&(&pair.key, before));
            let counts = parent.map_or((pair.revision, 1), |it| (it.created, it.puts + 1));
            if last.map_or(0, |(last, _)| last.revision) != before {
                let operations = last.map(|(_, proof)| proof).into_iter().chain([at]);
                verdict.report(format!("{pair} does not follow r{before}"), operations);
            } else if is_read && (pair.created, pair.puts) != counts {
                let found = (pair.created, pair.puts);
                let text = format!("{pair} has creation and version {found:?}, not {counts:?}");
                verdict.report(text, [at]);
            }
        }
    }
    compare_lists(history, &mut verdict);
    // A run in which no read was answered under faults has tested too little.
    Verdict { judged: if has_read { verdict.judged } else { 0 }, ..verdict }
}

/// The value of a swap, and the revision that its guard names.
fn guarded_value(operation: &Operation) -> Option<(&Option<String>, i64)> {
    match (&operation.txn()?.guards[..], operation.writes()) {
        ([Guard::Modified(_, before)], [(_, value)]) => Some((value, *before)),
        _ => None,
    }
}

fn compare_lists(history: &[Operation], verdict: &mut Verdict) {
    let mut lists = BTreeMap::new();
    for (at, operation, answer) in answers(history) {
        if !matches!(&operation.call, Call::List { prefix, .. } if prefix.is_empty()) {
            continue;
        }
        let (first, proof) = *lists.entry(answer.revision).or_insert((&answer.seen, at));
        let places = 0..first.len().max(answer.seen.len());
        let mut pairs = places.map(|place| (first.get(place), answer.seen.get(place)));
        if let Some((one, other)) = pairs.find(|(one, other)| one != other) {
            verdict.report(format!("one list has {one:?}, another {other:?}"), [proof, at]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::super::revisions;
    use super::*;
    use crate::faults::history::Txn;

    const KEY: &str = "ledger/a";

    fn swap(before: i64, value: &str, revision: i64) -> Operation {
        let guards = vec![Guard::Modified(KEY.into(), before)];
        txn(Txn { guards, ..Txn::put(KEY.into(), value.into()) }, revision, &[])
    }

    fn read(value: &str, revision: i64, (created, puts): (i64, i64)) -> Operation {
        get(KEY, revision, &[Version { created, puts, ..pair(KEY, value, revision) }])
    }

    #[test]
    fn a_swap_follows_the_change_that_it_has_read_and_counts_once() {
        let then = |last| [swap(0, "1", 5), read("1", 5, (5, 1)), swap(5, "2", 6), last];
        legal(&CHECKER, then(read("2", 6, (5, 2))));
        only(&CHECKER, then(swap(5, "3", 7)), "does not follow r5");
        only(&CHECKER, then(read("2", 6, (5, 3))), "not (5, 2)");
        only(&CHECKER, then(read("2", 6, (6, 2))), "not (5, 2)");
    }

    #[test]
    fn a_put_without_an_answer_counts_once_and_has_a_revision_of_its_own() {
        let unsure = || unknown(put(KEY, "1", 0));
        only(&CHECKER, [unsure(), read("1", 3, (2, 2))], "not (3, 1)");
        only(&CHECKER, [unsure(), put("ledger/b", "2", 2), read("1", 2, (2, 1))], "one revision");
    }

    #[test]
    fn an_acknowledged_key_stays_until_its_delete_and_never_returns() {
        only(&CHECKER, [put(KEY, "1", 2), missed(delete(KEY, 2))], "was gone");
        only(&revisions::CHECKER, [put(KEY, "1", 2), list("", 3, &[])], "lacks");
        let back = [put(KEY, "1", 2), delete(KEY, 3), list("", 3, &[pair(KEY, "1", 2)])];
        only(&revisions::CHECKER, back, "instead of");
    }

    #[test]
    fn members_must_agree_even_on_a_delete_without_an_answer() {
        let kept = list("", 3, &[pair(KEY, "1", 2)]);
        let history = [put(KEY, "1", 2), unknown(delete(KEY, 0)), kept, list("", 3, &[])];
        only(&CHECKER, history, "another None");
    }

    #[test]
    fn nothing_is_judged_without_an_acknowledged_write_or_without_a_read() {
        assert_eq!(check(&[put(KEY, "1", 2)]).judged, 0);
        assert_eq!(check(&[unknown(put(KEY, "1", 0)), read("1", 2, (2, 1))]).judged, 0);
    }
}
