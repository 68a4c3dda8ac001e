//! Does the work of a turn.
//!
//! Laws:
//!  1. Compaction comes before entries are applied. While an entry is partly applied, nothing is
//!     compacted.
//!  2. The new state is published before the answers that refer to it.
//!
//! Worked example, a leader: a put has arrived, and an entry was committed. The turn proposes the
//! put, which causes a log write and messages. So the turn leaves the committed entry to the next
//! turn, which applies it, publishes, and answers.
//!
//! Leaves out whether a turn compacts, proposes or applies: `turn/plan.rs` decides that.

pub(super) mod plan;

use super::applier::EntryResults;
use super::applier::results::ApplyContext;
use super::checkpoints::CheckpointContext;
use super::leases::{AnswerContext, LeaseReply};
use super::members::ChangeContext;
use super::{IndexWaiter, Node, NodeContext};
use crate::api::auth::TokenChange;
use crate::api::response::{Body, Event};
use crate::api::status::Role;
use crate::fencing::advice::Consequence;
use crate::fencing::disputes::removed;
use crate::fencing::findings::Review;
use crate::id::{Index, Term};
use crate::limits::Limits;
use crate::machine;
use crate::message::{DistanceNote, Message};
use crate::node::fact::Fact;
use crate::node::output::{Effect, Output};
use crate::raft::duties::{Condition, Duty};
use crate::raft::log::WantedEntries;
use crate::store::{Fault, Store};
use crate::time::Instant;
use plan::Applies;

/// What the previous turn has done. The next turn's plan depends on it.
#[derive(Default)]
pub(super) struct LastTurn {
    /// The previous turn did a step of a physical compaction.
    pub has_compacted: bool,
    /// The previous turn has left its committed entries to this turn.
    pub has_postponed: bool,
    /// The previous turn has reached an entry whose follow-up work it left to this turn (`plan.rs`).
    pub has_follow_up: bool,
}

/// The changes that the turn will publish at its end.
#[derive(Default)]
pub(super) struct NextPublication {
    /// The state has changed.
    pub is_due: bool,
    events: Vec<Event>,
    /// An entry had too many events to publish. The turn then publishes no events. The watch hubs
    /// notice the missing revisions, and read their events from the store.
    events_omitted: bool,
    tokens: Vec<TokenChange>,
}

impl NextPublication {
    pub(super) fn add(&mut self, mut results: EntryResults) {
        self.is_due = true;
        self.events_omitted |= results.events_omitted;
        self.events.append(&mut results.events);
        self.tokens.append(&mut results.tokens);
    }

    fn publish(&mut self, out: &mut Output) {
        if std::mem::take(&mut self.is_due) {
            let tokens = std::mem::take(&mut self.tokens);
            let mut events = std::mem::take(&mut self.events);
            if std::mem::take(&mut self.events_omitted) {
                events.clear();
            }
            out.effects.push(Effect::Publish { events, tokens });
        }
    }
}

impl Node {
    /// Does the work of a turn, after all its inputs were taken.
    ///
    /// # Errors
    /// The state cannot be read or trusted any more. The member must halt.
    pub(super) fn drain(
        &mut self,
        now: Instant,
        store: &mut impl Store,
        out: &mut Output,
    ) -> Result<(), Fault> {
        self.last_turn.has_follow_up = false;
        self.applier.awaits_value &= store.is_prefetching();
        // A member that must halt does so before it votes or proposes.
        self.obey_disputes(now)?;
        if std::mem::take(&mut self.fencing.findings.is_due) {
            self.review_findings(now, out);
        }
        if now >= self.next_tick {
            // Ticks that were missed during a pause are skipped. If they all came now, every
            // timeout would expire at once.
            let regular = self.next_tick + self.config.limits.heartbeat;
            self.next_tick =
                if regular > now { regular } else { now + self.config.limits.heartbeat };
            self.tick(now, store, out)?;
        }
        let node = NodeContext::new(now, &self.config, &self.raft);
        self.leadership.replace_leader(&node, &mut self.raft);
        self.leadership.move_if_wanted(now, &mut self.proposer, &mut self.raft, out);
        self.members.decide_version(store, &mut self.proposer, &mut self.raft);
        self.compact(store, out);
        self.full_disk_handler().follow_changes(now, out);
        self.release_writes(now);
        self.queue_own_commands(now, out);
        self.propose(now);
        self.propose_changes(now, store, out);
        if let Some(context) = self.reads.ask(now) {
            self.raft.read_index(context);
        }
        self.handle_readies(now, store, out)?;
        self.space.answer_refused(&self.machine, &mut self.requests);
        let node = NodeContext::new(now, &self.config, &self.raft);
        if self.leadership.observe(&node, self.raft.term(), out) {
            self.leases.lessor.demote();
        }
        if self.leases.has_new_questions() {
            self.send_lease_questions(now, out);
        }
        self.finish_reads(now, out);
        self.decide_held_writes(store);
        if let Some(fault) = store.fault() {
            return Err(fault);
        }
        // A member whose disk is an old copy may have become the leader in this turn. It must halt
        // before it publishes or answers.
        self.obey_disputes(now)?;
        self.finish(now, store, out);
        Ok(())
    }

