//! Bounds the memory of records that no checkpoint has saved yet.
//!
//! The records of an entry stay in memory from the time when it is applied until a later checkpoint is
//! durable. Their size does not follow from the log: a put with `ignore_value` is a small command that
//! stores a whole value. So the node counts the bytes that entries store: on the leader, on followers, and
//! during a replay. The thresholds are fractions of [`Limits::unsaved_bytes_max`]:
//!
//! | from | what happens |
//! |---|---|
//! | a half, at the latest | a checkpoint is due (`node/checkpoints.rs`), and the edges apply backpressure to floods |
//! | three quarters | this member's clients wait with writes that need space; all other requests go on |
//! | the limit | the member begins no further entry |
//!
//! The last step is for writes that are in the log already, or come through other members.
//! Committed entries then pile up. At half of the limit, at the latest, a leader proposes no
//! further entries, and a follower accepts none.
//!
//! The limit is a quarter of the member's memory budget. With the default flags a checkpoint begins
//! at a quarter of the limit, or at 64 MiB if that is less. At the limit, linearizable reads wait,
//! too. The writers of all members slow down to the checkpoint speed of the leader and of a
//! majority. Requests that wait for their answers do not count: they have limits of their own.
//!
//! A member with few writes would keep megabytes for a long time. So a checkpoint also follows when
//! [`Limits::aged_unsaved_bytes`] have waited for [`Limits::ageing_period`]. The same number of replaced or
//! deleted bytes is enough, because the cache drops such values only after a checkpoint. Fewer bytes
//! wait six periods, which bounds what a copy of the checkpoint without the log lacks.
//!
//! Laws:
//!  1. Nothing waits for a checkpoint that cannot be written. The member then applies its log beyond
//!     the limit, and counts its disk as full (`node/space.rs`). So no further puts reach it,
//!     and deletes, compactions and lease renewals go on. The member tries a checkpoint again once
//!     in each election timeout.
//!  2. The key index does not count, because no checkpoint frees it.
//!  3. Below the limit, a write waits at most a quarter of the request timeout. A checkpoint of a
//!     large index can take longer than a request may. Writers then use up the last quarter slowly.
//!  4. After a request timeout at the limit, the disk counts as hanging (`node/members/health.rs`), and a
//!     leader hands over. Its log may be on another disk, which still works.
//!
//! Price: a checkpoint holds whole entries, so the limit can be exceeded by one entry.
//! `node/proposer/queue.rs` keeps entries small, but cannot divide a transaction or the deletion
//! of a range.
//!
//! Worked example, a limit of 64 MiB: a checkpoint begins at 16 MiB, and the disk is slow. At 48 MiB
//! new puts wait. The checkpoint ends, 32 MiB are left, and the puts are proposed.

use crate::entry::command::Command;
use crate::limits::Limits;
use crate::message::{RaftKind, RaftMessage};
use crate::node::Node;
use crate::node::ready::appends::Lag;
use crate::node::requests::held::HeldWrites;
use crate::raft::duties::Duty;
use crate::time::Instant;

/// Even a single unsaved byte gets a checkpoint after this many ageing periods.
const PERIODS_MAX: u32 = 6;

/// A member's unsaved bytes, and the writes that are held back until these bytes decrease.
#[derive(Debug, Default)]
pub(in crate::node) struct Unsaved {
    bytes_max: u64,
    /// Bytes that the entries after the durable checkpoint have stored.
    bytes: u64,
    /// The part of `bytes` that the checkpoint under way saves.
    saving: u64,
    /// The total bytes of replaced values, as of the last heartbeat and as of the last checkpoint.
    replaced: Option<(u64, u64)>,
    /// Since when the unsaved bytes, not counting `saving`, have been enough for a checkpoint.
    waiting_since: Option<Instant>,
    /// Since when there have been any such bytes.
    oldest: Option<Instant>,
    /// After a failed checkpoint, the earliest time at which unsaved bytes may trigger the next one.
    retry_from: Option<Instant>,
    /// Writes that wait until [`Unsaved::release`].
    pub held: HeldWrites,
    /// When the held writes continue even if no checkpoint has ended (law 3).
    held_until: Option<Instant>,
    /// Since when the member has been at the limit, without the end of a checkpoint.
    blocked_since: Option<Instant>,
}

impl Node {
    pub(in crate::node) fn waits_for_checkpoint(&self) -> bool {
        self.unsaved.is_at_limit() && !self.space.is_disk_full() && !self.applier.is_within_entry()
    }

    /// Since when this member has waited for a checkpoint (law 4).
    pub(in crate::node) fn blocked_since(&mut self, now: Instant) -> Option<Instant> {
        let is_blocked = self.waits_for_checkpoint();
        let since = &mut self.unsaved.blocked_since;
        *since = is_blocked.then(|| since.unwrap_or(now));
        *since
    }

