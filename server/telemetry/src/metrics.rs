//! The Prometheus metrics of a member: those of etcd that have a meaning here, under etcd's names,
//! and Holdfast's own, `holdfast_*`.
//!
//! The table in docs/monitoring/METRICS.md lists all metrics of etcd, and why some are missing. A
//! test compares it with the metrics text.
//!
//! | metric | fed by |
//! |---|---|
//! | `etcd_server_has_leader`, `_is_leader`, `_is_learner` | [`Metrics::observe`] |
//! | `etcd_server_leader_changes_seen_total` | [`Metrics::observe`] |
//! | `etcd_server_proposals_committed_total`, `_applied_total` | [`Metrics::observe`] |
//! | `etcd_server_proposals_pending`, `_failed_total` | [`Metrics::observe`] |
//! | `etcd_debugging_server_lease_expired_total` | [`Metrics::observe`] |
//! | `etcd_debugging_lease_renewed_total` | [`Metrics::observe`] |
//! | `etcd_debugging_mvcc_current_revision`, `_compact_revision` | [`Metrics::set_store`] |
//! | `etcd_debugging_mvcc_keys_total`, `etcd_debugging_auth_revision` | [`Metrics::set_store`] |
//! | `etcd_mvcc_db_total_size_in_bytes` | [`Metrics::set_store`] |
//! | `etcd_mvcc_db_total_size_in_use_in_bytes` | [`Metrics::set_store`] |
//! | `etcd_debugging_mvcc_watch_stream_total`, `_watcher_total` | [`Metrics::set_edges`] |
//! | `etcd_debugging_mvcc_slow_watcher_total` | [`Metrics::set_edges`] |
//! | `etcd_disk_wal_fsync_duration_seconds` | [`Metrics::wal_synced`] |
//! | `etcd_disk_wal_write_duration_seconds`, `_write_bytes_total` | [`Metrics::wal_synced`] |
//! | commits, checkpoints, compactions | [`Metrics::measure`] |
//! | applied changes | [`Metrics::published`] |
//! | `grpc_server_*`, `etcd_network_*` | the counters of threads and peers, [`Sources`] |
//! | `etcd_server_health_success`, `_health_failures` | [`Metrics::checked`] |
//! | `etcd_server_healthcheck`, `_healthchecks_total` | [`Metrics::checked`] |
//! | `etcd_server_id`, `etcd_server_version` | [`Metrics::new`] |
//! | `etcd_cluster_version` | [`Metrics::set_cluster_version`] |
//! | `holdfast_write_phase_seconds`, `holdfast_slow_writes_total` | [`Metrics::measure`] |
//! | `holdfast_elections_won_total`, `_leaderships_lost_total` | [`Metrics::observe`] |
//! | `holdfast_slow_disk_offers_total` | [`Metrics::observe`] |
//! | `holdfast_damage*`, `holdfast_scrub_*` | [`Metrics::observe`] |
//! | `holdfast_withdrawn`, `holdfast_finding` | [`Metrics::observe`] |
//! | `holdfast_disk_*` | the file systems, when rendered |
//! | `holdfast_replacements_*` | the leader's events of replacements |
//! | `holdfast_watch_lag_*` | [`Metrics::set_edges`] |
//! | `holdfast_delays_total`, `_waiting_writes` and others of that kind | `Metrics::set_delays` |
//! | `holdfast_prefix_*` | [`Metrics::set_edges`], [`Metrics::set_parts`] |
//! | `holdfast_tls_*` | certificates and handshakes, when rendered |
//! | `holdfast_memory_*`, `holdfast_cache_*` | [`Metrics::set_store`], [`MemorySources`] |
//! | `holdfast_archive_*` | the archive, when rendered |
//! | `process_*`, `os_fd_limit`, `os_fd_used` | `/proc`, when rendered |
//!
//! Laws:
//!  1. Every series listed above exists from the start, except for those that are labelled by a
//!     check, a peer or a request.
//!  2. A counter never goes down; names and types are etcd's, gauges named `_total` included.
//!  3. Serving clients never waits for a scrape: each thread counts in its own memory, and the
//!     scrape reads that. Most of the metrics text is written on another thread than the driver's.
//!
//! No request takes a lock or reads the clock for a metric. The times of calls and of log entries
//! come from the times at which a turn or a read of a socket begins and ends.
//!
//! Worked example: each new leader, the first included, adds 1 to
//! `etcd_server_leader_changes_seen_total`. Losing the leader adds nothing.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::response::{Alarm, Event};
use holdfast_core::api::status::{Role, Status};
use holdfast_core::id::{MemberId, Revision};
use holdfast_core::node::Replacement;
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;
use holdfast_member::archive::Archive;
use holdfast_member::config::MemberConfig;
use holdfast_member::edge::{EdgeCounts, reported_size};
use holdfast_member::identity::Hex;
use holdfast_member::peers::Peers;
use holdfast_member::telemetry::observer::TurnTimes;
use holdfast_net::grpc::tally::CallStatistics as CallTallies;
use holdfast_net::wire::SERVER_VERSION;
use holdfast_settings::config::{Config, FeatureGates, GATES};
use holdfast_storage::disk::Disk;
use holdfast_tls::Tallies;

