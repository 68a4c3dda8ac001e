//! Multi-step calls: Lock, Election and RangeStream. The member builds them from its own KV, lease
//! and watch requests, as etcd does with its in-process client.
//!
//! A [`MultiStepCall`] never waits: it takes the result of its last step and returns the next one.
//! [`crate::services`] carries the steps out. This module knows no connections.
//!
//! Laws:
//!  1. A multi-step call has one step under way at a time, and ends with `Done` or `End`.
//!  2. If an inner request is refused, the call fails with the text of the refusal and the code
//!     Unknown. Only RangeStream keeps the code, and Observe ends without an error.
//!
//! Worked example, Lock of a name that another client holds: grant a lease if none is given, write
//! the client's key unless it exists, find the next older key, watch it until it is deleted, search
//! again, read the client's key, answer.

use bytes::{Bytes, BytesMut};
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::{
    Answer, AnswerBody, Answered, OpAnswer, Query, RangeAnswer, Write,
};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Put, Range, RangeEnd, SortOrder,
    SortTarget, Txn, TxnOp,
};
use holdfast_core::id::LeaseId;
use holdfast_core::watch::WatchResponse;
use holdfast_net::call::{Code, GrpcStatus, Method};
use holdfast_net::payload::Payload;
use holdfast_net::wire::{Origin, WireLimits};
use prost::{Message, Name};

mod campaign;
mod lock;
mod observe;
mod queue_wait;
mod range_stream;

use campaign::Campaign;
use lock::Lock;
use observe::Observe;
use range_stream::RangeStream;

#[derive(Debug)]
pub enum Step {
    /// Ask this query. [`MultiStepCall::answered`] takes the answer.
    Ask(Query),
    /// Watch a range from a revision on. [`MultiStepCall::watched`] takes the responses. The watch
    /// ends with the next step other than `Wait` and `Tell`.
    Watch(KeyRange, i64),
    Wait,
    /// Send a message. Call [`MultiStepCall::sent`] once the stream has room for another.
    Send(Payload),
    /// Send these messages even if the stream is full, then do the next step.
    Tell(Vec<Bytes>, Box<Step>),
    /// Send the last message.
    Done(Payload),
    End(GrpcStatus),
}

#[derive(Debug)]
pub struct MultiStepCall {
    origin: Origin,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Lock(Lock),
    Campaign(Campaign),
    Observe(Observe),
    RangeStream(RangeStream),
    /// A single request whose answer is converted into the call's.
    Single(Single),
}

/// The methods that need only one request.
#[derive(Debug)]
enum Single {
    Unlock,
    Resign,
    Proclaim(Proclaim),
    Leader,
}

/// A proclamation. If it names no lease, one is granted first.
#[derive(Debug)]
struct Proclaim {
    key: Bytes,
    revision: i64,
    value: Bytes,
}

/// The error for a call that is aborted after it has begun. Clients retry a call that is refused as
/// `Fenced` or `Withdrawn`. An aborted call may already have written, so it gets a different error.
pub(super) fn cut_short(why: Rejection) -> Rejection {
    match why {
        Rejection::Fenced | Rejection::Withdrawn => Rejection::Stopped,
        _ => why,
    }
}

pub fn is_multi_step(method: Method) -> bool {
    matches!(
        method,
        Method::RangeStream
            | Method::Lock
            | Method::Unlock
            | Method::Campaign
            | Method::Proclaim
            | Method::Leader
            | Method::Observe
            | Method::Resign
    )
}

impl MultiStepCall {
    /// Begins a call. Returns its first step.
    ///
    /// # Errors
    /// The message cannot be decoded, or is refused before the first request.
    pub fn begin(
        method: Method,
        message: &Bytes,
        origin: Origin,
        limits: &WireLimits,
    ) -> Result<(MultiStepCall, Step), GrpcStatus> {
        let (kind, step) = match method {
            Method::RangeStream => {
                let (stream, step) = RangeStream::begin(message, limits)?;
                (Kind::RangeStream(stream), step)
            }
            Method::Lock => {
                let (lock, step) = Lock::begin(message)?;
                (Kind::Lock(lock), step)
            }
            Method::Campaign => {
                let (campaign, step) = Campaign::begin(message)?;
                (Kind::Campaign(campaign), step)
            }
            Method::Observe => {
                let (observe, step) = Observe::begin(message)?;
                (Kind::Observe(observe), step)
            }
            _ => {
                let (single, step) = Single::begin(method, message)?;
                (Kind::Single(single), step)
            }
        };
        Ok((MultiStepCall { origin, kind }, step))
    }

