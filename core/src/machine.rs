//! The replicated state machine. It decides every command of the log, in the same way on all
//! members.
//!
//! [`Machine::apply`] takes one command of a committed entry, decides it on the state so far, and
//! gives the store a [`Batch`] of changes. The result depends only on the log: not on a clock, on
//! random numbers, or on what this member has in memory. [`Machine::advance`] does the same in
//! slices, for commands that touch very many keys.
//!
//! Lease ids, deadlines, tokens and password hashes are therefore chosen at the edge, before the
//! entry is written.
//!
//! Leaves out consensus, waiting clients and values. An answer contains the positions of values,
//! and the edge reads them from the published snapshot ([`crate::mvcc::resolve`]). The machine
//! itself reads a value only to compare it, or to keep it with ignore_value.
//!
//! Laws:
//!  1. A command that changes keys raises the revision by exactly one. Its changes are numbered
//!     from 0, in the order of its operations. Only [`raise`] changes the revision otherwise.
//!  2. A refused command changes nothing but the applied position.
//!  3. The applied position moves with every entry, in the same batch as the entry's changes. All
//!     commands of an entry, and all slices of a command, have the same position. So the state may
//!     be published only when all of them are applied.
//!  4. A key's row in the index points to its newest record. Version 1 begins the life of a key,
//!     and a tombstone has version 0.
//!  5. A key is listed under a lease exactly if its row is attached to that lease.
//!  6. While an alarm is up, the requests that it forbids are refused before anything else is
//!     checked. Only two checks come first, as in etcd: a lease call needs an identity, and a
//!     compaction needs root.
//!  7. Physical compaction changes no read at or above the compacted revision, on any member.
//!  8. A command is carried out only if the permission check allows it, on the state just before
//!     the command.
//!
//! Worked example, on an empty store:
//!
//! ```text
//! 3@1  put a=1           → r2: Write a {r2.0, created r2, version 1}, event r2.0
//! 4@1  txn: del a, put b → r3: Write a tombstone r3.0, Write b {r3.1, ..}, events r3.0 r3.1
//! 5@1  del a             → r3, deleted 0, an empty batch that moves applied to 5@1
//! ```

mod alarm;
mod auth;
mod cluster;
mod compact;
mod delete;
mod draft;
pub mod guard;
pub mod import;
mod lease;
mod ledger;
mod member;
mod precheck;
mod put;
pub mod raise;
pub(crate) mod rights;
pub mod takeover;
mod task;
mod txn;

use crate::api::alarm::Raised;
use crate::api::auth::TokenChange;
use crate::api::rejection::Rejection;
use crate::api::request::Op;
use crate::api::response::{Body, Event};
use crate::entry::command::Command;
use crate::id::{Index, LeaseId, Position, Revision};
use crate::limits::Limits;
use crate::machine::compact::Compaction;
use crate::machine::draft::{Draft, DraftBuffer};
use crate::machine::guard::{Act, Guard};
use crate::machine::ledger::{Delta, Ledger};
use crate::machine::task::Task;
pub use crate::mvcc::compaction_cursor::compaction_cursor;
use crate::mvcc::skipped::Skipped;
use crate::mvcc::{Budget, ReadError};
use crate::store::{Batch, Fault, Mark, Store, View};
use crate::takeover::Rules;
pub use alarm::{ActiveAlarm, alarms};
pub use auth::{auth_state, role, user};
pub use cluster::{genesis, initial_members, members};
pub use compact::finished_compaction;
pub use lease::{
    LeaseRow, attached_from, lease_granted, lease_keys, lease_keys_from, lease_rows, lease_ttl,
    leases, leases_from,
};
pub use ledger::{RECORD_OVERHEAD, applied_digest, old_bytes, stored_bytes};
pub use member::{cluster_version, is_removed, mark_restored, membership, started};
pub(crate) use task::keys_max;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The answer, the same on every member.
    pub result: Result<Body, Rejection>,
    /// The store's revision afterwards, for the response header.
    pub revision: Revision,
    /// Events for watchers, in order.
    pub events: Vec<Event>,
    pub leases: Vec<LeaseChange>,
    pub tokens: Vec<TokenChange>,
}

