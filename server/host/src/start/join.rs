//! Asks the peers about the cluster before a member's first start.
//!
//! A member that joins (`--initial-cluster-state existing`) learns the cluster's id, its members
//! and its initial members. It finds its own id by its peer URLs, as etcd does. A member that
//! begins a new cluster asks, too: if a peer knows it as started, it has lost its data and must not
//! vote again. If the cluster has a learner for it that has not started, as after `ctl member
//! replace`, it joins as that learner.
//!
//! Leaves out the start with `--experimental-auto-replace` (`start/newcomer.rs`).
//!
//! Later starts do not ask, because the data then contain the member's identity.
//!
//! Worked example: b is started with `a=http://h:1,b=http://h:2` and `existing`. a answers that the
//! cluster is c9, with a at h:1 and an unnamed member n77 at h:2. So b is n77 of c9.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, MemberId};
use holdfast_core::message::PeerHello;
use holdfast_member::identity::Hex;
use holdfast_net::peer::{Link, LinkEvent, LocalPeer, MemberList, MemberListRequest, Role};
use holdfast_net::runtime::address::preferred_address;
use holdfast_net::runtime::socket::host_of;
use holdfast_tls::MemberTls;
use holdfast_tls::dial::name_of;
use rustls::StreamOwned;
use tracing::warn;

use super::connection::{Connection, Wait};
use super::control::Control;
use crate::config::{Config, InitialMember, MemberUrl, are_same_places, check_advertised, ids};

/// The longest wait for each step of a peer's answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The same if the answer is not required.
const OPTIONAL_PATIENCE: Duration = Duration::from_millis(500);

/// How long a member that founds a cluster alone waits for peers to dial it. Peers dial ten times a
/// second while they are refused, and a second after their first attempt if nobody answers.
pub(super) const SOUGHT: Duration = Duration::from_millis(1200);

/// The longest wait for the greeting on an accepted connection.
const GREETING: Duration = Duration::from_millis(100);

/// The same if a TLS handshake comes first.
const GREETING_TLS: Duration = Duration::from_millis(500);

/// The identity of a member, and the members of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    /// The member's id.
    pub member: MemberId,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The members that the cluster began with.
    pub genesis: Vec<Member>,
    /// The current members, as far as the peers know.
    pub members: Vec<Member>,
}

/// Asks the peers of a running cluster for this member's identity.
///
/// # Errors
/// No peer answers, or the lists of members do not match. The texts are etcd's, with the remedy.
pub fn join(config: &Config, tls: &MemberTls) -> Result<MemberIdentity, String> {
    join_unless_stopped(config, tls, &Control::default())
}

/// As [`join`]. An order to stop ends all waits, and the result then means nothing.
pub(super) fn join_unless_stopped(
    config: &Config,
    tls: &MemberTls,
    control: &Control,
) -> Result<MemberIdentity, String> {
    let others = config.initial_cluster.iter().filter(|member| member.name != config.name);
    let roster = others.flat_map(|member| &member.peer_urls).find_map(|url| {
        let roster = ask(url, tls, Wait { patience: PATIENCE, control })?;
        (!roster.members.is_empty()).then_some(roster)
    });
    let roster = roster.ok_or(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the \
         given URLs: check that a member of --initial-cluster runs and can be reached",
    )?;
    let own = find_own(config, &roster)?;
    if roster.genesis.is_empty() {
        return Err("the cluster was made before members could join it".into());
    }
    refuse_started(own)?;
    let member = own.id;
    let MemberList { cluster, members, genesis } = roster;
    Ok(MemberIdentity { member, cluster, genesis, members })
}

/// Begins a new cluster as the flags say, unless a peer knows this member as started.
///
/// # Errors
/// The flags disagree, or the member has already been bootstrapped. The texts are etcd's.
pub fn begin(config: &Config, tls: &MemberTls) -> Result<MemberIdentity, String> {
    begin_unless_stopped(config, tls, &Control::default())
}

