//! Prints answers as JSON, with the same fields as etcdctl.
//!
//! Laws: 1. fields with zero values are left out in messages of Protocol Buffers, but not in the
//! client's own structures; 2. answers about leases, except `revoke`, have the header's fields at
//! the top level; 3. `--hex` changes only the ids in answers about members.
//!
//! Worked example: `put a 1` answers
//! `{"header":{"cluster_id":7,"member_id":8,"revision":2,"raft_term":2}}`.

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::{Event, KeyValue};

use super::Answer;
use crate::ctl::commands::cluster::{Health, Status};
use crate::ctl::commands::maintenance::Hash;
use crate::ctl::json::{Json, Object};

pub fn value(answer: &Answer, hex: bool) -> Json {
    match answer {
        Answer::Get(answer) => get(answer).into(),
        Answer::Put(answer) => put(answer).into(),
        Answer::Del(answer) => del(answer).into(),
        Answer::Txn(answer) => txn(answer).into(),
        Answer::Watch(answer) => watch(answer).into(),
        Answer::Grant(answer) => grant(answer).into(),
        Answer::Revoke(_, answer) => headed(answer.header).into(),
        Answer::KeepAlive(answer) => keep_alive(answer).into(),
        Answer::TimeToLive(answer, _) => time_to_live(answer).into(),
        Answer::Leases(answer) => leases(answer).into(),
        Answer::MemberAdd(answer, _) => {
            let new = answer.member.as_ref();
            changed(answer.header, Some(new), &answer.members, hex)
        }
        Answer::MemberChange(_, answer) | Answer::Members(answer) => {
            changed(answer.header, None, &answer.members, hex)
        }
        Answer::Health(endpoints) => Json::array(endpoints, health),
        Answer::Status(endpoints) => Json::array(endpoints, status).or_null(),
        Answer::Hashes(endpoints) => Json::array(endpoints, hash).or_null(),
        Answer::MoveLeader(_, _, answer) => headed(answer.header).into(),
        Answer::Downgrade(_, answer) => {
            headed(answer.header).opt("version", answer.version.as_str()).into()
        }
        Answer::Alarms(answer) => alarms(answer).into(),
        Answer::Done(_, header) => headed(*header).into(),
        Answer::Role(_, answer) => role(answer).into(),
        Answer::Roles(answer) => headed(answer.header).opt("roles", texts(&answer.roles)).into(),
        Answer::User(_, answer) => headed(answer.header).opt("roles", texts(&answer.roles)).into(),
        Answer::Users(answer) => headed(answer.header).opt("users", texts(&answer.users)).into(),
        Answer::AuthStatus(answer) => headed(answer.header)
            .opt("enabled", answer.enabled)
            .opt("authRevision", answer.auth_revision)
            .into(),
    }
}

fn texts(texts: &[String]) -> Json {
    Json::array(texts, |text| text.clone())
}

fn header(header: pb::ResponseHeader) -> Object {
    Object::default()
        .opt("cluster_id", header.cluster_id)
        .opt("member_id", header.member_id)
        .opt("revision", header.revision)
        .opt("raft_term", header.raft_term)
}

/// An object with only the header, as the beginning of an answer.
fn headed(of: Option<pb::ResponseHeader>) -> Object {
    Object::default().maybe("header", of.map(header))
}

fn flat(of: Option<pb::ResponseHeader>) -> Object {
    of.map(header).unwrap_or_default()
}

fn kv(kv: &KeyValue) -> Object {
    Object::default()
        .opt("key", Json::bytes(&kv.key))
        .opt("create_revision", kv.create_revision)
        .opt("mod_revision", kv.mod_revision)
        .opt("version", kv.version)
        .opt("value", Json::bytes(&kv.value))
        .opt("lease", kv.lease)
}

fn get(answer: &pb::RangeResponse) -> Object {
    headed(answer.header)
        .opt("kvs", Json::array(&answer.kvs, kv))
        .opt("more", answer.more)
        .opt("count", answer.count)
}

fn put(answer: &pb::PutResponse) -> Object {
    headed(answer.header).maybe("prev_kv", answer.prev_kv.as_ref().map(kv))
}

fn del(answer: &pb::DeleteRangeResponse) -> Object {
    headed(answer.header)
        .opt("deleted", answer.deleted)
        .opt("prev_kvs", Json::array(&answer.prev_kvs, kv))
}

fn txn(answer: &pb::TxnResponse) -> Object {
    headed(answer.header)
        .opt("succeeded", answer.succeeded)
        .opt("responses", Json::array(&answer.responses, op))
}

fn op(answer: &pb::ResponseOp) -> Json {
    use pb::response_op::Response;
    let inner = Object::default();
    let inner = match &answer.response {
        Some(Response::ResponseRange(answer)) => inner.add("response_range", get(answer)),
        Some(Response::ResponsePut(answer)) => inner.add("response_put", put(answer)),
        Some(Response::ResponseDeleteRange(answer)) => {
            inner.add("response_delete_range", del(answer))
        }
        Some(Response::ResponseTxn(answer)) => inner.add("response_txn", txn(answer)),
        None => inner,
    };
    Object::default().add("Response", inner).into()
}

/// One answer of a watch stream. etcdctl does not print it as a protobuf message, so zero fields
/// appear, too.
fn watch(answer: &pb::WatchResponse) -> Object {
    Object::default()
        .add("Header", answer.header.map_or(Json::NULL, |of| header(of).into()))
        .add("Events", Json::array(&answer.events, event).or_null())
        .add("CompactRevision", answer.compact_revision)
        .add("Canceled", answer.canceled)
        .add("Created", answer.created)
        .add("CancelReason", answer.cancel_reason.as_str())
}

