//! Finds and counts the keys of a range, from the rows of the key index.
//!
//! A row describes the newest version of its key. A read at an older revision follows the key's
//! records back from there. Leaves out sorting, and the values of the answer.
//!
//! Worked example: a was put at r2, and b at r3 and r5. A read at r4 takes a from its row. The row
//! of b names r5.0, and that record names r3.0.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Found, Phase, RangeScan, after, index_only_pair, passes_filters, row_kv};
use crate::api::key_range::RangeEnd;
use crate::api::request::SortTarget;
use crate::id::{RevSub, Revision};
use crate::mvcc::{Budget, VersionSearch, decode};
use crate::store::{Fault, Row, View};

/// Most rows read in one scan of the index.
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
    /// Looks up the row of a key whose newest version is read.
    pub(super) fn point(&mut self, view: &dyn View, budget: &mut Budget) {
        let row = view.row(&self.range.keys.start);
        if row.is_some_and(|row| row.modified >= self.below) {
            // The view is newer than the one that the scan began with.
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

    /// Reads rows: as many as the budget allows, but no more than are still needed. A key whose
    /// newest version is visible is found at once, unless a row before it must be examined first.
    fn read_rows(&mut self, view: &dyn View, budget: &mut Budget) {
        let batch = budget.keys().min(SLICE_KEYS);
        let all = self.counting && self.counts_all || self.filters();
        let batch = batch.min(if all { usize::MAX } else { self.wanted() });
        let only_counts = self.counting && (self.range.count_only || self.wanted() == 0);
        let with_keys = self.index_only() && !only_counts;
        let plain = !self.counting && !with_keys && !self.filters();
        if plain {
            let left = (self.count as usize).saturating_sub(self.answered + self.found.len());
            self.found.reserve(batch.min(left));
        }
        let (mut seen, mut bytes, below, rest) = (0, 0, self.below, self.rest.clone());
        let (RangeScan { found, rows, keys, count, .. }, mut last) = (&mut *self, None);
        view.scan(&rest, &mut |key, row| {
            (seen, bytes) = (seen + 1, bytes + key.len());
            if plain && rows.is_empty() && row.modified < below {
                found.extend((!row.is_tombstone()).then(|| Found::newest(key, row, None)));
            } else if only_counts && !row.is_tombstone() && row.created.after() <= below {
                // The key was created before the bound and still exists, so no record is needed.
                *count += 1;
            } else {
                rows.push_back((if only_counts { Bytes::new() } else { keys.copy(key) }, *row));
            }
            if seen < batch {
                return ControlFlow::Continue(());
            }
            last = Some(after(key));
            ControlFlow::Break(())
        });
        budget.spend(seen.max(1), bytes);
        match last {
            Some(start) if self.range.keys.end != RangeEnd::Single => self.rest.start = start,
            _ => self.exhausted = true,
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
            Found::newest(
                &key,
                &row,
                self.index_only().then(|| index_only_pair(&row_kv(&key, &row))),
            )
        } else if self.filters() || self.range.target != SortTarget::Key {
            // The row goes back, so that the step can be repeated on another thread, or after a repair.
            if !budget.reaches(view, at) {
                self.rows.push_front((key, row));
                return Ok(());
            }
            let record = view.record(at).inspect_err(|_| self.rows.push_front((key, row)))?;
            budget.spend(1, record.kv.len());
            let kv = decode(&record)?;
            let (created, version) = (kv.create_revision, kv.version);
            let kv = if self.index_only() { index_only_pair(&kv) } else { kv.encode() };
            Found::older(at, (created, version), Some(kv))
        } else {
            Found::older(at, (Revision(0), 0), None)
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
