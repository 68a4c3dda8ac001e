//! A cache of verified values, which all snapshots of an engine share.
//!
//! Large records are cached one by one, under their revisions. So a replaced value does not stay in
//! memory because its neighbour is read, and a record stays cached when it moves to another file.
//! Small records are cached as whole blocks, because an entry for each would double their size.
//!
//! Items that probably nobody reads are *spare*: blocks that a checkpoint has written, and records
//! whose key has changed since. They wait in a queue, and are evicted at its end unless they were
//! used. The other items are evicted by the second-chance (clock) algorithm. The cache has shards
//! with a lock each, which is never held during a read from the disk.
//!
//! New memory costs a page fault for each page. So while nobody reads values, the only written
//! records that are cached are large ones that fit into a block, such as Kubernetes' objects.
//! Uncached, a list of them would need one disk read per few kilobytes.
//!
//! Laws:
//!  1. All items take at most the limit, and the spare ones at most an eighth of it. Replaced records
//!     take about a fifth of the cached bytes at most.
//!  2. A written item may evict others only if at most a quarter of the limit was written since the
//!     last read of a value, from memory or from a file.
//!  3. Each state that was opened or installed has a [`Generation`] of its own, and finds no item of
//!     another one. A snapshot may repair this member, and then has other values at the same
//!     revisions.
//!  4. An unused item survives at most two calls of [`ValueCache::age`], because most replaced values are
//!     soon compacted. The exception is a record that is known to be the *newest* version of its key. It
//!     stays for an hour without a use, or until a checkpoint has written its successor.
//!  5. A full cache admits only one in 16 of the large records that lists read. So a list that is
//!     larger than the cache evicts few items, and still gets some hits when it is repeated.
//!
//! Worked example: `a` was put at `r5`, and a checkpoint has cached that record. `a` is put again
//! at `r9`. The next checkpoint caches `r9`, and `r5` becomes spare. Half a minute later it is gone.

use std::hint::black_box;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Mutex, MutexGuard};

use holdfast_core::id::RevSub;
use holdfast_core::store::Record;

use super::Use;
use super::active::TOGETHER;
use super::block::{BLOCK_BYTES_MAX, Block, RawRecord};

mod ageing;
mod shard;

use shard::{Admission, Key, Shard};
pub(crate) use shard::{ITEM_OVERHEAD, Item};

/// A cache has one shard per `SHARD_BYTES` bytes, and at most `SHARDS_MAX` shards.
const SHARD_BYTES: usize = 16 << 20;
const SHARDS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockId {
    pub(crate) file_id: u64,
    pub(crate) number: u32,
}

/// The cached items for a group of revisions that are read together.
pub(crate) type Items = [Option<Item>; TOGETHER];

/// Identifies a series of states, each of which results from the previous one by applying entries.
/// Cache items of different generations are kept apart (law 3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Generation(u32);

impl Generation {
    fn has(self, key: Key) -> bool {
        key.2 >> 1 == self.0
    }

    fn block(self, id: BlockId) -> Key {
        Key(id.file_id, id.number, self.0 << 1)
    }

    fn record(self, at: RevSub) -> Key {
        Key(at.main.0 as u64, at.sub, self.0 << 1 | 1)
    }
}

/// The cache for values from files. Its limit can change while it is used.
pub struct ValueCache {
    limit: AtomicUsize,
    /// The memory of the engine's key index. It shares a budget with the cache.
    index_bytes: AtomicUsize,
    /// How many more bytes of newly written items may evict others. Each read of a value resets
    /// this (law 2).
    wanted: AtomicUsize,
    generations: AtomicU32,
    /// Whether any record was ever cached apart from its block. If not, lookups of such records are
    /// skipped.
    has_records: AtomicBool,
    disk_reads: AtomicU64,
    shards: Box<[Mutex<Shard>]>,
}

/// The size of a [`ValueCache`], and its statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheCounts {
    pub bytes: usize,
    /// The most bytes that it may use now.
    pub limit: usize,
    pub hits: u64,
    /// Blocks that were read because a value was not cached.
    pub disk_reads: u64,
    /// An estimate of how many of `disk_reads` a cache of twice the size would have avoided.
    pub avoidable_reads: u64,
}

