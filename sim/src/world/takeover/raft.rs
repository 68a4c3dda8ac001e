//! Raft as etcd runs it: with PreVote, CheckQuorum, and membership changes that take effect when applied.
//!
//! It shares only the structs of the messages with Holdfast. An `Err` stands for a panic of etcd.
//! Leaves out the disk: the term, the vote and the log are durable at once.
//!
//! Worked example: a follower with 8 entries gets a heartbeat that commits 9. That is an `Err`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use holdfast_core::api::status::Role;
use holdfast_core::id::{Index, Position, Term};
use holdfast_core::support::rng::Rng;
use holdfast_etcd_peer::raftpb::{ConfState, Entry, Message};

use super::Verdict;
use crate::laws::Terms;

pub(super) const PROP: i32 = 2;
pub(super) const APP: i32 = 3;
pub(super) const APP_RESP: i32 = 4;
const VOTE: i32 = 5;
const VOTE_RESP: i32 = 6;
pub(super) const SNAP: i32 = 7;
const HEARTBEAT: i32 = 8;
const HEARTBEAT_RESP: i32 = 9;
const TRANSFER_LEADER: i32 = 13;
const TIMEOUT_NOW: i32 = 14;
pub(super) const READ_INDEX: i32 = 15;
pub(super) const READ_INDEX_RESP: i32 = 16;
const PRE_VOTE: i32 = 17;
const PRE_VOTE_RESP: i32 = 18;

const TRANSFER: &[u8] = b"CampaignTransfer";
const ENTRIES_PER_APPEND: usize = 32;

/// The Raft state of one etcd. In fields that hold a member id, 0 means none.
#[derive(Default)]
pub(super) struct Raft {
    pub id: u64,
    pub term: u64,
    pub role: Role,
    pub leader: u64,
    pub commit: u64,
    pub applied: u64,
    /// The messages to send. The caller adds the content of a snapshot.
    pub out: Vec<Message>,
    vote: u64,
    /// The entry before the first one of `log`.
    base: Position,
    log: VecDeque<Entry>,
    members: ConfState,
    election_ticks: u64,
    elapsed: u64,
    votes: BTreeSet<u64>,
    peers: BTreeMap<u64, Progress>,
    pending_change: u64,
    heir: u64,
    /// The number of the last heartbeat round for a read. `reads` has the waiting reads with their
    /// rounds.
    round: u64,
    reads: VecDeque<(u64, Message)>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    matched: u64,
    next: u64,
    round: u64,
    flow: Flow,
    is_active: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Flow {
    #[default]
    Probe,
    ProbeSent,
    Replicate,
    Snapshot,
}

impl Raft {
    /// A founder begins with committed entries, and a later member with none.
    pub(super) fn new(id: u64, election_ticks: u64, log: Vec<Entry>) -> Raft {
        let (term, commit) = (u64::from(!log.is_empty()), log.len() as u64);
        Raft { id, election_ticks, term, commit, log: log.into(), ..Raft::default() }
    }

    pub(super) fn is_voter(&self) -> bool {
        self.members.voters.contains(&self.id)
    }

    pub(super) fn entry(&self, index: u64) -> Option<&Entry> {
        self.log.get(index.checked_sub(self.base.index.0 + 1)? as usize)
    }

    pub(super) fn position(&self, index: u64) -> Position {
        Position::new(index, self.term_of(index))
    }

    /// Drops all but `kept` of the applied entries.
    pub(super) fn compact(&mut self, kept: u64) {
        while self.base.index.0 + kept < self.applied {
            self.base = self.position(self.base.index.0 + 1);
            self.log.pop_front();
        }
    }

    pub(super) fn follow(&mut self, term: u64, leader: u64) {
        if term > self.term {
            (self.term, self.vote) = (term, 0);
        }
        (self.role, self.leader, self.elapsed, self.heir) = (Role::Follower, leader, 0, 0);
        self.peers.clear();
        self.reads.clear();
    }

    pub(crate) fn configure(&mut self, members: ConfState) {
        self.members = members;
        if self.role == Role::Leader {
            let all = [&self.members.voters[..], &self.members.learners].concat();
            let new = Progress { next: self.last(), is_active: true, ..Progress::default() };
            let peers = all.into_iter().filter(|id| *id != self.id);
            self.peers = peers.map(|id| (id, *self.peers.get(&id).unwrap_or(&new))).collect();
            self.maybe_commit();
        }
    }

