//! Tests with tables of command lines, and the configuration or the error that each gives.

mod odd_values;
mod own_names;
pub(super) mod systems;

use super::flags::{FLAGS, Flag, Kind, NEVER_EMPTY, Support, ZERO_IS_DEFAULT};
use super::*;
use crate::log_options::{Level, Output};

type Args = &'static [&'static str];
type Env = &'static [(&'static str, &'static str)];

pub(super) fn parse_with(args: &[&str], env: &[(&str, &str)]) -> Result<Command, ConfigError> {
    parse_on(args, env, &NO_MACHINE)
}

/// Parses on a machine on which every file has this content.
pub(super) fn parse_with_file(
    args: &[&str],
    env: &[(&str, &str)],
    file: &str,
) -> Result<Command, ConfigError> {
    parse_on(args, env, &Machine { read: &|_| Ok(file.into()), ..NO_MACHINE })
}

pub(super) fn parse_on(
    args: &[&str],
    env: &[(&str, &str)],
    machine: &Machine<'_>,
) -> Result<Command, ConfigError> {
    let args = Vec::from_iter(args.iter().map(ToString::to_string));
    let env = Vec::from_iter(env.iter().map(|&(name, value)| (name.into(), value.into())));
    Config::parse_on(&args, &env, machine)
}

pub(super) fn run_with(args: &[&str], env: &[(&str, &str)]) -> Config {
    match parse_with(args, env) {
        Ok(Command::Run(config)) => *config,
        other => panic!("{args:?} {env:?}: {other:?}"),
    }
}

pub(super) fn run(args: &[&str]) -> Config {
    run_with(args, &[])
}

fn refused(args: &[&str], env: &[(&str, &str)]) -> (u8, String) {
    let error = parse_with(args, env).expect_err("is refused");
    (error.exit_code, error.message)
}

fn texts(urls: &[MemberUrl]) -> Vec<&str> {
    urls.iter().map(MemberUrl::as_str).collect()
}

#[test]
fn an_empty_command_line_gives_etcd_s_defaults() {
    let config = run(&[]);
    assert_eq!(config.name, "default");
    assert_eq!(config.data_dir, PathBuf::from("default.etcd"));
    assert_eq!(texts(&config.listen_client), ["http://localhost:2379"]);
    assert_eq!(texts(&config.advertise_client), ["http://localhost:2379"]);
    assert_eq!(texts(&config.listen_peer), ["http://localhost:2380"]);
    assert_eq!(texts(&config.initial_advertise_peer), ["http://localhost:2380"]);
    assert!(config.listen_metrics.is_empty());
    assert_eq!(config.initial_cluster.len(), 1);
    assert_eq!(config.initial_cluster[0].name, "default");
    assert_eq!(config.initial_cluster_state, ClusterState::New);
    assert_eq!(config.initial_cluster_token, "etcd-cluster");
    assert_eq!(config.limits, Limits::default());
    assert_eq!(config.watch_progress_interval, Duration::from_secs(600));
    assert_eq!((config.log.level, &config.log.outputs[..]), (Level::Info, &[Output::Stderr][..]));
    assert!(!config.unsafe_no_fsync);
    assert!(config.warnings.is_empty());
}

