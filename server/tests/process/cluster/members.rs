//! Tests of membership changes with real processes, as an operator makes them.
//!
//! The core's scripts test the checks before the log, and every refusal when a change is applied.
//! These tests cover what only processes show: joining, leaving, the return of a member that must
//! not return, and `--force-new-cluster`.

use std::time::Duration;

use pb::ClusterClient;
use tonic::{Code, Request};

use crate::api::streams::{Watching, watch};
use crate::proto::stub::Streaming;
use crate::proto::{etcdserverpb as pb, health as hpb, v3electionpb as epb};
use crate::rig::{
    Cluster, READY, blocking_poll, ctl_at, get, has_all, poll, put, succeeds, until, until_page,
};
use crate::telemetry::metrics;

mod forced;
mod histories;
mod late_volumes;
mod mistakes;
mod one_way;
mod pods;
mod replacement;

const PATIENCE: Duration = Duration::from_secs(40);

/// The steps of an operator.
impl Cluster {
    /// Prepares directories and ports for `places` members, of which `first` found the cluster.
    fn begin(name: &str, places: usize, first: usize) -> Cluster {
        let mut cluster = Cluster::prepare(name, places);
        let all: Vec<usize> = (0..first).collect();
        all.iter().for_each(|at| cluster.start_in(*at, &all, "new", &[]));
        cluster
    }

    /// Starts a member whose initial cluster has the members `all`, and this state.
    fn start_in(&mut self, at: usize, all: &[usize], state: &str, more: &[&str]) {
        let mut command = self.command(at);
        command.args(["--initial-cluster", &self.initial_cluster(all)]);
        command.args(["--initial-cluster-state", state]);
        command.args(["--strict-reconfig-check=false", "--election-timeout=1000"]);
        self.start_as(at, command.args(more));
    }

    pub(crate) async fn put(&self, at: usize, key: &str) {
        let mut kv = self.kv(at).await;
        let put = async || kv.put(put(key, "v")).await.err();
        poll(&format!("{key:?} is put"), put, Option::is_none).await;
    }

    async fn has(&self, at: usize, key: &str) -> bool {
        let mut kv = self.kv(at).await;
        let request = pb::RangeRequest { serializable: true, ..get(key) };
        kv.range(request).await.is_ok_and(|answer| answer.into_inner().count == 1)
    }

    async fn members(&self, at: usize) -> Vec<pb::Member> {
        let mut cluster = ClusterClient::new(self.channel(at).await);
        let request = pb::MemberListRequest { linearizable: true };
        cluster.member_list(request).await.expect("it lists").into_inner().members
    }

    async fn id(&self, at: usize) -> u64 {
        self.status(at).await.header.expect("a status has a header").member_id
    }

    async fn leader_id(&self, asked: usize) -> u64 {
        poll("a member leads", async || self.status(asked).await.leader, |id| *id != 0).await
    }

    /// Runs `holdfast ctl` at a member. Returns whether it succeeded, and its output.
    fn ctl(&self, at: usize, args: &[&str]) -> (bool, String) {
        ctl_at(&self.client_url(at), &[args, &["--command-timeout", "20s"]].concat())
    }