impl std::fmt::Debug for ValueCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ValueCache({} bytes)", self.limit.load(Relaxed))
    }
}

impl ValueCache {
    pub fn new(limit: usize) -> ValueCache {
        let shards = (limit / SHARD_BYTES).clamp(1, SHARDS_MAX);
        ValueCache {
            limit: AtomicUsize::new(limit),
            index_bytes: AtomicUsize::new(0),
            wanted: AtomicUsize::new(0),
            generations: AtomicU32::new(0),
            has_records: AtomicBool::new(false),
            disk_reads: AtomicU64::new(0),
            shards: (0..shards).map(|_| Mutex::default()).collect(),
        }
    }

    /// Changes the limit. The calling thread frees the items that exceed it.
    pub fn set_limit(&self, limit: usize) {
        if self.limit.swap(limit, Relaxed) > limit {
            self.shards.iter().for_each(|shard| lock(shard).trim(self.shard_limit()));
        }
    }

    /// The memory of the key index in the last published state. Any thread may ask for it here.
    pub fn index_bytes(&self) -> usize {
        self.index_bytes.load(Relaxed)
    }

    pub(crate) fn set_index_bytes(&self, bytes: u64) {
        self.index_bytes.store(bytes as usize, Relaxed);
    }

    pub fn counts(&self) -> CacheCounts {
        let (limit, disk_reads) = (self.limit(), self.disk_reads());
        let mut counts = CacheCounts { limit, disk_reads, ..CacheCounts::default() };
        for shard in self.shards.iter().map(lock) {
            counts.bytes += shard.bytes;
            counts.hits += shard.hits;
            counts.avoidable_reads += shard.avoidable_reads;
        }
        counts
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    pub(crate) fn disk_reads(&self) -> u64 {
        self.disk_reads.load(Relaxed)
    }

    /// Begins a new generation, which has no items yet.
    pub(crate) fn new_generation(&self) -> Generation {
        Generation(self.generations.fetch_add(1, Relaxed))
    }

    /// Call this when a value is read. Written items may then evict others again (law 2).
    pub(crate) fn note_reader(&self) {
        self.wanted.store(self.limit.load(Relaxed) / 4, Relaxed);
    }

    /// The record at a revision, if it is cached on its own, apart from its block.
    pub(crate) fn record(&self, generation: Generation, at: RevSub) -> Option<Item> {
        self.has_records.load(Relaxed).then(|| self.get(generation.record(at)))?
    }

    /// Like `record`, for up to [`TOGETHER`] revisions. Those from `end` on are not looked up.
    pub(crate) fn records(&self, generation: Generation, group: &[RevSub], end: RevSub) -> Items {
        let mut items = [const { None }; TOGETHER];
        if self.has_records.load(Relaxed) {
            let wanted = group.iter().enumerate().filter(|(_, at)| **at < end);
            self.get_each(wanted.map(|(nth, at)| (nth, generation.record(*at))), &mut items);
        }
        items
    }

    /// Looks up blocks, each for a position in `items`.
    pub(crate) fn blocks(
        &self,
        generation: Generation,
        ids: &[(usize, BlockId)],
        items: &mut Items,
    ) {
        self.get_each(ids.iter().map(|(nth, id)| (*nth, generation.block(*id))), items);
    }

    /// In a large cache each look-up misses the CPU's caches four times. Taking a lock would wait for
    /// the misses before it. So all shards are locked first, and each stage is done for all keys.
    fn get_each(&self, keys: impl Iterator<Item = (usize, Key)>, items: &mut Items) {
        let mut order = Vec::with_capacity(TOGETHER);
        order.extend(keys.map(|(nth, key)| (self.shard_of(key), nth, key)));
        // Lock the shards in ascending order, as all threads do, to avoid a deadlock.
        order.sort_unstable_by_key(|(shard, ..)| *shard);
        let mut shards = Vec::with_capacity(order.len());
        for same in order.chunk_by_mut(|a, b| a.0 == b.0) {
            shards.push(lock(&self.shards[same[0].0]));
            same.iter_mut().for_each(|(shard, ..)| *shard = shards.len() - 1);
        }
        let mut found = Vec::with_capacity(order.len());
        found.extend(order.iter().filter_map(|&(shard, nth, key)| {
            shards[shard].place(key).map(|place| (nth, shard, place))
        }));
        for &(_, shard, place) in &found {
            shards[shard].use_place(place);
        }
        // Prefetches the reference counts.
        for &(_, shard, place) in &found {
            black_box(match shards[shard].item(place) {
                Item::Record(record) => record.kv.is_unique(),
                Item::Block(block) => block.is_unique(),
            });
        }
        for &(nth, shard, place) in &found {
            items[nth] = Some(shards[shard].item(place).clone());
        }
    }

    pub(crate) fn block(&self, generation: Generation, id: BlockId) -> Option<Block> {
        match self.get(generation.block(id))? {
            Item::Block(block) => Some(block),
            Item::Record(_) => None,
        }
    }

    /// Caches a block that was read from the disk for the record at `at`. Other large records of
    /// the block are not cached, because they may have been replaced long ago. Returns the record
    /// at `at` if it is large, unless `how` is `Passed`.
    pub(crate) fn insert_read(
        &self,
        generation: Generation,
        id: BlockId,
        block: &Block,
        at: RevSub,
        how: Use,
    ) -> Option<Record> {
        self.disk_reads.fetch_add(1, Relaxed);
        if !block.has_large_records() {
            let make = || Item::Block(block.clone());
            self.insert(generation.block(id), block.len(), Admission::Missed, make);
        }
        match how {
            Use::Wanted => self.insert_large(generation, block, at, Admission::Missed),
            Use::Listed => self.insert_large(generation, block, at, Admission::Listed),
            Use::Passed => None,
        }
    }

    /// Caches and returns another large record that the reader needs from a block that was just read.
    pub(crate) fn insert_neighbour(
        &self,
        generation: Generation,
        block: &Block,
        at: RevSub,
        how: Use,
    ) -> Option<Record> {
        let admission =
            if how == Use::Listed { Admission::ListedNeighbour } else { Admission::Likely };
        self.insert_large(generation, block, at, admission)
    }

    /// Caches and returns a large record. The cache and the reader share one copy of it. So the
    /// reader does not keep the block, and the next read reuses the block's memory while it is
    /// still in the CPU cache.
    fn insert_large(
        &self,
        generation: Generation,
        block: &Block,
        at: RevSub,
        admission: Admission,
    ) -> Option<Record> {
        let raw = block.has_large_records().then(|| block.look(at))??;
        // Return `None` for a damaged record: the reader then uses the block, and reports the damage.
        let record = raw.verify().ok().map(|()| raw.copy())?;
        self.insert_record(generation.record(at), record.kv.len(), admission, || record.clone());
        Some(record)
    }

    /// Caches the records of a read-ahead block that `is_wanted` selects, as far as there is free room.
    pub(crate) fn insert_ahead(
        &self,
        generation: Generation,
        id: BlockId,
        block: &Block,
        is_wanted: &dyn Fn(&RawRecord<'_>) -> bool,
    ) {
        let mut wanted = block.raw_records().filter(is_wanted);
        if block.has_large_records() {
            for raw in wanted {
                self.insert_record(
                    generation.record(raw.at),
                    raw.kv.len(),
                    Admission::IfRoom,
                    || raw.copy(),
                );
            }
        } else if wanted.next().is_some() {
            self.insert(generation.block(id), block.len(), Admission::IfRoom, || {
                Item::Block(block.clone())
            });
        }
    }

    /// Caches a block that a checkpoint has written (law 2). Large records are cached only if they
    /// are new: those that were moved from another file are already cached if they are in use.
    pub(crate) fn insert_written(
        &self,
        generation: Generation,
        id: BlockId,
        block: &Block,
        is_new: bool,
    ) {
        if block.has_large_records() && !is_new {
            return;
        }
        self.admit_written(generation, id, block);
        // Check blocks of small records too: a tombstone is small, but may delete a large cached value.
        if is_new && self.has_records.load(Relaxed) {
            block
                .raw_records()
                .filter_map(|raw| raw.prev)
                .for_each(|prev| self.replaced(generation, prev));
        }
    }

    /// Notes that a newer version has replaced the record at this revision.
    pub(crate) fn replaced(&self, generation: Generation, at: RevSub) {
        let key = generation.record(at);
        self.shard(key).replaced(key, self.shard_limit());
    }

    fn admit_written(&self, generation: Generation, id: BlockId, block: &Block) {
        let wanted = self.wanted.load(Relaxed).checked_sub(block.len());
        let is_wanted = wanted.inspect(|wanted| self.wanted.store(*wanted, Relaxed)).is_some();
        if !block.has_large_records() {
            if is_wanted {
                let make = || Item::Block(block.clone());
                self.insert(generation.block(id), block.len(), Admission::Spare, make);
            }
            return;
        }
        for raw in block.raw_records() {
            let admission = match (is_wanted, raw.tombstone) {
                (true, true) => Admission::Spare,
                (true, false) => Admission::Written,
                (false, false) if raw.kv.len() < BLOCK_BYTES_MAX => Admission::IfRoom,
                (false, _) => continue,
            };
            self.insert_record(generation.record(raw.at), raw.kv.len(), admission, || raw.copy());
        }
    }

    fn get(&self, key: Key) -> Option<Item> {
        self.shard(key).get(key).cloned()
    }

    fn insert_record(&self, key: Key, len: usize, how: Admission, make: impl FnOnce() -> Record) {
        if !self.has_records.load(Relaxed) {
            self.has_records.store(true, Relaxed);
        }
        self.insert(key, len, how, || Item::Record(make()));
    }

    /// Makes the item outside of the lock, because copying into new memory takes microseconds.
    fn insert(&self, key: Key, len: usize, admission: Admission, make: impl FnOnce() -> Item) {
        let limit = self.shard_limit();
        if self.shard(key).admits(key, len, admission, limit) {
            let item = make();
            self.shard(key).insert(key, item, admission, limit);
        }
    }

    fn shard(&self, key: Key) -> MutexGuard<'_, Shard> {
        lock(&self.shards[self.shard_of(key)])
    }

    fn shard_of(&self, key: Key) -> usize {
        // Use middle bits, because the shard's hash table uses the highest and the lowest bits.
        let part = (key.mixed() >> 32) as u16;
        (usize::from(part) * self.shards.len()) >> 16
    }

    fn shard_limit(&self) -> usize {
        self.limit.load(Relaxed) / self.shards.len()
    }
}

fn lock(shard: &Mutex<Shard>) -> MutexGuard<'_, Shard> {
    shard.lock().expect("no code that holds the cache can panic")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::block::BlockBuilder;

