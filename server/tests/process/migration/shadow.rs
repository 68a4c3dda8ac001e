//! Tests of a shadow (a Holdfast learner in an etcd cluster) beside a scripted etcd leader. The
//! scenario `takeover` of `jepsen` uses real etcds.

mod leader;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use holdfast_etcd_peer::raftpb::NORMAL;
use serde_json::json;

use crate::http::web::{Response, request, send};
use crate::rig::{Cluster, ctl_at, has_all, run};
use leader::{HEADERS, LEADER, Leader, SHADOW};

/// The scripted etcd leader is member 0, and the Holdfast learner is member 1.
struct Pair {
    cluster: Cluster,
    leader: Leader,
}

impl Pair {
    fn prepare(name: &str) -> Pair {
        let cluster = Cluster::prepare(name, 2);
        let leader = Leader::start(cluster.layout.ports[0].1);
        let voter = json!({"id": LEADER, "peerURLs": [cluster.peer_url(0)], "name": "e1"});
        let learner = json!({"id": SHADOW, "peerURLs": [cluster.peer_url(1)], "isLearner": true});
        let removed = json!({"id": 0xdead, "peerURLs": [cluster.peer_url(1)], "isLearner": true});
        let mut state = leader.state();
        state.change(0, LEADER, &voter);
        state.append(NORMAL, b"\xa2\x06\x02\x08\x07\xa2\x51\x07\x0a\x053.7.0".to_vec());
        state.change(3, 0xdead, &removed);
        state.change(1, 0xdead, &json!({}));
        state.change(3, SHADOW, &learner);
        state.members = json!([voter, learner]);
        drop(state);
        Pair { cluster, leader }
    }

    fn launch(&mut self) {
        self.cluster.start_with(1, &["--initial-cluster-state=existing"]);
    }

    /// Starts the Holdfast learner, and lets the leader contact it.
    async fn start(name: &str) -> Pair {
        let mut pair = Pair::prepare(name);
        pair.launch();
        pair.cluster.says(1, "speaks etcd's peer protocol").await;
        assert_eq!(pair.ask(LEADER, "POST /raft", "").status, 204);
        pair.put(b'a');
        pair.wait_for("get a --consistency=s");
        pair
    }

    fn put(&self, key: u8) {
        let put = [b"\x22\x03\x0a\x01", &[key][..], b"\xa2\x06\x02\x08\x07"].concat();
        self.leader.state().append(NORMAL, put);
    }

    /// Repeats a command at the Holdfast learner until it succeeds and prints something.
    fn wait_for(&mut self, command: &str) {
        let line = format!("--endpoints={} {command}", self.cluster.client_url(1));
        let words: Vec<&str> = line.split(' ').collect();
        let attempt =
            || Some(run("ctl", &words)).filter(|(is_done, said)| *is_done && !said.is_empty());
        self.cluster.blocking_wait_until(1, attempt).expect("it succeeds");
    }

    /// Sends these bytes to the Holdfast learner's peer port.
    fn send(&self, request: &[u8]) -> Response {
        send(self.cluster.layout.ports[1].1, request)
    }

    fn ask(&self, from: u64, line: &str, body: &str) -> Response {
        let url = self.cluster.peer_url(0);
        let sender = format!("x-server-from: {from:x}\r\nx-raft-to: f1\r\nx-peerurls: {url}\r\n");
        request(self.cluster.layout.ports[1].1, line, &format!("{HEADERS}{sender}"), body)
    }
}

/// etcd's hashes from revision 1 on, if each key is put once with an empty value.
fn hashes(keys: &[u8]) -> Vec<u32> {
    let mut all = vec![crc32c::crc32c(b"key")];
    for (revision, key) in (2..).zip(keys) {
        let record = [
            &[0; 7][..],
            &[revision, b'_'],
            &[0; 8],
            &[10, 1, *key, 16, revision, 24, revision, 32, 1],
        ];
        all.push(crc32c::crc32c_append(all[all.len() - 1], &record.concat()));
    }
    all
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_shadow_learner_serves_only_hashes_equal_to_etcds_and_reports_the_first_difference() {
    let mut pair = Pair::start("shadow-hashes").await;
    let hash = |revision| {
        pair.ask(LEADER, "GET /members/hashkv", &json!({"revision": revision}).to_string())
    };
    assert_eq!(hash(2).status, 503);
    pair.leader.state().hashes = hashes(b"a");
    pair.cluster.says(1, "keys are equal to etcd's").await;
    let told = hash(2).json();
    assert_eq!((&told["hash"], &told["compact_revision"]), (&json!(hashes(b"a")[1]), &json!(-1)));

    b"bcdef".iter().for_each(|key| pair.put(*key));
    let entries = pair.leader.state().log.len();
    pair.leader.state().hashes = hashes(b"abXdef");
    let log = pair.cluster.says(1, "differ from here on").await;
    let line = log.lines().rfind(|line| line.contains("from here on"));
    has_all(line.expect("it was found"), &["\"revision\":4"]);
    assert_eq!([2, 4, 7].map(|revision| hash(revision).status), [503; 3]);
    assert_eq!(pair.leader.state().log.len(), entries, "it proposes no alarm");

    pair.leader.state().hashes = hashes(b"abcdef");
    pair.cluster.kill(1);
    pair.launch();
    pair.cluster.says(1, "from here on (found before the last start)").await;
}

/// etcd's leader raises the cluster's version to the lowest one that its members name.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_shadow_learner_reports_the_release_of_its_etcd() {
    let mut pair = Pair::start("shadow-release").await;
    pair.leader.state().release = "3.6.7";
    let port = pair.cluster.layout.ports[1].1;
    let named = || send(port, b"GET /version HTTP/1.1\r\n\r\n").json()["etcdserver"] == "3.6.7";
    pair.cluster.blocking_wait_until(1, || named().then_some(())).expect("it follows");
}

