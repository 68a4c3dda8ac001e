//! Runs the applier on the next entry, and passes the results to the other parts of the node.
//!
//! The [`Applier`](super) applies the commands. Some results concern this member at once,
//! such as a changed list of members. The others wait until the whole entry is applied: events,
//! answers, tokens, and changes of leases.
//!
//! Worked example: an entry has a put and a lease grant. After the put, its answer is kept. After
//! the grant, the entry is done: the lessor gets the lease, and both answers leave at the end of
//! the turn.

use super::{BegunCommand, DecodedEntry, EntryResults, Progress, Schedule, StagedSnapshot};
use crate::api::alarm::{AlarmOp, crosses};
use crate::api::rejection::Rejection;
use crate::api::request::Op;
use crate::api::response::{Body, Response};
use crate::api::status::Role;
use crate::entry::{Entry, EntryKind, codec};
use crate::fencing::lineage::Lineage;
use crate::id::{Index, Position, RequestId};
use crate::machine::{self, Applied};
use crate::mvcc::Budget;
use crate::node::Node;
use crate::node::fact::Fact;
use crate::node::output::{Effect, Output};
use crate::node::requests::Answer;
use crate::raft::Raft;
use crate::raft::duties::Duty;
use crate::store::{Fault, Store, View};
use crate::takeover::{Rules, switched_at};
use crate::time::Instant;

pub(in crate::node) struct ApplyContext<'a, S> {
    pub now: Instant,
    pub store: &'a mut S,
    pub out: &'a mut Output,
}

impl Node {
    pub(in crate::node) fn apply_budget(&self) -> Budget {
        let limits = &self.config.limits;
        Budget::new(limits.apply_slice_keys, limits.apply_slice_bytes).without_waiting()
    }

    /// Whether the next committed entry must wait, for the disk or for a repair.
    pub(in crate::node) fn must_not_apply(&self) -> bool {
        !self.may(Duty::Apply)
            || self.repairs.is_blocked()
            || self.applier.awaits_value
            || self.waits_for_checkpoint()
            || self.unsaved_removal().is_some()
    }

    /// Applies the next committed entry, or continues with it. Returns whether the entry is done.
    /// Also returns `false` if there is no entry, if the budget is spent, or if the entry must
    /// wait for a later turn, a checkpoint or a repair.
    ///
    /// # Errors
    /// This version cannot decode the entry, or the store cannot read its data. The member must
    /// halt, because its state would differ from that of the others.
    pub(in crate::node) fn apply_next(
        &mut self,
        budget: &mut Budget,
        context: &mut ApplyContext<'_, impl Store>,
    ) -> Result<bool, Fault> {
        if budget.is_spent() || self.must_not_apply() {
            return Ok(false);
        }
        let Some(entry) = self.applier.first().cloned() else { return Ok(false) };
        let is_stalled = self.takeover.passed().is_some();
        if is_stalled
            || !self.applier.is_within_entry()
                && self.takeover.cannot_apply(&entry, &mut self.machine, context.store)
        {
            if !is_stalled {
                (self.fencing.findings.is_due, self.last_turn.has_follow_up) = (true, true);
                self.leases.lessor.demote();
            }
            self.takeover.pass_over(&entry, &mut self.raft);
            self.applier.finish(self.applier.published());
            budget.spend(1, 0);
            return Ok(true);
        }
        let results;
        if entry.kind == EntryKind::Normal && !entry.data.is_empty() {
            let mut begun = self.applier.begin(&entry)?;
            if !self.apply_commands(&mut begun, budget, context)? {
                self.applier.pause(begun);
                return Ok(false);
            }
            results = begun.results;
            self.machine.end_entry(entry.at, context.store);
        } else if entry.data.is_empty() {
            self.machine.skip(entry.at, context.store);
            results = EntryResults::default();
        } else {
            results = self.apply_change(&entry, context)?;
            self.machine.end_entry(entry.at, context.store);
        }
        self.raft.lineage().inspect(|lineage| lineage.save(entry.at, context.store));
        budget.spend(1, 0);
        self.entry_applied(&entry, results, context);
        Ok(true)
    }

