//! Tests with real processes of an operator who clones, rolls back and wipes disks.
//!
//! The simulator tries many orders of these mistakes (O1 to O5). These tests cover the handshake, the
//! probes, the messages and the advised commands.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use holdfast_storage::disk::rename_file;

use super::pods::error_lines;
use crate::rig::{
    Cluster, copy_all, ctl_at, fails, free_port, has_all, holdfast, http_get, put, strs, succeeds,
};

const ALL: &[usize] = &[0, 1, 2];

/// The arguments of the last command for `ctl` that a log advises.
pub(super) fn advised_command(log: &str) -> Vec<String> {
    let (_, rest) = log.rsplit_once("`holdfast ctl ").expect("the log has a command");
    rest.split('`').take(1).flat_map(|words| words.split(' ')).map(String::from).collect()
}

impl Cluster {
    async fn acknowledges(&self, at: usize) -> bool {
        let mut kv = self.kv(at).await;
        let answer = tokio::time::timeout(Duration::from_secs(2), kv.put(put("probe", "v")));
        matches!(answer.await, Ok(Ok(_)))
    }

    /// Runs `member replace` at member 1 until it says when to start the member. Returns that line.
    fn begin_replacement(&self, command: &mut Command) -> (Child, String) {
        command.args(["--endpoints", &self.client_url(1)]);
        let mut child = command.stderr(Stdio::piped()).spawn().expect("it starts");
        let line = error_lines(&mut child).find(|line| line.contains("Waiting for it"));
        (child, line.expect("the command says when to start the member"))
    }

    /// Gives the data directory of a stopped member to another one.
    fn move_data(&self, from: usize, to: usize) {
        rename_file(&self.layout.data_dir(from), &self.layout.data_dir(to)).expect("is moved");
    }

