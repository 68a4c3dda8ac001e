//! The gRPC status of each refusal, and of messages that cannot be decoded.
//!
//! The codes are those that etcd's clients get, including the wrong ones: "too many requests" has
//! the code Unknown, and a missing key with `ignore_value` has InvalidArgument.

use holdfast_core::api::rejection::Rejection;

use super::read::{Malformed, Unreadable};
use crate::call::{Code, GrpcStatus};

pub fn status_of(rejection: Rejection) -> GrpcStatus {
    GrpcStatus { code: code_of(rejection), message: rejection.text().into() }
}

fn code_of(rejection: Rejection) -> Code {
    match rejection {
        Rejection::EmptyKey
        | Rejection::KeyNotFound
        | Rejection::ValueProvided
        | Rejection::LeaseProvided
        | Rejection::TooManyOps
        | Rejection::DuplicateKey
        | Rejection::InvalidSortOption
        | Rejection::InvalidClientApiVersion
        | Rejection::RequestTooLarge
        | Rejection::UserEmpty
        | Rejection::RoleEmpty
        | Rejection::AuthFailed
        | Rejection::PermissionNotGiven
        | Rejection::InvalidAuthMgmt
        | Rejection::MemberBadUrls
        | Rejection::WrongDowngradeVersionFormat
        | Rejection::InvalidDowngradeTargetVersion
        | Rejection::AuthOldRevision => Code::InvalidArgument,
        Rejection::Compacted | Rejection::FutureRevision | Rejection::LeaseTtlTooLarge => {
            Code::OutOfRange
        }
        Rejection::NoSpace | Rejection::NoAnswerMemory => Code::ResourceExhausted,
        Rejection::LeaseNotFound | Rejection::MemberNotFound => Code::NotFound,
        Rejection::LeaseExists
        | Rejection::AuthNotEnabled
        | Rejection::RootUserNotExist
        | Rejection::RootRoleNotExist
        | Rejection::UserAlreadyExists
        | Rejection::UserNotFound
        | Rejection::RoleAlreadyExists
        | Rejection::RoleNotFound
        | Rejection::RoleNotGranted
        | Rejection::PermissionNotGranted
        | Rejection::NotLeader
        | Rejection::BadLeaderTransferee
        | Rejection::NotCapable
        | Rejection::MemberExists
        | Rejection::PeerUrlExists
        | Rejection::MemberNotLearner
        | Rejection::LearnerNotReady
        | Rejection::TooManyLearners
        | Rejection::ClusterVersionUnavailable
        | Rejection::DowngradeUnsupported
        | Rejection::NotSupportedForLearner => Code::FailedPrecondition,
        Rejection::PermissionDenied => Code::PermissionDenied,
        Rejection::InvalidAuthToken => Code::Unauthenticated,
        Rejection::NoLeader
        | Rejection::LeaderChanged
        | Rejection::Stopped
        | Rejection::Timeout
        | Rejection::Unhealthy
        | Rejection::Fenced
        | Rejection::Withdrawn
        | Rejection::TimeoutLeaderFail
        | Rejection::TimeoutConnectionLost
        | Rejection::TimeoutWaitAppliedIndex => Code::Unavailable,
        Rejection::Corrupt => Code::DataLoss,
        Rejection::WatchCanceled => Code::Canceled,
        Rejection::TooManyRequests
        | Rejection::TimeoutLeaderTransfer
        | Rejection::NotPrimaryLessor
        | Rejection::NotEnoughStarted
        | Rejection::NoPasswordUser
        | Rejection::VerifyOnly
        | Rejection::PasswordTooLong => Code::Unknown,
    }
}

/// The status of a stream with a message that cannot be decoded. The text is that of grpc-go.
pub(super) fn malformed_stream() -> GrpcStatus {
    malformed("grpc: failed to unmarshal the received message")
}

fn malformed(what: &str) -> GrpcStatus {
    let message = format!("{what}: proto: cannot parse invalid wire-format data");
    GrpcStatus { code: Code::Internal, message }
}

impl From<Rejection> for GrpcStatus {
    fn from(rejection: Rejection) -> GrpcStatus {
        status_of(rejection)
    }
}

/// The status of a unary call whose message cannot be decoded. The text is that of grpc-go.
impl From<Malformed> for GrpcStatus {
    fn from(_: Malformed) -> GrpcStatus {
        malformed("grpc: error unmarshalling request")
    }
}

impl From<Unreadable> for GrpcStatus {
    fn from(unreadable: Unreadable) -> GrpcStatus {
        match unreadable {
            Unreadable::Malformed => Malformed.into(),
            // Reported as too many operations, because each level of nesting uses up at least one.
            Unreadable::TooDeep => Rejection::TooManyOps.into(),
        }
    }
}