/// As [`begin`]. An order to stop ends all waits, and the result then means nothing.
pub(super) fn begin_unless_stopped(
    config: &Config,
    tls: &MemberTls,
    control: &Control,
) -> Result<MemberIdentity, String> {
    let wait = Wait { patience: OPTIONAL_PATIENCE, control };
    let advertised = &config.initial_advertise_peer;
    check_founder(config)?;
    let (member, cluster) = ids::of(config);
    let others = config.initial_cluster.iter().filter(|member| member.name != config.name);
    for url in others.flat_map(|other| &other.peer_urls) {
        let Some(roster) = ask(url, tls, wait) else { continue };
        let is_ours = roster.cluster == cluster;
        match roster.members.iter().find(|known| known.id == member) {
            Some(own) if is_ours => refuse_started(own)?,
            _ => match successor(config, &roster) {
                Some(own) if own.is_learner && own.name.is_empty() => {
                    let member = own.id;
                    let MemberList { cluster, members, genesis } = roster;
                    return Ok(MemberIdentity { member, cluster, genesis, members });
                }
                Some(own) if is_ours => refuse_started(own)?,
                _ => {}
            },
        }
    }
    if config.initial_cluster.len() == 1 && !advertised.iter().all(MemberUrl::is_loopback) {
        let listening = |url: &MemberUrl| Some((listen(url.address()).ok()?, url.is_secure()));
        let listeners: Vec<_> = config.listen_peer.iter().filter_map(listening).collect();
        let local = LocalPeer { cluster, member, hello: PeerHello::default(), urls: Vec::new() };
        if is_dialled_by_peers(&listeners, &local, tls, control) {
            return Err(bootstrapped(member));
        }
    }
    Ok(founder(config))
}

/// Checks that `--initial-cluster` has the advertised peer URLs for this member.
pub(super) fn check_founder(config: &Config) -> Result<(), String> {
    check_advertised(&config.initial_cluster, &config.name, &config.initial_advertise_peer)
        .map_err(|flaw| format!("failed to verify flags: {flaw}"))
}

/// The identity of this member in the new cluster that its flags describe.
pub(super) fn founder(config: &Config) -> MemberIdentity {
    let (member, cluster) = ids::of(config);
    MemberIdentity { member, cluster, members: Vec::new(), genesis: ids::initial_members(config) }
}

/// The member that was added with the peer URLs of this one, after this one was removed.
fn successor<'a>(config: &Config, roster: &'a MemberList) -> Option<&'a Member> {
    let own = config.initial_cluster.iter().find(|member| member.name == config.name)?;
    let candidates = roster.members.iter().filter(|_| !roster.genesis.is_empty());
    candidates
        .filter(|known| known.name.is_empty() || known.name == own.name)
        .find(|known| has_urls(known, own))
}

/// Refuses a member that has started before. It has published its client URLs then. Without its
/// data it could break the promises of its votes and acknowledgements.
fn refuse_started(own: &Member) -> Result<(), String> {
    match own.client_urls.is_empty() {
        true => Ok(()),
        false => Err(bootstrapped(own.id)),
    }
}

fn bootstrapped(member: MemberId) -> String {
    format!(
        "member {} has already been bootstrapped: its data directory is lost or another one; start it with its own, or \
         remove the member and add a new one. `ctl member replace NAME` does both",
        Hex(member.0)
    )
}

