//! Measures the CPU time of single reads whose cost can grow with the number of keys or of old revisions.
//!
//! Each row has a new member. Its job is repeated for two seconds, because the kernel counts CPU time in
//! steps of 10 ms. A job must find the number of pairs or events that its row expects.
//!
//! Worked example: `compare cliffs --rows resume,last-key`. With `--quick`, all stores but those of pods
//! have a tenth of their size.

use std::cell::Cell;
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::Signal;

use super::{Table, right};
use crate::compare::cluster::{Cluster, Server, Side};
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting};
use crate::loadgen::probes::{Prober, Read};
use crate::loadgen::{Config, Op, Usage};

const TIME: Duration = Duration::from_secs(2);
const PREFIX: &str = "/bench/";

/// The mean bytes of a pod.
const POD_BYTES: u64 = 2_600;

struct Row {
    id: &'static str,
    /// `N` in the title stands for the row's size.
    title: &'static str,
    size: u64,
    /// Whether Holdfast's memory budget holds only a quarter of the row's pods.
    exceeds_budget: bool,
    /// Returns the CPU seconds of one job.
    measure: fn(&mut Trial) -> Result<f64, String>,
}

const fn row(
    id: &'static str,
    title: &'static str,
    size: u64,
    measure: fn(&mut Trial) -> Result<f64, String>,
) -> Row {
    Row { id, title, size, exceeds_budget: false, measure }
}

const ROWS: [Row; 8] = [
    row("resume", "500 streams resume a quiet key, N revisions back", 20_000, resume),
    Row {
        exceeds_budget: true,
        ..row("uncached-page", "a page of 500 of N pods, four times the budget", 50_000, page)
    },
    Row {
        exceeds_budget: true,
        ..row("uncached-stream", "a RangeStream of N pods, four times the budget", 50_000, stream)
    },
    row("paged-list", "all pages of N keys at one revision", 500_000, paged_list),
    row("old-page", "a page of 10 at a revision before N puts", 20_000, old_page),
    row("first-key", "the first key behind N deleted ones", 50_000, first_key),
    row("last-key", "the last of N keys", 100_000, last_key),
    row("old-version", "a key, N versions back", 1_000_000, old_version),
];

pub(in crate::compare) fn ids() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|row| row.id)
}

/// Measures both sides, and prints a table. Returns whether every answer was correct.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let names = String::from_iter(setting.sides.iter().flat_map(|it| [it.0.name(), ", CPU ms | "]));
    let lines = "---|".repeat(setting.sides.len());
    let mut table = Table::new(&format!("| job | {}\n|---|{lines}\n", names.trim_end()), setting);
    for row in ROWS.iter().filter(|row| is_named(row.id, &options.rows)) {
        let size = if options.quick && !row.exceeds_budget { row.size / 10 } else { row.size };
        let cell = |server| {
            let mut trial = Trial::start(server, row, size)?;
            (row.measure)(&mut trial).map(|seconds| format!("{:.2} |", seconds * 1e3))
        };
        let cells: Result<Vec<_>, String> = setting.servers().map(cell).collect();
        let title = row.title.replace('N', &size.to_string());
        table.push(&[&title], cells.map(|cells| cells.join(" ")));
    }
    table.finish(options, "cliffs.md")
}

struct Trial {
    cluster: Cluster,
    prober: Prober,
    size: u64,
}

impl Trial {
    fn start(server: Server<'_>, row: &Row, size: u64) -> Result<Trial, String> {
        let has_budget = row.exceeds_budget && server.side == Side::Holdfast;
        let budget = has_budget.then(|| format!("--memory-bytes={}", size * POD_BYTES / 4));
        let cluster = server.start_with(1, Vec::from_iter(budget), None)?;
        Ok(Trial { prober: Prober::connect(cluster.endpoints()[0])?, cluster, size })
    }

    fn calls(&self, op: Op, keys: u64) -> Config {
        Config { keys, val_size: 32, inflight: 4, ..Config::new(op, self.cluster.endpoints()) }
    }

    fn pods(&self, op: Op) -> Config {
        let calls = self.calls(op, self.size);
        Config { pods: true, alike: true, val_size: 1024, val_max: 4096, ..calls }
    }

