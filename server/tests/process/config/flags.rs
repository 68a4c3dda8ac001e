//! Tests of etcd's flags with the real binary: their effects, their variables and their refusals.
//!
//! Leaves out the table of all spellings and refusals (`server/settings/src/config/tests.rs`). How
//! much a compaction does per turn cannot be seen from outside:
//! `core/tests/scripts/compaction/physical` tests it.

use std::fs;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use pb::LeaseClient;
use pb::request_op::Request;
use tonic::Code;

use crate::api::streams::{Watching, leases, watch};
use crate::proto::etcdserverpb as pb;
use crate::rig::{
    Cluster, READY, Server, binary, free_port, get, has_all, holdfast, http_get, listing, lossy,
    parsed, put, put_all, read, refused, scratch, txn, within,
};

/// Elections and leases at five times their default pace.
const FAST: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=200"];

fn puts(count: usize) -> pb::TxnRequest {
    txn((0..count).map(|at| Request::RequestPut(put(&format!("k{at}"), "1"))))
}

async fn bounds(server: &Server, bytes: usize, ops: usize) {
    let mut kv = server.kv().await;
    let sized = |len| pb::PutRequest { value: vec![b'x'; len].into(), ..put("a", "") };
    kv.put(sized(bytes - 100)).await.expect("is within the bound");
    let text = "etcdserver: request is too large";
    refused(kv.put(sized(bytes + 1)).await, Code::InvalidArgument, text);
    kv.txn(puts(ops)).await.expect("is within the bound");
    let text = "etcdserver: too many operations in txn request";
    refused(kv.txn(puts(ops + 1)).await, Code::InvalidArgument, text);
}

