//! Tests of plain HTTP requests over HTTP/2 with TLS. As in etcd 3.7.1, gRPC is recognised per
//! request, not per connection.

use std::net::SocketAddr;
use std::sync::Arc;

use ::http::{Method, Request, Response};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use holdfast_jepsen::harness::Scheme;
use holdfast_net::grpc::http_requests::HTTP_REQUESTS_MAX;
use holdfast_net::tls::TlsStream;
use holdfast_tls::suites::Protocol;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tokio::net::TcpStream;

use crate::rig::{Cluster, Server, free_port, has_all, poll};
use crate::tools::proxies::Proxy;

/// A cluster with TLS for its clients, of which only the first member runs.
fn started(name: &str, size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(name, size);
    let url = Scheme::Https.url(cluster.layout.ports[0].0);
    let mut command = cluster.command(0);
    command.args(cluster.certify("server").1).args(flags);
    command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    cluster.start_as(0, &mut command);
    cluster
}

/// One connection of a client that offers both versions of HTTP, as proxies do.
struct Client(SendRequest<Bytes>);

impl Client {
    async fn of(cluster: &Cluster, port: u16) -> Client {
        let mut roots = RootCertStore::empty();
        let authority = CertificateDer::from_pem_file(cluster.layout.dir.join("ca.crt"));
        roots.add(authority.expect("it was written")).expect("it is a certificate");
        let mut config = ClientConfig::builder_with_provider(Protocol::default().provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has them")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let socket = poll("it listens", async || TcpStream::connect(address).await, Result::is_ok);
        let socket = socket.await.expect("it listens");
        socket.set_nodelay(true).expect("it is open");
        let session = ClientConnection::new(Arc::new(config), address.ip().into());
        let stream = TlsStream::connect(socket, Box::new(session.expect("a session").into())).await;
        let stream = stream.expect("the handshake succeeds");
        assert_eq!(stream.session().alpn_protocol(), Some(&b"h2"[..]));
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(1 << 30).data_frame_budget(usize::MAX);
        let (sender, connection) = builder.handshake(stream).await.expect("HTTP/2");
        tokio::spawn(connection);
        Client(sender)
    }

    async fn open(
        &self,
        (method, path): (Method, &str),
        kind: &str,
    ) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::builder().method(method).uri(format!("https://x{path}"));
        let request = request.header("content-type", kind).body(()).expect("it is valid");
        let mut sender = self.0.clone().ready().await.expect("it is open");
        sender.send_request(request, false).expect("it is open")
    }

    async fn send(&self, place: (Method, &str), kind: &str, body: &[u8]) -> Response<RecvStream> {
        let (response, mut stream) = self.open(place, kind).await;
        // The answer may come before the request has ended.
        drop(stream.send_data(Bytes::copy_from_slice(body), true));
        response.await.expect("the head comes")
    }

    /// The status and the body of an HTTP response. A request with a body is a POST.
    async fn page(&self, path: &str, body: &str) -> (u16, String) {
        let method = if body.is_empty() { Method::GET } else { Method::POST };
        let mut response = self.send((method, path), "application/json", body.as_bytes()).await;
        (response.status().as_u16(), read_until(response.body_mut(), "\0").await)
    }

    /// Puts the key `a`. Returns the HTTP status and the gRPC status.
    async fn put(&self) -> (u16, String) {
        let place = (Method::POST, "/etcdserverpb.KV/Put");
        let mut response = self.send(place, "application/grpc", b"\0\0\0\0\x03\x0a\x01a").await;
        read_until(response.body_mut(), "\0\0\0\0\0\0").await;
        let trailers = response.body_mut().trailers().await.ok().flatten();
        let code = trailers.as_ref().unwrap_or(response.headers()).get("grpc-status");
        let code = code.and_then(|code| code.to_str().ok()).unwrap_or_default();
        (response.status().as_u16(), code.to_owned())
    }
}

/// Reads a body until it contains `text`, or to its end.
async fn read_until(body: &mut RecvStream, text: &str) -> String {
    let mut all = String::new();
    while let Some(data) = body.data().await {
        let data = data.expect("the stream is not reset");
        drop(body.flow_control().release_capacity(data.len()));
        all.push_str(&String::from_utf8_lossy(&data));
        if all.contains(text) {
            break;
        }
    }
    all
}

const HEALTHY: &str = r#"{"health":"true","reason":""}"#;

