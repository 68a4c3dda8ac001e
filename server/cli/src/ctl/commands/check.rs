//! The commands `check perf` and `check datascale`, which test a cluster with a load of puts.
//!
//! Unlike etcdctl, these commands draw no progress bar. Laws: 1. the workloads, the criteria and
//! the output are etcdctl's; 2. a key prefix that is in use is refused, and the written keys are
//! deleted at the end; 3. the rate catches up after a delay by a coarse timer, but not after a
//! delay by busy connections.
//!
//! Worked example: `check perf` makes 150 puts per second for a minute over 50 connections. It
//! prints `PASS` if more than 135 per second were answered, each within half a second, and the
//! standard deviation of their latency is at most 100 ms.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_client::client::{DEADLINE, Failure, error_text};
use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_client::secure::Secure;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_settings::go_notation;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::kv::under;
use crate::ctl::client::Client;
use crate::ctl::settings::Settings;
use crate::ctl::{Session, say};

/// The workload of `check perf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// Puts per second.
    pub limit: u32,
    /// Connections.
    pub clients: usize,
    pub time: Duration,
}

/// The workload of `check datascale`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scale {
    /// Key-value pairs.
    pub limit: u64,
    /// Connections.
    pub clients: usize,
}

#[derive(Clone, Debug, Default)]
pub struct Stats {
    /// The latency of each answered put, in seconds.
    pub latencies: Vec<f64>,
    /// The texts of errors, and how often each came.
    pub errors: BTreeMap<String, u64>,
    /// The time from the start of the first put to the end of the last.
    pub total: Duration,
}

pub fn rate(name: &str) -> Result<Rate, Exit> {
    let (limit, clients) = of_size(name, [(150, 50), (1000, 200), (8000, 500), (15_000, 1000)])?;
    Ok(Rate { limit, clients, time: Duration::from_secs(60) })
}

pub fn scale(name: &str) -> Result<Scale, Exit> {
    let sizes = [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1000)];
    let (limit, clients) = of_size(name, sizes)?;
    Ok(Scale { limit, clients })
}

fn of_size<T: Copy>(name: &str, sizes: [T; 4]) -> Result<T, Exit> {
    match name {
        "s" | "small" => Ok(sizes[0]),
        "m" | "medium" => Ok(sizes[1]),
        "l" | "large" => Ok(sizes[2]),
        "xl" | "xLarge" => Ok(sizes[3]),
        _ => Err(Exit::new(Exit::BAD_FEATURE, format!("unknown load option {name}"))),
    }
}

pub async fn perf(mut session: Session) -> Result<(), Exit> {
    let rate = rate(session.invocation.flags.text("load"))?;
    let settings = Settings::of(&mut session).await?;
    let prefix = session.invocation.flags.bytes("prefix").to_vec();
    let clients = connect(&settings, rate.clients).await?;
    let quoted = String::from_utf8_lossy(&prefix).into_owned();
    unused(&clients[0], &prefix, &format!("'etcdctl del --prefix {quoted}'")).await?;
    let stats = put_at(&clients, &prefix, rate).await;
    // As in etcdctl, the verdict is printed even if the cleanup fails.
    match remove(&clients[0], &prefix).await {
        Ok(revision) => tidy(&session, &settings, &clients[0], revision).await?,
        Err(why) => {
            say(format!("FAIL: Cleanup failed during key deletion: ERROR({why})\n").as_bytes())?;
            tidy(&session, &settings, &clients[0], None).await?;
        }
    }
    let (lines, passed) = verdict(&stats, rate.limit);
    say(lines.as_bytes())?;
    if passed { Ok(()) } else { Err(Exit::silent(Exit::ERROR)) }
}

