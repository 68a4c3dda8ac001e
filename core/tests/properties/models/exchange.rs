//! The steps in which two members connect, talk until both are silent, and disconnect.

use std::collections::VecDeque;

use holdfast_core::api::membership::PeerRefusal;
use holdfast_core::api::status::Role;
use holdfast_core::fencing::standing::Introduction;
use holdfast_core::id::MemberId;
use holdfast_core::message::{Message, RaftKind};

use super::cluster::{Cluster, Machine, Rules, remembers};
use super::disk::MACHINES;
use super::ledger::{Exception, Sight};
use super::member::{ELECTION_TICKS, Event, Parcel, Summary};
use super::process::Turns;
use super::step::Lost;

/// Longer than any election timeout, and than the wait before a member is replaced automatically.
const TICKS_MAX: u32 = 2 * ELECTION_TICKS + 2;
const PARCELS_MAX: usize = 1000;

/// What two members talk about. Their other messages are lost.
#[derive(Clone, Copy)]
enum Topic {
    Election(Lost),
    Replication(Lost),
    Repair,
}

impl Topic {
    fn carries(self, parcel: &Parcel) -> bool {
        use RaftKind::*;
        let (kind, is_refusal) = match parcel {
            Parcel::Message(Message::Raft(message)) => (message.kind, message.reject),
            Parcel::Message(_) => return matches!(self, Topic::Repair),
            Parcel::Snapshot(..) => (Snapshot, false),
        };
        match (self, kind) {
            (Topic::Election(_), RequestPreVote | RequestPreVoteResponse) => true,
            (Topic::Election(lost), RequestVote) => lost != Lost::Requests,
            (Topic::Election(lost), RequestVoteResponse) => lost != Lost::Answers,
            (Topic::Replication(_), Heartbeat | HeartbeatResponse | Propose) => true,
            (Topic::Replication(lost), Append | Snapshot) => lost != Lost::Requests,
            (Topic::Replication(lost), AppendResponse) => lost != Lost::Answers || is_refusal,
            (Topic::Repair, Snapshot) => true,
            _ => false,
        }
    }
}

/// A connection between two machines.
struct Exchange<'a> {
    cluster: &'a mut Cluster,
    turns: &'a mut Turns,
    topic: Topic,
    ends: [(u8, MemberId); 2],
    /// The parcels in transit, each with the end of the connection that receives it.
    in_transit: VecDeque<(usize, Parcel)>,
}

impl Exchange<'_> {
    /// Passes an event to one end. Returns whether that end has sent a message on the topic.
    fn give(&mut self, end: usize, event: Event) -> bool {
        let count = self.in_transit.len();
        for (to, parcel) in self.cluster.give(self.ends[end].0, event, self.turns) {
            let arrives = to == self.ends[1 - end].1 && self.topic.carries(&parcel);
            if matches!(parcel, Parcel::Snapshot(..)) {
                self.cluster.give(self.ends[end].0, Event::Shipped(to, arrives), self.turns);
            }
            self.in_transit.extend(arrives.then_some((1 - end, parcel)));
        }
        self.in_transit.len() > count
    }

    fn deliver_all(&mut self) {
        for _ in 0..PARCELS_MAX {
            let Some((end, parcel)) = self.in_transit.pop_front() else { return };
            self.give(end, Event::Receive(self.ends[1 - end].1, parcel));
        }
        panic!("two members do not fall silent");
    }

    /// Advances the clock at the first end of the connection until that end sends something.
    fn await_question(&mut self) {
        (0..TICKS_MAX).any(|_| self.give(0, Event::Tick));
        self.deliver_all();
    }

    fn close(mut self) {
        self.deliver_all();
        for end in [0, 1] {
            self.give(end, Event::Disconnect(self.ends[1 - end].1));
        }
    }
}

impl Cluster {
    pub(super) fn campaign(&mut self, candidate: u8, voter: u8, lost: Lost, turns: &mut Turns) {
        for machine in [candidate, voter] {
            for _ in 0..TICKS_MAX {
                if self.summary(machine).is_some_and(|process| process.status.leader.is_some()) {
                    self.give(machine, Event::Tick, turns);
                }
            }
        }
        let Some(mut exchange) = self.connect([candidate, voter], Topic::Election(lost), turns)
        else {
            return;
        };
        exchange.await_question();
        exchange.close();
        let (Some(candidate), Some(voter)) = (self.summary(candidate), self.summary(voter)) else {
            return;
        };
        let was_eligible = candidate.status.role == Role::PreCandidate
            && candidate.status.term == voter.status.term
            && candidate.disk.last() >= voter.disk.last();
        let sight = match voter.knows_of_loss() {
            true if candidate.leads() => Sight::VoteDespiteLoss,
            true if was_eligible => Sight::VoteWithheld,
            _ => return,
        };
        self.ledger.sights.insert(sight);
    }

