//! Tests of runbooks that delete or replace `<data-dir>/member`, and of the tools on the directory
//! of a stopped member.
//!
//! `fixtures/side-folder` is `<data-dir>/holdfast` of the last release that kept its files there.
//! The member `m1` was stopped after `put saved checkpoint`, and killed after `put state old`.
//! `fixtures/folder-data` is `<data-dir>/member` of 0.1.1 after the same commands, without
//! `wal/reserve`.
//! `fixtures/restored-by-etcd` is what etcdutl 3.7 has restored from a snapshot with `state` =
//! `good`: for `m1` alone, and as one of three members. The log's trailing zeros are cut.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use holdfast_jepsen::harness::gunzip;
use holdfast_storage::disk::rename_file;

use crate::rig::{
    Server, ctl, ctl_lines, has_all, listing, run, strs, succeeds, text, util, util_fails,
};

/// The files below a folder, and their bytes.
pub(super) fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let below = listing(folder).into_iter().flat_map(|path| match path.is_dir() {
        true => files(&path),
        false => [(path.clone(), fs::read(&path).expect("is read"))].into(),
    });
    below.collect()
}

pub(crate) fn unpack(fixture: &str, into: &Path) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(fixture);
    for packed in files(&folder).keys() {
        let file = into.join(packed.strip_prefix(&folder).expect("is below")).with_extension("");
        fs::create_dir_all(file.parent().expect("is in a folder")).expect("is made");
        fs::write(file, gunzip(packed)).expect("is written");
    }
}

/// Starts the member, and returns the value of the key `state`. Then changes it, and kills the
/// member.
async fn state(server: &mut Server) -> String {
    server.restart().await;
    let former = value_of(server, "state");
    ctl(server, &["put", "state", "changed"]);
    server.kill();
    former
}

pub(super) fn value_of(server: &Server, key: &str) -> String {
    ctl(server, &["get", key, "--print-value-only"]).trim().to_owned()
}

fn delete_member(server: &Server) {
    drop(fs::remove_dir_all(server.layout.member_dir(0)));
}

/// Saves a snapshot in which `state` is `good`, and changes the key afterwards.
async fn backup(server: &mut Server) -> String {
    let file = server.path("backup.db");
    server.restart().await;
    ctl(server, &["put", "state", "good"]);
    ctl(server, &["snapshot", "save", &file]);
    ctl(server, &["put", "state", "broken"]);
    server.kill();
    file
}

/// Restores into another folder, and moves its `member` into the data directory.
fn move_in(server: &Server, source: &str, flags: &[&str]) {
    let staging = server.layout.dir.join("staging");
    util(&[&["snapshot", "restore", source, "--data-dir", &text(&staging)], flags].concat());
    delete_member(server);
    rename_file(&staging.join("member"), &server.layout.member_dir(0)).expect("is moved");
    fs::remove_dir(staging).expect("everything is in member");
}

