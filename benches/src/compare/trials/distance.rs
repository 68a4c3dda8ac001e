//! Measures how many round trips a client waits beside its member, when three members are far apart.
//!
//! A relay delays the packets between the members, so TCP's windows count. Clients are not delayed.
//!
//! Worked example: `compare distance --rows 2ms,40ms`.

use std::time::{Duration, Instant};

use super::{Table, right};
use crate::compare::cluster::{Cluster, Server};
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting, joined};
use crate::loadgen::{self, Config, Op};

pub(crate) const IDS: [&str; 5] = ["1ms", "2ms", "10ms", "40ms", "150ms"];

const HEAD: &str = "Round trips at the leader; at a follower. Medians, unless the column says otherwise.\n\n\
                    | round trip | server | put | read | renewal | 2,000 puts/s | 2,000 reads/s \
                    | p99 of 5,000 mixed calls/s | event at a follower | snapshot of 100 MB |\n\
                    |---|---|---|---|---|---|---|---|---|---|\n";

/// The operation, its calls a second or 0 for a lone client, and the quantile that the table shows.
const LOADS: [(Op, f64, f64); 6] = [
    (Op::Put, 0.0, 0.5),
    (Op::Range, 0.0, 0.5),
    (Op::LeaseKeepalive, 0.0, 0.5),
    (Op::Put, 2_000.0, 0.5),
    (Op::Range, 2_000.0, 0.5),
    (Op::Mixed, 5_000.0, 0.99),
];

const KEYS: u64 = 1_000;
const SNAPSHOT_VALUE_BYTES: usize = 100_000;

/// Measures both sides, and prints a table. Returns whether all runs were free of errors.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let (mut table, least) = (Table::new(HEAD, setting), options.time_or(2.0)?);
    for id in IDS.into_iter().filter(|id| is_named(id, &options.rows)) {
        let ms = id.trim_end_matches("ms").parse().expect("the names above are times");
        let round_trip = Duration::from_millis(ms);
        for server in setting.servers() {
            let trial = Trial { server, round_trip, time: least.max(round_trip * 20) };
            // The thread ends in the members' network namespace.
            let cells = std::thread::scope(|scope| joined(scope.spawn(|| trial.measure())));
            table.push(&[&format!("{ms} ms"), server.side.name()], cells);
        }
    }
    table.finish(options, "distance.md")
}

struct Trial<'a> {
    server: Server<'a>,
    round_trip: Duration,
    /// The length of each load.
    time: Duration,
}

impl Trial<'_> {
    fn measure(&self) -> Result<String, String> {
        let (waits, event) = self.on_cluster(&[], |cluster| {
            let members = &cluster.endpoints()[..2];
            right(&Config { keys: KEYS, ..Config::new(Op::Load, members) })?;
            let mut waits = String::new();
            for (op, rate, quantile) in LOADS {
                let [leader, follower] = [0, 1].map(|at| {
                    let report = right(&self.load(Config::new(op, &members[at..=at]), rate));
                    report.map(|report| self.round_trips(report.quantile(quantile)))
                });
                waits += &format!("{:.2}; {:.2} | ", leader?, follower?);
            }
            // The watch gets the second connection, and so the follower.
            let watched = Config { watchers: 1, ..self.load(Config::new(Op::Put, members), 0.0) };
            Ok((waits, self.round_trips(right(&watched)?.event_quantile(0.5))))
        })?;
        let flags = ["--snapshot-count=50", "--snapshot-catchup-entries=5"];
        let transfer = self.on_cluster(&flags, time_snapshot)?.as_secs_f64();
        Ok(format!("{waits}{event:.2} | {transfer:.1} s |"))
    }

    fn on_cluster<T>(
        &self,
        flags: &[&str],
        work: impl FnOnce(&mut Cluster) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut cluster = self.server.place(3, flags.iter().map(ToString::to_string).collect())?;
        let _relay = cluster.delay_peers(self.round_trip)?;
        cluster.restart()?;
        work(&mut cluster)
    }

    fn load(&self, calls: Config, rate: f64) -> Config {
        let (conns, inflight) = if rate > 0.0 { (16, 256) } else { (1, 1) };
        let duration = self.time.as_secs_f64();
        Config { keys: KEYS, rate, conns, inflight, duration, warmup: duration / 3.0, ..calls }
    }

    fn round_trips(&self, time: Duration) -> f64 {
        time.div_duration_f64(self.round_trip)
    }
}

/// The time from the start of a follower that has missed all writes to its first linearizable read.
fn time_snapshot(cluster: &mut Cluster) -> Result<Duration, String> {
    let [leader, follower] = [0, 1].map(|nth| cluster.endpoints()[nth]);
    let (at, members) = cluster.first_follower();
    members.kill(at)?;
    let puts = Config { sequential: true, keys: KEYS, ..Config::new(Op::Put, &[leader]) };
    right(&Config {
        calls: Some(KEYS),
        val_size: SNAPSHOT_VALUE_BYTES,
        inflight: 16,
        ..puts.clone()
    })?;
    // Both servers need further writes, and time for a checkpoint, to drop the log that has the large values.
    right(&Config { rate: 100.0, duration: 4.0, prefix: "/small/".to_owned(), ..puts })?;
    let begun = Instant::now();
    members.start(at)?;
    loadgen::wait_ready(follower, None, Duration::from_secs(300))?;
    Ok(begun.elapsed())
}
