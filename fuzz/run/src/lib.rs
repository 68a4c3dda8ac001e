//! Calls `cargo fuzz`, which takes one target at a time, for all targets.
//!
//! Law: a failing target does not stop the other targets.
//!
//! Worked example: `--seconds 600 --jobs 2` runs `wal_replay` and `archive` for ten minutes, then
//! the next two targets, and prints one line for each.

use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

/// The log decoder runs first, because it reads damaged bytes after every crash.
const FIRST: &str = "wal_replay";

/// Fuzzes Holdfast's decoders with libFuzzer.
#[derive(Debug, clap::Parser)]
#[command(name = "holdfast-fuzzer")]
pub struct Options {
    /// How long each target runs
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    seconds: u32,
    /// How many targets run at the same time; each takes one core
    #[arg(long, default_value = "1")]
    jobs: NonZeroUsize,
    /// The targets to run [default: all]
    targets: Vec<String>,
}

/// Builds and runs the targets, and prints a line for each.
pub fn fuzz(options: &Options) -> Result<(), String> {
    let workspace = workspace();
    let targets = choose(all_targets(&workspace)?, &options.targets)?;
    if !cargo_fuzz("build").status().is_ok_and(|status| status.success()) {
        return Err("The targets cannot be built. fuzz/README.md says what to install.".to_owned());
    }
    println!("{:<14}{:>12}{:>8}{:>10}{:>8}", "target", "runs", "edges", "features", "inputs");
    let (waiting, failed) = (Mutex::new(targets.iter()), Mutex::new(Vec::new()));
    let next = || waiting.lock().expect("no thread panics with the lock").next();
    let work = || {
        while let Some(target) = next() {
            match run(target, options.seconds) {
                Ok(totals) => println!("{target:<14}{totals}"),
                Err(why) => {
                    println!("{target:<14}FAILED: {why}");
                    failed.lock().expect("no thread panics with the lock").push(target.as_str());
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..options.jobs.get().min(targets.len()) {
            scope.spawn(work);
        }
    });
    match failed.into_inner().expect("no thread panics with the lock").as_slice() {
        [] => Ok(()),
        failed => Err(format!("These targets have failed: {}", failed.join(", "))),
    }
}

fn cargo_fuzz(verb: &str) -> Command {
    let mut cargo = Command::new("rustup");
    cargo.args(["run", "nightly", "cargo", "fuzz", verb]).current_dir(workspace());
    // Removes the variables that `cargo run` sets. They refer to the stable cargo, and would make
    // build scripts run again.
    let is_own = |name: &str| {
        name == "CARGO" || name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
    };
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_own)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Runs one target, and returns the columns of its line.
fn run(target: &str, seconds: u32) -> Result<String, String> {
    let folder = workspace().join("target/fuzz/logs");
    let path = folder.join(format!("{target}.log"));
    let mut cargo = cargo_fuzz("run");
    cargo.args([target, "--", "-timeout=60", &format!("-max_total_time={seconds}")]);
    let log = fs::create_dir_all(&folder).and_then(|()| File::create(&path));
    let ended = log.and_then(|log| Ok((cargo.stderr(log).status()?, fs::read(&path)?)));
    let (status, log) = ended.map_err(|cause| format!("{}: {cause}", path.display()))?;
    let log = String::from_utf8_lossy(&log);
    match (totals(&log, "INITED"), totals(&log, "DONE")) {
        _ if !status.success() => Err(format!("{status}; see {}", path.display())),
        (Some([at_start, ..]), Some([runs, edges, features, inputs])) if runs > at_start => {
            Ok(format!("{runs:>12}{edges:>8}{features:>10}{inputs:>8}"))
        }
        _ => Err("no new input was tried; raise --seconds".to_owned()),
    }
}

/// The numbers of libFuzzer's line for an event, such as `#9000 DONE cov: 812 ft: 2100 corp: 95/4Kb`.
fn totals(log: &str, event: &str) -> Option<[u64; 4]> {
    let line = log.lines().rfind(|line| line.split_whitespace().nth(1) == Some(event))?;
    let after = |label| line.split_once(label)?.1.split(['/', ' ', '\t']).next()?.parse().ok();
    Some([after("#")?, after("cov: ")?, after("ft: ")?, after("corp: ")?])
}

fn workspace() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("the package lies in fuzz").to_owned()
}

/// The names of the files in `fuzz/fuzz_targets`, in the order in which they run.
fn all_targets(workspace: &Path) -> Result<Vec<String>, String> {
    let folder = workspace.join("fuzz/fuzz_targets");
    let files = std::fs::read_dir(&folder).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let files = files.map_err(|cause| format!("{}: {cause}", folder.display()))?;
    let name = |file: &std::fs::DirEntry| {
        file.file_name().to_str()?.strip_suffix(".rs").map(str::to_owned)
    };
    let mut targets: Vec<String> = files.iter().filter_map(name).collect();
    targets.sort_by_key(|target| (target != FIRST, target.clone()));
    Ok(targets)
}

fn choose(mut all: Vec<String>, wanted: &[String]) -> Result<Vec<String>, String> {
    if let Some(unknown) = wanted.iter().find(|target| !all.contains(target)) {
        return Err(format!("There is no target {unknown:?}. Choose from: {}", all.join(", ")));
    }
    all.retain(|target| wanted.is_empty() || wanted.contains(target));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_has_a_corpus_and_the_log_decoder_is_first() {
        let targets = all_targets(&workspace()).expect("the folder is there");
        assert_eq!(targets[0], FIRST);
        let corpus = workspace().join("fuzz/corpus");
        assert!(targets.iter().all(|target| corpus.join(target).is_dir()), "{targets:?}");
    }

    #[test]
    fn a_fuzzer_log_line_without_coverage_gives_no_totals() {
        let log = "#9\tINITED exec/s: 0\n#9000\tDONE   cov: 812 ft: 2100 corp: 95/4Kb lim: 8";
        assert_eq!(
            (totals(log, "INITED"), totals(log, "DONE")),
            (None, Some([9000, 812, 2100, 95]))
        );
    }

    #[test]
    fn a_repeated_target_runs_once_and_an_unknown_one_is_refused() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let chosen = |wanted: &[&str]| choose(names(&["a", "b", "c"]), &names(wanted));
        assert_eq!(chosen(&[]), Ok(names(&["a", "b", "c"])));
        assert_eq!(chosen(&["c", "a", "c"]), Ok(names(&["a", "c"])));
        assert_eq!(chosen(&["d"]), Err("There is no target \"d\". Choose from: a, b, c".into()));
    }
}
