//! Speaks etcd's peer protocol over HTTP while the cluster is mixed (founded by etcd, and still on
//! etcd's log).
//!
//! Each peer has a `Link`, which detects whether the peer runs etcd or Holdfast, and exchanges Raft
//! messages with an etcd. `visit.rs` answers the requests of etcds, and `calls.rs` makes this member's.
//! `snapshots.rs` sends and receives databases. `compare.rs` compares the data with etcd's.
//!
//! Leaves out the translation of the messages (`net/etcd-peer`).
//!
//! Laws:
//!  1. No task runs here unless the cluster is mixed.
//!  2. The member reports the oldest release among the cluster's etcds as its own. So it neither
//!     raises the cluster's version, nor holds back an upgrade or a downgrade of the etcds.
//!  3. A leader raises the cluster's version only to that of its oldest etcd, and only while all etcds answer.
//!  4. The link to a removed etcd stays for `FAREWELL`, so that the etcd learns that its removal is committed.
//!
//! Worked example: etcd's leader posts a heartbeat to a new learner. The learner makes a link from the
//! URLs in the request, opens the leader's streams, and answers.

mod calls;
mod client;
mod compare;
mod link;
mod outbox;
mod pace;
mod snapshots;
mod visit;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use holdfast_core::api::membership::Membership;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::api::status::Role;
use holdfast_core::id::MemberId;
use holdfast_core::machine;
use holdfast_core::message::{Message, Transfer};
use holdfast_core::mvcc::hash::KvHash;
use holdfast_core::node::input::Input;
use holdfast_core::store::Cause;
use holdfast_core::takeover::{Mixed, Release};
use holdfast_etcd_peer::entry::Flags;
use holdfast_etcd_peer::message::Inbound;
use holdfast_etcd_peer::raftpb;
use holdfast_etcd_peer::steps::Program;
use holdfast_http::client::whole;
use holdfast_http::takeover::{EtcdProtocol, EtcdVisit};
use holdfast_member::auth::Credential;
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::Driver;
use holdfast_member::identity::Hex;
use holdfast_member::member::Member;
use holdfast_member::peers::Peers;
use holdfast_member::services::EdgeServices;
use holdfast_member::takeover::EtcdLinks;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::TlsFlags;
use holdfast_storage::disk::OpenFolder;
use holdfast_storage::snapshot::Snapshot;
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

pub use client::{CLUSTER_ID, hex};
use link::Link;
use visit::Visit;

const FAREWELL: Duration = Duration::from_secs(1);

/// The limit on links to etcds that are not in the member list yet.
const UNLISTED_MAX: usize = 16;

/// The shortest time between two warnings. A peer would otherwise cause one with each retry.
const WARNING_PAUSE: Duration = Duration::from_secs(5);

/// The folder in the data directory in which a snapshot from an etcd is imported.
const SCRATCH: &str = "snapshot-from-etcd";

/// One member's side of etcd's peer protocol.
pub struct Takeover {
    config: Rc<MemberConfig>,
    data_dir: Arc<OpenFolder>,
    tls: TlsFlags,
    runtime: TokioRuntime,
    peers: Weak<Peers>,
    services: Rc<RefCell<EdgeServices>>,
    /// Wakes the member's driver loop.
    wake: Arc<Notify>,
    /// This member's data differ from an etcd's, and the core has not been told yet.
    has_new_difference: Cell<bool>,
    pace: Cell<pace::Round>,
    is_mixed: Cell<bool>,
    known: RefCell<Membership>,
    links: RefCell<BTreeMap<MemberId, Rc<Link>>>,
    inbound: RefCell<Inbound>,
    /// Finished snapshot transfers (recipient, success), kept until the driver's next turn.
    shipped: RefCell<Vec<(MemberId, bool)>>,
    /// The channel for the member's answers while it receives a snapshot from an etcd.
    receiving: RefCell<Option<mpsc::Sender<Transfer>>>,
    failed_snapshots: snapshots::Failures,
    /// The last hashes that were equal to an etcd's.
    verified: RefCell<VecDeque<KvHash>>,
    /// Counts the open connections from etcds: each holds a reference.
    visits: Rc<()>,
    next_warning: Cell<Instant>,
}

