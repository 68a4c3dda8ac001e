//! Proposes commands to raft: those of this member, and on the leader also those that followers
//! have forwarded.
//!
//! Commands of this member wait in a [`Queue`]. On a follower raft forwards them to the leader. The
//! leader keeps them in its [`Gathering`] until its next log batch. [`plan`](super::turn::plan) decides
//! when that is.
//!
//! Laws:
//!  1. A command leaves the queue when raft has accepted it, or when its request has timed out. If
//!     raft drops the proposal, for instance because the leader hands over, the command is proposed
//!     again after the next tick.
//!  2. Only a leader proposes revocations of expired leases and notes of their remaining time. A
//!     deposed leader drops such commands from its queue. The next leader has extended the leases,
//!     and must not get the earlier decisions.
//!  3. A forwarded proposal is taken only in the term in which it was sent (law 1 of
//!     [`crate::node::proposer::in_flight`]).
//!
//! Worked example: a follower's client puts `a`. The command waits in the follower's queue until
//! the end of the turn, and then leaves as a proposal. The leader gathers it, and proposes it
//! in the same log batch as its own commands.
//!
//! Leaves out commands that change the members: `members.rs` keeps them.

pub(super) mod dater;
pub(super) mod gathering;
pub(super) mod in_flight;
pub(super) mod queue;
mod raiser;

use super::NodeConfig;
use super::ready::appends::Appends;
use super::requests::Requests;
use super::turn::plan::Proposals;
use crate::api::rejection::Rejection;
use crate::api::request::Op;
use crate::api::status::Role;
use crate::entry::codec;
use crate::entry::command::Command;
use crate::id::{Incarnation, Index, MemberId, RequestId, Term};
use crate::limits::Limits;
use crate::message::RaftMessage;
use crate::raft::Raft;
use crate::time::Instant;
use dater::Dater;
use gathering::Gathering;
use in_flight::InFlight;
use queue::Queue;
use raiser::Raiser;

/// What happens to commands that a leader has accepted and then lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfLost {
    /// They are proposed to the next leader.
    ProposeAgain,
    /// They are not proposed again, so their requests time out. A sole voter does this, because no other
    /// leader can follow. So does a member whose leader does not check the terms of proposals: that
    /// leader could still append the first copy, and the command would be applied twice.
    GiveUp,
}

/// The commands on their way into the log, from this member and from its followers.
#[derive(Default)]
pub(super) struct Proposer {
    member: MemberId,
    incarnation: Incarnation,
    queue: Queue,
    gathering: Gathering,
    in_flight: InFlight,
    /// Adds timestamps to the entries that this member appends as the leader.
    pub dater: Dater,
    raiser: Raiser,
    /// The crate `raft` has dropped a proposal since the last tick.
    was_dropped: bool,
}

impl Proposer {
    pub(super) fn new(config: &NodeConfig) -> Proposer {
        Proposer { member: config.member, incarnation: config.incarnation, ..Proposer::default() }
    }

    /// Makes a command of this member's own. No client waits for its answer.
    pub(super) fn own(&self, op: Op) -> Command {
        Command::own(self.member, self.incarnation, op)
    }

    pub(super) fn push(&mut self, op: Op) {
        let command = self.own(op);
        self.queue.push(&command);
    }

    /// Proposes a command of this member's own, bypassing the queue. It is not retried if raft drops it.
    pub(crate) fn propose_unqueued(&mut self, op: Op, raft: &mut Raft) {
        self.raise_first(raft);
        raft.propose(self.dater.dated(&codec::encode_entry(&[self.own(op)]), raft));
    }

    /// Queues a client's command.
    ///
    /// # Errors
    /// The command is larger than a request may be, or the queue is full.
    pub(super) fn admit(&mut self, command: &Command, limits: &Limits) -> Result<(), Rejection> {
        self.queue.admit(command, limits)
    }

    /// Keeps a follower's proposal until the next batch. `commands` is the number of its commands.
    pub(super) fn gather(&mut self, proposal: RaftMessage, commands: usize) {
        self.gathering.keep(proposal, commands);
    }

    /// Drops what only a leader may propose: forwarded commands, and decisions about leases
    /// (law 2). Called in every turn.
    pub(crate) fn drop_unless_leader(&mut self, role: Role) {
        if role != Role::Leader {
            self.queue.retain(|waiting| !waiting.is_of_lessor || !waiting.id.is_own());
            self.gathering = Gathering::default();
        }
    }

