//! How a simulated etcd serves clients: by proposals, read indexes, and questions about leases.
//!
//! The etcd serves the requests that involve other members. It declines the rest as if it were overloaded,
//! and the client moves on. It checks no permission for reads, and its tokens never expire.
//!
//! Worked example: a client renews a lease at the etcd m0. m0 asks its leader m3, a member of Holdfast, and
//! passes the answer on.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_core::api::auth::{AuthOp, AuthQuery, AuthReply, Secret};
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Answer, AnswerBody, Header, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Op, TxnOp};
use holdfast_core::id::{Index, LeaseId, MemberId, RequestId, Revision, Term};
use holdfast_core::message::{LeaseAnswer, LeaseAsk, LeaseOutcome};
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;
use holdfast_etcd_peer::raftpb::Entry;
use holdfast_member::auth::Credential;
use holdfast_member::auth::vault::{Done, InlineVault, Vault, Work};
use serde_json::json;

use super::links::Packet;
use super::raft::{PROP, READ_INDEX};
use super::replay::whole_token;
use super::{TakeOver, Verdict, World};
use crate::clients::history::OpId;
use crate::clients::wire::protobuf::Writer;
use crate::clients::wire::request;
use crate::cluster::start::id_of_urls;
use crate::config::{member_id, place_of};
use crate::laws::Seen;
use crate::model;

const DECLINED: Rejection = Rejection::TooManyRequests;

/// A field of an `InternalRaftRequest`: its number and its bytes.
type Request = (u32, Vec<u8>);

/// An open request of an etcd.
pub(super) enum Waiter {
    Write(OpId),
    Read(OpId),
    /// A client waits for the leader's answer about a lease. Holds the revision at the time of the
    /// request.
    Lease(OpId, Revision),
    /// A peer's request about a lease waits until a quorum has confirmed this leader.
    Peer(usize, LeaseAsk),
}

impl TakeOver {
    pub(super) fn serve(&mut self, op: OpId, by: &Credential) -> Verdict {
        let record = self.world.cx.history().record(op);
        let (member, query) = (record.member, record.query.clone());
        let raft = &self.etcds[&member].raft;
        let leader = place_of(MemberId(raft.leader)).filter(|_| self.world.cx.model().is_mixed());
        let Some(leader) = leader.filter(|_| self.is_awake(member) && raft.is_voter()) else {
            self.answer(op, Err(DECLINED));
            return Ok(());
        };
        let user = match by {
            Credential::Token(token) => self
                .replay
                .tokens
                .get(token.0.as_bytes())
                .ok_or("etcd does not know a token")?
                .clone(),
            _ => String::new(),
        };
        let revision = self.replay.step(raft.applied).revision;
        match &query {
            Query::Range(_) => self.confirm(member, Waiter::Read(op))?,
            Query::Txn(txn) if txn.is_read_only() => self.confirm(member, Waiter::Read(op))?,
            &Query::LeaseKeepAlive { id } | &Query::LeaseTimeToLive { id, .. } => {
                let (number, renew) = (self.number(), query == Query::LeaseKeepAlive { id });
                self.etcd(member).waiters.insert(number, Waiter::Lease(op, revision));
                self.send(
                    member,
                    leader,
                    Packet::LeaseAsk(LeaseAsk { number, id, renew, term: Default::default() }),
                );
            }
            _ => match self.request_of(query, op) {
                Ok(request) => {
                    let id = self.propose(member, &user, request)?;
                    self.etcd(member).waiters.insert(id, Waiter::Write(op));
                    let id = RequestId { sequence: id, ..RequestId::default() };
                    self.world.cx.verifier.requests_mut().ops.insert(id, op);
                }
                Err(rejection) => self.answer(op, Err(rejection)),
            },
        }
        self.advance(member)
    }

    /// Takes a request of the operator, who reads no answers.
    pub(super) fn ask_etcd(&mut self, member: usize, query: Query) -> Verdict {
        let number = self.number();
        let raft = &mut self.etcd(member).raft;
        match query {
            Query::MoveLeader { to } => raft.hand_over(to.0),
            Query::Write(Write::MemberAdd { peer_urls, is_learner }) => {
                let new = place_of(id_of_urls(&peer_urls)).expect("the URL names a member");
                raft.ask(PROP, addition(number, new, is_learner))?;
            }
            Query::Write(Write::MemberChange(asked)) => raft.ask(PROP, change(number, &asked))?,
            Query::Write(Write::Alarm(_)) => {
                self.propose(member, "root", (10, request::untagged(&query).0))?;
            }
            _ => {}
        }
        self.advance(member)
    }