    /// A block with one record of `len` bytes per change. A change is a revision, and the key's
    /// previous one.
    pub(super) fn block(changes: &[(i64, Option<i64>)], len: usize) -> Block {
        let mut builder = BlockBuilder::new(16 << 10);
        for (main, prev) in changes {
            let (at, prev) = (RevSub::new(*main, 0), prev.map(|prev| RevSub::new(prev, 0)));
            assert!(builder.push(&Record { at, prev, tombstone: false, kv: vec![7; len].into() }));
        }
        builder.finish(1, 0)
    }

    pub(super) fn id(number: i64) -> BlockId {
        BlockId { file_id: 1, number: number as u32 }
    }

    pub(super) fn has(cache: &ValueCache, generation: Generation, main: i64) -> bool {
        cache.record(generation, RevSub::new(main, 0)).is_some()
    }

    #[test]
    fn huge_written_values_are_cached_only_while_somebody_reads() {
        let cache = ValueCache::new(1 << 20);
        let generation = cache.new_generation();
        let write = |main| {
            cache.insert_written(generation, id(main), &block(&[(main, None)], 20_000), true)
        };
        write(1);
        assert_eq!(cache.counts().bytes, 0);
        cache.note_reader();
        (2..200).for_each(write);
        assert!(
            has(&cache, generation, 12) && !has(&cache, generation, 16),
            "a quarter of the limit"
        );
        assert!(!has(&cache, cache.new_generation(), 12), "law 3");
    }

