//! Measures the resources that the members of a cluster use over a long time, with the same rate of
//! calls for both sides.
//!
//! Three members keep 10,000 pods, and compact old revisions every minute. Each *cycle* has 20 s of
//! Kubernetes' calls at 300 a second, 1,000 short leases, 300 new watchers and a scrape of the
//! metrics. Every tenth cycle saves a snapshot, and every fifteenth kills a follower. Both sides
//! run at the same time, because they need little CPU time at this rate.
//!
//! Law: Holdfast fails if a mean of the run's last quarter exceeds that of its second quarter by a tenth,
//! or if it needs more memory than etcd. A shorter run skips some checks of growth, and names them.
//!
//! Worked example: `compare soak --tls --users --archive` takes 80 minutes, and draws `soak-memory.svg`.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::{Table, metrics, right};
use crate::compare::cluster::{Cluster, Server, Side};
use crate::compare::render::chart::{Chart, Series};
use crate::compare::{Options, Setting, disk, joined, write};
use crate::loadgen::{Config, Footprint, Op, Tls, Usage, nuisance};

const SNAPSHOT_CYCLES: usize = 10;
const KILL_CYCLES: usize = 15;

/// Each quantity of a [`Sample`], and the shortest run (in seconds) whose growth is judged. A new
/// member grows during its first minutes. Its disk usage also rises and falls about every twelve
/// minutes, which a short run would mistake for growth.
const CHECKS: [(&str, f64); 5] = [
    ("memory", 1200.0),
    ("disk space", 4800.0),
    ("open files", 1200.0),
    ("threads", 1200.0),
    ("p99", 1200.0),
];

/// The least growth that counts, for each quantity of a [`Sample`]. Smaller ones are noise.
const NOISE: [f64; 5] = [2.0, 2.0, 2.0, 2.0, 1.0];

const HEAD: &str = "| server | quarter | memory, MiB | disk, MiB | open files | threads | p99, ms \
                    | memory that the metrics name |\n|---|---|---|---|---|---|---|---|\n";

/// The resource usage of the cluster's first leader, measured after a cycle.
struct Sample {
    minute: f64,
    /// Its memory, disk space, open files and threads, and the 99th percentile of the cycle's calls.
    values: [f64; 5],
    /// The share of the leader's memory that its metrics do not report as "other", if known.
    named: Option<f64>,
}

struct Soak {
    cluster: Cluster,
    /// The leader and one follower. The other follower is killed now and then.
    endpoints: Vec<SocketAddr>,
    token: Option<String>,
    calls_seconds: f64,
}

/// Measures both sides, and prints a table. Returns whether Holdfast passes (see the law at the top).
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let time = options.time_or(if options.quick { 120.0 } else { 4800.0 })?;
    let seconds = time.as_secs_f64();
    for (quantity, needed) in CHECKS.into_iter().filter(|(_, needed)| seconds < *needed) {
        println!("skipped: the check for growth of {quantity} needs --seconds {needed}");
    }
    let tls = options.tls.then(|| Tls::provide(&setting.certificates)).transpose()?;
    let soaks = setting.servers().map(|server| Soak::start(server, &tls, options));
    let soaks: Vec<Soak> = soaks.collect::<Result<_, _>>()?;
    let runs: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            soaks.into_iter().map(|soak| scope.spawn(move || soak.run(time))).collect();
        threads.into_iter().map(joined).collect()
    });
    // Only Holdfast has an archive, and it may have none.
    let _ = std::fs::remove_dir_all(setting.data.join("archive"));
    let (mut table, mut series, mut etcd_memory) =
        (Table::new(HEAD, setting), Vec::new(), f64::MAX);
    for ((side, _), run) in setting.sides.iter().zip(runs) {
        let Ok(samples) = run.map_err(|what| table.push(&[side.name(), ""], Err(what))) else {
            continue;
        };
        let [second, last] = [1, 3].map(|nth| quarter(&samples, nth));
        let is_right = *side == Side::Etcd
            || (is_steady(second, last, seconds) && means(last)[0] <= etcd_memory);
        table.push(&[side.name(), "second"], Ok(cells(second)));
        table.push_judged(&[side.name(), "last"], Ok(cells(last)), is_right);
        etcd_memory = means(last)[0];
        let points = samples.iter().map(|sample| (sample.minute, sample.values[0])).collect();
        series.push(Series { side: *side, points });
    }
    let title = "Memory of the leader: 10,000 pods, 300 calls a second";
    let chart = Chart { title, x_label: "minutes", y_label: "resident MiB", series };
    write(options, "soak-memory.svg", &chart.linear_svg())?;
    table.finish(options, "soak.md")
}

/// The samples of the `nth` quarter of the run, from 0. `samples` has at least four items.
fn quarter(samples: &[Sample], nth: usize) -> &[Sample] {
    &samples[samples.len() * nth / 4..samples.len() * (nth + 1) / 4]
}

fn means(samples: &[Sample]) -> [f64; 5] {
    let sum = |place: usize| samples.iter().map(|sample| sample.values[place]).sum::<f64>();
    std::array::from_fn(|place| sum(place) / samples.len() as f64)
}

fn is_steady(second: &[Sample], last: &[Sample], seconds: f64) -> bool {
    let (before, after) = (means(second), means(last));
    let mut checked = (0..CHECKS.len()).filter(|nth| seconds >= CHECKS[*nth].1);
    checked.all(|nth| after[nth] - before[nth] <= NOISE[nth].max(before[nth] / 10.0))
}

