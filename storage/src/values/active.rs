//! The active run: the records that are in memory and in the log, but in no value file yet.
//!
//! Records are in chunks of write-once slots behind `Arc`s. A single writer fills the slots. A
//! reader has a [`ActiveRun`]: the chunks, and a range of ordinals whose slots were filled before the
//! reader got it. So no locks are needed. A checkpoint writes the records of a run to a file, and
//! then drops exactly these from the front. So an abandoned checkpoint leaves nothing to undo.
//!
//! A search for a revision first finds the chunk by binary search. Within the chunk it guesses the slot,
//! corrects the guess a few times, and then falls back to a binary search. Pairs that are read together
//! are prefetched before the first one is used, so that their CPU cache misses overlap.
//!
//! Memory is freed by whole chunks. So a chunk ends early when its records have [`CHUNK_BYTES`]. Otherwise
//! a chunk with free slots could keep any number of large values in memory after they were saved.
//!
//! Price: a slot takes 88 bytes beside the bytes of the record's pair. A new chunk copies the list
//! of chunks if a reader holds it: 40 bytes for each 1024 records of the run.
//!
//! Laws:
//!  1. Revisions ascend strictly in the order of ordinals.
//!  2. Every slot in `start..end` of a run is filled.
//!
//! Worked example: the ordinals 0 to 39 are filled, and a reader has `0..30`. After a checkpoint of
//! `0..30`, the writer trims its run to `30..40`. The reader still has its 30 records.

use std::hint::black_box;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use holdfast_core::id::RevSub;
use holdfast_core::store::{Pair, Record, VisitPair};

use super::kept_bytes;

/// The records with ordinals `start..end`, in order.
#[derive(Clone, Debug)]
pub(crate) struct ActiveRun {
    chunks: Arc<Vec<ChunkEntry>>,
    start: u64,
    end: u64,
    /// The logical size of all records before `end`. `dropped` is that of the records before `start`.
    counted: u64,
    dropped: u64,
    /// The value of `counted` when the last chunk began.
    chunk_counted: u64,
}

/// Marks the end of the records that a checkpoint has written to files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SealedRun {
    /// The ordinal after the last of these records.
    end: u64,
    /// The logical bytes of all records before `end`.
    counted: u64,
}

/// An entry in the list of chunks: a chunk, with its first ordinal and revision for searches.
#[derive(Clone, Debug)]
struct ChunkEntry {
    /// Ordinal and revision of its first slot.
    base: u64,
    first: RevSub,
    /// The number of its slots that may be filled.
    len: u64,
    /// The assumed number of records per revision, for guessing slots. Until the chunk is full,
    /// this is the estimate from the previous chunk.
    each: i64,
    chunk: Arc<Chunk>,
}

/// Write-once slots for consecutive ordinals.
#[derive(Debug)]
pub(crate) struct Chunk {
    slots: Box<[OnceLock<Record>]>,
}

/// The smallest and the largest number of records in a chunk. Within these limits, a new chunk has
/// as many slots as the run has records.
const CHUNK_RECORDS: (u64, u64) = (16, 1024);

/// A chunk takes no further record once its records have this many bytes.
pub(crate) const CHUNK_BYTES: u64 = 2 << 20;

