//! Keeps connections to the members, and makes calls over them.
//!
//! Each member has one connection, which is made again whenever it breaks. The calls use the open
//! connections in turn. Their messages are not decoded.
//!
//! Laws:
//!  1. A failed call that may have changed data is not repeated. A call that changes nothing, or
//!     was certainly not sent, goes to another member.
//!  2. If no member can be reached, a call waits at most [`PATIENCE`] for one.
//!  3. A member that has exceeded the timeout of [`Upstream::ask_within`] may be frozen. Until it
//!     answers again, it gets calls only if no other member is available.
//!
//! Worked example: one of three members is killed. The reads that it has not answered go to another
//! member. The proxy tries about once a second to connect to the killed one again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::client::{Next, check_size};
use holdfast_client::link::Link;
use holdfast_client::method;
use holdfast_client::secure::{Route, Secure};
use holdfast_net::call::Method;
use holdfast_net::proto::etcdserverpb as pb;
use prost::Message;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;
use tracing::{info, warn};

/// How long one attempt to connect may take, as in gRPC for Go.
const DIAL: Duration = Duration::from_secs(20);

/// How long a call waits for a connection to any member.
const PATIENCE: Duration = Duration::from_secs(5);

/// The first and the longest pause between two attempts to connect to a member.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The flow-control window of a connection: the largest that HTTP/2 allows. Answers that wait for
/// slow clients use it up, and a smaller window would let them block other calls. Each call also
/// has its own limit.
const WINDOW: u32 = i32::MAX as u32;

/// The most attempts for a call, and the pause between them.
const ATTEMPTS_MAX: u32 = 10;
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(25);

#[derive(Clone, Debug)]
pub(super) struct Options {
    pub secure: Secure,
    /// How often to check that a connection is alive, and how long to wait for the answer; `None`
    /// for no checks.
    pub keepalive: Option<(Duration, Duration)>,
    /// Whether to send keepalive pings even if there is no call.
    pub keepalive_idle: bool,
    /// The largest request, in bytes.
    pub send_max: usize,
    /// The largest answer, in bytes.
    pub receive_max: usize,
}

#[derive(Default)]
struct Line {
    link: RefCell<Option<Link>>,
    /// Whether the member has missed a time limit, and has not answered since (law 3).
    is_silent: Cell<bool>,
    /// The task that keeps the connection. It ends with the line.
    task: RefCell<JoinSet<()>>,
}

pub(super) struct Upstream {
    options: Options,
    lines: RefCell<BTreeMap<String, Rc<Line>>>,
    turn: Cell<usize>,
    /// Counts the connections that were made. Each change wakes the calls that wait for a connection.
    opened: Rc<watch::Sender<u64>>,
}

impl Upstream {
    /// Connects to these endpoints, and keeps the connections.
    ///
    /// # Errors
    /// An endpoint is no address, or a file for TLS cannot be used.
    pub(super) fn new(options: Options, urls: &[String]) -> Result<Rc<Upstream>, String> {
        let options = Options { secure: options.secure.for_endpoints(urls), ..options };
        let (lines, opened) = (RefCell::default(), Rc::new(watch::Sender::new(0)));
        let upstream = Rc::new(Upstream { options, lines, turn: Cell::new(0), opened });
        upstream.set(urls)?;
        Ok(upstream)
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.lines.borrow().keys().cloned().collect()
    }

    pub(super) fn secure(&self) -> &Secure {
        &self.options.secure
    }

    /// Replaces the endpoints.
    ///
    /// # Errors
    /// See [`Upstream::new`]. The endpoints then stay as they were.
    pub(super) fn set(&self, urls: &[String]) -> Result<(), String> {
        let line = |url: &String| {
            let known = self.lines.borrow().get(url).cloned();
            known.map_or_else(|| self.connect(url), Ok).map(|line| (url.clone(), line))
        };
        self.lines.replace(urls.iter().map(line).collect::<Result<_, _>>()?);
        Ok(())
    }

    fn connect(&self, url: &str) -> Result<Rc<Line>, String> {
        let route = self.options.secure.route(url).map_err(|exit| exit.sentence().to_owned())?;
        let endpoint =
            route.endpoint(self.options.keepalive).map_err(|error| format!("{url}: {error}"))?;
        let mut endpoint = endpoint.initial_connection_window_size(WINDOW);
        if self.options.keepalive.is_some() {
            endpoint = endpoint.keep_alive_while_idle(self.options.keepalive_idle);
        }
        let line = Rc::new(Line::default());
        let keeper = Keeper {
            line: Rc::downgrade(&line),
            route,
            endpoint,
            receive_max: self.options.receive_max,
            opened: self.opened.clone(),
        };
        line.task.borrow_mut().spawn_local(keeper.run());
        Ok(line)
    }

    /// The next open connection, in round-robin order.
    ///
    /// # Errors
    /// No member could be reached in time.
    pub(super) async fn link(&self) -> Result<Link, Status> {
        self.line().await.map(|(_, link)| link)
    }

    async fn line(&self) -> Result<(Rc<Line>, Link), Status> {
        let mut opened = self.opened.subscribe();
        let wait = async {
            loop {
                opened.mark_unchanged();
                if let Some(link) = self.next_open() {
                    return link;
                }
                // This cannot fail, because `self` holds the sender.
                let _ = opened.changed().await;
            }
        };
        timeout(PATIENCE, wait).await.map_err(|_| {
            Status::unavailable(format!("no member can be reached: {}", self.urls().join(",")))
        })
    }

