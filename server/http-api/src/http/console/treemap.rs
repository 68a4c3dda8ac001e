//! Finds what fills a prefix: its largest entries, and the largest entries inside those. Bytes
//! count as they do for the quota.
//!
//! Law: old versions count towards the size of their key, even if the key is deleted.
//!
//! Worked example: `/config/` has 100 kB. `/state/x` has 10 kB, and was put 800 times since the last
//! compaction. The first tile is `/state/`, with 8 MB.

mod old_versions;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow::Continue;

use holdfast_core::machine::RECORD_OVERHEAD;
use holdfast_core::store::View;
use serde_json::Value;

use super::folders::{Entry, NAME_BYTES_MAX, ROWS_MAX, Readable, SAMPLE_ROWS, Span, entry_of};
use old_versions::OldVersions;

/// The most tiles on the first level, and inside each of those.
const TILES_MAX: [usize; 2] = [24, 12];

struct Tile {
    live: Entry,
    old_bytes: u64,
}

struct Content<'a, V> {
    keys: &'a Readable<V>,
    old: OldVersions,
}

pub(super) fn of(keys: &Readable<impl View>, prefix: &[u8]) -> Value {
    let content = Content { keys, old: OldVersions::of(keys) };
    let (largest, all) = content.largest(prefix, TILES_MAX[0], ROWS_MAX);
    let tiles = largest.iter().map(|tile| {
        let mut json = content.json(tile);
        if tile.live.is_folder {
            let share = ROWS_MAX.saturating_mul(tile.live.keys) / all.live.keys.max(1);
            let (inner, _) = content.largest(&tile.live.name, TILES_MAX[1], share.max(SAMPLE_ROWS));
            json["children"] = inner.iter().map(|tile| content.json(tile)).collect();
        }
        json
    });
    let mut root = content.json(&all);
    root["children"] = tiles.collect();
    root
}

fn stored_bytes(live: &Entry, old_bytes: u64) -> u64 {
    live.bytes + live.keys * RECORD_OVERHEAD + old_bytes
}

impl<V: View> Content<'_, V> {
    /// The largest entries below a prefix, and the sum of all entries.
    fn largest(&self, prefix: &[u8], most: usize, rows_max: u64) -> (Vec<Tile>, Tile) {
        let folder = &self.common_folder(prefix)[..];
        let mut old = BTreeMap::<&[u8], u64>::new();
        for (key, bytes) in self.old.below(folder) {
            *old.entry(entry_of(key, folder).0).or_default() += bytes;
        }
        let mut all = Entry { name: folder.to_vec(), is_folder: true, ..Entry::default() };
        let (old_bytes, mut largest) = (old.values().sum(), Vec::new());
        let size = |tile: &Tile| stored_bytes(&tile.live, tile.old_bytes);
        let mut offer = |live: &Entry, old_bytes| {
            let least = largest.get(most - 1).map_or(0, size);
            if least < stored_bytes(live, old_bytes) && live.name.len() <= NAME_BYTES_MAX {
                largest.truncate(most - 1);
                largest.push(Tile { live: live.clone(), old_bytes });
                largest.sort_by_key(|tile| Reverse(size(tile)));
            }
        };
        self.keys.entries(folder, b"", rows_max, |entry| {
            (all.keys, all.bytes) = (all.keys + entry.keys, all.bytes + entry.bytes);
            all.is_estimated |= entry.is_estimated;
            offer(entry, old.remove(&entry.name[..]).unwrap_or(0));
            Continue(())
        });
        for (name, old_bytes) in old {
            let is_folder = entry_of(name, folder).1;
            offer(&Entry { name: name.to_vec(), is_folder, ..Entry::default() }, old_bytes);
        }
        all.extrapolate(self.keys.count(&Span::of_prefix(folder)));
        (largest, Tile { live: all, old_bytes })
    }

    /// The deepest folder that has all keys and old versions of a prefix, or the prefix itself.
    fn common_folder(&self, prefix: &[u8]) -> Vec<u8> {
        let mut folder = self.keys.common_folder(prefix);
        for (key, _) in self.old.below(prefix) {
            while folder.len() > prefix.len()
                && !(key.starts_with(&folder) && folder.ends_with(b"/"))
            {
                folder.pop();
            }
        }
        folder
    }

    fn json(&self, Tile { live, old_bytes }: &Tile) -> Value {
        let mut json = live.json();
        json["stored_bytes"] = stored_bytes(live, *old_bytes).into();
        json["old_bytes"] = (*old_bytes).into();
        json["is_estimated"] = (live.is_estimated || self.old.is_estimated).into();
        json
    }
}
