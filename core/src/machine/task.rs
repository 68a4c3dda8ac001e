//! A command in progress, which can stop between two of its steps.
//!
//! A step drafts some changes, which the store absorbs before the next step. The command stops when
//! its budget is spent, and a later turn continues it. Its state is not published before the last
//! step. Only commands that may touch very many keys have several steps.
//!
//! Laws:
//!  1. It makes no difference where a command was stopped: its answer, its changes, their order and
//!     the digest are the same.
//!  2. Every step makes progress. With a spent budget it does the minimum of work. The exception: a
//!     step whose budget allows no waiting may pause until a value is read from the disk.
//!
//! Worked example: DeleteRange of "a" to "c" in slices of one key. The steps write the tombstone
//! r4.0, write the tombstone r4.1, and find nothing more: two keys are deleted. Until the end
//! readers have the snapshot of r3.

use crate::api::key_range::RangeEnd;
use crate::api::request::{Compare, CompareTarget, DeleteRange, Op, Put, Txn, TxnOp};
use crate::api::response::Body;
use crate::id::RevSub;
use crate::machine::delete::{DELETION_KEYS, Deletion};
use crate::machine::draft::Draft;
use crate::machine::lease::Revocation;
use crate::machine::ledger::Delta;
use crate::machine::put;
use crate::machine::txn::TxnTask;
use crate::mvcc::{Budget, ReadError};

#[derive(Clone, Debug)]
pub(super) struct Task {
    work: Work,
    /// The position of the next change of a key; `None` before the first step.
    pub(super) next: Option<RevSub>,
    /// The bytes that the changes so far add to the quota.
    pub(super) delta: Delta,
}

/// The maximum cost of an operation, in keys of the turn's budget; `None` if that depends on the state.
pub(crate) fn keys_max(op: &Op) -> Option<usize> {
    match op {
        Op::DeleteRange(request) => deletion_max(request),
        Op::Txn(request) => txn_max(request),
        Op::LeaseRevoke { .. } | Op::LeaseExpire { .. } | Op::Compact { .. } => None,
        Op::LeaseCheckpoint(notes) => Some(1 + notes.len()),
        Op::Put(request) => put_max(request),
        _ => Some(1),
    }
}

/// The cost of a put. `None` with `ignore_value`, because the old value may be long.
fn put_max(request: &Put) -> Option<usize> {
    (!request.ignore_value).then_some(1)
}

fn deletion_max(request: &DeleteRange) -> Option<usize> {
    (request.keys.end == RangeEnd::Single).then_some(2 * DELETION_KEYS)
}

fn txn_max(txn: &Txn) -> Option<usize> {
    let is_long = |compare: &Compare| {
        compare.keys.end != RangeEnd::Single || matches!(compare.target, CompareTarget::Value(_))
    };
    if txn.compares.iter().any(is_long) {
        return None;
    }
    let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
        TxnOp::Range(_) => Some(1),
        TxnOp::Put(request) => put_max(request),
        TxnOp::DeleteRange(request) => deletion_max(request),
        TxnOp::Txn(child) => txn_max(child),
    });
    ops.sum::<Option<usize>>().map(|ops| ops + 2 * txn.compares.len())
}

#[derive(Clone, Debug)]
enum Work {
    Whole,
    DeleteRange(Deletion),
    LeaseRevoke(Revocation),
    Txn(TxnTask),
}

impl Task {
    pub(super) fn new(op: &Op) -> Task {
        let work = match op {
            Op::DeleteRange(request) => Work::DeleteRange(Deletion::new(request)),
            Op::LeaseRevoke { .. } => Work::LeaseRevoke(Revocation::default()),
            Op::LeaseExpire { granted, .. } => Work::LeaseRevoke(Revocation::of(*granted)),
            Op::Txn(_) => Work::Txn(TxnTask::new()),
            _ => Work::Whole,
        };
        Task { work, next: None, delta: Delta::default() }
    }

    /// Does one step. Returns the answer after the last one. `op` must be the same in each call.
    ///
    /// # Errors
    /// A refusal, before anything is written, or a store that cannot be read.
    pub(super) fn step(
        &mut self,
        draft: &mut Draft<'_>,
        op: &Op,
        budget: &mut Budget,
    ) -> Result<Option<Body>, ReadError> {
        match (&mut self.work, op) {
            (Work::DeleteRange(deletion), Op::DeleteRange(request)) => {
                Ok(deletion.step(draft, request, budget).map(Body::DeleteRange))
            }
            (
                Work::LeaseRevoke(revocation),
                Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. },
            ) => {
                let done = revocation.step(draft, *id, budget)?;
                Ok(done.then_some(Body::LeaseRevoke))
            }
            (Work::Txn(txn), Op::Txn(request)) => {
                Ok(txn.step(draft, request, budget)?.map(Body::Txn))
            }
            (_, Op::Put(request)) if put::awaits_value(draft, request, budget) => Ok(None),
            _ => super::decide(draft, op, budget).map(Some),
        }
    }
}
