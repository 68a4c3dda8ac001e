//! Reads a segment file for recovery, and lists all batches that it finds.
//!
//! It looks at each slot of the directory and at each block of the data area, so that it misses
//! nothing behind a damaged place. A *survey* reads only the header and the directory. Left out:
//! which batches belong to the log ([`classify`](super::classify)), and for which files a survey is
//! enough ([`settled`](super::settled)).
//!
//! Laws:
//!  1. Any content is accepted: no panic, and memory in proportion to the file.
//!  2. In a file with a header, only batches with the header's `uuid` count. Other batches are from
//!     earlier uses (*lives*) of the file.
//!  3. Batches in a file without a header only show that something is lost. They never become part
//!     of the log. In the data area they may even be bytes that a client has sent.
//!  4. Unreadable blocks count as damaged. But an unreadable header or directory is a fault,
//!     because without them it is unknown what is lost.
//!
//! Worked example: a file was used again. Its new header was written, and its first batch is torn.
//! `head` is the new header, and `found` has one broken batch, or none.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;

use bytes::Bytes;
use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position};
use holdfast_core::store::{Fault, FaultKind};

use super::classify::{Body, Descriptor};
use crate::disk::{BLOCK, Disk, FileName, read_what_is_left, unreadable};
use crate::wal::batch::{HEADER, Header};
use crate::wal::segment::{
    Geometry, LANES, LEN_MIN, SLOTS, SegmentHeader, Unreadable, sequence_of,
};
use crate::wal::{WalIdentity, batch};

const BLOCK_BYTES: u64 = BLOCK as u64;

const READING: &str = "cannot read the log";

/// A batch that a header or a descriptor in the file describes.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// The batch's header from the data area, or else its descriptor from the directory.
    pub header: Header,
    /// Its state in the data area; never `Absent`.
    pub body: Body,
    /// Its state in the directory.
    pub descriptor: Descriptor,
    /// Its entries above the checkpoint. Only [`scan_damaged`] keeps those of a broken body.
    pub entries: Vec<Entry>,
    /// The data of its damaged entries above the checkpoint. Any byte may be wrong.
    pub unverified: Vec<(Index, Bytes)>,
    /// The first position of each term among its entries.
    pub runs: Vec<Position>,
}

impl Found {
    fn new(header: Header, body: Body, descriptor: Descriptor) -> Found {
        let (entries, unverified, runs) = Default::default();
        Found { header, body, descriptor, entries, unverified, runs }
    }

    /// Keeps what is left of the records of a broken body. `bytes` is the whole file.
    fn keep_remains(&mut self, bytes: &[u8], after: Index) {
        let body = bytes.get(self.header.offset as usize + HEADER..).unwrap_or_default();
        let body = &body[..body.len().min(self.header.body_len as usize)];
        for (index, record) in batch::damaged_records(&self.header, body) {
            match record {
                _ if index <= after => {}
                Ok(entry) => self.entries.push(entry),
                Err(data) => self.unverified.push((index, Bytes::copy_from_slice(data))),
            }
        }
    }

