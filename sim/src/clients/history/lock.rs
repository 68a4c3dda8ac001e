//! The rules for a lock that clients take with etcd's concurrency recipe, and a checker for them.
//!
//! The create revision of the holder's key is its fencing token. The checker uses only the answers
//! that clients have received. [`crate::clients::workload::lock`] contains the requests for a lock.
//!
//! Laws:
//!  1. After a write with one token, no write with a lower token succeeds.
//!  2. At most one client with a live lease holds the lock.
//!
//! Worked example: `wrote 9 12` and `wrote 5 14` break law 1. The holder of token 5 writes at
//! revision 14, although its successor with token 9 has written at revision 12.

use std::collections::{BTreeMap, BTreeSet};

/// A fact about the lock or about a lease, from an answer to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A lease exists at least until a certain time.
    Lives {
        lease: i64,
        /// The time on the true clock, in nanoseconds.
        until: u64,
    },
    /// A lease has ended, or another one with the same id was granted. Earlier `Lives` events prove
    /// nothing any more.
    Ended { lease: i64 },
    /// A client learns that it holds the lock.
    Holds {
        lease: i64,
        token: i64,
        /// The time on the true clock, in nanoseconds.
        now: u64,
    },
    /// A client learns that its write succeeded.
    Wrote { token: i64, revision: i64 },
}

#[derive(Clone, Debug, Default)]
pub struct Lock {
    promised: BTreeMap<i64, u64>,
    ended: BTreeSet<i64>,
    /// The lease of each token.
    holders: BTreeMap<i64, i64>,
    /// The token of the write at each revision.
    writes: BTreeMap<i64, i64>,
}

impl Lock {
    /// Adds an event. Writes may come in any order.
    ///
    /// # Errors
    /// A description of the broken law.
    pub fn add(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Lives { lease, until } => {
                let promised = self.promised.entry(lease).or_default();
                *promised = until.max(*promised);
            }
            Event::Ended { lease } => {
                if self.promised.contains_key(&lease) {
                    self.ended.insert(lease);
                }
            }
            Event::Holds { lease, token, now } => {
                self.holders.insert(token, lease);
                let live = |lease| {
                    let promised = self.promised.get(lease).is_some_and(|until| now < *until);
                    promised && !self.ended.contains(lease)
                };
                let all: Vec<_> = self.holders.iter().filter(|(_, lease)| live(lease)).collect();
                if all.len() > 1 {
                    return Err(format!("several hold with live leases (token, lease): {all:?}"));
                }
            }
            Event::Wrote { token, revision } => {
                self.writes.insert(revision, token);
                let before = self.writes.range(..revision).next_back();
                let after = self.writes.range(revision + 1..).next();
                let stale = before.is_some_and(|(_, higher)| *higher > token)
                    || after.is_some_and(|(_, lower)| *lower < token);
                if stale {
                    return Err(format!(
                        "token {token} writes at r{revision}, between {before:?} and {after:?} \
                         (revision, token)"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Parses an operation history. Each line has the name of an event and its numbers. `#` begins a comment.
///
/// # Errors
/// The first line that is not an event.
pub fn parse(text: &str) -> Result<Vec<Event>, String> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or("").trim());
    lines.filter(|line| !line.is_empty()).map(parse_line).collect()
}

fn parse_line(line: &str) -> Result<Event, String> {
    let (name, numbers) = line.split_once(' ').unwrap_or((line, ""));
    let numbers: Result<Vec<i64>, _> = numbers.split_whitespace().map(str::parse).collect();
    match (name, numbers.as_deref()) {
        ("lives", Ok([lease, until])) => Ok(Event::Lives { lease: *lease, until: *until as u64 }),
        ("ended", Ok([lease])) => Ok(Event::Ended { lease: *lease }),
        ("holds", Ok([lease, token, now])) => {
            Ok(Event::Holds { lease: *lease, token: *token, now: *now as u64 })
        }
        ("wrote", Ok([token, revision])) => Ok(Event::Wrote { token: *token, revision: *revision }),
        _ => Err(format!("cannot read {line:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_holders_of_the_lock_are_legal() {
        let text = "
            lives 7 100
            holds 7 5 10
            wrote 5 6
            lives 8 300
            holds 8 9 100   # the first lease has run out
            wrote 9 12
            wrote 5 8       # an answer that came late
            ended 8
            lives 9 300
            holds 9 14 150  # the second one was given up
            wrote 14 15";
        let mut lock = Lock::default();
        for event in parse(text).expect("it is well formed") {
            lock.add(event).expect("it is legal");
        }
    }
}
