//! HTTP for the S3 client: one connection for each request, with the same TLS as the other clients
//! in this program.
//!
//! Leaves out retries and signatures: the S3 client makes them.
//!
//! Laws:
//!  1. A request fails when no byte moves for some time. Its total time has no limit.
//!  2. The S3 client gets only answers that [`answers`] has checked, and the content of objects.
//!  3. Trusted certificates are read again after a failed handshake, so a mended file takes effect
//!     without a restart.

use std::error::Error;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use holdfast_core::store::Cause;
use holdfast_http::client::{self as http1, Io};
use holdfast_net::runtime::dial;
use holdfast_net::runtime::tokio_runtime::prepared;
use holdfast_net::tls::{MaybeTls, TlsStream};
use holdfast_tls::dial::name_of;
use holdfast_tls::suites::Protocol;
use holdfast_tls::verify::{Trust, Trusted, client};
use holdfast_tls::{files, secrets};
use http::header::{AUTHORIZATION, CONTENT_RANGE, HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Response, Uri};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use rustls::{ClientConfig, ClientConnection, Connection};
use tokio::task::JoinSet;
use tokio::time::timeout;

use answers::Asked;
use progress::Meter;
use proxy::{Proxies, Proxy};

use crate::datadir::cause::unfit;

mod answers;
#[cfg(feature = "test-aids")]
pub(crate) mod fuzz;
mod progress;
pub(crate) mod proxy;

/// How long a server may take to accept a connection.
const CONNECT: Duration = Duration::from_secs(10);

/// The size limit for an answer that is not an object. A page of a listing has about 300 kB.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// The limit on unsent bytes in the socket's buffer. Without it, the kernel takes megabytes at
/// once, and a slow uplink then shows no progress for minutes.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

pub(crate) struct Network {
    /// `AWS_CA_BUNDLE`, which replaces the certificates that the system trusts.
    ca_bundle: Option<PathBuf>,
    proxies: Proxies,
    /// The timeout of a connection that transfers no byte.
    stall: Duration,
    tls: Mutex<Option<Arc<ClientConfig>>>,
}

#[derive(Clone)]
pub(crate) enum Service {
    Store,
    /// The service that gives credentials to a machine or pod.
    Credentials {
        /// The file with the value of the header `Authorization`, if the service wants one.
        token_file: Option<PathBuf>,
    },
}

/// Marks a request whose answer is the content of an object.
#[derive(Clone)]
pub(crate) struct Download;

#[derive(Clone)]
pub(crate) struct Client {
    pub network: Arc<Network>,
    pub service: Service,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.authorize(&mut request).map_err(refused)?;
        let asked = Asked::of(&request, &self.service);
        let is_download = request.extensions().get::<Download>().is_some();
        // A credential service without TLS is local, and a proxy must not see the credentials.
        let is_direct = !matches!(self.service, Service::Store) && !is_secure(request.uri());
        let proxy = if is_direct { Ok(None) } else { self.network.proxies.of(request.uri()) };
        let (head, body) = self.network.ask(request, proxy.map_err(refused)?).await?.into_parts();
        if is_download && head.status.is_success() {
            // The S3 client adds 1 to the last offset, which would overflow for `u64::MAX`.
            let range = head.headers.get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
            if range.is_some_and(|range| range.contains(&u64::MAX.to_string())) {
                return Err(refused("the answer has an impossible Content-Range"));
            }
            let body = StreamBody::new(body.parts().map_ok(Frame::data));
            return Ok(Response::from_parts(head, HttpResponseBody::new(body)));
        }
        let answer = Response::from_parts(head, body.whole().await?);
        Ok(asked.checked(answer).map_err(refused)?.map(HttpResponseBody::from))
    }
}

impl Client {
    /// Adds the token of a pod. It is read for each request, because Kubernetes replaces it.
    fn authorize(&self, request: &mut HttpRequest) -> Result<(), Cause> {
        let Service::Credentials { token_file: Some(path) } = &self.service else { return Ok(()) };
        if !request.headers().contains_key(AUTHORIZATION) {
            return Ok(());
        }
        let place = format!("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE {}", secrets::file(path));
        let token = std::fs::read(path).map_err(|error| Cause::disk(&place, error))?;
        let token = HeaderValue::from_bytes(token.trim_ascii());
        let token =
            token.map_err(|_| unfit(format!("{place}: it must hold one line with the token")))?;
        request.headers_mut().insert(AUTHORIZATION, token);
        Ok(())
    }
}

impl Network {
    pub(crate) fn new(ca_bundle: Option<PathBuf>, proxies: Proxies, stall: Duration) -> Network {
        Network { ca_bundle, proxies, stall, tls: Mutex::new(None) }
    }

    /// Checks the variables that requests to `endpoint` need. Sends nothing.
    pub(crate) fn check(&self, endpoint: &Uri) -> Result<(), Cause> {
        self.proxies.of(endpoint)?;
        if is_secure(endpoint) { self.trust().map(drop) } else { Ok(()) }
    }

