//! Makes calls to a cluster, over a connection to one of its members at a time.
//!
//! `method.rs` has the methods, and `link.rs` a single connection. Laws: 1. the endpoints are tried
//! in order, the next one when the previous one has failed or has been silent for a moment; 2. when
//! a connection is lost, or its member cannot serve or times out, the next call goes to the next
//! endpoint; 3. a failed call that may have changed data is not retried, unless a retry does no
//! harm; 4. a call has no time limit, unless the client has a deadline ([`Client::until`]).
//!
//! Worked example: with `--endpoints a:2379,b:2379`, the member `a` accepts connections, but never
//! answers. `b` answers a `get` a quarter of a second later.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::stub::Rpc;
use prost::Message;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::codegen::tokio_stream::{Stream, StreamExt};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::exit::Exit;
use crate::link::{Fault, Link};
use crate::local::{self, LocalMember};
use crate::options::{Caller, Options, pings};
use crate::secure::Route;
use crate::secure::unreached::Unreached;
use crate::{API_VERSION, method};

/// Calls one cluster. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    options: Arc<Options>,
    targets: Arc<[Destination]>,
    line: Arc<Mutex<Line>>,
    /// When all calls end with a timeout.
    deadline: Option<Instant>,
    /// Why no endpoint is connected. `None` if this client does not tell the user such causes.
    unreached: Option<Arc<Unreached>>,
}

#[derive(Clone, Debug)]
enum Destination {
    Network(Route),
    Local(Arc<dyn LocalMember>),
}

impl Destination {
    /// Whether the member is known to have stopped serving, even if its connection is still open.
    fn is_down(&self) -> bool {
        matches!(self, Destination::Local(member) if !member.is_serving())
    }

    fn is_gone(&self) -> bool {
        matches!(self, Destination::Local(member) if member.is_gone())
    }
}

/// The connection in use.
#[derive(Debug, Default)]
struct Line {
    link: Option<Link>,
    /// The index of the endpoint in use, or of the one to try first.
    at: usize,
    /// The token of the caller; `None` before the first login.
    token: Option<Token>,
}

impl Line {
    fn uses(&self, link: &Link) -> bool {
        self.link.as_ref().is_some_and(|current| current.is(link))
    }
}

/// The token of a caller. `None` for a caller without a user, or if authentication is off.
type Token = Option<MetadataValue<Ascii>>;

#[derive(Debug)]
pub struct Failure {
    pub status: Status,
    /// Whether the login has failed.
    pub is_login: bool,
}

impl Failure {
    /// Turns the failure into a command's exit, with `code` and the message that `words` makes. A
    /// failed login uses neither, because it has the same exit in all commands.
    pub fn exit(self, code: i32, words: impl FnOnce(&str) -> String) -> Exit {
        match self.is_login {
            true => self.into(),
            false => Exit::new(code, words(&error_text(&self.status))),
        }
    }

    /// Whether a member has refused the call for this reason.
    pub fn is(&self, why: Rejection) -> bool {
        self.status.message() == why.text()
    }

    /// Whether a member has refused the login. Other endpoints would refuse it, too.
    pub fn is_refusal(&self) -> bool {
        self.is_login
            && self.status.code() != Code::DeadlineExceeded
            && !serves_nobody(self.status.message())
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        Failure { status, is_login: false }
    }
}

impl From<Status> for Exit {
    fn from(status: Status) -> Exit {
        Failure::from(status).into()
    }
}

