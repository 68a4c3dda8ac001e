//! Turns etcd's command line and environment into one checked [`Config`].
//!
//! The input is arguments and variables, the output a [`Command`] or a [`ConfigError`]. Nothing is
//! printed or started here. All access to the machine goes through [`Machine`].
//!
//! Parsing compares host names as text, but `localhost` and `127.0.0.1` are the same.
//!
//! Laws:
//!  1. Syntax is Go's: one dash or two, `=` or a space, the last of a repeated flag wins.
//!  2. A flag and its `ETCD_*` variable exclude each other. An empty variable counts as not set. An
//!     empty flag means the same as in etcd, mostly the default. Numbers and switches cannot be
//!     empty.
//!  3. No flag is silently without effect: it is served, or named in a warning, or refused. A setting
//!     that protects something is served or refused (`protections.rs`).
//!  4. Exit code 2 is for a flag that cannot be parsed, 1 for a value that is not allowed.
//!
//! Worked example: `-name m1 --heartbeat-interval=50 --pre-vote=false` gives a member `m1` with
//! data in `m1.etcd`, the initial cluster `m1=http://localhost:2380`, a heartbeat of 50 ms, and one
//! warning, since pre-vote cannot be switched off.

use std::ffi::OsString;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_core::id::EDGES_MAX;
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::compactor::AutoCompaction;
use holdfast_member::edge::HashChecks;
use holdfast_member::telemetry::slow_log::SlowOptions;
use holdfast_net::grpc::{Http2Options, KeepaliveOptions};

use crate::disk_backend::DiskBackend;
use crate::log_options::LogOptions;

mod file;
mod flags;
mod gates;
mod host;
pub mod ids;
mod protections;
mod scan;
mod sections;
pub mod size;
#[cfg(test)]
mod tests;
mod text;
mod url;
mod value;

pub use flags::nearest;
pub use gates::{FeatureGates, GATES};
use scan::{Scanned, Values};
pub use sections::archive::ArchiveFlags;
pub use sections::auth::{AuthFlags, TokenFlag};
pub use sections::cluster::{
    ClusterState, InitialMember, check_advertised, cluster_text, initial_members, urls_text,
};
pub use sections::discovery::{Discovery, DiscoveryService};
pub use sections::http::HttpFlags;
pub use sections::tls::{TlsFlags, check_enforceable};
pub use sections::tracing::TracingFlags;
use sections::{archive, auth, checks, cluster, discovery, http, logs, places, tls, tracing};
pub use text::{version, version_of_commit};
pub use url::{MemberUrl, are_same_places};

/// Access to the machine, which tests replace.
pub struct Machine<'a> {
    /// Reads the file of `--config-file`.
    pub read: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
    /// The address at which others reach this machine.
    pub host: &'a dyn Fn() -> Result<IpAddr, String>,
}

/// A machine without files and without an address.
const NO_MACHINE: Machine<'static> = Machine {
    read: &|_| Err(io::ErrorKind::NotFound.into()),
    host: &|| Err("nobody looks".into()),
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Run(Box<Config>),
    /// Print this text and exit with code 0.
    Help(String),
    /// Print this text and exit with code 0.
    Version(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// What is wrong, where, and what to do.
    pub message: String,
    /// The process's exit code: 2 for a flag that cannot be parsed, 1 for a value that is not
    /// allowed.
    pub exit_code: u8,
}

impl std::fmt::Display for ConfigError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ConfigError {}

impl ConfigError {
    /// An error for a flag that cannot be parsed.
    fn usage(message: impl Into<String>) -> ConfigError {
        ConfigError { message: message.into(), exit_code: 2 }
    }

    /// An error for a value that is not allowed.
    fn unfit(message: impl std::fmt::Display) -> ConfigError {
        ConfigError { message: format!("{}: {message}", ConfigError::LOGGED), exit_code: 1 }
    }

    /// The text that etcd logs before the cause.
    pub const LOGGED: &str = "failed to verify flags";

    /// The cause alone, on one line, for the log.
    pub fn cause(&self) -> String {
        let cause = self.message.strip_prefix(ConfigError::LOGGED).unwrap_or(&self.message);
        cause.trim_start_matches(": ").replace('\n', ". ")
    }
}

