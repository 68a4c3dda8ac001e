//! The footer of a value file: the index of its blocks, and totals of its records.
//!
//! The footer is everything behind the blocks. Its last part, of a fixed size, is the trailer.
//!
//! ```text
//! blocks …
//! index     per block: offset u64 | length u32 | first main i64 | first sub u32
//! zeros     so that the file's length is a multiple of 4096
//! trailer   magic "HFVALUES" | format u32 | blocks u32 | file id u64 | index offset u64
//!           | records u64 | tombstones u64 | kv bytes u64 | last main i64 | last sub u32
//!           | crc32 u32
//! ```
//!
//! The crc covers everything from the index on, except the crc itself. It includes the unique id of
//! the file. So manifests use it to identify the file. The format is 2 if a block is
//! compressed, and 1 otherwise.
//!
//! Laws, checked when a footer is read:
//!  1. Blocks lie one after the other from offset 0 to the index.
//!  2. The first revisions of the blocks ascend strictly. The last record is not before the first
//!     record of the last block.
//!
//! Worked example: there is one block of 100 bytes. The index is the 24 bytes at offset 100, zeros
//! follow up to 4024, and the trailer ends the file at 4096.

use holdfast_core::id::RevSub;
use holdfast_core::store::{Cause, FaultKind};

use super::block::BLOCK_HEADER;
use crate::disk::BLOCK;
use crate::numbers::{Reader, put_i64, put_u32, put_u64};

pub(crate) const TRAILER: usize = 72;

const MAGIC: &[u8; 8] = b"HFVALUES";
const FORMAT_PLAIN: u32 = 1;
const FORMAT_COMPRESSED: u32 = 2;
const INDEX_ENTRY: usize = 24;

/// An entry in the footer's index of blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockRef {
    pub(crate) offset: u64,
    pub(crate) len: u32,
    pub(crate) first: RevSub,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footer {
    pub(crate) file_id: u64,
    pub(crate) blocks: Vec<BlockRef>,
    pub(crate) records: u64,
    pub(crate) tombstones: u64,
    pub(crate) kv_bytes: u64,
    pub(crate) last: RevSub,
    pub(crate) is_compressed: bool,
}

/// The part of the trailer that is needed to find the index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trailer {
    pub(crate) index_offset: u64,
    blocks: u32,
    format: u32,
}

impl Trailer {
    /// Decodes the trailer of a file of `file_len` bytes. Its checksum is verified together with
    /// the index.
    pub(crate) fn decode(bytes: &[u8], file_len: u64) -> Result<Trailer, &'static str> {
        let mut reader = Reader::new(bytes);
        if reader.take(8) != Some(MAGIC) {
            return Err("the file does not end like a value segment");
        }
        let short = "the footer is too short";
        let format = reader.u32().ok_or(short)?;
        let blocks = reader.u32().ok_or(short)?;
        reader.u64().ok_or(short)?;
        let index_offset = reader.u64().ok_or(short)?;
        match index_offset.checked_add(u64::from(blocks) * INDEX_ENTRY as u64) {
            Some(end) if blocks > 0 && end <= file_len.saturating_sub(TRAILER as u64) => {
                Ok(Trailer { index_offset, blocks, format })
            }
            _ => Err("the footer points outside of the file"),
        }
    }
}

