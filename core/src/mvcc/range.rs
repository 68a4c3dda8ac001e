//! Answers Range requests, at once or in slices.
//!
//! Leaves out permissions, and waiting for a read index.
//!
//! Laws (etcd's):
//!  1. `count` is the number of keys in the range at the revision read, regardless of limit and
//!     filters. At the newest revision it comes from the index in O(log n).
//!  2. With the default order and no filter a read stops after limit + 1 keys, *then* sorts them by
//!     the target, and then cuts. With an order or a filter it reads everything, filters, sorts and
//!     cuts. In ascending key order, stopping after limit + 1 keys that pass the filters gives the
//!     same answer. In descending key order, so does reading only the last limit + 1 keys.
//!  3. `more` says whether the limit has cut off anything.
//!  4. keys_only answers from the index, unless the target is the value. Unlike etcd 3.7, it keeps the lease.
//!  5. Equal results have no defined order in etcd. Here they are in key order.
//!
//! Values are read last, and only those of the answer, so a small page of a list costs little.
//! Pairs in memory are copied in the answer's order. At the first pair that is on disk, all such
//! pairs for the next megabytes of the answer are read in revision order, and buffered
//! (`fetch.rs`). A long answer is only measured (`range/long.rs`).
//!
//! An answer in key order is also built some thousands of keys at a time. A vector of all found
//! keys would take 64 MB for a million of them, and be reallocated again and again. The allocator
//! copies such a block under a lock that the thread which applies commands may need.
//!
//! Worked example: the keys are a=3, b=1, c=2, the limit is 1, and the target is the value. Without
//! an order the read takes a and b (limit + 1), sorts them to b, a, and answers b with more = true
//! and count = 3. In ascending order it answers b as well, but has considered c.

mod estimate;
mod long;
mod paging;
mod rows;
mod sorted;

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::{BufMut, Bytes, BytesMut};

use super::fetch::Fetch;
use super::list_cache::{ListCache, Piece};
use super::page_counts::PageCounts;
use super::point::{has_filters, is_point};
use crate::api::key_range::KeyRange;
use crate::api::kv::KeyValue;
use crate::api::query::RangeAnswer;
use crate::api::rejection::Rejection;
use crate::api::request::{Range, SortOrder, SortTarget};
use crate::id::{RevSub, Revision};
use crate::mvcc::{Budget, Pairs, ReadError, VersionSearch, decode_pair, skipped};
use crate::store::{Fault, Mark, Pair, Row, View};
use crate::support::answer_memory::Hold;
use crate::support::arena::Arena;
use paging::EarlierPage;
use rows::last_keys;
use sorted::Sorted;

/// Answers `range` on `view`. For a range in a transaction, `below` is the exclusive bound of the
/// read; its revision was checked when the transaction was applied. If `below` is `None`, the read
/// is at the revision that `range` names, or at the newest one.
pub fn range(
    view: &dyn View,
    range: &Range,
    below: Option<RevSub>,
) -> Result<RangeAnswer, ReadError> {
    let mut scan = match below {
        Some(below) => RangeScan::within(view, range, below),
        None => RangeScan::new(view, range)?,
    };
    while !scan.step(view, &mut Budget::unbounded())? {}
    Ok(scan.into_answer())
}

/// The exclusive bound for a read at a client's `revision`. Fails for a future or compacted one.
pub fn bound(mark: Mark, revision: i64) -> Result<RevSub, Rejection> {
    match revision {
        ..=0 => Ok(mark.revision.after()),
        _ if revision > mark.revision.0 => Err(Rejection::FutureRevision),
        _ if revision < mark.compacted.0 => Err(Rejection::Compacted),
        _ => Ok(Revision(revision).after()),
    }
}

