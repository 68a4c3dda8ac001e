//! Answers the requests of etcds at the peer URLs.
//!
//! Laws:
//!  1. A hash is answered only if it was found equal to an etcd's. One wrong hash, even of a learner,
//!     would stop all writes of the cluster. etcd's check skips a member that answers with an error.
//!  2. Status 404 for a lease means that the lease is gone. So no other failure has that status.
//!  3. Status 410 stops an etcd permanently. Only a voter answers with it, also after the switch to
//!     Holdfast's own log. A member that was started with `--force-new-cluster` does not, because
//!     the etcds that it has left may still serve.
//!  4. Each answer names a release. etcd would throw away all bytes of a stream without one.
//!  5. The HTTP endpoints for leases, hashes and promotions are only for members. etcd names no
//!     sender there, so a caller without an id is answered as long as any member may be an etcd.
//!     The driver checks Raft's messages.
//!
//! Worked example: e3 was removed while it was down. It starts, asks for a stream, gets 410, and ends.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{iter, unfold};
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::status::Role;
use holdfast_core::fencing::marker::History;
use holdfast_core::id::{LeaseId, MemberId};
use holdfast_core::machine;
use holdfast_core::store::Cause;
use holdfast_core::takeover::{self, Mixed};
use holdfast_etcd_peer::raftpb::{self, MESSAGE_BYTES_MAX};
use holdfast_etcd_peer::steps::Program;
use holdfast_etcd_peer::stream::Kind;
use holdfast_http::body::Body;
use holdfast_http::client::collect;
use holdfast_http::takeover::EtcdVisit;
use holdfast_member::auth::{Credential, Token};
use holdfast_net::proto::etcdserverpb as pb;
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::body::Incoming;
use prost::Message;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::calls::{LINEARIZABLE, TimeAnswer, TimeQuestion};
use super::client::{
    self, CLUSTER_ID, FROM, HOLDFAST, PEER_URLS, RELEASE, SILENCE, TO, broken, hex, within,
};
use super::link::Link;
use super::{Takeover, snapshots};

/// The limit on open connections from etcds. Each further one gets one answer, within 5 s.
const VISITS_MAX: usize = 256;

/// A connection for lease requests stays open only below this total, which leaves room for Raft.
const LEASE_VISITS_MAX: usize = 128;

/// A connection is closed after one or two such periods without use.
const IDLE: Duration = Duration::from_secs(100);

/// The HTTP endpoints that anybody may read.
const OPEN: [&str; 2] = ["/version", LINEARIZABLE];

const LOST_STATE: &str = "this member's state is damaged, and a mixed cluster repairs nothing: remove the \
    member, and add a new learner with an empty data directory";

type Refusal = (StatusCode, String);
type Page = Result<(StatusCode, Body), Refusal>;

/// One connection at a peer URL.
pub(crate) struct Visit<'a> {
    takeover: Rc<Takeover>,
    identified: &'a dyn Fn(),
    place: OnceCell<Rc<()>>,
    is_answering: Cell<bool>,
    was_used: Rc<Cell<bool>>,
}

impl EtcdVisit for Visit<'_> {
    fn stays_open(&self) -> bool {
        self.place.get().is_some()
    }

    fn abandoned(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            loop {
                sleep(IDLE).await;
                if !self.was_used.take() && !self.is_answering.get() {
                    return;
                }
            }
        })
    }

    fn takes(&self, request: &Request<Incoming>) -> bool {
        let path = request.uri().path();
        let starts = ["/raft", "/leases", "/members/", "/version", LINEARIZABLE];
        let has_lost_state =
            !self.takeover.is_mixed.get() && self.takeover.known.borrow().members.is_empty();
        if has_lost_state && check_cluster(&self.takeover, request.headers()).is_ok() {
            self.takeover.warn(MemberId(hex(request.headers(), FROM).unwrap_or(0)), LOST_STATE);
        }
        match self.takeover.is_mixed.get() {
            true => path != "/raft/probing" && starts.iter().any(|start| path.starts_with(start)),
            false => {
                path.starts_with("/raft/stream/")
                    && takeover::switched_at(&self.takeover.state()).is_some()
            }
        }
    }

    fn answer<'a>(
        &'a self,
        request: Request<Incoming>,
        members: &'a dyn Fn() -> String,
    ) -> LocalBoxFuture<'a, Response<Body>> {
        Box::pin(async move {
            self.is_answering.set(true);
            let page = self.page(request, members).await;
            self.is_answering.set(false);
            self.was_used.set(true);
            let (status, body) =
                page.unwrap_or_else(|(status, why)| (status, Body::whole((why + "\n").into())));
            let head = Response::builder()
                .status(status)
                .header(CLUSTER_ID, format!("{:x}", self.takeover.config.boot.cluster.0))
                .header(RELEASE, self.takeover.release().to_string())
                .header(HOLDFAST, "1");
            head.body(body).expect("the headers are numbers")
        })
    }
}

