//! One shard of the cache: its items, and the order in which they are dropped.
//!
//! Laws:
//!  1. `places` names exactly the filled slots, and `free` the others.
//!  2. `spares` has each spare slot once. Only that queue drops a spare item.
//!  3. `bytes` is the size of all items, and `spare_bytes` that of the spare ones.
//!
//! Worked example: the slots hold `a`, `b` and `c`, the clock hand is at `a`, and `a` was used. To
//! make room, the hand clears the used flag of `a` and evicts `b`.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher};

use bytes::Bytes;
use holdfast_core::store::Record;

use crate::values::block::Block;

/// The approximate overhead of an item in bytes: its slot, its table entry, its reference count,
/// and the allocator's rounding.
pub(crate) const ITEM_OVERHEAD: usize = 192;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key(pub u64, pub u32, pub u32);

impl Key {
    /// The key's hash. It need not resist collision attacks, because clients do not choose these keys.
    pub(super) fn mixed(self) -> u64 {
        let mix = |number: u64| {
            let product = u128::from(number) * 0x9e37_79b9_7f4a_7c15;
            product as u64 ^ (product >> 64) as u64
        };
        mix(mix(self.0) ^ (u64::from(self.1) << 32 | u64::from(self.2)))
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.mixed());
    }
}

/// A hasher that returns the precomputed hash of a [`Key`] unchanged.
#[derive(Default)]
struct Unchanged(u64);

impl Hasher for Unchanged {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a key writes one number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Item {
    Record(Record),
    Block(Block),
}

impl Item {
    fn size(&self) -> usize {
        match self {
            Item::Record(record) => ITEM_OVERHEAD + record.kv.len(),
            Item::Block(block) => ITEM_OVERHEAD + block.len(),
        }
    }
}

/// Why an item is offered to the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// A read has missed the cache.
    Missed,
    /// A range request has missed the cache. A full shard admits one in [`LISTED_SHARE`] such items.
    Listed,
    /// Like `Listed`, but the item was in a block that was read for another item.
    ListedNeighbour,
    /// The item will probably be read. It was in a block that was read for another item.
    Likely,
    /// The item is a record that was just written, and will probably be read.
    Written,
    /// The item was just written, and will probably not be read.
    Spare,
    /// No reader has asked for the item, so it must not evict another one. If it is a record, it is the
    /// newest version of its key.
    IfRoom,
}

struct Slot {
    key: Key,
    item: Item,
    is_used: bool,
    is_spare: bool,
    /// Whether it is a record that is known to be the newest version of its key.
    is_newest: bool,
    /// The calls of [`Shard::age`] since its last use.
    idle_periods: u16,
}

/// How many calls of [`Shard::age`] an unused item survives. A key's newest record survives longer,
/// but also expires, because the cache may not learn that it was replaced.
const IDLE_PERIODS_MAX: u16 = 2;
const NEWEST_IDLE_PERIODS_MAX: u16 = 360;

const LISTED_SHARE: u64 = 16;

impl Admission {
    fn is_of_newest(self) -> bool {
        matches!(self, Admission::Written | Admission::IfRoom)
    }
}

#[derive(Default)]
pub(super) struct Shard {
    places: HashMap<Key, u32, BuildHasherDefault<Unchanged>>,
    slots: Vec<Option<Slot>>,
    free: Vec<u32>,
    /// The clock hand: the slot that the eviction examines next.
    hand: usize,
    spares: VecDeque<u32>,
    spare_bytes: usize,
    /// Partial hashes of evicted items, about as many as the shard has items. A new hash overwrites
    /// an older one in the same position.
    dropped: Vec<u32>,
    pub bytes: usize,
    /// The peak of `bytes` since the records were last packed (`ageing.rs`).
    pub peak_bytes: usize,
    pub hits: u64,
    /// Counts the records that lists have offered while the shard was full.
    listed: u64,
    /// The number of cache misses for items that were found in `dropped`.
    pub avoidable_reads: u64,
}

impl Shard {
    /// Looks up an item, and marks it as used.
    pub(super) fn get(&mut self, key: Key) -> Option<&Item> {
        self.place(key).map(|place| self.use_place(place))
    }

    /// The slot of an item. It is valid while the shard is locked.
    pub(super) fn place(&self, key: Key) -> Option<u32> {
        self.places.get(&key).copied()
    }

    /// Returns the item in a slot, and marks it as used.
    pub(super) fn use_place(&mut self, place: u32) -> &Item {
        let slot = self.slots[place as usize].as_mut().expect("law 1");
        (slot.is_used, slot.idle_periods) = (true, 0);
        self.hits += 1;
        &slot.item
    }

