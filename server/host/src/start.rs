//! Starts a member with a checked configuration.
//!
//! [`run`] is the only way in which a member starts on a real machine. It changes nothing that
//! belongs to the whole process. A program that owns its process calls the functions for that
//! itself: [`prepare_process`], [`announce_readiness`] and [`report`].
//!
//! Worked example: a member opens its directory on the thread `start`, recovers, and reports
//! through its [`Control`] that it is ready. An order through the same `Control` stops it.

use std::io::IsTerminal;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_core::api::response::Event;
use holdfast_core::api::status::Status;
use holdfast_core::id::{Incarnation, Revision};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::answer_memory::AnswerMemory;
use holdfast_core::node::fact::Fact;
use holdfast_core::node::{self, Replacement};
use holdfast_core::store::Fault;
use holdfast_core::time::Instant;
use holdfast_member::auth::jwt::Signer;
use holdfast_member::auth::{AuthOptions, TokenOptions};
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::recovery::{BootConfig, has_lost_identity};
use holdfast_member::identity;
use holdfast_member::telemetry::observer::{Observer, TurnTimes};
use holdfast_member::telemetry::slow_log::SlowDriver;
use holdfast_net::runtime::address::place_of;
use holdfast_storage::disk::{Disk, DiskOp, FileDisk, FileOptions};
use holdfast_storage::engine::{Engine, EngineOptions};
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};
use holdfast_tls::MemberTls;
use tokio::task::LocalSet;
use tracing::{error, info, warn};

use crate::config::{
    AuthFlags, ClusterState, Config, HttpFlags, MemberUrl, TokenFlag, TracingFlags, ids,
};
use crate::datadir::DataDir;
use crate::discovery;
use crate::edge_threads::{chosen, cores};
use crate::http::client_ports::log_serving;
use crate::logging::{self, FLUSH, Logging};
use crate::metrics::{MemorySources, Metrics};
use crate::traces::exporter::Exporter;
use control::{Control, Failure};
use join::MemberIdentity;
use newcomer::Past;
use supervisor::{Ended, ProcessConfig};

mod archived_values;
mod budget;
mod connection;
#[doc(hidden)]
pub mod control;
mod descriptors;
mod facts;
pub mod join;
mod lock;
mod memory;
mod newcomer;
mod refusals;
pub mod supervisor;
pub mod takeover;

use budget::Budget;
use descriptors::Shares;

/// How long an embedded member waits for the lock of its directory. A child process that another
/// thread is starting holds copies of all descriptors for a moment, and with them the lock.
const LOCK_PATIENCE: Duration = Duration::from_millis(250);

/// The settings of a member that no flag has.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Hosting {
    /// Whether the process exists only for this member. The member then waits for a directory that
    /// is in use, keeps the whole process within its memory budget, and may serve profiles, which
    /// need a signal. A stop does not wait for the thread `start`, which ends with the process.
    pub owns_process: bool,
    /// The sizes of the log's files.
    pub wal: WalOptions,
}

/// Runs the server that `config` describes, as the whole process. Returns how it has ended.
///
/// # Errors
/// The server cannot start.
pub fn serve(config: &Config) -> Result<Ended, Fault> {
    tell_of_config(config);
    prepare_process(config)?;
    let hosting = Hosting { owns_process: true, wal: WalOptions::default() };
    let control = Arc::<Control>::default();
    supervisor::run(async |signals| {
        let ready = control.clone();
        tokio::task::spawn_local(async move {
            ready.ready().await;
            announce_readiness();
        });
        supervisor::until_signal(signals, &control, run(config, hosting, &control)).await
    })
}

/// Locks the memory if `config` asks for that, and raises the limit of open files.
///
/// # Errors
/// The memory cannot be locked.
#[doc(hidden)]
pub fn prepare_process(config: &Config) -> Result<(), Fault> {
    descriptors::raise_limit();
    if config.lock_memory { lock::lock() } else { Ok(()) }
}

/// Runs a member on the current event loop, until an order through `control` or a fault ends it.
/// All tasks of the member have ended when this function returns.
///
/// # Errors
/// The member cannot start, or a fault has halted it.
#[doc(hidden)]
pub async fn run(config: &Config, hosting: Hosting, control: &Arc<Control>) -> Result<(), Failure> {
    let member = async || run_or_return(config, hosting, control).await;
    refusals::run_with_help(config, (hosting, control), member).await
}