    #[test]
    fn written_objects_fill_the_free_room_without_a_reader() {
        let cache = ValueCache::new(1 << 20);
        let generation = cache.new_generation();
        for main in 0..500 {
            cache.insert_written(generation, id(main), &block(&[(main, None)], 4000), true);
        }
        assert!(
            (0..240).all(|main| has(&cache, generation, main)) && !has(&cache, generation, 499)
        );
        for main in 500..1000 {
            cache.insert_written(
                generation,
                id(main),
                &block(&[(main, Some(main - 500))], 9),
                true,
            );
        }
        assert!(cache.counts().bytes < 5000, "small records have replaced them");
    }

    #[test]
    fn replaced_values_take_a_fifth_of_the_cache_and_current_ones_stay() {
        let cache = ValueCache::new(16 << 20);
        let generation = cache.new_generation();
        for main in 0..5000 {
            cache.note_reader();
            let changed = block(&[(main, (main >= 100).then_some(main - 100))], 4000);
            cache.insert_written(generation, id(main), &changed, true);
        }
        assert!(cache.counts().bytes < 125 * 4200);
        assert!((4900..5000).all(|main| has(&cache, generation, main)));
    }

    #[test]
    fn a_large_record_is_cached_alone_and_small_records_as_a_block() {
        let cache = ValueCache::new(10_000);
        let generation = cache.new_generation();
        let large = |main| block(&[(main, None), (main + 1, None)], 4000);
        cache.insert_read(generation, id(0), &large(10), RevSub::new(10, 0), Use::Wanted);
        assert!(!has(&cache, generation, 11));
        cache.insert_read(generation, id(1), &large(20), RevSub::new(21, 0), Use::Wanted);
        assert!(
            has(&cache, generation, 21)
                && has(&cache, generation, 10)
                && !has(&cache, generation, 20)
        );
        cache.insert_read(
            generation,
            id(2),
            &block(&[(30, None)], 100),
            RevSub::new(30, 0),
            Use::Wanted,
        );
        assert!(cache.block(generation, id(2)).is_some() && !has(&cache, generation, 30));
        assert_eq!(cache.counts().disk_reads, 3);
        cache.set_limit(0);
        assert_eq!(cache.counts().bytes, 0);
    }

