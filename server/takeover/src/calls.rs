//! Sends the core's messages to an etcd. Questions about leases and hashes become HTTP requests.
//!
//! Laws:
//!  1. A question that the core repeats is not sent while its first request is under way.
//!  2. A promotion is proposed only if the learner answers a linearizable read. etcd's leader checks a
//!     learner only for its own API, and takes any proposal.
//!
//! Worked example: a client renews lease 7 here, and an etcd leads. `POST /leases` returns 404, so the core
//! hears that the lease is missing.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use holdfast_border::message::to_etcd;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{KeyRange, Op, RangeEnd};
use holdfast_core::entry::{EntryKind, codec};
use holdfast_core::id::{Index, MemberId, RequestId, Revision};
use holdfast_core::message::{
    ChangeRefused, HashAnswer, HashOutcome, LeaseAnswer, LeaseAsk, LeaseOutcome, Message, RaftKind,
    RaftMessage,
};
use holdfast_core::mvcc::hash::KvHash;
use holdfast_core::store::View;
use holdfast_http::client::whole;
use holdfast_member::driver::DriverInput;
use holdfast_net::proto::etcdserverpb as pb;
use http::{Method, StatusCode};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::task::spawn_local;

use super::Takeover;
use super::client::{SILENCE, success, within};
use super::link::Link;

/// The numbers of the questions that are under way to one etcd.
pub(super) type OpenCalls = RefCell<BTreeSet<u64>>;

const OPEN_CALLS_MAX: usize = 16_384;

/// The longest wait for a hash. etcd reads its whole database for one.
const HASH_PATIENCE: Duration = Duration::from_secs(600);

/// The page that a member answers after a linearizable read.
pub(super) const LINEARIZABLE: &str = "/downgrade/enabled";

/// The body of `/leases/internal`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TimeQuestion {
    #[prost(message, required, tag = "1")]
    pub inner: pb::LeaseTimeToLiveRequest,
}

/// The answer of `/leases/internal`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct TimeAnswer {
    #[prost(message, required, tag = "1")]
    pub inner: pb::LeaseTimeToLiveResponse,
}

pub(super) fn send(takeover: &Rc<Takeover>, link: &Rc<Link>, message: Message) {
    match message {
        Message::Raft(RaftMessage {
            kind: RaftKind::HeartbeatResponse | RaftKind::AppendResponse,
            ..
        }) if takeover.failed_snapshots.is_resting() => {}
        Message::Raft(message) => match (to_etcd(&message), promotion(&message)) {
            (Err(why), _) => takeover.warn(message.to, &why),
            (Ok(message), None) => link.send(message),
            (Ok(message), Some((RequestId { incarnation, sequence, .. }, learner))) => {
                ask(takeover, link, sequence, async move |takeover, link| {
                    let why = check_learner(takeover, learner)
                        .await
                        .map(|()| link.send(message))
                        .err()?;
                    Some(Message::ChangeRefused(ChangeRefused { sequence, incarnation, why }))
                });
            }
        },
        Message::LeaseAsk(question) => {
            ask(takeover, link, question.number, async move |takeover, link| {
                let outcome = within(SILENCE, lease(takeover, link, question))
                    .await
                    .unwrap_or(LeaseOutcome::NotLeader);
                Some(Message::LeaseAnswer(LeaseAnswer { number: question.number, outcome }))
            })
        }
        Message::HashAsk(question) if !has_key_since(&takeover.state(), question.revision) => {}
        Message::HashAsk(question) => {
            ask(takeover, link, question.number, async move |takeover, link| {
                let (outcome, revision) = hash(takeover, link, question.revision).await.ok()?;
                Some(Message::HashAnswer(HashAnswer { number: question.number, revision, outcome }))
            })
        }
        Message::Transfer(answer) => {
            drop(takeover.receiving.borrow().as_ref().map(|answers| answers.try_send(answer)))
        }
        Message::LeaseAnswer(_)
        | Message::HashAnswer(_)
        | Message::ChangeRefused(_)
        | Message::Space(_)
        | Message::Summary(_)
        | Message::Repair(_) => {}
    }
}

/// Asks in a task of its own, by law 1, and passes the answer to the core.
fn ask(
    takeover: &Rc<Takeover>,
    link: &Rc<Link>,
    number: u64,
    call: impl AsyncFnOnce(&Takeover, &Link) -> Option<Message> + 'static,
) {
    let mut open = link.calls.borrow_mut();
    if open.len() < OPEN_CALLS_MAX && open.insert(number) {
        let (takeover, link) = (takeover.clone(), link.clone());
        spawn_local(async move {
            let permit = tokio::time::timeout(SILENCE, link.call_connections.acquire()).await;
            if permit.is_ok()
                && let Some(message) = call(&takeover, &link).await
            {
                takeover.tell(DriverInput::Message { from: link.client.peer, message });
            }
            link.calls.borrow_mut().remove(&number);
        });
    }
}

