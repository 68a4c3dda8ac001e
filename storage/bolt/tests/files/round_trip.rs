//! Tests that written files can be read again, and that pairs that differ from the plan are
//! refused.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_bolt::{KEY_BYTES_MAX, Plan, Reader, WriteError, Writer};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{Content, plan, read_all, write_all};

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Buckets by name, each with its sequence.
fn content(buckets: BTreeMap<Vec<u8>, (u64, Pairs)>) -> Content {
    let buckets = buckets.into_iter().map(|(name, (sequence, pairs))| {
        let pairs = pairs.into_iter().collect();
        (name, Content { sequence, pairs, buckets: Vec::new() })
    });
    Content { buckets: buckets.collect(), ..Content::default() }
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => vec(any::<u8>(), 1..20),
        1 => (any::<[u8; 3]>(), 20..=KEY_BYTES_MAX).prop_map(|(start, length)| {
            let mut key = start.to_vec();
            key.resize(length, 0);
            key
        }),
    ]
}

fn value() -> impl Strategy<Value = Vec<u8>> {
    let filled = |lengths: Range<usize>| {
        (any::<u8>(), lengths).prop_map(|(byte, length)| vec![byte; length])
    };
    prop_oneof![200 => filled(0..100_usize), 20 => filled(0..9000), 1 => filled(0..3_000_000)]
}

fn buckets() -> impl Strategy<Value = Content> {
    let bucket = (any::<u64>(), btree_map(key(), value(), 0..200));
    btree_map(vec(any::<u8>(), 1..300), bucket, 0..12).prop_map(content)
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(29),
        failure_persistence: None,
        ..ProptestConfig::with_cases(50)
    })]

    #[test]
    fn a_written_database_can_be_read_back(content in buckets(), sought in key()) {
        let bytes = write_all(&content);
        prop_assert_eq!(bytes.len() as u64, plan(&content).file_bytes());
        let reader = Reader::open(&bytes).expect("it is sound");
        let summary = reader.check().expect("it is sound");
        prop_assert_eq!(summary.buckets, content.buckets.len() as u64);
        prop_assert_eq!(summary.pages_free, 0);
        prop_assert!(read_all(&bytes).expect("it is sound") == content);
        for (name, bucket) in &content.buckets {
            let found = reader.bucket(name).expect("it is sound").expect("it was written");
            let mut cursor = found.cursor().expect("it is sound");
            cursor.seek(&sought).expect("it is sound");
            let next = cursor.next_pair().expect("it is sound").map(|(key, _)| key.to_vec());
            let expected = bucket.pairs.iter().map(|(key, _)| key).find(|key| **key >= sought);
            prop_assert_eq!(next.as_ref(), expected);
        }
    }
}

#[test]
fn trees_of_several_levels_and_many_buckets_are_sound() {
    let pairs = (0..200_000_u64).map(|number| (number.to_be_bytes().to_vec(), vec![1; 200]));
    let large = (b"large".to_vec(), (0, pairs.collect()));
    let small = (0..3000_u32).map(|number| {
        let pairs = BTreeMap::from([(number.to_le_bytes().to_vec(), vec![])]);
        (number.to_be_bytes().to_vec(), (u64::from(number), pairs))
    });
    let content = content(small.chain([large]).collect());
    let bytes = write_all(&content);
    let summary = Reader::open(&bytes).and_then(|reader| reader.check()).expect("it is sound");
    assert_eq!((summary.buckets, summary.pairs), (3001, 203_000));
    assert!(read_all(&bytes).expect("it is sound") == content);
}

