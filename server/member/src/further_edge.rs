//! Runs a further edge (an edge on a thread of its own): its services and streams, and the two
//! mailboxes between its thread and the driver's.
//!
//! All requests that arrive in one poll of the connections go to the driver as one batch. The
//! results of a turn of the driver also come back as one batch ([`crate::router`]). No request
//! crosses the threads alone.
//!
//! Leaves out threads, sockets and how a connection arrives here (`holdfast-host`). In a
//! simulated network the same edge is a task beside the driver's.
//!
//! Laws:
//!  1. A mailbox is only locked to add something or to swap its content out, and never during other
//!     work.
//!  2. An edge empties its mailbox before it handles a client's message. So it never serves an
//!     older state than another client of this member has seen (law 2 of the router).
//!  3. The driver's mailbox holds at most the limit of pending requests, plus one batch. Further
//!     requests wait in the edge, which then refuses new ones.
//!  4. A [`DormantEdge`] gets no results and holds no state. It begins between two turns of the driver,
//!     with the first edge's state, and gets the results of all later turns.
//!
//! Worked example: 16 puts arrive on two connections. The edge's task runs once, adds 16 requests
//! to the mailbox and wakes the driver. One turn of the driver takes all of them. The answers come
//! back together, with one wake-up.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_core::time::Instant;
use holdfast_net::call::FromClient;
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::grpc::tally::CallStatistics;
use holdfast_net::grpc::{GrpcOptions, LoopTimer, Services, Streams};
use holdfast_net::runtime::{Runtime, RuntimeTimer};
use holdfast_storage::snapshot::Snapshot;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

use crate::config::{MemberConfig, edge_config, services_config, streams};
use crate::driver::DriverInput;
use crate::edge::{Edge, EdgeConfig, EdgePast, Helpers, WriteMemory};
use crate::reception;
use crate::reception::{Accepted, HttpRelay};
use crate::router::{Mailbox, MailboxAccess, MailboxBounds, MailboxContent, SharedMailbox};
use crate::services::{EdgeServices, Reports, ServiceCounts};
use crate::telemetry::spans::{Spans, Traced};

/// The pause before requests that did not fit into the mailbox are offered again.
const RETRY: Duration = Duration::from_millis(10);

/// The state shared by the driver's thread and a further edge: a mailbox each way, and counters.
pub struct EdgeMailboxes {
    results: SharedMailbox,
    requests: Mutex<Vec<DriverInput>>,
    requests_max: usize,
    /// `bell` wakes the edge's task, and `driver` the driver's.
    bell: Notify,
    driver: Arc<Notify>,
    connections: AtomicUsize,
    stopping: AtomicBool,
    /// Only the driver's thread uses this flag.
    is_dormant: AtomicBool,
    tallies: Arc<CallStatistics>,
}

impl EdgeMailboxes {
    /// Empty mailboxes for an edge. `driver` is notified when there are requests.
    pub fn new(config: &EdgeConfig, driver: Arc<Notify>) -> EdgeMailboxes {
        EdgeMailboxes {
            results: SharedMailbox::new(MailboxBounds::of(config)),
            requests: Mutex::default(),
            requests_max: config.limits.pending_commands_max,
            bell: Notify::new(),
            driver,
            connections: AtomicUsize::new(0),
            stopping: AtomicBool::new(false),
            is_dormant: AtomicBool::new(false),
            tallies: Arc::default(),
        }
    }

    /// Moves the edge's requests to the driver's inbox.
    pub fn collect(&self, inbox: &mut Vec<DriverInput>) {
        inbox.append(&mut self.requests.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub fn ring(&self) {
        self.bell.notify_one();
    }

    /// Tells the edge to stop: it refuses new streams, ends the open ones, and closes its
    /// connections when their calls are done.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.ring();
    }

    /// Number of the edge's connections, including those that are being handed to its thread.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Acquire)
    }

    pub fn tallies(&self) -> &Arc<CallStatistics> {
        &self.tallies
    }

    /// Adds requests to the driver's mailbox if there is room (law 3).
    fn offer(&self, batch: &mut Vec<DriverInput>) {
        if batch.is_empty() {
            return;
        }
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        if requests.len() >= self.requests_max {
            return;
        }
        let rung = !requests.is_empty();
        requests.append(batch);
        drop(requests);
        if !rung {
            self.driver.notify_one();
        }
    }

    fn rest(&self, attentive: bool) -> bool {
        self.results.with(|mailbox| mailbox.rest(attentive))
    }
}

