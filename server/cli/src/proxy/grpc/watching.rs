//! Connects [`super::watches`] with the calls of clients on one side, and with calls to members on
//! the other.
//!
//! Laws:
//!  1. If the connection of a source (the proxy's watch at a member) breaks, the source continues
//!     at another member, after the last revision that it has delivered.
//!  2. If there is no leader for longer than an election takes, the watch calls of clients that
//!     require a leader end. Other clients wait.
//!  3. If the call of a source ends with a permanent error, the calls of its watches end with it.
//!  4. A call ends with the code Unavailable if its token has become invalid, or if it has none and
//!     authentication was enabled. etcd's client takes any refusal as the end of its watches.
//!
//! Worked example: a member with 40 sources is killed. Each source continues at another member, and
//! no client notices.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::client::{Queue, has_login_ended};
use holdfast_client::link::Fault;
use holdfast_client::watches::NO_LEADER;
use holdfast_net::call::{self, Call, Method, Reply, StreamId};
use holdfast_net::grpc::Taken;
use holdfast_net::proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use prost::Message;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::calls::{CallInput, Proxy, broken, header_of, metadata, read};
use super::watches::{SourceId, Step};

/// How long members may be without a leader, or out of reach, before the calls that require a
/// leader end.
pub(super) const ELECTION_MAX: Duration = Duration::from_secs(5);

/// The pause before a broken watch at a member is retried.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// The interval of progress requests to a member. They are sent while watches catch up with a
/// shared watch, or while a client waits for a progress response.
pub(super) const ASK_EVERY: Duration = Duration::from_secs(1);

/// The most requests to a member that can wait to be sent.
const ASKS_MAX: usize = 16;

/// The message of a call that ends by law 4.
const LOGGED_OUT: &str =
    "this call has no token that the members accept: log in again, and continue the watches";

/// A running watch of the proxy at a member.
pub(super) struct Source {
    task: AbortHandle,
    /// Sends further requests to the member. The call ends when this is dropped.
    asks: Option<mpsc::Sender<Bytes>>,
}

/// Removes a client's watches when its call ends for any reason.
struct Leaves(Rc<Proxy>, StreamId);

impl Drop for Leaves {
    fn drop(&mut self) {
        self.0.watches.borrow_mut().leave(self.1);
        self.0.carry_out_steps();
    }
}

