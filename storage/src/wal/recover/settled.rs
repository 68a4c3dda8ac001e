//! Finds the log files that a restart need not read completely.
//!
//! These are files whose batches are all proven to be durable and lie below the checkpoint. The log
//! keeps them for followers that were away, and there may be many. The directory of such a file has
//! all that recovery needs. Damage to the batches themselves is found when they are read, because
//! each is verified then ([`read`](crate::wal::read)).
//!
//! Laws: a file is *settled* (need not be read completely) only if
//!  1. another file follows it, and its directory is complete, with an unbroken chain of checksums
//!     from its own header to that of the next file;
//!  2. a later header's watermark shows that all its batches were durable, so that none can be torn;
//!  3. no batch has an entry above the checkpoint, restarts the log, or has entries of two terms.
//!
//! Worked example: three files have the batches 1–9, 10–19 and 20–24 with the entries 1 to 240. The
//! checkpoint is at entry 195, and the newest watermark is 23. The first file is settled. The
//! second has entries above 195. The third is the last.

use std::collections::BTreeMap;

use holdfast_core::id::{Index, Position};

use super::classify::{Body, Descriptor};
use super::scan::{Found, Scan};
use crate::wal::batch::Header;

/// Selects the files that need not be read completely, keyed by the number in their names.
pub(crate) fn settled(mut surveys: Vec<Scan>, after: Index) -> BTreeMap<u64, Scan> {
    surveys.sort_by_key(Scan::first_number);
    let headers = surveys.iter().flat_map(Scan::found_headers);
    let proven = headers.map(|header| header.watermark).max().unwrap_or(0);
    let mut settled = BTreeMap::new();
    let mut files = surveys.into_iter().peekable();
    while let (Some(mut scan), Some(next)) = (files.next(), files.peek()) {
        if is_linked(&scan, next) && scan.found.values().all(|found| is_past(found, proven, after))
        {
            scan.found.values_mut().for_each(accept_unread);
            settled.insert(scan.sequence, scan);
        }
    }
    settled
}

/// Whether an unbroken chain of checksums leads from the header of `scan` to that of `next` (law 1).
fn is_linked(scan: &Scan, next: &Scan) -> bool {
    let (Some(head), Some(next)) = (&scan.head, &next.head) else { return false };
    let mut chain = head.chain;
    let mut numbers = head.first_number..next.first_number;
    let complete = numbers.clone().count() == scan.found.len() && !scan.found.is_empty();
    complete
        && numbers.all(|number| {
            let header = scan.found.get(&number).map(|found| &found.header);
            let fits = header.is_some_and(|header| header.chain == chain);
            chain = header.map_or(0, Header::crc);
            fits
        })
        && chain == next.chain
}

/// Whether a batch is proven durable, and recovery needs only its header (laws 2 and 3).
fn is_past(found: &Found, proven: u64, after: Index) -> bool {
    let Header { number, flags, count, prev_term, last_term, .. } = found.header;
    found.descriptor == Descriptor::Same
        && number <= proven
        && flags == 0
        && found.header.last().index <= after
        && (count < 2 || prev_term == last_term)
}

/// Accepts a batch without reading it. All its entries have the same term.
fn accept_unread(found: &mut Found) {
    found.body = Body::Whole;
    if found.header.count > 0 {
        found.runs = vec![Position { index: found.header.first, term: found.header.last_term }];
    }
}
