//! Tests of a member whose volume is mounted after its start.
//!
//! Swapping two folders stands in for the mount, so that the tests need no root. The fault
//! `late-mount` of the fault test does a real mount.

use std::fs;
use std::path::PathBuf;

use holdfast_storage::disk::rename_file;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::mistakes::advised_command;
use super::replacement::{AUTO, WAITS};
use crate::rig::{Cluster, READY, run, strs, succeeds};

impl Cluster {
    /// Kills the third member, and leaves an empty folder in the place of its volume. Returns its id.
    async fn unmount(&mut self) -> u64 {
        let id = self.id(2).await;
        self.forget_process();
        fs::create_dir(self.elsewhere()).expect("is made");
        self.exchange();
        id
    }

    /// Mounts or unmounts the volume of the third member.
    fn exchange(&self) {
        let data = self.layout.data_dir(2);
        renameat_with(CWD, &data, CWD, self.elsewhere(), RenameFlags::EXCHANGE)
            .expect("both exist");
    }

    /// The folder that holds the volume's files while it is unmounted, and the mount point's files
    /// while it is mounted.
    fn elsewhere(&self) -> PathBuf {
        self.layout.dir.join("elsewhere")
    }

    /// Kills the third member, and deletes its log output.
    fn forget_process(&mut self) {
        self.kill(2);
        fs::remove_file(self.layout.log(2)).expect("it has logged");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_whose_volume_arrives_while_it_waits_keeps_its_id() {
    let mut cluster = Cluster::filled("volume-waiting", &[AUTO]).await;
    let id = cluster.unmount().await;
    cluster.kill_together(&[0, 1]);
    cluster.start(2);
    cluster.says(2, WAITS).await;
    cluster.exchange();
    cluster.start_missing();
    cluster.says(2, READY).await;
    assert_eq!(cluster.id(2).await, id);
    assert!(cluster.has(2, "before").await && !cluster.elsewhere().join("member/wal").exists());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_whose_volume_arrives_after_its_replacement_returns_and_keeps_its_files() {
    let mut cluster = Cluster::filled("volume-replaced", &[AUTO]).await;
    let first = cluster.unmount().await;
    cluster.start(2);
    let second = cluster.returns(2, first).await;
    cluster.exchange();
    cluster.says(2, "is another folder").await;
    cluster.forget_process();
    cluster.start(2);
    assert_ne!(cluster.returns(2, second).await, first);
    assert!(cluster.layout.member_dir(2).join("lost/data/superblock").exists());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn without_auto_replace_the_advice_for_the_late_volume_of_a_replaced_member_works() {
    let mut cluster = Cluster::filled("volume-advice", &["--strict-reconfig-check=false"]).await;
    let replace = async |cluster: &mut Cluster, old, mut words: Vec<String>| {
        let (url, seen) = (cluster.client_url(0), cluster.layout.log_text(0).len());
        let seen_by_other = cluster.layout.log_text(1).len();
        words.push(format!("--endpoints={url}"));
        let command = std::thread::spawn(move || run("ctl", &strs(&words)));
        for (at, seen) in [(0, seen), (1, seen_by_other)] {
            cluster.wait_for_log(at, seen, "added member").await.expect("it is added");
        }
        cluster.start(2);
        succeeds(command.join().expect("it does not panic"));
        cluster.returns(2, old).await
    };
    let first = cluster.unmount().await;
    let second =
        replace(&mut cluster, first, ["member", "replace", "m3"].map(String::from).into()).await;
    cluster.forget_process();
    cluster.exchange();
    cluster.start(2);
    let member = cluster.layout.member_dir(2);
    let advice = [format!("member replace {first:x} "), format!("{} aside", member.display())];
    let said = cluster.ends(2, 0, &strs(&advice));
    rename_file(&member, &member.with_extension("old")).expect("is moved");
    replace(&mut cluster, second, advised_command(&said)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_whose_files_arrive_one_by_one_keeps_its_id() {
    let mut cluster = Cluster::filled("volume-copied", &[AUTO]).await;
    let id = cluster.unmount().await;
    cluster.kill_together(&[0, 1]);
    cluster.start(2);
    cluster.says(2, WAITS).await;
    let (from, to) = (cluster.elsewhere().join("member"), cluster.layout.member_dir(2));
    let bring = |folder: &str| {
        fs::create_dir_all(to.join(folder)).expect("is made");
        for file in fs::read_dir(from.join(folder)).expect("is listed").flatten() {
            rename_file(&file.path(), &to.join(folder).join(file.file_name())).expect("is moved");
        }
    };
    bring("snap/db");
    cluster.says(2, "the data directory has changed").await;
    for step in 0..5 {
        fs::write(to.join("progress"), "x".repeat(step)).expect("is written");
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    bring("wal");
    cluster.start_missing();
    cluster.says(2, READY).await;
    assert_eq!(cluster.id(2).await, id);
    assert!(!cluster.layout.log_text(2).contains("has lost its identity"));
}
