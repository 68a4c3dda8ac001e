//! Makes one gRPC call to the member's own services, over a connection in memory.
//!
//! Laws:
//!  1. Dropping the answers of a call cancels it.
//!  2. The connection has a task of its own. So its memory is counted, and its timers run, while the HTTP
//!     client does not read.

use std::cell::RefCell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use holdfast_core::api::rejection::Rejection;
use holdfast_member::member::on_tokio;
use holdfast_net::gateway::Route;
use holdfast_net::grpc::{GrpcOptions, Services, Streams};
use http::{HeaderMap, Request};
use tokio::io::duplex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use super::memory_budget::MemoryBudget;

/// The buffer size of the in-memory connection.
const PIPE_BYTES: usize = 64 << 10;

/// The HTTP/2 window: the most bytes that the services may send before they are read. No memory
/// limit counts these bytes.
const WINDOW_BYTES: u32 = 64 << 10;

/// A longer answer is converted and sent in pieces.
pub(super) const WHOLE_BYTES_MAX: usize = 4 << 20;

/// The bytes before each message: one tells whether it is compressed, and four hold its length.
const PREFIX_BYTES: usize = 5;

#[derive(Clone)]
pub struct MemberServices {
    pub services: Rc<RefCell<dyn Services>>,
    pub streams: Rc<Streams>,
    /// The options, which are the same as for other connections.
    pub options: GrpcOptions,
}

impl MemberServices {
    pub fn call(&self, route: &Route, metadata: HeaderMap) -> Call {
        Call { inside: self.clone(), path: route.method.path(), metadata }
    }
}

pub struct Call {
    inside: MemberServices,
    path: &'static str,
    metadata: HeaderMap,
}

pub struct Open {
    pub requests: Requests,
    pub answers: Answers,
}

pub struct Answer {
    pub message: Bytes,
    /// The memory for the message and its JSON; `None` if the message is small.
    pub room: Option<OwnedSemaphorePermit>,
}

impl Call {
    /// Sets the client's address, and the user that its certificate names.
    pub(in crate::http) fn by(
        mut self,
        remote: Option<SocketAddr>,
        user: Option<Arc<str>>,
    ) -> Call {
        (self.inside.options.remote, self.inside.options.certified_user) = (remote, user);
        self
    }

    /// Begins the call.
    ///
    /// # Errors
    /// The member accepts no more calls.
    pub async fn open(self) -> Result<Open, Status> {
        let (near, far) = duplex(PIPE_BYTES);
        let MemberServices { services, streams, options } = self.inside;
        let served = on_tokio::serve_pipe(far, services, streams, options);
        let (mut client, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            // A slow client leaves many small frames unread. The window already limits them, so no
            // frame budget is needed.
            .data_frame_budget(usize::MAX)
            .enable_push(false)
            .handshake(near)
            .await
            .map_err(|error| broken(&error))?;
        let mut request = Request::post(format!("http://gateway{}", self.path))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        request.headers_mut().extend(self.metadata);
        let (response, stream) =
            client.send_request(request, false).map_err(|error| broken(&error))?;
        let mut _transport = JoinSet::new();
        // The results are ignored, because the call itself notices when either end has failed.
        _transport.spawn_local(async move { drop(tokio::join!(served, connection)) });
        let (response, buffer) = (Some(response), BytesMut::new());
        let answers = Answers { _transport, response, body: None, buffer };
        Ok(Open { requests: Requests(stream), answers })
    }
}

pub struct Requests(SendStream<Bytes>);

impl Requests {
    /// Sends a message as fast as the services take it.
    ///
    /// # Errors
    /// The call is over.
    pub async fn send(&mut self, message: Bytes) -> Result<(), h2::Error> {
        let length = u32::try_from(message.len()).expect("what a client may send is far shorter");
        let mut prefix = [0; PREFIX_BYTES];
        prefix[1..].copy_from_slice(&length.to_be_bytes());
        self.put(Bytes::copy_from_slice(&prefix)).await?;
        self.put(message).await
    }

