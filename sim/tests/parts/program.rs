//! Tests the command line of the program `holdfast-sim`.

use std::process::{Command, Output};

fn sim(arguments: &[&str]) -> Output {
    let program = std::env::var("CARGO_BIN_EXE_holdfast-sim").expect("cargo sets it");
    Command::new(program).args(arguments).output().expect("the program is there")
}

#[test]
fn a_wrong_command_line_runs_nothing() {
    let wrong: [&[&str]; 9] = [
        &[],
        &["walk"],
        &["run", "--threads", "x"],
        &["run", "--seeds", "7"],
        &["run", "--verbose"],
        &["replay"],
        &["replay", "1", "--only", "R99"],
        &["run", "--only", "N2"],
        &["shrink", "1", "--mask", "3,x"],
    ];
    for arguments in wrong {
        let Output { status, stdout, stderr } = sim(arguments);
        assert_eq!(status.code(), Some(2), "{arguments:?}");
        assert!(stdout.is_empty() && !stderr.is_empty(), "{arguments:?}");
    }
}

#[test]
fn a_replay_that_exceeds_its_time_limit_names_its_seed() {
    let Output { status, stderr, .. } = sim(&["replay", "5", "--time-limit", "0"]);
    assert_eq!(status.code(), Some(3));
    assert!(String::from_utf8_lossy(&stderr).starts_with("seed 5 has not ended"));
}

#[test]
fn a_row_replaces_the_total_of_the_ledger_and_is_appended_to_other_files() {
    let path = concat!(env!("CARGO_TARGET_TMPDIR"), "/ledger.md");
    let after_run = |before: &str| {
        std::fs::write(path, before).expect("the folder is there");
        sim(&["run", "--seeds", "5..6", "--ledger", path, "--commit", "abc"]);
        std::fs::read_to_string(path).expect("it was written")
    };
    let other = "| commit |\n|---|\n| old |\n";
    let appended = after_run(other);
    let row = appended.strip_prefix(other).expect("the old rows stay");
    assert!(row.starts_with("| abc | 5..6 | 1 | 0 | ") && row.lines().count() == 1, "{row}");
    let ledger = include_str!("../../LEDGER.md");
    let (kept, _total) = ledger.trim_end().rsplit_once('\n').expect("it has several lines");
    assert_eq!(after_run(ledger), format!("{kept}\n{row}"));
}
