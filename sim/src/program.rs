//! The commands of both simulators: they run seeds, replay one, shrink a failure, or hunt planted bugs.
//!
//! `--mutant` switches on one of the bugs in `MUTANTS.md`. Only a build with planted bugs has them,
//! and that file says how to make one.
//!
//! The madsim simulator is a separate program, because madsim replaces the clock and the random numbers of
//! the C library in each program that links it. `--world` lets cargo run the right program.
//!
//! In the profiles `release` and `dist`, a panic of a member ends the program at once, after a
//! message that names the seed. `shrink` runs its replays in child processes, so it also works for
//! panics.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use clap::{Args, Parser, Subcommand, ValueEnum, value_parser};

use crate::faults::schedule::Mask;
use crate::faults::shrink::shrink_mask;
use crate::laws::{law_named, title};
use crate::page::PageWanted;
use crate::simulator::Simulator;
use crate::world::RunOptions;
use crate::world::report::Totals;
use crate::world::scenario::runs;
use crate::world::watchdog::{PATIENCE, watched_for};

/// The most failed seeds of a run that get a page.
const PAGES_MAX: usize = 10;

/// Runs whole clusters of Holdfast with simulated faults, and checks every event.
#[derive(Parser)]
#[command(name = "holdfast-sim", disable_help_subcommand = true, args_override_self = true)]
struct CommandLine {
    /// The simulated world [default: events]
    #[arg(long, global = true)]
    world: Option<WorldName>,
    /// The folder for the HTML pages of failed seeds.
    #[arg(long, global = true, value_name = "DIR", default_value = "target/sim")]
    out: PathBuf,
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum WorldName {
    /// An event loop around the real driver and edges. This is the faster world.
    Events,
    /// Whole members, started from their command lines, as madsim tasks.
    Madsim,
}

#[derive(Subcommand)]
#[command(args_override_self = true)]
enum Action {
    /// Runs many seeds, and prints each failure and the totals.
    Run {
        /// The seeds from A up to B, excluding B.
        #[arg(long, value_name = "A..B", default_value = "0..1000", value_parser = seed_range)]
        seeds: Range<u64>,
        /// The number of seeds that run at the same time.
        #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(u64).range(1..=1024))]
        threads: u64,
        /// Checks only this law, such as R3 (sim/src/laws.rs).
        #[arg(long, value_name = "LAW", value_parser = law_id)]
        only: Option<&'static str>,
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
        /// Writes the HTML page of the run even if the seed does not fail.
        #[arg(long)]
        page: bool,
        /// Writes no page, even if the seed fails.
        #[arg(long, conflicts_with = "page")]
        no_page: bool,
        /// Reports a livelock after this time. An emulated CPU needs more than the default.
        #[arg(long, value_name = "SECONDS", default_value_t = PATIENCE.as_secs())]
        time_limit: u64,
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
    fn replay_command(&self, world: &Simulator, mask: &Mask) -> String {
        let program = match self.mutant {
            Some(_) => "cargo run -p holdfast-planted -- sim",
            None => "cargo sim",
        };
        format!("{program} {}{}", world.flag(), self.replay_arguments(mask).join(" "))
    }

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

/// Reads `A..B`.
pub fn seed_range(text: &str) -> Result<Range<u64>, &'static str> {
    let range = |(from, to): (&str, &str)| Some(from.parse().ok()?..to.parse().ok()?);
    let range: Option<Range<u64>> = text.split_once("..").and_then(range);
    let range = range.filter(|range| !range.is_empty());
    range.ok_or("expected a smaller and a larger number, as in 0..1000")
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

/// Runs this process's command line. `world` is the simulator that is built into this program.
pub fn main(world: &Simulator) -> ExitCode {
    let CommandLine { world: wanted, out, action } = CommandLine::parse();
    let done = match wanted {
        Some(WorldName::Madsim) if !world.is_madsim => run_program("holdfast-madsim"),
        Some(WorldName::Events) if world.is_madsim => run_program("holdfast-sim"),
        _ => perform(world, action, &out),
    };
    done.unwrap_or_else(|what| {
        eprintln!("{what}");
        ExitCode::from(2)
    })
}

/// Builds the program of the other world, and passes the command line to it.
fn run_program(package: &str) -> Result<ExitCode, String> {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Cargo sets these variables for programs. Build scripts would see them as a change, and run again.
    let is_of_cargo =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_of_cargo(&name.to_string_lossy())) {
        cargo.env_remove(name);
    }
    cargo.args(["run", "--quiet", "--profile", "test", "--package", package, "--manifest-path"]);
    cargo.arg(manifest);
    let status = cargo.arg("--").args(std::env::args_os().skip(1)).status();
    let status =
        status.map_err(|error| format!("--world needs cargo, which does not start: {error}"))?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, Into::into))
}

