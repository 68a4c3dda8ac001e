//! The clients of a sweep. Each knows one member, begins ten puts of 1 KiB a second, and holds a lease of 20 s.
//!
//! Worked example: the cluster has no leader for 9 s. The puts of the first 2 s miss their deadline of 7 s.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::client::{renew, status};
use crate::proto::etcdserverpb::{self as pb, KvClient, LeaseClient};

const INTERVAL: Duration = Duration::from_millis(100);
const DEADLINE: Duration = Duration::from_secs(7);
const TTL: Duration = Duration::from_secs(20);

/// How long a cluster may take to serve, at its start and after the slowness.
const PATIENCE: Duration = Duration::from_secs(60);

/// The time in which all clusters of a sweep get past their start.
const SETTLING: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub puts: usize,
    pub failed: usize,
    /// The longest time in which no member acknowledged a put.
    pub longest_pause: Duration,
    /// By how much the term has risen.
    pub elections: u64,
    pub ended_leases: usize,
}

pub(super) struct Clients {
    channels: Vec<Channel>,
    /// The leader and its term before the slowness.
    pub leader: usize,
    term: u64,
    holders: JoinSet<()>,
    /// Each put ends with the time of its acknowledgement.
    puts: JoinSet<Option<Instant>>,
    span: [Instant; 2],
}

impl Clients {
    pub(super) async fn connect(urls: impl Iterator<Item = String>) -> Result<Clients, String> {
        let channel = |url| Endpoint::from_shared(url).expect("it has an address").connect_lazy();
        let (channels, mut holders) = (Vec::from_iter(urls.map(channel)), JoinSet::new());
        for (id, channel) in (1..).zip(&channels) {
            let grant = pb::LeaseGrantRequest { id, ttl: TTL.as_secs().cast_signed() };
            patiently(async || put(channel.clone()).await).await?;
            let granted = LeaseClient::new(channel.clone()).lease_grant(grant).await;
            granted.map_err(|status| format!("no lease is granted: {}", status.message()))?;
            holders.spawn(hold(channel.clone(), id));
        }
        sleep(SETTLING).await;
        let (leader, term) = patiently(async || leader_of(&channels).await).await?;
        Ok(Clients {
            channels,
            leader,
            term,
            holders,
            puts: JoinSet::new(),
            span: [Instant::now(); 2],
        })
    }

    pub(super) async fn work(&mut self, length: Duration) {
        self.span = [Instant::now(), Instant::now() + length];
        let mut beat = tokio::time::interval(INTERVAL / self.channels.len() as u32);
        for channel in self.channels.iter().cycle() {
            if beat.tick().await >= self.span[1] {
                return;
            }
            let put = timeout(DEADLINE, put(channel.clone()));
            self.puts.spawn(async { matches!(put.await, Ok(Ok(()))).then(Instant::now) });
        }
    }

    /// Call this when the slowness has ended.
    pub(super) async fn count(mut self) -> Result<Counts, String> {
        let puts = self.puts.join_all().await;
        let acknowledged = puts.iter().flatten().filter(|at| **at < self.span[1]);
        let mut moments = Vec::from_iter(acknowledged.chain(&self.span));
        moments.sort();
        let mut ended_leases = 0;
        for (id, channel) in (1..).zip(&self.channels) {
            let renewed = patiently(async || renew(channel.clone(), id).await).await?;
            ended_leases += usize::from(renewed.ttl <= 0);
        }
        self.holders.abort_all();
        let (_, term) = patiently(async || leader_of(&self.channels).await).await?;
        Ok(Counts {
            puts: puts.len(),
            failed: puts.iter().filter(|at| at.is_none()).count(),
            longest_pause: moments
                .windows(2)
                .map(|pair| *pair[1] - *pair[0])
                .max()
                .unwrap_or_default(),
            elections: term - self.term,
            ended_leases,
        })
    }
}

async fn put(channel: Channel) -> Result<(), Status> {
    let put = pb::PutRequest {
        key: "sweep".into(),
        value: vec![7; 1 << 10].into(),
        ..Default::default()
    };
    KvClient::new(channel).put(put).await.map(drop)
}

/// Renews a lease at the pace of etcd's Go client: after a third of the TTL, or half a second after a failure.
async fn hold(channel: Channel, id: i64) {
    loop {
        let is_answered = matches!(timeout(DEADLINE, renew(channel.clone(), id)).await, Ok(Ok(_)));
        sleep(if is_answered { TTL / 3 } else { Duration::from_millis(500) }).await;
    }
}

/// The member that leads, and its term.
async fn leader_of(channels: &[Channel]) -> Result<(usize, u64), Status> {
    for (member, channel) in channels.iter().enumerate() {
        let status = status(channel.clone()).await?;
        if status.leader == status.header.unwrap_or_default().member_id {
            return Ok((member, status.raft_term));
        }
    }
    Err(Status::unavailable("no member leads"))
}

async fn patiently<T>(attempt: impl AsyncFn() -> Result<T, Status>) -> Result<T, String> {
    let end = Instant::now() + PATIENCE;
    while Instant::now() < end {
        if let Ok(Ok(answer)) = timeout(DEADLINE, attempt()).await {
            return Ok(answer);
        }
        sleep(INTERVAL).await;
    }
    Err(format!("a healthy cluster has not served for {PATIENCE:?}"))
}
