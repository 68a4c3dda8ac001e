//! Tests the cost of reads and of applying commands, and their behaviour when the disk fails.
//!
//! The store of these tests counts rows and records, and can be told to fail.

mod resume;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::RangeAnswer;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, Identity, KeyRange, Op, Put, Range,
    RangeEnd, SortOrder, SortTarget, Txn, TxnOp,
};
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Position, RequestId, RevSub, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine};
use holdfast_core::mvcc::list_cache::ListCache;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::mvcc::range::{RangeScan, range};
use holdfast_core::mvcc::resolve::{self, Resolved};
use holdfast_core::mvcc::{Budget, ReadError};
use holdfast_core::store::{
    Batch, Fault, Mark, Record, Row, Store, Table, View, VisitPair, VisitTable,
};
use holdfast_core::support::answer_memory::AnswerMemory;

/// A store that counts the rows and records read from it, and fails its disk on request.
#[derive(Default)]
struct Watched {
    inner: MemoryStore,
    rows: Cell<usize>,
    records: Cell<usize>,
    /// The records that were read one by one from the disk.
    cached: RefCell<BTreeSet<RevSub>>,
    broken: bool,
}

impl Watched {
    /// One in 64 revisions is only on the disk until somebody reads it.
    fn is_on_disk(&self, at: RevSub) -> bool {
        at.main.0 % 64 == 63 && !self.cached.borrow().contains(&at)
    }
}

impl View for Watched {
    fn mark(&self) -> Mark {
        self.inner.mark()
    }

    fn row(&self, key: &[u8]) -> Option<Row> {
        self.rows.set(self.rows.get() + 1);
        self.inner.row(key)
    }

    fn scan(&self, keys: &KeyRange, visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>) {
        self.inner.scan(keys, &mut |key, row| {
            self.rows.set(self.rows.get() + 1);
            visit(key, row)
        });
    }

    fn count(&self, keys: &KeyRange) -> u64 {
        self.inner.count(keys)
    }

    /// Counts no rows, because a real snapshot finds the key from the counts in its tree's branches.
    fn nth_key(&self, keys: &KeyRange, place: u64) -> Option<Bytes> {
        self.inner.nth_key(keys, place)
    }

    fn record(&self, at: RevSub) -> Result<Record, Fault> {
        if self.broken {
            return Err(Fault::new("read a block", "segment 7 at 4096", "checksum"));
        }
        self.records.set(self.records.get() + 1);
        if self.is_on_disk(at) {
            self.cached.borrow_mut().insert(at);
        }
        self.inner.record(at)
    }

    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.inner.records(from, &mut |record| {
            self.records.set(self.records.get() + 1);
            visit(record)
        })
    }

    fn pairs_in_memory(&self, at: &[RevSub], visit: &mut VisitPair<'_>) -> Result<(), Fault> {
        let cold = at.iter().position(|at| self.is_on_disk(*at));
        self.pairs(&at[..cold.unwrap_or(at.len())], visit)
    }

    /// The disk answers at once.
    fn prefetch(&self, at: &[RevSub]) -> bool {
        self.cached.borrow_mut().extend(at);
        false
    }

    fn table(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        self.inner.table(table, key)
    }

    fn table_scan(&self, table: Table, from: &[u8], visit: &mut VisitTable<'_>) {
        self.inner.table_scan(table, from, visit);
    }
}

impl Store for Watched {
    fn absorb(&mut self, batch: &mut Batch) {
        self.inner.absorb(batch);
    }

    fn kept_bytes(&self) -> u64 {
        self.inner.kept_bytes()
    }

    fn fault(&self) -> Option<Fault> {
        None
    }
}

struct World {
    machine: Machine,
    store: Watched,
}

impl World {
    /// `keys` keys "00000", "00001", …, each put once, at r2, r3, ….
    fn with_keys(keys: usize) -> World {
        let store = Watched::default();
        let mut world = World { machine: Machine::load(&Limits::default(), &store), store };
        for key in 0..keys {
            world.put(key);
        }
        world
    }

    fn apply(&mut self, op: Op) -> Result<Applied, Fault> {
        let command = Command::new(RequestId::default(), Identity::default(), op);
        let at = Position::new(self.store.mark().applied.index.0 + 1, 1);
        let mut out = Applied::default();
        self.machine.apply(at, &command, &mut self.store, &mut out).map(|()| out)
    }

