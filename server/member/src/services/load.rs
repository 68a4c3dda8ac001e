//! Records which clients cause the load of an edge, which calls are slow, and which watches lag.
//!
//! [`crate::telemetry::load`] has the results and the rules for samples.
//!
//! Law: recording changes no answer, and prolongs no token that the call itself does not use.
//!
//! Worked example: a list of `/registry/pods/` is answered with 5 MB after 400 ms. The bytes count
//! for its client and its prefix, and the call is one of the slow calls of this period.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;
use holdfast_core::store::View;
use holdfast_core::watch::WatchResponse;
use holdfast_net::call::{Method, StreamId};
use holdfast_net::wire::describe_request;

use super::calls::{CallState, OpenCall};
use super::context::CallContext;
use crate::auth::Credential;
use crate::telemetry::load::{
    Client, EdgeLoad, Sampler, SlowCall, Subject, Traffic, WatchPosition,
};
use crate::telemetry::prefix_usage::{PrefixUsage, prefix_of, touched};
use crate::telemetry::slow_log::SlowOptions;

/// The most slow calls of a period. The slowest are kept.
const SLOW_CALLS_MAX: usize = 8;
/// Logins have their own threshold for slow calls, because checking a password is slow on purpose.
const SLOW_LOGIN: Duration = Duration::from_secs(1);
const WATCHES_MAX: usize = 100;
/// A watch stream counts as caught up if it has room and has got no event for this long.
const QUIET: Duration = Duration::from_secs(1);

pub(super) struct LoadRecorder {
    requests: Sampler,
    answers: Sampler,
    period: EdgeLoad,
    slow_from_ns: u64,
    /// The sampled requests since the start, for metrics.
    pub usage: PrefixUsage,
}

impl LoadRecorder {
    pub(super) fn new(seed: u64, slow: SlowOptions) -> LoadRecorder {
        LoadRecorder {
            requests: Sampler::new(seed),
            answers: Sampler::new(!seed),
            period: EdgeLoad::default(),
            usage: PrefixUsage::default(),
            slow_from_ns: slow.call.min(slow.apply).as_nanos().try_into().unwrap_or(u64::MAX),
        }
    }
}

impl CallContext {
    /// Counts a request of this size, if it is a sample.
    #[inline]
    pub(crate) fn count_request(
        &mut self,
        caller: (StreamId, &Credential),
        method: Method,
        query: Option<&Query>,
        bytes: usize,
    ) {
        if let Some(weight) = self.load.requests.weight(bytes) {
            self.count_sampled_request(caller, method, query, (weight, bytes));
        }
    }

    #[cold]
    fn count_sampled_request(
        &mut self,
        (stream, by): (StreamId, &Credential),
        method: Method,
        query: Option<&Query>,
        (requests, bytes): (u64, usize),
    ) {
        let is_write = match query {
            Some(Query::Txn(txn)) => !txn.is_read_only(),
            other => matches!(other, Some(Query::Write(_))),
        };
        let writes = if is_write { requests } else { 0 };
        let traffic = Traffic {
            requests,
            writes,
            received_bytes: requests * bytes as u64,
            ..Traffic::default()
        };
        if let Some(query) = query.filter(|query| touched(query).is_some()) {
            // The edge may have been idle, and the caller's token may have expired meanwhile.
            self.edge.tick(self.now());
            // While authentication is off, the load report shows certificate names, but the metrics
            // do not.
            self.load.usage.add_sample(query, &self.edge.user(by), requests);
        }
        self.count(stream, self.edge.name_of(by), subject_of(method, query), traffic);
    }

    /// Counts a message to a client, if it is a sample.
    pub(crate) fn count_sent(
        &mut self,
        (stream, by): (StreamId, &Credential),
        subject: &Subject,
        bytes: usize,
    ) {
        if let Some(weight) = self.load.answers.weight(bytes) {
            self.count(stream, self.edge.name_of(by), subject.clone(), sent(weight, bytes));
        }
    }