/// A Range in progress. The edge can do other work between two slices.
#[derive(Debug)]
pub struct RangeScan {
    range: Range,
    below: RevSub,
    /// Whether the scan fails if a compaction passes its revision.
    pinned: bool,
    /// The keys whose rows were not read yet. Meaningless when `exhausted`.
    rest: KeyRange,
    exhausted: bool,
    /// Rows that were read and not examined yet, with their keys.
    rows: VecDeque<(Bytes, Row)>,
    /// The memory of the keys in `rows`.
    keys: Arena,
    /// Whether the changes that `rows` point to were prefetched.
    is_prefetched: bool,
    /// The search for the visible version of the first key in `rows`.
    look: VersionSearch,
    /// Whether the count comes from examining every key. Otherwise it is known already.
    counting: bool,
    /// Whether the keys beyond the limit are counted, too.
    counts_all: bool,
    count: i64,
    /// The key counts from earlier pages of lists, if this read uses them or adds its own.
    counts: Option<PageCounts>,
    earlier_page: Option<Box<EarlierPage>>,
    /// Found keys that are not in the answer yet, or are being copied into it.
    found: Vec<Found>,
    /// The number of keys before `found`, which are already in the answer.
    answered: usize,
    scanned: bool,
    /// The number of keys moved into the answer at a time: as many as two turns may read.
    batch_keys: usize,
    /// Reads the pairs of a batch that are not in memory.
    fetch: Fetch,
    /// Changes whose pairs are copied together. The memory is reused.
    together: Vec<RevSub>,
    pairs: Pairs,
    /// The edge's cache of pieces of earlier lists, if any, and the pieces found in it for the
    /// present batch.
    lists: Option<ListCache>,
    known: VecDeque<Piece>,
    /// The answer's length at which the first piece in `known` began, while that piece is being copied.
    piece_from: usize,
    sorted: Sorted,
    more: bool,
    phase: Phase,
    /// Bytes of pairs that were read and are not in the answer yet.
    loose: usize,
    /// The memory reservation of the answer, if its memory is accounted.
    hold: Option<Hold>,
    /// The scan ends early when its pairs have this many bytes.
    bytes_max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Looking up the row of a single key.
    Point,
    /// Deriving the count from that of an earlier page of the list.
    DeriveCount,
    Scan,
    /// Reading the values to sort by, up to this index of the found keys.
    Values(usize),
    /// Inserting the found keys into `sorted`, if the sort target is not the key.
    SortIn,
    /// Taking the keys in sorted order.
    SortOut,
    /// Beginning the batch that starts at this index of the found keys.
    NextBatch(usize),
    /// Reading the pairs that are not in memory, between these indexes of a batch.
    ReadSealed(usize, usize),
    /// Copying pairs into the answer, from the first index up to the second, which is the batch's end.
    CopyPairs(usize, usize),
    Done,
}

/// A key that the read sees. `kv` is its pair, once that was read or made from the index.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub at: RevSub,
    created: Revision,
    version: i64,
    /// The length of its pair if the row has it, otherwise a small estimate.
    len: u32,
    /// Whether a cached piece of a list contains the pair.
    known: bool,
    pub kv: Option<Bytes>,
}

impl Found {
    /// The newest version of a key.
    fn newest(key: &[u8], row: &Row, kv: Option<Bytes>) -> Found {
        let (created, version) = (row.created, row.version);
        let len = row_kv(key, row).encoded_len_with(row.value_len as usize) as u32;
        Found { at: row.modified, created, version, len, known: false, kv }
    }

    /// An older version. Its length is not known.
    fn older(at: RevSub, created: Revision, version: i64, kv: Option<Bytes>) -> Found {
        Found { at, created, version, len: PAIR_OVERHEAD, known: false, kv }
    }

    fn weight(&self) -> usize {
        self.kv.as_ref().map_or(0, Bytes::len)
    }
}

impl RangeScan {
    /// A read at the revision that `range` names, or at the newest one of `view`.
    pub fn new(view: &dyn View, range: &Range) -> Result<RangeScan, Rejection> {
        skipped::check(view, range.revision)?;
        let below = bound(view.mark(), range.revision)?;
        Ok(RangeScan { pinned: true, ..RangeScan::bounded(view, range, below) })
    }

    /// A read inside a transaction, which sees the changes strictly below `below`.
    pub fn within(view: &dyn View, range: &Range, below: RevSub) -> RangeScan {
        let below = match range.revision {
            ..=0 => below,
            revision => below.min(Revision(revision).after()),
        };
        RangeScan::bounded(view, range, below)
    }

