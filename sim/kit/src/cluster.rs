//! The handles through which a test reaches the simulation.
//!
//! They hold only numbers, so they and their futures can move into `tokio::spawn`.

use std::fmt::Display;
use std::time::Duration;

use holdfast_fault_relay::schedule::Kind;
use holdfast_server::Client;
use tokio::task::{JoinHandle, spawn_local};
use tonic::transport::{Channel, Endpoint};

use crate::world::faults::Fault;
use crate::world::members::{self, MEMBERS};
use crate::world::processes::Owner;
use crate::world::{clients, player, world};

/// The three members of one run. They are ready when the test begins. They have the indexes 0, 1 and 2,
/// and a method panics at any other index.
///
/// A fault begins when its future is first polled, and the future completes when the fault ends. So
/// run the code under test concurrently. Dropping the future does not shorten the fault.
#[derive(Clone, Copy, Debug)]
pub struct Cluster(pub(crate) ());

/// One instance of your program. A fault that hits the process hits all its clients together.
#[derive(Clone, Copy, Debug)]
pub struct Process(Owner);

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

    /// A new process. Reports name the processes `p0`, `p1` and so on. The clients of the process `p`
    /// first call the member with the index `p % 3`.
    pub fn process(self) -> Process {
        Process(Owner { process: world().add_process(), life: None })
    }

    /// Waits for a leader that is neither frozen nor isolated, and returns its index. `None` after 30 s.
    pub async fn leader(self) -> Option<usize> {
        members::leader().await.map(|leader| leader.0)
    }

    /// The seed of this run, for your own generator of random numbers.
    pub fn seed(self) -> u64 {
        world().seed
    }

    /// Adds a line to the HTML report of a failure. Two runs of a seed must add the same lines.
    pub fn note(self, text: impl Display) {
        let text = text.to_string();
        world().record().note(text);
    }

    /// Ends the faults that the seed chooses, and waits until the cluster has recovered. Call it
    /// before your final checks. A test that starts with this call gets only its own faults.
    ///
    /// It neither ends nor waits for a fault that the test has ordered. It gives your clients two minutes to notice their [half-open](Process::leave_half_open)
    /// connections.
    pub async fn stop_faults(self) {
        drop(spawn_local(player::stop()).await);
    }

    /// Kills the leader, and restarts it after this time.
    pub async fn kill_leader(self, lasts: Duration) {
        hit_member(Kind::KillLeader, 0, lasts).await;
    }

    /// Kills all members at once, and restarts them after this time.
    pub async fn restart_all(self, lasts: Duration) {
        hit_member(Kind::RestartAll, 0, lasts).await;
    }

    /// Stops a member gracefully, as a rolling upgrade does, and restarts it after this time.
    pub async fn restart_member(self, index: usize, lasts: Duration) {
        hit_member(Kind::RestartMember, index, lasts).await;
    }

    /// Stops a member for this time, as SIGSTOP does. Its machine still accepts connections and requests.
    /// The member handles them afterwards.
    pub async fn freeze_member(self, index: usize, lasts: Duration) {
        hit_member(Kind::FreezeMember, index, lasts).await;
    }

    /// Cuts a member off from its peers for this time. It still answers its clients as far as it can.
    pub async fn isolate_member(self, index: usize, lasts: Duration) {
        hit_member(Kind::IsolateMember, index, lasts).await;
    }

    /// Sets the simulated time after which the test counts as hanging. The default is two hours. The
    /// durations of the seed's faults are added to it.
    pub fn set_time_limit(self, limit: Duration) {
        world().time_limit.set(limit);
    }

    /// Lets the test pass even if two runs of a seed differ. Failures may then not reproduce.
    pub fn allow_nondeterminism(self) {
        world().record().may_differ = true;
    }
}

impl Process {
    /// A new client, with the keep-alives of [`Client::connect`]. It changes to another member when its
    /// connection breaks or a call times out.
    pub fn client(self) -> Client {
        clients::client(Some(self.0))
    }

