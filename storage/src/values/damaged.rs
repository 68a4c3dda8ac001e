//! Reads value files that may be damaged: looks for gaps (unreadable blocks), reads around them,
//! and opens a file that has lost its footer.
//!
//! Worked example: a file was cut within its third block. It is opened with two blocks and a gap.
//! The gap reaches from the last record of the second block to the first one of the next file.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::id::RevSub;
use holdfast_core::store::{Fault, FaultKind, Record};

use super::block::{BLOCK_HEADER, Block, BlockAddress};
use super::footer::{BlockRef, Footer};
use super::gaps::{Finding, Gap, Gaps, Patch};
use super::sealed::{Sealed, Source};
use crate::data_files::DataFile;
use crate::disk::Disk;

/// The longest block that is accepted without a footer. It holds one record of the largest size
/// that a frame between members can carry.
const BLOCK_BYTES_BELIEVED: u32 = 64 << 20;

impl Sealed {
    /// Notes that a block cannot be read, and returns its gap.
    pub(crate) fn note_gap(self: &Arc<Self>, source: &Source, number: usize, fault: Fault) -> Gap {
        // A damaged footer gets an empty patch at once: it has no records, so nothing has to be fetched.
        let patch = (number == self.footer.blocks.len()).then(|| Patch::whole(Vec::new()));
        let kind = FaultKind::Unreadable(match fault.kind {
            FaultKind::Disk(error) => Some(error),
            _ => None,
        });
        let gap = Gap { fault: Fault { kind, ..Fault::damage(fault.place, fault.cause) }, patch };
        if self.gaps.add(number, gap.clone()) {
            source.findings.push(Finding::Block(Arc::downgrade(self), number));
        }
        gap
    }

    /// Tells the engine again about all known gaps.
    pub(crate) fn report_gaps(self: &Arc<Self>, source: &Source) {
        for (number, _) in self.gaps.all() {
            source.findings.push(Finding::Block(Arc::downgrade(self), number));
        }
    }

    /// The range of revisions that block `number` can contain.
    pub(crate) fn revisions(&self, number: usize) -> Range<RevSub> {
        let first = |number: usize| self.footer.blocks.get(number).map(|block| block.first);
        let end = successor(self.last());
        first(number).unwrap_or(end)..first(number + 1).unwrap_or(end)
    }

    /// Whether the file was opened without its footer, and has lost blocks.
    pub(crate) fn has_lost_its_end(&self) -> bool {
        self.footer.blocks.last().is_some_and(|block| block.len == 0)
    }

    /// Whether all blocks of the file are damaged, and were patched with no records.
    pub(crate) fn has_no_record(&self) -> bool {
        let is_empty = |gap: Gap| gap.patch.is_some_and(|patch| patch.records.is_empty());
        (0..self.footer.blocks.len()).all(|number| self.gaps.get(number).is_some_and(is_empty))
    }

    /// Whether a damaged block has a replacement that is complete from `floor` on, so that a scan
    /// may use it.
    pub(crate) fn is_patched(&self, number: usize, gap: &Gap, floor: RevSub) -> bool {
        let first = self.revisions(number).start;
        gap.patch.as_ref().is_some_and(|patch| patch.is_complete(first, floor))
    }

    /// The records of a damaged block that pass their own checksums and lie in its range of
    /// revisions, in order. `None` stands for lost ones.
    pub(crate) fn remains(&self, disk: &dyn Disk, number: usize) -> Vec<Option<Record>> {
        let Some(place) = self.footer.blocks.get(number) else { return Vec::new() };
        let (mut bytes, mut wanted) = (vec![0; place.len as usize], self.revisions(number));
        if disk.read(&self.file.name, place.offset, &mut bytes).is_err() {
            return vec![None];
        }
        let mut found = Block::remains(&bytes);
        for record in &mut found {
            record.take_if(|record| !wanted.contains(&record.at));
            wanted.start = record.as_ref().map_or(wanted.start, |record| successor(record.at));
        }
        found
    }