const WATCH: &[u8] = br#"{"create_request":{"key":"YQ=="}}"#;

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn one_connection_serves_grpc_and_http_on_every_edge() {
    let cluster = started("h2-mixed", 1, &[]);
    cluster.says(0, "serving client traffic securely").await;
    let mut open = Vec::new();
    for _ in 0..3 {
        let client = Client::of(&cluster, cluster.layout.ports[0].0).await;
        assert_eq!(client.page("/health", "").await, (200, HEALTHY.into()));
        let (watch, mut requests) = client.open((Method::POST, "/v3/watch"), "").await;
        requests.send_data(WATCH.into(), false).expect("it is open");
        let mut watch = watch.await.expect("the head comes").into_body();
        has_all(&read_until(&mut watch, "\n").await, &["\"created\":true"]);
        assert_eq!(client.put().await, (200, "0".into()));
        has_all(&read_until(&mut watch, "\n").await, &["\"events\""]);
        has_all(&client.page("/version", "").await.1, &["etcdcluster"]);
        assert_eq!(client.page("/etcdserverpb.KV/Put", "x").await.0, 404);
        open.push(client);
    }
    let client = &open[1];
    // The request and the answer are larger than the flow-control windows.
    let value = "QUFB".repeat(400_000);
    let put = format!(r#"{{"key":"Yg==","value":"{value}"}}"#);
    assert_eq!(client.page("/v3/kv/put", &put).await.0, 200);
    assert!(client.page("/v3/kv/range", r#"{"key":"Yg=="}"#).await.1.contains(&value));
    let mut head = client.send((Method::HEAD, "/metrics"), "", b"").await;
    assert!(head.headers().contains_key("content-length"));
    assert_eq!(read_until(head.body_mut(), "\0").await, "");
    // The watches were dropped, which has reset their streams.
    let metrics = async || client.page("/metrics", "").await.1;
    poll("the watches end", metrics, |page| page.contains("mvcc_watch_stream_total 0\n")).await;
}

/// A client that never reads must not hold the memory of many answers.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_connection_has_few_http_requests_served_at_a_time() {
    let cluster = started("h2-turns", 1, &["--enable-pprof"]);
    cluster.says(0, "serving client traffic securely").await;
    let client = Client::of(&cluster, cluster.layout.ports[0].0).await;
    let mut unfinished = Vec::new();
    for _ in 0..8 {
        unfinished.push(client.open((Method::POST, "/debug/pprof/symbol"), "text/plain").await);
    }
    let (mut version, _body) = client.open((Method::GET, "/version"), "text/plain").await;
    assert_eq!(client.page("/v3/kv/put", r#"{"key":"YQ=="}"#).await.0, 200);
    tokio::select! {
        biased;
        _ = &mut version => panic!("a ninth page is answered"),
        () = std::future::ready(()) => unfinished.clear(),
    }
    assert_eq!(version.await.expect("it has its turn").status(), 200);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_without_a_quorum_serves_probes_and_no_grpc_call() {
    let mut cluster = started("h2-early", 2, &[]);
    let client = Client::of(&cluster, cluster.layout.ports[0].0).await;
    assert_eq!(client.page("/livez", "").await, (200, "ok\n".into()));
    assert_eq!(client.put().await, (200, "14".into()));
    let crowd = Client::of(&cluster, cluster.layout.ports[0].0).await;
    let mut waiting = Vec::new();
    for _ in 0..HTTP_REQUESTS_MAX {
        waiting.push(crowd.open((Method::POST, "/v3/kv/range"), "").await);
    }
    let refused = crowd.open((Method::GET, "/livez"), "").await.0.await;
    assert_eq!(refused.err().and_then(|error| error.reason()), Some(Reason::REFUSED_STREAM));
    drop(waiting);
    cluster.start(1);
    assert_eq!(client.page("/v3/kv/range", r#"{"key":"YQ=="}"#).await.0, 200);
    assert_eq!(client.put().await, (200, "0".into()));
    assert_eq!(crowd.page("/livez", "").await.0, 200);
}

#[tokio::test]
async fn separate_ports_for_grpc_http_and_metrics_serve_nothing_else() {
    let [pages, metrics] = [(); 2].map(|()| free_port());
    let flags = [
        format!("--listen-client-http-urls={}", Scheme::Https.url(pages)),
        format!("--listen-metrics-urls={}", Scheme::Https.url(metrics)),
    ];
    let cluster = started("h2-split", 1, &[&flags[0], &flags[1]]);
    let calls = Client::of(&cluster, cluster.layout.ports[0].0).await;
    assert_eq!(calls.put().await, (200, "0".into()));
    assert_eq!(calls.page("/health", "").await.0, 415);
    for (port, gateway) in [(pages, 200), (metrics, 404)] {
        let client = Client::of(&cluster, port).await;
        assert_eq!(client.page("/health", "").await, (200, HEALTHY.into()));
        assert_eq!(client.page("/v3/kv/range", r#"{"key":"YQ=="}"#).await.0, gateway);
        assert_eq!(client.put().await.0, 404);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_proxy_serves_grpc_and_http_on_one_connection() {
    let server = Server::start("h2-proxy", &[]).await;
    let mut proxy = Proxy::prepare("h2-proxy-front");
    let (_, [certificate, key]) = proxy.cluster.certify("server");
    proxy.start("grpc-proxy", &["--endpoints", &server.client_url(0), &certificate, &key], None);
    let client = Client::of(&proxy.cluster, proxy.cluster.layout.ports[0].0).await;
    assert_eq!(client.put().await, (200, "0".into()));
    has_all(&client.page("/proxy/metrics", "").await.1, &["etcd_grpc_proxy_connections 1"]);
}
