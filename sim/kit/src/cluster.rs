//! The handles through which a test reaches the simulation.
//!
//! They hold only numbers, so they and their futures can move into `tokio::spawn`.

use std::fmt::Display;
use std::time::Duration;

use holdfast_faults::schedule::Kind;
use holdfast_server::Client;
use tokio::task::{JoinHandle, spawn_local};
use tonic::transport::{Channel, Endpoint};

use crate::world::faults::{self, Fault};
use crate::world::{clients, world};

/// The three members of one run. They are ready when the test begins.
///
/// A fault begins when its future is first polled, and the future ends with the fault. So run the code
/// under test beside it. Dropping the future does not shorten the fault.
#[derive(Clone, Copy, Debug)]
pub struct Cluster(pub(crate) ());

/// One instance of your program. A fault of the process hits all its clients together.
#[derive(Clone, Copy, Debug)]
pub struct Process(usize);

impl Cluster {
    /// A client in a new [`Process`]. A pause stops only its connections. To have your code paused
    /// too, run it with [`Process::spawn`].
    pub fn client(self) -> Client {
        self.process().client()
    }

    /// A client of the crate `etcd-client` in a new [`Process`].
    #[cfg(feature = "etcd-client")]
    pub async fn etcd_client(self) -> etcd_client::Client {
        self.process().etcd_client().await
    }

    /// A new process. Reports name the processes `p0`, `p1` and so on.
    pub fn process(self) -> Process {
        Process(world().add_process())
    }

    /// The seed of this run, for your own generator of random numbers.
    pub fn seed(self) -> u64 {
        world().seed
    }

    /// Adds a line to the page of a failure. Two runs of a seed must add the same lines.
    pub fn note(self, text: impl Display) {
        let text = text.to_string();
        world().record().note(text);
    }

    /// Ends the faults that the seed chooses, and waits until the cluster has recovered. Call it
    /// before your final checks. A test that calls it first gets only the faults that it orders.
    pub async fn stop_faults(self) {
        drop(spawn_local(faults::stop()).await);
    }

    /// Kills the leader, and restarts it after this time.
    pub async fn kill_leader(self, lasts: Duration) {
        order(Kind::KillLeader, 0, lasts).await;
    }

    /// Kills all members at once, and restarts them after this time.
    pub async fn restart_all(self, lasts: Duration) {
        order(Kind::RestartAll, 0, lasts).await;
    }

    /// Sets the simulated time after which the test counts as hanging. The default is two hours.
    pub fn set_time_limit(self, limit: Duration) {
        world().time_limit.set(limit);
    }

    /// Lets the test pass although two runs of a seed differ. Its failures may then not repeat.
    pub fn allow_nondeterminism(self) {
        world().record().may_differ = true;
    }
}

impl Process {
    /// A new client. It changes to another member when its connection breaks.
    pub fn client(self) -> Client {
        clients::client(self.0)
    }

    /// A new client of the crate `etcd-client`, without options.
    #[cfg(feature = "etcd-client")]
    pub async fn etcd_client(self) -> etcd_client::Client {
        let client = self.etcd_client_with(etcd_client::ConnectOptions::new());
        client.await.expect("a client without a user makes no call yet")
    }

    /// Like [`Process::etcd_client`], with options. Timeouts and keep-alives work as over a network. The crate's own
    /// `Client::from_channel` ignores both.
    ///
    /// # Errors
    /// The login has failed, or the options ask for TLS, which the simulated members lack.
    #[cfg(feature = "etcd-client")]
    pub async fn etcd_client_with(
        self,
        options: etcd_client::ConnectOptions,
    ) -> Result<etcd_client::Client, etcd_client::Error> {
        let channel = self.channel_with(crate::etcd_options::endpoint_of(&options).await?);
        etcd_client::Client::from_channel(etcd_client::Channel::Tonic(channel), Some(options)).await
    }

    /// A new channel of tonic 0.14, for any gRPC client. It connects to the next member when its
    /// connection has broken. It has no timeouts, and repeats no call.
    pub fn channel(self) -> Channel {
        self.channel_with(Endpoint::from_static(clients::URL))
    }

    /// Like [`Process::channel`], with the timeouts and keep-alives of `settings`. The kit chooses the
    /// member, so any URL that begins with `http://` will do.
    pub fn channel_with(self, settings: Endpoint) -> Channel {
        clients::channel(self.0, settings)
    }

    /// Starts a task that stands still during each [pause](Process::pause) of this process. A task of
    /// `tokio::spawn` belongs to no process, so a pause stops only its connections.
    pub fn spawn<T: 'static>(self, task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
        let relay = world().relay(self.0);
        spawn_local(async move { relay.between_pauses(task).await })
    }

    /// Loses the answer to the next put, delete, transaction, grant or revocation of a lease, or
    /// change of a lock or an election. The cluster carries out the call. Then its connection breaks.
    pub fn lose_answer(self) {
        world().relay(self.0).lose_answer();
    }

    /// Lets no byte pass between this process and the members for this time. Then its connections
    /// break.
    pub async fn cut_off(self, lasts: Duration) {
        order(Kind::CutOff, self.0, lasts).await;
    }

    /// Stops the tasks and the connections of this process for this time. Its clock goes on.
    pub async fn pause(self, lasts: Duration) {
        order(Kind::Pause, self.0, lasts).await;
    }

    /// Withholds the events of this process's watches for this time, compacts at the newest revision,
    /// and breaks the connections of the watches.
    pub async fn compact_during_reconnect(self, lasts: Duration) {
        order(Kind::CompactDuringReconnect, self.0, lasts).await;
    }
}

/// The fault has a task of its own, because the caller may be paused by it.
async fn order(kind: Kind, process: usize, lasts: Duration) {
    drop(spawn_local(Fault { kind, process, lasts, cuts_power: false }.inject()).await);
}
