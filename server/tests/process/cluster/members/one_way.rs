//! Tests with real processes of a member that its peers cannot dial.

use crate::rig::{Cluster, ctl_at, succeeds};
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_that_nobody_can_dial_serves_and_leads() {
    let mut cluster = Cluster::begin("peers-one-way", 4, 3);
    cluster.put(2, "before").await;
    cluster.kill(2);
    cluster.put(0, "meanwhile").await;
    let elsewhere = cluster.peer_url(3);
    cluster.start_in(2, &[0, 1, 2], "new", &["--listen-peer-urls", &elsewhere]);
    cluster.put(2, "own").await;
    assert!(cluster.has(2, "meanwhile").await);
    cluster.says(0, "this member cannot dial the peer").await;
    cluster.says(2, "the peer cannot dial this member").await;

    let id = format!("{:x}", cluster.id(2).await);
    let all = [0, 1, 2].map(|at| cluster.client_url(at)).join(",");
    succeeds(ctl_at(&all, &["move-leader", &id]));
    cluster.put(0, "under its lead").await;
    cluster.kill(2);
    cluster.put(1, "after").await;
}
