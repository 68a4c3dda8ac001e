//! One write of the log in flight: its pieces, their results, and the end of the operation.
//!
//! Left out: the ring.
//!
//! All parts of a synced write are submitted together, each with `RWF_DSYNC`. Each part is durable
//! when it completes, and the write ends with its last part. So no separate flush is needed. A
//! separate `fdatasync` runs on a thread of this process. It cost 33 to 45 us more CPU time for
//! each put of a single client (without the kernel's own threads), and was not measurably faster,
//! neither linked behind the body nor submitted after the last write. A chain of descriptor, body
//! and flush took longer by about one write. On a disk without a volatile cache, or with FUA, there
//! is no flush at all.
//!
//! Laws:
//!  1. An operation ends when the kernel has none of its pieces. Its buffers and its file exist
//!     until then.
//!  2. An operation succeeds only if pieces that succeeded have written all its bytes, durably if
//!     it is synced.
//!  3. A short write is continued and an interrupted one repeated, a limited number of times. Any
//!     other failure fails the operation, and none of its pieces is started after that.
//!  4. If a write finds the disk full, its operation is returned as [`NoRoom`], and so is every
//!     operation that was in flight beside it. Write and sync are one request here, so a sync may
//!     have failed, perhaps for all of them. So each must be written and synced again as a whole.
//!     Operations with parts that went through the cache are not returned: after a failed sync the
//!     cache may show data that is not on the disk.
//!
//! Worked example: a batch of parts `[(8192, 4 KiB), (24576, 64 KiB)]` starts as pieces 0 and 1.
//! Piece 1 writes 32 KiB, and is started again with the rest. When all bytes are written, the
//! operation ends.

use std::io;
use std::sync::Arc;

use rustix::io::Errno;

use crate::disk::descriptors::Handle;
use crate::disk::file::FileDisk;
use crate::disk::{Buffer, Completion, Done, FileName, NoRoom, Token, is_full};

/// The most attempts for one part. A healthy kernel needs one. Each further attempt follows a
/// short, interrupted or refused write.
const ATTEMPTS_MAX: u32 = 1_000;

pub(super) struct Flight {
    pub token: Token,
    file: FileName,
    pub handle: Arc<Handle>,
    pub sync: bool,
    parts: Vec<Part>,
    /// The number of pieces that were submitted to the kernel and have not completed.
    pending: usize,
    failed: Option<io::Error>,
    /// The error of another write in flight that found the disk full. If it is set, this write
    /// fails even if all its pieces succeed (law 4).
    doubt: Option<io::Error>,
}

struct Part {
    offset: u64,
    bytes: Buffer,
    written: usize,
    attempts: u32,
    direct: bool,
}

/// A request to the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    /// Writes what remains of the part with this number.
    Write(usize),
    /// The flush of an operation without parts.
    Flush,
}

pub(super) struct Rest<'a> {
    pub offset: u64,
    pub bytes: &'a [u8],
    pub direct: bool,
}

impl Flight {
    /// Creates the operation for these parts. Also returns the pieces to submit first.
    pub(super) fn new(
        token: Token,
        file: FileName,
        handle: Arc<Handle>,
        parts: Vec<(u64, Buffer)>,
        sync: bool,
    ) -> (Flight, Vec<Piece>) {
        let direct = handle.direct().is_some();
        let part = |(offset, bytes)| Part { offset, bytes, written: 0, attempts: 0, direct };
        let parts: Vec<Part> = parts.into_iter().map(part).collect();
        let filled = |(_, part): &(usize, &Part)| !part.bytes.is_empty();
        let mut pieces: Vec<Piece> =
            parts.iter().enumerate().filter(filled).map(|(nth, _)| Piece::Write(nth)).collect();
        if pieces.is_empty() && sync {
            pieces.push(Piece::Flush);
        }
        let (pending, failed, doubt) = (0, None, None);
        (Flight { token, file, handle, sync, parts, pending, failed, doubt }, pieces)
    }