    /// Returns the id of the request.
    pub(super) fn propose(
        &mut self,
        member: usize,
        user: &str,
        request: Request,
    ) -> Result<u64, String> {
        let id = member_id(member).0 << 48 | self.number();
        let tables = &self.replay.at(self.etcds[&member].raft.applied).tables;
        let (mut header, mut all) = (Writer::default(), Writer::default());
        header.int(1, id as i64);
        if tables.auth_enabled && !user.is_empty() {
            header.bytes(2, user.as_bytes()).int(3, tables.auth_revision as i64);
        }
        let mut fields = [request, (100, header.0)];
        fields.sort();
        for (number, bytes) in fields {
            all.present_bytes(number, &bytes);
        }
        self.etcd(member).raft.ask(PROP, Entry { data: all.0.into(), ..Entry::default() })?;
        Ok(id)
    }

    /// Asks for a read index.
    pub(super) fn confirm(&mut self, member: usize, waiter: Waiter) -> Verdict {
        let id = member_id(member).0 << 48 | self.number();
        let etcd = self.etcd(member);
        etcd.waiters.insert(id, waiter);
        etcd.raft
            .ask(READ_INDEX, Entry { data: id.to_be_bytes().to_vec().into(), ..Entry::default() })
    }

    /// Answers a request after the member has applied the request's entry, or its read index.
    pub(super) fn finish_request(&mut self, member: usize, id: u64) {
        let applied = self.etcd(member).raft.applied;
        match self.etcd(member).waiters.remove(&id) {
            Some(Waiter::Write(op)) => {
                let mut verdict = self.replay.step(applied).verdict.clone();
                if let Ok((_, AnswerBody::Auth(AuthReply::Authenticated { token, .. }))) =
                    &mut verdict
                {
                    *token = whole_token(token, applied);
                }
                // A failed revocation is reported as declined: if it has no user, its translation
                // for Holdfast fails with another error than etcd's.
                if verdict.is_err()
                    && matches!(self.replay.step(applied).op, Op::LeaseRevoke { .. })
                {
                    verdict = Err(DECLINED);
                }
                self.world.cx.see(&Seen::Replied { op });
                self.answer(op, verdict);
            }
            Some(Waiter::Read(op)) => self.answer(op, self.read(op, applied)),
            Some(Waiter::Peer(peer, ask)) => {
                let answer = LeaseAnswer { number: ask.number, outcome: self.lease(member, &ask) };
                self.send(member, peer, Packet::LeaseAnswer(answer));
            }
            Some(Waiter::Lease(..)) | None => {}
        }
    }

    pub(super) fn lease_answered(&mut self, member: usize, answer: &LeaseAnswer) {
        let Some(Waiter::Lease(op, revision)) = self.etcd(member).waiters.remove(&answer.number)
        else {
            return;
        };
        let (ttl, granted) = match answer.outcome {
            LeaseOutcome::Alive { ttl, granted, .. } => (ttl, granted),
            LeaseOutcome::Missing => (-1, 0),
            LeaseOutcome::NotLeader => return self.answer(op, Err(DECLINED)),
        };
        let body = match self.world.cx.history().record(op).query {
            Query::LeaseKeepAlive { id } => AnswerBody::LeaseKeepAlive { id, ttl: ttl.max(0) },
            Query::LeaseTimeToLive { id, .. } => {
                AnswerBody::LeaseTimeToLive { id, ttl, granted, keys: Default::default() }
            }
            _ => unreachable!("only these requests ask about a lease"),
        };
        self.answer(op, Ok((revision, body)));
    }

    fn lease(&mut self, member: usize, ask: &LeaseAsk) -> LeaseOutcome {
        let now = self.clock(member);
        let etcd = self.etcds.get_mut(&member).expect("it is an etcd");
        let (end, granted) = match (etcd.is_primary(), etcd.leases.get_mut(&ask.id.0)) {
            (true, None) => return LeaseOutcome::Missing,
            (true, Some((end, ttl))) if *end > now => (end, *ttl),
            _ => return LeaseOutcome::NotLeader,
        };
        if ask.renew {
            *end = now + Duration::from_secs(granted as u64);
            let fact = Fact::LeaseRenewed { id: ask.id, ttl: granted };
            self.world.cx.see(&Seen::Fact { member, fact: &fact });
        }
        // A real etcd does not report its applied index. The real server waits for a read index instead.
        let applied = Index(etcd.raft.applied);
        LeaseOutcome::Alive { ttl: end.since(now).as_secs() as i64, granted, applied }
    }

    fn read(&self, op: OpId, applied: u64) -> model::Verdict {
        let (model, revision) = (&self.replay.model, self.replay.step(applied).revision);
        let is_newest = |op: &TxnOp| matches!(op, TxnOp::Range(range) if range.revision == 0);
        let body = match &self.world.cx.history().record(op).query {
            Query::Range(range) if range.revision == 0 => {
                AnswerBody::Range(model.range(revision, range))
            }
            Query::Txn(txn) if txn.success.iter().chain(&txn.failure).all(is_newest) => {
                AnswerBody::Txn(model.read_txn(revision, txn))
            }
            _ => return Err(DECLINED),
        };
        Ok((revision, body))
    }

