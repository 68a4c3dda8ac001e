//! Tests of lists that wait because other answers hold the memory for answers.

use super::*;

/// Enough memory for one list of all keys, which takes half a megabyte, but not for two.
pub(super) const ONE_LIST: usize = 17 << 16;

/// Enough memory for the previous pairs in the answer to one deletion, but not for two.
const ONE_REMOVAL: usize = 2 << 20;

pub(super) fn rig(answer_bytes_max: usize) -> Rig {
    Rig::with_limits(20_000, Limits { answer_bytes_max, ..Limits::default() })
}

impl Rig {
    /// Runs turns with the clock stopped, until the edge waits for a later time. Returns the answers.
    pub(super) fn run_until_idle(&mut self) -> BTreeMap<u64, Answered> {
        let mut found = BTreeMap::new();
        for _ in 0..500 {
            for (call, answer) in self.taken() {
                assert!(found.insert(call.0, answer).is_none(), "{call:?} is answered twice");
            }
            if self.edge.deadline() > self.now {
                return found;
            }
        }
        panic!("it spins: {:?}", found.keys());
    }

    fn pass(&mut self, time: Duration) -> BTreeMap<u64, Answered> {
        self.now = self.now + time;
        self.run_until_idle()
    }

    fn used(&self) -> usize {
        self.edge.config.answers.used()
    }

    /// Asks for two lists. Returns the answer of the first.
    pub(super) fn answer_first(&mut self) -> Answer {
        self.ask(1, list());
        self.ask(2, list());
        let mut answers = self.run_until_idle();
        let first = answers.remove(&1).expect("the oldest goes on").expect("it is not refused");
        assert!(answers.is_empty(), "the second waits: {:?}", answers.keys());
        first
    }
}

pub(super) const LOOK: Duration = Duration::from_millis(10);

#[test]
fn a_list_waits_until_another_has_been_sent_and_small_calls_pass() {
    let mut rig = rig(ONE_LIST);
    let first = rig.answer_first();
    assert_eq!(kvs(&first).kvs.len(), 20_000);
    let chunks: usize = kvs(&first).kvs.chunks().iter().map(Bytes::len).sum();
    assert!(rig.used() > chunks && rig.used() <= ONE_LIST);
    assert!(rig.edge.deadline() <= rig.now + LOOK, "it is looked at again");
    rig.ask(3, get(7));
    rig.write(4, put_query(20_001), put(20_001));
    rig.ask(5, Query::LeaseKeepAlive { id: LeaseId(7) });
    let renewal = rig.asked();
    let body = Body::LeaseKeepAlive { ttl: 9 };
    rig.edge.replied(renewal, Ok(Response { revision: Revision(9), term: Term(1), body }));
    let small = rig.run_until_idle();
    assert!(small.keys().eq(&[3, 4, 5]) && small.values().all(Result::is_ok), "{small:?}");
    for _ in 0..20 {
        assert!(rig.pass(LOOK).is_empty(), "the client of the first has taken nothing yet");
    }
    let part = kvs(&first).kvs.chunks()[0].slice(1..2);
    let copied: Vec<Bytes> = kvs(&first).kvs.iter().map(Bytes::copy_from_slice).collect();
    drop(first);
    assert!(
        rig.pass(LOOK).is_empty(),
        "a slice of a chunk is on its way, and this list needs it all"
    );
    drop(part);
    let second = rig.pass(LOOK).remove(&2).expect("its turn").expect("not refused");
    assert!(kvs(&second).kvs.iter().eq(copied.iter()), "its snapshot is the one that it began on");
    drop(second);
    assert_eq!(rig.used(), 0);
}

/// The previous pairs in a deletion's answer wait for memory like a list. If the wait times out,
/// the error must not imply that the deletion did not happen.
#[test]
fn the_previous_pairs_in_the_answer_to_a_removal_wait_for_memory() {
    for client_takes in [true, false] {
        let mut rig = rig(ONE_REMOVAL);
        rig.ask(1, list());
        let first = rig.run_until_idle().remove(&1).expect("alone");
        let delete = DeleteRange { keys: all(), prev_kv: true };
        rig.write(2, Query::Write(Write::DeleteRange(delete.clone())), Op::DeleteRange(delete));
        assert!(rig.run_until_idle().is_empty(), "the client of the first has taken nothing yet");
        let held = rig.used();
        if !client_takes {
            let late = rig.pass(Limits::default().request_timeout);
            assert_eq!(late, BTreeMap::from([(2, Err(Rejection::Timeout))]));
            assert!(rig.used() < held);
            continue;
        }
        drop(first);
        let second = rig.pass(LOOK).remove(&2).expect("its turn").expect("not refused");
        let AnswerBody::DeleteRange(answer) = &second.body else { panic!("not a removal") };
        assert_eq!((answer.deleted, answer.prev_kvs.len()), (20_000, 20_000));
        let chunks: usize = answer.prev_kvs.chunks().iter().map(Bytes::len).sum();
        assert_eq!(rig.used(), chunks);
        drop(second);
        assert_eq!(rig.used(), 0);
    }
}

