//! Encodes records as the bytes of a value file, piece by piece.
//!
//! A piece begins with [`ValueFileWriter::resume`] and ends with [`ValueFileWriter::pause`]. Its
//! length is a multiple of the disk's block. The writer keeps the remaining bytes for the next
//! piece. The caller decides when a piece is long enough.
//!
//! Worked example: records of 10, 10 and 60 KiB give three blocks with one record each, because the
//! first two together would exceed 16 KiB. The index and the trailer follow.

use std::sync::Arc;

use holdfast_core::store::Record;

use super::block::{BLOCK_HEADER, Block, BlockBuilder};
use super::cache::BlockId;
use super::compress::Compressor;
use super::footer::{BlockRef, Footer};
use super::gaps::Gaps;
use super::sealed::Sealed;
use crate::data_files::DataFile;
use crate::disk::{BLOCK, Buffer, FileName};

#[derive(Debug)]
pub(crate) struct ValueFileWriter {
    builder: BlockBuilder,
    compressor: Compressor,
    footer: Footer,
    /// The bytes after the last whole disk block of a piece. The next piece begins with them.
    rest: Vec<u8>,
    written: u64,
    crc: Option<u32>,
}

impl ValueFileWriter {
    /// Begins file `id`. Its blocks are closed before they would exceed `block_bytes`.
    pub(crate) fn new(id: u64, block_bytes: usize) -> ValueFileWriter {
        ValueFileWriter {
            builder: BlockBuilder::new(block_bytes),
            compressor: Compressor::default(),
            footer: Footer { file_id: id, ..Footer::default() },
            rest: Vec::new(),
            written: 0,
            crc: None,
        }
    }

    /// Begins a piece. `out` must be empty.
    pub(crate) fn resume(&mut self, out: &mut Buffer) {
        out.extend(&self.rest);
    }

    /// Adds a record; revisions must ascend. If this completes a block, the block is written to
    /// `out` and returned.
    pub(crate) fn push(&mut self, record: &Record, out: &mut Buffer) -> Option<(BlockId, Block)> {
        let complete = match self.builder.push(record) {
            true => None,
            false => {
                let block = self.end_block(out);
                assert!(self.builder.push(record), "an empty block takes any record");
                Some(block)
            }
        };
        self.footer.records += 1;
        self.footer.tombstones += u64::from(record.tombstone);
        self.footer.kv_bytes += record.kv.len() as u64;
        self.footer.last = record.at;
        complete
    }

    /// Ends the file. It must have a record. Returns the last block.
    pub(crate) fn close(&mut self, out: &mut Buffer) -> (BlockId, Block) {
        let last = self.end_block(out);
        let (bytes, crc) = self.footer.encode();
        out.extend(&bytes);
        self.crc = Some(crc);
        last
    }

    /// Ends a piece, after which `out` can be written to the disk. Returns whether it is the last
    /// piece.
    pub(crate) fn pause(&mut self, out: &mut Buffer) -> bool {
        let whole = out.len() / BLOCK * BLOCK;
        self.rest.clear();
        self.rest.extend_from_slice(&out[whole..]);
        out.truncate(whole);
        self.written += whole as u64;
        self.crc.is_some()
    }

    pub(crate) fn finish(self, name: FileName) -> Sealed {
        let crc = self.crc.expect("finish follows the last piece");
        let file = Arc::new(DataFile { name, len: self.written });
        Sealed { file, footer: self.footer, crc, gaps: Gaps::default() }
    }

    fn end_block(&mut self, out: &mut Buffer) -> (BlockId, Block) {
        let first = self.builder.first().expect("a block is ended when it holds a record");
        let number = self.footer.blocks.len() as u32;
        let file_id = self.footer.file_id;
        let block = self.builder.finish(file_id, number);
        let (start, records) = (out.len(), &block.bytes()[BLOCK_HEADER..]);
        match self.compressor.compress(records) {
            Some(compressed) => {
                out.extend(&block.header_of(compressed));
                out.extend(compressed);
                self.footer.is_compressed = true;
            }
            None => out.extend(block.bytes()),
        }
        let (offset, len) = (self.written + start as u64, (out.len() - start) as u32);
        self.footer.blocks.push(BlockRef { offset, len, first });
        (BlockId { file_id, number }, block)
    }
}
