//! Tests of the edge with an engine in memory. The tests play the driver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, OpAnswer, RangeAnswer, Write, lease_status};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Put, Range, RangeEnd, Request,
    Txn, TxnOp,
};
use holdfast_core::api::response;
use holdfast_core::api::response::Body;
use holdfast_core::api::status::Role;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Incarnation, Index, LeaseId, MemberId, Position, Revision, Term};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine};
use holdfast_core::mvcc::Pairs;
use holdfast_core::node::input::Input;
use holdfast_core::store::View;
use holdfast_core::watch::{WatchCreate, WatchRequest};
use holdfast_storage::disk::{Disk, MemoryDisk};
use holdfast_storage::engine::{Engine, EngineOptions, Sizes, ValueCache};

use super::*;

mod admission;
pub(crate) mod aids;
mod auth;
mod cold;
mod compactions;
mod hashes;
mod memory;
mod services;
mod states;

use aids::MEMBER;

struct Rig {
    engine: Engine,
    cache: Arc<ValueCache>,
    machine: Machine,
    edge: Edge,
    events: Vec<response::Event>,
    inbox: Vec<DriverInput>,
    index: u64,
    now: Instant,
}

impl Rig {
    /// An edge that stores `keys` keys, and may read `slice` keys in a turn.
    fn new(keys: usize, slice: usize) -> Rig {
        Rig::with_limits(keys, Limits { edge_slice_keys: slice, ..Limits::default() })
    }

    fn with_limits(keys: usize, limits: Limits) -> Rig {
        let mut rig = Rig::among(&[MEMBER], aids::config(limits));
        rig.put_all(0..keys);
        rig
    }

    /// The edge of the first of these voters.
    fn among(voters: &[MemberId], config: EdgeConfig) -> Rig {
        Rig::on(Arc::new(MemoryDisk::new()), voters, config)
    }

    fn on(disk: Arc<dyn Disk>, voters: &[MemberId], config: EdgeConfig) -> Rig {
        let sizes = Sizes { warming_misses: 10, ..Sizes::default() };
        let options = EngineOptions { sizes, ..EngineOptions::default() };
        let cache = options.cache.clone();
        let mut engine = aids::engine(disk, voters, options);
        let config = EdgeConfig { member: voters[0], ..config };
        let (events, inbox, now) = (Vec::new(), Vec::new(), Instant(1_000_000_000));
        let machine = Machine::load(&config.limits, &engine);
        let readers =
            InlineReaders::new(1, Budget::new(config.limits.edge_slice_keys / 8, usize::MAX), 0);
        let helpers = Helpers { readers: Box::new(readers), ..Helpers::inline(1) };
        let edge = Edge::new(config, engine.publish(), helpers);
        Rig { engine, cache, machine, edge, events, inbox, index: 0, now }
    }

    fn apply(&mut self, op: Op) -> Response {
        self.apply_as(Identity::default(), op)
    }

    fn apply_as(&mut self, identity: Identity, op: Op) -> Response {
        self.index += 1;
        let id = RequestId { member: MEMBER, incarnation: Incarnation(1), sequence: self.index };
        let command = Command::new(id, identity, op);
        let mut applied = Applied::default();
        let at = Position::new(self.index, 1);
        self.machine.apply(at, &command, &mut self.engine, &mut applied).expect("memory works");
        self.events.extend(applied.events);
        let body = applied.result.expect("the tests' commands are not refused");
        Response { revision: applied.revision, term: Term(1), body }
    }

    /// Puts the keys with these numbers, and publishes them.
    fn put_all(&mut self, numbers: std::ops::Range<usize>) {
        numbers.for_each(|number| drop(self.apply(put(number))));
        self.publish();
    }

    /// Applies a command, and publishes the state.
    fn commit(&mut self, op: Op) -> Response {
        let response = self.apply(op);
        self.publish();
        response
    }

    fn publish(&mut self) {
        let events = std::mem::take(&mut self.events);
        let snapshot = self.engine.publish();
        let publication = Publication { snapshot, events, tokens: Vec::new(), restored: false };
        self.edge.published(self.now, publication);
    }

    fn ask(&mut self, call: u64, query: Query) {
        self.take_query(call, query);
        self.edge.flush(self.now, &mut self.inbox);
    }

