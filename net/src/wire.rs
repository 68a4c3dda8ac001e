//! Decodes and checks the requests of clients, and encodes the answers.
//!
//! Each service has a module. All checks that etcd makes before consensus are here, in etcd's
//! order, because clients see which of two errors comes first. Checks that depend on the state,
//! such as a missing lease or a compacted revision, are not here.
//!
//! Not handled here: metadata, users, and calls that learners refuse or that need a leader.
//!
//! Laws:
//! 1. Any input results in a value or a status, never in a panic. The stack is bounded, and memory
//!    is proportional to the input.
//! 2. The hand-written readers return the same as prost for every message that prost accepts. Prost
//!    can read all hand-written messages. The property tests at the end of each module check this.
//! 3. Like Go's protobuf, and unlike prost, a known field with the wrong wire type is skipped like
//!    an unknown field.
//!
//! The readers and writers of Put, Range, DeleteRange, Txn, the keepalive and the watch response
//! are written by hand. They need one pass over a message, and copy each byte at most once. All
//! other messages use prost.
//!
//! Worked example: `PutRequest { key: "", .. }` with [`Method::Put`] results in InvalidArgument
//! "etcdserver: key is not provided". With a key it becomes `Write::Put`. The answer
//! `AnswerBody::Put(None)` at revision 17 and term 4 becomes a `PutResponse` that has only a
//! header.

use bytes::{Bytes, BytesMut};
use holdfast_core::api::query::{Answer, AnswerBody, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::{LeaseId, MemberId};
use prost::{Message, Name};

use crate::call::{Code, GrpcStatus, Method};
use crate::payload::{Part, Payload, PayloadBuilder};
use crate::proto::etcdserverpb as pb;

mod auth;
mod cluster;
mod downgrade;
mod etcd_log;
#[cfg(feature = "test-aids")]
mod fuzz;
mod header;
mod health;
mod kv;
mod lease;
mod maintenance;
mod mistyped;
mod read;
mod shown;
mod status;
mod txn;
mod watch;
mod write;

pub use etcd_log::{LoggedRequest, decode_logged, encode_publication};
#[cfg(feature = "test-aids")]
pub use fuzz::fuzz_wire;
pub use header::Origin;
pub use health::{
    Serving, decode_health_check, encode_health, encode_health_list, unknown_health_service,
};
pub use kv::encode_range_piece;
pub use maintenance::{SERVER_VERSION, STORAGE_VERSION};
pub(crate) use read::TXN_DEPTH_MAX;
pub use shown::{describe_request, shown_key};
pub use status::status_of;
pub use watch::{decode_watch, watch_payload};

/// The limits for requests that the server's flags set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WireLimits {
    pub txn_ops_max: usize,
    pub request_bytes_max: usize,
}

impl Default for WireLimits {
    fn default() -> WireLimits {
        WireLimits { txn_ops_max: 128, request_bytes_max: 1_572_864 }
    }
}

impl WireLimits {
    /// etcd replicates a request in an envelope with a header. The header has an id of 9 or 10
    /// bytes, so the envelope takes 17 or 18 bytes.
    const ENVELOPE_BYTES: usize = 18;

    /// Refuses a request whose replicated form would be larger than `--max-request-bytes`. etcd
    /// checks this after everything else.
    fn check_size(&self, message: &Bytes) -> Result<(), Rejection> {
        if message.len() + WireLimits::ENVELOPE_BYTES > self.request_bytes_max {
            return Err(Rejection::RequestTooLarge);
        }
        Ok(())
    }
}

/// Decodes and checks the message of a unary call, or one message of a keepalive stream.
///
/// Watch streams and the health service have decoders of their own. Their methods are refused here.
pub fn decode_query(
    method: Method,
    message: &Bytes,
    limits: &WireLimits,
) -> Result<Query, GrpcStatus> {
    if let Some(query) = auth::decode_call(method, message) {
        return query;
    }
    match method {
        Method::Range => kv::decode_range(message),
        Method::Put => kv::decode_put(message, limits),
        Method::DeleteRange => kv::decode_delete_range(message, limits),
        Method::Txn => txn::decode(message, limits),
        Method::Compact => {
            let pb::CompactionRequest { revision, physical } = decode(message)?;
            Ok(Query::Write(Write::Compact { revision, physical }))
        }
        Method::LeaseGrant => {
            let pb::LeaseGrantRequest { id, ttl } = decode(message)?;
            Ok(Query::Write(Write::LeaseGrant { id: LeaseId(id), ttl }))
        }
        Method::LeaseRevoke => {
            let pb::LeaseRevokeRequest { id } = decode(message)?;
            Ok(Query::Write(Write::LeaseRevoke { id: LeaseId(id) }))
        }
        Method::LeaseKeepAlive => lease::decode_keep_alive(message),
        Method::LeaseTimeToLive => {
            let pb::LeaseTimeToLiveRequest { id, keys } = decode(message)?;
            Ok(Query::LeaseTimeToLive { id: LeaseId(id), keys })
        }
        Method::LeaseLeases => {
            Ok(decode::<pb::LeaseLeasesRequest>(message).map(|_| Query::LeaseLeases)?)
        }
        Method::MemberList => {
            let pb::MemberListRequest { linearizable } = decode(message)?;
            Ok(Query::MemberList { linearizable })
        }
        Method::MemberAdd => cluster::decode_member_add(message),
        Method::MemberRemove => cluster::decode_member_remove(message),
        Method::MemberUpdate => cluster::decode_member_update(message),
        Method::MemberPromote => cluster::decode_member_promote(message),
        Method::Downgrade => downgrade::decode(message),
        Method::Status => Ok(decode::<pb::StatusRequest>(message).map(|_| Query::Status)?),
        Method::Alarm => maintenance::decode_alarm(message),
        Method::Defragment => {
            Ok(decode::<pb::DefragmentRequest>(message).map(|_| Query::Defragment)?)
        }
        Method::Hash => Ok(decode::<pb::HashRequest>(message).map(|_| Query::Hash)?),
        Method::HashKv => {
            Ok(Query::HashKv { revision: decode::<pb::HashKvRequest>(message)?.revision })
        }
        Method::MoveLeader => Ok(Query::MoveLeader {
            to: MemberId(decode::<pb::MoveLeaderRequest>(message)?.target_id),
        }),
        // The calls of the Auth service are handled above. The rest are streams, or consist of
        // several requests.
        _ => {
            let message = format!("{} is not a query", method.path());
            Err(GrpcStatus { code: Code::Internal, message })
        }
    }
}

