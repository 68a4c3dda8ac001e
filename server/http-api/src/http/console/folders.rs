//! Groups the keys below a prefix into folders, with their counts and sizes. A folder ends at the
//! first slash after the prefix. Only the key index is read, and no value.
//!
//! Laws:
//!  1. No name, count, size or pagination cursor comes from a key outside the readable spans.
//!  2. A scan visits a bounded number of rows. Beyond that, sizes are estimated and marked, and
//!     counts stay exact.
//!  3. The pages of a prefix's list have each of its entries once, in the order of the keys.
//!
//! Worked example: the keys `/a/x`, `/a/y/z` and `/b` give two entries for the prefix `/`: the
//! folder `/a/` with two keys, and the key `/b`.

use std::ops::ControlFlow::{self, Break, Continue};

use holdfast_core::api::key_range::KeyRange;
use holdfast_core::store::View;
use holdfast_telemetry::metrics::{after, between};
use holdfast_telemetry::monitor::key_text::text;
use serde_json::{Value, json};

pub(super) const PAGE_ENTRIES: usize = 25;
/// A page of a list ends after this many bytes of names, even if it has room for more entries.
pub(super) const PAGE_BYTES: usize = 256 << 10;
/// The most rows that a scan visits before it begins to estimate.
pub(super) const ROWS_MAX: u64 = 4_000_000;
/// After `ROWS_MAX` rows, a folder's size is estimated from this many of its rows.
pub(super) const SAMPLE_ROWS: u64 = 1000;
/// The longest folder name that is opened automatically as a common prefix, or gets a tile in a treemap.
pub(super) const NAME_BYTES_MAX: usize = 4 << 10;

/// The keys from `start` on, and before `end` if there is one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub start: Vec<u8>,
    pub end: Option<Vec<u8>>,
}

impl Span {
    pub(crate) fn of_prefix(prefix: &[u8]) -> Span {
        Span { start: prefix.max(b"\0").to_vec(), end: after(prefix) }
    }

    /// The keys that are in both spans, if there can be any.
    pub(super) fn within(&self, other: &Span) -> Option<Span> {
        let (start, end) =
            ((&self.start).max(&other.start), self.end.iter().chain(&other.end).min());
        end.is_none_or(|end| start < end).then(|| Span { start: start.clone(), end: end.cloned() })
    }

    /// Returns the same keys as sorted spans that neither overlap nor touch.
    pub(super) fn merged(mut spans: Vec<Span>) -> Vec<Span> {
        spans.sort();
        spans.dedup_by(|later, earlier| {
            let touches = earlier.end.as_ref().is_none_or(|end| later.start <= *end);
            if touches {
                earlier.end = earlier.end.take().zip(later.end.take()).map(|(a, b)| a.max(b));
            }
            touches
        });
        spans
    }

    pub(super) fn range(&self) -> KeyRange {
        between(&self.start, self.end.clone())
    }
}

/// A state, and the sorted spans of it that a viewer may read.
pub(super) struct Readable<V> {
    pub state: V,
    pub spans: Vec<Span>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub name: Vec<u8>,
    pub is_folder: bool,
    pub keys: u64,
    /// The bytes of the keys and of their newest values.
    pub bytes: u64,
    pub is_estimated: bool,
}

impl Entry {
    pub(super) fn json(&self) -> Value {
        json!({
            "name": text(&self.name), "is_folder": self.is_folder,
            "keys": self.keys, "bytes": self.bytes, "is_estimated": self.is_estimated,
        })
    }

    /// Scales the entry up to `keys` keys, at the mean size of the keys counted so far.
    pub(super) fn extrapolate(&mut self, keys: u64) {
        self.bytes =
            (u128::from(self.bytes) * u128::from(keys) / u128::from(self.keys.max(1))) as u64;
        (self.is_estimated, self.keys) = (self.is_estimated || keys != self.keys, keys);
    }
}

impl<V: View> Readable<V> {
    pub(super) fn has(&self, key: &[u8]) -> bool {
        let begun = &self.spans[..self.spans.partition_point(|span| &span.start[..] <= key)];
        begun.last().is_some_and(|span| span.end.as_deref().is_none_or(|end| key < end))
    }

    pub(super) fn count(&self, span: &Span) -> u64 {
        self.spans
            .iter()
            .filter_map(|own| own.within(span))
            .map(|span| self.state.count(&span.range()))
            .sum()
    }