    /// The unwritten rest of part `nth`.
    pub(super) fn rest(&self, nth: usize) -> Rest<'_> {
        let Part { offset, bytes, written, direct, .. } = &self.parts[nth];
        Rest { offset: offset + *written as u64, bytes: &bytes[*written..], direct: *direct }
    }

    /// Counts a piece as pending. Call this when the piece is queued for the kernel.
    pub(super) fn begun(&mut self) {
        self.pending += 1;
    }

    /// Handles the result of a piece. Returns the piece to start next.
    pub(super) fn returned(&mut self, piece: Piece, result: i32, disk: &FileDisk) -> Option<Piece> {
        self.pending -= 1;
        let outcome = match (u32::try_from(result), piece) {
            (Err(_), Piece::Write(nth)) => self.refused(nth, result, disk),
            (Err(_), Piece::Flush) => Err(error(result)),
            (Ok(count), Piece::Write(nth)) => self.written(nth, count as usize),
            (Ok(_), Piece::Flush) => Ok(None),
        };
        match outcome {
            Ok(next) => next.filter(|_| self.failed.is_none()),
            Err(error) => {
                self.fail(error);
                None
            }
        }
    }

    /// Handles a piece that the kernel has not taken and will not take.
    pub(super) fn withdrawn(&mut self, error: io::Error) {
        self.pending -= 1;
        self.fail(error);
    }

    /// Fails the operation. Only the first error is reported.
    pub(super) fn fail(&mut self, error: io::Error) {
        self.failed.get_or_insert(error);
    }

    /// The kind of this operation's error, if the disk was full.
    pub(super) fn full(&self) -> Option<io::ErrorKind> {
        self.failed.as_ref().filter(|error| is_full(error)).map(io::Error::kind)
    }

    /// Marks this write as failed, because another write in flight has found the disk full.
    pub(super) fn doubt(&mut self, kind: io::ErrorKind) {
        self.doubt.get_or_insert(kind.into());
    }

    /// Whether none of this operation's pieces is pending in the kernel.
    pub(super) fn is_idle(&self) -> bool {
        self.pending == 0
    }

    pub(super) fn end(self) -> Completion {
        assert!(self.is_idle(), "the kernel may still read the buffers (law 1)");
        let whole = self.parts.iter().all(|part| part.written == part.bytes.len());
        let cached = self.parts.iter().any(|part| !part.direct);
        let result = match self.failed.or(self.doubt) {
            Some(error) if cached => Err(error),
            Some(error) => {
                let parts = self.parts.into_iter().map(|part| (part.offset, part.bytes));
                Err(NoRoom::error(error, self.file, parts.collect()))
            }
            None => {
                assert!(whole, "an order without a failure is complete (law 2)");
                let buffers = self.parts.into_iter().map(|part| part.bytes).collect();
                Ok(Done { buffers, ..Done::default() })
            }
        };
        Completion { token: self.token, result }
    }

    fn written(&mut self, nth: usize, count: usize) -> io::Result<Option<Piece>> {
        let part = &mut self.parts[nth];
        part.written += count;
        assert!(part.written <= part.bytes.len(), "no more is written than was given");
        match count {
            _ if part.written == part.bytes.len() => Ok(None),
            0 => Err(io::ErrorKind::WriteZero.into()),
            _ => self.again(nth, io::ErrorKind::WriteZero.into()),
        }
    }

    /// Handles a write that has failed without writing a byte.
    fn refused(&mut self, nth: usize, result: i32, disk: &FileDisk) -> io::Result<Option<Piece>> {
        let part = &mut self.parts[nth];
        match Errno::from_raw_os_error(-result) {
            Errno::INTR | Errno::AGAIN => self.again(nth, error(result)),
            // The rest of a short write is not aligned, or the device has sectors larger than
            // `BLOCK`.
            Errno::INVAL if part.direct => {
                part.direct = false;
                disk.note("a direct write was refused: written through the cache");
                self.again(nth, error(result))
            }
            _ => Err(error(result)),
        }
    }

    fn again(&mut self, nth: usize, otherwise: io::Error) -> io::Result<Option<Piece>> {
        let part = &mut self.parts[nth];
        part.attempts += 1;
        if part.attempts == ATTEMPTS_MAX { Err(otherwise) } else { Ok(Some(Piece::Write(nth))) }
    }
}

fn error(result: i32) -> io::Error {
    io::Error::from_raw_os_error(-result)
}
