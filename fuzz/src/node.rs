//! Tests one node of a cluster of three. The fuzzer plays both peers, and sends every message that
//! the peer codec accepts, also false ones. Meanwhile clients send requests, time passes in jumps,
//! and a correct disk completes its operations sooner or later.
//!
//! Not tested here: incoming snapshots, which the engine verifies before the node gets them, and
//! faulty disks.
//!
//! Laws:
//! 1. Nothing panics, and every turn ends. A log entry that cannot be decoded halts the node, and
//!    ends the run.
//! 2. The commit index and the applied index never decrease, and only committed entries are
//!    applied.
//!  3. Each request gets at most one answer.
//!
//! Worked example: `[4, 200, 5, 6, 2, …]` lets two seconds pass, completes up to six writes of the
//! log, and sends a Raft message from a peer. The next bytes determine the message.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_core::api::request::{Ask, DeleteRange, Identity, KeyRange, Op, Put, Request};
use holdfast_core::api::response::Member;
use holdfast_core::api::status::Role;
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, HardState, codec};
use holdfast_core::id::{Incarnation, Index, LeaseId, MemberId, Position, RequestId, Term, WalSeq};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::message::{Message, PeerHello, RaftKind, RaftMessage, SnapshotMeta};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::node::input::Input;
use holdfast_core::node::output::{Effect, Output};
use holdfast_core::node::{Node, NodeConfig, Recovered};
use holdfast_core::raft::Boot;
use holdfast_core::store::Store;
use holdfast_core::time::Instant;
use holdfast_net::peer::codec::{decode, encode_frame};
use holdfast_net::peer::frame::{Frame, HEADER, Kind};

use crate::choices::Choices;

const SELF: MemberId = MemberId(1);

const STEPS_MAX: usize = 400;

/// The node, its store, and the unfinished operations of its disk.
struct Rig {
    node: Node,
    store: MemoryStore,
    now: Instant,
    log: Vec<Entry>,
    written: VecDeque<WalSeq>,
    flushing: Option<Position>,
    sequence: u64,
    answered: BTreeSet<u64>,
    progress: (Index, Index),
    halted: bool,
}

pub fn node_inputs(data: &[u8]) {
    play(data);
}

/// Runs a program. Returns whether the node was the leader at any time.
fn play(data: &[u8]) -> bool {
    let mut choices = Choices::new(data);
    let (mut rig, mut led) = (Rig::new(), false);
    for _ in 0..STEPS_MAX {
        if choices.is_empty() || rig.halted {
            break;
        }
        rig.step(&mut choices);
        led |= rig.node.status().role == Role::Leader;
    }
    led
}

impl Rig {
    fn new() -> Rig {
        let ids: Vec<MemberId> = (1..=3).map(MemberId).collect();
        let member = |id: &MemberId| Member { id: *id, name: id.to_string(), ..Member::default() };
        let members: Vec<Member> = ids.iter().map(member).collect();
        let mut store = MemoryStore::default();
        store.absorb(&mut machine::genesis(&members));
        let config = NodeConfig {
            member: SELF,
            incarnation: Incarnation(1),
            limits: Limits::default(),
            seed: 7,
            started: None,
            tells_entries: false,
            advertised: None,
        };
        let boot = Boot {
            checkpoint: SnapshotMeta { voters: ids, ..SnapshotMeta::default() },
            hard_state: HardState::default(),
            entries: Vec::new(),
            last_seq: WalSeq(0),
            force_new: false,
        };
        let node = Node::start(config, Recovered::intact(boot), &store, Instant(0))
            .expect("an empty log starts one");
        Rig {
            node,
            store,
            now: Instant(0),
            log: Vec::new(),
            written: VecDeque::new(),
            flushing: None,
            sequence: 0,
            answered: BTreeSet::new(),
            progress: (Index(0), Index(0)),
            halted: false,
        }
    }

    fn step(&mut self, choices: &mut Choices<'_>) {
        match choices.byte() % 12 {
            0..=2 => self.say(choices),
            3 => self.request(choices),
            4 => {
                self.now = self.now + Duration::from_millis(10 * u64::from(choices.byte()));
                self.give(Input::Wake);
            }
            5 => {
                let count = usize::from(choices.byte()).min(self.written.len());
                let synced = self.written.drain(..count).next_back();
                if let Some(seq) = synced {
                    self.give(Input::Synced { seq });
                }
            }
            6 => {
                if let Some(at) = self.flushing.take() {
                    self.give(Input::Checkpointed { at });
                }
            }
            7 => {
                let hello = PeerHello {
                    incarnation: Incarnation(u64::from(choices.byte())),
                    last: Position::new(choices.near(self.last().index.0), choices.near(1)),
                    birth: u64::from(choices.byte()),
                    checks_terms: true,
                    knows_raise: true,
                };
                self.give(Input::Connected { peer: peer(choices), hello });
            }
            8 => self.give(Input::Disconnected { peer: peer(choices) }),
            9 => self.give(Input::Space { full: choices.byte() % 2 == 1 }),
            _ => {}
        }
        self.turn();
    }

    fn last(&self) -> Position {
        self.log.last().map_or(Position::default(), |entry| entry.at)
    }

    fn give(&mut self, input: Input) {
        let mut out = Output::default();
        self.node.step(self.now, input, &mut self.store, &mut out);
        self.act(out);
    }

