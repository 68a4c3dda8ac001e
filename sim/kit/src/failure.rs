//! Explains a failed seed: whether it repeats, which faults it needs, and how to run it again.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use holdfast_report::{Finding, Page};
use holdfast_sim_common::shrink::{Mask, shrink_mask};

use crate::run::{Failure, Plan, Run};
use crate::world::record::Record;

pub(crate) const SEEDS_VARIABLE: &str = "HOLDFAST_TEST_SEEDS";
pub(crate) const FAULTS_VARIABLE: &str = "HOLDFAST_TEST_FAULTS";

/// The real time after which the search for the fewest faults starts no further run.
const SHRINK_TIME_MAX: Duration = Duration::from_secs(60);

/// If a failure needs more faults than this, up to [`LATER_SEEDS_MAX`] further seeds are tried for
/// a simpler one. Often a fault matters only because it shifts the test's timing for a later fault.
const FEW_FAULTS: usize = 2;
const LATER_SEEDS_MAX: usize = 100;

/// The limit on the faults listed in the message, and on the operations in the HTML report's table.
const LISTED_MAX: usize = 40;

const USUAL_CAUSES: &str = "The usual causes are:
  - tokio::select! without `biased;`, or several tasks that wait on one tokio::sync::watch
  - the order of a HashMap or HashSet: use BTreeMap or BTreeSet
  - random numbers or UUIDs: derive them from Cluster::seed
  - std::time::Instant or SystemTime: use tokio::time::Instant
  - threads, spawn_blocking, files, or state that outlives a run
Call Cluster::allow_nondeterminism if you cannot remove the cause.";

/// tokio's error text for using a socket in a runtime without I/O.
const NO_SOCKETS: &str = "IO is disabled";

const INSTEAD_OF_SOCKETS: &str = "The simulated members have no URLs, and a test cannot open sockets. Let \
    your code take a client from its caller, and give it Cluster::client, Process::etcd_client_with or \
    Process::channel_with. To test code that connects by URL, use `holdfast test-cluster`.";

/// The failure message for `run`, or for a simpler failing run among the `later` plans.
pub(crate) fn report(mut plan: Plan, mut run: Run, later: impl Iterator<Item = Plan>) -> String {
    let (replayed, deadline) = (check_replay(&plan, &run), Instant::now() + SHRINK_TIME_MAX);
    let is_shrunk = replayed.is_ok() && shrink(&mut plan, &mut run, deadline);
    for mut other in later.take(if is_shrunk { LATER_SEEDS_MAX } else { 0 }) {
        if run.record.faults.len() <= FEW_FAULTS || Instant::now() >= deadline {
            break;
        }
        let Ok(mut other_run) = other.run() else { break };
        if place(&other_run) == place(&run)
            && shrink(&mut other, &mut other_run, deadline)
            && other_run.record.faults.len() < run.record.faults.len()
            && check_replay(&other, &other_run).is_ok()
        {
            (plan, run) = (other, other_run);
        }
    }
    let (record, failure) = (run.record, run.failure.expect("the run has failed"));
    let (Failure { place, message, .. }, time) = (&failure, record.lasted.as_secs_f64());
    let mut lines =
        vec![format!("seed {} fails after {time:.3} s at {place}:\n{message}\n", plan.seed)];
    lines.extend(message.contains(NO_SOCKETS).then(|| format!("{INSTEAD_OF_SOCKETS}\n")));
    lines.extend(failure.backtrace().map(ToString::to_string));
    lines.push(match (record.faults.len(), is_shrunk) {
        (0, _) => "It fails without any fault.".to_owned(),
        (_, true) => "The fewest faults that cause it:".to_owned(),
        (_, false) => "Its faults, of which fewer may be enough:".to_owned(),
    });
    for fault in record.faults.iter().take(LISTED_MAX) {
        lines.push(format!("{:9.3} s  {}: {}", fault.begin.as_secs_f64(), fault.kind, fault.text));
    }
    if record.faults.len() > LISTED_MAX {
        lines.push(format!("  and {} more", record.faults.len() - LISTED_MAX));
    }
    lines.push(format!("Repeat it: {}", command(&plan)));
    let path = page_path(plan.seed);
    let trace = String::from_iter(record.trace.iter().flat_map(|(_, line)| [line, "\n"]));
    let written = page(&plan, record, &failure).write(&path);
    lines.push(match written.and_then(|()| std::fs::write(path.with_extension("txt"), trace)) {
        Ok(()) => format!("See the run: {} (all calls are in the .txt file)", path.display()),
        Err(error) => format!("The run has no page: {error}"),
    });
    lines.extend(replayed.err().map(|difference| format!("\n{difference}")));
    lines.join("\n")
}

