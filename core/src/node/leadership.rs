//! Reports changes of role and leader, and lets a leader with a slow disk hand over.
//!
//! Leaves out elections. The crate `raft` holds them, and begins one in `Raft::tick` when the
//! election timeout is over. If the leader's process has ended, that wait is needless: this file
//! begins the election at once. A leader whose removal is applied counts as ended, too.
//!
//! If only the leader's process ends, its machine closes the connections and refuses new ones
//! (`server/member/src/peers/dialler.rs` notices both). The follower with the lowest id then asks
//! for votes at once, and the others 30 ms later or more. If the process hangs or the machine is
//! gone, the followers wait for their election timeouts. Only the beginning of an election changes,
//! so all guarantees of Raft hold. `proposer/in_flight.rs` says what clients notice.
//!
//! A leader offers the leadership if the others commit its entries much sooner than its own disk
//! flushes them. If a majority needs a slow disk anyway, an election would only add more flushes.
//! A leader that is far from the majority hands over, too (`leadership/nearest.rs`).
//!
//! Laws:
//!  1. The voters ask for votes one after the other, in the order of their ids, so that the votes
//!     are not split. One that has voted in a new term does not ask.
//!  2. A minority that wrongly believes the leader dead does no harm: PreVote lets the others
//!     refuse as long as they hear the leader, and the next heartbeat brings the minority back.
//!
//! Worked example: n1 leads, with an election timeout of 1 s. Its disk has spent 600 ms on a batch
//! that n2 has long made durable. n1 offers the leadership to n2. Later the process of n2 is
//! killed. n1 asks for votes at once, n3 would ask 60 ms later. n3 votes for n1.

pub(super) mod distances;
mod nearest;

use std::time::Duration;

use super::NodeContext;
use super::proposer::Proposer;
use super::ready::appends::Lag;
use crate::api::status::Role;
use crate::id::{MemberId, Term};
use crate::message::{DistanceNote, Message};
use crate::node::fact::Fact;
use crate::node::output::Output;
use crate::raft::Raft;
use crate::raft::duties::Condition;
use crate::time::Instant;
use nearest::Nearest;

/// The role and the leader that a node has last seen.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    role: Role,
    leader: Option<MemberId>,
    /// When this member last lost its leader.
    lost: Option<Instant>,
    /// When a leader with a slow disk may next offer the leadership.
    next_offer: Instant,
    /// Until then, only a disk that seems to hang causes another offer.
    reluctant_until: Instant,
    /// The leader's process has ended, and no other leader is known yet.
    succession: Option<Succession>,
    /// The voter to which a client wants to move the leadership, and the deadline for that voter to
    /// become healthy.
    wanted_heir: Option<(MemberId, Instant)>,
    nearest: Nearest,
}

/// This member's attempts to replace a leader whose process has ended.
#[derive(Clone, Copy, Debug)]
struct Succession {
    leader: MemberId,
    term: Term,
    /// When this member next asks for votes.
    next: Instant,
    /// When these attempts end, and the usual election timeout applies again.
    until: Instant,
}

/// Voters campaign in the order of their ids, at least this far apart. That is enough for an
/// election with four flushes on a typical SSD.
const TURN_LEAST: Duration = Duration::from_millis(30);

/// The shortest time between two attempts. The first one fails if the other members have not
/// noticed yet that the leader has ended.
const RETRY_LEAST: Duration = Duration::from_millis(20);

/// A leader's disk is slow if it takes this many times as long as the others. Queues make equal disks
/// differ by a factor of up to four.
const SLOW_FACTOR: u32 = 5;

impl Leadership {
    pub(super) fn new(now: Instant) -> Leadership {
        Leadership { next_offer: now, reluctant_until: now, ..Leadership::default() }
    }

    /// Reports changes of role and leader. Returns whether this member has lost the leadership.
    pub(super) fn observe(&mut self, node: &NodeContext<'_>, term: Term, out: &mut Output) -> bool {
        let NodeContext { now, role, leader, .. } = *node;
        let is_deposed = self.role == Role::Leader && role != Role::Leader;
        if role != self.role {
            out.facts.push(Fact::BecameRole { role, term });
        }
        if leader != self.leader {
            if self.leader.is_some() {
                self.lost = Some(now);
            }
            out.facts.push(Fact::LeaderChanged { leader, term });
        }
        (self.role, self.leader) = (role, leader);
        is_deposed
    }

