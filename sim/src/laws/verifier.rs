//! Keeps the data from which the checkers judge a run: the requests of the clients, the committed
//! log, and the model that has applied this log.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::auth::AuthOp;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Member;
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{Index, MemberId, Position, Revision};
use holdfast_core::watch::WatchResponse;

use super::timeline::Timeline;
use super::{Checkers, Committed, Requests, Scene, Seen, Violation};
use crate::clients::history::{History, OpId, Outcome, Record};
use crate::clients::workload::watch::is_for_damage;
use crate::config::SeedConfig;
use crate::hardware::clock::Moment;
use crate::model::Model;

/// The checkers of a run with their data, and the violation that ends the run.
#[derive(Default)]
pub struct Verifier {
    history: History,
    model: Model,
    log: Vec<Committed>,
    requests: Requests,
    /// The lowest rate that any clock will have in this run.
    slowest: u64,
    checkers: Checkers,
    violation: Option<Violation>,
    /// The client request whose event has broken the law.
    culprit: Option<OpId>,
    timeline: Timeline,
    /// Whether the last good copy of some data may be lost. A member may then refuse to start.
    is_ruined: bool,
    /// When each member's damage was healed; `NEVER` while the damage lasts.
    healed: BTreeMap<usize, Moment>,
}

impl Verifier {
    pub fn new(checkers: Checkers, genesis: &[Member], slowest: u64) -> Verifier {
        Verifier { model: Model::with_members(genesis), slowest, checkers, ..Verifier::default() }
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn model(&self) -> &Model {
        &self.model
    }

    pub fn log(&self) -> &[Committed] {
        &self.log
    }

    pub fn requests(&self) -> &Requests {
        &self.requests
    }

    /// Gives access to the map in which edges record the client request of each edge request.
    pub fn requests_mut(&mut self) -> &mut Requests {
        &mut self.requests
    }

    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    pub(crate) fn culprit(&self) -> Option<OpId> {
        self.culprit
    }

    pub(crate) fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Records a fault for the HTML report. `text` has the form `label: details`.
    pub fn add_fault(&mut self, text: String, now: Moment, lasts: Duration) {
        self.timeline.add_fault(text, now, lasts);
    }

    /// The number by which events name the member with this id. A new id gets the next number.
    pub fn member_number(&mut self, id: MemberId) -> usize {
        self.history.member_number(id)
    }

    pub fn invoke(&mut self, record: Record) -> OpId {
        self.history.invoke(record)
    }

    pub fn complete(&mut self, op: OpId, now: Moment, run: u64, outcome: Outcome) {
        self.history.complete(op, now, run, outcome);
    }

    pub fn raise_floor(&mut self, revision: Revision) {
        self.history.raise_floor(revision);
    }

    /// Checks W0: a member may cancel a watcher as corrupt only if it has had damage since the
    /// stream was opened.
    pub fn check_watch_end(
        &self,
        member: usize,
        opened: Moment,
        response: &WatchResponse,
    ) -> Result<(), String> {
        if is_for_damage(response) && self.healed.get(&member).is_none_or(|at| *at < opened) {
            return Err(format!("member {member} ends a watcher for damage, and has none"));
        }
        Ok(())
    }

    /// Adds an entry to the committed log. [`Verifier::apply`] must follow for each of its commands.
    pub fn commit(&mut self, at: Position, digest: u32, commands: usize, when: Moment) {
        let steps_before = self.model.steps().len();
        let steps_after = steps_before + commands;
        self.log.push(Committed { at, digest, steps_before, steps_after, when });
    }

    /// Applies a command of the entry `index` to the model. Returns its index among the model's steps.
    pub fn apply(&mut self, index: Index, command: &Command) -> usize {
        let step = self.model.steps().len();
        self.model.apply_at(index, &command.identity, &command.op);
        if let Some(op) = self.requests.ops.get(&command.id) {
            // A login can have several commands. The last one gives the answer.
            if matches!(command.op, Op::Auth(AuthOp::Authenticate { .. })) {
                self.requests.steps.insert(*op, step);
            } else {
                self.requests.steps.entry(*op).or_insert(step);
            }
        }
        step
    }

    /// Stops checking these laws.
    pub(crate) fn leave_out(&mut self, laws: &[&str]) {
        self.checkers.all.retain(|checker| !laws.contains(&checker.id));
    }

    pub(crate) fn add_etcd(&mut self, member: usize) {
        self.checkers.etcds.insert(member);
    }

    /// Replaces the model, for a cluster that begins with a restored state.
    pub(crate) fn set_model(&mut self, model: Model) {
        self.model = model;
    }

    /// Shows an event to the checkers. `is_past` marks an event from before this run.
    pub fn see(&mut self, seen: &Seen<'_>, is_past: bool, now: Moment, config: &SeedConfig) {
        self.timeline.see(seen, now);
        match seen {
            Seen::Damaged { member } => drop(self.healed.insert(*member, Moment::NEVER)),
            Seen::Healed { member } => drop(self.healed.insert(*member, now)),
            _ => {}
        }
        self.is_ruined |= matches!(seen, Seen::Ruined);
        if self.is_ruined && matches!(seen, Seen::BootFailed { .. }) {
            return;
        }
        let scene = Scene {
            now,
            swarm: config,
            model: &self.model,
            log: &self.log,
            history: &self.history,
            requests: &self.requests,
            slowest: self.slowest,
            comparisons: Cell::new(0),
            digest: OnceCell::new(),
        };
        if let Err(violation) = self.checkers.see(&scene, seen, is_past)
            && self.violation.is_none()
        {
            self.violation = Some(violation);
            self.culprit = match seen {
                Seen::Returned { op } | Seen::Refused { op, .. } | Seen::Replied { op } => {
                    Some(*op)
                }
                Seen::Committed { id, .. } => self.requests.ops.get(id).copied(),
                _ => None,
            };
        }
    }

    /// Takes a violation that was detected outside the checkers.
    pub fn broke(&mut self, violation: Violation) {
        if self.checkers.listens_to(violation.checker) {
            match self.checkers.go_on {
                true => drop(self.checkers.broken.entry(violation.checker).or_insert(violation)),
                false => drop(self.violation.get_or_insert(violation)),
            }
        }
    }

    /// The checkers with their counts and violations, and the violation that has ended the run.
    pub fn finish(self) -> (Checkers, Option<Violation>) {
        (self.checkers, self.violation)
    }
}

/// Converts a log index into an index of the slice of committed entries.
pub(crate) fn log_place(index: Index) -> Option<usize> {
    index.0.checked_sub(1).map(|place| place as usize)
}

/// The commands of an entry that a member has applied as `at`, with this digest.
///
/// # Errors
/// The member has another entry, or none. That breaks R2 (committed entries never change).
pub fn commands_of(
    member: usize,
    entry: Option<&Entry>,
    at: Position,
    digest: u32,
) -> Result<Vec<Command>, String> {
    let entry = entry.filter(|entry| entry.at == at);
    let entry =
        entry.ok_or_else(|| format!("member {member} applied {at} and does not have it"))?;
    let holds = crc32fast::hash(&entry.data);
    if holds != digest {
        return Err(format!("member {member} applied {at} with {digest:08x}, holds {holds:08x}"));
    }
    let commands = match entry.kind {
        _ if entry.data.is_empty() => Ok(Vec::new()),
        EntryKind::Normal => codec::decode_entry(&entry.data),
        _ => codec::decode_change(&entry.data).map(|command| vec![command]),
    };
    let mut commands = commands.map_err(|_| format!("{at} cannot be read"))?;
    // The command that carries the entry's timestamp belongs to no request.
    commands.drain(..usize::from(codec::time_of(&entry.data).is_some()));
    Ok(commands)
}
