//! Tests the translation of entries, and the encoding of entries that keep etcd's original bytes.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::api::auth::AuthOp;
use holdfast_core::api::membership::{MemberChange, Version};
use holdfast_core::api::request::{Identity, Op, Put, TakeoverOp, TxnOp};
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, codec};
use holdfast_core::id::{MemberId, Position, Revision};
use holdfast_core::machine::Machine;
use holdfast_core::store::Cause;
use holdfast_etcd_peer::entry::{from_etcd, to_etcd};
use holdfast_etcd_peer::raftpb::{self, CONF_CHANGE, ConfChange, NORMAL};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use serde_json::{Value, json};

use crate::draw::{Draw, NAMES, add, nested, own_entry, put};
use crate::replica::{Replica, command_of};
use crate::{FLAGS, RELEASE, hex};

fn translate(kind: i32, data: impl Into<Bytes>) -> Result<Entry, Cause> {
    from_etcd(&raftpb::Entry { kind, data: data.into(), ..Default::default() }, RELEASE, FLAGS)
}

/// Entries of Holdfast with every kind of operation and identity.
fn own_entries() -> Vec<Entry> {
    let (mut draw, urls) = (Draw::new(1), NAMES.map(String::from));
    let mut ops = vec![
        Op::Txn(nested(codec::TXN_DEPTH_MAX, TxnOp::Put(put("a")))),
        Op::Publish { member: MemberId(4), name: NAMES[2].into(), client_urls: urls.to_vec() },
        Op::ClusterVersion(Version::OWN),
        Op::Takeover(TakeoverOp::Switch { members: vec![MemberId(u64::MAX)] }),
    ];
    ops.extend((0..10_000).map(|_| draw.op()));
    for id in [1, u64::MAX].repeat(50) {
        ops.push(Op::Member(draw.change(MemberId(id), &urls)));
    }
    let user = |name: &'static str| Identity { user: name.into(), auth_revision: 7 };
    let identities = [Identity::SYSTEM, Identity::default(), user("root"), user(NAMES[2])];
    ops.into_iter().map(|op| own_entry(draw.pick(&identities), op)).collect()
}

fn field(number: u32, value: Vec<u8>) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &value, &mut out);
    out
}

#[test]
fn an_entry_of_holdfast_returns_with_the_same_bytes() {
    for own in own_entries() {
        let back = to_etcd(&own).and_then(|sent| from_etcd(&sent, RELEASE, FLAGS));
        assert_eq!(back.as_ref(), Ok(&own), "{:?}", command_of(&own));
    }
}

/// An unknown request or kind of entry would make every etcd panic at every start.
#[test]
fn etcd_gets_only_requests_that_it_knows() {
    let mut requests = BTreeSet::new();
    let sent = own_entries().into_iter().map(|own| to_etcd(&own).expect("it has one command"));
    for raftpb::Entry { kind, mut data, .. } in sent.filter(|it| it.kind != CONF_CHANGE) {
        let [request, header] = [(); 2].map(|()| {
            let (number, form) = decode_key(&mut data).expect("a field follows");
            skip_field(form, number, &mut data, DecodeContext::default()).expect("it is whole");
            number
        });
        assert_eq!((kind, header, data.len()), (NORMAL, 100, 0));
        requests.insert(request);
    }
    let of_auth = [1000, 1011, 1012, 1013, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204];
    assert_eq!(requests, (4..=11).chain(of_auth).chain([1300, 1301]).collect());
}

#[test]
fn an_entry_without_a_form_in_etcd_is_not_sent() {
    let own = own_entry(Identity::SYSTEM, Op::Put(put("a")));
    let data = codec::encode_entry(&vec![command_of(&own).expect("it has one"); 2]);
    assert!(to_etcd(&Entry { data, ..own }).is_err());
    let forced = Op::Member(MemberChange::ForceNew { id: MemberId(4) });
    assert!(to_etcd(&own_entry(Identity::SYSTEM, forced)).is_err());
}

/// The crate `raft` numbers member updates and learner additions differently from etcd.
#[test]
fn changes_of_members_have_the_numbers_of_etcd() {
    let (id, urls) = (MemberId(7), vec!["http://n7".to_owned()]);
    let cases = [
        (0, json!({ "id": 7, "peerURLs": urls }), add(7, false)),
        (3, json!({ "id": 7, "peerURLs": urls, "isLearner": true }), add(7, true)),
        (
            0,
            json!({ "id": 7, "peerURLs": null, "isPromote": true }),
            Op::Member(MemberChange::Promote { id }),
        ),
        (
            2,
            json!({ "id": 7, "peerURLs": urls }),
            Op::Member(MemberChange::Update { id, peer_urls: urls }),
        ),
        (1, json!({}), Op::Member(MemberChange::Remove { id })),
    ];
    for (kind, context, op) in cases {
        let change = ConfChange { id: 99, kind, member: 7, context: context.to_string().into() };
        let entry = translate(CONF_CHANGE, change.encode_to_vec()).expect("etcd writes this");
        let command = command_of(&entry).expect("it has one");
        assert_eq!(command.op, op);
        // A leader re-encodes a forwarded change.
        let anew = Entry { data: codec::encode_entry(&[command]), ..entry };
        let sent =
            ConfChange::decode(to_etcd(&anew).expect("it has a form").data).expect("it is sound");
        assert_eq!((sent.id, sent.kind, sent.member), (99, kind, 7));
        let written: Value = serde_json::from_slice(&sent.context).expect("it is JSON");
        assert!(
            context.as_object().into_iter().flatten().all(|(key, value)| written[key] == *value)
        );
    }
}