/// Whether a peer dials these listeners for this member of this cluster. A member that founds a
/// cluster alone has no peers to ask. But if it has done so before and the cluster has grown since,
/// the others dial it. So it waits for them first. Members on one machine lose their data together,
/// so the caller does not wait there.
fn is_dialled_by_peers(
    listeners: &[(TcpListener, bool)],
    local: &LocalPeer,
    tls: &MemberTls,
    control: &Control,
) -> bool {
    let start = Instant::now();
    let met = |(listener, secure): &(TcpListener, bool)| match listener.accept() {
        Ok((stream, _)) if *secure => wants_securely(stream, local, tls).unwrap_or(false),
        Ok((stream, _)) => greeted(&stream, GREETING)
            .and_then(|()| wants(stream, local, GREETING))
            .unwrap_or(false),
        Err(_) => false,
    };
    while start.elapsed() < SOUGHT && !control.is_stopping() {
        if listeners.iter().any(met) {
            return true;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    false
}

/// Each read waits at most this long.
fn greeted(stream: &TcpStream, patience: Duration) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(patience))
}

fn wants_securely(stream: TcpStream, local: &LocalPeer, tls: &MemberTls) -> io::Result<bool> {
    greeted(&stream, GREETING_TLS)?;
    let Some(Ok(session)) = tls.peers.as_ref().map(|own| own.accepted(&[])) else {
        return Ok(false);
    };
    wants(StreamOwned::new(session, stream), local, GREETING_TLS)
}

/// Whether the other end wants this member. A peer says so at once.
fn wants(mut stream: impl Read, local: &LocalPeer, patience: Duration) -> io::Result<bool> {
    let start = Instant::now();
    let mut link = Link::new(Role::Acceptor, local.clone(), None);
    let (mut events, mut buffer) = (Vec::new(), [0; 4096]);
    while events.is_empty() && start.elapsed() < patience {
        match stream.read(&mut buffer)? {
            0 => return Ok(false),
            read => link.receive(&buffer[..read], &mut events),
        }
    }
    Ok(matches!(events[..], [LinkEvent::Opened { .. }, ..]))
}

/// Listens on IPv4 and IPv6 if the address is unspecified, as the member will.
fn listen(address: &str) -> io::Result<TcpListener> {
    let places: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
    let place = preferred_address(&places).ok_or(io::ErrorKind::AddrNotAvailable)?;
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, place.port()));
    let listener = match place.ip() == Ipv4Addr::UNSPECIFIED {
        true => TcpListener::bind(&[both, place][..])?,
        false => TcpListener::bind(place)?,
    };
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Finds this member in a peer's list. Both lists must have the same members, each with the same
/// peer URLs.
fn find_own<'a>(config: &Config, roster: &'a MemberList) -> Result<&'a Member, String> {
    let listed = &config.initial_cluster;
    let unequal = |why: String| {
        format!(
            "error validating peerURLs: {why}; --initial-cluster must list exactly the members of the \
             running cluster, this one included: add it first (member add)"
        )
    };
    if listed.len() != roster.members.len() {
        let (given, there) = (listed.len(), roster.members.len());
        return Err(unequal(format!("member count is unequal ({given} given, {there} there)")));
    }
    let mut own = None;
    for member in listed {
        let known = roster.members.iter().find(|known| has_urls(known, member));
        let known = known.ok_or_else(|| {
            let urls: Vec<&str> = member.peer_urls.iter().map(|url| url.as_str()).collect();
            unequal(format!("unmatched member while checking PeerURLs ({})", urls.join(",")))
        })?;
        if member.name == config.name {
            own = Some(known);
        }
    }
    own.ok_or_else(|| unequal(format!("{} is not listed", config.name)))
}

/// Whether two lists of URLs name the same addresses, by their text or, as in etcd, after names are
/// resolved.
fn has_urls(known: &Member, listed: &InitialMember) -> bool {
    let listed = listed.peer_urls.iter().map(MemberUrl::as_str);
    are_same_places(known.peer_urls.iter().map(String::as_str), listed)
}

/// Asks one peer. `None` if it does not answer.
fn ask(url: &MemberUrl, tls: &MemberTls, wait: Wait<'_>) -> Option<MemberList> {
    let mut stream = Connection::open(url.address(), wait).ok()?;
    if !url.is_secure() {
        return ask_on(stream);
    }
    let mut session = tls.peers.as_ref()?.dialled(name_of(host_of(url.address())).ok()?).ok()?;
    while session.is_handshaking() {
        if let Err(error) = session.complete_io(&mut stream) {
            warn!(peer = url.as_str(), %error, "a peer could not be asked: there is no TLS with it");
            return None;
        }
    }
    ask_on(StreamOwned::new(session, stream))
}

