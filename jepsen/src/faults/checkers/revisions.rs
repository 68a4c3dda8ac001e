//! Checks the revisions in the answers of all workloads.
//!
//! Laws that are checked:
//! 1. A linearizable call is answered at a revision that is at least that of every earlier answer.
//!    A write gets a higher one.
//! 2. No two requests write at the same revision.
//! 3. A key has one value at a revision. A client has written that value, and all writes of the
//!    same request have this revision.
//! 4. A read at a revision returns the last change of each key up to that revision. This holds for
//!    serializable reads and on every member, so members that differ break it.

use std::collections::{BTreeMap, BTreeSet};

use super::timeline::{Timeline, answers};
use super::{Checker, Verdict};
use crate::faults::history::{Call, Operation, area};

pub(super) const CHECKER: Checker = Checker {
    name: "revisions",
    law: "Revisions put all writes into one order, and every read shows the state at its revision.",
    needs: None,
    check,
};

fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::default();
    let timeline = Timeline::of(history);
    check_real_time(history, &mut verdict);
    check_writes(history, &mut verdict);
    check_values(history, &timeline, &mut verdict);
    check_reads(history, &timeline, &mut verdict);
    verdict
}

fn check_real_time(history: &[Operation], verdict: &mut Verdict) {
    let mut ends = Vec::from_iter(
        answers(history).map(|(at, operation, answer)| (operation.ended, (answer.revision, at))),
    );
    ends.sort_unstable();
    let mut highest = (0, 0);
    for (_, floor) in &mut ends {
        highest = highest.max(*floor);
        *floor = highest;
    }
    for (at, operation, answer) in answers(history).filter(|(_, is, _)| is.is_linearizable()) {
        verdict.judged += 1;
        let earlier = ends.partition_point(|(ended, _)| *ended < operation.began);
        let Some((_, (floor, proof))) = ends[..earlier].last() else { continue };
        let revision = answer.revision;
        if revision < floor + i64::from(!answer.written.is_empty()) {
            let text = format!("a call got r{revision} after an earlier call had got r{floor}");
            verdict.report(text, [*proof, at]);
        }
    }
}

fn check_writes(history: &[Operation], verdict: &mut Verdict) {
    let mut writers = BTreeMap::new();
    for (at, _, answer) in answers(history).filter(|(.., answer)| !answer.written.is_empty()) {
        if let Some(other) = writers.insert(answer.revision, at) {
            verdict.report(format!("two requests wrote at r{}", answer.revision), [other, at]);
        }
    }
}

fn check_values(history: &[Operation], timeline: &Timeline<'_>, verdict: &mut Verdict) {
    let mut writers = BTreeMap::new();
    for (at, operation) in history.iter().enumerate() {
        writers.extend(operation.writes().iter().map(|(key, value)| ((key, value), at)));
    }
    // The revision of each request, and an operation that shows it.
    let mut revisions = BTreeMap::new();
    for (at, _, answer) in answers(history) {
        for version in answer.written.iter().chain(&answer.seen) {
            let known = timeline.latest(&version.key, version.revision);
            if let Some((known, proof)) = known.filter(|(known, _)| known.value != version.value) {
                verdict.report(format!("one client saw {known}, another {version}"), [proof, at]);
            }
            // Skips the lock's queue, because the lock service writes those keys, and no client does.
            if version.value.is_none() || version.key.starts_with(area::LOCK_QUEUE) {
                continue;
            }
            let Some(&writer) = writers.get(&(&version.key, &version.value)) else {
                verdict.report(format!("nobody wrote {version}"), [at]);
                continue;
            };
            let (revision, proof) = *revisions.entry(writer).or_insert((version.revision, at));
            if history[writer].has_failed() {
                verdict.report(format!("a request that failed wrote {version}"), [writer, at]);
            } else if revision != version.revision {
                let text = format!("one request wrote at r{revision}, and also {version}");
                verdict.report(text, [writer, proof, at]);
            }
        }
    }
}

fn check_reads(history: &[Operation], timeline: &Timeline<'_>, verdict: &mut Verdict) {
    let unsure = history.iter().filter(|is| is.answer().is_none() && !is.has_failed());
    let deletes = unsure.flat_map(Operation::writes).filter(|(_, value)| value.is_none());
    let maybe_deleted: BTreeSet<&str> = deletes.map(|(key, _)| &key[..]).collect();
    for (at, operation, answer) in answers(history) {
        let keys: Vec<&str> = match &operation.call {
            Call::Get { key } => vec![key],
            Call::List { prefix, .. } => timeline.keys(prefix).collect(),
            Call::Txn(txn) => txn.reads.iter().map(String::as_str).collect(),
            _ => continue,
        };
        verdict.judged += usize::from(!operation.is_linearizable());
        // A transaction reads before it writes, so one that writes has read the previous revision.
        let revision = answer.revision - i64::from(!answer.written.is_empty());
        let found: BTreeMap<_, _> = answer.seen.iter().map(|pair| (&pair.key[..], pair)).collect();
        let wrong = keys.into_iter().find_map(|key| {
            match (found.get(key), timeline.latest(key, revision)) {
                (Some(pair), _) if pair.revision > revision => Some((format!("has {pair}"), at)),
                (Some(pair), Some((last, proof))) if last.revision > pair.revision => {
                    Some((format!("has {pair} instead of {last}"), proof))
                }
                (None, Some((last, proof))) if last.value.is_some() => {
                    let may_be_gone = last.lease != 0 || maybe_deleted.contains(key);
                    (!may_be_gone).then(|| (format!("lacks {last}"), proof))
                }
                _ => None,
            }
        });
        if let Some((what, proof)) = wrong {
            verdict.report(format!("a read at r{revision} {what}"), [proof, at]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;
    use crate::faults::history::Consistency;

    fn serializable(revision: i64, value: &str, modified: i64) -> Operation {
        let read = Call::List { prefix: String::new(), consistency: Consistency::Serializable };
        call(read, revision, &[pair("a", value, modified)])
    }

    #[test]
    fn a_serializable_read_may_be_old_but_must_fit_its_revision() {
        let before = |read| [put("a", "1", 2), put("a", "2", 3), read];
        legal(&CHECKER, before(serializable(2, "1", 2)));
        only(&CHECKER, before(serializable(3, "1", 2)), "instead of");
        only(&CHECKER, before(serializable(2, "2", 3)), "a read at r2 has");
        only(&CHECKER, before(get("a", 2, &[pair("a", "1", 2)])), "an earlier call had got r3");
    }

    #[test]
    fn a_key_may_vanish_only_if_a_client_may_have_deleted_it() {
        only(&CHECKER, [put("a", "1", 2), get("a", 3, &[])], "lacks");
        legal(&CHECKER, [put("a", "1", 2), unknown(delete("a", 0)), get("a", 3, &[])]);
    }

    #[test]
    fn a_write_has_one_revision_of_its_own() {
        only(&CHECKER, [during(put("a", "1", 2), 1, 99), put("b", "2", 2)], "two requests");
        let twice = [unknown(put("a", "1", 0)), serializable(2, "1", 2), serializable(3, "1", 3)];
        only(&CHECKER, twice, "and also");
        let both = [unknown(put("a", "2", 0)), put("a", "1", 2), serializable(2, "2", 2)];
        only(&CHECKER, both, "another");
    }

    #[test]
    fn a_value_that_no_client_has_written_is_an_anomaly() {
        only(&CHECKER, [serializable(2, "1", 2)], "nobody wrote");
        only(&CHECKER, [missed(put("a", "1", 1)), serializable(2, "1", 2)], "failed");
    }
}
