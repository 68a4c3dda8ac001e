//! Log entries and the hard state: the data that Raft needs again after a crash.

pub mod codec;
pub mod command;

use bytes::Bytes;

use crate::id::{Index, MemberId, Position, Term, WalSeq};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// A batch of commands in the entry codec, or nothing (a new leader's first entry).
    Normal = 0,
    ConfChange = 1,
    /// A membership change in its joint form.
    ConfChangeV2 = 2,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub at: Position,
    pub kind: EntryKind,
    /// The payload. The log, messages and the state machine share its bytes.
    pub data: Bytes,
}

/// Raft's persistent state (thesis figure 3.1), and the commit index, which may be too low.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<MemberId>,
    /// Highest index known to be committed. Recovery limits it to the last index of the log.
    pub commit: Index,
}

/// Entries that the log must make durable. `Input::Synced` confirms them by `seq`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// One more than the number of the previous append.
    pub seq: WalSeq,
    pub hard_state: HardState,
    /// Consecutive entries. If the log already has the first one's index, they replace everything
    /// from that index on, as a new leader may demand.
    pub entries: Vec<Entry>,
}
