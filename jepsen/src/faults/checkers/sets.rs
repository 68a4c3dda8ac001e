//! Checks that a set never loses an element. Each element is a key. The check uses no revisions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::timeline::answers;
use super::{Checker, Verdict};
use crate::faults::history::{Call, Operation, area};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "sets",
    law: "A set has every element that was acknowledged or read before, and only elements that were added.",
    needs: Some(Workload::Sets),
    check,
};

fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::default();
    let adds = history.iter().filter(|add| !add.has_failed());
    let added: BTreeMap<&str, Duration> =
        adds.flat_map(|add| add.writes().iter().map(|(key, _)| (&key[..], add.began))).collect();
    let certain = first_proofs(history);
    for (at, read, answer) in answers(history).filter(|(_, read, _)| read.is_linearizable()) {
        let Call::List { prefix, .. } = &read.call else { continue };
        if !prefix.starts_with(area::SETS) && !area::SETS.starts_with(prefix) {
            continue;
        }
        verdict.judged += 1;
        let keys = answer.seen.iter().map(|pair| &pair.key[..]);
        let found: BTreeSet<&str> = keys.filter(|key| key.starts_with(area::SETS)).collect();
        let is_added = |key: &str| added.get(key).is_some_and(|began| *began <= read.ended);
        if let Some(key) = found.iter().find(|key| !is_added(key)) {
            verdict.report(format!("a read has {key}, which nobody had added"), [at]);
        }
        let mut due = certain.range(&prefix[..]..).take_while(|(key, _)| key.starts_with(prefix));
        let lost = due.find(|(key, (since, _))| *since < read.began && !found.contains(*key));
        if let Some((key, (_, proof))) = lost {
            verdict
                .report(format!("a read lacks {key}, which was in the set before"), [*proof, at]);
        }
    }
    verdict
}

/// For each element, the end and the position of the first operation that proves its presence.
fn first_proofs(history: &[Operation]) -> BTreeMap<&str, (Duration, usize)> {
    let mut proofs = BTreeMap::new();
    for (at, operation, answer) in answers(history) {
        let pairs = answer.written.iter().chain(&answer.seen);
        for pair in pairs.filter(|pair| pair.key.starts_with(area::SETS)) {
            let first = proofs.entry(&pair.key[..]).or_insert((operation.ended, at));
            *first = (operation.ended, at).min(*first);
        }
    }
    proofs
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;

    #[test]
    fn an_element_of_a_set_may_appear_late_but_must_never_vanish() {
        let (with, without) = (list("set/", 2, &[pair("set/a", "1", 2)]), list("set/", 2, &[]));
        let (add, unsure) = (put("set/a", "1", 2), unknown(put("set/a", "1", 2)));
        legal(&CHECKER, [unsure.clone(), without.clone(), with.clone()]);
        assert_eq!(only(&CHECKER, [add.clone(), without.clone()], "lacks set/a"), [0, 1]);
        assert_eq!(only(&CHECKER, [unsure, with.clone(), without], "lacks set/a"), [1, 2]);
        only(&CHECKER, [with, add], "nobody had added");
    }
}
