//! Keeps the [fingerprints](crate::fencing::lineage) in step with the log, and adds them to messages.
//!
//! Leaves out how a receiver compares them with its own (`fencing/proofs.rs`).

use super::{Raft, message};
use crate::fencing::lineage::{Lineage, Point, Proof};
use crate::id::{Index, Position};
use crate::message::{RaftKind, RaftMessage};

impl Raft {
    /// Sets the lineage (the log's fingerprints) up to an applied entry, and adds the later entries of the
    /// log. A cluster with etcds has no lineage, because etcd passes entries on in its own encoding.
    pub(crate) fn set_lineage(&mut self, mut lineage: Option<Lineage>, applied: Index) {
        if let Some(lineage) = &mut lineage {
            for entry in self.raw.entries_after(applied) {
                let entry = message::entry_from_raft(&entry);
                lineage.append(entry.at, &entry.data);
            }
        }
        self.lineage = lineage;
    }

    pub(crate) fn lineage(&self) -> Option<&Lineage> {
        self.lineage.as_ref()
    }

    /// Adds the fingerprints of the entries that the crate has appended.
    pub(super) fn follow_log(&mut self) {
        let (Some(lineage), entries) = (&mut self.lineage, self.raw.new_entries()) else {
            return;
        };
        if entries
            .last()
            .is_some_and(|last| !lineage.is_settled_at(Position::new(last.index, last.term)))
        {
            for entry in entries.iter().map(message::entry_from_raft) {
                lineage.append(entry.at, &entry.data);
            }
        }
    }

    /// The position and the fingerprint of an entry, if the log has the entry or has had it.
    pub(crate) fn point(&self, index: Index) -> Option<Point> {
        let is_known = index <= self.raw.last_index() && !self.is_installing();
        self.lineage.as_ref().filter(|_| is_known)?.point(index)
    }

    /// Adds this log's fingerprints to a message. Returns false if the message must be dropped,
    /// because it names an entry that a later leader may have replaced.
    pub(crate) fn prove(&self, message: &mut RaftMessage) -> bool {
        let names_entry = matches!(message.kind, RaftKind::Append | RaftKind::Durable)
            || message.is_acknowledgement();
        let index = if names_entry { message.log.index } else { self.last().index };
        message.proof = self
            .point(self.commit())
            .map(|committed| Proof { committed, entry: self.point(index).unwrap_or_default() });
        !names_entry || message.term >= self.term()
    }
}
