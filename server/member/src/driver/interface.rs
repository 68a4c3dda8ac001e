//! The driver's interface: the inputs of a turn, and its output.
//!
//! The caller collects [`DriverInput`]s, passes them to [`Driver::turn`](super::Driver::turn), and
//! carries out the [`TurnOutput`]. The driver itself waits for nothing. It reads some files, but
//! writes and sends nothing.
//!
//! Laws:
//!  1. The caller carries out [`TurnOutput::orders`] first and in order. So the disk writes the log
//!     while the edges get the results.
//!  2. The edges get the publications before the replies, because edges read the data of a reply
//!     from the state that was published before it.
//!
//! Worked example: the turn that takes a put returns the order to write the log. Its completion is
//! an input of a later turn, which returns a publication and a reply.
//!
//! [`crate::router`] delivers the results to the edges.

use holdfast_core::api::auth::TokenChange;
use holdfast_core::api::membership::Membership;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::response::{Event, Response};
use holdfast_core::api::status::Status;
use holdfast_core::entry::Entry;
use holdfast_core::id::{MemberId, RequestId, Revision};
use holdfast_core::message::Message;
use holdfast_core::node::fact::Fact;
use holdfast_core::node::input::Input;
use holdfast_storage::disk::{Completion, DiskOp, Token};
use holdfast_storage::snapshot::Snapshot;

/// An event that occurred since the last turn, and triggers the next one.
#[derive(Debug)]
pub enum DriverInput {
    /// A request or an event of a peer. The driver keeps the messages that are for the storage engine.
    Core(Input),
    /// A message from an edge of this member to a peer. It may be lost.
    Tell {
        to: MemberId,
        message: Message,
    },
    Completed(Completion),
}

#[derive(Debug)]
pub enum DriverOrder {
    /// Perform a disk operation. Its result returns as [`DriverInput::Completed`].
    Disk(Token, DiskOp),
    /// Send a message to a peer. The message may be lost.
    Send { to: MemberId, message: Message },
    /// The list of members has changed: connect to these members, and drop removed ones.
    Membership(Membership),
}

/// A new state of the store, and the changes that have led to it.
#[derive(Clone, Debug)]
pub struct Publication {
    /// The snapshot, with all changes up to its mark.
    pub snapshot: Snapshot,
    /// The key changes in revision order. If this is empty although keys have changed, watchers
    /// read the changes from the store.
    pub events: Vec<Event>,
    /// The changes of simple tokens in the order of the log.
    pub tokens: Vec<TokenChange>,
    /// Whether a peer's snapshot has replaced the store. Then there are no events for the
    /// difference.
    pub restored: bool,
}

#[derive(Debug)]
pub struct Reply {
    /// The request's id. It names the edge, too.
    pub id: RequestId,
    pub result: Result<Response, Rejection>,
}

#[derive(Debug, Default)]
pub struct TurnOutput {
    /// For the disk and the peers (law 1).
    pub orders: Vec<DriverOrder>,
    /// New states for the edges. There are two if a checkpoint has become durable.
    pub publications: Vec<Publication>,
    /// Answers for the edges (law 2).
    pub replies: Vec<Reply>,
    pub warnings: Vec<String>,
    /// What happened, for logs, metrics and checkers.
    pub facts: Vec<Fact>,
    /// The applied entries, each with the store's revision after it. Empty without an archive.
    pub applied: Vec<(Entry, Revision)>,
    pub status: Status,
}

impl TurnOutput {
    pub(super) fn clear(&mut self) {
        self.orders.clear();
        self.publications.clear();
        self.replies.clear();
        self.warnings.clear();
        self.facts.clear();
        self.applied.clear();
    }
}
