//! One watcher: the events that it wants, and its progress.
//!
//! A synced watcher has all its events up to the current revision, except those in its queue. So a
//! revision that does not concern it costs nothing. A watcher that is too slow, or starts in the
//! past, knows the next revision that it needs, and reads past events from there.
//!
//! Laws:
//!  1. The watcher has got all its events below [`Watcher::next`], and none from there on.
//!  2. A queue has whole revisions in order, and only events that the watcher accepts.
//!
//! Worked example: a watcher is synced at r9 with an empty queue. r10 concerns it, so its queue is
//! `[10..11)`, and it needs r10 next. If the event log drops r10 before the stream is polled, the
//! watcher reads past events from r10.

use std::ops::Range;

use super::WatchCreate;
use super::inline_queue::InlineQueue;
use crate::api::key_range::KeyRange;
use crate::api::unread::{Content, Unread, WantedEvents};
use crate::id::{RevSub, Revision};

#[derive(Debug)]
pub(super) struct Watcher {
    pub keys: KeyRange,
    /// The watcher gets no events before this revision. 0 if the client gave no start revision and
    /// all published changes were already matched to watchers.
    pub start: Revision,
    /// The watcher gets no progress report before this revision is reached.
    begun: Revision,
    pub progress_notify: bool,
    /// Whether no event was sent since the last progress tick.
    pub quiet: bool,
    pub prev_kv: bool,
    /// Whether its large responses may be split.
    pub fragment: bool,
    /// Whether it is in its stream's list of watchers with queued events.
    pub listed: bool,
    pub phase: Phase,
    no_put: bool,
    no_delete: bool,
}

#[derive(Debug)]
pub(super) enum Phase {
    /// The watcher is up to date, except for the events in this queue.
    Synced(Queue),
    /// The watcher reads past events.
    Behind {
        /// The first revision that it has not got.
        next: Revision,
    },
    /// A compaction has removed events that it needs. It keeps its id until the client cancels it.
    Compacted,
}

/// Events in the log that a synced watcher must still get.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Ascending runs of sequence numbers.
    runs: InlineQueue<Range<u64>>,
    /// The revision of the first event. It has no meaning in an empty queue.
    owed: Revision,
}

impl Watcher {
    /// A watcher with the client's options. `revision` is the published revision. `announcing` says
    /// that changes up to `revision` are still being matched to watchers.
    pub(super) fn new(create: WatchCreate, revision: Revision, announcing: bool) -> Watcher {
        let (start, begun) = match create.start {
            0 if announcing => (revision.next(), revision),
            start => (Revision(start), Revision(start)),
        };
        let past = create.start > 0 && start <= revision;
        Watcher {
            keys: create.keys,
            start,
            begun,
            progress_notify: create.progress_notify,
            quiet: true,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            listed: false,
            phase: if past {
                Phase::Behind { next: start }
            } else {
                Phase::Synced(Queue::default())
            },
            no_put: create.no_put,
            no_delete: create.no_delete,
        }
    }

    /// Whether a change of a watched key passes the watcher's filters and its start revision.
    pub(super) fn accepts(&self, at: Revision, delete: bool) -> bool {
        let filtered = if delete { self.no_delete } else { self.no_put };
        !filtered && at >= self.start
    }

    /// A placeholder for the watcher's events from `first` to `last`, within one revision. They get
    /// previous pairs only if that revision is after `compacted`.
    pub(super) fn unread(&self, (first, last): (RevSub, RevSub), compacted: Revision) -> Unread {
        let Watcher { no_put, no_delete, fragment, .. } = *self;
        let (keys, prev_kv) = (self.keys.clone(), self.prev_kv && last.main > compacted);
        let wanted = WantedEvents { keys, no_put, no_delete, prev_kv, fragment, next: first, last };
        Unread { bytes: 0, content: Content::Events(wanted) }
    }

    /// The first revision that the watcher has not got. `revision` is the current revision.
    pub(super) fn next(&self, revision: Revision) -> Revision {
        match &self.phase {
            Phase::Synced(queue) if !queue.is_empty() => queue.owed,
            Phase::Synced(_) => revision.next().max(self.start),
            Phase::Behind { next } => *next,
            Phase::Compacted => self.start,
        }
    }

    /// Whether progress up to `revision` can be reported to it, now or once its queue is empty.
    pub(super) fn is_current(&self, revision: Revision) -> bool {
        matches!(self.phase, Phase::Synced(_)) && self.begun <= revision
    }

    /// Whether progress up to `revision` can be reported to it now.
    pub(super) fn is_drained(&self, revision: Revision) -> bool {
        matches!(&self.phase, Phase::Synced(queue) if queue.is_empty()) && self.is_current(revision)
    }
}

impl Queue {
    /// Appends an event of `revision`. Returns false if the queue would have more than `runs_max`
    /// runs.
    pub(super) fn push(&mut self, seq: u64, revision: Revision, runs_max: usize) -> bool {
        if self.runs.is_empty() {
            self.owed = revision;
        }
        let count = self.runs.len();
        match self.runs.back_mut() {
            Some(run) if run.end == seq => run.end = seq + 1,
            _ if count >= runs_max => return false,
            _ => self.runs.push(seq..seq + 1),
        }
        true
    }

    /// The sequence number of the first event.
    pub(super) fn front(&self) -> Option<u64> {
        self.runs.front().map(|run| run.start)
    }

    /// Removes the first event. If the next one is of another revision, [`Queue::owe`] must follow.
    pub(super) fn pop(&mut self) {
        let run = self.runs.front_mut().expect("the caller has seen a front");
        run.start += 1;
        if run.is_empty() {
            self.runs.pop();
        }
    }

    /// Sets the revision of the first event.
    pub(super) fn owe(&mut self, revision: Revision) {
        self.owed = revision;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watchers_queue_merges_adjacent_events_and_limits_its_runs() {
        let mut queue = Queue::default();
        for seq in [3, 4, 5, 9] {
            assert!(queue.push(seq, Revision(seq as i64), 2));
        }
        assert!(!queue.push(11, Revision(11), 2));
        assert!(queue.push(10, Revision(10), 2));
        assert_eq!((queue.runs.len(), queue.owed), (2, Revision(3)));
        let mut seen = Vec::new();
        while let Some(seq) = queue.front() {
            seen.push(seq);
            queue.pop();
        }
        assert_eq!(seen, [3, 4, 5, 9, 10]);
    }
}