impl From<Failure> for Exit {
    fn from(failure: Failure) -> Exit {
        let code = if failure.is_login { Exit::BAD_CONNECTION } else { Exit::ERROR };
        Exit::new(code, error_text(&failure.status))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    GiveUp,
    LogIn,
    MoveOn,
}

impl Next {
    /// Decides about a retry as etcd's client does. `has_others` tells whether there is more than
    /// one endpoint.
    pub fn after(fault: &Fault, is_repeatable: bool, has_others: bool) -> Next {
        let text = fault.status.message();
        match fault.status.code() {
            _ if fault.is_unsent => Next::MoveOn,
            _ if LOGIN_ENDED.contains(&text) => Next::LogIn,
            _ if text == FOR_VOTERS && has_others => Next::MoveOn,
            // The only endpoint refuses all clients. A retry would hang until that member sends an
            // HTTP/2 frame, and the caller would never see this error.
            _ if serves_nobody(text) && !has_others => Next::GiveUp,
            _ if serves_nobody(text) => Next::MoveOn,
            Code::Unavailable if is_repeatable => Next::MoveOn,
            _ => Next::GiveUp,
        }
    }
}

impl Client {
    /// A client that connects when it is first needed. Its calls have no time limit.
    pub fn new(options: Options) -> Result<Client, Exit> {
        if options.endpoints.is_empty() {
            return Err(Exit::new(Exit::BAD_CONNECTION, "etcdclient: no available endpoints"));
        }
        let secure = options.secure.clone().for_endpoints(&options.endpoints);
        let targets = options.endpoints.iter().map(|endpoint| secure.route(endpoint));
        let targets = targets.map(|route| route.map(Destination::Network));
        let targets = targets.collect::<Result<_, Exit>>()?;
        Ok(Client::of(options, targets))
    }

    /// A client of members in this process. There must be at least one.
    pub fn local(members: impl IntoIterator<Item = Arc<dyn LocalMember>>) -> Client {
        // The members check the sizes of requests.
        let options = Options { send_max: usize::MAX, ..Options::default() };
        Client::of(options, members.into_iter().map(Destination::Local).collect())
    }

    fn of(options: Options, targets: Arc<[Destination]>) -> Client {
        let (options, line) = (Arc::new(options), Arc::default());
        Client { options, targets, line, deadline: None, unreached: None }
    }

    pub fn with_own_connection(&self) -> Client {
        Client { line: Arc::default(), ..self.clone() }
    }

    /// Like [`Client::with_own_connection`], but keeps the token. A login takes a hash of the password.
    pub async fn with_same_login(&self) -> Client {
        let line = Line { token: self.line.lock().await.token.clone(), ..Line::default() };
        Client { line: Arc::new(Mutex::new(line)), ..self.clone() }
    }

    /// A client of the same members, with other credentials and a connection of its own.
    pub fn with_caller(&self, caller: Caller) -> Client {
        let options = Arc::new(Options { caller, ..Options::clone(&self.options) });
        Client { options, ..self.with_own_connection() }
    }

    /// Makes the client tell the user why no endpoint is connected, after a timeout or a long wait.
    pub fn explaining(self) -> Client {
        Client { unreached: Some(Arc::default()), ..self }
    }

    /// Why no endpoint is connected, with a line for each. Only an [explaining](Client::explaining)
    /// client knows that.
    pub fn unreached(&self) -> Vec<String> {
        self.unreached
            .iter()
            .flat_map(|unreached| unreached.lines().clone().into_values())
            .collect()
    }

    /// The same client without a time limit for its calls.
    pub fn patient(&self) -> Client {
        Client { deadline: None, ..self.clone() }
    }

    /// The same client, whose calls end with a timeout at `deadline`.
    pub fn until(&self, deadline: Instant) -> Client {
        Client { deadline: Some(deadline), ..self.clone() }
    }

    /// Connects, unless there is a connection.
    ///
    /// # Errors
    /// No member answers in time, or the login fails.
    pub async fn connect(&self) -> Result<(), Failure> {
        self.in_time(self.link()).await.map(drop)
    }

    /// Makes a unary call, and retries it where that is safe.
    ///
    /// # Errors
    /// See the laws at the head of this file.
    pub async fn ask<Q: Message, A: Message + Default>(
        &self,
        method: &Rpc<Q, A>,
        request: &Q,
    ) -> Result<A, Failure> {
        self.call(method, request, method::is_repeatable(method.path)).await
    }

    /// Like [`Client::ask`], for a request that is safe to retry although its method in general is not.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn ask_idempotent<Q: Message, A: Message + Default>(
        &self,
        method: &Rpc<Q, A>,
        request: &Q,
    ) -> Result<A, Failure> {
        self.call(method, request, true).await
    }

    /// Like [`Client::ask`], but returns the error of a member that cannot serve, instead of retrying.
    pub async fn ask_once<Q: Message, A: Message + Default>(
        &self,
        method: &Rpc<Q, A>,
        request: &Q,
    ) -> Result<A, Failure> {
        self.call(method, request, false).await
    }

