//! Chooses how the watchers of a stream that are behind find their events.
//!
//! They first search the key index for their own changes ([`own_changes`](crate::watch::own_changes)).
//! If that search gives up, they read all history. Leaves out the reading itself (`unsynced.rs`).
//!
//! Laws:
//!  1. Further watchers join the reading ones only before a search. The found changes would lack those of
//!     their keys, and a quiet watcher must not read all history because a busy one does.
//!  2. After a search has given up, the same watchers search again only for later revisions.
//!  3. The revisions that arrive during a search are read without another one. Otherwise steady writes
//!     would keep the watchers behind for ever.
//!  4. The first step of a search is part of a poll. A hub whose polls must not wait for the disk does
//!     the other steps on another thread ([`load`](crate::watch::load)).
//!  5. In such a hub, the watchers read all history if a found change has left the cache. A client may
//!     have stalled since the search, and each change would then be a random read of the disk.
//!
//! Worked example: at r90 a watcher of all keys needs r10. The search gives up, and the stream reads all
//! history up to r90. If the watcher is behind then, it searches again.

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
    /// The watchers read only these changes.
    Own(Box<OwnChanges>),
    /// The watchers read all history up to this revision (laws 2, 3 and 5).
    All(Revision),
}

impl Approach {
    /// Moves on when the reading watchers have passed the revisions of the present approach. `needed`
    /// is the oldest revision that one of them needs.
    pub fn review(&mut self, needed: Option<Revision>, hub: Mark) {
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

    /// Law 1.
    pub fn admits_watchers(&self) -> bool {
        matches!(self, Approach::Undecided)
    }

    /// Does a step of the search, if there is one. Returns the search if a load must continue it.
    pub fn search(&mut self, turn: &mut PollContext<'_>) -> Option<ChangeSearch> {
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

    /// The approach after a search has ended.
    pub fn after(search: ChangeSearch) -> Approach {
        search.into_changes().map_or_else(Approach::All, |own| Approach::Own(Box::new(own)))
    }
}
