//! Begins a new history above every revision that an earlier history may have given out.
//!
//! A restore, a forced start or a start from a copy loses the newest writes, and clients still know their revisions. The
//! new cluster therefore *raises* its revision in a log entry, before it serves. It skips the
//! revisions in between ([`crate::mvcc::skipped`]).
//!
//! ```text
//! Table::Meta  "raise" → the fields `archived` and `doubtful` of the raise (8 bytes each, big-endian)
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
//!  4. Uncommitted entries stay, because they may be acknowledged. But another leader may have given
//!     their revisions to other writes. These *doubtful* revisions count as skipped, too. The raise puts
//!     their keys again, so that no compare of a modification revision matches a write of the other
//!     leader. A key keeps its creation revision, because that orders the holders of a lock.
//!
//! Price: the figure needs more than 32 bits. It has at most 14 digits until the year 2057. A key that
//! is put again gets another version, although its write may have been committed.
//!
//! Worked example: a snapshot of r7 is restored ten seconds after 2026 has begun. The cluster goes on
//! at r100001000000. A second restore of it, a minute later, goes on at r100007000000.

use std::ops::ControlFlow;

use bytes::{Buf, Bytes};

use super::draft::{Draft, Written};
use crate::api::kv::KeyValue;
use crate::api::request::{Op, Raise};
use crate::entry::command::Command;
use crate::entry::{Entry, HardState, codec};
use crate::id::{MemberId, Revision};
use crate::mvcc::bump;
use crate::mvcc::skipped::{self, Skipped};
use crate::store::{Batch, Change, Fault, Row, Store, Table, View};

const KEY: &[u8] = b"raise";

/// The start of 2026, in milliseconds since 1970. An earlier time comes from a wrong clock.
const CLOCK_BEGINS_MS: u64 = 1_767_225_600_000;

/// The figure at that time. It is above the revisions that a cluster reaches by writing.
const CLOCK_FIRST: i64 = 100_000_000_000;

const REVISIONS_PER_MS: i64 = 100;

/// The number that etcd's documentation recommends for `--bump-revision`.
const MARGIN: i64 = 1_000_000_000;

/// Marks a restored state, so that its first leader raises the revision. [`Raise`] explains the numbers.
pub fn owe(store: &mut dyn Store, archived: Revision, doubtful: u64) {
    let mut batch = Batch::new(store.mark());
    let value = [archived.0.to_be_bytes(), doubtful.to_be_bytes()].concat().into();
    batch.push(Change::Set { table: Table::Meta, key: Bytes::from_static(KEY), value });
    store.absorb(&mut batch);
}

/// The raise that a restored state still needs, without a time. `archived` may differ between
/// members, so applying an entry never reads it.
pub fn owed(view: &dyn View) -> Option<Raise> {
    let mut row = view.table(Table::Meta, KEY)?;
    let (archived, doubtful) = (Revision(row.try_get_i64().ok()?), row.try_get_u64().ok()?);
    Some(Raise { only_at: Some(view.mark().revision), archived, doubtful, unix_ms: 0 })
}

/// Whether etcd's `--bump-revision` has made the newest revision of a state. A snapshot has the same
/// record for the first revision after a raise.
pub fn is_bumped(view: &dyn View) -> bool {
    let newest = view.mark().revision;
    bump::records(view).any(|record| record.at.main == newest)
        && !Skipped::load(view).is_first(newest)
}

