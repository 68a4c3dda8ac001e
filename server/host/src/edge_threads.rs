//! Runs the threads of a process's further edges, and distributes the connections over them.
//!
//! The driver's thread accepts clients. It hands each HTTP/2 connection to the edge with the fewest
//! connections, with the bytes read so far.
//!
//! Leaves out what a thread does ([`holdfast_member::further_edge`]).
//!
//! Laws: (1) a thread that panics ends the process, with a message; (2) dropping [`EdgeThreads`]
//! ends the threads and waits for them; (3) the queue to a thread is bounded. If it is full, the
//! thread that has accepted a connection also serves it.

use std::num::NonZero;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use holdfast_core::store::Fault;
use holdfast_member::edge::HelperThreads;
use holdfast_member::further_edge::{Counted, EdgeMailboxes, EdgeSeed, FurtherEdge};
use holdfast_member::reception::{Accepted, Spread};
use holdfast_member::router::least_loaded;
use holdfast_member::services::ServiceCounts;
use holdfast_member::telemetry::delays::Delays;
use holdfast_member::telemetry::load::EdgeLoad;
use holdfast_net::grpc::tally::CallStatistics;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::socket::{Detached, Socket};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_pages::edge_reports::EdgeReports;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::LocalSet;
use tracing::info;

/// Maximum number of threads that are started without the flag. One driver cannot keep more of them
/// busy.
const CHOSEN_MAX: usize = 8;

/// Maximum number of orders in the queue to a thread.
const ORDERS_MAX: usize = 1024;

/// The longest time that metrics wait for a thread.
const PATIENCE: Duration = Duration::from_secs(1);

/// The number of threads for this many cores, if the flag is not set. On two cores there are none,
/// because a handover to another thread costs more there than it gains. Otherwise half of the cores
/// get a thread. The other half is for the driver, the kernel's part of each request, checkpoints
/// and hashes.
pub fn chosen(cores: usize) -> usize {
    if cores <= 2 { 0 } else { (cores / 2).min(CHOSEN_MAX) }
}

/// The cores that this process may use.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

enum Order {
    Serve(Accepted<Detached>, Counted),
    Count(oneshot::Sender<ServiceCounts>),
    Delays(oneshot::Sender<Delays>),
    Load(oneshot::Sender<EdgeLoad>),
}

struct Thread {
    orders: Option<mpsc::Sender<Order>>,
    mailboxes: Arc<EdgeMailboxes>,
    handle: Option<JoinHandle<()>>,
}

/// The fault that ends the process, and its notification.
#[derive(Default)]
struct Failure {
    fault: Mutex<Option<Fault>>,
    bell: Notify,
}

pub struct EdgeThreads {
    threads: Vec<Thread>,
    failure: Arc<Failure>,
}

