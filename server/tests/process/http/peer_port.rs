//! Tests of the HTTP endpoints at the peer URLs. The expected answers are those of etcd 3.7.1.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use holdfast_jepsen::harness::{Authority, Tls};
use rustls::StreamOwned;
use serde_json::json;

use crate::http::gateway::ask;
use crate::http::web::{Response, post, read, send};
use crate::rig::{Cluster, Server, has_all};

fn get(port: u16, path: &str) -> Response {
    send(port, format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_peer_port_has_etcds_http_endpoints() {
    let server = Server::start("peer-pages", &[]).await;
    let (client, peer) = server.layout.ports[0];
    let spare = Server::prepare("peer-pages-learner", &[]);
    let url = spare.peer_url(0);
    let learner = json!({"peerURLs": [url], "isLearner": true});
    let added = ask(client, "/v3/cluster/member/add", &learner);
    let id = |value: &serde_json::Value| value.as_str().and_then(|id| id.parse::<u64>().ok());
    let own = id(&added["header"]["member_id"]).expect("it has an id");
    let other = id(&added["member"]["ID"]).expect("it has an id");
    let (name, urls) = (server.layout.name(0), [server.peer_url(0), server.client_url(0)]);
    let mut members = [
        format!(
            r#"{{"id":{own},"peerURLs":["{}"],"name":"{name}","clientURLs":["{}"]}}"#,
            urls[0], urls[1]
        ),
        format!(r#"{{"id":{other},"peerURLs":["{url}"],"isLearner":true}}"#),
    ];
    members.rotate_left(usize::from(own > other));
    let page = get(peer, "/members");
    let cluster = id(&added["header"]["cluster_id"]).map(|id| format!("{id:x}"));
    assert_eq!(page.field("x-etcd-cluster-id"), cluster.as_deref());
    assert_eq!(page.field("content-type"), Some("application/json"));
    assert_eq!(page.text(), format!("[{}]\n", members.join(",")));
    assert_eq!(get(peer, "/version").text(), get(client, "/version").text());
    for probe in [get(peer, "/raft/probing"), post(peer, "/raft/probing", "")] {
        assert!(probe.text().starts_with(r#"{"OK":true,"Now":"2"#));
    }
    for (path, status) in [("/members/", 404), ("/health", 404), ("//members", 307)] {
        assert_eq!(get(peer, path).status, status, "{path}");
    }
    for path in ["/members", "/version"] {
        let refusal = post(peer, path, "");
        assert_eq!((refusal.status, refusal.field("allow")), (405, Some("GET")), "{path}");
    }
    let mut slow = TcpStream::connect(("127.0.0.1", peer)).expect("it listens");
    slow.set_nodelay(true).expect("it is open");
    for byte in b"GET /version HTTP/1.0\r\n\r\n" {
        slow.write_all(&[*byte]).expect("it reads");
    }
    assert_eq!(read(slow).status, 200);
}

/// A browser may offer its client certificate to this port, too.
#[tokio::test]
async fn the_peer_port_answers_no_web_page_of_another_origin() {
    let server = Server::start("peer-origin", &[]).await;
    for (field, status) in [
        ("origin: http://other", 403),
        ("sec-fetch-site: cross-site", 403),
        ("origin: http://x", 403),
        ("accept-language: en", 403),
        ("accept: */*", 200),
    ] {
        let request = format!("GET /members HTTP/1.1\r\nhost: x\r\n{field}\r\n\r\n");
        assert_eq!(send(server.layout.ports[0].1, request.as_bytes()).status, status, "{field}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_peer_ports_http_endpoints_need_a_peer_certificate_and_no_quorum() {
    let mut cluster = Cluster::prepare("peer-pages-tls", 3);
    let (dir, authority) = (cluster.layout.dir.clone(), Authority::new("ca"));
    let own = Tls::make(&dir.join("own"), &authority).expect("they are written");
    Tls::make(&dir.join("other"), &Authority::new("other")).expect("they are written");
    authority.write(&dir.join("other/ca.crt"));
    let other = Tls::read(dir.join("other")).expect("they are read");
    cluster.use_tls(own.clone());
    cluster.start(0);
    // Wait for the client port. The peer port's HTTP endpoints are ready before it opens.
    let client = cluster.layout.client_address(0);
    while TcpStream::connect(client).is_err() {
        cluster.check_alive().expect("it starts");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let address = SocketAddr::from(([127, 0, 0, 1], cluster.layout.ports[0].1));
    let ask = |stream: &mut dyn Connection| {
        let mut answer = String::new();
        // A refused connection ends with an error.
        drop(stream.write_all(b"GET /members HTTP/1.1\r\nhost: x\r\n\r\n"));
        drop(stream.read_to_string(&mut answer));
        answer
    };
    let plain = || TcpStream::connect(address).expect("it listens");
    let secure = |tls: &Tls| StreamOwned::new(tls.connect(address).expect("a session"), plain());
    has_all(&ask(&mut secure(&own)), &["200 OK", &cluster.peer_url(0), &cluster.peer_url(2)]);
    assert_eq!(ask(&mut secure(&other)), "");
    assert!(!ask(&mut plain()).contains("peerURLs"));
}

trait Connection: Read + Write {}

impl<T: Read + Write> Connection for T {}
