//! Text responses, with the headers that Go's HTTP library gives them.

use http::{HeaderValue, Response, StatusCode, header};

use crate::body::Body;

pub type Reply = Response<Body>;

pub fn typed(status: StatusCode, kind: &'static str, body: String) -> Reply {
    let mut reply = Response::new(Body::whole(body.into()));
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    reply
}

pub const PLAIN: &str = "text/plain; charset=utf-8";

/// Plain text, with a header that forbids browsers to guess another content type.
pub fn plain(status: StatusCode, body: String) -> Reply {
    let mut reply = typed(status, PLAIN, body);
    let nosniff = HeaderValue::from_static("nosniff");
    reply.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
    reply
}

/// An error response as Go's HTTP library writes it: `text`, then a line feed.
pub fn error(status: StatusCode, text: &str) -> Reply {
    plain(status, format!("{text}\n"))
}
