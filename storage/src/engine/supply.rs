//! Replaces damaged blocks (gaps) of value files from another copy of the same history, such as a
//! restored archive.
//!
//! The records become [patches](crate::values::gaps), like those that a peer sends. The engine's repairs
//! notice the patches, and rewrite the files. All functions work on a published state, on any thread.
//!
//! Left out: verifying that the copy has the same history. The caller must do that.
//!
//! Law: a gap gets a patch only if the copy has all its revisions, and agrees with each row of the key
//! index that refers into the gap.
//!
//! Worked example: the gap has the revisions 40 to 52, and the copy ends with revision 45. The gap stays.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::{RevSub, Revision};
use holdfast_core::store::{Record, Row, View};

use crate::snapshot::Snapshot;
use crate::values::gaps::Patch;
use crate::values::sealed::Sealed;

/// Once a call has patched this many bytes, further files wait for the next call. This bounds
/// memory, because patches stay there until their file is rewritten.
const PATCH_BYTES: usize = 256 << 20;

/// A damaged block that has no replacement yet.
struct Wanted<'a> {
    file: &'a Arc<Sealed>,
    number: usize,
    revisions: Range<RevSub>,
}

impl Snapshot {
    /// Whether a reader has found damaged values that have no replacement yet.
    pub fn lacks_values(&self) -> bool {
        wanted(self).next().is_some()
    }

    /// Replaces damaged blocks with the records of `copy`. The copy may lack records that a
    /// compaction to `compacted` has made unreadable. Returns the number of patched blocks.
    ///
    /// # Errors
    /// No gap can be patched. The text says why.
    pub fn supply_values(&self, copy: &dyn View, compacted: Revision) -> Result<usize, String> {
        let (newest, gaps) = (copy.mark().revision, wanted(self).collect::<Vec<_>>());
        let (mut records, mut bytes, mut taken) = (BTreeMap::new(), 0, Vec::<Wanted<'_>>::new());
        let has_gaps = !gaps.is_empty();
        for gap in gaps.into_iter().take_while(|gap| gap.revisions.end <= newest.after()) {
            if bytes > PATCH_BYTES
                && taken.last().is_some_and(|last| !Arc::ptr_eq(last.file, gap.file))
            {
                break;
            }
            let read = copy.records(gap.revisions.start, &mut |record| {
                if record.at >= gap.revisions.end {
                    return ControlFlow::Break(());
                }
                bytes += record.kv.len();
                records.insert(record.at, record.clone());
                ControlFlow::Continue(())
            });
            read.map_err(|fault| fault.to_string())?;
            taken.push(gap);
        }
        if has_gaps && taken.is_empty() {
            return Err(format!("it ends with revision {}, before the damaged ones", newest.0));
        }
        let is_taken = |at: RevSub| {
            let next = taken.partition_point(|gap| gap.revisions.end <= at);
            taken.get(next).is_some_and(|gap| gap.revisions.contains(&at))
        };
        compare_rows(self, &is_taken, &mut records)?;
        add_deletions(self, &is_taken, &mut records);
        for Wanted { file, number, revisions } in &taken {
            let records = records.range(revisions.clone()).map(|(_, record)| record.clone());
            file.gaps.patch(*number, Patch { records: records.collect(), compacted });
        }
        Ok(taken.len())
    }
}

/// The damaged blocks without a replacement, in the order of their revisions.
fn wanted(state: &Snapshot) -> impl Iterator<Item = Wanted<'_>> {
    state.values().sealed.iter().flat_map(|file| {
        let open = file.gaps.all().into_iter().filter(|(_, gap)| gap.patch.is_none());
        open.map(move |(number, _)| Wanted { file, number, revisions: file.revisions(number) })
    })
}

/// Checks the records against the index rows that refer to them. Adds the tombstones that the copy
/// has compacted away.
fn compare_rows(
    state: &Snapshot,
    is_taken: &dyn Fn(RevSub) -> bool,
    records: &mut BTreeMap<RevSub, Record>,
) -> Result<(), String> {
    let fits = |key: &[u8], row: &Row, record: &Record| {
        KeyValue::decode(&record.kv).is_some_and(|pair| {
            (pair.key, pair.version, pair.create_revision, pair.lease, pair.value.len())
                == (key, row.version, row.created, row.lease, row.value_len as usize)
        })
    };
    let (all, mut other) = (KeyRange { start: Default::default(), end: RangeEnd::Open }, None);
    state.scan(&all, &mut |key, row| {
        if is_taken(row.modified) {
            let record = records.entry(row.modified).or_insert_with(|| deletion(key, row.modified));
            other = (!fits(key, row, record)).then_some(row.modified.main.0);
        }
        if other.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    other.map_or(Ok(()), |at| {
        Err(format!("its revision {at} does not match this member's key index"))
    })
}

/// Adds a tombstone for each missing record that a later record names as its previous change, because a
/// checkpoint requires that record. A snapshot can lack it only if it was a compacted tombstone.
fn add_deletions(
    state: &Snapshot,
    is_taken: &dyn Fn(RevSub) -> bool,
    records: &mut BTreeMap<RevSub, Record>,
) {
    let (values, from) = (state.values(), state.mark().compacted.after());
    let mut visit = |record: &Record| {
        let previous = record.prev.filter(|at| is_taken(*at));
        if let Some((at, pair)) = previous.zip(KeyValue::decode(&record.kv)) {
            records.entry(at).or_insert_with(|| deletion(pair.key, at));
        }
        ControlFlow::Continue(())
    };
    for file in &values.sealed[values.value_file_at(from)..] {
        for number in file.footer.block_of(from).unwrap_or(0)..file.footer.blocks.len() {
            // Ignore a damaged block: it gets the copy's records, which refer only to records of the copy.
            drop(file.scan_blocks(&values.source, number..number + 1, from, &mut visit));
        }
    }
    values.scan_active(from, &mut visit);
}

fn deletion(key: &[u8], at: RevSub) -> Record {
    Record { at, prev: None, tombstone: true, kv: KeyValue { key, ..KeyValue::default() }.encode() }
}
