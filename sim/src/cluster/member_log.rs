//! Reads a member's log for the checkers, from memory or from the disk.

use std::collections::BTreeMap;

use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position, Term};
use holdfast_member::driver::Driver;

use crate::hardware::disk::SimDisk;
use crate::laws::Terms;

pub struct MemberLog<'a> {
    pub driver: &'a Driver,
    pub disk: &'a SimDisk,
}

impl MemberLog<'_> {
    pub fn entry(&self, index: Index) -> Option<Entry> {
        if let Some(entry) = self.driver.node().log_entry(index) {
            return Some(entry);
        }
        let read = self.driver.wal().entries(self.disk, index, index.next(), 1);
        read.ok()?.into_iter().next()
    }

    /// Returns the entry at `at`, which this member is the first to apply. If its damaged log has lost
    /// the entry, uses the leader's copy in `sent`. Removes all entries up to `at` from `sent`.
    pub fn applied(&self, at: Position, sent: &mut BTreeMap<Position, Entry>) -> Option<Entry> {
        let copy = sent.remove(&at).filter(|_| self.disk.has_had_damaged_log());
        sent.retain(|other, _| other.index > at.index);
        self.entry(at.index).or(copy)
    }
}

impl Terms for MemberLog<'_> {
    fn term_at(&self, index: Index) -> Option<Term> {
        self.driver.node().log_term(index)
    }

    fn checkpoint(&self) -> Index {
        self.driver.engine().checkpoint().0.at.index
    }

    fn entries(&self) -> Vec<(Position, u32)> {
        let last = self.driver.node().durable_last().index;
        let indexes = (self.checkpoint().0 + 1..=last.0).map(Index);
        let entries = indexes.filter_map(|index| self.entry(index));
        entries.map(|entry| (entry.at, crc32fast::hash(&entry.data))).collect()
    }
}
