//! TLS handshakes with members that this member connects to.
//!
//! The caller limits the time. Law: the member's certificate must be valid for the host in its URL,
//! by name or address.
//!
//! Worked example: the member at the peer URL `https://10.0.0.2:2380` needs a certificate for
//! 10.0.0.2 that an authority in `--peer-trusted-ca-file` has signed.

use std::sync::Arc;

use holdfast_net::runtime::Runtime;
use holdfast_net::tls::TlsStream;
use rustls::pki_types::ServerName;

use crate::Credentials;
use crate::handshake::{Failure, Handshake, Role};

/// Makes the handshake as a client, on a connection to `address` (`host:port`).
pub async fn dial<R: Runtime>(
    runtime: &R,
    credentials: &Arc<Credentials>,
    mut stream: R::Stream,
    address: &str,
) -> Result<TlsStream<R::Stream>, String> {
    let mut handshake = Handshake::new(credentials, Role::Client(name_of(address)?));
    match handshake.make(runtime, &mut stream, &[]).await {
        Ok(()) => handshake.on(stream).ok_or_else(|| "the handshake has not begun".to_owned()),
        Err(Failure::Gone(why) | Failure::Refused(why)) => Err(why),
    }
}

/// The name or address that the certificate of `host:port` must have.
///
/// # Errors
/// The host is neither a valid name nor an address.
pub fn name_of(address: &str) -> Result<ServerName<'static>, String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(bare.to_owned()).map_err(|_| {
        format!("{host:?} is neither a name nor an address that a certificate can be for")
    })
}
