//! The program `holdfast-sim`: runs seeds, replays one, shrinks a failure, or hunts planted bugs.
//!
//! `--mutant` switches on one of the bugs in `MUTANTS.md`. Only a build with planted bugs has them,
//! and that page says how to make one.
//!
//! In the profiles `release` and `dist`, a panic of a member ends the program at once, after a
//! message that names the seed. `shrink` runs its replays in child processes, so it also works for
//! panics.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use clap::{Args, Parser};
use holdfast_sim::config::SeedConfig;
use holdfast_sim::faults::schedule::{Mask, schedule};
use holdfast_sim::faults::shrink::shrink_mask;
use holdfast_sim::laws::law_named;
use holdfast_sim::world::report::Totals;
use holdfast_sim::world::watchdog::watched;
use holdfast_sim::world::{RunOptions, run, run_with};

/// A run allocates and frees its memory in one thread, which is faster with mimalloc than with
/// glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs whole clusters of Holdfast with simulated faults, and checks every event.
#[derive(Parser)]
#[command(name = "holdfast-sim", disable_help_subcommand = true, args_override_self = true)]
enum Action {
    /// Runs many seeds, and prints each failure and the totals.
    Run {
        /// The seeds from A up to B, without B.
        #[arg(long, value_name = "A..B", default_value = "0..1000", value_parser = seed_range)]
        seeds: Range<u64>,
        /// The number of seeds that run at the same time.
        #[arg(long, value_name = "N", default_value_t = 2)]
        threads: u64,
        /// Writes the totals to this file as a table row. In sim/LEDGER.md the row replaces the
        /// total. In other files it is appended.
        #[arg(long, value_name = "FILE")]
        ledger: Option<PathBuf>,
        /// The commit that this row names.
        #[arg(long, value_name = "ID", default_value = "unknown")]
        commit: String,
    },
    /// Runs one seed, and prints its settings, its counts and the law that it breaks.
    Replay {
        #[command(flatten)]
        seed: Seed,
        /// Prints every event.
        #[arg(long)]
        verbose: bool,
    },
    /// Finds the faults that a failing seed needs, and prints the command that replays them.
    Shrink(Seed),
    /// Searches from seed 0 on for the first seed that catches each planted bug (sim/MUTANTS.md).
    Mutants {
        /// Searches only for the bug with this number.
        #[arg(long, value_name = "N", value_parser = bug_number)]
        mutant: Option<u16>,
        /// The most seeds for one bug [default: 5000]
        #[arg(long, value_name = "MOST")]
        seeds: Option<u64>,
    },
}

/// A seed, and the options that change its run.
#[derive(Args)]
struct Seed {
    /// The seed.
    seed: u64,
    /// Leaves out the faults with these numbers.
    #[arg(long, value_name = "0-3,7", value_parser = Mask::parse)]
    mask: Option<Mask>,
    /// Checks only this law, such as R3 (sim/src/laws.rs).
    #[arg(long, value_name = "LAW", value_parser = law_id)]
    only: Option<&'static str>,
    /// Switches on the planted bug with this number (sim/MUTANTS.md).
    #[arg(long, value_name = "N", value_parser = bug_number)]
    mutant: Option<u16>,
}

impl Seed {
    /// The arguments that replay this seed with another mask.
    fn replay_arguments(&self, mask: &Mask) -> Vec<String> {
        let mut words = vec!["replay".to_owned(), self.seed.to_string()];
        let mask = Some(mask.to_string()).filter(|text| !text.is_empty());
        let (only, mutant) = (self.only.map(str::to_owned), self.mutant.map(|n| n.to_string()));
        for (flag, value) in [("--mask", mask), ("--only", only), ("--mutant", mutant)] {
            words.extend(value.into_iter().flat_map(|value| [flag.to_owned(), value]));
        }
        words
    }
}

