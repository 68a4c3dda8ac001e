//! Decides when the state is saved as a checkpoint, and which log entries are dropped after that.
//!
//! A restart continues from the last checkpoint. Leaves out how a checkpoint is made: the storage
//! engine does that.
//!
//! Laws:
//!  1. One checkpoint is made at a time.
//!  2. A checkpoint is due when the log has grown by the configured entries or bytes. The same
//!     number of unsaved bytes also makes a checkpoint due, and half of their limit always does.
//!     Fewer unsaved bytes make one due after a while (`checkpoints/unsaved.rs`).
//!  3. A checkpoint to reclaim unreadable records is made once for each compaction. It is repeated as long
//!     as the last one has freed more than an eighth of those records, or of `garbage_bytes`.
//!  4. If a checkpoint that reclaims sparse files fails, the next one only removes dead files. If
//!     that fails too, or if merging small files fails, the next one reclaims nothing. So neither a
//!     full disk nor a damaged file keeps the log from being shortened.
//!  5. A restart keeps the old entries that the last checkpoint has kept for followers.
//!
//! A compaction makes old revisions unreadable at once. It finds deleted keys in the index, and
//! reads no file. Checkpoints give the space back: when `garbage_bytes` are unreadable, or a third
//! of the stored data if that is more, and at once on a full disk.
//!
//! Price: old log entries are kept for followers by number (`--snapshot-catchup-entries`) and by
//! size (`checkpoints/recent.rs`), not by age. More entries stay while a follower gets a snapshot
//! (`checkpoints/receivers.rs`), but a restart forgets such followers.
//!
//! Worked example, a checkpoint every 1,000 entries and `catchup_entries` of 100: when the
//! checkpoint at 2,000 is durable, the log drops all entries up to 1,900. A member that is alone
//! drops all up to 2,000.

mod receivers;
mod recent;
pub(super) mod unsaved;

use crate::id::{Index, Position, Revision};
use crate::limits::Limits;
use crate::message::SnapshotMeta;
use crate::node::fact::Fact;
use crate::node::output::{Effect, Output, Reclaim};
use crate::raft::Raft;
use receivers::SnapshotReceivers;
use recent::RecentEntries;

/// Smallest size of an entry in the log: a block for its head and one for its bytes.
const LOG_ENTRY_BYTES: u64 = 8192;

/// The entries up to the checkpoint that a starting member still has on its disk.
#[derive(Clone, Debug, Default)]
pub struct KeptLog {
    /// The entry before the first one, and then the first entry of each later term.
    pub terms: Vec<Position>,
    /// The last entry and the bytes of each batch, oldest first.
    pub batches: Vec<(Index, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// The last entry included in the most recently requested checkpoint.
    ordered: Index,
    is_under_way: bool,
    meta: SnapshotMeta,
    /// Bytes of the entries that were applied since the last checkpoint was ordered.
    log_bytes: u64,
    recent: RecentEntries,
    pub receivers: SnapshotReceivers,
    /// A purge up to this entry is pending. It waits for followers that are getting a snapshot.
    delayed_purge: Option<Index>,
    /// The last snapshot that this member has sent did not arrive.
    pub has_transfer_failed: bool,
    /// The log keeps the entries after this one, unless the disk is full.
    pub kept_after: Option<Index>,
    /// A checkpoint is needed, no matter how much the log has grown: for a member that was added
    /// after the last one, before a shutdown, or on a full disk.
    is_wanted: bool,
    /// A checkpoint that includes this entry is needed, once the entry is applied.
    pub wanted_entry: Index,
    garbage: Garbage,
    /// How the checkpoint in progress reclaims space. `next_reclaim` is set if a failure (law 4) or
    /// a postponement has fixed the method for the next one.
    reclaim: Reclaim,
    next_reclaim: Option<Reclaim>,
}

/// The published state, and the sizes that decide about its checkpoints.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckpointContext<'a> {
    pub limits: &'a Limits,
    /// The last entry in the state.
    pub applied: Position,
    /// Bytes of the records that are only in memory, as far as they count towards a checkpoint now.
    pub unsaved_bytes: u64,
    /// Bytes of the records that the quota counts.
    pub stored_bytes: u64,
    /// Bytes of records that nobody can read. This is an underestimate: the stored bytes that are
    /// subtracted include leases, which have no records.
    pub garbage_bytes: u64,
    pub compacted: Revision,
    pub is_compacting: bool,
    pub is_disk_full: bool,
    /// A peer with a full disk waits for a snapshot without unreadable records.
    pub is_peer_full: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Garbage {
    /// The compacted revision at the time when `bytes` was counted.
    compacted: Revision,
    bytes: u64,
}

impl Checkpoints {
    pub(super) fn new(last: SnapshotMeta) -> Checkpoints {
        Checkpoints { ordered: last.at.index, meta: last, ..Checkpoints::default() }
    }

