//! Checks transactions, and encodes their answers.
//!
//! The checks have etcd's order:
//! 1. Depth first, for each transaction: the number of its operations, the keys of its compares,
//!    then the operations of `success` and of `failure`. The limit of a nested transaction is its
//!    parent's limit minus the length of the longest of the parent's three lists.
//! 2. Then, in `success` and after that in `failure`: two puts of the same key, or a put inside a
//!    deleted range, at any depth. Only one of the two branches of a nested transaction runs, so
//!    both may put the same key. Deletes may overlap each other.
//!
//! Check 2 refuses two overlaps that etcd accepts. The first is a put in a nested transaction, followed by
//! another nested transaction that deletes its key; etcd misses it because of the order of its checks. The
//! second is a put together with a delete of "all keys from here"; etcd does not treat `"\0"` as an open
//! end. No client can depend on them. Refusing them keeps a key from changing twice at one revision.
//!
//! Worked example: the limit is 3. A transaction with two operations leaves 1 for each transaction
//! nested in it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use holdfast_core::api::query::{Header, OpAnswer, Query, TxnAnswer};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, KeyRange, RangeEnd, Txn, TxnOp,
};
use holdfast_core::id::Revision;

use super::header::{self, Origin};
use super::{WireLimits, kv, read, write};
use crate::call::GrpcStatus;
use crate::payload::PayloadBuilder;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::compare::TargetUnion;
use crate::proto::etcdserverpb::request_op::Request;

pub(super) fn decode(message: &Bytes, limits: &WireLimits) -> Result<Query, GrpcStatus> {
    let txn = parsed(message, limits.txn_ops_max)?;
    for branch in [&txn.success, &txn.failure] {
        if may_overlap(branch) {
            writes(branch)?;
        }
    }
    if !txn.is_read_only() {
        limits.check_size(message)?;
    }
    Ok(Query::Txn(txn))
}

/// Decodes a transaction with only check 1. No other limit applies to those in etcd's log.
pub(super) fn parsed(message: &Bytes, ops_max: usize) -> Result<Txn, GrpcStatus> {
    let scope = read::Scope::outermost(ops_max);
    let request = read::Reader::new(message).read(|r, txn| read::txn_request(r, scope, txn))?;
    Ok(txn(request, ops_max)?)
}

/// Converts a transaction, and checks its size, compares and operations (check 1). `budget` is the
/// most operations that each of its lists may have.
fn txn(request: pb::TxnRequest, budget: usize) -> Result<Txn, Rejection> {
    let used = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = budget.checked_sub(used).ok_or(Rejection::TooManyOps)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Rejection::EmptyKey);
    }
    let compares = request.compare.into_iter().map(compare).collect();
    Ok(Txn { compares, success: ops(request.success, left)?, failure: ops(request.failure, left)? })
}

fn ops(ops: Vec<pb::RequestOp>, budget: usize) -> Result<Vec<TxnOp>, Rejection> {
    ops.into_iter().map(|one| op(one, budget)).collect()
}

fn op(op: pb::RequestOp, budget: usize) -> Result<TxnOp, Rejection> {
    match op.request {
        Some(Request::RequestRange(range)) => kv::range(range).map(TxnOp::Range),
        Some(Request::RequestPut(put)) => kv::put(put).map(TxnOp::Put),
        Some(Request::RequestDeleteRange(delete)) => {
            kv::delete_range(delete).map(TxnOp::DeleteRange)
        }
        Some(Request::RequestTxn(nested)) => txn(nested, budget).map(Box::new).map(TxnOp::Txn),
        None => Err(Rejection::KeyNotFound),
    }
}

fn compare(request: pb::Compare) -> Compare {
    use pb::compare::CompareTarget as Wire;
    // The operand is 0 or empty if the oneof holds another field than `target` names.
    let target = match (Wire::try_from(request.target), request.target_union) {
        (Ok(Wire::Version), Some(TargetUnion::Version(v))) => CompareTarget::Version(v),
        (Ok(Wire::Create), Some(TargetUnion::CreateRevision(v))) => CompareTarget::Create(v),
        (Ok(Wire::Mod), Some(TargetUnion::ModRevision(v))) => CompareTarget::Mod(v),
        (Ok(Wire::Lease), Some(TargetUnion::Lease(v))) => CompareTarget::Lease(v),
        (Ok(Wire::Value), Some(TargetUnion::Value(value))) => CompareTarget::Value(value),
        (Ok(Wire::Version), _) => CompareTarget::Version(0),
        (Ok(Wire::Create), _) => CompareTarget::Create(0),
        (Ok(Wire::Mod), _) => CompareTarget::Mod(0),
        (Ok(Wire::Lease), _) => CompareTarget::Lease(0),
        (Ok(Wire::Value), _) => CompareTarget::Value(Bytes::new()),
        (Err(_), _) => CompareTarget::Unknown,
    };
    let keys = KeyRange::from_wire(request.key, request.range_end);
    Compare { keys, result: compare_result(request.result), target }
}

