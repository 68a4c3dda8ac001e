//! The fault test: injects faults into a cluster of real processes while clients work, and lets
//! checkers judge what the clients have seen. `jepsen/README.md` is its manual.
//!
//! | module | job |
//! |---|---|
//! | `plan` | derives the settings, workloads and faults of a round from its seed |
//! | `testbed` | runs the members, with their network, disks and clocks |
//! | `injector` | injects faults and heals them |
//! | `clients` | runs the workloads, and records an operation history (`history`) |
//! | `stock_clients` | counts the failed calls and silent watches of stock clients |
//! | `checkers` | judge an operation history |
//! | `round` | joins these for one cluster |
//! | `summary`, `page` | show the results |
//!
//! Worked example: `run(&Options::from_flags(["--rounds", "1"])?, &mut |line| println!("{line}"))`.

pub(crate) mod checkers;
pub(crate) mod clients;
pub(crate) mod history;
pub(crate) mod injector;
pub(crate) mod kinds;
pub(crate) mod observer;
mod options;
pub(crate) mod page;
mod plan;
pub(crate) mod programs;
pub(crate) mod round;
mod stock_clients;
mod summary;
pub(crate) mod testbed;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use crate::harness::{Folder, Side, at};
pub use kinds::{Fault, Placement, Workload};
pub use options::{Network, Options, TlsUse};
use plan::{Plan, Possible};
use programs::Programs;
use round::Record;
pub use stock_clients::Language;
pub use summary::Summary;

/// Runs the test, and blocks until it has ended. `progress` gets the lines about each round.
///
/// # Errors
/// The test could not run. Failures that the test finds are in [`Summary::failures`] instead.
pub fn run(options: &Options, progress: &mut dyn FnMut(&str)) -> Result<Summary, String> {
    let scratch = Folder::within(&options.out, "tools");
    let scratch = scratch.map_err(|cause| format!("--out must be a writable folder: {cause}"))?;
    let out = fs::canonicalize(&options.out).map_err(at(&options.out))?;
    let programs = Programs::prepare(options, scratch.path())?;
    let mut faults = options.faults();
    let mut summary = Summary::new(&faults, programs.skipped.clone());
    for (fault, reason) in &programs.skipped {
        progress(&format!("skipped {}: {reason}", kinds::name(fault)));
        faults.retain(|other| other != fault);
    }
    for (language, built) in &programs.stock_clients {
        if let Err(reason) = built {
            progress(&format!("skipped the {language:?} client: {reason}"));
            summary.skip_client(*language, reason);
        }
    }
    if faults.is_empty() || options.members.is_empty() {
        return Err("nothing can be tested: no fault or no size of cluster is left".to_owned());
    }
    let (side, has_namespaces) = (programs.present.side, programs.has_namespaces);
    let possible = Possible { faults, side, has_namespaces };
    let minutes = options.minutes.unwrap_or(if options.rounds.is_some() { u32::MAX } else { 10 });
    let (began, first) = (Instant::now(), options.seed.unwrap_or(std::process::id().into()));
    for number in 0..options.rounds.unwrap_or(u32::MAX) {
        let plan = Plan::new(first.wrapping_add(number.into()), options, &possible);
        progress(&format!("seed {}: {}, {plan}", plan.seed, side.name()));
        let (record, has_failed) = play(&plan, options, &programs, &out, progress)?;
        summary.add(&record, &plan.workloads, has_failed.then_some(plan.seed));
        if record.breakdown.is_none() {
            record.missed(&plan.faults).for_each(|fault| summary.miss(fault));
        }
        // Ignores `--keep-going` while no fault was injected: later clusters would fail to start, too.
        let goes_on = options.keep_going && summary.injected() > 0;
        if (has_failed && !goes_on) || began.elapsed().as_secs() / 60 >= minutes.into() {
            break;
        }
    }
    Ok(summary)
}

/// Plays one round, and keeps its evidence. Returns its record, and whether it has failed.
fn play(
    plan: &Plan,
    options: &Options,
    programs: &Programs,
    out: &Path,
    progress: &mut dyn FnMut(&str),
) -> Result<(Record, bool), String> {
    // A unique folder, so that the evidence of an earlier run with the same seed is kept.
    let mut folder = Folder::within(out, &format!("seed-{}", plan.seed))?;
    let length = Duration::from_secs(options.seconds.into());
    let record = round::play(plan, programs, folder.path(), length)?;
    let findings = page::findings_as_text(&record);
    let is_excused = programs.present.side == Side::Etcd && shows_only_known_weakness(&record);
    let has_failed = !findings.is_empty() && !is_excused;
    findings.iter().for_each(|line| progress(line));
    let page = page::page(plan, &programs.present, &record, options.repeat(plan.seed));
    if has_failed {
        folder.keep_if(true);
        let history = folder.path().join("history.txt");
        fs::write(&history, page::history_as_text(&record)).map_err(at(&history))?;
        progress(&format!(
            "  FAILED; the logs, the data and the history are in {}",
            folder.path().display()
        ));
        progress(&format!("  the same plan again: {}", page.repeat));
    } else if !findings.is_empty() {
        progress("  etcd is known not to survive this fault, so the run goes on");
    }
    if has_failed || options.pages {
        let path = out.join(format!("seed-{}.html", plan.seed));
        page.write(&path).map_err(|error| error.to_string())?;
        progress(&format!("  page: {}", path.display()));
    }
    Ok((record, has_failed))
}

/// Whether all anomalies and failures came after a fault that etcd is known not to survive.
fn shows_only_known_weakness(record: &Record) -> bool {
    let mut episodes = record.episodes.iter();
    let first = episodes.find(|episode| episode.faults.iter().any(|fault| fault.defeats_etcd()));
    let times = record.anomalies.iter().map(|(_, finding)| finding.at);
    let mut times = times.chain(record.breakdown.iter().map(|(time, _)| Some(*time)));
    first.is_some_and(|first| times.all(|time| time >= Some(first.began)))
}

pub(crate) fn event_loop() -> Result<Runtime, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|cause| format!("a new event loop: {cause}"))
}
