//! Makes HTTP requests to the peer URLs of one member, with the headers that etcd demands.
//!
//! Laws: (1) a request is never repeated, because a proposal would be applied twice; (2) all requests
//! go to one URL, until the link finds that it does not work.
//!
//! Worked example: two renewals follow each other within a second, and share one connection.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::id::MemberId;
use holdfast_core::store::{Cause, FaultKind};
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::invalid;
use holdfast_etcd_peer::raftpb::MESSAGE_BYTES_MAX;
use holdfast_http::client::{self as http1, Outgoing, collect, whole};
use holdfast_net::runtime::address::{address_of, place_of};
use holdfast_net::runtime::socket::host_of;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::Takeover;

pub const CLUSTER_ID: &str = "x-etcd-cluster-id";
pub(super) const RELEASE: &str = "x-server-version";
pub(super) const FROM: &str = "x-server-from";
pub(super) const TO: &str = "x-raft-to";
pub(super) const PEER_URLS: &str = "x-peerurls";
/// The header by which members of Holdfast recognise each other.
pub(super) const HOLDFAST: &str = "x-holdfast";

/// etcd gives up a connection after this time without a byte.
pub(super) const SILENCE: Duration = Duration::from_secs(5);

/// An idle connection is reused only within this time, well before etcd closes it.
const REUSE: Duration = Duration::from_secs(2);

pub fn hex(headers: &HeaderMap, name: &str) -> Option<u64> {
    u64::from_str_radix(headers.get(name)?.to_str().ok()?, 16).ok()
}

/// Reads etcd's release from its headers. Fails for a release that Holdfast cannot run beside.
pub(super) fn release(headers: &HeaderMap) -> Result<Release, Cause> {
    match headers.get(RELEASE).and_then(|value| Release::parse(value.to_str().ok()?)) {
        Some(release @ Release(3, 6 | 7, _)) => Ok(release),
        Some(other) => Err(FaultKind::Setting.because(format!(
            "the peer runs etcd {other}, and Holdfast works only beside 3.6 and 3.7"
        ))),
        None => Err(invalid("the peer names no release")),
    }
}

pub(super) fn broken(why: impl std::fmt::Display) -> Cause {
    FaultKind::Connection.because(why)
}

pub(super) async fn within<T>(
    patience: Duration,
    work: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    timeout(patience, work)
        .await
        .unwrap_or_else(|_| Err(broken(format!("no answer within {patience:?}"))))
}

/// The next bytes of a body. `None` at its end.
pub(super) async fn next_piece(
    body: &mut Incoming,
    patience: Duration,
) -> Result<Option<Bytes>, Cause> {
    let frame = within(patience, async { body.frame().await.transpose().map_err(broken) });
    Ok(frame.await?.map(|frame| frame.into_data().unwrap_or_default()))
}

pub(super) fn success(answer: Response<Bytes>) -> Result<Bytes, Cause> {
    match (answer.status(), answer.into_body()) {
        (StatusCode::OK | StatusCode::NO_CONTENT, body) => Ok(body),
        (status, body) => Err(invalid(format!(
            "{status}: {}",
            body[..body.len().min(200)].trim_ascii().escape_ascii()
        ))),
    }
}

/// An open connection. Dropping it closes it.
pub(super) struct Connection {
    http: http1::Client,
    host: String,
}

#[derive(Default)]
pub(super) struct Client {
    pub peer: MemberId,
    /// `listed` has the peer's URLs from the replicated state, and `told` those from its requests.
    pub listed: RefCell<Vec<String>>,
    pub told: RefCell<Vec<String>>,
    /// Whether requests omit the cluster's id. A member without a state would take a request with
    /// that id as coming from an etcd, and log a warning.
    pub omits_cluster: Cell<bool>,
    failures: Cell<usize>,
    idle: RefCell<Vec<(Instant, Connection)>>,
}

impl Client {
    pub(crate) fn new(peer: MemberId) -> Client {
        Client { peer, ..Client::default() }
    }

    /// Lets later requests go to the next URL.
    pub(crate) fn move_on(&self) {
        self.failures.set(self.failures.get() + 1);
        self.idle.take();
    }

    /// Returns the body of a GET request that the peer can answer quickly.
    pub(crate) async fn get(&self, takeover: &Takeover, path: &str) -> Result<Bytes, Cause> {
        success(within(SILENCE, self.call(takeover, Method::GET, path, whole(""))).await?)
    }

    /// Makes a request, and reads the whole answer. The caller limits the time.
    pub(crate) async fn call(
        &self,
        takeover: &Takeover,
        method: Method,
        path: &str,
        body: Outgoing,
    ) -> Result<Response<Bytes>, Cause> {
        let (answer, connection) = self.open(takeover, method, path, body).await?;
        let (head, body) = answer.into_parts();
        let body = collect(body, MESSAGE_BYTES_MAX).await.map_err(broken)?;
        if !head.headers.contains_key("connection") {
            self.idle.borrow_mut().push((Instant::now(), connection));
        }
        Ok(Response::from_parts(head, body))
    }

    /// Makes a request, and waits for the response headers.
    pub(crate) async fn open(
        &self,
        takeover: &Takeover,
        method: Method,
        path: &str,
        body: Outgoing,
    ) -> Result<(Response<Incoming>, Connection), Cause> {
        self.idle
            .borrow_mut()
            .retain(|(since, one)| since.elapsed() < REUSE && !one.http.is_closed());
        let idle = self.idle.borrow_mut().pop();
        let mut connection = match idle {
            Some((_, connection)) => connection,
            None => self.connect(takeover).await?,
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &connection.host)
            .header(CLUSTER_ID, format!("{:x}", takeover.config.boot.cluster.0))
            .header(FROM, format!("{:x}", takeover.own().0))
            .header(TO, format!("{:x}", self.peer.0))
            .header(RELEASE, takeover.release().to_string())
            .header("x-min-cluster-version", "3.0.0")
            .header(PEER_URLS, takeover.config.peer_urls.join(","))
            .header(HOLDFAST, "1")
            .body(body);
        let mut request = request.map_err(|error| FaultKind::Setting.because(error))?;
        if self.omits_cluster.get() {
            request.headers_mut().remove(CLUSTER_ID);
        }
        connection.http.ready().await.map_err(broken)?;
        let answer = connection.http.send(request).await;
        Ok((answer.map_err(broken)?, connection))
    }

    async fn connect(&self, takeover: &Takeover) -> Result<Connection, Cause> {
        let urls = [&self.listed.borrow()[..], &self.told.borrow()[..]].concat();
        let place = self.failures.get();
        let url =
            urls.get(place % urls.len().max(1)).ok_or_else(|| broken("it has no peer URL"))?;
        let peers = takeover.peers.upgrade().ok_or_else(|| broken("this member stops"))?;
        let stream = peers.connect(&takeover.runtime, self.peer, &place_of(url)).await;
        let stream = stream.ok_or_else(|| broken(format!("no connection to {url}")))?;

        let http = http1::Client::open(Box::new(stream), JoinSet::spawn_local).await;
        let http = http.map_err(broken)?;
        Ok(Connection { http, host: host_of(address_of(url)).to_owned() })
    }
}
