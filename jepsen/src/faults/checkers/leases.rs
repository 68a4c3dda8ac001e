//! Checks the life of leases and of their keys. One transaction writes all keys of a lease.
//!
//! Laws that are checked:
//! 1. Unless a client revokes it, a lease lasts for its TTL from the moment at which the last
//!    confirmed grant or renewal was sent.
//! 2. After a revocation is acknowledged, no linearizable read finds the keys.
//! 3. All keys of a lease are deleted at one revision.
//!
//! At the end of an operation history, the clients check that every abandoned lease has expired.

use std::collections::BTreeMap;
use std::time::Duration;

use super::timeline::{Timeline, answers};
use super::{Checker, Verdict};
use crate::faults::history::{Call, Operation, Version};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "leases",
    law: "The keys of a lease stay for its TTL or until it is revoked, and then go at one revision.",
    needs: Some(Workload::Leases),
    check,
};

fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::default();
    let timeline = Timeline::of(history);
    let mut calls: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
    for (at, operation) in history.iter().enumerate() {
        if let Call::Grant { lease } | Call::KeepAlive { lease } | Call::Revoke { lease } =
            operation.call
        {
            calls.entry(lease).or_default().push(at);
        }
    }
    for (at, _, answer) in answers(history) {
        let Some(first) = answer.written.first().filter(|key| key.lease != 0) else { continue };
        let calls = calls.get(&first.lease).map_or(&[][..], Vec::as_slice);
        let lease = Lease { history, id: first.lease, keys: &answer.written, put: at, calls };
        verdict.judged += 1;
        lease.check_reads(&mut verdict);
        lease.check_deletions(&timeline, &mut verdict);
    }
    verdict
}

struct Lease<'a> {
    history: &'a [Operation],
    id: i64,
    keys: &'a [Version],
    /// The position of the transaction that wrote the keys.
    put: usize,
    /// The positions of the grant, the renewals and the revocation.
    calls: &'a [usize],
}

impl Lease<'_> {
    fn check_reads(&self, verdict: &mut Verdict) {
        let (id, first) = (self.id, &self.keys[0]);
        let revocation = self.revocations().find(|(_, call)| call.answer().is_some());
        for (at, read, answer) in answers(self.history) {
            if !read.reads(&first.key) || answer.revision < first.revision {
                continue;
            }
            let found = self.keys.iter().filter(|is| answer.pair(&is.key).is_some()).count();
            if found == 0 {
                self.check_end(at, verdict);
            } else if found < self.keys.len() {
                verdict.report(format!("a read has only some keys of lease {id}"), [self.put, at]);
            } else if let Some((revoke, _)) =
                revocation.filter(|(_, is)| is.ended < read.began && read.is_linearizable())
            {
                verdict.report(format!("the revoked lease {id} still has keys"), [revoke, at]);
            }
        }
    }

    fn check_deletions(&self, timeline: &Timeline<'_>, verdict: &mut Verdict) {
        let last = self.keys.iter().filter_map(|key| timeline.latest(&key.key, i64::MAX));
        let deletions = Vec::from_iter(last.filter(|(change, _)| change.value.is_none()));
        let Some((first, proof)) = deletions.first() else { return };
        self.check_end(*proof, verdict);
        if let Some((other, at)) = deletions.iter().find(|(is, _)| is.revision != first.revision) {
            let text = format!("lease {} ended at two revisions: {first}, {other}", self.id);
            verdict.report(text, [*proof, *at]);
        }
    }

    /// Checks that the lease did not expire before its TTL (law 1). The operation at position
    /// `proof` shows that its keys are gone.
    fn check_end(&self, proof: usize, verdict: &mut Verdict) {
        let gone = self.history[proof].ended;
        if self.revocations().any(|(_, revoke)| revoke.began <= gone) {
            return;
        }
        let promises = self.calls.iter().filter_map(|at| {
            let ttl = self.history[*at].answer()?.ttl.try_into().ok().filter(|ttl| *ttl > 0)?;
            Some((self.history[*at].began.saturating_add(Duration::from_secs(ttl)), *at))
        });
        if let Some((until, promise)) = promises.max().filter(|(until, _)| gone < *until) {
            let text = format!("lease {} ended at least {:.3?} too early", self.id, until - gone);
            verdict.report(text, [promise, proof]);
        }
    }

    fn revocations(&self) -> impl Iterator<Item = (usize, &Operation)> {
        let calls = self.calls.iter().map(|at| (*at, &self.history[*at]));
        calls.filter(|(_, operation)| matches!(operation.call, Call::Revoke { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;
    use crate::faults::history::{Answer, Consistency, Outcome, Txn};

    /// A lease of two seconds with two keys, and then these operations.
    fn leased<const N: usize>(rest: [Operation; N]) -> Vec<Operation> {
        let writes = ["l/a", "l/b"].map(|key| (key.to_owned(), Some("1".to_owned()))).to_vec();
        let put = txn(Txn { writes, lease: 7, ..Txn::default() }, 2, &[]);
        [confirmed(Call::Grant { lease: 7 }), put].into_iter().chain(rest).collect()
    }

    fn confirmed(request: Call) -> Operation {
        let outcome = Outcome::Answered(Answer { ttl: 2, ..Answer::default() });
        Operation { outcome, ..call(request, 0, &[]) }
    }

    #[test]
    fn a_lease_lasts_for_its_ttl_after_each_renewal() {
        let gone = |at| during(list("l/", 3, &[]), at, at + 1);
        legal(&CHECKER, leased([gone(2_100)]));
        assert_eq!(only(&CHECKER, leased([gone(1_900)]), "too early"), [0, 2]);
        let renewal = during(confirmed(Call::KeepAlive { lease: 7 }), 1_000, 1_001);
        legal(&CHECKER, leased([unknown(renewal.clone()), gone(2_100)]));
        assert_eq!(only(&CHECKER, leased([renewal, gone(2_100)]), "too early"), [2, 3]);
    }

    #[test]
    fn a_revocation_deletes_all_keys_of_its_lease_at_once() {
        let revoke = || call(Call::Revoke { lease: 7 }, 3, &[]);
        let keys = [pair("l/a", "1", 2), pair("l/b", "1", 2)];
        legal(&CHECKER, leased([unknown(revoke()), list("l/", 2, &keys), list("l/", 3, &[])]));
        only(&CHECKER, leased([revoke(), list("l/", 3, &keys)]), "still has keys");
        let earlier = Call::List { prefix: "l/".into(), consistency: Consistency::AtRevision(2) };
        legal(&CHECKER, leased([revoke(), call(earlier, 2, &keys)]));
        only(&CHECKER, leased([revoke(), list("l/", 3, &keys[..1])]), "only some keys");
        let deleted = |key, revision| Version { value: None, ..pair(key, "", revision) };
        let events = watch("l/", 3, 4, &[deleted("l/a", 3), deleted("l/b", 4)]);
        only(&CHECKER, leased([revoke(), events]), "two revisions");
    }
}