impl Takeover {
    /// Attaches the take-over to a member whose tasks have not run yet. `tls` has the certificates with
    /// which the member calls etcd's client URLs.
    pub fn start(
        member: &Member<TokioRuntime>,
        data_dir: Arc<OpenFolder>,
        tls: TlsFlags,
    ) -> Rc<Takeover> {
        let takeover = Rc::new(Takeover {
            config: member.config.clone(),
            data_dir,
            tls,
            runtime: member.runtime,
            peers: Rc::downgrade(&member.peers),
            services: member.sessions.clone(),
            wake: member.wake.clone(),
            has_new_difference: Cell::default(),
            pace: Cell::default(),
            is_mixed: Cell::new(false),
            known: RefCell::default(),
            links: RefCell::default(),
            inbound: Inbound::new(Flags::of(&member.config.boot.limits)).into(),
            shipped: RefCell::default(),
            receiving: RefCell::default(),
            failed_snapshots: Default::default(),
            verified: RefCell::default(),
            visits: Rc::default(),
            next_warning: Instant::now().into(),
        });
        // Remove the folder that a process may have left if it ended while importing a snapshot.
        drop(std::fs::remove_dir_all(takeover.scratch_folder()));
        takeover.set_mixed(Mixed::of(&takeover.state()).is_some());
        takeover.update(&machine::membership(&takeover.state()));
        member.peers.set_etcd(Rc::new(Attached(takeover.clone())));
        takeover
    }

    fn set_mixed(self: &Rc<Takeover>, is_mixed: bool) {
        match (self.is_mixed.replace(is_mixed), is_mixed) {
            (false, true) => {
                info!(
                    "this member speaks etcd's peer protocol, until `ctl takeover next` switches the cluster"
                );
                if self.config.boot.archives || self.config.boot.limits.auto_replace {
                    warn!(
                        "the archive and the automatic replacement of members are off until the switch"
                    );
                }
                spawn_local(compare::run(self.clone()));
            }
            (true, false) => {
                info!(
                    "the cluster has switched to Holdfast's own log: members of etcd cannot join any more"
                );
                self.links.take().values().for_each(|link| link.close());
            }
            _ => {}
        }
    }

    fn update(self: &Rc<Takeover>, known: &Membership) {
        self.known.replace(known.clone());
        for member in known.members.values() {
            self.link(member.id).inspect(|link| link.set_listed(&member.peer_urls));
        }
        for id in self.links.borrow().keys().copied().filter(|id| known.removed.contains(id)) {
            let takeover = self.clone();
            spawn_local(async move {
                sleep(FAREWELL).await;
                takeover.links.borrow_mut().remove(&id).inspect(|link| link.close());
            });
        }
    }

    /// Returns the link to a peer. Creates it if the peer may be a member and the limit of links
    /// allows it.
    fn link(self: &Rc<Takeover>, peer: MemberId) -> Option<Rc<Link>> {
        let (known, mut links) = (self.known.borrow(), self.links.borrow_mut());
        let has_room =
            known.members.contains_key(&peer) || links.len() < known.members.len() + UNLISTED_MAX;
        if self.is_mixed.get() && has_room && peer != self.own() && !known.removed.contains(&peer) {
            links.entry(peer).or_insert_with(|| Link::start(self, peer));
        }
        links.get(&peer).cloned()
    }

    /// The link to a peer, if the peer is known to run etcd.
    fn etcd(&self, peer: MemberId) -> Option<Rc<Link>> {
        self.links.borrow().get(&peer).filter(|link| link.is_etcd()).cloned()
    }

    /// Whether a peer runs etcd, or its program is still unknown.
    fn may_be_etcd(&self, peer: MemberId) -> bool {
        let program = || self.links.borrow().get(&peer).and_then(|link| link.program.get());
        self.is_mixed.get() && program() != Some(Program::Holdfast)
    }

    /// Passes a message of an etcd to the core.
    fn receive(&self, message: raftpb::Message, release: Release) {
        let from = MemberId(message.from);
        if message.to != self.own().0 || from == self.own() || from.0 == 0 || !self.is_mixed.get() {
            return;
        }
        match self.inbound.borrow_mut().translate(message, release) {
            Ok(message) => self.tell(Input::Message { from, message: Message::Raft(message) }),
            Err(why) => self.warn(from, &why.text),
        }
    }

    /// The release that this member reports: that of the oldest etcd (law 2).
    fn release(&self) -> Release {
        let oldest = self.links.borrow().values().filter_map(|link| link.release.get()).min();
        let cluster =
            || machine::cluster_version(&self.state()).map(|it| Release(it.major, it.minor, 0));
        oldest.or_else(cluster).unwrap_or(Release::OLDEST).max(Release::OLDEST)
    }

    /// If this member leads, raises the cluster version to that of the oldest etcd (law 3).
    fn raise_cluster_version(&self) {
        let (state, links) = (self.state(), self.links.borrow());
        let etcds = links.values().filter(|link| link.program.get() != Some(Program::Holdfast));
        let Some(Some(oldest)) = etcds.map(|link| link.release.get()).min() else { return };
        let is_due = machine::cluster_version(&state) < Some(oldest.version())
            && Mixed::of(&state).is_some_and(|mixed| mixed.downgrade.is_none());
        if is_due && self.role() == Role::Leader {
            drop(self.services.borrow_mut().propose(Op::ClusterVersion(oldest.version())));
        }
    }

