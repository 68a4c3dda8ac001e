//! Generates calls of gRPC's health service, messages that cannot be decoded, and calls of methods
//! that do not exist.

use super::Draw;
use crate::twin::script::step::Step;

/// Bytes that end too early, or are not protobuf at all.
const GARBAGE: [&str; 6] = ["\\377", "\\012\\005a", "\\012", "\\007", "\\000", "\\010\\200"];

const METHODS: [&str; 14] = [
    "KV.Range",
    "KV.Put",
    "KV.Txn",
    "KV.DeleteRange",
    "KV.Compact",
    "Lease.LeaseGrant",
    "Lease.LeaseTimeToLive",
    "Cluster.MemberAdd",
    "Maintenance.Alarm",
    "Maintenance.HashKV",
    "Auth.UserAdd",
    "Auth.Authenticate",
    "Lock.Lock",
    "Election.Proclaim",
];

const NOWHERE: [&str; 5] = [
    "/etcdserverpb.KV/Nothing",
    "/etcdserverpb.Nothing/Range",
    "/Nothing/Nothing",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/etcdserverpb.Lease/LeaseCheckpoint",
];

/// Generates at least one step.
pub(super) fn steps(draw: &mut Draw) -> Vec<Step> {
    let service = draw.pick(&["", "etcd", "etcdserverpb.KV", "grpc.health.v1.Health"]);
    let named = format!("service:\"{service}\"");
    match draw.below(100) {
        0..25 => vec![Step::call("Health.Check", named)],
        25..35 => vec![Step::call("Health.List", "")],
        35..55 => Step::briefly("h1", "Health.Watch", named),
        55..80 => {
            let text = format!("raw {}", draw.pick(&GARBAGE));
            vec![Step::call(draw.pick(&METHODS), text)]
        }
        80..90 => vec![Step::call(draw.pick(&NOWHERE), "")],
        _ => {
            let method = draw.pick(&["Watch.Watch", "Lease.LeaseKeepAlive"]);
            Step::briefly("g1", method, format!("raw {}", draw.pick(&GARBAGE)))
        }
    }
}
