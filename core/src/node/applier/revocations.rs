//! Finds the revocations among the entries that are committed but not applied, so that renewals of
//! other leases need not wait for these entries.
//!
//! One transaction can take longer to apply than a TTL, and etcd's Go client stops renewing a lease
//! after one TTL without an answer. A lease that exists in the applied state also exists at a later
//! index, unless an entry in between revokes it.
//!
//! Laws:
//!  1. A renewal is answered before its read index is applied only if its lease exists in the
//!     applied state, and no committed entry up to the read index revokes that lease.
//!  2. Entries are searched only while a renewal waits and applying is behind, because the search
//!     decodes them a second time. Each entry is searched once.
//!
//! Worked example: entry 5 is applied, 6 is a long transaction, and 7 revokes lease `l8`. Renewals of
//! `l7` and `l8` get the read index 7. The first is answered at the next tick, the second after
//! entry 7.

use std::collections::{BTreeMap, VecDeque};

use crate::api::request::Op;
use crate::entry::{Entry, EntryKind, codec};
use crate::id::{Index, LeaseId};
use crate::node::leases::WaitingQuestion;
use crate::node::{IndexWaiter, Node};
use crate::time::Instant;

/// The lease revocations that were found in committed, unapplied entries.
#[derive(Default)]
pub(super) struct Revocations {
    searched: Index,
    /// For each lease, the last entry found so far that revokes it.
    last: BTreeMap<LeaseId, Index>,
    /// The commit index at the last tick. The applier counts as lagging until it has applied this entry.
    committed_at_tick: Index,
    /// The search used up its byte budget in the last turn.
    is_unfinished: bool,
}

impl Revocations {
    /// Continues the search up to the entry `upto`, or until `bytes` are spent.
    fn search(&mut self, committed: &VecDeque<Entry>, upto: Index, bytes: &mut usize) {
        let first = committed.partition_point(|entry| entry.at.index <= self.searched);
        for entry in committed.range(first..) {
            if entry.at.index > upto || *bytes == 0 {
                return;
            }
            *bytes = bytes.saturating_sub(entry.data.len());
            if entry.kind == EntryKind::Normal && !entry.data.is_empty() {
                // The applier reports an entry that cannot be decoded.
                let Ok(commands) = codec::decode_entry(&entry.data) else { return };
                for command in commands {
                    if let Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. } = command.op {
                        self.last.insert(id, entry.at.index);
                    }
                }
            }
            self.searched = entry.at.index;
        }
    }

    /// Whether it is certain that no entry after `applied` and up to `upto` revokes a lease.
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
    /// because no entry up to that index revokes their lease (law 1).
    pub(in crate::node) fn take_early_renewals(&mut self, now: Instant) -> Vec<WaitingQuestion> {
        let applied = self.applier.published.applied.index;
        let (revocations, committed) = (&mut self.applier.revocations, &self.applier.committed);
        if applied >= revocations.committed_at_tick {
            return Vec::new();
        }
        if revocations.is_unfinished {
            self.reads.confirm_again();
        }
        let (lessor, mut bytes) = (&self.leases.lessor, self.config.limits.turn_bytes_max);
        let renewals = self.reads.take_early(|index, reader| {
            let IndexWaiter::Lease(work) = reader else { return None };
            let lease = work.renewed_lease().filter(|lease| lessor.can_renew(now, *lease))?;
            revocations.search(committed, index, &mut bytes);
            revocations.spare(lease, applied, index).then(|| work.clone())
        });
        revocations.is_unfinished = bytes == 0;
        renewals
    }
}
