//! The commands of the scripts about leases:
//!
//! ```text
//! lead | follow          n1 leads, or n2 does
//! grant ID TTL           an entry that grants a lease is applied
//! revoked ID             an entry that revokes a lease is applied
//! wait SECONDS           time passes
//! renew NAME ID          client NAME of n1 renews a lease
//! ttl NAME ID            client NAME asks for its remaining time
//! peer renew ID          n2 asks n1 to renew a lease
//! indexed                the read index of all questions is applied
//! answer N alive TTL | missing | refused      the leader answers the Nth question from n1
//! expire                 proposes to revoke expired leases
//! ```
//!
//! Answers, messages and proposals are printed when they leave.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::applier::EntryResults;
use super::super::leases::{AnswerContext, LeaseQuestion, LeaseReply, Leases, WaitingQuestion};
use super::super::proposer::{IfLost, Proposer};
use super::super::requests::Requests;
use super::super::{IndexWaiter, NodeConfig, NodeContext};
use super::runner::Printed;
use super::{OWN, config, leader, request_id, show_entry, take_entries};
use crate::api::response::Body;
use crate::api::status::Role;
use crate::id::{Index, LeaseId, MemberId, Term};
use crate::machine::LeaseChange;
use crate::message::{LeaseAnswer, LeaseAsk, LeaseOutcome, Message};
use crate::node::output::{Effect, Output};
use crate::node::requests::by_sequence::OpenRequest;
use crate::raft::Raft;
use crate::raft::reads::Reads;
use crate::time::Instant;

struct World {
    config: NodeConfig,
    now: Instant,
    role: Role,
    leases: Leases,
    reads: Reads<IndexWaiter>,
    requests: Requests,
    proposer: Proposer,
    raft: Raft,
    clients: BTreeMap<u64, String>,
    /// The questions that n1 has sent to n2.
    sent: Vec<LeaseAsk>,
}

pub(super) fn script() -> impl FnMut(&str) -> Printed {
    let config = config();
    let mut world = World {
        now: Instant(0),
        role: Role::Follower,
        leases: Leases::new(&config),
        reads: Reads::new(OWN, config.incarnation, Duration::from_secs(1)),
        requests: Requests::new(&config),
        proposer: Proposer::new(&config),
        raft: leader(1),
        clients: BTreeMap::new(),
        sent: Vec::new(),
        config,
    };
    move |line| world.run(line)
}

impl World {
    fn run(&mut self, line: &str) -> Printed {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |at: usize| -> Result<i64, String> {
            let word = words.get(at).ok_or("a number is missing")?;
            word.parse().map_err(|error| format!("{word}: {error}"))
        };
        let mut out = Output::default();
        let limits = self.config.limits.clone();
        let leader = if self.role == Role::Leader { OWN } else { MemberId(2) };
        let node = NodeContext {
            now: self.now,
            limits: &limits,
            member: OWN,
            role: self.role,
            leader: Some(leader),
        };
        match words[0] {
            "lead" => {
                self.role = Role::Leader;
                self.leases.lessor.promote(self.now, Duration::ZERO, Vec::new());
            }
            "follow" => {
                self.role = Role::Follower;
                self.leases.lessor.demote();
            }
            "grant" => {
                let (id, ttl, granted) = (LeaseId(number(1)?), number(2)?, Index(7));
                self.apply(LeaseChange::Granted { id, ttl, granted });
            }
            "revoked" => self.apply(LeaseChange::Revoked { id: LeaseId(number(1)?) }),
            "wait" => self.now = self.now + Duration::from_secs(number(1)? as u64),
            "renew" | "ttl" => {
                let question =
                    LeaseQuestion { lease: LeaseId(number(2)?), renew: words[0] == "renew" };
                self.ask(node, words[1], question, &mut out);
            }
            "peer" => {
                let ask =
                    LeaseAsk { number: 9, id: LeaseId(number(2)?), renew: true, term: Term(0) };
                match WaitingQuestion::of_peer(&node, MemberId(2), ask) {
                    Ok(question) => self.reads.join(IndexWaiter::Lease(question)),
                    Err(refusal) => out.send(MemberId(2), Message::LeaseAnswer(refusal)),
                }
            }
            "indexed" => self.finish_reads(node, &mut out),
            "answer" => {
                let ask = self.sent.get(number(1)? as usize - 1).ok_or("not asked")?;
                let outcome = match words[2] {
                    "alive" => {
                        let ttl = number(3)?;
                        LeaseOutcome::Alive { ttl, granted: ttl, applied: Index(0) }
                    }
                    "missing" => LeaseOutcome::Missing,
                    _ => LeaseOutcome::NotLeader,
                };
                self.leases.take_peer_answer(LeaseAnswer { number: ask.number, outcome });
            }
            "expire" => self.leases.expire(&node, Default::default(), &mut self.proposer, &mut out),
            verb => return Err(format!("`{verb}` is no command")),
        }
        let node = NodeContext { now: self.now, role: self.role, ..node };
        let concluded = self.leases.take_concluded(self.role);
        self.answer(concluded, node, &mut out);
        Ok(self.printed(out))
    }

