//! Records every write of the clients with its outcome, and checks the answers while the test runs.
//!
//! There are two kinds of keys. A *single* `u/<connection>/<number>` is written once, with a value
//! that follows from its name. The same connection may delete it later. A *register* `r/<number>`
//! is only written with a *swap*: a transaction that writes the register if it has not changed
//! since it was read. The value names the swap. Not handled here: the checks at the end
//! ([`verdict`](crate::kill::verdict)).
//!
//! Laws:
//! 1. A write is recorded as unknown before it is sent. Only an answer makes it acknowledged.
//! 2. An acknowledged write is never sent again.
//! 3. `floor` is the highest revision of all acknowledged writes. A write that is sent later must
//!    get a higher revision. A linearizable read that is sent later must be answered at this
//!    revision or a higher one.
//!
//! Worked example: connection 2 writes `u/02/0000007`, and its member is killed before it answers.
//! The outcome stays unknown. At the end the key may be missing or have its only value. Anything
//! else is an error.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::proto::mvccpb::KeyValue;

/// The outcome of a write, as far as the client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There was no answer. The write has happened, has not happened, or may still happen.
    Unknown,
    Acked {
        revision: i64,
        /// When the answer arrived, counted from the beginning of the test.
        at: Duration,
    },
}

/// A key that is written only once. The code calls such a key a *single*.
#[derive(Clone, Copy, Debug)]
pub struct Single {
    pub put: Outcome,
    /// The outcome of its delete, if there was one.
    pub delete: Option<Outcome>,
}

/// One compare-and-swap attempt on a register (a key that is written many times).
#[derive(Clone, Copy, Debug)]
pub struct Swap {
    pub register: usize,
    /// The revision of the value that was read, or 0 if the register did not exist.
    pub before: i64,
    /// The number of the swap that wrote the value which this one has read.
    pub parent: Option<u64>,
    pub outcome: Outcome,
}

/// Counts for the progress lines and for the report.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// Acknowledged puts of write-once keys.
    pub puts: u64,
    pub deletes: u64,
    /// Acknowledged swaps that found their register unchanged.
    pub swaps: u64,
    /// Swaps that found their register changed, and so wrote nothing.
    pub missed: u64,
    /// Reads. All of them were checked.
    pub reads: u64,
    /// Writes whose outcome stayed unknown.
    pub unknown: u64,
    /// How often each error of a call has occurred.
    pub errors: BTreeMap<String, u64>,
    /// Calls that failed although the member that they went to was not killed.
    pub failed_by_living: u64,
}

impl Totals {
    /// Acknowledged writes that changed something.
    pub fn acked(&self) -> u64 {
        self.puts + self.deletes + self.swaps
    }
}

/// All writes of a test.
pub struct History {
    start: Instant,
    /// The write-once keys of each connection, by number.
    pub singles: Vec<Vec<Single>>,
    /// All swaps, by number.
    pub swaps: Vec<Swap>,
    pub registers: usize,
    /// The highest revision of all acknowledged writes (law 3).
    pub floor: i64,
    pub totals: Totals,
    /// The first answers that violated a law while the test ran.
    pub broken: Vec<String>,
}

impl History {
    pub fn new(connections: usize, registers: usize) -> History {
        History {
            start: Instant::now(),
            singles: vec![Vec::new(); connections],
            swaps: Vec::new(),
            registers,
            floor: 0,
            totals: Totals::default(),
            broken: Vec::new(),
        }
    }

    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Records that a write-once key will be written. Returns the key's number.
    pub fn begin_put(&mut self, connection: usize) -> usize {
        let singles = &mut self.singles[connection];
        singles.push(Single { put: Outcome::Unknown, delete: None });
        self.totals.unknown += 1;
        singles.len() - 1
    }

