//! Finds the identity of a member without usable data, with `--auto-replace`.
//!
//! The process asks its peers four times a second, and listens at its own peer URLs meanwhile. From
//! the answers and the incoming connections, [`Newcomer`] decides whether the process founds a
//! cluster, joins one, or *claims* a member (asks to replace it). Nothing is written here, so the
//! process may be killed at any time.
//!
//! The process asks the members of `--initial-cluster`, the members that these list, and the
//! members that dial it. So the flags may be from the time before the cluster has grown.
//!
//! A removed member with its old data and the state `existing` waits for a learner with its peer
//! URLs, and joins as that learner. With the state `new`, its start ends. With either state, it
//! claims a later member that has its name and its peer URLs.
//!
//! Worked example: b starts with an empty directory. a and c list b as n2, and dial b for n2. b claims
//! n2 until the answers list the learner n7 at b's URL. b starts as n7.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::api::membership::PeerUrl;
use holdfast_core::api::response::Member;
use holdfast_core::fencing::newcomer::{Listing, Newcomer, Next, Survey};
use holdfast_core::id::{ClusterId, MemberId};
use holdfast_core::store::Fault;
use holdfast_core::time::Instant;
use holdfast_member::identity::Hex;
use holdfast_net::peer::newcomer::{FirstFrame, Question, Received, empty_answer};
use holdfast_net::runtime::Runtime;
use holdfast_settings::config::{ClusterState, Config, MemberUrl, are_same_places};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tracing::{info, warn};

use super::connection::{PeerNetwork, Unreached, receive};
use super::join::{MemberIdentity, SOUGHT, founder};

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);

/// The longest time for a question and its answer, with the connect and the TLS handshake.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long a member that may be new waits for silent peers, before it asks for another id. The
/// founders of a cluster are silent while they create their files.
const FOUNDING: Duration = Duration::from_secs(10);

/// How long an incoming connection from a peer is remembered.
const CALL_LIFE: Duration = Duration::from_secs(3);

/// The pause between two log lines about the wait.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// The most peer URLs to ask besides those in the flags, and the most remembered incoming connections.
const PEERS_MAX: usize = 64;

/// What the files in the data directory say about this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// The member has never run in this directory.
    Empty,
    /// There is a log without a state. Recovery tells whether it is from an interrupted first start.
    Unclear,
    Lost,
    /// The member was removed. It returns only if the peers dial its address for a successor with
    /// the same name and peer URLs. If the successor is an unused learner, this process joins as
    /// that learner. Otherwise it asks to replace the successor.
    Removed,
}

/// What incoming connections have shown: when each member id was last dialled, and the dialling
/// peers' URLs.
#[derive(Default)]
struct Calls {
    wanted: BTreeMap<(ClusterId, MemberId), Instant>,
    urls: BTreeSet<String>,
}

/// The connections of a process without data.
struct Search<'a, R> {
    network: &'a PeerNetwork<'a, R>,
    past: Past,
    calls: RefCell<Calls>,
}

/// Waits until this member has an identity. Returns `None` if the member has files but no peer that
/// could take it back, or if it was removed for good and its flags say that the cluster is new.
///
/// # Errors
/// The member cannot listen at a peer URL.
pub(super) async fn find_identity(
    config: &Config,
    network: &PeerNetwork<'_, impl Runtime>,
    past: Past,
) -> Result<Option<MemberIdentity>, Fault> {
    let search = Search { network, past, calls: RefCell::default() };
    let mut listeners = Vec::new();
    for url in &config.listen_peer {
        listeners.push(network.listen(url).await?);
    }
    let answer = async |stream| _ = search.answer(stream).await;
    tokio::select! {
        biased;
        found = search.run(config) => Ok(found),
        () = network.serve(listeners, std::future::pending(), PATIENCE, answer) => {
            unreachable!("the listeners never close")
        }
    }
}

