//! A running member: the product's node and admission rules, driven as the server drives them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::membership::{MemberChange, Membership, PeerRefusal, Started, Version};
use holdfast_core::api::request::{Ask, Identity, Op, Put, Request};
use holdfast_core::api::response::Response;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::entry::{Append, Entry, EntryKind, codec};
use holdfast_core::fencing::admission::Admission;
use holdfast_core::fencing::newcomer::{Claim, Listing};
use holdfast_core::fencing::standing::Introduction;
use holdfast_core::id::{
    ClusterId, Incarnation, Index, LeaseId, MemberId, Position, RequestId, Term,
};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::message::repair::Repair;
use holdfast_core::message::{DistanceNote, Message, PeerHello, RaftKind};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::node::input::Input;
use holdfast_core::node::output::{Effect, Output};
use holdfast_core::node::repair::Losses;
use holdfast_core::node::{Node, NodeConfig, Recovered};
use holdfast_core::store::View;
use holdfast_core::time::Instant;

use super::disk::{Checkpoint, Disk, fingerprint, founders};

const HEARTBEAT: Duration = Duration::from_millis(200);
/// The heartbeats in an election timeout: the least that the product allows.
pub(super) const ELECTION_TICKS: u32 = 5;
/// The id of a member's replacement is the member's id plus this number.
pub(super) const SUCCESSOR_STEP: u64 = 17;
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(40);
const TURNS_MAX: usize = 100;

/// Everything that determines how a process begins.
#[derive(Clone, Debug, Hash)]
pub(super) struct Start {
    pub disk: Disk,
    pub run: Incarnation,
    pub records_birth: bool,
    pub replaces_members: bool,
    /// Log batches wait for [`Event::Flush`].
    pub is_slow: bool,
}

/// What travels from one member to another.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "nearly all of them are messages")]
pub(super) enum Parcel {
    Message(Message),
    Snapshot(Term, Arc<Checkpoint>),
}

/// What happens to a process.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Event {
    /// One heartbeat period passes.
    Tick,
    /// A client puts the key with this number.
    Put(u8),
    Change(MemberChange),
    Claim(MemberId),
    Checkpoint,
    Meet(Introduction),
    Refused(MemberId, PeerRefusal),
    Connect(MemberId, PeerHello),
    Disconnect(MemberId),
    Receive(MemberId, Parcel),
    Shipped(MemberId, bool),
    /// The oldest log batch that waits becomes durable.
    Flush,
    /// A peer's answer shows its round trip of [`ROUND_TRIP`], and the time of its flushes.
    Measure(MemberId, Duration),
    /// A client makes the call with this number.
    Call(u8, Call),
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
pub(super) enum Call {
    Put,
    Read,
    Grant(LeaseId),
    Revoke(LeaseId),
    Renew(LeaseId),
}

/// A process's reaction to one event.
#[derive(Debug, Default)]
pub(super) struct Reaction {
    pub sent: Vec<(MemberId, Parcel)>,
    /// The calls that have succeeded, by their numbers.
    pub answers: Vec<(u8, Response)>,
    pub objection: Option<PeerRefusal>,
    pub has_halted: bool,
}

/// What the model has seen in a process's input and output. A restart loses this knowledge.
#[derive(Clone, Debug, Default, Hash, PartialEq)]
pub(super) struct Memory {
    /// The peers that the process has connected to, if births (data directory ids) are recorded.
    pub met: BTreeSet<MemberId>,
    /// While it leads: the highest acknowledgement of each follower in this term.
    pub acknowledged: BTreeMap<MemberId, Index>,
    /// While the process leads: the incarnation of each follower in `acknowledged`, as of its last
    /// connection.
    runs: BTreeMap<MemberId, Incarnation>,
    /// While the log lacks entries: the fingerprint of each peer's last answer about its log.
    answers: BTreeMap<MemberId, u64>,
    /// The keys of unanswered puts, and the terms in which this member has proposed those puts.
    pub waiting: BTreeMap<u8, BTreeSet<Term>>,
    /// It has answered a put that it had proposed in several terms.
    pub has_answered_repeat: bool,
    /// The highest version of any key. Each key has one put request, so 2 means that a put was
    /// applied twice.
    pub version_max: i64,
}

/// What the model knows of a process. States with equal summaries count as one.
#[derive(Clone, Debug)]
pub(super) struct Summary {
    pub disk: Arc<Disk>,
    pub run: Incarnation,
    pub status: Status,
    /// The last committed entry, which the disk may still lack.
    pub committed: Position,
    /// Whether a log batch waits for its flush.
    pub is_flushing: bool,
    pub memory: Arc<Memory>,
    /// This field and the next two are derived from the log and the applied index.
    pub known: Arc<Membership>,
    pub introduction: Arc<Introduction>,
    pub listing: Arc<Listing>,
}

