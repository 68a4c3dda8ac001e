//! Requests for ordinary keys: puts, reads with all options, deletes, transactions, compactions.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Put, Range, RangeEnd, SortOrder,
    SortTarget, Txn, TxnOp,
};
use holdfast_core::id::LeaseId;
use holdfast_core::support::rng::Rng;

use super::{Client, KnownRevisions};
use crate::config::WorkMix;

/// The prefix of ordinary keys.
pub const PREFIX: &str = "k/";

pub(super) fn draw(client: &mut Client, mix: &WorkMix, known: KnownRevisions) -> Query {
    match client.rng.below(100) {
        0..=34 => Query::Write(Write::Put(put(client, mix))),
        35..=44 => Query::Range(Range::of(KeyRange::single(key(client, mix)))),
        45..=61 => Query::Range(range(client, mix, known)),
        62..=70 => {
            let prev_kv = client.rng.chance(50);
            Query::Write(Write::DeleteRange(DeleteRange { keys: doomed(client, mix), prev_kv }))
        }
        71..=92 => {
            let mut txn = txn(client, mix, known);
            if mix.parsed && client.parsed.chance(15) {
                write_again(&mut client.parsed, &mut txn);
            }
            Query::Txn(txn)
        }
        93..=94 => Query::MemberList { linearizable: client.rng.chance(50) },
        95 => Query::Status,
        96 => Query::Write(Write::AlarmList),
        _ => read_txn(client, mix, known),
    }
}

pub(super) fn compact(client: &mut Client, known: KnownRevisions) -> Query {
    let behind = client.rng.below(60) as i64;
    let revision = (known.revision - behind).max(known.compacted + 1).max(1);
    Query::Write(Write::Compact { revision, physical: client.rng.chance(20) })
}

fn key(client: &mut Client, mix: &WorkMix) -> Bytes {
    Bytes::from(format!("{PREFIX}{:02}", client.rng.below(mix.keys)))
}

fn put(client: &mut Client, mix: &WorkMix) -> Put {
    let key = key(client, mix);
    let ignore_value = client.rng.chance(4);
    let ignore_lease = client.rng.chance(4);
    let lease = match client.leases.last() {
        Some(lease) if !ignore_lease && client.rng.chance(10) => LeaseId(*lease),
        _ => LeaseId::NONE,
    };
    let value = if ignore_value { Bytes::new() } else { client.value(mix.value_bytes_max) };
    Put { key, value, lease, prev_kv: client.rng.chance(30), ignore_value, ignore_lease }
}

fn keys(client: &mut Client, mix: &WorkMix) -> KeyRange {
    let start = key(client, mix);
    match client.rng.below(10) {
        0 => KeyRange { start, end: RangeEnd::Open },
        1 => KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Open },
        2 | 3 => KeyRange { start, end: RangeEnd::Before(key(client, mix)) },
        4 => KeyRange::single(start),
        _ => KeyRange { start: PREFIX.into(), end: RangeEnd::Before("k0".into()) },
    }
}

fn doomed(client: &mut Client, mix: &WorkMix) -> KeyRange {
    let start = key(client, mix);
    if client.rng.chance(80) {
        return KeyRange::single(start);
    }
    let mut end = start.to_vec();
    end.push(b'~');
    end[start.len() - 1] = end[start.len() - 1].saturating_add(2);
    KeyRange { start, end: RangeEnd::Before(end.into()) }
}

fn range(client: &mut Client, mix: &WorkMix, known: KnownRevisions) -> Range {
    let mut range = Range::of(keys(client, mix));
    let rng = &mut client.rng;
    if rng.chance(40) {
        range.limit = rng.between(1, 6) as i64;
    }
    if rng.chance(25) {
        // Picks a recent revision, which is usually readable, or sometimes a future one.
        let back = rng.below(40) as i64;
        range.revision = (known.revision - back + i64::from(rng.chance(5)) * 100).max(1);
    }
    range.serializable = rng.chance(30);
    range.keys_only = rng.chance(20);
    range.count_only = rng.chance(10);
    arrange(rng, &mut range, known, Chances { sorted: 30, filtered: 15 });
    range
}

fn compare(client: &mut Client, mix: &WorkMix) -> Compare {
    let keys =
        if client.rng.chance(85) { KeyRange::single(key(client, mix)) } else { keys(client, mix) };
    let rng = &mut client.rng;
    let result = [
        CompareResult::Equal,
        CompareResult::Greater,
        CompareResult::Less,
        CompareResult::NotEqual,
    ][rng.below(4) as usize];
    let target = match rng.below(5) {
        0 => CompareTarget::Version(rng.below(4) as i64),
        1 => CompareTarget::Create(rng.below(3) as i64 * rng.below(200) as i64),
        2 => CompareTarget::Mod(rng.below(300) as i64),
        3 => CompareTarget::Value(Bytes::from_static(b"c1")),
        _ => CompareTarget::Lease(0),
    };
    Compare { keys, result, target }
}

fn txn(client: &mut Client, mix: &WorkMix, known: KnownRevisions) -> Txn {
    let compares = (0..client.rng.below(3)).map(|_| compare(client, mix)).collect();
    let depth = if client.extra.chance(10) { 3 } else { 1 };
    let success = branch(client, mix, known, &mut BTreeSet::new(), depth);
    let failure = branch(client, mix, known, &mut BTreeSet::new(), depth);
    Txn { compares, success, failure }
}

