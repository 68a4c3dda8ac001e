//! Encodes the readable records of a run as the bytes of a value file, piece by piece.
//!
//! Each new block is offered to the cache, because new values are often read next.
//!
//! Worked example: with pieces of 256 KiB, records of 200, 200 and 200 KiB give a piece with two
//! records, and one with the third, the index and the trailer.

use holdfast_core::store::Fault;

use crate::checkpoint::reclaim::Readable;
use crate::disk::{Buffer, FileName};
use crate::sizes::Sizes;
use crate::values::active::ActiveRun;
use crate::values::sealed::{Sealed, Source};
use crate::values::writer::ValueFileWriter;

#[derive(Debug)]
pub(super) struct ValueFile {
    run: ActiveRun,
    next: u64,
    readable: Readable,
    writer: ValueFileWriter,
    piece_bytes: usize,
}

impl ValueFile {
    /// Begins a value file with the records of `run`. At least one of them must be readable.
    pub(super) fn new(
        writer: ValueFileWriter,
        run: ActiveRun,
        readable: Readable,
        sizes: Sizes,
    ) -> Self {
        ValueFile { next: run.start(), run, readable, writer, piece_bytes: sizes.piece_bytes }
    }

    /// Appends the next bytes to `out`, which must be empty. Returns whether they are the last.
    pub(super) fn next(&mut self, source: &Source, out: &mut Buffer) -> Result<bool, Fault> {
        self.writer.resume(out);
        while out.len() < self.piece_bytes {
            let Some(record) = self.run.get(self.next) else {
                self.readable.end()?;
                source.written(self.writer.close(out), true);
                break;
            };
            self.next += 1;
            if !self.readable.has(record.at)? {
                continue;
            }
            if let Some(block) = self.writer.push(record, out) {
                source.written(block, true);
            }
        }
        Ok(self.writer.pause(out))
    }

    pub(super) fn finish(self, name: FileName) -> Sealed {
        self.writer.finish(name)
    }
}
