//! Runs the shipped server code for client connections.
//!
//! Each connection has its own `grpc::serve`, and each edge has one `EdgeServices`.
//!
//! A task is polled only after its waker was called. A timer calls the waker only when its time has
//! come on the member's clock. So a missing wake-up has the same effect as in production.
//!
//! Leaves out the driver, and the transport of bytes ([`crate::traffic::connections`]).
//!
//! Worked example: a piece of a request arrives, and wakes the task of its connection. The member's
//! next turn polls the task, passes the request to the driver, and polls the task again for the
//! answer.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Answered;
use holdfast_core::api::request::Op;
use holdfast_core::limits::Limits;
use holdfast_core::time::Instant;
use holdfast_member::driver::DriverInput;
use holdfast_member::edge::Edge;
use holdfast_member::services::{EdgeServices, ServicesConfig};
use holdfast_member::telemetry::slow_log::SlowOptions;
use holdfast_net::call::FromClient;
use holdfast_net::grpc::{
    Ceiling, GrpcOptions, ServeError, Services, Sleep, Streams, Timer, serve,
};
use holdfast_net::tls::TlsStream;
use holdfast_net::wire::{Origin, WireLimits};
use tokio::sync::oneshot;

use super::asked::Asked;
use super::edges::SimMailbox;
use crate::clients::tls::server_session;
use crate::config::transport::TransportMix;
use crate::hardware::pipe::Socket;
use crate::laws::Requests;

/// The most times that one turn polls a task that keeps waking itself.
const PASSES: usize = 4;

/// The size of the memory pool for requests. It fills only if writes pile up without a leader.
pub(super) const REQUEST_POOL_BYTES: usize = 128 << 10;

/// The numbers of calls without an answer, of watch streams, and of connections.
pub(crate) type Held = (usize, usize, usize);

/// An edge with its services and connections.
pub(crate) struct GrpcServer {
    services: Rc<RefCell<EdgeServices>>,
    streams: Rc<Streams>,
    timers: Rc<Timers>,
    /// The mailbox of an edge that is not on the driver's thread.
    mailbox: Option<Rc<SimMailbox>>,
    asked: Rc<RefCell<Asked>>,
    options: GrpcOptions,
    tasks: BTreeMap<u64, Task>,
    /// Whether the services have queued requests for the driver outside any connection task. A
    /// multi-step call does so when it gets an answer and makes its next request.
    woken: Rc<Cell<bool>>,
    pub stopping: bool,
    ended: Vec<(u64, Result<(), ServeError>)>,
    polled: BTreeSet<u64>,
}

type Outcome = Result<(), ServeError>;

struct Task {
    future: Pin<Box<dyn Future<Output = Outcome>>>,
    flag: Arc<Flag>,
}

pub(crate) struct GrpcServerConfig<'a> {
    pub origin: Origin,
    pub limits: &'a Limits,
    pub mix: &'a TransportMix,
    /// The pool for unsent messages, if the connections share their memory.
    pub unsent_pool_bytes: Option<usize>,
    /// The index of the edge. Every edge except the first has a `mailbox`.
    pub place: usize,
    pub mailbox: Option<Rc<SimMailbox>>,
}

