//! Requests for registers: single keys whose operation histories are searched for a linearizable order.
//!
//! Clients use a new set of registers every few seconds, so the operation history of each register
//! is short and begins with an empty register. One register of each set consists of two keys, which
//! transactions write together. A client that reads one or both keys must find the value of one
//! register. So the search also covers transactions over several keys.
//!
//! Worked example: `reg/4/0` is a register. `reg/4/both/a` and `reg/4/both/b` together are another
//! one.

use bytes::Bytes;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Put, Range, RangeEnd, Txn, TxnOp,
};

use super::Client;
use crate::hardware::clock::Moment;

pub const PREFIX: &str = "reg/";

/// Clients move on to a new set of registers at this interval, in nanoseconds.
const EPOCH: u64 = 3_000_000_000;

/// The number of single-key registers in each set.
const WIDTH: u64 = 2;

/// The infix that marks the keys of a two-key register, as in `reg/4/both/a`.
pub(crate) const PAIRED: &str = "/both/";

pub(super) fn draw(client: &mut Client, now: Moment) -> Query {
    let (epoch, place) = (now.0 / EPOCH, client.rng.below(WIDTH + 1));
    if place == WIDTH {
        return draw_clone(client, epoch);
    }
    let key = Bytes::from(format!("{PREFIX}{epoch}/{place}"));
    match client.rng.below(100) {
        0..=49 => Query::Range(Range::of(KeyRange::single(key))),
        50..=79 => Query::Write(Write::Put(put(client, key))),
        80..=94 => swap(client, key),
        _ => Query::Write(Write::DeleteRange(DeleteRange {
            keys: KeyRange::single(key),
            prev_kv: false,
        })),
    }
}

/// A request for the register with two keys.
fn draw_clone(client: &mut Client, epoch: u64) -> Query {
    let key = |which: &str| Bytes::from(format!("{PREFIX}{epoch}{PAIRED}{which}"));
    let (a, b) = (key("a"), key("b"));
    let both = KeyRange { start: a.clone(), end: RangeEnd::Before(key("c")) };
    let one = KeyRange::single(if client.rng.chance(50) { a.clone() } else { b.clone() });
    let look = |keys: &KeyRange| TxnOp::Range(Range::of(keys.clone()));
    match client.rng.below(100) {
        0..=19 => Query::Range(Range::of(one)),
        20..=34 => Query::Range(Range::of(both)),
        35..=49 => {
            let success = vec![look(&KeyRange::single(a)), look(&KeyRange::single(b))];
            Query::Txn(Txn { compares: Vec::new(), success, failure: Vec::new() })
        }
        draw @ 50..=94 => {
            let compares = if draw < 80 { Vec::new() } else { vec![guess(client, one)] };
            let first = put(client, a);
            let second = Put { key: b, ..first.clone() };
            let success = vec![TxnOp::Put(first), TxnOp::Put(second)];
            Query::Txn(Txn { compares, success, failure: vec![look(&both)] })
        }
        _ => Query::Write(Write::DeleteRange(DeleteRange { keys: both, prev_kv: false })),
    }
}

fn put(client: &mut Client, key: Bytes) -> Put {
    client.values += 1;
    let number = client.number as u64 * 1_000_000 + client.values;
    Put { key, value: number.to_string().into(), ..Put::default() }
}

/// A comparison that holds if the register is empty, or if it has a value that a client may have
/// written recently.
fn guess(client: &mut Client, keys: KeyRange) -> Compare {
    let target = if client.rng.chance(50) {
        CompareTarget::Create(0)
    } else {
        let whose = client.rng.below(4) * 1_000_000;
        let value = whose + client.values.saturating_sub(client.rng.below(8));
        CompareTarget::Value(Bytes::from(value.to_string()))
    };
    Compare { keys, result: CompareResult::Equal, target }
}

/// Writes the register if it has the expected value.
fn swap(client: &mut Client, key: Bytes) -> Query {
    let keys = KeyRange::single(key.clone());
    Query::Txn(Txn {
        compares: vec![guess(client, keys.clone())],
        success: vec![TxnOp::Put(put(client, key))],
        failure: vec![TxnOp::Range(Range::of(keys))],
    })
}
