//! Starts programs for commands: `watch` runs one for each change, and `lock` runs one under a
//! lock.
//!
//! Words and variables are bytes, as the user has given them.
//!
//! Worked example: a program that does not exist fails with
//! `exec: "prog": executable file not found in $PATH`.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};

pub(crate) fn command(words: &[Vec<u8>], variables: &[(&str, Vec<u8>)]) -> Command {
    let mut command = Command::new(OsStr::from_bytes(&words[0]));
    command.args(words[1..].iter().map(|word| OsStr::from_bytes(word)));
    command.envs(variables.iter().map(|(name, value)| (name, OsStr::from_bytes(value))));
    command
}

/// Go's message for a program's exit status; `None` if the program has succeeded.
pub(crate) fn failure(status: ExitStatus) -> Option<String> {
    let core = if status.core_dumped() { " (core dumped)" } else { "" };
    match (status.code(), status.signal()) {
        (Some(0), _) => None,
        (Some(code), _) => Some(format!("exit status {code}")),
        (None, signal) => {
            let signal = signal.unwrap_or_default();
            let name = SIGNALS.iter().find(|(number, _)| *number == signal);
            let name = name.map_or(format!("signal {signal}"), |(_, name)| (*name).to_owned());
            Some(format!("signal: {name}{core}"))
        }
    }
}

const SIGNALS: [(i32, &str); 15] = [
    (1, "hangup"),
    (2, "interrupt"),
    (3, "quit"),
    (4, "illegal instruction"),
    (5, "trace/breakpoint trap"),
    (6, "aborted"),
    (7, "bus error"),
    (8, "floating point exception"),
    (9, "killed"),
    (10, "user defined signal 1"),
    (11, "segmentation fault"),
    (12, "user defined signal 2"),
    (13, "broken pipe"),
    (14, "alarm clock"),
    (15, "terminated"),
];

/// Go's message for a program that could not be started.
pub(crate) fn not_started(program: &[u8], cause: &io::Error) -> String {
    let is_path = program.contains(&b'/');
    let shown = String::from_utf8_lossy(program);
    match cause.kind() {
        io::ErrorKind::NotFound if !is_path => {
            let program = holdfast_settings::go_notation::quote_bytes(program);
            format!("exec: {program}: executable file not found in $PATH")
        }
        _ => format!("fork/exec {shown}: {}", holdfast_settings::go_notation::io_error(cause)),
    }
}
