//! Tests of `--force-new-cluster` where the operator should have left it out, and of the revisions
//! after it.

use std::fs;

use crate::rig::{Cluster, get, has_all, read};

const FORCE: &[&str] = &["--force-new-cluster"];
const ALL: &[usize] = &[0, 1, 2];

impl Cluster {
    pub(crate) async fn revision(&self, at: usize) -> i64 {
        read(&self.kv(at).await, get("x")).await.header.expect("it has a header").revision
    }

    /// Three members that all have served, and have the key `before`. Further places stay empty.
    pub(super) async fn of_three(name: &str, places: usize) -> Cluster {
        let cluster = Cluster::begin(name, places, 3);
        for at in 0..3 {
            cluster.put(at, "before").await;
        }
        cluster
    }
}

#[tokio::test]
async fn a_forgotten_flag_does_not_split_a_cluster_that_works() {
    let mut cluster = Cluster::of_three("forced-forgotten", 3).await;
    cluster.kill(0);
    cluster.put(1, "meanwhile").await;
    cluster.start_in(0, ALL, "new", FORCE);
    cluster.says(0, "--force-new-cluster is not applied").await;
    cluster.put(0, "back").await;
    assert!(cluster.has(0, "meanwhile").await);

    // All units have the flag, and the power returns.
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.start_in(at, ALL, "new", FORCE));
    for at in 0..3 {
        cluster.put(at, "last").await;
        assert_eq!(cluster.members(at).await.len(), 3);
    }
    assert!(cluster.revision(0).await < 100, "the history goes on");

    cluster.kill(0);
    let elsewhere = ["--force-new-cluster", "--initial-advertise-peer-urls=http://127.0.0.1:1"];
    cluster.start_in(0, ALL, "new", &elsewhere);
    cluster.ends(0, 1, &["its cluster still works", "util snapshot restore"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn no_member_is_forced_beside_a_peer_that_was_forced_before() {
    let mut cluster = Cluster::of_three("forced-twice", 3).await;
    (0..3).for_each(|at| cluster.kill(at));
    cluster.start_in(0, ALL, "new", FORCE);
    cluster.put(0, "forced").await;
    cluster.start_in(1, ALL, "new", FORCE);
    cluster.ends(1, 1, &["has gone on without this member", "member add"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_lagging_survivor_is_forced_beside_wiped_peers_and_skips_the_revisions_it_lacks() {
    let mut cluster = Cluster::of_three("forced-lagging", 3).await;
    cluster.kill(0);
    cluster.put(1, "lost").await;
    let seen = cluster.revision(1).await;
    (1..3).for_each(|at| cluster.kill(at));
    for at in 1..3 {
        fs::remove_dir_all(cluster.layout.data_dir(at)).expect("its data can be removed");
        cluster.start_in(at, ALL, "new", &[]);
    }
    cluster.put(1, "empty cluster").await;
    cluster.start_in(0, ALL, "new", FORCE);
    cluster.put(0, "forced").await;
    let raised = cluster.revision(0).await;
    assert!(raised > seen + 1_000_000_000 && cluster.has(0, "before").await, "{raised}");
    has_all(&cluster.ctl(0, &["get", "lost", &format!("--rev={seen}")]).1, &["has been compacted"]);

    // The only voter has its whole log.
    cluster.kill(0);
    cluster.start_in(0, ALL, "new", FORCE);
    cluster.put(0, "again").await;
    assert_eq!(cluster.revision(0).await, raised + 1);
}