    pub fn answered(&mut self, answered: Answered) -> Step {
        let answered = answered.map_err(cut_short);
        if let Kind::RangeStream(stream) = &mut self.kind {
            return stream.answered(self.origin, answered);
        }
        let answer = match (answered, &mut self.kind) {
            (Ok(answer), _) => answer,
            (Err(rejection), Kind::Lock(lock)) => return lock.refused(rejection),
            (Err(rejection), Kind::Campaign(campaign)) => return campaign.refused(rejection),
            (Err(_), Kind::Observe(_)) => return over(),
            (Err(rejection), _) => return fail(rejection.text()),
        };
        match &mut self.kind {
            Kind::Lock(lock) => lock.answered(self.origin, &answer),
            Kind::Campaign(campaign) => campaign.answered(self.origin, &answer),
            Kind::Observe(observe) => observe.answered(self.origin, &answer),
            Kind::Single(single) => single.answered(self.origin, &answer),
            Kind::RangeStream(_) => unreachable!("handled above"),
        }
    }

    pub fn watched(&mut self, response: &WatchResponse) -> Step {
        match &mut self.kind {
            Kind::Lock(lock) => lock.watched(response),
            Kind::Campaign(campaign) => campaign.watched(response),
            Kind::Observe(observe) => observe.watched(self.origin, response),
            Kind::RangeStream(_) | Kind::Single(_) => Step::Wait,
        }
    }

    /// Continues after a message was sent and the stream has room for another.
    pub fn sent(&mut self) -> Step {
        match &mut self.kind {
            Kind::RangeStream(stream) => stream.next(self.origin),
            Kind::Observe(observe) => observe.next(),
            Kind::Lock(_) | Kind::Campaign(_) | Kind::Single(_) => Step::Wait,
        }
    }

    /// The request that cleans up after a call whose client has stopped waiting.
    pub fn abandoned(&self) -> Option<Query> {
        match &self.kind {
            Kind::Lock(lock) => lock.abandoned(),
            Kind::Campaign(campaign) => campaign.abandoned(),
            Kind::Observe(_) | Kind::RangeStream(_) | Kind::Single(_) => None,
        }
    }

    /// Whether the call has failed, and now deletes its key.
    pub(super) fn is_cleaning_up(&self) -> bool {
        match &self.kind {
            Kind::Lock(lock) => lock.is_cleaning_up(),
            Kind::Campaign(campaign) => campaign.is_cleaning_up(),
            Kind::Observe(_) | Kind::RangeStream(_) | Kind::Single(_) => false,
        }
    }
}

impl Single {
    fn begin(method: Method, message: &Bytes) -> Result<(Single, Step), GrpcStatus> {
        use holdfast_net::proto::{v3electionpb as election, v3lockpb as lock};
        Ok(match method {
            Method::Unlock => {
                let request: lock::UnlockRequest = read(message)?;
                check_key(&request.key)?;
                (Single::Unlock, Step::Ask(delete(request.key)))
            }
            Method::Leader => {
                let request: election::LeaderRequest = read(message)?;
                (Single::Leader, Step::Ask(oldest(&under(&request.name))))
            }
            Method::Resign => {
                let request: election::ResignRequest = read(message)?;
                let leader = request.leader.ok_or_else(missing_leader)?;
                check_key(&leader.key)?;
                (Single::Resign, Step::Ask(resign(leader.key, leader.rev)))
            }
            _ => {
                let request: election::ProclaimRequest = read(message)?;
                let leader = request.leader.ok_or_else(missing_leader)?;
                check_key(&leader.key)?;
                let proclaim =
                    Proclaim { key: leader.key, revision: leader.rev, value: request.value };
                let step = match leader.lease {
                    0 => grant(),
                    lease => proclaim.step(lease),
                };
                (Single::Proclaim(proclaim), step)
            }
        })
    }

    fn answered(&mut self, origin: Origin, answer: &Answer) -> Step {
        use holdfast_net::proto::{v3electionpb as election, v3lockpb as lock};
        let header = Some(origin.header(answer.header));
        match (self, &answer.body) {
            (Single::Proclaim(proclaim), AnswerBody::LeaseGrant { id, .. }) => proclaim.step(id.0),
            (Single::Proclaim(_), AnswerBody::Txn(txn)) if !txn.succeeded => {
                fail("election: not leader")
            }
            (Single::Proclaim(_), _) => done(&election::ProclaimResponse { header }),
            (Single::Unlock, _) => done(&lock::UnlockResponse { header }),
            (Single::Resign, _) => done(&election::ResignResponse { header }),
            (Single::Leader, AnswerBody::Range(range)) => match range.kvs.iter().next() {
                Some(kv) => done(&election::LeaderResponse { header, kv: pair(kv) }),
                None => fail("election: no leader"),
            },
            (Single::Leader, _) => fail(Rejection::Corrupt.text()),
        }
    }
}

