//! The log's reserve: a file that the log deletes when the disk has no room for a write.
//!
//! On a file system that never overwrites in place, the log needs free space even for blocks that
//! it has written before ([`NoRoom`](crate::disk::NoRoom)). Without free space a member could
//! neither delete keys nor be elected, and so could never free space by itself. The space of the
//! reserve lasts long, because each block that is written again frees its old place. The file
//! contains noise, because some file systems do not store zeros, and deleting them would free
//! nothing.
//!
//! Left out: the decisions when to make and when to delete it ([`room`](super)).
//!
//! Laws:
//!  1. The file gets its name only when it is complete.
//!  2. The file is made on every disk, because a thin volume below the file system cannot be detected.
//!
//! Worked example: `Create reserve.new → Write noise → Rename reserve.new reserve → ready`. When a
//! write is refused: `Remove reserve → missing`.

use holdfast_core::support::rng::Rng;

use crate::disk::{Buffer, DiskOp, FileName, Job};
use crate::wal::segment::FOLDER;

/// The file is filled in parts of this many bytes.
const PIECE_BYTES: u64 = 256 << 10;

#[derive(Debug)]
pub(crate) struct Reserve {
    /// The size of the file, in bytes; 0 if the log keeps no reserve.
    bytes: u64,
    state: State,
}

/// The state of the file, or the operation that is running on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Missing,
    /// The file is missing because the disk was full. It is not created again before [`Reserve::retry`].
    Refused,
    Creating,
    Filling,
    Naming,
    Ready,
    Removing,
}

impl Reserve {
    pub(crate) fn new(bytes: u64) -> Reserve {
        Reserve { bytes, state: State::Missing }
    }

    /// Call this for an existing file with the reserve's name. Adopts the file if it has the right
    /// length, and returns whether it did.
    pub(crate) fn find(&mut self, len: u64) -> bool {
        let found = self.bytes > 0 && len == self.bytes;
        if found {
            self.state = State::Ready;
        }
        found
    }

    pub(crate) fn file() -> FileName {
        FileName::new(FOLDER, "reserve")
    }

    fn unfinished() -> FileName {
        FileName::new(FOLDER, "reserve.new")
    }

    /// Whether the reserve is complete, or not needed.
    pub(crate) fn is_whole(&self) -> bool {
        self.bytes == 0 || self.state == State::Ready
    }

    /// Begins to create the reserve file, unless it exists, is being created, or the disk is full.
    pub(crate) fn make(&mut self) -> Option<DiskOp> {
        if self.bytes == 0 || self.state != State::Missing {
            return None;
        }
        self.state = State::Creating;
        Some(DiskOp::Create { file: Reserve::unfinished(), len: 0 })
    }

    /// Handles a completed step in creating the file. Returns the next step.
    pub(crate) fn made(&mut self) -> Option<DiskOp> {
        let (next, op) = match self.state {
            State::Creating => (State::Filling, Some(noise(self.bytes))),
            State::Filling => {
                let (from, to) = (Reserve::unfinished(), Reserve::file());
                (State::Naming, Some(DiskOp::Rename { from, to }))
            }
            _ => (State::Ready, None),
        };
        self.state = next;
        op
    }

    /// Handles a failure to make the file. Returns the operation that removes the unfinished file.
    pub(crate) fn give_up(&mut self) -> DiskOp {
        self.state = State::Removing;
        DiskOp::Remove { file: Reserve::unfinished() }
    }

    /// Returns the operation that removes the file, if it is complete.
    pub(crate) fn release(&mut self) -> Option<DiskOp> {
        let ready = self.state == State::Ready;
        ready.then(|| {
            self.state = State::Removing;
            DiskOp::Remove { file: Reserve::file() }
        })
    }

    pub(crate) fn released(&mut self) {
        self.state = State::Refused;
    }

    /// Allows another attempt to create the file.
    pub(crate) fn retry(&mut self) {
        if self.state == State::Refused {
            self.state = State::Missing;
        }
    }
}

/// Fills the unfinished file with random bytes. They are computed on the disk's thread, because
/// that takes some milliseconds.
fn noise(bytes: u64) -> DiskOp {
    DiskOp::Compute(Job::new(move || {
        let mut rng = Rng::new(bytes);
        let mut piece = |at: u64| {
            let len = PIECE_BYTES.min(bytes - at) as usize;
            let mut buffer = Buffer::with_capacity(len);
            (0..len / 8).for_each(|_| buffer.extend(&rng.next().to_le_bytes()));
            (at, buffer)
        };
        let parts = (0..bytes).step_by(PIECE_BYTES as usize).map(&mut piece).collect();
        DiskOp::Write { file: Reserve::unfinished(), parts, sync: true }
    }))
}