fn seed_range(text: &str) -> Result<Range<u64>, &'static str> {
    let range = |(from, to): (&str, &str)| Some(from.parse().ok()?..to.parse().ok()?);
    text.split_once("..").and_then(range).ok_or("expected two numbers, as in 0..1000")
}

fn law_id(text: &str) -> Result<&'static str, &'static str> {
    law_named(text).ok_or("no law has this id: see sim/src/laws.rs")
}

fn bug_number(text: &str) -> Result<u16, &'static str> {
    if !cfg!(feature = "mutants") {
        return Err("--mutant needs the planted bugs: see sim/MUTANTS.md");
    }
    text.parse().map_err(|_| "expected a number")
}

fn main() -> ExitCode {
    perform(Action::parse()).unwrap_or_else(|what| {
        eprintln!("{what}");
        ExitCode::from(2)
    })
}

fn perform(action: Action) -> Result<ExitCode, String> {
    match action {
        Action::Run { seeds, threads, ledger, commit } => {
            let totals = run_all(seeds.start, seeds.end, threads);
            if let Some(path) = ledger {
                let row = totals.ledger_row(&commit, &format!("{seeds:?}"));
                write_ledger(&path, &row)
                    .map_err(|error| format!("{}: {error}", path.display()))?;
            }
            Ok(verdict(totals.failures.is_empty() && totals.bytes_lost_median() > 0))
        }
        Action::Replay { seed: Seed { seed, mask, only, mutant }, verbose } => {
            let mask = mask.unwrap_or_default();
            Ok(replay(RunOptions { seed, mask, only, verbose, all: false }, mutant.unwrap_or(0)))
        }
        Action::Shrink(seed) => shrink(&seed),
        Action::Mutants { mutant, seeds } => matrix(mutant.unwrap_or(0), seeds),
    }
}

fn verdict(good: bool) -> ExitCode {
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs seeds in parallel and prints progress, failures and totals.
fn run_all(from: u64, to: u64, threads: u64) -> Totals {
    let next = AtomicU64::new(from);
    let totals = Mutex::new(Totals::default());
    let begun = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= to {
                        return;
                    }
                    let report =
                        watched(seed, || run(RunOptions { seed, ..RunOptions::default() }));
                    let mut totals = totals.lock().expect("no run panics while it holds this");
                    totals.add(&report);
                    if let Some(failure) = report.failure() {
                        println!("{failure}");
                    }
                    if totals.seeds.is_multiple_of(100) {
                        let rate = totals.seeds as f64 / begun.elapsed().as_secs_f64();
                        eprintln!(
                            "{} of {} seeds, {} failed, {rate:.1} a second",
                            totals.seeds,
                            to - from,
                            totals.failures.len()
                        );
                    }
                }
            });
        }
    });
    let totals = totals.into_inner().expect("no run panics while it holds this");
    let seconds = begun.elapsed().as_secs_f64();
    let rate = totals.sum.events as f64 / seconds;
    println!("{totals}\n{seconds:.0} s, {rate:.0} events a second");
    totals
}

#[cfg(feature = "mutants")]
fn plant(mutant: u16) {
    holdfast_core::support::mutant::activate(mutant);
}

#[cfg(not(feature = "mutants"))]
fn plant(_mutant: u16) {}

