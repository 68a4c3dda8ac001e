//! Carries out the faults of the schedule. Each fault is a task that begins and ends it.
//!
//! Faults of processes, links, clocks and of the speed of disks overlap freely. Faults that destroy
//! data, and changes of the membership, run one at a time, and each lasts until the cluster has
//! recovered from it. So one good copy of all data remains, which Holdfast's guarantees require.
//!
//! A seed in which a clock jumps allows leases and tokens to end at once.

mod bad_disks;
mod lost_data;

use std::time::Duration;

use holdfast_core::machine;
use holdfast_core::support::rng::Rng;
use holdfast_host::start::control::Stop;
use holdfast_sim::config::{RngPurpose, SeedConfig};
use holdfast_sim::faults::rules;
use holdfast_sim::faults::schedule::{
    self, BadDisk, Direction, Fault, FaultKind, MemberOrder, Shape, Target, Then, When,
};
use holdfast_sim::hardware::clock::Clock;
use holdfast_sim::laws::Seen;
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::time::sleep;
use tokio::sync::Mutex;

use crate::host::crash;
use crate::operator::Operator;
use crate::world::host_state::Host;
use crate::world::settings::{CLIENTS, address};
use crate::world::{TICK, World, truth};

const ISOLATED: Shape = Shape::Isolate(Direction::Both);

struct Injection<'a> {
    world: &'a World,
    fault: Fault,
    host: &'a Host,
    rng: Rng,
}

/// The faults of a seed, without those that this world cannot carry out.
pub(crate) fn schedule(config: &SeedConfig) -> Vec<Fault> {
    let is_possible = |fault: &Fault| match fault.kind {
        // madsim's links have no bandwidth, and its checkers need one good copy of all data.
        FaultKind::SlowLinks { .. } | FaultKind::BadDisk { what: BadDisk::Ruin, .. } => false,
        // A host keeps its address, and belongs to one cluster.
        FaultKind::Members(MemberOrder::Move(_) | MemberOrder::Return) => false,
        FaultKind::Stranger { .. } => false,
        // The recovery has its own (`run.rs`).
        FaultKind::FinalPowerCut => false,
        _ => true,
    };
    let faults = schedule::schedule(config).into_iter().filter(is_possible);
    faults.zip(0..).map(|(fault, ordinal)| Fault { ordinal, ..fault }).collect()
}

/// Carries out a fault whose time has come. `alone` is the lock of the faults that run one at a time.
pub(crate) async fn inject(world: &World, fault: Fault, alone: &Mutex<()>) {
    use FaultKind::{ForceNew, Members, OlderCopy, Wipe};
    let is_alone = match fault.kind {
        FaultKind::BadDisk { what, .. } => rules::destroys_data(what),
        kind => matches!(kind, OlderCopy { .. } | Wipe { .. } | ForceNew { .. } | Members(_)),
    };
    let _turn = if is_alone { Some(alone.lock().await) } else { None };
    if !world.is_chaos() || is_alone && !agreed(world).await {
        return;
    }
    let rng = RngPurpose::Ties.rng(world.config.seed).fork(u64::from(fault.ordinal));
    let host = resolve(world, fault);
    world.note(format_args!("fault {fault}: h{}", host.number));
    world.count(|counts| counts.faults += 1);
    let member = host.member().map_or(String::new(), |member| format!(", m{member}"));
    let Fault { ordinal, kind, .. } = fault;
    let text = format!("{}: host {}{member}, #{ordinal} {kind:?}", kind.name(), host.number);
    world.verifier.borrow_mut().add_fault(text, truth(), fault.lasts);
    Injection { world, fault, host, rng }.run().await;
}

/// Picks the host that a fault hits, among the hosts that are in use.
fn resolve(world: &World, fault: Fault) -> &Host {
    let target = fault.kind.target();
    let (Target::Member(wanted) | Target::Leader(wanted) | Target::Follower(wanted)) = target;
    // Targets name founders. Every second fault begins behind them, so that new members are hit, too.
    let wanted = (wanted + fault.ordinal as usize % 2 * world.config.members) % world.hosts.len();
    let leader = world.leader().map(|host| host.number);
    let fits = |host: &&Host| match target {
        Target::Member(_) => true,
        Target::Leader(_) => Some(host.number) == leader,
        Target::Follower(_) => Some(host.number) != leader,
    };
    let hosts = world.hosts.iter().cycle().skip(wanted).take(world.hosts.len());
    let mut used = hosts.filter(|host| host.is_in_use());
    used.clone().find(fits).or(used.next()).unwrap_or(&world.hosts[wanted])
}

