//! Decisions before a command writes anything: the branches that a transaction takes, and whether
//! each operation in them can be done.
//!
//! Leaves out checks that do not depend on the state. `net` has made them.
//!
//! Laws:
//!  1. All checks read the state before the command, never the command's own changes. So a put with
//!     ignore_value is refused if the key was created by the same transaction.
//!  2. Operations are checked in order, and the first refusal counts. For a put, the lease is
//!     checked before the key, as in etcd.

use crate::api::rejection::Rejection;
use crate::api::request::{Compare, Put, Txn, TxnOp};
use crate::id::LeaseId;
use crate::machine::lease::lease_ttl;
use crate::mvcc::comparison::Comparison;
use crate::mvcc::{Budget, check_range};
use crate::store::{Fault, View};

/// The branches that a transaction takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) succeeded: bool,
    /// The path of each nested transaction in the branch taken, in order.
    pub(crate) nested: Vec<Path>,
}

impl Path {
    pub(crate) fn branch<'a>(&self, txn: &'a Txn) -> &'a [TxnOp] {
        if self.succeeded { &txn.success } else { &txn.failure }
    }
}

/// The progress of evaluating the compares of a transaction and of its nested ones, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Compared {
    known: Vec<bool>,
    /// The compare being evaluated, which follows those in `known`.
    current: Option<Comparison>,
    /// How many results in `known` the current walk through the transaction has used.
    passed: usize,
}

impl Compared {
    /// Evaluates more compares. Returns the path once all results are known. `txn` and the state
    /// must be the same in each call.
    pub(crate) fn path(
        &mut self,
        view: &dyn View,
        txn: &Txn,
        budget: &mut Budget,
    ) -> Result<Option<Path>, Fault> {
        self.passed = 0;
        self.walk(view, txn, budget)
    }

    fn walk(
        &mut self,
        view: &dyn View,
        txn: &Txn,
        budget: &mut Budget,
    ) -> Result<Option<Path>, Fault> {
        let mut succeeded = true;
        for compare in &txn.compares {
            let Some(holds) = self.holds(view, compare, budget)? else { return Ok(None) };
            succeeded = holds;
            if !holds {
                break;
            }
        }
        let mut path = Path { succeeded, nested: Vec::new() };
        for op in path.branch(txn) {
            if let TxnOp::Txn(child) = op {
                let Some(child) = self.walk(view, child, budget)? else { return Ok(None) };
                path.nested.push(child);
            }
        }
        Ok(Some(path))
    }

    fn holds(
        &mut self,
        view: &dyn View,
        compare: &Compare,
        budget: &mut Budget,
    ) -> Result<Option<bool>, Fault> {
        if let Some(holds) = self.known.get(self.passed).copied() {
            self.passed += 1;
            return Ok(Some(holds));
        }
        let mut comparison = self.current.take().unwrap_or_else(|| Comparison::new(compare));
        loop {
            if let Some(holds) = comparison.step(view, compare, budget)? {
                self.known.push(holds);
                self.passed += 1;
                return Ok(Some(holds));
            }
            if budget.is_spent() {
                self.current = Some(comparison);
                return Ok(None);
            }
        }
    }
}

pub(crate) fn check(view: &dyn View, txn: &Txn, path: &Path) -> Result<(), Rejection> {
    let mut nested = path.nested.iter();
    for op in path.branch(txn) {
        match op {
            TxnOp::Range(range) => check_range(view, range)?,
            TxnOp::Put(put) => check_put(view, put)?,
            TxnOp::DeleteRange(_) => {}
            TxnOp::Txn(child) => {
                let path = nested.next().expect("a path has one child for each nested transaction");
                check(view, child, path)?;
            }
        }
    }
    Ok(())
}

pub(super) fn check_put(view: &dyn View, put: &Put) -> Result<(), Rejection> {
    check_lease(view, put)?;
    check_present(view, put)
}

fn check_present(view: &dyn View, put: &Put) -> Result<(), Rejection> {
    let needed = put.ignore_value || put.ignore_lease;
    let missing = || view.row(&put.key).is_none_or(|row| row.is_tombstone());
    if needed && missing() { Err(Rejection::KeyNotFound) } else { Ok(()) }
}

fn check_lease(view: &dyn View, put: &Put) -> Result<(), Rejection> {
    let unknown = put.lease != LeaseId::NONE && lease_ttl(view, put.lease).is_none();
    if unknown { Err(Rejection::LeaseNotFound) } else { Ok(()) }
}
