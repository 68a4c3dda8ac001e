//! A simulated cluster: nodes with a clock each, links without delay, and disks that can be held
//! back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::membership::{Started, Version};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op, Request, TakeoverOp};
use holdfast_core::api::response::{Member, Response};
use holdfast_core::api::status::Role;
use holdfast_core::entry::codec;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Incarnation, LeaseId, MemberId, RequestId, RevSub, Term};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::machine::takeover::MixedParts;
use holdfast_core::message::{DistanceNote, Message, PeerHello, SnapshotMeta};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::node::input::Input;
use holdfast_core::node::output::{Effect, Output};
use holdfast_core::node::repair::Losses;
use holdfast_core::node::{Node, NodeConfig, Recovered};
use holdfast_core::raft::Boot;
use holdfast_core::store::{Batch, Change, Record, Row, Store, View};
use holdfast_core::takeover::{Mixed, Release};
use holdfast_core::time::Instant;

use super::disk::{Disk, Saved, Ship};
use super::show;
use crate::state_hash::state_hash;

const STEP: Duration = Duration::from_millis(10);
/// Most turns of a member at one moment. If it needs more, the cluster never comes to rest.
const ROUNDS_MAX: usize = 1000;

#[derive(Default)]
pub(crate) struct Slot {
    /// `None` after a crash.
    pub node: Option<Node>,
    pub store: MemoryStore,
    /// The state as last published: what readers and checkpoints see.
    pub published: MemoryStore,
    /// The member gets turns only for inputs, or by a command of the script.
    pub hold_wake: bool,
    pub disk: Disk,
    /// The copy of the disk that a script has made.
    pub copy: Option<Disk>,
    pub now: Instant,
    run: u64,
    inbox: VecDeque<Input>,
    /// The random id of the member's data directory.
    birth: u64,
}

pub(crate) type Answer = (RequestId, Result<Response, Rejection>);

#[derive(Default)]
pub(crate) struct World {
    pub slots: BTreeMap<MemberId, Slot>,
    pub answers: Vec<Answer>,
    pub trace: bool,
    /// Lines for the output of the script.
    pub lines: Vec<String>,
    limits: Limits,
    cut: BTreeSet<(MemberId, MemberId)>,
    leaders: BTreeMap<Term, MemberId>,
    sequence: u64,
    genesis: Saved,
    /// Whether members publish their births (data directory ids) and versions.
    pub tells: bool,
    /// The member whose next start has `--force-new-cluster`.
    pub force_new: Option<MemberId>,
    /// The member whose next start finds its state damaged.
    pub stateless: Option<MemberId>,
    /// The members whose messages are lost although their connections last.
    pub mute: BTreeSet<MemberId>,
    /// The member that gets no messages about disks or health.
    pub deaf: Option<MemberId>,
    /// The round trip that a member measures to a peer. Messages still arrive at once.
    round_trips: BTreeMap<(MemberId, MemberId), Duration>,
    /// A script has made the data of the members differ.
    is_parted: bool,
    /// The members that identify as etcds in their handshake. They run the same core as the other members.
    etcds: Vec<MemberId>,
}

impl World {
    pub(crate) fn new(members: u64, etcds: u64, limits: Limits, tells: bool) -> World {
        let ids: Vec<MemberId> = (1..=members).map(MemberId).collect();
        let genesis: Vec<Member> = ids
            .iter()
            .map(|id| Member { id: *id, name: id.to_string(), ..Member::default() })
            .collect();
        let mut store = MemoryStore::default();
        store.absorb(&mut machine::genesis(&genesis));
        if etcds > 0 {
            let mixed = Mixed { release: Release::OLDEST, downgrade: None };
            MixedParts { mixed, version: None, alarms: vec![], roles: vec![] }.add_to(&mut store);
        }
        let meta = SnapshotMeta { voters: ids.clone(), ..SnapshotMeta::default() };
        let genesis = Saved { meta, store };
        let slots = ids.iter().map(|id| (*id, Slot::fresh(&genesis, Instant(0), id.0)));
        let mut world = World {
            slots: slots.collect(),
            limits,
            genesis: genesis.clone(),
            tells,
            etcds: ids[(members - etcds) as usize..].to_vec(),
            ..World::default()
        };
        for id in ids {
            world.start(id);
        }
        world
    }