impl ActiveRun {
    pub(crate) fn new() -> ActiveRun {
        ActiveRun {
            chunks: Arc::default(),
            start: 0,
            end: 0,
            counted: 0,
            dropped: 0,
            chunk_counted: 0,
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.end - self.start
    }

    /// Appends a record. Only the engine's own run may grow, not a clone: clones share the
    /// write-once slots.
    pub(crate) fn push(&mut self, record: Record) {
        if let Some(last) = self.last() {
            assert!(record.at > last, "records ascend: {} after {last}", record.at);
        }
        if self.chunks.last().is_none_or(|entry| self.end == entry.end()) {
            let (low, high) = CHUNK_RECORDS;
            let len = self.len().clamp(low, high);
            let chunk = Arc::new(Chunk { slots: (0..len).map(|_| OnceLock::new()).collect() });
            self.chunk_counted = self.counted;
            let entries = Arc::make_mut(&mut self.chunks);
            let each = entries.last_mut().map_or(1, |full| full.update_estimate(record.at));
            entries.push(ChunkEntry { base: self.end, first: record.at, len, each, chunk });
        }
        let entry = self.chunks.last().expect("a chunk with room was made if there was none");
        self.counted += kept_bytes(record.kv.len() as u64, 1);
        let slot = &entry.chunk.slots[(self.end - entry.base) as usize];
        assert!(slot.set(record).is_ok(), "one writer fills each slot once");
        self.end += 1;
        if self.counted - self.chunk_counted >= CHUNK_BYTES
            && let Some(entry) = Arc::make_mut(&mut self.chunks).last_mut()
        {
            entry.len = self.end - entry.base;
        }
    }

    pub(crate) fn kept_bytes(&self) -> u64 {
        self.counted - self.dropped
    }

    /// The logical bytes of the records that were added after an earlier state of this run.
    pub(crate) fn bytes_after(&self, earlier: &SealedRun) -> u64 {
        self.counted - earlier.counted
    }

    /// The current end of the run, for a later [`ActiveRun::trim`].
    pub(crate) fn sealed(&self) -> SealedRun {
        SealedRun { end: self.end, counted: self.counted }
    }

    /// Drops the records of an earlier state of this run. Returns the chunks that are then empty,
    /// which the caller frees later.
    pub(crate) fn trim(&mut self, sealed: SealedRun) -> Vec<Arc<Chunk>> {
        (self.start, self.dropped) = (sealed.end, sealed.counted);
        let first = self.chunks.partition_point(|entry| entry.end() <= self.start);
        let mut dropped = self.chunks.to_vec();
        self.chunks = Arc::new(dropped.split_off(first));
        dropped.into_iter().map(|entry| entry.chunk).collect()
    }

    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(crate) fn start(&self) -> u64 {
        self.start
    }

    pub(crate) fn get(&self, ordinal: u64) -> Option<&Record> {
        (self.start..self.end).contains(&ordinal).then(|| self.slot(ordinal))
    }

    pub(crate) fn first(&self) -> Option<RevSub> {
        self.get(self.start).map(|record| record.at)
    }

    pub(crate) fn last(&self) -> Option<RevSub> {
        self.get(self.end.wrapping_sub(1)).map(|record| record.at)
    }

    pub(crate) fn find(&self, at: RevSub) -> Option<&Record> {
        let entry = self.entry(at)?;
        let ordinals = self.ordinals(entry);
        entry.look(at, &ordinals).or_else(|| {
            let ordinal = entry.lower_bound(at, ordinals.clone());
            ordinals.contains(&ordinal).then(|| entry.get(ordinal)).filter(|found| found.at == at)
        })
    }

    /// Visits the pair of each revision, in the given order, until `visit` breaks. The error is the
    /// first revision that the run does not have.
    pub(crate) fn each(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), RevSub> {
        for group in at.chunks(TOGETHER) {
            for (at, record) in group.iter().zip(self.find_each(group)) {
                if visit(Pair::whole(&record.ok_or(*at)?.kv)).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Looks up at most [`TOGETHER`] revisions in the run, and prefetches their pairs into the CPU cache.
    pub(super) fn find_each(&self, group: &[RevSub]) -> [Option<&Record>; TOGETHER] {
        let (mut found, mut records) = ([None; TOGETHER], [None; TOGETHER]);
        let Some(first) = self.first() else { return records };
        let mut near = 0;
        for (at, found) in group.iter().zip(&mut found).filter(|(at, _)| **at >= first) {
            let entry = self.entry_near(*at, &mut near);
            *found = entry.and_then(|entry| entry.nearest(*at, &self.ordinals(entry)));
        }
        // Nothing below depends on the loaded values, so the CPU loads all of them at the same
        // time.
        let loaded = found.iter().flatten().filter_map(|slot| slot.get());
        black_box(loaded.fold(0, |sum, record| sum ^ record.at.main.0 ^ record.kv.len() as i64));
        for ((at, slot), record) in group.iter().zip(found).zip(&mut records) {
            let guessed = slot.and_then(|slot| slot.get()).filter(|record| record.at == *at);
            *record = guessed.or_else(|| slot.and_then(|_| self.find(*at)));
        }
        records.iter().flatten().for_each(|record| touch(&record.kv));
        records
    }

    /// The ordinal of the first record at or after a revision.
    pub(crate) fn lower_bound(&self, at: RevSub) -> u64 {
        self.entry(at).map_or(self.start, |entry| entry.lower_bound(at, self.ordinals(entry)))
    }

    /// The last chunk that begins at or before a revision.
    fn entry(&self, at: RevSub) -> Option<&ChunkEntry> {
        let after = self.chunks.partition_point(|entry| entry.first <= at);
        Some(&self.chunks[after.checked_sub(1)?])
    }

    /// Like `entry`, but tries the chunk `near` first: revisions that are read together are often
    /// in one chunk.
    fn entry_near(&self, at: RevSub, near: &mut usize) -> Option<&ChunkEntry> {
        let begins = |nth: usize| self.chunks.get(nth).is_some_and(|entry| entry.first <= at);
        if !begins(*near) || begins(*near + 1) {
            *near = self.chunks.partition_point(|entry| entry.first <= at).checked_sub(1)?;
        }
        self.chunks.get(*near)
    }

    fn ordinals(&self, entry: &ChunkEntry) -> Range<u64> {
        entry.base.max(self.start)..entry.end().min(self.end)
    }

    fn slot(&self, ordinal: u64) -> &Record {
        let after = self.chunks.partition_point(|entry| entry.base <= ordinal);
        self.chunks[after - 1].get(ordinal)
    }
}

/// The number of pairs that are read together: about twice the loads that a CPU core can have in
/// flight.
pub(super) const TOGETHER: usize = 32;

/// How many times a wrong guess of a slot is corrected before a binary search takes over.
const GUESSES: usize = 4;

/// Loads the beginning of a pair into the CPU cache. No instruction waits for these loads, so they
/// do not delay those that follow.
pub(super) fn touch(pair: &[u8]) {
    let lines = pair.chunks(64).take(16);
    black_box(lines.fold(0, |sum, line| sum ^ line[0]));
}

impl ChunkEntry {
    fn end(&self) -> u64 {
        self.base + self.len
    }

    /// Computes `each` for a full chunk, and returns it. `next` is the revision of the first record
    /// after the chunk.
    fn update_estimate(&mut self, next: RevSub) -> i64 {
        let mains = next.main.0 - self.first.main.0;
        let records = self.len as i64;
        if mains > 0 {
            let whole = records + i64::from(self.first.sub) - i64::from(next.sub);
            self.each = (whole / mains).max(1);
        }
        self.each
    }

    /// The ordinal of a revision, if each revision has `each` records.
    fn guess(&self, at: RevSub) -> u64 {
        let mains = (at.main.0 - self.first.main.0).saturating_mul(self.each);
        let subs = i64::from(at.sub) - i64::from(self.first.sub);
        self.base.saturating_add_signed(mains.saturating_add(subs))
    }

    /// The slot where the search for a revision begins.
    fn nearest(&self, at: RevSub, ordinals: &Range<u64>) -> Option<&OnceLock<Record>> {
        let ordinal = self.guess(at).clamp(ordinals.start, ordinals.clone().next_back()?);
        self.chunk.slots.get((ordinal - self.base) as usize)
    }

    /// The record at a revision, if a few guesses find it. The first guess assumes `each` records
    /// per revision. Further guesses correct it with the chunk's average number.
    fn look(&self, at: RevSub, ordinals: &Range<u64>) -> Option<&Record> {
        let (first, last) = (self.base, ordinals.clone().next_back()?);
        let mut ordinal = self.guess(at);
        let mut seen = self.get(ordinal.clamp(ordinals.start, last));
        let mut guesses = 0..GUESSES;
        while seen.at != at && guesses.next().is_some() {
            let mains = (self.get(last).at.main.0 - self.first.main.0).max(1);
            let average = (last - first) as i64 / mains;
            let subs = i64::from(at.sub) - i64::from(seen.at.sub);
            let by = (at.main.0 - seen.at.main.0).saturating_mul(average).saturating_add(subs);
            ordinal = ordinal.clamp(ordinals.start, last).saturating_add_signed(by);
            seen = self.get(ordinal.clamp(ordinals.start, last));
        }
        (seen.at == at).then_some(seen)
    }

    /// The first ordinal in `ordinals` whose record is at or after the revision `at`.
    fn lower_bound(&self, at: RevSub, ordinals: Range<u64>) -> u64 {
        let Range { start: mut low, end: mut high } = ordinals;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.get(middle).at < at {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    fn get(&self, ordinal: u64) -> &Record {
        let slot = &self.chunk.slots[(ordinal - self.base) as usize];
        slot.get().expect("law 2: the slot is filled")
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

    use super::*;

    fn record(main: i64) -> Record {
        Record { at: RevSub::new(main, 0), prev: None, tombstone: false, kv: Bytes::new() }
    }

    fn trim(run: &mut ActiveRun, count: u64) {
        let end = run.start() + count;
        run.trim(SealedRun { end, counted: 0 });
    }

    fn mains(run: &ActiveRun) -> Vec<i64> {
        (run.start()..run.end()).map(|ordinal| run.get(ordinal).unwrap().at.main.0).collect()
    }

    #[test]
    fn readers_keep_their_records_while_the_writer_appends_and_trims() {
        let mut run = ActiveRun::new();
        let mut seen = Vec::new();
        for main in 0..5000 {
            run.push(record(main * 2));
            if main % 311 == 0 {
                seen.push((run.clone(), mains(&run)));
            }
            if main % 1000 == 999 {
                trim(&mut run, 700);
            }
        }
        assert_eq!(run.len(), 1500);
        for (reader, expected) in seen {
            assert_eq!(mains(&reader), expected);
        }
    }

    #[test]
    fn saved_values_leave_memory_although_their_chunk_has_free_slots() {
        let mut run = ActiveRun::new();
        (0..2100).for_each(|main| run.push(record(main)));
        let values = [(); 9].map(|()| Bytes::from(vec![0; 1 << 20]));
        for (main, kv) in (2100..).zip(values.clone()) {
            run.push(Record { kv, ..record(main) });
        }
        assert!((0..2109).all(|main| run.find(RevSub::new(main, 0)).is_some()));
        run.trim(run.sealed());
        assert_eq!(values.iter().filter(|value| !value.is_unique()).count(), 1);
    }

    #[test]
    fn a_record_is_found_by_its_revision() {
        let mut run = ActiveRun::new();
        (0..3000).for_each(|main| run.push(record(main * 2)));
        trim(&mut run, 100);
        assert_eq!(
            run.find(RevSub::new(4000, 0)).map(|record| record.at),
            Some(RevSub::new(4000, 0))
        );
        for absent in [RevSub::new(198, 0), RevSub::new(4001, 0), RevSub::new(6000, 0)] {
            assert_eq!(run.find(absent), None, "{absent}");
        }
        assert_eq!(
            (run.first(), run.last()),
            (Some(RevSub::new(200, 0)), Some(RevSub::new(5998, 0)))
        );
        trim(&mut run, 2900);
        assert_eq!((run.first(), run.last(), run.len()), (None, None, 0));
        run.push(record(9000));
        assert_eq!(mains(&run), [9000]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(crate::test_aids::repetitions(32, 256)))]
        /// Revisions with several records, gaps between revisions, and trims at any place.
        #[test]
        fn lookups_in_the_active_run_agree_with_a_plain_list(
            steps in vec((0..3i64, 0..3u32), 1..3000),
            trim in 0..3000u64,
        ) {
            let mut run = ActiveRun::new();
            let mut at = RevSub::new(1, 0);
            let mut list = Vec::new();
            for (mains, subs) in steps {
                at = match mains {
                    0 => RevSub::new(at.main.0, at.sub + 1 + subs),
                    more => RevSub::new(at.main.0 + more, 0),
                };
                run.push(Record { at, kv: at.to_string().into(), ..record(0) });
                list.push(at);
            }
            let trim = trim.min(list.len() as u64);
            self::trim(&mut run, trim);
            for main in 0..=at.main.0 + 1 {
                for wanted in [RevSub::new(main, 0), RevSub::new(main, 1), RevSub::new(main, 4)] {
                    let bound = list.partition_point(|at| *at < wanted).max(trim as usize);
                    prop_assert_eq!(run.lower_bound(wanted), bound as u64, "{}", wanted);
                    let there = list[trim as usize..].contains(&wanted);
                    prop_assert_eq!(run.find(wanted).map(|found| found.at), there.then_some(wanted));
                }
            }
            let held = &list[trim as usize..];
            let scattered: Vec<_> = (0..held.len()).map(|n| held[n * 7919 % held.len()]).collect();
            let mut pairs = Vec::new();
            let all = run.each(&scattered, &mut |pair| {
                pairs.push(pair.share());
                ControlFlow::Continue(())
            });
            let pair = |at: &RevSub| Bytes::from(at.to_string());
            prop_assert_eq!((all, &pairs), (Ok(()), &scattered.iter().map(pair).collect()));
            let absent = RevSub::new(at.main.0 + 1, 0);
            let asked = [&scattered[..], &[absent]].concat();
            prop_assert_eq!(run.each(&asked, &mut |_| ControlFlow::Continue(())), Err(absent));
        }
    }
}
