//! Tests Raft's messages and the JSON of members.

use bytes::Bytes;
use holdfast_core::api::membership::{Membership, Version};
use holdfast_core::id::{Index, MemberId, Position, Term};
use holdfast_core::message::{RaftKind, RaftMessage};
use holdfast_core::store::Cause;
use holdfast_etcd_peer::members;
use holdfast_etcd_peer::message::{Inbound, to_etcd};
use holdfast_etcd_peer::raftpb::{APPEND, CONF_CHANGE, Entry, Message, NORMAL, PROPOSE};
use serde_json::{Value, json};

use crate::{FLAGS, RELEASE, hex};

const ETCD: MemberId = MemberId(0xf560_13d4_2fb0_796b);
const OWN: MemberId = MemberId(0x844a_bf02_14ef_e27d);

/// Decodes a message from `ETCD` to `OWN`. `rest` has its further fields in hexadecimal.
fn vector(kind: u8, rest: &str) -> Message {
    let text = format!("08{kind:02x} 10fdc4bfa7a1e0afa58401 18ebf2c1fdc2fa84b0f501 {rest}");
    Message::read(hex(&text)).expect("it is sound")
}

fn translate(message: Message) -> Result<RaftMessage, Cause> {
    Inbound::new(FLAGS).translate(message, RELEASE)
}

#[test]
fn the_messages_of_etcd_are_translated_in_both_directions() {
    let plain = |kind, term| RaftMessage::new(kind, ETCD, OWN, Term(term));
    let accepted = RaftMessage { log: Position::new(11, 0), ..plain(RaftKind::AppendResponse, 3) };
    let refused = RaftMessage { reject: true, reject_hint: Index(9), ..accepted.clone() };
    let cases = [
        (vector(8, "2002 4000"), plain(RaftKind::Heartbeat, 2)),
        (vector(14, "2002"), plain(RaftKind::TimeoutNow, 2)),
        (vector(6, "2003"), plain(RaftKind::RequestVoteResponse, 3)),
        (vector(4, "2003 300b"), accepted),
        (vector(4, "2003 300b 5001 5809"), refused),
        (vector(5, "2003"), plain(RaftKind::RequestVote, 3)),
        (vector(13, "2003"), plain(RaftKind::TransferLeader, 3)),
        (vector(17, "2003"), plain(RaftKind::RequestPreVote, 3)),
        (vector(18, "2003"), plain(RaftKind::RequestPreVoteResponse, 3)),
    ];
    for (theirs, ours) in cases {
        assert_eq!(to_etcd(&ours).as_ref(), Ok(&theirs));
        assert_eq!(translate(theirs), Ok(ours));
    }
    let put = "3a1f 1002 1807 2219 220a0a03666f6f1203626172 a2060a08859aa2cbc7d4e8b579";
    let append = vector(3, &format!("2002 2802 3006 {put} 4006"));
    let ours = translate(append.clone()).expect("etcd has sent it");
    assert_eq!(
        (ours.log, ours.entries[0].at, ours.commit),
        (Position::new(6, 2), Position::new(7, 2), Index(6))
    );
    assert_eq!(to_etcd(&ours), Ok(append));
}

#[test]
fn zeros_and_an_empty_snapshot_are_read_like_missing_fields() {
    let of_3_6 = vector(8, "2002 2800 3000 4000 4a00 5000 5800 6800");
    assert_eq!(translate(of_3_6), translate(vector(8, "2002")));
}

#[test]
fn the_answer_to_a_heartbeat_has_its_context_and_no_commit_index() {
    let beat = translate(vector(8, "2002 4005 6208 0100000000000000")).expect("it is sound");
    let answer = RaftMessage { kind: RaftKind::HeartbeatResponse, ..beat };
    assert_eq!(to_etcd(&answer), Ok(vector(9, "2002 6208 0100000000000000")));
}

