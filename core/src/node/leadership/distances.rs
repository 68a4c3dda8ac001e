//! Measures the round trips to the peers.
//!
//! Each member asks all its peers twice per election timeout. An answer also says how fast the peer's disk
//! is, and how near that peer is to a majority.
//!
//! Laws:
//!  1. A peer's distance is its least round trip of the last [`PERIOD`]. Load makes single round trips
//!     longer, and never shorter.
//!  2. A peer is forgotten when its connection begins or ends, or after two election timeouts of silence.
//!  3. Only a peer that knows announcements answers, so an answer also shows the peer's release.
//!
//! Worked example: n1 measures 41, 40 and 55 ms to n2, and 90 ms to n3. With n2 it is a majority of three, so
//! its round trip to a majority is 40 ms.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::api::status::Role;
use crate::id::MemberId;
use crate::message::{DistanceNote, Message};
use crate::node::fact::Fact;
use crate::node::output::Output;
use crate::node::{Node, NodeContext};
use crate::raft::Raft;
use crate::raft::duties::Duty;
use crate::time::Instant;

pub(super) const PERIOD: Duration = Duration::from_secs(30);

/// Below this round trip, an announcement costs more time than it saves.
const ANNOUNCING_LEAST: Duration = Duration::from_micros(500);

#[derive(Debug, Default)]
pub(in crate::node) struct Distances {
    peers: BTreeMap<MemberId, Peer>,
    next_round: Instant,
}

/// What a peer's answers have shown.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// The round trips that are or may become the least one, with their ends. Both rise.
    samples: VecDeque<(Instant, Duration)>,
    /// The least round trip on this connection.
    pub least_ever: Option<Duration>,
    flush: Duration,
    /// The moving average of `flush`.
    pub mean_flush: Duration,
    pub to_majority: Option<Duration>,
}

impl Peer {
    fn add(&mut self, now: Instant, round_trip: Duration) {
        while self.samples.pop_back_if(|(_, later)| *later >= round_trip).is_some() {}
        while self.samples.pop_front_if(|(at, _)| now.since(*at) > PERIOD).is_some() {}
        self.samples.push_back((now, round_trip));
        self.least_ever = Some(self.least_ever.map_or(round_trip, |least| least.min(round_trip)));
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.samples.front().map(|(_, least)| *least)
    }
}

impl Distances {
    pub(super) fn peer(&self, peer: MemberId) -> Option<&Peer> {
        self.peers.get(&peer)
    }

    pub(super) fn answering(&self) -> impl Iterator<Item = MemberId> {
        self.peers.keys().copied()
    }

    /// Whether a peer's release knows announcements and confirming requests (law 3).
    pub(crate) fn has_answered(&self, peer: MemberId) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Whether announcements make a follower answer sooner, and keep no read waiting for its disk.
    pub(crate) fn gains_by_announcements(&self, follower: MemberId) -> bool {
        let is_far = |peer: &Peer| peer.round_trip() > Some(ANNOUNCING_LEAST.max(peer.flush));
        self.peer(follower).is_some_and(is_far)
    }

    /// The round trip to the farthest voter of the nearest majority that works.
    pub(super) fn to_majority(
        &self,
        raft: &Raft,
        round_trip: fn(&Peer) -> Option<Duration>,
    ) -> Option<Duration> {
        let voters = raft.voters();
        let healthy = voters.iter().filter(|voter| raft.trouble(**voter).is_none());
        let mut trips: Vec<_> = healthy.filter_map(|id| round_trip(self.peer(*id)?)).collect();
        trips.sort_unstable();
        trips.get((voters.len() / 2).checked_sub(1)?).copied()
    }

    pub(crate) fn forget(&mut self, peer: MemberId) {
        self.peers.remove(&peer);
    }
}

impl Node {
    /// Asks the peers if that is due, and lets a far leader hand over. Called once per heartbeat.
    pub(in crate::node) fn measure_distances(&mut self, now: Instant, out: &mut Output) {
        let (distances, timeout) = (&mut self.distances, self.config.limits.election_timeout);
        if now < distances.next_round {
            return;
        }
        distances.next_round = now + (timeout - self.config.limits.heartbeat) / 2;
        let is_recent = |(at, _): &(Instant, Duration)| now.since(*at) <= timeout * 2;
        distances.peers.retain(|_, peer| peer.samples.back().is_some_and(is_recent));
        self.members.connected().for_each(|peer| self.ask_distance(now, peer, out));
        let node = NodeContext::new(now, &self.config, &self.raft);
        let nearer = self.leadership.nearest.choose(&node, &self.distances, &self.raft);
        if let Some((to, near, far)) = nearer {
            out.send(to, Message::Distance(DistanceNote::Nearer));
            self.proposer.propose_gathered(&mut self.raft);
            self.raft.move_leader(to);
            out.facts.push(Fact::HandsOverForDistance { to, near, far });
        }
    }

    pub(in crate::node) fn ask_distance(&self, now: Instant, peer: MemberId, out: &mut Output) {
        if self.may(Duty::SaveRoundTrips) {
            out.send(peer, Message::Distance(DistanceNote::Ask { sent: now }));
        }
    }

    pub(in crate::node) fn receive_distance_note(
        &mut self,
        now: Instant,
        from: MemberId,
        note: DistanceNote,
        out: &mut Output,
    ) {
        match note {
            DistanceNote::Ask { sent } if self.may(Duty::SaveRoundTrips) => {
                let flush = self.appends.flush_time(now);
                let to_majority = self
                    .distances
                    .to_majority(&self.raft, Peer::round_trip)
                    .filter(|_| self.would_lead());
                out.send(
                    from,
                    Message::Distance(DistanceNote::Answer { sent, flush, to_majority }),
                );
            }
            DistanceNote::Answer { sent, flush, to_majority } if sent <= now => {
                let peer = self.distances.peers.entry(from).or_default();
                peer.add(now, now.since(sent));
                (peer.flush, peer.to_majority) = (flush, to_majority);
                peer.mean_flush = peer.mean_flush / 8 * 7 + flush / 8;
            }
            DistanceNote::Ask { .. } | DistanceNote::Answer { .. } => {}
            DistanceNote::Stay => self.leadership.nearest.stay(now),
            DistanceNote::Nearer => out.facts.push(Fact::ChosenAsNearer { term: self.raft.term() }),
        }
    }

    /// Whether this member could take over, and would have no reason to hand over again.
    fn would_lead(&self) -> bool {
        self.raft.role() == Role::Follower
            && self.may(Duty::Lead)
            && self.raft.trouble(self.config.member).is_none()
            && !self.repairs.has_damage()
            && self.is_undisputed()
    }
}
