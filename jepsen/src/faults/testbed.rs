//! The members of one round, with the network, the disks and the clocks around them.
//!
//! The testbed offers the means for faults. The injector decides which faults happen.

pub(super) mod clock;
pub(crate) mod disk;
mod kernel;
pub(crate) mod mounts;
pub(crate) mod namespaces;
mod placement;
mod proxy;
pub(crate) mod relay;
mod sockets;
pub(crate) mod volume;
mod write_cache;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_report::Role;

use super::kinds::Fault;
use super::observer::{Endpoints, Observer};
use super::plan::Plan;
use super::programs::{Program, Programs};
use super::stock_clients::StockClient;
use crate::dice::Dice;
pub(crate) use crate::harness::seccomp::on_own_thread;
use crate::harness::{Authority, Cluster, Layout, Signal, Tls, at, free_port};
use disk::{Condition, Disk};
use namespaces::Namespaces;
use proxy::Proxy;
use volume::Volume;

/// The flags of all members. Elections are quick, and checkpoints are frequent.
const FLAGS: [&str; 3] =
    ["--heartbeat-interval=50", "--election-timeout=500", "--snapshot-count=200"];

/// The direction from one member to another.
pub(crate) type Link = (usize, usize);

/// The faults of the network. With network namespaces, only `cut` is supported.
#[derive(Clone, Default)]
pub(super) struct Links {
    /// Nothing passes in these directions.
    pub cut: BTreeSet<Link>,
    /// Nothing passes on the connections that the first member has dialled.
    pub cut_dials: BTreeSet<Link>,
    pub delays: BTreeMap<Link, Duration>,
    pub lossy: BTreeSet<Link>,
}

enum Network {
    /// The proxy, and the port behind it for each member.
    Proxy(Proxy, Vec<u16>),
    Namespaces(Namespaces),
}

/// Where a member stands in an upgrade.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Earlier,
    /// It runs the present program, as in all rounds without an upgrade.
    #[default]
    Upgraded,
    /// It runs the earlier program again.
    Back,
}

#[derive(Clone, Default)]
pub(super) struct Member {
    pub stage: Stage,
    /// Whether it was added to the running cluster.
    pub has_joined: bool,
    pub disk: Disk,
}

pub(super) struct Testbed<'a> {
    pub plan: &'a Plan,
    pub programs: &'a Programs,
    pub cluster: Cluster,
    pub members: Vec<Member>,
    /// The members' volumes, in a round with power cuts. They must be dropped after `cluster`.
    pub volumes: Vec<Volume>,
    pub endpoints: Endpoints,
    pub observer: Observer,
    links: Links,
    network: Network,
}

