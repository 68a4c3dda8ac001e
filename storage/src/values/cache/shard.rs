//! One shard of the cache: its items, and the order in which they are dropped.
//!
//! Laws:
//!  1. `places` names exactly the filled slots, and `free` the others.
//!  2. `spares` has each spare slot once. Only that queue drops a spare item.
//!  3. `bytes` is the size of all items, and `spare_bytes` that of the spare ones.
//!
//! Worked example: the slots hold `a`, `b` and `c`, the hand is at `a`, and `a` was used. To make
//! room, the hand forgets that use and drops `b`.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher};

use holdfast_core::store::Record;

use crate::values::block::Block;

/// About the bytes of an item beside its content: its slot, its place in the table, its reference
/// count, and what the allocator rounds up.
pub(crate) const ITEM_OVERHEAD: usize = 192;

/// Identifies an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key(pub u64, pub u32, pub u32);

impl Key {
    /// A hash. The server chooses the keys, so it need not resist chosen collisions.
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

/// Passes on the hash of a [`Key`].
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

/// A record, or a block of records.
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
    /// A reader has needed it.
    Missed,
    /// It will probably be read, and has cost no read of its own.
    Likely,
    /// It was written, and probably nobody reads it.
    Spare,
    /// No reader has asked for the item, so it must not evict another one.
    IfRoom,
}

struct Slot {
    key: Key,
    item: Item,
    is_used: bool,
    is_spare: bool,
}

#[derive(Default)]
pub(super) struct Shard {
    places: HashMap<Key, u32, BuildHasherDefault<Unchanged>>,
    slots: Vec<Option<Slot>>,
    free: Vec<u32>,
    /// The slot that second chance looks at next.
    hand: usize,
    spares: VecDeque<u32>,
    spare_bytes: usize,
    /// Parts of the hashes of dropped items, about as many as there are items. A later one replaces
    /// an earlier one at the same place.
    dropped: Vec<u32>,
    pub bytes: usize,
    pub hits: u64,
    /// Missed items that were found in `dropped`.
    pub avoidable_reads: u64,
}

impl Shard {
    /// An item, which then counts as used.
    pub(super) fn get(&mut self, key: Key) -> Option<&Item> {
        self.place(key).map(|place| self.use_place(place))
    }

    /// The slot of an item. It is valid while the shard is locked.
    pub(super) fn place(&self, key: Key) -> Option<u32> {
        self.places.get(&key).copied()
    }

    /// The item in a slot, which then counts as used.
    pub(super) fn use_place(&mut self, place: u32) -> &Item {
        let slot = self.slots[place as usize].as_mut().expect("law 1");
        slot.is_used = true;
        self.hits += 1;
        &slot.item
    }

    pub(super) fn item(&self, place: u32) -> &Item {
        &self.slots[place as usize].as_ref().expect("law 1").item
    }

    /// Whether the shard takes an item with content of `len` bytes.
    pub(super) fn admits(&self, key: Key, len: usize, admission: Admission, limit: usize) -> bool {
        let room = match admission {
            Admission::Missed | Admission::Likely => limit,
            Admission::Spare => limit / 8,
            Admission::IfRoom => limit.saturating_sub(self.bytes),
        };
        ITEM_OVERHEAD + len <= room && !self.places.contains_key(&key)
    }

    /// Adds an item, unless another thread has just done so.
    pub(super) fn insert(&mut self, key: Key, item: Item, admission: Admission, limit: usize) {
        if self.places.contains_key(&key) {
            return;
        }
        if admission == Admission::Missed {
            let mark = self.dropped_mark(key);
            self.avoidable_reads += u64::from(mark.is_some_and(|mark| *mark == key.mixed() as u32));
        }
        // Make room first, so that the new item is not the one that is dropped.
        self.bytes += item.size();
        self.trim(limit);
        let place = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.slots[place as usize] = Some(Slot { key, item, is_used: false, is_spare: false });
        self.places.insert(key, place);
        if admission == Admission::Spare {
            self.make_spare(key, limit);
        }
    }

    /// The key of a record has changed. Only readers of older revisions need the record now.
    pub(super) fn replaced(&mut self, key: Key, limit: usize) {
        if self.places.contains_key(&key) {
            self.make_spare(key, limit);
            self.trim_spares(self.bytes / 5, limit);
        }
    }

    /// Makes an item spare, if the shard has it.
    fn make_spare(&mut self, key: Key, limit: usize) {
        let Some(&place) = self.places.get(&key) else { return };
        let slot = self.slots[place as usize].as_mut().expect("law 1");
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

    /// Drops items until the shard keeps this limit: the spare ones first.
    pub(super) fn trim(&mut self, limit: usize) {
        self.trim_spares(limit / 8, limit);
        while self.bytes > limit && !self.places.is_empty() {
            self.hand = (self.hand + 1) % self.slots.len();
            let Some(slot) = &mut self.slots[self.hand] else { continue };
            if !std::mem::take(&mut slot.is_used) {
                let key = self.remove(self.hand);
                self.remember_dropped(key);
            }
        }
    }

    fn remove(&mut self, place: usize) -> Key {
        let slot = self.slots[place].take().expect("the caller has looked at it");
        self.places.remove(&slot.key);
        self.free.push(place as u32);
        self.bytes -= slot.item.size();
        slot.key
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
        fn the_laws_hold_and_a_key_finds_its_own_item(
            steps in vec((0..7usize, 0..40u64, 0..20_000usize), 1..400),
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
