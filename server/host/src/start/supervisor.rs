//! Runs a member with the real disk and the real network. Also has the event loop and the signals of
//! a process.

use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_core::id::ClusterId;
use holdfast_core::store::{Fault, FaultKind};
#[cfg(feature = "archive")]
use holdfast_datadir::restore::archived_values::ArchivedValues;
use holdfast_http_api::http::client_ports::ClientHttp;
use holdfast_http_api::http::console::{ArchiveTimes, Console, Overview};
use holdfast_http_api::http::member_pages::{MemberHttpHandler, MemberProbe, accept_within, bind};
use holdfast_http_api::http::peer_pages::PeerPort;
use holdfast_member::archive::ArchiveConfig;
use holdfast_member::config::MemberConfig;
use holdfast_member::edge::HelperThreads;
use holdfast_member::member::{Disks, on_tokio};
use holdfast_member::telemetry::observer::Observer;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::{ArchiveFlags, Config, HttpFlags};
use holdfast_settings::disk_backend::DiskBackend;
use holdfast_storage::disk::{FileDisk, OpenFolder};
use holdfast_takeover::Takeover;
use holdfast_telemetry::metrics::{Metrics, Sources};
use holdfast_telemetry::monitor::Monitor;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::LocalSet;
use tracing::info;

use super::control::{Control, Failure};
use super::descriptors::Shares;
use super::serving::{FurtherEdges, serve_until_stopped};
use crate::edge_threads::EdgeThreads;
use crate::features::archive;

pub struct ProcessConfig {
    pub member: MemberConfig,
    pub disk_driver: DiskBackend,
    pub reuse_port: bool,
    /// `--listen-metrics-urls`, as `host:port`, with `https://` before it for TLS.
    pub listen_metrics: Vec<String>,
    pub http: HttpFlags,
    pub metrics: Rc<Metrics>,
    pub archive: Option<ArchiveFlags>,
}

/// Runs `task` on an event loop. The task gets every signal that this process receives from now on.
///
/// # Errors
/// The errors of `task`. Or the event loop or the signal handlers cannot be set up.
pub fn run<T>(task: impl AsyncFnOnce(Signals) -> Result<T, Fault>) -> Result<T, Fault> {
    LocalSet::new().block_on(&event_loop()?, async { task(Signals::listen()?).await })
}

/// The event loop for the thread of a member's driver.
pub fn event_loop() -> Result<Runtime, Fault> {
    crate::event_loop::new()
        .map_err(|error| Fault::system("cannot start the event loop", "the process", error))
}

/// Blocks until `work` has ended on a new event loop.
pub(super) fn on_own_event_loop<T>(work: impl Future<Output = T>) -> Result<T, Fault> {
    let event_loop = event_loop()?;
    let done = LocalSet::new().block_on(&event_loop, work);
    // The wait is limited, because the system's resolver may still be busy with a slow lookup.
    event_loop.shutdown_timeout(Duration::from_millis(100));
    Ok(done)
}

pub(super) fn on_start_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<(JoinHandle<()>, oneshot::Receiver<T>), Fault> {
    let (answer, answered) = oneshot::channel();
    let thread = std::thread::Builder::new().name("start".into());
    // Sending fails if nobody waits any more.
    let thread = thread.spawn(move || drop(answer.send(work())));
    Ok((
        thread.map_err(|error| Fault::system("cannot start a thread", "the process", error))?,
        answered,
    ))
}

