//! Identifies a log by its content.
//!
//! Raft takes two logs for equal up to an entry if that entry has the same index and term in both. That fails
//! when disks are rolled back, because a term may then have a second leader. So each entry also has a
//! *fingerprint*, which stands for the whole log up to that entry.
//!
//! The fingerprint changes twice in a term. The first entry of a term is empty, so its fingerprint depends
//! on the previous fingerprint. The second entry has a request id with the random incarnation of a
//! process, and the leader's time. So its content alone identifies the leader, and a leader never changes
//! its log. All later entries of the term have the fingerprint of the second.
//!
//! ```text
//! Table::Meta  "lineage"  → version:01 (term index fingerprint) *     8 bytes each, little-endian; 0 is unknown
//! ```
//!
//! Laws:
//!  1. If two logs are equal up to an entry, all members that know its fingerprint have the same one.
//!  2. A fingerprint is unknown if an older release has made the checkpoint, or if the entry is too
//!     old. The fingerprint is known again from the second entry of the next term on.
//!  3. The table row that stores the fingerprints is no part of the state's digest or hash. An
//!     older release keeps the row without updating it.
//!
//! Price: a member that has missed more than 128 elections is not compared with its peers.
//!
//! Logs are not compared in a cluster with etcd either. Machines that are rolled back with their
//! memory keep their leader and their fingerprints. The leader then notices only a member that is
//! ahead of its own log, and the alarm CORRUPT follows for other differences.
//!
//! Worked example: n1 has written 8@3 and 9@3. All disks are rolled back, and n2 writes 8@3 and another 9@3.
//! Both logs have one fingerprint at 8@3, and different ones from 9@3 on.

use std::num::NonZeroU64;
use std::ops::ControlFlow;

use bytes::{Buf, BufMut, Bytes};

use crate::api::key_range::{KeyRange, RangeEnd};
use crate::id::{Index, Position};
use crate::store::{Batch, Change, Store, Table, View};

pub(crate) const LINEAGE_KEY: &[u8] = b"lineage";

const VERSION: u8 = 1;

pub(crate) const POINTS_MAX: usize = 256;

/// An entry, and the fingerprint of the log up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Point {
    pub at: Position,
    pub fingerprint: Option<NonZeroU64>,
}

impl Point {
    /// Whether two points have the same index and term, but different known fingerprints.
    pub(crate) fn forks(self, other: Point) -> bool {
        self.at == other.at && self.fingerprint.zip(other.fingerprint).is_some_and(|(a, b)| a != b)
    }

    /// Whether two logs differ up to this index. Both points must have the same index.
    pub fn differs(self, other: Point) -> bool {
        self.at != other.at || self.forks(other)
    }
}

/// The fingerprints of the sender's log that a Raft message carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
// With this alignment, the tag of `Option<Proof>` shares a word with the small fields of the message.
#[repr(Rust, packed(4))]
pub struct Proof {
    /// The sender's last committed entry.
    pub committed: Point,
    /// For an append, the preceding entry. For an answer, the acknowledged entry. Otherwise the
    /// sender's last entry.
    pub entry: Point,
}

/// What a member tells a peer of its log, so that the two can be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub lineage: Lineage,
    pub committed: Index,
    pub last: Index,
    /// Whether a client has ever written a key.
    pub has_keys: bool,
    /// The receiver is to answer with its own summary.
    pub wants_answer: bool,
}

/// The points at which a log's fingerprint changes, by ascending index. The first point need not be
/// such a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage(Vec<Point>);

impl Lineage {
    /// `None` if there are too many points, if their indexes do not rise, or if their terms fall.
    pub fn of(points: Vec<Point>) -> Option<Lineage> {
        let is_ordered =
            points.is_sorted_by(|a, b| a.at.index < b.at.index && a.at.term <= b.at.term);
        (is_ordered && points.len() <= POINTS_MAX).then_some(Lineage(points))
    }

    pub fn points(&self) -> &[Point] {
        &self.0
    }