fn perform(world: &Simulator, action: Action, out: &Path) -> Result<ExitCode, String> {
    if let Action::Run { only: Some(law), .. }
    | Action::Replay { seed: Seed { only: Some(law), .. }, .. }
    | Action::Shrink(Seed { only: Some(law), .. }) = action
        && !world.is_madsim
        && runs::needs_madsim(law)
    {
        return Err(format!("only the madsim world checks {law}: add --world madsim"));
    }
    match action {
        Action::Run { seeds, threads, only, ledger, commit } => {
            let of_ledger = |path: &Path, error| format!("--ledger {}: {error}", path.display());
            if let Some(path) = &ledger {
                open_ledger(path).map_err(|error| of_ledger(path, error))?;
            }
            let totals = run_all(world, seeds.clone(), only, threads, out);
            if let Some(path) = &ledger {
                let row = totals.ledger_row(&commit, &format!("{seeds:?}"));
                write_ledger(path, &row).map_err(|error| of_ledger(path, error))?;
            }
            let is_too_calm = only.is_none() && totals.bytes_lost_median() == 0;
            if is_too_calm {
                eprintln!("The run fails, because most of its seeds have lost no unsynced write.");
            }
            Ok(verdict(totals.failures.is_empty() && !is_too_calm))
        }
        Action::Replay { seed, verbose, page, no_page, time_limit } => {
            let has_passed = replay(world, &seed, verbose, Duration::from_secs(time_limit));
            if page || !has_passed && !no_page {
                write_page(world, &seed, out)?;
            }
            Ok(verdict(has_passed))
        }
        Action::Shrink(seed) => shrink(world, &seed, out),
        Action::Mutants { mutant, seeds } => matrix(world, mutant.unwrap_or(0), seeds),
    }
}

