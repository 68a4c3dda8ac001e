//! Tests of the connections between members: who gets answers, and what the log says about them.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::Duration;

use holdfast_core::fencing::marker::History;
use holdfast_core::fencing::standing::Standing;
use holdfast_core::id::{ClusterId, Index, LeaseId, MemberId, RevSub, Revision, Term};
use holdfast_core::message::repair::Repair;
use holdfast_core::message::{LeaseAsk, Message, PeerHello};
use holdfast_jepsen::harness::Authority;
use holdfast_net::peer::{Link, LinkEvent, LinkOptions, LocalPeer, Role};
use serde_json::Value;

use crate::rig::{Cluster, READY, compact_to, has_all, parsed, put};

const PATIENCE: Duration = Duration::from_secs(40);

const ESTABLISHED: &str = "established TCP streaming connection with remote peer";

async fn line(cluster: &Cluster, at: usize, text: &str) -> Value {
    let log = cluster.says(at, text).await;
    parsed(log.lines().find(|line| line.contains(text)).expect("it was found"))
}

/// Exchanges bytes until an event arrives that `pick` takes.
fn wait<T>(link: &mut Link, stream: &mut TcpStream, pick: impl Fn(LinkEvent) -> Option<T>) -> T {
    stream.set_read_timeout(Some(PATIENCE)).expect("it is open");
    let (mut bytes, mut events) = (vec![0; 1 << 16], Vec::new());
    loop {
        stream.write_all(&link.take_output()).expect("the member reads");
        let read = stream.read(&mut bytes).expect("the member writes");
        assert!(read > 0, "the member has closed the connection");
        link.receive(&bytes[..read], &mut events);
        if let Some(picked) = events.drain(..).find_map(&pick) {
            return picked;
        }
    }
}

