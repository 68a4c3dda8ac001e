//! Starts a member with a checked configuration.
//!
//! [`run`] is the only way in which a member starts on a real machine. The simulator runs the same
//! start on a simulated [`machine`]. The start changes no process-wide state. For that, a program
//! that owns its process calls [`prepare_process`], [`announce_readiness`] and [`report`].
//!
//! Worked example: a member opens its directory on the thread `start`, recovers, and reports
//! through its [`Control`] that it is ready. An order through the same `Control` stops it.

use std::io::IsTerminal;
use std::net::{IpAddr, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use holdfast_core::api::membership::Advertised;
use holdfast_core::api::request::Raise;
use holdfast_core::id::{Incarnation, Revision};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::limits::Limits;
use holdfast_core::node;
use holdfast_core::store::{Cause, Fault, FaultKind};
use holdfast_member::archive::wall_clock;
use holdfast_member::auth::jwt::Signer;
use holdfast_member::auth::{AuthOptions, TokenOptions};
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::recovery::{BootConfig, has_lost_identity};
use holdfast_member::identity;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::place_of;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::{AuthFlags, ClusterState, Config, MemberUrl, TokenFlag, ids};
use holdfast_storage::disk::{Disk, DiskOp, DiskSpace};
use holdfast_storage::engine::{Engine, EngineOptions};
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};
use holdfast_telemetry::logging::{self, FLUSH, Logging};
use holdfast_tls::MemberTls;
use tracing::{error, info, warn};

use crate::edge_threads::{chosen, cores};
use crate::{discovery, features};
use budget::Budget;
use connection::PeerNetwork;
use control::{Control, Failure};
use descriptors::Shares;
use join::{MemberIdentity, wrong};
use machine::{Directory, Machine, RealMachine};
use newcomer::Past;

mod archive_checks;
mod budget;
mod connection;
pub mod control;
mod descriptors;
mod facts;
mod forced;
pub(crate) mod join;
mod late_names;
mod lock;
pub mod machine;
mod memory;
mod newcomer;
mod observer;
mod refusals;
pub mod serving;
pub mod supervisor;

/// The settings of a member for which there is no flag.
#[derive(Clone, Copy, Debug)]
pub struct Hosting {
    /// Whether the process exists only for this member. The member then waits for a directory that
    /// is in use, keeps the whole process within its memory budget, and may serve profiles, which
    /// need a signal. A stop does not join the thread named `start`, which ends with the process.
    pub owns_process: bool,
    /// The sizes of the log's files.
    pub wal: WalOptions,
}

/// Locks the memory if `config` asks for that, and raises the limit of open files.
pub fn prepare_process(config: &Config) -> Result<(), Fault> {
    descriptors::raise_limit();
    if config.lock_memory { lock::lock() } else { Ok(()) }
}

/// Runs a member on the current event loop, until an order through `control` or a fault ends it.
/// All tasks of the member have ended when the future completes.
///
/// The future is boxed, because each crate that polled it would compile the whole member again.
pub fn run<'a>(
    config: &'a Config,
    hosting: Hosting,
    control: &'a Arc<Control>,
) -> LocalBoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        features::check(config, hosting.owns_process)?;
        config.check_tls().map_err(|why| wrong(why).at("cannot prepare TLS", "the settings"))?;
        archive_checks::check_settings(config)?;
        let machine = RealMachine(hosting);
        let member = async || run_on(machine, config, control).await;
        refusals::run_with_help(config, machine, control, member).await
    })
}

