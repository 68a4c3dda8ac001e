//! Decodes the requests in etcd's log.
//!
//! ```text
//! InternalRaftRequest  ID=1 REQUEST header=100 {ID=1 username=2 auth_revision=3}
//! REQUEST              one field. Its number is the kind: 4 put, 5 delete_range, 6 txn, …
//! ```
//!
//! Before version 3.6, a member published its name with a `PUT` of etcd's v2 API. Such an entry
//! consists only of that request.
//!
//! Not handled here: entries that change the members.
//!
//! Laws: (1) as in etcd, the checks that a request has passed before it was logged are not
//! repeated; (2) requests that etcd applies without checking the user are applied in the name of
//! the cluster.
//!
//! Worked example: `22 06 0a 01 62 12 01 32` is a put of "b" to "2".

mod known_fields;

use base64::Engine as _;
use bytes::{Buf, Bytes};
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, AuthQuery, Secret};
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{Identity, LeaseNote, Op};
use holdfast_core::id::{Index, LeaseId, MemberId, Revision};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};

use super::{auth, kv, maintenance, read, txn};
use crate::call::{GrpcStatus, Method};
use crate::proto::etcdserverpb as pb;

/// The user of a request, and the operation.
pub type LoggedRequest = (Identity, Op);

/// Decodes the data of an entry. `None` if the request changes nothing that Holdfast stores.
///
/// The logs of old versions contain passwords. `hash` is called to hash them.
pub fn decode_logged(
    data: &Bytes,
    hash: &mut dyn FnMut(Secret) -> Secret,
) -> Result<Option<LoggedRequest>, String> {
    let (request, header) = split(data.clone())?;
    let Some((kind, message)) = request else { return Err("it has no request".into()) };
    let header = Header::decode(header).map_err(|cause| cause.to_string())?;
    let who = Identity { user: header.username, auth_revision: header.auth_revision };
    // Fast path for the frequent key changes: their decoder already skips nearly all fields that
    // etcd skips.
    if let PUT | DELETE_RANGE | TXN = kind
        && let Ok(op) = change(kind, &message)
    {
        return Ok(Some((who, op)));
    }
    let message =
        name_of(kind).and_then(|name| known_fields::of(name, &message)).unwrap_or(message);
    let refused = |status: GrpcStatus| status.message;
    Ok(match kind {
        OLD_API => old_request(data, message)?.map(of_cluster),
        PUT | DELETE_RANGE | TXN => Some((who, change(kind, &message).map_err(refused)?)),
        LEASE_REVOKE => {
            let request: pb::LeaseRevokeRequest = decode(message)?;
            let op = Op::LeaseRevoke { id: LeaseId(request.id) };
            // A request without a user may only revoke a lease without keys. `nobody()` has this
            // effect, because its auth revision, 1, is too old whenever authentication is enabled.
            let who = if who == Identity::default() { nobody() } else { who };
            Some((who, op))
        }
        COMPACTION..=LEASE_CHECKPOINT => of_anybody(kind, message)?.map(of_cluster),
        1000..1300 => users(kind, message, hash)?.map(|op| (who, Op::Auth(op))),
        MEMBER_ATTRIBUTES => {
            let request: MemberAttributes = decode(message)?;
            let Attributes { name, client_urls } = request.attributes.unwrap_or_default();
            Some(of_cluster(Op::Publish { member: MemberId(request.member), name, client_urls }))
        }
        // Reads change nothing, and Holdfast determines the cluster version itself.
        RANGE | 1300 | 1302 | 9900 => None,
        _ => return Err(format!("it has a request of the unknown kind {kind}")),
    })
}

const OLD_API: u32 = 2;
const RANGE: u32 = 3;
const PUT: u32 = 4;
const DELETE_RANGE: u32 = 5;
const TXN: u32 = 6;
const COMPACTION: u32 = 7;
const LEASE_GRANT: u32 = 8;
const LEASE_REVOKE: u32 = 9;
const ALARM: u32 = 10;
const LEASE_CHECKPOINT: u32 = 11;
const MEMBER_ATTRIBUTES: u32 = 1301;

