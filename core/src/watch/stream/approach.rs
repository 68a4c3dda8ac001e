//! Chooses how the watchers of a stream that are behind find their events.
//!
//! They first search the key index for their own changes ([`own_changes`](crate::watch::own_changes)).
//! If that search gives up, they read all history. Leaves out the reading itself (`unsynced.rs`).
//!
//! Laws:
//!  1. No watcher joins the reading ones from the start of a search until they have read its changes
//!     and the rest (law 3). The found changes would lack those of its keys.
//!  2. After a search has given up, the same watchers search again only for later revisions.
//!  3. The revisions that arrive during a search are read without another one. Otherwise steady writes
//!     would keep the watchers behind for ever.
//!  4. The first step of a search is part of a poll. A hub with loads does the others in a load.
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
    /// A load has the search.
    Loading,
    /// The watchers read only these changes.
    Own(Box<OwnChanges>),
    /// They have read these, and read all history up to this revision (law 3).
    Rest(Revision),
    /// The search has given up. The watchers read all history up to this revision.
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
            (Approach::Rest(last) | Approach::All(last), Some(at)) if at <= *last => return,
            (Approach::Own(_), Some(at)) if at <= hub.revision => Approach::Rest(hub.revision),
            _ => Approach::Undecided,
        };
    }

    /// Law 1.
    pub fn admits_watchers(&self) -> bool {
        matches!(self, Approach::Undecided | Approach::All(_))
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
        let share = if turn.loads_history { all.without_waiting() } else { all };
        if turn.budget.lend(share, |budget| search.step(turn.view, budget)) {
            *self = Approach::after(*search);
        } else if turn.loads_history {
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
