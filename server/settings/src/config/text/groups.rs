//! The groups of flags in `--help`. They are the sections of `docs/CONFIGURATION.md`.
//!
//! Law: a flag belongs to the group that lists the longest prefix of its name, or else to the last
//! group.
//!
//! Worked example: `--archive-url` has the prefix `archive-`. A leading `experimental-` does not count.

/// The title of each group, and the prefixes of its flags.
pub(super) const GROUPS: &[(&str, &str)] = &[
    ("Member", "name data-dir wal-dir config-file version"),
    ("Addresses", "listen- advertise- initial-advertise- socket-"),
    (
        "Cluster",
        "initial- await- strict- max-learners auto-replace accept- heartbeat- election- force- leader-",
    ),
    ("Discovery", "discovery-"),
    ("TLS with clients", "cert-file key-file client- trusted- auto-tls"),
    ("TLS between members", "peer-"),
    ("TLS for both", "tls- cipher- self-signed-"),
    ("Users", "auth- bcrypt-"),
    ("Limits for clients", "max- grpc- watch- memory-bytes answer- scrub- edge-"),
    ("HTTP", "enable-grpc-gateway enable-console cors host-whitelist"),
    ("Space and history", "quota- sticky- auto-compaction- compaction- snapshot- bootstrap-"),
    ("Archive", "archive-"),
    ("Comparing the data of the members", "corrupt- compact-hash- initial-corrupt-"),
    ("Log", "log enable-log- warning-"),
    ("Monitoring", "metrics enable-pprof enable-distributed- distributed-"),
    ("Disk and memory", "unsafe- disk- memory-"),
    (OTHER, ""),
];

const OTHER: &str = "Other";

pub(crate) fn title_of(flag: &str) -> &'static str {
    let name = flag.trim_start_matches("experimental-");
    let matches = GROUPS.iter().flat_map(|(title, prefixes)| {
        let fitting = prefixes.split_whitespace().filter(|prefix| name.starts_with(prefix));
        fitting.map(|prefix| (prefix.len(), *title))
    });
    matches.max().map_or(OTHER, |(_, title)| title)
}
