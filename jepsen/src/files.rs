//! The test of file procedures: runs what operators do with a member's files, on a real etcd and on
//! Holdfast. `jepsen/files.txt` has the procedures, and `jepsen/README.md` is the manual.
//!
//! | module | job |
//! |---|---|
//! | `table` | reads the procedures |
//! | `site` | carries out one procedure with one program |
//! | `keys` | writes keys, and compares what members have with what they have acknowledged |
//!
//! Laws:
//! 1. Holdfast passes every procedure, or fails at the step for which the procedure names a difference.
//! 2. The text of a named difference is in `docs/DIFFERENCES.md`, and Holdfast really fails at that step.
//! 3. etcd passes every step before `etcd-may-fail`. Otherwise the procedure itself is wrong.

mod keys;
mod site;
mod table;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use clap::{Args, value_parser};

use crate::harness::{Side, at, check_built, default_holdfast, remove};
use crate::runs::{in_parallel, print};
use site::{Failure, Site};
use table::{Procedure, Step};

/// The flags of the test of file procedures.
#[derive(Debug, Args)]
pub struct Options {
    /// Run only the procedures whose names contain one of these texts.
    names: Vec<String>,
    /// The program holdfast.
    #[arg(long, value_name = "PATH", default_value_os_t = default_holdfast())]
    binary: PathBuf,
    /// A folder with the programs etcd and etcdutl.
    #[arg(long, value_name = "FOLDER")]
    etcd: PathBuf,
    /// The procedures.
    #[arg(long, value_name = "PATH", default_value = "jepsen/files.txt")]
    table: PathBuf,
    /// The page that lists the intended differences from etcd.
    #[arg(long, value_name = "PATH", default_value = "docs/DIFFERENCES.md")]
    differences: PathBuf,
    /// Number of procedures at the same time.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u8).range(1..=16))]
    jobs: u8,
    /// Folder for data and logs. Those of a failed procedure stay.
    #[arg(long, value_name = "DIR", default_value = "target/files")]
    out: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Passed,
    Skipped,
    Failed,
}

/// Runs the procedures, and prints the result of each. Returns whether the test has passed.
pub fn run(options: &Options) -> Result<bool, String> {
    let procedures = prepare(options)?;
    let counts = [const { AtomicUsize::new(0) }; 3];
    in_parallel(options.jobs, procedures.len() as u64, |number| {
        let procedure = &procedures[number as usize];
        let began = Instant::now();
        let (verdict, text) = compare(procedure, options)
            .unwrap_or_else(|error| (Verdict::Failed, format!("\n  the test cannot run: {error}")));
        counts[verdict as usize].fetch_add(1, SeqCst);
        let word = ["passed", "skipped", "FAILED"][verdict as usize];
        print(&format!("{word}: {} ({:.0?}){text}", procedure.name, began.elapsed()));
    });
    let [passed, _, failed] = counts.map(AtomicUsize::into_inner);
    let count = procedures.len();
    print(&format!("{passed} of {count} procedures have passed, {failed} have failed"));
    Ok(failed == 0 && passed > 0)
}

/// Checks the programs and the table. Returns the chosen procedures.
fn prepare(options: &Options) -> Result<Vec<Procedure>, String> {
    check_built(&options.binary)?;
    for program in ["etcd", "etcdutl"].map(|name| options.etcd.join(name)) {
        fs::metadata(&program).map_err(at(&program))?;
    }
    let read = |path: &Path| fs::read_to_string(path).map_err(at(path));
    let parsed = table::parse(&read(&options.table)?, &read(&options.differences)?);
    let mut procedures = parsed.map_err(at(&options.table))?;
    let names = &options.names;
    if let Some(name) = names.iter().find(|name| !procedures.iter().any(|is| is.is_named(name))) {
        return Err(format!(
            "{} has no procedure with {name:?} in its name",
            options.table.display()
        ));
    }
    procedures.retain(|is| names.is_empty() || names.iter().any(|name| is.is_named(name)));
    Ok(procedures)
}

/// Runs a procedure with both programs. Returns the verdict, and a line for each failure.
fn compare(procedure: &Procedure, options: &Options) -> Result<(Verdict, String), String> {
    let etcd = options.etcd.join("etcd");
    let (mut verdict, mut text) = (Verdict::Passed, String::new());
    for (side, program) in [(Side::Etcd, &etcd), (Side::Holdfast, &options.binary)] {
        let folder = options.out.join(format!("{}.{}", procedure.name, side.name()));
        remove(&folder)?;
        let failure = Site::new(procedure, side, program, &folder)?.run().err();
        let (own, remark) = verdict_on(procedure, side, failure.as_ref());
        if let Some(Failure { step, why, .. }) = &failure {
            let line = procedure.steps[*step].0;
            text += &format!("\n  {} fails in line {line}{remark}: {why}", side.name());
        } else if own == Verdict::Failed {
            text += &format!("\n  {} passes{remark}", side.name());
        }
        if own == Verdict::Failed {
            text += &format!("\n  its files are in {}", folder.display());
        } else {
            fs::remove_dir_all(&folder).map_err(at(&folder))?;
        }
        if verdict != Verdict::Failed && own != Verdict::Passed {
            verdict = own;
        }
    }
    Ok((verdict, text))
}

/// Judges one side's result by this module's laws. Also returns a text to append to its result line.
fn verdict_on(
    procedure: &Procedure,
    side: Side,
    failure: Option<&Failure>,
) -> (Verdict, &'static str) {
    let place = |is_it: fn(&Step) -> bool| procedure.steps.iter().position(|(_, step)| is_it(step));
    let differs = place(|step| matches!(step, Step::Differs));
    let weakness = place(|step| matches!(step, Step::EtcdMayFail));
    match (side, failure) {
        (_, Some(failure)) if failure.lacks_tool => (Verdict::Skipped, ", which needs a tool"),
        (Side::Etcd, Some(failure)) if weakness.is_some_and(|from| from < failure.step) => {
            (Verdict::Passed, ", as it may")
        }
        (Side::Holdfast, Some(failure)) if differs.is_some_and(|at| at + 1 == failure.step) => {
            (Verdict::Passed, ", which is a listed difference")
        }
        (_, Some(_)) => (Verdict::Failed, ""),
        (Side::Holdfast, None) if differs.is_some() => {
            (Verdict::Failed, ", so the difference that the procedure names is outdated")
        }
        (_, None) => (Verdict::Passed, ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expected_failure_covers_only_its_own_program_and_steps() {
        let text = "== a 1\nstart, differs a folder\nstop, etcd-may-fail, start";
        let procedure = table::parse(text, "It is a folder.").expect("it is valid").remove(0);
        let verdict = |side, step: Option<usize>| {
            let failure = step.map(|step| Failure { step, why: String::new(), lacks_tool: false });
            verdict_on(&procedure, side, failure.as_ref()).0 == Verdict::Passed
        };
        let steps = [Some(0), Some(2), Some(4), None];
        assert_eq!(steps.map(|step| verdict(Side::Etcd, step)), [false, false, true, true]);
        assert_eq!(steps.map(|step| verdict(Side::Holdfast, step)), [false, true, false, false]);
    }
}