    /// Makes `self.size` puts, each to a random one of `keys` keys.
    fn change(&self, keys: u64) -> Result<(), String> {
        let calls = Some(self.size);
        right(&Config { calls, conns: 4, inflight: 128, ..self.calls(Op::Put, keys) }).map(drop)
    }

    /// Repeats a job, and returns the CPU seconds per job. Each job must return the count `expected`.
    fn repeat(
        &mut self,
        expected: u64,
        job: impl Fn(&mut Prober) -> Result<u64, String>,
    ) -> Result<f64, String> {
        let pids = self.cluster.pids();
        let cpu = || Usage::of(&pids).map(|usage| usage.cpu);
        // Wait until the background work of earlier writes has ended, so that it is not measured.
        for _ in 0..15 {
            let before = cpu()?;
            std::thread::sleep(Duration::from_secs(1));
            if cpu()? - before < 0.025 {
                break;
            }
        }
        let (before, begun, mut jobs) = (cpu()?, Instant::now(), 0.0);
        while begun.elapsed() < TIME {
            match job(&mut self.prober)? {
                found if found == expected => jobs += 1.0,
                found => return Err(format!("a job has found {found} instead of {expected}")),
            }
        }
        Ok((cpu()? - before) / jobs)
    }
}

fn resume(trial: &mut Trial) -> Result<f64, String> {
    trial.change(100_000)?;
    trial.prober.put("/quiet")?;
    trial.cluster.stop(Signal::TERM)?;
    trial.cluster.restart()?;
    trial.repeat(500, |prober| prober.resume("/quiet", 2, 500))
}

/// Measures a list of one namespace. Each of the 100 namespaces fills one page.
fn page(trial: &mut Trial) -> Result<f64, String> {
    right(&trial.pods(Op::Load))?;
    let pages = Cell::new(0);
    trial.repeat(500, |prober| {
        let prefix = &format!("{PREFIX}ns-{:03}/", pages.replace(pages.get() + 37) % 100);
        prober.page(Read { prefix, limit: 500, ..Read::default() })
    })
}

fn stream(trial: &mut Trial) -> Result<f64, String> {
    right(&trial.pods(Op::Load))?;
    let stream = Config { calls: Some(1), inflight: 1, ..trial.pods(Op::RangeStream) };
    trial.repeat(trial.size, |_| right(&stream).map(|report| report.tally.pairs))
}

fn paged_list(trial: &mut Trial) -> Result<f64, String> {
    right(&trial.calls(Op::Load, trial.size))?;
    // Each list reads at a new revision, so that the server cannot reuse the key count of an earlier list.
    trial.repeat(trial.size, |prober| {
        let revision = prober.put("/other")? - 1;
        prober.list(Read { prefix: PREFIX, limit: 500, revision, ..Read::default() })
    })
}

fn old_page(trial: &mut Trial) -> Result<f64, String> {
    right(&trial.calls(Op::Load, trial.size / 10))?;
    // The lists use these revisions in turn, so that the server cannot reuse an earlier key count.
    let revisions: Vec<u64> =
        (0..1000).map(|_| trial.prober.put("/other")).collect::<Result<_, _>>()?;
    trial.change(trial.size / 10)?;
    let pages = Cell::new(0);
    trial.repeat(10, |prober| {
        let revision = revisions[pages.replace(pages.get() + 1) % revisions.len()];
        prober.page(Read { prefix: PREFIX, limit: 10, revision, ..Read::default() })
    })
}

fn first_key(trial: &mut Trial) -> Result<f64, String> {
    right(&trial.calls(Op::Load, trial.size))?;
    trial.prober.delete(PREFIX)?;
    trial.prober.put(&format!("{PREFIX}last"))?;
    trial.repeat(1, |prober| prober.page(Read { prefix: PREFIX, limit: 1, ..Read::default() }))
}

fn last_key(trial: &mut Trial) -> Result<f64, String> {
    right(&trial.calls(Op::Load, trial.size))?;
    let read = Read { prefix: PREFIX, limit: 1, revision: 0, is_descending: true };
    trial.repeat(1, |prober| prober.page(read))
}

fn old_version(trial: &mut Trial) -> Result<f64, String> {
    trial.change(1)?;
    trial.repeat(1, |prober| prober.page(Read { prefix: PREFIX, revision: 2, ..Read::default() }))
}