    /// Records the answer to the put of a write-once key. `floor` is the highest revision that was
    /// acknowledged when the put was sent.
    pub fn acked_put(&mut self, (connection, number): (usize, usize), revision: i64, floor: i64) {
        self.singles[connection][number].put = self.acknowledge(revision, floor);
        self.totals.puts += 1;
    }

    pub fn begin_delete(&mut self, (connection, number): (usize, usize)) {
        self.singles[connection][number].delete = Some(Outcome::Unknown);
        self.totals.unknown += 1;
    }

    pub fn acked_delete(
        &mut self,
        (connection, number): (usize, usize),
        (revision, existed): (i64, bool),
        floor: i64,
    ) {
        if !existed {
            let single = self.singles[connection][number];
            let key = single_key(connection, number);
            self.break_law(format!("{} was gone before its removal: {single:?}", text(&key)));
        }
        self.singles[connection][number].delete = Some(self.acknowledge(revision, floor));
        self.totals.deletes += 1;
    }

    /// Records that a register will be swapped. Returns the swap's number.
    pub fn begin_swap(&mut self, register: usize, before: i64, parent: Option<u64>) -> u64 {
        self.swaps.push(Swap { register, before, parent, outcome: Outcome::Unknown });
        self.totals.unknown += 1;
        self.swaps.len() as u64 - 1
    }

    /// Records the answer to a swap that found its register unchanged.
    pub fn acked_swap(&mut self, swap: u64, revision: i64, floor: i64) {
        self.swaps[swap as usize].outcome = self.acknowledge(revision, floor);
        self.totals.swaps += 1;
    }

    /// Records that a swap found its register changed. The swap's value must never be read.
    pub fn missed_swap(&mut self, swap: u64, revision: i64, floor: i64) {
        let outcome = Outcome::Acked { revision: MISSED, at: self.now() };
        self.swaps[swap as usize].outcome = outcome;
        self.totals.unknown -= 1;
        self.totals.missed += 1;
        if revision < floor {
            self.break_law(format!("swap {swap} was answered at r{revision}, below r{floor}"));
        }
    }

    /// Checks a linearizable read of a write-once key. The reader is the connection that owns the key.
    pub fn saw_single(
        &mut self,
        (connection, number): (usize, usize),
        (revision, pair): (i64, Option<&KeyValue>),
        floor: i64,
    ) {
        self.saw(revision, floor);
        if let Some(problem) = self.single_problem(connection, number, pair) {
            self.break_law(format!("a read at r{revision} found {problem}"));
        }
    }

    /// Checks the result of a linearizable read of a register. Returns the swap that wrote the
    /// value.
    pub fn saw_register(
        &mut self,
        register: usize,
        (revision, pair): (i64, Option<&KeyValue>),
        floor: i64,
    ) -> Option<u64> {
        self.saw(revision, floor);
        let pair = pair?;
        let swap = swap_of(&pair.value).filter(|swap| {
            let known = self.swaps.get(*swap as usize);
            known.is_some_and(|known| {
                let missed = matches!(known.outcome, Outcome::Acked { revision: MISSED, .. });
                known.register == register && !missed
            })
        });
        if swap.is_none() {
            let (key, value) = (text(&pair.key), text(&pair.value));
            self.break_law(format!("{key} had the value {value}, which nobody wrote to it"));
        }
        swap
    }

    pub fn error(&mut self, text: &str) {
        const KINDS_MAX: usize = 64;
        let errors = &mut self.totals.errors;
        if errors.len() < KINDS_MAX || errors.contains_key(text) {
            *errors.entry(text.to_owned()).or_default() += 1;
        }
    }

    /// Counts an error of a member that was not killed.
    pub fn error_of_living(&mut self, member: usize, text: &str) {
        self.totals.failed_by_living += 1;
        self.error(&format!("member {} was not killed: {text}", member + 1));
    }

