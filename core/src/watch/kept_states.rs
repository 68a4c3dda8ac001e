//! Keeps states that still have the changes which a compaction has made unreadable.
//!
//! A large log entry is published without its events, and its watchers read them from the store. A
//! compaction can follow before they have done so. These watchers were not slow, so they are
//! *spared*: they read from a kept state, and are not cancelled.
//!
//! An entry is large if it changes more than 4,096 keys. The edges find its watchers over several turns.
//!
//! Leaves out which watchers are spared (`stream/unsynced.rs`).
//!
//! Laws:
//!  1. A kept state keeps its files on the disk. So it is dropped soon after the last spared
//!     watcher has passed it, and also if nobody has read it or an earlier state for [`IDLE_MAX`].
//!  2. At most [`STATES_MAX`] states are kept. A watcher that needs another one is cancelled.
//!
//! Worked example: r8 deletes a million keys, r9 is a put, and a compaction to r9 follows. The hub
//! keeps a state with r8 until the watcher of these keys has read all deletions.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::id::Revision;
use crate::store::View;
use crate::time::Instant;

/// The longest time for which a state is kept for watchers that do not read.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// The period of the check for states that can be dropped. Each check visits all streams.
const CHECK_PERIOD: Duration = Duration::from_millis(100);

const STATES_MAX: usize = 8;

/// A state that several readers keep.
pub type SharedView = Arc<dyn View + Send + Sync>;

/// The kept states, oldest first.
#[derive(Debug)]
pub(super) struct KeptStates {
    states: VecDeque<Kept>,
    next_check: Instant,
}

struct Kept {
    view: SharedView,
    /// The first and the last revision whose changes this state has.
    first: Revision,
    last: Revision,
    /// Whether it was read since the last check.
    was_read: bool,
    /// When the state is dropped, unless a watcher reads it before then.
    until: Instant,
}

impl Kept {
    fn has(&self, revision: Revision) -> bool {
        (self.first..=self.last).contains(&revision)
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Kept({}..={})", self.first, self.last)
    }
}

impl KeptStates {
    pub(super) fn new() -> KeptStates {
        KeptStates { states: VecDeque::new(), next_check: Instant::NEVER }
    }

    /// Keeps a state that has all changes from `first` on, if there is room (law 2).
    pub(super) fn keep(&mut self, view: SharedView, first: Revision, now: Instant) {
        if self.states.len() < STATES_MAX {
            let (last, was_read, until) = (view.mark().revision, false, now + IDLE_MAX);
            self.states.push_back(Kept { view, first, last, was_read, until });
            self.next_check = self.next_check.min(now + CHECK_PERIOD);
        }
    }

    /// Whether a kept state has the changes of a revision.
    pub(super) fn has(&self, revision: Revision) -> bool {
        self.states.iter().any(|kept| kept.has(revision))
    }

    /// Returns a kept state that has the changes of `revision`, and marks it as read.
    pub(super) fn read(&mut self, revision: Revision) -> Option<&dyn View> {
        let kept = self.states.iter_mut().find(|kept| kept.has(revision))?;
        kept.was_read = true;
        Some(&*kept.view)
    }

    /// The state that [`KeptStates::read`] gives, for a reader that keeps it.
    pub(super) fn share(&self, revision: Revision) -> Option<SharedView> {
        self.states.iter().find(|kept| kept.has(revision)).map(|kept| kept.view.clone())
    }

    pub(super) fn deadline(&self) -> Instant {
        self.next_check
    }

    /// Drops the states that are no longer needed, or were idle for too long (law 1). `needed` is
    /// the oldest compacted revision that a watcher must read.
    pub(super) fn release(&mut self, needed: Option<Revision>, now: Instant) {
        let mut is_approached = false;
        self.states.retain_mut(|kept| {
            is_approached |= std::mem::take(&mut kept.was_read);
            if is_approached {
                kept.until = now + IDLE_MAX;
            }
            now < kept.until && needed.is_some_and(|needed| needed <= kept.last)
        });
        self.next_check = if self.states.is_empty() { Instant::NEVER } else { now + CHECK_PERIOD };
    }
}
