//! Flags that etcd 3.7 does not know any more, and what to use instead.

use super::{Flag, find};

/// The version of etcd that removed a flag, and what to do instead.
pub(crate) fn removed_in(name: &str) -> Option<(&'static str, &'static str)> {
    if name.strip_prefix("experimental-").is_some_and(|gated| GATED.contains(&gated)) {
        return Some(("3.7", "it became a feature gate, see --feature-gates"));
    }
    let (_, version) = REMOVED.iter().find(|(removed, _)| *removed == name)?;
    Some((version, "remove it"))
}

/// The flag that had this name before etcd 3.7 dropped its prefix `experimental-`.
pub(crate) fn renamed(name: &str) -> Option<&'static Flag> {
    let flag = find(name.strip_prefix("experimental-")?)?;
    RENAMED.contains(&flag.name).then_some(flag)
}

/// etcd's flags that lost the prefix `experimental-`.
const RENAMED: &[&str] = &[
    "bootstrap-defrag-threshold-megabytes",
    "compaction-batch-limit",
    "compact-hash-check-time",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "enable-distributed-tracing",
    "downgrade-check-time",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// `experimental-` flags that became feature gates.
const GATED: &[&str] = &[
    "enable-lease-checkpoint",
    "enable-lease-checkpoint-persist",
    "stop-grpc-service-on-defrag",
    "txn-mode-write-with-shared-buffer",
];

/// Flags without a successor, and the version that removed them.
const REMOVED: &[(&str, &str)] = &[
    ("discovery", "3.7"),
    ("discovery-proxy", "3.7"),
    ("enable-v2", "3.6"),
    ("experimental-enable-v2v3", "3.6"),
    ("proxy", "3.6"),
    ("proxy-dial-timeout", "3.6"),
    ("proxy-failure-wait", "3.6"),
    ("proxy-read-timeout", "3.6"),
    ("proxy-refresh-interval", "3.6"),
    ("proxy-write-timeout", "3.6"),
    ("debug", "3.5"),
    ("log-output", "3.5"),
    ("log-package-levels", "3.5"),
];