/// Runs the member on a machine, and once more under a new id if it has lost its identity. The start
/// begins again if the data directory changes before the member is ready.
pub async fn run_on(
    machine: impl Machine,
    config: &Config,
    control: &Arc<Control>,
) -> Result<(), Failure> {
    let attempt = async |loss| match Opened::unless_stopped(machine, config, control, loss).await? {
        Some(opened) => run_member(machine, config, opened, control).await,
        None => Ok(()),
    };
    let (mut loss, mut changes) = (None, 0);
    loop {
        let is_return = loss.is_some();
        match attempt(loss.take()).await {
            Err(Failure::Refused(fault))
                if fault.kind == FaultKind::DirectoryChanged && changes < CHANGES_MAX =>
            {
                warn!(
                    seen = fault.cause,
                    "the data directory has changed: the start begins again when its files are at rest"
                );
                machine.await_rest(config, control).await?;
                changes += 1;
            }
            Err(Failure::Refused(fault) | Failure::Halted(fault))
                if !is_return && may_return(config, &fault, control) =>
            {
                loss = Some(fault);
            }
            Err(Failure::Refused(fault)) if is_return && node::is_removal(&fault) => {
                return Err(Failure::Halted(fault));
            }
            ended => return ended,
        }
    }
}

/// Whether a member whose start failed with `fault` asks the cluster for a new id.
fn may_return(config: &Config, fault: &Fault, control: &Control) -> bool {
    let is_lost = has_lost_identity(fault) || node::is_rebirth(fault) || node::is_removal(fault);
    is_lost && config.limits.auto_replace && !config.force_new_cluster && !control.was_ready()
}

/// Does `work`, whose result is valid only for the present data directory. A volume may be mounted
/// late, so the directory is watched meanwhile, and checked at the end.
///
/// # Errors
/// The error of `work`, or the fault of [`changed`].
async fn while_unchanged<T>(
    config: &Config,
    directory: &impl Directory,
    runtime: &impl Runtime,
    work: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let check = || directory.change().map_or(Ok(()), |seen| Err(changed(config, seen)));
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            () = runtime.sleep(LOOK_PERIOD) => check()?,
            done = &mut work => return check().and(done),
        }
    }
}

/// The fault of a start during which the data directory has changed.
fn changed(config: &Config, seen: String) -> Fault {
    let what = "cannot start while the data directory changes";
    Fault::of(FaultKind::DirectoryChanged, what, config.data_dir.display().to_string(), seen)
}

/// The most retries of a start. Without a limit, a file system with unstable inode numbers would
/// cause endless retries.
const CHANGES_MAX: usize = 16;

/// The time between two checks of the data directory while a start waits.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// Logs the facts about the configuration that etcd logs, and the settings that have no effect.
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
    if config.feature_gates.is_on("SetMemberLocalAddr") {
        tell_of_local_address(config.local_address());
    }
    for warning in &config.warnings {
        warn!("{warning}");
    }
}

fn tell_of_local_address(address: Option<IpAddr>) {
    let Some(address) = address else {
        return warn!(
            "unable to set a member local address due to lack of suitable local addresses"
        );
    };
    info!("LocalAddr" = %address, "setting member local address");
    if let Err(error) = UdpSocket::bind((address, 0)) {
        warn!(
            %address,
            %error,
            "no peer can be dialled from the advertised address: give this machine that address, \
             or switch the feature gate SetMemberLocalAddr off"
        );
    }
}

/// A data directory that this process has locked, and the identity of its member.
struct Opened<M: Machine> {
    directory: M::Directory,
    is_new: bool,
    /// If `--force-new-cluster` applies to this start, the archive's highest revision or 0.
    forced_above: Option<Revision>,
    tls: MemberTls,
    identity: MemberIdentity,
}

impl<M: Machine> Opened<M> {
    /// Opens the data directory on another thread. `None` if the member is told to stop first.
    async fn unless_stopped(
        machine: M,
        config: &Config,
        control: &Arc<Control>,
        loss: Option<Fault>,
    ) -> Result<Option<Opened<M>>, Failure> {
        let (own, orders) = (config.clone(), control.clone());
        let open = async move |runtime| {
            tokio::select! {
                biased;
                () = orders.stopping() => None,
                opened = Opened::new(machine, &runtime, &own, loss) => Some(opened),
            }
        };
        let opened = machine.apart(config, control, open).await?;
        opened.flatten().filter(|_| !control.is_stopping()).transpose()
    }