impl<R: Runtime> Search<'_, R> {
    fn now(&self) -> Instant {
        self.network.runtime.now()
    }

    async fn run(&self, config: &Config) -> Option<MemberIdentity> {
        let mut newcomer = Newcomer {
            may_found: self.past == Past::Empty
                && config.initial_cluster_state == ClusterState::New,
            has_run: matches!(self.past, Past::Lost | Past::Removed),
        };
        let (began, mut doubted_at) = (self.now(), None);
        let (mut question, mut listed, mut next_line) =
            (Question::default(), BTreeSet::new(), began + SOUGHT);
        loop {
            let (survey, silent) = self.survey(config, &mut listed, question).await;
            let before = std::mem::take(&mut question);
            // Members that the flags do not name need some time to dial.
            let has_listened = self.now().since(began) >= SOUGHT;
            let has_peers = config.initial_cluster.len() > 1 || !listed.is_empty();
            let is_unwanted = self.past == Past::Removed && !is_listed(&survey, config);
            let reason = match newcomer.next(&survey, |member| is_own(member, config)) {
                Next::Found if has_listened => return Some(founder(config)),
                Next::Found => "members that --initial-cluster does not name may still call",
                Next::Join(member, listing)
                    if self.past != Past::Removed
                        || survey.dialled.contains(&(listing.cluster, member)) =>
                {
                    info!(member_id = %Hex(member.0), "the cluster has an unused id for this member");
                    let Listing { cluster, genesis, members, .. } = listing.clone();
                    return Some(MemberIdentity { member, cluster, genesis, members });
                }
                Next::Join(..) => "the peers do not reach this process at its peer URLs yet",
                _ if is_unwanted && config.initial_cluster_state == ClusterState::Existing => {
                    REMOVED
                }
                _ if is_unwanted
                    && has_listened
                    && survey.listings.iter().any(|it| !it.members.is_empty()) =>
                {
                    return None;
                }
                Next::Claim(_, member)
                    if self.may_be_new(&survey, member)
                        && self.now().since(*doubted_at.get_or_insert(self.now())) < FOUNDING =>
                {
                    "the cluster exists, and not all of its first members have answered"
                }
                Next::Claim(cluster, member) => {
                    question = Question::Claim { cluster, member };
                    if question != before {
                        self.log_claim(&survey, member);
                        next_line = self.now() + TELL_EVERY;
                    }
                    "the member is not replaced yet: that needs a leader, whose log has the reason"
                }
                Next::Wait(_) if has_listened && !has_peers && self.past != Past::Empty => {
                    return None;
                }
                Next::Wait(reason) => reason,
            };
            if self.now() >= next_line {
                next_line = self.now() + TELL_EVERY;
                warn!(reason, ?silent, "this member has no data, and waits for its cluster");
            }
            self.network.runtime.sleep(PAUSE).await;
        }
    }

    /// Whether this process may never have run as `member`.
    fn may_be_new(&self, survey: &Survey, member: MemberId) -> bool {
        self.past == Past::Empty && !survey.listings.iter().any(|it| it.shows_use_of(member))
    }

    fn log_claim(&self, survey: &Survey, member: MemberId) {
        let old_member_id = Hex(member.0);
        match self.may_be_new(survey, member) {
            true => {
                info!(%old_member_id, "a silent peer may know an earlier use of this member's id, so this member asks to be replaced")
            }
            false => {
                warn!(%old_member_id, "this member has lost its data, and asks to be replaced")
            }
        }
    }

    /// Asks all known peers at once. `listed` has the URLs that peers have named, and gets the new
    /// ones. Also returns the URLs that have not answered, each with the reason.
    async fn survey(
        &self,
        config: &Config,
        listed: &mut BTreeSet<String>,
        question: Question,
    ) -> (Survey, Vec<String>) {
        let others = || config.initial_cluster.iter().filter(|member| member.name != config.name);
        let mut urls = listed.clone();
        urls.append(&mut self.calls.borrow_mut().urls);
        urls.extend(others().flat_map(|member| &member.peer_urls).map(MemberUrl::to_string));
        urls.retain(|url| config.initial_advertise_peer.iter().all(|own| own.as_str() != url));
        let asked = urls.into_iter().map(|url| async move {
            let answer = self.network.within(PATIENCE, self.ask(&url, question)).await;
            (url, answer.unwrap_or_else(|| Err("no answer".to_owned())))
        });
        let mut answered = BTreeSet::new();
        let (mut survey, mut empty, mut silent) = (Survey::default(), BTreeSet::new(), Vec::new());
        for (url, answer) in join_all(asked).await {
            if matches!(answer, Ok(Received::Listing(_) | Received::Empty)) {
                answered.insert(url.clone());
            }
            match answer {
                Ok(Received::Listing(listing)) => survey.listings.push(listing),
                Ok(Received::Empty) => drop(empty.insert(url)),
                Ok(_) => silent.push(format!("{url}: it sends no list of members")),
                Err(why) => silent.push(format!("{url}: {why}")),
            }
        }
        let has_all = |urls: &BTreeSet<String>| {
            others().all(|member| member.peer_urls.iter().any(|url| urls.contains(url.as_str())))
        };
        (survey.are_all_empty, survey.have_all_answered) = (has_all(&empty), has_all(&answered));
        let mut calls = self.calls.borrow_mut();
        calls.wanted.retain(|_, at| self.now().since(*at) < CALL_LIFE);
        survey.dialled = calls.wanted.keys().copied().collect();
        let members = survey.listings.iter().flat_map(|listing| &listing.members);
        let named = members.flat_map(|member| &member.peer_urls).chain(&calls.urls);
        let named = named.collect::<BTreeSet<_>>().into_iter().take(PEERS_MAX).cloned().collect();
        // If no peer has answered, the old URLs stay and are asked again.
        if !survey.listings.is_empty() || listed.is_empty() {
            *listed = named;
        }
        (survey, silent)
    }

    async fn ask(&self, url: &str, question: Question) -> Result<Received, String> {
        let dialled = self.network.dial(url, PATIENCE).await;
        let mut stream = dialled.map_err(|(Unreached::Network(why) | Unreached::Tls(why))| why)?;
        stream.write_all(&question.encode()).await.map_err(|error| error.to_string())?;
        let mut frame = FirstFrame::of_answer();
        receive(&mut stream, |bytes| frame.receive(bytes)).await
    }

    /// Handles a peer's connection: records a dial, or answers a question. A process with files
    /// never says that it is empty.
    async fn answer(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let mut frame = FirstFrame::of_caller();
        match receive(&mut stream, |bytes| frame.receive(bytes)).await.ok()? {
            Received::Question if self.past == Past::Empty => {
                stream.write_all(&empty_answer()).await.ok()?;
            }
            Received::Call { cluster, to, urls } => {
                let mut calls = self.calls.borrow_mut();
                if calls.wanted.len() < PEERS_MAX {
                    calls.wanted.insert((cluster, to), self.now());
                }
                let room = PEERS_MAX - calls.urls.len();
                calls.urls.extend(urls.into_iter().take(room));
            }
            Received::Question | Received::Empty | Received::Listing(_) => {}
        }
        stream.shutdown().await.ok()
    }
}

