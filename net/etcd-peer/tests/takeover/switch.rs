//! Tests the metadata row that marks a cluster as founded by etcd, the rules that depend on etcd's
//! release, and the switch to Holdfast's own log.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::auth::{AuthOp, PermissionType};
use holdfast_core::api::membership::{MemberChange, Version};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, KeyRange, Op, Put, Range, TakeoverOp, TxnOp};
use holdfast_core::api::response::AlarmKind;
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, codec};
use holdfast_core::id::{ClusterId, Index, MemberId};
use holdfast_core::machine::{self, applied_digest};
use holdfast_core::message::Transfer;
use holdfast_core::store::{Table, View};
use holdfast_core::takeover::{Mixed, Release, switched_at};
use holdfast_etcd_peer::{entry, raftpb};
use holdfast_etcdfile::Database;
use holdfast_member::takeover::Imported;
use holdfast_storage::disk::MemoryDisk;
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions, Import};

use crate::draw::{Draw, add, grant, nested, own_entry, put, txn, user_with_role};
use crate::replica::Replica;
use crate::{FLAGS, RELEASE, hex};

/// Applies the switch to Holdfast's log to two states at the same entry: one replayed from etcd's
/// log, and one imported from etcd's database. They must be equal from then on.
pub(crate) fn compare_with_import(mut replayed: Replica, database: &[u8], release: Release) {
    let mut imported = Replica::of(import(&replayed, database, release));
    let ids = machine::members(&replayed.store).iter().map(|member| member.id).collect();
    let mut draw = Draw { revision: replayed.store.mark().revision.0, ..Draw::new(1) };
    for op in [Op::Takeover(TakeoverOp::Switch { members: ids })]
        .into_iter()
        .chain((0..300).map(|_| draw.op()))
    {
        assert_eq!(replayed.run(op.clone()).result.err(), imported.run(op).result.err());
        assert_eq!(rows(&replayed.store), rows(&imported.store));
        assert_eq!(replayed.hash(), imported.hash());
        let digest = applied_digest(&replayed.store).expect("the switch begins the digest");
        assert_eq!(applied_digest(&imported.store), Some(digest));
    }
}

fn import(replayed: &Replica, database: &[u8], release: Release) -> Engine {
    let state = Database::open(database).and_then(|it| it.state()).expect("etcd has written it");
    let members =
        state.conf_state.map(|it| raftpb::ConfState { voters: it.voters, learners: it.learners });
    let at = replayed.store.mark().applied;
    let metadata = Some(raftpb::Metadata { members, index: at.index.0, term: at.term.0 });
    let snapshot = Some(raftpb::Snapshot { data: Bytes::new(), metadata });
    let message = raftpb::Message { term: at.term.0, snapshot, ..Default::default() };
    let disk = Arc::new(MemoryDisk::from_image(Default::default()));
    let identity = EngineIdentity { cluster: ClusterId(1), member: MemberId(4) };
    let store = Import::new(disk.clone(), identity, EngineOptions::default()).expect("it is empty");
    // Splits the data into many value files, as in a large database. A receiver accepts them only
    // in the manifest's order.
    let imported =
        Imported::new(&message, release, &database, store.with_files_of(1), disk.clone());
    let mut engine =
        Engine::open(disk, identity, EngineOptions::default()).expect("the import is complete");
    let mut sent = Vec::new();
    assert!(engine.ship(MemberId(5), &engine.checkpoint().0, at.term, &mut sent));
    let Transfer::Offer { number, files, .. } = &sent[0].1 else { panic!("an offer comes first") };
    assert!(files.len() > 4, "there are several value files");
    assert_eq!(imported.expect("it is sound").offer(*number), sent[0].1);
    engine
}