    #[test]
    fn the_cache_counts_the_disk_reads_that_a_larger_cache_would_avoid() {
        let avoidable = |records: i64| {
            let cache = ValueCache::new(1 << 20);
            let generation = cache.new_generation();
            for main in (0..20_000).map(|nth| nth % records) {
                let block = block(&[(main, None)], 1000);
                cache.insert_read(generation, id(main), &block, RevSub::new(main, 0), Use::Wanted);
            }
            cache.counts().avoidable_reads
        };
        assert!(avoidable(1200) > 10_000, "a third more than fits");
        assert!(avoidable(10_000) < 200, "ten times as many");
    }

    #[test]
    fn the_reader_of_a_large_record_shares_it_with_the_cache_and_keeps_no_block() {
        let cache = ValueCache::new(1 << 20);
        let (generation, at) = (cache.new_generation(), RevSub::new(2, 0));
        let read = block(&[(2, None), (3, None), (4, None)], 5_000);
        let record =
            cache.insert_read(generation, id(0), &read, at, Use::Wanted).expect("it is large");
        let Some(Item::Record(cached)) = cache.record(generation, at) else { panic!("not cached") };
        assert_eq!(record.kv.as_ptr(), cached.kv.as_ptr());
        assert!(read.bytes().is_unique());
    }

    #[test]
    fn a_repeated_list_of_twice_the_cache_size_hits_for_a_third_of_its_records() {
        for records in [100, 1_000] {
            let cache = ValueCache::new(records * (1_000 + ITEM_OVERHEAD));
            let generation = cache.new_generation();
            let misses = |main: &i64| {
                let at = RevSub::new(*main, 0);
                let read = block(&[(*main, None)], 1_000);
                cache.record(generation, at).is_none()
                    && cache.insert_read(generation, id(*main), &read, at, Use::Listed).is_some()
            };
            let [.., last] = [(); 4].map(|()| (0..2 * records as i64).filter(misses).count());
            assert!(last < 2 * records * 2 / 3, "{last} misses with room for {records}");
        }
    }
}
