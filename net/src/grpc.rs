//! gRPC on a socket: one task for a connection with all its calls, around the state machine of
//! [`crate::http2`].
//!
//! A call needs no task and no channel of its own. All frames of one read are handled together, and
//! the services are then told that the batch is complete. Replies that are ready leave in one
//! write.
//!
//! Not handled here: etcd's methods ([`crate::call`] lists them), TLS, listening.
//!
//! Laws: (1) each call that the services get ends once: by their last reply or by `Cancelled`; (2)
//! every buffer is bounded ([`Http2Options`]), except unary answers, which the services limit; (3)
//! no input causes a panic.
//!
//! Worked example: 16 puts arrive in one read. `Services::handle` is called 16 times, then
//! `batch_end` once, which passes them to the driver. After one flush of the log the driver gives
//! 16 replies to [`Streams::reply`]. The first wakes the connection's task, which writes all 16 at
//! once.

mod ceiling;
mod connection;
pub mod http_requests;
mod loop_timer;
mod pools;
mod streams;
pub mod tally;

use std::cell::RefCell;
use std::fmt;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::call::FromClient;
use crate::http2::HttpMode;
use connection::Task;
use http_requests::{HttpRequest, HttpRequests, HttpServer};

pub use crate::http2::{Http2Options, KeepaliveOptions, Taken};
pub use ceiling::Ceiling;
pub use loop_timer::LoopTimer;
pub use pools::TransportDelays;
pub use streams::{EndListener, Streams};

/// Answers calls. All connections of a worker thread share one implementation.
///
/// The services are mutably borrowed during these calls. They may call [`Streams::reply`] at any
/// time, also inside these calls.
pub trait Services {
    fn handle(&mut self, event: FromClient);

    /// Signals that all events of one wake-up were handled. The services can now pass them on as a batch.
    fn batch_end(&mut self);
}

pub type Sleep = Pin<Box<dyn Future<Output = ()>>>;

/// The clock. A simulator can provide its own, so this crate depends on no runtime's timer.
pub trait Timer {
    fn now(&self) -> Instant;

    fn sleep(&self, duration: Duration) -> Sleep;
}

/// Limits and timeouts of a connection, and its clock.
#[derive(Clone)]
pub struct GrpcOptions {
    /// The user that the client's certificate names. The services get it with each call.
    pub certified_user: Option<Arc<str>>,
    /// The client's address, for [`Streams::remote`].
    pub remote: Option<SocketAddr>,
    http2: Http2Options,
    timer: Rc<dyn Timer>,
    http_requests: Option<(HttpMode, HttpServer)>,
}

impl GrpcOptions {
    /// etcd's limits, where etcd has any.
    pub fn new(timer: Rc<dyn Timer>) -> GrpcOptions {
        let http2 = Http2Options::default();
        GrpcOptions { certified_user: None, remote: None, http2, timer, http_requests: None }
    }

    /// Makes the connection pass HTTP requests that are not gRPC to `server`, which must not block.
    pub fn serve_http(&mut self, mode: HttpMode, server: impl Fn(HttpRequest) + 'static) {
        self.http_requests = Some((mode, Rc::new(server)));
    }
}

impl Deref for GrpcOptions {
    type Target = Http2Options;

    fn deref(&self) -> &Http2Options {
        &self.http2
    }
}

impl DerefMut for GrpcOptions {
    fn deref_mut(&mut self) -> &mut Http2Options {
        &mut self.http2
    }
}

#[derive(Debug)]
pub enum ServeError {
    /// The client did not send the HTTP/2 preface and SETTINGS in time.
    HandshakeTimeout,
    /// The client did not answer a ping in time.
    KeepaliveTimeout,
    /// The client violated HTTP/2, or the connection broke.
    Http2(String),
}

impl fmt::Display for ServeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ServeError::HandshakeTimeout => {
                f.write_str("the client connected and then did not say that it speaks HTTP/2")
            }
            ServeError::KeepaliveTimeout => {
                f.write_str("the client did not answer a keepalive ping; it is taken for gone")
            }
            ServeError::Http2(why) => write!(f, "the client's HTTP/2 connection broke: {why}"),
        }
    }
}

impl std::error::Error for ServeError {}

/// Serves one connection until it ends. `first` contains the bytes that were already read from it
/// (see [`crate::sniff`]).
pub async fn serve<IO: AsyncRead + AsyncWrite + Unpin>(
    io: IO,
    first: Bytes,
    services: Rc<RefCell<dyn Services>>,
    streams: Rc<Streams>,
    options: GrpcOptions,
) -> Result<(), ServeError> {
    let GrpcOptions { certified_user, remote, http2, timer, http_requests } = options;
    let shared = streams.join(http2, timer.now(), remote);
    let http_requests = http_requests.map(|(mode, server)| {
        shared.connection.borrow_mut().serve_http(mode);
        HttpRequests::new(server)
    });
    let mut task = Task::new(io, shared, services, streams, timer);
    task.certified_user = certified_user;
    task.http_requests = http_requests;
    task.receive(&first);
    // Frees the buffer, which would otherwise be half of an idle connection's memory.
    drop(first);
    poll_fn(|cx| task.poll(cx)).await
}