/// Runs the member, and once more under a new id if it has lost its identity.
async fn run_or_return(
    config: &Config,
    hosting: Hosting,
    control: &Arc<Control>,
) -> Result<(), Failure> {
    let attempt = async |loss| {
        let Some(opened) = Opened::unless_stopped(config, hosting, control, loss).await? else {
            return Ok(());
        };
        LocalSet::new().run_until(run_member(config, hosting, opened, control)).await
    };
    match attempt(None).await {
        Err(Failure::Refused(fault) | Failure::Halted(fault))
            if may_return(config, &fault, control) =>
        {
            attempt(Some(fault)).await
        }
        ended => ended,
    }
}

/// Whether a member whose start has ended with this fault asks the cluster for a new id.
fn may_return(config: &Config, fault: &Fault, control: &Control) -> bool {
    let is_lost =
        has_lost_identity(fault) || node::is_rebirth(fault) || fault.what == ONLY_DATA_LEFT;
    is_lost && config.limits.auto_replace && !config.force_new_cluster && !control.was_ready()
}

/// Logs the facts about the configuration that etcd logs, and the settings that have no effect.
#[doc(hidden)]
pub fn tell_of_config(config: &Config) {
    if let Some(path) = &config.config_file {
        info!(
            path,
            "loaded server configuration, other configuration command line flags and environment variables will \
             be ignored if provided"
        );
    }
    match &config.default_host {
        Some(Ok(host)) => info!(%host, "detected default host for advertise"),
        Some(Err(error)) => info!(error, "failed to detect default host"),
        None => {}
    }
    for warning in &config.warnings {
        warn!("{warning}");
    }
}

/// A data directory that this process has locked, and the identity of its member.
struct Opened {
    directory: DataDir,
    disk: Arc<FileDisk>,
    is_new: bool,
    tls: MemberTls,
    identity: MemberIdentity,
}

impl Opened {
    /// Opens the data directory on another thread. `None` if the member is told to stop first.
    async fn unless_stopped(
        config: &Config,
        hosting: Hosting,
        control: &Arc<Control>,
        loss: Option<Fault>,
    ) -> Result<Option<Opened>, Failure> {
        if control.is_stopping() {
            return Ok(None);
        }
        let (config, orders) = (config.clone(), control.clone());
        let (thread, answered) =
            supervisor::on_start_thread(move || Opened::new(&config, hosting, &orders, loss))?;
        let opened = tokio::select! {
            biased;
            () = control.stopping(), if hosting.owns_process => return Ok(None),
            answer = answered => answer.expect("the thread answers unless it has panicked"),
        };
        // The answer is the last thing that the thread does.
        drop(thread.join());
        if control.is_stopping() { Ok(None) } else { opened.map(Some) }
    }

    /// Opens the data directory. May wait for another process that uses it, and for answers of
    /// peers. `loss` is the fault by which the member knows that it has lost its identity.
    fn new(
        config: &Config,
        hosting: Hosting,
        control: &Control,
        loss: Option<Fault>,
    ) -> Result<Opened, Failure> {
        // A limit that is too low is refused before anything is written.
        Shares::current().clients(config)?;
        let patience = if hosting.owns_process { Duration::MAX } else { LOCK_PATIENCE };
        let (directory, disk) = open_disk(config, patience)?;
        let is_new = loss.is_some() || !Engine::exists(&*disk)?;
        let completed =
            if is_new { discovery::complete_unless(config, control.stopping())? } else { None };
        let config = completed.as_ref().unwrap_or(config);
        let tls = MemberTls::open(config)?;
        let Some(fault) = loss else {
            let identity = member_identity(config, &disk, &tls, control)?;
            return Ok(Opened { directory, disk, is_new, tls, identity });
        };
        if !directory.can_give_up_files() {
            return Err(fault.into());
        }
        warn!(error = fault.cause, place = fault.place, "this member has lost its identity");
        let identity = newcomer::find_identity(config, &tls, Past::Lost, control)?.ok_or(fault)?;
        let refused = |cause| Fault::new("moving the files aside", directory.place(), cause);
        directory.give_up_files().map_err(refused)?;
        drop(disk);
        let (directory, disk) = open_disk(config, patience)?;
        Ok(Opened { directory, disk, is_new, tls, identity })
    }
}