    /// Lets one heartbeat pass. In models with births (data directory ids) and replacements, which
    /// wait for timers, it lets heartbeats pass until something changes.
    pub(super) fn replicate(&mut self, leader: u8, follower: u8, lost: Lost, turns: &mut Turns) {
        let knew_of_loss = self.summary(follower).is_some_and(Summary::knows_of_loss);
        let Some(mut exchange) = self.connect([leader, follower], Topic::Replication(lost), turns)
        else {
            return;
        };
        let has_births = exchange.cluster.rules.has_births();
        let before = exchange.cluster.progress();
        for _ in 0..TICKS_MAX {
            for machine in MACHINES {
                if let Machine::Empty { claim: Some(member) } = exchange.cluster.machines[&machine]
                {
                    exchange.give(0, Event::Claim(member));
                }
            }
            exchange.give(0, Event::Tick);
            if has_births {
                exchange.give(1, Event::Tick);
            }
            exchange.deliver_all();
            if !has_births || exchange.cluster.progress() != before {
                break;
            }
        }
        exchange.close();
        if !knew_of_loss && self.summary(follower).is_some_and(Summary::knows_of_loss) {
            self.ledger.sights.insert(Sight::LossTold);
        }
        // The first safe case of `raft/older_copy.rs`: the other members have committed an entry
        // since the copy's member stopped.
        let committed = self.ledger.committed.last_key_value();
        self.older_copy.take_if(|copy| {
            committed
                .is_some_and(|(index, term)| Some(*index) > copy.committed && *term >= copy.term)
        });
    }

    pub(super) fn repair(&mut self, machine: u8, peer: u8, turns: &mut Turns) {
        let Some(mut exchange) = self.connect([machine, peer], Topic::Repair, turns) else {
            return;
        };
        exchange.await_question();
        exchange.close();
        let is_whole = self.summary(machine).is_some_and(|process| !process.knows_of_loss());
        if is_whole && self.summary(peer).is_some_and(|process| !process.leads()) {
            self.ledger.sights.insert(Sight::RepairedByPeer);
        }
    }

    fn summary(&self, machine: u8) -> Option<&Summary> {
        self.process(machine).map(|process| &process.summary)
    }

    fn progress(&self) -> [Option<u64>; 3] {
        MACHINES.map(|machine| self.process(machine).map(|process| process.fingerprint))
    }

    /// The handshake. `None` if a member refuses the other.
    fn connect<'a>(
        &'a mut self,
        pair: [u8; 2],
        topic: Topic,
        turns: &'a mut Turns,
    ) -> Option<Exchange<'a>> {
        let both = [self.summary(pair[0])?.clone(), self.summary(pair[1])?.clone()];
        let objections = [0, 1].map(|end| {
            let introduction = Introduction::clone(&both[1 - end].introduction);
            self.give(pair[end], Event::Meet(introduction), turns);
            self.process(pair[end]).and_then(|process| process.reaction.objection)
        });
        for (end, why) in [0, 1].into_iter().filter_map(|end| Some((end, objections[end]?))) {
            self.ledger
                .sights
                .extend((why == PeerRefusal::Reborn).then_some(Sight::RefusedAsReborn));
            if why != PeerRefusal::Unknown {
                self.give(pair[1 - end], Event::Refused(both[end].disk.id, why), turns);
            }
        }
        if objections != [None, None] || pair.iter().any(|end| self.process(*end).is_none()) {
            return None;
        }
        for end in [0, 1] {
            self.note_exceptions(pair[end], &both[end], &both[1 - end], topic);
        }
        let ends = [0, 1].map(|end| (pair[end], both[end].disk.id));
        let mut exchange =
            Exchange { cluster: self, turns, topic, ends, in_transit: VecDeque::new() };
        for end in [0, 1] {
            exchange.give(end, Event::Connect(ends[1 - end].1, both[1 - end].hello()));
        }
        Some(exchange)
    }

    /// Records whether Holdfast's guarantees cover this connection of a member to a peer.
    fn note_exceptions(&mut self, machine: u8, own: &Summary, peer: &Summary, topic: Topic) {
        let (id, birth) = (own.disk.id, own.disk.birth);
        let is_reborn =
            self.rules.has_births() && *self.ledger.births.entry(id).or_insert(birth) != birth;
        if is_reborn && self.rules == Rules::ManualReplacement && !remembers(peer, id) {
            self.ledger.exception = Some(Exception::BirthForgotten);
        }
        // The second safe case of `raft/older_copy.rs`: the leader is the first to talk to the member.
        let Some(copy) = self.older_copy.take_if(|copy| copy.machine == machine) else { return };
        let is_leader = peer.leads() && peer.status.term == copy.term;
        if !is_leader || !matches!(topic, Topic::Replication(_)) {
            self.ledger.exception = Some(Exception::CopyUnnoticed);
        } else if !peer.memory.acknowledged.contains_key(&id) {
            self.ledger.exception = Some(Exception::CopyUnnoticedByLeader);
        }
    }
}
