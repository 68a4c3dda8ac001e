//! Transactions: conditions, and the operations for both outcomes.
//!
//! Worked example: `Txn::new().when(Compare::missing("a")).then(Put::new("a", "1"))` creates the
//! key `a`, unless it exists.

use holdfast_client::method;
use holdfast_core::id::{LeaseId, Revision};
use holdfast_net::proto::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

use super::kv::{Delete, Deleted, Get, Keys, Listing, Put, Written, copy};
use super::{Client, revision_of};
use crate::error::Error;

impl Client {
    /// Runs a transaction. Conditions that do not hold are no error: see [`TxnResult::succeeded`].
    pub async fn txn(&self, txn: Txn) -> Result<TxnResult, Error> {
        let answer = self.timed().ask(&method::TXN, &txn.0).await.map_err(Error::of_call)?;
        Ok(TxnResult::of(revision_of(answer.header), answer))
    }
}

/// A transaction. It checks its conditions and runs one of its two branches, all at one revision.
#[derive(Clone, Debug, Default, PartialEq)]
#[must_use]
pub struct Txn(pb::TxnRequest);

impl Txn {
    /// A transaction without conditions and operations.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Adds a condition.
    pub fn when(mut self, condition: Compare) -> Txn {
        self.0.compare.push(condition.0);
        self
    }

    /// Adds an operation that runs if all conditions hold.
    pub fn then(mut self, op: impl Into<Op>) -> Txn {
        self.0.success.push(op.into().into_request());
        self
    }

    /// Adds an operation that runs if a condition does not hold.
    pub fn otherwise(mut self, op: impl Into<Op>) -> Txn {
        self.0.failure.push(op.into().into_request());
        self
    }
}

/// A condition of a transaction. For a range of keys, it must hold for each key in the range. A
/// missing key has the version 0 and the revisions 0, and fails every condition on its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Compare(pb::Compare);

/// How a field of a key relates to the operand of a [`Compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The field equals the operand.
    Equal,
    /// The field differs from the operand.
    NotEqual,
    /// The field is less than the operand.
    Less,
    /// The field is greater than the operand.
    Greater,
}

impl Compare {
    /// The key exists.
    pub fn exists(keys: impl Into<Keys>) -> Compare {
        Compare::version(keys, Relation::Greater, 0)
    }

    /// The key does not exist.
    pub fn missing(keys: impl Into<Keys>) -> Compare {
        Compare::version(keys, Relation::Equal, 0)
    }

    /// Compares the value, byte by byte.
    pub fn value(keys: impl Into<Keys>, relation: Relation, value: impl AsRef<[u8]>) -> Compare {
        Compare::new(keys.into(), relation, TargetUnion::Value(copy(value)))
    }

    /// Compares the number of puts since the key was created.
    pub fn version(keys: impl Into<Keys>, relation: Relation, version: i64) -> Compare {
        Compare::new(keys.into(), relation, TargetUnion::Version(version))
    }

    /// Compares the revision that has created the key.
    pub fn created(keys: impl Into<Keys>, relation: Relation, revision: Revision) -> Compare {
        Compare::new(keys.into(), relation, TargetUnion::CreateRevision(revision.0))
    }

    /// Compares the revision of the key's last change.
    pub fn modified(keys: impl Into<Keys>, relation: Relation, revision: Revision) -> Compare {
        Compare::new(keys.into(), relation, TargetUnion::ModRevision(revision.0))
    }

    /// The key is attached to this lease, or to none.
    pub fn lease(keys: impl Into<Keys>, lease: Option<LeaseId>) -> Compare {
        Compare::new(keys.into(), Relation::Equal, TargetUnion::Lease(lease.map_or(0, |id| id.0)))
    }

    fn new(keys: Keys, relation: Relation, operand: TargetUnion) -> Compare {
        let result = match relation {
            Relation::Equal => CompareResult::Equal,
            Relation::NotEqual => CompareResult::NotEqual,
            Relation::Less => CompareResult::Less,
            Relation::Greater => CompareResult::Greater,
        };
        let target = match operand {
            TargetUnion::Version(_) => CompareTarget::Version,
            TargetUnion::CreateRevision(_) => CompareTarget::Create,
            TargetUnion::ModRevision(_) => CompareTarget::Mod,
            TargetUnion::Value(_) => CompareTarget::Value,
            TargetUnion::Lease(_) => CompareTarget::Lease,
        };
        Compare(pb::Compare {
            result: result.into(),
            target: target.into(),
            key: keys.start,
            range_end: keys.end,
            target_union: Some(operand),
        })
    }
}

/// An operation of a transaction. A [`Get`], [`Put`], [`Delete`] or [`Txn`] converts into one.
#[derive(Clone, Debug, PartialEq)]
pub struct Op(Request);

impl Op {
    fn into_request(self) -> pb::RequestOp {
        pb::RequestOp { request: Some(self.0) }
    }
}

impl From<Get> for Op {
    fn from(get: Get) -> Op {
        Op(Request::RequestRange(get.0))
    }
}

impl From<Put> for Op {
    fn from(put: Put) -> Op {
        Op(Request::RequestPut(put.0))
    }
}

impl From<Delete> for Op {
    fn from(delete: Delete) -> Op {
        Op(Request::RequestDeleteRange(delete.0))
    }
}

impl From<Txn> for Op {
    fn from(txn: Txn) -> Op {
        Op(Request::RequestTxn(txn.0))
    }
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The newest revision after the transaction.
    pub revision: Revision,
    /// One result for each operation of the branch that ran.
    pub results: Vec<OpResult>,
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// The result of a [`Get`].
    Get(Listing),
    /// The result of a [`Put`].
    Put(Written),
    /// The result of a [`Delete`].
    Delete(Deleted),
    /// The result of a nested [`Txn`].
    Txn(TxnResult),
}

impl TxnResult {
    /// `revision` is that of the outermost transaction, because nested answers have none.
    fn of(revision: Revision, answer: pb::TxnResponse) -> TxnResult {
        let responses = answer.responses.into_iter().filter_map(|op| op.response);
        let results = responses.map(|response| match response {
            Response::ResponseRange(answer) => OpResult::Get(Listing::of(answer)),
            Response::ResponsePut(answer) => OpResult::Put(Written::of(answer)),
            Response::ResponseDeleteRange(answer) => OpResult::Delete(Deleted::of(answer)),
            Response::ResponseTxn(answer) => OpResult::Txn(TxnResult::of(revision, answer)),
        });
        TxnResult { succeeded: answer.succeeded, revision, results: results.collect() }
    }
}