impl Footer {
    /// The bytes from the index to the end of the file, and their crc.
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let index_offset = self.end_of_blocks();
        let mut out = Vec::with_capacity(self.blocks.len() * INDEX_ENTRY + TRAILER + BLOCK);
        for block in &self.blocks {
            put_u64(&mut out, block.offset);
            put_u32(&mut out, block.len);
            put_i64(&mut out, block.first.main.0);
            put_u32(&mut out, block.first.sub);
        }
        let end = (index_offset as usize + out.len() + TRAILER).next_multiple_of(BLOCK);
        out.resize(end - index_offset as usize - TRAILER, 0);
        out.extend_from_slice(MAGIC);
        put_u32(&mut out, if self.is_compressed { FORMAT_COMPRESSED } else { FORMAT_PLAIN });
        put_u32(&mut out, self.blocks.len() as u32);
        put_u64(&mut out, self.file_id);
        put_u64(&mut out, index_offset);
        put_u64(&mut out, self.records);
        put_u64(&mut out, self.tombstones);
        put_u64(&mut out, self.kv_bytes);
        put_i64(&mut out, self.last.main.0);
        put_u32(&mut out, self.last.sub);
        let crc = crc32fast::hash(&out);
        put_u32(&mut out, crc);
        (out, crc)
    }

    /// Decodes the bytes from the index to the end of the file. Also returns their crc.
    pub(crate) fn decode(bytes: &[u8], trailer: Trailer) -> Result<(Footer, u32), Cause> {
        let damaged = |cause: &str| FaultKind::DamagedState.because(cause);
        let split = bytes.split_last_chunk::<4>();
        let (covered, stated) = split.ok_or_else(|| damaged("the footer is too short"))?;
        let crc = crc32fast::hash(covered);
        if crc != u32::from_le_bytes(*stated) {
            return Err(damaged("the footer's checksum does not match"));
        }
        let format = trailer.format;
        if !(FORMAT_PLAIN..=FORMAT_COMPRESSED).contains(&format) {
            let cause = format!("its format is {format}; this program reads formats 1 and 2");
            return Err(FaultKind::NewerFormat.because(cause));
        }
        Ok((Footer::fields(covered, trailer).map_err(damaged)?, crc))
    }

    fn fields(covered: &[u8], trailer: Trailer) -> Result<Footer, &'static str> {
        let mut index = Reader::new(covered);
        let blocks = (0..trailer.blocks)
            .map(|_| {
                let (offset, len) = (index.u64()?, index.u32()?);
                Some(BlockRef { offset, len, first: RevSub::new(index.i64()?, index.u32()?) })
            })
            .collect::<Option<Vec<BlockRef>>>()
            .ok_or("the index is too short")?;
        let tail = covered.len().checked_sub(TRAILER - 4).ok_or("the footer is too short")?;
        let mut tail = Reader::new(&covered[tail..]);
        let footer = Footer::totals(&mut tail, blocks).ok_or("the footer is too short")?;
        footer.check(trailer.index_offset)?;
        Ok(footer)
    }

    fn totals(tail: &mut Reader<'_>, blocks: Vec<BlockRef>) -> Option<Footer> {
        tail.take(8)?;
        let is_compressed = tail.u32()? == FORMAT_COMPRESSED;
        tail.u32()?;
        let file_id = tail.u64()?;
        tail.u64()?;
        let (records, tombstones, kv_bytes) = (tail.u64()?, tail.u64()?, tail.u64()?);
        let last = RevSub::new(tail.i64()?, tail.u32()?);
        Some(Footer { file_id, blocks, records, tombstones, kv_bytes, last, is_compressed })
    }

    fn check(&self, index_offset: u64) -> Result<(), &'static str> {
        let mut expected = 0u64;
        for block in &self.blocks {
            if block.offset != expected || (block.len as usize) < BLOCK_HEADER {
                return Err("the blocks do not lie one after the other");
            }
            expected += u64::from(block.len);
        }
        if expected != index_offset {
            return Err("the blocks do not reach up to the index");
        }
        let ascending = self.blocks.windows(2).all(|pair| pair[0].first < pair[1].first);
        match self.blocks.last() {
            Some(last) if ascending && last.first <= self.last => Ok(()),
            _ => Err("the index is not in revision order"),
        }
    }

    /// The last block that begins at or before a revision. The search starts where that block would
    /// be if all blocks had equally many revisions, and continues in steps that double.
    pub(crate) fn block_of(&self, at: RevSub) -> Option<usize> {
        let (blocks, count) = (&self.blocks, self.blocks.len());
        let begins = |number: usize| blocks[number].first <= at;
        let (first, last) = (blocks.first()?.first.main.0, self.last.main.0);
        let part = (at.main.0.saturating_sub(first)) as f64 / (last - first).max(1) as f64;
        let guess = ((part * count as f64) as usize).min(count);
        // Find `low` and `high` so that all blocks before `low` begin at or before the revision,
        // and none from `high` on does.
        let (mut low, mut high, mut step) = (guess, guess, 1);
        while high < count && begins(high) {
            (low, high, step) = (high + 1, high + step, step * 2);
        }
        while low > 0 && !begins(low - 1) {
            (low, high, step) = (low.saturating_sub(step), low - 1, step * 2);
        }
        let between = &blocks[low..high.min(count)];
        (low + between.partition_point(|block| block.first <= at)).checked_sub(1)
    }

    /// The offset of the index.
    pub(crate) fn end_of_blocks(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.offset + u64::from(block.len))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::*;

    proptest! {
        /// The revisions are distributed unevenly over the blocks.
        #[test]
        fn the_block_of_a_revision_is_the_last_that_begins_at_or_before_it(
            steps in vec((0..5000i64, 0..3u32), 1..40),
            asked in vec((0..90_000i64, 0..3u32), 20),
        ) {
            let mut first = RevSub::new(2, 0);
            let blocks: Vec<_> = steps.iter().map(|(main, sub)| {
                first = RevSub::new(first.main.0 + main + i64::from(*sub <= first.sub), *sub);
                BlockRef { offset: 0, len: 0, first }
            }).collect();
            let footer = Footer { last: first, blocks, ..Footer::default() };
            for (main, sub) in asked {
                let at = RevSub::new(main, sub);
                let expected = footer.blocks.iter().rposition(|block| block.first <= at);
                prop_assert_eq!(footer.block_of(at), expected);
            }
        }
    }

    #[test]
    fn the_blocks_of_an_index_must_be_adjacent_and_ascending() {
        let decodes = |blocks: &[(u64, u32, i64)]| {
            let blocks = blocks.iter().map(|&(offset, len, main)| BlockRef {
                offset,
                len,
                first: RevSub::new(main, 0),
            });
            let footer =
                Footer { blocks: blocks.collect(), last: RevSub::new(5, 0), ..Footer::default() };
            let bytes = footer.encode().0;
            let trailer = Trailer::decode(&bytes[bytes.len() - TRAILER..], BLOCK as u64);
            trailer.is_ok_and(|trailer| Footer::decode(&bytes, trailer).is_ok())
        };
        assert!(decodes(&[(0, 40, 2), (40, 40, 5)]));
        assert!(!decodes(&[]), "no block");
        assert!(!decodes(&[(1, 40, 2), (40, 40, 5)]), "they overlap");
        assert!(!decodes(&[(0, 40, 2), (40, 39, 5)]), "shorter than a header");
        assert!(!decodes(&[(0, 40, 5), (40, 40, 5)]), "the same revision");
        assert!(!decodes(&[(0, 40, 2), (40, 40, 6)]), "behind the last record");
        assert!(decodes(&[(0, 4_000, 2)]) && !decodes(&[(0, 4_001, 2)]), "up to the trailer");
    }
}
