//! Looks up SRV records, which name the hosts that offer a service for a domain.
//!
//! The system's resolver finds the addresses of these hosts.
//!
//! Laws:
//!  1. Names are completed as in the C library, by `search` and `ndots` of `/etc/resolv.conf`.
//!  2. Records are sorted by priority. Records of equal priority have a random order, in which
//!     those with a greater weight come first more often.
//!  3. A lookup always ends: each name gets at most [`ATTEMPTS_MAX`] attempts, with the time limit
//!     of `/etc/resolv.conf` for each.
//!
//! Worked example: `services("etcd-server", "example.com")` asks for
//! `_etcd-server._tcp.example.com`.

use std::io;
use std::net::SocketAddr;
use std::str::FromStr;

use domain::base::iana::Rcode;
use domain::base::name::FlattenInto;
use domain::base::{Name, Rtype};
use domain::rdata::Srv;
use domain::resolv::StubResolver;
use domain::resolv::stub::Answer;
use domain::resolv::stub::conf::{ResolvConf, ServerConf, Transport};
use futures_util::future::BoxFuture;
use holdfast_core::store::{Cause, FaultKind};
use rand::RngExt;
use rand::rngs::StdRng;

use super::wrong;

/// The environment variable with the address of a name server, such as `127.0.0.1:5353`, that
/// replaces the system's.
pub const NAME_SERVER: &str = "HOLDFAST_NAME_SERVER";

const ATTEMPTS_MAX: usize = 5;

type HostName = Name<Vec<u8>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    /// The host's name, without a dot at its end.
    pub host: String,
    pub port: u16,
    /// Hosts with a smaller priority are used first.
    pub priority: u16,
    /// The host's share among hosts of the same priority.
    pub weight: u16,
}

impl SrvRecord {
    /// `host:port`
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

#[derive(Debug)]
pub struct Resolver {
    stub: StubResolver,
}

impl Resolver {
    /// Asks the name server in [`NAME_SERVER`], or those of `/etc/resolv.conf` if the variable is
    /// not set.
    ///
    /// # Errors
    /// The variable holds no valid address.
    pub fn of_process() -> Result<Resolver, Cause> {
        match std::env::var_os(NAME_SERVER) {
            Some(given) if !given.is_empty() => {
                let given = given.to_string_lossy();
                let server = given.parse().map_err(|_| {
                    wrong(format!(
                        "{NAME_SERVER}={given}: use an address with a port, such as 10.0.0.2:53"
                    ))
                })?;
                Ok(Resolver::at(server))
            }
            _ => Ok(Resolver { stub: StubResolver::from_conf(ResolvConf::default()) }),
        }
    }

    pub fn at(server: SocketAddr) -> Resolver {
        let mut conf = ResolvConf::new();
        conf.servers = vec![ServerConf::new(server, Transport::UdpTcp)];
        conf.finalize();
        Resolver { stub: StubResolver::from_conf(conf) }
    }

    /// The hosts that offer `service` over TCP for `domain`; at least one.
    ///
    /// # Errors
    /// There is no such record, no name server answers, or the domain is no valid name.
    pub async fn services(&self, service: &str, domain: &str) -> Result<Vec<SrvRecord>, Cause> {
        let name = format!("_{service}._tcp.{domain}");
        let failed = |why: Cause| why.under(format!("SRV records of {name}"));
        let mut last = wrong("there are none");
        for candidate in self.candidates(&name).map_err(failed)? {
            match self.ask(&candidate).await.and_then(|answer| records(&answer)) {
                Ok(found) if found.is_empty() => {}
                Ok(mut found) => {
                    order(&mut found, &mut rand::make_rng());
                    return Ok(found);
                }
                Err(why) => last = why,
            }
        }
        Err(failed(last))
    }

    /// The full names to try for `name`, by `search` and `ndots` of `/etc/resolv.conf` (law 1).
    fn candidates(&self, name: &str) -> Result<Vec<HostName>, Cause> {
        let options = self.stub.options();
        let suffixes = options.search.as_slice().iter().map(ToString::to_string);
        completed(name, options.ndots, suffixes)
            .iter()
            .map(|name| {
                HostName::from_str(name).map_err(|why| wrong(format!("{name} is no name: {why}")))
            })
            .collect()
    }

