//! The link to one peer while the cluster uses etcd's protocol. In that protocol the receiver opens
//! the streams.
//!
//! Laws:
//!  1. A message is sent on a stream that the etcd has opened. Without a stream it is sent as an
//!     HTTP POST, because an etcd opens streams only to members that its state lists.
//!  2. The etcd counts as connected while its stream of messages is open.
//!  3. The link probes periodically whether the peer runs etcd or Holdfast. A new member may have
//!     the URL of a removed one that still runs.
//!
//! A peer counts as an etcd until it has connected once since this member's start. The member
//! stores every entry below 31 MiB. It refuses one above 32 MiB, and follows again after its next
//! snapshot.
//!
//! Worked example: an etcd applies a snapshot, and closes all streams. The core hears `Disconnected`, and
//! `Connected` 100 ms later.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use holdfast_core::id::MemberId;
use holdfast_core::node::input::Input;
use holdfast_core::store::Cause;
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::message::hello_of_etcd;
use holdfast_etcd_peer::raftpb::{APPEND, Message};
use holdfast_etcd_peer::steps::Program;
use holdfast_etcd_peer::stream::{Kind, Reader};
use holdfast_http::client::whole;
use holdfast_member::peers::log_activity;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use prost::Message as _;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Takeover;
use super::calls::OpenCalls;
use super::client::{self, CLUSTER_ID, Client, HOLDFAST, SILENCE, within};
use super::outbox::Outbox;

const RETRY: Duration = Duration::from_millis(100);

/// The interval between probes for a peer's program and release, as in etcd.
const PROBE_PAUSE: Duration = Duration::from_secs(4);

/// The connection limit for lease requests to one peer.
const CALL_CONNECTIONS_MAX: usize = 32;

pub(super) struct Link {
    pub client: Client,
    pub program: Cell<Option<Program>>,
    /// The release of an etcd that has answered the last probe.
    pub release: Cell<Option<Release>>,
    pub is_connected: Cell<bool>,
    pub calls: OpenCalls,
    pub call_connections: Semaphore,
    /// The earliest time for the next hash (`compare/hash_calls.rs`).
    pub next_hash: Cell<Instant>,
    /// Held while a snapshot is sent.
    pub shipping: Mutex<()>,
    /// The streams that the etcd has opened, by their [`Kind`].
    streams: [RefCell<Weak<Outbox>>; 2],
    posts: Outbox,
    tasks: RefCell<JoinSet<()>>,
}

