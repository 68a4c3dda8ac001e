//! Tests with real processes of `--auto-replace` and of `ctl member replace`.
//!
//! The simulator tries crashes and partitions in the middle of a replacement (R23, R24). These tests
//! cover the start, the files, TLS, the command, the log and the metrics.

use std::fs;
use std::process::Stdio;

use holdfast_jepsen::harness::{Authority, Tls};

use super::pb;
use crate::rig::{Cluster, READY, fails, has_all, holdfast, succeeds, until};

pub(super) const AUTO: &str = "--auto-replace";
pub(super) const WAITS: &str = "this member has no data, and waits for its cluster";

impl Cluster {
    /// Prepares three members with these flags, and with a short election timeout.
    fn quick(name: &str, flags: &[&str]) -> Cluster {
        let quick = ["--heartbeat-interval=50", "--election-timeout=500"];
        Cluster::with_flags(name, 3, &[&quick, flags].concat())
    }

    /// Like [`Cluster::quick`], followed by [`Cluster::fill`].
    pub(super) async fn filled(name: &str, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::quick(name, flags);
        cluster.fill().await;
        cluster
    }

    /// Starts all members, and writes the key `before`.
    async fn fill(&mut self) {
        self.start_missing();
        self.all_serve().await;
        for at in 0..3 {
            self.put(at, "before").await;
        }
    }

    /// Kills a member, and deletes its data and its log output.
    fn wipe(&mut self, at: usize) {
        self.lose_data(at);
        fs::remove_file(self.layout.log(at)).expect("it has logged");
    }