#[test]
fn each_read_of_etcd_gets_a_new_context_and_is_answered_with_its_own_id() {
    let (id, mut inbound) = ("3a0a 2208796ba2a479688d0a", Inbound::new(FLAGS));
    let reads = [(); 2].map(|()| inbound.translate(vector(15, id), RELEASE).expect("it is sound"));
    assert_ne!(reads[0].entries, reads[1].entries);
    for read in reads {
        let answer =
            RaftMessage { kind: RaftKind::ReadIndexResponse, log: Position::new(9, 0), ..read };
        assert_eq!(to_etcd(&answer), Ok(vector(16, &format!("3009 {id}"))));
    }
}

#[test]
fn a_read_of_holdfast_keeps_its_context() {
    let context = format!("3a1a 2218 {}", "0123456789abcdef".repeat(3));
    let answer = translate(vector(16, &context)).expect("it is sound");
    let read = RaftMessage { kind: RaftKind::ReadIndex, ..answer };
    assert_eq!(to_etcd(&read), Ok(vector(15, &context)));
}

#[test]
fn messages_that_no_etcd_sends_are_refused() {
    let local = [0, 1, 7, 10, 11, 12, 19, 23].map(|kind| vector(kind, ""));
    let odd = [
        vector(8, "3a00"),
        vector(15, "3a03 220101"),
        // The entry leaves a gap, has a lower term, or follows the highest index.
        vector(3, "2002 2802 3006 3a04 1002 1808"),
        vector(3, "2002 2802 3006 3a04 1001 1807"),
        vector(3, "2002 2802 30ffffffffffffffffff01 3a04 1002 1800"),
    ];
    for message in local.into_iter().chain(odd) {
        assert!(translate(message.clone()).is_err(), "{message:?}");
    }
}

#[test]
fn only_small_proposals_of_commands_are_joined() {
    let proposal = |kind, bytes| {
        let entries = vec![Entry { kind, data: Bytes::from(vec![0; bytes]), ..Entry::default() }];
        Message { kind: PROPOSE, entries, ..Message::default() }
    };
    let mut first = proposal(NORMAL, 1);
    for other in [
        proposal(CONF_CHANGE, 1),
        proposal(NORMAL, 4097),
        Message { kind: APPEND, ..first.clone() },
    ] {
        assert_eq!(first.join(other.clone()), Some(other));
    }
    let left = (0..300).filter_map(|_| first.join(proposal(NORMAL, 1))).count();
    assert_eq!((first.entries.len(), left), (256, 45));
}

#[test]
fn the_ids_of_members_are_exact_and_have_no_leading_zeros() {
    let page = br#"[{"id":161,"peerURLs":["http://p"],"name":"m2","clientURLs":["http://c"]},
        {"id":18446744073709551613,"peerURLs":null,"isLearner":true,"other":1}]"#;
    let listed = members::parse(page).expect("it is sound");
    assert_eq!((listed[1].id.0, listed[1].is_learner), (u64::MAX - 2, true));
    let all = listed.into_iter().map(|member| (member.id, member)).collect();
    let known = Membership { members: all, removed: [MemberId(2)].into(), ..Membership::default() };
    let parse = |text: &str| serde_json::from_str::<Value>(text).expect("it is JSON");
    let store = parse(&members::old_store(&known, Some(Version { major: 3, minor: 6 })));
    let value = |path: &str| {
        let node =
            path.split('/').skip(1).fold(&store["Root"], |node, name| &node["Children"][name]);
        assert_eq!(node["Path"], path);
        node["Value"].as_str().expect("it is a key")
    };
    assert_eq!(
        parse(value("/0/members/a1/attributes")),
        json!({ "name": "m2", "clientURLs": ["http://c"] })
    );
    assert_eq!(parse(value("/0/members/a1/raftAttributes"))["peerURLs"], json!(["http://p"]));
    assert_eq!((value("/0/removed_members/2"), value("/0/version")), ("", "3.6.0"));
    assert!(
        ["", "{}", r#"[{"id":-1}]"#].iter().all(|page| members::parse(page.as_bytes()).is_err())
    );
}
