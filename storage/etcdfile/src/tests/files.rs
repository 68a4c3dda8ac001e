//! Snapshots of real etcds are read, written again, and read again.
//!
//! `tests/fixtures/make` made the snapshots. It has the commands that explain the content.

use super::fixture;
use crate::{
    Alarm, AlarmKind, ConfState, Database, Error, KeyValue, Lease, Member, Permission,
    PermissionKind, Plan, RecordKey, Role, State, Sum, Summed, User, UserOptions, Writer,
    check_sum, database_bytes,
};

const VERSIONS: [&str; 4] = ["3.4", "3.5", "3.6", "3.7"];

/// The id of the member that the snapshots were taken from.
const MEMBER: u64 = 0x2e12_59d4_15f2_a040;

fn snapshot(version: &str) -> Vec<u8> {
    fixture(&format!("{version}.db"))
}

fn records(bytes: &[u8], from: i64) -> Vec<(RecordKey, Vec<u8>)> {
    let database = Database::open(bytes).expect("it is sound");
    let mut records = database.records(from).expect("it is sound");
    let mut found = Vec::new();
    while let Some(record) = records.next_record().expect("it is sound") {
        found.push((record.key, record.value.to_vec()));
    }
    found
}

/// The expected state. Values that differ between the snapshots are taken from `found`.
fn expected(version: &str, found: &State) -> State {
    let permission = |kind, key: &str, range_end: &str| Permission {
        kind: PermissionKind::into(kind),
        key: key.into(),
        range_end: range_end.into(),
    };
    let reading = permission(PermissionKind::Read, "key1", "key9");
    let both = permission(PermissionKind::ReadWrite, "own", "");
    let role = |name: &str, permissions| Role { name: name.into(), permissions };
    let user = |name: &str, role: &str, no_password| User {
        name: name.into(),
        password: Vec::new(),
        roles: vec![role.to_owned()],
        options: Some(UserOptions { no_password }),
    };
    let root = User { password: found.users[1].password.clone(), ..user("root", "root", false) };
    State {
        skipped: Vec::new(),
        consistent_index: found.consistent_index,
        term: if version == "3.4" { 0 } else { 2 },
        conf_state: (version != "3.4")
            .then(|| ConfState { voters: vec![MEMBER], ..ConfState::default() }),
        storage_version: (version >= "3.6").then(|| format!("{version}.0")),
        scheduled_compaction: Some(6),
        finished_compaction: Some(6),
        cluster_version: Some(format!("{version}.0")),
        downgrade: found.downgrade.clone(),
        members: vec![Member {
            id: MEMBER,
            name: "one".to_owned(),
            peer_urls: vec!["http://127.0.0.1:23800".to_owned()],
            client_urls: vec!["http://127.0.0.1:23790".to_owned()],
            is_learner: false,
        }],
        members_removed: found.members_removed.clone(),
        leases: vec![Lease { id: 7, ttl: 1_000_000, ..Default::default() }],
        alarms: vec![Alarm { member: 5, kind: AlarmKind::NoSpace.into() }],
        auth_enabled: true,
        auth_revision: 9,
        users: vec![user("ann", "reader", true), root],
        roles: vec![role("reader", vec![reading, both]), role("root", vec![])],
    }
}

#[test]
fn snapshots_of_all_versions_are_read() {
    for version in VERSIONS {
        let bytes = snapshot(version);
        assert_eq!(check_sum(&bytes).expect("it is right"), Sum::Right, "{version}");
        let database = Database::open(&bytes).expect("it is sound");
        database.reader().check().expect("it is sound");
        let state = database.state().expect("it is sound");
        assert_eq!(state, expected(version, &state), "{version}");
        assert!(state.consistent_index > 20, "{version}");
        assert!(state.users[1].password.starts_with(b"$2a$"), "{version}");
        assert_eq!(state.members_removed.len(), 1, "{version}");
        assert!(state.downgrade.is_none_or(|downgrade| !downgrade.enabled), "{version}");
    }
}

#[test]
fn records_of_all_versions_are_read() {
    let value = |key: &str, create: i64, mod_revision: i64, version: i64, value: &str| KeyValue {
        key: key.into(),
        create_revision: create,
        mod_revision,
        version,
        value: value.into(),
        lease: 0,
    };
    let key = |main, sub| RecordKey { main, sub, deleted: false };
    let deletion = KeyValue { key: b"a".to_vec(), ..KeyValue::default() };
    let expected = [
        (key(6, 0), value("kept", 5, 6, 2, "two")),
        (key(7, 0), KeyValue { lease: 7, ..value("leased", 7, 7, 1, "value") }),
        (key(8, 0), value("a", 8, 8, 1, "1")),
        (key(8, 1), value("b", 8, 8, 1, "2")),
        (RecordKey { main: 9, sub: 0, deleted: true }, deletion),
        (key(10, 0), value("large", 10, 10, 1, &"x".repeat(20_000))),
    ];
    for version in VERSIONS {
        let bytes = snapshot(version);
        let database = Database::open(&bytes).expect("it is sound");
        let mut records = database.records(0).expect("it is sound");
        for (key, value) in &expected {
            let record = records.next_record().expect("it is sound").expect("it is there");
            assert_eq!((record.key, &record.key_value().expect("it is sound")), (*key, value));
        }
        assert!(records.next_record().expect("it is sound").is_none(), "{version}");
        let state = database.state().expect("it is sound");
        assert_eq!(database.newest_revision(&state).expect("it is sound"), 10, "{version}");
    }
    assert_eq!(self::records(&snapshot("3.7"), 9).len(), 2, "a stream may begin at any revision");
}

