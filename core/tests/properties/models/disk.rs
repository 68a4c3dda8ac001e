//! The durable data of a member.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use holdfast_core::api::request::Op;
use holdfast_core::api::response::Member;
use holdfast_core::entry::{Append, Entry, EntryKind, HardState, codec};
use holdfast_core::id::{Index, MemberId, Position, WalSeq};
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::raft::Boot;
use holdfast_core::store::Store;

/// The machines of the cluster. Each starts as the member whose id is the machine's number.
pub(super) const MACHINES: [u8; 3] = [1, 2, 3];

pub(super) fn url(machine: u8) -> String {
    format!("http://machine-{machine}")
}

pub(super) fn founders() -> Vec<Member> {
    let founder = |machine: u8| Member {
        id: MemberId(machine.into()),
        peer_urls: vec![url(machine)],
        ..Member::default()
    };
    MACHINES.map(founder).to_vec()
}

pub(super) fn fingerprint(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Debug, PartialEq)]
pub(super) struct Checkpoint {
    pub meta: SnapshotMeta,
    pub store: MemoryStore,
    fingerprint: u64,
}

impl Checkpoint {
    pub(super) fn new(meta: SnapshotMeta, store: MemoryStore) -> Arc<Checkpoint> {
        Arc::new(Checkpoint { fingerprint: fingerprint(format!("{store:?}")), meta, store })
    }
}

#[derive(Clone, Debug)]
pub(super) struct Disk {
    pub id: MemberId,
    pub birth: u64,
    pub checkpoint: Arc<Checkpoint>,
    pub hard_state: HardState,
    /// The entries after the checkpoint.
    pub entries: Vec<Entry>,
    /// The last entry that the member may have acknowledged, while the log lacks it.
    pub tail: Option<Position>,
}

impl Hash for Disk {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let HardState { term, vote, commit } = self.hard_state;
        (self.id, self.birth, self.checkpoint.fingerprint, self.tail).hash(hasher);
        (term, vote, commit, self.entries.len()).hash(hasher);
        self.entries.iter().for_each(|entry| (entry.at, &entry.data).hash(hasher));
    }
}

impl Disk {
    /// A new data directory.
    pub(super) fn new(id: MemberId, birth: u64) -> Disk {
        let (founders, mut store) = (founders(), MemoryStore::default());
        store.absorb(&mut machine::genesis(&founders));
        let voters = founders.iter().map(|founder| founder.id).collect();
        let checkpoint = Checkpoint::new(SnapshotMeta { voters, ..SnapshotMeta::default() }, store);
        let hard_state = HardState::default();
        Disk { id, birth, checkpoint, hard_state, entries: Vec::new(), tail: None }
    }

    pub(super) fn boot(&self) -> Boot {
        Boot {
            checkpoint: self.checkpoint.meta.clone(),
            hard_state: self.hard_state,
            entries: self.entries.clone(),
            last_seq: WalSeq(0),
            force_new: false,
        }
    }

    pub(super) fn append(&mut self, append: Append) {
        if let Some(first) = append.entries.first() {
            self.entries.retain(|entry| entry.at.index < first.at.index);
        }
        self.entries.extend(append.entries);
        self.hard_state = append.hard_state;
    }

    pub(super) fn set_checkpoint(&mut self, checkpoint: Arc<Checkpoint>) {
        self.entries.retain(|entry| entry.at.index > checkpoint.meta.at.index);
        self.checkpoint = checkpoint;
    }

    pub(super) fn last(&self) -> Position {
        self.entries.last().map_or(self.checkpoint.meta.at, |entry| entry.at)
    }

    /// Whether the log or the checkpoint has this committed entry.
    pub(super) fn has(&self, at: Position) -> bool {
        at.index <= self.checkpoint.meta.at.index || self.entries.iter().any(|entry| entry.at == at)
    }

    /// Whether an entry up to `upto` records a birth (data directory id) for the member.
    pub(super) fn records_birth(&self, of: MemberId, upto: Index) -> bool {
        let entries = self.entries.iter().filter(|entry| entry.at.index <= upto);
        let entries = entries.filter(|entry| entry.kind == EntryKind::Normal);
        let mut commands =
            entries.flat_map(|entry| codec::decode_entry(&entry.data).expect("a node wrote it"));
        commands.any(|command| matches!(command.op, Op::Started { member, .. } if member == of))
    }
}
