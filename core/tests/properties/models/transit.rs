//! A cluster in which each message and each flush is a step of its own.
//!
//! A message arrives at any later time, or never. A crash loses the log batches that were not flushed. Two
//! states are equal only if each member has seen the same events in the same order, so the model knows
//! nothing about the inside of a node.
//!
//! Leaves out the orders within an election, which is one step, and heartbeats that carry no news.
//!
//! Worked example: n1 has sent an entry. The next step may flush it on n1, or deliver it to n2 or to n3.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::entry::EntryKind;
use holdfast_core::id::{Incarnation, Index, LeaseId, MemberId, Position, Term};
use holdfast_core::message::{Message, RaftKind, RaftMessage};

use super::clients::Clients;
use super::disk::{Disk, MACHINES, fingerprint};
use super::member::{Call, ELECTION_TICKS, Event, Parcel, ROUND_TRIP, Start, Summary};
use super::process::{Process, Turns};

/// No entry concerns this lease after its grant.
pub(super) const BYSTANDER: LeaseId = LeaseId(8);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Move {
    /// The message with this index in [`Transit::letters`] arrives.
    Deliver(usize),
    Flush(u8),
    Call(u8, Call),
    /// The member loses its power, and starts again.
    Crash(u8),
    /// The election timeouts of both members pass, and the first asks the second for its vote.
    Elect(u8, u8),
    /// The copied disk takes the place of its original. The leader n1 is the first to talk to the member.
    RollBack,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flaw {
    /// Members have committed different entries, or their disks could elect a leader without one of them.
    UnsafeCommit,
    StaleAnswer,
    /// An announcement goes to a learner or a slow member, or covers a change that is not applied.
    WrongAnnouncement,
    /// A follower's renewal waits for entries that do not concern its lease.
    NeedlessWait,
}

/// A message in the network. `id` names the event that has caused it, and its place among that event's messages.
#[derive(Clone)]
pub(super) struct Letter {
    id: (u64, usize),
    pub from: u8,
    pub to: u8,
    message: Arc<Message>,
}

impl Letter {
    pub(super) fn kind(&self) -> Option<RaftKind> {
        if let Message::Raft(raft) = &*self.message { Some(raft.kind) } else { None }
    }
}

#[derive(Clone, Default)]
pub(super) struct Transit {
    pub members: BTreeMap<u8, Arc<Process>>,
    pub letters: Vec<Letter>,
    pub copy: Option<Arc<Disk>>,
    /// The members whose flushes take longer than a round trip.
    pub slow: BTreeSet<u8>,
    pub flaws: BTreeSet<Flaw>,
    /// A follower has committed an entry before any leader did.
    pub has_follower_led: bool,
    /// A leader has answered a follower's request without a round of heartbeats.
    pub has_confirmed: bool,
    clients: Clients,
    committed: BTreeMap<Index, Term>,
}

impl Hash for Transit {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.members.values().for_each(|process| process.number.hash(hasher));
        self.letters
            .iter()
            .map(|letter| fingerprint(letter.id))
            .fold(0, u64::wrapping_add)
            .hash(hasher);
        (&self.clients, &self.flaws, self.has_follower_led).hash(hasher);
    }
}

impl fmt::Debug for Transit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters = self.letters.iter().map(|it| (it.from, it.to, it.kind()));
        let members =
            self.members.values().map(|it| (it.summary.disk.last(), it.summary.committed));
        out.debug_list().entries(members).entries(letters).entry(&self.flaws).finish()
    }
}

/// Changes a state.
pub(super) struct Mover<'a> {
    pub state: Transit,
    pub turns: &'a mut Turns,
}

