//! The queue of the engine's background disk operations.
//!
//! One operation runs at a time. So operations on the same file never overtake each other, and the
//! disk has at most one piece of background writing beside the writes of the log.
//!
//! Worked example: `Remove a` and `Create a`, queued in this order, reach the disk one after the
//! other.

use std::collections::VecDeque;

use super::{DiskOp, Owner, Token};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A file of the checkpoint with this manifest id.
    Checkpoint(u64),
    /// The superblock that the engine's current phase writes.
    Superblock,
    /// A file of a snapshot from another member, with the receiver's number for the operation.
    Receive(u64),
    /// The removal of an unused file. If it fails, the next start removes the file.
    Remove,
}

#[derive(Debug, Default)]
pub(crate) struct OperationQueue {
    numbers: u64,
    queue: VecDeque<(Purpose, DiskOp)>,
    busy: Option<(u64, Purpose)>,
}

impl OperationQueue {
    pub(crate) fn push(&mut self, step: Purpose, op: DiskOp) {
        self.queue.push_back((step, op));
    }

    /// Starts the next operation if none is running.
    pub(crate) fn start(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        if self.busy.is_some() {
            return;
        }
        if let Some((step, op)) = self.queue.pop_front() {
            let token = self.token();
            self.busy = Some((token.number, step));
            ops.push((token, op));
        }
    }

    /// The purpose of a completed operation, if it came from this queue.
    pub(crate) fn completed(&mut self, number: u64) -> Option<Purpose> {
        let (_, step) = self.busy.take_if(|(busy, _)| *busy == number)?;
        Some(step)
    }

    /// A token for an operation outside the queue.
    pub(crate) fn token(&mut self) -> Token {
        self.numbers += 1;
        Token { owner: Owner::Engine, number: self.numbers }
    }
}