    /// Retries a change until it is made, because a request is lost if its leader fails, and a busy
    /// machine sometimes elects a new one. `made` is a part of the error that means the change was
    /// already made.
    fn change(&self, at: usize, args: &[&str], made: &str) -> String {
        blocking_poll(&format!("{args:?} is made"), || {
            let (well, said) = self.ctl(at, args);
            (well || said.contains(made), said)
        })
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_learner_joins_and_is_promoted_and_the_removed_leader_cannot_return() {
    let mut cluster = Cluster::begin("members", 3, 2);
    cluster.put(0, "before").await;
    let url = cluster.peer_url(2);
    let add = ["member", "add", "m3", "--learner", "--peer-urls", &url];
    let taken = "Peer URLs already exists";
    let said = cluster.change(0, &add, taken);
    if !said.contains(taken) {
        has_all(&said, &[" added as learner to cluster ", "ETCD_NAME=\"m3\"", "m3=http://"]);
    }
    cluster.start_in(2, &[0, 1, 2], "existing", &[]);
    cluster.says(2, READY).await;
    assert!(cluster.has(2, "before").await, "a learner serves what it has");
    let mut kv = cluster.kv(2).await;
    let refused = kv.range(get("before")).await.expect_err("a linearizable read");
    assert_eq!(refused.message(), "etcdserver: rpc not supported for learner");
    has_all(&cluster.ctl(2, &["member", "list"]).1, &["rpc not supported for learner"]);

    let joined = format!("{:x}", cluster.id(2).await);
    cluster.change(1, &["member", "promote", &joined], "can only promote a learner member\n");
    cluster.put(2, "after").await;
    until_page(cluster.layout.ports[0].0, "/version", r#""etcdcluster":"3.7.0""#).await;

    // Removes the leader. The request goes to a member that stays.
    let leader = cluster.leader_id(0).await;
    let old = if cluster.id(0).await == leader { 0 } else { 1 };
    let (old, stays) = if cluster.id(2).await == leader { (2, 0) } else { (old, 1 - old) };
    cluster.change(stays, &["member", "remove", &format!("{leader:x}")], "member not found");
    cluster.ends(old, 0, &["the member has been permanently removed from the cluster"]);
    cluster.put(stays, "without").await;
    assert_eq!(cluster.members(stays).await.len(), 2);

    // The removed member must not return, whether it has its data or not.
    cluster.start_in(old, &[0, 1, 2], "new", &[]);
    cluster.ends(old, 0, &["permanently removed"]);
    cluster.put(stays, "still").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_that_lost_its_data_does_not_come_back_under_its_id() {
    let mut cluster = Cluster::begin("lost-data", 3, 3);
    cluster.put(0, "a").await;
    cluster.all_serve().await;
    cluster.lose_data(2);
    for state in ["new", "existing"] {
        cluster.start_in(2, &[0, 1, 2], state, &[]);
        // The peers refuse the wiped member during its startup check. If none answers that check in
        // time, they refuse it when it connects.
        let said = cluster.ends(2, 1, &[]);
        let told = ["has already been bootstrapped", "is not the one the cluster knows it by"];
        assert!(told.iter().any(|told| said.contains(told)), "{said}");
        drop(std::fs::remove_dir_all(cluster.layout.data_dir(2)));
    }
    // The killed member may have been the leader. As in etcd, requests to it are lost until the
    // others notice.
    let update = ["member", "update", "77", "--peer-urls=http://h:1"];
    let unknown = "etcdserver: member not found";
    has_all(&cluster.change(0, &update, unknown), &[unknown]);
}

/// The wiped member starts while no peer is running that could refuse it. If it voted, the member
/// that lacks a write would win the election.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_whose_folder_was_deleted_does_not_vote() {
    let mut cluster = Cluster::begin("reset", 3, 3);
    for at in 0..3 {
        cluster.says(at, READY).await;
        cluster.put(at, "a").await;
    }
    // Let member 1 catch up. It can refuse the wiped member only if its log has the random id of
    // that member's old data directory.
    for _ in 0..2 {
        cluster.put(1, "a").await;
    }
    cluster.kill(1);
    cluster.put(0, "b").await;
    cluster.kill_together(&[0, 2]);
    std::fs::remove_dir_all(cluster.layout.member_dir(2)).expect("its data can be removed");
    std::fs::remove_file(cluster.layout.log(2)).expect("is there");
    cluster.start_in(2, &[0, 1, 2], "new", &[]);
    cluster.says(2, "starting a holdfast member").await;
    cluster.start_in(1, &[0, 1, 2], "new", &[]);
    let put = tokio::time::timeout(Duration::from_secs(3), cluster.put(1, "c"));
    assert!(put.await.is_err(), "the two members have made a majority");
    cluster.start_in(0, &[0, 1, 2], "new", &[]);
    cluster.ends(2, 1, &["is not the one the cluster knows it by"]);
    cluster.put(1, "c").await;
    assert!(cluster.has(1, "b").await);
}

/// The founder's flags name only itself, so it has no peer to ask before it starts.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_sole_founder_of_a_grown_cluster_is_refused_after_losing_its_data() {
    let mut cluster = Cluster::begin("founder", 3, 1);
    cluster.put(0, "a").await;
    for (at, name) in [(1, "m1"), (2, "m2")] {
        let url = cluster.peer_url(at);
        let add = ["member", "add", name, "--peer-urls", &url];
        cluster.change(0, &add, "Peer URLs already exists");
        cluster.start_in(at, &(0..=at).collect::<Vec<_>>(), "existing", &[]);
        cluster.put(at, "b").await;
    }
    cluster.lose_data(0);
    for told in ["is not the one the cluster knows it by", "may not be used again"] {
        cluster.start_in(0, &[0], "new", &[]);
        cluster.ends(0, 1, &[told]);
    }
    cluster.put(1, "c").await;
    assert!(cluster.has(1, "a").await);
}

/// The usual way from one member to several. The joining member begins with the cluster's first
/// state, which still has the first member's old URL.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_new_member_joins_after_the_first_one_has_changed_its_peer_url() {
    let mut cluster = Cluster::begin("moved", 3, 1);
    cluster.put(0, "before").await;
    let id = format!("{:x}", cluster.id(0).await);
    // No third member runs. Only its port is used.
    let url = cluster.peer_url(2);
    cluster.change(0, &["member", "update", &id, "--peer-urls", &url], " updated in cluster ");
    cluster.kill(0);
    cluster.layout.ports[0].1 = cluster.layout.ports[2].1;
    cluster.start_in(0, &[0], "new", &[]);
    cluster.grow(1, &[0, 1]).await;
    assert!(cluster.has(1, "before").await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn force_new_cluster_lets_one_of_three_members_go_on_alone() {
    let mut cluster = Cluster::begin("force-new", 3, 3);
    cluster.put(0, "kept").await;
    until("it catches up", async || cluster.has(2, "kept").await).await;
    let before = cluster.id(2).await;
    (0..3).for_each(|at| cluster.kill(at));
    cluster.start_in(2, &[0, 1, 2], "new", &["--force-new-cluster"]);
    cluster.put(2, "alone").await;
    assert!(cluster.has(2, "kept").await);
    let members = cluster.members(2).await;
    assert_eq!(members.iter().map(|member| member.id).collect::<Vec<_>>(), [before]);
    // The flag is needed only once, and the removed members stay out.
    cluster.kill(2);
    cluster.start_in(2, &[0, 1, 2], "new", &[]);
    cluster.put(2, "again").await;
    cluster.start_in(0, &[0, 1, 2], "new", &[]);
    cluster.ends(0, 0, &["permanently removed"]);
    let list = succeeds(cluster.ctl(2, &["member", "list", "-w", "json"]));
    has_all(&list, &[r#""members":[{"ID":"#]);
}

/// Members with equal data run all hash checks. The hash of a compacted revision is still answered,
/// no alarm is raised, and a restarted member serves clients.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn members_with_equal_data_pass_their_hash_checks() {
    let mut cluster = Cluster::begin("hashes", 3, 0);
    let checks = [
        "--metrics=extensive",
        "--metrics-key-names",
        "--corrupt-check-time=1s",
        "--experimental-compact-hash-check-time=1s",
        "--feature-gates=CompactHashCheck=true,InitialCorruptCheck=true",
    ];
    (0..3).for_each(|at| cluster.start_in(at, &[0, 1, 2], "new", &checks));
    for key in ["a", "b", "a", "c"] {
        cluster.put(0, key).await;
    }
    let before = cluster.hash_kv(0, 3, -1).await;
    for revision in ["3", "4"] {
        cluster.change(0, &["compaction", revision], "required revision has been compacted");
    }
    for at in 0..3 {
        assert_eq!(cluster.hash_kv(at, 3, -1).await, before, "of member {at}");
    }
    cluster.kill(2);
    cluster.start_in(2, &[0, 1, 2], "new", &checks);
    cluster.put(2, "d").await;
    // Time for some rounds of both checks.
    let ports: Vec<u16> = cluster.layout.ports.iter().map(|(client, _)| *client).collect();
    let channels = [cluster.channel(0).await, cluster.channel(1).await, cluster.channel(2).await];
    tokio::join!(tokio::time::sleep(Duration::from_secs(4)), metrics::load(&channels, &ports));
    metrics::check(&ports);
    assert_eq!(succeeds(cluster.ctl(0, &["alarm", "list"])).trim(), "");
    for at in 0..3 {
        let said = cluster.layout.last_lines(at, 1000);
        assert!(!said.contains("corrupt:"), "{said}");
    }
}

pub(crate) fn requiring<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().expect("it is text"));
    request
}

async fn end<T: prost::Message + Default>(mut stream: Streaming<T>) -> (Code, String) {
    let end = async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "it ends without an error"),
                Err(status) => return (status.code(), status.message().to_owned()),
            }
        }
    };
    tokio::time::timeout(PATIENCE, end).await.expect("it ends")
}