    fn ask(
        &mut self,
        node: NodeContext<'_>,
        client: &str,
        question: LeaseQuestion,
        out: &mut Output,
    ) {
        let sequence = self.clients.len() as u64 + 1;
        self.clients.insert(sequence, client.to_owned());
        let deadline = self.now + node.limits.request_timeout;
        self.requests.add(sequence, OpenRequest { deadline, is_proposal: false });
        self.leases.take_question(&node, request_id(sequence), question, &mut self.reads);
        self.leases.send_questions(&node, Term(0), &mut self.reads, out);
    }

    fn finish_reads(&mut self, node: NodeContext<'_>, out: &mut Output) {
        while let Some(context) = self.reads.ask(self.now) {
            self.reads.answered(&context, Index(0));
        }
        let work = self.reads.take_ready(Index(0)).into_iter().filter_map(|reader| match reader {
            IndexWaiter::Lease(work) => Some(work),
            _ => None,
        });
        self.answer(work.collect(), node, out);
    }

    fn answer(&mut self, work: Vec<WaitingQuestion>, node: NodeContext<'_>, out: &mut Output) {
        let requests = &self.requests;
        let mut context = AnswerContext { node, applied: Index(0), requests, out };
        work.into_iter().for_each(|work| self.leases.answer(work, &mut context));
    }

    fn apply(&mut self, change: LeaseChange) {
        let mut results = EntryResults { leases: vec![change], ..EntryResults::default() };
        if let LeaseChange::Revoked { id } = change {
            results.concluded_leases.push(id);
        }
        self.leases.entry_applied(self.now, &mut results);
    }

    fn printed(&mut self, out: Output) -> Vec<String> {
        let mut printed = Vec::new();
        for effect in out.effects {
            match effect {
                Effect::Send { to, message: Message::LeaseAsk(ask) } => {
                    self.sent.push(ask);
                    let what = if ask.renew { "renew" } else { "tell the time of" };
                    printed.push(format!("n1 → {to}: {what} lease {}", ask.id));
                }
                Effect::Send { to, message: Message::LeaseAnswer(answer) } => {
                    printed.push(format!("n1 → {to}: {:?}", answer.outcome));
                }
                other => printed.push(format!("{other:?}")),
            }
        }
        for LeaseReply { request, body } in self.leases.take_replies() {
            let client = &self.clients[&request.sequence];
            printed.push(match body {
                Body::LeaseKeepAlive { ttl: 0 } => format!("{client}: no such lease"),
                Body::LeaseKeepAlive { ttl } => format!("{client}: renewed for {ttl} s"),
                Body::LeaseTimeToLive { ttl: -1, .. } => format!("{client}: no such lease"),
                Body::LeaseTimeToLive { ttl, granted, .. } => {
                    format!("{client}: {ttl} of {granted} s are left")
                }
                other => format!("{client}: {other:?}"),
            });
        }
        let limits = &self.config.limits;
        while self.proposer.propose_next(None, IfLost::GiveUp, limits, &mut self.raft).is_some() {}
        printed.extend(take_entries(&mut self.raft).iter().map(show_entry));
        printed
    }
}
