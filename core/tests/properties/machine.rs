//! Compares the state machine with a simple model of etcd, and checks that the codecs are
//! reversible.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::AnswerBody;
use holdfast_core::api::request::{Identity, KeyRange, Op, Range, RangeEnd};
use holdfast_core::api::response::Body;
use holdfast_core::entry::codec::{decode_change, decode_entry, encode_entry, encoded_len};
use holdfast_core::entry::command::Command;
use holdfast_core::id::{LeaseId, Position, RequestId, RevSub, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine::import::Import;
use holdfast_core::machine::{self, Applied, Machine};
use holdfast_core::mvcc::hash::hash_kv;
use holdfast_core::mvcc::list_cache::ListCache;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::mvcc::range::{RangeScan, range};
use holdfast_core::mvcc::resolve::{Resolution, Resolved, begin, read_txn, resolve};
use holdfast_core::mvcc::state_hash::state_hash;
use holdfast_core::mvcc::{Budget, ReadError, point};
use holdfast_core::store::{Store, View};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::model::{Change, Model, Work};
use crate::strategy::{self, Turn};

/// A state machine with a store of its own.
struct Member {
    machine: Machine,
    store: MemoryStore,
    index: u64,
    limits: Limits,
}

impl Member {
    fn new() -> Member {
        let limits = Limits { compaction_batch: 2, ..Limits::default() };
        let store = MemoryStore::default();
        Member { machine: Machine::load(&limits, &store), store, index: 0, limits }
    }

    /// A member of a cluster with a first state, so that it computes digests.
    fn founded() -> Member {
        let mut member = Member::new();
        member.store.absorb(&mut machine::genesis(&[]));
        member.index = member.store.mark().applied.index.0;
        member.machine = Machine::load(&member.limits, &member.store);
        member
    }

    fn apply(&mut self, op: &Op) -> Applied {
        self.index += 1;
        let (id, identity) = (RequestId::default(), Identity::default());
        let command = Command { id, identity, op: op.clone() };
        let at = Position::new(self.index, 1);
        let mut out = Applied::default();
        let applied = self.machine.apply(at, &command, &mut self.store, &mut out);
        applied.expect("memory does not fail");
        assert_eq!(self.store.mark().applied, at);
        out
    }

    /// Applies an operation in slices of this budget. Also returns the number of slices.
    fn apply_in_slices(&mut self, op: &Op, budget: Budget) -> (Applied, usize) {
        self.index += 1;
        let (id, identity) = (RequestId::default(), Identity::default());
        let command = Command { id, identity, op: op.clone() };
        let at = Position::new(self.index, 1);
        let (mut out, mut events, mut slices) = (Applied::default(), Vec::new(), 1);
        let mut slice = |machine: &mut Machine, out: &mut Applied| {
            let store = &mut self.store;
            let done = machine.advance((at, &command), store, out, &mut budget.clone());
            events.append(&mut out.events);
            done.expect("memory does not fail")
        };
        while !slice(&mut self.machine, &mut out) {
            slices += 1;
        }
        out.events = events;
        (out, slices)
    }

    fn end_entry(&mut self) {
        self.machine.end_entry(Position::new(self.index, 1), &mut self.store);
    }

    fn changes(&self, applied: &Applied) -> Vec<Change> {
        let pair = |at| self.store.record(at).expect("not reclaimed yet").kv;
        let events = applied.events.iter();
        events
            .map(|event| {
                assert_eq!(event.at.main, applied.revision, "events belong to the new revision");
                (event.key.clone(), event.kv.clone(), event.delete, event.prev.map(pair))
            })
            .collect()
    }

    fn hash(&self) -> u64 {
        state_hash(&self.store).expect("memory does not fail")
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    /// All answers, events, readable revisions and leases equal the model's, whenever slices of the
    /// physical compaction come. A member that never carries it out has the same hash.
    #[test]
    fn the_machine_does_what_the_model_does(turns in vec(strategy::turn(), 1..10)) {
        let mut model = Model::default();
        let lists = ListCache::new(2000, 200);
        let (mut member, mut lazy) = (Member::new(), Member::new());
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

    /// A state that is imported from the records, leases and users of another one behaves like that
    /// one.
    #[test]
    fn an_imported_state_goes_on_like_its_source(
        before in vec(strategy::turn(), 1..8),
        after in vec(strategy::turn(), 1..4),
    ) {
        let (mut model, mut member) = (Model::default(), Member::new());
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

    /// The size of the slices changes neither the answers and events, nor the state and its tables,
    /// nor the digest (laws 1 and 2 of `machine/task.rs`).
    #[test]
    fn slices_make_no_difference(
        turns in vec(strategy::turn(), 1..10),
        keys in 1..12_usize,
        bytes in prop_oneof![1..40_usize, Just(usize::MAX)],
    ) {
        let (mut whole, mut sliced) = (Member::founded(), Member::founded());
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

    #[test]
    fn entries_come_back_as_they_went(commands in vec(strategy::command(), 0..6)) {
        let data = encode_entry(&commands);
        let len: usize = commands.iter().map(encoded_len).sum();
        prop_assert_eq!(data.len(), len + 2);
        prop_assert_eq!(decode_entry(&data), Ok(commands));
    }

    /// A membership change is decoded as it was encoded, and is not taken for an ordinary entry.
    #[test]
    fn a_change_comes_back_alone(change in strategy::change(), other in strategy::command()) {
        let command = Command { op: Op::Member(change), ..other.clone() };
        let data = encode_entry(std::slice::from_ref(&command));
        prop_assert_eq!(data.len(), encoded_len(&command) + 2);
        prop_assert!(decode_entry(&data).is_err());
        prop_assert_eq!(decode_change(&data), Ok(command.clone()));
        prop_assert!(decode_change(&encode_entry(&[command, other.clone()])).is_err());
        prop_assert!(decode_change(&encode_entry(&[other])).is_err());
    }

    #[test]
    fn damaged_entries_never_panic(
        commands in vec(strategy::command(), 1..4),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut data = encode_entry(&commands).to_vec();
        for (index, byte) in &damage {
            let at = index.index(data.len());
            data[at] = *byte;
        }
        let data = Bytes::from(data);
        if let Ok(commands) = decode_entry(&data) {
            prop_assert_eq!(decode_entry(&encode_entry(&commands)), Ok(commands));
        }
    }

    #[test]
    fn any_bytes_decode_to_something_or_an_error(mut data in vec(any::<u8>(), 0..200)) {
        let _ = KeyValue::decode(&data);
        if let Some(first) = data.first_mut() {
            *first = 1;
        }
        let _ = decode_entry(&data.into());
    }

    #[test]
    fn pairs_come_back_as_they_went(
        key in vec(any::<u8>(), 0..200),
        value in vec(any::<u8>(), 0..200),
        numbers in any::<[i64; 4]>(),
    ) {
        let [create, modified, version, lease] = numbers;
        let kv = KeyValue {
            key: &key,
            create_revision: Revision(create),
            mod_revision: Revision(modified),
            version,
            value: &value,
            lease: LeaseId(lease),
        };
        let data = kv.encode();
        prop_assert_eq!(KeyValue::decode(&data), Some(kv));
    }
}

/// Applies all operations, publishes, and only then resolves the answers: later operations of the
/// turn, compactions included, must not change them.
fn apply_turn(turn: &Turn, model: &mut Model, member: &mut Member) -> Result<(), TestCaseError> {
    let mut answers = Vec::new();
    for op in &turn.ops {
        let (expected, revision, events) = model.apply(op);
        let before = member.hash();
        let applied = member.apply(op);
        let silent =
            matches!(op, Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_)) && events.is_empty();
        prop_assert_eq!(member.hash() == before, silent || expected.is_err(), "{:?}", op);
        prop_assert_eq!(applied.revision, Revision(revision), "{:?}", op);
        prop_assert_eq!(member.changes(&applied), events, "{:?}", op);
        answers.push((op, applied.result, expected));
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
        member.machine = Machine::load(&member.limits, &member.store);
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
    for revision in 0..=model.revision() + 1 {
        check_read(&Range { revision, ..all.clone() }, model, reader)?;
    }
    for asked in &turn.reads {
        check_read(asked, model, reader)?;
        for revision in model.compacted.max(1)..=model.revision() {
            check_read(&Range { revision, ..asked.clone() }, model, reader)?;
        }
    }
    check_points(turn, model, store)?;
    let expected = model.txn(&turn.read_txn, &mut Work::on(model));
    let answer = read_txn(store, &turn.read_txn).map(AnswerBody::Txn).map_err(rejection);
    prop_assert_eq!(&answer, &expected);
    let sliced = in_steps(store, Resolution::of_reads(turn.read_txn.clone())).map_err(rejection);
    prop_assert_eq!(sliced, expected, "in steps");
    Ok(())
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
    let expected = model.range(asked);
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
    let mut keys: Vec<Bytes> = model.now().keys().cloned().chain(starts).collect();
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
        let expected = model.range(&single).expect("no revision is named");
        let row = store.row(key).filter(|row| !row.is_tombstone());
        let is_at_hand = row.is_none_or(|row| store.is_in_memory(row.modified));
        prop_assert_eq!(answer, is_at_hand.then_some(expected));
    }
    Ok(())
}

fn check_leases(model: &Model, store: &MemoryStore) -> Result<(), TestCaseError> {
    let expected: Vec<_> = model.leases.iter().map(|(id, ttl)| (LeaseId(*id), *ttl)).collect();
    prop_assert_eq!(machine::leases(store), expected);
    for id in 1..4 {
        let mut keys = Vec::new();
        machine::lease_keys(store, LeaseId(id), &mut |key| {
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        let attached = model.now().iter().filter(|(_, pair)| pair.lease == id);
        let expected: Vec<Bytes> = attached.map(|(key, _)| key.clone()).collect();
        prop_assert_eq!(keys, expected);
    }
    Ok(())
}

fn everything() -> KeyRange {
    KeyRange { start: Bytes::new(), end: RangeEnd::Open }
}

fn rejection(error: ReadError) -> holdfast_core::api::rejection::Rejection {
    match error {
        ReadError::Rejection(rejection) => rejection,
        ReadError::Fault(fault) => panic!("{fault}"),
    }
}
