//! Defines the rows of `compare million`, and measures them on one side.
//!
//! Laws:
//!  1. The cluster's processes are halted between runs, also after a run that failed.
//!  2. Each member streams all pods once before a run of the Kubernetes mix, because API servers
//!     list everything when they start. This also reads back the files that the other side has
//!     pushed out of the page cache. The rows `paced`, `loaded` and `start` leave this out.
//!  3. Wrong and missing answers do not end a run of the mix. They are reported beside its numbers.

use std::net::SocketAddr;
use std::sync::mpsc;

use rustix::process::Signal;

use super::super::cluster::{Cluster, Server};
use super::super::disk;
use crate::loadgen::{self, Config, Kind, Op, Report, Usage};

/// Operations a second of the open loop, on one member and on three.
const RATE_ONE: f64 = 14_000.0;
const RATE_THREE: f64 = 8_000.0;

/// The maximum calls in flight on each of the eight connections of an open loop. This covers a
/// stall of 70 ms at the higher rate, so the client queues no call behind a slow list.
const INFLIGHT_OPEN: u16 = 128;

/// API servers that start at once.
const STREAMS: u16 = 30;

/// A number that a row measures: its name in JSON, and its title in the table.
type Quantity = (&'static str, &'static str);

pub(super) struct Row {
    /// The name on the command line.
    pub id: &'static str,
    pub title: &'static str,
    pub members: &'static [usize],
    pub is_open_loop: bool,
    pub quantities: &'static [Quantity],
    measure: fn(&mut Store) -> Result<Measured, String>,
}

const RATE: Quantity = ("per_second", "operations a second");
const SWAP_P99: Quantity = ("swap_p99_ms", "swap p99, ms");
const LIST_P50: Quantity = ("list_p50_ms", "list page p50, ms");
const LIST_P99: Quantity = ("list_p99_ms", "list page p99, ms");
const CPU: Quantity = ("cpu_us", "CPU an operation, us");
const WRITTEN: Quantity = ("written_bytes", "written an operation, B");
const RESIDENT: Quantity = ("resident_mib", "resident memory, MiB");
const ERRORS: Quantity = ("errors", "errors");

/// The quantities of a run of the Kubernetes mix, in the order of [`of_mix`].
const MIX: &[Quantity] = &[RATE, SWAP_P99, LIST_P50, LIST_P99, CPU, WRITTEN, RESIDENT, ERRORS];

/// All rows, in the order in which they run. The cold start comes early, because both sides still
/// have nearly the same data then.
pub(super) const ROWS: [Row; 7] = [
    Row {
        id: "paced",
        title: "Kubernetes mix at 200/s, which both sides can answer",
        members: &[1],
        is_open_loop: true,
        quantities: MIX,
        measure: paced,
    },
    Row {
        id: "loaded",
        title: "The closed loop without a warm-up by a RangeStream",
        members: &[1],
        is_open_loop: false,
        quantities: MIX,
        measure: loaded,
    },
    Row {
        id: "cold",
        title: "Restart with an empty page cache, then two RangeStreams over all pods",
        members: &[1],
        is_open_loop: false,
        quantities: &[
            ("read_s", "limit: a sequential read of the files, s"),
            ("ready_s", "to the first linearizable read, s"),
            ("cold_s", "first stream, s"),
            ("cold_peak_mib", "peak resident memory until its end, MiB"),
            ("warm_s", "second stream, s"),
            ("warm_peak_mib", "peak resident memory until its end, MiB"),
        ],
        measure: cold,
    },
    Row {
        id: "start",
        title: "The open loop from 5 s after a restart with an empty page cache",
        members: &[1],
        is_open_loop: true,
        quantities: MIX,
        measure: start,
    },
    Row {
        id: "closed",
        title: "Kubernetes mix, 4 watchers, closed loop of 64 clients",
        members: &[1],
        is_open_loop: false,
        quantities: MIX,
        measure: closed,
    },
    Row {
        id: "open",
        title: "Kubernetes mix, 4 watchers, open loop of 14,000/s (8,000/s on three members)",
        members: &[1, 3],
        is_open_loop: true,
        quantities: MIX,
        measure: open,
    },
    Row {
        id: "streams",
        title: "30 RangeStreams at once beside the open loop of 14,000/s",
        members: &[1],
        is_open_loop: true,
        quantities: &[
            ("alone_swap_p99_ms", "swap p99 without the streams, ms"),
            ("swap_p99_ms", "swap p99 beside the streams, ms"),
            ("slowdown", "beside / without"),
            ("per_second", "operations a second beside the streams"),
            ("streamed_mb_per_second", "streamed, MB/s"),
            RESIDENT,
            ERRORS,
        ],
        measure: streams,
    },
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub members: usize,
    pub objects: u64,
    pub seconds: f64,
}

