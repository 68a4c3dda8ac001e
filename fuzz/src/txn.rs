//! Compares the state machine and its engine with the simulator's reference model. Both must answer
//! all requests alike.
//!
//! Requests are encoded and pass through the server's decoder, so only valid requests of clients
//! arrive. Commands are applied in small steps, with several commands in some entries. As on a
//! member, they are answered from the state that is published after the entry. In between, the
//! state machine compacts, makes checkpoints, and restarts from one.
//!
//! Not tested here: consensus, users, alarms, watches, and time.
//!
//! Laws:
//! 1. Every answer with its revision, and every refusal, equals that of the model.
//! 2. Every event for watchers equals that of the model.
//! 3. At the end keys, leases and members equal those of the model, and so does each revision that
//!    can still be read.
//!
//! Worked example: `[0, 0, 1, 0, 0, 7, 0, 7]` puts the key `a` with the value `1`, and deletes all
//! keys.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, KeyRange, Op, Range, RangeEnd};
use holdfast_core::api::response::Body;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{MemberId, Position, RequestId, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine};
use holdfast_core::mvcc::range::range;
use holdfast_core::mvcc::resolve::{read_txn, resolve};
use holdfast_core::mvcc::{Budget, ReadError};
use holdfast_core::store::View;
use holdfast_model::{Change, Model, Verdict};
use holdfast_net::call::Method;
use holdfast_net::wire::{WireLimits, decode_query};
use holdfast_sim::clients::history::OpId;
use holdfast_sim::clients::wire::request;
use holdfast_sim::laws::equals_model;
use holdfast_storage::disk::MemoryDisk;
use holdfast_storage::engine::{Engine, EngineOptions, ValueCache};

use crate::choices::Choices;
use crate::seeds;

mod draw;

const STEPS_MAX: usize = 200;

/// A command, its revision, its result and the model's answer. Kept until its entry is published.
type Due = (Op, Revision, Result<Body, Rejection>, Verdict);

/// The state machine with its engine, and the model.
struct Pair {
    disk: Arc<MemoryDisk>,
    engine: Engine,
    machine: Machine,
    limits: Limits,
    model: Model,
    /// The entry that is being applied.
    at: Position,
    due: Vec<Due>,
}

pub fn txn_vs_model(data: &[u8]) {
    let mut choices = Choices::new(data);
    let mut pair = Pair::new();
    for _ in 0..STEPS_MAX {
        if choices.is_empty() {
            break;
        }
        pair.step(&mut choices);
    }
    pair.publish();
    pair.compare_states();
}

impl Pair {
    fn new() -> Pair {
        let disk = Arc::new(MemoryDisk::new());
        let engine = seeds::engine(disk.clone(), MemberId(1));
        let limits = Limits { compaction_batch: 3, ..Limits::default() };
        let machine = Machine::load(&limits, &engine);
        let model = Model::with_members(&seeds::members());
        Pair { disk, engine, machine, limits, model, at: Position::new(1, 1), due: Vec::new() }
    }

    fn step(&mut self, choices: &mut Choices<'_>) {
        match choices.byte() % 32 {
            kind @ 0..=25 => {
                let query = draw::query(kind, choices, &self.model);
                if let Some(query) = sent(&query) {
                    self.ask(query, choices);
                }
            }
            26..=28 => self.publish(),
            29 | 30 => {
                self.publish();
                self.machine.compact_slice(&mut self.engine);
            }
            _ => {
                self.publish();
                seeds::save(&mut self.engine, &self.disk);
                if choices.byte() % 2 == 1 {
                    self.restart();
                }
            }
        }
    }

    fn ask(&mut self, query: Query, choices: &mut Choices<'_>) {
        if let Some(verdict) = self.model.read(&query) {
            self.publish();
            assert_eq!(self.read(&query), verdict, "law 1: {query:?}");
            return;
        }
        let op = match query {
            Query::Write(Write::Put(put)) => Op::Put(put),
            Query::Write(Write::DeleteRange(delete)) => Op::DeleteRange(delete),
            Query::Txn(txn) => Op::Txn(txn),
            Query::Write(Write::Compact { revision, .. }) => {
                Op::Compact { revision: Revision(revision) }
            }
            Query::Write(Write::LeaseGrant { id, ttl }) => Op::LeaseGrant { id, ttl },
            Query::Write(Write::LeaseRevoke { id }) => Op::LeaseRevoke { id },
            other => unreachable!("{other:?} is not drawn"),
        };
        self.apply(op, usize::from(choices.byte()));
    }

