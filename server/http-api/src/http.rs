//! Serves HTTP requests: health, readiness, version, metrics, variables, profiles and the JSON
//! gateway.
//!
//! The caller passes on a whole connection of HTTP/1 with its first bytes, or one request of HTTP/2.
//! The answers come from a [`Probe`], so this module knows nothing of a member's internals.
//! Requests below `/v3/` go to [`crate::http::json_gateway`].
//!
//! Only the metrics text can be compressed.
//!
//! Laws:
//!  1. Paths, methods, status codes, bodies and content types are etcd's; other paths are 404,
//!     except for those of the console.
//!  2. The head of a request has at most [`HEAD_BYTES_MAX`]. A connection without a whole request
//!     is closed after the time in its [`HttpOptions`].
//!  3. Metrics URLs serve only metrics and health. They check only the hosts of browsers.
//!  4. Calls of the gateway wait until the member is ready. All other paths answer from the start.
//!
//! Worked example: on a learner, `GET /readyz?verbose` has the status 503, and one of its lines is
//! `[-]non_learner failed: not supported for learner`. `GET /readyz?exclude=non_learner` can still
//! have the status 200 and the text `ok`.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::Future;
use std::io::Write;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_core::api::response::AlarmKind;
use holdfast_http::access::{self, Access, Transport, is_call};
use holdfast_http::activity::{Activity, Busy};
use holdfast_http::body::Body;
use holdfast_http::reply::{PLAIN, Reply, error, plain, typed};
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::runtime::aside::aside;
use holdfast_net::wire::SERVER_VERSION;
use holdfast_telemetry::metrics::Check;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::server::conn::http1::{self, Parts};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use json_gateway::socket::Socket;
use json_gateway::{Gateway, socket};

pub mod console;
mod health;
pub mod http2;
pub mod io;
mod path;
#[cfg(feature = "profiler")]
pub mod profile;
mod query;
mod vars;

use http2::RequestBody;
pub use io::HangUp;
use io::HyperConnection;
use query::Query;

/// The state of a member that the answers need.
#[expect(async_fn_in_trait, reason = "everything runs on one thread")]
pub trait Probe {
    /// Reads one key, whatever the permissions are. The read is linearizable (it waits for a read
    /// index) unless `serializable`. It fails when the request timeout has passed.
    async fn range(&self, serializable: bool) -> Result<(), String>;

    /// Returns when the member serves the calls of clients.
    async fn until_ready(&self) {}

    fn has_leader(&self) -> bool;

    fn is_learner(&self) -> bool;

    /// The alarms of all members.
    fn alarms(&self) -> Vec<AlarmKind>;

    /// Whether damage to its files keeps this member from serving all its data.
    fn lacks_data(&self) -> bool {
        false
    }

    /// Whether this member's disk is full, and the cluster continues without it.
    fn is_spared(&self) -> bool {
        false
    }

    fn is_auth_enabled(&self) -> bool;

    /// The versions of the cluster and of its storage.
    fn versions(&self) -> Versions;

    /// The metrics text for connections to this kind of listener.
    async fn metrics(&self, surface: Surface) -> String;

    /// Counts the result of a health check. A failed check has a reason, which is logged.
    fn checked(&self, check: Check, failure: Option<&str>);

