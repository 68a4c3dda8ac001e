//! The power test: cuts the power while a member is in one particular phase, such as a restore.
//! `jepsen/README.md` is its manual.
//!
//! The faults `power-cut` and `power-cut-all` of the fault test come at random times, and take
//! seconds each. This test aims its cuts, and makes about one a second.
//!
//! Worked example: seed 0 makes a round of cuts during first starts, on ext4 and with io_uring.
//! Consecutive seeds take each phase in turn, then each file system, and then each disk driver.

mod ledger;
mod phases;
mod rig;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use clap::{Args, value_parser};

use crate::faults::event_loop;
use crate::faults::kinds::{given_or_all, name};
use crate::faults::testbed::volume::FileSystem;
use crate::faults::testbed::{mounts, on_own_thread};
use crate::harness::{Folder, at, check_built, default_holdfast};
use crate::runs::{in_parallel, print};
use phases::Phase;
use rig::Counts;

/// The flags of the power test.
#[derive(Debug, Args)]
pub struct Options {
    /// The program holdfast.
    #[arg(long, value_name = "PATH", default_value_os_t = default_holdfast())]
    binary: PathBuf,
    /// The program etcd, whose data are imported. Without it, the phase import is skipped.
    #[arg(long, value_name = "PATH")]
    etcd: Option<PathBuf>,
    /// The phases in which the power is cut; by default all.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    phases: Vec<Phase>,
    /// By default all that this machine can make and mount.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    file_systems: Vec<FileSystem>,
    /// The values of the members' flag --disk-driver.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "io_uring,pool")]
    disk_drivers: Vec<String>,
    /// By default one round for each combination of phase, file system and disk driver.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// The number of cuts in a round.
    #[arg(long, default_value_t = 21, value_parser = value_parser!(u32).range(1..=100))]
    cuts: u32,
    /// The seed of the first round. Later rounds count up.
    #[arg(long, default_value_t = 0)]
    seed: u32,
    /// Number of rounds at the same time.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(1..=16))]
    jobs: u8,
    /// A control that must fail: each sync of a folder succeeds without effect.
    #[arg(long)]
    skip_folder_syncs: bool,
    /// Folder for disk images and logs. Those of a failed round stay.
    #[arg(long, value_name = "DIR", default_value = "target/power")]
    out: PathBuf,
    /// More flags for the members, such as the control --unsafe-no-fsync.
    #[arg(last = true)]
    flags: Vec<String>,
}

#[derive(Clone, Copy)]
struct Plan<'a> {
    seed: u64,
    phase: Phase,
    file_system: FileSystem,
    disk_driver: &'a str,
}

/// Plays the rounds, and prints the result of each. Returns whether the test has passed.
pub fn run(options: &Options) -> Result<bool, String> {
    let plans = plans(options)?;
    let failed = AtomicU64::new(0);
    let totals = Mutex::new(BTreeMap::<Phase, Counts>::new());
    let rounds = options.rounds.map_or(plans.len() as u64, u64::from);
    in_parallel(options.jobs, rounds, |number| {
        let seed = u64::from(options.seed) + number;
        let plan = Plan { seed, ..plans[seed as usize % plans.len()] };
        let (phase, file_system) = (name(&plan.phase), name(&plan.file_system));
        let title = format!("seed {seed}: {phase}, {file_system}, {}", plan.disk_driver);
        match play(plan, options) {
            Ok(counts) => {
                print(&format!("{title}: passed"));
                totals.lock().expect("no panic").entry(plan.phase).or_default().add(counts);
            }
            Err(error) => {
                print(&format!("{title}: FAILED: {error}"));
                failed.fetch_add(1, SeqCst);
            }
        }
    });
    let has_hit_all = print_totals(&totals.into_inner().expect("no panic"));
    let failed = failed.into_inner();
    print(&format!("{failed} of {rounds} rounds have failed"));
    Ok(failed == 0 && has_hit_all)
}

/// The combinations that were asked for, and that this machine allows.
fn plans(options: &Options) -> Result<Vec<Plan<'_>>, String> {
    check_built(&options.binary)?;
    let scratch = Folder::within(&options.out, "probe")?;
    let (mut phases, mut file_systems) =
        (given_or_all(&options.phases), given_or_all(&options.file_systems));
    if options.etcd.is_none() && phases.contains(&Phase::Import) {
        print("skipped: the phase import needs --etcd");
        phases.retain(|phase| *phase != Phase::Import);
    }
    file_systems.retain(|file_system| {
        let probed = file_system.probe(scratch.path());
        probed.map_err(|why| print(&format!("skipped: {}: {why}", name(file_system)))).is_ok()
    });
    let mut plans = Vec::new();
    for disk_driver in &options.disk_drivers {
        for &file_system in &file_systems {
            let plan = |&phase| Plan { seed: 0, phase, file_system, disk_driver };
            plans.extend(phases.iter().map(plan));
        }
    }
    if plans.is_empty() {
        return Err("nothing can be tested: no phase or no file system is left".to_owned());
    }
    Ok(plans)
}

fn play(plan: Plan, options: &Options) -> Result<Counts, String> {
    let out = fs::canonicalize(&options.out).map_err(at(&options.out))?;
    let mut folder = Folder::within(&out, &format!("seed-{}", plan.seed))?;
    let path = folder.path();
    let counts = on_own_thread(|| {
        mounts::enter()?;
        event_loop()?.block_on(phases::play(plan, options, path))
    });
    let counts = counts.map_err(|error| format!("{error}\n  see {}", path.display()));
    folder.keep_if(counts.is_err());
    counts
}

/// Returns whether each phase was hit by a cut.
fn print_totals(totals: &BTreeMap<Phase, Counts>) -> bool {
    print("\n| phase | cuts | within the phase | lost sectors | acknowledged puts |");
    print("|---|---|---|---|---|");
    for (phase, Counts { cuts, hits, lost_sectors, puts }) in totals {
        print(&format!("| {} | {cuts} | {hits} | {lost_sectors} | {puts} |", name(phase)));
    }
    let missed = totals.iter().filter(|(_, counts)| counts.hits == 0);
    missed.inspect(|(phase, _)| print(&format!("FAILED: no cut has hit {}", name(*phase)))).count()
        == 0
}