    /// Opens the data directory. May wait for another process that uses it, and for answers of
    /// peers. `loss` is the fault that has shown the member that it has lost its identity.
    async fn new(
        machine: M,
        runtime: &M::Runtime,
        config: &Config,
        loss: Option<Fault>,
    ) -> Result<Opened<M>, Failure> {
        // Refuses too low a limit of open files before anything is written.
        Shares::current().clients(config)?;
        forced::refuse_split_of_etcd(machine, config, runtime).await?;
        let directory = machine.open_directory(config)?;
        let is_new = loss.is_some() || !Engine::exists(directory.disk())?;
        let search = Self::identify(machine, runtime, config, &directory, loss.as_ref());
        let (tls, identity) = while_unchanged(config, &directory, runtime, search).await?;
        if loss.is_none() {
            let network = PeerNetwork { runtime, tls: &tls };
            let asking = forced::is_forced(config, directory.disk(), &network);
            let is_forced = while_unchanged(config, &directory, runtime, asking).await?;
            let mut forced_above = None;
            if is_forced {
                let check = forced::refuse_loss(machine, config, &directory);
                forced_above = Some(while_unchanged(config, &directory, runtime, check).await?);
            }
            if config.archive.is_some() {
                directory.mark_archived();
            }
            return Ok(Opened { directory, is_new, forced_above, tls, identity });
        }
        directory.give_up_files()?;
        let directory = machine.open_directory(config)?;
        if Engine::exists(directory.disk())? {
            return Err(changed(config, "it has other data now".to_owned()).into());
        }
        Ok(Opened { directory, is_new, forced_above: None, tls, identity })
    }

    /// Finds the member's identity, and writes nothing to its folder.
    async fn identify(
        machine: M,
        runtime: &M::Runtime,
        config: &Config,
        directory: &M::Directory,
        loss: Option<&Fault>,
    ) -> Result<(MemberTls, MemberIdentity), Fault> {
        let is_new = loss.is_some() || !Engine::exists(directory.disk())?;
        let completed = if is_new { discovery::completed(config).await? } else { None };
        let config = completed.as_ref().unwrap_or(config);
        let tls = machine.open_tls(config)?;
        let network = PeerNetwork { runtime, tls: &tls };
        let identity = match loss {
            None => member_identity(config, directory.disk(), &network).await?,
            Some(fault) => {
                let past = if node::is_removal(fault) { Past::Removed } else { Past::Lost };
                if past == Past::Lost {
                    let (error, place) = (&fault.cause, &fault.place);
                    warn!(error, place, "this member has lost its identity");
                }
                let found = newcomer::find_identity(config, &network, past).await?;
                found.ok_or_else(|| fault.clone())?
            }
        };
        if is_new && identity == join::founder(config) {
            archive_checks::check_founding(machine, config, &network).await?;
        }
        Ok((tls, identity))
    }
}

async fn run_member<M: Machine>(
    machine: M,
    config: &Config,
    opened: Opened<M>,
    control: &Arc<Control>,
) -> Result<(), Failure> {
    // The code below may mark the directory as unusable. It stays locked until then, so that the
    // next process finds the mark.
    let Opened { directory, is_new, forced_above, tls, identity } = opened;
    let member = member_config(config, directory.disk(), identity, tls, forced_above)?;
    control.set_id(member.boot.member);
    facts::log_start(member.boot.cluster, member.boot.member, is_new);
    let ended = machine.serve(config, member, &directory, control).await;
    if let Err(Failure::Halted(fault)) = &ended
        && is_new
        && node::is_rebirth(fault)
    {
        let marked = match may_return(config, fault, control) {
            true => remove_log(directory.disk()),
            false => directory.mark_unusable(fault),
        };
        if let Err(error) = marked {
            warn!(%error, "it could not be noted that the new data may not be used");
        }
    }
    // If the directory was swapped, the fault concerns the old files. It must not make the member
    // discard the new ones.
    match (ended.is_err() && !control.was_ready()).then(|| directory.disk().misplacement()) {
        Some(Some(seen)) => Err(changed(config, seen).into()),
        _ => ended,
    }
}

