//! Tests that Holdfast gives the answers that were recorded from a real etcd. The members run within
//! this process, with the same flags, listeners and disks as in a process of their own.
//!
//! `jepsen/src/twin/recorded.rs` does the comparison.

use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_jepsen::harness::Cluster;
use holdfast_jepsen::twin::client::schema::Schema;
use holdfast_jepsen::twin::recorded;
use holdfast_jepsen::twin::script::Script;
use holdfast_server::{Config, Member};

/// Starts the only member of a cluster in this process. The cluster owns the member's folder.
fn start(cluster: Cluster) -> (Member, Cluster) {
    let config = Config::from_flags(cluster.arguments(0)).expect("the flags are valid");
    (Member::spawn(config).expect("its ports are free"), cluster)
}

fn scripts() -> Vec<PathBuf> {
    recorded::files().expect("there are scripts")
}

#[test]
fn what_etcd_answered_is_what_holdfast_answers() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("an event loop");
    let parent = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let mut found = Vec::new();
    for path in scripts() {
        let differences = runtime.block_on(recorded::differences(&path, parent, start));
        found.extend(differences.unwrap_or_else(|what| panic!("{}: {what}", path.display())));
    }
    runtime.shutdown_timeout(Duration::from_secs(1));
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Every call is recorded with an answer, and nearly every one with a refusal.
#[test]
fn every_call_is_recorded() {
    let mut called = std::collections::BTreeSet::new();
    for path in scripts() {
        let script = Script::load(&path).unwrap_or_else(|what| panic!("{what}"));
        called.extend(
            script.entries.iter().filter_map(|entry| entry.step.method()).map(str::to_owned),
        );
    }
    let schema = Schema::new(false);
    let missing: Vec<_> = schema.names().filter(|name| !called.contains(*name)).collect();
    assert!(missing.is_empty(), "not in jepsen/twin: {missing:?}");
}
