//! Keeps the commands in flight: proposed, but not answered yet. Returns those that a leader lost.
//!
//! If a leader fails, some of the commands that it has taken are in the log of its successor. The
//! others are lost. This member proposes the lost ones again, so their clients notice nothing.
//!
//! Laws:
//!  1. A command is proposed again only if no earlier copy of it can ever be applied. A proposal
//!     names the term in which it was sent, and a leader takes it only in this term. The terms of a
//!     log never go down. So after an entry of a later term, no entry of that term can follow.
//!  2. If a snapshot replaces entries that this member has not applied, the fate of its commands is
//!     unknown. They are not proposed again, and their requests time out.
//!  3. At most [`Limits::uncommitted_bytes_max`] are kept. A proposal for which there is no
//!     room is not kept, and neither is one to a leader that does not check terms.
//!
//! Reads, lease renewals and membership changes are retried, too. A membership change is checked again,
//! and is refused if the remaining members are too few for it. All requests keep their deadlines.
//!
//! A request times out if its command was lost and not kept (law 3). The limit is 256 MiB by
//! default, and a leader that is an etcd does not check terms. A request also times out
//! if its proposal is lost although the leader stays. A follower therefore keeps its queue while it has
//! no connection to the leader.
//!
//! Worked example: n2 sends `put a` to n1, the leader of term 4, and n1 fails. n3 leads term 5. Its
//! first entry is 9@5. When n2 applies this entry, its client still waits, so `put a` is not among
//! the entries up to 8. n2 sends it to n3.

use std::collections::VecDeque;

use bytes::Bytes;

use super::queue::QueuedCommand;
use crate::id::{RequestId, Term};
use crate::limits::Limits;
use crate::node::requests::Requests;

/// The proposals whose clients still wait, oldest first.
#[derive(Debug, Default)]
pub(in crate::node) struct InFlight {
    proposals: VecDeque<Proposal>,
    bytes: usize,
    /// The latest term of which this member has applied an entry.
    applied: Term,
}

#[derive(Debug)]
pub(in crate::node) struct Proposal {
    term: Term,
    /// The encoded commands, one after the other.
    pub encoded: Bytes,
    pub commands: Vec<QueuedCommand>,
}

impl InFlight {
    pub(crate) fn keep(
        &mut self,
        term: Term,
        encoded: Bytes,
        commands: Vec<QueuedCommand>,
        limits: &Limits,
    ) {
        if (self.bytes + encoded.len()) as u64 <= limits.uncommitted_bytes_max {
            self.bytes += encoded.len();
            self.proposals.push_back(Proposal { term, encoded, commands });
        }
    }

    /// Drops the oldest proposals whose commands were all applied. `is_unapplied` tells whether a
    /// request's command is still unapplied.
    pub(crate) fn drop_applied(&mut self, is_unapplied: impl Fn(RequestId) -> bool) {
        while let Some(first) = self.proposals.front()
            && !first.commands.iter().any(|command| is_unapplied(command.id))
        {
            self.bytes -= first.encoded.len();
            self.proposals.pop_front();
        }
    }

    /// Drops the proposals whose requests all have their answers, also those that timed out.
    pub(crate) fn drop_answered(&mut self, requests: &Requests) {
        let is_open = |command: &QueuedCommand| requests.owes(command.id);
        self.proposals.retain(|proposal| proposal.commands.iter().any(is_open));
        self.bytes = self.proposals.iter().map(|proposal| proposal.encoded.len()).sum();
    }

    /// Notes that this member has applied an entry of `term`. Returns whether it is the term's first.
    pub(crate) fn note_term(&mut self, term: Term) -> bool {
        let before = std::mem::replace(&mut self.applied, term);
        before < term
    }

    /// Removes and returns the proposals whose term is below that of the last applied entry (law 1).
    pub(crate) fn take_lost(&mut self) -> Vec<Proposal> {
        let count = self.proposals.partition_point(|proposal| proposal.term < self.applied);
        let lost: Vec<Proposal> = self.proposals.drain(..count).collect();
        self.bytes -= lost.iter().map(|proposal| proposal.encoded.len()).sum::<usize>();
        lost
    }

    /// Forgets all proposals, because a snapshot may contain them (law 2).
    pub(crate) fn forget(&mut self) {
        (self.proposals, self.bytes) = (VecDeque::new(), 0);
    }
}