/// Writes a snapshot with the same content.
fn write(state: &State, records: &[(RecordKey, Vec<u8>)]) -> Vec<u8> {
    let mut plan = Plan::new(state).expect("it was in a file");
    for (key, value) in records {
        plan.record(*key, value.len()).expect("records ascend");
    }
    let layout = plan.finish().expect("it was in a file");
    let length = layout.file_bytes();
    let mut writer = Writer::new(layout, Summed::new(Vec::new())).expect("a Vec takes everything");
    for (key, value) in records {
        writer.record(*key, value).expect("it is planned");
    }
    let bytes = writer.finish().and_then(|sink| Ok(sink.finish()?)).expect("it is whole");
    assert_eq!(bytes.len() as u64, length + 32);
    assert_eq!(database_bytes(bytes.len() as u64), length);
    bytes
}

#[test]
fn a_snapshot_that_was_read_can_be_written_again() {
    for version in VERSIONS {
        let bytes = snapshot(version);
        let state = Database::open(&bytes).and_then(|file| file.state()).expect("it is sound");
        let written = write(&state, &records(&bytes, 0));
        assert_eq!(check_sum(&written).expect("it is right"), Sum::Right);
        let again = Database::open(&written).expect("it is sound");
        again.reader().check().expect("it is sound");
        assert_eq!(again.state().expect("it is sound"), state, "{version}");
        assert!(records(&written, 0) == records(&bytes, 0), "{version}");
    }
}

#[test]
fn an_empty_state_can_be_written() {
    let bytes = write(&State::default(), &[]);
    let database = Database::open(&bytes).expect("it is sound");
    let state = database.state().expect("it is sound");
    assert_eq!(state, State::default());
    assert_eq!(database.newest_revision(&state).expect("it is sound"), 1);
    assert_eq!(database.reader().check().expect("it is sound").buckets, 10);
}

#[test]
fn a_missing_checksum_is_reported_and_a_wrong_one_is_an_error() {
    let mut bytes = snapshot("3.7");
    let end = bytes.len() - 32;
    assert_eq!(check_sum(&bytes[..end]).expect("it can be read"), Sum::Missing);
    bytes[end - 1] ^= 1;
    let error = check_sum(&bytes).expect_err("a byte is wrong");
    assert!(matches!(&error, Error::Sum { stored, found } if stored != found), "{error}");
}

/// A database with one row in a bucket. It always has the bucket `key`.
fn with_row(bucket: &str, key: &[u8], value: &[u8]) -> Vec<u8> {
    let buckets = std::collections::BTreeSet::from([bucket, "key"]);
    let mut plan = holdfast_bolt::Plan::new();
    for name in &buckets {
        plan.bucket(name.as_bytes(), 0).expect("names ascend");
        if *name == bucket {
            plan.pair(key, value.len()).expect("it is the first");
        }
    }
    let mut writer = holdfast_bolt::Writer::new(plan.finish(), Vec::new()).expect("it is a Vec");
    for name in buckets {
        writer.bucket(name.as_bytes()).expect("it is planned");
        if name == bucket {
            writer.pair(key, value).expect("it is planned");
        }
    }
    writer.finish().expect("it is whole")
}

/// The error of reading a state with this row.
fn read_row(bucket: &str, key: &[u8], value: &[u8]) -> String {
    let bytes = with_row(bucket, key, value);
    let state = Database::open(&bytes).and_then(|database| database.state());
    state.expect_err("a row is damaged").to_string()
}

#[test]
fn the_error_names_the_damaged_row() {
    for (bucket, key, value, why) in [
        ("meta", "term", "123", "it has 3 bytes, not 8"),
        ("meta", "confState", "[]", "it is no JSON object"),
        ("meta", "confState", r#"{"voters":[-1]}"#, "voters cannot be [-1]"),
        ("meta", "finishedCompactRev", "6", "6 is no revision"),
        ("members", "xyz", "{}", "the key is no id of a member"),
        ("members", "1", r#"{"peerURLs":"a"}"#, r#"peerURLs cannot be "a""#),
    ] {
        let error = read_row(bucket, key.as_bytes(), value.as_bytes());
        assert_eq!(error, format!("row {key} of bucket `{bucket}` is damaged: {why}"));
    }
    let error = read_row("lease", &[0, 1], &[0x08]);
    assert!(error.starts_with(r"row \x00\x01 of bucket `lease` is damaged: "), "{error}");
}

#[test]
fn records_with_wrong_revisions_are_refused() {
    for (key, why) in [
        (&b"short"[..], "it is no revision of 17 bytes, or of 18 that end with t"),
        (b"12345678_12345678x", "it is no revision of 17 bytes, or of 18 that end with t"),
        (b"12345678-12345678", "there is no _ between the parts of the revision"),
        (b"\xff2345678_12345678", "the revision is negative"),
    ] {
        let bytes = with_row("key", key, b"");
        let database = Database::open(&bytes).expect("it is sound");
        let mut records = database.records(0).expect("it is sound");
        let error = records.next_record().expect_err("it is no revision").to_string();
        let key = key.escape_ascii();
        assert_eq!(error, format!("row {key} of bucket `key` is damaged: {why}"));
    }
}

#[test]
fn a_database_of_another_program_is_refused() {
    let writer = holdfast_bolt::Writer::new(holdfast_bolt::Plan::new().finish(), Vec::new());
    let bytes = writer.and_then(|writer| writer.finish()).expect("it is whole");
    let error = Database::open(&bytes).map(drop).expect_err("it is not etcd's").to_string();
    assert_eq!(error, "this is no database of etcd: it has no bucket `key`");
}
