//! Watch streams: passes their requests to the edge, and encodes their responses.
//!
//! A stream stays open after the end of its client's messages, because the client still listens.
//!
//! Worked example: a thousand streams watch one key. After a put, each is polled in turn. The
//! response is encoded for the first stream, and the others share these bytes.

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::{Revision, Term};
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchResponse, WatchStreamId};
use holdfast_net::call::{Method, StreamId};
use holdfast_net::payload::Payload;
use holdfast_net::wire;

use super::calls::CallState;
use super::context::CallContext;
use crate::auth::{Caller, Credential};

#[derive(Default)]
pub(super) struct WatchStreams {
    /// The responses of the stream that is being polled. Kept to reuse its memory.
    responses: Vec<WatchResponse>,
    /// The last encoded response, cached because the next stream often gets the same one.
    last_sent: Option<EncodedResponse>,
}

pub(super) struct WatchStream {
    /// The credential for all requests of the stream.
    pub by: Credential,
    /// The key prefix of a recent event, for the load report.
    pub prefix: Option<Box<[u8]>>,
    /// The stream is known to have received its events up to this revision.
    pub revision: Revision,
    pub sent_at: Instant,
}

struct EncodedResponse {
    /// The revision of the response's last event, or else of its header.
    revision: Revision,
    term: Term,
    response: WatchResponse,
    message: Payload,
}

pub(super) fn begin(caller: Caller, context: &mut CallContext) {
    let now = context.arrival_time();
    context.edge.open_watch(now, WatchStreamId(caller.call.0), &caller.by);
    let revision = context.edge.snapshot().mark().revision;
    let stream = WatchStream { by: caller.by, prefix: None, revision, sent_at: now };
    context.open(caller.call, Method::Watch, CallState::Watch(stream));
}

/// Whether a request is refused, because its connection is at its memory limit and the request
/// would add a watcher or another unsent answer.
fn is_refused(stream: StreamId, request: &WatchRequest, context: &CallContext) -> bool {
    let adds = matches!(request, WatchRequest::Create(_))
        || context.edge.is_watch_congested(WatchStreamId(stream.0));
    adds && context.calls.streams().is_above_share(stream)
}

impl WatchStreams {
    pub(super) fn request(&mut self, stream: StreamId, message: &Bytes, context: &mut CallContext) {
        let (now, id) = (context.arrival_time(), WatchStreamId(stream.0));
        let Some(CallState::Watch(watch)) = context.calls.state_mut(stream) else {
            return;
        };
        let by = &watch.by.clone();
        context.count_request((stream, by), Method::Watch, None, message.len());
        match wire::decode_watch(message) {
            Ok(Some(request)) if is_refused(stream, &request, context) => {
                if let Err(rejection) = context.edge.refuse_watcher(id) {
                    context.end(stream, wire::status_of(rejection));
                }
            }
            Ok(Some(request)) => match context.edge.watch(now, id, request, by) {
                Ok(()) if context.edge.is_watch_congested(id) && !context.long.has(stream) => {
                    self.poll(stream, usize::MAX, context)
                }
                Ok(()) => {}
                Err(rejection) => context.end(stream, wire::status_of(rejection)),
            },
            Ok(None) => {}
            Err(status) => context.end(stream, status),
        }
        context.count_held(stream);
    }

    /// Sends the next responses of a stream, of about `bytes` at most.
    pub(super) fn poll(&mut self, stream: StreamId, bytes: usize, context: &mut CallContext) {
        let term = context.edge.status().term;
        if context
            .edge
            .poll_watch_within(WatchStreamId(stream.0), bytes, &mut self.responses)
            .is_err()
        {
            self.responses.clear();
            context.end(stream, wire::status_of(Rejection::Corrupt));
        }
        let mut oldest = Revision(i64::MAX);
        let has_answers = self.responses.iter().any(|response| response.events.is_empty());
        for mut response in self.responses.drain(..) {
            if let Some(unread) = response.unread.take() {
                oldest = oldest.min(unread.revision().unwrap_or(response.revision));
                context.record_events(stream, &response, 0, oldest);
                context.send_long_events(stream, *unread, response, term);
                continue;
            }
            let events = response.events.len();
            self.last_sent
                .take_if(|last| last.term != term || !last.response.shares_all_of(&response));
            let encoded = self.last_sent.get_or_insert_with(|| {
                let message = context.codec.encode_watch(term, &response);
                let last = response.events.last().and_then(|event| KeyValue::decode(&event.kv));
                EncodedResponse {
                    revision: last.map_or(response.revision, |kv| kv.mod_revision),
                    term,
                    response,
                    message,
                }
            });
            oldest = oldest.min(encoded.revision);
            context.record_events(stream, &encoded.response, encoded.message.len(), oldest);
            context.calls.streams().tallies().events.add(events as u64);
            context.send_in_order(stream, encoded.message.clone(), &encoded.response);
        }
        if has_answers {
            context.count_held(stream);
        }
    }

    /// Frees the last response, after all streams of a turn were polled.
    pub(super) fn end_turn(&mut self) {
        self.last_sent = None;
    }
}
