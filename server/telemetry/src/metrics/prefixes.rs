//! Finds the prefixes with the largest parts of the store, in a snapshot and on a thread of its
//! own.
//!
//! Keys are read as paths with `/`. The search begins with all keys and opens one folder after the
//! other: always the largest, and only if it has more than half of all keys. So it ends with the
//! parts that make up the store, whatever its layout. The store's index counts the keys. Their
//! bytes are estimated from the first keys of each part.
//!
//! A scrape starts the search, at most once in 30 seconds.
//!
//! Laws: (1) each live key belongs to one part: to the longest prefix that is listed; (2) the work
//! is bounded, whatever the keys are; (3) a folder is not opened if it has no subfolders, or more
//! than [`FOLDERS_MAX`].
//!
//! Worked example: Kubernetes has all keys in `/registry/`, which is opened. `/registry/pods/` has
//! 40 % of them and `/registry/events/` 30 %, so neither is opened.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::store::View;
use holdfast_member::telemetry::series::{Exposition, escaped, label};

/// A folder is opened (split into parts) only with at most this many subfolders, and single keys
/// beside them.
const FOLDERS_MAX: usize = 256;
const SINGLE_MAX: usize = 16;

/// Maximum number of folders that are opened.
const OPENED_MAX: usize = 16;

/// Number of keys from which the bytes of a part are estimated.
const SAMPLE: u64 = 1024;

/// Number of parts in the result: the largest by keys, and as many by bytes.
const PARTS_MAX: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub prefix: String,
    /// Number of live keys.
    pub keys: u64,
    /// Bytes of the keys and their values.
    pub bytes: u64,
}

/// A prefix and its keys during the search.
struct Folder {
    prefix: Vec<u8>,
    keys: u64,
    /// The exact size. It is known only for the entry that groups the single keys beside subfolders.
    bytes: Option<u64>,
}

pub fn largest(view: &impl View) -> Vec<Part> {
    let mut parts: BTreeMap<String, Part> = BTreeMap::new();
    for folder in search(view) {
        let (prefix, keys) = (label(&folder.prefix), folder.keys);
        let bytes = folder.bytes.unwrap_or_else(|| estimate(view, &folder));
        // Sums by label, because long prefixes are truncated and may then share one.
        let part = parts.entry(prefix.clone()).or_insert(Part { prefix, keys: 0, bytes: 0 });
        part.keys += keys;
        part.bytes += bytes;
    }
    let mut parts: Vec<Part> = parts.into_values().collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.keys));
    let mut others = parts.split_off(parts.len().min(PARTS_MAX));
    others.sort_by_key(|part| std::cmp::Reverse(part.bytes));
    let least = parts.iter().map(|part| part.bytes).min().unwrap_or(0);
    parts.extend(others.into_iter().take(PARTS_MAX).filter(|part| part.bytes > least));
    parts
}

type Number = fn(&Part) -> u64;

