//! Adapts a request on an HTTP/2 connection to the handlers that also serve HTTP/1.
//!
//! Leaves out the connection ([`holdfast_net::grpc::http_requests`]).
//!
//! Law: if a client reads nothing of its answer for too long, its stream is reset, and the memory of
//! the answer is free.
//!
//! Worked example: `GET /health` becomes a [`Request`]. The [`Response`] leaves as a head and one
//! piece of a body.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_net::grpc::http_requests::{HttpAnswer, HttpBody, HttpRequest};
use holdfast_net::http2::{HttpFields, HttpHead};
use http::{Method, Request, Response, StatusCode, Version};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use tokio::time::timeout;

use super::{Body, HangUp, error};

/// The most bytes that the connection gets at a time.
const PIECE_BYTES: usize = 16 << 10;

pub struct RequestBody(Source);

enum Source {
    Http1(Incoming),
    /// An HTTP/2 body, with the number of bytes that are left if the client has stated a length.
    Http2(HttpBody, Option<u64>),
    Ended,
}

impl From<Incoming> for RequestBody {
    fn from(body: Incoming) -> RequestBody {
        RequestBody(Source::Http1(body))
    }
}

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match &mut self.0 {
            Source::Http1(body) => Pin::new(body).poll_frame(cx).map_err(io::Error::other),
            Source::Http2(body, left) => {
                let next = ready!(body.poll_next(cx))?;
                match &next {
                    Some(data) => *left = left.map(|left| left.saturating_sub(data.len() as u64)),
                    None => self.0 = Source::Ended,
                }
                Poll::Ready(next.map(|data| Ok(Frame::data(data))))
            }
            Source::Ended => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Source::Http1(body) => body.is_end_stream(),
            Source::Http2(..) => false,
            Source::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Source::Http1(body) => body.size_hint(),
            Source::Http2(_, left) => left.map(SizeHint::with_exact).unwrap_or_default(),
            Source::Ended => SizeHint::with_exact(0),
        }
    }
}

/// Serves one request with `handler`. `patience` is the timeout for a client that reads nothing.
pub async fn serve(
    incoming: HttpRequest,
    patience: Duration,
    handler: impl AsyncFnOnce(Request<RequestBody>, HangUp) -> Response<Body>,
) {
    let HttpRequest { head, body, answer, .. } = incoming;
    let has_body = head.method != Method::HEAD.as_str();
    // The JSON gateway and the console's watch do not queue here, because their streams can stay
    // open indefinitely. The gateway has its own memory budget.
    let _turn = match head.path.starts_with(b"/v3") || head.path == b"/ui/api/watch"[..] {
        true => None,
        false => match answer.turn().await {
            None => return,
            turn => turn,
        },
    };
    let response = match request(head, body) {
        Ok(request) => handler(request, HangUp::when(answer.closed())).await,
        Err(_) => error(StatusCode::BAD_REQUEST, "400 Bad Request"),
    };
    tokio::select! {
        biased;
        () = answer.closed() => {}
        // An error concerns only this client.
        _ = send(answer, response, has_body, patience) => {}
    }
}

fn request(head: HttpHead, body: HttpBody) -> http::Result<Request<RequestBody>> {
    let HttpHead { method, path, fields, content_length } = head;
    let request = Request::builder().version(Version::HTTP_2).method(&*method).uri(path);
    let request = fields.into_iter().fold(request, |all, (name, value)| all.header(name, value));
    request.body(RequestBody(Source::Http2(body, content_length)))
}

async fn send(
    answer: HttpAnswer,
    mut response: Response<Body>,
    has_body: bool,
    patience: Duration,
) -> io::Result<()> {
    let head = answer.begin(response.status().as_u16(), fields(&response));
    let writer = timeout(patience, head).await??;
    while has_body && let Some(line) = response.body_mut().line().await {
        for piece in line.chunks(PIECE_BYTES) {
            // Copy the piece. A shared slice would keep the whole answer in memory while the socket
            // is full.
            timeout(patience, writer.write(Bytes::copy_from_slice(piece))).await??;
        }
    }
    if response.body().has_failed() {
        // Dropping the writer resets the stream.
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    timeout(patience, writer.end()).await?;
    Ok(())
}

/// The headers of a response, including those that hyper adds for HTTP/1.
fn fields(response: &Response<Body>) -> HttpFields {
    let own = response.headers().iter();
    let mut fields: HttpFields =
        own.map(|(name, value)| (name.as_str().into(), value.as_bytes().into())).collect();
    let length = response.body().size_hint().exact();
    fields.extend(length.map(|length| ("content-length".into(), length.to_string().into())));
    fields.push(("date".into(), httpdate::fmt_http_date(SystemTime::now()).into()));
    fields
}