/// The rows of all tables. Counts of bytes are left out, because etcd's database lacks the
/// compacted revisions.
fn rows(view: &dyn View) -> Vec<(Table, Bytes, Bytes)> {
    let mut rows = Vec::new();
    for table in Table::ALL {
        view.table_scan(table, b"", &mut |key, value| {
            if key != b"ledger" && !key.starts_with(b"garbage/") {
                rows.push((table, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            }
            ControlFlow::Continue(())
        });
    }
    rows
}

/// The state of a cluster that etcd has founded, with the voters 4 and 5, and the learner 6.
fn three_members() -> Replica {
    let mut replica = Replica::mixed();
    for id in 4..=6 {
        replica.run(add(id, id == 6)).result.expect("it is new");
    }
    replica
}

fn switch(ids: &[u64]) -> Op {
    Op::Takeover(TakeoverOp::Switch { members: ids.iter().copied().map(MemberId).collect() })
}

fn sent_by(release: Release, identity: Identity, op: Op) -> Entry {
    let data = codec::encode_entry(&[Command::of_etcd(release, 7, identity, op)]);
    Entry { data, ..own_entry(Identity::SYSTEM, Op::AlarmList) }
}

#[test]
fn the_encoding_of_the_metadata_row_of_a_mixed_cluster_is_stable() {
    let mut replica = three_members();
    let row = |replica: &Replica| replica.store.table(Table::Meta, b"etcd").expect("it is there");
    assert_eq!(row(&replica), hex("01 030600"));
    let downgrade =
        Op::Takeover(TakeoverOp::Downgrade { target: Some(Version { major: 3, minor: 6 }) });
    replica.append(sent_by(RELEASE, Identity::default(), downgrade));
    assert_eq!(row(&replica), hex("01 030701 0306"));
    replica.run(Op::Takeover(TakeoverOp::Downgrade { target: None }));
    assert_eq!(row(&replica), hex("01 030701"));
    replica.run(switch(&[4, 5, 6]));
    assert_eq!(row(&replica), hex("02 0000000000000006"));
}

#[test]
fn the_switch_is_refused_unless_it_lists_exactly_the_current_members() {
    let mut replica = three_members();
    let before = rows(&replica.store);
    for ids in [&[][..], &[4, 5], &[4, 5, 7], &[4, 5, 6, 7], &[4, 5, 6 | 1 << 32]] {
        assert_eq!(replica.run(switch(ids)).result, Err(Rejection::Unhealthy));
        assert_eq!((&rows(&replica.store), applied_digest(&replica.store)), (&before, None));
    }
}

#[test]
fn a_switched_state_never_becomes_mixed_again() {
    let mut replica = three_members();
    replica.run(switch(&[4, 5, 6]));
    let late = raftpb::Entry { data: hex("2206 0a0162 120132 a20602 0807"), ..Default::default() };
    replica.append(entry::from_etcd(&late, RELEASE, FLAGS).expect("it is a put"));
    replica.run(Op::Takeover(TakeoverOp::Downgrade { target: None }));
    replica.run(switch(&[4, 5, 6]));
    let store = &replica.store;
    assert_eq!((Mixed::of(store), switched_at(store)), (None, Some(Index(4))));
    assert_eq!(machine::initial_members(store), Some(machine::members(store)));
}

#[test]
fn the_switch_merges_the_permissions_for_one_range() {
    let mut replica = three_members();
    replica.run(Op::Auth(AuthOp::RoleAdd { name: "bob".into() }));
    for (end, kind) in [("c", 0), ("b", 1), ("b", 0)] {
        replica.run(grant("bob", "a", end, PermissionType(kind)));
    }
    replica.run(switch(&[4, 5, 6]));
    let role = machine::role(&replica.store, "bob").expect("it was added");
    let found: Vec<_> = role.permissions.iter().map(|it| (it.range_end[0], it.kind.0)).collect();
    assert_eq!(found, [(b'b', 2), (b'c', 0)]);
}

#[test]
fn force_new_cluster_also_switches_to_holdfasts_log() {
    for id in [4, 6].map(MemberId) {
        let mut replica = three_members();
        replica.run(Op::Member(MemberChange::ForceNew { id }));
        let (store, members) = (&replica.store, machine::members(&replica.store));
        assert!(matches!(&members[..], [only] if only.id == id && !only.is_learner));
        assert_eq!(machine::initial_members(store), Some(members));
        assert_eq!((switched_at(store), applied_digest(store)), (Some(Index(4)), Some(0)));
    }
}

#[test]
fn the_rules_for_transactions_follow_the_release_of_the_sender() {
    let mut replica = three_members();
    for op in ["root", "bob"].into_iter().flat_map(|name| user_with_role(name, true)) {
        replica.run(op);
    }
    replica.run(grant("bob", "a", "", PermissionType::WRITE));
    replica.run(Op::Auth(AuthOp::Enable));
    let bob = Identity { user: "bob".into(), auth_revision: 100 };
    let releases = [(6, 8), (6, 9), (6, 10), (6, 11), (6, 13), (6, 14), (7, 0), (7, 1)];
    let writes = |replica: &mut Replica, txn| {
        let op = Op::Txn(txn);
        releases.map(|(minor, patch)| {
            replica.append(sent_by(Release(3, minor, patch), bob.clone(), op.clone())).events.len()
        })
    };
    let (read, write) = (TxnOp::Range(Range::of(KeyRange::single("b"))), TxnOp::Put(put("a")));
    let swap = TxnOp::Put(Put { prev_kv: true, ..put("a") });
    assert_eq!(writes(&mut replica, nested(2, TxnOp::Put(put("b")))), [1, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(writes(&mut replica, nested(2, swap)), [1, 1, 1, 0, 0, 0, 0, 0]);
    assert_eq!(writes(&mut replica, txn(vec![read, write.clone()])), [1, 1, 1, 1, 1, 1, 0, 0]);
    replica.run(Op::Alarm(AlarmOp::Raise {
        member: MemberId(4),
        kind: AlarmKind::NoSpace,
        automatic: false,
    }));
    assert_eq!(writes(&mut replica, nested(2, write)), [1, 1, 1, 1, 1, 0, 1, 0]);
}