async fn run_member(
    config: &Config,
    hosting: Hosting,
    opened: Opened,
    control: &Arc<Control>,
) -> Result<(), Failure> {
    let Opened { directory, disk, is_new, tls, identity } = opened;
    let exporter = config.tracing.as_ref().map(exporter).transpose()?;
    let budget = Budget::of(config);
    let mut member = member_config(config, &disk, identity, &tls, budget)?;
    let mut _budget_thread = None;
    if hosting.owns_process {
        let refused = |error| Fault::new("starting a thread", "the memory budget", error);
        let (cache, thread) = budget.adjusted_cache().map_err(refused)?;
        (member.boot.engine.cache, _budget_thread) = (cache, Some(thread));
    }
    member.boot.wal = hosting.wal;
    member.spans = exporter.as_ref().map(|exporter| exporter.sink.clone());
    member.connections.keeps_trace_parents = exporter.is_some();
    info!(
        name = config.name,
        member_id = %identity::Hex(member.boot.member.0),
        cluster_id = %identity::Hex(member.boot.cluster.0),
        data_dir = %config.data_dir.display(),
        listen_client_urls = ?member.listen_clients,
        listen_peer_urls = ?member.listen_peers,
        "snapshot-count" = config.limits.checkpoint_entries,
        "snapshot-catchup-entries" = config.limits.catchup_entries,
        "v2-deprecation" = "write-only",
        "starting a holdfast member",
    );
    let metrics = Metrics::new(member.boot.member).with_tls(tls.tallies());
    metrics.count_repairs(control.has_repaired_log.load(Ordering::Relaxed).into());
    let (cache, answers) = (member.boot.engine.cache.clone(), member.answers.clone());
    let memory = MemorySources { budget_bytes: budget.0, cache, answers };
    let metrics = Rc::new(metrics.with_config(config).with_memory(memory));
    let slow = SlowDriver::new(config.slow);
    let own = facts::Own { cluster: member.boot.cluster, member: member.boot.member };
    control.set_id(own.member);
    let log = Rc::new(Log { own, metrics: metrics.clone(), slow, control: control.clone() });
    let profiles = config.http.profiles && hosting.owns_process;
    let process = ProcessConfig {
        member,
        disk_driver: config.disk_driver,
        reuse_port: config.reuse_port,
        listen_metrics: addresses(&config.listen_metrics),
        http: HttpFlags { profiles, ..config.http.clone() },
        metrics,
        archive: config.archive.clone(),
    };
    // Keeps the directory locked until the note below is written, so that the next process finds
    // it.
    let _locked = disk.clone();
    let ended = supervisor::run_until_stopped(disk.clone(), process, log, control).await;
    if let Some(exporter) = exporter {
        exporter.finish();
    }
    if let Err(Failure::Halted(fault)) = &ended
        && is_new
        && node::is_rebirth(fault)
    {
        let marked = match may_return(config, fault, control) {
            true => remove_log(&disk),
            false => directory.mark_unusable(fault),
        };
        if let Err(error) = marked {
            warn!(%error, "it could not be noted that the new data may not be used");
        }
    }
    ended
}

/// Removes the log of a new directory that the peers have refused. Each later start then finds that the
/// member has lost its identity, and asks for a new one.
fn remove_log(disk: &FileDisk) -> std::io::Result<()> {
    let is_log = |name: &str| name == "end" || name.ends_with(".seg");
    let mut files = disk.list("wal")?.into_iter().filter(|(file, _)| is_log(file.name()));
    files.try_for_each(|(file, _)| disk.perform(DiskOp::Remove { file }).map(drop))
}

fn exporter(flags: &TracingFlags) -> Result<Exporter, Fault> {
    let started = Exporter::start(flags);
    started.map_err(|error| Fault::new("preparing to send traces", flags.address.clone(), error))
}

/// `patience` is the longest wait for a directory that is in use.
fn open_disk(config: &Config, patience: Duration) -> Result<(DataDir, Arc<FileDisk>), Failure> {
    let place = config.data_dir.display().to_string();
    let refused = |cause: String| Fault::new("opening the data directory", place.clone(), cause);
    let directory = DataDir::prepare(&config.data_dir).map_err(refused)?;
    let directory = directory.with_log(config.wal_dir.as_deref()).served();
    for warning in &directory.warnings {
        warn!("{warning}");
    }
    // Data that cannot be taken over is refused before anything is changed.
    takeover::find(config).map_err(refused)?;
    let options = FileOptions { no_fsync: config.unsafe_no_fsync };
    let disk = directory.open_within(options, patience).map_err(refused)?;
    let disk = Arc::new(disk.ok_or_else(|| Failure::InUse(refused("it is in use".into())))?);
    // The directory may have changed while this process has waited for it.
    if let Some(etcd) = takeover::find(config).map_err(refused)? {
        let refused = |cause: String| Fault::new("taking over the data of etcd", place, cause);
        takeover::take_over(config, &disk, &etcd).map_err(refused)?;
    }
    directory.conclude_takeover();
    Ok((directory, disk))
}