/// Operations that do not write the same key twice. `used` contains the keys that this branch has
/// written so far, including those of nested transactions.
fn branch(
    client: &mut Client,
    mix: &WorkMix,
    known: KnownRevisions,
    used: &mut BTreeSet<Bytes>,
    depth: u32,
) -> Vec<TxnOp> {
    let mut ops = Vec::new();
    for _ in 0..client.rng.below(5) {
        match client.rng.below(10) {
            0..=3 => {
                let put = put(client, mix);
                if used.insert(put.key.clone()) {
                    ops.push(TxnOp::Put(put));
                }
            }
            4 | 5 => {
                let key = key(client, mix);
                if used.insert(key.clone()) {
                    let prev_kv = client.rng.chance(50);
                    let keys = KeyRange::single(key);
                    ops.push(TxnOp::DeleteRange(DeleteRange { keys, prev_kv }));
                }
            }
            6 if depth > 0 => {
                let compares = vec![compare(client, mix)];
                let success = branch(client, mix, known, used, depth - 1);
                let failure = branch(client, mix, known, used, depth - 1);
                ops.push(TxnOp::Txn(Box::new(Txn { compares, success, failure })));
            }
            _ => {
                let mut range = Range::of(keys(client, mix));
                range.limit = client.rng.below(5) as i64;
                range.keys_only = client.rng.chance(20);
                ops.push(TxnOp::Range(embellished(client, range, known)));
            }
        }
    }
    ops
}

/// Adds a second write of a key to a branch that has a put. In one of five cases, the two writes
/// are in different branches of a nested transaction, which is allowed, because only one of them
/// runs.
fn write_again(rng: &mut Rng, txn: &mut Txn) {
    let branch = if rng.chance(50) { &mut txn.success } else { &mut txn.failure };
    let inner = branch.iter_mut().find_map(|op| match op {
        TxnOp::Txn(inner) => Some(inner),
        _ => None,
    });
    if let Some(inner) = inner
        && rng.chance(50)
    {
        return write_again(rng, inner);
    }
    let puts = branch.iter_mut().filter(|op| matches!(op, TxnOp::Put(_)));
    let Some(first) = puts.last() else { return };
    let TxnOp::Put(put) = first.clone() else { return };
    let nested =
        |success, failure| TxnOp::Txn(Box::new(Txn { compares: Vec::new(), success, failure }));
    let again = TxnOp::Put(put.clone());
    let again = match rng.below(5) {
        0 => again,
        1 => nested(vec![again], Vec::new()),
        2 => nested(Vec::new(), vec![again]),
        3 => {
            let end = RangeEnd::Before([&put.key[..], b"~"].concat().into());
            let keys = KeyRange { start: PREFIX.into(), end };
            TxnOp::DeleteRange(DeleteRange { keys, prev_kv: false })
        }
        _ => {
            *first = nested(vec![again.clone()], vec![again]);
            return;
        }
    };
    branch.push(again);
}

/// Adds options to a range inside a transaction. Most of the revisions can be read, because an
/// unreadable one makes the member refuse the whole transaction.
fn embellished(client: &mut Client, mut range: Range, known: KnownRevisions) -> Range {
    let rng = &mut client.extra;
    if rng.chance(20) {
        let readable = (known.revision - known.compacted.max(1)).max(1) as u64;
        range.revision = match rng.below(12) {
            0 => known.revision + rng.below(30) as i64,
            1 => (known.compacted - rng.below(3) as i64).max(1),
            2 => -(rng.below(3) as i64),
            _ => known.revision - rng.below(readable) as i64,
        };
    }
    range.count_only = rng.chance(10);
    arrange(rng, &mut range, known, Chances { sorted: 40, filtered: 20 });
    range
}

/// The percentages of ranges with a sort order and with a filter.
struct Chances {
    sorted: u64,
    filtered: u64,
}

/// Gives some ranges a sort order, and some a filter.
fn arrange(rng: &mut Rng, range: &mut Range, known: KnownRevisions, chances: Chances) {
    if rng.chance(chances.sorted) {
        (range.order, range.target) = sorting(rng);
    }
    if rng.chance(chances.filtered) {
        filter(rng, range, known);
    }
}

fn sorting(rng: &mut Rng) -> (SortOrder, SortTarget) {
    let order = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend][rng.below(3) as usize];
    let target = [
        SortTarget::Key,
        SortTarget::Version,
        SortTarget::Create,
        SortTarget::Mod,
        SortTarget::Value,
    ][rng.below(5) as usize];
    (order, target)
}

fn filter(rng: &mut Rng, range: &mut Range, known: KnownRevisions) {
    let bound = (known.revision - rng.below(50) as i64).max(1);
    match rng.below(4) {
        0 => range.mod_min = bound,
        1 => range.mod_max = bound,
        2 => range.create_min = bound,
        _ => range.create_max = bound,
    }
}

fn read_txn(client: &mut Client, mix: &WorkMix, known: KnownRevisions) -> Query {
    let serializable = client.rng.chance(20);
    let read = |client: &mut Client| {
        let range = Range { serializable, ..Range::of(keys(client, mix)) };
        TxnOp::Range(embellished(client, range, known))
    };
    let compares = vec![compare(client, mix)];
    let (success, failure) = (vec![read(client), read(client)], vec![read(client)]);
    Query::Txn(Txn { compares, success, failure })
}
