//! Metrics of clients' calls, under the names of gRPC's middleware and of etcd. They are summed up
//! from the [`CallStatistics`] of all threads.
//!
//! Labels are in alphabetical order, as Go's library writes them, because scripts look for whole
//! lines.
//!
//! Worked example:
//! `grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",
//! grpc_type="unary"} 1`. Every method has a line for every code from the start, so that no rate
//! misses its first error.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_member::telemetry::series::{Exposition, Family, escaped};
use holdfast_net::call::{Code, Method};
use holdfast_net::grpc::tally::{
    CODES, CallStatistics, Count, Doubling, GRPC_BOUNDS, Latency, MethodTally, TtlCounts,
};

/// gRPC's names of its codes, by their numbers.
const CODE_NAMES: [&str; CODES] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

type Pick = fn(&MethodTally) -> &Count;

/// Appends the series. With `extensive`, this includes the duration of calls by method.
pub(super) fn render(
    exposition: &mut Exposition<'_>,
    all: &[Arc<CallStatistics>],
    extensive: bool,
) {
    render_middleware(exposition, all);
    if extensive {
        let mut family = exposition
            .histogram("grpc_server_handling_seconds", "From a call's arrival to its end.");
        for method in Method::all() {
            let bounds = GRPC_BOUNDS.as_slice();
            let both = all.iter().map(|one| one.of(method)).flat_map(|of| [&of.good, &of.bad]);
            write(&mut family, &labels(method), bounds, &both.collect::<Vec<_>>());
        }
    }
    render_traffic(exposition, all);
    render_work(exposition, all);
    render_requests(exposition, all);
    render_maintenance(exposition, all);
}