    /// Whether this member has lost its leader within the last request timeout.
    pub(crate) fn has_lost_leader_lately(&self, node: &NodeContext<'_>) -> bool {
        let timeout = node.limits.request_timeout;
        self.lost.is_some_and(|at| node.now.since(at) <= timeout)
    }

    /// A peer's process has ended, or the peer was removed. If it was the leader, this member soon asks
    /// for votes.
    pub(crate) fn peer_ended(&mut self, node: &NodeContext<'_>, peer: MemberId, raft: &mut Raft) {
        if node.leader != Some(peer) {
            return;
        }
        let can_replace = raft.leader_ended() && !raft.conditions().has(Condition::Yields);
        let before = raft.voters().into_iter().filter(|id| *id != peer && *id < node.member);
        // Scale the delay with the heartbeat interval, which is at least one round trip between members.
        let turn = TURN_LEAST.max(node.limits.heartbeat * 3 / 5);
        let until = node.now + node.limits.election_timeout;
        let next = if can_replace { node.now + turn * before.count() as u32 } else { until };
        self.succession = Some(Succession { leader: peer, term: raft.term(), next, until });
    }

    /// The dead leader that is being replaced. Clients are told that it still leads, because the
    /// election takes only a few milliseconds, and calls that require a leader can wait that long.
    pub(crate) fn leader_in_replacement(&self) -> Option<MemberId> {
        self.succession.map(|succession| succession.leader)
    }

    /// When this member next asks for votes because its leader's process has ended.
    pub(crate) fn next_campaign(&self) -> Instant {
        self.succession.map_or(Instant::NEVER, |succession| succession.next)
    }

    /// Asks for votes, if the leader's process has ended and nobody has replaced it. Called in every
    /// turn.
    pub(crate) fn replace_leader(&mut self, node: &NodeContext<'_>, raft: &mut Raft) {
        let Some(succession) = &mut self.succession else { return };
        let now = node.now;
        if raft.leader().is_some() || now >= succession.until {
            self.succession = None;
        } else if raft.term() != succession.term {
            succession.next = succession.until; // an election of others is under way
        } else if now >= succession.next {
            succession.next = now + RETRY_LEAST.max(node.limits.heartbeat / 5);
            raft.campaign();
        }
    }

    pub(crate) fn want_heir(&mut self, node: &NodeContext<'_>, heir: MemberId) {
        match heir == node.member {
            true => self.nearest.stay(node.now),
            false => self.wanted_heir = Some((heir, node.now + node.limits.election_timeout)),
        }
    }

    /// Hands over to the requested voter as soon as it can acknowledge writes. An earlier handover
    /// would stop all writes in vain. Called in every turn.
    pub(crate) fn move_if_wanted(
        &mut self,
        now: Instant,
        proposer: &mut Proposer,
        raft: &mut Raft,
        out: &mut Output,
    ) {
        let Some((heir, until)) = self.wanted_heir.take() else { return };
        if raft.matched(heir).is_none() {
            return;
        }
        if raft.works(heir) {
            out.send(heir, Message::Distance(DistanceNote::Stay));
            proposer.propose_gathered(raft);
            raft.move_leader(heir);
        } else if now < until {
            self.wanted_heir = Some((heir, until));
        } else {
            out.facts.push(Fact::HandOverRefused { reason: raft.why_idle(heir) });
        }
    }

    pub(crate) fn end_succession(&mut self) {
        self.succession = None;
    }

    /// If this leader's disk is slow or hangs, offers the leadership to a member that has flushed the
    /// batch of `lag`. Returns that member. Called once per heartbeat.
    pub(super) fn offer(
        &mut self,
        node: &NodeContext<'_>,
        lag: Option<Lag>,
        proposer: &mut Proposer,
        raft: &mut Raft,
    ) -> Option<MemberId> {
        let (now, timeout) = (node.now, node.limits.election_timeout);
        if raft.is_handing_over() {
            // If this attempt fails, the writes that it has held back go first.
            self.next_offer = now + timeout;
        }
        let lag = lag.filter(|_| node.role == Role::Leader && now >= self.next_offer)?;
        let least = if now < self.reluctant_until { timeout * 2 } else { timeout / 2 };
        let patience = (lag.others_took * SLOW_FACTOR).max(least).min(node.limits.request_timeout);
        if lag.waited <= patience {
            return None;
        }
        proposer.propose_gathered(raft);
        let to = raft.hand_over(lag.last, &[])?;
        self.reluctant_until = now + timeout * 10;
        Some(to)
    }
}
