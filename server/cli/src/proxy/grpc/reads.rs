//! Caches the answers to serializable ranges for a second.
//!
//! Laws:
//!  1. An answer is reused for at most [`AGE_MAX`] after its request was sent. So the keys that a
//!     serializable read sees are at most that much older.
//!  2. A write through this proxy removes the answers for ranges that it changes. Any other call that can
//!     change keys or permissions removes all answers.
//!  3. Only callers with the same token share answers. A member checks the permission again for each
//!     of them ([`super::admission`]), except with `--cache-permissions`.
//!  4. The number and the size of the answers are limited.
//!
//! Worked example: 1,000 clients make a serializable read of `config` every second. The members send
//! the value once per second.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::proto::etcdserverpb as pb;
use pb::request_op::Request;
use tokio::time::Instant;

/// How long an answer can be reused.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The cache's limits: the number of answers, as in etcd, and their total size.
const ANSWERS_MAX: usize = 2048;
const BYTES_MAX: usize = 64 << 20;

/// The cache key: the caller's token, and the bytes of the request.
pub(super) type Question = (Option<String>, Bytes);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    from: Bytes,
    /// The range end: empty for a single key, `\0` for no upper bound.
    to: Bytes,
}

impl Span {
    pub(super) fn new(from: &Bytes, to: &Bytes) -> Span {
        Span { from: from.clone(), to: to.clone() }
    }

    fn ends_before(&self, key: &[u8]) -> bool {
        match &self.to[..] {
            b"" => self.from[..] < *key,
            b"\0" => false,
            to => to <= key,
        }
    }

    fn meets(&self, other: &Span) -> bool {
        !self.ends_before(&other.from) && !other.ends_before(&self.from)
    }
}

struct Kept {
    answer: Bytes,
    span: Span,
    until: Instant,
}

#[derive(Default)]
pub(super) struct Reads {
    kept: HashMap<Question, Kept>,
    /// The cache keys, oldest first. Some of their answers may have been removed already.
    order: VecDeque<Question>,
    bytes: usize,
    /// The newest revision that was written through this proxy.
    written: i64,
    /// When all answers were last removed.
    cleared: Option<Instant>,
    pub hits: u64,
    pub misses: u64,
}

impl Reads {
    pub(super) fn count(&self) -> usize {
        self.kept.len()
    }

    pub(super) fn has(&self, now: Instant, question: &Question) -> bool {
        self.usable(now, question).is_some()
    }

    /// The cached answer, if it can be reused. This counts as a hit or a miss.
    pub(super) fn find(&mut self, now: Instant, question: &Question) -> Option<Bytes> {
        let found = self.usable(now, question).map(|kept| kept.answer.clone());
        match found {
            Some(_) => self.hits += 1,
            None => self.misses += 1,
        }
        found
    }

    /// Caches an answer. `read` has the answer and its revision, and `sent` is when the request was sent.
    pub(super) fn keep(
        &mut self,
        sent: Instant,
        question: Question,
        span: Span,
        read: (Bytes, i64),
    ) {
        let (answer, revision) = read;
        // Skips an answer that is too large, or may be older than a write that finished meanwhile.
        if revision < self.written || Some(sent) <= self.cleared || answer.len() > BYTES_MAX / 16 {
            return;
        }
        self.remove(&question);
        self.bytes += answer.len() + question.1.len();
        self.order.push_back(question.clone());
        self.kept.insert(question, Kept { answer, span, until: sent + AGE_MAX });
        while let Some(oldest) = self.order.front() {
            let is_due = self.kept.get(oldest).is_none_or(|kept| kept.until <= sent);
            if !is_due && self.bytes <= BYTES_MAX && self.order.len() <= ANSWERS_MAX {
                break;
            }
            let oldest = self.order.pop_front().expect("it was looked at");
            self.remove(&oldest);
        }
    }

    /// Removes the answers that a write to `spans` can change. `revision` is that of the write's
    /// answer.
    pub(super) fn wrote(&mut self, revision: i64, spans: &[Span]) {
        self.written = self.written.max(revision);
        let meets = |kept: &Kept| spans.iter().any(|span| span.meets(&kept.span));
        let stale = self.kept.iter().filter(|(_, kept)| meets(kept));
        let stale: Vec<Question> = stale.map(|(question, _)| question.clone()).collect();
        stale.iter().for_each(|question| self.remove(question));
    }

