//! Answers the calls of clients by calls to the members.
//!
//! ```text
//!  client ─► connection (net) ─► Hall ─► a task for each call ─► Upstream ─► member
//! ```
//!
//! [`super::watching`] serves watches. [`super::reads`] and [`super::renewals`] share answers
//! between clients.
//!
//! Laws:
//!  1. If a client cancels its call, the call to the member is cancelled, too.
//!  2. A client's token is sent with each of its calls. The proxy itself knows no users.
//!  3. The queues of messages to and from a client are bounded.
//!
//! Worked example: a put arrives. Its task sends the same bytes to a member, and returns the bytes
//! of the answer.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use bytes::Bytes;
use holdfast_client::link::Fault;
use holdfast_member::config::STREAM_BYTES_MAX;
use holdfast_net::call::{self, Call, FromClient, GrpcStatus, Method, Reply, StreamId};
use holdfast_net::grpc::{Services, Streams, Taken};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::wire::decode_request;
use prost::{Message, Name};
use tokio::sync::{Notify, mpsc};
use tokio::task::{AbortHandle, JoinSet, spawn_local};
use tokio::time::Instant;
use tonic::codegen::tokio_stream;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::confinement::Confinement;
use super::members::Members;
use super::reads::{Question, Reads, Span, written_by};
use super::renewal_call::RenewalCall;
use super::renewals::{Lease, Renewals};
use super::space::Space;
use super::upstream::Upstream;
use super::watches::{SourceId, Watches};
use super::watching::Source;
use crate::ctl::flags::Flags;

/// The most messages of one call that can wait to be processed. A client with many leases renews
/// all of them at once.
const INBOX_MAX: usize = 1 << 16;

/// The most lease renewals that one client can have in flight.
const RENEWALS_MAX: usize = 1024;

pub(super) struct Proxy {
    pub streams: Rc<Streams>,
    pub upstream: Rc<Upstream>,
    pub space: Space,
    pub confinement: Confinement,
    /// Answers to serializable reads, which can be reused.
    pub reads: RefCell<Reads>,
    /// The watches of clients, which share the proxy's own watches.
    pub watches: RefCell<Watches>,
    pub sources: RefCell<BTreeMap<SourceId, Source>>,
    /// Renewals of leases, which clients share.
    pub renewals: Rc<Renewals>,
    /// The proxies that MemberList returns; `None` if it returns the cluster's members.
    pub members: Option<Rc<Members>>,
    /// `--experimental-serializable-ordering`
    pub is_ordered: bool,
    /// `--cache-permissions`
    pub caches_permissions: bool,
    calls: RefCell<HashMap<StreamId, Open>>,
}

struct Open {
    method: Method,
    task: AbortHandle,
    /// Passes the client's further messages to the task. `None` if the client can send only one, or
    /// has sent its last one.
    messages: Option<mpsc::Sender<Bytes>>,
    room: Rc<Notify>,
    requires_leader: bool,
}

pub(super) struct CallInput {
    pub messages: mpsc::Receiver<Bytes>,
    /// Notifies the task when the client can take more answers.
    pub room: Rc<Notify>,
}

/// Receives the events of clients' connections.
pub(super) struct ProxyServices(pub Rc<Proxy>);

impl Services for ProxyServices {
    fn handle(&mut self, event: FromClient) {
        match event {
            FromClient::Call(call) => self.0.begin(call),
            FromClient::Message { stream, message } => self.0.take(stream, message),
            FromClient::HalfClosed { stream } => self.0.hear_no_more(stream),
            FromClient::Cancelled { stream } => self.0.forget(stream),
            FromClient::Writable { stream } => {
                if let Some(open) = self.0.calls.borrow().get(&stream) {
                    open.room.notify_one();
                }
            }
        }
    }

    fn batch_end(&mut self) {}
}

/// How a call ends: with this last message, or with `None` if all messages were sent before.
type Ended = Result<Option<Bytes>, Status>;

impl Proxy {
    pub(super) fn new(flags: &Flags, upstream: Rc<Upstream>, confinement: Confinement) -> Proxy {
        Proxy {
            streams: Rc::new(Streams::new(0, STREAM_BYTES_MAX)),
            upstream,
            space: Space::new(flags.bytes("namespace")),
            confinement,
            reads: RefCell::default(),
            watches: RefCell::default(),
            sources: RefCell::default(),
            renewals: Rc::default(),
            members: None,
            is_ordered: flags.switch("experimental-serializable-ordering"),
            caches_permissions: flags.switch("cache-permissions"),
            calls: RefCell::default(),
        }
    }

