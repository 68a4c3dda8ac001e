//! Runs a member: its driver, client sessions, peer connections and listeners. The same code serves
//! a real process and a simulated network. They differ in the [`Runtime`], the disk and the
//! [`Gate`].

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::request::Op;
use holdfast_core::api::response as core;
use holdfast_core::id::RequestId;
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::machine;
use holdfast_core::message::PeerHello;
use holdfast_core::mvcc::answer_memory::AnswerMemory;
use holdfast_core::mvcc::compactor::AutoCompaction;
use holdfast_core::store::{Fault, View};
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_core::watch::HubOptions;
use holdfast_net::grpc::{GrpcOptions, Http2Options, Services, Sleep, Streams, Timer};
use holdfast_net::peer::LocalPeer;
use holdfast_net::tls::MaybeTls;
use holdfast_net::wire::{Origin, WireLimits};
use holdfast_storage::disk::Disk;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

use crate::archive::{Archive, ArchiveConfig};
use crate::auth::AuthOptions;
use crate::boot::{BootConfig, boot};
use crate::config::{address_of, is_secure};
use crate::driver::Driver;
use crate::edge::{Edge, EdgeConfig, HashChecks, Helpers};
use crate::edge_worker::{EdgeMailboxes, EdgeSeed};
use crate::identity;
use crate::observer::Observer;
use crate::peers::Peers;
use crate::reception::{ClientPort, ConnectionAcceptor};
use crate::runtime::Runtime;
use crate::session::{Sessions, SessionsConfig};
use crate::slow::SlowOptions;
use crate::spans::{Sink, Spans, Traced};
use crate::tls::MemberTls;
use crate::tls::accept::Session;
use crate::worker::{DiskQueue, LogEnd, Worker};

/// Unsent bytes at which a stream is full.
pub(crate) const STREAM_BYTES_MAX: usize = 4 << 20;

/// The pause between two attempts to publish the member's attributes. A leader that fails can lose
/// an attempt, which would otherwise be noticed only after a whole request timeout.
const PUBLISH_RETRY: Duration = Duration::from_secs(1);

/// How long a member that is ready to serve waits for the cluster's version and for the record of
/// its birth, and how often it checks. The version of a new cluster is decided right after its
/// first members have started.
const VERSION_PATIENCE: Duration = Duration::from_secs(5);
const VERSION_LOOK: Duration = Duration::from_millis(5);

/// The settings of a member.
#[derive(Clone)]
pub struct MemberConfig {
    /// The settings of the state machine, the log and the engine.
    pub boot: BootConfig,
    /// `--name`
    pub name: String,
    /// `--data-dir`, for messages.
    pub data_dir: String,
    /// Members that peers have reported before this member's first start. Its own state may not
    /// list them yet.
    pub reported_members: Vec<core::Member>,
    /// `--initial-advertise-peer-urls`
    pub peer_urls: Vec<String>,
    /// `--advertise-client-urls`
    pub client_urls: Vec<String>,
    /// The addresses to listen on for clients, as `host:port`, with `https://` before it for TLS.
    pub listen_clients: Vec<String>,
    /// The addresses to listen on for peers, in the same form.
    pub listen_peers: Vec<String>,
    /// Certificates and keys.
    pub tls: MemberTls,
    /// Bounds and periods of client connections.
    pub connections: Http2Options,
    /// Maximum number of client connections at a time.
    pub connections_max: usize,
    /// `--watch-progress-notify-interval`
    pub progress_interval: Duration,
    /// The quota that Status reports.
    pub quota: i64,
    /// When to compact automatically.
    pub auto_compaction: Option<AutoCompaction>,
    /// The hashes to compare with other members.
    pub hash_checks: HashChecks,
    /// The hashes of the last compactions, shared by all edges.
    pub compaction_hashes: CompactionHashes,
    /// Whether to compare the data with the peers' before serving clients. A member whose data
    /// differ does not serve.
    pub initial_corrupt_check: bool,
    /// Passwords and tokens.
    pub auth: AuthOptions,
    /// The memory for answers, shared by all edges.
    pub answers: AnswerMemory,
    /// Receives the spans of clients' calls (`--enable-distributed-tracing`).
    pub spans: Option<Sink>,
    /// Which calls to log because they have taken long.
    pub slow: SlowOptions,
    /// Number of edges beside the one on the driver's thread. Less than
    /// [`EDGES_MAX`](holdfast_core::id::EDGES_MAX).
    pub further_edges: usize,
}

