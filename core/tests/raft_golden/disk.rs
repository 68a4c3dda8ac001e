//! Simulates the disk of a member: durable data, unflushed batches, and work that a script holds
//! back.

use std::collections::{BTreeMap, VecDeque};

use holdfast_core::entry::{Append, Entry, HardState};
use holdfast_core::id::{Index, MemberId, Position, Term, WalSeq};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::node::KeptLog;
use holdfast_core::raft::Boot;

/// A checkpoint or a staged snapshot: a state and its description.
#[derive(Clone, Default)]
pub(crate) struct Saved {
    pub meta: SnapshotMeta,
    pub store: MemoryStore,
}

/// A snapshot transfer that has not ended.
#[derive(Clone)]
pub(crate) struct Ship {
    pub to: MemberId,
    pub term: Term,
    pub saved: Saved,
}

#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub checkpoint: Saved,
    hard_state: HardState,
    entries: Vec<Entry>,
    last_seq: WalSeq,
    written: VecDeque<Append>,
    staged: BTreeMap<Position, Saved>,
    pub held_ships: Vec<Ship>,
    pub held_install: Option<(SnapshotMeta, HardState)>,
    pub held_checkpoint: Option<Saved>,
    pub hold_checkpoint: bool,
    pub fails_checkpoints: bool,
    pub hold_sync: bool,
    pub hold_ship: bool,
    pub hold_install: bool,
    /// The disk has room for a snapshot only if the present state is discarded first.
    pub lacks_room: bool,
    pub has_discarded_state: bool,
}

impl Disk {
    pub(crate) fn new(checkpoint: Saved) -> Disk {
        Disk { checkpoint, ..Disk::default() }
    }

    pub(crate) fn write(&mut self, append: Append) {
        let before = self.written.back().map_or(self.last_seq, |append| append.seq);
        assert_eq!(append.seq, before.next(), "batches are numbered without gaps");
        self.written.push_back(append);
    }

    /// Flushes all written batches. Returns the last one, if there were any.
    pub(crate) fn sync(&mut self) -> Option<WalSeq> {
        let synced = self.written.back()?.seq;
        for append in std::mem::take(&mut self.written) {
            if let Some(first) = append.entries.first() {
                self.entries.retain(|entry| entry.at.index < first.at.index);
            }
            self.entries.extend(append.entries);
            self.hard_state = append.hard_state;
            self.last_seq = append.seq;
        }
        Some(synced)
    }

    /// A power failure: unflushed batches and all work that was held back are lost. Returns the
    /// number of lost batches.
    pub(crate) fn crash(&mut self) -> usize {
        self.staged.clear();
        self.held_ships.clear();
        self.held_install = None;
        self.held_checkpoint = None;
        (self.hold_sync, self.hold_ship, self.hold_install) = (false, false, false);
        std::mem::take(&mut self.written).len()
    }

    /// The data that a start reads: the checkpoint, and the entries after it.
    pub(crate) fn boot(&self) -> Boot {
        let start = self.checkpoint.meta.at.index;
        let entries = self.entries.iter().filter(|entry| entry.at.index > start).cloned().collect();
        Boot {
            checkpoint: self.checkpoint.meta.clone(),
            hard_state: self.hard_state,
            entries,
            last_seq: self.last_seq,
            force_new: false,
        }
    }

    /// The terms of the log kept on disk. The first entry only supplies the term before the rest.
    pub(crate) fn kept(&self) -> KeptLog {
        KeptLog { terms: self.entries.iter().map(|entry| entry.at).collect(), batches: Vec::new() }
    }

    /// The disk loses the last `count` entries, although it has reported them as durable.
    pub(crate) fn lose(&mut self, count: usize) {
        self.entries.truncate(self.entries.len() - count);
    }

    pub(crate) fn purge(&mut self, upto: Index) {
        self.entries.retain(|entry| entry.at.index > upto);
    }

    pub(crate) fn fetch(&self, from: Index, below: Index) -> Vec<Entry> {
        let wanted = |entry: &&Entry| entry.at.index >= from && entry.at.index < below;
        self.entries.iter().filter(wanted).cloned().collect()
    }

    pub(crate) fn stage(&mut self, saved: Saved) {
        self.staged.insert(saved.meta.at, saved);
    }

    pub(crate) fn discard(&mut self, at: Position) {
        self.staged.remove(&at);
    }

    /// The staged snapshot becomes the checkpoint, and the log starts after it, empty.
    pub(crate) fn install(&mut self, meta: &SnapshotMeta, hard_state: HardState) -> MemoryStore {
        let saved = self.staged.remove(&meta.at).expect("a snapshot is staged before its install");
        self.last_seq = self.written.back().map_or(self.last_seq, |append| append.seq);
        self.written.clear();
        self.entries.clear();
        self.hard_state = hard_state;
        (self.checkpoint, self.has_discarded_state) = (saved.clone(), false);
        saved.store
    }
}
