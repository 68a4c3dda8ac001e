//! Tests that a member writes an archive, and that every moment in it can be restored without the
//! member.
//!
//! `jepsen/clients/archive/run` does the same with three members and a bucket of S3.

use std::fs;
use std::path::Path;
use std::time::Duration;

use holdfast_archive::time::Time;
use queue::Place;
use serde_json::Value;

use crate::rig::{
    Server, blocking_poll, ctl, ctl_at, ctl_json, ctl_lines, fails, has_all, listing, revision,
    run, scratch, util, util_fails,
};

mod forced;
mod founding;
mod keys;
mod mistakes;
mod queue;

/// All keys with their revisions, versions and leases.
fn all_keys(server: &Server, flags: &[&str]) -> Value {
    ctl_json(server, &[&["get", "", "--prefix"], flags].concat())["kvs"].take()
}

fn await_revision(from: &[&str], revision: i64) {
    let wanted = format!(" to {revision}, from ");
    blocking_poll(&format!("the archive has revision {revision}"), || {
        let (_, listed) = run("util", &[&["snapshot", "list"], from].concat());
        (listed.contains(&wanted), listed)
    });
}

pub(super) fn await_status(server: &Server, is_wanted: impl Fn(&str) -> bool) {
    blocking_poll("the status changes", || {
        let status = ctl(server, &["endpoint", "status"]);
        (is_wanted(&status), status)
    });
}

/// The output of a command of `util snapshot` with `-w json`.
fn json_of(args: &[&str]) -> Value {
    let (_, said) = run("util", &[&["snapshot", "-w", "json"], args].concat());
    serde_json::from_str(said.lines().next().unwrap_or_default()).expect(&said)
}

