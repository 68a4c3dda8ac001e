//! Observes a round from the outside: the roles of the members, and the moments at which the
//! cluster takes writes. No checker uses these observations. The observer also records the
//! compactions that were sent, so that clients can detect a false "compacted" error.
//!
//! Worked example: the leader is cut off. The probes get no acknowledgement until another member
//! leads. The longest gap between two acknowledgements is the time without service.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_report::{Member, Role};
use rustls::ClientConfig;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use crate::client;
use crate::harness::open_channel;
use crate::proto::etcdserverpb::{KvClient, PutRequest};

/// The client addresses of the members, and the certificates for them.
#[derive(Clone)]
pub(crate) struct Endpoints {
    pub addresses: Vec<SocketAddr>,
    pub tls: Option<Arc<ClientConfig>>,
}

impl Endpoints {
    pub(crate) async fn open(&self, at: usize) -> Result<Channel, tonic::transport::Error> {
        open_channel(self.addresses[at], self.tls.clone()).await
    }

    /// Connects to a member. `None` if that does not succeed soon.
    pub(crate) async fn connect(&self, at: usize) -> Option<Channel> {
        timeout(Duration::from_millis(500), self.open(at)).await.ok()?.ok()
    }
}

/// The clock of a round, and what was observed in it.
#[derive(Clone)]
pub(crate) struct Observer {
    began: Instant,
    seen: Arc<Mutex<Seen>>,
}

struct Seen {
    members: Vec<Member>,
    /// For each member: `Some` while the test has killed or paused it.
    imposed: Vec<Option<Role>>,
    /// The times at which probes were acknowledged.
    served: Vec<Duration>,
    /// The highest revision that a compaction request has named.
    compacted: i64,
}

impl Observer {
    pub(crate) fn new(members: usize) -> Observer {
        let member = |at| Member { name: format!("m{}", at + 1), roles: Vec::new() };
        let (imposed, served) = (vec![None; members], Vec::new());
        let seen =
            Seen { members: (0..members).map(member).collect(), imposed, served, compacted: 0 };
        Observer { began: Instant::now(), seen: Arc::new(Mutex::new(seen)) }
    }

    pub(crate) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Records that a member is down or paused, or with `None` that it runs again.
    pub(crate) fn impose(&self, at: usize, role: Option<Role>) {
        let mut seen = self.seen();
        if std::mem::replace(&mut seen.imposed[at], role) != role {
            seen.members[at].observe(self.now(), role.unwrap_or(Role::Unknown), None);
        }
    }

    pub(crate) fn is_down(&self, at: usize) -> bool {
        self.seen().imposed[at] == Some(Role::Down)
    }

    /// Records that a compaction is about to be sent.
    pub(crate) fn compacts(&self, revision: i64) {
        let mut seen = self.seen();
        seen.compacted = seen.compacted.max(revision);
    }

    pub(crate) fn may_be_compacted(&self, revision: i64) -> bool {
        revision < self.seen().compacted
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        self.seen().members.clone()
    }

    /// The longest gap between acknowledged probes within `from..to`.
    pub(crate) fn longest_gap(&self, from: Duration, to: Duration) -> Duration {
        let served = self.seen().served.clone().into_iter().filter(|at| (from..to).contains(at));
        let moments = Vec::from_iter([from].into_iter().chain(served).chain([to]));
        moments.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default()
    }

    /// Sends a probe and a request for the status to one member ten times a second, for ever.
    pub(crate) async fn observe(self, endpoints: Endpoints, at: usize) {
        const INTERVAL: Duration = Duration::from_millis(100);
        sleep(INTERVAL * at as u32 / endpoints.addresses.len() as u32).await;
        let (mut calls, mut channel) = (JoinSet::new(), None);
        loop {
            while calls.try_join_next().is_some() {}
            match &channel {
                None => channel = endpoints.connect(at).await,
                Some(channel) => {
                    calls.spawn(self.clone().probe(channel.clone()));
                    calls.spawn(self.clone().ask_for_role(channel.clone(), at));
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn probe(self, channel: Channel) {
        if let Ok(Ok(_)) = timeout(Duration::from_secs(2), probe(channel)).await {
            self.seen().served.push(self.now());
        }
    }

    async fn ask_for_role(self, channel: Channel, at: usize) {
        let (role, term) = role(channel).await;
        let mut seen = self.seen();
        let (role, term) = seen.imposed[at].map_or((role, term), |imposed| (imposed, None));
        seen.members[at].observe(self.now(), role, term);
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Puts the key `probe`, which no workload uses. Returns the revision of the write.
pub(crate) async fn probe(channel: Channel) -> Result<i64, tonic::Status> {
    let put = PutRequest { key: "probe".into(), ..Default::default() };
    Ok(KvClient::new(channel).put(put).await?.into_inner().header.unwrap_or_default().revision)
}

/// The role and the term that a member claims.
pub(super) async fn role(channel: Channel) -> (Role, Option<u64>) {
    let status = timeout(Duration::from_millis(500), client::status(channel)).await;
    let Ok(Ok(status)) = status else { return (Role::Unknown, None) };
    let role = match status.leader {
        _ if status.is_learner => Role::Learner,
        0 => Role::Candidate,
        leader if leader == status.header.unwrap_or_default().member_id => Role::Leader,
        _ => Role::Follower,
    };
    (role, Some(status.raft_term))
}
