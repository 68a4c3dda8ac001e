//! Visits the records that count when a whole store is hashed or copied, by revision and in steps.
//!
//! Laws:
//!  1. Above the compacted revision every record counts, up to the last one asked for.
//!  2. At or below the compacted revision, a record counts if it is its key's live version at a
//!     given revision. So the progress of a member's physical compaction makes no difference.
//!
//! Price: the search for a key's live version goes back from its newest change. If the key has
//! changed since the given revision, the result is cached, because each of its old records needs
//! it. The cache is cleared when its keys reach [`KNOWN_BYTES`].
//!
//! Worked example: "a" was put at r2, r3 and r5, and the store was compacted at r4. r3.0 lives at
//! r4, so r3.0 and r5.0 count.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::id::{RevSub, Revision};
use crate::mvcc::{Budget, VersionSearch, bump, decode};
use crate::store::{Fault, Record, View};

/// Records that are read before the first of them is examined.
const BATCH: usize = 256;

/// The maximum bytes of cached keys, counting 64 extra bytes for each.
const KNOWN_BYTES: usize = 4 << 20;

/// A resumable walk over the records that a hash or a copy includes.
#[derive(Clone, Debug, Default)]
pub struct Kept {
    compacted: Revision,
    /// A record at or below the compacted revision counts only if it is live at this revision.
    alive_at: Revision,
    last: Revision,
    /// Whether deletions at the compacted revision count.
    has_deletions: bool,
    /// The bump records that are not in the batch yet.
    bumps: Vec<Record>,
    next: RevSub,
    read_all: bool,
    batch: VecDeque<Record>,
    /// The search for the living version of the first record's key.
    look: VersionSearch,
    known: BTreeMap<Bytes, Option<RevSub>>,
    known_bytes: usize,
}

impl Kept {
    /// Visits the records up to the revision `last`, in a store that was compacted at `compacted`.
    pub fn new(compacted: Revision, alive_at: Revision, last: Revision) -> Kept {
        Kept { compacted, alive_at, last, ..Kept::default() }
    }

    /// Includes deletions at the compacted revision. No read finds them, but a watch that begins
    /// there reports them.
    #[must_use]
    pub fn with_deletions(self) -> Kept {
        Kept { has_deletions: true, ..self }
    }

    /// Also visits the record that etcd's `--bump-revision` writes. It has no key and no value.
    #[must_use]
    pub fn with_bump(self, view: &dyn View) -> Kept {
        let bumps = bump::records(view).filter(|record| record.at.main <= self.last).collect();
        Kept { bumps, ..self }
    }

    /// Continues until the budget is spent or `visit` breaks. Returns true when every record was
    /// visited. `view` must be the same in each call.
    pub fn each(
        &mut self,
        view: &dyn View,
        budget: &mut Budget,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<bool, Fault> {
        loop {
            while let Some(record) = self.batch.pop_front() {
                let counted = self.counts(view, &record, budget);
                let Ok(Some(counts)) = counted else {
                    self.batch.push_front(record);
                    return counted.map(|_| false);
                };
                if counts && visit(&record).is_break() {
                    return Ok(false);
                }
            }
            if self.read_all || budget.is_spent() {
                return Ok(self.read_all);
            }
            self.read(view, budget).inspect_err(|_| self.read_all = false)?;
        }
    }

    fn read(&mut self, view: &dyn View, budget: &mut Budget) -> Result<(), Fault> {
        self.read_all = true;
        view.records(self.next, &mut |record| {
            if record.at >= self.last.after() {
                return ControlFlow::Break(());
            }
            if budget.is_spent() || self.batch.len() >= BATCH {
                self.read_all = false;
                return ControlFlow::Break(());
            }
            budget.spend(1, record.kv.len());
            self.next = RevSub { sub: record.at.sub + 1, ..record.at };
            self.batch.extend(self.bumps.extract_if(.., |bump| bump.at < record.at));
            self.batch.push_back(record.clone());
            ControlFlow::Continue(())
        })?;
        self.batch.extend(self.bumps.extract_if(.., |_| self.read_all));
        Ok(())
    }

    /// Whether a record is included; `None` if the budget runs out before that is known.
    fn counts(
        &mut self,
        view: &dyn View,
        record: &Record,
        budget: &mut Budget,
    ) -> Result<Option<bool>, Fault> {
        if record.at.main > self.compacted || record.kv.is_empty() {
            return Ok(Some(true));
        }
        if record.tombstone {
            return Ok(Some(self.has_deletions && record.at.main == self.compacted));
        }
        let key = decode(record)?.key;
        let Some(row) = view.row(key) else { return Ok(Some(false)) };
        if let Some(alive) = self.known.get(key) {
            return Ok(Some(*alive == Some(record.at)));
        }
        let below = self.alive_at.after();
        let Some(alive) = self.look.visible(view, &row, below, budget)? else { return Ok(None) };
        self.look = VersionSearch::default();
        if row.modified >= below {
            self.remember(key, alive);
        }
        Ok(Some(alive == Some(record.at)))
    }

    fn remember(&mut self, key: &[u8], alive: Option<RevSub>) {
        self.known_bytes += key.len() + 64;
        if self.known_bytes > KNOWN_BYTES {
            self.known.clear();
            self.known_bytes = 0;
        }
        self.known.insert(Bytes::copy_from_slice(key), alive);
    }
}
