//! Tests of the output formats of `--write-out`.
//!
//! Each expected text was printed by etcdctl 3.7.1 for such an answer. Only the ids of its member
//! and cluster are replaced. Commands such as `etcdctl get a -w fields` print it again.

use holdfast_cli::ctl::commands::cluster;
use holdfast_cli::ctl::commands::cluster::{Health, Status};
use holdfast_cli::ctl::commands::maintenance::Hash;
use holdfast_cli::ctl::print::{Answer, Format, Printer, simple};
use holdfast_net::proto::authpb::Permission;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::{Event, KeyValue};

pub(crate) fn header() -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { cluster_id: u64::MAX, member_id: 8, revision: 3, raft_term: 2 })
}

pub(crate) fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned().into(),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        value: value.to_owned().into(),
        lease: 0,
    }
}

pub(crate) fn shown(format: Format, answer: &Answer) -> String {
    shown_by(&Printer { format, ..Printer::default() }, answer)
}

fn shown_by(printer: &Printer, answer: &Answer) -> String {
    String::from_utf8(printer.text(answer).expect("it has this form")).expect("it is text")
}

fn json(answer: &Answer) -> String {
    shown(Format::Json, answer).trim_end().to_owned()
}

const HEADER: &str =
    r#""cluster_id":18446744073709551615,"member_id":8,"revision":3,"raft_term":2"#;

#[test]
fn keys_and_values_are_printed_on_separate_lines() {
    let kvs = vec![pair("a", "1"), pair("b", "\u{7}")];
    let answer = Answer::Get(pb::RangeResponse { header: header(), kvs, more: false, count: 2 });
    let format = Format::Simple;
    let lines = |hex, value_only| shown_by(&Printer { hex, value_only, format }, &answer);
    assert_eq!(lines(false, false), "a\n1\nb\n\u{7}\n");
    assert_eq!(lines(true, false), "\\x61\n\\x31\n\\x62\n\\x07\n");
    assert_eq!(lines(false, true), "1\n\u{7}\n");
    let pairs = r#""kvs":[{"key":"YQ==","create_revision":2,"mod_revision":3,"version":2,"value":"MQ=="},{"key":"Yg==","create_revision":2,"mod_revision":3,"version":2,"value":"Bw=="}],"count":2}"#;
    assert_eq!(json(&answer), format!("{{\"header\":{{{HEADER}}},{pairs}"));
}

#[test]
fn a_transactions_output_includes_the_answers_of_its_operations() {
    let inner = pb::ResponseHeader { revision: 3, ..pb::ResponseHeader::default() };
    let put = pb::PutResponse { header: Some(inner), prev_kv: Some(pair("a", "0")) };
    let response = pb::response_op::Response::ResponsePut(put);
    let responses = vec![pb::ResponseOp { response: Some(response) }];
    let answer = Answer::Txn(pb::TxnResponse { header: header(), succeeded: true, responses });
    assert_eq!(shown(Format::Simple, &answer), "SUCCESS\n\nOK\na\n0\n");
    let rest = r#""succeeded":true,"responses":[{"Response":{"response_put":{"header":{"revision":3},"prev_kv":{"key":"YQ==","create_revision":2,"mod_revision":3,"version":2,"value":"MA=="}}}}]}"#;
    assert_eq!(json(&answer), format!("{{\"header\":{{{HEADER}}},{rest}"));
}

