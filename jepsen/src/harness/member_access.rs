//! Connects one client to one member: over TCP, or over TLS with the client's certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_net::tls::TlsStream;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, ClientConnection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;
use tower::util::BoxService;

use crate::client;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Clone, Debug)]
pub struct MemberAccess {
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    /// The channel for gRPC. It connects lazily.
    pub channel: Channel,
}

impl MemberAccess {
    /// Prepares the access to an address. Must be called within a tokio runtime.
    pub fn new(address: SocketAddr, tls: Option<Arc<ClientConfig>>) -> MemberAccess {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint = endpoint.expect("an address is a URL's host");
        let channel = endpoint.connect_with_connector_lazy(connector(address, tls.clone()));
        MemberAccess { address, tls, channel }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A new connection for HTTP/1.
    ///
    /// # Errors
    /// No server listens, or the client or the server rejects the other's certificate.
    pub async fn open(&self) -> io::Result<Box<dyn Stream>> {
        connect(self.address, self.tls.clone(), b"http/1.1").await
    }
}

/// Connects for gRPC at once. Calls on the channel have the time limit of [`client::channel`].
pub(crate) async fn channel(
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = client::endpoint(format!("http://{address}"))?;
    endpoint.connect_with_connector(connector(address, tls)).await
}

fn connector(
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
) -> BoxService<Uri, TokioIo<Box<dyn Stream>>, io::Error> {
    BoxService::new(service_fn(move |_| {
        let tls = tls.clone();
        async move { connect(address, tls, b"h2").await.map(TokioIo::new) }
    }))
}

async fn connect(
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    protocol: &[u8],
) -> io::Result<Box<dyn Stream>> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let Some(tls) = tls else { return Ok(Box::new(socket)) };
    let mut config = ClientConfig::clone(&tls);
    config.alpn_protocols = vec![protocol.to_vec()];
    let session = ClientConnection::new(Arc::new(config), address.ip().into());
    let session = session.map_err(io::Error::other)?;
    Ok(Box::new(TlsStream::connect(socket, Box::new(session.into())).await?))
}