    /// As [`Rig::ask`], before the end of the edge's turn.
    fn take_query(&mut self, call: u64, query: Query) {
        let asked = CallQuery { call: StreamId(call), query, by: Credential::None };
        self.edge.take_query(self.now, asked, Arrival::default(), &mut self.inbox);
    }

    /// Answers the newest request in the inbox.
    fn reply(&mut self, body: Body) {
        let id = self.asked();
        self.edge.replied(id, Ok(aids::response(body)));
    }

    fn asked(&mut self) -> RequestId {
        aids::request(self.inbox.pop().expect("something is asked")).id
    }

    /// Asks for a write, applies it, publishes the state, and replies.
    fn write(&mut self, call: u64, query: Query, op: Op) {
        self.ask(call, query);
        let id = self.asked();
        let response = self.commit(op);
        self.edge.replied(id, Ok(response));
    }

    fn taken(&mut self) -> Vec<(StreamId, Answered)> {
        let mut answers = Vec::new();
        self.edge.take_answers(self.now, &mut answers);
        answers
    }

    fn answers(&mut self) -> Vec<(u64, Answer)> {
        let answers = self.taken().into_iter();
        answers.map(|(call, answer)| (call.0, answer.expect("not refused"))).collect()
    }

    /// Runs turns until nothing waits. Returns each call's answer, and the turn in which it came.
    fn turn_until_idle(&mut self) -> BTreeMap<u64, (usize, Answer)> {
        let mut found = BTreeMap::new();
        for turn in 1.. {
            for (call, answer) in self.answers() {
                assert!(found.insert(call, (turn, answer)).is_none(), "{call} is answered twice");
            }
            if self.edge.deadline() > self.now {
                break;
            }
        }
        found
    }

    fn watch(&mut self, stream: u64, start: i64, prev_kv: bool) {
        let create = WatchCreate { keys: all(), start, prev_kv, ..WatchCreate::default() };
        let (hub, snapshot) = self.edge.watches();
        hub.open(WatchStreamId(stream), self.now);
        let request = WatchRequest::Create(create);
        hub.request(WatchStreamId(stream), request, snapshot);
    }

    /// Polls the watches for one turn. Returns the number of events by stream.
    fn poll(&mut self) -> BTreeMap<u64, usize> {
        let mut told = BTreeMap::new();
        self.answers();
        while let Some(stream) = self.edge.next_watch() {
            let mut out = Vec::new();
            self.edge.poll_watch_within(stream, usize::MAX, &mut out).expect("memory works");
            *told.entry(stream.0).or_default() +=
                out.iter().map(|response| response.events.len()).sum::<usize>();
        }
        told
    }
}

fn key(number: usize) -> Bytes {
    format!("{number:05}").into()
}

fn plain_put(number: usize) -> Put {
    Put { key: key(number), value: "value".into(), ..Put::default() }
}

fn put(number: usize) -> Op {
    Op::Put(plain_put(number))
}

fn all() -> KeyRange {
    KeyRange { start: Bytes::from_static(b"0"), end: RangeEnd::Open }
}

fn range(keys: KeyRange) -> Range {
    Range { serializable: true, ..Range::of(keys) }
}

fn list() -> Query {
    Query::Range(range(all()))
}

fn get(number: usize) -> Query {
    Query::Range(range(KeyRange::single(key(number))))
}

fn kvs(answer: &Answer) -> &RangeAnswer {
    match &answer.body {
        AnswerBody::Range(answer) => answer,
        other => panic!("not a range: {other:?}"),
    }
}

#[test]
fn a_small_read_is_answered_at_once_without_being_queued() {
    let mut rig = Rig::new(10, 512);
    rig.ask(1, get(3));
    assert!(rig.edge.deadline() > rig.now);
    rig.ask(2, list());
    assert!(rig.edge.deadline() > rig.now);
    let lengths = rig.answers().into_iter().map(|(call, answer)| (call, kvs(&answer).kvs.len()));
    assert_eq!(lengths.collect::<BTreeMap<_, _>>(), [(1, 1), (2, 10)].into());
}

