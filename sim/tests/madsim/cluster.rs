//! The members of a madsim cluster.
//!
//! Each is a madsim node with a simulated disk and a clock that drifts.
//!
//! Only the disk survives the process of a member. Each start recovers from the disk, and creates
//! runtime, queue, driver, sessions and peer links again.
//!
//! Faults:
//!  - A process is killed. Completed writes remain, and operations in progress are torn.
//!  - A machine loses its power. Each unsynced sector is lost or not, at random.
//!  - A member is cut off from the other members, but not from its clients.
//!  - A member is cut off from all nodes.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::response;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::id::{ClusterId, Incarnation, MemberId};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::answer_memory::AnswerMemory;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::auth::AuthOptions;
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::recovery::BootConfig;
use holdfast_member::edge::{HashChecks, Helpers};
use holdfast_member::further_edge::{Counted, EdgeMailboxes, EdgeSeed, EdgeWorker};
use holdfast_member::member::{Disks, Member};
use holdfast_member::reception::{Accepted, Gate, Spread};
use holdfast_member::router::least_loaded;
use holdfast_member::telemetry::observer::Observer;
use holdfast_member::telemetry::slow_log::SlowOptions;
use holdfast_net::grpc::{Http2Options, Sleep};
use holdfast_net::runtime::Runtime;
use holdfast_net::tls::MaybeTls;
use holdfast_sim::hardware::clock::{Clock, RATE_TRUE};
use holdfast_sim::hardware::disk::{Latency, Loss, SimDisk};
use holdfast_storage::engine::{EngineOptions, ValueCache};
use holdfast_storage::wal::WalOptions;
use holdfast_tls::MemberTls;
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::NodeId;
use tokio::sync::Notify;

use crate::disk::SimQueue;
use crate::runtime::{MadsimRuntime, Stream, truth};
use crate::shared::{MEMBERS, Shared, client_address, host, peer_address};

/// The highest drift of a clock, fast or slow, in millionths.
pub const DRIFT_PPM: u64 = 20_000;

/// The capacity of a disk, in bytes.
const CAPACITY: u64 = 256 << 20;

/// The configuration of a seed's members.
pub struct Shape {
    /// Their limits.
    pub limits: Limits,
    /// The bytes of a log segment.
    pub segment_bytes: u64,
    /// The bytes of a chunk of a snapshot.
    pub chunk_bytes: usize,
    /// Each member's clock rate.
    pub rates: [u64; MEMBERS],
    /// The number of edges of each member in addition to the first.
    pub further_edges: [usize; MEMBERS],
}

impl Shape {
    /// Draws a configuration.
    pub fn draw(mut rng: Rng) -> Shape {
        let mut pick = |from: &[u64]| from[rng.below(from.len() as u64) as usize];
        let heartbeat = Duration::from_millis(pick(&[50, 100, 100]));
        let limits = Limits {
            heartbeat,
            election_timeout: heartbeat * 10,
            checkpoint_entries: pick(&[30, 60, 120, 10_000]),
            garbage_bytes: 1,
            catchup_entries: pick(&[5, 10, 20, 50]),
            batches_in_flight_max: pick(&[1, 2, 2, 4]) as usize,
            ..Limits::default()
        };
        limits.validate().expect("the ranges above lie within what is valid");
        Shape {
            limits,
            segment_bytes: pick(&[64 << 10, 128 << 10, 256 << 10]),
            chunk_bytes: pick(&[4 << 10, 16 << 10]) as usize,
            rates: std::array::from_fn(|_| RATE_TRUE - DRIFT_PPM + rng.below(2 * DRIFT_PPM + 1)),
            further_edges: std::array::from_fn(|_| rng.below(3) as usize),
        }
    }
}

/// The parts of a member that survive its process.
struct Seat {
    number: usize,
    shape: Arc<Shape>,
    disk: Arc<SimDisk>,
    rng: Rng,
    lives: AtomicU64,
    boots: AtomicU64,
    shared: Arc<Shared>,
}

/// All members, with the functions that cause faults.
pub struct Cluster {
    seats: Vec<Arc<Seat>>,
    nodes: Vec<NodeId>,
    shared: Arc<Shared>,
}

impl Cluster {
    /// Creates the nodes, and starts every member with an empty disk.
    pub fn start(shape: Shape, rng: &Rng, shared: &Arc<Shared>) -> Cluster {
        let shape = Arc::new(shape);
        let seat = |number: usize| {
            let own = rng.fork(number as u64);
            Arc::new(Seat {
                number,
                shape: shape.clone(),
                disk: Arc::new(SimDisk::new(own.fork(1), Latency::default(), CAPACITY)),
                rng: own.fork(2),
                lives: AtomicU64::new(0),
                boots: AtomicU64::new(1),
                shared: shared.clone(),
            })
        };
        let seats: Vec<Arc<Seat>> = (0..MEMBERS).map(seat).collect();
        let node = |seat: &Arc<Seat>| {
            let (seat, ip) = (seat.clone(), host(seat.number).parse::<IpAddr>());
            let handle = Handle::current();
            let node = handle.create_node().name(seat.name());
            let node = node.ip(ip.expect("it is an address"));
            node.init(move || seat.clone().live()).build().id()
        };
        let nodes = seats.iter().map(node).collect();
        shared.board().is_up = [true; MEMBERS];
        Cluster { seats, nodes, shared: shared.clone() }
    }

