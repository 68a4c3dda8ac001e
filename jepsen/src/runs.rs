//! What the long tests share: their output, their parallel runs, and their exit code.

use std::io::Write;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

/// Ignores errors, because the exit code gives the verdict even if nobody reads the output.
pub fn print(text: &str) {
    drop(writeln!(std::io::stdout(), "{text}"));
}

pub fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The exit code of a verdict. If there is none, prints the cause after `prefix`, and returns 2.
pub fn verdict(prefix: &str, has_passed: Result<bool, String>) -> ExitCode {
    has_passed
        .inspect_err(|cause| eprintln!("{prefix}{cause}"))
        .map_or(ExitCode::from(2), exit_code)
}

/// Calls `run` with each number below `count`, on `jobs` threads. The runs begin in their order.
pub(crate) fn in_parallel(jobs: u8, count: u64, run: impl Fn(u64) + Sync) {
    let next = AtomicU64::new(0);
    let numbers = || std::iter::repeat_with(|| next.fetch_add(1, Ordering::SeqCst));
    let work = || numbers().take_while(|number| *number < count).for_each(&run);
    std::thread::scope(|scope| (0..jobs).for_each(|_| drop(scope.spawn(work))));
}