impl Default for Applied {
    /// An empty buffer for [`Machine::apply`].
    fn default() -> Applied {
        let result = Ok(Body::Done);
        let (events, leases, tokens) = (Vec::new(), Vec::new(), Vec::new());
        Applied { result, revision: Revision(0), events, leases, tokens }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    Granted {
        id: LeaseId,
        /// Seconds.
        ttl: i64,
        /// The entry that granted it.
        granted: Index,
    },
    /// A leader has noted how long the lease has left, or has deleted that note.
    Noted {
        id: LeaseId,
        /// Seconds left; `None` if the note was deleted.
        left: Option<i64>,
    },
    /// The lease and its keys are gone.
    Revoked { id: LeaseId },
}

/// The state machine. Its state is in the store. The fields only cache parts of that state, and
/// hold the command in progress.
#[derive(Clone, Debug)]
pub struct Machine {
    compaction_batch: usize,
    compaction: Compaction,
    room: DraftBuffer,
    guard: Guard,
    ledger: Ledger,
    /// Bytes that commands have stored since [`Machine::take_written_bytes`].
    written_bytes: u64,
    task: Option<Task>,
    /// A replacement for the command in progress, if a cluster on etcd's log must apply it in
    /// another form.
    substitute: Option<takeover::Substitute>,
    /// All active alarms, each with whether it was raised automatically.
    alarms: Vec<ActiveAlarm>,
    raised: Raised,
    skipped: Skipped,
}

impl Machine {
    /// Loads the state of `view`, after a start and after the installation of a snapshot.
    pub fn load(limits: &Limits, view: &dyn View) -> Machine {
        let alarms = alarm::rows(view);
        Machine {
            compaction_batch: limits.compaction_batch,
            compaction: Compaction::load(view),
            room: DraftBuffer::new(view),
            guard: Guard::load(view),
            ledger: Ledger::load(view),
            written_bytes: 0,
            task: None,
            substitute: None,
            raised: alarm::raised(&alarms),
            alarms,
            skipped: Skipped::load(view),
        }
    }

    /// Bytes of live data and of readable old revisions, as the quota counts them. Members that
    /// have applied the same entries have the same number.
    pub fn stored_bytes(&self) -> u64 {
        self.ledger.stored()
    }

    /// The bytes of all records that were ever replaced or deleted, as the quota counts them.
    pub(crate) fn replaced_bytes(&self) -> u64 {
        self.ledger.garbage
    }

