//! Simulates the requests of clients and their answers.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::auth::AuthQuery;
use holdfast_core::api::query::{Answer, AnswerBody, Answered, OpAnswer, Query, TxnAnswer, Write};
use holdfast_core::mvcc::Pairs;
use holdfast_member::auth::Credential;
use holdfast_member::services::learner::may_answer;
use holdfast_storage::snapshot::Snapshot;

use crate::clients::history::{OpId, Outcome, Record, outcome_of_rejection};
use crate::clients::workload::users::Account;
use crate::clients::workload::{KnownRevisions, lease};
use crate::cluster::endpoint::Endpoint;
use crate::hardware::network::Link;
use crate::laws::Seen;
use crate::world::{Event, Phase, World};

/// Whether a request goes through the log.
pub(crate) fn is_write(query: &Query) -> bool {
    match query {
        Query::Write(write) => !matches!(write, Write::MemberAdd { .. } | Write::MemberChange(_)),
        Query::Auth(query) => !matches!(query, AuthQuery::Authenticate { .. }),
        Query::Txn(txn) => !txn.is_read_only() && !txn.is_serializable(),
        _ => false,
    }
}

impl World {
    /// The link between a client and a member. Watching clients have numbers after those of the
    /// others.
    pub(crate) fn client_link(&mut self, client: usize, member: usize, back: bool) -> &mut Link {
        let members = self.members.len();
        &mut self.client_links[(client * members + member) * 2 + usize::from(back)]
    }

    pub(crate) fn send_request(&mut self, client: usize) {
        if self.phase > Phase::Heal || self.clients[client].waits_for.is_some() {
            return;
        }
        let known = KnownRevisions {
            revision: self.model.revision().0,
            compacted: self.model.compacted().0,
        };
        let query = self.clients[client].next(&self.swarm.work, self.now, known);
        let member = self.in_use(self.clients[client].member);
        self.clients[client].member = member;
        let account = self.clients[client].account.as_ref();
        let by = account.map_or(Credential::None, Account::credential);
        let user = account.filter(|_| by != Credential::None).map(|account| account.name.clone());
        let login = account.and_then(|account| account.login);
        let multi_step = self.is_multi_step(&query);
        let record = Record {
            client,
            member,
            user,
            login,
            query,
            multi_step,
            invoked: self.now,
            returned: None,
            outcome: Outcome::Pending,
            floor: holdfast_core::id::Revision(0),
            steps_before: self.model.steps().len(),
            run: 0,
        };
        let op = self.history.invoke(record);
        self.see(&Seen::Asked { op });
        self.clients[client].waits_for = Some(op);
        self.say(|| {
            let query = &self.history.record(op).query;
            format!("client {client} asks m{member}, request {}: {query:?}", op.0)
        });
        if self.swarm.transport.is_some() {
            self.call(op, &by);
        } else {
            let now = self.now;
            let [first, _] = self.client_link(client, member, false).send(now, 200);
            if let Some(when) = first {
                self.at(when, Event::Request { op, by });
            }
        }
        self.after(self.swarm.work.patience, Event::Timeout { op });
    }

    /// The member that a client uses: the wanted one, or the next one that was started and not
    /// removed.
    pub(crate) fn in_use(&self, wanted: usize) -> usize {
        let places = (0..self.members.len()).map(|n| (wanted + n) % self.members.len());
        let mut used = places.filter(|n| self.members[*n].started && !self.members[*n].over);
        used.next().unwrap_or(wanted)
    }

    pub(crate) fn request_arrives(&mut self, op: OpId, by: Credential) {
        let record = self.history.record(op);
        let (member, query) = (record.member, record.query.clone());
        let process = self.members[member].process.as_mut();
        // In the server, the sessions in front of the edge refuse this.
        if process.as_ref().is_some_and(|process| process.is_learner() && !may_answer(&query)) {
            let refused = Err(holdfast_core::api::rejection::Rejection::NotSupportedForLearner);
            return self.send_answer(member, op, refused);
        }
        let place = process.as_ref().map_or(0, |process| process.edges.place_of(op.0));
        match process.map(|process| process.edges.endpoint(place)) {
            Some(Endpoint::Direct(direct)) => {
                direct.asks.push((op, query, by));
                self.wake_edge(member, place);
            }
            _ => {
                // The connection is refused. The client learns this at once, but cannot know
                // whether an earlier attempt has reached the member.
                let delay = Duration::from_millis(1);
                let refused = Box::new(Err(holdfast_core::api::rejection::Rejection::Stopped));
                self.after(delay, Event::Answer { op, run: 0, answered: refused });
            }
        }
    }

    /// Shows the checkers the member's state when a physical compaction is answered.
    pub(crate) fn show_compaction(&mut self, op: OpId, answered: &Answered, view: &Snapshot) {
        let asked = &self.history.record(op).query;
        if !matches!(asked, Query::Write(Write::Compact { physical: true, .. })) {
            return;
        }
        match answered {
            Ok(_) => self.see(&Seen::CarriedOut { op, view }),
            Err(holdfast_core::api::rejection::Rejection::Compacted) => {
                self.see(&Seen::CompactedBefore { op, view });
            }
            Err(_) => {}
        }
    }

