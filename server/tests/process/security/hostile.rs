//! Tests of invalid bytes on the client port and on the peer port, and of a member of another
//! cluster. The connection is closed. The sender gets a reason if its protocol allows that, and the
//! log names what has arrived on the peer port. All other clients are still served.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use holdfast_jepsen::dice::Dice;
use holdfast_jepsen::harness::Signal;

use super::tls::read_to_end;
use crate::rig::{Cluster, Server, get, has_all, lossy, put};

/// Longer than an incomplete request may keep its connection open.
const PATIENCE: Duration = Duration::from_secs(20);

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Invalid bytes to send, and what to expect: the start of each port's answer, and a part of the
/// peer port's log line. An empty field is not checked.
struct Garbage {
    bytes: Vec<u8>,
    client: &'static [u8],
    peer: &'static [u8],
    log: &'static str,
}

/// Random bytes, incomplete requests, and other protocols.
fn garbage() -> Vec<Garbage> {
    let mut dice = Dice::new(11);
    let mut noise = |len: usize| (0..len).map(|_| dice.any() as u8).collect::<Vec<u8>>();
    let silent = |bytes| Garbage { bytes, client: b"", peer: b"", log: "" };
    let unknown =
        |bytes| Garbage { log: "not the peer protocol but unknown bytes", ..silent(bytes) };
    let http2 = "not the peer protocol but HTTP/2";
    let frame_of_16_mib = [0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1];
    vec![
        silent(noise(1)),
        unknown(noise(64)),
        unknown(noise(100_000)),
        unknown(vec![0; 4096]),
        unknown(vec![0xff; 4096]),
        Garbage {
            bytes: b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
            client: b"HTTP/1.1 404 ",
            peer: b"HTTP/1.1 404 ",
            log: "not the peer protocol but an HTTP request",
        },
        Garbage {
            bytes: b"GET /raft/stream/message/1 HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
            client: b"HTTP/1.1 404 ",
            peer: b"HTTP/1.1 400 ",
            log: "members of etcd cannot join",
        },
        Garbage {
            client: b"HTTP/1.1 400 ",
            log: "not the peer protocol but a TLS handshake",
            ..silent([0x16, 3, 1, 2, 0, 1].to_vec())
        },
        silent(PREFACE[..10].to_vec()),
        Garbage { log: http2, ..silent([PREFACE, &noise(10_000)].concat()) },
        // A connection error of HTTP/2, because the frame is too large.
        Garbage { log: http2, ..silent([PREFACE, &frame_of_16_mib].concat()) },
        Garbage { log: http2, ..silent([PREFACE, &[0; 9 * 1000]].concat()) },
    ]
}

/// Sends the bytes and closes the sending side. Returns the answer when the connection is closed.
fn send(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    // The port may close the connection before it has read everything.
    let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write));
    read_to_end(&mut stream)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn garbage_on_either_port_does_not_affect_other_clients() {
    let mut server = Server::start("garbage", &[]).await;
    let mut kv = server.kv().await;
    let (client, peer) = server.layout.ports[0];
    for (at, garbage) in garbage().into_iter().enumerate() {
        for (port, wanted) in [(client, garbage.client), (peer, garbage.peer)] {
            let answer = send(port, &garbage.bytes);
            assert!(answer.starts_with(wanted), "{at} at port {port}: {}", lossy(&answer));
        }
        server.says(garbage.log).await;
        let value = at.to_string();
        kv.put(put("a", &value)).await.expect("the present connection goes on");
        assert_eq!(server.read(get("a")).await.kvs[0].value, value, "a new one is served");
    }
    server.assert_running();
    assert!(!server.said().contains("panicked"), "{}", server.said());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_connection_with_half_an_http2_preface_is_closed() {
    let server = Server::start("half", &[]).await;
    let mut stream = TcpStream::connect(("127.0.0.1", server.port())).expect("listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout above 0");
    stream.write_all(&PREFACE[..10]).expect("it reads");
    assert_eq!(stream.read(&mut [0]).expect("it is closed, not left"), 0);
}

#[tokio::test]
async fn a_peer_of_another_cluster_is_refused_on_both_sides() {
    let mut server = Server::start("cluster", &[]).await;
    // The other cluster's flags give its second member the server's address. The cluster tokens differ.
    let mut other = Cluster::with_flags("cluster-other", 2, &["--initial-cluster-token=other"]);
    other.layout.ports[1] = server.layout.ports[0];
    other.start(0);
    let remedy = "check --initial-cluster and --initial-cluster-token on both";
    let line = server.line("refused member n").await;
    has_all(&line, &[r#""level":"warn""#, "this member belongs to cluster c", remedy]);
    let said = other.says(0, "the peer refused this member").await;
    has_all(&said, &["the peer belongs to cluster c", remedy]);
    assert!(!said.contains("ready to serve") && !said.contains("panicked"), "{said}");
    server.kv().await.put(put("a", "1")).await.expect("the server goes on");
    server.assert_running();
    other.signal(0, Signal::TERM).expect("it runs");
    other.patience = PATIENCE;
    let ended = other.wait_for_end(0).await;
    ended.expect("it waits for its cluster, but not for ever: a signal ends it");
}
