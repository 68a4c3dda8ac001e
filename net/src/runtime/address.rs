//! Reads the address and the scheme from the URL of a member.

use std::net::SocketAddr;

/// The `host:port` in a member's URL. For a Unix socket, `//` and the socket's path.
pub fn address_of(url: &str) -> &str {
    if let Some(file) = url.strip_prefix("unix:").or_else(|| url.strip_prefix("unixs:")) {
        return file;
    }
    let address = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    address.unwrap_or(url).trim_end_matches('/')
}

/// The address of a URL, with `https://` in front if it uses TLS. It tells where and how to listen
/// or connect.
pub fn place_of(url: &str) -> String {
    let scheme = if is_secure(url) { "https://" } else { "" };
    format!("{scheme}{}", address_of(url))
}

/// Whether connections to a URL that a member advertises use TLS.
pub fn is_secure(url: &str) -> bool {
    url.starts_with("https://") || url.starts_with("unixs://")
}

/// The parts of a URL, none of which is checked. A user, a query and a fragment are left out.
pub struct UrlParts<'a> {
    /// In lower case; empty if the URL has no `://`.
    pub scheme: String,
    /// An IPv6 address keeps its brackets.
    pub host: &'a str,
    /// What follows the last colon behind the brackets.
    pub port: Option<&'a str>,
    pub path: &'a str,
}

pub fn split_url(url: &str) -> UrlParts<'_> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (address, path) = address_and_path(rest);
    let split = address.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
    let (host, port) = split.map_or((address, None), |(host, port)| (host, Some(port)));
    UrlParts { scheme: scheme.to_ascii_lowercase(), host, port, path }
}

/// Splits the part of a URL after `://` into `host:port` and the path. A user, a query and a fragment
/// are left out.
pub fn address_and_path(rest: &str) -> (&str, &str) {
    let rest = rest.split(['?', '#']).next().unwrap_or(rest);
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    (authority.rsplit('@').next().unwrap_or(authority), path)
}

/// Rewrites Go's forms of `host:port` for the system's resolver. Brackets are kept only around an
/// IPv6 address. An empty host is replaced by the argument `unnamed`.
pub fn resolvable(address: &str, unnamed: &str) -> String {
    let Some((host, port)) = address.rsplit_once(':') else { return address.to_owned() };
    let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = inner.filter(|inner| !inner.contains(':')).unwrap_or(host);
    format!("{}:{port}", if host.is_empty() { unnamed } else { host })
}

/// Picks the first IPv4 address, as Go does, or else the first address. On many machines the first
/// address of `localhost` is `::1`, but clients dial 127.0.0.1.
pub fn preferred_address(places: &[SocketAddr]) -> Option<SocketAddr> {
    places.iter().find(|place| place.is_ipv4()).or(places.first()).copied()
}