fn render_middleware(exposition: &mut Exposition<'_>, all: &[Arc<CallStatistics>]) {
    let sum = |method, pick: Pick| all.iter().map(|one| pick(one.of(method)).get()).sum::<u64>();
    let counts: [(&'static str, &str, Pick); 3] = [
        ("grpc_server_started_total", "Calls that began.", |of| &of.begun),
        ("grpc_server_msg_received_total", "Messages of clients.", |of| &of.received),
        ("grpc_server_msg_sent_total", "Messages to clients.", |of| &of.sent),
    ];
    for (name, help, pick) in counts {
        let mut family = exposition.counter(name, help);
        for method in Method::all() {
            family.labelled(&format!("{{{}}}", labels(method)), sum(method, pick));
        }
    }
    let mut family =
        exposition.counter("grpc_server_handled_total", "Calls that ended, by their code.");
    for method in Method::all() {
        let labels = labels(method);
        for (code, name) in CODE_NAMES.iter().enumerate() {
            let ended: u64 = all.iter().map(|one| one.of(method).ended[code].get()).sum();
            family.labelled(&format!("{{grpc_code=\"{name}\",{labels}}}"), ended);
        }
    }
}

fn labels(method: Method) -> String {
    let (service, name) = method.path()[1..].split_once('/').expect("a path has two parts");
    let kind = match method {
        _ if method.is_client_stream() => "bidi_stream",
        _ if method.is_stream() => "server_stream",
        _ => "unary",
    };
    format!("grpc_method=\"{name}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")
}

fn render_traffic(exposition: &mut Exposition<'_>, all: &[Arc<CallStatistics>]) {
    let sum =
        |pick: fn(&CallStatistics) -> &Count| all.iter().map(|one| pick(one).get()).sum::<u64>();
    exposition
        .counter("etcd_network_client_grpc_received_bytes_total", "Bytes of clients' messages.")
        .value(sum(|one| &one.received_bytes));
    exposition
        .counter("etcd_network_client_grpc_sent_bytes_total", "Bytes of messages to clients.")
        .value(sum(|one| &one.sent_bytes));
    let mut versions: BTreeMap<&str, [u64; 2]> = BTreeMap::new();
    for (version, counts) in all.iter().flat_map(|one| one.versions.all()) {
        let sums = versions.entry(version).or_default();
        sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    let help = "Calls by the version that the client says its API has.";
    let mut family = exposition.counter("etcd_server_client_requests_total", help);
    for (version, counts) in versions {
        let version = escaped(version);
        for (kind, count) in ["unary", "stream"].iter().zip(counts) {
            let labels = format!("{{client_api_version=\"{version}\",type=\"{kind}\"}}");
            family.labelled(&labels, count);
        }
    }
}

/// Appends the work that calls have requested, as far as etcd has a metric for it.
fn render_work(exposition: &mut Exposition<'_>, all: &[Arc<CallStatistics>]) {
    let good = |method| all.iter().map(|one| one.of(method).good.count()).sum::<u64>();
    exposition.counter("etcd_mvcc_range_total", "Ranges answered.").value(good(Method::Range));
    exposition.counter("etcd_mvcc_txn_total", "Transactions answered.").value(good(Method::Txn));
    let help = "Leases granted through this member.";
    exposition.counter("etcd_debugging_lease_granted_total", help).value(good(Method::LeaseGrant));
    let help = "Leases revoked through this member.";
    exposition.counter("etcd_debugging_lease_revoked_total", help).value(good(Method::LeaseRevoke));
    let events: u64 = all.iter().map(|one| one.events.get()).sum();
    exposition
        .counter("etcd_debugging_mvcc_events_total", "Events sent to watchers.")
        .value(events);
    let mut upto = TtlCounts::default().upto();
    let mut totals = (0.0, 0);
    for ttls in all.iter().map(|one| &one.lease_ttls) {
        for (sum, (bound, count)) in upto.iter_mut().zip(ttls.upto()) {
            *sum = (bound, sum.1 + count);
        }
        let (seconds, count) = ttls.totals();
        totals = (totals.0 + seconds, totals.1 + count);
    }
    exposition
        .histogram("etcd_debugging_lease_ttl_total", "Seconds that leases were asked to live.")
        .distribution("", &upto, totals);
    let help = "Streams that ended in an error.";
    let mut family = exposition.counter("etcd_network_server_stream_failures_total", help);
    for (api, method) in [("lease-keepalive", Method::LeaseKeepAlive), ("watch", Method::Watch)] {
        let harmless = [Code::Ok, Code::Canceled].map(|code| code as usize);
        let ended = all.iter().flat_map(|one| one.of(method).ended.iter().enumerate());
        let failed = ended.filter(|(code, _)| !harmless.contains(code));
        let labels = format!("{{API=\"{api}\",Type=\"receive\"}}");
        family.labelled(&labels, failed.map(|(_, count)| count.get()).sum::<u64>());
    }
}

/// Appends the durations of requests, by etcd's names for their kinds. As in etcd, kinds without a
/// request are left out.
fn render_requests(exposition: &mut Exposition<'_>, all: &[Arc<CallStatistics>]) {
    let help = "From a request's arrival to its answer.";
    let mut family = exposition.histogram("etcd_server_request_duration_seconds", help);
    let bounds = doubling((1_000, 14));
    for (kind, method) in REQUESTS {
        for (success, pick) in OUTCOMES {
            let of: Vec<&Latency> = all.iter().map(|one| pick(one.of(method))).collect();
            write_used(&mut family, &request_labels(kind, success), &bounds, &of);
        }
    }
    for (place, (success, _)) in OUTCOMES.into_iter().enumerate() {
        let of: Vec<&Latency> = all.iter().map(|one| &one.reading_txns[place]).collect();
        write_used(&mut family, &request_labels("ReadonlyTxn", success), &bounds, &of);
    }
    let help = "Ranges, from their arrival to their answer.";
    let mut family = exposition.histogram("etcd_server_range_duration_seconds", help);
    for (success, pick) in OUTCOMES {
        let of: Vec<&Latency> = all.iter().map(|one| pick(one.of(Method::Range))).collect();
        write(&mut family, &format!("success=\"{success}\""), &doubling((100, 20)), &of);
    }
}

fn request_labels(kind: &str, success: bool) -> String {
    format!("success=\"{success}\",type=\"{kind}\"")
}

/// A value of the success label, and the function that selects the matching latencies.
type Outcome = (bool, fn(&MethodTally) -> &Latency);

const OUTCOMES: [Outcome; 2] = [(true, |of| &of.good), (false, |of| &of.bad)];

/// The names in `etcd_server_request_duration_seconds`. `Txn` includes read-only transactions.
const REQUESTS: [(&str, Method); 26] = [
    ("Range", Method::Range),
    ("Put", Method::Put),
    ("DeleteRange", Method::DeleteRange),
    ("Txn", Method::Txn),
    ("Compaction", Method::Compact),
    ("LeaseGrant", Method::LeaseGrant),
    ("LeaseRevoke", Method::LeaseRevoke),
    ("Alarm", Method::Alarm),
    ("Authenticate", Method::Authenticate),
    ("AuthEnable", Method::AuthEnable),
    ("AuthDisable", Method::AuthDisable),
    ("AuthStatus", Method::AuthStatus),
    ("AuthUserAdd", Method::UserAdd),
    ("AuthUserDelete", Method::UserDelete),
    ("AuthUserGet", Method::UserGet),
    ("AuthUserList", Method::UserList),
    ("AuthUserChangePassword", Method::UserChangePassword),
    ("AuthUserGrantRole", Method::UserGrantRole),
    ("AuthUserRevokeRole", Method::UserRevokeRole),
    ("AuthRoleAdd", Method::RoleAdd),
    ("AuthRoleDelete", Method::RoleDelete),
    ("AuthRoleGet", Method::RoleGet),
    ("AuthRoleList", Method::RoleList),
    ("AuthRoleGrantPermission", Method::RoleGrantPermission),
    ("AuthRoleRevokePermission", Method::RoleRevokePermission),
    ("DowngradeInfoSet", Method::Downgrade),
];

fn render_maintenance(exposition: &mut Exposition<'_>, all: &[Arc<CallStatistics>]) {
    let mut histogram = |name, help, method, bounds| {
        let of: Vec<&Latency> = all.iter().map(|one| &one.of(method).good).collect();
        write(&mut exposition.histogram(name, help), "", &doubling(bounds), &of);
    };
    histogram("etcd_mvcc_hash_duration_seconds", "Calls of Hash.", Method::Hash, (10_000, 15));
    let help = "Calls of HashKV.";
    histogram("etcd_mvcc_hash_rev_duration_seconds", help, Method::HashKv, (10_000, 15));
    let help = "Snapshots for clients, from the call to the last byte handed to its connection.";
    histogram("etcd_disk_backend_snapshot_duration_seconds", help, Method::Snapshot, (10_000, 17));
    let help = "Calls of Defragment, which has nothing to do.";
    histogram("etcd_disk_backend_defrag_duration_seconds", help, Method::Defragment, (100_000, 13));
    let open = |one: &Arc<CallStatistics>| {
        let of = one.of(Method::Defragment);
        let ended: u64 = of.ended.iter().map(Count::get).sum();
        of.begun.get().saturating_sub(ended)
    };
    exposition
        .gauge("etcd_disk_defrag_inflight", "Calls of Defragment that are open.")
        .value(all.iter().map(open).sum::<u64>());
}

fn doubling((first, count): Doubling) -> Vec<u64> {
    (0..count).map(|power| first << power).collect()
}

fn write_used(family: &mut Family<'_>, labels: &str, bounds: &[u64], of: &[&Latency]) {
    if of.iter().any(|one| one.count() > 0) {
        write(family, labels, bounds, of);
    }
}

/// Writes the sum of some latencies with these bounds, in microseconds.
fn write(family: &mut Family<'_>, labels: &str, bounds: &[u64], of: &[&Latency]) {
    let upto = |bound: &u64| {
        let count = of.iter().map(|one| one.within(*bound)).sum::<u64>();
        (*bound as f64 / 1e6, count)
    };
    let buckets: Vec<(f64, u64)> = bounds.iter().map(upto).collect();
    // The total is read last. Otherwise a call that ends meanwhile could make a bucket exceed it.
    let count = of.iter().map(|one| one.count()).sum();
    family.distribution(labels, &buckets, (of.iter().map(|one| one.sum_seconds()).sum(), count));
}

/// The index of a code's name in the table must be the code's number.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_their_names() {
        for (code, name) in [
            (Code::Ok, "OK"),
            (Code::Canceled, "Canceled"),
            (Code::ResourceExhausted, "ResourceExhausted"),
            (Code::OutOfRange, "OutOfRange"),
            (Code::Unauthenticated, "Unauthenticated"),
        ] {
            assert_eq!(CODE_NAMES[code as usize], name);
        }
    }

    #[test]
    fn the_calls_of_all_workers_are_one_series() {
        let all = [Arc::new(CallStatistics::default()), Arc::new(CallStatistics::default())];
        for (tallies, count) in all.iter().zip([2, 3]) {
            tallies.of(Method::Put).begun.add(count);
            tallies.of(Method::Put).ended[Code::Unavailable as usize].add(1);
            tallies.of(Method::Put).good.observe(4_500_000);
        }
        let mut text = String::new();
        render(&mut Exposition::new(&mut text), &all, true);
        let put = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
        for line in [
            format!("grpc_server_started_total{{{put}}} 5"),
            format!("grpc_server_handled_total{{grpc_code=\"Unavailable\",{put}}} 2"),
            format!("grpc_server_handled_total{{grpc_code=\"Aborted\",{put}}} 0"),
            format!("grpc_server_handling_seconds_bucket{{{put},le=\"0.005\"}} 2"),
            format!("grpc_server_handling_seconds_sum{{{put}}} 0.009"),
            "etcd_server_request_duration_seconds_bucket{success=\"true\",type=\"Put\",le=\"0.004\"} 0"
                .to_owned(),
            "etcd_server_request_duration_seconds_bucket{success=\"true\",type=\"Put\",le=\"0.008\"} 2"
                .to_owned(),
        ] {
            assert!(text.lines().any(|own| own == line), "no {line} in\n{text}");
        }
        let mut text = String::new();
        render(&mut Exposition::new(&mut text), &all, false);
        assert!(!text.contains("grpc_server_handling_seconds"), "only with --metrics extensive");
    }
}
