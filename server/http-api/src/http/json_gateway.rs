//! Serves etcd's JSON gateway: gRPC calls as JSON over HTTP.
//!
//! The gateway is a gRPC client of its own member. For each request it opens a connection in
//! memory, which the member serves like one of a socket. So rights, limits, errors and cancellation
//! are those of gRPC, and there is no second way to the data. The price is an HTTP/2 handshake for
//! each request, some ten microseconds.
//!
//! [`holdfast_net::gateway`] has the paths of the calls, and [`holdfast_net::json`] the form of the
//! JSON. `net/http/src/access.rs` checks hosts and origins.
//!
//! Laws:
//!  1. Large requests, and large answers until they are sent, take memory from one budget
//!     ([`MemoryBudget`]). An answer of more than 4 MiB takes only that much, and is sent in pieces.
//!  2. Large messages are converted on another thread, so that the driver's thread is not blocked.
//!  3. A call ends when its client has gone. Calls that can last long end even if the client closes
//!     only its sending side, as in etcd.
//!
//! Worked example: `POST /v3/kv/range` with `{"key":"Zm9v"}` is answered with
//! `{"header":{…},"kvs":[…],"count":"1"}`. `POST /v3/watch` with
//! `{"create_request":{"key":"Zm9v"}}` is answered with lines `{"result":{…}}` without end.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::call::Method;
use holdfast_net::gateway::Route;
use holdfast_net::http2;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header, request};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use crate::http::{Body, HangUp, RequestBody, Visitor};

mod call;
mod convert;
mod memory_budget;
mod objects;
pub(crate) mod socket;
mod streaming_call;

use call::Call;
pub(crate) use call::MemberServices;
pub(super) use call::{Answers, Open};
use convert::{error_json, read};
pub(crate) use memory_budget::{Held, MemoryBudget};
use objects::{Object, Objects, Source};
pub(crate) use streaming_call::StreamingCall;

pub struct Gateway {
    pub inside: MemberServices,
    pub room: MemoryBudget,
    /// The most bytes that the JSON of one request message may have.
    pub json_bytes_max: usize,
}

impl Gateway {
    /// Answers one request. `line` tells when its client has gone.
    pub(super) async fn answer_any(
        self: Rc<Gateway>,
        request: Request<RequestBody>,
        line: HangUp,
    ) -> Response<Body> {
        let (head, body) = request.into_parts();
        self.call(head, Source::Body(body), line).await
    }

    /// Answers one request whose objects come from `source`.
    async fn call(
        self: Rc<Gateway>,
        head: request::Parts,
        source: Source,
        line: HangUp,
    ) -> Response<Body> {
        let Some(route) = Route::find(head.uri.path()) else {
            return refusal(&Status::not_found("Not Found"));
        };
        if head.method != http::Method::POST {
            return refusal(&Status::unimplemented("Method Not Allowed"));
        }
        let timeout = match timeout(&head.headers) {
            Ok(timeout) => timeout,
            Err(status) => return refusal(&status),
        };
        let objects = Objects::new(source, self.json_bytes_max, self.room.clone());
        let remote = head.extensions.get::<Visitor>().and_then(|visitor| visitor.remote);
        let call = self.inside.call(route, metadata(&head.headers)).by(remote, None);
        let limit = async move {
            match timeout {
                Some(timeout) => tokio::time::sleep(timeout).await,
                None => std::future::pending().await,
            }
        };
        if route.is_stream {
            return self.stream(route, call, objects, line, limit).await;
        }
        tokio::select! {
            biased;
            answer = self.unary(route, call, objects) => answer,
            () = limit => refusal(&Status::deadline_exceeded("context deadline exceeded")),
            () = line.wait(), if waits(route.method) => refusal(&Status::cancelled("context canceled")),
        }
    }

    async fn unary(
        &self,
        route: &'static Route,
        call: Call,
        mut objects: Objects,
    ) -> Response<Body> {
        let answered = async {
            let nothing = || Object { json: Bytes::from_static(b"{}"), room: None };
            let Object { json, room: _room } = objects.next(false).await?.unwrap_or_else(nothing);
            let message = read(route, json).await?;
            streaming_call::ask_once(route, call, message, &self.room).await
        };
        let answered = answered.await;
        objects.discard().await;
        match answered {
            Ok(body) => success(body),
            Err(status) => refusal(&status),
        }
    }