/// The message name for a kind of request, if the request changes state and comes from a client.
fn name_of(kind: u32) -> Option<&'static str> {
    Some(match kind {
        PUT => "Put",
        DELETE_RANGE => "DeleteRange",
        TXN => "Txn",
        COMPACTION => "Compaction",
        LEASE_GRANT => "LeaseGrant",
        LEASE_REVOKE => "LeaseRevoke",
        ALARM => "Alarm",
        1000 => "AuthEnable",
        1011 => "AuthDisable",
        1100 => "AuthUserAdd",
        1101 => "AuthUserDelete",
        1103 => "AuthUserChangePassword",
        1104 => "AuthUserGrantRole",
        1105 => "AuthUserRevokeRole",
        1200 => "AuthRoleAdd",
        1201 => "AuthRoleDelete",
        1203 => "AuthRoleGrantPermission",
        1204 => "AuthRoleRevokePermission",
        _ => return None,
    })
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(bytes = "bytes", tag = "2")]
    username: Bytes,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct MemberAttributes {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(message, optional, tag = "2")]
    attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Message)]
struct Attributes {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    client_urls: Vec<String>,
}

/// Appends the request with which a member publishes its name and its client URLs.
pub fn encode_publication(member: MemberId, name: &str, urls: &[String], out: &mut Vec<u8>) {
    let attributes = Some(Attributes { name: name.to_owned(), client_urls: urls.to_vec() });
    let request = MemberAttributes { member: member.0, attributes };
    prost::encoding::message::encode(MEMBER_ATTRIBUTES, &request, out);
}

#[derive(Clone, PartialEq, Message)]
struct OldRequest {
    #[prost(string, tag = "2")]
    method: String,
    // Keys and values of the v2 API need not be UTF-8.
    #[prost(bytes = "vec", tag = "3")]
    path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    value: Vec<u8>,
}

/// Splits an entry into the request, with its field number, and the header.
fn split(mut data: Bytes) -> Result<(Option<(u32, Bytes)>, Bytes), String> {
    let text = |cause: DecodeError| cause.to_string();
    let (mut request, mut header) = (None, Bytes::new());
    while data.has_remaining() {
        let (number, wire_type) = decode_key(&mut data).map_err(text)?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, number, &mut data, DecodeContext::default()).map_err(text)?;
            continue;
        }
        let length = decode_varint(&mut data).map_err(text)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= data.len());
        let value = data.split_to(length.ok_or("a field is longer than its entry")?);
        match number {
            100 => header = value,
            _ if request.is_none() => request = Some((number, value)),
            _ => {}
        }
    }
    Ok((request, header))
}

fn of_cluster(op: Op) -> LoggedRequest {
    (Identity::SYSTEM, op)
}