pub(crate) fn stuck(plan: &Plan) -> String {
    format!(
        "seed {} is stuck: simulated time passes only while all tasks wait. A task blocks the thread, \
         or repeats a call that fails at once. Let its loop wait with tokio::time::sleep.\nRepeat it: {}",
        plan.seed,
        command(plan)
    )
}

/// Runs the plan again. The error says where the two runs diverge.
pub(crate) fn check_replay(plan: &Plan, first: &Run) -> Result<(), String> {
    let second = plan.run().map_err(|_| stuck(plan))?;
    if first.record.hash() == second.record.hash() {
        return Ok(());
    }
    let mut pairs = first.record.trace.iter().zip(&second.record.trace);
    let parting = pairs.find(|(one, other)| one != other).map(|((_, one), (_, other))| {
        let hidden = if one == other { " (with other bytes)" } else { "" };
        format!(":\n  first:  {one}\n  second: {other}{hidden}")
    });
    Err(format!(
        "Two runs of seed {} differ{}\n{USUAL_CAUSES}",
        plan.seed,
        parting.unwrap_or_default()
    ))
}

/// Leaves out faults while the test still fails at the same line. Returns false at `deadline`.
fn shrink(plan: &mut Plan, run: &mut Run, deadline: Instant) -> bool {
    let (count, mut is_complete) = (run.record.planned_faults, true);
    let others = |numbers: &BTreeSet<u32>| (0..count).filter(|it| !numbers.contains(it)).collect();
    let left_out = Mask(plan.only.as_ref().map(others).unwrap_or_default());
    let mut still_fails = |mask: &Mask| {
        is_complete &= Instant::now() < deadline;
        let smaller = Plan { only: Some(others(&mask.0)), ..plan.clone() };
        let other = is_complete.then(|| smaller.run().ok()).flatten();
        let same = other.filter(|other| place(other) == place(run));
        same.map(|same| (*plan, *run) = (smaller, same)).is_some()
    };
    if !still_fails(&Mask((0..count).collect())) {
        shrink_mask(count, left_out, still_fails);
    }
    is_complete
}

fn place(run: &Run) -> Option<&str> {
    run.failure.as_ref().map(|failure| failure.place.as_str())
}

/// The test harness names its threads after their tests.
pub(crate) fn test_name() -> Option<String> {
    let is_path = |name: &&str| name.chars().all(|it| it.is_alphanumeric() || "_:".contains(it));
    std::thread::current().name().filter(is_path).filter(|name| *name != "main").map(str::to_owned)
}

fn command(plan: &Plan) -> String {
    let mut words = vec![format!("{SEEDS_VARIABLE}={}", plan.seed)];
    words.extend(plan.only.clone().map(|only| match only.is_empty() {
        true => format!("{FAULTS_VARIABLE}=none"),
        false => format!("{FAULTS_VARIABLE}={}", Mask(only)),
    }));
    words.push("cargo test".to_owned());
    words.extend(std::env::var("CARGO_PKG_NAME").ok().map(|package| format!("-p {package}")));
    words.extend(test_name().map(|name| format!("-- --include-ignored --exact {name}")));
    words.join(" ")
}

/// The path of a seed's HTML report: in `target/debug/holdfast-testkit` for a test program in
/// `target/debug/deps`.
fn page_path(seed: u64) -> PathBuf {
    let program = std::env::current_exe().unwrap_or_default();
    let profile = program.parent().filter(|it| it.ends_with("deps")).and_then(|it| it.parent());
    let name = test_name().unwrap_or_else(|| "seed".to_owned()).replace("::", "-");
    let folder = profile.map_or_else(|| PathBuf::from("target"), PathBuf::from);
    folder.join("holdfast-testkit").join(format!("{name}-{seed}.html"))
}

fn page(plan: &Plan, record: Record, failure: &Failure) -> Page {
    let operations = Vec::from(record.operations);
    let last = Finding {
        law: failure.place.clone(),
        explanation: format!("{}\nThese are the last operations.", failure.message),
        at: Some(record.lasted),
        operations: operations[operations.len().saturating_sub(LISTED_MAX)..].to_vec(),
    };
    let facts = [
        ("simulated time", format!("{:?}", record.lasted)),
        ("earlier operations that are left out", record.forgotten_operations.to_string()),
    ];
    Page {
        title: format!("Seed {} of {}", plan.seed, test_name().as_deref().unwrap_or("a test")),
        repeat: command(plan),
        facts: facts.map(|(name, value)| (name.to_owned(), value)).to_vec(),
        members: record.members,
        faults: record.faults,
        operations,
        findings: vec![last],
    }
}
