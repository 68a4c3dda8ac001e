//! Floods that are no ordinary load: idle connections, watches that nobody reads, logins, and calls
//! whose answers are too large to be kept.
//!
//! Worked example: [`Target::stuck_watches`] opens 100 connections with 100 watches each, which all ask
//! for all past events. The server fills the sockets, and must then use little memory for each watch.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::http2::conn::{Answers, Conn, Says};
use super::http2::frame::Call;
use super::ready::Caller;
use super::{Tls, pb};

const CALLS_ON_A_CONNECTION: usize = 100;
const PATIENCE: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(1);
const USER: &[u8] = b"root";
const PASSWORD: &[u8] = b"flood";

/// The target of a flood, the token for its calls, and its duration. Key prefixes end with `/`.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub address: SocketAddr,
    pub token: Option<&'a str>,
    pub time: Duration,
}

/// Open connections. They are closed when this value is dropped.
pub(crate) struct Connections(#[expect(dead_code, reason = "they only stay open")] Vec<Conn>);

#[derive(Default)]
pub(crate) struct Calls {
    pub succeeded: u64,
    pub failed: u64,
}

impl Calls {
    pub(crate) fn count(&mut self, has_succeeded: bool) {
        *if has_succeeded { &mut self.succeeded } else { &mut self.failed } += 1;
    }
}

/// Adds the user root, turns authentication on, and returns a token.
pub(crate) fn enable_users(address: SocketAddr, tls: Option<&Tls>) -> Result<String, String> {
    let mut caller = Caller::connect_with(address, tls, None)?;
    caller.call(Call::UserAdd, credentials)?;
    caller.call(Call::UserGrantRole, |out| {
        pb::put_bytes(out, 1, USER);
        pb::put_bytes(out, 2, b"root");
    })?;
    caller.call(Call::AuthEnable, |_| {})?;
    let answer = caller.call(Call::Authenticate, credentials)?;
    Ok(String::from_utf8_lossy(pb::bytes_of(&answer, 2)).into_owned())
}

impl Target<'_> {
    /// Opens connections that send the HTTP/2 preface, and then nothing.
    pub(crate) fn idle_connections(&self, count: usize) -> Result<Connections, String> {
        let limit = getrlimit(Resource::Nofile);
        // If raising the file limit fails, opening a connection below reports the error.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
        let greeted = |_| {
            let mut conn = self.open(0)?;
            conn.flush(&mut Ignored);
            Ok(conn)
        };
        (0..count).map(greeted).collect::<Result<_, _>>().map(Connections)
    }

    /// Opens watch streams for all past events below a prefix, and never reads them.
    pub(crate) fn stuck_watches(&self, prefix: &str, count: usize) -> Result<Connections, String> {
        let mut conns =
            self.greeted(count.div_ceil(CALLS_ON_A_CONNECTION), CALLS_ON_A_CONNECTION)?;
        for conn in &mut conns {
            for slot in 0..conn.slots() {
                conn.call(slot, Call::Watch, Says::More, |out| watch(out, prefix, START_FIELD));
            }
            conn.flush(&mut Ignored);
        }
        Ok(Connections(conns))
    }

    /// Keeps this many logins in flight.
    pub(crate) fn log_in(&self, count: usize) -> Result<Calls, String> {
        let conns = self.greeted(count.div_ceil(CALLS_ON_A_CONNECTION), CALLS_ON_A_CONNECTION)?;
        Ok(self.repeat(conns, (Call::Authenticate, Says::Once), &credentials))
    }

    /// Lets each client list a prefix again and again.
    pub(crate) fn list(&self, prefix: &str, clients: usize) -> Result<Calls, String> {
        let conns = self.greeted(clients, 1)?;
        Ok(self.repeat(conns, (Call::Range, Says::Once), &|out| keys(out, prefix)))
    }

    /// Repeats a transaction that lists a prefix `ranges` times.
    pub(crate) fn list_in_transactions(
        &self,
        prefix: &str,
        ranges: usize,
    ) -> Result<Calls, String> {
        let range = |out: &mut Vec<u8>| pb::put_message(out, 1, |out| keys(out, prefix));
        let txn = |out: &mut Vec<u8>| (0..ranges).for_each(|_| pb::put_message(out, 2, range));
        Ok(self.repeat(self.greeted(1, 1)?, (Call::Txn, Says::Once), &txn))
    }

    /// Watches a prefix with previous values. A stream that ends is opened again.
    pub(crate) fn watch_previous_values(&self, prefix: &str) -> Result<Calls, String> {
        let create = |out: &mut Vec<u8>| watch(out, prefix, PREV_KV_FIELD);
        Ok(self.repeat(self.greeted(1, 1)?, (Call::Watch, Says::More), &create))
    }

    pub(crate) fn delete(&self, prefix: &str) -> Result<(), String> {
        let mut caller = Caller::connect(self.address, self.token)?;
        caller.call(Call::DeleteRange, |out| keys(out, prefix)).map(drop)
    }

    /// Keeps a call in each slot of the connections, and drops the answers.
    fn repeat(&self, mut conns: Vec<Conn>, call: (Call, Says), fill: &Fill<'_>) -> Calls {
        for conn in &mut conns {
            (0..conn.slots()).for_each(|slot| conn.call(slot, call.0, call.1, fill));
        }
        let (mut repeated, begun) =
            (Repeated { call, fill, calls: Calls::default() }, Instant::now());
        while begun.elapsed() < self.time {
            conns.iter_mut().for_each(|conn| conn.ready(true, true, &mut repeated));
            std::thread::sleep(LOOK);
        }
        repeated.calls
    }

    fn open(&self, slots: usize) -> Result<Conn, String> {
        let mut conn = Conn::open(self.address, None, slots, 0)
            .map_err(|error| format!("connect to {}: {error}", self.address))?;
        conn.set_token(self.token);
        conn.join_no_messages();
        Ok(conn)
    }

    /// Opens connections, and waits for the server's SETTINGS on each.
    fn greeted(&self, count: usize, slots: usize) -> Result<Vec<Conn>, String> {
        let conns = (0..count).map(|_| {
            let (mut conn, begun) = (self.open(slots)?, Instant::now());
            while !conn.may_begin() {
                if conn.is_closed() || begun.elapsed() > PATIENCE {
                    return Err(format!("{} sends no settings", self.address));
                }
                std::thread::sleep(LOOK);
                conn.ready(true, true, &mut Ignored);
            }
            Ok(conn)
        });
        conns.collect()
    }
}

