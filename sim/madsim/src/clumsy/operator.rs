//! The commands of the clumsy operator. Any disk can be started on any machine.
//!
//! A process that exits stays down until the operator starts it. The operator sees only what a process has
//! logged last, and why it has exited. An exit without advice breaks O4.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::response::Member;
use holdfast_core::fencing::advice::Finding;
use holdfast_core::store::{Fault, FaultKind};
use holdfast_core::support::rng::Rng;
use holdfast_host::start::control::Stop;
use holdfast_sim::hardware::disk::SimDisk;
use madsim::time::sleep;

use super::clients::Clients;
use crate::host::is_failure_to_join;
use crate::network::Firewall;
use crate::site::{Site, site};
use crate::world::settings::{InitialCluster, address};
use crate::world::{TICK, truth};

/// The hosts up to this number have addresses. The operator adds members at some that do not exist.
pub(super) const ADDRESSES: usize = 200;

/// The longest wait for an orderly stop.
const STOP: Duration = Duration::from_secs(20);

pub(super) struct Operator {
    pub site: Rc<Site>,
    pub clients: Rc<Clients>,
    pub machines: Vec<Machine>,
    pub rng: Rng,
}

#[derive(Default)]
pub(super) struct Machine {
    /// The machine's real volume, while that is not mounted.
    pub unmounted: Option<Volume>,
    /// Whether the operator starts it with all others.
    pub is_in_use: bool,
    pub firewall: Option<Firewall>,
    /// The machine's side of a partition. Only machines on the same side reach each other.
    side: bool,
}

/// A disk, and the fault for which a member has marked it as unusable.
pub(super) struct Volume(Arc<SimDisk>, Option<Fault>);

impl Volume {
    pub(super) fn copied(&self, rng: &mut Rng) -> Volume {
        Volume(Arc::new(self.0.copied(Rng::new(rng.next()))), self.1.clone())
    }
}

impl Operator {
    pub(super) async fn found_cluster(rng: Rng, may_spare_empty: bool) -> Operator {
        let site = site();
        let machines = site.hosts().map(|_| Machine::default()).collect();
        let clients = Clients::start(site.clone(), rng.fork(0), may_spare_empty);
        let mut operator = Operator { site, clients, machines, rng };
        for host in 0..operator.founders() {
            operator.start(host).await;
        }
        operator.run_for(Duration::from_secs(5)).await;
        operator
    }

    pub(super) fn founders(&self) -> usize {
        self.site.world.config.members
    }

    pub(super) fn election_timeout(&self) -> Duration {
        self.site.world.config.limits.election_timeout
    }

    /// Lets time pass, and then reads why processes have exited.
    pub(super) async fn run_for(&self, time: Duration) {
        sleep(time).await;
        self.site.hosts().for_each(|host| self.read_exit(host));
    }

    pub(super) async fn pause(&mut self, most_ms: u64) {
        let time = Duration::from_millis(self.rng.below(most_ms));
        self.run_for(time).await;
    }

    /// Returns whether the condition has come true in time.
    pub(super) async fn wait(&self, most: Duration, is_done: impl Fn(&Site) -> bool) -> bool {
        let end = truth().after(most);
        while !is_done(&self.site) && truth() < end {
            self.run_for(TICK * 10).await;
        }
        is_done(&self.site)
    }

    fn read_exit(&self, host: usize) {
        let mut unit = self.site.unit(host);
        let Some(fault) = unit.end.take() else { return };
        let usual = |finding: Finding| Some((finding, finding.usual_remedy(), Vec::new()));
        unit.message = match fault.kind {
            FaultKind::Finding(finding, case) => Some((finding, finding.remedy(case), Vec::new())),
            FaultKind::AlreadyStarted(finding, _) => usual(finding),
            // A process that cannot join is told to add its member first.
            kind if kind == FaultKind::Disowned || is_failure_to_join(&fault) => {
                usual(Finding::LostData)
            }
            // The next start leaves the flag out, as the refusal advises.
            FaultKind::Setting if fault.what.ends_with("--force-new-cluster") => None,
            // The disk is another member's. The next start has the name that the refusal advises.
            FaultKind::Setting if let Some(name) = advised_name(&fault) => {
                unit.name = Some(name.to_owned());
                None
            }
            _ => return self.site.broke("O4", format!("h{host} exits without advice: {fault}")),
        };
    }

    /// Starts the process of a machine, unless it runs. Tries again if a refusal advises another name.
    pub(super) async fn start(&mut self, host: usize) {
        self.machines[host].is_in_use = true;
        self.read_exit(host);
        let mut tried = None;
        while !self.site.runs(host) && tried != Some(self.site.unit(host).name.clone()) {
            tried = Some(self.site.unit(host).name.clone());
            let initial = self.initial_cluster(host);
            self.site.unit(host).initial = initial;
            self.site.start(host).await;
            if self.site.unit(host).end.as_ref().is_some_and(|end| advised_name(end).is_some()) {
                self.read_exit(host);
            }
        }
    }

