//! The table of all flags: those of etcd 3.7 and Holdfast's own, each with its type, default and
//! effect.

#[cfg(test)]
mod documented;
mod names;
pub(super) mod removed;

pub use names::nearest;
pub(crate) use names::{find, nearest_flag, of_variable, set_by, variable};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    /// A boolean, as in Go: an explicit value must follow `=`.
    Switch,
    /// A number that is not negative.
    Count,
    Signed,
    /// Go's durations.
    Duration,
    /// A comma-separated list of URLs.
    Urls,
    /// `new` or `existing`.
    State,
    /// A stage in the removal of etcd's v2 store.
    Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Support {
    Served,
    /// The flag is accepted, but has no effect. If it is set, a warning gives the reason (`help`).
    Accepted,
    /// The flag has no effect, neither here nor in etcd.
    Ignored,
}

#[derive(Debug)]
pub(super) struct Flag {
    /// The name without dashes.
    pub name: &'static str,
    pub kind: Kind,
    pub standing: Support,
    pub default: &'static str,
    /// The text for `--help`, or for the warning.
    pub help: &'static str,
}

impl Flag {
    /// Whether etcd lacks the flag. The help of each such flag says so.
    pub(super) fn is_own(&self) -> bool {
        self.help.contains("Holdfast's own")
    }
}

const fn flag(
    name: &'static str,
    kind: Kind,
    standing: Support,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag { name, kind, standing, default, help }
}

const fn ignored(name: &'static str) -> Flag {
    // These flags are switches in etcd, so they do not take the next argument as their value.
    flag(name, Kind::Switch, Support::Ignored, "false", "")
}

use Kind::{Count, Duration, Signed, Stage, State, Switch, Text, Urls};
use Support::{Accepted, Served};

