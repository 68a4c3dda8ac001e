//! Sends the same random requests to two members, to one as JSON and to the other through gRPC. The
//! answers and errors must be the same. prost-reflect makes the test's JSON, so the gateway's own
//! code is not involved.

use holdfast_jepsen::dice::Dice;
use holdfast_net::gateway::Route;
use pb::{KvClient, LeaseClient};
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::{Value, json};
use tonic::Status;

use crate::http::web::post;
use crate::proto::etcdserverpb as pb;
use crate::rig::Server;

const REQUESTS: usize = 600;

#[derive(Debug)]
enum Request {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(pb::CompactionRequest),
    Grant(pb::LeaseGrantRequest),
    Revoke(pb::LeaseRevokeRequest),
}

fn key(dice: &mut Dice) -> bytes::Bytes {
    ["", "a", "a", "b", "ab", "\u{ff}\0", "c"][dice.below(7) as usize].into()
}

fn range(dice: &mut Dice) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key(dice),
        range_end: key(dice),
        limit: dice.below(4) as i64 - 1,
        revision: if dice.below(4) == 0 { dice.below(40) as i64 } else { 0 },
        sort_order: dice.below(4) as i32,
        sort_target: dice.below(6) as i32,
        serializable: dice.below(2) == 0,
        keys_only: dice.below(4) == 0,
        count_only: dice.below(4) == 0,
        min_mod_revision: if dice.below(8) == 0 { 5 } else { 0 },
        ..Default::default()
    }
}

fn put(dice: &mut Dice) -> pb::PutRequest {
    pb::PutRequest {
        key: key(dice),
        value: vec![dice.any() as u8; dice.below(40) as usize].into(),
        lease: if dice.below(4) == 0 { dice.below(3) as i64 } else { 0 },
        prev_kv: dice.below(2) == 0,
        ignore_value: dice.below(8) == 0,
        ignore_lease: dice.below(8) == 0,
    }
}

fn delete(dice: &mut Dice) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key(dice), range_end: key(dice), prev_kv: dice.below(2) == 0 }
}

fn txn(dice: &mut Dice, depth: usize) -> pb::TxnRequest {
    use pb::compare::TargetUnion;
    use pb::request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
    let compare = |dice: &mut Dice| {
        let number = dice.below(3) as i64;
        let target_union = match dice.below(4) {
            0 => TargetUnion::Version(number),
            1 => TargetUnion::CreateRevision(number),
            2 => TargetUnion::ModRevision(number),
            _ => TargetUnion::Value(key(dice)),
        };
        pb::Compare {
            result: dice.below(4) as i32,
            target: dice.below(4) as i32,
            key: key(dice),
            range_end: Default::default(),
            target_union: Some(target_union),
        }
    };
    let op = |dice: &mut Dice| {
        let request = match dice.below(if depth == 0 { 3 } else { 4 }) {
            0 => RequestRange(range(dice)),
            1 => RequestPut(put(dice)),
            2 => RequestDeleteRange(delete(dice)),
            _ => RequestTxn(txn(dice, depth - 1)),
        };
        pb::RequestOp { request: Some(request) }
    };
    pb::TxnRequest {
        compare: (0..dice.below(3)).map(|_| compare(dice)).collect(),
        success: (0..dice.below(3)).map(|_| op(dice)).collect(),
        failure: (0..dice.below(3)).map(|_| op(dice)).collect(),
    }
}

fn any(dice: &mut Dice) -> Request {
    match dice.below(20) {
        0..6 => Request::Range(range(dice)),
        6..11 => Request::Put(put(dice)),
        11..13 => Request::Delete(delete(dice)),
        13..17 => Request::Txn(txn(dice, 2)),
        17 => Request::Compact(pb::CompactionRequest {
            revision: dice.below(40) as i64,
            physical: dice.below(2) == 0,
        }),
        18 => Request::Grant(pb::LeaseGrantRequest { ttl: 5000, id: 1 + dice.below(2) as i64 }),
        _ => Request::Revoke(pb::LeaseRevokeRequest { id: 1 + dice.below(2) as i64 }),
    }
}

/// Removes the fields that may differ between two members.
fn without_members(mut answer: Value) -> Value {
    if let Some(header) = answer.get_mut("header").and_then(Value::as_object_mut) {
        header.retain(|name, _| name == "revision");
    }
    answer
}

fn as_json(kind: &MessageDescriptor, message: &impl Message, style: &SerializeOptions) -> Value {
    let message = DynamicMessage::decode(kind.clone(), &message.encode_to_vec()[..]);
    let message = message.expect("it is of this kind");
    message.serialize_with_options(serde_json::value::Serializer, style).expect("it is valid")
}

struct Pair {
    port: u16,
    style: SerializeOptions,
}

impl Pair {
    /// Sends the request as JSON, and compares the result with the `answer` of the other member.
    /// Returns whether it is a success.
    fn compare<Q: Message, A: Message>(
        &self,
        path: &str,
        request: &Q,
        answer: Result<tonic::Response<A>, Status>,
    ) -> bool {
        let route = Route::find(path).expect("there is such a path");
        let body = as_json(&route.request, request, &self.style);
        let response = post(self.port, path, &body.to_string());
        let (status, own) = (response.status, without_members(response.json()));
        let is_good = answer.is_ok();
        let expected = match answer {
            Ok(answer) => {
                let style = SerializeOptions::new().use_proto_field_name(true);
                without_members(as_json(&route.answer, answer.get_ref(), &style))
            }
            Err(error) => json!({"code": error.code() as i32, "message": error.message()}),
        };
        assert_eq!(own, expected, "{path} {body}");
        assert_eq!(status == 200, is_good, "{path} {body}");
        is_good
    }
}

#[tokio::test]
async fn json_and_grpc_get_the_same_answers() {
    let (server, other) =
        (Server::start("twin-json", &[]).await, Server::start("twin-grpc", &[]).await);
    let channel = other.channel().await;
    let (mut kv, mut lease) = (KvClient::new(channel.clone()), LeaseClient::new(channel));
    let mut dice = Dice::new(5);
    let mut good = 0;
    for _ in 0..REQUESTS {
        let style = SerializeOptions::new()
            .use_proto_field_name(dice.below(2) == 0)
            .use_enum_numbers(dice.below(2) == 0)
            .stringify_64_bit_integers(dice.below(2) == 0);
        let pair = Pair { port: server.port(), style };
        let is_good = match any(&mut dice) {
            Request::Range(of) => pair.compare("/v3/kv/range", &of, kv.range(of.clone()).await),
            Request::Put(of) => pair.compare("/v3/kv/put", &of, kv.put(of.clone()).await),
            Request::Delete(of) => {
                pair.compare("/v3/kv/deleterange", &of, kv.delete_range(of.clone()).await)
            }
            Request::Txn(of) => pair.compare("/v3/kv/txn", &of, kv.txn(of.clone()).await),
            Request::Compact(of) => pair.compare("/v3/kv/compaction", &of, kv.compact(of).await),
            Request::Grant(of) => pair.compare("/v3/lease/grant", &of, lease.lease_grant(of).await),
            Request::Revoke(of) => {
                pair.compare("/v3/lease/revoke", &of, lease.lease_revoke(of).await)
            }
        };
        good += usize::from(is_good);
    }
    assert!((REQUESTS / 5..REQUESTS * 9 / 10).contains(&good), "{good} of {REQUESTS} were served");
}