pub async fn datascale(mut session: Session) -> Result<(), Exit> {
    let Scale { limit, clients } = scale(session.invocation.flags.text("load"))?;
    let settings = Settings::of(&mut session).await?;
    let prefix = session.invocation.flags.bytes("prefix").to_vec();
    let clients = connect(&settings, clients).await?;
    let quoted = String::from_utf8_lossy(&prefix).into_owned();
    unused(&clients[0], &prefix, &format!("etcdctl del --prefix {quoted}")).await?;
    let endpoint = settings.endpoints.first().cloned().unwrap_or_default();
    let before = resident(&settings, &endpoint, "before").await?;
    let line = format!(
        "Start data scale check for work load [{limit} key-value pairs, {PAIR_BYTES} bytes per \
         key-value, {} concurrent clients].\n",
        clients.len()
    );
    say(line.as_bytes())?;
    let stats = measure(&clients, &prefix, Pace::all(limit), SCALE).await;
    let after = resident(&settings, &endpoint, "after").await?;
    let revision = remove(&clients[0], &prefix).await.map_err(Exit::error)?;
    tidy(&session, &settings, &clients[0], revision).await?;
    if !stats.errors.is_empty() {
        say(failures(&stats).as_bytes())?;
        return Err(Exit::silent(Exit::ERROR));
    }
    let used = (after - before) / (1 << 20) as f64;
    say(format!("PASS: Approximate system memory used : {used:.2} MB.\n").as_bytes())
}

/// The lines with the verdict, and whether all criteria are met.
pub fn verdict(stats: &Stats, limit: u32) -> (String, bool) {
    let count = stats.latencies.len() as f64;
    let per_second = count / stats.total.as_secs_f64();
    let mean = stats.latencies.iter().sum::<f64>() / count;
    let slowest = stats.latencies.iter().copied().fold(0.0, f64::max);
    let squares = stats.latencies.iter().map(|latency| (latency - mean) * (latency - mean));
    let deviation = (squares.sum::<f64>() / count).sqrt();
    let shown = per_second as u64 + 1;
    let (mut lines, mut passed) = (failures(stats), stats.errors.is_empty());
    let mut report = |holds: bool, good: String, bad: String| {
        lines.push_str(if holds { &good } else { &bad });
        passed &= holds;
    };
    report(
        per_second / f64::from(limit) > 0.9,
        format!("PASS: Throughput is {shown} writes/s\n"),
        format!("FAIL: Throughput too low: {shown} writes/s\n"),
    );
    report(
        slowest <= 0.5,
        format!("PASS: Slowest request took {slowest:.6}s\n"),
        format!("Slowest request took too long: {slowest:.6}s\n"),
    );
    // If no put was answered, the deviation is NaN, which etcdctl prints as a pass.
    report(
        deviation.is_nan() || deviation <= 0.1,
        format!("PASS: Stddev is {deviation:.6}s\n"),
        format!("Stddev too high: {deviation:.6}s\n"),
    );
    lines.push_str(if passed { "PASS\n" } else { "FAIL\n" });
    (lines, passed)
}

fn failures(stats: &Stats) -> String {
    if stats.errors.is_empty() {
        return String::new();
    }
    let line = |(text, count): (&String, &u64)| format!("FAIL: ERROR({text}) -> {count}\n");
    let lines: String = stats.errors.iter().map(line).collect();
    format!("FAIL: too many errors\n{lines}")
}

async fn connect(settings: &Settings, count: usize) -> Result<Vec<Client>, Exit> {
    let mut clients = vec![settings.connect().await?];
    for _ in 1..count {
        clients.push(clients[0].connect_again().await?);
    }
    Ok(clients)
}

/// Fails if any key has this prefix. `remedy` is the command that deletes such keys.
async fn unused(client: &Client, prefix: &[u8], remedy: &str) -> Result<(), Exit> {
    let (key, range_end) = under(prefix);
    let request = pb::RangeRequest { key, range_end, limit: 1, ..Default::default() };
    let found = client.restarted().ask(&method::RANGE, &request).await?;
    if found.kvs.is_empty() {
        return Ok(());
    }
    let prefix = go_notation::quote_bytes(prefix);
    let text = format!("prefix {prefix} has keys. Delete with {remedy} first");
    Err(Exit::new(Exit::INVALID_INPUT, text))
}

