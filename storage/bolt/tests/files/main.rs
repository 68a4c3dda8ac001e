//! Databases that the real bbolt made, databases that we write, and damaged ones.

mod damage;
mod fixtures;
mod hostile;
mod round_trip;

use std::io::Read;

use holdfast_bolt::{Bucket, Entry, Error, Layout, Plan, ReadAt, Reader, Writer};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Content {
    sequence: u64,
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
    buckets: Vec<(Vec<u8>, Content)>,
}

fn read_all(source: impl ReadAt) -> Result<Content, Error> {
    read_bucket(&Reader::open(source)?.root(), 0)
}

fn read_bucket<S: ReadAt>(bucket: &Bucket<'_, S>, depth: usize) -> Result<Content, Error> {
    let mut content = Content { sequence: bucket.sequence(), ..Content::default() };
    let mut cursor = bucket.cursor()?;
    while let Some(entry) = cursor.next_entry()? {
        match entry {
            Entry::Pair { key, value } => content.pairs.push((key.to_vec(), value.to_vec())),
            // A damaged bucket may hold itself.
            Entry::Bucket { name } if depth < 5 => {
                let inner = bucket.bucket(name)?.expect("the cursor has found it");
                content.buckets.push((name.to_vec(), read_bucket(&inner, depth + 1)?));
            }
            Entry::Bucket { .. } => {}
        }
    }
    Ok(content)
}

/// Writes the buckets of `content`, which must have no nested buckets.
fn write_all(content: &Content) -> Vec<u8> {
    let mut writer = Writer::new(plan(content), Vec::new()).expect("a Vec takes everything");
    for (name, bucket) in &content.buckets {
        writer.bucket(name).expect("it is planned");
        for (key, value) in &bucket.pairs {
            writer.pair(key, value).expect("it is planned");
        }
    }
    writer.finish().expect("everything planned is there")
}

fn plan(content: &Content) -> Layout {
    let mut plan = Plan::new();
    for (name, bucket) in &content.buckets {
        plan.bucket(name, bucket.sequence).expect("names ascend");
        for (key, value) in &bucket.pairs {
            plan.pair(key, value.len()).expect("keys ascend");
        }
    }
    plan.finish()
}

/// Reads a database file that is checked into the repository.
fn fixture(name: &str) -> Vec<u8> {
    let path = format!("{}/tests/fixtures/{name}", env!("CARGO_MANIFEST_DIR"));
    let packed = std::fs::read(&path).unwrap_or_else(|cause| panic!("{path}: {cause}"));
    if !name.ends_with(".gz") {
        return packed;
    }
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut bytes).expect("it is sound");
    bytes
}
