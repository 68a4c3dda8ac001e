//! Reads damaged database files of bbolt, which a user may try to restore.

use holdfast_bolt::{Bucket, Entry, Error, Plan, ReadAt, Reader, Writer};

use crate::patch::patched;

/// A database that the real bbolt has made. It has nested buckets, and buckets that lie inside a
/// page.
const MADE_BY_BBOLT: &[u8] = include_bytes!("../../storage/bolt/tests/fixtures/tiny.db");

/// The deepest nesting of buckets that is read. A damaged bucket may contain itself.
const DEPTH_MAX: u32 = 4;

/// Reads a damaged database whose meta pages have correct checksums. Reading must end. If the check
/// finds no fault, every page must be readable.
pub fn bolt(data: &[u8]) {
    let Some((base, patches)) = data.split_first() else { return };
    let mut files = vec![if base % 2 == 0 { MADE_BY_BBOLT.to_vec() } else { ours() }];
    patched(&mut files, patches);
    let [file] = &mut files[..] else { return };
    for meta in [0, 1 << 10, 4 << 10] {
        seal(file, meta);
    }
    let Ok(reader) = Reader::open(&file[..]) else { return };
    let checked = reader.check();
    let read = count_pairs(&reader.root(), DEPTH_MAX);
    if let Ok(summary) = checked {
        let pairs = read.expect("the check has read the same pages");
        assert!(pairs <= summary.pairs, "{pairs} pairs are read, {} are counted", summary.pairs);
    }
}

fn count_pairs<S: ReadAt>(bucket: &Bucket<'_, S>, depth_left: u32) -> Result<u64, Error> {
    let mut pairs = 0;
    let mut cursor = bucket.cursor()?;
    while let Some(entry) = cursor.next_entry()? {
        match entry {
            Entry::Pair { .. } => pairs += 1,
            Entry::Bucket { name } if depth_left > 0 => {
                let inner = bucket.bucket(name)?.expect("the cursor has found it");
                pairs += count_pairs(&inner, depth_left - 1)?;
            }
            Entry::Bucket { .. } => {}
        }
    }
    Ok(pairs)
}

/// A generated database with two buckets, one of which has several pages.
fn ours() -> Vec<u8> {
    let pairs = || (0..9_u8).map(|number| ([number], vec![number; 9000]));
    let mut plan = Plan::new();
    plan.bucket(b"empty", 1).expect("it is the first");
    plan.bucket(b"full", 2).expect("names ascend");
    for (key, value) in pairs() {
        plan.pair(&key, value.len()).expect("keys ascend");
    }
    let mut writer = Writer::new(plan.finish(), Vec::new()).expect("a Vec takes everything");
    writer.bucket(b"empty").expect("it is planned");
    writer.bucket(b"full").expect("it is planned");
    for (key, value) in pairs() {
        writer.pair(&key, &value).expect("it is planned");
    }
    writer.finish().expect("everything planned is there")
}

/// Corrects the checksum of the meta page at `page`, if there is one.
fn seal(file: &mut [u8], page: usize) {
    let Some(meta) = file.get_mut(page + 16..page + 80) else { return };
    if meta[..4] != 0xED0C_DAED_u32.to_le_bytes() {
        return;
    }
    let sum = meta[..56].iter().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    meta[56..].copy_from_slice(&sum.to_le_bytes());
}
