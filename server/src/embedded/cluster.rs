//! A cluster for tests, whose members all run in this process.
//!
//! Law: the cluster keeps the ports and the folder of a stopped member. So a restart finds both,
//! and connections to the member are refused meanwhile.
//!
//! Worked example: a test kills member 0. The cluster's client calls member 1 from then on. After
//! `restart(0)`, member 0 catches up from its old data.

mod faults;
mod relay_thread;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use holdfast_client::local::LocalMember;
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::config::{Config, temporary_folder};
use super::ports::Reservation;
use super::{Member, Shared};
use crate::client::Client;
use crate::error::{ConfigError, Error};
use relay_thread::{RelayHandle, RelayThread};

/// The longest wait for a leader, or for members to become ready.
const PATIENCE: Duration = Duration::from_secs(60);

/// The polling interval while waiting for a leader or for readiness.
const CHECK_EVERY: Duration = Duration::from_millis(2);

/// A cluster for tests. Its members run in this process, in temporary folders, on free ports of
/// 127.0.0.1. They have the indexes 0, 1, 2 and so on, and a method panics at any other index.
///
/// [`Cluster::client`] and [`Cluster::client_urls`] lead through a relay, in which methods such as
/// [`Cluster::lose_answer`] disturb the connections. [`Member::client`] and
/// [`Member::client_address`] bypass it, and so does an address of [`Config::advertise_clients`]. The
/// relay takes two more open files for each connection over the network.
///
/// Dropping the cluster stops its members and removes their data.
#[derive(Debug)]
#[must_use = "dropping the cluster stops its members"]
pub struct Cluster {
    seats: Vec<Seat>,
    relay: RelayThread,
    /// The last field, because the members must stop before their data is removed.
    folder: TempDir,
}

/// The resources of one member that outlive its restarts.
#[derive(Debug)]
struct Seat {
    member: Option<Member>,
    config: Config,
    client_urls: Vec<String>,
    /// The state that the member's latest run shares with the cluster's clients.
    latest: Arc<Mutex<Arc<Shared>>>,
    relay_address: SocketAddr,
    /// The task that accepts clients at `relay_address`. It ends with the member.
    listener: Option<JoinHandle<()>>,
    _ports: [Reservation; 3],
}

/// Connects a client to the latest run of a member, through the relay or directly.
#[derive(Debug)]
struct LatestRun {
    index: usize,
    run: Weak<Mutex<Arc<Shared>>>,
    relay: Option<RelayHandle>,
}

impl Cluster {
    /// Starts three members with [`Config::temporary`], and waits until all are ready.
    ///
    /// # Errors
    /// Those of [`Member::start`]. [`Error::Timeout`] after a minute.
    pub async fn start() -> Result<Cluster, Error> {
        Cluster::start_with(3, Config::temporary()).await
    }

    /// Starts `size` members with the settings of `template`, and waits until all are ready. The
    /// cluster sets their names, data directories, addresses for clients and peers, and initial
    /// members.
    ///
    /// # Errors
    /// As for [`Cluster::start`].
    pub async fn start_with(size: usize, template: Config) -> Result<Cluster, Error> {
        Cluster::start_prepared(size, template, false, |_, _, _| Ok(())).await
    }

