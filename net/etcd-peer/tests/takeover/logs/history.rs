//! Runs operations on real etcds for a recording: a case for each rule by which Holdfast applies
//! etcd's log, and then random operations.
//!
//! An operation reaches the log as a client's call, or as the proposal of a member of Holdfast. So
//! the recording also shows that etcd applies Holdfast's entries. This file predicts no outcome.

use std::collections::BTreeMap;
use std::net::TcpListener;

use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, Permission, PermissionType, ROOT, Secret};
use holdfast_core::api::membership::{MemberChange, Version};
use holdfast_core::api::request::{
    DeleteRange, Identity, KeyRange, LeaseNote, Op, Put, Range, RangeEnd, TakeoverOp, TxnOp,
};
use holdfast_core::api::response::AlarmKind;
use holdfast_core::id::{Index, LeaseId, MemberId, Revision};
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::{entry, raftpb};
use serde_json::json;

use super::odd_fields::OddFields;
use super::recorder::Recorder;
use super::{Recording, calls};
use crate::draw::{Draw, NAMES, grant, nested, own_entry, put, txn, user_with_role};
use crate::hex;

const RANDOM_OPS: usize = 1200;
const ODD_ENTRIES: usize = 400;

struct History {
    etcd: Recorder,
    draw: Draw,
    tokens: BTreeMap<&'static str, String>,
    /// Revisions at which a transaction may have deleted a key and then put it. A compaction at
    /// exactly such a revision makes etcd lose the value, and exit at the next read.
    fragile: Vec<i64>,
}

pub(super) fn record(etcd: Recorder, seed: u64) -> Recording {
    // Added members have these sockets, and never answer.
    let sockets = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
    let urls =
        sockets.each_ref().map(|it| format!("http://{}", it.local_addr().expect("it is bound")));
    let mut history =
        History { etcd, draw: Draw::new(seed), tokens: BTreeMap::new(), fragile: Vec::new() };
    history.odd_transactions();
    history.versions();
    history.users();
    history.odd_calls();
    history.leases();
    history.permissions();
    history.large_role();
    history.updated_learner(&urls);
    history.fragile.extend(2..history.revision());
    for _ in 0..RANDOM_OPS {
        let op =
            if history.draw.rng.chance(6) { history.of_members(&urls) } else { history.draw.op() };
        if history.is_comparable(&op) {
            history.send(op);
        }
    }
    history.odd_fields();
    history.etcd.finish()
}

impl History {
    fn odd_transactions(&mut self) {
        let (write, inner) = (|| TxnOp::Put(put("b")), |op| TxnOp::Txn(Box::new(nested(1, op))));
        let delete = |end| {
            TxnOp::DeleteRange(DeleteRange {
                keys: KeyRange { start: "b".into(), end },
                prev_kv: true,
            })
        };
        let read = |revision| TxnOp::Range(Range { revision, ..Range::of(KeyRange::single("b")) });
        self.ask("", Op::Txn(nested(100, write())));
        self.ask("", Op::Compact { revision: Revision(2) });
        let cases = [
            // etcd's check for duplicate keys misses these overlapping writes.
            vec![write(), delete(RangeEnd::Open)],
            vec![delete(RangeEnd::Open), write()],
            vec![inner(write()), inner(delete(RangeEnd::Single))],
            vec![read(1), write()],
            vec![write(), read(1000)],
            vec![inner(read(1)), write()],
        ];
        for ops in cases {
            self.ask("", Op::Txn(txn(ops)));
        }
        // If one revision deletes a key and then puts it, etcd's hash treats the key as deleted. That
        // changes the hash only if no other key exists. So this key is added, and never deleted.
        self.ask("", Op::Put(put("!")));
    }

