//! The asynchronous loop around the driver: it collects the inbox, runs a turn, delivers the
//! results, and waits.
//!
//! A member runs as tasks of one thread: this loop, one task for each client connection, and one
//! for each peer. Further threads, if configured, only serve clients ([`crate::further_edge`]).
//! Threads exchange disk operations, and in batches the requests of those further edges and their
//! answers.
//!
//! The simulator has a loop of its own, but ends each turn with the same function, [`end_turn`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_core::api::request::{Ask, Request};
use holdfast_core::message::Message;
use holdfast_core::node::input::Input;
use holdfast_core::raft::duties::Duty;
use holdfast_core::store::{Fault, View};
use holdfast_core::time::Instant;
use holdfast_net::grpc::{LoopTimer, Timer};
use holdfast_net::runtime::Runtime;
pub use holdfast_storage::disk::DiskQueue;
use holdfast_storage::disk::{DiskOp, Owner, Token};
use tokio::sync::Notify;

use crate::archive::Archive;
pub use crate::driver::stop::LogEnd;
use crate::driver::{Driver, DriverInput, DriverOrder, Publication, Reply, TurnOutput};
use crate::edge::Edge;
use crate::further_edge::EdgeMailboxes;
use crate::peers::Peers;
use crate::reception::Readiness;
use crate::router::{MailboxAccess, Router};
use crate::services::EdgeServices;
use crate::telemetry::observer::{Observer, TurnTimes};

/// The start time and the size in bytes of each log write in flight.
type LogWrites = BTreeMap<Token, (Instant, u64)>;

fn is_command(input: &DriverInput) -> bool {
    matches!(input, DriverInput::Core(Input::Request(Request { ask: Ask::Propose(_), .. })))
}

/// The receivers of a turn's results: real in the server, simulated in the simulator. [`end_turn`]
/// calls these methods in the order of their declaration.
pub trait Surroundings {
    /// Carries out the orders for the disk and the peers. Returns the time afterwards.
    fn carry_out(&mut self, driver: &mut Driver) -> Instant;

    /// Observes a new state, and passes it to `route` with the edge on the driver's thread.
    fn publish(&mut self, state: Publication, route: impl FnOnce(Publication, &mut Edge));

    /// Observes the answers, before the edges take them.
    fn observe_replies(&mut self, _replies: &[Reply]) {}

    /// Calls `route` with the edge on the driver's thread.
    fn with_first_edge<T>(&mut self, route: impl FnOnce(&mut Edge) -> T) -> T;

    /// Observes the rest of the output, and the warnings of the first edge.
    fn after_routing(&mut self, output: &TurnOutput, edge_warnings: &[String]);

    /// Sends the answers and the watch events of the first edge to its clients.
    fn send_answers(&mut self);

    /// Calls `advance` with the archive, if the member has one.
    fn with_archive(&mut self, advance: impl FnOnce(&mut Archive));
}

/// Hands out the results of a turn that has succeeded. Disk and peers come first, because their
/// work takes longest. Clients get nothing before the router has given every edge the new state.
pub fn end_turn(driver: &mut Driver, router: &mut Router, around: &mut impl Surroundings) {
    let now = around.carry_out(driver);
    let output = &mut driver.output;
    router.begin_turn(output.status);
    for state in output.publications.drain(..) {
        around.publish(state, |state, edge| router.published(now, state, edge));
    }
    around.observe_replies(&output.replies);
    let edge_warnings = around.with_first_edge(|edge| {
        output.replies.drain(..).for_each(|reply| router.replied(reply, edge));
        router.turned(output.status, &output.facts, edge);
        edge.take_warnings()
    });
    around.after_routing(output, &edge_warnings);
    around.send_answers();
    if may_archive(driver) {
        around.with_archive(|archive| archive.start_due_work(now, driver));
    }
}

pub fn may_archive(driver: &Driver) -> bool {
    driver.node().may(Duty::Archive)
}

