//! Runs the threads of a process's further edges, and distributes the connections over them.
//!
//! The driver's thread accepts clients. It hands each HTTP/2 connection to the further edge with the fewest
//! connections, with the bytes read so far. An edge's thread starts with its first connection, and stays.
//!
//! Once the member is ready, the driver's thread keeps no HTTP/2 connection. The reason: a connection
//! cannot move later, and a quiet one may come to carry the traffic for all pods of Kubernetes.
//!
//! Price: each write crosses threads twice.
//!
//! [`holdfast_member::further_edge`] has the work of each thread.
//!
//! Laws: (1) a thread that panics ends the process, with a message; (2) dropping [`EdgeThreads`]
//! ends the threads and waits for them; (3) the queue to a thread is bounded. If it is full, the
//! thread that has accepted a connection also serves it.
//!
//! The driver's thread still applies all writes, so it limits a member's puts on any number of
//! cores. On two cores, further edges lower the throughput of 64 clients.

use std::cell::{Cell, OnceCell};
use std::num::NonZero;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use holdfast_core::store::Fault;
use holdfast_member::edge::HelperThreads;
use holdfast_member::further_edge::{Counted, DormantEdge, EdgeMailboxes, EdgeSeed, FurtherEdge};
use holdfast_member::member::{Member, on_tokio};
use holdfast_member::reception::{Accepted, Spread};
use holdfast_member::router::least_loaded;
use holdfast_member::services::ServiceCounts;
use holdfast_member::telemetry::delays::Delays;
use holdfast_member::telemetry::load::EdgeLoad;
use holdfast_net::grpc::tally::CallStatistics;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::socket::{Detached, Socket};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_telemetry::edge_reports::EdgeReports;
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::{info, warn};

/// The most edge threads if the flag does not set their number. One driver cannot keep more busy.
const CHOSEN_MAX: usize = 8;

const ORDERS_MAX: usize = 1024;

/// How long the collection of metrics waits for a thread.
const PATIENCE: Duration = Duration::from_secs(1);

/// The default number of edge threads for this many cores. With two cores there are none, because a
/// handover to another thread costs more than it gains. Otherwise half of the cores get a thread,
/// and there are at least two threads. The other cores are for the driver, the kernel's part of
/// each request, checkpoints and hashes.
pub(crate) fn chosen(cores: usize) -> usize {
    if cores <= 2 { 0 } else { (cores / 2).clamp(2, CHOSEN_MAX) }
}

pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

enum Order {
    Serve(Accepted<Detached>, Counted),
    Count(oneshot::Sender<ServiceCounts>),
    Delays(oneshot::Sender<Delays>),
    Load(oneshot::Sender<EdgeLoad>),
}

struct Thread {
    mailboxes: Arc<EdgeMailboxes>,
    dormant: DormantEdge,
    running: OnceCell<Running>,
}

struct Running {
    orders: mpsc::Sender<Order>,
    handle: JoinHandle<()>,
}

#[derive(Default)]
struct Failure {
    fault: Mutex<Option<Fault>>,
    bell: Notify,
}

pub(crate) struct EdgeThreads {
    threads: Vec<Thread>,
    failure: Arc<Failure>,
    runtime: TokioRuntime,
    has_warned: Cell<bool>,
}

impl EdgeThreads {
    /// Takes a member's additional edges. Each edge's thread starts with its first connection.
    pub(crate) fn on_demand(member: &Member<TokioRuntime>) -> EdgeThreads {
        let seeds = member.take_further();
        let (threads, cores) = (seeds.len(), cores());
        info!(threads, cores, "edge threads beside the one that is the driver's too");
        let threads = Vec::from_iter(seeds.into_iter().map(|seed| Thread {
            mailboxes: seed.mailboxes.clone(),
            dormant: DormantEdge::new(seed, member.sessions.clone()),
            running: OnceCell::new(),
        }));
        let (failure, has_warned) = Default::default();
        EdgeThreads { threads, failure, runtime: member.runtime, has_warned }
    }

