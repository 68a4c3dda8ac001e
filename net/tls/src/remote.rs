//! Checks whether a member's certificate is valid for the address that the member connects from, by
//! etcd's rules.
//!
//! A certificate without names is valid for any address. One with only addresses is valid for
//! these. One with host names is also valid for an address if a host name resolves to it, or if the
//! address resolves to one of the host names.
//!
//! The signatures are checked before. A check can wait for name servers, so it must not run on the
//! driver's thread.
//!
//! Worked example: a certificate for `*.etcd.svc.cluster.local` is accepted from a pod whose
//! address resolves to `m1.etcd.svc.cluster.local`.

use std::net::{IpAddr, ToSocketAddrs};

use crate::names::Names;

/// Resolves host names to addresses and addresses to host names.
pub trait Resolver {
    /// The names of an address.
    fn names_of(&self, address: IpAddr) -> Vec<String>;

    /// The addresses of a name.
    fn addresses_of(&self, name: &str) -> Vec<IpAddr>;
}

/// The system's hosts file and name servers.
pub struct System;

impl Resolver for System {
    fn names_of(&self, address: IpAddr) -> Vec<String> {
        dns_lookup::lookup_addr(&address).into_iter().collect()
    }

    fn addresses_of(&self, name: &str) -> Vec<IpAddr> {
        let found = (name, 0).to_socket_addrs().into_iter().flatten();
        found.map(|place| place.ip()).collect()
    }
}

/// Checks a certificate's names.
///
/// # Errors
/// etcd's message, if the certificate is not valid for the address.
pub fn check(names: &Names, address: IpAddr, resolver: &impl Resolver) -> Result<(), String> {
    let Names { hosts, addresses, .. } = names;
    if addresses.contains(&address) || (addresses.is_empty() && hosts.is_empty()) {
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
    Err(format!("tls: \"{address}\" does not match any of DNSNames [{}]", hosts.join(" ")))
}

/// Whether `name` is the certificate's `host`. In this check, unlike elsewhere, `*` stands for any
/// number of labels.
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

    /// 10.0.0.1 is `m1.example.`; `m2.example` is 10.0.0.2.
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
    fn a_certificate_is_for_where_it_comes_from() {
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
    fn refusals_are_etcd_s_sentences() {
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
