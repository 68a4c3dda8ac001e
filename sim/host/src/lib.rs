//! The simulated machine on which a member's production startup code runs.
//!
//! The madsim world and the test kit share it. Each implements [`SimHost`] with its own scheduler
//! and network. The machine has no threads, no real files and no HTTP/1.
//!
//! Worked example: [`run`] finds an empty disk, so the start asks the member's peers for its
//! identity. Then the member serves until its process is killed.

mod machine;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_archive::catalog::Catalog;
use holdfast_core::id::ClusterId;
use holdfast_core::store::Fault;
use holdfast_host::start::control::{Control, Failure};
use holdfast_host::start::run_on;
use holdfast_host::start::serving::FurtherEdges;
use holdfast_member::config::MemberConfig;
use holdfast_member::member::{Disks, Member};
use holdfast_member::reception::Spread;
use holdfast_net::runtime::Runtime;
use holdfast_settings::config::{Command, Config};
use holdfast_sim_common::disk::SimDisk;
use holdfast_storage::disk::{DiskOp, Token};

pub const CLIENT_PORT: u16 = 2379;
pub const PEER_PORT: u16 = 2380;

/// One host of a simulation.
#[expect(async_fn_in_trait, reason = "a simulation has one thread")]
pub trait SimHost: Copy + Send + 'static {
    type Runtime: Runtime;
    type Edges: FurtherEdges + Spread<<Self::Runtime as Runtime>::Stream> + 'static;

    /// The network, tasks and clock for a new event loop.
    fn runtime(self) -> Self::Runtime;

    /// Ends all tasks of an event loop.
    fn end_tasks(self, runtime: &Self::Runtime);

    /// Sleeps in true simulated time, regardless of the host's own clock.
    async fn sleep(self, duration: Duration);

    fn disk(self) -> Arc<SimDisk>;

    /// Replaces the disk with an empty one that is not marked as unusable.
    fn give_up_files(self);

    /// The reason with which a member has marked the data directory as unusable.
    fn mark(self) -> Option<Fault>;

    fn set_mark(self, why: &Fault);

    /// Lists the archive of `cluster`, for a member with `--archive-url`.
    ///
    /// # Errors
    /// The archive cannot be read.
    fn list_archive(self, _cluster: ClusterId) -> Result<Catalog, String> {
        Err("this simulation has no archive".to_owned())
    }

    /// Lists the archives of all clusters, for a member that founds `cluster`.
    ///
    /// # Errors
    /// An archive cannot be read.
    fn probe_archive(self, cluster: ClusterId) -> Result<Vec<(ClusterId, Catalog)>, String> {
        Ok(vec![(cluster, self.list_archive(cluster)?)])
    }

    /// Starts the member. The host must replace the random numbers of `config` by its own.
    ///
    /// # Errors
    /// Those of [`Member::start`].
    async fn start_member(
        self,
        runtime: Self::Runtime,
        disks: Disks,
        config: MemberConfig,
    ) -> Result<(Member<Self::Runtime>, Rc<Self::Edges>), Fault>;

    /// Called when the member has ended by itself, or has stopped gracefully.
    fn member_ended(self) {}

    /// Begins a disk operation. The future waits for its end.
    fn begin(self, token: Token, op: DiskOp) -> impl Future<Output = ()> + 'static {
        self.sleep(self.disk().begin(token, op))
    }
}

/// Runs the process of a member, until a stop request or a fault ends it.
///
/// # Errors
/// The member cannot start, or a fault has halted it.
pub async fn run(
    host: impl SimHost,
    config: &Config,
    control: &Arc<Control>,
) -> Result<(), Failure> {
    run_on(machine::SimMachine(host), config, control).await
}

pub fn address(host: usize) -> IpAddr {
    IpAddr::from([10, 0, 0, 1 + host as u8])
}

/// The configuration of a member, read from a command line as the server reads it.
///
/// # Panics
/// The flags are invalid.
pub fn config(name: &str, peer_url: &str, client_url: &str, mut flags: Vec<String>) -> Config {
    flags.extend([
        format!("--name={name}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--listen-client-urls={client_url}"),
        format!("--advertise-client-urls={client_url}"),
        // The default depends on the real machine.
        "--memory-bytes=536870912".to_owned(),
    ]);
    match Config::parse(&flags, &[]) {
        Ok(Command::Run(config)) => *config,
        other => panic!("{flags:?} do not start a member: {other:?}"),
    }
}