    pub(super) fn tick(&mut self, rng: &mut Rng) {
        self.elapsed += 1;
        let is_due = self.elapsed >= self.election_ticks;
        if self.role != Role::Leader {
            let left = (2 * self.election_ticks).saturating_sub(self.elapsed);
            if is_due && rng.below(left.max(1)) == 0 {
                self.campaign(PRE_VOTE, b"");
            }
            return;
        }
        if is_due {
            if self.of_quorum(1, |peer| peer.is_active.into()) == 0 {
                return self.follow(self.term, 0);
            }
            (self.elapsed, self.heir) = (0, 0);
            self.peers.values_mut().for_each(|peer| peer.is_active = false);
        }
        self.beat();
    }

    /// Passes a proposal or a read index request of this member to Raft.
    pub(super) fn ask(&mut self, kind: i32, entry: Entry) -> Verdict {
        self.step(Message { kind, from: self.id, entries: vec![entry], ..Message::default() })
    }

    pub(super) fn hand_over(&mut self, to: u64) {
        let Some(peer) = self.peers.get(&to).filter(|_| self.members.voters.contains(&to)) else {
            return;
        };
        (self.heir, self.elapsed) = (to, 0);
        if peer.matched == self.last() {
            self.out.push(self.message(TIMEOUT_NOW, to));
        }
    }

    /// Ends a snapshot transfer. `taken` is the snapshot's last entry, if it has arrived.
    pub(crate) fn snapshot_ended(&mut self, to: u64, taken: Option<u64>) {
        if let Some(peer) = self.peers.get_mut(&to).filter(|peer| peer.flow == Flow::Snapshot) {
            (peer.flow, peer.next) = (Flow::ProbeSent, peer.matched.max(taken.unwrap_or(0)) + 1);
        }
    }

    pub(super) fn step(&mut self, message: Message) -> Verdict {
        if !self.takes_term(&message) {
            return Ok(());
        }
        let leads = self.role == Role::Leader;
        match message.kind {
            VOTE | PRE_VOTE => self.vote(&message),
            VOTE_RESP if self.role == Role::Candidate && !message.reject => self.poll(message.from),
            PRE_VOTE_RESP if self.role == Role::PreCandidate && !message.reject => {
                self.poll(message.from);
            }
            APP | HEARTBEAT | SNAP if !leads => return self.obey(message),
            PROP if leads => return self.propose(message.entries),
            READ_INDEX if leads => {
                self.round += 1;
                self.reads.push_back((self.round, message));
                self.beat();
            }
            PROP | READ_INDEX if message.term != 0 => {
                return Err(format!("it cannot forward a message with a term: {message:?}"));
            }
            PROP | READ_INDEX if self.leader != 0 => {
                self.out.push(Message { to: self.leader, ..message });
            }
            READ_INDEX_RESP => self.out.push(message),
            APP_RESP => self.acknowledged(&message),
            HEARTBEAT_RESP => return self.heard(&message),
            TRANSFER_LEADER => self.hand_over(message.from),
            TIMEOUT_NOW if self.role == Role::Follower => self.campaign(VOTE, TRANSFER),
            _ => {}
        }
        Ok(())
    }

    fn takes_term(&mut self, message: &Message) -> bool {
        let &Message { kind, term, from, reject, .. } = message;
        let has_leader = self.leader != 0 && self.elapsed < self.election_ticks;
        match kind {
            _ if term == 0 || term == self.term => return true,
            APP | HEARTBEAT if term < self.term => self.out.push(self.message(APP_RESP, from)),
            PRE_VOTE if term < self.term => {
                self.out.push(Message { reject: true, ..self.message(PRE_VOTE_RESP, from) });
            }
            _ if term < self.term => {}
            VOTE | PRE_VOTE if has_leader && message.context != TRANSFER => return false,
            PRE_VOTE | PRE_VOTE_RESP if !reject => {}
            _ => self.follow(term, 0),
        }
        term >= self.term
    }

    fn campaign(&mut self, kind: i32, context: &'static [u8]) {
        if !self.is_voter() {
            return;
        }
        let (term, index) = (self.term + 1, self.last());
        self.follow(if kind == VOTE { term } else { self.term }, 0);
        (self.role, self.vote) =
            if kind == VOTE { (Role::Candidate, self.id) } else { (Role::PreCandidate, self.vote) };
        for to in self.members.voters.iter().filter(|id| **id != self.id) {
            let (log_term, context) = (self.term_of(index), context.into());
            self.out.push(Message { term, index, log_term, context, ..self.message(kind, *to) });
        }
        self.votes.clear();
        self.poll(self.id);
    }

