//! Sends a durable checkpoint to another member, as the files that it consists of.
//!
//! ```text
//!  sender                                  receiver
//!  Offer {files} ──────────────────────►   checks names and sizes
//!        ◄──────────────── Have {file 0, offset 0}
//!  Chunk {file 0, offset 0} ───────────►   writes, then answers
//!        ◄──────────────── Have {file 0, offset 1 MiB}
//!        …                                 all there: reads everything back and verifies it
//!        ◄──────────────── Have {file n, offset 0}          → Staged; Shipped at the sender
//! ```
//!
//! Only the receiver knows how much has arrived, and reports it with `Have`. The sender keeps a window of
//! chunks in flight from the last `Have` on. If no answer comes, it sends a `Probe`, and resends only the
//! chunk that the receiver then asks for again. Lost, repeated and reordered messages cost only time.
//!
//! Files keep their names, because their ids are unique across members. So a file that the
//! receiver already has is not sent, and a new offer continues with the files of an interrupted
//! transfer. The files go directly to their final place, and a restart finds them again
//! ([`arrived`]).
//!
//! Laws:
//!  1. Whatever another member sends, the receiver writes only files that it created for this
//!     transfer, never beyond the offered length, and in pieces of limited size.
//!  2. The sender verifies each chunk before sending it. `Staged` is reported only when all files
//!     were read back and verified.
//!  3. If a file is not sent because the receiver has it, the receiver holds the file from then
//!     on. Otherwise a checkpoint of its own could remove the file before the snapshot is complete.

use std::sync::Arc;

use holdfast_core::id::{ClusterId, MemberId, Position};
use holdfast_core::message::Transfer;

use crate::data_files::{DataFile, Kind};
use crate::disk::Disk;
use crate::disk::operation_queue::OperationQueue;
use crate::event::EngineEvent;
use crate::values::sealed::Sealed;

mod arrived;
mod receive;
mod send;
mod verify;

pub(crate) use arrived::Arrived;
pub(crate) use receive::Receiver;
pub(crate) use send::{FilePosition, Sender};
pub(crate) use verify::Staged;

/// The largest chunk that a receiver accepts, in bytes.
pub(crate) const PIECE_BYTES_MAX: usize = 4 << 20;

/// The most chunks that are in flight.
const WINDOW_CHUNKS_MAX: usize = 16;

/// The largest number of files in an offer.
pub(crate) const FILES_MAX: usize = 1 << 16;

/// The parts of the engine that the receiver uses.
pub(crate) struct Context<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    /// Files on this disk that cannot be used. An offered file of the same name replaces them.
    pub(crate) damaged: Vec<Arc<DataFile>>,
    pub(crate) cluster: ClusterId,
    pub(crate) applied: Position,
    /// The number of bytes to read at a time.
    pub(crate) piece_bytes: usize,
    pub(crate) value_files: &'a [Arc<Sealed>],
    /// The page file and the change files of the durable state.
    pub(crate) index_files: &'a [Arc<DataFile>],
    /// The files that the durable state no longer uses, but that readers may still hold.
    pub(crate) unused_files: &'a [Arc<DataFile>],
    pub(crate) operations: &'a mut OperationQueue,
    pub(crate) outbox: &'a mut Vec<(MemberId, Transfer)>,
    pub(crate) events: &'a mut Vec<EngineEvent>,
}

impl Context<'_> {
    /// Tells another member that its transfer is not wanted or not known.
    pub(crate) fn stop(&mut self, to: MemberId, number: u64) {
        self.outbox.push((to, Transfer::Stop { number }));
    }

    /// Finds the durable state's value file with the name and length of `file`.
    pub(crate) fn value_file(&self, file: &DataFile) -> Option<Arc<Sealed>> {
        let known = self.value_files.iter().find(|value_file| *value_file.file == *file);
        known.filter(|_| self.damaged_file(file).is_none()).cloned()
    }

    pub(crate) fn damaged_file(&self, file: &DataFile) -> Option<&Arc<DataFile>> {
        self.damaged.iter().find(|damaged| damaged.name == file.name)
    }

    /// Finds a value file or index file on this disk, whether or not the durable state uses it. The
    /// file is not removed while the caller holds the result.
    pub(crate) fn known_file(&self, file: &DataFile) -> Option<Arc<DataFile>> {
        let is_manifest = Kind::of(&file.name) == Some(Kind::Manifest);
        let needed =
            self.value_files.iter().map(|value_file| &value_file.file).chain(self.index_files);
        let known = needed.chain(self.unused_files).find(|known| !is_manifest && ***known == *file);
        known.filter(|_| self.damaged_file(file).is_none()).cloned()
    }
}