    /// The thread for a new connection. `None` if no thread runs or can start.
    fn choose(&self) -> Option<(&Thread, &Running)> {
        let least_loaded_of = |threads: &[Thread]| {
            let place = least_loaded(threads.iter().map(|thread| thread.mailboxes.connections()));
            let thread = self.threads[..threads.len()].get(place)?;
            Some((thread, self.running(thread)?))
        };
        // Threads start in their order. If the next one cannot start, the others share its work.
        let started = self.threads.partition_point(|thread| thread.running.get().is_some());
        least_loaded_of(&self.threads).or_else(|| least_loaded_of(&self.threads[..started]))
    }

    /// Starts a thread unless it runs. `None` if the system refuses.
    fn running<'a>(&self, thread: &'a Thread) -> Option<&'a Running> {
        if thread.running.get().is_none() {
            let edge = &thread.dormant;
            match self.spawn(edge.number, &edge.mailboxes, || edge.wake()) {
                Ok(running) => return Some(thread.running.get_or_init(|| running)),
                Err(_) if self.has_warned.replace(true) => {}
                Err(error) => warn!(
                    %error,
                    "cannot start another thread for clients: raise this process's limits of \
                     threads and open files, or lower --edge-threads"
                ),
            }
        }
        thread.running.get()
    }

    /// Starts the thread of an edge. Calls `seed` only after the last step that can fail.
    fn spawn(
        &self,
        number: usize,
        mailboxes: &Arc<EdgeMailboxes>,
        seed: impl FnOnce() -> EdgeSeed,
    ) -> std::io::Result<Running> {
        let (orders, taken) = mpsc::channel(ORDERS_MAX);
        let (runtime, bell) = (self.runtime, mailboxes.clone());
        let helpers = HelperThreads::start(move || bell.ring());
        let guard = PanicGuard { failure: self.failure.clone(), edge: number };
        let (start, started) = oneshot::channel();
        let thread = std::thread::Builder::new().name(format!("holdfast-edge{number}"));
        let handle = thread.spawn(move || {
            let Ok((tokio, seed)) = started.blocking_recv() else { return };
            let _guard = guard;
            let work = async move {
                let (edge, running) = on_tokio::further_edge(seed, runtime, helpers.into());
                tokio::select! {
                    biased;
                    () = obey(taken, &edge, runtime) => {}
                    () = running => {}
                }
            };
            on_tokio::block_on(&tokio, Box::pin(work));
        })?;
        // The event loop is created only after the thread has started. Otherwise a failed start
        // would drop it within this task, which makes tokio panic.
        let tokio = crate::event_loop::new()?;
        assert!(start.send((tokio, seed())).is_ok(), "the thread waits for its edge");
        Ok(Running { orders, handle })
    }

    pub(crate) fn tallies(&self) -> impl Iterator<Item = &Arc<CallStatistics>> {
        self.threads.iter().map(|thread| thread.mailboxes.tallies())
    }

    /// The answers of the threads that answer in time.
    async fn ask<T>(&self, order: fn(oneshot::Sender<T>) -> Order) -> Vec<T> {
        let mut answers = Vec::new();
        for Running { orders, .. } in self.threads.iter().filter_map(|thread| thread.running.get())
        {
            let (sender, receiver) = oneshot::channel();
            if orders.try_send(order(sender)).is_ok()
                && let Ok(Ok(answer)) = tokio::time::timeout(PATIENCE, receiver).await
            {
                answers.push(answer);
            }
        }
        answers
    }
}

/// A member's edges other than the one on the driver's thread.
#[expect(async_fn_in_trait, reason = "the future stays on the driver's thread")]
pub trait FurtherEdges {
    fn stop(&self);

    fn connections(&self) -> usize;

    async fn failed(&self) -> Fault;
}

impl FurtherEdges for EdgeThreads {
    fn stop(&self) {
        self.threads.iter().for_each(|thread| thread.mailboxes.stop());
    }

    fn connections(&self) -> usize {
        self.threads.iter().map(|thread| thread.mailboxes.connections()).sum()
    }

    /// Waits until a thread panics, and returns the fault.
    async fn failed(&self) -> Fault {
        loop {
            let fault = self.failure.fault.lock().unwrap_or_else(PoisonError::into_inner).take();
            match fault {
                Some(fault) => return fault,
                None => self.failure.bell.notified().await,
            }
        }
    }
}