pub struct DriverLoop<R: Runtime> {
    /// The gRPC services of this thread.
    pub sessions: Rc<RefCell<EdgeServices>>,
    pub further: Vec<Arc<EdgeMailboxes>>,
    pub peers: Rc<Peers>,
    pub disk: Rc<dyn DiskQueue>,
    /// Notified when an event waits in one of the inboxes.
    pub wake: Arc<Notify>,
    /// Receives all facts and the status after each turn.
    pub observer: Rc<dyn Observer>,
    /// Receives all applied entries.
    pub archive: Option<Rc<RefCell<Archive>>>,
    pub runtime: R,
    /// The progress of the last step of a stop. A stopping member sets it, and the loop advances it
    /// after each turn.
    pub log_end: Rc<Cell<LogEnd>>,
    /// Decides whether new client connections are greeted.
    pub ready: Readiness,
}

impl<R: Runtime> DriverLoop<R> {
    /// Runs `driver` until a fault stops it.
    pub async fn run(&self, mut driver: Driver) -> Fault {
        let (mut inbox, mut completions) = (Vec::new(), Vec::new());
        let mut writes = LogWrites::new();
        let access = |edge: &Arc<EdgeMailboxes>| -> Rc<dyn MailboxAccess> { Rc::new(edge.clone()) };
        let mut router = Router::new(self.further.iter().map(access).collect());
        let (mut timer, clock) = (LoopTimer::default(), self.runtime.single_timer());
        loop {
            self.sessions.borrow_mut().collect(&mut inbox);
            self.further.iter().for_each(|edge| edge.collect(&mut inbox));
            self.disk.reap(&mut completions);
            for completion in completions.drain(..) {
                if let Some((since, bytes)) = writes.remove(&completion.token) {
                    self.observer.synced(bytes, self.runtime.now().since(since));
                }
                inbox.push(DriverInput::Completed(completion));
            }
            self.peers.collect(&mut inbox);
            let asked = inbox.iter().any(is_command);
            let began = self.runtime.now();
            driver.step(began, Input::WallClock { unix_ms: crate::archive::wall_clock().0 });
            for claim in self.peers.take_claims() {
                driver.step(began, Input::Claimed(claim));
            }
            self.observer.before_turn(&driver, &inbox);
            let turned = driver.turn(began, &mut inbox);
            if let Err(fault) = turned {
                self.carry_out(&mut driver.output.orders, &mut writes);
                return fault;
            }
            self.observer.after_turn(&driver);
            let durable = driver.node().durable_last().index;
            let published = !driver.output.publications.is_empty();
            let times = TurnTimes { began, ended: began, asked, durable, published };
            let mut around = LoopTurn { parts: self, writes: &mut writes, times };
            end_turn(&mut driver, &mut router, &mut around);
            self.log_end.set(self.log_end.get().advanced(&mut driver, began));
            if let Err(fault) = self.look_ahead(&mut driver).await {
                return fault;
            }
            self.wait(&mut timer, &*clock, self.deadline(&driver)).await;
        }
    }

    /// Carries out a turn's orders. One system call starts all writes of the log. The messages
    /// leave after that, when the tasks of the connections run.
    fn carry_out(&self, orders: &mut Vec<DriverOrder>, writes: &mut LogWrites) {
        for order in orders.drain(..) {
            match order {
                DriverOrder::Disk(token, op) => {
                    if let (Owner::Wal, DiskOp::Write { parts, .. }) = (token.owner, &op) {
                        let bytes = parts.iter().map(|(_, part)| part.len() as u64).sum();
                        writes.insert(token, (self.runtime.now(), bytes));
                    }
                    self.disk.submit(token, op);
                }
                DriverOrder::Send { to, message } => {
                    if let Message::Transfer(transfer) = &message {
                        self.peers.count_sent_transfer(self.runtime.now(), to, transfer);
                    }
                    self.peers.send(to, message);
                }
                DriverOrder::Membership(membership) => {
                    self.peers.update(&self.runtime, membership);
                }
            }
        }
        self.disk.kick();
    }

