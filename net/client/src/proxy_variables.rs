//! Chooses the HTTP proxy for an endpoint from `HTTPS_PROXY` and `NO_PROXY`, as gRPC for Go does.
//!
//! The archive's client reads the same variables by other rules, those of S3's tools. Laws:
//!  1. `HTTPS_PROXY` applies to endpoints with and without TLS. A variable in upper case takes
//!     precedence over the one in lower case.
//!  2. The connection to the proxy has no TLS, whatever its scheme. Its default port is 443.
//!  3. `localhost` and loopback addresses are reached directly.
//!  4. No message contains a variable's value, which can hold a password.
//!
//! Worked example: with `HTTPS_PROXY=proxy:3128` and `NO_PROXY=.internal,10.0.0.0/8`, the endpoint
//! `a.example.com:2379` is reached through the proxy, and `a.internal:2379` is not.

use crate::http_proxy::{Proxy, in_network, ip, is_loopback};

/// The proxy to use for `address` (`host:port`), if any. `variable` looks up an environment variable.
pub(crate) fn proxy_for(
    address: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Proxy>, String> {
    let first = |names: [&'static str; 2]| {
        let value = |name| variable(name).filter(|value| !value.is_empty());
        names.into_iter().find_map(|name| Some((name, value(name)?)))
    };
    let Some((name, value)) = first(["HTTPS_PROXY", "https_proxy"]) else { return Ok(None) };
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let host = ip(host).map_or_else(|| host.to_lowercase(), |ip| ip.to_canonical().to_string());
    let exceptions = first(["NO_PROXY", "no_proxy"]).unwrap_or_default().1.to_lowercase();
    if is_loopback(&host) || exceptions.split(',').any(|one| covers(one.trim(), &host, port)) {
        return Ok(None);
    }
    parse(&value).map(Some).map_err(|why| format!("{name} {why}"))
}

#[cfg(not(feature = "http-proxy"))]
fn parse(_: &str) -> Result<Proxy, &'static str> {
    Err("needs the feature `http-proxy`, which this build lacks")
}

#[cfg(feature = "http-proxy")]
fn parse(value: &str) -> Result<Proxy, &'static str> {
    let rest = value.split_once("://").map_or(value, |(_, rest)| rest);
    // A path is ignored. A slash before an `@` is part of a password, and `Proxy::at` refuses it.
    let place = rest.split_once('/').filter(|(_, path)| !path.contains('@'));
    let place = place.map_or(rest, |(place, _)| place);
    // `https` only selects the default port 443. The connection to the proxy has no TLS (law 2).
    let proxy = url::Url::parse(&format!("https://{place}")).ok().and_then(|url| Proxy::at(&url));
    let refusal = "is ignored: write it as http://host:port or http://user:password@host:port";
    Ok(Proxy { is_secure: false, ..proxy.ok_or(refusal)? })
}

