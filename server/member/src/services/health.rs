//! gRPC's health service. It knows only the service with the empty name: the whole server.
//!
//! Worked example: a client watches the empty name, and gets SERVING. When the member stops, the
//! client gets NOT_SERVING before its stream ends.

use bytes::{Bytes, BytesMut};
use holdfast_net::call::{Method, StreamId};
use holdfast_net::wire::{self, Serving};

use super::calls::CallState;
use super::context::CallContext;

/// Answers Check and List, and sends the first message of Watch.
pub(super) fn begin(stream: StreamId, method: Method, message: &Bytes, context: &mut CallContext) {
    if method == Method::HealthList {
        let mut out = BytesMut::new();
        wire::encode_health_list(Serving::Serving, &mut out);
        context.send(stream, out.freeze(), true);
        return;
    }
    let is_watch = method == Method::HealthWatch;
    let is_known = wire::decode_health_check(message).map(|service| service.is_empty());
    if is_watch {
        let is_serving = matches!(is_known, Ok(true));
        let state = if is_serving { CallState::ServingHealth } else { CallState::Other };
        context.open(stream, method, state);
    }
    match is_known {
        Err(status) => context.end(stream, status),
        Ok(true) => send(stream, Serving::Serving, !is_watch, context),
        Ok(false) if is_watch => send(stream, Serving::ServiceUnknown, false, context),
        Ok(false) => context.end(stream, wire::unknown_health_service()),
    }
}

/// Sends the last message of a health watch. Other calls, and watches of unknown services, get none.
pub(super) fn report_not_serving(stream: StreamId, context: &mut CallContext) {
    if let Some(CallState::ServingHealth) = context.calls.state_mut(stream) {
        send(stream, Serving::NotServing, false, context);
    }
}

fn send(stream: StreamId, serving: Serving, last: bool, context: &mut CallContext) {
    let mut out = BytesMut::new();
    wire::encode_health(serving, &mut out);
    context.send(stream, out.freeze(), last);
}
