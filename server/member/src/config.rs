//! The settings of a member, and the settings of its edges and services that follow from them.

use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::response as core;
use holdfast_core::id::RequestId;
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::mvcc::compactor::AutoCompaction;
use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_core::support::rng::Rng;
use holdfast_core::watch::HubOptions;
use holdfast_net::grpc::{Ceiling, Http2Options, Streams};
use holdfast_net::runtime::Runtime;
use holdfast_net::wire::{Origin, WireLimits};
use holdfast_tls::MemberTls;

use crate::archive::ArchiveFailure;
use crate::auth::AuthOptions;
use crate::driver::recovery::BootConfig;
use crate::edge::{EdgeConfig, HashChecks, WriteMemory};
use crate::identity;
use crate::services::{Reports, ServicesConfig};
use crate::telemetry::slow_log::SlowOptions;
use crate::telemetry::spans::Sink;

/// Unsent bytes at which a stream is full.
pub const STREAM_BYTES_MAX: usize = 4 << 20;

/// The smallest pool. A smaller one could not keep the window of in-flight writes full.
const POOL_BYTES_MIN: usize = 4 << 20;

#[derive(Clone)]
pub struct MemberConfig {
    pub boot: BootConfig,
    pub name: String,
    /// `--data-dir`, for messages.
    pub data_dir: String,
    /// Members that peers reported before this member's first start. This member's own state may
    /// not list them yet.
    pub reported_members: Vec<core::Member>,
    /// `--initial-advertise-peer-urls`
    pub peer_urls: Vec<String>,
    /// `--advertise-client-urls`
    pub client_urls: Vec<String>,
    /// The addresses to listen on for clients, as `host:port`, with `https://` before it for TLS.
    pub listen_clients: Vec<String>,
    /// The addresses to listen on for peers, in the form of `listen_clients`.
    pub listen_peers: Vec<String>,
    pub tls: MemberTls,
    pub connections: Http2Options,
    pub connections_max: usize,
    /// `--watch-progress-notify-interval`
    pub progress_interval: Duration,
    /// The quota that Status reports.
    pub quota: i64,
    pub archive_failure: ArchiveFailure,
    pub auto_compaction: Option<AutoCompaction>,
    pub hash_checks: HashChecks,
    /// The hashes of the last compactions, shared by all edges.
    pub compaction_hashes: CompactionHashes,
    /// Whether to compare the data with the peers' before serving clients. A member whose data
    /// differ does not serve.
    pub initial_corrupt_check: bool,
    pub auth: AuthOptions,
    /// The memory for answers, shared by all edges.
    pub answers: AnswerMemory,
    /// Receives the spans of clients' calls (`--enable-distributed-tracing`).
    pub spans: Option<Sink>,
    /// Which calls to log because they have taken long.
    pub slow: SlowOptions,
    /// Number of edges beside the one on the driver's thread. Less than
    /// [`EDGES_MAX`](holdfast_core::id::EDGES_MAX).
    pub further_edges: usize,
    /// The size of each memory pool (for requests, and for unsent messages), summed over all edges.
    pub pool_bytes: usize,
    /// The ceiling for the memory of all clients' connections.
    pub ceiling: Ceiling,
}

/// The settings of edge `number`. The first edge also does the tasks that a member does once.
pub(crate) fn edge_config(
    config: &MemberConfig,
    number: usize,
    writes: &WriteMemory,
) -> EdgeConfig {
    let limits = config.boot.limits.clone();
    let own_seed =
        Rng::new(config.boot.seed ^ config.boot.incarnation.0).fork(number as u64).next();
    EdgeConfig {
        member: config.boot.member,
        incarnation: config.boot.incarnation,
        sequence_base: RequestId::first_of(number),
        hub: HubOptions {
            progress_interval: config.progress_interval,
            fragment_bytes: limits.message_bytes_max(),
            // The watch log is half the log cache, so it also shrinks on a small budget. It may use
            // the same amount again for previous key-value pairs.
            log_bytes: limits.log_cache_bytes / 2,
            ageing_period: limits.ageing_period,
            seed: config.boot.seed ^ number as u64,
            ..HubOptions::default()
        },
        limits,
        seed: own_seed,
        quota: config.quota,
        archive_failure: config.archive_failure.clone(),
        auto_compaction: config.auto_compaction.filter(|_| number == 0),
        hash_checks: if number == 0 { config.hash_checks } else { HashChecks::default() },
        compaction_hashes: config.compaction_hashes.clone(),
        auth: config.auth.clone(),
        answers: config.answers.clone(),
        writes: writes.clone(),
        member_id: identity::added_member_id,
    }
}

pub(crate) fn streams(config: &MemberConfig, number: u8) -> Streams {
    let (streams, pool) = (Streams::new(number, STREAM_BYTES_MAX), pool_bytes(config));
    streams.sharing_memory(pool, pool).below(config.ceiling.clone())
}

