//! Runs a member: its driver, gRPC services, peer connections and listeners. The same code serves
//! a real process and a simulated network. They differ in the [`Runtime`], the disk and the
//! [`HttpHandler`].

pub mod on_tokio;

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::membership::PeerUrl;
use holdfast_core::api::request::Op;
use holdfast_core::api::response as core;
use holdfast_core::api::withdrawal::Withdrawal;
use holdfast_core::fencing::advice::Finding;
use holdfast_core::machine;
use holdfast_core::message::PeerHello;
use holdfast_core::store::{Fault, FaultKind, View};
use holdfast_core::takeover::Rules;
use holdfast_net::grpc::{GrpcOptions, Services, Streams};
use holdfast_net::peer::LocalPeer;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::{Runtime, RuntimeTimer};
use holdfast_storage::disk::Disk;
use holdfast_storage::wal::RecoveryNote;
use tokio::sync::{Notify, Semaphore, watch};

use crate::archive::{Archive, ArchiveConfig};
use crate::config::{MemberConfig, edge_config, services_config, streams, write_memory};
use crate::driver::Driver;
use crate::driver::recovery::boot;
use crate::driver_loop::{DiskQueue, DriverLoop, LogEnd};
use crate::edge::{Edge, Helpers};
use crate::further_edge::{EdgeMailboxes, EdgeSeed};
use crate::peers::Peers;
use crate::reception::{
    ClientPort, ConnectionAcceptor, ConnectionLimit, HttpHandler, HttpRelay, Readiness, Spread,
};
use crate::services::{EdgeServices, Reports};
use crate::telemetry::observer::Observer;
use crate::telemetry::spans::{Spans, Traced};

/// The pause between two attempts to publish the member's attributes. An attempt can be lost with a
/// failing leader. Without retries, that would show only after a whole request timeout.
const PUBLISH_RETRY: Duration = Duration::from_secs(1);

/// How long a ready member waits for the cluster's version and for the commit of its birth (random
/// id of the data directory), and the polling interval. A new cluster decides its version right
/// after its first members have started.
const VERSION_PATIENCE: Duration = Duration::from_secs(5);
const VERSION_LOOK: Duration = Duration::from_millis(5);

/// The pause after accepting a peer connection while unidentified connections are at their limit.
/// It gives a real member time to identify itself before it is evicted.
const CROWDED_PAUSE: Duration = Duration::from_millis(1);

pub struct Member<R: Runtime> {
    /// The services of the first edge.
    pub sessions: Rc<RefCell<EdgeServices>>,
    /// The same services with tracing, if that is on. Client connections call these.
    pub services: Rc<RefCell<dyn Services>>,
    /// The open calls of the first edge.
    pub streams: Rc<Streams>,
    pub peers: Rc<Peers>,
    /// The fault that has stopped the member, if there is one.
    pub fault: Rc<Cell<Option<Fault>>>,
    pub stopped: Rc<Notify>,
    ready: Readiness,
    /// Becomes true when no more client connections are accepted.
    closed: watch::Sender<bool>,
    /// One permit for each client connection. A connection that gets none is closed.
    pub places: Arc<Semaphore>,
    /// The parts of the further edges, until [`Member::take_further`] is called.
    seeds: Cell<Vec<EdgeSeed>>,
    http_requests: HttpRelay,
    pub runtime: R,
    pub config: Rc<MemberConfig>,
    observer: Rc<dyn Observer>,
    disk: Arc<dyn Disk>,
    /// Whether the data directory has a birth (its random id). A directory with superblock version
    /// 1 has none.
    has_birth: bool,
    pub archive: Option<Rc<RefCell<Archive>>>,
    /// Set when the member stops. The driver's task looks at it in each turn.
    pub log_end: Rc<Cell<LogEnd>>,
    /// Starts a turn of the driver.
    pub wake: Arc<Notify>,
}