    fn begin(self: &Rc<Proxy>, mut call: Call) {
        // As in etcd's proxy, an empty token counts as no token.
        call.metadata.token.take_if(|token| token.is_empty());
        let (stream, method) = (call.stream, call.method);
        let requires_leader = call.metadata.require_leader;
        let has_many = method.is_client_stream();
        let (messages, inbox) = mpsc::channel(if has_many { INBOX_MAX } else { 1 });
        let room = Rc::new(Notify::new());
        let line = CallInput { messages: inbox, room: room.clone() };
        let proxy = self.clone();
        let task = spawn_local(async move {
            let ended = proxy.clone().serve(call, line).await;
            proxy.end(stream, ended);
        });
        let messages = has_many.then_some(messages);
        let open = Open { method, task: task.abort_handle(), messages, room, requires_leader };
        self.calls.borrow_mut().insert(stream, open);
    }

    fn take(&self, stream: StreamId, message: Bytes) {
        let sender = self.calls.borrow().get(&stream).and_then(|open| open.messages.clone());
        if sender.is_some_and(|sender| sender.try_send(message).is_err()) {
            let text = format!("more than {INBOX_MAX} requests of this call wait");
            self.end(stream, Err(Status::resource_exhausted(text)));
        }
    }

    /// Notes that a client has sent its last message. As in etcd, its watches go on, and a call
    /// with renewals ends when all are answered.
    fn hear_no_more(&self, stream: StreamId) {
        let mut calls = self.calls.borrow_mut();
        let open = calls.get_mut(&stream).filter(|open| open.method == Method::LeaseKeepAlive);
        if let Some(open) = open {
            open.messages = None;
        }
    }

    fn forget(&self, stream: StreamId) {
        if let Some(open) = self.calls.borrow_mut().remove(&stream) {
            open.task.abort();
        }
    }

    /// Ends a call with its last reply. The call's own task or any other code may do this.
    pub(super) fn end(&self, stream: StreamId, ended: Ended) {
        self.forget(stream);
        let reply = match ended {
            Ok(Some(message)) => Reply::Message { stream, message: message.into(), last: true },
            Ok(None) => Reply::End { stream, status: status_of(&Status::ok("")) },
            Err(status) => Reply::End { stream, status: status_of(&status) },
        };
        // An error is ignored, because the client may have disconnected.
        let _: Taken = self.streams.reply(reply);
    }

    pub(super) fn that_require_leader(
        &self,
        streams: impl IntoIterator<Item = StreamId>,
    ) -> Vec<StreamId> {
        let calls = self.calls.borrow();
        let requires =
            |stream: &StreamId| calls.get(stream).is_some_and(|open| open.requires_leader);
        streams.into_iter().filter(requires).collect()
    }

    async fn serve(self: Rc<Proxy>, call: Call, mut line: CallInput) -> Ended {
        self.confine(&call).await?;
        match call.method {
            Method::Watch => self.watch(&call, &mut line).await.map(|()| None),
            Method::LeaseKeepAlive => self.keep_alive(&call, &mut line).await.map(|()| None),
            Method::RangeStream | Method::Snapshot | Method::Observe | Method::HealthWatch => {
                self.listen(&call, &line).await.map(|()| None)
            }
            _ => self.answer(&call).await.map(Some),
        }
    }

    async fn answer(&self, call: &Call) -> Result<Bytes, Status> {
        match (call.method, &self.members) {
            (Method::Range, _) => self.range(call).await,
            (Method::Put | Method::DeleteRange | Method::Txn, _) => self.write(call).await,
            (method, _) if outdates_reads(method) => {
                let answer = self.pass(call, call.message.clone()).await;
                self.reads.borrow_mut().clear(Instant::now());
                answer
            }
            (Method::LeaseLeases, _) if self.confinement.hides_leases() => {
                self.list_leases(&call.metadata).await
            }
            (Method::MemberList, Some(members)) => {
                Ok(members.list(self.watches.borrow().header()).encode_to_vec().into())
            }
            _ => self.pass(call, call.message.clone()).await,
        }
    }

    async fn pass(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        let request = self.space.request(call.method, message)?;
        let metadata = metadata(&call.metadata)?;
        let answer = self.upstream.ask(call.method, &metadata, request).await?;
        self.space.answer(call.method, answer)
    }

