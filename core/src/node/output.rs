//! The effects of a node, in the order in which the driver handles them.
//!
//! The caller owns the buffer. The driver steps all inputs of a turn, and only then handles the
//! effects. So one turn needs few writes and messages, and wakes each receiver once.

use crate::api::auth::TokenChange;
use crate::api::membership::Membership;
use crate::api::rejection::Rejection;
use crate::api::response::{Event, Response};
use crate::api::status::Status;
use crate::entry::{Append, Entry, HardState};
use crate::id::{Index, MemberId, Position, RequestId, Revision, Term};
use crate::message::{Message, SnapshotMeta};
use crate::node::fact::Fact;
use crate::store::Fault;

#[derive(Clone, Debug)]
pub enum Effect {
    /// Make a log batch durable. Answered by `Input::Synced`.
    Append(Append),
    /// Send a message to a peer. It may be lost.
    Send {
        to: MemberId,
        message: Message,
    },
    /// Publish the store's new state: its snapshot to all readers, the events to the watchers, and
    /// the token changes to the edges. Comes before every `Reply` that depends on it.
    Publish {
        /// In revision order.
        events: Vec<Event>,
        /// In the order of the log.
        tokens: Vec<TokenChange>,
    },
    Reply {
        id: RequestId,
        result: Result<Response, Rejection>,
    },
    /// Make the published state durable as a checkpoint, in the background. Answered by
    /// `Input::Checkpointed`.
    Checkpoint {
        /// The last entry and the members of the checkpoint.
        meta: SnapshotMeta,
        /// How to free the space of records that nobody can read any more.
        reclaim: Reclaim,
    },
    /// Delete files of the log that no member needs.
    Purge {
        /// The last entry that is not needed.
        upto: Index,
    },
    /// Read entries back from the log for a slow peer. Answered by `Input::Fetched`.
    Fetch {
        /// The answer repeats this number.
        number: u64,
        from: Index,
        /// The index after the last entry.
        below: Index,
        /// Stop after this many bytes, but give at least one entry.
        bytes_max: u64,
    },
    /// Send a peer the durable checkpoint that `meta` describes. Answered by `Input::Shipped`.
    Ship {
        to: MemberId,
        /// The last entry and the members of the checkpoint. The receiver gets them, too.
        meta: SnapshotMeta,
        /// This member's term. The receiver gets it, too.
        term: Term,
    },
    /// Make the staged snapshot this member's durable state, and let the log start after it.
    /// Answered by `Input::Installed`.
    Install {
        meta: SnapshotMeta,
        /// The hard state to write in the first batch of the new log.
        hard_state: HardState,
    },
    /// Make the staged snapshot this member's durable state. The log contains the snapshot's last
    /// entry, and is kept. Answered by `Input::Installed`.
    Replace {
        meta: SnapshotMeta,
    },
    /// Delete the files of a staged snapshot that is not needed.
    Discard {
        /// The snapshot's last entry.
        at: Position,
    },
    /// Delete the files of the state, so that a snapshot has room. Answered by `Input::StateDiscarded`
    /// before any other input, or not at all if the driver cannot do that now.
    DiscardState,
    /// The members, their URLs or their births (data directory ids) have changed. Connect to these
    /// members, and drop removed ones.
    Membership(Membership),
    /// Stop the member, because its state cannot be trusted any more.
    Halt(Fault),
}

/// How a checkpoint frees the disk space of records that nobody can read any more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reclaim {
    #[default]
    Nothing,
    /// Merge small files, and keep all their records.
    SmallFiles,
    /// Delete files without a readable record. Read no old file, and rewrite nothing.
    DeadFiles,
    /// Also rewrite the readable records of the files with the fewest of them, and delete these
    /// files.
    SparseFiles,
}

/// A reusable buffer that the driver owns, and that the node fills with its output.
#[derive(Debug, Default)]
pub struct Output {
    pub effects: Vec<Effect>,
    /// What happened, for logs, metrics and checkers.
    pub facts: Vec<Fact>,
    /// Applied entries, each with the store revision after it. Filled only if
    /// [`NodeConfig::tells_entries`](crate::node::NodeConfig::tells_entries) is set.
    pub applied: Vec<(Entry, Revision)>,
    /// Set when the published state has every entry that was committed before an
    /// [`Input::Confirm`](crate::node::input::Input). The driver clears it.
    pub is_confirmed: bool,
    pub status: Status,
}

impl Output {
    pub(crate) fn halt(&mut self, fault: Fault) {
        self.effects.push(Effect::Halt(fault));
    }

    pub(super) fn send(&mut self, to: MemberId, message: Message) {
        self.effects.push(Effect::Send { to, message });
    }

    /// Empties everything but the status, and keeps the memory for reuse.
    pub fn clear(&mut self) {
        self.effects.clear();
        self.facts.clear();
        self.applied.clear();
    }
}
