//! Parses the URLs on which members listen, and at which others reach them.
//!
//! The forms are `http://host:port`, `https://host:port`, and sockets of this machine:
//! `unix:///run/etcd.sock`, and `unixs://` with TLS. A member id is derived from this text, so it
//! is kept as given, except that the scheme becomes lower case. Go's URLs have further forms, which
//! etcd accepts: a user, a query and a fragment are left out, an empty port is 0, and `unix:/path`
//! is `unix:///path`.
//!
//! Worked example: ` http://[::1]:2380 ` has the host `::1`, the port 2380, and the address
//! `[::1]:2380` to listen on.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use holdfast_net::runtime::address::{
    UrlParts, address_of, is_secure, preferred_address, split_url,
};

/// A checked URL. Ordered as text, which is etcd's order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberUrl {
    text: String,
    port: u16,
}

impl MemberUrl {
    /// Checks one URL.
    ///
    /// # Errors
    /// What is wrong, with the URL.
    pub fn parse(text: &str) -> Result<MemberUrl, String> {
        let text = text.trim();
        let (scheme, file) = text.split_once(':').unwrap_or_default();
        if let scheme @ ("unix" | "unixs") = scheme.to_ascii_lowercase().as_str() {
            return match file.strip_prefix("//").unwrap_or(file) {
                "" => Err(format!("URL has no path of a socket after its scheme: {text}")),
                file => Ok(MemberUrl { text: format!("{scheme}://{file}"), port: 0 }),
            };
        }
        let UrlParts { scheme, host, port, path } = split_url(text);
        if scheme != "http" && scheme != "https" {
            return Err(format!("URL scheme must be http, https, unix, or unixs: {text}"));
        }
        let digits = if port == Some("") { "0" } else { port.unwrap_or_default() };
        let fits = is_host(host) && digits.bytes().all(|byte| byte.is_ascii_digit());
        let Some(port) = digits.parse().ok().filter(|_| fits) else {
            return Err(format!("URL address does not have the form \"host:port\": {text}"));
        };
        if !path.is_empty() {
            return Err(format!("URL must not contain a path: {text}"));
        }
        Ok(MemberUrl { text: format!("{scheme}://{host}:{digits}"), port })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// `host:port`, or `//` and the path of a socket's file, to listen on or connect to.
    pub fn address(&self) -> &str {
        address_of(&self.text)
    }

    pub fn is_unix(&self) -> bool {
        self.text.starts_with("unix")
    }

    pub fn is_secure(&self) -> bool {
        is_secure(&self.text)
    }

    /// The host, without the brackets of an IPv6 address; empty for `http://:2379`. For a Unix
    /// socket, the path of its file.
    pub fn host(&self) -> &str {
        let address = self.text.split_once("://").map_or(&*self.text, |(_, address)| address);
        if self.is_unix() {
            return address;
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    /// The port; 0 for a socket's file.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether the member may listen here: the host is an IP address, `localhost` or a socket path.
    pub(crate) fn is_bindable(&self) -> bool {
        self.is_unix() || self.host() == "localhost" || self.host().parse::<IpAddr>().is_ok()
    }

    /// Whether only this machine can reach the URL.
    pub fn is_loopback(&self) -> bool {
        self.is_unix()
            || self.host() == "localhost"
            || self.host().parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Whether both URLs lead to the same address. Host names are compared as text.
    pub(crate) fn is_same_place(&self, other: &MemberUrl) -> bool {
        fn place(url: &MemberUrl) -> (bool, &str) {
            let host = if url.host() == "localhost" { "127.0.0.1" } else { url.host() };
            (url.is_unix(), host)
        }
        (self.is_secure(), self.port, place(self)) == (other.is_secure(), other.port, place(other))
    }
}

/// Whether two lists of URLs lead to the same addresses with the same schemes. If their texts
/// differ, host names are resolved, as in etcd.
pub fn are_same_places<'a>(
    left: impl IntoIterator<Item = &'a str>,
    right: impl IntoIterator<Item = &'a str>,
) -> bool {
    let parts = |url: &'a str| (is_secure(url), address_of(url));
    let left: BTreeSet<(bool, &str)> = left.into_iter().map(parts).collect();
    let right: BTreeSet<(bool, &str)> = right.into_iter().map(parts).collect();
    left == right
        || places(&left).is_some_and(|places_of_left| places(&right) == Some(places_of_left))
}

/// Resolves each `host:port` to one address. `None` if any of them cannot be resolved.
fn places(addresses: &BTreeSet<(bool, &str)>) -> Option<BTreeSet<(bool, SocketAddr)>> {
    let mut places = BTreeSet::new();
    for (secure, address) in addresses {
        let found = address.to_socket_addrs().ok()?.collect::<Vec<_>>();
        places.insert((*secure, preferred_address(&found)?));
    }
    Some(places)
}

impl fmt::Display for MemberUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A list of URLs, sorted, without duplicates.
pub(super) fn list(items: &[&str]) -> Result<Vec<MemberUrl>, String> {
    let mut urls = items.iter().copied().map(MemberUrl::parse).collect::<Result<Vec<_>, _>>()?;
    urls.sort();
    urls.dedup();
    Ok(urls)
}

fn is_host(host: &str) -> bool {
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(literal) => literal.parse::<std::net::Ipv6Addr>().is_ok(),
        None => host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_ipv4_address_of_a_host_name_is_preferred() {
        let place = |text: &str| text.parse::<SocketAddr>().expect("an address");
        let [four, six] = ["127.0.0.1:1", "[::1]:1"].map(place);
        for (places, expected) in [
            (&[six, four][..], Some(four)),
            (&[four], Some(four)),
            (&[six], Some(six)),
            (&[], None),
        ] {
            assert_eq!(preferred_address(places), expected, "{places:?}");
        }
    }
}
