//! Records which clients cause the load of an edge, which calls are slow, and which watches lag.
//!
//! [`crate::telemetry::load`] has the results and the rules for samples.
//!
//! Law: recording changes no answer, and prolongs no token.
//!
//! Worked example: a list of `/registry/pods/` is answered with 5 MB after 400 ms. The bytes count
//! for its client and its prefix, and the call is one of the slow calls of this period.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_net::call::{Method, StreamId};
use holdfast_net::wire::describe_request;

use super::calls::{CallState, OpenCall};
use super::context::CallContext;
use crate::auth::Credential;
use crate::telemetry::load::{
    Client, EdgeLoad, Sampler, SharedReport, SlowCall, Subject, Traffic, WatchPosition,
};
use crate::telemetry::prefix_usage::{prefix_of, touched};
use crate::telemetry::slow_log::SlowOptions;

/// The most slow calls of a period. The slowest are kept.
const SLOW_CALLS_MAX: usize = 8;
const WATCHES_MAX: usize = 100;
/// A stream that has got no event for this long, and could take one, has caught up.
const QUIET: Duration = Duration::from_secs(1);

/// The load of the current period.
pub(super) struct LoadRecorder {
    pub requests: Sampler,
    pub answers: Sampler,
    pub report: SharedReport,
    period: EdgeLoad,
    slow_from: Duration,
}

impl LoadRecorder {
    pub fn new(seed: u64, slow: SlowOptions) -> LoadRecorder {
        LoadRecorder {
            requests: Sampler::new(seed),
            answers: Sampler::new(!seed),
            report: SharedReport::default(),
            period: EdgeLoad::default(),
            slow_from: slow.call.min(slow.apply),
        }
    }
}

impl CallContext {
    /// Counts a request of this size, if it is a sample.
    #[inline]
    pub fn count_request(
        &mut self,
        (stream, by): (StreamId, &Credential),
        method: Method,
        query: Option<&Query>,
        bytes: usize,
    ) {
        let Some(requests) = self.load.requests.weight(bytes) else { return };
        let touched = query.and_then(touched);
        let writes =
            if touched.is_some_and(|(_, written)| written.is_some()) { requests } else { 0 };
        let traffic = Traffic {
            requests,
            writes,
            received_bytes: requests * bytes as u64,
            ..Traffic::default()
        };
        self.count(
            stream,
            self.edge.name_of(by),
            subject(method, touched.map(|(key, _)| key)),
            traffic,
        );
    }

    /// Counts a response of a watch stream, if it is a sample.
    #[inline]
    pub fn count_events(&mut self, stream: StreamId, bytes: usize) {
        if let Some(weight) = self.load.answers.weight(bytes)
            && let Some(OpenCall { state: CallState::Watch(watch), .. }) = self.calls.get(stream)
        {
            let traffic = Traffic { sent_bytes: weight * bytes as u64, ..Traffic::default() };
            self.count(
                stream,
                self.edge.name_of(&watch.by),
                subject(Method::Watch, Some(&watch.key)),
                traffic,
            );
        }
    }

    /// Records the end of a unary call. See [`SlowCall::outcome`].
    #[inline]
    pub fn record_end(
        &mut self,
        stream: StreamId,
        call: &OpenCall,
        outcome: Option<Result<usize, Rejection>>,
    ) {
        let CallState::Unary(request) = &call.state else { return };
        if let Some(Ok(bytes)) = outcome
            && let Some(weight) = self.load.answers.weight(bytes)
        {
            let query = self.codec.decode_query(call.method, &request.prefix).ok();
            let subject =
                subject(call.method, query.as_ref().and_then(touched).map(|(key, _)| key));
            let traffic = Traffic { sent_bytes: weight * bytes as u64, ..Traffic::default() };
            self.count(stream, self.edge.name_of(&request.by), subject, traffic);
        }
        let ended = self.calls.streams().now();
        let (took, slow) = (ended.since(call.arrived_at), &mut self.load.period.slow);
        if took <= self.load.slow_from {
            return;
        }
        let rank = slow.partition_point(|other| other.ended.since(other.arrived) >= took);
        if rank < SLOW_CALLS_MAX {
            slow.truncate(SLOW_CALLS_MAX - 1);
            slow.insert(
                rank,
                SlowCall {
                    method: call.method,
                    remote: self.calls.streams().remote(stream),
                    user: self.edge.name_of(&request.by),
                    request: describe_request(call.method, &request.prefix),
                    only_reads: request.only_reads,
                    arrived: call.arrived_at,
                    consensus: self.edge.consensus_times(stream),
                    ended,
                    outcome,
                },
            );
        }
    }

    /// Ends the period, and returns its load without the delays.
    pub fn take_load(&mut self) -> EdgeLoad {
        self.load.requests.begin_period();
        self.load.answers.begin_period();
        EdgeLoad { watches: self.watch_positions(), ..std::mem::take(&mut self.load.period) }
    }

    #[cold]
    fn count(&mut self, stream: StreamId, user: Bytes, subject: Subject, traffic: Traffic) {
        let remote = self.calls.streams().remote(stream);
        let client = Client { address: remote.map(|remote| remote.ip().to_canonical()), user };
        let port = remote.map_or(0, |remote| remote.port());
        self.load.period.traffic.add(client, subject, &Traffic { port, ..traffic });
    }

    fn watch_positions(&self) -> Vec<WatchPosition> {
        let now = self.now();
        let active = self.calls.iter().filter_map(|(stream, call)| match &call.state {
            CallState::Watch(watch) if watch.revision.0 > 0 => (now.since(watch.sent_at) < QUIET
                || self.calls.is_full(stream))
            .then_some((stream, watch)),
            _ => None,
        });
        let mut active: Vec<_> = active.collect();
        active.sort_unstable_by_key(|(_, watch)| watch.revision);
        let oldest = active.into_iter().take(WATCHES_MAX).map(|(stream, watch)| WatchPosition {
            remote: self.calls.streams().remote(stream),
            user: self.edge.name_of(&watch.by),
            key: Bytes::copy_from_slice(&watch.key),
            watchers: watch.watchers,
            revision: watch.revision,
            sent_at: watch.sent_at,
            is_blocked: self.calls.is_full(stream),
        });
        oldest.collect()
    }
}

fn subject(method: Method, key: Option<&[u8]>) -> Subject {
    match key {
        Some(key) => Subject::Prefix(Bytes::copy_from_slice(prefix_of(key))),
        None => Subject::Method(method.path()),
    }
}
