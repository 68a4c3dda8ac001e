//! Measures what a flood on one of three members does to a quiet client of the same member.
//!
//! Each row starts a new cluster. Holdfast gets a memory budget of 256 MiB. The quiet client
//! (`loadgen/bystander.rs`) runs alone first, and then beside the flood. A server that takes more than
//! [`RESIDENT_MAX`] is killed, so that the machine survives.
//!
//! Worked example: `compare overload --rows large-puts --seconds 10`.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::Table;
use crate::compare::cluster::{Cluster, Side};
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting};
use crate::loadgen::bystander::{self, Experience};
use crate::loadgen::{self, Config, Op, Usage, nuisance};

const BUDGET_BYTES: u64 = 256 << 20;
const RESIDENT_MAX: u64 = 6 << 30;
const RESIDENT_LOOK: Duration = Duration::from_millis(20);
const PREFIX: &str = "/flood/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flood {
    LargePuts,
    SmallPuts,
    Lists,
    Watches,
    Logins,
    Connections,
}

/// The floods, each with its name and its title.
const FLOODS: [(Flood, &str, &str); 6] = [
    (Flood::LargePuts, "large-puts", "400 puts of 1 MB in flight"),
    (Flood::SmallPuts, "small-puts", "100,000 small puts in flight"),
    (Flood::Lists, "lists", "100 clients that list 200 MB"),
    (Flood::Watches, "watches", "10,000 watches that never read"),
    (Flood::Logins, "logins", "1,000 logins at once"),
    (Flood::Connections, "connections", "10,000 idle connections"),
];

const HEAD: &str = "| flood | on the | server | p99 alone | p99 beside it | errors | lease | elections \
                    | failed health checks | most memory | the flood |\n\
                    |---|---|---|---|---|---|---|---|---|---|---|\n";

/// One flood on one member.
struct Trial<'a> {
    flood: Flood,
    /// The member among the cluster's endpoints. The leader is the first.
    target: usize,
    side: (Side, &'a Path),
    time: Duration,
}

struct Results {
    alone: Experience,
    beside: Experience,
    elections: u64,
    /// The most resident bytes of one member during the flood.
    resident: u64,
    flood: String,
}

/// The names for `--rows`.
pub fn ids() -> impl Iterator<Item = &'static str> {
    FLOODS.iter().map(|(_, id, _)| *id)
}

/// Measures both sides, and prints a table. Returns whether Holdfast's quiet client was unharmed: it
/// got no error, kept its lease, and saw no election and no failed health check.
pub fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let seconds = options.seconds.unwrap_or(if options.quick { 5.0 } else { 30.0 });
    let time =
        Duration::try_from_secs_f64(seconds).map_err(|error| format!("--seconds: {error}"))?;
    let targets = if options.quick { &["leader"][..] } else { &["leader", "follower"] };
    let mut table = Table::new(HEAD, setting);
    for (flood, _, title) in FLOODS.iter().filter(|(_, id, _)| is_named(id, &options.rows)) {
        for (target, role) in targets.iter().enumerate() {
            for (side, binary) in &setting.sides {
                let trial = Trial { flood: *flood, target, side: (*side, binary), time };
                let results = trial.run(setting);
                let is_right =
                    *side == Side::Etcd || results.as_ref().is_ok_and(Results::is_unharmed);
                table.push_judged(
                    &[title, role, side.name()],
                    results.map(|results| results.cells()),
                    is_right,
                );
            }
        }
    }
    table.finish(options, "overload.md")
}

