//! A quiet client that shows what a flood does to others.
//!
//! It puts and reads one small key, 50 times a second each. Ten connections take turns, so that a call
//! rarely waits for the one before it. Latency counts from the time at which a call was due, so a
//! pause of the server counts for every call that it delays. The client also renews a lease of 3 s
//! once a second, and asks `/health` as often.
//!
//! Worked example: the server pauses for 100 ms. Ten calls are late, by 100 ms down to 10 ms.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::http2::frame::Call;
use super::pb;
use super::ready::Caller;

const PERIOD: Duration = Duration::from_millis(10);
const CALLERS: u32 = 10;
const RENEWAL_PERIOD: Duration = Duration::from_secs(1);
const TTL_SECONDS: u64 = 3;
const HEALTH_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub(crate) struct Experience {
    /// The latencies of its puts and reads, in ascending order.
    latencies: Vec<Duration>,
    pub errors: Vec<String>,
    /// The error that has ended the client's lease or its keep-alives.
    pub lease_error: Option<String>,
    pub failed_health_checks: usize,
}

impl Experience {
    pub(crate) fn quantile(&self, share: f64) -> Duration {
        let place = (self.latencies.len().saturating_sub(1) as f64 * share).ceil() as usize;
        self.latencies.get(place).copied().unwrap_or_default()
    }
}

/// Runs the quiet client for some time. Its calls carry `token`.
pub(crate) fn watch(
    address: SocketAddr,
    token: Option<&str>,
    time: Duration,
) -> Result<Experience, String> {
    let callers = (0..CALLERS).map(|_| Caller::connect(address, token));
    let (callers, keeper) =
        (callers.collect::<Result<Vec<_>, _>>()?, Caller::connect(address, token)?);
    let (begin, end) = (Instant::now(), Instant::now() + time);
    std::thread::scope(|scope| {
        let lease = scope.spawn(move || keep_lease(keeper, end).err());
        let health = scope.spawn(move || {
            every(RENEWAL_PERIOD, begin, end)
                .filter(|_| !is_healthy(address).unwrap_or(false))
                .count()
        });
        let callers = (0..).zip(callers).map(|(nth, caller)| {
            scope.spawn(move || put_or_read(caller, nth % 2 == 0, begin + PERIOD * nth, end))
        });
        let panicked = |_| "a thread of the quiet client panicked".to_owned();
        let mut seen = Experience::default();
        for caller in callers.collect::<Vec<_>>() {
            let Experience { latencies, errors, .. } = caller.join().map_err(panicked)?;
            seen.latencies.extend(latencies);
            seen.errors.extend(errors);
        }
        seen.latencies.sort_unstable();
        seen.lease_error = lease.join().map_err(panicked)?;
        seen.failed_health_checks = health.join().map_err(panicked)?;
        Ok(seen)
    })
}

/// Yields a time once per `period`, and sleeps until each is due. Stops at `end`, even if it is
/// behind schedule.
fn every(period: Duration, begin: Instant, end: Instant) -> impl Iterator<Item = Instant> {
    let times = std::iter::successors(Some(begin), move |due| Some(*due + period));
    times
        .inspect(|due| std::thread::sleep(due.saturating_duration_since(Instant::now())))
        .take_while(move |_| Instant::now() < end)
}

fn put_or_read(mut caller: Caller, is_put: bool, begin: Instant, end: Instant) -> Experience {
    let mut seen = Experience::default();
    for due in every(PERIOD * CALLERS, begin, end) {
        let answer = caller.call(if is_put { Call::Put } else { Call::Range }, |out| {
            pb::put_bytes(out, 1, b"/quiet/key");
            if is_put {
                pb::put_bytes(out, 2, &[b'v'; 256]);
            }
        });
        seen.latencies.push(due.elapsed());
        seen.errors.extend(answer.err());
    }
    seen
}

fn keep_lease(mut caller: Caller, end: Instant) -> Result<(), String> {
    let granted = caller.call(Call::LeaseGrant, |out| pb::put_number(out, 1, TTL_SECONDS))?;
    let lease = pb::number_of(&granted, 2);
    for _ in every(RENEWAL_PERIOD, Instant::now(), end) {
        let renewed = caller.call(Call::LeaseKeepAlive, |out| pb::put_number(out, 1, lease))?;
        if pb::number_of(&renewed, 3) == 0 {
            return Err("the lease has expired".to_owned());
        }
    }
    Ok(())
}

fn is_healthy(address: SocketAddr) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&address, HEALTH_PATIENCE)?;
    stream.set_read_timeout(Some(HEALTH_PATIENCE))?;
    write!(stream, "GET /health HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(status == *b"HTTP/1.1 200")
}