/// Makes puts at a rate until the time is up or the user interrupts them.
pub async fn put_at(clients: &[Client], prefix: &[u8], rate: Rate) -> Stats {
    measure(clients, prefix, Pace::paced(rate.limit, rate.time), RATE).await
}

/// The lengths of keys, without the prefix, and of values.
type Sizes = (usize, usize);

const RATE: Sizes = (256, 1024);
const SCALE: Sizes = (512, 512);

/// The size of a key-value pair, as the output reports it.
const PAIR_BYTES: usize = SCALE.0 + SCALE.1;

#[derive(Debug)]
struct Pace {
    next: Instant,
    interval: Duration,
    end: Option<Instant>,
    left: u64,
}

impl Pace {
    fn paced(limit: u32, time: Duration) -> Pace {
        let interval = Duration::from_secs(1) / limit;
        let pace = Pace::all(u64::MAX);
        Pace { interval, end: Some(pace.next + time), ..pace }
    }

    fn all(count: u64) -> Pace {
        let (next, interval) = (Instant::now(), Duration::ZERO);
        Pace { next, interval, end: None, left: count }
    }

    /// The time of the next put, and a number for its key; `None` after the last put.
    fn take(&mut self) -> Option<(Instant, u64)> {
        let due = self.next.max(Instant::now() - COARSE);
        let over = self.end.is_some_and(|end| due >= end);
        if over || self.left == 0 {
            return None;
        }
        self.left -= 1;
        self.next = due + self.interval;
        Some((due, rand::random::<u64>() >> 1))
    }
}

/// How late a timer can be.
const COARSE: Duration = Duration::from_millis(10);

async fn measure(clients: &[Client], prefix: &[u8], pace: Pace, sizes: Sizes) -> Stats {
    let (start, paced) = (Instant::now(), pace.end.is_some());
    let pace = Arc::new(Mutex::new(pace));
    let mut workers = JoinSet::new();
    for client in clients {
        workers.spawn(work(client.clone(), prefix.to_vec(), pace.clone(), sizes));
    }
    let mut stats = Stats::default();
    loop {
        tokio::select! {
            biased;
            // Ctrl-C ends only the puts. The cleanup and the verdict still follow.
            Ok(()) = tokio::signal::ctrl_c(), if paced => lock(&pace).left = 0,
            ended = workers.join_next() => match ended {
                Some(Ok(one)) => {
                    stats.latencies.extend(one.latencies);
                    for (text, count) in one.errors {
                        *stats.errors.entry(text).or_default() += count;
                    }
                }
                Some(Err(cause)) => *stats.errors.entry(cause.to_string()).or_default() += 1,
                None => break,
            },
        }
    }
    stats.total = start.elapsed();
    stats
}

/// Ignores a poisoned lock, because a worker's panic cannot leave the schedule half changed.
fn lock(pace: &Mutex<Pace>) -> std::sync::MutexGuard<'_, Pace> {
    pace.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn work(client: Client, prefix: Vec<u8>, pace: Arc<Mutex<Pace>>, sizes: Sizes) -> Stats {
    let (client, mut stats) = (client.patient(), Stats::default());
    let value = bytes::Bytes::from(vec![0; sizes.1]);
    loop {
        let taken = lock(&pace).take();
        let Some((due, number)) = taken else { return stats };
        sleep_until(due).await;
        let (key, value) = (key(&prefix, number, sizes.0).into(), value.clone());
        let start = Instant::now();
        let request = pb::PutRequest { key, value, ..Default::default() };
        match client.ask(&method::PUT, &request).await {
            Ok(_) => stats.latencies.push(start.elapsed().as_secs_f64()),
            Err(failure) => *stats.errors.entry(error_text(&failure.status)).or_default() += 1,
        }
    }
}

/// A key of `len` bytes after the prefix: the number, and then zeros.
fn key(prefix: &[u8], number: u64, len: usize) -> Vec<u8> {
    let mut key = prefix.to_vec();
    key.extend_from_slice(&number.to_be_bytes());
    key.resize(prefix.len() + len, 0);
    key
}

