//! Reads of the multi-version store: the version of each key that a read sees, and answers to
//! reads.
//!
//! Leaves out writing ([`crate::machine`]) and how versions are stored (the engine). Everything
//! here takes a [`View`], so the state machine, the edge, watches and checkers read alike.
//!
//! Laws:
//!  1. A read has a *bound*, and sees each key's newest change strictly below it. A read at revision 17
//!     has the bound r18.0. A range inside a transaction at r18, after two of its changes, has r18.2.
//!  2. A read with a bound above the compacted revision needs no record that compaction may have
//!     removed.
//!
//! Worked example: "a" was put at r2, deleted at r3 and put at r5. A read below r5.0 begins with
//! the row, which names r5.0. That record has version 1, so the key did not exist before, and the
//! read finds no "a".

mod budget;
pub(crate) mod bump;
pub(crate) mod compaction_cursor;
pub mod compactor;
pub(crate) mod comparison;
mod fetch;
pub mod hash;
pub mod kept;
pub mod list_cache;
pub mod memory_store;
mod page_counts;
pub mod point;
pub mod preload;
pub mod range;
pub mod resolve;
pub mod skipped;
mod version_search;

use std::fmt;
use std::ops::ControlFlow;

use crate::api::kv::KeyValue;
pub use crate::api::pairs::Pairs;
use crate::api::rejection::Rejection;
use crate::api::request::Range;
use crate::id::RevSub;
use crate::store::{Fault, Pair, Record, View};
pub use budget::Budget;
pub(crate) use version_search::VersionSearch;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The client's request is refused, on every member alike.
    Rejection(Rejection),
    /// This member cannot read its own state.
    Fault(Fault),
}

impl From<Rejection> for ReadError {
    fn from(rejection: Rejection) -> ReadError {
        ReadError::Rejection(rejection)
    }
}

impl From<Fault> for ReadError {
    fn from(fault: Fault) -> ReadError {
        ReadError::Fault(fault)
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Rejection(rejection) => rejection.fmt(f),
            ReadError::Fault(fault) => fault.fmt(f),
        }
    }
}

impl std::error::Error for ReadError {}

/// Checks the revision of a range in a transaction. There, a negative revision does not mean the newest.
/// It is refused if it is below the compacted revision, which is -1 before the first compaction.
pub(crate) fn check_range(view: &dyn View, range: &Range) -> Result<(), Rejection> {
    let mark = view.mark();
    match range.revision {
        0 => Ok(()),
        revision if revision > mark.revision.0 => Err(Rejection::FutureRevision),
        revision if revision < mark.compacted.0 => Err(Rejection::Compacted),
        _ => Ok(()),
    }
}

/// Visits pairs like [`View::pairs`]. If the budget allows no waiting, pauses the budget before the
/// first pair that is not in memory.
pub(crate) fn read_within(
    view: &dyn View,
    at: &[RevSub],
    budget: &mut Budget,
    visit: &mut dyn FnMut(Pair<'_>, &mut Budget) -> ControlFlow<()>,
) -> Result<(), Fault> {
    if budget.may_wait() {
        return view.pairs(at, &mut |pair| visit(pair, budget));
    }
    let mut left = at.len();
    view.pairs_in_memory(at, &mut |pair| {
        left -= 1;
        visit(pair, budget)
    })?;
    if left > 0 {
        budget.pause();
    }
    Ok(())
}

pub(crate) fn decode(record: &Record) -> Result<KeyValue<'_>, Fault> {
    decode_pair(record.at, &record.kv)
}

pub(crate) fn decode_pair(at: RevSub, pair: &[u8]) -> Result<KeyValue<'_>, Fault> {
    KeyValue::decode(pair).ok_or_else(|| {
        Fault::new("cannot decode a record", at.to_string(), "it holds no mvccpb.KeyValue")
    })
}

#[cfg(test)]
mod tests {
    use super::memory_store::MemoryStore;
    use super::*;
    use crate::api::request::{Identity, Op, Put};
    use crate::entry::command::Command;
    use crate::id::{LeaseId, Position, RequestId};
    use crate::limits::Limits;
    use crate::machine::{Applied, Machine};

    #[test]
    fn a_read_pauses_before_a_pair_on_disk_only_if_its_budget_allows_no_waiting() {
        let (mut store, mut out) = (MemoryStore::default(), Applied::default());
        let mut machine = Machine::load(&Limits::default(), &store);
        let (key, value, lease) = ("a".into(), "b".into(), LeaseId::NONE);
        let put = Put { key, value, lease, ..Put::default() };
        let put = Command::new(RequestId::default(), Identity::default(), Op::Put(put));
        for index in 1..=5 {
            machine.apply(Position::new(index, 1), &put, &mut store, &mut out).expect("no disk");
        }
        assert_eq!(store.resident(), RevSub::new(3, 0), "only r2 is on disk");
        let cases: [(&[i64], usize); 6] =
            [(&[], 0), (&[3], 1), (&[6, 3, 4], 3), (&[2], 0), (&[3, 4, 2], 2), (&[3, 2, 4], 1)];
        for (revisions, at_once) in cases {
            let at: Vec<RevSub> = revisions.iter().map(|main| RevSub::new(*main, 0)).collect();
            let waiting = Budget::unbounded();
            for (mut budget, pairs) in [(waiting, at.len()), (waiting.without_waiting(), at_once)] {
                let mut visited = 0;
                let read = read_within(&store, &at, &mut budget, &mut |_, _| {
                    visited += 1;
                    ControlFlow::Continue(())
                });
                assert_eq!((read, visited), (Ok(()), pairs), "{revisions:?}");
                assert_eq!(budget.is_spent(), pairs < at.len(), "{revisions:?}");
            }
        }
    }
}