/// Waits until all members serve, all know the membership and each other's data directory ids, and
/// no removed member runs. Returns false if the faults end first.
async fn agreed(world: &World) -> bool {
    while world.is_chaos() {
        let members = world.members();
        let votes = rules::votes(members.iter().map(|(_, one)| one));
        let mut agree = world.hosts.iter().filter(|host| host.is_in_use()).count() == members.len();
        for (host, member) in &members {
            let known = host.visit(|driver| machine::membership(&driver.engine().snapshot())).await;
            agree &= host.is_serving() && host.id() == Some(member.id);
            agree &= known.is_some_and(|known| {
                let listed = known.members.values().filter(|one| !one.peer_urls.is_empty());
                rules::votes(listed) == votes
                    && votes.iter().all(|(id, _)| known.births.contains_key(id))
            });
        }
        if agree {
            return world.is_chaos();
        }
        sleep(TICK * 10).await;
    }
    false
}

impl<'a> Injection<'a> {
    async fn run(mut self) {
        let Injection { world, host, fault: Fault { lasts, .. }, .. } = self;
        match self.fault.kind {
            FaultKind::Crash { power, when, again, .. } => self.crash(power, when, again).await,
            FaultKind::PowerCut => {
                world.hosts.iter().for_each(|host| crash(world, host, true, lasts));
            }
            FaultKind::Leave { .. } => {
                let state = &mut *host.state.borrow_mut();
                state.down_until = truth().after(lasts);
                if let Some(process) = &mut state.process {
                    process.is_stopping = true;
                    process.control.stop(Stop::Orderly);
                }
            }
            FaultKind::Pause { .. } => self.pause(lasts).await,
            FaultKind::Partition { shape, .. } => self.cut(shape, lasts).await,
            FaultKind::Flap { .. } => self.flap().await,
            FaultKind::Loss { percent, delay } => self.lose_packets(percent, delay).await,
            FaultKind::Reset { .. } => world.network.reset_peers(address(host.number)),
            FaultKind::Sever { .. } => {
                world.network.reset(|own, remote| (own, remote) == (address(host.number), CLIENTS));
            }
            FaultKind::Firewall { firewall, .. } => {
                world.network.raise(address(host.number), firewall);
                world.endure(lasts).await;
                world.network.lower(address(host.number), firewall);
            }
            FaultKind::Drift { rate, .. } => self.drift(rate).await,
            FaultKind::Jump { .. } => {
                let ahead = host.clock.borrow().read(truth()) + lasts * 10;
                host.clock.replace(Clock::new(truth(), ahead, world.config.rates[host.number]));
            }
            FaultKind::StaleLeader { rate, pause, .. } => {
                tokio::join!(self.cut(ISOLATED, lasts), self.drift(rate), self.pause(pause));
            }
            FaultKind::Storm => _ = tokio::join!(self.cut(ISOLATED, lasts), self.storm()),
            FaultKind::LeftBehind { then: Then::Crash, .. } => {
                self.crash(true, When::Receiving, 0).await;
            }
            FaultKind::LeftBehind { .. } => self.cut(ISOLATED, lasts).await,
            FaultKind::SlowDisk { factor, .. } => {
                host.disk().set_slowdown(factor);
                world.endure(lasts).await;
                host.disk().set_slowdown(1);
            }
            FaultKind::FullDisk { .. } => self.fill_disk().await,
            FaultKind::BadDisk { what, .. } => self.spoil_disk(what).await,
            FaultKind::OlderCopy { .. } => self.bring_back_copy().await,
            FaultKind::Wipe { .. } => self.lose_disk().await,
            FaultKind::ForceNew { .. } => self.force_new().await,
            FaultKind::Members(order) => self.change_members(order).await,
            other => unreachable!("`schedule` leaves out {other:?}"),
        }
    }

    async fn pause(&self, lasts: Duration) {
        Handle::current().pause(self.host.node());
        self.world.endure(lasts).await;
        Handle::current().resume(self.host.node());
    }

    async fn drift(&self, rate: u64) {
        let Injection { world, host, .. } = *self;
        host.clock.borrow_mut().set_rate(truth(), rate);
        world.endure(self.fault.lasts).await;
        host.clock.borrow_mut().set_rate(truth(), world.config.rates[host.number]);
    }

    /// Briefly cuts the power of the other hosts, one after the other, while they elect a leader.
    async fn storm(&self) {
        let (world, end, mut rng) = (self.world, truth().after(self.fault.lasts), self.rng.fork(0));
        world.endure(world.config.limits.election_timeout).await;
        while world.is_chaos() && truth() < end {
            let struck = &world.hosts[rng.below(world.hosts.len() as u64) as usize];
            if struck.number != self.host.number {
                crash(world, struck, true, TICK * 2);
            }
            sleep(world.config.limits.election_timeout * rng.between(2, 50) as u32 / 100).await;
        }
    }

