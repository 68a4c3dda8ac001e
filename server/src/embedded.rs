//! The handle of a member in this process.
//!
//! Laws:
//!  1. A member's outcome (the result of its run) is set once, after its tasks, ports and temporary
//!     folder are gone.
//!  2. Each call that reports the outcome joins the member's thread first, and so does a drop.
//!
//! Worked example: `stop` orders the stop through the member's `Control`. The member's thread
//! stops the member, drops its event loop, and sets the outcome. `stop` joins the thread.

pub(crate) mod cluster;
pub(crate) mod config;
mod ports;

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_client::local::LocalMember;
use holdfast_core::id::MemberId;
use holdfast_core::store::Fault;
use holdfast_host::start::control::{Control, Failure, Stop};
use holdfast_host::start::{self, supervisor};
use tokio::io::DuplexStream;
use tokio::sync::SetOnce;

use crate::client::Client;
use crate::error::Error;
use config::{Config, Prepared};

/// The stack size of a main thread on Linux. The program `holdfast` runs its member on such a thread.
const STACK_BYTES: usize = 8 << 20;

/// How long a stop waits for the lookup of a peer's name, which cannot be interrupted.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(1);

/// A member that runs in this process.
///
/// Dropping the handle stops the member like [`Member::kill`], and blocks until its threads have
/// ended. Prefer [`Member::stop`] for a member that has peers or much data.
#[derive(Debug)]
#[must_use = "dropping the handle stops the member"]
pub struct Member {
    shared: Arc<Shared>,
    /// The member's thread. `None` once it is joined, and with [`Member::run`].
    thread: Mutex<Option<JoinHandle<()>>>,
    data_dir: PathBuf,
    client_urls: Vec<String>,
    client_address: Option<SocketAddr>,
    peer_address: Option<SocketAddr>,
    metrics_address: Option<SocketAddr>,
}

/// What a member shares with its handle and its clients.
#[derive(Debug, Default)]
struct Shared {
    control: Arc<Control>,
    outcome: SetOnce<Result<(), Error>>,
}

impl Member {
    /// Starts a member, and waits until it is [ready](Member::ready). Dropping the future stops the
    /// member.
    ///
    /// # Errors
    /// Those of [`Member::spawn`] and [`Member::ready`].
    pub async fn start(config: Config) -> Result<Member, Error> {
        let member = Member::spawn(config)?;
        member.ready().await?;
        Ok(member)
    }

    /// Starts a member, and returns at once. The members of a new cluster become ready only
    /// together, so spawn all of them before you wait for one.
    ///
    /// # Errors
    /// [`Error::Config`] and [`Error::Listen`]. [`Error::Fault`] if the system gives no thread or
    /// no temporary folder.
    pub fn spawn(config: Config) -> Result<Member, Error> {
        let prepared = config.prepare(false)?;
        let mut member = Member::new(&prepared);
        let shared = member.shared.clone();
        let thread = std::thread::Builder::new().name("holdfast-member".into());
        let thread = thread.stack_size(STACK_BYTES).spawn(move || {
            let run = || {
                let event_loop = supervisor::event_loop()?;
                let ended = event_loop.block_on(shared.run(prepared));
                event_loop.shutdown_timeout(LOOKUP_PATIENCE);
                ended
            };
            let panicked =
                |_| Err(Fault::new("cannot run the member", "its thread", "it panicked").into());
            shared.end(catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(panicked));
        });
        let thread =
            thread.map_err(|error| Fault::system("cannot start a thread", "the process", error))?;
        member.thread = Mutex::new(Some(thread));
        Ok(member)
    }

    /// Runs a member on the calling thread, for a program that does nothing else. `operate` gets
    /// the handle and runs on the member's event loop, so it must not block. Returns the result of
    /// `operate` once both it and the member have ended.
    ///
    /// The member then behaves as in the program `holdfast`:
    /// - It waits for a data directory that is in use.
    /// - Its memory budget covers the whole process.
    /// - It serves profiles if its flags ask for them.
    /// - A stop does not wait for the thread that opens the data directory. The process should
    ///   exit after this function has returned.
    ///
    /// # Errors
    /// Those of [`Member::spawn`], and those that `operate` returns.
    ///
    /// # Panics
    /// The calling thread runs a tokio runtime.
    pub fn run<T>(
        config: Config,
        operate: impl AsyncFnOnce(Member) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let prepared = config.prepare(true)?;
        let member = Member::new(&prepared);
        let shared = member.shared.clone();
        supervisor::event_loop()?.block_on(async {
            let run = async { shared.end(shared.run(prepared).await) };
            // `operate` goes first, so that it can prepare the process.
            tokio::join!(biased; operate(member), run).0
        })
    }

