//! Describes the part of a long message that was measured, but not kept in memory.
//!
//! A gRPC message begins with its length. So a long answer is read twice: once for its length, and
//! again in pieces while the client takes it ([`crate::pieces`]). For the newest version of a key the
//! index has the length, and the value is read only once.
//!
//! Worked example: the answer to a list of 600 MB holds no pairs. It holds an [`Unread`] with the
//! range, the revision to read at, and the encoded length of the pairs.

use std::sync::{Arc, OnceLock};

use super::key_range::KeyRange;
use super::request::Range;
use crate::id::{RevSub, Revision};
use crate::support::answer_memory::Sealed;

/// A repeated field of a message, or the rest of it, that must be read from a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unread {
    /// The encoded length. It is 0 for events until they are measured.
    pub bytes: usize,
    pub(crate) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// The first `count` pairs of a range in key order, in the state just before the change `below`.
    Keys {
        range: Range,
        below: RevSub,
        count: usize,
    },
    /// The pairs of the changes in `at` from index `next` on, each encoded with the field number `field`.
    Changes {
        at: Arc<Positions>,
        next: usize,
        field: u8,
        below: Option<RevSub>,
    },
    Events(WantedEvents),
}

/// The events that one watcher wants of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WantedEvents {
    pub keys: KeyRange,
    pub no_put: bool,
    pub no_delete: bool,
    pub prev_kv: bool,
    /// Whether each piece is a message of its own.
    pub fragment: bool,
    /// The first change that is still unread. `last` is the last change that the watcher wants.
    pub next: RevSub,
    pub last: RevSub,
}

/// The positions of changes, with this list's share of the answer's memory reservation.
#[derive(Debug)]
pub(crate) struct Positions {
    pub all: Vec<RevSub>,
    memory: OnceLock<Sealed>,
}

impl PartialEq for Positions {
    fn eq(&self, other: &Positions) -> bool {
        self.all == other.all
    }
}

impl Eq for Positions {}

impl Content {
    /// Describes the pairs of the changes `all`. `below` is the exclusive bound of the read that
    /// found them, or `None` if they are the previous pairs of a write.
    pub(crate) fn changes(all: Vec<RevSub>, field: u8, below: Option<RevSub>) -> Content {
        let at = Arc::new(Positions { all, memory: OnceLock::new() });
        Content::Changes { at, next: 0, field, below }
    }
}

impl Unread {
    /// The content stays readable until the store is compacted to this revision. `None` means the
    /// revision of the write that the message answers.
    pub fn revision(&self) -> Option<Revision> {
        match &self.content {
            Content::Keys { below, .. } => Some(below.main),
            Content::Changes { below, .. } => below.map(|below| below.main),
            Content::Events(wanted) => Some(wanted.last.main),
        }
    }

    pub fn is_fragmented(&self) -> bool {
        matches!(&self.content, Content::Events(wanted) if wanted.fragment)
    }

    /// The memory of the description itself, if that grows with the content.
    pub(super) fn held_bytes(&self) -> usize {
        match &self.content {
            Content::Changes { at, .. } => size_of_val(&at.all[..]),
            Content::Keys { .. } | Content::Events(_) => 0,
        }
    }

    /// Takes the memory for this description from the reservation of its answer.
    pub(super) fn attach(&self, held: &mut Sealed) {
        if let Content::Changes { at, .. } = &self.content {
            at.memory.get_or_init(|| held.split(self.held_bytes()));
        }
    }
}