#[test]
fn many_lists_go_on_side_by_side_and_a_get_does_not_wait_for_them() {
    let mut rig = Rig::new(300, 128);
    for call in 0..50 {
        rig.ask(call, list());
    }
    let found: Vec<_> = (0..20).flat_map(|_| rig.answers()).map(|(call, _)| call).collect();
    assert!(found.is_empty(), "a list is 600 looks, 20 pieces of it only 320: {found:?}");
    rig.ask(99, get(7));
    assert_eq!(rig.answers()[0].0, 99, "a get is answered in its own turn");
    let found = rig.turn_until_idle();
    assert_eq!(found.len(), 50);
    assert!(found.values().all(|(_, answer)| kvs(answer).kvs.len() == 300));
    let turns = found.values().map(|(turn, _)| *turn);
    let (first, last) = (turns.clone().min().unwrap(), turns.max().unwrap());
    assert!((15..=30).contains(&last), "the other 280 looks took {last} turns");
    assert!(last - first < 10, "the first ends in turn {first}, the last in {last}");
}

#[test]
fn reads_that_wait_begin_in_order_and_on_the_newest_snapshot() {
    let mut rig = Rig::new(300, 64);
    for call in 0..100 {
        rig.ask(call, get(call as usize));
    }
    assert!(rig.edge.deadline() <= rig.now, "a hundred gets are more than a turn's share");
    let before = rig.edge.snapshot().mark().revision;
    rig.commit(put(0));
    let mut calls = Vec::new();
    while calls.len() < 100 {
        for (call, answer) in rig.answers() {
            let newest = answer.header.revision > before;
            assert_eq!(newest, calls.len() >= 16, "16 of them were read when they came");
            calls.push(call);
        }
    }
    // A get whose budget ends between its row and its value continues in the next turn.
    let place = |call| calls.iter().position(|answered| *answered == call).expect("it is answered");
    assert!((0..100).all(|call| place(call).abs_diff(call as usize) < 20), "{calls:?}");
}

#[test]
fn previous_pairs_of_a_delete_are_read_in_pieces_from_the_snapshot_of_its_reply() {
    let mut rig = Rig::new(300, 64);
    let delete = DeleteRange { keys: all(), prev_kv: true };
    rig.write(1, Query::Write(Write::DeleteRange(delete.clone())), Op::DeleteRange(delete));
    assert!(rig.answers().is_empty(), "300 values are more than a turn's share");
    let revision = rig.engine.mark().revision;
    rig.apply(put(1));
    rig.apply(Op::Compact { revision: Revision(revision.0 + 1) });
    while rig.machine.compaction_pending() {
        rig.machine.compact_slice(&mut rig.engine);
    }
    rig.publish();
    let (turn, answer) = rig.turn_until_idle().remove(&1).expect("it is answered");
    assert!(turn >= 4, "300 values within {turn} turns of 64");
    assert_eq!(answer.header.revision, revision);
    let AnswerBody::DeleteRange(answer) = answer.body else { panic!("not a removal") };
    assert_eq!((answer.deleted, answer.prev_kvs.len()), (300, 300));
}

#[test]
fn the_reads_of_a_transaction_are_spread_over_many_turns() {
    let mut rig = Rig::new(300, 64);
    let target = CompareTarget::Value(Bytes::from_static(b"value"));
    let compare = Compare { keys: all(), result: CompareResult::Equal, target };
    let reads = vec![TxnOp::Range(range(all())), TxnOp::Range(range(all()))];
    let txn = Txn { compares: vec![compare], success: reads.clone(), failure: Vec::new() };
    rig.ask(1, Query::Txn(txn.clone()));
    let mut writing = Txn { compares: Vec::new(), ..txn };
    writing.success.insert(0, TxnOp::Put(plain_put(500)));
    rig.write(2, Query::Txn(writing.clone()), Op::Txn(writing));
    let found = rig.turn_until_idle();
    // The first transaction does 600 reads for its comparison and 600 for each list. The second one
    // has no comparison, and its lists include its own put.
    assert!(found[&1].0 >= 28 && found[&2].0 >= 18, "{} and {}", found[&1].0, found[&2].0);
    for (call, keys) in [(1, 300), (2, 301)] {
        let AnswerBody::Txn(answer) = &found[&call].1.body else { panic!("not a transaction") };
        assert!(answer.succeeded);
        let lists = answer.ops.iter().filter_map(|op| match op {
            OpAnswer::Range(_, list) => Some(list.kvs.len()),
            _ => None,
        });
        assert_eq!(lists.collect::<Vec<_>>(), [keys, keys]);
    }
}