    fn odd_fields(&mut self) {
        self.propose_as(Identity::SYSTEM, Op::Auth(AuthOp::Disable));
        let (fields, mut logged, mut attempts) = (OddFields::new(), 0, 0..ODD_ENTRIES * 20);
        while logged < ODD_ENTRIES {
            attempts.next().expect("etcd logs a good part of these calls");
            let (op, before) = (self.draw.op(), self.revision());
            let (is_txn, is_fit) =
                (matches!(op, Op::Txn(_)), self.is_comparable(&op) && !self.may_part(&op));
            if let Some((path, request)) = fields.call(op, &mut self.draw).filter(|_| is_fit) {
                logged += usize::from(self.etcd.call_grpc(path, request));
                self.follow_revision(before, is_txn);
            }
        }
    }

    fn versions(&mut self) {
        let own = self.etcd.release.version();
        let lower = Version { minor: own.minor - 1, ..own };
        let downgrade = |action| {
            ("maintenance/downgrade", json!({ "action": action, "version": lower.to_string() }))
        };
        self.etcd.call(&downgrade("ENABLE"), "");
        self.etcd.wait_for(|state| state.downgrade.is_some());
        self.propose("", Op::ClusterVersion(lower));
        self.etcd.call(&downgrade("CANCEL"), "");
        self.propose("", Op::ClusterVersion(own));
        self.propose("", Op::Takeover(TakeoverOp::Switch { members: vec![MemberId(4)] }));
    }

    fn users(&mut self) {
        for op in [ROOT].into_iter().chain(NAMES).flat_map(|name| user_with_role(name, false)) {
            self.ask("", op);
        }
        self.draw.password = Secret(self.etcd.state.users[0].password.clone().into());
        self.ask("", grant("bob", "a", "", PermissionType::WRITE));
        for (end, kind) in [("b", 0), ("\0", 1), ("\0", 0), ("b", 2)] {
            self.ask("", grant("eve", "a", end, PermissionType(kind)));
        }
        self.ask("", Op::Auth(AuthOp::Enable));
        if self.etcd.release < Release(3, 7, 0) {
            // A client without a user adds a role whose name is not UTF-8.
            self.etcd.propose(raftpb::Entry {
                data: hex("824b03 0a01ff a20602 0807"),
                ..Default::default()
            });
        }
    }

    /// Makes calls that make no sense, but that etcd logs.
    fn odd_calls(&mut self) {
        let (id, peer_urls) = (MemberId(0), self.etcd.state.members[0].peer_urls.clone());
        for change in [MemberChange::Remove { id }, MemberChange::Update { id, peer_urls }] {
            self.ask(ROOT, Op::Member(change.clone()));
            self.propose("", Op::Member(change));
        }
        let name = "odd";
        let calls = [
            ("auth/user/add", json!({ "name": name })),
            ("auth/user/changepw", json!({ "name": name })),
            (
                "auth/user/changepw",
                json!({ "name": name, "password": "a", "hashedPassword": "YR\n==" }),
            ),
            ("auth/user/delete", json!({ "name": name })),
            ("auth/role/grant", json!({ "name": "bob", "perm": {} })),
            ("maintenance/alarm", json!({ "action": 2, "alarm": 9 })),
        ];
        for call in calls {
            self.etcd.call(&call, &self.tokens[ROOT]);
        }
    }

    fn leases(&mut self) {
        self.ask(ROOT, Op::LeaseGrant { id: LeaseId::NONE, ttl: -1 });
        let lease = LeaseId(self.etcd.state.leases.first().map_or(1, |lease| lease.id));
        self.ask(ROOT, Op::Put(Put { lease, ..put("c") }));
        self.etcd.wait_for(|state| state.leases.is_empty());
        for id in [1, 2].map(LeaseId) {
            self.propose("", Op::LeaseGrant { id, ttl: 9000 });
        }
        let notes =
            [1, 77, 2].map(|id| LeaseNote { id: LeaseId(id), granted: Index(0), left: 8000 });
        self.propose("", Op::LeaseCheckpoint(notes.into()));
        self.ask(ROOT, Op::Put(Put { lease: LeaseId(1), ..put("c") }));
        for id in [1, 2].map(LeaseId) {
            self.propose("", Op::LeaseRevoke { id });
        }
    }

