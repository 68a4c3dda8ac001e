//! Keeps the applied entries in memory, for a caller that gives the archiver no access to a log.
//!
//! Such a caller never calls [`Archiver::log_begins`], and answers no [`Question`]. The copies take
//! the place of its log. Nobody answers [`Question::ReadIndex`]. Entries and snapshots are written
//! all the same, but the archive gets no records of the time up to which it is complete.
//!
//! Laws:
//!  1. The copies are consecutive, and end with the last entry of the backlog.
//!  2. The total size of the copies is bounded. Dropping a copy that the archive lacks leaves a gap.
//!  3. The copies have no other effect before the first call of [`Archiver::next`], because a
//!     caller with a log applies entries before it reports where the log begins.
//!
//! Worked example: the entries 5 to 7 are applied. `next` reads their copies and orders a write.
//! The copies are dropped when the archive has the entries.

use std::collections::VecDeque;

use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::time::Instant;

use super::{Archiver, Pace, Question};
use crate::log_object::ENTRY_HEAD;

/// The limit for the copies if [`Pace::waiting_bytes`] has its default, which is meant for a disk.
const BYTES_MAX_DEFAULT: u64 = 64 << 20;

/// The applied entries that the archive may lack.
#[derive(Debug)]
pub(super) struct Copies {
    entries: VecDeque<Entry>,
    bytes: u64,
    bytes_max: u64,
    /// Whether the caller has asked for an order without providing a log (law 3).
    is_in_use: bool,
}

impl Copies {
    pub(super) fn new(pace: &Pace) -> Copies {
        let is_default = pace.waiting_bytes == Pace::default().waiting_bytes;
        let bytes_max = if is_default { BYTES_MAX_DEFAULT } else { pace.waiting_bytes };
        Copies { entries: VecDeque::new(), bytes: 0, bytes_max, is_in_use: false }
    }

    /// Drops the entries up to `upto`, then the oldest ones until at most `bytes_max` remain.
    fn trim(&mut self, upto: Index) {
        while let Some(first) = self.entries.front() {
            if first.at.index > upto && self.bytes <= self.bytes_max {
                break;
            }
            self.bytes -= bytes_of(first);
            self.entries.pop_front();
        }
    }

    /// The answer to [`Question::Entries`].
    fn read(&self, from: Index, below: Index, bytes_max: u64) -> Vec<Entry> {
        let start = self.entries.partition_point(|entry| entry.at.index < from);
        let mut bytes = 0;
        let entries = self.entries.range(start..).take_while(|entry| {
            bytes += bytes_of(entry);
            entry.at.index < below && (entry.at.index == from || bytes <= bytes_max)
        });
        entries.cloned().collect()
    }
}

impl Archiver {
    /// Keeps a copy of the backlog's last entry, unless the caller has a log.
    pub(super) fn keep_copy(&mut self, now: Instant, entry: Entry) {
        let Some(copies) = &mut self.copies else { return };
        copies.bytes += bytes_of(&entry);
        copies.entries.push_back(entry);
        self.trim_copies(now);
    }

    /// Uses the copies in place of the log, if the caller asks for an order without having provided a log.
    pub(super) fn use_copies(&mut self, now: Instant) {
        let Some(copies) = &mut self.copies else { return };
        copies.is_in_use = true;
        self.trim_copies(now);
    }

    /// Drops all copies, because the backlog begins again.
    pub(super) fn clear_copies(&mut self) {
        if let Some(copies) = &mut self.copies {
            copies.trim(Index(u64::MAX));
        }
    }

    /// Answers [`Question::Entries`] from the copies. Returns whether it has done so.
    pub(super) fn read_copies(&mut self, now: Instant) -> bool {
        let Some(copies) = &self.copies else { return false };
        let Some(&Question::Entries { from, below, bytes_max }) = self.questions.last() else {
            return false;
        };
        let entries = copies.read(from, below, bytes_max);
        self.questions.pop();
        self.read(now, Ok(entries));
        true
    }

    fn trim_copies(&mut self, now: Instant) {
        let stored = self.stored_upto();
        let Some(copies) = &mut self.copies else { return };
        copies.trim(stored);
        if copies.is_in_use {
            let before = Index(self.backlog.last().index.0 - copies.entries.len() as u64);
            self.lose(now, before);
        }
    }
}

fn bytes_of(entry: &Entry) -> u64 {
    (entry.data.len() + ENTRY_HEAD) as u64
}
