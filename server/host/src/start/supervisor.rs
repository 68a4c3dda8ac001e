//! Runs a member with the real disk and the real network. Also has the event loop and the signals of
//! a process.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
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
use holdfast_member::telemetry::observer::Observer as _;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::{ArchiveFlags, Config, HttpFlags};
use holdfast_storage::disk::{FileDisk, OpenFolder};
use holdfast_takeover::Takeover;
use holdfast_telemetry::metrics::{Metrics, Sources};
use holdfast_telemetry::monitor::Monitor;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, Semaphore};
use tokio::task::LocalSet;
use tracing::info;

use super::addresses;
use super::control::{Control, Failure};
use super::descriptors::Shares;
use super::observer::MemberObserver;
use super::serving::serve_until_stopped;
use crate::edge_threads::EdgeThreads;
use crate::features::archive;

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

/// Runs a member on `disk` until an order or a fault ends it.
pub(super) async fn run_until_stopped(
    config: &Config,
    http: HttpFlags,
    member: MemberConfig,
    disk: &Arc<FileDisk>,
    metrics: Rc<Metrics>,
    control: &Arc<Control>,
) -> Result<(), Failure> {
    let observer = Rc::new(MemberObserver::new(&member, metrics.clone(), control.clone()));
    let shares = Shares::current();
    disk.keep_open(shares.files);
    let data_dir = open_data_dir(&config.data_dir)?;
    let wake = Arc::new(Notify::new());
    let queue = config.disk_driver.start(disk.clone(), &wake)?;
    for note in disk.notes() {
        observer.warn(&note);
    }
    let bell = wake.clone();
    let helpers = HelperThreads::start(move || bell.notify_one());
    let cluster = member.boot.cluster;
    let archive = config.archive.clone().map(|flags| open_archive(flags, cluster, wake.clone()));
    let disks = Disks { disk: disk.clone(), queue, wake, archive: archive.transpose()? };
    let runtime = runtime_for(config);
    let tls = member.tls.clients.clone();
    let member = on_tokio::start(runtime, disks, helpers.into(), member, observer).await?;
    member.peers.limit_strangers(shares.strangers);
    #[cfg(feature = "archive")]
    if let Some(flags) = config.archive.clone() {
        ArchivedValues::new(&member, disk.clone(), data_dir.clone(), flags).start();
    }
    let threads = Rc::new(EdgeThreads::on_demand(&member));
    let calls = std::iter::once(member.streams.tallies()).chain(threads.tallies());
    let peers = Rc::downgrade(&member.peers);
    let archive = member.archive.clone();
    metrics.read_from(Sources { calls: calls.cloned().collect(), peers, archive });
    let takeover = Takeover::start(&member, data_dir, config.tls.clone());
    let services = member.sessions.clone();
    let samples =
        Monitor { services, threads: threads.clone(), metrics: metrics.clone(), runtime }.start();
    let overview = Rc::new(Overview::new(&member, metrics.clone(), takeover.clone(), disk));
    let times = config
        .archive
        .clone()
        .map(|flags| ArchiveTimes::new(move || archive::catalog(&flags.url, cluster)));
    let console = Console::new(&member, config, overview.clone(), samples, times);
    let probe = Rc::new(MemberProbe::new(&member, threads.clone(), metrics, console.clone()));
    let pages = PeerPort { probe: probe.clone(), cluster, takeover, overview };
    member.peers.set_http(Box::new(pages));
    // Metrics are served from the start, so that a member without a quorum can be observed, too.
    let scraped = MemberHttpHandler::for_metrics(probe.clone(), &http, tls.as_deref());
    let scrapers = member.limit("metrics", Arc::new(Semaphore::new(shares.scrapers)));
    for place in &addresses(&config.listen_metrics) {
        let listener = bind(runtime, address_of(place), "--listen-metrics-urls").await?;
        let tls = tls.clone().filter(|_| is_secure(place));
        accept_within(runtime, (listener, tls), scraped.clone(), scrapers.clone());
    }
    let web = ClientHttp::open(&member, probe, http).await?;
    let handler = web.beside_grpc();
    let on_ready = || {
        web.log_addresses();
        console.log_addresses();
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

pub(super) fn runtime_for(config: &Config) -> TokioRuntime {
    TokioRuntime::new().reusing_ports(config.reuse_port).dialling_from(config.local_address())
}

/// Opens `--data-dir`, the folder for the member's temporary files.
fn open_data_dir(path: &Path) -> Result<Arc<OpenFolder>, Fault> {
    let refused =
        |error| Fault::disk("cannot open the data directory", path.display().to_string(), error);
    OpenFolder::open(path).map(Arc::new).map_err(refused)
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
