//! K7: on every member, HashKV returns the hash of the range of revisions that its answer names.
//!
//! The hash is also the same at any time, and after restarts. The compacted revision in the answer
//! must be that of a real compaction. K5, K10 and R5 check which data a compaction keeps.

use std::collections::BTreeMap;

use holdfast_core::api::query::{AnswerBody, Query};
use holdfast_core::id::Revision;
use holdfast_core::mvcc::hash::KvHash;

use crate::clients::history::Outcome;
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The model's hashes, by revision and compacted revision.
#[derive(Default)]
pub(in crate::laws) struct HashKvChecker(BTreeMap<(Revision, Revision), u32>);

impl Checker for HashKvChecker {
    const ID: &'static str = "K7";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Returned { op } = seen else { return Ok(()) };
        let record = scene.history.record(*op);
        let Query::HashKv { revision: wanted } = record.query else { return Ok(()) };
        let Outcome::Answered(answer) = &record.outcome else { return Ok(()) };
        let AnswerBody::HashKv(received) = &answer.body else { return Ok(()) };
        scene.compared();
        let KvHash { hash, compacted, revision } = *received;
        let wanted = if wanted == 0 { answer.header.revision } else { Revision(wanted) };
        if revision != wanted || revision > scene.model.revision() {
            return Err(format!("the hash up to {wanted} is asked for, and told is {received:?}"));
        }
        let steps = scene.model.steps();
        let place = steps.partition_point(|step| step.compacted < compacted);
        if compacted.0 != -1 && steps.get(place).is_none_or(|step| step.compacted != compacted) {
            return Err(format!(
                "nothing was ever compacted to {compacted}, and told is {received:?}"
            ));
        }
        let known = self.0.entry((revision, compacted));
        let expected = *known.or_insert_with(|| scene.model.hash_kv(revision, compacted));
        match hash == expected {
            true => Ok(()),
            false => Err(format!(
                "the history up to {revision}, compacted to {compacted}, has the hash {expected:08x}, and {hash:08x} on \
                 member {}",
                record.member
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::Op;

    use super::*;
    use crate::laws::trial::{Trial, answered, put};

    /// Writes `a`, `b`, `a` at revisions 2 to 4, and compacts at revision 3.
    #[test]
    fn a_hash_must_match_the_revision_and_the_compaction_that_it_names() {
        let compact = Op::Compact { revision: Revision(3) };
        let mut trial = Trial::after([put("a", "x"), put("b", "x"), put("a", "y"), compact]);
        let mut checker = HashKvChecker::default();
        let right =
            |revision, compacted| trial.model.hash_kv(Revision(revision), Revision(compacted));
        let (whole, kept, older, never) = (right(4, -1), right(4, 3), right(3, 3), right(4, 2));
        assert!(
            whole != kept && kept != older,
            "the old pair of `a` counts only before the compaction"
        );
        let mut received = |wanted, hash, revision, compacted| {
            let (revision, compacted) = (Revision(revision), Revision(compacted));

            let body = AnswerBody::HashKv(KvHash { hash, compacted, revision });
            let query = Query::HashKv { revision: wanted };
            trial.returns(&mut checker, query, answered(Revision(4), body))
        };
        received(4, whole, 4, -1).expect("it is from before the compaction");
        received(0, kept, 4, 3).expect("it is from after it");
        received(3, older, 3, 3).expect("it is of an older revision");
        assert!(received(4, kept, 4, -1).is_err(), "the hash of another compaction");
        assert!(received(0, older, 3, 3).is_err(), "the hash of another revision");
        assert!(received(4, never, 4, 2).is_err(), "a compaction that never was");
    }
}