    /// Makes the old entries found at startup available to followers (law 5).
    pub(super) fn resume(&mut self, kept: &KeptLog, limits: &Limits, raft: &mut Raft) {
        if let Some(bytes_max) = limits.catchup_bytes {
            for (last, bytes) in &kept.batches {
                self.recent.push(*last, bytes + LOG_ENTRY_BYTES, bytes_max);
            }
        }
        let entries = if raft.is_alone() { 0 } else { limits.catchup_entries };
        let upto = Index(self.ordered.0.saturating_sub(entries)).max(self.recent.after());
        raft.log_mut().extend_back(&kept.terms);
        raft.log_mut().purge(upto);
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.is_under_way
    }

    pub(super) fn ordered(&self) -> Index {
        self.ordered
    }

    /// Bytes of log that a restart would have to replay.
    pub(super) fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    pub(super) fn grow(&mut self, index: Index, bytes: usize, limits: &Limits) {
        self.log_bytes += bytes as u64;
        let on_disk = bytes as u64 + LOG_ENTRY_BYTES;
        self.receivers.recent.push(index, on_disk, limits.snapshot_log_bytes);
        if let Some(bytes_max) = limits.catchup_bytes {
            self.recent.push(index, on_disk, bytes_max);
        }
    }

    /// Requests a checkpoint as soon as possible.
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Requests a checkpoint after a failure. It also reclaims the space that the failed ones could not.
    pub(super) fn retry(&mut self) {
        (self.is_wanted, self.garbage) = (true, Garbage::default());
    }

    /// A checkpoint is durable, or a snapshot has replaced the state.
    pub(super) fn restart(&mut self, at: Position) {
        (self.ordered, self.is_under_way, self.next_reclaim) = (at.index, false, None);
    }

    /// Returns how the next checkpoint reclaims space, and the garbage that it should free. New
    /// garbage (`fresh`) waits until an earlier failure is dealt with (law 4).
    fn reclaims(&self, fresh: Option<Garbage>) -> (Reclaim, Garbage) {
        match (self.next_reclaim, fresh) {
            (None, Some(fresh)) => (Reclaim::SparseFiles, fresh),
            (next, _) => (next.unwrap_or(Reclaim::SmallFiles), self.garbage),
        }
    }

    /// Notes that the checkpoint has failed. If it was to reclaim space, returns true: one that reclaims
    /// less follows at once (law 4). Otherwise the next one waits until it is due or is retried.
    pub(super) fn failed(&mut self) -> bool {
        self.is_under_way = false;
        self.next_reclaim = match std::mem::take(&mut self.reclaim) {
            Reclaim::SparseFiles => Some(Reclaim::DeadFiles),
            Reclaim::DeadFiles | Reclaim::SmallFiles => Some(Reclaim::Nothing),
            Reclaim::Nothing => None,
        };
        self.next_reclaim.is_some()
    }

    /// The engine had to postpone the checkpoint, and is ready now. The retry reclaims space as planned.
    pub(super) fn postponed(&mut self) {
        self.is_under_way = false;
        self.next_reclaim = Some(std::mem::take(&mut self.reclaim));
    }

    /// Orders a checkpoint of the published state, if one is due. Returns whether it has.
    pub(super) fn order(
        &mut self,
        state: &CheckpointContext<'_>,
        raft: &Raft,
        out: &mut Output,
    ) -> bool {
        let garbage = self.garbage(state);
        let is_due = self.is_due(state)
            || self.is_wanted
            || (self.ordered < self.wanted_entry && self.wanted_entry <= state.applied.index)
            || self.next_reclaim.is_some()
            || garbage.is_some();
        if !is_due || self.is_under_way || raft.is_installing() {
            return false;
        }
        let (voters, learners) = (raft.voters(), raft.learners());
        let meta = SnapshotMeta { at: state.applied, voters, learners };
        let (reclaim, garbage) = match self.reclaims(garbage) {
            (Reclaim::SmallFiles, garbage) if state.is_disk_full => (Reclaim::Nothing, garbage),
            reclaims => reclaims,
        };
        *self = Checkpoints {
            is_under_way: true,
            garbage,
            reclaim,
            recent: std::mem::take(&mut self.recent),
            receivers: std::mem::take(&mut self.receivers),
            delayed_purge: self.delayed_purge,
            has_transfer_failed: self.has_transfer_failed,
            kept_after: self.kept_after,
            wanted_entry: self.wanted_entry,
            ..Checkpoints::new(meta.clone())
        };
        out.effects.push(Effect::Checkpoint { meta, reclaim });
        true
    }

    /// Whether the log or the unsaved bytes have grown enough for a checkpoint (law 2).
    fn is_due(&self, state: &CheckpointContext<'_>) -> bool {
        let CheckpointContext { limits, applied, .. } = *state;
        let (entries, bytes) = (limits.checkpoint_entries, limits.checkpoint_bytes);
        applied.index.0 >= self.ordered.0 + entries
            || self.log_bytes >= bytes
            || state.unsaved_bytes >= bytes.min(limits.unsaved_bytes_max.div_ceil(2))
    }