#[test]
fn a_plain_put_of_etcd_is_translated_without_keeping_the_original_bytes() {
    let data = hex("22060a01621201 32 a2060a08879aa2cbc7d4e8b579");
    let entry = translate(NORMAL, data.clone()).expect("etcd has written it");
    let (id, op) = (0x796b_a2a4_7968_8d07, Op::Put(Put { value: "2".into(), ..put("b") }));
    assert_eq!(
        entry.data,
        codec::encode_entry(&[Command::of_etcd(RELEASE, id, Identity::default(), op)])
    );
    assert_eq!(to_etcd(&entry).map(|it| it.data), Ok(data));
}

#[test]
fn the_encoding_of_an_entry_that_keeps_its_original_is_stable() {
    let original = hex("3a04 0805 1001 a20602 0807");
    let data = hex("02 0b 3a0408051001a206020807 0000000000000000 0107030000000000 07 \
        ffffffffffffffffff01 00 04 0a");
    let op = Op::Compact { revision: Revision(5) };
    let command = Command::of_etcd(RELEASE, 7, Identity::SYSTEM, op);
    assert_eq!(translate(NORMAL, original.clone()).map(|it| it.data), Ok(data.clone()));
    assert_eq!(codec::decode_entry(&data), Ok(vec![command]));
    assert_eq!((codec::original_of(&data), codec::time_of(&data)), (Some(original), None));
    assert!((1..data.len()).all(|end| codec::decode_entry(&data.slice(..end)).is_err()));
    assert!(codec::decode_entry(&[&data[..], &[0]].concat().into()).is_err());
}

#[test]
fn nesting_is_limited() {
    let request =
        |depth| field(6, (1..depth).fold(Vec::new(), |inner, _| field(2, field(4, inner))));
    for depth in [64, 65, 129, 160] {
        let command = command_of(&translate(NORMAL, request(depth)).expect("it fits"));
        assert!(matches!(command, Some(Command { op: Op::Txn(_), .. })));
    }
    [161, 5000].into_iter().for_each(|depth| assert_unreadable(NORMAL, request(depth)));
}

fn assert_unreadable(kind: i32, data: Vec<u8>) {
    let entry = translate(kind, data.clone()).expect("it is stored");
    let op = codec::translated_command(&entry.data).map(|command| command.op);
    assert_eq!((entry.data[0], op), (3, Some(Op::Takeover(TakeoverOp::Unreadable))));
    assert!(to_etcd(&entry).is_ok_and(|sent| (sent.kind, &sent.data[..]) == (kind, &data)));
}

#[test]
fn the_encoding_of_an_unreadable_entry_is_stable() {
    let data = hex("03 01 ff 0000000000000000 0107030000000000 00 ffffffffffffffffff01 00 \
        61 ffffffffffffffffff01 01 03000000");
    assert_eq!(translate(NORMAL, hex("ff")).map(|it| it.data), Ok(data));
}

#[test]
fn a_name_that_is_not_utf8_fails_to_apply_only_if_etcd_would_add_it() {
    for (kind, has_effect) in [(1100, true), (1200, true), (1101, false), (1204, false)] {
        let entry = translate(NORMAL, field(kind, field(1, vec![0xff]))).expect("it is stored");
        let (mut store, command) =
            (Replica::mixed().store, command_of(&entry).expect("it has one"));
        let mut machine = Machine::load(&Default::default(), &store);
        let applied =
            machine.apply(Position::new(1, 1), &command, &mut store, &mut Default::default());
        assert_eq!(applied.is_err(), has_effect, "{kind}");
    }
}

#[test]
fn unknown_and_large_entries_are_stored_up_to_a_limit() {
    let change =
        |kind, member, context: Bytes| ConfChange { id: 1, kind, member, context }.encode_to_vec();
    assert_unreadable(NORMAL, field(50, Vec::new()));
    assert_unreadable(NORMAL, field(100, Vec::new()));
    assert_unreadable(NORMAL, field(1300, field(1, b"3.7".into())));
    assert_unreadable(NORMAL, field(4, field(1, vec![1; 17 << 20])));
    assert_unreadable(CONF_CHANGE, change(4, 7, "{}".into()));
    assert_unreadable(CONF_CHANGE, change(0, 0, r#"{"id":0}"#.into()));
    assert_unreadable(CONF_CHANGE, change(1, 7, vec![0; 4 << 20].into()));
    let cases = [(2, Vec::new(), "unknown kind 2"), (NORMAL, vec![0; 32 << 20], "the limit is")];
    for (kind, data, wanted) in cases {
        let why = translate(kind, data).map(drop).expect_err(wanted).text;
        assert!(why.contains(wanted), "{why}");
    }
}

/// An etcd with simple tokens would make the guessable token ".7" from entry 8.
#[test]
fn a_login_for_a_jwt_is_sent_to_etcd_as_auth_status() {
    let login = AuthOp::Authenticate { user: "root".into(), token: "".into(), checked: 5 };
    let mut sent =
        to_etcd(&own_entry(Identity::default(), Op::Auth(login))).expect("it has a form");
    assert_eq!(decode_key(&mut sent.data).expect("a field follows").0, 1013);
}