#[test]
fn a_watch_answer_has_every_field() {
    let gone = KeyValue { mod_revision: 4, ..KeyValue { key: "a".into(), ..KeyValue::default() } };
    let events = vec![
        Event { r#type: 0, kv: Some(pair("a", "1")), prev_kv: None },
        Event { r#type: 1, kv: Some(gone), prev_kv: Some(pair("a", "1")) },
    ];
    let answer = pb::WatchResponse { header: header(), events, ..pb::WatchResponse::default() };
    let told = Answer::Watch(answer.clone());
    assert_eq!(shown(Format::Simple, &told), "PUT\na\n1\nDELETE\na\n1\na\n\n");
    let kv = r#"{"key":"YQ==","create_revision":2,"mod_revision":3,"version":2,"value":"MQ=="}"#;
    let expected = format!(
        r#"{{"Header":{{{HEADER}}},"Events":[{{"kv":{kv}}},{{"type":1,"kv":{{"key":"YQ==","mod_revision":4}},"prev_kv":{kv}}}],"CompactRevision":0,"Canceled":false,"Created":false,"CancelReason":""}}"#
    );
    assert_eq!(json(&told), expected);

    let compacted = pb::WatchResponse { compact_revision: 5, canceled: true, ..answer };
    let empty = pb::WatchResponse { events: vec![], header: None, ..compacted };
    let expected = r#"{"Header":null,"Events":null,"CompactRevision":5,"Canceled":true,"Created":false,"CancelReason":""}"#;
    assert_eq!(json(&Answer::Watch(empty)), expected);
}

#[test]
fn lease_answers_have_the_header_fields_at_the_top_level_of_their_json() {
    let granted = pb::LeaseGrantResponse { header: header(), id: 0x1234, ttl: 7, error: "".into() };
    let granted = Answer::Grant(granted);
    let line = "lease 0000000000001234 granted with TTL(7s)\n";
    assert_eq!(shown(Format::Simple, &granted), line);
    assert_eq!(json(&granted), format!(r#"{{{HEADER},"ID":4660,"TTL":7,"Error":""}}"#));

    let time = pb::LeaseTimeToLiveResponse {
        header: header(),
        id: 0x1234,
        ttl: 5,
        granted_ttl: 7,
        keys: vec!["a".into(), "b".into()],
    };
    let line = "lease 0000000000001234 granted with TTL(7s), remaining(5s), attached keys([a b])\n";
    let alive = Answer::TimeToLive(time.clone(), true);
    assert_eq!(shown(Format::Simple, &alive), line);
    let expected =
        format!(r#"{{{HEADER},"id":4660,"ttl":5,"granted-ttl":7,"keys":["YQ==","Yg=="]}}"#);
    assert_eq!(json(&alive), expected);
    let gone = pb::LeaseTimeToLiveResponse { ttl: -1, granted_ttl: 0, keys: vec![], ..time };
    let gone = Answer::TimeToLive(gone, true);
    assert_eq!(shown(Format::Simple, &gone), "lease 0000000000001234 already expired\n");
    let text = json(&gone);
    assert!(text.ends_with(r#""ttl":-1,"granted-ttl":0,"keys":null}"#), "{text}");

    let none = Answer::Leases(pb::LeaseLeasesResponse { header: None, leases: vec![] });
    assert_eq!(shown(Format::Simple, &none), "found 0 leases\n");
    assert_eq!(json(&none), r#"{"leases":[]}"#);
    assert_eq!(simple::lost(0x1234), "lease 0000000000001234 expired or revoked.\n");
}

#[test]
fn endpoint_status_has_sixteen_columns() {
    let answer = pb::StatusResponse {
        header: header(),
        version: "3.7.1".into(),
        db_size: 20480,
        leader: 8,
        raft_index: 9,
        raft_term: 2,
        raft_applied_index: 9,
        db_size_in_use: 16384,
        storage_version: "3.7.0".into(),
        db_size_quota: 2_147_483_648,
        downgrade_info: Some(pb::DowngradeInfo::default()),
        ..pb::StatusResponse::default()
    };
    let all = Answer::Status(vec![Status {
        endpoint: "127.0.0.1:2379".into(),
        answer,
        holdfast_version: String::new(),
    }]);
    let line = "127.0.0.1:2379, 8, 3.7.1, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true, false, 2, 9, 9, , , false\n";
    assert_eq!(shown(Format::Simple, &all), line);
    let expected = format!(
        r#"[{{"Endpoint":"127.0.0.1:2379","Status":{{"header":{{{HEADER}}},"version":"3.7.1","dbSize":20480,"leader":8,"raftIndex":9,"raftTerm":2,"raftAppliedIndex":9,"dbSizeInUse":16384,"storageVersion":"3.7.0","dbSizeQuota":2147483648,"downgradeInfo":{{}}}}}}]"#
    );
    assert_eq!(json(&all), expected);
    assert_eq!(json(&Answer::Status(Vec::new())), "null");
}

#[test]
fn a_downgrade_answer_is_printed_as_a_line_or_as_json() {
    use pb::downgrade_request::DowngradeAction;
    let answer = pb::DowngradeResponse { header: header(), version: "3.7".into() };
    let answer = Answer::Downgrade(DowngradeAction::Validate, answer);
    let line = "Downgrade validate success, cluster version 3.7\n";
    assert_eq!(shown(Format::Simple, &answer), line);
    assert_eq!(json(&answer), format!("{{\"header\":{{{HEADER}}},\"version\":\"3.7\"}}"));
}

#[test]
fn health_names_the_alarms() {
    let alarm = |alarm| pb::AlarmMember { member_id: 8, alarm };
    assert_eq!(cluster::alarm_text(&[]), "");
    let text = cluster::alarm_text(&[alarm(1), alarm(2)]);
    assert_eq!(text, "Active Alarm(s): NOSPACE CORRUPT ");
    let ill = Health { endpoint: "a:1".into(), healthy: false, took: "1ms".into(), error: text };
    let expected = r#"[{"endpoint":"a:1","health":false,"took":"1ms","error":"Active Alarm(s): NOSPACE CORRUPT "}]"#;
    assert_eq!(json(&Answer::Health(vec![ill])), expected);
}

#[test]
fn a_member_is_printed_as_a_line_or_as_a_json_object() {
    let member = pb::Member {
        id: 0xbfe1,
        name: String::new(),
        peer_ur_ls: vec!["http://a:2380".into(), "http://b:2380".into()],
        client_ur_ls: vec![],
        is_learner: true,
    };
    let header = header().map(|header| pb::ResponseHeader { revision: 0, ..header });
    let all = Answer::Members(pb::MemberListResponse { header, members: vec![member] });
    let line = "bfe1, unstarted, , http://a:2380,http://b:2380, , true\n";
    assert_eq!(shown(Format::Simple, &all), line);
    let urls = r#""peerURLs":["http://a:2380","http://b:2380"],"isLearner":true}]}"#;
    let expected = format!(
        r#"{{"header":{{"cluster_id":18446744073709551615,"member_id":8,"raft_term":2}},"members":[{{"ID":49121,{urls}"#
    );
    assert_eq!(json(&all), expected);
    let expected = format!(
        r#"{{"header":{{"cluster_id":"ffffffffffffffff","member_id":"8","raft_term":2}},"members":[{{"ID":"bfe1",{urls}"#
    );
    let hex = Printer { hex: true, format: Format::Json, value_only: false };
    assert_eq!(hex.text(&all).expect("json"), format!("{expected}\n").into_bytes());
}

/// A key-value pair whose value has control characters and invisible characters.
fn odd() -> KeyValue {
    let value = "\u{1}\u{a0}\u{ad}é\u{301}\u{200b}\u{1f600}\"\\\t\u{1b}[31m".as_bytes();
    let key = b"b\xff".as_slice().into();
    KeyValue { key, value: [value, b"\xff"].concat().into(), lease: 0x70f3, ..pair("", "") }
}

const HEADER_FIELDS: &str =
    "\"ClusterID\" : 18446744073709551615\n\"MemberID\" : 8\n\"Revision\" : 3\n\"RaftTerm\" : 2\n";

#[test]
fn the_fields_format_prints_one_named_field_per_line() {
    let kvs = vec![odd()];
    let answer = Answer::Get(pb::RangeResponse { header: header(), kvs, more: true, count: 5 });
    let pair = "\"Key\" : \"b\\xff\"\n\"CreateRevision\" : 2\n\"ModRevision\" : 3\n\"Version\" : 2\n\
                \"Value\" : \"\\x01\\u00a0\\u00adé\u{301}\\u200b\u{1f600}\\\"\\\\\\t\\x1b[31m\\xff\"\n";
    let rest = "\"Lease\" : 28915\n\"More\" : true\n\"Count\" : 5\n";
    assert_eq!(shown(Format::Fields, &answer), format!("{HEADER_FIELDS}{pair}{rest}"));
    let hex = Printer { format: Format::Fields, hex: true, value_only: false };
    let header =
        "\"ClusterID\" : ffffffffffffffff\n\"MemberID\" : 8\n\"Revision\" : 3\n\"RaftTerm\" : 2\n";
    let rest = "\"Lease\" : 00000000000070f3\n\"More\" : true\n\"Count\" : 5\n";
    assert_eq!(shown_by(&hex, &answer), format!("{header}{pair}{rest}"));
}

#[test]
fn fields_of_a_role_and_of_an_alarm_have_etcdctls_blanks() {
    let perm = Permission { perm_type: 2, key: "k\u{1}\"x".into(), range_end: "zz".into() };
    let role = pb::AuthRoleGetResponse { header: header(), perm: vec![perm] };
    let expected = format!(
        "{HEADER_FIELDS}\"PermType\" :  READWRITE\n\"Key\" : \"k\\x01\\\"x\"\n\"RangeEnd\" : \"zz\"\n"
    );
    assert_eq!(shown(Format::Fields, &Answer::Role("r".into(), role)), expected);
    let roles = vec!["a".to_owned(), "b c".to_owned()];
    let roles = Answer::Roles(pb::AuthRoleListResponse { header: header(), roles });
    let expected = format!("{HEADER_FIELDS}\"Roles\" : \"a\" \"b c\"\n");
    assert_eq!(shown(Format::Fields, &roles), expected);
    let alarms = vec![pb::AlarmMember { member_id: 8, alarm: 1 }];
    let alarms = Answer::Alarms(pb::AlarmResponse { header: header(), alarms });
    let expected = format!("{HEADER_FIELDS}\"MemberID\" : 8\n\"AlarmType\" : NOSPACE\n\n");
    assert_eq!(shown(Format::Fields, &alarms), expected);
}

#[test]
fn a_table_has_borders() {
    let hash = pb::HashKvResponse { hash: 1_018_695_295, hash_revision: 7, ..Default::default() };
    let hashes = Answer::Hashes(vec![Hash { endpoint: "127.0.0.1:2379".into(), answer: hash }]);
    let expected = "\
┌────────────────┬────────────┬───────────────┐
│    ENDPOINT    │    HASH    │ HASH REVISION │
├────────────────┼────────────┼───────────────┤
│ 127.0.0.1:2379 │ 1018695295 │             7 │
└────────────────┴────────────┴───────────────┘
";
    assert_eq!(shown(Format::Table, &hashes), expected);
    let ill = Health {
        endpoint: "127.0.0.1:1".into(),
        healthy: false,
        took: "1.000590941s".into(),
        error: "context deadline exceeded".into(),
    };
    let expected = "\
┌─────────────┬────────┬──────────────┬───────────────────────────┐
│  ENDPOINT   │ HEALTH │     TOOK     │           ERROR           │
├─────────────┼────────┼──────────────┼───────────────────────────┤
│ 127.0.0.1:1 │  false │ 1.000590941s │ context deadline exceeded │
└─────────────┴────────┴──────────────┴───────────────────────────┘
";
    assert_eq!(shown(Format::Table, &Answer::Health(vec![ill])), expected);
    let nobody = "\
┌──────────┬──────┬───────────────┐
│ ENDPOINT │ HASH │ HASH REVISION │
└──────────┴──────┴───────────────┘
";
    assert_eq!(shown(Format::Table, &Answer::Hashes(Vec::new())), nobody);
}

#[test]
fn the_protobuf_format_prints_the_servers_message() {
    let bytes = |answer: &Answer| {
        let printer = Printer { format: Format::Protobuf, ..Printer::default() };
        printer.text(answer).expect("protobuf")
    };
    let header =
        Some(pb::ResponseHeader { cluster_id: 7, member_id: 8, revision: 3, raft_term: 2 });
    let fields = b"\x08\x07\x10\x08\x18\x03\x20\x02";
    let put = Answer::Put(pb::PutResponse { header, prev_kv: None });
    assert_eq!(bytes(&put), [b"\x0a\x08", &fields[..]].concat());
    assert_eq!(bytes(&Answer::Done(Vec::new(), header)), bytes(&put));
    let lease = pb::LeaseGrantResponse { header, id: 1, ttl: 2, error: "".into() };
    assert_eq!(bytes(&Answer::Grant(lease)), fields, "only the header, and not as a field");
    let canceled = pb::WatchResponse {
        header: Some(pb::ResponseHeader::default()),
        watch_id: 5,
        canceled: true,
        cancel_reason: "x".into(),
        ..Default::default()
    };
    assert_eq!(bytes(&Answer::Watch(canceled)), b"\x0a\x00\x20\x01");
}

#[test]
fn an_unsupported_output_format_is_an_error() {
    let refused = |format, answer: &Answer| {
        let printer = Printer { format, ..Printer::default() };
        printer.text(answer).expect_err("there is no such form").to_string()
    };
    let put = Answer::Put(pb::PutResponse::default());
    assert_eq!(refused(Format::Table, &put), "Error: table not supported as output format\n");
    let users = Answer::Users(pb::AuthUserListResponse::default());
    assert_eq!(refused(Format::Fields, &users), "Error: fields not supported as output format\n");
    let health = Answer::Health(Vec::new());
    let text = "Error: protobuf not supported as output format\n";
    assert_eq!(refused(Format::Protobuf, &health), text);
}
