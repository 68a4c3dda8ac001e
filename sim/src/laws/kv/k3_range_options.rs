//! K3: each option of a range request has the same effect as in etcd.
//!
//! The options are limit, count, sorting with equal keys in key order, filters, keys only, and the
//! range end of one zero byte.
//!
//! This holds for linearizable and serializable ranges, and for ranges inside transactions. K5
//! checks ranges at an older revision.

use holdfast_core::api::query::RangeAnswer;
use holdfast_core::api::request::Range;

use super::ranges::{AnsweredRange, answered_ranges};
use crate::laws::{Checker, Scene, Seen, Verdict};

pub(in crate::laws) struct RangeOptions;

impl Checker for RangeOptions {
    const ID: &'static str = "K3";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Returned { op } = seen else { return Ok(()) };
        for AnsweredRange { range, answer, expected } in answered_ranges(scene, *op) {
            if range.revision <= 0 {
                scene.compared();
                check(&range, &answer, &expected).map_err(|what| format!("{range:?}: {what}"))?;
            }
        }
        Ok(())
    }
}

/// Reports the first difference. The differences that are easiest to understand are checked first.
pub(in crate::laws) fn check(
    range: &Range,
    answer: &RangeAnswer,
    expected: &RangeAnswer,
) -> Verdict {
    let (found, wanted) = (answer.kvs.len(), expected.kvs.len());
    if answer.count != expected.count {
        return Err(format!("counts {}, the oracle {}", answer.count, expected.count));
    }
    if range.limit > 0 && found as i64 > range.limit {
        return Err(format!("holds {found} pairs, the limit is {}", range.limit));
    }
    if found != wanted {
        return Err(format!("holds {found} pairs, the oracle {wanted}"));
    }
    if answer.more != expected.more {
        return Err(format!("says more {}, the oracle {}", answer.more, expected.more));
    }
    match answer == expected {
        true => Ok(()),
        false => Err(format!("holds {:?}, the oracle {:?}", answer.kvs, expected.kvs)),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::query::{AnswerBody, Query};
    use holdfast_core::api::request::{KeyRange, RangeEnd, SortOrder, SortTarget};
    use holdfast_core::id::Revision;

    use super::*;
    use crate::laws::trial::{Trial, answered, key, put};

    const NEWEST: Revision = Revision(5);

    fn all() -> Range {
        Range::of(KeyRange { start: key("a"), end: RangeEnd::Open })
    }

    /// The keys `a`, `b` and `c`, which have the versions 2, 1 and 1.
    fn trial() -> Trial {
        Trial::after(["a", "b", "c", "a"].map(|name| put(name, "x")))
    }

    /// The checker's verdict if the answer to `range` is the model's answer to `instead`.
    fn verdict(range: Range, instead: &Range) -> Verdict {
        judge(range, trial().model.range(NEWEST, instead))
    }

    fn judge(range: Range, answer: RangeAnswer) -> Verdict {
        let outcome = answered(NEWEST, AnswerBody::Range(answer));
        trial().returns(&mut RangeOptions, Query::Range(range), outcome)
    }

    #[test]
    fn right_answers_pass() {
        let orders = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
        for (limit, order) in (0..5).flat_map(|n| orders.map(|order| (n, order))) {
            let range = Range { limit, order, target: SortTarget::Version, ..all() };
            verdict(range.clone(), &range).expect("it is what the oracle says");
        }
    }

    #[test]
    fn each_kind_of_wrong_answer_is_noticed() {
        let limited = Range { limit: 2, ..all() };
        let by_version = Range { order: SortOrder::Ascend, target: SortTarget::Version, ..all() };
        let keys_only = Range { keys_only: true, ..all() };
        let narrow = Range::of(KeyRange { start: key("a"), end: RangeEnd::Before(key("c")) });
        let wrong = [
            (limited.clone(), all()),
            (limited, Range { limit: 1, ..all() }),
            (by_version, all()),
            (keys_only, all()),
            (all(), narrow),
            (Range { mod_min: 5, ..all() }, all()),
            (Range { count_only: true, ..all() }, all()),
        ];
        for (range, instead) in wrong {
            let verdict = verdict(range.clone(), &instead);
            assert!(verdict.is_err(), "{range:?} answered as {instead:?} is let through");
        }
    }

    #[test]
    fn a_range_that_its_limit_cuts_short_must_set_more() {
        let range = Range { limit: 2, ..all() };
        let answer = RangeAnswer { more: false, ..trial().model.range(NEWEST, &range) };
        assert!(judge(range, answer).is_err_and(|what| what.contains("more")));
    }
}
