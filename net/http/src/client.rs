//! The client side of HTTP/1, over a stream that the caller has connected.
//!
//! Streams, bodies and futures are boxed, so only this crate compiles hyper's client. That costs a few
//! allocations for each request.
//!
//! Leaves out time limits, retries and header fields, because each caller has its own.

use std::error::Error;
use std::io;

use bytes::Bytes;
use futures_util::future::{BoxFuture, LocalBoxFuture, join};
use futures_util::{FutureExt, Stream, TryStreamExt};
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::{AbortHandle, JoinSet};

pub trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

pub type Outgoing = UnsyncBoxBody<Bytes, io::Error>;

/// `JoinSet::spawn` or `JoinSet::spawn_local`.
type Spawn = fn(&mut JoinSet<()>, BoxFuture<'static, ()>) -> AbortHandle;

/// One open connection. Dropping it closes the connection, and ends the body of its answer.
pub struct Client {
    sender: SendRequest<Outgoing>,
    task: JoinSet<()>,
}

impl Client {
    /// Starts the task that reads and writes `stream`.
    pub fn open(
        stream: Box<dyn Io + Send>,
        spawn: Spawn,
    ) -> BoxFuture<'static, hyper::Result<Client>> {
        Box::pin(async move {
            let (sender, connection) = handshake(TokioIo::new(stream)).await?;
            let mut task = JoinSet::new();
            // The connection's error is ignored: the request or the response body reports it too.
            spawn(&mut task, Box::pin(connection.map(drop)));
            Ok(Client { sender, task })
        })
    }

    /// Sends a request, and waits for the head of the answer.
    pub fn send(
        &mut self,
        request: Request<Outgoing>,
    ) -> BoxFuture<'_, hyper::Result<Response<Incoming>>> {
        Box::pin(self.sender.send_request(request))
    }

    /// Waits until the connection can take a further request.
    pub async fn ready(&mut self) -> hyper::Result<()> {
        self.sender.ready().await
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends no further request. The returned task ends when the body of the last answer ends or is
    /// dropped.
    pub fn finish(self) -> JoinSet<()> {
        self.task
    }
}

/// Makes one request, and reads an answer of at most `bytes_max`. It starts no task, so it also works
/// with a simulated runtime.
pub fn fetch(
    stream: Box<dyn Io>,
    request: Request<Outgoing>,
    bytes_max: usize,
) -> LocalBoxFuture<'static, Option<Response<Bytes>>> {
    Box::pin(async move {
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
        let answer = async move {
            let (head, body) = sender.send_request(request).await.ok()?.into_parts();
            Some(Response::from_parts(head, collect(body, bytes_max).await.ok()?))
        };
        join(answer, connection).await.0
    })
}

/// Reads a whole body. Fails if it has more than `bytes_max` bytes.
pub async fn collect(body: Incoming, bytes_max: usize) -> Result<Bytes, String> {
    Ok(Limited::new(body, bytes_max).collect().await.map_err(|error| error.to_string())?.to_bytes())
}

pub fn whole(bytes: impl Into<Bytes>) -> Outgoing {
    boxed(Full::new(bytes.into()))
}

pub fn streamed(pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Outgoing {
    boxed(StreamBody::new(pieces.map_ok(Frame::data)))
}

pub fn boxed(
    body: impl Body<Data = Bytes, Error: Error + Send + Sync> + Send + 'static,
) -> Outgoing {
    body.map_err(io::Error::other).boxed_unsync()
}