/// The most revisions that the uncommitted end of a member's log can make, if other members may have
/// replaced that end (law 4). `voters` counts the voters of its cluster.
pub fn doubtful(member: MemberId, voters: usize, state: HardState, log: &[Entry]) -> u64 {
    // Up to three voters, a follower and the leader of its present term are a majority.
    let is_follower = state.vote != Some(member);
    let has_majority = |entry: &Entry| voters <= 3 && is_follower && entry.at.term == state.term;
    let is_doubtful =
        |entry: &&Entry| voters > 1 && entry.at.index > state.commit && !has_majority(entry);
    let Some(first) = log.iter().find(is_doubtful) else { return 0 };
    let entries = log.iter().filter(|entry| entry.at.index >= first.at.index);
    let commands = entries.flat_map(|entry| codec::decode_entry(&entry.data).unwrap_or_default());
    let may_write = |command: &Command| {
        matches!(
            command.op,
            Op::Put(_)
                | Op::DeleteRange(_)
                | Op::Txn(_)
                | Op::LeaseRevoke { .. }
                | Op::LeaseExpire { .. }
        )
    };
    commands.filter(may_write).count() as u64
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

pub(super) fn perform(draft: &mut Draft<'_>, raise: &Raise) -> Result<(), Fault> {
    let (view, mark) = (draft.view(), draft.view().mark());
    if raise.only_at.is_some_and(|revision| revision != mark.revision) {
        return Ok(());
    }
    let certain =
        Revision(mark.revision.0.saturating_sub_unsigned(raise.doubtful)).max(Revision::EMPTY);
    let rewritten = live_changes_after(view, certain)?;
    draft.clear(Table::Meta, Bytes::from_static(KEY));
    let Some(first) = first_revision(raise, mark.revision) else { return Ok(()) };
    let mut skipped = Skipped::load(view);
    skipped.0.push(certain.next()..first);
    skipped.0.extend((certain < mark.revision).then_some(first..first));
    draft.set(Table::Meta, Bytes::from_static(skipped::KEY), skipped.row(mark.compacted));
    draft.set_revision(first);
    for (row, kv) in &rewritten {
        let pair = KeyValue::decode(kv).expect("it was decoded before");
        draft.put(pair.key, Some(*row), Written { value: pair.value, lease: row.lease });
    }
    Ok(())
}

/// The rows and pairs of the keys whose present value was written after `revision`.
fn live_changes_after(view: &dyn View, revision: Revision) -> Result<Vec<(Row, Bytes)>, Fault> {
    let mut found = Vec::new();
    view.records(revision.after(), &mut |record| {
        let row = KeyValue::decode(&record.kv).and_then(|pair| view.row(pair.key));
        let row = row.filter(|row| row.modified == record.at && !row.is_tombstone());
        found.extend(row.map(|row| (row, record.kv.clone())));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::EntryKind;
    use crate::id::{Incarnation, Index, LeaseId, Position, Term};
    use crate::limits::Limits;
    use crate::machine::{Applied, Machine};
    use crate::mvcc::memory_store::MemoryStore;

    fn first(revision: i64, archived: i64, unix_ms: u64) -> Option<i64> {
        let raise = Raise { archived: Revision(archived), unix_ms, ..Raise::default() };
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
    fn uncommitted_writes_are_doubtful_unless_a_majority_has_them() {
        let own = MemberId(1);
        let write = Command::own(own, Incarnation(1), Op::LeaseRevoke { id: LeaseId(1) });
        let data = codec::encode_entry(&[write]);
        let entry = |index| Entry {
            at: Position::new(index, 2),
            kind: EntryKind::Normal,
            data: data.clone(),
        };
        let log = [5, 6, 7].map(entry);
        let count = |voters, term, vote| {
            let state =
                HardState { term: Term(term), vote: Some(MemberId(vote)), commit: Index(5) };
            doubtful(own, voters, state, &log)
        };
        assert_eq!([count(1, 2, 1), count(3, 2, 9)], [0, 0], "the only voter; a follower");
        assert_eq!([count(3, 2, 1), count(3, 3, 9), count(5, 2, 9)], [2; 3]);
    }

    #[test]
    fn the_keys_of_doubtful_revisions_get_a_new_one() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::load(&Limits::default(), &store);
        let raise = Op::Raise(Raise { doubtful: 2, ..Raise::default() });
        for op in ["a", "b", "b"].map(|key| Op::put(key, "v")).into_iter().chain([raise]) {
            let command = Command::own(MemberId(1), Incarnation(1), op);
            machine
                .apply(Position::new(1, 1), &command, &mut store, &mut Applied::default())
                .expect("no disk");
        }
        let modified = [b"a", b"b"].map(|key| store.row(key).map(|row| row.modified.main.0));
        assert_eq!(modified, [Some(2), Some(4 + MARGIN + 1)]);
        let (skipped, first) = (Skipped::load(&store), Some(Revision(4 + MARGIN)));
        assert_eq!([2, 3].map(|read| skipped.first_after(Revision(read))), [None, first]);
        let watches = [2, 3, 4 + MARGIN].map(|start| skipped.first_watchable(Revision(start)));
        assert_eq!(watches, [first, first, None], "no watch gets the events of r3 and r4");
    }

    #[test]
    fn the_figure_has_14_digits_until_2057() {
        let first_of_2057 = 2_745_532_800_000;
        assert_eq!(figure_of(first_of_2057).map(i64::ilog10), Some(13));
    }

    #[test]
    fn a_restored_state_is_raised_once_although_two_leaders_propose_it() {
        let mut store = MemoryStore::default();
        owe(&mut store, Revision(60), 0);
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
