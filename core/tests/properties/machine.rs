//! Compares keys, transactions, compactions and leases of the state machine with the model of etcd.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::query::{AnswerBody, Query, RangeAnswer};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{KeyRange, Op, Put, Range, RangeEnd};
use holdfast_core::api::response::Body;
use holdfast_core::id::{LeaseId, Position, RevSub, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine::import::Import;
use holdfast_core::machine::{self, Applied, Machine};
use holdfast_core::mvcc::hash::hash_kv;
use holdfast_core::mvcc::list_cache::ListCache;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::mvcc::range::{RangeScan, range};
use holdfast_core::mvcc::resolve::{Resolution, Resolved, begin, read_txn, resolve};
use holdfast_core::mvcc::{Budget, ReadError, point};
use holdfast_core::store::{Store, View};
use holdfast_model::{Change, Model};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::member::Member;
use crate::strategy::{self, Turn};

/// A member that needs several steps for most physical compactions.
fn new_member() -> Member {
    Member::new(Limits { compaction_batch: 2, ..Limits::default() })
}

/// A member whose store has a cluster's genesis state, so that it computes digests.
fn founded_member() -> Member {
    let mut member = new_member();
    member.store.absorb(&mut machine::genesis(&[]));
    member.index = member.store.mark().applied.index.0;
    member.restart();
    member
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    /// All answers, events, readable revisions and leases equal the model's, whenever the steps of
    /// the physical compaction run. A member that never compacts physically has the same hash.
    #[test]
    fn the_machine_does_what_the_model_does(turns in vec(strategy::turn(), 1..10)) {
        let mut model = Model::default();
        let lists = ListCache::new(2000, 200);
        let (mut member, mut lazy) = (new_member(), new_member());
        for turn in &turns {
            apply_turn(turn, &mut model, &mut member)?;
            turn.ops.iter().for_each(|op| drop(lazy.apply(op)));
            prop_assert_eq!(member.hash(), lazy.hash());
            compact(turn, &mut member);
            prop_assert_eq!(member.hash(), lazy.hash());
            check_reads(turn, &model, &Reader { store: &member.store, lists: &lists })?;
            check_leases(&model, &member.store)?;
        }
    }

    /// A state that is imported from the records, leases and users of another state behaves like
    /// that state.
    #[test]
    fn an_imported_state_behaves_like_its_source(
        before in vec(strategy::turn(), 1..8),
        after in vec(strategy::turn(), 1..4),
    ) {
        let (mut model, mut member) = (Model::default(), new_member());
        let lists = ListCache::new(2000, 200);
        for turn in &before {
            apply_turn(turn, &mut model, &mut member)?;
            compact(turn, &mut member);
        }
        let mut member = imported(&member);
        for turn in &after {
            check_reads(turn, &model, &Reader { store: &member.store, lists: &lists })?;
            check_leases(&model, &member.store)?;
            apply_turn(turn, &mut model, &mut member)?;
            compact(turn, &mut member);
        }
        let last = after.last().expect("there is one");
        check_reads(last, &model, &Reader { store: &member.store, lists: &lists })?;
    }

    /// The size of the steps in which a command is applied changes neither the answers and events,
    /// nor the state and its tables, nor the digest (laws 1 and 2 of `machine/task.rs`).
    #[test]
    fn applying_commands_in_slices_of_any_size_gives_the_same_result(
        turns in vec(strategy::turn(), 1..10),
        keys in 1..12_usize,
        bytes in prop_oneof![1..40_usize, Just(usize::MAX)],
    ) {
        let (mut whole, mut sliced) = (founded_member(), founded_member());
        for turn in &turns {
            for op in &turn.ops {
                let expected = whole.apply(op);
                let (applied, slices) = sliced.apply_in_slices(op, Budget::new(keys, bytes));
                prop_assert_eq!(&applied, &expected, "{:?}", op);
                let many = matches!(op, Op::DeleteRange(_) | Op::LeaseRevoke { .. })
                    && keys * 2 <= applied.events.len();
                prop_assert!(!many || slices > 1, "{:?} was not cut", op);
                whole.end_entry();
                sliced.end_entry();
                prop_assert_eq!(&sliced.store, &whole.store, "{:?}", op);
            }
            compact(turn, &mut whole);
            compact(turn, &mut sliced);
        }
        prop_assert!(whole.machine.digest().is_some());
        prop_assert_eq!(sliced.machine.digest(), whole.machine.digest());
    }
}

/// Applies all operations, publishes, and only then resolves the answers: later operations of the
/// turn, compactions included, must not change them.
fn apply_turn(turn: &Turn, model: &mut Model, member: &mut Member) -> Result<(), TestCaseError> {
    let mut answers = Vec::new();
    for op in &turn.ops {
        let earlier = model.changes().len();
        let expected = model.apply(op).verdict.clone();
        let events = &model.changes()[earlier..];
        let before = member.hash();
        let applied = member.apply(op);
        let silent =
            matches!(op, Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_)) && events.is_empty();
        prop_assert_eq!(member.hash() == before, silent || expected.is_err(), "{:?}", op);
        prop_assert_eq!(applied.revision, model.revision(), "{:?}", op);
        prop_assert_eq!(changes(member, &applied), events, "{:?}", op);
        answers.push((op, applied.result, expected.map(|(_, body)| body)));
    }
    for (op, result, expected) in answers {
        let answer = result.map(|body| {
            let sliced = resolve_in_steps(&member.store, body.clone());
            let answer = resolve(&member.store, body).expect("memory does not fail");
            assert_eq!(sliced, answer, "in steps");
            answer.expect("all of these are answers to clients")
        });
        prop_assert_eq!(answer, expected, "{:?}", op);
    }
    Ok(())
}