/// Whether an item of `NO_PROXY` covers a server. An item is `*`, a network, an address or a domain. The
/// last two may have a port. A domain that begins with `.` or `*.` covers only its subdomains.
fn covers(exception: &str, host: &str, port: &str) -> bool {
    if exception == "*" {
        return true;
    }
    if let Some((network, bits)) = exception.split_once('/') {
        return in_network(host, network, bits);
    }
    let name = exception.strip_suffix(&format!(":{port}")).filter(|_| ip(exception).is_none());
    let name = name.unwrap_or(exception);
    if let Some(host) = ip(host) {
        return ip(name).is_some_and(|name| name.to_canonical() == host);
    }
    match name.strip_prefix("*.").or(name.strip_prefix('.')) {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None => !name.is_empty() && (host == name || host.ends_with(&format!(".{name}"))),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;

    use super::*;

    fn chosen(variables: &[(&str, &str)], address: &str) -> Result<Option<String>, String> {
        let found = |name: &str| variables.iter().find(|one| one.0 == name);
        let proxy = proxy_for(address, |name| found(name).map(|one| one.1.to_owned()))?;
        Ok(proxy.map(|proxy| proxy.address))
    }

    /// The expected proxies are those to which etcdctl 3.7.1 has connected.
    #[test]
    fn the_variables_are_read_as_by_etcdctl() {
        for (variables, expected) in [
            (&[("https_proxy", "p:1")][..], Some("p:1")),
            (&[("HTTP_PROXY", "p:1"), ("ALL_PROXY", "p:1")], None),
            (&[("HTTPS_PROXY", "p:1"), ("https_proxy", "p:2")], Some("p:1")),
            (&[("HTTPS_PROXY", ""), ("https_proxy", "p:2")], Some("p:2")),
            (&[("HTTPS_PROXY", "http://p")], Some("p:443")),
            (&[("HTTPS_PROXY", "https://p:1")], Some("p:1")),
            (&[("HTTPS_PROXY", "socks5://p:1")], Some("p:1")),
            (&[("HTTPS_PROXY", "http://p:1/x")], Some("p:1")),
            (&[("HTTPS_PROXY", "ann:pw@p:1")], Some("p:1")),
            (&[("HTTPS_PROXY", "p:1"), ("NO_PROXY", "x"), ("no_proxy", "*")], Some("p:1")),
            (&[("HTTPS_PROXY", "p:1"), ("no_proxy", "*")], None),
        ] {
            let expected = Ok(expected.map(str::to_owned));
            assert_eq!(chosen(variables, "a.test:2379"), expected, "{variables:?}");
        }
    }

    /// The expected results are those of etcdctl 3.7.1.
    #[test]
    fn no_proxy_exceptions_match_as_in_etcdctl() {
        for (exceptions, host, is_direct) in [
            ("", "localhost", true),
            ("", "127.0.0.2", true),
            ("", "[::1]", true),
            ("", "[::ffff:127.0.0.1]", true),
            ("", "0.0.0.0", false),
            ("x, A.Test ", "a.test", true),
            ("x a.test", "a.test", false),
            ("a.test", "A.TEST", true),
            ("a.test", "b.a.test", true),
            ("a.test", "ba.test", false),
            (".a.test", "a.test", false),
            (".a.test", "b.a.test", true),
            ("*.a.test", "a.test", false),
            ("*.a.test", "b.a.test", true),
            ("*a.test", "ba.test", false),
            ("a.test:2379", "a.test", true),
            ("a.test:1", "a.test", false),
            ("*:2379", "a.test", false),
            (":2379", "a.test", false),
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/8", "[::ffff:10.1.2.3]", true),
            ("10.0.0.0/16", "10.1.2.3", false),
            ("10.1.2.3/33", "10.1.2.3", false),
            ("10.1.2.3:2379", "10.1.2.3", true),
            ("10.1.2.3:1", "10.1.2.3", false),
            ("2.3", "10.1.2.3", false),
            ("10.*", "10.1.2.3", false),
            ("fd00::/8", "[fd12::1]", true),
            ("fd12:0::1", "[fd12::1]", true),
            ("[fd12::1]:2379", "[fd12::1]", true),
        ] {
            let variables = [("HTTPS_PROXY", "p:1"), ("NO_PROXY", exceptions)];
            let proxy = chosen(&variables, &format!("{host}:2379"));
            assert_eq!(proxy.map(|proxy| proxy.is_none()), Ok(is_direct), "{exceptions} {host}");
        }
    }

    #[test]
    fn no_part_of_a_password_is_shown_or_taken_for_the_host() {
        let pieces =
            [":", "/", "://", "@", "#", "?", "%", "[", "]", "\\", "*.", ",", "7", "é", " "];
        let mut rng = Rng::new(1);
        for _ in 0..20_000 {
            let mut piece = || pieces[rng.below(pieces.len() as u64) as usize];
            let noise = [piece(), piece(), piece(), piece()].concat();
            let value = format!("http://ann:{}secret{}@p:1", piece(), piece());
            match chosen(&[("HTTPS_PROXY", &value), ("NO_PROXY", &noise)], "a.test:1") {
                Ok(proxy) => assert!(proxy.is_none_or(|proxy| proxy == "p:1"), "{value}"),
                Err(why) => assert!(!why.contains("secret"), "{why}"),
            }
            drop(chosen(&[("HTTPS_PROXY", &noise), ("NO_PROXY", &noise)], &noise));
        }
    }
}
