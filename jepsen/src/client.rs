//! Connects for gRPC without TLS, with time limits for connecting and for calls. Also has the calls
//! that several tests make.

use std::time::Duration;

use tonic::Status;
use tonic::codegen::tokio_stream::once;
use tonic::transport::{Channel, Endpoint};

use crate::proto::etcdserverpb::{self as pb, KvClient, LeaseClient, MaintenanceClient};

/// The timeout for connecting.
const CONNECT: Duration = Duration::from_secs(1);

/// The timeout for a call.
const CALL: Duration = Duration::from_secs(6);

pub async fn channel(url: &str) -> Result<Channel, tonic::transport::Error> {
    endpoint(url.to_owned())?.connect().await
}

/// The settings of a connection, with the time limits for connecting and for calls.
pub(crate) fn endpoint(url: String) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(url)?.connect_timeout(CONNECT).timeout(CALL).tcp_nodelay(true))
}

pub(crate) async fn status(channel: Channel) -> Result<pb::StatusResponse, Status> {
    Ok(MaintenanceClient::new(channel).status(pb::StatusRequest {}).await?.into_inner())
}

/// Reads one key linearizably.
pub(crate) async fn read(channel: Channel, key: &'static str) -> Result<pb::RangeResponse, Status> {
    let read = pb::RangeRequest { key: key.into(), ..Default::default() };
    Ok(KvClient::new(channel).range(read).await?.into_inner())
}

/// The request for all keys at a revision; 0 is the newest.
pub(crate) fn all_keys(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() }
}

/// Renews a lease once.
pub(crate) async fn renew(channel: Channel, id: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let mut leases = LeaseClient::new(channel);
    let answers = leases.lease_keep_alive(once(pb::LeaseKeepAliveRequest { id })).await?;
    answers.into_inner().message().await?.ok_or_else(|| Status::unknown("the stream has ended"))
}
