//! Collects the events of a revision that is too large for one poll, and sends them.
//!
//! Laws:
//!  1. No watcher gets an event of a revision before the whole revision was read.
//!  2. The stream sends nothing else between the fragments of one response, because clients join
//!     fragments that follow each other.
//!  3. A stream that sends in pieces collects only a few bytes. For a watcher with more events, it
//!     records only the first and the last change. The stream's owner reads these events again
//!     ([`crate::pieces`]).
//!
//! Worked example: r8 deletes a million keys. Some hundred polls read it batch by batch. A watcher of one
//! key gets its collected event. A watcher of all keys gets a response that names r8.0 to r8.999999.

use std::collections::{BTreeMap, VecDeque};
use std::iter::{Flatten, Peekable};
use std::vec::IntoIter;

use super::PollContext;
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::store::Fault;
use crate::watch::catchup::EventBatch;
use crate::watch::watchers::Watchers;
use crate::watch::{WatchEvent, WatchResponse, send};

#[derive(Debug, Default)]
pub(super) struct LargeRevisions {
    partial: Option<PartialRevision>,
    unsent: VecDeque<UnsentEvents>,
}

/// A revision of which only the beginning was read.
#[derive(Debug)]
struct PartialRevision {
    /// The first change that was not read.
    next: RevSub,
    events: BTreeMap<i64, Collected>,
    /// The memory of all collected events, including those that were dropped since.
    bytes: usize,
}

/// The events of a revision for one watcher.
#[derive(Debug)]
struct Collected {
    /// The first and the last of its changes.
    changes: (RevSub, RevSub),
    /// One list for each batch, or `None` if the events were too large and were dropped (law 3). A
    /// single list of a million events would be copied whenever it grew, and be freed all at once.
    batches: Option<Vec<Vec<WatchEvent>>>,
}

/// A stream collects at most 1/16 of `whole_bytes_max`, because it holds collected events for many polls.
const COLLECTED_PART: usize = 16;

/// The events of a completely read revision that one watcher must still get.
#[derive(Debug)]
struct UnsentEvents {
    watcher: i64,
    /// The header revision of every fragment.
    header: Revision,
    events: Peekable<Flatten<IntoIter<Vec<WatchEvent>>>>,
}

impl LargeRevisions {
    /// The first unread change of the partly read revision, if there is one.
    pub(super) fn resume_at(&self) -> Option<RevSub> {
        self.partial.as_ref().map(|partial| partial.next)
    }

    /// Whether events of a completely read revision wait to be sent.
    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Drops the partly read revision if all its watchers are gone. `needed` is the oldest revision
    /// that a reading watcher needs.
    pub(crate) fn drop_unneeded(&mut self, needed: Option<Revision>) {
        self.partial.take_if(|partial| needed.is_none_or(|needed| needed > partial.next.main));
    }

    /// Drops the events of a watcher that has ended.
    pub(super) fn remove(&mut self, id: i64) {
        if let Some(partial) = &mut self.partial {
            partial.events.remove(&id);
        }
        self.unsent.retain(|unsent| unsent.watcher != id);
    }

    /// Adds the events of the next batch of a large revision. The last batch queues all events of
    /// the revision for sending (law 1).
    pub(super) fn collect(
        &mut self,
        batch: &EventBatch,
        watchers: &mut Watchers,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        let partial = self.partial.take().map(|partial| (partial.events, partial.bytes));
        let (mut events, mut bytes) = partial.unwrap_or_default();
        for (id, found) in &batch.found {
            let (Some(first), Some(last)) = (found.first(), found.last()) else { continue };
            let new = Collected { changes: (first.at, first.at), batches: Some(Vec::new()) };
            let own = events.entry(*id).or_insert(new);
            own.changes.1 = last.at;
            own.add(found, watchers[*id].prev_kv, &mut bytes, turn)?;
        }
        if let Some(next) = batch.resume_at {
            self.partial = Some(PartialRevision { next, events, bytes });
            return Ok(());
        }
        let header = turn.mark.revision;
        for (watcher, Collected { changes, batches }) in events {
            match batches.map(|batches| batches.into_iter().flatten().peekable()) {
                Some(events) => self.unsent.push_back(UnsentEvents { watcher, header, events }),
                // Sends the placeholder now, because a later poll might lack the state that this
                // one read.
                None => turn.send_long(watcher, &mut watchers[watcher], header, changes),
            }
        }
        Ok(())
    }

    /// Sends queued events within the turn's bounds, in fragments if the watcher allows them.
    pub(super) fn send(&mut self, watchers: &mut Watchers, turn: &mut PollContext<'_>) {
        while let Some(unsent) = self.unsent.front_mut()
            && turn.room() > 0
            && !turn.budget.is_spent()
        {
            let watcher = &mut watchers[unsent.watcher];
            watcher.quiet = false;
            let limit = watcher.fragment.then_some(turn.options.fragment_bytes);
            let (events, bytes) = send::piece(&mut unsent.events, limit);
            turn.budget.spend(events.len(), bytes);
            let more = unsent.events.peek().is_some();
            let response = send::control(unsent.header, unsent.watcher);
            turn.out.push(WatchResponse { events, fragment: more, ..response });
            if !more {
                self.unsent.pop_front();
            }
        }
    }
}

impl Collected {
    /// Adds the events of a batch, or drops all events if they are too large (law 3). `bytes`
    /// counts the stream's collected bytes.
    fn add(
        &mut self,
        found: &[Event],
        wants_previous: bool,
        bytes: &mut usize,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        let Some(batches) = &mut self.batches else { return Ok(()) };
        let mut batch = Vec::new();
        for event in found {
            if *bytes > turn.whole_bytes_max / COLLECTED_PART {
                self.batches = None;
                return Ok(());
            }
            let event = send::event(wants_previous, event, None, turn.view, turn.budget)?;
            *bytes += size_of::<WatchEvent>() + send::event_len(&event);
            batch.push(event);
        }
        batches.push(batch);
        Ok(())
    }
}
