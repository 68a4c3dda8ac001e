//! Describes the applied entries that the member's log still has. The entries stay on the disk.
//!
//! The name of a piece needs the revision after its last entry, which the log does not record. So
//! the backlog keeps a note for each entry that was applied in this run.
//!
//! Laws:
//!  1. The term of every entry is known.
//!  2. An entry has no note if it was applied before the start, or if there were more than
//!     [`NOTES_MAX`] notes. The last entry always has one.
//!
//! Worked example: the log has the entries 5 to 90, and the checkpoint ends with entry 80. After a
//! start, the backlog has the terms of 4 to 80, and a note for 80. The replay adds 81 to 90.

use std::collections::VecDeque;

use holdfast_core::id::{Index, Position, Revision};
use holdfast_core::time::Instant;

use crate::name::Moment;
use crate::time::Time;

/// With more notes, every second one is dropped. They take 3 MiB.
const NOTES_MAX: usize = 1 << 16;

/// What applying an entry has shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Note {
    pub(crate) index: Index,
    /// The store's revision after the entry.
    pub(crate) revision: Revision,
    /// The entry's time. Unknown for the last entry of a checkpoint.
    pub(crate) time: Option<Time>,
    /// Whether the entry itself contains that time, so that all members agree on it.
    pub(crate) has_own_time: bool,
    /// When the entry began to wait for the archive.
    pub(crate) since: Instant,
}

/// Consecutive entries.
#[derive(Debug)]
pub(crate) struct Backlog {
    /// The entry before the first one, then the first entry of each later term.
    terms: VecDeque<Position>,
    notes: VecDeque<Note>,
}

impl Backlog {
    /// An empty backlog after the state with the last entry `before` and this revision.
    pub(crate) fn new(before: Position, revision: Revision) -> Backlog {
        let since = Instant::default();
        let note = Note { index: before.index, revision, time: None, has_own_time: false, since };
        Backlog { terms: [before].into(), notes: [note].into() }
    }

    /// Adds older entries, which wait from `now` on. `terms` has the entry before the first one of
    /// the log, then the first entry of each later term.
    pub(crate) fn extend_back(&mut self, terms: &[Position], now: Instant) {
        let before = self.before();
        for run in terms.iter().rev().filter(|run| run.index < before.index) {
            self.terms.push_front(*run);
        }
        self.notes[0].since = now;
    }

    /// Adds the entry after the last one.
    pub(crate) fn push(&mut self, at: Position, note: Note) {
        if self.last().term != at.term {
            self.terms.push_back(at);
        }
        if self.notes.len() >= NOTES_MAX {
            self.notes = self.notes.iter().step_by(2).copied().collect();
        }
        self.notes.push_back(note);
    }

    /// The entry before the first one.
    pub(crate) fn before(&self) -> Position {
        self.terms[0]
    }

    pub(crate) fn last(&self) -> Position {
        let term = self.terms.back().expect("there is the entry before the first").term;
        Position { term, index: self.notes.back().expect("law 2").index }
    }

    /// The position of an entry of the backlog, or of the entry before the first one.
    pub(crate) fn at(&self, index: Index) -> Option<Position> {
        let run = self.terms.partition_point(|run| run.index <= index).checked_sub(1)?;
        (index <= self.last().index).then(|| Position { term: self.terms[run].term, index })
    }

    /// The note of an entry, or else the next one.
    pub(crate) fn note_from(&self, index: Index) -> Option<&Note> {
        self.notes.get(self.notes.partition_point(|note| note.index < index))
    }

    /// The note of an entry, or else the one before.
    pub(crate) fn note_upto(&self, index: Index) -> Option<&Note> {
        self.notes.get(self.notes.partition_point(|note| note.index <= index).checked_sub(1)?)
    }

    /// Whether the time recorded for an entry comes from a leader, not from this member's clock.
    pub(crate) fn is_dated(&self, index: Index) -> bool {
        let time = self.note_upto(index).and_then(|note| note.time);
        let dated = self.notes.iter().rfind(|note| note.index <= index && note.has_own_time);
        dated.is_some_and(|note| note.time == time)
    }

    /// Whether this member's log has the entry that leads to `moment`, and all entries after it.
    pub(crate) fn follows(&self, moment: &Moment) -> bool {
        let agrees = |note: &Note| {
            // A member without a note has named the piece by an earlier revision.
            let is_same_time = !note.has_own_time || note.time == Some(moment.time);
            moment.revision == note.revision || (moment.revision < note.revision && is_same_time)
        };
        let note = self.note_from(moment.at.index).filter(|note| note.index == moment.at.index);
        self.at(moment.at.index) == Some(moment.at) && note.is_none_or(agrees)
    }

    /// When the first entry after `index` began to wait.
    pub(crate) fn since(&self, index: Index) -> Option<Instant> {
        self.note_from(index.next()).map(|note| note.since)
    }

    /// Drops the entries up to `upto`.
    pub(crate) fn forget(&mut self, upto: Index) {
        let Some(before) = self.at(upto.min(self.last().index)) else { return };
        while self.terms.get(1).is_some_and(|run| run.index <= before.index) {
            self.terms.pop_front();
        }
        self.terms[0] = before;
        self.notes.drain(..self.notes.partition_point(|note| note.index < before.index));
    }
}
