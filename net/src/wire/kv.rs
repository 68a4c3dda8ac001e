//! The KV service without transactions: Range, Put, DeleteRange, Compact.
//!
//! The checks have etcd's order: key, value and lease of a put; key, sort order and sort target of
//! a range.
//!
//! Worked example: a put has an empty key, and a value although `ignore_value` is set. The error is
//! about the key.

use bytes::{Bytes, BytesMut};
use holdfast_core::api::query::{DeleteAnswer, Header, Query, RangeAnswer, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{DeleteRange, KeyRange, Put, Range, SortOrder, SortTarget};
use holdfast_core::id::LeaseId;
use holdfast_core::mvcc::Pairs;

use super::header::Origin;
use super::{WireLimits, read, write};
use crate::call::GrpcStatus;
use crate::payload::{Payload, PayloadBuilder, shared_len};
use crate::proto::etcdserverpb as pb;

pub(super) fn decode_range(message: &Bytes) -> Result<Query, GrpcStatus> {
    let request = read::Reader::new(message).read(read::range_request)?;
    Ok(Query::Range(range(request)?))
}

pub(super) fn decode_put(message: &Bytes, limits: &WireLimits) -> Result<Query, GrpcStatus> {
    let request = read::Reader::new(message).read(read::put_request)?;
    let put = put(request)?;
    limits.check_size(message)?;
    Ok(Query::Write(Write::Put(put)))
}

pub(super) fn decode_delete_range(
    message: &Bytes,
    limits: &WireLimits,
) -> Result<Query, GrpcStatus> {
    let request = read::Reader::new(message).read(read::delete_request)?;
    let delete = delete_range(request)?;
    limits.check_size(message)?;
    Ok(Query::Write(Write::DeleteRange(delete)))
}

pub(super) fn range(request: pb::RangeRequest) -> Result<Range, Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    let order = sort_order(request.sort_order)?;
    let target = sort_target(request.sort_target)?;
    Ok(Range {
        keys: KeyRange::from_wire(request.key, request.range_end),
        limit: request.limit,
        revision: request.revision,
        order,
        target,
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        mod_min: request.min_mod_revision,
        mod_max: request.max_mod_revision,
        create_min: request.min_create_revision,
        create_max: request.max_create_revision,
    })
}

pub(super) fn put(request: pb::PutRequest) -> Result<Put, Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Rejection::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Rejection::LeaseProvided);
    }
    Ok(Put {
        key: request.key,
        value: request.value,
        lease: LeaseId(request.lease),
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    })
}

pub(super) fn delete_range(request: pb::DeleteRangeRequest) -> Result<DeleteRange, Rejection> {
    if request.key.is_empty() {
        return Err(Rejection::EmptyKey);
    }
    Ok(DeleteRange {
        keys: KeyRange::from_wire(request.key, request.range_end),
        prev_kv: request.prev_kv,
    })
}

fn sort_order(number: i32) -> Result<SortOrder, Rejection> {
    use pb::range_request::SortOrder as Wire;
    match Wire::try_from(number) {
        Ok(Wire::None) => Ok(SortOrder::None),
        Ok(Wire::Ascend) => Ok(SortOrder::Ascend),
        Ok(Wire::Descend) => Ok(SortOrder::Descend),
        Err(_) => Err(Rejection::InvalidSortOption),
    }
}

fn sort_target(number: i32) -> Result<SortTarget, Rejection> {
    use pb::range_request::SortTarget as Wire;
    match Wire::try_from(number) {
        Ok(Wire::Key) => Ok(SortTarget::Key),
        Ok(Wire::Version) => Ok(SortTarget::Version),
        Ok(Wire::Create) => Ok(SortTarget::Create),
        Ok(Wire::Mod) => Ok(SortTarget::Mod),
        Ok(Wire::Value) => Ok(SortTarget::Value),
        Err(_) => Err(Rejection::InvalidSortOption),
    }
}

