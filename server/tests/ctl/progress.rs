//! Tests the progress line of `snapshot save`. The program `script` provides the pseudo-terminal.

use std::process::Command;

use holdfast_storage::test_aids::skipped;

use crate::world::{Cluster, folder};

#[test]
fn a_snapshot_shows_progress_only_if_the_standard_error_is_a_terminal() {
    if Command::new("script").arg("--version").output().is_err() {
        return skipped("there is no program `script`, which makes a terminal");
    }
    let (cluster, folder) = (Cluster::start("progress", 1), folder("progress-files"));
    assert_eq!(cluster.ctl(&["put", "large"], &"x".repeat(500_000)).text(), "OK\n");
    let save = |redirection: &str| {
        let line = format!("\"$HOLDFAST\" ctl snapshot save a.db {redirection}file");
        let mut script = Command::new("timeout");
        script.args(["60", "script", "-qec", &line, "/dev/null"]).current_dir(folder.path());
        script.env("SHELL", "/bin/sh").env("HOLDFAST", env!("CARGO_BIN_EXE_holdfast"));
        let ended = script.env("ETCDCTL_ENDPOINTS", cluster.endpoints_from(0)).output();
        let ended = ended.expect("it runs");
        assert!(ended.status.success(), "{ended:?}");
        let file = std::fs::read_to_string(folder.path().join("file")).expect("it was written");
        (String::from_utf8_lossy(&ended.stdout).into_owned(), file)
    };
    let (terminal, out) = save(">");
    let line = terminal.lines().find(|line| line.starts_with('\r')).unwrap_or_default();
    let percents =
        line.split('\r').filter_map(|state| state.split_once('%')?.0.trim().parse().ok());
    let percents: Vec<u8> = percents.collect();
    assert!(matches!(percents[..], [0..100, .., 100]) && percents.is_sorted(), "{terminal:?}");
    assert!(line.trim_end().ends_with("B/s"), "the next message has its own line: {terminal:?}");
    assert!(out.starts_with("Snapshot saved at a.db\n"), "{out:?}");
    let (terminal, err) = save("2>");
    assert_eq!(terminal.replace("\r\n", "\n"), out);
    assert!(err.contains("saved") && err.lines().all(|line| line.starts_with('{')), "{err:?}");
}
