//! A server with scripted services, and a client on the `h2` crate.
//!
//! The services do something else for each method: `Put` echoes its message at once. `Range` never
//! answers. `Compact` fails. `Txn` answers with as many zero bytes as its message has.
//! `DeleteRange` sends 1,000 messages of 10 KiB, even if the stream is full. `LeaseKeepAlive`
//! echoes each message. `Watch` sends messages of 10 KiB until the stream is full.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use holdfast_core::time::Instant;
use holdfast_net::call::{Code, FromClient, GrpcStatus, Method, Reply, StreamId};
use holdfast_net::grpc::{GrpcOptions, ServeError, Services, Sleep, Streams, Taken, Timer, serve};
use http::{HeaderMap, Request};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::task::JoinHandle;

pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

pub(super) struct Clock(pub tokio::time::Instant);

impl Timer for Clock {
    fn now(&self) -> Instant {
        Instant(self.0.elapsed().as_nanos() as u64)
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        Box::pin(tokio::time::sleep(duration))
    }
}

pub(super) struct Script {
    streams: Rc<Streams>,
    pub events: Vec<FromClient>,
    /// The number of events in each batch.
    pub batches: Vec<usize>,
    since: usize,
    pub flood_bytes: usize,
    watch: Option<StreamId>,
    held: Vec<StreamId>,
}

impl Script {
    pub(super) fn cancelled(&self) -> usize {
        self.events.iter().filter(|event| matches!(event, FromClient::Cancelled { .. })).count()
    }

    /// Answers the waiting calls of `Range`.
    pub(super) fn release(&mut self) {
        for stream in self.held.drain(..) {
            self.streams.reply(Reply::Message { stream, message: "late".into(), last: true });
        }
    }

    fn send(&self, stream: StreamId, message: impl Into<Bytes>, last: bool) -> Taken {
        self.streams.reply(Reply::Message { stream, message: message.into().into(), last })
    }

    fn flood(&mut self) {
        let Some(stream) = self.watch else { return };
        for _ in 0..10_000 {
            let message = Bytes::from(vec![7; 10 << 10]);
            self.flood_bytes += message.len();
            if self.send(stream, message, false) != Taken::Yes {
                return;
            }
        }
    }
}

impl Services for Script {
    fn handle(&mut self, event: FromClient) {
        self.since += 1;
        match &event {
            FromClient::Call(call) => {
                let (stream, message) = (call.stream, call.message.clone());
                match call.method {
                    Method::Put => _ = self.send(stream, message, true),
                    Method::Txn => _ = self.send(stream, vec![0; message.len()], true),
                    Method::Compact => {
                        let status =
                            GrpcStatus { code: Code::OutOfRange, message: "50% é".into() };
                        self.streams.reply(Reply::End { stream, status });
                    }
                    Method::Watch => {
                        self.watch = Some(stream);
                        self.flood();
                    }
                    Method::Range => self.held.push(stream),
                    Method::DeleteRange => {
                        for _ in 0..1000 {
                            self.send(stream, vec![7; 10 << 10], false);
                        }
                    }
                    _ => {}
                }
            }
            FromClient::Message { stream, message } => {
                let (stream, message) = (*stream, message.clone());
                if &message[..] == b"bye" {
                    let status = GrpcStatus { code: Code::Ok, message: String::new() };
                    self.streams.reply(Reply::End { stream, status });
                } else {
                    self.send(stream, message, false);
                }
            }
            FromClient::Writable { .. } => self.flood(),
            FromClient::HalfClosed { .. } | FromClient::Cancelled { .. } => {}
        }
        self.events.push(event);
    }

    fn batch_end(&mut self) {
        self.batches.push(std::mem::take(&mut self.since));
    }
}

/// A server with one connection.
pub(super) struct World {
    pub script: Rc<RefCell<Script>>,
    pub streams: Rc<Streams>,
    pub server: JoinHandle<Result<(), ServeError>>,
}

/// Starts a server. Returns the client's end of its connection.
pub(super) fn start(change: impl FnOnce(&mut GrpcOptions)) -> (World, DuplexStream) {
    start_wide(256 << 10, change)
}

/// Like `start`, over a connection that buffers at most `pipe` bytes.
pub(super) fn start_wide(
    pipe: usize,
    change: impl FnOnce(&mut GrpcOptions),
) -> (World, DuplexStream) {
    let (client, server) = tokio::io::duplex(pipe);
    (start_on(server, change), client)
}

/// Like `start`, on any connection.
pub(super) fn start_on(
    io: impl AsyncRead + AsyncWrite + Unpin + 'static,
    change: impl FnOnce(&mut GrpcOptions),
) -> World {
    let mut options = GrpcOptions::new(Rc::new(Clock(tokio::time::Instant::now())));
    change(&mut options);
    let streams = Rc::new(Streams::new(0, 1 << 20));
    let script = Script {
        streams: streams.clone(),
        events: Vec::new(),
        batches: Vec::new(),
        since: 0,
        flood_bytes: 0,
        watch: None,
        held: Vec::new(),
    };
    let script = Rc::new(RefCell::new(script));
    let serving = serve(io, Bytes::new(), script.clone(), streams.clone(), options);
    let server = tokio::task::spawn_local(serving);
    World { script, streams, server }
}