    /// Time passes on all members.
    pub(crate) fn run(&mut self, duration: Duration) {
        self.run_some(duration, |_| true);
    }

    /// Time passes on some members only.
    pub(crate) fn run_some(&mut self, duration: Duration, some: impl Fn(MemberId) -> bool) {
        let mut left = duration;
        while !left.is_zero() {
            for (_, slot) in self.slots.iter_mut().filter(|(id, _)| some(**id)) {
                slot.now = slot.now + STEP;
            }
            self.run_until_idle();
            left = left.saturating_sub(STEP);
        }
    }

    /// Gives the members turns until none has anything to do at this time.
    pub(crate) fn run_until_idle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let busy: Vec<MemberId> =
                self.slots.iter().filter(|(_, slot)| slot.is_due()).map(|(id, _)| *id).collect();
            if busy.is_empty() {
                return;
            }
            for id in busy {
                self.turn(id);
            }
        }
        panic!("the cluster does not come to rest: {:#?}", self.lines);
    }

    pub(crate) fn turns(&mut self, id: MemberId, count: u64) {
        for _ in 0..count {
            self.turn(id);
        }
        self.run_until_idle();
    }

    /// Sends requests to a member. The cluster then works until it is at rest, but no time passes.
    pub(crate) fn ask(&mut self, member: MemberId, asks: Vec<Ask>) -> Vec<RequestId> {
        let slot = self.slots.get_mut(&member).expect("a member of the cluster");
        let mut ids = Vec::new();
        for ask in asks {
            self.sequence += 1;
            let incarnation = Incarnation(slot.run);
            let id = RequestId { member, incarnation, sequence: self.sequence };
            let deadline = slot.now + self.limits.request_timeout;
            let identity = Identity::default();
            slot.inbox.push_back(Input::Request(Request { id, identity, ask, deadline }));
            ids.push(id);
        }
        self.run_until_idle();
        ids
    }

    /// Gives a member an input. The cluster then works until it is at rest.
    pub(crate) fn tell(&mut self, id: MemberId, input: Input) {
        self.give(id, input);
        self.run_until_idle();
    }

    /// Starts a new run of a member from its durable data, and connects it to all others.
    pub(crate) fn start(&mut self, id: MemberId) {
        let slot = self.slots.get_mut(&id).expect("a member of the cluster");
        slot.run += 1;
        slot.store = slot.disk.checkpoint.store.clone();
        slot.published = slot.store.clone();
        let config = NodeConfig {
            member: id,
            incarnation: Incarnation(slot.run),
            limits: self.limits.clone(),
            seed: 7,
            started: self.tells.then_some(Started { birth: slot.birth, version: Version::OWN }),
            tells_entries: false,
            advertised: None,
        };
        let force_new = self.force_new.take_if(|forced| *forced == id).is_some();
        let boot = Boot { force_new, ..slot.disk.boot() };
        let has_discarded_state = slot.disk.has_discarded_state;
        let is_damaged = self.stateless.take_if(|damaged| *damaged == id).is_some();
        let lacks_state = is_damaged || has_discarded_state;
        let losses = Losses { lacks_state, has_discarded_state, ..Losses::default() };
        let recovered = Recovered { losses, kept: slot.disk.kept(), ..Recovered::intact(boot) };
        let node = Node::start(config, recovered, &slot.store, slot.now);
        match node {
            Err(fault) if force_new => return self.lines.push(format!("{id} refuses: {fault}")),
            node => slot.node = Some(node.expect("a log that was written by a node starts one")),
        }
        for peer in self.slots.keys().copied().collect::<Vec<_>>() {
            self.greet(id, peer);
            self.greet(peer, id);
        }
        self.run_until_idle();
    }

    /// Starts a new member, or an old one with a new disk, from the first state of the cluster.
    pub(crate) fn join(&mut self, id: MemberId, birth: u64) {
        let now = self.slots.values().map(|slot| slot.now).max().unwrap_or(Instant(0));
        let run = self.slots.get(&id).map_or(0, |slot| slot.run);
        self.slots.insert(id, Slot { run, ..Slot::fresh(&self.genesis, now, birth) });
        self.start(id);
    }

    pub(crate) fn crash(&mut self, id: MemberId) -> usize {
        let slot = self.slots.get_mut(&id).expect("a member of the cluster");
        slot.node = None;
        slot.hold_wake = false;
        slot.inbox.clear();
        let lost = slot.disk.crash();
        self.gone(id);
        self.run_until_idle();
        lost
    }

    pub(crate) fn cut(&mut self, a: MemberId, b: MemberId) {
        self.cut.extend([(a, b), (b, a)]);
        self.give(a, Input::Disconnected { peer: b });
        self.tell(b, Input::Disconnected { peer: a });
    }

    pub(crate) fn isolate(&mut self, id: MemberId) {
        self.others(id).into_iter().for_each(|other| self.cut(id, other));
    }

    pub(crate) fn others(&self, id: MemberId) -> Vec<MemberId> {
        self.slots.keys().copied().filter(|other| *other != id).collect()
    }

    pub(crate) fn slot(&mut self, id: MemberId) -> Result<&mut Slot, &'static str> {
        self.slots.get_mut(&id).ok_or("no such member")
    }

    pub(crate) fn heal(&mut self) {
        for (a, b) in std::mem::take(&mut self.cut) {
            self.greet(a, b);
        }
        self.run_until_idle();
    }

    /// Sets the round trip that a member and its peers measure.
    pub(crate) fn move_away(&mut self, id: MemberId, round_trip: Duration, reconnects: bool) {
        self.run(round_trip);
        for (from, to) in self.others(id).into_iter().flat_map(|peer| [(id, peer), (peer, id)]) {
            self.round_trips.insert((from, to), round_trip);
            if reconnects {
                self.greet(from, to);
            }
        }
        self.run_until_idle();
    }

    pub(crate) fn is_cut(&self, a: MemberId, b: MemberId) -> bool {
        self.cut.contains(&(a, b))
    }

    /// Adds a key to a member's data that no log entry has put there.
    pub(crate) fn stray(&mut self, id: MemberId, key: &str, value: &str) {
        self.is_parted = true;
        let slot = self.slots.get_mut(&id).expect("a member of the cluster");
        let mark = slot.store.mark();
        let (at, lease) = (RevSub::new(mark.revision.0, 9), LeaseId::NONE);
        let (created, version) = (mark.revision, 1);
        let kv = KeyValue {
            key: key.as_bytes(),
            create_revision: created,
            mod_revision: created,
            version,
            value: value.as_bytes(),
            lease,
        };
        let record = Record { at, prev: None, tombstone: false, kv: kv.encode() };
        let row = Row { modified: at, created, version, lease, value_len: value.len() as u32 };
        let mut batch = Batch::new(mark);
        batch.push(Change::Write { key: key.to_owned().into(), row, record });
        slot.store.absorb(&mut batch);
        slot.published = slot.store.clone();
    }

    /// Asserts that members with the same applied entries have equal states, unless a script has
    /// made them differ.
    pub(crate) fn assert_equal_states(&self) {
        if self.is_parted {
            return;
        }
        let mut seen = BTreeMap::new();
        for slot in self.slots.values().filter(|slot| slot.node.is_some()) {
            let applied = slot.published.mark().applied;
            let hash = state_hash(&slot.published);
            let first = *seen.entry(applied).or_insert(hash);
            assert_eq!(first, hash, "states differ at {applied}");
            let told = slot.node.as_ref().map(|node| node.status().applied);
            assert_eq!(told, Some(applied), "a node says that it is where its published state is");
        }
    }

    pub(crate) fn give(&mut self, to: MemberId, mut input: Input) {
        if let Input::Message { message: Message::Raft(message), .. } = &mut input {
            let odd =
                message.entries.iter_mut().filter(|it| codec::original_of(&it.data).is_some());
            odd.for_each(|entry| entry.data = odd_entry(self.etcds.contains(&to)));
        }
        if let Input::Message { from, message: Message::Distance(note) } = &mut input
            && let DistanceNote::Answer { sent, .. } = note
        {
            *sent = *sent - self.round_trips.get(&(*from, to)).copied().unwrap_or_default();
        }
        if let Some(slot) = self.slots.get_mut(&to).filter(|slot| slot.node.is_some()) {
            slot.inbox.push_back(input);
        }
    }

    /// Connects `from` to `to`, which gets the hello of `from`.
    fn greet(&mut self, from: MemberId, to: MemberId) {
        let slot = &self.slots[&from];
        if let (Some(node), true) = (&slot.node, from != to && !self.is_cut(from, to)) {
            let incarnation = Incarnation(if self.etcds.contains(&from) { 0 } else { slot.run });
            let (last, birth) = (node.durable_last(), slot.birth);
            let hello =
                PeerHello { incarnation, last, birth, checks_terms: true, knows_raise: true };
            self.give(to, Input::Connected { peer: from, hello });
        }
    }

    fn gone(&mut self, gone: MemberId) {
        for id in self.slots.keys().copied().collect::<Vec<_>>() {
            self.give(id, Input::Disconnected { peer: gone });
        }
    }

    /// Tells the other members that the process of `gone` has ended.
    pub(crate) fn refused(&mut self, gone: MemberId) {
        for id in self.slots.keys().copied().collect::<Vec<_>>() {
            self.give(id, Input::Ended { peer: gone });
        }
        self.run_until_idle();
    }

    fn turn(&mut self, id: MemberId) {
        let mut out = Output::default();
        let slot = self.slots.get_mut(&id).expect("a member of the cluster");
        let Some(node) = slot.node.as_mut() else { return };
        while let Some(input) = slot.inbox.pop_front() {
            node.step(slot.now, input, &mut slot.store, &mut out);
        }
        node.step(slot.now, Input::Drained, &mut slot.store, &mut out);
        if out.status.role == Role::Leader {
            let leader = *self.leaders.entry(out.status.term).or_insert(id);
            assert_eq!(leader, id, "two leaders of {}", out.status.term);
        }
        let facts = out.facts.iter().filter(|fact| show::is_told(fact));
        self.lines.extend(facts.map(|fact| format!("{id} {fact}")));
        let mut replied = false;
        for effect in out.effects {
            assert!(!(replied && matches!(effect, Effect::Publish { .. })), "publish, then reply");
            replied |= matches!(effect, Effect::Reply { .. });
            self.lines.extend(show::effect(id, &effect, self.trace));
            self.act(id, effect);
        }
    }

    /// Tells a member that its driver is idle, so that it may apply entries before their commit.
    pub(crate) fn idle(&mut self, id: MemberId) {
        let mut out = Output::default();
        let slot = self.slots.get_mut(&id).expect("a member of the cluster");
        let Some(node) = slot.node.as_mut() else { return };
        node.step(slot.now, Input::Idle, &mut slot.store, &mut out);
        assert!(out.effects.is_empty() && out.facts.is_empty(), "nothing is told ahead");
        let (own, shown) = (slot.store.mark().revision, slot.published.mark().revision);
        self.lines.push(format!("{id} is at {own} and shows {shown}"));
    }

    fn act(&mut self, id: MemberId, effect: Effect) {
        let slot = self.slots.get_mut(&id).expect("a member of the cluster");
        match effect {
            Effect::Append(append) => {
                slot.disk.write(append);
                self.sync(id);
            }
            Effect::Send { to, message: Message::Space(_) | Message::Health(_) }
                if self.deaf == Some(to) => {}
            Effect::Send { to, message } => {
                if !self.is_cut(id, to) && !self.mute.contains(&id) {
                    self.give(to, Input::Message { from: id, message });
                }
            }
            Effect::Publish { .. } => slot.published = slot.store.clone(),
            Effect::Reply { id, result } => self.answers.push((id, result)),
            Effect::Checkpoint { meta, .. } => {
                let store = slot.published.clone();
                assert_eq!(meta.at, store.mark().applied);
                slot.disk.held_checkpoint = Some(Saved { meta, store });
                self.checkpoint(id);
            }
            Effect::Replace { .. } => unreachable!("no script damages a state"),
            Effect::Purge { upto } => slot.disk.purge(upto),
            Effect::Fetch { number, from, below, .. } => {
                let entries = slot.disk.fetch(from, below);
                self.give(id, Input::Fetched { number, entries });
            }
            Effect::Ship { to, meta, term } => {
                let saved = slot.disk.checkpoint.clone();
                assert_eq!(saved.meta.at, meta.at, "the durable checkpoint is what is shipped");
                let is_asked = self.slots[&to].node.as_ref().is_some_and(Node::lacks_state);
                let leads = self.leaders.get(&term) == Some(&id);
                assert!(leads || is_asked, "{id} ships as the leader of {term}");
                let slot = self.slots.get_mut(&id).expect("a member of the cluster");
                slot.disk.held_ships.push(Ship { to, term, saved });
                self.ship(id);
            }
            Effect::Install { meta, hard_state } => {
                slot.disk.held_install = Some((meta, hard_state));
                self.install(id);
            }
            Effect::Discard { at } => slot.disk.discard(at),
            Effect::DiscardState => {
                (slot.disk.lacks_room, slot.disk.has_discarded_state) = (false, true);
                slot.inbox.push_front(Input::StateDiscarded);
            }
            Effect::Membership(_) => {}
            Effect::Halt(_) => {
                slot.node = None;
                slot.inbox.clear();
                self.gone(id);
            }
        }
    }

    /// Flushes the written batches, unless that is held back.
    pub(crate) fn sync(&mut self, id: MemberId) {
        let disk = &mut self.slots.get_mut(&id).expect("a member of the cluster").disk;
        if !disk.hold_sync
            && let Some(seq) = disk.sync()
        {
            if self.trace {
                self.lines.push(format!("{id} synced {seq}"));
            }
            self.give(id, Input::Synced { seq });
        }
    }

    /// Ends the checkpoint under way, unless it is held back.
    pub(crate) fn checkpoint(&mut self, id: MemberId) {
        let disk = &mut self.slots.get_mut(&id).expect("a member of the cluster").disk;
        let Some(saved) = disk.held_checkpoint.take_if(|_| !disk.hold_checkpoint) else { return };
        if disk.fails_checkpoints {
            return self.give(id, Input::CheckpointFailed);
        }
        let at = saved.meta.at;
        disk.checkpoint = saved;
        self.give(id, Input::Checkpointed { at });
    }

    /// Ends the transfers under way, unless they are held back.
    pub(crate) fn ship(&mut self, id: MemberId) {
        let disk = &mut self.slots.get_mut(&id).expect("a member of the cluster").disk;
        if disk.hold_ship {
            return;
        }
        for Ship { to, term, saved } in std::mem::take(&mut disk.held_ships) {
            let there = self.slots.get(&to).is_some_and(|slot| slot.node.is_some());
            let mut complete = !self.is_cut(id, to) && there;
            if complete && self.slots[&to].disk.lacks_room {
                self.give(to, Input::NoRoomForSnapshot { fits_in_place: true });
                complete = false;
            }
            if complete {
                let meta = saved.meta.clone();
                self.slots.get_mut(&to).expect("a member of the cluster").disk.stage(saved);
                self.give(to, Input::Staged { from: id, term, meta });
            }
            self.give(id, Input::Shipped { to, complete });
        }
    }

    /// Ends the held transfers without success.
    pub(crate) fn fail_ships(&mut self, id: MemberId) {
        let disk = &mut self.slots.get_mut(&id).expect("a member of the cluster").disk;
        for Ship { to, .. } in std::mem::take(&mut disk.held_ships) {
            self.give(id, Input::Shipped { to, complete: false });
        }
    }

    /// Makes a staged snapshot the state, unless that is held back.
    pub(crate) fn install(&mut self, id: MemberId) {
        let slot = self.slots.get_mut(&id).expect("a member of the cluster");
        let disk = &mut slot.disk;
        if let Some((meta, hard_state)) = disk.held_install.take_if(|_| !disk.hold_install) {
            slot.store = slot.disk.install(&meta, hard_state);
            self.give(id, Input::Installed { meta });
        }
    }
}

/// An entry that only an etcd can apply. `is_for_etcd` selects the form that an etcd sees, or else
/// the form that Holdfast sees.
pub(crate) fn odd_entry(is_for_etcd: bool) -> bytes::Bytes {
    let op = if is_for_etcd { TakeoverOp::Nothing } else { TakeoverOp::Unreadable };
    let command = Command::of_etcd(Release::OLDEST, 0, Identity::SYSTEM, Op::Takeover(op));
    codec::encode_with_original(&command, b"odd").expect("it is no transaction")
}

impl Slot {
    fn fresh(genesis: &Saved, now: Instant, birth: u64) -> Slot {
        Slot { disk: Disk::new(genesis.clone()), now, birth, ..Slot::default() }
    }

    fn is_due(&self) -> bool {
        let wakes = |node: &Node| !self.hold_wake && node.deadline() <= self.now;
        let due = |node: &Node| !self.inbox.is_empty() || wakes(node);
        self.node.as_ref().is_some_and(due)
    }
}