    /// Describes the problem if `pair` is not a valid final state of a write-once key.
    pub fn single_problem(
        &self,
        connection: usize,
        number: usize,
        pair: Option<&KeyValue>,
    ) -> Option<String> {
        let key = single_key(connection, number);
        let Some(single) = self.singles[connection].get(number) else {
            return Some(format!("{}, which nobody wrote", text(&key)));
        };
        let Some(pair) = pair else {
            let acked = matches!(single.put, Outcome::Acked { .. });
            return (acked && single.delete.is_none()).then(|| {
                let value = text(&single_value(connection, number));
                format!("nothing at {}, acknowledged with {value}: {single:?}", text(&key))
            });
        };
        if let Some(Outcome::Acked { .. }) = single.delete {
            return Some(format!("{} after its acknowledged removal: {single:?}", text(&key)));
        }
        let once = pair.version == 1 && pair.create_revision == pair.mod_revision;
        let right = match single.put {
            Outcome::Acked { revision, .. } => pair.mod_revision == revision,
            Outcome::Unknown => true,
        };
        let expected = single_value(connection, number);
        (!once || !right || pair.value != expected)
            .then(|| format!("{}, which should be {}: {single:?}", shown(pair), text(&expected)))
    }

    fn acknowledge(&mut self, revision: i64, floor: i64) -> Outcome {
        if revision <= floor {
            self.break_law(format!(
                "a write got r{revision} though r{floor} was acknowledged before it was sent"
            ));
        }
        self.totals.unknown -= 1;
        self.floor = self.floor.max(revision);
        Outcome::Acked { revision, at: self.now() }
    }

    fn saw(&mut self, revision: i64, floor: i64) {
        self.totals.reads += 1;
        if revision < floor {
            self.break_law(format!(
                "a linearizable read was answered at r{revision} though r{floor} was acknowledged \
                 before it was sent"
            ));
        }
    }

    fn break_law(&mut self, what: String) {
        const SHOWN_MAX: usize = 20;
        if self.broken.len() < SHOWN_MAX {
            self.broken.push(format!("after {:.3} s: {what}", self.now().as_secs_f64()));
        }
    }
}

/// The revision recorded for a swap that found its register changed.
pub const MISSED: i64 = -1;

pub fn single_key(connection: usize, number: usize) -> Bytes {
    format!("u/{connection:02}/{number:07}").into()
}

/// Parses the connection and the number from the name of a write-once key.
pub fn single_of(key: &[u8]) -> Option<(usize, usize)> {
    let name = std::str::from_utf8(key).ok()?.strip_prefix("u/")?;
    let (connection, number) = name.split_once('/')?;
    Some((connection.parse().ok()?, number.parse().ok()?))
}

/// The value of a write-once key. It begins with `connection` and `number`, and its length varies.
pub fn single_value(connection: usize, number: usize) -> Bytes {
    let mut value = format!("{connection}.{number}:").into_bytes();
    let spread = (connection * 31 + number).wrapping_mul(2_654_435_761) >> 7;
    let filler = if spread.is_multiple_of(251) { 20_000 } else { spread % 173 };
    value.resize(value.len() + filler, b'a' + (spread % 26) as u8);
    value.into()
}

pub fn register_key(register: usize) -> Bytes {
    format!("r/{register:02}").into()
}

pub fn swap_value(swap: u64) -> Bytes {
    format!("swap {swap}").into()
}

pub fn swap_of(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.strip_prefix("swap ")?.parse().ok()
}

pub fn shown(pair: &KeyValue) -> String {
    format!(
        "{} = {} (created r{}, modified r{}, version {}, lease {})",
        text(&pair.key),
        text(&pair.value),
        pair.create_revision,
        pair.mod_revision,
        pair.version,
        pair.lease
    )
}

/// The beginning of `bytes` as readable text.
pub fn text(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 60;
    let head = bytes[..bytes.len().min(SHOWN_MAX)].escape_ascii();
    if bytes.len() > SHOWN_MAX {
        format!("\"{head}…\" ({} bytes)", bytes.len())
    } else {
        format!("\"{head}\"")
    }
}
