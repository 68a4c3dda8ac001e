//! Watch streams: passes their requests to the edge, and encodes their responses.
//!
//! A stream stays open after the end of its client's messages, because the client still listens.
//!
//! Worked example: a thousand streams watch one key. After a put, each is polled in turn. The
//! response is encoded for the first stream, and the others share these bytes.

use bytes::Bytes;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Term;
use holdfast_core::watch::{WatchResponse, WatchStreamId};
use holdfast_net::call::{Method, StreamId};
use holdfast_net::payload::Payload;
use holdfast_net::wire;

use super::calls::{CallState, OpenCall};
use super::context::CallContext;
use crate::auth::Caller;

/// The service of clients' watch streams.
#[derive(Default)]
pub(super) struct WatchStreams {
    /// The responses of the stream that is being polled. Kept to reuse its memory.
    responses: Vec<WatchResponse>,
    /// The next stream often gets the same response.
    last_sent: Option<EncodedResponse>,
}

struct EncodedResponse {
    term: Term,
    response: WatchResponse,
    message: Payload,
}

pub(super) fn begin(caller: Caller, context: &mut CallContext) {
    let now = context.arrival_time();
    context.edge.open_watch(now, WatchStreamId(caller.call.0));
    context.open(caller.call, Method::Watch, CallState::Watch(caller.by));
}

impl WatchStreams {
    /// Passes a request of a stream's client to the edge.
    pub fn request(&mut self, stream: StreamId, message: &Bytes, context: &mut CallContext) {
        let (now, id) = (context.arrival_time(), WatchStreamId(stream.0));
        let Some(OpenCall { state: CallState::Watch(by), .. }) = context.calls.get(stream) else {
            return;
        };
        match wire::decode_watch(message) {
            Ok(Some(request)) => match context.edge.watch(now, id, request, by) {
                Ok(()) if context.edge.is_watch_congested(id) => {
                    self.poll(stream, usize::MAX, context)
                }
                Ok(()) => {}
                Err(rejection) => context.end(stream, wire::status_of(rejection)),
            },
            Ok(None) => {}
            Err(status) => context.end(stream, status),
        }
    }

    /// Sends the next responses of a stream, of about `bytes` at most.
    pub fn poll(&mut self, stream: StreamId, bytes: usize, context: &mut CallContext) {
        let term = context.edge.status().term;
        if context
            .edge
            .poll_watch_within(WatchStreamId(stream.0), bytes, &mut self.responses)
            .is_err()
        {
            context.end(stream, wire::status_of(Rejection::Corrupt));
        }
        for response in self.responses.drain(..) {
            let events = response.events.len();
            self.last_sent
                .take_if(|last| last.term != term || !last.response.shares_all_of(&response));
            let encoded = self.last_sent.get_or_insert_with(|| {
                let message = context.codec.encode_watch(term, &response);
                EncodedResponse { term, response, message }
            });
            context.calls.streams().tallies().events.add(events as u64);
            context.send(stream, encoded.message.clone(), false);
        }
    }

    /// Frees the last response, after all streams of a turn were polled.
    pub fn end_turn(&mut self) {
        self.last_sent = None;
    }
}