mod ages;
mod attention;
mod calls;
mod damage;
mod leadership;
mod memory;
mod peers;
mod phases;
mod prefixes;
mod process;
mod recent;
mod tls;
mod work;

use holdfast_member::telemetry::delays::Delays;
use holdfast_member::telemetry::prefix_usage;
pub use holdfast_member::telemetry::prefix_usage::PrefixUsage;
use holdfast_member::telemetry::series::{Counter, Exposition};

use ages::Ages;
use attention::Attention;
use damage::Damage;
use leadership::Leadership;
pub use memory::MemorySources;
pub use memory::{HEAP, Heap};
use phases::Phases;
pub use prefixes::{Part, largest};
pub use prefixes::{after, between};
pub use process::resident_bytes;
use work::Work;

/// The counters that other parts of a member keep. They are read for each scrape.
pub struct Sources {
    /// The call counters of each thread.
    pub calls: Vec<Arc<CallTallies>>,
    /// The connections to peers, with their counters.
    pub peers: Weak<Peers>,
    pub archive: Option<Rc<RefCell<Archive>>>,
}

/// The data for the long part of the metrics text: thousands of lines about calls and the process.
pub struct Rest {
    calls: Vec<Arc<CallTallies>>,
    extensive: bool,
    disk: Option<Arc<dyn Disk>>,
}

impl Rest {
    pub fn render(&self, out: &mut String) {
        let mut exposition = Exposition::new(out);
        if !self.calls.is_empty() {
            calls::render(&mut exposition, &self.calls, self.extensive);
        }
        process::render(&mut exposition);
        if let Some(disk) = &self.disk {
            attention::render_space(&mut exposition, &**disk);
        }
    }
}