    fn answer(&mut self, op: OpId, verdict: model::Verdict) {
        if verdict.is_ok() {
            self.count("T:answers-of-etcd");
        }
        let World { traffic, cluster, cx, .. } = &mut self.world;
        let member = cx.history().record(op).member;
        let term = Term(self.etcds[&member].raft.term);
        let answered =
            verdict.map(|(revision, body)| Answer { header: Header { revision, term }, body });
        traffic.send_answer(&cluster[member], op, answered, cx);
    }

    fn request_of(&self, mut query: Query, op: OpId) -> Result<Request, Rejection> {
        let number = match &mut query {
            Query::Write(Write::Put(_)) => 4,
            Query::Write(Write::DeleteRange(_)) => 5,
            Query::Txn(_) => 6,
            Query::Write(Write::Compact { .. }) => 7,
            Query::Write(Write::LeaseGrant { id, .. }) => {
                *id = if id.0 == 0 { LeaseId(1 << 40 | op.0 as i64) } else { *id };
                8
            }
            Query::Write(Write::LeaseRevoke { .. }) => 9,
            Query::Auth(AuthQuery::Op(op)) => number_of(op).ok_or(DECLINED)?,
            Query::Auth(query) => return self.request_with_password(query, op),
            _ => return Err(DECLINED),
        };
        // etcd logs the unknown fields of a request, too.
        let is_tagged = op.0.is_multiple_of(4);
        Ok((
            number,
            if is_tagged { request::message(&query, op) } else { request::untagged(&query).0 },
        ))
    }

    fn request_with_password(&self, query: &AuthQuery, op: OpId) -> Result<Request, Rejection> {
        let hashed = |password| STANDARD.encode(hash(password).0);
        let (number, name, field, text) = match query {
            AuthQuery::UserAdd { name, password } => (1100, name, 4, hashed(password)),
            AuthQuery::UserChangePassword { name, password } => (1103, name, 3, hashed(password)),
            _ if !self.replay.model.users().enabled() => return Err(Rejection::AuthNotEnabled),
            AuthQuery::Authenticate { name, password }
                if self.replay.model.users().all_users().any(|(known, _)| known == name)
                    && is_right(password, &self.replay.passwords[name]) =>
            {
                (1012, name, 3, format!("{:x<16}", op.0))
            }
            _ => return Err(Rejection::AuthFailed),
        };
        Ok((
            number,
            Writer::default().bytes(1, name.as_bytes()).bytes(field, text.as_bytes()).0.clone(),
        ))
    }
}

fn hash(password: &Secret) -> Secret {
    match compute(Work::Hash { password: password.clone(), cost: 4, salt: [7; 16] }) {
        Done::Hashed(hash) => hash,
        other => unreachable!("{other:?} is no hash"),
    }
}

fn is_right(password: &Secret, hash: &Secret) -> bool {
    matches!(
        compute(Work::Verify { password: password.clone(), hash: hash.clone() }),
        Done::Verified(true)
    )
}

/// Both kinds of members use the simulator's stand-in for bcrypt.
fn compute(work: Work) -> Done {
    let (mut vault, mut done) = (InlineVault::new(0), Vec::new());
    vault.submit(Instant(0), 0, work);
    vault.reap(Instant::NEVER, &mut done);
    done.remove(0).1
}

fn number_of(op: &AuthOp) -> Option<u32> {
    Some(match op {
        AuthOp::Enable => 1000,
        AuthOp::Disable => 1011,
        AuthOp::UserDelete { .. } => 1101,
        AuthOp::UserGrantRole { .. } => 1104,
        AuthOp::UserRevokeRole { .. } => 1105,
        AuthOp::RoleAdd { .. } => 1200,
        AuthOp::RoleDelete { .. } => 1201,
        AuthOp::RoleGrantPermission { .. } => 1203,
        AuthOp::RoleRevokePermission { .. } => 1204,
        _ => return None,
    })
}

pub(super) fn urls(member: usize) -> Vec<String> {
    vec![format!("http://m{member}:2380")]
}

pub(super) fn addition(request: u64, member: usize, is_learner: bool) -> Entry {
    let (id, peer_urls) = (member_id(member), urls(member));
    change(request, &MemberChange::Add { id, peer_urls, is_learner, learners_max: 1 })
}

fn change(request: u64, change: &MemberChange) -> Entry {
    let id = change.id().0;
    let (kind, context) = match change {
        MemberChange::Add { peer_urls, is_learner, .. } => {
            let context = json!({ "id": id, "peerURLs": peer_urls, "isLearner": is_learner });
            (if *is_learner { 3 } else { 0 }, context.to_string())
        }
        MemberChange::Promote { .. } => {
            (0, json!({ "id": id, "peerURLs": null, "isPromote": true }).to_string())
        }
        MemberChange::Update { peer_urls, .. } => {
            (2, json!({ "id": id, "peerURLs": peer_urls }).to_string())
        }
        _ => (1, String::new()),
    };
    let mut out = Writer::default();
    out.int(1, request as i64).int(2, kind).int(3, id as i64).bytes(4, context.as_bytes());
    Entry { kind: 1, data: out.0.into(), ..Entry::default() }
}
