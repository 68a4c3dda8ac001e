//! Measures what a flood on one of three members does to a quiet client of the same member.
//!
//! Each row starts a new cluster. Holdfast gets a memory budget of 256 MiB. The quiet client
//! (`loadgen/bystander.rs`) runs alone first, and then beside the flood. A server that takes more than
//! [`RESIDENT_MAX`] is killed, so that the machine survives.
//!
//! Worked example: `compare overload --rows large-puts --seconds 10`.

mod floods;

use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::Table;
use crate::compare::cluster::{LARGE_QUOTA, Server, Side};
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting, joined};
use crate::loadgen::bystander::{self, Experience};
use crate::loadgen::{self, Usage, nuisance};
use floods::{Flood, Flooding};

const BUDGET_BYTES: u64 = 256 << 20;
const RESIDENT_MAX: u64 = 6 << 30;
const RESIDENT_LOOK: Duration = Duration::from_millis(20);

const FLOODS: [(Flood, &str, &str); 6] = [
    (Flood::LargePuts, "large-puts", "400 puts of 1 MB in flight"),
    (Flood::SmallPuts, "small-puts", "100,000 small puts in flight"),
    (Flood::Lists, "lists", "100 clients that list 200 MB"),
    (Flood::Watches, "watches", "10,000 watches that never read"),
    (Flood::Logins, "logins", "1,000 logins at once"),
    (Flood::Connections, "connections", "10,000 idle connections"),
];

/// Further floods, which run together with [`FLOODS`] if `--control-group` is given.
const FURTHER: [Flood; 4] = [Flood::Ranges, Flood::LongLists, Flood::Deletes, Flood::ManyPuts];

const HEAD: &str = "| flood | on the | server | p99 alone | p99 beside it | errors | lease | elections \
                    | failed health checks | most memory | the flood |\n\
                    |---|---|---|---|---|---|---|---|---|---|---|\n";

/// Floods on one member at the same time.
struct Trial<'a> {
    floods: &'a [Flood],
    group: Option<&'a Path>,
    /// The index of the flooded member among the cluster's endpoints. The leader is the first.
    target: usize,
    server: Server<'a>,
    time: Duration,
}

struct Results {
    alone: Experience,
    beside: Experience,
    elections: u64,
    /// The peak resident bytes of any member during the flood.
    resident: u64,
    flood: String,
}

/// The names for `--rows`.
pub(crate) fn ids() -> impl Iterator<Item = &'static str> {
    FLOODS.iter().map(|(_, id, _)| *id)
}

/// Measures both sides, and prints a table. Returns whether Holdfast's quiet client was unharmed: it
/// got no error, kept its lease, and saw no election and no failed health check.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let group = options.control_group.as_deref();
    let usual = if group.is_some() { 600.0 } else { 30.0 };
    let time = options.time_or(if options.quick { usual / 6.0 } else { usual })?;
    let is_short = options.quick || group.is_some();
    let targets = if is_short { &["leader"][..] } else { &["leader", "follower"] };
    let named = FLOODS.iter().filter(|(_, id, _)| is_named(id, &options.rows));
    let rows = match group {
        Some(_) => vec![(named.map(|(flood, ..)| *flood).chain(FURTHER).collect(), "all at once")],
        None => named.map(|(flood, _, title)| (vec![*flood], *title)).collect(),
    };
    let mut table = Table::new(HEAD, setting);
    for (floods, title) in &rows {
        for (target, role) in targets.iter().enumerate() {
            for server @ Server { side, .. } in setting.servers() {
                let results = Trial { floods, group, target, server, time }.run();
                let is_right =
                    side == Side::Etcd || results.as_ref().is_ok_and(Results::is_unharmed);
                let cells = results.map(|results| results.cells());
                table.push_judged(&[title, role, side.name()], cells, is_right);
            }
        }
    }
    table.finish(options, "overload.md")
}

impl Trial<'_> {
    fn run(&self) -> Result<Results, String> {
        let mut flags = vec![LARGE_QUOTA.to_owned()];
        if self.server.side == Side::Holdfast {
            flags.push(format!("--memory-bytes={BUDGET_BYTES}"));
        }
        if self.group.is_some() {
            // Without compaction, ten minutes of large puts would fill the disk.
            flags.push("--auto-compaction-retention=20s".to_owned());
        }
        let mut cluster = self.server.start_with(3, flags, None)?;
        let (address, pids) = (cluster.endpoints()[self.target], cluster.pids());
        if let Some(list) = self.group.map(|group| group.join("cgroup.procs")) {
            let file = std::fs::File::options().write(true).open(&list);
            let pid = cluster.leader_process().0.to_string();
            let moved = file.and_then(|mut file| file.write_all(pid.as_bytes()));
            moved.map_err(|error| format!("--control-group: {}: {error}", list.display()))?;
        }
        let token =
            self.floods.contains(&Flood::Logins).then(|| nuisance::enable_users(address, None));
        let (token, time) = (token.transpose()?, self.time);
        let token = token.as_deref();
        let spared = cluster.endpoints()[2];
        let floods =
            self.floods.iter().map(|&flood| Flooding { flood, address, spared, token, time });
        floods.clone().try_for_each(|flood| flood.prepare())?;
        let alone = bystander::watch(address, token, (time / 3).min(Duration::from_secs(10)))?;
        let term = loadgen::term_of(address, token)?;
        let is_over = AtomicBool::new(false);
        let (beside, floods, resident) = std::thread::scope(|scope| {
            let resident = scope.spawn(|| most_resident(&pids, &is_over));
            let floods: Vec<_> = floods.map(|flood| scope.spawn(move || flood.run())).collect();
            let beside = bystander::watch(address, token, time);
            let floods: Vec<_> = floods.into_iter().map(joined).collect();
            is_over.store(true, Ordering::Relaxed);
            (beside, floods, joined(resident))
        });
        cluster.check_alive()?;
        let (resident, beside) = (resident?, beside?);
        let flood = floods.into_iter().collect::<Result<Vec<_>, _>>()?.join("; ");
        let elections = loadgen::term_of(address, token)? - term;
        Ok(Results { alone, beside, elections, resident, flood })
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

/// Returns the peak resident bytes of any of the processes until the flood is over.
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