    pub(super) fn item(&self, place: u32) -> &Item {
        &self.slots[place as usize].as_ref().expect("law 1").item
    }

    /// Whether the shard admits an item with content of `len` bytes. If the item is already cached,
    /// only updates its `is_newest` flag, and returns false.
    pub(super) fn admits(
        &mut self,
        key: Key,
        len: usize,
        admission: Admission,
        limit: usize,
    ) -> bool {
        if let Some(place) = self.place(key) {
            let slot = self.slots[place as usize].as_mut().expect("law 1");
            slot.is_newest |= admission.is_of_newest() && matches!(slot.item, Item::Record(_));
            return false;
        }
        if matches!(admission, Admission::Missed | Admission::Listed) {
            let mark = self.dropped_mark(key);
            self.avoidable_reads += u64::from(mark.is_some_and(|mark| *mark == key.mixed() as u32));
        }
        if matches!(admission, Admission::Listed | Admission::ListedNeighbour)
            && self.bytes + ITEM_OVERHEAD + len > limit
        {
            self.listed += 1;
            if !self.listed.is_multiple_of(LISTED_SHARE) {
                self.remember_dropped(key);
                return false;
            }
        }
        let room = match admission {
            Admission::Spare => limit / 8,
            Admission::IfRoom => limit.saturating_sub(self.bytes),
            _ => limit,
        };
        ITEM_OVERHEAD + len <= room
    }

    /// Adds an item, unless another thread has just done so.
    pub(super) fn insert(&mut self, key: Key, item: Item, admission: Admission, limit: usize) {
        if self.places.contains_key(&key) {
            return;
        }
        // Make room first, so that the new item is not the one that is dropped.
        self.bytes += item.size();
        self.trim(limit);
        self.peak_bytes = self.peak_bytes.max(self.bytes);
        let place = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        let is_newest = admission.is_of_newest() && matches!(item, Item::Record(_));
        self.slots[place as usize] =
            Some(Slot { key, item, is_used: false, is_spare: false, is_newest, idle_periods: 0 });
        self.places.insert(key, place);
        if admission == Admission::Spare {
            self.make_spare(key, limit);
        }
    }

    /// Notes that a newer version has replaced a record. Only readers of older revisions still need it.
    pub(super) fn replaced(&mut self, key: Key, limit: usize) {
        if self.places.contains_key(&key) {
            self.make_spare(key, limit);
            self.trim_spares(self.bytes / 5, limit);
        }
    }

    /// Marks an item as spare (first to be evicted), if the shard has it.
    fn make_spare(&mut self, key: Key, limit: usize) {
        let Some(&place) = self.places.get(&key) else { return };
        let slot = self.slots[place as usize].as_mut().expect("law 1");
        if std::mem::take(&mut slot.is_newest) {
            // Watchers may still need the record as the previous value of its key.
            slot.idle_periods = 0;
        }
        if !slot.is_spare {
            (slot.is_spare, slot.is_used) = (true, false);
            self.spare_bytes += slot.item.size();
            self.spares.push_back(place);
            self.trim(limit);
        }
    }

    fn trim_spares(&mut self, spare_limit: usize, limit: usize) {
        while (self.spare_bytes > spare_limit || self.bytes > limit)
            && let Some(place) = self.spares.pop_front()
        {
            let slot = self.slots[place as usize].as_mut().expect("law 2");
            slot.is_spare = false;
            self.spare_bytes -= slot.item.size();
            if !std::mem::take(&mut slot.is_used) {
                self.remove(place as usize);
            }
        }
    }

    /// Evicts items until the shard is within `limit`, beginning with the spare (probably unneeded) ones.
    pub(super) fn trim(&mut self, limit: usize) {
        self.trim_spares(limit / 8, limit);
        while self.bytes > limit && !self.places.is_empty() {
            self.hand = (self.hand + 1) % self.slots.len();
            let Some(slot) = &mut self.slots[self.hand] else { continue };
            if !std::mem::take(&mut slot.is_used) {
                let key = self.remove(self.hand).key;
                self.remember_dropped(key);
            }
        }
    }

    fn remove(&mut self, place: usize) -> Slot {
        let slot = self.slots[place].take().expect("the caller has looked at it");
        self.places.remove(&slot.key);
        self.free.push(place as u32);
        self.bytes -= slot.item.size();
        slot
    }