pub(super) fn encode_range(
    origin: Origin,
    header: Header,
    range: &RangeAnswer,
    out: &mut PayloadBuilder,
) {
    out.reserve(origin.len(header) + range_len(range) - range_shared(range));
    origin.write(header, out);
    write_range(range, out);
}

/// Encodes one message of a RangeStream: the answer of a range as a field. Only the last message
/// has a header.
pub fn encode_range_piece(origin: Origin, header: Option<Header>, range: &RangeAnswer) -> Payload {
    let len = header.map_or(0, |header| origin.len(header)) + range_len(range);
    let mut out = PayloadBuilder::sharing(BytesMut::new());
    out.reserve(write::framed_len(RANGE_RESPONSE, len) - range_shared(range));
    write::open(&mut out, RANGE_RESPONSE, len);
    if let Some(header) = header {
        origin.write(header, &mut out);
    }
    write_range(range, &mut out);
    out.finish().0
}

const RANGE_RESPONSE: u32 = 1;

pub(super) fn encode_put(
    origin: Origin,
    header: Header,
    prev: Option<&Bytes>,
    out: &mut PayloadBuilder,
) {
    out.reserve(origin.len(header) + put_len(prev) - put_shared(prev));
    origin.write(header, out);
    write_put(prev, out);
}

pub(super) fn encode_delete_range(
    origin: Origin,
    header: Header,
    delete: &DeleteAnswer,
    out: &mut PayloadBuilder,
) {
    out.reserve(origin.len(header) + delete_len(delete) - delete_shared(delete));
    origin.write(header, out);
    write_delete(delete, out);
}

// The functions below write the part of a response that follows the header. That part is the same
// inside and outside a transaction.

pub(super) fn write_range(range: &RangeAnswer, out: &mut PayloadBuilder) {
    write_pairs(&range.kvs, out);
    write::flag(out, 3, range.more);
    write::int(out, 4, range.count);
}

pub(super) fn range_len(range: &RangeAnswer) -> usize {
    range.kvs.encoded_len() + write::flag_len(3, range.more) + write::int_len(4, range.count)
}

/// How many bytes of the answer are shared instead of copied.
pub(super) fn range_shared(range: &RangeAnswer) -> usize {
    pairs_shared(&range.kvs)
}

pub(super) fn write_pairs<const FIELD: u8>(pairs: &Pairs<FIELD>, out: &mut PayloadBuilder) {
    if let Some(unread) = pairs.unread() {
        return out.leave_unread(unread);
    }
    for chunk in pairs.chunks() {
        out.share(chunk);
    }
    out.extend_from_slice(pairs.rest());
}

pub(super) fn pairs_shared<const FIELD: u8>(pairs: &Pairs<FIELD>) -> usize {
    let shared = pairs.chunks().iter().map(shared_len).sum();
    pairs.unread().map_or(shared, |unread| unread.bytes)
}

pub(super) fn write_put(prev: Option<&Bytes>, out: &mut PayloadBuilder) {
    if let Some(prev) = prev {
        write::message(out, 2, prev);
    }
}

pub(super) fn put_len(prev: Option<&Bytes>) -> usize {
    prev.map_or(0, |prev| write::framed_len(2, prev.len()))
}

pub(super) fn put_shared(prev: Option<&Bytes>) -> usize {
    prev.map_or(0, shared_len)
}

pub(super) fn write_delete(delete: &DeleteAnswer, out: &mut PayloadBuilder) {
    write::int(out, 2, delete.deleted);
    write_pairs(&delete.prev_kvs, out);
}

pub(super) fn delete_len(delete: &DeleteAnswer) -> usize {
    write::int_len(2, delete.deleted) + delete.prev_kvs.encoded_len()
}

pub(super) fn delete_shared(delete: &DeleteAnswer) -> usize {
    pairs_shared(&delete.prev_kvs)
}