impl MailboxAccess for Arc<EdgeMailboxes> {
    fn fill(&self, fill: &mut dyn FnMut(&mut Mailbox) -> bool) {
        if self.results.with(fill) {
            self.ring();
        }
    }

    fn is_dormant(&self) -> bool {
        self.is_dormant.load(Ordering::Relaxed)
    }
}

/// A guard that counts one connection for its edge until the guard is dropped.
pub struct Counted(Arc<EdgeMailboxes>);

impl Counted {
    pub fn new(mailboxes: &Arc<EdgeMailboxes>) -> Counted {
        mailboxes.connections.fetch_add(1, Ordering::AcqRel);
        Counted(mailboxes.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The parts of a further edge, which are moved to the edge's thread.
pub struct EdgeSeed {
    /// The edge's number, from 1 on.
    pub number: usize,
    pub mailboxes: Arc<EdgeMailboxes>,
    settings: EdgeSettings,
    snapshot: Snapshot,
    /// What the first edge has learned from earlier turns. `None` if `snapshot` predates the
    /// member's first turn.
    past: Option<EdgePast>,
}

#[derive(Clone)]
struct EdgeSettings {
    config: MemberConfig,
    edge: EdgeConfig,
    http_requests: UnboundedSender<HttpRequest>,
    reports: Reports,
}

impl EdgeSeed {
    /// The parts of all further edges. `snapshot` is the member's state before its first turn.
    pub(crate) fn all(
        config: &MemberConfig,
        writes: &WriteMemory,
        reports: &Reports,
        snapshot: &Snapshot,
        driver: &Arc<Notify>,
        http_requests: &HttpRelay,
    ) -> Vec<EdgeSeed> {
        let seed = |number, edge| EdgeSeed {
            number,
            mailboxes: Arc::new(EdgeMailboxes::new(&edge, driver.clone())),
            settings: EdgeSettings {
                config: config.clone(),
                edge,
                http_requests: http_requests.sender.clone(),
                reports: reports.clone(),
            },
            snapshot: snapshot.clone(),
            past: None,
        };
        (1..=config.further_edges).map(|it| seed(it, edge_config(config, it, writes))).collect()
    }
}

/// A further edge that has not started, because no connection has needed it (law 4).
pub struct DormantEdge {
    pub number: usize,
    pub mailboxes: Arc<EdgeMailboxes>,
    settings: EdgeSettings,
    first: Rc<RefCell<EdgeServices>>,
}

impl DormantEdge {
    /// `first` holds the edge on the driver's thread.
    pub fn new(seed: EdgeSeed, first: Rc<RefCell<EdgeServices>>) -> DormantEdge {
        let EdgeSeed { number, mailboxes, settings, .. } = seed;
        mailboxes.is_dormant.store(true, Ordering::Relaxed);
        mailboxes.results.take(&mut MailboxContent::default());
        DormantEdge { number, mailboxes, settings, first }
    }

    /// Returns the parts for [`FurtherEdge::new`]. The driver fills the mailbox from now on, so the
    /// caller must start the edge.
    pub fn wake(&self) -> EdgeSeed {
        assert!(self.mailboxes.is_dormant.swap(false, Ordering::Relaxed), "an edge starts once");
        let first = self.first.borrow();
        EdgeSeed {
            number: self.number,
            mailboxes: self.mailboxes.clone(),
            settings: self.settings.clone(),
            snapshot: first.view().snapshot().clone(),
            past: Some(first.view().past()),
        }
    }
}

/// A further edge with its services and streams.
pub struct FurtherEdge<R: Runtime> {
    services: Rc<RefCell<EdgeServices>>,
    streams: Rc<Streams>,
    mailboxes: Arc<EdgeMailboxes>,
    results: RefCell<MailboxContent>,
    options: GrpcOptions,
    /// Sends HTTP requests to the driver's thread.
    http_requests: UnboundedSender<HttpRequest>,
    spans: Option<Rc<Spans>>,
    runtime: R,
    stopped: Cell<bool>,
}

impl<R: Runtime> FurtherEdge<R> {
    /// The edge of `seed`. `runtime` belongs to the edge's thread, and has the member's clock.
    pub fn new(seed: EdgeSeed, runtime: R, helpers: Helpers) -> Rc<FurtherEdge<R>> {
        let EdgeSeed { number, mailboxes, settings, snapshot, past } = seed;
        let EdgeSettings { config, edge, http_requests, reports } = settings;
        let thread = u8::try_from(number).expect("the configuration bounds the edges");
        let streams = Rc::new(streams(&config, thread).counting(mailboxes.tallies.clone()));
        let mut edge = Edge::new(edge, snapshot, helpers);
        if let Some(past) = past {
            edge.adopt(runtime.now(), past);
        }
        let bell = mailboxes.clone();
        let wake: Rc<dyn Fn()> = Rc::new(move || bell.ring());
        let services = EdgeServices::new(
            edge,
            services_config(&config, &runtime, streams.clone(), wake, reports),
        );
        let spans = config.spans.clone();
        let seed = config.boot.seed ^ number as u64;
        let spans = spans.map(|sink| Spans::new(sink, seed, &streams));
        let mut options = GrpcOptions::new(Rc::new(RuntimeTimer(runtime.clone())));
        *options = config.connections;
        Rc::new(FurtherEdge {
            services: Rc::new(RefCell::new(services)),
            streams,
            mailboxes,
            results: RefCell::default(),
            options,
            http_requests,
            spans,
            runtime,
            stopped: Cell::new(false),
        })
    }

    /// Serves a connection until it ends. The connection calls the services that `wrap` returns.
    pub async fn serve_through(
        self: Rc<FurtherEdge<R>>,
        accepted: Accepted<R::Stream>,
        wrap: impl FnOnce(Rc<RefCell<dyn Services>>) -> Rc<RefCell<dyn Services>>,
    ) {
        let (streams, mut options) = (self.streams.clone(), self.options.clone());
        options.remote = self.runtime.remote(&accepted.io);
        let (spans, relay) = (self.spans.clone(), self.http_requests.clone());
        // Sending fails if the member has ended. The stream is then reset.
        let http_requests = move |request| drop(relay.send(request));
        let services = Rc::new(RefCell::new(Listening(self)));
        let services = Traced::around(spans.as_ref(), &streams, services);
        reception::serve(accepted, wrap(services), http_requests, streams, options).await;
    }

    pub fn services(&self) -> &Rc<RefCell<EdgeServices>> {
        &self.services
    }

    /// Runs the edge. It never returns.
    pub async fn run(&self) {
        let mut batch = Vec::new();
        let mut timer = LoopTimer::default();
        loop {
            self.look_for_stop();
            self.take_up();
            if batch.is_empty() {
                self.services.borrow_mut().collect(&mut batch);
            }
            self.mailboxes.offer(&mut batch);
            let (mut deadline, attentive) = self.deliver();
            if !batch.is_empty() {
                deadline = self.runtime.now() + RETRY;
            }
            self.wait(&mut timer, deadline, attentive).await;
        }
    }

    pub fn counts(&self) -> ServiceCounts {
        self.services.borrow().counts()
    }

    /// Delivers the results that are ready. Returns the edge's next deadline, and whether a new
    /// state may give the edge work.
    fn deliver(&self) -> (Instant, bool) {
        let mut services = self.services.borrow_mut();
        services.deliver();
        (services.deadline(), services.view().is_attentive())
    }

    fn look_for_stop(&self) {
        if self.mailboxes.stopping.load(Ordering::Acquire) && !self.stopped.replace(true) {
            self.services.borrow_mut().stop();
            self.streams.drain();
        }
    }

    /// Passes the results of the driver to the edge.
    fn take_up(&self) {
        let mut content = self.results.borrow_mut();
        if self.mailboxes.results.take(&mut content) {
            content.deliver(self.runtime.now(), self.services.borrow_mut().edge());
        }
    }

    async fn wait(&self, timer: &mut LoopTimer, deadline: Instant, attentive: bool) {
        let now = self.runtime.now();
        if !self.mailboxes.rest(attentive) || deadline <= now {
            // Yield, so that the connections run between two iterations of the edge's loop.
            return tokio::task::yield_now().await;
        }
        tokio::select! {
            biased;
            () = self.mailboxes.bell.notified() => {}
            () = timer.until(deadline, || Box::pin(self.runtime.sleep(deadline.since(now)))) => {}
        }
    }
}

/// Wraps an edge's services for its connections: empties the mailbox before each client message (law 2).
struct Listening<R: Runtime>(Rc<FurtherEdge<R>>);

impl<R: Runtime> Services for Listening<R> {
    fn handle(&mut self, event: FromClient) {
        self.0.take_up();
        self.0.services.borrow_mut().handle(event);
    }

    fn batch_end(&mut self) {
        self.0.services.borrow_mut().batch_end();
    }
}
