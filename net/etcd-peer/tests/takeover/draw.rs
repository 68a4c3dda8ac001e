//! Makes operations on a few keys, leases and names. Many random ones are invalid on purpose.

use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::audit::Audit;
use holdfast_core::api::auth::{AuthOp, Permission, PermissionType, Secret};
use holdfast_core::api::membership::{MemberChange, Started, Version};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, Identity, KeyRange, LeaseNote, Op, Put,
    Range, RangeEnd, SortOrder, SortTarget, Txn, TxnOp,
};
use holdfast_core::api::response::AlarmKind;
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{Incarnation, Index, LeaseId, MemberId, Position, RequestId, Revision};
use holdfast_core::support::rng::Rng;

/// The names of users and of roles.
pub(crate) const NAMES: [&str; 3] = ["bob", "eve", "ü \"<\0/\n"];

const KEYS: [&[u8]; 5] = [b"a", b"b", b"b\0", b"c", b"\xff\xfe"];

pub(crate) struct Draw {
    pub rng: Rng,
    /// The store's revision. Random revisions are chosen near it.
    pub revision: i64,
    /// The hash of all passwords.
    pub password: Secret,
}

impl Draw {
    pub(crate) fn new(seed: u64) -> Draw {
        Draw { rng: Rng::new(seed), revision: 10, password: "hash".into() }
    }

    pub(crate) fn pick<T: Clone>(&mut self, among: &[T]) -> T {
        among[self.rng.below(among.len() as u64) as usize].clone()
    }

    /// Any operation that leaves the members and the cluster's version as they are.
    pub(crate) fn op(&mut self) -> Op {
        let (id, granted) = (self.lease(), Index(0));
        match self.rng.below(100) {
            0..17 => Op::Put(self.put(true)),
            17..21 => Op::DeleteRange(self.delete()),
            21..50 => {
                let deletes = self.rng.chance(60);
                Op::Txn(self.txn(2, deletes))
            }
            50..53 => Op::Compact { revision: Revision(self.near()) },
            53..60 => {
                Op::LeaseGrant { id, ttl: self.pick(&[9000, 9500, 9_000_000_000, 9_000_000_001]) }
            }
            60..63 => Op::LeaseRevoke { id },
            63 => Op::LeaseExpire { id, granted },
            64..66 => Op::LeaseCheckpoint(self.some(4, |draw| LeaseNote {
                id: draw.lease(),
                granted,
                left: draw.pick(&[0, 7000, 8000, 9000]),
            })),
            66..74 => Op::Alarm(self.alarm()),
            74 => self.pick(&[
                Op::AlarmList,
                Op::Audit(Audit { from: Index(3), digests: vec![7] }),
                Op::Started {
                    member: MemberId(1),
                    started: Started { birth: 5, version: Version::OWN },
                },
            ]),
            _ => Op::Auth(self.auth()),
        }
    }

    pub(crate) fn change(&mut self, id: MemberId, urls: &[String]) -> MemberChange {
        let peer_urls = vec![self.pick(urls)];
        match self.rng.below(7) {
            0..3 => MemberChange::Add {
                id,
                peer_urls,
                is_learner: self.rng.chance(70),
                learners_max: 1,
            },
            3 => MemberChange::Promote { id },
            4 => MemberChange::Update { id, peer_urls },
            _ => MemberChange::Remove { id },
        }
    }

    fn alarm(&mut self) -> AlarmOp {
        let (member, kind) = (MemberId(1), self.pick(&[AlarmKind::NoSpace, AlarmKind::Corrupt]));
        match self.rng.below(12) {
            0 => AlarmOp::Raise { member, kind, automatic: self.rng.chance(50) },
            1 => self.pick(&[AlarmOp::Nothing, AlarmOp::List(kind)]),
            _ => AlarmOp::Clear { member, kind },
        }
    }

    fn auth(&mut self) -> AuthOp {
        let [name, role] = [(); 2].map(|()| {
            let among: &[&str] = if self.rng.chance(8) { &["", "root"] } else { &NAMES };
            self.pick(among).to_owned()
        });
        let (key, password) = (self.key(), self.password.clone());
        let range_end = Bytes::from(self.pick(&["", "\0", "\0", "b"]));
        match self.rng.below(40) {
            0..3 => AuthOp::Enable,
            3 => AuthOp::Disable,
            4..8 => AuthOp::UserAdd { name, password, no_password: self.rng.chance(20) },
            8 => AuthOp::UserDelete { name },
            9..11 => AuthOp::UserChangePassword {
                name,
                password: self.rng.chance(80).then_some(password),
            },
            11..17 => AuthOp::UserGrantRole { user: name, role },
            17 => AuthOp::UserRevokeRole { user: name, role },
            18..22 => AuthOp::RoleAdd { name },
            22 => AuthOp::RoleDelete { name },
            23..26 => AuthOp::RoleRevokePermission { role, key, range_end },
            26 => AuthOp::Authenticate { user: name, token: "token".into(), checked: 5 },
            27 => self.pick(&[AuthOp::Status, AuthOp::UserList, AuthOp::RoleList]),
            28 => self.pick(&[AuthOp::UserGet { name }, AuthOp::RoleGet { name: role }]),
            _ => {
                let kind = PermissionType(self.pick(&[0, 1, 1, 2, 2, 2, 7]));
                let permission = self.rng.chance(95).then_some(Permission { key, range_end, kind });
                AuthOp::RoleGrantPermission { role, permission }
            }
        }
    }

