//! Finds the identity of a member without usable data, with `--experimental-auto-replace`.
//!
//! The process asks its peers four times a second, and listens at its own peer URLs meanwhile.
//! [`Newcomer`] decides from the answers and the calls whether it founds a cluster, joins one, or
//! claims the place of a member. Nothing is written here, so the process may be killed at any time.
//!
//! It asks the members of `--initial-cluster`, the members that these list, and the members that
//! dial it. So the flags may be from the time before the cluster has grown.
//!
//! Worked example: b starts with an empty directory. a and c list b as n2, and dial b for n2. b claims
//! n2 until the answers list the learner n7 at b's URL. b starts as n7.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::api::response::Member;
use holdfast_core::history::newcomer::{Newcomer, Next, Survey};
use holdfast_core::id::{ClusterId, MemberId};
use holdfast_core::store::Fault;
use holdfast_member::identity::Hex;
use holdfast_net::peer::newcomer::{FirstFrame, Question, Received, empty_answer};
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::socket::host_of;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_tls::{Credentials, MemberTls};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::control::Control;
use super::join::{MemberIdentity, SOUGHT, founder};
use super::supervisor::event_loop;
use crate::config::{ClusterState, Config, MemberUrl, are_same_places};

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);

/// The longest time for a question and its answer, with the connect and the TLS handshake.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long the call of a peer counts.
const CALL_LIFE: Duration = Duration::from_secs(3);

/// The pause between two log lines about the wait.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Most URLs that are asked beside those of the flags, most remembered calls, and most accepted
/// connections at a time.
const PEERS_MAX: usize = 64;

/// What the files in the data directory say about this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// It has never run there.
    Empty,
    /// There is a log without a state. Recovery tells whether it is from an interrupted first start.
    Unclear,
    /// It has lost its identity.
    Lost,
}

/// The calls of peers: when each member was last wanted, and the URLs of the callers.
#[derive(Default)]
struct Calls {
    wanted: BTreeMap<(ClusterId, MemberId), Instant>,
    urls: BTreeSet<String>,
}

/// The connections of a process without data.
struct Search {
    runtime: TokioRuntime,
    credentials: Option<Arc<Credentials>>,
    past: Past,
    calls: RefCell<Calls>,
}

/// Blocks until this member has an identity. `None` if it has files, and no peer that could take it
/// back.
///
/// # Errors
/// The member cannot listen at a peer URL, or was told to stop.
pub(super) fn find_identity(
    config: &Config,
    tls: &MemberTls,
    past: Past,
    control: &Control,
) -> Result<Option<MemberIdentity>, Fault> {
    let event_loop = event_loop()?;
    let found = LocalSet::new().block_on(&event_loop, async {
        let runtime = TokioRuntime::new().reusing_ports(config.reuse_port);
        let credentials = tls.peers.clone();
        let search = Rc::new(Search { runtime, credentials, past, calls: RefCell::default() });
        for url in &config.listen_peer {
            search.listen(url).await?;
        }
        tokio::select! {
            biased;
            () = control.stopping() => Err(Fault::new("asking the peers", &config.name, "the member was stopped")),
            found = search.run(config) => Ok(found),
        }
    });
    // The system's resolver may still look up a name, and may take long.
    event_loop.shutdown_timeout(Duration::from_millis(100));
    found
}

