//! Checks whether a member's certificate is valid for the address that the member connects from, by
//! etcd's rules.
//!
//! A certificate without names is valid for any address. A certificate with only IP addresses is
//! valid for those. A certificate with host names is also valid for an address if a host name
//! resolves to the address, or if the address resolves to one of the host names.
//!
//! The signatures are checked before. A check can wait for name servers, so it must not run on the
//! driver's thread.
//!
//! Without the feature `dns`, a reverse lookup returns only the first name of an address. So the
//! check accepts fewer certificates, and never more.
//!
//! Worked example: a certificate for `*.etcd.svc.cluster.local` is accepted from a pod whose
//! address resolves to `m1.etcd.svc.cluster.local`.

use std::net::{IpAddr, ToSocketAddrs};

#[cfg(feature = "dns")]
use domain::resolv::{StubResolver, stub::conf::ResolvConf};

use crate::names::Names;

const ONLY_FIRST_NAME: &str =
    "; without the feature `dns`, only the first PTR record of an address counts";

pub(crate) trait Resolver {
    fn names_of(&self, address: IpAddr) -> Vec<String>;

    fn addresses_of(&self, name: &str) -> Vec<IpAddr>;
}

/// The system's hosts file and name servers.
pub(crate) struct System;

impl Resolver for System {
    fn names_of(&self, address: IpAddr) -> Vec<String> {
        // The C library returns only the first name. If it has none, the system knows no name for
        // the address.
        let Ok(first) = dns_lookup::lookup_addr(&address) else { return Vec::new() };
        let hosts = std::fs::read("/etc/hosts").unwrap_or_default();
        let mut names = names_in_hosts(&String::from_utf8_lossy(&hosts), address);
        #[cfg(feature = "dns")]
        if names.is_empty() {
            names = names_in_dns(ResolvConf::default(), address).unwrap_or_default();
        }
        names.push(first);
        names
    }

    fn addresses_of(&self, name: &str) -> Vec<IpAddr> {
        let found = (name, 0).to_socket_addrs().into_iter().flatten();
        found.map(|place| place.ip()).collect()
    }
}

/// All names of an address in a hosts file.
fn names_in_hosts(hosts: &str, address: IpAddr) -> Vec<String> {
    let lines = hosts.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        (words.next()?.parse::<IpAddr>().ok()?.to_canonical() == address).then_some(words)
    });
    lines.flatten().map(str::to_owned).collect()
}

/// The names in all PTR records of an address. A pod has one for each service that selects it.
#[cfg(feature = "dns")]
fn names_in_dns(servers: ResolvConf, address: IpAddr) -> Option<Vec<String>> {
    /// The time limit for the PTR lookup.
    const PATIENCE: std::time::Duration = std::time::Duration::from_secs(5);

    let ask = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        runtime.block_on(async {
            let resolver = StubResolver::from_conf(servers);
            let found = tokio::time::timeout(PATIENCE, resolver.lookup_addr(address)).await;
            Some(found.ok()?.ok()?.iter().map(|name| name.to_string()).collect())
        })
    };
    // Uses a new thread, because the caller may be in a tokio runtime, and runtimes cannot nest.
    std::thread::scope(|scope| {
        std::thread::Builder::new().spawn_scoped(scope, ask).ok()?.join().ok()?
    })
}

/// Checks that a certificate's names cover `address`.
///
/// # Errors
/// etcd's message, if the certificate is not valid for the address.
pub(crate) fn check(
    names: &Names,
    address: IpAddr,
    resolver: &impl Resolver,
) -> Result<(), String> {
    let Names { hosts, addresses, .. } = names;
    let is_listed = addresses.iter().any(|own| own.to_canonical() == address);
    if is_listed || (addresses.is_empty() && hosts.is_empty()) {
        return Ok(());
    }
    if hosts.is_empty() {
        let valid: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let valid = valid.join(", ");
        return Err(format!("x509: certificate is valid for {valid}, not {address}"));
    }
    let own = resolver.names_of(address);
    let is_named = own.iter().any(|own| hosts.iter().any(|host| is_below(own, host)));
    let plain = hosts.iter().filter(|host| !host.starts_with("*."));
    if is_named || plain.into_iter().any(|host| resolver.addresses_of(host).contains(&address)) {
        return Ok(());
    }
    let hosts: Vec<String> = hosts.iter().map(|host| format!("{host:?}")).collect();
    let note = if cfg!(feature = "dns") { "" } else { ONLY_FIRST_NAME };
    Err(format!("tls: \"{address}\" does not match any of DNSNames [{}]{note}", hosts.join(" ")))
}