#[test]
fn leases_and_their_keys_are_listed_in_pieces() {
    let mut rig = Rig::new(0, 16);
    for id in 1..=100 {
        rig.apply(Op::LeaseGrant { id: LeaseId(id), ttl: 60 });
    }
    for number in 0..100 {
        rig.apply(Op::Put(Put { lease: LeaseId(7), ..plain_put(number) }));
    }
    rig.publish();
    rig.ask(1, Query::LeaseLeases);
    rig.ask(2, Query::LeaseTimeToLive { id: LeaseId(7), keys: true });
    rig.reply(Body::LeaseTimeToLive { ttl: 50, granted: 60, applied: Index(200) });
    let mut found = rig.turn_until_idle();
    assert!(found[&1].0 >= 6 && found[&2].0 >= 6, "a hundred each, within 16 a turn");
    let AnswerBody::LeaseLeases(leases) = found.remove(&1).unwrap().1.body else { panic!() };
    assert_eq!(leases, (1..=100).map(|id| lease_status(LeaseId(id))).collect());
    let AnswerBody::LeaseTimeToLive { keys, .. } = found.remove(&2).unwrap().1.body else {
        panic!("not a lease")
    };
    assert_eq!(keys, (0..100).map(key).collect());
}

#[test]
fn a_leader_lists_leases_in_the_order_that_its_clock_gives() {
    let mut rig = Rig::new(0, 16);
    (1..=40).for_each(|id| drop(rig.commit(Op::LeaseGrant { id: LeaseId(id), ttl: 60 })));
    rig.edge.turned(Status { role: Role::Leader, ..Status::default() }, &[]);
    let by_clock: Arc<[LeaseId]> = (1..=40).map(|id| LeaseId(id * 17 % 41)).collect();
    let by_id: Arc<[LeaseId]> = (1..=40).map(LeaseId).collect();
    // The leader's order is from a moment when lease 41 was not yet revoked, and lease 40 not yet granted.
    let other_moment = by_clock.iter().copied().filter(|id| id.0 != 40);
    let other_moment: Arc<[LeaseId]> = [LeaseId(41)].into_iter().chain(other_moment).collect();
    let newest_last: Arc<[LeaseId]> =
        other_moment[1..].iter().copied().chain([LeaseId(40)]).collect();
    // A leader that has applied no entry of its own term does not know the order.
    let cases =
        [(Some(by_clock.clone()), by_clock), (None, by_id), (Some(other_moment), newest_last)];
    for (told, expected) in cases {
        rig.ask(1, Query::LeaseLeases);
        rig.reply(Body::LeasesByTimeLeft(told));
        let (turns, answer) = rig.turn_until_idle().remove(&1).expect("it is answered");
        let AnswerBody::LeaseLeases(leases) = answer.body else { panic!("no list") };
        assert_eq!(leases, expected.iter().map(|id| lease_status(*id)).collect());
        assert!(turns > 1, "forty leases, within 16 a turn");
    }
}

#[test]
fn resuming_watchers_share_a_turn_and_none_starves() {
    let mut rig = Rig::new(300, 256);
    for stream in 1..=20 {
        rig.watch(stream, 2, stream % 2 == 0);
    }
    // This watcher is up to date, and its stream has the highest id.
    rig.watch(21, 0, false);
    let mut told: BTreeMap<u64, usize> = BTreeMap::new();
    let mut first = BTreeMap::new();
    let mut turns = 0;
    while told.values().sum::<usize>() < 20 * 300 {
        turns += 1;
        let events = rig.poll();
        assert!(events.values().sum::<usize>() <= 150, "a turn's watch share is 256 at most");
        for (stream, events) in events {
            *told.entry(stream).or_default() += events;
            first.entry(stream).or_insert(turns);
        }
        assert!(turns < 1000, "{told:?}");
        rig.now = rig.now + Duration::from_millis(1);
    }
    assert!((40..=200).contains(&turns), "6,000 events took {turns} turns");
    assert!(first.values().all(|turn| *turn <= 21), "everybody begins soon: {first:?}");
    rig.poll();
    assert!(rig.edge.deadline() > rig.now, "nobody has more to say");
}