    fn bounded(view: &dyn View, range: &Range, below: RevSub) -> RangeScan {
        let newest = below >= view.mark().revision.after();
        let point = newest && is_point(range);
        let count = if newest && !point { view.count(&range.keys) as i64 } else { 0 };
        let phase = match newest {
            true if point => Phase::Point,
            true if range.count_only => Phase::Done,
            _ => Phase::Scan,
        };
        RangeScan {
            below,
            pinned: false,
            rest: if newest { last_keys(view, range, count) } else { range.keys.clone() },
            exhausted: false,
            rows: VecDeque::new(),
            keys: Arena::default(),
            is_prefetched: false,
            look: VersionSearch::default(),
            counting: !newest,
            counts_all: true,
            count,
            counts: None,
            earlier_page: None,
            found: Vec::new(),
            answered: 0,
            scanned: false,
            batch_keys: BATCH_KEYS,
            fetch: Fetch::default(),
            together: Vec::new(),
            pairs: Pairs::default(),
            lists: None,
            known: VecDeque::new(),
            piece_from: 0,
            sorted: Sorted::new(range),
            more: false,
            phase,
            loose: 0,
            hold: None,
            bytes_max: usize::MAX,
            range: range.clone(),
        }
    }

    /// Skips counting the keys beyond the limit, so `count` is valid only if the answer has all
    /// keys. A page of a list at an older revision then need not examine the keys after it.
    pub fn without_count(self) -> RangeScan {
        RangeScan { counts_all: false, counts: None, ..self }
    }

    pub fn with_memory(mut self, hold: Option<Hold>) -> RangeScan {
        if let Some(hold) = &hold {
            self.pairs.use_again(hold.memory());
        }
        self.hold = hold;
        self
    }

    /// The answer uses the pieces and the counts of earlier lists in `lists`, and adds new ones.
    pub fn with_lists(mut self, lists: &ListCache) -> RangeScan {
        // A transaction's read may have a bound beyond the view. Its count may change, so it is not
        // cached.
        if self.is_counted_page() && (self.counting || self.pinned) {
            self.counts = Some(lists.counts().clone());
        }
        if self.counts.is_some() && self.counting {
            self.phase = Phase::DeriveCount;
        }
        RangeScan { lists: Some(lists.clone()), ..self }
    }

    /// The ticket of the answer's memory reservation, if the last step has stopped for lack of memory.
    pub fn starved(&self) -> Option<u64> {
        self.hold.as_ref()?.starved()
    }

    /// Reserves the memory that the answer uses now. Returns whether that has succeeded.
    fn cover(&mut self, view: &dyn View) -> bool {
        let found = self.found.capacity() * size_of::<Found>();
        let beside = found + self.sorted.kept() + self.loose + self.fetch.kept();
        self.plan_memory(view, beside + self.pairs.held_bytes());
        self.hold.as_mut().is_none_or(|hold| hold.cover(beside + self.pairs.held_bytes()))
    }

    /// Continues until the budget is spent or memory is missing. Returns true when the answer is
    /// complete. `view` must be the one that the scan began with, or a newer one. On a newer one
    /// the read may be refused, because a compaction has passed its revision.
    pub fn step(&mut self, view: &dyn View, budget: &mut Budget) -> Result<bool, ReadError> {
        if self.pinned && self.below.main <= view.mark().compacted {
            return Err(Rejection::Compacted.into());
        }
        self.batch_keys = budget.keys().saturating_mul(2).min(BATCH_KEYS);
        while self.cover(view) && self.phase != Phase::Done {
            match self.phase {
                Phase::Point => self.point(view, budget),
                Phase::DeriveCount => self.derive_count(view, budget),
                Phase::Scan => self.scan(view, budget)?,
                Phase::Values(next) => self.read_values(view, next, budget)?,
                Phase::SortIn => self.sort_in(budget),
                Phase::SortOut => self.sort_out(budget),
                Phase::NextBatch(next) => self.next_batch(next),
                Phase::ReadSealed(start, end) => self.read_sealed(view, start, end, budget)?,
                Phase::CopyPairs(next, end) => self.copy_pairs(view, next, end, budget)?,
                Phase::Done => {}
            }
            if self.pairs.encoded_len() >= self.bytes_max {
                self.phase = Phase::Done;
            }
            if budget.is_spent() {
                break;
            }
        }
        let done = self.phase == Phase::Done && self.cover(view);
        self.hold.as_ref().map_or(Ok(()), |hold| hold.check_length(self.pairs.encoded_len()))?;
        Ok(done)
    }