impl Summary {
    pub(super) fn fingerprint(&self) -> u64 {
        let Status { term, leader, role, commit, applied, pending, .. } = self.status;
        // A round of PreVote that has failed leaves no trace.
        let role = if role == Role::PreCandidate { Role::Follower } else { role };
        let status = (term, leader, role as u8, commit, applied, pending);
        fingerprint((&self.disk, self.run, status, &self.memory))
    }

    pub(super) fn hello(&self) -> PeerHello {
        let (incarnation, last, birth) = (self.run, self.disk.last(), self.disk.birth);
        PeerHello { incarnation, last, birth, checks_terms: true, knows_raise: true }
    }

    pub(super) fn leads(&self) -> bool {
        self.status.role == Role::Leader
    }

    /// Whether its disk says that its log lacks entries.
    pub(super) fn knows_of_loss(&self) -> bool {
        self.disk.tail > Some(self.disk.last())
    }
}

pub(super) struct Member {
    node: Node,
    admission: Admission,
    store: MemoryStore,
    now: Instant,
    requests: u64,
    records_birth: bool,
    staged: Option<Arc<Checkpoint>>,
    /// The key of each put that has no answer yet.
    keys: BTreeMap<RequestId, u8>,
    calls: BTreeMap<RequestId, u8>,
    /// The log batches that wait for their flushes; `None` if the disk flushes at once.
    unflushed: Option<VecDeque<Append>>,
    runs: BTreeMap<MemberId, Incarnation>,
    memory: Memory,
    pub summary: Summary,
}

impl Member {
    pub(super) fn new(start: &Start) -> Member {
        let Start { disk, run, records_birth, replaces_members, is_slow } = start.clone();
        let started = Some(Started { birth: disk.birth, version: Version::OWN });
        let config = NodeConfig {
            member: disk.id,
            incarnation: run,
            limits: limits(replaces_members),
            seed: 1,
            started: started.filter(|_| records_birth),
            tells_entries: false,
            advertised: None,
        };
        let (store, now) = (disk.checkpoint.store.clone(), Instant(0) + ROUND_TRIP);
        let losses = Losses { tail: disk.tail, ..Losses::default() };
        let recovered = Recovered { losses, ..Recovered::intact(disk.boot()) };
        let node = Node::start(config, recovered, &store, now).expect("a start");
        let mut admission = Admission::new(disk.id, disk.birth);
        admission.set_membership(machine::membership(&store));
        let introduction = Introduction { peer: disk.id, birth: disk.birth, standing: None };
        let summary = Summary {
            disk: Arc::new(disk),
            run,
            status: node.status(),
            committed: Position::default(),
            is_flushing: false,
            memory: Arc::default(),
            known: Arc::default(),
            introduction: Arc::new(introduction),
            listing: Arc::default(),
        };
        let mut member = Member {
            node,
            admission,
            store,
            now,
            requests: 0,
            records_birth,
            staged: None,
            keys: BTreeMap::new(),
            calls: BTreeMap::new(),
            unflushed: is_slow.then(VecDeque::new),
            runs: BTreeMap::new(),
            memory: Memory::default(),
            summary,
        };
        member.run_until_idle(Input::Wake, &mut Reaction::default());
        member.summarize(true);
        member
    }

    pub(super) fn react(&mut self, event: &Event) -> Reaction {
        let (mut reaction, before) = (Reaction::default(), self.summary.status);
        let input = self.input(event.clone(), &mut reaction);
        self.run_until_idle(input, &mut reaction);
        let Status { applied, last, .. } = self.node.status();
        let has_changed = (before.applied, before.last) != (applied, last);
        self.summarize(has_changed || matches!(event, Event::Meet(_) | Event::Refused(..)));
        reaction
    }

