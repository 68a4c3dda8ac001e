//! Decodes the queries of a thread's calls, and encodes their responses into a shared buffer.
//!
//! Leaves out the formats themselves ([`wire`]).

use bytes::{Bytes, BytesMut};
use holdfast_core::api::query::{Answer, Query};
use holdfast_core::id::Term;
use holdfast_core::watch::WatchResponse;
use holdfast_net::call::{GrpcStatus, Method};
use holdfast_net::payload::Payload;
use holdfast_net::wire::{self, Origin, WireLimits};

/// Holds the request limits, the ids for response headers, and the response buffer.
pub(super) struct Codec {
    pub origin: Origin,
    pub limits: WireLimits,
    /// The buffer that small responses are cut from.
    chunk: BytesMut,
}

impl Codec {
    pub(super) fn new(origin: Origin, limits: WireLimits) -> Codec {
        Codec { origin, limits, chunk: BytesMut::new() }
    }

    pub(super) fn decode_query(
        &self,
        method: Method,
        message: &Bytes,
    ) -> Result<Query, GrpcStatus> {
        wire::decode_query(method, message, &self.limits)
    }

    pub(super) fn encode_answer(&mut self, answer: &Answer) -> Payload {
        wire::answer_payload(self.origin, answer, &mut self.chunk)
    }

    pub(crate) fn encode_watch(&mut self, term: Term, response: &WatchResponse) -> Payload {
        wire::watch_payload(self.origin, term, response, &mut self.chunk)
    }
}
