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
    /// Whether etcd lacks the flag.
    pub is_own: bool,
}

impl Flag {
    /// What `--help` and the manual say of a flag that is served.
    pub(super) fn description(&self) -> String {
        format!("{}{}", self.help, if self.is_own { " Holdfast's own." } else { "" })
    }
}

const fn served(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind, standing: Support::Served, default, help, is_own: false }
}

const fn own(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag { is_own: true, ..served(name, kind, default, help) }
}

const fn accepted(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    why: &'static str,
) -> Flag {
    Flag { standing: Support::Accepted, ..served(name, kind, default, why) }
}

const fn ignored(name: &'static str) -> Flag {
    // These flags are switches in etcd, so they do not take the next argument as their value.
    Flag { standing: Support::Ignored, ..served(name, Kind::Switch, "false", "") }
}

use Kind::{Count, Duration, Signed, Stage, State, Switch, Text, Urls};

/// All flags, in the order in which `--help` lists those that are served.
pub(super) const FLAGS: &[Flag] = &[
    served("name", Text, "default", "Human-readable name of this member."),
    served("data-dir", Text, "", "Directory of the data; ${name}.etcd when empty."),
    served("wal-dir", Text, "", "Directory of the log alone; below --data-dir when empty."),
    served(
        "listen-client-urls",
        Urls,
        "http://localhost:2379",
        "Comma-separated URLs to listen on for clients; IP literals or localhost.",
    ),
    served(
        "advertise-client-urls",
        Urls,
        "http://localhost:2379",
        "URLs that clients are told; required with --listen-client-urls.",
    ),
    served(
        "listen-peer-urls",
        Urls,
        "http://localhost:2380",
        "URLs to listen on for the other members.",
    ),
    served(
        "initial-advertise-peer-urls",
        Urls,
        "http://localhost:2380",
        "URLs that the other members are told.",
    ),
    served(
        "initial-cluster",
        Text,
        "default=http://localhost:2380",
        "Members of a new cluster: name=url,name=url.",
    ),
    served("initial-cluster-state", State, "new", "new, or existing to join a running cluster."),
    own(
        "leader-near-majority",
        Switch,
        "true",
        "A leader hands over to a voter that has been much nearer to a majority for half a minute.",
    ),
    served(
        "strict-reconfig-check",
        Switch,
        "true",
        "Refuse member changes that would lose the quorum of started, connected members.",
    ),
    own(
        "await-takeover",
        Switch,
        "false",
        "A member without data waits until a cluster of etcd has added it. --initial-cluster need not \
         list exactly the members of that cluster.",
    ),
    served("max-learners", Count, "1", "Learners at the same time."),
    own(
        "auto-replace",
        Switch,
        "false",
        "A member that has lost its data returns by itself, under a new id. A new cluster is created only \
         when all its members answer that they are empty. Set it on all members.",
    ),
    own(
        "accept-copy",
        Text,
        "",
        "Starts a copy of a running member with the writes that it has. The refusal of the start names the \
         value, which holds for no later loss.",
    ),
    served(
        "force-new-cluster",
        Switch,
        "false",
        "Give all other members up, unless this one can elect a leader with them: it goes on alone with its data.",
    ),
    served(
        "initial-cluster-token",
        Text,
        "etcd-cluster",
        "Tells clusters apart; feeds the cluster's and the members' ids.",
    ),
    served("heartbeat-interval", Count, "100", "Milliseconds between heartbeats."),
    served("election-timeout", Count, "1000", "Milliseconds before an election."),
    served("snapshot-count", Count, "10000", "Entries applied between two checkpoints."),
    served(
        "snapshot-catchup-entries",
        Count,
        "5000",
        "Entries before a checkpoint that are kept for slow members.",
    ),
    served("max-request-bytes", Count, "1572864", "Largest request of a client; 32 MiB at most."),
    served("max-txn-ops", Count, "128", "Most operations in a transaction."),
    served(
        "max-concurrent-streams",
        Count,
        "4294967295",
        "Most open calls of a client's connection.",
    ),
    served(
        "grpc-keepalive-min-time",
        Duration,
        "5s",
        "A client that pings more often than this is sent away; 0s means 5m.",
    ),
    served(
        "grpc-keepalive-interval",
        Duration,
        "2h0m0s",
        "A client that is silent for so long (1s at least) is pinged; 0s means never.",
    ),
    served(
        "grpc-keepalive-timeout",
        Duration,
        "20s",
        "A client that does not answer a ping for so long is gone; 0s means no ping.",
    ),
    served(
        "watch-progress-notify-interval",
        Duration,
        "0s",
        "Time between progress reports of idle watches; 0s means 10m.",
    ),
    served(
        "compaction-batch-limit",
        Signed,
        "0",
        "Deleted keys or index pages per slice of a compaction; 0 means 1000.",
    ),
    served(
        "quota-backend-bytes",
        Signed,
        "0",
        "Bytes of data and history beyond which writes are refused; 0 means 80 % of the file system, \
         less than 0 no limit.",
    ),
    own(
        "sticky-nospace-alarm",
        Switch,
        "false",
        "A NOSPACE alarm stays until it is disarmed, as etcd's does.",
    ),
    served(
        "auto-compaction-retention",
        Text,
        "0",
        "History that is kept: a duration, or hours, or a number of revisions; 0 keeps all.",
    ),
    served("auto-compaction-mode", Text, "periodic", "periodic or revision."),
    served(
        "corrupt-check-time",
        Duration,
        "0s",
        "Time between two comparisons of the members' data by the leader; 0s means never.",
    ),
    served(
        "compact-hash-check-time",
        Duration,
        "1m0s",
        "Time between two comparisons of the hashes of compactions; with the gate CompactHashCheck.",
    ),
    served(
        "experimental-corrupt-check-time",
        Duration,
        "0s",
        "What etcd 3.6 called --corrupt-check-time.",
    ),
    served(
        "experimental-compact-hash-check-time",
        Duration,
        "1m0s",
        "What etcd 3.6 called --compact-hash-check-time.",
    ),
    served(
        "experimental-compact-hash-check-enabled",
        Switch,
        "false",
        "What etcd 3.6 had in place of the gate CompactHashCheck.",
    ),
    served(
        "experimental-initial-corrupt-check",
        Switch,
        "false",
        "What etcd 3.6 had in place of the gate InitialCorruptCheck.",
    ),
    served("feature-gates", Text, "", "etcd's feature gates: Name=bool,Name=bool."),
    served("unsafe-no-fsync", Switch, "false", "Never sync. Loses data with the power."),
    own(
        "disk-driver",
        Text,
        "auto",
        "How the log is written: io_uring, pool (threads), or auto: io_uring where the kernel lets it.",
    ),
    own(
        "edge-threads",
        Text,
        "auto",
        "Threads that serve gRPC clients instead of the one that drives the log: a number, or auto: none on one or two \
         cores, else half of the cores, from 2 to 8.",
    ),
    own(
        "memory-bytes",
        Text,
        "auto",
        "The budget for resident memory. The cache of values takes what is left of it. A number, or auto: \
         a quarter of the memory, more on small machines.",
    ),
    own(
        "answer-memory-bytes",
        Text,
        "auto",
        "Bytes that answers of up to 4 MiB, and sorted ones, may hold until clients have taken them; reads beyond wait, then are refused. \
         A number, or auto: half of --memory-bytes.",
    ),
    own(
        "scrub-interval",
        Duration,
        "24h0m0s",
        "How often the member reads all its files to find and repair damage; 0 means never.",
    ),
    own(
        "scrub-bytes-per-second",
        Count,
        "8388608",
        "Most bytes that the member reads in a second to find damage.",
    ),
    own(
        "archive-url",
        Text,
        "",
        "Directory or s3://bucket/folder for a continuous archive of all changes.",
    ),
    own("archive-keys", Text, "", "File with age public keys. The archive is encrypted for them."),
    own(
        "archive-retention",
        Duration,
        "720h0m0s",
        "How far back the archive can restore. Older data is deleted; 0s keeps everything.",
    ),
    own(
        "archive-bytes",
        Count,
        "0",
        "Maximum size of the archive in bytes. The oldest data is deleted first; 0 means no limit.",
    ),
    own(
        "archive-accept-empty",
        Count,
        "0",
        "Founds an empty cluster although the archive has data. The refusal of the start names the value, which holds only once.",
    ),
    own(
        "archive-accept-loss",
        Count,
        "0",
        "Lets --force-new-cluster give up archived writes, or go on without reading the archive. The refusal of the start names the value, which holds only once.",
    ),
    served("cert-file", Text, "", "Certificate for clients, with its chain: PEM. For https URLs."),
    served("key-file", Text, "", "Key of --cert-file: PEM, in PKCS#8, PKCS#1 or SEC1."),
    served(
        "client-cert-auth",
        Switch,
        "false",
        "Clients must present a certificate. Its common name is the user name.",
    ),
    served(
        "trusted-ca-file",
        Text,
        "",
        "CA certificates (PEM) that sign client certificates. If set, clients must present a certificate.",
    ),
    served("client-crl-file", Text, "", "Revoked certificates of clients: a CRL, DER or PEM."),
    served(
        "client-cert-allowed-hostname",
        Text,
        "",
        "Comma-separated names; a client's certificate must be for one of them.",
    ),
    accepted("client-cert-file", Text, "", "a member does not connect to its own client port"),
    accepted("client-key-file", Text, "", "a member does not connect to its own client port"),
    served(
        "auto-tls",
        Switch,
        "false",
        "Make a certificate for clients, signed by itself, if there is no --cert-file.",
    ),
    served("peer-cert-file", Text, "", "Certificate for the other members: PEM."),
    served("peer-key-file", Text, "", "Key of --peer-cert-file."),
    served(
        "peer-client-cert-auth",
        Switch,
        "false",
        "Members that connect must show a certificate.",
    ),
    served(
        "peer-trusted-ca-file",
        Text,
        "",
        "CA certificates (PEM) that sign member certificates. If set, members must present a certificate.",
    ),
    served("peer-crl-file", Text, "", "Revoked certificates of members: a CRL, DER or PEM."),
    served(
        "peer-cert-allowed-cn",
        Text,
        "",
        "Comma-separated common names; a member's certificate must have one of them.",
    ),
    served(
        "peer-cert-allowed-hostname",
        Text,
        "",
        "Comma-separated names; a member's certificate must be for one of them.",
    ),
    served(
        "peer-client-cert-file",
        Text,
        "",
        "Certificate to show to other members, if it is not --peer-cert-file.",
    ),
    served("peer-client-key-file", Text, "", "Key of --peer-client-cert-file."),
    served(
        "peer-skip-client-san-verification",
        Switch,
        "false",
        "Do not compare a member's address with the names in its certificate.",
    ),
    served(
        "peer-auto-tls",
        Switch,
        "false",
        "Make a certificate for members, signed by itself, if there is no --peer-cert-file.",
    ),
    served("self-signed-cert-validity", Count, "1", "Years that such certificates are valid."),
    served("tls-min-version", Text, "TLS1.2", "TLS1.2 or TLS1.3."),
    served("tls-max-version", Text, "", "TLS1.2 or TLS1.3; empty for the newest."),
    served(
        "cipher-suites",
        Text,
        "",
        "Comma-separated cipher suites for TLS 1.2, by Go's names; empty for all there are.",
    ),
    served("listen-metrics-urls", Urls, "", "More URLs for /metrics and health checks."),
    served("metrics", Text, "basic", "basic, or extensive for how long calls take."),
    own(
        "metrics-key-names",
        Switch,
        "false",
        "Serve the metrics that have the beginnings of keys and the names of users. They need no login.",
    ),
    served(
        "listen-client-http-urls",
        Urls,
        "",
        "URLs for HTTP alone; then --listen-client-urls serve only gRPC.",
    ),
    served("enable-grpc-gateway", Switch, "true", "Serve the JSON gateway below /v3/."),
    served(
        "cors",
        Text,
        "",
        "Other origins whose web pages may call the member, comma-separated; * for all without a client certificate.",
    ),
    served(
        "host-whitelist",
        Text,
        "",
        "Hosts that HTTP requests without TLS may name, comma-separated; * for all. When empty, only browsers are limited.",
    ),
    own(
        "enable-console",
        Switch,
        "auto",
        "Serve the console at /ui/: true, false, or auto for only loopback client URLs.",
    ),
    served(
        "enable-pprof",
        Switch,
        "false",
        "Serve profiles below /debug/pprof/ on client URLs; --log-level=debug does, too.",
    ),
    served(
        "enable-distributed-tracing",
        Switch,
        "false",
        "Send a span for each call to a collector of OpenTelemetry, by OTLP over gRPC.",
    ),
    served("distributed-tracing-address", Text, "localhost:4317", "host:port of the collector."),
    served("distributed-tracing-service-name", Text, "etcd", "The service's name in traces."),
    served(
        "distributed-tracing-instance-id",
        Text,
        "",
        "This member's name in traces; must differ between members.",
    ),
    served(
        "distributed-tracing-sampling-rate",
        Signed,
        "0",
        "Calls out of a million that have spans though their client records none.",
    ),
    served("logger", Text, "zap", "Only zap."),
    served(
        "log-outputs",
        Text,
        "default",
        "default (stderr), stderr, stdout, systemd/journal or file paths, comma-separated.",
    ),
    served("log-level", Text, "info", "debug, info, warn, error, panic or fatal."),
    served("log-format", Text, "json", "json, or console for people."),
    served(
        "enable-log-rotation",
        Switch,
        "false",
        "Put the file of --log-outputs aside when it is full.",
    ),
    served(
        "log-rotation-config-json",
        Text,
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        "When it is full (megabytes), how long old ones are kept (days), how many, and whether compressed.",
    ),
    served(
        "auth-token",
        Text,
        "simple",
        "simple, or jwt,sign-method=..,pub-key=..,priv-key=..,ttl=..; empty for no tokens.",
    ),
    served("auth-token-ttl", Count, "300", "Seconds that a simple token lives unused."),
    served("bcrypt-cost", Count, "10", "Work of hashing a password, 4 to 31."),
    served("version", Switch, "false", "Print the version and exit."),
    accepted("pre-vote", Switch, "true", "pre-vote is always on"),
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
    accepted(
        "initial-election-tick-advance",
        Switch,
        "true",
        "a member's first election has the same timeout as all others",
    ),
    accepted("max-snapshots", Count, "5", "a member has one checkpoint"),
    accepted("max-wals", Count, "5", "log files go as soon as nobody needs them"),
    accepted("backend-bbolt-freelist-type", Text, "", "there is no bbolt file"),
    accepted("backend-batch-interval", Duration, "0s", "what is written is in the log at once"),
    accepted("backend-batch-limit", Signed, "0", "what is written is in the log at once"),
    served(
        "socket-reuse-port",
        Switch,
        "false",
        "Other processes may listen on this member's ports at the same time.",
    ),
    accepted("socket-reuse-address", Switch, "false", "addresses are always reused"),
    accepted(
        "raft-read-timeout",
        Duration,
        "5s",
        "a connection between members ends after 5s of silence",
    ),
    accepted(
        "raft-write-timeout",
        Duration,
        "5s",
        "a connection between members ends after 5s of silence",
    ),
    served(
        "discovery-srv",
        Text,
        "",
        "Domain whose SRV records name the members of a new cluster, in place of --initial-cluster.",
    ),
    served("discovery-srv-name", Text, "", "Suffix of the service's name in these records."),
    served(
        "discovery-token",
        Text,
        "",
        "What the members of a new cluster register under with --discovery-endpoints.",
    ),
    served(
        "discovery-endpoints",
        Text,
        "",
        "Another cluster, with which the members of a new one register: comma-separated endpoints.",
    ),
    served("discovery-dial-timeout", Duration, "2s", "To connect to that cluster."),
    served("discovery-request-timeout", Duration, "5s", "For one request to it."),
    served(
        "discovery-keepalive-time",
        Duration,
        "2s",
        "How often to ask whether the connection to it lives.",
    ),
    served("discovery-keepalive-timeout", Duration, "6s", "How long to wait for the answer."),
    served(
        "discovery-insecure-transport",
        Switch,
        "true",
        "Talk to it without TLS, unless an endpoint says https or a file for TLS is given.",
    ),
    served("discovery-insecure-skip-tls-verify", Switch, "false", "Do not check its certificate."),
    served("discovery-cert", Text, "", "Certificate to show to it."),
    served("discovery-key", Text, "", "Key of that certificate."),
    served("discovery-cacert", Text, "", "Who may have signed its certificate."),
    served("discovery-user", Text, "", "User to authenticate as."),
    served("discovery-password", Text, "", "Password of that user."),
    served("discovery-fallback", Text, "exit", "Only exit is allowed."),
    accepted(
        "compaction-sleep-interval",
        Duration,
        "10ms",
        "the parts of a compaction wait for the requests that have come",
    ),
    accepted("downgrade-check-time", Duration, "5s", "a cluster cannot be downgraded"),
    served(
        "warning-apply-duration",
        Duration,
        "100ms",
        "Log reads that take longer, and writes whose changes take longer to apply.",
    ),
    served(
        "warning-unary-request-duration",
        Duration,
        "300ms",
        "Log calls with one answer that take longer; 0s means 300ms.",
    ),
    served(
        "bootstrap-defrag-threshold-megabytes",
        Count,
        "0",
        "Above 0, a start logs that it skips the defragmentation: no file needs one.",
    ),
    served(
        "memory-mlock",
        Switch,
        "false",
        "Keep all memory that is used out of the swap space. Needs an unlimited RLIMIT_MEMLOCK.",
    ),
    served(
        "config-file",
        Text,
        "",
        "YAML or JSON file with all settings. Every other flag and variable is then ignored.",
    ),
    accepted("v2-deprecation", Stage, "write-only", "there is no v2 store"),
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