#[test]
fn keys_and_values_that_bbolt_does_not_accept_are_refused() {
    let refused = |result: Result<(), WriteError>| result.expect_err("it is refused").to_string();
    let mut plan = Plan::new();
    let error = refused(plan.pair(b"a", 0));
    assert_eq!(error, "the database cannot hold this: a pair comes before the first bucket");
    assert!(refused(plan.bucket(b"", 0)).ends_with("a bucket is empty"));
    plan.bucket(b"b", 0).expect("it is the first");
    plan.pair(b"b", 0).expect("it is the first");
    assert!(refused(plan.pair(b"b", 0)).ends_with("key b comes after b"));
    assert!(refused(plan.pair(b"a", 0)).ends_with("key a comes after b"));
    assert!(refused(plan.pair(b"", 0)).ends_with("a key is empty"));
    let long = vec![b'x'; KEY_BYTES_MAX + 1];
    assert!(refused(plan.pair(&long, 0)).ends_with("32769 bytes, and 32768 are allowed"));
    assert!(
        refused(plan.pair(b"c", 1 << 31))
            .ends_with("c has 2147483648 bytes, and 2147483646 are allowed")
    );
    assert!(refused(plan.bucket(b"a", 0)).ends_with("bucket a comes after b"));
}

/// Plans the pairs a (1 byte), b (2), c (70,000) and d (4), writes `pairs` instead, and returns the error.
fn write_other(pairs: &[(&str, usize)]) -> String {
    let mut plan = Plan::new();
    plan.bucket(b"x", 0).expect("it is the first");
    for (key, length) in [("a", 1), ("b", 2), ("c", 70_000), ("d", 4)] {
        plan.pair(key.as_bytes(), length).expect("keys ascend");
    }
    plan.bucket(b"y", 0).expect("names ascend");
    let mut writer = Writer::new(plan.finish(), Vec::new()).expect("a Vec takes everything");
    let mut write = || {
        writer.bucket(b"x")?;
        for (key, length) in pairs {
            writer.pair(key.as_bytes(), &vec![0; *length])?;
        }
        writer.bucket(b"y")
    };
    match write() {
        Ok(()) => writer.finish().map(|_| "equal".to_owned()).unwrap_or_else(|e| e.to_string()),
        Err(error) => error.to_string(),
    }
}

#[test]
fn pairs_that_differ_from_the_plan_are_refused() {
    let (c, d) = (("c", 70_000), ("d", 4));
    assert_eq!(write_other(&[("a", 1), ("b", 2), c, d]), "equal");
    for (pairs, why) in [
        (&[("b", 2)][..], "key b comes where another key was planned"),
        (&[("a", 40)], "key a or one before it has a longer value than planned"),
        (&[("a", 0), ("b", 2)], "key b or one before it has a shorter value than planned"),
        (&[("a", 1), c], "key c or one before it has a longer value than planned"),
        (&[("a", 2), ("b", 1), c, d], "some keys or lengths of values changed"),
        (&[("a", 1), ("bb", 1), c, d], "some keys or lengths of values changed"),
        (&[("a", 1), ("b", 2), c], "pairs are missing at its end"),
        (&[("a", 1)], "pairs are missing at its end"),
        (&[("a", 1), ("b", 2), c, d, ("e", 0)], "key e comes after the planned end"),
    ] {
        let expected = format!("the pairs changed after they were planned: in bucket x, {why}");
        assert_eq!(write_other(pairs), expected);
    }
}

#[test]
fn buckets_that_differ_from_the_plan_are_refused() {
    let writer = || {
        let mut plan = Plan::new();
        plan.bucket(b"x", 0).expect("it is the first");
        plan.bucket(b"y", 0).expect("names ascend");
        Writer::new(plan.finish(), Vec::new()).expect("a Vec takes everything")
    };
    let why = |error: WriteError| error.to_string().split(": ").last().map(str::to_owned);
    let planned_here = Some("bucket y was not planned here".to_owned());
    assert_eq!(writer().bucket(b"y").map_err(why), Err(planned_here));
    let mut short = writer();
    short.bucket(b"x").expect("it is planned");
    let missing = short.finish().map(drop).map_err(why);
    assert_eq!(missing, Err(Some("bucket y is missing".to_owned())));
    let mut full = writer();
    full.bucket(b"x").expect("it is planned");
    let error = full.pair(b"a", b"").map_err(why);
    assert_eq!(error, Err(Some("in bucket x, key a comes after the planned end".to_owned())));
}