    async fn range(&self, call: &Call) -> Result<Bytes, Status> {
        let mut ask: pb::RangeRequest = read(&call.message)?;
        let is_kept = ask.serializable && !self.is_ordered;
        let question = is_kept.then(|| {
            // Copies the message, or the cache would keep the whole shared receive buffer in memory.
            (call.metadata.token.clone(), Bytes::copy_from_slice(&call.message))
        });
        if let Some(question) = &question
            && let Some(answer) = self.cached(call, &ask, question).await
        {
            return Ok(answer);
        }
        let (sent, seen) = (Instant::now(), self.watches.borrow().header().revision);
        let mut answer = self.pass(call, call.message.clone()).await?;
        let mut header = header_of(&answer)?;
        if self.is_ordered && ask.serializable && header.revision < seen {
            // This member is behind a revision that a client has seen, so the read is repeated as a
            // linearizable one.
            ask.serializable = false;
            answer = self.pass(call, ask.encode_to_vec().into()).await?;
            header = header_of(&answer)?;
        }
        match ask.serializable {
            true => self.watches.borrow_mut().note(&header),
            false => self.watches.borrow_mut().note_linearizable(&header, seen),
        }
        if let Some(question) = question {
            let (span, read) =
                (Span::new(&ask.key, &ask.range_end), (answer.clone(), header.revision));
            self.reads.borrow_mut().keep(sent, question, span, read);
        }
        Ok(answer)
    }

    /// The cached answer to a read, if the client still has the permission for it.
    async fn cached(
        &self,
        call: &Call,
        ask: &pb::RangeRequest,
        question: &Question,
    ) -> Option<Bytes> {
        let is_cached = self.reads.borrow().has(Instant::now(), question);
        // After any failure the read itself goes to a member, which gives the right error.
        if is_cached && !self.caches_permissions && self.check_read(call, ask).await.is_err() {
            self.reads.borrow_mut().remove(question);
        }
        self.reads.borrow_mut().find(Instant::now(), question)
    }

    async fn write(&self, call: &Call) -> Result<Bytes, Status> {
        let message = &call.message;
        let spans = match call.method {
            Method::Put => {
                let put: pb::PutRequest = read(message)?;
                vec![Span::new(&put.key, &Bytes::new())]
            }
            Method::DeleteRange => {
                let delete: pb::DeleteRangeRequest = read(message)?;
                vec![Span::new(&delete.key, &delete.range_end)]
            }
            _ => written_by(&read(message)?),
        };
        let answered = self.pass(call, call.message.clone()).await;
        // A failed write may still have changed the data.
        let header = answered.as_ref().map_or(Ok(pb::ResponseHeader::default()), header_of)?;
        self.watches.borrow_mut().note(&header);
        self.reads.borrow_mut().wrote(header.revision, &spans);
        answered
    }

    /// Forwards a call whose answer is a stream.
    async fn listen(&self, call: &Call, line: &CallInput) -> Result<(), Status> {
        let request = self.space.request(call.method, call.message.clone())?;
        let (path, metadata) = (call.method.path(), metadata(&call.metadata)?);
        let link = self.upstream.link().await?;
        let answers = link.converse(path, metadata, tokio_stream::once(request)).await;
        let mut answers = answers.map_err(|fault| fault.status)?;
        while let Some(answer) =
            answers.message().await.map_err(|status| Fault::of(status).status)?
        {
            let message = self.space.answer(call.method, answer)?.into();
            match self.streams.reply(Reply::Message { stream: call.stream, message, last: false }) {
                Taken::Yes => {}
                Taken::Full => line.room.notified().await,
                Taken::Gone => return Ok(()),
            }
        }
        Ok(())
    }

    async fn keep_alive(self: &Rc<Proxy>, call: &Call, line: &mut CallInput) -> Result<(), Status> {
        let (mut renewals, mut is_last) = (JoinSet::new(), false);
        // A token may expire before the client's call ends. Only an open call at a member outlasts it.
        let mut lasting: Option<Rc<RenewalCall>> = None;
        while !is_last || !renewals.is_empty() {
            tokio::select! {
                biased;
                Some(renewed) = renewals.join_next() => {
                    let renewed: Result<pb::LeaseKeepAliveResponse, Status> =
                        renewed.map_err(|error| Status::internal(error.to_string()))?;
                    let message = Bytes::from(renewed?.encode_to_vec()).into();
                    let reply = Reply::Message { stream: call.stream, message, last: false };
                    let _: Taken = self.streams.reply(reply);
                }
                message = line.messages.recv(), if !is_last && renewals.len() < RENEWALS_MAX => {
                    let Some(message) = message else {
                        is_last = true;
                        continue;
                    };
                    let ask: pb::LeaseKeepAliveRequest = read(&message)?;
                    let given = call.metadata.clone();
                    let (token, requires_leader) = (given.token.clone(), given.require_leader);
                    if token.is_some() && lasting.as_ref().is_none_or(|call| call.has_ended()) {
                        let call = RenewalCall::open(self.upstream.clone(), metadata(&given)?);
                        lasting = Some(Rc::new(call));
                    }
                    let lease = Lease { id: ask.id, token, requires_leader };
                    let request = self.clone().renew(given, lasting.clone(), ask.id);
                    renewals.spawn_local(self.renewals.clone().renew(lease, request));
                }
            }
        }
        Ok(())
    }