#[test]
fn the_keys_of_a_lease_are_read_only_after_catching_up_with_the_leader() {
    let mut rig = Rig::new(0, 2048);
    let id = LeaseId(7);
    rig.commit(Op::LeaseGrant { id, ttl: 60 });
    // The leader has attached a key that this follower has not applied yet.
    let body = Body::LeaseTimeToLive { ttl: 50, granted: 60, applied: Index(3) };
    for call in [1, 2] {
        rig.ask(call, Query::LeaseTimeToLive { id, keys: true });
        rig.reply(body.clone());
        assert!(rig.answers().is_empty(), "its snapshot has less than the leader's answer");
        rig.now = rig.now + Duration::from_secs(1);
    }
    rig.commit(put(1));
    assert!(rig.answers().is_empty(), "one entry is missing yet");
    // The first call times out.
    rig.now = rig.now + Limits::default().request_timeout - Duration::from_secs(2);
    let late = rig.taken();
    assert_eq!(late, [(StreamId(1), Err(Rejection::Timeout))]);
    rig.commit(Op::Put(Put { lease: id, ..plain_put(2) }));
    let answers = rig.answers();
    let (call, Answer { header, body }) = &answers[0];
    assert_eq!((*call, header.revision), (2, rig.engine.mark().revision));
    let keys = [key(2)].into_iter().collect();
    assert_eq!(*body, AnswerBody::LeaseTimeToLive { id, ttl: 50, granted: 60, keys });
}

#[test]
fn a_lease_that_is_gone_by_the_time_its_keys_are_read_has_no_time_left() {
    let mut rig = Rig::new(0, 2048);
    let id = LeaseId(7);
    rig.commit(Op::LeaseGrant { id, ttl: 60 });
    rig.ask(1, Query::LeaseTimeToLive { id, keys: true });
    let request = rig.asked();
    rig.commit(Op::LeaseRevoke { id });
    let body = Body::LeaseTimeToLive { ttl: 50, granted: 60, applied: Index(1) };
    rig.edge.replied(request, Ok(aids::response(body)));
    let keys = Pairs::default();
    let gone = AnswerBody::LeaseTimeToLive { id, ttl: -1, granted: 0, keys };
    assert_eq!(rig.answers()[0].1.body, gone);
}

fn put_query(number: usize) -> Query {
    Query::Write(Write::Put(plain_put(number)))
}

fn linearizable_get(number: usize) -> Query {
    Query::Range(Range::of(KeyRange::single(key(number))))
}

#[test]
fn a_request_that_the_driver_never_answers_times_out() {
    let mut rig = Rig::new(1, 2048);
    rig.ask(1, put_query(0));
    rig.ask(2, linearizable_get(0));
    rig.ask(3, Query::LeaseKeepAlive { id: LeaseId(7) });
    rig.ask(4, Query::LeaseTimeToLive { id: LeaseId(7), keys: true });
    rig.ask(5, Query::Write(Write::Compact { revision: 1, physical: true }));
    let late = rig.asked();
    let limits = Limits::default();
    rig.now = rig.now + limits.request_timeout;
    assert!(rig.answers().is_empty(), "the driver may still say why");
    rig.now = rig.now + limits.election_timeout;
    let answers = rig.taken();
    let refused = |call| (StreamId(call), Err(Rejection::Timeout));
    assert_eq!(answers, (1..=5).map(refused).collect::<Vec<_>>());
    assert_eq!((rig.edge.calls.len(), rig.edge.calls.requests.reads()), (0, 0));
    rig.edge.replied(late, Err(Rejection::Stopped));
    assert!(rig.answers().is_empty(), "one answer is enough");
}

const HEIR: MemberId = MemberId(2);

fn led_by(leader: MemberId, role: Role) -> Status {
    Status { leader: Some(leader), role, ..Status::default() }
}

#[test]
fn move_leader_times_out_if_the_target_never_becomes_leader() {
    let mut rig = Rig::among(&[MEMBER, HEIR], aids::config(Limits::default()));
    rig.edge.turned(led_by(MEMBER, Role::Leader), &[]);
    let hand_over = |rig: &mut Rig, call| {
        rig.ask(call, Query::MoveLeader { to: HEIR });
        rig.reply(Body::ReadIndex);
    };
    // The other member is installing a snapshot. The node has done its part, and still leads.
    hand_over(&mut rig, 1);
    rig.now = rig.now + (Limits::default().request_timeout - Duration::from_nanos(1));
    assert!(rig.taken().is_empty(), "it may still come to lead");
    rig.now = rig.now + Duration::from_nanos(1);
    assert_eq!(rig.taken(), [(StreamId(1), Err(Rejection::TimeoutLeaderTransfer))]);
    hand_over(&mut rig, 2);
    rig.edge.turned(led_by(HEIR, Role::Follower), &[]);
    assert_eq!(rig.answers()[0].1.body, AnswerBody::MoveLeader);
}