/// Starts a member with the data restored to a point in time.
async fn restored(name: &str, from: &[&str], moment: &[&str]) -> Server {
    let mut server = Server::prepare(name, &[]);
    server.restore(&[from, moment].concat());
    server.restart().await;
    server
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn every_revision_can_be_restored() {
    let Place { url, scratch: place } = Place::new("archive");
    let mut server = Server::start("archive-source", &["--archive-url", &url]).await;
    ctl(&server, &["lease", "grant", "5000"]);
    let leases = ctl(&server, &["lease", "list"]);
    let lease = leases.lines().last().expect("there is one");
    ctl_lines(&server, &["put a 1", &format!("put --lease {lease} b 1")]);
    let from = ["--from", &url];
    await_revision(&from, 3);
    let page = server.page("/metrics");
    has_all(&page, &["\nholdfast_archive_lag_seconds ", "\nholdfast_archive_gaps_total 0\n"]);
    server.kill_and_restart().await;
    ctl_lines(&server, &["put a 2", "del b"]);
    await_revision(&from, 5);
    ctl(&server, &["put", "a", "3"]);
    // The member writes the rest of the archive before it ends.
    server.stop().await;
    await_revision(&from, 6);
    server.restart().await;

    for revision in ["3", "4", "6"] {
        let new = restored("archive-target", &from, &["--to-revision", revision]).await;
        let wanted = all_keys(&server, &["--rev", revision]);
        assert_eq!(all_keys(&new, &[]), wanted, "at revision {revision}");
        assert_eq!(ctl(&new, &["lease", "list"]), leases);
        let (_, old) = ctl_at(&new.client_url(0), &["get", "a", "--rev=7"]);
        assert!(old.contains("has been compacted"), "clients start over: {old}");
    }
    let newest = restored("archive-newest", &from, &[]).await;
    assert_eq!(all_keys(&newest, &[]), all_keys(&server, &[]));

    let work = place.path().to_string_lossy();
    let proof = util(&["snapshot", "verify", "--from", &url, "--work-dir", &work]);
    assert!(proof.contains("whole, up to revision 6"), "{proof}");
    assert_eq!(fs::read_dir(place.path()).expect("it is there").count(), 1, "nothing else is left");
    let unused = format!("--data-dir={}", place.path().join("unused").display());
    let restore = ["snapshot", "restore", "--from", &url, "--to-revision=99", &unused];
    has_all(&util_fails(&restore, "ends with revision 6"), &["It has revisions "]);
}

/// The current time. Sleeps before and after it, so that no write has the same time.
fn moment() -> String {
    std::thread::sleep(Duration::from_millis(5));
    let now = std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis();
    std::thread::sleep(Duration::from_millis(5));
    Time(u64::try_from(now).expect("it fits")).to_string()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn entries_keep_their_times_when_they_are_archived_after_a_restart() {
    let place = Place::new("archive-times");
    let from = ["--from", &place.url];
    let mut server = Server::start("archive-dated", &["--archive-url", from[1]]).await;
    ctl(&server, &["put", "a", "1"]);
    await_revision(&from, 2);
    place.leave();
    let before = moment();
    ctl(&server, &["put", "a", "2"]);
    let after = moment();
    ctl(&server, &["put", "a", "3"]);
    server.kill();
    place.come_back();
    let restore = |name: &str, moment: &[&str]| {
        let folder = place.path(name);
        run("util", &[&["snapshot", "restore", "--data-dir", &folder], &from[..], moment].concat())
    };
    fails(restore("past-the-end", &["--to-time", &after]), "complete only up to");

    server.restart().await;
    await_revision(&from, 4);
    for (name, moment) in [("time", ["--to-time", &after]), ("revision", ["--to-revision", "3"])] {
        let (_, said) = restore(name, &moment);
        let time =
            said.lines().find_map(|one| one.strip_prefix("the state is that of revision 3 at "));
        assert!(time.is_some_and(|time| *before < *time && *time < *after), "{said}");
    }
    let new = restored("archive-then", &from, &["--to-time", &after]).await;
    assert_eq!(ctl(&new, &["get", "a"]), "a\n2\n");
}

/// After a restore, the cluster has the same id and the same flags. It must not mix its new history
/// with the old one.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_restored_cluster_goes_on_with_its_archive() {
    let Place { url, scratch: place } = Place::new("archive-again");
    let mut server = Server::start("archive-restored", &["--archive-url", &url]).await;
    // Wait for the first snapshot, because the archive can restore no revision before it.
    await_revision(&["--from", &url], 1);
    ctl_lines(&server, &["put a 1", "put a 2", "put a 3"]);
    await_revision(&["--from", &url], 4);
    server.stop().await;
    fs::remove_dir_all(server.layout.data_dir(0)).expect("it is ours");
    server.restore_as_founder(0, &["--from", &url, "--to-revision", "2"]);
    server.restart().await;
    server.says("writes another timeline of the archive").await;
    let first = revision(&server);
    await_revision(&["--from", &url], first);
    ctl(&server, &["put", "a", "4"]);
    await_revision(&["--from", &url], first + 1);

    let listed = util(&["snapshot", "list", "--from", &url]);
    let second = format!("timeline 2:\nrevisions {first} to ");
    has_all(&listed, &["timeline 1:\nrevisions 1 to 4, ", &second]);
    for (moment, value) in [
        (&["--to-revision", "3"], "2"),
        (&["--to-revision", &first.to_string()], "1"),
        (&["--to-revision", &(first + 1).to_string()], "4"),
        (&["--timeline", "1"], "3"),
    ] {
        let new = restored("archive-either", &["--from", &url], moment).await;
        assert_eq!(ctl(&new, &["get", "a"]), format!("a\n{value}\n"), "with {moment:?}");
        assert!(revision(&new) > first + 1, "with {moment:?}");
    }
    let work = place.path().to_string_lossy();
    let proof = util(&["snapshot", "verify", "--all", "--from", &url, "--work-dir", &work]);
    let second = format!("up to revision {}\n", first + 1);
    has_all(&proof, &["timeline 1:", "whole, up to revision 4\n", &second]);
}

/// The secret key of this test. The member takes the public key from it.
const SECRET: &str = "AGE-SECRET-KEY-1WDCLEQ4FJ50EGGZYGKDMGKPLJSTKQ7VNNDXU3U2ZMV0LS6N3SN7QLL4FR9";

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_encrypted_archive_needs_its_key() {
    let place = Place::new("archive-encrypted");
    let (url, key) = (place.url.clone(), place.key_file("key", &[SECRET]));
    let flags = ["--archive-url", &url, "--archive-keys", &key];
    let server = Server::start("archive-secret", &flags).await;
    ctl(&server, &["put", "a", "confidential"]);
    await_revision(&["--from", &url], 2);
    let mut folders = vec![Path::new(&url).to_owned()];
    while let Some(folder) = folders.pop() {
        for path in listing(folder) {
            if path.is_dir() {
                // The objects named `member` and `complete` are empty.
                let is_empty = path.ends_with("member") || path.ends_with("complete");
                folders.extend((!is_empty).then_some(path));
                continue;
            }
            assert!(path.extension().is_some_and(|ending| ending == "age"), "{}", path.display());
            let content = fs::read(&path).expect("it is read");
            assert!(!content.windows(12).any(|part| part == b"confidential"));
        }
    }
    util_fails(&["snapshot", "verify", "--from", &url], "--archive-keys");
    let from = ["--from", &url, "--archive-keys", &key];
    let new = restored("archive-opened", &from, &[]).await;
    assert_eq!(ctl(&new, &["get", "a"]), "a\nconfidential\n");
}

/// First a file blocks the path of the folder for snapshots. Then a file blocks the path of the
/// archive's directory.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_serves_while_its_archive_fails() {
    let place = scratch("archive-failing");
    let url = place.path().join("objects");
    let flags = ["--archive-url", &url.to_string_lossy()];
    let mut server = Server::start("archive-no-place", &flags).await;
    await_revision(&["--from", flags[1]], 1);
    server.kill();
    let cluster = listing(&url).remove(0);
    fs::remove_dir_all(&cluster).expect("it is ours");
    fs::create_dir(&cluster).expect("is made");
    fs::write(cluster.join("base"), "in the way").expect("is written");
    server.restart().await;
    server.says("no snapshot can be written to the archive").await;
    ctl(&server, &["put", "a", "1"]);
    let page = server.page("/metrics");
    assert!(!page.contains("\nholdfast_archive_lag_seconds 0\n"), "{page}");
    await_status(&server, |status| status.contains("the archive cannot be written: "));
    server.kill();
    fs::remove_dir_all(&url).expect("it is ours");
    fs::write(&url, "no directory").expect("is written");
    server.restart().await;
    server.says("the archive cannot be reached yet").await;
    ctl(&server, &["put", "a", "2"]);
    await_status(&server, |status| status.contains("the archive cannot be written: cannot make"));
    fs::remove_file(&url).expect("it is ours");
    await_status(&server, |status| !status.contains("archive"));
}