    /// Waits until a member is one of three voters under another id than `old`. Returns the new id.
    pub(super) async fn returns(&self, at: usize, old: u64) -> u64 {
        self.says(at, READY).await;
        self.put(at, "after").await;
        let (id, members) = (self.id(at).await, self.members(at).await);
        assert!(id != old && self.has(at, "before").await);
        assert!(members.len() == 3 && members.iter().all(|one| !one.is_learner), "{members:?}");
        let own: &pb::Member = members.iter().find(|one| one.id == id).expect("it is listed");
        assert_eq!((&own.name, &own.peer_ur_ls), (&self.layout.name(at), &vec![self.peer_url(at)]));
        id
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_follower_and_the_leader_return_with_empty_disks_and_keep_their_new_ids() {
    let mut cluster = Cluster::filled("auto-replace", &[AUTO]).await;
    let follower = (cluster.leader().await.expect("one leads") + 1) % 3;
    let old = cluster.id(follower).await;
    cluster.wipe(follower);
    cluster.start(follower);
    cluster.says(follower, "asks to be replaced").await;
    cluster.start(follower);
    let new = cluster.returns(follower, old).await;
    let logs: String = (0..3).map(|at| cluster.layout.log_text(at)).collect();
    has_all(&logs, &["replacing a member that has lost its data", &format!("{new:x}")]);
    let pages: String = (0..3).map(|at| cluster.page(at, "/metrics")).collect();
    has_all(&pages, &["replacements_begun_total 1", "replacements_finished_total 1"]);
    cluster.start(follower);
    cluster.put(follower, "restarted").await;
    assert_eq!(cluster.id(follower).await, new);

    let leader = cluster.leader().await.expect("one leads");
    let old = cluster.id(leader).await;
    cluster.wipe(leader);
    cluster.start_with(leader, &["--initial-cluster-state=existing"]);
    cluster.returns(leader, old).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_without_its_superblock_or_its_log_returns_and_keeps_its_files() {
    let mut cluster = Cluster::filled("auto-identity", &[AUTO]).await;
    let member = cluster.layout.member_dir(2);
    for (lost, kept) in [("snap/db", "lost/wal"), ("wal", "lost/data")] {
        let old = cluster.id(2).await;
        cluster.kill(2);
        fs::remove_dir_all(member.join(lost)).expect("it can be removed");
        fs::remove_file(cluster.layout.log(2)).expect("it has logged");
        cluster.start(2);
        cluster.returns(2, old).await;
        cluster.says(2, "this member has lost its identity").await;
        assert_ne!(fs::read_dir(member.join(kept)).expect("it is kept").count(), 0);
    }
    assert!(member.join("lost.older/wal").is_dir());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_removed_member_with_its_old_files_returns_only_as_an_added_learner() {
    let mut cluster =
        Cluster::filled("auto-removed", &[AUTO, "--strict-reconfig-check=false"]).await;
    let (old, lost) = (cluster.id(2).await, cluster.layout.member_dir(2).join("lost"));
    cluster.change(0, &["member", "remove", &format!("{old:x}")], "member not found");
    cluster.ends(2, 0, &[]);
    cluster.start(2);
    cluster.ends(2, 0, &[]);
    fs::remove_file(cluster.layout.log(2)).expect("it has logged");
    cluster.start_in(2, &[0, 1, 2], "existing", &[]);
    cluster.says(2, "add a learner with its peer URLs").await;
    assert!(!lost.exists());

    let add = ["member", "add", "m3", "--learner", "--peer-urls", &cluster.peer_url(2)];
    cluster.change(0, &add, "Peer URLs already exists");
    cluster.says(2, READY).await;
    assert!(cluster.id(2).await != old && cluster.has(2, "before").await);
    assert!(lost.join("data/superblock").exists());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn two_wiped_members_of_three_create_no_cluster() {
    let mut cluster = Cluster::filled("auto-majority", &[AUTO]).await;
    cluster.kill(0);
    for at in [1, 2] {
        cluster.wipe(at);
        cluster.start(at);
    }
    for at in [1, 2] {
        has_all(&cluster.says(at, WAITS).await, &["answers that it is empty"]);
    }
    cluster.start(0);
    for at in [1, 2] {
        cluster.says(at, "asks to be replaced").await;
        assert!(!cluster.layout.member_dir(at).join("snap/db/superblock").exists());
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn with_tls_a_member_returns_only_with_a_peer_certificate() {
    let mut cluster = Cluster::quick("auto-tls", &[AUTO]);
    let folder = cluster.layout.data_dir(0).with_file_name("tls");
    cluster.use_tls(Tls::make(&folder, &Authority::new("test")).expect("the files are written"));
    cluster.fill().await;
    let old = cluster.id(2).await;
    cluster.wipe(2);
    cluster.start(2);
    cluster.returns(2, old).await;

    // With `--peer-auto-tls`, members do not verify their peers' certificates.
    let mut cluster = Cluster::quick("auto-any-tls", &[AUTO, "--peer-auto-tls"]);
    let start = |cluster: &mut Cluster, at: usize| {
        let secure = |text: String| text.replace("http:", "https:");
        let (url, all) =
            (secure(cluster.peer_url(at)), secure(cluster.initial_cluster(&[0, 1, 2])));
        let flags = ["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url];
        cluster.start_with(at, &[&flags[..], &["--initial-cluster", &all]].concat());
    };
    (0..3).for_each(|at| start(&mut cluster, at));
    cluster.fill().await;
    cluster.wipe(2);
    start(&mut cluster, 2);
    let refuses = |at| cluster.layout.log_text(at).contains("without a peer certificate");
    until("a leader refuses the request", async || (0..2).any(refuses)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_command_replaces_a_stopped_member_and_continues_after_an_interruption() {
    let mut cluster = Cluster::filled("ctl-replace", &["--strict-reconfig-check=false"]).await;
    let (name, old) = (cluster.layout.name(2), cluster.id(2).await);
    for (name, refusal) in [(&*name, "is running: stop it first"), ("m9", "no member is called m9")]
    {
        fails(cluster.ctl(0, &["member", "replace", name]), refusal);
    }
    cluster.wipe(2);
    cluster.put(0, "without").await;
    let replace = ["member", "replace", &name, "--command-timeout=2s"];
    let mut first = holdfast(&["ctl", "member", "replace", &format!("n{old:x}"), replace[3]]);
    first.args(["--endpoints", &cluster.client_url(0)]);
    let mut first = first.stderr(Stdio::null()).spawn().expect("the binary runs");
    for at in 0..2 {
        cluster.says(at, "added member").await;
    }
    first.kill().and_then(|()| first.wait()).expect("it runs");
    cluster.start(2);
    cluster.says(2, READY).await;
    has_all(&succeeds(cluster.ctl(0, &replace)), &["promoted in cluster"]);
    cluster.returns(2, old).await;
}
