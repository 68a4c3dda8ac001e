//! The remaining work for the answer of a read. It is done in pieces, all from the same snapshot.
//!
//! Leaves out permissions, except those for single keys, and which thread does the next piece
//! ([`super::readers`]).
//!
//! Worked example: a list of 1,000 keys does a step with a budget of 256 keys, which returns false.
//! After some more steps the list is complete and becomes the body of an answer.

use std::collections::HashSet;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::query::{AnswerBody, lease_status};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::unread::Unread;
use holdfast_core::id::LeaseId;
use holdfast_core::inspector::UnfinishedHash;
use holdfast_core::machine;
use holdfast_core::machine::guard::KeyReader;
use holdfast_core::mvcc::hash::{Audience, HashAll, HashKv};
use holdfast_core::mvcc::preload::Preload;
use holdfast_core::mvcc::range::{RangeScan, after};
use holdfast_core::mvcc::resolve::Resolution;
use holdfast_core::mvcc::{Budget, Pairs, ReadError};
use holdfast_core::pieces::PieceRead;
use holdfast_core::store::Pair;
use holdfast_core::support::answer_memory::Hold;
use holdfast_core::watch::{EventLoad, SharedView};
use holdfast_storage::snapshot::Snapshot;

use super::maintenance::hashes::HashSlice;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would cost each get an allocation")]
pub(super) enum ReadWork {
    Range(RangeScan),
    /// Reads the values for a write's answer, or runs a read-only transaction.
    Resolution(Box<Resolution>),
    /// The next piece of a long message.
    Piece(Box<PieceWork>),
    /// Previous pairs for watchers. No call waits for them.
    Preload(Preload),
    /// Past events for watchers. No call waits for them.
    History(EventLoad),
    HashKv(HashKv, Audience),
    Hash(HashAll),
    /// The hash of a compaction, for a call. It is read from a snapshot of its own.
    CompactionHash(UnfinishedHash, Audience),
    /// A part of a compaction's hash, computed in the background. No call waits for it.
    HashSlice(Box<HashSlice>),
    /// The leases. Before they are listed, `attached` checks that the caller may read all keys that
    /// are attached to leases.
    Leases {
        attached: Option<(KeyReader, LeaseId, Bytes)>,
        rest: LeasesLeft,
        found: Pairs,
        hold: Hold,
    },
    LeaseKeys {
        reader: Option<KeyReader>,
        lease: Lease,
        /// The next key to read. `None` when all are found.
        from: Option<Bytes>,
        found: Pairs<5>,
        hold: Hold,
    },
}

/// The read of one piece of a long message, from the state in `view`.
pub(super) struct PieceWork {
    pub read: PieceRead,
    pub asked: Unread,
    pub view: SharedView,
}

impl fmt::Debug for PieceWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.read.fmt(f)
    }
}

/// The leases that are not in the answer yet. The answer has exactly the leases of the snapshot.
/// The leader's order is from another moment, so it may lack some of them or have others.
#[derive(Debug)]
pub(super) enum LeasesLeft {
    /// The lease ids in the leader's order, the number already looked up, and the ids already answered.
    InOrder(Arc<[LeaseId]>, usize, HashSet<LeaseId>),
    /// The snapshot's leases from the given id on, except for those in the set.
    ById(LeaseId, HashSet<LeaseId>),
    Nothing,
}

impl LeasesLeft {
    /// All leases, in the leader's order if there is one.
    pub(super) fn new(order: Option<Arc<[LeaseId]>>) -> LeasesLeft {
        let listed = HashSet::new();
        match order {
            Some(order) => LeasesLeft::InOrder(order, 0, listed),
            None => LeasesLeft::ById(LeaseId(i64::MIN), listed),
        }
    }

    /// Moves leases into the answer until the budget is spent.
    fn list(&mut self, snapshot: &Snapshot, budget: &mut Budget, found: &mut Pairs) {
        match self {
            LeasesLeft::InOrder(order, next, listed) => {
                let most = next.saturating_add(budget.keys().max(1)).min(order.len());
                for id in &order[*next..most] {
                    if machine::lease_ttl(snapshot, *id).is_some() {
                        found.push(Pair::whole(&lease_status(*id)));
                        listed.insert(*id);
                    }
                }
                budget.spend(most - *next, 0);
                *next = most;
                if most == order.len() {
                    *self = LeasesLeft::ById(LeaseId(i64::MIN), std::mem::take(listed));
                }
            }
            LeasesLeft::ById(from, listed) => {
                let mut next = None;
                machine::leases_from(snapshot, *from, &mut |id, _| {
                    if budget.is_spent() {
                        next = Some(id);
                        return ControlFlow::Break(());
                    }
                    budget.spend(1, 0);
                    if !listed.contains(&id) {
                        found.push(Pair::whole(&lease_status(id)));
                    }
                    ControlFlow::Continue(())
                });
                *self = next
                    .map_or(LeasesLeft::Nothing, |id| LeasesLeft::ById(id, std::mem::take(listed)));
            }
            LeasesLeft::Nothing => {}
        }
    }
}

/// The leader's answer about a lease, in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    pub id: LeaseId,
    pub ttl: i64,
    pub granted: i64,
}

