//! Distributed tracing: a span for each call of a client, for a collector of OpenTelemetry
//! (`--enable-distributed-tracing`).
//!
//! ```text
//!  client ── traceparent ──► Traced ──► the member's services
//!                              │ begins a span             │ the last reply
//!                              └──────────► Spans ◄────────┘ ends it
//!                                │
//!                                └──► Sink ──► exporter's thread ──► collector
//! ```
//!
//! Leaves out the flags, and what is sent (`traces` in `holdfast-telemetry`).
//!
//! Laws:
//!  1. Without the flag there are no spans. Each call then costs one comparison more, when its
//!     headers are read.
//!  2. A call is recorded if its client records it. Calls without a client's span are sampled at
//!     random (`--distributed-tracing-sampling-rate`).
//!  3. Spans that the collector does not take in time are left out. Calls never wait for it.
//!
//! Worked example: an application has called `/etcdserverpb.KV/Put` from its span `b7ad…`, which is
//! recorded. The collector gets a span `etcdserverpb.KV/Put` of the same trace whose parent is
//! `b7ad…`.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime};

use holdfast_core::support::rng::Rng;
use holdfast_net::call::{Call, FromClient, GrpcStatus, Method, StreamId};
use holdfast_net::grpc::{EndListener, Services, Streams};
use holdfast_net::trace::TraceParent;
use tokio::sync::mpsc::{Receiver, Sender, channel};

#[derive(Clone, Debug)]
pub struct Span {
    pub trace: [u8; 16],
    pub id: [u8; 8],
    /// The client's span, if it has one.
    pub parent: Option<[u8; 8]>,
    pub method: Method,
    pub began: SystemTime,
    /// When the call's last answer was ready.
    pub ended: SystemTime,
    /// How the call ended. `None` for success.
    pub status: Option<GrpcStatus>,
}

pub struct Spans {
    open: RefCell<HashMap<StreamId, (Span, Instant)>>,
    dice: RefCell<Rng>,
    sink: Sink,
}

impl Spans {
    pub fn new(sink: Sink, seed: u64, streams: &Streams) -> Rc<Spans> {
        let (open, dice) = (RefCell::default(), RefCell::new(Rng::new(seed)));
        let spans = Rc::new(Spans { open, dice, sink });
        streams.set_end_listener(spans.clone());
        spans
    }

    /// Begins a span if the call is to be recorded (law 2). Returns whether it is.
    fn begin(&self, call: &Call) -> bool {
        let parent = call.metadata.trace_parent.as_deref();
        let mut dice = self.dice.borrow_mut();
        let is_recorded = match parent {
            Some(parent) => parent.is_sampled,
            None => dice.below(u64::from(RATE_MAX)) < u64::from(self.sink.rate),
        };
        if !is_recorded {
            return false;
        }
        // Ids must not be zero.
        let mut number = || (dice.next() | 1).to_be_bytes();
        let own_trace = || [number(), number()].concat().try_into().expect("two times 8 are 16");
        let trace = parent.map_or_else(own_trace, |parent| parent.trace);
        let began = SystemTime::now();
        let span = Span {
            trace,
            id: (dice.next() | 1).to_be_bytes(),
            parent: parent.map(|TraceParent { span, .. }| *span),
            method: call.method,
            began,
            ended: began,
            status: None,
        };
        self.open.borrow_mut().insert(call.stream, (span, Instant::now()));
        true
    }
}

impl EndListener for Spans {
    fn ended(&self, stream: StreamId, status: Option<&GrpcStatus>) {
        if let Some((span, began)) = self.open.borrow_mut().remove(&stream) {
            let (ended, status) = (span.began + began.elapsed(), status.cloned());
            self.sink.give(Span { ended, status, ..span });
        }
    }
}

/// A member's services with a span for each call that is recorded.
pub struct Traced {
    services: Rc<RefCell<dyn Services>>,
    streams: Rc<Streams>,
    spans: Rc<Spans>,
}