    fn keep(&mut self, entries: Vec<Entry>, after: Index) {
        for entry in entries {
            if self.runs.last().is_none_or(|run| run.term != entry.at.term) {
                self.runs.push(entry.at);
            }
            if entry.at.index > after {
                self.entries.push(entry);
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct Scan {
    pub file: FileName,
    /// The number in the file's name.
    pub sequence: u64,
    /// The actual size of the file, in bytes.
    pub len: u64,
    pub geometry: Geometry,
    /// Its header, if one of the two copies is intact.
    pub head: Option<SegmentHeader>,
    /// The batches by their numbers.
    pub found: BTreeMap<u64, Found>,
    /// All valid batch headers at the beginning of a block, including those from earlier uses of the file.
    pub headers: Vec<Header>,
    /// The offsets at which a batch of this segment begins with a damaged header.
    pub begun: Vec<u64>,
    pub directory: Vec<u8>,
}

/// Reads a file into `bytes`, a buffer that is reused for each file. Entries at or below `after`
/// are verified, but not kept.
pub(crate) fn scan(
    disk: &dyn Disk,
    (file, len): (FileName, u64),
    identity: &WalIdentity,
    after: Index,
    bytes: &mut Vec<u8>,
) -> Result<Scan, Fault> {
    let geometry = Geometry::of(len - len % BLOCK_BYTES).ok_or_else(|| {
        let cause = format!(
            "it has been truncated to {len} bytes, and with its header everything in it is lost"
        );
        damaged(&file, cause)
    })?;
    bytes.resize(usize::try_from(len).expect("a file read whole fits the memory"), 0);
    let read = read_whole(disk, &file, geometry.data, bytes);
    read.map_err(|error| unreadable(&error, FaultKind::DamagedLog).at(READING, file.to_string()))?;
    let mut scan = begin((file, len), geometry, identity, bytes)?;
    scan.read_batches(bytes, after);
    scan.read_directory();
    Ok(scan)
}

/// Like [`scan`], but treats all unreadable blocks as zeros, accepts any length, and keeps the
/// readable records of broken batches.
pub(crate) fn scan_damaged(
    disk: &dyn Disk,
    (file, len): (FileName, u64),
    identity: &WalIdentity,
    after: Index,
    bytes: &mut Vec<u8>,
) -> Result<Scan, Fault> {
    let whole = (len - len % BLOCK_BYTES).max(LEN_MIN);
    let geometry =
        Geometry::of(whole).ok_or_else(|| damaged(&file, "it is too long for a segment"))?;
    bytes.clear();
    bytes.resize(len.max(whole) as usize, 0);
    read_what_is_left(disk, &file, &mut bytes[..len as usize]);
    let mut scan = begin((file, len), geometry, identity, bytes)?;
    scan.read_batches(bytes, after);
    scan.read_directory();
    let broken = scan.found.values_mut().filter(|found| found.body != Body::Whole);
    broken.for_each(|found| found.keep_remains(bytes, after));
    Ok(scan)
}

pub(super) fn damaged(file: &FileName, cause: impl Display) -> Fault {
    Fault::of(FaultKind::DamagedLog, READING, file.to_string(), cause)
}

pub(crate) fn newer_format(file: &FileName, found: u32, known: u32) -> Fault {
    let cause = format!(
        "it is of format {found}, this program reads format {known}: use the version that wrote it"
    );
    Fault::of(FaultKind::NewerFormat, READING, file.to_string(), cause)
}

/// Reads a whole file. Unreadable blocks of the data area, which begins at offset `data`, become
/// zeros (law 4).
fn read_whole(disk: &dyn Disk, file: &FileName, data: u64, bytes: &mut [u8]) -> io::Result<()> {
    if disk.read(file, 0, bytes).is_ok() {
        return Ok(());
    }
    for (nth, block) in bytes.chunks_mut(BLOCK).enumerate() {
        let at = (nth * BLOCK) as u64;
        match disk.read(file, at, block) {
            Err(error) if at < data => return Err(error),
            Err(_) => block.fill(0),
            Ok(()) => {}
        }
    }
    Ok(())
}

/// Reads only the header and the directory of a file. Lists the batches in the directory without
/// verifying them in the data area. `None` if these parts cannot be read, or if there is no header.
pub(crate) fn survey(
    disk: &dyn Disk,
    (file, len): (FileName, u64),
    identity: &WalIdentity,
) -> Result<Option<Scan>, Fault> {
    let Some(geometry) = Geometry::of(len).filter(|geometry| geometry.len == len) else {
        return Ok(None);
    };
    let mut bytes = vec![0; usize::try_from(geometry.data).expect("a directory fits the memory")];
    if disk.read(&file, 0, &mut bytes).is_err() {
        return Ok(None);
    }
    let mut scan = begin((file, len), geometry, identity, &bytes)?;
    scan.read_directory();
    let is_one = scan.geometry == geometry && scan.head.is_some();
    Ok(is_one.then_some(scan))
}

/// Reads the header of a file. `bytes` is the beginning of the file, at least up to the end of the
/// directory.
fn begin(
    (file, len): (FileName, u64),
    geometry: Geometry,
    identity: &WalIdentity,
    bytes: &[u8],
) -> Result<Scan, Fault> {
    let sequence = sequence_of(&file).expect("only segments are read");
    let head = read_head(bytes, &file, sequence)?;
    if let Some(head) = &head {
        check_identity(head, identity, &file)?;
    }
    let geometry = head.as_ref().and_then(|head| Geometry::of(head.len)).unwrap_or(geometry);
    let end = usize::try_from(geometry.data).unwrap_or(usize::MAX).min(bytes.len());
    let directory = bytes[2 * BLOCK..end].to_vec();
    let (found, headers, begun) = (BTreeMap::new(), Vec::new(), Vec::new());
    Ok(Scan { file, sequence, len, geometry, head, found, headers, begun, directory })
}

fn read_head(bytes: &[u8], file: &FileName, sequence: u64) -> Result<Option<SegmentHeader>, Fault> {
    let mut best: Option<SegmentHeader> = None;
    for copy in [0, BLOCK] {
        match SegmentHeader::decode(&bytes[copy..]) {
            Ok(head) if head.sequence != sequence || Geometry::of(head.len).is_none() => {}
            // If the two copies differ, the file was reused, and one copy is from its earlier use.
            // Take the newer one.
            Ok(head) => {
                if best.as_ref().is_none_or(|best| best.first_number < head.first_number) {
                    best = Some(head);
                }
            }
            Err(Unreadable::Nothing) => {}
            Err(Unreadable::Version(version)) => {
                return Err(newer_format(file, version, batch::FORMAT.into()));
            }
        }
    }
    Ok(best)
}

fn check_identity(
    head: &SegmentHeader,
    identity: &WalIdentity,
    file: &FileName,
) -> Result<(), Fault> {
    if (head.cluster, head.member) == (identity.cluster, identity.member) {
        return Ok(());
    }
    let cause = format!(
        "it belongs to member {} of cluster {}, and this is member {} of cluster {}: the \
         directory is another member's, or the member's name or URLs have changed",
        head.member, head.cluster, identity.member, identity.cluster
    );
    Err(Fault::of(FaultKind::Setting, READING, file.to_string(), cause))
}

impl Scan {
    /// The number of the file's first batch; 0 if the file has no header.
    pub(crate) fn first_number(&self) -> u64 {
        self.head.as_ref().map_or(0, |head| head.first_number)
    }

    /// Whether the release that wrote the file keeps a witness file (`wal/end`).
    pub(crate) fn has_witness(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.has_witness)
    }

    /// The batches with their numbers, each with this file.
    pub(crate) fn batches(&self) -> impl Iterator<Item = (u64, (&Scan, &Found))> {
        self.found.iter().map(move |(number, found)| (*number, (self, found)))
    }

    pub(crate) fn found_headers(&self) -> impl Iterator<Item = &Header> {
        self.found.values().map(|found| &found.header)
    }

    /// Whether a header that was found in this file belongs to the file's current use, and has a
    /// possible offset and number.
    fn is_own(&self, header: &Header) -> bool {
        let inside = (self.geometry.data..self.geometry.len).contains(&header.offset);
        let life = self.head.as_ref().is_none_or(|head| {
            let nth = header.number.checked_sub(head.first_number);
            head.uuid == header.uuid && nth.is_some_and(|nth| nth < self.geometry.slots())
        });
        inside && life
    }

    fn read_batches(&mut self, bytes: &[u8], after: Index) {
        let mut at = self.geometry.data;
        while let Some(rest) = usize::try_from(at).ok().and_then(|at| bytes.get(at..)) {
            if rest.len() < HEADER {
                break;
            }
            let mut step = BLOCK_BYTES;
            if let Some(header) = Header::decode(rest).filter(|header| header.offset == at) {
                self.headers.push(header.clone());
                // Without a segment header, batches do not count as content (law 3).
                let counts = self.head.is_some() && self.is_own(&header);
                if counts && !self.found.contains_key(&header.number) {
                    let entries = self.read_body(&header, rest);
                    // Skip a complete body: its entries could contain bytes that look like headers.
                    step = if entries.is_some() { header.extent() } else { step };
                    let body = if entries.is_some() { Body::Whole } else { Body::Broken };
                    let mut found = Found::new(header, body, Descriptor::Absent);
                    found.keep(entries.unwrap_or_default(), after);
                    self.found.insert(found.header.number, found);
                }
            } else if self.head.as_ref().is_some_and(|head| Header::is_begun(rest, head.uuid)) {
                self.begun.push(at);
            }
            at += step;
        }
    }

    fn read_body(&self, header: &Header, rest: &[u8]) -> Option<Vec<Entry>> {
        let fits = header.extent() <= self.geometry.len - header.offset;
        let body = rest.get(HEADER..)?.get(..header.body_len as usize).filter(|_| fits)?;
        batch::body_is_whole(header, body).then(|| batch::decode_records(header, body)).flatten()
    }

    fn read_directory(&mut self) {
        for slot in self.descriptors() {
            let header = slot.header;
            let placed = self.head.as_ref().is_none_or(|head| {
                let nth = header.number.wrapping_sub(head.first_number);
                nth < self.geometry.slots() && self.slot(nth) == slot.at
            });
            if !placed || !self.is_own(&header) {
                continue;
            }
            match self.found.get_mut(&header.number) {
                Some(found) if found.header == header => found.descriptor = Descriptor::Same,
                Some(found) => found.descriptor = Descriptor::Other,
                None => {
                    let number = header.number;
                    let found = Found::new(header, Body::Broken, Descriptor::Same);
                    self.found.insert(number, found);
                }
            }
        }
    }

    /// Whether a batch's descriptor was written. A directory block is written with the batch that
    /// fills it.
    pub(crate) fn has_described(&self, number: u64) -> bool {
        let first = self.first_number();
        let nth = number - first;
        let last = nth - nth % (LANES * SLOTS) + LANES * (SLOTS - 1) + nth % LANES;
        self.found.contains_key(&(first + last))
    }

    /// Whether the directory looks like that of a full segment: the last batch has a descriptor,
    /// and so has the newest batch that fills no directory block. An unfinished segment looks the
    /// same if its last batch completes a group of descriptors, or is one of the three before that
    /// and a recovery has just written the other descriptors.
    pub(crate) fn may_have_ended(&self) -> bool {
        let first = self.first_number();
        let fills_block = |number: u64| (number - first) % (LANES * SLOTS) >= LANES * (SLOTS - 1);
        let mut newest = self.found.iter().rev();
        let telling = [newest.clone().next(), newest.find(|(number, _)| !fills_block(**number))];
        let is_described = |(_, found): (_, &Found)| found.descriptor != Descriptor::Absent;
        telling.into_iter().flatten().all(is_described)
    }

    /// The number of batches since the file was last reused, and the offset where they end.
    pub(crate) fn extent(&self) -> (u64, u64) {
        let first = self.first_number();
        let last = self.found.values().next_back().map(|found| &found.header);
        last.map_or((0, self.geometry.data), |last| (last.number + 1 - first, last.end()))
    }

    /// All intact descriptors in the directory, including those from earlier uses of the file.
    pub(crate) fn descriptors(&self) -> Vec<Slot> {
        let slots = self.directory.chunks_exact(HEADER).enumerate();
        slots
            .filter_map(|(nth, bytes)| {
                Header::decode(bytes).map(|header| Slot { at: nth * HEADER, header })
            })
            .collect()
    }

    /// The offset of the `nth` batch's descriptor in `directory`.
    pub(crate) fn slot(&self, nth: u64) -> usize {
        let (block, within) = self.geometry.slot(nth);
        usize::try_from(block).expect("the directory fits the memory") - 2 * BLOCK + within
    }
}

pub(crate) struct Slot {
    /// Its offset in the directory.
    pub at: usize,
    pub header: Header,
}
