//! Runs `holdfast gateway`, which forwards TCP connections to the members of a cluster.
//!
//! The gateway reads only how a connection begins (`tcp/opening.rs`). TLS is between the client and the member.
//!
//! Laws:
//!  1. A connection goes to a member that is up and has the smallest priority. Members of equal
//!     priority get shares by their weights. Without weights, they are chosen round-robin.
//!  2. A member counts as down if a connection to it fails. Every `--retry-delay`, the gateway
//!     tries to connect to it again. If all members are down, each new client causes one more
//!     attempt at each of them.
//!  3. The limit on open files of the process limits the connections that are forwarded at the same
//!     time.
//!
//! Worked example: of the members a, b and c, b is killed. The gateway chooses b for the next
//! client, cannot connect, and uses c instead. b gets no more clients until it is up again.

mod opening;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::store::Fault;
use holdfast_host::discovery::dns::draw;
use holdfast_host::start::supervisor::Signals;
use holdfast_host::start::{announce_readiness, connections_max};
use holdfast_http_api::http::member_pages::bind;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::{UrlParts, resolvable, split_url};
use holdfast_net::runtime::aside::resolve;
use holdfast_net::runtime::socket::{Listener, Socket};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use rand::rngs::StdRng;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::endpoints::{self, Target};
use super::{accept, fault};
use crate::ctl::flags::{Flag, Flags};

/// How long a member may take to accept a connection.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often members that are down are tried if `--retry-delay` is 0, as in etcd.
const RETRY_DEFAULT: Duration = Duration::from_secs(300);

/// The size of the buffer for each direction of a connection.
const BUFFER: usize = 32 << 10;

/// The flags of `etcd gateway start`.
pub(crate) const FLAGS: &[Flag] = &[
    Flag::text("listen-addr", "127.0.0.1:23790", "Address to listen on."),
    Flag::list("endpoints", "127.0.0.1:2379", "Members to connect to, comma-separated."),
    Flag::text("discovery-srv", "", "Domain whose SRV records name the members."),
    Flag::text("discovery-srv-name", "", "Suffix of the service's name in these records."),
    Flag::switch("insecure-discovery", "Use records of members without TLS, too."),
    Flag::text(
        "trusted-ca-file",
        "",
        "Certificates that those of discovered members must be signed by: PEM.",
    ),
    Flag::span("retry-delay", "1m", "How often to try members that are down; 0 means 5m."),
];

struct Member {
    address: String,
    priority: u16,
    weight: u16,
    is_down: Cell<bool>,
}

struct Gateway {
    runtime: TokioRuntime,
    members: Vec<Member>,
    rng: RefCell<StdRng>,
    turn: Cell<usize>,
}

/// Forwards connections until a signal comes.
///
/// # Errors
/// The flags name no member, or the gateway cannot listen on its address.
pub(crate) async fn run(flags: &Flags, mut signals: Signals) -> Result<i32, Fault> {
    let started = tokio::select! {
        biased;
        signal = signals.next() => return Ok(signal),
        started = start(flags) => started?,
    };
    let (gateway, listener) = started;
    // Each forwarded connection needs two open files.
    let places = (connections_max() / 2).max(1);
    let forward =
        |client, place| drop(tokio::task::spawn_local(gateway.clone().forward(client, place)));
    Ok(accept(listener, places, &mut signals, forward).await)
}