/// etcd answers a removed member's HTTP POST with status 500, like any other failure.
#[tokio::test]
async fn a_refused_http_post_does_not_stop_a_shadow_learner() {
    let mut pair = Pair::start("shadow-posts").await;
    pair.leader.state().refused_posts = 3;
    let is_over = || (pair.leader.state().refused_posts == 0).then_some(());
    pair.cluster.blocking_wait_until(1, is_over).expect("it posts again");
    pair.put(b'b');
    pair.wait_for("get b --consistency=s");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn answers_at_the_peer_url_cannot_mislead_an_etcd() {
    let mut pair = Pair::start("shadow-pages").await;
    assert_eq!(pair.ask(LEADER, "POST /leases", "\x08\x07").status, 400, "404 would end the lease");
    for page in
        ["POST /leases", "POST /leases/internal", "GET /members/hashkv", "POST /members/promote/7"]
    {
        assert_eq!(pair.ask(4711, page, "").status, 403, "{page} is only for members");
    }
    let nameless = b"POST /leases HTTP/1.1\r\ncontent-length: 0\r\n\r\n";
    assert_eq!(pair.send(nameless).status, 400, "etcd names no sender");
    assert_eq!(pair.ask(LEADER, "POST /leases/other", "").status, 405);
    assert_eq!(pair.ask(LEADER, "POST /raft", "\x7f").status, 400);
    assert_eq!(pair.ask(LEADER, "POST /raft/snapshot", "not a snapshot").status, 503);
    let stream = pair.ask(LEADER, "GET /raft/stream/msgapp/e1", "");
    assert_eq!(stream.status, 200);
    assert!(stream.field("x-server-version").is_some_and(|release| release.starts_with("3.7.")));
    assert_eq!(pair.send(b"POST /raft HTTP/1.1\r\nx-etcd-cluster-id: c2\r\n\r\n").status, 412);

    let removed = |pair: &Pair| pair.ask(0xdead, "GET /raft/stream/message/dead", "").status;
    assert_eq!(removed(&pair), 404, "a learner ends no etcd");
    pair.leader.state().change(0, SHADOW, &json!({"id": SHADOW, "isPromote": true}));
    pair.wait_for("put b 2");
    assert_eq!(removed(&pair), 410);
    let save = format!("snapshot save {}", pair.cluster.layout.dir.join("saved.db").display());
    for command in ["get b", "endpoint status", "endpoint hashkv", "defrag", &save] {
        pair.wait_for(command);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_shadow_learner_survives_a_kill_and_ends_when_it_is_removed() {
    let mut pair = Pair::start("shadow-ends").await;
    pair.cluster.kill(1);
    pair.put(b'b');
    pair.launch();
    pair.wait_for("get b --consistency=s");
    pair.leader.state().has_removed_shadow = true;
    pair.cluster.ends(1, 0, &["permanently removed"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_stalled_member_sends_its_clients_away_and_still_tells_its_status() {
    let mut pair = Pair::start("shadow-stall").await;
    let connect = || {
        let mut stream =
            TcpStream::connect(pair.cluster.layout.client_address(1)).expect("it listens");
        stream
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
            .expect("it reads");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("it is above 0");
        stream
    };
    let mut early = connect();
    early.read_exact(&mut [0]).expect("a healthy member greets");
    pair.leader.state().append(NORMAL, b"\x92\x03\0".to_vec());
    pair.put(b'b');
    early.read_to_end(&mut Vec::new()).expect("the member ends the connection");
    let mut late = connect();
    let url = pair.cluster.client_url(1);
    for _ in 0..2 {
        pair.wait_for("endpoint status");
        has_all(&ctl_at(&url, &["endpoint", "status"]).1, &["cannot apply an entry of etcd"]);
        has_all(&ctl_at(&url, &["put", "c", "3"]).1, &["server stopped"]);
        pair.cluster.kill(1);
        let greeting = late.read(&mut [0]).unwrap_or(0);
        assert_eq!(greeting, 0, "a client that waits for the greeting gets none");
        pair.launch();
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_member_refuses_to_join_a_too_old_etcd_or_to_join_twice() {
    let mut pair = Pair::prepare("shadow-refusals");
    pair.leader.state().members[1]["clientURLs"] = json!([pair.cluster.client_url(1)]);
    pair.launch();
    let said =
        pair.cluster.ends(1, 1, &["already been bootstrapped", "member remove", "takeover next"]);
    assert!(!said.contains("member replace"), "{said}");
    pair.leader.state().release = "3.5.21";
    pair.launch();
    pair.cluster.ends(1, 1, &["runs etcd 3.5.21", "stopped data directory"]);
}
