//! The events that the storage engine reports to the driver.
//!
//! Worked example: a checkpoint at `10@4` ends with `Checkpointed { at: 10@4 }`, or with
//! `CheckpointFailed` if the disk was full.

use holdfast_core::id::{MemberId, Position, Term};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Fault, Mark};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineEvent {
    Checkpointed {
        /// The last entry that the checkpoint includes.
        at: Position,
    },
    /// A checkpoint was abandoned. The state before it is still the durable one. Try again later.
    CheckpointFailed {
        cause: Fault,
        /// Whether the disk has failed a write of a checkpoint since the last such event. A full
        /// disk does not count.
        is_disk_failing: bool,
    },
    SnapshotRefused {
        from: MemberId,
        cause: Fault,
    },
    /// A snapshot from another member was declined or abandoned, because the disk has no room for it.
    NoRoomForSnapshot {
        from: MemberId,
        /// The size of the files that this member lacks.
        needed_bytes: u64,
        /// The free space, plus the size of the partly received files.
        free_bytes: u64,
    },
    /// A snapshot from another member is complete and verified. It is kept until it is installed or
    /// discarded. Also reported for a snapshot that this member does not need, because its state
    /// already includes it.
    Staged {
        from: MemberId,
        term: Term,
        /// The snapshot's log position and members.
        meta: SnapshotMeta,
    },
    /// The staged snapshot is now this engine's state, and durable.
    Installed {
        /// The snapshot's log position and members.
        meta: SnapshotMeta,
        /// The position and the revisions of the state.
        mark: Mark,
    },
    /// The transfer of a snapshot to another member has ended.
    Shipped {
        to: MemberId,
        /// Whether the receiver has the whole snapshot.
        complete: bool,
    },
    /// It is unknown which state is on the disk. The member must stop.
    Poisoned(Fault),
}