fn verdict(good: bool) -> ExitCode {
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs seeds in parallel and prints progress, failures and totals.
fn run_all(
    world: &Simulator,
    seeds: Range<u64>,
    only: Option<&'static str>,
    threads: u64,
    out: &Path,
) -> Totals {
    let (begun, all) = (Instant::now(), seeds.end - seeds.start);
    let run = |seed| (world.run)(RunOptions { seed, only, ..RunOptions::default() }, &|| ());
    let totals = Totals::of(seeds, threads, run, |report, totals| {
        let (done, failed) = (totals.seeds, totals.failures.len());
        if let Some(failure) = world.failure(report) {
            println!("{failure}");
            let seed = Seed { seed: report.seed, mask: None, only, mutant: None };
            if failed <= PAGES_MAX
                && let Err(error) = write_page(world, &seed, out)
            {
                eprintln!("{error}");
            }
        }
        if done.is_multiple_of(100) {
            let rate = done as f64 / begun.elapsed().as_secs_f64();
            eprintln!("{done} of {all} seeds, {failed} failed, {rate:.1} a second");
        }
    });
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

/// Prints a row for each bug: how many seeds its checker needs to catch it, the seed that does, and
/// the other laws that the bug breaks at that seed.
#[cfg(feature = "mutants")]
fn matrix(world: &Simulator, wanted: u16, most: Option<u64>) -> Result<ExitCode, String> {
    use crate::mutants::{SEEDS_MAX, SEEDS_MOST};
    std::panic::set_hook(Box::new(|_| {}));
    let most = most.unwrap_or(SEEDS_MAX);
    let (mut late, mut survivors) = (0, 0);
    println!(
        "| mutant | what is wrong | checker | seeds | noticed as well by | caught at seed |\n|---|---|---|---|---|---|"
    );
    let all = world.mutants().iter().filter(|mutant| wanted == 0 || mutant.number == wanted);
    for mutant in all.clone() {
        let (number, checker, what) = (mutant.number, mutant.checker, mutant.what);
        let (seeds, others, seed) = match mutant.hunt_in(world, 0, most) {
            Some(report) => {
                late += usize::from(report.seed >= SEEDS_MOST);
                let others = mutant.noticed_in(world, report.seed).join(" ");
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
fn matrix(_: &Simulator, _: u16, _: Option<u64>) -> Result<ExitCode, String> {
    Err("mutants needs the planted bugs: see sim/MUTANTS.md".into())
}

/// Returns whether the seed has passed.
fn replay(world: &Simulator, seed: &Seed, verbose: bool, limit: Duration) -> bool {
    let Seed { seed, mask, only, mutant } = seed;
    let (seed, mask, only) = (*seed, mask.clone().unwrap_or_default(), *only);
    let options = RunOptions { seed, mask, only, verbose, all: false };
    let report = watched_for(limit, seed, || (world.run)(options, &|| plant(mutant.unwrap_or(0))));
    println!("seed {seed}: {}\n{}\ntrace {:016x}", report.swarm, report.counts, report.trace);
    if let Some(violation) = &report.violation {
        println!("{VIOLATION}{violation}");
    } else if let Some(failure) = world.failure(&report) {
        println!("{failure}");
    }
    report.failure().is_none()
}

/// Runs a seed again, and writes its page into the folder `out`.
fn write_page(world: &Simulator, seed: &Seed, out: &Path) -> Result<(), String> {
    let (wanted, mask) = (PageWanted::default(), seed.mask.clone().unwrap_or_default());
    let repeat = seed.replay_command(world, &mask);
    let options = RunOptions { seed: seed.seed, mask, only: seed.only, ..RunOptions::default() };
    let report = (world.run)(options, &|| {
        plant(seed.mutant.unwrap_or(0));
        wanted.of_this_thread();
    });
    let name = if world.is_madsim { "madsim" } else { "events" };
    let mut page = wanted.take().ok_or("the run has left no page")?;
    (page.title, page.repeat) = (format!("Seed {} of the {name} world", seed.seed), repeat);
    page.facts.push(("settings".to_owned(), report.swarm.clone()));
    if let Some(explanation) = world.failure(&report).filter(|_| page.findings.is_empty()) {
        let law = "The seed has failed".to_owned();
        page.findings.push(holdfast_report::Finding { law, explanation, ..Default::default() });
    }
    let path = out.join(format!("{name}-{}.html", seed.seed));
    page.write(&path).map_err(|error| error.to_string())?;
    eprintln!("page: {}", path.display());
    Ok(())
}

/// A replay prints this before the id of the broken law.
const VIOLATION: &str = "violation of ";

/// Replays a seed in a child process, and returns the broken law, or `panic` for a panic.
fn broken(seed: &Seed, mask: &Mask) -> Option<String> {
    let program = std::env::current_exe().expect("the running program has a path");
    let output = Command::new(program).args(seed.replay_arguments(mask)).arg("--no-page").output();
    let output = output.expect("the program can be started again");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let named = text.lines().find_map(|line| line.strip_prefix(VIOLATION));
    match named {
        Some(rest) => rest.split_whitespace().next().map(str::to_string),
        None if output.status.code().is_none() => Some("panic".to_string()),
        None => None,
    }
}

fn shrink(world: &Simulator, seed: &Seed, out: &Path) -> Result<ExitCode, String> {
    let mask = seed.mask.clone().unwrap_or_default();
    let law = broken(seed, &mask).ok_or("this seed breaks no law")?;
    let faults = (world.faults)(seed.seed);
    let still = |mask: &Mask| broken(seed, mask).is_some_and(|found| found == law);
    let shrunk = shrink_mask(faults.len() as u32, mask, still);
    println!("seed {} still breaks {} with these faults:", seed.seed, title(&law));
    for (_, fault) in (0..).zip(faults).filter(|(ordinal, _)| !shrunk.0.contains(ordinal)) {
        println!("  {fault}");
    }
    println!("{}", seed.replay_command(world, &shrunk));
    // Writing the HTML page needs a replay in this process, and a panic could end the process.
    if law != "panic" {
        write_page(world, &Seed { mask: Some(shrunk), ..*seed }, out)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn open_ledger(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

/// Writes a row of totals to a file. In the ledger, which has only one total, the row replaces the
/// rows of the last table. To any other file, the row is appended.
fn write_ledger(path: &Path, row: &str) -> io::Result<()> {
    let mut file = open_ledger(path)?;
    let text = if path.is_file() { fs::read_to_string(path)? } else { String::new() };
    if let Some(last_rule) = text.rfind(TABLE_RULE).filter(|_| text.contains(TOTAL_HEADING)) {
        file.set_len((last_rule + TABLE_RULE.len()) as u64)?;
    }
    writeln!(file, "{row}")
}

/// A file with this heading is the ledger.
const TOTAL_HEADING: &str = "\n## Total\n";

/// The end of the separator line below the head of a Markdown table.
const TABLE_RULE: &str = "---|\n";
