//! An HTTP proxy, and the tunnel through it.
//!
//! Law: no error contains the proxy's URL, which can hold a password.
//!
//! Worked example: the proxy `http://proxy:3128` gets `CONNECT a:2379`, and answers `200`. All
//! later bytes of the connection come from `a:2379`.

use std::fmt::{self, Debug, Formatter};
use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

#[derive(Clone)]
pub struct Proxy {
    /// `host:port`
    pub address: String,
    /// Whether the proxy itself speaks TLS.
    pub is_secure: bool,
    /// The value of the header `Proxy-Authorization`.
    pub authorization: Option<String>,
}

impl Proxy {
    /// The proxy at a URL; `None` if the URL names no HTTP proxy.
    #[cfg(feature = "http-proxy")]
    pub fn at(url: &url::Url) -> Option<Proxy> {
        use base64::prelude::{BASE64_STANDARD, Engine};
        use percent_encoding::percent_decode_str;

        // Refuses a path, query or fragment. It may come from a `/`, `?` or `#` in a password, and
        // the text before that character would then be taken for the host.
        let is_bare = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
        if !matches!(url.scheme(), "http" | "https") || !is_bare {
            return None;
        }
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let encoded = BASE64_STANDARD.encode(percent_decode_str(&login).collect::<Vec<u8>>());
        Some(Proxy {
            address: format!("{}:{}", url.host_str()?, url.port_or_known_default()?),
            is_secure: url.scheme() == "https",
            authorization: (login != ":").then(|| format!("Basic {encoded}")),
        })
    }

    /// Asks the proxy to connect `stream` to `target` (`host:port`).
    pub async fn tunnel<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut S,
        target: &str,
    ) -> io::Result<()> {
        let login = self.authorization.as_ref();
        let login = login.map(|login| format!("Proxy-Authorization: {login}\r\n"));
        let login = login.unwrap_or_default();
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        // The bytes after the proxy's response header belong to the server, so none of them may be
        // read here.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() == HEAD_BYTES_MAX {
                return Err(io::Error::other("its answer is too long"));
            }
            head.push(stream.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        match head.split_whitespace().nth(1).and_then(|status| status.parse::<u16>().ok()) {
            Some(200..300) => Ok(()),
            Some(status) => Err(io::Error::other(format!("it refuses with status {status}"))),
            None => Err(io::Error::other("its answer is not HTTP")),
        }
    }
}

impl Debug for Proxy {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.debug_struct("Proxy").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Parses a host as an IP address, with or without brackets.
pub fn ip(text: &str) -> Option<IpAddr> {
    text.trim_matches(['[', ']']).parse().ok()
}

/// Whether a host in lower case is this machine.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip(host).is_some_and(|address| address.to_canonical().is_loopback())
}

pub(crate) fn in_network(host: &str, network: &str, bits: &str) -> bool {
    let common = match (ip(network), ip(host)) {
        (Some(IpAddr::V4(a)), Some(IpAddr::V4(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (Some(IpAddr::V6(a)), Some(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    bits.parse().is_ok_and(|bits: u32| common >= bits)
}

/// The most bytes of a proxy's answer to `CONNECT`.
const HEAD_BYTES_MAX: usize = 16 << 10;
