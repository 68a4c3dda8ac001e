//! Tests with snapshots of the v2 store, intact and damaged.
//!
//! `server/tests/process/migration/etcd_histories.rs` compares the store with that of real etcds.

use super::fixture;
use crate::{Log, State, V2Store};

const STORE: &str = r#"{"CurrentIndex":9,"Root":{"Children":{
"0":{"Children":{
  "members":{"Children":{"a1":{"Children":{
    "raftAttributes":{"Value":"{\"peerURLs\":[\"http://p\"],\"isLearner\":true}"},
    "attributes":{"Value":"{\"name\":\"two\",\"clientURLs\":[\"http://c\"]}"}}}}},
  "removed_members":{"Children":{"b2":{"Value":""}}}}},
"1":{"Children":{
  "empty":{"Children":{}},
  "key":{"Value":"secret","ModifiedIndex":7,"ExpireTime":"0001-01-01T00:00:00Z","Children":null},
  "directory":{"ExpireTime":"2026-12-24T09:00:00.5+01:00","Children":{"_hidden":{"Value":""}}}}}}}}"#;

fn snapshot_file(store: &[u8]) -> Vec<u8> {
    let (mut data, mut file) = (Vec::new(), Vec::new());
    prost::encoding::bytes::encode(1, &store.to_vec(), &mut data);
    prost::encoding::uint32::encode(1, &crc32c::crc32c(&data), &mut file);
    prost::encoding::bytes::encode(2, &data, &mut file);
    file
}

/// The log of an etcd 3.5, whose first entry adds the member "one".
fn log() -> Log<Vec<u8>> {
    let name = "0000000000000000-0000000000000000.wal".to_owned();
    Log::new(vec![(name, fixture("member-3.5/wal"))], 0).expect("it is sound")
}

#[test]
fn v2_members_come_from_the_snapshot_and_the_log_up_to_the_databases_last_entry() {
    for (consistent_index, wanted) in [(0, &["two"][..]), (5, &["two", "one"])] {
        let store = V2Store::of_snapshot(&snapshot_file(STORE.as_bytes())).expect("it is sound");
        let mut state = State { consistent_index, ..State::default() };
        assert_eq!(store.catch_up(&log(), &mut state).expect("it is sound"), 2);
        let names: Vec<&str> = state.members.iter().map(|member| member.name.as_str()).collect();
        assert_eq!(names, wanted);
        assert!(state.members[0].is_learner);
        assert_eq!(state.members[0].peer_urls, ["http://p"]);
        assert_eq!(state.members_removed, [0xb2]);
    }
}

#[test]
fn a_flipped_bit_is_noticed() {
    let sound = snapshot_file(STORE.as_bytes());
    for at in 0..sound.len() {
        let mut file = sound.clone();
        file[at] ^= 1 << (at % 3);
        assert!(V2Store::of_snapshot(&file).is_err(), "byte {at}");
    }
}

/// The checksum is right, so the damage reaches the parser.
#[test]
fn a_mutated_store_causes_no_panic_and_shows_no_value() {
    const PARTS: [&str; 12] =
        ["", "{", "}", "\"", ",", "-", "9", "Z", "\u{e4}", "null", "[]", "9223372036854775807"];
    let (log, mut seed, mut counts) = (log(), 1_u64, [0; 2]);
    let mut below = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % bound
    };
    for _ in 0..5000 {
        let mut store = STORE.as_bytes().to_vec();
        for _ in 0..=below(3) {
            let at = below(store.len() - 4);
            store.splice(at..at + below(4), PARTS[below(PARTS.len())].bytes());
        }
        let store = V2Store::of_snapshot(&snapshot_file(&store));
        let keys = store.and_then(|store| store.catch_up(&log, &mut State::default()));
        counts[usize::from(keys.is_ok())] += 1;
        assert!(!keys.is_err_and(|why| why.to_string().contains("secret")));
    }
    assert!(counts.iter().all(|count| *count > 100), "refused and accepted: {counts:?}");
    let deep = format!("{}{}", r#"{"Children":{"a":"#.repeat(10_000), "}}".repeat(10_000));
    assert!(V2Store::of_snapshot(&snapshot_file(deep.as_bytes())).is_err());
}
