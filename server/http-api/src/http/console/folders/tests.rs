//! Compares the entries of random keys and permissions with a plain grouping of the readable keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::id::{RevSub, Revision};
use holdfast_core::store::{Fault, Mark, Record, Row, Table, VisitTable};
use holdfast_core::support::rng::Rng;

use super::*;
use crate::http::console::treemap;

/// A key index without values.
struct Index(BTreeMap<Vec<u8>, Row>);

impl View for Index {
    fn mark(&self) -> Mark {
        Mark::EMPTY
    }

    fn row(&self, key: &[u8]) -> Option<Row> {
        self.0.get(key).copied()
    }

    fn scan(&self, keys: &KeyRange, visit: &mut dyn FnMut(&[u8], &Row) -> ControlFlow<()>) {
        let _ = self
            .0
            .iter()
            .filter(|(key, _)| keys.contains(key))
            .try_for_each(|(key, row)| visit(key, row));
    }

    fn count(&self, keys: &KeyRange) -> u64 {
        self.0.iter().filter(|(key, row)| keys.contains(key) && !row.is_tombstone()).count() as u64
    }

    fn record(&self, _: RevSub) -> Result<Record, Fault> {
        panic!("a listing reads no value")
    }

    fn records(
        &self,
        _: RevSub,
        _: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        panic!("a listing reads no value")
    }

    fn table(&self, _: Table, _: &[u8]) -> Option<Bytes> {
        None
    }

    fn table_scan(&self, _: Table, _: &[u8], _: &mut VisitTable<'_>) {}
}

fn key(rng: &mut Rng, longest: u64) -> Vec<u8> {
    (0..=rng.below(longest)).map(|_| b"//0\0\xff"[rng.below(5) as usize]).collect()
}

#[test]
fn pages_of_a_list_have_each_readable_entry_once_whatever_the_budget() {
    let mut estimated = 0;
    for seed in 0..1500 {
        let rng = &mut Rng::new(seed);
        let row = |rng: &mut Rng| Row {
            version: rng.below(3) as i64,
            value_len: 7,
            ..Row::tombstone(Revision(1).after())
        };
        let state = Index((0..60).map(|_| (key(rng, 5), row(rng))).collect());
        let prefix = &key(rng, 3)[1..];
        let grants: Vec<Span> = (0..4)
            .map(|_| Span { start: key(rng, 3), end: (rng.below(5) > 0).then(|| key(rng, 3)) })
            .collect();

        let mut expected: BTreeMap<Vec<u8>, (u64, u64)> = BTreeMap::new();
        for (key, _) in
            state.0.iter().filter(|(key, row)| row.version > 0 && key.starts_with(prefix))
        {
            if grants.iter().any(|grant| grant.range().contains(key)) {
                let part = key[prefix.len()..].split_inclusive(|byte| *byte == b'/').next();
                let sum = expected.entry([prefix, part.unwrap_or_default()].concat()).or_default();
                *sum = (sum.0 + 1, sum.1 + key.len() as u64 + 7);
            }
        }

        let spans = Span::merged(
            grants.iter().filter_map(|grant| grant.within(&Span::of_prefix(prefix))).collect(),
        );
        let (keys, rows_max) = (Readable { state, spans }, [1, 3, 1000][seed as usize % 3]);
        let (mut found, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(from) = next {
            next = keys.entries(prefix, &from, rows_max, |entry| {
                found.push(entry.clone());
                if found.len() % 3 == 0 { Break(()) } else { Continue(()) }
            });
        }
        assert_eq!(found.len(), expected.len(), "seed {seed}");
        for (entry, (name, (count, bytes))) in found.iter().zip(&expected) {
            assert_eq!((&entry.name, entry.keys), (name, *count), "seed {seed}");
            assert!(
                entry.bytes == *bytes || (entry.is_estimated && rows_max < 1000),
                "seed {seed}"
            );
            estimated += u32::from(entry.is_estimated);
        }
        assert_eq!(
            treemap::of(&keys, prefix)["bytes"],
            expected.values().map(|(_, bytes)| bytes).sum::<u64>(),
            "seed {seed}"
        );
    }
    assert!(estimated > 100, "{estimated}");
}