/// Prints for each bug the number of seeds until its checker catches it, the other laws that it
/// breaks at the last of these seeds, and that seed.
#[cfg(feature = "mutants")]
fn matrix(wanted: u16, most: Option<u64>) -> Result<ExitCode, String> {
    use holdfast_sim::mutants::{MUTANTS, SEEDS_MAX, SEEDS_MOST};
    std::panic::set_hook(Box::new(|_| {}));
    let most = most.unwrap_or(SEEDS_MAX);
    let (mut late, mut survivors) = (0, 0);
    println!(
        "| mutant | what is wrong | checker | seeds | noticed as well by | caught at seed |\n|---|---|---|---|---|---|"
    );
    let all = MUTANTS.iter().filter(|mutant| wanted == 0 || mutant.number == wanted);
    for mutant in all.clone() {
        let (number, checker, what) = (mutant.number, mutant.checker, mutant.what);
        let (seeds, others, seed) = match mutant.hunt(0, most) {
            Some(report) => {
                late += usize::from(report.seed >= SEEDS_MOST);
                let others = mutant.noticed_by(report.seed).join(" ");
                ((report.seed + 1).to_string(), others, report.seed.to_string())
            }
            None => {
                survivors += 1;
                (format!("more than {most}"), String::new(), String::new())
            }
        };
        println!("| M{number} | {what} | {checker} | {seeds} | {others} | {seed} |");
    }
    let all = all.count();
    println!("\n{all} mutants, {survivors} survived, {late} took more than {SEEDS_MOST} seeds");
    Ok(verdict(survivors == 0 && late * 10 <= all))
}

#[cfg(not(feature = "mutants"))]
fn matrix(_: u16, _: Option<u64>) -> Result<ExitCode, String> {
    Err("mutants needs the planted bugs: see sim/MUTANTS.md".into())
}

fn replay(options: RunOptions, mutant: u16) -> ExitCode {
    let seed = options.seed;
    let report = watched(seed, || run_with(options, || plant(mutant)));
    println!("seed {seed}: {}\n{}\ntrace {:016x}", report.swarm, report.counts, report.trace);
    if let Some(violation) = &report.violation {
        println!("{VIOLATION}{violation}");
    } else if let Some(failure) = report.failure() {
        println!("{failure}");
    }
    verdict(report.failure().is_none())
}

/// A replay prints this before the id of the broken law.
const VIOLATION: &str = "violation of ";

/// The law that a replay in a child process breaks. A panic counts as a law.
fn broken(seed: &Seed, mask: &Mask) -> Option<String> {
    let program = std::env::current_exe().expect("the running program has a path");
    let output = Command::new(program).args(seed.replay_arguments(mask)).output();
    let output = output.expect("the program can be started again");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let named = text.lines().find_map(|line| line.strip_prefix(VIOLATION));
    match named {
        Some(rest) => rest.split_whitespace().next().map(str::to_string),
        None if output.status.code().is_none() => Some("panic".to_string()),
        None => None,
    }
}

fn shrink(seed: &Seed) -> Result<ExitCode, String> {
    let mask = seed.mask.clone().unwrap_or_default();
    let law = broken(seed, &mask).ok_or("this seed breaks no law")?;
    let faults = schedule(&SeedConfig::draw(seed.seed));
    let still = |mask: &Mask| broken(seed, mask).is_some_and(|found| found == law);
    let shrunk = shrink_mask(faults.len() as u32, mask, still);
    println!("seed {} still breaks {law} with these faults:", seed.seed);
    for fault in faults.iter().filter(|fault| !shrunk.0.contains(&fault.ordinal)) {
        println!("  {fault}");
    }
    let program = match seed.mutant {
        Some(_) => "cargo run -p holdfast-planted -- sim",
        None => "cargo sim",
    };
    println!("{program} {}", seed.replay_arguments(&shrunk).join(" "));
    Ok(ExitCode::SUCCESS)
}

/// Writes a row of totals to a file. The ledger has only one total, so there the row replaces the
/// rows of the last table. Any other file gets the row at its end.
fn write_ledger(path: &Path, row: &str) -> io::Result<()> {
    let mut file = File::options().append(true).create(true).open(path)?;
    let text = if path.is_file() { fs::read_to_string(path)? } else { String::new() };
    if let Some(last_rule) = text.rfind(TABLE_RULE).filter(|_| text.contains(TOTAL_HEADING)) {
        file.set_len((last_rule + TABLE_RULE.len()) as u64)?;
    }
    writeln!(file, "{row}")
}

/// The heading by which the ledger is known.
const TOTAL_HEADING: &str = "\n## Total\n";

/// The end of the line between the head of a table and its rows.
const TABLE_RULE: &str = "---|\n";