impl<'a> Visit<'a> {
    pub(crate) fn new(takeover: Rc<Takeover>, identified: &'a dyn Fn()) -> Visit<'a> {
        Visit {
            takeover,
            identified,
            place: OnceCell::new(),
            is_answering: Cell::new(false),
            was_used: Rc::default(),
        }
    }

    async fn page(&self, request: Request<Incoming>, members: impl Fn() -> String) -> Page {
        let ((head, body), takeover) = (request.into_parts(), &self.takeover);
        let small = async |body| read(body, 64 << 10, SILENCE).await.map_err(bad);
        let text = match (head.method.as_str(), head.uri.path()) {
            (method, path) if path.starts_with("/raft") => {
                return self.raft(method, path, &head.headers, body).await;
            }
            (_, path) if !OPEN.contains(&path) && !is_member(takeover, &head.headers) => {
                return Err((StatusCode::FORBIDDEN, "this page is only for members".into()));
            }
            ("POST", path @ ("/leases" | "/leases/internal")) => {
                let answer = lease(takeover, path == "/leases", small(body).await?).await?;
                // etcd sends no cluster id here. An existing lease id shows that the caller knows
                // this cluster.
                self.identify(LEASE_VISITS_MAX);
                return Ok((StatusCode::OK, Body::whole(answer.into())));
            }
            ("GET", "/version") => {
                let cluster =
                    machine::cluster_version(&takeover.state()).map(|version| version.to_string());
                let (server, cluster) =
                    (takeover.release().to_string(), cluster.as_deref().unwrap_or("not_decided"));
                json!({ "etcdserver": server, "etcdcluster": cluster, "storage": cluster })
                    .to_string()
            }
            ("GET", LINEARIZABLE) => {
                let state = takeover.current_state().await.map_err(unavailable)?;
                Mixed::of(&state).is_some_and(|mixed| mixed.downgrade.is_some()).to_string()
            }
            ("GET", "/members/hashkv") => hash(takeover, &head.headers, &small(body).await?)?,
            ("POST", path) if path.starts_with("/members/promote/") => {
                promote(takeover, &path["/members/promote/".len()..], &head.headers).await?;
                members()
            }
            _ => return Err((StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed".into())),
        };
        Ok((StatusCode::OK, Body::whole(text.into())))
    }

    async fn raft(&self, method: &str, path: &str, headers: &HeaderMap, body: Incoming) -> Page {
        let takeover = &self.takeover;
        check_cluster(takeover, headers)?;
        let from = MemberId(hex(headers, FROM).ok_or_else(|| bad("invalid from"))?);
        let release = client::release(headers).inspect_err(|why| takeover.warn(from, &why.text));
        let release = release
            .map_err(|_| (StatusCode::PRECONDITION_FAILED, "incompatible version".into()))?;
        let link = sender(takeover, from, headers)?;
        self.identify(VISITS_MAX);
        let stream = [Kind::Messages, Kind::Appends]
            .into_iter()
            .find(|kind| path == format!("/raft/stream/{}/{:x}", kind.name(), from.0));
        match (method, path, stream) {
            ("GET", _, Some(kind)) if hex(headers, TO) == Some(takeover.own().0) => {
                return Ok((StatusCode::OK, self.stream(&link, kind)));
            }
            ("GET", _, Some(_)) => {
                return Err((StatusCode::PRECONDITION_FAILED, "to field mismatch".into()));
            }
            ("POST", "/raft", _) => {
                let bytes = read(body, MESSAGE_BYTES_MAX, SILENCE * 6).await;
                takeover.receive(bytes.and_then(raftpb::Message::read).map_err(bad)?, release);
            }
            ("POST", "/raft/snapshot", _) => {
                snapshots::receive(takeover, from, release, body).await.map_err(unavailable)?
            }
            _ => return Err(bad("invalid path")),
        }
        Ok((StatusCode::NO_CONTENT, Body::whole(Bytes::new())))
    }

    fn stream(&self, link: &Link, kind: Kind) -> Body {
        let writes = unfold(
            (link.open_stream(kind), self.was_used.clone()),
            move |(outbox, was_used)| async move {
                was_used.set(true);
                Some((outbox.next_write(kind).await?, (outbox, was_used)))
            },
        );
        Body::talk(iter([kind.sign_of_life()]).chain(writes))
    }

    fn identify(&self, visits_max: usize) {
        let visits = &self.takeover.visits;
        if Rc::strong_count(visits) <= visits_max && self.place.set(visits.clone()).is_ok() {
            (self.identified)();
        }
    }
}

fn check_cluster(takeover: &Takeover, headers: &HeaderMap) -> Result<(), Refusal> {
    match hex(headers, CLUSTER_ID) == Some(takeover.config.boot.cluster.0) {
        true => Ok(()),
        false => Err((StatusCode::PRECONDITION_FAILED, "cluster ID mismatch".into())),
    }
}

/// Whether the caller counts as a member. A caller that sends no member id counts as one as long as
/// any peer may be an etcd (law 5).
fn is_member(takeover: &Takeover, headers: &HeaderMap) -> bool {
    let members = &takeover.known.borrow().members;
    match headers.contains_key(FROM) {
        true => hex(headers, FROM).is_some_and(|from| members.contains_key(&MemberId(from))),
        false => members.keys().any(|id| *id != takeover.own() && takeover.may_be_etcd(*id)),
    }
}

/// The link to the etcd that has made a request.
fn sender(
    takeover: &Rc<Takeover>,
    from: MemberId,
    headers: &HeaderMap,
) -> Result<Rc<Link>, Refusal> {
    let known = takeover.known.borrow();
    let is_voter = known.voters().any(|voter| voter.id == takeover.own());
    if known.removed.contains(&from) && is_voter && known.history() == History::default() {
        return Err((StatusCode::GONE, "removed member".into()));
    }
    let link = takeover.link(from).filter(|_| !headers.contains_key(HOLDFAST));
    let link = link.ok_or((StatusCode::NOT_FOUND, "error sender not found".into()))?;
    link.program.set(Some(Program::Etcd));
    if let Some(Ok(urls)) = headers.get(PEER_URLS).map(|urls| urls.to_str()) {
        link.client.told.replace(urls.split(',').take(16).map(str::to_owned).collect());
    }
    Ok(link)
}

/// Serves a hash only if it was found equal to an etcd's (law 1).
fn hash(takeover: &Takeover, headers: &HeaderMap, body: &[u8]) -> Result<String, Refusal> {
    check_cluster(takeover, headers)?;
    let asked = serde_json::from_slice::<Value>(body).map_err(bad)?["revision"].as_i64();
    let found =
        takeover.verified.borrow().iter().find(|one| Some(one.revision.0) == asked).copied();
    let found = found.ok_or_else(|| {
        unavailable("this member of Holdfast has not compared that revision with an etcd")
    })?;
    let (revision, compacted) = (found.revision.0, found.compacted.0);
    let page = json!({
        "header": { "revision": revision },
        "hash": found.hash,
        "compact_revision": compacted,
        "hash_revision": revision,
    });
    Ok(page.to_string())
}

async fn lease(takeover: &Takeover, renews: bool, body: Bytes) -> Result<Vec<u8>, Refusal> {
    let query = match renews {
        true => Query::LeaseKeepAlive {
            id: LeaseId(pb::LeaseKeepAliveRequest::decode(body).map_err(bad)?.id),
        },
        false => {
            let asked = TimeQuestion::decode(body).map_err(bad)?.inner;
            Query::LeaseTimeToLive { id: LeaseId(asked.id), keys: asked.keys }
        }
    };
    if takeover.role() != Role::Leader {
        return Err(bad("not a primary lessor"));
    }
    let header = Some(pb::ResponseHeader::default());
    match takeover.query(Credential::System, query).await.map_err(unavailable)?.body {
        AnswerBody::LeaseKeepAlive { id, ttl: ttl @ 1.. } => {
            Ok(pb::LeaseKeepAliveResponse { header, id: id.0, ttl }.encode_to_vec())
        }
        AnswerBody::LeaseTimeToLive { id, ttl, granted: granted_ttl @ 1.., keys } => {
            let keys = keys.iter().map(Bytes::copy_from_slice).collect();
            Ok(TimeAnswer {
                inner: pb::LeaseTimeToLiveResponse { header, id: id.0, ttl, granted_ttl, keys },
            }
            .encode_to_vec())
        }
        _ => Err((StatusCode::NOT_FOUND, "lease not found".into())),
    }
}

async fn promote(takeover: &Takeover, id: &str, headers: &HeaderMap) -> Result<(), Refusal> {
    let change = MemberChange::Promote { id: MemberId(id.parse().map_err(bad)?) };
    if takeover.role() != Role::Leader {
        return Err(unavailable("etcdserver: not leader"));
    }
    let token = headers
        .get("authorization")
        .and_then(|token| token.to_str().ok())
        .filter(|token| !token.is_empty());
    let by = token.map_or(Credential::None, |token| {
        Credential::Token(Token(token.trim_start_matches("Bearer ").into()))
    });
    let promoted = takeover.query(by, Query::Write(Write::MemberChange(change))).await;
    // etcd recognises these refusals by their texts.
    promoted.map(drop).map_err(|why| match why {
        Rejection::MemberNotFound => (StatusCode::NOT_FOUND, "membership: ID not found".into()),
        Rejection::MemberNotLearner => (
            StatusCode::PRECONDITION_FAILED,
            "membership: can only promote a learner member".into(),
        ),
        Rejection::LearnerNotReady => (StatusCode::PRECONDITION_FAILED, why.to_string()),
        _ => unavailable(why),
    })
}

async fn read(body: Incoming, bytes_max: usize, patience: Duration) -> Result<Bytes, Cause> {
    within(patience, async { collect(body, bytes_max).await.map_err(broken) }).await
}

fn bad(why: impl ToString) -> Refusal {
    (StatusCode::BAD_REQUEST, why.to_string())
}

fn unavailable(why: impl ToString) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}