    /// The unreadable records, if they are worth a checkpoint that reclaims them (law 3). A damaged
    /// file or a full disk may make some unreclaimable. So this returns `None` unless there was a
    /// new compaction, or the last attempt has helped.
    fn garbage(&self, state: &CheckpointContext<'_>) -> Option<Garbage> {
        let for_snapshot = state.limits.snapshot_garbage_bytes.filter(|_| self.has_transfer_failed);
        let garbage_bytes = state.limits.garbage_bytes.min(for_snapshot.unwrap_or(u64::MAX));
        let bound = match state.is_disk_full || state.is_peer_full {
            true => 1,
            false => garbage_bytes.max(state.stored_bytes / 3),
        };
        if state.garbage_bytes < bound || state.is_compacting {
            return None;
        }
        let garbage = Garbage { compacted: state.compacted, bytes: state.garbage_bytes };
        let freed = self.garbage.bytes.saturating_sub(garbage.bytes);
        let helped = freed > self.garbage.bytes.min(garbage_bytes) / 8;
        (garbage.compacted > self.garbage.compacted || helped).then_some(garbage)
    }

    /// A checkpoint is durable. The log drops old entries, and followers that need them get the
    /// checkpoint as a snapshot.
    pub(super) fn saved(
        &mut self,
        at: Position,
        state: &CheckpointContext<'_>,
        raft: &mut Raft,
        out: &mut Output,
    ) {
        if let Reclaim::DeadFiles | Reclaim::SparseFiles = std::mem::take(&mut self.reclaim) {
            let bytes = self.garbage.bytes.saturating_sub(state.garbage_bytes);
            out.facts.push(Fact::Reclaimed { bytes });
        }
        self.restart(at);
        let before = raft.log().checkpoint().at.index;
        if at.index < before {
            return;
        }
        if at.index > before {
            out.facts.push(Fact::CheckpointSaved { at });
            assert_eq!(self.meta.at, at, "law 1 of checkpoints");
            raft.log_mut().set_checkpoint(self.meta.clone());
        }
        let is_unwanted = state.is_disk_full || raft.is_alone();
        let kept = if is_unwanted { 0 } else { state.limits.catchup_entries };
        let mut upto = Index(at.index.0.saturating_sub(kept));
        let mut dropped = Index(raft.log().first().0 - 1);
        if state.limits.catchup_bytes.is_some() {
            upto = upto.max(self.recent.after()).max(dropped).min(at.index);
            // Always purge: after a restart the disk may have entries before the first one that
            // Raft knows.
            dropped = Index(0);
        }
        self.purge(dropped, upto, state, raft, out);
    }

    /// Drops the entries that the receivers of snapshots need no more. Call this once per tick, so that
    /// a full disk need not wait for a checkpoint.
    pub(super) fn tick(
        &mut self,
        state: &CheckpointContext<'_>,
        raft: &mut Raft,
        out: &mut Output,
    ) {
        if !raft.is_installing() {
            let dropped = Index(raft.log().first().0 - 1);
            self.purge(dropped, self.delayed_purge.unwrap_or(dropped), state, raft, out);
        }
    }

    /// Drops the entries after `dropped` and up to `upto`, except for those that a peer needs.
    fn purge(
        &mut self,
        dropped: Index,
        upto: Index,
        state: &CheckpointContext<'_>,
        raft: &mut Raft,
        out: &mut Output,
    ) {
        let is_unwanted = state.is_disk_full || raft.is_alone();
        let matched = |follower| raft.matched(follower).filter(|_| !is_unwanted);
        let needed_after = self.receivers.needed_after(raft.commit(), state.limits, matched);
        let needed_after = needed_after.filter(|after| *after < upto);
        self.delayed_purge = needed_after.map(|_| upto);
        let upto = needed_after.unwrap_or(upto);
        let upto = self.kept_after.filter(|_| !is_unwanted).map_or(upto, |kept| upto.min(kept));
        if upto > dropped {
            raft.log_mut().purge(upto);
            out.effects.push(Effect::Purge { upto });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_failed_checkpoint_the_next_reclaims_less_and_later_ones_reclaim_fully() {
        let meta =
            SnapshotMeta { at: Position::default(), voters: Vec::new(), learners: Vec::new() };
        let mut checkpoints = Checkpoints::new(meta);
        let garbage = |compacted| Garbage { compacted: Revision(compacted), bytes: 9 };
        let mut order = |fresh: Option<i64>, fails| {
            let (reclaim, before) = checkpoints.reclaims(fresh.map(garbage));
            (checkpoints.reclaim, checkpoints.garbage, checkpoints.next_reclaim) =
                (reclaim, before, None);
            if fails {
                checkpoints.failed();
            }
            (reclaim, before.compacted.0)
        };
        assert_eq!(order(Some(5), true), (Reclaim::SparseFiles, 5));
        assert_eq!(order(None, true), (Reclaim::DeadFiles, 5));
        assert_eq!(order(Some(7), false), (Reclaim::Nothing, 5), "the new garbage waits");
        assert_eq!(order(Some(7), true), (Reclaim::SparseFiles, 7));
        assert_eq!(order(Some(8), false), (Reclaim::DeadFiles, 7));
        assert_eq!(order(None, true), (Reclaim::SmallFiles, 7));
        assert_eq!(order(None, true), (Reclaim::Nothing, 7));
        assert_eq!(order(None, false), (Reclaim::SmallFiles, 7));
    }
}
