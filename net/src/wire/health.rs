//! gRPC's health service. It knows only the empty service name, which stands for the whole server.

use bytes::{Bytes, BytesMut};

use super::{append, decode};
use crate::call::{Code, GrpcStatus};
use crate::proto::health as pb;
/// Only Watch reports `ServiceUnknown`. Check ends with [`unknown_health_service`].
pub use crate::proto::health::health_check_response::ServingStatus as Serving;

/// Decodes the request of Check and Watch, which is the name of the service.
pub fn decode_health_check(message: &Bytes) -> Result<String, GrpcStatus> {
    let request: pb::HealthCheckRequest = decode(message)?;
    Ok(request.service)
}

/// Appends the response of Check, or one message of Watch.
pub fn encode_health(serving: Serving, out: &mut BytesMut) {
    append(&response(serving), out);
}

/// Appends the response of List: the server as a whole under its empty name.
pub fn encode_health_list(serving: Serving, out: &mut BytesMut) {
    let statuses = [(String::new(), response(serving))].into();
    append(&pb::HealthListResponse { statuses }, out);
}

/// The status of Check for an unknown name.
pub fn unknown_health_service() -> GrpcStatus {
    GrpcStatus { code: Code::NotFound, message: "unknown service".into() }
}

fn response(serving: Serving) -> pb::HealthCheckResponse {
    pb::HealthCheckResponse { status: serving.into() }
}
