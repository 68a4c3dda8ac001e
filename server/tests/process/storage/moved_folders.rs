//! Tests of folders that are moved, swapped or deleted while their member runs.

use std::fs;
use std::time::Duration;

use holdfast_storage::disk::rename_file;
use tonic::Code;

use super::member_folder::{files, value_of};
use crate::proto::v3lockpb as lpb;
use crate::rig::{
    Server, ctl, ctl_at, ctl_lines, fails, has_all, poll, put, range, refused, run, succeeds, text,
    until_count, util,
};

/// Waits until `/readyz` succeeds, or until it fails.
async fn becomes(server: &Server, is_ready: bool) {
    let readyz = async || server.page("/readyz");
    poll("/readyz changes", readyz, |page| page.starts_with("HTTP/1.1 200") == is_ready).await;
}

async fn refuses_writes(server: &mut Server) {
    becomes(server, false).await;
    let mut kv = server.kv().await;
    let answer = tokio::time::timeout(Duration::from_millis(300), kv.put(put("late", ""))).await;
    assert!(!matches!(answer, Ok(Ok(_))), "the write was acknowledged");
    server.assert_running();
}

#[tokio::test]
async fn moving_a_restore_in_under_a_running_member_damages_neither() {
    let mut server = Server::start("swapped-folder", &["--snapshot-count=2"]).await;
    let [backup, staging, aside] =
        ["backup.db", "staging", "aside"].map(|name| server.layout.dir.join(name));
    let member = server.layout.member_dir(0);
    ctl(&server, &["put", "state", "saved"]);
    ctl(&server, &["snapshot", "save", &text(&backup)]);
    let restore = ["snapshot", "restore", &text(&backup), "--data-dir", &text(&staging)];
    util(&[&restore[..], &["--name=m1", "--initial-cluster=m1=http://localhost:2380"]].concat());
    ctl(&server, &["put", "state", "later"]);
    let mut kv = server.kv().await;
    rename_file(&member, &aside).expect("is moved");
    rename_file(&staging.join("member"), &member).expect("is moved");
    let restored = files(&member);
    // These writes cause checkpoints, unless the member has noticed the swap already.
    let write = async { while kv.put(put("other", "")).await.is_ok() {} };
    drop(tokio::time::timeout(Duration::from_millis(200), write).await);
    refuses_writes(&mut server).await;
    has_all(&server.says("is another folder").await, &[&text(&member)]);
    server.stop().await;
    assert!(files(&member) == restored, "the restored folder has changed");
    server.restart().await;
    assert_eq!(value_of(&server, "state"), "saved");
    server.kill();
    fs::remove_dir_all(&member).expect("is removed");
    rename_file(&aside, &member).expect("is moved");
    server.restart().await;
    assert_eq!(value_of(&server, "state"), "later");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_serves_only_while_none_of_its_folders_is_moved_away() {
    let mut server = Server::prepare("moved-folders", &["--snapshot-count=2"]);
    let (log, aside) = (server.layout.dir.join("log"), server.layout.dir.join("aside"));
    server.layout.flags.push(format!("--wal-dir={}", log.display()));
    server.restart().await;
    let data = server.layout.member_dir(0).join("snap/db");
    for folder in [server.layout.data_dir(0), data.clone(), log] {
        rename_file(&folder, &aside).expect("is moved");
        refuses_writes(&mut server).await;
        assert!(!folder.exists(), "{folder:?} was made again");
        rename_file(&aside, &folder).expect("is moved back");
        becomes(&server, true).await;
        ctl(&server, &["put", "state", &text(&folder)]);
    }
    server.kill_and_restart().await;
    assert!(value_of(&server, "state").ends_with("log"));
    rename_file(&data, &aside).expect("is moved");
    refuses_writes(&mut server).await;
    fs::remove_dir_all(&aside).expect("is removed");
    server.stop().await;
    assert!(!data.exists() && !server.said().contains("found damage"), "{}", server.said());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn fencing_does_not_report_a_waiting_lock_as_refused_and_ctl_names_the_fencing() {
    let mut server = Server::start("fenced-lock", &[]).await;
    let mut locks = lpb::LockClient::new(server.channel().await);
    let door = || lpb::LockRequest { name: "door".into(), lease: 0 };
    locks.lock(door()).await.expect("is free");
    let waiting = tokio::spawn(async move { locks.lock(door()).await });
    until_count(&server.kv().await, range("door/", "door0"), 2).await;
    rename_file(&server.layout.member_dir(0), &server.layout.dir.join("aside")).expect("is moved");
    // The lock call has already written its key, so the error must not suggest that a retry is safe.
    refused(waiting.await.expect("no panic"), Code::Unavailable, "etcdserver: server stopped");
    refuses_writes(&mut server).await;

    let endpoints = format!("--endpoints={0},{0},{0}", server.layout.client_url(0));
    has_all(&run("ctl", &[&endpoints, "get", "door"]).1, &["this member is fenced"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn root_rescues_the_data_of_a_member_whose_folder_was_deleted() {
    let mut server = Server::start("deleted-folder", &["--snapshot-count=5"]).await;
    server.put_all((0..20).map(|number| put(&format!("key-{number}"), &"v".repeat(100_000)))).await;
    let (url, file) = (server.layout.client_url(0), server.path("rescued.db"));
    let save = |user: &[&str]| ctl_at(&url, &[&["snapshot", "save", &file], user].concat());
    let said = succeeds(save(&[]));
    assert!(!said.contains("fenced"), "{said}");
    fs::remove_file(&file).expect("it was saved");
    // After a start, the values are only in files.
    server.stop().await;
    server.restart().await;
    ctl_lines(&server, &["user add root:secret", "auth enable"]);

    fs::remove_dir_all(server.layout.member_dir(0)).expect("is removed");
    becomes(&server, false).await;
    fails(save(&[]), "user name is empty");
    fails(save(&["--user=root:guess"]), "invalid user");
    let said = succeeds(save(&["--user=root:secret"]));
    has_all(&said, &["Warning: this snapshot is from a fenced member"]);
    has_all(&util(&["snapshot", "status", &file, "-w", "fields"]), &["\"Keys\" : 20\n"]);
}