/// The checked configuration of a member.
///
/// Laws:
///  1. Every list of URLs but `listen_metrics` has at least one URL. An embedded member may
///     listen nowhere, and then advertises no URL for clients.
///  2. `initial_cluster` contains `name`, and no URL twice, unless there is an `initial_flaw`.
///  3. `limits` is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub name: String,
    /// `--data-dir`; `${name}.etcd` unless given.
    pub data_dir: PathBuf,
    /// `--wal-dir`, if the log has a directory of its own.
    pub wal_dir: Option<PathBuf>,
    /// `--listen-client-urls`, without duplicates, sorted.
    pub listen_client: Vec<MemberUrl>,
    /// `--advertise-client-urls`, without duplicates, sorted.
    pub advertise_client: Vec<MemberUrl>,
    /// `--listen-peer-urls`, without duplicates, sorted.
    pub listen_peer: Vec<MemberUrl>,
    /// `--initial-advertise-peer-urls`, without duplicates, sorted.
    pub initial_advertise_peer: Vec<MemberUrl>,
    /// `--listen-metrics-urls`; may be empty.
    pub listen_metrics: Vec<MemberUrl>,
    /// `--metrics extensive`: the metrics include the latency of each gRPC method.
    pub extensive_metrics: bool,
    /// `--metrics-key-names`
    pub metrics_key_names: bool,
    /// `--await-takeover`
    pub awaits_takeover: bool,
    pub http: HttpFlags,
    /// `--enable-distributed-tracing` and its settings; `None` without it.
    pub tracing: Option<TracingFlags>,
    /// `--initial-cluster`, in name order.
    pub initial_cluster: Vec<InitialMember>,
    /// The error in `--initial-cluster`, if any. `initial_cluster` is then empty. A member that has
    /// data ignores the flag and its errors.
    pub initial_flaw: Option<String>,
    /// `--discovery-srv`, `--discovery-endpoints`: where to find the initial members.
    /// `initial_cluster` then has only this member.
    pub discovery: Option<Discovery>,
    pub force_new_cluster: bool,
    /// `--accept-copy`.
    pub accepted_copy: Option<u32>,
    /// `--initial-cluster-state`: used only if there is no data.
    pub initial_cluster_state: ClusterState,
    /// `--initial-cluster-token`: one of the inputs from which member ids are derived.
    pub initial_cluster_token: String,
    /// The limits and intervals of the core, from their flags.
    pub limits: Limits,
    /// The limits and intervals of client connections. Flags set the number of streams and the
    /// keepalives.
    pub connections: Http2Options,
    /// `--watch-progress-notify-interval`. As in etcd, 0 becomes 10 minutes, and short intervals
    /// become 100 ms.
    pub watch_progress_interval: Duration,
    /// `--unsafe-no-fsync`: a power failure may lose acknowledged writes.
    pub unsafe_no_fsync: bool,
    /// `--quota-backend-bytes`: 0 means a share of the file system, a negative number no limit.
    pub quota_backend_bytes: i64,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`; `None` keeps all old revisions.
    pub auto_compaction: Option<AutoCompaction>,
    /// `--corrupt-check-time`, `--compact-hash-check-time`: which hashes the leader compares, and
    /// how often.
    pub hash_checks: HashChecks,
    /// `--feature-gates`, and the old flags that some feature gates have replaced.
    pub feature_gates: FeatureGates,
    pub reuse_port: bool,
    /// `--memory-mlock`
    pub lock_memory: bool,
    /// `--disk-driver`.
    pub disk_driver: DiskBackend,
    /// `--edge-threads`; `None` if it depends on the number of cores.
    pub edge_threads: Option<usize>,
    /// `--memory-bytes`; `None` if it depends on the size of the memory.
    pub memory_bytes: Option<usize>,
    /// `--answer-memory-bytes`; `None` if it depends on `memory_bytes`.
    pub answer_memory_bytes: Option<usize>,
    /// `--auth-token`, `--auth-token-ttl`, `--bcrypt-cost`.
    pub auth: AuthFlags,
    /// Certificates, keys and trusted authorities: `--cert-file` and the others.
    pub tls: TlsFlags,
    /// `--warning-unary-request-duration`, `--warning-apply-duration`
    pub slow: SlowOptions,
    /// `--log-level`, `--log-format`, `--log-outputs`, and the rotation of log files.
    pub log: LogOptions,
    /// `--archive-url` and its settings; `None` without it.
    pub archive: Option<ArchiveFlags>,
    /// `--config-file`, if the settings are from a file.
    pub config_file: Option<String>,
    /// The result of the search for this machine's own address; `None` if it was not needed.
    pub default_host: Option<Result<IpAddr, String>>,
    /// Warnings for the operator: one line each, for the log.
    pub warnings: Vec<String>,
}

impl Config {
    /// Reads the arguments (without the program's name) and the environment, without access to
    /// files or to the machine's address.
    ///
    /// # Errors
    /// See [`Config::parse_on`].
    pub fn parse(args: &[String], env: &[(String, String)]) -> Result<Command, ConfigError> {
        Config::parse_on(args, env, &NO_MACHINE)
    }

    /// Reads the arguments (without the program's name) and the environment, or the file that they
    /// name.
    ///
    /// # Errors
    /// A flag is unknown, removed or malformed, or its variable is set, too; a file cannot be read;
    /// a value is not allowed.
    pub fn parse_on(
        args: &[String],
        env: &[(String, String)],
        machine: &Machine<'_>,
    ) -> Result<Command, ConfigError> {
        match scan::scan(args, env, machine)? {
            Scanned::Help => Ok(Command::Help(text::help())),
            Scanned::Version => Ok(Command::Version(text::version())),
            Scanned::Values(values) => {
                let origin = values.origin.clone();
                let built = build(values, machine).map_err(|error| match origin {
                    Some(origin) => origin.explain(error),
                    None => error,
                });
                Ok(Command::Run(Box::new(built?)))
            }
        }
    }
}

/// The process's own arguments and environment.
///
/// # Errors
/// See [`Config::parse`]; also text that is not UTF-8, in an argument or the variable of a flag.
pub fn from_process() -> Result<Command, ConfigError> {
    let (args, env) = decoded(std::env::args_os().skip(1), std::env::vars_os())?;
    Config::parse_on(&args, &env, &Machine { read: &|path| std::fs::read(path), host: &host::own })
}

type Variables = Vec<(String, String)>;

/// Whether a member would take a setting from the variable with this name.
pub fn is_setting(variable: &str) -> bool {
    let flag = flags::set_by(variable);
    // `ETCD_VERSION` is no setting: scripts often use it for the release that they download.
    flag.is_some_and(|flag| flag.standing == flags::Support::Served && flag.name != "version")
}

/// Decodes the arguments, and the variables whose names begin with `ETCD_`. Errors never quote a
/// value, because it may be a password.
fn decoded(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<(Vec<String>, Variables), ConfigError> {
    let refused = |what: &str| ConfigError::usage(format!("{what} is not UTF-8"));
    let args = (1..).zip(args).map(|(at, arg)| {
        arg.into_string().map_err(|_| refused(&format!("argument {at} of the command line")))
    });
    let args = args.collect::<Result<_, _>>()?;
    let ours = env
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, _)| name.starts_with("ETCD_"));
    let env = ours.map(|(name, value)| match value.into_string() {
        Ok(value) => Ok((name, value)),
        Err(_) if flags::set_by(&name).is_some() => Err(refused(&format!("the variable {name}"))),
        // No flag reads this variable. It is kept only to warn that its name may be misspelt.
        Err(value) => Ok((name, value.to_string_lossy().into_owned())),
    });
    Ok((args, env.collect::<Result<_, _>>()?))
}

fn build(values: Values, machine: &Machine<'_>) -> Result<Config, ConfigError> {
    let name = values.text("name").to_owned();
    if name.is_empty() {
        return Err(ConfigError::unfit("--name must not be empty"));
    }
    let places = places::read(&values, machine)?;
    let limits = limits(&values)?;
    let discovery = discovery::read(&values)?;
    let (initial_cluster, initial_flaw) = match places.initial_cluster(&values, &discovery) {
        Ok(members) => (members, None),
        Err(flaw) => (Vec::new(), Some(flaw)),
    };
    let mut feature_gates = FeatureGates::parse(values.text("feature-gates"))
        .map_err(|error| ConfigError::usage(format!("--feature-gates: {error}")))?;
    let mut warnings = values.warnings.clone();
    checks::replaced_gates(&values, &mut feature_gates)?;
    let hash_checks = checks::read(&values, &feature_gates)?;
    warnings.extend(feature_gates.warnings());
    warn_of_values(&values, &limits, &mut warnings);
    places.warn(&values, &mut warnings);
    let auth = auth::read(&values, &mut warnings)?;
    let tls = tls::read(&values, &mut warnings)?;
    let log = logs::read(&values, &mut warnings)?;
    Ok(Config {
        data_dir: data_dir(&values, &name),
        wal_dir: Some(values.text("wal-dir")).filter(|dir| !dir.is_empty()).map(PathBuf::from),
        http: http::read(&values, &places.listen_client)?,
        tracing: tracing::read(&values, &mut warnings)?,
        name,
        listen_client: places.listen_client,
        advertise_client: places.advertise_client,
        listen_peer: places.listen_peer,
        initial_advertise_peer: places.initial_advertise_peer,
        listen_metrics: places.listen_metrics,
        default_host: places.default_host,
        extensive_metrics: values.text("metrics") == "extensive",
        metrics_key_names: values.switch("metrics-key-names"),
        awaits_takeover: values.switch("await-takeover"),
        initial_cluster,
        initial_flaw,
        discovery,
        initial_cluster_state: cluster::state(values.text("initial-cluster-state")),
        initial_cluster_token: values.text("initial-cluster-token").to_owned(),
        connections: connections(&values, &limits)?,
        limits,
        force_new_cluster: values.switch("force-new-cluster"),
        accepted_copy: cluster::accepted_copy(values.text("accept-copy"))?,
        watch_progress_interval: progress_interval(&values),
        quota_backend_bytes: values.signed("quota-backend-bytes"),
        auto_compaction: auto_compaction(&values, &mut warnings)?,
        hash_checks,
        feature_gates,
        unsafe_no_fsync: values.switch("unsafe-no-fsync"),
        reuse_port: values.switch("socket-reuse-port"),
        lock_memory: values.switch("memory-mlock"),
        disk_driver: disk_driver(&values)?,
        edge_threads: edge_threads(&values)?,
        memory_bytes: memory_bytes(&values, "memory-bytes")?,
        answer_memory_bytes: memory_bytes(&values, "answer-memory-bytes")?,
        auth,
        tls,
        slow: slow(&values),
        log,
        archive: archive::read(&values, &mut warnings)?,
        config_file: values.origin.map(|origin| origin.path),
        warnings,
    })
}

/// `--auto-compaction-retention` is a number of hours or revisions, or a duration. In the mode
/// `revision`, etcd takes the nanoseconds of a duration as a number of revisions.
fn auto_compaction(
    values: &Values,
    warnings: &mut Vec<String>,
) -> Result<Option<AutoCompaction>, ConfigError> {
    let mode = values.text("auto-compaction-mode");
    let text = match values.text("auto-compaction-retention") {
        "" => "0",
        given => given,
    };
    if !["", "periodic", "revision"].contains(&mode) {
        return Err(ConfigError::unfit(format!("unknown auto-compaction-mode {mode:?}")));
    }
    let number = text.parse::<i64>().ok().filter(|number| *number >= 0);
    let kept = match (number, mode) {
        (Some(_), "") => return Err(ConfigError::unfit("--auto-compaction-mode is undefined")),
        (Some(number), "periodic") => number.saturating_mul(3_600_000_000_000),
        (Some(number), _) => number,
        (None, _) => value::duration_ns(text).map_err(|error| {
            ConfigError::unfit(format!("error parsing CompactionRetention: {error}"))
        })?,
    };
    let Ok(kept) = u64::try_from(kept) else {
        warnings
            .push(format!("--auto-compaction-retention {text:?} is negative: all history is kept"));
        return Ok(None);
    };
    Ok(match (kept, mode) {
        (0, _) => None,
        (kept, "revision") => Some(AutoCompaction::Revisions(kept as i64)),
        (kept, _) => Some(AutoCompaction::Periodic(Duration::from_nanos(kept))),
    })
}

fn disk_driver(values: &Values) -> Result<DiskBackend, ConfigError> {
    let name = values.text("disk-driver");
    DiskBackend::parse(name).ok_or_else(|| {
        ConfigError::unfit(format!("--disk-driver {name:?} is none of auto, io_uring, pool"))
    })
}

fn edge_threads(values: &Values) -> Result<Option<usize>, ConfigError> {
    match values.text("edge-threads") {
        "auto" => Ok(None),
        given => match given.parse() {
            Ok(threads) if threads <= EDGE_THREADS_MAX => Ok(Some(threads)),
            _ => Err(ConfigError::unfit(format!(
                "--edge-threads {given:?} is neither auto nor a number up to \
                 {EDGE_THREADS_MAX}"
            ))),
        },
    }
}

/// The value of a flag for memory; `None` for `auto`.
fn memory_bytes(values: &Values, flag: &str) -> Result<Option<usize>, ConfigError> {
    match values.text(flag) {
        "auto" => Ok(None),
        given => match size::expanded(given).parse() {
            Ok(bytes) if bytes > 0 => Ok(Some(bytes)),
            _ => Err(ConfigError::unfit(format!(
                "--{flag} {given:?} is neither auto nor a number of at least 1: use {}, below 16EiB",
                size::WANTED
            ))),
        },
    }
}

fn data_dir(values: &Values, name: &str) -> PathBuf {
    match values.text("data-dir") {
        "" => PathBuf::from(format!("{name}.etcd")),
        given => PathBuf::from(given),
    }
}

fn limits(values: &Values) -> Result<Limits, ConfigError> {
    let election_timeout = Duration::from_millis(values.count("election-timeout"));
    // In etcd a negative number means no limit. Here each compaction batch always has a limit,
    // which clients cannot observe.
    let compaction_batch = match usize::try_from(values.signed("compaction-batch-limit")) {
        Ok(given @ 1..) => given,
        _ => Limits::default().compaction_batch,
    };
    let limits = Limits {
        heartbeat: Duration::from_millis(values.count("heartbeat-interval")),
        election_timeout,
        request_timeout: Duration::from_secs(5) + election_timeout * 2,
        request_bytes_max: values.size("max-request-bytes").min(REQUEST_BYTES_CEILING),
        txn_ops_max: values.size("max-txn-ops"),
        checkpoint_entries: values.count_above_zero("snapshot-count"),
        catchup_entries: values.count_above_zero("snapshot-catchup-entries"),
        compaction_batch,
        sticky_no_space: values.switch("sticky-nospace-alarm"),
        strict_reconfig_check: values.switch("strict-reconfig-check"),
        learners_max: values.count("max-learners"),
        leader_near_majority: values.switch("leader-near-majority"),
        auto_replace: values.switch("auto-replace"),
        scrub_interval: Some(period(values, "scrub-interval")?)
            .filter(|interval| !interval.is_zero()),
        scrub_bytes_per_second: values.count("scrub-bytes-per-second"),
        ..Limits::default()
    };
    limits.validate().map_err(ConfigError::unfit)?;
    Ok(limits)
}

fn connections(values: &Values, limits: &Limits) -> Result<Http2Options, ConfigError> {
    let streams = values.count("max-concurrent-streams");
    let streams = u32::try_from(streams).map_err(|_| {
        ConfigError::unfit(format!(
            "--max-concurrent-streams must be at most {} (set to {streams})",
            u32::MAX
        ))
    })?;
    // As in etcd, a duration of zero or less counts as not set.
    let span = |flag| Duration::from_nanos(u64::try_from(values.duration_ns(flag)).unwrap_or(0));
    let (interval, timeout) = (span("grpc-keepalive-interval"), span("grpc-keepalive-timeout"));
    let pings = !interval.is_zero() && !timeout.is_zero();
    let interval = interval.max(PING_INTERVAL_MIN);
    Ok(Http2Options {
        recv_bytes_max: limits.message_bytes_max(),
        // As in gRPC for Go, 0 means no limit.
        concurrent_streams_max: if streams == 0 { u32::MAX } else { streams },
        keepalive: pings.then_some(KeepaliveOptions { interval, timeout }),
        keepalive_min: match span("grpc-keepalive-min-time") {
            Duration::ZERO => PING_POLICY,
            given => given,
        },
        ..Http2Options::default()
    })
}

fn period(values: &Values, flag: &str) -> Result<Duration, ConfigError> {
    let given = values.duration_ns(flag);
    let period = u64::try_from(given).map(Duration::from_nanos);
    period.map_err(|_| {
        ConfigError::unfit(format!("--{flag} must not be negative (set to {})", values.text(flag)))
    })
}

/// The durations above which the log reports a call as slow. With zero or a negative duration, all calls
/// are slow. The exception is a `--warning-unary-request-duration` of 0, which means the default.
fn slow(values: &Values) -> SlowOptions {
    let span = |flag| Duration::from_nanos(u64::try_from(values.duration_ns(flag)).unwrap_or(0));
    let call = match values.duration_ns("warning-unary-request-duration") {
        0 => SlowOptions::default().call,
        _ => span("warning-unary-request-duration"),
    };
    SlowOptions { call, apply: span("warning-apply-duration") }
}

fn progress_interval(values: &Values) -> Duration {
    match values.duration_ns("watch-progress-notify-interval") {
        0 => Duration::from_secs(600),
        given => Duration::from_nanos(u64::try_from(given).unwrap_or(0)).max(PROGRESS_MIN),
    }
}

/// Warns of values that are allowed, but can be a mistake.
fn warn_of_values(values: &Values, limits: &Limits, warnings: &mut Vec<String>) {
    if values.size("max-request-bytes") > REQUEST_BYTES_CEILING {
        warnings.push(format!(
            "--max-request-bytes is lowered to {REQUEST_BYTES_CEILING}: a batch of the log and a \
             message between members must hold a request"
        ));
    } else if limits.request_bytes_max > REQUEST_BYTES_ADVISED {
        warnings.push(format!(
            "--max-request-bytes {} exceeds the recommended limit of {REQUEST_BYTES_ADVISED}",
            limits.request_bytes_max
        ));
    }
    let interval = values.duration_ns("watch-progress-notify-interval");
    if interval != 0 && interval < PROGRESS_MIN.as_nanos() as i64 {
        warnings.push("--watch-progress-notify-interval is raised to 100ms".to_owned());
    }
    let metrics = values.text("metrics");
    if !["", "basic", "extensive"].contains(&metrics) {
        warnings
            .push(format!("--metrics {metrics:?} means basic, as every value but extensive does"));
    }
    if values.signed("quota-backend-bytes") < 0 {
        warnings
            .push("--quota-backend-bytes is negative: the data may grow without a limit".into());
    }
    if values.count("bootstrap-defrag-threshold-megabytes") > 0 {
        // Scripts wait for this line of etcd.
        warnings.push("Skipping defragmentation".to_owned());
    }
    if values.switch("unsafe-no-fsync") {
        warnings.push(
            "--unsafe-no-fsync: acknowledged writes are lost when the machine loses power".into(),
        );
    }
}

const EDGE_THREADS_MAX: usize = EDGES_MAX - 1;

/// etcd warns above this size.
const REQUEST_BYTES_ADVISED: usize = 10 << 20;

/// Half of 64 MiB, the maximum size of a log segment and of a frame between members. So an entry
/// fits into both, together with its headers.
const REQUEST_BYTES_CEILING: usize = 32 << 20;

/// gRPC for Go raises shorter intervals to this.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The shortest interval between a client's pings that gRPC for Go allows by default.
const PING_POLICY: Duration = Duration::from_secs(5 * 60);

/// etcd raises shorter periods to this.
const PROGRESS_MIN: Duration = Duration::from_millis(100);