    async fn put(&mut self, mut bytes: Bytes) -> Result<(), h2::Error> {
        while !bytes.is_empty() {
            self.0.reserve_capacity(bytes.len());
            let mut capacity = self.0.capacity();
            while capacity == 0 {
                let more = poll_fn(|cx| self.0.poll_capacity(cx)).await;
                capacity = more.unwrap_or_else(|| Err(h2::Reason::CANCEL.into()))?;
            }
            self.0.send_data(bytes.split_to(capacity.min(bytes.len())), false)?;
        }
        Ok(())
    }

    pub fn finish(&mut self) {
        // An error means that the call is already over.
        drop(self.0.send_data(Bytes::new(), true));
    }
}

pub struct Answers {
    /// The task of both ends of the connection.
    _transport: JoinSet<()>,
    response: Option<ResponseFuture>,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

impl Answers {
    /// The next answer as a whole; `None` if the call has ended successfully.
    pub async fn next(&mut self, room: &MemoryBudget) -> Result<Option<Answer>, Status> {
        let Some(length) = self.begin_next().await? else { return Ok(None) };
        if length > WHOLE_BYTES_MAX && !room.fits(with_json(length)) {
            return Err(Status::resource_exhausted(Rejection::NoAnswerMemory.to_string()));
        }
        self.whole(length, room).await.map(Some)
    }

    /// The length of the next answer, whose bytes the caller must take next. `None` if the call has ended
    /// successfully.
    pub(crate) async fn begin_next(&mut self) -> Result<Option<usize>, Status> {
        if let Some(response) = self.response.take() {
            let response = response.await.map_err(|error| broken(&error))?;
            if response.headers().contains_key("grpc-status") {
                return ended(response.headers());
            }
            self.body = Some(response.into_body());
        }
        let Some(length) = self.length().await? else {
            return match self.body.take() {
                Some(mut body) => {
                    let trailers = body.trailers().await.map_err(|error| broken(&error))?;
                    ended(&trailers.unwrap_or_default())
                }
                None => Ok(None),
            };
        };
        Ok(Some(length))
    }

    /// Takes all bytes of an answer.
    pub async fn whole(&mut self, length: usize, room: &MemoryBudget) -> Result<Answer, Status> {
        let room = room.take(with_json(length)).await?;
        Ok(Answer { message: self.take(length).await?, room })
    }

    /// Takes the next `length` bytes of an answer.
    pub async fn take(&mut self, length: usize) -> Result<Bytes, Status> {
        self.buffer.reserve(length);
        while self.buffer.len() < length {
            if !self.read().await? {
                return Err(Status::internal("the call has ended within an answer"));
            }
        }
        Ok(self.buffer.split_to(length).freeze())
    }

    async fn length(&mut self) -> Result<Option<usize>, Status> {
        while self.buffer.len() < PREFIX_BYTES {
            if !self.read().await? {
                return Ok(None);
            }
        }
        self.buffer.advance(1);
        Ok(Some(self.buffer.get_u32() as usize))
    }

    /// Reads more bytes. Returns false at the end of the stream.
    async fn read(&mut self) -> Result<bool, Status> {
        let Some(body) = &mut self.body else { return Ok(false) };
        let Some(bytes) = body.data().await else { return Ok(false) };
        let bytes = bytes.map_err(|error| broken(&error))?;
        self.buffer.extend_from_slice(&bytes);
        let released = body.flow_control().release_capacity(bytes.len());
        released.map_err(|error| broken(&error))?;
        Ok(true)
    }
}

/// The memory for a message and its JSON, which counts as 1.5 times the message.
fn with_json(length: usize) -> usize {
    length.saturating_mul(5) / 2
}

fn ended(fields: &HeaderMap) -> Result<Option<usize>, Status> {
    match Status::from_header_map(fields) {
        Some(status) if status.code() == Code::Ok => Ok(None),
        Some(status) => Err(status),
        None => Err(Status::internal("the call has ended without a status")),
    }
}

/// The status for a broken HTTP/2 stream. The services close a connection only when the member
/// stops. They reset the stream of a call that ends in the middle of an answer.
fn broken(error: &h2::Error) -> Status {
    match error.is_reset() {
        true => Status::unavailable(
            "the member has broken off a long answer, for example because it was read too slowly; \
             the member's log has the reason",
        ),
        false => Status::unavailable(format!("the member's services are gone: {error}")),
    }
}
