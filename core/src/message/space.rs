//! The messages between a member with a full disk and its leader (`node/space/full_disks.rs`).
//!
//! Worked example: n3 sends `Full` once per heartbeat. Its leader n1 answers `Spared` as long as n1
//! and n2 have room.

/// A report about a disk, or the leader's answer. Each may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceNote {
    Full {
        /// The leader may clear the sender's NOSPACE alarm only while the stored bytes are below this.
        clear_below_bytes: u64,
    },
    HasRoom,
    /// The voters with free disk space are a majority.
    Spared,
    /// The voters with free disk space are not a majority, so the sender is needed.
    Needed,
}