impl Mover<'_> {
    pub(super) fn take(&mut self, step: Move) {
        match step {
            Move::Deliver(place) => self.deliver(place),
            Move::Flush(member) => self.give(member, Event::Flush),
            Move::Call(member, call) => {
                let number = self.state.clients.begin(call);
                self.give(member, Event::Call(number, call));
            }
            Move::Crash(member) => self.start(Disk::clone(&self.summary(member).disk)),
            Move::Elect(candidate, voter) => self.elect(candidate, voter),
            Move::RollBack => {
                let disk = self.state.copy.take().expect("a copy was made");
                let member = disk.id.0 as u8;
                self.start(Disk::clone(&disk));
                self.deliver_all(|it| {
                    (it.from, it.to, it.kind()) == (1, member, Some(RaftKind::Heartbeat))
                });
            }
        }
        if self.can_lose_a_commit() {
            self.state.flaws.insert(Flaw::UnsafeCommit);
        }
    }

    pub(super) fn summary(&self, member: u8) -> &Summary {
        &self.state.members[&member].summary
    }

    /// Starts a process on a disk, and connects it. The messages of an earlier process are lost.
    pub(super) fn start(&mut self, disk: Disk) {
        let member = disk.id.0 as u8;
        let before = self.state.members.get(&member).map_or(0, |process| process.summary.run.0);
        let (run, records_birth, replaces_members) = (Incarnation(before + 1), false, false);
        let start = Start { disk, run, records_birth, replaces_members, is_slow: true };
        self.state.members.insert(member, self.turns.start(start));
        self.state.letters.retain(|letter| ![letter.from, letter.to].contains(&member));
        for peer in self.peers(member) {
            if before > 0 {
                self.give(peer, Event::Disconnect(id(member)));
            }
            for (at, other) in [(member, peer), (peer, member)] {
                self.give(at, Event::Connect(id(other), self.summary(other).hello()));
            }
        }
    }

    fn peers(&self, member: u8) -> Vec<u8> {
        self.state.members.keys().copied().filter(|peer| *peer != member).collect()
    }

    /// Lets a member measure its round trips.
    pub(super) fn measure(&mut self, member: u8) {
        for peer in self.peers(member) {
            let flush =
                if self.state.slow.contains(&peer) { ROUND_TRIP * 2 } else { Duration::ZERO };
            self.give(member, Event::Measure(id(peer), flush));
        }
    }

    /// Delivers the chosen messages, also those that they cause.
    pub(super) fn deliver_all(&mut self, is_chosen: impl Fn(&Letter) -> bool) {
        while let Some(place) = self.state.letters.iter().position(&is_chosen) {
            self.deliver(place);
        }
    }

    /// Lets these members flush and talk until they are silent, or until `is_done`.
    pub(super) fn talk(&mut self, members: &[u8], is_done: impl Fn(&Self) -> bool) {
        let is_among = |it: &Letter| members.contains(&it.from) && members.contains(&it.to);
        while !is_done(self) {
            let flushing = members.iter().find(|member| self.summary(**member).is_flushing);
            match (flushing, self.state.letters.iter().position(is_among)) {
                (Some(member), _) => self.give(*member, Event::Flush),
                (None, Some(place)) => self.deliver(place),
                (None, None) => return,
            }
        }
    }

    fn elect(&mut self, candidate: u8, voter: u8) {
        let earlier = std::mem::take(&mut self.state.letters);
        let asks =
            |it: &Letter| (it.from, it.kind()) == (candidate, Some(RaftKind::RequestPreVote));
        for _ in 0..=2 * ELECTION_TICKS {
            if self.summary(voter).status.leader.is_some() {
                self.give(voter, Event::Tick);
            }
            if !self.state.letters.iter().any(asks) {
                self.give(candidate, Event::Tick);
            }
        }
        self.state.letters.retain(|letter| asks(letter) && letter.to == voter);
        self.talk(&[candidate, voter], |it| it.summary(candidate).leads());
        self.state.letters.extend(earlier);
        self.measure(candidate);
        self.measure(voter);
    }

    fn deliver(&mut self, place: usize) {
        let Letter { from, to, message, .. } = self.state.letters.remove(place);
        let before = self.state.letters.len();
        self.give(to, Event::Receive(id(from), Parcel::Message(Message::clone(&message))));
        let is_answer = |it: &Letter| matches!(it.kind(), None | Some(RaftKind::ReadIndexResponse));
        let is_answered = self.state.letters[before..].iter().any(is_answer);
        match &*message {
            Message::Raft(raft) if raft.kind == RaftKind::ReadIndex => {
                self.state.has_confirmed |= is_answered
            }
            Message::LeaseAsk(ask) if ask.id == BYSTANDER && !is_answered => {
                self.state.flaws.insert(Flaw::NeedlessWait);
            }
            _ => {}
        }
    }

    pub(super) fn give(&mut self, member: u8, event: Event) {
        let process = self.turns.after(&self.state.members[&member], event);
        let (state, summary) = (&mut self.state, &process.summary);
        assert!(!process.reaction.has_halted, "n{member} halts");
        state.members.insert(member, process.clone());
        let Position { index, term } = summary.committed;
        state.has_follower_led |= !summary.leads()
            && state.committed.keys().next_back().is_some_and(|last| *last < index);
        if *state.committed.entry(index).or_insert(term) != term {
            state.flaws.insert(Flaw::UnsafeCommit);
        }
        for (number, response) in &process.reaction.answers {
            if !state.clients.end(*number, response) {
                state.flaws.insert(Flaw::StaleAnswer);
            }
        }
        for (place, (to, parcel)) in process.reaction.sent.iter().enumerate() {
            let (Parcel::Message(message), to) = (parcel, to.0 as u8) else { continue };
            if matches!(message, Message::Raft(raft) if state.is_wrong_announcement(summary, raft))
            {
                state.flaws.insert(Flaw::WrongAnnouncement);
            }
            if has_news(message) && state.members.contains_key(&to) {
                let (id, message) = ((process.number, place), Arc::new(message.clone()));
                state.letters.push(Letter { id, from: member, to, message });
            }
        }
    }

    /// Whether two founders could elect a leader without the last committed entry, if all lost their power.
    fn can_lose_a_commit(&self) -> bool {
        let Some((&index, &term)) = self.state.committed.last_key_value() else { return false };
        let disks = MACHINES.map(|member| &self.summary(member).disk);
        let has_loss = |disk: &Disk| disk.tail > Some(disk.last());
        let mut candidates =
            disks.iter().filter(|it| !it.has(Position { index, term }) && !has_loss(it));
        candidates.any(|candidate| {
            let grants =
                |voter: &&&Arc<Disk>| Some(candidate.last()) >= voter.tail.max(Some(voter.last()));
            disks.iter().filter(grants).count() >= 2
        })
    }
}

impl Transit {
    fn is_wrong_announcement(&self, sender: &Summary, message: &RaftMessage) -> bool {
        let unapplied = sender.status.applied.index.next()..=message.log.index;
        let mut covered = sender.disk.entries.iter().filter(|it| unapplied.contains(&it.at.index));
        let to = message.to.0 as u8;
        message.kind == RaftKind::Durable
            && (!MACHINES.contains(&to)
                || self.slow.contains(&to)
                || covered.any(|it| it.kind != EntryKind::Normal))
    }
}

fn has_news(message: &Message) -> bool {
    match message {
        Message::Raft(raft)
            if matches!(raft.kind, RaftKind::Heartbeat | RaftKind::HeartbeatResponse) =>
        {
            !raft.context.is_empty() || raft.lost_entry().is_some()
        }
        Message::Raft(_) | Message::LeaseAsk(_) | Message::LeaseAnswer(_) => true,
        _ => false,
    }
}

pub(super) fn id(member: u8) -> MemberId {
    MemberId(member.into())
}
