//! Asks the stored peers before a start with `--force-new-cluster`.
//!
//! The member dials each peer for a handshake, and answers the handshakes of others meanwhile. So
//! members that all have the flag find each other, too. [`RollCall`] decides. Nothing is written.
//!
//! Worked example: the flag has stayed in a's unit, and a restarts. b answers at once, so a starts
//! as an ordinary member. Had b and c been silent for five seconds, a would have removed them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::api::membership::{Membership, PeerUrl};
use holdfast_core::api::response::Member;
use holdfast_core::fencing::forcing::RollCall;
use holdfast_core::fencing::standing::{Introduction, Standing};
use holdfast_core::id::MemberId;
use holdfast_core::message::PeerHello;
use holdfast_core::store::{Fault, FaultKind};
use holdfast_member::driver::recovery::known_members::KnownMembers;
use holdfast_member::identity::{self, Hex};
use holdfast_net::peer::{Link, LinkEvent, LinkOptions, LocalPeer, Role};
use holdfast_net::runtime::Runtime;
use holdfast_settings::config::{Config, are_same_places};
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{Engine, EngineIdentity};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tracing::{info, warn};

use super::connection::{PeerNetwork, receive};
use super::join::takeover::listed;
use super::machine::Machine;
pub(super) use archived_writes::refuse_loss;

mod archived_writes;

/// How long the peers have to answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The pause between two attempts to reach a peer, and between two counts of the answers.
const PAUSE: Duration = Duration::from_millis(100);