    /// bob may only write "a". Lease 1 has the key "c".
    fn permissions(&mut self) {
        let (member, kind) = (MemberId(1), AlarmKind::NoSpace);
        let read = TxnOp::Range(Range::of(KeyRange::single("c")));
        self.propose("bob", Op::Compact { revision: Revision(3) });
        self.ask("bob", Op::Txn(txn(vec![read, TxnOp::Put(put("a"))])));
        for depth in [1, 2] {
            for put in
                [put("b"), Put { prev_kv: true, ..put("a") }, Put { lease: LeaseId(1), ..put("a") }]
            {
                self.ask("bob", Op::Txn(nested(depth, TxnOp::Put(put))));
            }
            self.propose("", Op::Alarm(AlarmOp::Raise { member, kind, automatic: true }));
            self.ask(ROOT, Op::Txn(nested(depth, TxnOp::Put(put("a")))));
            self.propose("bob", Op::Alarm(AlarmOp::Clear { member, kind }));
        }
    }

    /// Grants bob many permissions with equal keys. After each grant, bob sends transactions with a
    /// range that ends before its start.
    fn large_role(&mut self) {
        let letter = |number: u64| Bytes::from(vec![b'd' + number as u8]);
        for _ in 0..70 {
            let first = self.draw.rng.below(12);
            let end = letter(first + self.draw.rng.between(1, 3));
            let range_end = self.draw.pick(&[Bytes::new(), end]);
            let kind = PermissionType(self.draw.pick(&[0, 1, 2]));
            let permission = Some(Permission { key: letter(first), range_end, kind });
            self.ask(
                ROOT,
                Op::Auth(AuthOp::RoleGrantPermission { role: "bob".into(), permission }),
            );
            for depth in [1, 1, 1, 2] {
                let start = self.draw.rng.between(1, 12);
                let end = RangeEnd::Before(letter(self.draw.rng.below(start)));
                let keys = KeyRange { start: letter(start), end };
                let op = match self.draw.rng.below(4) {
                    0 => TxnOp::Range(Range::of(keys)),
                    other => TxnOp::DeleteRange(DeleteRange { keys, prev_kv: other == 1 }),
                };
                let mut request = nested(depth, op);
                request.success.push(TxnOp::Put(put("a")));
                self.ask("bob", Op::Txn(request));
            }
        }
    }

    /// etcd before 3.6.12 lists the learner as a voter after the update.
    fn updated_learner(&mut self, urls: &[String]) {
        let (id, other) = (MemberId(7), MemberId(8));
        let add = |id, url: &String| MemberChange::Add {
            id,
            peer_urls: vec![url.clone()],
            is_learner: true,
            learners_max: 1,
        };
        self.propose("", Op::Member(add(id, &urls[0])));
        self.ask(ROOT, Op::Member(MemberChange::Update { id, peer_urls: urls[..2].to_vec() }));
        for change in [add(other, &urls[2]), MemberChange::Promote { id }] {
            self.propose("bob", Op::Member(change));
        }
    }

    /// An operation on a member that does not run. The member may be removed or unknown.
    fn of_members(&mut self, urls: &[String]) -> Op {
        let state = &self.etcd.state;
        let idle = state.members.iter().map(|it| it.id).filter(|id| !self.etcd.ids.contains(id));
        let mut ids: Vec<u64> = idle.chain(state.members_removed.last().copied()).collect();
        if !ids.is_empty() && self.draw.rng.chance(10) {
            let (member, name) = (MemberId(self.draw.pick(&ids)), self.draw.pick(&NAMES).into());
            return Op::Publish { member, name, client_urls: urls[..1].to_vec() };
        }
        ids.push(self.draw.rng.next() >> self.draw.pick(&[0, 4, 16]));
        let id = MemberId(self.draw.pick(&ids));
        Op::Member(self.draw.change(id, urls))
    }

