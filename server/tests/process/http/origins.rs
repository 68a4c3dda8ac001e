//! Tests of the requests that browsers send for web pages of other origins, on each kind of port.

use ::http::Request;
use holdfast_client::secure::{ClientTls, Secure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::web::{post_with, send};
use crate::rig::{Cluster, Server, ctl, free_port, strs};
use crate::tools::proxies::Proxy;

type Fields<'a> = &'a [(&'a str, &'a str)];

const FOREIGN: [Fields<'static>; 4] = [
    &[("origin", "https://other.example")],
    &[("origin", "null")],
    &[("origin", "https://127.0.0.1:1"), ("sec-fetch-site", "same-site")],
    &[("sec-fetch-site", "cross-site")],
];
const HARMLESS: [Fields<'static>; 3] =
    [&[], &[("sec-fetch-site", "none")], &[("sec-fetch-site", "same-origin")]];
const NAMED: Fields<'static> =
    &[("origin", "https://page.example"), ("sec-fetch-site", "cross-site")];
const LIST: &str = "--cors=https://page.example:443";
const WEBSOCKET: Fields<'static> = &[
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
];

/// Writes certificates. Returns the flags of a server that demands one, and a client that has one.
pub(super) fn mutual_tls(cluster: &Cluster) -> (Vec<String>, ClientTls) {
    let (authority, [certificate, key]) = cluster.certify("server");
    authority.issue(&cluster.layout.dir, "bob", &[]);
    let client = ClientTls {
        cacert: cluster.path("ca.crt"),
        cert: cluster.path("bob.crt"),
        key: cluster.path("bob.key"),
        insecure_transport: false,
        skip_verify: false,
        report: |why| panic!("{why}"),
    };
    (vec![certificate, key, format!("--trusted-ca-file={}", client.cacert)], client)
}

async fn over_http1(secure: &Secure, url: &str, line: &str, fields: Fields<'_>) -> u16 {
    let route = secure.page(url).expect("the files are good");
    let mut stream = route.connect().await.expect("both trust each other");
    let fields: String =
        fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let request = format!("{line} HTTP/1.1\r\nhost: {}\r\n{fields}\r\n", route.authority());
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.expect("it answers");
    String::from_utf8_lossy(&start[9..]).parse().expect("a status")
}

async fn over_http2(secure: &Secure, url: &str, line: &str, fields: Fields<'_>) -> u16 {
    let route = secure.route(url).expect("the files are good");
    let stream = route.connect().await.expect("both trust each other");
    let (mut sender, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
    tokio::spawn(connection);
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let request = Request::builder().method(method).uri(format!("{url}{path}"));
    let request = fields.iter().fold(request, |all, (name, value)| all.header(*name, *value));
    let sent = sender.send_request(request.body(()).expect("it is valid"), true);
    sent.expect("it is open").0.await.expect("it answers").status().as_u16()
}

/// Asserts that non-browser clients and the server's own origin get `status`. So does the origin in
/// `NAMED` if `is_named`. All other origins get 403.
async fn check(secure: &Secure, url: &str, line: &str, status: u16, is_named: bool) {
    let cases = FOREIGN.map(|it| (it, false)).into_iter().chain(HARMLESS.map(|it| (it, true)));
    for (fields, passes) in cases.chain([(NAMED, is_named)]) {
        let found = match status {
            101 => [over_http1(secure, url, line, &[WEBSOCKET, fields].concat()).await; 2],
            _ => [
                over_http1(secure, url, line, fields).await,
                over_http2(secure, url, line, fields).await,
            ],
        };
        assert_eq!(found, [if passes { status } else { 403 }; 2], "{url} {line} {fields:?}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_web_page_of_another_origin_cannot_use_a_client_certificate() {
    // `--trusted-ca-file` alone demands certificates, too.
    for (flag, has_own_port) in [("--client-cert-auth", false), ("--cors=*", true), (LIST, false)] {
        let mut server = Server::prepare("origins-tls", &[flag]);
        let (flags, client) = mutual_tls(&server);
        let ports = [server.port(), free_port(), free_port()];
        let [grpc, http, metrics] = ports.map(|port| format!("https://127.0.0.1:{port}"));
        let own = &mut server.layout.flags;
        own.extend(flags);
        own.push(format!("--listen-client-urls={grpc}"));
        own.push(format!("--listen-metrics-urls={metrics}"));
        own.extend(has_own_port.then(|| format!("--listen-client-http-urls={http}")));
        server.launch();
        server.says("serving client traffic securely").await;
        let (secure, url) = (Secure::new(client), if has_own_port { &http } else { &grpc });
        for (line, status) in [
            ("POST /v3/maintenance/status", 200),
            ("GET /v3/watch", 101),
            ("GET /debug/vars", 200),
            // A browser sends this preflight request before a gRPC call.
            ("OPTIONS /etcdserverpb.KV/Put", 200),
        ] {
            check(&secure, url, line, status, flag == LIST).await;
        }
        check(&secure, &metrics, "GET /livez", 200, false).await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_web_page_of_another_origin_cannot_use_a_client_certificate_at_a_proxy() {
    let server = Server::start("origins-behind", &[]).await;
    let mut proxy = Proxy::prepare("origins-proxy");
    let (mut flags, client) = mutual_tls(&proxy.cluster);
    flags.push(format!("--endpoints={}", server.layout.client_url(0)));
    proxy.start("grpc-proxy", &strs(&flags), None);
    proxy.cluster.says(0, "started gRPC proxy").await;
    let (secure, url) = (Secure::new(client), format!("https://{}", proxy.address()));
    check(&secure, &url, "GET /proxy/metrics", 200, false).await;
    check(&secure, &url, "POST /v3/kv/put", 404, false).await;
}

#[tokio::test]
async fn only_cors_opens_the_gateway_to_other_origins() {
    for (flags, status, stored, allowed) in [
        (&[][..], 403, "", None),
        (&[LIST], 403, "", Some("https://page.example")),
        (&["--cors=*"], 200, "a\n\n", Some("*")),
    ] {
        let server = Server::start("origins-list", flags).await;
        let put = |path, fields: Fields<'_>| {
            let fields: String = fields.iter().map(|(n, v)| format!("{n}: {v}\r\n")).collect();
            post_with(server.port(), path, &fields, r#"{"key":"YQ=="}"#)
        };
        for path in ["/v3/kv/put", "/v3beta/kv/put", "/%763/kv/put"] {
            assert_eq!(FOREIGN.map(|fields| put(path, fields).status), [status; 4], "{path}");
        }
        assert_eq!(ctl(&server, &["get", "a"]), stored);
        assert_eq!(HARMLESS.map(|fields| put("/v3/kv/put", fields).status), [200; 3]);
        assert_eq!(put("/v3/kv/put", NAMED).field("access-control-allow-origin"), allowed);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_browser_must_use_a_name_of_the_member_and_a_program_need_not() {
    let metrics = free_port();
    let listen = format!("--listen-metrics-urls=http://127.0.0.1:{metrics}");
    let flags = [&*listen, "--advertise-client-urls=http://db:1"];
    let server = Server::start("origins-rebound", &flags).await;
    for port in [server.port(), metrics] {
        for (fields, status) in [
            ("host: rebound\r\norigin: http://rebound", 421),
            ("host: rebound\r\naccept-language: en", 421),
            ("host: db:1\r\norigin: http://db:1", 200),
            ("host: rebound", 200),
        ] {
            let request = format!("GET /livez HTTP/1.1\r\n{fields}\r\n\r\n");
            assert_eq!(send(port, request.as_bytes()).status, status, "{port} {fields}");
        }
    }
}
