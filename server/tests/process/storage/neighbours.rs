//! Tests of a member whose folders have files of other programs.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Command;

use super::member_folder::value_of;
use crate::rig::{Server, ctl, text, util, util_fails};

#[tokio::test]
async fn foreign_files_neither_block_a_start_nor_are_removed() {
    let mut server = Server::prepare("foreign-files", &[]);
    let (mut foreign, mut locks) = (Vec::new(), Vec::new());
    for folder in ["", "wal", "snap/db"].map(|name| server.layout.member_dir(0).join(name)) {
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
    server.kill_and_restart().await;
    assert_eq!(value_of(&server, "a"), "1");
    server.stop().await;
    util(&["check", &text(&server.layout.data_dir(0))]);
    foreign.retain(|path| path.symlink_metadata().is_err());
    assert!(foreign.is_empty(), "removed: {foreign:?}");
    drop(locks);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_folder_of_an_archive_is_neither_a_new_data_directory_nor_a_snapshot() {
    let mut server = Server::prepare("archive-as-data-dir", &[]);
    let (data_dir, new) = (server.layout.data_dir(0), server.path("new"));
    let archive = |folder: &str| {
        let object = "00000000000000004711-t3-r9001-20261224T080000.250Z.db";
        fs::create_dir_all(data_dir.join(folder)).expect("is made");
        fs::write(data_dir.join(folder).join(object), "").expect("is written");
    };
    let advice = format!("snapshot restore --from {}", text(&data_dir));
    for folder in ["cdf818194e3a8c32/base", "cdf818194e3a8c32/2/base", "base"] {
        archive(folder);
        server.refuses(&["is the folder of an archive", &advice]);
        util_fails(&["snapshot", "restore", &text(&data_dir), "--data-dir", &new], &advice);
        assert_eq!(fs::read_dir(&data_dir).expect("is read").count(), 1, "nothing is written");
        fs::remove_dir_all(&data_dir).expect("is removed");
    }
    server.restart().await;
    ctl(&server, &["put", "a", "1"]);
    server.kill();
    archive("cdf818194e3a8c32/base");
    server.restart().await;
    assert_eq!(value_of(&server, "a"), "1");
}
