//! Aids for the tests of all crates: the rounds of long tests, the report of tests that this machine
//! cannot run, and the [`conformance()`] suite for disks.
//!
//! Without a report, a skipped test would look like one that has passed.
//! `.ci/run` names a file in the variable `HOLDFAST_SKIPPED`, and prints the file after all tests.
//!
//! Worked example:
//! `skipped: disk::uring::tests::a_full_ring_makes_room: no io_uring: Operation not permitted`. The
//! file gets the same line without the first word.

mod conformance;

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::path::Path;

pub use conformance::conformance;

/// Returns `all` if `HOLDFAST_LONG_TESTS` is set, as `.ci/run` does, and `few` otherwise.
pub fn repetitions<T>(few: T, all: T) -> T {
    if std::env::var_os("HOLDFAST_LONG_TESTS").is_some() { all } else { few }
}

/// Reports that the current test has skipped some or all of its checks, and why.
///
/// # Panics
/// If the file that `HOLDFAST_SKIPPED` names cannot be written.
pub fn skipped(reason: impl Display) {
    // The test runner names the thread after the test.
    let thread = std::thread::current();
    let line = format!("{}: {reason}", thread.name().unwrap_or("a test")).replace('\n', " ");
    // The test runner hides `println!` of passing tests, so write to the standard output itself.
    // Ignore errors there.
    let _ = std::io::stdout().write_all(format!("skipped: {line}\n").as_bytes());
    if let Some(list) = std::env::var_os("HOLDFAST_SKIPPED") {
        add(Path::new(&list), &line);
    }
}

/// Appends a line to a file, in one write, so that lines of parallel tests do not mix.
fn add(list: &Path, line: &str) {
    let file = File::options().append(true).create(true).open(list);
    let written = file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes()));
    written.unwrap_or_else(|error| panic!("HOLDFAST_SKIPPED={}: {error}", list.display()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_that_cannot_run_are_listed() {
        let scratch = tempfile::tempdir().expect("a folder");
        let list = scratch.path().join("list");
        for line in ["faults::one: it cannot", "faults::other: nor can it"] {
            add(&list, line);
        }
        let lines = std::fs::read_to_string(list).expect("is written");
        assert_eq!(lines, "faults::one: it cannot\nfaults::other: nor can it\n");
    }
}