fn cells(samples: &[Sample]) -> String {
    let named: Option<f64> = samples.iter().map(|sample| sample.named).sum();
    let named = named.map(|sum| format!("{:.0} %", 100.0 * sum / samples.len() as f64));
    let means = means(samples).map(|mean| format!("{mean:.1}")).join(" | ");
    format!("{means} | {} |", named.unwrap_or_default())
}

impl Soak {
    fn start(server: Server<'_>, tls: &Option<Tls>, options: &Options) -> Result<Soak, String> {
        let mut flags = vec!["--auto-compaction-retention=1m".to_owned()];
        if options.archive && server.side == Side::Holdfast {
            let folder = std::path::absolute(server.data.join("archive"));
            let folder = folder.map_err(|error| error.to_string())?;
            flags.push(format!("--archive-url={}", folder.display()));
        }
        let cluster = server.start_with(3, flags, tls.clone())?;
        let (leader, endpoints) = (cluster.endpoints()[0], cluster.endpoints());
        let token =
            options.users.then(|| nuisance::enable_users(leader, tls.as_ref())).transpose()?;
        let (endpoints, calls_seconds) =
            (vec![leader, endpoints[2]], if options.quick { 4.0 } else { 20.0 });
        let soak = Soak { cluster, endpoints, token, calls_seconds };
        right(&Config { batch: 50, ..soak.load(Op::Load).with_pods() })?;
        Ok(soak)
    }

    fn run(mut self, time: Duration) -> Result<Vec<Sample>, String> {
        let (begun, mut samples) = (Instant::now(), Vec::new());
        while begun.elapsed() < time || samples.len() < 4 {
            let p99 = self.cycle(samples.len() + 1)?;
            samples.push(self.sample(begun.elapsed(), p99)?);
        }
        Ok(samples)
    }

    /// Runs one cycle of loads. Returns the 99th percentile latency of its Kubernetes mix.
    fn cycle(&mut self, number: usize) -> Result<Duration, String> {
        let (duration, seed) = (self.calls_seconds, number as u64);
        let pods = self.load(Op::Kubernetes).with_pods();
        let calls = Config { conns: 20, inflight: 8, rate: 300.0, ..pods };
        let report = right(&Config { watchers: 4, prev_kv: true, duration, seed, ..calls })?;
        right(&Config { ttl: 5, calls: Some(1000), conns: 50, ..self.load(Op::LeaseGrant) })?;
        let puts = Config { prefix: "/fan/".into(), keys: 10, rate: 10.0, ..self.load(Op::Put) };
        right(&Config { watchers: 300, watch_conns: 30, duration: duration / 7.0, ..puts })?;
        if number.is_multiple_of(SNAPSHOT_CYCLES) {
            right(&self.load(Op::Snapshot))?;
        }
        if number.is_multiple_of(KILL_CYCLES) {
            let (follower, members) = self.cluster.first_follower();
            members.kill(follower)?;
            members.start(follower)?;
        }
        self.cluster.check_alive().map(|()| report.quantile(0.99))
    }

    fn sample(&self, elapsed: Duration, p99: Duration) -> Result<Sample, String> {
        let ((pid, folder), mib) = (self.cluster.leader_process(), f64::from(1 << 20));
        let resident = Usage::of(&[pid])?.resident as f64;
        let files = std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
        let values = [
            resident / mib,
            disk::bytes_below(&folder) as f64 / mib,
            files as f64,
            Footprint::of(&[pid])?.threads as f64,
            p99.as_secs_f64() * 1e3,
        ];
        // The metrics scraper does not support TLS.
        let other = self.cluster.tls().is_none().then(|| other_memory(self.endpoints[0])).flatten();
        let named = other.map(|other| 1.0 - other / resident);
        Ok(Sample { minute: elapsed.as_secs_f64() / 60.0, values, named })
    }

    fn load(&self, op: Op) -> Config {
        let (tls, token) = (self.cluster.tls().cloned(), self.token.clone());
        Config { tls, token, warmup: 0.0, ..Config::new(op, &self.endpoints) }
    }
}

/// Scrapes a member's metrics, and returns the resident bytes that they report as "other".
fn other_memory(address: SocketAddr) -> Option<f64> {
    let page = metrics(address, Duration::from_secs(10)).ok()?;
    let other =
        |line: &str| line.strip_prefix("holdfast_memory_used_bytes{use=\"other\"} ")?.parse().ok();
    page.lines().find_map(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_of_more_than_a_tenth_is_not_steady() {
        let run = |growth: f64| -> Vec<Sample> {
            let values = |minute: f64| [100.0 + growth * minute, 500.0, 30.0, 9.0, 2.0];
            (0..80)
                .map(f64::from)
                .map(|minute| Sample { minute, values: values(minute), named: None })
                .collect()
        };
        let steady = [0.0, 0.2, 0.3, 11.0]
            .map(run)
            .map(|it| is_steady(quarter(&it, 1), quarter(&it, 3), 4800.0));
        assert_eq!(steady, [true, true, false, false]);
    }

    #[test]
    fn a_run_of_forty_minutes_skips_only_the_check_of_disk_space() {
        let doubled = |nth: usize| {
            let mut values = [100.0; 5];
            let before = [Sample { minute: 15.0, values, named: None }];
            values[nth] *= 2.0;
            is_steady(&before, &[Sample { minute: 35.0, values, named: None }], 2400.0)
        };
        assert_eq!([0, 1, 2, 3, 4].map(doubled), [false, true, false, false, false]);
    }
}
