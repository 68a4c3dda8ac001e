//! Tests that a rolled-back member, an empty one or a restored copy spoils no restore from its archive.

use std::fs;
use std::path::Path;
use std::process::Command;

use holdfast_jepsen::harness::gunzip;
use serde_json::json;

use super::queue::Place;
use super::{json_of, moment, restored};
use crate::rig::{Server, ctl, ctl_lines, has_all, run, strs, util, util_fails};

fn keys(server: &Server) -> String {
    let keys = ctl(server, &["get", "", "--prefix", "--keys-only"]);
    keys.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Runs a restore that must fail, and returns its error.
fn refusal(place: &Place) -> String {
    util_fails(&["snapshot", "restore", "--from", &place.url, "--data-dir", &place.path("new")], "")
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-R").args([from, to]).status();
    assert!(status.expect("cp runs").success());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_that_was_rolled_back_begins_a_timeline() {
    let place = Place::new("archive-rollback");
    let mut server = place.member("archive-rolled-back").await;
    let (data_dir, saved) = (server.layout.data_dir(0), place.scratch.path().join("saved"));
    server.stop().await;
    copy(&data_dir, &saved);
    server.restart().await;
    ctl(&server, &["put", "undone", "1"]);
    server.stop().await;
    assert!(!server.said().contains("may lack its last changes"), "{}", server.said());
    fs::remove_dir_all(&data_dir).expect("it is ours");
    copy(&saved, &data_dir);
    place.leave();
    server.restart().await;
    ctl_lines(&server, &["put a 1", "put b 1"]);
    server.kill();
    place.come_back();
    server.restart().await;
    server.says("does not continue the archive").await;
    place.awaits(3);
    for (timeline, wanted) in [(&[][..], "a b"), (&["--timeline", "1"], "undone")] {
        let new = restored("archive-unmixed", &["--from", &place.url], timeline).await;
        assert_eq!(keys(&new), wanted);
    }
    place.leave();
    ctl(&server, &["put", "c", "1"]);
    server.stop().await;
    server.says("the archive may lack its last changes").await;
}

#[tokio::test]
async fn a_member_that_starts_empty_does_not_hide_the_data() {
    let place = Place::new("archive-empty");
    let mut server = place.member("archive-emptied-member").await;
    ctl_lines(&server, &["put a 1", "put b 1"]);
    server.stop().await;
    fs::remove_dir_all(server.layout.data_dir(0)).expect("it is ours");
    server.refuses(&["the archive has revision 3", "--archive-accept-empty=1"]);
    server.layout.flags.push("--archive-accept-empty=1".to_owned());
    server.restart().await;
    ctl(&server, &["put", "new", "1"]);
    server.says("If the cluster has started empty by mistake").await;
    server.stop().await;
    has_all(&refusal(&place), &["choose --timeline 1 or --timeline 2", "revisions 1 to 3"]);
    for (timeline, wanted) in [("1", "a b"), ("2", "new")] {
        let new =
            restored("archive-chosen", &["--from", &place.url], &["--timeline", timeline]).await;
        assert_eq!(keys(&new), wanted);
    }
    fs::remove_dir_all(server.layout.data_dir(0)).expect("it is ours");
    server.refuses(&["--archive-accept-empty=2"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_test_of_a_restore_does_not_hide_the_original_cluster() {
    let place = Place::new("archive-drill");
    let from = ["--from", &place.url];
    let mut original = place.member("archive-original").await;
    ctl(&original, &["put", "before", "1"]);
    place.awaits(2);
    // The copy gets the cluster id of the original, and listens at other ports.
    let mut copy = Server::prepare("archive-copy", &["--archive-url", &place.url]);
    let data_dir = format!("--data-dir={}", copy.layout.data_dir(0).display());
    let identity = original.identity(0);
    util(&[&["snapshot", "restore"], &from[..], &strs(&identity), &[&data_dir]].concat());
    copy.restart().await;
    let has_begun = || (place.list().matches("revisions ").count() == 2).then_some(());
    copy.blocking_wait_until(0, has_begun).expect("the copy writes a timeline");
    ctl(&original, &["put", "later", "1"]);
    let time = moment();
    original.stop().await;
    ctl(&copy, &["put", "test", "1"]);
    copy.stop().await;

    let choice = "choose --timeline 1 or --timeline 2";
    has_all(&refusal(&place), &["at the same time", choice]);
    let unused = format!("--data-dir={}", place.scratch.path().join("unused").display());
    let at_time = [&["snapshot", "restore", &unused, "--to-time", &time], &from[..]].concat();
    has_all(&run("util", &at_time).1, &[choice]);
    let new = restored("archive-meant", &from, &["--timeline", "1"]).await;
    assert_eq!(keys(&new), "before later");
    let listed = json_of(&["list", from[0], from[1]]);
    assert_eq!(listed["timelines"][0]["concurrentTimelines"], json!([2]), "{listed}");
    let verified = json_of(&["verify", from[0], from[1]]);
    assert_eq!([0, 1].map(|at| verified["snapshots"][at]["timeline"].as_u64()), [1, 2].map(Some));
}

/// The fixture has format 1. Its member wrote `first`, restarted, wrote `undone`, was rolled back to
/// the restart, and wrote `kept/1` and `kept/2`. The archive lacks `kept/1`.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_archive_of_format_1_is_restored_up_to_where_its_histories_diverge() {
    let place = Place::new("archive-format-1");
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/mixed-archive");
    let cluster = Path::new(&place.url).join("6739cc590b19eb6e");
    fs::create_dir_all(cluster.join("base")).expect("is made");
    copy(&fixture.join("log"), &cluster.join("log"));
    let base = "base/00000000000000000004-t1-r1-20261230T202433.119Z.db";
    let bytes = gunzip(&fixture.join(format!("{base}.gz")));
    fs::write(cluster.join(base), bytes).expect("is written");

    let from = ["--from", &place.url];
    let new = restored("archive-released", &from, &["--to-revision", "3"]).await;
    assert_eq!(keys(&new), "first undone");
    has_all(&refusal(&place), &["another history", "--to-revision 3"]);
    util_fails(&["snapshot", "verify", from[0], from[1]], "another history");
    let mixed = format!("--data-dir={}", place.scratch.path().join("mixed").display());
    let said = util(&[&["snapshot", "restore", "--skip-hash-check", &mixed], &from[..]].concat());
    has_all(&said, &["the state is that of revision 4", "Warning: the changes after revision 3"]);
}
