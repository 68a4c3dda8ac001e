//! Tests of members and tools under a seccomp filter that kills for optional system calls.

use std::fs;

use holdfast_jepsen::harness::seccomp::{IO_URING, RESOURCES, under_filter};
use holdfast_storage::test_aids::skipped;

use crate::rig::{Server, ctl, ctl_lines, util};

/// Uses the threads that start on demand, and both tools. Returns whether a thread has a lower
/// priority, and whether the log uses io_uring.
async fn serves(name: &str, fatal: &[i64]) -> Option<(bool, bool)> {
    let mut server = Server::prepare(name, &[]);
    let place = |end| server.layout.data_dir(0).with_extension(end).display().to_string();
    let [archive, backup, restored] = ["archive", "db", "restored"].map(place);
    server.layout.flags.push(format!("--archive-url={archive}"));
    under_filter(fatal, || server.launch()).ok()?;
    server.answers().await;
    let tools = || {
        ctl_lines(&server, &["put a 1", "user add someone:password"]);
        ctl(&server, &["snapshot", "save", &backup]);
        util(&["snapshot", "restore", &backup, "--data-dir", &restored]);
    };
    under_filter(fatal, tools).ok()?;
    server.assert_running();
    let nice = |stat: String| Some(stat.rsplit_once(") ")?.1.split(' ').nth(16)?.to_owned());
    let threads = fs::read_dir(format!("/proc/{}/task", server.pids()[0])).expect("it runs");
    let stats =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    let values: Vec<String> = stats.filter_map(nice).collect();
    let has_ring = server.line("disk driver").await.contains(r#""driver":"io_uring""#);
    Some((values.iter().any(|value| *value != values[0]), has_ring))
}

#[tokio::test]
async fn a_member_leaves_out_only_the_calls_that_would_kill_it() {
    let Some((has_priorities, has_ring)) = serves("filter-none", &[]).await else {
        return skipped("this system has no seccomp filters");
    };
    assert!(has_priorities, "a filter alone changes nothing");
    if !has_ring {
        skipped("io_uring under a filter: this system has none");
    }
    assert_eq!(serves("filter-resources", RESOURCES).await, Some((false, has_ring)));
    assert_eq!(serves("filter-ring", IO_URING).await, Some((true, false)));
    assert_eq!(serves("filter-enter", &IO_URING[2..]).await, Some((true, false)));
}