    async fn call<Q: Message, A: Message + Default>(
        &self,
        method: &Rpc<Q, A>,
        request: &Q,
        is_repeatable: bool,
    ) -> Result<A, Failure> {
        let answer = self.exchange(method.path, is_repeatable, request.encode_to_vec().into());
        decode(self.in_time(answer).await?).map_err(Failure::from)
    }

    /// Repeats `attempt` until it succeeds or fails permanently. Repeating it must do no harm.
    ///
    /// # Errors
    /// The failure of the last attempt.
    pub async fn persist<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Failure> {
        let attempts = async {
            for _ in 1..ATTEMPTS_MAX {
                match attempt().await {
                    Err(failure) if self.is_passing(&failure) => sleep(BETWEEN_ATTEMPTS).await,
                    result => return result,
                }
            }
            attempt().await
        };
        self.in_time(attempts).await
    }

    /// Whether the call may succeed at another member, or after a new login.
    pub fn is_passing(&self, failure: &Failure) -> bool {
        let text = failure.status.message();
        let may_pass = self.can_renew_identity(text) || failure.status.code() == Code::Unavailable;
        serves_nobody(text) || !failure.is_login && may_pass
    }

    /// Whether a retry can fix `message`, an error about outdated credentials. A user can log in
    /// again. A client certificate needs no login, because the member checks it for each call.
    fn can_renew_identity(&self, message: &str) -> bool {
        match self.options.caller {
            Caller::User(..) => LOGIN_ENDED.contains(&message),
            Caller::Nobody => message == USERS_CHANGED,
            Caller::Token(_) => false,
        }
    }

    pub(crate) fn has_password(&self) -> bool {
        matches!(self.options.caller, Caller::User(..))
    }

    /// Makes the next call log in again.
    pub(crate) async fn log_out(&self) {
        self.line.lock().await.token = None;
    }

    /// Opens a stream. It belongs to one connection, and is not reopened after a failure.
    ///
    /// # Errors
    /// As [`Client::ask`]; a call that failed is not repeated.
    pub async fn converse<Q: Message + 'static, A>(
        &self,
        method: &Rpc<Q, A>,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Answers<A>, Failure> {
        let (link, token) = self.link().await?;
        let mut metadata = metadata(&token);
        if method::needs_leader(method.path) {
            metadata.insert("hasleader", MetadataValue::from_static("true"));
        }
        let requests = requests.map(|message| Bytes::from(message.encode_to_vec()));
        match link.converse(method.path, metadata, requests).await {
            Ok(messages) => Ok(Answers { messages, link, of: std::marker::PhantomData }),
            Err(fault) => {
                self.note(&fault, &link).await;
                Err(fault.status.into())
            }
        }
    }

    /// Gives up a connection, unless another one has replaced it. The next call goes to the next
    /// endpoint.
    pub async fn leave(&self, link: &Link) {
        let mut line = self.line.lock().await;
        if line.uses(link) {
            line.link = None;
            line.at = (line.at + 1) % self.targets.len();
        }
    }

    /// Gives up the current connection, because its member does not answer. Does nothing while a
    /// new connection is being made, or if the client has just left a member.
    pub fn move_on(&self) {
        self.move_on_if(|_| true);
    }

    /// Gives up the current connection if `is_meant` returns true. Does not wait for the lock,
    /// because a connecting task holds it until some member answers.
    fn move_on_if(&self, is_meant: impl FnOnce(&Line) -> bool) {
        if let Ok(mut line) = self.line.try_lock()
            && is_meant(&line)
            && line.link.take().is_some()
        {
            line.at = (line.at + 1) % self.targets.len();
        }
    }

    /// Like [`Client::move_on`], unless another connection has replaced this one.
    pub(crate) fn move_on_from(&self, link: &Link) {
        self.move_on_if(|line| line.uses(link));
    }

