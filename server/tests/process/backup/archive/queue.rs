//! Tests that a member's log keeps what the archive lacks, and that the member tells what is wrong
//! with the archive.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_jepsen::harness::{Folder, Signal};
use holdfast_storage::disk::rename_file;

use super::forced::accepting_flag;
use super::{await_revision, restored};
use crate::rig::{
    Cluster, Server, blocking_poll, copy_all, ctl, has_all, listing, put, revision, scratch, text,
    util, util_fails,
};

pub(super) struct Place {
    pub url: String,
    pub scratch: Folder,
}

impl Place {
    pub(super) fn new(name: &str) -> Place {
        let scratch = scratch(name);
        Place { url: text(&scratch.path().join("objects")), scratch }
    }

    /// A path beside the archive.
    pub(super) fn path(&self, name: &str) -> String {
        text(&self.scratch.path().join(name))
    }

    pub(super) fn key_file(&self, name: &str, keys: &[&str]) -> String {
        fs::write(self.path(name), keys.join("\n")).expect("is written");
        self.path(name)
    }

    /// Starts a member, and waits for its first snapshot.
    pub(super) async fn member(&self, name: &str) -> Server {
        let flags = ["--archive-url", &self.url, "--snapshot-count", "10"];
        let server = Server::start(name, &flags).await;
        self.awaits(1);
        server
    }

    pub(super) fn awaits(&self, revision: u32) {
        await_revision(&["--from", &self.url], revision.into());
    }

    /// Waits until the archive has all revisions up to this one.
    fn awaits_all(&self, revision: i64) {
        blocking_poll(&format!("the archive has all up to {revision}"), || {
            let listed = self.list();
            let rest = listed.split_once("revisions 1 to ").map(|(_, rest)| rest);
            let last = rest.and_then(|rest| rest.split_once(',')?.0.parse().ok());
            (last >= Some(revision), listed)
        });
    }

    pub(super) fn list(&self) -> String {
        util(&["snapshot", "list", "--from", &self.url])
    }

    /// Makes the archive unavailable: replaces its directory with a file.
    pub(super) fn leave(&self) {
        rename_file(self.url.as_ref(), &self.scratch.path().join("away")).expect("it is ours");
        fs::write(&self.url, "no directory").expect("is written");
    }

    pub(super) fn come_back(&self) {
        fs::remove_file(&self.url).expect("it is ours");
        rename_file(&self.scratch.path().join("away"), self.url.as_ref()).expect("it is ours");
    }

    /// A folder of the first timeline.
    pub(super) fn folder(&self, name: &str) -> PathBuf {
        listing(&self.url)[0].join(name)
    }
}

/// The puts fill more than one file of the log, and checkpoints contain all of them.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_log_keeps_what_the_archive_lacks_across_a_restart() {
    let place = Place::new("archive-queue");
    let mut server = place.member("archive-queued").await;
    place.leave();
    server.put_all((2..=80).map(|at| put("a", &format!("{at:02}").repeat(500_000)))).await;
    server.stop().await;
    place.come_back();
    server.restart().await;
    place.awaits_all(80);
    has_all(&server.page("/metrics"), &["_archive_gaps_total 0\n"]);
    let new = restored("archive-dequeued", &["--from", &place.url], &["--to-revision", "11"]).await;
    assert!(ctl(&new, &["get", "a"]) == format!("a\n{}\n", "11".repeat(500_000)));
}

/// Stops three members at once while a client writes. Returns the last acknowledged revision.
async fn stop_under_load(cluster: &mut Cluster) -> i64 {
    let mut kv = cluster.kv(0).await;
    // With this much log, a member makes a checkpoint when it stops.
    let (value, mut revisions) = ("1".repeat(50_000), Vec::new());
    while let Ok(answer) = kv.put(put("a", &value)).await {
        revisions.push(answer.into_inner().header.expect("it has one").revision);
        if revisions.len() == 30 {
            cluster.signal_all(Signal::TERM).expect("they run");
        }
    }
    drop(kv);
    assert!(revisions.len() >= 30, "a put has failed: {}", cluster.log_excerpt(0));
    for at in 0..3 {
        cluster.wait_for_end(at).await.expect("it stops");
    }
    revisions[revisions.len() - 1]
}

/// The members archive their remaining entries before they end. If the archive is unavailable, they
/// do so after their restart.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn members_that_stop_together_leave_no_gap() {
    for is_away in [false, true] {
        let place = Place::new("archive-all-stop");
        let flags = ["--archive-url", &place.url];
        let mut cluster = Cluster::with_flags("archive-all-stop-members", 3, &flags);
        cluster.patience = Duration::from_secs(60);
        cluster.start_missing();
        place.awaits(1);
        if is_away {
            place.leave();
        }
        let acknowledged = stop_under_load(&mut cluster).await;
        if is_away {
            place.come_back();
            cluster.start_missing();
        }
        place.awaits_all(acknowledged);
    }
}

/// The changes after `--force-new-cluster` reuse the indexes and revisions of the lost ones.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_forced_cluster_begins_a_timeline_however_late_it_reaches_the_archive() {
    let place = Place::new("archive-forced");
    let mut server = place.member("archive-forcing").await;
    server.stop().await;
    let (data, copy) = (server.layout.data_dir(0), place.scratch.path().join("copy"));
    copy_all(&data, &copy);
    server.restart().await;
    server.put_all(vec![put("a", "lost"); 10]).await;
    server.stop().await;
    place.awaits(11);

    fs::remove_dir_all(&data).expect("it is ours");
    rename_file(&copy, &data).expect("it is ours");
    place.leave();
    server.layout.flags.push("--force-new-cluster".to_owned());
    let accept = accepting_flag(&server.refuses(&[]));
    server.layout.flags.insert(0, accept);
    server.restart().await;
    server.put_all(vec![put("a", "new"); 40]).await;
    let last = revision(&server);
    server.stop().await;
    server.layout.flags.pop();
    place.come_back();
    server.restart().await;
    await_revision(&["--from", &place.url], last);
    let second = format!("timeline 2:\nrevisions {last} to ");
    has_all(&place.list(), &["timeline 1:\nrevisions 1 to 11, ", &second]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_archive_without_a_snapshot_is_an_error_and_a_failed_delete_a_warning() {
    let place = Place::new("archive-undeleted");
    let mut server = place.member("archive-undeleting").await;
    ctl(&server, &["put", "a", "1"]);
    place.awaits(2);
    // Make deletes fail. A member deletes each object under both its plain and its encrypted name,
    // so put a folder at the encrypted name.
    for piece in listing(place.folder("log")) {
        fs::create_dir_all(piece.with_extension("log.age")).expect("is made");
    }
    ctl(&server, &["put", "a", "2"]);
    server.says("objects of the archive cannot be deleted").await;
    ctl(&server, &["put", "a", "3"]);
    place.awaits(4);
    has_all(&server.page("/metrics"), &["\nholdfast_archive_failed_deletes_total 1\n"]);

    server.kill();
    fs::remove_dir_all(place.folder("base")).expect("it is ours");
    util_fails(&["snapshot", "list", "--from", &place.url], "nothing can be restored");
}
