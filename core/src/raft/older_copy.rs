//! Keeps committed entries safe when a member lacks entries that it has acknowledged.
//!
//! The last of these entries is the member's *virtual tail*. Recovery finds it if the log is
//! damaged. But an older copy of a disk shows no damage. Such a copy arises when somebody restores
//! a snapshot of the volume, or when the disk loses writes that it has confirmed. At the indexes of
//! the missing entries, the copy may have entries that were never committed.
//!
//! When a member connects, the leader compares the end of the member's log with the entries that
//! the member has acknowledged. With its heartbeats it tells the member which committed entry is
//! missing. Until the member has that entry again, it votes only for candidates that have it, and
//! is no candidate itself. So an entry that was committed with its acknowledgement stays in the log
//! of every later leader.
//!
//! A follower also commits announced entries without the leader's knowledge (`raft/announcements.rs`). If
//! it restarts without one that the leader has not committed, the leader names that entry, too. Most likely
//! the member never had it. So the leader sends the entries first. They count as lost only if the member
//! loses its leader, or restarts again, before they have arrived.
//!
//! For this comparison, two members that connect tell each other the end of their durable logs.
//!
//! Leaves out acknowledgements and votes of earlier terms, which no leader remembers.
//!
//! Laws:
//!  1. A leader relies only on the part of a member's log that it has compared with its own.
//!  2. A follower commits up to the index in a heartbeat only if its log has that entry, with the
//!     same term.
//!  3. A member that lacks an entry that it has acknowledged votes only for candidates that have
//!     it, and is no candidate itself.
//!  4. The virtual tail stays until the durable log reaches it.
//!
//! With an older copy, no acknowledged write is lost in two cases:
//!  * The other members have committed an entry since the member stopped, in the same term or a
//!    later one.
//!  * The leader of that term still leads, has an acknowledgement from the member in that term, and
//!    is the first to talk to the member.
//!
//! Nothing is promised if a majority of the members have older copies, if the copy is from before a
//! membership change, or if the member votes before it has heard from that leader. The driver saves the
//! lost entry that a leader has named, and the leader names it again after a restart. A copy from the time
//! when the member was the only voter stops at its first contact with a peer (`fencing/disputes.rs`).
//!
//! Worked example: n3 has acknowledged all entries up to 9@4, and comes back with a log that ends
//! at 5@2. The leader n1 names 9@4 in each heartbeat to n3. n1 dies. The log of n2 ends at 8@4, so
//! n3 refuses to vote for n2. n1 returns with a log up to 10@4, and is elected.

use std::collections::BTreeMap;

use super::Raft;
use crate::api::status::Role;
use crate::id::{Incarnation, Index, MemberId, Position, Term};
use crate::message::{Extension, PeerHello, RaftKind, RaftMessage};
use crate::raft::duties::Duty;

#[derive(Debug, Default)]
pub(super) struct OlderCopies {
    /// The latest incarnation of each peer that has connected. A log loses no entries within one
    /// incarnation.
    runs: BTreeMap<MemberId, Incarnation>,
    /// For each member that came back with lost entries: the leader's term, and the last of them.
    lost: BTreeMap<MemberId, (Term, Loss)>,
    /// The virtual tail: the last lost entry that this member may have acknowledged (law 4).
    tail: Option<Position>,
    /// The last lost entry that a leader has reported to this member since the process started.
    named: Position,
    /// The entry in `named`, until it is reported to the operator.
    untold: Option<Loss>,
}

/// The last entry that may have been committed with a member's help, and that the member lacks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss {
    pub upto: Position,
    /// The member has acknowledged some of the missing entries. Otherwise they were only announced.
    pub is_certain: bool,
}

impl OlderCopies {
    pub(super) fn new(tail: Option<Position>) -> OlderCopies {
        OlderCopies { tail, ..OlderCopies::default() }
    }
}

impl Raft {
    /// Notes that a peer has connected. A leader then relies only on the part of the peer's log
    /// that it can compare, and sends the rest again. That is safe, because the commit index never
    /// moves back. Returns whether the peer has lost entries that it had acknowledged.
    pub fn connected(&mut self, peer: MemberId, hello: &PeerHello) -> bool {
        self.older_copies.runs.retain(|member, _| self.raw.progress(*member).is_some());
        let before = self.older_copies.runs.insert(peer, hello.incarnation);
        if before == Some(hello.incarnation) {
            return false;
        }
        if self.role() != Role::Leader {
            self.forget_announcement();
            return false;
        }
        if self.older_copies.lost.contains_key(&peer) {
            // Sends a heartbeat at once: until the restarted peer knows its missing entry, it may
            // vote for any candidate.
            self.call(|raw| raw.ping());
        }
        let (last, own) = (hello.last, self.log().last().index);
        let term = self.log().term_at(last.index);
        let known = if term == Some(last.term) { last.index } else { Index(0) };
        let lowered = self.raw.lower_matched(peer, known, last.index.min(own));
        if let Some(acknowledged) = lowered {
            self.remember_lost_entry(peer, last, acknowledged.min(self.commit()), true);
        }
        let announced = self.announced();
        if announced > self.commit().max(known) && self.voters().contains(&peer) {
            self.raw.send_after(peer, last.index.min(own));
            self.remember_lost_entry(peer, last, announced, false);
        }
        lowered.is_some_and(|acknowledged| last.index < acknowledged)
    }