    async fn change_members(&mut self, order: MemberOrder) {
        if !matches!(order, MemberOrder::Remove(_)) {
            let is_learner = self.rng.chance(70);
            self.grow(is_learner).await;
        }
        let may_remove = order != MemberOrder::Grow && self.voters() > 2;
        if let Some(id) = self.host.id().filter(|_| may_remove)
            && (matches!(order, MemberOrder::Remove(_)) || agreed(self.world).await)
        {
            self.operator().remove(id).await;
        }
    }

    fn can_spare_a_voter(&self) -> bool {
        let mut others = self.world.hosts.iter().filter(|host| host.number != self.host.number);
        rules::can_spare_a_voter(&self.world.model())
            && !others.any(|host| host.disk().has_unrepaired_log_file())
    }

    fn voters(&self) -> usize {
        self.world.members().iter().filter(|(_, member)| !member.is_learner).count()
    }

    fn operator(&mut self) -> Operator<'a> {
        Operator { world: self.world, rng: Rng::new(self.rng.next()) }
    }

    async fn grow(&mut self, is_learner: bool) {
        if let Some(spare) = self.world.hosts.iter().find(|host| !host.is_in_use()) {
            // The strict reconfiguration check refuses a second voter that has not started.
            let is_learner = is_learner || self.voters() < 3;
            self.operator().add(spare, is_learner).await;
        }
    }

    async fn crash(&self, power: bool, when: When, again: u8) {
        let Injection { world, host, fault: Fault { lasts, .. }, .. } = *self;
        host.state.borrow_mut().power_failures_left = again;
        match when {
            When::Now => crash(world, host, power, lasts),
            When::Writing => host.state.borrow_mut().crash_at_write = Some((power, lasts)),
            When::Receiving => {
                // The member must lag so far that it needs a snapshot.
                self.cut(ISOLATED, lasts).await;
                let end = truth().after(lasts * 2);
                while world.is_chaos() && truth() < end {
                    match host.visit(|driver| driver.engine().is_receiving()).await {
                        Some(true) if world.is_chaos() => {
                            world.count(|counts| counts.crashes_in_snapshot += 1);
                            return crash(world, host, power, TICK * 20);
                        }
                        Some(_) => {}
                        None => return,
                    }
                }
            }
        }
    }

    async fn cut(&self, shape: Shape, lasts: Duration) {
        let (hosts, target) = (&self.world.hosts, self.host.number);
        let used = Vec::from_iter((0..hosts.len()).filter(|host| hosts[*host].is_in_use()));
        let mut links = shape.links(target, hosts.len(), &used);
        // If the shape cuts no link in use, as with a ring of three, isolate the target.
        if !links.iter().any(|(from, to)| used.contains(from) && used.contains(to)) {
            links = ISOLATED.links(target, hosts.len(), &used);
        }
        let links = Vec::from_iter(links.iter().map(|(from, to)| (address(*from), address(*to))));
        self.world.network.set_cut(&links, true);
        self.world.endure(lasts).await;
        self.world.network.set_cut(&links, false);
    }

    async fn flap(&mut self) {
        let (world, end) = (self.world, truth().after(self.fault.lasts));
        while world.is_chaos() && truth() < end {
            let timeout = world.config.limits.election_timeout;
            let [away, back] = [(); 2].map(|()| timeout * self.rng.between(50, 150) as u32 / 100);
            self.cut(ISOLATED, away).await;
            world.endure(back).await;
        }
    }

    async fn lose_packets(&self, percent: u64, delay: Duration) {
        NetSim::current().update_config(|config| {
            (config.packet_loss_rate, config.send_latency) =
                (percent as f64 / 100.0, delay / 2..delay);
        });
        self.world.endure(self.fault.lasts).await;
        calm_links(self.world);
    }

    async fn fill_disk(&self) {
        let Injection { world, host, .. } = *self;
        host.disk().set_capacity(host.disk().used());
        host.state.borrow_mut().is_full = true;
        if let Some(member) = host.member() {
            world.see(&Seen::Full { member });
        }
        world.endure(self.fault.lasts).await;
        host.disk().set_capacity(world.config.storage.capacity);
        host.state.borrow_mut().is_full = false;
    }
}

/// Gives all links the ordinary delay of the seed, without losses.
pub(crate) fn calm_links(world: &World) {
    let (delay, jitter) = (world.config.peers.delay, world.config.peers.jitter);
    NetSim::current().update_config(|config| {
        (config.packet_loss_rate, config.send_latency) = (0.0, delay..delay + jitter);
    });
}