impl EdgeReports for EdgeThreads {
    fn add_counts(&self, mut counts: ServiceCounts) -> LocalBoxFuture<'_, ServiceCounts> {
        Box::pin(async move {
            for own in self.ask(Order::Count).await {
                counts.edge = counts.edge.with(own.edge);
                counts.heat.extend(own.heat);
            }
            counts
        })
    }

    fn add_delays(&self, delays: Delays) -> LocalBoxFuture<'_, Delays> {
        Box::pin(
            async move { self.ask(Order::Delays).await.into_iter().fold(delays, Delays::with) },
        )
    }

    fn take_loads(&self) -> LocalBoxFuture<'_, Vec<EdgeLoad>> {
        Box::pin(self.ask(Order::Load))
    }
}

impl Spread<Socket> for EdgeThreads {
    fn give(&self, _: usize, accepted: Accepted<Socket>) -> Option<Accepted<Socket>> {
        let Some((thread, running)) = self.choose() else { return Some(accepted) };
        // A socket that cannot be moved to another thread is broken, and is closed.
        let Accepted { io, tls, first, place } = accepted;
        let accepted = Accepted { io: io.detach().ok()?, tls, first, place };
        let order = Order::Serve(accepted, Counted::new(&thread.mailboxes));
        match running.orders.try_send(order) {
            Ok(()) => None,
            Err(refused) => match refused.into_inner() {
                Order::Serve(Accepted { io, tls, first, place }, _) => {
                    Some(Accepted { io: io.attach().ok()?, tls, first, place })
                }
                Order::Count(_) | Order::Delays(_) | Order::Load(_) => None,
            },
        }
    }
}

impl Drop for EdgeThreads {
    fn drop(&mut self) {
        // All queues are closed first, so that the threads end at the same time.
        let running = self.threads.iter_mut().filter_map(|thread| thread.running.take());
        for handle in running.map(|running| running.handle).collect::<Vec<_>>() {
            // A panic of the thread was reported before.
            drop(handle.join());
        }
    }
}

/// Carries out a thread's orders until the sender is dropped.
async fn obey(
    mut orders: mpsc::Receiver<Order>,
    edge: &std::rc::Rc<FurtherEdge<TokioRuntime>>,
    runtime: TokioRuntime,
) {
    while let Some(order) = orders.recv().await {
        match order {
            Order::Serve(Accepted { io, tls, first, place }, counted) => {
                // A socket that the event loop does not accept is closed.
                let Ok(io) = io.attach() else { continue };
                let edge = edge.clone();
                runtime.spawn(async move {
                    on_tokio::serve_socket(edge, Accepted { io, tls, first, place }).await;
                    drop(counted);
                });
            }
            // Sending fails if the metrics request has been given up.
            Order::Count(asker) => drop(asker.send(edge.counts())),
            Order::Delays(asker) => drop(asker.send(edge.services().borrow().delays())),
            Order::Load(asker) => drop(asker.send(edge.services().borrow_mut().take_load())),
        }
    }
}

/// Reports a panic of the thread that owns this guard. Has no effect if panics abort the process.
struct PanicGuard {
    failure: Arc<Failure>,
    edge: usize,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let fault =
            Fault::new("cannot serve clients", format!("edge thread {}", self.edge), "it panicked");
        *self.failure.fault.lock().unwrap_or_else(PoisonError::into_inner) = Some(fault);
        self.failure.bell.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_machines_get_no_threads_and_large_ones_a_bounded_number() {
        assert_eq!([1, 2, 3, 4, 8, 16, 200].map(chosen), [0, 0, 2, 2, 4, 8, 8]);
    }

    #[test]
    fn a_panic_of_a_thread_is_reported() {
        let (threads, failure, has_warned) = Default::default();
        let all = EdgeThreads { threads, failure, runtime: TokioRuntime::new(), has_warned };
        let guard = PanicGuard { failure: all.failure.clone(), edge: 3 };
        let thread = std::thread::spawn(move || {
            let _guard = guard;
            std::panic::resume_unwind(Box::new("planted"));
        });
        assert!(thread.join().is_err());
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        assert_eq!(runtime.block_on(all.failed()).place, "edge thread 3");
    }
}
