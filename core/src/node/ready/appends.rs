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

use crate::entry::{Append, Entry, HardState};
use crate::id::{Index, Position, WalSeq};
use crate::time::Instant;

#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct Appended {
    seq: WalSeq,
    /// The end of the log after this batch.
    pub last: Position,
    /// The commit index that it saves.
    commit: Index,
    /// When the write was issued.
    pub since: Instant,
}

/// The log batches that the disk has not flushed yet, and the end of the durable log.
#[derive(Debug)]
pub(in crate::node) struct Appends {
    next: WalSeq,
    synced: WalSeq,
    durable: Position,
    durable_commit: Index,
    under_way: VecDeque<Appended>,
}

impl Appends {
    /// Starts from the recovered log: its last batch `last`, its end `durable`, and its commit index.
    pub fn new(last: WalSeq, durable: Position, durable_commit: Index) -> Appends {
        let under_way = VecDeque::new();
        Appends { next: last.next(), synced: last, durable, durable_commit, under_way }
    }

    pub fn order(&mut self, now: Instant, hard_state: HardState, entries: Vec<Entry>) -> Append {
        let seq = self.next;
        let before = self.under_way.back().map_or(self.durable, |appended| appended.last);
        let last = entries.last().map_or(before, |entry| entry.at);
        self.under_way.push_back(Appended { seq, last, commit: hard_state.commit, since: now });
        self.next = seq.next();
        Append { seq, hard_state, entries }
    }

    /// All batches up to this one are durable.
    pub fn synced(&mut self, seq: WalSeq) {
        self.synced = seq;
        while let Some(appended) = self.under_way.pop_front_if(|appended| appended.seq <= seq) {
            (self.durable, self.durable_commit) = (appended.last, appended.commit);
        }
    }

    /// A snapshot has replaced the log, which begins after it.
    pub fn restart(&mut self, at: Position) {
        self.durable = at;
        self.under_way.clear();
    }

    /// The last batch that was sent to the disk.
    pub fn newest(&self) -> WalSeq {
        WalSeq(self.next.0 - 1)
    }

    pub fn newest_synced(&self) -> WalSeq {
        self.synced
    }

    /// Number of batches that are not durable yet.
    pub fn in_flight(&self) -> u64 {
        self.newest().0 - self.synced.0
    }

    /// The oldest batch that is not durable yet.
    pub fn oldest(&self) -> Option<&Appended> {
        self.under_way.front()
    }

    pub fn durable_commit(&self) -> Index {
        self.durable_commit
    }

    /// The commit index in the last batch that was sent to the disk.
    pub fn ordered_commit(&self) -> Index {
        self.under_way.back().map_or(self.durable_commit, |appended| appended.commit)
    }

    /// The end of the durable log.
    pub fn durable(&self) -> Position {
        self.durable
    }
}