    fn review_findings(&mut self, now: Instant, out: &mut Output) {
        let review = Review {
            node: NodeContext::new(now, &self.config, &self.raft),
            state: self.applier.published(),
            is_connected: &|peer| self.members.is_connected(peer),
            may_lack_leader: self.repairs.lost_tail(&self.raft).is_some()
                || self.lacks_state()
                || self.members.is_leaving(),
            reason_to_withdraw: self.takeover.reason_to_withdraw(self.is_full_beside_etcd()),
            fencing: &mut self.fencing,
            raft: &mut self.raft,
        };
        let news = review.run();
        out.facts.extend(news.resolved.map(Fact::Resolved));
        out.facts.extend(news.found.map(Fact::Found));
    }

    /// Queues the commands that this member itself has to propose: alarms, and revocations of
    /// expired leases.
    fn queue_own_commands(&mut self, now: Instant, out: &mut Output) {
        let node = NodeContext::new(now, &self.config, &self.raft);
        let may_raise = node.role != Role::Learner || self.may(Duty::AlarmAsLearner);
        self.space.raise_alarm(&node, may_raise, &self.machine, &mut self.proposer);
        let voters = || self.raft.voters();
        self.auditor.raise_alarm(&node, voters, self.machine.alarms(), &mut self.proposer);
        if self.leases.is_overdue {
            self.leases.expire(&node, self.brakes(), &mut self.proposer, out);
        }
    }

    fn propose_changes(&mut self, now: Instant, store: &impl Store, out: &mut Output) {
        let mut context = ChangeContext {
            now,
            config: &self.config,
            machine: &mut self.machine,
            store,
            raft: &mut self.raft,
            proposer: &mut self.proposer,
            requests: &mut self.requests,
        };
        self.members.propose_changes(&mut context, out);
    }

    /// Does one step of the physical compaction. This must come before the turn applies entries:
    /// the answers of a turn refer to records in the snapshot that the turn publishes, and
    /// compaction could remove these records. It must not run while an entry is partly applied,
    /// because nothing may be published then.
    fn compact(&mut self, store: &mut impl Store, out: &mut Output) {
        self.last_turn.has_compacted = self.plan(None).compacts && self.may(Duty::SaveState);
        if !self.last_turn.has_compacted {
            return;
        }
        self.publication.is_due = true;
        if let Some(revision) = self.machine.compact_slice(store) {
            out.facts.push(Fact::CompactionFinished { revision });
        }
    }

    /// Handles the `Ready`s of the crate `raft`, and applies a part of the committed entries, now
    /// or in the next turn. An applied membership change can commit more entries, so this asks for
    /// `Ready`s again after each entry.
    fn handle_readies(
        &mut self,
        now: Instant,
        store: &mut impl Store,
        out: &mut Output,
    ) -> Result<(), Fault> {
        if self.conditions().has(Condition::Forces) {
            return Ok(());
        }
        self.take_readies(now, out);
        self.announce(out);
        let applies = self.plan(Some(out)).applies;
        self.last_turn.has_postponed = applies == Applies::Nothing;
        if applies == Applies::Nothing {
            return Ok(());
        }
        let mut budget = self.apply_budget();
        loop {
            let applied = self.apply_next(
                &mut budget,
                &mut ApplyContext { now, store: &mut *store, out: &mut *out },
            )?;
            let went_on = applied || self.take_staged(out);
            if !went_on || applies == Applies::EntryInPart {
                return Ok(());
            }
            self.take_readies(now, out);
        }
    }

