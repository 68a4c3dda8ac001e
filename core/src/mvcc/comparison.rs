//! Evaluates one compare of a transaction, in steps.
//!
//! Law: a missing key compares as if its version, revisions and lease were 0, and so does a range
//! without a key. Every compare of a missing key's value is false.
//!
//! Worked example: `if value(a) != "x"` is false while "a" does not exist, and `if mod(a) < 1`
//! true.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::ControlFlow;

use crate::api::key_range::{KeyRange, RangeEnd};
use crate::api::request::{Compare, CompareResult, CompareTarget};
use crate::id::{LeaseId, RevSub, Revision};
use crate::mvcc::range::after;
use crate::mvcc::{Budget, decode};
use crate::store::{Fault, Row, View};

#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    /// The keys that were not examined yet.
    rest: KeyRange,
    /// Whether a living key was found.
    seen: bool,
    scanned: bool,
    /// Records of examined keys whose values were not compared yet.
    pending: VecDeque<RevSub>,
}

impl Comparison {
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
        // Values are read after the scan, so that the scan's callback does not re-enter the view.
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