/// The streams end on every edge thread. Streams that do not require a leader go on.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn streams_that_require_a_leader_end_when_there_is_none() {
    let mut cluster = Cluster::begin("leaderless", 2, 0);
    let flags = ["--edge-threads=1"];
    (0..2).for_each(|at| cluster.start_in(at, &[0, 1], "new", &flags));
    cluster.put(0, "door/1").await;
    let mut streams = Vec::new();
    for _ in 0..3 {
        let channel = cluster.channel(0).await;
        let (watching, _) = Watching::open(channel.clone(), watch("a", 0)).await;
        let (required, _) = Watching::open_as(channel.clone(), watch("a", 0), requiring).await;
        let request = requiring(epb::LeaderRequest { name: "door".into() });
        let mut election = epb::ElectionClient::new(channel.clone());
        let observed = election.observe(request).await.expect("somebody leads").into_inner();
        let request = requiring(hpb::HealthCheckRequest::default());
        let mut health = hpb::HealthClient::new(channel);
        let health = health.watch(request).await.expect("it serves").into_inner();
        streams.push((watching, required, observed, health));
    }
    cluster.kill(1);
    let no_leader = (Code::Unavailable, "etcdserver: no leader".to_owned());
    for (mut watching, required, observed, health) in streams {
        assert_eq!(end(required.responses).await, no_leader);
        assert_eq!(end(observed).await, no_leader);
        assert_eq!(end(health).await, (Code::Cancelled, "Stream has ended.".to_owned()));
        let more = tokio::time::timeout(Duration::from_millis(50), watching.responses.message());
        more.await.expect_err("it goes on");
    }
}

impl Cluster {
    /// The hash at `revision`. Retries until the answer has the compacted revision `compacted`,
    /// because hashing a compaction takes a while.
    async fn hash_kv(&self, at: usize, revision: i64, compacted: i64) -> u32 {
        let ask = async || {
            let mut maintenance = self.maintenance(at).await;
            maintenance.hash_kv(pb::HashKvRequest { revision }).await.map(|it| it.into_inner())
        };
        let fits = |it: &pb::HashKvResponse| {
            (it.hash_revision, it.compact_revision) == (revision, compacted)
        };
        let answer = poll("there is a hash", ask, |answer| answer.as_ref().is_ok_and(fits)).await;
        answer.expect("it fits").hash
    }
}