fn nobody() -> Identity {
    Identity { user: Bytes::new(), auth_revision: 1 }
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, String> {
    M::decode(message).map_err(|cause| cause.to_string())
}

fn change(kind: u32, message: &Bytes) -> Result<Op, GrpcStatus> {
    let reader = read::Reader::new(message);
    Ok(match kind {
        PUT => Op::Put(kv::put(reader.read(read::put_request)?)?),
        DELETE_RANGE => Op::DeleteRange(kv::delete_range(reader.read(read::delete_request)?)?),
        _ => Op::Txn(txn::parsed(message, usize::MAX)?),
    })
}

/// Decodes the kinds of requests that etcd applies without checking permissions.
fn of_anybody(kind: u32, message: Bytes) -> Result<Option<Op>, String> {
    Ok(Some(match kind {
        COMPACTION => {
            let request: pb::CompactionRequest = decode(message)?;
            Op::Compact { revision: Revision(request.revision) }
        }
        LEASE_GRANT => {
            let request: pb::LeaseGrantRequest = decode(message)?;
            Op::LeaseGrant { id: LeaseId(request.id), ttl: request.ttl }
        }
        ALARM => match maintenance::decode_alarm(&message) {
            Ok(Query::Write(Write::Alarm(
                op @ (AlarmOp::Raise { .. } | AlarmOp::Clear { .. }),
            ))) => Op::Alarm(op),
            _ => return Ok(None),
        },
        _ => {
            let request: pb::LeaseCheckpointRequest = decode(message)?;
            let notes = request.checkpoints.into_iter().map(|note| LeaseNote {
                id: LeaseId(note.id),
                granted: Index(0),
                left: note.remaining_ttl,
            });
            Op::LeaseCheckpoint(notes.collect())
        }
    }))
}

fn users(
    kind: u32,
    message: Bytes,
    hash: &mut dyn FnMut(Secret) -> Secret,
) -> Result<Option<AuthOp>, String> {
    let method = match kind {
        1000 => Method::AuthEnable,
        1011 => Method::AuthDisable,
        1101 => Method::UserDelete,
        1104 => Method::UserGrantRole,
        1105 => Method::UserRevokeRole,
        1200 => Method::RoleAdd,
        1201 => Method::RoleDelete,
        1203 => Method::RoleGrantPermission,
        1204 => Method::RoleRevokePermission,
        1100 => {
            let request: pb::AuthUserAddRequest = decode(message)?;
            let no_password = request.options.is_some_and(|options| options.no_password);
            let password = stored(request.password, &request.hashed_password, hash);
            let password = if no_password { Some(Secret::default()) } else { password };
            let name = request.name;
            return Ok(password.map(|password| AuthOp::UserAdd { name, password, no_password }));
        }
        1103 => {
            let request: pb::AuthUserChangePasswordRequest = decode(message)?;
            let password = stored(request.password, &request.hashed_password, hash);
            return Ok(Some(AuthOp::UserChangePassword { name: request.name, password }));
        }
        // Auth reads and logins change nothing durable: tokens are lost when the process ends.
        1012 | 1013 | 1102 | 1106 | 1107 | 1202 => return Ok(None),
        _ => return Err(format!("it has a request of the unknown kind {kind}")),
    };
    match auth::decode_call(method, &message) {
        Some(Ok(Query::Auth(AuthQuery::Op(op)))) => Ok(Some(op)),
        Some(Err(status)) => Err(status.message),
        _ => Err(format!("it has a request of the unknown kind {kind}")),
    }
}

/// The password hash that etcd stores. `None` if the hash is damaged, in which case etcd refuses
/// the request.
fn stored(
    password: String,
    hashed: &str,
    hash: &mut dyn FnMut(Secret) -> Secret,
) -> Option<Secret> {
    if hashed.is_empty() && !password.is_empty() {
        return Some(hash(Secret(password.into())));
    }
    auth::BASE64.decode(hashed).ok().map(|hash| Secret(hash.into()))
}

/// Decodes a request of etcd's v2 API. The request is the whole entry, or the entry's first field.
fn old_request(entry: &Bytes, field: Bytes) -> Result<Option<Op>, String> {
    let is_whole = field.first().is_some_and(u8::is_ascii_uppercase);
    let request: OldRequest = decode(if is_whole { entry.clone() } else { field })?;
    let member =
        str::from_utf8(&request.path).ok().and_then(|path| path.strip_prefix("/0/members/"));
    let member = member.and_then(|path| path.strip_suffix("/attributes"));
    let (Some(member), "PUT") = (member, request.method.as_str()) else { return Ok(None) };
    let member = u64::from_str_radix(member, 16).map_err(|cause| cause.to_string())?;
    let published: Published =
        serde_json::from_slice(&request.value).map_err(|cause| cause.to_string())?;
    let client_urls = published.client_urls.unwrap_or_default();
    Ok(Some(Op::Publish { member: MemberId(member), name: published.name, client_urls }))
}

#[derive(serde::Deserialize)]
struct Published {
    #[serde(default)]
    name: String,
    #[serde(default, rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8]) -> Result<Option<LoggedRequest>, String> {
        decode_logged(&Bytes::copy_from_slice(bytes), &mut |password| {
            Secret([b"hash of ", &password.0[..]].concat().into())
        })
    }

    fn request(kind: u32, message: &impl Message, header: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::bytes::encode(kind, &message.encode_to_vec(), &mut bytes);
        prost::encoding::bytes::encode(100, &header.to_vec(), &mut bytes);
        bytes
    }

    #[test]
    fn a_logged_put_keeps_the_name_of_its_user() {
        let put = b"\x22\x06\x0a\x01b\x12\x012\xa2\x06\x07\x08\x05\x12\x03bob";
        let (who, op) = decoded(put).expect("it is sound").expect("it is a change");
        assert_eq!((&who.user[..], who.auth_revision), (&b"bob"[..], 0));
        assert!(matches!(op, Op::Put(put) if put.key == "b" && put.value == "2"));
    }

    #[test]
    fn a_v2_put_of_member_attributes_is_decoded_as_a_publication() {
        let request = OldRequest {
            method: "PUT".into(),
            path: "/0/members/a1/attributes".into(),
            value: r#"{"name":"one","clientURLs":["http://c"]}"#.into(),
        };
        let wanted = Op::Publish {
            member: MemberId(0xa1),
            name: "one".into(),
            client_urls: vec!["http://c".into()],
        };
        let bytes = [b"\x08\x07", &request.encode_to_vec()[..]].concat();
        assert_eq!(decoded(&bytes), Ok(Some((Identity::SYSTEM, wanted))));
        let sync = OldRequest { method: "SYNC".into(), ..OldRequest::default() };
        assert_eq!(decoded(&sync.encode_to_vec()), Ok(None));
        let binary = OldRequest { path: b"/1/\xff".into(), value: vec![0xff], ..request };
        assert_eq!(decoded(&binary.encode_to_vec()), Ok(None));
    }

    #[test]
    fn passwords_of_old_logs_are_hashed() {
        let add = |password: &str, hashed: &str| pb::AuthUserAddRequest {
            name: "bob".into(),
            password: password.into(),
            hashed_password: hashed.into(),
            options: None,
        };
        for (message, wanted) in [(add("x", ""), "hash of x"), (add("", "aGFzaA=="), "hash")] {
            let (_, op) =
                decoded(&request(1100, &message, b"")).expect("is sound").expect("is one");
            let password = Secret::from(wanted);
            let wanted = AuthOp::UserAdd { name: "bob".into(), password, no_password: false };
            assert_eq!(op, Op::Auth(wanted));
        }
    }

    #[test]
    fn a_lease_revocation_without_a_user_gets_an_identity_without_permissions() {
        let message = pb::LeaseRevokeRequest { id: 7 };
        let found = decoded(&request(9, &message, b"")).expect("is sound").expect("is one");
        assert_eq!(found, (nobody(), Op::LeaseRevoke { id: LeaseId(7) }));
    }

    #[test]
    fn fields_that_etcd_has_skipped_change_nothing() {
        let deep_groups = [[0x7b; 500], [0x7c; 500]].concat();
        let odd: [&[u8]; 3] = [b"\x11\x07\0\0\0\0\0\0\0", b"\x0b\x08\x09\x0c", &deep_groups];
        let plain: [(u32, &[u8]); 4] = [
            (PUT, b"\x0a\x01a"),
            (LEASE_GRANT, b"\x08\x3c"),
            (ALARM, b"\x08\x01\x18\x01"),
            (1200, b"\x0a\x01a"),
        ];
        for (kind, message) in plain {
            let with = |more: &[u8]| {
                let mut entry = Vec::new();
                prost::encoding::bytes::encode(kind, &[message, more].concat(), &mut entry);
                decoded(&entry).expect("etcd applies it").expect("it has an effect")
            };
            odd.iter().for_each(|more| assert_eq!(with(more), with(b"")));
        }
        assert!((0..2000).filter_map(name_of).all(|name| known_fields::of(name, b"").is_some()));
    }

    #[test]
    fn damaged_and_unknown_requests_are_errors() {
        for bytes in [&b""[..], b"\x08\x01", b"\x22\x09\x0a", b"\x22\x02\x0a\x05", b"\xfa\x01\x00"]
        {
            assert!(decoded(bytes).is_err(), "{bytes:?}");
        }
    }
}
