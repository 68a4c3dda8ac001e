//! Finds the watchers of a key. Exact keys are in an ordered map, ranges in an [`IntervalMap`].
//!
//! In service discovery most watchers watch one key, in Kubernetes a prefix. Neither kind slows
//! down the other, and a key without watchers costs two searches.
//!
//! Law: a target is found once for each key range that it was inserted with.
//!
//! Worked example: watcher 1 watches `a`, and watcher 2 `[a, b)`. `a` finds both, `aa` only the
//! second one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::interval::{IntervalMap, Stop};
use crate::api::key_range::{KeyRange, RangeEnd};
use crate::support::rng::Rng;

#[derive(Debug)]
pub(super) struct KeyIndex<T> {
    exact: BTreeMap<Bytes, BTreeSet<T>>,
    ranges: IntervalMap<T>,
}

impl<T: Ord + Copy> KeyIndex<T> {
    pub(super) fn new(rng: Rng) -> KeyIndex<T> {
        KeyIndex { exact: BTreeMap::new(), ranges: IntervalMap::new(rng) }
    }

    pub(super) fn insert(&mut self, keys: &KeyRange, target: T) {
        match stop_of(keys) {
            Some(stop) => self.ranges.insert(&keys.start, &stop, target),
            None => {
                self.exact.entry(keys.start.clone()).or_default().insert(target);
            }
        }
    }

    /// Removes a target that was inserted with the same keys.
    pub(super) fn remove(&mut self, keys: &KeyRange, target: T) {
        if let Some(stop) = stop_of(keys) {
            self.ranges.remove(&keys.start, &stop, target);
        } else if let Some(targets) = self.exact.get_mut(&keys.start) {
            targets.remove(&target);
            if targets.is_empty() {
                self.exact.remove(&keys.start);
            }
        }
    }

    /// Calls `visit` for each target that wants `key`.
    pub(super) fn find(&self, key: &[u8], visit: &mut dyn FnMut(T)) {
        if let Some(targets) = self.exact.get(key) {
            targets.iter().for_each(|target| visit(*target));
        }
        self.ranges.stab(key, visit);
    }
}

fn stop_of(keys: &KeyRange) -> Option<Stop> {
    match &keys.end {
        RangeEnd::Single => None,
        RangeEnd::Before(end) => Some(Stop::Before(end.clone())),
        RangeEnd::Open => Some(Stop::Open),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(index: &KeyIndex<u8>, key: &[u8]) -> Vec<u8> {
        let mut found = Vec::new();
        index.find(key, &mut |target| found.push(target));
        found
    }

    #[test]
    fn a_key_finds_the_watchers_of_that_key_and_of_ranges_that_contain_it() {
        let mut index = KeyIndex::new(Rng::new(1));
        let range = KeyRange::from_wire(Bytes::from("a"), Bytes::from("b"));
        index.insert(&KeyRange::single("a"), 1);
        index.insert(&range, 2);
        assert_eq!(found(&index, b"a"), [1, 2]);
        assert_eq!(found(&index, b"aa"), [2]);
        assert_eq!(found(&index, b"b"), []);
        index.remove(&KeyRange::single("a"), 1);
        index.remove(&range, 2);
        assert_eq!(found(&index, b"a"), []);
        assert!(index.exact.is_empty());
    }
}
