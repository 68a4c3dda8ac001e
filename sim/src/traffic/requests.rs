//! Simulates the requests of clients and their answers.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::auth::AuthQuery;
use holdfast_core::api::query::{Answer, AnswerBody, Answered, OpAnswer, Query, TxnAnswer, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::mvcc::Pairs;
use holdfast_member::auth::Credential;
use holdfast_member::services::learner::may_answer;
use holdfast_storage::snapshot::Snapshot;

use super::{Traffic, TrafficHandler};
use crate::clients::history::{OpId, Outcome, Record, outcome_of_rejection};
use crate::clients::workload::users::Account;
use crate::clients::workload::{KnownRevisions, share_leases};
use crate::cluster::endpoint::Endpoint;
use crate::cluster::slot::Slot;
use crate::context::Context;
use crate::context::event::{Event, Phase};
use crate::laws::Seen;

/// Whether a request goes through the log.
pub fn is_write(query: &Query) -> bool {
    match query {
        Query::Write(write) => !matches!(write, Write::MemberAdd { .. } | Write::MemberChange(_)),
        Query::Auth(query) => !matches!(query, AuthQuery::Authenticate { .. }),
        Query::Txn(txn) => !txn.is_read_only() && !txn.is_serializable(),
        _ => false,
    }
}

impl TrafficHandler<'_> {
    pub(crate) fn send_request(&mut self, client: usize) {
        if self.cx.phase() > Phase::Heal || self.traffic.clients[client].waits_for.is_some() {
            return;
        }
        let known = KnownRevisions::of(self.cx.model());
        let query = self.traffic.clients[client].next(&self.cx.config.work, self.cx.now(), known);
        let member = self.cluster.in_use(self.traffic.clients[client].member);
        self.traffic.clients[client].member = member;
        let multi_step = self.traffic.connections.is_multi_step(&query, self.cx);
        let record = Record::new((client, member), query, self.cx.now(), self.cx.model());
        let (op, by) = self.invoke(client, Record { multi_step, ..record });
        self.traffic.clients[client].waits_for = Some(op);
        self.cx.say(|| {
            let query = &self.cx.history().record(op).query;
            format!("client {client} asks m{member}, request {}: {query:?}", op.0)
        });
        if self.cx.config.transport.is_some() {
            self.call(op, &by);
        } else {
            let now = self.cx.now();
            let [first, _] = self.traffic.links.get(client, member, false).send(now, 200);
            if let Some(when) = first {
                self.cx.at(when, Event::Request { op, by });
            }
        }
        self.cx.after(self.cx.config.work.patience, Event::Timeout { op });
    }

    /// Adds a request to the history. It has the present token of the client `owner`, if any.
    pub(super) fn invoke(&mut self, owner: usize, record: Record) -> (OpId, Credential) {
        let account = self.traffic.clients[owner].account.as_ref();
        let by = account.map_or(Credential::None, Account::credential);
        let user = account.filter(|_| by != Credential::None).map(|account| account.name.clone());
        let login = account.and_then(|account| account.login);
        let op = self.cx.verifier.invoke(Record { user, login, ..record });
        self.cx.see(&Seen::Asked { op });
        (op, by)
    }

    pub(crate) fn request_arrives(&mut self, op: OpId, by: Credential) {
        let record = self.cx.history().record(op);
        let (member, query) = (record.member, record.query.clone());
        let process = self.cluster[member].process.as_mut().filter(|process| process.has_state());
        // A learner refuses this request. In the server, the gRPC services do that before the edge.
        if process.as_ref().is_some_and(|process| process.is_learner() && !may_answer(&query)) {
            let refused = Err(Rejection::NotSupportedForLearner);
            return self.traffic.send_answer(&self.cluster[member], op, refused, self.cx);
        }
        let place = process.as_ref().map_or(0, |process| process.edges.place_of(op.0));
        match process.map(|process| process.edges.endpoint(place)) {
            Some(Endpoint::Direct(direct)) => {
                direct.asks.push((op, query, by));
                self.cluster.wake_edge(member, place, self.cx);
            }
            _ => {
                // The connection is refused. The client learns this at once, but cannot know
                // whether an earlier attempt has reached the member.
                let delay = Duration::from_millis(1);
                let refused = Box::new(Err(Rejection::Stopped));
                self.cx.after(delay, Event::Answer { op, run: 0, answered: refused });
            }
        }
    }

    pub(crate) fn answer_arrives(&mut self, op: OpId, run: u64, answered: Answered) {
        let answered = answered.map(taken);
        let record = self.cx.history().record(op);
        if record.outcome != Outcome::Pending {
            return;
        }
        let (client, query) = (record.client, record.query.clone());
        if client == self.traffic.operator_client() {
            let outcome = answered.map_or_else(outcome_of_rejection, Outcome::Answered);
            return self.complete_operation(op, run, outcome);
        }
        match &answered {
            Ok(answer) => {
                share_leases(&mut self.traffic.clients, client, &answer.body, &query);
                self.traffic.clients[client].wander(self.cluster.len());
            }
            Err(rejection) => {
                self.cx.say(|| format!("request {} is refused: {rejection}", op.0));
                self.traffic.clients[client].refused(*rejection);
                self.cx.see(&Seen::Refused { op, rejection: *rejection });
                if *rejection == Rejection::NotSupportedForLearner {
                    let members = self.cluster.len();
                    self.traffic.clients[client].move_on(members);
                }
            }
        }
        let outcome = answered.map_or_else(outcome_of_rejection, Outcome::Answered);
        if outcome == Outcome::Unknown {
            self.traffic.clients[client].gave_up(self.cluster.len(), &query);
        }
        self.complete(op, run, outcome);
    }

    pub(crate) fn request_times_out(&mut self, op: OpId) {
        let record = self.cx.history().record(op);
        if record.outcome != Outcome::Pending {
            return;
        }
        let (client, query) = (record.client, record.query.clone());
        if self.cx.config.transport.is_some() {
            self.abandon(op);
        }
        if client == self.traffic.operator_client() {
            return self.complete_operation(op, 0, Outcome::Unknown);
        }
        self.traffic.clients[client].gave_up(self.cluster.len(), &query);
        self.complete(op, 0, Outcome::Unknown);
    }

    fn complete_operation(&mut self, op: OpId, run: u64, outcome: Outcome) {
        self.traffic.operator.take_outcome(&outcome, self.cluster, self.cx);
        self.cx.verifier.complete(op, self.cx.now(), run, outcome);
        self.cx.see(&Seen::Returned { op });
    }

    pub(crate) fn complete(&mut self, op: OpId, run: u64, outcome: Outcome) {
        self.cx.verifier.complete(op, self.cx.now(), run, outcome);
        self.cx.see(&Seen::Returned { op });
        let record = self.cx.history().record(op);
        let client = record.client;
        self.traffic.clients[client].lock.record_outcome(&record.query, &record.outcome);
        if let Some(account) = &mut self.traffic.clients[client].account {
            account.record_outcome(op, &record.query, &record.outcome);
        }
        if let Outcome::Rejected(_) = &record.outcome {
            // A refusal through the log also shows that the cluster works.
            self.traffic.writes_answered +=
                u64::from(self.cx.verifier.requests().steps.contains_key(&op));
        }
        if let Outcome::Answered(answer) = &record.outcome {
            let revision = answer.header.revision;
            self.traffic.writes_answered += u64::from(is_write(&record.query));
            // Later linearizable requests must be at least this new. Even a serializable read
            // proves that its revision exists.
            self.cx.verifier.raise_floor(revision);
        } else {
            self.cx.counts.unknown += 1;
        }
        self.traffic.clients[client].waits_for = None;
        let pause = self.traffic.clients[client].think(&self.cx.config.work);
        self.cx.after(pause, Event::NextRequest { client });
    }
}

