//! Runs the golden scripts of the node's parts, in `tests/scripts/parts`. Each script drives one
//! part alone, so it shows what that part decides.
//!
//! `UPDATE=1 cargo test -p holdfast-core --lib node::scripts` rewrites the expected lines; check
//! the difference before you commit it.
//!
//! The first comment of each part's file lists its commands. Files without such a list have
//! table-driven tests instead of scripts.

mod applier;
mod bounds;
mod disputes;
mod leases;
mod members;
mod proofs;
mod proposer;
mod reads;
mod refill;
#[path = "../../tests/runner/mod.rs"]
mod runner;
mod whole_node;

use bytes::Bytes;

use super::NodeConfig;
use crate::api::request::{DeleteRange, Identity, KeyRange, Op, Put, RangeEnd};
use crate::api::response::Member;
use crate::api::status::Role;
use crate::entry::command::Command;
use crate::entry::{Entry, HardState, codec};
use crate::id::{Incarnation, Index, MemberId, Position, RequestId, Term, WalSeq};
use crate::limits::Limits;
use crate::machine;
use crate::message::{RaftKind, RaftMessage, SnapshotMeta};
use crate::mvcc::memory_store::MemoryStore;
use crate::raft::{Boot, Raft, message};
use crate::store::{Batch, Mark, Store};
use crate::support::rng::Rng;

/// The member whose parts the scripts drive.
const OWN: MemberId = MemberId(1);

pub(super) fn config() -> NodeConfig {
    NodeConfig {
        member: OWN,
        incarnation: Incarnation(1),
        limits: Limits::default(),
        seed: 1,
        started: None,
        tells_entries: false,
        advertised: None,
    }
}

fn request_id(sequence: u64) -> RequestId {
    RequestId { member: OWN, incarnation: Incarnation(1), sequence }
}

/// A command of a client: `a=1` puts a key, `-a` deletes one, `-a..c` deletes a range.
fn command(sequence: u64, word: &str) -> Result<Command, String> {
    let op = match (word.strip_prefix('-'), word.split_once('=')) {
        (Some(keys), _) => {
            let (key, end) = match keys.split_once("..") {
                Some((key, end)) => (key, RangeEnd::Before(Bytes::copy_from_slice(end.as_bytes()))),
                None => (keys, RangeEnd::Single),
            };
            let keys = KeyRange { start: Bytes::copy_from_slice(key.as_bytes()), end };
            Op::DeleteRange(DeleteRange { keys, prev_kv: false })
        }
        (None, Some((key, value))) => Op::Put(Put {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            ..Put::default()
        }),
        (None, None) => return Err(format!("`{word}` is no command of a client")),
    };
    Ok(Command::new(request_id(sequence), Identity::default(), op))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn show_op(op: &Op) -> String {
    match op {
        Op::Put(put) => format!("put {}={}", text(&put.key), text(&put.value)),
        Op::DeleteRange(delete) => match &delete.keys.end {
            RangeEnd::Before(end) => format!("delete {}..{}", text(&delete.keys.start), text(end)),
            _ => format!("delete {}", text(&delete.keys.start)),
        },
        Op::Member(change) => change.to_string(),
        Op::LeaseExpire { id, .. } => format!("expire lease {id}"),
        Op::LeaseCheckpoint(notes) => {
            let notes = notes.iter().map(|note| match note.left {
                0 => format!("lease {} has no note", note.id),
                left => format!("lease {} has {left} s", note.id),
            });
            notes.collect::<Vec<_>>().join(", ")
        }
        other => format!("{other:?}"),
    }
}

fn show_entry(entry: &Entry) -> String {
    let commands = match entry.kind {
        crate::entry::EntryKind::Normal => codec::decode_entry(&entry.data),
        _ => codec::decode_change(&entry.data).map(|change| vec![change]),
    };
    let commands = commands.expect("this process has encoded it");
    let mut shown: Vec<String> = commands.iter().map(|command| show_op(&command.op)).collect();
    if let Some(time) = codec::time_of(&entry.data) {
        shown[0] = format!("at {time} ms");
    }
    format!("entry {}: {}", entry.at, shown.join("; "))
}

/// The state at the checkpoint of [`boot`].
fn store(voters: u64) -> MemoryStore {
    let mut store = MemoryStore::default();
    let member = |id| Member { id: MemberId(id), ..Member::default() };
    store.absorb(&mut machine::genesis(&(1..=voters).map(member).collect::<Vec<_>>()));
    store.absorb(&mut Batch::new(Mark { applied: Position::new(1, 1), ..Mark::EMPTY }));
    store
}

fn boot(voters: u64) -> Boot {
    let voters = (1..=voters).map(MemberId).collect();
    let checkpoint = SnapshotMeta { at: Position::new(1, 1), voters, learners: Vec::new() };
    let hard_state = HardState { term: Term(1), vote: None, commit: Index(1) };
    Boot { checkpoint, hard_state, entries: Vec::new(), last_seq: WalSeq(0), force_new: false }
}

/// The Raft state of n1 at startup, in a cluster with `voters` voters. A lone voter leads at once.
fn raft(voters: u64) -> Raft {
    let boot = boot(voters);
    let mut raft = Raft::open(OWN, &Limits::default(), Rng::new(1), boot).expect("it is valid");
    raft.start(None, false).expect("it may campaign");
    raft
}

/// Like [`raft`], after n1 has won an election, with an empty entry that all members have.
fn leader(voters: u64) -> Raft {
    let mut raft = raft(voters);
    while raft.role() != Role::Leader || raft.commit() < raft.log().last().index {
        raft.tick();
        take_entries(&mut raft);
    }
    raft
}

/// The entries that raft writes to the log. The disk and the other members confirm them at once.
fn take_entries(raft: &mut Raft) -> Vec<Entry> {
    let mut entries = Vec::new();
    while let Some(mut ready) = raft.ready() {
        entries.extend(ready.entries().iter().map(message::entry_from_raft));
        let mut messages = ready.take_messages();
        messages.extend(ready.take_persisted_messages());
        raft.accept(ready, WalSeq(0), Vec::new());
        let answers = messages.into_iter().map(message::from_raft).filter_map(agree);
        answers.for_each(|answer| raft.receive(answer));
    }
    entries.retain(|entry| !entry.data.is_empty());
    entries
}

/// The answer of a member that agrees to everything.
fn agree(asked: RaftMessage) -> Option<RaftMessage> {
    let kind = match asked.kind {
        RaftKind::RequestPreVote => RaftKind::RequestPreVoteResponse,
        RaftKind::RequestVote => RaftKind::RequestVoteResponse,
        RaftKind::Append => RaftKind::AppendResponse,
        RaftKind::Heartbeat => RaftKind::HeartbeatResponse,
        _ => return None,
    };
    let last = asked.entries.last().map_or(asked.log, |entry| entry.at);
    Some(RaftMessage { log: last, ..RaftMessage::new(kind, asked.to, asked.from, asked.term) })
}

#[test]
fn parts_do_what_their_scripts_say() {
    runner::check(&["parts/proposer"], 2, proposer::script);
    runner::check(&["parts/applier"], 2, applier::script);
    runner::check(&["parts/leases"], 2, leases::script);
    runner::check(&["parts/members"], 2, members::script);
    runner::check(&["parts/reads"], 2, reads::script);
}
