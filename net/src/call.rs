//! The calls and replies that pass between a transport and the services that answer them.
//!
//! The services know nothing of HTTP/2, and the transport knows nothing of etcd except the list of
//! methods. So either can be replaced. Messages are encoded bytes. A [`StreamId`] identifies a call
//! until the call ends.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::payload::Payload;
use crate::trace::TraceParent;

/// One call on one connection, unique within the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Identifies a client's connection within its worker thread. The default value stands for calls
/// that the member itself makes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId {
    /// The connection's number within its worker, from 1.
    pub number: u64,
    /// The client's address, if it is known.
    pub client: Option<IpAddr>,
}

macro_rules! methods {
    ($($name:ident = $path:literal,)*) => {
        /// The methods that are served. A transport answers any other path with Unimplemented.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Method { $($name,)* }

        /// Each method with its path, in the order of their numbers.
        const PATHS: &[(Method, &str)] = &[$((Method::$name, $path),)*];
    };
}

methods! {
    Range = "/etcdserverpb.KV/Range",
    Put = "/etcdserverpb.KV/Put",
    DeleteRange = "/etcdserverpb.KV/DeleteRange",
    Txn = "/etcdserverpb.KV/Txn",
    Compact = "/etcdserverpb.KV/Compact",
    Watch = "/etcdserverpb.Watch/Watch",
    LeaseGrant = "/etcdserverpb.Lease/LeaseGrant",
    LeaseRevoke = "/etcdserverpb.Lease/LeaseRevoke",
    LeaseKeepAlive = "/etcdserverpb.Lease/LeaseKeepAlive",
    LeaseTimeToLive = "/etcdserverpb.Lease/LeaseTimeToLive",
    LeaseLeases = "/etcdserverpb.Lease/LeaseLeases",
    MemberList = "/etcdserverpb.Cluster/MemberList",
    MemberAdd = "/etcdserverpb.Cluster/MemberAdd",
    MemberRemove = "/etcdserverpb.Cluster/MemberRemove",
    MemberUpdate = "/etcdserverpb.Cluster/MemberUpdate",
    MemberPromote = "/etcdserverpb.Cluster/MemberPromote",
    Downgrade = "/etcdserverpb.Maintenance/Downgrade",
    Status = "/etcdserverpb.Maintenance/Status",
    Alarm = "/etcdserverpb.Maintenance/Alarm",
    RangeStream = "/etcdserverpb.KV/RangeStream",
    Defragment = "/etcdserverpb.Maintenance/Defragment",
    Hash = "/etcdserverpb.Maintenance/Hash",
    HashKv = "/etcdserverpb.Maintenance/HashKV",
    Snapshot = "/etcdserverpb.Maintenance/Snapshot",
    MoveLeader = "/etcdserverpb.Maintenance/MoveLeader",
    Lock = "/v3lockpb.Lock/Lock",
    Unlock = "/v3lockpb.Lock/Unlock",
    Campaign = "/v3electionpb.Election/Campaign",
    Proclaim = "/v3electionpb.Election/Proclaim",
    Leader = "/v3electionpb.Election/Leader",
    Observe = "/v3electionpb.Election/Observe",
    Resign = "/v3electionpb.Election/Resign",
    AuthEnable = "/etcdserverpb.Auth/AuthEnable",
    AuthDisable = "/etcdserverpb.Auth/AuthDisable",
    AuthStatus = "/etcdserverpb.Auth/AuthStatus",
    Authenticate = "/etcdserverpb.Auth/Authenticate",
    UserAdd = "/etcdserverpb.Auth/UserAdd",
    UserGet = "/etcdserverpb.Auth/UserGet",
    UserList = "/etcdserverpb.Auth/UserList",
    UserDelete = "/etcdserverpb.Auth/UserDelete",
    UserChangePassword = "/etcdserverpb.Auth/UserChangePassword",
    UserGrantRole = "/etcdserverpb.Auth/UserGrantRole",
    UserRevokeRole = "/etcdserverpb.Auth/UserRevokeRole",
    RoleAdd = "/etcdserverpb.Auth/RoleAdd",
    RoleGet = "/etcdserverpb.Auth/RoleGet",
    RoleList = "/etcdserverpb.Auth/RoleList",
    RoleDelete = "/etcdserverpb.Auth/RoleDelete",
    RoleGrantPermission = "/etcdserverpb.Auth/RoleGrantPermission",
    RoleRevokePermission = "/etcdserverpb.Auth/RoleRevokePermission",
    HealthCheck = "/grpc.health.v1.Health/Check",
    HealthList = "/grpc.health.v1.Health/List",
    HealthWatch = "/grpc.health.v1.Health/Watch",
}