/// Encodes the response message. A small message is cut from `chunk`, which must be empty. The
/// unused capacity stays in `chunk` for the next message.
pub fn answer_payload(origin: Origin, answer: &Answer, chunk: &mut BytesMut) -> Payload {
    let mut out = PayloadBuilder::sharing(std::mem::take(chunk));
    assemble_answer(origin, answer, &mut out);
    let (payload, left) = out.finish();
    *chunk = left;
    payload
}

/// Encodes the response message of an answer whose key-value pairs are read later, in parts.
pub fn answer_parts(origin: Origin, answer: &Answer) -> Vec<Part> {
    let mut out = PayloadBuilder::sharing(BytesMut::new());
    assemble_answer(origin, answer, &mut out);
    out.into_parts()
}

fn assemble_answer(origin: Origin, answer: &Answer, out: &mut PayloadBuilder) {
    let header = answer.header;
    let head = || origin.header(header);
    match &answer.body {
        AnswerBody::Range(range) => kv::encode_range(origin, header, range, out),
        AnswerBody::Put(prev) => kv::encode_put(origin, header, prev.as_ref(), out),
        AnswerBody::DeleteRange(delete) => kv::encode_delete_range(origin, header, delete, out),
        AnswerBody::Txn(txn) => txn::encode(origin, header, txn, out),
        AnswerBody::LeaseKeepAlive { id, ttl } => {
            lease::encode_keep_alive(origin, header, *id, *ttl, out);
        }
        AnswerBody::Compact => append(&pb::CompactionResponse { header: Some(head()) }, out),
        AnswerBody::LeaseGrant { id, ttl } => {
            let (header, error) = (Some(head()), String::new());
            append(&pb::LeaseGrantResponse { header, id: id.0, ttl: *ttl, error }, out);
        }
        AnswerBody::LeaseRevoke => append(&pb::LeaseRevokeResponse { header: Some(head()) }, out),
        AnswerBody::LeaseTimeToLive { id, ttl, granted, keys } => {
            let (id, ttl, granted_ttl, header) = (id.0, *ttl, *granted, Some(head()));
            append(
                &pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys: vec![] },
                out,
            );
            kv::write_pairs(keys, out);
        }
        AnswerBody::LeaseLeases(leases) => {
            append(&pb::LeaseLeasesResponse { header: Some(head()), leases: Vec::new() }, out);
            kv::write_pairs(leases, out);
        }
        AnswerBody::MemberAdd { member, members } => {
            append(&cluster::member_add_response(origin, header, member, members), out)
        }
        // The responses to removal, update and promotion have the same fields as the list.
        AnswerBody::MemberList(members) | AnswerBody::Members(members) => {
            append(&cluster::member_list_response(origin, header, members), out)
        }
        AnswerBody::Downgrade(version) => append(&downgrade::response(head(), *version), out),
        AnswerBody::Status(status) => append(&maintenance::status_response(head(), status), out),
        // In etcd, neither response has a header.
        AnswerBody::Defragment => append(&pb::DefragmentResponse::default(), out),
        AnswerBody::MoveLeader => append(&pb::MoveLeaderResponse::default(), out),
        AnswerBody::Hash(hash) => {
            append(&pb::HashResponse { header: Some(head()), hash: *hash }, out)
        }
        AnswerBody::HashKv(hash) => append(&maintenance::hash_kv_response(head(), hash), out),
        AnswerBody::Auth(reply) => auth::encode(head(), reply, out),
        AnswerBody::Alarms(alarms) => append(&maintenance::alarm_response(head(), alarms), out),
    }
}

/// Decodes a request that does not become a [`Query`].
pub fn decode_request<M: Name + Default>(message: &Bytes) -> Result<M, GrpcStatus> {
    Ok(decode(message)?)
}

/// Decodes a message with prost, where speed does not matter.
fn decode<M: Name + Default>(message: &Bytes) -> Result<M, read::Malformed> {
    let again = || M::decode(&mistyped::removed(&M::full_name(), message)?[..]).ok();
    M::decode(message.clone()).ok().or_else(again).ok_or(read::Malformed)
}

fn append(message: &impl Message, out: &mut BytesMut) {
    message.encode(out).expect("a BytesMut grows");
}
