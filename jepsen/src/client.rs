//! Connects for gRPC without TLS, with time limits for connecting and for calls.

use std::time::Duration;

use tonic::transport::{Channel, Endpoint};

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