/// The state of the store, for the gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreFacts {
    pub revision: Revision,
    /// The revision of the last compaction.
    pub compacted: Revision,
    /// Live keys.
    pub keys: u64,
    /// Bytes of the data, including old revisions.
    pub size_bytes: u64,
    /// The part of `size_bytes` that is not garbage.
    pub size_in_use_bytes: u64,
    /// The quota in force; negative without one.
    pub quota_bytes: i64,
    /// How often users and roles have changed.
    pub auth_revision: u64,
    /// The memory of the key index.
    pub index_bytes: u64,
    /// The memory of the values that no checkpoint has saved yet.
    pub unsaved_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Health,
    Livez(&'static str),
    Readyz(&'static str),
}

/// All metrics of a member. They are plain cells, so only one thread can use them.
#[derive(Default)]
pub struct Metrics {
    member: MemberId,
    sources: OnceCell<Sources>,
    /// `--metrics extensive`
    extensive: bool,
    /// `--metrics-key-names`
    pub has_key_names: bool,
    heartbeat: Option<Duration>,
    gates: Option<FeatureGates>,
    work: Work,
    pub(crate) phases: Phases,
    pub leadership: Leadership,
    pub damage: Damage,
    replacements_begun: Counter,
    replacements_finished: Counter,
    pub(crate) ages: Ages,
    /// When the last turn ended.
    now: Cell<Instant>,
    edges: Cell<EdgeCounts>,
    prefix_usage: RefCell<Vec<PrefixUsage>>,
    delays: RefCell<Delays>,
    parts: RefCell<Vec<Part>>,
    /// Number of requests for the metrics text.
    scrapes: Counter,
    cluster_version: RefCell<Option<String>>,
    leader: Cell<Option<MemberId>>,
    /// The status after the last turn.
    status: Cell<Status>,
    leader_changes: Counter,
    failed: Counter,
    lease_expired: Counter,
    lease_renewed: Counter,
    store: Cell<StoreFacts>,
    alarms: RefCell<Vec<Alarm>>,
    wal_bytes: Counter,
    health: [Counter; 2],
    checks: RefCell<BTreeMap<Check, CheckCounts>>,
    pub tls: Vec<(&'static str, Arc<Tallies>)>,
    pub memory: Option<MemorySources>,
    pub attention: Attention,
    disk: Option<Arc<dyn Disk>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct CheckCounts {
    last_passed: bool,
    passed: u64,
    failed: u64,
}

impl Metrics {
    pub fn new(member: MemberId) -> Metrics {
        Metrics { member, ..Metrics::default() }
    }

    /// Counts damage that was repaired before the start.
    pub fn count_repairs(&self, places: u64) {
        self.damage.found.add(places);
        self.damage.repaired.add(places);
    }

    /// The metrics of a member that runs on `disk`.
    pub fn of(
        config: &Config,
        member: &MemberConfig,
        memory: MemorySources,
        disk: Arc<dyn Disk>,
    ) -> Metrics {
        Metrics {
            tls: member.tls.tallies(),
            memory: Some(memory),
            disk: Some(disk),
            extensive: config.extensive_metrics,
            has_key_names: config.metrics_key_names,
            heartbeat: Some(config.limits.heartbeat),
            gates: Some(config.feature_gates.clone()),
            work: Work::new(config.slow.apply),
            ..Metrics::new(member.boot.member)
        }
    }

    /// Sets the sources. Call it once.
    pub fn read_from(&self, sources: Sources) {
        assert!(self.sources.set(sources).is_ok(), "a member has its sources once");
    }

    /// How long the archive has lacked a change that this member should write to it.
    pub fn archive_lag(&self) -> Option<Duration> {
        Some(self.sources.get()?.archive.as_ref()?.borrow().lag(self.now.get()))
    }

    pub(crate) fn calls(&self) -> &[Arc<CallTallies>] {
        self.sources.get().map_or(&[], |sources| &sources.calls)
    }

    pub fn peers(&self) -> Option<Rc<Peers>> {
        self.sources.get()?.peers.upgrade()
    }

    /// Takes the changes that were published, and the newest revision.
    pub fn published(&self, now: Instant, revision: Revision, events: &[Event]) {
        self.work.applied(events);
        self.ages.note(now, revision);
    }

    /// Records the times of the last observed turn. Returns how late a leader's heartbeats are, if
    /// they are late.
    pub fn measure(&self, status: &Status, turn: &TurnTimes) -> Option<Duration> {
        let peers = self.peers().map_or(0, |peers| peers.connected());
        let late = self.work.measure(status, turn, self.heartbeat.filter(|_| peers > 0));
        self.phases.turned(status, turn);
        self.now.set(turn.ended);
        late
    }

    pub fn now(&self) -> Instant {
        self.now.get()
    }

    /// Takes the status and the facts of a turn of the driver.
    pub fn observe(&self, status: &Status, facts: &[Fact]) {
        self.status.set(*status);
        self.attention.observe(status, facts);
        let is_connected =
            |peer: MemberId| self.peers().is_some_and(|peers| peers.is_connected(peer));
        for fact in facts {
            self.leadership.record(self.member, fact, &is_connected);
            self.work.count_fact(status.role, fact);
            self.damage.record(fact);
            match fact {
                Fact::LeaderChanged { leader, .. } => {
                    let before = self.leader.replace(*leader);
                    self.leader_changes.add(u64::from(leader.is_some() && before != *leader));
                }
                Fact::ProposalsFailed { commands } => self.failed.add(*commands as u64),
                Fact::LeaseExpired { .. } => self.lease_expired.add(1),
                Fact::LeaseRenewed { .. } => self.lease_renewed.add(1),
                Fact::Replacement(Replacement::Begun { .. }) => self.replacements_begun.add(1),
                Fact::Replacement(Replacement::Finished { .. }) => {
                    self.replacements_finished.add(1)
                }
                _ => {}
            }
        }
    }

    /// Whether the member cannot serve all its data because of damage.
    pub fn lacks_data(&self) -> bool {
        self.damage.lacks_data.get()
    }

    /// Whether this member's disk is full, and the cluster continues without it.
    pub fn is_spared(&self) -> bool {
        self.damage.is_spared.get()
    }

    pub fn set_store(&self, facts: StoreFacts) {
        self.store.set(facts);
    }

    pub fn set_alarms(&self, alarms: Vec<Alarm>) {
        *self.alarms.borrow_mut() = alarms;
    }

    /// Sets the counters of all edges, and the samples of their requests.
    pub fn set_edges(&self, counts: EdgeCounts, prefix_usage: Vec<PrefixUsage>) {
        self.edges.set(counts);
        *self.prefix_usage.borrow_mut() = prefix_usage;
    }

    pub fn set_delays(&self, delays: Delays) {
        *self.delays.borrow_mut() = delays;
    }

    pub fn set_parts(&self, parts: Vec<Part>) {
        *self.parts.borrow_mut() = parts;
    }

    /// Counts a durable write of the log, with its size and the duration of write and sync.
    pub fn wal_synced(&self, bytes: u64, took: Duration) {
        self.wal_bytes.add(bytes);
        self.work.wal_fsync.observe(took.as_secs_f64());
    }

    /// Sets the cluster's version, such as `3.7`.
    pub fn set_cluster_version(&self, version: &str) {
        *self.cluster_version.borrow_mut() = Some(version.to_owned());
    }

    pub fn checked(&self, check: Check, passed: bool) {
        if check == Check::Health {
            return self.health[usize::from(!passed)].add(1);
        }
        let mut checks = self.checks.borrow_mut();
        let counts = checks.entry(check).or_default();
        counts.last_passed = passed;
        counts.passed += u64::from(passed);
        counts.failed += u64::from(!passed);
    }

    /// Appends the metrics text, except the parts from [`Metrics::rest`] and [`Metrics::render_usage`].
    pub fn render(&self, out: &mut String) {
        let mut exposition = Exposition::new(out);
        self.render_server(&mut exposition);
        process::render_driver(&mut exposition);
        self.render_store(&mut exposition);
        self.delays.borrow().render(&mut exposition);
        if let Some(sources) = &self.memory {
            memory::render(&mut exposition, sources, &self.store.get());
        }
        self.render_watches(&mut exposition);
        self.render_archive(&mut exposition);
        self.render_checks(&mut exposition);
        self.work.render(&mut exposition);
        self.phases.render(&mut exposition);
        self.leadership.render(&mut exposition);
        self.damage.render(&mut exposition);
        self.attention.render(&mut exposition);
        self.render_replacements(&mut exposition);
        if let Some(peers) = self.peers() {
            peers::render(&mut exposition, self.member, &peers);
        }
        tls::render(&mut exposition, &self.tls);
    }

    /// Appends the largest prefixes and their users, with names of keys and of users.
    pub fn render_usage(&self, out: &mut String) {
        let mut exposition = Exposition::new(out);
        prefixes::render(&mut exposition, &self.parts.borrow());
        prefix_usage::render(&mut exposition, &self.prefix_usage.borrow());
        self.delays.borrow().render_flows(&mut exposition);
    }

    /// The rest of the metrics text, which takes longer and can be written on any thread.
    pub fn rest(&self) -> Rest {
        Rest { calls: self.calls().to_vec(), extensive: self.extensive, disk: self.disk.clone() }
    }

    fn render_server(&self, exposition: &mut Exposition<'_>) {
        let status = self.status.get();
        let info = |label: &str, value: &str| format!("{{{label}=\"{value}\"}}");
        let id = info("server_id", &Hex::from(self.member).to_string());
        exposition.gauge("etcd_server_id", "This member's id, as a label.").labelled(&id, 1);
        exposition
            .gauge("etcd_server_version", "The version served, as a label.")
            .labelled(&info("server_version", SERVER_VERSION), 1);
        exposition
            .gauge("holdfast_version", "Holdfast's own version, as a label.")
            .labelled(&info("version", env!("CARGO_PKG_VERSION")), 1);
        if let Some(version) = &*self.cluster_version.borrow() {
            exposition
                .gauge("etcd_cluster_version", "The cluster's version, as a label.")
                .labelled(&info("cluster_version", version), 1);
        }
        if let Some(FeatureGates(gates)) = &self.gates {
            let mut family =
                exposition.gauge("etcd_server_feature_enabled", "Feature gates that are on.");
            for (gate, is_on) in GATES.iter().zip(gates) {
                let labels = format!("{{name=\"{}\",stage=\"{}\"}}", gate.name, gate.stage);
                family.labelled(&labels, u64::from(*is_on));
            }
        }
        exposition
            .gauge("etcd_server_has_leader", "Whether a leader is known.")
            .value(u8::from(status.leader.is_some()));
        exposition
            .gauge("etcd_server_is_leader", "Whether this member leads.")
            .value(u8::from(status.role == Role::Leader));
        exposition
            .gauge("etcd_server_is_learner", "Whether this member has no vote.")
            .value(u8::from(status.role == Role::Learner));
        exposition
            .counter("etcd_server_leader_changes_seen_total", "Leaders seen, the first included.")
            .value(self.leader_changes.get());
        exposition
            .gauge("etcd_server_proposals_committed_total", "Highest committed log index.")
            .value(status.commit.0);
        exposition
            .gauge("etcd_server_proposals_applied_total", "Highest applied log index.")
            .value(status.applied.index.0);
        exposition
            .gauge("etcd_server_proposals_pending", "Proposals not yet answered.")
            .value(status.pending);
        exposition
            .counter("etcd_server_proposals_failed_total", "Proposals that failed.")
            .value(self.failed.get());
        exposition
            .counter("etcd_debugging_server_lease_expired_total", "Leases found expired.")
            .value(self.lease_expired.get());
        exposition
            .counter("etcd_debugging_lease_renewed_total", "Leases renewed by this leader.")
            .value(self.lease_renewed.get());
    }

    fn render_store(&self, exposition: &mut Exposition<'_>) {
        let store = self.store.get();
        exposition
            .gauge("etcd_debugging_mvcc_current_revision", "The newest revision.")
            .value(store.revision.0);
        exposition
            .gauge("etcd_debugging_mvcc_compact_revision", "Where history begins.")
            .value(store.compacted.0);
        exposition.gauge("etcd_debugging_mvcc_keys_total", "Live keys.").value(store.keys);
        exposition
            .gauge("etcd_debugging_auth_revision", "How often users and roles have changed.")
            .value(store.auth_revision);
        exposition
            .gauge("etcd_mvcc_db_total_size_in_bytes", "Bytes of data and history.")
            .value(reported_size(store.size_bytes));
        exposition
            .gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Of these, bytes not garbage.")
            .value(reported_size(store.size_in_use_bytes));
        exposition
            .gauge("etcd_server_quota_backend_bytes", "Bytes beyond which writes are refused.")
            .value(store.quota_bytes);
        let alarms = self.alarms.borrow();
        if !alarms.is_empty() {
            let mut family =
                exposition.gauge("etcd_debugging_server_alarms", "Alarms that are up.");
            for Alarm { member, kind } in &*alarms {
                let (id, kind) = (Hex::from(*member), kind.name());
                family.labelled(&format!("{{server_id=\"{id}\",alarm_type=\"{kind}\"}}"), 1);
            }
        }
        let help = "Write and sync of a batch of the log, which are one order to the disk.";
        for name in ["etcd_disk_wal_fsync_duration_seconds", "etcd_disk_wal_write_duration_seconds"]
        {
            exposition.histogram(name, help).buckets(&self.work.wal_fsync);
        }
        exposition
            .gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log.")
            .value(self.wal_bytes.get());
    }

    fn render_watches(&self, exposition: &mut Exposition<'_>) {
        let EdgeCounts { watched, indexes } = self.edges.get();
        exposition
            .gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.")
            .value(watched.streams);
        exposition
            .gauge("etcd_debugging_mvcc_watcher_total", "Watchers of all streams.")
            .value(watched.watchers);
        exposition
            .gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that read history.")
            .value(watched.behind);
        let (newest, now) = (self.store.get().revision, self.now.get());
        let lag = watched.oldest.map_or(0, |oldest| (newest.0 - oldest.0 + 1).max(0));
        let help = "Revisions that the slowest watcher has still to be given or to look at.";
        exposition.gauge("holdfast_watch_lag_revisions", help).value(lag);
        let age = watched.oldest.map_or(Duration::ZERO, |oldest| self.ages.of(now, oldest));
        let help = "Time since the first of them was written.";
        exposition.gauge("holdfast_watch_lag_seconds", help).value(age.as_secs_f64());
        let help = "Read indexes that did not come in time, or were refused.";
        exposition.counter("etcd_server_read_indexes_failed_total", help).value(indexes.failed);
        exposition
            .counter("etcd_server_slow_read_indexes_total", "Read indexes that took over 500 ms.")
            .value(indexes.slow + indexes.failed);
        let help = "How long reads waited for the leader to be confirmed; those that came together wait as one.";
        let mut family = exposition.family("holdfast_read_index_seconds", help, "summary");
        family.total(indexes.took.as_secs_f64(), indexes.good);
    }

    fn render_archive(&self, exposition: &mut Exposition<'_>) {
        let Some(archive) = self.sources.get().and_then(|sources| sources.archive.as_ref()) else {
            return;
        };
        let archive = archive.borrow();
        let counts = archive.counts();
        let help = "How long the archive has lacked a change that this member is to write.";
        exposition
            .gauge("holdfast_archive_lag_seconds", help)
            .value(archive.lag(self.now.get()).as_secs_f64());
        let help =
            "Times that this member has found a gap in the archive, or has found it emptied.";
        exposition.counter("holdfast_archive_gaps_total", help).value(counts.gaps);
        exposition
            .counter("holdfast_archive_failures_total", "Requests to the archive that have failed.")
            .value(counts.failures);
        let help = "Requests to delete objects of the archive that have failed.";
        exposition
            .counter("holdfast_archive_failed_deletes_total", help)
            .value(counts.failed_deletes);
        exposition
            .counter("holdfast_archive_objects_total", "Objects written to the archive.")
            .value(counts.objects);
        exposition.counter("holdfast_archive_bytes_total", "Their bytes.").value(counts.bytes);
    }

    fn render_replacements(&self, exposition: &mut Exposition<'_>) {
        let (begun, finished) = (self.replacements_begun.get(), self.replacements_finished.get());
        let help = "Replacements of members without data that this member has begun as the leader.";
        exposition.counter("holdfast_replacements_begun_total", help).value(begun);
        let help =
            "Replacements of members without data that this member has finished as the leader.";
        exposition.counter("holdfast_replacements_finished_total", help).value(finished);
    }

    fn render_checks(&self, exposition: &mut Exposition<'_>) {
        // The current scrape is in flight, and counts as answered only in the next scrape.
        let scrapes = self.scrapes.get();
        self.scrapes.add(1);
        exposition
            .counter("promhttp_metric_handler_requests_total", "Scrapes, by HTTP status.")
            .labelled("{code=\"200\"}", scrapes);
        exposition
            .gauge("promhttp_metric_handler_requests_in_flight", "Scrapes that are served now.")
            .value(1);
        exposition
            .counter("etcd_server_health_success", "Times /health was true.")
            .value(self.health[0].get());
        exposition
            .counter("etcd_server_health_failures", "Times /health was false.")
            .value(self.health[1].get());
        let checks = self.checks.borrow();
        if checks.is_empty() {
            return;
        }
        let mut family =
            exposition.gauge("etcd_server_healthcheck", "Whether the check last passed.");
        for (check, counts) in &*checks {
            family.labelled(&format!("{{{}}}", check.labels()), u64::from(counts.last_passed));
        }
        let mut family = exposition.counter("etcd_server_healthchecks_total", "Checks by outcome.");
        for (check, counts) in &*checks {
            for (status, count) in [("error", counts.failed), ("success", counts.passed)] {
                family.labelled(&format!("{{{},status=\"{status}\"}}", check.labels()), count);
            }
        }
    }
}

impl Check {
    fn labels(self) -> String {
        let (kind, name) = match self {
            Check::Health => ("health", "health"),
            Check::Livez(name) => ("livez", name),
            Check::Readyz(name) => ("readyz", name),
        };
        format!("type=\"{kind}\",name=\"{name}\"")
    }
}

#[cfg(test)]
mod tests;