fn compare_result(number: i32) -> CompareResult {
    use pb::compare::CompareResult as Wire;
    match Wire::try_from(number) {
        Ok(Wire::Equal) => CompareResult::Equal,
        Ok(Wire::Greater) => CompareResult::Greater,
        Ok(Wire::Less) => CompareResult::Less,
        Ok(Wire::NotEqual) => CompareResult::NotEqual,
        Err(_) => CompareResult::Unknown,
    }
}

/// Whether a branch has at least two writes, or a nested transaction. Most branches do not, and
/// need no check for overlapping writes.
fn may_overlap(ops: &[TxnOp]) -> bool {
    let mut writes = ops.iter().filter(|op| !matches!(op, TxnOp::Range(_)));
    writes.next().is_some_and(|first| matches!(first, TxnOp::Txn(_)) || writes.next().is_some())
}

/// The writes of a branch, including nested ones. Fails if two writes that can both run overlap
/// (check 2).
fn writes(ops: &[TxnOp]) -> Result<Writes<'_>, Rejection> {
    let mut all = Writes::default();
    for op in ops {
        let one = match op {
            TxnOp::Range(_) => continue,
            TxnOp::Put(put) => Writes { puts: [&put.key[..]].into(), ..Writes::default() },
            TxnOp::DeleteRange(delete) => Writes::removal(&delete.keys),
            TxnOp::Txn(txn) => writes(&txn.success)?.union(writes(&txn.failure)?),
        };
        if all.overlaps(&one) {
            return Err(Rejection::DuplicateKey);
        }
        all = all.union(one);
    }
    Ok(all)
}

/// The keys that are put, and the ranges that are deleted. To join two sets, the smaller one is
/// added to the larger. To compare them, the smaller one is looked up in the larger. So a deep
/// transaction of 100,000 operations is cheap to check.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    removed: Removed<'a>,
}

