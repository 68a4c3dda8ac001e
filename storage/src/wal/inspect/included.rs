//! Finds the files of a stopped member's log that add nothing to its checkpoint.
//!
//! Laws:
//!  1. A file with a readable entry after the checkpoint stays, and so does the newest segment.
//!  2. The segments that stay follow each other without a gap.
//!  3. All files stay unless the log has the checkpoint's last entry. Otherwise the log may belong
//!     to another history.
//!
//! Worked example: three segments end with the entries 30, 60 and 90, and the checkpoint with 70.
//! The first two segments and the preallocated files are not needed.

use holdfast_core::id::{Incarnation, Index, Position};
use holdfast_core::store::Fault;

use super::{CHECKING, LogInspection};
use crate::disk::{Disk, FileName};
use crate::wal::WalIdentity;
use crate::wal::recover::classify::Body;
use crate::wal::recover::scan::{Found, Scan, scan};
use crate::wal::segment::{self, FOLDER};

impl LogInspection {
    /// The log files that a salvage of the checkpoint at `at` does not need, with their lengths.
    /// They must be removed in the returned order.
    ///
    /// # Errors
    /// A file cannot be read, or is of another member than the others.
    pub fn included_in(disk: &dyn Disk, at: Position) -> Result<Vec<(FileName, u64)>, Fault> {
        let Some((cluster, member)) = LogInspection::owner(disk) else { return Ok(Vec::new()) };
        let identity = WalIdentity { cluster, member, incarnation: Incarnation(1), boot: 0 };
        let files = disk.list(FOLDER).map_err(|error| Fault::disk(CHECKING, FOLDER, error))?;
        let (mut scans, mut bytes) = (Vec::new(), Vec::new());
        for file in segment::segments(&files) {
            scans.push(scan(disk, file, &identity, Index(u64::MAX), &mut bytes)?);
        }
        // Files without a header sort first: unused (spare) files, and damaged segments.
        scans.sort_by_key(|scan| scan.head.as_ref().map(|head| head.first_number));
        let (spares, segments) = scans.split_at(scans.partition_point(|scan| scan.head.is_none()));
        if !segments.iter().flat_map(|scan| scan.found.values()).any(|found| has(found, at)) {
            return Ok(Vec::new());
        }
        let is_included = |scan: &&Scan| {
            let mut headers = scan.found_headers().chain(&scan.headers);
            headers.all(|header| header.last().index <= at.index)
        };
        let begins_in_time = |scan: &Scan| {
            let first = scan.found.values().next();
            first.is_some_and(|one| one.body == Body::Whole && one.header.first <= at.index.next())
        };
        let old = segments.iter().zip(&segments[1..]);
        let old = old.take_while(|(scan, next)| is_included(scan) && begins_in_time(next));
        let unneeded = spares.iter().filter(is_included).chain(old.map(|(scan, _)| scan));
        Ok(unneeded.map(|scan| (scan.file.clone(), scan.len)).collect())
    }
}

fn has(batch: &Found, at: Position) -> bool {
    let run = batch.runs.iter().rfind(|run| run.index <= at.index);
    at.index <= batch.header.last().index && run.is_some_and(|run| run.term == at.term)
}
