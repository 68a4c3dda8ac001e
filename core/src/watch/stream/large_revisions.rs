//! Collects the events of a revision that is too large for one poll, and sends them.
//!
//! Laws:
//!  1. No watcher gets an event of a revision before the whole revision was read.
//!  2. The stream sends nothing else between the fragments of one response, because clients join
//!     fragments that follow each other.
//!
//! Worked example: r8 deletes a million keys. Some hundred polls read it page by page, and collect
//! the events. The following polls send them in fragments.

use std::collections::{BTreeMap, VecDeque};
use std::iter::{Flatten, Peekable};
use std::vec::IntoIter;

use super::PollContext;
use crate::id::{RevSub, Revision};
use crate::store::Fault;
use crate::watch::catchup::HistoryPage;
use crate::watch::watchers::Watchers;
use crate::watch::{WatchEvent, WatchResponse, send};

/// The large revisions that a stream is reading or sending.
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
    /// The events for each watcher, in one list for each page. A single list of a million events
    /// would be copied whenever it grew, and be freed all at once.
    events: BTreeMap<i64, Vec<Vec<WatchEvent>>>,
}

/// The events of a completely read revision that one watcher must still get.
#[derive(Debug)]
struct UnsentEvents {
    watcher: i64,
    /// The header revision of every fragment.
    header: Revision,
    events: Peekable<Flatten<IntoIter<Vec<WatchEvent>>>>,
}

impl LargeRevisions {
    /// The first unread change of the revision that is read in part, if there is such a revision.
    pub fn resume_at(&self) -> Option<RevSub> {
        self.partial.as_ref().map(|partial| partial.next)
    }

    /// Whether events of a completely read revision wait to be sent.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Drops the revision that is read in part if all its watchers are gone. `needed` is the oldest
    /// revision that a reading watcher needs.
    pub fn drop_unneeded(&mut self, needed: Option<Revision>) {
        self.partial.take_if(|partial| needed.is_none_or(|needed| needed > partial.next.main));
    }

    /// Drops the events of a watcher that has ended.
    pub fn remove(&mut self, id: i64) {
        if let Some(partial) = &mut self.partial {
            partial.events.remove(&id);
        }
        self.unsent.retain(|unsent| unsent.watcher != id);
    }

    /// Adds the events of the next page of a large revision. The last page queues all events of
    /// the revision for sending (law 1).
    pub fn collect(
        &mut self,
        page: &HistoryPage,
        watchers: &Watchers,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        let mut events = self.partial.take().map_or(BTreeMap::new(), |partial| partial.events);
        for (id, found) in &page.found {
            let watcher = &watchers[*id];
            let own =
                found.iter().map(|event| send::event(watcher, event, None, turn.view, turn.budget));
            events.entry(*id).or_default().push(own.collect::<Result<_, _>>()?);
        }
        match page.resume_at {
            Some(next) => self.partial = Some(PartialRevision { next, events }),
            None => self.unsent.extend(events.into_iter().map(|(watcher, pages)| UnsentEvents {
                watcher,
                header: turn.mark.revision,
                events: pages.into_iter().flatten().peekable(),
            })),
        }
        Ok(())
    }

    /// Sends queued events within the turn's bounds, in fragments if the watcher allows them.
    pub fn send(&mut self, watchers: &mut Watchers, turn: &mut PollContext<'_>) {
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
