//! Shows that each checker of `holdfast-jepsen faults` finds a planted bug in real processes.
//!
//! The server of the copy switches on the bug whose number is in the variable `HOLDFAST_BUG`. Only a
//! patch reads that variable, so the real server ignores it.
//!
//! Worked example: with `HOLDFAST_BUG=43`, members send some events twice. The row of the checker
//! `watches` in the summary must then have anomalies.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use crate::{FEATURES, cargo, plain_cargo, target};

/// A bug of `sim/MUTANTS.md`, the flags of the rounds that show it, and the checkers that must
/// report it. Without a bug, all checkers must be silent.
struct Search {
    bug: u16,
    flags: &'static str,
    checkers: &'static [&'static str],
}

const SEARCHES: [Search; 7] = [
    Search { bug: 0, flags: "--faults delay,slow-disk", checkers: &[] },
    Search {
        bug: 9,
        flags: "--faults slow-disk --workloads registers,lists,sets,locks",
        checkers: &["linearizability", "cycles", "sets", "locks"],
    },
    Search { bug: 39, flags: "--faults kill --workloads serializable", checkers: &["revisions"] },
    Search { bug: 43, flags: "--faults kill --workloads watches", checkers: &["watches"] },
    Search { bug: 38, flags: "--faults kill --workloads kubernetes", checkers: &["caches"] },
    Search { bug: 38, flags: "--faults kill --workloads ledger", checkers: &["ledger"] },
    Search { bug: 60, flags: "--faults kill --workloads leases", checkers: &["leases"] },
];

/// The most rounds that a checker gets to find its bug.
const ROUNDS_MAX: u64 = 40;

/// Builds the server with the bugs, and runs the fault test on it.
///
/// # Errors
/// A checker has missed its bug, the server fails without a bug, or a build has failed.
pub fn run_fault_test() -> Result<(), String> {
    let out = target().join("planted-faults");
    let server = out.join("holdfast");
    build_server(&out, &server)?;
    for search in SEARCHES {
        let (bug, mut missing) = (search.bug, search.checkers.to_vec());
        for seed in 1..=ROUNDS_MAX {
            let (has_passed, report) = play(&search, seed, &server, &out)?;
            if !report.contains("| checker |") || (bug == 0 && !has_passed) {
                return Err(format!("{report}\nthe round with HOLDFAST_BUG={bug} went wrong"));
            }
            for checker in missing.extract_if(.., |checker| anomalies(&report, checker) > 0) {
                let head = format!("  {checker}: ");
                let first = report.lines().find_map(|line| line.strip_prefix(&head));
                println!("{checker} finds M{bug} in round {seed}: {}", first.unwrap_or_default());
            }
            if missing.is_empty() {
                break;
            }
        }
        if !missing.is_empty() {
            return Err(format!("{} missed M{bug} in {ROUNDS_MAX} rounds", missing.join(", ")));
        }
    }
    println!("each checker has found a bug; the pages are in {}", out.display());
    Ok(())
}

fn build_server(out: &Path, server: &Path) -> Result<(), String> {
    let built = cargo("build")?.args(["--workspace", "--bin", "holdfast"]).args(FEATURES).status();
    if !built.map_err(|error| format!("cargo does not start: {error}"))?.success() {
        return Err("the server with the planted bugs does not build".to_owned());
    }
    if out.exists() {
        fs::remove_dir_all(out).map_err(|error| format!("{}: {error}", out.display()))?;
    }
    // Moves the buggy binary out of `target/debug`, so that nobody mistakes it for the real one.
    let moved =
        fs::create_dir(out).and_then(|()| fs::rename(target().join("debug/holdfast"), server));
    moved.map_err(|error| format!("{}: {error}", server.display()))
}

/// Plays one round. Returns whether it has passed, and its output.
fn play(search: &Search, seed: u64, server: &Path, out: &Path) -> Result<(bool, String), String> {
    let mut cargo = plain_cargo();
    cargo
        .args(["run", "--quiet", "--locked", "-p", "holdfast-jepsen", "--target-dir"])
        .arg(target());
    cargo.args(["--", "faults", "--members=3", "--rounds=1", "--seconds=10"]);
    cargo.args(search.flags.split(' ')).arg(format!("--seed={seed}")).arg("--binary").arg(server);
    cargo.arg("--out").arg(out.join(format!("M{}", search.bug)));
    let output =
        cargo.env("HOLDFAST_BUG", search.bug.to_string()).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cargo does not start: {error}"))?;
    Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned()))
}

/// The number of anomalies that a checker reports: the last cell of its row in the summary.
fn anomalies(report: &str, checker: &str) -> usize {
    let row = report.lines().find(|line| line.starts_with(&format!("| {checker} |")));
    row.and_then(|row| row.rsplit('|').nth(1)?.trim().parse().ok()).unwrap_or(0)
}
