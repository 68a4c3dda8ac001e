//! K4: a serializable read returns the exact state of the revision in its header, which may be old.

use holdfast_core::api::query::{AnswerBody, Query};

use crate::clients::history::Outcome;
use crate::laws::{Checker, Scene, Seen, Verdict};

pub(in crate::laws) struct PastStates;

impl Checker for PastStates {
    const ID: &'static str = "K4";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Returned { op } = seen else { return Ok(()) };
        let record = scene.history.record(*op);
        let Outcome::Answered(answer) = &record.outcome else { return Ok(()) };
        let revision = answer.header.revision;
        let expected = match &record.query {
            Query::Range(range) if range.serializable => {
                AnswerBody::Range(scene.model.range(revision, range))
            }
            Query::Txn(txn) if txn.is_serializable() => {
                AnswerBody::Txn(scene.model.read_txn(revision, txn))
            }
            _ => return Ok(()),
        };
        scene.compared();
        if expected == answer.body {
            return Ok(());
        }
        Err(format!(
            "request {} ({:?}) at {revision} is told {:?}, the oracle {expected:?}",
            op.0, record.query, answer.body
        ))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::Range;
    use holdfast_core::id::Revision;

    use super::*;
    use crate::laws::trial::{Trial, all, answered, put};

    /// The checker's verdict on an answer whose header has revision `received`, and whose keys are
    /// those of revision `shown`.
    fn read(received: i64, shown: i64) -> Verdict {
        let mut trial = Trial::after([put("a", "x"), put("a", "y")]);
        let range = Range { serializable: true, ..Range::of(all()) };
        let body = AnswerBody::Range(trial.model.range(Revision(shown), &range));
        trial.returns(&mut PastStates, Query::Range(range), answered(Revision(received), body))
    }

    #[test]
    fn a_serializable_read_must_have_the_keys_of_the_revision_in_its_header() {
        read(2, 2).expect("it may be old");
        read(3, 3).expect("or new");
        assert!(read(3, 2).is_err() && read(2, 3).is_err());
    }
}
