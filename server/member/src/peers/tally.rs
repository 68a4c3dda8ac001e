//! The counters of each peer, for metrics: bytes, failures, round trips and snapshots.
//!
//! They are plain cells of the driver's thread, which the connections update.
//!
//! Worked example: the leader offers m2 a checkpoint of 3 files, which begins a transfer. m2
//! reports the number of the next file that it needs. When that is 3, m2 has all files, 0 to 2, and
//! the transfer counts as done.

use std::cell::Cell;
use std::time::Duration;

use holdfast_core::id::Index;
use holdfast_core::message::Transfer;
use holdfast_core::time::Instant;

use crate::telemetry::series::{Counter, Histogram};

#[derive(Debug)]
pub struct PeerTally {
    /// Bytes sent to the peer, on both connections.
    pub sent_bytes: Counter,
    /// Bytes received from the peer, on both connections.
    pub received_bytes: Counter,
    /// Messages that were dropped, because the peer was not connected or its queue was full.
    pub sent_failures: Counter,
    /// Accepted connections that were closed because of invalid data or silence.
    pub received_failures: Counter,
    /// How often the connection to the peer was lost.
    pub lost: Counter,
    /// Seconds from a ping to its answer.
    pub round_trips: Histogram,
    pub sending: Shipments,
    pub receiving: Shipments,
    /// When the last ping without an answer was sent.
    pinged: Cell<Option<Instant>>,
    pub(super) last_round_trip: Cell<Duration>,
}

impl Default for PeerTally {
    fn default() -> PeerTally {
        PeerTally {
            sent_bytes: Counter::default(),
            received_bytes: Counter::default(),
            sent_failures: Counter::default(),
            received_failures: Counter::default(),
            lost: Counter::default(),
            round_trips: Histogram::exponential(0.0001, 2.0, 16),
            sending: Shipments::default(),
            receiving: Shipments::default(),
            pinged: Cell::default(),
            last_round_trip: Cell::default(),
        }
    }
}

impl PeerTally {
    pub fn pinged(&self, now: Instant) {
        self.pinged.set(Some(now));
    }

    pub(crate) fn ponged(&self, now: Instant) {
        if let Some(since) = self.pinged.take() {
            self.last_round_trip.set(now.since(since));
            self.round_trips.observe(now.since(since).as_secs_f64());
        }
    }

    /// Counts a snapshot message that this member sends. Returns the snapshot if this member has
    /// now received all of it.
    pub fn told(&self, now: Instant, transfer: &Transfer) -> Option<Shipped> {
        self.note(now, transfer, &self.sending, &self.receiving)
    }

    /// Counts a snapshot message from the peer. Returns the snapshot if the peer has now received
    /// all of it.
    pub fn heard(&self, now: Instant, transfer: &Transfer) -> Option<Shipped> {
        self.note(now, transfer, &self.receiving, &self.sending)
    }