    /// Removes and returns the items that have been unused for too long. `is_present` tells whether
    /// an item belongs to the current state.
    pub(super) fn age(&mut self, is_present: impl Fn(Key) -> bool) -> Vec<Item> {
        let mut dropped = Vec::new();
        for place in 0..self.slots.len() {
            let Some(slot) = &mut self.slots[place] else { continue };
            slot.idle_periods += 1;
            let is_newest = slot.is_newest && is_present(slot.key);
            if slot.idle_periods
                > if is_newest { NEWEST_IDLE_PERIODS_MAX } else { IDLE_PERIODS_MAX }
            {
                let slot = self.remove(place);
                self.spare_bytes -= if slot.is_spare { slot.item.size() } else { 0 };
                dropped.push(slot.item);
            }
        }
        self.spares.retain(|place| self.slots[*place as usize].is_some());
        if self.places.len() < self.slots.len() / 4 {
            self.shrink();
        }
        dropped
    }

    pub(super) fn record_addresses(&self) -> impl Iterator<Item = (usize, Key)> {
        self.slots.iter().flatten().filter_map(|slot| match &slot.item {
            Item::Record(record) => Some((record.kv.as_ptr().addr(), slot.key)),
            Item::Block(_) => None,
        })
    }

    /// The pair of a record. Does not mark the record as used.
    pub(super) fn pair_mut(&mut self, key: Key) -> Option<&mut Bytes> {
        let place = self.place(key)?;
        match &mut self.slots[place as usize].as_mut().expect("law 1").item {
            Item::Record(record) => Some(&mut record.kv),
            Item::Block(_) => None,
        }
    }

    /// Frees the memory of the empty slots.
    fn shrink(&mut self) {
        let spares = self.spares.iter().filter_map(|place| self.slots[*place as usize].as_ref());
        let spares: Vec<Key> = spares.map(|slot| slot.key).collect();
        self.slots.retain(Option::is_some);
        self.slots.shrink_to_fit();
        self.places = self.slots.iter().flatten().map(|slot| slot.key).zip(0..).collect();
        self.spares = spares.iter().map(|key| self.places[key]).collect();
        (self.free, self.dropped, self.hand) = (Vec::new(), Vec::new(), 0);
    }

    fn remember_dropped(&mut self, key: Key) {
        let items = self.places.len() + 1;
        if !(items..items * 2).contains(&self.dropped.len()) {
            self.dropped = vec![0; items + items / 2];
        }
        *self.dropped_mark(key).expect("it is not empty") = key.mixed() as u32;
    }

    fn dropped_mark(&mut self, key: Key) -> Option<&mut u32> {
        let place = (key.mixed() >> 16).checked_rem(self.dropped.len() as u64)?;
        self.dropped.get_mut(place as usize)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::RevSub;
    use proptest::collection::vec;
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn the_invariants_of_a_shard_hold_and_each_key_finds_its_own_item(
            steps in vec((0..8usize, 0..40u64, 0..20_000usize), 1..400),
        ) {
            let (mut shard, mut limit) = (Shard::default(), 10_000);
            let ways = [Admission::Missed, Admission::Likely, Admission::Spare, Admission::IfRoom];
            for (step, number, bytes) in steps {
                let (key, at) = (Key(number, 0, 0), RevSub::new(number as i64, 0));
                let kv = vec![0; bytes / 20].into();
                let item = Item::Record(Record { at, prev: None, tombstone: false, kv });
                match step {
                    0..4 if shard.admits(key, bytes / 20, ways[step], limit) => {
                        shard.insert(key, item, ways[step], limit);
                    }
                    4 => shard.replaced(key, limit),
                    6 => drop(shard.age(|_| bytes % 2 == 0)),
                    5 => {
                        limit = bytes;
                        shard.trim(limit);
                    }
                    _ => {
                        let is_own = |item: &Item| matches!(item, Item::Record(own) if own.at == at);
                        prop_assert!(shard.get(key).is_none_or(is_own));
                    }
                }
                let slots = || shard.slots.iter().flatten();
                let spares = || slots().filter(|slot| slot.is_spare);
                prop_assert_eq!((slots().count(), spares().count()), (shard.places.len(), shard.spares.len()));
                prop_assert_eq!(slots().map(|slot| slot.item.size()).sum::<usize>(), shard.bytes);
                prop_assert_eq!(spares().map(|slot| slot.item.size()).sum::<usize>(), shard.spare_bytes);
                prop_assert!(shard.bytes <= limit && shard.spare_bytes <= limit / 8);
            }
        }
    }
}
