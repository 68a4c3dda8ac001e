//! The error of a write that did not fit on a full disk.
//!
//! The error returns the write, so that it can be repeated. Most file systems overwrite a block in
//! place and need no free space for that. btrfs, ZFS and thin volumes write to another place and
//! free the old one later. On such a disk, when it is full, the log cannot even overwrite its own
//! blocks. The member can go on: no data is lost as long as the write does not count as done. The
//! owner of the write submits it again when there is room.
//!
//! Laws:
//!  1. Some, all or none of the write may be on the disk. It counts only after it has been repeated
//!     as a whole.
//!  2. A write is returned only if no sync has failed. A sync that finds the disk full is a failed
//!     sync like any other: its error returns no write and is final.
//!
//! Worked example: `Write { file, parts, sync: true }` ends with an `Err` of kind `StorageFull`.
//! [`NoRoom::take`] returns the file and the parts.

use std::{error, fmt, io};

use super::{Buffer, DiskOp, FileName};

/// An error payload with a write that did not fit on the disk, so that the caller can repeat it.
#[derive(Debug)]
pub struct NoRoom {
    file: FileName,
    parts: Vec<(u64, Buffer)>,
    cause: io::Error,
}

impl NoRoom {
    /// Makes the error for a write that failed with `cause`. If the disk is full, the error
    /// contains the write.
    pub fn error(cause: io::Error, file: FileName, parts: Vec<(u64, Buffer)>) -> io::Error {
        match is_full(&cause) {
            true => io::Error::new(cause.kind(), NoRoom { file, parts, cause }),
            false => cause,
        }
    }

    pub(super) fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<NoRoom>())
    }

    /// Takes the write out of an error.
    ///
    /// # Errors
    /// The same error, if it contains no write.
    pub fn take(error: io::Error) -> Result<NoRoom, io::Error> {
        error.downcast()
    }

    /// The operation that repeats the write, with a sync.
    pub fn into_order(self) -> DiskOp {
        DiskOp::Write { file: self.file, parts: self.parts, sync: true }
    }
}

impl fmt::Display for NoRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no room to write {}: {}", self.file, self.cause)
    }
}

impl error::Error for NoRoom {}

/// Whether an operation failed because the disk or the user's quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