type Fill<'a> = dyn Fn(&mut Vec<u8>) + 'a;

/// Begins the same call again whenever one ends.
struct Repeated<'a> {
    call: (Call, Says),
    fill: &'a Fill<'a>,
    calls: Calls,
}

impl Answers for Repeated<'_> {
    fn ended(&mut self, conn: &mut Conn, slot: usize, end: Result<(), String>) {
        self.calls.count(end.is_ok());
        if !conn.is_closed() {
            conn.call(slot, self.call.0, self.call.1, self.fill);
        }
    }
}

struct Ignored;

impl Answers for Ignored {}

fn credentials(out: &mut Vec<u8>) {
    pb::put_bytes(out, 1, USER);
    pb::put_bytes(out, 2, PASSWORD);
}

fn keys(out: &mut Vec<u8>, prefix: &str) {
    pb::put_bytes(out, 1, prefix.as_bytes());
    pb::put_bytes(out, 2, format!("{}0", prefix.trim_end_matches('/')).as_bytes());
}

/// Fields of a WatchCreateRequest.
const START_FIELD: u32 = 3;
const PREV_KV_FIELD: u32 = 6;

/// Encodes a WatchCreateRequest for `prefix`, with the field number `field` set to 1.
fn watch(out: &mut Vec<u8>, prefix: &str, field: u32) {
    pb::put_message(out, 1, |out| {
        keys(out, prefix);
        pb::put_number(out, field, 1);
    });
}
