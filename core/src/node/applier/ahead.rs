//! Applies entries before they are committed, if this member has the only vote and waits for its
//! disk.
//!
//! The only voter commits an entry as soon as its disk has written it. No other entry can take its place,
//! because another leader would need this member's vote. So the driver applies the entry while it would
//! otherwise wait for the disk. When the entry is durable, the driver only has to publish and answer. With
//! 256 clients, applying after the flush would be a third of a put's latency.
//!
//! Laws:
//!  1. Nothing is published or answered before the entry is committed. Until then it is treated
//!     like a partly applied entry ([`applier`](super), laws 1 and 2).
//!  2. Only puts, deletions, transactions and comparisons of digests are applied ahead. They affect
//!     the admission of later requests only through the free space. So a put over the quota may be
//!     answered "no space" at its deadline, before its entry is committed. Clients must expect
//!     anyway that a write with this answer may take effect.
//!  3. Each call applies a small piece, so that new inputs need not wait.
//!
//! Worked example: a put is appended at 5@1, and the driver has nothing else to do. The node adds
//! the new key to the index. The flush ends, and 5@1 is committed. The same turn publishes and
//! answers.

use super::DecodedEntry;
use super::results::ApplyContext;
use crate::api::request::Op;
use crate::entry::{Entry, EntryKind};
use crate::mvcc::Budget;
use crate::node::Node;
use crate::node::output::Output;
use crate::store::{Fault, Store};
use crate::time::Instant;

const PIECE_KEYS: usize = 64;

impl Node {
    /// Whether there is an entry to apply before its commit, and time to do so.
    pub fn looks_ahead(&self) -> bool {
        self.plan(None).works_ahead
    }

    /// Whether an entry that is still being written to the log can be begun or continued.
    pub(in crate::node) fn is_one_ahead(&self) -> bool {
        let next = self.applier.published().applied.index.next();
        let begins = match self.applier.begun() {
            Some(begun) => self.applier.is_within_entry() && !begun.is_done(),
            None => self.tried_ahead < next && next <= self.raft.log().last().index,
        };
        begins && self.appends.waits_since().is_some()
    }

    /// Applies a piece of the next entry before it is committed.
    ///
    /// # Errors
    /// The same as for a committed entry.
    pub(in crate::node) fn apply_ahead(
        &mut self,
        now: Instant,
        store: &mut impl Store,
        out: &mut Output,
    ) -> Result<(), Fault> {
        if !self.looks_ahead() {
            return Ok(());
        }
        let Some(mut first) = self.take_ahead()? else { return Ok(()) };
        let limits = &self.config.limits;
        let keys = limits.apply_slice_keys.min(PIECE_KEYS);
        let mut budget = Budget::new(keys, limits.apply_slice_bytes).without_waiting();
        self.apply_commands(&mut first, &mut budget, &mut ApplyContext { now, store, out })?;
        self.applier.pause(first);
        Ok(())
    }

    fn take_ahead(&mut self) -> Result<Option<DecodedEntry>, Fault> {
        if let Some(first) = self.applier.take_begun() {
            return Ok(Some(first));
        }
        let next = self.applier.published().applied.index.next();
        self.tried_ahead = next;
        let entry = self.raft.log().entry_at(next);
        let plain = |entry: &Entry| entry.kind == EntryKind::Normal && !entry.data.is_empty();
        let Some(entry) = entry.filter(plain) else { return Ok(None) };
        let begun = self.applier.decode(&entry)?;
        let may_begin = |op: &Op| {
            matches!(
                op,
                Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) | Op::Audit(_) | Op::Takeover(_)
            )
        };
        if begun.rest().iter().all(|command| may_begin(&command.op) && !command.op.is_unreadable())
        {
            return Ok(Some(begun));
        }
        // The decoded entry is kept until it is committed.
        self.applier.pause(begun);
        Ok(None)
    }
}
