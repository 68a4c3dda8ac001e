//! Finds the version of a key that a read at an older revision sees.
//!
//! Each record links to the previous change of its key, so the search follows these links back from
//! the newest version. A key may have a million later versions. A long search therefore also reads
//! all records forwards from the read's revision. The first change of the key that it meets there
//! links to the wanted version.
//!
//! Law: a search costs about the smaller of two numbers: the later versions of its key, and the
//! changes of all keys between the bound and the key's next change.
//!
//! Worked example: a was put at r2, and then at each revision from r5 to r9000. A read at r3 follows
//! 128 links back. It then reads r4 and r5, and the record r5.0 names r2.0.

use std::ops::ControlFlow;

use super::{Budget, decode};
use crate::id::RevSub;
use crate::store::{Fault, Record, Row, View};

/// The number of links followed between two forward scans, and the most records in one such scan.
const LINKS_PER_LOOK: usize = 128;

/// The bytes after which a forward scan ends.
const LOOK_BYTES: usize = 64 << 10;

/// A resumable search for the version of a key that is visible just before a given change.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct VersionSearch {
    /// The change to continue with; `None` before the first step.
    next: Option<RevSub>,
    /// The first change that no forward scan has read; `None` before the first scan.
    unread: Option<RevSub>,
    links: usize,
}

impl VersionSearch {
    /// The position of the version of `row`'s key that a read strictly below `below` sees.
    /// `Some(None)` if the key did not exist there. `None` if the budget is spent before that is
    /// known.
    ///
    /// Never reads the record of the wanted version, nor a tombstone below `below`, since compaction may
    /// have removed them. A put of version 1 shows that the change before it deleted the key.
    pub(crate) fn visible(
        &mut self,
        view: &dyn View,
        row: &Row,
        below: RevSub,
        budget: &mut Budget,
    ) -> Result<Option<Option<RevSub>>, Fault> {
        if row.modified < below {
            return Ok(Some((!row.is_tombstone()).then_some(row.modified)));
        }
        let mut at = self.next.unwrap_or(row.modified);
        loop {
            if !budget.reaches(view, at) {
                self.next = Some(at);
                return Ok(None);
            }
            let record = view.passed_record(at)?;
            budget.spend(1, record.kv.len());
            let Some(prev) = record.prev else { return Ok(Some(None)) };
            if prev < below {
                let lived = record.tombstone || decode(&record)?.version > 1;
                return Ok(Some(lived.then_some(prev)));
            }
            (at, self.links) = (prev, self.links + 1);
            if self.links.is_multiple_of(LINKS_PER_LOOK) {
                at = self
                    .look_forwards(view, &record, below, budget)
                    .map_or(at, |first| first.min(at));
            }
            if budget.is_spent() {
                self.next = Some(at);
                return Ok(None);
            }
        }
    }

    /// Scans some more records forwards from `below`. Returns the first change that has the same
    /// key as `later`, if the scan reaches one.
    fn look_forwards(
        &mut self,
        view: &dyn View,
        later: &Record,
        below: RevSub,
        budget: &mut Budget,
    ) -> Option<RevSub> {
        let from = self.unread.unwrap_or(below);
        if !budget.may_wait() && from < view.resident() {
            return None;
        }
        let key = decode(later).ok()?.key;
        let (mut records, mut bytes, mut first) = (0, 0, None);
        let read = view.records(from, &mut |record| {
            self.unread = Some(record.at);
            if records == LINKS_PER_LOOK || bytes >= LOOK_BYTES || records > 0 && budget.is_spent()
            {
                return ControlFlow::Break(());
            }
            (records, bytes) = (records + 1, bytes + record.kv.len());
            budget.spend(1, record.kv.len());
            first = decode(record).is_ok_and(|kv| kv.key == key).then_some(record.at);
            if first.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        // The damage may affect only other keys. So give up the forward scan, and keep following
        // the links.
        if read.is_err() {
            self.unread = Some(later.at);
        }
        first
    }
}
