//! Runs a test with each of its seeds, until one fails.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_sim_common::shrink::Mask;

use crate::cluster::Cluster;
use crate::failure::{self, FAULTS_VARIABLE, SEEDS_VARIABLE};
use crate::run::{Plan, Test};

/// One in this many seeds runs twice even if it passes, to check determinism.
const REPLAY_EVERY: usize = 10;

/// The real time between two lines of progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Runs `test` once for each seed, each time against a new cluster. A run ends with the future of
/// `test`, and its other tasks are dropped then. A long test prints its progress every ten seconds.
///
/// If a failure needs more than two faults, the next hundred seeds may show it with fewer. The report is
/// about the simplest run.
///
/// Two variables replace the arguments:
/// - `HOLDFAST_TEST_SEEDS` has one seed, such as `17`, or a range, such as `0..5000`.
/// - `HOLDFAST_TEST_FAULTS` has the numbers of the only faults to inject, such as `2,5-7`, or `none`.
///
/// A seed gives the same run as long as your code and the version of Holdfast stay the same.
///
/// # Panics
/// - Any task of a run panics, even if it catches the panic.
/// - The test hangs.
/// - Two runs of one seed differ. Each tenth seed runs twice, and so does one that fails.
/// - There is no seed.
#[track_caller]
pub fn simulate<F: Future<Output = ()> + 'static>(
    seeds: impl IntoIterator<Item = u64>,
    test: impl Fn(Cluster) -> F + Send + Sync + 'static,
) {
    match run_all(&mut seeds.into_iter(), Arc::new(move |cluster| Box::pin(test(cluster)))) {
        Ok(summary) => println!("{summary}"),
        Err(report) => panic!("{report}"),
    }
}

fn run_all(seeds: &mut dyn Iterator<Item = u64>, test: Test) -> Result<String, String> {
    let mut chosen =
        variable(SEEDS_VARIABLE, "17 or 0..5000", |text| match text.split_once("..") {
            Some((first, end)) => {
                Some(first.parse().ok()?..=end.parse::<u64>().ok()?.checked_sub(1)?)
            }
            None => text.parse().ok().map(|seed| seed..=seed),
        })?;
    let only = variable(FAULTS_VARIABLE, "2,5-7 or none", |text| {
        Mask::parse(if text == "none" { "" } else { text }).ok().map(|numbers| numbers.0)
    })?;
    let (mut passed, mut faults, mut replays) = (0, 0, 0);
    let seeds = chosen.as_mut().map_or(seeds, |chosen| chosen);
    let (total, mut printed) = (seeds.size_hint().1, Instant::now());
    let mut plans = seeds.map(|seed| Plan { test: test.clone(), seed, only: only.clone() });
    while let Some(plan) = plans.next() {
        if printed.elapsed() >= PROGRESS_EVERY {
            print_progress(passed, total);
            printed = Instant::now();
        }
        let run = plan.run().map_err(|_| failure::stuck(&plan))?;
        if run.failure.is_some() {
            return Err(failure::report(plan, run, plans));
        }
        if passed % REPLAY_EVERY == 0 && !run.record.may_differ {
            failure::check_replay(&plan, &run)?;
            replays += 1;
        }
        (passed, faults) = (passed + 1, faults + run.record.faults.len());
    }
    match passed {
        0 => Err("the test has not run, because its range of seeds is empty".to_owned()),
        _ => Ok(format!("seeds passed: {passed}; faults: {faults}; equal replays: {replays}")),
    }
}

fn print_progress(passed: usize, total: Option<usize>) {
    let name = failure::test_name().unwrap_or_else(|| "simulate".to_owned());
    let total = total.map(|total| format!(" of {total}")).unwrap_or_default();
    // The test harness would keep the output of `eprintln!` until the end.
    drop(
        std::io::stderr().write_all(format!("{name}: has run {passed}{total} seeds\n").as_bytes()),
    );
}

fn variable<T>(
    name: &str,
    example: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, String> {
    let Some(text) = std::env::var_os(name).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let value = text.to_str().map(str::trim).and_then(parse);
    value.map(Some).ok_or_else(|| format!("{name} is {text:?}: write it like {example}"))
}