impl<'a> Writes<'a> {
    fn removal(keys: &'a KeyRange) -> Writes<'a> {
        let mut removed = Removed::default();
        if !keys.is_empty() {
            removed.insert(&keys.start, Limit::of(keys));
        }
        Writes { removed, ..Writes::default() }
    }

    fn overlaps(&self, other: &Writes) -> bool {
        let (small, large) = if self.len() <= other.len() { (self, other) } else { (other, self) };
        small.puts.iter().any(|&key| large.puts.contains(key) || large.removed.contains(key))
            || small.removed.0.iter().any(|(&start, end)| large.puts_between(start, end))
    }

    fn union(mut self, mut other: Writes<'a>) -> Writes<'a> {
        if self.len() < other.len() {
            std::mem::swap(&mut self, &mut other);
        }
        self.puts.extend(other.puts);
        for (start, end) in other.removed.0 {
            self.removed.insert(start, end);
        }
        self
    }

    fn len(&self) -> usize {
        self.puts.len() + self.removed.0.len()
    }

    /// Whether any key from `start` to `end` is put.
    fn puts_between(&self, start: &[u8], end: &Limit) -> bool {
        let from = (Bound::Included(start), Bound::Unbounded);
        self.puts.range::<[u8], _>(from).next().is_some_and(|&key| end.is_above(key))
    }
}

/// The deleted ranges, each with its first key and its end. They do not overlap.
#[derive(Default)]
struct Removed<'a>(BTreeMap<&'a [u8], Limit<'a>>);

impl<'a> Removed<'a> {
    fn contains(&self, key: &[u8]) -> bool {
        self.at_or_before(key).is_some_and(|(_, end)| end.is_above(key))
    }

    /// Adds a range, and joins it with those that it overlaps.
    fn insert(&mut self, mut start: &'a [u8], mut end: Limit<'a>) {
        if let Some((first, other)) = self.at_or_before(start)
            && other.is_above(start)
        {
            (start, end) = (first, end.max(other));
        }
        let from = (Bound::Included(start), Bound::Unbounded);
        while let Some((&next, &other)) = self.0.range::<[u8], _>(from).next()
            && end.is_above(next)
        {
            end = end.max(other);
            self.0.remove(next);
        }
        self.0.insert(start, end);
    }

    fn at_or_before(&self, key: &[u8]) -> Option<(&'a [u8], Limit<'a>)> {
        let upto = (Bound::Unbounded, Bound::Included(key));
        self.0.range::<[u8], _>(upto).next_back().map(|(&start, &end)| (start, end))
    }
}

/// The end of a deleted range. Ends are ordered by the last key that the range covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Limit<'a> {
    /// The range ends at this key. The flag tells whether the range includes it.
    Key(&'a [u8], bool),
    /// The range has no end.
    Open,
}

impl<'a> Limit<'a> {
    fn of(keys: &'a KeyRange) -> Limit<'a> {
        match &keys.end {
            RangeEnd::Single => Limit::Key(&keys.start, true),
            RangeEnd::Before(end) => Limit::Key(end, false),
            RangeEnd::Open => Limit::Open,
        }
    }

    /// Whether a range with this end contains `key`, if it begins at or before `key`.
    fn is_above(&self, key: &[u8]) -> bool {
        match self {
            Limit::Key(end, inclusive) => key < *end || (*inclusive && key == *end),
            Limit::Open => true,
        }
    }
}

// The fields of a TxnResponse are header = 1, succeeded = 2, responses = 3. A ResponseOp has the
// answer of a range in field 1, of a put in 2, of a delete in 3, and of a nested transaction in 4.

const RESPONSES: u32 = 3;

pub(super) fn encode(origin: Origin, header: Header, answer: &TxnAnswer, out: &mut PayloadBuilder) {
    let mut sizes = Vec::new();
    let body = measure(answer, &mut sizes);
    out.reserve(origin.len(header) + body - shared(answer));
    origin.write(header, out);
    write_txn(answer, &mut sizes.into_iter(), out);
}

/// The number of bytes that [`write_txn`] writes. The length of each operation's answer is appended
/// to `sizes` in the order of writing, so that no level of nesting computes it again.
fn measure(answer: &TxnAnswer, sizes: &mut Vec<usize>) -> usize {
    let mut len = write::flag_len(2, answer.succeeded);
    for op in &answer.ops {
        let (at, (field, revision)) = (sizes.len(), head(op));
        sizes.push(0);
        let size = header::inner_len(revision) + measure_op(op, sizes);
        sizes[at] = size;
        len += write::framed_len(RESPONSES, write::framed_len(field, size));
    }
    len
}

/// How many bytes of the answer are shared instead of copied.
fn shared(answer: &TxnAnswer) -> usize {
    let of_op = |op: &OpAnswer| match op {
        OpAnswer::Range(_, range) => kv::range_shared(range),
        OpAnswer::Put(_, prev) => kv::put_shared(prev.as_ref()),
        OpAnswer::DeleteRange(_, delete) => kv::delete_shared(delete),
        OpAnswer::Txn(txn) => shared(txn),
        OpAnswer::UnreadPut(_, prev) => kv::pairs_shared(prev),
    };
    answer.ops.iter().map(of_op).sum()
}

fn measure_op(op: &OpAnswer, sizes: &mut Vec<usize>) -> usize {
    match op {
        OpAnswer::Range(_, range) => kv::range_len(range),
        OpAnswer::Put(_, prev) => kv::put_len(prev.as_ref()),
        OpAnswer::DeleteRange(_, delete) => kv::delete_len(delete),
        OpAnswer::Txn(txn) => measure(txn, sizes),
        OpAnswer::UnreadPut(_, prev) => prev.encoded_len(),
    }
}

fn write_txn(answer: &TxnAnswer, sizes: &mut std::vec::IntoIter<usize>, out: &mut PayloadBuilder) {
    write::flag(out, 2, answer.succeeded);
    for op in &answer.ops {
        let size = sizes.next().expect("measure noted a size for each operation");
        let (field, revision) = head(op);
        write::open(out, RESPONSES, write::framed_len(field, size));
        write::open(out, field, size);
        header::write_inner(revision, out);
        write_op(op, sizes, out);
    }
}

fn write_op(op: &OpAnswer, sizes: &mut std::vec::IntoIter<usize>, out: &mut PayloadBuilder) {
    match op {
        OpAnswer::Range(_, range) => kv::write_range(range, out),
        OpAnswer::Put(_, prev) => kv::write_put(prev.as_ref(), out),
        OpAnswer::DeleteRange(_, delete) => kv::write_delete(delete, out),
        OpAnswer::Txn(txn) => write_txn(txn, sizes, out),
        OpAnswer::UnreadPut(_, prev) => kv::write_pairs(prev, out),
    }
}

/// The field of an operation's answer in `ResponseOp`, and the revision in its header.
fn head(op: &OpAnswer) -> (u32, Revision) {
    match op {
        OpAnswer::Range(revision, _) => (1, *revision),
        OpAnswer::Put(revision, _) | OpAnswer::UnreadPut(revision, _) => (2, *revision),
        OpAnswer::DeleteRange(revision, _) => (3, *revision),
        OpAnswer::Txn(_) => (4, Revision(0)),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::{DeleteRange, Put};
    use holdfast_core::id::LeaseId;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn put(key: String) -> TxnOp {
        TxnOp::Put(Put {
            key: key.into(),
            value: Bytes::new(),
            lease: LeaseId::NONE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        })
    }

    fn branch() -> impl Strategy<Value = Vec<TxnOp>> {
        let key = "[a-e]{1,2}";
        let end = prop_oneof![3 => Just(String::new()), 1 => Just("\0".into()), 3 => key];
        let leaf = prop_oneof![
            key.prop_map(put),
            (key, end).prop_map(|(key, end)| {
                let keys = KeyRange::from_wire(key.into(), end.into());
                TxnOp::DeleteRange(DeleteRange { keys, prev_kv: false })
            }),
        ];
        let op = leaf.prop_recursive(3, 12, 3, |inner| {
            let ops = || vec(inner.clone(), 0..3);
            (ops(), ops()).prop_map(|(success, failure)| {
                TxnOp::Txn(Box::new(Txn { compares: Vec::new(), success, failure }))
            })
        });
        vec(op, 0..4)
    }

    /// The reference model: each possible execution of the branch, as a flat list of writes.
    fn runs(ops: &[TxnOp]) -> Vec<Vec<&TxnOp>> {
        ops.iter().fold(vec![Vec::new()], |runs, op| {
            let one = match op {
                TxnOp::Txn(txn) => [self::runs(&txn.success), self::runs(&txn.failure)].concat(),
                write => vec![vec![write]],
            };
            runs.iter().flat_map(|run| one.iter().map(|o| [&run[..], o].concat())).collect()
        })
    }

    fn clash(a: &TxnOp, b: &TxnOp) -> bool {
        match (a, b) {
            (TxnOp::Put(a), TxnOp::Put(b)) => a.key == b.key,
            (TxnOp::Put(put), TxnOp::DeleteRange(delete))
            | (TxnOp::DeleteRange(delete), TxnOp::Put(put)) => delete.keys.contains(&put.key),
            _ => false,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3000))]

        #[test]
        fn an_overlap_is_found_exactly_if_some_execution_has_it(ops in branch()) {
            let overlaps = runs(&ops).iter().any(|run| {
                (0..run.len()).any(|i| run[..i].iter().any(|earlier| clash(earlier, run[i])))
            });
            prop_assert_eq!(writes(&ops).is_err(), overlaps);
            prop_assert!(may_overlap(&ops) || !overlaps);
        }
    }

    #[test]
    fn many_writes_on_many_levels_are_joined_quickly() {
        let bottom: Vec<TxnOp> = (0..60_000).map(|i| put(format!("k{i:06}"))).collect();
        let deep = (0..120).fold(bottom, |ops, i| {
            let txn =
                Txn { success: ops, failure: vec![put(format!("k{i:06}"))], ..Txn::default() };
            vec![TxnOp::Txn(Box::new(txn)), put(format!("level {i}"))]
        });
        let joined = writes(&deep).expect("only the two branches of a transaction share keys");
        assert_eq!(joined.len(), 60_000 + 120);
    }
}