impl Method {
    pub fn from_path(path: &str) -> Option<Method> {
        PATHS.iter().find(|(_, known)| *known == path).map(|(method, _)| *method)
    }

    /// Whether some method of this service (`etcdserverpb.KV`) is served.
    pub(crate) fn is_service(service: &str) -> bool {
        let of = |path: &str| path[1..].rsplit_once('/').is_some_and(|(of, _)| of == service);
        PATHS.iter().any(|(_, path)| of(path))
    }

    pub fn path(self) -> &'static str {
        PATHS[self as usize].1
    }

    /// All methods, in the order of their numbers.
    pub fn all() -> impl Iterator<Item = Method> {
        PATHS.iter().map(|(method, _)| *method)
    }

    /// Whether the call can have more than one request message or more than one answer.
    pub fn is_stream(self) -> bool {
        let answers = [Method::Snapshot, Method::RangeStream, Method::Observe, Method::HealthWatch];
        self.is_client_stream() || answers.contains(&self)
    }

    /// Whether the client may send more than one message.
    pub fn is_client_stream(self) -> bool {
        matches!(self, Method::Watch | Method::LeaseKeepAlive)
    }

    /// Whether no part of the request is kept after the call. Such a request may share a buffer
    /// with other requests.
    pub fn request_ends_with_call(self) -> bool {
        matches!(self, Method::Range | Method::Put | Method::DeleteRange | Method::Txn)
    }
}

/// The part of a call's metadata that etcd reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// `hasleader: true`: the call is refused if the member knows no leader. Most streams also end
    /// when there is no leader for some time.
    pub require_leader: bool,
    /// `token`, else `authorization` without a `Bearer ` prefix.
    pub token: Option<String>,
    /// `client-api-version`; `Err` when it is not UTF-8.
    pub client_api_version: Option<Result<Arc<str>, ()>>,
    /// The user that the certificate of the connection names. It does not come from the metadata.
    pub certified_user: Option<Arc<str>>,
    /// `traceparent`, if [`Http2Options::keeps_trace_parents`](crate::http2::Http2Options) is set.
    pub trace_parent: Option<Box<TraceParent>>,
}

/// A new call. A unary call comes with its only message; a client stream comes with none.
#[derive(Clone, Debug)]
pub struct Call {
    pub stream: StreamId,
    pub method: Method,
    pub metadata: Metadata,
    /// `grpc-timeout`, counted from the arrival of the call.
    pub timeout: Option<Duration>,
    /// The request message; empty for a client stream.
    pub message: Bytes,
}

/// Events that the transport passes to the services.
#[derive(Clone, Debug)]
pub enum FromClient {
    Call(Call),
    /// The next message of a client stream.
    Message {
        stream: StreamId,
        message: Bytes,
    },
    /// The client sends no more messages. etcd leaves such a stream open.
    HalfClosed {
        stream: StreamId,
    },
    /// The client has cancelled the call or disconnected, or the deadline has passed. Nobody waits
    /// for an answer.
    Cancelled {
        stream: StreamId,
    },
    /// The stream can take messages again, after the transport had reported
    /// [`Taken::Full`](crate::http2::Taken::Full).
    Writable {
        stream: StreamId,
    },
}

/// Replies that the services pass to the transport.
#[derive(Clone, Debug)]
pub enum Reply {
    /// A message. With `last`, the status OK follows, so one such reply is a complete unary answer.
    Message {
        stream: StreamId,
        message: Payload,
        /// Whether the call ends after this message.
        last: bool,
    },
    /// The next bytes of a long message. No other message of the call comes between its parts.
    Part {
        stream: StreamId,
        part: Payload,
        /// The number of bytes of the message that follow in later parts.
        rest: usize,
        /// Whether the call ends after this part. Then `rest` is 0.
        last: bool,
    },
    End {
        stream: StreamId,
        status: GrpcStatus,
    },
}

/// gRPC status codes, with gRPC's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Code {
    Ok = 0,
    Canceled = 1,
    /// An error that no other code fits. etcd also uses it for some errors that have a better code.
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    /// The member or the cluster is not in a state that allows this.
    FailedPrecondition = 9,
    /// A value is outside the valid range, such as a compacted revision.
    OutOfRange = 11,
    Unimplemented = 12,
    /// The server has failed, or the message is malformed.
    Internal = 13,
    /// The member cannot serve the call now. The client may retry, perhaps on another member.
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcStatus {
    pub code: Code,
    /// The text of the error. etcd's clients compare it.
    pub message: String,
}