    fn put(&mut self, key: usize) {
        self.apply(Op::Put(put(key))).expect("memory does not fail");
    }

    fn delete(&mut self, keys: std::ops::Range<usize>) {
        let keys = KeyRange::from_wire(put(keys.start).key, put(keys.end).key);
        let delete = DeleteRange { keys, prev_kv: false };
        self.apply(Op::DeleteRange(delete)).expect("memory does not fail");
    }

    fn scan(&self, asked: &Range) -> RangeScan {
        RangeScan::new(&self.store, asked).expect("a valid read")
    }

    /// Finishes a scan in steps that each have this budget.
    fn finish(&self, mut scan: RangeScan, step: Budget) -> RangeAnswer {
        while !scan.step(&self.store, &mut step.clone()).expect("readable") {}
        scan.into_answer()
    }

    /// The sum of the rows and records that `work` looks at.
    fn work(&self, work: impl FnOnce(&Watched)) -> usize {
        let sum = || self.store.rows.get() + self.store.records.get();
        let before = sum();
        work(&self.store);
        sum() - before
    }

    /// Rows and records looked at by a read.
    fn cost(&self, asked: &Range) -> (usize, usize) {
        self.store.rows.set(0);
        self.store.records.set(0);
        range(&self.store, asked, None).expect("memory does not fail");
        (self.store.rows.get(), self.store.records.get())
    }
}

fn put(key: usize) -> Put {
    Put { key: format!("{key:05}").into(), value: Bytes::from_static(b"value"), ..Put::default() }
}

fn keys_of(answer: &RangeAnswer) -> Vec<Bytes> {
    let key = |kv| Bytes::copy_from_slice(KeyValue::decode(kv).expect("a pair").key);
    answer.kvs.iter().map(key).collect()
}

fn all() -> Range {
    Range::of(KeyRange { start: Bytes::from_static(b"0"), end: RangeEnd::Open })
}

#[test]
fn the_cost_of_a_read_is_proportional_to_what_it_needs() {
    let world = World::with_keys(5000);
    assert_eq!(world.cost(&Range { limit: 10, ..all() }), (11, 10), "the limit, and one for more");
    let (count, keys) = (Range { count_only: true, ..all() }, Range { keys_only: true, ..all() });
    assert_eq!(world.cost(&count), (0, 0), "the index knows the count");
    assert_eq!(world.cost(&keys), (5000, 0), "keys come from the index");
    let last = Range { order: SortOrder::Descend, limit: 1, ..all() };
    assert_eq!(world.cost(&last), (2, 1), "the index knows where the last keys begin");
    let newest = Range { target: SortTarget::Mod, ..last };
    assert_eq!(world.cost(&newest), (5000, 1), "an order looks at all keys, but at one value");
    let recent = Range { mod_min: 4999, ..all() };
    assert_eq!(world.cost(&recent), (5000, 3), "a filter likewise");
}

