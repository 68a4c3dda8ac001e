//! Chooses how the watchers of a stream that are behind find their events.
//!
//! The watchers first search the key index for the changes of their keys
//! ([`own_changes`](crate::watch::own_changes)). If that search gives up, they read all past
//! events. Leaves out the reading itself (`unsynced.rs`).
//!
//! Laws:
//!  1. Further watchers join the reading watchers only before a search. A running search would miss the
//!     changes of their keys, and a quiet watcher must not read all past events because a busy one does.
//!  2. After a search has given up, the same watchers search again only for later revisions.
//!  3. The revisions that arrive during a search are read without a new search. Otherwise steady
//!     writes would keep the watchers behind forever.
//!  4. The first step of a search is part of a poll. If polls must not wait for the disk, the other
//!     steps run on another thread ([`load`](crate::watch::load)).
//!  5. If polls must not wait for the disk, and a found change has left the cache, the watchers
//!     read all past events. A client may have stalled since the search, and each change would then
//!     be a random read of the disk.
//!
//! Worked example: at r90 a watcher of all keys needs r10. The search gives up, and the stream
//! reads all past events up to r90. If the watcher is behind then, it searches again.

use super::PollContext;
use crate::id::Revision;
use crate::mvcc::Budget;
use crate::store::Mark;
use crate::watch::own_changes::{ChangeSearch, OwnChanges};

#[derive(Debug, Default)]
pub(super) enum Approach {
    #[default]
    Undecided,
    /// The next poll continues this search.
    Searching(Box<ChangeSearch>),
    /// Another thread continues the search (law 4).
    Loading,
    /// The search has ended, and the watchers read only the changes that it has found.
    Own(Box<OwnChanges>),
    /// The watchers read all past events up to this revision (laws 2, 3 and 5).
    All(Revision),
}

impl Approach {
    /// Changes the approach once the reading watchers have passed the revisions that it covers.
    /// `needed` is the oldest revision that one of them needs.
    pub(super) fn review(&mut self, needed: Option<Revision>, hub: Mark) {
        *self = match (&*self, needed) {
            (Approach::Undecided | Approach::Loading, _) | (Approach::Searching(_), Some(_)) => {
                return;
            }
            (Approach::Own(own), Some(at)) if at > hub.compacted && at <= *own.revisions.end() => {
                return;
            }
            (Approach::All(last), Some(at)) if at <= *last => return,
            (Approach::Own(_), Some(at)) if at <= hub.revision => Approach::All(hub.revision),
            _ => Approach::Undecided,
        };
    }

    /// Whether more watchers may join those that read. That is allowed only before a search (law 1).
    pub(crate) fn admits_watchers(&self) -> bool {
        matches!(self, Approach::Undecided)
    }

    /// Does a step of the search, if there is one. Returns the search if a load must continue it.
    pub(super) fn search(&mut self, turn: &mut PollContext<'_>) -> Option<ChangeSearch> {
        let mut search = match std::mem::replace(self, Approach::Loading) {
            Approach::Searching(search) => search,
            other => {
                *self = other;
                return None;
            }
        };
        let all = Budget::unbounded();
        let share = if turn.loads_events { all.without_waiting() } else { all };
        if turn.budget.lend(share, |budget| search.step(turn.view, budget)) {
            *self = Approach::after(*search);
        } else if turn.loads_events {
            return Some(*search);
        } else {
            *self = Approach::Searching(search);
        }
        None
    }

    pub(super) fn after(search: ChangeSearch) -> Approach {
        search.into_changes().map_or_else(Approach::All, |own| Approach::Own(Box::new(own)))
    }
}
