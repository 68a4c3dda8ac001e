//! Single calls that block until the answer: whether a server is ready, which member leads, and
//! puts one after the other.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::retry;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::Timespec;

use super::http2::conn::{Answers, Conn, Says};
use super::http2::frame::Call;
use super::{Tls, pb};

/// The pause between two retries. `LOOK` is the timeout of one poll of a socket.
const PAUSE: Duration = Duration::from_millis(2);
const LOOK: Timespec = Timespec { tv_sec: 0, tv_nsec: 5_000_000 };
/// How long one call may take.
const CALL: Duration = Duration::from_secs(5);

/// Waits until the server answers a linearizable read.
///
/// # Errors
/// There is no such answer in time. The text has the last failure.
pub(crate) fn wait_ready(
    address: SocketAddr,
    tls: Option<&Tls>,
    limit: Duration,
) -> Result<(), String> {
    let read = || ask(address, tls, Call::Range, |out| pb::put_bytes(out, 1, b"ready?")).map(drop);
    retry(limit, PAUSE, read)
        .map_err(|what| format!("{address} is not ready after {limit:?}: {what}"))
}

pub(crate) struct Status {
    pub member: u64,
    pub leader: u64,
    pub revision: u64,
    pub term: u64,
}

pub(crate) fn status_of(address: SocketAddr, tls: Option<&Tls>) -> Result<Status, String> {
    let status = ask(address, tls, Call::Status, |_| {})?;
    let [member, revision] = [2, 3].map(|field| pb::number_of(pb::bytes_of(&status, 1), field));
    let [leader, term] = [4, 6].map(|field| pb::number_of(&status, field));
    Ok(Status { member, leader, revision, term })
}

pub(crate) fn term_of(address: SocketAddr, token: Option<&str>) -> Result<u64, String> {
    let status = Caller::connect(address, token)?.call(Call::Status, |_| {})?;
    Ok(pb::number_of(&status, 6))
}

/// A client that makes one call after the other. It connects again after an error.
pub(super) struct Caller {
    address: SocketAddr,
    tls: Option<Tls>,
    token: Option<String>,
    conn: Conn,
}

impl Caller {
    pub(super) fn connect(address: SocketAddr, token: Option<&str>) -> Result<Caller, String> {
        Caller::connect_with(address, None, token)
    }

    pub(crate) fn connect_with(
        address: SocketAddr,
        tls: Option<&Tls>,
        token: Option<&str>,
    ) -> Result<Caller, String> {
        let mut conn = open(address, tls)?;
        conn.set_token(token);
        Ok(Caller { address, tls: tls.cloned(), token: token.map(str::to_owned), conn })
    }

    pub(super) fn call(
        &mut self,
        call: Call,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Vec<u8>, String> {
        let answered = answer(&mut self.conn, call, CALL, fill);
        if answered.is_err() {
            *self = Caller::connect_with(self.address, self.tls.as_ref(), self.token.as_deref())?;
        }
        answered
    }
}

pub(crate) struct Writer {
    conn: Conn,
    count: u64,
}

impl Writer {
    /// Connects to a member.
    pub(crate) fn connect(address: SocketAddr, tls: Option<&Tls>) -> Result<Writer, String> {
        Ok(Writer { conn: open(address, tls)?, count: 0 })
    }

    /// Puts the next key.
    pub(crate) fn put(&mut self, limit: Duration) -> Result<(), String> {
        self.count += 1;
        let value = self.count.to_string();
        let fill = |out: &mut Vec<u8>| {
            pb::put_bytes(out, 1, b"failover");
            pb::put_bytes(out, 2, value.as_bytes());
        };
        answer(&mut self.conn, Call::Put, limit, fill).map(drop)
    }
}

struct Waiting {
    message: Vec<u8>,
    end: Option<Result<(), String>>,
}

impl Answers for Waiting {
    fn message(&mut self, _: &mut Conn, _: usize, message: &[u8]) {
        self.message = message.to_vec();
    }

    fn ended(&mut self, _: &mut Conn, _: usize, end: Result<(), String>) {
        self.end = Some(end);
    }
}

fn ask(
    address: SocketAddr,
    tls: Option<&Tls>,
    call: Call,
    fill: impl FnOnce(&mut Vec<u8>),
) -> Result<Vec<u8>, String> {
    answer(&mut open(address, tls)?, call, CALL, fill)
}

fn open(address: SocketAddr, tls: Option<&Tls>) -> Result<Conn, String> {
    Conn::open(address, tls, 1, 0).map_err(|error| format!("{address}: {error}"))
}

/// Waits until the connection has something to read, or for some milliseconds.
pub(super) fn wait_for(conn: &Conn) {
    // An error can be ignored: the next read reports it.
    let _ = poll(&mut [PollFd::new(conn.socket(), PollFlags::IN)], Some(&LOOK));
}

fn answer(
    conn: &mut Conn,
    call: Call,
    limit: Duration,
    fill: impl FnOnce(&mut Vec<u8>),
) -> Result<Vec<u8>, String> {
    let mut waiting = Waiting { message: Vec::new(), end: None };
    conn.call(0, call, Says::Once, fill);
    let begun = Instant::now();
    while waiting.end.is_none() && begun.elapsed() < limit {
        conn.ready(true, true, &mut waiting);
        if conn.is_closed() || waiting.end.is_some() {
            break;
        }
        wait_for(conn);
    }
    let end = waiting.end.ok_or_else(|| format!("no answer in {limit:?}"))?;
    end.map(|()| waiting.message)
}