#[tokio::test]
async fn a_bound_of_0_operations_leaves_only_empty_transactions() {
    let server = Server::start("no-ops", &["--max-request-bytes=1000", "--max-txn-ops=0"]).await;
    bounds(&server, 1000, 0).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn flags_take_one_or_two_dashes_and_equals_or_a_space_and_the_last_value_wins() {
    let given = ["-max-request-bytes", "10", "--max-txn-ops=9", "-max-txn-ops=3"];
    let server =
        Server::start("syntax", &[&given[..], &["--max-request-bytes=1000"]].concat()).await;
    bounds(&server, 1000, 3).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn variables_set_flags_and_unknown_ones_cause_a_warning() {
    let mut server = Server::prepare("variables", &[]);
    let data = server.layout.dir.join("elsewhere");
    let peer = server.peer_url(0);
    let client = server.layout.client_url(0);
    let variables = [
        ("ETCD_NAME", "m9"),
        ("ETCD_DATA_DIR", data.to_str().expect("is text")),
        ("ETCD_LISTEN_CLIENT_URLS", &client),
        ("ETCD_ADVERTISE_CLIENT_URLS", &client),
        ("ETCD_LISTEN_PEER_URLS", &peer),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", &peer),
        ("ETCD_MAX_REQUEST_BYTES", "1000"),
        ("ETCD_MAX_TXN_OPS", "3"),
        ("ETCD_QUOTA_BACKEND_BYTES", "4096"),
        ("ETCD_NO_SUCH_FLAG", "1"),
        ("ETCD_INITIAL_CLUSTER", ""),
    ];
    server.start_as(0, holdfast(&[]).envs(variables));
    let said = server.says(READY).await;
    bounds(&server, 1000, 3).await;
    assert!(data.join("member").exists());
    has_all(&said, &[r#""name":"m9""#, "unrecognized environment variable ETCD_NO_SUCH_FLAG"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn flags_without_effect_are_accepted_with_one_warning_each() {
    let said = Server::start("accepted", &["--pre-vote=false"]).await.said();
    let lines = Vec::from_iter(said.lines().filter(|line| line.contains("--pre-vote is accepted")));
    assert_eq!(lines.len(), 1, "{said}");
    has_all(lines[0], &[r#""level":"warn""#, "accepted and has no effect"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_start_with_a_threshold_skips_the_defragmentation() {
    let server = Server::start("defrag", &["--bootstrap-defrag-threshold-megabytes=1"]).await;
    server.says(r#""msg":"Skipping defragmentation""#).await;
}

fn run(args: &[&str], variables: &[(&str, &str)]) -> Output {
    let scratch = scratch("refused-flags");
    let mut command = holdfast(args);
    command.envs(variables.iter().copied()).current_dir(scratch.path());
    let output = command.output().expect("the binary runs");
    assert!(listing(scratch.path()).is_empty(), "nothing is made before the flags are understood");
    output
}

type Refusal =
    (&'static [&'static str], &'static [(&'static str, &'static str)], i32, &'static str);

const REFUSALS: &[Refusal] = &[
    (&["--nonsense"], &[], 2, "flag provided but not defined: -nonsense"),
    (&["--config-file=/no/such"], &[], 1, "--config-file /no/such: the file cannot be read"),
    (&[], &[("ETCD_CONFIG_FILE", "/no/such")], 1, "/no/such: the file cannot be read"),
    (
        &["--v2-deprecation=not-yet"],
        &[],
        2,
        "invalid value \"not-yet\" for flag -v2-deprecation: invalid value \"not-yet\"",
    ),
    (&["--peer-cert-file=x"], &[], 1, "KeyFile and CertFile must both be present[key: , cert: x]"),
    (&["--max-txn-ops=many"], &[], 2, "invalid value \"many\" for flag -max-txn-ops"),
    (&["--proxy=on"], &[], 2, "flag -proxy was removed from etcd in 3.6"),
    (&["--initial-cluster-state=old"], &[], 2, "invalid value, use new or existing"),
    (&["--name=a"], &[("ETCD_NAME", "b")], 1, "conflicting environment variable is shadowed"),
    (&["--heartbeat-interval=250"], &[], 1, "should be at least as 5 times as"),
    (&["--logger=slog"], &[], 1, "unknown logger option \"slog\": use zap"),
    (&["--name=a", "start"], &[], 1, "\"start\" is not a valid flag"),
    (&["--log-outputs=/no/such/folder/log"], &[], 1, "cannot open the log file"),
];

/// Checks the only log line of a process that does not start. Returns the reason in it.
fn last_words(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stderr);
    let line = parsed(&said);
    for key in ["level", "ts", "caller", "msg"] {
        assert!(line[key].as_str().is_some_and(|value| !value.is_empty()), "{key}: {said}");
    }
    line["error"].as_str().unwrap_or_default().to_owned()
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn an_invalid_command_line_ends_with_a_message_and_an_exit_code() {
    for (args, variables, code, sentence) in REFUSALS {
        let output = run(args, variables);
        let said = last_words(&output);
        assert_eq!(output.status.code(), Some(*code), "{args:?}: {said}");
        assert!(said.contains(sentence), "{args:?}: {said}");
        assert!(output.stdout.is_empty(), "{args:?}: {said}");
    }
    for (flag, first) in [("--version", "etcd Version: 3.7."), ("-h", "")] {
        let output = run(&[flag], &[]);
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).starts_with(first), "{output:?}");
    }
}

/// The refusal must come before an import, which etcd cannot go back from.
#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_check_of_certificates_that_cannot_be_enforced_ends_the_start_before_any_file_is_made() {
    let mut cluster = Cluster::prepare("flags-unenforced", 1);
    let urls = format!("--listen-client-urls=https://{}", cluster.layout.client_address(0));
    cluster.start_with(0, &[&urls, "--auto-tls", "--client-cert-auth"]);
    cluster.ends(0, 1, &["--auto-tls admits every client"]);
    assert!(!cluster.layout.data_dir(0).exists());
}

/// The longest time for a command-line tool.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs the binary under another name, in an empty folder that must stay empty. Returns the exit
/// code and the output.
fn called(name: &str, args: &[&str]) -> (Option<i32>, String) {
    let (scratch, bin) = (scratch("called"), scratch("called-bin"));
    std::os::unix::fs::symlink(binary(), bin.path().join(name)).expect("is linked");
    let mut command = Command::new(bin.path().join(name));
    command.args(args).current_dir(scratch.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary runs");
    let start = Instant::now();
    while child.try_wait().expect("it is ours").is_none() && start.elapsed() < PATIENCE {
        std::thread::sleep(Duration::from_millis(5));
    }
    // A server that was started by mistake would run for ever.
    drop(child.kill());
    let output = child.wait_with_output().expect("it has ended");
    assert_eq!(fs::read_dir(scratch.path()).expect("is read").count(), 0, "{name} {args:?}");
    (output.status.code(), lossy(&[output.stdout, output.stderr].concat()))
}

#[test]
fn a_command_line_tool_never_starts_a_server() {
    let calls: [(&str, &[&str], i32, &str); 9] = [
        ("etcdutl", &[], 0, "Usage:\n  etcdutl"),
        ("etcdutl", &["snapshot", "status", "x"], 1, "Error: open x: no such file or directory"),
        ("etcdutl-3.7", &["version"], 0, "etcdutl version: 3.7."),
        ("holdfast", &["util"], 0, "Usage:\n  etcdutl"),
        ("holdfast", &["util", "defrag"], 1, "Error: required flag(s) \"data-dir\" not set"),
        ("etcdctl", &[], 0, "etcdctl"),
        ("etcdctl-3.7", &["version"], 0, "etcdctl version: 3.7."),
        ("holdfast", &["ctl"], 0, "etcdctl"),
        ("etcd", &["get", "a"], 1, "is not a valid flag"),
    ];
    for (name, args, code, text) in calls {
        let (status, said) = called(name, args);
        assert!(status == Some(code) && said.contains(text), "{name} {args:?}: {status:?}, {said}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_cluster_token_determines_the_cluster_id_and_the_member_id() {
    let mut server = Server::prepare("token", &[]);
    let mut seen = Vec::new();
    for token in ["one", "other", "one"] {
        server.layout.flags = vec![format!("--initial-cluster-token={token}")];
        server.restart().await;
        let header = server.read(get("a")).await.header.expect("answers have one");
        seen.push((header.cluster_id, header.member_id));
        server.lose_data(0);
    }
    assert_eq!(seen[0], seen[2]);
    assert!(seen[0].0 != seen[1].0 && seen[0].1 != seen[1].1, "{seen:?}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn checkpoints_come_after_the_configured_number_of_entries() {
    let server = Server::start("snapshot-count", &["--snapshot-count=10"]).await;
    let usual = Server::start("snapshot-usual", &[]).await;
    for server in [&server, &usual] {
        server.put_all((0..40).map(|at| put("a", &at.to_string()))).await;
    }
    server.says("saved snapshot").await;
    assert!(!usual.said().contains("saved snapshot"), "{}", usual.said());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn idle_watches_report_progress_at_the_configured_interval() {
    let server = Server::start("progress", &["--watch-progress-notify-interval=100ms"]).await;
    let create = pb::WatchCreateRequest { progress_notify: true, ..watch("a", 0) };
    let (mut watching, _) = Watching::open(server.channel().await, create).await;
    let start = Instant::now();
    for _ in 0..3 {
        let progress = tokio::time::timeout(Duration::from_secs(20), watching.next()).await;
        let progress = progress.expect("in time");
        assert!(progress.events.is_empty() && !progress.canceled, "{progress:?}");
    }
    assert!(start.elapsed() >= Duration::from_millis(150), "not more often: {:?}", start.elapsed());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn metrics_and_health_are_served_at_more_addresses() {
    let spare = free_port();
    let flag = format!("--listen-metrics-urls=http://127.0.0.1:{spare}");
    let server = Server::start("metrics", &[&flag]).await;
    let metrics = http_get(spare, "/metrics");
    has_all(&metrics, &["HTTP/1.1 200 OK", "\netcd_server_has_leader 1\n"]);
    has_all(&http_get(spare, "/health"), &["HTTP/1.1 200 OK", r#""health":"true""#]);
    has_all(&server.page("/metrics"), &["\netcd_server_has_leader 1\n"]);
}

/// Lets a lease expire, and returns the log written at `level`. Only `debug` logs the expiry.
async fn logged(level: &str) -> String {
    let mut server = Server::prepare(&format!("log-{level}"), &FAST);
    let file = server.layout.dir.join("elsewhere.log");
    let level = format!("--log-level={level}");
    let output = format!("--log-outputs={}", file.display());
    server.layout.flags.extend([level, output, "--logger=zap".to_owned()]);
    server.layout.flags.push("--pre-vote=false".to_owned());
    server.restart().await;
    let mut lease = LeaseClient::new(server.channel().await);
    lease.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 1 }).await.expect("is granted");
    let has_ended = async || leases(&mut lease).await.is_empty();
    within(Duration::from_secs(20), "the lease ends", has_ended).await;
    server.stop().await;
    assert_eq!(server.said(), "", "nothing goes to the default output");
    fs::read_to_string(file).expect("is written")
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_log_has_the_configured_output_and_level() {
    let levels = ["debug", "info", "warn", "error"];
    let [debug, info, warn, error] = levels.map(logged);
    let (debug, info, warn, error) = tokio::join!(debug, info, warn, error);
    for (at, (shown, said)) in levels.into_iter().zip([debug, info, warn, error]).enumerate() {
        assert!(said.lines().all(|line| line.starts_with('{') && line.ends_with('}')), "{said}");
        // The run logs something at each of the first three levels.
        for (other, level) in levels.into_iter().enumerate().take(3) {
            let found = said.contains(&format!(r#"{{"level":"{level}""#));
            assert_eq!(found, other >= at, "{level} under --log-level={shown}: {said}");
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_that_never_syncs_says_so() {
    let mut server = Server::start("no-fsync", &["--unsafe-no-fsync"]).await;
    let warning = "--unsafe-no-fsync: acknowledged writes are lost when the machine loses power";
    has_all(&server.said(), &[warning, "nothing is synced"]);
    server.kv().await.put(put("a", "1")).await.expect("is put");
    server.kill_and_restart().await;
    assert_eq!(server.read(get("a")).await.count, 1, "the end of the process alone loses nothing");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_idle_member_wakes_for_every_heartbeat() {
    let mut woken = Vec::new();
    for (name, flag) in [("fast", "--heartbeat-interval=10"), ("slow", "--heartbeat-interval=500")]
    {
        let flags = [flag, "--election-timeout=5000"];
        let server = Server::start(&format!("heartbeat-{name}"), &flags).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let before = server.process_status("voluntary_ctxt_switches");
        tokio::time::sleep(Duration::from_secs(2)).await;
        woken.push(server.process_status("voluntary_ctxt_switches") - before);
    }
    assert!(woken[0] > 3 * woken[1], "{woken:?} times in two seconds");
}

/// The time until three new members have a leader.
async fn elected(name: &str, flags: &[&str]) -> Duration {
    let start = Instant::now();
    let mut three = Cluster::with_flags(name, 3, flags);
    three.start_missing();
    three.says(0, "elected leader").await;
    start.elapsed()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn elections_wait_for_the_timeout_that_is_set() {
    let fast = elected("elections-fast", &FAST).await;
    let slow = elected("elections-slow", &["--election-timeout=4000"]).await;
    assert!(slow >= Duration::from_secs(4), "nobody stands before the timeout: {slow:?}");
    assert!(fast < slow, "{fast:?} and {slow:?}");
}

/// The log of a member that comes back after it has missed 100 entries and several checkpoints.
async fn caught_up(name: &str, catchup: &str) -> String {
    let given = [&FAST[..], &["--snapshot-count=20", catchup]].concat();
    let mut three = Cluster::with_flags(name, 3, &given);
    three.start_missing();
    three.all_serve().await;
    three.kill(2);
    let mut kv = three.kv(0).await;
    let start = Instant::now();
    let mut acknowledged = 0;
    while acknowledged < 100 {
        // Fails while there is no leader, because the killed member may have been the leader.
        acknowledged += u32::from(kv.put(put("a", &acknowledged.to_string())).await.is_ok());
        assert!(start.elapsed() < Duration::from_secs(60), "two of three do not go on");
    }
    for at in 0..2 {
        three.says(at, "saved snapshot").await;
    }
    three.start(2);
    assert_eq!(read(&three.kv(2).await, get("a")).await.kvs[0].value, "99");
    three.layout.last_lines(2, 10_000)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn old_revisions_are_compacted_after_the_retention() {
    let server = Server::start("auto-compaction", &["--auto-compaction-retention=500ms"]).await;
    let mut kv = server.kv().await;
    put_all(&mut kv, ["1", "2", "3"].map(|value| put("a", value))).await;
    let old = pb::RangeRequest { revision: 2, ..get("a") };
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    let is_refused = async || {
        let answer = kv.range(old.clone()).await;
        answer.inspect_err(|status| assert_eq!(status.message(), compacted)).is_err()
    };
    within(Duration::from_secs(20), "it is compacted", is_refused).await;
    assert_eq!(read(&kv, get("a")).await.kvs[0].value, "3");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn snapshot_catchup_entries_let_a_returning_member_catch_up_without_a_snapshot() {
    let (entries, snapshot) = tokio::join!(
        caught_up("catchup-all", "--snapshot-catchup-entries=5000"),
        caught_up("catchup-none", "--snapshot-catchup-entries=1"),
    );
    assert!(!entries.contains("applied snapshot"), "{entries}");
    assert!(snapshot.contains("applied snapshot"), "{snapshot}");
}

#[test]
fn the_version_names_a_commit_of_the_checkout() {
    let git = |object: &str| {
        let found =
            Command::new("git").args(["--git-dir=../.git", "cat-file", "-t", object]).output();
        found.is_ok_and(|found| found.stdout == b"commit\n")
    };
    if !git("HEAD") {
        return holdfast_storage::test_aids::skipped(
            "the commit in --version needs a checkout of git",
        );
    }
    let output = holdfast(&["--version"]).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.lines().filter_map(|line| line.strip_prefix("Git SHA: ")).any(git), "{text}");
}