    fn take_readies(&mut self, now: Instant, out: &mut Output) {
        while let Some(ready) = self.raft.ready() {
            self.handle_ready(now, ready, out);
        }
    }

    /// Does what is due once per heartbeat: raft's clock, deadlines of requests, alarms, leases, a
    /// slow leader's offer to hand over, replacements of members, and the publication of this
    /// member's version and birth (data directory id).
    ///
    /// # Errors
    /// See [`Members::publish_start`](super::members::Members::publish_start).
    fn tick(&mut self, now: Instant, store: &impl Store, out: &mut Output) -> Result<(), Fault> {
        let node = NodeContext::new(now, &self.config, &self.raft);
        self.raft.stand_aside_if_refused(self.fencing.disputes.is_removal_known_to_a_voter(&node));
        self.raft.tick();
        self.tell_of_vote(out);
        self.proposer.tick();
        self.proposer.dater.tick(&mut self.raft);
        self.fencing.tick(&node, |peer| self.members.is_removed(peer), &mut self.raft);
        let summaries =
            self.fencing.repeated_summaries(&node, self.members.connected(), &self.raft);
        summaries.into_iter().for_each(|(to, summary)| out.send(to, summary));
        self.repair_handler().tick(now, out);
        self.full_disk_handler().tick(out);
        let node = NodeContext::new(now, &self.config, &self.raft);
        let has_withdrawn = self.fencing.findings.with(Consequence::Withdraws).is_some();
        let (raft, proposer) = (&mut self.raft, &mut self.proposer);
        let heir =
            self.takeover.yield_if_troubled(&node, has_withdrawn, &self.members, raft, proposer);
        out.facts.extend(heir.map(|to| Fact::Yields { to }));
        self.tick_discarding(now, store, out);
        self.health.is_report_due = true;
        let state = self.checkpoint_context(now, &self.config.limits, store);
        self.checkpoints.tick(&state, &mut self.raft, out);
        self.release_aged(now);
        self.expire_requests(now, out);
        self.revisit_renewals();
        self.leases.pace.tick(now, self.config.limits.election_timeout);
        let node = NodeContext::new(now, &self.config, &self.raft);
        self.space.clear_alarms(&node, &self.machine, store, self.quota(), &mut self.proposer);
        self.auditor.clear_alarm(&node, self.machine.alarms(), store, &mut self.proposer);
        // Keeps the leases of waiting renewals alive: a renewal may wait for longer than the TTL
        // that it has added.
        for reader in self.reads.awaiting_apply() {
            if let IndexWaiter::Lease(work) = reader {
                self.leases.hold(now, work);
            }
        }
        let brakes = self.brakes();
        self.leases.expire(&node, brakes, &mut self.proposer, out);
        if self.may(Duty::RecordTimes) {
            self.leases.note(&node, &mut self.proposer);
        }
        let lag = self.appends.lag(now, self.raft.commit()).or(self.lag_of_checkpoint(now));
        let node = NodeContext::new(now, &self.config, &self.raft);
        let heir = self.leadership.offer(&node, lag, &mut self.proposer, &mut self.raft);
        out.facts.extend(heir.map(|to| Fact::LeadershipOffered { to, term: self.raft.term() }));
        heir.into_iter().for_each(|to| out.send(to, Message::Distance(DistanceNote::Stay)));
        self.measure_distances(now, out);
        self.send_lease_questions(now, out);
        if !self.may(Duty::ManageMembers) {
            return Ok(());
        }
        let node = NodeContext::new(now, &self.config, &self.raft);
        self.replacements.propose_next_change(
            &node,
            &self.members,
            store,
            &mut self.proposer,
            &mut self.raft,
        );
        self.members.publish_start(&node, store, &mut self.proposer, &mut self.raft)
    }

    fn send_lease_questions(&mut self, now: Instant, out: &mut Output) {
        let node = NodeContext::new(now, &self.config, &self.raft);
        // An older release cannot read a question that names a term.
        let is_understood = node.leader.is_some_and(|leader| self.distances.has_answered(leader));
        let term = if is_understood { self.raft.term_to_name() } else { Term(0) };
        self.leases.send_questions(&node, term, &mut self.reads, out);
    }