impl Trial<'_> {
    fn run(&self, setting: &Setting) -> Result<Results, String> {
        let (side, binary) = self.side;
        let mut flags = vec![format!("--quota-backend-bytes={}", 64_u64 << 30)];
        if side == Side::Holdfast {
            flags.push(format!("--experimental-memory-bytes={BUDGET_BYTES}"));
        }
        let cluster = Cluster::start_with(side, binary, (&setting.data, 3), (flags, None))?;
        let (address, pids) = (cluster.endpoints()[self.target], cluster.pids());
        let token = self.prepare(address)?;
        let alone = bystander::watch(address, token.as_deref(), self.time / 3)?;
        let term = loadgen::term_of(address, token.as_deref())?;
        let is_over = AtomicBool::new(false);
        let (beside, flood, resident) = std::thread::scope(|scope| {
            let resident = scope.spawn(|| most_resident(&pids, &is_over));
            let flood = scope.spawn(|| self.flood(address));
            let beside = bystander::watch(address, token.as_deref(), self.time);
            let flood = flood.join().unwrap_or_else(|_| Err("a panic".to_owned()));
            is_over.store(true, Ordering::Relaxed);
            (beside, flood, resident.join().unwrap_or_else(|_| Err("a panic".to_owned())))
        });
        let (resident, beside, flood) = (resident?, beside?, flood?);
        Ok(Results {
            alone,
            beside,
            elections: loadgen::term_of(address, token.as_deref())? - term,
            resident,
            flood,
        })
    }

    /// Stores what the flood needs. Returns a token if the quiet client needs one.
    fn prepare(&self, address: SocketAddr) -> Result<Option<String>, String> {
        let (keys, val_size, batch) = match self.flood {
            Flood::Lists => (200_000, 1_000, 100),
            Flood::Watches => (3_000, 10_000, 8),
            Flood::Logins => return nuisance::enable_users(address).map(Some),
            Flood::LargePuts | Flood::SmallPuts | Flood::Connections => return Ok(None),
        };
        let load = Config { keys, val_size, batch, inflight: 4, ..self.load(Op::Load, address) };
        match loadgen::run(&load)?.tally.errors.first_key_value() {
            Some((what, count)) => Err(format!("load: {count} x {what}")),
            None => Ok(None),
        }
    }

    /// Runs the flood, and describes its own results.
    fn flood(&self, address: SocketAddr) -> Result<String, String> {
        let (puts, ranges) = (self.load(Op::Put, address), self.load(Op::Range, address));
        let hold = |_open: nuisance::Connections| {
            std::thread::sleep(self.time);
            "stays open".to_owned()
        };
        let rate = |done: u64, failed: u64| {
            format!("{:.0} calls/s, {failed} errors", done as f64 / self.time.as_secs_f64())
        };
        let config = match self.flood {
            Flood::LargePuts => {
                Config { conns: 8, inflight: 50, val_size: 1_000_000, keys: 10, ..puts }
            }
            Flood::SmallPuts => Config { conns: 100, inflight: 1_000, ..puts },
            Flood::Lists => {
                Config { conns: 100, keys: 200_000, span: 200_000, val_size: 1_000, ..ranges }
            }
            Flood::Watches => return nuisance::stuck_watches(address, PREFIX, 10_000).map(hold),
            Flood::Connections => return nuisance::idle_connections(address, 10_000).map(hold),
            Flood::Logins => {
                let logins = nuisance::log_in(address, 1_000, self.time)?;
                return Ok(rate(logins.succeeded, logins.failed));
            }
        };
        loadgen::run(&config).map(|report| rate(report.tally.counted, report.errors()))
    }

    fn load(&self, op: Op, address: SocketAddr) -> Config {
        let (prefix, duration) = (PREFIX.to_owned(), self.time.as_secs_f64());
        Config { prefix, duration, warmup: 0.0, ..Config::new(op, &[address]) }
    }
}

impl Results {
    fn is_unharmed(&self) -> bool {
        let Experience { errors, lease_error, failed_health_checks, .. } = &self.beside;
        errors.is_empty()
            && lease_error.is_none()
            && *failed_health_checks == 0
            && self.elections == 0
    }

    fn cells(&self) -> String {
        let p99 = |seen: &Experience| format!("{:.1} ms", seen.quantile(0.99).as_secs_f64() * 1e3);
        let Results { alone, beside, elections, resident, flood } = self;
        let errors = match beside.errors.first() {
            Some(first) => format!("{}, such as {first}", beside.errors.len()),
            None => "0".to_owned(),
        };
        format!(
            "{} | {} | {errors} | {} | {elections} | {} | {} MiB | {flood} |",
            p99(alone),
            p99(beside),
            beside.lease_error.as_deref().unwrap_or("kept"),
            beside.failed_health_checks,
            resident >> 20,
        )
    }
}

/// The most resident bytes that one of the processes has until the flood is over.
fn most_resident(pids: &[u32], is_over: &AtomicBool) -> Result<u64, String> {
    let mut most = 0;
    while !is_over.load(Ordering::Relaxed) {
        for pid in pids {
            most = most.max(Usage::of(&[*pid])?.resident);
            if most > RESIDENT_MAX {
                // The process may have ended by itself.
                let _ = Pid::from_raw(*pid as i32).map(|pid| kill_process(pid, Signal::KILL));
                return Err(format!("a member was killed at {} GiB", RESIDENT_MAX >> 30));
            }
        }
        std::thread::sleep(RESIDENT_LOOK);
    }
    Ok(most)
}