    /// Remembers the entry that a peer must regain before it may vote freely. Does
    /// nothing if this log has already dropped the entry, because the other members have then
    /// committed later entries without the peer.
    fn remember_lost_entry(
        &mut self,
        peer: MemberId,
        last: Position,
        index: Index,
        is_certain: bool,
    ) {
        let Some(term) = self.log().term_at(index) else { return };
        let (counted, now) = (Position { term, index }, self.term());
        if last < counted {
            // Keeps the later entry if a loss of this peer was already recorded in this term: the
            // peer may still lack that entry.
            let before = self.older_copies.lost.get(&peer).filter(|(term, _)| *term == now);
            let upto = before.map_or(counted, |(_, before)| counted.max(before.upto));
            let is_certain = is_certain || before.is_some_and(|(_, before)| before.is_certain);
            self.older_copies.lost.insert(peer, (now, Loss { upto, is_certain }));
            // Sends a heartbeat at once: until the peer knows the entry, it may vote for any
            // candidate.
            self.call(|raw| raw.ping());
        }
    }

    /// Adds to a leader's heartbeat what the crate leaves out: the term of the entry at the commit
    /// index (law 2), and the entry that the receiver has lost (law 3).
    pub(crate) fn add_lost_entry(&mut self, heartbeat: &mut RaftMessage) {
        match self.log().term_at(heartbeat.commit) {
            Some(term) => heartbeat.commit_term = term,
            None => heartbeat.commit = Index(0),
        }
        let to = heartbeat.to;
        let Some((term, loss)) = self.older_copies.lost.get(&to).copied() else { return };
        let lacks =
            self.raw.progress(to).is_some_and(|progress| progress.matched < loss.upto.index);
        if term == heartbeat.term && lacks {
            heartbeat.extend(Extension::LostEntry(loss.upto));
            heartbeat.reject = !loss.is_certain;
        } else {
            self.older_copies.lost.remove(&to);
        }
    }

    /// Checks a heartbeat by the fields that [`Raft::add_lost_entry`] has added. A leader that is
    /// an etcd leaves them empty. Its commit index is then used unchecked.
    pub(super) fn check_heartbeat(&mut self, heartbeat: &mut RaftMessage) {
        if heartbeat.term < self.term() {
            return;
        }
        let committed = Position { term: heartbeat.commit_term, index: heartbeat.commit };
        if committed.term.0 != 0 && !self.has_entry(committed) {
            heartbeat.commit = Index(0);
        }
        if let Some(lost) = heartbeat.lost_entry().filter(|lost| *lost > self.last()) {
            let copies = &mut self.older_copies;
            copies.tail = copies.tail.max(Some(lost));
            if copies.named < lost {
                let is_certain = !heartbeat.reject;
                (copies.named, copies.untold) = (lost, Some(Loss { upto: lost, is_certain }));
            }
        }
    }

    /// After a loss of entries, records a vote for this term's leader, which the next log batch
    /// saves. The member may have cast that vote and lost the record of it.
    pub(super) fn keep_vote(&mut self) {
        if self.older_copies.tail.is_some() && self.raw.vote().is_none() {
            self.raw.vote_for_leader();
        }
    }

    /// Whether this member may act on a message. While it lacks acknowledged entries, it does not
    /// campaign, and votes only for candidates that have them (law 3).
    pub(super) fn may_heed(&self, received: &RaftMessage) -> bool {
        match received.kind {
            RaftKind::RequestVote | RaftKind::RequestPreVote => {
                self.missing().is_none_or(|missing| received.log >= missing)
            }
            RaftKind::TimeoutNow => self.may(Duty::Lead),
            _ => true,
        }
    }

    /// Whether the next tick would make this member a candidate although it lacks acknowledged
    /// entries (law 3). The member then forgets its leader, as a candidate does: it must not name a
    /// dead leader to its clients.
    pub(super) fn must_not_campaign(&mut self) -> bool {
        let due = self.raw.elapsed() + 1 >= self.timeout;
        let must_not = due && self.role() != Role::Leader && !self.may(Duty::Lead);
        if must_not {
            self.keep_vote();
            self.raw.set_elapsed(self.election_ticks);
            self.raw.forget_leader();
        }
        must_not
    }

    /// What this member has lost, if the operator has not been told yet. Missing entries that were only
    /// announced count as lost once the leader is gone, because it would otherwise send them.
    pub(crate) fn take_lost(&mut self) -> Option<Loss> {
        let is_due = self.older_copies.untold?.is_certain || self.leader().is_none();
        let loss = self.older_copies.untold.take_if(|_| is_due)?;
        (loss.is_certain || self.missing().is_some()).then_some(loss)
    }

    /// The lost entry that this member must regain before it may vote freely.
    pub(crate) fn missing(&self) -> Option<Position> {
        self.older_copies.tail.filter(|tail| *tail > self.last())
    }

    /// The last lost entry that this member may have acknowledged, until the durable log has it.
    pub(crate) fn virtual_tail(&self) -> Option<Position> {
        self.older_copies.tail
    }

    /// The last lost entry that a leader has reported since the process started, or zero.
    pub(crate) fn named_loss(&self) -> Position {
        self.older_copies.named
    }

    /// Lowers the virtual tail to `to`. No later entry was or can be committed with this member's
    /// acknowledgement.
    pub(crate) fn lower_tail(&mut self, to: Position) {
        self.older_copies.tail = self.older_copies.tail.map(|tail| tail.min(to));
        self.forget_durable_tail();
    }

    /// Drops the virtual tail once the durable log has reached it (law 4).
    pub(super) fn forget_durable_tail(&mut self) {
        self.older_copies.tail.take_if(|tail| *tail <= self.raw.position(self.raw.persisted()));
    }

    /// The end of the log, including entries that were received in this turn.
    pub(crate) fn last(&self) -> Position {
        self.raw.last()
    }
}
