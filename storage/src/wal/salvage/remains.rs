//! Reads every batch of a log that may be damaged.
//!
//! A start that salvages its log, `util check` and `util salvage` all read it here, so they agree.
//! Left out: where the log ends ([`walk`](crate::wal::recover::walk)).
//!
//! Worked example: batch 5 is damaged, and the log ends with batch 7. The result has the batches up
//! to 7, and batch 5 has those of its entries that pass their own checksums.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::store::Fault;

use crate::disk::{Disk, FileName};
use crate::wal::WalIdentity;
use crate::wal::batch::Header;
use crate::wal::recover::classify::Body;
use crate::wal::recover::scan::{Found, Scan, scan_damaged};
use crate::wal::recover::walk::Evidence;
use crate::wal::segment::segments;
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
    /// Reads the segments as [`read_segments`] does, and drops the batches after the end of the log.
    pub(in crate::wal) fn read(
        log: (&dyn Disk, &WalIdentity),
        files: &[(FileName, u64)],
        witnessed: Option<Reached>,
        skipped: Index,
        each: impl FnMut(&Scan, &[u8]),
    ) -> Result<Remains, Fault> {
        let (live, bare) = read_segments(log, files, skipped, each)?;
        let batches = live.iter().flat_map(Scan::batches).collect();
        let strays = bare.iter().flat_map(Scan::found_headers).collect();
        // Begin with batch 1, because the first segments may be lost.
        let end = Evidence { live: &live, batches, strays, witnessed }.walk(1, 0).end;
        let batches = batches_of(live).filter(|(number, _)| *number < end).collect();
        Ok(Remains { batches, newest: end - 1 })
    }

    /// The log's last batch. `None` if its header is lost, or if a truncation may have removed later ones.
    pub(in crate::wal) fn last(&self) -> Option<&Batch> {
        self.batches.get(&self.newest).filter(|last| !last.is_cut)
    }
}

/// Reads the segments among `files`, and keeps the entries above `skipped`. `each` gets every
/// segment with its bytes. Returns the segments that have a header, and the others.
pub(super) fn read_segments(
    (disk, identity): (&dyn Disk, &WalIdentity),
    files: &[(FileName, u64)],
    skipped: Index,
    mut each: impl FnMut(&Scan, &[u8]),
) -> Result<(Vec<Scan>, Vec<Scan>), Fault> {
    let (mut scans, mut bytes) = (Vec::new(), Vec::new());
    for file in segments(files) {
        let scan = scan_damaged(disk, file, identity, skipped, &mut bytes)?;
        each(&scan, &bytes);
        scans.push(scan);
    }
    Ok(scans.into_iter().partition(|scan| scan.head.is_some()))
}

/// The batches of these segments, with their numbers.
pub(super) fn batches_of(live: Vec<Scan>) -> impl Iterator<Item = (u64, Batch)> {
    live.into_iter().flat_map(|scan| {
        let (file, is_cut) = (scan.file, scan.len < scan.geometry.len);
        scan.found.into_iter().map(
            move |(number, Found { header, body, entries, unverified, .. })| {
                let (file, is_whole) = (file.clone(), body == Body::Whole);
                (number, Batch { header, file, is_whole, is_cut, entries, unverified })
            },
        )
    })
}
