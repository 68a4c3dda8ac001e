//! Decisions before a command writes anything: the branches that a transaction takes, and whether
//! each operation in them can be done.
//!
//! Leaves out checks that do not depend on the state. `net` has made them.
//!
//! Laws:
//!  1. All checks read the state before the command, never the command's own changes. So a put with
//!     ignore_value is refused if the key was created by the same transaction.
//!  2. Operations are checked in order, and the first refusal counts. Of a put the lease is checked
//!     before the key, as in etcd.
//!  3. A missing key compares as zeros, and so does a range without a key. Every compare of its
//!     value is false.
//!
//! Worked example: `if value(a) != "x"` is false while "a" does not exist, and `if mod(a) < 1`
//! true.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::ControlFlow;

use crate::api::key_range::{KeyRange, RangeEnd};
use crate::api::rejection::Rejection;
use crate::api::request::{Compare, CompareResult, CompareTarget, Put, Range, Txn, TxnOp};
use crate::id::{LeaseId, RevSub, Revision};
use crate::machine::lease::lease_ttl;
use crate::mvcc::range::after;
use crate::mvcc::{Budget, decode};
use crate::store::{Fault, Row, View};

/// The branches that a transaction takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    /// Whether all compares held.
    pub(crate) succeeded: bool,
    /// The same for each nested transaction of the branch taken, in order.
    pub(crate) nested: Vec<Path>,
}

impl Path {
    /// The branch of `txn` that runs.
    pub(crate) fn branch<'a>(&self, txn: &'a Txn) -> &'a [TxnOp] {
        if self.succeeded { &txn.success } else { &txn.failure }
    }
}

/// The compares of a transaction and of its nested ones while they are evaluated, in their order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Compared {
    known: Vec<bool>,
    /// The compare after the known ones.
    current: Option<Comparison>,
    /// How many known results this walk has used.
    passed: usize,
}

impl Compared {
    /// Evaluates more compares. Returns the path once all results are known. `txn` and the state
    /// must be the same in each call.
    ///
    /// # Errors
    /// A value that cannot be read.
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

/// Checks the operations along `path`.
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

/// Checks a put, in a transaction or alone.
pub(super) fn check_put(view: &dyn View, put: &Put) -> Result<(), Rejection> {
    check_lease(view, put)?;
    check_present(view, put)
}

/// In a transaction a negative revision is not the newest one, as it is in other ranges. It is
/// refused if it is below the compacted revision, which is -1 before the first compaction.
pub(super) fn check_range(view: &dyn View, range: &Range) -> Result<(), Rejection> {
    let mark = view.mark();
    match range.revision {
        0 => Ok(()),
        revision if revision > mark.revision.0 => Err(Rejection::FutureRevision),
        revision if revision < mark.compacted.0 => Err(Rejection::Compacted),
        _ => Ok(()),
    }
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

/// A compare in progress.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    /// The keys that were not examined yet.
    rest: KeyRange,
    /// Whether a living key was found.
    seen: bool,
    /// Whether all keys were examined.
    scanned: bool,
    /// Records of examined keys whose values were not compared yet.
    pending: VecDeque<RevSub>,
}

impl Comparison {
    /// A compare that has examined nothing yet.
    pub(crate) fn new(compare: &Compare) -> Comparison {
        let (rest, pending) = (compare.keys.clone(), VecDeque::new());
        Comparison { rest, seen: false, scanned: false, pending }
    }

    /// Examines some more keys. Returns whether the compare holds, once that is known. `compare`
    /// must be the same in each call.
    pub(crate) fn step(
        &mut self,
        view: &dyn View,
        compare: &Compare,
        budget: &mut Budget,
    ) -> Result<Option<bool>, Fault> {
        if !self.scanned && self.pending.is_empty() && !self.scan_rows(view, compare, budget) {
            return Ok(Some(false));
        }
        // Values are read after the scan, so that `visit` does not read the view that calls it.
        while let (Some(at), CompareTarget::Value(operand)) =
            (self.pending.front(), &compare.target)
        {
            let at = *at;
            if budget.awaits(view, self.pending.make_contiguous()) {
                break;
            }
            let record = view.record(at)?;
            self.pending.pop_front();
            budget.spend(1, record.kv.len());
            if !relates(compare.result, decode(&record)?.value.cmp(operand)) {
                return Ok(Some(false));
            }
            if budget.is_spent() {
                break;
            }
        }
        Ok(match (self.scanned && self.pending.is_empty(), self.seen) {
            (false, _) => None,
            (true, true) => Some(true),
            (true, false) => {
                let zeros = ordering(&MISSING, &compare.target);
                Some(zeros.is_some_and(|ordering| relates(compare.result, ordering)))
            }
        })
    }

    /// Examines some more rows. Returns false if one of them shows that the compare does not hold.
    fn scan_rows(&mut self, view: &dyn View, compare: &Compare, budget: &mut Budget) -> bool {
        if self.rest.end == RangeEnd::Single {
            self.scanned = true;
            budget.spend(1, self.rest.start.len());
            return view.row(&self.rest.start).is_none_or(|row| self.may_hold(&row, compare));
        }
        let batch = budget.keys().min(BATCH);
        let (mut rows, mut bytes, mut all, mut next) = (0, 0, true, None);
        let keys = self.rest.clone();
        view.scan(&keys, &mut |key, row| {
            (rows, bytes) = (rows + 1, bytes + key.len());
            all = self.may_hold(row, compare);
            let full = rows >= batch;
            if full {
                next = Some(after(key));
            }
            if all && !full { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        budget.spend(rows.max(1), bytes);
        match next {
            Some(start) => self.rest.start = start,
            None => self.scanned = true,
        }
        all
    }

    /// Examines a row. Returns false if it shows that the compare does not hold.
    fn may_hold(&mut self, row: &Row, compare: &Compare) -> bool {
        if row.is_tombstone() {
            return true;
        }
        self.seen = true;
        match ordering(row, &compare.target) {
            Some(ordering) => relates(compare.result, ordering),
            None => {
                self.pending.push_back(row.modified);
                true
            }
        }
    }
}

/// Rows examined before their values are compared.
const BATCH: usize = 256;

/// The row that stands for a missing key.
const MISSING: Row = Row {
    modified: RevSub::new(0, 0),
    created: Revision(0),
    version: 0,
    lease: LeaseId::NONE,
    value_len: 0,
};

/// How the row compares with the operand; `None` if that needs the value.
fn ordering(row: &Row, target: &CompareTarget) -> Option<Ordering> {
    Some(match target {
        CompareTarget::Version(operand) => row.version.cmp(operand),
        CompareTarget::Create(operand) => row.created.0.cmp(operand),
        CompareTarget::Mod(operand) => row.modified.main.0.cmp(operand),
        CompareTarget::Lease(operand) => row.lease.0.cmp(operand),
        CompareTarget::Unknown => Ordering::Equal,
        CompareTarget::Value(_) => return None,
    })
}

fn relates(result: CompareResult, ordering: Ordering) -> bool {
    match result {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Unknown => true,
    }
}