    fn console(&self) -> Option<Rc<console::Console>> {
        None
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The cluster's version, such as `3.7.0`, once it is decided.
    pub cluster: Option<String>,
    /// The storage's version, such as `3.7.0`, once it is known.
    pub storage: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surface {
    /// `--listen-client-urls`.
    Client,
    /// `--listen-metrics-urls`.
    Metrics,
}

/// Whether a connection serves `ctl console`. Only ports for gRPC do, because a port of
/// `--listen-client-http-urls` may be open to clients that must not read keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Relaying {
    #[default]
    No,
    BesideHttp,
    /// The first request is known to come from `ctl console`, and the connection ends after it.
    Once,
}

/// What a connection says about its client. Each request has it as an extension.
#[derive(Clone, Debug, Default)]
struct Visitor {
    remote: Option<SocketAddr>,
    transport: Transport,
    /// The user that the client's certificate names.
    certified_user: Option<Arc<str>>,
    relaying: Relaying,
}

impl Visitor {
    fn transport<B>(request: &Request<B>) -> Transport {
        request.extensions().get::<Visitor>().map(|it| it.transport).unwrap_or_default()
    }
}

pub type Sleep = Pin<Box<dyn Future<Output = ()>>>;

pub struct HttpOptions {
    /// The kind of listener, which determines the paths.
    pub surface: Surface,
    /// The allowed hosts and origins.
    pub access: Access,
    /// Serves the paths below `/v3/` of [`Surface::Client`]. `None` if there are no such paths.
    pub gateway: Option<Rc<Gateway>>,
    /// Whether [`Surface::Client`] serves pprof profiles.
    pub profiles: bool,
    /// A connection is closed if a request's head is still incomplete after twice this time.
    pub head_timeout: Duration,
    /// A connection is closed after this many head timeouts without a request. It is also closed if
    /// its client reads nothing of an answer for as long.
    pub idle_head_timeouts: u32,
    /// The timer of the head timeouts.
    pub sleep: Box<dyn Fn(Duration) -> Sleep>,
}

impl HttpOptions {
    /// The usual limits: 10 s for a head, and five minutes without a request, since scrapers come
    /// once a minute.
    pub fn new(surface: Surface) -> HttpOptions {
        HttpOptions {
            surface,
            access: Access::default(),
            gateway: None,
            profiles: false,
            head_timeout: Duration::from_secs(10),
            idle_head_timeouts: 30,
            sleep: Box::new(|duration| Box::pin(tokio::time::sleep(duration))),
        }
    }
}

/// The largest head of a request; hyper answers 431 to a larger one.
pub const HEAD_BYTES_MAX: usize = 64 << 10;

/// The most header fields of a request; hyper answers 431 to more.
const HEADERS_MAX: usize = 100;

/// Serves a connection of HTTP/1. `first_bytes` were already read from it.
async fn serve<T, P>(
    io: T,
    first_bytes: Bytes,
    visitor: Visitor,
    probe: Rc<P>,
    options: Rc<HttpOptions>,
) where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
    P: Probe + 'static,
{
    let activity = Rc::new(Activity::default());
    let patience = options.head_timeout * options.idle_head_timeouts;
    let io = HyperConnection::new(io, &first_bytes, activity.reads.clone(), patience);
    let (line, relaying) = (io.hang_up(), visitor.relaying);
    let upgraded: Rc<Cell<Option<Socket>>> = Rc::default();
    let service = {
        let (activity, options, upgraded) = (activity.clone(), options.clone(), upgraded.clone());
        service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(visitor.clone());
            let (probe, options) = (probe.clone(), options.clone());
            let (activity, line, upgraded) = (activity.clone(), line.clone(), upgraded.clone());
            async move {
                let _busy = Busy::new(&activity);
                let request = request.map(RequestBody::from);
                let response = handle(request, &*probe, &options, line, &upgraded).await;
                Ok::<_, Infallible>(response.map(|body| body.noted(&activity)))
            }
        })
    };
    let connection = http1::Builder::new()
        .half_close(true)
        .keep_alive(relaying != Relaying::Once)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(io, service)
        .without_shutdown();
    let ended = tokio::select! {
        biased;
        ended = connection => ended,
        () = activity.broken_off() => return,
        () = activity.watch(|| (options.sleep)(options.head_timeout), options.idle_head_timeouts) => return,
    };
    // An error of the connection concerns only its client.
    let Ok(Parts { io, read_buf, .. }) = ended else { return };
    let mut io = TokioIo::new(io);
    match upgraded.take() {
        Some(socket) => socket.run(io, read_buf).await,
        None => drop(io.shutdown().await),
    }
}

/// Serves one request of an HTTP/2 connection with TLS.
async fn serve_http2_request(
    incoming: HttpRequest,
    transport: Transport,
    probe: Rc<impl Probe>,
    options: Rc<HttpOptions>,
) {
    let certified_user = incoming.certified_user.clone().filter(|name| !name.is_empty());
    let patience = options.head_timeout * options.idle_head_timeouts;
    let visitor =
        Visitor { remote: incoming.remote, transport, certified_user, relaying: Relaying::No };
    let handler = async |mut request: Request<RequestBody>, line| {
        request.extensions_mut().insert(visitor);
        // The WebSocket slot is unused, because HTTP/2 forbids the upgrade headers.
        handle(request, &*probe, &options, line, &Cell::default()).await
    };
    http2::serve(incoming, patience, handler).await;
}

