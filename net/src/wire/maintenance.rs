//! The Maintenance service.

use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::query::{Query, StatusAnswer, Write};
use holdfast_core::api::response::{Alarm, AlarmKind};
use holdfast_core::api::status::Role;
use holdfast_core::id::MemberId;
use holdfast_core::mvcc::hash::KvHash;

use super::decode;
use crate::call::{Code, GrpcStatus};
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::AlarmType;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;

/// The etcd version that Holdfast reports. Tools parse it as a semantic version.
pub const SERVER_VERSION: &str = "3.7.1";

/// The corresponding version of etcd's storage format.
pub const STORAGE_VERSION: &str = "3.7.0";

/// What etcd shows for a quota of 0.
const QUOTA_DEFAULT: i64 = 2 << 30;

/// Decodes an alarm request. For an unknown type of alarm, etcd lists, raises and clears nothing,
/// and so does Holdfast. An unknown action crashes etcd. Holdfast refuses such an action with
/// etcd's text for an unknown action of Downgrade.
pub(super) fn decode_alarm(message: &Bytes) -> Result<Query, GrpcStatus> {
    let request: pb::AlarmRequest = decode(message)?;
    let kind = match AlarmType::try_from(request.alarm) {
        Ok(AlarmType::Nospace) => Some(AlarmKind::NoSpace),
        Ok(AlarmType::Corrupt) => Some(AlarmKind::Corrupt),
        Ok(AlarmType::None) | Err(_) => None,
    };
    let member = MemberId(request.member_id);
    Ok(match (AlarmAction::try_from(request.action), kind) {
        (Ok(AlarmAction::Get), None) if request.alarm == 0 => Query::Write(Write::AlarmList),
        (Ok(_), None) => Query::Write(Write::Alarm(AlarmOp::Nothing)),
        (Ok(AlarmAction::Get), Some(kind)) => Query::Write(Write::Alarm(AlarmOp::List(kind))),
        (Ok(AlarmAction::Activate), Some(kind)) => {
            Query::Write(Write::Alarm(AlarmOp::Raise { member, kind, automatic: false }))
        }
        (Ok(AlarmAction::Deactivate), Some(kind)) => {
            Query::Write(Write::Alarm(AlarmOp::Clear { member, kind }))
        }
        (Err(_), _) => {
            let message = "etcdserver: unknown method".into();
            return Err(GrpcStatus { code: Code::Unknown, message });
        }
    })
}

pub(super) fn hash_kv_response(header: pb::ResponseHeader, hash: &KvHash) -> pb::HashKvResponse {
    pb::HashKvResponse {
        header: Some(header),
        hash: hash.hash,
        compact_revision: hash.compacted.0,
        hash_revision: hash.revision.0,
    }
}

pub(super) fn alarm_response(header: pb::ResponseHeader, alarms: &[Alarm]) -> pb::AlarmResponse {
    pb::AlarmResponse { header: Some(header), alarms: alarms.iter().map(alarm_member).collect() }
}

fn alarm_member(alarm: &Alarm) -> pb::AlarmMember {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt => pb::AlarmType::Corrupt,
    };
    pb::AlarmMember { member_id: alarm.member.0, alarm: kind.into() }
}

pub(super) fn status_response(
    header: pb::ResponseHeader,
    answer: &StatusAnswer,
) -> pb::StatusResponse {
    let status = &answer.status;
    pb::StatusResponse {
        header: Some(header),
        version: SERVER_VERSION.into(),
        db_size: answer.db_size,
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.commit.0,
        raft_term: status.term.0,
        raft_applied_index: status.applied.index.0,
        errors: answer.errors.clone(),
        db_size_in_use: answer.db_size_in_use,
        is_learner: status.role == Role::Learner,
        storage_version: STORAGE_VERSION.into(),
        db_size_quota: if answer.quota == 0 { QUOTA_DEFAULT } else { answer.quota },
        downgrade_info: Some(pb::DowngradeInfo::default()),
    }
}
