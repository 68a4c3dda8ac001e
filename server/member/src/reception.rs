//! Recognizes the protocol of a new client connection, and passes the connection on: TLS or not,
//! HTTP/2 or HTTP/1.
//!
//! ```text
//! first bytes ─► TLS ─► handshake ─► ALPN, or the first bytes within ─► HTTP/2: an edge
//!             └► plain: the first bytes ──────────────────────────────► HTTP/1: the gate
//! ```
//!
//! With TLS, each HTTP/2 request goes to the services if it is gRPC, and otherwise to the HTTP
//! handler. Without TLS, HTTP/2 serves only gRPC. Both are as in etcd.
//!
//! Laws: (1) a port serves the schemes of its URLs, `http`, `https` or both. If a client without TLS
//! connects to a port for TLS only, the log says so, and an HTTP/1 client gets a readable error; (2) the
//! first bytes must arrive within [`PATIENCE`]; (3) TLS costs plain connections nothing; (4) an HTTP/2
//! connection gets no byte before the member is ready, as in etcd, unless it sends an HTTP request other
//! than gRPC. So clients with several endpoints do not choose this member, and probes get an answer; (5) a
//! member that refuses its clients, and [keeps its port open](Readiness::listens), sends its HTTP/2 preface
//! only when a call arrives. `holdfast ctl` sends one. Other clients wait for that preface, some of them for
//! ever, so their connections are closed after [`SILENCE`]; (6) a member that withholds its preface also
//! delays TLS handshakes, because a gateway cannot see within TLS that the preface is missing. The delay
//! is short, because the client may be a probe.
//!
//! Worked example: `--listen-client-urls http://127.0.0.1:2379,https://127.0.0.1:2379` is one port.
//! `16 03` begins a handshake there, `PRI * HTTP/2.0` is gRPC in the clear.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::grpc::{self, GrpcOptions, Services, Sleep, Streams};
use holdfast_net::http2::{FirstRequest, HttpMode};
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::sniff::{Sniffed, sniff};
use holdfast_net::tls::MaybeTls;
use holdfast_tls::Credentials;
use holdfast_tls::accept::{Session, Speaks, accept};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::OwnedSemaphorePermit;

mod http_requests;
mod limit;
mod listening;
mod readiness;

pub(crate) use http_requests::HttpRelay;
use http_requests::WhenReady;
pub use http_requests::serve_only_http;
pub use limit::ConnectionLimit;
pub use readiness::Readiness;

/// A client connection that uses HTTP/2.
pub struct Accepted<IO> {
    pub io: IO,
    /// The TLS session, if there is one. The edge that gets the connection continues it.
    pub tls: Option<Session>,
    /// The bytes that were already read from the connection.
    pub first: Bytes,
    /// The connection's permit under `MemberConfig::connections_max`, released when it ends.
    pub place: OwnedSemaphorePermit,
}

/// Distributes client connections over the further edges.
pub trait Spread<IO> {
    /// Hands a connection to a further edge, or returns it for the first edge. `own` is the first
    /// edge's number of connections.
    fn give(&self, own: usize, accepted: Accepted<IO>) -> Option<Accepted<IO>>;
}

/// Serves everything on a client port that is not gRPC.
pub trait HttpHandler<IO> {
    /// Serves one connection. `first` has the bytes that were already read.
    fn serve(&self, io: MaybeTls<IO>, first: Bytes) -> Sleep;

    /// Answers one request of an HTTP/2 connection with TLS. The default refuses it.
    fn answer(&self, request: HttpRequest) -> Sleep {
        Box::pin(http_requests::refuse(request))
    }
}

/// The longest wait for the first bytes of a connection.
const PATIENCE: Duration = Duration::from_secs(10);

/// The delay of TLS handshakes while the member takes no clients (law 6). It is longer than the
/// gateway's timeout (`server/cli/src/proxy/tcp/opening.rs`), and shorter than the default timeout
/// of a Kubernetes probe, one second.
const HANDSHAKE_DELAY: Duration = Duration::from_millis(500);

/// How long a member that refuses its clients waits for a call on a new connection (law 5).
const SILENCE: Duration = Duration::from_secs(1);