    /// Asks for the SRV records of a name. Asks again if no server answers, since a packet may be
    /// lost.
    fn ask<'a>(&'a self, name: &'a HostName) -> BoxFuture<'a, Result<Answer, Cause>> {
        Box::pin(async move {
            let attempts = self.stub.options().attempts.clamp(1, ATTEMPTS_MAX);
            let mut failure = io::Error::from(io::ErrorKind::TimedOut);
            for _ in 0..attempts {
                match self.stub.query((name, Rtype::SRV)).await {
                    Ok(answer) => return Ok(answer),
                    Err(error) => failure = error,
                }
            }
            Err(FaultKind::Connection.because(format!("no name server answers: {failure}")))
        })
    }
}

/// The full names to try for `name`, in this order. A name that ends with a dot is already full.
fn completed(name: &str, dots: usize, search: impl Iterator<Item = String>) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.to_owned()];
    }
    let suffixes = search.filter(|suffix| !matches!(suffix.as_str(), "" | "."));
    let mut names: Vec<String> = suffixes.map(|suffix| format!("{name}.{suffix}")).collect();
    let itself = if name.matches('.').count() >= dots { 0 } else { names.len() };
    names.insert(itself, name.to_owned());
    names
}

/// The records in an answer; none if the name does not exist.
fn records(answer: &Answer) -> Result<Vec<SrvRecord>, Cause> {
    match answer.header().rcode() {
        Rcode::NOERROR => {}
        Rcode::NXDOMAIN => return Ok(Vec::new()),
        code => return Err(FaultKind::Protocol.because(format!("the name server answers {code}"))),
    }
    let broken =
        |error| FaultKind::Protocol.because(format!("the name server's answer is broken: {error}"));
    let mut found = Vec::new();
    for record in answer.answer().map_err(broken)?.limit_to_in::<Srv<_>>() {
        let record = record.map_err(broken)?;
        let service = record.data();
        let target: HostName = service.target().clone().flatten_into();
        // The host `.` means that the domain does not offer the service.
        if !target.is_root() {
            let (port, priority, weight) = (service.port(), service.priority(), service.weight());
            found.push(SrvRecord { host: target.to_string(), port, priority, weight });
        }
    }
    Ok(found)
}

/// Sorts hosts by priority, and then randomly by weight, as in RFC 2782 (law 2).
fn order(services: &mut [SrvRecord], rng: &mut StdRng) {
    services.sort_by_key(|service| (service.priority, service.weight));
    for at in 0..services.len() {
        let class = services[at].priority;
        let equal = services[at..].iter().take_while(|service| service.priority == class);
        let chosen = draw(equal.map(|service| service.weight), rng);
        // The other hosts keep their order, in which those without a weight come first.
        services[at..=at + chosen].rotate_right(1);
    }
}

/// The position of one of the weights, drawn in proportion to them as in RFC 2782.
pub fn draw(weights: impl Iterator<Item = u16> + Clone, rng: &mut StdRng) -> usize {
    let mut drawn = rng.random_range(0..=weights.clone().map(u64::from).sum::<u64>());
    let chosen = weights.map(u64::from).position(|weight| {
        let is_reached = drawn <= weight;
        drawn = drawn.saturating_sub(weight);
        is_reached
    });
    chosen.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(priority: u16, weight: u16, port: u16) -> SrvRecord {
        SrvRecord { host: "h".to_owned(), port, priority, weight }
    }

    #[test]
    fn names_are_completed_as_the_c_library_does_it() {
        let search = || ["a.test", "."].map(str::to_owned).into_iter();
        assert_eq!(completed("_x._tcp.b", 1, search()), ["_x._tcp.b", "_x._tcp.b.a.test"]);
        assert_eq!(completed("_x._tcp.b", 5, search()), ["_x._tcp.b.a.test", "_x._tcp.b"]);
        assert_eq!(completed("_x._tcp.b.", 5, search()), ["_x._tcp.b."]);
    }

    #[test]
    fn records_are_ordered_by_priority_and_then_randomly_by_weight() {
        let (mut rng, mut first) = (rand::SeedableRng::seed_from_u64(7), [0; 4]);
        for _ in 0..4000 {
            let mut found =
                vec![service(2, 9, 0), service(1, 30, 1), service(1, 10, 2), service(1, 0, 3)];
            order(&mut found, &mut rng);
            first[usize::from(found[0].port)] += 1;
            let mut ports: Vec<u16> = found.iter().map(|service| service.port).collect();
            assert_eq!(ports.pop(), Some(0), "another priority comes last");
            ports.sort_unstable();
            assert_eq!(ports, [1, 2, 3], "none is lost");
        }
        assert_eq!(first[0], 0);
        assert!((2700..3200).contains(&first[1]) && (850..1150).contains(&first[2]), "{first:?}");
        assert!((1..300).contains(&first[3]), "without a weight it is seldom first: {first:?}");
    }
}
