//! A state machine with a store in memory. Each command is a log entry of its own.

use holdfast_core::api::request::{Identity, Op};
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Position, RequestId};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine};
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::View;

use crate::state_hash::state_hash;

#[derive(Clone)]
pub(crate) struct Member {
    pub machine: Machine,
    pub store: MemoryStore,
    pub index: u64,
    pub limits: Limits,
}

impl Member {
    pub(crate) fn new(limits: Limits) -> Member {
        let store = MemoryStore::default();
        Member { machine: Machine::load(&limits, &store), store, index: 0, limits }
    }

    /// Loads the state machine from the store again.
    pub(crate) fn restart(&mut self) {
        self.machine = Machine::load(&self.limits, &self.store);
    }

    /// Applies an operation of a client without a user.
    pub(crate) fn apply(&mut self, op: &Op) -> Applied {
        self.apply_as(&Identity::default(), op)
    }

    pub(crate) fn apply_as(&mut self, who: &Identity, op: &Op) -> Applied {
        self.index += 1;
        let command = Command::new(RequestId::default(), who.clone(), op.clone());
        let at = Position::new(self.index, 1);
        let mut out = Applied::default();
        let applied = self.machine.apply(at, &command, &mut self.store, &mut out);
        applied.expect("memory does not fail");
        assert_eq!(self.store.mark().applied, at);
        out
    }

    /// Applies an operation in steps that each have this budget. Also returns the number of steps.
    pub(crate) fn apply_in_slices(&mut self, op: &Op, budget: Budget) -> (Applied, usize) {
        self.index += 1;
        let (id, identity) = (RequestId::default(), Identity::default());
        let command = Command::new(id, identity, op.clone());
        let at = Position::new(self.index, 1);
        let (mut out, mut events, mut slices) = (Applied::default(), Vec::new(), 1);
        let mut slice = |machine: &mut Machine, out: &mut Applied| {
            let store = &mut self.store;
            let done = machine.advance((at, &command), store, out, &mut budget.clone());
            events.append(&mut out.events);
            done.expect("memory does not fail")
        };
        while !slice(&mut self.machine, &mut out) {
            slices += 1;
        }
        out.events = events;
        (out, slices)
    }

    pub(crate) fn end_entry(&mut self) {
        self.machine.end_entry(Position::new(self.index, 1), &mut self.store);
    }

    pub(crate) fn hash(&self) -> u64 {
        state_hash(&self.store)
    }
}
