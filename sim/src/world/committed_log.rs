//! Reads the committed log from the members.
//!
//! The first member that applies an entry shows it to the model and to the checkers.

use std::collections::BTreeSet;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Alarm;
use holdfast_core::api::status::Role;
use holdfast_core::entry::{Entry, codec};
use holdfast_core::id::{Index, Position};
use holdfast_core::node::fact::Fact;
use holdfast_member::driver::Driver;
use holdfast_storage::disk::Disk;

use super::World;
use crate::cluster::member_log::MemberLog;
use crate::cluster::takeover::TakeoverWork;
use crate::config::place_of;
use crate::context::races::Race;
use crate::laws::Seen;
use crate::laws::verifier::{commands_of, log_place};

impl World {
    /// Takes the facts that a member reports. An entry that no member has applied before extends
    /// the committed log.
    pub(super) fn take_facts(&mut self, member: usize, driver: &Driver, facts: &[Fact]) {
        let disk = self.cluster[member].disk.clone();
        for fact in facts {
            match fact {
                Fact::Applied { at, digest, .. }
                    if log_place(at.index) == Some(self.cx.log().len()) =>
                {
                    self.extend_log(member, driver, *at, *digest);
                }
                Fact::BecameRole { role: Role::Leader, term } => {
                    self.cx.counts.elections += 1;
                    let terms = MemberLog { driver, disk: &disk };
                    self.cx.see(&Seen::Elected { member, term: *term, terms: &terms });
                }
                Fact::SnapshotInstalled { .. } => {
                    self.faults.count_race(Race::Snapshot, &self.cluster, &mut self.cx);
                    self.cx.counts.snapshots += 1;
                    self.cx.counts.snapshots_chunked += u64::from(self.cluster[member].chunks > 1);
                    self.cluster[member].chunks = 0;
                }
                Fact::EntriesLost { .. } => {
                    self.faults().reminded(member);
                    self.faults().noticed_damage(member);
                }
                Fact::Damaged { .. } => {
                    self.cx.counts.damage_found += 1;
                    self.faults().noticed_damage(member);
                }
                Fact::Found(found) if found.finding.accuses() && disk.misplacement().is_none() => {
                    self.cx.broke("O0", format!("member {member} says: {fact}"));
                }
                Fact::Repaired { place, .. } => disk.note_repair(place),
                Fact::Unrepaired { .. } => self.cx.counts.damage_unrepaired += 1,
                Fact::LeaseExpired { .. } => self.cx.counts.leases_expired += 1,
                Fact::CheckpointSaved { .. } => self.cx.counts.checkpoints += 1,
                Fact::Reclaimed { bytes } => self.cx.counts.reclaims += u64::from(*bytes > 0),
                _ => {}
            }
            if !matches!(fact, Fact::Applied { .. } | Fact::Committed { .. }) {
                self.cx.say(|| format!("m{member}: {fact}"));
            }
            self.cx.see(&Seen::Fact { member, fact });
        }
    }

    pub(super) fn observe_discarding(&mut self, member: usize, driver: &Driver) {
        let slot = &mut self.cluster[member];
        let seen = discarding(member, driver, &mut slot.has_discarded_state, slot.is_damaged);
        seen.iter().for_each(|seen| self.cx.see(seen));
    }

    /// Shows the checkers the state of a leader at the end of its turn.
    pub(super) fn observe_leader(&mut self, member: usize, driver: &Driver) {
        let status = driver.output.status;
        if status.role != Role::Leader {
            return;
        }
        let disk = self.cluster[member].disk.clone();
        let terms = MemberLog { driver, disk: &disk };
        let (term, commit) = (status.term, status.commit);
        let durable = driver.node().durable_last().index;
        self.cx.see(&Seen::Leads { member, term, commit, durable, terms: &terms });
    }

    /// Counts the command that was just applied, if it has changed something during a fault.
    fn note_race(&mut self, op: &Op, (users, alarms): &(u64, BTreeSet<Alarm>)) {
        let accepted = self.cx.model().steps().last().is_some_and(|step| step.verdict.is_ok());
        let race = match op {
            Op::Auth(_) if self.cx.model().users().revision() != *users => Race::Auth,
            Op::Alarm(_) if self.cx.model().alarms() != alarms => Race::Alarm,
            Op::Member(MemberChange::Promote { .. }) if accepted => Race::Promotion,
            Op::Member(_) if accepted => Race::Members,
            Op::Compact { .. } if accepted => Race::Compaction,
            _ => return,
        };
        self.faults.count_race(race, &self.cluster, &mut self.cx);
    }

    /// Keeps a copy of the unapplied entries of a cluster's only voter. No peer has them, and a
    /// damaged log may lose them.
    pub(super) fn keep_unapplied_entries(&mut self, member: usize, driver: &Driver) {
        if self.faults.is_ruined() && self.cluster[member].disk.has_had_damaged_log() {
            let indexes = (self.cx.log().len() as u64 + 1..).map(Index);
            let entries = indexes.map_while(|index| driver.node().log_entry(index));
            self.cluster.sent_entries.extend(entries.map(|entry| (entry.at, entry)));
        }
    }

    fn extend_log(&mut self, member: usize, driver: &Driver, at: Position, digest: u32) {
        let disk = self.cluster[member].disk.clone();
        let entry = MemberLog { driver, disk: &disk }.applied(at, &mut self.cluster.sent_entries);
        self.commit(member, entry.as_ref(), at, digest);
        if let Some(entry) = entry {
            self.cluster.leave_for_takeover(|| TakeoverWork::Committed(entry));
        }
    }

    /// Adds the entry that a member is the first to apply.
    pub(super) fn commit(
        &mut self,
        member: usize,
        entry: Option<&Entry>,
        at: Position,
        digest: u32,
    ) {
        let commands = match commands_of(member, entry, at, digest) {
            Ok(commands) => commands,
            Err(what) => return self.cx.broke("R2", what),
        };
        self.archive.remember_time(entry.and_then(|entry| codec::time_of(&entry.data)));
        self.cx.verifier.commit(at, digest, commands.len(), self.cx.now());
        for command in commands {
            let before = (self.cx.model().users().revision(), self.cx.model().alarms().clone());
            let alone =
                self.cx.model().members().keys().filter_map(|id| place_of(*id)).count() == 1;
            let step = self.cx.verifier.apply(at.index, &command);
            if self.cx.config.archives {
                self.archive.remember(at.index, &command);
            }
            self.note_race(&command.op, &before);
            // An interrupted start may have logged the same command before. A repetition finds the
            // member alone already, and is not checked.
            if let (Op::Member(MemberChange::ForceNew { id }), false) = (&command.op, alone) {
                self.cluster.check_forced(*id, &mut self.cx);
            }
            let (id, who, op) = (command.id, &command.identity, &command.op);
            self.cx.see(&Seen::Committed { id, who, op, step, at });
        }
    }
}

/// Treats a member that has discarded its state like a damaged one: the checkers skip its state
/// until it has a new one. Returns what they must see after this turn.
pub fn discarding(
    member: usize,
    driver: &Driver,
    has_discarded: &mut bool,
    is_damaged: bool,
) -> Option<Seen<'static>> {
    if driver.output.facts.iter().any(|fact| matches!(fact, Fact::StateDiscarded { .. })) {
        *has_discarded = true;
        return Some(Seen::Damaged { member });
    }
    let is_over = !driver.node().lacks_state() && std::mem::take(has_discarded);
    (is_over && !is_damaged).then_some(Seen::Healed { member })
}
