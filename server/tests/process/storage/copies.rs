//! Tests of members that start from copies of their files, and of data losses that look like such copies.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::member_folder::files;
use crate::proto::etcdserverpb::KvClient;
use crate::rig::{
    Cluster, Server, has_all, put, put_all, range, read, revision, run, text, util, util_fails,
};

type Backup = BTreeMap<PathBuf, Vec<u8>>;

const ACCEPT: &str = "--accept-copy=";

/// Only a raise passes this revision.
const RAISED: i64 = 1_000_000_000;

async fn write(kv: &mut KvClient, keys: std::ops::Range<u32>) {
    put_all(kv, keys.map(|nth| put(&format!("key-{nth:03}"), "value"))).await;
}

/// Starts a member, and writes this many keys.
async fn with_keys(name: &str, flags: &[&str], count: u32) -> Server {
    let server = Server::start(name, flags).await;
    write(&mut server.kv().await, 0..count).await;
    server
}

async fn count(kv: KvClient) -> i64 {
    read(&kv, range("key-", "key.")).await.count
}

/// Rewrites a key until a checkpoint has all earlier writes.
async fn save_in_checkpoint(server: &Server) {
    let saved = || server.layout.log_text(0).matches("saved snapshot to disk").count();
    // Wait for three checkpoints: one may not be logged yet, and another may be under way.
    let (enough, mut kv) = (saved() + 3, server.kv().await);
    while saved() < enough {
        write(&mut kv, 0..1).await;
    }
}

/// Unpacks as `tar` does, or as `cp` does if `is_in_place`.
fn unpack(backup: &Backup, is_in_place: bool) {
    for (path, bytes) in backup {
        // Keep the old file open until the new one exists, so that the new one gets another inode.
        let old = fs::File::open(path);
        if old.is_ok() && !is_in_place {
            fs::remove_file(path).expect("is removed");
        }
        fs::write(path, bytes).expect("is written");
    }
}

/// Adds the member's current `wal/end`, which names the log's durable end, to a backup.
fn add_witness(backup: &mut Backup, member: &Path) {
    let witness = member.join("wal/end");
    backup.insert(witness.clone(), fs::read(witness).expect("is read"));
}