fn member_config(
    config: &Config,
    disk: &FileDisk,
    identity: MemberIdentity,
    tls: &MemberTls,
    budget: Budget,
) -> Result<MemberConfig, Fault> {
    let entropy = |error| Fault::new("drawing random numbers", "/dev/urandom", error);
    let MemberIdentity { member, cluster, genesis, members } = identity;
    if config.force_new_cluster {
        info!(member_id = %identity::Hex(member.0), "forcing restart member, if it has data to go on with");
    }
    let seed = identity::random().map_err(entropy)?;
    let (quota_bytes, quota_shown) = quota(config, disk)?;
    let limits = Limits { quota_bytes, ..budget.limits(config) };
    let cache = budget.fixed_cache();
    Ok(MemberConfig {
        answers: AnswerMemory::new(limits.answer_bytes_max),
        boot: BootConfig {
            cluster,
            member,
            incarnation: identity::incarnation().map_err(entropy)?,
            boot_id: identity::boot_id(),
            limits,
            seed,
            genesis,
            force_new: config.force_new_cluster,
            archives: config.archive.is_some(),
            wal: WalOptions::default(),
            engine: EngineOptions { seed, cache, ..EngineOptions::default() },
        },
        name: config.name.clone(),
        data_dir: config.data_dir.display().to_string(),
        reported_members: members,
        peer_urls: config.initial_advertise_peer.iter().map(|url| url.to_string()).collect(),
        client_urls: config.advertise_client.iter().map(|url| url.to_string()).collect(),
        listen_clients: addresses(&config.listen_client),
        listen_peers: addresses(&config.listen_peer),
        connections: config.connections.clone(),
        connections_max: Shares::current().clients(config)?,
        progress_interval: config.watch_progress_interval,
        quota: quota_shown,
        auto_compaction: config.auto_compaction,
        hash_checks: config.hash_checks,
        compaction_hashes: CompactionHashes::default(),
        initial_corrupt_check: config.feature_gates.is_on("InitialCorruptCheck")
            && Engine::exists(disk)?,
        tls: tls.clone(),
        spans: None,
        slow: config.slow,
        auth: auth_options(&config.auth).map_err(|cause| {
            Fault::new("reading the keys of --auth-token", "the command line", cause)
        })?,
        further_edges: config.edge_threads.unwrap_or_else(|| chosen(cores())),
    })
}

/// Reads the keys of `--auth-token`.
///
/// # Errors
/// A key file cannot be read, or does not fit the signing method.
fn auth_options(flags: &AuthFlags) -> Result<AuthOptions, String> {
    let tokens = match &flags.token {
        TokenFlag::Simple => TokenOptions::Simple { ttl: flags.token_ttl },
        TokenFlag::Jwt(options) => TokenOptions::Jwt(Signer::load(options)?),
        TokenFlag::Nothing => TokenOptions::Nothing,
    };
    Ok(AuthOptions { bcrypt_cost: flags.bcrypt_cost, tokens, ..AuthOptions::default() })
}

/// Raises the limit of open files, and returns the maximum number of client connections at a time.
#[doc(hidden)]
pub fn connections_max() -> usize {
    descriptors::raise_limit();
    Shares::current().connections()
}

/// The quota in force, if there is one, and the one that Status shows. By default it leaves a fifth
/// of the file system to the log, to records that compaction has not removed yet, and to other
/// files.
fn quota(config: &Config, disk: &FileDisk) -> Result<(Option<u64>, i64), Fault> {
    let given = config.quota_backend_bytes;
    if given != 0 {
        return Ok((u64::try_from(given).ok(), given));
    }
    let space = disk.space().map_err(|error| {
        Fault::new(
            "asking for the size of the file system",
            config.data_dir.display().to_string(),
            error,
        )
    })?;
    let quota = (space.total / 5).saturating_mul(4);
    Ok((Some(quota), i64::try_from(quota).unwrap_or(i64::MAX)))
}

fn addresses(urls: &[MemberUrl]) -> Vec<String> {
    urls.iter().map(|url| place_of(url.as_str())).collect()
}

