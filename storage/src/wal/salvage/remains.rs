//! Reads every batch of a log that may be damaged, and finds where the log ends.
//!
//! A start that salvages its log, `util check` and `util salvage` all read it here, so they agree.
//!
//! Law: the log ends before the first batch that is neither intact nor known to have been durable.
//! The witness file (`wal/end`) and the watermarks of later batches show which batches were durable.
//!
//! Worked example: the batches 5 and 8 are damaged, and batch 7 has the watermark 6. The log ends with 7.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::store::Fault;

use crate::disk::{Disk, FileName};
use crate::numbers::Reader;
use crate::wal::WalIdentity;
use crate::wal::batch::{HEADER, Header, RECORD, readable_records};
use crate::wal::recover::classify::Body;
use crate::wal::recover::scan::{Found, Scan, scan_damaged};
use crate::wal::segment::sequence_of;
use crate::wal::witness::Reached;

pub(in crate::wal) struct Remains {
    /// The batches up to `newest` whose headers are known, by their numbers.
    pub batches: BTreeMap<u64, Batch>,
    /// The number of the log's last batch.
    pub newest: u64,
}

pub(in crate::wal) struct Batch {
    pub header: Header,
    pub file: FileName,
    pub is_whole: bool,
    /// Whether its file is truncated.
    is_cut: bool,
    pub entries: Vec<Entry>,
    /// The data of its damaged entries. Any byte may be wrong.
    pub unverified: Vec<(Index, Bytes)>,
}

impl Remains {
    /// Reads the segments among `files`, and keeps the entries above `skipped`. `each` gets every
    /// segment that has a header, with its bytes.
    pub(in crate::wal) fn read(
        (disk, identity): (&dyn Disk, &WalIdentity),
        files: &[(FileName, u64)],
        witnessed: Option<Reached>,
        skipped: Index,
        mut each: impl FnMut(&Scan, &[u8]),
    ) -> Result<Remains, Fault> {
        let (mut batches, mut bytes) = (BTreeMap::new(), Vec::new());
        let mut proven = witnessed.map_or(0, |reached| reached.number);
        for file in files.iter().filter(|(file, _)| sequence_of(file).is_some()) {
            let scan = scan_damaged(disk, file.clone(), identity, skipped, &mut bytes)?;
            proven = scan.found.values().map(|found| found.header.watermark).fold(proven, u64::max);
            if scan.head.is_some() {
                each(&scan, &bytes);
                batches.extend(batches_of(scan, &bytes, skipped));
            }
        }
        let is_whole = |number: &u64| batches.get(number).is_some_and(|it: &Batch| it.is_whole);
        let newest = (proven + 1..).take_while(is_whole).last().unwrap_or(proven);
        batches.split_off(&(newest + 1));
        Ok(Remains { batches, newest })
    }

    /// The log's last batch. `None` if its header is lost, or if a truncation may have removed later ones.
    pub(in crate::wal) fn last(&self) -> Option<&Batch> {
        self.batches.get(&self.newest).filter(|last| !last.is_cut)
    }
}

/// The batches of a segment by their numbers, with the entries above `skipped`.
pub(super) fn batches_of(scan: Scan, bytes: &[u8], skipped: Index) -> Vec<(u64, Batch)> {
    let is_cut = scan.len < scan.geometry.len;
    let batch = |(number, Found { header, body, mut entries, .. })| {
        let (is_whole, mut unverified) = (body == Body::Whole, Vec::new());
        if !is_whole {
            let body = bytes.get(header.offset as usize + HEADER..).unwrap_or_default();
            let body = &body[..body.len().min(header.body_len as usize)];
            entries = readable_records(&header, body);
            entries.retain(|entry| entry.at.index > skipped);
            let is_read = |at: &Index| entries.binary_search_by_key(at, |one| one.at.index).is_ok();
            let records = (header.first.0..).map(Index).zip(record_data(body));
            let records = records.take(header.count as usize);
            let damaged = records.filter(|(at, _)| *at > skipped && !is_read(at));
            unverified.extend(damaged.map(|(at, data)| (at, Bytes::copy_from_slice(data))));
        }
        (number, Batch { header, file: scan.file.clone(), is_whole, is_cut, entries, unverified })
    };
    scan.found.into_iter().map(batch).collect()
}

/// The data of the records in a batch, split by their length fields, which are not verified.
fn record_data(mut body: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = RECORD + Reader::new(body.get(4..)?).u32()? as usize;
        let data = body.get(RECORD..end)?;
        body = body.get(end.next_multiple_of(8)..).unwrap_or_default();
        Some(data)
    })
}