impl Search {
    async fn run(self: &Rc<Search>, config: &Config) -> Option<MemberIdentity> {
        let mut newcomer = Newcomer {
            may_found: self.past == Past::Empty
                && config.initial_cluster_state == ClusterState::New,
            has_run: self.past == Past::Lost,
        };
        let began = Instant::now();
        let (mut question, mut listed, mut next_line) =
            (Question::default(), BTreeSet::new(), began + SOUGHT);
        loop {
            let (survey, silent) = self.survey(config, &mut listed, question).await;
            let before = std::mem::take(&mut question);
            // Members that the flags do not name need some time to dial.
            let has_listened = began.elapsed() >= SOUGHT;
            let has_peers = config.initial_cluster.len() > 1 || !listed.is_empty();
            let reason = match newcomer.next(&survey, |member| is_own(member, config)) {
                Next::Found if has_listened => return Some(founder(config)),
                Next::Found => "members that --initial-cluster does not name may still call",
                Next::Join(member, listing) => {
                    info!(member_id = %Hex(member.0), "the cluster has an unused id for this member");
                    let (genesis, members) = (listing.genesis.clone(), listing.members.clone());
                    return Some(MemberIdentity {
                        member,
                        cluster: listing.cluster,
                        genesis,
                        members,
                    });
                }
                Next::Claim(cluster, member) => {
                    question = Question { cluster, member };
                    if question != before {
                        warn!(old_member_id = %Hex(member.0), "this member has lost its data, and asks to be replaced");
                        next_line = Instant::now() + TELL_EVERY;
                    }
                    "the member is not replaced yet: that needs a leader, whose log has the reason"
                }
                Next::Wait(_) if has_listened && !has_peers && self.past != Past::Empty => {
                    return None;
                }
                Next::Wait(reason) => reason,
            };
            if Instant::now() >= next_line {
                next_line = Instant::now() + TELL_EVERY;
                warn!(reason, ?silent, "this member has no data, and waits for its cluster");
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks all known peers at once. `listed` has the URLs that peers have named, and gets the new
    /// ones. Also returns the URLs that have not answered, each with the reason.
    async fn survey(
        self: &Rc<Search>,
        config: &Config,
        listed: &mut BTreeSet<String>,
        question: Question,
    ) -> (Survey, Vec<String>) {
        let others = || config.initial_cluster.iter().filter(|member| member.name != config.name);
        let mut urls = listed.clone();
        urls.append(&mut self.calls.borrow_mut().urls);
        urls.extend(others().flat_map(|member| &member.peer_urls).map(MemberUrl::to_string));
        urls.retain(|url| config.initial_advertise_peer.iter().all(|own| own.as_str() != url));
        let mut asked = JoinSet::new();
        for url in urls {
            let search = self.clone();
            asked.spawn_local(async move {
                let answer = timeout(PATIENCE, search.ask(&url, question)).await;
                (url, answer.unwrap_or_else(|_| Err("no answer".to_owned())))
            });
        }
        let mut answered = BTreeSet::new();
        let (mut survey, mut empty, mut silent) = (Survey::default(), BTreeSet::new(), Vec::new());
        for (url, answer) in asked.join_all().await {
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
        calls.wanted.retain(|_, at| at.elapsed() < CALL_LIFE);
        survey.dialled = calls.wanted.keys().copied().collect();
        let members = survey.listings.iter().flat_map(|listing| &listing.members);
        let named = members.flat_map(|member| &member.peer_urls).chain(&calls.urls);
        let named = named.collect::<BTreeSet<_>>().into_iter().take(PEERS_MAX).cloned().collect();
        // Peers that have fallen silent are asked again.
        if !survey.listings.is_empty() || listed.is_empty() {
            *listed = named;
        }
        (survey, silent)
    }

    async fn ask(&self, url: &str, question: Question) -> Result<Received, String> {
        let address = address_of(url);
        let stream = self.runtime.connect(address).await.map_err(|error| error.to_string())?;
        if !is_secure(url) {
            return ask_on(stream, question).await;
        }
        let credentials = self.credentials.as_ref().ok_or("this member has no TLS for peers")?;
        let stream = holdfast_tls::dial::dial(&self.runtime, credentials, stream, host_of(address));
        ask_on(stream.await?, question).await
    }

    /// Accepts connections at a peer URL until the search ends.
    async fn listen(self: &Rc<Search>, url: &MemberUrl) -> Result<(), Fault> {
        let refused =
            |error| Fault::new("listening, as --listen-peer-urls wants", url.address(), error);
        let mut listener = self.runtime.listen(url.address()).await.map_err(refused)?;
        let (search, has_tls) = (self.clone(), url.is_secure());
        let places = Arc::new(Semaphore::new(PEERS_MAX));
        spawn_local(async move {
            while let Ok(place) = places.clone().acquire_owned().await {
                let Ok(mut stream) = search.runtime.accept(&mut listener).await else {
                    sleep(PAUSE).await;
                    continue;
                };
                let search = search.clone();
                spawn_local(timeout(PATIENCE, async move {
                    let _place = place;
                    if !has_tls {
                        return search.answer(stream).await;
                    }
                    let (runtime, credentials) = (&search.runtime, search.credentials.as_ref()?);
                    let session =
                        holdfast_tls::accept::accept(runtime, credentials, &mut stream, &[]);
                    let session = session.await?;
                    search.answer(session.on(stream)).await
                }));
            }
        });
        Ok(())
    }

    /// Notes a call, or answers a question. A process that has files does not say that it is empty.
    async fn answer(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        match receive(&mut stream, FirstFrame::of_caller()).await.ok()? {
            Received::Question if self.past == Past::Empty => {
                stream.write_all(&empty_answer()).await.ok()?;
            }
            Received::Call { cluster, to, urls } => {
                let mut calls = self.calls.borrow_mut();
                if calls.wanted.len() < PEERS_MAX {
                    calls.wanted.insert((cluster, to), Instant::now());
                }
                let room = PEERS_MAX - calls.urls.len();
                calls.urls.extend(urls.into_iter().take(room));
            }
            Received::Question | Received::Empty | Received::Listing(_) => {}
        }
        stream.shutdown().await.ok()
    }
}

async fn ask_on(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    question: Question,
) -> Result<Received, String> {
    stream.write_all(&question.encode()).await.map_err(|error| error.to_string())?;
    receive(&mut stream, FirstFrame::of_answer()).await
}

async fn receive(
    stream: &mut (impl AsyncRead + Unpin),
    mut frame: FirstFrame,
) -> Result<Received, String> {
    let mut buffer = [0; 4096];
    loop {
        let read = stream.read(&mut buffer).await.map_err(|error| error.to_string())?;
        if read == 0 {
            return Err("it closes the connection".to_owned());
        }
        if let Some(received) = frame.receive(&buffer[..read]).map_err(|error| error.to_string())? {
            return Ok(received);
        }
    }
}

/// Whether a listed member has the name and the peer URLs of this process. A member has no name
/// until it has started.
fn is_own(member: &Member, config: &Config) -> bool {
    let listed = config.initial_cluster.iter().filter(|listed| listed.name == config.name);
    // A member that joins is found by its entry in `--initial-cluster`, which may name other URLs.
    let mut own = listed.map(|listed| &listed.peer_urls).chain([&config.initial_advertise_peer]);
    (member.name.is_empty() || member.name == config.name)
        && own.any(|urls| {
            let known = member.peer_urls.iter().map(String::as_str);
            are_same_places(known, urls.iter().map(MemberUrl::as_str))
        })
}
