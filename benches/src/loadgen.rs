//! A load generator for servers with etcd's API. It writes HTTP/2 frames itself, so a call costs
//! the client only a few microseconds, and the results show the server.
//!
//! The number of clients is connections × streams. Every answer is checked: the gRPC status, a
//! growing revision, the key's presence, the bytes of a value that a load generator wrote, and the
//! number of events. One thread drives all its connections with epoll. The loop is closed, or open
//! (`rate`). In an open loop, latency counts from the time at which a request should have been
//! sent. [`null`] is a server that measures the generator itself. Leaves out users.
//!
//! Laws:
//!  1. A slot stands for one client. It carries one call at a time, and starts the next one when
//!     the answer has been checked.
//!  2. Only calls that end inside the measured time are counted; CPU time is read at its two ends.
//!     The pairs and bytes of a range stream are counted as they arrive.
//!  3. Every result that is not a correct answer is an error. Errors are counted by their text.
//!
//! Worked example: `loadgen --op put --conns 16 --inflight 16 --pid 4711`.

mod answers;
pub(crate) mod bystander;
pub(crate) mod copier;
mod http2;
mod listing;
pub(crate) mod nuisance;
pub(crate) mod null;
mod pb;
pub(crate) mod probes;
mod process;
mod ready;
mod report;
mod requests;
mod tally;
mod values;
mod work;
mod worker;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
pub use holdfast_jepsen::harness::Tls;

pub(crate) use process::Footprint;
use process::ThreadTimes;
pub use process::Usage;
pub(crate) use ready::{Status, Writer, status_of, term_of, wait_ready};
pub use report::Report;
pub use tally::{Cell, Kind, Tally};
use values::Pattern;
use worker::Shared;

/// How long the preparation (creating the watches, and reading the keys' revisions page by page)
/// may go without progress.
const PREPARATION: Duration = Duration::from_secs(60);

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Op {
    /// Put keys.
    Put,
    /// Read a key, or `span` keys, linearizably.
    Range,
    /// Read a key, or `span` keys, from the member's own state (serializable).
    RangeSerializable,
    /// Read the whole prefix as one stream, as a Kubernetes API server does when it starts.
    RangeStream,
    /// Compare a key's revision and put it, as Kubernetes does.
    Cas,
    /// Reads and puts; `read-percent` is the share of reads.
    Mixed,
    /// Compare-and-swaps, reads, creations and deletions, and lists, in the shares of `mix`.
    Kubernetes,
    /// Delete keys.
    Delete,
    /// Grant leases.
    LeaseGrant,
    /// Keep one lease alive on each stream.
    LeaseKeepalive,
    /// Put all keys once, `batch` in a transaction.
    Load,
    /// Compact the history at `revision`.
    Compact,
    /// Defragment the database.
    Defragment,
    /// Download a snapshot of the database.
    Snapshot,
}

