//! Shifts the wall clock of single members, with the library in `clock_library.rs`.
//!
//! The library works only in programs that ask the C library for the time. Programs in Go and
//! static programs do not.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::faults::programs::output;
use crate::harness::at;

/// Compiles the library into a folder, and checks that it is loaded into these programs.
pub(in crate::faults) fn compile(folder: &Path, programs: &[&Path]) -> Result<PathBuf, String> {
    let (source, library) = (folder.join("clock.rs"), folder.join("libclock.so"));
    fs::write(&source, include_str!("clock_library.rs")).map_err(at(&source))?;
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=cdylib", "-Cpanic=abort", "-Cstrip=debuginfo"]);
    output(rustc.arg("-o").arg(&library).arg(&source))?;
    for program in programs {
        // With this variable, the dynamic loader lists the libraries and does not run the program.
        let mut listing = Command::new(program);
        listing.arg("--version").env("LD_TRACE_LOADED_OBJECTS", "1").env("LD_PRELOAD", &library);
        if !output(&mut listing)?.contains("libclock.so") {
            return Err(format!("{} does not load {}", program.display(), library.display()));
        }
    }
    Ok(library)
}

/// Makes a command preload `library`, and read the offset of its wall clock from `file`.
pub(super) fn attach(command: &mut Command, library: &Path, file: &Path) {
    command.env("LD_PRELOAD", library).env("HOLDFAST_CLOCK_FILE", file);
}

pub(super) fn shift(file: &Path, seconds: i64) -> Result<(), String> {
    fs::write(file, seconds.to_le_bytes()).map_err(at(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_sees_the_shifted_clock() {
        const YEAR: i64 = 365 * 24 * 60 * 60;
        let folder = tempfile::tempdir().expect("a folder");
        let library = match compile(folder.path(), &[Path::new("date")]) {
            Ok(library) => library,
            Err(reason) if reason.starts_with("date") => return println!("skipped: {reason}"),
            Err(reason) => panic!("{reason}"),
        };
        let (file, mut date) = (folder.path().join("shift"), Command::new("date"));
        attach(date.arg("+%s"), &library, &file);
        let [before, after] = [0, -10 * YEAR].map(|seconds| {
            shift(&file, seconds).expect("it is written");
            output(&mut date).expect("it runs").trim().parse::<i64>().expect("a number")
        });
        assert_eq!((before - after + YEAR / 2) / YEAR, 10);
    }
}
