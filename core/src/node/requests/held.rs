//! Keeps writes of clients that must wait before they are proposed, within the limits of the
//! proposer's queue.

use std::collections::BTreeMap;

use super::Requests;
use crate::api::rejection::Rejection;
use crate::entry::codec;
use crate::entry::command::Command;
use crate::id::RequestId;
use crate::limits::Limits;

#[derive(Debug, Default)]
pub(in crate::node) struct HeldWrites {
    /// Each write and its encoded size, by the sequence number of its request.
    writes: BTreeMap<u64, (Command, usize)>,
    bytes: usize,
}

impl HeldWrites {
    /// Holds a write back until it is taken out or dropped.
    ///
    /// # Errors
    /// The write is larger than a request may be, or too many bytes wait already.
    pub(crate) fn hold(&mut self, command: Command, limits: &Limits) -> Result<(), Rejection> {
        let bytes = codec::encoded_len(&command);
        if bytes > limits.command_bytes_max() {
            return Err(Rejection::RequestTooLarge);
        }
        if self.bytes + bytes > limits.queued_bytes_max {
            return Err(Rejection::TooManyRequests);
        }
        self.bytes += bytes;
        self.writes.insert(command.id.sequence, (command, bytes));
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Takes out the write of a request, unless it was dropped.
    pub(crate) fn take(&mut self, id: RequestId) -> Option<Command> {
        let (command, bytes) = self.writes.remove(&id.sequence)?;
        self.bytes -= bytes;
        Some(command)
    }

    /// Takes out all writes, in the order of their requests.
    pub(crate) fn take_all(&mut self) -> Vec<Command> {
        std::mem::take(self).writes.into_values().map(|(command, _)| command).collect()
    }

    /// Drops the writes whose requests have timed out.
    pub(crate) fn drop_late(&mut self, requests: &Requests) {
        self.writes.retain(|sequence, _| requests.is_open(*sequence));
        self.bytes = self.writes.values().map(|(_, bytes)| bytes).sum();
    }
}
