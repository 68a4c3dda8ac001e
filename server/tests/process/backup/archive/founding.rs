//! Tests which starts depend on the archive: only those that found a cluster.

use std::fs;

use super::queue::Place;
use crate::rig::{Cluster, READY, Server, ctl, run, strs, succeeds};

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_empty_member_prints_the_restore_of_its_archive() {
    for has_wal_dir in [false, true] {
        restore_after_refusal(has_wal_dir).await;
    }
}

async fn restore_after_refusal(has_wal_dir: bool) {
    let place = Place::new("archive-full");
    let mut server = place.member("archive-wiped").await;
    ctl(&server, &["put", "a", "1"]);
    server.stop().await;
    fs::remove_dir_all(server.layout.data_dir(0)).expect("it is ours");
    let wal_dir = format!("--wal-dir={}", place.scratch.path().join("log").display());
    server.layout.flags.extend(has_wal_dir.then_some(wal_dir));
    let listed = place.list();
    for flag in ["--initial-cluster-token=another", "--auto-replace", "--force-new-cluster"] {
        server.layout.flags.push(flag.to_owned());
        server.refuses(&["cannot found a cluster", "the archive has revision 2"]);
        server.layout.flags.pop();
    }
    let said = server.refuses(&[]);
    assert_eq!(place.list(), listed);
    let command = said.split('`').find_map(|part| part.strip_prefix("holdfast "));
    let words = command.and_then(shlex::split).expect("it is printed");
    succeeds(run(&words[0], &strs(&words[1..])));
    place.leave();
    server.restart().await;
    assert_eq!(ctl(&server, &["get", "a"]), "a\n1\n", "a restored start needs no archive");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn no_cluster_is_founded_on_an_archive_that_cannot_be_written() {
    let place = Place::new("archive-unwritable");
    fs::write(&place.url, "no directory").expect("is written");
    let mut server = Server::prepare("archive-unfounded", &["--archive-url", &place.url]);
    server.refuses(&["cannot found a cluster", "its archive cannot be written"]);
    fs::remove_file(&place.url).expect("it is ours");
    server.restart().await;
    place.awaits(1);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_late_founder_joins_its_peers_whether_the_archive_works_or_not() {
    let place = Place::new("archive-late");
    let mut cluster = Cluster::with_flags("archive-founders", 5, &["--archive-url", &place.url]);
    (0..3).for_each(|at| cluster.start(at));
    place.awaits(1);
    cluster.start(3);
    cluster.says(3, READY).await;
    place.leave();
    cluster.start(4);
    cluster.says(4, READY).await;
}
