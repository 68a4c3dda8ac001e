//! Transactions: choose the branches, check their operations, then run them; all at one revision.
//!
//! Leaves out refusals that come before the log (too many operations, keys written twice), and the
//! evaluation of ranges, which the edge does with the bound recorded here.
//!
//! Laws:
//!  1. First all compares on the path are evaluated, on the state before the transaction, with
//!     those of nested transactions. Then the operations on the path are checked. Only then is
//!     anything written.
//!  2. Any failing check refuses the whole transaction.
//!  3. A range sees the changes made before it in the same transaction, and no later ones.
//!  4. An operation finds the earlier changes of its keys in the store, because these were absorbed
//!     after an earlier step.
//!
//! Worked example: `if version(a) = 0 then put a 1; range a; del b else …` on an empty store at r1
//! writes a at r2.0, answers the range as "below r2.1", and deletes nothing.

use crate::api::request::{Txn, TxnOp};
use crate::api::response::{OpDone, TxnDone};
use crate::machine::delete::Deletion;
use crate::machine::draft::Draft;
use crate::machine::precheck::{self, Compared, Path};
use crate::machine::put;
use crate::mvcc::{Budget, ReadError};

#[derive(Clone, Debug)]
pub(super) enum TxnTask {
    /// Its compares are being evaluated.
    Deciding(Compared),
    /// Its path is checked, and its operations are carried out.
    Running(Run),
}

impl TxnTask {
    pub(super) fn new() -> TxnTask {
        TxnTask::Deciding(Compared::default())
    }

    /// Does one step. Returns the result after the last one.
    pub(super) fn step(
        &mut self,
        draft: &mut Draft<'_>,
        request: &Txn,
        budget: &mut Budget,
    ) -> Result<Option<TxnDone>, ReadError> {
        if let TxnTask::Deciding(compared) = self {
            let Some(path) = compared.path(draft.view(), request, budget)? else { return Ok(None) };
            precheck::check(draft.view(), request, &path)?;
            *self = TxnTask::Running(Run { path, levels: vec![Level::default()], deletion: None });
        }
        match self {
            TxnTask::Running(run) => run.step(draft, request, budget),
            TxnTask::Deciding(_) => unreachable!("it was decided just now"),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Run {
    path: Path,
    /// The progress of the outermost transaction, and of each nested one down to the current operation.
    levels: Vec<Level>,
    deletion: Option<Deletion>,
}

/// The progress of one transaction, nested or not.
#[derive(Clone, Debug, Default)]
struct Level {
    /// Number of nested transactions that are done.
    nested: usize,
    ops: Vec<OpDone>,
}

impl Run {
    fn step(
        &mut self,
        draft: &mut Draft<'_>,
        request: &Txn,
        budget: &mut Budget,
    ) -> Result<Option<TxnDone>, ReadError> {
        loop {
            let (branch, succeeded) = self.place(request);
            let level = self.levels.last_mut().expect("a run ends with its last level");
            let Some(op) = branch.get(level.ops.len()) else {
                let ops = std::mem::take(&mut level.ops);
                let done = TxnDone { succeeded, ops };
                self.levels.pop();
                let Some(parent) = self.levels.last_mut() else { return Ok(Some(done)) };
                parent.nested += 1;
                parent.ops.push(OpDone::Txn(done));
                continue;
            };
            if matches!(op, TxnOp::Put(_) | TxnOp::DeleteRange(_)) && !draft.is_empty() {
                return Ok(None); // store earlier changes first (law 4)
            }
            let done = match op {
                TxnOp::Range(range) => OpDone::Range {
                    revision: draft.revision(),
                    below: draft.below(),
                    range: range.clone(),
                },
                TxnOp::Put(request) if put::awaits_value(draft, request, budget) => {
                    return Ok(None);
                }
                TxnOp::Put(request) => {
                    budget.spend(1, 0);
                    let done = put::put(draft, request, budget)?;
                    OpDone::Put(draft.revision(), done)
                }
                TxnOp::DeleteRange(request) => {
                    let deletion = self.deletion.get_or_insert_with(|| Deletion::new(request));
                    let Some(done) = deletion.step(draft, request, budget) else { return Ok(None) };
                    self.deletion = None;
                    OpDone::DeleteRange(draft.revision(), done)
                }
                TxnOp::Txn(_) => {
                    self.levels.push(Level::default());
                    continue;
                }
            };
            let ops = &mut self.levels.last_mut().expect("as above").ops;
            ops.reserve_exact(branch.len() - ops.len());
            ops.push(done);
        }
    }

    /// The branch that is being run, and whether its compares held.
    fn place<'t>(&self, request: &'t Txn) -> (&'t [TxnOp], bool) {
        let (mut txn, mut path) = (request, &self.path);
        for level in &self.levels[..self.levels.len() - 1] {
            let TxnOp::Txn(child) = &path.branch(txn)[level.ops.len()] else {
                unreachable!("a level above another stands at a nested transaction")
            };
            (txn, path) = (child, &path.nested[level.nested]);
        }
        (path.branch(txn), path.succeeded)
    }
}