#[test]
fn the_keys_of_a_lease_hold_memory_until_they_are_sent() {
    let mut rig = rig(ONE_LIST);
    let id = LeaseId(7);
    rig.apply(Op::LeaseGrant { id, ttl: 60 });
    for n in 0..20_000 {
        rig.apply(Op::Put(Put { lease: id, ..plain_put(n) }));
    }
    rig.publish();
    rig.ask(1, Query::LeaseTimeToLive { id, keys: true });
    rig.reply(Body::LeaseTimeToLive { ttl: 50, granted: 60, applied: Index(1) });
    let answer = rig.run_until_idle().remove(&1).expect("its turn").expect("not refused");
    let AnswerBody::LeaseTimeToLive { keys, .. } = &answer.body else { panic!("not a lease") };
    assert_eq!((keys.len(), keys.encoded_len()), (20_000, rig.used()));
    drop(answer);
    assert_eq!(rig.used(), 0);
}

#[test]
fn a_call_that_waits_too_long_for_memory_is_refused_and_frees_its_memory() {
    let mut rig = rig(ONE_LIST);
    let first = rig.answer_first();
    let held: usize = kvs(&first).kvs.chunks().iter().map(Bytes::len).sum();
    let branch = vec![TxnOp::Put(plain_put(20_002)), TxnOp::Range(range(all()))];
    let txn = Txn { compares: Vec::new(), success: branch, failure: Vec::new() };
    rig.write(3, Query::Txn(txn.clone()), Op::Txn(txn));
    rig.ask(4, list());
    assert!(rig.run_until_idle().is_empty());
    rig.edge.cancel(StreamId(4));
    let patience = Limits::default().request_timeout;
    assert!(rig.pass(patience - LOOK).is_empty());
    assert!(rig.used() > held);
    let late = rig.pass(LOOK);
    let expected = [(2, Err(Rejection::NoAnswerMemory)), (3, Err(Rejection::Timeout))];
    assert_eq!(late, BTreeMap::from(expected), "what was written is not said to be undone");
    assert_eq!((rig.used(), rig.edge.calls.reads.len()), (held, 0));
    assert!(rig.edge.calls.cancelled().is_empty());
    drop(first);
    rig.ask(5, list());
    assert!(rig.run_until_idle().contains_key(&5));
    assert_eq!(rig.used(), 0);
}

/// An edge with these groups of keys, each given by its number of keys and the size of their values.
fn rig_with_values(groups: &[(usize, usize)]) -> Rig {
    let mut rig = Rig::with_limits(0, Limits::default());
    let sizes = groups.iter().flat_map(|(keys, bytes)| std::iter::repeat_n(*bytes, *keys));
    for (number, bytes) in sizes.enumerate() {
        rig.apply(Op::Put(Put { value: vec![7; bytes].into(), ..plain_put(number) }));
    }
    rig
}

/// The size of the first memory reservation that a list of all keys makes.
fn first_taken_by_list(mut rig: Rig) -> usize {
    rig.publish();
    rig.ask(1, list());
    while rig.used() == 0 {
        assert!(rig.taken().is_empty(), "the list takes several turns");
    }
    rig.used()
}

#[test]
fn a_few_large_values_at_the_beginning_do_not_make_a_list_large() {
    let taken = first_taken_by_list(rig_with_values(&[(128, 10_000), (10_000, 1)]));
    assert!(taken < 5 << 20, "{taken} bytes for a list of 2 MB");
}

#[test]
fn deleted_keys_at_the_beginning_do_not_make_a_list_small() {
    let mut rig = rig_with_values(&[(200, 1), (10_000, 1_000)]);
    let keys = KeyRange::from_wire(key(0), key(200));
    rig.apply(Op::DeleteRange(DeleteRange { keys, prev_kv: false }));
    let taken = first_taken_by_list(rig);
    assert!(taken >= 10_000_000, "{taken} bytes for a list of 10 MB");
}