impl Proclaim {
    fn step(&self, lease: i64) -> Step {
        let new = put(self.key.clone(), self.value.clone(), lease);
        Step::Ask(guarded(self.key.clone(), self.revision, TxnOp::Put(new)))
    }
}

fn read<M: Name + Default>(message: &Bytes) -> Result<M, GrpcStatus> {
    holdfast_net::wire::decode_request(message)
}

/// Refuses an empty key, as the inner request would do before any other check.
fn check_key(key: &[u8]) -> Result<(), GrpcStatus> {
    if key.is_empty() {
        let message = Rejection::EmptyKey.text().into();
        return Err(GrpcStatus { code: Code::Unknown, message });
    }
    Ok(())
}

fn missing_leader() -> GrpcStatus {
    GrpcStatus { code: Code::Unknown, message: "\"leader\" field must be provided".into() }
}

fn fail(text: &str) -> Step {
    Step::End(GrpcStatus { code: Code::Unknown, message: text.into() })
}

/// Ends an Observe call without an error. etcd does so whenever its channel of values is closed.
fn over() -> Step {
    Step::End(GrpcStatus { code: Code::Ok, message: String::new() })
}

fn encoded(message: &impl Message) -> Bytes {
    let mut out = BytesMut::with_capacity(message.encoded_len());
    message.encode(&mut out).expect("a BytesMut grows");
    out.freeze()
}

fn done(message: &impl Message) -> Step {
    Step::Done(encoded(message).into())
}

/// A pair in the format of Election's messages.
fn pair(kv: &[u8]) -> Option<holdfast_net::proto::mvccpb::KeyValue> {
    holdfast_net::proto::mvccpb::KeyValue::decode(kv).ok()
}

/// The prefix of all keys of a lock or an election.
fn under(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// All keys with a prefix, as etcd's client asks for them.
fn prefixed(prefix: &[u8]) -> KeyRange {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return KeyRange { start: prefix.to_vec().into(), end: RangeEnd::Before(end.into()) };
        }
    }
    KeyRange { start: prefix.to_vec().into(), end: RangeEnd::Open }
}

/// The oldest key with a prefix.
fn first_created(prefix: &[u8]) -> Range {
    let (order, target) = (SortOrder::Ascend, SortTarget::Create);
    Range { order, target, limit: 1, ..Range::of(prefixed(prefix)) }
}

fn oldest(prefix: &[u8]) -> Query {
    Query::Range(first_created(prefix))
}

fn grant() -> Step {
    Step::Ask(Query::Write(Write::LeaseGrant { id: LeaseId::NONE, ttl: SESSION_TTL }))
}

/// Seconds that a lock or a candidacy lives if its client gives no lease (etcd's value).
const SESSION_TTL: i64 = 60;

fn put(key: Bytes, value: Bytes, lease: i64) -> Put {
    Put { key, value, lease: LeaseId(lease), ..Put::default() }
}

fn delete(key: Bytes) -> Query {
    Query::Write(Write::DeleteRange(DeleteRange { keys: KeyRange::single(key), prev_kv: false }))
}

fn created_at(key: &Bytes, revision: i64) -> Compare {
    let (result, target) = (CompareResult::Equal, CompareTarget::Create(revision));
    Compare { keys: KeyRange::single(key.clone()), result, target }
}

/// An operation that is only done if the key still has this create revision.
fn guarded(key: Bytes, revision: i64, op: TxnOp) -> Query {
    let compares = vec![created_at(&key, revision)];
    Query::Txn(Txn { compares, success: vec![op], failure: Vec::new() })
}

fn resign(key: Bytes, revision: i64) -> Query {
    let keys = KeyRange::single(key.clone());
    guarded(key, revision, TxnOp::DeleteRange(DeleteRange { keys, prev_kv: false }))
}

/// The answer of a range, or of the range at index `at` in a transaction.
fn ranged(answer: &Answer, at: usize) -> Option<&RangeAnswer> {
    match &answer.body {
        AnswerBody::Range(range) => Some(range),
        AnswerBody::Txn(txn) => match txn.ops.get(at) {
            Some(OpAnswer::Range(_, range)) => Some(range),
            _ => None,
        },
        _ => None,
    }
}

fn first_pair(range: Option<&RangeAnswer>) -> Option<KeyValue<'_>> {
    range.and_then(|range| KeyValue::decode(range.kvs.iter().next()?))
}

/// The key of a lease in a lock or an election.
fn key_of(prefix: &[u8], lease: i64) -> Bytes {
    let hex = if lease < 0 { format!("-{:x}", lease.unsigned_abs()) } else { format!("{lease:x}") };
    [prefix, hex.as_bytes()].concat().into()
}