/// The most bytes that are read from a gRPC connection before the member is ready. HTTP/2 lets a
/// client send 64 KiB of messages without an answer.
const EARLY_BYTES_MAX: usize = 128 << 10;

/// The answer of Go's server to HTTP on a port for HTTPS.
const WANTS_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientPort {
    /// `host:port`
    pub address: String,
    /// Whether the port is in an `http` URL.
    pub plain: bool,
    /// Whether the port is in an `https` URL.
    pub secure: bool,
}

impl ClientPort {
    /// The ports of these addresses, each once, in their order.
    pub fn all(places: &[String]) -> Vec<ClientPort> {
        let mut doors: Vec<ClientPort> = Vec::new();
        for place in places {
            let (address, secure) = (address_of(place), is_secure(place));
            let known = doors.iter().position(|door| door.address == address);
            let at = known.unwrap_or_else(|| {
                doors.push(ClientPort { address: address.to_owned(), plain: false, secure: false });
                doors.len() - 1
            });
            doors[at].plain |= !secure;
            doors[at].secure |= secure;
        }
        doors
    }
}

pub struct ConnectionAcceptor<R: Runtime> {
    pub runtime: R,
    pub services: Rc<RefCell<dyn Services>>,
    pub streams: Rc<Streams>,
    pub options: GrpcOptions,
    pub handler: Rc<dyn HttpHandler<R::Stream>>,
    pub spread: Rc<dyn Spread<R::Stream>>,
    pub credentials: Option<Arc<Credentials>>,
    pub ready: Readiness,
}

impl<R: Runtime> ConnectionAcceptor<R> {
    /// Serves a connection to this port until it ends.
    pub async fn receive(&self, door: &ClientPort, io: R::Stream, place: OwnedSemaphorePermit) {
        let Some((mut io, first, kind)) = identify(io, &self.runtime).await else { return };
        let credentials = self.credentials.as_ref().filter(|_| door.secure);
        match (kind, credentials) {
            (Sniffed::Tls, Some(credentials)) => {
                // Boxes the future, so that plain connections reserve no memory for the TLS handshake.
                Box::pin(self.secure(credentials, io, first, place)).await;
            }
            (kind, Some(credentials)) if !door.plain => {
                credentials.tell_of_plain(self.runtime.remote(&io));
                if kind == Sniffed::Http1 {
                    // Writing fails if the client has gone.
                    let _ = io.write_all(WANTS_TLS).await;
                    let _ = io.shutdown().await;
                }
            }
            (Sniffed::Garbage, _) => {}
            (Sniffed::Http2, _) => {
                let Some(first) = self.await_ready(&mut io, first, false).await else { return };
                self.hand_over(Accepted { io, tls: None, first, place }).await;
            }
            _ => {
                self.handler.serve(MaybeTls::Plain(io), first).await;
                drop(place);
            }
        }
    }

    async fn secure(
        &self,
        credentials: &Arc<Credentials>,
        mut io: R::Stream,
        first: Bytes,
        place: OwnedSemaphorePermit,
    ) {
        if !self.ready.greets() {
            tokio::select! {
                biased;
                () = self.ready.wait_until(Readiness::greets) => {}
                () = self.runtime.sleep(HANDSHAKE_DELAY) => {}
            }
        }
        let session = accept(&self.runtime, credentials, &mut io, &first).await;
        drop(first);
        let Some(Session { connection, speaks, user, cutoff }) = session else { return };
        let stream = Session { connection, speaks, user: None, cutoff: cutoff.clone() }.on(io);
        let identified = match speaks {
            Some(Speaks::Http2) => Some((stream, Bytes::new(), Sniffed::Http2)),
            Some(Speaks::Http1) => Some((stream, Bytes::new(), Sniffed::Http1)),
            // Without ALPN the first bytes tell the protocol.
            None => identify(stream, &self.runtime).await,
        };
        let Some((mut stream, first, kind)) = identified else { return };
        match kind {
            Sniffed::Http2 => {
                let Some(first) = self.await_ready(&mut stream, first, true).await else {
                    return;
                };
                let (io, connection) = stream.into_parts();
                let tls = Some(Session { connection, speaks, user, cutoff });
                self.hand_over(Accepted { io, tls, first, place }).await;
            }
            Sniffed::Garbage => {}
            _ => {
                self.handler.serve(MaybeTls::Tls(stream), first).await;
                drop(place);
            }
        }
    }