    /// Draws a transaction. It never has both deletions and puts that keep a key's value or lease,
    /// because etcd panics if such a put follows the deletion of its key.
    fn txn(&mut self, depth: u32, deletes: bool) -> Txn {
        let op = |draw: &mut Draw| match draw.rng.below(8) {
            0 => TxnOp::Range(draw.range()),
            1 | 2 if deletes => TxnOp::DeleteRange(draw.delete()),
            3 | 4 if depth > 0 => TxnOp::Txn(Box::new(draw.txn(depth - 1, deletes))),
            _ => TxnOp::Put(draw.put(!deletes)),
        };
        Txn {
            compares: self.some(2, Draw::compare),
            success: self.some(3, op),
            failure: self.some(2, op),
        }
    }

    fn compare(&mut self) -> Compare {
        use CompareResult::{Equal, Greater, Less, NotEqual, Unknown};
        let target = match self.rng.below(6) {
            0 => CompareTarget::Version(self.pick(&[0, 1, 2])),
            1 => CompareTarget::Create(self.near()),
            2 => CompareTarget::Mod(self.near()),
            3 => CompareTarget::Value(self.value()),
            4 => CompareTarget::Lease(self.lease().0),
            _ => CompareTarget::Unknown,
        };
        Compare {
            keys: self.keys(),
            result: self.pick(&[Equal, Greater, Less, NotEqual, Unknown]),
            target,
        }
    }

    fn range(&mut self) -> Range {
        use SortTarget::{Create, Key, Mod, Value, Version};
        let [limit, mod_min, mod_max, create_min, create_max] =
            [(); 5].map(|()| self.pick(&[0, 0, 0, -1, 9]));
        let [serializable, keys_only, count_only] = [(); 3].map(|()| self.rng.chance(20));
        let order = self.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]);
        let target = self.pick(&[Key, Version, Create, Mod, Value]);
        let plain = Range { limit, revision: self.near(), order, target, ..Range::of(self.keys()) };
        let shaped = Range { serializable, keys_only, count_only, ..plain };
        Range { mod_min, mod_max, create_min, create_max, ..shaped }
    }

    fn put(&mut self, may_keep: bool) -> Put {
        let [ignore_value, ignore_lease] = [(); 2].map(|()| may_keep && self.rng.chance(12));
        let value = if ignore_value { Bytes::new() } else { self.value() };
        let lease = if ignore_lease || self.rng.chance(70) { LeaseId::NONE } else { self.lease() };
        Put {
            key: self.key(),
            value,
            lease,
            prev_kv: self.rng.chance(25),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> DeleteRange {
        DeleteRange { keys: self.keys(), prev_kv: self.rng.chance(25) }
    }

    fn keys(&mut self) -> KeyRange {
        let ends =
            [RangeEnd::Single, RangeEnd::Single, RangeEnd::Open, RangeEnd::Before(self.key())];
        KeyRange { start: self.key(), end: self.pick(&ends) }
    }

    fn key(&mut self) -> Bytes {
        self.pick(&KEYS).into()
    }

    fn value(&mut self) -> Bytes {
        self.pick(&["", "1", "22"]).into()
    }

    fn lease(&mut self) -> LeaseId {
        LeaseId(self.pick(&[1, 2, i64::MAX, -5]))
    }

    fn near(&mut self) -> i64 {
        let now = self.revision;
        self.pick(&[0, 0, -2, 1, now - 6, now - 2, now - 1, now, now + 1])
    }

    fn some<T>(&mut self, most: u64, one: impl Fn(&mut Draw) -> T) -> Vec<T> {
        (0..self.rng.below(most + 1)).map(|_| one(self)).collect()
    }
}

/// A put of the value "1".
pub(crate) fn put(key: &'static str) -> Put {
    Put { key: key.into(), value: "1".into(), ..Put::default() }
}

/// A transaction without compares.
pub(crate) fn txn(success: Vec<TxnOp>) -> Txn {
    Txn { success, ..Txn::default() }
}

/// An operation inside `depth` transactions.
pub(crate) fn nested(depth: usize, op: TxnOp) -> Txn {
    (1..depth).fold(txn(vec![op]), |inner, _| txn(vec![TxnOp::Txn(Box::new(inner))]))
}

pub(crate) fn grant(role: &str, key: &'static str, end: &'static str, kind: PermissionType) -> Op {
    let permission = Some(Permission { key: key.into(), range_end: end.into(), kind });
    Op::Auth(AuthOp::RoleGrantPermission { role: role.into(), permission })
}

/// The operations that add a user with a role of the same name.
pub(crate) fn user_with_role(name: &str, no_password: bool) -> [Op; 3] {
    let add = AuthOp::UserAdd { name: name.into(), password: Secret::default(), no_password };
    let grant = AuthOp::UserGrantRole { user: name.into(), role: name.into() };
    [add, AuthOp::RoleAdd { name: name.into() }, grant].map(Op::Auth)
}

pub(crate) fn add(id: u64, is_learner: bool) -> Op {
    let peer_urls = vec![format!("http://n{id}")];
    Op::Member(MemberChange::Add { id: MemberId(id), peer_urls, is_learner, learners_max: 1 })
}

/// The entry that a member of Holdfast proposes.
pub(crate) fn own_entry(identity: Identity, op: Op) -> Entry {
    let kind = if matches!(op, Op::Member(_)) { EntryKind::ConfChange } else { EntryKind::Normal };
    let id = RequestId { member: MemberId(4), incarnation: Incarnation(u64::MAX), sequence: 9 };
    Entry {
        at: Position::default(),
        kind,
        data: codec::encode_entry(&[Command::new(id, identity, op)]),
    }
}