/// The events of a command, with their previous pairs from the store.
fn changes(member: &Member, applied: &Applied) -> Vec<Change> {
    let pair = |at| member.store.record(at).expect("not reclaimed yet").kv;
    let changes = applied.events.iter().map(|event| {
        assert_eq!(event.at.main, applied.revision, "events belong to the new revision");
        let (key, kv) = (event.key.clone(), event.kv.clone());
        // For a deletion, the model has the pair from before the whole revision, as watchers get it.
        let first = applied.events.iter().find(|other| other.key == key).unwrap_or(event);
        let prev = if event.delete { first.prev } else { event.prev };
        Change { at: event.at, key, delete: event.delete, kv, prev: prev.map(pair) }
    });
    changes.collect()
}

/// A new member with the state of another, imported record by record.
fn imported(source: &Member) -> Member {
    let (from, mut store) = (&source.store, MemoryStore::default());
    let at = Position::new(source.index, 1);
    let mut import = Import::new(&mut store, at, &[], from.mark().compacted);
    let mut taken = Ok(());
    let read = from.records(RevSub::default(), &mut |record| {
        taken = import.record(&mut store, record.at, record.tombstone, &record.kv);
        if taken.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    read.expect("memory does not fail");
    taken.expect("the records are sound");
    import.end_of_records(&mut store, from.mark().revision);
    machine::lease_rows(from, &mut |lease| {
        import.lease(&mut store, lease.id, lease.ttl, lease.left);
    });
    import.finish(&mut store, machine::auth_state(from));
    let hash = |store, revision| hash_kv(store, revision).map(|found| found.hash);
    for revision in 0..=from.mark().revision.0 {
        assert_eq!(hash(&store, revision).ok(), hash(from, revision).ok(), "at r{revision}");
    }
    let limits = source.limits.clone();
    Member { machine: Machine::load(&limits, &store), store, index: source.index, limits }
}

fn compact(turn: &Turn, member: &mut Member) {
    for _ in 0..turn.slices {
        let owed = member.machine.compaction_pending();
        let finished = member.machine.compact_slice(&mut member.store);
        assert_eq!(finished.is_some(), owed && !member.machine.compaction_pending());
    }
    if turn.reclaim {
        member.store.reclaim();
        member.restart();
    }
    if !member.machine.compaction_pending() {
        let compacted = member.store.mark().compacted;
        member.store.scan(&everything(), &mut |_, row| {
            assert!(!row.is_tombstone() || row.modified.main > compacted, "a tombstone was left");
            ControlFlow::Continue(())
        });
    }
}

/// The store to read, and a cache of lists that were answered before.
struct Reader<'a> {
    store: &'a MemoryStore,
    lists: &'a ListCache,
}

fn check_reads(turn: &Turn, model: &Model, reader: &Reader<'_>) -> Result<(), TestCaseError> {
    let store = reader.store;
    let all = Range::of(everything());
    for revision in 0..=model.revision().0 + 1 {
        check_read(&Range { revision, ..all.clone() }, model, reader)?;
    }
    for asked in &turn.reads {
        check_read(asked, model, reader)?;
        for revision in model.compacted().0.max(1)..=model.revision().0 {
            check_read(&Range { revision, ..asked.clone() }, model, reader)?;
        }
    }
    check_points(turn, model, store)?;
    let expected = expected_read(model, &Query::Txn(turn.read_txn.clone()));
    let answer = read_txn(store, &turn.read_txn).map(AnswerBody::Txn).map_err(rejection);
    prop_assert_eq!(&answer, &expected);
    let sliced = in_steps(store, Resolution::of_reads(turn.read_txn.clone())).map_err(rejection);
    prop_assert_eq!(sliced, expected, "in steps");
    Ok(())
}

fn expected_read(model: &Model, query: &Query) -> Result<AnswerBody, Rejection> {
    model.read(query).expect("the query is a read").map(|(_, body)| body)
}

fn expected_range(model: &Model, asked: &Range) -> Result<RangeAnswer, Rejection> {
    expected_read(model, &Query::Range(asked.clone())).map(|body| match body {
        AnswerBody::Range(answer) => answer,
        body => panic!("the model answers a range with {body:?}"),
    })
}

fn resolve_in_steps(store: &MemoryStore, body: Body) -> Option<AnswerBody> {
    match begin(body) {
        Resolved::Complete(body) => Some(body),
        Resolved::Reading(reading) => Some(in_steps(store, *reading).expect("never refuses")),
        Resolved::Nothing => None,
    }
}

fn in_steps(store: &MemoryStore, mut reading: Resolution) -> Result<AnswerBody, ReadError> {
    while !reading.step(store, &mut Budget::new(1, 1))? {}
    Ok(reading.into_answer())
}

fn check_read(asked: &Range, model: &Model, reader: &Reader<'_>) -> Result<(), TestCaseError> {
    let Reader { store, lists } = *reader;
    let expected = expected_range(model, asked);
    prop_assert_eq!(range(store, asked, None).map_err(rejection), expected.clone(), "{:?}", asked);
    let sliced = RangeScan::new(store, asked).map(|scan| {
        let mut scan = scan.with_lists(lists);
        while !scan.step(store, &mut Budget::new(1, 1)).expect("memory does not fail") {}
        scan.into_answer()
    });
    prop_assert_eq!(sliced, expected, "in slices: {:?}", asked);
    Ok(())
}

/// Reads single keys together, the first of them twice.
fn check_points(turn: &Turn, model: &Model, store: &MemoryStore) -> Result<(), TestCaseError> {
    let starts = turn.reads.iter().map(|asked| asked.keys.start.clone());
    let live = model.newest().filter(|(_, version)| version.value.is_some());
    let mut keys: Vec<Bytes> = live.map(|(key, _)| key.clone()).chain(starts).collect();
    keys.extend(keys.first().cloned());
    let asked: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let mut answers = vec![None; keys.len()];
    point::read(store, &asked, &mut |place, answer| {
        assert!(answers[place].is_none(), "one answer for each");
        answers[place] = answer;
    })
    .expect("memory does not fail");
    for (key, answer) in keys.iter().zip(answers) {
        let single = Range::of(KeyRange { start: key.clone(), end: RangeEnd::Single });
        prop_assert!(point::is_newest(&single));
        let expected = expected_range(model, &single).expect("no revision is named");
        let row = store.row(key).filter(|row| !row.is_tombstone());
        let is_at_hand = row.is_none_or(|row| store.is_in_memory(row.modified));
        prop_assert_eq!(answer, is_at_hand.then_some(expected));
    }
    Ok(())
}

fn check_leases(model: &Model, store: &MemoryStore) -> Result<(), TestCaseError> {
    let expected: Vec<_> = model.leases().iter().map(|(id, ttl)| (LeaseId(*id), *ttl)).collect();
    prop_assert_eq!(machine::leases(store), expected);
    for id in 1..4 {
        let mut keys = Vec::new();
        machine::lease_keys(store, LeaseId(id), &mut |key| {
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        prop_assert_eq!(keys, model.lease_keys(id));
    }
    Ok(())
}

fn everything() -> KeyRange {
    KeyRange { start: Bytes::new(), end: RangeEnd::Open }
}

fn rejection(error: ReadError) -> Rejection {
    match error {
        ReadError::Rejection(rejection) => rejection,
        ReadError::Fault(fault) => panic!("{fault}"),
    }
}

#[test]
fn a_compaction_deletes_outdated_samples_of_the_garbage_counter_in_several_slices() {
    let (mut member, mut whole) = (founded_member(), founded_member());
    let put = Put { key: "a".into(), value: vec![7; 5000].into(), ..Put::default() };
    for member in [&mut member, &mut whole] {
        (0..200).for_each(|_| drop(member.apply(&Op::Put(put.clone()))));
    }
    let op = Op::Compact { revision: Revision(150) };
    whole.apply(&op);
    let (_, slices) = member.apply_in_slices(&op, Budget::new(10, usize::MAX));
    assert_eq!(slices, 15, "147 samples are outdated");
    assert_eq!(member.machine.stored_bytes(), whole.machine.stored_bytes());
    assert_eq!(member.machine.digest(), whole.machine.digest());
}