impl GrpcServer {
    pub(crate) fn new(edge: Edge, now: Instant, config: &GrpcServerConfig<'_>) -> GrpcServer {
        let timers = Rc::new(Timers::new(now));
        let streams = Streams::new(config.place as u8, config.mix.stream_bytes_max);
        let ceiling = config.mix.ceiling_bytes.map_or_else(Ceiling::default, Ceiling::new);
        let streams = Rc::new(match config.unsent_pool_bytes.or(config.mix.ceiling_bytes) {
            Some(bytes) => streams.sharing_memory(REQUEST_POOL_BYTES, bytes).below(ceiling),
            None => streams,
        });
        let clock = timers.clone();
        let woken = Rc::new(Cell::new(false));
        let waking = woken.clone();
        let limits = config.limits;
        let settings = ServicesConfig {
            origin: config.origin,
            limits: WireLimits {
                txn_ops_max: limits.txn_ops_max,
                request_bytes_max: limits.request_bytes_max,
            },
            election_timeout: limits.election_timeout,
            streams: streams.clone(),
            clock: Rc::new(move || clock.now.get()),
            wake: Rc::new(move || waking.set(true)),
            slow: SlowOptions::default(),
            reports: Default::default(),
        };
        let asked = Asked::new(edge.last_request());
        let mut options = GrpcOptions::new(Rc::new(MemberTimer(timers.clone())));
        *options = config.mix.options.clone();
        GrpcServer {
            services: Rc::new(RefCell::new(EdgeServices::new(edge, settings))),
            streams,
            timers,
            mailbox: config.mailbox.clone(),
            asked: Rc::new(RefCell::new(asked)),
            options,
            tasks: BTreeMap::new(),
            woken,
            stopping: false,
            ended: Vec::new(),
            polled: BTreeSet::new(),
        }
    }

    /// Serves a new connection, from which `first` was already read.
    pub(crate) fn accept(&mut self, connection: u64, socket: Socket, first: Bytes) {
        let (services, streams, options) = self.services();
        self.begin(connection, Box::pin(serve(socket, first, services, streams, options)));
    }

    pub(crate) fn accept_securely(&mut self, connection: u64, socket: Socket) {
        let (services, streams, options) = self.services();
        let server = async {
            let stream = TlsStream::connect(socket, server_session()).await;
            let stream = stream.map_err(|error| ServeError::Http2(error.to_string()))?;
            serve(stream, Bytes::new(), services, streams, options).await
        };
        self.begin(connection, Box::pin(server));
    }

    pub(super) fn services(&self) -> (Rc<RefCell<dyn Services>>, Rc<Streams>, GrpcOptions) {
        let services = RecordingServices {
            services: self.services.clone(),
            mailbox: self.mailbox.clone(),
            timers: self.timers.clone(),
            asked: self.asked.clone(),
        };
        (Rc::new(RefCell::new(services)), self.streams.clone(), self.options.clone())
    }

    pub(super) fn timer(&self) -> Rc<dyn Timer> {
        Rc::new(MemberTimer(self.timers.clone()))
    }

    pub(super) fn propose(&mut self, op: Op) -> oneshot::Receiver<Answered> {
        self.services.borrow_mut().propose(op)
    }

    pub(super) fn begin(
        &mut self,
        connection: u64,
        future: Pin<Box<dyn Future<Output = Outcome>>>,
    ) {
        self.tasks.insert(connection, Task { future, flag: Arc::new(Flag(true.into())) });
    }

    pub(crate) fn run(&mut self, now: Instant) {
        self.timers.ring(now);
        for _ in 0..PASSES {
            let woken = self.tasks.iter().filter(|(_, task)| task.flag.take());
            let woken: Vec<u64> = woken.map(|(connection, _)| *connection).collect();
            if woken.is_empty() {
                return;
            }
            for connection in woken {
                let Some(task) = self.tasks.get_mut(&connection) else { continue };
                self.polled.insert(connection);
                let waker = Waker::from(task.flag.clone());
                let polled = task.future.as_mut().poll(&mut Context::from_waker(&waker));
                if let Poll::Ready(result) = polled {
                    self.tasks.remove(&connection);
                    self.ended.push((connection, result));
                }
            }
        }
    }

    /// Whether the member needs another turn, for a task that was woken or for new requests.
    pub(crate) fn is_woken(&self) -> bool {
        self.woken.get() || self.tasks.values().any(|task| task.flag.0.load(Ordering::Relaxed))
    }

    /// The connections that have ended since the last call, with their results.
    pub(crate) fn take_ended(&mut self) -> Vec<(u64, Result<(), ServeError>)> {
        std::mem::take(&mut self.ended)
    }