/// Removes the log of a new directory that the peers have refused. Each later start then finds that the
/// member has lost its identity, and asks for a new one.
fn remove_log(disk: &dyn Disk) -> std::io::Result<()> {
    let is_log = |name: &str| name == "end" || name.ends_with(".seg");
    let mut files =
        disk.list("wal")?.into_iter().filter(|(file, _)| file.is_own() && is_log(file.name()));
    files.try_for_each(|(file, _)| disk.perform(DiskOp::Remove { file }).map(drop))
}

fn member_config(
    config: &Config,
    disk: &dyn Disk,
    identity: MemberIdentity,
    tls: MemberTls,
    forced_above: Option<Revision>,
) -> Result<MemberConfig, Fault> {
    let budget = Budget::of(config);
    let entropy = |error| Fault::system("cannot draw random numbers", "/dev/urandom", error);
    let MemberIdentity { member, cluster, genesis, members } = identity;
    if forced_above.is_some() {
        info!(member_id = %identity::Hex(member.0), "forcing restart member");
    }
    let seed = identity::random().map_err(entropy)?;
    let (quota_bytes, quota_shown) = quota(config.quota_backend_bytes, disk.space());
    let limits = Limits { quota_bytes, ..budget.limits(config) };
    let (cache, archived) = (budget.fixed_cache(), forced_above.unwrap_or_default());
    let texts = |urls: &[MemberUrl]| urls.iter().map(MemberUrl::to_string).collect();
    let advertised =
        Advertised { name: config.name.clone(), peer_urls: texts(&config.initial_advertise_peer) };
    Ok(MemberConfig {
        answers: budget.answer_memory(&limits),
        ceiling: budget.ceiling(&limits),
        boot: BootConfig {
            cluster,
            member,
            incarnation: identity::incarnation().map_err(entropy)?,
            boot_id: identity::boot_id(),
            limits,
            seed,
            genesis,
            force_new: forced_above.is_some(),
            raise: Raise { archived, unix_ms: wall_clock().0, ..Raise::default() },
            accepted_copy: config.accepted_copy,
            archives: config.archive.is_some(),
            advertised: Some(advertised.clone()),
            wal: WalOptions::default(),
            engine: EngineOptions { seed, cache, ..EngineOptions::default() },
        },
        name: advertised.name,
        data_dir: config.data_dir.display().to_string(),
        reported_members: members,
        peer_urls: advertised.peer_urls,
        client_urls: texts(&config.advertise_client),
        listen_clients: addresses(&config.listen_client),
        listen_peers: addresses(&config.listen_peer),
        connections: config.connections.clone(),
        connections_max: Shares::current().clients(config)?.min(budget.connections_max()),
        progress_interval: config.watch_progress_interval,
        quota: quota_shown,
        auto_compaction: config.auto_compaction,
        hash_checks: config.hash_checks,
        compaction_hashes: CompactionHashes::default(),
        archive_failure: Default::default(),
        initial_corrupt_check: config.feature_gates.is_on("InitialCorruptCheck")
            && Engine::exists(disk)?,
        tls,
        spans: None,
        slow: config.slow,
        auth: auth_options(&config.auth)?,
        further_edges: config.edge_threads.unwrap_or_else(|| chosen(cores())),
        pool_bytes: budget.0 / 16,
    })
}

