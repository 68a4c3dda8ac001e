//! A client of etcd's gRPC API. It calls one member at a time, and another one when that fails.
//!
//! [`client::Client`] makes the calls. [`watches`] and [`keeper`] keep watches and leases going
//! across lost connections. `holdfast ctl`, the proxies, discovery and the library use this crate.

pub mod client;
pub mod exit;
pub mod http_proxy;
pub mod keeper;
pub mod link;
pub mod local;
pub mod lock_queue;
pub mod method;
pub mod options;
mod proxy_variables;
pub mod secure;
pub mod target;
pub mod watches;

/// The version of etcd's API that the client asks for.
pub const API_VERSION: &str = "3.7";

/// The range end for all keys that start with `prefix`. It is `\0` (no end) if no key is above them.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|byte| *byte < 0xff) else { return vec![0] };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}
