//! The server's methods, and which of them may be repeated.
//!
//! The methods themselves are generated from the .proto files.
//!
//! Law, as in etcd's client: a call that changes data is sent once. If its connection breaks before
//! the answer, it is unknown whether the change was made, so the caller gets an error and decides.
//! A call that only reads, or that does no harm if repeated, goes to another member.
//!
//! Worked example: if the member is killed, [`RANGE`] goes on with the next endpoint, and [`PUT`]
//! fails with the code Unavailable.

pub use holdfast_net::proto::etcdserverpb::*;

/// Whether a method may be called again if the result of the first call is unknown.
pub fn is_repeatable(path: &str) -> bool {
    REPEATABLE.contains(&path)
}

/// Whether the server should end a stream of this method when its member has no leader.
pub(crate) fn needs_leader(path: &str) -> bool {
    [WATCH.path, LEASE_KEEP_ALIVE.path].contains(&path)
}

// If a lease is granted twice, the unused one expires by itself. Revoking a lease twice does no
// harm.
const REPEATABLE: [&str; 16] = [
    RANGE.path,
    LEASE_GRANT.path,
    LEASE_REVOKE.path,
    LEASE_TIME_TO_LIVE.path,
    LEASE_LEASES.path,
    MEMBER_LIST.path,
    ALARM.path,
    STATUS.path,
    HASH_KV.path,
    MOVE_LEADER.path,
    AUTH_STATUS.path,
    USER_GET.path,
    USER_LIST.path,
    ROLE_GET.path,
    ROLE_LIST.path,
    HASH.path,
];
