//! Writes an operation as a call of etcd's JSON gateway. So etcd itself encodes the entry.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::AuthOp;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::{
    Compare, CompareTarget, DeleteRange, KeyRange, Op, Put, RangeEnd, Txn, TxnOp,
};
use serde_json::{Value, json};

/// The password of all users.
pub(super) const PASSWORD: &str = "secret";

/// A path below `/v3`, and a request.
pub(super) type Call = (&'static str, Value);

/// The call for an operation. `None` if no client can ask for it.
pub(super) fn of(op: &Op) -> Option<Call> {
    let alarm = |action: i32, member: u64, kind: i32| {
        ("maintenance/alarm", json!({ "action": action, "memberID": member, "alarm": kind }))
    };
    Some(match op {
        Op::Put(request) => ("kv/put", put(request)),
        Op::DeleteRange(request) => ("kv/deleterange", delete(request)),
        Op::Txn(request) => ("kv/txn", txn(request)),
        Op::Compact { revision } => {
            ("kv/compaction", json!({ "revision": revision.0, "physical": revision.0 % 2 == 0 }))
        }
        Op::LeaseGrant { id, ttl } => ("lease/grant", json!({ "ID": id.0, "TTL": ttl })),
        Op::LeaseRevoke { id } => ("lease/revoke", json!({ "ID": id.0 })),
        Op::AlarmList => alarm(0, 0, 0),
        Op::Alarm(AlarmOp::Nothing) => alarm(1, 1, 0),
        Op::Alarm(AlarmOp::List(kind)) => alarm(0, 0, *kind as i32),
        Op::Alarm(AlarmOp::Raise { member, kind, .. }) => alarm(1, member.0, *kind as i32),
        Op::Alarm(AlarmOp::Clear { member, kind }) => alarm(2, member.0, *kind as i32),
        Op::Auth(op) => auth(op),
        Op::Member(MemberChange::Add { peer_urls, is_learner, .. }) => {
            ("cluster/member/add", json!({ "peerURLs": peer_urls, "isLearner": is_learner }))
        }
        Op::Member(MemberChange::Update { id, peer_urls }) => {
            ("cluster/member/update", json!({ "ID": id.0, "peerURLs": peer_urls }))
        }
        Op::Member(MemberChange::Remove { id }) => ("cluster/member/remove", json!({ "ID": id.0 })),
        _ => return None,
    })
}

pub(super) fn login(name: &str) -> Call {
    ("auth/authenticate", json!({ "name": name, "password": PASSWORD }))
}

fn auth(op: &AuthOp) -> Call {
    match op {
        AuthOp::Enable => ("auth/enable", json!({})),
        AuthOp::Disable => ("auth/disable", json!({})),
        AuthOp::Status => ("auth/status", json!({})),
        AuthOp::Authenticate { user, .. } => login(user),
        AuthOp::LogOut { .. } => unreachable!("etcd has no such call"),
        AuthOp::UserAdd { name, no_password, .. } => {
            let options = no_password.then(|| json!({ "no_password": true }));
            ("auth/user/add", json!({ "name": name, "password": PASSWORD, "options": options }))
        }
        AuthOp::UserGet { name } => ("auth/user/get", json!({ "name": name })),
        AuthOp::UserList => ("auth/user/list", json!({})),
        AuthOp::UserDelete { name } => ("auth/user/delete", json!({ "name": name })),
        AuthOp::UserChangePassword { name, password: Some(_) } => {
            ("auth/user/changepw", json!({ "name": name, "password": PASSWORD }))
        }
        AuthOp::UserChangePassword { name, password: None } => {
            ("auth/user/changepw", json!({ "name": name, "hashedPassword": "not base64" }))
        }
        AuthOp::UserGrantRole { user, role } => {
            ("auth/user/grant", json!({ "user": user, "role": role }))
        }
        AuthOp::UserRevokeRole { user, role } => {
            ("auth/user/revoke", json!({ "name": user, "role": role }))
        }
        AuthOp::RoleAdd { name } => ("auth/role/add", json!({ "name": name })),
        AuthOp::RoleGet { name } => ("auth/role/get", json!({ "role": name })),
        AuthOp::RoleList => ("auth/role/list", json!({})),
        AuthOp::RoleDelete { name } => ("auth/role/delete", json!({ "role": name })),
        AuthOp::RoleGrantPermission { role, permission } => {
            let permission = permission
                .as_ref()
                .map(|it| with_ends(&it.key, &it.range_end, json!({ "permType": it.kind.0 })));
            ("auth/role/grant", json!({ "name": role, "perm": permission }))
        }
        AuthOp::RoleRevokePermission { role, key, range_end } => {
            ("auth/role/revoke", with_ends(key, range_end, json!({ "role": role })))
        }
    }
}

fn put(put: &Put) -> Value {
    json!({
        "key": STANDARD.encode(&put.key), "value": STANDARD.encode(&put.value),
        "lease": put.lease.0, "prev_kv": put.prev_kv,
        "ignore_value": put.ignore_value, "ignore_lease": put.ignore_lease,
    })
}

fn delete(delete: &DeleteRange) -> Value {
    with_keys(&delete.keys, json!({ "prev_kv": delete.prev_kv }))
}

fn txn(request: &Txn) -> Value {
    let op = |op: &TxnOp| match op {
        TxnOp::Put(inner) => json!({ "request_put": put(inner) }),
        TxnOp::DeleteRange(inner) => json!({ "request_delete_range": delete(inner) }),
        TxnOp::Txn(inner) => json!({ "request_txn": txn(inner) }),
        TxnOp::Range(it) => json!({ "request_range": with_keys(&it.keys, json!({
            "revision": it.revision, "limit": it.limit, "count_only": it.count_only,
            "sort_order": it.order as i32, "sort_target": it.target as i32,
        }))}),
    };
    let all = |ops: &[TxnOp]| ops.iter().map(op).collect::<Value>();
    let compares: Value = request.compares.iter().map(compare).collect();
    json!({ "compare": compares, "success": all(&request.success), "failure": all(&request.failure) })
}

fn compare(compare: &Compare) -> Value {
    let mut fields = match &compare.target {
        CompareTarget::Version(number) => json!({ "target": 0, "version": number }),
        CompareTarget::Create(number) => json!({ "target": 1, "create_revision": number }),
        // The operand `version` does not match the target, so etcd compares with 0.
        CompareTarget::Mod(0) => json!({ "target": 2, "version": 1000 }),
        CompareTarget::Mod(number) => json!({ "target": 2, "mod_revision": number }),
        CompareTarget::Value(value) => json!({ "target": 3, "value": STANDARD.encode(value) }),
        CompareTarget::Lease(number) => json!({ "target": 4, "lease": number }),
        CompareTarget::Unknown => json!({ "target": 9 }),
    };
    fields["result"] = json!(compare.result as i32);
    with_keys(&compare.keys, fields)
}

fn with_keys(keys: &KeyRange, fields: Value) -> Value {
    let end: &[u8] = match &keys.end {
        RangeEnd::Single => b"",
        RangeEnd::Before(end) => end,
        RangeEnd::Open => b"\0",
    };
    with_ends(&keys.start, end, fields)
}

fn with_ends(key: &[u8], end: &[u8], mut fields: Value) -> Value {
    fields["key"] = STANDARD.encode(key).into();
    fields["range_end"] = STANDARD.encode(end).into();
    fields
}
