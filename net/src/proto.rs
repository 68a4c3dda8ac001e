//! The messages and clients generated from `proto/*.proto` at build time, by package.
//!
//! Field names are those of the .proto files in snake case. `bytes` fields are [`bytes::Bytes`].
//! The server side is not generated: services answer a [`Call`](crate::call::Call).
//!
//! Worked example: `KvClient::new(channel).put(PutRequest { .. })` of
//! [`etcdserverpb`] is the call `/etcdserverpb.KV/Put`.

pub mod stub;

/// All of `proto/*.proto` as an encoded `google.protobuf.FileDescriptorSet`, for code that reads
/// messages without the generated types.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

macro_rules! package {
    ($(#[$doc:meta])* $module:ident, $file:literal) => {
        $(#[$doc])*
        #[allow(
            clippy::all,
            clippy::allow_attributes_without_reason,
            reason = "generated: which lints it meets depends on the generator"
        )]
        pub mod $module {
            include!(concat!(env!("OUT_DIR"), "/", $file, ".rs"));
        }
    };
}

package!(
    /// A stored key-value pair, and its events.
    mvccpb,
    "mvccpb"
);
package!(
    /// Users, roles and permissions as they are stored.
    authpb,
    "authpb"
);
package!(
    /// KV, Watch, Lease, Cluster, Maintenance and Auth.
    etcdserverpb,
    "etcdserverpb"
);
package!(
    /// The Lock service.
    v3lockpb,
    "v3lockpb"
);
package!(
    /// The Election service.
    v3electionpb,
    "v3electionpb"
);
package!(
    /// gRPC's own health service (package `grpc.health.v1`).
    health,
    "grpc.health.v1"
);
