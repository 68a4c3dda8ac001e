//! The model's alarms, and its count of the stored bytes.

use std::collections::BTreeSet;

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Op, Txn, TxnOp};
use holdfast_core::api::response::{Alarm, AlarmKind};
use holdfast_core::id::Revision;

use super::{Model, Version};

/// The overhead that is counted for each version beyond its key and value, in bytes.
const AROUND: u64 = 64;

/// The size that is counted for each lease, in bytes.
pub(super) const OF_LEASE: u64 = 64;

impl Model {
    pub(super) fn alarm(&mut self, op: AlarmOp) -> Vec<Alarm> {
        match op {
            AlarmOp::Nothing => Vec::new(),
            AlarmOp::List(kind) => {
                self.alarms.iter().filter(|alarm| alarm.kind == kind).copied().collect()
            }
            AlarmOp::Raise { member, kind, .. } => {
                self.alarms.insert(Alarm { member, kind });
                vec![Alarm { member, kind }]
            }
            AlarmOp::Clear { member, kind } => {
                let gone = self.alarms.remove(&Alarm { member, kind });
                if gone { vec![Alarm { member, kind }] } else { Vec::new() }
            }
        }
    }

    /// Adds `changes[from..]` to the readable bytes. After a compaction, recounts all versions.
    pub(super) fn count(&mut self, from: usize, compacted: bool) {
        if compacted {
            self.readable = self.readable_bytes();
        }
        for change in &self.changes[from..] {
            let version = self.keys[&change.key].iter().find(|version| version.at == change.at);
            self.readable += version.map_or(0, |version| version_bytes(&change.key, version));
        }
    }

    /// The bytes of all versions that can be read at the compacted revision or later.
    fn readable_bytes(&self) -> u64 {
        let of_key = |(key, versions): (&bytes::Bytes, &Vec<Version>)| -> u64 {
            let mut bytes = 0;
            for (at, version) in versions.iter().enumerate() {
                let next = versions.get(at + 1);
                let over = |at: Revision| at <= self.compacted;
                let superseded = next.is_some_and(|next| over(next.at.main));
                let buried = version.value.is_none() && over(version.at.main);
                if !superseded && !buried {
                    bytes += version_bytes(key, version);
                }
            }
            bytes
        };
        self.keys.iter().map(of_key).sum()
    }
}

fn version_bytes(key: &[u8], version: &Version) -> u64 {
    let value = version.value.as_ref().map_or(0, |value| value.len());
    (key.len() + value) as u64 + AROUND
}

/// How far a member's count of stored bytes may exceed the model's. Members count freed bytes in steps.
pub fn slack(stored: u64) -> u64 {
    // Two steps (a 4096th, or 4 KiB, each): a step may have begun when more bytes were stored.
    (stored >> 11) + (8 << 10)
}

/// The size of a command for the quota check, in bytes.
pub fn cost(op: &Op) -> u64 {
    match op {
        Op::Put(put) => 256 + (put.key.len() + put.value.len()) as u64,
        Op::LeaseGrant { .. } => OF_LEASE,
        Op::Txn(txn) => cost_of_txn(txn),
        _ => 0,
    }
}

fn cost_of_txn(txn: &Txn) -> u64 {
    let sum = |ops: &[TxnOp]| {
        let mut sum = 0;
        for op in ops {
            sum += match op {
                TxnOp::Put(put) => cost(&Op::Put(put.clone())),
                TxnOp::Txn(inner) => cost_of_txn(inner),
                _ => 0,
            };
        }
        sum
    };
    let (success, failure) = (sum(&txn.success), sum(&txn.failure));
    if success > failure { success } else { failure }
}

/// The refusal of a command because of alarms, if there is one.
pub(super) fn refusal(alarms: &BTreeSet<Alarm>, op: &Op) -> Option<Rejection> {
    let is_up = |kind| alarms.iter().any(|alarm| alarm.kind == kind);
    let of_keys = matches!(op, Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) | Op::Compact { .. });
    let of_leases =
        matches!(op, Op::LeaseGrant { .. } | Op::LeaseRevoke { .. } | Op::LeaseExpire { .. });
    if (of_keys || of_leases) && is_up(AlarmKind::Corrupt) {
        return Some(Rejection::Corrupt);
    }
    (cost(op) > 0 && is_up(AlarmKind::NoSpace)).then_some(Rejection::NoSpace)
}