/// Checks a request, and answers it.
async fn handle(
    mut request: Request<RequestBody>,
    probe: &impl Probe,
    options: &HttpOptions,
    line: HangUp,
    upgraded: &Cell<Option<Socket>>,
) -> Reply {
    // `--host-whitelist` does not apply to `ctl console`, just as it does not apply to gRPC clients.
    if request.uri().path().starts_with(console::RELAYED)
        && request.extensions().get::<Visitor>().is_some_and(|it| it.relaying != Relaying::No)
        && let Some(console) = probe.console()
    {
        return Box::pin(console.answer_relayed(request, line)).await;
    }
    let elsewhere = path::normalize(&mut request, options.gateway.is_some());
    let gone = await_start(request.uri().path(), probe, options, &line).await;
    match gone.or_else(|| refusal(&request, probe, options)) {
        Some(refusal) => refusal,
        None => answer(request, elsewhere, probe, options, line, upgraded).await,
    }
}

/// Lets a request wait if its answer needs a member that is ready (law 4). Returns an error if the
/// client stops sending meanwhile, so that a client that has gone holds no connection permit.
async fn await_start(
    path: &str,
    probe: &impl Probe,
    options: &HttpOptions,
    line: &HangUp,
) -> Option<Reply> {
    if is_call(path) && options.gateway.is_some() {
        tokio::select! {
            biased;
            () = probe.until_ready() => {}
            () = line.wait() => return Some(error(StatusCode::SERVICE_UNAVAILABLE, UNREADY)),
        }
    } else if path == "/version" && probe.versions().cluster.is_none() {
        _ = tokio::time::timeout(VERSION_PATIENCE, probe.until_ready()).await;
    }
    None
}

pub const PROFILES: &str = "/debug/pprof";

const UNREADY: &str = "this member does not serve clients yet";

/// How long `/version` waits for a starting member to learn the cluster's version. Some clients ask
/// only once, and cannot work without it.
const VERSION_PATIENCE: Duration = Duration::from_millis(500);

/// Refuses a request that has no host or several (RFC 9112, 3.2), or whose host is not allowed.
/// Also refuses a gateway request whose client certificate names a user.
fn refusal<B>(request: &Request<B>, probe: &impl Probe, options: &HttpOptions) -> Option<Reply> {
    // With two `Host` headers, a proxy in front could check a different one than this server.
    match request.headers().get_all(header::HOST).iter().count() {
        0 if request.version() == Version::HTTP_11 => {
            return Some(error(StatusCode::BAD_REQUEST, "missing required Host header"));
        }
        0 | 1 => {}
        _ => return Some(error(StatusCode::BAD_REQUEST, "too many Host headers")),
    }
    if options.surface == Surface::Metrics {
        return None;
    }
    if Visitor::transport(request) == Transport::Plain {
        // Only plain connections need the host check. With TLS, the browser itself detects DNS
        // rebinding, because the certificate is for another name.
        return options.access.refusal(request);
    }
    let is_call = is_call(request.uri().path());
    let is_named =
        request.extensions().get::<Visitor>().is_some_and(|it| it.certified_user.is_some());
    let is_refused = is_named && is_call && options.gateway.is_some() && probe.is_auth_enabled();
    is_refused.then(|| error(StatusCode::BAD_REQUEST, NAMED))
}

/// etcd's refusal of a gateway call whose client certificate has a common name.
const NAMED: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected";

/// Answers a request, with the CORS headers for browsers. `elsewhere` is the redirect or error that
/// normalising the path has produced, if any.
async fn answer(
    request: Request<RequestBody>,
    elsewhere: Option<Reply>,
    probe: &impl Probe,
    options: &HttpOptions,
    line: HangUp,
    upgraded: &Cell<Option<Socket>>,
) -> Response<Body> {
    // The console serves no other origin, whatever `--cors` says.
    if options.surface == Surface::Client && elsewhere.is_none() && console::takes(&request) {
        match probe.console().filter(|console| console.serves_browsers()) {
            Some(console) => return Box::pin(console.answer(request, line)).await,
            None if request.uri().path() == console::ROOT => {
                return error(StatusCode::NOT_FOUND, console::OFF);
            }
            None => {}
        }
    }
    if let Some(refusal) = options.access.foreign_request(&request, Visitor::transport(&request)) {
        return refusal;
    }
    if options.surface == Surface::Metrics {
        return match elsewhere {
            Some(reply) => reply,
            None => respond(&request, probe, Surface::Metrics).await,
        };
    }
    let fields = request.headers().clone();
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::whole(Bytes::new()))
    } else if let Some(reply) = elsewhere {
        reply
    } else {
        match &options.gateway {
            Some(gateway) if is_call(request.uri().path()) => {
                if socket::is_wanted(&fields) {
                    return upgrade(request, gateway, upgraded);
                }
                gateway.clone().answer_any(request, line).await
            }
            _ if options.profiles && request.uri().path().starts_with(PROFILES) => {
                cfg_select! {
                    feature = "profiler" => { profile::answer(request, line).await }
                    _ => { error(StatusCode::NOT_IMPLEMENTED, "profiles need the feature `profiler`") }
                }
            }
            _ => respond(&request, probe, Surface::Client).await,
        }
    };
    options.access.allow(&fields, response.headers_mut());
    response
}