    fn poll(&mut self, voter: u64) {
        self.votes.insert(voter);
        let voters = &self.members.voters;
        if voters.iter().filter(|id| self.votes.contains(id)).count() <= voters.len() / 2 {
            return;
        }
        if self.role == Role::PreCandidate {
            return self.campaign(VOTE, b"");
        }
        (self.role, self.leader, self.elapsed) = (Role::Leader, self.id, 0);
        self.pending_change = self.last();
        self.log.push_back(Entry { term: self.term, index: self.last() + 1, ..Entry::default() });
        self.configure(self.members.clone());
        self.append_to_all();
    }

    fn vote(&mut self, asked: &Message) {
        let is_free =
            self.vote == asked.from || (self.vote, self.leader) == (0, 0) || asked.term > self.term;
        let own = (self.term_of(self.last()), self.last());
        let reject = !is_free || (asked.log_term, asked.index) < own;
        if !reject && asked.kind == VOTE {
            (self.vote, self.elapsed) = (asked.from, 0);
        }
        let term = if reject { self.term } else { asked.term };
        self.out.push(Message { term, reject, ..self.message(asked.kind + 1, asked.from) });
    }

    fn obey(&mut self, order: Message) -> Verdict {
        self.follow(order.term, order.from);
        let mut answer = self.message(APP_RESP, order.from);
        match order.kind {
            HEARTBEAT if order.commit > self.last() => {
                return Err(format!("a heartbeat commits {} of {}", order.commit, self.last()));
            }
            HEARTBEAT => {
                self.commit = self.commit.max(order.commit);
                (answer.kind, answer.context) = (HEARTBEAT_RESP, order.context);
            }
            SNAP => {
                self.restore(order);
                answer.index = self.commit;
            }
            _ if order.index < self.commit => answer.index = self.commit,
            _ if self.term_of(order.index) != order.log_term => {
                let hint = self.last_within(order.index, order.log_term);
                (answer.reject, answer.index) = (true, order.index);
                (answer.reject_hint, answer.log_term) = (hint, self.term_of(hint));
            }
            _ => {
                answer.index = order.index + order.entries.len() as u64;
                order.entries.into_iter().try_for_each(|entry| self.store(entry))?;
                self.commit = self.commit.max(order.commit.min(answer.index));
            }
        }
        self.out.push(answer);
        Ok(())
    }

    fn store(&mut self, entry: Entry) -> Verdict {
        match self.entry(entry.index).filter(|own| own.term == entry.term) {
            Some(own) if *own != entry => {
                return Err(format!("it has {own:?}, and gets {entry:?}"));
            }
            Some(_) => {}
            None if entry.index <= self.commit || entry.index > self.last() + 1 => {
                return Err(format!("its log has no place for the entry {}", entry.index));
            }
            None => {
                self.log.truncate((entry.index - self.base.index.0 - 1) as usize);
                self.log.push_back(entry);
            }
        }
        Ok(())
    }

    fn restore(&mut self, order: Message) {
        let described = order.snapshot.and_then(|it| it.metadata).unwrap_or_default();
        let (index, members) = (described.index, described.members.unwrap_or_default());
        let is_listed = members.voters.contains(&self.id) || members.learners.contains(&self.id);
        if index <= self.commit || !is_listed {
            return;
        }
        self.commit = index;
        if self.term_of(index) != described.term {
            (self.base, self.applied) = (Position::new(index, described.term), index);
            self.log.clear();
            self.configure(members);
        }
    }

    fn propose(&mut self, entries: Vec<Entry>) -> Verdict {
        entries.first().ok_or("a proposal is empty")?;
        if self.heir != 0 {
            return Ok(());
        }
        for mut entry in entries {
            let index = self.last() + 1;
            if entry.kind != 0 && self.pending_change > self.applied {
                entry = Entry::default();
            } else if entry.kind != 0 {
                self.pending_change = index;
            }
            self.log.push_back(Entry { term: self.term, index, ..entry });
        }
        self.append_to_all();
        Ok(())
    }

    fn acknowledged(&mut self, answer: &Message) {
        let &Message { from, index, reject_hint: hint, log_term, .. } = answer;
        let hint = if log_term > 0 { self.last_within(hint, log_term) } else { hint };
        let (last, base) = (self.last(), self.base.index.0);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.is_active = true;
        if answer.reject {
            peer.next = match peer.flow {
                Flow::Replicate if index > peer.matched => peer.matched + 1,
                Flow::Probe | Flow::ProbeSent if index + 1 == peer.next => {
                    index.min(hint + 1).max(peer.matched + 1)
                }
                _ => return,
            };
            peer.flow = Flow::Probe;
            return self.append_to(from);
        }
        if index < peer.matched || index == peer.matched && peer.flow == Flow::Replicate {
            return;
        }
        (peer.matched, peer.next) = (index, peer.next.max(index + 1));
        if peer.flow != Flow::Replicate && (peer.flow != Flow::Snapshot || index >= base) {
            (peer.flow, peer.next) = (Flow::Replicate, index + 1);
        }
        if peer.next <= last {
            self.append_to(from);
        }
        self.maybe_commit();
        if (from, index) == (self.heir, last) {
            self.out.push(self.message(TIMEOUT_NOW, from));
        }
    }

