//! Applies the requests of a log to a state that is being restored. All of them count as one entry
//! of the new log.

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::request::{Identity, Op};
use holdfast_core::api::response::{Alarm, Event};
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Incarnation, MemberId, Position, RequestId};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{self, Applied, Machine};
use holdfast_core::store::{Cause, Store};
use holdfast_etcdfile::State;

use super::database::alarms_of;
use super::fault_of;

pub struct Applier<'a, S> {
    at: Position,
    machine: Machine,
    store: &'a mut S,
    applied: Applied,
}

impl<'a, S: Store> Applier<'a, S> {
    /// `at` is the log position assigned to all requests.
    pub fn new(limits: &Limits, at: Position, store: &'a mut S) -> Applier<'a, S> {
        let machine = Machine::load(limits, store);
        Applier { at, machine, store, applied: Applied::default() }
    }

    pub fn store(&self) -> &S {
        self.store
    }

    /// The changes of keys that the last request has made.
    pub(super) fn events(&self) -> &[Event] {
        &self.applied.events
    }

    /// Applies a request. Returns whether it succeeded. A refused request changes nothing, as in
    /// the old cluster.
    pub fn apply(&mut self, identity: Identity, op: Op) -> Result<bool, Cause> {
        // No client waits for an answer, so the id is empty.
        let id = RequestId { member: MemberId(0), incarnation: Incarnation(0), sequence: 0 };
        let command = Command::new(id, identity, op);
        self.machine.apply(self.at, &command, self.store, &mut self.applied)?;
        fault_of(self.store)?;
        Ok(self.applied.result.is_ok())
    }

    /// Raises the alarms stored in the database, because they decide which later requests are refused.
    pub fn raise_alarms(&mut self, state: &State) -> Result<(), Cause> {
        for Alarm { member, kind } in alarms_of(state) {
            let raise = AlarmOp::Raise { member, kind, automatic: false };
            self.apply(Identity::SYSTEM, Op::Alarm(raise))?;
        }
        Ok(())
    }

    /// Clears all alarms, because they belong to the old cluster.
    pub fn clear_alarms(&mut self) -> Result<(), Cause> {
        for alarm in machine::alarms(&*self.store) {
            let clear = AlarmOp::Clear { member: alarm.member, kind: alarm.kind };
            self.apply(Identity::SYSTEM, Op::Alarm(clear))?;
        }
        Ok(())
    }

    /// Finishes the single log entry under which all requests were applied.
    pub fn end(mut self) -> Result<(), Cause> {
        self.machine.end_entry(self.at, self.store);
        fault_of(self.store)
    }
}
