//! Runs one seed once, on a thread of its own.
//!
//! The scheduler is tokio's runtime for one thread, with a paused clock. The clock jumps to the
//! next timer when all tasks wait, so idle time costs only the members' heartbeats. By contrast,
//! `turmoil` gives each host a runtime, and steps all of them through each millisecond. The
//! drawback of one runtime is that a task of `tokio::spawn` belongs to no process.
//!
//! tokio keeps the panic of a task in its handle, which a test may never read. So a panic hook notes
//! the first panic on the thread of a run. It passes those of other threads to the previous hook.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::panic::PanicHookInfo;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Once};
use std::time::Duration;

use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::SetOnce;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::world::record::Record;
use crate::world::{World, members, player};

/// A run is stuck if it stays busy for this many real seconds, without all its tasks ever waiting.
const STUCK_SECONDS: u32 = 30;

/// Unoptimised futures are large.
const STACK_BYTES: usize = 16 << 20;

pub(crate) type Test = Arc<dyn Fn(Cluster) -> Pin<Box<dyn Future<Output = ()>>> + Send + Sync>;

/// What determines a run.
#[derive(Clone)]
pub(crate) struct Plan {
    pub test: Test,
    pub seed: u64,
    /// The numbers of the seed's faults that are injected; `None` for all.
    pub only: Option<BTreeSet<u32>>,
}

pub(crate) struct Run {
    pub record: Record,
    pub failure: Option<Failure>,
}

#[derive(Clone)]
pub(crate) struct Failure {
    /// The source line of the failure. Two failures at the same line count as the same.
    pub place: String,
    pub message: String,
    backtrace: Arc<Backtrace>,
}

/// A run whose simulated clock has stopped. Its thread cannot be ended, and is leaked.
pub(crate) struct Stuck;

// The first panic of a run, or `None` if the test has ended before.
thread_local!(static VERDICT: OnceCell<Arc<SetOnce<Option<Failure>>>> = const { OnceCell::new() });

impl Plan {
    pub(crate) fn run(&self) -> Result<Run, Stuck> {
        install_hook();
        let (has_waited, (report, reported)) = (Arc::new(AtomicBool::new(false)), channel());
        let (plan, waits) = (self.clone(), has_waited.clone());
        let thread = std::thread::Builder::new().name(format!("seed {}", self.seed));
        let thread = thread.stack_size(STACK_BYTES).spawn(move || {
            let mut builder = Builder::new_current_thread();
            builder.enable_time().start_paused(true);
            builder.on_thread_park(move || waits.store(true, Ordering::Relaxed));
            let runtime = builder.build_local(LocalOptions::default()).expect("it needs no I/O");
            let run = runtime.block_on(plan.simulate());
            drop(runtime);
            drop(report.send(run));
        });
        let thread = thread.expect("the system gives the simulation a thread");
        // Count timeouts, not elapsed time, so that a stop in a debugger counts as only one second.
        let mut busy_seconds = 0;
        while busy_seconds < STUCK_SECONDS {
            match reported.recv_timeout(Duration::from_secs(1)) {
                Ok(run) => return Ok(run),
                Err(RecvTimeoutError::Disconnected) => {
                    let panic = thread.join().expect_err("the thread reports unless it panics");
                    let cause = panic.downcast_ref::<String>();
                    panic!("seed {}: the kit itself has failed: {cause:?}", self.seed);
                }
                Err(_) if has_waited.swap(false, Ordering::Relaxed) => busy_seconds = 0,
                Err(_) => busy_seconds += 1,
            }
        }
        Err(Stuck)
    }

    async fn simulate(self) -> Run {
        let verdict = VERDICT.with(|verdict| verdict.get_or_init(Arc::default).clone());
        let passed = verdict.clone();
        let world = World::enter(self.seed);
        let test = spawn_local(async move {
            members::start().await;
            spawn_local(player::play(self.only));
            (self.test)(Cluster(())).await;
            drop(passed.set(None));
        });
        let overdue = async {
            while !world.is_overdue() {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let failure = tokio::select! {
            biased;
            failure = verdict.wait() => failure.clone(),
            // A panic is also detected here, because the test may have replaced the panic hook.
            ended = test => ended.err().map(|error| Failure::new("a panic", error.to_string())),
            () = overdue => Some(Failure::new("the time limit", format!(
                "the test has not ended after {:?} of simulated time. It waits for something that \
                 never comes, or it needs Cluster::set_time_limit.",
                world.time_limit.get()
            ))),
        };
        let failure = failure.map(|failure| failure.with_half_open(world.half_open()));
        let outcome =
            failure.as_ref().map(|failure| format!("the test fails at {}", failure.place));
        let record = world.record().finish(outcome.as_deref().unwrap_or("the test passes"));
        Run { record, failure }
    }
}

impl Failure {
    fn new(place: &str, message: String) -> Failure {
        Failure { place: place.to_owned(), message, backtrace: Arc::new(Backtrace::disabled()) }
    }

    fn of(panic: &PanicHookInfo<'_>) -> Failure {
        Failure {
            place: panic.location().map(ToString::to_string).unwrap_or_default(),
            message: panic.payload_as_str().unwrap_or("a panic without a message").to_owned(),
            backtrace: Arc::new(Backtrace::capture()),
        }
    }

    /// Adds advice to the message if there is a `process` that waits on a dead connection.
    fn with_half_open(mut self, process: Option<usize>) -> Failure {
        self.message.extend(process.map(|process| format!(
            "\nA connection of p{process} is still half open. If the test has waited for it, the client needs \
             keep-alives: see Process::channel_with and Process::etcd_client_with."
        )));
        self
    }

    /// The backtrace, if `RUST_BACKTRACE` has asked for one.
    pub(crate) fn backtrace(&self) -> Option<&Backtrace> {
        Some(&*self.backtrace).filter(|it| it.status() == BacktraceStatus::Captured)
    }
}

fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            match VERDICT.try_with(|verdict| verdict.get().cloned()) {
                Ok(Some(verdict)) => drop(verdict.set(Some(Failure::of(panic)))),
                _ => previous(panic),
            }
        }));
    });
}