    /// Prepares the next call after a failure: may leave the endpoint, and forces a new login.
    /// Without that login, a watch could resume with an old token, and be refused permanently.
    async fn note(&self, fault: &Fault, link: &Link) {
        let next = Next::after(fault, true, self.targets.len() > 1);
        if next == Next::MoveOn {
            self.note_refusal(fault);
            self.leave(link).await;
        }
        if next != Next::GiveUp {
            self.log_out().await;
        }
    }

    /// Repeats a call until a member answers, as far as [`Next`] allows it. Messages are bytes
    /// here, and the future is boxed, so this function is compiled only once.
    fn exchange(
        &self,
        path: &'static str,
        is_repeatable: bool,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Failure>> {
        Box::pin(async move {
            check_size(request.len(), self.options.send_max)?;
            let has_others = self.targets.len() > 1;
            let mut attempt = 1;
            loop {
                let (link, token) = self.link().await?;
                let fault = match link.ask(path, metadata(&token), request.clone()).await {
                    Ok(answer) => return Ok(answer),
                    Err(fault) => fault,
                };
                let next = Next::after(&fault, is_repeatable, has_others);
                match next {
                    _ if next == Next::GiveUp || attempt == ATTEMPTS_MAX => {
                        if has_others && fault.status.code() == Code::Unavailable {
                            self.move_on_from(&link);
                        }
                        return Err(fault.status.into());
                    }
                    Next::LogIn if !self.can_renew_identity(fault.status.message()) => {
                        return Err(fault.status.into());
                    }
                    _ => self.note(&fault, &link).await,
                }
                attempt += 1;
                sleep(BETWEEN_ATTEMPTS).await;
            }
        })
    }

    /// The connection in use, or a new one, and the caller's token.
    async fn link(&self) -> Result<(Link, Token), Failure> {
        let mut line = self.line.lock().await;
        loop {
            let is_down = self.targets[line.at].is_down();
            let link = match line.link.take().filter(|link| link.is_open() && !is_down) {
                Some(link) => link,
                None => {
                    let (link, at) = self.dial(line.at).await?;
                    line.at = at;
                    link
                }
            };
            line.link = Some(link.clone());
            if let Some(token) = &line.token {
                return Ok((link, token.clone()));
            }
            match self.log_in(&link).await {
                Ok(token) => line.token = Some(token),
                Err(fault)
                    if Next::after(&fault, true, false) == Next::MoveOn
                        || serves_nobody(fault.status.message()) && self.targets.len() > 1 =>
                {
                    self.note_refusal(&fault);
                    line.link = None;
                    line.at = (line.at + 1) % self.targets.len();
                    sleep(BETWEEN_ATTEMPTS).await;
                }
                Err(fault) => return Err(Failure { status: fault.status, is_login: true }),
            }
        }
    }

    /// Connects to whichever endpoint answers first, trying them from the index `first` on. Also returns
    /// that endpoint's index. Fails only if all members are local and have stopped for good.
    ///
    /// Each endpoint is retried independently, so a silent one does not delay the others.
    fn dial(&self, first: usize) -> BoxFuture<'_, Result<(Link, usize), Failure>> {
        Box::pin(async move {
            let attempt = |at: usize, pause: Option<Duration>| {
                let (target, options) = (self.targets[at].clone(), self.options.clone());
                async move {
                    if let Some(pause) = pause {
                        sleep(pause).await;
                    }
                    let opened = timeout(options.dial_limit(), open(&target, &options)).await;
                    (opened.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())), at)
                }
            };
            let count = self.targets.len();
            let mut untried = (0..count).map(|step| (first + step) % count);
            let mut attempts = JoinSet::new();
            let mut explain_at = Some(Instant::now() + UNEXPLAINED_MAX);
            loop {
                if explain_at.take_if(|at| *at <= Instant::now()).is_some() {
                    self.explain();
                }
                if let Some(at) = untried.next() {
                    // An endpoint counts as timed out until its first attempt ends.
                    self.note_unreached(at, &ErrorKind::TimedOut.into());
                    attempts.spawn(attempt(at, None));
                }
                match timeout(PATIENCE, attempts.join_next()).await {
                    Ok(Some(Ok((Ok(link), at)))) => {
                        if let Some(unreached) = &self.unreached {
                            unreached.clear();
                        }
                        return Ok((link, at));
                    }
                    Ok(Some(Ok((Err(error), at)))) if !self.targets[at].is_gone() => {
                        self.note_unreached(at, &error);
                        attempts.spawn(attempt(at, Some(BETWEEN_DIALS)));
                    }
                    Ok(None) => return Err(Status::failed_precondition(local::GONE).into()),
                    Ok(Some(_)) | Err(_) => {}
                }
            }
        })
    }

    fn note_unreached(&self, at: usize, error: &io::Error) {
        if let (Some(unreached), Destination::Network(route)) = (&self.unreached, &self.targets[at])
        {
            unreached.note(at, route, error);
        }
    }

    fn note_refusal(&self, fault: &Fault) {
        let text = fault.status.message();
        if let Some(unreached) = self.unreached.as_ref().filter(|_| serves_nobody(text)) {
            unreached.note_refusal(text);
        }
    }

    fn explain(&self) {
        if let Some(unreached) = &self.unreached {
            unreached.report(&self.options.secure);
        }
    }

    /// Logs the caller in, and returns the token. If authentication is off, there is no token, and
    /// the password is not checked.
    async fn log_in(&self, link: &Link) -> Result<Token, Fault> {
        let refused = |status| Fault { status, is_unsent: false };
        let token = match &self.options.caller {
            Caller::Nobody => return Ok(None),
            Caller::Token(token) => token.0.clone(),
            Caller::User(name, password) => {
                let (name, password) = (text(name), text(&password.0));
                let (name, password) = (name.map_err(refused)?, password.map_err(refused)?);
                let request = pb::AuthenticateRequest { name, password }.encode_to_vec();
                let path = method::AUTHENTICATE.path;
                match link.ask(path, metadata(&None), request.into()).await {
                    Ok(answer) => {
                        decode::<pb::AuthenticateResponse>(answer).map_err(refused)?.token.into()
                    }
                    Err(fault) if fault.status.message() == NOT_ENABLED => return Ok(None),
                    Err(fault) => return Err(fault),
                }
            }
        };
        let mut value = MetadataValue::try_from(&token[..]).map_err(|_| {
            refused(Status::invalid_argument("the token has characters that no token has"))
        })?;
        value.set_sensitive(true);
        Ok(Some(value))
    }

    async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let Some(deadline) = self.deadline else { return work.await };
        let had_time = Instant::now() < deadline;
        let first = self.line.try_lock().ok().map(|line| line.at);
        if let Ok(result) = timeout_at(deadline, work).await {
            return result;
        }
        if had_time {
            self.explain();
            // Leaves this member: if it is frozen or partitioned from its peers, the next call
            // would time out, too.
            self.move_on_if(|line| self.targets.len() > 1 && Some(line.at) == first);
        }
        let is_login =
            self.has_password() && self.line.try_lock().is_ok_and(|line| line.token.is_none());
        Err(Failure { status: Status::deadline_exceeded(DEADLINE), is_login })
    }
}

