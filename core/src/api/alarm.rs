//! The costs of requests under the quota, and the requests that an alarm forbids.
//!
//! Both are as in etcd, whose store needs about 256 bytes around a pair, and 64 for a lease. Leaves
//! out who raises an alarm, and when (`node/space.rs`).
//!
//! Worked example: a put of "a" to "bcd" costs 260. With 1,000 bytes stored it reaches a quota of
//! 1,260, but not one of 1,261.

use crate::api::rejection::Rejection;
use crate::api::request::{Op, Txn, TxnOp};
use crate::api::response::AlarmKind;
use crate::id::MemberId;

/// Alarm calls other than the one that lists all alarms ([`Op::AlarmList`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmOp {
    /// A call with an invalid alarm type. It has no effect. Like a valid change, it is answered in
    /// log order, and needs root.
    Nothing,
    List(AlarmKind),
    /// Raise an alarm. An alarm raised by an operator is never cleared automatically, even if the
    /// member had already raised it.
    Raise {
        member: MemberId,
        kind: AlarmKind,
        /// The member raised the alarm itself, and will clear it itself.
        automatic: bool,
    },
    Clear {
        member: MemberId,
        kind: AlarmKind,
    },
}

/// The bytes that the quota adds to each pair's key and value (etcd's number).
const PAIR_OVERHEAD: u64 = 256;

/// What the quota counts for a lease, in bytes (etcd's number).
pub(crate) const LEASE_OVERHEAD: u64 = 64;

/// The bytes that a request adds, as the quota counts them; 0 for requests that always pass. A
/// transaction costs as much as its larger branch, including nested transactions.
pub fn cost(op: &Op) -> u64 {
    match op {
        Op::Put(put) => PAIR_OVERHEAD + (put.key.len() + put.value.len()) as u64,
        Op::LeaseGrant { .. } => LEASE_OVERHEAD,
        Op::Txn(txn) => txn_cost(txn),
        _ => 0,
    }
}

fn txn_cost(txn: &Txn) -> u64 {
    let branch = |ops: &[TxnOp]| -> u64 {
        let costs = ops.iter().map(|op| match op {
            TxnOp::Put(put) => PAIR_OVERHEAD + (put.key.len() + put.value.len()) as u64,
            TxnOp::Txn(inner) => txn_cost(inner),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
        });
        costs.sum()
    };
    branch(&txn.success).max(branch(&txn.failure))
}

/// Whether a request's cost plus the `stored` bytes reaches the quota.
pub fn crosses(op: &Op, stored: u64, quota: Option<u64>) -> bool {
    let Some(quota) = quota else { return false };
    let cost = cost(op);
    cost > 0 && stored.saturating_add(cost) >= quota
}

/// The kinds of alarm that are up, for any member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Raised {
    pub no_space: bool,
    pub corrupt: bool,
}

impl Raised {
    /// Why a request is refused while these alarms are up, or `None`. CORRUPT forbids all changes
    /// of keys and leases. NOSPACE forbids requests that add data.
    pub fn refusal(self, op: &Op) -> Option<Rejection> {
        let concerned = matches!(
            op,
            Op::Put(_)
                | Op::DeleteRange(_)
                | Op::Txn(_)
                | Op::Compact { .. }
                | Op::LeaseGrant { .. }
                | Op::LeaseRevoke { .. }
                | Op::LeaseExpire { .. }
        );
        if self.corrupt && concerned {
            return Some(Rejection::Corrupt);
        }
        (self.no_space && cost(op) > 0).then_some(Rejection::NoSpace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::key_range::KeyRange;
    use crate::api::request::{DeleteRange, Put};
    use crate::id::{LeaseId, Revision};

    fn put(value: &'static str) -> Put {
        Put { key: "a".into(), value: value.into(), ..Put::default() }
    }

    fn delete() -> DeleteRange {
        DeleteRange { keys: KeyRange::single("a"), prev_kv: false }
    }

    #[test]
    fn a_put_costs_as_in_the_worked_example_and_a_txn_as_its_larger_branch() {
        let op = Op::Put(put("bcd"));
        assert!(crosses(&op, 1000, Some(1260)) && !crosses(&op, 1000, Some(1261)));
        assert!(!crosses(&op, u64::MAX, None));
        let inner = Txn { failure: vec![TxnOp::Put(put("xyz"))], ..Txn::default() };
        let txn = Txn {
            success: vec![TxnOp::Put(put("")), TxnOp::DeleteRange(delete())],
            failure: vec![TxnOp::Txn(Box::new(inner)), TxnOp::Put(put("1"))],
            ..Txn::default()
        };
        assert_eq!(cost(&Op::Txn(txn)), 260 + 258);
        assert_eq!(cost(&Op::LeaseGrant { id: LeaseId(1), ttl: 9 }), 64);
    }

    #[test]
    fn nospace_refuses_only_requests_that_add_data_and_corrupt_refuses_all_changes() {
        let no_space = Raised { no_space: true, corrupt: false };
        let corrupt = Raised { no_space: true, corrupt: true };
        let reads = Op::Txn(Txn { success: vec![TxnOp::DeleteRange(delete())], ..Txn::default() });
        let free = [
            Op::DeleteRange(delete()),
            Op::Compact { revision: Revision(2) },
            Op::LeaseRevoke { id: LeaseId(1) },
            reads,
        ];
        for op in free {
            assert_eq!(no_space.refusal(&op), None, "{op:?}");
            assert_eq!(corrupt.refusal(&op), Some(Rejection::Corrupt), "{op:?}");
        }
        assert_eq!(no_space.refusal(&Op::Put(put(""))), Some(Rejection::NoSpace));
        assert_eq!(corrupt.refusal(&Op::Put(put(""))), Some(Rejection::Corrupt));
        assert_eq!(corrupt.refusal(&Op::AlarmList), None);
    }
}