    fn request(&mut self, choices: &mut Choices<'_>) {
        self.sequence += 1;
        let id = RequestId { member: SELF, incarnation: Incarnation(1), sequence: self.sequence };
        let ask = match choices.byte() % 5 {
            0 => Ask::ReadIndex,
            1 => Ask::LeaseKeepAlive { id: LeaseId(i64::from(choices.byte())) },
            2 => Ask::MoveLeader { to: peer(choices) },
            3 => {
                Ask::Propose(Op::LeaseGrant { id: LeaseId(i64::from(choices.byte()) + 1), ttl: 2 })
            }
            _ => Ask::Propose(op(choices)),
        };
        let deadline = self.now + Duration::from_secs(5);
        self.give(Input::Request(Request { id, identity: Identity::default(), ask, deadline }));
    }

    /// Sends a Raft message from a peer.
    fn say(&mut self, choices: &mut Choices<'_>) {
        let kind = RaftKind::from_wire(choices.byte() % 15 + 1).expect("they are numbered from 1");
        let (from, term) = (peer(choices), Term(choices.near(self.node.status().term.0)));
        let from_named = if choices.byte() % 16 == 15 { peer(choices) } else { from };
        let mut message = RaftMessage::new(kind, from_named, SELF, term);
        let last = self.last();
        message.log = Position::new(choices.near(last.index.0), choices.near(last.term.0));
        message.commit = Index(choices.near(last.index.0));
        message.commit_term = Term(choices.near(last.term.0));
        message.reject = choices.byte() % 4 == 3;
        message.reject_hint = Index(choices.near(last.index.0));
        message.request_snapshot = Index(if choices.byte() % 8 == 7 { choices.near(0) } else { 0 });
        message.priority = i64::from((choices.byte() as i8) / 64);
        message.context =
            Bytes::copy_from_slice(&[choices.byte()][..usize::from(choices.byte() % 2)]);
        let mut before = message.log;
        for _ in 0..choices.byte() % 4 {
            // The codec accepts only consecutive entries in an Append, with terms that do not
            // decrease.
            let Some(index) = before.index.0.checked_add(1) else { break };
            let at =
                Position::new(index, before.term.0.saturating_add(u64::from(choices.byte() % 2)));
            message.entries.push(Entry { at, ..entry(choices) });
            before = at;
        }
        // Encodes and decodes the message, because the decoder extracts the extensions from its fields.
        let mut bytes = BytesMut::new();
        encode_frame(&Message::Raft(message), &mut bytes);
        let frame = Frame { kind: Kind::Raft, payload: bytes.freeze().slice(HEADER..) };
        self.give(Input::Message { from, message: decode(&frame).expect("it was just encoded") });
    }

    fn turn(&mut self) {
        self.give(Input::Drained);
        self.give(Input::Idle);
        let status = self.node.status();
        let progress = (status.commit, status.applied.index);
        assert!(progress.0 >= self.progress.0 && progress.1 >= self.progress.1, "law 2: backwards");
        assert!(progress.1 <= progress.0, "law 2: applied beyond what is committed");
        self.progress = progress;
    }

    fn act(&mut self, out: Output) {
        for effect in out.effects {
            match effect {
                Effect::Append(append) => {
                    if let Some(first) = append.entries.first() {
                        self.log.retain(|entry| entry.at.index < first.at.index);
                    }
                    self.log.extend(append.entries);
                    self.written.push_back(append.seq);
                }
                Effect::Checkpoint { meta, .. } => self.flushing = Some(meta.at),
                Effect::Fetch { number, from, below, .. } => {
                    let wanted = |entry: &&Entry| (from..below).contains(&entry.at.index);
                    let entries = self.log.iter().filter(wanted).cloned().collect();
                    self.give(Input::Fetched { number, entries });
                }
                Effect::Ship { to, .. } => self.give(Input::Shipped { to, complete: false }),
                Effect::Reply { id, .. } => {
                    assert!(self.answered.insert(id.sequence), "law 3: {id:?} is answered twice");
                }
                Effect::Halt(_) => self.halted = true,
                _ => {}
            }
        }
    }
}

/// Chooses a member, mostly one of the two peers.
fn peer(choices: &mut Choices<'_>) -> MemberId {
    match choices.byte() {
        any @ 250.. => MemberId(u64::from(any) - 250),
        other => MemberId(2 + u64::from(other % 2)),
    }
}

fn op(choices: &mut Choices<'_>) -> Op {
    let key = Bytes::copy_from_slice(&[b'a' + choices.byte() % 3]);
    match choices.byte() % 4 {
        0 => Op::DeleteRange(DeleteRange { keys: KeyRange::single(key), prev_kv: false }),
        _ => Op::Put(Put {
            key,
            value: Bytes::from_static(b"v"),
            lease: LeaseId(i64::from(choices.byte() % 3)),
            ..Put::default()
        }),
    }
}

/// An entry with a command, without data, or with invalid data.
fn entry(choices: &mut Choices<'_>) -> Entry {
    let kind = match choices.byte() % 16 {
        14 => EntryKind::ConfChange,
        15 => EntryKind::ConfChangeV2,
        _ => EntryKind::Normal,
    };
    let data = match choices.byte() % 8 {
        0 => Bytes::new(),
        1 => Bytes::copy_from_slice(&[choices.byte(), choices.byte(), choices.byte()]),
        _ => {
            let id = RequestId {
                member: peer(choices),
                incarnation: Incarnation(1),
                sequence: u64::from(choices.byte()),
            };
            codec::encode_entry(&[Command::new(id, Identity::default(), op(choices))])
        }
    };
    Entry { at: Position::default(), kind, data }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeds::corpus;

    #[test]
    fn a_corpus_input_makes_the_node_the_leader() {
        let seeds = corpus("node_inputs");
        let campaign = seeds.iter().find(|(name, _)| *name == "campaign").expect("it is there");
        assert!(play(&campaign.1));
    }
}
