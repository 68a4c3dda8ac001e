//! Begins a new history above every revision that an earlier history may have given out.
//!
//! A restore or a forced start loses the newest writes, and clients still know their revisions. The
//! new cluster therefore *raises* its revision in a log entry, before it serves. It skips the
//! revisions in between ([`crate::mvcc::skipped`]).
//!
//! ```text
//! Table::Meta  "raise" → the highest revision of the archive, or 0 (8 bytes, big-endian)
//! ```
//!
//! A restore writes this row, and the first leader proposes the raise. So members that were restored
//! one by one agree. A forced start appends the raise itself.
//!
//! The new history begins at a figure from the clock, which grows by 100,000 a second. No snapshot
//! knows of the histories that came after it, but the clock does.
//!
//! Laws:
//!  1. If no history has made more than 100,000 revisions a second since it began, and the clocks are
//!     right, then no revision is above the clock's figure.
//!  2. A history begins exactly at that figure, if the figure is above all known revisions. Any
//!     margin would break law 1 for the next restore.
//!  3. Otherwise the clock proves nothing, and the history begins 10^9 above the known revisions.
//!
//! Price: the figure needs more than 32 bits. It has at most 14 digits until the year 2057.
//!
//! Worked example: a snapshot of r7 is restored ten seconds after 2026 has begun. The cluster goes on
//! at r100001000000. A second restore of it, a minute later, goes on at r100007000000.

use bytes::{Buf, Bytes};

use super::draft::Draft;
use crate::api::request::Raise;
use crate::id::Revision;
use crate::mvcc::skipped::{self, Skipped};
use crate::store::{Batch, Change, Store, Table, View};

const KEY: &[u8] = b"raise";

/// The start of 2026, in milliseconds since 1970. An earlier time comes from a wrong clock.
const CLOCK_BEGINS_MS: u64 = 1_767_225_600_000;

/// The figure at that time. It is above the revisions that a cluster reaches by writing.
const CLOCK_FIRST: i64 = 100_000_000_000;

const REVISIONS_PER_MS: i64 = 100;

/// The number that etcd's documentation recommends for `--bump-revision`.
const MARGIN: i64 = 1_000_000_000;

/// Marks a restored state, so that its first leader raises the revision. `archived` is the highest
/// revision of the archive that the state comes from, or 0.
pub fn owe(store: &mut dyn Store, archived: Revision) {
    let mut batch = Batch::new(store.mark());
    let (key, value) = (Bytes::from_static(KEY), Bytes::copy_from_slice(&archived.0.to_be_bytes()));
    batch.push(Change::Set { table: Table::Meta, key, value });
    store.absorb(&mut batch);
}

/// The raise that a restored state still needs, without a time. `archived` may differ between
/// members, so applying an entry never reads it.
pub fn owed(view: &dyn View) -> Option<Raise> {
    let archived = Revision(view.table(Table::Meta, KEY)?.try_get_i64().ok()?);
    Some(Raise { only_at: Some(view.mark().revision), archived, unix_ms: 0 })
}

/// The first revision of the history that follows a state at `revision`. `None` if no larger
/// revision exists.
pub fn first_revision(raise: &Raise, revision: Revision) -> Option<Revision> {
    let known = revision.max(raise.archived).0;
    let by_clock = figure_of(raise.unix_ms).filter(|figure| *figure > known);
    by_clock.or(known.checked_add(MARGIN)).filter(|first| *first < i64::MAX - MARGIN).map(Revision)
}

fn figure_of(unix_ms: u64) -> Option<i64> {
    let elapsed = i64::try_from(unix_ms.checked_sub(CLOCK_BEGINS_MS)?).ok()?;
    elapsed.checked_mul(REVISIONS_PER_MS)?.checked_add(CLOCK_FIRST)
}

pub(super) fn perform(draft: &mut Draft<'_>, raise: &Raise) {
    let mark = draft.view().mark();
    if raise.only_at.is_some_and(|revision| revision != mark.revision) {
        return;
    }
    draft.clear(Table::Meta, Bytes::from_static(KEY));
    let Some(first) = first_revision(raise, mark.revision) else { return };
    let mut skipped = Skipped::load(draft.view());
    skipped.0.push(mark.revision.next()..first);
    draft.set(Table::Meta, Bytes::from_static(skipped::KEY), skipped.row(mark.compacted));
    draft.set_revision(first);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::request::Op;
    use crate::entry::command::Command;
    use crate::id::{Incarnation, MemberId, Position};
    use crate::limits::Limits;
    use crate::machine::{Applied, Machine};
    use crate::mvcc::memory_store::MemoryStore;

    fn first(revision: i64, archived: i64, unix_ms: u64) -> Option<i64> {
        let raise = Raise { only_at: None, archived: Revision(archived), unix_ms };
        first_revision(&raise, Revision(revision)).map(|first| first.0)
    }

    #[test]
    fn a_history_begins_at_the_clock_or_else_well_above_what_is_known() {
        let (now, figure) = (CLOCK_BEGINS_MS + 10_000, 100_001_000_000);
        assert_eq!(first(7, 0, now), Some(figure));
        assert_eq!(first(figure - 1, 0, now), Some(figure), "no margin (law 2)");
        assert_eq!(first(figure, 0, now), Some(figure + MARGIN));
        assert_eq!(first(7, figure + 5, now), Some(figure + 5 + MARGIN));
        assert_eq!(first(7, 60, CLOCK_BEGINS_MS - 1), Some(60 + MARGIN));
        assert_eq!(first(7, 0, u64::MAX), Some(7 + MARGIN));
        assert_eq!(first(i64::MAX - MARGIN, 0, now), None);
    }

    #[test]
    fn the_figure_has_14_digits_until_2057() {
        let first_of_2057 = 2_745_532_800_000;
        assert_eq!(figure_of(first_of_2057).map(i64::ilog10), Some(13));
    }

    #[test]
    fn a_restored_state_is_raised_once_although_two_leaders_propose_it() {
        let mut store = MemoryStore::default();
        owe(&mut store, Revision(60));
        let raise = owed(&store).expect("it was just written");
        let mut machine = Machine::load(&Limits::default(), &store);
        for (index, unix_ms) in [(1, 0), (2, CLOCK_BEGINS_MS)] {
            let op = Op::Raise(Raise { unix_ms, ..raise });
            let command = Command::own(MemberId(1), Incarnation(1), op);
            let at = Position::new(index, 1);
            machine.apply(at, &command, &mut store, &mut Applied::default()).expect("no disk");
        }
        let first = Revision(60 + MARGIN);
        assert_eq!((store.mark().revision, owed(&store)), (first, None));
        let after = |revision| Skipped::load(&store).first_after(Revision(revision));
        assert_eq!([1, 2, first.0 - 1, first.0].map(after), [None, Some(first), Some(first), None]);
    }
}
