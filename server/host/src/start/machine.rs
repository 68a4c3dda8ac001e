//! What the start of a member needs from its machine: a data directory, certificates, a network and
//! threads. [`RealMachine`] gives the real ones, and the madsim world of the simulator gives
//! simulated ones.
//!
//! Worked example: the start asks [`Machine::apart`] to open the directory and to find the member's
//! identity. Then [`Machine::serve`] runs the member until it ends.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_archive::catalog::Catalog;
use holdfast_core::api::response::Member;
use holdfast_core::id::ClusterId;
use holdfast_core::store::{Cause, Fault, FaultKind};
use holdfast_datadir::datadir::settling::Settling;
use holdfast_datadir::datadir::volumes::Volumes;
use holdfast_datadir::datadir::{DataDir, log, mark_unusable};
use holdfast_datadir::{archive_folder, import};
use holdfast_member::config::MemberConfig;
use holdfast_member::driver::recovery::BootConfig;
use holdfast_member::identity::Hex;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::{ArchiveFlags, Config, HttpFlags, TracingFlags};
use holdfast_storage::disk::{Disk, FileDisk, FileOptions};
use holdfast_storage::engine::{Engine, EngineIdentity};
use holdfast_storage::seccomp;
use holdfast_storage::wal::WalOptions;
use holdfast_telemetry::metrics::{MemorySources, Metrics};
use holdfast_telemetry::traces::exporter::Exporter;
use holdfast_tls::MemberTls;
use tokio::sync::oneshot;
use tokio::task::LocalSet;
use tracing::{info, warn};

use super::budget::Budget;
use super::control::{Control, Failure};
use super::{Hosting, LOOK_PERIOD, supervisor};
use crate::features::archive;

/// How long an embedded member waits for the lock of its directory. A child process that another
/// thread is starting holds copies of all descriptors for a moment, and with them the lock.
const LOCK_PATIENCE: Duration = Duration::from_millis(250);

#[expect(async_fn_in_trait, reason = "the futures stay on their thread")]
pub trait Machine: Copy + Send + 'static {
    type Runtime: Runtime;
    type Directory: Directory;

    /// Does `work`, which may block, away from the member's event loop. `None` if the member is told
    /// to stop meanwhile.
    async fn apart<T: Send + 'static>(
        self,
        config: &Config,
        control: &Control,
        work: impl AsyncFnOnce(Self::Runtime) -> T + Send + 'static,
    ) -> Result<Option<T>, Fault>;

    /// Waits until the data directory has stopped changing, or the member is told to stop.
    ///
    /// # Errors
    /// Those of [`Machine::apart`].
    async fn await_rest(self, _config: &Config, _control: &Arc<Control>) -> Result<(), Fault> {
        Ok(())
    }

    /// The ids and the members in the files of etcd that the next opening imports. It may block.
    fn etcd_to_import(self, _config: &Config) -> Option<(EngineIdentity, Vec<Member>)> {
        None
    }

    /// Opens and locks the data directory. It may block.
    fn open_directory(self, config: &Config) -> Result<Self::Directory, Failure>;

    /// Reads the certificates and keys that the flags name.
    ///
    /// # Errors
    /// A file is missing or unusable.
    fn open_tls(self, config: &Config) -> Result<MemberTls, Fault>;

    /// Lists the archive of `cluster`: for each timeline its owners, its snapshots, and the log
    /// after the newest snapshot. Call it within [`Machine::apart`].
    ///
    /// # Errors
    /// The archive cannot be read. A directory that does not exist may be an unmounted volume, so
    /// it is an error, too.
    async fn list_archive(self, flags: &ArchiveFlags, cluster: ClusterId)
    -> Result<Catalog, Cause>;

    /// Tests that the new cluster `cluster` can write its archive, and lists the archives of all
    /// clusters at that URL. Call it within [`Machine::apart`].
    ///
    /// # Errors
    /// The archive cannot be written or listed.
    async fn probe_archive(
        self,
        flags: &ArchiveFlags,
        cluster: ClusterId,
    ) -> Result<Vec<(ClusterId, Catalog)>, Cause> {
        Ok(vec![(cluster, self.list_archive(flags, cluster).await?)])
    }

    /// Runs the member until an order or a fault ends it. All its tasks have ended afterwards.
    async fn serve(
        self,
        config: &Config,
        member: MemberConfig,
        directory: &Self::Directory,
        control: &Arc<Control>,
    ) -> Result<(), Failure>;
}

/// A data directory that this process has locked.
pub trait Directory: Send + 'static {
    /// The files of the log and of the state.
    fn disk(&self) -> &dyn Disk;

    /// Says how the data directory has changed since it was opened, for a start that has not written
    /// to it yet. It may block.
    fn change(&self) -> Option<String> {
        self.disk().misplacement()
    }

    /// The file which shows that the member has run with an archive, if it has.
    fn archive_mark(&self) -> Option<PathBuf> {
        None
    }

    /// Writes that file.
    fn mark_archived(&self) {}

    /// Closes the directory. It is empty when it is next opened.
    fn give_up_files(self) -> Result<(), Fault>;

    /// Makes each later opening fail with this reason.
    fn mark_unusable(&self, why: &Fault) -> io::Result<()>;
}