/// The settings of a run.
#[derive(Clone, Debug, Parser)]
#[command(name = "loadgen", about = "conns × inflight clients of a server that speaks etcd's API")]
pub struct Config {
    /// What the clients do.
    #[arg(long, value_enum, default_value = "put")]
    pub op: Op,
    /// Servers; connections go round-robin.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    pub endpoints: Vec<SocketAddr>,
    /// Connections.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub conns: u16,
    /// Calls under way on each connection.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub inflight: u16,
    /// Threads of the generator; at most one per connection.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub threads: u16,
    /// Seconds that are measured.
    #[arg(long, default_value_t = 5.0)]
    pub duration: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 1.0)]
    pub warmup: f64,
    /// End after this many calls, without a warm-up, instead of after `duration`.
    #[arg(long)]
    pub calls: Option<u64>,
    /// Calls a second in an open loop; 0 is a closed loop. A call waits while conns × inflight
    /// calls are under way, and that wait counts as latency.
    #[arg(long, default_value_t = 0.0)]
    pub rate: f64,
    /// Keys to choose from.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: u64,
    /// Bytes of a key, its prefix included.
    #[arg(long, default_value_t = 32)]
    pub key_size: usize,
    /// Bytes of a value.
    #[arg(long, default_value_t = 256)]
    pub val_size: usize,
    /// If above `val-size`, value sizes vary from `val-size` up to this many bytes.
    #[arg(long, default_value_t = 0)]
    pub val_max: usize,
    /// Make the values similar, so that blocks of them compress about as well as pods.
    #[arg(long)]
    pub alike: bool,
    /// Prefix of the keys.
    #[arg(long, default_value = "/bench/")]
    pub prefix: String,
    /// Take the keys in their order instead of at random.
    #[arg(long)]
    pub sequential: bool,
    /// Name the keys like pods in a hundred namespaces.
    #[arg(long)]
    pub pods: bool,
    /// Keys that a range covers.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub span: u64,
    /// Ranges ask only for the count.
    #[arg(long)]
    pub count_only: bool,
    /// Share of reads in `mixed`.
    #[arg(long, default_value_t = 80)]
    pub read_percent: u64,
    /// Shares of swaps, reads, creations and deletions, and pages of lists in `kubernetes`.
    #[arg(long, value_delimiter = ',', default_value = "64,30,5,1")]
    pub mix: Vec<u64>,
    /// Watches that are open during the calls.
    #[arg(long, default_value_t = 0)]
    pub watchers: usize,
    /// Connections for the watches; 0 means one per hundred watches.
    #[arg(long, default_value_t = 0)]
    pub watch_conns: usize,
    /// Watch this prefix instead of the prefix of the keys.
    #[arg(long)]
    pub watch_prefix: Option<String>,
    /// Watches ask for the previous pair.
    #[arg(long)]
    pub prev_kv: bool,
    /// Seconds after which the watches move to new connections, and resume there; 0 is never.
    #[arg(long, default_value_t = 0.0)]
    pub reconnect: f64,
    /// Keys in a transaction of `load`.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    pub batch: u64,
    /// The TTL of each lease, in seconds.
    #[arg(long, default_value_t = 3600)]
    pub ttl: u64,
    /// Revision at which `compact` compacts.
    #[arg(long, default_value_t = 0)]
    pub revision: i64,
    /// Make `compact` wait until the old revisions are physically removed.
    #[arg(long)]
    pub physical: bool,
    /// Seed for the random choice of keys.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Process ids of the servers, to measure their CPU time, memory and disk writes.
    #[arg(long = "pid", value_delimiter = ',')]
    pub pids: Vec<u32>,
    /// Speak TLS, with the files ca.crt, own.crt and own.key of this folder.
    #[arg(long, value_name = "FOLDER", value_parser = |folder: &str| Tls::read(folder))]
    pub tls: Option<Tls>,
    /// The token of a login, which all calls carry.
    #[arg(long)]
    pub token: Option<String>,
    /// Keep the count and the worst latency of each tenth of a second.
    #[arg(long)]
    pub timeline: bool,
}

impl Config {
    /// A run with defaults.
    pub fn new(op: Op, endpoints: &[SocketAddr]) -> Config {
        Config { op, endpoints: endpoints.to_vec(), ..Config::parse_from(["loadgen"]) }
    }

    /// The number of calls that ends the run. `None` if the run ends after a time.
    fn total(&self) -> Option<u64> {
        match self.op {
            Op::Load => Some(self.keys.div_ceil(self.batch)),
            Op::Compact | Op::Defragment | Op::Snapshot => Some(1),
            _ => self.calls,
        }
    }

    fn mix(&self) -> [u64; 4] {
        std::array::from_fn(|nth| self.mix.get(nth).copied().unwrap_or(0))
    }

    fn events_expected(&self, changes: u64) -> u64 {
        if self.watch_prefix.is_some() { 0 } else { changes * self.watchers as u64 }
    }

    /// Whether the measurement can start: all watches exist, and the threads know the keys'
    /// revisions if they need them.
    fn is_prepared(&self, shared: &Shared, threads: usize) -> bool {
        let learns = matches!(self.op, Op::Cas | Op::Kubernetes);
        shared.watching.load(Relaxed) >= self.watchers
            && (!learns || shared.learned.load(Relaxed) >= threads)
    }
}

/// Runs the load and measures it.
///
/// # Errors
/// A server that cannot be reached or prepared, or a system that has no epoll or /proc.
pub fn run(config: &Config) -> Result<Report, String> {
    run_and_announce(config, || {})
}