/// The disk of a member: its blocking form for recovery, its queued form for running.
pub struct Disks {
    /// For recovery and cold reads.
    pub disk: Arc<dyn Disk>,
    /// For all other operations while the member runs.
    pub queue: Rc<dyn DiskQueue>,
    /// Notified by the queue when an operation has ended.
    pub wake: Arc<Notify>,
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
        warn_of(&booted.notes, &*observer);
        let state = booted.engine.snapshot();
        check_name(&machine::members(&state), &config)?;
        let (birth, wake) = (booted.engine.birth(), disks.wake.clone());
        let ring: Rc<dyn Fn()> = Rc::new(move || wake.notify_one());
        let hello = PeerHello { incarnation: booted.incarnation, birth, ..PeerHello::default() };
        let cluster = config.boot.cluster;
        let local = LocalPeer {
            cluster,
            member: config.boot.member,
            hello,
            urls: config.peer_urls.clone(),
        };
        let founders = machine::initial_members(&state).unwrap_or_default();
        let peers = Peers::new(local, founders, ring.clone(), observer.clone());
        // A peer may connect as soon as the first listener is open.
        peers.set_log_facts(booted.node.log_facts());
        peers.set_membership(machine::membership(&state));
        if let Some(credentials) = &config.tls.peers {
            peers.secure(credentials.clone());
        }
        let streams = Rc::new(streams(&config, 0));
        let (writes, reports) = (write_memory(&config), Reports::default());
        let edge = Edge::new(edge_config(&config, 0, &writes), booted.engine.snapshot(), helpers);
        let http_requests = HttpRelay::default();
        let seeds = EdgeSeed::all(&config, &writes, &reports, &state, &disks.wake, &http_requests);
        let further = seeds.iter().map(|seed| seed.mailboxes.clone()).collect();
        let sessions = Rc::new(RefCell::new(EdgeServices::new(
            edge,
            services_config(&config, &runtime, streams.clone(), ring, reports),
        )));
        let archive = disks.archive.take().map(|it| Archive::new(it, cluster, &state.mark()));
        let archive = archive.map(|it| it.reporting_to(config.archive_failure.clone()));
        let spans = config.spans.clone().map(|sink| Spans::new(sink, config.boot.seed, &streams));
        let member = Member {
            services: Traced::around(spans.as_ref(), &streams, sessions.clone()),
            sessions,
            streams,
            peers,
            fault: Rc::new(Cell::new(None)),
            stopped: Rc::new(Notify::new()),
            ready: Readiness::default(),
            closed: watch::Sender::new(false),
            places: Arc::new(Semaphore::new(config.connections_max)),
            seeds: Cell::new(seeds),
            http_requests,
            runtime,
            config: Rc::new(config),
            observer,
            disk: disks.disk.clone(),
            has_birth: birth != 0,
            archive: archive.map(|archive| Rc::new(RefCell::new(archive))),
            log_end: Rc::default(),
            wake: disks.wake.clone(),
        };
        member.listen_to_peers().await?;
        let driver = Driver::new(booted, member.runtime.now());
        member.dial_peers(driver.hello(), &state);
        member.run(driver, &disks, further);
        Ok(member)
    }

    /// Takes the parts of the further edges. The caller runs these edges.
    pub fn take_further(&self) -> Vec<EdgeSeed> {
        self.seeds.take()
    }

    /// The connection limit of a listener. Each connection takes one permit of `places`.
    pub fn limit(&self, kind: &'static str, places: Arc<Semaphore>) -> ConnectionLimit {
        ConnectionLimit::new(kind, places, Some(self.disk.clone()))
    }

    fn run(&self, driver: Driver, disks: &Disks, further: Vec<Arc<EdgeMailboxes>>) {
        let driver_loop = DriverLoop {
            sessions: self.sessions.clone(),
            further,
            peers: self.peers.clone(),
            disk: disks.queue.clone(),
            wake: disks.wake.clone(),
            observer: self.observer.clone(),
            archive: self.archive.clone(),
            log_end: self.log_end.clone(),
            ready: self.readiness(),
            runtime: self.runtime.clone(),
        };
        let end = DriverEnd { fault: self.fault.clone(), stopped: self.stopped.clone() };
        self.runtime.spawn(async move {
            // Makes `end` a local variable, so that it is dropped when a panic unwinds.
            let end = end;
            end.report(driver_loop.run(driver).await);
        });
    }

    fn dial_peers(&self, hello: PeerHello, state: &dyn View) {
        self.peers.set_hello(hello);
        self.peers.update(&self.runtime, machine::membership(state));
        self.peers.introduce(&self.runtime, &self.config.reported_members);
    }

    async fn listen_to_peers(&self) -> Result<(), Fault> {
        for place in &self.config.listen_peers {
            let mut listener = self.listen(address_of(place), "--listen-peer-urls").await?;
            let (runtime, peers) = (self.runtime.clone(), self.peers.clone());
            let secure = is_secure(place);
            // `Peers` has its own limits for connections.
            let mut limit = self.limit("peer", Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)));
            self.runtime.spawn(async move {
                // Counts accepted connections that `peers` has not seen yet: each holds a clone of
                // this `Rc` until its task runs.
                let uncounted = Rc::new(());
                loop {
                    let (stream, _) = limit.accept(&runtime, &mut listener).await;
                    let (served, own, copy) = (peers.clone(), runtime.clone(), uncounted.clone());
                    runtime.spawn(async move {
                        drop(copy);
                        match secure {
                            true => served.listen_securely(&own, stream).await,
                            false => served.listen_to(&own, stream).await,
                        }
                    });
                    if peers.is_crowded(Rc::strong_count(&uncounted) - 1) {
                        runtime.sleep(CROWDED_PAUSE).await;
                    }
                }
            });
        }
        Ok(())
    }

    /// Listens for clients, and serves gRPC once this member has applied a log entry with its own
    /// attributes. That needs a quorum, so even the first client sees all that was committed before
    /// the start. `handler` serves non-gRPC connections from the beginning, so that probes get an
    /// answer. `spread` gives some gRPC connections to further edges.
    ///
    /// # Errors
    /// The member cannot listen on an address, or the initial check finds data that differ from the
    /// peers'.
    pub async fn serve_clients(
        &self,
        handler: Rc<dyn HttpHandler<R::Stream>>,
        spread: Rc<dyn Spread<R::Stream>>,
    ) -> Result<(), Fault> {
        let mut listeners = Vec::new();
        for door in ClientPort::all(&self.config.listen_clients) {
            listeners.push((self.listen(&door.address, "--listen-client-urls").await?, door));
        }
        let mut options = GrpcOptions::new(Rc::new(RuntimeTimer(self.runtime.clone())));
        *options = self.config.connections.clone();
        self.http_requests.start(&self.runtime, handler.clone());
        let reception = Rc::new(ConnectionAcceptor {
            runtime: self.runtime.clone(),
            services: self.services.clone(),
            streams: self.streams.clone(),
            options,
            handler,
            spread,
            credentials: self.config.tls.clients.clone(),
            ready: self.readiness(),
        });
        for (listener, door) in listeners {
            self.accept_clients(listener, door, reception.clone());
        }
        if self.config.initial_corrupt_check {
            self.compare_with_peers().await?;
        }
        self.publish().await;
        self.await_start_records().await;
        self.ready.set_ready();
        self.observer.ready(&self.config.listen_clients);
        Ok(())
    }

    pub fn readiness(&self) -> Readiness {
        self.ready.clone()
    }

    pub fn close(&self) {
        self.closed.send_replace(true);
    }

    /// Refuses to serve if the member's data differ from its peers'. Unreachable peers are skipped
    /// after the request timeout.
    async fn compare_with_peers(&self) -> Result<(), Fault> {
        let checked = self.sessions.borrow_mut().check_initially();
        let place = &self.config.data_dir;
        match checked.await {
            Ok(Err(cause)) => {
                let cause = format!(
                    "{cause}; if this member is the one that is wrong, move its --data-dir aside, remove it from \
                     the cluster, and add it again. Never do that to the only member: \
                     start it without the gate InitialCorruptCheck"
                );
                Err(Fault::of(
                    FaultKind::Diverged,
                    "cannot serve data that differ from the peers'",
                    place.clone(),
                    cause,
                ))
            }
            // An `Err` means that the member stops, and another fault gives the reason.
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    /// Publishes the member's attributes. A learner in a cluster with etcd members first waits
    /// until its data is loaded. Until then it counts as not started, so it can start again with an
    /// empty data directory.
    async fn publish(&self) {
        let is_loading = || {
            let sessions = self.sessions.borrow();
            let state = sessions.view().snapshot();
            matches!(Rules::of(state), Rules::Etcd(_))
                && machine::members(state).iter().all(|it| it.id != self.config.boot.member)
        };
        while is_loading() {
            self.runtime.sleep(PUBLISH_RETRY / 20).await;
        }
        loop {
            let status = self.sessions.borrow().view().status();
            // A stalled member becomes ready without publishing. Otherwise a supervisor would kill
            // it, and the etcd members may need its vote.
            if status.withdrawal == Some(Withdrawal::Finding(Finding::Stalled)) {
                return;
            }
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

    /// Waits for the cluster's version, because some clients ask for it first and need it. Also
    /// waits until this member's birth (random id of the data directory) is committed. Only that
    /// record lets the peers refuse this member after it has lost its data.
    async fn await_start_records(&self) {
        let until = self.runtime.now() + VERSION_PATIENCE;
        let is_open = || {
            let sessions = self.sessions.borrow();
            let (view, own) = (sessions.view(), &self.config.boot.member);
            let records_birth = self.has_birth && Rules::of(view.snapshot()).records_births();
            machine::cluster_version(view.snapshot()).is_none()
                || (records_birth && !machine::started(view.snapshot()).contains_key(own))
        };
        while is_open() && self.runtime.now() < until {
            self.runtime.sleep(VERSION_LOOK).await;
        }
    }

    fn accept_clients(
        &self,
        listener: R::Listener,
        door: ClientPort,
        reception: Rc<ConnectionAcceptor<R>>,
    ) {
        let mut closed = self.closed.subscribe();
        let limit = self.limit("client", self.places.clone());
        self.runtime.spawn(async move {
            tokio::select! {
                biased;
                // New connections are refused from now on, so that clients go to another member.
                _ = closed.wait_for(|closed| *closed) => {}
                () = reception.accept_all(listener, door, limit) => {}
            }
        });
    }

    async fn listen(&self, address: &str, flag: &str) -> Result<R::Listener, Fault> {
        let cause = |error: io::Error| {
            Fault::system("cannot listen", format!("{address} of {flag}"), error)
        };
        self.runtime.listen(address).await.map_err(cause)
    }
}

/// Reports the end of the driver's task. The runtime catches an unwinding panic, so without this
/// guard the member would keep its ports open with no driver.
struct DriverEnd {
    fault: Rc<Cell<Option<Fault>>>,
    stopped: Rc<Notify>,
}

impl DriverEnd {
    fn report(&self, fault: Fault) {
        self.fault.set(Some(fault));
        self.stopped.notify_one();
    }
}

impl Drop for DriverEnd {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report(Fault::new("cannot run the member", "the driver", "it panicked"));
        }
    }
}

/// Logs what recovery has done, except for damage, which the driver reports.
fn warn_of(notes: &[RecoveryNote], observer: &dyn Observer) {
    let others = notes.iter().filter(|note| !matches!(note, RecoveryNote::Damaged { .. }));
    others.for_each(|note| observer.warn(&note.to_string()));
}

/// Refuses the data directory of another member. A new name is allowed, as in etcd: `etcdutl
/// snapshot restore` without `--name` calls every member `default`.
fn check_name(members: &[core::Member], config: &MemberConfig) -> Result<(), Fault> {
    let MemberConfig { name, data_dir, boot, .. } = config;
    let refused = |cause: String| {
        Err(Fault::of(
            FaultKind::Setting,
            "cannot open the data directory",
            data_dir.clone(),
            cause,
        ))
    };
    match members.iter().find(|member| member.id == boot.member) {
        Some(own) if may_be_called(own, name, members) => Ok(()),
        Some(own) => refused(format!(
            "--data-dir {data_dir} holds the data of another member, {}, and this one is {name}: \
             start it with --name {} or give {name} the --data-dir that is its own",
            own.name, own.name
        )),
        // The member was added after this state was made. It will find its own entry in the log.
        None => Ok(()),
    }
}

/// Whether the member `own` may use `name`. A replacement has no name yet, and its state may still
/// list the replaced member under `name`. That member is recognised by having one of the
/// replacement's pending URLs.
fn may_be_called(own: &core::Member, name: &str, members: &[core::Member]) -> bool {
    let is_own = |url: &String| own.peer_urls.iter().any(|it| PeerUrl::decode(it).as_flag() == url);
    let is_replaced =
        |other: &core::Member| own.name.is_empty() && other.peer_urls.iter().any(is_own);
    own.name == name || members.iter().filter(|other| other.name == name).all(is_replaced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_takes_the_name_of_the_member_that_it_replaces_and_no_other() {
        let member = |name: &str, url: &str| core::Member {
            name: name.into(),
            peer_urls: vec![url.into()],
            ..core::Member::default()
        };
        let all = [
            member("a", "http://a:1"),
            member("b", "http://b:1"),
            member("", "http://b:1#pending"),
        ];
        assert_eq!(
            ["a", "b", "c"].map(|name| may_be_called(&all[2], name, &all)),
            [false, true, true]
        );
        assert_eq!(["a", "b"].map(|name| may_be_called(&all[0], name, &all)), [true, false]);
    }
}