    /// Frees the memory of old log entries, and requests a checkpoint if unsaved values are old.
    fn release_aged(&mut self, now: Instant) {
        let replaced = self.machine.replaced_bytes();
        if self.unsaved.is_aged(now, replaced, &self.config.limits) {
            self.checkpoints.want();
        }
        let passed = self.passed();
        if let Some(old) = self.log_ageing.old(now, passed) {
            self.raft.log_mut().evict_old(old.min(passed));
        }
    }

    /// The last entry that this member no longer needs in memory.
    fn passed(&self) -> Index {
        self.takeover.passed().unwrap_or(self.applier.published().applied.index)
    }

    /// Publishes, answers, and orders checkpoints and other housekeeping.
    fn finish(&mut self, now: Instant, store: &impl Store, out: &mut Output) {
        self.publication.publish(out);
        self.review_health(now, store, out);
        self.requests.reply(out);
        self.leases.finish_turn();
        if self.raft.log_mut().take_stale() {
            self.checkpoints.want();
        }
        if self.space.take_retry(now, self.checkpoints.is_under_way()) {
            self.checkpoints.retry();
        }
        let (passed, limits) = (self.passed(), &self.config.limits);
        let state = self.checkpoint_context(now, limits, store);
        if self.may(Duty::SaveState) && self.checkpoints.order(&state, &self.raft, out) {
            self.unsaved.ordered();
        }
        let cache_bytes = if self.raft.is_alone() { 0 } else { limits.log_cache_bytes };
        self.raft.log_mut().evict(passed, cache_bytes);
        for WantedEntries { number, from, below, bytes_max } in self.raft.log_mut().take_wanted() {
            out.effects.push(Effect::Fetch { number, from, below, bytes_max });
        }
        if self.members.take_changed() {
            out.effects.push(Effect::Membership(machine::membership(store)));
        }
        if self.unsaved_removal().is_some_and(|index| index > self.appends.ordered_commit()) {
            self.members.save_commit();
        }
        if let Some(entries) = self.members.take_batch(self.raft.is_installing()) {
            let append = self.appends.order(now, self.raft.hard_state(), entries);
            out.effects.push(Effect::Append(append));
        }
        if self.members.has_left(now) {
            out.facts.push(Fact::Removed);
            out.halt(removed(self.config.member));
        }
        self.discard_if_permitted(out);
        self.replacements.report(out);
        out.status = self.status();
    }

    /// Answers the readers whose read index is applied, and the renewals that waited for a command.
    fn finish_reads(&mut self, now: Instant, out: &mut Output) {
        let applied = self.applier.published().applied.index;
        let mut work = self.leases.take_concluded(self.raft.role());
        for reader in self.reads.take_ready(applied) {
            match reader {
                IndexWaiter::Request(id) => {
                    self.requests.answer(id, Ok(self.response(Body::ReadIndex)));
                }
                IndexWaiter::Write(id) => self.space.decidable.push(id),
                IndexWaiter::Leases(id) => self.list_leases(id),
                IndexWaiter::Archive => out.is_confirmed = true,
                IndexWaiter::Lease(lease) => work.push(lease),
            }
        }
        work.append(&mut self.take_early_renewals(now));
        for reader in self.reads.confirmed() {
            if let IndexWaiter::Lease(work) = reader {
                self.leases.hold(now, work);
            }
        }
        let node = NodeContext::new(now, &self.config, &self.raft);
        let requests = &self.requests;
        let mut context = AnswerContext { node, applied, requests, out };
        for work in work {
            self.leases.answer(work, &mut context);
        }
        self.leases.end_notes(&node, &mut self.proposer);
        for LeaseReply { request, body } in self.leases.take_replies() {
            self.requests.answer(request, Ok(self.response(body)));
        }
    }

    /// Collects the inputs for the decision to checkpoint. The result borrows only `limits`.
    pub(super) fn checkpoint_context<'a>(
        &self,
        now: Instant,
        limits: &'a Limits,
        store: &impl Store,
    ) -> CheckpointContext<'a> {
        let stored_bytes = self.machine.stored_bytes();
        CheckpointContext {
            limits,
            applied: self.applier.published().applied,
            unsaved_bytes: self.unsaved.due_bytes(now),
            stored_bytes,
            garbage_bytes: store.kept_bytes().saturating_sub(stored_bytes),
            compacted: store.mark().compacted,
            is_compacting: self.machine.compaction_pending(),
            is_disk_full: self.space.is_disk_full(),
            is_peer_full: self.health.discarding.wants_reclaim,
        }
    }
}