    async fn query(&self, by: Credential, query: Query) -> Answered {
        let answer = self.services.borrow_mut().query_as(by, query);
        answer.await.unwrap_or(Err(Rejection::Timeout))
    }

    /// A state with everything that was committed before the call.
    async fn current_state(&self) -> Result<Snapshot, Cause> {
        match self.query(Credential::System, Query::MemberList { linearizable: true }).await {
            Ok(_) => Ok(self.state()),
            Err(why) => Err(client::broken(format!(
                "this member has not caught up with the leader ({why})"
            ))),
        }
    }

    /// Runs blocking `work` on another thread. `work` gets a function that returns false once
    /// nobody waits for the result, and should then return.
    async fn apart<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> T {
        let waiter = Arc::new(());
        let seen = Arc::downgrade(&waiter);
        let data_dir = self.data_dir.clone();
        let work = move || {
            // Keep the data directory open, because the paths in `work` depend on its descriptor.
            let _data_dir = data_dir;
            work(&|| seen.strong_count() > 0)
        };
        self.runtime.compute(work).await
    }

    fn own(&self) -> MemberId {
        self.config.boot.member
    }

    fn role(&self) -> Role {
        self.services.borrow().view().status().role
    }

    fn state(&self) -> Snapshot {
        self.services.borrow().view().snapshot().clone()
    }

    fn scratch_folder(&self) -> PathBuf {
        self.data_dir.fixed_path().join(SCRATCH)
    }

    fn tell(&self, input: Input) {
        self.peers.upgrade().inspect(|peers| peers.tell(input));
    }

    fn warn(&self, peer: MemberId, error: &str) {
        if Instant::now() >= self.next_warning.get() {
            self.next_warning.set(Instant::now() + WARNING_PAUSE);
            warn!("remote-peer-id" = %Hex(peer.0), error, "an exchange with a member of etcd has failed");
        }
    }
}

impl EtcdProtocol for Takeover {
    fn is_joining(&self) -> bool {
        self.is_mixed.get() && !self.known.borrow().members.contains_key(&self.own())
    }

    fn page_of<'a>(
        &'a self,
        peer: MemberId,
        urls: &'a [String],
        path: &'a str,
    ) -> LocalBoxFuture<'a, Result<Option<Bytes>, String>> {
        Box::pin(async move {
            let (client, mut failure) =
                (client::Client::new(peer), "it has no peer URL".to_owned());
            client.listed.replace(urls.to_vec());
            client.omits_cluster.set(true);
            for _ in urls {
                match client.call(self, http::Method::GET, path, whole("")).await {
                    Ok(answer) => return Ok(client::success(answer).ok()),
                    Err(why) => failure = why.text,
                }
                client.move_on();
            }
            Err(failure)
        })
    }

    fn etcd_release(&self, peer: MemberId) -> Option<String> {
        Some(self.etcd(peer)?.release.get().map(|release| release.to_string()).unwrap_or_default())
    }

    fn visit<'a>(self: Rc<Self>, identified: &'a dyn Fn()) -> Box<dyn EtcdVisit + 'a> {
        Box::new(Visit::new(self, identified))
    }
}

/// The interface through which the member's peer networking calls the take-over.
struct Attached(Rc<Takeover>);

impl EtcdLinks for Attached {
    fn may_be_etcd(&self, peer: MemberId) -> bool {
        self.0.may_be_etcd(peer)
    }

    fn is_connected(&self, peer: MemberId) -> bool {
        self.0.etcd(peer).is_some_and(|link| link.is_connected.get())
    }

    fn send(&self, to: MemberId, message: Message) {
        self.0.etcd(to).inspect(|link| calls::send(&self.0, link, message));
    }

    fn update(&self, membership: &Membership) {
        self.0.update(membership);
    }

    fn after_turn(&self, driver: &mut Driver) {
        let takeover = &self.0;
        takeover.set_mixed(driver.node().is_mixed());
        if takeover.has_new_difference.take() {
            driver.step(takeover.runtime.now(), Input::DiffersFromEtcd);
        }
        pace::after_turn(takeover, driver);
        for (to, is_complete) in takeover.shipped.take() {
            driver.shipped_to_etcd(takeover.runtime.now(), to, is_complete);
        }
        for shipment in driver.take_shipments() {
            spawn_local(snapshots::send(takeover.clone(), shipment));
        }
    }
}