    /// Kills the process of a member. With `power`, its machine loses its power too.
    pub fn crash(&self, n: usize, power: bool) {
        Handle::current().kill(self.nodes[n]);
        let seat = &self.seats[n];
        let loss = if power { seat.disk.crash() } else { seat.disk.kill() };
        seat.boots.fetch_add(u64::from(power), Ordering::Relaxed);
        let Loss { bytes_lost, torn, .. } = loss;
        self.shared.note(&seat.name(), format!("crash, {torn} torn, {bytes_lost} bytes lost"));
        let mut board = self.shared.board();
        board.is_up[n] = false;
        board.is_ready[n] = false;
        board.counts.crashes += 1;
        board.counts.bytes_lost += bytes_lost;
    }

    /// Whether a member is writing to its disk, so that a crash would tear the write.
    pub fn is_writing(&self, n: usize) -> bool {
        self.seats[n].disk.is_writing()
    }

    /// Restarts the process of a member.
    pub fn restart(&self, n: usize) {
        self.shared.board().is_up[n] = true;
        Handle::current().restart(self.nodes[n]);
    }

    /// Cuts off a member from the others, and with `clients` also from its clients.
    pub fn cut(&self, n: usize, clients: bool) {
        self.shared.note(&self.seats[n].name(), format!("cut, clients {clients}"));
        self.shared.count(|counts| counts.partitions += 1);
        let net = NetSim::current();
        if clients {
            return net.clog_node(self.nodes[n]);
        }
        for peer in self.nodes.iter().filter(|node| **node != self.nodes[n]) {
            net.clog_link(self.nodes[n], *peer);
            net.clog_link(*peer, self.nodes[n]);
        }
    }

    /// Reconnects all nodes.
    pub fn mend(&self) {
        let net = NetSim::current();
        for node in &self.nodes {
            net.unclog_node(*node);
            for peer in &self.nodes {
                net.unclog_link(*node, *peer);
            }
        }
        self.shared.note("net", "mended");
    }

    /// Adds a checksum of every disk to the trace.
    pub fn note_disks(&self) {
        for seat in &self.seats {
            self.shared.note(&seat.name(), format!("disk {:08x}", seat.disk.digest()));
        }
    }
}

impl Seat {
    fn name(&self) -> String {
        format!("n{}", self.number + 1)
    }

    /// Runs one process of a member: it recovers and serves until it is killed.
    async fn live(self: Arc<Seat>) {
        let life = self.lives.fetch_add(1, Ordering::Relaxed);
        let mut rng = self.rng.fork(life);
        self.shared.note(&self.name(), format!("life {life}"));
        // A monotonic clock may start with any value.
        let clock =
            Clock::new(truth(), Instant(1 + rng.below(1 << 50)), self.shape.rates[self.number]);
        let wake = Arc::new(Notify::new());
        let queue = Rc::new(SimQueue::new(self.disk.clone(), wake.clone()));
        let disks = Disks { disk: self.disk.clone(), queue, wake, archive: None };
        let observer = Rc::new(Watcher { seat: self.clone() });
        let config = self.config(&mut rng);
        let helpers = Helpers::inline(config.boot.seed);
        let runtime = MadsimRuntime::new(clock);
        let seed = config.boot.seed;
        let member = Member::start(runtime.clone(), disks, helpers, config, observer).await;
        let member = member.unwrap_or_else(|fault| self.halt(&fault));
        let neighbours = Neighbours::start(member.take_further(), seed, runtime);
        let serve = async {
            let served = member.serve_clients(Rc::new(NoGate), Rc::new(neighbours)).await;
            served.unwrap_or_else(|fault| self.halt(&fault));
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = member.stopped.notified() => {}
            () = serve => {}
        }
        let fault = member.fault.take().expect("the driver leaves its fault before it rings");
        self.halt(&fault);
    }

    fn halt(&self, fault: &Fault) -> ! {
        panic!("{} halts: {fault}", self.name());
    }

