//! A stand-in for the only voter of an etcd cluster. It serves the peer URL, and commits each entry at once.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::BytesMut;
use holdfast_etcd_peer::raftpb::{self, ConfChange, Entry, Message};
use holdfast_etcd_peer::stream::Kind;
use holdfast_jepsen::harness::mock_s3;
use prost::Message as _;
use serde_json::{Value, json};

/// The ids have fewer than 16 digits, and etcd writes them without leading zeros.
pub(super) const LEADER: u64 = 0xe1;
pub(super) const SHADOW: u64 = 0xf1;
pub(super) const HEADERS: &str = "x-etcd-cluster-id: c1\r\nx-server-version: 3.7.1\r\n";

/// The state of the mock leader, through which a test scripts it.
#[derive(Default)]
pub(super) struct State {
    pub members: Value,
    pub release: &'static str,
    /// The hashes from revision 1 on. Other revisions are answered with an error.
    pub hashes: Vec<u32>,
    pub has_removed_shadow: bool,
    /// The number of coming HTTP POST requests that are to fail.
    pub refused_posts: u32,
    pub log: Vec<Entry>,
    /// Answers to reads, queued until the stream sends them.
    reads: Vec<Message>,
}

#[derive(Clone)]
pub(super) struct Leader(Arc<Mutex<State>>);

impl State {
    pub(super) fn append(&mut self, kind: i32, data: Vec<u8>) {
        self.log.push(Entry { kind, term: 1, index: self.log.len() as u64 + 1, data: data.into() });
    }

    pub(super) fn change(&mut self, kind: i32, member: u64, context: &Value) {
        let change = ConfChange { id: 0, kind, member, context: context.to_string().into() };
        self.append(raftpb::CONF_CHANGE, change.encode_to_vec());
    }

    fn message(&self, kind: i32, index: usize, entries: Vec<Entry>) -> Message {
        let (index, commit) = (index as u64, self.log.len() as u64);
        Message {
            kind,
            from: LEADER,
            to: SHADOW,
            term: 1,
            log_term: index.min(1),
            index,
            commit,
            entries,
            ..Message::default()
        }
    }

    fn page(&mut self, path: &str, body: Vec<u8>) -> (u16, String) {
        match path {
            "/version" => {
                (200, json!({"etcdserver": self.release, "etcdcluster": self.release}).to_string())
            }
            "/downgrade/enabled" => (200, "false".into()),
            "/members" => (200, self.members.to_string()),
            "/members/hashkv" => {
                let revision =
                    &serde_json::from_slice::<Value>(&body).expect("it is JSON")["revision"];
                let hash = self.hashes.get(revision.as_u64().expect("a number") as usize - 1);
                let page = json!({"hash": hash, "compact_revision": -1, "hash_revision": revision});
                (if hash.is_some() { 200 } else { 500 }, page.to_string())
            }
            "/raft" if self.refused_posts > 0 => {
                self.refused_posts -= 1;
                (500, String::new())
            }
            "/raft" => {
                match Message::read(body.into()).expect("it is a message") {
                    Message { kind: raftpb::PROPOSE, entries, .. } => {
                        entries.into_iter().for_each(|it| self.append(it.kind, it.data.into()))
                    }
                    Message { kind: 15, entries, .. } => {
                        self.reads.push(self.message(16, self.log.len(), entries))
                    }
                    _ => {}
                }
                (204, String::new())
            }
            _ => (if self.has_removed_shadow { 410 } else { 404 }, String::new()),
        }
    }
}

impl Leader {
    pub(super) fn start(port: u16) -> Leader {
        // Retry the bind. The harness has just probed this port, and a process that another test is
        // starting may still have a copy of that socket.
        let attempt = |_| {
            let bound = TcpListener::bind(("127.0.0.1", port));
            bound.inspect_err(|_| std::thread::sleep(std::time::Duration::from_millis(20))).ok()
        };
        let listener = (0..250).find_map(attempt).expect("the port is free");
        let leader = Leader(Arc::new(Mutex::new(State { release: "3.7.1", ..State::default() })));
        let shared = leader.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let leader = shared.clone();
                std::thread::spawn(move || leader.serve(&stream));
            }
        });
        leader
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread has panicked")
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let head = mock_s3::head(&mut stream)?;
        let path = head.split(' ').nth(1).unwrap_or_default();
        let length = mock_s3::header(&head, "content-length").and_then(|it| it.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body)?;
        let is_stream = path == "/raft/stream/message/f1";
        let (status, text) =
            if is_stream { (200, String::new()) } else { self.state().page(path, body) };
        write!(stream, "HTTP/1.1 {status} X\r\n{HEADERS}connection: close\r\n\r\n{text}")?;
        if is_stream { self.send_log(stream) } else { Ok(()) }
    }

    fn send_log(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut sent = 0;
        loop {
            std::thread::sleep(Duration::from_millis(50));
            let (mut state, mut out) = (self.state(), BytesMut::new());
            Kind::Messages.write(&state.message(raftpb::APPEND, sent, Vec::new()), &mut out);
            // One entry per append: a restarted member skips appends below its commit index.
            for index in sent..state.log.len() {
                Kind::Messages.write(
                    &state.message(raftpb::APPEND, index, vec![state.log[index].clone()]),
                    &mut out,
                );
            }
            state.reads.drain(..).for_each(|answer| Kind::Messages.write(&answer, &mut out));
            sent = state.log.len();
            stream.write_all(&out)?;
        }
    }
}