/// The request and the learner, if a message proposes a promotion.
fn promotion(message: &RaftMessage) -> Option<(RequestId, MemberId)> {
    let entry = message
        .entries
        .first()
        .filter(|it| message.kind == RaftKind::Propose && it.kind != EntryKind::Normal)?;
    let command = codec::decode_change(&entry.data).ok()?;
    let Op::Member(MemberChange::Promote { id }) = command.op else { return None };
    Some((command.id, id))
}

/// Law 2.
async fn check_learner(takeover: &Takeover, learner: MemberId) -> Result<(), Rejection> {
    takeover.current_state().await.map_err(|_| Rejection::Timeout)?;
    if !takeover.known.borrow().members.get(&learner).ok_or(Rejection::MemberNotFound)?.is_learner {
        return Err(Rejection::MemberNotLearner);
    }
    let link = takeover.links.borrow().get(&learner).cloned().ok_or(Rejection::LearnerNotReady)?;
    let read = within(
        takeover.config.boot.limits.election_timeout * 2,
        link.client.get(takeover, LINEARIZABLE),
    );
    read.await.map(drop).map_err(|_| Rejection::LearnerNotReady)
}

async fn lease(
    takeover: &Takeover,
    link: &Link,
    question: LeaseAsk,
) -> Result<LeaseOutcome, String> {
    let id = question.id.0;
    let (path, body) = match question.renew {
        true => ("/leases", pb::LeaseKeepAliveRequest { id }.encode_to_vec()),
        false => (
            "/leases/internal",
            TimeQuestion { inner: pb::LeaseTimeToLiveRequest { id, keys: false } }.encode_to_vec(),
        ),
    };
    let answer = link.client.call(takeover, Method::POST, path, whole(body)).await?;
    // Another program at this URL may answer 404, too.
    if answer.status() == StatusCode::NOT_FOUND && answer.body().starts_with(b"lease not found") {
        return Ok(LeaseOutcome::Missing);
    }
    let body = success(answer)?;
    if question.renew {
        let ttl = pb::LeaseKeepAliveResponse::decode(body).map_err(|error| error.to_string())?.ttl;
        return Ok(LeaseOutcome::Alive { ttl, granted: ttl, applied: Index(0) });
    }
    let time = TimeAnswer::decode(body).map_err(|error| error.to_string())?.inner;
    // The lease's keys are read here, and etcd does not tell its applied index.
    takeover.current_state().await?;
    Ok(LeaseOutcome::Alive { ttl: time.ttl, granted: time.granted_ttl, applied: Index(0) })
}

/// An etcd's hash at a revision, or at its newest one for 0. Also returns the revision that was hashed.
pub(super) async fn hash(
    takeover: &Takeover,
    link: &Link,
    revision: Revision,
) -> Result<(HashOutcome, Revision), String> {
    let body = whole(json!({ "revision": revision.0 }).to_string());
    let answer =
        within(HASH_PATIENCE, link.client.call(takeover, Method::GET, "/members/hashkv", body))
            .await?;
    let page: Value = match success(answer) {
        Ok(body) => serde_json::from_slice(&body[..body.len().min(4096)])
            .map_err(|error| error.to_string())?,
        Err(why) if why.contains("future revision") => {
            return Ok((HashOutcome::Future, Revision(0)));
        }
        Err(why) if why.contains("has been compacted") => {
            return Ok((HashOutcome::Compacted, Revision(0)));
        }
        Err(why) => return Err(why),
    };
    // etcd leaves out a number that is zero.
    let number = |name| page[name].as_i64().unwrap_or(0);
    let (compacted, revision) =
        (Revision(number("compact_revision")), Revision(number("hash_revision")));
    Ok((HashOutcome::Hash(KvHash { hash: number("hash") as u32, compacted, revision }), revision))
}

/// Whether a key is known to live since a revision. Only then are all hashes of etcd at that revision
/// comparable with Holdfast's. etcd's hash takes a key for dead at a revision that has deleted it and
/// then put it. The search gives up after 10,000 keys.
pub(super) fn has_key_since(state: &dyn View, revision: Revision) -> bool {
    let all = KeyRange { start: Default::default(), end: RangeEnd::Open };
    let (mut is_found, mut rows) = (false, 0..10_000);
    state.scan(&all, &mut |_, row| {
        let is_first_change = row.modified.main == revision && row.modified.sub == 0;
        is_found = !row.is_tombstone() && (row.created < revision || is_first_change);
        if is_found || rows.next().is_none() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    is_found || rows.is_empty() && revision >= state.mark().revision && state.count(&all) > 0
}
