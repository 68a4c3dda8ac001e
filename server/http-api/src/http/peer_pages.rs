//! Answers HTTP/1 requests at the peer URLs: `/members`, `/version`, `/raft/probing`, and the
//! summary for the consoles of other members.
//!
//! Leaves out TLS and the limits on connections, which are those of peers
//! ([`holdfast_member::peers`]).
//!
//! Laws: (1) the answers are etcd's, and need neither a quorum nor a login; (2) a connection has
//! one request; (3) requests of etcd's own peer protocol are refused with the reason. In a cluster
//! with etcd members, `holdfast-takeover` answers those requests, and keeps their connections open.
//!
//! Worked example: `GET /members` is answered with
//! `[{"id":1,"peerURLs":["http://a:2380"],"name":"a","clientURLs":["http://a:2379"]}]`.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::Pin;
use std::rc::Rc;
use std::time::SystemTime;

use holdfast_core::api::response::Member;
use holdfast_core::id::ClusterId;
use holdfast_http::takeover::EtcdProtocol;
use holdfast_member::peers::{Duplex, PeerHttpHandler};
use holdfast_member::telemetry::notation::timestamp;
use http::{HeaderValue, Request, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::AsyncReadExt;

use super::console::{Overview, SUMMARY_PATH};
use super::member_pages::MemberProbe;
use super::{
    HEAD_BYTES_MAX, HEADERS_MAX, PLAIN, Reply, Transport, access, error, only_get, path, typed,
    version,
};

/// The path prefixes that only etcd members use.
const OF_ETCD: [&str; 5] =
    ["/raft", "/leases", "/members/promote/", "/members/hashkv", "/downgrade/enabled"];

const NOT_ETCD: &str = "this port speaks Holdfast's peer protocol: members of etcd cannot join";

const FOREIGN: &str =
    "the peer port serves a browser only at an IP address, and no page of another origin";

/// The log has at most this many characters of a path.
const SHOWN_CHARS_MAX: usize = 64;

/// The HTTP endpoints at the peer URLs of a member.
pub struct PeerPort {
    pub probe: Rc<MemberProbe>,
    pub cluster: ClusterId,
    pub takeover: Rc<dyn EtcdProtocol>,
    pub overview: Rc<Overview>,
}

impl PeerHttpHandler for PeerPort {
    fn serve<'a>(
        &'a self,
        io: &'a mut dyn Duplex,
        first: &'a [u8],
        identified: &'a dyn Fn(),
    ) -> Pin<Box<dyn Future<Output = Option<String>> + 'a>> {
        Box::pin(async move {
            let (warning, visit) = (&Cell::new(None), &self.takeover.clone().visit(identified));
            let service = service_fn(|mut request| async move {
                let mut reply = match path::normalize(&mut request, false) {
                    _ if is_from_foreign_page(&request) => error(StatusCode::FORBIDDEN, FOREIGN),
                    None if visit.takes(&request) => {
                        visit.answer(request, &|| self.member_list()).await
                    }
                    None if request.uri().path() == SUMMARY_PATH
                        && only_get(&request).is_none() =>
                    {
                        let summary = self.overview.summary().await.to_string();
                        typed(StatusCode::OK, "application/json", summary)
                    }
                    moved => moved.or_else(|| self.page(&request)).unwrap_or_else(|| {
                        let (reply, why) = refusal(request.uri().path());
                        warning.set(Some(why));
                        reply
                    }),
                };
                if !visit.stays_open() {
                    reply.headers_mut().insert("connection", HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(reply)
            });
            let (reader, writer) = tokio::io::split(io);
            let io = TokioIo::new(tokio::io::join(first.chain(reader), writer));
            let connection = http1::Builder::new()
                .half_close(true)
                .max_buf_size(HEAD_BYTES_MAX)
                .max_headers(HEADERS_MAX)
                .serve_connection(io, service);
            // An error of the connection concerns only its client.
            tokio::select! {
                _ = connection => {}
                () = visit.abandoned() => {}
            }
            warning.take()
        })
    }
}

impl PeerPort {
    fn page<B>(&self, request: &Request<B>) -> Option<Reply> {
        Some(match request.uri().path() {
            "/members" => only_get(request).unwrap_or_else(|| self.members()),
            "/version" => only_get(request).unwrap_or_else(|| version(&*self.probe)),
            "/raft/probing" => {
                let now = timestamp(SystemTime::now());
                typed(StatusCode::OK, PLAIN, format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n"))
            }
            _ => return None,
        })
    }

    fn member_list(&self) -> String {
        let members: Vec<String> = self.probe.members().iter().map(member_json).collect();
        format!("[{}]\n", members.join(","))
    }

    fn members(&self) -> Reply {
        // A joining etcd trusts the first member list that it gets. So this member returns none
        // until it has caught up.
        if self.takeover.is_joining() {
            return error(
                StatusCode::SERVICE_UNAVAILABLE,
                "this member does not know its cluster yet",
            );
        }
        let mut reply = typed(StatusCode::OK, "application/json", self.member_list());
        let cluster = HeaderValue::try_from(format!("{:x}", self.cluster.0));
        reply.headers_mut().insert("x-etcd-cluster-id", cluster.expect("digits are a value"));
        reply
    }
}

/// Whether a foreign web page may have sent a request. Links count, because a browser may present
/// its client certificate to this port, too.
fn is_from_foreign_page<B>(request: &Request<B>) -> bool {
    access::is_foreign(request.headers(), Transport::Plain)
        || access::Access::default().foreign_request(request, Transport::Plain).is_some()
}

/// The fields have etcd's order, because scripts search the text.
fn member_json(member: &Member) -> String {
    let fields = [
        ("id", json!(member.id.0), true),
        ("peerURLs", json!(member.peer_urls), true),
        ("isLearner", json!(true), member.is_learner),
        ("name", json!(member.name), !member.name.is_empty()),
        ("clientURLs", json!(member.client_urls), !member.client_urls.is_empty()),
    ];
    let shown = fields.iter().filter(|(.., is_shown)| *is_shown);
    let shown: Vec<String> = shown.map(|(name, value, _)| format!("\"{name}\":{value}")).collect();
    format!("{{{}}}", shown.join(","))
}

/// The answer to a path without an HTTP endpoint, and the warning for the log.
fn refusal(path: &str) -> (Reply, String) {
    let (reply, why) = match OF_ETCD.iter().any(|start| path.starts_with(start)) {
        true => (error(StatusCode::BAD_REQUEST, NOT_ETCD), NOT_ETCD),
        false => {
            (error(StatusCode::NOT_FOUND, "404 page not found"), "clients belong on the client URL")
        }
    };
    let path: String = path.chars().take(SHOWN_CHARS_MAX).collect();
    (reply, format!("not the peer protocol but an HTTP request for {path:?}; {why}"))
}