    /// The latest time for the next turn, even if no event arrives.
    fn deadline(&self, driver: &Driver) -> Instant {
        let archive = self.archive.as_ref().map_or(Instant::NEVER, |one| one.borrow().deadline());
        let archive = if may_archive(driver) { archive } else { Instant::NEVER };
        driver.deadline().min(self.sessions.borrow().deadline()).min(archive)
    }

    /// Does work of later turns while the loop would otherwise wait. Between two pieces of that
    /// work, the connections write their answers, and new requests take priority.
    async fn look_ahead(&self, driver: &mut Driver) -> Result<(), Fault> {
        while driver.looks_ahead() && self.deadline(driver) > self.runtime.now() {
            tokio::select! {
                biased;
                () = self.wake.notified() => {
                    self.wake.notify_one();
                    return Ok(());
                }
                () = tokio::task::yield_now() => driver.idle(self.runtime.now())?,
            }
        }
        Ok(())
    }

    /// Waits for the next event or deadline. This is the only place where the loop waits. Polling
    /// for a while before sleeping took at least a tenth more CPU, and did not help most loads.
    async fn wait(&self, timer: &mut LoopTimer, clock: &dyn Timer, deadline: Instant) {
        let now = self.runtime.now();
        if deadline <= now {
            // Yields, so that the tasks of connections and peers run between two turns.
            return tokio::task::yield_now().await;
        }
        tokio::select! {
            biased;
            () = self.wake.notified() => {}
            () = timer.until(deadline, || clock.sleep(deadline.since(now))) => {}
        }
    }
}

struct LoopTurn<'a, R: Runtime> {
    parts: &'a DriverLoop<R>,
    writes: &'a mut LogWrites,
    /// `times.ended` is set once the orders have been carried out.
    times: TurnTimes,
}

impl<R: Runtime> Surroundings for LoopTurn<'_, R> {
    fn carry_out(&mut self, driver: &mut Driver) -> Instant {
        let DriverLoop { peers, runtime, .. } = self.parts;
        if driver.output.orders.iter().any(|order| matches!(order, DriverOrder::Membership(_))) {
            peers.adopt_genesis(&driver.engine().snapshot());
        }
        peers.etcd().inspect(|links| links.after_turn(driver));
        self.parts.carry_out(&mut driver.output.orders, self.writes);
        self.times.ended = runtime.now();
        peers.set_hello(driver.hello());
        peers.set_log_facts(driver.node().log_facts());
        self.times.ended
    }

    fn publish(&mut self, state: Publication, route: impl FnOnce(Publication, &mut Edge)) {
        let revision = state.snapshot.mark().revision;
        self.parts.observer.published(self.times.ended, revision, &state.events);
        self.with_first_edge(|edge| route(state, edge));
    }

    fn with_first_edge<T>(&mut self, route: impl FnOnce(&mut Edge) -> T) -> T {
        route(self.parts.sessions.borrow_mut().edge())
    }

    fn after_routing(&mut self, output: &TurnOutput, edge_warnings: &[String]) {
        self.parts.ready.follow(&output.status);
        let observer = &self.parts.observer;
        output.warnings.iter().for_each(|warning| observer.warn(warning));
        edge_warnings.iter().for_each(|warning| observer.warn_of_edge(warning));
        observer.turned(&output.status, &output.facts);
        observer.measured(&output.status, &self.times);
    }

    fn send_answers(&mut self) {
        self.parts.sessions.borrow_mut().deliver();
    }

    fn with_archive(&mut self, advance: impl FnOnce(&mut Archive)) {
        if let Some(archive) = &self.parts.archive {
            advance(&mut archive.borrow_mut());
        }
    }
}
