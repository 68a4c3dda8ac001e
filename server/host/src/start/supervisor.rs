//! Runs a member as a process, with the real disk, the real network and signals.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_archive::archiver::Pace;
use holdfast_core::api::status::Role;
use holdfast_core::id::ClusterId;
use holdfast_core::store::Fault;
use holdfast_member::archive::ArchiveConfig;
use holdfast_member::config::MemberConfig;
use holdfast_member::driver_loop::LogEnd;
use holdfast_member::edge::{HelperThreads, ThreadWake};
use holdfast_member::member::{Disks, Member};
use holdfast_member::telemetry::observer::Observer;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_storage::disk::FileDisk;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, Semaphore, oneshot};
use tracing::info;

use crate::archive::keys::PublicKeys;
use crate::archive::location;
use crate::archive::location::{ArchiveLocation, Kind};
use crate::archive::uploader::ArchiveThread;
use crate::config::{ArchiveFlags, HttpFlags};
use crate::disk_backend::DiskDriver;
use crate::edge_threads::EdgeThreads;
use crate::http::client_ports::Web;
use crate::http::member_pages::{HttpGate, MemberProbe, accept, bind};
use crate::metrics::{Metrics, Sources};

/// How long a leader that stops waits for another to take over.
const HANDOVER: Duration = Duration::from_millis(1200);

/// How long a member that stops waits for its open calls, and for its clients to read the answers
/// and disconnect. A connection gives its calls slightly less time to end.
const DRAIN: Duration = Duration::from_secs(6);

/// How long a member that stops waits for its checkpoint. Without one the next start replays the
/// log.
const SAVE: Duration = Duration::from_secs(5);

/// Maximum number of connections to a metrics URL at a time.
const SCRAPERS_MAX: usize = 256;

/// How a process ended.
#[derive(Debug)]
pub enum Ended {
    /// By this signal. The member has stopped in an orderly way.
    Signal(i32),
    /// By a fault, after which the member's work cannot be trusted.
    Fault(Fault),
}

/// The settings of a process.
pub struct ProcessConfig {
    /// The member.
    pub member: MemberConfig,
    /// `--experimental-disk-driver`.
    pub disk_driver: DiskDriver,
    /// `--socket-reuse-port`
    pub reuse_port: bool,
    /// `--listen-metrics-urls`, as `host:port`, with `https://` before it for TLS.
    pub listen_metrics: Vec<String>,
    /// The settings of HTTP for clients.
    pub http: HttpFlags,
    /// The metrics.
    pub metrics: Rc<Metrics>,
    /// `--experimental-archive-url` and the flags that belong to it.
    pub archive: Option<ArchiveFlags>,
}

/// Runs `task` on an event loop. The task gets every signal that this process receives from now on.
///
/// # Errors
/// Those of `task`. Or the system gives no event loop, or does not deliver signals.
pub fn run(task: impl AsyncFnOnce(Signals) -> Result<Ended, Fault>) -> Result<Ended, Fault> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // Lower than tokio's default of 61, because connections read many frames between two checks
        // of timers and sockets.
        .event_interval(31)
        .build()
        .map_err(|error| Fault::new("starting the event loop", "the process", error))?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let signals = Signals::listen();
        let signals =
            signals.map_err(|error| Fault::new("listening for signals", "the process", error))?;
        task(signals).await
    })
}

/// Does `work`, which may block, on a thread of its own. A signal ends the wait for the thread,
/// which then ends with the process.
///
/// # Errors
/// Those of `work`. Or the system gives no thread.
pub async fn unless_stopped<T: Send + 'static>(
    signals: &mut Signals,
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<Result<T, Ended>, Fault> {
    let (answer, answered) = oneshot::channel();
    let thread = std::thread::Builder::new().name("start".into());
    // Sending fails if a signal has ended the wait.
    thread
        .spawn(move || drop(answer.send(work())))
        .map_err(|error| Fault::new("starting a thread", "the process", error))?;
    tokio::select! {
        biased;
        signal = signals.next() => Ok(Err(Ended::Signal(signal))),
        answer = answered => answer.expect("the thread answers unless it has panicked").map(Ok),
    }
}