impl Link {
    pub(crate) fn start(takeover: &Rc<Takeover>, peer: MemberId) -> Rc<Link> {
        let link = Rc::new(Link {
            client: Client::new(peer),
            program: Cell::default(),
            release: Cell::default(),
            is_connected: Cell::default(),
            calls: OpenCalls::default(),
            call_connections: Semaphore::new(CALL_CONNECTIONS_MAX),
            next_hash: Instant::now().into(),
            shipping: Mutex::default(),
            streams: Default::default(),
            posts: Outbox::default(),
            tasks: RefCell::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn_local(link.clone().probe(takeover.clone()));
        tasks.spawn_local(link.clone().post(takeover.clone()));
        tasks.spawn_local(link.clone().follow(takeover.clone(), Kind::Messages));
        tasks.spawn_local(link.clone().follow(takeover.clone(), Kind::Appends));
        link.tasks.replace(tasks);
        link
    }

    pub(crate) fn is_etcd(&self) -> bool {
        self.program.get() == Some(Program::Etcd)
    }

    pub(crate) fn set_listed(&self, urls: &[String]) {
        self.client.listed.replace(urls.to_vec());
    }

    /// Queues a message for the etcd's stream, or for a POST if there is none (law 1).
    pub(crate) fn send(&self, message: Message) {
        let open = |kind: Kind| self.streams[kind as usize].borrow().upgrade();
        let stream =
            open(Kind::Appends).filter(|_| message.kind == APPEND).or_else(|| open(Kind::Messages));
        stream.as_deref().unwrap_or(&self.posts).push(message);
    }

    /// The queue of a new stream, which replaces the older one of its kind.
    pub(crate) fn open_stream(&self, kind: Kind) -> Rc<Outbox> {
        let outbox = Rc::<Outbox>::default();
        self.streams[kind as usize]
            .replace(Rc::downgrade(&outbox))
            .upgrade()
            .inspect(|older| older.close());
        outbox
    }

    pub(crate) fn close(&self) {
        self.tasks.take();
        self.streams
            .iter()
            .filter_map(|stream| stream.take().upgrade())
            .for_each(|stream| stream.close());
    }

    /// Asks periodically which program and release the peer runs (law 3).
    async fn probe(self: Rc<Link>, takeover: Rc<Takeover>) {
        loop {
            let answer =
                within(SILENCE, self.client.call(&takeover, Method::GET, "/version", whole("")));
            let found = answer.await.ok().and_then(|answer| {
                let page: Value =
                    serde_json::from_slice(answer.body().get(..4096).unwrap_or(answer.body()))
                        .ok()?;
                let program = if answer.headers().contains_key(HOLDFAST) {
                    Program::Holdfast
                } else {
                    Program::Etcd
                };
                Some((program, Release::parse(page["etcdserver"].as_str()?)?))
            });
            self.program.set(found.map(|(program, _)| program).or(self.program.get()));
            self.release.set(found.filter(|_| self.is_etcd()).map(|(_, release)| release));
            if found.is_some() {
                takeover.raise_cluster_version();
            } else {
                self.client.move_on();
            }
            sleep(if found.is_some() { PROBE_PAUSE } else { RETRY * 2 }).await;
        }
    }

    async fn post(self: Rc<Link>, takeover: Rc<Takeover>) {
        while let Some(message) = self.posts.next().await {
            let call =
                self.client.call(&takeover, Method::POST, "/raft", whole(message.encode_to_vec()));
            if within(SILENCE * 2, call).await.is_err() {
                self.posts.clear();
            }
        }
    }

    /// Reads one stream of the etcd, and opens it again whenever it ends.
    async fn follow(self: Rc<Link>, takeover: Rc<Takeover>, kind: Kind) {
        let (peer, path) =
            (self.client.peer, format!("/raft/stream/{}/{:x}", kind.name(), takeover.own().0));
        loop {
            let open = self.client.open(&takeover, Method::GET, &path, whole(""));
            if self.is_etcd()
                && let Ok((answer, _connection)) = within(SILENCE, open).await
            {
                let is_ours = client::hex(answer.headers(), CLUSTER_ID)
                    == Some(takeover.config.boot.cluster.0);
                match (answer.status(), client::release(answer.headers())) {
                    (StatusCode::GONE, _) if is_ours => takeover.tell(Input::Removed),
                    (StatusCode::OK, Ok(release)) => {
                        self.set_connected(&takeover, kind, true);
                        if let Err(why) =
                            self.read(&takeover, kind, release, answer.into_body()).await
                        {
                            takeover.warn(peer, &why.text);
                        }
                        self.set_connected(&takeover, kind, false);
                    }
                    (StatusCode::OK, Err(why)) => takeover.warn(peer, &why.text),
                    (StatusCode::PRECONDITION_FAILED, _) => {
                        if kind == Kind::Messages {
                            self.client.move_on();
                        }
                        takeover.warn(peer, "its URL belongs to another member or cluster");
                    }
                    // The etcd has not applied this member's addition yet.
                    _ => {}
                }
            }
            sleep(RETRY).await;
        }
    }

    async fn read(
        &self,
        takeover: &Takeover,
        kind: Kind,
        release: Release,
        mut body: Incoming,
    ) -> Result<(), Cause> {
        let mut reader = Reader::new(kind, self.client.peer.0, takeover.own().0);
        while let Ok(Some(bytes)) = client::next_piece(&mut body, SILENCE).await {
            reader.push(&bytes);
            while let Some(message) = reader.pop()? {
                takeover.receive(message, release);
            }
        }
        Ok(())
    }

    /// Reports the etcd as connected while its stream of messages is open (law 2).
    fn set_connected(&self, takeover: &Takeover, kind: Kind, is_connected: bool) {
        if kind == Kind::Messages {
            let peer = self.client.peer;
            self.is_connected.set(is_connected);
            log_activity(takeover.own(), peer, is_connected);
            takeover.tell(match is_connected {
                true => Input::Connected { peer, hello: hello_of_etcd() },
                false => Input::Disconnected { peer },
            });
        }
    }
}
