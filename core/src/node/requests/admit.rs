//! Takes the requests of clients, proposes their commands, and answers requests whose deadline has
//! passed.

use std::collections::BTreeSet;

use super::by_sequence::OpenRequest;
use crate::api::rejection::Rejection;
use crate::api::request::{Ask, Op, Request};
use crate::api::response::{Body, Response};
use crate::entry::command::Command;
use crate::id::{Index, RequestId, Revision};
use crate::node::fact::Fact;
use crate::node::leases::LeaseQuestion;
use crate::node::output::Output;
use crate::node::{IndexWaiter, Node, NodeContext};
use crate::store::View;
use crate::time::Instant;

impl Node {
    /// Takes a client's request. A refused request is answered at the end of the turn.
    pub(in crate::node) fn admit(&mut self, now: Instant, request: Request) {
        let Request { id, identity, ask, deadline } = request;
        if !self.open_request(id, deadline, matches!(ask, Ask::Propose(_))) {
            return;
        }
        match ask {
            Ask::Propose(op) if self.machine.skipped().is_named_by(&op) => {
                self.requests.answer(id, Err(Rejection::Compacted));
            }
            Ask::Propose(op @ Op::Member(_)) => {
                self.members.admit_change(deadline, Command::new(id, identity, op));
            }
            Ask::Propose(op) if self.space.must_confirm_alarm(&op, &self.machine, self.quota()) => {
                match self.space.held.hold(Command::new(id, identity, op), &self.config.limits) {
                    Ok(()) => self.reads.join(IndexWaiter::Write(id)),
                    Err(rejection) => self.requests.answer(id, Err(rejection)),
                }
            }
            Ask::Propose(op) => self.admit_command(Command::new(id, identity, op)),
            Ask::ReadIndex => self.reads.join(IndexWaiter::Request(id)),
            Ask::LeaseKeepAlive { id: lease } => {
                self.ask_lease(now, id, LeaseQuestion { lease, renew: true });
            }
            Ask::LeaseTimeToLive { id: lease } => {
                self.ask_lease(now, id, LeaseQuestion { lease, renew: false });
            }
            Ask::LeasesByTimeLeft => match self.raft.announced() {
                index if index > self.applier.published().applied.index => {
                    self.reads.join_at(index, IndexWaiter::Leases(id));
                }
                _ => self.list_leases(id),
            },
            Ask::TransferLeadership | Ask::MoveLeader { .. } => {
                self.hand_over(now, &ask);
                // The answer does not depend on the state, so its header has revision 0.
                let (revision, term) = (Revision(0), self.raft.term());
                let response = Response { revision, term, body: Body::TransferLeadership };
                self.requests.answer(id, Ok(response));
            }
        }
    }

    /// Notes a request. Returns `false` if it is refused because too many are open.
    pub(in crate::node) fn open_request(
        &mut self,
        id: RequestId,
        deadline: Instant,
        is_proposal: bool,
    ) -> bool {
        self.requests.add(id.sequence, OpenRequest { deadline, is_proposal });
        let has_room = self.requests.len() <= self.config.limits.pending_commands_max;
        if !has_room {
            self.requests.answer(id, Err(Rejection::TooManyRequests));
        }
        has_room
    }

    pub(in crate::node) fn list_leases(&mut self, id: RequestId) {
        let list = self.leases.list();
        let response = self.response(Body::LeasesByTimeLeft(list));
        self.requests.answer(id, Ok(response));
    }

    fn ask_lease(&mut self, now: Instant, id: RequestId, question: LeaseQuestion) {
        let context = NodeContext::new(now, &self.config, &self.raft);
        self.leases.take_question(&context, id, question, &mut self.reads);
    }

    fn admit_command(&mut self, command: Command) {
        let id = command.id;
        if self.space.has_no_room_for(&command.op, &self.machine, self.quota()) {
            return self.space.refuse(id, &self.machine, &mut self.requests);
        }
        let admitted = match self.unsaved.is_high() && command.op.needs_space() {
            true => self.unsaved.held.hold(command, &self.config.limits),
            false => self.proposer.admit(&command, &self.config.limits),
        };
        if let Err(rejection) = admitted {
            self.requests.answer(id, Err(rejection));
        }
    }

    /// Takes a client's request in a cluster that may have etcds. Keeps refused commands out of the
    /// log (`node/takeover.rs`, law 4).
    pub(in crate::node) fn admit_mixed(&mut self, now: Instant, request: Request, view: &dyn View) {
        let Request { id, identity, ask: Ask::Propose(op), deadline } = request else {
            return self.admit(now, request);
        };
        let command = Command::new(id, identity, op);
        let is_unfit_switch =
            self.takeover.is_unfit_switch(&command.op, self.config.member, &self.members);
        if !is_unfit_switch && self.machine.admits(view, &command).is_ok() {
            let Command { identity, op, .. } = command;
            return self.admit(now, Request { id, identity, ask: Ask::Propose(op), deadline });
        }
        if !self.open_request(id, deadline, true) {
            return;
        }
        let held = match is_unfit_switch {
            true => Err(Rejection::Unhealthy),
            false => self.space.held.hold(command, &self.config.limits),
        };
        match held {
            Ok(()) => self.reads.join(IndexWaiter::Write(id)),
            Err(rejection) => self.requests.answer(id, Err(rejection)),
        }
    }