/// A client connection that uses HTTP/2.
pub struct Accepted<IO> {
    /// The connection.
    pub io: IO,
    /// The TLS session, if there is one. The edge that gets the connection continues it.
    pub tls: Option<Session>,
    /// The bytes that were already read from the connection.
    pub first: Bytes,
    /// The connection's share of [`MemberConfig::connections_max`]. It is returned when the
    /// connection ends.
    pub place: OwnedSemaphorePermit,
}

/// Distributes client connections over the further edges.
pub trait Spread<IO> {
    /// Takes a connection, or returns it for the first edge, which has `own` connections at
    /// present.
    fn give(&self, own: usize, accepted: Accepted<IO>) -> Option<Accepted<IO>>;
}

/// Serves connections on a client port that are not gRPC.
pub trait Gate<IO> {
    /// Serves one connection. `first` has the bytes that were already read.
    fn serve(&self, io: MaybeTls<IO>, first: Bytes) -> Sleep;
}

/// A running member.
pub struct Member<R: Runtime> {
    /// The services of the first edge.
    pub sessions: Rc<RefCell<Sessions>>,
    /// The same services with tracing, if that is on. Client connections call these.
    pub(crate) services: Rc<RefCell<dyn Services>>,
    /// The open calls of the first edge.
    pub streams: Rc<Streams>,
    /// The connections to peers.
    pub peers: Rc<Peers>,
    /// The fault that has stopped the member, if there is one.
    pub fault: Rc<Cell<Option<Fault>>>,
    /// Notified when the member has stopped.
    pub stopped: Rc<Notify>,
    /// Becomes true when no more client connections are accepted.
    closed: watch::Sender<bool>,
    /// One permit for each client connection. Further connections wait to be accepted.
    pub(crate) places: Arc<Semaphore>,
    /// The parts of the further edges, until [`Member::take_further`] is called.
    seeds: Cell<Vec<EdgeSeed>>,
    pub(crate) runtime: R,
    pub(crate) config: Rc<MemberConfig>,
    observer: Rc<dyn Observer>,
    /// Whether the data directory has a birth. One with superblock 1 has none.
    has_birth: bool,
    /// The member's archive, if it has one.
    pub archive: Option<Rc<RefCell<Archive>>>,
    /// Set when the member stops. The driver's task looks at it in each turn.
    pub(crate) log_end: Rc<Cell<LogEnd>>,
    /// Starts a turn of the driver.
    pub(crate) wake: Arc<Notify>,
}

/// The disk of a member: its blocking form for recovery, its queued form for running.
pub struct Disks {
    /// For recovery and cold reads.
    pub disk: Arc<dyn Disk>,
    /// For all other operations while the member runs.
    pub queue: Rc<dyn DiskQueue>,
    /// Notified by the queue when an operation has ended.
    pub wake: Arc<Notify>,
    /// The settings of the archive, if there is one.
    pub archive: Option<ArchiveConfig>,
}

