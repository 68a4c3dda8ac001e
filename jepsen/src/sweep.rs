//! One point of `compare sweep`: three members with default flags work under one lasting slowness.
//!
//! Each member has a network namespace, so many points can run at once. That needs root. The slowness
//! begins after the first election, and stays with its members when the leader changes.
//!
//! Worked example: the point "flush, 800, leader" lets each flush of the first leader's disk take 800 ms.

mod clients;
mod quota;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::dice::Dice;
use crate::faults::event_loop;
use crate::faults::testbed::namespaces::{self, Namespaces};
use crate::faults::testbed::relay::Shape;
use crate::faults::testbed::volume::{FileSystem, Volume};
use crate::faults::testbed::{Link, mounts, on_own_thread};
use crate::harness::{Cluster, Folder, Layout, at};
use clients::Clients;
pub use clients::Counts;
use quota::Quota;

const MEMBERS: usize = 3;
const PORTS: (u16, u16) = (2379, 2380);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantity {
    /// The milliseconds of a flush, below a real ext4.
    Flush,
    /// The milliseconds by which each packet to and from the other members is late.
    Delay,
    /// The percentage of these packets that are lost.
    Loss,
    /// The kilobits a second of each of these links, in each direction.
    Bandwidth,
    /// The millicores of the process's control group.
    Cpu,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victims {
    Leader,
    Followers,
    All,
}

#[derive(Clone, Copy, Debug)]
pub struct Point<'a> {
    pub quantity: Quantity,
    pub amount: u32,
    pub victims: Victims,
    pub length: Duration,
    /// The control group in which [`Quantity::Cpu`] makes a child for each member.
    pub control_group: Option<&'a Path>,
}

impl Point<'_> {
    /// Runs a new cluster of this program in a folder below `data`.
    ///
    /// # Errors
    /// The machine does not allow the slowness, a member has ended, or the cluster does not serve afterwards.
    pub fn measure(&self, binary: &Path, data: &Path) -> Result<Counts, String> {
        let folder = Folder::within(data, "sweep")?;
        on_own_thread(|| self.play(binary, folder.path()))
    }

    fn play(&self, binary: &Path, folder: &Path) -> Result<Counts, String> {
        let network = Namespaces::enter(MEMBERS)?;
        let layout = Layout::local(binary, folder, MEMBERS).map_err(at(folder))?;
        let (mut volumes, mut quotas) = (Vec::new(), Vec::new());
        if self.quantity == Quantity::Flush {
            mounts::enter()?;
            for member in 0..MEMBERS {
                volumes.push(Volume::new(
                    FileSystem::Ext4,
                    &layout.data_dir(member),
                    Dice::new(0),
                )?);
            }
        }
        let mut cluster = Cluster::new(layout);
        for member in 0..MEMBERS {
            let mut command = command(&cluster.layout, member);
            on_own_thread(|| {
                network.join(member)?;
                cluster.start_as(member, &mut command).map_err(String::from)
            })?;
        }
        if self.quantity == Quantity::Cpu {
            let parent = self.control_group.ok_or("a CPU quota needs a control group")?;
            for pid in cluster.pids() {
                quotas.push(Quota::new(parent, pid).map_err(at(parent))?);
            }
        }
        let counts = event_loop()?.block_on(async {
            let mut clients =
                Clients::connect((0..MEMBERS).map(|member| url(member, PORTS.0))).await?;
            let victims = self.victims.beside(clients.leader);
            let relay =
                self.shape().map(|shape| network.relay(&links_of(&victims), shape)).transpose()?;
            slow_down(&victims, (&volumes, self.amount), (&quotas, self.amount))?;
            clients.work(self.length).await;
            drop(relay);
            slow_down(&victims, (&volumes, 0), (&quotas, 1_000))?;
            clients.count().await
        });
        cluster.check_alive()?;
        counts
    }

    fn shape(&self) -> Option<Shape> {
        let (amount, shape) = (self.amount.into(), Shape::default());
        match self.quantity {
            Quantity::Delay => Some(Shape { delay: Duration::from_millis(amount), ..shape }),
            Quantity::Loss => Some(Shape { percent_lost: amount, ..shape }),
            Quantity::Bandwidth => {
                Some(Shape { byte_time: Duration::from_millis(8) / self.amount, ..shape })
            }
            Quantity::Flush | Quantity::Cpu => None,
        }
    }
}

/// Sets the time of a flush, or the quota, of these members. A point has volumes, quotas, or neither.
fn slow_down(
    victims: &[usize],
    (volumes, milliseconds): (&[Volume], u32),
    (quotas, millicores): (&[Quota], u32),
) -> Result<(), String> {
    for volume in victims.iter().filter_map(|at| volumes.get(*at)) {
        volume.set_flush_time(Duration::from_millis(milliseconds.into()));
    }
    let mut quotas = victims.iter().filter_map(|at| quotas.get(*at));
    quotas
        .try_for_each(|quota| quota.set(millicores))
        .map_err(|cause| format!("a CPU quota: {cause}"))
}

impl Victims {
    fn beside(self, leader: usize) -> Vec<usize> {
        let is_victim =
            |at: &usize| self == Victims::All || (*at == leader) == (self == Victims::Leader);
        (0..MEMBERS).filter(is_victim).collect()
    }
}

fn links_of(victims: &[usize]) -> Vec<Link> {
    let all = (0..MEMBERS).flat_map(|from| (0..MEMBERS).map(move |to| (from, to)));
    all.filter(|(from, to)| from != to && (victims.contains(from) || victims.contains(to)))
        .collect()
}

fn url(member: usize, port: u16) -> String {
    format!("http://{}", SocketAddr::from((namespaces::address(member), port)))
}

fn command(layout: &Layout, member: usize) -> Command {
    let all = (0..MEMBERS).map(|at| format!("{}={}", layout.name(at), url(at, PORTS.1)));
    let (client, peer) = (url(member, PORTS.0), url(member, PORTS.1));
    let mut command = Command::new(&layout.binary);
    command.args([
        "--name",
        &layout.name(member),
        "--initial-cluster",
        &Vec::from_iter(all).join(","),
    ]);
    command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    command.arg("--data-dir").arg(layout.data_dir(member).join("data"));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_leader_leaves_the_link_between_its_followers_alone() {
        assert_eq!(Victims::Followers.beside(1), [0, 2]);
        assert_eq!(links_of(&Victims::Leader.beside(1)), [(0, 1), (1, 0), (1, 2), (2, 1)]);
        assert_eq!(links_of(&Victims::All.beside(1)).len(), 6);
    }
}