/// A connection to one endpoint.
async fn open(target: &Destination, options: &Options) -> io::Result<Link> {
    match target {
        Destination::Network(route) => open_route(route, options).await,
        Destination::Local(member) => {
            let stream = member.connect().ok_or(ErrorKind::ConnectionRefused)?;
            Link::open(stream, &member.endpoint(), options.receive_max).await
        }
    }
}

async fn open_route(target: &Route, options: &Options) -> io::Result<Link> {
    let endpoint = target.endpoint(pings(options.keepalive)).map_err(io::Error::other)?;
    let open = async |probe_after| {
        let stream = target.connect().await;
        let stream = stream.inspect_err(|error| options.secure.explain(target, error))?;
        Link::open_probing(stream, &endpoint, options.receive_max, Some(probe_after)).await
    };
    // Delays the health check of a silent server until all other endpoints have been tried.
    let (begun, delay) = (Instant::now(), PATIENCE * 2 * options.endpoints.len() as u32);
    match open(delay).await {
        // A fenced member closes a silent connection after a second, which may be sooner.
        Err(error)
            if error.kind() == io::ErrorKind::UnexpectedEof && begun.elapsed() > PATIENCE =>
        {
            tokio::time::sleep(delay.saturating_sub(begun.elapsed())).await;
            open(Duration::ZERO).await
        }
        opened => opened,
    }
}