impl Traffic {
    pub(crate) fn send_answer(
        &mut self,
        slot: &Slot,
        op: OpId,
        answered: Answered,
        cx: &mut Context,
    ) {
        let client = cx.history().record(op).client;
        let now = cx.now();
        let [first, _] = self.links.get(client, slot.number, true).send(now, 200);
        if let Some(when) = first {
            let (run, answered) = (slot.process_number, Box::new(answered));
            cx.at(when, Event::Answer { op, run, answered });
        }
    }
}

/// Shows the checkers the member's state when a physical compaction is answered.
pub(super) fn show_compaction(op: OpId, answered: &Answered, view: &Snapshot, cx: &mut Context) {
    let asked = &cx.history().record(op).query;
    if !matches!(asked, Query::Write(Write::Compact { physical: true, .. })) {
        return;
    }
    match answered {
        Ok(_) => cx.see(&Seen::CarriedOut { op, view }),
        Err(Rejection::Compacted) => {
            cx.see(&Seen::CompactedBefore { op, view });
        }
        Err(_) => {}
    }
}

/// Copies an answer, so that the operation history does not keep a member's memory alive.
fn taken(mut answer: Answer) -> Answer {
    match &mut answer.body {
        AnswerBody::Range(range) => copy(&mut range.kvs),
        AnswerBody::Put(prev) => copy_one(prev),
        AnswerBody::DeleteRange(delete) => copy(&mut delete.prev_kvs),
        AnswerBody::Txn(txn) => copy_all(txn),
        _ => {}
    }
    answer
}

fn copy_all(txn: &mut TxnAnswer) {
    for op in &mut txn.ops {
        match op {
            OpAnswer::Range(_, range) => copy(&mut range.kvs),
            OpAnswer::Put(_, prev) => copy_one(prev),
            OpAnswer::DeleteRange(_, delete) => copy(&mut delete.prev_kvs),
            OpAnswer::Txn(inner) => copy_all(inner),
            OpAnswer::UnreadPut(..) => unreachable!("only the services send in pieces"),
        }
    }
}

fn copy<const FIELD: u8>(pairs: &mut Pairs<FIELD>) {
    *pairs = pairs.iter().map(Bytes::copy_from_slice).collect();
}

fn copy_one(prev: &mut Option<Bytes>) {
    *prev = prev.as_deref().map(Bytes::copy_from_slice);
}
