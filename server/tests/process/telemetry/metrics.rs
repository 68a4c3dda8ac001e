//! Tests the metrics of a working cluster: everything that etcd's alerts and dashboards use, and
//! every name in docs/monitoring/METRICS.md with its type, labels and buckets.
//!
//! Another test, which has three members anyway, calls [`load`] and [`check`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use pb::request_op::Request::{RequestPut, RequestRange};
use pb::{KvClient, LeaseClient};
use tonic::transport::Channel;

use crate::api::streams::{Renewing, Watching, watch};
use crate::proto::etcdserverpb as pb;
use crate::rig::{Server, ctl, delete, get, has_all, http_get, put, txn};

/// The series that etcd's alert rules and dashboards use: the name, a part of the labels, and the
/// least value on a member that has done some work.
const ASKED: &[(&str, &str, f64)] = &[
    ("etcd_server_has_leader", "", 1.0),
    ("etcd_server_leader_changes_seen_total", "", 1.0),
    ("etcd_server_proposals_committed_total", "", 100.0),
    ("etcd_server_proposals_applied_total", "", 100.0),
    ("etcd_server_proposals_pending", "", 0.0),
    ("etcd_server_proposals_failed_total", "", 0.0),
    ("etcd_server_quota_backend_bytes", "", 1e6),
    ("etcd_mvcc_db_total_size_in_bytes", "", 1000.0),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", "", 1000.0),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", "le=\"+Inf\"", 50.0),
    ("etcd_disk_backend_commit_duration_seconds_bucket", "le=\"+Inf\"", 50.0),
    ("etcd_network_client_grpc_received_bytes_total", "", 1000.0),
    ("etcd_network_client_grpc_sent_bytes_total", "", 1000.0),
    ("etcd_network_peer_sent_bytes_total", "To=\"", 1000.0),
    ("etcd_network_peer_received_bytes_total", "From=\"", 1000.0),
    ("etcd_network_peer_sent_failures_total", "To=\"", 0.0),
    ("etcd_network_peer_round_trip_time_seconds_bucket", "To=\"", 0.0),
    ("etcd_network_peer_round_trip_time_seconds_count", "To=\"", 1.0),
    ("process_resident_memory_bytes", "", 1e6),
    (
        "grpc_server_started_total",
        "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"",
        ROUNDS as f64,
    ),
    (
        "grpc_server_handled_total",
        "grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"",
        ROUNDS as f64,
    ),
    (
        "grpc_server_handled_total",
        "grpc_code=\"InvalidArgument\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\"",
        1.0,
    ),
    (
        "grpc_server_handled_total",
        "grpc_code=\"Unavailable\",grpc_method=\"Range\",grpc_service=\"etcdserverpb.KV\"",
        0.0,
    ),
    (
        "grpc_server_started_total",
        "grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"",
        1.0,
    ),
    (
        "grpc_server_started_total",
        "grpc_method=\"LeaseKeepAlive\",grpc_service=\"etcdserverpb.Lease\",grpc_type=\"bidi_stream\"",
        1.0,
    ),
    (
        "grpc_server_handling_seconds_bucket",
        "grpc_method=\"Range\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\",le=\"10\"",
        ROUNDS as f64,
    ),
    // Holdfast's own.
    ("holdfast_write_phase_seconds_count", "phase=\"apply\"", 10.0),
    ("holdfast_write_phase_seconds_count", "phase=\"disk\"", 10.0),
    ("holdfast_prefix_keys", "prefix=\"", 1.0),
    ("holdfast_prefix_bytes", "prefix=\"", 1.0),
    ("holdfast_watch_lag_seconds", "", 0.0),
];

/// Number of puts, and of ranges, at each member.
const ROUNDS: usize = 60;

/// Makes every kind of call that these metrics count, at each member.
pub(crate) async fn load(channels: &[Channel], ports: &[u16]) {
    for (at, channel) in channels.iter().enumerate() {
        let mut kv = KvClient::new(channel.clone());
        let (mut watching, _) = Watching::open(channel.clone(), watch("/m/a/x", 0)).await;
        for round in 0..ROUNDS {
            kv.put(put("/m/a/x", &round.to_string())).await.expect("is put");
            kv.range(get("/m/a/x")).await.expect("is read");
            if round == ROUNDS / 2 {
                // A scrape between the calls.
                http_get(ports[at], "/metrics");
            }
        }
        watching.events(ROUNDS).await;
        kv.put(put("", "no key")).await.expect_err("it has no key");
        kv.txn(txn([RequestPut(put("/m/b/y", "1"))])).await.expect("is put");
        kv.txn(txn([RequestRange(get("/m/b/y"))])).await.expect("is read");
        kv.delete_range(delete("/m/a/x")).await.expect("is removed");
        let id = 100 + at as i64;
        let asked = pb::LeaseGrantRequest { id, ttl: 60 };
        LeaseClient::new(channel.clone()).lease_grant(asked).await.expect("is granted");
        Renewing::open(channel, "", id).await.next().await;
        http_get(ports[at], "/readyz");
    }
}

/// Checks the metrics text of each member.
pub(crate) fn check(ports: &[u16]) {
    for port in ports {
        let page = Page::of(*port);
        for (name, labels, least) in ASKED {
            let series = page.series.iter().filter(|(series, _)| {
                let (own, rest) = series.split_once('{').unwrap_or((series, ""));
                own == *name && rest.contains(labels)
            });
            let most = series.map(|(_, value)| *value).reduce(f64::max);
            assert!(most.is_some_and(|most| most >= *least), "{name}{{{labels}}}: {most:?}");
        }
        page.is_as_documented();
        for file in ["dashboard.json", "alerts.yml"] {
            page.has_all_of(file);
        }
    }
}

