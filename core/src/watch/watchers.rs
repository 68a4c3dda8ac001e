//! The watchers of a stream, by id.
//!
//! Most streams have one watcher. It is stored in the stream itself, so that finding it touches no
//! other memory. Leaves out what a watcher is.
//!
//! Law: an id names at most one watcher.
//!
//! Worked example: the watchers 0 and 1 are created, and 0 is cancelled. 1 stays in the overflow
//! map, and the next new watcher is stored in the stream itself.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use super::watcher::Watcher;
use crate::api::key_range::RangeEnd;

/// The watchers of a stream. Indexing requires the id of an existing watcher.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    one: Option<(i64, Watcher)>,
    others: BTreeMap<i64, Watcher>,
    bytes: usize,
}

/// The approximate memory use of a watcher, with its entries in this table and in the index by key.
fn bytes_of(watcher: &Watcher) -> usize {
    let end = if let RangeEnd::Before(end) = &watcher.keys.end { end.len() } else { 0 };
    3 * size_of::<Watcher>() + watcher.keys.start.len() + end
}

impl Watchers {
    /// Adds a watcher under an unused id.
    pub(super) fn insert(&mut self, id: i64, watcher: Watcher) {
        self.bytes += bytes_of(&watcher);
        if self.one.is_none() {
            self.one = Some((id, watcher));
        } else {
            self.others.insert(id, watcher);
        }
    }

    pub(super) fn get(&self, id: i64) -> Option<&Watcher> {
        match &self.one {
            Some((one, watcher)) if *one == id => Some(watcher),
            _ => self.others.get(&id),
        }
    }

    pub(super) fn get_mut(&mut self, id: i64) -> Option<&mut Watcher> {
        match &mut self.one {
            Some((one, watcher)) if *one == id => Some(watcher),
            _ => self.others.get_mut(&id),
        }
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<Watcher> {
        let one = self.one.take_if(|(one, _)| *one == id);
        let removed = one.map(|(_, watcher)| watcher).or_else(|| self.others.remove(&id));
        removed.inspect(|watcher| self.bytes -= bytes_of(watcher))
    }

    pub(super) fn pop(&mut self) -> Option<(i64, Watcher)> {
        let removed = self.one.take().or_else(|| self.others.pop_first());
        removed.inspect(|(_, watcher)| self.bytes -= bytes_of(watcher))
    }

    /// All watchers, in no order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, &Watcher)> {
        let one = self.one.iter().map(|(id, watcher)| (*id, watcher));
        one.chain(self.others.iter().map(|(id, watcher)| (*id, watcher)))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (i64, &mut Watcher)> {
        let one = self.one.iter_mut().map(|(id, watcher)| (*id, watcher));
        one.chain(self.others.iter_mut().map(|(id, watcher)| (*id, watcher)))
    }

    /// The approximate memory use of all watchers.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.one.is_some()) + self.others.len()
    }
}

impl Index<i64> for Watchers {
    type Output = Watcher;

    fn index(&self, id: i64) -> &Watcher {
        self.get(id).expect("named by the stream's own lists")
    }
}

impl IndexMut<i64> for Watchers {
    fn index_mut(&mut self, id: i64) -> &mut Watcher {
        self.get_mut(id).expect("named by the stream's own lists")
    }
}
