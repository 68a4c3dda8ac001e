//! Reads the committed log from the members.
//!
//! The first member that applies an entry shows it to the model and to the checkers.

use std::collections::BTreeSet;

use holdfast_core::api::auth::AuthOp;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Alarm;
use holdfast_core::api::status::Role;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{Index, Position, Term};
use holdfast_core::node::fact::Fact;
use holdfast_member::driver::Driver;

use super::{World, log_place, place_of};
use crate::cluster::member::Process;
use crate::hardware::disk::SimDisk;
use crate::laws::{Committed, Seen, Terms};
use crate::world::report::Race;

/// Gives the checkers access to a member's log.
pub(crate) struct LogOf<'a> {
    pub driver: &'a Driver,
    pub disk: &'a SimDisk,
}

impl LogOf<'_> {
    /// An entry, from memory or from the disk.
    fn entry(&self, index: Index) -> Option<Entry> {
        if let Some(entry) = self.driver.node().log_entry(index) {
            return Some(entry);
        }
        let read = self.driver.wal().entries(self.disk, index, index.next(), 1);
        read.ok()?.into_iter().next()
    }
}

impl Terms for LogOf<'_> {
    fn term_at(&self, index: Index) -> Option<Term> {
        self.driver.node().log_term(index)
    }

    fn checkpoint(&self) -> Index {
        self.driver.engine().checkpoint().0.at.index
    }

    fn entries(&self) -> Vec<(Position, u32)> {
        let last = self.driver.node().durable_last().index;
        let indexes = (self.checkpoint().0 + 1..=last.0).map(Index);
        let entries = indexes.filter_map(|index| self.entry(index));
        entries.map(|entry| (entry.at, crc32fast::hash(&entry.data))).collect()
    }
}

impl World {
    /// Takes the facts that a member reports. An entry that no member has applied before extends
    /// the committed log.
    pub(crate) fn take_facts(&mut self, member: usize, process: &Process, facts: &[Fact]) {
        let disk = self.members[member].disk.clone();
        for fact in facts {
            match fact {
                Fact::Applied { at, digest, .. } if log_place(at.index) == Some(self.log.len()) => {
                    self.extend_log(member, process, *at, *digest);
                }
                Fact::BecameRole { role: Role::Leader, term } => {
                    self.counts.elections += 1;
                    let terms = LogOf { driver: &process.driver, disk: &disk };
                    self.see(&Seen::Elected { member, term: *term, terms: &terms });
                }
                Fact::SnapshotInstalled { .. } => {
                    self.count_race(Race::Snapshot);
                    self.counts.snapshots += 1;
                    self.counts.snapshots_chunked += u64::from(self.members[member].chunks > 1);
                    self.members[member].chunks = 0;
                }
                Fact::EntriesLost { .. } => self.reminded(member),
                Fact::LeaseExpired { .. } => self.counts.leases_expired += 1,
                Fact::CheckpointSaved { .. } => self.counts.checkpoints += 1,
                Fact::Reclaimed { bytes } => self.counts.reclaims += u64::from(*bytes > 0),
                _ => {}
            }
            if !matches!(fact, Fact::Applied { .. } | Fact::Committed { .. }) {
                self.say(|| format!("m{member}: {fact}"));
            }
            self.see(&Seen::Fact { member, fact });
        }
    }

    /// Shows the checkers the state of a leader at the end of its turn.
    pub(crate) fn observe_leader(&mut self, member: usize, process: &Process) {
        let status = process.driver.output.status;
        if status.role != Role::Leader {
            return;
        }
        let disk = self.members[member].disk.clone();
        let terms = LogOf { driver: &process.driver, disk: &disk };
        let (term, commit) = (status.term, status.commit);
        let durable = process.driver.node().durable_last().index;
        self.see(&Seen::Leads { member, term, commit, durable, terms: &terms });
    }

    /// Counts a change by the command that was just applied, if a fault is present.
    fn note_race(&mut self, op: &Op, (users, alarms): &(u64, BTreeSet<Alarm>)) {
        let accepted = self.model.steps().last().is_some_and(|step| step.verdict.is_ok());
        let race = match op {
            Op::Auth(_) if self.model.users().revision() != *users => Race::Auth,
            Op::Alarm(_) if self.model.alarms() != alarms => Race::Alarm,
            Op::Member(MemberChange::Promote { .. }) if accepted => Race::Promotion,
            Op::Member(_) if accepted => Race::Members,
            Op::Compact { .. } if accepted => Race::Compaction,
            _ => return,
        };
        self.count_race(race);
    }

    fn extend_log(&mut self, member: usize, process: &Process, at: Position, digest: u32) {
        let disk = self.members[member].disk.clone();
        let entry = LogOf { driver: &process.driver, disk: &disk }.entry(at.index);
        let Some(entry) = entry.filter(|entry| entry.at == at) else {
            return self.broke("R2", format!("member {member} applied {at} and does not have it"));
        };
        let holds = crc32fast::hash(&entry.data);
        if holds != digest {
            let what = format!("member {member} applied {at} with {digest:08x}, holds {holds:08x}");
            return self.broke("R2", what);
        }
        let commands = match entry.kind {
            _ if entry.data.is_empty() => Ok(Vec::new()),
            EntryKind::Normal => codec::decode_entry(&entry.data),
            _ => codec::decode_change(&entry.data).map(|command| vec![command]),
        };
        let Ok(mut commands) = commands else {
            return self.broke("R2", format!("{at} cannot be read"));
        };
        // The command that carries the time of the entry is nobody's request.
        let time = codec::time_of(&entry.data);
        commands.drain(..usize::from(time.is_some()));
        self.archive.remember_time(time);
        let steps_before = self.model.steps().len();
        let steps_after = steps_before + commands.len();
        self.log.push(Committed { at, digest, steps_before, steps_after, when: self.now });
        for command in commands {
            let step = self.model.steps().len();
            let before = (self.model.users().revision(), self.model.alarms().clone());
            let alone = self.model.members().keys().filter_map(|id| place_of(*id)).count() == 1;
            self.model.apply_at(at.index, &command.identity, &command.op);
            if self.swarm.archives {
                self.archive.remember(at.index, &command);
            }
            self.note_race(&command.op, &before);
            // An interrupted start may have written the same command before. So only its first
            // occurrence counts.
            if let (Op::Member(MemberChange::ForceNew { id }), false) = (&command.op, alone) {
                self.check_forced(*id);
            }
            if let Some(op) = self.requests.ops.get(&command.id) {
                // A login can have several commands. The last one gives the answer.
                if matches!(command.op, Op::Auth(AuthOp::Authenticate { .. })) {
                    self.requests.steps.insert(*op, step);
                } else {
                    self.requests.steps.entry(*op).or_insert(step);
                }
            }
            let (id, who, op) = (command.id, &command.identity, &command.op);
            self.see(&Seen::Committed { id, who, op, step, at });
        }
    }
}
