//! Asks the peers about the cluster before a member's first start.
//!
//! A member that joins (`--initial-cluster-state existing`) learns the cluster's id, its members
//! and its initial members. It finds its own id by its peer URLs, as etcd does. A member that
//! begins a new cluster asks, too: if a peer knows it as started, it has lost its data and must not
//! vote again. If the cluster has a learner for it that has not started, as after `ctl member
//! replace`, it joins as that learner.
//!
//! `start/newcomer.rs` has the start with `--auto-replace`.
//!
//! Later starts do not ask, because the data then contain the member's identity.
//!
//! Worked example: b is started with `a=http://h:1,b=http://h:2` and `existing`. a answers that the
//! cluster is c9, with a at h:1 and an unnamed member n77 at h:2. So b is n77 of c9.

pub(super) mod takeover;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use holdfast_core::api::response::Member;
use holdfast_core::fencing::advice::Finding;
use holdfast_core::id::{ClusterId, MemberId};
use holdfast_core::message::PeerHello;
use holdfast_core::store::{Cause, FaultKind};
use holdfast_member::identity::Hex;
use holdfast_net::peer::{
    FrameError, Link, LinkError, LinkEvent, LinkOptions, LocalPeer, MemberList, MemberListRequest,
    Refusal, Role, Seen,
};
use holdfast_net::runtime::Runtime;
use holdfast_settings::config::{
    Config, InitialMember, MemberUrl, are_same_places, check_advertised, ids,
};
use tokio::io::AsyncWriteExt;
use tokio::sync::Notify;
use tracing::warn;

use super::connection::{PeerListener, PeerNetwork, Unreached, receive};
use super::late_names;

/// The longest wait for each step of a peer's answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The longest wait for each step of an answer that is not required.
const OPTIONAL_PATIENCE: Duration = Duration::from_millis(500);

/// How long a member that founds a cluster alone waits for peers to dial it. Peers dial ten times a
/// second while they are refused, and a second after their first attempt if nobody answers.
pub(super) const SOUGHT: Duration = Duration::from_millis(1200);

