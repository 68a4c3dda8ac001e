//! Checks the caches that clients keep as Kubernetes does: with one list, and a watch from there on.

use std::collections::BTreeMap;

use super::timeline::answers;
use super::{Checker, Verdict};
use crate::faults::history::{Call, Operation};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "caches",
    law: "A list and the events after it give the same pairs as a list at the later revision.",
    needs: Some(Workload::Kubernetes),
    check,
};

fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::default();
    let mut lists = BTreeMap::new();
    for (at, operation, answer) in answers(history) {
        if let Call::List { prefix, .. } = &operation.call {
            lists.insert((prefix, answer.revision), (at, &answer.seen));
        }
    }
    for (at, operation) in history.iter().enumerate() {
        let (Call::Cache { prefix }, Some(cache)) = (&operation.call, operation.answer()) else {
            continue;
        };
        let Some((list, stored)) = lists.get(&(prefix, cache.revision)) else { continue };
        verdict.judged += 1;
        let lacking = stored.iter().find(|pair| !cache.seen.contains(pair));
        let surplus = cache.seen.iter().find(|pair| !stored.contains(pair));
        let what = match (lacking, surplus) {
            (Some(pair), _) => format!("lacks {pair}"),
            (None, Some(pair)) => format!("still has {pair}"),
            (None, None) => continue,
        };
        verdict.report(format!("a cache at r{} {what}", cache.revision), [at, *list]);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;
    use crate::faults::history::Version;

    #[test]
    fn a_cache_equals_the_list_of_its_revision() {
        let (a, b) = (|| pair("pod/a", "1", 2), || pair("pod/b", "2", 3));
        let cached = |pairs: &[Version]| {
            let cache = call(Call::Cache { prefix: "pod/".into() }, 5, pairs);
            [cache, list("pod/", 5, &[a()]), list("pod/", 6, &[])]
        };
        legal(&CHECKER, cached(&[a()]));
        assert_eq!(only(&CHECKER, cached(&[]), "lacks pod/a"), [0, 1]);
        only(&CHECKER, cached(&[a(), b()]), "still has pod/b");
    }
}
