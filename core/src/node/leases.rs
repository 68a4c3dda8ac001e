//! Answers renewals and time-to-live requests for leases, by the clock of the leader.
//!
//! Any member accepts such a request, here called a *question*. A follower forwards it to the
//! leader, and repeats it until it is answered or its deadline has passed. Asking twice renews
//! twice, which is harmless. The leader first confirms by a read index that it still leads: a
//! deposed leader must not promise time that its successor does not know of. A follower's question can be
//! that confirmation itself (`raft/confirmations.rs`).

pub mod lessor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::applier::EntryResults;
use super::proposer::Proposer;
use super::requests::Requests;
use super::takeover::pace::Pace;
use super::{IndexWaiter, NodeConfig, NodeContext};
use crate::api::request::{LeaseNote, Op};
use crate::api::response::Body;
use crate::api::status::Role;
use crate::id::{Index, LeaseId, MemberId, RequestId, Term};
use crate::limits::Limits;
use crate::machine::LeaseChange;
use crate::message::{LeaseAnswer, LeaseAsk, LeaseOutcome, Message};
use crate::node::fact::Fact;
use crate::node::lessor::{ExpiredLease, Lessor, Renewal, TimeLeft};
use crate::node::output::{Effect, Output};
use crate::raft::reads::Reads;
use crate::support::rng::Rng;
use crate::time::Instant;

#[derive(Clone, Copy, Debug)]
enum Asker {
    Request(RequestId),
    Peer { member: MemberId, number: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaseQuestion {
    pub lease: LeaseId,
    /// Renew the lease. Otherwise only its remaining time is wanted.
    pub renew: bool,
}

/// A renewal or time-to-live request that this member, as leader, answers after its read index.
#[derive(Clone, Debug)]
pub(super) struct WaitingQuestion {
    asker: Asker,
    question: LeaseQuestion,
    pub deadline: Instant,
}

impl WaitingQuestion {
    /// The question that a follower has forwarded.
    ///
    /// # Errors
    /// The refusal to send back, if this member does not lead.
    pub(crate) fn of_peer(
        node: &NodeContext<'_>,
        from: MemberId,
        ask: LeaseAsk,
    ) -> Result<WaitingQuestion, LeaseAnswer> {
        if node.role != Role::Leader {
            return Err(LeaseAnswer { number: ask.number, outcome: LeaseOutcome::NotLeader });
        }
        let asker = Asker::Peer { member: from, number: ask.number };
        let question = LeaseQuestion { lease: ask.id, renew: ask.renew };
        Ok(WaitingQuestion { asker, question, deadline: node.now + node.limits.request_timeout })
    }

    /// The lease to renew; `None` if only its remaining time is wanted.
    pub(crate) fn renewed_lease(&self) -> Option<LeaseId> {
        self.question.renew.then_some(self.question.lease)
    }
}

/// A renewal or time-to-live request that this member has forwarded to the leader.
#[derive(Clone, Debug)]
struct ForwardedQuestion {
    request: RequestId,
    question: LeaseQuestion,
    sent: Option<Instant>,
}

pub(super) struct AnswerContext<'a> {
    pub node: NodeContext<'a>,
    pub applied: Index,
    pub requests: &'a Requests,
    pub out: &'a mut Output,
}

#[derive(Debug)]
pub(super) struct LeaseReply {
    pub request: RequestId,
    pub body: Body,
}

/// The deadlines of leases, and the questions about them that wait for an answer.
#[derive(Debug, Default)]
pub(super) struct Leases {
    pub lessor: Lessor,
    /// Questions for the leader, by their number.
    forwarded: BTreeMap<u64, ForwardedQuestion>,
    last_number: u64,
    /// There are new requests to forward to the leader. Requests that a non-leader has refused do
    /// not set this flag, and wait for the next tick.
    has_new_questions: bool,
    /// Renewals that wait until a command is applied: the revocation of the lease, or the removal
    /// of its remaining-time note.
    awaiting_command: BTreeMap<LeaseId, Vec<WaitingQuestion>>,
    /// Leases whose revocation this turn has applied or refused, or whose remaining-time note has
    /// changed. Renewals in `awaiting_command` may be waiting for them.
    concluded_leases: Vec<LeaseId>,
    /// Remaining-time notes that must be removed through the log, because their leases are renewed.
    notes_ended: Vec<LeaseNote>,
    /// Answers that still need a header.
    replies: Vec<LeaseReply>,
    /// The leases in the order of their remaining time, if a request of this turn has asked for
    /// them.
    listed: Option<Arc<[LeaseId]>>,
    /// More leases have expired than may be revoked at a time.
    pub is_overdue: bool,
    pub pace: Pace,
}

/// The conditions that delay the revocation of expired leases.
#[derive(Clone, Copy, Default)]
pub(super) struct Brakes {
    /// During a CORRUPT alarm, all revocations would be refused.
    pub has_corrupt_alarm: bool,
    /// In a cluster with etcd members, revocations are throttled by the [`Pace`].
    pub is_beside_etcd: bool,
}

impl Leases {
    pub(super) fn new(config: &NodeConfig) -> Leases {
        Leases {
            lessor: Lessor::noting(config.limits.lease_checkpoint_interval),
            // Numbers start at a random value, so a late answer to an earlier process matches no
            // question of this one.
            last_number: Rng::new(config.incarnation.0).next(),
            ..Leases::default()
        }
    }