    fn next_open(&self) -> Option<(Rc<Line>, Link)> {
        let lines = self.lines.borrow();
        let open =
            lines.values().filter_map(|line| Some((line.clone(), line.link.borrow().clone()?)));
        let mut open: Vec<_> = open.filter(|(_, link)| link.is_open()).collect();
        if open.iter().any(|(line, _)| !line.is_silent.get()) {
            open.retain(|(line, _)| !line.is_silent.get());
        }
        let turn = self.turn.get();
        self.turn.set(turn.wrapping_add(1));
        (!open.is_empty()).then(|| open.swap_remove(turn % open.len()))
    }

    /// Asks one member. An answer that takes longer than `limit` counts as Unavailable.
    pub(crate) async fn ask_within(
        &self,
        limit: Duration,
        method: Method,
        metadata: MetadataMap,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let (line, link) = self.line().await?;
        if let Ok(answered) = timeout(limit, link.ask(method.path(), metadata, message)).await {
            return answered.map_err(|fault| fault.status);
        }
        if !line.is_silent.replace(true) {
            let line = Rc::downgrade(&line);
            tokio::task::spawn_local(async move {
                // An error also clears `is_silent`: the member has answered, or a new connection
                // will be made.
                drop(link.ask(Method::Status.path(), MetadataMap::new(), Bytes::new()).await);
                line.upgrade().inspect(|line| line.is_silent.set(false));
            });
        }
        Err(Status::unavailable(format!("a member has not answered in {limit:?}")))
    }

    /// Makes a call with one request and one answer.
    pub(super) async fn ask(
        &self,
        method: Method,
        metadata: &MetadataMap,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        self.check(&message)?;
        let mut attempt = 1;
        loop {
            let link = self.link().await?;
            let asked = link.ask(method.path(), metadata.clone(), message.clone()).await;
            let fault = match asked {
                Ok(answer) => return Ok(answer),
                Err(fault) => fault,
            };
            let has_others = self.lines.borrow().len() > 1;
            let next = Next::after(&fault, method::is_repeatable(method.path()), has_others);
            if next != Next::MoveOn || attempt == ATTEMPTS_MAX {
                return Err(fault.status);
            }
            attempt += 1;
            sleep(BETWEEN_ATTEMPTS).await;
        }
    }

    /// Refuses a request that is too large, with the message of etcd's client.
    pub(super) fn check(&self, message: &Bytes) -> Result<(), Status> {
        check_size(message.len(), self.options.send_max)
    }

    /// Updates the endpoints regularly from the cluster's list of members.
    pub(crate) async fn synchronize(self: Rc<Upstream>, every: Duration) {
        loop {
            sleep(every).await;
            let request = pb::MemberListRequest::default().encode_to_vec();
            let answer = self.ask(Method::MemberList, &MetadataMap::new(), request.into()).await;
            let members = answer.map_err(|status| status.message().to_owned()).and_then(|answer| {
                pb::MemberListResponse::decode(answer).map_err(|error| error.to_string())
            });
            let before = self.urls();
            let changed = members.and_then(|list| {
                let voters = list.members.into_iter().filter(|one| !one.name.is_empty());
                let voters = voters.filter(|one| !one.is_learner);
                let urls: Vec<String> = voters.flat_map(|one| one.client_ur_ls).collect();
                if urls.is_empty() { Err("they have none".to_owned()) } else { self.set(&urls) }
            });
            if let Err(error) = changed {
                warn!(error, "the members' endpoints could not be learnt; those from before stay");
            } else if self.urls() != before {
                info!(endpoints = self.urls().join(","), "set etcd endpoints by autoSync");
            }
        }
    }
}

/// Keeps the connection to one member open.
struct Keeper {
    line: std::rc::Weak<Line>,
    route: Route,
    endpoint: Endpoint,
    receive_max: usize,
    opened: Rc<watch::Sender<u64>>,
}

impl Keeper {
    async fn run(self) {
        let (mut pause, mut has_warned) = (PAUSE_MIN, false);
        loop {
            let opened = match timeout(DIAL, self.open()).await {
                Ok(opened) => opened.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no answer in {DIAL:?}")),
            };
            match opened {
                Ok(link) => {
                    if std::mem::take(&mut has_warned) {
                        info!(endpoint = self.route.address, "connected to the member again");
                    }
                    let Some(line) = self.line.upgrade() else { return };
                    *line.link.borrow_mut() = Some(link.clone());
                    drop(line);
                    self.opened.send_modify(|count| *count += 1);
                    pause = PAUSE_MIN;
                    link.broken().await;
                }
                Err(error) if !std::mem::replace(&mut has_warned, true) => {
                    warn!(endpoint = self.route.address, error, "cannot connect to the member");
                }
                Err(_) => {}
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn open(&self) -> io::Result<Link> {
        Link::open(self.route.connect().await?, &self.endpoint, self.receive_max).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

    use super::*;

    #[tokio::test]
    async fn members_may_listen_on_unix_sockets() {
        let options = Options {
            secure: Secure::new(Default::default()),
            keepalive: None,
            keepalive_idle: false,
            send_max: 1,
            receive_max: 1,
        };
        let urls = ["http://a:1", "unix:///run/etcd.sock"].map(str::to_owned);
        let upstream = LocalSet::new().run_until(async { Upstream::new(options, &urls) }).await;
        assert_eq!(upstream.map(|upstream| upstream.urls()), Ok(urls.to_vec()));
    }
}