/// Whether this start removes the other members.
///
/// # Errors
/// The data directory is a copy of a member whose cluster works, or a running peer was forced before.
pub(super) async fn is_forced(
    config: &Config,
    disk: &dyn Disk,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Result<bool, Fault> {
    if !config.force_new_cluster || !Engine::exists(disk)? {
        return Ok(false);
    }
    let known = KnownMembers::read(disk)?;
    let asking = Asking::new(&known, network)?;
    let majority = asking.majority(config).await;
    let Some(peers) = majority.map(names) else {
        let forced_peer = asking.roll_call.borrow().forced_peer();
        return forced_peer.map_or(Ok(true), |peer| {
            let cause = format!(
                "member {} runs, and has gone on without this member. To join its cluster, move the \
                 folder `member` aside, run `holdfast ctl member add` there, and start with the printed \
                 flags. To go on from this member instead, stop the other members first",
                Hex::from(peer)
            );
            Err(refusal(config, cause))
        });
    };
    if known.latest.members.get(&known.identity.member).is_some_and(|own| !has_place(own, config)) {
        let cause = format!(
            "its cluster still works (members {peers} answer), and knows this member by other peer URLs. \
             To rejoin, leave the flag out. To make a separate cluster from these files, run `holdfast util \
             snapshot restore DIR --data-dir NEW_DIR`"
        );
        return Err(refusal(config, cause));
    }
    warn!(
        peers,
        "--force-new-cluster is not applied, because this member and these peers can elect a leader: \
         remove the flag. If you do want a new cluster, stop the other members first"
    );
    Ok(false)
}

/// Checks a forced start on the files of etcd. Their import would remove the other members.
///
/// # Errors
/// This member and the peers that answer can elect a leader.
pub(super) async fn refuse_split_of_etcd<M: Machine>(
    machine: M,
    config: &Config,
    runtime: &M::Runtime,
) -> Result<(), Fault> {
    let found = config.force_new_cluster.then(|| machine.etcd_to_import(config)).flatten();
    let Some((own, members)) = found else { return Ok(()) };
    let network = PeerNetwork { runtime, tls: &machine.open_tls(config)? };
    let known = Membership::decode(members.clone(), BTreeSet::new());
    let roll_call = RefCell::new(RollCall::new(own.member, 0, known));
    let ask = async |peer: &Member| {
        for url in &peer.peer_urls {
            if let Some(voters) = voters_of_etcd(url, own, &network).await {
                roll_call.borrow_mut().hear_etcd(peer.id, voters);
            }
        }
    };
    let peers = members.iter().filter(|member| member.id != own.member && !member.is_learner);
    network.within(PATIENCE, join_all(peers.map(ask))).await;
    let Some(peers) = roll_call.into_inner().majority().map(names) else { return Ok(()) };
    let cause = format!(
        "the cluster of this etcd still works (members {peers} answer). Start etcd here again, and \
         move with `holdfast ctl takeover next`. If you do want a new cluster, stop the other members first"
    );
    Err(refusal(config, cause))
}

/// The voters that a peer lists over etcd's protocol, if it lists the member `own`.
async fn voters_of_etcd(
    url: &str,
    own: EngineIdentity,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Option<Vec<MemberId>> {
    let list = listed(url, network).await.filter(|list| list.cluster == own.cluster)?;
    let voters = list.members.iter().filter(|member| !member.is_learner).map(|voter| voter.id);
    list.members.iter().any(|member| member.id == own.member).then(|| voters.collect())
}

fn names(peers: BTreeSet<MemberId>) -> String {
    Vec::from_iter(peers.into_iter().map(|peer| Hex::from(peer).to_string())).join(", ")
}

fn refusal(config: &Config, cause: String) -> Fault {
    let place = config.data_dir.display().to_string();
    Fault::of(FaultKind::Setting, "cannot start with --force-new-cluster", place, cause)
}

/// Whether the cluster expects its member `own` at one of the peer URLs of this process.
fn has_place(own: &Member, config: &Config) -> bool {
    let is_advertised = |listed: &String| {
        let mut advertised = config.initial_advertise_peer.iter();
        advertised.any(|url| are_same_places([PeerUrl::decode(listed).url()], [url.as_str()]))
    };
    own.peer_urls.iter().any(is_advertised)
}

struct Asking<'a, R> {
    known: &'a KnownMembers,
    network: &'a PeerNetwork<'a, R>,
    local: LocalPeer,
    standing: Standing,
    roll_call: RefCell<RollCall>,
}

impl<'a, R: Runtime> Asking<'a, R> {
    fn new(known: &'a KnownMembers, network: &'a PeerNetwork<'a, R>) -> Result<Self, Fault> {
        let entropy = |error| Fault::system("cannot draw random numbers", "/dev/urandom", error);
        let incarnation = identity::incarnation().map_err(entropy)?;
        let hello = PeerHello { incarnation, birth: known.birth, ..PeerHello::default() };
        let (cluster, member) = (known.identity.cluster, known.identity.member);
        let roll_call = RollCall::new(member, known.birth, known.latest.clone());
        Ok(Asking {
            known,
            network,
            local: LocalPeer { cluster, member, hello, urls: Vec::new() },
            standing: roll_call.standing(&known.saved),
            roll_call: RefCell::new(roll_call),
        })
    }

    /// The peers with which this member can elect a leader, if enough of them answer in time.
    async fn majority(&self, config: &Config) -> Option<BTreeSet<MemberId>> {
        let (known, own) = (&self.known.latest, self.local.member);
        if known.members.keys().chain(known.births.keys()).all(|id| *id == own) {
            return None;
        }
        info!("asking the other members whether the cluster still works, before a forced start");
        let mut listeners = Vec::new();
        for url in &config.listen_peer {
            listeners.extend(self.network.listen(url).await.ok());
        }
        let answer = async |stream| _ = self.greet(stream, Role::Acceptor, None).await;
        let answering = self.network.serve(listeners, std::future::pending(), PATIENCE, answer);
        let peers = known.members.values().filter(|member| member.id != own);
        let asking = peers.flat_map(|peer| peer.peer_urls.iter().map(|url| self.ask(peer.id, url)));
        let counting = async {
            while self.roll_call.borrow().majority().is_none() {
                self.network.runtime.sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            _ = self.network.within(PATIENCE, counting) => {}
            _ = futures_util::future::join(answering, join_all(asking)) => {}
        }
        self.roll_call.borrow().majority()
    }

    /// Asks a peer again and again: it may be starting, or replaying its log.
    async fn ask(&self, peer: MemberId, url: &str) {
        let url = PeerUrl::decode(url);
        loop {
            if let Ok(stream) = self.network.dial(url.url(), PATIENCE).await
                && self.greet(stream, Role::Dialer, Some(peer)).await.is_none()
                && self.known.is_mixed
                && let Some(voters) =
                    voters_of_etcd(url.url(), self.known.identity, self.network).await
            {
                self.roll_call.borrow_mut().hear_etcd(peer, voters);
            }
            self.network.runtime.sleep(PAUSE).await;
        }
    }

    /// Exchanges handshakes. `None` if the other end is no member of Holdfast in this cluster.
    async fn greet(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        role: Role,
        expected: Option<MemberId>,
    ) -> Option<()> {
        let options = LinkOptions { standing: self.standing.clone(), ..LinkOptions::to(expected) };
        let (mut link, mut events) = (Link::open(role, self.local.clone(), options), Vec::new());
        stream.write_all(&link.take_output()).await.ok()?;
        let first_event = |bytes: &[u8]| {
            link.receive(bytes, &mut events);
            Ok::<_, String>(events.drain(..).next())
        };
        let LinkEvent::Opened { peer, hello, .. } = receive(&mut stream, first_event).await.ok()?
        else {
            return None;
        };
        let standing = link.peer_standing().cloned();
        let intro = Introduction { peer, birth: hello.birth, standing };
        self.roll_call.borrow_mut().hear(&intro);
        stream.write_all(&link.take_output()).await.ok()?;
        stream.flush().await.ok()
    }
}