    /// Refuses or queues the writes that have arrived during a NOSPACE alarm, once their read index is
    /// applied. They wait while an entry is partly applied, because no client may see that state.
    pub(in crate::node) fn decide_held_writes(&mut self, view: &dyn View) {
        if self.applier.is_within_entry() {
            return;
        }
        for id in std::mem::take(&mut self.space.decidable) {
            let Some(command) = self.space.held.take(id) else { continue };
            match self.machine.admits(view, &command) {
                Err(Rejection::NoSpace) => self.requests.answer(id, Err(Rejection::NoSpace)),
                Err(rejection) if self.machine.rules().refuses_before_log() => {
                    self.requests.answer(id, Err(rejection))
                }
                // The change needs no deadline of its own: it is dropped when its request times out.
                _ if matches!(command.op, Op::Member(_)) => {
                    self.members.admit_change(Instant::NEVER, command)
                }
                _ => self.admit_command(command),
            }
        }
    }

    /// Queues the writes that have waited for a checkpoint long enough. If there is no space for
    /// them any more, they are refused.
    pub(in crate::node) fn release_writes(&mut self, now: Instant) {
        for command in self.unsaved.release(now, self.space.is_disk_full(), &self.config.limits) {
            if self.space.has_no_room_for(&command.op, &self.machine, self.quota()) {
                self.space.refuse(command.id, &self.machine, &mut self.requests);
            } else if let Err(rejection) = self.proposer.admit(&command, &self.config.limits) {
                self.requests.answer(command.id, Err(rejection));
            }
        }
    }

    /// Gives the leadership to the member that `ask` names, or to one that is up to date. A member
    /// that is about to stop also saves its state, because a backup may copy the checkpoint alone.
    fn hand_over(&mut self, now: Instant, ask: &Ask) {
        if let Ask::MoveLeader { to } = ask {
            let node = NodeContext::new(now, &self.config, &self.raft);
            return self.leadership.want_heir(&node, *to);
        }
        self.proposer.propose_gathered(&mut self.raft);
        self.raft.abdicate(Index(0));
        if self.replay_bytes() > 0 {
            self.checkpoints.want();
        }
    }

    /// Proposes the commands that followers have forwarded, then those in the queue, in as few
    /// entries as the limits allow. Commands stay queued if raft drops the proposal, or if the turn
    /// has proposed enough bytes.
    pub(in crate::node) fn propose(&mut self, now: Instant) {
        self.proposer.drop_unless_leader(self.raft.role());
        let limits = &self.config.limits;
        // Forwarded proposals stop waiting once they reach the bytes that one turn may propose,
        // unless this member has too many unapplied entries.
        let is_full = self.proposer.is_gathering_full(limits) && !self.has_too_many_entries();
        if is_full || self.plan(None).proposes_from <= now {
            self.proposer.propose_gathered(&mut self.raft);
        }
        let if_lost = self.members.if_lost(&self.raft);
        let mut bytes = 0;
        while bytes < self.config.limits.turn_bytes_max
            && !self.proposer.is_queue_empty()
            && self.plan(None).proposes_from <= now
        {
            let audit =
                self.auditor.take_unpublished().map(|audit| self.proposer.own(Op::Audit(audit)));
            let (limits, raft) = (&self.config.limits, &mut self.raft);
            let Some(next) = self.proposer.propose_next(audit.as_ref(), if_lost, limits, raft)
            else {
                return;
            };
            bytes += next;
        }
    }

    /// Refuses a client's request to a member that is fenced or has withdrawn.
    pub(in crate::node) fn refuse(&mut self, request: &Request) {
        if self.open_request(request.id, request.deadline, false) {
            self.requests
                .answer(request.id, Err(self.status().refusal().unwrap_or(Rejection::Fenced)));
        }
    }

    /// Fails all open requests, as the end of the process would. Their commands may still take effect.
    pub(in crate::node) fn fail_open_requests(&mut self) {
        while let Some((id, _)) = self.requests.first_late(Instant::NEVER) {
            self.space.forget(id.sequence);
            self.requests.answer(id, Err(Rejection::Stopped));
        }
    }

    /// Answers the requests whose deadline has passed. Their commands may still take effect.
    pub(in crate::node) fn expire_requests(&mut self, now: Instant, out: &mut Output) {
        let node = NodeContext::new(now, &self.config, &self.raft);
        let is_cut_off = |leader| leader != node.member && !self.members.is_connected(leader);
        let late = if self.leadership.has_lost_leader_lately(&node) {
            Rejection::TimeoutLeaderFail
        } else if node.leader.is_some_and(is_cut_off) {
            Rejection::TimeoutConnectionLost
        } else {
            Rejection::Timeout
        };
        // Lease questions that found no leader time out as `NoLeader`, as in etcd.
        let without_leader = match node.leader {
            None => self.leases.forwarded_requests(),
            Some(_) => BTreeSet::new(),
        };
        let mut failed = 0;
        while let Some((id, first)) = self.requests.first_late(now) {
            failed += usize::from(first.is_proposal);
            let late = match self.space.forget(id.sequence) {
                true => Rejection::NoSpace,
                false if without_leader.contains(&id) => Rejection::NoLeader,
                false => late,
            };
            self.requests.answer(id, Err(late));
        }
        if failed > 0 {
            out.facts.push(Fact::ProposalsFailed { commands: failed });
        }
        let requests = &self.requests;
        self.members.drop_late(now, requests);
        self.proposer.drop_late(requests);
        self.unsaved.held.drop_late(requests);
        self.space.drop_late(requests);
        self.reads.retain(|reader| match reader {
            IndexWaiter::Request(id) | IndexWaiter::Write(id) | IndexWaiter::Leases(id) => {
                requests.is_open(id.sequence)
            }
            IndexWaiter::Archive => true,
            IndexWaiter::Lease(work) => work.deadline > now,
        });
        self.leases.drop_late(now, requests);
    }
}