    /// Proposes the revocation of expired leases. A limited number of revocations is under way at a
    /// time, and more follow as soon as half of them are applied.
    pub(super) fn expire(
        &mut self,
        node: &NodeContext<'_>,
        brakes: Brakes,
        proposer: &mut Proposer,
        out: &mut Output,
    ) {
        let NodeContext { now, limits, .. } = *node;
        if self.may_expire(limits, brakes) {
            let room = self.pace.room(brakes.is_beside_etcd);
            let most = room.min(limits.lease_revoke_batch - self.lessor.reported());
            for ExpiredLease { id, granted } in self.lessor.expired(now, most) {
                self.pace.count_one(brakes.is_beside_etcd);
                out.facts.push(Fact::LeaseExpired { id });
                proposer.push(Op::LeaseExpire { id, granted });
            }
        }
        self.is_overdue = self.lessor.deadline() <= now;
    }

    /// Whether revocations may be proposed for more expired leases.
    pub(crate) fn may_expire(&self, limits: &Limits, brakes: Brakes) -> bool {
        self.lessor.reported() <= limits.lease_revoke_batch / 2
            && self.pace.room(brakes.is_beside_etcd) > 0
            && !brakes.has_corrupt_alarm
    }

    /// Once per heartbeat: proposes to log the remaining time of some leases, if that is due.
    pub(super) fn note(&mut self, node: &NodeContext<'_>, proposer: &mut Proposer) {
        let notes = self.lessor.take_due_notes(node.now, node.limits.lease_checkpoint_batch);
        if !notes.is_empty() {
            proposer.push(Op::LeaseCheckpoint(notes));
        }
    }

    /// Takes a client's renewal or time-to-live request. A non-leader forwards it to the leader.
    pub(super) fn take_question(
        &mut self,
        node: &NodeContext<'_>,
        request: RequestId,
        question: LeaseQuestion,
        reads: &mut Reads<IndexWaiter>,
    ) {
        if node.role == Role::Leader {
            let deadline = node.now + node.limits.request_timeout;
            let asker = Asker::Request(request);
            reads.join(IndexWaiter::Lease(WaitingQuestion { asker, question, deadline }));
        } else {
            self.forward(request, question);
        }
    }

    /// All leases in the order of their remaining time; `None` if this member does not keep their
    /// deadlines.
    /// Listing them costs some 10 ns a lease, so the requests of one turn share the list.
    pub(super) fn list(&mut self) -> Option<Arc<[LeaseId]>> {
        let lessor = &self.lessor;
        lessor
            .is_primary()
            .then(|| self.listed.get_or_insert_with(|| lessor.by_time_left().collect()).clone())
    }

