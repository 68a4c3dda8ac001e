//! Reports the progress of a stream: periodically to single watchers, and on request for all.
//!
//! Law: progress up to a revision is reported only when every watcher that the report covers has
//! got all its events up to that revision.

use std::collections::VecDeque;

use super::PollContext;
use crate::id::Revision;
use crate::watch::watcher::Watcher;
use crate::watch::watchers::Watchers;
use crate::watch::{WatchResponse, send};

/// The reports of progress that a stream owes.
#[derive(Debug)]
pub(super) struct Progress {
    /// Whether the client has asked for progress, and was not answered yet.
    is_requested: bool,
    /// The last watcher that has got a periodic report.
    last_reported: i64,
}

impl Progress {
    pub(super) fn new() -> Progress {
        Progress { is_requested: false, last_reported: i64::MIN }
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested
    }

    /// Accepts a progress request if all watchers are synced, and `revision` has reached their
    /// start revisions. Returns whether it was accepted.
    pub(super) fn request(&mut self, watchers: &Watchers, revision: Revision) -> bool {
        let is_accepted = all(watchers, |watcher| watcher.is_current(revision));
        self.is_requested |= is_accepted;
        is_accepted
    }

    /// Answers the progress request. Call it when the stream has sent all events. Sends nothing if
    /// a watcher was compacted since the request, or if a new watcher starts in the future.
    pub(super) fn answer(&mut self, watchers: &Watchers, turn: &mut PollContext<'_>) {
        if !self.is_requested || turn.room() == 0 {
            return;
        }
        self.is_requested = false;
        let revision = turn.mark.revision;
        if all(watchers, |watcher| watcher.is_drained(revision)) {
            turn.out.push(send::control(revision, -1));
        }
    }

    /// Adds a report to `out` for each watcher that wants one and has got no events since the last
    /// tick. If `out` reaches `out_max`, the next tick begins with the remaining watchers.
    pub(super) fn report(
        &mut self,
        watchers: &mut Watchers,
        revision: Revision,
        out: &mut VecDeque<WatchResponse>,
        out_max: usize,
    ) {
        let mut due = Vec::new();
        for (id, watcher) in watchers.iter_mut().filter(|(_, w)| w.progress_notify) {
            let is_quiet = std::mem::replace(&mut watcher.quiet, true);
            if is_quiet && watcher.is_drained(revision) {
                due.push(id);
            }
        }
        due.sort_unstable();
        let reported = due.partition_point(|id| *id <= self.last_reported);
        due.rotate_left(reported);
        for id in due.into_iter().take(out_max.saturating_sub(out.len())) {
            out.push_back(send::control(revision, id));
            self.last_reported = id;
        }
    }
}

/// Whether there are watchers, and `condition` holds for all of them.
pub(super) fn all(watchers: &Watchers, condition: impl Fn(&Watcher) -> bool) -> bool {
    watchers.len() > 0 && watchers.iter().all(|(_, watcher)| condition(watcher))
}