/// Reads the keys of `--auth-token`.
///
/// # Errors
/// A key file cannot be read, or does not fit the signing method.
fn auth_options(flags: &AuthFlags) -> Result<AuthOptions, Fault> {
    let refused = |why| wrong(why).at("cannot read the keys of --auth-token", "the command line");
    let tokens = match &flags.token {
        TokenFlag::Simple => TokenOptions::Simple { ttl: flags.token_ttl },
        TokenFlag::Jwt(options) => TokenOptions::Jwt(Signer::load(options).map_err(refused)?),
        TokenFlag::Nothing => TokenOptions::Nothing,
    };
    Ok(AuthOptions { bcrypt_cost: flags.bcrypt_cost, tokens, ..AuthOptions::default() })
}

/// Raises the limit of open files, and returns the maximum number of client connections at a time.
pub fn connections_max() -> usize {
    descriptors::raise_limit();
    Shares::current().connections()
}

/// Returns the enforced quota, if any, and the quota that Status shows. The default leaves a fifth
/// of the file system to the log, to records that compaction has not removed yet, and to other
/// files. Some file systems, such as ramfs and many of FUSE, report no size.
fn quota(given: i64, space: std::io::Result<DiskSpace>) -> (Option<u64>, i64) {
    if given != 0 {
        return (u64::try_from(given).ok(), given);
    }
    let quota = match space {
        Ok(DiskSpace { total: total @ 1.., .. }) => (total / 5).saturating_mul(4),
        unknown => {
            warn!(
                error = unknown.err().map(|error| error.to_string()),
                "the file system of --data-dir reports no size, so the quota is 2 GiB, as in etcd: \
                 set --quota-backend-bytes for another"
            );
            QUOTA_OF_ETCD
        }
    };
    (Some(quota), i64::try_from(quota).unwrap_or(i64::MAX))
}

/// etcd's default of `--quota-backend-bytes`.
const QUOTA_OF_ETCD: u64 = 2 << 30;

fn addresses(urls: &[MemberUrl]) -> Vec<String> {
    urls.iter().map(|url| place_of(url.as_str())).collect()
}

