//! The messages with which a member fetches from its peers what its disk has lost.
//!
//! Files differ between members. So a question names only what is equal on all of them: records by
//! their revisions, log entries by their indexes, and states by their last entries.
//!
//! Worked example: a block with the records from `r40.0` up to `r52.0` is damaged. The member asks a peer
//! for this range. The peer answers with five records, and says that they cover the range up to `r52.0`.

use crate::entry::Entry;
use crate::id::{Index, Position, RevSub, Revision, Term};
use crate::store::Record;

/// A question or an answer of a repair. Each may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    AskRecords {
        number: u64,
        from: RevSub,
        /// The exclusive end of the range.
        below: RevSub,
    },
    Records {
        number: u64,
        answer: RecordsAnswer,
    },
    /// Asks for the end of the receiver's log, and for its entries.
    AskEntries {
        /// Identifies the asking process.
        number: u64,
        /// The first index that is wanted; `None` if no entries are.
        from: Option<Index>,
    },
    Entries {
        number: u64,
        answer: Box<LogAnswer>,
    },
    /// Asks for a snapshot. The answer is a [`Transfer`](super::Transfer), or nothing.
    AskState {
        /// The snapshot must include the entry with this index.
        least: Index,
    },
    /// Precedes [`Repair::Entries`] if the sender has started from a copy of its data, and has had
    /// no leader since.
    IsCopy {
        number: u64,
    },
}

/// A peer's records, from the start of the requested range on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsAnswer {
    /// All records that the peer has before `below`, in order.
    pub records: Vec<Record>,
    /// The exclusive end of the answered range. It equals the start of the requested range if the
    /// peer cannot help.
    pub below: RevSub,
    /// The peer may lack records that a compaction to this revision has made unreadable.
    pub compacted: Revision,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogAnswer {
    /// The term in which the peer leads, if it does.
    pub leads_in: Option<Term>,
    pub last: Position,
    /// The end of the peer's log or, if later, the last entry that it may have acknowledged and
    /// lost. The peer has certainly never acknowledged a committed entry after this position.
    pub tail: Position,
    pub commit: Position,
    /// The last entry of the state that it can send as a snapshot; 0 if it has no state.
    pub applied: Index,
    /// The first index that was asked for.
    pub from: Option<Index>,
    /// Entries in the order of their indexes. There may be gaps, and several entries for an index.
    pub fragments: Vec<Fragment>,
    /// The index to ask for next, if the peer has more entries.
    pub next: Option<Index>,
}

impl LogAnswer {
    /// Whether the peer has committed entries, but no state.
    pub(crate) fn lacks_state(&self) -> bool {
        self.applied == Index(0) && self.commit.index > Index(0)
    }
}

/// A single log entry, received from a peer or salvaged from a damaged log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fragment {
    /// The term of the previous entry, or this entry's own term if that is unknown. This fallback
    /// is safe: an entry of the same term at the previous index comes from the same leader, and so
    /// must be the predecessor.
    pub prev_term: Term,
    /// The entry. Its index is at least 1.
    pub entry: Entry,
}
