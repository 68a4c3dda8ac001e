//! The recent events of the store, kept once for all watchers of an edge.
//!
//! Events have sequence numbers, counted from the edge's start. Watchers keep ranges of these
//! numbers instead of events. When the log is too large, its oldest revisions are dropped, and
//! watchers that still need them read the store. Old revisions that no watcher has queued are
//! dropped, too. After the first watcher has asked for the pair that an event has replaced, the log
//! keeps that pair for the other watchers.
//!
//! Laws:
//!  1. The log has whole revisions, without a gap, from `floor()` to the newest revision that
//!     watchers get.
//!  2. Its events have at most `bytes_max` together, each counted with its overhead. The replaced
//!     pairs have a separate limit of the same size.
//!
//! Worked example: r5 and r6 have one event of 1 KiB each, in a log of 2 KiB. When r7 comes, r5 is
//! dropped. `floor()` is r6, and a watcher that still needs r5 reads the store.

use std::cell::{Cell, OnceCell};
use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::store::Fault;

#[derive(Debug)]
pub(super) struct EventLog {
    events: VecDeque<Logged>,
    /// Sequence number of the first event held.
    first: u64,
    /// First revision held, or the next one to come.
    floor: Revision,
    bytes: usize,
    bytes_max: usize,
    /// Bytes of the replaced pairs.
    previous_bytes: Cell<usize>,
}

#[derive(Debug)]
struct Logged {
    event: Event,
    previous: OnceCell<Bytes>,
}

impl EventLog {
    /// An empty log whose first revision will be `floor`.
    pub(super) fn new(floor: Revision, bytes_max: usize) -> EventLog {
        let previous_bytes = Cell::new(0);
        EventLog { events: VecDeque::new(), first: 0, floor, bytes: 0, bytes_max, previous_bytes }
    }

    /// Adds the next event, and returns its sequence number.
    pub(super) fn push(&mut self, event: Event) -> u64 {
        self.bytes += event.size();
        self.events.push_back(Logged { event, previous: OnceCell::new() });
        self.first + self.events.len() as u64 - 1
    }

    /// Drops the oldest revisions until the log fits into `bytes_max` (law 2). Call this only
    /// between two revisions.
    pub(super) fn trim(&mut self) {
        self.drop_while(|log| {
            log.bytes > log.bytes_max || log.previous_bytes.get() > log.bytes_max
        });
    }

    /// Drops the revisions before this one. Call this only between two revisions.
    pub(crate) fn drop_before(&mut self, revision: Revision) {
        self.drop_while(|log| log.floor < revision);
        self.events.shrink_to(2 * self.events.len());
    }

    /// The memory of the events and of the replaced pairs.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.previous_bytes.get()
    }

    fn drop_while(&mut self, is_due: impl Fn(&EventLog) -> bool) {
        while is_due(self) {
            let Some(oldest) = self.events.front().map(|logged| logged.event.at.main) else {
                return;
            };
            while self.events.front().is_some_and(|logged| logged.event.at.main == oldest) {
                let logged = self.events.pop_front().expect("the front was just looked at");
                self.bytes -= logged.event.size();
                let previous = logged.previous.get().map_or(0, Bytes::len);
                self.previous_bytes.update(|bytes| bytes - previous);
                self.first += 1;
            }
            self.floor = oldest.next();
        }
    }

    /// Drops everything. The next revision will be `floor`.
    pub(super) fn restart(&mut self, floor: Revision) {
        self.first += self.events.len() as u64;
        self.events.clear();
        (self.floor, self.bytes) = (floor, 0);
        self.previous_bytes.set(0);
    }

    /// The first revision whose events the log has.
    pub(super) fn floor(&self) -> Revision {
        self.floor
    }

    /// Whether a reader of the changes from `from` on can use the log. The log is read in whole
    /// revisions.
    pub(crate) fn has_all_from(&self, from: RevSub) -> bool {
        from.sub == 0 && from.main >= self.floor()
    }

    /// Whether the log still has an event, and so all events after it.
    pub(super) fn holds(&self, seq: u64) -> bool {
        seq >= self.first
    }

    pub(super) fn get(&self, seq: u64) -> &Event {
        &self.events[(seq - self.first) as usize].event
    }

    /// The pair that an event has replaced. Calls `read` only if that pair is not cached yet.
    pub(super) fn previous(
        &self,
        seq: u64,
        read: impl FnOnce() -> Result<Bytes, Fault>,
    ) -> Result<Bytes, Fault> {
        let previous = &self.events[(seq - self.first) as usize].previous;
        if let Some(known) = previous.get() {
            return Ok(known.clone());
        }
        let read = read()?;
        self.previous_bytes.update(|bytes| bytes + read.len());
        Ok(previous.get_or_init(|| read).clone())
    }

    /// The sequence numbers of all events from a revision on; `from` is at least the floor.
    pub(super) fn since(&self, from: Revision) -> Range<u64> {
        let skipped = self.events.partition_point(|logged| logged.event.at.main < from);
        self.first + skipped as u64..self.first + self.events.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::RevSub;

    fn event(main: i64, sub: u32) -> Event {
        let kv = Bytes::from(vec![0; 1000 - 128 - 1]);
        Event { at: RevSub::new(main, sub), prev: None, delete: false, key: "a".into(), kv }
    }

    #[test]
    fn a_full_event_log_drops_its_oldest_whole_revisions() {
        let mut log = EventLog::new(Revision(5), 3000);
        for (main, sub) in [(5, 0), (5, 1), (6, 0)] {
            log.push(event(main, sub));
        }
        log.trim();
        assert_eq!((log.floor(), log.since(Revision(6))), (Revision(5), 2..3));
        assert_eq!(log.push(event(7, 0)), 3);
        log.trim();
        assert_eq!((log.floor(), log.since(Revision(6))), (Revision(6), 2..4));
        assert!(!log.holds(1) && log.holds(2));
        assert_eq!(log.get(3).at, RevSub::new(7, 0));
        let previous = |log: &EventLog, seq, len| {
            let pair = || Ok(Bytes::from(vec![1; len]));
            log.previous(seq, pair).expect("it can be read").len()
        };
        assert_eq!((previous(&log, 2, 2000), previous(&log, 2, 7)), (2000, 2000), "read once");
        log.trim();
        assert!(log.holds(2));
        assert_eq!(previous(&log, 3, 1500), 1500);
        log.trim();
        assert!(!log.holds(2) && log.holds(3), "law 2");
        log.restart(Revision(20));
        assert!(!log.holds(3));
        assert_eq!((log.push(event(20, 0)), log.floor()), (4, Revision(20)));
    }
}