async fn start(flags: &Flags) -> Result<(Rc<Gateway>, Listener), Fault> {
    let checks = !flags.text("discovery-srv").is_empty() && !flags.switch("insecure-discovery");
    if !checks && !flags.text("trusted-ca-file").is_empty() {
        let why = "a gateway checks no client, and checks members only with --discovery-srv and \
                   without --insecure-discovery: remove the flag";
        return Err(fault("cannot use a flag", "--trusted-ca-file", why));
    }
    let targets = endpoints::of(flags, "trusted-ca-file").await?;
    let is_file = |url: &str| url.starts_with("unix:") || url.starts_with("unixs:");
    if let Some(target) = targets.iter().find(|target| is_file(&target.url)) {
        let why = "a gateway connects to host:port, not to unix sockets";
        return Err(fault("cannot use the endpoints", &target.url, why));
    }
    let address = &resolvable(flags.text("listen-addr"), "0.0.0.0");
    let members: Vec<Member> = targets.into_iter().map(Member::from).collect();
    refuse_itself(address, &members).await?;
    let runtime = TokioRuntime::new();
    let listener = bind(runtime, address, "--listen-addr").await?;
    let rng = RefCell::new(rand::make_rng());
    let gateway = Rc::new(Gateway { runtime, members, rng, turn: Cell::new(0) });
    let addresses = gateway.members.iter().map(|member| member.address.as_str());
    let addresses: Vec<&str> = addresses.collect();
    info!(address, endpoints = addresses.join(","), "ready to proxy client requests");
    announce_readiness("gateway");
    let retry = Some(flags.span("retry-delay")).filter(|delay| !delay.is_zero());
    tokio::task::spawn_local(gateway.clone().monitor(retry.unwrap_or(RETRY_DEFAULT)));
    Ok((gateway, listener))
}

/// Refuses a member with the gateway's own address. The gateway would connect to itself without
/// end.
async fn refuse_itself(address: &str, members: &[Member]) -> Result<(), Fault> {
    let hosts = async |address: &str, flag: &str| {
        let found = resolve(address).await;
        let found = found.map_err(|error| fault("cannot resolve an address", flag, error))?;
        Ok::<_, Fault>(found.iter().map(|place| place.ip()).collect::<BTreeSet<IpAddr>>())
    };
    let port = |address: &str| address.rsplit_once(':').map(|(_, port)| port.to_owned());
    let own = hosts(address, &format!("--listen-addr {address}")).await?;
    for member in members {
        let there = hosts(&member.address, &format!("--endpoints {}", member.address)).await?;
        if port(&member.address) == port(address) && !own.is_disjoint(&there) {
            return Err(fault(
                "cannot use the endpoints",
                &member.address,
                format!(
                    "SRV or endpoint should not resolve to the gateway listen addr ({address})"
                ),
            ));
        }
    }
    Ok(())
}

impl From<Target> for Member {
    fn from(target: Target) -> Member {
        let record = target.record.as_ref();
        Member {
            address: address_of(&target.url),
            priority: record.map_or(0, |record| record.priority),
            weight: record.map_or(0, |record| record.weight),
            is_down: Cell::new(false),
        }
    }
}

/// `host:port` of an endpoint. The default port is etcd's.
fn address_of(url: &str) -> String {
    let UrlParts { host, port, .. } = split_url(url);
    let address = match port.unwrap_or("2379") {
        port if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) => {
            format!("{host}:{port}")
        }
        rest => format!("{host}:{rest}:2379"),
    };
    resolvable(&address, "localhost")
}

impl Gateway {
    async fn forward(self: Rc<Gateway>, mut client: Socket, place: OwnedSemaphorePermit) {
        if let Some(chosen) = self.connect().await
            && let Ok(mut member) = self.open(&mut client, chosen).await
        {
            // Either side may close its connection at any time. The other connection is then
            // closed, too.
            let _ = copy_bidirectional_with_sizes(&mut client, &mut member, BUFFER, BUFFER).await;
        }
        drop(place);
    }

    async fn connect(&self) -> Option<(&Member, Socket)> {
        while let Some(member) = self.choose() {
            match self.dial(member).await {
                Ok(stream) => return Some((member, stream)),
                Err(error) => {
                    member.is_down.set(true);
                    warn!(address = member.address, error, "deactivated endpoint");
                }
            }
        }
        // All members count as down, so each gets one more attempt (law 2).
        for member in &self.members {
            match self.dial(member).await {
                Ok(stream) => {
                    member.rise();
                    return Some((member, stream));
                }
                Err(error) => debug!(address = member.address, error, "endpoint is still down"),
            }
        }
        None
    }

