//! Prints the requests and answers of multi-step calls for the golden scripts.

use bytes::Bytes;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{
    CompareTarget, KeyRange, Range, RangeEnd, SortOrder, SortTarget, Txn, TxnOp,
};
use holdfast_net::call::{GrpcStatus, Method};
use holdfast_net::payload::Payload;
use holdfast_net::proto::etcdserverpb::{RangeStreamResponse, ResponseHeader};
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_net::proto::{v3electionpb as election, v3lockpb as lock};
use prost::Message;

pub(crate) fn query(query: &Query) -> String {
    match query {
        Query::Range(asked) | Query::RangePiece(asked) => range(asked),
        Query::Write(Write::DeleteRange(delete)) => format!("del {}", keys(&delete.keys)),
        Query::Write(Write::LeaseGrant { ttl, .. }) => format!("a lease of {ttl}s"),
        Query::Txn(asked) => txn(asked),
        other => panic!("no multi-step call asks {other:?}"),
    }
}

pub(crate) fn keys(keys: &KeyRange) -> String {
    let start = text(&keys.start);
    match &keys.end {
        RangeEnd::Single => start,
        RangeEnd::Before(end) => format!("{start}..{}", text(end)),
        RangeEnd::Open => format!("{start}.."),
    }
}

fn range(range: &Range) -> String {
    let mut out = format!("range {}", keys(&range.keys));
    match range.order {
        SortOrder::None if range.target == SortTarget::Key => {}
        SortOrder::None => out += &format!(" by {:?}", range.target),
        SortOrder::Ascend => out += &format!(" first by {:?}", range.target),
        SortOrder::Descend => out += &format!(" last by {:?}", range.target),
    }
    for (name, number) in
        [("created<=", range.create_max), ("at r", range.revision), ("limit ", range.limit)]
    {
        if number != 0 {
            out += &format!(" {name}{number}");
        }
    }
    out
}

fn txn(txn: &Txn) -> String {
    let compares: Vec<String> = txn
        .compares
        .iter()
        .map(|compare| match compare.target {
            CompareTarget::Create(revision) => format!("{} c{revision}", keys(&compare.keys)),
            ref other => panic!("no multi-step call compares {other:?}"),
        })
        .collect();
    let ops = |ops: &[TxnOp]| ops.iter().map(op).collect::<Vec<_>>().join(", ");
    let failure = match &txn.failure[..] {
        [] => String::new(),
        some => format!(" else {}", ops(some)),
    };
    format!("if {} then {}{failure}", compares.join(", "), ops(&txn.success))
}

fn op(op: &TxnOp) -> String {
    match op {
        TxnOp::Range(asked) => range(asked),
        TxnOp::Put(put) => {
            format!("put {}={:?} l{:x}", text(&put.key), text(&put.value), put.lease.0)
        }
        TxnOp::DeleteRange(delete) => format!("del {}", keys(&delete.keys)),
        TxnOp::Txn(inner) => txn(inner),
    }
}

pub(crate) fn end(status: &GrpcStatus) -> String {
    match &status.message[..] {
        "" => format!("ends with {:?}", status.code),
        message => format!("ends with {:?}: {message}", status.code),
    }
}

pub(crate) fn message(method: Method, message: &Payload) -> String {
    let bytes: Bytes = message.pieces().flatten().copied().collect();
    match method {
        Method::Lock => {
            let answer: lock::LockResponse = decode(bytes);
            format!("{} {}", revision(answer.header), text(&answer.key))
        }
        Method::Campaign => {
            let answer: election::CampaignResponse = decode(bytes);
            let leader = answer.leader.expect("an elected one is told its key");
            let (key, name) = (text(&leader.key), text(&leader.name));
            let header = revision(answer.header);
            format!("{header} {key} of {name} c{} l{:x}", leader.rev, leader.lease)
        }
        Method::Leader | Method::Observe => {
            let answer: election::LeaderResponse = decode(bytes);
            let leader = answer.kv.expect("there is no message without a leader");
            format!("{} {}", revision(answer.header), pair(&leader))
        }
        Method::RangeStream => piece(decode(bytes)),
        // All these messages have a header with the same field number, and nothing else.
        _ => revision(decode::<lock::UnlockResponse>(bytes).header),
    }
}

fn piece(message: RangeStreamResponse) -> String {
    let range = message.range_response.expect("each message has a piece");
    let mut out = match &range.kvs[..] {
        [] => "nothing".to_owned(),
        [one] => pair(one),
        [first, .., last] => {
            format!("{} pairs, {} to {}", range.kvs.len(), pair(first), pair(last))
        }
    };
    if range.header.is_some() || range.count != 0 || range.more {
        let more = if range.more { " and more" } else { "" };
        out += &format!("; {}, count {}{more}", revision(range.header), range.count);
    }
    out
}

fn decode<M: Message + Default>(bytes: Bytes) -> M {
    M::decode(bytes).expect("a multi-step call's message can be read")
}

fn revision(header: Option<ResponseHeader>) -> String {
    header.map_or("no header".to_owned(), |header| format!("r{}", header.revision))
}

fn pair(kv: &KeyValue) -> String {
    let (created, modified) = (kv.create_revision, kv.mod_revision);
    format!("{}={:?} c{created} m{modified} l{:x}", text(&kv.key), text(&kv.value), kv.lease)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).escape_default().to_string()
}
