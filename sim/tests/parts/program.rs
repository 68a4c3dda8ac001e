//! Tests the command line of the program `holdfast-sim`.

use std::process::{Command, Output};

fn sim(arguments: &[&str]) -> Output {
    let program = env!("CARGO_BIN_EXE_holdfast-sim");
    Command::new(program).args(arguments).output().expect("the program is there")
}

#[test]
fn a_wrong_command_line_runs_nothing() {
    let wrong: [&[&str]; 8] = [
        &[],
        &["walk"],
        &["run", "--threads", "x"],
        &["run", "--seeds", "7"],
        &["run", "--verbose"],
        &["replay"],
        &["replay", "1", "--only", "R99"],
        &["shrink", "1", "--mask", "3,x"],
    ];
    for arguments in wrong {
        let Output { status, stdout, stderr } = sim(arguments);
        assert_eq!(status.code(), Some(2), "{arguments:?}");
        assert!(stdout.is_empty() && !stderr.is_empty(), "{arguments:?}");
    }
}
