//! Finds and counts the keys of a range, from the rows of the key index.
//!
//! A row describes the newest version of its key. A read at an older revision follows the key's
//! records back from there. Leaves out sorting, and the values of the answer.
//!
//! Law: at the newest revision, a run of deleted keys costs at most one batch of rows and one
//! look-up.
//!
//! Worked example: a was put at r2, and b at r3 and r5. A read at r4 takes a from its row. The row
//! of b names r5.0, and that record names r3.0.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Found, Phase, RangeScan, after, has_filters, limit_of, passes_filters, row_kv};
use crate::api::key_range::{KeyRange, RangeEnd};
use crate::api::request::{Range, SortOrder, SortTarget};
use crate::id::{RevSub, Revision};
use crate::mvcc::{Budget, VersionSearch, decode};
use crate::store::{Fault, Row, View};

/// The maximum number of rows read in one scan of the index.
const SLICE_KEYS: usize = 1024;

/// A version of a key that the scan has reached.
struct Version {
    /// The key. It is empty if the scan only counts.
    key: Bytes,
    /// The row of the key's newest version.
    row: Row,
    at: RevSub,
}

impl RangeScan {
    /// Looks up the row of a single key, for a read of its newest version.
    pub(super) fn point(&mut self, view: &dyn View, budget: &mut Budget) {
        let row = view.row(&self.range.keys.start);
        if row.is_some_and(|row| row.modified >= self.below) {
            // The key has changed since the scan began, so search for its older version.
            (self.counting, self.phase) = (true, Phase::Scan);
            return;
        }
        budget.spend(1, 0);
        if let Some(row) = row.filter(|row| !row.is_tombstone()) {
            self.count = 1;
            self.found.push(Found::newest(&self.range.keys.start, &row, None));
        }
        (self.scanned, self.phase) = (true, Phase::NextBatch(0));
    }

    /// Examines the rows that were read, or reads more. It cannot stop early if it must count.
    pub(super) fn scan(&mut self, view: &dyn View, budget: &mut Budget) -> Result<(), Fault> {
        if self.rows.is_empty() {
            self.read_rows(view, budget);
            self.is_prefetched = false;
        }
        if budget.may_wait() && !std::mem::replace(&mut self.is_prefetched, true) {
            let newer =
                self.rows.iter().map(|(_, row)| row.modified).filter(|at| *at >= self.below);
            view.prefetch(&newer.collect::<Vec<_>>());
        }
        while let Some((_, row)) = self.rows.front() {
            let Some(seen) = self.look.visible(view, row, self.below, budget)? else {
                return Ok(());
            };
            self.look = VersionSearch::default();
            let (key, row) = self.rows.pop_front().expect("there is a front");
            if let Some(at) = seen {
                self.consider(view, Version { key, row, at }, budget)?;
            }
            if budget.is_spent() && !self.rows.is_empty() {
                return Ok(());
            }
        }
        self.scanned = self.exhausted || !(self.counting && self.counts_all) && self.wanted() == 0;
        if self.scanned || self.found.len() >= self.batch_keys && self.in_order() {
            self.found_some();
        }
        Ok(())
    }

    /// Reads as many rows as the budget allows, but no more than are still needed. A key whose newest
    /// version is visible goes straight into `found`, unless an earlier row still waits to be examined.
    fn read_rows(&mut self, view: &dyn View, budget: &mut Budget) {
        let batch = budget.keys().min(SLICE_KEYS);
        let only_counts = self.counting && (self.range.count_only || self.wanted() == 0);
        let filters = has_filters(&self.range);
        let needed = if only_counts || filters { batch } else { self.wanted().min(batch) };
        let plain = !self.counting && !self.index_only() && !filters;
        if plain {
            let left = (self.count as usize).saturating_sub(self.answered + self.found.len());
            self.found.reserve(needed.min(left));
        }
        let (mut seen, mut taken, mut bytes, mut is_deleted) = (0, 0, 0, false);
        let (below, rest) = (self.below, self.rest.clone());
        let (RangeScan { found, rows, keys, count, .. }, mut next) = (&mut *self, None);
        view.scan(&rest, &mut |key, row| {
            (seen, bytes) = (seen + 1, bytes + key.len());
            is_deleted = row.is_tombstone() && row.modified < below;
            if !is_deleted {
                taken += 1;
                if plain && rows.is_empty() && row.modified < below {
                    found.push(Found::newest(key, row, None));
                } else if only_counts && !row.is_tombstone() && row.created.after() <= below {
                    // The key was created before the bound and still exists, so no record is needed.
                    *count += 1;
                } else {
                    rows.push_back((if only_counts { Bytes::new() } else { keys.copy(key) }, *row));
                }
            }
            if seen < batch && taken < needed {
                return ControlFlow::Continue(());
            }
            next = Some(after(key));
            ControlFlow::Break(())
        });
        budget.spend(seen.max(1), bytes);
        let mut next = next.filter(|_| rest.end != RangeEnd::Single);
        // Let the index skip a run of deleted keys. A read of an older revision must not: it may
        // see them.
        if is_deleted && below >= view.mark().revision.after() {
            next = next.and_then(|start| view.nth_key(&KeyRange { start, ..rest }, 0));
        }
        match next {
            Some(start) => self.rest.start = start,
            None => self.exhausted = true,
        }
    }

    /// Takes the version of a key at `at`, unless enough keys were found.
    fn consider(
        &mut self,
        view: &dyn View,
        Version { key, row, at }: Version,
        budget: &mut Budget,
    ) -> Result<(), Fault> {
        if self.range.count_only || self.wanted() == 0 {
            self.count += i64::from(self.counting);
            return Ok(());
        }
        let found = if at == row.modified {
            Found::newest(&key, &row, self.index_only().then(|| row_kv(&key, &row).encode()))
        } else if has_filters(&self.range) || self.range.target != SortTarget::Key {
            // Put the row back, so that the step can be repeated on another thread, or after a repair.
            if !budget.reaches(view, at) {
                self.rows.push_front((key, row));
                return Ok(());
            }
            let record = view.record(at).inspect_err(|_| self.rows.push_front((key, row)))?;
            budget.spend(1, record.kv.len());
            let kv = decode(&record)?;
            let (created, version) = (kv.create_revision, kv.version);
            let kv = if self.index_only() { kv.without_value().encode() } else { kv.encode() };
            Found::older(at, created, version, Some(kv))
        } else {
            Found::older(at, Revision(0), 0, None)
        };
        self.count += i64::from(self.counting);
        if self.passes(&found) {
            self.loose += found.weight();
            self.found.push(found);
        }
        Ok(())
    }

    fn passes(&self, found: &Found) -> bool {
        passes_filters(&self.range, found.at.main, found.created)
    }
}

/// The part of a range with `count` keys that a read of the newest revision must examine. A
/// descending read with a limit needs only the last keys.
pub(super) fn last_keys(view: &dyn View, range: &Range, count: i64) -> KeyRange {
    let descends = range.target == SortTarget::Key && range.order == SortOrder::Descend;
    let limit = limit_of(range).filter(|_| descends && !has_filters(range));
    let passed = limit.and_then(|limit| (count as u64).checked_sub(limit as u64 + 1));
    let start = passed.and_then(|passed| view.nth_key(&range.keys, passed));
    KeyRange { start: start.unwrap_or_else(|| range.keys.start.clone()), ..range.keys.clone() }
}
