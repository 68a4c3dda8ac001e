//! Logs calls and disk writes that take long, in etcd's words: `--warning-unary-request-duration`,
//! `--warning-apply-duration`.
//!
//! | line | when |
//! |---|---|
//! | `request stats` | a call with one answer took long; at `--log-level=debug` every such call |
//! | `apply request took too long` | a read took long, or applying changes did |
//! | `slow fdatasync` | the disk took a second for a batch of the log |
//! | `leader failed to send out heartbeat on time; …` | a leader's driver was delayed |
//!
//! Leaves out the measurement: callers know the times at which calls arrive and answers leave.
//!
//! Laws: (1) a thread writes at most [`LINES_PER_SECOND`] warnings of each kind, and the next
//! warning says how many were left out; (2) a call that is fast costs one comparison; (3) keys are
//! shown, values and passwords are not.
//!
//! Unlike in etcd, a slow call is a warning at every log level, so that a filter finds it. Changes
//! are applied together, so their line names one key and the number of the others.
//!
//! Worked example: a list of `/registry/` takes 350 ms. Both lines are written, with
//! `key:"/registry/" range_end:"/registry0"`.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, OpAnswer};
use holdfast_core::api::response::Event;
use holdfast_core::time::Instant;
use holdfast_net::call::Method;
use holdfast_net::wire::{describe_request, shown_key};
use tracing::{Level, debug, enabled, warn};

use crate::telemetry::notation::{timestamp, took};
use crate::telemetry::observer::TurnTimes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowOptions {
    /// `--warning-unary-request-duration`
    pub call: Duration,
    /// `--warning-apply-duration`
    pub apply: Duration,
}

impl Default for SlowOptions {
    fn default() -> SlowOptions {
        SlowOptions { call: Duration::from_millis(300), apply: Duration::from_millis(100) }
    }
}

/// The limit for a write of the log. etcd has no flag for it.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Maximum number of warnings of one kind in a second. A slow disk makes every request slow.
const LINES_PER_SECOND: u32 = 10;

#[derive(Debug, Default)]
struct RateLimit {
    since: Instant,
    lines: u32,
    left_out: u64,
}

