//! Tests that Holdfast gives the answers that were recorded from a real etcd.
//!
//! `jepsen/src/twin/recorded.rs` does the comparison.

use std::path::PathBuf;

use holdfast_jepsen::harness::Cluster;
use holdfast_jepsen::twin::client::schema::Schema;
use holdfast_jepsen::twin::recorded;
use holdfast_jepsen::twin::script::Script;

use crate::rig::{binary, scratch};

fn start(mut cluster: Cluster) -> Cluster {
    cluster.layout.binary = binary().to_owned();
    cluster.start(0).expect("the program runs");
    cluster
}

fn scripts() -> Vec<PathBuf> {
    recorded::files().expect("there are scripts")
}

/// Whether a difference is caused by the clock. A new member's id is a hash of its URLs and of the
/// time in whole seconds. In two recordings, the same URLs are added twice within one second, and
/// etcd refuses the second call because the id exists or was removed. If a replay crosses into the
/// next second, the id is new. The call then succeeds, or is refused for its URLs.
fn is_of_next_second(difference: &str) -> bool {
    let answers = [
        r#"NotFound "etcdserver: member not found" | ok"#,
        r#"member ID already exist" | FailedPrecondition "etcdserver: Peer URLs already exists""#,
    ];
    difference.contains("> Cluster.MemberAdd ") && answers.iter().any(|it| difference.contains(it))
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn holdfast_gives_the_answers_recorded_from_etcd() {
    let parent = scratch("twin");
    let mut found = Vec::new();
    for path in scripts() {
        for plays_left in (0..5).rev() {
            let differences = recorded::differences(&path, parent.path(), start).await;
            let differences =
                differences.unwrap_or_else(|what| panic!("{}: {what}", path.display()));
            if plays_left == 0 || !differences.first().is_some_and(|it| is_of_next_second(it)) {
                found.extend(differences);
                break;
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test]
async fn the_proxy_and_the_command_lines_answer_as_those_of_etcd() {
    let parent = scratch("twin-programs");
    let (files, mut found) =
        (recorded::files_with_programs().expect("there are scripts"), Vec::new());
    assert_eq!(files.len(), 4, "one for each area");
    for path in files {
        let differences = recorded::differences_of(binary(), &path, parent.path(), start).await;
        found.extend(differences.unwrap_or_else(|what| panic!("{}: {what}", path.display())));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_scripts_recorded_from_etcd_call_every_grpc_method() {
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