    /// Whether etcd survives the operation, and keeps its quorum and its root user.
    fn is_comparable(&self, op: &Op) -> bool {
        let state = &self.etcd.state;
        let is_learner =
            |id: &MemberId| state.members.iter().any(|it| it.id == id.0 && it.is_learner);
        let has_room = state.members.iter().filter(|it| !it.is_learner).count() < 3;
        match op {
            Op::Compact { revision } => !self.fragile.contains(&revision.0),
            Op::Member(MemberChange::Add { is_learner: false, .. }) => has_room,
            Op::Member(MemberChange::Promote { id }) => has_room || !is_learner(id),
            Op::Auth(
                AuthOp::UserDelete { name }
                | AuthOp::RoleDelete { name }
                | AuthOp::UserRevokeRole { user: name, .. },
            ) => name != ROOT || state.auth_enabled,
            _ => true,
        }
    }

    /// Sends an operation as a random user, in a random way.
    fn send(&mut self, op: Op) {
        let is_root = self.draw.rng.chance(if matches!(op, Op::Auth(_)) { 85 } else { 35 });
        let user = if is_root { ROOT } else { self.draw.pick(&[&NAMES[..], &[""]].concat()) };
        let (before, is_txn) = (self.revision(), matches!(op, Op::Txn(_)));
        match self.draw.rng.below(20) {
            _ if matches!(op, Op::LeaseExpire { .. }) => self.propose_as(Identity::SYSTEM, op),
            0..12 if calls::of(&op).is_some() => self.ask(user, op),
            12 => self.propose_as(Identity::SYSTEM, op),
            13 => {
                let now = self.etcd.state.auth_revision;
                let auth_revision = self.draw.pick(&[0, now - 1, now + 1]);
                self.propose_as(Identity { user: user.into(), auth_revision }, op);
            }
            _ => self.propose(user, op),
        }
        self.follow_revision(before, is_txn);
    }

    fn follow_revision(&mut self, before: i64, is_txn: bool) {
        self.draw.revision = self.revision();
        self.fragile.extend((is_txn && self.revision() > before).then_some(before + 1));
    }

    fn revision(&self) -> i64 {
        self.etcd.samples.last().map_or(1, |sample| sample.revision)
    }

    /// Whether `op` could make the two etcds diverge. In etcd 3.6, a refused range in a transaction
    /// leaves the member that got the request with different data from the other member.
    fn may_part(&self, op: &Op) -> bool {
        let Op::Txn(txn) = op else { return false };
        self.etcd.release < Release(3, 7, 0)
            && txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Range(_)))
    }

    fn ask(&mut self, user: &'static str, op: Op) {
        if self.may_part(&op) {
            return self.propose(user, op);
        }
        if !self.etcd.state.auth_enabled {
            self.tokens.clear();
        } else if !user.is_empty() && !self.tokens.contains_key(user) {
            let answer = self.etcd.call(&calls::login(user), "");
            self.tokens.extend(answer["token"].as_str().map(|token| (user, token.to_owned())));
        }
        let call = calls::of(&op).expect("a client can ask for it");
        let answer = self.etcd.call(&call, self.tokens.get(user).map_or("", String::as_str));
        let error = answer["message"].as_str().unwrap_or_default();
        assert!(!error.contains("proto:") && error != "Not Found", "{call:?}: {error}");
        if error.contains("invalid auth token") {
            self.tokens.remove(user);
        }
    }

    fn propose(&mut self, user: &'static str, op: Op) {
        let auth_revision = if user.is_empty() { 0 } else { self.etcd.state.auth_revision };
        self.propose_as(Identity { user: user.into(), auth_revision }, op);
    }

    fn propose_as(&mut self, identity: Identity, op: Op) {
        self.etcd.propose(entry::to_etcd(&own_entry(identity, op)).expect("it has one command"));
    }
}
