//! Sends the core's messages to an etcd. Questions about leases become HTTP requests.
//!
//! Laws:
//!  1. A question that the core repeats is not sent while its first request is under way.
//!  2. A promotion is proposed only if the learner answers a linearizable read. etcd's leader
//!     checks a learner's readiness only in its own API, and accepts any forwarded proposal.
//!
//! Worked example: a client renews lease 7 here, and an etcd leads. `POST /leases` returns 404, so the core
//! hears that the lease is missing.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::entry::{EntryKind, codec};
use holdfast_core::id::{Index, MemberId, RequestId};
use holdfast_core::message::{
    ChangeRefused, LeaseAnswer, LeaseAsk, LeaseOutcome, Message, RaftKind, RaftMessage,
};
use holdfast_core::node::input::Input;
use holdfast_core::store::Cause;
use holdfast_etcd_peer::invalid;
use holdfast_etcd_peer::message::to_etcd;
use holdfast_http::client::whole;
use holdfast_net::proto::etcdserverpb as pb;
use http::{Method, StatusCode};
use prost::Message as _;
use tokio::task::spawn_local;

use super::Takeover;
use super::client::{SILENCE, success, within};
use super::link::Link;

/// The ids of the lease requests that are in flight to one etcd.
pub(super) type OpenCalls = RefCell<BTreeSet<u64>>;

const OPEN_CALLS_MAX: usize = 16_384;

/// An HTTP endpoint that a member answers only after a linearizable read.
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
            (Err(why), _) => takeover.warn(message.to, &why.text),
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
        Message::Transfer(answer) => {
            drop(takeover.receiving.borrow().as_ref().map(|answers| answers.try_send(answer)))
        }
        Message::LeaseAnswer(_)
        | Message::HashAsk(_)
        | Message::HashAnswer(_)
        | Message::ChangeRefused(_)
        | Message::Space(_)
        | Message::Health(_)
        | Message::Distance(_)
        | Message::Summary(_)
        | Message::Repair(_) => {}
    }
}

/// Sends a lease request in its own task, unless it is already in flight (law 1). Passes the answer
/// to the core.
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
                takeover.tell(Input::Message { from: link.client.peer, message });
            }
            link.calls.borrow_mut().remove(&number);
        });
    }
}

/// The request id and the learner's id, if the message proposes a promotion.
fn promotion(message: &RaftMessage) -> Option<(RequestId, MemberId)> {
    let entry = message
        .entries
        .first()
        .filter(|it| message.kind == RaftKind::Propose && it.kind != EntryKind::Normal)?;
    let command = codec::decode_change(&entry.data).ok()?;
    let Op::Member(MemberChange::Promote { id }) = command.op else { return None };
    Some((command.id, id))
}

/// Checks that the learner answers a linearizable read before its promotion (law 2).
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
) -> Result<LeaseOutcome, Cause> {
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
        let ttl = pb::LeaseKeepAliveResponse::decode(body).map_err(invalid)?.ttl;
        return Ok(LeaseOutcome::Alive { ttl, granted: ttl, applied: Index(0) });
    }
    let time = TimeAnswer::decode(body).map_err(invalid)?.inner;
    // etcd does not report its applied index, and this member reads the lease's keys locally. So it
    // must catch up with the cluster first.
    takeover.current_state().await?;
    Ok(LeaseOutcome::Alive { ttl: time.ttl, granted: time.granted_ttl, applied: Index(0) })
}