    /// Waits until a member logs this reason for being fenced. Returns the log.
    async fn is_fenced(&self, at: usize, message: &str) -> String {
        let said = self.says(at, message).await;
        has_all(&self.page(at, "/readyz"), &[" 503 ", "this member is fenced"]);
        has_all(&self.page(at, "/livez"), &[" 200 "]);
        has_all(&self.page(at, "/metrics"), &["holdfast_fenced 1\n"]);
        has_all(&self.ctl(at, &["get", "a", "--consistency", "s"]).1, &["this member is fenced"]);
        let mut silent = TcpStream::connect(self.layout.client_address(at)).expect("it listens");
        silent.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").expect("it reads");
        silent.set_read_timeout(Some(self.patience)).expect("it is a socket");
        assert_eq!(silent.read(&mut [0]).expect("it closes a connection without a call"), 0);
        said
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_clone_counts_for_no_quorum_until_the_operator_updates_the_peer_url() {
    let mut cluster = Cluster::begin("clone", 4, 3);
    cluster.put(2, "before").await;
    let id = format!("{:x}", cluster.id(2).await);
    cluster.kill_together(&[1, 2]);
    copy_all(&cluster.layout.data_dir(2), &cluster.layout.data_dir(3));
    cluster.start_in(3, &[0, 1, 3], "new", &[]);
    let (said, url) =
        (cluster.is_fenced(3, "do not reach this process").await, cluster.peer_url(3));
    assert!(!cluster.acknowledges(0).await);

    has_all(&said, &[&format!("member update {id} --peer-urls {url}")]);
    cluster.start_in(1, ALL, "new", &[]);
    cluster.change(0, &["member", "update", &id, "--peer-urls", &url], "updated");
    cluster.put(3, "moved").await;
    has_all(&cluster.page(3, "/metrics"), &["holdfast_fenced 0\n"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_majority_with_new_names_and_addresses_serves_again_under_its_old_names() {
    let mut cluster = Cluster::of_three("renamed-majority", 5).await;
    cluster.kill_together(&[1, 2]);
    for (from, to) in [(1, 3), (2, 4)] {
        cluster.move_data(from, to);
        cluster.start_in(to, &[0, 3, 4], "existing", &[]);
    }
    for (at, name) in [(3, "m2"), (4, "m3")] {
        let said = cluster.says(at, "do not reach this process").await;
        has_all(&said, &[&format!("start it with `--name {name}`")]);
        assert!(!said.contains("--force-new-cluster") && !said.contains("aside"), "{said}");
        cluster.kill(at);
        cluster.start_in(at, &[0, 3, 4], "existing", &["--name", name]);
        let update = advised_command(&said);
        cluster.change(0, &strs(&update), "updated");
        cluster.put(at, "moved").await;
    }
    cluster.kill(0);
    cluster.put(3, "without the first").await;
    assert!(cluster.has(4, "before").await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_fenced_member_offers_no_snapshot_while_its_log_may_have_enabled_users() {
    let mut cluster = Cluster::begin("fenced-before-users", 4, 3);
    cluster.put(0, "secret").await;
    for command in [&["user", "add", "root:secret"][..], &["auth", "enable"]] {
        succeeds(ctl_at(&cluster.client_url(2), command));
    }
    // The member has not saved the commit index of its last entry yet. It restarts under a new name
    // and URL, and so never learns that the entry is committed.
    cluster.kill(2);
    cluster.move_data(2, 3);
    cluster.start_in(3, &[0, 1, 3], "existing", &[]);
    cluster.says(3, "do not reach this process").await;
    fails(ctl_at(&cluster.client_url(3), &["snapshot", "save", &cluster.path("rescued.db")]), "");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_advised_command_replaces_a_member_that_has_lost_its_data_and_has_a_new_name() {
    let mut cluster = Cluster::of_three("renamed-lost", 3).await;
    let id = cluster.id(2).await;
    // A command with an unknown id must not act on the member that happens to have the URL.
    let mistaken = ["member", "replace", "abc1", "--name=new", "--peer-urls", &cluster.peer_url(2)];
    has_all(&ctl_at(&cluster.client_url(1), &mistaken).1, &["Peer URLs already exists"]);
    cluster.lose_data(2);
    let list = cluster.initial_cluster(ALL).replace("m3=", "new=");
    let flags = ["--name", "new", "--initial-cluster", &list];
    cluster.start_in(2, ALL, "existing", &flags);
    let words = advised_command(&cluster.ends(2, 1, &[]));
    assert_eq!(words[..3], ["member", "replace", &format!("{id:x}")]);
    let (mut command, line) = cluster.begin_replacement(holdfast(&["ctl"]).args(words));
    has_all(&line, &["Start new ", "new=http"]);
    cluster.start_in(2, ALL, "existing", &flags);
    cluster.put(2, "after").await;
    assert!(cluster.has(2, "before").await && command.wait().expect("it ends").success());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_is_replaced_although_another_one_has_moved_to_its_address() {
    let mut cluster = Cluster::of_three("displaced", 3).await;
    let [displaced, moved] = [cluster.id(1).await, cluster.id(2).await].map(|id| format!("{id:x}"));
    cluster.kill_together(&[1, 2]);
    fs::remove_dir_all(cluster.layout.data_dir(1)).expect("its data can be removed");
    cluster.move_data(2, 1);
    cluster.start_in(1, ALL, "existing", &["--name", "m3"]);
    cluster.put(1, "moved").await;

    let (urls, name) = ([1, 2].map(|at| cluster.peer_url(at)), "--name=m2");
    let replace = ["member", "replace", &displaced, name, "--peer-urls", &urls[1]];
    has_all(&cluster.ctl(0, &replace).1, &[&format!("member remove {displaced}"), "member update"]);
    cluster.change(0, &["member", "remove", &displaced], "removed");
    cluster.change(0, &["member", "update", &moved, "--peer-urls", &urls[0]], "updated");
    let (mut command, _) = cluster.begin_replacement(holdfast(&["ctl"]).args(replace));
    let list = format!("m1={},m3={},m2={}", cluster.peer_url(0), urls[0], urls[1]);
    cluster.start_in(2, ALL, "existing", &[name, "--initial-cluster", &list]);
    cluster.put(2, "after").await;
    assert!(cluster.has(2, "before").await && command.wait().expect("it ends").success());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_clone_with_the_name_of_its_original_stays_refused_when_it_starts_again() {
    let mut cluster = Cluster::begin("twin", 4, 3);
    cluster.put(2, "before").await;
    cluster.kill(2);
    copy_all(&cluster.layout.data_dir(2), &cluster.layout.data_dir(3));
    cluster.start_in(2, ALL, "new", &[]);
    cluster.put(2, "original").await;
    let flags = ["--name", "m3"];
    cluster.start_in(3, ALL, "new", &flags);
    cluster.says(0, "a data directory was copied").await;
    cluster.kill_together(&[1, 2, 3]);
    cluster.start_in(3, ALL, "new", &flags);
    cluster.is_fenced(3, "do not reach this process").await;
    assert!(!cluster.acknowledges(0).await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_founder_of_a_grown_cluster_returns_with_the_flags_that_member_replace_prints() {
    let mut cluster = Cluster::begin("founder", 3, 1);
    cluster.put(0, "before").await;
    cluster.grow(1, &[0, 1]).await;
    cluster.grow(2, ALL).await;
    cluster.lose_data(0);
    let mut replace = holdfast(&["ctl", "member", "replace", "m1"]);
    let (mut command, line) = cluster.begin_replacement(&mut replace);
    let flags = line.split(' ').filter(|word| word.starts_with("--initial-cluster"));
    cluster.start_in(0, &[0], "new", &Vec::from_iter(flags));
    cluster.put(0, "after").await;
    assert!(cluster.has(0, "before").await && command.wait().expect("it ends").success());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_ahead_of_a_rolled_back_majority_is_fenced_and_keeps_its_writes() {
    let mut cluster = Cluster::begin("rollback", 3, 3);
    let saved = |cluster: &Cluster, at| cluster.layout.data_dir(at).with_extension("saved");
    cluster.put(2, "before").await;
    cluster.kill_together(ALL);
    (0..2).for_each(|at| copy_all(&cluster.layout.data_dir(at), &saved(&cluster, at)));
    (0..3).for_each(|at| cluster.start_in(at, ALL, "new", &[]));
    for key in ["undone", "makes the commit durable"] {
        cluster.put(2, key).await;
    }
    cluster.kill_together(ALL);
    for at in 0..2 {
        let data = cluster.layout.data_dir(at);
        fs::remove_dir_all(&data).expect("it is ours");
        rename_file(&saved(&cluster, at), &data).expect("is moved");
        cluster.start_in(at, ALL, "new", &[]);
    }
    cluster.put(0, "new").await;
    cluster.start_in(2, ALL, "new", &[]);
    cluster.is_fenced(2, "contradicts that of the majority").await;
    cluster.says(0, "a peer's log contradicts").await;
    cluster.put(0, "the majority goes on").await;
    cluster.kill(1);
    assert!(!cluster.acknowledges(0).await);

    cluster.kill_together(&[0, 2]);
    cluster.start_in(2, ALL, "new", &["--force-new-cluster"]);
    cluster.put(2, "forced").await;
    assert!(cluster.has(2, "undone").await && !cluster.has(2, "new").await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn empty_members_are_fenced_when_the_last_member_with_data_returns() {
    let mut cluster = Cluster::of_three("last-copy", 3).await;
    cluster.kill_together(ALL);
    let metrics = [(); 2].map(|()| free_port());
    for (at, port) in metrics.iter().enumerate() {
        fs::remove_dir_all(cluster.layout.data_dir(at)).expect("its data can be removed");
        let flag = format!("--listen-metrics-urls=http://127.0.0.1:{port}");
        cluster.start_in(at, ALL, "new", &[&flag]);
    }
    for at in 0..2 {
        assert_eq!(cluster.members(at).await.len(), 3);
    }
    cluster.start_in(2, ALL, "new", &[]);
    // They have nothing to rescue, so they close their client ports.
    for (at, port) in metrics.into_iter().enumerate() {
        cluster.says(at, "closed a client port").await;
        assert!(TcpStream::connect(cluster.layout.client_address(at)).is_err());
        let readyz = http_get(port, "/readyz");
        has_all(&readyz, &[" 503 ", "this member is empty, and a peer has data"]);
        has_all(&http_get(port, "/livez"), &[" 200 "]);
    }
    has_all(&cluster.says(2, "may have the last copy").await, &["--force-new-cluster"]);
}
