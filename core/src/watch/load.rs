//! Prefetches past events for the watchers of one stream, on a thread that may wait for the disk.
//!
//! Watchers are served on a thread that may also run consensus. So a [`EventLoad`] reads their next
//! revisions first, and the previous pairs that they want. The stream then finds the records in the
//! system's page cache, and the pairs in the store's cache. Leaves out faults: the stream reports them
//! when it reads the same records. A long search for the watchers' own changes is a load, too.
//!
//! Laws:
//!  1. A stream has at most one load, and reads no past events until that load has ended.
//!  2. A load ends between two revisions, and covers at least one.
//!  3. A stream's loads of all past events grow from an eighth of one poll's batch to four batches.
//!     So a client that never reads causes little work.
//!
//! The price: each record is read twice.
//!
//! Worked example: a watcher needs r10, which is in a file. Its stream asks for a load. The load stops
//! after r70, and the stream sends r10 to r70. Then it asks for a load from r71 on.

use std::ops::{ControlFlow, RangeInclusive};

use super::WatchStreamId;
use super::own_changes::ChangeSearch;
use crate::api::key_range::KeyRange;
use crate::api::kv::KeyValue;
use crate::id::{RevSub, Revision};
use crate::mvcc::Budget;
use crate::mvcc::preload::Preload;
use crate::store::{Record, View};

/// Past events that are being loaded for a stream.
#[derive(Debug)]
pub struct EventLoad {
    pub(super) stream: WatchStreamId,
    work: Work,
}

#[derive(Debug)]
enum Work {
    Records(RecordsLoad),
    Search(ChangeSearch),
}

impl EventLoad {
    /// Continues until the budget is spent. Returns true when nothing is left to do.
    pub fn step(&mut self, view: &dyn View, budget: &mut Budget) -> bool {
        match &mut self.work {
            Work::Records(load) => load.step(view, budget),
            Work::Search(search) => search.step(view, budget),
        }
    }
}

/// The load of all records of some revisions.
#[derive(Debug)]
struct RecordsLoad {
    first: Revision,
    /// The first unread change. `None` when the load has reached the newest one.
    next: Option<RevSub>,
    /// The bytes after which no further revision is read.
    bytes_left: usize,
    /// The keys whose previous pairs are wanted.
    keys: Vec<KeyRange>,
    /// The previous pairs of the records that were read last.
    previous: Option<Preload>,
    /// The last revision that is loaded, once all its records are read.
    last: Option<Revision>,
    /// Whether the load has ended before the newest revision.
    is_cut: bool,
}

impl RecordsLoad {
    fn step(&mut self, view: &dyn View, budget: &mut Budget) -> bool {
        if self.previous.is_none() {
            self.read_records(view, budget);
        } else {
            self.previous.take_if(|previous| previous.step(view, budget));
        }
        self.last.is_some() && self.previous.is_none()
    }

    fn read_records(&mut self, view: &dyn View, budget: &mut Budget) {
        let Some(from) = self.next.take() else { return };
        let (mut previous, mut is_full, mut reached) = (Vec::new(), false, from.main);
        let read = view.records(from, &mut |record| {
            is_full = self.bytes_left == 0 && record.at.sub == 0 && record.at.main > self.first;
            if is_full || budget.is_spent() && record.at > from {
                self.next = Some(record.at);
                return ControlFlow::Break(());
            }
            reached = record.at.main;
            self.bytes_left = self.bytes_left.saturating_sub(record.kv.len());
            budget.spend(1, record.kv.len());
            previous.extend(self.wanted_previous(record, view));
            ControlFlow::Continue(())
        });
        self.last = match self.next {
            // Counts the unreadable record as loaded, so that the stream reads it and reports the fault.
            _ if read.is_err() => Some(reached.next()),
            Some(next) => is_full.then_some(Revision(next.main.0 - 1)),
            None => Some(view.mark().revision.max(self.first)),
        };
        self.is_cut = is_full || read.is_err();
        self.previous = (!previous.is_empty()).then(|| Preload::new(self.first, previous));
    }

    /// The position of the key's previous version, if a watcher with `prev_kv` needs that version.
    fn wanted_previous(&self, record: &Record, view: &dyn View) -> Option<RevSub> {
        let prev = record.prev.filter(|_| record.at.main > view.mark().compacted)?;
        let pair = KeyValue::decode(&record.kv)?;
        let is_watched = self.keys.iter().any(|keys| keys.contains(pair.key));
        (is_watched && (record.tombstone || pair.version != 1)).then_some(prev)
    }
}

#[derive(Debug, Default)]
pub(super) struct Loads {
    /// The revisions that the last load has read.
    loaded: Option<RangeInclusive<Revision>>,
    /// Whether the last load has stopped before the store's newest revision.
    is_cut: bool,
    /// A load that has not begun.
    wanted: Option<EventLoad>,
    /// Whether a load is wanted or under way (law 1).
    is_waiting: bool,
    /// The size of the last load.
    bytes: usize,
}

impl Loads {
    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// The last revision that a poll may read, if `from` is loaded. If the load reached the end of the
    /// store, later revisions count as loaded. Otherwise steady writes would keep a stream behind.
    pub(crate) fn end_from(&self, from: Revision, newest: Revision) -> Option<Revision> {
        let loaded = self.loaded.as_ref().filter(|loaded| loaded.contains(&from))?;
        Some(if self.is_cut { newest.min(*loaded.end()) } else { newest })
    }

    /// Makes the next poll ask for a new load. Call this when a watcher with `prev_kv` joins,
    /// because the last load did not include its previous pairs.
    pub(super) fn forget(&mut self) {
        self.loaded = None;
    }

    /// Asks for a load of the past events from `first` on, with the previous pairs of `keys`.
    /// Successive loads grow in size (law 3).
    pub(super) fn want(
        &mut self,
        stream: WatchStreamId,
        first: Revision,
        keys: Vec<KeyRange>,
        batch: usize,
    ) {
        self.bytes = self.bytes.saturating_mul(2).clamp(batch.div_ceil(8), batch.saturating_mul(4));
        let load = RecordsLoad {
            first,
            next: Some(RevSub { main: first, sub: 0 }),
            bytes_left: self.bytes,
            keys,
            previous: None,
            last: None,
            is_cut: false,
        };
        (self.wanted, self.is_waiting) =
            (Some(EventLoad { stream, work: Work::Records(load) }), true);
    }

    /// Asks for a load that continues a search.
    pub(crate) fn want_search(&mut self, stream: WatchStreamId, search: ChangeSearch) {
        (self.wanted, self.is_waiting) =
            (Some(EventLoad { stream, work: Work::Search(search) }), true);
    }

    /// The load that the last poll has asked for.
    pub(crate) fn take_wanted(&mut self) -> Option<EventLoad> {
        self.wanted.take()
    }

    /// Records the end of a load. Returns its search, if the load was a search.
    pub(super) fn ended(&mut self, load: EventLoad) -> Option<ChangeSearch> {
        self.is_waiting = false;
        match load.work {
            Work::Search(search) => return Some(search),
            Work::Records(RecordsLoad { first, last, is_cut, .. }) => {
                (self.loaded, self.is_cut) = (last.map(|last| first..=last), is_cut);
            }
        }
        None
    }
}
