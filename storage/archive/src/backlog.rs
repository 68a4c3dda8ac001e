//! Describes the applied entries that the member's log still has. The entries stay on the disk.
//!
//! The name of a log object needs the revision after its last entry, which the log does not record. So
//! the backlog keeps a note for each entry that was applied in this run.
//!
//! Laws:
//!  1. The term of every entry is known.
//!  2. An entry has no note if it was applied before the start, or if there were more than
//!     [`NOTES_MAX`] notes. The last entry always has one.
//!
//! Worked example: the log has the entries 5 to 90, and the checkpoint ends with entry 80. After a
//! start, the backlog has the terms of 4 to 80, and a note for 80. The replay adds 81 to 90.

use std::collections::{BTreeMap, VecDeque};

use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position, Revision};
use holdfast_core::time::Instant;

use crate::inventory::Inventory;
use crate::log_object::Anchor;
use crate::name::Moment;
use crate::time::Time;

/// The most notes that are kept (5 MiB). At this limit, every second note is dropped.
const NOTES_MAX: usize = 1 << 16;

/// The most empty entries that the search for an anchor (the last entry with commands) skips.
const EMPTY_MAX: u64 = 64;

/// The most entries whose read results are remembered.
const READ_MAX: usize = 1 << 14;

/// What reading an entry from the log has shown.
#[derive(Clone, Copy, Debug)]
enum Read {
    NoCommands,
    /// The anchor (last entry with commands) up to this entry. `None` if the entry cannot be read.
    Anchor(Option<Anchor>),
}

/// The facts that the member records about an entry when it applies the entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Note {
    pub(crate) index: Index,
    /// The store's revision after the entry.
    pub(crate) revision: Revision,
    /// The entry's time. Unknown for the last entry of a checkpoint.
    pub(crate) time: Option<Time>,
    /// Whether the entry itself contains that time, so that all members agree on it.
    pub(crate) has_own_time: bool,
    /// The anchor (last entry with commands) up to this entry, if the anchor was applied in this run.
    pub(crate) anchor: Option<Anchor>,
    /// When the entry began to wait for the archive.
    pub(crate) since: Instant,
}

#[derive(Debug)]
pub(crate) struct Backlog {
    /// The position before the backlog's first entry, then the first position of each later term.
    terms: VecDeque<Position>,
    notes: VecDeque<Note>,
    read: BTreeMap<Index, Read>,
    /// The end of the last snapshot that this member has begun to write.
    pub(crate) own_snapshot: Option<Moment>,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog::new(Position::default(), Revision::EMPTY)
    }
}

impl Backlog {
    /// An empty backlog that follows a state. `before` is that state's last entry.
    pub(crate) fn new(before: Position, revision: Revision) -> Backlog {
        let (index, since) = (before.index, Instant::default());
        let note = Note { index, revision, time: None, has_own_time: false, anchor: None, since };
        Backlog {
            terms: [before].into(),
            notes: [note].into(),
            read: BTreeMap::new(),
            own_snapshot: None,
        }
    }

    /// Prepends older entries, which count as waiting since `now`. `terms` has the position before
    /// the log's first entry, then the first position of each later term.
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

    /// The position before the backlog's first entry.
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

    /// The first note at or after `index`.
    pub(crate) fn note_from(&self, index: Index) -> Option<&Note> {
        self.notes.get(self.notes.partition_point(|note| note.index < index))
    }

    /// The last note at or before `index`.
    pub(crate) fn note_upto(&self, index: Index) -> Option<&Note> {
        self.notes.get(self.notes.partition_point(|note| note.index <= index).checked_sub(1)?)
    }

    /// Whether the time recorded for an entry comes from a leader, not from this member's clock.
    pub(crate) fn is_dated(&self, index: Index) -> bool {
        let time = self.note_upto(index).and_then(|note| note.time);
        let dated = self.notes.iter().rfind(|note| note.index <= index && note.has_own_time);
        dated.is_some_and(|note| note.time == time)
    }

    fn note_at(&self, index: Index) -> Option<&Note> {
        self.note_from(index).filter(|note| note.index == index)
    }

    /// The anchor (last entry with commands) up to `index`. `None` if the log cannot tell.
    ///
    /// # Errors
    /// The returned entry must be read first.
    pub(crate) fn anchor(&self, index: Index) -> Result<Option<Anchor>, Index> {
        for index in (index.0.saturating_sub(EMPTY_MAX)..=index.0).rev().map(Index) {
            let applied = self.note_at(index).filter(|note| note.time.is_some());
            match (applied.map(|note| note.anchor), self.read.get(&index)) {
                (Some(Some(anchor)), _) => return Ok(Some(anchor)),
                (_, Some(Read::Anchor(anchor))) => return Ok(*anchor),
                (Some(None), _) | (_, Some(Read::NoCommands)) => {}
                _ if self.before().index < index && index <= self.last().index => {
                    return Err(index);
                }
                _ => break,
            }
        }
        Ok(None)
    }