    async fn dial(&self, member: &Member) -> Result<Socket, String> {
        match timeout(PATIENCE, self.runtime.connect(&member.address)).await {
            Ok(connected) => connected.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no answer in {PATIENCE:?}")),
        }
    }

    /// Chooses a member that is up, by priority and then by weight (law 1).
    fn choose(&self) -> Option<&Member> {
        let up = || self.members.iter().filter(|member| !member.is_down.get());
        let class = up().map(|member| member.priority).min()?;
        let mut equal: Vec<&Member> = up().filter(|member| member.priority == class).collect();
        if equal.iter().all(|member| member.weight == 0) {
            let turn = self.turn.get();
            self.turn.set(turn.wrapping_add(1));
            return Some(equal[turn % equal.len()]);
        }
        // Members without a weight come first, so that they get a small share, too (RFC 2782).
        equal.sort_by_key(|member| member.weight);
        let weights = equal.iter().map(|member| member.weight);
        Some(equal[draw(weights, &mut self.rng.borrow_mut())])
    }

    async fn monitor(self: Rc<Gateway>, every: Duration) {
        loop {
            sleep(every).await;
            for member in self.members.iter().filter(|member| member.is_down.get()) {
                match self.dial(member).await {
                    Ok(_) => member.rise(),
                    Err(error) => warn!(
                        address = member.address,
                        error, "failed to activate endpoint (stay inactive for another interval)"
                    ),
                }
            }
        }
    }
}

impl Member {
    fn rise(&self) {
        if self.is_down.replace(false) {
            info!(address = self.address, "activated");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn gateway(members: &[(u16, u16)]) -> Gateway {
        let members = members.iter().enumerate().map(|(at, (priority, weight))| Member {
            address: at.to_string(),
            priority: *priority,
            weight: *weight,
            is_down: Cell::new(false),
        });
        Gateway {
            runtime: TokioRuntime::new(),
            members: members.collect(),
            rng: RefCell::new(rand::SeedableRng::seed_from_u64(3)),
            turn: Cell::new(0),
        }
    }

    fn chosen(gateway: &Gateway, times: usize) -> Vec<usize> {
        let mut counts = vec![0; gateway.members.len()];
        for _ in 0..times {
            let member = gateway.choose().expect("one is up");
            counts[member.address.parse::<usize>().expect("a number")] += 1;
        }
        counts
    }

    #[test]
    fn members_are_chosen_by_priority_and_then_round_robin_or_by_weight() {
        let equal = gateway(&[(0, 0), (0, 0), (1, 0)]);
        assert_eq!(chosen(&equal, 10), [5, 5, 0]);
        equal.members[0].is_down.set(true);
        assert_eq!(chosen(&equal, 4), [0, 4, 0]);
        equal.members[1].is_down.set(true);
        assert_eq!(chosen(&equal, 4), [0, 0, 4], "the next priority is for when no other is up");
        equal.members[2].is_down.set(true);
        assert!(equal.choose().is_none());
        let weighted = chosen(&gateway(&[(1, 300), (1, 100), (1, 0)]), 4000);
        assert!((2850..3150).contains(&weighted[0]), "{weighted:?}");
        assert!((1..60).contains(&weighted[2]), "{weighted:?}");
    }

    #[test]
    fn an_endpoint_is_reduced_to_host_and_port() {
        for (url, address) in [
            ("http://a:1", "a:1"),
            ("https://a.test:2379/", "a.test:2379"),
            ("10.0.0.1", "10.0.0.1:2379"),
            ("[::1]", "[::1]:2379"),
            ("[::1]:5", "[::1]:5"),
        ] {
            assert_eq!(address_of(url), address, "{url}");
        }
    }
}
