//! Reads a sealed value file: a complete file that never changes.
//!
//! Opening reads and verifies the footer. Each block is verified every time it is read from the
//! disk, because the system may have dropped a verified page from its cache and read it again. A
//! block that fails becomes a [gap](super::gaps).
//!
//! Worked example: the blocks begin at `r2.0`, `r9.1` and `r30.0`. `r10.0` is searched in the
//! second one.

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use holdfast_core::id::RevSub;
use holdfast_core::store::{Cause, Fault, FaultKind, Record};

use super::block::{BLOCK_BYTES_MAX, Block, BlockAddress};
use super::cache::{BlockId, Generation, ValueCache};
use super::footer::{BlockRef, Footer, TRAILER, Trailer};
use super::gaps::{Findings, Gap, Gaps};
use super::{Use, kept_bytes};
use crate::data_files::DataFile;
use crate::disk::{Disk, read_bytes, unreadable};

/// Everything that is needed to read values from files.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) cache: Arc<ValueCache>,
    pub(crate) generation: Generation,
    /// The most bytes that a scan reads at a time.
    pub(crate) piece_bytes: usize,
    pub(crate) findings: Arc<Findings<Weak<Sealed>>>,
    /// The last checkpoint may have reclaimed old revisions below this one. So no reader relies on them.
    pub(crate) floor: RevSub,
}

impl Source {
    /// A copy with a new cache generation, for a state that does not result from this one by
    /// applying entries.
    pub(crate) fn anew(&self) -> Source {
        Source { generation: self.cache.new_generation(), ..self.clone() }
    }

    /// Offers a written block to the cache. `is_new` is false if its records come from other files.
    pub(crate) fn written(&self, (id, block): (BlockId, Block), is_new: bool) {
        self.cache.insert_written(self.generation, id, &block, is_new);
    }
}

#[derive(Debug)]
pub(crate) struct Sealed {
    pub(crate) file: Arc<DataFile>,
    pub(crate) footer: Footer,
    pub(crate) crc: u32,
    pub(crate) gaps: Gaps,
}

impl Sealed {
    pub(crate) fn open(disk: &dyn Disk, file: Arc<DataFile>) -> Result<Sealed, Fault> {
        let damaged =
            |cause: &str| Fault::of(FaultKind::DamagedState, READING, file.name.to_string(), cause);
        let placed = |cause: Cause| cause.at(READING, file.name.to_string());
        let unread = |error| placed(unreadable(&error, FaultKind::DamagedState));
        let tail =
            file.len.checked_sub(TRAILER as u64).ok_or_else(|| damaged("it is too short"))?;
        let bytes = read_bytes(disk, &file.name, tail, TRAILER).map_err(unread)?;
        let trailer = Trailer::decode(&bytes, file.len).map_err(damaged)?;
        let len = (file.len - trailer.index_offset) as usize;
        let bytes = read_bytes(disk, &file.name, trailer.index_offset, len).map_err(unread)?;
        let (footer, crc) = Footer::decode(&bytes, trailer).map_err(placed)?;
        match file.id() == Some(footer.file_id) {
            true => Ok(Sealed { file, footer, crc, gaps: Gaps::default() }),
            false => Err(damaged("the segment is another one than its name says")),
        }
    }

    pub(crate) fn first(&self) -> RevSub {
        self.footer.blocks.first().map_or(self.footer.last, |block| block.first)
    }

    pub(crate) fn last(&self) -> RevSub {
        self.footer.last
    }

    pub(crate) fn kept_bytes(&self) -> u64 {
        kept_bytes(self.footer.kv_bytes, self.footer.records)
    }

    /// The block whose range of revisions includes `at`, if any.
    pub(crate) fn block_of(&self, at: RevSub) -> Option<BlockId> {
        Some(self.block_id(self.footer.block_of(at)?))
    }

    /// Reads a block of this file for the record at `at`, and offers it to the cache. Also returns
    /// that record if it is cached apart from its block.
    pub(crate) fn load(
        self: &Arc<Self>,
        source: &Source,
        id: BlockId,
        at: RevSub,
        how: Use,
    ) -> Result<(Block, Option<Record>), Gap> {
        let number = id.number as usize;
        self.gaps.get(number).map_or(Ok(()), Err)?;
        let BlockRef { offset, len, .. } = self.footer.blocks[number];
        let mut bytes = vec![0; len as usize];
        let read = source.disk.read(&self.file.name, offset, &mut bytes);
        let read = read.map_err(|error| self.unread_block(number, &error));
        let block = read.and_then(|()| self.verify(number, bytes.into()));
        let block = block.map_err(|fault| self.note_gap(source, number, fault))?;
        let record = source.cache.insert_read(source.generation, id, &block, at, how);
        Ok((block, record))
    }

    /// Tells the disk that a block of this file will be read soon. Returns its length.
    pub(crate) fn expect(&self, source: &Source, block: BlockId) -> usize {
        let BlockRef { offset, len, .. } = self.footer.blocks[block.number as usize];
        source.disk.expect_read(&self.file.name, offset, len as usize);
        len as usize
    }

    pub(crate) fn block_id(&self, number: usize) -> BlockId {
        BlockId { file_id: self.footer.file_id, number: number as u32 }
    }

