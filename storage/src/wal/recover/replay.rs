//! Builds the log from the batches that recovery keeps.
//!
//! A batch whose first index is not above the last one replaces all entries from there on. This is
//! how the log records that a new leader has truncated it. A restart removes everything before it.
//! Left out: where batches come from, and whether they are complete.
//!
//! Laws:
//!  1. The entries are consecutive and above the checkpoint.
//!  2. Replaying a prefix and then the rest gives the same log as replaying everything at once.
//!
//! Worked example: the batches 5–9 of term 2 and 7–7 of term 3 give the entries 5@2, 6@2 and 7@3.

use std::collections::BTreeMap;

use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position};
use holdfast_core::store::{Fault, FaultKind};

use super::scan::Found;
use crate::wal::batch::Header;
use crate::wal::segment::file_name;
use crate::wal::span_of;
use crate::wal::spans::Spans;
use crate::wal::terms::Terms;

#[derive(Debug)]
pub(crate) struct Replay {
    pub terms: Terms,
    pub spans: Spans,
    /// The entries above the checkpoint.
    pub entries: BTreeMap<Index, Entry>,
}

impl Replay {
    /// Begins with the first batch of the log. Its header has the term of the entry before it.
    pub(crate) fn new(first: &Header) -> Replay {
        let terms = Terms::new(first.before());
        Replay { terms, spans: Spans::default(), entries: BTreeMap::new() }
    }

    /// Adds the next batch with its entries. `sequence` is the number of its file.
    pub(crate) fn batch(&mut self, found: &mut Found, sequence: u64) -> Result<(), Fault> {
        let header = &found.header;
        let last = self.terms.last().index;
        if header.first > last.next() {
            let cause = format!(
                "batch {} begins with entry {}, but the log before it ends with entry {last}",
                header.number, header.first
            );
            let place = format!("{} at {}", file_name(sequence), header.offset);
            return Err(Fault::of(FaultKind::DamagedLog, "cannot replay the log", place, cause));
        }
        if header.count == 0 {
            return Ok(());
        }
        if header.first <= last {
            self.terms.truncate(header.first, header.prev_term);
            self.entries.split_off(&header.first);
        }
        self.spans.push(span_of(header, sequence));
        self.terms.extend(&found.runs, header.last().index);
        for entry in found.entries.drain(..) {
            self.entries.entry(entry.at.index).or_insert(entry);
        }
        Ok(())
    }

    /// Continues the log after a snapshot at `at`.
    pub(crate) fn restart(&mut self, at: Position) {
        self.terms = Terms::new(at);
        self.spans.clear();
        self.entries.clear();
    }
}
