//! The state that all parts of a madsim run share, such as the trace and the history.
//!
//! Everything runs on one thread. The locks are there only because madsim requires that the first
//! task of a node is `Send`.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};

use holdfast_core::api::status::{Role, Status};
use holdfast_core::time::Instant;
use holdfast_sim::hardware::clock::Moment;

use crate::history::History;
use crate::runtime::truth;

/// The number of members.
pub const MEMBERS: usize = 3;

/// The number of trace lines in the report of a failure.
const TAIL: usize = 400;

/// The shared state of a seed.
pub struct Shared {
    trace: Mutex<Trace>,
    history: Mutex<History>,
    board: Mutex<Board>,
    /// Whether to print each event at once.
    is_loud: bool,
}

/// A checksum of all events, with the last events as text.
#[derive(Default)]
pub struct Trace {
    hasher: crc32fast::Hasher,
    tail: VecDeque<String>,
    lines: u64,
}

impl Trace {
    /// The checksum of all events and their times.
    pub fn hash(&self) -> u32 {
        self.hasher.clone().finalize()
    }

    /// The number of events.
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// The last events.
    pub fn tail(&self) -> impl Iterator<Item = &String> {
        self.tail.iter()
    }
}

/// The phase of a run, which determines the requests of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Clients send all requests.
    #[default]
    Work,
    /// Clients do not read and write any more.
    NoWrites,
    /// They do not renew leases either.
    NoRenewals,
    /// The run is over.
    Over,
}

/// The present state of members and clients, from which the faults are chosen.
#[derive(Default)]
pub struct Board {
    /// The last status of each member.
    pub statuses: [Status; MEMBERS],
    /// Whether each member's process is running.
    pub is_up: [bool; MEMBERS],
    /// Whether each member serves clients.
    pub is_ready: [bool; MEMBERS],
    /// The member to which all clients should connect now.
    pub gather_at: Option<usize>,
    /// The phase of the run.
    pub phase: Phase,
    /// The member on which the watch is open.
    pub watch_on: Option<usize>,
    /// The member that has a renewal to answer.
    pub renewal_at: Option<usize>,
    /// The present lease.
    pub lease: Option<i64>,
    /// The number of open puts on each member.
    pub puts_at: [usize; MEMBERS],
    /// The number of running clients.
    pub clients: usize,
    /// Numbers for the report.
    pub counts: Counts,
}

/// Numbers for the report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Elections.
    pub elections: u64,
    /// Leaders that failed with a watch, an open renewal and an open put.
    pub leaders_lost: u64,
    /// Crashes, with or without a power failure.
    pub crashes: u64,
    /// Partitions.
    pub partitions: u64,
    /// Bytes that were lost in crashes.
    pub bytes_lost: u64,
    /// Installed snapshots.
    pub installs: u64,
    /// Saved checkpoints.
    pub checkpoints: u64,
    /// Opened watches.
    pub watches: u64,
    /// Acknowledged renewals.
    pub renewals: u64,
    /// Leases that expired because no renewal succeeded in time.
    pub leases_starved: u64,
}

impl Board {
    /// The leader of the highest term among the members that are up.
    pub fn leader(&self) -> Option<usize> {
        let leads = |n: &usize| self.is_up[*n] && self.statuses[*n].role == Role::Leader;
        (0..MEMBERS).filter(leads).max_by_key(|n| self.statuses[*n].term)
    }

    /// Whether a failure of this member would now hit the watch, a renewal and a put.
    pub fn is_armed(&self, member: usize) -> bool {
        self.watch_on == Some(member) && self.renewal_at == Some(member) && self.puts_at[member] > 0
    }
}

impl Shared {
    /// Creates the state for a new run.
    pub fn new(history: History) -> Arc<Shared> {
        Arc::new(Shared {
            trace: Mutex::default(),
            history: Mutex::new(history),
            board: Mutex::default(),
            is_loud: std::env::var_os("MADSIM_TRACE").is_some(),
        })
    }

    /// Adds an event of `who` to the trace.
    pub fn note(&self, who: &str, what: impl Display) {
        let line = format!("{} {who}: {what}", Instant(truth().0));
        if self.is_loud {
            eprintln!("{line}");
        }
        let mut trace = self.trace();
        trace.hasher.update(line.as_bytes());
        trace.lines += 1;
        if trace.tail.len() == TAIL {
            trace.tail.pop_front();
        }
        trace.tail.push_back(line);
    }

    /// The trace.
    pub fn trace(&self) -> MutexGuard<'_, Trace> {
        held(&self.trace)
    }

    /// The history.
    pub fn history(&self) -> MutexGuard<'_, History> {
        held(&self.history)
    }

    /// The present state of members and clients.
    pub fn board(&self) -> MutexGuard<'_, Board> {
        held(&self.board)
    }

    /// Changes the counts.
    pub fn count(&self, count: impl FnOnce(&mut Counts)) {
        count(&mut self.board().counts);
    }
}

/// Locks a mutex. If it is already locked, that is a mistake in the test, which would otherwise
/// hang.
fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    match mutex.try_lock() {
        Ok(guard) => guard,
        // After a panic the report still reads the trace.
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => panic!("no part of a world locks what it has locked"),
    }
}

/// The IP address of member `n`.
pub fn host(n: usize) -> String {
    format!("10.0.0.{}", n + 1)
}

/// The address on which member `n` serves clients.
pub fn client_address(n: usize) -> String {
    format!("{}:2379", host(n))
}

/// The address on which member `n` listens for other members.
pub fn peer_address(n: usize) -> String {
    format!("{}:2380", host(n))
}

/// Waits until `done` returns true. Returns false if `patience` passes before, in true time.
pub async fn wait_until(patience: std::time::Duration, mut done: impl FnMut() -> bool) -> bool {
    let end: Moment = truth().after(patience);
    while !done() {
        if truth() >= end {
            return false;
        }
        madsim::time::sleep(std::time::Duration::from_micros(500)).await;
    }
    true
}