/// Runs a member on `disk` until a signal or a fault ends it.
///
/// # Errors
/// The member cannot start.
pub async fn supervise(
    disk: Arc<FileDisk>,
    config: ProcessConfig,
    observer: Rc<dyn Observer>,
    mut signals: Signals,
) -> Result<Ended, Fault> {
    let metrics = config.metrics;
    let wake = Arc::new(Notify::new());
    let queue = config.disk_driver.start(disk.clone(), &wake)?;
    for note in disk.notes() {
        observer.warn(&note);
    }
    let bell = wake.clone();
    let helpers = HelperThreads::start(move || bell.notify_one()).map_err(|error| {
        Fault::new("starting the threads beside the driver", "the process", error)
    })?;
    let archive = config.archive.map(|flags| {
        let (url, bell) = (flags.url.clone(), wake.clone());
        let wake = Arc::new(move || bell.notify_one());
        let opened = open_archive(flags, config.member.boot.cluster, wake);
        opened.map_err(|cause| Fault::new("opening the archive", url, cause))
    });
    let disks = Disks { disk, queue, wake, archive: archive.transpose()? };
    let runtime = TokioRuntime::new().reusing_ports(config.reuse_port);
    let tls = config.member.tls.clients.clone();
    let member = Member::start(runtime, disks, helpers.into(), config.member, observer).await?;
    let threads = Rc::new(EdgeThreads::start(member.take_further(), runtime)?);
    let calls = std::iter::once(member.streams.tallies()).chain(threads.tallies());
    let peers = Rc::downgrade(&member.peers);
    let archive = member.archive.clone();
    metrics.read_from(Sources { calls: calls.cloned().collect(), peers, archive });
    let probe = Rc::new(MemberProbe::new(member.sessions.clone(), threads.clone(), metrics));
    // Metrics are served from the start, so that a member without a quorum can be observed, too.
    let scraped = Rc::new(HttpGate::for_metrics(probe.clone()));
    for place in &config.listen_metrics {
        let listener = bind(runtime, address_of(place), "--listen-metrics-urls").await?;
        let tls = tls.clone().filter(|_| is_secure(place));
        accept(runtime, (listener, tls), scraped.clone(), Arc::new(Semaphore::new(SCRAPERS_MAX)));
    }
    let web = Web::open(&member, probe, config.http).await?;
    tokio::select! {
        biased;
        signal = signals.next() => return Ok(Ended::Signal(signal)),
        () = member.stopped.notified() => {}
        fault = threads.failed() => return Ok(Ended::Fault(fault)),
        served = member.serve_clients(web.beside_grpc(), threads.clone()) => {
            served?;
            web.start();
            tokio::select! {
                biased;
                signal = signals.next() => {
                    stop(&member, &threads).await;
                    return Ok(Ended::Signal(signal));
                }
                () = member.stopped.notified() => {}
                fault = threads.failed() => return Ok(Ended::Fault(fault)),
            }
        }
    }
    let fault = member.fault.take();
    Ok(Ended::Fault(fault.expect("the driver leaves its fault before it rings")))
}

/// Starts the thread that writes the archive of a cluster. A missing directory is made.
///
/// # Errors
/// The keys cannot be used. The text says what to do.
fn open_archive(
    flags: ArchiveFlags,
    cluster: ClusterId,
    wake: ThreadWake,
) -> Result<ArchiveConfig, String> {
    let keys = flags.keys.as_deref().map(PublicKeys::read).transpose()?;
    let open = move || {
        if let Kind::Directory(path) = location::kind(&flags.url)? {
            let refused = |error| format!("cannot make the directory {}: {error}", path.display());
            crate::archive::directory::make_folder(path).map_err(refused)?;
        }
        Ok(ArchiveLocation::open(&flags.url)?.of(cluster))
    };
    let thread = ArchiveThread::start(open, keys, wake);
    let thread = thread.map_err(|error| format!("cannot start its thread: {error}"))?;
    let (depot, pace) = (Box::new(thread), Pace::default());
    Ok(ArchiveConfig { depot, retention: flags.retention, pace })
}

/// Stops a member in this order: it accepts no more clients and hands over the leadership, the open
/// calls end, the applied state is saved, and the end of the log is noted.
async fn stop(member: &Member<TokioRuntime>, threads: &EdgeThreads) {
    member.close();
    member.sessions.borrow_mut().hand_over();
    member.sessions.borrow_mut().stop();
    member.streams.drain();
    threads.stop();
    let leads = || member.sessions.borrow().view().status().role == Role::Leader;
    let alone = member.peers.connected() == 0;
    wait_until(HANDOVER, || alone || !leads()).await;
    wait_until(DRAIN, || member.streams.connections() + threads.connections() == 0).await;
    let archive = member.archive.as_ref();
    archive.inspect(|archive| archive.borrow_mut().stop());
    wait_until(SAVE, || member.sessions.borrow().view().status().is_saved()).await;
    // All members may be stopping, so each one writes the entries that the archive lacks. What is
    // left stays in the log until the next start.
    wait_until(SAVE, || archive.is_none_or(|one| !one.borrow().delays_stop())).await;
    member.log_end.set(LogEnd::Wanted);
    member.wake.notify_one();
    wait_until(NOTE_LOG_END, || member.log_end.get() == LogEnd::Noted).await;
}

/// The longest wait for one small write. A full disk may refuse it.
const NOTE_LOG_END: Duration = Duration::from_secs(1);

async fn wait_until(patience: Duration, done: impl Fn() -> bool) {
    let start = std::time::Instant::now();
    while !done() && start.elapsed() < patience {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The signals that ask this process to stop. A signal is kept if nobody waits for it.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn listen() -> io::Result<Signals> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Signals { terminate, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for the next signal, logs it, and returns its number.
    pub async fn next(&mut self) -> i32 {
        let (signal, kind) = tokio::select! {
            biased;
            _ = self.terminate.recv() => ("terminated", SignalKind::terminate()),
            _ = self.interrupt.recv() => ("interrupt", SignalKind::interrupt()),
        };
        info!(signal, "received signal; shutting down");
        kind.as_raw_value()
    }
}