    /// The lineage of a log that ends at `at`, and whose fingerprints are unknown.
    pub(crate) fn unknown(at: Position) -> Lineage {
        Lineage(vec![Point { at, fingerprint: (at.index.0 == 0).then_some(NonZeroU64::MIN) }])
    }

    /// Loads the fingerprints up to the checkpoint `at`. `view` is at that checkpoint, unless the
    /// state is lost.
    pub(crate) fn load(view: &dyn View, at: Position) -> Lineage {
        let row = view.table(Table::Meta, LINEAGE_KEY).filter(|_| view.mark().applied == at);
        let is_current = |saved: &Lineage| {
            let last = saved.0.last().map(|point| point.at);
            last == Some(at) || last < Some(at) && saved.is_settled_at(at)
        };
        row.and_then(decode).filter(is_current).unwrap_or_else(|| Lineage::unknown(at))
    }

    /// Saves the fingerprints up to an applied entry, if the fingerprint changes there.
    pub(crate) fn save(&self, applied: Position, store: &mut dyn Store) {
        let end = self.0.partition_point(|point| point.at.index <= applied.index);
        if self.0[..end].last().is_none_or(|point| point.at != applied) {
            return;
        }
        let mut row = vec![VERSION];
        for Point { at, fingerprint } in &self.0[..end] {
            let numbers = [at.term.0, at.index.0, fingerprint.map_or(0, NonZeroU64::get)];
            numbers.into_iter().for_each(|number| row.put_u64_le(number));
        }
        let (mut batch, key) = (Batch::new(store.mark()), Bytes::from_static(LINEAGE_KEY));
        batch.push(Change::Set { table: Table::Meta, key, value: row.into() });
        store.absorb(&mut batch);
    }

    /// The position and fingerprint of an entry of the log. `None` if the entry is older than all
    /// kept points.
    pub(crate) fn point(&self, index: Index) -> Option<Point> {
        let point = self.0[..self.0.partition_point(|point| point.at.index <= index)].last()?;
        Some(Point { at: Position { index, ..point.at }, ..*point })
    }

    /// Whether a new entry at `at` would keep the fingerprint of the last point.
    pub(crate) fn is_settled_at(&self, at: Position) -> bool {
        match &self.0[..] {
            [.., before, last] => last.at.term == at.term && before.at.term == at.term,
            [only] => only.at.term == at.term,
            [] => false,
        }
    }

    /// Notes an appended entry. Drops the points of any entries that it overwrites.
    pub(crate) fn append(&mut self, at: Position, data: &[u8]) {
        self.0.truncate(self.0.partition_point(|point| point.at.index < at.index));
        if self.is_settled_at(at) {
            return;
        }
        let fingerprint = match self.0.last() {
            Some(last) if last.at.term == at.term => Some(fingerprint(0, at, data)),
            Some(last) => last.fingerprint.map(|before| fingerprint(before.get(), at, data)),
            None => None,
        };
        if self.0.len() == POINTS_MAX {
            self.0.remove(0);
        }
        self.0.push(Point { at, fingerprint });
    }

    /// Whether the log's entry at `at` is the second of its term, and has other data than `data`.
    pub(crate) fn forks_with(&self, at: Position, data: &[u8]) -> bool {
        let place = self.0.partition_point(|point| point.at.index < at.index);
        let is_second = place > 0 && self.0[place - 1].at.term == at.term;
        let other = || Point { at, fingerprint: Some(fingerprint(0, at, data)) };
        is_second && self.0.get(place).is_some_and(|own| own.at == at && own.forks(other()))
    }
}

/// Gives a restored state a fingerprint, because two different snapshots may have the same revision. It
/// hashes only the index rows of live keys, since equal states may keep different old versions.
pub(crate) fn begin_restored(store: &mut dyn Store) {
    let (mut sum, at) = (0, store.mark().applied);
    store.scan(&KeyRange { start: Bytes::new(), end: RangeEnd::Open }, &mut |key, row| {
        if !row.is_tombstone() {
            let change = Position::new(row.modified.main.0 as u64, row.value_len.into());
            sum = fingerprint(sum, change, key).get();
        }
        ControlFlow::Continue(())
    });
    Lineage(vec![Point { at, fingerprint: Some(fingerprint(sum, at, &[])) }]).save(at, store);
}