    /// A new client of the crate `etcd-client`, which calls the members in turn. It has no timeouts and no
    /// keep-alives, so it can wait for ever on a [half-open](Process::leave_half_open) connection.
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
        let channel = crate::etcd_options::channel_of(self.0, &options).await?;
        etcd_client::Client::from_channel(channel, Some(options)).await
    }

    /// A new channel of tonic 0.14, for any gRPC client. It connects to the next member when its
    /// connection has broken. It has no timeouts and no keep-alives, and repeats no call.
    pub fn channel(self) -> Channel {
        self.channel_with(Endpoint::from_static(clients::URL))
    }

    /// Like [`Process::channel`], with the timeouts and keep-alives of `settings`. The kit chooses the
    /// member, so any URL that begins with `http://` will do.
    pub fn channel_with(self, settings: Endpoint) -> Channel {
        clients::channel(self.0, settings, 0)
    }

    /// Starts a task that is suspended during each [pause](Process::pause) of this process. A task
    /// of `tokio::spawn` belongs to no process, so a pause stops only its connections.
    pub fn spawn<T: 'static>(self, task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
        self.0.spawn(task)
    }

    /// Like [`Process::spawn`], for a program that may [crash](Process::crash). The kit calls `start` now,
    /// and again after each crash. The handle has the result of the first run that ends.
    ///
    /// Make the program's clients and tasks from the argument of `start`, so that they die with the
    /// program. A task of `tokio::spawn` survives a crash: its calls on a dead client get no answer, but
    /// its timeouts still fire. Values that `start` has captured survive, so they can stand for a disk.
    pub fn run<F: Future + 'static>(
        self,
        mut start: impl FnMut(Process) -> F + 'static,
    ) -> JoinHandle<F::Output> {
        self.0.run(move |owner| start(Process(owner)))
    }

    /// Drops the program of [`Process::run`] at its current `await`, and starts it again after this time.
    /// Its destructors run, but cannot reach a member. A program that has already ended is not restarted.
    ///
    /// # Panics
    /// The process has never had a program.
    pub async fn crash(self, lasts: Duration) {
        let can_start = world().process(self.0.process).has_had_program();
        assert!(can_start, "a process can crash only if Process::run has given it a program");
        self.hit(Kind::Crash, lasts).await;
    }

    /// Loses the answer to the next put, delete, transaction, grant or revocation of a lease, or
    /// change of a lock or an election. The cluster carries out the call. Then its connection breaks.
    pub fn lose_answer(self) {
        world().process(self.0.process).relay.lose_answer();
    }

    /// Delivers `after` more stream messages, and breaks the connection that carries the next one.
    /// Watches and renewals of leases are streams. A further call adds a break after this one.
    pub fn break_stream(self, after: usize) {
        world().process(self.0.process).relay.break_stream(after);
    }

    /// Lets the requests of this process pass, and delays the answers until this time has passed.
    pub async fn delay_answers(self, lasts: Duration) {
        self.hit(Kind::DelayAnswers, lasts).await;
    }

    /// Makes the open connections of this process half-open: they die silently. New connections
    /// work. After `lasts`, a dead connection breaks once its client has sent something, such as a
    /// ping, or at once if it has no open call.
    pub async fn leave_half_open(self, lasts: Duration) {
        self.hit(Kind::LeaveHalfOpen, lasts).await;
    }

    /// Lets no byte pass between this process and the members for this time. Then its connections
    /// break.
    pub async fn cut_off(self, lasts: Duration) {
        self.hit(Kind::CutOff, lasts).await;
    }

    /// Stops the tasks and the connections of this process for this time. Its clock goes on.
    pub async fn pause(self, lasts: Duration) {
        self.hit(Kind::Pause, lasts).await;
    }

    /// Withholds the events of this process's watches for this time, compacts at the newest revision,
    /// and breaks the connections of the watches.
    pub async fn compact_during_reconnect(self, lasts: Duration) {
        self.hit(Kind::CompactDuringReconnect, lasts).await;
    }

    async fn hit(self, kind: Kind, lasts: Duration) {
        order(Fault { kind, process: self.0.process, member: 0, lasts, cuts_power: false }).await;
    }
}

async fn hit_member(kind: Kind, member: usize, lasts: Duration) {
    assert!(member < MEMBERS, "there is no member {member}: the indexes are 0, 1 and 2");
    order(Fault { kind, process: 0, member, lasts, cuts_power: false }).await;
}

/// Runs the fault in a task of its own, because the fault may pause the caller.
async fn order(fault: Fault) {
    drop(spawn_local(fault.inject()).await);
}
