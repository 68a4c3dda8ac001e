//! Tests of TLS with real processes and certificates that the tests make: for members, for clients,
//! and with files that change.
//!
//! The client is the binary's own (`holdfast ctl`), which connects as etcdctl does. Tests do the
//! rest by hand.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_cli::ctl::command_line;
use holdfast_cli::ctl::command_line::Parsed;
use holdfast_client::secure::{Route, Secure};
use holdfast_jepsen::harness::{Authority, Issued, Scheme};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::users::{DENIED, NAMELESS};
use crate::api::streams::{Watching, watch};
use crate::proto::etcdserverpb::KvClient;
use crate::rig::{Cluster, blocking_poll, ctl_at, fails, has_all, http_get, poll, put, strs};
use crate::tools::proxies::Proxy;

const PATIENCE: Duration = Duration::from_secs(40);

const HERE: &[&str] = &["127.0.0.1", "localhost"];

/// A cluster whose URLs all use https, and its certificates.
struct Secured {
    members: Cluster,
    authority: Authority,
    server: Issued,
    client: Issued,
}

impl Secured {
    /// Makes certificates for `count` members. Starts none of them.
    fn prepare(name: &str, count: usize) -> Secured {
        let mut members = Cluster::prepare(name, count);
        members.scheme = Scheme::Https;
        let (authority, dir) = (Authority::new("ca"), &members.layout.dir);
        authority.write(&dir.join("ca.crt"));
        let server = authority.issue(dir, "server", HERE);
        let client = authority.issue(dir, "root", &[]);
        Secured { members, authority, server, client }
    }

    /// Starts a cluster of one member.
    fn alone(name: &str) -> Secured {
        let mut cluster = Secured::prepare(name, 1);
        cluster.start(0, &[]);
        cluster
    }

    /// Starts a member with certificates on both sides of both kinds of connections, as kubeadm sets
    /// them. `flags` override those.
    fn start(&mut self, at: usize, flags: &[&str]) {
        let mut command = self.members.command(at);
        for side in ["", "peer-"] {
            command.arg(format!("--{side}cert-file={}", self.server.certificate.display()));
            command.arg(format!("--{side}key-file={}", self.server.key.display()));
            command.arg(format!("--{side}trusted-ca-file={}", self.members.path("ca.crt")));
            command.arg(format!("--{side}client-cert-auth=true"));
        }
        self.members.start_as(at, command.args(flags));
    }

    /// Writes a list that revokes this serial number. Returns its path.
    fn revoke(&self, serial: u64) -> String {
        let list = self.members.path("revoked.crl");
        fs::write(&list, self.authority.revoke(serial)).expect("is written");
        list
    }

    /// A certificate with this serial number, for a client or a member.
    fn issue(&self, name: &str, serial: u64) -> Issued {
        let (certificate, key) = self.authority.make(name, HERE, serial);
        let path = |end: &str| self.members.layout.dir.join(format!("{name}.{end}"));
        fs::write(path("crt"), certificate).expect("is written");
        fs::write(path("key"), key).expect("is written");
        Issued { certificate: path("crt"), key: path("key") }
    }

    fn url(&self, at: usize) -> String {
        self.members.client_url(at)
    }

    /// Runs `holdfast ctl` with these TLS flags. Returns whether it succeeded, and its output.
    fn ctl_as(&self, at: usize, tls: &[String], args: &[&str]) -> (bool, String) {
        ctl_at(&self.url(at), &[args, &strs(tls)].concat())
    }

    fn usual(&self) -> Vec<String> {
        self.shown("ca.crt", &self.client)
    }

    /// The flags of a client that trusts `ca` and shows a certificate.
    fn shown(&self, ca: &str, client: &Issued) -> Vec<String> {
        let (certificate, key) = (client.certificate.display(), client.key.display());
        vec![
            format!("--cacert={}", self.members.path(ca)),
            format!("--cert={certificate}"),
            format!("--key={key}"),
        ]
    }