impl<R: Runtime> Member<R> {
    /// Recovers the member, and starts its driver and its peer connections.
    /// [`Member::serve_clients`] admits clients.
    ///
    /// # Errors
    /// Recovery refuses the data, or the member cannot listen on an address.
    pub async fn start(
        runtime: R,
        mut disks: Disks,
        helpers: Helpers,
        config: MemberConfig,
        observer: Rc<dyn Observer>,
    ) -> Result<Member<R>, Fault> {
        let booted = boot(disks.disk.clone(), &config.boot, runtime.now())?;
        booted.notes.iter().for_each(|note| observer.warn(&note.to_string()));
        let state = booted.engine.snapshot();
        check_name(&machine::members(&state), &config)?;
        let wake = disks.wake.clone();
        let ring: Rc<dyn Fn()> = Rc::new(move || wake.notify_one());
        let peers = Peers::new(
            LocalPeer {
                cluster: config.boot.cluster,
                member: config.boot.member,
                hello: PeerHello { birth: booted.engine.birth(), ..PeerHello::default() },
                urls: config.peer_urls.clone(),
            },
            machine::initial_members(&state).unwrap_or_default(),
            ring.clone(),
            observer.clone(),
        );
        // A peer may connect as soon as the first listener is open.
        peers.set_log_facts(booted.node.log_facts());
        peers.set_membership(machine::membership(&state));
        if let Some(credentials) = &config.tls.peers {
            peers.secure(credentials.clone());
        }
        let streams = Rc::new(Streams::new(0, STREAM_BYTES_MAX));
        let edge = Edge::new(edge_config(&config, 0), booted.engine.snapshot(), helpers);
        let seeds = (1..=config.further_edges).map(|number| {
            EdgeSeed::new(number, &config, booted.engine.snapshot(), disks.wake.clone())
        });
        let seeds: Vec<EdgeSeed> = seeds.collect();
        let further = seeds.iter().map(|seed| seed.mailboxes.clone()).collect();
        let sessions = Rc::new(RefCell::new(Sessions::new(
            edge,
            sessions_config(&config, &runtime, streams.clone(), ring),
        )));
        let archive = disks.archive.take();
        let archive = archive.map(|one| Archive::new(one, config.boot.cluster, &state.mark()));
        let spans = config.spans.clone();
        let spans = spans.map(|sink| Spans::new(sink, config.boot.seed, &streams));
        let member = Member {
            services: Traced::around(spans.as_ref(), &streams, sessions.clone()),
            sessions,
            streams,
            peers,
            fault: Rc::new(Cell::new(None)),
            stopped: Rc::new(Notify::new()),
            closed: watch::Sender::new(false),
            places: Arc::new(Semaphore::new(config.connections_max)),
            seeds: Cell::new(seeds),
            runtime,
            config: Rc::new(config),
            observer,
            has_birth: booted.engine.birth() != 0,
            archive: archive.map(|archive| Rc::new(RefCell::new(archive))),
            log_end: Rc::default(),
            wake: disks.wake.clone(),
        };
        member.listen_to_peers().await?;
        let driver = Driver::new(booted, member.runtime.now());
        member.peers.set_hello(driver.hello());
        member.peers.update(&member.runtime, machine::membership(&state));
        member.peers.introduce(&member.runtime, &member.config.reported_members);
        member.run(driver, &disks, further);
        Ok(member)
    }

    /// Takes the parts of the further edges. The caller runs these edges.
    pub fn take_further(&self) -> Vec<EdgeSeed> {
        self.seeds.take()
    }

    fn run(&self, driver: Driver, disks: &Disks, further: Vec<Arc<EdgeMailboxes>>) {
        let worker = Worker {
            sessions: self.sessions.clone(),
            further,
            peers: self.peers.clone(),
            disk: disks.queue.clone(),
            wake: disks.wake.clone(),
            observer: self.observer.clone(),
            archive: self.archive.clone(),
            runtime: self.runtime.clone(),
        };
        let (fault, stopped) = (self.fault.clone(), self.stopped.clone());
        let log_end = self.log_end.clone();
        self.runtime.spawn(async move {
            fault.set(Some(worker.run_noting(driver, &log_end).await));
            stopped.notify_one();
        });
    }

    async fn listen_to_peers(&self) -> Result<(), Fault> {
        for place in &self.config.listen_peers {
            let mut listener = self.listen(address_of(place), "--listen-peer-urls").await?;
            let (runtime, peers) = (self.runtime.clone(), self.peers.clone());
            let secure = is_secure(place);
            self.runtime.spawn(async move {
                loop {
                    match runtime.accept(&mut listener).await {
                        Ok(stream) => {
                            let (peers, own) = (peers.clone(), runtime.clone());
                            runtime.spawn(async move {
                                match secure {
                                    true => peers.listen_securely(&own, stream).await,
                                    false => peers.listen_to(&own, stream).await,
                                }
                            });
                        }
                        Err(_) => runtime.sleep(Duration::from_millis(50)).await,
                    }
                }
            });
        }
        Ok(())
    }