pub(super) struct Measured {
    /// A value for each quantity of the row. A latency is `None` if no such call ended in time.
    pub values: Vec<Option<f64>>,
    /// Wrong or missing answers, each kind once.
    pub errors: Vec<String>,
}

pub(super) struct Store {
    cluster: Cluster,
    size: Size,
    runs: u64,
}

impl Store {
    /// Starts a cluster, loads the pods, and halts it.
    pub(super) fn load(server: Server<'_>, size: Size) -> Result<Store, String> {
        let store = Store { cluster: server.start_large(size.members)?, size, runs: 0 };
        let load = Config { conns: 2, inflight: 4, ..store.config(Op::Load) };
        without_errors(&load).map_err(|what| format!("load: {what}"))?;
        store.cluster.halt()?;
        Ok(store)
    }

    pub(super) fn measure(&mut self, row: &Row) -> Result<Measured, String> {
        self.cluster.check_alive()?;
        self.cluster.go_on()?;
        // Members that were halted may first elect a leader. `restart` waits for that.
        let measured = self.cluster.restart().and_then(|_| (row.measure)(self));
        let halted = self.cluster.halt();
        self.cluster.check_alive().and(halted).and(measured)
    }

    fn config(&self, op: Op) -> Config {
        let Size { objects: keys, seconds: duration, .. } = self.size;
        let pods = Config::new(op, self.cluster.endpoints()).with_pods();
        Config { keys, duration, warmup: duration / 3.0, pids: self.cluster.pids(), ..pods }
    }

    fn closed_loop(&mut self) -> Config {
        // Each run has a seed of its own. Otherwise it would read the pods that the run before it
        // has just brought into the caches.
        self.runs += 1;
        let seed = self.runs;
        let config = self.config(Op::Kubernetes);
        Config { conns: 8, inflight: 8, watchers: 4, prev_kv: true, reconnect: 1.0, seed, ..config }
    }

    fn open_loop(&mut self) -> Config {
        let rate = if self.size.members == 1 { RATE_ONE } else { RATE_THREE };
        Config { rate, inflight: INFLIGHT_OPEN, ..self.closed_loop() }
    }

    /// Streams all pods from one member. Returns the seconds that it took.
    fn stream_from(&self, member: SocketAddr) -> Result<f64, String> {
        let config =
            Config { endpoints: vec![member], calls: Some(1), ..self.config(Op::RangeStream) };
        Ok(without_errors(&config).map_err(|what| format!("stream: {what}"))?.seconds)
    }

    /// Streams all pods from each member, as API servers do when they start (law 2).
    fn stream_from_each(&self) -> Result<(), String> {
        self.cluster.endpoints().iter().try_for_each(|member| self.stream_from(*member).map(drop))
    }
}

fn paced(store: &mut Store) -> Result<Measured, String> {
    Ok(of_mix(&loadgen::run(&Config { rate: 200.0, ..store.open_loop() })?))
}

fn loaded(store: &mut Store) -> Result<Measured, String> {
    Ok(of_mix(&loadgen::run(&store.closed_loop())?))
}

fn cold(store: &mut Store) -> Result<Measured, String> {
    store.cluster.stop(Signal::TERM)?;
    let read = disk::read_below(store.cluster.folder())?;
    disk::evict_below(store.cluster.folder())?;
    let mut values = vec![Some(read.as_secs_f64()), Some(store.cluster.restart()?.as_secs_f64())];
    for _ in ["cold", "warm"] {
        values.push(Some(store.stream_from(store.cluster.endpoints()[0])?));
        values.push(Some(mib(Usage::of(&store.cluster.pids())?.resident_peak)));
    }
    Ok(Measured { values, errors: Vec::new() })
}