/// Finds the member's identity: in its data, or without data from the flags. As in etcd, the
/// initial flags are ignored once there is data.
fn member_identity(
    config: &Config,
    disk: &FileDisk,
    tls: &MemberTls,
    control: &Control,
) -> Result<MemberIdentity, Fault> {
    if Engine::exists(disk)? {
        let found = Engine::identity(disk)?;
        let (member, cluster) = (found.member, found.cluster);
        return Ok(MemberIdentity { member, cluster, genesis: Vec::new(), members: Vec::new() });
    }
    let place = config.data_dir.display().to_string();
    let refused = |cause| Fault::new("starting a new member", place.clone(), cause);
    if config.limits.auto_replace && config.initial_flaw.is_none() {
        if config.initial_cluster_state == ClusterState::New {
            join::check_founder(config).map_err(refused)?;
        }
        if let Some(found) = newcomer::find_identity(config, tls, past(config, disk)?, control)? {
            return Ok(found);
        }
    }
    let found = match (&config.initial_flaw, config.initial_cluster_state) {
        (Some(flaw), _) => Err(format!("failed to verify flags: {flaw}")),
        (None, ClusterState::New) => join::begin_unless_stopped(config, tls, control),
        (None, ClusterState::Existing) => join::join_unless_stopped(config, tls, control),
    };
    found.map_err(refused)
}

/// What the files of a member without a superblock show.
///
/// # Errors
/// Data files exist without a log. A first start creates the log before them, so the log is lost.
fn past(config: &Config, disk: &FileDisk) -> Result<Past, Fault> {
    let list =
        |folder| disk.list(folder).map_err(|error| Fault::new("listing files", folder, error));
    if list("wal")?.iter().any(|(file, _)| file.name().ends_with(".seg")) {
        let (member, cluster) = ids::of(config);
        let identity = WalIdentity { cluster, member, incarnation: Incarnation(0), boot: 0 };
        let was_used = Wal::was_used(disk, identity).unwrap_or(true);
        return Ok(if was_used { Past::Unclear } else { Past::Empty });
    }
    if list("data")?.is_empty() {
        return Ok(Past::Empty);
    }
    let cause = "there are data files, but neither a superblock nor a log: put them back, or \
                 empty the data directory";
    Err(Fault::new(ONLY_DATA_LEFT, config.data_dir.display().to_string(), cause))
}

/// The step of the fault of [`past`].
const ONLY_DATA_LEFT: &str = "looking for the identity of this member";

/// Turns facts and warnings into log lines and metrics.
struct Log {
    own: facts::Own,
    metrics: Rc<Metrics>,
    slow: SlowDriver,
    control: Arc<Control>,
}

impl Observer for Log {
    fn turned(&self, status: &Status, facts: &[Fact]) {
        self.metrics.observe(status, facts);
        for fact in facts {
            facts::log(self.own, fact);
            if let Fact::LeaderChanged { leader, .. } = fact {
                self.control.set_leader(*leader);
            }
        }
    }

    fn published(&self, now: Instant, revision: Revision, events: &[Event]) {
        self.metrics.published(now, revision, events);
        self.slow.published(events);
    }

    fn measured(&self, status: &Status, turn: &TurnTimes) {
        if let Some(exceeded) = self.metrics.measure(status, turn) {
            self.slow.late(turn.ended, exceeded);
        }
        self.slow.measured(turn);
    }

    fn synced(&self, bytes: u64, took: Duration) {
        self.metrics.wal_synced(bytes, took);
        self.slow.synced(self.metrics.now(), took);
    }

    fn replacing(&self, event: &Replacement) {
        self.metrics.replacements.learn(event);
        facts::log_replacement(event);
    }

    fn warn(&self, message: &str) {
        warn!("{message}");
    }

    fn ready(&self, addresses: &[String]) {
        addresses.iter().for_each(|address| log_serving("grpc+http", address));
    }
}

/// As [`tell_service_manager`], but only logs a failure.
#[doc(hidden)]
pub fn announce_readiness() {
    if let Err(error) = tell_service_manager() {
        warn!(%error, "the service manager could not be told that this member is ready");
    }
}

/// Tells systemd that the member is ready (sd_notify(3)). systemd kills units of type `notify`,
/// such as etcd's, if they never say so.
#[doc(hidden)]
pub fn tell_service_manager() -> std::io::Result<()> {
    let Some(place) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match place.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&place)?,
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address).map(drop)
}

/// Reports a fault to the operator, and returns the exit code. A member that was removed exits with
/// 0, as in etcd, so that a service manager does not restart it.
pub fn report(fault: &Fault, log: &Logging) -> i32 {
    error!(error = fault.cause, place = fault.place, "{}", fault.what);
    log.flush(FLUSH);
    // The reason is given at every --log-level. At a terminal a plain sentence follows the log's
    // line.
    if !tracing::enabled!(tracing::Level::ERROR) || std::io::stderr().is_terminal() {
        let fields = [("error", &*fault.cause), ("place", &*fault.place)];
        logging::report_end(&fault.to_string(), &fault.what, &fields);
    }
    i32::from(!node::is_removal(fault))
}
