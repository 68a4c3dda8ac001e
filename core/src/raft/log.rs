//! The log that the crate `raft` reads: recent entries in memory, and requests for older ones on
//! disk.
//!
//! Cursors, from low to high:
//!
//! ```text
//!   first - 1   the entry before the log's start: its term is known, the entry may be gone
//!   first       first entry that the write-ahead log still has
//!   cached      first entry held in memory; entries below it are read from disk
//!   last        last entry, durable or not
//! ```
//!
//! Laws:
//!  1. `first <= cached <= last + 1`.
//!  2. Entries above the applied index are always in memory, because the crate may need them in a
//!     call that cannot wait for the disk.
//!
//! Leaves out durability. An entry is added before it is on disk, as `advance_append_async`
//! requires. The crate keeps account of the entries that are acknowledged.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use super::message;
use crate::id::{Index, Position, Term};
use crate::message::SnapshotMeta;
use crate::message::repair::Fragment;

/// A request to read entries from disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WantedEntries {
    pub number: u64,
    pub from: Index,
    /// One past the index of the last wanted entry.
    pub below: Index,
    /// The request is complete when it has this many bytes.
    pub bytes_max: u64,
}

/// A request with the contexts that the crate needs to continue with the entries.
#[derive(Debug)]
struct Fetch {
    request: WantedEntries,
    /// One context for each peer that waits for entries from `from` on.
    contexts: Vec<GetEntriesContext>,
}

#[derive(Debug, Default)]
struct Fetches {
    next: u64,
    wanted: Vec<Fetch>,
    under_way: BTreeMap<u64, Fetch>,
    /// The entries that were read last, while the crate uses them.
    arrived: Vec<Entry>,
}

/// Raft's log: the recent entries, and the requests for older entries on the disk.
#[derive(Debug, Default)]
pub struct Log {
    first: u64,
    /// The first index and the number of each term, starting with the entry before `first`.
    terms: Vec<(u64, u64)>,
    cached: u64,
    entries: VecDeque<Entry>,
    /// For each entry in memory, the bytes of all entries that were appended before it.
    offsets: VecDeque<usize>,
    /// The offset of the next entry.
    end: usize,
    hard_state: HardState,
    conf_state: ConfState,
    checkpoint: SnapshotMeta,
    /// Entries up to here are unreadable on disk. A follower that needs one that is not in memory
    /// gets a snapshot.
    unreadable: u64,
    fetches: RefCell<Fetches>,
    /// A peer needs a snapshot that is newer than the present checkpoint.
    stale: Cell<bool>,
    /// The entry of the switch from etcd's log to Holdfast's, or 0. A member that has joined later
    /// does not begin with etcd's first state. So it needs a snapshot that includes this entry,
    /// even if the log still has entry 1.
    pub(crate) switched: Index,
    /// No peer gets a snapshot, because this member's state may be wrong.
    pub(crate) withholds_snapshots: bool,
    /// The crate gets no entries, so that its next append is empty (`raft/raw/resending.rs`).
    pub(super) withholds_entries: bool,
}

impl Log {
    /// A log that begins after `checkpoint`, with the recovered entries.
    pub fn new(checkpoint: SnapshotMeta, hard_state: HardState, entries: Vec<Entry>) -> Log {
        let start = checkpoint.at;
        let mut log = Log {
            first: start.index.0 + 1,
            terms: vec![(start.index.0, start.term.0)],
            cached: start.index.0 + 1,
            hard_state,
            conf_state: message::conf_state(&checkpoint),
            checkpoint,
            ..Log::default()
        };
        log.append(&entries);
        log
    }

    /// Extends a new log backwards, to entries on the disk that precede its checkpoint. `terms` has
    /// the entry before the first one on the disk, and then the first entry of each later term.
    pub(crate) fn extend_back(&mut self, terms: &[Position]) {
        let older = terms.iter().filter(|at| at.index < self.checkpoint.at.index);
        self.terms.splice(..0, older.map(|at| (at.index.0, at.term.0)));
        self.first = self.terms[0].0 + 1;
    }

    pub fn last(&self) -> Position {
        let index = self.cached + self.entries.len() as u64 - 1;
        Position::new(index, self.term_of(index).expect("the last entry's term is known"))
    }