impl EdgeThreads {
    /// Starts a thread for each seed. `runtime` has the member's clock.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start(seeds: Vec<EdgeSeed>, runtime: TokioRuntime) -> Result<EdgeThreads, Fault> {
        info!(
            threads = seeds.len(),
            cores = cores(),
            "edge threads beside the one that is the driver's too"
        );
        let mut all = EdgeThreads { threads: Vec::new(), failure: Arc::default() };
        for seed in seeds {
            let thread = all.thread(seed, runtime);
            all.threads.push(thread.map_err(|error| {
                Fault::new("starting a thread that serves clients", "the process", error)
            })?);
        }
        Ok(all)
    }

    fn thread(&self, seed: EdgeSeed, runtime: TokioRuntime) -> std::io::Result<Thread> {
        let (orders, taken) = mpsc::channel(ORDERS_MAX);
        let (mailboxes, bell) = (seed.mailboxes.clone(), seed.mailboxes.clone());
        let helpers = HelperThreads::start(move || bell.ring())?;
        let tokio = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            // As on the driver's thread.
            .event_interval(31)
            .build()?;
        let guard = PanicGuard { failure: self.failure.clone(), edge: seed.number };
        let thread = std::thread::Builder::new().name(format!("holdfast-edge{}", seed.number));
        let handle = thread.spawn(move || {
            let _guard = guard;
            LocalSet::new().block_on(&tokio, async move {
                let edge = FurtherEdge::new(seed, runtime, helpers.into());
                tokio::select! {
                    biased;
                    () = obey(taken, &edge, runtime) => {}
                    () = edge.run() => {}
                }
            });
        })?;
        Ok(Thread { orders: Some(orders), mailboxes, handle: Some(handle) })
    }

    pub fn stop(&self) {
        self.threads.iter().for_each(|thread| thread.mailboxes.stop());
    }

    pub fn connections(&self) -> usize {
        self.threads.iter().map(|thread| thread.mailboxes.connections()).sum()
    }

    /// The call counters of each thread.
    pub fn tallies(&self) -> impl Iterator<Item = &Arc<CallStatistics>> {
        self.threads.iter().map(|thread| thread.mailboxes.tallies())
    }

    /// Adds the counters of the threads, for metrics. A thread that does not answer in time is left
    /// out.
    pub async fn add_counts(&self, mut counts: ServiceCounts) -> ServiceCounts {
        for own in self.ask(Order::Count).await {
            counts.edge = counts.edge.with(own.edge);
            counts.heat.extend(own.heat);
        }
        counts
    }

    /// The answers of the threads that answer in time.
    async fn ask<T>(&self, order: fn(oneshot::Sender<T>) -> Order) -> Vec<T> {
        let mut answers = Vec::new();
        for orders in self.threads.iter().filter_map(|thread| thread.orders.as_ref()) {
            let (sender, receiver) = oneshot::channel();
            if orders.try_send(order(sender)).is_ok()
                && let Ok(Ok(answer)) = tokio::time::timeout(PATIENCE, receiver).await
            {
                answers.push(answer);
            }
        }
        answers
    }

    /// Waits until a thread panics, and returns the fault.
    pub async fn failed(&self) -> Fault {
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
    fn add_counts(&self, counts: ServiceCounts) -> LocalBoxFuture<'_, ServiceCounts> {
        Box::pin(EdgeThreads::add_counts(self, counts))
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
    fn give(&self, own: usize, accepted: Accepted<Socket>) -> Option<Accepted<Socket>> {
        let counts = self.threads.iter().map(|thread| thread.mailboxes.connections());
        let edge = least_loaded(std::iter::once(own).chain(counts));
        let thread = match edge {
            0 => return Some(accepted),
            _ => &self.threads[edge - 1],
        };
        // A socket that cannot be moved to another thread is broken, and is closed.
        let Accepted { io, tls, first, place } = accepted;
        let accepted = Accepted { io: io.detach().ok()?, tls, first, place };
        let order = Order::Serve(accepted, Counted::new(&thread.mailboxes));
        match thread.orders.as_ref()?.try_send(order) {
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
        for thread in &mut self.threads {
            thread.orders = None;
        }
        for thread in &mut self.threads {
            if let Some(handle) = thread.handle.take() {
                // A panic of the thread was reported before.
                drop(handle.join());
            }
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
                    edge.serve_through(Accepted { io, tls, first, place }, |own| own).await;
                    drop(counted);
                });
            }
            // Sending fails if the scraper has gone.
            Order::Count(asker) => drop(asker.send(edge.counts())),
            Order::Delays(asker) => drop(asker.send(edge.services().borrow().delays())),
            Order::Load(asker) => drop(asker.send(edge.services().borrow_mut().take_load())),
        }
    }
}

/// Reports a panic of its thread. If panics abort the process, it has no effect.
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
            Fault::new("serving clients", format!("edge thread {}", self.edge), "it panicked");
        *self.failure.fault.lock().unwrap_or_else(PoisonError::into_inner) = Some(fault);
        self.failure.bell.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_machines_get_no_threads_and_large_ones_a_bounded_number() {
        assert_eq!([1, 2, 3, 4, 8, 16, 200].map(chosen), [0, 0, 1, 2, 4, 8, 8]);
    }

    #[test]
    fn a_thread_that_panics_is_told_of() {
        let failure = Arc::new(Failure::default());
        let guard = PanicGuard { failure: failure.clone(), edge: 3 };
        let thread = std::thread::spawn(move || {
            let _guard = guard;
            std::panic::resume_unwind(Box::new("planted"));
        });
        assert!(thread.join().is_err());
        let all = EdgeThreads { threads: Vec::new(), failure };
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        assert_eq!(runtime.block_on(all.failed()).place, "edge thread 3");
    }
}
