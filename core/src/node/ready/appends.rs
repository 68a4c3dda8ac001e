//! Tracks the log batches on their way to the disk, and the end of the durable log.
//!
//! Leaves out the consequences of a durable batch.
//!
//! Laws:
//!  1. Batches are numbered without gaps, and are durable in that order.
//!  2. A batch without entries ends where the one before it does.
//!
//! Worked example: batches 4 and 5 are under way, up to 90@2 and 94@2. Once 4 is durable, so is the
//! log up to 90@2.

use std::collections::VecDeque;
use std::time::Duration;

use crate::entry::{Append, Entry, HardState};
use crate::id::{Index, Position, WalSeq};
use crate::limits::Limits;
use crate::time::Instant;

#[derive(Clone, Copy, Debug)]
struct Appended {
    seq: WalSeq,
    /// The end of the log after this batch.
    last: Position,
    /// The commit index that it saves.
    commit: Index,
    /// When the write was issued.
    since: Instant,
    has_entries: bool,
    bytes: usize,
    /// How long after that its entries were first seen to be committed.
    committed_after: Option<Duration>,
}

/// A batch that the other members have committed, and that this member's disk has not flushed.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct Lag {
    pub last: Index,
    pub waited: Duration,
    pub others_took: Duration,
}

/// The log batches that the disk has not flushed yet, and the end of the durable log.
#[derive(Debug)]
pub(in crate::node) struct Appends {
    next: WalSeq,
    synced: WalSeq,
    durable: Position,
    durable_commit: Index,
    under_way: VecDeque<Appended>,
    /// The bytes of their entries.
    bytes: usize,
    /// When a batch last became durable, and how long it had taken.
    synced_at: Instant,
    took: Duration,
}

impl Appends {
    /// Starts from the recovered log: its last batch `last`, its end `durable`, and its commit index.
    pub(crate) fn new(last: WalSeq, durable: Position, durable_commit: Index) -> Appends {
        let (under_way, synced_at, took) = Default::default();
        Appends {
            next: last.next(),
            synced: last,
            durable,
            durable_commit,
            under_way,
            bytes: 0,
            synced_at,
            took,
        }
    }

    pub(crate) fn order(
        &mut self,
        now: Instant,
        hard_state: HardState,
        entries: Vec<Entry>,
    ) -> Append {
        let seq = self.next;
        let before = self.under_way.back().map_or(self.durable, |appended| appended.last);
        let last = entries.last().map_or(before, |entry| entry.at);
        let (commit, has_entries) = (hard_state.commit, !entries.is_empty());
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        self.bytes += bytes;
        let appended =
            Appended { seq, last, commit, since: now, has_entries, bytes, committed_after: None };
        self.under_way.push_back(appended);
        self.next = seq.next();
        Append { seq, hard_state, entries }
    }

    /// All batches up to this one are durable.
    pub(crate) fn synced(&mut self, now: Instant, seq: WalSeq) {
        self.synced = seq;
        while let Some(appended) = self.under_way.pop_front_if(|appended| appended.seq <= seq) {
            (self.durable, self.durable_commit) = (appended.last, appended.commit);
            self.bytes -= appended.bytes;
            (self.synced_at, self.took) = (now, now.since(appended.since));
        }
    }

    /// A snapshot has replaced the log, which begins after it.
    pub(crate) fn restart(&mut self, at: Position) {
        self.durable = at;
        self.under_way.clear();
    }

    /// The last batch that was sent to the disk.
    pub(crate) fn newest(&self) -> WalSeq {
        WalSeq(self.next.0 - 1)
    }

    pub(crate) fn newest_synced(&self) -> WalSeq {
        self.synced
    }

    /// Number of batches that are not durable yet.
    pub(crate) fn in_flight(&self) -> u64 {
        self.newest().0 - self.synced.0
    }

    /// Since when batches have waited without any of them becoming durable.
    pub(crate) fn waits_since(&self) -> Option<Instant> {
        self.under_way.front().map(|oldest| oldest.since.max(self.synced_at))
    }

    /// How long the last durable batch has taken.
    pub(crate) fn took(&self) -> Duration {
        self.took
    }

    /// How long the disk takes for a batch: as long as for the last one, or as the present one has waited.
    pub(crate) fn flush_time(&self, now: Instant) -> Duration {
        self.waits_since().map_or(self.took, |since| self.took.max(now.since(since)))
    }

    /// Whether no further entries may wait for the disk. The log stops at twice these bytes.
    pub(crate) fn is_full(&self, limits: &Limits) -> bool {
        self.bytes >= 2 * limits.append_messages_in_flight_max * limits.entry_bytes_max
    }

    pub(crate) fn is_slow(&self, limits: &Limits) -> bool {
        self.took > limits.heartbeat
    }

    /// The oldest batch that is committed and not durable here. Call this once per heartbeat.
    pub(crate) fn lag(&mut self, now: Instant, commit: Index) -> Option<Lag> {
        let mut oldest = None;
        let committed = self.under_way.iter_mut().take_while(|it| it.last.index <= commit);
        for batch in committed.filter(|it| it.has_entries) {
            let (last, waited) = (batch.last.index, now.since(batch.since));
            let others_took = *batch.committed_after.get_or_insert(waited);
            oldest.get_or_insert(Lag { last, waited, others_took });
        }
        oldest
    }

    pub(crate) fn durable_commit(&self) -> Index {
        self.durable_commit
    }

    /// The commit index in the last batch that was sent to the disk.
    pub(crate) fn ordered_commit(&self) -> Index {
        self.under_way.back().map_or(self.durable_commit, |appended| appended.commit)
    }

    /// The end of the durable log.
    pub(crate) fn durable(&self) -> Position {
        self.durable
    }
}