fn with_wal_dir(name: &str) -> Server {
    let mut server = Server::prepare(name, &[]);
    server.layout.flags = vec![format!("--wal-dir={}", server.layout.dir.join("fast").display())];
    server
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn moving_the_member_folder_in_restores_and_deleting_it_resets() {
    for mut server in [Server::prepare("runbook", &[]), with_wal_dir("runbook-wal-dir")] {
        let snapshot = backup(&mut server).await;
        move_in(&server, &snapshot, &[]);
        assert_eq!(state(&mut server).await, "good");
        assert_eq!(state(&mut server).await, "changed");
        delete_member(&server);
        assert_eq!(state(&mut server).await, "");
        delete_member(&server);
        server.restore(&[&snapshot]);
        assert_eq!(state(&mut server).await, "good");
    }
}

/// Runs a command of a runbook in the data directory.
fn shell(server: &Server, line: &str) {
    let mut shell = std::process::Command::new("sh");
    let status = shell.args(["-ec", line]).current_dir(server.layout.data_dir(0)).status();
    assert!(status.expect("it runs").success(), "{line}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn emptying_the_folders_of_the_state_and_the_log_resets() {
    for mut server in [Server::prepare("emptied", &[]), with_wal_dir("emptied-wal-dir")] {
        assert_eq!(state(&mut server).await, "");
        for line in ["rm -r member/snap/* member/wal/*", "rm -r member/snap member/wal"] {
            shell(&server, line);
            assert_eq!(state(&mut server).await, "", "{line}");
            assert_eq!(state(&mut server).await, "changed", "{line}");
        }
        shell(&server, "rm -r member/snap/*");
        server.refuses(&["snap/db/superblock is missing"]);
    }
}

#[tokio::test]
async fn a_copy_of_the_database_path_of_a_stopped_member_has_all_writes() {
    let mut server = Server::start("copy-of-db", &[]).await;
    ctl(&server, &["put", "state", "good"]);
    server.stop().await;
    shell(&server, "cp -a member/snap/db ../saved.db; rm -r member");
    let (saved, target) = (server.path("saved.db"), text(&server.layout.data_dir(0)));
    has_all(&util(&["snapshot", "status", &saved]), &[", 2, 1, "]);
    let restore = ["snapshot", "restore", &saved, "--data-dir", &target, "--skip-hash-check"];
    has_all(&run("util", &restore[..5]).1, &["Error: ", "add --skip-hash-check"]);
    util(&restore);
    assert_eq!(state(&mut server).await, "good");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_restored_member_may_be_copied_over_the_files_of_any_cluster() {
    let mut server = Server::prepare("copied-over", &[]);
    let (snapshot, staging) = (backup(&mut server).await, server.layout.dir.join("staging"));
    for token in ["other", "other", "third"] {
        let flags = ["--data-dir", &text(&staging), "--initial-cluster-token", token];
        util(&[&["snapshot", "restore", &snapshot], &flags[..]].concat());
        shell(&server, "cp member/wal/0000000000000001.seg member/wal/00000000000000ff.seg");
        shell(&server, "cp -Rf ../staging/member .; rm -r ../staging");
        assert_eq!(state(&mut server).await, "good");
        assert_eq!(state(&mut server).await, "changed");
        assert!(server.layout.member_dir(0).join("lost/wal/00000000000000ff.seg").exists());
    }
}

#[tokio::test]
async fn the_directory_of_the_last_release_opens_and_its_log_names_the_way_back() {
    let mut server = Server::prepare("layout-2", &[]);
    unpack("folder-data", &server.layout.member_dir(0));
    has_all(&util(&["snapshot", "status", &text(&server.layout.data_dir(0))]), &[", 3, 2, "]);
    assert_eq!(state(&mut server).await, "old");
    // 0.1.1 prints this file, and refuses to start.
    let note = fs::read_to_string(server.layout.member_dir(0).join("disowned")).expect("is there");
    shell(&server, note.split_once("in the data directory: ").expect("it has a command").1);
    assert!(server.layout.member_dir(0).join("data/superblock").exists());
    assert_eq!(state(&mut server).await, "changed");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn no_member_starts_after_a_failed_restore_until_one_succeeds() {
    let source = &mut Server::prepare("failed-source", &[]);
    let snapshot = backup(source).await;
    for mut server in [Server::prepare("failed", &[]), with_wal_dir("failed-wal-dir")] {
        let (target, mut flags) = (text(&server.layout.data_dir(0)), server.layout.flags.clone());
        flags.retain(|flag| flag.starts_with("--wal-dir"));
        let restore = |source: &str| {
            let line = ["snapshot", "restore", source, "--data-dir", &target, "--skip-hash-check"];
            run("util", &[&line[..], &strs(&flags)].concat())
        };
        // The second source opens, and fails when the member's first files exist.
        for source in ["/no/such/file", file!()] {
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(source);
            assert!(!restore(&text(&source)).0);
            server.refuses(&["has not finished", "restore again"]);
        }
        succeeds(restore(&snapshot));
        assert_eq!(state(&mut server).await, "good");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_restored_log_directory_may_replace_the_former_one() {
    let mut server = with_wal_dir("runbook-two-folders");
    let snapshot = backup(&mut server).await;
    let [fast, restored] = ["fast", "fast.restored"].map(|name| server.layout.dir.join(name));
    move_in(&server, &snapshot, &["--wal-dir", &text(&restored)]);
    server.refuses(&["the log of this data directory is in", "fast.restored"]);
    fs::remove_dir_all(&fast).expect("is removed");
    rename_file(&restored, &fast).expect("is moved");
    assert_eq!(state(&mut server).await, "good");
    delete_member(&server);
    assert_eq!(state(&mut server).await, "");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_old_member_folder_is_refused_while_its_wal_dir_has_the_log_of_other_data() {
    let mut server = with_wal_dir("runbook-moved-back");
    let member = server.layout.member_dir(0);
    let old = member.with_extension("old");
    let [fast, newer, target] =
        ["fast", "newer", "target"].map(|name| server.layout.dir.join(name));
    backup(&mut server).await;
    rename_file(&member, &old).expect("is moved");
    assert_eq!(state(&mut server).await, "");
    let wanted = ["belongs to other data", "fast/replaced"];
    let restore = ["snapshot", "restore", &text(&old), "--data-dir", &text(&target)];
    has_all(&util_fails(&restore, wanted[0]), &wanted);
    delete_member(&server);
    rename_file(&old, &member).expect("is moved");
    server.refuses(&wanted);
    rename_file(&fast, &newer).expect("is moved");
    rename_file(&newer.join("replaced"), &fast).expect("is moved");
    assert_eq!(state(&mut server).await, "broken");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_directory_of_an_earlier_release_is_migrated() {
    let mut server = Server::prepare("earlier", &[]);
    let side = server.layout.data_dir(0).join("holdfast");
    unpack("side-folder", &side);
    let database = text(&server.layout.member_dir(0).join("snap/db"));
    has_all(&util(&["snapshot", "status", &database]), &[", 3, 2, "]);
    assert_eq!(state(&mut server).await, "old");
    has_all(&server.said(), &["moved the data from"]);
    // These two names make earlier releases refuse the directory.
    assert!(side.join("disowned").is_file() && Path::new(&database).is_dir());
    assert_eq!(state(&mut server).await, "changed");
    delete_member(&server);
    assert_eq!(state(&mut server).await, "");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn files_put_back_from_before_the_upgrade_are_not_silently_ignored() {
    let mut server = Server::prepare("earlier-backup", &[]);
    let side = server.layout.data_dir(0).join("holdfast");
    unpack("side-folder", &side);
    assert_eq!(state(&mut server).await, "old");
    unpack("side-folder", &side);
    server.refuses(&["is no new restore", "member away", "holdfast away"]);
    delete_member(&server);
    assert_eq!(state(&mut server).await, "old");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_restore_into_the_directory_of_an_earlier_release_takes_effect() {
    let snapshot = &mut Server::prepare("earlier-source", &[]);
    let snapshot = backup(snapshot).await;
    for is_by_etcd in [false, true] {
        let mut server = Server::prepare("earlier-restored", &[]);
        let side = server.layout.data_dir(0).join("holdfast");
        unpack("side-folder", &side);
        match is_by_etcd {
            true => unpack("restored-by-etcd/alone", &server.layout.member_dir(0)),
            false => move_in(&server, &snapshot, &[]),
        }
        assert_eq!(state(&mut server).await, "good");
        assert_eq!(state(&mut server).await, "changed");
        has_all(&util(&["snapshot", "status", &text(&side.join("replaced"))]), &[", 3, 2, "]);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn each_restore_of_etcd_takes_effect_once() {
    for mut server in [Server::prepare("by-etcd", &[]), with_wal_dir("by-etcd-wal-dir")] {
        let member = server.layout.member_dir(0);
        assert_eq!(state(&mut server).await, "");
        for _ in 0..2 {
            delete_member(&server);
            unpack("restored-by-etcd/alone", &member);
            assert_eq!(state(&mut server).await, "good");
            assert_eq!(state(&mut server).await, "changed");
        }
        delete_member(&server);
        assert_eq!(state(&mut server).await, "");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_of_a_cluster_that_etcd_has_restored_is_taken_over() {
    let mut server = Server::prepare("by-etcd-several", &[]);
    unpack("restored-by-etcd/one-of-three", &server.layout.member_dir(0));
    server.launch();
    server.says("starting a holdfast member").await;
    server.kill();
    has_all(&util(&["snapshot", "status", &text(&server.layout.data_dir(0))]), &[", 2, 1, "]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_tools_read_a_stopped_member_and_change_nothing() {
    let mut server = Server::start("rescue", &["--snapshot-count=1"]).await;
    let (data_dir, member) = (server.layout.data_dir(0), server.layout.member_dir(0));
    ctl(&server, &["put", "state", "in the checkpoint"]);
    ctl(&server, &["lease", "grant", "5000"]);
    server.says("saved snapshot").await;
    server.stop().await;
    server.layout.flags.clear();
    server.restart().await;
    ctl_lines(&server, &["put other 1", "compaction 3", "user add ann:word"]);
    ctl(&server, &["put", "state", "in the log"]);
    let saved = server.path("saved.db");
    ctl(&server, &["snapshot", "save", &saved]);
    let mut rescued = Server::prepare("rescued", &[]);
    let target = text(&rescued.layout.data_dir(0));
    let paths = [text(&data_dir), text(&member), text(&member.join("snap/db"))];
    for path in &paths {
        let restore = ["snapshot", "restore", path, "--data-dir", &target];
        for args in [&["snapshot", "status", path][..], &["hashkv", path], &restore] {
            util_fails(args, "a member is still running");
        }
    }
    server.kill();
    let before = files(&data_dir);
    // Ignore the hash in `status`. It covers the last log index, which rises without client writes.
    let result = |args: &[&str]| util(args).lines().next().expect("there is one").to_owned();
    let status = |path: &str| {
        result(&["snapshot", "status", path]).split_once(',').map(|(_, rest)| rest.to_owned())
    };
    for path in &paths {
        assert_eq!(status(path), status(&saved));
        assert_eq!(result(&["hashkv", path]), result(&["hashkv", &saved]));
        has_all(&util(&["snapshot", "status", path]), &["log ends in term ", " with entry "]);
    }
    let said = util(&["snapshot", "restore", &paths[2], "--data-dir", &target]);
    has_all(&said, &["the state is that of revision 4 at 2"]);
    assert!(files(&data_dir) == before, "a file has changed");
    rescued.restart().await;
    assert_eq!(ctl(&rescued, &["get", "state"]), "state\nin the log\n");
    assert_eq!(ctl(&rescued, &["user", "list"]), "ann\n");
    has_all(&ctl(&rescued, &["lease", "list"]), &["found 1 leases"]);

    fs::remove_dir_all(member.join("wal")).expect("is removed");
    let other = server.path("without-log");
    let restore = ["snapshot", "restore", &paths[0], "--data-dir", &other, "--skip-hash-check"];
    util_fails(&restore[..5], "With --skip-hash-check");
    let said = util(&restore);
    has_all(&said, &["Warning: ", "All changes after revision", "does not record the time"]);
}

#[tokio::test]
async fn a_restore_tells_the_time_of_a_change_that_is_in_the_checkpoint() {
    let mut server = Server::start("rescue-time", &[]).await;
    ctl_lines(&server, &["put state x"; 12]);
    server.stop().await;
    has_all(&server.said(), &["saved snapshot"]);
    let (source, target) = (server.layout.data_dir(0), server.layout.dir.join("target"));
    let said = util(&["snapshot", "restore", &text(&source), "--data-dir", &text(&target)]);
    has_all(&said, &["the state is that of revision 13 at 2"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn status_refuses_a_snapshot_with_a_wrong_checksum() {
    let mut server = Server::prepare("status-checksum", &[]);
    let snapshot = backup(&mut server).await;
    let mut bytes = fs::read(&snapshot).expect("is read");
    let value = bytes.windows(4).position(|part| part == b"good").expect("the value is there");
    bytes[value] = b'f';
    fs::write(&snapshot, bytes).expect("is written");
    util_fails(&["snapshot", "status", &snapshot], "the snapshot is damaged: its checksum is");
}