/// The prefixes of metrics that only some members have.
const OF_OTHERS: [&str; 3] = ["holdfast_tls_", "holdfast_archive_", "etcd_debugging_server_alarms"];

fn manual(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/monitoring").join(file);
    std::fs::read_to_string(path).expect("the manual has it")
}

struct Page {
    types: BTreeMap<String, String>,
    series: BTreeMap<String, f64>,
}

impl Page {
    fn of(port: u16) -> Page {
        let answer = http_get(port, "/metrics");
        let (head, text) = answer.split_once("\r\n\r\n").expect("a head and a body");
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
        let (mut types, mut series) = (BTreeMap::new(), BTreeMap::new());
        for line in text.lines() {
            if let Some(of) = line.strip_prefix("# TYPE ") {
                let (name, kind) = of.split_once(' ').expect("a name and a type");
                types.insert(name.to_owned(), kind.to_owned());
            } else if !line.starts_with('#') {
                let (name, value) = line.rsplit_once(' ').expect("a series and a value");
                let value = value.parse().unwrap_or_else(|_| panic!("no number: {line}"));
                assert!(series.insert(name.to_owned(), value).is_none(), "twice: {line}");
            }
        }
        Page { types, series }
    }

    /// The label names and the bucket bounds of a metric.
    fn shape(&self, name: &str) -> (BTreeSet<String>, Vec<f64>) {
        let (mut labels, mut bounds) = (BTreeSet::new(), BTreeSet::new());
        let bucket = format!("{name}_bucket");
        for series in self.series.keys() {
            let (own, rest) = series.split_once('{').unwrap_or((series, ""));
            if own != name && own != bucket {
                continue;
            }
            for pair in rest.trim_end_matches('}').split("\",").filter(|pair| !pair.is_empty()) {
                let (label, value) = pair.split_once("=\"").expect("a label and its value");
                match label {
                    "le" => bounds.insert(value.trim_end_matches('"').to_owned()),
                    _ => labels.insert(label.to_owned()),
                };
            }
        }
        let bounds = bounds.iter().map(|bound| bound.parse().expect("a number"));
        let mut bounds: Vec<f64> = bounds.filter(|bound: &f64| bound.is_finite()).collect();
        bounds.sort_by(f64::total_cmp);
        (labels, bounds)
    }

    /// Checks that the metrics text has all metrics that a file of the manual uses, except for
    /// those of members with TLS or an archive.
    fn has_all_of(&self, file: &str) {
        let text = manual(file);
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let names = words.filter(|word| word.starts_with("etcd_") || word.starts_with("holdfast_"));
        let names: BTreeSet<&str> =
            names.filter(|name| !OF_OTHERS.iter().any(|other| name.starts_with(other))).collect();
        assert!(names.len() >= 5, "{names:?}");
        for name in names {
            let parts = ["", "_bucket", "_sum", "_count"];
            let mut families = parts.iter().filter_map(|part| name.strip_suffix(part));
            let known = families.any(|family| self.types.contains_key(family));
            assert!(known, "{file} asks for {name}");
        }
    }

    fn is_as_documented(&self) {
        let table = manual("METRICS.md");
        let mut known = BTreeSet::new();
        for row in table.lines().filter(|line| line.starts_with("| `")) {
            let columns: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
            let [name, kind, labels, buckets, here] = columns[..] else { panic!("{row}") };
            let name = name.trim_matches('`');
            known.insert(name);
            if let Some(reason) = here.strip_prefix("missing: ") {
                assert!(!reason.is_empty() && !self.types.contains_key(name), "{row}");
                continue;
            }
            if !self.types.contains_key(name) && here.starts_with("only while ") {
                continue;
            }
            assert_eq!(self.types.get(name).map(String::as_str), Some(kind), "{row}");
            let wanted = labels.split(", ").filter(|label| !label.is_empty()).map(str::to_owned);
            let wanted: BTreeSet<String> = wanted.collect();
            let (labels, bounds) = self.shape(name);
            assert_eq!(labels, wanted, "{row}");
            assert_eq!(bounds, bounds_of(buckets), "{row}");
        }
        let own = |name: &&String| !name.starts_with("holdfast_") && !known.contains(name.as_str());
        let unknown: Vec<&String> = self.types.keys().filter(own).collect();
        assert!(unknown.is_empty(), "not in the table: {unknown:?}");
    }
}

/// The bounds in a text such as `14 from 0.001`: 14 bounds, each twice the one before.
fn bounds_of(buckets: &str) -> Vec<f64> {
    match buckets.split_once(" from ") {
        Some((count, first)) => {
            let first: f64 = first.parse().expect("a number");
            let count: i32 = count.parse().expect("a number");
            (0..count).map(|power| first * 2f64.powi(power)).collect()
        }
        None if buckets.is_empty() => Vec::new(),
        None => vec![0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0],
    }
}

#[tokio::test]
async fn the_log_the_metrics_and_the_status_have_holdfasts_own_version() {
    let (server, version) = (Server::start("own-version", &[]).await, env!("CARGO_PKG_VERSION"));
    let status = ctl(&server, &["endpoint", "status", "-w", "json"]);
    has_all(&status, &[&format!(r#""HoldfastVersion":"{version}""#), r#""version":"3.7."#]);
    has_all(&ctl(&server, &["endpoint", "status", "-w", "table"]), &["HOLDFAST VERSION", version]);
    let metrics = server.page("/metrics");
    has_all(&metrics, &[&format!(r#"holdfast_version{{version="{version}"}} 1"#)]);
    has_all(&server.said(), &[&format!(r#""holdfast_version":"{version}""#)]);
}
