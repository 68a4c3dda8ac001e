//! The side of `ctl console` that faces the browser: the console's files, behind a token.
//!
//! Leaves out the listener and the calls to the members (`server/cli/src/ctl/console.rs`).
//!
//! Laws:
//!  1. Each path begins with the token, so other users of the machine get nothing. The token is in no
//!     cookie, because browsers send a cookie to all ports of a host. The web pages send no `Referer`.
//!  2. The host of a request must be a loopback name, against DNS rebinding. Its port may be a
//!     forwarded one.
//!  3. Only the console's own web pages may send API requests, even if another site knows the token.
//!
//! Worked example: `POST /5f…c1/api/folder` becomes the question `folder`. `GET /ui/` gets the
//! status 404.

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Either, Limited};
use hyper::body::Incoming;
use sha2::{Digest, Sha256};
use tokio::time::timeout;
use tonic::Status;

use super::{
    JSON, PATIENCE, QUESTION_BYTES_MAX, QUESTIONS, SOURCE, failure, files, not_own_page, policy,
};
use crate::http::{Body, Reply, Transport, access, error, path};

const HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "::1"];

/// An API request of a web page, to be sent to a member.
pub struct Question {
    /// The last part of its path.
    pub name: String,
    /// The token of a user who has logged in to the console.
    pub login: Option<HeaderValue>,
    /// Its fields, which only the member reads.
    pub body: Bytes,
}

/// Answers a request of a browser. `ask` gets a member's answer to an API request.
pub async fn answer(
    token: &str,
    request: Request<Incoming>,
    ask: impl AsyncFnOnce(Question) -> Result<Response<Incoming>, Status>,
) -> Response<Either<Body, Incoming>> {
    let mut response = match question(token, request).await {
        Err(reply) => (*reply).map(Either::Left),
        Ok(question) => match ask(question).await {
            Err(status) => failure(&status).map(Either::Left),
            Ok(answer) => {
                // No other header of the member reaches the browser.
                let (head, body) = answer.into_parts();
                let mut response = Response::new(Either::Right(body));
                *response.status_mut() = head.status;
                if let Some(member) = head.headers.get(SOURCE) {
                    response.headers_mut().insert(SOURCE, member.clone());
                }
                response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
                response
            }
        },
    };
    policy::protect(response.headers_mut());
    response
}

/// The API request to relay, or else a reply that needs no member.
async fn question(token: &str, request: Request<Incoming>) -> Result<Question, Box<Reply>> {
    let place = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    if !HOSTS.contains(&access::name_of(place.unwrap_or_default())) {
        let text = "This console answers only to the hosts 127.0.0.1, localhost and [::1].";
        return Err(error(StatusCode::MISDIRECTED_REQUEST, text).into());
    }
    let mut parts = request.uri().path().splitn(3, '/').skip(1);
    // Compare hashes, so that the timing tells nothing about the token.
    if Sha256::digest(parts.next().unwrap_or_default()) != Sha256::digest(token) {
        let text =
            "Open the whole address that `ctl console` has printed. Each start has a new one.";
        return Err(error(StatusCode::NOT_FOUND, text).into());
    }
    let file =
        parts.next().ok_or_else(|| path::redirect(request.method(), &format!("/{token}/")))?;
    let name = file.strip_prefix(QUESTIONS).ok_or_else(|| files::answer(file, request.method()))?;
    if !policy::is_from_own_page(&request)
        || access::is_foreign(request.headers(), Transport::Plain)
        || !name.bytes().all(|letter| letter.is_ascii_lowercase())
    {
        return Err(not_own_page().into());
    }
    let (name, login) = (name.to_owned(), request.headers().get(header::AUTHORIZATION).cloned());
    match timeout(PATIENCE, Limited::new(request.into_body(), QUESTION_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => Ok(Question { name, login, body: body.to_bytes() }),
        _ => {
            Err(failure(&Status::invalid_argument("the question is too long, or incomplete"))
                .into())
        }
    }
}