#[derive(Clone, Copy)]
pub(super) struct RealMachine(pub Hosting);

pub(super) struct RealDirectory {
    folders: DataDir,
    disk: Arc<FileDisk>,
    /// Whether the directory had a superblock when it was opened.
    had_state: bool,
}

impl Machine for RealMachine {
    type Runtime = TokioRuntime;
    type Directory = RealDirectory;

    async fn apart<T: Send + 'static>(
        self,
        config: &Config,
        control: &Control,
        work: impl AsyncFnOnce(TokioRuntime) -> T + Send + 'static,
    ) -> Result<Option<T>, Fault> {
        let runtime = supervisor::runtime_for(config);
        let work = move || supervisor::on_own_event_loop(work(runtime));
        self.on_start_thread(control, work).await?.transpose()
    }

    async fn await_rest(self, config: &Config, control: &Arc<Control>) -> Result<(), Fault> {
        let mut settling = Settling::new(&config.data_dir, config.wal_dir.as_deref());
        let (orders, began) = (control.clone(), Instant::now());
        let wait = async move |runtime: TokioRuntime| {
            while !orders.is_stopping() && !settling.is_over(began.elapsed()) {
                runtime.sleep(LOOK_PERIOD).await;
            }
        };
        self.apart(config, control, wait).await.map(drop)
    }

    fn etcd_to_import(self, config: &Config) -> Option<(EngineIdentity, Vec<Member>)> {
        // The opening reports an error.
        let etcd = import::pending(config).ok()??;
        Some((import::identity_of(&etcd), import::members_of(&etcd)))
    }

    fn open_directory(self, config: &Config) -> Result<RealDirectory, Failure> {
        let patience = if self.0.owns_process { Duration::MAX } else { LOCK_PATIENCE };
        RealDirectory::open(config, patience)
    }

    fn open_tls(self, config: &Config) -> Result<MemberTls, Fault> {
        MemberTls::open(config)
    }

    async fn list_archive(
        self,
        flags: &ArchiveFlags,
        cluster: ClusterId,
    ) -> Result<Catalog, Cause> {
        archive::survey(&flags.url, cluster).await
    }

    async fn probe_archive(
        self,
        flags: &ArchiveFlags,
        cluster: ClusterId,
    ) -> Result<Vec<(ClusterId, Catalog)>, Cause> {
        archive::probe(flags, cluster).await
    }

    async fn serve(
        self,
        config: &Config,
        member: MemberConfig,
        directory: &RealDirectory,
        control: &Arc<Control>,
    ) -> Result<(), Failure> {
        LocalSet::new().run_until(self.run_member(config, member, &directory.disk, control)).await
    }
}

impl RealMachine {
    /// Does `work` on the thread `start`. `None` if the process is told to stop meanwhile.
    pub(super) async fn on_start_thread<T: Send + 'static>(
        self,
        control: &Control,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, Fault> {
        let (answer, answered) = oneshot::channel();
        let thread = std::thread::Builder::new().name("start".into());
        // Sending fails if nobody waits any more.
        let thread = thread.spawn(move || drop(answer.send(work())));
        let thread =
            thread.map_err(|error| Fault::system("cannot start a thread", "the process", error))?;
        let done = tokio::select! {
            biased;
            () = control.stopping(), if self.0.owns_process => return Ok(None),
            answer = answered => answer.expect("the thread answers unless it has panicked"),
        };
        // The join is short, because the thread ends right after its answer.
        drop(thread.join());
        Ok(Some(done))
    }

    async fn run_member(
        self,
        config: &Config,
        mut member: MemberConfig,
        disk: &Arc<FileDisk>,
        control: &Arc<Control>,
    ) -> Result<(), Failure> {
        let RealMachine(hosting) = self;
        fit_to_volumes(config, &mut member.boot, hosting.wal, disk)?;
        if !seccomp::survivable().priorities {
            info!(
                "a seccomp filter forbids setpriority, so background threads keep their priority"
            );
        }
        let exporter = config.tracing.as_ref().map(exporter).transpose()?;
        let budget = Budget::of(config);
        let refused = |error| Fault::system("cannot start a thread", "the memory budget", error);
        let _budget_thread;
        if hosting.owns_process {
            let adjusted = budget.adjusted_cache(member.answers.clone(), member.ceiling.clone());
            (member.boot.engine.cache, _budget_thread) = adjusted.map_err(refused)?;
        } else {
            _budget_thread = Budget::age(member.boot.engine.cache.clone()).map_err(refused)?;
        }
        member.spans = exporter.as_ref().map(|exporter| exporter.sink.clone());
        member.connections.keeps_trace_parents = exporter.is_some();
        info!(
            holdfast_version = env!("CARGO_PKG_VERSION"),
            name = config.name,
            member_id = %Hex(member.boot.member.0),
            cluster_id = %Hex(member.boot.cluster.0),
            data_dir = %config.data_dir.display(),
            listen_client_urls = ?member.listen_clients,
            listen_peer_urls = ?member.listen_peers,
            "snapshot-count" = member.boot.limits.checkpoint_entries,
            "snapshot-catchup-entries" = config.limits.catchup_entries,
            log_file_bytes = member.boot.wal.segment_bytes,
            "v2-deprecation" = "write-only",
            "starting a holdfast member",
        );
        let (cache, answers) = (member.boot.engine.cache.clone(), member.answers.clone());
        let connections = member.ceiling.clone();
        let memory = MemorySources { budget_bytes: budget.0, cache, answers, connections };
        let metrics = Rc::new(Metrics::of(config, &member, memory, disk.clone()));
        metrics.count_repairs(control.has_repaired_log.load(Ordering::Relaxed).into());
        let profiles = config.http.profiles && hosting.owns_process;
        let http = HttpFlags { profiles, access: config.access(), ..config.http.clone() };
        let ended =
            supervisor::run_until_stopped(config, http, member, disk, metrics, control).await;
        drop(exporter);
        ended
    }
}