#[tokio::test]
async fn a_process_that_is_no_member_gets_neither_records_nor_entries() {
    let mut cluster = Cluster::prepare("peers-no-member", 2);
    cluster.start_missing();
    let written = cluster.kv(0).await.put(put("private", "secret")).await;
    let header = written.expect("it is written").into_inner().header.expect("it has a header");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let link = |role| {
        let urls = vec![format!("http://{}", listener.local_addr().expect("it listens"))];
        let (cluster, hello) = (ClusterId(header.cluster_id), PeerHello::default());
        let standing = Standing { history: Some(History::default()), ..Standing::default() };
        let local = LocalPeer { cluster, member: MemberId(4711), hello, urls };
        Link::open(role, local, LinkOptions { standing, ..LinkOptions::to(None) })
    };
    let (mut asking, mut hearing) = (link(Role::Dialer), link(Role::Acceptor));
    let mut out = TcpStream::connect(("127.0.0.1", cluster.layout.ports[0].1)).expect("it listens");
    wait(&mut asking, &mut out, Some);
    let (mut back, _) = listener.accept().expect("the member dials back");
    wait(&mut hearing, &mut back, |event| (event == LinkEvent::Alive).then_some(()));
    let (from, below) = (RevSub::default(), RevSub { main: Revision(100), sub: 0 });
    for question in [
        Message::Repair(Repair::AskRecords { number: 1, from, below }),
        Message::LeaseAsk(LeaseAsk { number: 2, id: LeaseId(7), renew: true, term: Term(0) }),
        Message::Repair(Repair::AskEntries { number: 3, from: Some(Index(1)) }),
    ] {
        asking.send(&question).expect("the link is open");
    }
    out.write_all(&asking.take_output()).expect("the member reads");
    // A `Summary` leaks no data: it has only log positions, and hashes of the log up to them. A question
    // about the distance has only a time.
    let is_answer = |event: &LinkEvent| {
        !matches!(
            event,
            LinkEvent::Alive | LinkEvent::Message(Message::Summary(_) | Message::Distance(_))
        )
    };
    match wait(&mut hearing, &mut back, |event| Some(event).filter(is_answer)) {
        LinkEvent::Message(Message::Repair(Repair::Entries { answer, .. })) => {
            assert_eq!(answer.fragments, []);
        }
        other => panic!("it was answered with {other:?}"),
    }
    cluster.says(0, "which is not in this member's list of members").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_log_has_the_lines_that_scripts_for_etcd_read() {
    let mut cluster = Cluster::prepare("peers-lines", 2);
    cluster.start_missing();
    let other = line(&cluster, 1, "\"starting local member").await["local-member-id"].clone();
    assert_eq!(line(&cluster, 0, "peer became active").await["peer-id"], other);
    assert_eq!(line(&cluster, 0, ESTABLISHED).await["remote-peer-id"], other);
    let mut kv = cluster.kv(0).await;
    kv.put(put("a", "1")).await.expect("it is written");
    compact_to(&mut kv, 2).await;
    let compacted = line(&cluster, 0, "finished scheduled compaction").await;
    assert!(compacted["took"].as_str().is_some_and(|took| took.ends_with('s')), "{compacted}");
    assert!(compacted["current-db-size-in-use-bytes"].as_u64() > Some(0), "{compacted}");

    cluster.kill(1);
    assert_eq!(line(&cluster, 0, "peer became inactive").await["peer-id"], other);
    assert_eq!(line(&cluster, 0, "lost TCP streaming connection").await["remote-peer-id"], other);
    let leader = line(&cluster, 0, "elected leader").await["leader_id"].clone();
    cluster.says(0, &format!("lost leader {} at term", leader.as_str().expect("an id"))).await;
    cluster.start(1);
    assert_eq!(line(&cluster, 1, "restarting local member").await["local-member-id"], other);
    let logs = [0, 1].map(|at| cluster.layout.log_text(at)).concat();
    has_all(&logs, &["is starting a new election"]);
}

/// A start script waits for one of these log lines, and takes [`ESTABLISHED`] to prove membership.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_that_its_peer_refuses_logs_the_reason_and_no_connection() {
    let mut cluster = Cluster::prepare("peers-refused", 2);
    cluster.start(0);
    cluster.start_with(1, &["--initial-cluster-token=another"]);
    assert_eq!(line(&cluster, 1, "request sent was ignored").await["error"], "cluster ID mismatch");
    cluster.says(1, "request cluster ID mismatch").await;
    assert!(!cluster.layout.log_text(1).contains(ESTABLISHED));
    cluster.kill(1);
    cluster.start_with(1, &["--listen-peer-urls", &cluster.peer_url(0)]);
    cluster.ends(1, 1, &[r#"{"level":"fatal","#]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_http_answer_at_a_peers_address_is_logged_once() {
    let mut cluster = Cluster::prepare("peers-http", 2);
    let proxy = TcpListener::bind(("127.0.0.1", cluster.layout.ports[1].1)).expect("it is free");
    let (done, answered) = channel();
    std::thread::spawn(move || {
        for status in ["400 Bad Request", "503 Busy"].repeat(5) {
            let (mut stream, _) = proxy.accept().expect("the member dials");
            drop(stream.read(&mut [0; 4096]));
            drop(stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()));
        }
        done.send(())
    });
    cluster.start(0);
    answered.recv_timeout(PATIENCE).expect("the member dials again");
    let log = cluster.says(0, "cannot talk through an HTTP proxy").await;
    let lines = log.lines().filter(|line| line.contains("connection with peer"));
    assert_eq!(lines.filter(|line| line.contains("HTTP/1.1 400 Bad Request")).count(), 1, "{log}");
}

/// By default, Linux dials 127.0.0.2 from 127.0.0.1, which the certificate does not cover.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_dials_from_its_advertised_address_if_its_certificate_needs_that() {
    let mut cluster = Cluster::prepare("peers-source", 2);
    let (dir, authority) = (cluster.layout.dir.clone(), Authority::new("ca"));
    authority.write(&dir.join("ca.crt"));
    let issued = authority.issue(&dir, "peer", &["127.0.0.2"]);
    let urls = [0, 1].map(|at| format!("https://127.0.0.2:{}", cluster.layout.ports[at].1));
    let all = [0, 1].map(|at| format!("{}={}", cluster.layout.name(at), urls[at])).join(",");
    for (at, url) in urls.iter().enumerate() {
        let mut command = cluster.command(at);
        command.args(["--listen-peer-urls", url, "--initial-advertise-peer-urls", url]);
        command.args(["--initial-cluster", &all, "--peer-client-cert-auth"]);
        command.arg("--peer-trusted-ca-file").arg(dir.join("ca.crt"));
        command.arg("--peer-cert-file").arg(&issued.certificate);
        cluster.start_as(at, command.arg("--peer-key-file").arg(&issued.key));
    }
    for at in [0, 1] {
        let log = cluster.says(at, READY).await;
        has_all(&log, &["x509: certificate is valid for 127.0.0.2, not 127.0.0.1"]);
    }
}