/// Deletes all keys with the prefix, and returns the revision.
async fn remove(client: &Client, prefix: &[u8]) -> Result<Option<i64>, String> {
    let (key, range_end) = under(prefix);
    let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
    let client = client.patient();
    let answer = within(client.ask(&method::DELETE_RANGE, &request)).await?;
    Ok(answer.header.map(|header| header.revision))
}

/// How long each step after the puts may take.
const TIDY_MAX: Duration = Duration::from_secs(30);

async fn within<T>(call: impl Future<Output = Result<T, Failure>>) -> Result<T, String> {
    match timeout(TIDY_MAX, call).await {
        Ok(result) => result.map_err(|failure| error_text(&failure.status)),
        Err(_) => Err(DEADLINE.to_owned()),
    }
}

/// Compacts and defragments, if the flags ask for it.
async fn tidy(
    session: &Session,
    settings: &Settings,
    client: &Client,
    revision: Option<i64>,
) -> Result<(), Exit> {
    if let Some(revision) = revision.filter(|_| session.invocation.flags.switch("auto-compact")) {
        say(format!("Compacting with revision {revision}\n").as_bytes())?;
        let request = pb::CompactionRequest { revision, physical: true };
        within(client.patient().ask(&method::COMPACT, &request)).await.map_err(Exit::error)?;
        say(format!("Compacted with revision {revision}\n").as_bytes())?;
    }
    if session.invocation.flags.switch("auto-defrag") {
        for endpoint in &settings.endpoints {
            let name = go_notation::quote(endpoint);
            say(format!("Defragmenting {name}\n").as_bytes())?;
            let one = Client::new(settings.for_endpoint(endpoint))?.patient();
            let request = pb::DefragmentRequest {};
            within(one.ask(&method::DEFRAGMENT, &request)).await.map_err(Exit::error)?;
            say(format!("Defragmented {name}\n").as_bytes())?;
        }
    }
    Ok(())
}

/// The resident memory of an endpoint's process in bytes, from its metrics.
async fn resident(settings: &Settings, endpoint: &str, when: &str) -> Result<f64, Exit> {
    let page = timeout(TIDY_MAX, metrics(&settings.secure, endpoint));
    match page.await.unwrap_or(Err(DEADLINE.to_owned())) {
        Ok(metrics) => match resident_of(&metrics) {
            Some(bytes) => return Ok(bytes),
            None => say(format!("could not find: {RESIDENT}\n").as_bytes())?,
        },
        Err(why) => say(format!("fetch error: {why}\n").as_bytes())?,
    }
    let text = format!("FAIL: Could not read {RESIDENT} {when} the put operations.\n");
    say(text.as_bytes())?;
    Err(Exit::silent(Exit::ERROR))
}

const RESIDENT: &str = "process_resident_memory_bytes";

/// The resident memory according to the metrics text, if it is above 0.
pub fn resident_of(metrics: &str) -> Option<f64> {
    let value = metrics.lines().find_map(|line| line.strip_prefix(RESIDENT))?;
    value.trim().parse().ok().filter(|bytes| *bytes > 0.0)
}

/// Fetches an endpoint's metrics text. HTTP/1.0 avoids a chunked response.
///
/// # Errors
/// The endpoint does not answer; the text is the reason.
pub async fn metrics(secure: &Secure, endpoint: &str) -> Result<String, String> {
    let target = secure.page(endpoint).map_err(|exit| exit.sentence().to_owned())?;
    let work = async {
        let mut stream = target.connect().await?;
        let request = format!("GET /metrics HTTP/1.0\r\nHost: {}\r\n\r\n", target.authority());
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.take(METRICS_BYTES_MAX).read_to_end(&mut answer).await?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&answer).into_owned())
    };
    work.await.map_err(|cause| cause.to_string())
}

/// The size limit for a metrics response. It is larger than any real one.
const METRICS_BYTES_MAX: u64 = 16 << 20;