/// Like [`run`], and calls `announce` when the measured time begins. So another load can begin at
/// that moment, however long the preparation takes.
///
/// # Errors
/// As [`run`].
pub(crate) fn run_and_announce(config: &Config, announce: impl FnOnce()) -> Result<Report, String> {
    if config.endpoints.is_empty() || config.prefix.is_empty() {
        return Err("endpoints and prefix may not be empty".to_owned());
    }
    let threads = usize::from(config.threads.min(config.conns));
    let pattern = Pattern::of(config);
    let shared = Shared::default();
    std::thread::scope(|scope| {
        let start = |thread| {
            let (shared, pattern) = (&shared, &pattern);
            scope.spawn(move || worker::run(config, shared, pattern, (thread, threads)))
        };
        let handles: Vec<_> = (0..threads).map(start).collect();
        let before = time_run(config, &shared, threads, announce);
        let parts: Result<Vec<_>, _> = handles.into_iter().map(|it| it.join()).collect();
        let mut tally = Tally::default();
        // The error of the last thread is reported.
        for part in parts.map_err(|_| "a thread of the generator panicked")?.into_iter().rev() {
            tally.add(part?);
        }
        let Timed { begin, usage, after, threads } = before?;
        let after = after.map_or_else(|| Usage::of(&config.pids), Ok)?;
        let seconds = match config.total() {
            None => config.duration,
            Some(_) => tally.last.saturating_sub(begin).max(1) as f64 / 1e9,
        };
        let mut report = Report::new(config, tally, seconds, after.since(&usage));
        report.thread_seconds = threads;
        let expected = config.events_expected(shared.changes.load(Relaxed));
        report.check_events(shared.events.load(Relaxed), expected);
        Ok(report)
    })
}

/// The start of the measured time, and the resource counters at its start and at its end.
struct Timed {
    begin: u64,
    usage: Usage,
    /// `None` if the run ends after a number of calls instead of a duration.
    after: Option<Usage>,
    threads: BTreeMap<String, f64>,
}

/// Starts the measured time when everything is prepared, and reads the counters at its start and
/// end.
fn time_run(
    config: &Config,
    shared: &Shared,
    threads: usize,
    announce: impl FnOnce(),
) -> Result<Timed, String> {
    let timed = wait_prepared(config, shared, threads).and_then(|()| {
        let warmup = if config.total().is_some() { 0.0 } else { config.warmup };
        let begin = now_ns() + seconds(warmup).as_nanos() as u64;
        shared.begin.store(begin.max(1), Relaxed);
        std::thread::sleep(seconds(warmup));
        announce();
        let usage = Usage::of(&config.pids)?;
        let threads = ThreadTimes::of(&config.pids);
        if config.total().is_some() {
            return Ok(Timed { begin, usage, after: None, threads: BTreeMap::new() });
        }
        std::thread::sleep(seconds(config.duration));
        let after = Some(Usage::of(&config.pids)?);
        Ok(Timed { begin, usage, after, threads: ThreadTimes::of(&config.pids).since(&threads) })
    });
    if timed.is_err() {
        shared.broken.store(true, Relaxed);
    }
    timed
}

fn wait_prepared(config: &Config, shared: &Shared, threads: usize) -> Result<(), String> {
    let (mut pages, mut progressed) = (0, Instant::now());
    while !config.is_prepared(shared, threads) {
        if shared.pages.load(Relaxed) > pages {
            (pages, progressed) = (shared.pages.load(Relaxed), Instant::now());
        }
        if shared.broken.load(Relaxed) || progressed.elapsed() > PREPARATION {
            return Err(format!(
                "not prepared: {} of {} watches, {} of {threads} threads know the keys",
                shared.watching.load(Relaxed),
                config.watchers,
                shared.learned.load(Relaxed),
            ));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// The size of share `nth` when `whole` is divided into `parts` shares.
fn share(whole: usize, (nth, parts): (usize, usize)) -> usize {
    whole / parts + usize::from(nth < whole % parts)
}

/// The monotonic clock, the same in all processes.
fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}
