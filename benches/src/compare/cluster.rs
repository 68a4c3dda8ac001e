//! The cluster of one side (etcd or Holdfast) under measurement. The harness of `holdfast-jepsen`
//! runs the processes. The load generator's own client checks their readiness, because the time of
//! a restart is a measured result.
//!
//! Dropping a cluster ends its processes and removes its data.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

pub(crate) use holdfast_jepsen::harness::Side;
use holdfast_jepsen::harness::{self, Folder, Signal};
use holdfast_jepsen::{Relay, delay_ports};

use crate::loadgen::{self, Config, Report, Tls};

pub(crate) const LARGE_QUOTA: &str = "--quota-backend-bytes=68719476736";

/// The program of one side, and the folder below which its clusters keep their data.
#[derive(Clone, Copy)]
pub(crate) struct Server<'a> {
    pub side: Side,
    pub binary: &'a Path,
    pub data: &'a Path,
}

pub(crate) struct Cluster {
    side: Side,
    members: harness::Cluster,
    /// The leader at the last call of [`Cluster::find_leader`].
    leader: usize,
    /// The members' client addresses, the leader's first.
    endpoints: Vec<SocketAddr>,
}

/// Delays the packets between members. The calling thread moves into their network namespace for good.
pub(crate) fn delay_peers(
    members: &harness::Cluster,
    round_trip: Duration,
) -> Result<Relay, String> {
    delay_ports(&Vec::from_iter(members.layout.ports.iter().map(|(_, peer)| *peer)), round_trip)
}

impl Server<'_> {
    /// Starts `count` new members with empty folders, and waits until they answer.
    pub(crate) fn start(self, count: usize) -> Result<Cluster, String> {
        self.start_with(count, Vec::new(), None)
    }

    /// Like [`Server::start`], with a quota of 64 GiB instead of 8 GiB.
    pub(crate) fn start_large(self, count: usize) -> Result<Cluster, String> {
        self.start_with(count, vec![LARGE_QUOTA.to_owned()], None)
    }

    /// Like [`Server::start`], with further flags, and over TLS if there are certificates.
    pub(crate) fn start_with(
        self,
        count: usize,
        flags: Vec<String>,
        tls: Option<Tls>,
    ) -> Result<Cluster, String> {
        let mut cluster = self.place(count, flags)?;
        if let Some(tls) = tls {
            cluster.members.use_tls(tls);
        }
        cluster.restart().map(|_| cluster)
    }

    /// Chooses folders and addresses. Nothing runs until [`Cluster::restart`].
    pub(crate) fn place(self, count: usize, flags: Vec<String>) -> Result<Cluster, String> {
        let folder = Folder::replacing(&self.data.join(self.side.name()))?;
        let mut members = harness::Cluster::for_comparison(self.binary, folder, count)?;
        members.layout.flags.extend(flags);
        Ok(Cluster { side: self.side, members, leader: 0, endpoints: Vec::new() })
    }

    /// This side's `etcdctl` or `etcdutl`.
    pub(crate) fn tool(self, name: &str) -> Command {
        self.side.tool(self.binary, name)
    }
}

impl Cluster {
    /// The flags that name the first member and its cluster, for a restore.
    pub(crate) fn identity(&self) -> Vec<String> {
        self.members.identity(0)
    }

    /// Puts the members this far apart, before they start. See [`delay_peers`].
    pub(crate) fn delay_peers(&self, round_trip: Duration) -> Result<Relay, String> {
        delay_peers(&self.members, round_trip)
    }

    /// Runs a load on all members, and measures their processes.
    pub(crate) fn drive(&self, config: Config) -> Result<Report, String> {
        let (endpoints, tls) = (self.endpoints.clone(), self.tls().cloned());
        loadgen::run(&Config { endpoints, tls, pids: self.pids(), ..config })
    }

    /// Starts the processes that do not run, on the existing data. Returns the time from the first
    /// start until each server has answered a linearizable read.
    pub(crate) fn restart(&mut self) -> Result<Duration, String> {
        let begun = Instant::now();
        self.members.start_missing()?;
        let (layout, patience) = (&self.members.layout, self.members.patience);
        for at in 0..self.members.size() {
            let ready = loadgen::wait_ready(layout.client_address(at), self.tls(), patience);
            ready.map_err(|what| format!("{} {}: {what}", self.side.name(), layout.name(at)))?;
        }
        let took = begun.elapsed();
        self.check_alive()?;
        self.find_leader()?;
        Ok(took)
    }

    /// The members' client addresses, the leader's first.
    pub(crate) fn endpoints(&self) -> &[SocketAddr] {
        &self.endpoints
    }

    /// Returns the index of the first follower among the endpoints, and the processes of all members.
    pub(super) fn first_follower(&mut self) -> (usize, &mut harness::Cluster) {
        ((self.leader + 1) % self.members.size(), &mut self.members)
    }

    /// Returns the leader's process id and data directory. All members must be running.
    pub(super) fn leader_process(&self) -> (u32, PathBuf) {
        (self.members.pids()[self.leader], self.members.layout.data_dir(self.leader))
    }

    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.members.tls()
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.members.layout.dir
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.pids()
    }

    /// Checks that every server still runs.
    ///
    /// # Errors
    /// A server has ended. The text has its name, its exit status and its last message.
    pub(crate) fn check_alive(&mut self) -> Result<(), String> {
        self.members.check_alive().map_err(|error| self.side.blame(&error))
    }

    /// Halts the processes with SIGSTOP, until [`Cluster::go_on`].
    ///
    /// # Errors
    /// A process that has ended.
    pub(crate) fn halt(&self) -> Result<(), String> {
        Ok(self.members.signal_all(Signal::STOP)?)
    }

    /// Resumes the halted processes.
    pub(crate) fn go_on(&self) -> Result<(), String> {
        Ok(self.members.signal_all(Signal::CONT)?)
    }

    /// Sends a signal to the leader that [`Cluster::find_leader`] last found.
    pub(crate) fn signal_leader(&self, signal: Signal) -> Result<(), String> {
        Ok(self.members.signal(self.leader, signal)?)
    }

    /// Waits until the leader's process has ended. [`Cluster::restart`] starts it again.
    ///
    /// # Errors
    /// The process does not end.
    pub(crate) fn await_leader_end(&mut self) -> Result<(), String> {
        Ok(self.members.blocking_wait_for_end(self.leader).map(drop)?)
    }

    /// Ends the processes with a signal. TERM lets them shut down, KILL does not.
    ///
    /// # Errors
    /// A process that does not end.
    pub(crate) fn stop(&mut self, signal: Signal) -> Result<(), String> {
        Ok(self.members.blocking_stop(signal)?)
    }

    /// Finds the leader, and moves its address to the front of the endpoints.
    ///
    /// # Errors
    /// A member does not answer, or none leads.
    pub(crate) fn find_leader(&mut self) -> Result<(), String> {
        for at in 0..self.members.size() {
            let status = loadgen::status_of(self.members.layout.client_address(at), self.tls())?;
            if status.member == status.leader {
                (self.leader, self.endpoints) = (at, self.members.client_addresses(at));
                return Ok(());
            }
        }
        Err(format!("no member of {} says that it leads", self.side.name()))
    }
}