    /// The connections that were polled since the last call, and so may have bytes to send.
    pub(crate) fn take_polled(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.polled)
    }

    /// Moves requests to the driver's inbox, and notes the client requests behind them.
    pub(crate) fn collect(&mut self, inbox: &mut Vec<DriverInput>, requests: &mut Requests) {
        self.woken.set(false);
        self.services.borrow_mut().collect(inbox);
        self.asked.borrow_mut().report(&self.services.borrow(), requests);
    }

    /// Passes the results of a turn to the connections, which then send them.
    pub(crate) fn deliver(&mut self, now: Instant) {
        self.services.borrow_mut().deliver();
        self.run(now);
    }

    pub(crate) fn with_edge<T>(&mut self, look: impl FnOnce(&mut Edge) -> T) -> T {
        look(self.services.borrow_mut().edge())
    }

    /// Stops in the same way as the server's process.
    pub(crate) fn stop(&mut self, now: Instant) {
        self.timers.now.set(now);
        self.stopping = true;
        if self.mailbox.is_none() {
            self.services.borrow_mut().hand_over();
        }
        self.services.borrow_mut().stop();
        self.streams.drain();
    }

    pub(crate) fn held(&self) -> Held {
        let watches = self.services.borrow_mut().edge().watches().0.counts().streams;
        (self.streams.open(), watches, self.streams.connections())
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.services.borrow().deadline().min(self.timers.deadline())
    }
}

/// Passes messages to the services, and notes which request each message causes.
struct RecordingServices {
    services: Rc<RefCell<EdgeServices>>,
    mailbox: Option<Rc<SimMailbox>>,
    timers: Rc<Timers>,
    asked: Rc<RefCell<Asked>>,
}

impl Services for RecordingServices {
    fn handle(&mut self, event: FromClient) {
        let op = self.asked.borrow_mut().hear(&event);
        let mut services = self.services.borrow_mut();
        if let Some(mailbox) = &self.mailbox {
            // The server's `FurtherEdge` also does this before it handles a message.
            mailbox.take_up(self.timers.now.get(), services.edge());
        }
        let mut asked = self.asked.borrow_mut();
        asked.note(&services, None);
        services.handle(event);
        asked.note(&services, op);
    }

    fn batch_end(&mut self) {
        self.services.borrow_mut().batch_end();
    }
}

struct Flag(AtomicBool);

impl Flag {
    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Timers that follow a member's simulated clock.
struct Timers {
    now: Cell<Instant>,
    next: Cell<u64>,
    set: RefCell<BTreeMap<(Instant, u64), Option<Waker>>>,
}

impl Timers {
    fn new(now: Instant) -> Timers {
        Timers { now: Cell::new(now), next: Cell::new(0), set: RefCell::default() }
    }

    /// Sets the time, and wakes the timers that have expired.
    fn ring(&self, now: Instant) {
        self.now.set(now);
        for ((at, _), waker) in self.set.borrow_mut().iter_mut() {
            if *at > now {
                return;
            }
            if let Some(waker) = waker.take() {
                waker.wake();
            }
        }
    }

    fn deadline(&self) -> Instant {
        let set = self.set.borrow();
        let next = set.iter().find(|(_, waker)| waker.is_some());
        next.map_or(Instant::NEVER, |((at, _), _)| *at)
    }
}

struct MemberTimer(Rc<Timers>);

impl Timer for MemberTimer {
    fn now(&self) -> Instant {
        self.0.now.get()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        let number = self.0.next.get();
        self.0.next.set(number + 1);
        let key = (self.0.now.get() + duration, number);
        self.0.set.borrow_mut().insert(key, None);
        Box::pin(PendingSleep { timers: self.0.clone(), key })
    }
}

struct PendingSleep {
    timers: Rc<Timers>,
    key: (Instant, u64),
}

impl Future for PendingSleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.timers.now.get() >= self.key.0 {
            return Poll::Ready(());
        }
        self.timers.set.borrow_mut().insert(self.key, Some(cx.waker().clone()));
        Poll::Pending
    }
}

impl Drop for PendingSleep {
    fn drop(&mut self) {
        self.timers.set.borrow_mut().remove(&self.key);
    }
}
