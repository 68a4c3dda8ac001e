//! The revisions that a cluster has skipped, because an earlier history may have given them out
//! ([`crate::machine::raise`]).
//!
//! ```text
//! Table::Meta  "skipped" → (first skipped revision, first revision of the new history) *
//!
//! Each number has 8 bytes, big-endian. An empty range follows a range that has changes.
//! ```
//!
//! Laws:
//!  1. A request that names a skipped revision is refused as compacted. Its client has seen
//!     another history, and must read its keys again.
//!  2. That refusal comes before the request is proposed. So a member that does not know the row
//!     applies each entry as the others do.
//!  3. A skipped range has changes if it begins with doubtful revisions. A watch that would get their
//!     events is refused, too.
//!
//! Worked example: a snapshot of r7 is restored, and the cluster goes on at r5000. Reads of r7 and
//! r5000 find the same keys. A watch from r8 ends with the compacted revision r5000.

use std::ops::Range;

use bytes::{Buf, Bytes};

use crate::api::rejection::Rejection;
use crate::api::request::{Op, Txn, TxnOp};
use crate::id::Revision;
use crate::store::{Table, View};

pub(crate) const KEY: &[u8] = b"skipped";

/// The skipped ranges, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Skipped(pub Vec<Range<Revision>>);

impl Skipped {
    pub fn load(view: &dyn View) -> Skipped {
        let mut row = view.table(Table::Meta, KEY).unwrap_or_default();
        let mut next = || row.try_get_i64().ok().map(Revision);
        Skipped(std::iter::from_fn(|| Some(next()?..next()?)).collect())
    }

    /// The row, without the ranges that a compaction has passed.
    pub(crate) fn row(&self, compacted: Revision) -> Bytes {
        let needed = self.0.iter().filter(|range| range.end > compacted);
        needed
            .flat_map(|range| [range.start, range.end])
            .flat_map(|it| it.0.to_be_bytes())
            .collect()
    }

    /// If `revision` was skipped, the first revision of the history that followed.
    pub fn first_after(&self, revision: Revision) -> Option<Revision> {
        self.0.iter().find(|range| range.contains(&revision)).map(|range| range.end)
    }

    /// If a watch from `start` must be refused, the first revision from which one works (laws 1 and 3).
    pub(crate) fn first_watchable(&self, start: Revision) -> Option<Revision> {
        let refuses = |range: &&Range<Revision>| {
            range.contains(&start) || range.is_empty() && start < range.end
        };
        self.0.iter().rfind(refuses).map(|range| range.end)
    }

    /// Whether a history begins with `revision`. No change has that revision.
    pub(crate) fn is_first(&self, revision: Revision) -> bool {
        self.0.iter().any(|range| range.end == revision)
    }

    /// Whether a command names a skipped revision. Both branches of a transaction count.
    pub(crate) fn is_named_by(&self, op: &Op) -> bool {
        match op {
            _ if self.0.is_empty() => false,
            Op::Compact { revision } => self.first_after(*revision).is_some(),
            Op::Txn(txn) => self.is_read_by(txn),
            _ => false,
        }
    }

    fn is_read_by(&self, txn: &Txn) -> bool {
        txn.success.iter().chain(&txn.failure).any(|op| match op {
            TxnOp::Range(range) => self.first_after(Revision(range.revision)).is_some(),
            TxnOp::Txn(inner) => self.is_read_by(inner),
            TxnOp::Put(_) | TxnOp::DeleteRange(_) => false,
        })
    }
}

/// Refuses a read at a skipped revision (law 1).
pub(crate) fn check(view: &dyn View, revision: i64) -> Result<(), Rejection> {
    match revision > 0 && Skipped::load(view).first_after(Revision(revision)).is_some() {
        true => Err(Rejection::Compacted),
        false => Ok(()),
    }
}