#[test]
fn a_leader_begins_backups_and_hashes_after_its_announced_entries() {
    let mut rig = Rig::new(3, 100);
    let announced = Index(rig.index + 1);
    rig.edge.turned(Status { announced, ..led_by(MEMBER, Role::Leader) }, &[]);
    let calls = |rig: &mut Rig| Vec::from_iter(rig.answers().iter().map(|(call, _)| *call));
    rig.ask(1, Query::Status);
    rig.ask(2, Query::Defragment);
    rig.ask(3, Query::HashKv { revision: 5 });
    assert_eq!(calls(&mut rig), [1]);
    rig.commit(put(3));
    assert_eq!((0..10).flat_map(|_| calls(&mut rig)).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn calls_beyond_the_limit_of_waiting_calls_are_refused() {
    let limits = Limits { pending_commands_max: 4, edge_slice_keys: 8, ..Limits::default() };
    let mut rig = Rig::with_limits(100, limits);
    let refused = |rig: &mut Rig| {
        let answers = rig.taken().into_iter();
        let refused = answers.filter(|(_, answer)| *answer == Err(Rejection::TooManyRequests));
        refused.map(|(call, _)| call.0).collect::<Vec<_>>()
    };
    (0..5).for_each(|call| rig.ask(call, put_query(0)));
    assert_eq!(refused(&mut rig), [4]);
    let id = rig.asked();
    rig.edge.replied(id, Err(Rejection::Timeout));
    (10..15).for_each(|call| rig.ask(call, linearizable_get(0)));
    assert_eq!(refused(&mut rig), [14], "reads have a bound of their own");
    (20..26).for_each(|call| rig.ask(call, list()));
    assert_eq!(refused(&mut rig), (20..26).collect::<Vec<_>>(), "whatever they wait for");
    for _ in 0..4 {
        rig.reply(Body::ReadIndex);
    }
    assert_eq!(rig.turn_until_idle().len(), 4);
    (30..36).for_each(|call| rig.ask(call, list()));
    assert_eq!(refused(&mut rig), [34, 35]);
    (36..40).for_each(|call| rig.ask(call, list()));
    rig.ask(40, Query::LeaseKeepAlive { id: LeaseId(1) });
    assert_eq!(refused(&mut rig), [36, 37, 38, 39], "reads do not shut out a renewal");
    assert_eq!(rig.turn_until_idle().len(), 4);
}

#[test]
fn a_read_that_is_cancelled_before_its_read_index_arrives_is_skipped() {
    let mut rig = Rig::new(300, 64);
    rig.ask(1, Query::Range(Range::of(all())));
    let index = rig.asked();
    rig.edge.cancel(StreamId(1));
    rig.edge.replied(index, Ok(aids::response(Body::ReadIndex)));
    assert_eq!(rig.edge.calls.reads.len(), 0);
    assert!(rig.edge.calls.cancelled().is_empty());
}

#[test]
fn a_cancelled_call_is_not_answered_and_leaves_no_state_behind() {
    let mut rig = Rig::new(300, 64);
    rig.ask(1, list());
    rig.ask(2, put_query(0));
    let write = rig.asked();
    rig.take_query(3, linearizable_get(0));
    rig.edge.cancel(StreamId(3));
    rig.edge.flush(rig.now, &mut rig.inbox);
    assert!(rig.inbox.is_empty(), "nobody is left to ask a read index for");
    rig.ask(4, linearizable_get(0));
    let index = rig.asked();
    (5..60).for_each(|call| rig.ask(call, get(0)));
    for call in [1, 2, 4, 58] {
        rig.edge.cancel(StreamId(call));
    }
    rig.edge.replied(write, Err(Rejection::Timeout));
    rig.edge.replied(index, Ok(aids::response(Body::ReadIndex)));
    let answered = rig.turn_until_idle();
    assert_eq!(Vec::from_iter(answered.into_keys()), Vec::from_iter((5..60).filter(|c| *c != 58)));
    assert!(rig.edge.calls.cancelled().is_empty(), "{:?}", rig.edge.calls.cancelled());
}
