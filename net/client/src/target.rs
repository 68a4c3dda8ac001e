//! Parses an endpoint into the address to connect to.
//!
//! `secure.rs` makes the connection. Laws: 1. everything that etcdctl accepts is accepted, even an
//! endpoint without a host, which means this machine; 2. an endpoint without a port, to which
//! etcdctl cannot connect, has the port of its scheme, or etcd's port if it has no scheme.
//!
//! Worked example: `:2379`, `[localhost]` and `http://localhost:2379/` are all `localhost:2379`.
//! `unix:///run/a` is the socket `/run/a`, and `unix://a` the socket `a` in the current folder.

use holdfast_net::runtime::address::{UrlParts, resolvable, split_url};

use crate::exit::Exit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// `host:port`, or the path of a unix socket.
    pub address: String,
    pub is_unix: bool,
    /// Whether the scheme asks for TLS; `None` if the flags decide.
    pub is_secure: Option<bool>,
}

impl Target {
    /// Parses an endpoint.
    ///
    /// # Errors
    /// The endpoint is no address, or its scheme is not supported.
    pub fn of(endpoint: &str) -> Result<Target, Exit> {
        // With `unix:`, the flags decide whether there is TLS, as in etcdctl.
        for (scheme, is_secure) in [("unix:", None), ("unixs:", Some(true))] {
            if let Some(path) = endpoint.strip_prefix(scheme) {
                let address = path.strip_prefix("//").unwrap_or(path).to_owned();
                return Ok(Target { address, is_unix: true, is_secure });
            }
        }
        let UrlParts { scheme, host, port, .. } = split_url(endpoint);
        let (usual_port, is_secure) = match scheme.as_str() {
            "" => ("2379", None),
            "http" => ("80", Some(false)),
            "https" => ("443", Some(true)),
            _ => {
                let text = format!(
                    "endpoint {endpoint}: {scheme} is not supported, use http, https, unix or unixs"
                );
                return Err(Exit::bad_args(text));
            }
        };
        let address = resolvable(&format!("{host}:{}", port.unwrap_or(usual_port)), "localhost");
        match address.parse::<http::uri::Authority>() {
            Ok(parsed) if parsed.port_u16().is_some() => {
                Ok(Target { address, is_unix: false, is_secure })
            }
            _ => {
                let text =
                    format!("endpoint {endpoint} is no address: it should be like host:2379");
                Err(Exit::bad_args(text))
            }
        }
    }
}