const REMOVED: &str = "this member was removed, so its files are of no use: stop it, or add a \
                       learner with its peer URLs";

/// Whether a peer lists this process as a member, and no peer lists that member as removed. Pending
/// peer URLs match, too.
fn is_listed(survey: &Survey, config: &Config) -> bool {
    let is_removed = |id| survey.listings.iter().any(|listing| listing.removed.contains(&id));
    let mut members = survey.listings.iter().flat_map(|listing| &listing.members);
    members.any(|member| {
        let plain = |url: &String| PeerUrl::decode(url).as_flag().to_owned();
        let peer_urls = member.peer_urls.iter().map(plain).collect();
        !is_removed(member.id) && is_own(&Member { peer_urls, ..member.clone() }, config)
    })
}

/// Whether a listed member has the name and the peer URLs of this process. A member has no name
/// until it has started.
pub(super) fn is_own(member: &Member, config: &Config) -> bool {
    let listed = config.initial_cluster.iter().filter(|listed| listed.name == config.name);
    // A member that joins is found by its entry in `--initial-cluster`, which may name other URLs.
    let mut own = listed.map(|listed| &listed.peer_urls).chain([&config.initial_advertise_peer]);
    (member.name.is_empty() || member.name == config.name)
        && own.any(|urls| {
            let known = member.peer_urls.iter().map(String::as_str);
            are_same_places(known, urls.iter().map(MemberUrl::as_str))
        })
}
