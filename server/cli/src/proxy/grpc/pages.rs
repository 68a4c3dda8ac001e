//! Serves the proxy's HTTP endpoints: health and metrics, of the proxy and of the members.
//!
//! | path | answer |
//! |---|---|
//! | `/health`, `/proxy/health` | whether a member answers a read within a second |
//! | `/metrics` | a member's metrics |
//! | `/proxy/metrics` | the proxy's own metrics |
//! | `/debug/pprof/` | profiles, at `--listen-addr` with `--enable-pprof` |
//!
//! Laws: (1) everything else is 404, as from etcd's proxy; (2) the proxy has no `--cors` and no
//! `--host-whitelist`, so it refuses all web pages of other origins, and a browser without TLS must
//! use an IP address or `localhost`.
//!
//! Worked example: without a reachable member, `/health` has the status 503 and
//! `{"health":"false","reason":"GET ERROR:…"}`.

use std::convert::Infallible;
use std::fmt::Write;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_http::access::{Access, Transport};
use holdfast_http::body::Body;
use holdfast_http::reply::{PLAIN, typed};
use holdfast_http_api::http::http2::{self, RequestBody};
use holdfast_http_api::http::io::HyperConnection;
use holdfast_http_api::http::{HEAD_BYTES_MAX, HangUp, PROFILES, profile};
use holdfast_member::reception::HttpHandler;
use holdfast_net::call::Method;
use holdfast_net::grpc::Sleep;
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::runtime::socket::Socket;
use holdfast_net::tls::MaybeTls;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioTimer;
use prost::Message;
use serde_json::json;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;

use super::admission::is_refusal;
use super::calls::Proxy;
use crate::ctl;

/// The timeout for a request header, for an idle connection, and for a client that reads nothing of
/// an answer.
const PATIENCE: Duration = Duration::from_secs(60);

/// The timeout of a health check, as in etcd.
const CHECK: Duration = Duration::from_secs(1);

/// The timeout for fetching a member's metrics.
const FETCH: Duration = Duration::from_secs(10);

pub(super) struct Pages {
    pub proxy: Rc<Proxy>,
    pub profiles: bool,
    /// Whether each connection with TLS has a client certificate.
    pub demands_certificate: bool,
}

