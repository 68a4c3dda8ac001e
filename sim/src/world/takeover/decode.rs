//! Decodes an entry as etcd does, without Holdfast's decoders. An `Err` stands for a panic of etcd.
//!
//! The fields that Holdfast adds to an entry are skipped, so they cannot hide a wrong request.
//!
//! Worked example: `4a 02 08 05` revokes the lease 5. `62 00` has no known request, and is an `Err`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, Permission, PermissionType, Secret};
use holdfast_core::api::membership::{MemberChange, Version};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, Identity, KeyRange, Op, Put, Range,
    SortOrder, SortTarget, Txn, TxnOp,
};
use holdfast_core::api::response::AlarmKind;
use holdfast_core::id::{LeaseId, MemberId, Revision};
use holdfast_etcd_peer::raftpb::Entry;

use crate::clients::wire::protobuf::{Value, fields};

type Read<T> = Result<T, String>;

/// The operation of an entry that changes nothing.
pub(super) const NOTHING: Op = Op::Auth(AuthOp::Status);

/// The id of an entry's request, its user and its operation.
pub(super) fn entry(entry: &Entry, lease_ttl_min: i64) -> Read<(u64, Identity, Op)> {
    let all = Fields::of(&entry.data)?;
    match entry.kind {
        0 if entry.data.is_empty() => Ok((0, Identity::default(), NOTHING)),
        0 => {
            let header = all.inner(100)?;
            let who = Identity { user: header.bytes(2), auth_revision: header.int(3) as u64 };
            let (number, _) = all.0.iter().find(|it| it.0 != 100).ok_or("it has no request")?;
            Ok((header.int(1) as u64, who, request(*number, &all.inner(*number)?, lease_ttl_min)?))
        }
        1 => Ok((all.int(1) as u64, Identity::default(), Op::Member(change(&all)?))),
        other => Err(format!("it has the type {other}")),
    }
}

fn change(it: &Fields<'_>) -> Read<MemberChange> {
    let (kind, id) = (it.int(2), MemberId(it.int(3) as u64));
    let context: serde_json::Value = serde_json::from_slice(&it.bytes(4)).unwrap_or_default();
    let urls = context["peerURLs"].as_array().into_iter().flatten();
    let peer_urls = urls.filter_map(|url| url.as_str().map(str::to_owned)).collect();
    let is_learner = context["isLearner"] == true;
    Ok(match kind {
        1 => MemberChange::Remove { id },
        _ if context["id"] != id.0 => return Err(format!("it changes {id} with {context}")),
        2 => MemberChange::Update { id, peer_urls },
        0 if context["isPromote"] == true => MemberChange::Promote { id },
        0 | 3 if is_learner == (kind == 3) => {
            MemberChange::Add { id, peer_urls, is_learner, learners_max: 1 }
        }
        _ => return Err(format!("a change of the type {kind} has the context {context}")),
    })
}

fn request(number: u32, it: &Fields<'_>, lease_ttl_min: i64) -> Read<Op> {
    Ok(match number {
        4 => Op::Put(put(it)),
        5 => Op::DeleteRange(delete(it)),
        6 => Op::Txn(txn(it)?),
        7 => Op::Compact { revision: Revision(it.int(1)) },
        8 => Op::LeaseGrant { id: LeaseId(it.int(2)), ttl: it.int(1).max(lease_ttl_min) },
        9 => Op::LeaseRevoke { id: LeaseId(it.int(1)) },
        10 => {
            let member = MemberId(it.int(2) as u64);
            let kind = if it.int(3) == 1 { AlarmKind::NoSpace } else { AlarmKind::Corrupt };
            match it.int(1) {
                1 => Op::Alarm(AlarmOp::Raise { member, kind, automatic: false }),
                2 => Op::Alarm(AlarmOp::Clear { member, kind }),
                _ => NOTHING,
            }
        }
        1300 if it.text(1) == "3.7.0" => Op::ClusterVersion(Version { major: 3, minor: 7 }),
        1300 => return Err(format!("it sets the version {}", it.text(1))),
        1301 => {
            let (member, attributes) = (MemberId(it.int(1) as u64), it.inner(2)?);
            let client_urls = attributes.all(2).map(Value::text).collect::<Read<_>>()?;
            Op::Publish { member, name: attributes.text(1), client_urls }
        }
        _ => Op::Auth(auth(number, it)?),
    })
}

fn auth(number: u32, it: &Fields<'_>) -> Read<AuthOp> {
    let name = it.text(1);
    let hash = |field| STANDARD.decode(it.bytes(field)).ok().map(|hash| Secret(hash.into()));
    Ok(match number {
        1000 => AuthOp::Enable,
        1011 => AuthOp::Disable,
        1012 => AuthOp::Authenticate { user: name, token: Secret(it.bytes(3)), checked: 0 },
        1013 => AuthOp::Status,
        1100 => {
            let password = hash(4).ok_or("a hash is not base64")?;
            AuthOp::UserAdd { name, password, no_password: it.inner(3)?.flag(1) }
        }
        1101 => AuthOp::UserDelete { name },
        1103 => AuthOp::UserChangePassword { name, password: hash(3) },
        1104 => AuthOp::UserGrantRole { user: name, role: it.text(2) },
        1105 => AuthOp::UserRevokeRole { user: name, role: it.text(2) },
        1200 => AuthOp::RoleAdd { name },
        1201 => AuthOp::RoleDelete { name },
        1203 => {
            let given = it.inner(2)?;
            let kind = PermissionType(given.int(1) as i32);
            let permission = Permission { kind, key: given.bytes(2), range_end: given.bytes(3) };
            AuthOp::RoleGrantPermission { role: name, permission: Some(permission) }
        }
        1204 => {
            AuthOp::RoleRevokePermission { role: name, key: it.bytes(2), range_end: it.bytes(3) }
        }
        _ => return Err(format!("it has the unknown request {number}")),
    })
}