    /// Sends a request, and waits for the head of the answer.
    async fn ask(
        &self,
        mut request: HttpRequest,
        proxy: Option<&Proxy>,
    ) -> Result<Response<Body>, HttpError> {
        let meter = Meter::new(self.stall);
        let stream = self.open(request.uri(), proxy, &meter).await.map_err(|error| {
            let through = proxy.map(|proxy| format!("through the proxy {}: ", proxy.address));
            let why = format!("{}{error}", through.unwrap_or_default());
            HttpError::new(HttpErrorKind::Connect, io::Error::other(why))
        })?;
        address(&mut request, proxy).map_err(refused)?;
        let mut connection =
            http1::Client::open(Box::new(stream), JoinSet::spawn).await.map_err(interrupted)?;
        let answer = meter.while_sending(connection.send(request.map(http1::boxed))).await;
        let answer = answer.map_err(stalled)?.map_err(interrupted)?;
        Ok(answer.map(|incoming| Body { incoming, meter, _connection: connection.finish() }))
    }

    async fn open(
        &self,
        uri: &Uri,
        proxy: Option<&Proxy>,
        meter: &Meter,
    ) -> io::Result<impl Io + use<>> {
        let target = address_of(uri);
        let first = proxy.map_or(&target, |proxy| &proxy.address);
        let late = |_| io::Error::other("the server did not accept a connection in time");
        let stream = prepared(timeout(CONNECT, dial::tcp(first, None)).await.map_err(late)??)?;
        // If this option fails, the only effect is a less exact timeout for slow uploads.
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
        let handshakes = async {
            let is_proxy_secure = proxy.is_some_and(|proxy| proxy.is_secure);
            let mut stream = self.secured(meter.on(stream), first, is_proxy_secure).await?;
            if let Some(proxy) = proxy.filter(|_| is_secure(uri)) {
                proxy.tunnel(&mut stream, &target).await?;
            }
            self.secured(stream, &target, is_secure(uri)).await
        };
        meter.while_moving(handshakes).await?
    }

    async fn secured<S: Io>(
        &self,
        stream: S,
        address: &str,
        is_secure: bool,
    ) -> io::Result<MaybeTls<S>> {
        if !is_secure {
            return Ok(MaybeTls::Plain(stream));
        }
        let tls = || self.tls.lock().unwrap_or_else(PoisonError::into_inner);
        let known = tls().clone();
        let config = known.map_or_else(|| self.trust(), Ok).map_err(io::Error::other)?;
        let name = name_of(address).map_err(io::Error::other)?;
        let session = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
        let secured = TlsStream::connect(stream, Box::new(Connection::Client(session))).await;
        *tls() = secured.is_ok().then_some(config);
        secured.map(MaybeTls::Tls)
    }

    fn trust(&self) -> Result<Arc<ClientConfig>, Cause> {
        let trusted = match &self.ca_bundle {
            Some(path) => {
                Trusted::from(&files::certificates(path, "AWS_CA_BUNDLE")?, "AWS_CA_BUNDLE")?
            }
            None => {
                Trusted::by_the_system().map_err(|why| unfit(format!("{why} in AWS_CA_BUNDLE")))?
            }
        };
        let config = client(Trust::These(trusted), None, &Protocol::default());
        let mut config = config.map_err(unfit)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

/// The body of an answer. Dropping it closes the connection.
struct Body {
    incoming: Incoming,
    meter: Meter,
    _connection: JoinSet<()>,
}

impl Body {
    async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
        let frame = self.meter.while_moving(self.incoming.frame()).await.map_err(stalled)?;
        // Trailers are the last frame.
        Ok(frame.transpose().map_err(interrupted)?.and_then(|frame| frame.into_data().ok()))
    }

    fn parts(self) -> impl Stream<Item = Result<Bytes, HttpError>> {
        futures_util::stream::try_unfold(self, |mut body| async move {
            Ok(body.next().await?.map(|part| (part, body)))
        })
    }

    /// Reads the whole body. The S3 client's own method would allocate as much as `Content-Length` says.
    async fn whole(mut self) -> Result<Bytes, HttpError> {
        let mut whole = Vec::new();
        while let Some(part) = self.next().await? {
            if whole.len() + part.len() > ANSWER_BYTES_MAX {
                return Err(refused(format!("the answer has more than {ANSWER_BYTES_MAX} bytes")));
            }
            whole.extend_from_slice(&part);
        }
        Ok(whole.into())
    }
}

/// Moves the host from the URI to the header. A proxy that forwards the request needs both.
fn address(request: &mut HttpRequest, proxy: Option<&Proxy>) -> Result<(), http::Error> {
    let uri = request.uri().clone();
    let host = HeaderValue::from_str(uri.authority().map_or("", |host| host.as_str()))?;
    request.headers_mut().entry(HOST).or_insert(host);
    match proxy.filter(|_| !is_secure(&uri)) {
        Some(Proxy { authorization: Some(login), .. }) => {
            request.headers_mut().insert(PROXY_AUTHORIZATION, HeaderValue::from_str(login)?);
        }
        Some(_) => {}
        None => {
            let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
            *request.uri_mut() = format!("{}{query}", uri.path()).parse()?;
        }
    }
    Ok(())
}

fn is_secure(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn port_of(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if is_secure(uri) { 443 } else { 80 })
}

fn address_of(uri: &Uri) -> String {
    format!("{}:{}", uri.host().unwrap_or_default(), port_of(uri))
}

/// An error after which the S3 client does not repeat the request.
fn refused(why: impl Into<Box<dyn Error + Send + Sync>>) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, io::Error::other(why))
}

fn stalled(error: io::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, error)
}

fn interrupted(error: hyper::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Interrupted, error)
}