fn start(store: &mut Store) -> Result<Measured, String> {
    store.cluster.stop(Signal::TERM)?;
    disk::evict_below(store.cluster.folder())?;
    store.cluster.restart()?;
    Ok(of_mix(&loadgen::run(&Config { warmup: 5.0, ..store.open_loop() })?))
}

fn closed(store: &mut Store) -> Result<Measured, String> {
    store.stream_from_each()?;
    Ok(of_mix(&loadgen::run(&store.closed_loop())?))
}

fn open(store: &mut Store) -> Result<Measured, String> {
    store.stream_from_each()?;
    Ok(of_mix(&loadgen::run(&store.open_loop())?))
}

/// Runs the open loop alone, and then beside the streams. The streams begin and end with the
/// measured time. A stream that is complete earlier begins again.
fn streams(store: &mut Store) -> Result<Measured, String> {
    store.stream_from_each()?;
    let alone = loadgen::run(&store.open_loop())?;
    store.stream_from_each()?;
    let listers = Config { conns: STREAMS, warmup: 0.0, ..store.config(Op::RangeStream) };
    let mix = store.open_loop();
    let (start, started) = mpsc::channel();
    let (beside, streamed) = std::thread::scope(|scope| {
        let streamed = scope.spawn(move || {
            started.recv().map_err(|_| "the open loop did not start".to_owned())?;
            loadgen::run(&listers)
        });
        // The result of `send` is not needed: `join` reports a thread that has ended.
        (loadgen::run_and_announce(&mix, move || _ = start.send(())), streamed.join())
    });
    let (beside, streamed) = (beside?, streamed.map_err(|_| "the streams' thread panicked")??);
    let (p99_alone, p99) = (ms(&alone, Kind::Swap, 0.99), ms(&beside, Kind::Swap, 0.99));
    let reports =
        [("without streams", &alone), ("beside streams", &beside), ("streams", &streamed)];
    let errors = reports.iter().flat_map(|(name, report)| {
        errors_of(report).into_iter().map(move |what| format!("{name}: {what}"))
    });
    let values = vec![
        p99_alone,
        p99,
        p99.zip(p99_alone).map(|(beside, alone)| beside / alone),
        Some(beside.per_second()),
        Some(streamed.bytes_per_second() / 1e6),
        Some(mib(beside.usage.resident)),
        Some(reports.iter().map(|(_, report)| error_count(report)).sum()),
    ];
    Ok(Measured { values, errors: errors.collect() })
}

/// Extracts the quantities of [`MIX`] from a report.
fn of_mix(report: &Report) -> Measured {
    let calls = report.tally.counted;
    let each = |total: f64| (calls > 0).then(|| total / calls as f64);
    let values = vec![
        Some(report.per_second()),
        ms(report, Kind::Swap, 0.99),
        ms(report, Kind::List, 0.5),
        ms(report, Kind::List, 0.99),
        each(report.usage.cpu * 1e6),
        each(report.usage.written as f64),
        Some(mib(report.usage.resident)),
        Some(error_count(report)),
    ];
    Measured { values, errors: errors_of(report) }
}

/// Runs a load. Fails if an answer was wrong.
fn without_errors(config: &Config) -> Result<Report, String> {
    let report = loadgen::run(config)?;
    errors_of(&report).into_iter().next().map_or(Ok(report), Err)
}

fn errors_of(report: &Report) -> Vec<String> {
    let mut errors = report.complaints(true);
    if report.tally.counted == 0 && report.tally.pairs == 0 {
        errors.push("no answer came inside the measured time".to_owned());
    }
    errors
}

fn error_count(report: &Report) -> f64 {
    (report.errors() + report.tally.misses) as f64
}

fn ms(report: &Report, kind: Kind, share: f64) -> Option<f64> {
    report.quantile_of(kind, share).map(|latency| latency.as_secs_f64() * 1e3)
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