pub(super) fn render(exposition: &mut Exposition<'_>, parts: &[Part]) {
    let numbers: [(&'static str, &str, Number); 2] = [
        ("holdfast_prefix_keys", "Keys of the largest parts of the store.", |part| part.keys),
        ("holdfast_prefix_bytes", "Bytes of their keys and values, estimated.", |part| part.bytes),
    ];
    for (name, help, number) in numbers {
        let mut family = exposition.gauge(name, help);
        for part in parts {
            family.labelled(&format!("{{prefix=\"{}\"}}", escaped(&part.prefix)), number(part));
        }
    }
}

fn search(view: &impl View) -> Vec<Folder> {
    let all = view.count(&below(&[]));
    let mut closed = Vec::new();
    let mut open = vec![Folder { prefix: Vec::new(), keys: all, bytes: None }];
    for _ in 0..OPENED_MAX {
        // The entry for the single keys beside subfolders cannot be opened.
        let folders = open.iter().enumerate().filter(|(_, folder)| folder.bytes.is_none());
        let largest = folders.max_by_key(|(_, folder)| folder.keys);
        let Some((at, _)) = largest.filter(|(_, folder)| folder.keys * 2 > all) else { break };
        let folder = open.swap_remove(at);
        match parts_of(view, &folder) {
            Some(parts) => open.extend(parts),
            None => closed.push(folder),
        }
    }
    closed.extend(open);
    closed.retain(|folder| folder.keys > 0);
    closed
}

/// The subfolders of a folder, and the single keys beside them as one more part. `None` if there
/// are no subfolders, or too many.
fn parts_of(view: &impl View, folder: &Folder) -> Option<Vec<Folder>> {
    let prefix = &folder.prefix;
    let mut parts = Vec::new();
    let mut beside = Folder { prefix: prefix.clone(), keys: 0, bytes: Some(0) };
    let (mut from, mut singles) = (prefix.clone(), 0);
    while let Some((key, bytes)) = first(view, &from, prefix) {
        let rest = &key[prefix.len()..];
        // A slash at the beginning belongs to the subfolder's name.
        let Some(end) = rest.iter().skip(1).position(|byte| *byte == b'/') else {
            singles += 1;
            if singles > SINGLE_MAX {
                return None;
            }
            beside.keys += u64::from(bytes.is_some());
            *beside.bytes.get_or_insert(0) += bytes.unwrap_or(0);
            from = [&key[..], &[0]].concat();
            continue;
        };
        let name = key[..prefix.len() + end + 2].to_vec();
        if parts.len() == FOLDERS_MAX {
            return None;
        }
        from = after(&name)?;
        parts.push(Folder { keys: view.count(&below(&name)), prefix: name, bytes: None });
    }
    if parts.is_empty() {
        return None;
    }
    parts.push(beside);
    Some(parts)
}

/// The first key with this prefix from `from` on, and its bytes if it is live.
fn first(view: &impl View, from: &[u8], prefix: &[u8]) -> Option<(Vec<u8>, Option<u64>)> {
    let mut found = None;
    view.scan(&between(from, after(prefix)), &mut |key, row| {
        let bytes = key.len() as u64 + u64::from(row.value_len);
        found = Some((key.to_vec(), (!row.is_tombstone()).then_some(bytes)));
        ControlFlow::Break(())
    });
    found
}

/// Estimates the bytes of a folder from its first keys.
fn estimate(view: &impl View, folder: &Folder) -> u64 {
    let (mut looked, mut keys, mut bytes) = (0, 0, 0);
    view.scan(&below(&folder.prefix), &mut |key, row| {
        looked += 1;
        if !row.is_tombstone() {
            keys += 1;
            bytes += key.len() as u64 + u64::from(row.value_len);
        }
        if looked < SAMPLE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    let estimated = u128::from(bytes) * u128::from(folder.keys) / u128::from(u64::max(keys, 1));
    u64::try_from(estimated).unwrap_or(u64::MAX)
}

fn below(prefix: &[u8]) -> KeyRange {
    between(prefix, after(prefix))
}

/// The key range from `from` on, up to but excluding `end` if there is one.
pub fn between(from: &[u8], end: Option<Vec<u8>>) -> KeyRange {
    let end = end.map_or(RangeEnd::Open, |end| RangeEnd::Before(end.into()));
    KeyRange { start: Bytes::copy_from_slice(from), end }
}

/// The first key after all those with a prefix, if there can be one.
pub fn after(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < 0xff)?;
    let mut after = prefix[..=last].to_vec();
    after[last] += 1;
    Some(after)
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::kv::KeyValue;
    use holdfast_core::id::{LeaseId, RevSub, Revision};
    use holdfast_core::mvcc::memory_store::MemoryStore;
    use holdfast_core::store::{Batch, Change, Mark, Record, Row, Store};
    use holdfast_core::support::rng::Rng;

    use super::*;

    fn store(keys: &[(Vec<u8>, u32)]) -> MemoryStore {
        let mut store = MemoryStore::default();
        let mut batch = Batch::new(Mark::EMPTY);
        for (at, (key, value_len)) in keys.iter().enumerate() {
            let main = Revision(at as i64 + 2);
            let at = RevSub { main, sub: 0 };
            let row = Row {
                modified: at,
                created: main,
                version: 1,
                lease: LeaseId::NONE,
                value_len: *value_len,
            };
            let kv = KeyValue { key, ..KeyValue::default() }.encode();
            let record = Record { at, prev: None, tombstone: false, kv };
            batch.push(Change::Write { key: key.clone().into(), row, record });
        }
        store.absorb(&mut batch);
        store
    }

    fn reported(keys: &[(Vec<u8>, u32)]) -> Vec<(String, u64, u64)> {
        let parts = largest(&store(keys)).into_iter();
        parts.map(|part| (part.prefix, part.keys, part.bytes)).collect()
    }

    fn many(prefix: &str, count: usize, value_len: u32) -> Vec<(Vec<u8>, u32)> {
        (0..count).map(|at| (format!("{prefix}{at:05}").into_bytes(), value_len)).collect()
    }

    #[test]
    fn the_search_reports_the_folders_that_make_up_the_store() {
        let keys = [
            many("/registry/events/default/", 3000, 75),
            many("/registry/pods/default/", 900, 1000),
            many("/registry/pods/kube-system/", 100, 1000),
            many("/registry/leases/x/", 50, 100),
            vec![(b"/registry/single".to_vec(), 4)],
            vec![(b"alone".to_vec(), 5)],
        ];
        let part = |name: &str, keys: u64, bytes: u64| (name.to_owned(), keys, bytes);
        assert_eq!(
            reported(&keys.concat()),
            [
                // This folder has more than half of all keys, so it is split down to its deepest
                // subfolder.
                part("/registry/events/default/", 3000, 3000 * (30 + 75)),
                part("/registry/pods/", 1000, 900 * 1028 + 100 * 1032),
                part("/registry/leases/", 50, 50 * 124),
                part("", 1, 10),
                part("/registry/", 1, 20),
            ]
        );
    }

    #[test]
    fn keys_without_folders_are_one_part() {
        assert_eq!(reported(&many("user", 500, 1)), [(String::new(), 500, 500 * 10)]);
        assert!(reported(&[]).is_empty());
        let folders: Vec<_> = (0..400).map(|at| (format!("u/{at}/x").into_bytes(), 0)).collect();
        assert_eq!(reported(&folders)[0].0, "u/", "too many to be listed");
    }

    /// Uses random keys, some of them hostile. Every key must be counted once, and every label must
    /// be unique.
    #[test]
    fn every_key_belongs_to_one_part() {
        let mut rng = Rng::new(11);
        for _ in 0..200 {
            let letters: &[u8] = &[b'/', b'/', b'a', b'b', 0, 0xff, b'"', b'\n'];
            let key = |rng: &mut Rng| {
                let len = 1 + rng.below(9);
                (0..len).map(|_| letters[rng.below(8) as usize]).collect::<Vec<u8>>()
            };
            let keys: BTreeMap<Vec<u8>, u32> =
                (0..rng.below(60)).map(|_| (key(&mut rng), 1)).collect();
            let keys: Vec<_> = keys.into_iter().collect();
            let store = store(&keys);
            let parts = search(&store);
            assert_eq!(
                parts.iter().map(|part| part.keys).sum::<u64>(),
                keys.len() as u64,
                "{keys:?}"
            );
            let labels: std::collections::BTreeSet<_> =
                parts.iter().map(|part| label(&part.prefix)).collect();
            assert_eq!(labels.len(), parts.len());
            assert!(labels.iter().all(|label| !label.contains(char::is_control)));
        }
    }
}
