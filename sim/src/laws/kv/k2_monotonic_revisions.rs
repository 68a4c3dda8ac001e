//! K2: a member's answers never go back to an older revision or term while it runs.
//!
//! This holds for all its clients and all its edges together. No answer has a revision that does
//! not exist yet.
//!
//! Answers to concurrent requests may come in any order. So an answer is compared only with answers
//! that had arrived before its request was sent.

use std::collections::BTreeMap;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::id::{Revision, Term};

use crate::clients::history::{OpId, Outcome};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The newest revision and term that one process of a member has answered with.
#[derive(Clone, Copy, Default)]
struct Reported {
    run: u64,
    revision: Revision,
    term: Term,
}

#[derive(Default)]
pub(in crate::laws) struct MonotonicRevisions {
    /// The newest answers of each member.
    newest: BTreeMap<usize, Reported>,
    /// For each open request: the newest revision and term that its member had reported before it.
    asked: BTreeMap<OpId, Reported>,
}

impl Checker for MonotonicRevisions {
    const ID: &'static str = "K2";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Asked { op } => {
                if let Some(reported) = self.newest.get(&scene.history.record(*op).member) {
                    self.asked.insert(*op, *reported);
                }
                Ok(())
            }
            Seen::Returned { op } => self.returned(scene, *op),
            _ => Ok(()),
        }
    }
}

impl MonotonicRevisions {
    fn returned(&mut self, scene: &Scene<'_>, op: OpId) -> Verdict {
        let before = self.asked.remove(&op);
        let record = scene.history.record(op);
        let Outcome::Answered(answer) = &record.outcome else { return Ok(()) };
        let revision = answer.header.revision;
        let newest = scene.model.revision();
        scene.compared();
        if revision > newest {
            return Err(format!("request {} is told {revision}, ahead of {newest}", op.0));
        }
        // As in etcd, the headers of these answers have no revision.
        if matches!(
            record.query,
            Query::MemberList { .. }
                | Query::Write(Write::MemberAdd { .. } | Write::MemberChange(_))
                | Query::MoveLeader { .. }
                | Query::Defragment
        ) {
            return Ok(());
        }
        let term = answer.header.term;
        if let Some(reported) = before.filter(|reported| reported.run == record.run)
            && (revision < reported.revision || term < reported.term)
        {
            let member = record.member;
            return Err(format!(
                "request {} is told {revision} in {term} by member {member}, which had told {} in {}",
                op.0, reported.revision, reported.term
            ));
        }
        let reported = self.newest.entry(record.member).or_default();
        if reported.run <= record.run {
            let since = if reported.run == record.run { *reported } else { Reported::default() };
            let (revision, term) = (revision.max(since.revision), term.max(since.term));
            *reported = Reported { run: record.run, revision, term };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::query::{Answer, AnswerBody, Header, RangeAnswer};
    use holdfast_core::api::request::Range;

    use super::*;
    use crate::laws::trial::{Trial, all, answered, put};

    /// The checker's verdict on the last of a member's answers, which have these `revisions`. The
    /// store is at revision 3.
    fn reported(revisions: &[i64]) -> Verdict {
        let mut trial = Trial::after([put("a", "x"), put("a", "y")]);
        let mut checker = MonotonicRevisions::default();
        let mut verdict = Ok(());
        for revision in revisions {
            verdict.expect("only the last is wrong");
            let outcome = answered(Revision(*revision), AnswerBody::Range(RangeAnswer::default()));
            verdict = trial.returns(&mut checker, Query::Range(Range::of(all())), outcome);
        }
        verdict
    }

    #[test]
    fn the_term_in_the_answers_of_a_member_must_not_go_back() {
        let (mut trial, mut checker) = (Trial::default(), MonotonicRevisions::default());
        let mut reported = |term| {
            let body = AnswerBody::Status(Default::default());
            let header = Header { revision: Revision(1), term: Term(term) };
            trial.returns(&mut checker, Query::Status, Outcome::Answered(Answer { header, body }))
        };
        reported(4).expect("it is the first");
        reported(5).expect("there was an election");
        assert!(reported(4).is_err(), "it goes back");
    }

    #[test]
    fn the_revision_in_the_answers_of_a_member_must_exist_and_not_go_back() {
        reported(&[2, 2, 3]).expect("it goes on");
        assert!(reported(&[3, 2]).is_err(), "it goes back");
        assert!(reported(&[4]).is_err(), "there is no such revision");
    }
}