/// Refuses a request of more than `max` bytes, as etcd's client does.
pub fn check_size(bytes: usize, max: usize) -> Result<(), Status> {
    if bytes > max {
        let text = format!("trying to send message larger than max ({bytes} vs. {max})");
        return Err(Status::resource_exhausted(text));
    }
    Ok(())
}

fn metadata(token: &Token) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    metadata.insert("client-api-version", MetadataValue::from_static(API_VERSION));
    if let Some(token) = token {
        metadata.insert("token", token.clone());
    }
    metadata
}

fn decode<A: Message + Default>(message: Bytes) -> Result<A, Status> {
    A::decode(message).map_err(|cause| Status::internal(format!("the answer is broken: {cause}")))
}

/// Converts bytes for a protobuf `string` field. Invalid UTF-8 is not replaced: it causes the same
/// error as in etcd's client.
pub fn text(bytes: &[u8]) -> Result<String, Status> {
    String::from_utf8(bytes.to_vec()).map_err(|_| {
        Status::internal("grpc: error while marshaling: string field contains invalid UTF-8")
    })
}

#[derive(Debug)]
pub struct Answers<A> {
    messages: tonic::Streaming<Bytes>,
    pub link: Link,
    of: std::marker::PhantomData<fn() -> A>,
}

impl<A: Message + Default> Answers<A> {
    /// The next answer; `None` if the call has ended successfully. Dropping the future loses no
    /// answer.
    ///
    /// # Errors
    /// The call has failed. The client has already chosen the endpoint for the next call.
    pub async fn next(&mut self, client: &Client) -> Result<Option<A>, Failure> {
        match self.messages.message().await {
            Ok(message) => Ok(message.map(decode).transpose()?),
            Err(status) => {
                let fault = Fault::of(status);
                client.note(&fault, &self.link).await;
                Err(fault.status.into())
            }
        }
    }
}

/// A stream of the messages that are sent into a channel.
pub struct Queue<T>(pub mpsc::Receiver<T>);

impl<T> Stream for Queue<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_recv(context)
    }
}

/// Whether a member has refused a watch because the caller's login has ended. `reason` is the
/// `cancel_reason` of its answer.
pub fn has_login_ended(reason: &str) -> bool {
    LOGIN_ENDED.iter().any(|message| reason.ends_with(message))
}

/// Whether `text` is the error of a fenced or withdrawn member, which serves no clients. Such a
/// member has not carried out the call.
fn serves_nobody(text: &str) -> bool {
    [Rejection::Fenced, Rejection::Withdrawn].iter().any(|why| why.text() == text)
}

/// The error text of a failed call. gRPC's code is added, except to etcd's own messages.
pub fn error_text(status: &Status) -> String {
    let text = status.message();
    match status.code() {
        _ if text.starts_with("etcdserver: ") => text.to_owned(),
        Code::DeadlineExceeded => DEADLINE.to_owned(),
        Code::Cancelled => "context canceled".to_owned(),
        code => format!("rpc error: code = {code:?} desc = {text}"),
    }
}

/// etcd's answer to a login while authentication is off.
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";

/// etcd's answer if users or roles have changed since the caller was authenticated.
const USERS_CHANGED: &str = "etcdserver: revision of auth store is old";

/// etcd's answers to a caller whose login has expired.
const LOGIN_ENDED: [&str; 3] =
    ["etcdserver: invalid auth token", USERS_CHANGED, "etcdserver: user name is empty"];

/// The answer of a learner to a call that only voters serve.
const FOR_VOTERS: &str = "etcdserver: rpc not supported for learner";

/// Go's message when the deadline of a context has passed.
pub const DEADLINE: &str = "context deadline exceeded";

const ATTEMPTS_MAX: u32 = 100;
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(25);
/// How long an endpoint may be silent before the next one is tried at the same time.
const PATIENCE: Duration = Duration::from_millis(250);
/// The pause between two attempts to connect to one endpoint.
const BETWEEN_DIALS: Duration = Duration::from_millis(100);
/// How long a client waits for a connection before it tells the user the cause.
const UNEXPLAINED_MAX: Duration = Duration::from_secs(5);