    /// Removes all answers. Answers to requests that are still in flight will not be cached.
    pub(super) fn clear(&mut self, now: Instant) {
        self.kept.clear();
        self.order.clear();
        (self.bytes, self.cleared) = (0, Some(now));
    }

    /// Removes an answer, but leaves its key in `order`. If the same key is cached again, the stale
    /// entry in `order` can evict the new answer a little early.
    pub(super) fn remove(&mut self, question: &Question) {
        if let Some(kept) = self.kept.remove(question) {
            self.bytes -= kept.answer.len() + question.1.len();
        }
    }

    fn usable(&self, now: Instant, question: &Question) -> Option<&Kept> {
        self.kept.get(question).filter(|kept| now < kept.until)
    }
}

pub(crate) fn written_by(txn: &pb::TxnRequest) -> Vec<Span> {
    let mut spans = Vec::new();
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => spans.push(Span::new(&put.key, &Bytes::new())),
            Some(Request::RequestDeleteRange(delete)) => {
                spans.push(Span::new(&delete.key, &delete.range_end));
            }
            Some(Request::RequestTxn(inner)) => spans.extend(written_by(inner)),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_core::support::rng::Rng;

    use super::*;

    fn span(from: &'static str, to: &'static str) -> Span {
        Span::new(&from.into(), &to.into())
    }

    fn question(text: &'static str) -> Question {
        (None, text.into())
    }

    /// Compares `meets` with a model that lists the keys of each span.
    #[test]
    fn spans_meet_if_they_have_a_key_in_common() {
        let keys = ["a", "b", "c", "d"];
        let ends = ["", "\0", "a", "b", "c", "d", "e"];
        let of = |span: &Span| -> BTreeSet<&str> {
            let has = |key: &&&str| match &span.to[..] {
                b"" => span.from == **key,
                b"\0" => key.as_bytes() >= &span.from[..],
                to => key.as_bytes() >= &span.from[..] && key.as_bytes() < to,
            };
            keys.iter().filter(has).copied().collect()
        };
        let mut rng = Rng::new(5);
        for _ in 0..2000 {
            let mut any = || {
                let from = keys[rng.below(4) as usize];
                span(from, ends[rng.below(7) as usize])
            };
            let (left, right) = (any(), any());
            let (own, other) = (of(&left), of(&right));
            // For an empty span, the result does not matter.
            if !own.is_empty() && !other.is_empty() {
                assert_eq!(left.meets(&right), !own.is_disjoint(&other), "{left:?} {right:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_cached_answer_is_served_until_it_expires_or_its_keys_are_written() {
        let (mut reads, now) = (Reads::default(), Instant::now());
        let all = || span("a", "\0");
        reads.keep(now, question("q"), all(), ("x".into(), 5));
        assert_eq!(reads.find(now, &question("q")), Some("x".into()));
        assert_eq!(reads.find(now, &(Some("t".into()), "q".into())), None, "it is another caller");
        assert_eq!(reads.find(now + AGE_MAX, &question("q")), None);
        reads.wrote(6, &[span("b", "")]);
        assert_eq!(reads.find(now, &question("q")), None);
        reads.keep(now, question("q"), all(), ("x".into(), 5));
        assert_eq!(reads.count(), 0, "it was read before the write");
        reads.keep(now, question("q"), span("a", ""), ("y".into(), 6));
        reads.wrote(7, &[span("b", "")]);
        assert_eq!(reads.find(now, &question("q")), Some("y".into()), "another key was written");
        assert_eq!((reads.hits, reads.misses), (2, 3));
        reads.clear(now + AGE_MAX / 2);
        reads.keep(now, question("r"), all(), ("z".into(), 7));
        assert_eq!(reads.count(), 0, "both were read before a change of permissions");
    }

    #[tokio::test]
    async fn the_cache_is_bounded_in_answers_and_bytes() {
        let (mut reads, now) = (Reads::default(), Instant::now());
        let large = Bytes::from(vec![0; BYTES_MAX / 20]);
        for number in 0..3 * ANSWERS_MAX as u64 {
            let question = (None, Bytes::copy_from_slice(&number.to_be_bytes()));
            let answer = if number % 100 == 0 { large.clone() } else { "x".into() };
            reads.keep(now, question, span("a", ""), (answer, 1));
            assert!(reads.count() <= ANSWERS_MAX && reads.bytes <= BYTES_MAX);
        }
        let later = now + AGE_MAX;
        reads.keep(later, question("q"), span("a", ""), ("x".into(), 1));
        assert_eq!((reads.count(), reads.order.len(), reads.bytes), (1, 1, 2));
    }
}
