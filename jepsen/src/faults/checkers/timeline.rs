//! The changes of each key that clients know of: from acknowledged writes, reads and watch events.
//!
//! A write with an unknown outcome is missing here until a client has seen it.

use std::collections::BTreeMap;

use crate::faults::history::{Answer, Call, Operation, Version};

/// A change, and the position of the first operation that has shown it.
pub(super) type Known<'a> = (&'a Version, usize);

pub(super) struct Timeline<'a>(BTreeMap<&'a str, BTreeMap<i64, Known<'a>>>);

impl<'a> Timeline<'a> {
    pub(super) fn of(history: &'a [Operation]) -> Timeline<'a> {
        let mut keys: BTreeMap<&str, BTreeMap<i64, Known<'_>>> = BTreeMap::new();
        for (at, _, answer) in answers(history) {
            for version in answer.written.iter().chain(&answer.seen) {
                let changes = keys.entry(&version.key).or_default();
                changes.entry(version.revision).or_insert((version, at));
            }
        }
        Timeline(keys)
    }

    pub(super) fn keys(&self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let from_prefix = self.0.range(prefix..).map(|(key, _)| *key);
        from_prefix.take_while(move |key| key.starts_with(prefix))
    }

    /// The changes of a key from the revision `first` up to and including `last`.
    pub(super) fn changes(
        &self,
        key: &str,
        first: i64,
        last: i64,
    ) -> impl DoubleEndedIterator<Item = Known<'a>> {
        let changes = self.0.get(key).filter(|_| first <= last);
        changes.into_iter().flat_map(move |changes| changes.range(first..=last)).map(|(_, is)| *is)
    }

    /// The last known change of a key up to a revision.
    pub(super) fn latest(&self, key: &str, revision: i64) -> Option<Known<'a>> {
        self.changes(key, 0, revision).next_back()
    }
}

/// The operations that a member has answered, with their positions.
pub(super) fn answers(history: &[Operation]) -> impl Iterator<Item = (usize, &Operation, &Answer)> {
    let requests = history.iter().enumerate();
    let requests = requests.filter(|(_, operation)| !matches!(operation.call, Call::Cache { .. }));
    requests.filter_map(|(at, operation)| Some((at, operation, operation.answer()?)))
}