/// The memory for the waiting writes of all edges. The pool for large writes is twice what the
/// transport lets in, because a write takes more memory than its message.
pub(crate) fn write_memory(config: &MemberConfig) -> WriteMemory {
    let (pool, edges) = (pool_bytes(config) as u64, config.further_edges.max(1) as u64);
    let granted = pool.saturating_add(config.boot.limits.message_bytes_max() as u64);
    WriteMemory::new(pool * edges, granted.saturating_mul(2 * edges))
}

/// One edge's share of a pool. If there are further edges, the first edge is not counted, because
/// it passes its connections to them.
fn pool_bytes(config: &MemberConfig) -> usize {
    let all = config.pool_bytes.min(config.boot.limits.queued_bytes_max / 2);
    (all / config.further_edges.max(1)).max(POOL_BYTES_MIN)
}

pub(crate) fn services_config<R: Runtime>(
    config: &MemberConfig,
    runtime: &R,
    streams: Rc<Streams>,
    wake: Rc<dyn Fn()>,
    reports: Reports,
) -> ServicesConfig {
    let clock = runtime.clone();
    ServicesConfig {
        origin: Origin { cluster: config.boot.cluster, member: config.boot.member },
        limits: WireLimits {
            txn_ops_max: config.boot.limits.txn_ops_max,
            request_bytes_max: config.boot.limits.request_bytes_max,
        },
        election_timeout: config.boot.limits.election_timeout,
        streams,
        clock: Rc::new(move || clock.now()),
        wake,
        slow: config.slow,
        reports,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_core::id::{ClusterId, Incarnation, MemberId};

    use super::*;

    const MIB: usize = 1 << 20;

    fn member() -> MemberConfig {
        let period = Duration::from_secs(60);
        MemberConfig {
            boot: BootConfig {
                cluster: ClusterId(1),
                member: MemberId(1),
                incarnation: Incarnation(1),
                boot_id: 1,
                limits: Default::default(),
                seed: 5,
                genesis: Vec::new(),
                wal: Default::default(),
                engine: Default::default(),
                force_new: false,
                raise: Default::default(),
                accepted_copy: None,
                archives: false,
                advertised: None,
            },
            name: String::new(),
            data_dir: String::new(),
            reported_members: Vec::new(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            listen_clients: Vec::new(),
            listen_peers: Vec::new(),
            tls: MemberTls::default(),
            connections: Http2Options::default(),
            connections_max: 1,
            progress_interval: period,
            quota: 0,
            auto_compaction: Some(AutoCompaction::Revisions(10)),
            hash_checks: HashChecks { every: Some(period), compactions_every: Some(period) },
            compaction_hashes: CompactionHashes::default(),
            archive_failure: Default::default(),
            initial_corrupt_check: false,
            auth: AuthOptions::default(),
            answers: AnswerMemory::new(1 << 20),
            spans: None,
            slow: SlowOptions::default(),
            further_edges: 2,
            pool_bytes: MIB,
            ceiling: Ceiling::default(),
        }
    }

    fn edges(config: &MemberConfig) -> [EdgeConfig; 3] {
        [0, 1, 2].map(|number| edge_config(config, number, &WriteMemory::default()))
    }

    #[test]
    fn only_the_first_edge_compacts_and_compares_hashes() {
        let config = member();
        let tasks = edges(&config).map(|edge| (edge.auto_compaction, edge.hash_checks));
        let none = (None, HashChecks { every: None, compactions_every: None });
        assert_eq!(tasks, [(config.auto_compaction, config.hash_checks), none, none]);
    }

    #[test]
    fn each_edge_has_its_own_request_numbers_and_each_run_its_own_lease_ids() {
        let (mut config, mut seeds) = (member(), BTreeSet::new());
        let owners = edges(&config).map(|edge| RequestId::edge_of(edge.sequence_base + 1));
        assert_eq!(owners, [0, 1, 2]);
        for run in 1..=4 {
            config.boot.incarnation = Incarnation(run);
            seeds.extend(edges(&config).map(|edge| edge.seed));
        }
        assert_eq!(seeds.len(), 4 * 3);
    }

    #[test]
    fn the_edges_with_connections_share_a_pool_within_its_bounds() {
        for (pool, queued, further_edges, part) in [
            (60, 200, 0, 60),
            (60, 200, 1, 60),
            (60, 200, 3, 20),
            (60, 90, 3, 15),
            (60, 200, 20, 4),
        ] {
            let mut config = MemberConfig { further_edges, pool_bytes: pool * MIB, ..member() };
            config.boot.limits.queued_bytes_max = queued * MIB;
            assert_eq!(pool_bytes(&config), part * MIB, "{pool}, {queued}, {further_edges}");
        }
    }
}