/// Runs a member on `disk` until an order or a fault ends it. `flags` supplies the source address
/// for dialling peers, and the certificates for the client URLs of etcd members.
pub(super) async fn run_until_stopped(
    disk: Arc<FileDisk>,
    config: ProcessConfig,
    flags: Option<&Config>,
    observer: Rc<dyn Observer>,
    control: &Arc<Control>,
) -> Result<(), Failure> {
    let (metrics, shares) = (config.metrics, Shares::current());
    disk.keep_open(shares.files);
    let data_dir = open_data_dir(&disk, flags)?;
    let wake = Arc::new(Notify::new());
    let queue = config.disk_driver.start(disk.clone(), &wake)?;
    for note in disk.notes() {
        observer.warn(&note);
    }
    let bell = wake.clone();
    let helpers = HelperThreads::start(move || bell.notify_one()).map_err(|error| {
        Fault::system("cannot start the threads beside the driver", "the process", error)
    })?;
    let cluster = config.member.boot.cluster;
    let archive = config.archive.clone().map(|flags| open_archive(flags, cluster, wake.clone()));
    let disks = Disks { disk: disk.clone(), queue, wake, archive: archive.transpose()? };
    let runtime = TokioRuntime::new()
        .reusing_ports(config.reuse_port)
        .dialling_from(flags.and_then(Config::local_address));
    let tls = config.member.tls.clients.clone();
    let member = on_tokio::start(runtime, disks, helpers.into(), config.member, observer).await?;
    member.peers.limit_strangers(shares.strangers);
    #[cfg(feature = "archive")]
    if let Some(flags) = config.archive {
        ArchivedValues::new(&member, disk.clone(), data_dir.clone(), flags).start();
    }
    let threads = Rc::new(EdgeThreads::on_demand(&member));
    let calls = std::iter::once(member.streams.tallies()).chain(threads.tallies());
    let peers = Rc::downgrade(&member.peers);
    let archive = member.archive.clone();
    metrics.read_from(Sources { calls: calls.cloned().collect(), peers, archive });
    let takeover = Takeover::start(&member, data_dir, flags.map(|flags| flags.tls.clone()));
    let services = member.sessions.clone();
    let samples =
        Monitor { services, threads: threads.clone(), metrics: metrics.clone(), runtime }.start();
    let overview = Rc::new(Overview::new(&member, metrics.clone(), takeover.clone(), &disk));
    let times = flags
        .and_then(|flags| flags.archive.clone())
        .map(|flags| ArchiveTimes::new(move || archive::catalog(&flags.url, cluster)));
    let console = flags.map(|flags| Console::new(&member, flags, overview.clone(), samples, times));
    let probe = MemberProbe::new(member.sessions.clone(), threads.clone(), metrics);
    let probe = Rc::new(probe.with_readiness(member.readiness()).with_console(console.clone()));

    let pages = PeerPort { probe: probe.clone(), cluster, takeover, overview };
    member.peers.set_http(Box::new(pages));
    // Metrics are served from the start, so that a member without a quorum can be observed, too.
    let scraped = MemberHttpHandler::for_metrics(probe.clone(), &config.http);
    let scraped = Rc::new(scraped.behind(tls.as_deref()));
    let scrapers = member.limit("metrics", Arc::new(Semaphore::new(shares.scrapers)));
    for place in &config.listen_metrics {
        let listener = bind(runtime, address_of(place), "--listen-metrics-urls").await?;
        let tls = tls.clone().filter(|_| is_secure(place));
        accept_within(runtime, (listener, tls), scraped.clone(), scrapers.clone());
    }
    let mut web = ClientHttp::open(&member, probe, config.http).await?;
    web.accept();
    let handler = web.beside_grpc();
    let on_ready = || {
        web.start();
        console.inspect(|console| console.log_addresses());
    };
    let serving = on_tokio::serve_clients(&member, handler, threads.clone());
    serve_until_stopped(&member, serving, &*threads, control, on_ready).await
}

fn open_archive(
    flags: ArchiveFlags,
    cluster: ClusterId,
    wake: Arc<Notify>,
) -> Result<ArchiveConfig, Fault> {
    let url = flags.url.clone();
    let opened = archive::open(flags, cluster, Arc::new(move || wake.notify_one()));
    opened.map_err(|cause| Fault::of(FaultKind::Setting, "cannot open the archive", url, cause))
}

/// Opens the folder for the member's temporary files: `--data-dir`, or without flags the disk's directory.
fn open_data_dir(disk: &FileDisk, flags: Option<&Config>) -> Result<Arc<OpenFolder>, Fault> {
    let path = flags.map_or(disk.directory().path(), |flags| &flags.data_dir);
    let refused =
        |error| Fault::disk("cannot open the data directory", path.display().to_string(), error);
    OpenFolder::open(path).map(Arc::new).map_err(refused)
}

impl FurtherEdges for EdgeThreads {
    fn stop(&self) {
        EdgeThreads::stop(self);
    }

    fn connections(&self) -> usize {
        EdgeThreads::connections(self)
    }

    async fn failed(&self) -> Fault {
        EdgeThreads::failed(self).await
    }
}

/// The signals that ask this process to stop. A signal is kept if nobody waits for it.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Takes SIGTERM and SIGINT for the rest of the process's life.
    pub fn listen() -> Result<Signals, Fault> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| Fault::system("cannot listen for signals", "the process", error))
        };
        let terminate = listen(SignalKind::terminate())?;
        Ok(Signals { terminate, interrupt: listen(SignalKind::interrupt())? })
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
