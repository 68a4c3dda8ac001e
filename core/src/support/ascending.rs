//! A map for keys that are added in ascending order and removed in about the same order, such as
//! the numbers of requests.
//!
//! It is a ring buffer instead of a tree. Adding, finding and removing need no allocation for each
//! key, and no search while the keys are consecutive.
//!
//! Laws:
//!  1. Keys are added in strictly ascending order.
//!  2. The first slot is always in use. An entry that is removed from the middle leaves an empty
//!     slot until all entries before it are gone. So the ring spans from the oldest entry to the
//!     newest, and the caller must limit how long an entry stays.
//!
//! Worked example: 5, 6 and 9 are added. Removing 6 leaves an empty slot. Removing 5 removes that
//! slot, too, and 9 is the first.

use std::collections::VecDeque;

#[derive(Clone, Debug)]
pub struct Ascending<T> {
    places: VecDeque<(u64, Option<T>)>,
    used: usize,
}

impl<T> Default for Ascending<T> {
    fn default() -> Ascending<T> {
        Ascending { places: VecDeque::new(), used: 0 }
    }
}

impl<T> Ascending<T> {
    pub fn len(&self) -> usize {
        self.used
    }

    pub fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Adds an entry.
    ///
    /// # Panics
    /// If `key` is not above all keys that are there (law 1).
    pub fn push(&mut self, key: u64, value: T) {
        let last = self.places.back().map(|(last, _)| *last);
        assert!(last.is_none_or(|last| last < key), "keys ascend: {key} after {last:?}");
        self.places.push_back((key, Some(value)));
        self.used += 1;
    }

    pub fn contains(&self, key: u64) -> bool {
        self.place(key).is_some_and(|place| self.places[place].1.is_some())
    }

    pub fn get(&self, key: u64) -> Option<&T> {
        self.places[self.place(key)?].1.as_ref()
    }

    pub fn remove(&mut self, key: u64) -> Option<T> {
        let place = self.place(key)?;
        let value = self.places[place].1.take()?;
        self.used -= 1;
        while self.places.front().is_some_and(|(_, value)| value.is_none()) {
            self.places.pop_front();
        }
        Some(value)
    }

    pub fn first(&self) -> Option<(u64, &T)> {
        let (key, value) = self.places.front()?;
        Some((*key, value.as_ref().expect("law 2: the first place is in use")))
    }

    /// All entries, in the order of their keys.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.places.iter_mut().filter_map(|(_, value)| value.as_mut())
    }

    fn place(&self, key: u64) -> Option<usize> {
        let (first, _) = self.places.front()?;
        // While keys are consecutive, a key's index is its distance from the first key.
        let guess = usize::try_from(key.checked_sub(*first)?).ok()?;
        if self.places.get(guess).is_some_and(|(there, _)| *there == key) {
            return Some(guess);
        }
        self.places.binary_search_by_key(&key, |(there, _)| *there).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn an_ascending_map_behaves_like_an_ordinary_map(steps in vec((any::<bool>(), 1..4u64, any::<u16>()), 0..300)) {
            let (mut ring, mut model) = (Ascending::default(), BTreeMap::new());
            let mut next = 0;
            for (add, gap, pick) in steps {
                if add {
                    // The keys are mostly consecutive, with an occasional gap.
                    next += if gap == 3 { 1 + u64::from(pick) } else { 1 };
                    ring.push(next, pick);
                    model.insert(next, pick);
                } else {
                    let key = next.saturating_sub(u64::from(pick) % (model.len() as u64 * 2 + 1));
                    prop_assert_eq!(ring.contains(key), model.contains_key(&key));
                    prop_assert_eq!(ring.get(key), model.get(&key));
                    prop_assert_eq!(ring.remove(key), model.remove(&key));
                }
                prop_assert_eq!(ring.len(), model.len());
                prop_assert_eq!(ring.first().map(|(key, _)| key), model.keys().next().copied());
                prop_assert!(ring.values_mut().eq(model.values_mut()));
            }
        }
    }
}
