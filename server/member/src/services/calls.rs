//! The open calls of a thread's clients, and the streams that carry their replies.
//!
//! Laws:
//!  1. A stream is *full* from a reply that fills its buffer until its connection reports room.
//!  2. A call with one answer that has taken long is logged when it ends.
//!
//! Leaves out what a call means: each service keeps that in the call's [`CallState`].

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::query::Answer;
use holdfast_core::time::Instant;
use holdfast_net::call::{GrpcStatus, Method, Reply, StreamId};
use holdfast_net::grpc::{Streams, Taken};
use holdfast_net::payload::Payload;

use super::renewals::RenewalStream;
use super::require_leader::RequireLeader;
use super::table::CallTable;
use super::unary::LoggedRequest;
use super::watches::WatchStream;
use crate::auth::Credential;
use crate::telemetry::slow_log::{EndedCall, SlowCalls, SlowOptions};

pub(super) struct OpenCall {
    pub method: Method,
    pub arrived_at: Instant,
    pub state: CallState,
}

impl OpenCall {
    fn counted_bytes(&self) -> u64 {
        match &self.state {
            CallState::Unary(request) => counted_bytes(self.method, request.len),
            _ => 0,
        }
    }
}

/// The bytes that a request adds to [`OpenCalls::request_bytes`]. A short request adds none, so it
/// is still accepted during a flood of long ones.
pub(super) fn counted_bytes(method: Method, bytes: usize) -> u64 {
    let counts = bytes > SHORT_BYTES && matches!(method, Method::Range | Method::Txn);
    if counts { bytes as u64 } else { 0 }
}

const SHORT_BYTES: usize = 2 << 10;

const SHRINK_PERIOD: Duration = Duration::from_secs(10);

pub(super) enum CallState {
    /// A call that is one query to the edge.
    Unary(LoggedRequest),
    Watch(WatchStream),
    Renewals(RenewalStream),
    /// A health watch that has reported the server as serving.
    ServingHealth,
    Backup(Credential),
    /// A multi-step call, or another health watch.
    Other,
}

pub(super) struct OpenCalls {
    table: CallTable<OpenCall>,
    request_bytes: u64,
    streams: Rc<Streams>,
    full: BTreeSet<StreamId>,
    pub require_leader: RequireLeader,
    slow: SlowCalls,
    shrinks_at: Instant,
}

impl OpenCalls {
    pub(super) fn new(
        streams: Rc<Streams>,
        slow: SlowOptions,
        election_timeout: Duration,
    ) -> OpenCalls {
        OpenCalls {
            table: CallTable::default(),
            request_bytes: 0,
            streams,
            full: BTreeSet::new(),
            require_leader: RequireLeader::new(election_timeout),
            slow: SlowCalls::new(slow),
            shrinks_at: Instant(0),
        }
    }

    pub(super) fn insert(&mut self, stream: StreamId, call: OpenCall) {
        self.request_bytes += call.counted_bytes();
        if let Some(replaced) = self.table.insert(stream, call) {
            self.request_bytes -= replaced.counted_bytes();
        }
    }

    /// Frees the memory that a burst of calls has left in the tables, if that is due.
    pub(super) fn shrink(&mut self, now: Instant) {
        if self.shrinks_at <= now {
            self.shrinks_at = now + SHRINK_PERIOD;
            self.table.shrink_to(self.streams.shrink());
        }
    }

    /// The bytes of the long transactions and ranges among the open calls.
    pub(super) fn request_bytes(&self) -> u64 {
        self.request_bytes
    }

    pub(super) fn get(&self, stream: StreamId) -> Option<&OpenCall> {
        self.table.get(stream)
    }

    pub(crate) fn state_mut(&mut self, stream: StreamId) -> Option<&mut CallState> {
        self.table.get_mut(stream).map(|call| &mut call.state)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (StreamId, &OpenCall)> {
        self.table.iter()
    }

    /// The watch streams, and whether each is full.
    pub(crate) fn watches_mut(
        &mut self,
    ) -> impl Iterator<Item = (StreamId, &mut WatchStream, bool)> {
        self.table.iter_mut().filter_map(|(stream, call)| match &mut call.state {
            CallState::Watch(watch) => Some((stream, watch, self.full.contains(&stream))),
            _ => None,
        })
    }

    /// The transport's side of the streams, which also counts for metrics.
    pub(super) fn streams(&self) -> &Streams {
        &self.streams
    }

    /// Gives a message to the stream's connection (law 1).
    pub(super) fn send(&mut self, stream: StreamId, message: Payload, last: bool) -> Taken {
        self.reply(stream, Reply::Message { stream, message, last })
    }

    /// Gives any reply that has bytes to the stream's connection.
    pub(super) fn reply(&mut self, stream: StreamId, reply: Reply) -> Taken {
        let taken = self.streams.reply(reply);
        if taken == Taken::Full {
            self.full.insert(stream);
        }
        taken
    }

    pub(crate) fn send_status(&self, stream: StreamId, status: GrpcStatus) {
        self.streams.reply(Reply::End { stream, status });
    }

    pub(super) fn is_full(&self, stream: StreamId) -> bool {
        self.full.contains(&stream)
    }

    /// How many bytes the stream can take now. 0 means that it is full.
    pub(super) fn room(&mut self, stream: StreamId) -> usize {
        let room = if self.is_full(stream) { 0 } else { self.streams.room(stream) };
        if room == 0 {
            self.full.insert(stream);
        }
        room
    }

    pub(super) fn set_full(&mut self, stream: StreamId) {
        self.full.insert(stream);
    }

    /// Marks a stream as not full, because it has room again or is gone.
    pub(crate) fn set_writable(&mut self, stream: StreamId) {
        self.full.remove(&stream);
    }

    pub(super) fn close(&mut self, stream: StreamId) -> Option<OpenCall> {
        self.require_leader.remove(stream);
        self.table.remove(stream).inspect(|call| self.request_bytes -= call.counted_bytes())
    }

    /// Removes a call that ends without an answer of the edge, and logs it if it was slow.
    pub(crate) fn close_unanswered(&mut self, stream: StreamId) -> Option<OpenCall> {
        self.close(stream).inspect(|call| self.log_if_slow(stream, call, None))
    }

    /// Logs a call that is over if it has taken long (law 2). `answer` includes its encoded size.
    #[inline]
    pub(crate) fn log_if_slow(
        &mut self,
        stream: StreamId,
        call: &OpenCall,
        answer: Option<(&Answer, usize)>,
    ) {
        let (now, method) = (self.streams.now(), call.method);
        let time = now.since(call.arrived_at);
        if self.slow.is_told(time) && !method.is_stream() {
            let (request, request_bytes, reads) = match &call.state {
                CallState::Unary(request) => (&request.prefix[..], request.len, request.only_reads),
                _ => (&[][..], 0, false),
            };
            let remote = self.streams.remote(stream);
            let call = EndedCall { method, remote, request, request_bytes, reads, answer };
            self.slow.tell(now, time, &call);
        }
    }
}
