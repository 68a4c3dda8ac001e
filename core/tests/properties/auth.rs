//! Compares users and permissions with the model of etcd.
//!
//! The tests try every call with every kind of permission and identity, and random sequences of
//! Auth calls.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, AuthReply, Permission, PermissionType, Secret};
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::AnswerBody;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, Identity, KeyRange, Op, Put, Range,
    RangeEnd, Txn, TxnOp,
};
use holdfast_core::api::response::{AlarmKind, Body};
use holdfast_core::id::{Index, LeaseId, MemberId, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine::guard::{Act, Guard};
use holdfast_core::machine::{auth_state, lease_keys, leases};
use holdfast_core::store::View;
use holdfast_model::Model;
use holdfast_model::auth::Access;
use proptest::prelude::*;

use crate::member::Member;

/// A request that does not go through the log. The numbers are ids of leases.
#[derive(Clone, Debug)]
enum Look {
    Range(KeyRange),
    Txn(Txn),
    Renew(i64),
    LeaseKeys(i64),
    AllLeases,
    Identified,
    Admin,
}

/// A state machine and its model, which get the same commands.
struct Pair {
    member: Member,
    model: Model,
}

impl Pair {
    fn new() -> Pair {
        Pair { member: Member::new(Limits::default()), model: Model::default() }
    }

    /// Makes an Auth call on the state machine and on the model, and asserts that they agree.
    fn call(&mut self, who: &Identity, op: AuthOp) {
        let op = Op::Auth(op);
        let ours = self.member.apply_as(who, &op).result.map(|body| match body {
            Body::Auth(reply) => without_token(reply),
            body => panic!("an Auth call answers {body:?}"),
        });
        let theirs = self.model.apply_at(Index(self.member.index), who, &op).verdict.clone();
        let theirs = theirs.map(|(_, body)| match body {
            AnswerBody::Auth(reply) => without_token(reply),
            body => panic!("the model answers an Auth call with {body:?}"),
        });
        assert_eq!(ours, theirs, "{op:?} of {who:?}");
        let (state, users) = (auth_state(&self.member.store), self.model.users());
        assert_eq!((state.enabled, state.revision), (users.enabled(), users.revision()));
    }

    /// Applies an operation of the cluster itself to the state machine and to the model.
    fn system(&mut self, op: Op) {
        let applied = self.member.apply_as(&Identity::SYSTEM, &op);
        applied.result.expect("the cluster may do everything");
        assert!(self.model.apply(&op).verdict.is_ok(), "{op:?}");
    }

    fn user(&self, name: &str, back: u64) -> Identity {
        let user = Bytes::copy_from_slice(name.as_bytes());
        Identity { user, auth_revision: self.model.users().revision() - back }
    }

    /// Asserts that the state machine denies permission for an operation exactly when the model
    /// does, and with the same error. Returns whether the operation is allowed.
    fn agree_on(&self, who: &Identity, op: &Op) -> bool {
        let decided = self.model.permit(who, op);
        let store = &self.member.store;
        let mut guard = Guard::load(store);
        assert_eq!(guard.permit(store, who, Act::Op(op)), decided, "{op:?} of {who:?}");
        let mut after = self.member.clone();
        let result = after.apply_as(who, op).result;
        if let Err(refusal) = decided {
            assert_eq!(result, Err(refusal), "{op:?} of {who:?}");
            assert_eq!(after.hash(), self.member.hash(), "a refusal changes nothing");
        } else {
            let login = matches!(op, Op::Auth(AuthOp::Authenticate { .. }));
            let old = result == Err(Rejection::AuthOldRevision) && !login;
            let denied = result == Err(Rejection::PermissionDenied);
            assert!(!old && !denied, "{op:?} of {who:?}");
        }
        decided.is_ok()
    }

    fn agree_on_look(&self, who: &Identity, look: &Look) -> bool {
        let decided = self.decision_of_model(who, look);
        let store = &self.member.store;
        let mut guard = Guard::load(store);
        let ours = match look {
            Look::Range(keys) => guard.permit(store, who, Act::Range(keys)),
            Look::Txn(txn) => guard.permit(store, who, Act::Txn(txn)),
            Look::Renew(id) => guard.permit(store, who, Act::LeaseKeepAlive(LeaseId(*id))),
            Look::LeaseKeys(id) => self.read_leases(&mut guard, who, &[LeaseId(*id)]),
            Look::AllLeases => {
                let all: Vec<LeaseId> = leases(store).iter().map(|(id, _)| *id).collect();
                self.read_leases(&mut guard, who, &all)
            }
            Look::Identified => guard.permit(store, who, Act::Identified),
            Look::Admin => guard.permit(store, who, Act::Admin),
        };
        assert_eq!(ours, decided, "{look:?} of {who:?}");
        decided.is_ok()
    }

    fn decision_of_model(&self, who: &Identity, look: &Look) -> Result<(), Rejection> {
        let (model, users) = (&self.model, self.model.users());
        let attached = |id| model.lease_keys(id);
        match look {
            Look::Range(keys) => users.permit(who, Access::Range(keys)),
            Look::Txn(txn) => users.permit(who, Access::Txn(txn)),
            Look::Renew(id) => users.permit(who, Access::RenewLease(&attached(*id))),
            Look::LeaseKeys(id) => users.permit(who, Access::ListLeases(&attached(*id))),
            Look::AllLeases => {
                let all: Vec<Bytes> = model.leases().keys().copied().flat_map(attached).collect();
                users.permit(who, Access::ListLeases(&all))
            }
            Look::Identified => users.permit(who, Access::AnyUser),
            Look::Admin => users.permit(who, Access::Root),
        }
    }

    fn read_leases(
        &self,
        guard: &mut Guard,
        who: &Identity,
        ids: &[LeaseId],
    ) -> Result<(), Rejection> {
        let store = &self.member.store;
        guard.permit(store, who, Act::Identified)?;
        let Some(reader) = guard.reader(store, who) else { return Ok(()) };
        let mut decision = Ok(());
        for id in ids {
            lease_keys(store, *id, &mut |key| {
                decision = decision.and_then(|()| reader.permit(key));
                ControlFlow::Continue(())
            });
        }
        decision
    }
}

/// The model leaves out how tokens are made.
fn without_token(mut reply: AuthReply) -> AuthReply {
    if let AuthReply::Authenticated { token, .. } = &mut reply {
        *token = Secret::default();
    }
    reply
}

/// Sets of permissions for bob, in all positions relative to the range `[b, d)` and the key `c`.
fn shapes() -> Vec<(&'static str, Vec<Permission>)> {
    let one = |key: &'static str, end: &'static str, kind| Permission {
        key: Bytes::from_static(key.as_bytes()),
        range_end: Bytes::from_static(end.as_bytes()),
        kind,
    };
    let mut shapes = vec![("nothing", Vec::new())];
    for kind in
        [PermissionType::READ, PermissionType::WRITE, PermissionType::READ_WRITE, PermissionType(9)]
    {
        shapes.extend([
            ("a point", vec![one("c", "", kind)]),
            ("the range", vec![one("b", "d", kind)]),
            ("two halves", vec![one("b", "c", kind), one("c", "d", kind)]),
            ("point between", vec![one("b", "c", kind), one("c", "", kind), one("c\0", "d", kind)]),
            ("a gap", vec![one("b", "c", kind), one("c\0", "d", kind)]),
            ("overlapping", vec![one("a", "c\0", kind), one("b", "f", kind)]),
            ("inside", vec![one("a", "z", kind), one("b", "c", kind)]),
            ("from b on", vec![one("b", "\0", kind)]),
            ("everything", vec![one("\0", "\0", kind)]),
            ("elsewhere", vec![one("e", "f", kind)]),
        ]);
    }
    let (read, write) = (PermissionType::READ, PermissionType::WRITE);
    shapes.extend([
        ("one each", vec![one("b", "c", read), one("c", "d", write)]),
        ("crossed", vec![one("b", "d", read), one("c", "", write)]),
    ]);
    shapes
}

fn key_ranges() -> Vec<KeyRange> {
    let range = |start: &'static str, end: RangeEnd| KeyRange { start: start.into(), end };
    let before = |end: &'static str| RangeEnd::Before(end.into());
    vec![
        range("c", RangeEnd::Single),
        range("b", before("d")),
        range("b", before("d\0")),
        range("a", before("d")),
        range("c", before("b")),
        range("e", before("b")),
        range("b", RangeEnd::Open),
        range("\0", RangeEnd::Open),
    ]
}

fn put(key: &'static str, lease: i64, prev_kv: bool) -> Put {
    Put { key: key.into(), value: "v".into(), lease: LeaseId(lease), prev_kv, ..Put::default() }
}

/// Single operations of every kind. Lease 1 has the key c, lease 2 has b and f, lease 3 has no key,
/// and lease 4 does not exist.
fn txn_ops() -> Vec<TxnOp> {
    let mut ops = Vec::new();
    for keys in key_ranges() {
        ops.push(TxnOp::Range(Range::of(keys.clone())));
        for prev_kv in [false, true] {
            ops.push(TxnOp::DeleteRange(DeleteRange { keys: keys.clone(), prev_kv }));
        }
    }
    for lease in 0..5 {
        for prev_kv in [false, true] {
            ops.push(TxnOp::Put(put("c", lease, prev_kv)));
        }
    }
    ops
}

/// The operation alone, and at each place that it can have in a transaction.
fn placed(op: &TxnOp) -> Vec<Op> {
    let txn =
        |success: Vec<TxnOp>, failure: Vec<TxnOp>| Txn { compares: Vec::new(), success, failure };
    let nested = |txn: Txn| TxnOp::Txn(Box::new(txn));
    let alone = match op.clone() {
        TxnOp::Put(put) => Some(Op::Put(put)),
        TxnOp::DeleteRange(delete) => Some(Op::DeleteRange(delete)),
        TxnOp::Range(_) | TxnOp::Txn(_) => None,
    };
    let op = || vec![op.clone()];
    let places = [
        txn(op(), Vec::new()),
        txn(Vec::new(), op()),
        txn(vec![nested(txn(op(), Vec::new()))], Vec::new()),
        txn(vec![nested(txn(Vec::new(), op()))], Vec::new()),
        txn(Vec::new(), vec![nested(txn(vec![nested(txn(op(), Vec::new()))], Vec::new()))]),
    ];
    alone.into_iter().chain(places.map(Op::Txn)).collect()
}

fn compares() -> Vec<Op> {
    let compare = |keys: KeyRange| Compare {
        keys,
        result: CompareResult::Equal,
        target: CompareTarget::Version(0),
    };
    let txn = |keys: KeyRange| Txn { compares: vec![compare(keys)], ..Txn::default() };
    let ranges = key_ranges().into_iter();
    let both = ranges.flat_map(|keys| {
        let deep = Txn { failure: vec![TxnOp::Txn(Box::new(txn(keys.clone())))], ..Txn::default() };
        [Op::Txn(txn(keys)), Op::Txn(deep)]
    });
    both.collect()
}

fn auth_calls() -> Vec<AuthOp> {
    let name = |name: &str| name.to_owned();
    let mut calls = vec![
        AuthOp::Enable,
        AuthOp::Disable,
        AuthOp::Status,
        AuthOp::UserList,
        AuthOp::RoleList,
        AuthOp::UserAdd { name: name("new"), password: Secret::default(), no_password: false },
        AuthOp::RoleAdd { name: name("new") },
        AuthOp::Authenticate { user: name("bob"), token: "t".into(), checked: 1 },
        AuthOp::UserGrantRole { user: name("bob"), role: name("root") },
        AuthOp::UserRevokeRole { user: name("bob"), role: name("one") },
        AuthOp::UserDelete { name: name("bob") },
        AuthOp::RoleDelete { name: name("one") },
        AuthOp::RoleGrantPermission { role: name("one"), permission: None },
        AuthOp::RoleRevokePermission { role: name("one"), key: "c".into(), range_end: "".into() },
        AuthOp::UserChangePassword { name: name("bob"), password: Some(Secret::default()) },
    ];
    for asked in ["bob", "root", "gone", ""] {
        calls.push(AuthOp::UserGet { name: name(asked) });
    }
    for asked in ["one", "two", "root", "gone"] {
        calls.push(AuthOp::RoleGet { name: name(asked) });
    }
    calls
}

fn member_changes() -> [MemberChange; 4] {
    let (id, peer_urls) = (MemberId(1), vec!["http://m1:2380".to_owned()]);
    [
        MemberChange::Add { id, peer_urls: peer_urls.clone(), is_learner: true, learners_max: 1 },
        MemberChange::Update { id, peer_urls },
        MemberChange::Promote { id },
        MemberChange::Remove { id },
    ]
}

fn ops() -> Vec<Op> {
    let mut ops: Vec<Op> = txn_ops().iter().flat_map(placed).collect();
    ops.extend(compares());
    ops.push(Op::Compact { revision: Revision(2) });
    ops.push(Op::LeaseGrant { id: LeaseId(9), ttl: 60 });
    ops.extend((0..5).map(|id| Op::LeaseRevoke { id: LeaseId(id) }));
    ops.push(Op::AlarmList);
    let (member, kind) = (MemberId(1), AlarmKind::NoSpace);
    ops.push(Op::Alarm(AlarmOp::List(kind)));
    ops.push(Op::Alarm(AlarmOp::Clear { member, kind }));
    let member = MemberId(1);
    ops.push(Op::Publish { member, name: "m".into(), client_urls: Vec::new() });
    ops.extend(member_changes().map(Op::Member));
    ops.extend(auth_calls().into_iter().map(Op::Auth));
    ops
}

fn looks() -> Vec<Look> {
    let mut looks: Vec<Look> = key_ranges().into_iter().map(Look::Range).collect();
    let reads = ops().into_iter().filter_map(|op| match op {
        Op::Txn(txn) if txn.is_read_only() => Some(Look::Txn(txn)),
        _ => None,
    });
    looks.extend(reads);
    for id in 0..5 {
        looks.extend([Look::Renew(id), Look::LeaseKeys(id)]);
    }
    looks.extend([Look::AllLeases, Look::Identified, Look::Admin]);
    looks
}

/// A cluster with four users: root, bob with these permissions in two roles, a user without a role,
/// and a deleted user.
fn world(permissions: &[Permission], leases: bool) -> Pair {
    let mut pair = Pair::new();
    let nobody = Identity::default();
    let name = |name: &str| name.to_owned();
    for user in ["root", "bob", "ann", "gone"] {
        let (name, password) = (name(user), Secret::default());
        pair.call(&nobody, AuthOp::UserAdd { name, password, no_password: false });
    }
    for role in ["one", "two"] {
        pair.call(&nobody, AuthOp::RoleAdd { name: name(role) });
        pair.call(&nobody, AuthOp::UserGrantRole { user: name("bob"), role: name(role) });
    }
    pair.call(&nobody, AuthOp::UserGrantRole { user: name("root"), role: name("root") });
    for (n, permission) in permissions.iter().enumerate() {
        let role = name(if n % 2 == 0 { "one" } else { "two" });
        let permission = Some(permission.clone());
        pair.call(&nobody, AuthOp::RoleGrantPermission { role, permission });
    }
    if leases {
        for id in 1..4 {
            pair.system(Op::LeaseGrant { id: LeaseId(id), ttl: 60 });
        }
        pair.system(Op::Put(put("c", 1, false)));
        pair.system(Op::Put(put("b", 2, false)));
        pair.system(Op::Put(put("f", 2, false)));
    }
    pair.call(&nobody, AuthOp::Enable);
    let root = pair.user("root", 0);
    pair.call(&root, AuthOp::UserDelete { name: name("gone") });
    pair
}

#[test]
fn every_call_is_allowed_or_refused_as_in_the_model() {
    let (ops, looks) = (ops(), looks());
    let (mut allowed, mut refused) = (0, 0);
    for (shape, permissions) in shapes() {
        let pair = world(&permissions, true);
        let callers = [
            Identity::default(),
            Identity::SYSTEM,
            pair.user("bob", 0),
            pair.user("bob", 1),
            Identity { auth_revision: 99, ..pair.user("bob", 0) },
            Identity { auth_revision: 0, ..pair.user("bob", 0) },
            pair.user("ann", 0),
            pair.user("gone", 0),
            pair.user("root", 0),
            pair.user("root", 1),
            pair.user("", 0),
        ];
        for who in &callers {
            let decided = ops.iter().map(|op| pair.agree_on(who, op));
            let looked = looks.iter().map(|look| pair.agree_on_look(who, look));
            for may in decided.chain(looked) {
                *(if may { &mut allowed } else { &mut refused }) += 1;
            }
        }
        // The store is unchanged, because all operations ran on copies of it.
        assert_eq!(pair.member.store.mark().revision, Revision(4), "{shape}");
    }
    assert!(allowed > 10_000 && refused > 10_000, "{allowed} allowed, {refused} refused");
}

#[test]
fn no_permission_is_needed_while_authentication_is_off() {
    let mut pair = world(&[], true);
    let root = pair.user("root", 0);
    pair.call(&root, AuthOp::Disable);
    for who in [Identity::default(), pair.user("bob", 0), pair.user("gone", 0)] {
        assert!(ops().iter().all(|op| pair.agree_on(&who, op)));
        assert!(looks().iter().all(|look| pair.agree_on_look(&who, look)));
    }
}

fn name() -> impl Strategy<Value = String> {
    let names = ["root", "bob", "ann", "one", "two", ""];
    (0..names.len()).prop_map(move |at| names[at].to_owned())
}

fn permission() -> impl Strategy<Value = Permission> {
    let borders = ["a", "b", "c", "c\0", "d", "e", "\0", ""];
    let border =
        move || (0..borders.len()).prop_map(move |at| Bytes::from_static(borders[at].as_bytes()));
    (border(), border(), -1..4i32).prop_map(|(key, range_end, kind)| Permission {
        key,
        range_end,
        kind: PermissionType(kind),
    })
}

fn call() -> impl Strategy<Value = AuthOp> {
    let named = name().prop_flat_map(|name| {
        let each = name.clone();
        prop_oneof![
            4 => any::<bool>().prop_map(move |no_password| AuthOp::UserAdd {
                name: each.clone(), password: Secret::default(), no_password,
            }),
            1 => Just(AuthOp::UserGet { name: name.clone() }),
            1 => Just(AuthOp::UserDelete { name: name.clone() }),
            4 => Just(AuthOp::RoleAdd { name: name.clone() }),
            1 => Just(AuthOp::RoleGet { name: name.clone() }),
            1 => Just(AuthOp::RoleDelete { name: name.clone() }),
            1 => Just(AuthOp::UserChangePassword { name: name.clone(), password: None }),
            1 => Just(AuthOp::UserChangePassword { name, password: Some(Secret::default()) }),
        ]
    });
    let granted = (name(), name()).prop_map(|(user, role)| AuthOp::UserGrantRole { user, role });
    let revoked = (name(), name()).prop_map(|(user, role)| AuthOp::UserRevokeRole { user, role });
    let login = (name(), 1..12u64).prop_map(|(user, checked)| AuthOp::Authenticate {
        user,
        token: "t".into(),
        checked,
    });
    let grants = (name(), proptest::option::weighted(0.9, permission()))
        .prop_map(|(role, permission)| AuthOp::RoleGrantPermission { role, permission });
    let takes = (name(), permission()).prop_map(|(role, permission)| {
        let Permission { key, range_end, .. } = permission;
        AuthOp::RoleRevokePermission { role, key, range_end }
    });
    prop_oneof![
        10 => named,
        6 => granted,
        2 => revoked,
        2 => login,
        6 => grants,
        2 => takes,
        3 => Just(AuthOp::Enable),
        1 => Just(AuthOp::Disable),
        1 => Just(AuthOp::Status),
        1 => Just(AuthOp::UserList),
        1 => Just(AuthOp::RoleList),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Random calls of random users get the same answers as from the model. So do reads and writes
    /// of every user after them.
    #[test]
    fn random_auth_calls_lead_to_the_same_answers_as_in_the_model(
        calls in proptest::collection::vec((name(), 0..3u64, any::<bool>(), call()), 1..60),
        asked in permission(),
    ) {
        let mut pair = Pair::new();
        for (caller, back, system, op) in calls {
            let revision = pair.model.users().revision().saturating_sub(back / 2);
            let who = match system {
                true => Identity::SYSTEM,
                false => Identity { user: caller.into(), auth_revision: revision },
            };
            pair.call(&who, op);
        }
        let keys = KeyRange::from_wire(asked.key, asked.range_end);
        for caller in ["root", "bob", "ann", "one", ""] {
            let who = pair.user(caller, 0);
            pair.agree_on_look(&who, &Look::Range(keys.clone()));
            pair.agree_on(&who, &Op::DeleteRange(DeleteRange { keys: keys.clone(), prev_kv: true }));
        }
        // The cached permissions must equal those that are loaded afresh.
        let mut again = pair.member.clone();
        again.restart();
        let who = pair.user("bob", 0);
        let op = Op::DeleteRange(DeleteRange { keys, prev_kv: false });
        prop_assert_eq!(pair.member.apply_as(&who, &op).result, again.apply_as(&who, &op).result);
    }
}