    fn input(&mut self, event: Event, reaction: &mut Reaction) -> Input {
        match event {
            Event::Tick => {
                self.now = self.now + HEARTBEAT;
                Input::Wake
            }
            Event::Put(key) => {
                let request = self.request(Ask::Propose(put(key)));
                self.keys.insert(request.id, key);
                self.memory.waiting.insert(key, BTreeSet::new());
                Input::Request(request)
            }
            Event::Change(change) => Input::Request(self.request(Ask::Propose(Op::Member(change)))),
            Event::Claim(member) => Input::Claimed(Claim { member, has_certificate: false }),
            Event::Checkpoint => Input::CheckpointWanted,
            Event::Meet(introduction) => {
                reaction.objection = self.admission.objection(&introduction);
                Input::Met(introduction)
            }
            Event::Refused(peer, why) => {
                self.admission.refused_by(peer);
                self.memory.met.remove(&peer);
                Input::Refused { peer, why }
            }
            Event::Connect(peer, hello) => {
                self.memory.met.extend(self.records_birth.then_some(peer));
                self.runs.insert(peer, hello.incarnation);
                Input::Connected { peer, hello }
            }
            Event::Disconnect(peer) => Input::Disconnected { peer },
            Event::Receive(from, Parcel::Message(message)) => {
                self.note_message(from, &message);
                Input::Message { from, message }
            }
            Event::Receive(from, Parcel::Snapshot(term, checkpoint)) => {
                Input::Staged { from, term, meta: self.staged.insert(checkpoint).meta.clone() }
            }
            Event::Shipped(to, complete) => Input::Shipped { to, complete },
            Event::Flush => {
                let oldest = self.unflushed.as_mut().and_then(VecDeque::pop_front);
                self.flush(oldest.expect("a batch waits"))
            }
            Event::Measure(from, flush) => {
                let (sent, to_majority) = (self.now - ROUND_TRIP, None);
                let message = Message::Distance(DistanceNote::Answer { sent, flush, to_majority });
                Input::Message { from, message }
            }
            Event::Call(number, call) => {
                let request = self.request(call.ask());
                self.calls.insert(request.id, number);
                Input::Request(request)
            }
        }
    }

    /// A request that never times out, so that it can always be proposed again.
    fn request(&mut self, ask: Ask) -> Request {
        self.requests += 1;
        let (member, incarnation) = (self.summary.disk.id, self.summary.run);
        let id = RequestId { member, incarnation, sequence: self.requests };
        Request { id, identity: Identity::default(), ask, deadline: Instant::NEVER }
    }

    /// Runs turns until the node has nothing more to do at this time.
    fn run_until_idle(&mut self, input: Input, reaction: &mut Reaction) {
        let mut inbox = VecDeque::from([input]);
        for _ in 0..TURNS_MAX {
            let mut out = Output::default();
            for input in inbox.drain(..).chain([Input::Drained]) {
                self.node.step(self.now, input, &mut self.store, &mut out);
            }
            inbox.extend(out.effects.into_iter().filter_map(|effect| self.act(effect, reaction)));
            self.admission.set_log_facts(self.node.log_facts());
            if reaction.has_halted || inbox.is_empty() && self.node.deadline() > self.now {
                return;
            }
        }
        panic!("the node does not come to rest");
    }

    /// Carries out an effect, and returns the input that answers it.
    fn act(&mut self, effect: Effect, reaction: &mut Reaction) -> Option<Input> {
        match effect {
            Effect::Append(append) => {
                if self.node.status().role == Role::Leader {
                    self.note_proposals(&append.entries, append.hard_state.term);
                }
                match &mut self.unflushed {
                    Some(unflushed) => unflushed.push_back(append),
                    None => return Some(self.flush(append)),
                }
            }
            Effect::Send { to, message } => {
                if let Message::Raft(raft) = &message
                    && raft.kind == RaftKind::Propose
                {
                    self.note_proposals(&raft.entries, self.node.status().term);
                }
                reaction.sent.push((to, Parcel::Message(message)));
            }
            Effect::Publish { .. } => self.note_versions(),
            Effect::Reply { id, result } => {
                let terms = self.keys.remove(&id).and_then(|key| self.memory.waiting.remove(&key));
                let is_repeat = terms.is_some_and(|terms| terms.len() > 1);
                self.memory.has_answered_repeat |= is_repeat && result.is_ok();
                reaction.answers.extend(self.calls.remove(&id).zip(result.ok()));
            }
            Effect::Checkpoint { meta, .. } => {
                let (at, checkpoint) = (meta.at, Checkpoint::new(meta, self.store.clone()));
                self.disk().set_checkpoint(checkpoint);
                return Some(Input::Checkpointed { at });
            }
            Effect::Ship { to, term, .. } => {
                let checkpoint = self.summary.disk.checkpoint.clone();
                reaction.sent.push((to, Parcel::Snapshot(term, checkpoint)));
            }
            Effect::Install { hard_state, .. } => {
                (self.disk().entries, self.disk().hard_state) = (Vec::new(), hard_state);
                return Some(self.install());
            }
            Effect::Replace { .. } => return Some(self.install()),
            Effect::Membership(known) => self.admission.set_membership(known),
            Effect::Halt(_) => reaction.has_halted = true,
            Effect::Purge { .. } | Effect::Discard { .. } => {}
            Effect::DiscardState => unreachable!("each snapshot has room"),
            Effect::Fetch { .. } => unreachable!("the whole log fits into memory"),
        }
        None
    }

