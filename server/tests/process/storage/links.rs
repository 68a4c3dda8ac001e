//! Tests of starts and tools on copies of a member whose log is behind a link.

use std::process::Command;

use super::member_folder::{files, value_of};
use crate::rig::{Server, ctl, has_all, text, util, util_fails};

/// Runs a line of the shell in the test's folder. `$D` is the data directory.
fn sh(server: &Server, line: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-ec", line]).current_dir(&server.layout.dir).env("D", server.layout.data_dir(0));
    assert!(shell.status().expect("runs").success(), "{line}");
}

/// Starts the member, replaces the value of the key `state`, and stops. Returns the former value.
async fn replace(server: &mut Server, value: &str) -> String {
    server.restart().await;
    let former = value_of(server, "state");
    ctl(server, &["put", "state", value]);
    server.stop().await;
    former
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_restore_from_a_copy_reads_the_log_in_the_copy() {
    let mut server = Server::prepare("links-inside", &[]);
    let (data_dir, backup) = (server.layout.data_dir(0), server.layout.dir.join("backup"));
    server.layout.flags = vec![format!("--wal-dir={}", data_dir.join("wal").display())];
    replace(&mut server, "saved").await;
    sh(&server, r#"cp -a "$D" backup"#);
    replace(&mut server, "live").await;
    has_all(&util(&["check", &text(&backup)]), &["damaged places: 0", "a start succeeds"]);
    util(&["snapshot", "restore", &text(&backup), "--data-dir", &server.path("restored")]);
    sh(&server, r#"rm -r "$D"; mv restored "$D""#);
    server.layout.flags.clear();
    assert_eq!(replace(&mut server, "later").await, "saved");
}

#[tokio::test]
async fn no_tool_reads_a_copy_with_the_log_of_its_original() {
    let mut server = Server::prepare("links-outside", &[]);
    let [log, backup, output] = ["log", "backup", "output"].map(|it| server.layout.dir.join(it));
    server.layout.flags = vec![format!("--wal-dir={}", log.display())];
    replace(&mut server, "saved").await;
    sh(&server, r#"cp -a "$D" backup; cp -a log backup-log"#);
    replace(&mut server, "live").await;
    let (before, backup, output) = (files(&log), text(&backup), text(&output));
    for args in [
        vec!["snapshot", "restore", &backup, "--skip-hash-check", "--data-dir", &output],
        vec!["snapshot", "status", &backup],
        vec!["hashkv", &backup],
        vec!["check", &backup],
        vec!["salvage", &backup],
    ] {
        util_fails(&args, "seems to be a copy");
    }
    sh(&server, "ln -sfn ../../backup-log backup/member/wal");
    has_all(&util(&["check", &backup]), &["damaged places: 0"]);
    sh(&server, r#"mv "$D" original; mv backup "$D"; ln -sfn "$PWD/backup-log" "$D/member/wal""#);
    server.layout.flags.clear();
    assert_eq!(replace(&mut server, "later").await, "saved");
    assert!(files(&log) == before, "the log of the original has changed");
}