    /// Waits until gRPC may be served, or a request arrives that is answered even before then (laws
    /// 4 and 5). Returns `first` plus the bytes received meanwhile, or `None` if the client has
    /// gone or stays silent, which frees its connection permit.
    async fn await_ready(
        &self,
        io: &mut (impl AsyncRead + Unpin),
        first: Bytes,
        has_http: bool,
    ) -> Option<Bytes> {
        if self.ready.greets() {
            return Some(first);
        }
        let (mut bytes, mut seen) = (BytesMut::from(first), 0);
        let mut request = Box::<FirstRequest>::default();
        while !self.ready.greets() {
            let is_http = request.is_http(&bytes[seen..]) && has_http;
            if is_http || request.has_call() && self.ready.answers() {
                break;
            }
            seen = bytes.len();
            tokio::select! {
                biased;
                () = self.ready.changed() => {}
                () = self.runtime.sleep(SILENCE), if self.ready.is_withdrawn() => return None,
                read = io.read_buf(&mut bytes), if bytes.len() < EARLY_BYTES_MAX => {
                    read.ok().filter(|read| *read > 0)?;
                }
            }
        }
        Some(bytes.freeze())
    }

    async fn hand_over(&self, accepted: Accepted<R::Stream>) {
        let (mut services, streams) = (self.services.clone(), self.streams.clone());
        let own = if self.ready.is_ready() {
            let Some(own) = self.spread.give(streams.connections(), accepted) else { return };
            own
        } else {
            let (streams, ready) = (streams.clone(), self.ready.clone());
            services = Rc::new(RefCell::new(WhenReady { services, streams, ready }));
            accepted
        };
        let mut options = self.options.clone();
        options.remote = self.runtime.remote(&own.io);
        let (runtime, handler) = (self.runtime.clone(), self.handler.clone());
        let http_requests = move |request| runtime.spawn(handler.answer(request));
        serve(own, services, http_requests, streams, options).await;
    }
}

/// Serves HTTP/2 until the connection ends. With TLS, `http_requests` takes the non-gRPC requests.
pub(crate) async fn serve<IO: AsyncRead + AsyncWrite + Unpin>(
    accepted: Accepted<IO>,
    services: Rc<RefCell<dyn Services>>,
    http_requests: impl Fn(HttpRequest) + 'static,
    streams: Rc<Streams>,
    mut options: GrpcOptions,
) {
    let Accepted { io, tls, first, place } = accepted;
    // Errors concern only this client or its socket, and need no reaction.
    match tls {
        None => drop(grpc::serve(io, first, services, streams, options).await),
        Some(session) => {
            options.certified_user.clone_from(&session.user);
            options.serve_http(HttpMode::BesideGrpc, http_requests);
            drop(Box::pin(grpc::serve(session.on(io), first, services, streams, options)).await);
        }
    }
    drop(place);
}

/// Reads the first bytes of a connection to recognize its protocol. `None` if they do not arrive in
/// time.
async fn identify<IO: AsyncRead + AsyncWrite + Unpin, R: Runtime>(
    mut stream: IO,
    runtime: &R,
) -> Option<(IO, Bytes, Sniffed)> {
    let mut first = BytesMut::with_capacity(4096);
    let patience = runtime.sleep(PATIENCE);
    tokio::pin!(patience);
    loop {
        match sniff(&first) {
            Sniffed::More => {}
            kind => return Some((stream, first.freeze(), kind)),
        }
        tokio::select! {
            biased;
            read = stream.read_buf(&mut first) => {
                if !matches!(read, Ok(1..)) {
                    return None;
                }
            }
            () = &mut patience => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_with_the_same_address_become_one_client_port() {
        let places = ["a:1", "https://a:1", "https://b:1", "c:1"].map(str::to_owned);
        let door =
            |address: &str, plain, secure| ClientPort { address: address.into(), plain, secure };
        let doors = [door("a:1", true, true), door("b:1", false, true), door("c:1", true, false)];
        assert_eq!(ClientPort::all(&places), doors);
    }
}