    /// The flags that `member add` has printed for this machine, or else those of its first day.
    fn initial_cluster(&self, host: usize) -> InitialCluster {
        let is_added = |member: &Member| member.name.is_empty() && self.is_at(member, host);
        let reached = |other: &usize| self.machines[*other].side == self.machines[host].side;
        let lists = self.site.running().into_iter().filter(reached).map(|at| self.members(at));
        let lists = lists.filter(|members| members.iter().any(is_added));
        let Some(members) = lists.max_by_key(Vec::len) else {
            let hosts = (0..self.founders()).filter(|other| *other != host).chain([host]);
            return InitialCluster { hosts: hosts.collect(), is_new: host < self.founders() };
        };
        let hosts = (0..ADDRESSES).filter(|at| members.iter().any(|it| self.is_at(it, *at)));
        InitialCluster { hosts: hosts.collect(), is_new: false }
    }

    pub(super) fn is_at(&self, member: &Member, host: usize) -> bool {
        member.peer_urls == [self.site.world.peer_url(host)]
    }

    /// The list of the member on a machine, or an empty one.
    pub(super) fn members(&self, host: usize) -> Vec<Member> {
        let member = self.site.member(host);
        member.iter().flat_map(|it| it.membership.members.values().cloned()).collect()
    }

    /// Ends all partitions, and starts all machines that are in use.
    pub(super) async fn start_all(&mut self) {
        self.cut_off(&[]);
        for host in self.site.hosts() {
            if self.machines[host].is_in_use {
                self.start(host).await;
            }
        }
    }

    /// Separates these machines from all others, and ends the former partition.
    pub(super) fn cut_off(&mut self, hosts: &[usize]) {
        let (site, network) = (&self.site, &self.site.world.network);
        let links = |machines: &[Machine]| {
            let pairs = site.hosts().flat_map(|a| site.hosts().map(move |b| (a, b)));
            let cut = pairs.filter(|(a, b)| machines[*a].side != machines[*b].side);
            Vec::from_iter(cut.map(|(a, b)| (address(a), address(b))))
        };
        network.set_cut(&links(&self.machines), false);
        site.hosts().for_each(|host| self.machines[host].side = hosts.contains(&host));
        let links = links(&self.machines);
        network.set_cut(&links, true);
        network.reset(|own, remote| links.contains(&(own, remote)));
    }

    pub(super) fn set_firewall(&mut self, host: usize, firewall: Option<Firewall>) {
        let network = &self.site.world.network;
        if let Some(old) = std::mem::replace(&mut self.machines[host].firewall, firewall) {
            network.lower(address(host), old);
        }
        firewall.into_iter().for_each(|new| network.raise(address(host), new));
    }

    pub(super) async fn stop(&self, host: usize) {
        self.read_exit(host);
        self.site.stop(host, false).await;
    }

    /// Stops processes as SIGTERM does, one after the other.
    pub(super) async fn stop_in_order(&self, hosts: &[usize]) {
        for &host in hosts {
            if let Some(process) = &self.site.world.hosts[host].state.borrow().process {
                process.control.stop(Stop::Orderly);
            }
            let end = truth().after(STOP);
            while self.site.runs(host) && truth() < end {
                sleep(TICK / 10).await;
            }
            self.stop(host).await;
        }
    }

    pub(super) fn volume(&self, host: usize) -> Volume {
        let state = self.site.world.hosts[host].state.borrow();
        Volume(state.disk.clone(), state.unusable.clone())
    }

    /// Stops a machine, and gives it another volume, or an empty one. Returns the one that it has had.
    pub(super) async fn change_disk(&self, host: usize, volume: Option<Volume>) -> Volume {
        self.stop(host).await;
        let (world, before) = (&self.site.world, self.volume(host));
        world.hosts[host].empty(&world.config);
        if let Some(Volume(disk, mark)) = volume {
            world.hosts[host].swap_disk(disk);
            world.hosts[host].state.borrow_mut().unusable = mark;
        }
        let unit = &mut *self.site.unit(host);
        (unit.last_seen, unit.message, unit.name, unit.is_undialled_clone) =
            (None, None, None, false);
        before
    }

    pub(super) async fn clone_disk(&mut self, from: usize, to: usize) {
        let copy = self.volume(from).copied(&mut self.rng);
        self.change_disk(to, Some(copy)).await;
        self.site.unit(to).is_undialled_clone = true;
    }
}

fn advised_name(refusal: &Fault) -> Option<&str> {
    refusal.cause.split_once("start it with --name ")?.1.split(' ').next()
}