    fn forward(&mut self, request: RequestId, question: LeaseQuestion) {
        self.last_number = self.last_number.wrapping_add(1);
        self.forwarded
            .insert(self.last_number, ForwardedQuestion { request, question, sent: None });
        self.has_new_questions = true;
    }

    pub(crate) fn take_peer_answer(&mut self, answer: LeaseAnswer) {
        let Some(forwarded) = self.forwarded.remove(&answer.number) else { return };
        let ForwardedQuestion { request, question, .. } = forwarded;
        match answer_body(answer.outcome, question.renew) {
            Some(body) => self.replies.push(LeaseReply { request, body }),
            None => {
                // The next tick sends the request again, to whichever member leads then.
                let forwarded = ForwardedQuestion { request, question, sent: None };
                self.forwarded.insert(answer.number, forwarded);
            }
        }
    }

    /// Sends new questions to the leader, and repeats those that have waited for an answer too
    /// long. If this member has become the leader, it answers them itself. The questions name `term`.
    pub(crate) fn send_questions(
        &mut self,
        node: &NodeContext<'_>,
        term: Term,
        reads: &mut Reads<IndexWaiter>,
        out: &mut Output,
    ) {
        let retry_after = node.limits.election_timeout / 2;
        if node.role == Role::Leader {
            for (_, forwarded) in std::mem::take(&mut self.forwarded) {
                self.take_question(node, forwarded.request, forwarded.question, reads);
            }
            return;
        }
        let Some(leader) = node.leader else { return };
        for (number, forwarded) in &mut self.forwarded {
            if forwarded.sent.is_none_or(|at| node.now.since(at) >= retry_after) {
                forwarded.sent = Some(node.now);
                let LeaseQuestion { lease: id, renew } = forwarded.question;
                let message = Message::LeaseAsk(LeaseAsk { number: *number, id, renew, term });
                out.effects.push(Effect::Send { to: leader, message });
            }
        }
    }

    /// Repeats the forwarded questions for a new leader, because those sent to the previous leader
    /// may be lost.
    pub(super) fn ask_again(&mut self) {
        for forwarded in self.forwarded.values_mut() {
            forwarded.sent = None;
            self.has_new_questions = true;
        }
    }

    pub(crate) fn has_new_questions(&self) -> bool {
        self.has_new_questions
    }

    /// The requests whose questions no leader has answered.
    pub(crate) fn forwarded_requests(&self) -> BTreeSet<RequestId> {
        self.forwarded.values().map(|forwarded| forwarded.request).collect()
    }

    /// Drops the questions of requests that have their answer, and those whose deadline has passed.
    pub(crate) fn drop_late(&mut self, now: Instant, requests: &Requests) {
        self.forwarded.retain(|_, forwarded| requests.is_open(forwarded.request.sequence));
        self.awaiting_command.retain(|_, waiting| {
            waiting.retain(|work| work.deadline > now);
            !waiting.is_empty()
        });
    }

    /// Passes the lease changes of an applied entry to the lessor.
    pub(crate) fn entry_applied(&mut self, now: Instant, results: &mut EntryResults) {
        for change in results.leases.drain(..) {
            match change {
                LeaseChange::Granted { id, ttl, granted } => {
                    self.lessor.granted(now, id, ttl, granted);
                }
                LeaseChange::Noted { id, left } => {
                    self.lessor.noted(id, left);
                    results.concluded_leases.push(id);
                }
                LeaseChange::Revoked { id } => self.lessor.revoked(id),
            }
        }
        self.concluded_leases.append(&mut results.concluded_leases);
        self.listed = None;
    }

    /// Takes the renewals whose awaited command was applied, or all if this member no longer leads.
    pub(crate) fn take_concluded(&mut self, role: Role) -> Vec<WaitingQuestion> {
        let outcomes = std::mem::take(&mut self.concluded_leases);
        if role != Role::Leader || !self.lessor.is_primary() {
            return std::mem::take(&mut self.awaiting_command).into_values().flatten().collect();
        }
        let waiting = outcomes.iter().filter_map(|id| self.awaiting_command.remove(id));
        waiting.flatten().collect()
    }