    /// Counts a snapshot message. An offer comes from the snapshot's sender, and `Have` from its receiver.
    fn note(
        &self,
        now: Instant,
        transfer: &Transfer,
        offered: &Shipments,
        had: &Shipments,
    ) -> Option<Shipped> {
        match transfer {
            Transfer::Offer { number, meta, files, .. } => {
                let bytes = files.iter().map(|(_, bytes)| bytes).sum();
                let what = Shipped { index: meta.at.index, bytes, took: Duration::ZERO };
                offered.begin(now, *number, files.len(), what);
            }
            Transfer::Have { number, file, .. } => return had.has(now, *number, *file),
            Transfer::Stop { number } => {
                self.sending.stop(*number);
                self.receiving.stop(*number);
            }
            Transfer::Chunk { .. } | Transfer::Probe { .. } => {}
        }
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shipped {
    /// The index of the snapshot's last entry.
    pub index: Index,
    /// The total length of the snapshot's files.
    pub bytes: u64,
    pub took: Duration,
}

/// Snapshots in one direction. There is one at a time.
#[derive(Debug)]
pub struct Shipments {
    /// The current snapshot: its number, its number of files, its start time and its description.
    open: Cell<Option<(u64, usize, Instant, Shipped)>>,
    /// Number of snapshots that have arrived.
    pub done: Counter,
    /// Number of snapshots that were given up.
    pub failed: Counter,
    /// Seconds that the complete ones took.
    pub took: Histogram,
}

impl Default for Shipments {
    fn default() -> Shipments {
        let took = Histogram::exponential(0.1, 2.0, 10);
        Shipments {
            open: Cell::default(),
            done: Counter::default(),
            failed: Counter::default(),
            took,
        }
    }
}

impl Shipments {
    pub fn is_open(&self) -> bool {
        self.open.get().is_some()
    }

    /// Records an offered snapshot. A repeated offer is ignored, and a different one counts the
    /// current snapshot as failed.
    fn begin(&self, now: Instant, number: u64, files: usize, what: Shipped) {
        match self.open.get() {
            Some((open, ..)) if open == number => return,
            Some(_) => self.failed.add(1),
            None => {}
        }
        self.open.set(Some((number, files, now, what)));
    }

    fn has(&self, now: Instant, number: u64, file: u32) -> Option<Shipped> {
        let (open, files, since, what) = self.open.get()?;
        if open != number || (file as usize) < files {
            return None;
        }
        self.open.set(None);
        self.done.add(1);
        let took = now.since(since);
        self.took.observe(took.as_secs_f64());
        Some(Shipped { took, ..what })
    }

    fn stop(&self, number: u64) {
        if self.open.get().is_some_and(|(open, ..)| open == number) {
            self.open.set(None);
            self.failed.add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::Term;
    use holdfast_core::message::SnapshotMeta;

    use super::*;

    #[test]
    fn a_snapshot_is_counted_once_by_its_sender_and_once_by_its_receiver() {
        let offer = |number| {
            let files = vec![("a".to_owned(), 1), ("b".to_owned(), 1)];
            Transfer::Offer { number, meta: SnapshotMeta::default(), term: Term(1), files }
        };
        let have = |number, file| Transfer::Have { number, file, offset: 0 };
        let (from, to) = (PeerTally::default(), PeerTally::default());
        let send = |tell: &PeerTally, hear: &PeerTally, second: u64, transfer: &Transfer| {
            let now = Instant(second * 1_000_000_000);
            let (received, sent) = (tell.told(now, transfer), hear.heard(now, transfer));
            assert_eq!(received, sent, "both know when it is there");
            received.map(|shipped| (shipped.bytes, shipped.took.as_secs()))
        };
        send(&from, &to, 1, &offer(1));
        send(&from, &to, 2, &offer(1));
        assert_eq!(send(&to, &from, 3, &have(1, 1)), None);
        assert!(from.sending.is_open() && to.receiving.is_open());
        assert_eq!(send(&to, &from, 4, &have(1, 2)), Some((2, 3)));
        assert_eq!(send(&to, &from, 5, &have(1, 2)), None);
        send(&from, &to, 6, &offer(2));
        send(&to, &from, 7, &Transfer::Stop { number: 2 });
        send(&to, &from, 8, &Transfer::Stop { number: 2 });
        for shipments in [&from.sending, &to.receiving] {
            assert_eq!((shipments.done.get(), shipments.failed.get()), (1, 1));
            assert_eq!(shipments.took.sum(), 3.0);
            assert!(!shipments.is_open());
        }
        assert_eq!((from.receiving.done.get(), to.sending.failed.get()), (0, 0));
    }

    #[test]
    fn a_round_trip_begins_with_a_ping() {
        let tally = PeerTally::default();
        tally.ponged(Instant(5));
        tally.pinged(Instant(1_000_000));
        tally.ponged(Instant(3_000_000));
        tally.ponged(Instant(9_000_000));
        assert_eq!(tally.round_trips.sum(), 0.002);
    }
}
