//! Tests of a member whose folders have files of other programs.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Command;

use super::member_folder::text;
use crate::rig::{Server, ctl, util};

#[tokio::test]
async fn foreign_files_neither_block_a_start_nor_are_removed() {
    let mut server = Server::prepare("foreign-files", &[]);
    let (mut foreign, mut locks) = (Vec::new(), Vec::new());
    for folder in ["", "wal", "data"].map(|name| server.layout.member_dir(0).join(name)) {
        fs::create_dir_all(folder.join("folder.new")).expect("is made");
        symlink("nowhere", folder.join("dangling")).expect("is made");
        assert!(Command::new("mkfifo").arg(folder.join("pipe")).status().expect("runs").success());
        let files = ["notes.new", "notes.discarded", "backup.lock"];
        for name in files {
            let file = File::create(folder.join(name)).expect("is made");
            file.lock().expect("is locked");
            locks.push(file);
        }
        let names = files.into_iter().chain(["folder.new", "dangling", "pipe"]);
        foreign.extend(names.map(|name| folder.join(name)));
    }
    server.restart().await;
    ctl(&server, &["put", "a", "1"]);
    server.kill();
    server.restart().await;
    assert_eq!(ctl(&server, &["get", "a", "--print-value-only"]).trim(), "1");
    server.stop().await;
    util(&["check", &text(&server.layout.data_dir(0))]);
    foreign.retain(|path| path.symlink_metadata().is_err());
    assert!(foreign.is_empty(), "removed: {foreign:?}");
    drop(locks);
}
