//! Carries HTTP requests that are not gRPC from an HTTP/2 connection to their server, and the
//! responses back. The server may run on another thread.
//!
//! Not handled here: frames ([`crate::http2`]), and the content of the responses.
//!
//! Laws: (1) one part of a body is buffered in each direction, so the slower side sets the pace; (2) a
//! connection has at most [`HTTP_REQUESTS_MAX`] requests at the server, including those that its client
//! has cancelled; (3) a request that is dropped before the end of its answer resets its stream.
//!
//! Worked example: a proxy sends `GET /health` between two puts on one connection. The services get
//! the puts, and the HTTP server gets a [`HttpRequest`].

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::streams::SharedConnection;
use crate::http2::{HttpFields, HttpHead, HttpPart, HttpStreamId, Reason};

/// The most open HTTP requests of one connection. Further ones are refused, and their client may
/// retry them.
pub const HTTP_REQUESTS_MAX: usize = 1024;

/// How many requests of a connection may hold a [permit](HttpAnswer::turn) to build an answer.
const TURNS_MAX: usize = 8;

pub struct HttpRequest {
    /// The request's method, path and headers.
    pub head: HttpHead,
    /// The user that the client's certificate names.
    pub certified_user: Option<Arc<str>>,
    pub remote: Option<std::net::SocketAddr>,
    pub body: HttpBody,
    pub answer: HttpAnswer,
}

pub struct HttpBody(mpsc::Receiver<Option<Bytes>>);

impl HttpBody {
    /// The next bytes; `None` once, at the end.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        self.0.poll_recv(cx).map(|next| next.ok_or_else(gone))
    }
}

/// The handle for answering one HTTP request, before the response headers are sent.
pub struct HttpAnswer {
    parts: mpsc::Sender<HttpPart>,
    /// Tells the connection when the answer is dropped, even while parts of it are still queued.
    _alive: oneshot::Sender<()>,
    _counted: Arc<()>,
    turns: Arc<Semaphore>,
}

/// Writes the body of a response whose headers were sent.
pub struct HttpWriter(HttpAnswer);

impl HttpAnswer {
    /// Returns when the stream is closed.
    pub fn closed(&self) -> impl Future<Output = ()> + use<> {
        let parts = self.parts.clone();
        async move { parts.closed().await }
    }

    /// Waits for one of the connection's few permits. A server takes one before it builds an answer
    /// whose memory no budget counts, because the client may never read the answer.
    pub async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            () = self.closed() => None,
            turn = self.turns.clone().acquire_owned() => turn.ok(),
        }
    }

    /// Sends the head. The names of the fields must be in lower case.
    ///
    /// # Errors
    /// The client has gone.
    pub async fn begin(self, status: u16, fields: HttpFields) -> io::Result<HttpWriter> {
        self.send(HttpPart::Head(status, fields)).await?;
        Ok(HttpWriter(self))
    }

    async fn send(&self, part: HttpPart) -> io::Result<()> {
        self.parts.send(part).await.map_err(|_| gone())
    }
}

impl HttpWriter {
    /// Sends bytes of the body, after waiting until the earlier ones have left.
    ///
    /// # Errors
    /// The client has gone.
    pub async fn write(&self, data: Bytes) -> io::Result<()> {
        self.0.send(HttpPart::Data(data)).await
    }

    /// Ends the answer. Returns when all of it is in the connection's output, or the client has gone.
    pub async fn end(self) {
        if self.0.send(HttpPart::End).await.is_ok() {
            self.0.closed().await;
        }
    }
}

fn gone() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

pub(super) type HttpServer = Rc<dyn Fn(HttpRequest)>;

type Carrier = Pin<Box<dyn Future<Output = ()>>>;

/// The open HTTP requests of one connection.
pub(super) struct HttpRequests {
    server: HttpServer,
    open: Vec<(HttpStreamId, Carrier)>,
    /// Each request that the HTTP server is handling holds a clone, so the clones count them.
    counted: Arc<()>,
    turns: Arc<Semaphore>,
}

impl HttpRequests {
    pub(super) fn new(server: HttpServer) -> HttpRequests {
        HttpRequests {
            server,
            open: Vec::new(),
            counted: Arc::default(),
            turns: Arc::new(Semaphore::new(TURNS_MAX)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Passes new requests to the server, and moves data for all open HTTP requests. Call it after
    /// each read and write of the connection, because those wake no task.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        shared: &Rc<SharedConnection>,
        user: Option<&Arc<str>>,
    ) {
        let next = || shared.connection.borrow_mut().next_http_request();
        while let Some((which, head)) = next() {
            if Arc::strong_count(&self.counted) > HTTP_REQUESTS_MAX {
                shared.connection.borrow_mut().reset_http(which, Reason::RefusedStream);
                continue;
            }
            let ((request, body), (parts, answer)) = (mpsc::channel(1), mpsc::channel(1));
            let (_alive, dropped) = oneshot::channel();
            let carrier = carry(shared.clone(), which, request, answer, dropped);
            self.open.push((which, Box::pin(carrier)));
            (self.server)(HttpRequest {
                head: *head,
                certified_user: user.cloned(),
                remote: shared.remote,
                body: HttpBody(body),
                answer: HttpAnswer {
                    parts,
                    _alive,
                    _counted: self.counted.clone(),
                    turns: self.turns.clone(),
                },
            });
        }
        self.open.retain_mut(|(which, carrier)| {
            carrier.as_mut().poll(cx).is_pending()
                && shared.connection.borrow_mut().has_http(*which)
        });
    }
}

/// Moves the request body and the response of one HTTP request, until the server drops the answer.
async fn carry(
    shared: Rc<SharedConnection>,
    which: HttpStreamId,
    request: mpsc::Sender<Option<Bytes>>,
    mut answer: mpsc::Receiver<HttpPart>,
    dropped: oneshot::Receiver<()>,
) {
    let connection = || shared.connection.borrow_mut();
    let receive = async {
        while let Ok(room) = request.reserve().await {
            let data = poll_fn(|_| connection().read_http(which)).await;
            let is_end = data.is_none();
            room.send(data);
            if is_end {
                break;
            }
        }
        pending::<()>().await;
    };
    let send = async {
        let mut next = |cx: &mut Context<'_>| match connection().http_has_room(which) {
            true => answer.poll_recv(cx),
            false => Poll::Pending,
        };
        while let Some(part) = poll_fn(&mut next).await {
            connection().answer_http(which, part);
        }
    };
    tokio::select! {
        biased;
        () = receive => {}
        () = send => {}
        _ = dropped => {}
    }
    connection().reset_http(which, Reason::Cancel);
}