    /// Renews one lease over `lasting`, the client's open call at a member. If that fails, the
    /// renewal gets a new call, so that one lease's error affects no other.
    async fn renew(
        self: Rc<Proxy>,
        given: call::Metadata,
        lasting: Option<Rc<RenewalCall>>,
        id: i64,
    ) -> Result<pb::LeaseKeepAliveResponse, Status> {
        if self.hides_lease(&given, id).await? {
            // An error would end the client's call, and with it the renewals of its own leases.
            let header = Some(self.watches.borrow().header());
            return Ok(pb::LeaseKeepAliveResponse { header, id, ttl: 0 });
        }
        if let Some(lasting) = lasting
            && let Ok(answer) = lasting.renew(id).await
        {
            return Ok(answer);
        }
        let mut attempt = 1;
        loop {
            match RenewalCall::open(self.upstream.clone(), metadata(&given)?).renew(id).await {
                // Repeating a renewal does no harm.
                Err(status) if status.code() == Code::Unavailable && attempt < 5 => attempt += 1,
                answered => return answered,
            }
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    }
}

/// Whether a call makes cached reads stale: it can change keys that it does not name, compact old
/// revisions, or take a permission away.
fn outdates_reads(method: Method) -> bool {
    use Method::*;
    matches!(method, LeaseRevoke | Compact | Lock | Unlock | Campaign | Proclaim | Resign)
        || matches!(method, AuthEnable | UserDelete | UserChangePassword | UserRevokeRole)
        || matches!(method, RoleDelete | RoleGrantPermission | RoleRevokePermission)
}

/// The metadata of a call to a member, with the client's token (law 2).
pub(super) fn metadata(given: &call::Metadata) -> Result<MetadataMap, Status> {
    let mut metadata = MetadataMap::new();
    if let Some(token) = &given.token {
        let token = MetadataValue::try_from(token.as_str());
        let mut token =
            token.map_err(|_| Status::unauthenticated("etcdserver: invalid auth token"))?;
        token.set_sensitive(true);
        metadata.insert("token", token);
    }
    if given.require_leader {
        metadata.insert("hasleader", MetadataValue::from_static("true"));
    }
    if let Some(version) = &given.client_api_version {
        let version = version.as_deref().ok().and_then(|text| MetadataValue::try_from(text).ok());
        let invalid = || Status::invalid_argument("etcdserver: invalid client api version");
        metadata.insert("client-api-version", version.ok_or_else(invalid)?);
    }
    Ok(metadata)
}

/// Decodes only the header of an answer. The header is field 1 of every answer.
#[derive(Clone, PartialEq, Message)]
struct Headed {
    #[prost(message, optional, tag = "1")]
    header: Option<pb::ResponseHeader>,
}

pub(super) fn header_of(answer: &Bytes) -> Result<pb::ResponseHeader, Status> {
    let headed = Headed::decode(answer.clone()).map_err(broken)?;
    Ok(headed.header.unwrap_or_default())
}

/// Decodes a client's request as a member does.
pub(super) fn read<M: Name + Default>(message: &Bytes) -> Result<M, Status> {
    decode_request(message).map_err(|status| Status::internal(status.message))
}

pub(super) fn broken(error: prost::DecodeError) -> Status {
    Status::internal(format!("grpc: error unmarshalling request: {error}"))
}

fn status_of(status: &Status) -> GrpcStatus {
    let code = match status.code() {
        Code::Ok => call::Code::Ok,
        Code::Cancelled => call::Code::Canceled,
        Code::InvalidArgument => call::Code::InvalidArgument,
        Code::DeadlineExceeded => call::Code::DeadlineExceeded,
        Code::NotFound => call::Code::NotFound,
        Code::PermissionDenied => call::Code::PermissionDenied,
        Code::ResourceExhausted => call::Code::ResourceExhausted,
        Code::FailedPrecondition => call::Code::FailedPrecondition,
        Code::OutOfRange => call::Code::OutOfRange,
        Code::Unimplemented => call::Code::Unimplemented,
        Code::Internal => call::Code::Internal,
        Code::Unavailable => call::Code::Unavailable,
        Code::DataLoss => call::Code::DataLoss,
        Code::Unauthenticated => call::Code::Unauthenticated,
        // Members do not use these codes.
        Code::Unknown | Code::AlreadyExists | Code::Aborted => call::Code::Unknown,
    };
    GrpcStatus { code, message: status.message().to_owned() }
}