impl<'a> Testbed<'a> {
    /// Prepares the members, but starts none. With network namespaces, the calling thread leaves
    /// the host's namespace for good. With late mounts or power cuts, it also leaves the host's mounts.
    pub(super) fn new(
        plan: &'a Plan,
        programs: &'a Programs,
        folder: &Path,
        observer: Observer,
    ) -> Result<Testbed<'a>, String> {
        if plan.has(Fault::LateMount) || plan.has_power_cuts() {
            mounts::enter()?;
        }
        let size = plan.members;
        let (network, hosts) = if plan.has_namespaces {
            let hosts = Vec::from_iter((0..size).map(namespaces::address));
            (Network::Namespaces(Namespaces::enter(size)?), hosts)
        } else {
            let ports = (0..size).map(|_| free_port()).collect::<Result<_, _>>();
            let proxy = Proxy::start(Dice::new(plan.seed))?;
            (Network::Proxy(proxy, ports.map_err(at(folder))?), vec![Ipv4Addr::LOCALHOST; size])
        };
        let layout = Layout::local(&programs.present.path, folder, size).map_err(at(folder))?;
        let addresses =
            hosts.iter().zip(&layout.ports).map(|(host, ports)| (*host, ports.0).into());
        let mut endpoints = Endpoints { addresses: addresses.collect(), tls: None };
        let mut cluster = Cluster::new(layout);
        if plan.has_tls {
            let names = Vec::from_iter(hosts.iter().map(Ipv4Addr::to_string));
            let names = Vec::from_iter(names.iter().map(String::as_str));
            let tls = Tls::make_for(&folder.join("tls"), &Authority::new("holdfast"), &names)?;
            endpoints.tls = Some(tls.client_config());
            cluster.use_tls(tls);
        }
        let stage = if plan.has(Fault::Upgrade) { Stage::Earlier } else { Stage::Upgraded };
        let member = |_| Member { stage, ..Member::default() };
        let (members, links) = ((0..size).map(member).collect(), Links::default());
        let (dice, kinds) = (Dice::new(plan.seed), &programs.file_systems);
        let volume = |at| {
            let kind = kinds[dice.fork(3).below(kinds.len() as u64) as usize];
            Volume::new(kind, &cluster.layout.data_dir(at), dice.fork(4 + at as u64))
        };
        let volumes = (0..size).filter(|_| plan.has_power_cuts()).map(volume);
        let volumes = volumes.collect::<Result<_, _>>()?;
        Ok(Testbed {
            plan,
            programs,
            cluster,
            members,
            volumes,
            endpoints,
            observer,
            links,
            network,
        })
    }

    /// The archive of a round whose members go back to the earlier program.
    pub(super) fn archive(&self) -> Option<PathBuf> {
        self.plan.goes_back.then(|| self.cluster.layout.dir.join("archive"))
    }

    pub(super) fn peer_url(&self, at: usize) -> String {
        self.url(at, self.cluster.layout.ports[at].1)
    }

    pub(crate) fn stock_clients(&self) -> Result<Vec<StockClient>, String> {
        let layout = &self.cluster.layout;
        let urls =
            Vec::from_iter((0..self.plan.members).map(|at| self.url(at, layout.ports[at].0)));
        let built = self.programs.stock_clients.iter();
        let built = built.filter_map(|(language, words)| Some((*language, words.as_deref().ok()?)));
        built.map(|client| StockClient::start(client, &urls, &layout.dir.join("tls"))).collect()
    }

    /// The flags that name a member and its cluster. `snapshot restore` takes the same flags.
    pub(super) fn identity(&self, at: usize) -> Vec<String> {
        let layout = &self.cluster.layout;
        let entry = |at| format!("{}={}", layout.name(at), self.peer_url(at));
        let all = Vec::from_iter((0..self.plan.members).map(entry)).join(",");
        let flags = [
            format!("--name={}", layout.name(at)),
            format!("--data-dir={}", layout.data_dir(at).display()),
            format!("--initial-advertise-peer-urls={}", self.peer_url(at)),
            format!("--initial-cluster={all}"),
        ];
        let wal_dir = self.wal_dir(at).map(|folder| format!("--wal-dir={}", folder.display()));
        flags.into_iter().chain(wal_dir).collect()
    }

    /// Starts a member, unless it has a process.
    pub(super) fn start(&mut self, at: usize) -> Result<(), String> {
        if self.cluster.process(at).is_some() {
            return Ok(());
        }
        self.link_log(at)?;
        let (mut command, is_filtered) = (self.command(at), self.plan.has_disk_filter());
        let (cluster, network) = (&mut self.cluster, &self.network);
        // The process inherits the network namespace and the seccomp filter of the thread that starts it.
        let listener = on_own_thread(|| {
            if let Network::Namespaces(namespaces) = network {
                namespaces.join(at)?;
            }
            let listener = is_filtered.then(disk::install_filter).transpose();
            let listener = listener.map_err(|cause| format!("seccomp: {cause}"))?;
            cluster.start_as(at, &mut command)?;
            Ok::<_, String>(listener)
        })?;
        if let Some(listener) = listener {
            self.members[at].disk.serve(listener);
        }
        if let (Network::Proxy(proxy, ports), Some(process)) =
            (&mut self.network, cluster.process(at))
        {
            let ports = (cluster.layout.ports[at].1, ports[at]);
            let opened = proxy.open(at, process.pid(), ports);
            opened.map_err(|cause| format!("the proxy cannot use port {}: {cause}", ports.0))?;
        }
        self.observer.impose(at, None);
        Ok(())
    }

    /// Kills those of these members that have a process.
    pub(super) fn kill(&mut self, members: &[usize]) {
        self.cluster.kill_together(members);
        for at in members {
            if let Network::Proxy(proxy, _) = &mut self.network {
                proxy.close(*at);
            }
            self.observer.impose(*at, Some(Role::Down));
        }
    }

    /// Stops or continues a member, if it has a process.
    pub(super) fn set_paused(&self, at: usize, is_paused: bool) {
        if self.cluster.signal(at, if is_paused { Signal::STOP } else { Signal::CONT }).is_ok() {
            self.observer.impose(at, is_paused.then_some(Role::Paused));
        }
    }

    pub(crate) fn change_links(&mut self, change: impl FnOnce(&mut Links)) -> Result<(), String> {
        change(&mut self.links);
        match &mut self.network {
            Network::Proxy(proxy, _) => proxy.set(&self.links),
            Network::Namespaces(namespaces) => namespaces.cut(&self.links.cut)?,
        }
        Ok(())
    }

    pub(crate) fn shift_clock(&self, at: usize, seconds: i64) -> Result<(), String> {
        clock::shift(&self.clock_file(at), seconds)
    }

    /// Ends all faults of the network, the disks and the clocks, and all pauses.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        self.change_links(|links| *links = Links::default())?;
        (0..self.plan.members).try_for_each(|at| {
            self.members[at].disk.set(Condition::Healthy);
            self.set_paused(at, false);
            self.shift_clock(at, 0)
        })
    }

    fn command(&self, at: usize) -> Command {
        let (member, layout) = (&self.members[at], &self.cluster.layout);
        let program = self.programs.earlier.as_ref().filter(|_| member.stage != Stage::Upgraded);
        let program = program.unwrap_or(&self.programs.present);
        let client_url = self.url(at, layout.ports[at].0);
        let peer_url = match &self.network {
            Network::Proxy(_, ports) => self.url(at, ports[at]),
            Network::Namespaces(_) => self.peer_url(at),
        };
        let mut command = Command::new(&program.path);
        command.args(self.identity(at)).args(FLAGS).args(&layout.flags);
        command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
        command.args(["--listen-peer-urls", &peer_url, "--initial-cluster-state"]);
        command
            .arg(if member.has_joined { "existing" } else { "new" })
            .args(self.newer_flags(program))
            .args(&self.plan.flags);
        if let Some(library) =
            self.programs.clock.as_ref().filter(|_| self.plan.has(Fault::ClockJump))
        {
            clock::attach(&mut command, library, &self.clock_file(at));
        }
        command
    }

    /// The flags that etcd or an earlier release may lack. A program gets only the flags that it knows.
    fn newer_flags(&self, program: &Program) -> Vec<String> {
        let plan = self.plan;
        let has_damage = [Fault::DamagedFile, Fault::LostFile, Fault::RunningCopy]
            .iter()
            .any(|is| plan.has(*is));
        let flags = [
            // With so few entries kept, a member that was away for a few seconds needs a snapshot.
            ("--snapshot-catchup-entries", Some("100".to_owned())),
            ("--archive-url", self.archive().map(|folder| folder.display().to_string())),
            ("--edge-threads", Some(plan.edge_threads.to_string())),
            ("--disk-driver", plan.has_thread_pool().then(|| "pool".to_owned())),
            ("--auto-replace", plan.has_auto_replace.then(|| "true".to_owned())),
            ("--scrub-interval", has_damage.then(|| "1s".to_owned())),
        ];
        let known = flags.into_iter().filter(|(flag, _)| program.knows(flag));
        known.filter_map(|(flag, value)| Some(format!("{flag}={}", value?))).collect()
    }

    fn url(&self, at: usize, port: u16) -> String {
        let scheme = if self.plan.has_tls { "https" } else { "http" };
        format!("{scheme}://{}", SocketAddr::new(self.endpoints.addresses[at].ip(), port))
    }

    fn clock_file(&self, at: usize) -> PathBuf {
        self.cluster.layout.data_dir(at).with_extension("clock")
    }
}
