//! What an edge knows of its member: the published snapshot, the node's status, and the time.
//!
//! Only the driver's publications and turns change this state. The other parts of the edge read it.

use holdfast_core::api::query::Header;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::id::{Index, Revision};
use holdfast_core::machine;
use holdfast_core::mvcc::hash::Audience;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_storage::snapshot::Snapshot;

use super::reads::Source;

pub(super) struct MemberState {
    source: Source,
    status: Status,
    compacted: Revision,
    now: Instant,
}

impl MemberState {
    /// Whether hashes must match etcd's or only Holdfast's. Clients compare the hashes of all members.
    pub(super) fn audience(&self) -> Audience {
        if self.status().is_beside_etcd { Audience::Etcd } else { Audience::Holdfast }
    }

    pub(super) fn new(snapshot: Snapshot) -> MemberState {
        let header = Header { revision: snapshot.mark().revision, ..Header::default() };
        MemberState {
            compacted: machine::finished_compaction(&snapshot),
            source: Source { header, snapshot },
            status: Status::default(),
            now: Instant(0),
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    /// Takes a new snapshot, and returns the previous one. `restored` says that a peer has sent it.
    pub(super) fn published(&mut self, snapshot: Snapshot, restored: bool) -> Snapshot {
        self.source.header.revision = snapshot.mark().revision;
        if restored {
            self.compacted = machine::finished_compaction(&snapshot);
        }
        std::mem::replace(&mut self.source.snapshot, snapshot)
    }

    /// Takes the status and the facts of the driver's turn.
    pub(super) fn turned(&mut self, status: Status, facts: &[Fact]) {
        self.status = status;
        self.source.header.term = status.term;
        for fact in facts {
            if let Fact::CompactionFinished { revision } = fact {
                self.compacted = *revision;
            }
        }
    }

    /// The latest time that the edge was given.
    pub(super) fn now(&self) -> Instant {
        self.now
    }

    /// The newest snapshot, with the header of the answers that are read from it.
    pub(super) fn source(&self) -> &Source {
        &self.source
    }

    pub(super) fn snapshot(&self) -> &Snapshot {
        &self.source.snapshot
    }

    pub(super) fn status(&self) -> Status {
        self.status
    }

    pub(super) fn is_leader(&self) -> bool {
        self.status.role == Role::Leader
    }

    /// The last entry in the snapshot.
    pub(super) fn applied(&self) -> Index {
        self.snapshot().mark().applied.index
    }

    /// The last compaction that this member has carried out.
    pub(super) fn compacted(&self) -> Revision {
        self.compacted
    }
}