impl HttpHandler<Socket> for Pages {
    fn serve(&self, io: MaybeTls<Socket>, first: Bytes) -> Sleep {
        let (proxy, profiles) = (self.proxy.clone(), self.profiles);
        let over = Transport::of(matches!(io, MaybeTls::Tls(_)), self.demands_certificate);
        Box::pin(async move {
            let io = HyperConnection::new(io, &first, Rc::default(), PATIENCE);
            let line = io.hang_up();
            let service = service_fn(move |request: Request<Incoming>| {
                let answer =
                    handle(proxy.clone(), profiles, over, request.map(Into::into), line.clone());
                async move { Ok::<_, Infallible>(answer.await) }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(PATIENCE)
                .max_buf_size(HEAD_BYTES_MAX)
                .serve_connection(io, service);
            // An error of the connection concerns only its client.
            let _ = connection.await;
        })
    }

    fn answer(&self, page: HttpRequest) -> Sleep {
        let (proxy, profiles) = (self.proxy.clone(), self.profiles);
        let over = Transport::of(true, self.demands_certificate);
        let handler = move |request, line| handle(proxy, profiles, over, request, line);
        Box::pin(http2::serve(page, PATIENCE, handler))
    }
}

async fn handle(
    proxy: Rc<Proxy>,
    profiles: bool,
    over: Transport,
    request: Request<RequestBody>,
    line: HangUp,
) -> Response<Body> {
    if let Some(refusal) = Access::default().foreign_request(&request, over) {
        return refusal;
    }
    match profiles && request.uri().path().starts_with(PROFILES) {
        true => profile::answer(request, line).await,
        false => answer(&proxy, &request).await,
    }
}

async fn answer<B>(proxy: &Proxy, request: &Request<B>) -> Response<Body> {
    let path = request.uri().path();
    if !["/health", "/proxy/health", "/metrics", "/proxy/metrics"].contains(&path) {
        return typed(StatusCode::NOT_FOUND, PLAIN, "404 page not found\n".into());
    }
    if request.method() != http::Method::GET {
        return typed(StatusCode::METHOD_NOT_ALLOWED, PLAIN, "Method Not Allowed\n".into());
    }
    match path {
        "/metrics" => match fetch(proxy).await {
            Ok(page) => typed(StatusCode::OK, "text/plain; version=0.0.4", page),
            Err(why) => typed(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, format!("{why}\n")),
        },
        "/proxy/metrics" => typed(StatusCode::OK, "text/plain; version=0.0.4", metrics(proxy)),
        _ => health(proxy).await,
    }
}

async fn health(proxy: &Proxy) -> Response<Body> {
    let request = pb::RangeRequest { key: "a".into(), ..Default::default() }.encode_to_vec();
    let metadata = MetadataMap::new();
    let asked = proxy.upstream.ask(Method::Range, &metadata, request.into());
    let failure = match timeout(CHECK, asked).await {
        Ok(Ok(_)) => None,
        // A member that refuses the read for a missing permission or login is healthy.
        Ok(Err(status)) if is_refusal(status.code()) => None,
        Ok(Err(status)) => Some(status.message().to_owned()),
        Err(_) => Some("context deadline exceeded".to_owned()),
    };
    let status = if failure.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let reason = failure.map(|why| format!("GET ERROR:{why}")).unwrap_or_default();
    let health = if status == StatusCode::OK { "true" } else { "false" };
    let body = json!({ "health": health, "reason": reason }).to_string();
    typed(status, "application/json", body)
}

/// The metrics of the first member that returns them.
async fn fetch(proxy: &Proxy) -> Result<String, String> {
    let mut failure = "there is no member".to_owned();
    for url in proxy.upstream.urls() {
        let page =
            async { body_of(&ctl::commands::check::metrics(proxy.upstream.secure(), &url).await?) };
        match timeout(FETCH, page).await {
            Ok(Ok(page)) => return Ok(page),
            Ok(Err(why)) => failure = format!("{url}: {why}"),
            Err(_) => failure = format!("{url}: no answer in {FETCH:?}"),
        }
    }
    Err(failure)
}

fn body_of(answer: &str) -> Result<String, String> {
    let (head, body) = answer.split_once("\r\n\r\n").ok_or("the answer is no page")?;
    let status = head.lines().next().unwrap_or_default();
    match status.split(' ').nth(1) {
        Some("200") => Ok(body.to_owned()),
        _ => Err(format!("the member answers {status}")),
    }
}

fn metrics(proxy: &Proxy) -> String {
    let (watches, sources) = proxy.watches.borrow().counts();
    let reads = proxy.reads.borrow();
    let mut page = String::new();
    for (name, kind, help, value) in [
        ("cache_hits_total", "counter", "Serializable reads answered by the proxy.", reads.hits),
        ("cache_misses_total", "counter", "Serializable reads answered by members.", reads.misses),
        ("cache_keys_total", "gauge", "Answers that may be given again.", reads.count() as u64),
        (
            "watchers_coalescing_total",
            "gauge",
            "Watches of clients that share one of the proxy with others.",
            watches.saturating_sub(sources) as u64,
        ),
        (
            "events_coalescing_total",
            "counter",
            "Answers with events that members did not have to give, because watches are shared.",
            proxy.watches.borrow().saved(),
        ),
        ("connections", "gauge", "Connections of clients.", proxy.streams.connections() as u64),
        ("calls", "gauge", "Calls of clients under way.", proxy.streams.open() as u64),
    ] {
        let name = format!("etcd_grpc_proxy_{name}");
        // Writing to a string cannot fail.
        let _ = writeln!(page, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_of_returns_the_body_of_a_successful_http_response() {
        assert_eq!(body_of("HTTP/1.1 200 OK\r\na: b\r\n\r\nup 1\n"), Ok("up 1\n".to_owned()));
        let refused = body_of("HTTP/1.1 404 Not Found\r\n\r\nx").expect_err("it is none");
        assert_eq!(refused, "the member answers HTTP/1.1 404 Not Found");
        assert!(body_of("").is_err() && body_of("\r\n\r\n").is_err());
    }
}
