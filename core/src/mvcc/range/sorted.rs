//! Sorts found keys by another property than the key.
//!
//! Laws:
//!  1. No more keys are kept than the range's limit. Keys that sort after them cannot be in the answer.
//!  2. Keys with equal sort values stay in the order in which they were found, in both directions.
//!
//! Worked example, by version with limit 1: a has version 3, b and c have version 1. b is kept,
//! even if c comes first.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Found, limit_of};
use crate::api::kv::KeyValue;
use crate::api::request::{Range, SortOrder, SortTarget};

#[derive(Debug)]
pub(super) struct Sorted {
    target: SortTarget,
    descend: bool,
    limit: Option<usize>,
    keys: BTreeMap<Place, Found>,
}

/// The property that a key is sorted by, then the key's place among those found.
type Place = (SortKey, i64);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Number(i64),
    Value(Bytes),
}

impl Sorted {
    pub(super) fn new(range: &Range) -> Sorted {
        let (target, descend) = (range.target, range.order == SortOrder::Descend);
        Sorted { target, descend, limit: limit_of(range), keys: BTreeMap::new() }
    }

    /// Adds the key that was found at index `place`. Returns the key that the limit evicts, if any.
    pub(super) fn put(&mut self, found: Found, place: usize) -> Option<Found> {
        let place = place as i64;
        let place = if self.descend { -place } else { place };
        self.keys.insert((sort_key(self.target, &found), place), found);
        let full = self.limit.is_some_and(|limit| self.keys.len() > limit);
        let last = || if self.descend { self.keys.pop_first() } else { self.keys.pop_last() };
        full.then(last).flatten().map(|(_, found)| found)
    }

    pub(super) fn take(&mut self) -> Option<Found> {
        let first = if self.descend { self.keys.pop_last() } else { self.keys.pop_first() };
        first.map(|(_, found)| found)
    }

    /// Bytes of memory, without those of the pairs.
    pub(super) fn kept(&self) -> usize {
        self.keys.len() * size_of::<(Place, Found)>()
    }
}

fn sort_key(target: SortTarget, found: &Found) -> SortKey {
    SortKey::Number(match target {
        SortTarget::Key => 0,
        SortTarget::Version => found.version,
        SortTarget::Create => found.created.0,
        SortTarget::Mod => found.at.main.0,
        SortTarget::Value => {
            let kv = found.kv.as_ref().expect("values were read before sorting by them");
            let decoded = KeyValue::decode(kv).expect("values were checked when they were read");
            return SortKey::Value(kv.slice_ref(decoded.value));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::key_range::KeyRange;
    use crate::id::{RevSub, Revision};

    #[test]
    fn each_key_within_the_limit_counts_as_memory_until_it_is_taken() {
        let each = size_of::<Place>() + size_of::<Found>();
        let (at, created) = (RevSub::new(2, 0), Revision(2));
        let found = Found { at, created, version: 1, len: 0, known: false, kv: None };
        for (limit, most) in [(-1, 4), (0, 4), (1, 1), (3, 3), (4, 4), (5, 4)] {
            let range = Range::of(KeyRange::from_wire("a".into(), "z".into()));
            let mut sorted = Sorted::new(&Range { limit, target: SortTarget::Version, ..range });
            for count in 1..=4 {
                assert_eq!(sorted.put(found.clone(), count).is_some(), count > most);
                assert_eq!(sorted.kept(), count.min(most) * each, "limit {limit}");
            }
            for left in (0..most).rev() {
                assert!(sorted.take().is_some());
                assert_eq!(sorted.kept(), left * each, "limit {limit}");
            }
        }
    }
}