    /// The start for `holdfast test-cluster`.
    ///
    /// With `reads_tls`, the relay decrypts the connections, so that all faults work on them. It
    /// shows the members' certificate to both sides. `fill` may fill a member's data directory. It
    /// also gets the member's index, and the names and peer addresses of all members.
    #[doc(hidden)]
    pub async fn start_prepared(
        size: usize,
        mut template: Config,
        reads_tls: bool,
        fill: impl Fn(&Path, usize, &[(String, SocketAddr)]) -> Result<(), Error>,
    ) -> Result<Cluster, Error> {
        if size == 0 {
            return Err(ConfigError::OutOfRange("size").into());
        }
        let folder = temporary_folder()?;
        let name = |index: usize| format!("m{index}");
        let reserve = || Reservation::new((Ipv4Addr::LOCALHOST, 0).into());
        let (mut all_ports, mut members) = (Vec::new(), Vec::new());
        for index in 0..size {
            let (clients, peers) = (reserve()?, reserve()?);
            template = template.initial_member(name(index), peers.address);
            members.push((name(index), peers.address));
            all_ports.push([clients, peers, reserve()?]);
        }
        (0..size).try_for_each(|index| fill(&folder.path().join(name(index)), index, &members))?;
        let relay = RelayThread::start(reads_tls.then(|| template.client_tls_options()))?;
        let mut cluster = Cluster { seats: Vec::new(), relay, folder };
        for (index, ports) in all_ports.into_iter().enumerate() {
            let data_dir = cluster.folder.path().join(name(index));
            let config = template.clone().name(name(index)).data_dir_of_cluster(data_dir);
            let config = config.listen_clients(ports[0].address).listen_peers(ports[1].address);
            let relay_address = ports[2].address;
            let config = config.advertise_clients_by_default(relay_address);
            let member = Member::spawn(config.clone())?;
            cluster.seats.push(Seat {
                relay_address,
                listener: Some(cluster.relay.handle.listen(relay_address, index, &member)?),
                config,
                client_urls: member.client_urls().to_vec(),
                latest: Arc::new(Mutex::new(member.shared.clone())),
                member: Some(member),
                _ports: ports,
            });
        }
        cluster.ready().await?;
        Ok(cluster)
    }

    /// A new client that calls one member, and moves to the next when that member stops. It can
    /// also reconnect to members that were restarted.
    pub fn client(&self) -> Client {
        self.client_through(Some(&self.relay.handle))
    }

    /// A client that no fault of the relay hits.
    #[doc(hidden)]
    pub fn direct_client(&self) -> Client {
        self.client_through(None)
    }

    fn client_through(&self, relay: Option<&RelayHandle>) -> Client {
        let latest = self.seats.iter().enumerate().map(|(index, seat)| LatestRun {
            index,
            run: Arc::downgrade(&seat.latest),
            relay: relay.cloned(),
        });
        Client::new(latest.map(|run| Arc::new(run) as Arc<dyn LocalMember>))
    }

    /// The URLs of all members for clients of the network. Restarts do not change them.
    pub fn client_urls(&self) -> Vec<String> {
        self.seats.iter().flat_map(|seat| seat.client_urls.clone()).collect()
    }

    /// The number of members, including those that are stopped.
    pub fn size(&self) -> usize {
        self.seats.len()
    }

    /// The member with this index; `None` while it is stopped.
    pub fn member(&self, index: usize) -> Option<&Member> {
        self.seats[index].member.as_ref()
    }

    /// Waits until a running member leads and a majority knows that. Returns the leader's index. A
    /// frozen or isolated leader counts until the others have noticed its silence.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no majority runs. [`Error::Timeout`] after a minute.
    pub async fn leader(&self) -> Result<usize, Error> {
        let leads = |member: &Member| {
            let followers = self.running().filter(|other| other.leader() == member.id());
            member.id().is_some() && member.leader() == member.id() && self.is_majority(followers)
        };
        let search = async {
            while self.is_majority(self.running()) {
                match (0..self.size()).find(|index| self.member(*index).is_some_and(leads)) {
                    Some(index) => return Ok(index),
                    None => sleep(CHECK_EVERY).await,
                }
            }
            Err(Error::Unavailable { reason: "no majority of the members runs".to_owned() })
        };
        timeout(PATIENCE, search).await.unwrap_or(Err(Error::Timeout))
    }

    /// Stops a member with [`Member::stop`], unless it is stopped.
    ///
    /// # Errors
    /// The member has failed before.
    pub async fn stop(&mut self, index: usize) -> Result<(), Error> {
        let Some(member) = self.seats[index].take_member().await else { return Ok(()) };
        member.stop().await
    }