/// The longest wait for the TLS handshake and the greeting on an accepted connection.
const GREETING: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberIdentity {
    pub member: MemberId,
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
pub(super) async fn join_on(
    config: &Config,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Result<MemberIdentity, Cause> {
    let (mut roster, mut reasons) = (None, String::new());
    for url in urls_of_others(config) {
        match try_to_ask(url, network, PATIENCE).await {
            Ok(list) => roster = Some(list).filter(|list| !list.members.is_empty()),
            Err(why) => reasons += &format!("; {}: {why}", url.as_str()),
        }
        if roster.is_some() {
            break;
        }
    }
    let roster = roster.ok_or_else(|| wrong(format!(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the \
         given URLs: check that a member of --initial-cluster runs and can be reached{reasons}",
    )))?;
    let unmatched = unmatched_urls(config, &roster);
    let own =
        late_names::compared(network.runtime, &unmatched, || find_own(config, &roster)).await?;
    if roster.genesis.is_empty() {
        return Err(wrong("the cluster was made before members could join it"));
    }
    refuse_started(own, Finding::LostData)?;
    let member = own.id;
    let MemberList { cluster, members, genesis } = roster;
    Ok(MemberIdentity { member, cluster, genesis, members })
}

/// Founds a new cluster from the flags, unless a peer knows that this member has started before.
///
/// # Errors
/// The flags disagree, or the member has already been bootstrapped. The texts are etcd's.
pub(super) async fn begin_on(
    config: &Config,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Result<MemberIdentity, Cause> {
    let advertised = &config.initial_advertise_peer;
    check_founder(config, network.runtime).await?;
    let (member, cluster) = ids::of(config);
    for url in urls_of_others(config) {
        let Some(roster) = ask(url, network, OPTIONAL_PATIENCE).await else { continue };
        let is_ours = roster.cluster == cluster;
        match roster.members.iter().find(|known| known.id == member) {
            Some(own) if is_ours => refuse_started(own, Finding::LostData)?,
            _ => match successor(config, &roster) {
                Some(own) if own.is_learner && own.name.is_empty() => {
                    let member = own.id;
                    let MemberList { cluster, members, genesis } = roster;
                    return Ok(MemberIdentity { member, cluster, genesis, members });
                }
                Some(own) if is_ours => refuse_started(own, Finding::LostData)?,
                _ => {}
            },
        }
    }
    if config.initial_cluster.len() == 1 && !advertised.iter().all(MemberUrl::is_loopback) {
        let mut listeners = Vec::new();
        for url in &config.listen_peer {
            listeners.extend(network.listen(url).await.ok());
        }
        let local = LocalPeer { cluster, member, hello: PeerHello::default(), urls: Vec::new() };
        if is_dialled_by_peers(listeners, &local, network).await {
            return Err(bootstrapped(member, Finding::LostData));
        }
    }
    Ok(founder(config))
}

/// Whether a peer has served the cluster that the flags describe. Only a majority can publish a
/// member's client URLs.
pub(super) async fn is_founded(config: &Config, network: &PeerNetwork<'_, impl Runtime>) -> bool {
    let (_, cluster) = ids::of(config);
    let urls = urls_of_others(config);
    let rosters = join_all(urls.map(|url| ask(url, network, OPTIONAL_PATIENCE))).await;
    rosters.iter().flatten().any(|roster| {
        roster.cluster == cluster && roster.members.iter().any(|one| !one.client_urls.is_empty())
    })
}

fn urls_of_others(config: &Config) -> impl Iterator<Item = &MemberUrl> {
    let others = config.initial_cluster.iter().filter(|member| member.name != config.name);
    others.flat_map(|other| &other.peer_urls)
}

/// Checks that `--initial-cluster` has the advertised peer URLs for this member.
pub(super) async fn check_founder(config: &Config, runtime: &impl Runtime) -> Result<(), Cause> {
    let (members, advertised) = (&config.initial_cluster, &config.initial_advertise_peer);
    let own = members.iter().filter(|member| member.name == config.name);
    // Lists of different lengths cannot match, so their names need not be resolved.
    let own = own.filter(|own| own.peer_urls.len() == advertised.len());
    let urls = own.flat_map(|own| own.peer_urls.iter().chain(advertised));
    let urls: Vec<&str> = urls.map(MemberUrl::as_str).collect();
    let compare = || {
        let checked = check_advertised(members, &config.name, advertised);
        checked.map_err(|flaw| wrong(format!("failed to verify flags: {flaw}")))
    };
    late_names::compared(runtime, &urls, compare).await
}

/// The identity of this member in the new cluster that its flags describe.
pub(super) fn founder(config: &Config) -> MemberIdentity {
    let (member, cluster) = ids::of(config);
    MemberIdentity { member, cluster, members: Vec::new(), genesis: ids::initial_members(config) }
}

/// The member that was added with this member's peer URLs after this member was removed.
fn successor<'a>(config: &Config, roster: &'a MemberList) -> Option<&'a Member> {
    let own = config.initial_cluster.iter().find(|member| member.name == config.name)?;
    let candidates = roster.members.iter().filter(|_| !roster.genesis.is_empty());
    candidates
        .filter(|known| known.name.is_empty() || known.name == own.name)
        .find(|known| has_urls(known, own))
}

/// Refuses a member that has started before, as its published client URLs show. Without its data,
/// it could contradict its earlier votes and acknowledgements.
fn refuse_started(own: &Member, finding: Finding) -> Result<(), Cause> {
    match own.client_urls.is_empty() {
        true => Ok(()),
        false => Err(bootstrapped(own.id, finding)),
    }
}

fn bootstrapped(member: MemberId, finding: Finding) -> Cause {
    let id = Hex(member.0);
    FaultKind::AlreadyStarted(finding, member).because(format!(
        "member {id} has already been bootstrapped: its data directory is lost or another one"
    ))
}

/// The flags disagree with each other, or with the cluster.
pub(crate) fn wrong(text: impl std::fmt::Display) -> Cause {
    FaultKind::Setting.because(text)
}

/// Whether a peer dials these listeners for a member of this cluster. A sole founder has no peers
/// to ask, but may have founded the cluster before and lost its data. If the cluster has grown
/// since, the other members dial the founder, so the founder first waits for them. The caller skips
/// the wait for members on one machine, which lose their data together.
async fn is_dialled_by_peers<R: Runtime>(
    listeners: Vec<PeerListener<R>>,
    local: &LocalPeer,
    network: &PeerNetwork<'_, R>,
) -> bool {
    let wanted = Notify::new();
    // A peer says at once which member it wants.
    let greet = async |mut stream| {
        let (mut link, mut events) =
            (Link::open(Role::Acceptor, local.clone(), LinkOptions::to(None)), Vec::new());
        let wants = |bytes: &[u8]| {
            link.receive(bytes, &mut events);
            Ok::<_, String>(events.first().map(|event| {
                // After `member replace`, the peers dial this address for the successor.
                matches!(
                    event,
                    LinkEvent::Opened { .. }
                        | LinkEvent::Closed(LinkError::Refused { why: Refusal::Member(_), .. })
                )
            }))
        };
        if receive(&mut stream, wants).await == Ok(true) {
            wanted.notify_one();
        }
    };
    tokio::select! {
        biased;
        () = wanted.notified() => true,
        // The last connection may have notified `wanted` just before the time ended.
        () = network.serve(listeners, network.runtime.sleep(SOUGHT), GREETING, greet) => {
            wanted.notified().now_or_never().is_some()
        }
    }
}

/// Finds this member in a peer's list. Both lists must have the same members, each with the same
/// peer URLs.
fn find_own<'a>(config: &Config, roster: &'a MemberList) -> Result<&'a Member, Cause> {
    let listed = &config.initial_cluster;
    let unequal = |why: String| {
        wrong(format!(
            "error validating peerURLs: {why}; --initial-cluster must list exactly the members of the \
             running cluster, this one included: add it first (member add)"
        ))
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

/// The peer URLs that [`find_own`] must resolve: those of the members that have no textual match in
/// the other list. Lists of different lengths cannot match, and need no resolution.
fn unmatched_urls<'a>(config: &'a Config, roster: &'a MemberList) -> Vec<&'a str> {
    let listed = config.initial_cluster.iter().map(|member| &member.peer_urls);
    let listed: BTreeSet<BTreeSet<&str>> =
        listed.map(|urls| urls.iter().map(MemberUrl::as_str).collect()).collect();
    let known = roster.members.iter().map(|member| &member.peer_urls);
    let known: BTreeSet<BTreeSet<&str>> =
        known.map(|urls| urls.iter().map(String::as_str).collect()).collect();
    let unmatched = listed.symmetric_difference(&known).filter(|_| listed.len() == known.len());
    unmatched.flatten().copied().collect()
}

/// Whether two lists of URLs name the same addresses, by their text or, as in etcd, after names are
/// resolved.
fn has_urls(known: &Member, listed: &InitialMember) -> bool {
    let listed = listed.peer_urls.iter().map(MemberUrl::as_str);
    are_same_places(known.peer_urls.iter().map(String::as_str), listed)
}

/// Asks one peer. `None` if it does not answer.
async fn ask(
    url: &MemberUrl,
    network: &PeerNetwork<'_, impl Runtime>,
    patience: Duration,
) -> Option<MemberList> {
    try_to_ask(url, network, patience).await.ok()
}

async fn try_to_ask(
    url: &MemberUrl,
    network: &PeerNetwork<'_, impl Runtime>,
    patience: Duration,
) -> Result<MemberList, String> {
    let dialled = network.dial(url.as_str(), patience).await;
    if let Err(Unreached::Tls(error)) = &dialled {
        warn!(peer = url.as_str(), %error, "a peer could not be asked: there is no TLS with it");
    }
    let mut stream = dialled.map_err(|(Unreached::Network(why) | Unreached::Tls(why))| why)?;
    let mut inquiry = MemberListRequest::default();
    let warn_of_http = |error: &FrameError| {
        if matches!(error, FrameError::NotPeer(Seen::HttpAnswer(_))) {
            warn!(peer = url.as_str(), %error, "a peer could not be asked");
        }
    };
    let answer = async {
        stream.write_all(&MemberListRequest::question()).await.map_err(|it| it.to_string())?;
        receive(&mut stream, |bytes| inquiry.receive(bytes).inspect_err(warn_of_http)).await
    };
    // With TLS 1.3, a client learns only after the handshake that its certificate is refused.
    let explained = |why: String| match url.is_secure() {
        true => format!(
            "{why}, so it has probably refused this member's certificate: its log says why. Check \
             --peer-cert-file here, and --peer-trusted-ca-file and --peer-cert-allowed-* there"
        ),
        false => why,
    };
    network.within(patience, answer).await.ok_or("no answer")?.map_err(explained)
}

#[cfg(test)]
mod tests {

    use std::io::Write;
    use std::net::TcpStream;

    use holdfast_net::runtime::socket::Listener;
    use holdfast_net::runtime::tokio_runtime::TokioRuntime;
    use holdfast_settings::config::Command;
    use holdfast_tls::MemberTls;

    use super::*;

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
        roster.members[1].peer_urls = vec!["http://127.0.0.1:1".into()];
        assert_eq!(unmatched_urls(&config, &roster), ["http://127.0.0.1:2", "http://127.0.0.1:3"]);
        let error = find_own(&config, &roster).expect_err("nobody is at :2");
        assert!(error.text.contains("unmatched member while checking PeerURLs"), "{error}");
        roster.members.pop();
        assert_eq!(unmatched_urls(&config, &roster), [""; 0]);
        let error = find_own(&config, &roster).expect_err("it was not added");
        assert!(error.text.contains("member count is unequal"), "{error}");
    }

    #[tokio::test]
    async fn a_founder_counts_only_dials_from_members_of_its_own_cluster() {
        let local = |cluster, member| LocalPeer {
            cluster: ClusterId(cluster),
            member: MemberId(member),
            hello: PeerHello::default(),
            urls: Vec::new(),
        };
        // Member 3 is the founder's successor.
        for (cluster, dialled, sought) in [(9, 1, true), (9, 3, true), (8, 1, false), (8, 3, false)]
        {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let place = listener.local_addr().expect("it is bound");
            let _silent = TcpStream::connect(place).expect("it listens");
            let mut stream = TcpStream::connect(place).expect("it listens");
            let mut link = Link::open(
                Role::Dialer,
                local(cluster, 2),
                LinkOptions::to(Some(MemberId(dialled))),
            );
            stream.write_all(&link.take_output()).expect("it is connected");
            let network = PeerNetwork { runtime: &TokioRuntime::new(), tls: &MemberTls::default() };
            let listeners =
                vec![PeerListener { listener: Listener::Tcp(listener), has_tls: false }];
            let found = is_dialled_by_peers(listeners, &local(9, 1), &network).await;
            assert_eq!(found, sought, "cluster {cluster}, member {dialled}");
        }
    }

    #[test]
    fn a_member_that_has_started_before_cannot_bootstrap_again() {
        let mut own = member(7, "http://127.0.0.1:2");
        assert_eq!(refuse_started(&own, Finding::LostData), Ok(()));
        own.client_urls = vec!["http://127.0.0.1:9".into()];
        let error = refuse_started(&own, Finding::LostData).expect_err("it has published itself");
        assert!(error.text.starts_with("member 7 has already been bootstrapped"), "{error}");
    }
}
