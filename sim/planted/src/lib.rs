//! Makes a copy of the workspace that contains the planted bugs, and runs the tests that must find
//! them. `sim/MUTANTS.md` lists the bugs.
//!
//! The source of Holdfast has none of the bugs. `bugs/CRATE.patch` says where they go in a crate.
//!
//! Worked example: `run_tests` updates the copy in `target/planted`, builds it, and looks for the
//! bugs. Packages from other sources are the same as in the workspace, so they are not built again.

mod copy;
mod faults;

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use copy::Copy;
pub use faults::run_fault_test;

/// The test programs that need the bugs. The first two are those of the simulated worlds.
const TESTS: [&str; 4] = ["mutants", "madsim_mutants", "properties", "engine"];

/// Each of these modules of the test program `properties` must run a test with planted bugs.
const PROPERTY_MODULES: [&str; 6] = [
    "lessor",
    "watch",
    "models::proposals",
    "models::lost_entries",
    "models::replacements",
    "models::round_trips",
];

const FEATURES: [&str; 2] = ["--features", "holdfast-madsim/mutants"];

/// The workspace's target folder, derived from the path of this program or test binary.
fn target() -> PathBuf {
    let program = std::env::current_exe().expect("the running program has a path");
    let folder = program.parent().expect("a program lies in a folder");
    let profile = if folder.ends_with("deps") { folder.parent() } else { Some(folder) };
    profile.and_then(|profile| profile.parent()).expect("cargo has built this program").to_owned()
}

fn workspace_copy() -> Copy {
    let package = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let workspace = package.ancestors().nth(2).expect("the package lies in sim").to_owned();
    let (copy, originals) = (target().join("planted"), target().join("planted-originals"));
    Copy { workspace, copy, originals, patches: package.join("bugs") }
}

/// Updates the copy, and returns the command `cargo SUBCOMMAND` for it.
fn cargo(subcommand: &str) -> Result<Command, String> {
    let copy = workspace_copy();
    copy.update()?;
    let mut cargo = plain_cargo();
    cargo.args([subcommand, "--locked", "--manifest-path"]);
    cargo.arg(copy.copy.join("Cargo.toml")).arg("--target-dir").arg(target());
    // Cargo would share an unpatched package's artefacts between both workspaces, and so miss changes to
    // the original. Another spelling of the rustc wrapper's path makes it keep them apart.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", copy.workspace.join("sim/../.cargo/rustc"));
    Ok(cargo)
}

fn plain_cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Removes the variables that cargo sets for tests and programs. Build scripts would see them as
    // a change, and their packages would be rebuilt.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    // Cargo looks for its configuration in the current directory.
    cargo.current_dir(workspace_copy().workspace);
    cargo
}

/// Checks that each bug can be planted. It builds nothing.
///
/// # Errors
/// A patch does not fit the source.
pub fn check_patches() -> Result<(), String> {
    workspace_copy().update()
}

/// Writes the changes that were made in the copy to the patches.
///
/// # Errors
/// There is no copy, or a file cannot be written.
pub fn save() -> Result<(), String> {
    workspace_copy().save()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// All tests show their output.
    Shown,
    /// Only failing tests show their output.
    OfFailures,
}

/// Runs the tests that must find the bugs. With `numbers`, such as `3,21`, the simulator looks for
/// these bugs only.
///
/// # Errors
/// A bug was not found, a patch does not fit the source, or a test file has run nothing.
pub fn run_tests(numbers: Option<&str>, output: Output) -> Result<(), String> {
    let mut cargo = cargo("test")?;
    cargo.args(["--workspace"]).args(FEATURES);
    // Bug numbers apply only to the tests of the two simulators.
    let tests = if numbers.is_some() { &TESTS[..2] } else { &TESTS[..] };
    cargo.args(tests.iter().flat_map(|test| ["--test", test]));
    // Runs only the tests with `mutant` in their names. The others need no planted bugs.
    cargo.args(["--", "mutant"]);
    cargo.args((output == Output::Shown).then_some("--nocapture"));
    if let Some(numbers) = numbers {
        cargo.env("SIM_MUTANT", numbers);
    }
    let started = cargo.stdout(Stdio::piped()).spawn();
    let mut child = started.map_err(|error| format!("cargo does not start: {error}"))?;
    let lines = child.stdout.take().expect("it is piped");
    let mut results = Vec::new();
    let mut not_run = if numbers.is_some() { Vec::new() } else { PROPERTY_MODULES.to_vec() };
    for line in BufReader::new(lines).lines() {
        let line = line.map_err(|error| format!("the output of cargo: {error}"))?;
        println!("{line}");
        not_run.retain(|module| !line.contains(&format!("test {module}::")));
        results.extend(line.starts_with("test result: ").then_some(line));
    }
    let status = child.wait().map_err(|error| format!("cargo: {error}"))?;
    let have_run = not_run.is_empty()
        && results.len() == tests.len()
        && !results.iter().any(|line| line.contains(" 0 passed"));
    match (status.success(), have_run) {
        (true, true) => Ok(()),
        (true, false) => Err("a file has no test with `mutant` in its name".to_owned()),
        (false, _) => Err("the tests with planted bugs have failed".to_owned()),
    }
}

/// Runs the simulator of the copy.
///
/// # Errors
/// The simulator reports a failure, or a patch does not fit the source.
pub fn run_simulator(words: &[String]) -> Result<(), String> {
    let mut cargo = cargo("run")?;
    let is_madsim = words.iter().any(|word| word.ends_with("madsim"));
    let program = if is_madsim { "holdfast-madsim" } else { "holdfast-sim" };
    cargo.args(["--profile", "test", "--bin", program]).args(FEATURES).arg("--").args(words);
    match cargo.status().map_err(|error| format!("cargo does not start: {error}"))?.success() {
        true => Ok(()),
        false => Err("the simulator has reported a failure".to_owned()),
    }
}