    /// Records a response that brings a watch stream to a revision.
    #[inline]
    pub(crate) fn record_events(
        &mut self,
        stream: StreamId,
        response: &WatchResponse,
        bytes: usize,
        revision: Revision,
    ) {
        let (now, weight) = (self.calls.streams().now(), self.load.answers.weight(bytes));
        let Some(CallState::Watch(watch)) = self.calls.state_mut(stream) else { return };
        (watch.revision, watch.sent_at) = (revision, now);
        if weight.is_none() && watch.prefix.is_some() {
            return;
        }
        let key =
            response.events.last().and_then(|event| KeyValue::decode(&event.kv)).map(|kv| kv.key);
        watch.prefix = key.map(|key| prefix_of(key).into()).or(watch.prefix.take());
        if let Some(weight) = weight {
            let user = self.edge.name_of(&watch.by);
            self.count(stream, user, subject(Method::Watch, key), sent(weight, bytes));
        }
    }

    /// Records the end of a unary call. See [`SlowCall::outcome`].
    #[inline]
    pub(crate) fn record_end(
        &mut self,
        stream: StreamId,
        call: &OpenCall,
        outcome: Option<Result<usize, Rejection>>,
    ) {
        let weight = outcome.and_then(|bytes| self.load.answers.weight(bytes.ok()?));
        if weight.is_some()
            || self.calls.streams().now().0.saturating_sub(call.arrived_at.0)
                > self.load.slow_from_ns
        {
            self.record_sampled_or_slow(stream, call, outcome, weight);
        }
    }

    #[cold]
    fn record_sampled_or_slow(
        &mut self,
        stream: StreamId,
        call: &OpenCall,
        outcome: Option<Result<usize, Rejection>>,
        weight: Option<u64>,
    ) {
        let CallState::Unary(request) = &call.state else { return };
        // Skips the small answer to a large write: it is negligible, and the request was not kept whole.
        if let Some(Ok(bytes)) = outcome
            && (request.len <= request.prefix.len().max(bytes) || request.prefix.is_empty())
            && let Some(weight) = weight
        {
            let subject = subject_of(
                call.method,
                self.codec.decode_query(call.method, &request.prefix).ok().as_ref(),
            );
            self.count(stream, self.edge.name_of(&request.by), subject, sent(weight, bytes));
        }
        let ended = self.calls.streams().now();
        let (took, slow) = (ended.since(call.arrived_at), &mut self.load.period.slow);
        if took <= Duration::from_nanos(self.load.slow_from_ns)
            || (call.method == Method::Authenticate && took < SLOW_LOGIN)
        {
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
    pub(super) fn take_load(&mut self) -> EdgeLoad {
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

    /// Estimates each watch stream's position. The edge knows only the oldest revision that any
    /// stream needs. A stream has reached at least that revision, and that of its last response.
    fn watch_positions(&mut self) -> Vec<WatchPosition> {
        let (now, newest) = (self.now(), self.edge.snapshot().mark().revision);
        let mut active = Vec::new();
        for (stream, watch, is_blocked) in self.calls.watches_mut() {
            match is_blocked || now.since(watch.sent_at) < QUIET {
                true => active.push((!is_blocked, watch.revision, stream)),
                false => watch.revision = newest,
            }
        }
        if active.is_empty() {
            return Vec::new();
        }
        let Some(oldest) = self.edge.counts().watched.oldest else { return Vec::new() };
        active.sort_unstable();
        let positions =
            active.into_iter().take(WATCHES_MAX).filter_map(|(is_open, revision, stream)| {
                let CallState::Watch(watch) = &self.calls.get(stream)?.state else { return None };
                Some(WatchPosition {
                    remote: self.calls.streams().remote(stream),
                    user: self.edge.name_of(&watch.by),
                    prefix: watch.prefix.clone().unwrap_or_default(),
                    needed: revision.next().max(oldest),
                    sent_at: watch.sent_at,
                    is_blocked: !is_open,
                })
            });
        positions.collect()
    }
}

fn sent(weight: u64, bytes: usize) -> Traffic {
    Traffic { sent_bytes: weight * bytes as u64, ..Traffic::default() }
}

pub(super) fn subject_of(method: Method, query: Option<&Query>) -> Subject {
    subject(method, query.and_then(touched).map(|(key, _)| key))
}

fn subject(method: Method, key: Option<&[u8]>) -> Subject {
    match key {
        Some(key) => Subject::Prefix(Bytes::copy_from_slice(prefix_of(key))),
        None => Subject::Method(method.path()),
    }
}
