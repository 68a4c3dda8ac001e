//! Checks the responses of watches, also across their moves to other members.
//!
//! Each response covers the revisions from the first one that its watcher lacked up to its last
//! event. A progress report covers the revisions up to its header's. The checker `revisions`
//! compares the values of the events with the writes.

use std::collections::BTreeSet;

use super::timeline::{Timeline, answers};
use super::{Checker, Verdict};
use crate::faults::history::{Call, Operation};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "watches",
    law: "A watcher gets every change of its keys once, in order, and each revision as a whole.",
    needs: Some(Workload::Watches),
    check,
};

fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::default();
    let timeline = Timeline::of(history);
    for (at, operation, answer) in answers(history) {
        let Call::Watch { prefix, from } = &operation.call else { continue };
        verdict.judged += answer.seen.len();
        let (mut events, mut floor) = (BTreeSet::new(), *from);
        for event in &answer.seen {
            if !events.insert((event.revision, &event.key)) {
                verdict.report(format!("a watcher got {event} twice"), [at]);
            } else if event.revision < floor {
                verdict.report(format!("a watcher that was at r{floor} got {event}"), [at]);
            } else if !event.key.starts_with(prefix) {
                verdict.report(format!("a watcher of {prefix} got {event}"), [at]);
            }
            floor = floor.max(event.revision);
        }
        let mut due =
            timeline.keys(prefix).flat_map(|key| timeline.changes(key, *from, answer.revision));
        if let Some((lost, proof)) = due.find(|(is, _)| !events.contains(&(is.revision, &is.key))) {
            verdict.report(format!("a watcher missed {lost}"), [proof, at]);
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;
    use crate::faults::history::Version;

    #[test]
    fn events_come_once_in_order_and_without_gaps() {
        let (a, b) = (|| pair("w/a", "1", 2), || pair("w/b", "2", 3));
        let watched = |from, events: &[Version]| {
            [put("w/a", "1", 2), put("w/b", "2", 3), watch("w/", from, 3, events)]
        };
        legal(&CHECKER, watched(1, &[a(), b()]));
        legal(&CHECKER, watched(3, &[b()]));
        assert_eq!(only(&CHECKER, watched(1, &[b()]), "missed w/a"), [0, 2]);
        only(&CHECKER, watched(3, &[]), "missed w/b");
        only(&CHECKER, watched(1, &[a(), b(), b()]), "twice");
        only(&CHECKER, watched(1, &[b(), a()]), "was at r3");
        only(&CHECKER, watched(3, &[a(), b()]), "was at r3");
        only(&CHECKER, watched(3, &[b(), pair("x", "3", 3)]), "a watcher of w/");
    }
}
