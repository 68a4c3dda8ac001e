//! What a compaction means for the watchers of a stream that read history.
//!
//! Law: a watcher that needs a compacted revision is cancelled, unless it is spared and a kept state
//! has that revision (`history.rs`). A watcher is spared from the time when it falls behind because
//! events were left out of a publication, until it is up to date again.

use super::{Phase, PollContext, Stream, send};
use crate::id::{RevSub, Revision};
use crate::store::View;

impl Stream {
    /// Spares the watchers that have queued events, because the hub is about to empty its log.
    pub fn spare_queued(&mut self) {
        let has_queue = |id: &i64| {
            let phase = self.watchers.get(*id).map(|watcher| &watcher.phase);
            matches!(phase, Some(Phase::Synced(queue)) if !queue.is_empty())
        };
        self.spared.extend(self.listed.iter().chain(&self.held).copied().filter(has_queue));
    }

    /// The oldest revision that a spared watcher needs, if the hub is at `at`.
    pub fn oldest_spared(&self, at: Revision) -> Option<Revision> {
        self.spared.iter().map(|id| self.watchers[*id].next(at)).min()
    }

    /// Ends watchers whose history was compacted, oldest first. Returns whether it has ended all.
    pub(super) fn drop_compacted(&mut self, turn: &mut PollContext<'_>) -> bool {
        let (compacted, room) = (turn.mark.compacted, turn.room());
        let is_lost =
            |(next, id): &&(Revision, i64)| !(self.spared.contains(id) && turn.history.has(*next));
        let mut lost: Vec<(Revision, i64)> = Vec::new();
        for behind in [&self.reading, &self.waiting] {
            lost.extend(behind.range(..(compacted, i64::MIN)).filter(is_lost).take(room + 1));
        }
        lost.sort_unstable();
        for (next, id) in lost {
            if turn.room() == 0 || turn.budget.is_spent() {
                return false;
            }
            self.leave_history(next, id);
            self.watcher(id).phase = Phase::Compacted;
            turn.out.push(send::compacted(compacted, id));
            turn.budget.spend(1, 0);
        }
        true
    }

    /// Removes a watcher from those behind.
    fn leave_history(&mut self, next: Revision, id: i64) {
        self.forget_made(id);
        if self.reading.remove(&(next, id)) {
            self.reading_keys.remove(&self.watchers[id].keys, id);
        }
        self.waiting.remove(&(next, id));
        self.spared.remove(&id);
    }
}

impl PollContext<'_> {
    /// The state from which to read the changes from `from` to `to`, and the last revision that can
    /// be read in this stretch.
    pub(super) fn source(&mut self, from: RevSub, to: Revision) -> Option<(&dyn View, Revision)> {
        if from.main >= self.mark.compacted {
            return Some((self.view, to));
        }
        let kept = self.history.read(from.main)?;
        // A stretch from the log continues to the end of the log.
        Some((kept, if self.log.has_all_from(from) { to } else { to.min(kept.mark().revision) }))
    }
}