    /// Visits the rows of a span with the sizes of their pairs. A deleted key has no size.
    pub(super) fn scan(
        &self,
        span: &Span,
        mut visit: impl FnMut(&[u8], Option<u64>) -> ControlFlow<()>,
    ) {
        for span in self.spans.iter().filter_map(|own| own.within(span)) {
            let mut flow = Continue(());
            self.state.scan(&span.range(), &mut |key, row| {
                flow = visit(
                    key,
                    (!row.is_tombstone()).then(|| key.len() as u64 + u64::from(row.value_len)),
                );
                flow
            });
            if flow.is_break() {
                return;
            }
        }
    }

    /// Visits the entries below a prefix from a key on, until `visit` breaks or twice `rows_max` rows
    /// are read. Returns the key to continue with.
    pub(super) fn entries(
        &self,
        prefix: &[u8],
        from: &[u8],
        rows_max: u64,
        mut visit: impl FnMut(&Entry) -> ControlFlow<()>,
    ) -> Option<Vec<u8>> {
        let (mut rest, mut rows) =
            (Span { start: prefix.max(from).to_vec(), end: after(prefix) }, 0);
        loop {
            let (mut entry, mut first_row, mut next) = (Entry::default(), 0, None);
            self.scan(&rest, |key, bytes| {
                rows += 1;
                if !(entry.is_folder && key.starts_with(&entry.name)) {
                    if (entry.keys > 0 && visit(&entry).is_break()) || rows > 2 * rows_max {
                        next = Some(key.to_vec());
                        return Break(());
                    }
                    let (name, is_folder) = entry_of(key, prefix);
                    name.clone_into(&mut entry.name);
                    (entry.is_folder, entry.keys, entry.bytes, first_row) = (is_folder, 0, 0, rows);
                }
                entry.keys += u64::from(bytes.is_some());
                entry.bytes += bytes.unwrap_or(0);
                entry.is_estimated =
                    rows > rows_max && rows - first_row >= SAMPLE_ROWS.min(rows_max);
                if entry.is_estimated { Break(()) } else { Continue(()) }
            });
            if next.is_some() {
                return next;
            }
            if entry.is_estimated {
                entry.extrapolate(self.count(&Span::of_prefix(&entry.name)));
            }
            let is_enough = entry.keys > 0 && visit(&entry).is_break();
            rest.start = after(&entry.name).filter(|_| entry.is_estimated)?;
            if is_enough {
                return Some(rest.start);
            }
        }
    }

    /// The deepest folder that has all keys of a prefix, or the prefix itself.
    pub(crate) fn common_folder(&self, prefix: &[u8]) -> Vec<u8> {
        let (whole, mut first, mut rows) = (Span::of_prefix(prefix), prefix.to_vec(), 0..ROWS_MAX);
        self.scan(&whole, |key, bytes| {
            bytes.inspect(|_| first = key.to_vec());
            if bytes.is_some() || rows.next().is_none() { Break(()) } else { Continue(()) }
        });
        let ends = (prefix.len()..first.len().min(NAME_BYTES_MAX)).filter(|at| first[*at] == b'/');
        let all = self.count(&whole);
        let common = ends
            .map(|at| &first[..=at])
            .take_while(|folder| self.count(&Span::of_prefix(folder)) == all);
        common.last().unwrap_or(prefix).to_vec()
    }
}

/// One page of a prefix's entries, starting at `from`. First descends through folders that contain
/// only one subfolder.
pub(super) fn page(keys: &Readable<impl View>, prefix: &[u8], from: &[u8]) -> Value {
    let (folder, mut rows, mut bytes) = (keys.common_folder(prefix), Vec::new(), 0);
    let next = keys.entries(&folder, from, ROWS_MAX, |entry| {
        rows.push(entry.json());
        bytes += entry.name.len();
        if rows.len() == PAGE_ENTRIES || bytes > PAGE_BYTES { Break(()) } else { Continue(()) }
    });
    let has_keys =
        |next: &Vec<u8>| keys.count(&Span { start: next.clone(), end: after(prefix) }) > 0;
    json!({ "rows": rows, "next": next.filter(has_keys).as_deref().map(text) })
}

/// The name of the entry that a key belongs to below a prefix, and whether that is a folder.
pub(super) fn entry_of<'k>(key: &'k [u8], prefix: &[u8]) -> (&'k [u8], bool) {
    let slash = key[prefix.len()..].iter().position(|byte| *byte == b'/');
    slash.map_or((key, false), |at| (&key[..=prefix.len() + at], true))
}

#[cfg(test)]
mod tests;
