//! Finds the grants and revocations among the entries that are not applied yet, so that renewals of other
//! leases need not wait for these entries.
//!
//! One transaction can take longer to apply than a TTL, and etcd's Go client stops renewing a lease
//! after one TTL without an answer. A read index may also cover announced entries, whose commit takes
//! another round trip (`raft/announcements.rs`). A lease exists at a later index exactly if it exists in
//! the applied state, unless an entry in between grants or revokes it.
//!
//! Laws:
//!  1. A renewal is answered before its read index is applied only if no entry up to the read index
//!     grants or revokes its lease.
//!  2. Entries are searched only while a renewal waits for such a delay, because the search decodes them
//!     a second time. Each entry is searched once in a term.
//!
//! Worked example: entry 5 is applied, 6 is a long transaction, and 7 revokes lease `l8`. Renewals of
//! `l7` and `l8` get the read index 7. The first is answered at the next tick, the second after
//! entry 7.

use std::collections::BTreeMap;

use crate::api::request::Op;
use crate::entry::{EntryKind, codec};
use crate::id::{Index, LeaseId, Term};
use crate::node::leases::WaitingQuestion;
use crate::node::{IndexWaiter, Node};
use crate::raft::log::Log;
use crate::time::Instant;

/// The grants and revocations that were found in unapplied entries.
#[derive(Default)]
pub(super) struct Revocations {
    /// The term of the search. A later leader may replace uncommitted entries.
    term: Term,
    searched: Index,
    /// For each lease, the last entry found so far that grants or revokes it.
    last: BTreeMap<LeaseId, Index>,
    /// The commit index at the last tick. The applier counts as lagging until it has applied this entry.
    committed_at_tick: Index,
    /// The applied index at which the waiting renewals were last examined.
    examined: Index,
    /// The search used up its byte budget in the last turn.
    is_unfinished: bool,
}

impl Revocations {
    /// Continues the search up to the entry `upto`, or until `bytes` are spent.
    fn search(&mut self, log: &Log, upto: Index, bytes: &mut usize) {
        while self.searched < upto && *bytes > 0 {
            let Some(entry) = log.entry_at(self.searched.next()) else { return };
            *bytes = bytes.saturating_sub(entry.data.len());
            if entry.kind == EntryKind::Normal && !entry.data.is_empty() {
                // The applier reports an entry that cannot be decoded.
                let Ok(commands) = codec::decode_entry(&entry.data) else { return };
                for command in commands {
                    if let Op::LeaseGrant { id, .. }
                    | Op::LeaseRevoke { id }
                    | Op::LeaseExpire { id, .. } = command.op
                    {
                        self.last.insert(id, entry.at.index);
                    }
                }
            }
            self.searched = entry.at.index;
        }
    }

    /// Whether it is certain that no entry after `applied` and up to `upto` grants or revokes a lease.
    fn spare(&self, lease: LeaseId, applied: Index, upto: Index) -> bool {
        upto <= self.searched && self.last.get(&lease).is_none_or(|last| *last <= applied)
    }
}

impl Node {
    /// Once per heartbeat: lets this turn examine all waiting renewals again.
    pub(in crate::node) fn revisit_renewals(&mut self) {
        let applied = self.applier.published.applied.index;
        let revocations = &mut self.applier.revocations;
        revocations.last.retain(|_, last| *last > applied);
        revocations.committed_at_tick = self.raft.commit();
        self.reads.confirm_again();
    }

    /// Removes and returns the renewals that can be answered before their read index is applied,
    /// because no entry up to that index concerns their lease (law 1).
    pub(in crate::node) fn take_early_renewals(&mut self, now: Instant) -> Vec<WaitingQuestion> {
        let applied = self.applier.published.applied.index;
        let (revocations, announced) = (&mut self.applier.revocations, self.raft.announced());
        if applied >= revocations.committed_at_tick.max(announced) {
            return Vec::new();
        }
        if std::mem::replace(&mut revocations.term, self.raft.term()) != self.raft.term() {
            revocations.searched = applied;
        }
        revocations.searched = revocations.searched.max(applied);
        let has_applied = std::mem::replace(&mut revocations.examined, applied) != applied;
        if revocations.is_unfinished || has_applied && announced > self.raft.commit() {
            self.reads.confirm_again();
        }
        let (lessor, mut bytes) = (&self.leases.lessor, self.config.limits.turn_bytes_max);
        let renewals = self.reads.take_early(|index, reader| {
            let IndexWaiter::Lease(work) = reader else { return None };
            let lease = work.renewed_lease().filter(|lease| lessor.can_answer(now, *lease))?;
            revocations.search(self.raft.log(), index, &mut bytes);
            revocations.spare(lease, applied, index).then(|| work.clone())
        });
        revocations.is_unfinished = bytes == 0;
        renewals
    }
}
