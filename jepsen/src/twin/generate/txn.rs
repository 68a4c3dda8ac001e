//! Generates transactions: comparisons of every kind, all operations, nested transactions, and
//! invalid ones.

use super::{Draw, kv};
use crate::twin::differences::known::INVERTED;
use crate::twin::script::step::Step;

pub(super) fn step(draw: &mut Draw) -> Step {
    match draw.below(100) {
        0..12 => Step::call("KV.Put", kv::put(draw)),
        12..16 => Step::call("KV.DeleteRange", kv::delete(draw)),
        16..18 => Step::call("KV.Compact", kv::compact(draw)),
        18..20 => Step::call("KV.Txn", wide(draw)),
        20..24 => Step::call("KV.Range", "key:\"\\000\",range_end:\"\\000\""),
        _ => Step::call("KV.Txn", txn(draw, 0)),
    }
}

pub(super) fn txn(draw: &mut Draw, depth: usize) -> String {
    let compares = list(draw, &[0, 1, 1, 2, 3], compare);
    let branch = |draw: &mut Draw| list(draw, &[0, 1, 1, 2, 3, 4], |draw| op(draw, depth));
    let (success, failure) = (branch(draw), branch(draw));
    format!("compare:[{compares}],success:[{success}],failure:[{failure}]")
}

/// A transaction without inverted ranges, for callers with few permissions. etcd may deny an
/// inverted range that Holdfast allows, and the stores would differ after that.
pub(crate) fn without_inverted_range(draw: &mut Draw) -> String {
    txn(draw, 1).replace(INVERTED, "key:\"b\"")
}

fn list(draw: &mut Draw, counts: &[usize], mut of: impl FnMut(&mut Draw) -> String) -> String {
    let count = draw.pick(counts);
    (0..count).map(|_| format!("{{{}}}", of(draw))).collect::<Vec<_>>().join(",")
}

fn compare(draw: &mut Draw) -> String {
    let result = draw.pick(&[0, 0, 1, 2, 3, 4]);
    let target = draw.pick(&[0, 1, 2, 3, 3, 4, 5]);
    let mut text = format!("result:{result},target:{target}");
    // Usually picks the field of the union that matches the target.
    let union = if draw.chance(92) { target } else { draw.below(5) };
    text += &match union {
        0 => format!(",version:{}", draw.pick(&[0, 1, 1, 2, 3, -1])),
        1 => format!(",create_revision:{}", draw.revision()),
        2 => format!(",mod_revision:{}", draw.revision()),
        3 => format!(",value:\"{}\"", draw.pick(&["v0", "v1", "v2", "v3", "", "zz"])),
        4 => format!(",lease:{}", draw.pick(&[0, 1, 7])),
        _ => String::new(),
    };
    let key = if draw.chance(75) { format!("key:\"{}\"", draw.key()) } else { draw.range() };
    format!("{text},{key}")
}

fn op(draw: &mut Draw, depth: usize) -> String {
    match draw.below(100) {
        0..45 => format!("request_put:{{{}}}", put(draw, depth)),
        45..70 => format!("request_range:{{{}}}", kv::range(draw)),
        70..86 => format!("request_delete_range:{{{}}}", delete(draw, depth)),
        86..98 if depth < 3 => format!("request_txn:{{{}}}", txn(draw, depth + 1)),
        98..100 => String::new(),
        _ => format!("request_range:{{key:\"{}\"}}", draw.key()),
    }
}

/// Generates a deletion that avoids two intended differences. etcd overlooks a put within an
/// open-ended deleted range, so ranges have an end here. It also overlooks a nested deletion of a
/// key that an earlier nested transaction has put, so nested deletions have their own keys.
fn delete(draw: &mut Draw, depth: usize) -> String {
    let text = kv::delete(draw);
    if depth > 0 {
        return format!("key:\"{}\",prev_kv:true", draw.pick(&NESTED));
    }
    if text.contains("range_end:\"\\000\"") {
        "key:\"a/\",range_end:\"a0\"".to_owned()
    } else {
        text
    }
}

const NESTED: [&str; 2] = ["d", "cb"];

fn put(draw: &mut Draw, depth: usize) -> String {
    let text = kv::put(draw);
    let reserved = NESTED.iter().find(|key| text.starts_with(&format!("key:\"{key}\"")));
    match reserved {
        Some(key) if depth > 0 => text.replacen(key, "ca", 1),
        _ => text,
    }
}

/// A transaction with about as many operations as are allowed. A nested transaction may use only
/// the part of that limit which its parent has left.
fn wide(draw: &mut Draw) -> String {
    let ops = |count: usize| {
        let op = |nth| format!("{{request_range:{{key:\"{nth}\",count_only:true}}}}");
        (0..count).map(op).collect::<Vec<_>>().join(",")
    };
    let count = draw.pick(&[126, 127, 128, 129]);
    match draw.below(3) {
        0 => format!("success:[{}]", ops(count)),
        1 => format!("failure:[{}],success:[{{request_put:{{key:\"a\"}}}}]", ops(count)),
        _ => format!("success:[{{request_txn:{{success:[{}]}}}}]", ops(count)),
    }
}