    /// Runs `holdfast ctl` with the usual certificate until it succeeds. Returns its output.
    fn ctl(&self, at: usize, args: &[&str]) -> String {
        blocking_poll(&format!("{args:?} succeeds"), || self.ctl_as(at, &self.usual(), args))
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn three_members_go_on_over_tls_when_one_is_killed() {
    let mut cluster = Secured::prepare("tls-three", 3);
    (0..3).for_each(|at| cluster.start(at, &[]));
    assert_eq!(cluster.ctl(0, &["put", "a", "1"]), "OK\n");
    cluster.members.kill(2);
    assert_eq!(cluster.ctl(1, &["put", "a", "2"]), "OK\n");
    cluster.start(2, &[]);
    assert_eq!(cluster.ctl(2, &["get", "a"]), "a\n2\n");
    let said = cluster.members.says(0, "serving client traffic securely").await;
    assert!(!said.contains("insecurely"), "{said}");
}

/// Scripts wait for Go's wording of the TLS alert. The member gets the alert whichever side dials.
#[tokio::test]
async fn a_member_whose_name_is_not_allowed_logs_the_alert() {
    let mut cluster = Secured::prepare("tls-allowed", 2);
    cluster.start(0, &["--peer-cert-allowed-cn=other"]);
    cluster.start(1, &[]);
    cluster.members.says(0, "client certificate authentication failed").await;
    cluster.members.says(1, r#""error":"remote error: tls: bad certificate""#).await;
    cluster.members.says(1, "no TLS: remote error: tls: bad certificate").await;
    cluster.members.lose_data(1);
    cluster.start(1, &["--initial-cluster-state=existing"]);
    cluster.members.ends(1, 1, &["cannot fetch cluster info", "refused this member's certificate"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_proxy_shows_the_certificate_that_its_files_hold_now() {
    let mut cluster = Secured::prepare("tls-proxy", 1);
    let dir = cluster.members.layout.dir.clone();
    let mut proxy = Proxy::prepare("tls-proxy-front");
    let (mut flags, mut last) = (vec![format!("--endpoints={}", cluster.url(0))], None);
    let trusted = format!("--trusted-ca-file={}", cluster.members.path("clients.crt"));
    for serial in ["first", "second"] {
        let authority = Authority::new(serial);
        authority.write(&dir.join("clients.crt"));
        // Members demand that a proxy's certificate has no common name.
        let shown = authority.issue(&dir, "", &[]);
        cluster.start(0, &[&trusted]);
        if serial == "first" {
            flags.extend(cluster.shown("ca.crt", &shown));
            proxy.start("grpc-proxy", &strs(&flags), None);
        }
        proxy.kv().await.put(put("a", serial)).await.expect("it is let in");
        last = Some(authority);
    }
    let (certificate, key) = last.expect("there were two").make("bob", &[], 2);
    fs::write(dir.join(".crt"), certificate).expect("is written");
    fs::write(dir.join(".key"), key).expect("is written");
    cluster.start(0, &[&trusted]);
    proxy.kv().await.put(put("a", "third")).await.expect("it shows the second one again");
    proxy.cluster.says(0, "it has the common name bob").await;
}

/// The mirror copies from one prefix to another one. Source and destination are the same cluster.
#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_mirror_has_certificates_of_its_own_for_the_destination() {
    let cluster = Secured::alone("tls-mirror");
    cluster.ctl(0, &["put", "a/1", "one"]);
    let shown = cluster.usual();
    let there = shown.iter().map(|flag| flag.replacen("--", "--dest-", 1));
    let mut mirror = Command::new(&cluster.members.layout.binary)
        .args(["ctl", "make-mirror", "--prefix=a/", "--dest-prefix=b/", &cluster.url(0)])
        .args(["--endpoints", &cluster.url(0)])
        .args(shown.iter().cloned().chain(there))
        .spawn()
        .expect("the binary runs");
    let start = Instant::now();
    while cluster.ctl(0, &["get", "b/1"]) != "b/1\none\n" {
        assert!(start.elapsed() < PATIENCE, "{:?}", mirror.try_wait());
    }
    mirror.kill().and_then(|()| mirror.wait()).expect("it is ours");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_client_without_a_valid_certificate_is_refused_and_logged() {
    let mut cluster = Secured::prepare("tls-refused", 1);
    cluster.start(0, &[&format!("--client-crl-file={}", cluster.revoke(77))]);
    cluster.ctl(0, &["put", "a", "1"]);
    let ca = format!("--cacert={}", cluster.members.path("ca.crt"));
    let dir = cluster.members.layout.dir.clone();
    let stranger = Authority::new("stranger").issue(&dir, "eve", &[]);
    let revoked = cluster.issue("mallory", 77);
    for (shown, why) in [
        (vec![ca], "client didn't provide a certificate"),
        (cluster.shown("ca.crt", &stranger), "UnknownIssuer"),
        (cluster.shown("ca.crt", &revoked), "certificate serial 4d revoked"),
    ] {
        fails(cluster.ctl_as(0, &shown, &["get", "a", "--command-timeout=1s"]), "");
        let said = cluster.members.says(0, why).await;
        let line = said.lines().find(|line| line.contains(why)).unwrap_or_default();
        let parts =
            ["\"msg\":\"rejected connection on client endpoint\"", "\"remote-addr\":\"127.0.0.1:"];
        has_all(line, &parts);
    }
    assert_eq!(cluster.ctl(0, &["get", "a"]), "a\n1\n");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_revocation_closes_the_idle_connections_of_that_client_and_no_others() {
    let mut cluster = Secured::prepare("tls-revoked-client", 1);
    let list = format!("--client-crl-file={}", cluster.revoke(9));
    cluster.start(0, &[&list, "--client-cert-auth=false"]);
    cluster.ctl(0, &["put", "a", "1"]);
    let revoked = cluster.shown("ca.crt", &cluster.issue("mallory", 77));
    let mut watches = Vec::new();
    // One connection for each edge.
    for _ in 0..3 {
        watches.push(Watching::open(cluster.channel(0, &revoked).await, watch("a", 0)).await.0);
    }
    let mut http = cluster.target(0, &revoked, true).connect().await.expect("it is let in");
    let body = r#"{"create_request":{"key":"YQ=="}}"#;
    let head = format!("POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: {}", body.len());
    http.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.expect("it reads");
    let mut answer = Vec::new();
    while !String::from_utf8_lossy(&answer).contains(r#""created":true"#) {
        assert!(http.read_buf(&mut answer).await.expect("it answers") > 0, "{answer:?}");
    }
    let usual = cluster.usual();
    let (mut kept, _) = Watching::open(cluster.channel(0, &usual).await, watch("a", 0)).await;
    cluster.revoke(77);
    // A handshake makes the member read the list at once.
    cluster.ctl(0, &["get", "a"]);
    for mut watching in watches {
        let ended = timeout(PATIENCE, watching.responses.message()).await;
        ended.expect("the watch ends").expect_err("its connection is closed");
    }
    timeout(PATIENCE, http.read_to_end(&mut answer)).await.expect("it ends").expect("by a close");
    cluster.ctl(0, &["put", "a", "2"]);
    assert_eq!(kept.events(1).await, ["r3 put a=2"]);
    cluster.members.says(0, "closed connections whose certificates are revoked").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_revocation_closes_the_connections_to_and_from_that_member() {
    let mut cluster = Secured::prepare("tls-revoked-member", 2);
    cluster.start(0, &[&format!("--peer-crl-file={}", cluster.revoke(9))]);
    cluster.server = cluster.issue("mallory", 77);
    cluster.start(1, &[]);
    cluster.ctl(1, &["put", "a", "1"]);
    cluster.revoke(77);
    // Even a failed handshake makes the member read the list at once.
    let peer_port = TcpStream::connect(("127.0.0.1", cluster.members.layout.ports[0].1));
    peer_port.expect("it listens").write_all(b"hello").expect("it reads");
    // Each side dials again only when it has lost its connection.
    let refusal = "transport: certificate serial 4d revoked";
    let address = cluster.members.peer_url(1).replace("https://", "");
    cluster.members.says(0, &format!("no TLS with {address}: {refusal}")).await;
    cluster.members.says(0, &format!(r#""error":"{refusal}""#)).await;
    let tls = cluster.usual();
    let (well, said) = cluster.ctl_as(0, &tls, &["put", "a", "2", "--command-timeout=500ms"]);
    assert!(!well, "the revoked member is still part of the majority: {said}");
}

/// The certificates change while a watch is open. The watch goes on, and later clients are checked with
/// the new certificates. In between, only some of the files are replaced, which must change nothing.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn certificates_change_under_an_open_watch() {
    let cluster = Secured::alone("tls-rotation");
    cluster.ctl(0, &["put", "a", "1"]);
    let usual = cluster.usual();
    let (mut watching, _) = Watching::open(cluster.channel(0, &usual).await, watch("a", 0)).await;
    let next = Authority::new("next");
    next.write(&cluster.members.layout.dir.join("next.crt"));
    let (certificate, key) = next.make("server", HERE, 2);
    fs::write(&cluster.server.certificate, certificate).expect("is written");
    // Clients with the old certificates are still served, and the log gives the reason.
    cluster.ctl(0, &["put", "a", "2"]);
    let said = cluster.members.says(0, "the key is not that of the certificate").await;
    assert!(said.contains("those from before stay in use"), "{said}");
    fs::write(&cluster.server.key, key).expect("is written");
    let both = [&cluster.authority.certificate[..], &next.certificate].concat();
    fs::write(cluster.members.path("ca.crt"), both).expect("is written");
    let renewed = next.issue(&cluster.members.layout.dir, "renewed", &[]);
    let renewed = cluster.shown("next.crt", &renewed);
    let mut kv = KvClient::new(cluster.channel(0, &renewed).await);
    kv.put(put("a", "3")).await.expect("the new certificates are good");
    let events = watching.events(2).await;
    assert!(events[0].ends_with('2') && events[1].ends_with('3'), "{events:?}");
    let (_, page) = cluster.page(0, &renewed, "/metrics").await;
    has_all(&page, &["holdfast_tls_files_unusable{endpoint=\"client\"} 0"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_port_serves_tls_or_plain_text_as_its_urls_say() {
    let mut cluster = Secured::alone("tls-plain");
    let port = cluster.members.layout.ports[0].0;
    cluster.ctl(0, &["put", "a", "1"]);
    // A ClientHello of TLS 1.1, and an incomplete handshake.
    let hello =
        [&[0x16, 3, 1, 0, 45, 1, 0, 0, 41, 3, 2][..], &[7; 32], &[0, 0, 2, 0xc0, 0x13, 1, 0]];
    let mut slow = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    slow.write_all(&[0x16, 3, 1]).expect("it reads");
    for (bytes, answer, log) in [
        (&b"GET /health HTTP/1.1\r\n\r\n"[..], &b"HTTP/1.0 400 Bad Request"[..], NOT_TLS),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"", NOT_TLS),
        (&hello.concat(), &[0x15, 3], "rejected connection on client endpoint"),
    ] {
        let seen = cluster.members.layout.log_text(0).len();
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        stream.write_all(bytes).expect("it reads");
        assert!(read_to_end(&mut stream).starts_with(answer), "{}", String::from_utf8_lossy(bytes));
        cluster.members.wait_for_log(0, seen, log).await.expect("it is logged");
    }
    let (head, page) = cluster.page(0, &cluster.usual(), "/health").await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}{page}");
    has_all(&page, &[r#""health":"true""#]);
    assert!(read_to_end(&mut slow).is_empty(), "it is closed, not left");
    assert_eq!(cluster.ctl(0, &["get", "a"]), "a\n1\n");
    // Both schemes on the same port.
    cluster.members.kill(0);
    let urls = format!("--listen-client-urls=http://127.0.0.1:{port},https://127.0.0.1:{port}");
    cluster.start(0, &[&urls]);
    assert_eq!(cluster.ctl(0, &["get", "a"]), "a\n1\n");
    assert!(http_get(port, "/health").starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_certificate_s_common_name_is_its_user() {
    let cluster = Secured::alone("tls-users");
    for args in [
        &["user", "add", "root", "--no-password"][..],
        &["user", "add", "bob", "--no-password"],
        &["role", "add", "a"],
        &["role", "grant-permission", "a", "readwrite", "a"],
        &["user", "grant-role", "bob", "a"],
        &["auth", "enable"],
        &["put", "b", "1"],
    ] {
        cluster.ctl(0, args);
    }
    let bob = cluster.authority.issue(&cluster.members.layout.dir, "bob", &[]);
    let bob = cluster.shown("ca.crt", &bob);
    assert_eq!(cluster.ctl_as(0, &bob, &["put", "a", "1"]), (true, "OK\n".to_owned()));
    fails(cluster.ctl_as(0, &bob, &["get", "b"]), DENIED);
    // As in etcd, a certificate without a name counts as a user without permissions, not as a
    // missing user.
    let nameless = cluster.authority.issue(&cluster.members.layout.dir, "", &[]);
    let nameless = cluster.shown("ca.crt", &nameless);
    fails(cluster.ctl_as(0, &nameless, &["get", "a"]), DENIED);
    fails(cluster.ctl_as(0, &nameless, &["user", "list"]), NAMELESS);
    // The gateway ignores the user of a certificate, and says so.
    let usual = cluster.usual();
    let (head, page) = cluster.page(0, &usual, "/v3/kv/range").await;
    assert!(head.starts_with("HTTP/1.1 400") && page.contains("will be ignored"), "{head}{page}");
    assert!(cluster.page(0, &usual, "/version").await.0.starts_with("HTTP/1.1 200"));
}

/// gRPC without TLS, and HTTP with TLS on a separate port.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn http_can_have_tls_where_grpc_has_none() {
    let mut cluster = Secured::prepare("tls-http", 1);
    let http = Secured::prepare("tls-http-port", 1);
    let (grpc_port, http_port) =
        (cluster.members.layout.ports[0].0, http.members.layout.ports[0].0);
    let urls = [
        format!("--listen-client-urls=http://127.0.0.1:{grpc_port}"),
        format!("--listen-client-http-urls=https://127.0.0.1:{http_port}"),
    ];
    cluster.start(0, &strs(&urls));
    cluster.members.says(0, &format!("127.0.0.1:{http_port}")).await;
    let (head, _) = http.page(0, &cluster.usual(), "/version").await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    let mut plain = TcpStream::connect(("127.0.0.1", http_port)).expect("it listens");
    plain.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n").expect("it reads");
    assert!(read_to_end(&mut plain).starts_with(&[0x15, 3]), "it is answered by a TLS alert");
}

/// Members and clients have no certificate files. Each member makes its own certificate.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn members_make_certificates_of_their_own() {
    let mut cluster = Secured::prepare("tls-auto", 2);
    let flags = ["--auto-tls", "--peer-auto-tls"];
    (0..2).for_each(|at| cluster.members.start_with(at, &flags));
    let anybody = ["--insecure-skip-tls-verify".to_owned()];
    blocking_poll("it is put", || cluster.ctl_as(0, &anybody, &["put", "a", "1"]));
    let made = cluster.members.layout.data_dir(0).join("fixtures/peer/cert.pem");
    let before = fs::read(&made).expect("it is where etcd has it");
    cluster.members.kill(0);
    cluster.members.start_with(0, &flags);
    let get = async || cluster.ctl_as(0, &anybody, &["get", "a"]);
    poll("it is read", get, |(well, said)| *well && said == "a\n1\n").await;
    assert_eq!(fs::read(&made).expect("it is still there"), before);
}

const NOT_TLS: &str = "tls: first record does not look like a TLS handshake";

/// Reads until the connection ends, which must be soon.
pub(super) fn read_to_end(stream: &mut TcpStream) -> Vec<u8> {
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout above 0");
    let mut all = Vec::new();
    if let Err(error) = stream.read_to_end(&mut all) {
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "it stays open: {all:?}");
    }
    all
}

impl Secured {
    fn target(&self, at: usize, tls: &[String], page: bool) -> Route {
        let mut args: Vec<Vec<u8>> = vec![b"get".to_vec(), b"a".to_vec()];
        args.extend(tls.iter().map(|flag| flag.clone().into_bytes()));
        let Ok(Parsed::Run(run)) = command_line::parse(&args) else { panic!("{tls:?} are flags") };
        let secure = Secure::of(&run.flags, "");
        let target = if page { secure.page(&self.url(at)) } else { secure.route(&self.url(at)) };
        target.expect("the files are good")
    }

    async fn channel(&self, at: usize, tls: &[String]) -> Channel {
        let endpoint = Endpoint::from_shared(self.url(at)).expect("a URL");
        let route = self.target(at, tls, false);
        let connector = service_fn(move |_| {
            let route = route.clone();
            async move { route.connect().await.map(TokioIo::new) }
        });
        endpoint.connect_with_connector(connector).await.expect("both trust each other")
    }

    /// Makes an HTTP request. Returns the headers and the body of the response.
    async fn page(&self, at: usize, tls: &[String], path: &str) -> (String, String) {
        let mut stream = self.target(at, tls, true).connect().await.expect("both trust each other");
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("it answers and closes");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
        (head.to_owned(), body.to_owned())
    }
}