    /// Applies the commands of an entry until the budget is spent. Returns whether all are applied.
    pub(in crate::node) fn apply_commands(
        &mut self,
        entry: &mut DecodedEntry,
        budget: &mut Budget,
        context: &mut ApplyContext<'_, impl Store>,
    ) -> Result<bool, Fault> {
        let mut unbounded = Budget::unbounded();
        let budget = match entry.schedule(budget, self.publication.is_due) {
            Schedule::Whole => &mut unbounded,
            Schedule::InSlices => budget,
            Schedule::Later => return Ok(false),
        };
        loop {
            let progress = entry.advance(&mut self.machine, context.store, budget)?;
            // A pause leaves the blocked flag as it is: a retry may take several turns to reach the
            // damage.
            if !matches!(progress, Progress::Paused) {
                self.repairs.set_blocked(
                    context.now,
                    entry.at(),
                    matches!(progress, Progress::Blocked),
                );
            }
            match progress {
                Progress::Command(applied) => self.command_applied(&applied, entry, context),
                Progress::Paused | Progress::Blocked => {
                    self.applier.awaits_value = context.store.is_prefetching();
                    return Ok(false);
                }
                Progress::Done => return Ok(true),
            }
        }
    }

    /// Passes on the results of a command, or keeps them until the end of its entry.
    fn command_applied(
        &mut self,
        begun: &BegunCommand,
        entry: &mut DecodedEntry,
        context: &mut ApplyContext<'_, impl Store>,
    ) {
        let BegunCommand { command, stored_before } = begun;
        let (at, ApplyContext { now, store, out }) = (entry.at(), context);
        let (applied, results) = (&mut entry.applied, &mut entry.results);
        if matches!(command.op, Op::Publish { .. } | Op::Started { .. }) {
            self.members_changed(*now, at, *store);
        }
        if at.index > self.replayed {
            results.tokens.append(&mut applied.tokens);
        }
        let by = command.id.member;
        if by == self.config.member && command.id.incarnation == self.config.incarnation {
            self.repairs.own_command_committed(at, &mut self.raft);
            self.proposer.set_raise_of_copy(None);
        }
        if let Op::Audit(audit) = &command.op
            && by != self.config.member
            && let Some(first) = self.auditor.compare(*now, by, audit)
        {
            out.facts.push(Fact::Parted { from: by, at: first });
            // The other members need this member's digests to see which side is wrong.
            if let Some(own) = self.auditor.take_unpublished() {
                self.proposer.push(Op::Audit(own));
            }
        }
        if matches!(command.op, Op::Raise(_)) {
            self.proposer.find_owed_raise(*store);
            if at.index > self.replayed {
                self.proposer.set_raise_of_copy(None);
            }
            // The last release cannot apply this entry, but can take a checkpoint that includes it.
            self.checkpoints.wanted_entry = self.checkpoints.wanted_entry.max(at.index);
            let (revision, before) = (applied.revision, self.applier.published().revision);
            out.facts.extend((revision > before).then_some(Fact::Raised { revision, before }));
        }
        alarm_applied(&command.op, at.index, out);
        // The CORRUPT alarm has refused to revoke an expired lease. This is tried again later.
        if let (Op::LeaseExpire { id, .. }, Err(Rejection::Corrupt)) =
            (&command.op, &applied.result)
        {
            self.leases.lessor.revocation_refused(*now, *id);
        }
        // The quota may turn out to be exceeded only when a request is applied. The request has
        // taken effect, but is answered "no space" once the alarm is raised.
        if applied.result.is_ok()
            && self.requests.owes(command.id)
            && crosses(&command.op, *stored_before, self.quota())
        {
            self.space.refuse(command.id, &self.machine, &mut self.requests);
        }
        if let Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. } = command.op {
            results.concluded_leases.push(id);
        }
        if let (Op::Compact { revision }, Ok(_)) = (&command.op, &applied.result) {
            results.compactions.push(*revision);
        }
        self.keep_answer(command.id, applied, results);
    }

    /// Keeps the lease changes and the answer of a command until the end of its entry.
    fn keep_answer(&self, id: RequestId, applied: &mut Applied, results: &mut EntryResults) {
        results.leases.append(&mut applied.leases);
        let (revision, term) = (applied.revision, self.raft.term());
        let result = std::mem::replace(&mut applied.result, Ok(Body::Done));
        if self.requests.owes(id) && !self.space.refuses(id.sequence) {
            let result = result.map(|body| Response { revision, term, body });
            results.answers.push(Answer { id, result });
        }
    }

    /// Applies the entry of a membership change.
    ///
    /// # Errors
    /// This version cannot decode the entry, or the store cannot read its data.
    fn apply_change(
        &mut self,
        entry: &Entry,
        context: &mut ApplyContext<'_, impl Store>,
    ) -> Result<EntryResults, Fault> {
        let ApplyContext { now, store, out } = context;
        let command = codec::decode_change(&entry.data)
            .map_err(|error| Fault::new("cannot read a log entry", entry.at.to_string(), error))?;
        let mut applied = Applied::default();
        self.machine.apply(entry.at, &command, *store, &mut applied)?;
        self.last_turn.has_follow_up = true;
        if let (Op::Member(change), Ok(_)) = (&command.op, &applied.result) {
            self.raft.apply_change(change);
            self.members.save_commit();
            self.members_changed(*now, entry.at, *store);
            self.replacements.applied(change);
            let (at, change) = (entry.at, change.clone());
            out.facts.push(Fact::MembersChanged { at, change });
        }
        let mut results = EntryResults::default();
        self.keep_answer(command.id, &mut applied, &mut results);
        Ok(results)
    }

    /// Passes on the held-back results of an entry that is now fully applied.
    fn entry_applied(
        &mut self,
        entry: &Entry,
        mut results: EntryResults,
        context: &mut ApplyContext<'_, impl Store>,
    ) {
        let ApplyContext { now, store, out } = context;
        self.leases.entry_applied(*now, &mut results);
        for Answer { id, result } in results.answers.drain(..) {
            self.requests.answer(id, result);
        }
        let mut before = self.applier.published().compacted;
        for revision in std::mem::take(&mut results.compactions) {
            out.facts.push(Fact::Compacted { revision, before });
            before = revision;
        }
        self.follow_switch(*now, entry.at, *store);
        self.publication.add(results);
        self.applier.finish(store.mark());
        self.raft.applied(entry.at.index);
        // A command that has crossed the quota is applied, but its request waits for the alarm.
        let (requests, space) = (&self.requests, &self.space);
        let is_unapplied = |id: RequestId| requests.owes(id) && !space.refuses(id.sequence);
        // At the first applied entry of a term, ask again: its leader can now answer reads and
        // lease requests.
        if self.proposer.applied(entry.at.term, is_unapplied) {
            self.last_turn.has_follow_up = true;
            self.members.term_begun(*now, entry.at.term, &self.requests);
            self.reads.ask_again(self.raft.commit());
            self.leases.ask_again();
        }
        if let Some(digest) = self.machine.digest() {
            self.auditor.note(entry.at.index, digest, &self.config.limits);
        }
        self.checkpoints.grow(entry.at.index, entry.data.len(), &self.config.limits);
        self.unsaved.grow(self.machine.take_written_bytes());
        let own_term = entry.at.term == self.raft.term() && self.raft.role() == Role::Leader;
        if own_term && !self.leases.lessor.is_primary() {
            let mut leases = Vec::new();
            machine::lease_rows(*store, &mut |row| leases.push(row));
            self.leases.lessor.promote(*now, self.config.limits.election_timeout, leases);
        }
        self.proposer.dater.applied(&entry.data);
        let revision = store.mark().revision;
        if self.config.tells_entries {
            out.applied.push((entry.clone(), revision));
        }
        if entry.at.index <= self.replayed {
            self.fencing.disputes.replayed(revision);
        }
        let digest = crc32fast::hash(&entry.data);
        out.facts.push(Fact::Applied { at: entry.at, digest, revision });
    }

    /// Adopts the state's rules (etcd's or Holdfast's): at a start, after a snapshot, and after the
    /// switch from etcd's log.
    pub(in crate::node) fn follow_rules(&mut self, view: &dyn View) {
        self.proposer.find_owed_raise(view);
        self.raft.log_mut().switched = switched_at(view).unwrap_or_default();
        let at =
            if self.lacks_state() { self.raft.log().checkpoint().at } else { view.mark().applied };
        self.takeover.follow(self.machine.rules(), &mut self.config.limits, &mut self.raft);
        let lineage = (!self.is_mixed()).then(|| Lineage::load(view, at));
        self.raft.set_lineage(lineage, at.index);
        if self.is_mixed() {
            self.proposer.dater = Default::default();
            self.proposer.set_raise_of_copy(None);
        }
    }

    /// Changes to Holdfast's rules, if the applied entry at `at` was the switch from etcd's log.
    pub(in crate::node) fn follow_switch(
        &mut self,
        now: Instant,
        at: Position,
        store: &impl Store,
    ) {
        if self.is_mixed() && self.machine.rules() == Rules::Holdfast {
            self.follow_rules(store);
            self.members.save_commit();
            self.members_changed(now, at, store);
        }
    }

    /// Takes a snapshot that is complete on this member's disk. It is installed once no committed
    /// entry waits to be applied.
    pub(in crate::node) fn staged(&mut self, snapshot: StagedSnapshot, out: &mut Output) {
        let at = snapshot.meta.at;
        if let Some(other) = self.applier.stage(snapshot).filter(|other| other.meta.at != at) {
            out.effects.push(Effect::Discard { at: other.meta.at });
        }
        self.take_staged(out);
    }

    /// Offers the staged snapshot to raft, unless committed entries can be applied first. Returns
    /// whether a snapshot was taken.
    pub(in crate::node) fn take_staged(&mut self, out: &mut Output) -> bool {
        if self.applier.has_committed() && !self.repairs.needs_state()
            || self.repairs.is_replacing_state()
        {
            return false;
        }
        let Some(snapshot) = self.applier.take_staged() else { return false };
        if !self.listens_to(snapshot.from) {
            out.effects.push(Effect::Discard { at: snapshot.meta.at });
            return true;
        }
        if self.repairs.wants_snapshot(snapshot.meta.at, &self.raft) {
            return self.repair_handler().replace_state(snapshot, out);
        }
        let StagedSnapshot { from, term, meta } = snapshot;
        // A snapshot may be announced again while it is being installed. Its files must then stay.
        let repeated = self.raft.installing().is_some_and(|at| at == meta.at);
        let offer =
            if self.repairs.has_asked() { Raft::staged_by_any_member } else { Raft::staged };
        if !repeated && !offer(&mut self.raft, from, term, &meta) {
            out.effects.push(Effect::Discard { at: meta.at });
        }
        true
    }
}

fn alarm_applied(op: &Op, at: Index, out: &mut Output) {
    out.facts.extend(match *op {
        Op::Alarm(AlarmOp::Raise { member, kind, .. }) => {
            Some(Fact::AlarmRaised { member, kind, at })
        }
        Op::Alarm(AlarmOp::Clear { member, kind }) => Some(Fact::AlarmCleared { member, kind, at }),
        _ => None,
    });
}