#[test]
fn reading_the_first_or_last_key_costs_the_same_with_ten_times_as_many_deleted_keys() {
    let costs = [1500, 15_000].map(|deleted| {
        let mut world = World::with_keys(2 * deleted + 3);
        world.delete(0..deleted);
        world.delete(deleted + 3..2 * deleted + 3);
        [(SortOrder::None, deleted), (SortOrder::Descend, deleted + 2)].map(|(order, key)| {
            let asked = Range { order, limit: 1, ..all() };
            let answer = range(&world.store, &asked, None).expect("memory does not fail");
            assert_eq!(
                (keys_of(&answer), answer.count, answer.more),
                (vec![put(key).key], 3, true)
            );
            world.cost(&asked)
        })
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn a_scan_that_continues_on_a_newer_view_finds_keys_that_were_deleted_meanwhile() {
    let mut world = World::with_keys(30);
    world.delete(0..10);
    let expected = range(&world.store, &all(), None);
    let scan = world.scan(&all());
    world.delete(10..20);
    assert_eq!(Ok(world.finish(scan, Budget::new(3, 1000))), expected);
}

/// The pages of the list are read from three members in turn, and keys are deleted and created meanwhile.
#[test]
fn a_paged_list_at_one_revision_costs_the_same_for_each_key_at_ten_times_the_size() {
    let costs = [600, 6000].map(|keys| {
        let mut world = World::with_keys(keys);
        let revision = world.store.mark().revision.0;
        let members = [0; 3].map(|_| ListCache::new(0, 1));
        let mut cost = 0;
        for page in 0..keys / 20 {
            let (changed, first) = (page * 7919 % keys, page * 20);
            world.delete(changed..changed + 1);
            let key = format!("{changed:05}.new").into();
            world.apply(Op::Put(Put { key, ..put(0) })).expect("memory does not fail");
            let rest = KeyRange { start: put(first).key, end: RangeEnd::Open };
            let asked = Range { revision, limit: 20, ..Range::of(rest) };
            let (scan, mut answer) = (world.scan(&asked), RangeAnswer::default());
            let scan = scan.with_lists(&members[page % 3]);
            cost += world.work(|_| answer = world.finish(scan, Budget::new(7, 999)));
            assert_eq!((answer.count as usize, answer.more), (keys - first, first + 20 < keys));
            assert!(keys_of(&answer).into_iter().eq((first..first + 20).map(|key| put(key).key)));
        }
        cost / keys
    });
    assert!(costs[1] <= costs[0] + 1 && costs[1] < 10, "rows and records for each key: {costs:?}");
}

#[test]
fn the_second_page_of_a_list_reuses_the_count_of_a_first_page_at_the_newest_revision() {
    let costs = [600, 6000].map(|keys| {
        let (mut world, lists) = (World::with_keys(keys), ListCache::new(0, 1));
        let newest = world.store.mark().revision.0;
        [(0, 0), (20, newest)].map(|(first, revision)| {
            let rest = KeyRange { start: put(first).key, end: RangeEnd::Open };
            let asked = Range { revision, limit: 20, ..Range::of(rest) };
            let (scan, mut count) = (world.scan(&asked).with_lists(&lists), 0);
            let cost = world.work(|_| count = world.finish(scan, Budget::unbounded()).count);
            assert_eq!(count as usize, keys - first);
            world.delete(500 + first..501 + first);
            cost
        })
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn a_page_of_a_list_at_an_older_revision_reads_only_the_versions_of_its_own_keys() {
    let records = [100, 1000].map(|keys| {
        let mut world = World::with_keys(keys);
        let revision = world.store.mark().revision.0;
        for key in (0..keys).cycle().take(5 * keys) {
            world.put(key);
        }
        world.cost(&Range { revision, limit: 10, ..all() }).1
    });
    assert_eq!(records, [11 * 5 + 10; 2]);
}

#[test]
fn reading_an_old_version_of_a_key_costs_the_same_with_ten_times_as_many_later_ones() {
    let costs = [500, 5000].map(|later| {
        let mut world = World::with_keys(200);
        (0..later).for_each(|_| world.put(0));
        world.cost(&Range { revision: 2, ..Range::of(KeyRange::single(put(0).key)) })
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn every_revision_of_a_key_with_many_versions_is_read_correctly() {
    let mut world = World::with_keys(0);
    let one = Range::of(KeyRange::single(put(0).key));
    let mut expected = Vec::new();
    for step in 0..900 {
        match step {
            300..450 => world.put(1),
            _ if step % 37 == 36 => world.delete(0..1),
            _ => world.put(step % 3 / 2),
        }
        expected.push((world.store.mark().revision.0, range(&world.store, &one, None)));
    }
    for (revision, expected) in expected {
        let scan = world.scan(&Range { revision, ..one.clone() });
        let step = Budget::new(1 + revision as usize % 200, usize::MAX);
        assert_eq!(Ok(world.finish(scan, step)), expected, "r{revision}");
    }
}

#[test]
fn each_step_of_a_read_stays_within_its_budget() {
    let world = World::with_keys(100);
    let mut scan = world.scan(&all());
    let mut slices = 0;
    loop {
        world.store.rows.set(0);
        world.store.records.set(0);
        slices += 1;
        let done = scan.step(&world.store, &mut Budget::new(7, usize::MAX));
        assert!(world.store.rows.get() + world.store.records.get() <= 7);
        if done.expect("memory does not fail") {
            break;
        }
    }
    assert!((28..32).contains(&slices), "200 looks, seven at a time, took {slices} slices");
    assert_eq!(scan.into_answer().kvs.len(), 100);
}

/// Writes the keys out of key order. A read fetches pairs in batches that it sorts by revision, and
/// the keys here fill more than one batch.
#[test]
fn pairs_come_in_key_order_whatever_order_they_are_read_in() {
    const KEYS: usize = 20_011;
    let mut world = World::with_keys(0);
    for turn in 0..KEYS {
        world.put(turn * 7919 % KEYS);
    }
    for order in [SortOrder::None, SortOrder::Descend] {
        let scan = world.scan(&Range { order, ..all() });
        let keys = keys_of(&world.finish(scan, Budget::new(997, usize::MAX)));
        let mut expected: Vec<_> = (0..KEYS).map(|key| format!("{key:05}").into_bytes()).collect();
        if order == SortOrder::Descend {
            expected.reverse();
        }
        assert!(keys == expected, "{order:?}");
    }
}

#[test]
fn a_scan_that_continues_on_newer_views_fails_once_a_compaction_passes_its_revision() {
    let mut world = World::with_keys(100);
    let mut scan = world.scan(&Range { revision: 50, ..all() });
    assert_eq!(scan.step(&world.store, &mut Budget::new(7, 1000)), Ok(false));
    world.apply(Op::Compact { revision: Revision(50) }).expect("memory does not fail");
    assert_eq!(scan.step(&world.store, &mut Budget::new(7, 1000)), Ok(false));
    world.apply(Op::Compact { revision: Revision(51) }).expect("memory does not fail");
    let passed = scan.step(&world.store, &mut Budget::new(7, 1000));
    assert_eq!(passed, Err(ReadError::Rejection(Rejection::Compacted)));
}

#[test]
fn a_scan_that_continues_on_newer_views_keeps_its_revision() {
    let mut world = World::with_keys(20);
    let expected = range(&world.store, &all(), None);
    let mut scan = world.scan(&all());
    let mut key = 0;
    while !scan.step(&world.store, &mut Budget::new(1, 1)).expect("readable") {
        key += 1;
        world.put(key * 7 % 40);
    }
    assert_eq!(Ok(scan.into_answer()), expected);
}

#[test]
fn a_point_read_looks_at_one_row_and_keeps_its_revision_on_newer_views() {
    let mut world = World::with_keys(20);
    let one = |key: usize| Range { keys: KeyRange::single(put(key).key), ..all() };
    assert_eq!((world.cost(&one(7)), world.cost(&one(99))), ((1, 1), (1, 0)));
    let begun = [7, 99].map(|key| (world.scan(&one(key)), range(&world.store, &one(key), None)));
    for key in [7, 99] {
        world.put(key);
    }
    for (scan, expected) in begun {
        assert_eq!(Ok(world.finish(scan, Budget::new(1, 1))), expected);
    }
}

#[test]
fn apply_reads_values_only_to_compare_or_keep_them() {
    let mut world = World::with_keys(3);
    world.store.records.set(0);
    let keep = Put { value: Bytes::new(), ignore_value: true, ..put(0) };
    world.apply(Op::Put(Put { prev_kv: true, ..put(1) })).expect("memory does not fail");
    world.apply(Op::Txn(if_mod_then(TxnOp::Put(put(2))))).expect("memory does not fail");
    assert_eq!(world.store.records.get(), 0);
    world.apply(Op::Put(keep)).expect("memory does not fail");
    assert_eq!(world.store.records.get(), 1);
}

#[test]
fn a_fault_during_apply_is_reported_and_leaves_the_store_unchanged() {
    let mut world = World::with_keys(3);
    world.store.broken = true;
    let before = world.store.mark();
    let value = CompareTarget::Value(Bytes::from_static(b"value"));
    let (keys, result) = (KeyRange::single("00001"), CompareResult::Equal);
    let mut txn = if_mod_then(TxnOp::Put(put(2)));
    txn.compares.push(Compare { keys, result, target: value });
    let fault = world.apply(Op::Txn(txn)).expect_err("the compare needs the value");
    assert_eq!(fault.place, "segment 7 at 4096");
    assert_eq!(world.store.mark(), before);
    world.apply(Op::Put(put(2))).expect("a plain put reads no value");
}

fn if_mod_then(op: TxnOp) -> Txn {
    let keys = all().keys;
    let compare = Compare { keys, result: CompareResult::Greater, target: CompareTarget::Mod(1) };
    Txn { compares: vec![compare], success: vec![op], failure: Vec::new() }
}

/// Reads of all kinds take turns and share one memory budget. Every answer is the same as without a
/// budget, and all memory is returned when the answers are gone.
#[test]
fn reads_give_the_same_answers_with_any_memory_budget_as_with_none() {
    let world = World::with_keys(3000);
    let reads = [
        all(),
        Range { keys_only: true, ..all() },
        Range { revision: 1500, ..all() },
        Range { order: SortOrder::Descend, limit: 900, ..all() },
        Range { target: SortTarget::Value, order: SortOrder::Ascend, limit: 700, ..all() },
        Range { target: SortTarget::Value, keys_only: true, order: SortOrder::Ascend, ..all() },
        Range { target: SortTarget::Mod, mod_min: 100, limit: 2000, ..all() },
        Range { count_only: true, ..all() },
    ];
    for max in [1, 3000, 64 << 10, 1 << 20, 1 << 30] {
        let memory = AnswerMemory::new(max);
        let begin = |asked| (asked, world.scan(asked).with_memory(Some(memory.hold())));
        let mut going: VecDeque<_> = reads.iter().map(begin).collect();
        let (mut starved, mut turns) = (0, 0);
        while let Some((asked, mut scan)) = going.pop_front() {
            turns += 1;
            assert!(turns < 100_000, "they wait for each other");
            if scan.step(&world.store, &mut Budget::new(50, usize::MAX)).expect("readable") {
                assert_eq!(Ok(scan.into_answer()), range(&world.store, asked, None), "{asked:?}");
            } else {
                starved += usize::from(scan.starved().is_some());
                going.push_back((asked, scan));
            }
        }
        assert_eq!(starved > 0, max < 1 << 30, "with {max}");
        assert_eq!(memory.used(), 0);
    }
}

/// Repeated lists share their encoded bytes, whatever the budget is, and a change is visible at once.
#[test]
fn a_repeated_list_is_shared_and_never_stale() {
    let mut world = World::with_keys(3000);
    let lists = ListCache::new(1 << 20, 800);
    let read = |world: &World, keys| {
        let scan = world.scan(&all()).with_lists(&lists);
        let answer = world.finish(scan, Budget::new(keys, usize::MAX));
        assert_eq!(answer, range(&world.store, &all(), None).expect("readable"));
        let mut places: Vec<_> = answer.kvs.chunks().iter().map(|chunk| chunk.as_ptr()).collect();
        places.sort_unstable();
        (places, answer)
    };
    type Read = (Vec<*const u8>, RangeAnswer);
    let shared = |(one, _): &Read, (other, _): &Read| {
        one.iter().filter(|place| other.binary_search(place).is_ok()).count()
    };
    drop([usize::MAX, 100, 700, 100].map(|keys| read(&world, keys)));
    let (before, again) = (read(&world, usize::MAX), read(&world, 100));
    let most = shared(&before, &again);
    assert!(most > before.0.len() / 2, "{most} of {} chunks are shared", before.0.len());
    world.put(1700);
    let after = shared(&before, &read(&world, 100));
    assert!((most - 2..most).contains(&after), "only the piece of the key that has changed is new");
}

/// Covers both kinds of data in a write's answer: previous pairs, and ranges within a transaction.
#[test]
fn writes_give_the_same_answers_with_any_memory_budget_as_with_none() {
    let mut world = World::with_keys(3000);
    let large = Put { value: vec![b'l'; 100 << 10].into(), prev_kv: true, ..put(7) };
    world.apply(Op::Put(large.clone())).expect("memory does not fail");
    let some = KeyRange { start: Bytes::from_static(b"01"), end: RangeEnd::Before("02".into()) };
    let inner = vec![TxnOp::Put(large.clone()), TxnOp::DeleteRange(removal(some.clone()))];
    let inner = Txn { compares: Vec::new(), success: inner, failure: Vec::new() };
    let branch = vec![TxnOp::Put(put(1)), TxnOp::Txn(inner.into()), TxnOp::Range(all())];
    let txn = Txn { compares: Vec::new(), success: branch, failure: Vec::new() };
    let writes = [Op::Put(large), Op::Txn(txn), Op::DeleteRange(removal(all().keys))];
    let bodies = writes.map(|op| {
        world.apply(op).expect("memory does not fail").result.expect("they are not refused")
    });
    for max in [1, 64 << 10, 512 << 10, 1 << 30] {
        let memory = AnswerMemory::new(max);
        let mut going: VecDeque<_> = bodies
            .iter()
            .map(|body| match resolve::begin(body.clone()) {
                Resolved::Reading(reading) => (body, reading.with_memory(memory.hold())),
                other => panic!("it takes reading: {other:?}"),
            })
            .collect();
        let (mut starved, mut turns) = (0, 0);
        while let Some((body, mut reading)) = going.pop_front() {
            turns += 1;
            assert!(turns < 100_000, "they wait for each other");
            if reading.step(&world.store, &mut Budget::new(50, usize::MAX)).expect("readable") {
                let expected = resolve::resolve(&world.store, body.clone()).expect("readable");
                assert!(Some(reading.into_answer()) == expected, "with {max}");
            } else {
                starved += usize::from(reading.starved().is_some());
                going.push_back((body, reading));
            }
        }
        assert_eq!(starved > 0, max < 1 << 30, "with {max}");
        assert_eq!(memory.used(), 0);
    }
}

fn removal(keys: KeyRange) -> DeleteRange {
    DeleteRange { keys, prev_kv: true }
}

#[test]
fn previous_pairs_hold_their_memory_until_they_are_gone() {
    let mut world = World::with_keys(0);
    for key in 0..3 {
        let large = Put { value: vec![b'l'; 100 << 10].into(), ..put(key) };
        world.apply(Op::Put(large)).expect("memory does not fail");
    }
    let branch = vec![
        TxnOp::Put(Put { prev_kv: true, ..put(0) }),
        TxnOp::DeleteRange(removal(KeyRange::single("00001"))),
    ];
    let txn = Txn { compares: Vec::new(), success: branch, failure: Vec::new() };
    let writes = [
        (2, Op::Txn(txn)),
        (1, Op::Put(Put { prev_kv: true, ..put(2) })),
        (0, Op::DeleteRange(removal(all().keys))),
    ];
    for (large, op) in writes {
        let body = world.apply(op).expect("memory does not fail").result.expect("not refused");
        let memory = AnswerMemory::new(8 << 20);
        let Resolved::Reading(reading) = resolve::begin(body) else { panic!("it takes reading") };
        let mut reading = reading.with_memory(memory.hold());
        assert_eq!(reading.step(&world.store, &mut Budget::unbounded()), Ok(true));
        let answer = reading.into_answer();
        let used = memory.used();
        assert!((large * (100 << 10)..(large * (101 << 10)).max(1)).contains(&used), "{used}");
        drop(answer);
        assert_eq!(memory.used(), 0);
    }
}

#[test]
fn an_answer_holds_its_memory_until_its_chunks_are_gone() {
    let world = World::with_keys(20_000);
    let memory = AnswerMemory::new(8 << 20);
    let sorted = Range { target: SortTarget::Mod, order: SortOrder::Ascend, ..all() };
    let mut scan = world.scan(&sorted).with_memory(Some(memory.hold()));
    assert_eq!(scan.step(&world.store, &mut Budget::unbounded()), Ok(true));
    assert!(memory.used() >= 20_000 * 64, "what was found is counted too");
    let answer = scan.into_answer();
    let chunks = answer.kvs.chunks().to_vec();
    let bytes: usize = chunks.iter().map(Bytes::len).sum();
    assert!(chunks.len() > 4 && memory.used() == bytes);
    drop(answer);
    let (first, rest) = chunks.split_first().expect("there are some");
    let slice = first.slice(7..9);
    assert_eq!(memory.used(), bytes, "they are shared");
    let left = bytes - rest.iter().map(Bytes::len).sum::<usize>();
    drop(chunks);
    assert_eq!(memory.used(), left, "a slice holds its chunk");
    drop(slice);
    assert_eq!(memory.used(), 0);
}