    /// The answer of a complete scan. Each chunk releases its reserved memory once it is sent.
    pub fn into_answer(self) -> RangeAnswer {
        let (mut answer, hold) = self.into_parts();
        if let Some(hold) = hold {
            answer.kvs.attach(&mut hold.seal());
        }
        answer
    }

    /// The answer of a complete scan, and the memory reservation that still covers it.
    pub(super) fn into_parts(mut self) -> (RangeAnswer, Option<Hold>) {
        assert!(self.phase == Phase::Done, "step said that the scan is complete");
        if let Some(counts) = self.counts.as_ref().filter(|_| self.more) {
            counts.keep(self.below, &self.range.keys, self.count);
        }
        self.pairs.finish();
        self.describe_counted();
        (RangeAnswer { kvs: self.pairs, more: self.more, count: self.count }, self.hold)
    }

    /// The number of further keys to find before the search stops. A read with a limit may stop
    /// after limit + 1 keys (law 2).
    fn wanted(&self) -> usize {
        let stops =
            self.in_order() || self.range.order == SortOrder::None && !has_filters(&self.range);
        match self.limit().filter(|_| stops) {
            Some(_) if self.more => 0,
            Some(limit) => (limit + 1).saturating_sub(self.answered + self.found.len()),
            None => usize::MAX,
        }
    }

    /// Whether the answer has the keys in the order in which they are found.
    fn in_order(&self) -> bool {
        self.range.target == SortTarget::Key && self.range.order != SortOrder::Descend
    }

    /// Whether the index alone can answer: `keys_only`, and not sorted by value (law 4).
    fn index_only(&self) -> bool {
        self.range.keys_only && self.range.target != SortTarget::Value
    }

    /// Chooses the next phase, once all keys are found. In key order, this happens after each batch.
    fn found_some(&mut self) {
        if self.range.count_only {
            self.phase = Phase::Done;
        } else if self.range.target == SortTarget::Value {
            self.phase = Phase::Values(0);
        } else {
            self.sort_and_cut();
        }
    }

    fn read_values(
        &mut self,
        view: &dyn View,
        next: usize,
        budget: &mut Budget,
    ) -> Result<(), Fault> {
        if !self.fetch.is_done() {
            return self.fetch.read(view, &mut self.found, &checked, budget);
        }
        self.loose += self.fetch.let_go();
        if next == self.found.len() {
            self.sort_and_cut();
            return Ok(());
        }
        let end = self.found.len().min(next + BATCH_KEYS);
        self.fetch.begin(&self.found, next..end, |found| found.kv.is_none());
        self.phase = Phase::Values(end);
        Ok(())
    }

    /// Begins the batch of found keys that starts at `start`.
    fn next_batch(&mut self, start: usize) {
        let end = self.found.len().min(start + BATCH_KEYS);
        let read = self.found[start..end].iter().map(Found::weight).sum();
        self.loose -= read;
        self.fetch.turn_to(read);
        self.phase = if start < end {
            if read == 0 {
                self.look_up(start, end);
            }
            Phase::CopyPairs(start, end)
        } else if self.scanned {
            Phase::Done
        } else {
            self.answered += self.found.len();
            self.found.clear();
            Phase::Scan
        };
    }

    /// Looks for pieces of a batch that earlier answers contained.
    fn look_up(&mut self, start: usize, end: usize) {
        let Some(lists) = self.lists.as_ref().filter(|_| !self.range.keys_only) else { return };
        let pairs = self.found[start..end].iter().map(|found| (found.at, found.len as usize));
        lists.look_up(start, pairs, &mut self.known);
        for piece in self.known.iter().filter(|piece| piece.pairs.is_some()) {
            self.found[piece.places.clone()].iter_mut().for_each(|found| found.known = true);
        }
    }

