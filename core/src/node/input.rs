//! The inputs of a node: requests, messages, and reports from the disk and the driver.
//!
//! An effect that takes time is answered by an input: `Append` by `Synced`, `Checkpoint` by
//! `Checkpointed`, `Ship` by `Shipped`, `Install` by `Installed`, `Fetch` by `Fetched`.

use crate::api::membership::PeerRefusal;
use crate::api::request::Request;
use crate::entry::Entry;
use crate::fencing::newcomer::Claim;
use crate::fencing::standing::Introduction;
use crate::id::{Index, MemberId, Position, Term, WalSeq};
use crate::message::{Message, PeerHello, Route, SnapshotMeta};
use crate::store::Fault;

#[derive(Clone, Debug)]
pub enum Input {
    /// Changes nothing. Fuzz targets use it to let time pass.
    Wake,
    /// A reading of the wall clock. A leader stamps the entries that it appends with the latest
    /// reading. Without a reading, entries have no time.
    WallClock {
        unix_ms: u64,
    },
    Request(Request),
    /// A message from a peer. The handshake of its connection was checked.
    Message {
        from: MemberId,
        message: Message,
    },
    /// A connection to a peer has opened, and its handshake was checked.
    Connected {
        peer: MemberId,
        hello: PeerHello,
    },
    /// The connection over which this member sends to a peer is closed.
    Disconnected {
        peer: MemberId,
    },
    /// The route of a peer's messages has changed. It holds for all later messages.
    Routed {
        peer: MemberId,
        route: Route,
    },
    /// A peer's process has ended: its connections are closed, and no new one can be made.
    Ended {
        peer: MemberId,
    },
    /// Bytes of a long message from a peer are arriving. Its later messages wait behind that one.
    Arriving {
        peer: MemberId,
    },
    /// A peer has introduced itself, whether this member has accepted it or not.
    Met(Introduction),
    /// A process without data has asked to replace a member.
    Claimed(Claim),
    /// A peer has refused this member. The node weighs that against the other peers.
    Refused {
        peer: MemberId,
        why: PeerRefusal,
    },
    /// This member was removed, and the caller is certain of that.
    Removed,
    /// Every [`Append`](crate::entry::Append) up to this one is durable.
    Synced {
        /// The number of that append. The log numbers its batches separately.
        seq: WalSeq,
    },
    /// The checkpoint of `Effect::Checkpoint` is durable.
    Checkpointed {
        /// The last entry it includes.
        at: Position,
    },
    /// The checkpoint of `Effect::Checkpoint` failed. The one before it stays valid.
    CheckpointFailed,
    /// The engine could not begin the checkpoint of `Effect::Checkpoint`. It can begin one now.
    CheckpointPostponed,
    /// The driver needs a newer checkpoint, for example because the durable one has damaged files.
    CheckpointWanted,
    /// The log must keep the entries after `after` for etcd members, which would otherwise get one
    /// snapshot after another. `None` if they need no entries any more.
    EntriesNeeded {
        after: Option<Index>,
    },
    /// The etcd members have applied what was committed when
    /// [`Node::awaits_etcds`](super::Node::awaits_etcds) became true.
    EtcdsCaughtUp,
    /// A comparison has found that this member's data differ from an etcd's.
    DiffersFromEtcd,
    /// The member must stop. A leader begins to hand over if another voter can take over, and the
    /// driver stops it later. Otherwise `Effect::Halt` follows at once.
    DiskFailed(Fault),
    /// The storage engine has found damaged values, or can read some again.
    Damage {
        is_unrepaired: bool,
    },
    /// The entries of `Effect::Fetch` were read from the log.
    Fetched {
        /// The number of that effect.
        number: u64,
        /// The entries, or as many of them as the log still has; empty if it has none.
        entries: Vec<Entry>,
    },
    /// The entries of `Effect::Fetch` are on the disk, but cannot be read.
    Unreadable {
        /// The number of that effect.
        number: u64,
        /// The last of these entries.
        upto: Index,
    },
    /// A snapshot from a peer is complete on this member's disk, not yet in use.
    Staged {
        from: MemberId,
        /// The sender's term when it sent the snapshot.
        term: Term,
        meta: SnapshotMeta,
    },
    /// The snapshot of `Effect::Install` is this member's state now. Store and log continue after
    /// it.
    Installed {
        meta: SnapshotMeta,
    },
    /// The transfer of `Effect::Ship` has ended.
    Shipped {
        to: MemberId,
        complete: bool,
    },
    /// The disk has no more room for the log to grow, or has room again.
    Space {
        full: bool,
    },
    /// The disk has no room for the snapshot that a peer has offered.
    NoRoomForSnapshot {
        /// The snapshot would fit if the current state were deleted, and the driver can delete it.
        fits_in_place: bool,
    },
    /// The files of the state are gone, as `Effect::DiscardState` has ordered.
    StateDiscarded,
    /// The driver has read the free space of the log's volume. `None` if the file system reports none.
    LogVolume {
        free_bytes: Option<u64>,
    },
    /// The driver has checked whether the path of the data directory still names the opened folder.
    Folder {
        /// What the driver has found at the path instead, as a sentence.
        misplacement: Option<String>,
    },
    /// The archive needs a read index. [`Output::is_confirmed`](crate::node::output::Output) answers it,
    /// however long that takes.
    Confirm,
    /// The inbox is empty: propose, persist, apply and answer now. This is the last input of each
    /// turn.
    Drained,
    /// The turn's effects are under way, and the driver would wait. The node may do a small piece
    /// of later work now. The driver repeats this between two turns while
    /// [`Node::looks_ahead`](crate::node::Node::looks_ahead) is true.
    Idle,
}