    fn flush(&mut self, append: Append) -> Input {
        let seq = append.seq;
        self.disk().append(append);
        Input::Synced { seq }
    }

    fn disk(&mut self) -> &mut Disk {
        Arc::make_mut(&mut self.summary.disk)
    }

    fn install(&mut self) -> Input {
        let checkpoint = self.staged.take().expect("a snapshot is staged before its use");
        self.store = checkpoint.store.clone();
        self.disk().set_checkpoint(checkpoint.clone());
        Input::Installed { meta: checkpoint.meta.clone() }
    }

    fn note_message(&mut self, from: MemberId, message: &Message) {
        match message {
            Message::Raft(raft) if raft.kind == RaftKind::AppendResponse && !raft.reject => {
                let highest = self.memory.acknowledged.entry(from).or_default();
                *highest = raft.log.index.max(*highest);
            }
            Message::Repair(Repair::Entries { answer, .. }) => {
                self.memory.answers.insert(from, fingerprint(format!("{answer:?}")));
            }
            _ => {}
        }
    }

    fn note_proposals(&mut self, entries: &[Entry], term: Term) {
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
            for command in codec::decode_entry(&entry.data).expect("a node wrote it") {
                if let Some(key) = self.keys.get(&command.id) {
                    self.memory.waiting.entry(*key).or_default().insert(term);
                }
            }
        }
    }

    fn note_versions(&mut self) {
        let rows = (1..).map(|key| self.store.row(&[key])).take(KEYS_MAX);
        self.memory.version_max = rows.flatten().map(|row| row.version).max().unwrap_or(0);
    }

    fn summarize(&mut self, may_know_more: bool) {
        let tail: Option<Position> = self.node.virtual_tail();
        if tail != self.summary.disk.tail {
            self.disk().tail = tail;
        }
        let (summary, memory) = (&mut self.summary, &mut self.memory);
        summary.status = self.node.status();
        let index = summary.status.commit;
        summary.committed = Position { index, term: self.node.log_term(index).unwrap_or_default() };
        summary.is_flushing = self.unflushed.as_ref().is_some_and(|batches| !batches.is_empty());
        memory.acknowledged.retain(|_, _| summary.leads());
        memory.runs = memory.acknowledged.keys().map(|peer| (*peer, self.runs[peer])).collect();
        memory.answers.retain(|_, _| tail.is_some());
        if *summary.memory != *memory {
            summary.memory = Arc::new(memory.clone());
        }
        if may_know_more {
            Arc::make_mut(&mut summary.introduction).standing = Some(self.admission.standing());
            if *summary.known != *self.admission.membership() || self.records_birth {
                summary.known = Arc::new(self.admission.membership().clone());
                summary.listing = Arc::new(self.admission.listing(ClusterId(1), founders()));
            }
        }
    }
}

fn limits(replaces_members: bool) -> Limits {
    Limits {
        heartbeat: HEARTBEAT,
        election_timeout: HEARTBEAT * ELECTION_TICKS,
        batch_spacing: Duration::ZERO,
        catchup_entries: 0,
        ageing_period: Duration::MAX,
        audit_trail: 64,
        strict_reconfig_check: false,
        auto_replace: replaces_members,
        successor_id_step: SUCCESSOR_STEP,
        ..Limits::default()
    }
}

impl Call {
    fn ask(self) -> Ask {
        match self {
            Call::Put => Ask::Propose(put(1)),
            Call::Read => Ask::ReadIndex,
            Call::Grant(id) => Ask::Propose(Op::LeaseGrant { id, ttl: 3600 }),
            Call::Revoke(id) => Ask::Propose(Op::LeaseRevoke { id }),
            Call::Renew(id) => Ask::LeaseKeepAlive { id },
        }
    }
}

/// The most puts that any model's budget allows.
const KEYS_MAX: usize = 4;

fn put(key: u8) -> Op {
    assert!((1..=KEYS_MAX).contains(&key.into()), "the budget has too many puts");
    Op::Put(Put { key: vec![key].into(), value: "".into(), ..Put::default() })
}
