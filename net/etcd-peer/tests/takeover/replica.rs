//! A state machine with its store, without Raft.

use holdfast_core::api::request::{Identity, Op};
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::Position;
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine, takeover};
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::hash::{KvHash, hash_kv};
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::Store;

use crate::draw::own_entry;

pub(crate) struct Replica<S = MemoryStore> {
    pub store: S,
    machine: Machine,
}

impl Replica {
    /// The state before the first entry of etcd's log.
    pub(crate) fn mixed() -> Replica {
        let mut store = MemoryStore::default();
        store.absorb(&mut takeover::genesis());
        Replica::of(store)
    }
}

impl<S: Store> Replica<S> {
    pub(crate) fn of(store: S) -> Replica<S> {
        Replica { machine: Machine::load(&Limits::default(), &store), store }
    }

    /// Applies an entry in the smallest possible steps. The state machine restarts before every
    /// seventh entry.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Applied {
        let (store, mut out) = (&mut self.store, Applied::default());
        if entry.at.index.0.is_multiple_of(7) {
            self.machine = Machine::load(&Limits::default(), store);
        }
        if let Some(command) = command_of(entry) {
            let mut slice = || {
                self.machine.advance((entry.at, &command), store, &mut out, &mut Budget::new(1, 1))
            };
            while !slice().expect("the store works") {}
        }
        self.machine.end_entry(entry.at, store);
        self.machine.compact_slice(store);
        out
    }

    /// Applies an operation of the cluster itself as the next entry.
    pub(crate) fn run(&mut self, op: Op) -> Applied {
        self.append(own_entry(Identity::SYSTEM, op))
    }

    pub(crate) fn append(&mut self, entry: Entry) -> Applied {
        let at = Position::new(self.store.mark().applied.index.0 + 1, 100);
        self.apply(&Entry { at, ..entry })
    }

    pub(crate) fn hash(&self) -> KvHash {
        hash_kv(&self.store, 0).expect("the newest revision exists")
    }
}

/// The only command of an entry. `None` if the entry is empty.
pub(crate) fn command_of(entry: &Entry) -> Option<Command> {
    match entry.kind {
        EntryKind::Normal => codec::decode_entry(&entry.data).expect("it is sound").pop(),
        _ => Some(codec::decode_change(&entry.data).expect("it is sound")),
    }
}