    /// Stops a member with [`Member::kill`], unless it is stopped.
    ///
    /// # Errors
    /// The member has failed before.
    pub async fn kill(&mut self, index: usize) -> Result<(), Error> {
        let Some(member) = self.seats[index].take_member().await else { return Ok(()) };
        member.kill().await
    }

    /// Starts a member again, with its data and its ports. A running member is stopped first. If a
    /// majority then runs, waits until all running members are ready and connected.
    ///
    /// # Errors
    /// As for [`Cluster::start`].
    pub async fn restart(&mut self, index: usize) -> Result<(), Error> {
        self.stop(index).await?;
        self.spawn(index)?;
        if self.is_majority(self.running()) { self.ready().await } else { Ok(()) }
    }

    fn spawn(&mut self, index: usize) -> Result<(), Error> {
        let seat = &mut self.seats[index];
        let member = Member::spawn(seat.config.clone())?;
        seat.listener = Some(self.relay.handle.listen(seat.relay_address, index, &member)?);
        *seat.latest.lock().unwrap_or_else(PoisonError::into_inner) = member.shared.clone();
        seat.member = Some(member);
        Ok(())
    }

    /// Waits for all members at once, because one that fails may leave the rest without a quorum.
    async fn ready(&self) -> Result<(), Error> {
        let mut waits = JoinSet::new();
        for member in self.seats.iter().flat_map(|seat| &seat.member) {
            let shared = member.shared.clone();
            waits.spawn(async move { shared.ready().await });
        }
        let all = async {
            while let Some(ready) = waits.join_next().await {
                ready.unwrap_or(Err(Error::Stopped))?;
            }
            while !self.is_connected().await {
                sleep(CHECK_EVERY).await;
            }
            Ok(())
        };
        timeout(PATIENCE, all).await.unwrap_or(Err(Error::Timeout))
    }

    /// Whether each running member has dialled every other one. Readiness needs only the leader,
    /// but a follower that cannot yet reach the next leader would lose its clients' writes.
    async fn is_connected(&self) -> bool {
        let ids: Vec<_> = self.running().filter_map(Member::id).collect();
        for member in self.seats.iter().flat_map(|seat| &seat.member) {
            let Some(peers) = member.shared.control.connected_peers().await else { continue };
            if !ids.iter().all(|id| peers.contains(id) || member.id() == Some(*id)) {
                return false;
            }
        }
        true
    }

    /// The members that were not stopped and have not failed.
    fn running(&self) -> impl Iterator<Item = &Member> {
        self.seats.iter().flat_map(|seat| &seat.member).filter(|member| !member.shared.is_gone())
    }

    fn is_majority<'a>(&self, members: impl Iterator<Item = &'a Member>) -> bool {
        members.count() > self.seats.iter().filter(|seat| !seat.is_removed()).count() / 2
    }
}

impl Seat {
    fn is_removed(&self) -> bool {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        matches!(latest.outcome.get(), Some(Err(Error::Removed(_))))
    }

    /// Refuses new connections from now on, and returns the member if it runs.
    async fn take_member(&mut self) -> Option<Member> {
        let member = self.member.take();
        if let Some(listener) = &mut self.listener {
            listener.abort();
            drop(listener.await);
        }
        self.listener = None;
        member
    }
}

impl LatestRun {
    fn get(&self) -> Option<Arc<Shared>> {
        let latest = self.run.upgrade()?;
        Some(latest.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }
}

impl LocalMember for LatestRun {
    fn connect(&self) -> Option<DuplexStream> {
        let stream = self.get()?.connect()?;
        Some(match &self.relay {
            Some(relay) => relay.connect(self.index, stream),
            None => stream,
        })
    }

    fn is_serving(&self) -> bool {
        self.get().is_some_and(|run| run.is_serving())
    }

    fn is_gone(&self) -> bool {
        self.run.strong_count() == 0
    }
}
