//! Calls that are one query to the edge and get one answer, such as Put and Range.
//!
//! Worked example: a Put is decoded and passed to the edge. Some turns later the edge has its
//! answer, which is encoded and sent as the call's last message.

use bytes::Bytes;
use holdfast_core::api::query::{Answered, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::status::Role;
use holdfast_core::api::withdrawal::Withdrawal;
use holdfast_core::machine::guard::Act;
use holdfast_core::support::answer_memory::ALLOWANCE_BYTES;
use holdfast_core::takeover::Mixed;
use holdfast_etcd_peer::report::{
    Addition, OwnVersion, Question, Report, VersionQuestion, Withheld,
};
use holdfast_net::call::{Method, StreamId};
use holdfast_net::payload::{Part, Payload};
use holdfast_net::wire;
use prost::Message;

use super::calls::{CallState, OpenCall};
use super::context::CallContext;
use super::learner;
use crate::auth::{Caller, Credential};
use crate::edge::CallQuery;
use crate::telemetry::load::{LoadAnswer, LoadQuestion};

/// What the log shows of a request if its call takes long.
pub(super) struct LoggedRequest {
    /// The message or its beginning: see [`logged_prefix`].
    pub prefix: Bytes,
    /// The length of the whole message.
    pub len: usize,
    pub only_reads: bool,
    /// Whether a Status call asks for the takeover report.
    wants_report: bool,
    /// Whether a Status call asks for the load report.
    wants_load: bool,
    /// Whether a Status call asks for Holdfast's own version.
    wants_version: bool,
    pub by: Credential,
}

/// Decodes a call, and passes its query to the edge.
pub(super) fn begin(caller: Caller, method: Method, message: Bytes, context: &mut CallContext) {
    let Caller { call, by } = caller;
    if context.edge.status().role == Role::Learner && !learner::may_check(method, &message) {
        return context.end(call, wire::status_of(Rejection::NotSupportedForLearner));
    }
    let query = match context.codec.decode_query(method, &message) {
        Ok(query) => query,
        Err(status) => return context.end(call, status),
    };
    let is_read_only_txn = matches!(&query, Query::Txn(txn) if txn.is_read_only());
    let only_reads = is_read_only_txn || method == Method::Range;
    if !context.has_memory_for(method, message.len(), only_reads) {
        context.calls.streams().count_refusal(call);
        return context.end(call, wire::status_of(Rejection::TooManyRequests));
    }
    let wants_report =
        method == Method::Status && Question::decode(&message[..]).is_ok_and(|it| it.wants_report);
    let wants_load = method == Method::Status
        && LoadQuestion::decode(&message[..]).is_ok_and(|it| it.wants_load);
    let wants_version = method == Method::Status
        && VersionQuestion::decode(&message[..]).is_ok_and(|it| it.wants_version);
    let (len, prefix) = (message.len(), logged_prefix(method, message));
    let request = LoggedRequest {
        prefix,
        len,
        only_reads,
        wants_report,
        wants_load,
        wants_version,
        by: by.clone(),
    };
    context.open(call, method, CallState::Unary(request));
    if is_read_only_txn {
        context.calls.streams().set_reading(call);
    } else if let Query::Write(Write::LeaseGrant { ttl, .. }) = &query {
        context.calls.streams().tallies().lease_ttls.observe(*ttl);
    }
    if !wants_load {
        context.count_request((call, &by), method, Some(&query), len);
    }
    context.ask(CallQuery { call, query, by }, len);
    // Refuse at once. Under overload, the refusals would otherwise pile up until the driver's next turn.
    if context.edge.take_overloaded(call) {
        context.calls.streams().count_refusal(call);
        answer(call, Err(Rejection::TooManyRequests), context);
    }
}

/// Sends the edge's answer, and ends the call.
pub(super) fn answer(stream: StreamId, answered: Answered, context: &mut CallContext) {
    let source = context.edge.take_source(stream);
    let Some(call) = context.calls.close(stream) else { return };
    match answered {
        Ok(answer) if let Some(view) = source => {
            let parts = wire::answer_parts(context.codec.origin, &answer);
            let read = parts.iter().filter(|part| matches!(part, Part::Bytes(_)));
            if is_dropped(stream, read.map(Part::bytes).sum(), context) {
                return refuse(stream, &call, lack_of_memory(&call), context);
            }
            let bytes = parts.iter().map(Part::bytes).sum();
            context.record_end(stream, &call, Some(Ok(bytes)));
            context.calls.log_if_slow(stream, &call, Some((&answer, bytes)));
            context.send_long_answer(stream, parts, &view, answer.header.revision);
        }
        Ok(answer) => {
            let mut message = context.codec.encode_answer(&answer);
            if is_dropped(stream, message.len(), context) {
                return refuse(stream, &call, lack_of_memory(&call), context);
            }
            if let CallState::Unary(LoggedRequest { wants_report: true, by, .. }) = &call.state {
                message = match context.edge.permit(by, Act::Admin) {
                    Ok(()) => with_report(&message, context),
                    Err(_) => extended(&message, &Withheld { needs_root: true }),
                };
            }
            if let CallState::Unary(LoggedRequest { wants_version: true, .. }) = &call.state {
                let version = env!("CARGO_PKG_VERSION").to_owned();
                message = extended(&message, &OwnVersion { version });
            }
            if let CallState::Unary(LoggedRequest { wants_load: true, by, .. }) = &call.state {
                if let Err(rejection) = context.edge.permit(by, Act::Admin) {
                    return context.end(stream, wire::status_of(rejection));
                }
                let json = context.reports.load.json(context.edge.snapshot());
                message = extended(&message, &LoadAnswer { header: None, json });
            } else {
                context.record_end(stream, &call, Some(Ok(message.len())));
            }
            context.calls.log_if_slow(stream, &call, Some((&answer, message.len())));
            context.send(stream, message, true);
        }
        Err(rejection) => {
            // A member that cannot follow the log knows no new tokens. So it reports why it refuses
            // clients, instead of calling the token invalid.
            let status = context.edge.status();
            let is_outdated =
                rejection == Rejection::InvalidAuthToken && status.withdrawal.is_some();
            let rejection = status.refusal().filter(|_| is_outdated).unwrap_or(rejection);
            refuse(stream, &call, rejection, context);
        }
    }
}

fn refuse(stream: StreamId, call: &OpenCall, rejection: Rejection, context: &mut CallContext) {
    context.record_end(stream, call, Some(Err(rejection)));
    context.calls.log_if_slow(stream, call, None);
    context.end(stream, wire::status_of(rejection));
}

/// The error for an answer that gets no memory. A write gets a timeout, because it may have been applied.
fn lack_of_memory(call: &OpenCall) -> Rejection {
    match call.state {
        CallState::Unary(LoggedRequest { only_reads: true, .. }) => Rejection::NoAnswerMemory,
        _ => Rejection::Timeout,
    }
}

/// Whether an answer of this size is refused because its connection is above its share of memory.
/// Short answers are exempt, as they take no more memory than their open calls. Large answers are
/// exempt, as they have already reserved memory.
fn is_dropped(stream: StreamId, bytes: usize, context: &CallContext) -> bool {
    (1 << 10..=ALLOWANCE_BYTES).contains(&bytes) && context.calls.streams().is_above_share(stream)
}

/// An encoded status, followed by the report of a take-over.
fn with_report(status: &Payload, context: &CallContext) -> Payload {
    let mixed = Mixed::of(context.edge.snapshot());
    let report = Report {
        is_mixed: mixed.is_some(),
        is_downgrading: mixed.is_some_and(|mixed| mixed.downgrade.is_some()),
        withdrawal: context.edge.status().withdrawal.map(Withdrawal::message).unwrap_or_default(),
        ..context.reports.comparisons.lock().expect("nothing panics with the lock").clone()
    };
    extended(status, &Addition { report: Some(report) })
}

fn extended(status: &Payload, addition: &impl Message) -> Payload {
    let addition = addition.encode_to_vec();
    status.pieces().flatten().copied().chain(addition).collect::<Bytes>().into()
}

/// The part of a KV request that is kept for the slow-call log until the call ends. A large message
/// is cut, because it would otherwise be in memory twice while the Raft log is written.
fn logged_prefix(method: Method, message: Bytes) -> Bytes {
    match message.len() {
        _ if !method.request_ends_with_call() => Bytes::new(),
        0..=WHOLE_BYTES_MAX => message,
        _ => Bytes::copy_from_slice(&message[..PREFIX_BYTES]),
    }
}

const WHOLE_BYTES_MAX: usize = 4 << 10;
const PREFIX_BYTES: usize = 1 << 10;
