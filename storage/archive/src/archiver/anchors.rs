//! Reads single entries from the member's log, to find the anchor (last entry with commands, see
//! [`crate::chain`]) of a state from before the member's start.
//!
//! Law: the archiver judges a listing only when it knows the anchor at the end of each timeline, or
//! knows that its log cannot tell.
//!
//! Worked example: a member starts from a checkpoint with entry 90. Its timeline ends with entry
//! 70, so the listing waits until that entry is read. The entry's time shows whether log and
//! timeline have the same entry.

use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::time::Instant;

use super::log_objects::READS_MAX;
use super::{Archiver, Question, UnderWay};
use crate::catalog::Catalog;

pub(super) type Surveyed = Box<(UnderWay, Catalog)>;

impl Archiver {
    /// The entry that must be read next to find the anchor (last entry with commands) up to `index`.
    pub(super) fn unread(&self, index: Index) -> Option<Index> {
        self.backlog.anchor(index).err()
    }

    /// Asks the caller for an entry. The listing in `waits` is evaluated once the entry has arrived.
    pub(super) fn read_anchor(&mut self, index: Index, waits: Option<Surveyed>) {
        self.questions.push(Question::Entries { from: index, below: index.next(), bytes_max: 1 });
        self.under_way = Some(UnderWay::Anchor(index, waits));
    }

    pub(super) fn anchor_read(
        &mut self,
        now: Instant,
        index: Index,
        waits: Option<Surveyed>,
        entries: Result<Vec<Entry>, ()>,
    ) {
        self.read_failures = if entries.is_ok() { 0 } else { (self.read_failures + 1) % READS_MAX };
        if self.read_failures > 0 {
            return self.failed(now);
        }
        match entries.as_deref() {
            Ok(read @ [entry]) if self.backlog.at(index) == Some(entry.at) => {
                self.backlog.advance_anchor(read);
            }
            _ => self.backlog.give_up(index),
        }
        if let Some((survey, catalog)) = waits.map(|waits| *waits) {
            self.surveyed(now, survey, catalog);
        }
    }
}