    /// Adds the next cached pieces to the answer, and caches a piece that was just copied. Returns the
    /// index of the next pair, and the index up to which pairs can be copied before the next call.
    fn take_known(&mut self, mut next: usize, end: usize, budget: &mut Budget) -> (usize, usize) {
        while let Some(piece) = self.known.front().filter(|piece| piece.places.start <= next) {
            let places = piece.places.clone();
            if let Some(pairs) = &piece.pairs {
                self.pairs.share(pairs, places.len());
                next = places.end;
                budget.spend(1, 0);
            } else if next < places.end {
                if next == places.start {
                    self.piece_from = self.pairs.encoded_len();
                }
                return (next, places.end);
            } else if let Some(lists) = &self.lists
                && let Some(pairs) = self.pairs.since(self.piece_from)
            {
                lists.keep(self.found[places].iter().map(|found| found.at).collect(), pairs);
            }
            self.known.pop_front();
        }
        (next, self.known.front().map_or(end, |piece| piece.places.start))
    }

    /// Begins to read the pairs that may not be in memory, from `next` up to the batch's end.
    fn begin_sealed(&mut self, view: &dyn View, next: usize, end: usize) {
        let (resident, index_only) = (view.resident(), self.index_only());
        let (is_counting, guess) = (self.pairs.is_counting(), self.fetch.mean_len());
        self.fetch.turn_to(self.found[next..end].iter().map(Found::weight).sum());
        // The bytes of the pairs from `next` on that will be in memory after this fetch.
        let mut bytes = 0;
        self.fetch.begin(&self.found, next..end, |found| {
            let is_needed = !(found.known || is_counting && found.has_indexed_len());
            let is_wanted = is_needed && found.kv.is_none() && (index_only || found.at < resident);
            let len = (found.len as usize).max(if found.has_indexed_len() { 0 } else { guess });
            let has_room = bytes < FETCHED_BYTES;
            bytes += if is_wanted { len } else { found.weight() };
            is_wanted && has_room
        });
        self.phase = Phase::ReadSealed(next, end);
    }

    /// Continues to read the pairs of the batch that are not in memory. When all are read, the keys
    /// from `start` to `end` are copied into the answer.
    fn read_sealed(
        &mut self,
        view: &dyn View,
        start: usize,
        end: usize,
        budget: &mut Budget,
    ) -> Result<(), Fault> {
        let index_only = self.index_only();
        let make = |at, pair: &[u8]| match index_only {
            true => Ok(Some(decode_pair(at, pair)?.without_value().encode())),
            false => Ok(None),
        };
        self.fetch.read(view, &mut self.found, &make, budget)?;
        // Stop early if far more was read than planned: the lengths of older versions are only estimates.
        if self.fetch.is_done() || self.fetch.has_read() > 2 * FETCHED_BYTES {
            self.phase = Phase::CopyPairs(start, end);
        }
        Ok(())
    }

