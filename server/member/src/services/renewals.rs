//! Keepalive streams: each message renews a lease, and gets one answer.
//!
//! Laws:
//!  1. A stream ends only after its earlier renewals are answered.
//!  2. After a refusal, the stream ignores further messages, as etcd does.
//!  3. A stream ends with the status of its first refusal. Without a refusal, it ends with success
//!     once the client has closed its sending side.
//!  4. A timeout ends the stream without waiting for later renewals. They may be stuck as well, and
//!     the client needs a new stream to keep its other leases.
//!  5. A stream outlasts its token. While the token is valid and up to date, each renewal records
//!     the token's user. Later renewals run with that user's permissions.
//!
//! Worked example: a client renews the leases 1 and 2, and may not renew 2. It gets the answer for
//! lease 1, then the stream ends with the refusal.

use bytes::Bytes;
use holdfast_core::api::query::Answered;
use holdfast_core::api::rejection::Rejection;
use holdfast_net::call::{Code, GrpcStatus, Method, StreamId};
use holdfast_net::wire;

use super::calls::CallState;
use super::context::CallContext;
use crate::auth::{Caller, Credential};
use crate::edge::CallQuery;

pub(super) struct RenewalStream {
    /// The credential with which the client has opened the stream.
    given: Credential,
    /// The credential for renewals after the token has ended: the token's user (law 5). It equals
    /// `given` until a renewal has recorded that user.
    pub by: Credential,
    unanswered: usize,
    /// Whether the edge has refused the last renewal without asking the driver. The refusal reaches
    /// [`answer`] only later, and the stream must ignore the messages in between (law 2).
    is_refused: bool,
    /// The status that ends the stream once its renewals are answered.
    ending: Option<GrpcStatus>,
}

pub(super) fn begin(caller: Caller, context: &mut CallContext) {
    let renewals = RenewalStream {
        given: caller.by.clone(),
        by: caller.by,
        unanswered: 0,
        is_refused: false,
        ending: None,
    };
    context.open(caller.call, Method::LeaseKeepAlive, CallState::Renewals(renewals));
}

/// Passes a renewal to the edge. The driver answers it, or the edge refuses it at once.
pub(super) fn renew(stream: StreamId, message: &Bytes, context: &mut CallContext) {
    let Some(by) = renewer(stream, context) else { return };
    let query = match context.codec.decode_query(Method::LeaseKeepAlive, message) {
        Ok(query) => query,
        Err(status) => return end_after_answers(stream, status, context),
    };
    context.count_request((stream, &by), Method::LeaseKeepAlive, None, message.len());
    let before = context.edge.answers_waiting();
    context.ask(CallQuery { call: stream, query, by }, message.len());
    let is_refused = context.edge.answers_waiting() > before;
    if let Some(renewals) = state(stream, context) {
        renewals.unanswered += 1;
        renewals.is_refused = is_refused;
    }
}

/// The credential for the next renewal: the token while it is valid and up to date, and then its
/// user (law 5). `None` if the stream is ending, and ignores further messages.
fn renewer(stream: StreamId, context: &mut CallContext) -> Option<Credential> {
    let given = state(stream, context)?.given.clone();
    let user = context.edge.current_user(&given);
    let renewals = state(stream, context).filter(|it| !it.is_refused && it.ending.is_none())?;
    let Some(user) = user else { return Some(renewals.by.clone()) };
    renewals.by = user;
    Some(given)
}

pub(super) fn answer(stream: StreamId, answered: Answered, context: &mut CallContext) {
    let Some(renewals) = state(stream, context) else { return };
    renewals.unanswered = renewals.unanswered.saturating_sub(1);
    match answered {
        Ok(answer) => {
            let message = context.codec.encode_answer(&answer);
            context.send(stream, message, false);
            end_if_answered(stream, context);
        }
        Err(
            late @ (Rejection::Timeout
            | Rejection::TimeoutLeaderFail
            | Rejection::TimeoutConnectionLost),
        ) => {
            renewals.unanswered = 0;
            end_after_answers(stream, wire::status_of(late), context);
        }
        Err(rejection) => end_after_answers(stream, wire::status_of(rejection), context),
    }
}

/// The client has closed its sending side. Calls other than keepalive streams ignore that.
pub(super) fn half_closed(stream: StreamId, context: &mut CallContext) {
    end_after_answers(stream, GrpcStatus { code: Code::Ok, message: String::new() }, context);
}

/// Ends a stream once its earlier renewals are answered (law 1). The first refusal is its status (law 3).
fn end_after_answers(stream: StreamId, status: GrpcStatus, context: &mut CallContext) {
    let Some(renewals) = state(stream, context) else { return };
    if renewals.ending.as_ref().is_none_or(|ending| ending.code == Code::Ok) {
        renewals.ending = Some(status);
    }
    end_if_answered(stream, context);
}

fn end_if_answered(stream: StreamId, context: &mut CallContext) {
    let answered = state(stream, context).filter(|renewals| renewals.unanswered == 0);
    if let Some(status) = answered.and_then(|renewals| renewals.ending.take()) {
        context.end(stream, status);
    }
}

fn state(stream: StreamId, context: &mut CallContext) -> Option<&mut RenewalStream> {
    match context.calls.state_mut(stream)? {
        CallState::Renewals(renewals) => Some(renewals),
        _ => None,
    }
}