    /// Runs a streaming call. The response waits for the first message, so that an earlier failure
    /// gets its own HTTP status.
    async fn stream(
        &self,
        route: &'static Route,
        call: Call,
        objects: Objects,
        line: HangUp,
        limit: impl Future<Output = ()> + 'static,
    ) -> Response<Body> {
        let (lines, taken) = mpsc::channel(1);
        let room = self.room.clone();
        let run = async move {
            let conversation =
                streaming_call::converse(route, call, objects, line, room, lines.clone());
            tokio::select! {
                biased;
                () = conversation => {}
                () = limit => {
                    let status = Status::deadline_exceeded("context deadline exceeded");
                    drop(lines.send(Err(status)).await);
                }
            }
        };
        let mut talk = StreamingCall::new(Box::pin(run), taken);
        match talk.first().await {
            Ok(()) => success(Body::talk(talk)),
            Err(status) => {
                let mut response = refusal(&status);
                // etcd sends this field only for unary calls.
                response.headers_mut().remove(header::WWW_AUTHENTICATE);
                *response.body_mut() = Body::whole(streaming_call::last_line(&status).into());
                response
            }
        }
    }
}

/// Whether a unary call can block indefinitely while it waits for other clients.
fn waits(method: Method) -> bool {
    matches!(method, Method::Lock | Method::Campaign)
}

/// The request headers that the services read. `Grpc-Metadata-` is the gateway's prefix for gRPC metadata.
fn metadata(fields: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    let names = [
        ("authorization", "authorization"),
        ("grpc-metadata-authorization", "authorization"),
        ("grpc-metadata-token", "token"),
        ("grpc-metadata-hasleader", "hasleader"),
        ("grpc-metadata-client-api-version", "client-api-version"),
        ("grpc-metadata-traceparent", "traceparent"),
    ];
    for (given, own) in names {
        if let Some(value) = fields.get(given) {
            metadata.append(HeaderName::from_static(own), value.clone());
        }
    }
    metadata
}

/// Reads `Grpc-Timeout`, in the format of gRPC.
fn timeout(fields: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = fields.get("grpc-timeout") else { return Ok(None) };
    let invalid = || {
        let shown = String::from_utf8_lossy(value.as_bytes());
        Status::invalid_argument(format!("invalid grpc-timeout: {shown}"))
    };
    http2::timeout(value.as_bytes()).map(Some).ok_or_else(invalid)
}

fn success(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let fields = response.headers_mut();
    fields.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    fields.insert("grpc-metadata-content-type", HeaderValue::from_static("application/grpc"));
    response
}

fn refusal(status: &Status) -> Response<Body> {
    let mut response = Response::new(Body::whole(error_json(status).into()));
    *response.status_mut() = http_status(status.code());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    if status.code() == Code::Unauthenticated
        && let Ok(text) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, text);
    }
    response
}

const JSON: &str = "application/json";

pub(super) fn http_status(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    };
    StatusCode::from_u16(number).expect("these are statuses")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_parsed_in_the_format_of_grpc() {
        let of = |text: &'static str| {
            let fields = HeaderMap::from_iter([(
                HeaderName::from_static("grpc-timeout"),
                HeaderValue::from_static(text),
            )]);
            timeout(&fields).map_err(|status| status.message().to_owned())
        };
        assert_eq!(of("250m"), Ok(Some(Duration::from_millis(250))));
        assert_eq!(of("99999999H"), Ok(Some(Duration::from_secs(99_999_999 * 3600))));
        for text in ["", "S", "5", "5x", "+5S", "-5S", "123456789S"] {
            assert_eq!(of(text), Err(format!("invalid grpc-timeout: {text}")));
        }
        assert_eq!(timeout(&HeaderMap::new()).expect("there is none"), None);
    }

    #[test]
    fn only_headers_that_the_services_read_become_metadata() {
        let mut fields = HeaderMap::new();
        for (name, value) in [
            ("authorization", "Bearer a"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-te", "x"),
            ("hasleader", "true"),
            ("host", "x"),
        ] {
            fields.insert(name, HeaderValue::from_static(value));
        }
        let metadata = metadata(&fields);
        let names: Vec<&str> = metadata.keys().map(HeaderName::as_str).collect();
        assert_eq!(names, ["authorization", "hasleader"]);
    }
}