    /// Bytes that commands have stored since the last call, as the quota counts them.
    pub(crate) fn take_written_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.written_bytes)
    }

    /// The running digest of everything that was applied. `None` if the state was made by a version
    /// without digests.
    pub fn digest(&self) -> Option<u64> {
        self.ledger.digest()
    }

    pub fn alarms(&self) -> &[ActiveAlarm] {
        &self.alarms
    }

    /// Applies one command of the entry at `at`, and overwrites `out` with the outcome. After a
    /// fault the node must halt.
    pub fn apply(
        &mut self,
        at: Position,
        command: &Command,
        store: &mut impl Store,
        out: &mut Applied,
    ) -> Result<(), Fault> {
        while !self.advance((at, command), store, out, &mut Budget::unbounded())? {}
        Ok(())
    }

    /// Like [`Machine::apply`], but stops when the budget is spent. Returns whether the command is
    /// done. If not, the next call with the same command and the same `out` continues it. The
    /// caller may take the events out of `out` in between. The result is in `out` only at the end,
    /// and until then the state must not be published. A call that has failed with
    /// [damage](Fault::damage) can be continued in the same way.
    ///
    /// The budget counts one key for each key examined, value compared and key put. A deletion
    /// counts as four keys, and as eight if the key is attached to a lease.
    pub fn advance(
        &mut self,
        (at, command): (Position, &Command),
        store: &mut impl Store,
        out: &mut Applied,
        budget: &mut Budget,
    ) -> Result<bool, Fault> {
        let Rules::Etcd(mixed) = self.rules() else {
            return self.advance_as_given(at, command, store, out, budget);
        };
        if self.cannot_apply(store, command) {
            let cause = "Holdfast cannot read this request of etcd: use the data of an etcd";
            return Err(Fault::new("cannot apply a log entry", at.to_string(), cause));
        }
        let substitute = match self.task {
            Some(_) => self.substitute.take(),
            None => self.begin_mixed(mixed, command, store),
        };
        let applied = substitute.as_ref().map_or(command, |substitute| &substitute.command);
        let is_done = self.advance_as_given(at, applied, store, out, budget);
        self.substitute = substitute;
        if is_done == Ok(true) {
            self.end_mixed(&command.op, store, out);
        }
        is_done
    }

    fn advance_as_given(
        &mut self,
        at: Position,
        command: &Command,
        store: &mut impl Store,
        out: &mut Applied,
        budget: &mut Budget,
    ) -> Result<bool, Fault> {
        let mut permitted = Ok(());
        if self.task.is_none() {
            out.events.clear();
            out.leases.clear();
            out.tokens.clear();
            permitted = match self.rules() {
                Rules::Etcd(mixed) => self.permit_as(mixed.release, &*store, command),
                Rules::Holdfast => self.permit(&*store, command),
            };
        }
        let mut task = self.task.take().unwrap_or_else(|| Task::new(&command.op));
        if permitted.is_ok() && self.drops_samples(&command.op, store, budget) {
            self.task = Some(task);
            return Ok(false);
        }
        loop {
            let mut draft = Draft::new(&*store, at, task.next, &mut self.room, out);
            let stepped = match permitted {
                Ok(()) => task.step(&mut draft, &command.op, budget),
                Err(rejection) => Err(rejection.into()),
            };
            let (next, delta) = draft.close();
            task.next = Some(next);
            task.delta.add(delta);
            let result = match stepped {
                Ok(None) => {
                    self.ledger.note(&self.room.batch);
                    store.absorb(&mut self.room.batch);
                    if budget.is_spent() {
                        self.task = Some(task);
                        return Ok(false);
                    }
                    continue;
                }
                Ok(Some(body)) => Ok(body),
                Err(ReadError::Rejection(rejection)) => Err(rejection),
                Err(ReadError::Fault(fault)) => {
                    assert!(self.room.batch.changes().is_empty(), "a step reads before it writes");
                    self.task = Some(task);
                    return Err(fault);
                }
            };
            out.result = result;
            self.end_command(command, task.delta, store, out);
            return Ok(true);
        }
    }

    /// Before a compaction, deletes old samples of the garbage counter (`ledger.rs`). There may be
    /// tens of thousands, so this takes several slices. Samples do not affect the digest. Returns
    /// true if the budget ran out, so that samples may remain.
    fn drops_samples(&mut self, op: &Op, store: &mut impl Store, budget: &mut Budget) -> bool {
        let Op::Compact { revision } = *op else { return false };
        if compact::check(store.mark(), revision).is_err() {
            return false;
        }
        let mut batch = Batch::new(store.mark());
        let is_cut = ledger::drop_old_samples(&*store, revision, &mut batch, budget);
        store.absorb(&mut batch);
        is_cut
    }

    fn end_command(
        &mut self,
        command: &Command,
        delta: Delta,
        store: &mut impl Store,
        out: &mut Applied,
    ) {
        self.written_bytes += delta.written;
        let batch = &mut self.room.batch;
        let refused_clean = out.result.is_ok() || batch.changes().is_empty();
        assert!(refused_clean, "a refused command changes nothing (law 2)");
        self.ledger.enter(&*store, batch, delta, &out.result);
        out.revision = batch.mark().revision;
        self.compaction.decide(batch.mark().compacted);
        store.absorb(batch);
        if matches!(command.op, Op::Alarm(_)) {
            self.alarms = alarm::rows(store);
            self.raised = alarm::raised(&self.alarms);
        }
        if matches!(command.op, Op::Auth(_)) {
            self.guard.refresh(&*store);
        }
        if matches!(command.op, Op::Raise(_)) {
            self.skipped = Skipped::load(store);
        }
    }

    pub(crate) fn skipped(&self) -> &Skipped {
        &self.skipped
    }

    /// Whether a command is allowed on the state of `view`. Applying the command checks this again.
    pub fn permits(&mut self, command: &Command, view: &dyn View) -> bool {
        self.guard.permit(view, &command.identity, Act::Op(&command.op)).is_ok()
    }

    /// Checks alarms before permissions. But as in etcd, granting or revoking a lease first
    /// requires an identity, and a compaction first requires root.
    pub(crate) fn permit(&mut self, view: &dyn View, command: &Command) -> Result<(), Rejection> {
        let first = match command.op {
            Op::LeaseGrant { .. } | Op::LeaseRevoke { .. } => Some(Act::Identified),
            Op::Compact { .. } => Some(Act::Admin),
            _ => None,
        };
        if let Some(act) = first {
            self.guard.permit(view, &command.identity, act)?;
        }
        match self.raised.refusal(&command.op) {
            None => self.guard.permit(view, &command.identity, Act::Op(&command.op)),
            Some(rejection) => Err(rejection),
        }
    }

    pub fn raised(&self) -> Raised {
        self.raised
    }

    /// Stores the counts and the digest, after all commands of the entry at `at` were applied.
    pub fn end_entry(&mut self, at: Position, store: &mut impl Store) {
        let mut batch = Batch::new(Mark { applied: at, ..store.mark() });
        batch.push(self.ledger.row());
        store.absorb(&mut batch);
    }

    /// Moves the applied position past an entry without commands, such as a new leader's first one.
    pub fn skip(&mut self, at: Position, store: &mut impl Store) {
        let mark = Mark { applied: at, ..store.mark() };
        store.absorb(&mut Batch::new(mark));
    }

    pub fn compaction_pending(&self) -> bool {
        self.compaction.pending()
    }

    /// Does one turn's share of the physical compaction: takes `compaction_batch` steps through the
    /// index, and removes the tombstones that no read can need any more. Returns the compacted
    /// revision when the compaction is complete.
    ///
    /// Call this only when everything applied so far has been published (law 1 of
    /// [`crate::mvcc::resolve`]), and never between two commands of an entry.
    pub fn compact_slice(&mut self, store: &mut impl Store) -> Option<Revision> {
        if !self.compaction.pending() {
            return None;
        }
        let mut slice = self.compaction.slice(&*store, self.compaction_batch);
        store.absorb(&mut slice);
        (!self.compaction.pending()).then(|| store.mark().compacted)
    }
}