    fn heard(&mut self, answer: &Message) -> Verdict {
        let last = self.last();
        let Some(peer) = self.peers.get_mut(&answer.from) else { return Ok(()) };
        peer.is_active = true;
        if !answer.context.is_empty() {
            let round = answer.context[..].try_into().map_err(|_| "a context has changed")?;
            peer.round = peer.round.max(u64::from_le_bytes(round));
        }
        if peer.flow == Flow::ProbeSent {
            peer.flow = Flow::Probe;
        }
        if peer.matched < last || peer.flow == Flow::Probe {
            self.append_to(answer.from);
        }
        let confirmed = self.of_quorum(self.round, |peer| peer.round);
        while self.term_of(self.commit) == self.term
            && let Some((_, read)) = self.reads.pop_front_if(|(round, _)| *round <= confirmed)
        {
            let answer = self.message(READ_INDEX_RESP, read.from);
            self.out.push(Message { index: self.commit, entries: read.entries, ..answer });
        }
        Ok(())
    }

    fn maybe_commit(&mut self) {
        let index = self.of_quorum(self.last(), |peer| peer.matched);
        if index > self.commit && self.term_of(index) == self.term {
            self.commit = index;
            self.append_to_all();
        }
    }

    fn beat(&mut self) {
        let round = self.reads.back().map(|(round, _)| Bytes::from(round.to_le_bytes().to_vec()));
        for (to, peer) in &self.peers {
            let (commit, context) =
                (peer.matched.min(self.commit), round.clone().unwrap_or_default());
            self.out.push(Message { commit, context, ..self.message(HEARTBEAT, *to) });
        }
    }

    fn append_to_all(&mut self) {
        for to in self.peers.keys().copied().collect::<Vec<_>>() {
            self.append_to(to);
        }
    }

    fn append_to(&mut self, to: u64) {
        let mut peer = self.peers[&to];
        let index = peer.next - 1;
        if matches!(peer.flow, Flow::ProbeSent | Flow::Snapshot) {
            return;
        }
        if let Some(sent) = index.checked_sub(self.base.index.0) {
            let entries = self.log.iter().skip(sent as usize).take(ENTRIES_PER_APPEND);
            let entries: Vec<Entry> = entries.cloned().collect();
            match peer.flow {
                Flow::Replicate => peer.next += entries.len() as u64,
                _ => peer.flow = Flow::ProbeSent,
            }
            let (log_term, commit) = (self.term_of(index), self.commit);
            self.out.push(Message { index, log_term, commit, entries, ..self.message(APP, to) });
        } else if peer.is_active {
            peer.flow = Flow::Snapshot;
            self.out.push(self.message(SNAP, to));
        }
        self.peers.insert(to, peer);
    }

    /// The highest value of `of` that a majority of the voters has reached. `own` is this member's.
    fn of_quorum(&self, own: u64, of: impl Fn(&Progress) -> u64) -> u64 {
        let numbers = self.members.voters.iter().map(|id| self.peers.get(id).map_or(own, &of));
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable();
        numbers[(numbers.len() - 1) / 2]
    }

    /// The last entry up to `index` whose term is at most `term`, or is unknown.
    fn last_within(&self, index: u64, term: u64) -> u64 {
        (0..=index.min(self.last())).rfind(|index| self.term_of(*index) <= term).unwrap_or(0)
    }

    fn last(&self) -> u64 {
        self.base.index.0 + self.log.len() as u64
    }

    fn term_of(&self, index: u64) -> u64 {
        self.term_at(Index(index)).map_or(0, |term| term.0)
    }

    fn message(&self, kind: i32, to: u64) -> Message {
        Message { kind, to, from: self.id, term: self.term, ..Message::default() }
    }
}

impl Terms for Raft {
    fn term_at(&self, index: Index) -> Option<Term> {
        let of_base = (index == self.base.index).then_some(self.base.term);
        of_base.or_else(|| self.entry(index.0).map(|entry| Term(entry.term)))
    }

    fn checkpoint(&self) -> Index {
        self.base.index
    }

    /// Never needed, because the checkers request entries only from Holdfast members.
    fn entries(&self) -> Vec<(Position, u32)> {
        Vec::new()
    }
}
