//! Floods that are no ordinary load: idle connections, watches that nobody reads, and logins.
//!
//! Worked example: [`stuck_watches`] opens 100 connections with 100 watches each, which all ask for
//! the whole history. The server fills the sockets, and must then keep little for each watch.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::http2::conn::{Answers, Conn, Says};
use super::http2::frame::Call;
use super::pb;
use super::ready::Caller;

const CALLS_ON_A_CONNECTION: usize = 100;
const PATIENCE: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(1);
const USER: &[u8] = b"root";
const PASSWORD: &[u8] = b"flood";

/// Open connections. They are closed when this value is dropped.
pub(crate) struct Connections(#[expect(dead_code, reason = "they only stay open")] Vec<Conn>);

/// Opens connections that greet the server, and then send nothing.
pub(crate) fn idle_connections(address: SocketAddr, count: usize) -> Result<Connections, String> {
    let limit = getrlimit(Resource::Nofile);
    // If the system refuses this, a connection fails below with the reason.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let greeted = |_| {
        let mut conn = open(address, 0)?;
        conn.flush(&mut Logins::default());
        Ok(conn)
    };
    (0..count).map(greeted).collect::<Result<_, _>>().map(Connections)
}

/// Opens watch streams for all history below a prefix that ends with `/`, and never reads them.
pub(crate) fn stuck_watches(
    address: SocketAddr,
    prefix: &str,
    count: usize,
) -> Result<Connections, String> {
    let end = format!("{}0", prefix.trim_end_matches('/'));
    let create = |out: &mut Vec<u8>| {
        pb::put_bytes(out, 1, prefix.as_bytes());
        pb::put_bytes(out, 2, end.as_bytes());
        pb::put_number(out, 3, 1);
    };
    let mut conns = greeted(address, count)?;
    for conn in &mut conns {
        for slot in 0..conn.slots() {
            conn.call(slot, (Call::Watch, Says::More), |out| pb::put_message(out, 1, create));
        }
        conn.flush(&mut Logins::default());
    }
    Ok(Connections(conns))
}

/// Adds the user root, turns authentication on, and returns a token.
pub(crate) fn enable_users(address: SocketAddr) -> Result<String, String> {
    let mut caller = Caller::connect(address, None)?;
    caller.call(Call::UserAdd, credentials)?;
    caller.call(Call::UserGrantRole, |out| {
        pb::put_bytes(out, 1, USER);
        pb::put_bytes(out, 2, b"root");
    })?;
    caller.call(Call::AuthEnable, |_| {})?;
    let answer = caller.call(Call::Authenticate, credentials)?;
    Ok(String::from_utf8_lossy(pb::bytes_of(&answer, 2)).into_owned())
}

/// Keeps this many logins in flight for some time.
pub(crate) fn log_in(address: SocketAddr, count: usize, time: Duration) -> Result<Logins, String> {
    let (mut conns, mut logins) = (greeted(address, count)?, Logins::default());
    for conn in &mut conns {
        (0..conn.slots()).for_each(|slot| begin_login(conn, slot));
    }
    let begun = Instant::now();
    while begun.elapsed() < time {
        conns.iter_mut().for_each(|conn| conn.ready(true, true, &mut logins));
        std::thread::sleep(LOOK);
    }
    Ok(logins)
}

/// The results of logins. Each is followed by the next.
#[derive(Default)]
pub(crate) struct Logins {
    pub succeeded: u64,
    pub failed: u64,
}

impl Answers for Logins {
    fn message(&mut self, _: &mut Conn, _: usize, _: &[u8]) {}

    fn ended(&mut self, conn: &mut Conn, slot: usize, end: Result<(), String>) {
        *if end.is_ok() { &mut self.succeeded } else { &mut self.failed } += 1;
        if !conn.is_closed() {
            begin_login(conn, slot);
        }
    }
}

fn begin_login(conn: &mut Conn, slot: usize) {
    conn.call(slot, (Call::Authenticate, Says::Once), credentials);
}

fn credentials(out: &mut Vec<u8>) {
    pb::put_bytes(out, 1, USER);
    pb::put_bytes(out, 2, PASSWORD);
}

fn open(address: SocketAddr, slots: usize) -> Result<Conn, String> {
    Conn::open(address, None, slots, 0).map_err(|error| format!("connect to {address}: {error}"))
}

/// Connections for this many calls, which have got the server's settings.
fn greeted(address: SocketAddr, calls: usize) -> Result<Vec<Conn>, String> {
    let conns = (0..calls.div_ceil(CALLS_ON_A_CONNECTION)).map(|_| {
        let (mut conn, begun) = (open(address, CALLS_ON_A_CONNECTION)?, Instant::now());
        while !conn.may_begin() {
            if conn.is_closed() || begun.elapsed() > PATIENCE {
                return Err(format!("{address} sends no settings"));
            }
            std::thread::sleep(LOOK);
            conn.ready(true, true, &mut Logins::default());
        }
        Ok(conn)
    });
    conns.collect()
}