    /// Listens for clients, and accepts them when this member has applied a log entry with its own
    /// attributes. That needs a quorum. So even the first client sees everything that was committed
    /// before the start. `gate` serves connections that are not gRPC, and `spread` gives some of
    /// the others to further edges.
    ///
    /// # Errors
    /// The member cannot listen on an address, or the initial check finds data that differ from the
    /// peers'.
    pub async fn serve_clients(
        &self,
        gate: Rc<dyn Gate<R::Stream>>,
        spread: Rc<dyn Spread<R::Stream>>,
    ) -> Result<(), Fault> {
        let mut listeners = Vec::new();
        for door in ClientPort::all(&self.config.listen_clients) {
            listeners.push((self.listen(&door.address, "--listen-client-urls").await?, door));
        }
        if self.config.initial_corrupt_check {
            self.compare_with_peers().await?;
        }
        self.publish().await;
        self.await_start_records().await;
        let mut options = GrpcOptions::new(Rc::new(RuntimeTimer(self.runtime.clone())));
        *options = self.config.connections.clone();
        let reception = Rc::new(ConnectionAcceptor {
            runtime: self.runtime.clone(),
            services: self.services.clone(),
            streams: self.streams.clone(),
            options,
            gate,
            spread,
            credentials: self.config.tls.clients.clone(),
        });
        for (listener, door) in listeners {
            self.accept_clients(listener, door, reception.clone());
        }
        self.observer.ready(&self.config.listen_clients);
        Ok(())
    }

    /// Stops accepting client connections.
    pub fn close(&self) {
        self.closed.send_replace(true);
    }

