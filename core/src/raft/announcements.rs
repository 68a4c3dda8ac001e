//! Lets a follower commit an entry by itself, half a round trip before the leader can.
//!
//! After its flush, a leader of three voters *announces* the end of its durable log to both followers.
//!
//! The argument: a follower is in term T, and its disk has an entry of term T at or before the announced
//! one. By log matching, the leader's disk has had the same entry in term T. These two are a majority, and
//! neither had voted in a later term when it saved the entry. That is Raft's own condition for a commit
//! (thesis 3.6.2). Only the member that counts is another one.
//!
//! Laws:
//!  1. A leader announces only durable entries. An append proves nothing, because it leaves before the flush.
//!  2. A leader announces only to voters, and only while its log has no change that it has not applied. A
//!     new leader applies the entries of its predecessors first, because they may contain one.
//!  3. The announcement, the entry and the follower have the same term. An entry of an earlier term can be
//!     replaced although a majority has it (thesis figure 3.7).
//!  4. A follower answers clients before the leader knows of the commit. So each read index covers the last
//!     announced entry of the term, also after the leader has stopped announcing. The same holds for
//!     requests about leases (`node/applier/revocations.rs`).
//!  5. A read index may therefore be uncommitted, and a follower does not commit up to it.
//!  6. A follower that restarts may have committed the announced entries (`raft/older_copy.rs`).
//!
//! Price: a read waits for the announced entries, and so for a follower's flush. That is why a leader
//! announces only while both followers work, and flush faster than the round trip
//! (`node/leadership/distances.rs`). It announces no entry that one of them has not been sent.
//!
//! Worked example: n1 sends 7@2, flushes it, and announces it. n2 flushes 7@2, commits it, and answers its
//! client. That client now reads at n1, whose commit index is still 6. The read gets the index 7, and waits
//! for the acknowledgement that n2 has already sent.

use super::Raft;
use super::duties::Duty;
use crate::id::{Index, MemberId, Position};
use crate::message::{RaftKind, RaftMessage};

#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// The last entry that this member has announced.
    sent: Position,
    /// The last entry that a leader has announced to this member.
    received: Position,
}

impl Raft {
    /// The last entry that this member has announced in the present term, or 0.
    pub(crate) fn announced(&self) -> Index {
        let sent = self.announcements.sent;
        if sent.term == self.term() { sent.index } else { Index(0) }
    }

    /// Announces the last durable entry that both followers were sent, if it is new and they gain by it.
    pub(crate) fn announce(&mut self, gains: impl Fn(MemberId) -> bool) -> Vec<RaftMessage> {
        let (durable, known) = (self.raw.persisted(), self.commit().max(self.announced()));
        if durable <= known {
            return Vec::new();
        }
        let is_fit = |follower: &MemberId| self.works(*follower) && gains(*follower);
        let Some(followers) = self.two_followers().filter(|both| both.iter().all(is_fit)) else {
            return Vec::new();
        };
        let [one, other] = followers.map(|follower| self.raw.streamed(follower));
        let (own, term, log) =
            (self.raw.id(), self.term(), self.raw.position(durable.min(one).min(other)));
        if log.term != term || log.index <= known {
            return Vec::new();
        }
        self.announcements.sent = log;
        let to = |follower| RaftMessage {
            log,
            ..RaftMessage::new(RaftKind::Durable, own, follower, term)
        };
        followers.into_iter().map(to).collect()
    }

    pub(super) fn receive_announcement(&mut self, announcement: &RaftMessage) {
        if announcement.term == self.term() && self.leader() == Some(announcement.from) {
            self.announcements.received = self.announcements.received.max(announcement.log);
            self.commit_announced();
        }
    }

    /// Commits the announced entries that this member's disk has (law 3).
    pub(super) fn commit_announced(&mut self) {
        let Position { term, index } = self.announcements.received;
        let index = index.min(self.raw.persisted());
        let is_due = index > self.commit() && term == self.term() && self.may(Duty::TakePart);
        if is_due && self.has_entry(Position { term, index }) {
            self.raw.commit_ahead(index);
        }
    }

    /// Called when a peer has restarted. After a rollback, it could lead in the same term again.
    pub(super) fn forget_announcement(&mut self) {
        self.announcements.received = Position::default();
    }
}