    /// Remembers the anchor (last entry with commands) of consecutive entries read from the log.
    pub(crate) fn advance_anchor(&mut self, entries: &[Entry]) {
        match (entries.iter().rev().find_map(Anchor::of), entries.last()) {
            (Some(anchor), Some(last)) => self.remember(last.at.index, Read::Anchor(Some(anchor))),
            _ => entries.iter().for_each(|entry| self.remember(entry.at.index, Read::NoCommands)),
        }
    }

    /// Records that an entry cannot be read.
    pub(crate) fn give_up(&mut self, index: Index) {
        self.remember(index, Read::Anchor(None));
    }

    fn remember(&mut self, index: Index, read: Read) {
        if self.read.len() >= READ_MAX {
            self.read.clear();
        }
        self.read.insert(index, read);
    }

    /// Whether this member has applied a different entry at the index of `moment`.
    pub(crate) fn differs(&self, moment: &Moment) -> bool {
        self.at(moment.at.index).is_some() && !self.follows(moment)
    }

    /// Whether a timeline, from its newest snapshot on, differs from this member's history. Except for
    /// the last object, an object is compared only if the backlog has a note for its last entry.
    pub(crate) fn contradicts(&self, inventory: &Inventory) -> bool {
        let newest = inventory.bases().last().map(|base| base.name.end().at);
        let is_other = |end: Moment| {
            let note = self.note_at(end.at.index).filter(|_| Some(end.at) >= newest);
            note.is_some_and(|note| note.has_own_time && note.time != Some(end.time))
        };
        inventory.last().is_some_and(|end| self.differs(&end))
            || inventory.objects().any(|one| is_other(one.name.end()))
    }

    /// Whether this member's log has the last entry of `moment`, and all entries after it.
    pub(crate) fn follows(&self, moment: &Moment) -> bool {
        let agrees = |note: &Note| {
            // A writer that did not know the entry's revision has put an earlier one into the log
            // object's name.
            let is_same_time = !note.has_own_time || note.time == Some(moment.time);
            moment.revision == note.revision || (moment.revision < note.revision && is_same_time)
        };
        let note = self.note_at(moment.at.index);
        let fits = |anchor: Anchor| {
            // A writer that lacked the last entry with commands may have dated an empty entry by
            // its own clock. Such a later time neither confirms nor contradicts this history.
            let is_guess = |time| anchor.index < moment.at.index && time < moment.time;
            anchor.time.is_none_or(|time| time == moment.time || is_guess(time))
        };
        // This member may have dated a snapshot by its own clock, before it read the last entry
        // with commands.
        let has_anchor = self.anchor(moment.at.index).ok().flatten().is_none_or(fits)
            || note.is_some_and(|note| note.time == Some(moment.time));
        self.at(moment.at.index) == Some(moment.at) && note.is_none_or(agrees) && has_anchor
    }

    /// Whether the log's content proves that the log continues `moment`. The time of `moment` must
    /// equal that of its last entry with commands, or be a time that this member has chosen.
    pub(crate) fn proves(&self, moment: &Moment) -> bool {
        let time = self.note_at(moment.at.index).and_then(|note| note.time);
        let is_own = time == Some(moment.time) || self.own_snapshot == Some(*moment);
        let is_same = |anchor: Anchor| anchor.time.is_none_or(|time| time == moment.time);
        let has_anchor = self.anchor(moment.at.index).ok().flatten().is_some_and(is_same);
        self.follows(moment) && (is_own || has_anchor)
    }

    /// When the first entry after `index` began to wait.
    pub(crate) fn since(&self, index: Index) -> Option<Instant> {
        self.note_from(index.next()).map(|note| note.since)
    }

    pub(crate) fn forget(&mut self, upto: Index) {
        let Some(before) = self.at(upto.min(self.last().index)) else { return };
        while self.terms.get(1).is_some_and(|run| run.index <= before.index) {
            self.terms.pop_front();
        }
        self.terms[0] = before;
        self.read = self.read.split_off(&Index(before.index.0.saturating_sub(EMPTY_MAX)));
        self.notes.drain(..self.notes.partition_point(|note| note.index < before.index));
    }
}
