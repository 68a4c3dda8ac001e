//! Walks the batches of a log in order, and finds its end and its first damage.
//!
//! A start, a salvage and a check all get the end of the log here. A start refuses a log with
//! damage, and the others keep what is left of it. Left out: the verdict on a single batch
//! ([`classify`](super::classify)), and which headers in a file without a header are believed.
//!
//! Law: the log ends before the first batch that is neither intact nor known to have been durable.
//! The witness file (`wal/end`) and the watermarks of later batches show which batches were durable.
//!
//! Worked example: the batches 5 and 8 are damaged, and batch 7 has the watermark 6. The log ends
//! with 7, and its first damage is batch 5.

use std::collections::BTreeMap;

use super::classify::{Body, Descriptor, Seen, Verdict, classify};
use super::scan::{Found, Scan};
use crate::wal::batch::Header;
use crate::wal::witness::Reached;

/// What the files of a log show.
pub(crate) struct Evidence<'a> {
    /// The files with a header.
    pub live: &'a [Scan],
    /// Their batches by number, each with its file.
    pub batches: BTreeMap<u64, (&'a Scan, &'a Found)>,
    /// Batches in files without a header. They only show that something is lost.
    pub strays: Vec<&'a Header>,
    pub witnessed: Option<Reached>,
}

/// The range of batches that belong to the log.
pub(crate) struct LogRange {
    pub start: u64,
    /// The number of the last batch, plus one.
    pub end: u64,
    /// Whether there are traces of interrupted writes from `end` on.
    pub is_torn: bool,
    /// The number and the state of the first damaged batch in the range.
    pub damage: Option<(u64, Body)>,
    /// The number of intact batches whose descriptor should be on disk, but is missing.
    pub redescribed: u64,
}

impl Evidence<'_> {
    /// Walks from batch `start` on. `chain` is the checksum of the header before that batch.
    pub(crate) fn walk(&self, start: u64, mut chain: u32) -> LogRange {
        let own = self.live.iter().flat_map(Scan::found_headers);
        let (mut proven, mut newest) = (self.witnessed.map_or(0, |reached| reached.number), 0);
        for header in own.chain(self.strays.iter().copied()) {
            (proven, newest) = (proven.max(header.watermark), newest.max(header.number));
        }
        let (mut number, mut damage, mut redescribed) = (start, None, 0);
        let is_torn = loop {
            let (scan, found) = self.batches.get(&number).copied().unzip();
            let begun = || place(self.live, number).is_some_and(|(it, at)| it.begun.contains(&at));
            let body = match found {
                Some(found) => found.body,
                None if begun() => Body::Broken,
                None => Body::Absent,
            };
            match classify(Seen {
                body,
                descriptor: found.map_or(Descriptor::Absent, |found| found.descriptor),
                chained: found.is_none_or(|found| found.header.chain == chain),
                proven: number <= proven,
                later: newest > number,
            }) {
                Verdict::Good => {}
                Verdict::KeepAndDescribe => {
                    redescribed += u64::from(scan.is_some_and(|scan| scan.has_described(number)));
                }
                // No proven batch can end the log, and any number of them may be missing.
                Verdict::Damaged => {
                    damage.get_or_insert((number, body));
                    number = number.max(proven);
                }
                Verdict::Torn => break true,
                Verdict::End => break false,
            }
            let Some(next) = number.checked_add(1) else { break false };
            (number, chain) = (next, found.map_or(0, |found| found.header.crc()));
        };
        LogRange { start, end: number, is_torn, damage, redescribed }
    }
}

/// The file and the offset where batch `number` should begin, if no complete header of that batch
/// was found. `live` must be in the order of the first batches.
pub(super) fn place(live: &[Scan], number: u64) -> Option<(&Scan, u64)> {
    let scan = live.iter().rev().find(|scan| scan.first_number() <= number)?;
    let before = scan.found.range(..number).next_back();
    Some((scan, before.map_or(scan.geometry.data, |(_, found)| found.header.end())))
}
