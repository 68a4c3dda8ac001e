//! Returns the memory of cached values that nobody needs.
//!
//! An allocator returns only whole pages to the system. After a burst of writes, the few records that
//! stay cached would each keep a page. So they are copied when the cache has shrunk by a third.
//!
//! Worked example: a burst has cached 100 MB, of which 30 MB are the newest versions of their keys.
//! Half a minute later the other 70 MB are dropped, and the 30 MB are contiguous in memory.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;

use super::{Generation, ValueCache, lock};

impl ValueCache {
    pub const AGEING_PERIOD: Duration = Duration::from_secs(10);

    /// Drops the items that have been unused for too long (law 4 of the cache). Call it every
    /// [`ValueCache::AGEING_PERIOD`], on a background thread, because it frees and copies items.
    pub fn age(&self) {
        let newest = Generation(self.generations.load(Relaxed).wrapping_sub(1));
        let (mut bytes, mut peak_bytes) = (0, 0);
        for shard in &self.shards {
            let mut shard = lock(shard);
            let dropped = shard.age(|key| newest.has(key));
            (bytes, peak_bytes) = (bytes + shard.bytes, peak_bytes + shard.peak_bytes);
            drop(shard);
            drop(dropped);
        }
        // Pack only below half the limit: a cache that was just trimmed to its limit has no room
        // for the copies.
        if bytes < peak_bytes / 3 * 2 && bytes <= self.limit() / 2 {
            self.pack();
        }
    }

    /// Defragments the cache: copies the records in address order, so that later copies reuse the
    /// freed pages.
    fn pack(&self) {
        let mut records = Vec::new();
        for shard in &self.shards {
            let mut shard = lock(shard);
            shard.peak_bytes = shard.bytes;
            records.extend(shard.record_addresses());
        }
        records.sort_unstable_by_key(|(address, _)| *address);
        for (_, key) in records {
            let Some(old) = self.shard(key).pair_mut(key).cloned() else { continue };
            let copy = Bytes::copy_from_slice(&old);
            if let Some(pair) = self.shard(key).pair_mut(key) {
                *pair = copy;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::RevSub;

    use super::*;
    use crate::values::Use;
    use crate::values::cache::tests::{block, has, id};

    #[test]
    fn only_newest_and_used_values_outlast_the_ageing() {
        let cache = ValueCache::new(16 << 20);
        let generation = cache.new_generation();
        for main in 1..=100 {
            cache.insert_written(generation, id(main), &block(&[(main, None)], 4000), true);
        }
        // Revision 1 is replaced, and then read as a previous value. 200 and 201 are read from a file.
        cache.insert_written(generation, id(101), &block(&[(101, Some(1))], 4000), true);
        assert!(has(&cache, generation, 1));
        for main in [200, 201] {
            cache.insert_read(
                generation,
                id(main),
                &block(&[(main, None)], 4000),
                RevSub::new(main, 0),
                Use::Wanted,
            );
        }
        for _ in 0..3 {
            cache.age();
            assert!(has(&cache, generation, 201));
        }
        assert_eq!(
            [1, 2, 101, 200].map(|main| has(&cache, generation, main)),
            [false, true, true, false]
        );
        cache.new_generation();
        (0..3).for_each(|_| cache.age());
        assert_eq!(cache.counts().bytes, 0, "another state has replaced this one");
    }

    #[test]
    fn records_are_copied_once_after_the_cache_has_shrunk_by_a_third() {
        let cache = ValueCache::new(16 << 20);
        let generation = cache.new_generation();
        for main in 1..=100 {
            cache.insert_written(generation, id(main), &block(&[(main, None)], 4000), true);
        }
        let is_copied_after_replacing = |replaced: std::ops::Range<i64>| {
            let key = generation.record(RevSub::new(100, 0));
            let pair = || cache.shard(key).pair_mut(key).cloned().unwrap();
            let before = pair();
            replaced.for_each(|main| cache.replaced(generation, RevSub::new(main, 0)));
            (0..3).for_each(|_| cache.age());
            assert_eq!(pair(), before);
            pair().as_ptr() != before.as_ptr()
        };
        assert_eq!([1..30, 30..40, 40..41].map(is_copied_after_replacing), [false, true, false]);
    }
}