/// Fits the settings to the volumes. Only a new member is refused an unsuitable volume, so that
/// existing data can still be read.
fn fit_to_volumes(
    config: &Config,
    boot: &mut BootConfig,
    wal: WalOptions,
    disk: &FileDisk,
) -> Result<(), Fault> {
    let volumes = Volumes::of(disk);
    // An entry that is longer than the segments needs a new file, which a full disk refuses.
    let two_requests = (2 * boot.limits.request_bytes_max as u64).next_power_of_two();
    let first_segment_bytes = wal.first_segment_bytes.max(two_requests);
    boot.wal = volumes.wal(WalOptions { first_segment_bytes, ..wal });
    boot.engine = volumes.engine(boot.engine.clone());
    boot.limits = volumes.limits(boot.limits.clone());
    if !Engine::exists(disk)? {
        let place = config.data_dir.display().to_string();
        volumes.check_new(boot.wal).map_err(|why| why.at("cannot start a new member", place))?;
    }
    volumes.warn_of_risks(&boot.limits);
    Ok(())
}

fn exporter(flags: &TracingFlags) -> Result<Exporter, Fault> {
    let started = Exporter::start(flags);
    started.map_err(|error| Fault::system("cannot send traces", flags.address.clone(), error))
}

impl RealDirectory {
    /// Opens and locks the directory. Waits at most `patience` if it is in use.
    pub(super) fn open(config: &Config, patience: Duration) -> Result<RealDirectory, Failure> {
        let place = config.data_dir.display().to_string();
        let refused = |cause: Cause| cause.at("cannot open the data directory", place.clone());
        if let Some(Err(cause)) = config.wal_dir.as_deref().map(log::refuse_unusable) {
            return Err(cause.at("cannot open the directory of the log", "--wal-dir").into());
        }
        archive_folder::refuse_as_data_dir(config).map_err(refused)?;
        let folders = DataDir::at(&config.data_dir).map_err(refused)?;
        let folders = folders.with_log(config.wal_dir.as_deref()).served();
        for warning in &folders.warnings {
            warn!("{warning}");
        }
        // Data that cannot be imported is refused before anything is changed.
        import::pending(config).map_err(refused)?;
        let options = FileOptions { no_fsync: config.unsafe_no_fsync };
        let in_use = || Failure::InUse(refused(FaultKind::Setting.because("it is in use")));
        let acquire = || folders.acquire(options, patience).map_err(refused)?.ok_or_else(in_use);
        let mut disk = Arc::new(acquire()?);
        // The directory may have changed while this process has waited for it.
        if let Some(etcd) = import::pending(config).map_err(refused)? {
            let refused = |cause: Cause| cause.at("cannot take over the data of etcd", &place);
            import::perform(config, &disk, &etcd).map_err(refused)?;
            drop(disk);
            disk = Arc::new(acquire()?);
        }
        folders.tell_of_outdated_files();
        Ok(RealDirectory { folders, had_state: Engine::exists(&*disk)?, disk })
    }
}

impl Directory for RealDirectory {
    fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    fn change(&self) -> Option<String> {
        let is_filled = || !self.had_state && Engine::exists(&*self.disk).unwrap_or(false);
        let filled = || format!("the data of a member has appeared in {}", self.folders.place());
        self.disk.misplacement().or_else(|| is_filled().then(filled))
    }

    fn archive_mark(&self) -> Option<PathBuf> {
        self.folders.archive_mark()
    }

    fn mark_archived(&self) {
        // A member with a full disk must still start.
        if let Err(error) = self.folders.mark_archived() {
            warn!(%error, "cannot record in the data directory that the member has an archive");
        }
    }

    fn give_up_files(self) -> Result<(), Fault> {
        let refused = |cause: Cause| cause.at("cannot move the files aside", self.folders.place());
        self.folders.abandon(self.disk.clone()).map_err(refused)
    }

    fn mark_unusable(&self, why: &Fault) -> io::Result<()> {
        mark_unusable(&self.disk.directory().fixed_path(), why)
    }
}