fn event(event: &Event) -> Object {
    Object::default()
        .opt("type", event.r#type)
        .maybe("kv", event.kv.as_ref().map(kv))
        .maybe("prev_kv", event.prev_kv.as_ref().map(kv))
}

fn grant(answer: &pb::LeaseGrantResponse) -> Object {
    flat(answer.header)
        .add("ID", answer.id)
        .add("TTL", answer.ttl)
        .add("Error", answer.error.as_str())
}

fn keep_alive(answer: &pb::LeaseKeepAliveResponse) -> Object {
    flat(answer.header).add("ID", answer.id).add("TTL", answer.ttl)
}

fn time_to_live(answer: &pb::LeaseTimeToLiveResponse) -> Object {
    flat(answer.header)
        .add("id", answer.id)
        .add("ttl", answer.ttl)
        .add("granted-ttl", answer.granted_ttl)
        .add("keys", Json::array(&answer.keys, |key| Json::bytes(key)).or_null())
}

fn leases(answer: &pb::LeaseLeasesResponse) -> Object {
    let leases = Json::array(&answer.leases, |lease| Object::default().add("id", lease.id));
    flat(answer.header).add("leases", leases)
}

/// The JSON for a membership change: the new member, if any, then all members. With `hex`, ids are
/// hexadecimal text instead of numbers.
fn changed(
    header: Option<pb::ResponseHeader>,
    new: Option<Option<&pb::Member>>,
    members: &[pb::Member],
    hex: bool,
) -> Json {
    let id = |of: &pb::Member| if hex { hex_id(of.id) } else { of.id.into() };
    let new = new.map(|new| new.map_or(Json::NULL, |of| member(of, id(of)).into()));
    let members = Json::array(members, |of| member(of, id(of)));
    if !hex {
        let object = headed(header);
        let object = new.into_iter().fold(object, |object, new| object.opt("member", new));
        return object.opt("members", members).into();
    }
    // etcdctl does not print this as a protobuf message, so empty fields appear, too.
    let header = header.map_or(Json::NULL, |of| hex_header(of).into());
    let object = Object::default().add("header", header);
    let object = new.into_iter().fold(object, |object, new| object.add("member", new));
    object.add("members", members).into()
}

fn hex_id(id: u64) -> Json {
    format!("{id:x}").into()
}

fn hex_header(header: pb::ResponseHeader) -> Object {
    Object::default()
        .add("cluster_id", hex_id(header.cluster_id))
        .add("member_id", hex_id(header.member_id))
        .opt("revision", header.revision)
        .opt("raft_term", header.raft_term)
}

fn member(member: &pb::Member, id: Json) -> Object {
    Object::default()
        .opt("ID", id)
        .opt("name", member.name.as_str())
        .opt("peerURLs", texts(&member.peer_ur_ls))
        .opt("clientURLs", texts(&member.client_ur_ls))
        .opt("isLearner", member.is_learner)
}

fn health(of: &Health) -> Object {
    Object::default()
        .add("endpoint", of.endpoint.as_str())
        .add("health", of.healthy)
        .add("took", of.took.as_str())
        .opt("error", of.error.as_str())
}

fn status(of: &Status) -> Object {
    Object::default()
        .add("Endpoint", of.endpoint.as_str())
        .add("Status", one_status(&of.answer))
        .opt("HoldfastVersion", of.holdfast_version.as_str())
}

fn alarms(answer: &pb::AlarmResponse) -> Object {
    let alarm = |alarm: &pb::AlarmMember| {
        Object::default().opt("memberID", alarm.member_id).opt("alarm", alarm.alarm)
    };
    headed(answer.header).opt("alarms", Json::array(&answer.alarms, alarm))
}

fn hash(of: &Hash) -> Object {
    let hash = headed(of.answer.header)
        .opt("hash", of.answer.hash)
        .opt("compact_revision", of.answer.compact_revision)
        .opt("hash_revision", of.answer.hash_revision);
    Object::default().add("Endpoint", of.endpoint.as_str()).add("HashKV", hash)
}

fn role(answer: &pb::AuthRoleGetResponse) -> Object {
    let perm = Json::array(&answer.perm, |perm| {
        Object::default()
            .opt("permType", perm.perm_type)
            .opt("key", Json::bytes(&perm.key))
            .opt("range_end", Json::bytes(&perm.range_end))
    });
    headed(answer.header).opt("perm", perm)
}

fn one_status(answer: &pb::StatusResponse) -> Object {
    let downgrade = answer.downgrade_info.as_ref().map(|info| {
        Object::default()
            .opt("enabled", info.enabled)
            .opt("targetVersion", info.target_version.as_str())
    });
    headed(answer.header)
        .opt("version", answer.version.as_str())
        .opt("dbSize", answer.db_size)
        .opt("leader", answer.leader)
        .opt("raftIndex", answer.raft_index)
        .opt("raftTerm", answer.raft_term)
        .opt("raftAppliedIndex", answer.raft_applied_index)
        .opt("errors", texts(&answer.errors))
        .opt("dbSizeInUse", answer.db_size_in_use)
        .opt("isLearner", answer.is_learner)
        .opt("storageVersion", answer.storage_version.as_str())
        .opt("dbSizeQuota", answer.db_size_quota)
        .maybe("downgradeInfo", downgrade)
}
