//! Keeps slow flushes from using up Raft's timeouts, which are meant for the network.
//!
//! An election needs the flushes of the candidate, and then those of its voters. If the timers ran
//! meanwhile, each candidacy would expire, and the next one would queue more flushes.
//!
//! Laws:
//!  1. A member without a leader does not time out while its own term or vote is not durable.
//!  2. A member tells its peers once per heartbeat that it is saving its vote, unless it has a trouble such as
//!     a full disk. Members without a leader in that term then begin their timeouts anew, and so does a leader
//!     that hands over to the candidate. So do members of earlier terms whose disks are slow: their candidacy
//!     would come later, and could only split the votes.
//!  3. A leader whose own log is not durable gives a working heir up to a request timeout to flush the last
//!     entries.
//!
//! Worked example: a vote takes 3 s on each disk, and the election timeout is 1 s. n1 saves its vote for
//! itself, and then asks n2. n2 tells n1 thirty times to wait, and then grants its vote.

use super::Raft;
use crate::api::withdrawal::Trouble;
use crate::id::{MemberId, Term};
use crate::limits::Limits;
use crate::message::{RaftKind, RaftMessage};

#[derive(Debug)]
pub(super) struct SlowDisks {
    /// The ticks of a request timeout.
    patience: usize,
    /// For how many ticks this member has handed over.
    handing_over: usize,
}

impl SlowDisks {
    pub(super) fn new(limits: &Limits) -> SlowDisks {
        let patience = (limits.request_timeout.as_nanos() / limits.heartbeat.as_nanos()) as usize;
        SlowDisks { patience, handing_over: 0 }
    }

    /// The most ticks that a slow disk needs for a log batch, if its member still works.
    pub(crate) fn batch_ticks_max(&self) -> usize {
        self.patience / 2
    }
}

impl Raft {
    /// Whether a message of a member that does not lead may leave before the log is durable. The crate
    /// holds back all of them, so a slow disk would look like a lost connection.
    pub(crate) fn promises_nothing(&self, message: &RaftMessage) -> bool {
        let is_of_durable_term = message.term <= self.durable_vote.0;
        match message.kind {
            RaftKind::Propose | RaftKind::ReadIndex | RaftKind::RequestPreVote => true,
            RaftKind::RequestPreVoteResponse => !message.reject || is_of_durable_term,
            RaftKind::HeartbeatResponse => is_of_durable_term,
            _ => false,
        }
    }

    /// Counts a tick. Returns whether the election timer must stand still (law 1).
    pub(super) fn waits_for_disks(&mut self) -> bool {
        let is_saving = self.is_saving_vote();
        let heir = self.raw.heir();
        let slow = &mut self.slow_disks;
        slow.handing_over = if heir.is_some() { slow.handing_over + 1 } else { 0 };
        let may_wait = slow.handing_over + self.election_ticks < slow.patience;
        let is_flushing = |heir| self.works(heir) && self.matched(heir) < Some(self.last().index);
        if may_wait && !self.is_log_durable() && heir.is_some_and(is_flushing) {
            self.raw.set_elapsed(0);
        }
        is_saving
    }

    /// The term and the candidate of a vote that the peers should wait for (law 2).
    pub(crate) fn vote_under_way(&self) -> Option<(Term, MemberId)> {
        let can_save = self.trouble(self.raw.id()).is_none_or(|it| it == Trouble::CatchesUp);
        let tells = self.is_saving_vote() && can_save;
        tells.then_some((self.term(), self.raw.vote()?))
    }

    /// A peer is saving its vote. Returns whether this member waits for that (law 2).
    pub(crate) fn await_vote(&mut self, term: Term, candidate: MemberId, is_slow: bool) -> bool {
        let is_later = term > self.term();
        let waits = match self.leader() {
            None => term == self.term() || is_later && is_slow,
            Some(_) => is_later && self.raw.heir() == Some(candidate),
        };
        if waits {
            self.raw.set_elapsed(0);
        }
        waits
    }

    fn is_saving_vote(&self) -> bool {
        self.leader().is_none() && self.durable_vote != self.own_vote()
    }

    pub(super) fn own_vote(&self) -> (Term, Option<MemberId>) {
        (self.term(), self.raw.vote())
    }
}
