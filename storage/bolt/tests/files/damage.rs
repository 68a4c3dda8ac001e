//! Tests a small database with each of its bytes damaged, and truncated at each length.

use holdfast_bolt::Reader;

use super::{Content, fixture, read_all, write_all};

/// Everything that is stored, in the order of the file.
fn flat(content: &Content) -> Vec<u8> {
    let pairs = content.pairs.iter().map(|(key, value)| (key, value.clone()));
    let buckets = content.buckets.iter().map(|(name, bucket)| (name, flat(bucket)));
    let mut entries: Vec<_> = pairs.chain(buckets).collect();
    entries.sort();
    let mut flat = content.sequence.to_le_bytes().to_vec();
    for (key, value) in entries {
        flat.extend_from_slice(key);
        flat.extend(value);
    }
    flat
}

/// The number of bytes of `good` that lie between its common prefix and common suffix with `found`.
fn changed(good: &[u8], found: &[u8]) -> usize {
    let before = good.iter().zip(found).take_while(|(good, found)| good == found).count();
    let (good, found) = (good[before..].iter().rev(), found[before..].iter().rev());
    let after = good.clone().zip(found).take_while(|(good, found)| good == found).count();
    good.len() - after
}

/// Reads everything, if the check finds no fault.
fn checked(bytes: &[u8]) -> Option<Vec<u8>> {
    // Reading and checking must each end without a panic, even if the other one fails.
    let content = read_all(bytes);
    let checked = Reader::open(bytes).and_then(|reader| reader.check());
    content.ok().filter(|_| checked.is_ok()).as_ref().map(flat)
}

/// The content before the last transaction. A reader gets it if the newer meta page is damaged.
fn older(bytes: &[u8]) -> Vec<u8> {
    let reader = Reader::open(bytes).expect("it is sound");
    let newer = (reader.transaction() % 2) as usize * reader.page_size() as usize;
    let mut bytes = bytes.to_vec();
    bytes[newer + 20] ^= 1;
    assert!(Reader::open(&bytes).expect("the other one is sound").unusable_meta().is_some());
    checked(&bytes).expect("the older state is whole")
}

/// Checks that damage to one byte is detected, or affects only one entry. bbolt has no checksums for data.
fn damage_each_byte(good: &[u8], entry_bytes_max: usize) {
    let (sound, older) = (checked(good).expect("it is sound"), older(good));
    let (mut refused, mut bytes) = (0, good.to_vec());
    for at in 0..bytes.len() {
        for flip in [1, 0x10, 0x80, 0xff] {
            bytes[at] ^= flip;
            match checked(&bytes) {
                None => refused += 1,
                Some(found) if found == older => {}
                Some(found) => {
                    let changed = changed(&sound, &found);
                    let what = format!("byte {at} with {flip:#x}: {changed} bytes changed");
                    assert!(changed <= entry_bytes_max, "{what}");
                }
            }
            bytes[at] ^= flip;
        }
    }
    assert!(refused > 1000, "{refused} of {} are found", good.len() * 4);
}

#[test]
fn damage_to_any_byte_of_a_bbolt_database_is_detected_or_affects_one_entry() {
    damage_each_byte(&fixture("tiny.db"), 110);
}

#[test]
fn damage_to_any_byte_of_our_database_is_detected_or_affects_one_entry() {
    let pairs = (0..9_u8).map(|number| (vec![number + 1; 3], vec![number; 10]));
    let pairs = Content { pairs: pairs.collect(), ..Content::default() };
    let buckets = vec![(b"a".to_vec(), pairs.clone()), (b"b".to_vec(), pairs)];
    damage_each_byte(&write_all(&Content { buckets, ..Content::default() }), 13);
}

#[test]
fn a_truncated_file_is_refused_or_gives_all_its_content() {
    let good = fixture("tiny.db");
    let sound = read_all(&good).expect("it is sound");
    let mut refused = 0;
    for length in 0..good.len() {
        let checked = Reader::open(&good[..length]).and_then(|reader| reader.check());
        match read_all(&good[..length]) {
            Ok(found) => assert!(found == sound, "cut at {length}"),
            Err(_) => {
                assert!(checked.is_err(), "cut at {length}");
                refused += 1;
            }
        }
    }
    assert!(refused > good.len() / 2, "{refused} of {} are refused", good.len());
}
