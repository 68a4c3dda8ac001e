//! Makes requests from the bytes of the fuzzer. There are only a few keys, values, leases and
//! revisions, so that requests often concern the same ones.
//!
//! The decoder refuses some of these requests, such as a transaction that writes a key twice.
//!
//! Worked example: kind 0 and `[1, 2, 0]` put the key `b` with the value `2` and no options.

use bytes::Bytes;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Put, Range, RangeEnd, SortOrder,
    SortTarget, Txn, TxnOp,
};
use holdfast_core::id::LeaseId;
use holdfast_model::Model;

use crate::choices::Choices;

const DEPTH_MAX: u8 = 3;

/// Makes a request. `kind` is from 0 to 25, and several values select each important request.
pub(super) fn query(kind: u8, choices: &mut Choices<'_>, model: &Model) -> Query {
    match kind {
        0..=6 => Query::Write(Write::Put(put(choices))),
        7..=9 => Query::Write(Write::DeleteRange(delete_range(choices))),
        10..=17 => Query::Txn(txn(choices, model, DEPTH_MAX)),
        18..=21 => Query::Range(range(choices, model)),
        22 => Query::Write(Write::Compact { revision: revision(choices, model), physical: false }),
        // The id is never 0, because the edge would then choose one.
        23 | 24 => {
            Query::Write(Write::LeaseGrant { id: LeaseId(lease(choices).0.max(1)), ttl: 60 })
        }
        _ => Query::Write(Write::LeaseRevoke { id: lease(choices) }),
    }
}

/// Chooses one of five one-byte keys, a key that has another key as its prefix, or a key that is
/// too long to fit into a page of the key index.
fn key(choices: &mut Choices<'_>) -> Bytes {
    match choices.byte() % 8 {
        7 => Bytes::from(vec![b'c'; 700]),
        6 => Bytes::from_static(b"ab"),
        5 => Bytes::from_static(b"b"),
        letter => Bytes::copy_from_slice(&[b'a' + letter]),
    }
}

fn keys(choices: &mut Choices<'_>) -> KeyRange {
    let start = key(choices);
    let end = match choices.byte() % 8 {
        0..=3 => RangeEnd::Single,
        4 | 5 => RangeEnd::Before(key(choices)),
        6 => RangeEnd::Open,
        _ => return KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Open },
    };
    KeyRange { start, end }
}

fn value(choices: &mut Choices<'_>) -> Bytes {
    match choices.byte() {
        // This is longer than a block of a value file.
        long @ 250.. => Bytes::from(vec![long; 70_000]),
        short => Bytes::from((short % 8).to_string()),
    }
}

/// No lease, or one of three.
fn lease(choices: &mut Choices<'_>) -> LeaseId {
    LeaseId(i64::from(choices.byte() % 4))
}

fn revision(choices: &mut Choices<'_>, model: &Model) -> i64 {
    match choices.byte() % 8 {
        0..=3 => model.revision().0 - i64::from(choices.byte() % 16),
        4 => model.compacted().0 + i64::from(choices.byte() % 3) - 1,
        5 => -i64::from(choices.byte() % 3),
        _ => choices.near(model.revision().0 as u64) as i64,
    }
}

fn put(choices: &mut Choices<'_>) -> Put {
    let (key, value, options) = (key(choices), value(choices), choices.byte());
    let ignore_value = options & 0x0e == 0x0e;
    let ignore_lease = options & 0x70 == 0x70;
    let lease = if options & 0x80 == 0 || ignore_lease { LeaseId::NONE } else { lease(choices) };
    let value = if ignore_value { Bytes::new() } else { value };
    Put { key, value, lease, prev_kv: options & 1 == 1, ignore_value, ignore_lease }
}

fn delete_range(choices: &mut Choices<'_>) -> DeleteRange {
    DeleteRange { keys: keys(choices), prev_kv: choices.byte() % 2 == 1 }
}

/// Makes a range. Each bit of a byte turns on an option.
fn range(choices: &mut Choices<'_>, model: &Model) -> Range {
    let (mut range, options) = (Range::of(keys(choices)), choices.byte());
    let has = |bit: u8| options & (1 << bit) != 0;
    if has(0) {
        range.limit = i64::from(choices.byte() % 6) - 1;
    }
    if has(1) {
        range.revision = revision(choices, model);
    }
    if has(2) {
        let orders = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
        range.order = orders[usize::from(choices.byte() % 3)];
        range.target = match choices.byte() % 5 {
            0 => SortTarget::Key,
            1 => SortTarget::Version,
            2 => SortTarget::Create,
            3 => SortTarget::Mod,
            _ => SortTarget::Value,
        };
    }
    if has(3) {
        range.mod_min = revision(choices, model);
    }
    if has(4) {
        range.mod_max = revision(choices, model);
    }
    if has(5) {
        range.create_min = revision(choices, model);
    }
    if has(6) {
        range.create_max = revision(choices, model);
    }
    if has(7) {
        let flags = choices.byte();
        range.keys_only = flags & 1 != 0;
        range.count_only = flags & 6 == 6;
        range.serializable = flags & 8 != 0;
    }
    range
}

fn compare(choices: &mut Choices<'_>, model: &Model) -> Compare {
    let keys = keys(choices);
    let result = match choices.byte() % 9 {
        0 | 1 => CompareResult::Equal,
        2 | 3 => CompareResult::Greater,
        4 | 5 => CompareResult::Less,
        6 | 7 => CompareResult::NotEqual,
        _ => CompareResult::Unknown,
    };
    let target = match choices.byte() % 11 {
        0 | 1 => CompareTarget::Version(i64::from(choices.byte() % 4)),
        2 | 3 => CompareTarget::Create(revision(choices, model)),
        4 | 5 => CompareTarget::Mod(revision(choices, model)),
        6 | 7 => CompareTarget::Value(value(choices)),
        8 | 9 => CompareTarget::Lease(lease(choices).0),
        _ => CompareTarget::Unknown,
    };
    Compare { keys, result, target }
}

fn txn(choices: &mut Choices<'_>, model: &Model, depth: u8) -> Txn {
    let shape = choices.byte();
    let compares = (0..shape % 3).map(|_| compare(choices, model)).collect();
    let mut branch = |count: u8| (0..count).map(|_| txn_op(choices, model, depth)).collect();
    Txn { compares, success: branch(shape / 3 % 5), failure: branch(shape / 15 % 4) }
}

fn txn_op(choices: &mut Choices<'_>, model: &Model, depth: u8) -> TxnOp {
    match choices.byte() % 8 {
        0..=2 => TxnOp::Put(put(choices)),
        3 => TxnOp::DeleteRange(delete_range(choices)),
        4 if depth > 0 => TxnOp::Txn(Box::new(txn(choices, model, depth - 1))),
        _ => TxnOp::Range(range(choices, model)),
    }
}
