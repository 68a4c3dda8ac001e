//! Encodes an operation as the one request in etcd's `InternalRaftRequest`.
//!
//! Worked example: the expiry of lease 5 is field 9, a `LeaseRevokeRequest`: `4a 02 08 05`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, Secret};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, Op, Put, Range, RangeEnd, Txn,
    TxnOp,
};
use holdfast_net::proto::etcdserverpb::compare::TargetUnion;
use holdfast_net::proto::etcdserverpb::request_op::Request;
use holdfast_net::proto::{authpb, etcdserverpb as pb};
use holdfast_net::wire::encode_publication;
use prost::Message;
use prost::encoding::message::encode as field;

/// Serves as a no-op: an etcd skips this request unless its own client waits for it.
const AUTH_STATUS: u32 = 1013;

/// A value that is invalid in all of etcd's enums.
const UNKNOWN: i32 = 100;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Login {
    #[prost(bytes = "bytes", tag = "1")]
    pub user: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub token: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VersionText {
    #[prost(string, tag = "1")]
    pub text: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DowngradeInfo {
    #[prost(bool, tag = "1")]
    pub is_enabled: bool,
    #[prost(string, tag = "2")]
    pub target: String,
}

/// Appends an operation as a field of `InternalRaftRequest`.
pub(crate) fn encode(op: &Op, out: &mut Vec<u8>) {
    match op {
        Op::Put(request) => field(4, &put(request), out),
        Op::DeleteRange(request) => field(5, &delete(request), out),
        Op::Txn(request) => field(6, &txn(request), out),
        Op::Compact { revision } => {
            field(7, &pb::CompactionRequest { revision: revision.0, physical: false }, out)
        }
        Op::LeaseGrant { id, ttl } => field(8, &pb::LeaseGrantRequest { id: id.0, ttl: *ttl }, out),
        Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. } => {
            field(9, &pb::LeaseRevokeRequest { id: id.0 }, out)
        }
        Op::Alarm(op @ (AlarmOp::Raise { member, kind, .. } | AlarmOp::Clear { member, kind })) => {
            let action = if matches!(op, AlarmOp::Raise { .. }) { 1 } else { 2 };
            field(10, &pb::AlarmRequest { action, member_id: member.0, alarm: *kind as i32 }, out);
        }
        Op::LeaseCheckpoint(notes) => {
            let notes = notes
                .iter()
                .map(|note| pb::LeaseCheckpoint { id: note.id.0, remaining_ttl: note.left });
            field(11, &pb::LeaseCheckpointRequest { checkpoints: notes.collect() }, out);
        }
        Op::Auth(op) => auth(op.clone(), out),
        Op::ClusterVersion(version) => field(1300, &VersionText { text: version.to_string() }, out),
        Op::Publish { member, name, client_urls } => {
            encode_publication(*member, name, client_urls, out)
        }
        Op::AlarmList
        | Op::Alarm(AlarmOp::List(_) | AlarmOp::Nothing)
        | Op::Audit(_)
        | Op::Takeover(_)
        | Op::Member(_)
        | Op::Raise(_)
        | Op::Started { .. } => {
            field(AUTH_STATUS, &(), out);
        }
    }
}

fn auth(op: AuthOp, out: &mut Vec<u8>) {
    let text = |hash: Secret| STANDARD.encode(hash.0);
    match op {
        AuthOp::Enable => field(1000, &(), out),
        AuthOp::Disable => field(1011, &(), out),
        // A login that yields a JWT is sent as a no-op. An etcd with simple tokens would otherwise
        // create a token that anybody can guess.
        AuthOp::Authenticate { token, .. } if token.0.is_empty() => field(AUTH_STATUS, &(), out),
        AuthOp::Authenticate { user, token, .. } => {
            field(1012, &Login { user: user.into(), token: token.0 }, out)
        }
        AuthOp::LogOut { token } => {
            field(1012, &Login { user: Default::default(), token: token.0 }, out)
        }
        AuthOp::UserAdd { name, password, no_password } => {
            let (hashed_password, password) = (text(password), String::new());
            let options = Some(authpb::UserAddOptions { no_password });
            field(1100, &pb::AuthUserAddRequest { name, password, options, hashed_password }, out);
        }
        AuthOp::UserDelete { name } => field(1101, &pb::AuthUserDeleteRequest { name }, out),
        AuthOp::UserChangePassword { name, password } => {
            // A missing hash is sent as `?`, which is not base64. So etcd refuses the change, as
            // Holdfast does.
            let (hashed_password, password) = (password.map_or("?".into(), text), String::new());
            field(
                1103,
                &pb::AuthUserChangePasswordRequest { name, password, hashed_password },
                out,
            );
        }
        AuthOp::UserGrantRole { user, role } => {
            field(1104, &pb::AuthUserGrantRoleRequest { user, role }, out)
        }
        AuthOp::UserRevokeRole { user: name, role } => {
            field(1105, &pb::AuthUserRevokeRoleRequest { name, role }, out)
        }
        AuthOp::RoleAdd { name } => field(1200, &pb::AuthRoleAddRequest { name }, out),
        AuthOp::RoleDelete { name: role } => field(1201, &pb::AuthRoleDeleteRequest { role }, out),
        AuthOp::RoleGrantPermission { role: name, permission: Some(it) } => {
            let perm = Some(authpb::Permission {
                perm_type: it.kind.0,
                key: it.key,
                range_end: it.range_end,
            });
            field(1203, &pb::AuthRoleGrantPermissionRequest { name, perm }, out);
        }
        AuthOp::RoleRevokePermission { role, key, range_end } => {
            field(1204, &pb::AuthRoleRevokePermissionRequest { role, key, range_end }, out);
        }
        AuthOp::RoleGrantPermission { permission: None, .. }
        | AuthOp::Status
        | AuthOp::UserGet { .. }
        | AuthOp::UserList
        | AuthOp::RoleGet { .. }
        | AuthOp::RoleList => {
            field(AUTH_STATUS, &(), out);
        }
    }
}

fn put(put: &Put) -> pb::PutRequest {
    let Put { key, value, lease, prev_kv, ignore_value, ignore_lease } = put.clone();
    pb::PutRequest { key, value, lease: lease.0, prev_kv, ignore_value, ignore_lease }
}

fn delete(delete: &DeleteRange) -> pb::DeleteRangeRequest {
    let (key, range_end) = keys(&delete.keys);
    pb::DeleteRangeRequest { key, range_end, prev_kv: delete.prev_kv }
}

fn range(range: &Range) -> pb::RangeRequest {
    let (key, range_end) = keys(&range.keys);
    pb::RangeRequest {
        key,
        range_end,
        limit: range.limit,
        revision: range.revision,
        sort_order: range.order as i32,
        sort_target: range.target as i32,
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.mod_min,
        max_mod_revision: range.mod_max,
        min_create_revision: range.create_min,
        max_create_revision: range.create_max,
    }
}

fn txn(request: &Txn) -> pb::TxnRequest {
    let op = |op: &TxnOp| pb::RequestOp {
        request: Some(match op {
            TxnOp::Range(inner) => Request::RequestRange(range(inner)),
            TxnOp::Put(inner) => Request::RequestPut(put(inner)),
            TxnOp::DeleteRange(inner) => Request::RequestDeleteRange(delete(inner)),
            TxnOp::Txn(inner) => Request::RequestTxn(txn(inner)),
        }),
    };
    pb::TxnRequest {
        compare: request.compares.iter().map(compare).collect(),
        success: request.success.iter().map(op).collect(),
        failure: request.failure.iter().map(op).collect(),
    }
}

fn compare(compare: &Compare) -> pb::Compare {
    let (key, range_end) = keys(&compare.keys);
    let result = match compare.result {
        CompareResult::Equal => 0,
        CompareResult::Greater => 1,
        CompareResult::Less => 2,
        CompareResult::NotEqual => 3,
        CompareResult::Unknown => UNKNOWN,
    };
    let (target, target_union) = match compare.target.clone() {
        CompareTarget::Version(number) => (0, Some(TargetUnion::Version(number))),
        CompareTarget::Create(number) => (1, Some(TargetUnion::CreateRevision(number))),
        CompareTarget::Mod(number) => (2, Some(TargetUnion::ModRevision(number))),
        CompareTarget::Value(value) => (3, Some(TargetUnion::Value(value))),
        CompareTarget::Lease(number) => (4, Some(TargetUnion::Lease(number))),
        CompareTarget::Unknown => (UNKNOWN, None),
    };
    pb::Compare { result, target, key, range_end, target_union }
}

fn keys(keys: &KeyRange) -> (Bytes, Bytes) {
    let end = match &keys.end {
        RangeEnd::Single => Bytes::new(),
        RangeEnd::Before(end) => end.clone(),
        RangeEnd::Open => Bytes::from_static(b"\0"),
    };
    (keys.start.clone(), end)
}
