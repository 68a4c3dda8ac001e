//! Runs two real etcds. Clients ask one of them, and the other one is the witness.
//!
//! All samples are of the witness, because the asked member of etcd 3.6 applies some transactions in
//! its own way. Two voters also keep their quorum beside a third one that never starts.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use holdfast_border::raftpb;
use holdfast_core::machine::mixed::Release;
use holdfast_etcdfile::{Database, Log, State};
use prost::Message;
use serde_json::{Value, json};

use super::calls::Call;
use super::{Recording, Sample, tables};

const WITNESS: usize = 0;
const ASKED: usize = 1;

/// With a batch limit of 1, the database file has each change at once.
const FLAGS: &str = "--election-timeout=2000 --bcrypt-cost=4 --strict-reconfig-check=false \
    --unsafe-no-fsync --backend-batch-limit=1 --log-level=panic";

pub struct Cluster {
    pub release: Release,
    /// The ids of the two etcds.
    pub ids: [u64; 2],
    /// The witness's tables at the last sample.
    pub state: State,
    pub samples: Vec<Sample>,
    cluster_id: u64,
    client_ports: [u16; 2],
    peer_ports: [u16; 2],
    processes: Vec<Process>,
    folder: tempfile::TempDir,
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Cluster {
    /// The witness founds the cluster. The other etcd joins as a learner, and is promoted.
    pub fn start(program: &Path) -> Cluster {
        let [a, b, c, d] = [(); 4].map(|()| listen()).map(|(_, port)| port);
        let mut it = Cluster {
            release: release(program),
            ids: [0; 2],
            state: State::default(),
            samples: Vec::new(),
            cluster_id: 0,
            client_ports: [a, b],
            peer_ports: [c, d],
            processes: Vec::new(),
            folder: tempfile::tempdir().expect("the disk works"),
        };
        it.launch(program, WITNESS);
        it.wait_for(|state| state.cluster_version.is_some());
        let ask =
            |call: Call| until(call.0, || post(a, &call, "").filter(|it| it["header"].is_object()));
        let added = ask(("cluster/member/add", json!({ "peerURLs": [url(d)], "isLearner": true })));
        let id = |text: &Value| text.as_str().and_then(|it| it.parse().ok()).expect("it is an id");
        it.ids = [id(&added["header"]["member_id"]), id(&added["member"]["ID"])];
        it.cluster_id = id(&added["header"]["cluster_id"]);
        it.sample();
        it.launch(program, ASKED);
        ask(("cluster/member/promote", json!({ "ID": it.ids[ASKED] })));
        it.sample();
        until("it serves", || {
            post(b, &("kv/range", json!({ "key": "YQ==" })), "")?.get("header").cloned()
        });
        it
    }

    fn launch(&mut self, program: &Path, at: usize) {
        let (client, peer) = (url(self.client_ports[at]), url(self.peer_ports[at]));
        let all: Vec<_> =
            (0..=at).map(|at| format!("e{at}={}", url(self.peer_ports[at]))).collect();
        let child = Command::new(program)
            .current_dir(&self.folder)
            .args(FLAGS.split(' '))
            .args(["--name", &format!("e{at}"), "--initial-cluster", &all.join(",")])
            .args(["--initial-cluster-state", ["new", "existing"][at]])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .spawn();
        self.processes.push(Process(child.expect("etcd runs")));
        self.wait_for(|state| state.members.iter().all(|member| !member.client_urls.is_empty()));
    }

    /// Makes a call as a client, and takes a sample. The answer may describe an error.
    pub fn call(&mut self, call: &Call, token: &str) -> Value {
        let answer = post(self.client_ports[ASKED], call, token);
        let answer = answer.unwrap_or_else(|| panic!("etcd does not answer {call:?}"));
        self.sample();
        if let (Some(token), Some(sample)) = (answer["token"].as_str(), self.samples.last_mut()) {
            sample.token = Some(token.to_owned());
        }
        answer
    }

    /// Proposes an entry as a peer, and takes a sample.
    pub fn propose(&mut self, entry: raftpb::Entry) {
        let ([to, from], entries) = (self.ids, vec![entry]);
        let message =
            raftpb::Message { kind: raftpb::PROPOSE, to, from, entries, ..Default::default() };
        let fields = format!(
            "X-Server-Version: {}\r\nX-Etcd-Cluster-ID: {:x}\r\n",
            self.release, self.cluster_id
        );
        let before = self.commit();
        http(self.peer_ports[WITNESS], "POST /raft", &fields, &message.encode_to_vec());
        until("the proposal is committed", || (self.commit() > before).then_some(()));
        self.sample();
    }

    /// Takes samples until the tables fulfil a condition.
    pub fn wait_for(&mut self, condition: fn(&State) -> bool) {
        until("the tables change", || {
            self.sample();
            condition(&self.state).then_some(())
        });
    }

    fn sample(&mut self) {
        let (sample, state) = until("the witness answers", || self.try_sample());
        if self.samples.last().is_none_or(|last| last.index < sample.index) {
            self.samples.push(sample);
        }
        self.state = state;
    }

    fn try_sample(&self) -> Option<(Sample, State)> {
        let (index, port) = (self.commit()?, self.peer_ports[WITNESS]);
        // This page waits until the committed entries are applied.
        http(port, "GET /downgrade/enabled", "", b"")?.as_bool()?;
        let read = || Database::open(File::open(self.file("snap/db")).ok()?).ok()?.state().ok();
        let (state, answer) = (read()?, http(port, "GET /members/hashkv", "", b"{}")?);
        let sample = Sample {
            index,
            revision: answer["header"]["revision"].as_i64()?,
            compacted: answer["compact_revision"].as_i64()?,
            hash: answer["hash"].as_u64()? as u32,
            tables: tables(&state),
            token: None,
        };
        let is_idle = state.scheduled_compaction == state.finished_compaction;
        (is_idle && read()? == state && self.commit()? == index).then_some((sample, state))
    }

    fn commit(&self) -> Option<u64> {
        http(self.client_ports[WITNESS], "GET /debug/vars", "", b"")?["raft.status"]["commit"]
            .as_u64()
    }

    /// Ends the etcds, and reads the files of the witness.
    pub fn finish(mut self) -> Recording {
        self.processes.clear();
        let log = Log::open(&self.file("wal"), 0).expect("etcd has written it");
        let entries = log.entries().map(|entry| {
            let it = entry.expect("etcd has written it");
            raftpb::Entry { kind: it.kind, term: it.term, index: it.index, data: it.data }
        });
        // etcd reserves 16 MiB at the end of the file.
        let mut database = fs::read(self.file("snap/db")).expect("etcd has written it");
        let used = database.iter().rposition(|byte| *byte != 0).expect("it has pages");
        database.truncate(used.next_multiple_of(1 << 16) + (1 << 16));
        let (release, entries) = (self.release.to_string(), entries.collect());
        Recording { release, entries, samples: self.samples, database }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join("e0.etcd/member").join(name)
    }
}

pub fn release(program: &Path) -> Release {
    let output = Command::new(program).arg("--version").output().expect("the folder has etcd");
    let text = String::from_utf8_lossy(&output.stdout);
    text.split_whitespace().find_map(Release::parse).expect("etcd names its release")
}

/// A socket and its port.
pub fn listen() -> (TcpListener, u16) {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = socket.local_addr().expect("it is bound").port();
    (socket, port)
}

pub fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn post(port: u16, (path, request): &Call, token: &str) -> Option<Value> {
    let fields =
        if token.is_empty() { String::new() } else { format!("Authorization: {token}\r\n") };
    http(port, &format!("POST /v3/{path}"), &fields, request.to_string().as_bytes())
}

/// The JSON of an answer, or null for another answer. HTTP/1.0 keeps it free of chunks.
fn http(port: u16, line: &str, fields: &str, body: &[u8]) -> Option<Value> {
    let length = body.len();
    let head =
        format!("{line} HTTP/1.0\r\nHost: localhost\r\n{fields}Content-Length: {length}\r\n\r\n");
    let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", port)).ok()?, String::new());
    stream.set_read_timeout(Some(Duration::from_secs(20))).ok()?;
    stream.write_all(&[head.as_bytes(), body].concat()).ok()?;
    // The peer port may close a connection only 5 s after its answer.
    let mut stream = BufReader::new(stream);
    while stream.read_line(&mut answer).ok()? > "\r\n".len() {}
    if answer.split(' ').nth(1)? == "204" {
        return Some(Value::Null);
    }
    let length =
        answer.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    Some(serde_json::from_reader(stream.take(length.unwrap_or(u64::MAX))).unwrap_or_default())
}

fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(start.elapsed() < Duration::from_secs(30), "waited in vain: {what}");
        std::thread::sleep(start.elapsed() / 8);
    }
}