/// With an empty value, these flags allow nobody.
const ALLOW_LISTS: [&str; 3] =
    ["client-cert-allowed-hostname", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"];

/// `Values` relies on these properties of the table `FLAGS`.
#[test]
fn defaults_parse_and_no_flag_is_there_twice() {
    let mut names: Vec<&str> = FLAGS.iter().map(|flag| flag.name).collect();
    names.sort_unstable();
    assert!(names.windows(2).all(|pair| pair[0] != pair[1]));
    let served = FLAGS.iter().filter(|flag| flag.standing == Support::Served);
    // Some flags have an empty default, but refuse an empty value.
    let can_be_given = |flag: &&Flag| !flag.default.is_empty() || !NEVER_EMPTY.contains(&flag.name);
    let is_plain = |flag: &&Flag| flag.name != "version" && !ALLOW_LISTS.contains(&flag.name);
    for flag in served.filter(can_be_given).filter(is_plain) {
        let with_default = run(&[&format!("--{}={}", flag.name, flag.default), CLIENT]);
        assert_eq!(with_default, run(&[CLIENT]), "--{}", flag.name);
    }
}

/// `--listen-client-urls` can only be given together with this flag.
const CLIENT: &str = "--advertise-client-urls=http://localhost:2379";

#[test]
fn every_served_flag_has_its_effect() {
    let config = run(&[
        "--name=a",
        "--data-dir=/var/lib/a",
        "--listen-client-urls=http://0.0.0.0:1,http://[::1]:2",
        "--advertise-client-urls=http://a.example:1",
        "--listen-peer-urls=http://10.0.0.1:3",
        "--initial-advertise-peer-urls=http://a.example:3",
        "--initial-cluster=b=http://b.example:3,a=http://a.example:3",
        "--initial-cluster-state=existing",
        "--initial-cluster-token=t",
        "--heartbeat-interval=20",
        "--election-timeout=200",
        "--snapshot-count=7",
        "--snapshot-catchup-entries=8",
        "--max-request-bytes=1000",
        "--max-txn-ops=9",
        "--watch-progress-notify-interval=1m30s",
        "--max-concurrent-streams=12",
        "--grpc-keepalive-min-time=1s",
        "--grpc-keepalive-interval=1h",
        "--grpc-keepalive-timeout=3s",
        "--compaction-batch-limit=11",
        "--listen-metrics-urls=http://127.0.0.1:4",
        "--disk-driver=pool",
        "--edge-threads=3",
        "--log-level=debug",
        "--log-outputs=stdout,/tmp/x.log,stderr",
        "--logger=zap",
    ]);
    assert_eq!((config.name.as_str(), config.data_dir.to_str()), ("a", Some("/var/lib/a")));
    assert_eq!(texts(&config.listen_client), ["http://0.0.0.0:1", "http://[::1]:2"]);
    assert_eq!(config.listen_client[1].address(), "[::1]:2");
    assert_eq!((config.listen_client[1].host(), config.listen_client[1].port()), ("::1", 2));
    assert_eq!(texts(&config.advertise_client), ["http://a.example:1"]);
    assert_eq!(texts(&config.listen_peer), ["http://10.0.0.1:3"]);
    assert_eq!(texts(&config.listen_metrics), ["http://127.0.0.1:4"]);
    let names: Vec<&str> = config.initial_cluster.iter().map(|member| &*member.name).collect();
    assert_eq!((names, config.initial_cluster_state), (vec!["a", "b"], ClusterState::Existing));
    assert_eq!(config.initial_cluster_token, "t");
    let limits = Limits {
        heartbeat: Duration::from_millis(20),
        election_timeout: Duration::from_millis(200),
        request_timeout: Duration::from_millis(5400),
        checkpoint_entries: 7,
        catchup_entries: 8,
        request_bytes_max: 1000,
        txn_ops_max: 9,
        compaction_batch: 11,
        ..Limits::default()
    };
    assert_eq!(config.limits, limits);
    assert_eq!(config.watch_progress_interval, Duration::from_secs(90));
    let connections = Http2Options {
        recv_bytes_max: 1000 + (512 << 10),
        concurrent_streams_max: 12,
        keepalive: Some(KeepaliveOptions {
            interval: Duration::from_secs(3600),
            timeout: Duration::from_secs(3),
        }),
        keepalive_min: Duration::from_secs(1),
        ..Http2Options::default()
    };
    assert_eq!(config.connections, connections);
    assert_eq!((config.disk_driver, config.edge_threads), (DiskBackend::Pool, Some(3)));
    assert_eq!(config.log.level, Level::Debug);
    let outputs = [Output::File("/tmp/x.log".into()), Output::Stderr, Output::Stdout];
    assert_eq!(config.log.outputs, outputs);
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
}

#[test]
fn memory_limits_are_unset_unless_their_flags_are_given() {
    let memory = |flags: &[&str]| {
        let config = run(flags);
        (config.memory_bytes, config.answer_memory_bytes)
    };
    assert_eq!(memory(&["--memory-bytes=8192"]), (Some(8192), None));
    assert_eq!(memory(&["--answer-memory-bytes=4096"]), (None, Some(4096)));
}

#[test]
fn zero_and_negative_values_of_connection_flags_mean_off_or_the_default() {
    let config = run(&["--max-concurrent-streams=0", "--grpc-keepalive-interval=0s"]);
    assert_eq!(config.connections.concurrent_streams_max, u32::MAX);
    assert_eq!(config.connections.keepalive, None);
    for none in ["0s", "-1s"] {
        let run = |flag: &str| run(&[&format!("{flag}={none}")]).connections;
        assert_eq!(run("--grpc-keepalive-timeout").keepalive, None);
        let policy = run("--grpc-keepalive-min-time").keepalive_min;
        assert_eq!(policy, Duration::from_secs(300), "as gRPC for Go without a policy");
    }
    let often = run(&["--grpc-keepalive-interval=1ns"]).connections.keepalive;
    assert_eq!(often.map(|pings| pings.interval), Some(Duration::from_secs(1)));
    let (code, message) = refused(&["--max-concurrent-streams=4294967296"], &[]);
    assert!(code == 1 && message.contains("at most 4294967295"), "{message}");
}

#[test]
fn flags_follow_go_s_syntax() {
    for args in [
        &["-name", "m"][..],
        &["--name", "m"],
        &["-name=m"],
        &["--name=m"],
        &["--name", "x", "-name=m"],
        &["--name=m", "--"],
    ] {
        assert_eq!(run(args).name, "m", "{args:?}");
    }
    assert_eq!(run(&["--initial-cluster-token", "--name"]).initial_cluster_token, "--name");
    assert_eq!(run(&["--initial-cluster-token=a=b"]).initial_cluster_token, "a=b");
    assert_eq!(run(&["--initial-cluster-token="]).initial_cluster_token, "");
    assert!(run(&["--unsafe-no-fsync"]).unsafe_no_fsync);
    assert!(!run(&["--unsafe-no-fsync=false"]).unsafe_no_fsync);
    assert!(!run(&["--unsafe-no-fsync", "-unsafe-no-fsync=F"]).unsafe_no_fsync);
    assert_eq!(run(&["--max-txn-ops=0x10"]).limits.txn_ops_max, 16);
}

#[test]
fn a_name_without_an_initial_cluster_makes_a_cluster_of_one_member() {
    let config = run(&["--name=m", "--initial-advertise-peer-urls=http://10.0.0.9:2380"]);
    assert_eq!(config.data_dir, PathBuf::from("m.etcd"));
    assert_eq!(config.initial_cluster.len(), 1);
    assert_eq!(texts(&config.initial_cluster[0].peer_urls), ["http://10.0.0.9:2380"]);
}

#[test]
fn localhost_and_its_address_are_the_same() {
    run(&["--initial-cluster=default=http://127.0.0.1:2380"]);
}

#[test]
fn environment_variables_set_flags() {
    let config = run_with(
        &["--heartbeat-interval=50"],
        &[
            ("ETCD_NAME", "e"),
            ("ETCD_DATA_DIR", ""),
            ("ETCD_UNSAFE_NO_FSYNC", "true"),
            ("ETCDCTL_API", "3"),
            ("PATH", "/bin"),
        ],
    );
    assert_eq!((config.name.as_str(), config.data_dir.to_str()), ("e", Some("e.etcd")));
    assert!(config.unsafe_no_fsync);
    assert_eq!(config.warnings.len(), 1, "{:?}", config.warnings);
}

#[test]
fn warnings_are_one_line_each() {
    let cases: &[(Args, Env, &str)] = &[
        (
            &["--quota-backend-bytes=-1"],
            &[],
            "--quota-backend-bytes is negative: the data may grow without a limit",
        ),
        (
            &["--feature-gates=PriorityRequest=true"],
            &[],
            "--feature-gates PriorityRequest=true changes nothing: a leader's own revocations are \
             never refused",
        ),
        (
            &[],
            &[("ETCD_BCRYPT_COST", "3")],
            "use default bcrypt cost instead of the invalid given cost: --bcrypt-cost 3 is not \
             between 4 and 31, and 10 is taken",
        ),
        (
            &["--pre-vote", "--pre-vote=false"],
            &[],
            "--pre-vote is accepted and has no effect: pre-vote is always on",
        ),
        (
            &["--experimental-compaction-batch-limit=0"],
            &[],
            "--experimental-compaction-batch-limit is now --compaction-batch-limit, and is read as that",
        ),
        (
            &[],
            &[("ETCD_DATADIR", "x")],
            "unrecognized environment variable ETCD_DATADIR: did you mean ETCD_DATA_DIR?",
        ),
        (&["--snapshot"], &[], "--snapshot is no longer supported and ignored, as by etcd"),
        (&[], &[("ETCD_WHATEVER", "1")], "unrecognized environment variable ETCD_WHATEVER"),
        (&[], &[("ETCD_ENABLE_V2", "1")], "unrecognized environment variable ETCD_ENABLE_V2"),
        (
            &[],
            &[("ETCD_name", "x")],
            "unrecognized environment variable ETCD_name: did you mean ETCD_NAME?",
        ),
        (&[], &[("ETCD_VERSION", "3")], "environment variable ETCD_VERSION is ignored"),
        (
            &["--max-request-bytes=10485761"],
            &[],
            "--max-request-bytes 10485761 exceeds the recommended limit of 10485760",
        ),
        (
            &["--watch-progress-notify-interval=1ms"],
            &[],
            "--watch-progress-notify-interval is raised to 100ms",
        ),
        (
            &["--unsafe-no-fsync"],
            &[],
            "--unsafe-no-fsync: acknowledged writes are lost when the machine loses power",
        ),
        (
            &["--listen-peer-urls=http://0.0.0.0:2380"],
            &[],
            "peers are told to use http://localhost:2380: \
             set --initial-advertise-peer-urls to an address that they can reach",
        ),
    ];
    for (args, env, warning) in cases {
        assert_eq!(run_with(args, env).warnings, [*warning], "{args:?} {env:?}");
    }
}

#[test]
fn the_watch_progress_interval_is_at_least_100_ms() {
    let interval = run(&["--watch-progress-notify-interval=-5s"]).watch_progress_interval;
    assert_eq!(interval, Duration::from_millis(100));
}

/// Flags that cannot be parsed: exit code 2, and a second line that names `--help`.
const BAD_FLAGS: &[(Args, &str)] = &[
    (&["--nonsense"], "flag provided but not defined: -nonsense"),
    (&["--Name=x"], "flag provided but not defined: -Name: did you mean --name?"),
    (&["---name=x"], "bad flag syntax: ---name=x"),
    (&["--=x"], "bad flag syntax: --=x"),
    (&["-=x"], "bad flag syntax: -=x"),
    (&["--name"], "flag needs an argument: -name"),
    (
        &["--unsafe-no-fsync=maybe"],
        "invalid boolean value \"maybe\" for -unsafe-no-fsync: parse error",
    ),
    (&["--unsafe-no-fsync="], "invalid boolean value \"\" for -unsafe-no-fsync: parse error"),
    (
        &["--heartbeat-interval=100ms"],
        "invalid value \"100ms\" for flag -heartbeat-interval: parse error",
    ),
    (
        &["--heartbeat-interval=-1"],
        "invalid value \"-1\" for flag -heartbeat-interval: parse error",
    ),
    (
        &["--snapshot-count=18446744073709551616"],
        "invalid value \"18446744073709551616\" for flag -snapshot-count: value out of range",
    ),
    (
        &["--watch-progress-notify-interval=10"],
        "invalid value \"10\" for flag -watch-progress-notify-interval: parse error",
    ),
    (
        &["--initial-cluster-state=old"],
        "invalid value \"old\" for flag -initial-cluster-state: invalid value, use new or existing",
    ),
    (
        &["--listen-peer-urls=localhost:2380"],
        "invalid value \"localhost:2380\" for flag -listen-peer-urls: \
             URL scheme must be http, https, unix, or unixs: localhost:2380",
    ),
    (
        &["--listen-peer-urls=ftp://localhost:2380"],
        "invalid value \"ftp://localhost:2380\" for flag -listen-peer-urls: \
             URL scheme must be http, https, unix, or unixs: ftp://localhost:2380",
    ),
    (
        &["--listen-client-urls=unix://"],
        "invalid value \"unix://\" for flag -listen-client-urls: \
             URL has no path of a socket after its scheme: unix://",
    ),
    (
        &["--advertise-client-urls=http://a"],
        "invalid value \"http://a\" for flag -advertise-client-urls: \
             URL address does not have the form \"host:port\": http://a",
    ),
    (
        &["--advertise-client-urls=http://a:65536"],
        "invalid value \"http://a:65536\" for flag -advertise-client-urls: \
             URL address does not have the form \"host:port\": http://a:65536",
    ),
    (
        &["--advertise-client-urls=http://a:1/"],
        "invalid value \"http://a:1/\" for flag -advertise-client-urls: \
             URL must not contain a path: http://a:1/",
    ),
    (
        &["--lisen-peer-urls=x"],
        "flag provided but not defined: -lisen-peer-urls: did you mean --listen-peer-urls?",
    ),
    (&["--enable-v2"], "flag -enable-v2 was removed from etcd in 3.6: remove it"),
    (&["--discovery=x"], "flag -discovery was removed from etcd in 3.7: remove it"),
    (&["--debug"], "flag -debug was removed from etcd in 3.5: remove it"),
    (
        &["--experimental-enable-lease-checkpoint"],
        "flag -experimental-enable-lease-checkpoint was removed from etcd in 3.7: \
             it became a feature gate, see --feature-gates",
    ),
];

#[test]
fn bad_flags_exit_with_2() {
    for (args, message) in BAD_FLAGS {
        let hint = "\nRun 'holdfast --help' for the flags that are served.";
        assert_eq!(refused(args, &[]), (2, format!("{message}{hint}")), "{args:?}");
    }
}

/// Templates leave unused flags empty. The expected meanings are those of etcd 3.7.1.
#[test]
fn an_empty_flag_means_what_it_means_to_etcd() {
    let own_meaning = ["auth-token", "initial-cluster", "initial-cluster-token"];
    let own_meaning = [own_meaning, ALLOW_LISTS].concat();
    let unfit = ["auto-compaction-mode", "listen-client-urls", "logger", "name"];
    let defaults = run(&[]);
    for flag in FLAGS {
        let is_text = matches!(flag.kind, Kind::Text | Kind::Urls);
        let is_taken =
            flag.standing == Support::Ignored || is_text && !NEVER_EMPTY.contains(&flag.name);
        match parse_with(&[&format!("--{}=", flag.name)], &[]) {
            Ok(Command::Run(config)) => {
                assert!(is_taken && !unfit.contains(&flag.name), "--{}", flag.name);
                let same = Config { warnings: Vec::new(), ..*config } == defaults;
                assert_eq!(same, !own_meaning.contains(&flag.name), "--{}", flag.name);
            }
            Err(error) => {
                let code = if unfit.contains(&flag.name) { 1 } else { 2 };
                assert_eq!((is_taken, error.exit_code), (code == 1, code), "{error}");
                assert!(
                    error.message.contains(flag.name)
                        || flag.name == "listen-client-urls"
                        || flag.name == "logger",
                    "{error}"
                );
            }
            other => panic!("--{}: {other:?}", flag.name),
        }
        let variable = format!("ETCD_{}", flag.name.to_uppercase().replace('-', "_"));
        assert_eq!(run_with(&[], &[(&variable, "")]), defaults, "{variable}");
    }
    let kept = run(&["--listen-peer-urls=http://127.0.0.1:7", "--listen-peer-urls="]);
    assert_eq!(texts(&kept.listen_peer), ["http://127.0.0.1:7"], "an empty list changes nothing");
}

#[test]
fn zero_means_the_default_where_it_does_for_etcd() {
    let defaults = run(&[]);
    let counts = ["snapshot-count", "snapshot-catchup-entries"];
    for name in counts.iter().chain(&ZERO_IS_DEFAULT) {
        assert_eq!(run(&[&format!("--{name}=0")]), defaults, "--{name}");
    }
}

#[test]
fn http_for_clients_has_its_flags() {
    use holdfast_http::access::{Access, Allowed};
    let access = Access::default();
    let open =
        HttpFlags { listen: Vec::new(), access, console: None, gateway: true, profiles: false };
    assert_eq!(run(&[]).http, open);
    assert_eq!(run(&["--cors=", "--host-whitelist="]).http, open);
    let limited = run(&[
        "--cors=http://a:80",
        "--host-whitelist=a,b",
        "--enable-grpc-gateway=false",
        "--listen-client-http-urls=http://127.0.0.1:8080",
    ]);
    assert_eq!(texts(&limited.http.listen), ["http://127.0.0.1:8080"]);
    let (origins, hosts) = (Allowed::of(["http://a:80"]), Allowed::of(["a", "b"]));
    let access = Access { origins, hosts, advertised: vec!["localhost".into()] };
    assert_eq!((limited.access(), limited.http.gateway), (access, false));
    for args in [&["--enable-pprof"], &["--log-level=debug"]] {
        assert!(run(args).http.profiles, "{args:?}");
    }
    let (code, message) = refused(&["--listen-client-http-urls=http://127.0.0.1:2379"], &[]);
    assert_eq!(code, 1);
    assert!(message.contains("cannot bind both --listen-client-urls and"), "{message}");
}

#[test]
fn auto_compaction_keeps_time_or_revisions() {
    let periodic = |seconds| Some(AutoCompaction::Periodic(Duration::from_secs(seconds)));
    let revisions = |kept| Some(AutoCompaction::Revisions(kept));
    const REVISION: &str = "--auto-compaction-mode=revision";
    let cases: &[(Args, Option<AutoCompaction>)] = &[
        (&[], None),
        (&["--auto-compaction-retention=0"], None),
        (&["--auto-compaction-retention=2"], periodic(7200)),
        (&["--auto-compaction-mode=periodic", "--auto-compaction-retention=1m30s"], periodic(90)),
        (&[REVISION], None),
        (&[REVISION, "--auto-compaction-retention=1000"], revisions(1000)),
        (&[REVISION, "--auto-compaction-retention=5us"], revisions(5000)),
    ];
    for (args, expected) in cases {
        assert_eq!(run(args).auto_compaction, *expected, "{args:?}");
    }
}

#[test]
fn strict_reconfig_check_is_on_by_default() {
    let strict = |args| run(args).limits.strict_reconfig_check;
    assert!(strict(&[]) && strict(&["--strict-reconfig-check=true"]));
    assert!(!strict(&["--strict-reconfig-check=false"]));
}

#[test]
fn metrics_are_extensive_when_asked() {
    assert!(run(&["--metrics=extensive"]).extensive_metrics && !run(&[]).extensive_metrics);
}

#[test]
fn hash_checks_have_the_flags_of_both_versions() {
    const GATE: &str = "--feature-gates=CompactHashCheck=true,InitialCorruptCheck=true";
    let cases: &[(Args, Option<u64>, Option<u64>, bool)] = &[
        (&[], None, None, false),
        (&["--corrupt-check-time=4h"], Some(14_400), None, false),
        (&["--experimental-corrupt-check-time=5s"], Some(5), None, false),
        (&["--compact-hash-check-time=5s"], None, None, false),
        (&[GATE], None, Some(60), true),
        (&[GATE, "--compact-hash-check-time=5s"], None, Some(5), true),
        (
            &[
                "--experimental-compact-hash-check-enabled",
                "--experimental-compact-hash-check-time=7s",
            ],
            None,
            Some(7),
            false,
        ),
        (&["--experimental-initial-corrupt-check"], None, None, true),
    ];
    for (args, every, compactions_every, initial) in cases {
        let config = run(args);
        let seconds = |period: Option<Duration>| period.map(|period| period.as_secs());
        assert_eq!(seconds(config.hash_checks.every), *every, "{args:?}");
        assert_eq!(seconds(config.hash_checks.compactions_every), *compactions_every, "{args:?}");
        assert_eq!(config.feature_gates.is_on("InitialCorruptCheck"), *initial, "{args:?}");
    }
}

/// Values that are not allowed: exit code 1.
const BAD_VALUES: &[(Args, &str)] = &[
    (&["--auto-compaction-mode=hourly"], "unknown auto-compaction-mode \"hourly\""),
    (
        &["--auto-compaction-mode=", "--auto-compaction-retention=1"],
        "--auto-compaction-mode is undefined",
    ),
    (&["--auto-compaction-retention=soon"], "error parsing CompactionRetention: parse error"),
    (&["--compact-hash-check-time=0s"], "--compact-hash-check-time must be >0 (set to 0s)"),
    (&["--corrupt-check-time=-1s"], "--corrupt-check-time must not be negative (set to -1s)"),
    (
        &["--corrupt-check-time=1s", "--experimental-corrupt-check-time=2s"],
        "--corrupt-check-time and --experimental-corrupt-check-time, which it has replaced, have \
         different values",
    ),
    (
        &["--experimental-initial-corrupt-check=false", "--feature-gates=InitialCorruptCheck=true"],
        "--experimental-initial-corrupt-check=false contradicts --feature-gates, where \
         InitialCorruptCheck is true",
    ),
    (&["--unsafe-no-fsync", "false"], "\"false\" is not a valid flag"),
    (&["--disk-driver=uring"], "--disk-driver \"uring\" is none of auto, io_uring, pool"),
    (&["--edge-threads=128"], "--edge-threads \"128\" is neither auto nor a number up to 127"),
    (&["--edge-threads=-1"], "--edge-threads \"-1\" is neither auto nor a number up to 127"),
    (
        &["--answer-memory-bytes=0"],
        "--answer-memory-bytes \"0\" is neither auto nor a number of at least 1: use a number of bytes, or a size such as 512MiB or 2GB, below 16EiB",
    ),
    (
        &["start"],
        "\"start\" is not a valid flag: the first word may be ctl, util, gateway, grpc-proxy or test-cluster, and --help lists the flags",
    ),
    (&["--name=x", "--", "--name=y"], "\"--name=y\" is not a valid flag"),
    (&["--name=x", "-"], "\"-\" is not a valid flag"),
    (
        &["--listen-client-urls=http://localhost:1"],
        "--advertise-client-urls is required when --listen-client-urls is set explicitly",
    ),
    (
        &["--listen-peer-urls=http://example.com:2380"],
        "expected IP in URL for binding (http://example.com:2380)",
    ),
    (&["--listen-metrics-urls=http://:2380"], "expected IP in URL for binding (http://:2380)"),
    (
        &["--advertise-client-urls=http://:2379"],
        "--advertise-client-urls \"http://:2379\" must be \"host:port\" \
             (unexpected empty host (http://:2379))",
    ),
    (
        &["--heartbeat-interval=250"],
        "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[250ms]",
    ),
    (
        &["--election-timeout=50001"],
        "--election-timeout[50001ms] is too long, and should be set less than 50000ms",
    ),
    (&["--name="], "--name must not be empty"),
    (&["--heartbeat-interval=0"], "--heartbeat-interval must be at least 1 ms"),
    (&["--max-request-bytes=0"], "--max-request-bytes must be at least 1"),
    (
        &["--log-level=loud"],
        "unknown --log-level \"loud\": use debug, info, warn, error, panic or fatal",
    ),
    (&["--logger=slog"], "unknown logger option \"slog\": use zap"),
    (&["--log-outputs=default,stdout"], "multi logoutput for \"default\" is not supported yet"),
];

const BAD_CLUSTERS: &[(Args, &str)] = &[
    (
        &["--initial-cluster=default=http://localhost:2380,=http://10.0.0.1:1"],
        "error setting up initial cluster: \"=http://10.0.0.1:1\" has no name",
    ),
    (
        &["--name=m", "--initial-cluster=n=http://localhost:2380"],
        "couldn't find local name \"m\" in the initial cluster configuration: \
             --initial-cluster must contain --name exactly",
    ),
    (
        &["--initial-cluster="],
        "couldn't find local name \"default\" in the initial cluster configuration: \
             --initial-cluster must contain --name exactly",
    ),
    (
        &["--initial-cluster=default"],
        "error setting up initial cluster: \"default\": \
             URL scheme must be http, https, unix, or unixs: ",
    ),
    (
        &["--initial-cluster=default=http://localhost:2380,b=http://localhost:2380"],
        "initial cluster b=http://localhost:2380,default=http://localhost:2380 \
             has duplicate url http://localhost:2380",
    ),
];

const OTHER_URLS: &[(&[&str], &str)] = &[
    (
        &["--initial-cluster=default=http://localhost:2380,default=http://10.0.0.1:1"],
        "--initial-cluster has default=http://10.0.0.1:1 but missing from \
             --initial-advertise-peer-urls=http://localhost:2380",
    ),
    (
        &["--initial-advertise-peer-urls=http://localhost:2380,http://10.0.0.1:1"],
        "--initial-advertise-peer-urls has http://10.0.0.1:1 but missing from \
             --initial-cluster=default=http://localhost:2380",
    ),
];

#[test]
fn a_new_cluster_knows_a_member_by_the_urls_that_it_advertises() {
    let check = |args: &[&str]| {
        let config = run(args);
        check_advertised(&config.initial_cluster, &config.name, &config.initial_advertise_peer)
    };
    for (args, flaw) in OTHER_URLS {
        assert_eq!(check(args), Err((*flaw).to_owned()), "{args:?}");
    }
    let by_another_name = "--initial-cluster=default=http://127.1:2380";
    assert_eq!(check(&[by_another_name]), Ok(()));
}

#[test]
fn a_list_of_members_may_have_spaces() {
    let config = run(&["--name=b", "--initial-cluster=a=http://a:1, b=http://b:1,\n"]);
    let names: Vec<&str> = config.initial_cluster.iter().map(|member| &*member.name).collect();
    assert_eq!((names, config.initial_flaw), (vec!["a", "b"], None));
}

#[test]
fn a_bad_initial_cluster_is_recorded_but_does_not_fail_the_parsing() {
    for (args, flaw) in BAD_CLUSTERS {
        let config = run(args);
        assert_eq!(config.initial_flaw.as_deref(), Some(*flaw), "{args:?}");
        assert!(config.initial_cluster.is_empty());
    }
}

#[test]
fn bad_values_exit_with_1() {
    for (args, message) in BAD_VALUES {
        let message = format!("failed to verify flags: {message}");
        assert_eq!(refused(args, &[]), (1, message), "{args:?}");
    }
}

#[test]
fn bad_variables_exit_with_1() {
    let conflict = "conflicting environment variable is shadowed by corresponding command-line flag \
             (either unset environment variable or disable flag)): ETCD_NAME";
    assert_eq!(refused(&["--name=a"], &[("ETCD_NAME", "a")]), (1, conflict.to_owned()));
    let invalid =
        "failed to verify flags: invalid value \"many\" for ETCD_MAX_TXN_OPS: parse error";
    assert_eq!(refused(&[], &[("ETCD_MAX_TXN_OPS", "many")]), (1, invalid.to_owned()));
    let (code, message) = refused(&[], &[("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:1")]);
    assert!(code == 1 && message.contains("--advertise-client-urls is required"), "{message}");
}

#[test]
fn help_and_version_are_printed() {
    for args in [&["-h"][..], &["--help"], &["-help"], &["--name=x", "-h", "--nonsense"]] {
        let Ok(Command::Help(text)) = parse_with(args, &[]) else { panic!("{args:?}") };
        for flag in FLAGS.iter().filter(|flag| flag.standing == Support::Served) {
            assert!(text.contains(&format!("--{} '{}'", flag.name, flag.default)), "{}", flag.name);
        }
    }
    let Ok(Command::Version(text)) = parse_with(&["--version"], &[]) else { panic!("no version") };
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[0], "etcd Version: 3.7.1");
    let heads =
        ["etcd Version: ", "Git SHA: ", "Go Version: ", "Go OS/Arch: ", "Holdfast Version: "];
    assert_eq!(lines.len(), heads.len());
    assert!(lines.iter().zip(heads).all(|(line, head)| line.starts_with(head)), "{text}");
    assert!(matches!(parse_with(&["--version=false"], &[]), Ok(Command::Run(_))));
}

