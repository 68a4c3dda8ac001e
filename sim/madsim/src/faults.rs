//! Carries out the faults of a [`schedule`]. Each fault is a task that begins and ends it.
//!
//! Faults of processes, links, clocks and of the speed of disks overlap freely. Faults that destroy
//! data, and changes of the membership, run one at a time, and each lasts until the cluster has
//! recovered from it. So one good copy of all data remains, which Holdfast's guarantees require.
//!
//! A seed in which a clock jumps allows leases and tokens to end at once.

mod bad_disks;
mod lost_data;
pub(crate) mod schedule;

use std::net::IpAddr;
use std::time::Duration;

use holdfast_core::machine;
use holdfast_core::support::rng::Rng;
use holdfast_host::start::control::Stop;
use holdfast_sim::config::RngPurpose;
use holdfast_sim::faults::rules;
use holdfast_sim::faults::schedule::{Direction, Target, When};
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
use schedule::{Fault, Kind, Shape};

struct Injection<'a> {
    world: &'a World,
    fault: Fault,
    host: &'a Host,
    rng: Rng,
}

/// Carries out a fault whose time has come. `alone` is the lock of the faults that run one at a time.
pub(crate) async fn inject(world: &World, fault: Fault, alone: &Mutex<()>) {
    let is_alone = match fault.kind {
        Kind::BadDisk(what) => rules::destroys_data(what),
        Kind::OlderCopy | Kind::LostDisk | Kind::ForceNew | Kind::Grow { .. } | Kind::Shrink => {
            true
        }
        _ => false,
    };
    let _turn = if is_alone { Some(alone.lock().await) } else { None };
    if !world.is_chaos() || is_alone && !agreed(world).await {
        return;
    }
    let rng = RngPurpose::Ties.rng(world.config.seed).fork(u64::from(fault.ordinal));
    let host = resolve(world, fault.target);
    world.note(format_args!("fault {fault}: h{}", host.number));
    world.count(|counts| counts.faults += 1);
    let member = host.member().map_or(String::new(), |member| format!(", m{member}"));
    let Fault { ordinal, kind, .. } = fault;
    let text = format!("{}: host {}{member}, #{ordinal} {kind:?}", kind.name(), host.number);
    world.verifier.borrow_mut().add_fault(text, truth(), fault.lasts);
    Injection { world, fault, host, rng }.run().await;
}

/// Picks the host that a target means, among the hosts that are in use.
fn resolve(world: &World, target: Target) -> &Host {
    let (Target::Member(wanted) | Target::Leader(wanted) | Target::Follower(wanted)) = target;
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
            Kind::Crash { power, when, again } => self.crash(power, when, again).await,
            Kind::PowerCut => world.hosts.iter().for_each(|host| crash(world, host, true, lasts)),
            Kind::Stop => {
                let state = &mut *host.state.borrow_mut();
                state.down_until = truth().after(lasts);
                if let Some(process) = &mut state.process {
                    process.is_stopping = true;
                    process.control.stop(Stop::Orderly);
                }
            }
            Kind::Pause => {
                Handle::current().pause(host.node());
                world.endure(lasts).await;
                Handle::current().resume(host.node());
            }
            Kind::Partition(shape) => self.cut(shape, lasts).await,
            Kind::Flap => self.flap().await,
            Kind::Loss { percent, delay } => self.lose_packets(percent, delay).await,
            Kind::Reset { of_clients } => world.network.reset(|own, remote| {
                own == address(host.number) && (remote == CLIENTS) == of_clients
            }),
            Kind::Firewall(firewall) => {
                world.network.raise(address(host.number), firewall);
                world.endure(lasts).await;
                world.network.lower(address(host.number), firewall);
            }
            Kind::Drift { rate } => {
                host.clock.borrow_mut().set_rate(truth(), rate);
                world.endure(lasts).await;
                host.clock.borrow_mut().set_rate(truth(), world.config.rates[host.number]);
            }
            Kind::Jump => {
                let ahead = host.clock.borrow().read(truth()) + lasts * 10;
                host.clock.replace(Clock::new(truth(), ahead, world.config.rates[host.number]));
            }
            Kind::SlowDisk { factor } => {
                host.disk().set_slowdown(factor);
                world.endure(lasts).await;
                host.disk().set_slowdown(1);
            }
            Kind::FullDisk => self.fill_disk().await,
            Kind::BadDisk(what) => self.spoil_disk(what).await,
            Kind::OlderCopy => self.bring_back_copy().await,
            Kind::LostDisk => self.lose_disk().await,
            Kind::ForceNew => self.force_new().await,
            Kind::Grow { is_learner } => self.grow(is_learner).await,
            Kind::Shrink => {
                if let Some(id) = host.id().filter(|_| self.voters() > 2) {
                    self.operator().remove(id).await;
                }
            }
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
                self.cut(Shape::Isolate(Direction::Both), lasts).await;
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
        let is_used =
            |ip| self.world.hosts.iter().any(|n| n.is_in_use() && address(n.number) == ip);
        let mut links = self.links(shape);
        // If the shape cuts no link in use, as with a ring of three, isolate the target.
        if !links.iter().any(|(from, to)| is_used(*from) && is_used(*to)) {
            links = self.links(Shape::Isolate(Direction::Both));
        }
        self.world.network.set_cut(&links, true);
        self.world.endure(lasts).await;
        self.world.network.set_cut(&links, false);
    }

    /// The links of a partition, as sender and receiver.
    fn links(&self, shape: Shape) -> Vec<(IpAddr, IpAddr)> {
        let (hosts, target) = (self.world.hosts.len(), self.host.number);
        let used: Vec<usize> = (0..hosts).filter(|n| self.world.hosts[*n].is_in_use()).collect();
        let follows = |a, b| used.iter().cycle().skip_while(|n| **n != a).nth(1) == Some(&b);
        let is_cut = |(from, to): &(usize, usize)| match shape {
            Shape::Isolate(direction) => {
                *from == target && direction != Direction::In
                    || *to == target && direction != Direction::Out
            }
            Shape::Bridge(_) if [*from, *to].contains(&target) => false,
            Shape::Split(side) | Shape::Bridge(side) => (side >> from ^ side >> to) & 1 == 1,
            Shape::Ring if !used.contains(from) || !used.contains(to) => false,
            Shape::Ring => !follows(*from, *to) && !follows(*to, *from),
            Shape::Random(links) => links >> ((from * hosts + to) % 64) & 1 == 1,
        };
        let all = (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to)));
        let cut = all.filter(|(from, to)| from != to).filter(is_cut);
        cut.map(|(from, to)| (address(from), address(to))).collect()
    }

    async fn flap(&mut self) {
        let (world, end) = (self.world, truth().after(self.fault.lasts));
        while world.is_chaos() && truth() < end {
            let timeout = world.config.limits.election_timeout;
            let [away, back] = [(); 2].map(|()| timeout * self.rng.between(50, 150) as u32 / 100);
            self.cut(Shape::Isolate(Direction::Both), away).await;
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