/// Carries out a command that has only one step.
fn decide(draft: &mut Draft<'_>, op: &Op, budget: &mut Budget) -> Result<Body, ReadError> {
    budget.spend(1, 0);
    if let Some(decided) = takeover::decide(draft, op) {
        return Ok(decided?);
    }
    Ok(match op {
        Op::Put(request) => {
            precheck::check_put(draft.view(), request)?;
            Body::Put(put::put(draft, request, budget)?)
        }
        Op::DeleteRange(_) | Op::Txn(_) | Op::LeaseRevoke { .. } | Op::LeaseExpire { .. } => {
            unreachable!("a task has steps for these")
        }
        Op::Compact { revision } => {
            compact::compact(draft, *revision)?;
            Body::Compact
        }
        Op::LeaseGrant { id, ttl } => {
            lease::grant(draft, *id, *ttl)?;
            Body::LeaseGrant { id: *id, ttl: *ttl }
        }
        Op::LeaseCheckpoint(notes) => {
            budget.spend(notes.len(), 0);
            lease::checkpoint(draft, notes);
            Body::Done
        }
        Op::AlarmList => Body::Alarms(alarms(draft.view())),
        Op::Alarm(op) => alarm::perform(draft, *op),
        // The node compares the digests. They do not change the state.
        Op::Audit(_) => Body::Done,
        // The switch from etcd's log is final, so these commands have no effect after it.
        Op::Takeover(_) => Body::Done,
        Op::Publish { member, name, client_urls } => {
            cluster::publish(draft, *member, name, client_urls);
            Body::Done
        }
        Op::Auth(op) => Body::Auth(auth::perform(draft, op)?),
        Op::Member(change) => member::change(draft, change)?,
        Op::Started { member, started } => {
            member::start(draft, *member, *started);
            Body::Done
        }
        Op::Raise(order) => {
            raise::perform(draft, order)?;
            Body::Done
        }
        Op::ClusterVersion(version) => {
            member::decide_version(draft, *version);
            Body::Done
        }
    })
}