impl Proxy {
    fn ask_source(&self, source: SourceId, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) }.encode_to_vec();
        let sources = self.sources.borrow();
        if let Some(asks) = sources.get(&source).and_then(|source| source.asks.as_ref()) {
            // A lost request does no harm: it is repeated soon, or the connection is made again.
            drop(asks.try_send(request.into()));
        }
    }

    pub(super) async fn watch(
        self: &Rc<Proxy>,
        call: &Call,
        line: &mut CallInput,
    ) -> Result<(), Status> {
        let stream = call.stream;
        let _leaves = Leaves(self.clone(), stream);
        loop {
            let awaits_progress = self.watches.borrow().awaits_progress(stream);
            tokio::select! {
                biased;
                () = line.room.notified() => self.watches.borrow_mut().drain(stream),
                message = line.messages.recv() => {
                    let Some(message) = message else { return Ok(()) };
                    self.take_request(call, read(&message)?).await?;
                }
                () = sleep(ASK_EVERY), if awaits_progress => {
                    self.watches.borrow_mut().ask_again(stream);
                }
            }
            self.carry_out_steps();
        }
    }

    /// Handles one request of a watch call. Requests are handled in sequence, because clients match
    /// the answers by their order.
    async fn take_request(&self, call: &Call, request: pb::WatchRequest) -> Result<(), Status> {
        let (stream, watches) = (call.stream, &self.watches);
        match request.request_union {
            Some(RequestUnion::CreateRequest(ask)) => {
                let needed_no_login =
                    call.metadata.token.is_none() && watches.borrow().has_admitted(stream);
                match self.reason_to_refuse(&call.metadata, ask.clone()).await? {
                    Some(reason) if needed_no_login && has_login_ended(&reason) => {
                        return Err(Status::unavailable(LOGGED_OUT));
                    }
                    Some(reason) => watches.borrow_mut().refuse(stream, &reason),
                    None => watches.borrow_mut().create(stream, call.metadata.token.clone(), ask),
                }
            }
            Some(RequestUnion::CancelRequest(ask)) => {
                watches.borrow_mut().cancel(stream, ask.watch_id)
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.ask_for_revision().await;
                watches.borrow_mut().ask_progress(stream);
            }
            None => {}
        }
        Ok(())
    }

    /// Learns a member's revision, because writes may have bypassed the proxy. It sends an empty
    /// transaction, which needs no login.
    async fn ask_for_revision(&self) {
        let asked =
            self.upstream.ask_within(ASK_EVERY, Method::Txn, Default::default(), Bytes::new());
        // Without an answer, the client gets an older revision, which is still correct.
        if let Ok(header) = asked.await.and_then(|answer| header_of(&answer)) {
            self.watches.borrow_mut().note(&header);
        }
    }

    fn carry_out_steps(self: &Rc<Proxy>) {
        loop {
            let step = self.watches.borrow_mut().step();
            match step {
                None => return,
                Some(Step::Tell(stream, message)) => {
                    let reply = Reply::Message { stream, message, last: false };
                    if self.streams.reply(reply) == Taken::Full {
                        self.watches.borrow_mut().fill(stream);
                    }
                }
                Some(Step::Open(id)) => {
                    let task = spawn_local(self.clone().follow(id)).abort_handle();
                    self.sources.borrow_mut().insert(id, Source { task, asks: None });
                }
                Some(Step::Close(id)) => {
                    let source = self.sources.borrow_mut().remove(&id);
                    if let Some(source) = source {
                        source.task.abort();
                    }
                }
                Some(Step::LogOut(stream)) => {
                    self.end(stream, Err(Status::unavailable(LOGGED_OUT)))
                }
                Some(Step::AskProgress(id)) => {
                    let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
                    self.ask_source(id, request);
                }
            }
        }
    }

    /// Runs one of the proxy's watches at a member until it is closed.
    async fn follow(self: Rc<Proxy>, id: SourceId) {
        let mut lost = Some(Instant::now());
        loop {
            let Err(status) = self.hear(id, &mut lost).await;
            if is_final(&status) {
                let streams = self.watches.borrow_mut().lose(id);
                streams.into_iter().for_each(|stream| self.end(stream, Err(status.clone())));
                return self.carry_out_steps();
            }
            // The time counts from the break, not from the last answer: a member may have had
            // nothing to send for hours before its connection broke.
            if lost.get_or_insert_with(Instant::now).elapsed() > ELECTION_MAX {
                let streams = self.watches.borrow().streams(id);
                for stream in self.that_require_leader(streams) {
                    self.end(stream, Err(Status::unavailable(NO_LEADER)));
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Receives answers from a member until the call ends. `lost` is when members stopped answering.
    async fn hear(
        self: &Rc<Proxy>,
        id: SourceId,
        lost: &mut Option<Instant>,
    ) -> Result<Infallible, Status> {
        let request = self.watches.borrow_mut().restart(id);
        let (token, mut request) = request.ok_or_else(|| Status::cancelled("it is closed"))?;
        self.space.watch(&mut request);
        let (asks, queue) = mpsc::channel(ASKS_MAX);
        if let Some(source) = self.sources.borrow_mut().get_mut(&id) {
            source.asks = Some(asks);
        }
        self.ask_source(id, RequestUnion::CreateRequest(request));
        let given = call::Metadata { require_leader: true, token, ..Default::default() };
        let metadata = metadata(&given)?;
        let link = self.upstream.link().await?;
        let answers = link.converse(Method::Watch.path(), metadata, Queue(queue)).await;
        let mut answers = answers.map_err(|fault| fault.status)?;
        loop {
            let is_second = self.watches.borrow().is_second(id);
            let answer = tokio::select! {
                biased;
                answer = answers.message() => answer.map_err(|status| Fault::of(status).status)?,
                () = sleep(ASK_EVERY), if is_second => {
                    let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
                    self.ask_source(id, request);
                    continue;
                }
            };
            let answer =
                answer.ok_or_else(|| Status::unavailable("the member has ended the call"))?;
            let mut answer = pb::WatchResponse::decode(answer).map_err(broken)?;
            *lost = None;
            self.space.events(&mut answer.events);
            self.watches.borrow_mut().hear(id, answer);
            self.carry_out_steps();
        }
    }
}

/// Whether another attempt would fail, too (law 3). The rule is that of etcd's client.
pub(super) fn is_final(status: &Status) -> bool {
    !matches!(status.code(), Code::Unavailable | Code::Internal)
}
