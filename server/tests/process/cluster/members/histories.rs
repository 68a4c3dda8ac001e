//! Tests with real processes in which members of two histories meet.
//!
//! The simulator tries many orders of these events (R20 to R22). These tests cover the handshake,
//! the restore tool, the exit codes and the messages.

use std::fs;

use holdfast_storage::disk::rename_file;

use crate::rig::{Cluster, copy_all, succeeds};

impl Cluster {
    /// Adds the voter `new` through the first of `all`, and waits until it serves.
    pub(super) async fn grow(&mut self, new: usize, all: &[usize]) {
        let (name, url) = (self.layout.name(new), self.peer_url(new));
        let add = ["member", "add", &name, "--peer-urls", &url];
        self.change(all[0], &add, "Peer URLs already exists");
        self.start_in(new, all, "existing", &[]);
        self.put(new, "grown").await;
    }

    /// Replaces the data of one of three members by a snapshot, with the old flags.
    fn restore(&mut self, at: usize, snapshot: &str) {
        fs::remove_dir_all(self.layout.data_dir(at)).expect("its data can be removed");
        self.restore_as_founder(at, &[snapshot]);
        self.start_in(at, &[0, 1, 2], "new", &[]);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_old_copy_of_the_only_voter_stops_for_good_and_names_its_writes() {
    let mut cluster = Cluster::begin("old-copy", 2, 1);
    cluster.put(0, "first").await;
    cluster.kill(0);
    let data = cluster.layout.data_dir(0);
    let copy = data.with_extension("copy");
    copy_all(&data, &copy);
    cluster.start_in(0, &[0], "new", &[]);
    cluster.grow(1, &[0, 1]).await;
    (0..2).for_each(|at| cluster.kill(at));
    fs::remove_dir_all(&data).and_then(|()| rename_file(&copy, &data)).expect("they are ours");
    cluster.start_in(0, &[0], "new", &[]);
    cluster.put(0, "alone").await;
    cluster.put(0, "still alone").await;
    let written = format!("has written revisions 3 to {} alone", cluster.revision(0).await);
    cluster.start_in(1, &[0, 1], "existing", &[]);
    cluster.ends(0, 1, &["is an old copy", &written]);
    cluster.kill(1);
    cluster.start_in(0, &[0], "new", &[]);
    cluster.ends(0, 1, &["an earlier start has found"]);

    // The operator forces a new cluster from the old copy, so member 1 can no longer stop it.
    cluster.start_in(0, &[0], "new", &["--force-new-cluster"]);
    cluster.put(0, "forced").await;
    cluster.kill(0);
    cluster.start_in(0, &[0], "new", &[]);
    cluster.start_in(1, &[0, 1], "existing", &[]);
    cluster.says(1, "has another history than the other").await;
    cluster.put(0, "last").await;
    assert!(cluster.has(0, "alone").await && !cluster.has(0, "grown").await);
}

#[tokio::test]
async fn a_founder_keeps_its_keys_when_a_member_of_its_earlier_cluster_returns() {
    let mut cluster = Cluster::begin("founded-twice", 2, 1);
    cluster.put(0, "first").await;
    cluster.grow(1, &[0, 1]).await;
    (0..2).for_each(|at| cluster.kill(at));
    fs::remove_dir_all(cluster.layout.data_dir(0)).expect("its data can be removed");
    cluster.start_in(0, &[0], "new", &[]);
    cluster.put(0, "anew").await;
    cluster.start_in(1, &[0, 1], "existing", &[]);
    cluster.ends(0, 1, &["founded anew on purpose: stop the members of the other"]);
    cluster.kill(1);
    cluster.start_in(0, &[0], "new", &[]);
    assert!(cluster.has(0, "anew").await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_from_before_a_restore_stops_and_the_restored_ones_go_on() {
    let mut cluster = Cluster::begin("stale", 3, 3);
    cluster.put(2, "good").await;
    let snapshot = &cluster.path("saved.db");
    succeeds(cluster.ctl(2, &["snapshot", "save", snapshot]));
    cluster.put(2, "broken").await;
    // The third member keeps running while the others are restored, one after the other.
    (0..2).for_each(|at| cluster.kill(at));
    cluster.restore(0, snapshot);
    cluster.says(0, "only one of the two was restored").await;
    cluster.restore(1, snapshot);
    cluster.ends(2, 1, &["have another history", "restore the same snapshot here"]);
    cluster.put(0, "after").await;
    cluster.restore(2, snapshot);
    for at in 0..3 {
        cluster.put(at, "last").await;
        let has = async |key| cluster.has(at, key).await;
        assert!(has("good").await && has("after").await && !has("broken").await, "member {at}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_forced_cluster_that_has_grown_refuses_a_later_member_of_the_old_one() {
    let mut cluster = Cluster::begin("forced-grown", 5, 3);
    cluster.put(0, "first").await;
    cluster.kill(0);
    cluster.grow(3, &[1, 2, 3, 0]).await;
    (1..4).for_each(|at| cluster.kill(at));
    cluster.start_in(0, &[0, 1, 2], "new", &["--force-new-cluster"]);
    cluster.put(0, "forced").await;
    cluster.grow(4, &[0, 4]).await;
    cluster.start_in(3, &[0, 1, 2, 3], "existing", &[]);
    cluster.says(3, "has another history than the other").await;
    cluster.put(4, "last").await;
    assert_eq!(cluster.members(0).await.len(), 2);
}