    /// Visits the records of some blocks, from `from` on. Returns whether `visit` broke. Each disk
    /// read is larger than the one before, up to `piece_bytes`.
    pub(crate) fn scan_blocks(
        self: &Arc<Self>,
        source: &Source,
        numbers: Range<usize>,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Fault> {
        let (mut number, mut ahead) = (numbers.start, BLOCK_BYTES_MAX);
        while number < numbers.end {
            let read = self.gaps.get(number).map_or(Ok(()), Err).and_then(|()| {
                self.blocks(source, number, ahead)
                    .map_err(|fault| self.note_gap(source, number, fault))
            });
            let blocks = match read {
                Ok(blocks) => blocks,
                Err(gap) => {
                    if self.scan_gap(number, gap, from, source.floor, visit)?.is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                    number += 1;
                    continue;
                }
            };
            for block in blocks.into_iter().take(numbers.end - number) {
                let damaged = |cause| self.damaged_block(number, &cause);
                for raw in block.raw_records() {
                    if raw.at >= from && visit(&block.record(&raw).map_err(damaged)?).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                number += 1;
            }
            ahead = (ahead * 2).min(source.piece_bytes);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the block `first`. If it has to be read from the disk, also returns the following blocks
    /// that end within `bytes`. Stops before a damaged one, which is reported only if the scan gets
    /// there. The blocks are not cached, because a long scan would evict frequently used ones.
    pub(crate) fn blocks(
        &self,
        source: &Source,
        first: usize,
        bytes: usize,
    ) -> Result<Vec<Block>, Fault> {
        if let Some(block) = source.cache.block(source.generation, self.block_id(first)) {
            return Ok(vec![block]);
        }
        let (start, all) = (self.footer.blocks[first].offset, &self.footer.blocks[first..]);
        let end = |block: &BlockRef| (block.offset - start) as usize + block.len as usize;
        // Read less of a compressed file, because its blocks reach `bytes` sooner when they are
        // decompressed.
        let stored = if self.footer.is_compressed { bytes / 4 } else { bytes };
        let count = all.partition_point(|block| end(block) <= stored).max(1);
        let mut read = vec![0; end(&all[count - 1])];
        match source.disk.read(&self.file.name, start, &mut read) {
            Err(_) if count > 1 => return self.blocks(source, first, 0),
            result => result.map_err(|error| self.unread_block(first, &error))?,
        }
        // Copy each block into its own allocation. Otherwise a reader that keeps one large value
        // would keep the memory of all these blocks.
        let own = |block: &BlockRef| {
            Bytes::copy_from_slice(&read[end(block) - block.len as usize..end(block)])
        };
        let mut blocks = vec![self.verify(first, own(&all[0]))?];
        let behind = all[1..count].iter().zip(first + 1..);
        // Compressed blocks count with their expanded size.
        let mut expanded = blocks[0].bytes().len();
        blocks.extend(behind.map_while(|(block, number)| {
            let block = (expanded < bytes).then(|| self.verify(number, own(block)))?.ok()?;
            expanded += block.bytes().len();
            Some(block)
        }));
        Ok(blocks)
    }

    pub(crate) fn verify(&self, number: usize, bytes: Bytes) -> Result<Block, Fault> {
        Block::verify(bytes, self.address(number))
            .map_err(|cause| self.damaged_block(number, &cause))
    }

    /// The address that block `number` must have in its header.
    pub(crate) fn address(&self, number: usize) -> BlockAddress {
        let first = self.footer.blocks[number].first;
        BlockAddress { file_id: self.footer.file_id, number: number as u32, first }
    }

    pub(crate) fn unread_block(&self, number: usize, error: &std::io::Error) -> Fault {
        let Cause { kind, text } = unreadable(error, FaultKind::DamagedState);
        Fault { kind, ..self.damaged_block(number, &text) }
    }

    pub(crate) fn damaged_block(&self, number: usize, cause: &dyn std::fmt::Display) -> Fault {
        let block = self.footer.blocks.get(number);
        let offset = block.map_or(self.footer.end_of_blocks(), |block| block.offset);
        let place = format!("{} at offset {offset}", self.file.name);
        Fault::of(FaultKind::DamagedState, READING, place, cause)
    }
}

const READING: &str = "cannot read values";

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;

    use super::*;
    use crate::data_files::Kind;
    use crate::disk::{BLOCK, Buffer, MemoryDisk};
    use crate::values::writer::ValueFileWriter;

    /// A file of six blocks of equal size.
    fn written(is_compressible: bool) -> (Sealed, Source) {
        let (mut writer, mut out) = (ValueFileWriter::new(1, 100), Buffer::with_capacity(BLOCK));
        let mut rng = Rng::new(1);
        for main in 2..8 {
            let kv =
                (0..8_000).map(|_| if is_compressible { 7 } else { rng.next() as u8 }).collect();
            let at = RevSub::new(main, 0);
            writer.push(&Record { at, prev: None, tombstone: false, kv }, &mut out);
        }
        writer.close(&mut out);
        writer.pause(&mut out);
        let (name, cache) = (Kind::Values.file(1), Arc::new(ValueCache::new(100_000)));
        let disk = Arc::new(MemoryDisk::from_image([(name.clone(), out.to_vec())].into()));
        let (generation, findings, floor) =
            (cache.new_generation(), Arc::new(Findings::new()), RevSub::default());
        (
            writer.finish(name),
            Source { disk, cache, generation, piece_bytes: BLOCK, findings, floor },
        )
    }

    /// The decompressed size of a block is known only when it is read. So the last block may exceed
    /// the limit.
    #[test]
    fn blocks_are_read_ahead_up_to_the_allowed_bytes() {
        let len = written(false).0.footer.blocks[0].len as usize;
        let allowed = [0, 3 * len - 1, 3 * len, 3 * len + 1, 9 * len];
        for (is_compressible, expected) in [(false, [1, 2, 3, 3, 5]), (true, [1, 3, 3, 4, 5])] {
            let (file, source) = written(is_compressible);
            let count = |bytes| file.blocks(&source, 1, bytes).expect("they are whole").len();
            assert_eq!(allowed.map(count), expected, "{is_compressible}");
        }
    }
}