    /// The wait for a checkpoint, as a reason to hand over. The others' disks may be as busy, so they
    /// count as taking the longest time.
    pub(in crate::node) fn lag_of_checkpoint(&mut self, now: Instant) -> Option<Lag> {
        let waited = now.since(self.blocked_since(now)?);
        Some(Lag {
            last: self.raft.commit(),
            waited,
            others_took: self.config.limits.request_timeout,
        })
    }

    /// Whether so many entries wait to be applied or flushed that the log must not grow.
    pub(in crate::node) fn has_too_many_entries(&self) -> bool {
        let limits = &self.config.limits;
        self.applier.bytes() >= limits.unapplied_bytes_max() || self.appends.is_full(limits)
    }

    /// Whether a message brings entries for which there is no memory. Such a message is dropped.
    /// Heartbeats and votes go on, and the leader sends the entries again.
    pub(in crate::node) fn has_no_memory_for(&self, message: &RaftMessage) -> bool {
        match message.kind {
            RaftKind::Append => !message.entries.is_empty() && self.has_too_many_entries(),
            RaftKind::Propose => {
                self.proposer.gathered_bytes() >= self.config.limits.gathered_bytes_max()
            }
            _ => false,
        }
    }

    /// Handles a failed checkpoint, so that nothing keeps waiting for it (law 1). A checkpoint that
    /// was abandoned for a snapshot does not count as a disk problem.
    pub(in crate::node) fn checkpoint_failed(&mut self, now: Instant) {
        self.space.plan_retry(now, self.config.limits.election_timeout);
        if !self.checkpoints.failed() && !self.raft.is_installing() && self.may(Duty::SaveState) {
            self.unsaved.retry_from = Some(now + self.config.limits.election_timeout);
            self.space.is_checkpoint_stuck = self.unsaved.is_high();
        }
    }

    /// Bytes that a start from the last checkpoint would have to read or to store again.
    pub(in crate::node) fn replay_bytes(&self) -> u64 {
        self.checkpoints.log_bytes().max(self.unsaved.bytes_to_save())
    }
}

impl Unsaved {
    pub(crate) fn new(limits: &Limits) -> Unsaved {
        Unsaved { bytes_max: limits.unsaved_bytes_max, ..Unsaved::default() }
    }

    /// The unsaved bytes that count towards a checkpoint now. Zero soon after a failure, because
    /// the next checkpoint would fail in the same way.
    pub(crate) fn due_bytes(&self, now: Instant) -> u64 {
        if self.retry_from.is_some_and(|from| now < from) { 0 } else { self.bytes }
    }

    /// Whether unsaved bytes are old enough, and many enough, for a checkpoint. Call once per
    /// heartbeat. `replaced` is the total bytes of all values ever replaced.
    pub(crate) fn is_aged(&mut self, now: Instant, replaced: u64, limits: &Limits) -> bool {
        let saved = self.replaced.map_or(replaced, |(_, saved)| saved);
        self.replaced = Some((replaced, saved));
        let waiting = self.bytes_to_save().saturating_sub(self.saving);
        if waiting == 0 {
            return false;
        }
        let bytes = waiting.max(replaced.saturating_sub(saved));
        let age = |since: &mut Option<Instant>| now.since(*since.get_or_insert(now));
        let is_overdue = age(&mut self.oldest) / PERIODS_MAX >= limits.ageing_period;
        is_overdue
            || bytes >= limits.aged_unsaved_bytes
                && age(&mut self.waiting_since) >= limits.ageing_period
    }

    /// The bytes that a member should save before it stops. 0 if the last checkpoint has failed, so
    /// that the member does not wait for another.
    fn bytes_to_save(&self) -> u64 {
        if self.retry_from.is_some() { 0 } else { self.bytes }
    }

    pub(crate) fn grow(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    /// A checkpoint of all applied entries begins.
    pub(crate) fn ordered(&mut self) {
        (self.saving, self.waiting_since, self.oldest) = (self.bytes, None, None);
        self.replaced = self.replaced.map(|(seen, _)| (seen, seen));
    }

    /// The checkpoint in progress has become durable.
    pub(crate) fn saved(&mut self) {
        self.bytes -= std::mem::take(&mut self.saving);
        (self.retry_from, self.blocked_since) = (None, None);
    }

    pub(crate) fn state_replaced(&mut self) {
        self.ordered();
        self.saved();
    }

    /// Whether writes that need space must wait.
    pub(crate) fn is_high(&self) -> bool {
        self.bytes >= self.bytes_max - self.bytes_max / 4
    }

    fn is_at_limit(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    /// Takes out the writes that wait, if they need not wait any longer. Called in every turn.
    pub(crate) fn release(
        &mut self,
        now: Instant,
        is_disk_full: bool,
        limits: &Limits,
    ) -> Vec<Command> {
        let until = *self.held_until.get_or_insert(now + limits.request_timeout / 4);
        let must_wait = self.is_at_limit() || (self.is_high() && now < until);
        if must_wait && !is_disk_full && !self.held.is_empty() {
            return Vec::new();
        }
        self.held_until = None;
        self.held.take_all()
    }
}