fn fingerprint(before: u64, at: Position, data: &[u8]) -> NonZeroU64 {
    let content = (data.len() as u64) << 32 | u64::from(crc32fast::hash(data));
    let hash = [at.term.0, at.index.0, content].into_iter().fold(before, |hash, number| {
        let product = u128::from(hash ^ number ^ 0x9e37_79b9_7f4a_7c15) * 0xd6e8_feb8_6659_fd93;
        product as u64 ^ (product >> 64) as u64
    });
    NonZeroU64::new(hash).unwrap_or(NonZeroU64::MAX)
}

fn decode(mut row: Bytes) -> Option<Lineage> {
    row.try_get_u8().ok().filter(|version| *version == VERSION)?;
    let mut points = Vec::new();
    while row.has_remaining() {
        let mut number = || row.try_get_u64_le().ok();
        let (term, index, fingerprint) = (number()?, number()?, NonZeroU64::new(number()?));
        points.push(Point { at: Position::new(index, term), fingerprint });
    }
    Lineage::of(points)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::memory_store::MemoryStore;
    use crate::store::Mark;

    fn lineage(entries: &[(u64, &str)]) -> Lineage {
        let mut lineage = Lineage::unknown(Position::default());
        for (index, (term, data)) in (1..).zip(entries) {
            lineage.append(Position::new(index, *term), data.as_bytes());
        }
        lineage
    }

    #[test]
    fn logs_with_two_leaders_of_one_term_fork_from_its_second_entry_on() {
        let a = lineage(&[(1, ""), (1, "a"), (1, "same"), (2, "")]);
        let b = lineage(&[(1, ""), (1, "b"), (1, "same"), (2, "")]);
        let forks = |index| a.point(Index(index)).unwrap().forks(b.point(Index(index)).unwrap());
        assert_eq!([1, 2, 3, 4].map(forks), [false, true, true, true]);
        assert!(
            a.forks_with(Position::new(2, 1), b"b") && !a.forks_with(Position::new(2, 1), b"a")
        );
    }

    #[test]
    fn stored_fingerprints_that_an_older_release_has_not_updated_count_as_unknown() {
        let whole = lineage(&[(1, ""), (1, "a"), (1, "b"), (2, ""), (2, "c"), (2, "d")]);
        let at = |index| whole.point(Index(index)).unwrap().at;
        for saved in 1..=6 {
            for applied in saved..=6 {
                let mut store = MemoryStore::default();
                (1..=saved).for_each(|index| whole.save(at(index), &mut store));
                store.absorb(&mut Batch::new(Mark { applied: at(applied), ..Mark::EMPTY }));
                let mut loaded = Lineage::load(&store, at(applied));
                let is_known = loaded.point(Index(applied)) == whole.point(Index(applied));
                assert_eq!(
                    is_known,
                    saved == applied || [(2, 3), (5, 6)].contains(&(saved, applied))
                );
                for index in applied + 1..=6 {
                    loaded
                        .append(at(index), ["a", "b", "", "c", "d"][index as usize - 2].as_bytes());
                    let [own, other] = [&loaded, &whole].map(|it| it.point(Index(index)).unwrap());
                    assert!(!own.differs(other), "{saved} {applied} {index}");
                }
            }
        }
    }

    #[test]
    fn fingerprint_points_must_be_in_order_and_at_most_points_max() {
        let point = |index, term| Point { at: Position::new(index, term), fingerprint: None };
        for (index, term, is_valid) in [(6, 2, true), (6, 3, true), (5, 3, false), (6, 1, false)] {
            assert_eq!(Lineage::of(vec![point(5, 2), point(index, term)]).is_some(), is_valid);
        }
        let of = |count: usize| Lineage::of((1..=count as u64).map(|at| point(at, 1)).collect());
        assert!(of(POINTS_MAX).is_some() && of(POINTS_MAX + 1).is_none());
    }
}
