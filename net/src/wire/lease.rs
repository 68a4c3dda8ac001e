//! The Lease service.

use bytes::{Bytes, BytesMut};
use holdfast_core::api::query::{Header, Query};
use holdfast_core::id::LeaseId;

use super::header::Origin;
use super::status::malformed_stream;
use super::{read, write};
use crate::call::GrpcStatus;

pub(super) fn decode_keep_alive(message: &Bytes) -> Result<Query, GrpcStatus> {
    let request = read::Reader::new(message).read(read::keep_alive_request);
    let request = request.map_err(|read::Malformed| malformed_stream())?;
    Ok(Query::LeaseKeepAlive { id: LeaseId(request.id) })
}

pub(super) fn encode_keep_alive(
    origin: Origin,
    header: Header,
    id: LeaseId,
    ttl: i64,
    out: &mut BytesMut,
) {
    out.reserve(origin.len(header) + write::int_len(2, id.0) + write::int_len(3, ttl));
    origin.write(header, out);
    write::int(out, 2, id.0);
    write::int(out, 3, ttl);
}