    fn config(&self, rng: &mut Rng) -> MemberConfig {
        let genesis = |n: usize| response::Member {
            id: MemberId(n as u64 + 1),
            peer_urls: vec![format!("http://{}", peer_address(n))],
            ..response::Member::default()
        };
        let boot = BootConfig {
            cluster: ClusterId(0xc1),
            member: MemberId(self.number as u64 + 1),
            incarnation: Incarnation(rng.next() | 1),
            boot_id: u128::from(self.boots.load(Ordering::Relaxed)),
            limits: self.shape.limits.clone(),
            seed: rng.next(),
            genesis: (0..MEMBERS).map(genesis).collect(),
            wal: WalOptions {
                segment_bytes: self.shape.segment_bytes,
                depth: self.shape.limits.batches_in_flight_max,
                ..WalOptions::default()
            },
            engine: EngineOptions {
                cache: Arc::new(ValueCache::new(1 << 20)),
                chunk_bytes: self.shape.chunk_bytes,
                rewrite_bytes: 64 << 10,
                seed: rng.next(),
                ..EngineOptions::default()
            },
            force_new: false,
            archives: false,
        };
        MemberConfig {
            answers: AnswerMemory::new(self.shape.limits.answer_bytes_max),
            boot,
            reported_members: Vec::new(),
            peer_urls: vec![format!("http://{}", peer_address(self.number))],
            name: self.name(),
            data_dir: self.name(),
            client_urls: vec![format!("http://{}", client_address(self.number))],
            listen_clients: vec![client_address(self.number)],
            listen_peers: vec![peer_address(self.number)],
            connections_max: 1000,
            connections: Http2Options {
                recv_bytes_max: self.shape.limits.message_bytes_max(),
                ..Http2Options::default()
            },
            progress_interval: Duration::from_secs(5),
            quota: 0,
            auto_compaction: None,
            hash_checks: HashChecks::default(),
            compaction_hashes: CompactionHashes::default(),
            initial_corrupt_check: false,
            auth: AuthOptions::default(),
            tls: MemberTls::default(),
            spans: None,
            slow: SlowOptions::default(),
            further_edges: self.shape.further_edges[self.number],
        }
    }
}

/// Adds the facts and warnings of a member to the trace.
struct Watcher {
    seat: Arc<Seat>,
}

impl Observer for Watcher {
    fn turned(&self, status: &Status, facts: &[Fact]) {
        let shared = &self.seat.shared;
        shared.board().statuses[self.seat.number] = *status;
        for fact in facts {
            shared.note(&self.seat.name(), fact);
            match fact {
                Fact::Applied { revision, .. } => {
                    shared.history().applied(revision.0, truth());
                }
                Fact::BecameRole { role: Role::Leader, .. } => {
                    shared.count(|counts| counts.elections += 1);
                }
                Fact::SnapshotInstalled { .. } => shared.count(|counts| counts.installs += 1),
                Fact::CheckpointSaved { .. } => shared.count(|counts| counts.checkpoints += 1),
                _ => {}
            }
        }
    }

    fn synced(&self, _: u64, _: Duration) {}

    fn warn(&self, message: &str) {
        self.seat.shared.note(&self.seat.name(), message);
    }

    fn ready(&self, _: &[String]) {
        self.seat.shared.note(&self.seat.name(), "ready");
        self.seat.shared.board().is_ready[self.seat.number] = true;
    }
}

/// The additional edges, which run as tasks beside the driver.
struct Neighbours {
    workers: Vec<(Arc<EdgeMailboxes>, Rc<EdgeWorker<MadsimRuntime>>)>,
    runtime: MadsimRuntime,
}

impl Neighbours {
    fn start(seeds: Vec<EdgeSeed>, seed: u64, runtime: MadsimRuntime) -> Neighbours {
        let workers = seeds.into_iter().map(|own| {
            let helpers = Helpers::inline(seed ^ own.number as u64);
            let mailboxes = own.mailboxes.clone();
            let worker = EdgeWorker::new(own, runtime.clone(), helpers);
            let running = worker.clone();
            runtime.spawn(async move { running.run().await });
            (mailboxes, worker)
        });
        Neighbours { workers: workers.collect(), runtime }
    }
}

impl Spread<Stream> for Neighbours {
    fn give(&self, own: usize, accepted: Accepted<Stream>) -> Option<Accepted<Stream>> {
        let counts = self.workers.iter().map(|(mailboxes, _)| mailboxes.connections());
        let place = least_loaded(std::iter::once(own).chain(counts));
        let Some((mailboxes, worker)) = place.checked_sub(1).map(|place| &self.workers[place])
        else {
            return Some(accepted);
        };
        let (counted, worker) = (Counted::new(mailboxes), worker.clone());
        self.runtime.spawn(async move {
            worker.serve(accepted).await;
            drop(counted);
        });
        None
    }
}

/// These members serve only gRPC.
struct NoGate;

impl Gate<Stream> for NoGate {
    fn serve(&self, _: MaybeTls<Stream>, _: Bytes) -> Sleep {
        Box::pin(async {})
    }
}
