//! The routes of etcd's JSON gateway: the gRPC method of each HTTP path, and its message types.
//!
//! Not handled here: HTTP and the calls (`server/http-api/src/http/json_gateway.rs`), and the JSON format
//! ([`crate::json`]).
//!
//! Worked example: `POST /v3/kv/lease/revoke` and `POST /v3/lease/revoke` both call
//! `/etcdserverpb.Lease/LeaseRevoke`.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor};

use crate::call::Method;
use crate::proto::DESCRIPTORS;

/// The common prefix of all paths.
pub const ROOT: &str = "/v3/";

#[derive(Clone, Debug)]
pub struct Route {
    pub method: Method,
    pub request: MessageDescriptor,
    pub answer: MessageDescriptor,
    /// Whether the call can have several answers. Each is then sent as a line of its own.
    pub is_stream: bool,
}

impl Route {
    pub fn find(path: &str) -> Option<&'static Route> {
        ROUTES.get(path.strip_prefix(ROOT)?)
    }

    pub fn paths() -> impl Iterator<Item = String> {
        PATHS.iter().map(|(path, _)| format!("{ROOT}{path}"))
    }

    fn new(pool: &DescriptorPool, method: Method) -> Route {
        let found = descriptor(pool, method).expect("the .proto files have every method");
        Route {
            method,
            request: found.input(),
            answer: found.output(),
            is_stream: found.is_server_streaming(),
        }
    }
}

fn descriptor(pool: &DescriptorPool, method: Method) -> Option<MethodDescriptor> {
    let (service, name) = method.path().strip_prefix('/')?.split_once('/')?;
    pool.get_service_by_name(service)?.methods().find(|known| known.name() == name)
}

static ROUTES: LazyLock<HashMap<&'static str, Route>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("the build has written them");
    PATHS.iter().map(|(path, method)| (*path, Route::new(&pool, *method))).collect()
});

/// Some calls have two paths. RangeStream and the health service have none, as in etcd.
const PATHS: [(&str, Method); 51] = [
    ("auth/authenticate", Method::Authenticate),
    ("auth/disable", Method::AuthDisable),
    ("auth/enable", Method::AuthEnable),
    ("auth/role/add", Method::RoleAdd),
    ("auth/role/delete", Method::RoleDelete),
    ("auth/role/get", Method::RoleGet),
    ("auth/role/grant", Method::RoleGrantPermission),
    ("auth/role/list", Method::RoleList),
    ("auth/role/revoke", Method::RoleRevokePermission),
    ("auth/status", Method::AuthStatus),
    ("auth/user/add", Method::UserAdd),
    ("auth/user/changepw", Method::UserChangePassword),
    ("auth/user/delete", Method::UserDelete),
    ("auth/user/get", Method::UserGet),
    ("auth/user/grant", Method::UserGrantRole),
    ("auth/user/list", Method::UserList),
    ("auth/user/revoke", Method::UserRevokeRole),
    ("cluster/member/add", Method::MemberAdd),
    ("cluster/member/list", Method::MemberList),
    ("cluster/member/promote", Method::MemberPromote),
    ("cluster/member/remove", Method::MemberRemove),
    ("cluster/member/update", Method::MemberUpdate),
    ("election/campaign", Method::Campaign),
    ("election/leader", Method::Leader),
    ("election/observe", Method::Observe),
    ("election/proclaim", Method::Proclaim),
    ("election/resign", Method::Resign),
    ("kv/compaction", Method::Compact),
    ("kv/deleterange", Method::DeleteRange),
    ("kv/lease/leases", Method::LeaseLeases),
    ("kv/lease/revoke", Method::LeaseRevoke),
    ("kv/lease/timetolive", Method::LeaseTimeToLive),
    ("kv/put", Method::Put),
    ("kv/range", Method::Range),
    ("kv/txn", Method::Txn),
    ("lease/grant", Method::LeaseGrant),
    ("lease/keepalive", Method::LeaseKeepAlive),
    ("lease/leases", Method::LeaseLeases),
    ("lease/revoke", Method::LeaseRevoke),
    ("lease/timetolive", Method::LeaseTimeToLive),
    ("lock/lock", Method::Lock),
    ("lock/unlock", Method::Unlock),
    ("maintenance/alarm", Method::Alarm),
    ("maintenance/defragment", Method::Defragment),
    ("maintenance/downgrade", Method::Downgrade),
    ("maintenance/hash", Method::Hash),
    ("maintenance/hashkv", Method::HashKv),
    ("maintenance/snapshot", Method::Snapshot),
    ("maintenance/status", Method::Status),
    ("maintenance/transfer-leadership", Method::MoveLeader),
    ("watch", Method::Watch),
];

#[cfg(test)]
mod tests {
    use prost_reflect::ServiceDescriptor;

    use super::*;

    #[test]
    fn every_method_but_health_and_range_stream_has_a_path() {
        let routed: Vec<Method> = PATHS.iter().map(|(_, method)| *method).collect();
        let pool = DescriptorPool::decode(DESCRIPTORS).expect("the build has written them");
        let of = |service: ServiceDescriptor| -> Vec<String> {
            let name = service.full_name();
            service.methods().map(|method| format!("/{name}/{}", method.name())).collect()
        };
        let without: Vec<String> = pool
            .services()
            .flat_map(of)
            .filter(|path| Method::from_path(path).is_none_or(|method| !routed.contains(&method)))
            .collect();
        assert_eq!(
            without,
            [
                "/grpc.health.v1.Health/Check",
                "/grpc.health.v1.Health/List",
                "/grpc.health.v1.Health/Watch",
                "/etcdserverpb.KV/RangeStream",
            ]
        );
    }

    #[test]
    fn paths_are_routed_to_their_methods() {
        let streams: Vec<String> = Route::paths()
            .filter(|path| Route::find(path).expect("a path has a route").is_stream)
            .collect();
        assert_eq!(
            streams,
            [
                "/v3/election/observe",
                "/v3/lease/keepalive",
                "/v3/maintenance/snapshot",
                "/v3/watch"
            ]
        );
        let revoke = Route::find("/v3/kv/lease/revoke").expect("a second path");
        assert_eq!(revoke.method, Method::LeaseRevoke);
        assert_eq!(revoke.request.name(), "LeaseRevokeRequest");
        for path in ["/v3/kv/range/", "/v3/kv", "/v3/", "/v3beta/kv/range", "kv/range", ""] {
            assert!(Route::find(path).is_none(), "{path}");
        }
    }
}
