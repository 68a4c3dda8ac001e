//! The asynchronous loop around the driver: it collects the inbox, runs a turn, delivers the
//! results, and waits.
//!
//! A member runs as tasks of one thread: this loop, one task for each client connection, and one
//! for each peer. Further threads, if configured, only serve clients ([`crate::further_edge`]).
//! Threads exchange disk operations, and in batches the requests of those further edges and their
//! answers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_core::api::request::{Ask, Request};
use holdfast_core::message::Message;
use holdfast_core::store::{Fault, View};
use holdfast_core::time::Instant;
use holdfast_net::grpc::LoopTimer;
use holdfast_net::runtime::Runtime;
pub use holdfast_storage::disk::DiskQueue;
use holdfast_storage::disk::{DiskOp, Owner, Token};
use tokio::sync::Notify;

use crate::archive::Archive;
use crate::driver::{Driver, DriverInput, DriverOrder};
use crate::further_edge::EdgeMailboxes;
use crate::peers::Peers;
use crate::router::{MailboxAccess, Router};
use crate::services::Sessions;
use crate::telemetry::observer::{Observer, TurnTimes};

/// The start time and the size in bytes of each log write in flight.
type LogWrites = BTreeMap<Token, (Instant, u64)>;

/// Whether the input is a client's write.
fn is_command(input: &DriverInput) -> bool {
    matches!(input, DriverInput::Request(Request { ask: Ask::Propose(_), .. }))
}

/// The last step of an orderly stop: the log's end is noted, so that the next start notices damage
/// to the very last writes, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub enum LogEnd {
    #[default]
    Open,
    Wanted,
    /// The witness is being written for this batch.
    Noting(u64),
    Noted,
}

impl LogEnd {
    fn advanced(self, driver: &mut Driver) -> LogEnd {
        match self {
            LogEnd::Wanted => LogEnd::Noting(driver.witness_log()).advanced(driver),
            LogEnd::Noting(batch) if driver.wal().is_witnessed(batch) => LogEnd::Noted,
            other => other,
        }
    }
}

/// The parts of a member around its driver.
pub struct Worker<R: Runtime> {
    /// The client sessions of this thread.
    pub sessions: Rc<RefCell<Sessions>>,
    /// The mailboxes of the edges on other threads.
    pub further: Vec<Arc<EdgeMailboxes>>,
    /// The connections to peers.
    pub peers: Rc<Peers>,
    /// The disk.
    pub disk: Rc<dyn DiskQueue>,
    /// Notified when an event waits in one of the inboxes.
    pub wake: Arc<Notify>,
    /// Receives all facts and the status after each turn.
    pub observer: Rc<dyn Observer>,
    /// Receives all applied entries.
    pub archive: Option<Rc<RefCell<Archive>>>,
    /// The clock and the scheduler of tasks.
    pub runtime: R,
}

impl<R: Runtime> Worker<R> {
    /// Runs `driver` until a fault stops it.
    pub async fn run(&self, driver: Driver) -> Fault {
        self.run_noting(driver, &Cell::default()).await
    }

    /// As [`Worker::run`]. Also notes the end of the log when `log_end` asks for that.
    pub(crate) async fn run_noting(&self, mut driver: Driver, log_end: &Cell<LogEnd>) -> Fault {
        let (mut inbox, mut completions) = (Vec::new(), Vec::new());
        let mut writes = LogWrites::new();
        let access = |edge: &Arc<EdgeMailboxes>| -> Rc<dyn MailboxAccess> { Rc::new(edge.clone()) };
        let mut router = Router::new(self.further.iter().map(access).collect());
        let mut timer = LoopTimer::default();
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
            driver.set_wall_clock(crate::archive::wall_clock());
            let turned = driver.turn(began, &mut inbox);
            self.carry_out(&mut driver.output.orders, &mut writes);
            if let Err(fault) = turned {
                return fault;
            }
            let hello = driver.hello();
            let (ended, durable) = (self.runtime.now(), hello.last.index);
            self.peers.set_hello(hello);
            self.peers.set_log_facts(driver.node().log_facts());
            let published = !driver.output.publications.is_empty();
            let times = TurnTimes { began, ended, asked, durable, published };
            self.deliver(&mut driver, &mut router, &times);
            log_end.set(log_end.get().advanced(&mut driver));
            if let Err(fault) = self.look_ahead(&mut driver).await {
                return fault;
            }
            self.wait(&mut timer, self.deadline(&driver)).await;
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

    /// Gives a turn's results to the edges, the observer and the archive.
    fn deliver(&self, driver: &mut Driver, router: &mut Router, times: &TurnTimes) {
        let output = &mut driver.output;
        let (now, status) = (times.ended, output.status);
        let mut sessions = self.sessions.borrow_mut();
        router.begin_turn(status);
        for publication in output.publications.drain(..) {
            let revision = publication.snapshot.mark().revision;
            self.observer.published(now, revision, &publication.events);
            router.published(now, publication, sessions.edge());
        }
        output.replies.drain(..).for_each(|reply| router.replied(reply, sessions.edge()));
        output.warnings.iter().for_each(|warning| self.observer.warn(warning));
        router.turned(status, &output.facts, sessions.edge());
        let warnings = sessions.edge().take_warnings();
        warnings.iter().for_each(|warning| self.observer.warn(warning));
        self.observer.turned(&status, &output.facts);
        self.observer.measured(&status, times);
        sessions.deliver();
        if let Some(archive) = &self.archive {
            archive.borrow_mut().tend(now, driver);
        }
    }

    /// The latest time for the next turn, even if no event arrives.
    fn deadline(&self, driver: &Driver) -> Instant {
        let archive = self.archive.as_ref().map_or(Instant::NEVER, |one| one.borrow().deadline());
        driver.deadline().min(self.sessions.borrow().deadline()).min(archive)
    }

    /// Works on later turns while the loop would otherwise wait. Between two pieces the
    /// connections write their answers, and new requests go first.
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
    async fn wait(&self, timer: &mut LoopTimer, deadline: Instant) {
        let now = self.runtime.now();
        if deadline <= now {
            // Connections and peers run between two turns.
            return tokio::task::yield_now().await;
        }
        tokio::select! {
            biased;
            () = self.wake.notified() => {}
            () = timer.until(deadline, || Box::pin(self.runtime.sleep(deadline.since(now)))) => {}
        }
    }
}