    /// Proposes the commands that followers have forwarded. This is also done before this member
    /// gives up the leadership, because they would be lost otherwise.
    pub(crate) fn propose_gathered(&mut self, raft: &mut Raft) {
        if raft.awaits_change() || raft.is_handing_over() {
            return;
        }
        self.raise_first(raft);
        for mut proposal in self.gathering.take() {
            for entry in &mut proposal.entries {
                entry.data = self.dater.dated(&entry.data, raft);
            }
            if is_of_term(&proposal, raft.term()) {
                raft.receive(proposal);
            }
        }
    }

    /// Proposes an entry with as many queued commands as the limits allow, followed by `audit`. Returns
    /// the bytes of those commands, even if raft has dropped the entry; `None` if the queue is empty.
    pub(crate) fn propose_next(
        &mut self,
        audit: Option<&Command>,
        if_lost: IfLost,
        limits: &Limits,
        raft: &mut Raft,
    ) -> Option<usize> {
        self.raise_first(raft);
        let next = self.queue.next(audit, self.dater.time(raft), limits)?;
        let term = raft.term();
        if raft.propose(next.entry.clone()) {
            self.gathering.proposed(next.count);
            if if_lost == IfLost::ProposeAgain {
                let commands = self.queue.list(&next);
                self.in_flight.keep(term, next.commands.clone(), commands, limits);
            }
            self.queue.proposed(&next);
        } else {
            self.queue.refused(&next);
            self.was_dropped = true;
        }
        Some(next.commands.len())
    }

    /// Proposes a change of the members. Returns whether raft has accepted it.
    pub(crate) fn propose_change(&mut self, change: &Command, raft: &mut Raft) -> bool {
        self.raise_first(raft);
        let data = codec::encode_entry(std::slice::from_ref(change));
        self.was_dropped = !raft.propose_change(data);
        !self.was_dropped
    }

    pub(crate) fn was_dropped(&self) -> bool {
        self.was_dropped
    }

    /// Allows a retry of the proposals that raft has dropped. Called once per heartbeat.
    pub(super) fn tick(&mut self) {
        self.was_dropped = false;
    }

    /// Drops the commands of clients whose requests are not open any more.
    pub(crate) fn drop_late(&mut self, requests: &Requests) {
        self.queue.retain(|waiting| waiting.id.is_own() || requests.is_open(waiting.id.sequence));
        self.in_flight.drop_answered(requests);
    }

    /// Records that this member has applied an entry of `term`. At the first entry of a term,
    /// queues the commands that earlier leaders have lost, and returns `true`. `is_unapplied` tells
    /// which requests wait for a command that this member has not applied.
    pub(super) fn applied(&mut self, term: Term, is_unapplied: impl Fn(RequestId) -> bool) -> bool {
        self.in_flight.drop_applied(&is_unapplied);
        let is_first = self.in_flight.note_term(term);
        if is_first {
            for lost in self.in_flight.take_lost() {
                self.queue.put_back(&lost.encoded, &lost.commands, |one| is_unapplied(one.id));
            }
        }
        is_first
    }

    /// Forgets the commands in flight, because the snapshot that has replaced the state may contain them.
    pub(crate) fn state_replaced(&mut self) {
        self.in_flight.forget();
    }

    /// Notes that all proposed commands are being written as one log batch, which ends at `last`.
    pub(crate) fn batch_leaves(&mut self, now: Instant, last: Index) {
        self.gathering.close_batch(now, last);
    }

    /// Whether the forwarded commands have reached the bytes that one turn may propose.
    pub(crate) fn is_gathering_full(&self, limits: &Limits) -> bool {
        self.gathering.bytes() >= limits.turn_bytes_max
    }

    pub(crate) fn gathered_bytes(&self) -> usize {
        self.gathering.bytes()
    }

    pub(crate) fn is_queue_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The state of the proposals, for the plan of a turn.
    pub(super) fn state(&self, appends: &Appends, raft: &Raft, limits: &Limits) -> Proposals {
        let commit = raft.commit();
        Proposals {
            are_waiting: !self.queue.is_empty() || !self.gathering.is_empty(),
            are_forwarded: !self.gathering.is_empty(),
            was_dropped: self.was_dropped,
            await_change: raft.awaits_change() || raft.is_handing_over(),
            can_join: raft.is_appending(),
            is_disk_busy: appends.in_flight() >= limits.batches_in_flight_max as u64
                && !appends.is_slow(limits),
            next_batch: self.gathering.next_from(appends, commit, self.queue.len(), limits),
        }
    }
}

/// Whether a leader of `term` may take a forwarded proposal (law 3). An etcd names no term.
pub(super) fn is_of_term(proposal: &RaftMessage, term: Term) -> bool {
    proposal.sender_term().is_none_or(|named| named == term)
}