/// Reads the member's identity from its data. Without data, the flags and the peers decide. As in
/// etcd, the initial flags are ignored once there is data.
async fn member_identity(
    config: &Config,
    disk: &dyn Disk,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Result<MemberIdentity, Fault> {
    if Engine::exists(disk)? {
        let found = Engine::identity(disk)?;
        let (member, cluster) = (found.member, found.cluster);
        return Ok(MemberIdentity { member, cluster, genesis: Vec::new(), members: Vec::new() });
    }
    let place = config.data_dir.display().to_string();
    let refused = |cause: Cause| cause.at("cannot start a new member", place.clone());
    if config.awaits_takeover
        && (config.initial_cluster_state == ClusterState::New || config.initial_cluster.len() < 2)
    {
        let needs = "--initial-cluster-state=existing, and an etcd in --initial-cluster";
        return Err(refused(wrong(format!("--await-takeover needs {needs}"))));
    }
    if config.initial_cluster_state == ClusterState::Existing
        && config.initial_flaw.is_none()
        && let Some(found) = join::takeover::identity(config, network).await.map_err(refused)?
    {
        return Ok(found);
    }
    if config.limits.auto_replace && config.initial_flaw.is_none() {
        if config.initial_cluster_state == ClusterState::New {
            join::check_founder(config, network.runtime).await.map_err(refused)?;
        }
        if let Some(found) = newcomer::find_identity(config, network, past(config, disk)?).await? {
            return Ok(found);
        }
    }
    let found = match (&config.initial_flaw, config.initial_cluster_state) {
        (Some(flaw), _) => Err(wrong(format!("failed to verify flags: {flaw}"))),
        (None, ClusterState::New) => join::begin_on(config, network).await,
        (None, ClusterState::Existing) => join::join_on(config, network).await,
    };
    found.map_err(refused)
}

/// Whether neither this member nor any member of `--initial-cluster` has data. Blocks until all of
/// them have answered that they are empty, or until their cluster has an unused id for this member.
///
/// # Errors
/// The flags, the data directory or the certificates cannot be used.
pub fn is_cluster_empty(config: &Config) -> Result<bool, Fault> {
    if let Some(flaw) = &config.initial_flaw {
        return Err(wrong(flaw).at("cannot use --initial-cluster", "the command line"));
    }
    let directory = machine::RealDirectory::open(config, Duration::MAX).map_err(
        |(Failure::InUse(fault) | Failure::Refused(fault) | Failure::Halted(fault))| fault,
    )?;
    if Engine::exists(directory.disk())? || past(config, directory.disk())? != Past::Empty {
        return Ok(false);
    }
    let config = Config { initial_cluster_state: ClusterState::New, ..config.clone() };
    let network = PeerNetwork { runtime: &TokioRuntime::new(), tls: &MemberTls::open(&config)? };
    let found = newcomer::find_identity(&config, &network, Past::Empty);
    let found = while_unchanged(&config, &directory, network.runtime, found);
    Ok(supervisor::on_own_event_loop(found)?? == Some(join::founder(&config)))
}

/// What the files of a member without a superblock show about its earlier runs.
///
/// # Errors
/// Data files exist without a log. A first start creates the log before them, so the log is lost.
fn past(config: &Config, disk: &dyn Disk) -> Result<Past, Fault> {
    let list =
        |folder| disk.list(folder).map_err(|error| Fault::disk("cannot list files", folder, error));
    if list("wal")?.iter().any(|(file, _)| file.is_own() && file.name().ends_with(".seg")) {
        let (member, cluster) = ids::of(config);
        let identity = WalIdentity { cluster, member, incarnation: Incarnation(0), boot: 0 };
        let was_used = Wal::was_used(disk, identity).unwrap_or(true);
        return Ok(if was_used { Past::Unclear } else { Past::Empty });
    }
    if !list("data")?.iter().any(|(file, _)| file.is_own()) {
        return Ok(Past::Empty);
    }
    let cause = "there are data files, but neither a superblock nor a log: put them back, or \
                 move the data directory aside";
    let what = "cannot find the identity of this member";
    Err(Fault::of(FaultKind::LostBirth, what, config.data_dir.display().to_string(), cause))
}

/// Tells the service manager that this process is ready. A failure is only logged, with `who` as the
/// name of the process.
pub fn announce_readiness(who: &str) {
    if let Err(error) = tell_service_manager() {
        warn!(%error, "the service manager could not be told that this {who} is ready");
    }
}

/// Tells systemd that the member is ready (sd_notify(3)). systemd kills units of type `notify`,
/// such as etcd's, if they never say so.
fn tell_service_manager() -> std::io::Result<()> {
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
    let (error, place) = (&fault.cause, &fault.place);
    match node::is_removal(fault) {
        true => error!(error, place, "{}", fault.what),
        false => error!(target: logging::FATAL, error, place, "{}", fault.what),
    }
    log.flush(FLUSH);
    // The reason is printed whatever `--log-level` is. At a terminal, a plain sentence follows the
    // log line.
    if !tracing::enabled!(tracing::Level::ERROR) || std::io::stderr().is_terminal() {
        let fields = [("error", &*fault.cause), ("place", &*fault.place)];
        logging::report_end(&fault.to_string(), &fault.what, &fields);
    }
    i32::from(!node::is_removal(fault))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_a_size_has_etcd_s_quota() {
        let sized = |total| Ok(DiskSpace { free: 0, total });
        assert_eq!(quota(0, sized(1000)), (Some(800), 800));
        for space in [sized(0), Err(std::io::ErrorKind::Unsupported.into())] {
            assert_eq!(quota(0, space), (Some(2 << 30), 2 << 30));
        }
        assert_eq!(quota(7, sized(0)), (Some(7), 7));
    }
}
