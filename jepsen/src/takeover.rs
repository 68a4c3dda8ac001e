//! The take-over test: Holdfast replaces three real etcds, while clients work and members are killed.
//! `jepsen/README.md` is its manual. The clients and the checkers are those of the fault test.
//!
//! | module | job |
//! |---|---|
//! | `site` | runs the members, and reads their logs |
//! | `terminal` | runs the commands of `docs/MIGRATION.md` |
//! | `operator` | chooses the steps and the kills |
//! | `visitor` | watches every revision, compacts, and keeps a lease |
//! | `kubernetes` | runs an API server, and a client of it |
//! | `control` | a separate test: compares Holdfast's effect on etcd's clients with that of another etcd |
//!
//! Worked example: with two folders of etcd binaries, seed 3 uses the second one, and returns to
//! etcd instead of switching to Holdfast's log.

pub mod control;
mod kubernetes;
mod operator;
mod site;
mod terminal;
mod visitor;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use clap::{Args, value_parser};

use crate::dice::Dice;
use crate::faults::checkers::CHECKERS;
use crate::faults::clients::{Clients, Setting};
use crate::faults::round::Record;
use crate::faults::{Workload, event_loop, page};
use crate::harness::{Folder, at, check_built, default_holdfast, retry};
use crate::runs::{exit_code, in_parallel, print};
use kubernetes::Kubernetes;
use operator::Operator;
use site::Site;
use visitor::{Progress, Visitor};

const WORKLOADS: [Workload; 5] =
    [Workload::Registers, Workload::Lists, Workload::Sets, Workload::Watches, Workload::Leases];

/// The longest time of any wait.
const PATIENCE: Duration = Duration::from_secs(60);

/// The flags of the take-over test.
#[derive(Debug, Args)]
pub struct Options {
    /// The program holdfast.
    #[arg(long, value_name = "PATH", default_value_os_t = default_holdfast())]
    binary: PathBuf,
    /// Folders with the program etcd 3.6 or 3.7. The test is skipped without one.
    #[arg(long, value_name = "FOLDERS", value_delimiter = ',')]
    etcd: Vec<PathBuf>,
    /// Kubernetes' API server. Its workload is skipped without it.
    #[arg(long, value_name = "PATH")]
    kube_apiserver: Option<PathBuf>,
    /// Seed of the first run; later runs count up. A seed selects the etcd release, whether the run
    /// switches to Holdfast's log or returns to etcd, and whether authentication is on.
    #[arg(long, default_value_t = 0)]
    seed: u32,
    /// Number of runs.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..=1_000_000))]
    runs: u32,
    /// Number of runs at the same time.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=16))]
    jobs: u8,
    /// Folder for data and logs.
    #[arg(long, value_name = "DIR", default_value = "target/takeover")]
    out: PathBuf,
    /// Keep the data and the logs of runs that have passed, too.
    #[arg(long)]
    keep: bool,
}

/// The settings of a run, which its seed selects.
struct Plan {
    seed: u64,
    etcd: PathBuf,
    goes_back: bool,
    has_users: bool,
}

/// Runs the test, and prints the result of each run.
pub fn main(options: &Options) -> ExitCode {
    if options.etcd.is_empty() {
        print("skipped: there is no etcd; name its folder with --etcd");
        return ExitCode::SUCCESS;
    }
    let passed = AtomicU32::new(0);
    in_parallel(options.jobs, options.runs.into(), |number| {
        let plan = Plan::new(u64::from(options.seed) + number, &options.etcd);
        let (began, outcome) = (Instant::now(), run(&plan, options));
        passed.fetch_add(outcome.is_ok().into(), SeqCst);
        print(&format!(
            "seed {}: {}, {}, {} authentication: {} after {:.0?}\n  {}",
            plan.seed,
            plan.etcd.display(),
            if plan.goes_back { "there and back" } else { "with the switch" },
            if plan.has_users { "with" } else { "without" },
            if outcome.is_ok() { "passed" } else { "FAILED" },
            began.elapsed(),
            outcome.unwrap_or_else(|why| why).replace('\n', "\n  ")
        ));
    });
    let passed = passed.into_inner();
    print(&format!("{passed} of {} runs have passed", options.runs));
    exit_code(passed == options.runs)
}