    /// Refuses to serve if the member's data differ from its peers'. Peers that cannot be reached
    /// are given up after the time of a request.
    async fn compare_with_peers(&self) -> Result<(), Fault> {
        let checked = self.sessions.borrow_mut().check_initially();
        let place = &self.config.data_dir;
        match checked.await {
            Ok(Err(cause)) => {
                let cause = format!(
                    "{cause}; if this member is the one that is wrong, remove it from the cluster, and add \
                     it again with an empty --data-dir"
                );
                Err(Fault::new("comparing the data with the peers'", place.clone(), cause))
            }
            // An `Err` means that the member stops, and another fault gives the reason.
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    async fn publish(&self) {
        loop {
            let op = Op::Publish {
                member: self.config.boot.member,
                name: self.config.name.clone(),
                client_urls: self.config.client_urls.clone(),
            };
            let mut answer = self.sessions.borrow_mut().propose(op);
            let pause = self.runtime.sleep(PUBLISH_RETRY);
            tokio::pin!(pause);
            tokio::select! {
                biased;
                Ok(Ok(_)) = &mut answer => return,
                () = &mut pause => {}
            }
        }
    }

    /// Waits for the cluster's version. Clients may ask for it first, and some cannot work without
    /// it. Also waits until this member's birth is committed, because only that record lets the
    /// others refuse this member after a reset.
    async fn await_start_records(&self) {
        let until = self.runtime.now() + VERSION_PATIENCE;
        let is_open = || {
            let sessions = self.sessions.borrow();
            let (view, own) = (sessions.view(), &self.config.boot.member);
            machine::cluster_version(view.snapshot()).is_none()
                || (self.has_birth && !machine::started(view.snapshot()).contains_key(own))
        };
        while is_open() && self.runtime.now() < until {
            self.runtime.sleep(VERSION_LOOK).await;
        }
    }

    fn accept_clients(
        &self,
        mut listener: R::Listener,
        door: ClientPort,
        reception: Rc<ConnectionAcceptor<R>>,
    ) {
        let runtime = self.runtime.clone();
        let (mut closed, places) = (self.closed.subscribe(), self.places.clone());
        let door = Rc::new(door);
        self.runtime.spawn(async move {
            loop {
                let next = async {
                    let place = places.clone().acquire_owned().await.expect("nobody closes it");
                    (runtime.accept(&mut listener).await, place)
                };
                let (accepted, place) = tokio::select! {
                    biased;
                    // New connections are refused from now on, so that clients go to another
                    // member.
                    _ = closed.wait_for(|closed| *closed) => return,
                    next = next => next,
                };
                let Ok(stream) = accepted else {
                    // The process has no free descriptors, or the client has left. The next
                    // connection may succeed.
                    runtime.sleep(Duration::from_millis(50)).await;
                    continue;
                };
                let (reception, door) = (reception.clone(), door.clone());
                runtime.spawn(async move { reception.receive(&door, stream, place).await });
            }
        });
    }

    async fn listen(&self, address: &str, flag: &str) -> Result<R::Listener, Fault> {
        let cause = |error: io::Error| {
            Fault::new(format!("listening, as {flag} wants"), address.to_string(), error)
        };
        self.runtime.listen(address).await.map_err(cause)
    }
}

/// Refuses the data directory of another member. A new name is allowed, as in etcd: `etcdutl
/// snapshot restore` without `--name` calls every member `default`.
fn check_name(members: &[core::Member], config: &MemberConfig) -> Result<(), Fault> {
    let MemberConfig { name, data_dir, boot, .. } = config;
    let refused =
        |cause: String| Err(Fault::new("opening the data directory", data_dir.clone(), cause));
    match members.iter().find(|member| member.id == boot.member) {
        Some(own) if own.name == *name || !members.iter().any(|other| other.name == *name) => {
            Ok(())
        }
        Some(own) => refused(format!(
            "--data-dir {data_dir} holds the data of another member, {}, and this one is {name}: \
             start it with --name {} or give {name} the --data-dir that is its own",
            own.name, own.name
        )),
        // The member was added after this state was made. It learns of itself from the log.
        None => Ok(()),
    }
}

/// The settings of edge `number`. The first edge also does the tasks that a member does once.
pub(crate) fn edge_config(config: &MemberConfig, number: usize) -> EdgeConfig {
    let limits = config.boot.limits.clone();
    let own_seed =
        Rng::new(config.boot.seed ^ config.boot.incarnation.0).fork(number as u64).next();
    EdgeConfig {
        member: config.boot.member,
        incarnation: config.boot.incarnation,
        sequence_base: RequestId::first_of(number),
        hub: HubOptions {
            progress_interval: config.progress_interval,
            fragment_bytes: limits.message_bytes_max(),
            seed: config.boot.seed ^ number as u64,
            ..HubOptions::default()
        },
        limits,
        seed: own_seed,
        quota: config.quota,
        auto_compaction: config.auto_compaction.filter(|_| number == 0),
        hash_checks: if number == 0 { config.hash_checks } else { HashChecks::default() },
        compaction_hashes: config.compaction_hashes.clone(),
        auth: config.auth.clone(),
        answers: config.answers.clone(),
        member_id: identity::added_member_id,
    }
}

pub(crate) fn sessions_config<R: Runtime>(
    config: &MemberConfig,
    runtime: &R,
    streams: Rc<Streams>,
    wake: Rc<dyn Fn()>,
) -> SessionsConfig {
    let clock = runtime.clone();
    SessionsConfig {
        origin: Origin { cluster: config.boot.cluster, member: config.boot.member },
        limits: WireLimits {
            txn_ops_max: config.boot.limits.txn_ops_max,
            request_bytes_max: config.boot.limits.request_bytes_max,
        },
        election_timeout: config.boot.limits.election_timeout,
        streams,
        clock: Rc::new(move || clock.now()),
        wake,
        slow: config.slow,
    }
}

/// The clock of client connections, taken from a [`Runtime`].
pub(crate) struct RuntimeTimer<R>(pub(crate) R);

impl<R: Runtime> Timer for RuntimeTimer<R> {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        Box::pin(self.0.sleep(duration))
    }
}