impl Traced {
    /// Adds spans to the services. Without `spans`, returns the services as they are.
    pub fn around(
        spans: Option<&Rc<Spans>>,
        streams: &Rc<Streams>,
        services: Rc<RefCell<dyn Services>>,
    ) -> Rc<RefCell<dyn Services>> {
        let Some(spans) = spans else { return services };
        let (streams, spans) = (streams.clone(), spans.clone());
        Rc::new(RefCell::new(Traced { services, streams, spans }))
    }
}

impl Services for Traced {
    fn handle(&mut self, event: FromClient) {
        if let FromClient::Call(call) = &event
            && self.spans.begin(call)
        {
            self.streams.watch_end(call.stream);
        }
        self.services.borrow_mut().handle(event);
    }

    fn batch_end(&mut self) {
        self.services.borrow_mut().batch_end();
    }
}

/// The sampling rate that records every call. Rates are in calls per million.
pub const RATE_MAX: u32 = 1_000_000;

/// Maximum number of spans that wait for the collector.
pub(crate) const WAITING_MAX: usize = 8192;

/// Takes the spans of calls that have ended.
#[derive(Clone, Debug)]
pub struct Sink {
    /// The calls per million that are recorded if the client sends no parent span.
    pub rate: u32,
    spans: Sender<Span>,
    lost: Arc<AtomicU64>,
}

impl Sink {
    /// An empty sink, and the other end of its queue.
    pub fn new(rate: u32) -> (Sink, Receiver<Span>) {
        let (spans, taken) = channel(WAITING_MAX);
        (Sink { rate, spans, lost: Arc::default() }, taken)
    }

    /// Adds a span to the queue if there is room.
    pub fn give(&self, span: Span) {
        if self.spans.try_send(span).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Number of spans dropped since the last call of this function.
    pub fn take_lost(&self) -> u64 {
        self.lost.swap(0, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_net::call::Metadata;

    use super::*;

    fn call(stream: u64, trace_parent: Option<bool>) -> Call {
        let parent = |is_sampled| TraceParent { trace: [7; 16], span: [9; 8], is_sampled };
        let trace_parent = trace_parent.map(|is_sampled| Box::new(parent(is_sampled)));
        Call {
            stream: StreamId(stream),
            method: Method::Put,
            metadata: Metadata { trace_parent, ..Metadata::default() },
            timeout: None,
            message: bytes::Bytes::new(),
        }
    }

    #[test]
    fn sampling_follows_the_span_of_the_client_or_else_the_sampling_rate() {
        let streams = Streams::new(0, 1 << 20);
        for (rate, expected) in [(0, 0..=0), (RATE_MAX, 1000..=1000), (RATE_MAX / 2, 400..=600)] {
            let (sink, mut taken) = Sink::new(rate);
            let spans = Spans::new(sink, 1, &streams);
            assert!(spans.begin(&call(1, Some(true))) && !spans.begin(&call(2, Some(false))));
            spans.ended(StreamId(1), None);
            let span = taken.try_recv().expect("it has ended");
            assert_eq!((span.trace, span.parent), ([7; 16], Some([9; 8])));
            let recorded = (0..1000).filter(|at| spans.begin(&call(10 + at, None))).count();
            assert!(expected.contains(&recorded), "{rate}: {recorded}");
        }
    }

    #[test]
    fn a_collector_that_is_too_slow_misses_spans() {
        let (sink, mut taken) = Sink::new(RATE_MAX);
        let spans = Spans::new(sink.clone(), 1, &Streams::new(0, 1 << 20));
        let count = WAITING_MAX as u64 + 10;
        for at in 0..count {
            spans.begin(&call(at, None));
            spans.ended(StreamId(at), None);
        }
        assert_eq!(sink.take_lost(), 10);
        assert_eq!(sink.take_lost(), 0);
        let first = taken.try_recv().expect("the first are kept");
        assert!(first.parent.is_none() && first.trace != [0; 16]);
        assert!(spans.open.borrow().is_empty());
    }
}