fn ask_on(mut stream: impl Read + Write) -> Option<MemberList> {
    stream.write_all(&MemberListRequest::question()).ok()?;
    let mut inquiry = MemberListRequest::default();
    let mut buffer = [0; 4096];
    loop {
        let read = stream.read(&mut buffer).ok().filter(|read| *read > 0)?;
        match inquiry.receive(&buffer[..read]) {
            Ok(Some(roster)) => return Some(roster),
            Ok(None) => {}
            Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Command;

    fn config(name: &str, list: &str, urls: &str) -> Config {
        let args =
            ["--name", name, "--initial-advertise-peer-urls", urls, "--initial-cluster", list];
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        match Config::parse(&args, &[]).expect("is valid") {
            Command::Run(config) => *config,
            other => panic!("{other:?}"),
        }
    }

    fn member(id: u64, url: &str) -> Member {
        Member { id: MemberId(id), peer_urls: vec![url.into()], ..Member::default() }
    }

    #[test]
    fn a_member_finds_itself_by_its_urls() {
        let list = "a=http://127.0.0.1:1,b=http://127.0.0.1:2";
        let config = config("b", list, "http://127.0.0.1:2");
        let mut roster = MemberList {
            members: vec![member(7, "http://127.0.0.1:2"), member(8, "http://127.0.0.1:1")],
            ..MemberList::default()
        };
        assert_eq!(find_own(&config, &roster).map(|own| own.id), Ok(MemberId(7)));
        roster.members[0].peer_urls = vec!["http://localhost:2".into()];
        roster.members[1].peer_urls = vec!["http://127.1:1/".into()];
        assert_eq!(
            find_own(&config, &roster).map(|own| own.id),
            Ok(MemberId(7)),
            "by another name"
        );
        roster.members[0].peer_urls = vec!["http://127.0.0.1:3".into()];
        let error = find_own(&config, &roster).expect_err("nobody is at :2");
        assert!(error.contains("unmatched member while checking PeerURLs"), "{error}");
        roster.members.pop();
        let error = find_own(&config, &roster).expect_err("it was not added");
        assert!(error.contains("member count is unequal"), "{error}");
    }

    #[test]
    fn a_founder_is_sought_by_members_of_its_cluster_alone() {
        let local = |cluster, member| LocalPeer {
            cluster: ClusterId(cluster),
            member: MemberId(member),
            hello: PeerHello::default(),
            urls: Vec::new(),
        };
        for (cluster, sought) in [(9, true), (8, false)] {
            let listener = listen("127.0.0.1:0").expect("a free port");
            let place = listener.local_addr().expect("it is bound");
            let _silent = TcpStream::connect(place).expect("it listens");
            let mut stream = TcpStream::connect(place).expect("it listens");
            let mut link = Link::new(Role::Dialer, local(cluster, 2), Some(MemberId(1)));
            stream.write_all(&link.take_output()).expect("it is connected");
            let (tls, control) = (MemberTls::default(), Control::default());
            let found = is_dialled_by_peers(&[(listener, false)], &local(9, 1), &tls, &control);
            assert_eq!(found, sought, "cluster {cluster}");
        }
    }

    #[test]
    fn a_started_member_does_not_begin_again() {
        let mut own = member(7, "http://127.0.0.1:2");
        assert_eq!(refuse_started(&own), Ok(()));
        own.client_urls = vec!["http://127.0.0.1:9".into()];
        let error = refuse_started(&own).expect_err("it has published itself");
        assert!(error.starts_with("member 7 has already been bootstrapped"), "{error}");
    }
}