    /// Copies pairs of a batch into the answer: those that were read, and those in memory. Stops
    /// at the first one that is neither.
    fn copy_pairs(
        &mut self,
        view: &dyn View,
        next: usize,
        end: usize,
        budget: &mut Budget,
    ) -> Result<(), Fault> {
        let (mut next, until) = match self.pairs.is_counting() {
            true => self.count_indexed(next, end, budget),
            false => self.take_known(next, end, budget),
        };
        if next == end {
            self.phase = Phase::NextBatch(end);
            return Ok(());
        }
        let index_only = self.index_only();
        let strip = self.range.keys_only && self.range.target == SortTarget::Value;
        self.expect_pairs(next..until, until == end, index_only || strip);
        let RangeScan { found, fetch, pairs, together, .. } = self;
        let unread = found[next..until].iter().filter(|found| found.kv.is_none());
        let most = if index_only { 0 } else { budget.keys().min(TOGETHER) };
        together.clear();
        together.extend(unread.take(most).map(|found| found.at));
        let mut copied = 0;
        let mut put_read = |next: &mut usize, pairs: &mut Pairs, budget: &mut Budget| {
            while *next < until && !budget.is_spent() {
                let Some(mut pair) = fetch.take(&mut found[*next]) else { return };
                if strip {
                    pair = KeyValue::decode(&pair)
                        .expect("checked when read")
                        .without_value()
                        .encode();
                }
                *next += 1;
                pairs.push(Pair::whole(&pair));
                budget.spend(0, pair.len());
            }
        };
        view.pairs_in_memory(together, &mut |pair| {
            put_read(&mut next, pairs, budget);
            if budget.is_spent() {
                return ControlFlow::Break(());
            }
            (next, copied) = (next + 1, copied + 1);
            pairs.push(pair);
            budget.spend(1, pair.len());
            if budget.is_spent() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        put_read(&mut next, pairs, budget);
        let all_were_there = copied > 0 && copied == together.len();
        if next == until || budget.is_spent() || all_were_there {
            self.phase = Phase::CopyPairs(next, end);
        } else {
            self.begin_sealed(view, next, end);
        }
        Ok(())
    }

    /// Prepares chunks for the pairs at the indexes `places`. With `more`, also for those of the
    /// next batch.
    fn expect_pairs(&mut self, places: std::ops::Range<usize>, more: bool, without_values: bool) {
        let each =
            |found: &Found| if without_values { PAIR_OVERHEAD } else { found.len + FIELD_OVERHEAD };
        let count = places.len();
        let bytes: usize = self.found[places].iter().map(|found| each(found) as usize).sum();
        let follow = if more && !self.scanned { self.batch_keys } else { 0 };
        self.pairs.expect(bytes + bytes / count.max(1) * follow);
    }

    /// Sorts the found keys, and applies the limit. A sort target other than the key needs further steps.
    fn sort_and_cut(&mut self) {
        if self.range.target != SortTarget::Key {
            self.phase = Phase::SortIn;
            return;
        }
        if self.range.order == SortOrder::Descend {
            self.found.reverse();
        }
        let room = self.limit().map(|limit| limit - self.answered);
        if let Some(limit) = room.filter(|limit| self.found.len() > *limit) {
            self.loose -= self.found.drain(limit..).map(|found| found.weight()).sum::<usize>();
            self.more = true;
        }
        self.phase = Phase::NextBatch(0);
    }

    fn limit(&self) -> Option<usize> {
        limit_of(&self.range)
    }

    /// Moves the found keys into sorted order, the last one first, and drops those beyond the
    /// limit.
    fn sort_in(&mut self, budget: &mut Budget) {
        while let Some(found) = self.found.pop() {
            if let Some(cut) = self.sorted.put(found, self.found.len()) {
                self.loose -= cut.weight();
                self.more = true;
            }
            budget.spend(1, 0);
            if budget.is_spent() {
                return;
            }
        }
        self.phase = Phase::SortOut;
    }

    /// Moves the sorted keys back to `found`, from where their pairs are read.
    fn sort_out(&mut self, budget: &mut Budget) {
        while let Some(found) = self.sorted.take() {
            self.found.push(found);
            budget.spend(1, 0);
            if budget.is_spent() {
                return;
            }
        }
        self.phase = Phase::NextBatch(0);
    }
}

/// The approximate bytes of a pair without its value.
const PAIR_OVERHEAD: u32 = 48;

/// The maximum bytes of the tag and the length before a pair of less than 2 MiB.
const FIELD_OVERHEAD: u32 = 4;

/// Pairs requested from the store at a time: not many more than a piece of an answer has.
pub(super) const TOGETHER: usize = 512;

/// The number of pairs that are read together in revision order. It is large enough that some of
/// them are adjacent on disk, and small enough to sort in half a millisecond.
const BATCH_KEYS: usize = 8192;

/// The maximum bytes of pairs that are read together in revision order.
const FETCHED_BYTES: usize = 4 << 20;

/// Checks that a pair can be decoded. Sorting by value decodes it later.
fn checked(at: RevSub, pair: &[u8]) -> Result<Option<Bytes>, Fault> {
    decode_pair(at, pair).map(|_| None)
}

fn row_kv<'a>(key: &'a [u8], row: &Row) -> KeyValue<'a> {
    KeyValue {
        key,
        create_revision: row.created,
        mod_revision: row.modified.main,
        version: row.version,
        value: b"",
        lease: row.lease,
    }
}

/// Applies etcd's four revision filters. A bound of 0 is off, but a negative bound applies.
fn passes_filters(range: &Range, modified: Revision, created: Revision) -> bool {
    let Range { mod_min, mod_max, create_min, create_max, .. } = *range;
    (mod_max == 0 || modified.0 <= mod_max)
        && (mod_min == 0 || modified.0 >= mod_min)
        && (create_max == 0 || created.0 <= create_max)
        && (create_min == 0 || created.0 >= create_min)
}

fn limit_of(range: &Range) -> Option<usize> {
    usize::try_from(range.limit).ok().filter(|limit| *limit > 0)
}

pub fn after(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}
