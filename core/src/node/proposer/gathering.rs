//! Decides when a leader writes its next log batch, and keeps forwarded proposals until then.
//!
//! A batch costs every member a write, a flush and some messages. One more command in it costs next to
//! nothing. So under load, the next batch leaves when the last one is committed and the new commands are
//! 70% of that batch's size. After a small batch, the next one leaves as soon as the leader's own disk is
//! free. Neither wait is longer than [`Limits::batch_spacing`], unless the maximum number of batches is on
//! its way to the disk. So with a slower disk or network, several batches are in flight at a time.
//!
//! A disk that takes longer than a heartbeat has no maximum, and its batches are evenly spaced. Its log joins
//! them. Otherwise a command would wait for the leader's disk first, and then for those of the followers.
//!
//! Laws:
//!  1. Forwarded commands wait like the leader's own, and are proposed first. But they are exempt
//!     from the limit on batches in flight to the leader's disk (`node/turn/plan.rs`).
//!  2. Forwarded commands are lost if this leader is deposed. The members that have forwarded them
//!     propose them again ([`super::in_flight`]).
//!
//! By default the spacing is a millisecond, and three batches may be on their way to the disk. The
//! log does a second group commit: it joins the appends that wait for a write
//! (`storage/src/wal/pending.rs`).
//!
//! While too many committed entries wait to be applied, the leader proposes nothing
//! (`node/checkpoints/unsaved.rs`). It then keeps forwarded proposals up to a quarter of the memory
//! budget, or 16 MiB if that is more. It drops further ones, and their clients get a timeout.
//!
//! Worked example: a batch of 40 commands leaves. 15 more commands arrive while it is written. It
//! is committed, and its clients get their answers. When 13 of them have sent their next commands,
//! 28 commands wait, and the next batch leaves.

use crate::id::Index;
use crate::limits::Limits;
use crate::message::RaftMessage;
use crate::node::ready::appends::Appends;
use crate::time::Instant;

/// The batches that leave while a slow disk flushes one.
const SLOW_BATCHES: u32 = 16;

/// After a large batch, the next one waits until it has this many tenths as many commands. With 64
/// clients, the values 0 and 9 both gave fewer puts a second.
const NEXT_BATCH_TENTHS: usize = 7;

/// The forwarded proposals that wait for the leader's next log batch, and the previous batch.
#[derive(Debug, Default)]
pub(in crate::node) struct Gathering {
    forwarded: Vec<RaftMessage>,
    /// Number of commands in `forwarded`, and their bytes.
    commands: usize,
    bytes: usize,
    /// The number of commands proposed since the last batch was sent to the disk.
    proposed: usize,
    before: Batch,
}

/// The last batch that was sent to the disk.
#[derive(Debug, Default)]
struct Batch {
    last: Index,
    since: Instant,
    commands: usize,
}

impl Gathering {
    /// Keeps a follower's proposal. `commands` is the number of its commands.
    pub(crate) fn keep(&mut self, proposal: RaftMessage, commands: usize) {
        self.commands += commands;
        self.bytes += proposal.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        self.forwarded.push(proposal);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.forwarded.is_empty()
    }

    /// Removes and returns the forwarded proposals, which are then proposed.
    pub(crate) fn take(&mut self) -> Vec<RaftMessage> {
        self.bytes = 0;
        self.proposed += std::mem::take(&mut self.commands);
        std::mem::take(&mut self.forwarded)
    }

    /// Counts commands of the leader's own that were proposed.
    pub(crate) fn proposed(&mut self, commands: usize) {
        self.proposed += commands;
    }

    /// Notes that all proposed commands form one batch, which ends at `last`.
    pub(crate) fn close_batch(&mut self, now: Instant, last: Index) {
        self.before = Batch { last, since: now, commands: std::mem::take(&mut self.proposed) };
    }

    /// The earliest time for the next batch. The leader's log is committed up to `commit`. `queued` is the
    /// number of the leader's own commands that wait.
    pub(crate) fn next_from(
        &self,
        appends: &Appends,
        commit: Index,
        queued: usize,
        limits: &Limits,
    ) -> Instant {
        let Batch { last, since, commands } = self.before;
        let is_durable = last <= appends.durable().index;
        let is_due = match commands < limits.large_batch_commands {
            true => is_durable,
            false => last <= commit && self.commands + queued >= commands * NEXT_BATCH_TENTHS / 10,
        };
        let spacing = match !is_durable && appends.is_slow(limits) {
            true => (appends.took() / SLOW_BATCHES).min(limits.heartbeat),
            false => limits.batch_spacing,
        };
        if is_due { Instant(0) } else { since + spacing }
    }
}