#[test]
fn a_refusal_is_one_line_in_the_log() {
    let cause = |args: &[&str]| parse_with(args, &[]).expect_err("is refused").cause();
    assert_eq!(cause(&["--name="]), "--name must not be empty");
    let unknown =
        "flag provided but not defined: -x. Run 'holdfast --help' for the flags that are served.";
    assert_eq!(cause(&["-x"]), unknown);
}

#[test]
fn input_that_is_not_utf8_is_refused_without_showing_its_value() {
    use std::os::unix::ffi::OsStringExt;
    let bytes = |text: &[u8]| OsString::from_vec(text.to_vec());
    let decoded = |args: &[&[u8]], env: &[(&str, &[u8])]| {
        let env = env.iter().map(|(name, value)| (OsString::from(name), bytes(value)));
        decoded(args.iter().map(|arg| bytes(arg)), env).map_err(|error| error.message)
    };
    let refused = |what: &str| Err(format!("{what} is not UTF-8"));
    let secret = b"--discovery-password=a\xff";
    assert_eq!(decoded(&[b"--name=a", secret], &[]), refused("argument 2 of the command line"));
    let variable = "ETCD_DISCOVERY_PASSWORD";
    assert_eq!(decoded(&[], &[(variable, b"a\xff")]), refused(&format!("the variable {variable}")));
    // As in etcd, a variable that belongs to no flag does not prevent a start.
    let (_, env) = decoded(&[], &[("ETCD_OTHER", b"\xff"), ("PATH", b"\xff")]).expect("is taken");
    assert_eq!(env, [("ETCD_OTHER".to_owned(), "\u{fffd}".to_owned())]);
}

/// Every command line gives a value or an error, but never a panic.
#[test]
fn no_input_panics() {
    let pieces = [
        "-",
        "--",
        "=",
        "name",
        "é",
        "\u{0}",
        "listen-peer-urls",
        "http://",
        "[::1",
        ":",
        ",",
        "0x",
        "9h",
    ];
    let mut state = 1u32;
    for _ in 0..20_000 {
        let mut next = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 16) as usize
        };
        let mut args = Vec::new();
        for _ in 0..next() % 3 + 1 {
            let parts: Vec<&str> = (0..next() % 6).map(|_| pieces[next() % pieces.len()]).collect();
            args.push(parts.concat());
        }
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let _ = parse_with(&args, &[]);
    }
}
