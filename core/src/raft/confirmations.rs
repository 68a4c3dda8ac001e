//! Lets a follower's request confirm the leader, which saves the round of heartbeats (thesis 6.4).
//!
//! A follower's request for a read index, or about a lease, names the follower's term. The follower reads
//! that term after its clients have arrived.
//!
//! The argument: of three voters, the leader and this follower are a majority. So a later leader needs
//! the vote of one of them. The follower had not voted in a later term when it sent the request, and the
//! leader has not when it answers. So no later leader existed when the request left. Every write that was
//! answered before then is in this leader's log, and its read index covers that write.
//!
//! Laws:
//!  1. A request confirms the leader only if it names the leader's term, and the leader has committed an
//!     entry of that term.
//!  2. Only the request of a voter confirms, and only if three voters have no change pending.
//!  3. A request confirms only its own reads. It says nothing about reads that reached the leader while it
//!     was on its way. So it bypasses the crate's queue, in which a confirmed read releases all earlier ones.
//!
//! Any other request is confirmed by a round of heartbeats.
//!
//! Worked example: n1 leads in t4. A client reads at n2, and n2 asks with t4. n1 answers at once. A read
//! at n1 itself still waits for the answer to a heartbeat.

use super::duties::Duty;
use super::{Raft, message};
use crate::api::status::Role;
use crate::id::{Index, MemberId, Term};
use crate::message::RaftMessage;

impl Raft {
    /// The term that this member names in a request to its leader. Term 0 confirms nothing.
    pub(crate) fn term_to_name(&self) -> Term {
        if self.may(Duty::SaveRoundTrips) { self.term() } else { Term(0) }
    }

    /// The read index for a peer's request, if that request confirms this leader.
    pub(crate) fn confirmed_index(&self, from: MemberId, named: Term) -> Option<Index> {
        let is_current = named == self.term() && self.last_committed().term == named;
        // A request about a lease does not show that the peer's log has the same history as this one.
        // The peer's recent acknowledgements do.
        let confirms = is_current && self.two_followers()?.contains(&from) && self.keeps_up(from);
        confirms.then(|| self.commit().max(self.announced()))
    }

    /// The other voters, if this member leads three voters, and no change of them can be pending.
    pub(super) fn two_followers(&self) -> Option<[MemberId; 2]> {
        if self.role() != Role::Leader || self.change_pending() || !self.may(Duty::SaveRoundTrips) {
            return None;
        }
        let mut others = self.voters();
        others.retain(|voter| *voter != self.raw.id());
        others.try_into().ok().filter(|_| self.raw.is_voter())
    }

    /// Asks for a read index. The context identifies the request, and must never repeat.
    pub(crate) fn read_index(&mut self, context: Vec<u8>) {
        let request = message::read_request(self.raw.id(), self.term_to_name(), context.into());
        let least = self.announced();
        self.call(|raw| raw.queue_read(request, least));
    }

    /// Takes a peer's request for a read index.
    pub(super) fn receive_read(&mut self, request: RaftMessage) {
        let named = request.sender_term().unwrap_or_default();
        let (confirmed, least) = (self.confirmed_index(request.from, named), self.announced());
        let request = message::to_raft(request);
        match confirmed {
            Some(index) => self.raw.answer_read(request, index),
            None => self.call(|raw| raw.queue_read(request, least)),
        }
    }
}
