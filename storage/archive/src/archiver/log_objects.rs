//! Reads entries from the member's log, and writes them to the archive as log objects.
//!
//! Laws:
//!  1. Memory holds one log object: at most [`Pace::piece_bytes`](super::Pace) and one more entry.
//!  2. A small log object is replaced by a longer one, however long the pause between them was. So the
//!     number of objects is far below the number of writes. The price is that an entry is uploaded
//!     up to [`Pace::piece_versions`](super::Pace) times.
//!  3. The revision in a log object's name is never too high. It is too low if the backlog knows
//!     the revision of none of the object's entries.
//!
//! Worked example: the entries 5 to 7 are written as one object. A minute later there is entry 8.
//! An object with the entries 5 to 8 replaces the first one.

use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::time::Instant;

use super::{Archiver, Order, Question, UnderWay};
use crate::log_object::{Dated, ENTRY_HEAD, Link, LogObject};
use crate::name::{Content, Moment, Name};

/// A disk error may be transient. Entries count as lost after this number of failed reads in a row.
pub(super) const READS_MAX: u32 = 6;

/// The last log object, which can still grow.
#[derive(Debug)]
pub(super) struct OpenLogObject {
    content: LogObject,
    /// The moment after its last entry.
    end: Moment,
    /// The size of its entries.
    bytes: u64,
    /// Whether the next entry did not fit.
    is_full: bool,
    /// The name and size of the version of this object that the archive already has.
    stored: Option<(Name, u64)>,
    versions: u32,
}

impl OpenLogObject {
    pub(super) fn last(&self) -> Index {
        self.end.at.index
    }
}

impl Archiver {
    /// Returns an order to write the entries that were read, or requests the next entries.
    pub(super) fn write(&mut self, durable: Index) -> Option<Order> {
        let log_object = self.charge.as_ref()?.log_object.as_ref();
        if let Some(log_object) =
            log_object.filter(|log_object| log_object.last() > self.archived())
        {
            let first = log_object.content.before.index.next();
            let name = self.name(Content::Log { first, end: log_object.end });
            let (content, replaces) =
                (log_object.content.clone(), log_object.stored.map(|(name, _)| name));
            self.under_way = Some(UnderWay::Write(name));
            return Some(Order::Write { name, segment: content, replaces });
        }
        let (from, upto) = (self.archived().next(), durable.min(self.backlog.last().index));
        if let Some(index) =
            self.unread(self.archived()).filter(|_| from <= upto && log_object.is_none())
        {
            self.read_anchor(index, None);
        } else if from <= upto {
            let bytes_max =
                self.pace.piece_bytes.saturating_sub(log_object.map_or(0, |one| one.bytes));
            self.questions.push(Question::Entries { from, below: upto.next(), bytes_max });
            (self.under_way, self.fresh_bytes) = (Some(UnderWay::Read(upto)), 0);
        }
        None
    }

    /// Takes the answer to [`Question::Entries`]: no entries if the log has dropped the first one
    /// meanwhile, and `Err` if the read has failed.
    pub fn read(&mut self, now: Instant, entries: Result<Vec<Entry>, ()>) {
        let upto = match self.under_way.take() {
            Some(UnderWay::Read(upto)) => upto,
            Some(UnderWay::Anchor(index, waits)) => {
                return self.anchor_read(now, index, waits, entries);
            }
            _ => unreachable!("the entries were asked for"),
        };
        let Ok(mut entries) = entries else {
            self.read_failures = (self.read_failures + 1) % READS_MAX;
            return if self.read_failures == 0 { self.lose(now, upto) } else { self.failed(now) };
        };
        self.read_failures = 0;
        let before = self.backlog.at(self.archived());
        let follows = |first: &Entry| first.at.index == self.archived().next();
        let is_applied = |last: &Entry| self.backlog.at(last.at.index) == Some(last.at);
        let fits = entries.first().is_some_and(follows) && entries.last().is_some_and(is_applied);
        let (Some(before), true, true) = (before, fits, self.charge.is_some()) else {
            self.next = now + self.pace.pause / 40;
            return;
        };
        let last = entries.last().expect("they fit").at.index;
        // If possible, the log object ends at an entry with a known revision, so that its name has
        // the exact revision.
        let note = self.backlog.note_upto(last).filter(|note| note.index > before.index);
        entries.retain(|entry| note.is_none_or(|note| entry.at.index <= note.index));
        let revision = note.map_or(self.archived.revision, |note| note.revision);
        let bytes: u64 = entries.iter().map(|entry| (entry.data.len() + ENTRY_HEAD) as u64).sum();
        let link = self.backlog.anchor(before.index).ok().flatten().map_or(Link::Unknown, Link::To);
        self.backlog.advance_anchor(&entries);
        let mut entries = self.dated(entries);
        let last = entries.last().expect("the note is among them");
        let end = Moment { at: last.entry.at, revision, time: last.time };
        let content = LogObject { cluster: self.cluster, before, link, entries: Vec::new() };
        let new =
            OpenLogObject { content, end, bytes: 0, is_full: false, stored: None, versions: 0 };
        let log_object =
            self.charge.as_mut().expect("it was checked").log_object.get_or_insert(new);
        log_object.content.entries.append(&mut entries);
        (log_object.end, log_object.bytes) = (end, log_object.bytes + bytes);
        log_object.is_full = end.at.index < upto || log_object.bytes >= self.pace.piece_bytes;
    }

    /// Gives times to the entries that follow the archive's end.
    fn dated(&self, entries: Vec<Entry>) -> Vec<Dated> {
        let mut before = self.archived.time;
        let dated = entries.into_iter().map(|entry| {
            // An entry without a time of its own is dated no later than the next applied entry.
            let applied = self.backlog.note_from(entry.at.index).and_then(|note| note.time);
            let dated = Dated::new(entry, Some(before), applied.unwrap_or(self.time));
            before = dated.time;
            dated
        });
        dated.collect()
    }

    pub(super) fn written(&mut self, now: Instant, name: Name, bytes: u64) {
        self.count(bytes);
        self.completion.postpone(now, &self.pace);
        let Some(charge) = &mut self.charge else { return };
        let Some(log_object) = &mut charge.log_object else { return };
        let replaced = log_object.stored.replace((name, bytes));
        if charge.base.is_none_or(|base| base.at < log_object.end.at) {
            charge.log_bytes += bytes.saturating_sub(replaced.map_or(0, |(_, bytes)| bytes));
        }
        log_object.versions += 1;
        // Other members may already have written the entries that follow this log object.
        let later = charge
            .ahead
            .as_ref()
            .and_then(|ahead| ahead.log_objects_after(log_object.end.at).pop());
        self.archived = later.map_or(log_object.end, |later| later.name.end());
        charge.ahead.take_if(|ahead| ahead.last().is_none_or(|last| last.at <= self.archived.at));
        let has_more = log_object.is_full || later.is_some() || self.failures > 0;
        if log_object.is_full || later.is_some() || log_object.versions >= self.pace.piece_versions
        {
            charge.log_object = None;
        }
        let is_urgent = has_more || self.fresh_bytes >= self.pace.piece_bytes || self.delays_stop();
        self.next = if is_urgent { now } else { now + self.pace.pause };
    }

    /// Handles a failure to remove a replaced log object, which then stays until it expires. The
    /// next entries begin a new log object, because further replaced versions would stay, too.
    pub(super) fn left(&mut self) {
        self.counts.failures += 1;
        self.counts.failed_deletes += 1;
        if let Some(charge) = &mut self.charge {
            charge.log_object.take_if(|log_object| log_object.last() == self.archived.at.index);
        }
    }
}