impl RateLimit {
    /// Whether a line may be written now. If so, returns how many were left out before it.
    fn take(&mut self, now: Instant) -> Option<u64> {
        if now.since(self.since) >= Duration::from_secs(1) {
            (self.since, self.lines) = (now, 0);
        }
        if self.lines == LINES_PER_SECOND {
            self.left_out += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

#[derive(Debug)]
pub struct EndedCall<'a> {
    pub method: Method,
    pub remote: Option<SocketAddr>,
    /// The beginning of the request, if it is one of the KV service.
    pub request: &'a [u8],
    /// The length of the whole request.
    pub request_bytes: usize,
    pub reads: bool,
    /// The answer and its size, if it has one.
    pub answer: Option<(&'a Answer, usize)>,
}

#[derive(Debug)]
pub struct SlowCalls {
    options: SlowOptions,
    /// Faster calls are ignored.
    least: Duration,
    calls: RateLimit,
    reads: RateLimit,
}

impl SlowCalls {
    /// Call it after the log was opened, because it reads the log's level.
    pub fn new(options: SlowOptions) -> SlowCalls {
        let logs_all = enabled!(Level::DEBUG);
        let least = if logs_all { Duration::ZERO } else { options.call.min(options.apply) };
        SlowCalls { options, least, calls: RateLimit::default(), reads: RateLimit::default() }
    }

    /// Whether [`SlowCalls::tell`] may log a call that took this long.
    #[inline]
    pub fn is_told(&self, time: Duration) -> bool {
        time > self.least
    }

    /// Logs a call that ends now, if it was slow enough.
    #[cold]
    pub fn tell(&mut self, now: Instant, time: Duration, call: &EndedCall<'_>) {
        if call.reads
            && time > self.options.apply
            && let Some(left_out) = self.reads.take(now)
        {
            let prefix = match call.method {
                Method::Txn => "read-only txn ",
                _ => "read-only range ",
            };
            warn!(
                took = %took(time),
                "expected-duration" = %took(self.options.apply),
                prefix,
                request = describe_request(call.method, call.request),
                response = call.read(),
                left_out = above_zero(left_out),
                "apply request took too long"
            );
        }
        // A macro, because the level of a log line must be a constant.
        macro_rules! tell {
            ($tell:ident, $omitted:expr) => {{
                let [requests, request_bytes, responses, response_bytes] = call.counts();
                $tell!(
                    "start time" = timestamp(SystemTime::now() - time),
                    "time spent" = %took(time),
                    remote = call.remote.map(|remote| remote.to_string()).unwrap_or_default(),
                    "response type" = call.method.path(),
                    "request count" = requests,
                    "request size" = request_bytes,
                    "response count" = responses,
                    "response size" = response_bytes,
                    "request content" = describe_request(call.method, call.request),
                    left_out = above_zero($omitted),
                    "request stats"
                );
            }};
        }
        if time <= self.options.call {
            tell!(debug, 0);
        } else if let Some(left_out) = self.calls.take(now) {
            tell!(warn, left_out);
        }
    }
}

impl EndedCall<'_> {
    /// The request's item count and bytes, then the answer's, as etcd counts them. -1 for calls
    /// that etcd does not count.
    fn counts(&self) -> [i64; 4] {
        let size = |bytes: usize| i64::try_from(bytes).unwrap_or(i64::MAX);
        let (request, response) =
            (size(self.request_bytes), self.answer.map_or(0, |(_, b)| size(b)));
        let body = self.answer.map(|(answer, _)| &answer.body);
        let (requests, responses) = match (self.method, body) {
            (Method::Put, _) => (1, 0),
            (Method::Range, Some(AnswerBody::Range(range))) => (0, range.count),
            (Method::DeleteRange, Some(AnswerBody::DeleteRange(delete))) => (0, delete.deleted),
            (Method::Txn, Some(AnswerBody::Txn(txn))) => (size(txn.ops.len()), 0),
            (Method::Range | Method::DeleteRange | Method::Txn, _) => (0, 0),
            _ => return [-1; 4],
        };
        [requests, request, responses, response]
    }

    /// Describes the result of a read.
    fn read(&self) -> String {
        let Some((answer, bytes)) = self.answer else { return String::new() };
        let found = |pairs: usize| format!("range_response_count:{pairs}");
        match &answer.body {
            AnswerBody::Range(range) => format!("{} size:{bytes}", found(range.kvs.len())),
            AnswerBody::Txn(txn) => {
                let ranges = txn.ops.iter().take(OPERATIONS_SHOWN).filter_map(|op| match op {
                    OpAnswer::Range(_, range) => Some(found(range.kvs.len())),
                    _ => None,
                });
                format!("responses:<{}> size:{bytes}", ranges.collect::<Vec<_>>().join(" "))
            }
            _ => format!("size:{bytes}"),
        }
    }
}

const OPERATIONS_SHOWN: usize = 16;

/// `None` for 0, which leaves the field out.
fn above_zero(count: u64) -> Option<u64> {
    Some(count).filter(|count| *count > 0)
}

/// Logs delays of the driver's thread and of its disk.
#[derive(Debug)]
pub struct SlowDriver {
    limit: Duration,
    applies: RefCell<RateLimit>,
    syncs: RefCell<RateLimit>,
    heartbeats: RefCell<RateLimit>,
    /// The current turn's last change (its key, and whether it is a deletion), and the turn's
    /// number of changes.
    last: RefCell<Option<(Bytes, bool, usize)>>,
}

impl SlowDriver {
    pub fn new(options: SlowOptions) -> SlowDriver {
        let (applies, syncs, heartbeats, last) = Default::default();
        SlowDriver { limit: options.apply, applies, syncs, heartbeats, last }
    }

    /// Takes the changes that were applied in a turn. [`SlowDriver::measured`] is called after it.
    pub fn published(&self, events: &[Event]) {
        let last = events.last().map(|event| (event.key.clone(), event.delete, events.len()));
        *self.last.borrow_mut() = last;
    }

    /// Logs the turn if applying its changes took long.
    pub fn measured(&self, turn: &TurnTimes) {
        let time = turn.ended.since(turn.began);
        if turn.published
            && time > self.limit
            && let Some(left_out) = self.applies.borrow_mut().take(turn.ended)
        {
            warn!(
                took = %took(time),
                "expected-duration" = %took(self.limit),
                prefix = "",
                request = self.request(),
                response = "",
                left_out = above_zero(left_out),
                "apply request took too long"
            );
        }
    }

    /// Logs a write of the log if it took long.
    pub fn synced(&self, now: Instant, time: Duration) {
        if time > SLOW_SYNC
            && let Some(left_out) = self.syncs.borrow_mut().take(now)
        {
            warn!(
                took = %took(time),
                "expected-duration" = %took(SLOW_SYNC),
                left_out = above_zero(left_out),
                "slow fdatasync"
            );
        }
    }

    /// Logs that the leader's heartbeats are late by `exceeded`.
    pub fn late(&self, now: Instant, exceeded: Duration) {
        if let Some(left_out) = self.heartbeats.borrow_mut().take(now) {
            warn!(
                "exceeded-duration" = %took(exceeded),
                left_out = above_zero(left_out),
                "leader failed to send out heartbeat on time; took too long, \
                 leader is overloaded likely from slow disk"
            );
        }
    }

    /// Describes the changes of a turn. They come from many requests, so only the last one is
    /// named.
    fn request(&self) -> String {
        let last = self.last.borrow();
        let Some((key, delete, count)) = &*last else { return String::new() };
        let (kind, key) = (if *delete { "delete_range" } else { "put" }, shown_key(key));
        let others = match count - 1 {
            0 => String::new(),
            others => format!(" and {others} other changes"),
        };
        format!("{kind}:<key:{key}>{others}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_limit_allows_ten_lines_a_second_and_counts_the_rest() {
        let mut ration = RateLimit::default();
        let at = |ms: u64| Instant(ms * 1_000_000);
        let written = (0..100).filter(|_| ration.take(at(5000)).is_some()).count();
        assert_eq!(written, 10);
        assert_eq!(ration.take(at(5999)), None);
        assert_eq!([ration.take(at(6000)), ration.take(at(6001))], [Some(91), Some(0)]);
    }

    #[test]
    fn a_slow_turn_is_logged_with_its_last_change_and_the_number_of_the_others() {
        let slow = SlowDriver::new(SlowOptions::default());
        assert_eq!(slow.request(), "");
        let event = |key: &'static str, delete| Event {
            at: Default::default(),
            prev: None,
            delete,
            key: key.into(),
            kv: Bytes::new(),
        };
        slow.published(&[event("a", false)]);
        assert_eq!(slow.request(), "put:<key:\"a\">");
        slow.published(&[event("a", false), event("b\n", true)]);
        assert_eq!(slow.request(), "delete_range:<key:\"b\\n\"> and 1 other changes");
    }
}