/// All flags, in the order in which `--help` lists those that are served.
pub(super) const FLAGS: &[Flag] = &[
    flag("name", Text, Served, "default", "Human-readable name of this member."),
    flag("data-dir", Text, Served, "", "Directory of the data; ${name}.etcd when empty."),
    flag("wal-dir", Text, Served, "", "Directory of the log alone; below --data-dir when empty."),
    flag(
        "listen-client-urls",
        Urls,
        Served,
        "http://localhost:2379",
        "Comma-separated URLs to listen on for clients; IP literals or localhost.",
    ),
    flag(
        "advertise-client-urls",
        Urls,
        Served,
        "http://localhost:2379",
        "URLs that clients are told; required with --listen-client-urls.",
    ),
    flag(
        "listen-peer-urls",
        Urls,
        Served,
        "http://localhost:2380",
        "URLs to listen on for the other members.",
    ),
    flag(
        "initial-advertise-peer-urls",
        Urls,
        Served,
        "http://localhost:2380",
        "URLs that the other members are told.",
    ),
    flag(
        "initial-cluster",
        Text,
        Served,
        "default=http://localhost:2380",
        "Members of a new cluster: name=url,name=url.",
    ),
    flag(
        "initial-cluster-state",
        State,
        Served,
        "new",
        "new, or existing to join a running cluster.",
    ),
    flag(
        "strict-reconfig-check",
        Switch,
        Served,
        "true",
        "Refuse member changes that would lose the quorum of started, connected members.",
    ),
    flag(
        "await-takeover",
        Switch,
        Served,
        "false",
        "A member without data waits until a cluster of etcd has added it. --initial-cluster need not \
         list exactly the members of that cluster. Holdfast's own.",
    ),
    flag("max-learners", Count, Served, "1", "Learners at the same time."),
    flag(
        "auto-replace",
        Switch,
        Served,
        "false",
        "A member that has lost its data returns by itself, under a new id. A new cluster is created only \
         when all its members answer that they are empty. Set it on all members. Holdfast's own.",
    ),
    flag(
        "accept-copy",
        Text,
        Served,
        "",
        "Starts a copy of a running member with the writes that it has. The refusal of the start names the \
         value, which holds for no later loss. Holdfast's own.",
    ),
    flag(
        "force-new-cluster",
        Switch,
        Served,
        "false",
        "Give all other members up, unless this one can elect a leader with them: it goes on alone with its data.",
    ),
    flag(
        "initial-cluster-token",
        Text,
        Served,
        "etcd-cluster",
        "Tells clusters apart; feeds the cluster's and the members' ids.",
    ),
    flag("heartbeat-interval", Count, Served, "100", "Milliseconds between heartbeats."),
    flag("election-timeout", Count, Served, "1000", "Milliseconds before an election."),
    flag("snapshot-count", Count, Served, "10000", "Entries applied between two checkpoints."),
    flag(
        "snapshot-catchup-entries",
        Count,
        Served,
        "5000",
        "Entries before a checkpoint that are kept for slow members.",
    ),
    flag(
        "max-request-bytes",
        Count,
        Served,
        "1572864",
        "Largest request of a client; 32 MiB at most.",
    ),
    flag("max-txn-ops", Count, Served, "128", "Most operations in a transaction."),
    flag(
        "max-concurrent-streams",
        Count,
        Served,
        "4294967295",
        "Most open calls of a client's connection.",
    ),
    flag(
        "grpc-keepalive-min-time",
        Duration,
        Served,
        "5s",
        "A client that pings more often than this is sent away; 0s means 5m.",
    ),
    flag(
        "grpc-keepalive-interval",
        Duration,
        Served,
        "2h0m0s",
        "A client that is silent for so long (1s at least) is pinged; 0s means never.",
    ),
    flag(
        "grpc-keepalive-timeout",
        Duration,
        Served,
        "20s",
        "A client that does not answer a ping for so long is gone; 0s means no ping.",
    ),
    flag(
        "watch-progress-notify-interval",
        Duration,
        Served,
        "0s",
        "Time between progress reports of idle watches; 0s means 10m.",
    ),
    flag(
        "compaction-batch-limit",
        Signed,
        Served,
        "0",
        "Deleted keys or index pages per slice of a compaction; 0 means 1000.",
    ),
    flag(
        "quota-backend-bytes",
        Signed,
        Served,
        "0",
        "Bytes of data and history beyond which writes are refused; 0 means 80 % of the file system, \
         less than 0 no limit.",
    ),
    flag(
        "sticky-nospace-alarm",
        Switch,
        Served,
        "false",
        "A NOSPACE alarm stays until it is disarmed, as etcd's does. Holdfast's own.",
    ),
    flag(
        "auto-compaction-retention",
        Text,
        Served,
        "0",
        "History that is kept: a duration, or hours, or a number of revisions; 0 keeps all.",
    ),
    flag("auto-compaction-mode", Text, Served, "periodic", "periodic or revision."),
    flag(
        "corrupt-check-time",
        Duration,
        Served,
        "0s",
        "Time between two comparisons of the members' data by the leader; 0s means never.",
    ),
    flag(
        "compact-hash-check-time",
        Duration,
        Served,
        "1m0s",
        "Time between two comparisons of the hashes of compactions; with the gate CompactHashCheck.",
    ),
    flag(
        "experimental-corrupt-check-time",
        Duration,
        Served,
        "0s",
        "What etcd 3.6 called --corrupt-check-time.",
    ),
    flag(
        "experimental-compact-hash-check-time",
        Duration,
        Served,
        "1m0s",
        "What etcd 3.6 called --compact-hash-check-time.",
    ),
    flag(
        "experimental-compact-hash-check-enabled",
        Switch,
        Served,
        "false",
        "What etcd 3.6 had in place of the gate CompactHashCheck.",
    ),
    flag(
        "experimental-initial-corrupt-check",
        Switch,
        Served,
        "false",
        "What etcd 3.6 had in place of the gate InitialCorruptCheck.",
    ),
    flag("feature-gates", Text, Served, "", "etcd's feature gates: Name=bool,Name=bool."),
    flag("unsafe-no-fsync", Switch, Served, "false", "Never sync. Loses data with the power."),
    flag(
        "disk-driver",
        Text,
        Served,
        "auto",
        "How the log is written: io_uring, pool (threads), or auto: io_uring where the kernel lets it. \
         Holdfast's own.",
    ),
    flag(
        "edge-threads",
        Text,
        Served,
        "auto",
        "Threads that serve gRPC clients instead of the one that drives the log: a number, or auto: none on one or two \
         cores, else half of the cores, from 2 to 8. Holdfast's own.",
    ),
    flag(
        "memory-bytes",
        Text,
        Served,
        "auto",
        "The budget for resident memory. The cache of values takes what is left of it. A number, or auto: \
         a quarter of the memory, more on small machines. Holdfast's own.",
    ),
    flag(
        "answer-memory-bytes",
        Text,
        Served,
        "auto",
        "Bytes that answers of up to 4 MiB, and sorted ones, may hold until clients have taken them; reads beyond wait, then are refused. \
         A number, or auto: half of --memory-bytes. Holdfast's own.",
    ),
    flag(
        "scrub-interval",
        Duration,
        Served,
        "24h0m0s",
        "How often the member reads all its files to find and repair damage; 0 means never. Holdfast's own.",
    ),
    flag(
        "scrub-bytes-per-second",
        Count,
        Served,
        "8388608",
        "Most bytes that the member reads in a second to find damage. Holdfast's own.",
    ),
    flag(
        "archive-url",
        Text,
        Served,
        "",
        "Directory or s3://bucket/folder for a continuous archive of all changes. Holdfast's own.",
    ),
    flag(
        "archive-keys",
        Text,
        Served,
        "",
        "File with age public keys. The archive is encrypted for them. Holdfast's own.",
    ),
    flag(
        "archive-retention",
        Duration,
        Served,
        "720h0m0s",
        "How far back the archive can restore. Older data is deleted; 0s keeps everything. Holdfast's own.",
    ),
    flag(
        "archive-bytes",
        Count,
        Served,
        "0",
        "Maximum size of the archive in bytes. The oldest data is deleted first; 0 means no limit. Holdfast's own.",
    ),
    flag(
        "archive-accept-empty",
        Count,
        Served,
        "0",
        "Founds an empty cluster although the archive has data. The refusal of the start names the value, which holds only once. Holdfast's own.",
    ),
    flag(
        "archive-accept-loss",
        Count,
        Served,
        "0",
        "Lets --force-new-cluster give up archived writes, or go on without reading the archive. The refusal of the start names the value, which holds only once. Holdfast's own.",
    ),
    flag(
        "cert-file",
        Text,
        Served,
        "",
        "Certificate for clients, with its chain: PEM. For https URLs.",
    ),
    flag("key-file", Text, Served, "", "Key of --cert-file: PEM, in PKCS#8, PKCS#1 or SEC1."),
    flag(
        "client-cert-auth",
        Switch,
        Served,
        "false",
        "Clients must present a certificate. Its common name is the user name.",
    ),
    flag(
        "trusted-ca-file",
        Text,
        Served,
        "",
        "CA certificates (PEM) that sign client certificates. If set, clients must present a certificate.",
    ),
    flag(
        "client-crl-file",
        Text,
        Served,
        "",
        "Revoked certificates of clients: a CRL, DER or PEM.",
    ),
    flag(
        "client-cert-allowed-hostname",
        Text,
        Served,
        "",
        "Comma-separated names; a client's certificate must be for one of them.",
    ),
    flag(
        "client-cert-file",
        Text,
        Accepted,
        "",
        "a member does not connect to its own client port",
    ),
    flag("client-key-file", Text, Accepted, "", "a member does not connect to its own client port"),
    flag(
        "auto-tls",
        Switch,
        Served,
        "false",
        "Make a certificate for clients, signed by itself, if there is no --cert-file.",
    ),
    flag("peer-cert-file", Text, Served, "", "Certificate for the other members: PEM."),
    flag("peer-key-file", Text, Served, "", "Key of --peer-cert-file."),
    flag(
        "peer-client-cert-auth",
        Switch,
        Served,
        "false",
        "Members that connect must show a certificate.",
    ),
    flag(
        "peer-trusted-ca-file",
        Text,
        Served,
        "",
        "CA certificates (PEM) that sign member certificates. If set, members must present a certificate.",
    ),
    flag("peer-crl-file", Text, Served, "", "Revoked certificates of members: a CRL, DER or PEM."),
    flag(
        "peer-cert-allowed-cn",
        Text,
        Served,
        "",
        "Comma-separated common names; a member's certificate must have one of them.",
    ),
    flag(
        "peer-cert-allowed-hostname",
        Text,
        Served,
        "",
        "Comma-separated names; a member's certificate must be for one of them.",
    ),
    flag(
        "peer-client-cert-file",
        Text,
        Served,
        "",
        "Certificate to show to other members, if it is not --peer-cert-file.",
    ),
    flag("peer-client-key-file", Text, Served, "", "Key of --peer-client-cert-file."),
    flag(
        "peer-skip-client-san-verification",
        Switch,
        Served,
        "false",
        "Do not compare a member's address with the names in its certificate.",
    ),
    flag(
        "peer-auto-tls",
        Switch,
        Served,
        "false",
        "Make a certificate for members, signed by itself, if there is no --peer-cert-file.",
    ),
    flag(
        "self-signed-cert-validity",
        Count,
        Served,
        "1",
        "Years that such certificates are valid.",
    ),
    flag("tls-min-version", Text, Served, "TLS1.2", "TLS1.2 or TLS1.3."),
    flag("tls-max-version", Text, Served, "", "TLS1.2 or TLS1.3; empty for the newest."),
    flag(
        "cipher-suites",
        Text,
        Served,
        "",
        "Comma-separated cipher suites for TLS 1.2, by Go's names; empty for all there are.",
    ),
    flag("listen-metrics-urls", Urls, Served, "", "More URLs for /metrics and health checks."),
    flag("metrics", Text, Served, "basic", "basic, or extensive for how long calls take."),
    flag(
        "metrics-key-names",
        Switch,
        Served,
        "false",
        "Serve the metrics that have the beginnings of keys and the names of users. They need no login. Holdfast's own.",
    ),
    flag(
        "listen-client-http-urls",
        Urls,
        Served,
        "",
        "URLs for HTTP alone; then --listen-client-urls serve only gRPC.",
    ),
    flag("enable-grpc-gateway", Switch, Served, "true", "Serve the JSON gateway below /v3/."),
    flag(
        "cors",
        Text,
        Served,
        "",
        "Other origins whose web pages may call the member, comma-separated; * for all without a client certificate.",
    ),
    flag(
        "host-whitelist",
        Text,
        Served,
        "",
        "Hosts that HTTP requests without TLS may name, comma-separated; * for all. When empty, only browsers are limited.",
    ),
    flag(
        "enable-console",
        Switch,
        Served,
        "auto",
        "Serve the console at /ui/: true, false, or auto for only loopback client URLs. Holdfast's own.",
    ),
    flag(
        "enable-pprof",
        Switch,
        Served,
        "false",
        "Serve profiles below /debug/pprof/ on client URLs; --log-level=debug does, too.",
    ),
    flag(
        "enable-distributed-tracing",
        Switch,
        Served,
        "false",
        "Send a span for each call to a collector of OpenTelemetry, by OTLP over gRPC.",
    ),
    flag(
        "distributed-tracing-address",
        Text,
        Served,
        "localhost:4317",
        "host:port of the collector.",
    ),
    flag("distributed-tracing-service-name", Text, Served, "etcd", "The service's name in traces."),
    flag(
        "distributed-tracing-instance-id",
        Text,
        Served,
        "",
        "This member's name in traces; must differ between members.",
    ),
    flag(
        "distributed-tracing-sampling-rate",
        Signed,
        Served,
        "0",
        "Calls out of a million that have spans though their client records none.",
    ),
    flag("logger", Text, Served, "zap", "Only zap."),
    flag(
        "log-outputs",
        Text,
        Served,
        "default",
        "default (stderr), stderr, stdout, systemd/journal or file paths, comma-separated.",
    ),
    flag("log-level", Text, Served, "info", "debug, info, warn, error, panic or fatal."),
    flag("log-format", Text, Served, "json", "json, or console for people."),
    flag(
        "enable-log-rotation",
        Switch,
        Served,
        "false",
        "Put the file of --log-outputs aside when it is full.",
    ),
    flag(
        "log-rotation-config-json",
        Text,
        Served,
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        "When it is full (megabytes), how long old ones are kept (days), how many, and whether compressed.",
    ),
    flag(
        "auth-token",
        Text,
        Served,
        "simple",
        "simple, or jwt,sign-method=..,pub-key=..,priv-key=..,ttl=..; empty for no tokens.",
    ),
    flag("auth-token-ttl", Count, Served, "300", "Seconds that a simple token lives unused."),
    flag("bcrypt-cost", Count, Served, "10", "Work of hashing a password, 4 to 31."),
    flag("version", Switch, Served, "false", "Print the version and exit."),
    flag("pre-vote", Switch, Accepted, "true", "pre-vote is always on"),
    ignored("cluster-active-size"),
    ignored("cluster-remove-delay"),
    ignored("cluster-sync-interval"),
    ignored("config"),
    ignored("force"),
    ignored("max-result-buffer"),
    ignored("max-retry-attempts"),
    ignored("peer-heartbeat-interval"),
    ignored("peer-election-timeout"),
    ignored("retry-interval"),
    ignored("snapshot"),
    ignored("v"),
    ignored("vv"),
    ignored("test.coverprofile"),
    ignored("test.outputdir"),
    flag(
        "initial-election-tick-advance",
        Switch,
        Accepted,
        "true",
        "a member's first election has the same timeout as all others",
    ),
    flag("max-snapshots", Count, Accepted, "5", "a member has one checkpoint"),
    flag("max-wals", Count, Accepted, "5", "log files go as soon as nobody needs them"),
    flag("backend-bbolt-freelist-type", Text, Accepted, "", "there is no bbolt file"),
    flag(
        "backend-batch-interval",
        Duration,
        Accepted,
        "0s",
        "what is written is in the log at once",
    ),
    flag("backend-batch-limit", Signed, Accepted, "0", "what is written is in the log at once"),
    flag(
        "socket-reuse-port",
        Switch,
        Served,
        "false",
        "Other processes may listen on this member's ports at the same time.",
    ),
    flag("socket-reuse-address", Switch, Accepted, "false", "addresses are always reused"),
    flag(
        "raft-read-timeout",
        Duration,
        Accepted,
        "5s",
        "a connection between members ends after 5s of silence",
    ),
    flag(
        "raft-write-timeout",
        Duration,
        Accepted,
        "5s",
        "a connection between members ends after 5s of silence",
    ),
    flag(
        "discovery-srv",
        Text,
        Served,
        "",
        "Domain whose SRV records name the members of a new cluster, in place of --initial-cluster.",
    ),
    flag("discovery-srv-name", Text, Served, "", "Suffix of the service's name in these records."),
    flag(
        "discovery-token",
        Text,
        Served,
        "",
        "What the members of a new cluster register under with --discovery-endpoints.",
    ),
    flag(
        "discovery-endpoints",
        Text,
        Served,
        "",
        "Another cluster, with which the members of a new one register: comma-separated endpoints.",
    ),
    flag("discovery-dial-timeout", Duration, Served, "2s", "To connect to that cluster."),
    flag("discovery-request-timeout", Duration, Served, "5s", "For one request to it."),
    flag(
        "discovery-keepalive-time",
        Duration,
        Served,
        "2s",
        "How often to ask whether the connection to it lives.",
    ),
    flag("discovery-keepalive-timeout", Duration, Served, "6s", "How long to wait for the answer."),
    flag(
        "discovery-insecure-transport",
        Switch,
        Served,
        "true",
        "Talk to it without TLS, unless an endpoint says https or a file for TLS is given.",
    ),
    flag(
        "discovery-insecure-skip-tls-verify",
        Switch,
        Served,
        "false",
        "Do not check its certificate.",
    ),
    flag("discovery-cert", Text, Served, "", "Certificate to show to it."),
    flag("discovery-key", Text, Served, "", "Key of that certificate."),
    flag("discovery-cacert", Text, Served, "", "Who may have signed its certificate."),
    flag("discovery-user", Text, Served, "", "User to authenticate as."),
    flag("discovery-password", Text, Served, "", "Password of that user."),
    flag("discovery-fallback", Text, Served, "exit", "Only exit is allowed."),
    flag(
        "compaction-sleep-interval",
        Duration,
        Accepted,
        "10ms",
        "the parts of a compaction wait for the requests that have come",
    ),
    flag("downgrade-check-time", Duration, Accepted, "5s", "a cluster cannot be downgraded"),
    flag(
        "warning-apply-duration",
        Duration,
        Served,
        "100ms",
        "Log reads that take longer, and writes whose changes take longer to apply.",
    ),
    flag(
        "warning-unary-request-duration",
        Duration,
        Served,
        "300ms",
        "Log calls with one answer that take longer; 0s means 300ms.",
    ),
    flag(
        "bootstrap-defrag-threshold-megabytes",
        Count,
        Served,
        "0",
        "Above 0, a start logs that it skips the defragmentation: no file needs one.",
    ),
    flag(
        "memory-mlock",
        Switch,
        Served,
        "false",
        "Keep all memory that is used out of the swap space. Needs an unlimited RLIMIT_MEMLOCK.",
    ),
    flag(
        "config-file",
        Text,
        Served,
        "",
        "YAML or JSON file with all settings. Every other flag and variable is then ignored.",
    ),
    flag("v2-deprecation", Stage, Accepted, "write-only", "there is no v2 store"),
];

/// The values of `--v2-deprecation`.
pub(crate) const STAGES: [&str; 4] =
    ["write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

/// etcd's warnings about flags that it will remove.
pub(crate) const DEPRECATED: [(&str, &str); 2] = [
    ("max-snapshots", "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."),
    (
        "v2-deprecation",
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, \
         ignoring user input.",
    ),
];

/// Flags that are refused when their value is empty, as in etcd. Every other text may be empty.
/// etcd also refuses empty `--cipher-suites` and `--cors`, which mean their defaults here.
pub(crate) const NEVER_EMPTY: [&str; 3] =
    ["discovery-endpoints", "discovery-fallback", "v2-deprecation"];

/// Durations for which 0 means the default, as in etcd.
pub(crate) const ZERO_IS_DEFAULT: [&str; 4] = [
    "compaction-sleep-interval",
    "raft-read-timeout",
    "raft-write-timeout",
    "warning-unary-request-duration",
];