    /// Visits the replacement records of a damaged block, from `from` on.
    pub(crate) fn scan_gap(
        &self,
        number: usize,
        gap: Gap,
        from: RevSub,
        floor: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Fault> {
        match &gap.patch {
            Some(patch) if self.is_patched(number, &gap, floor) => {
                let skipped = patch.records.partition_point(|record| record.at < from);
                Ok(patch.records[skipped..].iter().try_for_each(visit))
            }
            _ => Err(gap.fault),
        }
    }

    /// Reads a part of the file, and verifies the blocks and the footer as far as they overlap it.
    /// Notes all damaged blocks that it finds, and returns the error of the first.
    pub(crate) fn read_checked(
        self: &Arc<Self>,
        source: &Source,
        part: Range<u64>,
        read: &dyn Fn(u64, usize) -> std::io::Result<Bytes>,
    ) -> Result<Bytes, Fault> {
        let (blocks, footer_at) = (&self.footer.blocks, self.footer.end_of_blocks());
        let end_of = |block: &BlockRef| block.offset + u64::from(block.len);
        let first = blocks.partition_point(|block| end_of(block) <= part.start);
        let below = blocks.partition_point(|block| block.offset < part.end);
        let mut places: Vec<_> =
            (first..below).map(|at| (at, blocks[at].offset..end_of(&blocks[at]))).collect();
        let in_footer = part.start.max(footer_at)..part.end;
        places.extend((!in_footer.is_empty()).then_some((blocks.len(), in_footer)));
        let Some((first_place, last_place)) = places.first().zip(places.last()) else {
            return Ok(Bytes::new());
        };
        let (start, end) = (first_place.1.start, last_place.1.end);
        let whole = read(start, (end - start) as usize);
        if let Some(error) = whole.as_ref().err().filter(|error| !crate::disk::shows_damage(error))
        {
            return Err(Fault::disk("cannot read values", self.file.name.to_string(), error));
        }
        let mut found = None;
        for (number, place) in places {
            let bytes = match &whole {
                Ok(whole) => {
                    Ok(whole.slice((place.start - start) as usize..(place.end - start) as usize))
                }
                Err(_) => read(place.start, (place.end - place.start) as usize),
            };
            let checked = bytes
                .map_err(|error| error.to_string())
                .and_then(|bytes| self.check(number, place.start, &bytes).map_err(String::from));
            if let Err(cause) = checked {
                let gap = self.note_gap(source, number, self.damaged_block(number, &cause));
                found.get_or_insert(gap.fault);
            }
        }
        found.map_or(Ok(()), Err)?;
        let whole = whole.map_err(|error| self.unread_block(first, &error))?;
        Ok(whole.slice((part.start - start) as usize..(part.end - start) as usize))
    }

    /// Verifies a block, or the part of the footer at `offset`.
    fn check(&self, number: usize, offset: u64, bytes: &[u8]) -> Result<(), &'static str> {
        if number < self.footer.blocks.len() {
            return Block::check(bytes, self.address(number)).map(drop);
        }
        let (footer, _) = self.footer.encode();
        let expected = footer.get((offset - self.footer.end_of_blocks()) as usize..);
        let is_same = expected.is_some_and(|expected| expected.starts_with(bytes));
        is_same.then_some(()).ok_or("the footer has changed")
    }

    /// Opens a file with an unreadable footer by scanning its blocks from the start. The file can
    /// only have revisions in `possible`, and `crc` identifies its footer. Also returns the number
    /// of the first unreadable block.
    pub(crate) fn without_footer(
        disk: &dyn Disk,
        file: Arc<DataFile>,
        crc: u32,
        possible: Range<RevSub>,
    ) -> (Sealed, usize) {
        let mut footer = Footer { file_id: file.id().unwrap_or_default(), ..Footer::default() };
        while let Some((place, block)) = next_block(disk, &file, &footer) {
            footer.is_compressed |= block.bytes().len() != place.len as usize;
            footer.blocks.push(place);
            for record in block.raw_records() {
                footer.records += 1;
                footer.tombstones += u64::from(record.tombstone);
                footer.kv_bytes += record.kv.len() as u64;
                footer.last = record.at;
            }
        }
        let number = footer.blocks.len();
        let first = if number == 0 { possible.start } else { successor(footer.last) };
        if footer.encode().1 != crc && first < possible.end {
            let offset = footer.end_of_blocks();
            footer.blocks.push(BlockRef { offset, len: 0, first });
            footer.kv_bytes += file.len.saturating_sub(offset);
            footer.last = predecessor(possible.end);
        }
        (Sealed { file, footer, crc, gaps: Gaps::default() }, number)
    }
}

/// The block after those that `footer` lists, if it is intact.
pub(crate) fn next_block(
    disk: &dyn Disk,
    file: &DataFile,
    footer: &Footer,
) -> Option<(BlockRef, Block)> {
    let (offset, mut header) = (footer.end_of_blocks(), [0; BLOCK_HEADER]);
    disk.read(&file.name, offset, &mut header).ok()?;
    let (len, first) = Block::announced(&header).filter(|(len, _)| *len <= BLOCK_BYTES_BELIEVED)?;
    let mut bytes = vec![0; len as usize];
    disk.read(&file.name, offset, &mut bytes).ok()?;
    let address =
        BlockAddress { file_id: footer.file_id, number: footer.blocks.len() as u32, first };
    Some((BlockRef { offset, len, first }, Block::verify(bytes.into(), address).ok()?))
}

/// The lowest position after `at`.
pub(crate) fn successor(at: RevSub) -> RevSub {
    at.sub.checked_add(1).map_or(at.main.after(), |sub| RevSub { sub, ..at })
}

fn predecessor(at: RevSub) -> RevSub {
    at.sub.checked_sub(1).map_or(RevSub::new(at.main.0 - 1, u32::MAX), |sub| RevSub { sub, ..at })
}