    pub(crate) fn send_answer(&mut self, member: usize, op: OpId, answered: Answered) {
        let client = self.history.record(op).client;
        let now = self.now;
        let [first, _] = self.client_link(client, member, true).send(now, 200);
        if let Some(when) = first {
            let (run, answered) = (self.members[member].process_number, Box::new(answered));
            self.at(when, Event::Answer { op, run, answered });
        }
    }

    pub(crate) fn answer_arrives(&mut self, op: OpId, run: u64, answered: Answered) {
        let answered = answered.map(taken);
        let record = self.history.record(op);
        if record.outcome != Outcome::Pending {
            return;
        }
        let (client, query) = (record.client, record.query.clone());
        if client == self.operator_client() {
            let outcome = answered.map_or_else(outcome_of_rejection, Outcome::Answered);
            return self.complete_operation(op, run, outcome);
        }
        match &answered {
            Ok(answer) => {
                self.learn_leases(client, &answer.body, &query);
                self.clients[client].wander(self.members.len());
            }
            Err(rejection) => {
                self.say(|| format!("request {} is refused: {rejection}", op.0));
                self.clients[client].refused(*rejection);
                self.see(&Seen::Refused { op, rejection: *rejection });
                if *rejection == holdfast_core::api::rejection::Rejection::NotSupportedForLearner {
                    let members = self.members.len();
                    self.clients[client].move_on(members);
                }
            }
        }
        let outcome = answered.map_or_else(outcome_of_rejection, Outcome::Answered);
        if outcome == Outcome::Unknown {
            self.clients[client].gave_up(self.members.len(), &query);
        }
        self.complete(op, run, outcome);
    }

    fn learn_leases(&mut self, client: usize, body: &AnswerBody, query: &Query) {
        match (body, query) {
            (AnswerBody::LeaseGrant { id, .. }, _) => self.clients[client].granted(id.0),
            (AnswerBody::LeaseKeepAlive { id, ttl: 0 }, _) => self.clients[client].lease_gone(id.0),
            (AnswerBody::LeaseRevoke, Query::Write(Write::LeaseRevoke { id })) => {
                self.clients[client].lease_gone(id.0);
            }
            (AnswerBody::LeaseTimeToLive { id, ttl: 0, granted: 1.., .. }, _)
                if lease::is_shared(id.0) =>
            {
                for (place, contender) in self.clients.iter_mut().enumerate() {
                    contender.contend(place == client);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn request_times_out(&mut self, op: OpId) {
        let record = self.history.record(op);
        if record.outcome != Outcome::Pending {
            return;
        }
        let (client, query) = (record.client, record.query.clone());
        if self.swarm.transport.is_some() {
            self.abandon(op);
        }
        if client == self.operator_client() {
            return self.complete_operation(op, 0, Outcome::Unknown);
        }
        self.clients[client].gave_up(self.members.len(), &query);
        self.complete(op, 0, Outcome::Unknown);
    }

    fn complete_operation(&mut self, op: OpId, run: u64, outcome: Outcome) {
        self.take_outcome(&outcome);
        self.history.complete(op, self.now, run, outcome);
        self.see(&Seen::Returned { op });
    }

    fn complete(&mut self, op: OpId, run: u64, outcome: Outcome) {
        self.history.complete(op, self.now, run, outcome);
        self.see(&Seen::Returned { op });
        let record = self.history.record(op);
        let client = record.client;
        self.clients[client].lock.learn(&record.query, &record.outcome);
        if let Some(account) = &mut self.clients[client].account {
            account.learn(op, &record.query, &record.outcome);
        }
        if let Outcome::Rejected(_) = &record.outcome {
            // A refusal through the log also shows that the cluster works.
            self.liveness.answered(self.now, self.requests.steps.contains_key(&op));
        }
        if let Outcome::Answered(answer) = &record.outcome {
            let revision = answer.header.revision;
            self.liveness.answered(self.now, is_write(&record.query));
            // This also holds for a serializable read, because its revision existed.
            self.history.raise_floor(revision);
        } else {
            self.counts.unknown += 1;
        }
        self.clients[client].waits_for = None;
        let pause = self.clients[client].think(&self.swarm.work);
        self.after(pause, Event::NextRequest { client });
    }
}

/// Copies an answer, so that the history does not keep a member's memory alive.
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
        }
    }
}

fn copy<const FIELD: u8>(pairs: &mut Pairs<FIELD>) {
    *pairs = pairs.iter().map(Bytes::copy_from_slice).collect();
}

fn copy_one(prev: &mut Option<Bytes>) {
    *prev = prev.as_deref().map(Bytes::copy_from_slice);
}
