//! Requests for one lock, as in etcd's concurrency recipe.
//!
//! A client creates a key with the lock's prefix and its lease id, unless the key exists. The
//! client whose key has the lowest create revision holds the lock. This revision is its fencing
//! token: the client's writes succeed only while its key has this create revision.
//!
//! A client that waits for the lock asks repeatedly, and does not watch. Nobody tells a holder that
//! its lease has expired. It writes until a write fails.
//!
//! Over HTTP/2, clients also release the lock, and may use the services Lock and Election. Lock
//! does not return the token, so the client asks for it afterwards. The keys of the election have
//! the same prefix, so candidates and clients that want the lock wait in one queue.

use bytes::Bytes;
use holdfast_core::api::query::{AnswerBody, OpAnswer, Query, Write};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Put, Range, RangeEnd, SortOrder,
    SortTarget, Txn, TxnOp,
};
use holdfast_core::id::LeaseId;
use holdfast_core::support::rng::Rng;

use super::Client;
use crate::clients::history::Outcome;
use crate::clients::pair::Pair;
use crate::config::{RngPurpose, SeedConfig, WorkMix};

/// The prefix of the keys of clients that want the lock.
const PREFIX: &str = "lock/";

/// The value that an elected client writes with Proclaim.
pub(crate) const PROCLAIMED: &str = "elected";

/// The key that only the holder of the lock writes.
const GUARDED: &str = "locked";

/// A client that wants the lock, or holds it.
#[derive(Debug)]
pub struct Contender {
    rng: Rng,
    lease: Option<LeaseId>,
    /// The client's fencing token, once it knows that it holds the lock.
    token: Option<i64>,
}

/// A call of the Lock or Election service, with the client's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockCall {
    Lock(LeaseId),
    Unlock(LeaseId),
    /// Waits until the client is elected.
    Campaign(LeaseId),
    /// Writes a value into the client's key. Holds the client's fencing token.
    Proclaim(LeaseId, i64),
    /// Gives up the leadership. Holds the client's fencing token.
    Resign(LeaseId, i64),
}

/// What an answer says about the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockResult {
    Holds {
        lease: i64,
        token: i64,
    },
    /// Another client holds the lock.
    Waits,
    /// A write with this token has succeeded.
    Wrote(i64),
    /// The client's key does not exist any more.
    Lost,
}

impl Contender {
    pub(super) fn new(swarm: &SeedConfig, number: usize) -> Contender {
        let rng = RngPurpose::Locks.rng(swarm.seed).fork(100 + number as u64);
        Contender { rng, lease: None, token: None }
    }

    pub fn record_outcome(&mut self, query: &Query, outcome: &Outcome) {
        match result_of(query, outcome) {
            Some(LockResult::Holds { token, .. }) => self.token = Some(token),
            Some(LockResult::Lost) => (self.lease, self.token) = (None, None),
            Some(LockResult::Waits | LockResult::Wrote(_)) | None => {}
        }
    }
}

/// A request for the lock, or `None`. The client needs a lease for it.
pub(super) fn draw(client: &mut Client, mix: &WorkMix) -> Option<Query> {
    let contender = &mut client.lock;
    if !contender.rng.chance(25) {
        return None;
    }
    let id = contender.lease.or_else(|| client.leases.last().copied().map(LeaseId))?;
    contender.lease = Some(id);
    let otherwise = mix.parsed.then(|| client.parsed.below(10));
    Some(match (contender.token, contender.rng.below(20)) {
        (_, 0..=5) => Query::LeaseKeepAlive { id },
        (Some(_), 6) => Query::Write(Write::LeaseRevoke { id }),
        (Some(_), _) if otherwise == Some(0) => Query::Write(Write::DeleteRange(removal(id))),
        (Some(token), _) if otherwise == Some(1) => resign(id, token),
        (Some(token), _) if otherwise == Some(2) => proclaim(id, token),
        (None, _) if otherwise.is_some_and(|n| n < 3) => campaign(id),
        (Some(token), _) => write(id, token),
        (None, _) => acquire(id),
    })
}

/// Creates the client's key unless it exists, and reads the oldest key.
fn acquire(lease: LeaseId) -> Query {
    let (own, owner) = (Range::of(KeyRange::single(key(lease))), oldest());
    let create = put(key(lease), Bytes::new(), lease);
    Query::Txn(Txn {
        compares: vec![created(lease, 0)],
        success: vec![create, TxnOp::Range(owner.clone())],
        failure: vec![TxnOp::Range(own), TxnOp::Range(owner)],
    })
}

/// Creates the client's key unless it exists.
fn campaign(lease: LeaseId) -> Query {
    let own = Range::of(KeyRange::single(key(lease)));
    Query::Txn(Txn {
        compares: vec![created(lease, 0)],
        success: vec![put(key(lease), Bytes::new(), lease)],
        failure: vec![TxnOp::Range(own)],
    })
}