    /// Extends a lease while its renewal waits for the read index to be applied. That may take
    /// long, and the lease must not expire meanwhile.
    pub(super) fn hold(&mut self, now: Instant, work: &WaitingQuestion) {
        if let Some(lease) = work.renewed_lease() {
            self.lessor.hold(now, lease);
        }
    }

    /// Answers a question. A leader may renew a lease only under two conditions (law 4 of the
    /// node): the read index has confirmed its leadership, and it has applied an entry of this
    /// term, which makes the lessor primary.
    pub(super) fn answer(&mut self, work: WaitingQuestion, context: &mut AnswerContext<'_>) {
        let AnswerContext { node, applied, requests, out } = context;
        let applied = *applied;
        let LeaseQuestion { lease, renew } = work.question;
        if node.role != Role::Leader || !self.lessor.is_primary() {
            return match work.asker {
                Asker::Request(request) if requests.is_open(request.sequence) => {
                    self.forward(request, work.question);
                }
                _ => self.answer_asker(&work, LeaseOutcome::NotLeader, out),
            };
        }
        if !renew {
            let outcome = match self.lessor.remaining(node.now, lease) {
                Some(TimeLeft { seconds: ttl, ttl: granted }) => {
                    LeaseOutcome::Alive { ttl, granted, applied }
                }
                None => LeaseOutcome::Missing,
            };
            return self.answer_asker(&work, outcome, out);
        }
        match self.lessor.renew(node.now, lease) {
            Renewal::Renewed { ttl } => {
                out.facts.push(Fact::LeaseRenewed { id: lease, ttl });
                self.answer_asker(&work, LeaseOutcome::Alive { ttl, granted: ttl, applied }, out);
            }
            Renewal::Missing => self.answer_asker(&work, LeaseOutcome::Missing, out),
            Renewal::Expiring => self.awaiting_command.entry(lease).or_default().push(work),
            Renewal::Noted { take_back } => {
                self.notes_ended.extend(take_back);
                self.awaiting_command.entry(lease).or_default().push(work);
            }
        }
    }

    fn answer_asker(&mut self, work: &WaitingQuestion, outcome: LeaseOutcome, out: &mut Output) {
        match work.asker {
            Asker::Peer { member, number } => {
                let message = Message::LeaseAnswer(LeaseAnswer { number, outcome });
                out.effects.push(Effect::Send { to: member, message });
            }
            Asker::Request(request) => {
                let body = answer_body(outcome, work.question.renew);
                self.replies.extend(body.map(|body| LeaseReply { request, body }));
            }
        }
    }

    /// A snapshot has replaced the state, which may have other leases.
    pub(crate) fn state_replaced(&mut self) {
        self.lessor.demote();
    }

    /// The answers of this turn. They still need a header.
    pub(crate) fn take_replies(&mut self) -> Vec<LeaseReply> {
        std::mem::take(&mut self.replies)
    }

    /// Proposes to remove the remaining-time notes of renewed leases.
    pub(super) fn end_notes(&mut self, node: &NodeContext<'_>, proposer: &mut Proposer) {
        let notes = std::mem::take(&mut self.notes_ended);
        for notes in notes.chunks(node.limits.lease_checkpoint_batch) {
            proposer.push(Op::LeaseCheckpoint(notes.to_vec()));
        }
    }

    pub(crate) fn finish_turn(&mut self) {
        self.has_new_questions = false;
        self.listed = None;
    }
}

fn answer_body(outcome: LeaseOutcome, renew: bool) -> Option<Body> {
    match (outcome, renew) {
        (LeaseOutcome::Alive { ttl, .. }, true) => Some(Body::LeaseKeepAlive { ttl }),
        (LeaseOutcome::Missing, true) => Some(Body::LeaseKeepAlive { ttl: 0 }),
        (LeaseOutcome::Alive { ttl, granted, applied }, false) => {
            Some(Body::LeaseTimeToLive { ttl, granted, applied })
        }
        (LeaseOutcome::Missing, false) => {
            Some(Body::LeaseTimeToLive { ttl: -1, granted: 0, applied: Index(0) })
        }
        (LeaseOutcome::NotLeader, _) => None,
    }
}