    fn new(prepared: &Prepared) -> Member {
        let settings = &prepared.settings;
        start::tell_of_config(settings);
        Member {
            shared: Arc::default(),
            thread: Mutex::default(),
            data_dir: settings.data_dir.clone(),
            client_urls: settings.advertise_client.iter().map(ToString::to_string).collect(),
            client_address: settings.listen_client.iter().find_map(ports::socket_address),
            peer_address: settings.listen_peer.iter().find_map(ports::socket_address),
            metrics_address: settings.listen_metrics.iter().find_map(ports::socket_address),
        }
    }

    /// Waits until the member serves clients. A member with peers needs a quorum for that, and
    /// waits for it without a time limit.
    ///
    /// # Errors
    /// [`Error::DirectoryInUse`], [`Error::Removed`] or [`Error::Fault`].
    pub async fn ready(&self) -> Result<(), Error> {
        self.shared.ready().await.inspect_err(|_| self.join())
    }

    /// Waits until the member ends by itself, and returns the reason. A program that embeds a
    /// member should wait for this beside its own work.
    pub async fn failed(&self) -> Error {
        self.ended().await.err().unwrap_or(Error::Stopped)
    }

    /// A new client of this member. Its calls wait until the member is ready, and fail with
    /// [`Error::Stopped`] when the member has ended.
    pub fn client(&self) -> Client {
        Client::new([self.shared.clone() as Arc<dyn LocalMember>])
    }

    /// Stops the member gracefully. It hands over the leadership, lets open calls end, and saves
    /// its state. A member that is not ready yet stops at once, unless it must first finish
    /// recovering its data, importing etcd's data, or resolving a peer's name.
    ///
    /// The stop waits for the disk without a limit. It waits five seconds for a helper thread that
    /// hangs, and less for the lookup of a name. A thread that is left behind ends later by itself.
    ///
    /// # Errors
    /// The member has [failed](Member::failed) before.
    pub async fn stop(self) -> Result<(), Error> {
        self.shared.control.stop(Stop::Orderly);
        self.ended().await
    }

    /// Stops the member at once. Its peers and clients see the same as after `kill -9` of a
    /// process. No acknowledged write is lost.
    ///
    /// # Errors
    /// The member has [failed](Member::failed) before.
    pub async fn kill(self) -> Result<(), Error> {
        self.shared.control.stop(Stop::Abrupt);
        self.ended().await
    }

    /// The member's id. It is known at the latest when the member is ready.
    pub fn id(&self) -> Option<MemberId> {
        self.shared.control.id()
    }

    /// The leader of the cluster, as far as this member knows.
    pub fn leader(&self) -> Option<MemberId> {
        self.shared.control.leader().filter(|_| !self.shared.is_gone())
    }

    /// The URLs at which clients of the network reach the member, such as `http://127.0.0.1:40123`.
    pub fn client_urls(&self) -> &[String] {
        &self.client_urls
    }

    /// The address of the listener for clients, with its real port.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.client_address
    }

    /// The address of the listener for peers, with its real port.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.peer_address
    }

    /// The address of the listener for metrics, with its real port.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    async fn ended(&self) -> Result<(), Error> {
        let outcome = self.shared.outcome.wait().await.clone();
        self.join();
        outcome
    }

    fn join(&self) {
        if let Some(thread) = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take() {
            // The result can be ignored, because the thread catches its own panics.
            drop(thread.join());
        }
    }
}

impl Drop for Member {
    /// Kills the member. A graceful stop would wait for clients, which may need the thread that
    /// this drop blocks.
    fn drop(&mut self) {
        self.shared.control.stop(Stop::Abrupt);
        self.join();
    }
}

impl Shared {
    async fn run(&self, prepared: Prepared) -> Result<(), Error> {
        let ended = start::run(&prepared.settings, prepared.hosting, &self.control).await;
        ended.map_err(|failure| match failure {
            Failure::InUse(_) => Error::DirectoryInUse(prepared.settings.data_dir.clone()),
            Failure::Refused(fault) | Failure::Halted(fault) => fault.into(),
        })
    }

    async fn ready(&self) -> Result<(), Error> {
        tokio::select! {
            biased;
            outcome = self.outcome.wait() => outcome.clone().and(Err(Error::Stopped)),
            () = self.control.ready() => Ok(()),
        }
    }

    fn end(&self, outcome: Result<(), Error>) {
        self.outcome.set(outcome).expect("a member ends once");
    }
}

impl LocalMember for Shared {
    fn connect(&self) -> Option<DuplexStream> {
        self.control.connect()
    }

    fn is_serving(&self) -> bool {
        self.control.is_serving()
    }

    fn is_gone(&self) -> bool {
        self.outcome.initialized()
    }
}