/// A member with 20 keys, and a copy whose segments have 10 keys but whose `wal/end` covers all 20.
async fn copied_while_running(name: &str) -> (Server, Backup) {
    let mut server = with_keys(name, &[], 10).await;
    let mut backup = files(&server.layout.member_dir(0));
    write(&mut server.kv().await, 10..20).await;
    // A start writes the file `wal/end`.
    server.kill_and_restart().await;
    server.kill();
    add_witness(&mut backup, &server.layout.member_dir(0));
    for path in files(&server.layout.member_dir(0)).keys().filter(|it| !backup.contains_key(*it)) {
        fs::remove_file(path).expect("is removed");
    }
    (server, backup)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_copy_of_a_running_member_starts_above_the_revisions_of_its_original() {
    let (mut server, backup) = copied_while_running("copy-running").await;
    unpack(&backup, false);
    let data_dir = text(&server.layout.data_dir(0));
    has_all(&util(&["check", &data_dir]), &["damaged places: 0", "from a copy"]);
    let restore = ["snapshot", "restore", &data_dir, "--data-dir", &server.path("restored")];
    has_all(&run("util", &restore).1, &["revision 11"]);
    server.restart().await;
    assert_eq!(count(server.kv().await).await, 10);
    let raised = revision(&server);
    assert!(raised > RAISED, "{raised}");
    server.stop().await;
    server.restart().await;
    assert_eq!(revision(&server), raised, "a restart raises nothing");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_whole_copy_keeps_its_revisions_only_if_it_was_stopped_and_is_not_forced() {
    for (is_stopped, is_forced) in [(true, false), (true, true), (false, false)] {
        let mut server = with_keys("copy-whole", &[], 10).await;
        server.end(!is_stopped).await;
        unpack(&files(&server.layout.member_dir(0)), false);
        server.layout.flags.extend(is_forced.then(|| "--force-new-cluster".to_owned()));
        server.restart().await;
        let found = revision(&server);
        let is_right = if is_stopped && !is_forced { found == 11 } else { found > RAISED };
        assert!(is_right, "stopped: {is_stopped}, forced: {is_forced}, revision: {found}");
    }
}

#[tokio::test]
async fn a_log_that_lost_its_end_in_place_starts_only_with_the_operators_flag() {
    let (mut server, backup) = copied_while_running("copy-consent").await;
    unpack(&backup, true);
    let said =
        server.refuses(&["the disk has lost a part of the log", "a copy of a running member"]);
    let flag = &said[said.find(ACCEPT).expect("it names the flag")..][..ACCEPT.len() + 8];
    server.layout.flags.push(format!("{ACCEPT}00000000"));
    server.refuses(&[flag]);
    server.layout.flags.push(flag.to_owned());
    server.restart().await;
    assert_eq!(count(server.kv().await).await, 10);

    // An operator may leave the flag in the systemd unit. It must not hide a later loss.
    write(&mut server.kv().await, 10..12).await;
    server.kill();
    server.segments().iter().for_each(|file| fs::remove_file(file).expect("is removed"));
    server.refuses(&["the disk has lost a part of the log"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_backup_unpacked_over_newer_files_starts_and_sets_those_files_aside() {
    for is_in_place in [false, true] {
        let mut server = with_keys("copy-unpacked", &["--snapshot-count=5"], 10).await;
        let member = server.layout.member_dir(0);
        // kubeadm copies a running member, and puts the copy back in place.
        server.end(is_in_place).await;
        let backup = files(&member);
        server.restart().await;
        write(&mut server.kv().await, 10..40).await;
        save_in_checkpoint(&server).await;
        server.stop().await;
        let mut later = files(&member.join("snap/db"));
        later.retain(|path, _| !backup.contains_key(path));
        unpack(&backup, is_in_place);
        server.restart().await;
        assert_eq!(count(server.kv().await).await, 10);
        assert!(revision(&server) > RAISED);
        let kept = files(&member);
        assert!(!later.is_empty());
        for (path, bytes) in later {
            assert!(kept.values().any(|kept| *kept == bytes), "{} is gone", path.display());
        }
        let said = server.says("leftover.").await;
        let aside = member.join(&said[said.find("leftover.").expect("it is named")..][..17]);
        let output = server.path("later.db");
        let salvage = ["salvage", &text(&aside), "--output", &output, "--without-auth"];
        has_all(&run("util", &salvage).1, &["40 keys"]);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_copy_of_a_stopped_member_that_lacks_a_segment_is_refused() {
    let mut server = with_keys("copy-stopped", &[], 10).await;
    server.stop().await;
    unpack(&files(&server.layout.member_dir(0)), false);
    server.segments().iter().for_each(|file| fs::remove_file(file).expect("is removed"));
    server.refuses(&["cannot recover the log"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_copy_does_not_hide_a_gap_in_the_log() {
    let mut server = with_keys("copy-gap", &[], 150).await;
    server.kill();
    let (whole, data_dir) = (files(&server.layout.member_dir(0)), text(&server.layout.data_dir(0)));
    // The segment's batch directory lists the batch of the first key, but not that of the second.
    for (key, outcome) in
        [(b"key-005", "a start is refused"), (b"key-145", "`util salvage` can save")]
    {
        let mut backup = whole.clone();
        let mut blocks = backup.values_mut().flat_map(|bytes| bytes.chunks_mut(4096));
        let hit = blocks.find(|block| block.windows(7).any(|bytes| bytes == key));
        hit.expect("the log has the key").fill(0);
        unpack(&backup, false);
        util_fails(&["check", &data_dir], outcome);
    }
    fs::remove_file(&server.segments()[0]).expect("is removed");
    server.refuses(&["cannot recover the log", ACCEPT]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn three_copies_of_running_members_elect_a_leader_that_raises_the_revision() {
    let mut cluster = Cluster::running("copy-three", 3, &[]).await;
    let mut kv = cluster.kv(0).await;
    write(&mut kv, 0..10).await;
    let members = [0, 1, 2].map(|at| cluster.layout.member_dir(at));
    let mut backups = members.each_ref().map(|member| files(member));
    write(&mut kv, 10..20).await;
    (0..3).for_each(|at| cluster.kill(at));
    cluster.run_missing().await;
    (0..3).for_each(|at| cluster.kill(at));
    for (backup, member) in backups.iter_mut().zip(&members) {
        add_witness(backup, member);
        unpack(backup, false);
    }
    // The first start of each copy is killed before it has a leader.
    for at in 0..3 {
        cluster.start(at);
        cluster.says(at, "starts from a copy").await;
        cluster.kill(at);
    }
    cluster.run_missing().await;
    assert_eq!(count(cluster.kv(1).await).await, 10);
    let raised = cluster.revision(1).await;
    assert!(raised > RAISED, "{raised}");

    // One copy among intact peers has nothing to raise, also when it leads later.
    let leader = cluster.leader().await.expect("one leads");
    let [copied, other] = [1, 2].map(|step| (leader + step) % 3);
    cluster.kill(copied);
    unpack(&files(&members[copied]), false);
    cluster.start(copied);
    cluster.wait_until_ready().await.expect("they answer");
    cluster.kill(other);
    cluster.put(copied, "last").await;
    cluster.kill(leader);
    cluster.start(other);
    cluster.put(copied, "leads").await;
    assert!(cluster.revision(copied).await < raised + 100);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_whose_log_was_deleted_saves_its_state_when_it_is_stopped() {
    let mut server = with_keys("copy-deleted-log", &[], 10).await;
    for path in files(&server.layout.member_dir(0).join("wal")).keys() {
        fs::remove_file(path).expect("is removed");
    }
    server.stop().await;
    server.restart().await;
    assert_eq!(count(server.kv().await).await, 10);
}