/// Whether `name` matches the certificate's `host`. In this check, unlike elsewhere, `*` stands for
/// any number of labels.
fn is_below(name: &str, host: &str) -> bool {
    let name = name.trim_end_matches('.');
    match host.strip_prefix('*') {
        Some(domain) if domain.starts_with('.') => name.ends_with(domain),
        _ => name == host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fake resolver: 10.0.0.1 has the name `m1.example.`, and `m2.example` has 10.0.0.2.
    struct Two;

    impl Resolver for Two {
        fn names_of(&self, address: IpAddr) -> Vec<String> {
            let known = address == IpAddr::from([10, 0, 0, 1]);
            known.then(|| "m1.example.".to_owned()).into_iter().collect()
        }

        fn addresses_of(&self, name: &str) -> Vec<IpAddr> {
            let known = name == "m2.example";
            known.then(|| IpAddr::from([10, 0, 0, 2])).into_iter().collect()
        }
    }

    #[test]
    fn a_certificate_must_be_valid_for_the_address_that_it_comes_from() {
        let [one, two, three] = [1, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        for (hosts, addresses, from, fits) in [
            (&[][..], &[][..], three, true),
            (&[], &[one], one, true),
            (&[], &[one], two, false),
            (&["m1.example"], &[], one, true),
            (&["*.example"], &[], one, true),
            (&["*.example"], &[], two, false),
            (&["m2.example"], &[], two, true),
            (&["m2.example"], &[one], two, true),
            (&["m1.example", "m2.example"], &[one], three, false),
            (&["example"], &[], one, false),
        ] {
            let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
            let names = Names { hosts, addresses: addresses.to_vec(), ..Names::default() };
            let checked = check(&names, from, &Two);
            assert_eq!(checked.is_ok(), fits, "{names:?} {from}: {checked:?}");
        }
    }

    #[test]
    fn all_names_of_an_address_in_a_hosts_file_are_found() {
        let hosts =
            "# 10.0.0.1 no\n10.0.0.1\tm1 m1.kv # pod\r\n10.0.0.11 m11\nnonsense\n10.0.0.1 web";
        assert_eq!(names_in_hosts(hosts, [10, 0, 0, 1].into()), ["m1", "m1.kv", "web"]);
    }

    #[cfg(feature = "dns")]
    #[test]
    fn all_names_of_an_address_in_dns_are_found() {
        use domain::base::iana::Rcode;
        use domain::base::{Message, MessageBuilder, Name};
        use domain::rdata::Ptr;
        use domain::resolv::stub::conf::{ServerConf, Transport};

        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port is free");
        let mut servers = ResolvConf::new();
        let place = socket.local_addr().expect("it is bound");
        servers.servers = vec![ServerConf::new(place, Transport::UdpTcp)];
        servers.finalize();
        std::thread::spawn(move || {
            let mut bytes = [0; 1500];
            let (count, asker) = socket.recv_from(&mut bytes).expect("a question arrives");
            let question = Message::from_octets(&bytes[..count]).expect("it is a message");
            let answer = MessageBuilder::new_vec().start_answer(&question, Rcode::NOERROR);
            let mut answer = answer.expect("it has room");
            let owner = question.first_question().expect("it asks").into_qname();
            for name in ["m1.clients", "m1.peers"] {
                let name = Name::vec_from_str(name).expect("it is a name");
                answer.push((owner, 60, Ptr::new(name))).expect("it has room");
            }
            socket.send_to(&answer.finish(), asker).expect("the answer is sent");
        });
        let names = names_in_dns(servers, [10, 0, 0, 1].into()).expect("the server answers");
        assert_eq!(names, ["m1.clients", "m1.peers"]);
    }

    #[cfg(feature = "dns")]
    #[test]
    fn refusals_have_etcds_error_texts() {
        let names = |hosts: &[&str]| Names {
            hosts: hosts.iter().map(ToString::to_string).collect(),
            addresses: vec![IpAddr::from([10, 0, 0, 1])],
            ..Names::default()
        };
        let from = IpAddr::from([10, 0, 0, 9]);
        let error = check(&names(&[]), from, &Two).expect_err("another address");
        assert_eq!(error, "x509: certificate is valid for 10.0.0.1, not 10.0.0.9");
        let error = check(&names(&["a", "b"]), from, &Two).expect_err("another name");
        assert_eq!(error, "tls: \"10.0.0.9\" does not match any of DNSNames [\"a\" \"b\"]");
    }
}