    /// The term of an entry; `None` for an index after the end of the log, or before its start.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.term_of(index.0).map(Term)
    }

    /// An entry that is in memory.
    pub fn entry_at(&self, index: Index) -> Option<crate::entry::Entry> {
        let place = index.0.checked_sub(self.cached)?;
        self.entries.get(usize::try_from(place).ok()?).map(message::entry_from_raft)
    }

    /// The entries in memory, from an index on.
    pub(crate) fn fragments(&self, from: Index) -> impl Iterator<Item = Fragment> {
        let skipped = usize::try_from(from.0.saturating_sub(self.cached)).unwrap_or(usize::MAX);
        self.entries.iter().skip(skipped).map(|entry| Fragment {
            prev_term: Term(self.term_of(entry.index - 1).unwrap_or(entry.term)),
            entry: message::entry_from_raft(entry),
        })
    }

    /// The bytes of the entries from an index on; `None` if some of them are not in memory.
    pub(crate) fn bytes_from(&self, from: Index) -> Option<usize> {
        let place = usize::try_from(from.0.checked_sub(self.cached)?).ok()?;
        Some(self.offsets.get(place).map_or(0, |offset| self.end - offset))
    }

    pub fn first(&self) -> Index {
        Index(self.first)
    }

    /// Adds consecutive entries. They replace all present entries from the first new index on.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(start) = entries.first().map(|entry| entry.index) else { return };
        assert!(
            (self.cached..=self.last().index.0 + 1).contains(&start),
            "raft appends inside the part of its log that is in memory"
        );
        let kept = (start - self.cached) as usize;
        self.entries.truncate(kept);
        self.end = self.offsets.drain(kept..).next().unwrap_or(self.end);
        self.terms.retain(|(from, _)| *from < start);
        for entry in entries {
            if self.terms.last().is_none_or(|(_, term)| *term != entry.term) {
                self.terms.push((entry.index, entry.term));
            }
            self.offsets.push_back(self.end);
            self.end += entry.data.len();
            self.entries.push_back(entry.clone());
        }
        self.fetches.get_mut().arrived.clear();
    }

    /// Sets the latest durable checkpoint. Followers that are too far behind get it as a snapshot.
    pub fn set_checkpoint(&mut self, meta: SnapshotMeta) {
        self.checkpoint = meta;
    }

    /// Whether a member has needed a later checkpoint since the last call. The present one is of no
    /// use if that member was added after it, or if unreadable entries follow it.
    pub(crate) fn take_stale(&mut self) -> bool {
        self.stale.take()
    }

    pub fn checkpoint(&self) -> &SnapshotMeta {
        &self.checkpoint
    }

    /// Forgets entries up to `upto`: the write-ahead log may drop them too.
    pub fn purge(&mut self, upto: Index) {
        let first = (upto.0 + 1).min(self.checkpoint.at.index.0 + 1);
        if first <= self.first {
            return;
        }
        let before = self.term_of(first - 1).expect("the checkpoint lies inside the log");
        self.first = first;
        self.evict_below(first);
        self.terms.retain(|(from, _)| *from > first - 1);
        self.terms.insert(0, (first - 1, before));
    }

    /// Evicts old entries from memory until `bytes_max` remain, but no entry after `applied`.
    pub fn evict(&mut self, applied: Index, bytes_max: usize) {
        while self.bytes_from(Index(self.cached)) > Some(bytes_max) && self.cached <= applied.0 {
            self.evict_below(self.cached + 1);
        }
    }

    /// Drops the entries up to `upto` from memory. They must be applied.
    pub(crate) fn evict_old(&mut self, upto: Index) {
        self.evict_below(upto.min(self.last().index).0 + 1);
        self.entries.shrink_to(2 * self.entries.len());
        self.offsets.shrink_to(2 * self.offsets.len());
    }

    /// A snapshot has replaced the state. The log is empty, and starts after it.
    pub fn restart(&mut self, meta: &SnapshotMeta) {
        let hard_state = std::mem::take(&mut self.hard_state);
        *self = Log::new(meta.clone(), hard_state, Vec::new());
    }

    /// Takes the requests for entries on disk that were made since the last call.
    pub(crate) fn take_wanted(&mut self) -> Vec<WantedEntries> {
        let fetches = self.fetches.get_mut();
        let wanted = std::mem::take(&mut fetches.wanted);
        let orders = wanted.iter().map(|fetch| fetch.request).collect();
        fetches.under_way.extend(wanted.into_iter().map(|fetch| (fetch.request.number, fetch)));
        orders
    }

    /// Keeps the entries that were read for a request, until [`Log::forget_fetched`]. Returns the
    /// contexts with which the crate asks for them again.
    pub fn fetched(&mut self, number: u64, entries: Vec<Entry>) -> Vec<GetEntriesContext> {
        let first = self.first;
        let fetches = self.fetches.get_mut();
        let Some(fetch) = fetches.under_way.remove(&number) else { return Vec::new() };
        let from = fetch.request.from.0;
        if entries.first().is_some_and(|entry| entry.index == from) && from >= first {
            fetches.arrived = entries;
        } else if entries.is_empty() {
            // The driver has dropped these entries to make room. The crate would ask for them forever.
            self.unreadable = self.unreadable.max(from);
        }
        fetch.contexts
    }

    /// The entries of a request are unreadable on disk, up to `upto`.
    pub fn unreadable(&mut self, number: u64, upto: Index) {
        self.fetches.get_mut().under_way.remove(&number);
        self.unreadable = self.unreadable.max(upto.0);
    }

    /// Drops the entries that were read last.
    pub(crate) fn forget_fetched(&mut self) {
        self.fetches.get_mut().arrived.clear();
    }

    fn evict_below(&mut self, index: u64) {
        while self.cached < index {
            let evicted = self.entries.pop_front().zip(self.offsets.pop_front());
            assert!(evicted.is_some() || self.cached <= self.checkpoint.at.index.0, "law 2");
            self.cached += 1;
        }
    }

    fn term_of(&self, index: u64) -> Option<u64> {
        if index >= self.cached + self.entries.len() as u64 || index + 1 < self.first {
            return None;
        }
        let place = self.terms.partition_point(|(from, _)| *from <= index);
        self.terms.get(place.checked_sub(1)?).map(|(_, term)| *term)
    }

    /// Returns entries from the last disk read, if that read begins at `low`.
    fn arrived(&self, low: u64, high: u64, bytes_max: u64) -> Option<Vec<Entry>> {
        let arrived = &self.fetches.borrow().arrived;
        let begins = arrived.first().is_some_and(|first| first.index == low);
        begins.then(|| limited(arrived.iter().cloned(), high, bytes_max))
    }

    /// Requests entries from disk. The crate asks again for each message that it wants to send, so
    /// entries that are already requested are not requested again.
    fn want(&self, low: u64, high: u64, bytes_max: u64, context: GetEntriesContext) -> Error {
        let fetches = &mut *self.fetches.borrow_mut();
        let ordered = fetches.wanted.iter_mut().chain(fetches.under_way.values_mut());
        let known = ordered.into_iter().find(|fetch| fetch.request.from.0 == low);
        if let Some(fetch) = known {
            // A context reveals its purpose only through its `Debug` output.
            let asked = format!("{context:?}");
            if fetch.contexts.iter().all(|known| format!("{known:?}") != asked) {
                fetch.contexts.push(context);
            }
        } else {
            fetches.next += 1;
            let (number, contexts) = (fetches.next, vec![context]);
            let (from, below) = (Index(low), Index(high));
            let request = WantedEntries { number, from, below, bytes_max };
            fetches.wanted.push(Fetch { request, contexts });
        }
        Error::Store(StorageError::LogTemporarilyUnavailable)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        if low == 1 && self.switched.0 > 0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if low < self.first || low < self.cached && low <= self.unreadable {
            return Err(Error::Store(StorageError::Compacted));
        }
        if self.withholds_entries {
            return Ok(Vec::new());
        }
        if low < self.cached {
            return match self.arrived(low, high, bytes_max) {
                Some(entries) => Ok(entries),
                None if context.can_async() => {
                    Err(self.want(low, high.min(self.cached), bytes_max, context))
                }
                None => Err(Error::Store(StorageError::Unavailable)),
            };
        }
        let from = (low - self.cached) as usize;
        Ok(limited(self.entries.range(from..).cloned(), high, bytes_max))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index + 1 < self.first {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.term_of(index).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last().index.0)
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let at = self.checkpoint.at.index.0;
        let mut included = self.checkpoint.voters.iter().chain(&self.checkpoint.learners);
        if !included.any(|member| member.0 == to) || at < self.unreadable.max(self.switched.0) {
            self.stale.set(true);
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        if at == 0 || at < request_index || at + 1 < self.first || self.withholds_snapshots {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        Ok(message::meta_to_raft(&self.checkpoint))
    }
}

/// Takes entries below index `high` until they reach `bytes_max`, but at least one.
fn limited(entries: impl Iterator<Item = Entry>, high: u64, bytes_max: u64) -> Vec<Entry> {
    let mut bytes = 0;
    let mut taken = Vec::new();
    for entry in entries.take_while(|entry| entry.index < high) {
        bytes += entry.data.len() as u64 + 32;
        if bytes > bytes_max && !taken.is_empty() {
            break;
        }
        taken.push(entry);
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        message::entry_to_raft(crate::entry::Entry {
            at: Position::new(index, term),
            kind: crate::entry::EntryKind::Normal,
            data: vec![7; 10].into(),
        })
    }

    fn log_of(entries: &[(u64, u64)]) -> Log {
        let entries = entries.iter().map(|(index, term)| entry(*index, *term)).collect();
        Log::new(SnapshotMeta::default(), HardState::default(), entries)
    }

    #[test]
    fn a_new_leaders_entries_replace_the_old_tail_of_the_log() {
        let mut log = log_of(&[(1, 1), (2, 1), (3, 1)]);
        log.append(&[entry(2, 2)]);
        assert_eq!(log.last(), Position::new(2, 2));
        assert_eq!(log.term(1).expect("entry 1 is there"), 1);
        assert!(log.term(3).is_err());
    }

    /// A connecting peer can report any last index, because that number is not validated.
    #[test]
    fn the_highest_possible_index_has_no_term() {
        assert_eq!(log_of(&[(1, 1)]).term_at(Index(u64::MAX)), None);
    }

    #[test]
    fn purged_entries_are_compacted_and_evicted_ones_are_fetched() {
        let mut log = log_of(&[(1, 1), (2, 1), (3, 2), (4, 2)]);
        log.set_checkpoint(SnapshotMeta { at: Position::new(3, 2), ..Default::default() });
        log.purge(Index(1));
        log.evict(Index(3), 0);
        let read = |low, context| log.entries(low, 5, None, context);
        let compacted = Err(Error::Store(StorageError::Compacted));
        assert_eq!(read(1, GetEntriesContext::empty(true)), compacted);
        let later = || Err(Error::Store(StorageError::LogTemporarilyUnavailable));
        assert_eq!(read(2, GetEntriesContext::empty(true)), later());
        assert_eq!(read(4, GetEntriesContext::empty(false)).expect("above applied").len(), 1);
        assert_eq!(log.term(1).expect("the term before the first entry is kept"), 1);

        let wanted = log.take_wanted().pop().expect("entries 2 and 3 are on disk");
        assert_eq!((wanted.from, wanted.below), (Index(2), Index(4)));
        // A repeated read makes no second request.
        assert_eq!(log.entries(2, 5, None, GetEntriesContext::empty(true)), later());
        assert!(log.take_wanted().is_empty());
        assert_eq!(log.fetched(wanted.number, vec![entry(2, 1), entry(3, 2)]).len(), 1);
        let got = log.entries(2, 5, None, GetEntriesContext::empty(true)).expect("it arrived");
        assert_eq!(got.iter().map(|entry| entry.index).collect::<Vec<_>>(), [2, 3]);
        log.forget_fetched();
        assert_eq!(log.entries(2, 5, None, GetEntriesContext::empty(true)), later());

        let wanted = log.take_wanted().pop().expect("the entries are read again");
        log.unreadable(wanted.number, Index(3));
        assert_eq!(log.entries(2, 5, None, GetEntriesContext::empty(true)), compacted);
        assert_eq!(log.entries(4, 5, None, GetEntriesContext::empty(true)).map(|e| e.len()), Ok(1));
    }

    #[test]
    fn entries_before_the_checkpoint_are_fetched_as_long_as_the_disk_has_them() {
        let checkpoint = SnapshotMeta { at: Position::new(9, 3), ..Default::default() };
        let mut log = Log::new(checkpoint, HardState::default(), vec![entry(10, 4)]);
        log.extend_back(&[Position::new(4, 1), Position::new(7, 3), Position::new(10, 4)]);
        let terms = [3, 4, 6, 7, 9, 10].map(|index| log.term(index).ok());
        assert_eq!(terms, [None, Some(1), Some(1), Some(3), Some(3), Some(4)]);
        let read = |log: &Log, low| log.entries(low, 11, None, GetEntriesContext::empty(true));
        let compacted = Err(Error::Store(StorageError::Compacted));
        assert_eq!(read(&log, 4), compacted);
        assert_eq!(read(&log, 5), Err(Error::Store(StorageError::LogTemporarilyUnavailable)));
        let wanted = log.take_wanted().pop().expect("the entries 5 to 9 are on disk");
        log.fetched(wanted.number, Vec::new());
        assert_eq!(read(&log, 5), compacted);
    }

    #[test]
    fn replaced_and_evicted_entries_free_their_bytes() {
        let mut log = log_of(&[(1, 1), (2, 1), (3, 1), (4, 1)]);
        (2..9).for_each(|term| log.append(&[entry(3, term), entry(4, term)]));
        for (bytes_max, kept) in [(40, 4), (39, 3), (30, 3), (29, 2), (0, 1)] {
            log.evict(Index(3), bytes_max);
            assert_eq!(log.fragments(Index(1)).count(), kept, "{bytes_max}");
        }
    }

    #[test]
    fn a_read_has_the_entries_that_fit_but_at_least_one() {
        let (log, one) = (log_of(&[(1, 1), (2, 1), (3, 1), (4, 1)]), 10 + 32);
        for (bytes_max, count) in [(0, 1), (2 * one - 1, 1), (2 * one, 2), (4 * one, 3)] {
            let read = log.entries(1, 4, Some(bytes_max), GetEntriesContext::empty(false));
            assert_eq!(read.map(|entries| entries.len()), Ok(count), "{bytes_max}");
        }
    }
}
