//! The flow of a write within its connection, and the cost of a write.
//!
//! A flow is a group of writes that share a queue. A Kubernetes API server sends all writes over
//! few connections, so the first two path segments of a key define its flow. Writes that free space
//! have flows of their own.
//!
//! Writes without a connection, such as those of Lock and Unlock, are one flow and keep their order.
//!
//! Worked example: a put of 2,000 bytes to `/registry/events/default/a` belongs to the flow
//! `/registry/events/`, and costs about 3,000.

use bytes::Bytes;
use holdfast_core::api::request::{
    CompareTarget, DeleteRange, KeyRange, Op, Put, RangeEnd, Txn, TxnOp,
};
use holdfast_core::store::View;
use holdfast_net::call::ConnectionId;

use crate::telemetry::prefix_usage::{prefix_of, touched_by};

/// Fixed costs of a request, an operation, and a key of a range. The unit is bytes: work of cost n
/// takes about as long as handling n bytes of a large value.
const REQUEST_COST: u64 = 768;
const OPERATION_COST: u64 = 256;
const KEY_COST: u64 = 64;
/// The cap on the cost of one range's keys. Without it, a large deletion could wait behind a flood
/// until it times out.
const RANGE_COST_MAX: u64 = 1 << 20;

/// A group of one connection's writes that share a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Flow {
    /// The first two path segments of the key. Empty for leases, and for keys without a path.
    pub prefix: Bytes,
    is_of_lease: bool,
    needs_space: bool,
}

impl Flow {
    pub(super) fn of(connection: ConnectionId, op: &Op) -> Flow {
        if connection == ConnectionId::default() {
            return Flow::default();
        }
        let key = match op {
            Op::Put(put) => Some(&put.key[..]),
            Op::DeleteRange(delete) => Some(&delete.keys.start[..]),
            Op::Txn(txn) => Some(touched_by(txn).map_or(&[][..], |(key, _)| key)),
            _ => None,
        };
        // The prefix is copied, because a flow can outlive the request and would pin its memory.
        let prefix = Bytes::copy_from_slice(prefix_of(key.unwrap_or_default()));
        Flow { prefix, is_of_lease: key.is_none(), needs_space: op.needs_space() }
    }
}

/// The cost of a write in the state `view`. `None` for operations that never wait for admission.
pub(in crate::edge::calls) fn cost(op: &Op, view: &dyn View) -> Option<u64> {
    cost_in(op, Some(view))
}

/// The approximate memory of a write: its cost without the state-dependent work.
pub(super) fn bytes(op: &Op) -> u64 {
    cost_in(op, None).unwrap_or(REQUEST_COST)
}

fn cost_in(op: &Op, view: Option<&dyn View>) -> Option<u64> {
    let own = match op {
        Op::Put(put) => put_cost(put, view),
        Op::DeleteRange(DeleteRange { keys, .. }) => range_cost(keys, view),
        Op::Txn(txn) => txn_cost(txn, view),
        Op::LeaseGrant { .. } | Op::LeaseRevoke { .. } => OPERATION_COST,
        _ => return None,
    };
    Some(REQUEST_COST + own)
}

fn put_cost(put: &Put, view: Option<&dyn View>) -> u64 {
    let kept = view.filter(|_| put.ignore_value).and_then(|view| view.row(&put.key));
    let kept_bytes = kept.map_or(0, |row| u64::from(row.value_len));
    OPERATION_COST + (put.key.len() + put.value.len()) as u64 + kept_bytes
}

/// The cost of an operation that visits each key of a range while it is applied.
fn range_cost(keys: &KeyRange, view: Option<&dyn View>) -> u64 {
    let count = view.filter(|_| keys.end != RangeEnd::Single).map_or(0, |view| view.count(keys));
    OPERATION_COST + key_bytes(keys) + count.saturating_mul(KEY_COST).min(RANGE_COST_MAX)
}

/// Both branches count, because the log stores both.
fn txn_cost(txn: &Txn, view: Option<&dyn View>) -> u64 {
    let compares = txn.compares.iter().map(|compare| match &compare.target {
        CompareTarget::Value(value) => range_cost(&compare.keys, view) + value.len() as u64,
        _ => range_cost(&compare.keys, view),
    });
    let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
        TxnOp::Put(put) => put_cost(put, view),
        TxnOp::DeleteRange(delete) => range_cost(&delete.keys, view),
        // A range has a fixed cost here, because the edge reads it after the transaction was applied.
        TxnOp::Range(range) => KEY_COST + key_bytes(&range.keys),
        TxnOp::Txn(inner) => OPERATION_COST + txn_cost(inner, view),
    });
    compares.chain(ops).sum()
}

fn key_bytes(keys: &KeyRange) -> u64 {
    let end = if let RangeEnd::Before(end) = &keys.end { end.len() } else { 0 };
    (keys.start.len() + end) as u64
}
