//! Gives each member a network namespace, and drops or shapes the packets between them.
//!
//! The thread of the round moves into a namespace of its own, which is the router. A veth pair
//! connects it with each member. No namespace has a name or a link to the machine's network. So
//! nothing outside changes, and the kernel removes everything when the round's threads have ended.
//!
//! Worked example: member 2 has the address 10.77.2.2, and reaches the router at 10.77.2.1. A rule
//! of the router discards the packets from 10.77.1.2 to 10.77.2.2.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Command;
use std::time::Duration;

use super::relay::{Relay, Shape};
use super::{Link, kernel, on_own_thread};
use crate::faults::programs::output;

pub(crate) struct Namespaces {
    members: Vec<OwnedFd>,
    cut: BTreeSet<Link>,
}

impl Namespaces {
    /// Makes the namespaces. The calling thread stays in the router's namespace permanently.
    pub(crate) fn enter(members: usize) -> Result<Namespaces, String> {
        new_namespace()?;
        let forwarding = fs::write("/proc/sys/net/ipv4/ip_forward", "1");
        forwarding.map_err(|cause| format!("the router cannot forward packets: {cause}"))?;
        let members = (0..members).map(add_member).collect::<Result<_, _>>()?;
        Ok(Namespaces { members, cut: BTreeSet::new() })
    }

    /// Moves the calling thread into the namespace of a member.
    pub(crate) fn join(&self, at: usize) -> Result<(), String> {
        kernel::enter_network(&self.members[at]).map_err(|cause| format!("setns: {cause}"))
    }

    /// Drops all packets on these links, and on no other link.
    pub(crate) fn cut(&mut self, links: &BTreeSet<Link>) -> Result<(), String> {
        for link @ (from, to) in self.cut.symmetric_difference(links) {
            let verb = if links.contains(link) { "add" } else { "del" };
            ip(&format!("rule {verb} from {} to {} blackhole", address(*from), address(*to)))?;
        }
        self.cut.clone_from(links);
        Ok(())
    }

    /// Sends the packets on these links through a new relay. A router can have only one.
    pub(crate) fn relay(&self, links: &[Link], shape: Shape) -> Result<Relay, String> {
        let relay = start_relay(shape)?;
        ip("route add default dev relay table 7")?;
        for (from, to) in links.iter().filter(|link| !self.cut.contains(link)) {
            ip(&format!("rule add iif member{from} to {} table 7", address(*to)))?;
        }
        Ok(relay)
    }
}

/// Moves the calling thread into a new namespace, in which all packets to and from these ports of 127.0.0.1
/// take half of `round_trip`. Threads and processes that it starts afterwards are there, too. That needs root.
///
/// # Errors
/// The machine has no namespaces, no TUN devices or no `ip`.
pub fn delay_ports(ports: &[u16], round_trip: Duration) -> Result<Relay, String> {
    new_namespace()?;
    let relay = start_relay(Shape { delay: round_trip / 2, ..Shape::default() })?;
    configure("relay/route_localnet", "1")?;
    configure("relay/accept_local", "1")?;
    ip("route add default dev relay src 127.0.0.1 table 7")?;
    // The rule for local addresses comes first at the start, and would deliver all packets at once.
    ip("rule add priority 2 table local")?;
    ip("rule del priority 0")?;
    for (port, end) in ports.iter().flat_map(|port| [(port, "sport"), (port, "dport")]) {
        ip(&format!("rule add priority 1 iif lo ipproto tcp {end} {port} table 7"))?;
    }
    Ok(relay)
}

fn start_relay(shape: Shape) -> Result<Relay, String> {
    let device = kernel::new_tun(c"relay").map_err(|cause| format!("/dev/net/tun: {cause}"))?;
    // The relay returns packets on another device than the one that leads to their source.
    configure("all/rp_filter", "0")?;
    configure("relay/rp_filter", "0")?;
    let relay = Relay::start(device, shape);
    // A burst of one TCP window must fit into the device's queue.
    ip("link set dev relay up txqueuelen 20000")?;
    Ok(relay)
}

fn configure(setting: &str, value: &str) -> Result<(), String> {
    let file = format!("/proc/sys/net/ipv4/conf/{setting}");
    fs::write(&file, value).map_err(|cause| format!("{file}: {cause}"))
}

pub(crate) fn address(at: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, at as u8 + 1, 2)
}

/// Checks that this machine allows all operations that the namespaces need.
pub(in crate::faults) fn probe() -> Result<(), String> {
    on_own_thread(|| Namespaces::enter(2)?.cut(&[(0, 1)].into()))
}

fn add_member(at: usize) -> Result<OwnedFd, String> {
    let (own, router) = (address(at), Ipv4Addr::new(10, 77, at as u8 + 1, 1));
    let namespace = on_own_thread(new_namespace)?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd());
    ip(&format!("link add name member{at} type veth peer name router netns {path}"))?;
    ip(&format!("address add {router}/24 dev member{at}"))?;
    ip(&format!("link set dev member{at} up"))?;
    on_own_thread(|| {
        kernel::enter_network(&namespace).map_err(|cause| format!("setns: {cause}"))?;
        ip(&format!("address add {own}/24 dev router"))?;
        ip("link set dev router up")?;
        ip(&format!("route add default via {router}"))
    })?;
    Ok(namespace)
}

/// Moves the calling thread into a new namespace, and returns the namespace.
fn new_namespace() -> Result<OwnedFd, String> {
    let entered = kernel::enter_new_network().and_then(|()| File::open("/proc/thread-self/ns/net"));
    let namespace = entered.map_err(|cause| format!("a new network namespace: {cause}"))?;
    ip("link set dev lo up")?;
    Ok(namespace.into())
}

fn ip(words: &str) -> Result<(), String> {
    output(Command::new("ip").args(words.split(' '))).map(drop)
}