/// Accepts a WebSocket. The connection is upgraded once the client has the response.
fn upgrade<B>(
    request: Request<B>,
    gateway: &Rc<Gateway>,
    upgraded: &Cell<Option<Socket>>,
) -> Reply {
    match Socket::accept(gateway.clone(), request) {
        Ok((response, socket)) => {
            upgraded.set(Some(socket));
            response
        }
        Err(why) => {
            let mut refusal = error(StatusCode::BAD_REQUEST, &why);
            let version = HeaderValue::from_static("13");
            refusal.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, version);
            refusal
        }
    }
}

async fn respond<P: Probe, B>(request: &Request<B>, probe: &P, surface: Surface) -> Reply {
    let client = surface == Surface::Client;
    match request.uri().path() {
        "/metrics" => metrics(probe, request.headers(), surface).await,
        "/version" if client => only_get(request).unwrap_or_else(|| version(probe)),
        "/debug/vars" if client => only_get(request).unwrap_or_else(vars::page),
        path => match health::Endpoint::of(path) {
            None => error(StatusCode::NOT_FOUND, "404 page not found"),
            Some(endpoint) => match only_get(request) {
                Some(refusal) => refusal,
                None => endpoint.answer(probe, &Query::parse(request.uri().query())).await,
            },
        },
    }
}

/// The metrics text, compressed with gzip if the client accepts that, as Prometheus does.
async fn metrics(probe: &impl Probe, fields: &HeaderMap, surface: Surface) -> Reply {
    let page = probe.metrics(surface).await;
    let kind = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
    if !takes_gzip(fields) {
        return typed(StatusCode::OK, kind, page);
    }
    // Compress on another thread, because this is the driver's thread.
    let packed = aside(move || {
        let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
        packer.write_all(page.as_bytes()).and_then(|()| packer.finish())
    });
    let packed = packed.await.expect("memory takes everything");
    let mut reply = typed(StatusCode::OK, kind, String::new());
    *reply.body_mut() = Body::whole(packed.into());
    reply.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    reply
}

fn takes_gzip(fields: &HeaderMap) -> bool {
    let values = fields.get_all(header::ACCEPT_ENCODING).iter();
    let mut encodings = values.filter_map(|value| value.to_str().ok()).flat_map(|v| v.split(','));
    encodings.any(|encoding| {
        let (name, quality) = encoding.split_once(';').unwrap_or((encoding, ""));
        let quality = quality.trim().strip_prefix("q=").map_or(Ok(1.0), str::parse::<f32>);
        name.trim().eq_ignore_ascii_case("gzip") && quality.is_ok_and(|quality| quality > 0.0)
    })
}

fn version(probe: &impl Probe) -> Reply {
    let Versions { cluster, storage } = probe.versions();
    let body = format!(
        "{{\"etcdserver\":{},\"etcdcluster\":{},\"storage\":{}}}",
        json(SERVER_VERSION),
        json(cluster.as_deref().unwrap_or("not_decided")),
        json(storage.as_deref().unwrap_or("unknown")),
    );
    typed(StatusCode::OK, "application/json", body)
}

fn only_get<B>(request: &Request<B>) -> Option<Reply> {
    if request.method() == Method::GET {
        return None;
    }
    let mut refusal = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    refusal.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
    Some(refusal)
}

fn json(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

pub mod client_ports;
pub(crate) mod json_gateway;
pub mod member_pages;
pub mod peer_pages;
#[cfg(test)]
mod tests;
