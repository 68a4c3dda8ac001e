//! Databases made by the real bbolt. `tests/fixtures/bbolt/main.go` made them.

use holdfast_bolt::{Entry, Reader, Summary};

use super::{Content, fixture, read_all};

fn key(number: usize) -> Vec<u8> {
    format!("key-{number:05}").into_bytes()
}

fn value(number: usize) -> Vec<u8> {
    vec![number as u8; number * 7 % 97]
}

fn pairs(numbers: impl Iterator<Item = usize>) -> Vec<(Vec<u8>, Vec<u8>)> {
    numbers.map(|number| (key(number), value(number))).collect()
}

fn bucket(name: &str, content: Content) -> (Vec<u8>, Content) {
    (name.as_bytes().to_vec(), content)
}

/// The content that the Go program writes into each database.
fn expected() -> Content {
    let pair = |key: &str, value: &str| (key.as_bytes().to_vec(), value.as_bytes().to_vec());
    let small = vec![pair("a", "1"), pair("b", ""), pair("last", "change")];
    let large = pairs((0..1000).filter(|number| *number >= 800 || number % 2 == 1));
    let mut values: Vec<_> =
        (0..3).map(|number| (key(number), vec![number as u8; 100_000])).collect();
    values.insert(0, (vec![b'k'; holdfast_bolt::KEY_BYTES_MAX], b"long key".to_vec()));
    values.sort();
    let of = |pairs| Content { pairs, ..Content::default() };
    let buckets = vec![bucket("innermost", Content::default())];
    let buckets = vec![bucket("inner", Content { buckets, ..of(pairs(0..300)) })];
    let nested = Content { buckets, ..of(vec![pair("pair", "beside")]) };
    let buckets = vec![
        bucket("empty", Content::default()),
        bucket("large", of(large)),
        bucket("nested", nested),
        bucket("small", Content { sequence: 7, ..of(small) }),
        bucket("values", of(values)),
    ];
    Content { buckets, ..Content::default() }
}

#[test]
fn databases_of_bbolt_are_read_in_all_page_sizes() {
    for kibibytes in [1, 4, 16, 64] {
        let (name, page_size) = (format!("{kibibytes}k.db.gz"), kibibytes << 10);
        let bytes = fixture(&name);
        let reader = Reader::open(&bytes).expect("it is sound");
        assert_eq!(reader.page_size(), page_size, "{name}");
        assert!(reader.unusable_meta().is_none(), "{name}");
        assert!(read_all(&bytes).expect("it is sound") == expected(), "{name}");
        let Summary { buckets, pairs, pages_free, pages_used, .. } =
            reader.check().expect("bbolt finds no fault either");
        assert_eq!((buckets, pairs), (7, 600 + 300 + 3 + 4 + 1), "{name}");
        assert!(pages_free > 0, "{name}: the deletes have left free pages");
        assert_eq!((pages_used + pages_free) * u64::from(page_size), reader.file_bytes(), "{name}");
    }
}

#[test]
fn a_database_without_a_list_of_free_pages_is_read() {
    let bytes = fixture("no-freelist.db.gz");
    assert!(read_all(&bytes).expect("it is sound") == expected());
    let summary = Reader::open(&bytes).and_then(|reader| reader.check()).expect("it is sound");
    assert!(summary.pages_free > 0);
}

#[test]
fn a_cursor_begins_at_any_key() {
    let bytes = fixture("1k.db.gz");
    let reader = Reader::open(&bytes).expect("it is sound");
    let bucket = reader.bucket(b"large").expect("it is sound").expect("it exists");
    let mut cursor = bucket.cursor().expect("it is sound");
    let mut found = |key: &[u8]| {
        cursor.seek(key).expect("it is sound");
        let entry = cursor.next_entry().expect("it is sound");
        entry.map(|entry| match entry {
            Entry::Pair { key, .. } => String::from_utf8_lossy(key).into_owned(),
            Entry::Bucket { .. } => panic!("there is no bucket in it"),
        })
    };
    assert_eq!(found(b""), Some("key-00001".to_owned()));
    for number in 0..1000 {
        let next = if number >= 800 { number } else { number | 1 };
        assert_eq!(found(&key(number)), Some(format!("key-{next:05}")));
    }
    assert_eq!(found(b"key-00999x"), None);
    assert_eq!(found(b"key-00001"), Some("key-00001".to_owned()), "it can go back");

    cursor.seek_last().expect("it is sound");
    let last = cursor.next_pair().expect("it is sound").map(|(key, _)| key.to_vec());
    assert_eq!(last, Some(key(999)));
    assert!(cursor.next_pair().expect("it is sound").is_none());
    let empty = reader.bucket(b"empty").expect("it is sound").expect("it exists");
    let mut cursor = empty.cursor().expect("it is sound");
    cursor.seek_last().expect("it is sound");
    assert!(cursor.next_pair().expect("it is sound").is_none());
}

#[test]
fn single_values_and_buckets_are_found() {
    let bytes = fixture("4k.db.gz");
    let reader = Reader::open(&bytes).expect("it is sound");
    let nested = reader.bucket(b"nested").expect("it is sound").expect("it exists");
    assert_eq!(nested.get(b"pair").expect("it is sound"), Some(b"beside".to_vec()));
    assert_eq!(nested.get(b"inner").expect("it is sound"), None, "it is a bucket");
    assert_eq!(nested.get(b"p").expect("it is sound"), None);
    assert!(nested.bucket(b"pair").expect("it is sound").is_none(), "it is a pair");
    let inner = nested.bucket(b"inner").expect("it is sound").expect("it exists");
    assert_eq!(inner.get(&key(7)).expect("it is sound"), Some(value(7)));
    assert!(reader.bucket(b"missing").expect("it is sound").is_none());

    let mut cursor = nested.cursor().expect("it is sound");
    let error = cursor.next_pair().expect_err("the first entry is a bucket").to_string();
    assert!(error.ends_with("element 0 is a bucket, where only pairs are expected"), "{error}");
}