impl Plan {
    fn new(seed: u64, folders: &[PathBuf]) -> Plan {
        let count = folders.len() as u64;
        let etcd = folders[(seed / 2 % count) as usize].join("etcd");
        Plan { seed, etcd, goes_back: seed % 2 == 1, has_users: seed / 2 / count % 2 == 1 }
    }
}

/// Performs one run. Returns its report, as `Err` if the run has failed.
fn run(plan: &Plan, options: &Options) -> Result<String, String> {
    check_built(&options.binary)?;
    let mut folder = Folder::within(&options.out, &format!("seed-{}", plan.seed))?;
    let outcome = play(plan, options, folder.path());
    folder.keep_if(options.keep || outcome.is_err());
    outcome
        .map_err(|why| format!("{why}\nthe logs and the data are in {}", folder.path().display()))
}

fn play(plan: &Plan, options: &Options, folder: &Path) -> Result<String, String> {
    let site = Site::new(plan, &options.binary, folder, site::TESTING_FLAGS)?;
    let (endpoints, observer) = (site.endpoints.clone(), site.observer.clone());
    let (dice, beat) = (Dice::new(plan.seed).fork(1), Duration::from_millis(500));
    let setting = Setting { endpoints, observer, history: 1, dice, beat };
    let mut operator = Operator::found(plan, site)?;
    let kubernetes =
        options.kube_apiserver.as_ref().map(|it| Kubernetes::start(it, &operator.site));
    let kubernetes = kubernetes.transpose()?;
    let (runtime, progress) = (event_loop()?, Progress::new(kubernetes.is_some()));
    let visitor = runtime.block_on(Visitor::new(setting.clone(), &progress))?;
    let clients = Clients::start(setting, WORKLOADS.to_vec())?;
    let (history, mut results) = std::thread::scope(|scope| {
        let visitor = scope.spawn(|| event_loop()?.block_on(visitor.run()));
        let kubernetes = scope.spawn(|| match kubernetes {
            Some(kubernetes) => kubernetes.run(&progress),
            None => Ok("Kubernetes: skipped without --kube-apiserver".to_owned()),
        });
        let moved = operator.run();
        progress.has_failed.store(moved.is_err(), SeqCst);
        let (history, read) = runtime.block_on(clients.finish(moved.is_ok()));
        progress.is_ending.store(true, SeqCst);
        let objects = kubernetes.join().expect("the client of Kubernetes does not panic");
        let events = visitor.join().expect("the visitor does not panic");
        let moved =
            moved.and_then(|report| read.and_then(|()| operator.check_end()).map(|()| report));
        let revisions = events.and_then(|events| events.check(&history));
        (history, vec![moved, operator.site.read_logs(), revisions, objects])
    });
    drop(operator);
    results.push(check_record(Record { histories: vec![history], ..Record::default() }, folder));
    let has_passed = results.iter().all(Result::is_ok);
    let lines = results.into_iter().map(|it| it.unwrap_or_else(|why| format!("FAILED: {why}")));
    let report = Vec::from_iter(lines).join("\n");
    if has_passed { Ok(report) } else { Err(report) }
}

fn check_record(mut record: Record, folder: &Path) -> Result<String, String> {
    fs::write(folder.join("history.txt"), page::history_as_text(&record)).map_err(at(folder))?;
    record.run_checkers();
    if !record.anomalies.is_empty() {
        return Err(page::findings_as_text(&record).join("\n"));
    }
    let used = CHECKERS.iter().filter(|it| it.needs.is_none_or(|it| WORKLOADS.contains(&it)));
    let counts = used.map(|checker| match record.judged[checker.name] {
        0 => Err(format!("the checker {} has judged nothing", checker.name)),
        count => Ok(format!("{} {count}", checker.name)),
    });
    Ok(format!("judged: {}", counts.collect::<Result<Vec<_>, _>>()?.join(", ")))
}

/// Repeats an attempt until it succeeds. Returns its last error after [`PATIENCE`].
fn patiently<T>(attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let outcome = retry(PATIENCE, Duration::from_millis(300), attempt);
    outcome.map_err(|why| format!("after {PATIENCE:?}: {why}"))
}