    /// Applies a command in steps of `keys` keys, or at once if `keys` is 0.
    fn apply(&mut self, op: Op, keys: usize) {
        let (id, identity) = (RequestId::default(), Identity::default());
        let command = Command::new(id, identity, op.clone());
        let budget = if keys == 0 { Budget::unbounded() } else { Budget::new(keys, usize::MAX) };
        let mut applied = Applied::default();
        let mut slice = || {
            let under_way = (self.at, &command);
            self.machine.advance(under_way, &mut self.engine, &mut applied, &mut budget.clone())
        };
        while !slice().expect("memory does not fail") {}
        let told = self.model.changes().len();
        let verdict = self.model.apply(&op).verdict.clone();
        let events =
            applied.events.iter().map(|event| (event.at, &event.key, event.delete, &event.kv));
        let changes = self.model.changes()[told..].iter();
        let changes = changes.map(|Change { at, key, delete, kv, .. }| (*at, key, *delete, kv));
        assert!(events.eq(changes), "law 2: {op:?} is told as {:?}", applied.events);
        self.due.push((op, applied.revision, applied.result, verdict));
    }

    /// Ends the entry, and compares the answers to its commands.
    fn publish(&mut self) {
        self.machine.end_entry(self.at, &mut self.engine);
        self.at.index = self.at.index.next();
        let state = self.engine.publish();
        for (op, revision, result, verdict) in self.due.drain(..) {
            let answered = result.map(|body| {
                let body = resolve(&state, body).expect("memory does not fail");
                (revision, body.expect("clients' commands have answers"))
            });
            assert_eq!(answered, verdict, "law 1: {op:?}");
        }
    }

    /// Reads as an edge does.
    fn read(&self, query: &Query) -> Verdict {
        let state = self.engine.snapshot();
        let answered = match query {
            Query::Range(asked) => range(&state, asked, None).map(AnswerBody::Range),
            Query::Txn(txn) => read_txn(&state, txn).map(AnswerBody::Txn),
            other => unreachable!("{other:?} is no read"),
        };
        match answered {
            Ok(body) => Ok((state.mark().revision, body)),
            Err(ReadError::Rejection(rejection)) => Err(rejection),
            Err(ReadError::Fault(fault)) => panic!("memory does not fail: {fault}"),
        }
    }

    /// Simulates a restart from the checkpoint that was just made.
    fn restart(&mut self) {
        let options = EngineOptions {
            cache: Arc::new(ValueCache::new(16 << 10)),
            ..EngineOptions::default()
        };
        let opened = Engine::open(self.disk.clone(), seeds::IDENTITY, options);
        self.engine = opened.expect("a whole checkpoint opens");
        self.machine = Machine::load(&self.limits, &self.engine);
    }

    /// Checks that keys, leases, members and all readable revisions equal the model's (law 3).
    fn compare_states(&self) {
        let state = self.engine.snapshot();
        assert_eq!(equals_model(&state, &self.model), Ok(()), "law 3");
        let all = KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Open };
        for revision in self.model.compacted().0.max(1)..=self.model.revision().0 {
            let query = Query::Range(Range { revision, ..Range::of(all.clone()) });
            let verdict = self.model.read(&query).expect("it is a read");
            assert_eq!(self.read(&query), verdict, "law 3: at r{revision}");
        }
    }
}

/// Encodes and decodes a request. `None` if the decoder refuses it.
fn sent(query: &Query) -> Option<Query> {
    let message = request::message(query, OpId(0)).into();
    let method = Method::from_path(request::path(query)).expect("it has a path of etcd's");
    decode_query(method, &message, &WireLimits::default()).ok()
}
