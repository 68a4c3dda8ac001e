//! Reads the address and the scheme from the URL of a member.

use std::net::SocketAddr;

/// `host:port` of a URL that a member advertises, or `//` and the path of a socket's file.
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

/// Chooses among the addresses of a name: the first one of IPv4, as in Go. On many machines the
/// first address of `localhost` is `::1`, but clients dial 127.0.0.1.
pub fn preferred_address(places: &[SocketAddr]) -> Option<SocketAddr> {
    places.iter().find(|place| place.is_ipv4()).or(places.first()).copied()
}