fn put(it: &Fields<'_>) -> Put {
    let (key, value, lease) = (it.bytes(1), it.bytes(2), LeaseId(it.int(3)));
    let [prev_kv, ignore_value, ignore_lease] = [4, 5, 6].map(|field| it.flag(field));
    Put { key, value, lease, prev_kv, ignore_value, ignore_lease }
}

fn delete(it: &Fields<'_>) -> DeleteRange {
    DeleteRange { keys: it.keys(1, 2), prev_kv: it.flag(3) }
}

fn range(it: &Fields<'_>) -> Read<Range> {
    use SortTarget::{Create, Key, Mod, Value, Version};
    let orders = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
    Ok(Range {
        keys: it.keys(1, 2),
        limit: it.int(3),
        revision: it.int(4),
        order: it.one_of(5, orders).ok_or("an order is unknown")?,
        target: it.one_of(6, [Key, Version, Create, Mod, Value]).ok_or("a target is unknown")?,
        serializable: it.flag(7),
        keys_only: it.flag(8),
        count_only: it.flag(9),
        mod_min: it.int(10),
        mod_max: it.int(11),
        create_min: it.int(12),
        create_max: it.int(13),
    })
}

fn txn(it: &Fields<'_>) -> Read<Txn> {
    let op = |value: Value<'_>| {
        let op = Fields::of(value.bytes()?)?;
        Ok(match op.0[..] {
            [(1, _)] => TxnOp::Range(range(&op.inner(1)?)?),
            [(2, _)] => TxnOp::Put(put(&op.inner(2)?)),
            [(3, _)] => TxnOp::DeleteRange(delete(&op.inner(3)?)),
            [(4, _)] => TxnOp::Txn(Box::new(txn(&op.inner(4)?)?)),
            _ => return Err("a transaction has an unknown operation".to_owned()),
        })
    };
    Ok(Txn {
        compares: it.all(1).map(compare).collect::<Read<_>>()?,
        success: it.all(2).map(op).collect::<Read<_>>()?,
        failure: it.all(3).map(op).collect::<Read<_>>()?,
    })
}

fn compare(value: Value<'_>) -> Read<Compare> {
    use CompareResult::{Equal, Greater, Less, NotEqual, Unknown};
    let it = Fields::of(value.bytes()?)?;
    let target = match it.int(2) {
        0 => CompareTarget::Version(it.int(4)),
        1 => CompareTarget::Create(it.int(5)),
        2 => CompareTarget::Mod(it.int(6)),
        3 => CompareTarget::Value(it.bytes(7)),
        4 => CompareTarget::Lease(it.int(8)),
        _ => CompareTarget::Unknown,
    };
    let result = it.one_of(1, [Equal, Greater, Less, NotEqual]).unwrap_or(Unknown);
    Ok(Compare { keys: it.keys(3, 64), result, target })
}

/// The fields of a message. A missing field is zero or empty.
struct Fields<'a>(Vec<(u32, Value<'a>)>);

impl<'a> Fields<'a> {
    fn of(message: &'a [u8]) -> Read<Fields<'a>> {
        let mut all = Vec::new();
        fields(message, |number, value| {
            all.push((number, value));
            Ok(())
        })?;
        Ok(Fields(all))
    }

    fn all(&self, field: u32) -> impl Iterator<Item = Value<'a>> {
        self.0.iter().filter(move |(number, _)| *number == field).map(|(_, value)| *value)
    }

    fn int(&self, field: u32) -> i64 {
        self.all(field).find_map(|value| value.int().ok()).unwrap_or(0)
    }

    fn flag(&self, field: u32) -> bool {
        self.int(field) != 0
    }

    fn one_of<T>(&self, field: u32, variants: impl IntoIterator<Item = T>) -> Option<T> {
        variants.into_iter().nth(self.int(field) as usize)
    }

    fn slice(&self, field: u32) -> &'a [u8] {
        self.all(field).find_map(|value| value.bytes().ok()).unwrap_or_default()
    }

    fn bytes(&self, field: u32) -> Bytes {
        Bytes::copy_from_slice(self.slice(field))
    }

    fn text(&self, field: u32) -> String {
        String::from_utf8_lossy(self.slice(field)).into_owned()
    }

    fn keys(&self, start: u32, end: u32) -> KeyRange {
        KeyRange::from_wire(self.bytes(start), self.bytes(end))
    }

    fn inner(&self, field: u32) -> Read<Fields<'a>> {
        Fields::of(self.slice(field))
    }
}