/// An HTTP/2 client with these settings. The tests check the end of its connection at the server.
pub(super) async fn client_with(
    settings: &h2::client::Builder,
    io: impl AsyncRead + AsyncWrite + Unpin + 'static,
) -> SendRequest<Bytes> {
    let (sender, connection) = settings.handshake(io).await.expect("the server speaks HTTP/2");
    tokio::task::spawn_local(connection);
    sender
}

/// An HTTP/2 client on the other end.
pub(super) async fn client(io: DuplexStream) -> SendRequest<Bytes> {
    let mut settings = h2::client::Builder::new();
    settings
        .initial_max_send_streams(1000)
        // The client must remember the streams that it has reset, or it would not ignore the
        // answers that were still in flight.
        .max_concurrent_reset_streams(100_000)
        .reset_stream_duration(Duration::from_secs(3600))
        // This is larger than a stream's window, so that one slow stream does not use up the
        // connection's window.
        .initial_connection_window_size(1 << 20);
    client_with(&settings, io).await.ready().await.expect("the connection is open")
}

/// A server with changed options, and a connected client.
pub(super) async fn connected_with(
    change: impl FnOnce(&mut GrpcOptions),
) -> (World, SendRequest<Bytes>) {
    let (world, io) = start(change);
    (world, client(io).await)
}

/// Like [`connected_with`], but the client's window has no room for answers.
pub(super) async fn connected_without_room() -> (World, SendRequest<Bytes>) {
    let (world, io) = start(|_| {});
    (world, client_with(h2::client::Builder::new().initial_window_size(0), io).await)
}

/// Adds gRPC's prefix to a message.
pub(super) fn framed(message: &[u8]) -> Bytes {
    [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat().into()
}

pub(super) fn request(path: &str, headers: &[(&str, &str)]) -> Request<()> {
    let uri = format!("http://server{path}");
    let mut request =
        Request::post(uri).header("content-type", "application/grpc").header("te", "trailers");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).expect("a legal request")
}

pub(super) fn open(
    sender: &mut SendRequest<Bytes>,
    path: &str,
    headers: &[(&str, &str)],
) -> (ResponseFuture, SendStream<Bytes>) {
    sender.send_request(request(path, headers), false).expect("the connection is open")
}

/// Begins a unary call, and sends its only message.
pub(super) fn ask(
    sender: &mut SendRequest<Bytes>,
    path: &str,
    headers: &[(&str, &str)],
    message: &[u8],
) -> ResponseFuture {
    let (response, mut send) = open(sender, path, headers);
    send.send_data(framed(message), true).expect("the stream is open");
    response
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub http: u16,
    pub body: Vec<u8>,
    pub code: i32,
    pub message: String,
}

pub(super) async fn answer(response: ResponseFuture) -> Answer {
    let response = response.await.expect("an answer comes");
    let (head, mut recv) = response.into_parts();
    let mut body = Vec::new();
    while let Some(data) = next_data(&mut recv).await {
        body.extend_from_slice(&data);
    }
    let trailers = recv.trailers().await.expect("the stream ends well");
    let last = trailers.as_ref().unwrap_or(&head.headers);
    let (code, message) = outcome(last);
    Answer { http: head.status.as_u16(), body, code, message }
}

pub(super) async fn next_data(recv: &mut RecvStream) -> Option<Bytes> {
    let data = recv.data().await?.expect("the stream is good");
    recv.flow_control().release_capacity(data.len()).expect("it was received");
    Some(data)
}

pub(super) fn outcome(headers: &HeaderMap) -> (i32, String) {
    let text = |name| headers.get(name).map_or("", |value| value.to_str().expect("ASCII"));
    (text("grpc-status").parse().unwrap_or(-1), text("grpc-message").to_string())
}

/// Makes a unary call, and waits for the answer.
pub(super) async fn unary(
    sender: &mut SendRequest<Bytes>,
    path: &str,
    headers: &[(&str, &str)],
    message: &[u8],
) -> Answer {
    answer(ask(sender, path, headers, message)).await
}

/// Lets the other tasks run until they have nothing left to do.
pub(super) async fn run_until_idle() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

/// Runs a test on one thread. The clock advances when all tasks wait for it.
pub(super) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime starts");
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let limit = Duration::from_secs(600);
        tokio::time::timeout(limit, test).await.expect("nothing hangs");
    });
}

/// Runs a test with a server with default options, and a connected client.
pub(super) fn run_connected(test: impl AsyncFnOnce(World, SendRequest<Bytes>)) {
    run(async {
        let (world, sender) = connected_with(|_| {}).await;
        test(world, sender).await;
    });
}