impl ReadWork {
    /// The read's ticket in the queue for memory, if its last step has stopped for lack of memory.
    pub(super) fn starved(&self) -> Option<u64> {
        match self {
            ReadWork::Range(scan) => scan.starved(),
            ReadWork::Resolution(resolution) => resolution.starved(),
            ReadWork::Piece(piece) => piece.read.starved(),
            ReadWork::LeaseKeys { hold, .. } | ReadWork::Leases { hold, .. } => hold.starved(),
            ReadWork::Preload(_)
            | ReadWork::History(_)
            | ReadWork::HashKv(..)
            | ReadWork::Hash(_) => None,
            ReadWork::CompactionHash(..) | ReadWork::HashSlice(_) => None,
        }
    }

    /// Continues until the budget is spent. Returns true when the answer is complete.
    pub(super) fn step(
        &mut self,
        snapshot: &Snapshot,
        budget: &mut Budget,
    ) -> Result<bool, ReadError> {
        match self {
            ReadWork::Range(scan) => scan.step(snapshot, budget),
            ReadWork::Resolution(resolution) => resolution.step(snapshot, budget),
            ReadWork::Piece(piece) => piece.read.step(&*piece.view, budget),
            ReadWork::Preload(preload) => Ok(preload.step(snapshot, budget)),
            ReadWork::History(load) => Ok(load.step(snapshot, budget)),
            ReadWork::HashKv(hash, _) => hash.step(snapshot, budget),
            ReadWork::Hash(hash) => hash.step(snapshot, budget),
            ReadWork::CompactionHash(hash, _) => hash.step(budget),
            ReadWork::HashSlice(slice) => Ok(slice.step(budget)),
            ReadWork::Leases { attached: Some(at), .. } => {
                if check_attached(snapshot, at, budget)?
                    && let ReadWork::Leases { attached, .. } = self
                {
                    *attached = None;
                }
                Ok(false)
            }
            ReadWork::Leases { attached: None, rest, found, hold } => {
                if !hold.cover(found.encoded_len()) {
                    return Ok(false);
                }
                found.expect(LIST_BYTES);
                rest.list(snapshot, budget, found);
                Ok(matches!(rest, LeasesLeft::Nothing) && hold.cover(found.encoded_len()))
            }
            ReadWork::LeaseKeys { reader, lease, from, found, hold } => {
                if !hold.cover(found.encoded_len()) {
                    return Ok(false);
                }
                let Some(start) = from.take() else { return Ok(true) };
                found.expect(LIST_BYTES);
                let mut refused = None;
                machine::lease_keys_from(snapshot, lease.id, &start, &mut |key| {
                    refused = reader.as_ref().and_then(|reader| reader.permit(key).err());
                    if refused.is_some() {
                        return ControlFlow::Break(());
                    }
                    budget.spend(1, key.len());
                    found.push(Pair::whole(&Bytes::copy_from_slice(key)));
                    if budget.is_spent() {
                        *from = Some(after(key));
                        return ControlFlow::Break(());
                    }
                    ControlFlow::Continue(())
                });
                let done = from.is_none() && hold.cover(found.encoded_len());
                refused.map_or(Ok(done), |refusal| Err(refusal.into()))
            }
        }
    }

    /// The answer. Call it when a step has returned true.
    pub(super) fn into_answer(self) -> AnswerBody {
        match self {
            ReadWork::Range(scan) => AnswerBody::Range(scan.into_answer()),
            ReadWork::Resolution(resolution) => resolution.into_answer(),
            ReadWork::Piece(_) => unreachable!("a piece is no answer"),
            ReadWork::Preload(_) | ReadWork::History(_) => unreachable!("no call waits for it"),
            ReadWork::HashKv(hash, audience) => AnswerBody::HashKv(hash.finish_for(audience)),
            ReadWork::Hash(hash) => AnswerBody::Hash(hash.finish()),
            ReadWork::CompactionHash(hash, audience) => {
                AnswerBody::HashKv(hash.finish_for(audience))
            }
            ReadWork::HashSlice(_) => unreachable!("no call waits for it"),
            ReadWork::Leases { mut found, hold, .. } => {
                found.finish();
                found.attach(&mut hold.seal());
                AnswerBody::LeaseLeases(found)
            }
            ReadWork::LeaseKeys {
                lease: Lease { id, ttl, granted },
                found: mut keys,
                hold,
                ..
            } => {
                keys.finish();
                keys.attach(&mut hold.seal());
                AnswerBody::LeaseTimeToLive { id, ttl, granted, keys }
            }
        }
    }
}

const LIST_BYTES: usize = 512;

/// Checks the permissions for attached keys. Returns true when all were checked.
fn check_attached(
    snapshot: &Snapshot,
    (reader, id, from): &mut (KeyReader, LeaseId, Bytes),
    budget: &mut Budget,
) -> Result<bool, Rejection> {
    let (mut decision, mut next) = (Ok(()), None);
    machine::attached_from(snapshot, *id, from, &mut |id, key| {
        budget.spend(1, key.len());
        decision = reader.permit(key);
        if decision.is_ok() && !budget.is_spent() {
            return ControlFlow::Continue(());
        }
        next = Some((id, after(key)));
        ControlFlow::Break(())
    });
    decision?;
    let done = next.is_none();
    if let Some((at, key)) = next {
        (*id, *from) = (at, key);
    }
    Ok(done)
}