/// Writes a value into the client's key. The client's next Campaign overwrites that value.
fn proclaim(lease: LeaseId, token: i64) -> Query {
    let success = vec![put(key(lease), PROCLAIMED.into(), lease)];
    Query::Txn(Txn { compares: vec![created(lease, token)], success, failure: Vec::new() })
}

fn resign(lease: LeaseId, token: i64) -> Query {
    let success = vec![TxnOp::DeleteRange(removal(lease))];
    Query::Txn(Txn { compares: vec![created(lease, token)], success, failure: Vec::new() })
}

/// Deletes the client's key.
pub fn removal(lease: LeaseId) -> DeleteRange {
    DeleteRange { keys: KeyRange::single(key(lease)), prev_kv: false }
}

/// Reads the key of the lock's holder.
pub fn oldest() -> Range {
    let keys = KeyRange { start: PREFIX.into(), end: RangeEnd::Before("lock0".into()) };
    let (order, target) = (SortOrder::Ascend, SortTarget::Create);
    Range { order, target, limit: 1, ..Range::of(keys) }
}

fn write(lease: LeaseId, token: i64) -> Query {
    let success = vec![put(GUARDED.into(), token.to_string().into(), LeaseId::NONE)];
    Query::Txn(Txn { compares: vec![created(lease, token)], success, failure: Vec::new() })
}

pub fn key(lease: LeaseId) -> Bytes {
    format!("{PREFIX}{:x}", lease.0).into()
}

/// The lease of a lock key, or `None` for other keys.
pub(crate) fn lease_of(key: &[u8]) -> Option<LeaseId> {
    let lease = std::str::from_utf8(key).ok()?.strip_prefix(PREFIX)?;
    i64::from_str_radix(lease, 16).ok().map(LeaseId)
}

/// The Lock or Election call that has the same effect as a request, if there is one.
pub(crate) fn wish(query: &Query) -> Option<LockCall> {
    match query {
        Query::Txn(txn) => wish_of(txn),
        Query::Write(Write::DeleteRange(delete)) => {
            lease_of(&delete.keys.start).map(LockCall::Unlock)
        }
        _ => None,
    }
}

/// The call that has the same effect as a transaction.
pub(crate) fn wish_of(txn: &Txn) -> Option<LockCall> {
    let Compare { keys, target: CompareTarget::Create(token), .. } = txn.compares.first()? else {
        return None;
    };
    let lease = lease_of(&keys.start)?;
    match (token, &txn.success[..]) {
        (0, [TxnOp::Put(_), TxnOp::Range(_)]) => Some(LockCall::Lock(lease)),
        (0, [TxnOp::Put(_)]) => Some(LockCall::Campaign(lease)),
        (token, [TxnOp::DeleteRange(_)]) => Some(LockCall::Resign(lease, *token)),
        (token, [TxnOp::Put(put)]) if put.key == keys.start => {
            Some(LockCall::Proclaim(lease, *token))
        }
        _ => None,
    }
}

fn created(lease: LeaseId, revision: i64) -> Compare {
    let (keys, target) = (KeyRange::single(key(lease)), CompareTarget::Create(revision));
    Compare { keys, result: CompareResult::Equal, target }
}

fn put(key: Bytes, value: Bytes, lease: LeaseId) -> TxnOp {
    TxnOp::Put(Put { key, value, lease, ..Put::default() })
}

/// What an outcome says about the lock. `None` if the request was not for the lock, or its result
/// is unknown.
pub(crate) fn result_of(query: &Query, outcome: &Outcome) -> Option<LockResult> {
    match (wish(query), outcome) {
        (Some(LockCall::Unlock(_) | LockCall::Resign(..)), Outcome::Answered(_)) => {
            return Some(LockResult::Lost);
        }
        // The client's key exists, but the answer does not say who holds the lock.
        (Some(LockCall::Campaign(_)), Outcome::Answered(_)) => return None,
        _ => {}
    }
    let Query::Txn(txn) = query else { return None };
    let Compare { keys, target: CompareTarget::Create(token), .. } = txn.compares.first()? else {
        return None;
    };
    if !keys.start.starts_with(PREFIX.as_bytes()) {
        return None;
    }
    let answer = match outcome {
        Outcome::Answered(answer) => answer,
        Outcome::Rejected(_) => return Some(LockResult::Lost),
        Outcome::Pending | Outcome::Unknown => return None,
    };
    let AnswerBody::Txn(answer) = &answer.body else { return None };
    if *token > 0 {
        return Some(if answer.succeeded { LockResult::Wrote(*token) } else { LockResult::Lost });
    }
    let Some(OpAnswer::Range(_, owner)) = answer.ops.last() else { return None };
    let owner = Pair::decode(owner.kvs.iter().next()?)?;
    Some(match owner.key == keys.start {
        true => LockResult::Holds { lease: owner.lease, token: owner.created },
        false => LockResult::Waits,
    })
}
